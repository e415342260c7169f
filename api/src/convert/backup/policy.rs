//! Converts backup policies.

use super::{
    choice_from_proto, choice_to_proto, dump_from_proto, dump_to_proto, retention_from_proto,
    retention_to_proto,
};
use crate::{
    convert::{
        field::{self, FieldResult},
        rehearsal::{check_from_proto, check_to_proto},
        task::{schedule_from_proto, schedule_to_proto},
    },
    reason::bad_field,
    schedule::{CronSchedule, line},
    v1,
};
use model::{BackupMethod, BackupPolicy, DumpFiles, Name, Rejection, Schedule};
use std::collections::BTreeMap;

/// The schedule of a policy that names none.
const NIGHTLY: &str = "0 3 * * *";

pub(in crate::convert) fn policy_to_proto(policy: &BackupPolicy) -> v1::BackupPolicySpec {
    let BackupPolicy {
        deployments,
        schedule,
        repository,
        password,
        credentials,
        retention,
        rate,
        format,
        before_update,
        host_paths,
        login_per_cluster,
        shared_login,
        rehearse,
        checks,
    } = policy.clone();
    let end = if *login_per_cluster { BackupPolicy::PER_CLUSTER } else { "" };
    let live = deployments.iter().filter(|(_, method)| is_live(method));
    let dump = |(name, method): (&Name, _)| Some((name.to_string(), dump_to_proto(method)?));
    v1::BackupPolicySpec {
        deployments: deployments.keys().map(Name::to_string).collect(),
        live: live.map(|(name, _)| name.to_string()).collect(),
        dumps: deployments.iter().filter_map(dump).collect(),
        schedule: line::to_written(&schedule.cron),
        time_zone: schedule_to_proto(&schedule).time_zone,
        repository,
        password: password.to_string(),
        credentials: credentials.map(|name| format!("{name}{end}")),
        retention: retention_to_proto(retention),
        rate,
        format: Some(*format).filter(|format| *format > 0),
        before_update: choice_to_proto(*before_update),
        saved_host_paths: Vec::from_iter(host_paths.0.saved),
        omitted_host_paths: Vec::from_iter(host_paths.0.omitted),
        shared_login: *shared_login,
        rehearse: rehearse.0.map(|times| line::to_written(&times.cron)),
        checks: checks
            .iter()
            .map(|(name, check)| (name.to_string(), check_to_proto(check)))
            .collect(),
    }
}

pub(super) fn is_live(method: &BackupMethod) -> bool {
    *method == BackupMethod::Live || method.dump_files() == Some(DumpFiles::Live)
}

pub(in crate::convert) fn policy_from_proto(
    spec: v1::BackupPolicySpec,
) -> FieldResult<BackupPolicy> {
    let names = field::name_set("deployments", &spec.deployments)?;
    let mut deployments: BTreeMap<_, _> =
        names.into_iter().map(|name| (name, BackupMethod::Pause)).collect();
    let dumps = field::name_map("dumps", spec.dumps, dump_from_proto)?;
    let unknown = |at, name: &Name| {
        bad_field(
            at,
            format!("{name} is not among the policy's deployments"),
            "add it to deployments",
        )
    };
    for (name, dump) in dumps {
        *deployments.get_mut(&name).ok_or_else(|| unknown("dumps", &name))? = dump;
    }
    for name in field::name_set("live", &spec.live)? {
        match deployments.get_mut(&name).ok_or_else(|| unknown("live", &name))? {
            BackupMethod::Dump(dump) if *dump.files == DumpFiles::Omitted => {
                let message = format!("{name} is in live, but its dump has withoutFiles");
                return Err(bad_field("live", message, "remove one of the two"));
            }
            BackupMethod::Dump(dump) => *dump.files = DumpFiles::Live,
            method => *method = BackupMethod::Live,
        }
    }
    let written = if spec.schedule.is_empty() { NIGHTLY } else { &spec.schedule };
    let schedule = times_from_proto(written, &spec.time_zone)?;
    let rehearse = spec.rehearse.filter(|written| !written.is_empty());
    let rehearse = rehearse.map(|written| times_from_proto(&written, &spec.time_zone)).transpose();
    let rehearse = rehearse.map_err(|bad| Rejection { field: "rehearse".to_owned(), ..bad })?;
    let checks = field::name_map("checks", spec.checks, check_from_proto)?;
    if let Some(name) = checks.keys().find(|name| !deployments.contains_key(*name)) {
        return Err(unknown("checks", name));
    }
    let Ok(password) = Name::new(&spec.password) else {
        let remedy =
            "store the password with `muster secret set NAME password=...`, and write NAME here";
        return Err(bad_field("password", "password is not the name of a secret", remedy));
    };
    let login = spec.credentials.as_deref();
    let per_cluster = login.and_then(|name| name.strip_suffix(BackupPolicy::PER_CLUSTER));
    Ok(BackupPolicy {
        deployments,
        schedule,
        repository: spec.repository,
        password,
        credentials: field::optional_name("credentials", per_cluster.or(login))?,
        login_per_cluster: per_cluster.is_some().into(),
        shared_login: spec.shared_login.into(),
        rehearse: rehearse.into(),
        checks: checks.into(),
        retention: retention_from_proto(&spec.retention)?,
        rate: spec.rate,
        format: spec.format.unwrap_or(0).into(),
        before_update: choice_from_proto(spec.before_update)?.into(),
        host_paths: model::HostPathChoices {
            saved: spec.saved_host_paths.into_iter().collect(),
            omitted: spec.omitted_host_paths.into_iter().collect(),
        }
        .into(),
    })
}

fn times_from_proto(written: &str, time_zone: &str) -> FieldResult<Schedule> {
    line::check_steps(written)?;
    let (cron, time_zone) = (line::to_stored(written, false), time_zone.to_owned());
    let schedule = schedule_from_proto(v1::Schedule { cron, time_zone, ..Default::default() })?;
    CronSchedule::of(&schedule)?;
    Ok(schedule)
}
