//! Pulls the images of a version before it is installed, and gives tags the images of that version when it is.

use std::time::Duration;

use model::without_tag;
use serde_json::Value;
use tokio::time::timeout;

use super::pull_pods::{Outcome, PullPods};
use super::wishes::{Wish, changes_secret, images_in, wishes};
use super::{PullResult, carried};
use crate::driver::{Cause, DriverError, JobId, JobSpec, LogStream, PodImage, SecretVariable};
use crate::drivers::helm::install::Installation;
use crate::drivers::helm::release::{self, HelmRevision};
use crate::drivers::helm::{HelmDriver, Notes, VALUES, disk, manifest, one_line, values};

/// Longest wait for the mirror before a version is installed. Its layers are on the node already.
const TAGS_MAX: Duration = Duration::from_secs(20);
const NO_MIRROR: &str = "the pods pull from their registries, because the agent has no mirror: see docs/charts.md#set-up-the-mirror";

/// The name under which only the mirror has an image.
pub(super) fn mirrored_name(image: &PodImage) -> Option<String> {
    Some(format!("{}@{}", without_tag(&image.name), image.mirrored.as_ref()?))
}

/// The name of an image with its tag; `None` if it has only a digest.
fn tagged_name(name: &str) -> Option<&str> {
    name.split('@').next().filter(|tagged| *tagged != without_tag(name))
}

impl Notes {
    /// Whether the cluster has the tag of an image for another one.
    fn has_moved(&self, image: &PodImage) -> bool {
        let is_other =
            |old: &String| *old != image.name && tagged_name(old) == tagged_name(&image.name);
        tagged_name(&image.name).is_some() && self.images.tagged.iter().any(is_other)
    }
}

impl HelmDriver {
    /// See [`crate::driver::pods::Pods::pull`].
    pub(in crate::drivers::helm) async fn pull_images(
        &self,
        job: &JobId,
        mut spec: JobSpec,
        secrets: &[SecretVariable],
    ) -> Result<(), DriverError> {
        self.pulls.lock().await.remove(job);
        // The job's own folder belongs to the version that runs.
        let folder = self.scratch.join(job.as_str());
        values::write_values(&folder.join(VALUES), &mut spec)
            .map_err(disk("write the chart's values"))?;
        let result = match self.installation((job, &spec), &folder, secrets) {
            Ok(wanted) => Box::pin(self.pull_for(&wanted)).await,
            // The installation reports it.
            Err(_) => Ok(PullResult::default()),
        };
        drop(std::fs::remove_dir_all(folder));
        self.pulls.lock().await.insert(job.clone(), result?);
        Ok(())
    }

    async fn pull_for(&self, wanted: &Installation<'_>) -> Result<PullResult, DriverError> {
        let (cluster, spec, mut result) = (&self.kubernetes, wanted.spec, PullResult::default());
        let has_mirror = spec.pod_images.iter().all(|image| image.mirrored.is_some());
        result.bypass = (!has_mirror).then(|| NO_MIRROR.to_owned());
        // A cluster that is down has no pods to lose, and the installation tells why.
        let history = match wanted.release.history(cluster).await {
            Err(error) if error.cause() != Cause::NoAnswer && spec.pod_images.is_empty() => {
                return Ok(result);
            }
            history => history?,
        };
        let Some(old) = self.installed_objects(wanted, &history).await? else { return Ok(result) };
        let Some(new) = self.rendered(wanted, !old.is_empty()).await? else {
            let warning = "the images were not pulled ahead, because the chart cannot be rendered";
            return Ok(PullResult { warning: Some(warning.to_owned()), ..result });
        };
        let (known, notes) = (images_in(&old), self.notes(wanted.job));
        let is_new = |image: &str| !known.contains(image) || carried(spec, image).is_some();
        if !images_in(&new).into_iter().any(is_new) && spec.pod_images.is_empty() {
            return Ok(result);
        }
        self.create_namespace(&wanted.release.namespace).await?;
        self.pull_secrets.expire(&wanted.release.namespace).await;
        self.pull_secrets.renew(&wanted.release.namespace).await?;
        let present = cluster.list("pods,serviceaccounts").await?;
        let mut due = wishes(&new, &wanted.release.namespace, &present);
        due.retain(|wish| is_new(&wish.image));
        let mut pods = PullPods::open(cluster, &wanted.release).await?;
        if has_mirror && !spec.pod_images.is_empty() {
            result.bypass = from_mirror(&mut pods, wanted, &mut due).await?;
        }
        for wish in &mut due {
            // A version without a list has left the node with any image for its tags.
            let is_unsure = known.contains(&*wish.image) && notes.images.tagged.is_empty();
            wish.is_forced = result.bypass.is_some()
                && carried(spec, &wish.image)
                    .is_some_and(|image| is_unsure || notes.has_moved(image));
        }
        // A first installation stops nothing.
        due.retain(|_| !old.is_empty());
        result.warning = self.pull_or_fail(&mut pods, due, &new, result.bypass.as_deref()).await?;
        Ok(result)
    }

