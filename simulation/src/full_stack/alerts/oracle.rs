//! The oracle `alerts`: every lasting outage is announced once and in time, and resolved after its end.
//!
//! It compares the contacts of hosts with the messages that the receiver has accepted, and uses neither the product's
//! problems nor its rows of alerts. Times are those since the start of the run.

use model::{AlertSeverity, Contact, Host, State};
use node::{Alert, Message};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

const CLUSTERS: &str = "lost";
const HOSTS: &str = "hosts/lost";
/// Stands for all cases of a key, in an alert that does not name all of its own.
const ANY: &str = "*";

/// The key of an alert, and the name of a host or cluster.
type Case = (String, String);
/// The key of an alert, and the id of its incident.
type Incident = (String, String);

/// The hosts and clusters that are out of contact.
#[derive(Clone, Default)]
pub(super) struct Outages {
    /// Those that a person has to hear of.
    needed: BTreeSet<Case>,
    /// Those that may keep an incident firing, such as a host whose whole cluster has been lost since.
    lasting: BTreeSet<Case>,
}

impl Outages {
    pub(super) fn of(state: &State) -> Self {
        let is_lost = |host: &Host| matches!(host.contact, Contact::Lost { .. });
        let is_missed =
            |host: &Host| is_lost(host) && !host.declared_lost && host.meta.deletion.is_none();
        let (mut all, mut explained) = (Self::default(), BTreeSet::new());
        for ((tenant, name), cluster) in state.clusters.iter() {
            let members = &cluster.spec.members;
            let hosts = || members.iter().filter_map(|host| state.host(tenant, host));
            if !hosts().any(|host| matches!(host.contact, Contact::Connected { .. })) {
                let is_needed = hosts().any(is_missed) && cluster.meta.deletion.is_none();
                all.add(CLUSTERS, name.as_str(), is_needed);
                explained.extend(members);
            }
        }
        for ((_, name), host) in state.hosts.iter().filter(|(_, host)| is_lost(host)) {
            all.add(HOSTS, name.as_str(), is_missed(host) && !explained.contains(name));
        }
        all
    }

    fn add(&mut self, key: &str, name: &str, is_needed: bool) {
        self.needed.extend(is_needed.then(|| case(key, name)));
        self.lasting.extend([case(key, name), case(key, ANY)]);
    }
}

fn case(key: &str, name: &str) -> Case {
    (key.to_owned(), name.to_owned())
}

fn is_of_outages(key: &str) -> bool {
    key == CLUSTERS || key == HOSTS
}

/// The outages so far, and the receiver's knowledge of them.
#[derive(Default)]
pub(super) struct AlertOracle {
    /// Time limits count from here at the earliest.
    pub(super) disturbed_at: Duration,
    /// The last look, with its time.
    looked: (Duration, Outages),
    /// The total time for which each case has lasted.
    lasted: BTreeMap<Case, Duration>,
    /// The cases of each announcement since the last look.
    announced: Vec<Vec<Case>>,
    /// The outages that need an announcement, with their starts.
    began: BTreeMap<Case, Duration>,
    /// Those that have outlasted their time limit. Later disturbances excuse nothing.
    due: BTreeSet<Case>,
    /// The cases that each incident has named, with the last time at which they lasted.
    firing: BTreeMap<Incident, BTreeMap<Case, Duration>>,
    /// The critical incidents of hosts, with their first arrivals. A host enters and leaves them with the applications
    /// that its site lacks.
    lacking: BTreeMap<Incident, Duration>,
    messages: BTreeMap<String, Vec<Alert>>,
}

impl AlertOracle {
    /// Takes in a message that the receiver has accepted. Like a real receiver it ignores a repeated id.
    pub(super) fn receive(&mut self, message: &Message, now: Duration) -> Result<(), String> {
        match self.messages.insert(message.id.clone(), message.alerts.clone()) {
            Some(first) if first == message.alerts => Ok(()),
            Some(_) => Err(format!("message {} has two contents", message.id)),
            None => message.alerts.iter().try_for_each(|alert| self.take(alert, now)),
        }
    }

