//! Converts the copies from before updates, and their terms.

use super::{failure_from_proto, failure_to_proto, mode_from_proto, mode_to_proto};
use crate::{
    convert::field::{self, FieldResult},
    v1::{self, copy_event::Kind, update_copy::State},
};
use model::{
    BeforeUpdate, CopyEvent, CopyEventKind, CopyState, Revision, Timestamp, UpdateCopies,
    UpdateCopy, UpdateTerms, VolumeId,
};

/// The default is left out.
pub(crate) fn choice_to_proto(choice: BeforeUpdate) -> Option<i32> {
    match choice {
        BeforeUpdate::Optional => None,
        BeforeUpdate::Required => Some(v1::BeforeUpdate::Required.into()),
        BeforeUpdate::Never => Some(v1::BeforeUpdate::Never.into()),
    }
}

pub(crate) fn choice_from_proto(number: Option<i32>) -> FieldResult<BeforeUpdate> {
    match v1::BeforeUpdate::try_from(number.unwrap_or(0)) {
        Ok(v1::BeforeUpdate::Unspecified | v1::BeforeUpdate::Optional) => {
            Ok(BeforeUpdate::Optional)
        }
        Ok(v1::BeforeUpdate::Required) => Ok(BeforeUpdate::Required),
        Ok(v1::BeforeUpdate::Never) => Ok(BeforeUpdate::Never),
        Err(_) => field::unknown_word("before_update", "optional, required, never"),
    }
}

pub(super) fn terms_to_proto(terms: UpdateTerms) -> v1::UpdateTerms {
    v1::UpdateTerms {
        mode: choice_to_proto(terms.mode).unwrap_or(0),
        restores_data: terms.restores_data,
        revision: terms.revision.0,
        stable: terms.stable.0,
        settled: terms.is_settled,
    }
}

pub(super) fn terms_from_proto(terms: v1::UpdateTerms) -> FieldResult<UpdateTerms> {
    Ok(UpdateTerms {
        mode: choice_from_proto(Some(terms.mode))?,
        restores_data: terms.restores_data,
        revision: Revision(terms.revision),
        stable: Revision(terms.stable),
        is_settled: terms.settled,
    })
}

/// A copy as an entry in the list of backups.
pub fn copy_to_backup(copy: &UpdateCopy, host: &str, version: &str) -> v1::VolumeBackup {
    let volume = |id: &VolumeId| v1::BackedUpVolume { name: id.to_string(), ..Default::default() };
    v1::VolumeBackup {
        id: copy.id.clone(),
        time: Some(field::time(copy.time)),
        mode: mode_to_proto(copy.mode),
        size_bytes: copy.size_bytes,
        volumes: copy.volumes.iter().map(volume).collect(),
        version: version.to_owned(),
        host: host.to_owned(),
        format: model::BackupPolicy::FOLDERS,
        before_update: Some(true),
        ..Default::default()
    }
}

pub(super) fn copy_to_proto(copy: &UpdateCopy) -> v1::UpdateCopy {
    let state = match copy.state {
        CopyState::Needed => State::Needed,
        CopyState::Outlived => State::Outlived,
        CopyState::Restored => State::Restored,
        CopyState::Proved => State::Proved,
    };
    v1::UpdateCopy {
        id: copy.id.clone(),
        time_ms: copy.time.0,
        mode: mode_to_proto(copy.mode),
        size_bytes: copy.size_bytes,
        volumes: copy.volumes.iter().map(VolumeId::to_string).collect(),
        written_by: copy.written_by.0,
        before: copy.before.0,
        state: state.into(),
    }
}

pub(super) fn event_to_proto(event: &CopyEvent) -> v1::CopyEvent {
    let kind = match &event.kind {
        CopyEventKind::Skipped(failure) => Kind::Skipped(failure_to_proto(failure)),
        CopyEventKind::Blocked(failure) => Kind::Blocked(failure_to_proto(failure)),
        CopyEventKind::NotReturned(failure) => Kind::NotReturned(failure_to_proto(failure)),
        CopyEventKind::Returned(revision) => Kind::Returned(revision.0),
    };
    v1::CopyEvent { kind: Some(kind), before: event.before.0, time_ms: event.time.0 }
}

fn copy_from_proto(copy: &v1::UpdateCopy) -> FieldResult<UpdateCopy> {
    let volumes = copy.volumes.iter().map(|name| super::volume_from_proto(name));
    Ok(UpdateCopy {
        id: copy.id.clone(),
        time: Timestamp(copy.time_ms),
        mode: mode_from_proto(copy.mode)?,
        size_bytes: copy.size_bytes,
        volumes: volumes.collect::<FieldResult<_>>()?,
        written_by: Revision(copy.written_by),
        before: Revision(copy.before),
        state: match copy.state() {
            State::Needed => CopyState::Needed,
            State::Outlived => CopyState::Outlived,
            State::Restored => CopyState::Restored,
            State::Proved | State::Unspecified => CopyState::Proved,
        },
    })
}

pub(super) fn copies_from_proto(report: &v1::BackupReport) -> FieldResult<UpdateCopies> {
    let event = report.copy_event.as_ref().and_then(|event| {
        let kind = match event.kind.as_ref()? {
            Kind::Skipped(failure) => CopyEventKind::Skipped(failure_from_proto(failure)),
            Kind::Blocked(failure) => CopyEventKind::Blocked(failure_from_proto(failure)),
            Kind::NotReturned(failure) => CopyEventKind::NotReturned(failure_from_proto(failure)),
            Kind::Returned(revision) => CopyEventKind::Returned(Revision(*revision)),
        };
        Some(CopyEvent { kind, before: Revision(event.before), time: Timestamp(event.time_ms) })
    });
    let copies = report.update_copies.iter().map(copy_from_proto);
    Ok(UpdateCopies { copies: copies.collect::<FieldResult<_>>()?, event })
}
