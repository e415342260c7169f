//! The facts that a host needs to carry out and judge an update without contact.
//!
//! They are derived when an order is read. They are no part of the workload, so a change of them restarts nothing.

use crate::{
    Digest, Job, JobKey, Name, OnDisconnect, OnFailure, Placement, Revision, State, Value,
    Workload, job::standby::neighbours, named_secrets, state::hash::portable_hash,
    task::database::named_databases,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The rules for updating one job. Most jobs outside groups have the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateRules {
    /// The progress deadline in ms; 0: the default.
    pub deadline_ms: u64,
    /// Whether a failed update stays. Then only a job that keeps crashing falls back, and it does so alone.
    pub pauses: bool,
    /// See [`Placement::standby`].
    pub standby: bool,
    /// The times that its guard keeps.
    pub times: GuardTimes,
    /// Its variables whose plain values come from a database, each with a key for that database and field.
    pub database_variables: BTreeMap<String, String>,
    /// The version of its group that the cluster should run.
    pub group: Option<Arc<GroupVersion>>,
    /// Differs if its secrets have other values; 0: it has none. The host returns it after a restore.
    pub secrets_mark: u64,
    /// For a chart: the spec revisions from which the way to its order is a rollback.
    pub rolls_back: crate::Added<1736, Option<std::ops::Range<Revision>>>,
    /// The least time that it gets to pass a readiness probe without a start period, in ms; 0: the progress deadline.
    pub min_start_ms: crate::Added<1857, u64>,
    /// Whether the host asks no idle probe. Only set in a deployment that has one.
    pub is_urgent: crate::Added<1770, bool>,
    /// For an inactive order: whether the host asks the idle probes before it stops the job.
    pub stops_when_idle: crate::Added<1773, bool>,
    /// How long the host may take back an update after it has proved healthy, in ms.
    pub probation_ms: crate::Added<1853, u64>,
    /// Whether the order is a rollback or a pin, which no probation may undo.
    pub is_rollback: crate::Added<1854, bool>,
    /// Differs if its deployment has other migrations, tasks or one-shots, on any host; 0: it has none.
    pub migrations_mark: crate::Added<1859, u64>,
}

/// Times that a guard gets beside the workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardTimes {
    /// The start period of the readiness probe in ms; 0: the job never counts as unhealthy.
    pub start_period_ms: u64,
    /// How long before the end of its lease a `stop` job begins to stop, in ms; 0: its grace period.
    pub stop_lead_ms: u64,
}

/// The members of a group under one spec. Their orders reach the host one by one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupVersion {
    /// Revision of the spec.
    pub spec_revision: Revision,
    /// The applications whose orders the host awaits before it switches.
    pub members: Vec<Name>,
    /// The applications whose orders may come only after the switch, such as those with a migration.
    pub late_members: Vec<Name>,
    /// The images of the late members.
    pub late_images: Vec<Digest>,
    /// Whether each partition is a group of its own, as with sidecars.
    pub by_partition: bool,
}

impl UpdateRules {
    /// The progress deadline in ms.
    pub fn deadline(&self) -> u64 {
        match self.deadline_ms {
            0 => crate::limits::PROGRESS_DEADLINE_MS,
            given => given,
        }
    }
}

type Members = Vec<(JobKey, Arc<Workload>)>;

struct GroupRules {
    version: Arc<GroupVersion>,
    stop_leads: BTreeMap<Name, u64>,
}

/// Reads the rules of one host's jobs, and those of each group only once.
#[derive(Default)]
pub(crate) struct RulesReader {
    /// By deployment and group.
    groups: BTreeMap<(Name, Name), GroupRules>,
}

