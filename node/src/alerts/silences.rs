//! Finds the silence or operation that keeps a case from being announced. Pure.

use model::{
    Host, Name, Object, ObjectKind, ObjectSpec, Silence, Timestamp, WindowScope, is_below_key,
};
use node_fleet::{FleetView, Place};

/// An operation silences a host for at most this time, in ms.
const OPERATION_MS: u64 = 3_600_000;

/// The reason why a case is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Silenced<'a> {
    /// The case has been silent without a break since this time, or longer.
    pub(super) since: Timestamp,
    /// A silence or an operation.
    pub(super) by: (ObjectKind, &'a Name),
}

/// The silences of a tenant that have not ended.
pub(super) struct Silences<'a> {
    view: FleetView<'a>,
    all: Vec<(&'a Object, &'a Silence)>,
}

impl<'a> Silences<'a> {
    pub(super) fn new(view: FleetView<'a>) -> Self {
        let all = view.state.silences(view.tenant);
        let all = all.filter(|(_, silence)| silence.until.is_none_or(|until| view.now < until));
        Self { view, all: all.collect() }
    }

    /// The silence of a case of the alert `key`. A case of a whole cluster is silent only if all its hosts are.
    pub(super) fn of(&self, key: &str, case: &str, place: &Place) -> Option<Silenced<'a>> {
        let hosts = self.view.hosts_at(place);
        if hosts.is_empty() {
            return self.on_host((key, case), place, None);
        }
        let each = hosts.into_iter().map(|host| self.on_host((key, case), place, Some(host)));
        each.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    fn on_host(
        &self,
        (key, case): (&str, &str),
        place: &Place,
        host: Option<&'a Host>,
    ) -> Option<Silenced<'a>> {
        let run = host.and_then(Host::present_run).filter(|run| {
            self.view.now.since_ms(run.since) < OPERATION_MS && !is_below_key(key, "operations")
        });
        let operation = run
            .map(|run| Silenced { since: run.since, by: (ObjectKind::Operation, &run.operation) });
        let silences = self.all.iter().filter_map(|&(row, silence)| {
            let is_named = silence.cases.is_empty() || silence.cases.contains(case);
            if !is_named || !self.matches(silence, key, (place, host)) {
                return None;
            }
            let opened_at = match silence.window {
                Some(_) => self.opened_at(silence, place, host)?,
                None => Timestamp(0),
            };
            let since = opened_at.max(row.meta.updated_at);
            Some(Silenced { since, by: (ObjectKind::Silence, &row.meta.name) })
        });
        silences.chain(operation).min()
    }

    fn matches(
        &self,
        silence: &Silence,
        key: &str,
        (place, host): (&Place, Option<&Host>),
    ) -> bool {
        let scopes = [
            silence.region.clone().map(WindowScope::Region),
            silence.site.clone().map(WindowScope::Site),
            silence.cluster.clone().map(WindowScope::Cluster),
            silence.host.clone().map(WindowScope::Host),
        ];
        let on_host = || Place { host: host.map(|host| host.meta.name.clone()), ..place.clone() };
        // Only admins can name an alert of the control plane, so a silence of all alerts leaves those out.
        ((silence.alert.is_empty() && !model::is_control_key(key))
            || is_below_key(key, &silence.alert))
            && (silence.deployment.is_none() || silence.deployment == place.deployment)
            && scopes.iter().flatten().all(|scope| self.is_within(scope, place, host))
            && self.view.has_labels(&on_host(), &silence.selector)
    }

    fn is_within(&self, scope: &WindowScope, place: &Place, host: Option<&Host>) -> bool {
        let site = host.and_then(|host| host.site.as_ref());
        match scope {
            WindowScope::Tenant => true,
            WindowScope::Region(name) => site.is_some_and(|site| {
                let above = self.view.state.ancestry(self.view.tenant, ObjectKind::Site, site);
                above.skip(1).any(|region| region.meta.name == *name)
            }),
            WindowScope::Site(name) => site == Some(name),
            WindowScope::Cluster(name) => place.cluster.as_ref() == Some(name),
            WindowScope::Host(name) => host.is_some_and(|host| host.meta.name == *name),
        }
    }

    /// The start of the present time of a silence's window, in the time zone of a host's site.
    fn opened_at(
        &self,
        silence: &Silence,
        place: &Place,
        host: Option<&Host>,
    ) -> Option<Timestamp> {
        let FleetView { state, tenant, now, .. } = self.view;
        let row = state.window_of(tenant, silence)?;
        let ObjectSpec::Window(window) = &row.spec else { return None };
        let site = host.and_then(|host| state.site(tenant, host.site.as_ref()?));
        let zone = site.filter(|_| window.time_zone.is_empty()).map(|site| &site.time_zone);
        let calendar = row.calendars.get(zone.unwrap_or(&window.time_zone))?;
        let time = calendar.intervals.iter().find(|time| (time.start..time.end).contains(&now))?;
        self.is_within(&window.place, place, host).then_some(time.start)
    }
}
