//! The workloads that a release has to have. Kubernetes deletes a Job some time after its end, also after a failure.

use model::{ChartSpec, IgnoredResource};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Kubernetes;
use super::release::HelmRelease;
use super::workloads::{Workloads, failure_of, has_earlier_pods, identity, number, state_of};

pub(super) const WORKLOAD_KINDS: [&str; 6] =
    ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job", "Pod"];

/// A workload in the manifest of a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExpectedWorkload {
    kind: String,
    name: String,
    pub(super) namespace: String,
    /// The end of a Job or a Pod: success, or the reason of its failure.
    outcome: Option<Result<(), String>>,
    /// The pods that have to be ready: those that the installation asked for, or that have been ready since.
    #[serde(default)]
    replicas: Option<i64>,
    /// Whether that many have been ready.
    #[serde(default)]
    has_served: bool,
}

/// Whether others may change or delete an object.
pub(super) fn is_ignored(chart: &ChartSpec, (kind, namespace, name): (&str, &str, &str)) -> bool {
    let matches = |ignored: &IgnoredResource| {
        ignored.kind.eq_ignore_ascii_case(kind)
            && ignored.name == name
            && (ignored.namespace.is_empty() || ignored.namespace == namespace)
    };
    chart.ignored_resources.iter().any(matches)
}

impl ExpectedWorkload {
    /// `before` has the cluster's workloads from before the installation.
    pub(super) fn of(
        object: &Value,
        release: &HelmRelease,
        chart: &ChartSpec,
        before: &[Value],
    ) -> Option<Self> {
        let (kind, name) = (object["kind"].as_str()?, object["metadata"]["name"].as_str()?);
        let namespace = object["metadata"]["namespace"]
            .as_str()
            .filter(|namespace| !namespace.is_empty())
            .unwrap_or(&release.namespace);
        // A chart leaves the number to an autoscaler by naming none.
        let earlier = before.iter().find(|earlier| identity(earlier) == (kind, namespace, name));
        let ready = earlier.map_or(0, |earlier| number(earlier, "/status/readyReplicas"));
        let expected = Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            outcome: None,
            replicas: Some(object["spec"]["replicas"].as_i64().unwrap_or(ready.max(1))),
            has_served: false,
        };
        (!is_ignored(chart, (kind, namespace, name))).then_some(expected)
    }

    /// The workload, if it lacks at most pods that were added since the installation, as by an autoscaler.
    pub(super) fn serving<'a>(&mut self, all: &'a Workloads) -> Option<&'a Value> {
        let is_scaled = ["Deployment", "StatefulSet"].contains(&self.kind.as_str());
        let object = all.find((&self.kind, &self.namespace, &self.name)).filter(|_| is_scaled)?;
        let is_seen =
            number(object, "/status/observedGeneration") >= number(object, "/metadata/generation");
        if !(is_seen || self.has_served) || has_earlier_pods(object) {
            return None;
        }
        let wanted = object["spec"]["replicas"].as_i64().unwrap_or(1);
        let ready = number(object, "/status/readyReplicas").min(wanted);
        let needed = self.replicas.unwrap_or(wanted).clamp(ready, wanted);
        let serves =
            ready == needed && (ready > 0 || all.trouble(&self.namespace, &self.name).is_none());
        (self.replicas, self.has_served) = (Some(needed), self.has_served || serves);
        serves.then_some(object)
    }

    /// Notes the outcome of a workload that ends. Returns the problem of one that is gone.
    pub(super) async fn check(&mut self, cluster: &Kubernetes, all: &Workloads) -> Option<String> {
        let subject = format!("{} {}", self.kind.to_lowercase(), self.name);
        if let Some(object) = all.find((&self.kind, &self.namespace, &self.name)) {
            let has_ended = object["status"]["phase"] == "Succeeded"
                || !object["status"]["completionTime"].is_null();
            let success = (has_ended && state_of(object).is_none()).then_some(Ok(()));
            self.outcome = failure_of(object).map(Err).or(success);
            return None;
        }
        if self.kind == "Job" && self.outcome.is_none() {
            self.outcome = self.last_event(cluster).await;
        }
        match &self.outcome {
            Some(Ok(())) => None,
            Some(Err(reason)) => Some(format!("{subject} has failed: {reason}")),
            None => Some(format!("{subject} is missing")),
        }
    }

    /// The outcome of a Job that was deleted between two looks.
    async fn last_event(&self, cluster: &Kubernetes) -> Option<Result<(), String>> {
        let selector = format!("involvedObject.kind=Job,involvedObject.name={}", self.name);
        let events = cluster
            .json(&[
                "get",
                "events",
                "-n",
                &self.namespace,
                "--field-selector",
                &selector,
                "-o",
                "json",
            ])
            .await
            .ok()?;
        let ends = ["Completed", "BackoffLimitExceeded", "DeadlineExceeded", "PodFailurePolicy"];
        let all = events["items"]
            .as_array()?
            .iter()
            .filter(|event| ends.iter().any(|end| event["reason"] == *end));
        match all.max_by_key(|event| event["lastTimestamp"].as_str())?["reason"].as_str()? {
            "Completed" => Some(Ok(())),
            reason => Some(Err(reason.to_owned())),
        }
    }
}