    /// Returns a warning if an image could not be tried.
    async fn pull_or_fail(
        &self,
        pods: &mut PullPods,
        mut due: Vec<Wish>,
        objects: &[Value],
        bypass: Option<&str>,
    ) -> Result<Option<String>, DriverError> {
        let mut warning = None;
        while !due.is_empty() {
            let outcomes = pods.pull(&due, Outcome::has_failed).await?;
            let is_cut_short = outcomes.iter().any(Outcome::has_failed);
            for (wish, outcome) in std::mem::take(&mut due).into_iter().zip(outcomes) {
                let outcome = Box::pin(pods.unmask(&wish, outcome)).await?;
                let (image, why) = (&wish.image, outcome.error().unwrap_or_default());
                let excuse = match &outcome {
                    Outcome::Pulled => {
                        due.extend(is_cut_short.then_some(wish));
                        continue;
                    }
                    // The update may move the workload to another node.
                    Outcome::Refused(_) if wish.node.is_some() => {
                        due.push(Wish { node: None, ..wish });
                        continue;
                    }
                    Outcome::Refused(_) => Some(why.to_owned()),
                    _ => self.awaited_secret(&wish, objects).await?,
                };
                if let Some(excuse) = excuse {
                    warning = Some(self.shown(&format!("{image} was not pulled ahead: {excuse}")));
                    continue;
                }
                let bypass = bypass.map(|text| format!("; {text}")).unwrap_or_default();
                let message =
                    self.shown(&format!("Kubernetes cannot pull {image}: {why}")) + &bypass;
                return Err(match outcome {
                    Outcome::Missing(_) => DriverError::permanent(Cause::Image, message),
                    _ => DriverError::transient(Cause::Image, message),
                });
            }
        }
        Ok(warning)
    }

    fn shown(&self, text: &str) -> String {
        one_line(&self.kubernetes.hidden.remove(text))
    }

    /// Says which pull secret only the update will bring, so that a failure means nothing.
    async fn awaited_secret(
        &self,
        wish: &Wish,
        objects: &[Value],
    ) -> Result<Option<String>, DriverError> {
        for name in wish.secrets().filter(|name| model::is_pod_name(name)) {
            let arguments =
                ["get", "secret", name, "-n", &wish.namespace, "--ignore-not-found", "-o", "json"];
            match self.kubernetes.items(&arguments, "").await?.first() {
                None => return Ok(Some(format!("its pull secret {name} does not exist yet"))),
                Some(present) if changes_secret(objects, present) => {
                    return Ok(Some(format!("the update changes its pull secret {name}")));
                }
                Some(_) => {}
            }
        }
        Ok(None)
    }

    /// The objects and hooks of the installed revision; `None` if there is no need for a pull.
    async fn installed_objects(
        &self,
        wanted: &Installation<'_>,
        history: &[HelmRevision],
    ) -> Result<Option<Vec<Value>>, DriverError> {
        let Some(live) = release::live(history).first().filter(|revision| revision.was_deployed())
        else {
            return Ok(wanted
                .spec
                .pod_images
                .iter()
                .any(|image| image.mirrored.is_some())
                .then(Vec::new));
        };
        let record = wanted.release.record(&self.kubernetes, live).await?;
        let hooks = record["hooks"].as_array().into_iter().flatten();
        let texts = hooks.chain([&record]).filter_map(|part| part["manifest"].as_str());
        Ok(Some(texts.flat_map(manifest::all).collect()))
    }

