//! Warnings about the data that a backup policy leaves out, and about the backups that a deletion leaves.

use api::v1;
use model::{Command, Key, Name, ObjectKind, State};

/// The most places of data that a warning names.
const NAMED_MAX: usize = 20;

/// The warnings about a changed policy, or about a changed deployment that a policy names.
pub(super) fn of_change(state: &State, command: &Command) -> Vec<v1::Warning> {
    let (tenant, found, only) = match command {
        Command::ApplyObject { tenant, draft, spec } if spec.kind() == ObjectKind::BackupPolicy => {
            (tenant, state.backup_policies(tenant).find(|(meta, _)| meta.name == draft.name), None)
        }
        Command::ApplyDeployment { tenant, draft, .. } => {
            (tenant, state.backup_policy_of(tenant, &draft.name), Some(&draft.name))
        }
        _ => return Vec::new(),
    };
    let Some((meta, policy)) = found else { return Vec::new() };
    let (name, mut policy) = (&meta.name, policy.clone());
    policy.deployments.retain(|own, _| only.is_none_or(|only| only == own));
    let left_out: Vec<_> =
        state.unprotected_by(tenant, &policy).iter().map(ToString::to_string).collect();
    let more =
        if left_out.len() > NAMED_MAX { ", and more that `muster describe` lists" } else { "" };
    let left_out = (!left_out.is_empty()).then(|| {
        let named = left_out[..left_out.len().min(NAMED_MAX)].join(", ");
        format!("the backup policy {name} does not back up {named}{more}")
    });
    let problem = state.backup_policy_problem(tenant, &policy);
    let problem = problem.map(|text| format!("the backup policy {name} needs attention: {text}"));
    let warning = |(code, message): (&str, Option<String>)| {
        let resource = format!("tenants/{tenant}/backuppolicies/{name}");
        Some(v1::Warning { resource, code: code.to_owned(), message: message? })
    };
    [("NOT_BACKED_UP", left_out), ("BACKUP_POLICY", problem)]
        .into_iter()
        .filter_map(warning)
        .collect()
}

/// Says that the backups of a deleted deployment or policy stay.
pub(crate) fn of_deletion(state: &State, resource: &str) -> Option<v1::Warning> {
    let has_backups = |tenant: &Name, deployment: &Name| {
        state.backups_of(tenant, Some(deployment), None).any(|(_, record)| record.newest.is_some())
    };
    let stay = match api::resource::parse("resource", resource).ok()? {
        Key::Deployment(tenant, name) => has_backups(&tenant, &name),
        Key::Object(tenant, ObjectKind::BackupPolicy, name) => {
            let (_, policy) = state.backup_policies(&tenant).find(|(meta, _)| meta.name == name)?;
            policy.deployments.keys().any(|deployment| has_backups(&tenant, deployment))
        }
        _ => false,
    };
    stay.then(|| v1::Warning {
        resource: resource.to_owned(),
        code: "BACKUPS_KEPT".to_owned(),
        message: "its backups stay in the repository; `muster get backups` lists them".to_owned(),
    })
}
