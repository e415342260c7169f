//! The secret with the passwords of a deployment: those of its Compose project, and those of its flags.
//!
//! The key of each value ends with a keyed digest of that value, so a key never changes its value. A new password is
//! therefore a new package version, and every earlier version keeps the values that it had.

use crate::changes::{
    dry_run::DryRun,
    secrets::{command_on, set_value},
};
use api::{
    reason::{INVALID_OPTION, bad_field},
    v1,
};
use manifest::{
    deploy::compose::{ANNOTATION, is_generated},
    import::compose,
};
use model::{
    Command, Deployment, DeploymentSpec, Name, ObjectKind, ObjectSpec, Package, Rejection,
    ReleaseKey, Secret, State, Value,
    limits::{SECRET_KEYS_MAX, SECRET_MAX_BYTES},
    named_secrets,
    rejection::Code,
};
use node_core::{NodeContext, grpc_status::rejected, rows::name_in};
use sha2::{Digest, Sha256};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};
use tonic::Status;

/// The values of one version of a project.
#[derive(Clone)]
pub(in crate::changes) struct ProjectSecret {
    tenant: Name,
    deployment: Name,
    name: Name,
    values: BTreeMap<String, Vec<u8>>,
    /// In a stand-in: the key in the secret for each [`compose::Secret::key`].
    stand_ins: BTreeMap<String, String>,
}

/// The name of the secret with the passwords of a Compose deployment. [`model::Workload::program_mark`] relies on its form.
fn secret_name(deployment: &Name) -> Result<Name, Status> {
    owned_secret_name(deployment, "compose")
}

pub(super) fn owned_secret_name(deployment: &Name, purpose: &str) -> Result<Name, Status> {
    // The hash tells long names apart, and nobody chooses such a name by chance.
    let hash = hex::encode(Sha256::digest(deployment.as_str()));
    name_in("name", &format!("{:.46}-{purpose}-{hash:.8}", deployment.as_str()))
}

/// Whether a Compose deployment has stored secret values.
pub(in crate::changes) fn has_passwords(state: &State, tenant: &Name, deployment: &Name) -> bool {
    secret_name(deployment).is_ok_and(|name| state.secret(tenant, &name).is_some())
}

/// The Compose deployment to which a secret belongs.
pub(crate) fn owner_of_secret(state: &State, tenant: &Name, name: &Name) -> Option<String> {
    let row = state.objects.get(&(tenant.clone(), ObjectKind::Secret, name.clone()))?;
    row.meta.annotations.get(ANNOTATION).cloned()
}

impl ProjectSecret {
    fn empty((tenant, deployment): (&Name, &Name)) -> Result<Self, Status> {
        let (name, (values, stand_ins)) = (secret_name(deployment)?, Default::default());
        Ok(Self { tenant: tenant.clone(), deployment: deployment.clone(), name, values, stand_ins })
    }

    pub(in crate::changes) fn new(
        context: &NodeContext,
        project: (&Name, &Name),
        secrets: &[compose::Secret],
    ) -> Result<Self, Status> {
        let own = Self::empty(project)?;
        let values =
            secrets.iter().map(|secret| (own.reference(context, secret).1, secret.value.clone()));
        Ok(Self { values: values.collect(), ..own })
    }

    /// The secret for the plan of a viewer, who could otherwise test guesses. No value is read: each variable keeps the key
    /// that it has in the deployed version.
    pub(super) fn stand_in(
        state: &State,
        (tenant, deployment): (&Name, &Name),
        secrets: &[compose::Secret],
    ) -> Result<Self, Status> {
        let mut own = Self::empty((tenant, deployment))?;
        let row = state.deployment(tenant, deployment);
        let package = row.and_then(|row| state.package_of(tenant, &row.spec));
        let deployed = own.keys(package.into_iter().flat_map(values_of_package));
        for secret in secrets {
            let stem = format!("{:.50}", secret.key);
            let has_stem = |key: &&str| key.rsplit_once('-').is_some_and(|(of, _)| of == stem);
            let kept = deployed.iter().copied().find(has_stem);
            let key = kept.map_or_else(|| format!("{stem}-unknown"), str::to_owned);
            if kept.is_none() {
                own.values.insert(key.clone(), b"unknown".to_vec());
            }
            own.stand_ins.insert(secret.key.clone(), key);
        }
        Ok(own)
    }

