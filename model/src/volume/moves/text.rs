//! Describes moves to people.

use super::{
    CopyProgress, DataMove, INTERRUPTIONS_MAX, MoveStep, MovedGroup, group::stack_key,
    review::MoveWait,
};
use crate::{JobKey, Name, State, state::index::in_contact};

/// A move from a drained host, or a group for which none can begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    /// See [`MovedGroup::key`].
    pub job: JobKey,
    /// The new host.
    pub to: Option<Name>,
    /// One line.
    pub text: String,
    /// The progress of a first copy that is under way.
    pub progress: CopyProgress,
    /// Whether it may need a person.
    pub is_stuck: bool,
    /// Whether it has failed, and does need one.
    pub has_failed: bool,
}

fn subject(job: &JobKey, jobs: usize) -> String {
    if jobs == 1 { job.to_string() } else { format!("{}/{}", job.deployment, job.cluster) }
}

impl MovedGroup {
    /// Its job, or else its deployment and cluster.
    pub fn subject(&self) -> String {
        subject(&self.key, self.jobs.len())
    }
}

impl State {
    /// The state of all that has to leave a drained host with its data.
    pub fn move_statuses(&self, tenant: &Name, from: &Name) -> Vec<MoveStatus> {
        let all = self.host(tenant, from).into_iter().flat_map(|row| row.moves.iter());
        let is_late = |own: &DataMove| own.step >= MoveStep::Trial || own.is_return();
        let late: Vec<_> = all.filter(|own| own.origin() == from && is_late(own)).collect();
        let of_group = |group: MovedGroup| {
            if let Some(own) = self.moves_of(tenant, from).find(|own| group.is_in(self, own)) {
                return self.move_status(tenant, own);
            }
            let (job, target) = (group.key.clone(), group.target(self, from));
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
                    "that host is out of contact; if it will not return, run `muster host replace {from}`"
                ),
                Err(None) => "its cluster has no other host".to_owned(),
                Err(Some((host, misfit))) => format!("no other host fits ({host}: {misfit})"),
            };
            let text = format!("{} is still on {from}: {why}", group.subject());
            let (progress, is_stuck) = (CopyProgress::default(), target.is_err() || is_unable);
            MoveStatus { job, to: None, text, progress, is_stuck, has_failed: false }
        };
        let mut groups = MovedGroup::all_on(self, tenant, from);
        groups.retain(|group| !late.iter().any(|own| group.is_in(self, own)));
        let of_late = late.iter().map(|own| self.move_status(tenant, own));
        of_late.chain(groups.into_iter().map(of_group)).collect()
    }

    fn absence_of(&self, tenant: &Name, host: &Name) -> &'static str {
        self.host(tenant, host).map_or("out of contact", crate::Host::absence)
    }

    /// The state of a move.
    pub fn move_status(&self, tenant: &Name, own: &DataMove) -> MoveStatus {
        let DataMove { from, to, step, progress, failure, .. } = own;
        let group = (*step == MoveStep::Ready).then(|| self.group_of_move(tenant, own)).flatten();
        let wait = group.and_then(|group| self.move_wait(tenant, own, &group));
        let is_away = |host: &&Name| !self.host(tenant, host).is_some_and(in_contact);
        let state = match ([from, to].into_iter().find(is_away), wait, failure) {
            (.., failure) if own.interruptions >= INTERRUPTIONS_MAX => format!(
                "has stopped its jobs {} times in vain, and waits for another `muster drain {}`: {}",
                own.interruptions,
                own.origin(),
                failure.as_deref().unwrap_or_default()
            ),
            _ if *step == MoveStep::Trial => "waits until the jobs are healthy".to_owned(),
            (Some(host), ..) => {
                format!("waits, because {host} is {}", self.absence_of(tenant, host))
            }
            (.., Some(failure)) if own.unfit.contains(to) => {
                format!("cannot begin, because the jobs could not start there: {failure}")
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
                _ => "copies the last changes",
            }
            .to_owned(),
        };
        let first = own.jobs.first().cloned();
        let job = first.unwrap_or_else(|| stack_key(tenant, &own.deployment, &own.cluster));
        let subject = subject(&job, own.jobs.len());
        let text = match own.return_reason.as_deref() {
            Some(why) if *step == MoveStep::Returned => {
                format!(
                    "{subject} did not become healthy on {from}, and is back on {to} until another `muster drain {to}`: {why}"
                )
            }
            Some(why) => format!(
                "{subject} did not become healthy on {from} ({why}), and its move back to {to} {state}"
            ),
            None => format!("the move of {subject} from {from} to {to} {state}"),
        };
        MoveStatus {
            text,
            job,
            to: Some(to.clone()),
            progress: if *step == MoveStep::Copy { *progress } else { CopyProgress::default() },
            is_stuck: failure.is_some() || own.is_return(),
            has_failed: own.has_failed() && self.review_move(tenant, own).is_none(),
        }
    }
}
