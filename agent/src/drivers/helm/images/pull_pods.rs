//! Lets the nodes pull images, by pods whose command does not exist: an image may have no shell, and its program must
//! not run.

use std::time::Duration;

use artifact::chart::pods::{NO_STATUS, PROBE_TAG};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::wishes::Wish;
use crate::driver::{Cause, DriverError};
use crate::drivers::helm::workloads::{containers_of, identity, reason_of, text};
use crate::drivers::helm::{Kubernetes, release::HelmRelease};

pub(super) const LABEL: &str = "muster/pulls-for";
/// The shortest and the longest time between two looks.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(5)];
/// A pod that has not begun to pull after this time never will.
const BEGUN: Duration = Duration::from_secs(120);
/// Parts of the errors by which registries say that they have no such image for these credentials.
const MISSING: [&str; 9] = [
    "not found",
    "manifest unknown",
    "no match for platform",
    "pull access denied",
    "401 Unauthorized",
    "403 Forbidden",
    "no basic auth credentials",
    "InvalidImageName",
    "ErrImageNeverPull",
];
/// Parts of the errors of a broken transfer. They also quote the "not found" of a mirror that was asked first.
const BROKEN: [&str; 2] = ["failed to copy", "httpReadSeeker"];
/// Parts of the errors of a probe that has reached a registry, but without the node's settings for it.
const UNTRUSTED: [&str; 4] =
    ["x509:", "400 Bad Request", "HTTP response to HTTPS client", "remote error: tls:"];

/// The end of a pull, with the words of Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Pulled,
    /// The registry has answered that it has no such image.
    Missing(String),
    /// The pull has failed in a way that may pass.
    Broken(String),
    /// The cluster does not run the pod.
    Refused(String),
}

impl Outcome {
    pub(super) fn has_failed(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Broken(_))
    }

    pub(super) fn error(&self) -> Option<&str> {
        match self {
            Self::Pulled => None,
            Self::Missing(why) | Self::Broken(why) | Self::Refused(why) => Some(why),
        }
    }

    /// Whether the error is that of the agent's mirror, which stands for both an outage and a refused login.
    fn is_masked(&self) -> bool {
        matches!(self, Self::Broken(why) if why.contains(NO_STATUS))
    }

    /// `None` while the pull goes on.
    fn of(pod: &Value) -> Option<Self> {
        let status = containers_of(pod).next().unwrap_or(&Value::Null);
        let reason = text(status, "/state/waiting/reason");
        if reason.contains("Image") || reason == "RegistryUnavailable" {
            let why = reason_of(pod).unwrap_or_default();
            let has = |words: &&str| why.contains(words);
            let is_missing = MISSING.iter().any(has) && !BROKEN.iter().any(has);
            return Some(if is_missing { Self::Missing(why) } else { Self::Broken(why) });
        }
        if !text(status, "/imageID").is_empty()
            || reason.contains("ContainerError")
            || reason.contains("ConfigError")
        {
            return Some(Self::Pulled);
        }
        let rejected =
            (pod["status"]["phase"] == "Failed").then(|| text(pod, "/status/message").to_owned());
        reason_of(pod).or(rejected).map(Self::Refused)
    }
}

/// The pulling pods of one release. Dropping it deletes them, because their order may be withdrawn at any time.
pub(super) struct PullPods {
    cluster: Kubernetes,
    /// The value of [`LABEL`].
    mark: String,
    pods: Vec<Value>,
}

impl PullPods {
    /// Deletes those that an earlier agent has left.
    pub(super) async fn open(
        cluster: &Kubernetes,
        release: &HelmRelease,
    ) -> Result<Self, DriverError> {
        let mark =
            hex::encode(&Sha256::digest(format!("{}/{}", release.namespace, release.name))[..12]);
        let arguments = ["delete", "pods", "-A", "-l", &format!("{LABEL}={mark}"), "--wait=false"];
        cluster.read("kubectl", &arguments, "").await?;
        Ok(Self { cluster: cluster.clone(), mark, pods: Vec::new() })
    }

