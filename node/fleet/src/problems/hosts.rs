//! Problems of hosts, and of clusters without contact.

use super::ProblemGroup;
use crate::{FleetView, counted, cut, health, rows::ListItem};
use api::v1::Health;
use model::{Component, Host, LogSink};
use node_core::rows::upgrade_command;
use std::collections::BTreeMap;

/// Clusters that lose contact this soon after each other probably have one cause, in ms.
const BURST_MS: u64 = 60_000;

pub(super) const FLAPPING: &str = "hosts/flapping";
pub(super) const OUTDATED: &str = "hosts/outdated";

/// The id of a problem that agents report. That of a log sink is whole, because its cause follows a name of any length.
pub(super) fn reported_id(text: &str) -> String {
    let is_of_sink = text.starts_with(LogSink::PROBLEM_START);
    format!("hosts/{}", cut(text, if is_of_sink { text.len() } else { 60 }))
}

/// The detail that the first host gives for a reported problem, or else the name of the problem.
fn remedy(found: &ProblemGroup<'_>, name: &str) -> String {
    let Some(ListItem::Host(host)) = found.cases.first() else { return name.to_owned() };
    let mut all = host.facts.components.iter();
    match all.find(|own| own.kind == Component::PROBLEM && own.name == name) {
        Some(own) if !own.detail.is_empty() => format!("On {}: {}", host.meta.name, own.detail),
        _ => name.to_owned(),
    }
}