impl RulesReader {
    pub(crate) fn read(
        &mut self,
        state: &State,
        (key, job): (&JobKey, &Job),
        copy: &Placement,
    ) -> UpdateRules {
        let may_run = copy.scheduled.active || *copy.standby;
        let row = state.deployment(&key.tenant, &key.deployment);
        let Some(row) = row.filter(|_| may_run) else {
            let stops_when_idle = state.stops_when_idle(key, job, copy).into();
            return UpdateRules { stops_when_idle, ..UpdateRules::default() };
        };
        let (workload, strategy) = (&copy.scheduled.workload, &row.spec.strategy);
        let group = workload.process.group.as_ref().map(|name| {
            &*self.groups.entry((key.deployment.clone(), name.clone())).or_insert_with(|| {
                let mut members = neighbours(state, key);
                members.retain(|(_, other)| other.process.group == workload.process.group);
                let version = version_of(state, &members, !row.links.providers.is_empty());
                GroupRules { version: Arc::new(version), stop_leads: stop_leads(&members) }
            })
        });
        let stop_lead = group.and_then(|group| group.stop_leads.get(&key.application));
        let readiness = workload.serving.probes.readiness.as_ref();
        let start_period = readiness.map_or(0, |probe| *probe.start_period_seconds);
        let revision = group.map_or(workload.spec_revision, |group| group.version.spec_revision);
        let deadline = row.spec_at(revision).1.strategy.progress_deadline();
        let is_default = deadline == UpdateRules::default().deadline();
        // The restart of a single job is the last resort against a job that hangs.
        let is_urgent = row.is_urgent_on(&key.cluster)
            || row.takes_back(copy)
            || *copy.restarted == copy.scheduled.revision;
        let has_probation = !state.is_before(18);
        let is_chosen =
            || row.pins.of(&key.cluster).is_some() || row.rolled_back_revisions().is_some();
        UpdateRules {
            probation_ms: if has_probation { crate::limits::PROBATION_MS } else { 0 }.into(),
            is_rollback: (has_probation && is_chosen()).into(),
            migrations_mark: migrations_mark(state, key, workload.spec_revision).into(),
            is_urgent: (is_urgent && state.has_idle_probes(&key.tenant, row)).into(),
            stops_when_idle: false.into(),
            deadline_ms: if is_default { 0 } else { deadline },
            pauses: *strategy.on_failure == OnFailure::Pause,
            standby: *copy.standby,
            min_start_ms: readiness
                .filter(|_| !state.is_before(18))
                .map_or(0, |_| crate::limits::MIN_START_MS)
                .into(),
            times: GuardTimes {
                start_period_ms: u64::from(start_period) * 1_000,
                stop_lead_ms: stop_lead.copied().unwrap_or(0),
            },
            database_variables: database_variables(state, key, workload),
            group: group.map(|group| group.version.clone()),
            secrets_mark: secrets_mark(state, &key.tenant, workload),
            rolls_back: (workload.driver == crate::DriverKind::Helm)
                .then(|| {
                    row.rolled_back_on(&key.cluster, state.target(&key.tenant, row, &key.cluster))
                })
                .flatten()
                .filter(|revisions| revisions.end <= workload.spec_revision)
                .into(),
        }
    }
}

/// [`UpdateRules::secrets_mark`]. It hashes keyed digests, so it tells nothing about the values.
pub(crate) fn secrets_mark(state: &State, tenant: &Name, workload: &Workload) -> u64 {
    let values = fixed_secrets(&workload.env)
        .filter_map(|secret| state.secret_value(tenant, secret, workload.spec_revision));
    let digests = Vec::from_iter(values.map(|value| value.digest));
    if digests.is_empty() { 0 } else { portable_hash(&digests) }
}

/// [`UpdateRules::migrations_mark`]. It covers all applications, because they may share data across hosts.
fn migrations_mark(state: &State, key: &JobKey, revision: Revision) -> u64 {
    let mut all = Vec::new();
    for ((.., application), workload) in state.workloads_of(&key.tenant, &key.deployment, revision)
    {
        let (migrations, tasks) = (&*workload.process.migrations, &*workload.process.after_tasks);
        // A migration runs once for each version, and a task only once.
        let version = (!migrations.is_empty()).then_some(&workload.version);
        let is_one_shot = *workload.process.restart == crate::RestartPolicy::Never;
        let program = is_one_shot.then(|| workload.program_mark());
        if version.is_some() || !tasks.is_empty() || is_one_shot {
            all.push((application, version, migrations, tasks, program));
        }
    }
    if all.is_empty() || state.is_before(18) { 0 } else { portable_hash(&all) }
}