    /// Waits for the end of all pulls, or for the first failure that `is_decisive`. The others then count as pulled.
    pub(super) async fn pull(
        &mut self,
        wishes: &[Wish],
        is_decisive: impl Fn(&Outcome) -> bool,
    ) -> Result<Vec<Outcome>, DriverError> {
        let (mut outcomes, mut open) = (Vec::new(), Vec::new());
        for (at, wish) in wishes.iter().enumerate() {
            let created = self.create(wish).await?;
            outcomes
                .push(created.as_ref().err().cloned().map_or(Outcome::Pulled, Outcome::Refused));
            open.extend(created.map(|pod| (at, pod, false)));
        }
        let began = Instant::now();
        while !open.is_empty() && !outcomes.iter().any(&is_decisive) {
            sleep((began.elapsed() / 10).clamp(PAUSES[0], PAUSES[1])).await;
            let selector = format!("{LABEL}={}", self.mark);
            let listed = match self
                .cluster
                .items(&["get", "pods", "-A", "-l", &selector, "-o", "json"], "")
                .await
            {
                Err(error) if error.cause() == Cause::NoAnswer => continue,
                listed => listed?,
            };
            for (at, pod, has_begun) in std::mem::take(&mut open) {
                let now = listed.iter().find(|made| identity(made) == identity(&pod));
                let gone = || Some(Outcome::Broken("its pod was deleted".to_owned()));
                let is_due = !has_begun && began.elapsed() >= BEGUN;
                match now.map_or_else(gone, Outcome::of) {
                    Some(outcome) => outcomes[at] = outcome,
                    None if is_due && !self.is_pulling(&pod).await => {
                        outcomes[at] = Outcome::Refused("its pod does not start".to_owned());
                    }
                    None => open.push((at, pod, has_begun || is_due)),
                }
            }
        }
        Ok(outcomes)
    }

    pub(super) async fn pull_one(&mut self, wish: &Wish) -> Result<Outcome, DriverError> {
        let mut outcomes = self.pull(std::slice::from_ref(wish), |_| false).await?;
        Ok(outcomes.pop().unwrap_or(Outcome::Pulled))
    }

    /// Replaces the error of the mirror by that of the registry.
    pub(super) async fn unmask(
        &mut self,
        wish: &Wish,
        outcome: Outcome,
    ) -> Result<Outcome, DriverError> {
        if !outcome.is_masked() {
            return Ok(outcome);
        }
        let image = format!("{}:{PROBE_TAG}", model::without_tag(&wish.image));
        let probe = self.pull_one(&Wish { image, ..wish.clone() }).await?;
        let why = probe.error().unwrap_or_default();
        // The words before it are about the probe.
        let cause = why.rsplit_once(&format!("{PROBE_TAG}\": ")).map_or(why, |(_, cause)| cause);
        let refusal = match &probe {
            Outcome::Broken(_) if UNTRUSTED.iter().any(|words| why.contains(words)) => {
                Some("its registry denies access, or the node does not trust it".to_owned())
            }
            Outcome::Broken(_) => {
                return Ok(Outcome::Broken(format!("its registry does not answer: {cause}")));
            }
            Outcome::Missing(_) if !why.contains("not found") => Some(cause.to_owned()),
            _ => None,
        };
        // The registry may have come back just before the probe.
        let again = self.pull_one(wish).await?;
        Ok(refusal.filter(|_| again.is_masked()).map_or(again, Outcome::Missing))
    }

    /// The new pod, or the reason why the cluster has refused it.
    async fn create(&mut self, wish: &Wish) -> Result<Result<Value, String>, DriverError> {
        let pod = pod_for(wish, &self.mark).to_string();
        match self.cluster.items(&["create", "-f", "-", "-o", "json"], &pod).await {
            Ok(mut created) => {
                self.pods.extend(created.clone());
                Ok(created.pop().ok_or_else(|| "kubectl has printed no pod".to_owned()))
            }
            Err(error) if error.cause() == Cause::NoAnswer => Err(error),
            Err(error) => Ok(Err(error.to_string())),
        }
    }