impl<'a> FleetView<'a> {
    /// One problem for each burst of lost clusters, one for all others, and one for clusters that never had contact.
    pub(super) fn of_lost_clusters(self) -> Vec<ProblemGroup<'a>> {
        let mut new = ProblemGroup::new("new".to_owned(), Health::Idle, self.now);
        let mut lost = Vec::new();
        for (cluster, reach) in self
            .clusters()
            .map(|cluster| (cluster, self.reach(cluster)))
            .filter(|(_, reach)| reach.connected == 0)
        {
            match reach.lost {
                0 => new.add(self, ListItem::Cluster(cluster), cluster.meta.created_at),
                _ => lost.push((reach.lost_at, cluster)),
            }
        }
        lost.sort_by_key(|(at, _)| *at);
        let (mut all, mut single) =
            (Vec::new(), ProblemGroup::new("lost".to_owned(), Health::Lost, self.now));
        for burst in lost.chunk_by(|one, next| next.0.since_ms(one.0) <= BURST_MS) {
            match burst {
                [(first, _), .., (last, _)] => {
                    let mut found =
                        ProblemGroup::new(format!("lost/{}", first.0), Health::Lost, *first);
                    burst
                        .iter()
                        .for_each(|(at, cluster)| found.add(self, ListItem::Cluster(cluster), *at));
                    found.title = format!(
                        "{} lost contact within {} s",
                        found.places(),
                        last.since_ms(*first).div_ceil(1_000).max(1)
                    );
                    all.push(found);
                }
                _ => burst
                    .iter()
                    .for_each(|(at, cluster)| single.add(self, ListItem::Cluster(cluster), *at)),
            }
        }
        single.title = format!(
            "{} {} out of contact",
            single.places(),
            if single.cases.len() == 1 { "is" } else { "are" }
        );
        all.push(single);
        all.iter_mut().for_each(|found| {
            found.text = "Check power, network and agent at the site. Pending updates follow when the hosts return.".to_owned();
            let mut hosts = found.cases.iter().take(1).filter_map(|item| match item {
                ListItem::Cluster(row) => Some(&row.spec.members),
                _ => None,
            }).flatten();
            if hosts.any(|host| self.state.volumes_on(self.tenant, host).next().is_some()) {
                found.text.push_str(" If a machine is dead, `muster host replace` restores its data.");
            }
        });
        (new.title, new.text) = (
            format!("No host has connected in {}", new.places()),
            "Start an agent, and add its host to the cluster.".to_owned(),
        );
        let thefts = self.state.thefts(self.tenant).into_iter().flat_map(|all| &all.hosts);
        let mut emptied = thefts.filter(|(host, theft)| {
            self.state.host(self.tenant, host).is_some_and(|row| {
                row.state == model::HostState::Untrusted && row.replaced.is_none()
            }) && theft.cluster.as_ref().is_some_and(|cluster| new.clusters.contains(cluster))
        });
        if let Some((host, _)) = emptied.next() {
            new.title = format!("No trusted host is in {}", new.places());
            new.text = format!(
                "`muster host replace {host}` gives that host and its backups to a new machine."
            );
        }
        all.into_iter().chain([new]).filter(|found| !found.cases.is_empty()).collect()
    }

    /// The problems that agents report.
    pub(super) fn of_hosts(self) -> Vec<ProblemGroup<'a>> {
        let mut groups = BTreeMap::new();
        for host in self.hosts() {
            let item = ListItem::Host(host);
            for text in health::reported(host) {
                let found = groups.entry(text).or_insert_with(|| {
                    ProblemGroup::new(reported_id(text), Health::Degraded, self.now)
                });
                found.add(self, item, item.since(self));
            }
        }
        let titled = |(text, found): (&str, ProblemGroup<'a>)| {
            let (hosts, reports) = match found.cases[..] {
                [one] => (format!("Host {}", one.name()), "reports"),
                _ => (counted(found.cases.len(), "host"), "report"),
            };
            let title = match text.strip_prefix("its ").filter(|_| found.cases.len() > 1) {
                _ if text.starts_with(LogSink::PROBLEM_START) => {
                    format!("{hosts} cannot send to {text}")
                }
                Some(rest) => format!("{hosts} {reports} that their {rest}"),
                None => format!("{hosts} {reports} that {text}"),
            };
            ProblemGroup { title, text: remedy(&found, text), is_dated: false, ..found }
        };
        groups.into_iter().map(titled).collect()
    }

    /// The hosts whose agents get no orders. Control does not know which of them allow an upgrade.
    pub(super) fn of_outdated_agents(self) -> Option<ProblemGroup<'a>> {
        let mut found = ProblemGroup::new(OUTDATED.to_owned(), Health::Degraded, self.now);
        for host in self.hosts().filter(|host| health::awaits_upgrade(host)) {
            found.add(self, ListItem::Host(host), self.now);
        }
        let first = found.cases.first()?.name();
        let (title, their, command) = match found.cases.len() {
            1 => (format!("Host {first} has an outdated agent"), "Its", upgrade_command(&first)),
            number => {
                (format!("{number} hosts have outdated agents"), "Their", upgrade_command("--all"))
            }
        };
        let text = format!(
            "{their} jobs keep running, but get no changes. Set the programs of this release with `muster control set-programs`, \
             and run `{command}`. Where an agent forbids that or does not know it, run a new install line from `muster host add` on the machine, or install the new package there."
        );
        Some(ProblemGroup { title, text, is_dated: false, ..found })
    }

    /// The hosts that keep losing contact, both during their outages and between them.
    pub(super) fn of_flapping_hosts(self) -> Option<ProblemGroup<'a>> {
        let mut found = ProblemGroup::new(FLAPPING.to_owned(), Health::Degraded, self.now);
        let flaps = |host: &&Host| host.outages.is_recurring(self.now) && !host.declared_lost;
        for host in self.hosts().filter(flaps) {
            found.add(self, ListItem::Host(host), host.outages.first_at);
        }
        let ListItem::Host(first) = *found.cases.first()? else { return None };
        let (name, count) = (&first.meta.name, first.outages.count);
        found.title = match found.cases.len() {
            1 => format!("Host {name} keeps losing contact"),
            number => format!("{number} hosts keep losing contact"),
        };
        found.text =
            format!("{name} has been out of contact {count} times. Check its link and its power.");
        Some(found)
    }

    /// The hosts whose jobs reserve more than their capacity. All these jobs keep running.
    pub(super) fn of_overcommitted_hosts(self) -> Option<ProblemGroup<'a>> {
        let mut found = ProblemGroup::new("hosts/overcommitted".to_owned(), Health::Idle, self.now);
        let mut reserved = self.state.usage_by_host(self.tenant).peekable();
        for host in self.hosts() {
            while reserved.next_if(|(name, _)| **name < host.meta.name).is_some() {}
            let own = reserved.next_if(|(name, _)| **name == host.meta.name);
            if own.is_some_and(|(_, own)| own.minus(host.capacity) != model::Resources::default()) {
                found.add(self, ListItem::Host(host), self.now);
            }
        }
        let first = found.cases.first()?.name();
        let title = match found.cases.len() {
            1 => format!("Jobs reserve more than host {first} has"),
            number => format!("Jobs reserve more than {number} hosts have"),
        };
        let text = format!(
            "They keep running, but may not fit again if they lose their place, nor may further jobs. Lower the reservations that `muster describe host {first}` lists."
        );
        Some(ProblemGroup { title, text, is_dated: false, ..found })
    }

    /// The hosts that have returned with an expired certificate.
    pub(super) fn of_expired_hosts(self) -> Option<ProblemGroup<'a>> {
        let mut found =
            ProblemGroup::new("approval/expired".to_owned(), Health::Degraded, self.now);
        for (host, since) in
            self.hosts().filter_map(|host| Some((host, host.awaits_readmission()?)))
        {
            found.add(self, ListItem::Host(host), since);
        }
        let first = found.cases.first()?.name();
        (found.title, found.text) = match found.cases.len() {
            1 => (
                format!("Host {first} is back with an expired certificate, and waits for approval"),
                format!(
                    "Run `muster host approve {first}`, or distrust the host if its machine was stolen."
                ),
            ),
            number => (
                format!(
                    "{number} hosts are back with an expired certificate, and wait for approval"
                ),
                format!(
                    "Distrust any whose machine was stolen. Then run `muster host approve {first}`, or `muster host approve --expired` for all."
                ),
            ),
        };
        Some(found)
    }

    /// The machines that cannot join until an operator approves them.
    pub(super) fn of_unapproved_hosts(self) -> Option<ProblemGroup<'a>> {
        let mut found = ProblemGroup::new("approval".to_owned(), Health::Degraded, self.now);
        for host in self.hosts().filter(|host| host.awaits_approval()) {
            found.add(self, ListItem::Host(host), host.meta.created_at);
        }
        let first = found.cases.first()?.name();
        found.title = match found.cases.len() {
            1 => format!("Host {first} waits for approval"),
            number => format!("{number} hosts wait for approval"),
        };
        let row = self.hosts().find(|host| first == host.meta.name.as_str())?;
        found.text = if row.is_forgotten() {
            format!(
                "Host {first} joined after the restored backup, and keeps its jobs. Jobs with new volumes wait for it. Check that it is still yours, and run `muster host approve {first}`; or delete the host, which stops them."
            )
        } else {
            // Any machine can ask for a name, so the operator needs more to tell which one has.
            let marks =
                row.marks_of_machine().map(|marks| format!(" ({marks})")).unwrap_or_default();
            format!(
                "Check the machine{marks}, and run `muster host approve {first}`; or delete the host."
            )
        };
        Some(found)
    }
}
