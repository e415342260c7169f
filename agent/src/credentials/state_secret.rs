//! Keeps the small files of the agent's folder in a Secret of its Kubernetes cluster: for an agent in a pod, whose
//! folder ends with the pod.
//!
//! They are its identity, the known control nodes, the progress of log sinks, and the specification and state of each job.
//! Control sends the rest again. The values of charts stay out, because a Secret holds 1 MiB.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use guard::files::{SPEC, STATE};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::config::AgentConfig;
use crate::driver::{Cause, DriverError};
use crate::drivers::helm::{Kubernetes, NOTES, PullSecrets, REVISION};
use crate::host::naming::{LOG_SINKS, SENT};

/// Time between two looks at the files.
const EVERY: Duration = Duration::from_secs(2);
/// The progress of log sinks changes all the time, so by itself it is stored only this often.
const PROGRESS_EVERY: Duration = Duration::from_secs(60);
/// Longest wait for the last write. Kubernetes gives a pod 30 s to end.
const LAST_WRITE_MAX: Duration = Duration::from_secs(10);

/// The files by their paths in the agent's folder.
type Files = BTreeMap<String, String>;

/// The Secret of one agent.
#[derive(Clone)]
pub(crate) struct StateSecret {
    kubernetes: Kubernetes,
    namespace: String,
    name: String,
    data: PathBuf,
}

impl StateSecret {
    /// `None` if the settings name no Secret.
    pub(crate) fn of(config: &AgentConfig, kubernetes: &Kubernetes) -> Option<Self> {
        let (namespace, name) = config.kubernetes.as_ref()?.keep_in.clone()?;
        let data = config.data.clone();
        Some(Self { kubernetes: kubernetes.clone(), namespace, name, data })
    }

    /// Puts the files back into a folder without an identity.
    ///
    /// # Errors
    /// When the cluster does not answer, or a file cannot be written.
    pub(crate) async fn restore(&self) -> Result<(), DriverError> {
        if self.data.join("identity").exists() {
            return Ok(());
        }
        let template = "go-template={{with .data.files}}{{base64decode .}}{{end}}";
        let place = ["-n", &self.namespace, &self.name, "--ignore-not-found", "-o", template];
        let arguments = [&["get", "secret"], &place[..]].concat();
        let text = self.kubernetes.read("kubectl", &arguments, "").await?;
        let files = self.parsed(&text)?;
        let written = files.iter().try_for_each(|(path, text)| write(&self.data, path, text));
        written.map_err(|error| DriverError::disk("cannot restore the agent's files", error))
    }

    /// Without its files the agent would join as a new host, overwrite the Secret, and forget its releases.
    fn parsed(&self, text: &[u8]) -> Result<Files, DriverError> {
        if text.is_empty() {
            return Ok(Files::new());
        }
        serde_json::from_slice(text).map_err(|_| {
            let Self { namespace, name, .. } = self;
            let remedy = "restore it; or delete it, and repeat `muster cluster import`";
            DriverError::permanent(
                Cause::Disk,
                format!("Secret {name} in namespace {namespace} is damaged: {remedy}"),
            )
        })
    }

    /// Stores the files whenever they change, until dropped.
    pub(crate) async fn run(self, pull_secrets: Arc<PullSecrets>) {
        let (mut stored, mut stored_at) = (Files::new(), Instant::now());
        loop {
            let files = read(&self.data);
            let is_due = stored_at.elapsed() >= PROGRESS_EVERY;
            if is_due && files != stored || !urgent(&files).eq(urgent(&stored)) {
                match self.store(&files).await {
                    Ok(()) => (stored, stored_at) = (files, Instant::now()),
                    Err(error) => tracing::warn!(%error, "could not back up the agent's files"),
                }
            }
            // The pod's own image comes from the registry too.
            if let Err(error) = pull_secrets.renew(&self.namespace).await {
                tracing::warn!(%error, "could not renew the pull secret of the agent");
            }
            sleep(EVERY).await;
        }
    }

    /// Stores the files as the agent has left them.
    pub(crate) async fn finish(&self) {
        if !matches!(timeout(LAST_WRITE_MAX, self.store(&read(&self.data))).await, Ok(Ok(()))) {
            tracing::warn!("could not back up the agent's files at its end");
        }
    }

    async fn store(&self, files: &Files) -> Result<(), DriverError> {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": { "name": self.name, "namespace": self.namespace },
            "stringData": { "files": json!(files).to_string() },
        });
        self.kubernetes.apply(&secret, "muster", true).await
    }
}

fn urgent(files: &Files) -> impl Iterator<Item = (&String, &String)> {
    files.iter().filter(|(path, _)| !path.starts_with(LOG_SINKS))
}

/// The files to keep. One that cannot be read is left out: it is being replaced.
fn read(data: &Path) -> Files {
    let mut files = Files::new();
    let mut add = |path: String| {
        if let Ok(text) = fs::read_to_string(data.join(&path)) {
            files.insert(path, text);
        }
    };
    let names = |folder: &str| {
        let entries = fs::read_dir(data.join(folder)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect::<Vec<_>>()
    };
    add("servers.json".to_owned());
    for name in names("identity").into_iter().filter(|name| !name.starts_with('.')) {
        add(format!("identity/{name}"));
    }
    for name in names(LOG_SINKS).into_iter().filter(|name| name.ends_with(SENT)) {
        add(format!("{LOG_SINKS}/{name}"));
    }
    for job in names("jobs") {
        [SPEC, STATE, REVISION, NOTES]
            .into_iter()
            .for_each(|name| add(format!("jobs/{job}/{name}")));
    }
    for (path, text) in &mut files {
        if path.ends_with(SPEC)
            && let Ok(mut spec) = serde_json::from_str::<Value>(text)
        {
            spec["process"]["files"] = json!({});
            *text = spec.to_string();
        }
    }
    files
}

fn write(data: &Path, path: &str, text: &str) -> io::Result<()> {
    let path = data.join(path);
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(&path, text)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_are_kept_without_values() {
        let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let spec = r#"{"process":{"files":{"a.yaml":"large"},"user":"x"}}"#;
        let all = [
            ("identity/identity.pem", "key"),
            ("jobs/web/spec.json", spec),
            ("jobs/web/state.json", "{}"),
            ("jobs/web/stdout.0", "log"),
            ("memory", "orders"),
        ];
        all.iter().for_each(|(path, text)| write(old.path(), path, text).unwrap());
        let kept = read(old.path());
        kept.iter().for_each(|(path, text)| write(new.path(), path, text).unwrap());
        let read = |path: &str| fs::read_to_string(new.path().join(path)).ok();
        assert_eq!(read("identity/identity.pem").as_deref(), Some("key"));
        assert_eq!(read("jobs/web/spec.json").unwrap(), r#"{"process":{"files":{},"user":"x"}}"#);
        assert_eq!((read("jobs/web/stdout.0"), read("memory")), (None, None));
    }
}
