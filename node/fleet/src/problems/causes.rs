//! The problems as alerts need them: under keys that outlast their cases, and with every single case.

use super::{ProblemGroup, lost_hosts::LACKING};
use crate::{FleetView, counted, rows::ListItem};
use api::{
    convert::notifier::health_from_proto,
    v1::{self, Health},
};
use model::{AlertHealth, AlertSeverity, Component, Host, JobKey, Labels, Name, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

const LOST_CLUSTERS: &str = "lost";
pub(super) const LOST_HOSTS: &str = "hosts/lost";

/// The problems that agents report, and that keep the jobs of their host from working.
const STOPPING: [&str; 3] =
    [Component::DISK_FULL, Component::DISK_READ_ONLY, Component::KUBERNETES_DOWN];

/// Whether an application is down, by its deployment, cluster and name.
type Outages<'a> = BTreeMap<[&'a Name; 3], bool>;

/// The names of some cases, by the ids of their problems.
pub(crate) type CaseNames = BTreeMap<String, BTreeSet<String>>;

/// Where a case is. Selectors and silences match this.
#[derive(Clone, Debug, Default)]
pub struct Place {
    pub host: Option<Name>,
    pub cluster: Option<Name>,
    pub deployment: Option<Name>,
}

/// One job, host or cluster of a problem; or the problem itself, if it has none.
#[derive(Clone, Debug)]
pub struct Case {
    /// Unique within its cause.
    pub name: String,
    /// The id of its problem.
    pub problem: String,
    pub health: AlertHealth,
    pub severity: AlertSeverity,
    pub since: Timestamp,
    /// Whether `since` is its beginning, and not merely some earlier change.
    pub is_dated: bool,
    pub place: Place,
}

impl Case {
    /// Whether it stands for a problem that has no jobs, hosts or clusters.
    pub fn is_whole(&self) -> bool {
        self.place.host.is_none() && self.place.cluster.is_none()
    }
}

/// A case that no problem shows although it has not ended, because its host is lost or another cause explains it.
#[derive(Clone, Debug)]
pub struct HiddenCase {
    pub name: String,
    /// It did not begin before this time.
    pub since: Timestamp,
    pub hidden_at: Timestamp,
    pub place: Place,
}

/// All cases of a tenant, by the keys of their alerts.
#[derive(Debug, Default)]
pub struct Causes {
    pub present: BTreeMap<String, Vec<Case>>,
    /// A key without its last part stands for all keys below it.
    hidden: BTreeMap<String, Vec<HiddenCase>>,
}

impl Causes {
    /// The hidden cases that may belong to a key.
    pub fn hidden(&self, key: &str) -> impl Iterator<Item = &HiddenCase> + use<'_> {
        let above = key.rsplit_once('/').filter(|_| key.starts_with("jobs/"));
        let above = above.and_then(|(above, _)| self.hidden.get(above));
        self.hidden.get(key).into_iter().chain(above).flatten()
    }

    pub(super) fn hide(&mut self, key: String, case: HiddenCase) {
        self.hidden.entry(key).or_default().push(case);
    }
}

/// The key of all that goes wrong with one update of a deployment.
pub(super) fn update_key(deployment: &Name) -> String {
    format!("update/{deployment}")
}