    /// The name of the secret, and the key of a value. Only a control node can compare the key with guesses.
    pub(super) fn reference(
        &self,
        context: &NodeContext,
        secret: &compose::Secret,
    ) -> (String, String) {
        if let Some(key) = self.stand_ins.get(&secret.key) {
            return (self.name.to_string(), key.clone());
        }
        let place = ["compose", self.tenant.as_str(), self.name.as_str(), &secret.key];
        let digest = hex::encode(context.authority.sealing_keys().digest(&place, &secret.value));
        (self.name.to_string(), format!("{:.50}-{digest:.12}", secret.key))
    }

    /// Adds a value, and returns its [`Self::reference`].
    pub(in crate::changes) fn insert(
        &mut self,
        context: &NodeContext,
        secret: compose::Secret,
    ) -> (String, String) {
        let (name, key) = self.reference(context, &secret);
        self.values.insert(key.clone(), secret.value);
        (name, key)
    }

    /// Like [`Self::insert`] without reading the value: it keeps the key that the text of the `deployed` resource has.
    pub(in crate::changes) fn insert_stand_in(
        &mut self,
        deployed: &str,
        secret: &compose::Secret,
    ) -> (String, String) {
        let stem = format!("{:.50}-", secret.key);
        let digest = deployed.split_once(&stem).and_then(|(_, rest)| rest.get(..12));
        let key = format!("{stem}{}", digest.unwrap_or("unknown"));
        self.values.extend(digest.is_none().then(|| (key.clone(), b"unknown".to_vec())));
        (self.name.to_string(), key)
    }

    /// Whether a state has all its values.
    pub(in crate::changes) fn is_in(&self, state: &State) -> bool {
        let stored = state.secret(&self.tenant, &self.name);
        self.values.keys().all(|key| stored.is_some_and(|secret| secret.values.contains_key(key)))
    }

    /// The bytes of its values.
    pub(in crate::changes) fn size(&self) -> usize {
        self.values.values().map(Vec::len).sum()
    }

    pub(in crate::changes) fn name(&self) -> &Name {
        &self.name
    }

    /// The command that changes it as it is in `state`, and names its owner.
    pub(in crate::changes) fn command_on(
        &self,
        state: &State,
        change: impl Fn(Secret, u32) -> Result<Secret, Status>,
    ) -> Result<Command, Status> {
        let mut command = command_on(state, (&self.tenant, &self.name), change)?;
        if let Command::ApplyObject { draft, .. } = &mut command {
            draft.annotations.insert(ANNOTATION.to_owned(), self.deployment.to_string());
        }
        Ok(command)
    }

