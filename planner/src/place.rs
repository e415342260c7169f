//! Assigns a host to each job that has none.
//!
//! `model::feasible` checks all hard constraints, with the usage that this plan leads to. A job
//! that its volumes bind to a host gets that host or none. Other jobs prefer a host with data of theirs. Otherwise
//! a job takes the host with the fewest copies of the application, then the zone with the fewest, then the least load, then a hash of
//! the host's name. Jobs with a host keep it, so a new host moves nothing. The first member of a group chooses for
//! all, and the others follow in the same plan.
//!
//! Cost: `candidates` sorts the hosts once per cluster into classes of similar hosts. Each job
//! takes the first host that fits in each class. Jobs of one application share the knowledge of
//! hosts that do not fit.

mod candidates;
mod explain;

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Command, Group, Job, JobAssignment, JobKey, Name, Slot, State, Workload, bound_hosts,
    expected_workload, feasible, hosts_with_copies, is_placeable, sharing_jobs,
};

use crate::{
    Plan, PlanReport, UnplacedJob,
    chunk::chunks,
    place::candidates::{CandidateHosts, Spread},
    rollout::runs_as_specified,
};

/// Returns `AssignJobs` for the cluster's active jobs without a host. Jobs that fit on no host get
/// `ExplainJobs`, unless the same reason is already stored. Copies of `replace` jobs on hosts that
/// were lost for longer than the grace period do not count.
pub fn place(state: &State, tenant: &Name, cluster: &Name) -> Plan {
    place_unchanged(state, tenant, cluster, &BTreeSet::new())
}

/// Like [`place`], but skips jobs that the plan already changes: their `seen` revision will be
/// outdated.
pub(crate) fn place_unchanged(
    state: &State,
    tenant: &Name,
    cluster: &Name,
    changed: &BTreeSet<&JobKey>,
) -> Plan {
    let mut waiting: BTreeMap<(&Name, &Name), Vec<(&JobKey, &Job)>> = BTreeMap::new();
    for (key, job) in state.jobs_in(tenant, cluster) {
        if job.active
            && !changed.contains(key)
            && is_placeable(state, key)
            && expected_workload(state, key).is_some()
        {
            waiting.entry((&key.deployment, &key.application)).or_default().push((key, job));
        }
    }
    if waiting.is_empty() {
        return Plan::default();
    }
    let mut candidates = CandidateHosts::of(state, tenant, cluster);
    let (items, unplaced, followers) = Default::default();
    let mut assignments = Assignments { state, changed, items, unplaced, followers };
    for jobs in waiting.values() {
        assignments.place_application(&mut candidates, jobs);
    }
    assignments.into_plan(&candidates)
}

/// The assignments of one plan while it is being made.
struct Assignments<'a> {
    state: &'a State,
    changed: &'a BTreeSet<&'a JobKey>,
    items: Vec<JobAssignment>,
    unplaced: Vec<(&'a JobKey, &'a Job)>,
    /// Jobs that share a group or a new volume with a job of this plan. They get its host, now or in the next plan.
    followers: BTreeSet<JobKey>,
}

impl<'a> Assignments<'a> {
    /// Places the waiting jobs of one application. They run the same workload, except jobs whose
    /// update is held back.
    fn place_application(
        &mut self,
        candidates: &mut CandidateHosts<'a>,
        jobs: &[(&'a JobKey, &'a Job)],
    ) {
        let Some((first, _)) = jobs.first() else { return };
        let mut spread = candidates.spread(self.state, first);
        let mut workload: Option<&Workload> = None;
        for (key, job) in jobs {
            if self.followers.contains(key) {
                continue;
            }
            if workload != Some(&job.workload) {
                workload = Some(&job.workload);
                spread.start_new_workload();
            }
            match self.choose(candidates, &mut spread, key, job) {
                Some(host) => {
                    candidates.reserve(&mut spread, host, job.workload.reserved());
                    self.assign(key, job, candidates.name(host));
                    if let Some(group) = Group::of(self.state, key, &job.workload) {
                        self.follow(candidates, &mut spread, (key, &group), host);
                    } else if bound_hosts(self.state, key, &job.workload).is_empty() {
                        let sharing = sharing_jobs(self.state, key, &job.workload);
                        self.followers.extend(sharing.into_iter().map(|(key, _)| key));
                    }
                }
                None => self.unplaced.push((key, job)),
            }
        }
    }

    fn assign(&mut self, key: &JobKey, job: &Job, host: &Name) {
        self.items.push(JobAssignment { key: key.clone(), host: host.clone(), seen: job.revision });
    }