impl ProblemGroup<'_> {
    fn kind(&self) -> &str {
        self.id.split('/').next().unwrap_or_default()
    }

    /// Its id without the parts that change while its cause lasts.
    fn key(&self) -> String {
        match self.id.splitn(4, '/').collect::<Vec<_>>()[..] {
            [LOST_CLUSTERS, ..] => LOST_CLUSTERS.to_owned(),
            ["jobs", deployment, _revision, rest] => format!("jobs/{deployment}/{rest}"),
            ["hosts", ..] if self.is_of_lost_hosts() => LOST_HOSTS.to_owned(),
            _ => self.id.clone(),
        }
    }

    /// The update that a case belongs to. Its failing jobs, its halt and its rollback make one alert.
    fn update_of(&self, item: Option<ListItem<'_>>) -> Option<String> {
        let (row, revision) = self.of?;
        // The failure outlasts the rollout that has taken it back.
        if self.kind() == "held" && row.undone_failure().is_some() {
            return Some(update_key(&row.meta.name));
        }
        let stable = row.rollout.as_ref()?.stable;
        // Just after a rollback a job still reports on the spec that failed.
        let reports_on_update = matches!(item, Some(ListItem::Job(_, job)) if job.placements.iter().any(|copy| {
            copy.current.as_ref().is_some_and(|current| current.spec_revision > stable)
        }));
        // Just after an update it still reports on the spec before, which the update may well repair.
        let is_old_failure = matches!(item, Some(ListItem::Job(_, job)) if job.placements.last().is_some_and(|copy| {
            copy.current.as_ref().is_some_and(|current| {
                current.error.as_ref().is_some_and(|error| error.reason == self.reason)
                    && (current.order < copy.scheduled.revision || copy.scheduled.workload.spec_revision <= stable)
            })
        }));
        // Recurring trouble that does not halt the update keeps its own alert.
        let is_old_series = matches!(item, Some(ListItem::Job(_, job)) if job.failures.as_deref().is_some_and(|own| {
            own.reason == self.reason && own.streak().until().is_some() && own.new_crashes().is_none()
        }));
        let is_update =
            !is_old_series && (reports_on_update || (revision != stable && !is_old_failure));
        let is_part = matches!(self.kind(), "jobs" | "held" | "paused" | "waiting" | "migrations");
        (is_part && is_update).then(|| update_key(&row.meta.name))
    }
}

impl<'a> FleetView<'a> {
    /// Reads all problems that a notifier may select.
    pub fn causes(self) -> Causes {
        let groups = self.problems(None);
        let (mut all, mut outages) = (Vec::new(), Outages::new());
        for found in &groups {
            let whole = found.cases.is_empty().then_some((None, found.since));
            let items = found.cases.iter().copied().map(Some).zip(found.begins.iter().copied());
            for (item, since) in items.chain(whole) {
                let case = self.case(found, (item, since), &mut outages);
                all.extend(case.map(|case| (found, item, case)));
            }
        }
        let part = |case: &Case| case.place.deployment.clone().zip(case.place.cluster.clone());
        let mut explained: BTreeSet<_> = all
            .iter()
            .filter(|(found, item, _)| !self.may_follow(found, *item))
            // A job that has moved without its data runs, and explains no other failure.
            .filter(|(_, item, _)| !matches!(item, Some(ListItem::Volume(_, copy)) if copy.loss.is_some() && !copy.is_lost()))
            .filter_map(|(.., case)| part(case))
            .collect();
        let lost = groups.iter().filter(|found| found.id == LACKING).flat_map(ProblemGroup::hosts);
        let lacking: BTreeSet<_> = lost
            .flat_map(|host| self.lacking_without(host))
            .map(|app| (app.deployment.clone(), app.cluster.clone()))
            .collect();
        explained.extend(lacking.iter().cloned());
        let (mut causes, mut seen) = (Causes::default(), BTreeSet::new());
        for (found, item, case) in all {
            let follows = part(&case).is_some_and(|part| {
                self.may_follow(found, item) && explained.contains(&part)
                    || lacking.contains(&part) && self.waits_for_lost_host(found, item)
            });
            let update = found.update_of(item);
            if follows || update.is_some() {
                let (name, place, since) = (case.name.clone(), case.place.clone(), Timestamp(0));
                causes.hide(found.key(), HiddenCase { name, since, hidden_at: self.now, place });
            }
            let key = update.unwrap_or_else(|| found.key());
            if !follows && seen.insert((key.clone(), case.name.clone())) {
                causes.present.entry(key).or_default().push(case);
            }
        }
        self.add_cases_out_of_contact(&mut causes);
        self.add_cases_of_silent_nodes(&mut causes);
        causes
    }

