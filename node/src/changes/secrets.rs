//! Commands that set values of secrets, and the passwords of databases.

mod certificate;

pub(crate) use certificate::check_certificate;

use api::v1;
use identity::AgeKey;
use model::{
    Command, Deployment, Draft, Key, Name, Object, ObjectKind, ObjectSpec, PASSWORD_SEED, Revision,
    Secret, State,
};
use node_core::{NodeContext, grpc_status::rejected, rows::unknown, sealed_values::SecretPath};
use std::collections::BTreeSet;
use tonic::Status;

/// The numbers of a tenant's keys that encrypt something.
pub(crate) fn keys_in_use(state: &State, tenant: &Name) -> BTreeSet<u32> {
    let secrets = secrets_of(state, tenant);
    secrets.flat_map(|(_, _, secret)| secret.values.values()).map(|value| value.key).collect()
}

/// The key with which the sources of a tenant decrypt files. It follows from the authority's key and is stored nowhere, so
/// no rotation or restore changes it, and no job can refer to it. A new tenant with the name of a deleted one gets another.
pub(crate) fn age_key(
    context: &NodeContext,
    state: &State,
    tenant: &Name,
) -> Result<AgeKey, Status> {
    let row = state.tenants.get(tenant);
    let uid = row.ok_or_else(|| rejected(unknown(&Key::Tenant(tenant.clone()))))?.meta.uid;
    // Files are encrypted for the key, so its name must not follow the way in which a uid is shown.
    let (revision, ordinal) = (uid.revision.0.to_string(), uid.ordinal.to_string());
    let name = [tenant.as_str(), revision.as_str(), ordinal.as_str()];
    context.authority.sealing_keys().age_key(&name).ok_or_else(api::status::fault)
}

/// The number of the newest key of a tenant.
fn newest_key(state: &State, tenant: &Name) -> u32 {
    keys_in_use(state, tenant).last().copied().unwrap_or(1)
}

pub(crate) fn secrets_of<'a>(
    state: &'a State,
    tenant: &'a Name,
) -> impl Iterator<Item = (&'a Name, &'a Object, &'a Secret)> {
    let first = (tenant.clone(), ObjectKind::Secret, node_core::rows::first_name(tenant));
    let rows = state.objects.range(first..);
    let rows =
        rows.take_while(move |((of, kind, _), _)| (of, *kind) == (tenant, ObjectKind::Secret));
    rows.filter_map(|((_, _, name), row)| match &row.spec {
        ObjectSpec::Secret(secret) => Some((name, row, secret)),
        _ => None,
    })
}

/// The command that changes a secret as it is in `state`. `change` also gets the number of the tenant's newest key.
pub(crate) fn command_on(
    state: &State,
    (tenant, name): (&Name, &Name),
    change: impl Fn(Secret, u32) -> Result<Secret, Status>,
) -> Result<Command, Status> {
    let row = state.objects.get(&(tenant.clone(), ObjectKind::Secret, name.clone())).cloned();
    let newest = newest_key(state, tenant);
    let (meta, before) = match row {
        Some(Object { meta, spec: ObjectSpec::Secret(secret), .. }) => (Some(meta), secret),
        _ => (None, Secret::default()),
    };
    let secret = change(before, newest)?;
    // Before it enters the log, which would keep a password that somebody typed as a key.
    secret.check().map_err(rejected)?;
    let if_revision = Some(meta.as_ref().map_or(Revision(0), |meta| meta.revision));
    let (labels, annotations) =
        meta.map(|meta| (meta.labels, meta.annotations)).unwrap_or_default();
    let draft = Draft { name: name.clone(), labels, annotations, if_revision };
    let spec = Box::new(ObjectSpec::Secret(secret));
    Ok(Command::ApplyObject { tenant: tenant.clone(), draft, spec })
}

/// Encrypts a value and sets it, unless the secret has it already.
pub(crate) fn set_value(
    context: &NodeContext,
    secret: &mut Secret,
    place: SecretPath<'_>,
    number: u32,
    value: &[u8],
) -> Result<(), Status> {
    let sealed =
        context.seal(place, number, value).map_err(|error| Status::internal(error.to_string()))?;
    if secret.values.get(place.2).is_none_or(|before| before.digest != sealed.digest) {
        secret.values.insert(place.2.to_owned(), sealed);
    }
    Ok(())
}

/// The command that sets values of a secret.
pub(crate) fn set_command(
    context: &NodeContext,
    state: &State,
    (tenant, name): (&Name, &Name),
    values: &[(&str, &str)],
) -> Result<Command, Status> {
    command_on(state, (tenant, name), |mut secret, newest| {
        for (key, value) in values {
            set_value(context, &mut secret, (tenant, name, key), newest, value.as_bytes())?;
        }
        Ok(secret)
    })
}

