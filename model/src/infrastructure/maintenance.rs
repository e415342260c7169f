//! Says whether work may begin on a host or cluster now, and otherwise what it waits for.

use super::{Calendar, Window, WindowScope};
use crate::{Cluster, Name, Object, ObjectKind, ObjectSpec, State, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A reason to wait. It stays equal until the reason changes, so that it is stored only then.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WindowWait {
    /// Its expected end.
    pub until: Timestamp,
    /// Such as `waiting for the window at 02:00 Europe/Berlin on 2026-12-27`.
    pub text: String,
}

impl WindowWait {
    /// A wait without a known end.
    pub(crate) fn open_ended(text: &str) -> Self {
        Self { until: Timestamp(u64::MAX), text: text.to_owned() }
    }

    /// The wait of a cluster out of contact, whose hosts would take an update whenever they return.
    pub(crate) fn for_hosts() -> Self {
        Self::open_ended("waiting for its hosts, and then for a window")
    }
}

/// The windows of a tenant at one moment.
#[derive(Debug)]
pub struct Maintenance<'a> {
    state: &'a State,
    tenant: &'a Name,
    pub(super) now: Timestamp,
    by_place: BTreeMap<&'a WindowScope, Vec<(&'a Object, &'a Window)>>,
}

/// The effect of all windows of one host.
#[derive(Default)]
struct Verdict<'a> {
    has_window: bool,
    /// The known times of its windows.
    calendars: Vec<&'a Calendar>,
    /// `None` if one of its windows is open, or it has none.
    closed: Option<WindowWait>,
    frozen: Option<WindowWait>,
}

impl Verdict<'_> {
    fn is_open_at(&self, time: Timestamp) -> bool {
        let mut intervals = self.calendars.iter().flat_map(|calendar| &calendar.intervals);
        intervals.any(|interval| (interval.start..interval.end).contains(&time))
    }
}

const NO_WINDOW: &str = "waiting for a window, but none is to come";

impl<'a> Maintenance<'a> {
    /// Reads the windows.
    pub fn new(state: &'a State, tenant: &'a Name, now: Timestamp) -> Self {
        let mut by_place = BTreeMap::<_, Vec<_>>::new();
        for row in state.objects_of(tenant, ObjectKind::Window) {
            if let ObjectSpec::Window(window) = &row.spec {
                by_place.entry(&window.place).or_default().push((row, window));
            }
        }
        Self { state, tenant, now, by_place }
    }

    /// The wait of an update on a cluster. With `needs_window` each host that has windows has to be in one.
    pub fn of_cluster(&self, cluster: &Cluster, needs_window: bool) -> Option<WindowWait> {
        if self.by_place.is_empty() && !needs_window {
            return None;
        }
        let verdicts = self.verdicts(cluster);
        let lacks = (needs_window && !verdicts.iter().any(|verdict| verdict.has_window))
            .then(|| WindowWait::open_ended(NO_WINDOW));
        let waits = verdicts
            .into_iter()
            .flat_map(|verdict| [verdict.frozen, verdict.closed.filter(|_| needs_window)]);
        waits.flatten().chain(lacks).max()
    }

    /// The wait of an update for the window of a cluster, if one is open or to come. Hosts whose windows never overlap
    /// would wait forever, so one open window is enough for them.
    pub(crate) fn window_of(&self, cluster: &Cluster) -> Option<WindowWait> {
        let hosts = self.hosts_with_windows(cluster);
        let waits = hosts.iter().map(|host| host.closed.as_ref());
        let (first, last) = (waits.clone().min()?, waits.max()?);
        let calendars = hosts.iter().flat_map(|host| &host.calendars);
        let intervals = calendars.flat_map(|calendar| &calendar.intervals);
        let mut starts = intervals.map(|interval| interval.start.max(self.now));
        let overlap =
            first != last && starts.any(|time| hosts.iter().all(|host| host.is_open_at(time)));
        if overlap { last.cloned() } else { first.cloned() }
    }

    /// Whether a window of a cluster is open or to come.
    pub(crate) fn has_window(&self, cluster: &Cluster) -> bool {
        !self.hosts_with_windows(cluster).is_empty()
    }

