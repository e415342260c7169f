//! Silences: cases that notifiers do not announce for a time.

use crate::{
    Added, INCIDENT_CASES_MAX, Labels, Name, Object, ObjectKind, ObjectSpec, Rejection, State,
    Timestamp, decide::check, rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A silence is deleted this long after its end or its last change, in ms.
const KEPT_MS: u64 = 7 * 24 * 3_600_000;
const SELECTOR_MAX: usize = 10;
const TEXT_MAX_BYTES: usize = 500;

/// A silence. A case has to match all fields that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Silence {
    /// The sites below a region.
    pub region: Option<Name>,
    /// A site.
    pub site: Option<Name>,
    /// A cluster.
    pub cluster: Option<Name>,
    /// A host.
    pub host: Option<Name>,
    /// A deployment.
    pub deployment: Option<Name>,
    /// Labels of the host, its cluster or the deployment.
    pub selector: Labels,
    /// The key of an alert, or its first parts; empty for any.
    pub alert: String,
    /// Whether it is meant for all alerts.
    pub all: bool,
    /// Its end.
    pub until: Option<Timestamp>,
    /// The window outside of which it is not in force.
    pub window: Option<Name>,
    /// For people.
    pub reason: String,
    /// The names of some cases of `alert`; empty for all.
    pub cases: Added<1618, BTreeSet<String>>,
}

/// Whether `key` is `first_parts`, or begins with them and a slash.
pub fn is_below_key(key: &str, first_parts: &str) -> bool {
    key.strip_prefix(first_parts).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Silence {
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let invalid = |field: &str, rule: &str| {
            Err(Code::ObjectField.reject(rule).at(format!("spec.{field}")))
        };
        let is_line =
            |text: &str| text.len() <= TEXT_MAX_BYTES && !text.chars().any(char::is_control);
        let names = [&self.region, &self.site, &self.cluster, &self.host, &self.deployment];
        let is_limited = names.iter().any(|name| name.is_some())
            || !self.selector.is_empty()
            || !self.alert.is_empty();
        if !self.cases.is_empty() && self.alert.is_empty() {
            return invalid("alert", "a silence of cases needs the key of their alert");
        }
        if self.cases.len() > INCIDENT_CASES_MAX {
            return Err(check::too_many("spec.cases", self.cases.len(), INCIDENT_CASES_MAX));
        }
        if !self.cases.iter().all(|name| is_line(name) && !name.is_empty()) {
            return invalid("cases", "the name of a case is one line, up to 500 bytes");
        }
        if is_limited == self.all {
            return invalid(
                "all",
                "a silence needs either all, or a region, site, cluster, host, deployment, selector or alert",
            );
        }
        if self.until.is_none() && self.window.is_none() {
            return invalid("until", "a silence needs an end or a window");
        }
        if self.reason.trim().is_empty() || !is_line(&self.reason) {
            return invalid("reason", "a silence needs a reason of one line, up to 500 bytes");
        }
        if !is_line(&self.alert) {
            return invalid("alert", "the key of an alert is one line, up to 500 bytes");
        }
        check::labels(&self.selector, "spec.selector", SELECTOR_MAX)
    }
}

impl State {
    /// The silences of a tenant, ended ones included.
    pub fn silences<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (&'a Object, &'a Silence)> {
        self.objects_of(tenant, ObjectKind::Silence).filter_map(|row| match &row.spec {
            ObjectSpec::Silence(silence) => Some((row, silence)),
            _ => None,
        })
    }

    /// The window of a silence.
    pub fn window_of(&self, tenant: &Name, silence: &Silence) -> Option<&Object> {
        self.objects.get(&(tenant.clone(), ObjectKind::Window, silence.window.clone()?))
    }

    /// The end of a silence, or that of its window's last time. `None` if its window is repeated for ever.
    pub fn silence_end(&self, tenant: &Name, silence: &Silence) -> Option<Timestamp> {
        let last_time = self.window_of(tenant, silence).and_then(|window| {
            let calendars = || window.calendars.values();
            let is_complete = calendars().next().is_some()
                && calendars().all(|calendar| calendar.known_until.is_none());
            let ends = calendars().flat_map(|calendar| &calendar.intervals).map(|time| time.end);
            is_complete.then(|| ends.max().unwrap_or(window.meta.updated_at))
        });
        [silence.until, last_time].into_iter().flatten().min()
    }

    /// The silences that are due for deletion.
    pub fn old_silences<'a>(
        &'a self,
        tenant: &'a Name,
        now: Timestamp,
    ) -> impl Iterator<Item = &'a Name> {
        self.silences(tenant).filter_map(move |(row, silence)| {
            let end = self.silence_end(tenant, silence)?.max(row.meta.updated_at);
            (now.since_ms(end) >= KEPT_MS).then_some(&row.meta.name)
        })
    }
}