    fn case(
        self,
        found: &ProblemGroup<'a>,
        (item, since): (Option<ListItem<'a>>, Timestamp),
        outages: &mut Outages<'a>,
    ) -> Option<Case> {
        let health = health_from_proto(found.health)?;
        let of_route = || {
            let name = found.id.strip_prefix("routes/")?.split('/').next()?;
            let (_, route) =
                self.state.routes(self.tenant).find(|(own, _)| own.as_str() == name)?;
            Some(route.deployment.clone())
        };
        let place = Place {
            host: item.and_then(ListItem::host).cloned(),
            cluster: item.and_then(|item| item.cluster(self)).cloned(),
            deployment: found.of.map(|(row, _)| row.meta.name.clone()).or_else(of_route),
        };
        let name = match (item, found.of) {
            (Some(item), _) => item.name().into_owned(),
            // The next update may fail before the case of the last one has ended.
            (None, Some((_, revision))) if found.kind() == "held" => {
                format!("{}/{revision}", found.id)
            }
            (None, _) => found.id.clone(),
        };
        // A job may have these reasons while its program has run for months.
        let may_run =
            model::CHART_FLAWS.contains(&found.reason) || found.reason == model::HeldUpdate::REASON;
        let is_critical = match (found.kind(), item) {
            ("jobs", Some(ListItem::Job(key, job))) if may_run => {
                self.of_job(key, job) == Health::Failing
            }
            ("jobs", Some(ListItem::Job(key, _))) => *outages
                .entry([&key.deployment, &key.cluster, &key.application])
                .or_insert_with(|| self.is_down(key)),
            ("hosts", _) if found.id == LACKING => true,
            ("hosts", _) => {
                found.id.split_once('/').is_some_and(|(_, text)| STOPPING.contains(&text))
            }
            ("notifiers", _) => false,
            (kind, _) => health == AlertHealth::Failing || kind == LOST_CLUSTERS,
        };
        let severity = if is_critical { AlertSeverity::Critical } else { AlertSeverity::Warning };
        // These have the time of the last change of their resource, which may be months before.
        let is_dated = found.is_dated
            && !matches!((found.kind(), item), ("routes", None) | ("notifiers", _))
            && !may_run
            && found.reason != model::LOOPBACK;
        Some(Case { name, problem: found.id.clone(), health, severity, since, is_dated, place })
    }

    /// Whether a job's deployment fails on its cluster, or its application has no healthy replica there.
    fn is_down(self, key: &JobKey) -> bool {
        let (deployment, cluster) = (&key.deployment, &key.cluster);
        let at = (self.tenant.clone(), deployment.clone(), cluster.clone());
        let part = self.state.deployment_clusters.get(&at);
        let mut jobs = self.state.jobs_of_deployment_cluster(self.tenant, deployment, cluster);
        part.is_some_and(|part| self.of_part(deployment, cluster, part) == Health::Failing)
            || !jobs.any(|(other, job)| {
                other.application == key.application
                    && (self.of_job(other, job) == Health::Healthy
                        || self.state.is_covered_by_earlier_version(other, job))
            })
    }

    /// Whether a case is of a kind that another failure of its deployment on its cluster brings about.
    fn may_follow(self, found: &ProblemGroup<'a>, item: Option<ListItem<'a>>) -> bool {
        match item {
            Some(ListItem::Job(key, job)) if found.reason == "UNSCHEDULABLE" => {
                self.state.start_obstacle(key, &job.workload).is_some()
            }
            Some(_) => found.reason == "WAITING" || matches!(found.kind(), "routes" | "waiting"),
            None => false,
        }
    }

    /// Whether a case is that of a job that cannot start because its host, or the one with its data, is lost.
    fn waits_for_lost_host(self, found: &ProblemGroup<'a>, item: Option<ListItem<'a>>) -> bool {
        let host = match item {
            Some(ListItem::Job(_, job)) if job.placements.is_empty() => job.data_on.as_ref(),
            Some(ListItem::Volume(key, copy)) if found.kind() == "data" && copy.loss.is_none() => {
                Some(&key.host)
            }
            _ => None,
        };
        host.is_some_and(|host| self.is_lost(host))
    }

    /// One problem for each key, which has only the given cases.
    pub fn describe(self, wanted: &[(&str, &[&Case])]) -> BTreeMap<String, v1::Problem> {
        if wanted.is_empty() {
            return BTreeMap::new();
        }
        let (mut only, mut keys) = (CaseNames::new(), BTreeMap::<&str, BTreeSet<&str>>::new());
        for &(key, cases) in wanted {
            for case in cases {
                only.entry(case.problem.clone()).or_default().insert(case.name.clone());
                keys.entry(&case.problem).or_default().insert(key);
            }
        }
        let view = FleetView { only: Some(&only), ..self };
        let mut by_key = BTreeMap::<&str, Vec<_>>::new();
        for found in view.problems(None) {
            for &key in keys.get(found.id.as_str()).into_iter().flatten() {
                by_key.entry(key).or_default().push(found.clone());
            }
        }
        let clusters = view.of_clusters().into_iter();
        let healthy = clusters.filter(|(_, health)| *health == Health::Healthy);
        let healthy: Vec<_> = healthy.map(|(cluster, _)| cluster).collect();
        let problems = by_key.into_iter().filter_map(|(key, groups)| {
            Some((key.to_owned(), view.problem(merged(key, groups)?, &healthy)))
        });
        problems.collect()
    }

    /// The host of a case, or else those of its cluster from which contact is expected.
    pub fn hosts_at(self, place: &Place) -> Vec<&'a Host> {
        if let Some(host) = &place.host {
            return Vec::from_iter(self.state.host(self.tenant, host));
        }
        let cluster = place.cluster.as_ref().and_then(|name| self.state.cluster(self.tenant, name));
        let all: Vec<_> = cluster.into_iter().flat_map(|cluster| self.members(cluster)).collect();
        let is_expected =
            |host: &&Host| !host.declared_lost && host.contact != model::Contact::Never;
        let expected: Vec<_> = all.iter().copied().filter(is_expected).collect();
        if expected.is_empty() { all } else { expected }
    }

