//! The fleet's infrastructure: where hosts are, when they may change, how they join, and work on the machines.

mod claim;
pub(crate) mod download_rate;
mod kubernetes;
mod kubernetes_version;
mod maintenance;
mod obstacle;
mod onboarding;
mod operation;
mod place;
mod programs;
mod restored;
pub(crate) mod serial;
mod steps;
pub(crate) mod waiting;
mod watch;
mod window;

pub use kubernetes::{InstalledKubernetes, KUBERNETES_REPOSITORY};
pub use kubernetes_version::{BadKubernetesVersion, KubernetesVersion};
pub use maintenance::{Maintenance, WindowWait};
pub use onboarding::{APPROVAL, CLAIM, JoinDecision, JoinRules, MachineId, SERIAL, UUID};
pub use operation::{HostAction, HostRun, HostRunState, Operation};
pub use place::{InheritedLabel, InheritedLabels, Proxy, Region, Site};
pub use programs::{HostPrograms, PROGRAMS_APPLICATION};
pub use restored::CertifiedMachine;
pub use serial::is_blank_mark;
pub use steps::OperationCounts;
pub(crate) use steps::{HostRunStep, is_recent, run_step};
pub use waiting::JoinRequest;
pub use watch::{RunCheck, USUAL_SOAK_MS};
pub use window::{Calendar, Calendars, Interval, Window, WindowScope, WindowTimes};

use crate::{Host, Name, Revision, State, Uid, state::counted::OrdSet, state::index::ScopedName};
use serde::{Deserialize, Serialize};

/// A command about windows, restarts, or the machines themselves. Appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields name the resources of each variant")]
pub enum InfrastructureCommand {
    /// Store the next times of a window's generation in one time zone.
    SetCalendar {
        tenant: Name,
        window: Uid,
        name: Name,
        generation: u64,
        zone: String,
        calendar: Calendar,
    },
    /// Let the present update of a deployment ignore windows and freezes.
    UpdateNow { tenant: Name, deployment: Name },
    /// Take the next steps of an operation.
    AdvanceOperation { tenant: Name, operation: Name },
    /// Queue an operation again on the hosts where it has failed or was skipped.
    RetryOperation { tenant: Name, operation: Name },
    /// An agent's report on the run that began at `run`.
    Report { tenant: Name, host: Name, run: Revision, state: HostRunState, text: String },
    /// Restart the jobs of a deployment in the versions that they run, whatever its update waits for.
    Restart { tenant: Name, deployment: Name, scope: crate::RestartScope, now: bool },
    /// An agent has written the routing table of this revision.
    ConfirmRoutes { tenant: Name, host: Name, revision: Revision },
    /// Name the programs that hosts get, or none.
    SetPrograms(Option<HostPrograms>),
    /// Restart one job at once, on its host and with the workload that it has.
    RestartJob(crate::JobKey),
    /// A machine with an expired certificate has proved this key. It waits for approval, unless it has one.
    RequestReadmission { tenant: Name, host: Name, agent_key: crate::Digest },
    /// Let a waiting machine join, or a host that waits with an expired certificate get a new one.
    ApproveHost {
        tenant: Name,
        host: Name,
        #[serde(default)]
        as_host: crate::Added<1896, Option<Name>>,
        #[serde(default)]
        site: crate::Added<1897, Option<Name>>,
    },
    /// Replace the jobs of a deployment that are newer than a restored backup by its spec, or stop them if it has none.
    AcceptBackup { tenant: Name, deployment: Name },
    /// Set the [lease of the fleet](crate::FleetLease). All leases from before the revision `ended` are over.
    SetLease { ttl_ms: u64, ended: Option<Revision> },
    /// Stop reporting the credentials that the stolen machine of a host knew.
    AcceptExposure { tenant: Name, host: Name },
    /// Send the later backups of a cluster to its next repository, as a theft does.
    RetireRepository { tenant: Name, cluster: Name },
    /// Approve the present wave of this generation's update. With `force` it need not be ready for that yet.
    Promote { tenant: Name, deployment: Name, generation: u64, force: bool },
    /// Pin one cluster of a deployment, or end its pin.
    Pin(crate::PinRequest),
    /// Turn on the tokens of a restored backup.
    ConfirmRestore,
    /// Remove the row of a waiting machine, if it has been silent for a day.
    ExpireWaiting { tenant: Name, host: Name },
}

