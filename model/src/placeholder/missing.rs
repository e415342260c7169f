//! Finds the labels that placeholders need, and that a cluster or host lacks.

mod address;

use super::{
    KeptLabels, LabelOrigin, LabelSources, MissingSecret, Placeholder, secrets::site_secrets,
};
use crate::{
    Cluster, DatabaseServer, Deployment, DeploymentState, Host, Job, JobKey, Name, ReplicaMode,
    Revision, Slot, State, Summary, TaskKey, TaskOwner, TaskPart, TaskState, TaskTarget, Workload,
    deployment::workload::overridden,
    state::index::{DeploymentClusterKey, in_contact},
    task::desired::wanted,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// Most labels that a text names. With [`KEY_SHOWN_BYTES`] it keeps the text within that of a status.
const KEYS_SHOWN: usize = 6;
const KEY_SHOWN_BYTES: usize = 100;

/// Labels that one cluster or host lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingLabels {
    /// The cluster.
    pub cluster: Name,
    /// The host, if they are labels of a host.
    pub host: Option<Name>,
    /// Their keys, as far as they are printable.
    pub keys: Vec<String>,
    /// Whether earlier values stand for them, so that nothing waits.
    pub is_kept: bool,
    /// The cluster's own secret, if they are not labels but its values.
    pub secret: Option<MissingSecret>,
}

impl MissingLabels {
    /// `the label KEY`, `the value KEY of secret PATTERN`, or the plural with a list.
    pub fn labels(&self) -> String {
        self.listed(self.secret.as_ref().map(|secret| secret.pattern.as_str()))
    }

    fn listed(&self, secret: Option<&str>) -> String {
        let keys = self.keys[..self.keys.len().min(KEYS_SHOWN)].join(", ");
        let kind = if secret.is_some() { "value" } else { "label" };
        let of = secret.map(|name| format!(" of secret {}", shown(name))).unwrap_or_default();
        match self.keys.len() {
            1 => format!("the {kind} {keys}{of}"),
            ..=KEYS_SHOWN => format!("the {kind}s {keys}{of}"),
            all => format!("the {kind}s {keys} and {} more{of}", all - KEYS_SHOWN),
        }
    }

    /// The reason of a job that waits. It is the same on all clusters, so that a plan lists it once.
    pub fn reason(&self) -> String {
        match &self.host {
            Some(_) => self.to_string(),
            None => format!("the cluster lacks {}", self.labels()),
        }
    }
}

impl fmt::Display for MissingLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secret = self.secret.as_ref().map(|secret| secret.name.as_str());
        let is_invalid = secret.is_some_and(|name| Name::new(name).is_err());
        let remark = if is_invalid { ", which is not a valid name" } else { "" };
        match &self.host {
            Some(host) => write!(f, "host {host} lacks {}", self.labels()),
            None => write!(f, "cluster {} lacks {}{remark}", self.cluster, self.listed(secret)),
        }
    }
}

/// The sentence about missing or failed labels in the status of a deployment on a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LabelNote {
    /// Whether earlier values stand for all of them, so that nothing waits.
    pub is_kept: bool,
    /// The sentence.
    pub text: String,
    /// Whether it is about the cluster's own secret.
    pub is_of_secret: crate::Added<1623, bool>,
}

impl Summary {
    /// Adds a note to a text that has no error.
    pub(crate) fn with_note(self, note: Option<&LabelNote>) -> Self {
        use DeploymentState::{Deploying, Down, Running, Unknown, Updating};
        match note.filter(|_| matches!(self.state, Deploying | Down | Running | Unknown | Updating))
        {
            Some(note) => Self { text: format!("{}; {}", self.text, note.text), ..self },
            None => self,
        }
    }
}

impl TaskTarget {
    /// Whether its reason is that it waits for a label, or that a change of its schedule does.
    pub fn waits_for_label(&self) -> bool {
        matches!(self.state, TaskState::Waiting | TaskState::Scheduled) && self.has_label_reason()
    }

    pub(crate) fn has_label_reason(&self) -> bool {
        let legacy = || crate::replay::legacy_text::lacks_label(self.state, &self.reason);
        !self.reason.is_empty() && self.lacks_label.0.unwrap_or_else(legacy)
    }

