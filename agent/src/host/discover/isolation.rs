//! Describes the isolation of jobs on this host, for people and scripts.

use guard::cgroup::{CgroupVersion, Cgroups, Controller};
use model::limits::FACT_MAX_BYTES;
use serde::{Deserialize, Serialize};

use crate::driver::{Capability, Containment, DriverKind};

/// Control group version that enforces each limit: `v1`, `v2` or `none`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CgroupVersions {
    /// Memory.
    pub memory: String,
    /// Processor time.
    pub cpu: String,
    /// Processes.
    pub pids: String,
}

impl CgroupVersions {
    /// Reads the versions from this machine's control groups.
    pub(super) fn of(cgroups: &Cgroups) -> Self {
        let version = |controller| match cgroups.version(controller) {
            Some(CgroupVersion::V1) => "v1".to_owned(),
            Some(CgroupVersion::V2) => "v2".to_owned(),
            None => "none".to_owned(),
        };
        Self {
            memory: version(Controller::Memory),
            cpu: version(Controller::Cpu),
            pids: version(Controller::Pids),
        }
    }
}

/// Describes a driver's containment and who enforces each limit, then the reason for each
/// shortfall. Control cuts a long fact, so the shortfalls that do not fit begin another line.
pub(super) fn lines(driver: &Capability, cgroups: &CgroupVersions) -> Vec<String> {
    let (given, sandbox) = (&driver.isolation, driver.kind == DriverKind::Wasm);
    let limit = |limited: bool, sandboxed: bool, version: &str| match (limited, sandboxed) {
        (false, _) => "none".to_owned(),
        (true, true) => "sandbox".to_owned(),
        (true, false) => format!("cgroup-{version}"),
    };
    let containment = match given.containment {
        Containment::ProcessGroup => "process-group",
        Containment::PidNamespace => "pid-namespace",
        Containment::Sandbox => "sandbox",
    };
    let mut text = format!(
        "containment={containment} memory={} cpu={} pids={}",
        limit(given.memory_limited, sandbox, &cgroups.memory),
        limit(given.cpu_limited, false, &cgroups.cpu),
        limit(given.pids_limited, sandbox, &cgroups.pids),
    );
    let mut lines = Vec::new();
    for shortfall in &given.shortfalls {
        let longer = format!("{text}; {shortfall}");
        if longer.len() <= FACT_MAX_BYTES {
            text = longer;
        } else {
            lines.push(std::mem::replace(&mut text, shortfall.clone()));
        }
    }
    lines.push(text);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::Isolation;
    use crate::host::discover::HostFacts;

    #[test]
    fn missing_limit_is_described() {
        let isolation = Isolation {
            containment: Containment::PidNamespace,
            cpu_limited: true,
            shortfalls: vec!["the memory limit is not enforced: no such controller".to_owned()],
            ..Isolation::default()
        };
        let sandboxed = Isolation {
            containment: Containment::Sandbox,
            memory_limited: true,
            pids_limited: true,
            ..Isolation::default()
        };
        let capability = |kind, isolation| Capability { kind, isolation, stop_jobs: true };
        let drivers =
            vec![capability(DriverKind::Exec, isolation), capability(DriverKind::Wasm, sandboxed)];
        let mut facts = HostFacts { drivers, ..HostFacts::default() };
        facts.cgroups =
            CgroupVersions { memory: "none".into(), cpu: "v1".into(), pids: "v1".into() };
        let described: Vec<_> = facts
            .components()
            .into_iter()
            .map(|(id, text)| format!("{} {id}: {text}", id.kind()))
            .collect();
        assert_eq!(
            described,
            [
                "isolation exec: containment=pid-namespace memory=none cpu=cgroup-v1 pids=none; \
                 the memory limit is not enforced: no such controller",
                "isolation wasm: containment=sandbox memory=sandbox cpu=none pids=sandbox",
            ]
        );
        // The host profile carries it to control.
        let profile = crate::host_agent::profile_of(&facts, crate::Capacity::default());
        let kinds: Vec<_> = profile.facts.components.iter().map(|c| c.kind.as_str()).collect();
        assert_eq!(kinds, ["isolation", "isolation"]);
    }

    #[test]
    fn no_shortfall_is_cut_off() {
        let shortfalls: Vec<_> = ["a", "b", "c"].map(|letter| letter.repeat(120)).into();
        let isolation = Isolation { shortfalls: shortfalls.clone(), ..Isolation::default() };
        let drivers = vec![Capability { kind: DriverKind::Exec, isolation, stop_jobs: true }];
        let facts = HostFacts { drivers, ..HostFacts::default() };
        let parts =
            crate::host_agent::profile_of(&facts, crate::Capacity::default()).facts.components;
        assert!(parts[0].name == "exec" && parts[0].detail.ends_with(&shortfalls[0]), "{parts:?}");
        assert_eq!((&*parts[1].name, &parts[1].detail), ("exec (2)", &shortfalls[1..].join("; ")));
    }
}