    fn hosts_with_windows(&self, cluster: &Cluster) -> Vec<Verdict<'a>> {
        if self.by_place.is_empty() {
            return Vec::new();
        }
        let (mut hosts, never) = (self.verdicts(cluster), WindowWait::open_ended(NO_WINDOW));
        hosts.retain(|host| host.has_window && host.closed.as_ref() != Some(&never));
        hosts
    }

    fn verdicts(&self, cluster: &Cluster) -> Vec<Verdict<'a>> {
        let members = &cluster.spec.members;
        let hosts = members.iter().map(Some).chain(members.is_empty().then_some(None));
        hosts.map(|host| self.verdict(host, Some(&cluster.meta.name))).collect()
    }

    /// Whether a freeze covers a machine.
    pub fn is_frozen(&self, host: &Name) -> bool {
        self.verdict(Some(host), self.state.cluster_of(self.tenant, host)).frozen.is_some()
    }

    /// The wait of work on a machine. Without `needs_window` a host that has no windows is always open.
    pub fn of_host(&self, host: &Name, needs_window: bool) -> Option<WindowWait> {
        let verdict = self.verdict(Some(host), self.state.cluster_of(self.tenant, host));
        let lacks =
            (needs_window && !verdict.has_window).then(|| WindowWait::open_ended(NO_WINDOW));
        [verdict.frozen, verdict.closed, lacks].into_iter().flatten().max()
    }

    fn verdict(&self, host: Option<&Name>, cluster: Option<&Name>) -> Verdict<'a> {
        let site = host.and_then(|host| self.state.host(self.tenant, host)?.site.as_ref());
        let regions = site
            .into_iter()
            .flat_map(|site| self.state.ancestry(self.tenant, ObjectKind::Site, site).skip(1));
        let own = [
            host.cloned().map(WindowScope::Host),
            cluster.cloned().map(WindowScope::Cluster),
            site.cloned().map(WindowScope::Site),
            Some(WindowScope::Tenant),
        ];
        let places = own
            .into_iter()
            .flatten()
            .chain(regions.map(|row| WindowScope::Region(row.meta.name.clone())));
        let (mut verdict, mut openings) = (Verdict::default(), Vec::new());
        for &(row, window) in places.filter_map(|place| self.by_place.get(&place)).flatten() {
            let calendar = row.calendars.get(self.zone(window, site));
            // Without its times a freeze is in force, and a window is closed.
            let calendar = calendar
                .filter(|calendar| calendar.known_until.is_none_or(|until| self.now < until));
            let name = &row.meta.name;
            let wait = match calendar {
                None => Some(WindowWait {
                    until: Timestamp(0),
                    text: format!("waiting for the times of window {name}"),
                }),
                Some(calendar) if window.freeze => self.freeze(name, calendar),
                Some(calendar) => self.opening(calendar),
            };
            if window.freeze {
                verdict.frozen = verdict.frozen.max(wait);
            } else {
                openings.push(wait);
                verdict.calendars.extend(calendar);
            }
        }
        Verdict {
            has_window: !openings.is_empty(),
            closed: openings.into_iter().min().flatten(),
            ..verdict
        }
    }

    fn freeze(&self, name: &Name, calendar: &Calendar) -> Option<WindowWait> {
        let present = calendar
            .intervals
            .iter()
            .rfind(|interval| (interval.start..interval.end).contains(&self.now))?;
        Some(WindowWait {
            until: present.end,
            text: format!("waiting for the end of freeze {name} at {}", present.text),
        })
    }

    fn opening(&self, calendar: &Calendar) -> Option<WindowWait> {
        match calendar.intervals.iter().find(|interval| self.now < interval.end) {
            Some(next) if next.start <= self.now => None,
            Some(next) => Some(WindowWait {
                until: next.start,
                text: format!("waiting for the window at {}", next.text),
            }),
            None => Some(WindowWait::open_ended(NO_WINDOW)),
        }
    }

    fn zone(&self, window: &'a Window, site: Option<&Name>) -> &'a str {
        let of_site = || {
            site.and_then(|site| self.state.site(self.tenant, site))
                .map_or("", |site| &site.time_zone)
        };
        if window.time_zone.is_empty() { of_site() } else { &window.time_zone }
    }

    /// The windows that lack a calendar or need a new one, each with its time zone.
    pub fn due_calendars(&self) -> Vec<(&'a Object, &'a Window, &'a str)> {
        let (state, tenant) = (self.state, self.tenant);
        let sites =
            state.objects_of(tenant, ObjectKind::Site).filter(|_| !self.by_place.is_empty());
        let zones = sites
            .filter_map(|row| state.site(tenant, &row.meta.name))
            .map(|site| site.time_zone.as_str());
        let everywhere: BTreeSet<&str> = zones.chain([""]).collect();
        let mut due = Vec::new();
        for &(row, window) in self.by_place.values().flatten() {
            let of_host = |host| {
                self.zone(window, state.host(tenant, host).and_then(|row| row.site.as_ref()))
            };
            let zones = match &window.place {
                _ if !window.time_zone.is_empty() => BTreeSet::from([window.time_zone.as_str()]),
                WindowScope::Tenant | WindowScope::Region(_) => everywhere.clone(),
                WindowScope::Site(site) => [self.zone(window, Some(site))].into(),
                WindowScope::Host(host) => [of_host(host)].into(),
                WindowScope::Cluster(name) => state
                    .cluster(tenant, name)
                    .into_iter()
                    .flat_map(|row| &row.spec.members)
                    .map(of_host)
                    .chain([""])
                    .collect(),
            };
            let zones = zones.into_iter().filter(|zone| {
                row.calendars.get(*zone).is_none_or(|calendar| calendar.needs_renewal(self.now))
            });
            due.extend(zones.map(|zone| (row, window, zone)));
        }
        due
    }
}
