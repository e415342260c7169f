//! The parts that the private networks of a host lack, for its facts and for `muster doctor`.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

use caps::{CapSet, Capability};

use super::netlink::TcpState;
use super::{Greeting, NETWORKS, REVISION, connect, link, ping};

const GREETING_MAX: Duration = Duration::from_secs(1);

/// A sentence for each part that the relay lacks. Call it before this process enters a user namespace.
pub(crate) fn try_host() -> Vec<String> {
    let has = |capability| caps::has_cap(None, CapSet::Effective, capability).unwrap_or(false);
    let mut shortfalls = Vec::new();
    // Without `SYS_ADMIN` the network guard has a user namespace, and all capabilities there.
    if has(Capability::CAP_SYS_ADMIN) && !has(Capability::CAP_NET_RAW) {
        shortfalls.push(
            "in private networks, connections to unreachable ports open and ping does not leave: \
             the agent lacks the capability NET_RAW",
        );
    } else if ping::open().is_err() {
        shortfalls.push(ping::NOT_PERMITTED);
    }
    if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        && let Ok(own) = listener.local_addr()
        && TcpState::of(own, (Ipv4Addr::UNSPECIFIED, 0).into()).is_err()
    {
        shortfalls.push(
            "private networks notice a dead peer only after 8 to 15 minutes: the kernel needs CONFIG_INET_DIAG",
        );
    }
    shortfalls.into_iter().map(str::to_owned).collect()
}

/// The networks below an agent's folder whose guard is too old to resolve the site's names, as `TENANT+DEPLOYMENT+GROUP`.
pub fn outdated(root: &Path) -> Vec<String> {
    let is_outdated = |folder: &Path| {
        let stream = connect(&File::open(folder).ok()?).ok()??;
        stream.set_read_timeout(Some(GREETING_MAX)).ok()?;
        Some(link::answer::<Greeting>(&stream).ok()?.revision < REVISION)
    };
    let all = fs::read_dir(root.join(NETWORKS)).into_iter().flatten().flatten();
    let outdated = all.filter(|entry| is_outdated(&entry.path()) == Some(true));
    outdated.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