/// The secrets and keys whose values change only with an update. Certificates are renewed without one.
pub fn fixed_secrets(env: &BTreeMap<String, Value>) -> impl Iterator<Item = (&Name, &str)> {
    let values = env.iter().filter(|(name, value)| !value.is_certificate_file(name));
    named_secrets(values.map(|(_, value)| value))
}

fn database_variables(
    state: &State,
    key: &JobKey,
    workload: &Workload,
) -> BTreeMap<String, String> {
    let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
    let written = state.workload_on(&at, &key.application).into_iter().flat_map(|own| &own.env);
    let named = written.filter_map(|(variable, value)| {
        let Value::DatabaseRef { name, field } = value else { return None };
        let own = workload.env.get(variable).filter(|own| matches!(own, Value::Literal(_)))?;
        // The order may still be that of an earlier spec, in which the variable was no reference.
        (crate::expected_workload(state, key)?.env.get(variable) == Some(own))
            .then(|| (variable.clone(), format!("{name}/{}", *field as u8)))
    });
    named.collect()
}

fn version_of(state: &State, members: &Members, has_providers: bool) -> GroupVersion {
    let Some((_, first)) = members.first() else { return GroupVersion::default() };
    let lead = &first.process.sidecar_of;
    let by_partition =
        lead.is_some() && members.iter().all(|(_, other)| other.process.sidecar_of == *lead);
    let mut version =
        GroupVersion { spec_revision: first.spec_revision, by_partition, ..Default::default() };
    // Each of these can wait until another member runs its new version, here or on another host.
    let may_wait = |workload: &Workload| {
        let process = &workload.process;
        by_partition
            || has_providers
            || workload.serving.copies == crate::ReplicaMode::EveryHost
            || !(process.migrations.is_empty() && process.after_tasks.is_empty())
            || !process.after.is_empty()
            || named_databases(workload.env.values()).next().is_some()
    };
    let any_waits = members.iter().any(|(_, workload)| may_wait(workload));
    for (key, workload) in members {
        let process = &workload.process;
        // A new member may need the port or the memory of one that waits.
        let is_unplaced = || state.jobs.get(key).is_none_or(|job| job.placements.is_empty());
        if may_wait(workload) || any_waits && is_unplaced() {
            version.late_members.push(key.application.clone());
            version
                .late_images
                .extend([workload.image].into_iter().chain(process.further_images()));
        } else {
            version.members.push(key.application.clone());
        }
    }
    version
}

/// [`GuardTimes::stop_lead_ms`] of the members that have an order among them. Guards end a lease without the agent, so
/// they keep that order by the clock: they take turns in the first half of the longest grace period.
fn stop_leads(members: &Members) -> BTreeMap<Name, u64> {
    let mut turns: BTreeMap<&Name, u64> = BTreeMap::new();
    for _ in members.iter().filter(|(_, own)| own.on_disconnect == OnDisconnect::Stop) {
        for (key, workload) in members {
            for needed in workload.process.depends_on.keys() {
                let after = *turns.entry(&key.application).or_default() + 1;
                turns.entry(needed).and_modify(|turn| *turn = after.max(*turn)).or_insert(after);
            }
        }
    }
    let ordered = members.iter().filter(|(key, _)| turns.contains_key(&key.application));
    let grace = ordered.map(|(_, workload)| workload.stop_grace_ms).max().unwrap_or(0);
    let last = turns.values().copied().max().unwrap_or(1);
    turns.into_iter().map(|(name, turn)| (name.clone(), grace - grace / 2 * turn / last)).collect()
}

impl Value {
    /// The database and field, if this is a password or URL of a database. They stay the same across rotations.
    pub fn database_login(&self) -> Option<&str> {
        let Self::SecretRef { key, .. } = self else { return None };
        Some(key.rsplit_once('/')?.0)
    }
}