    /// Records whether its new reason is a missing label.
    pub(crate) fn classify_reason(&mut self, level: u32, lacks_label: bool) {
        self.lacks_label.0 = (level >= 16).then_some(lacks_label);
    }
}

/// The placeholders of a workload on a cluster.
struct LabelCheck<'a> {
    state: &'a State,
    tenant: &'a Name,
    cluster: &'a Cluster,
    workload: &'a Workload,
    kept: Option<&'a KeptLabels>,
    /// Those without a default.
    needed: BTreeSet<Placeholder<'a>>,
}

impl<'a> LabelCheck<'a> {
    /// `None` if the workload has no address, and needs no label and no secret of its cluster.
    fn new(
        state: &'a State,
        (tenant, cluster): (&'a Name, &Name),
        workload: &'a Workload,
        kept: impl FnOnce() -> Option<&'a KeptLabels>,
    ) -> Option<Self> {
        let mut needed = state.placeholders(tenant, workload);
        needed.retain(|placeholder| placeholder.default.is_none());
        if needed.is_empty() && workload.process.address.is_empty() {
            site_secrets(workload.env.values()).next()?;
        }
        let cluster = state.cluster(tenant, cluster)?;
        Some(Self { state, tenant, cluster, workload, kept: kept(), needed })
    }

    fn of_job(state: &'a State, key: &'a JobKey, workload: &'a Workload) -> Option<Self> {
        Self::new(state, (&key.tenant, &key.cluster), workload, || state.kept_for_job(key))
    }

    fn of_task(state: &'a State, key: &'a TaskKey, workload: &'a Workload) -> Option<Self> {
        Self::new(state, (&key.tenant, &key.cluster), workload, || state.kept_for_task(key))
    }

    /// The labels that a host lacks, or without one those of the cluster: with earlier values, or without.
    fn lacking(&self, host: Option<&Name>, is_kept: bool) -> Option<MissingLabels> {
        let row = host.and_then(|host| self.state.host(self.tenant, host));
        let sources = LabelSources { cluster: Some(self.cluster), host: row, kept: self.kept };
        let origin = is_kept.then_some(LabelOrigin::Kept);
        let lacking = self.needed.iter().filter(|placeholder| {
            placeholder.is_of_host == host.is_some()
                && sources.value(**placeholder).map(|(_, origin)| origin) == origin
                && (is_kept
                    || sources.value_at(self.workload.spec_revision, **placeholder).is_none())
        });
        let keys: Vec<String> = lacking.map(|placeholder| shown(placeholder.key)).collect();
        keys.first()?;
        let (cluster, host) = (self.cluster.meta.name.clone(), host.cloned());
        Some(MissingLabels { cluster, host, keys, is_kept, secret: None })
    }

    fn lacking_secret(&self) -> Option<MissingLabels> {
        let sources = LabelSources { cluster: Some(self.cluster), host: None, kept: self.kept };
        let (secret, keys) = sources.missing_secret((self.state, self.tenant), self.workload)?;
        let (cluster, keys) =
            (self.cluster.meta.name.clone(), keys.into_iter().map(shown).collect());
        Some(MissingLabels { cluster, host: None, keys, is_kept: false, secret: Some(secret) })
    }

    /// The hosts of the cluster that the workload's zones and selector allow.
    fn eligible(&self) -> Vec<&'a Host> {
        let members = self.cluster.spec.members.iter();
        let hosts = members.filter_map(|host| self.state.host(self.tenant, host));
        hosts.filter(|host| self.allows(host)).collect()
    }

    fn allows(&self, host: &Host) -> bool {
        let Workload { zones, process, .. } = self.workload;
        let in_zone = host.zone.as_ref().is_some_and(|zone| zones.contains(zone));
        (zones.is_empty() || in_zone) && process.missing_label(host).is_none()
    }

