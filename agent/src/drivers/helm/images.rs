//! The images of pods. They are pulled before an update stops anything, and those that a package carries are the ones
//! that its pods must run.

mod pull;
mod pull_pods;
mod restore;
mod wishes;

use artifact::Reference;
use artifact::chart::pods::images_of;
use model::{NO_MIRROR, OTHER_IMAGE};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Kubernetes;
use super::release::HelmRelease;
use super::workloads::{Workloads, containers_of, identity, text};
use crate::driver::{JobSpec, PodImage};

pub(crate) use restore::restore_images;

/// The things that have gone wrong in a pull, although the update goes on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PullResult {
    /// Why an image of the package has not come from the mirror.
    pub(super) bypass: Option<String>,
    /// Why an image was not pulled.
    warning: Option<String>,
}

/// Facts about the images of the last installation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ImageNotes {
    #[serde(flatten)]
    pub(super) pull: PullResult,
    /// The images of the package whose tags the cluster has.
    pub(super) tagged: Vec<String>,
    /// Whether the pods have yet to be seen with the images of their package.
    is_unproved: bool,
}

impl ImageNotes {
    /// The reason why a release is not ready, given that of its workloads, and the flaw of one that is. An update has
    /// not succeeded while its pods run the images of another version.
    pub(super) fn judge(
        &mut self,
        (spec, release): (&JobSpec, &HelmRelease),
        (pods, all): (&[&Value], &Workloads),
        problem: Option<String>,
    ) -> (Option<String>, Option<(String, String)>) {
        let other_in = |pods: &[&Value]| pods.iter().find_map(|pod| other_image(spec, pod, all));
        let awaited = self.is_unproved.then(|| all.pods_below(restartable(release, all)));
        let problem = problem.or_else(|| other_in(&awaited?));
        if let Some(problem) = problem {
            let notes = [&self.pull.warning, &self.pull.bypass].into_iter().flatten();
            return (Some(notes.fold(problem, |all, note| format!("{all}; {note}"))), None);
        }
        (self.is_unproved, self.pull.warning) = (false, None);
        let other =
            other_in(pods).or_else(|| pods.iter().find_map(|pod| unlisted_image(spec, pod)));
        let bypass = self.pull.bypass.clone().map(|text| (NO_MIRROR.to_owned(), text));
        (None, other.map(|text| (OTHER_IMAGE.to_owned(), text)).or(bypass))
    }
}

/// The image of a package that a pod means by this name.
fn carried<'a>(spec: &'a JobSpec, image: &str) -> Option<&'a PodImage> {
    find_image(&spec.pod_images, image)
}

fn find_image<'a>(all: &'a [PodImage], image: &str) -> Option<&'a PodImage> {
    let named = Reference::read(image).ok()?;
    all.iter().find(|image| {
        Reference::read(&image.name).is_ok_and(|listed| {
            listed.place() == named.place()
                && match &named.digest {
                    Some(digest) => image.digests.contains(digest) || listed.digest == named.digest,
                    None => listed.tag == named.tag,
                }
        })
    })
}

fn digest_of(name: &str) -> &str {
    name.rsplit(['@', '/']).next().unwrap_or(name)
}

/// Whether a pod is part of the present version. One that has ended or is ending may be of any.
fn is_current(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
        && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
}

/// Says that a container of a pod runs another image under the name of one in the package.
fn other_image(spec: &JobSpec, pod: &Value, all: &Workloads) -> Option<String> {
    images_of(&pod["spec"]).filter(|_| is_current(pod)).find_map(|(container, image)| {
        let own = carried(spec, image).filter(|image| !image.digests.is_empty())?;
        let status = containers_of(pod).find(|status| status["name"] == container["name"])?;
        let id = Some(text(status, "/imageID")).filter(|id| !id.is_empty())?;
        // The status has only one of the digests by which a node knows the image.
        let known = all.nodes().flat_map(|node| node["status"]["images"].as_array()).flatten();
        let aliases = known.filter_map(|entry| entry["names"].as_array());
        let aliases = aliases.filter(|names| names.iter().any(|name| name == id)).flatten();
        let mut names = aliases.filter_map(Value::as_str).chain([id]);
        let is_own = names.any(|name| own.digests.iter().any(|digest| digest == digest_of(name)));
        (!is_own).then(|| {
            let (name, runs, has) = (identity(pod).2, digest_of(id), digest_of(&own.name));
            format!("pod {name} runs {image} as {runs:.19}, but its package has {has:.19}")
        })
    })
}

/// Says that a pod has an image that the list of its package lacks.
fn unlisted_image(spec: &JobSpec, pod: &Value) -> Option<String> {
    let mut images =
        images_of(&pod["spec"]).filter(|_| !spec.pod_images.is_empty() && is_current(pod));
    let (_, image) = images.find(|(_, image)| carried(spec, image).is_none())?;
    Some(format!("pod {} runs {image}, which its package does not carry", identity(pod).2))
}

/// The workloads whose pods an update replaces. Those of jobs run to their end, and an operator decides for its own.
fn restartable<'a>(
    release: &'a HelmRelease,
    all: &'a Workloads,
) -> impl Iterator<Item = &'a Value> {
    let kinds = ["Deployment", "StatefulSet", "DaemonSet", "Pod"];
    all.of(release).filter(move |workload| kinds.contains(&identity(workload).0))
}

/// The workloads that have to restart although their templates may stay, because a tag means another image now.
pub(super) async fn with_other_images(
    cluster: &Kubernetes,
    spec: &JobSpec,
    release: &HelmRelease,
    all: &[Value],
) -> Vec<Value> {
    if spec.pod_images.is_empty() {
        return Vec::new();
    }
    let nodes = cluster.list("nodes").await.unwrap_or_default();
    let all = Workloads::new([all, &nodes].concat());
    let has_other = |workload: &&Value| {
        all.pods_below([*workload]).into_iter().any(|pod| other_image(spec, pod, &all).is_some())
    };
    restartable(release, &all).filter(has_other).cloned().collect()
}
