//! Counts the crashes of a release's containers.
//!
//! Each crash that makes the longest series longer ends the job's attempt. So fallbacks, problems and alerts treat a chart
//! like a container, while twenty pods that each crash once count as one crash. The next attempt runs no Helm.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::workloads::{condition, containers_of, identity, number, text};
use crate::driver::{ExitReason, JobExit};

/// A series ends after this time without a crash. Kubernetes forgives a container then, too.
const SERIES_END_MS: u64 = 600_000;
/// The pods of a node tell of its restart within this time.
const RESTART_MS: u64 = 120_000;
/// Most crashes of a container that count between two looks.
const CATCH_UP_MAX: u32 = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Count {
    /// All its ends so far.
    total: u32,
    /// Those of the present series.
    series: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Crashes {
    /// By the uid of the pod and the name of the container.
    counts: BTreeMap<String, Count>,
    /// The pods that were not ready before the installation. They do not count until the release is ready.
    unwell_before: BTreeSet<String>,
    /// The boot id of each node.
    boots: BTreeMap<String, String>,
    /// The containers whose next end may be that by a restart of their node, each with the time until which it may.
    spared: BTreeMap<String, u64>,
    /// The crashes of the series that have ended an attempt.
    pub(super) reported: u32,
    last_at_ms: u64,
    /// Whether the last attempt has ended by a crash.
    pub(super) awaits_start: bool,
}

/// A crash that ends an attempt.
pub(super) struct Crash<'a> {
    pub(super) pod: &'a Value,
    pub(super) container: &'a Value,
}

fn key_of(pod: &Value, container: &Value) -> String {
    format!("{} {}", text(pod, "/metadata/uid"), text(container, "/name"))
}

/// The last end of a container.
fn end_of(container: &Value) -> &Value {
    Some(&container["state"]["terminated"])
        .filter(|end| end.is_object())
        .unwrap_or(&container["lastState"]["terminated"])
}

/// How often a container has ended. Kubernetes counts an end only with the restart after it.
fn total_of(container: &Value) -> u32 {
    let is_down =
        container["state"]["running"].is_null() && number(end_of(container), "/exitCode") != 0;
    u32::try_from(number(container, "/restartCount")).unwrap_or(0).saturating_add(is_down.into())
}

/// Whether a container last ended with its node, or is an init container that has done its work once more.
fn is_excused(container: &Value) -> bool {
    matches!(text(end_of(container), "/reason"), "Unknown" | "ContainerStatusUnknown")
        || container["ready"] == true && container["state"]["terminated"]["exitCode"] == 0
}

impl Crashes {
    /// Begins with these pods, whose ends so far do not count.
    pub(super) fn after<'a>(pods: impl IntoIterator<Item = &'a Value>) -> Self {
        let mut crashes = Self::default();
        for pod in pods {
            for container in containers_of(pod).filter(|container| total_of(container) > 0) {
                let count = Count { total: total_of(container), series: 0 };
                crashes.counts.insert(key_of(pod, container), count);
            }
            if condition(pod, "Ready").is_none() {
                crashes.unwell_before.insert(text(pod, "/metadata/uid").to_owned());
            }
        }
        crashes
    }

    /// Lets the next end of each container pass, because the cluster or the agent has been away.
    pub(super) fn spare<'a>(&mut self, pods: impl IntoIterator<Item = &'a Value>, now_ms: u64) {
        let keys = pods
            .into_iter()
            .flat_map(|pod| containers_of(pod).map(move |container| key_of(pod, container)));
        self.spared.extend(keys.map(|key| (key, now_ms + RESTART_MS)));
    }

    /// Counts the new ends of a release's containers. Returns the next crash to report.
    pub(super) fn count<'a>(
        &mut self,
        pods: &[&'a Value],
        boots: BTreeMap<String, String>,
        is_ready: bool,
        now_ms: u64,
    ) -> Option<Crash<'a>> {
        let mut known = std::mem::take(&mut self.counts);
        if self.reported > 0 && now_ms.saturating_sub(self.last_at_ms) > SERIES_END_MS {
            known.values_mut().for_each(|count| count.series = 0);
            self.reported = 0;
        }
        let has_rebooted = |pod: &&Value| {
            let node = text(pod, "/spec/nodeName");
            self.boots.get(node).zip(boots.get(node)).is_some_and(|(old, new)| old != new)
        };
        self.spare(Vec::from_iter(pods.iter().copied().filter(has_rebooted)), now_ms);
        self.spared.retain(|_, until_ms| now_ms < *until_ms);
        let mut worst = None;
        // A Job retries by its own rules, and a pod that is being deleted is killed.
        let lasts = |pod: &&&Value| {
            pod["spec"]["restartPolicy"] == "Always"
                && pod["metadata"]["deletionTimestamp"].is_null()
        };
        for &pod in pods.iter().filter(lasts) {
            let is_earlier = self.unwell_before.contains(text(pod, "/metadata/uid"));
            for container in containers_of(pod) {
                let key = key_of(pod, container);
                let mut count = known.remove(&key).unwrap_or_default();
                let new = total_of(container).saturating_sub(count.total);
                count.total += new;
                let new = new - u32::from(new > 0 && self.spared.remove(&key).is_some());
                if new > 0 && !is_earlier && !is_excused(container) {
                    count.series += new.min(CATCH_UP_MAX);
                    self.last_at_ms = now_ms;
                }
                if count.series > self.reported {
                    worst = Some(Crash { pod, container });
                }
                self.counts.extend((count.total > 0).then_some((key, count)));
            }
        }
        self.boots = boots;
        if is_ready {
            self.unwell_before.clear();
        }
        self.reported += u32::from(worst.is_some());
        self.awaits_start = worst.is_some();
        worst
    }
}

