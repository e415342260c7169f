//! Compares a commit with the inventory of its source, and checks that the source may apply it.
//!
//! Manifests that are as in the applied commit are left out. So a commit does not undo a rollback, look up a tag again, or
//! repeat a failed update, unless it is about that resource.

use super::{Work, causes, errors};
use crate::changes::{
    compose::has_passwords,
    folder::{Folder, Item},
};
use api::{
    access::AccessRule,
    json::Schema,
    status::manifest_errors,
    v1::{self, document::Draft},
};
use manifest::Errors;
use model::{
    Class, CommitCause, InventoryItem, Managed, ManagedKey, Meta, Name, Rejection, State,
    rejection::Code,
};
use node_core::{
    grpc_status,
    grpc_status::{AccessError, ROLE},
};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

/// A resource of the applied commit that this one lacks, and that is deleted.
#[derive(Clone)]
pub(super) struct Missing {
    pub(super) key: ManagedKey,
    /// The file that it had.
    pub(super) file: String,
}

/// The manifests of a commit, and the differences from the applied one.
#[derive(Clone)]
pub(super) struct Selection {
    pub(super) items: Vec<Item>,
    /// One for each item.
    pub(super) inventory: Vec<InventoryItem>,
    pub(super) missing: Vec<Missing>,
    /// The other resources that the commit lacks, except package versions. They stay as they are.
    pub(super) released: Vec<ManagedKey>,
    /// The resources that are applied only because a reset undoes their drift.
    pub(super) undone: BTreeSet<ManagedKey>,
    /// The resources that an offline plan applies because it cannot tell whether they have changed.
    pub(super) hidden: BTreeSet<ManagedKey>,
    /// The commits that have changed the files of the resources, the newest first.
    pub(super) causes: Vec<CommitCause>,
    pub(super) warnings: Vec<v1::Warning>,
}

/// The envelope of a resource that exists and is not being deleted.
pub(super) fn live<'a>(state: &'a State, tenant: &Name, key: &ManagedKey) -> Option<&'a Meta> {
    let meta = match key {
        ManagedKey::Host(name) => &state.host(tenant, name)?.meta,
        ManagedKey::Cluster(name) => &state.cluster(tenant, name)?.meta,
        ManagedKey::Package(name, version) => &state.package(tenant, name, version)?.meta,
        ManagedKey::Deployment(name) => &state.deployment(tenant, name)?.meta,
        ManagedKey::Object(kind, name) => {
            &state.objects.get(&(tenant.clone(), *kind, name.clone()))?.meta
        }
    };
    meta.deletion.is_none().then_some(meta)
}

impl Work {
    /// Checks a rule of access against the roles of the source.
    pub(super) fn require(
        &self,
        state: &State,
        (requirement, tenant): (&AccessRule, Option<&Name>),
    ) -> Result<(), Rejection> {
        let source = &self.source;
        match self.call(()).check_again(state, requirement, tenant) {
            Ok(()) => Ok(()),
            Err(AccessError::Role { needed }) => Err(grpc_status::rejection(
                Class::PermissionDenied,
                ROLE,
                &format!("source {source} needs the role {needed} for this"),
                &format!("add {needed} to spec.roles of the source"),
            )),
            Err(_) => Err(Code::SourceForbidden.reject(format!(
                "source {source} changes only resources in tenant {}",
                self.tenant
            ))),
        }
    }

    /// The key of a resource, if the source may change it.
    fn admit(&self, state: &State, resource: &str) -> Result<ManagedKey, Rejection> {
        let key = api::resource::parse("resource", resource)?;
        let (requirement, tenant) = api::access::applying(api::resource::kind(&key), resource)?;
        let is_secret = matches!(key, model::Key::Object(_, model::ObjectKind::Secret, _));
        let of_secret = api::access::requirement("/muster.v1.Secrets/Set").filter(|_| is_secret);
        self.require(state, (of_secret.unwrap_or(requirement), tenant.as_ref()))?;
        let forbidden = || Code::SourceForbidden.reject(format!("no source manages {resource}"));
        let key = ManagedKey::of(&key).ok_or_else(forbidden)?;
        let is_shared = key.is_shared(state.globals.feature_level);
        match state.managed_by(&self.tenant, &key).filter(|of| **of != self.source && !is_shared) {
            Some(other) => Err(Code::OtherSource.reject(format!("source {other} manages {key}"))),
            None => Ok(key),
        }
    }
}

