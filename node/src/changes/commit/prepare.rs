//! Reads the changed manifests and Compose projects of a commit, and replaces the names of their images by digests.

use super::{
    Work, errors,
    files::{Files, PACKED_BYTES_MAX, is_built, too_large},
    secrets,
    select::Selection,
    stand_ins,
};
use crate::changes::{
    ChangeApplier, Options, compose::Project, dry_run::DryRun, folder::Item, manifests::Manifests,
};
use api::{reason::IMAGE_FETCHING, v1};
use consensus::Ledger;
use manifest::{Errors, Kind, deploy::compose::DeployedImages, image_fields, import::Import};
use model::{AppliedSpec, Digest, ManagedKey, Name, ObjectKind, ObjectSpec, State};
use node_core::{
    grpc_status::rejected,
    limits::{MEMORY_SHARE, QuotaOwner},
};
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::Instant;
use tonic::Status;

/// Whether images and files are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// They are only described.
    Preview,
    Real,
}

/// The changes of a commit, ready for any number of trials.
pub(super) struct Prepared {
    pub(super) selection: Arc<Selection>,
    pub(super) manifests: Manifests,
    /// Each with the position of its item.
    pub(super) projects: Vec<(usize, Project)>,
    /// The errors of the other projects.
    pub(super) errors: Errors,
    /// The warnings, and the registrations of a preview.
    pub(super) options: Options,
    /// A fork with the registries of the commit, if it changes any.
    pub(super) registries: Option<State>,
    /// The name of the image for which each digest of an offline plan stands.
    pub(super) stand_ins: BTreeMap<String, String>,
}

impl Prepared {
    /// Whether it names images or files that may not be stored yet.
    pub(super) fn has_previews(&self) -> bool {
        !self.options.registrations.is_empty()
    }

    pub(super) fn project(&self, position: usize) -> (&Item, &Project) {
        let (at, project) = &self.projects[position];
        (&self.selection.items[*at], project)
    }
}

fn images_of(draft: &mut v1::Document) -> Vec<String> {
    image_fields(draft).into_iter().map(|field| field.text.clone()).collect()
}

/// The digests in a draft that no stored image has, each with the one of `names` that it has replaced.
fn made_up(
    (state, work): (&State, &Work),
    draft: &mut v1::Document,
    names: Vec<String>,
) -> Vec<(String, String)> {
    let is_stored = |digest: Digest| state.images.contains(&(work.tenant.clone(), digest));
    let pairs = images_of(draft).into_iter().zip(names);
    pairs.filter(|(digest, name)| digest != name && !digest.parse().is_ok_and(is_stored)).collect()
}

/// Keeps the digests of all services, also of those that each deploy pulls: a reset moves no tag.
fn keep_digests(deployed: &DeployedImages, draft: &mut v1::Document) {
    for field in image_fields(draft) {
        if let Some(digest) = deployed.named(field.text.as_str()) {
            *field.text = digest.to_string();
        }
    }
}

/// The image that a task had before it was changed by hand, if that is still stored.
fn applied_image(state: &State, tenant: &Name, key: &ManagedKey) -> Option<Digest> {
    let applied = state.managed(tenant, key)?.drift.as_ref()?.applied.as_ref()?;
    let AppliedSpec::Object(spec) = &applied.spec else { return None };
    let ObjectSpec::Task(task) = &**spec else { return None };
    state.images.contains(&(tenant.clone(), task.image)).then_some(task.image)
}

impl ChangeApplier {
    pub(super) async fn prepare(
        &self,
        work: &Arc<Work>,
        selection: &Arc<Selection>,
        files: &Arc<Files>,
        pass: Pass,
    ) -> Result<Arc<Prepared>, Status> {
        let state = self.context.ledger.read(State::clone);
        let call = work.call(files.request(&state, work));
        // The size of aliases is unknown until they are read.
        let has_projects = selection.changed().any(|item| item.compose.is_some());
        let amount = if has_projects { MEMORY_SHARE } else { 0 };
        let party = QuotaOwner::Tenant(work.tenant.clone());
        let memory = self.context.turns.files.wait(&party, amount, work.deadline).await?;
        let (own, chosen, size) = (work.clone(), selection.clone(), files.size);
        let read = move |changes: &Self| {
            let _memory = memory;
            changes.read_commit(state, &own, chosen, (pass, size))
        };
        let mut prepared = self.compute(&call, read).await?;
        let mut fetching = self.with_registries_in(prepared.registries.clone());
        if work.options.offline {
            fetching.images = None;
        }
        let Prepared { manifests, projects, errors, options, .. } = &mut prepared;
        Box::pin(fetching.put_digests(&call, manifests, options)).await?;
        for entry in &manifests.entries {
            if let Some(open) = entry.rejections.iter().find(|own| own.code == IMAGE_FETCHING) {
                return Err(rejected(open.clone()));
            }
        }
        if !work.options.offline {
            let call = work.call(v1::DeployRequest::default());
            for (at, mut project) in std::mem::take(projects) {
                let found =
                    Box::pin(fetching.find_project_images(&call, &mut project, options)).await;
                match found {
                    Ok(()) => projects.push((at, project)),
                    Err(status) => errors.extend(errors::of_project(&selection.items[at], status)?),
                }
            }
        }
        options.warnings.extend(files.warnings.iter().cloned());
        // A commit keeps only its first warnings, and those about ignored files matter least.
        options
            .warnings
            .sort_by_key(|own| own.code == "IGNORED" && selection.warnings.contains(own));
        let sort = move |changes: &Self| {
            let state = changes.context.ledger.read(State::clone);
            prepared.manifests.put_providers_first(&state);
            Ok(Arc::new(prepared))
        };
        self.compute(&call, sort).await
    }