    fn take(&mut self, alert: &Alert, now: Duration) -> Result<(), String> {
        let key = &alert.key;
        let incident = (key.clone(), alert.incident.clone());
        if !alert.is_firing() {
            let unknown = || format!("{key} {} is resolved, and does not fire", alert.incident);
            let cases = self.firing.remove(&incident).ok_or_else(unknown)?;
            if self.lacking.remove(&incident).is_some() {
                // A host that is still away continues as a warning, which has its own time limit.
                let is_released = |other: &Case| {
                    cases.contains_key(other)
                        || other.0 == HOSTS && cases.contains_key(&case(HOSTS, ANY))
                };
                self.began.retain(|other, _| !is_released(other));
                self.due.retain(|other| !is_released(other));
            }
            return Ok(());
        }
        if key == HOSTS && alert.severity == AlertSeverity::Critical {
            self.lacking.entry(incident.clone()).or_insert(now);
        }
        let is_complete = alert.examples.len() >= alert.cases as usize;
        let names = alert.examples.iter().map(String::as_str).chain((!is_complete).then_some(ANY));
        let cases: Vec<Case> = names.map(|name| case(key, name)).collect();
        self.announced.extend(is_of_outages(key).then(|| cases.clone()));
        for named in cases {
            let mut others = self.firing.iter().filter(|(other, _)| {
                **other != incident
                    && !self.lacking.contains_key(*other)
                    && !self.lacking.contains_key(&incident)
            });
            if self.due.contains(&named) && others.any(|(_, cases)| cases.contains_key(&named)) {
                return Err(format!("the outage of {} has a second incident", named.1));
            }
            self.firing.entry(incident.clone()).or_default().insert(named, now);
        }
        self.firing.entry(incident).or_default();
        Ok(())
    }

    /// Judges the present: an announcement comes within the `times` after the start of an outage, and a resolution before
    /// their end. Returns the number of outages that have become due since the last look.
    pub(super) fn judge(
        &mut self,
        outages: Outages,
        now: Duration,
        times: Range<Duration>,
    ) -> Result<u64, String> {
        let (looked_at, before) = std::mem::replace(&mut self.looked, (now, outages));
        let (outages, limit) = (&self.looked.1, times.end);
        for case in outages.lasting.union(&before.lasting) {
            *self.lasted.entry(case.clone()).or_default() += now - looked_at;
        }
        let has_lasted =
            |case: &Case| self.lasted.get(case).copied().unwrap_or_default() >= times.start;
        if let Some(cases) = self.announced.drain(..).find(|cases| !cases.iter().any(has_lasted)) {
            return Err(format!("none of {cases:?} has lasted long enough for its announcement"));
        }
        let disturbed_at = self.disturbed_at;
        let is_late = |since: Duration| now > since.max(disturbed_at) + limit;
        self.began.retain(|case, _| outages.needed.contains(case));
        self.due.retain(|case| outages.needed.contains(case));
        let mut newly_due = 0;
        for case in &outages.needed {
            if is_late(*self.began.entry(case.clone()).or_insert(now)) {
                newly_due += u64::from(self.due.insert(case.clone()));
            }
        }
        for ((key, id), cases) in &mut self.firing {
            cases.retain(|case, lasted_at| {
                if outages.lasting.contains(case) {
                    *lasted_at = now;
                }
                !is_late(*lasted_at)
            });
            if cases.is_empty() && is_of_outages(key) {
                return Err(format!("{key} {id} still fires {limit:?} after its outages ended"));
            }
        }
        self.check_critical(is_late)?;
        let is_named = |case: &Case| self.firing.values().any(|cases| cases.contains_key(case));
        match self.due.iter().find(|due| !is_named(due) && !is_named(&case(&due.0, ANY))) {
            Some((key, name)) => {
                Err(format!("{name} is out of contact for {limit:?}, and no firing {key} names it"))
            }
            None => Ok(newly_due),
        }
    }

