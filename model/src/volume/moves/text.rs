//! Describes moves to people.

use super::{CopyProgress, DataMove, MoveStep, MovedGroup, review::MoveWait};
use crate::{JobKey, Name, State, state::index::in_contact};

/// A move from a drained host, or a group for which none can begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    /// Its first job.
    pub job: JobKey,
    /// The new host.
    pub to: Option<Name>,
    /// One line.
    pub text: String,
    /// The progress of a first copy that is under way.
    pub progress: CopyProgress,
    /// Whether it may need a person.
    pub is_stuck: bool,
}

fn subject(job: &JobKey, jobs: usize) -> String {
    if jobs == 1 { job.to_string() } else { format!("{}/{}", job.deployment, job.cluster) }
}

impl State {
    /// The state of all that has to leave a drained host with its data.
    pub fn move_statuses(&self, tenant: &Name, from: &Name) -> Vec<MoveStatus> {
        let of_group = |group: MovedGroup| {
            let mut moves = self.moves_of(tenant, from);
            if let Some(own) = moves.find(|own| group.keys().any(|key| own.jobs.contains(key))) {
                return self.move_status(tenant, own);
            }
            let (job, target) = (group.jobs[0].0.clone(), group.target(self, from));
            let is_unable = !self.is_before(18) && !self.can_send(&group, from);
            let why = match &target {
                _ if is_unable => (group.held_by_folders())
                    .unwrap_or_else(|| "its agent has to be upgraded to send volumes".to_owned()),
                Ok(_) if self.host(tenant, from).is_some_and(in_contact) => {
                    "its move begins".into()
                }
                Ok(_) if self.host(tenant, from).is_some_and(crate::Host::is_connected) => {
                    format!("that host is {}", self.absence_of(tenant, from))
                }
                Ok(_) => format!(
                    "that host is out of contact; if it will not return, run `muster host replace {from}` or `declare-lost`"
                ),
                Err(None) => "its cluster has no other host".to_owned(),
                Err(Some((host, misfit))) => format!("no other host fits ({host}: {misfit})"),
            };
            let text = format!("{} is still on {from}: {why}", subject(&job, group.jobs.len()));
            let (progress, is_stuck) = (CopyProgress::default(), target.is_err() || is_unable);
            MoveStatus { job, to: None, text, progress, is_stuck }
        };
        MovedGroup::all_on(self, tenant, from).into_iter().map(of_group).collect()
    }

    fn absence_of(&self, tenant: &Name, host: &Name) -> &'static str {
        self.host(tenant, host).map_or("out of contact", crate::Host::absence)
    }

    /// The state of a move.
    pub fn move_status(&self, tenant: &Name, own: &DataMove) -> MoveStatus {
        let DataMove { from, to, step, progress, failure, .. } = own;
        let group = self.group_of_move(own).filter(|_| *step == MoveStep::Ready);
        let wait = group.and_then(|group| self.move_wait(tenant, own, &group));
        let is_away = |host: &&Name| !self.host(tenant, host).is_some_and(in_contact);
        let state = match ([from, to].into_iter().find(is_away), wait, failure) {
            (_, Some(MoveWait::Interruptions), failure) => format!(
                "has stopped its jobs {} times in vain, and waits for another `muster drain {from}`: {}",
                own.interruptions,
                failure.as_deref().unwrap_or_default()
            ),
            (Some(host), ..) => {
                format!("waits, because {host} is {}", self.absence_of(tenant, host))
            }
            (.., Some(failure)) => format!("has failed, and is tried again: {failure}"),
            (_, Some(MoveWait::Update), _) => {
                "waits until its jobs have started or ended their update".to_owned()
            }
            (_, Some(MoveWait::Dependency), _) => "waits for something that it requires".to_owned(),
            (_, Some(_), _) => "waits until the other jobs of its deployment run".to_owned(),
            _ => match step {
                MoveStep::Copy if progress.lacks_images => "downloads the images",
                MoveStep::Copy => "copies the data",
                MoveStep::Ready | MoveStep::Stop => "stops the jobs",
                MoveStep::Clear => "waits for the tasks on its volumes",
                MoveStep::Finish | MoveStep::Seal | MoveStep::Place => "copies the last changes",
            }
            .to_owned(),
        };
        let job = own.jobs[0].clone();
        MoveStatus {
            text: format!(
                "the move of {} from {from} to {to} {state}",
                subject(&job, own.jobs.len())
            ),
            job,
            to: Some(to.clone()),
            progress: if *step == MoveStep::Copy { *progress } else { CopyProgress::default() },
            is_stuck: failure.is_some(),
        }
    }
}
