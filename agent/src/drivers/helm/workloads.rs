//! The workloads of a cluster, as `kubectl get` lists them, and whether those of a release are ready.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::pods::RESTARTED;
use super::release::HelmRelease;

/// An update of a stateful set leaves its unready pods this long to start: a database may be creating its files.
const SLOW_START: Duration = Duration::from_secs(60);

pub(super) struct Workloads {
    /// Deployments, stateful sets, daemon sets, replica sets, jobs, pods and nodes.
    objects: Vec<Value>,
}

/// Numbers of an object, 0 if they are missing.
pub(super) fn number(object: &Value, path: &str) -> i64 {
    object.pointer(path).and_then(Value::as_i64).unwrap_or(0)
}

pub(super) fn text<'a>(object: &'a Value, path: &str) -> &'a str {
    object.pointer(path).and_then(Value::as_str).unwrap_or_default()
}

/// The time since a timestamp, zero if there is none.
pub(super) fn time_since(timestamp: &str) -> Duration {
    let Ok(at) = timestamp.parse::<jiff::Timestamp>() else { return Duration::ZERO };
    let at_ms = u64::try_from(at.as_millisecond()).unwrap_or(0);
    Duration::from_millis(guard::files::wall_ms().saturating_sub(at_ms))
}

/// For how long a pod has not been ready.
fn unready_for(pod: &Value) -> Duration {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let unready = conditions.find(|entry| entry["type"] == "Ready" && entry["status"] == "False");
    unready.map_or(Duration::ZERO, |entry| time_since(text(entry, "/lastTransitionTime")))
}

impl Workloads {
    pub(super) fn new(objects: Vec<Value>) -> Self {
        Self { objects }
    }

    /// The pods among these objects, and those that they own directly or through others.
    pub(super) fn pods_below<'a>(&self, roots: impl IntoIterator<Item = &'a Value>) -> Vec<&Value> {
        let uid = |object| text(object, "/metadata/uid");
        let mut family = BTreeSet::from_iter(
            roots.into_iter().map(|root| text(root, "/metadata/uid").to_owned()),
        );
        // A custom resource owns a Deployment, that a ReplicaSet, and that the pod.
        for _ in 0..3 {
            for object in &self.objects {
                let mut owners =
                    object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
                if owners.any(|owner| family.contains(text(owner, "/uid"))) {
                    family.insert(uid(object).to_owned());
                }
            }
        }
        family.remove("");
        self.objects
            .iter()
            .filter(|pod| pod["kind"] == "Pod" && family.contains(uid(pod)))
            .collect()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Value> {
        self.objects.iter().filter(|object| object["kind"] == "Node")
    }

    /// The boot id of each node.
    pub(super) fn boots(&self) -> BTreeMap<String, String> {
        let nodes = self.nodes();
        let boot = |node| text(node, "/status/nodeInfo/bootID").to_owned();
        nodes.map(|node| (identity(node).2.to_owned(), boot(node))).collect()
    }

    /// The workloads of a release.
    pub(super) fn of<'a>(&'a self, release: &'a HelmRelease) -> impl Iterator<Item = &'a Value> {
        self.objects.iter().filter(|object| release.has(object))
    }

    pub(super) fn find(&self, wanted: (&str, &str, &str)) -> Option<&Value> {
        self.objects.iter().find(|object| identity(object) == wanted)
    }

    /// The sum of the generations of a release's workloads, which changes with each of them.
    pub(super) fn generations(&self, release: &HelmRelease) -> i64 {
        self.of(release).map(|object| number(object, "/metadata/generation")).sum()
    }

    /// Why a release is not ready; `None` if all its workloads are, or are among the `serving` ones.
    pub(super) fn unready(&self, release: &HelmRelease, serving: &[&Value]) -> Option<String> {
        self.of(release).filter(|object| !serving.contains(object)).find_map(|object| {
            let (state, (kind, namespace, name)) = (state_of(object)?, identity(object));
            let pod = if kind == "Pod" { reason_of(object) } else { self.trouble(namespace, name) };
            Some(format!(
                "{} {name}: {state}{}",
                kind.to_lowercase(),
                pod.map_or(String::new(), |pod| format!("; {pod}"))
            ))
        })
    }

    /// A pod that keeps its stateful set from an update: Kubernetes replaces a pod only while all are ready.
    pub(super) fn stuck_pod<'a>(&'a self, release: &'a HelmRelease) -> Option<&'a Value> {
        let is_rolling = |set: &&Value| {
            set["kind"] == "StatefulSet"
                && !keeps_old_pods(set)
                && set["status"]["observedGeneration"] == set["metadata"]["generation"]
        };
        self.of(release).filter(is_rolling).find_map(|set| {
            let is_own = |pod: &&Value| {
                pod["metadata"]["ownerReferences"][0]["uid"] == set["metadata"]["uid"]
            };
            let pods = Vec::from_iter(self.objects.iter().filter(is_own));
            let is_of = |pod: &Value, revision: &str| {
                pod["metadata"]["labels"]["controller-revision-hash"] == set["status"][revision]
            };
            // Once the update has a pod, that one shows whether the others should follow.
            let has_begun = pods.iter().any(|pod| {
                is_of(pod, "updateRevision") || pod["metadata"]["deletionTimestamp"].is_string()
            });
            pods.into_iter().find(|pod| {
                pod["metadata"]["deletionTimestamp"].is_null()
                    && !is_of(pod, "updateRevision")
                    && condition(pod, "Ready").is_none()
                    // A pod of the current version may only be slow to start.
                    && (!is_of(pod, "currentRevision")
                        || reason_of(pod).is_some()
                        || !has_begun && unready_for(pod) >= SLOW_START)
            })
        })
    }

    /// A pod that a restart has not reached, because its workload replaces none. With it whether it may be deleted now.
    pub(super) fn pod_to_restart<'a>(
        &'a self,
        release: &'a HelmRelease,
    ) -> Option<(&'a Value, bool)> {
        self.of(release).filter(|object| replaces_no_pods(object)).find_map(|owner| {
            let mark = Some(&owner["spec"]["template"]["metadata"]["annotations"][RESTARTED])
                .filter(|annotation| annotation.is_string())?;
            let pods = || {
                self.objects.iter().filter(|object| {
                    object["metadata"]["ownerReferences"][0]["uid"] == owner["metadata"]["uid"]
                })
            };
            let old = pods().filter(|pod| pod["metadata"]["annotations"][RESTARTED] != *mark);
            let pod = old.min_by_key(|pod| condition(pod, "Ready").is_some())?;
            // One at a time, as in a rolling update.
            let is_calm = pods().all(|pod| pod["metadata"]["deletionTimestamp"].is_null())
                && (condition(pod, "Ready").is_none()
                    || state_of(owner).is_none()
                        && pods().all(|pod| condition(pod, "Ready").is_some()));
            Some((pod, is_calm))
        })
    }

    /// The reason of the first pod of a workload that has one.
    pub(super) fn trouble(&self, namespace: &str, workload: &str) -> Option<String> {
        let is_own = |object: &&Value| {
            // A deployment's pods belong to its replica set.
            let hash = text(object, "/metadata/labels/pod-template-hash");
            let owner = text(object, "/metadata/ownerReferences/0/name");
            object["kind"] == "Pod"
                && object["metadata"]["namespace"] == namespace
                && (owner == workload || owner == format!("{workload}-{hash}"))
        };
        self.objects.iter().filter(is_own).find_map(reason_of)
    }
}

