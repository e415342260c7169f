//! A Helm release, and the Secrets in which Helm keeps its revisions.
//!
//! Helm has no command to give up an interrupted operation, or to leave an object out of an uninstall. So these two change
//! the last revision: JSON, compressed with gzip, in base64.

use std::io::{self, Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::Value;

use super::Kubernetes;
use crate::driver::{Cause, DriverError, JobSpec};

/// The value of the label `managed-by` of revisions that muster installed, and of those that it has given back.
pub(super) const OWN: &str = "muster";
pub(super) const GIVEN_BACK: &str = "user";
/// The label of a revision with the fingerprint of its chart and values, and its own number. Helm copies labels to later
/// revisions, also to those that a person makes.
const INPUT: &str = "muster-input";

/// The labels of a revision that muster installs.
pub(super) fn labels(fingerprint: &str, number: u64) -> String {
    format!("managed-by={OWN},{INPUT}={fingerprint}.{number}")
}

/// The revisions whose objects may be on the cluster: the deployed one and all later ones, or else the last one.
pub(super) fn live(history: &[HelmRevision]) -> &[HelmRevision] {
    let deployed = history.iter().rposition(HelmRevision::was_deployed);
    let is_gone = history.last().is_some_and(|last| last.status == "uninstalled");
    &history[deployed.filter(|_| !is_gone).unwrap_or(history.len().saturating_sub(1))..]
}

/// The identity of a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HelmRelease {
    pub(super) name: String,
    pub(super) namespace: String,
}

/// A revision of a release.
pub(super) struct HelmRevision {
    pub(super) number: u64,
    secret: String,
    pub(super) status: String,
    pub(super) managed_by: String,
    /// The fingerprint of its chart and values, if muster has installed it.
    pub(super) fingerprint: Option<String>,
}

impl HelmRevision {
    /// Whether Helm began an operation and never ended it.
    pub(super) fn is_open(&self) -> bool {
        self.status.starts_with("pending") || self.status == "uninstalling"
    }

    pub(super) fn was_deployed(&self) -> bool {
        ["deployed", "superseded"].contains(&self.status.as_str())
    }
}

impl HelmRelease {
    pub(super) fn of(spec: &JobSpec) -> Self {
        let (name, namespace) = spec.process.release_of(&spec.deployment, &spec.app);
        Self { name, namespace }
    }

    /// Whether Helm installed an object for this release. Objects that a controller made may have copies of its annotations.
    pub(super) fn has(&self, object: &Value) -> bool {
        let (metadata, annotations) = (&object["metadata"], &object["metadata"]["annotations"]);
        annotations["meta.helm.sh/release-name"] == self.name
            && annotations["meta.helm.sh/release-namespace"] == self.namespace
            && metadata["ownerReferences"]
                .as_array()
                .into_iter()
                .flatten()
                .all(|owner| owner["controller"] != true)
    }

    fn selector(&self) -> String {
        format!("owner=helm,name={}", self.name)
    }

    /// Its revisions, the oldest first.
    pub(super) async fn history(
        &self,
        cluster: &Kubernetes,
    ) -> Result<Vec<HelmRevision>, DriverError> {
        let fields = "jsonpath={range .items[*]}{.metadata.labels.version} {.metadata.name} {.metadata.labels.status} \
                      {.metadata.labels.managed-by} {.metadata.labels.muster-input};{end}";
        let arguments =
            ["get", "secrets", "-n", &self.namespace, "-l", &self.selector(), "-o", fields];
        let found = cluster.read("kubectl", &arguments, "").await?;
        let revision = |text: &str| {
            let mut words = text.trim_start().split(' ').map(str::to_owned);
            let (number, secret, status): (u64, _, _) =
                (words.next()?.parse().ok()?, words.next()?, words.next()?);
            let managed_by = words.next().unwrap_or_default();
            let input = words.next().unwrap_or_default();
            let fingerprint = input.strip_suffix(&format!(".{number}")).map(str::to_owned);
            Some(HelmRevision { number, secret, status, managed_by, fingerprint })
        };
        let mut all: Vec<_> =
            String::from_utf8_lossy(&found).split(';').filter_map(revision).collect();
        all.sort_by_key(|revision| revision.number);
        Ok(all)
    }