    /// Adds the values of `version`, which `trial` has, and removes those that nothing refers to.
    pub(in crate::changes) fn add_to(
        &self,
        trial: &mut DryRun,
        version: &str,
    ) -> Result<(), Status> {
        let (tenant, name, state) = (&self.tenant, &self.name, trial.so_far().clone());
        let is_own = owner_of_secret(&state, tenant, name)
            .is_some_and(|owner| owner == self.deployment.as_str());
        if !is_own && self.values.is_empty() {
            return Ok(());
        }
        if !is_own && state.secret(tenant, name).is_some() {
            let message = format!("secret {name} does not belong to this deployment");
            let rejection = bad_field(
                "name",
                message,
                "give the deployment another name, or delete that secret first",
            );
            return Err(rejected(Rejection { code: INVALID_OPTION.to_owned(), ..rejection }));
        }
        let (context, outdated) = (trial.context.clone(), RefCell::new(Vec::new()));
        // The guard of the first change in a batch covers the others.
        let is_repeated = trial.state().secret(tenant, name) != state.secret(tenant, name);
        let command = |removes: bool| {
            let mut command = self.command_on(&state, |mut secret, newest| {
                for (key, value) in &self.values {
                    set_value(&context, &mut secret, (tenant, name, key), newest, value)?;
                }
                if removes {
                    outdated.replace(self.remove_unused(&state, version, &mut secret)?);
                }
                Ok(secret)
            })?;
            if let Command::ApplyObject { draft, .. } = &mut command {
                draft.if_revision.take_if(|_| is_repeated);
            }
            Ok::<_, Status>(command)
        };
        let is_empty = self.values.is_empty() && {
            let mut rest = state.secret(tenant, name).cloned().unwrap_or_default();
            self.remove_unused(&state, version, &mut rest)?;
            rest.values.is_empty()
        };
        let pruned = if is_empty {
            Command::DeleteObject {
                tenant: tenant.clone(),
                kind: ObjectKind::Secret,
                name: name.clone(),
            }
        } else {
            command(true)?
        };
        // A source deletes neither secrets nor versions, whose passwords old data may need.
        if trial.is_of_source() && is_empty {
            return Ok(());
        }
        if trial.is_of_source() && !outdated.borrow().is_empty() {
            return Err(rejected(self.is_full()));
        }
        self.delete_versions(trial, outdated.take())?;
        match trial.add_command(pruned) {
            // A database or the frozen spec of a task has a value that nothing else has any more.
            Err(rejection) if rejection.code == Code::InUse.as_str() => {
                trial.add_command(command(false)?)
            }
            added => added,
        }
        .map_err(rejected)
    }

    fn delete_versions(&self, trial: &mut DryRun, versions: Vec<String>) -> Result<(), Status> {
        let (tenant, package) = (&self.tenant, &self.deployment);
        if !versions.is_empty() {
            trial.warnings.push(v1::Warning {
                resource: format!("tenants/{tenant}/deployments/{package}"),
                code: "VERSIONS_REMOVED".to_owned(),
                message: format!(
                    "secret {} is full, so this deletes old versions of {package} with their values: {}",
                    self.name,
                    versions.join(", ")
                ),
            });
        }
        let delete = |version| Command::DeletePackage {
            tenant: tenant.clone(),
            package: package.clone(),
            version,
        };
        versions
            .into_iter()
            .try_for_each(|version| trial.add_command(delete(version)))
            .map_err(rejected)
    }

    /// Keeps the values that packages and specs refer to. Returns the versions for whose values there is no room. No
    /// deployment runs those, and none can roll back to them.
    fn remove_unused(
        &self,
        state: &State,
        version: &str,
        secret: &mut Secret,
    ) -> Result<Vec<String>, Status> {
        let specs: Vec<_> = state.deployments_of(&self.tenant).flat_map(specs_of).collect();
        let of_project = specs.iter().filter(|spec| spec.package == self.deployment);
        let versions: BTreeSet<&str> =
            of_project.map(|spec| spec.version.as_str()).chain([version]).collect();
        let (mut spare, needed): (Vec<_>, Vec<_>) =
            state.packages_of(&self.tenant).partition(|package| {
                let release = ReleaseKey::new(&self.tenant, &package.meta.name, &package.version);
                package.meta.name == self.deployment
                    && is_generated(package)
                    && !versions.contains(package.version.as_str())
                    && state.releases.get(&release).is_none()
            });
        let mut kept = self.keys(specs.iter().copied().flat_map(values_of_spec));
        let of_charts = specs.iter().copied().flat_map(DeploymentSpec::stand_ins);
        kept.extend(of_charts.filter(|found| found.0 == self.name).map(|found| found.1));
        kept.extend(needed.into_iter().flat_map(|package| self.keys_of(package)));
        kept.extend(self.keys(values_of_tasks(state, &self.tenant)));
        // The spec with the passwords of flags comes after the secret.
        kept.extend(self.values.keys().map(String::as_str));
        let fits = |keys: &BTreeSet<&str>| {
            let sizes = keys
                .iter()
                .filter_map(|key| Some(key.len() + secret.values.get(*key)?.sealed.len()));
            let (count, bytes) =
                sizes.fold((0, 0), |(count, bytes), size| (count + 1, bytes + size));
            count <= SECRET_KEYS_MAX && bytes <= SECRET_MAX_BYTES
        };
        if !fits(&kept) {
            return Err(rejected(self.is_full()));
        }
        spare.sort_by_key(|package| std::cmp::Reverse(package.meta.uid));
        let mut outdated = Vec::new();
        for package in spare {
            let more = &kept | &self.keys_of(package);
            if fits(&more) { kept = more } else { outdated.push(package.version.clone()) }
        }
        secret.values.retain(|key, _| kept.contains(key.as_str()));
        Ok(outdated)
    }