/// The tenant and the secret, if a command applies a database with generated passwords.
pub(crate) fn generates_passwords(command: &Command) -> Option<(Name, Name)> {
    let Command::ApplyObject { tenant, draft, spec } = command else { return None };
    let ObjectSpec::Database(database) = &**spec else { return None };
    Some((tenant.clone(), database.secret(&draft.name).filter(|_| database.passwords.is_none())?))
}

/// The commands that give the databases among `commands` their passwords, unless they have them.
pub(crate) fn missing_seeds(
    context: &NodeContext,
    state: &State,
    commands: &[Command],
) -> Result<Vec<Command>, Status> {
    let secrets: BTreeSet<_> = commands.iter().filter_map(generates_passwords).collect();
    let has_seed = |(tenant, name): &&(Name, Name)| {
        state.secret(tenant, name).is_some_and(|secret| secret.values.contains_key(PASSWORD_SEED))
    };
    secrets
        .iter()
        .filter(|secret| !has_seed(secret))
        .map(|(tenant, name)| new_seed(context, state, tenant, name))
        .collect()
}

pub(crate) fn new_seed(
    context: &NodeContext,
    state: &State,
    tenant: &Name,
    secret: &Name,
) -> Result<Command, Status> {
    let mut seed = [0; 32];
    context.entropy.fill(&mut seed).map_err(|error| Status::internal(error.to_string()))?;
    set_command(context, state, (tenant, secret), &[(PASSWORD_SEED, &hex::encode(seed))])
}

/// Names the deployments whose jobs do not get the values of a secret yet, because they are newer than a restored backup.
pub(crate) fn held_users(state: &State, (tenant, secret): (&Name, &Name)) -> Vec<v1::Warning> {
    let is_held = |row: &&Deployment| {
        let mut jobs =
            state.newer_jobs(tenant).filter(|(_, job)| job.key.deployment == row.meta.name);
        state.awaits_redeployment(tenant, row)
            && state.secrets_of(tenant, row).iter().any(|(name, _)| name == secret)
            && jobs.any(|(host, job)| !state.would_run_on(job, host, (row, row.workload_revision)))
    };
    let warning = |name: &Name| v1::Warning {
        resource: format!("tenants/{tenant}/deployments/{name}"),
        code: "NEWER_JOBS".to_owned(),
        message: format!(
            "jobs of {name} are newer than the restored backup, and keep their values of secret {secret} until you deploy {name} again"
        ),
    };
    state.deployments_of(tenant).filter(is_held).map(|row| warning(&row.meta.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Caller, DataReport, NewerJob, SealedValue, Value, VolumeCommand};
    use node_core::testing::{digest, draft, name};
    use node_fleet::testing::{Fleet, shop};

    fn set(fleet: &mut Fleet, value: u8) {
        let value = SealedValue { digest: digest(value), ..Default::default() };
        let secret = Secret { values: [("password".to_owned(), value)].into(), memory_only: false };
        let (tenant, spec) = (name("acme"), Box::new(ObjectSpec::Secret(secret)));
        fleet.user(Command::ApplyObject { tenant, draft: draft("db"), spec });
    }

    #[test]
    fn value_that_newer_jobs_do_not_get_has_a_warning() {
        let (mut fleet, tenant, host) = (Fleet::running(), name("acme"), name("h01"));
        set(&mut fleet, 1);
        let mut deploy = shop("one");
        let Command::ApplyDeployment { spec, .. } = &mut deploy else { unreachable!() };
        let (file, path) = Default::default();
        let password =
            Value::SecretRef { name: name("db"), key: "password".to_owned(), file, path };
        spec.overrides
            .values_mut()
            .for_each(|own| own.env = [("PW".to_owned(), password.clone())].into());
        fleet.user(deploy);
        (0..4).for_each(|_| fleet.settle(|_| false));
        let backup = fleet.state.clone();
        set(&mut fleet, 2);
        (0..4).for_each(|_| fleet.settle(|_| false));
        let order = fleet.state.orders(&tenant, &host).remove(0);
        let job = NewerJob::of(&order.key, order.assignment, &order.scheduled, &order.rules);

        for (value, warnings) in [(2, 0), (3, 1)] {
            fleet.state = backup.clone();
            fleet.state.begin_history(Revision(5_000));
            let (newer, running) = (Vec::from_iter(job.clone()).into(), Vec::new());
            let report = DataReport {
                tenant: tenant.clone(),
                host: host.clone(),
                copies: None,
                running,
                newer,
            };
            let agent = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            fleet.must(agent, Command::Volume(Box::new(VolumeCommand::ReportData(report))));
            set(&mut fleet, value);
            assert_eq!(held_users(&fleet.state, (&tenant, &name("db"))).len(), warnings, "{value}");
        }
    }
}