impl Selection {
    pub(super) fn new(
        schema: &Schema,
        state: &State,
        work: &Work,
        Folder { items, warnings }: Folder,
    ) -> Result<Self, Status> {
        let nothing = BTreeMap::new();
        let applied = state.source_sync(&work.tenant, &work.source);
        let applied = applied.map_or(&nothing, |sync| &sync.inventory);
        let (inventory, missing, released, undone, hidden, causes) = Default::default();
        let mut own = Self {
            items: Vec::new(),
            inventory,
            missing,
            released,
            undone,
            hidden,
            causes,
            warnings,
        };
        let mut errors = Errors::new();
        for item in items {
            match work.admit(state, &item.target.resource) {
                Ok(key) => own.add((schema, state), work, applied.get(&key), key, item),
                Err(rejection) => errors.push(item.document.locate(&rejection.at("metadata.name"))),
            }
        }
        if errors.is_empty() {
            own.add_needed_packages(schema, state, &work.tenant);
            own.warn_of_pinned(schema, &work.tenant);
            errors = own.add_missing(state, work, applied);
            own.causes = causes::of(schema, work, &own);
        }
        if errors.is_empty() { Ok(own) } else { Err(manifest_errors::status(errors, None)) }
    }

    /// The items that are applied.
    pub(super) fn changed(&self) -> impl Iterator<Item = &Item> {
        self.chosen().map(|(_, item, _)| item)
    }

    /// The same, each with its position among all items and its key.
    pub(super) fn chosen(&self) -> impl Iterator<Item = (usize, &Item, &ManagedKey)> {
        let all = self.items.iter().zip(&self.inventory).enumerate();
        all.filter(|(_, (_, entry))| entry.applied)
            .map(|(at, (item, entry))| (at, item, &entry.key))
    }

    fn add(
        &mut self,
        (schema, state): (&Schema, &State),
        work: &Work,
        was: Option<&Managed>,
        key: ManagedKey,
        item: Item,
    ) {
        let (tenant, is_gone) = (&work.tenant, live(state, &work.tenant, &key).is_none());
        let is_known = was.is_some_and(|was| was.fingerprint == item.fingerprint);
        let has_drift = |was: &Managed| {
            is_gone || manifest::drift::of_resource(schema, state, tenant, (&key, was)).is_some()
        };
        if is_known && work.options.reset && was.is_some_and(has_drift) {
            self.undone.insert(key.clone());
        }
        // A promoted version keeps the images that were tested, even if their tags have moved since.
        let is_promoted = was.is_none()
            && !is_gone
            && state.managed(tenant, &key).is_some_and(|of_other| {
                of_other.fingerprint == item.fingerprint && of_other.drift.is_none()
            });
        let has_changed = !is_known && !is_promoted || self.undone.contains(&key);
        // The fingerprint covers the passwords, so its comparison would confirm a guess.
        let owner = match &key {
            ManagedKey::Deployment(name) => Some(name),
            ManagedKey::Package(name, _) | ManagedKey::Object(model::ObjectKind::Task, name) => {
                (!is_gone).then_some(name)
            }
            _ => None,
        };
        let is_hidden =
            work.options.offline && owner.is_some_and(|name| has_passwords(state, tenant, name));
        // A stored version cannot change anyway.
        let is_kept = is_hidden && matches!(key, ManagedKey::Package(..));
        if is_hidden && !is_kept {
            self.hidden.insert(key.clone());
            self.warnings.push(v1::Warning {
                resource: item.target.resource.clone(),
                code: "PASSWORDS_NOT_COMPARED".to_owned(),
                message: format!(
                    "{key} has passwords, which this plan does not compare; if one has changed, the services that use it restart"
                ),
            });
        }
        let (file, fingerprint) = (item.document.file().to_owned(), item.fingerprint);
        self.inventory.push(InventoryItem {
            key,
            file,
            fingerprint,
            applied: !is_kept && (has_changed || is_hidden),
        });
        self.items.push(item);
    }