    pub(in crate::changes) fn keys_of<'a>(&self, package: &'a Package) -> BTreeSet<&'a str> {
        let of_charts =
            package.applications.iter().flat_map(|own| own.process.chart.secrets.values());
        let mut keys = self.keys(values_of_package(package));
        keys.extend(of_charts.filter(|own| own.name == self.name).map(|own| own.key.as_str()));
        keys.extend(package.stand_ins().filter(|found| found.0 == self.name).map(|found| found.1));
        keys
    }

    fn keys<'a>(&self, values: impl Iterator<Item = &'a Value>) -> BTreeSet<&'a str> {
        named_secrets(values).filter(|(name, _)| **name == self.name).map(|(_, key)| key).collect()
    }

    fn is_full(&self) -> Rejection {
        let message = format!(
            "with the versions in its history, {} would have more than {SECRET_KEYS_MAX} secret values, or {} MiB",
            self.deployment,
            SECRET_MAX_BYTES >> 20
        );
        let remedy = format!(
            "delete old versions with `muster delete package {}@VERSION`, or use fewer secrets",
            self.deployment
        );
        Rejection { remedy, ..Code::TooLarge.reject(message) }
    }
}

/// The specs that a deployment runs, and those to which it can roll back.
pub(super) fn specs_of(row: &Deployment) -> impl Iterator<Item = &DeploymentSpec> {
    row.specs().map(|(.., spec)| spec).chain(row.revisions.iter().map(|revision| &revision.spec))
}

fn values_of_spec(spec: &DeploymentSpec) -> impl Iterator<Item = &Value> {
    let overrides = spec.on_clusters.iter().map(|entry| &entry.overrides).chain([&spec.overrides]);
    let parameters =
        spec.on_clusters.iter().map(|entry| &*entry.parameters).chain([&*spec.parameters]);
    overrides
        .flat_map(BTreeMap::values)
        .map(|changes| &changes.env)
        .chain(parameters)
        .flat_map(BTreeMap::values)
}

/// The variables of all tasks, except the temporary ones that have finished.
fn values_of_tasks<'a>(state: &'a State, tenant: &'a Name) -> impl Iterator<Item = &'a Value> {
    let variables = state.task_owners(tenant).filter_map(move |(owner, row)| {
        let ObjectSpec::Task(task) = &row.spec else { return None };
        (!task.temporary || !state.task_counts(tenant, &owner).is_finished()).then_some(&task.env)
    });
    variables.flat_map(BTreeMap::values)
}

fn values_of_package(package: &Package) -> impl Iterator<Item = &Value> {
    let own = package.applications.iter().flat_map(|application| {
        application
            .process
            .migrations
            .iter()
            .map(|migration| &migration.env)
            .chain([&application.env])
    });
    let overrides = package.catalog.profiles.iter().flat_map(|profile| profile.overrides.values());
    own.chain(overrides.map(|changes| &changes.env)).flat_map(BTreeMap::values)
}
