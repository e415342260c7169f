//! Chooses the package versions, tags and images that an operator's prune removes.

use super::needed::Needed;
use crate::{
    ContentDigest, ContentName, ContentValue, Digest, KUBERNETES_REPOSITORY, Name, Repository,
    State, Timestamp, Version, limits::BATCH_MAX,
};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Content that an operator may remove. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Prunable {
    /// A package version.
    Version(Name, Version),
    /// A tag, with the manifest that it names.
    Tag(Repository, String, ContentDigest),
    /// An image.
    Image(Digest),
}

/// Removes the items that nothing needs by now, and the content that only they have used.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Prune {
    /// Tenant.
    pub tenant: Name,
    /// Content that was pushed later stays, because a manifest may be about to name it.
    pub before: Timestamp,
    /// At most 4,096.
    pub items: Vec<Prunable>,
}

/// The limits of a prune.
#[derive(Clone, Copy, Debug)]
pub struct PruneLimits {
    /// All that was stored later stays.
    pub before: Timestamp,
    /// The newest that stay of each package, repository and name of images.
    pub keep: usize,
}

impl PruneLimits {
    /// The items of groups that are neither young nor among the newest. The greater rank is the newer one.
    fn old<Group: Ord, Rank: Ord, T>(
        self,
        all: impl Iterator<Item = (Group, Rank, Timestamp, T)>,
    ) -> Vec<(Timestamp, T)> {
        let mut groups: BTreeMap<Group, Vec<_>> = BTreeMap::new();
        for (group, rank, time, item) in all {
            groups.entry(group).or_default().push((Reverse(rank), time, item));
        }
        let old = groups.into_values().flat_map(|mut own| {
            own.sort_by(|one, other| one.0.cmp(&other.0));
            own.into_iter().skip(self.keep).rev().map(|(_, time, item)| (time, item))
        });
        old.filter(|(time, _)| *time <= self.before).collect()
    }
}

/// The manifest that a tag such as `sha256-HEX.sig` belongs to, as cosign and clients without the referrers API write it.
fn subject_of(tag: &str) -> Option<ContentDigest> {
    tag.split('.').next()?.replacen('-', ":", 1).parse().ok()
}

impl Repository {
    /// Clients of npm and the installations of Kubernetes need content of which the state says nothing.
    pub(crate) fn is_prunable(&self) -> bool {
        self.npm_package().is_none() && self.as_str() != KUBERNETES_REPOSITORY
    }
}

impl State {
    /// The images that must stay: those that are needed, those of the versions that stay, and their containers.
    pub(crate) fn held_images(
        &self,
        tenant: &Name,
        needed: &Needed,
        removed: &BTreeSet<(Name, Version)>,
    ) -> BTreeSet<Digest> {
        let staying = self.packages_of(tenant).filter(|row| !removed.contains(&row.id()));
        let mut held = &needed.images | &staying.flat_map(|row| row.images()).collect();
        let rows = self.images_of(tenant).filter(|row| held.contains(&row.digest));
        let containers = Vec::from_iter(rows.flat_map(|row| row.containers()));
        held.extend(containers);
        held
    }

    /// Whether a manifest leads to one of these images.
    pub(crate) fn leads_to(
        &self,
        at: (&Name, &Repository),
        manifest: &ContentDigest,
        images: &BTreeSet<Digest>,
    ) -> bool {
        let all = self.reachable(at, vec![ContentName::Manifest(manifest.clone())]);
        all.iter().any(|(_, digest)| images.contains(digest))
    }

    /// The candidates of a prune, each with the time at which it was stored. Images are candidates although a tag or
    /// another image may keep them.
    pub fn prunable(&self, tenant: &Name, limits: PruneLimits) -> Vec<(Timestamp, Prunable)> {
        let needed = self.needed(tenant);
        let versions = self.packages_of(tenant);
        let mut versions = limits
            .old(versions.map(|row| (&row.meta.name, row.meta.uid, row.meta.created_at, row)));
        versions.retain(|(_, row)| !needed.has(row));
        versions.truncate(BATCH_MAX);
        let removed = versions.iter().map(|(_, row)| row.id()).collect();
        let held = self.held_images(tenant, &needed, &removed);
        let mut all = Vec::from_iter(versions.into_iter().map(|(time, row)| {
            (time, Prunable::Version(row.meta.name.clone(), row.version.clone()))
        }));
        for repository in self.repositories_of(tenant).iter().filter(|own| own.is_prunable()) {
            all.extend(self.prunable_tags((tenant, repository), limits, &held));
        }
        let images = self.images_of(tenant);
        let images = images.map(|row| (&row.meta.name, row.meta.uid, row.meta.created_at, row));
        let images = limits.old(images).into_iter().filter(|(_, row)| !held.contains(&row.digest));
        all.extend(images.map(|(time, row)| (time, Prunable::Image(row.digest))));
        all
    }

    /// The tags of one manifest count as one, and a signature follows its subject.
    fn prunable_tags(
        &self,
        at @ (tenant, repository): (&Name, &Repository),
        limits: PruneLimits,
        held: &BTreeSet<Digest>,
    ) -> Vec<(Timestamp, Prunable)> {
        let mut pushed: BTreeMap<&ContentDigest, Timestamp> = BTreeMap::new();
        let mut tags = Vec::new();
        for (name, row) in self.contents_of(tenant, repository) {
            let (ContentName::Tag(tag), ContentValue::Tag(manifest)) = (name, &row.value) else {
                continue;
            };
            if subject_of(tag).is_none() {
                let time = pushed.entry(manifest).or_insert(row.since);
                *time = row.since.max(*time);
            }
            tags.push((row.since, tag, manifest));
        }
        let old = limits.old(pushed.into_iter().map(|(own, time)| ((), time, time, own)));
        let old = old.into_iter().map(|(_, manifest)| manifest);
        let old = BTreeSet::from_iter(old.filter(|own| !self.leads_to(at, own, held)));
        tags.retain(|(_, tag, own)| old.contains(subject_of(tag).as_ref().unwrap_or(own)));
        tags.sort();
        let item = |(time, tag, manifest): (_, &String, &ContentDigest)| {
            (time, Prunable::Tag(repository.clone(), tag.clone(), manifest.clone()))
        };
        tags.into_iter().map(item).collect()
    }
}