    /// The hosts on which these jobs would run the workload. An update takes a copy from a host that it does not allow.
    fn hosts_of(&self, jobs: impl Iterator<Item = &'a Job>) -> Vec<&'a Name> {
        let mut hosts = Vec::new();
        for job in jobs {
            let is_update = job.workload.spec_revision != self.workload.spec_revision;
            let copies = job.placements.iter().filter(|copy| copy.scheduled.active || !job.active);
            hosts.extend(copies.map(|copy| &copy.host).filter(|host| {
                !is_update || self.state.host(self.tenant, host).is_some_and(|row| self.allows(row))
            }));
        }
        hosts
    }

    /// The labels or the secret of the cluster, or else the labels of the first of `hosts` that lacks some. Without such hosts any
    /// will do, so all have to lack some.
    fn first(&self, hosts: impl FnOnce() -> Vec<&'a Name>, is_kept: bool) -> Option<MissingLabels> {
        let value = || self.lacking_secret().or_else(|| self.lacking_address());
        self.lacking(None, is_kept).or_else(|| value().filter(|_| !is_kept)).or_else(|| {
            self.needed.iter().find(|placeholder| placeholder.is_of_host)?;
            let hosts = hosts();
            if !hosts.is_empty() {
                return hosts.into_iter().find_map(|host| self.lacking(Some(host), is_kept));
            }
            let all = self.eligible().into_iter();
            let all = all.map(|host| self.lacking(Some(&host.meta.name), is_kept));
            all.collect::<Option<Vec<_>>>()?.into_iter().next()
        })
    }
}

fn shown(key: &str) -> String {
    key[..key.floor_char_boundary(KEY_SHOWN_BYTES)].replace(char::is_control, "")
}

impl State {
    /// The labels that a job waits for before it gets a workload.
    pub fn label_obstacle(&self, key: &JobKey, workload: &Workload) -> Option<MissingLabels> {
        let check = LabelCheck::of_job(self, key, workload)?;
        let hosts = || match &key.slot {
            Slot::Host(host) => vec![host],
            _ => check.hosts_of(self.jobs.get(key).into_iter()),
        };
        check.first(hosts, false)
    }

    /// The labels of the cluster or of this host that keep a job from starting there.
    pub(crate) fn label_obstacle_on(
        &self,
        key: &JobKey,
        workload: &Workload,
        host: &Name,
    ) -> Option<MissingLabels> {
        LabelCheck::of_job(self, key, workload)?.first(|| vec![host], false)
    }

    /// [`State::label_obstacle_on`] for a task.
    pub(crate) fn task_label_obstacle(
        &self,
        key: &TaskKey,
        workload: &Workload,
        host: &Name,
    ) -> Option<MissingLabels> {
        LabelCheck::of_task(self, key, workload)?.first(|| vec![host], false)
    }

    /// The workloads of a spec on one of its deployment's clusters.
    pub fn workloads_on(
        &self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        revision: Revision,
    ) -> Vec<(Name, Arc<Workload>)> {
        let (tenant, deployment, cluster) = at;
        let Some(here) = self.cluster(tenant, cluster) else { return Vec::new() };
        let part = self.deployment_clusters.get(at);
        let is_indexed = part.is_some_and(|part| row.revision_on(part) == revision);
        let spec = row.spec_at(revision).1;
        let all = self.workloads_of(tenant, deployment, revision);
        all.filter(|((.., name), workload)| spec.runs_on(workload.process.lead(name), here))
            .map(|((.., application), workload)| {
                let own = if is_indexed {
                    let at =
                        (tenant.clone(), deployment.clone(), cluster.clone(), application.clone());
                    self.index.overridden.get(&at).cloned()
                } else {
                    overridden(self, (tenant, row), here, application, workload).map(Arc::new)
                };
                (application.clone(), own.unwrap_or_else(|| workload.clone()))
            })
            .collect()
    }

    /// The labels that the applications of a spec miss on one of the deployment's targets, also on a stopped one.
    pub fn missing_labels(
        &self,
        (tenant, row): (&Name, &Deployment),
        cluster: &Name,
        revision: Revision,
    ) -> Vec<(Name, MissingLabels)> {
        if self.is_before(15) {
            return Vec::new();
        }
        let (name, mut all) = (&row.meta.name, Vec::new());
        let applies = row.meta.deletion.is_none();
        let Some(part) = self.target(tenant, row, cluster).filter(|_| applies) else { return all };
        let at = (tenant.clone(), name.clone(), cluster.clone());
        for (application, workload) in self.workloads_on(&at, row, revision) {
            let kept = || Some(&part.kept_labels.0);
            let Some(check) = LabelCheck::new(self, (tenant, cluster), &workload, kept) else {
                continue;
            };
            let hosts = || {
                let jobs = self.jobs_of_deployment_cluster(tenant, name, cluster);
                let jobs = jobs.filter(|(key, _)| key.application == application);
                let mut hosts = check.hosts_of(jobs.map(|(_, job)| job));
                if workload.serving.copies == ReplicaMode::EveryHost {
                    let others = check.eligible().into_iter().filter(|host| in_contact(host));
                    hosts.extend(others.map(|host| &host.meta.name));
                }
                hosts
            };
            let missing = check.first(hosts, false).or_else(|| check.first(hosts, true));
            all.extend(missing.map(|missing| (application.clone(), missing)));
        }
        all
    }

