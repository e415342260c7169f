//! Brings back images that pods name by digest. Their manifests name packed layers, which the mirror lacks, so the node
//! has to pull the plain form first.

use std::time::Duration;

use artifact::chart::pods::images_of;
use serde_json::Value;
use tokio::time::timeout;

use super::pull::mirrored_name;
use super::pull_pods::{LABEL, Outcome, PullPods};
use super::wishes::Wish;
use super::{find_image, is_current};
use crate::driver::{Cause, DriverError, PodImage};
use crate::drivers::helm::Kubernetes;
use crate::drivers::helm::release::HelmRelease;
use crate::drivers::helm::workloads::{containers_of, identity, text};

/// Longest time for one pull from the mirror.
const PULL_MAX: Duration = Duration::from_secs(600);
/// A pulling pod needs these fields of the waiting one: that may be the pod that brings up the network, or one that a
/// node with a full disk still admits.
const COPIED: [&str; 3] = ["nodeName", "hostNetwork", "priorityClassName"];

/// An image that a pod waits for.
#[derive(PartialEq)]
struct Lack {
    plain: Wish,
    /// The name in the pod.
    name: String,
}

fn lacks(pods: &[Value], served: &[PodImage]) -> Vec<Lack> {
    let mut all = Vec::new();
    for pod in pods.iter().filter(|pod| is_current(pod) && pod["spec"]["nodeName"].is_string()) {
        for (container, name) in images_of(&pod["spec"]) {
            let status = containers_of(pod).find(|status| status["name"] == container["name"]);
            let is_waiting = status.is_none_or(|status| {
                !matches!(text(status, "/state/waiting/reason"), "" | "CrashLoopBackOff")
            });
            if !is_waiting || !name.contains('@') || pod["metadata"]["labels"][LABEL].is_string() {
                continue;
            }
            let Some(plain) = find_image(served, name).and_then(mirrored_name) else { continue };
            let mut plain = Wish::anywhere(&plain, identity(pod).1);
            for field in COPIED.into_iter().filter(|field| !pod["spec"][*field].is_null()) {
                plain.fields.insert(field.to_owned(), pod["spec"][field].clone());
            }
            let lack = Lack { plain, name: name.to_owned() };
            all.extend((!all.contains(&lack)).then_some(lack));
        }
    }
    all
}

/// Lets the node pull those of the `served` images that pods of any namespace wait for.
///
/// # Errors
/// When a pod may still be without its image.
pub(crate) async fn restore_images(
    cluster: &Kubernetes,
    served: &[PodImage],
) -> Result<(), DriverError> {
    if served.is_empty() {
        return Ok(());
    }
    let due = lacks(&cluster.list("pods").await?, served);
    let mut result = Ok(());
    for lack in due {
        // The others still get their turn.
        result = restore(cluster, lack).await.and(result);
    }
    result
}

async fn restore(cluster: &Kubernetes, mut lack: Lack) -> Result<(), DriverError> {
    let no_release = HelmRelease { name: String::new(), namespace: String::new() };
    let mut pods = PullPods::open(cluster, &no_release).await?;
    let mut outcome = pull(&mut pods, &lack.plain).await?;
    if matches!(outcome, Outcome::Refused(_)) {
        // The quota of the pod's namespace may leave no room for another pod.
        "default".clone_into(&mut lack.plain.namespace);
        outcome = pull(&mut pods, &lack.plain).await?;
    }
    if outcome == Outcome::Pulled {
        // The kubelet may back off for five minutes, but starts a pod as soon as the node knows the name of its image.
        outcome = pull(&mut pods, &Wish { image: lack.name, ..lack.plain }).await?;
    }
    outcome.error().map_or(Ok(()), |why| Err(DriverError::transient(Cause::Image, why.to_owned())))
}

async fn pull(pods: &mut PullPods, wish: &Wish) -> Result<Outcome, DriverError> {
    let late = || Outcome::Broken("the pull has not ended".to_owned());
    timeout(PULL_MAX, pods.pull_one(wish)).await.unwrap_or_else(|_| Ok(late()))
}
