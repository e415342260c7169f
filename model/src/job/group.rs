//! Keeps the jobs of a group on one host of their cluster.
//!
//! No row names that host: it follows from the copies of the members. While they have none, the first member needs a
//! host that can take them all. Afterwards a member gets that host or none. A copy that is stopping still counts, so
//! that no member starts elsewhere before the data of all is known.

use crate::{
    Job, JobKey, Name, Obstacle, OnDisconnect, Placement, Resources, Slot, State, TaskOwner,
    Workload, bound_hosts, expected_workload,
    job::counts::{JobHealth, job_health},
    job::feasible::{able, can_start, fits, is_open},
    job::ports::{self, Sockets},
    sharing_jobs,
    state::index::{in_contact, is_replaceable},
    volume::binding,
};
use std::sync::Arc;

/// A job with the others that have to share its host: the members of its group, and the users of their named volumes.
#[derive(Debug)]
pub struct Group<'a> {
    state: &'a State,
    key: &'a JobKey,
    workload: &'a Workload,
    name: Name,
    others: Vec<(JobKey, Arc<Workload>)>,
}

/// The reason why a host cannot take a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Misfit {
    /// The rule that the host fails.
    pub obstacle: Obstacle,
    /// The application for which it fails; `None` for the group as a whole.
    pub member: Option<Name>,
    /// The obstacle in a few words.
    pub text: String,
}

impl From<Obstacle> for Misfit {
    fn from(obstacle: Obstacle) -> Self {
        Self { obstacle, member: None, text: obstacle.to_string() }
    }
}

impl std::fmt::Display for Misfit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.member {
            Some(member) => write!(f, "{} for application {member}", self.text),
            None => f.write_str(&self.text),
        }
    }
}

/// The copy by which a job keeps its group on a host.
fn holding<'a>(state: &State, tenant: &Name, job: &'a Job) -> Option<&'a Placement> {
    let is_given_up = |copy: &Placement| {
        copy.scheduled.workload.on_disconnect == OnDisconnect::Replace
            && is_replaceable(state.host(tenant, &copy.host))
    };
    let kept = job.placements.iter().filter(|copy| !is_given_up(copy));
    kept.max_by_key(|copy| (copy.scheduled.active, copy.assignment))
}

fn runs_in_group(copy: &Placement) -> bool {
    copy.scheduled.active && copy.scheduled.workload.process.group.is_some()
}

impl<'a> Group<'a> {
    /// The group of a job with this workload; `None` if it has no other member on the cluster. The members of an
    /// `everyHost` group have their hosts in their keys.
    pub fn of(state: &'a State, key: &'a JobKey, workload: &'a Workload) -> Option<Self> {
        let others = sharing_jobs(state, key, workload);
        let all = [workload].into_iter().chain(others.iter().map(|(_, other)| &**other));
        let name = all.filter_map(|member| member.process.group.0.clone()).next()?;
        (!others.is_empty()).then_some(Self { state, key, workload, name, others })
    }

    /// Like [`Self::of`], also for a job that is alone or only shares volumes.
    pub(crate) fn around(state: &'a State, key: &'a JobKey, workload: &'a Workload) -> Self {
        let (name, others) = (key.application.clone(), sharing_jobs(state, key, workload));
        Self { state, key, workload, name, others }
    }

    /// Its name.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The other jobs, with the workloads that their deployment asks for.
    pub fn others(&self) -> &[(JobKey, Arc<Workload>)] {
        &self.others
    }

    /// Whether it is one partition of an application with its sidecars.
    pub fn is_one_partition(&self) -> bool {
        self.workload.process.sidecar_of.is_some()
            && self.others.iter().all(|(key, _)| key.slot == self.key.slot)
    }

    /// The members that run, and so would be taken down by a move.
    pub fn running(&self) -> Vec<&JobKey> {
        let runs = |key: &&JobKey| {
            self.state.jobs.get(*key).is_some_and(|job| {
                matches!(job_health(self.state, &key.tenant, job), JobHealth::Running(_))
            })
        };
        self.members().map(|(key, _)| key).filter(runs).collect()
    }

    fn members(&self) -> impl Iterator<Item = (&JobKey, &Workload)> {
        let others = self.others.iter().map(|(key, workload)| (key, &**workload));
        [(self.key, self.workload)].into_iter().chain(others)
    }