impl Crash<'_> {
    pub(super) fn exit(&self) -> JobExit {
        let (end, name) = (end_of(self.container), text(self.container, "/name"));
        let code = number(end, "/exitCode");
        let (reason, how) = match (text(end, "/reason"), text(end, "/message")) {
            ("OOMKilled", _) => (ExitReason::Oom, "ran out of memory".to_owned()),
            ("StartError", why) => (ExitReason::Crashed, format!("did not start: {why}")),
            _ => (ExitReason::Crashed, format!("exited with code {code}")),
        };
        JobExit::because(reason, format!("container {name} of pod {} {how}", identity(self.pod).2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(name: &str, restarts: u32, reason: &str, is_up: bool) -> Value {
        let state = if is_up {
            json!({"running": {}})
        } else {
            json!({"waiting": {"reason": "CrashLoopBackOff"}})
        };
        json!({
            "metadata": {"name": name, "uid": name}, "spec": {"restartPolicy": "Always", "nodeName": "edge"},
            "status": {"conditions": [{"type": "Ready", "status": if is_up { "True" } else { "False" }}], "containerStatuses": [
                {"name": "main", "restartCount": restarts, "state": state, "lastState": {"terminated": {"reason": reason, "exitCode": 1}}},
            ]},
        })
    }

    /// The crashes that looks at these pods report.
    fn reported(crashes: &mut Crashes, pods: &[Value], boot: &str, now_ms: u64) -> usize {
        let (pods, boots) =
            (Vec::from_iter(pods), BTreeMap::from([("edge".to_owned(), boot.to_owned())]));
        std::iter::from_fn(|| crashes.count(&pods, boots.clone(), false, now_ms)).count()
    }

    #[test]
    fn longest_series_counts() {
        let crashes = &mut Crashes::default();
        assert_eq!(
            reported(crashes, &[pod("a", 0, "Error", false), pod("b", 0, "", true)], "1", 0),
            1
        );
        assert_eq!(
            reported(crashes, &[pod("a", 1, "Error", true), pod("b", 1, "Error", true)], "1", 0),
            0
        );
        assert_eq!(
            reported(crashes, &[pod("a", 2, "Error", false), pod("b", 1, "Error", true)], "1", 0),
            2
        );
        let later = [pod("a", 3, "Error", true), pod("b", 2, "Error", true)];
        assert_eq!(reported(crashes, &later, "1", SERIES_END_MS + 1), 1);
    }

    #[test]
    fn ends_before_the_update_and_by_a_reboot_do_not_count() {
        let crashes =
            &mut Crashes::after(&[pod("db", 7, "Error", true), pod("old", 4, "Error", false)]);
        assert_eq!(
            reported(
                crashes,
                &[pod("db", 7, "Error", true), pod("old", 9, "Error", false)],
                "1",
                0
            ),
            0
        );
        assert_eq!(reported(crashes, &[pod("db", 8, "Unknown", true)], "1", 0), 0);
        assert_eq!(reported(crashes, &[pod("db", 8, "Unknown", true)], "2", 0), 0);
        assert_eq!(reported(crashes, &[pod("db", 9, "Error", true)], "2", 0), 0);
        crashes.spare([&pod("db", 9, "Error", true)], 0);
        assert_eq!(reported(crashes, &[pod("db", 10, "Error", true)], "2", 0), 0);
        crashes.spare([&pod("db", 10, "Error", true)], 0);
        assert_eq!(reported(crashes, &[pod("db", 11, "Error", true)], "2", RESTART_MS), 1);
    }
}
