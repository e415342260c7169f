//! Restores and replacements: their requests, plans, orders and reports.

use super::field;
use crate::{
    reason::bad_field,
    resource,
    v1::{self, replaced_volume::Fate, restore_report::State as Reported},
};
use model::{
    BackupKey, Grant, Host, Key, Name, Rejection, ReplaceHost, ReplacedVolume, RestoreCommand,
    RestoreProgress, RestoreSet, RestoreStep, Revision, State, StoredVolume, Timestamp, VolumeFate,
    VolumeKey, limits::HOST_VOLUMES_MAX,
};

fn step_to_proto(step: RestoreStep) -> v1::RestoreStep {
    match step {
        RestoreStep::Fetch => v1::RestoreStep::Fetch,
        RestoreStep::Exchange => v1::RestoreStep::Exchange,
        RestoreStep::Load => v1::RestoreStep::Load,
        RestoreStep::Undo => v1::RestoreStep::Undo,
    }
}

/// The restore that is about to fill a copy, or has failed to.
pub(super) fn pending(
    state: &State,
    key: &VolumeKey,
    copy: &StoredVolume,
) -> Option<v1::PendingRestore> {
    let restore = copy.shown_restore()?;
    let has_ended = copy.restore.is_none();
    let set = RestoreSet { key: BackupKey::of(key), restore, volumes: vec![key], has_ended };
    Some(v1::PendingRestore {
        step: step_to_proto(restore.step).into(),
        backup: restore.source.id.clone(),
        taken_at: restore.source.time.map(field::time),
        since: Some(field::time(restore.since)),
        failed: restore.failure.is_some(),
        text: state.restore_text(&set),
    })
}

/// The order for a restore.
pub fn order_to_proto(state: &State, set: &RestoreSet<'_>) -> v1::RestoreOrder {
    let (copy, number) = set.restore.source.or_later.clone().unwrap_or_default();
    let options = &set.restore.source.options;
    v1::RestoreOrder {
        id: set.restore.id.0,
        deployment: set.key.deployment.to_string(),
        cluster: set.key.cluster.to_string(),
        backup: set.restore.source.id.clone(),
        copy,
        number,
        volumes: set.volumes.iter().map(|key| key.id.to_string()).collect(),
        overwrite: set.restore.overwrite,
        step: step_to_proto(state.allowed_step(set)).into(),
        from: options.from.as_ref().map(Name::to_string).unwrap_or_default(),
        dump: options.uses_dump,
        kept: options.kept.unwrap_or_default().0,
        set_aside: set.restore.set_aside.iter().map(ToString::to_string).collect(),
        keeps_jobs: *set.restore.keeps_jobs,
    }
}

/// The command for an agent's report; `None` if it is malformed, or its restore has ended.
pub fn report_from_proto(
    state: &State,
    (tenant, host): (&Name, &Name),
    report: &v1::RestoreReport,
) -> Option<RestoreCommand> {
    let (deployment, cluster) =
        (Name::new(&report.deployment).ok()?, Name::new(&report.cluster).ok()?);
    let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
    let set = state.restore_at(&key).filter(|set| set.restore.id.0 == report.id)?;
    // The name of a folder does not tell `+` from `/`.
    let id = |name: &String| {
        let is_same =
            |own: &&&VolumeKey| own.id.to_string().replace('+', "/") == name.replace('+', "/");
        let whole = format!("{}/{}/{name}", key.deployment, key.cluster);
        let known = set.volumes.iter().find(is_same).map(|own| own.id.clone());
        known.or_else(|| Some(VolumeKey::parse(tenant, &whole, host)?.id))
    };
    let text = |text: &str| -> String {
        text.chars().take(512).map(|c| if c.is_control() { ' ' } else { c }).collect()
    };
    let progress = match report.state() {
        Reported::Unspecified => return None,
        Reported::Fetched => {
            let time = report.taken_at.unwrap_or_default();
            let seconds = u64::try_from(time.seconds).unwrap_or(0).min(u64::from(u32::MAX));
            RestoreProgress::Fetched {
                backup: text(&report.backup),
                time: Timestamp(seconds * 1_000),
                version: text(&report.version),
                volumes: report.volumes.iter().take(HOST_VOLUMES_MAX).filter_map(id).collect(),
                dump_application: Name::new(&report.dump_application).ok(),
            }
        }
        Reported::Fetching => RestoreProgress::Fetching,
        Reported::Emptied => RestoreProgress::Emptied,
        Reported::Undone => RestoreProgress::Undone,
        Reported::Done => RestoreProgress::Done,
        Reported::Failed => RestoreProgress::Failed(text(&report.message)),
        Reported::NotEmpty => RestoreProgress::NotEmpty,
    };
    Some(RestoreCommand::Report { key: key.clone(), id: Revision(report.id), progress })
}

/// The request to replace a host.
///
/// # Errors
/// `FIELD` for a malformed name, or too many volumes.
pub fn replace_from_proto(request: &v1::ReplaceHostRequest) -> Result<ReplaceHost, Rejection> {
    let Key::Host(tenant, host) = resource::parse("resource", &request.resource)? else {
        return Err(bad_field(
            "resource",
            "resource does not name a host",
            "write tenants/TENANT/hosts/NAME",
        ));
    };
    if request.empty.len() > HOST_VOLUMES_MAX {
        let message = format!("a host has at most {HOST_VOLUMES_MAX} volumes");
        return Err(bad_field("empty", message, "name only volumes of this host"));
    }
    let spare = Some(request.spare.as_str()).filter(|name| !name.is_empty());
    Ok(ReplaceHost {
        tenant,
        host,
        spare: field::optional_name("spare", spare)?,
        empty: request.empty.clone(),
        overwrite: request.overwrite,
        allow_newer: request.allow_newer,
        powered_off: request.powered_off,
    })
}

/// A volume in the plan of a replacement.
pub fn replaced_to_proto(volume: &ReplacedVolume) -> v1::ReplacedVolume {
    let source = volume.source.as_ref().filter(|_| volume.fate != VolumeFate::Dropped);
    v1::ReplacedVolume {
        name: volume.key.to_string(),
        fate: match volume.fate {
            VolumeFate::Restored => Fate::Restored,
            VolumeFate::Empty => Fate::Empty,
            VolumeFate::Dropped => Fate::Dropped,
            VolumeFate::Lost => Fate::Lost,
        }
        .into(),
        backup: source.map(|own| own.id.clone()).unwrap_or_default(),
        taken_at: source.and_then(|own| own.time).map(field::time),
        version: source.map(|own| own.version.clone()).unwrap_or_default(),
    }
}

/// The permissions that a host gave jobs, as far as an install line can give them.
pub fn permissions(host: &Host) -> Vec<String> {
    let own = &*host.agent.privileges;
    let paths = host.agent.paths.iter().cloned().map(Grant::HostPath);
    let all = paths
        .chain(own.capabilities.iter().cloned().map(Grant::Capability))
        .chain(own.groups.iter().cloned().map(Grant::Group))
        .chain(own.cdi_devices.iter().cloned().map(Grant::CdiDevice))
        .chain(own.privileged.then_some(Grant::Privileged))
        .chain(host.passes_on_root().then_some(Grant::Root))
        .chain(host.is_managed().then_some(Grant::Managed));
    all.map(|grant| grant.to_string()).filter(|text| text.parse::<Grant>().is_ok()).collect()
}