    /// The labels that a target of a task or database misses.
    pub fn labels_missing_for(&self, key: &TaskKey, row: &TaskTarget) -> Option<MissingLabels> {
        if self.is_before(15) || row.state.is_final() {
            return None;
        }
        if let TaskOwner::Database(_) = key.owner {
            return self.labels_of_database(key).filter(|_| row.waits_for_label());
        }
        let work = wanted(self, key)?.work.ok()?;
        let check = LabelCheck::of_task(self, key, &work.workload)?;
        let hosts = || match &key.part {
            TaskPart::Host(host) => vec![host],
            _ => row.holder().into_iter().collect(),
        };
        check.first(hosts, false).or_else(|| check.first(hosts, true))
    }

    fn labels_of_database(&self, key: &TaskKey) -> Option<MissingLabels> {
        let spec = self.database(&key.tenant, key.owner.name())?;
        let cluster = self.cluster(&key.tenant, &key.cluster)?;
        let mut texts = spec.names().map(|(_, text)| text).to_vec();
        texts.push(&spec.admin.user);
        if let DatabaseServer::Address { host, .. } = &spec.server {
            texts.push(host);
        }
        let lacking = texts.into_iter().flat_map(Placeholder::all_in).filter(|placeholder| {
            !placeholder.is_of_host && placeholder.with(cluster.label(placeholder.key)).is_none()
        });
        let keys: BTreeSet<String> = lacking.map(|placeholder| shown(placeholder.key)).collect();
        keys.first()?;
        let (cluster, keys) = (key.cluster.clone(), keys.into_iter().collect());
        Some(MissingLabels { cluster, host: None, keys, is_kept: false, secret: None })
    }

    /// The note that a deployment needs on a cluster. An application that waits comes first.
    pub(crate) fn due_label_note(&self, at: &DeploymentClusterKey) -> Option<LabelNote> {
        let (tenant, deployment, cluster) = at;
        let (row, part) = (self.deployment(tenant, deployment)?, self.deployment_clusters.get(at)?);
        let all = self.missing_labels((tenant, row), cluster, row.revision_on(part));
        let all = all.into_iter().filter(|_| !row.spec.is_stopped_on(cluster));
        let first = all.min_by_key(|(_, missing)| missing.is_kept);
        if first.as_ref().is_none_or(|(_, missing)| missing.is_kept)
            && let Some((key, _)) = self.working_values(row, (at, part)).pop_first()
        {
            let label = shown(Placeholder::parse(key.name())?.key);
            let text = format!(
                "the value of label {label} failed and is not in use on cluster {cluster}: change it, or try it again with `muster rollout resume {deployment}`"
            );
            return Some(LabelNote { is_kept: true, text, is_of_secret: false.into() });
        }
        let Some((application, missing)) = first else {
            return self.failed_secret_note((tenant, row), cluster);
        };
        let text = if missing.is_kept {
            format!("{missing}, so app {application} keeps what it had")
        } else {
            format!("app {application} waits, because {missing}")
        };
        Some(LabelNote {
            is_kept: missing.is_kept,
            text,
            is_of_secret: missing.secret.is_some().into(),
        })
    }

    /// The clusters of a deployment that have a note about labels, first those on which something waits.
    pub fn label_notes<'a>(
        &'a self,
        tenant: &'a Name,
        deployment: &'a Name,
    ) -> impl Iterator<Item = (&'a Name, &'a LabelNote)> {
        let first = (tenant.clone(), deployment.clone(), false, Name::first());
        let marks = self.index.label_notes.range(first..);
        marks.take_while(move |(of, name, ..)| of == tenant && name == deployment).filter_map(
            move |(.., cluster)| {
                let at = (tenant.clone(), deployment.clone(), cluster.clone());
                Some((cluster, self.deployment_clusters.get(&at)?.label_note.as_deref()?))
            },
        )
    }
}
