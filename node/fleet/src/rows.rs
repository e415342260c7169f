//! The things that are listed, and the short row of each.

use super::{FleetView, counted, cut, health};
use api::{
    convert::{self, time_to_proto},
    v1::{self, Health},
};
use model::{
    Cluster, Contact, Deployment, DeploymentCluster, Host, Job, JobKey, Key, Labels, Name,
    StoredVolume, Timestamp, VolumeKey,
};
use std::borrow::Cow;

const DETAIL_MAX: usize = 300;
const LABELS_MAX: usize = 12;

/// One item of a list.
#[derive(Clone, Copy)]
pub(crate) enum ListItem<'a> {
    Host(&'a Host),
    Cluster(&'a Cluster),
    Deployment(&'a Deployment),
    /// A deployment on a cluster.
    Target(&'a Deployment, &'a Cluster, &'a DeploymentCluster),
    Job(&'a JobKey, &'a Job),
    Volume(&'a VolumeKey, &'a StoredVolume),
}

impl<'a> ListItem<'a> {
    pub(crate) fn name(self) -> Cow<'a, str> {
        match self {
            Self::Host(row) => row.meta.name.as_str().into(),
            Self::Cluster(row) | Self::Target(_, row, _) => row.meta.name.as_str().into(),
            Self::Deployment(row) => row.meta.name.as_str().into(),
            Self::Job(key, _) => key.to_string().into(),
            Self::Volume(key, _) => key.to_string().into(),
        }
    }

    pub(crate) fn host(self) -> Option<&'a Name> {
        match self {
            Self::Host(row) => Some(&row.meta.name),
            Self::Job(_, job) => job.placements.last().map(|copy| &copy.host),
            Self::Volume(key, _) => Some(&key.host),
            Self::Cluster(_) | Self::Deployment(_) | Self::Target(..) => None,
        }
    }

    pub(crate) fn cluster(self, view: FleetView<'a>) -> Option<&'a Name> {
        match self {
            Self::Host(row) => view.state.cluster_of(view.tenant, &row.meta.name),
            Self::Cluster(row) | Self::Target(_, row, _) => Some(&row.meta.name),
            Self::Job(key, _) => Some(&key.cluster),
            Self::Volume(key, _) => Some(&key.cluster),
            Self::Deployment(_) => None,
        }
    }

    pub(crate) fn deployment(self) -> Option<&'a Name> {
        match self {
            Self::Deployment(row) | Self::Target(row, ..) => Some(&row.meta.name),
            Self::Job(key, _) => Some(&key.deployment),
            Self::Volume(key, _) => Some(&key.deployment),
            Self::Host(_) | Self::Cluster(_) => None,
        }
    }

    fn own_labels(self, view: FleetView<'a>) -> Option<&'a Labels> {
        Some(&view.state.deployment(view.tenant, self.deployment()?)?.meta.labels)
    }

    pub(crate) fn label(self, view: FleetView<'a>, key: &str) -> Option<&'a str> {
        match self {
            Self::Cluster(row) | Self::Target(_, row, _) => view.label_of(row, key),
            Self::Host(row) => view.label_of_host(row, key),
            _ => self.own_labels(view)?.get(key).map(String::as_str),
        }
    }

    pub(crate) fn labels(self, view: FleetView<'a>) -> Vec<(&'a str, &'a str)> {
        match self {
            Self::Cluster(row) | Self::Target(_, row, _) => row.labels().collect(),
            Self::Host(row) => row.labels().collect(),
            _ => self
                .own_labels(view)
                .into_iter()
                .flatten()
                .map(|(key, value)| (key.as_str(), value.as_str()))
                .collect(),
        }
    }

    pub(crate) fn health(self, view: FleetView<'a>) -> Health {
        match self {
            Self::Host(row) => health::of_host(row, view.now),
            Self::Cluster(row) => view.of_cluster(row),
            Self::Deployment(row) => view.of_deployment(row),
            Self::Target(row, cluster, part) => {
                view.of_part(&row.meta.name, &cluster.meta.name, part)
            }
            Self::Job(key, job) => view.of_job(key, job),
            Self::Volume(_, row) if row.deleting => Health::Updating,
            Self::Volume(_, row)
                if row.restore.as_ref().is_some_and(|own| own.failure.is_some()) =>
            {
                Health::Failing
            }
            Self::Volume(_, row) if row.restore.is_some() => Health::Updating,
            Self::Volume(key, _) if view.state.open_loss(key).is_some() => Health::Failing,
            Self::Volume(key, _) if view.state.awaited_data(key).is_some() => Health::Failing,
            Self::Volume(_, row) if row.failed_restore.is_some() => Health::Degraded,
            Self::Volume(key, _) if view.state.users_of_volume(key).next().is_some() => {
                Health::Healthy
            }
            Self::Volume(..) => Health::Idle,
        }
    }

    /// The begin of its present state.
    pub(crate) fn since(self, view: FleetView<'a>) -> Timestamp {
        match self {
            Self::Host(row) => match row.contact {
                Contact::Connected { since, .. } | Contact::Lost { since, .. } => since,
                Contact::Never => row.meta.created_at,
            },
            Self::Cluster(row) => {
                let hosts = view.members(row).map(|host| Self::Host(host).since(view));
                hosts
                    .chain(view.parts_on(&row.meta.name).map(|(_, part)| part.status.since))
                    .max()
                    .unwrap_or(row.meta.created_at)
            }
            Self::Deployment(row) => row.status.since,
            Self::Target(.., part) => part.status.since,
            Self::Job(key, job) => {
                let current = job.placements.last().and_then(|copy| copy.current.as_ref());
                let cause = view.cause(key, job).map(|cause| cause.since);
                cause.or(current.map(|current| current.since)).unwrap_or(job.progress_since)
            }
            Self::Volume(_, row) => row.loss.as_ref().map_or(row.created_at, |loss| loss.since),
        }
    }

    pub(crate) fn row(self, view: FleetView<'a>) -> v1::FleetRow {
        let labels = self.labels(view).into_iter().take(LABELS_MAX);
        let mut row = v1::FleetRow {
            resource: self.resource(view.tenant.clone()),
            name: self.name().into_owned(),
            health: self.health(view).into(),
            since: time_to_proto(self.since(view)),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            deployment: self.deployment().map(Name::to_string),
            cluster: self.cluster(view).map(Name::to_string),
            host: self.host().map(Name::to_string),
            running: view.running_versions(self),
            ..Default::default()
        };
        self.describe(view, &mut row);
        let earlier = match self {
            Self::Deployment(own) | Self::Target(own, ..) => {
                view.state.running_earlier(view.tenant, &own.meta.name, self.cluster(view))
            }
            _ => 0,
        };
        let counts = v1::Counts {
            total: row.total(),
            running: row.ready(),
            running_earlier: Some(earlier),
            ..Default::default()
        };
        let shown = api::wording::shown_status(&row.detail, &counts);
        v1::FleetRow {
            shown_detail: shown.map(|text| cut(&text, DETAIL_MAX)),
            ready: row.ready.map(|ready| ready + earlier),
            state: row.state.to_lowercase().replace('_', " "),
            detail: cut(&row.detail, DETAIL_MAX),
            ..row
        }
    }

    fn resource(self, tenant: Name) -> String {
        let key = match self {
            Self::Host(row) => Key::Host(tenant, row.meta.name.clone()),
            Self::Cluster(row) => Key::Cluster(tenant, row.meta.name.clone()),
            Self::Deployment(row) => Key::Deployment(tenant, row.meta.name.clone()),
            Self::Target(row, cluster, _) => {
                Key::DeploymentCluster(tenant, row.meta.name.clone(), cluster.meta.name.clone())
            }
            Self::Job(key, _) => Key::Job(key.clone()),
            Self::Volume(key, _) => return format!("tenants/{tenant}/volumes/{key}"),
        };
        api::resource::format(&key).unwrap_or_default()
    }

    /// Sets the fields that differ by kind.
    fn describe(self, view: FleetView<'a>, row: &mut v1::FleetRow) {
        let package = |spec: &model::DeploymentSpec| Some(super::versions::package_name(spec));
        let word = health::word(row.health());
        (row.state, row.detail) = match self {
            Self::Host(host) => {
                row.total = Some(view.state.number_of_jobs_on(view.tenant, &host.meta.name));
                row.version =
                    Some(host.facts.agent_version.clone()).filter(|text| !text.is_empty());
                (
                    host_state(host).to_owned(),
                    health::troubles(host, view.now).collect::<Vec<_>>().join("; "),
                )
            }
            Self::Cluster(cluster) => {
                (row.ready, row.total) = (
                    Some(view.reach(cluster).connected as u64),
                    Some(cluster.spec.members.len() as u64),
                );
                (
                    if cluster.meta.deletion.is_some() { "deleting" } else { word }.to_owned(),
                    view.explain_cluster(cluster).1,
                )
            }
            Self::Deployment(own) => {
                (row.ready, row.total, row.version) =
                    (Some(own.counts.running), Some(own.counts.total), package(&own.spec));
                (own.shown_state().to_owned(), deployment_detail(view, own))
            }
            Self::Target(own, cluster, part) => {
                (row.ready, row.total) = (Some(part.counts.running), Some(part.counts.total));
                row.version = package(own.spec_at(own.revision_on(part)).1);
                (
                    part.state.as_str().to_owned(),
                    view.explain_part(&own.meta.name, &cluster.meta.name, part),
                )
            }
            Self::Job(key, job) => {
                row.version = Some(view.wanted_version(key, job));
                let current = job.placements.last().and_then(|copy| copy.current.as_ref());
                row.restarts = current.map(|current| current.restarts);
                row.last_failure = convert::job::last_failure(job);
                let download = job.download().filter(|_| row.health() != Health::Lost);
                let waits = (download.map(|(_, download)| download.to_string()))
                    .or_else(|| job.trouble.as_ref().map(|trouble| trouble.text.clone()));
                let cause =
                    view.cause(key, job).map(|cause| format!("{}: {}", cause.reason, cause.text));
                (
                    if row.health() == Health::Lost { "unknown" } else { job_phase(key, job) }
                        .to_owned(),
                    cause.or(waits).unwrap_or_default(),
                )
            }
            Self::Volume(key, copy) => {
                let volume = convert::volume::to_proto(view.state, key, copy);
                (
                    volume.state().as_str_name().trim_start_matches("VOLUME_STATE_").to_owned(),
                    volume_detail(&volume),
                )
            }
        };
    }
}

/// The phase of a job on a host in contact, such as `RUNNING`.
pub(crate) fn job_phase(key: &JobKey, job: &Job) -> &'static str {
    convert::job::phase_of(&convert::job::to_proto(key, job))
        .as_str_name()
        .trim_start_matches("JOB_PHASE_")
}

fn volume_detail(volume: &v1::StoredVolume) -> String {
    let users = (!volume.used_by.is_empty())
        .then(|| format!("used by {}", counted(volume.used_by.len(), "job")));
    let left = volume.data_left_on.as_ref().map(|host| format!("its earlier data is on {host}"));
    let restore = volume.restore.as_ref().map(|own| own.text.clone());
    let copies =
        (!volume.update_copies.is_empty()).then(|| "has a copy from before an update".to_owned());
    let unsaved = volume.backup_obstacle.as_ref().map(|why| format!("no backup, because {why}"));
    let detail = restore.or(volume.loss.clone()).or(volume.doubt.clone()).or(left).or(users);
    Vec::from_iter(detail.into_iter().chain(copies).chain(unsaved)).join("; ")
}

/// The status of a deployment does not know of failures between which its jobs run.
fn deployment_detail(view: FleetView<'_>, row: &Deployment) -> String {
    let mut jobs = view.state.recurring_jobs(view.tenant, &row.meta.name, None, view.now);
    match jobs.find_map(|(key, job)| view.cause(key, job)) {
        Some(cause) => format!("{}; keeps failing with {}", row.status.text, cause.reason),
        None => row.status.text.clone(),
    }
}

fn host_state(host: &Host) -> &'static str {
    match host.contact {
        _ if host.meta.deletion.is_some() => "deleting",
        _ if host.state == model::HostState::Untrusted => "distrusted",
        _ if host.awaits_readmission().is_some() || host.awaits_approval() => "waits for approval",
        _ if host.declared_lost => "declared lost",
        Contact::Lost { .. } => "out of contact",
        Contact::Never => "not joined",
        Contact::Connected { .. } if *host.draining => "drained",
        Contact::Connected { .. } if host.cordoned => "cordoned",
        Contact::Connected { .. } => "connected",
    }
}