    /// Gives the host of a group's first job to the other members that can start now.
    fn follow(
        &mut self,
        candidates: &mut CandidateHosts<'a>,
        spread: &mut Spread,
        (first, group): (&JobKey, &Group<'_>),
        host: usize,
    ) {
        let (state, name) = (self.state, candidates.name(host));
        self.followers.insert(first.clone());
        for (key, _) in group.others() {
            let is_due = self.followers.insert(key.clone())
                && !self.changed.contains(key)
                && is_placeable(state, key);
            let Some(job) = state.jobs.get(key).filter(|_| is_due) else { continue };
            // A job that has yet to get the workload of a member is placed after its update.
            let own = Group::of(state, key, &job.workload);
            if job.placements.iter().all(|copy| copy.host != *name)
                && own.is_some_and(|own| own.can_follow(name, candidates.usage(host)))
            {
                candidates.reserve(spread, host, job.workload.reserved());
                self.assign(key, job, name);
                self.unplaced.retain(|(other, _)| *other != key);
            }
        }
    }

    /// Chooses a host for one job, if any is feasible.
    fn choose(
        &self,
        candidates: &CandidateHosts<'a>,
        spread: &mut Spread,
        key: &JobKey,
        job: &Job,
    ) -> Option<usize> {
        if let Slot::Host(own) = &key.slot {
            let usage = |host: &usize| candidates.usage(*host);
            let fits =
                |host: &usize| feasible(self.state, key, &job.workload, own, usage(host)).is_ok();
            return candidates.find(own).filter(fits);
        }
        let fits = |host: usize| {
            let name = candidates.name(host);
            !job.placements.iter().any(|placement| placement.host == *name)
                && feasible(self.state, key, &job.workload, name, candidates.usage(host)).is_ok()
        };
        let group = Group::of(self.state, key, &job.workload);
        if let Some(chosen) = group.as_ref().and_then(Group::chosen_host) {
            return candidates.find(chosen).filter(|host| fits(*host));
        }
        if let Some(bound) = bound_hosts(self.state, key, &job.workload).first() {
            return candidates.find(bound).filter(|host| fits(*host));
        }
        let mut with_copies = hosts_with_copies(self.state, key, &job.workload);
        for (other, workload) in group.iter().flat_map(Group::others) {
            with_copies.extend(hosts_with_copies(self.state, other, workload));
        }
        let data_hosts = with_copies.iter().chain(&job.data_on);
        let mut data_hosts = data_hosts.filter_map(|name| candidates.find(name));
        data_hosts.find(|host| fits(*host)).or_else(|| {
            let like = |host: usize| {
                feasible(
                    self.state,
                    key,
                    &job.workload,
                    candidates.name(host),
                    candidates.usage(host),
                )
            };
            // A job may not use the host of another copy, or of a volume that is being deleted. Its search
            // results therefore do not apply to the other jobs.
            if job.placements.is_empty() && with_copies.is_empty() {
                candidates.best(spread, fits, like)
            } else {
                candidates.best(&mut spread.clone(), fits, like)
            }
        })
    }

    /// Explains for each unplaced job why no host fits. Runs after all other jobs are placed,
    /// because they may have taken capacity that was free during the job's own search.
    fn reasons(&self, candidates: &CandidateHosts<'a>) -> Vec<UnplacedJob> {
        let mut reasons: Vec<UnplacedJob> = Vec::new();
        let mut before: Option<(&JobKey, &Job)> = None;
        for (key, job) in &self.unplaced {
            let has_volumes = |key, job: &Job| {
                !hosts_with_copies(self.state, key, &job.workload).is_empty()
                    || model::data_doubt(self.state, key, &job.workload).is_some()
            };
            // Each partition of an application with sidecars has a host of its own to explain.
            let has_own_host = |key, job: &Job| {
                job.workload.process.sidecar_of.is_some()
                    && sharing_jobs(self.state, key, &job.workload).iter().any(|(other, _)| {
                        self.state.jobs.get(other).is_some_and(|other| !other.placements.is_empty())
                    })
            };
            let alike = before.replace((key, job)).is_some_and(|(known, last)| {
                !has_volumes(key, job)
                    && !has_volumes(known, last)
                    && !has_own_host(key, job)
                    && !has_own_host(known, last)
                    && (&known.deployment, &known.application)
                        == (&key.deployment, &key.application)
                    && last.workload == job.workload
            });
            let text = match reasons.last().filter(|_| alike) {
                Some(last) => last.text.clone(),
                None => explain::text(self.state, candidates, key, job),
            };
            reasons.push(UnplacedJob { key: (*key).clone(), text });
        }
        reasons
    }

    fn into_plan(self, candidates: &CandidateHosts<'a>) -> Plan {
        let unplaced = self.reasons(candidates);
        let is_new = |(job, reason): &(&Job, &UnplacedJob)| {
            let noted = job.trouble.as_ref().is_some_and(|trouble| trouble.text == reason.text);
            !noted && !runs_as_specified(job)
        };
        let all = self.unplaced.iter().map(|(_, job)| *job).zip(&unplaced).filter(is_new);
        let new =
            all.map(|(job, UnplacedJob { key, text })| (key.clone(), job.revision, text.clone()));
        let explain = chunks(new.collect()).into_iter().map(|items| Command::ExplainJobs { items });
        let placed = self.items.len();
        let assign = chunks(self.items).into_iter().map(|items| Command::AssignJobs { items });
        let report = PlanReport { placed, unplaced, ..PlanReport::default() };
        Plan { commands: assign.chain(explain).collect(), report }
    }
}