    /// Chooses the deleted packages that a changed deployment needs, also through others.
    fn add_needed_packages(&mut self, schema: &Schema, state: &State, tenant: &Name) {
        let draft = |item: &Item| item.document.draft(schema, tenant.as_str()).ok()?.draft;
        let key_of = |name: &str, version: &str| {
            Some(ManagedKey::Package(Name::new(name).ok()?, version.to_owned()))
        };
        let mut open: Vec<ManagedKey> = Vec::new();
        for (_, item, key) in self.chosen() {
            if matches!(key, ManagedKey::Deployment(_))
                && let Some(Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. })) =
                    draft(item)
            {
                open.extend(key_of(&spec.package, &spec.version));
            }
        }
        let mut seen = BTreeSet::new();
        while let Some(key) = open.pop() {
            let ManagedKey::Package(name, version) = &key else { continue };
            if !seen.insert(key.clone()) {
                continue;
            }
            if let Some(stored) = state.package(tenant, name, version) {
                let required = stored.catalog.requirements();
                open.extend(required.filter_map(|own| key_of(own.package.as_str(), &own.version)));
            } else if let Some(at) = self.inventory.iter().position(|entry| entry.key == key) {
                self.inventory[at].applied = true;
                let Some(Draft::Package(package)) = draft(&self.items[at]) else { continue };
                let profiles = package.catalog.iter().flat_map(|catalog| &catalog.profiles);
                let required = profiles.flat_map(|profile| &profile.requires);
                open.extend(required.filter_map(|own| key_of(&own.package, &own.version)));
            }
        }
    }

    /// Warns of each deployment that names another version than the one that follows from the files of its package.
    fn warn_of_pinned(&mut self, schema: &Schema, tenant: &Name) {
        let all = || self.items.iter().zip(&self.inventory);
        let mut from_content = BTreeMap::new();
        for (item, entry) in all() {
            if let ManagedKey::Package(name, version) = &entry.key
                && item.document.content_version().is_some()
            {
                from_content.insert(name.as_str(), (version, entry.applied));
            }
        }
        let pinned = |(item, entry): (&Item, &InventoryItem)| {
            let Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. }) =
                item.document.draft(schema, tenant.as_str()).ok()?.draft?
            else {
                return None;
            };
            let (newest, is_new) = *from_content.get(spec.package.as_str())?;
            let message = format!(
                "{} stays at version {}, although the package in this commit is {newest}; write `version: \"${{content.version}}\"` in {} to follow it",
                entry.key, spec.version, entry.file
            );
            let (resource, code) = (item.target.resource.clone(), "PINNED_VERSION".to_owned());
            let warning = v1::Warning { resource, code, message };
            let is_pinned = spec.version != *newest && !spec.follows_certified;
            (is_pinned && (is_new || entry.applied)).then_some(warning)
        };
        let deployments = all().filter(|(_, own)| matches!(own.key, ManagedKey::Deployment(_)));
        let warnings: Vec<_> = deployments.filter_map(pinned).collect();
        self.warnings.extend(warnings);
    }

    /// Sorts the resources that the commit lacks. Returns the errors of those that the source may not delete.
    fn add_missing(
        &mut self,
        state: &State,
        work: &Work,
        applied: &BTreeMap<ManagedKey, Managed>,
    ) -> Errors {
        let mut errors = Errors::new();
        for (key, was) in applied {
            let is_lacking = self.inventory.iter().all(|entry| entry.key != *key);
            let Some(meta) = live(state, &work.tenant, key).filter(|_| is_lacking) else {
                continue;
            };
            if !key.is_pruned(state.globals.feature_level) || meta.uid != was.uid {
                // With versions from content, each update leaves a package version behind.
                if !matches!(key, ManagedKey::Package(..)) {
                    self.released.push(key.clone());
                    self.warnings.push(v1::Warning {
                        resource: work.resource(key),
                        code: "RELEASED".to_owned(),
                        message: format!(
                            "{key} has no manifest any more, but stays in force until you delete it"
                        ),
                    });
                }
                continue;
            }
            let missing = Missing { key: key.clone(), file: was.file.clone() };
            let denied = work.admit(state, &work.resource(key)).err();
            errors.extend(denied.map(|rejection| errors::of_deletion(&missing, rejection)));
            self.missing.push(missing);
        }
        errors
    }
}
