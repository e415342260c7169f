//! Moves of volumes: their orders, the reports on them, and their state for people.

use super::{
    host::driver_to_proto,
    job::{key_to_proto, workload_to_proto},
};
use crate::v1;
use model::{
    CopyProgress, DataMove, MoveCommand, MoveProgress, MoveStatus, MoveStep, Name, Revision, State,
    VolumeKey,
};

/// The order for one of the move's hosts.
pub fn order_to_proto(
    state: &State,
    (tenant, host): (&Name, &Name),
    own: &DataMove,
) -> v1::MoveOrder {
    let volume = |key: VolumeKey| {
        let driver = state.driver_of_folder(&key);
        let driver = driver.map_or(v1::DriverKind::Unspecified, driver_to_proto);
        v1::MovedVolume { name: key.to_string(), driver: driver.into() }
    };
    let step = match own.step {
        MoveStep::Copy => v1::MoveStep::Copy,
        MoveStep::Ready | MoveStep::Clear | MoveStep::Returned => v1::MoveStep::Unspecified,
        MoveStep::Stop => v1::MoveStep::Stop,
        MoveStep::Finish => v1::MoveStep::Finish,
        MoveStep::Seal => v1::MoveStep::Seal,
        MoveStep::Place => v1::MoveStep::Place,
        MoveStep::Trial => v1::MoveStep::Trial,
    };
    let jobs = if own.step == MoveStep::Trial { &own.healthy.0 } else { &own.jobs };
    v1::MoveOrder {
        id: own.id.0,
        from: own.from.to_string(),
        to: own.to.to_string(),
        jobs: jobs.iter().map(key_to_proto).collect(),
        volumes: own.sources(tenant).map(volume).collect(),
        images: state.images_to_move(own, host).iter().map(ToString::to_string).collect(),
        step: step.into(),
        stepped: own.stepped.0,
        stop: own.stop,
        interruptions: own.interruptions,
        checks: state.workloads_to_check(tenant, own, host).iter().map(workload_to_proto).collect(),
    }
}

/// The command for a host's report. A failure may quote a file's name, so it becomes one short line.
pub fn report_from_proto((tenant, host): (&Name, &Name), report: &v1::MoveReport) -> MoveCommand {
    let &v1::MoveReport { stepped, done, stop, copied_bytes, total_bytes, lacks_images, .. } =
        report;
    let plain = report.failure.chars().map(|c| if c.is_control() { ' ' } else { c });
    let progress = if !report.failure.is_empty() {
        let text = plain.take(model::limits::TEXT_MAX_BYTES / 4).collect();
        if report.unfit { MoveProgress::Unfit(text) } else { MoveProgress::Failed(text) }
    } else if done {
        MoveProgress::Done(stop)
    } else {
        MoveProgress::Copying(CopyProgress { copied_bytes, total_bytes, lacks_images })
    };
    let (tenant, host) = (tenant.clone(), host.clone());
    MoveCommand::Report { tenant, host, stepped: Revision(stepped), progress }
}

pub(super) fn status_to_proto(status: MoveStatus) -> v1::HostMove {
    let MoveStatus { job, to, text, progress, is_stuck, has_failed } = status;
    v1::HostMove {
        deployment: job.deployment.to_string(),
        to: to.map(|host| host.to_string()).unwrap_or_default(),
        text,
        copied_bytes: progress.copied_bytes,
        total_bytes: progress.total_bytes,
        stuck: is_stuck,
        failed: has_failed,
    }
}