    /// The objects and hooks of the version. A chart may look things up in the cluster, and may have resources whose
    /// CRDs only the update brings.
    async fn rendered(
        &self,
        wanted: &Installation<'_>,
        is_upgrade: bool,
    ) -> Result<Option<Vec<Value>>, DriverError> {
        let (release, chart) = (&wanted.release, wanted.chart.display().to_string());
        let upgrade = format!("--is-upgrade={is_upgrade}");
        for place in ["--dry-run=server", "--dry-run=client"] {
            let own =
                ["template", &release.name, "--namespace", &release.namespace, &upgrade, place];
            let arguments = [&own[..], &wanted.source(&chart)].concat();
            match self
                .kubernetes
                .patient()
                .read("helm", &arguments, &wanted.values.to_string())
                .await
            {
                Ok(text) => {
                    return Ok(Some(manifest::all(&String::from_utf8_lossy(&text)).collect()));
                }
                Err(error) if error.cause() == Cause::NoAnswer => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// A pod needs its namespace, and that namespace's service account.
    async fn create_namespace(&self, name: &str) -> Result<(), DriverError> {
        let arguments = ["get", "namespace", name, "--ignore-not-found", "-o", "json"];
        if self.kubernetes.items(&arguments, "").await?.is_empty() {
            self.kubernetes.read("kubectl", &["create", "namespace", name], "").await?;
        }
        let arguments =
            ["wait", "--for=create", "serviceaccount/default", "-n", name, "--timeout=10s"];
        // Without it the pod is refused, which is handled.
        drop(self.kubernetes.read("kubectl", &arguments, "").await);
        Ok(())
    }

    /// Lets the node take the tags of the package from the mirror. That is not done ahead, because a pod of the version
    /// before may restart. A return does it only if it has to.
    pub(in crate::drivers::helm) async fn move_tags(
        &self,
        wanted: &Installation<'_>,
        notes: &mut Notes,
    ) -> Result<(), DriverError> {
        let (spec, is_return) = (wanted.spec, wanted.step.is_return);
        let before = notes.images.clone();
        if let Some(result) = self.pulls.lock().await.remove(wanted.job) {
            let line = result.warning.as_ref().map(|text| format!("warning: {text}\n"));
            self.log((wanted.job, spec), LogStream::Stderr, line.unwrap_or_default().as_bytes());
            notes.images.pull = result;
        }
        notes.images.pull.bypass.take_if(|_| spec.pod_images.is_empty());
        notes.images.is_unproved = !is_return && !spec.pod_images.is_empty();
        let is_due = |image: &&PodImage| {
            image.mirrored.is_some()
                && notes.images.pull.bypass.is_none()
                && if is_return {
                    notes.has_moved(image)
                } else {
                    !notes.images.tagged.contains(&image.name)
                }
        };
        let wish =
            |name| Wish { is_forced: true, ..Wish::anywhere(name, &wanted.release.namespace) };
        let due =
            spec.pod_images.iter().filter(is_due).filter_map(|image| tagged_name(&image.name));
        let due = Vec::from_iter(due.map(wish));
        if !due.is_empty() {
            let pull = async {
                PullPods::open(&self.kubernetes, &wanted.release).await?.pull(&due, |_| false).await
            };
            // The images of the pods show whether it has worked.
            drop(timeout(TAGS_MAX, pull).await);
        }
        notes.images.tagged = spec.pod_images.iter().map(|image| image.name.clone()).collect();
        if notes.images == before { Ok(()) } else { self.keep_notes(wanted.job, notes) }
    }
}

/// Pulls the images of the package by the digests that only the mirror has, which fulfils their wishes. Returns the
/// reason if that fails.
async fn from_mirror(
    pods: &mut PullPods,
    wanted: &Installation<'_>,
    due: &mut Vec<Wish>,
) -> Result<Option<String>, DriverError> {
    let mut all = Vec::new();
    for own in &wanted.spec.pod_images {
        let Some(image) = mirrored_name(own) else { continue };
        let named = due.iter().filter(|wish| carried(wanted.spec, &wish.image) == Some(own));
        let anywhere = Wish::anywhere(&image, &wanted.release.namespace);
        let mut places =
            Vec::from_iter(named.map(|wish| Wish { node: wish.node.clone(), ..anywhere.clone() }));
        places.extend(places.is_empty().then_some(anywhere));
        places.dedup();
        all.extend(places);
    }
    let outcomes = pods.pull(&all, Outcome::has_failed).await?;
    if outcomes.iter().all(|outcome| *outcome == Outcome::Pulled) {
        due.retain(|wish| carried(wanted.spec, &wish.image).is_none());
    }
    let failed = all.iter().zip(&outcomes).find(|(_, outcome)| outcome.has_failed());
    Ok(failed.map(|(wish, _)| {
        let node = wish.node.as_ref().map_or("the node".to_owned(), |node| format!("node {node}"));
        let repository = without_tag(&wish.image);
        format!("{node} does not get {repository} from the agent's mirror: see docs/charts.md#set-up-the-mirror")
    }))
}
