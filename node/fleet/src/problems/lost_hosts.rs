//! Hosts that are out of contact while the rest of their site is not.

use super::{ProblemGroup, hosts::reported_id};
use crate::{
    FleetView, counted, cut,
    health::lacking::{Applications, listed},
    rows::ListItem,
};
use api::v1::Health;
use model::{Contact, Host};

/// The id of the problem of hosts without which a site lacks an application.
pub(super) const LACKING: &str = "hosts/lacking";
/// Most characters of a list of applications, so that the advice after it is not cut off.
const LIST_MAX: usize = 150;

const STOP_JOBS_WAIT: &str = "These jobs move after their stopAfter, or after 24 hours if the host \
    has not reported since a restore. Declare a host lost only if its machine is off.";
const REPLACE: &str =
    "If a host will not return, `muster host replace` restores its data on another machine.";

impl<'a> ProblemGroup<'a> {
    pub(super) fn is_of_lost_hosts(&self) -> bool {
        self.id == LACKING || self.id == "hosts/" || self.id == reported_id(STOP_JOBS_WAIT)
    }

    pub(super) fn hosts(&self) -> Vec<&'a Host> {
        let hosts = self.cases.iter().filter_map(|item| match *item {
            ListItem::Host(host) => Some(host),
            _ => None,
        });
        hosts.collect()
    }
}

impl<'a> FleetView<'a> {
    fn may_run_stop_jobs(self, host: &Host) -> bool {
        self.state.next_stop_wait(self.tenant, &host.meta.name).is_some()
    }

    /// One problem for the hosts whose sites lack an application, one for those with `stop` jobs, and one for the rest.
    pub(super) fn of_lost_hosts(self) -> Vec<ProblemGroup<'a>> {
        let mut lacking = ProblemGroup::new(LACKING.to_owned(), Health::Failing, self.now);
        let [mut waiting, mut others] = [STOP_JOBS_WAIT, ""]
            .map(|text| ProblemGroup::new(reported_id(text), Health::Degraded, self.now));
        for host in self.hosts().filter(|host| !host.declared_lost) {
            let Contact::Lost { since, .. } = host.contact else { continue };
            let item = ListItem::Host(host);
            let cluster = item.cluster(self).and_then(|name| self.state.cluster(self.tenant, name));
            if cluster.is_some_and(|cluster| self.reach(cluster).connected == 0) {
                continue;
            }
            let found = if !self.lacking_without(host).is_empty() {
                &mut lacking
            } else if self.may_run_stop_jobs(host) {
                &mut waiting
            } else {
                &mut others
            };
            found.add(self, item, since);
        }
        let all = [lacking, waiting, others].into_iter().filter(|found| !found.cases.is_empty());
        all.map(|found| self.with_missing_applications(found)).collect()
    }

    fn with_missing_applications(self, mut found: ProblemGroup<'a>) -> ProblemGroup<'a> {
        let hosts = found.hosts();
        let mut title = match hosts[..] {
            [host] => format!("Host {} is out of contact", host.meta.name),
            _ => format!("{} are out of contact", counted(hosts.len(), "host")),
        };
        let waits = hosts.iter().any(|host| self.may_run_stop_jobs(host));
        if waits {
            title.push_str(", and may still run stop jobs");
        }
        let advice = if waits { STOP_JOBS_WAIT } else { REPLACE };
        let mut missing = Applications::new();
        for host in hosts {
            let is_lacking = found.id == LACKING;
            missing.extend(if is_lacking {
                self.lacking_without(host)
            } else {
                self.lost_with(host)
            });
        }
        let names = cut(&listed(&missing), LIST_MAX);
        found.text = if found.id == LACKING {
            // A host that has left its cluster runs its jobs until they have moved.
            found.clusters.extend(missing.iter().map(|app| app.cluster));
            let lack = if found.clusters.len() == 1 { "lacks" } else { "lack" };
            title = format!("{title}; {} {lack} {names}", found.places());
            format!(
                "No replica of {names} is known to run. Jobs may still run on a host that has only lost its link to control. {advice}"
            )
        } else if missing.is_empty() {
            advice.to_owned()
        } else {
            format!("Other replicas of {names} still run. {advice}")
        };
        ProblemGroup { title, ..found }
    }
}
