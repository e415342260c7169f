//! The data that a change puts out of sight, in the words that the command line and the console both show.

use crate::counted;
use api::v1;
use model::{Key, VolumeId, VolumeKey};
use planner::{DataFate, DataLoss, LostData};

pub(super) fn to_proto((fate, of_jobs): (DataFate, bool), loss: &DataLoss) -> v1::DataLoss {
    let host = loss.first.first().filter(|_| !loss.is_spread).map(|item| item.host.as_str());
    let place = host.unwrap_or("their hosts");
    let (jobs, volumes) = (counted(loss.total, "job"), counted(loss.total, "volume"));
    let (summary, effect) = match (fate, of_jobs) {
        (DataFate::Deleted, _) => (
            format!("this permanently deletes {volumes}"),
            "copies from before updates are deleted with their volumes",
        ),
        (DataFate::LeftBehind, true) => (
            format!("the data of {jobs} stays on {place}"),
            "on other hosts they start empty, or with an older copy",
        ),
        (DataFate::Awaited, _) => (
            format!("the data of {} stays on {place}", if of_jobs { &jobs } else { &volumes }),
            "jobs wait until it has moved or is restored, or until you run `muster volume accept-loss`",
        ),
        (DataFate::LeftBehind, false) => (
            format!(
                "these volumes of schedules and stopped jobs stay on {place}, and their owners start without them elsewhere"
            ),
            "",
        ),
        (DataFate::Unmounted, _) => (
            format!("the data of {jobs} is no longer mounted"),
            "it stays on the host, and a volume with another name or path starts empty",
        ),
        (DataFate::Unused, _) => (
            format!("the data of {jobs} is no longer used"),
            "the jobs are removed, and their data stays on the disk",
        ),
    };
    let is_placed = matches!(fate, DataFate::LeftBehind | DataFate::Awaited) && host.is_some();
    let item = |item: &LostData| v1::LostData {
        job: item.job.clone().and_then(|key| api::resource::format(&Key::Job(key))),
        host: item.host.to_string(),
        volumes: item.volumes.iter().map(ToString::to_string).collect(),
        text: text(item, fate, is_placed),
    };
    let fate_in_api = match fate {
        DataFate::Deleted => v1::DataFate::Deleted,
        DataFate::LeftBehind | DataFate::Awaited => v1::DataFate::LeftBehind,
        DataFate::Unmounted => v1::DataFate::Unmounted,
        DataFate::Unused => v1::DataFate::Unused,
    };
    v1::DataLoss {
        fate: fate_in_api.into(),
        summary,
        effect: effect.to_owned(),
        items: loss.first.iter().map(item).collect(),
        total: loss.total as u64,
    }
}

/// `is_placed` says that the summary names the host.
fn text(item: &LostData, fate: DataFate, is_placed: bool) -> String {
    let names = |name: fn(&VolumeKey) -> String| {
        item.volumes.iter().map(name).collect::<Vec<_>>().join(", ")
    };
    let host = &item.host;
    match &item.job {
        None => format!("{} on {host}", names(VolumeKey::to_string)),
        Some(job) if fate == DataFate::Unmounted => format!("{job} on {host}: {}", names(own_name)),
        Some(job) if is_placed => job.to_string(),
        Some(job) => format!("{job} on {host}"),
    }
}

/// The name of a volume as a package writes it.
fn own_name(key: &VolumeKey) -> String {
    match &key.id {
        VolumeId::Named(name) => name.to_string(),
        VolumeId::OfJob { path, .. } if key.id.claim().is_some() => {
            path.trim_start_matches('/').to_owned()
        }
        VolumeId::OfJob { path, .. } => key.id.host_folder().unwrap_or(path).to_owned(),
    }
}
