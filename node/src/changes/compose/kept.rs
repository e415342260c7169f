//! The files of each version of a Compose deployment, so that it can be edited without its folder.
//!
//! They are values of a secret, because they may have passwords. Each value is a request that repeats the deploy: its `files`
//! are the Compose files, and nothing else of it is ever returned. No job uses the secret, so a new comment restarts nothing.

use super::secret::{owned_secret_name, owner_of_secret, specs_of};
use crate::changes::{
    dry_run::DryRun,
    secrets::{command_on, set_value},
};
use api::{
    reason::bad_field,
    v1::{self, FileRole, compose_files::Origin},
};
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use manifest::{
    deploy::compose::{ANNOTATION, is_translated},
    import::compose::Inputs,
};
use model::{
    Command, Deployment, DeploymentSpec, ManagedKey, Name, ObjectKind, Rejection, SealedValue,
    Secret, State, limits::SECRET_MAX_BYTES,
};
use node_core::{NodeContext, grpc_status::rejected};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    time::Duration,
};
use tonic::Status;

/// Most bytes of one version before its compression.
const PLAIN_BYTES_MAX: usize = 8 << 20;
/// Most bytes after it. The rest of the secret is for the version that runs.
const PACKED_BYTES_MAX: usize = SECRET_MAX_BYTES / 2 - 1_024;
/// After this time a diff is no longer the shortest one.
const DIFF_TIME: Duration = Duration::from_millis(200);

/// The files, variables and shipped paths of one version.
#[derive(Default)]
pub(super) struct KeptProject(pub(super) v1::ComposeProject);

fn secret_name(deployment: &Name) -> Result<Name, Status> {
    owned_secret_name(deployment, "files")
}

/// The encrypted files of a version.
fn sealed<'a>(state: &'a State, at: (&Name, &Name), version: &str) -> Option<&'a SealedValue> {
    let (tenant, name) = (at.0, secret_name(at.1).ok()?);
    owner_of_secret(state, tenant, &name).filter(|owner| owner == at.1.as_str())?;
    state.secret(tenant, &name)?.values.get(version)
}

/// The last version among `specs` that comes from a file. A deploy of one image makes a version that does not.
fn file_version<'a>(
    state: &State,
    tenant: &Name,
    specs: impl DoubleEndedIterator<Item = &'a DeploymentSpec>,
) -> Option<&'a str> {
    let mut newest_first = specs.rev();
    let found = newest_first.find(|spec| state.package_of(tenant, spec).is_some_and(is_translated));
    found.map(|spec| spec.version.as_str())
}

fn present_version<'a>(state: &'a State, (tenant, name): (&Name, &Name)) -> Option<&'a str> {
    let row = state.deployment(tenant, name)?;
    let earlier = row.revisions.iter().map(|revision| &revision.spec);
    file_version(state, tenant, earlier.chain([&row.spec]))
}

/// Only a control node can compare the digest with guesses.
fn id_of(value: &SealedValue) -> String {
    hex::encode(&value.digest.0[..12])
}

/// The id of the files from which a deployment was last deployed.
pub(super) fn present_id(state: &State, at: (&Name, &Name)) -> Option<String> {
    sealed(state, at, present_version(state, at)?).map(id_of)
}

impl KeptProject {
    /// `seen` has all that the translation has read, and the options of its request. `carried` is what an edit has taken
    /// over, which stays even if no service uses it now.
    pub(super) fn new(
        mut seen: v1::ComposeProject,
        inputs: &Inputs,
        carried: v1::ComposeProject,
    ) -> Self {
        use FileRole::{Compose, EnvFile, Extends, Include, Override, Secret, Variables};
        let hidden = inputs.paths(&[Variables, EnvFile, Secret]);
        for path in &inputs.paths(&[Compose, Override, Include, Extends]) - &hidden {
            if !carried.binary_files.contains_key(&path)
                && let Some(bytes) = seen.binary_files.remove(&path)
            {
                seen.files.extend(manifest::text::decode(&bytes).ok().map(|text| (path, text)));
            }
        }
        // A shipped file is in its archive, unless it is a secret.
        let is_shipped =
            |path: &String| seen.paths.get(path).is_some_and(|facts| !facts.digest.is_empty());
        seen.binary_files.retain(|path, _| {
            !is_shipped(path) || inputs.files.iter().any(|file| file.path == *path)
        });
        seen.binary_files.extend(carried.binary_files);
        seen.variables.extend(carried.variables);
        seen.paths = carried.paths.into_iter().chain(seen.paths).collect();
        Self(seen)
    }