/// Kind, namespace and name.
pub(super) fn identity(object: &Value) -> (&str, &str, &str) {
    (text(object, "/kind"), text(object, "/metadata/namespace"), text(object, "/metadata/name"))
}

/// A condition that is true.
pub(super) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object["status"]["conditions"]
        .as_array()?
        .iter()
        .find(|condition| condition["type"] == kind && condition["status"] == "True")
}

/// Why a Job or a Pod has failed for good.
pub(super) fn failure_of(object: &Value) -> Option<String> {
    let of_job = condition(object, "Failed")
        .filter(|_| object["kind"] == "Job")
        .map(|failed| text(failed, "/reason").to_owned());
    of_job.or_else(|| {
        (object["status"]["phase"] == "Failed")
            .then(|| reason_of(object).unwrap_or_else(|| "Failed".to_owned()))
    })
}

/// The statuses of all containers of a pod.
pub(super) fn containers_of(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses"].into_iter();
    lists.flat_map(|list| pod["status"][list].as_array().into_iter().flatten())
}

/// Why a pod does not run: it has no node, or a container waits or has failed.
pub(super) fn reason_of(pod: &Value) -> Option<String> {
    let list = |path| pod.pointer(path).and_then(Value::as_array).into_iter().flatten();
    let states = containers_of(pod)
        .flat_map(|container| [&container["state"]["waiting"], &container["state"]["terminated"]]);
    let unplaced =
        list("/status/conditions").filter(|condition| condition["reason"] == "Unschedulable");
    states.chain(unplaced).find_map(|state| {
        match (text(state, "/reason"), text(state, "/message"), number(state, "/exitCode")) {
            ("" | "ContainerCreating" | "PodInitializing" | "Completed", ..) => None,
            (reason, "", 0) => Some(reason.to_owned()),
            (reason, "", code) => Some(format!("{reason}: exit code {code}")),
            (reason, message, _) => Some(format!("{reason}: {message}")),
        }
    })
}

