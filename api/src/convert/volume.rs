//! Conversions of volumes and their names.

use super::{
    field::{self, FieldResult},
    job::{key_from_proto, key_to_proto},
};
use crate::{reason::bad_field, v1, v1::claim_report::Obstacle};
use model::{
    Assignment, ClaimFacts, ClaimObstacle, DataMark, DataReport, FoundCopy, Name, Revision,
    RunningCopy, State, StoredVolume, VolumeKey,
};

/// The message of a copy, without its size.
pub fn to_proto(state: &State, key: &VolumeKey, copy: &StoredVolume) -> v1::StoredVolume {
    let used_by: Vec<String> = state.users_of_volume(key).map(ToString::to_string).collect();
    let has_successor = |(_, other): (_, &StoredVolume)| {
        !other.deleting && other.used > copy.used && other.left_on.as_ref() == Some(&key.host)
    };
    let is_current = state.current_copy(key.clone()).is_some_and(|(current, _)| current == key);
    let is_of_every_host = state.deployment(&key.tenant, &key.deployment).is_some_and(|row| {
        let mut workloads = state.workloads_of(&key.tenant, &key.deployment, row.workload_revision);
        workloads.any(|(_, workload)| workload.serving.copies == model::ReplicaMode::EveryHost)
    });
    let volume_state = if copy.deleting {
        v1::VolumeState::Deleting
    } else if copy.restore.is_some() {
        v1::VolumeState::Restoring
    } else if copy.is_lost() && copy.is_awaited() {
        v1::VolumeState::AwaitingData
    } else if copy.is_lost() {
        v1::VolumeState::Lost
    } else if !used_by.is_empty() && copy.doubt.is_none() {
        v1::VolumeState::InUse
    } else if is_current || is_of_every_host && !state.copies_of(key.clone()).any(has_successor) {
        v1::VolumeState::Unused
    } else {
        v1::VolumeState::LeftBehind
    };
    let cannot_pause =
        state.host(&key.tenant, &key.host).is_some_and(|row| row.agent.feature_level < 18);
    v1::StoredVolume {
        export_warning: (cannot_pause && !used_by.is_empty())
            .then(|| format!("{key} is in use, and its agent is too old for a consistent export")),
        resource: format!("tenants/{}/volumes/{key}", key.tenant),
        name: key.to_string(),
        deployment: key.deployment.to_string(),
        cluster: key.cluster.to_string(),
        host: key.host.to_string(),
        state: volume_state.into(),
        used_by,
        size_bytes: None,
        data_left_on: state.data_left_on(key, copy).map(Name::to_string),
        doubt: copy.doubt.map(|doubt| format!("it {}", doubt.as_str())),
        current_since: copy.used.0,
        host_path: key.id.host_folder().map(str::to_owned),
        update_copies: state.update_copies_of(key).map(|own| field::time(own.time)).collect(),
        changed_files: copy.changed_files.0.clone(),
        claim: key.id.claim().map(|(namespace, name)| format!("{namespace}/{name}")),
        backup_obstacle: copy
            .claim
            .filter(|facts| facts.has_data())
            .and_then(|facts| facts.obstacle)
            .map(|why| why.to_string()),
        is_foreign: copy.claim.is_some_and(|facts| facts.is_foreign),
        restore: super::restore::pending(state, key, copy),
        loss: state.awaited_data(key).or_else(|| state.open_loss(key).map(ToString::to_string)),
        lost_on: state.open_loss(key).map(|loss| loss.host.to_string()),
        created_at: Some(field::time(copy.created_at)),
    }
}

/// The volume of a resource name. Its host is a placeholder.
///
/// # Errors
/// `FIELD` if the text is not the name of a volume.
pub fn key_of_resource(resource: &str) -> FieldResult<VolumeKey> {
    let read = || {
        let tenant = crate::resource::tenant(resource)?;
        let name = resource.strip_prefix(&format!("tenants/{tenant}/volumes/"))?;
        VolumeKey::parse(&tenant, name, &tenant)
    };
    read().ok_or_else(|| {
        let remedy = "write it as `muster get volumes` shows it, such as shop/north/data";
        bad_field("resource", "resource is not the name of a volume", remedy)
    })
}

/// The message of an agent about a claim.
pub fn claim_to_proto(name: &str, facts: ClaimFacts) -> v1::ClaimReport {
    let ClaimFacts { obstacle, is_unused, is_foreign } = facts;
    let obstacle = match obstacle {
        None => Obstacle::Unspecified,
        Some(ClaimObstacle::Unbound) => Obstacle::Unbound,
        Some(ClaimObstacle::SeveralNodes) => Obstacle::SeveralNodes,
        Some(ClaimObstacle::NotAFolder) => Obstacle::NotAFolder,
        Some(ClaimObstacle::NoAccess) => Obstacle::NoAccess,
        Some(ClaimObstacle::OfOperator) => Obstacle::OfOperator,
    };
    v1::ClaimReport { volume: name.to_owned(), obstacle: obstacle.into(), is_unused, is_foreign }
}