    fn open(
        context: &NodeContext,
        state: &State,
        at: (&Name, &Name),
        version: &str,
    ) -> Option<Self> {
        let packed =
            context.open((at.0, &secret_name(at.1).ok()?, version), sealed(state, at, version)?)?;
        let mut plain = Vec::new();
        let mut reader = DeflateDecoder::new(&packed.expose()[..]).take(PLAIN_BYTES_MAX as u64);
        reader.read_to_end(&mut plain).ok()?;
        api::codec::from_bytes(&plain).map(Self)
    }

    /// The files from which a deployment was last deployed.
    pub(super) fn present(
        context: &NodeContext,
        state: &State,
        at: (&Name, &Name),
    ) -> Option<Self> {
        Self::open(context, state, at, present_version(state, at)?)
    }

    /// The differences of its Compose files from earlier ones. Line ends do not count, because browsers change them.
    pub(super) fn diffs(&self, earlier: &Self) -> Vec<v1::FileDiff> {
        let paths = BTreeSet::from_iter(earlier.0.files.keys().chain(self.0.files.keys()));
        let diff = |path: &String| {
            let [old, new] = [earlier, self].map(|kept| {
                Vec::from_iter(kept.0.files.get(path).map_or("", String::as_str).lines())
            });
            let diff = similar::TextDiff::configure().timeout(DIFF_TIME).diff_slices(&old, &new);
            let text = diff.unified_diff().to_string();
            (!text.is_empty()).then(|| v1::FileDiff { path: path.clone(), text })
        };
        paths.into_iter().filter_map(diff).collect()
    }

    pub(super) fn size(&self) -> usize {
        let texts = self.0.files.values().chain(self.0.variables.values()).map(String::len);
        texts.chain(self.0.binary_files.values().map(bytes::Bytes::len)).sum()
    }

    fn packed(&self) -> Option<Vec<u8>> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder
            .write_all(
                &Some(api::codec::to_bytes(&self.0))
                    .filter(|plain| plain.len() <= PLAIN_BYTES_MAX)?,
            )
            .ok()?;
        encoder.finish().ok().filter(|packed| packed.len() <= PACKED_BYTES_MAX)
    }

    /// Stores it as the files of `version`, and drops those of versions that have left the history.
    pub(super) fn add_to(
        &self,
        trial: &mut DryRun,
        at: (&Name, &Name),
        version: &str,
    ) -> Result<(), Status> {
        let ((tenant, deployment), name) = (at, secret_name(at.1)?);
        let (state, context) = (trial.so_far().clone(), trial.context.clone());
        let before = state.secret(tenant, &name);
        let mut warn = |reason: String| {
            trial.warnings.push(v1::Warning {
                resource: format!("tenants/{tenant}/deployments/{deployment}"),
                code: "FILES_NOT_KEPT".to_owned(),
                message: format!(
                    "the Compose files cannot be edited in the console, because {reason}"
                ),
            });
        };
        if before.is_some()
            && owner_of_secret(&state, tenant, &name).as_deref() != Some(deployment.as_str())
        {
            warn(format!("secret {name} belongs to somebody else"));
            return Ok(());
        }
        let packed = self.packed();
        if packed.is_none() {
            warn(format!("they have more than {} KiB after compression", PACKED_BYTES_MAX >> 10));
        }
        let row = state.deployment(tenant, deployment);
        let others = newest_that_fit(before.cloned().unwrap_or_default(), version, row).values;
        if packed.is_none() && others.keys().all(|key| key == version) {
            // A secret cannot be empty.
            let (tenant, kind) = (tenant.clone(), ObjectKind::Secret);
            let delete = before.map(|_| Command::DeleteObject { tenant, kind, name });
            return delete.map_or(Ok(()), |command| trial.add_command(command).map_err(rejected));
        }
        let mut command = command_on(&state, (tenant, &name), |mut secret, newest| {
            match &packed {
                Some(packed) => {
                    set_value(&context, &mut secret, (tenant, &name, version), newest, packed)?
                }
                None => drop(secret.values.remove(version)),
            }
            Ok(newest_that_fit(secret, version, row))
        })?;
        let Command::ApplyObject { draft, spec, .. } = &mut command else { return Ok(()) };
        let model::ObjectSpec::Secret(after) = &**spec else { return Ok(()) };
        if before.and_then(|secret| secret.values.get(version)) == after.values.get(version) {
            return Ok(());
        }
        draft.annotations.insert(ANNOTATION.to_owned(), deployment.to_string());
        trial.add_command(command).map_err(rejected)
    }
}