    /// The same, but it fetches with the registries of a fork.
    pub(super) fn with_registries_in(&self, fork: Option<State>) -> Self {
        let images = self.images.as_ref().zip(fork).map(|(all, fork)| all.with_registries(fork));
        Self { images: images.or_else(|| self.images.clone()), ..self.clone() }
    }

    /// `size` has the bytes that are packed already.
    fn read_commit(
        &self,
        state: State,
        work: &Work,
        selection: Arc<Selection>,
        (pass, mut size): (Pass, usize),
    ) -> Result<Prepared, Status> {
        let (schema, tenant, is_offline) = (self.schema()?, &work.tenant, work.options.offline);
        let mut options = Options { validate_only: pass == Pass::Preview, ..Options::default() };
        options.warnings.clone_from(&selection.warnings);
        let plain = || selection.chosen().filter(|(_, item, _)| item.compose.is_none());
        let documents = plain().map(|(_, item, _)| item.document.clone()).collect();
        let import = Import { documents, ..Import::default() };
        let mode = v1::ApplyMode::Merge.into();
        let mut manifests = Manifests::read(schema, import, tenant.to_string(), mode)?;
        manifests.is_offline = is_offline;
        let (registry, mut unchecked) = (self.images.as_ref(), BTreeMap::new());
        for (entry, (_, item, key)) in manifests.entries.iter_mut().zip(plain()) {
            let Ok((_, draft)) = &mut entry.read else { continue };
            if selection.undone.contains(key)
                && let Some(digest) = applied_image(&state, tenant, key)
            {
                for field in image_fields(draft) {
                    *field.text = digest.to_string();
                }
            }
            if is_built(&state, work, (item, key)) {
                item.document.keep_stored(&state, draft);
            } else if is_offline {
                let names = images_of(draft);
                stand_ins::fill((&state, registry), tenant, draft, &mut options)?;
                unchecked.extend(made_up((&state, work), draft, names));
            }
        }
        let (mut projects, mut errors) = (Vec::new(), Errors::new());
        for (at, item, key) in selection.chosen() {
            let (Some(files), ManagedKey::Deployment(name)) = (&item.compose, key) else {
                continue;
            };
            match self.read_project(&state, (tenant, name), files, is_offline, &mut options) {
                Ok(mut project) => {
                    if selection.undone.contains(key) {
                        keep_digests(&DeployedImages::of(&state, tenant, name), project.draft());
                    }
                    if is_offline {
                        let names = images_of(project.draft());
                        stand_ins::fill((&state, registry), tenant, project.draft(), &mut options)?;
                        unchecked.extend(made_up((&state, work), project.draft(), names));
                    }
                    size += project.packed.iter().map(|content| content.layer.len()).sum::<usize>();
                    projects.push((at, project));
                }
                Err(status) => errors.extend(errors::of_project(item, status)?),
            }
            if size > PACKED_BYTES_MAX {
                return Err(too_large());
            }
            if Instant::now() > work.deadline {
                return Err(api::status::overloaded());
            }
        }
        let registries = self.registries_of(state, work, &selection, &manifests)?;
        Ok(Prepared {
            selection,
            manifests,
            projects,
            errors,
            options,
            registries,
            stand_ins: unchecked,
        })
    }

    /// A fork with the changed registries and their logins, which are stored only together with the packages that need them.
    fn registries_of(
        &self,
        state: State,
        work: &Work,
        selection: &Selection,
        manifests: &Manifests,
    ) -> Result<Option<State>, Status> {
        let (context, caller) = (self.context.clone(), work.call(()).caller);
        let mut trial = DryRun::new(context, caller, state, &[], work.deadline)?;
        for item in selection.changed() {
            if let Some(secret) = item.secret.as_ref().filter(|own| own.file.plain.get().is_some())
            {
                drop(secrets::add(&mut trial, &work.tenant, (&item.document, secret)));
            }
        }
        for entry in &manifests.entries {
            if entry.document.kind() == Some(Kind::Simple(ObjectKind::Registry)) {
                // The trial of the whole commit reports a failure.
                drop(manifests.add(self.schema()?, &mut trial, entry));
            }
        }
        Ok((trial.count() > 0).then(|| trial.so_far().clone()))
    }
}
