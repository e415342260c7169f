//! Removes package versions, tags and images that nothing needs: when they expire, or at an operator's request.

use super::{Decided, Decision, check, done};
use crate::{
    ContentDigest, ContentName, ContentValue, Digest, Event, Name, Prunable, Prune, Repository,
    Timestamp, limits::BATCH_MAX,
};
use std::collections::{BTreeMap, BTreeSet};

impl Decision<'_> {
    pub(super) fn expire_versions(&mut self, tenant: &Name, limit: Timestamp) -> Decided {
        self.need_tenant(tenant)?;
        let changes = self.state.expiry_changes(tenant, self.context.time, limit);
        let (changed, mut images) = (!changes.is_empty(), BTreeSet::new());
        for ((package, version), expiry) in changes {
            if let Some(expiry) = expiry {
                let tenant = tenant.clone();
                self.emit(Event::PackageExpirySet { tenant, package, version, expiry });
            } else {
                images
                    .extend(self.state.package(tenant, &package, &version).map(|row| row.images()));
                self.delete_package(tenant, &package, &version)?;
            }
        }
        if !images.is_empty() {
            let row = |digest: Digest| self.state.images.get(&(tenant.clone(), digest));
            let own = images.into_iter().flatten().filter_map(row);
            let all = own.flat_map(|image| image.containers().filter_map(row).chain([image]));
            let images = all.filter(|image| *image.may_expire).map(|image| image.digest).collect();
            let held = self.state.held_images(tenant, &self.state.needed(tenant), &BTreeSet::new());
            self.remove_images(tenant, images, &held);
        }
        done(format!("tenants/{tenant}"), changed)
    }

    pub(super) fn prune(&mut self, Prune { tenant, before, items }: &Prune) -> Decided {
        self.need_tenant(tenant)?;
        if items.len() > BATCH_MAX {
            return Err(check::too_many("items", items.len(), BATCH_MAX));
        }
        let (needed, mut changed) = (self.state.needed(tenant), false);
        for item in items {
            if let Prunable::Version(package, version) = item
                && self.state.package(tenant, package, version).is_some_and(|row| !needed.has(row))
            {
                self.delete_package(tenant, package, version)?;
                changed = true;
            }
        }
        let held = self.state.held_images(tenant, &needed, &BTreeSet::new());
        let mut untagged: BTreeMap<&Repository, Vec<ContentName>> = BTreeMap::new();
        let mut images = BTreeSet::new();
        for item in items {
            match item {
                Prunable::Tag(repository, tag, manifest)
                    if self.remove_tag((tenant, repository), (tag, manifest), &held) =>
                {
                    let manifest = ContentName::Manifest(manifest.clone());
                    untagged.entry(repository).or_default().push(manifest);
                }
                Prunable::Image(digest) => drop(images.insert(*digest)),
                _ => {}
            }
        }
        let images = self.remove_images(tenant, images, &held);
        changed |= !images.is_empty() || !untagged.is_empty();
        for repository in self.state.repositories_of(tenant).iter().filter(|own| own.is_prunable())
        {
            let mut manifests = untagged.remove(repository).unwrap_or_default();
            manifests.extend(images.iter().map(|image| ContentName::Manifest((*image).into())));
            self.remove_unreachable((tenant, repository), manifests, *before);
        }
        done(format!("tenants/{tenant}"), changed)
    }

    /// Returns `false` if the tag has moved, or if its image has to stay.
    fn remove_tag(
        &mut self,
        at @ (tenant, repository): (&Name, &Repository),
        (tag, manifest): (&str, &ContentDigest),
        held: &BTreeSet<Digest>,
    ) -> bool {
        let key = (tenant.clone(), repository.clone(), ContentName::Tag(tag.to_owned()));
        let value = self.state.contents.get(&key).map(|row| &row.value);
        let is_free = repository.is_prunable()
            && value == Some(&ContentValue::Tag(manifest.clone()))
            && !self.state.leads_to(at, manifest, held);
        if is_free {
            let (tenant, repository, name) = key;
            self.emit(Event::ContentRemoved { tenant, repository, name });
        }
        is_free
    }

    /// Removes those of the images that are not held, have no tag, and are no part of one that stays. Returns them.
    fn remove_images(
        &mut self,
        tenant: &Name,
        images: BTreeSet<Digest>,
        held: &BTreeSet<Digest>,
    ) -> BTreeSet<Digest> {
        let mut images = &(&images - held) - &self.state.tagged_digests(tenant);
        images.retain(|digest| self.state.images.contains(&(tenant.clone(), *digest)));
        let staying = self.state.images_of(tenant).filter(|row| !images.contains(&row.digest));
        let images = &images - &staying.flat_map(|row| row.containers()).collect();
        for digest in &images {
            self.emit(Event::ImageRemoved { tenant: tenant.clone(), digest: *digest });
        }
        images
    }

    /// Removes these manifests with their parts, as far as no tag and no other manifest leads to them. Unused content
    /// would also go by itself, but an operator prunes because the disk is filling up.
    fn remove_unreachable(
        &mut self,
        at @ (tenant, repository): (&Name, &Repository),
        manifests: Vec<ContentName>,
        before: Timestamp,
    ) {
        let names = |roots| {
            BTreeSet::from_iter(self.state.reachable(at, roots).into_iter().map(|(name, _)| name))
        };
        let doomed = names(manifests);
        if doomed.is_empty() {
            return;
        }
        let roots = self.state.contents_of(tenant, repository).filter(|(name, row)| {
            row.since > before || !matches!(name, ContentName::Blob(_)) && !doomed.contains(name)
        });
        for name in &doomed - &names(roots.map(|(name, _)| name.clone()).collect()) {
            let (tenant, repository) = (tenant.clone(), repository.clone());
            self.emit(Event::ContentRemoved { tenant, repository, name });
        }
    }
}