fn newest_that_fit(mut secret: Secret, version: &str, row: Option<&Deployment>) -> Secret {
    let history = row.into_iter().flat_map(|row| {
        let earlier = row.revisions.iter().rev().map(|revision| &revision.spec);
        std::iter::once(&row.spec).chain(earlier).chain(specs_of(row))
    });
    let (mut values, mut bytes) = (BTreeMap::new(), 0);
    for version in std::iter::once(version).chain(history.map(|spec| spec.version.as_str())) {
        let Some((key, value)) = secret.values.remove_entry(version) else { continue };
        bytes += key.len() + value.sealed.len();
        if bytes <= SECRET_MAX_BYTES {
            values.insert(key, value);
        }
    }
    Secret { values, ..secret }
}

/// Takes the outcome of the secret out of an answer, because callers count on the order of the others. Returns whether the
/// files have changed.
pub(super) fn take_outcome(response: &mut v1::ApplyResponse) -> bool {
    let last = response.outcomes.last().and_then(|outcome| outcome.resource.rsplit('/').next());
    let name = last.and_then(|name| secret_name(&Name::new(name).ok()?).ok());
    let Some(end) = name.map(|name| format!("/secrets/{name}")) else { return false };
    response.outcomes.extract_if(.., |outcome| outcome.resource.ends_with(&end)).count() > 0
}

/// The answer to `Deployments.GetComposeFiles`.
pub(crate) fn compose_files(
    context: &NodeContext,
    state: &State,
    (tenant, row): (&Name, &Deployment),
    generation: u64,
) -> Result<v1::ComposeFiles, Rejection> {
    let (at, mut history) = ((tenant, &row.meta.name), row.generations());
    let generation = if generation == 0 { row.meta.generation } else { generation };
    history.retain(|(number, ..)| *number <= generation);
    if history.last().is_none_or(|(number, ..)| *number != generation) {
        let message = format!("the history of {} has no generation {generation}", at.1);
        return Err(bad_field(
            "generation",
            message,
            "`muster rollout history` lists the generations",
        ));
    }
    let version =
        |count: usize| file_version(state, tenant, history[..count].iter().map(|entry| entry.1));
    let without = |origin: Origin| v1::ComposeFiles { origin: origin.into(), ..Default::default() };
    let is_of_file = |spec| {
        state.package_of(tenant, spec).is_some_and(|package| {
            package.meta.annotations.contains_key(ANNOTATION) || is_translated(package)
        })
    };
    let Some(present) =
        version(history.len()).filter(|_| history.last().is_some_and(|entry| is_of_file(entry.1)))
    else {
        return Ok(without(Origin::Unspecified));
    };
    if let Some(source) = state.managed_by(tenant, &ManagedKey::Deployment(at.1.clone())) {
        return Ok(v1::ComposeFiles { source: source.to_string(), ..without(Origin::Git) });
    }
    let Some(kept) = KeptProject::open(context, state, at, present) else {
        return Ok(without(Origin::Unknown));
    };
    let earlier = version(history.len() - 1)
        .and_then(|version| KeptProject::open(context, state, at, version));
    let diffs = earlier.map(|earlier| kept.diffs(&earlier)).unwrap_or_default();
    let KeptProject(project) = kept;
    let shipped = project.paths.into_iter().filter(|(_, facts)| !facts.digest.is_empty());
    let variables =
        BTreeSet::from_iter(project.variables.into_keys().chain(project.values.into_keys()));
    Ok(v1::ComposeFiles {
        id: sealed(state, at, present).map(id_of).unwrap_or_default(),
        files: project.files,
        compose_files: project.compose_files,
        profiles: project.profiles,
        hidden_files: project.binary_files.into_keys().collect(),
        shipped_paths: shipped.map(|(path, _)| path).collect(),
        variables: variables.into_iter().collect(),
        diffs,
        is_outdated: row.spec.version != present,
        failure: history.last().and_then(|entry| entry.2.final_failure()).map(str::to_owned),
        ..without(Origin::Kept)
    })
}