/// Indexes of the hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HostIndex {
    /// (tenant, site, host).
    by_site: OrdSet<(Name, Name, Name)>,
    /// (tenant, key of a serial number, UUID or request to join, host). Below level 13 two hosts may get the same key.
    by_machine: OrdSet<(Name, String, Name)>,
    /// The newest run of each operation on each host: (tenant, operation, state, host).
    runs: OrdSet<(Name, Uid, HostRunState, Name)>,
    /// The freed ports: (tenant, cluster, revision, host).
    freed: OrdSet<(Name, Name, Revision, Name)>,
}

impl State {
    pub(crate) fn index_host(
        &mut self,
        (tenant, name): &ScopedName,
        before: Option<&Host>,
        after: Option<&Host>,
    ) {
        let indexed = |row: Option<&Host>| {
            let runs = row.into_iter().flat_map(Host::newest_runs).map(|run| (run.uid, run.state));
            let freed = row.into_iter().flat_map(|row| row.freed_ports.iter());
            let freed =
                freed.map(|port| (tenant.clone(), port.job.cluster.clone(), port.at, name.clone()));
            (
                row.and_then(|row| row.site.clone()),
                row.map(|row| {
                    [MachineId::of(&row.meta.annotations).index_keys(), row.request_keys()].concat()
                })
                .unwrap_or_default(),
                runs.collect::<Vec<_>>(),
                freed.collect::<Vec<_>>(),
            )
        };
        let (was, is) = (indexed(before), indexed(after));
        if was == is {
            return;
        }
        let index = std::sync::Arc::make_mut(&mut self.index.hosts);
        was.0
            .into_iter()
            .for_each(|site| _ = index.by_site.remove(&(tenant.clone(), site, name.clone())));
        was.1
            .into_iter()
            .for_each(|key| _ = index.by_machine.remove(&(tenant.clone(), key, name.clone())));
        was.2.into_iter().for_each(|(uid, state)| {
            _ = index.runs.remove(&(tenant.clone(), uid, state, name.clone()))
        });
        was.3.iter().for_each(|port| _ = index.freed.remove(port));
        index.freed.extend(is.3);
        index.by_site.extend(is.0.map(|site| (tenant.clone(), site, name.clone())));
        index.by_machine.extend(is.1.into_iter().map(|key| (tenant.clone(), key, name.clone())));
        index.runs.extend(
            is.2.into_iter().map(|(uid, state)| (tenant.clone(), uid, state, name.clone())),
        );
    }

    /// The revision at which the newest of a cluster's freed ports was given up.
    pub(crate) fn newest_freed_port(&self, tenant: &Name, cluster: &Name) -> Option<Revision> {
        let at = |revision| (tenant.clone(), cluster.clone(), Revision(revision), Name::first());
        self.index.hosts.freed.range(at(0)..at(u64::MAX)).next_back().map(|port| port.2)
    }

    /// The resources of one simple kind in a tenant, by name.
    pub fn objects_of<'a>(
        &'a self,
        tenant: &'a Name,
        kind: crate::ObjectKind,
    ) -> impl Iterator<Item = &'a crate::Object> {
        let rows = self.objects.range((tenant.clone(), kind, Name::first())..);
        rows.take_while(move |((of, own, _), _)| of == tenant && *own == kind).map(|(_, row)| row)
    }
}

fn invalid(field: &str, rule: &str) -> Result<(), crate::Rejection> {
    Err(crate::rejection::Code::ObjectField.reject(rule).at(format!("spec.{field}")))
}
