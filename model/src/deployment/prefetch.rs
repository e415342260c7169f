//! The images that hosts download before their update, and the bytes that an update has cost.

use crate::{
    Component, Deployment, Digest, Host, Name, RolloutPhase, State, Workload,
    deployment::workload::on_one_cluster, state::index::DeploymentClusterKey,
};
use serde::{Deserialize, Serialize};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    ops::AddAssign,
};

/// The cost of images on the link to a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageTransfer {
    /// The bytes that control nodes have sent.
    pub sent_bytes: u64,
    /// The bytes that deltas, peers and imports have saved.
    pub saved_bytes: u64,
    /// The weightiest reason why a layer has come as a whole, or is coming so.
    #[serde(default)]
    pub whole: Option<WholeLayer>,
}

/// The reason why a layer does not travel as a delta. The later ones deserve more attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WholeLayer {
    /// The host has no earlier layer of the job.
    NoBase,
    /// A delta would save too little.
    Different,
    /// The control plane lacks the host's earlier image.
    BaseDeleted,
    /// The delta could not be applied.
    Unusable,
    /// The control node could not make the delta.
    NotMade,
    /// The delta was not ready in time.
    Late,
}

impl WholeLayer {
    const WORDS: [(Self, &str); 6] = [
        (Self::NoBase, "no-base"),
        (Self::Different, "different"),
        (Self::BaseDeleted, "base-deleted"),
        (Self::Unusable, "unusable"),
        (Self::NotMade, "not-made"),
        (Self::Late, "late"),
    ];

    /// The reason for people.
    pub fn text(self) -> &'static str {
        match self {
            Self::NoBase => "the host has no previous version of it",
            Self::Different => "it differs too much from its previous version",
            Self::BaseDeleted => "the host's previous image was deleted from the control plane",
            Self::Unusable => "the host could not apply its delta; see the agent's log",
            Self::NotMade => "the control node could not make its delta; see the node's log",
            Self::Late => "its delta was not ready in time",
        }
    }

    /// Whether it is worth asking for the delta again.
    pub fn may_pass(self) -> bool {
        matches!(self, Self::NotMade | Self::Late)
    }

    /// The component by which a host says that it is downloading a whole layer of an image.
    pub fn component(self, image: Digest) -> Component {
        let word = Self::WORDS.iter().find(|(own, _)| *own == self).map_or("", |(_, word)| word);
        let detail = format!("whole layer: {word}");
        Component { kind: Component::IMAGE.to_owned(), name: image.to_string(), detail }
    }
}

/// The images that a host's jobs will get and have no order for yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpcomingImages {
    /// Those that it is to download now.
    pub due: BTreeSet<Digest>,
    /// Those and the ones that its updates are about to need, by [`Workload::image_uses`].
    pub uses: BTreeMap<String, Digest>,
}

impl AddAssign for ImageTransfer {
    fn add_assign(&mut self, other: Self) {
        self.sent_bytes = self.sent_bytes.saturating_add(other.sent_bytes);
        self.saved_bytes = self.saved_bytes.saturating_add(other.saved_bytes);
        self.whole = self.whole.max(other.whole);
    }
}

impl ImageTransfer {
    /// The component by which a host says that it has an image.
    pub fn component(self, image: Digest) -> Component {
        let mut detail = format!("{} bytes sent, {} saved", self.sent_bytes, self.saved_bytes);
        detail.extend(self.whole.map(|whole| format!(", {}", whole.component(image).detail)));
        Component { kind: Component::IMAGE.to_owned(), name: image.to_string(), detail }
    }

    /// Whether the host has the image, and its cost.
    fn on(host: &Host, image: Digest) -> Option<(bool, Self)> {
        let (name, mut all) = (image.to_string(), host.facts.components.iter());
        let own = all.find(|own| own.kind == Component::IMAGE && own.name == name)?;
        let last = own.detail.rsplit(' ').next();
        let whole = WholeLayer::WORDS.iter().find(|own| Some(own.1) == last).map(|own| own.0);
        let mut numbers = own.detail.split(' ').filter_map(|word| word.parse().ok());
        let bytes = numbers.next().zip(numbers.next());
        let (sent_bytes, saved_bytes) = bytes.unwrap_or_default();
        Some((bytes.is_some(), Self { sent_bytes, saved_bytes, whole }))
    }
}

impl Component {
    /// Kind of an image that the host has. The name is its digest.
    pub const IMAGE: &str = "image";
}

impl Deployment {
    /// Whether the first wave of its update runs, so that the later ones may download it.
    pub fn fetches_ahead(&self) -> bool {
        let rollout = self.rollout.as_deref().filter(|_| self.meta.deletion.is_none());
        rollout.is_some_and(|rollout| *rollout.has_run && !rollout.has_failed())
    }
}