    /// A host can leave a critical incident unannounced, and begin another. But if all hosts have done so, the first
    /// incident has ended, and its resolution is late.
    fn check_critical(&self, is_late: impl Fn(Duration) -> bool) -> Result<(), String> {
        let mut seen: BTreeSet<Vec<&str>> = BTreeSet::new();
        for (incident, arrived_at) in &self.lacking {
            let Some(cases) = self.firing.get(incident) else { continue };
            let hosts: Vec<&str> = cases.keys().map(|case| case.1.as_str()).collect();
            if is_late(*arrived_at) && !hosts.contains(&ANY) && !seen.insert(hosts.clone()) {
                return Err(format!("the outage of {hosts:?} has a second critical incident"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::name;
    use model::{AlertHealth, Timestamp};

    const LIMIT: Duration = Duration::from_secs(30);

    /// Plays steps that are a limit and a second apart: `out`, `back`, `failover`, `fire ID` and `resolve ID`.
    fn verdict(steps: &[&str]) -> Result<(), String> {
        let (mut oracle, mut outages) = (AlertOracle::default(), Outages::default());
        for (number, step) in (1..).zip(steps) {
            let now = (LIMIT + Duration::from_secs(1)) * number;
            match step.split_once(' ') {
                Some((verb, incident)) => {
                    let alert = Alert {
                        incident: incident.to_owned(),
                        examples: vec!["oslo".to_owned()],
                        ended_at: (verb == "resolve").then_some(Timestamp(1)),
                        ..Alert::new(CLUSTERS, AlertHealth::Lost, Timestamp(0))
                    };
                    let (id, tenant, notifier) = (number.to_string(), name("acme"), name("ops"));
                    oracle.receive(&Message { id, tenant, notifier, alerts: vec![alert] }, now)?;
                }
                None if *step == "out" => outages.add(CLUSTERS, "oslo", true),
                None if *step == "back" => outages = Outages::default(),
                None => oracle.disturbed_at = now,
            }
            oracle.judge(outages.clone(), now, LIMIT / 3..LIMIT)?;
        }
        Ok(())
    }

    #[test]
    fn a_host_may_change_its_severity_and_has_to_be_announced_again() {
        let (mut oracle, mut outages) = (AlertOracle::default(), Outages::default());
        outages.add(HOSTS, "h1", true);
        let alert = |incident: &str, severity| Alert {
            incident: incident.to_owned(),
            examples: vec!["h1".to_owned()],
            severity,
            ..Alert::new(HOSTS, AlertHealth::Failing, Timestamp(0))
        };
        let critical = alert("a", AlertSeverity::Critical);
        let times = || Duration::ZERO..LIMIT;
        oracle.judge(outages.clone(), LIMIT, times()).unwrap();
        oracle.take(&critical, LIMIT).unwrap();
        assert_eq!(oracle.judge(outages.clone(), LIMIT * 3, times()), Ok(1));
        oracle.take(&alert("b", AlertSeverity::Warning), LIMIT * 3).unwrap();
        assert!(oracle.take(&alert("c", AlertSeverity::Warning), LIMIT * 3).is_err());
        let ended_at = Some(Timestamp(1));
        oracle.take(&Alert { ended_at, ..alert("b", AlertSeverity::Warning) }, LIMIT * 3).unwrap();
        oracle.take(&Alert { ended_at, ..critical }, LIMIT * 3).unwrap();
        assert_eq!(oracle.judge(outages.clone(), LIMIT * 4, times()), Ok(0));
        assert!(oracle.judge(outages, LIMIT * 6, times()).is_err());
    }

    #[test]
    fn a_second_critical_incident_needs_the_end_of_the_first_or_another_host_in_it() {
        let judged = |first: &[&str], is_resolved: bool| {
            let (mut oracle, mut outages) = (AlertOracle::default(), Outages::default());
            for host in first {
                outages.add(HOSTS, host, true);
            }
            let alert = |incident: &str, hosts: &[&str]| Alert {
                incident: incident.to_owned(),
                examples: hosts.iter().map(|host| (*host).to_owned()).collect(),
                severity: AlertSeverity::Critical,
                ..Alert::new(HOSTS, AlertHealth::Failing, Timestamp(0))
            };
            oracle.take(&alert("a", first), LIMIT).unwrap();
            oracle.take(&alert("b", &["h1"]), LIMIT * 3).unwrap();
            oracle.judge(outages.clone(), LIMIT * 3, Duration::ZERO..LIMIT).unwrap();
            if is_resolved {
                let ended = Alert { ended_at: Some(Timestamp(1)), ..alert("a", first) };
                oracle.take(&ended, LIMIT * 3).unwrap();
            }
            oracle.judge(outages, LIMIT * 5, Duration::ZERO..LIMIT)
        };
        assert!(judged(&["h1"], false).unwrap_err().contains("a second critical incident"));
        judged(&["h1"], true).unwrap();
        judged(&["h1", "h2"], false).unwrap();
    }

    #[test]
    fn each_rule_has_its_violation() {
        assert_eq!(verdict(&["out", "failover", "fire a", "failover", "out"]), Ok(()));
        let wrong: [(&[&str], &str); 6] = [
            (&["fire a"], "long enough"),
            (&["out", "out"], "no firing lost names it"),
            (&["out", "fire a", "resolve a"], "no firing lost names it"),
            (&["out", "fire a", "fire b"], "a second incident"),
            (&["out", "fire a", "back"], "still fires"),
            (&["out", "fire a", "resolve b"], "does not fire"),
        ];
        for (steps, expected) in wrong {
            let found = verdict(steps).unwrap_err();
            assert!(found.contains(expected), "{steps:?}: {found}");
        }
    }
}