    /// Says that muster no longer manages it.
    pub(super) async fn give_back(&self, cluster: &Kubernetes) -> Result<(), DriverError> {
        let label = format!("managed-by={GIVEN_BACK}");
        let arguments = [
            "label",
            "secrets",
            "-n",
            &self.namespace,
            "-l",
            &self.selector(),
            "--overwrite",
            &label,
            &format!("{INPUT}-"),
        ];
        cluster.read("kubectl", &arguments, "").await.map(drop)
    }

    /// Gives labels to the revision that a rollback has made.
    pub(super) async fn label(
        &self,
        cluster: &Kubernetes,
        revision: &HelmRevision,
        labels: &str,
    ) -> Result<(), DriverError> {
        let mut arguments =
            vec!["label", "secret", &revision.secret, "-n", &self.namespace, "--overwrite"];
        arguments.extend(labels.split(','));
        cluster.read("kubectl", &arguments, "").await.map(drop)
    }

    /// Helm's record of a revision; null if that cannot be read.
    pub(super) async fn record(
        &self,
        cluster: &Kubernetes,
        revision: &HelmRevision,
    ) -> Result<Value, DriverError> {
        let place = ["-n", &self.namespace, "--ignore-not-found", "-o", "json"];
        let found =
            cluster.items(&[&["get", "secret", &revision.secret], &place[..]].concat(), "").await?;
        let text = found.first().and_then(|secret| secret["data"]["release"].as_str());
        Ok(text.and_then(decoded).unwrap_or_default())
    }

    /// Marks the last revision as failed if Helm has left it open.
    pub(super) async fn close(
        &self,
        cluster: &Kubernetes,
        history: &[HelmRevision],
    ) -> Result<(), DriverError> {
        match history.last().filter(|last| last.is_open()) {
            Some(last) => self.amend(cluster, last, |_| None).await,
            None => Ok(()),
        }
    }

    /// Deletes the records of revisions.
    pub(super) async fn forget(
        &self,
        cluster: &Kubernetes,
        revisions: &[HelmRevision],
    ) -> Result<(), DriverError> {
        let mut arguments = vec!["delete", "secrets", "-n", &self.namespace, "--ignore-not-found"];
        arguments.extend(revisions.iter().map(|revision| revision.secret.as_str()));
        if revisions.is_empty() {
            Ok(())
        } else {
            cluster.read("kubectl", &arguments, "").await.map(drop)
        }
    }

    /// Changes the manifest of a revision, and marks it as failed if it is open.
    pub(super) async fn amend(
        &self,
        cluster: &Kubernetes,
        revision: &HelmRevision,
        change: impl FnOnce(&str) -> Option<String>,
    ) -> Result<(), DriverError> {
        let mut secret = cluster
            .json(&["get", "secret", &revision.secret, "-n", &self.namespace, "-o", "json"])
            .await?;
        let unreadable = || {
            DriverError::transient(
                Cause::Program,
                format!("Secret {} is not a Helm release revision", revision.secret),
            )
        };
        let mut record =
            secret["data"]["release"].as_str().and_then(decoded).ok_or_else(unreadable)?;
        match change(record["manifest"].as_str().unwrap_or_default()) {
            Some(manifest) => record["manifest"] = manifest.into(),
            None if !revision.is_open() => return Ok(()),
            None => {}
        }
        if revision.is_open() {
            record["info"]["status"] = "failed".into();
            record["info"]["description"] = format!("Interrupted while {}", revision.status).into();
            secret["metadata"]["labels"]["status"] = "failed".into();
        }
        secret["data"]["release"] = encoded(&record).map_err(|_| unreadable())?.into();
        cluster.read("kubectl", &["replace", "-f", "-"], &secret.to_string()).await.map(drop)
    }
}

pub(super) fn decoded(text: &str) -> Option<Value> {
    let compressed = STANDARD.decode(STANDARD.decode(text).ok()?).ok()?;
    let plain = GzDecoder::new(&compressed[..]).take(artifact::chart::UNPACKED_MAX);
    let record: Value = serde_json::from_reader(io::BufReader::new(plain)).ok()?;
    record["info"].is_object().then_some(record)
}

pub(super) fn encoded(record: &Value) -> io::Result<String> {
    let mut compressed = GzEncoder::new(Vec::new(), Compression::best());
    compressed.write_all(record.to_string().as_bytes())?;
    Ok(STANDARD.encode(STANDARD.encode(compressed.finish()?)))
}