fn images_of(workload: &Workload) -> impl Iterator<Item = Digest> + '_ {
    std::iter::once(workload.image).chain(workload.process.further_images())
}

impl State {
    /// The images that a host's jobs will get and have no order for yet, so that it can download them before.
    pub fn upcoming_images(&self, tenant: &Name, host: &Name) -> UpcomingImages {
        let mut images = UpcomingImages::default();
        let Some(cluster) = self.cluster_of(tenant, host) else { return images };

        let jobs = LazyCell::new(|| Vec::from_iter(self.jobs_on(tenant, host)));
        for deployment in self.deployments_on(tenant, cluster) {
            let Some(row) = self.deployment(tenant, deployment) else { continue };
            let Some(rollout) = row.rollout.as_deref() else { continue };
            let part = self.target(tenant, row, cluster);
            let Some(part) = part.filter(|part| !row.is_pinned(part)) else { continue };
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            let is_queued = part.queued.is_some() && rollout.phase != RolloutPhase::Held;
            let is_due = (is_queued || row.fetches_ahead())
                && !(self.updates_production(row, (&at, part))
                    && self.is_barred(tenant, Some(row), &row.spec));
            // A job with a migration gets its order only after its image has come.
            if !is_due && row.revision_on(part) != row.workload_revision {
                continue;
            }
            let own = jobs.iter().filter(|(key, _)| key.deployment == *deployment);
            let mut ordered: BTreeMap<&Name, BTreeSet<Digest>> = BTreeMap::new();
            for (key, job) in own {
                let copies = job.placements.iter().filter(|copy| copy.host == *host);
                let theirs = copies.flat_map(|copy| images_of(&copy.scheduled.workload));
                ordered.entry(&key.application).or_default().extend(theirs);
            }
            let is_alone = self.only_member(tenant, cluster).is_some();
            for (application, workload) in on_one_cluster(self, &at, (row, row.workload_revision)) {
                let known = ordered.get(&application);
                if is_alone || known.is_some() {
                    let is_new = |image: &Digest| known.is_none_or(|own| !own.contains(image));
                    images.due.extend(images_of(&workload).filter(|own| is_due && is_new(own)));
                    if is_new(&workload.image)
                        || workload.process.further_images().any(|digest| is_new(&digest))
                    {
                        images.uses.extend(workload.image_uses(deployment, &application));
                    }
                }
            }
        }
        let moved = self.moves_of(tenant, host).flat_map(|own| self.images_to_move(own, host));
        images.due.extend(moved);
        images
    }

    /// The images that a host needs for the jobs of a move.
    pub fn images_to_move(&self, own: &crate::DataMove, host: &Name) -> BTreeSet<Digest> {
        let jobs = own.jobs.iter().filter(|_| own.to == *host).filter_map(|key| self.jobs.get(key));
        jobs.flat_map(|job| images_of(&job.workload)).collect()
    }

    /// The host of a cluster that has no other, and so gets each application that an update adds.
    fn only_member(&self, tenant: &Name, cluster: &Name) -> Option<&Name> {
        let members = &self.cluster(tenant, cluster)?.spec.members;
        members.first().filter(|_| members.len() == 1)
    }

    /// Whether the hosts of a cluster have all images of a deployment's newest spec, and the cost of those that they
    /// have. `None` if they have reported none.
    pub fn transfer_to(&self, at: &DeploymentClusterKey) -> Option<(bool, ImageTransfer)> {
        let (tenant, deployment, cluster) = at;
        let row = self.deployment(tenant, deployment)?;
        let mut hosts: BTreeMap<&Name, BTreeSet<&Name>> = BTreeMap::new();
        let only = BTreeSet::from_iter(self.only_member(tenant, cluster));
        let (mut wanted, mut is_ready) = (BTreeSet::new(), true);
        for (key, job) in self.jobs_of_deployment_cluster(tenant, deployment, cluster) {
            let own = job.placements.iter().map(|copy| &copy.host);
            hosts.entry(&key.application).or_default().extend(own);
            is_ready &= !job.placements.is_empty() || !only.is_empty();
        }
        for (application, workload) in on_one_cluster(self, at, (row, row.workload_revision)) {
            let own = hosts.get(&application).filter(|own| !own.is_empty()).unwrap_or(&only);
            is_ready &= !own.is_empty();
            for image in images_of(&workload) {
                wanted.extend(own.iter().map(|host| (*host, image)));
            }
        }
        let mut sum: Option<ImageTransfer> = None;
        for (host, image) in wanted {
            match self.host(tenant, host).and_then(|row| ImageTransfer::on(row, image)) {
                Some((is_there, own)) => {
                    *sum.get_or_insert_default() += own;
                    is_ready &= is_there;
                }
                None => is_ready = false,
            }
        }
        Some((is_ready, sum?))
    }
}