/// The facts of a reported claim. An unknown obstacle is one too.
pub fn claim_from_proto(report: &v1::ClaimReport) -> ClaimFacts {
    let obstacle = match Obstacle::try_from(report.obstacle) {
        Ok(Obstacle::Unspecified) => None,
        Ok(Obstacle::Unbound) => Some(ClaimObstacle::Unbound),
        Ok(Obstacle::SeveralNodes) => Some(ClaimObstacle::SeveralNodes),
        Ok(Obstacle::NotAFolder) | Err(_) => Some(ClaimObstacle::NotAFolder),
        Ok(Obstacle::NoAccess) => Some(ClaimObstacle::NoAccess),
        Ok(Obstacle::OfOperator) => Some(ClaimObstacle::OfOperator),
    };
    ClaimFacts { obstacle, is_unused: report.is_unused, is_foreign: report.is_foreign }
}

/// The message of an agent about its data.
pub fn report_to_proto(copies: Option<&[FoundCopy]>, running: &[RunningCopy]) -> v1::DataReport {
    let found = |copy: &FoundCopy| v1::FoundCopy {
        name: copy.key.to_string(),
        revision: copy.mark.revision.0,
        owner_uid: copy.mark.owner.map(|uid| uid.to_string()).unwrap_or_default(),
        superseded: copy.mark.superseded.0,
        is_empty: copy.is_empty,
    };
    let runs = |copy: &RunningCopy| v1::RunningCopy {
        key: Some(key_to_proto(&copy.key)),
        assignment: copy.assignment.0,
        image: copy.image.to_string(),
    };
    v1::DataReport {
        lists_copies: copies.is_some(),
        copies: copies.into_iter().flatten().map(found).collect(),
        running: running.iter().map(runs).collect(),
        newer: Vec::new(),
    }
}

/// The message of an agent about an order that a restore has lost.
pub fn lost_order_to_proto(job: &model::NewerJob) -> v1::LostOrder {
    v1::LostOrder {
        key: Some(key_to_proto(&job.key)),
        assignment: job.assignment.0,
        active: job.active,
        version: job.version.clone(),
        image: job.image.to_string(),
        ports: super::serving::numbers_to_proto(&job.ports),
        logins: job.logins.clone(),
        fingerprint: job.fingerprint,
        secrets_mark: job.secrets_mark,
    }
}

pub(super) fn newer_job_to_proto(job: &model::NewerJob) -> v1::NewerJob {
    v1::NewerJob {
        job: job.key.to_string(),
        version: job.version.clone(),
        image: job.image.to_string(),
    }
}

fn lost_order_from_proto(order: v1::LostOrder) -> Option<model::NewerJob> {
    Some(model::NewerJob {
        key: key_from_proto("key", order.key).ok()?,
        assignment: Assignment(order.assignment),
        active: order.active,
        version: order.version,
        image: order.image.parse().ok()?,
        ports: super::serving::numbers_from_proto(order.ports).ok()?,
        logins: order.logins,
        fingerprint: order.fingerprint,
        secrets_mark: order.secrets_mark,
    })
}

/// Reads the report of a host. Entries that cannot be read are left out.
pub fn report_from_proto((tenant, host): (&Name, &Name), report: v1::DataReport) -> DataReport {
    let found = |copy: &v1::FoundCopy| {
        let (revision, superseded) = (Revision(copy.revision), Revision(copy.superseded));
        let owner = field::uid("owner_uid", &copy.owner_uid).ok();
        let key = VolumeKey::parse(tenant, &copy.name, host)?;
        Some(FoundCopy {
            key,
            mark: DataMark { revision, owner, superseded },
            is_empty: copy.is_empty,
        })
    };
    let runs = |copy: v1::RunningCopy| {
        let (key, image) = (key_from_proto("key", copy.key).ok()?, copy.image.parse().ok()?);
        Some(RunningCopy { key, assignment: Assignment(copy.assignment), image })
    };
    DataReport {
        tenant: tenant.clone(),
        host: host.clone(),
        copies: report.lists_copies.then(|| report.copies.iter().filter_map(found).collect()),
        running: report.running.into_iter().filter_map(runs).collect(),
        newer: Vec::from_iter(report.newer.into_iter().filter_map(lost_order_from_proto)).into(),
    }
}