    /// Only its events tell a pod that pulls from one that hangs.
    async fn is_pulling(&self, pod: &Value) -> bool {
        let selector = format!("reason=Pulling,involvedObject.uid={}", text(pod, "/metadata/uid"));
        let arguments =
            ["get", "events", "-n", identity(pod).1, "--field-selector", &selector, "-o", "json"];
        !self.cluster.items(&arguments, "").await.is_ok_and(|events| events.is_empty())
    }
}

impl Drop for PullPods {
    fn drop(&mut self) {
        let (cluster, pods) = (self.cluster.clone(), std::mem::take(&mut self.pods));
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        if pods.is_empty() {
            return;
        }
        runtime.spawn(async move {
            let list = json!({ "apiVersion": "v1", "kind": "List", "items": pods }).to_string();
            let arguments = ["delete", "--ignore-not-found", "--wait=false", "-f", "-"];
            if let Err(error) = cluster.read("kubectl", &arguments, &list).await {
                tracing::warn!(%error, "could not delete the pods that have pulled images");
            }
        });
    }
}

/// A pod that the strictest standard of pod security admits, and that fits on a full node.
fn pod_for(wish: &Wish, mark: &str) -> Value {
    let container = json!({
        "name": "pull", "image": wish.image, "command": ["/muster-only-pulls-this-image"],
        "imagePullPolicy": if wish.is_forced { "Always" } else { "IfNotPresent" },
        "resources": { "requests": { "cpu": "0", "memory": "0" }, "limits": { "cpu": "500m", "memory": "64Mi" } },
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": 65_532, "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] }, "seccompProfile": { "type": "RuntimeDefault" },
        },
    });
    let mut spec = json!({
        "restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "automountServiceAccountToken": false,
        "enableServiceLinks": false, "containers": [container],
    });
    wish.fields.iter().for_each(|(name, value)| spec[name] = value.clone());
    if let Some(node) = &wish.node {
        let required =
            &mut spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let mut terms = required["nodeSelectorTerms"].as_array().cloned().unwrap_or_default();
        terms.retain(Value::is_object);
        terms.resize(terms.len().max(1), json!({}));
        for term in &mut terms {
            term["matchFields"] =
                json!([{ "key": "metadata.name", "operator": "In", "values": [node] }]);
        }
        *required = json!({ "nodeSelectorTerms": terms });
    }
    // Service meshes would add containers that never end.
    let labels = json!({ LABEL: mark, "sidecar.istio.io/inject": "false" });
    let metadata = json!({
        "generateName": "muster-pull-", "namespace": wish.namespace, "labels": labels,
        "annotations": { "linkerd.io/inject": "disabled" },
    });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_of_the_registry_means_that_an_image_is_missing() {
        let of =
            |status: Value| Outcome::of(&json!({ "status": { "containerStatuses": [status] } }));
        let waiting = |reason: &str, message: &str| {
            of(json!({ "state": { "waiting": { "reason": reason, "message": message } } }))
        };
        assert_eq!(waiting("ContainerCreating", ""), None);
        assert!(matches!(waiting("ErrImagePull", "web:2: not found"), Some(Outcome::Missing(_))));
        assert!(matches!(waiting("InvalidImageName", "bad"), Some(Outcome::Missing(_))));
        assert!(matches!(waiting("ImagePullBackOff", "no such host"), Some(Outcome::Broken(_))));
        let broken = waiting("ErrImagePull", "failed to copy: sha256:1 not found");
        assert!(matches!(broken, Some(Outcome::Broken(_))));
        assert_eq!(waiting("RunContainerError", "not found"), Some(Outcome::Pulled));
        let ended =
            json!({ "imageID": "a", "state": { "terminated": { "reason": "StartError" } } });
        assert_eq!(of(ended), Some(Outcome::Pulled));
        let unplaced = json!({ "status": { "conditions": [{ "reason": "Unschedulable" }] } });
        assert!(matches!(Outcome::of(&unplaced), Some(Outcome::Refused(_))));
    }
}