/// The state of a workload that is not ready; `None` if it is, and for other objects.
pub(super) fn state_of(object: &Value) -> Option<String> {
    if let Some(reason) = failure_of(object) {
        return Some(format!("failed: {reason}"));
    }
    let (wanted, ready) = match text(object, "/kind") {
        kind @ ("Deployment" | "StatefulSet") => {
            let wanted = object.pointer("/spec/replicas").and_then(Value::as_i64).unwrap_or(1);
            let updated = if keeps_old_pods(object) {
                number(object, "/status/replicas")
            } else {
                number(object, "/status/updatedReplicas")
            };
            // Pods of the version before are ready, and may stay until new ones are.
            let earlier = number(object, "/status/replicas").saturating_sub(updated).max(0);
            let earlier = if kind == "Deployment" { earlier } else { 0 };
            (wanted, (number(object, "/status/readyReplicas") - earlier).clamp(0, updated))
        }
        "DaemonSet" => {
            let wanted = number(object, "/status/desiredNumberScheduled");
            let updated = if keeps_old_pods(object) {
                wanted
            } else {
                number(object, "/status/updatedNumberScheduled")
            };
            (wanted, number(object, "/status/numberReady").min(updated))
        }
        "ReplicaSet" => (number(object, "/spec/replicas"), number(object, "/status/readyReplicas")),
        "Pod" => {
            let is_ready =
                object["status"]["phase"] == "Succeeded" || condition(object, "Ready").is_some();
            return (!is_ready).then(|| "not ready".to_owned());
        }
        "Job" if object["spec"]["suspend"] == true || condition(object, "Complete").is_some() => {
            return None;
        }
        "Job" => {
            let wanted = object.pointer("/spec/completions").and_then(Value::as_i64).unwrap_or(1);
            (wanted, number(object, "/status/succeeded"))
        }
        _ => return None,
    };
    let seen = number(object, "/status/observedGeneration");
    if text(object, "/kind") != "Job" && seen < number(object, "/metadata/generation") {
        return Some("the cluster has not seen the change yet".to_owned());
    }
    (ready < wanted).then(|| format!("{ready} of {wanted} ready"))
}

/// Whether a Deployment or a StatefulSet has yet to replace pods of an earlier template.
pub(super) fn has_earlier_pods(object: &Value) -> bool {
    !keeps_old_pods(object)
        && number(object, "/status/updatedReplicas") < number(object, "/status/replicas")
}

/// Whether a workload keeps all its pods when its template changes.
pub(super) fn replaces_no_pods(object: &Value) -> bool {
    object["kind"] == "ReplicaSet" || text(object, "/spec/updateStrategy/type") == "OnDelete"
}

/// Whether an update leaves pods of the version before, until somebody deletes them or lowers the partition.
fn keeps_old_pods(object: &Value) -> bool {
    text(object, "/spec/updateStrategy/type") == "OnDelete"
        || number(object, "/spec/updateStrategy/rollingUpdate/partition") > 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn release_is_ready_when_its_workloads_are() {
        let meta = |name: &str, release: &str| {
            json!({"name": name, "namespace": "shop", "generation": 2, "annotations": {
                "meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": "shop",
            }})
        };
        let status = |ready: u32| json!({"observedGeneration": 2, "replicas": 2, "updatedReplicas": 2, "readyReplicas": ready});
        let list = json!({"items": [
            {"kind": "Deployment", "metadata": meta("web", "web"), "spec": {"replicas": 2}, "status": status(1)},
            {"kind": "Deployment", "metadata": meta("db", "db"), "spec": {"replicas": 2}, "status": status(2)},
            {"kind": "Job", "metadata": meta("load", "load"), "spec": {}, "status": {"succeeded": 1}},
            {"kind": "Pod", "metadata": {
                "name": "web-5d4-x", "namespace": "shop",
                "labels": {"pod-template-hash": "5d4"}, "ownerReferences": [{"name": "web-5d4"}],
            }, "status": {"containerStatuses": [
                {"state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}}},
            ]}},
        ]});
        let of = |namespace: &str, name: &str| HelmRelease {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
        };
        let all = Workloads::new(list["items"].as_array().unwrap().clone());
        assert_eq!(all.generations(&of("shop", "web")), 2);
        let why = "deployment web: 1 of 2 ready; ImagePullBackOff: no such image";
        assert_eq!(all.unready(&of("shop", "web"), &[]).as_deref(), Some(why));
        assert_eq!(all.unready(&of("shop", "db"), &[]), None);
        assert_eq!(all.unready(&of("shop", "load"), &[]), None);
        assert_eq!(all.unready(&of("other", "web"), &[]), None);
        let status = json!({"observedGeneration": 2, "replicas": 2, "updatedReplicas": 1, "readyReplicas": 1});
        let updating = json!({"kind": "Deployment", "metadata": meta("web", "web"), "spec": {}, "status": status});
        assert_eq!(
            state_of(&updating).as_deref(),
            Some("0 of 1 ready"),
            "the ready pod is an old one"
        );
    }
}