    fn holding(&self, key: &JobKey) -> Option<&'a Placement> {
        holding(self.state, &key.tenant, self.state.jobs.get(key)?)
    }

    /// The copies that keep the group where it is. The job's own counts only beside another.
    fn holders(&self) -> Vec<&'a Placement> {
        let mut all: Vec<_> = self.others.iter().filter_map(|(key, _)| self.holding(key)).collect();
        let own = self.holding(self.key).filter(|copy| copy.scheduled.active && !all.is_empty());
        all.extend(own);
        all
    }

    /// The host of the group. Members that are apart gather where their data is, else where the group already runs.
    pub fn host(&self) -> Option<&'a Name> {
        let holders = self.holders();
        let first = *holders.first()?;
        if holders.iter().all(|copy| copy.host == first.host) {
            return Some(&first.host);
        }
        let bound = bound_hosts(self.state, self.key, self.workload);
        let best = holders.into_iter().max_by_key(|copy| {
            let has_data = bound.contains(&copy.host);
            (has_data, runs_in_group(copy), copy.scheduled.active, copy.assignment, &copy.host)
        });
        best.map(|copy| &copy.host)
    }

    /// [`Self::host`], or before any member has one, the host of a member's migration.
    pub fn chosen_host(&self) -> Option<&'a Name> {
        let JobKey { tenant, deployment, cluster, .. } = self.key;
        self.host().or_else(|| {
            let owner = TaskOwner::Deployment(deployment.clone());
            let key = self.state.targets_of(tenant, &owner, Some(cluster)).find(|(_, row)| {
                let is_member = |job| self.members().any(|(key, _)| key == job);
                let host = row.holder().and_then(|host| self.state.host(tenant, host));
                row.order.as_ref().is_some_and(|order| is_member(&order.job))
                    && !row.state.is_final()
                    && host.is_some_and(in_contact)
            });
            self.state.tasks.get(key?.0)?.holder()
        })
    }

    /// Whether another member is to run on `host`.
    pub fn runs_on(&self, host: &Name) -> bool {
        let mut copies = self.others.iter().filter_map(|(key, _)| self.holding(key));
        copies.any(|copy| copy.scheduled.active && copy.host == *host)
    }

    fn misfit(&self, key: &JobKey, workload: &Workload, host: &Name, obstacle: Obstacle) -> Misfit {
        let text = obstacle.describe(self.state, key, workload, host);
        let is_own = !matches!(
            obstacle,
            Obstacle::Deleting
                | Obstacle::Untrusted
                | Obstacle::DataElsewhere
                | Obstacle::Cordoned
                | Obstacle::NotConnected
        );
        Misfit { obstacle, member: is_own.then(|| key.application.clone()), text }
    }

    /// [`feasible`](crate::feasible) for a member.
    ///
    /// # Errors
    /// The first obstacle, with the member that has it.
    pub fn feasible(&self, host: &Name, usage: Resources) -> Result<(), Misfit> {
        let own = |obstacle| self.misfit(self.key, self.workload, host, obstacle);
        if self.chosen_host().is_some_and(|chosen| chosen != host) {
            return Err(Obstacle::GroupElsewhere.into());
        }
        can_start(self.state, self.key, self.workload, host, self.runs_on(host)).map_err(own)?;
        let holders = self.holders();
        if holders.is_empty() || holders.iter().any(|copy| copy.host != *host) {
            self.fits_whole(host, usage)
        } else {
            self.fits(self.workload.reserved(), host, usage).map_err(own)
        }
    }

    /// Whether the job can follow a member that the same command assigns to `host`.
    pub fn can_follow(&self, host: &Name, usage: Resources) -> bool {
        can_start(self.state, self.key, self.workload, host, self.runs_on(host)).is_ok()
            && self.fits(self.workload.reserved(), host, usage).is_ok()
    }

    fn fits(&self, asked: Resources, host: &Name, usage: Resources) -> Result<(), Obstacle> {
        let row = self.state.host(&self.key.tenant, host).ok_or(Obstacle::UnknownHost)?;
        fits(self.state, asked, usage, row.capacity)
    }

    /// Whether `host` can take all members. `usage` leaves out the job's own reservation.
    pub(crate) fn fits_whole(&self, host: &Name, usage: Resources) -> Result<(), Misfit> {
        let (state, mut sockets, mut sum) = (self.state, Sockets::default(), Resources::default());
        for (key, workload) in self.members() {
            let misfit = |obstacle| self.misfit(key, workload, host, obstacle);
            able(state, key, workload, host).map_err(misfit)?;
            // A member that waits for a label of the cluster leaves the others free.
            let missing = state.label_obstacle_on(key, workload, host);
            if missing.is_some_and(|missing| missing.host.is_some()) {
                return Err(misfit(Obstacle::ValueMissing));
            }
            // The clients of a server wait for its dump, which it can load only once it runs.
            let awaits_load = key != self.key
                && !state.is_before(18)
                && (state.restore_obstacle(key, workload, Some(host)))
                    .is_some_and(|set| set.restore.step == crate::RestoreStep::Load);
            if !awaits_load {
                binding::is_usable(state, key, workload, host).map_err(misfit)?;
            }
            let fixed = workload.serving.ports.iter();
            let mut fixed = fixed.filter_map(|(name, number)| Some((name, (*number)?)));
            if !fixed.all(|(name, number)| sockets.insert(&workload.process, name, number))
                || ports::choose(state, (key, host), workload, (&None, false)).is_none()
            {
                return Err(misfit(Obstacle::PortTaken));
            }
            let mut copies = state.jobs.get(key).into_iter().flat_map(|job| &job.placements);
            if key == self.key || !copies.any(|copy| copy.host == *host) {
                sum = sum.plus(workload.reserved());
            }
        }
        self.fits(sum, host, usage).map_err(|obstacle| Misfit {
            text: format!("{obstacle} for the whole group"),
            ..obstacle.into()
        })
    }

    /// A version that brings sidecars must not run without them. They may take over the ports of the job's present copy.
    fn fits_with_sidecars(&self, host: &Name, usage: Resources) -> Result<(), Misfit> {
        let freed = self.holding(self.key).and_then(|copy| copy.scheduled.ports.as_deref());
        let is_freed =
            |number: u16| freed.is_some_and(|ports| ports.values().any(|own| *own == number));
        let others = self.others.iter().map(|(key, workload)| {
            let mut workload = Workload::clone(workload);
            workload.serving.ports.retain(|_, number| !number.is_some_and(is_freed));
            (key.clone(), Arc::new(workload))
        });
        Self { name: self.name.clone(), others: others.collect(), ..*self }.fits_whole(host, usage)
    }

    /// Whether the job's copy on `host` may get its workload. Members that are apart wait until all can gather.
    pub(crate) fn allows_update(&self, host: &Name, usage: Resources) -> Result<(), Obstacle> {
        let holders = self.holders();
        if holders.is_empty() && self.is_one_partition() {
            self.fits_with_sidecars(host, usage).map_err(|misfit| misfit.obstacle)
        } else if holders.iter().all(|copy| copy.host == *host) {
            Ok(())
        } else if self.host() == Some(host) {
            self.fits_whole(host, usage).map_err(|misfit| misfit.obstacle)
        } else {
            Err(Obstacle::GroupElsewhere)
        }
    }

    /// Whether all members could start on `to` once they have left the drained host `from`.
    pub fn can_move(&self, (from, to): (&Name, &Name), usage: Resources) -> bool {
        let state = self.state;
        let would_wait = |(key, workload): (&JobKey, &Workload)| {
            self.holding(key).is_some() && state.start_hold(key, workload).is_some()
        };
        from != to
            && self.holders().iter().all(|copy| copy.host == *from || copy.host == *to)
            && is_open(state, self.key, to, self.runs_on(to)).is_ok()
            && bound_hosts(state, self.key, self.workload).iter().all(|bound| bound == to)
            && !self.members().any(would_wait)
            && self.fits_whole(to, usage).is_ok()
    }

    /// The resources that all members reserve.
    pub fn reserved(&self) -> Resources {
        self.members()
            .fold(Resources::default(), |sum, (_, workload)| sum.plus(workload.reserved()))
    }

    /// The active copies of all members on a host.
    pub(crate) fn copies_on(&self, host: &Name) -> Vec<(JobKey, crate::Assignment)> {
        let on_host = |(key, _): (&JobKey, _)| {
            let mut copies = self.state.jobs.get(key)?.placements.iter();
            let copy = copies.find(|copy| copy.host == *host && copy.scheduled.active)?;
            Some((key.clone(), copy.assignment))
        };
        self.members().filter_map(on_host).collect()
    }

    /// The text about an update that has no place, for a job on `host`; `None` if the job may leave for its group.
    pub(crate) fn held_update(&self, host: &Name, usage: Resources) -> Option<String> {
        let (state, name) = (self.state, &self.name);
        let bound = bound_hosts(state, self.key, self.workload);
        if let Some((first, last)) = bound.first().zip(bound.last()).filter(|(a, b)| a != b) {
            return Some(format!(
                "group {name} has data on hosts {first} and {last}: import its volumes on one host, or delete some"
            ));
        }
        let own = self.host()?;
        let usage = if own == host { usage } else { state.usage(&self.key.tenant, own) };
        let misfit = self.feasible(own, usage).err()?;
        Some(format!("the update does not fit on host {own}, which has group {name}: {misfit}"))
    }
}

/// Whether a copy has to follow its group to another host. The host of a `replace` group may return before all members
/// have left it, and a restore may bring back an earlier place of some.
pub(crate) fn is_stray(state: &State, key: &JobKey, copy: &Placement) -> bool {
    let has_other_hosts =
        || state.cluster(&key.tenant, &key.cluster).is_some_and(|row| row.spec.members.len() > 1);
    if !runs_in_group(copy) || matches!(key.slot, Slot::Host(_)) || !has_other_hosts() {
        return false;
    }
    let workload = &copy.scheduled.workload;
    let Some(group) = Group::of(state, key, workload) else { return false };
    let Some(host) = group.host().filter(|host| **host != copy.host) else { return false };
    let is_there = |other: &Placement| other.host == *host && runs_in_group(other);
    let has_copy_there =
        state.jobs.get(key).is_some_and(|job| job.placements.iter().any(&is_there));
    // A job that is about to leave the group has no reason to follow it.
    expected_workload(state, key).is_some_and(|next| next.process.group == workload.process.group)
        && group.holding(key).is_some_and(|own| own.assignment == copy.assignment)
        && group.holders().into_iter().any(is_there)
        && (has_copy_there || group.feasible(host, state.usage(&key.tenant, host)).is_ok())
}
