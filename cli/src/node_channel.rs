//! The way of every call to a control node, and the check that no change goes through a node of an older release.
//!
//! Such a node drops the fields that it does not know, so it could make another change than the requested one. Each try
//! of a change asks anew, because one address may lead to another node after a broken connection.

use api::{
    rpc::{self, Method},
    v1,
};
use std::{error::Error, fmt, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use tonic::{Status, transport::Channel};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Time for an older node to state its version, which only the error needs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The beginnings of the names of methods that read.
const READ_PREFIXES: [&str; 3] = ["Get", "List", "Download"];
/// The other methods that any node may get. All that are not named count as changes.
const UNCHECKED: [&str; 19] = [
    "Backups/History",
    "ControlPlane/Backup",
    "ControlPlane/UploadBackup",
    "Exec/Forward",
    "Exec/Tunnel",
    "GitSources/PlanFiles",
    "Inspect/Inspect",
    "Logs/Read",
    "Logs/ReadFailures",
    "Releases/ReadFile",
    "Routes/Resolve",
    "Tasks/ReadOutput",
    "Watch/Watch",
    // These store nothing.
    "Artifacts/TestRegistry",
    "Notifiers/Test",
    // Its upload has been checked at the start, and is checked at the end.
    "Artifacts/WriteChunk",
    // Reads need a login.
    "Callers/CreateLink",
    "Enrol/Renew",
    "Logins/End",
];

/// A channel to one address. It keeps the [`Channel`] private, so that no call can miss the check.
#[derive(Clone)]
pub(crate) struct NodeChannel {
    channel: Channel,
    accepts_older: bool,
}

/// A node has not got a change, because it is of an older release.
#[derive(Debug)]
pub(crate) struct OlderNode {
    version: Option<String>,
}

impl fmt::Display for OlderNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.version.as_deref().unwrap_or("0.17 or earlier");
        write!(
            f,
            "this CLI has version {VERSION}, and makes no change through a control node of version {version}"
        )
    }
}

impl Error for OlderNode {}

impl NodeChannel {
    pub(crate) fn new(channel: Channel, accepts_older: bool) -> Self {
        Self { channel, accepts_older }
    }

    /// Sends one call, and tells the node how long the caller waits for it.
    pub(crate) async fn send<M: Method>(
        self,
        method: M,
        request: M::Request,
        limit: Option<Duration>,
    ) -> Result<M::Response, Status> {
        let began = Instant::now();
        if is_change(M::PATH) {
            Box::pin(self.check_release(limit)).await?;
        }
        // A slow first connection extends the try, so it must not use up the time of the call.
        let left = limit.map(|limit| limit.saturating_sub(began.elapsed()).max(limit / 2));
        method.send(self.channel, request, left).await
    }

    /// Fails unless the node states that it is of this release or a later one. For an older node the status is
    /// `UNIMPLEMENTED`, with [`OlderNode`] as its source.
    pub(crate) async fn check_release(&self, limit: Option<Duration>) -> Result<(), Status> {
        if self.accepts_older {
            return Ok(());
        }
        let request = v1::GetAuthorityRequest::default();
        let mut version =
            rpc::enrol::GetAuthority.send(self.channel.clone(), request, limit).await?.version;
        if release_of(&version).is_some_and(|node| Some(node) >= release_of(VERSION)) {
            return Ok(());
        }
        if version.is_empty() {
            // Up to 0.17 only the status has the version, and it needs a global role.
            let request = v1::GetNodeStatusRequest {};
            let asked = rpc::inspect::GetStatus.send(self.channel.clone(), request, limit);
            if let Ok(Ok(status)) = timeout(STATUS_TIMEOUT, asked).await {
                version = status.version;
            }
        }
        let older = OlderNode { version: Some(version).filter(|text| !text.is_empty()) };
        let mut status = Status::unimplemented(older.to_string());
        status.set_source(Arc::new(older));
        Err(status)
    }
}

fn is_change(path: &str) -> bool {
    let name = path.trim_start_matches("/muster.v1.");
    let method = name.rsplit('/').next().unwrap_or_default();
    !READ_PREFIXES.iter().any(|prefix| method.starts_with(prefix)) && !UNCHECKED.contains(&name)
}

/// The major and the minor number of a version.
fn release_of(version: &str) -> Option<[u32; 2]> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchecked_methods_exist() {
        for name in UNCHECKED {
            assert!(api::access::requirement(&format!("/muster.v1.{name}")).is_some(), "{name}");
        }
    }
}