    /// Whether each label is on the host of a case, on its cluster or on its deployment.
    pub fn has_labels(self, place: &Place, selector: &Labels) -> bool {
        selector.iter().all(|(key, value)| {
            let (state, value) = (self.state, Some(value.as_str()));
            let cluster = place.cluster.as_ref().and_then(|name| state.cluster(self.tenant, name));
            let row =
                place.deployment.as_ref().and_then(|name| state.deployment(self.tenant, name));
            cluster.is_some_and(|cluster| cluster.label(key) == value)
                || row.is_some_and(|row| row.meta.labels.get(key).map(String::as_str) == value)
                || self
                    .hosts_at(place)
                    .into_iter()
                    .any(|host| self.label_of_host(host, key) == value)
        })
    }

    /// Whether a notifier's selector takes a case. The problem of a whole deployment is on all its clusters, and one
    /// without any place concerns every notifier. A lost host concerns the deployments that its site lacks.
    pub fn is_selected(self, place: &Place, selector: &Labels) -> bool {
        if self.has_labels(place, selector) {
            return true;
        }
        match place {
            Place { host: None, cluster: None, deployment: None } => true,
            Place { host: None, cluster: None, deployment: Some(name) } => {
                self.state.deployment_clusters_of(self.tenant, name).any(|((.., cluster), _)| {
                    let on_cluster = Place { cluster: Some(cluster.clone()), ..place.clone() };
                    self.has_labels(&on_cluster, selector)
                })
            }
            Place { host: Some(host), deployment: None, .. } => {
                let host = self.state.host(self.tenant, host);
                host.into_iter().flat_map(|host| self.lacking_without(host)).any(|app| {
                    let deployment = Some(app.deployment.clone());
                    self.has_labels(&Place { deployment, ..place.clone() }, selector)
                })
            }
            _ => false,
        }
    }
}

/// Joins the problems of one key. They come with the worst and widest first.
fn merged<'a>(key: &str, mut groups: Vec<ProblemGroup<'a>>) -> Option<ProblemGroup<'a>> {
    groups.sort_by_key(|found| !matches!(found.kind(), "held" | "paused"));
    let mut groups = groups.into_iter();
    let mut all = groups.next()?;
    let (places, cases) = (all.places(), all.cases.len());
    for found in groups {
        all.health = all.health.min(found.health);
        all.since = all.since.min(found.since);
        all.clusters.extend(found.clusters);
        all.cases.extend(found.cases);
        all.begins.extend(found.begins);
    }
    let is = if all.cases.len() == 1 { "is" } else { "are" };
    all.title = match (key, all.title.strip_suffix(&places)) {
        (LOST_CLUSTERS, _) => format!("{} {is} out of contact", all.places()),
        (LOST_HOSTS, _) if all.cases.len() > cases => {
            format!("{} are out of contact", counted(all.cases.len(), "host"))
        }
        (_, Some(start)) => format!("{start}{}", all.places()),
        (_, None) => all.title.clone(),
    };
    Some(all)
}
