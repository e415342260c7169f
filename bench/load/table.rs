//! The figures of fleets, and their table.

use std::collections::{BTreeMap, BTreeSet};

/// A row of the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measurement {
    Join,
    First,
    Deploy,
    Update,
    DeployCpu,
    UpdateCpu,
    Downloaded,
    Saved,
    Repeated,
    Samples,
    Read,
    Get,
    Status,
    Overview,
    RestCpu,
    OverviewCpu,
    RestMemory,
    Measured,
    Traffic,
    TrafficUp,
    TrafficDown,
    MeteredTraffic,
    Broken,
    Lapses,
    Reconnect,
    ReconnectLapses,
    Stopped,
    ReconnectRead,
    Elections,
    Losses,
    Memory,
    Restart,
    RestartLosses,
    RestartLapses,
    RestartStopped,
    Restarted,
}

impl Measurement {
    /// Its title, and its digits after the point.
    pub(crate) fn title(self) -> (&'static str, usize) {
        match self {
            Self::Join => ("all hosts join, s", 0),
            Self::First => ("one deployment reaches all sites, s", 1),
            Self::Deploy => ("all deployments have been healthy for 10 s, s", 0),
            Self::Update => ("the same after an update of all, s", 0),
            Self::DeployCpu => ("control CPU per job for the deploy, ms", 1),
            Self::UpdateCpu => ("control CPU per job for the update, ms", 1),
            Self::Downloaded => ("image: downloaded by each site, MB", 1),
            Self::Saved => ("image: bytes of its zip that a site saves, %", 0),
            Self::Repeated => ("`deploy` commands that failed and were repeated", 0),
            Self::Samples => ("rollouts: reads of each kind", 0),
            Self::Read => ("rollouts: median of all reads, ms", 0),
            Self::Get => ("rollouts: p99 of `get deployments`, ms", 0),
            Self::Status => ("rollouts: p99 of `status`, ms", 0),
            Self::Overview => ("rollouts: p99 of the overview, ms", 0),
            Self::RestCpu => ("at rest: control CPU, % of a core", 0),
            Self::OverviewCpu => ("at rest: control CPU for an overview, ms", 0),
            Self::RestMemory => ("at rest: memory of all three nodes, MiB", 0),
            Self::Measured => ("at rest: hosts whose usage the nodes know", 0),
            Self::Traffic => ("at rest: traffic per host and month, MB", 1),
            Self::TrafficUp => ("at rest: of that from the host, MB", 1),
            Self::TrafficDown => ("at rest: of that to the host, MB", 1),
            Self::MeteredTraffic => ("at rest: traffic per metered host and month, MB", 1),
            Self::Broken => ("from join to rest: sessions that broke", 0),
            Self::Lapses => ("from join to rest: leases that ran out", 0),
            Self::Reconnect => ("all agents reconnect: steady after, s", 1),
            Self::ReconnectLapses => ("all agents reconnect: leases that ran out", 0),
            Self::Stopped => ("all agents reconnect: `stop` jobs that ended", 0),
            Self::ReconnectRead => ("all agents reconnect: slowest `get deployments`, s", 1),
            Self::Elections => ("from join to reconnect: elections", 0),
            Self::Losses => ("from join to reconnect: hosts declared lost", 0),
            Self::Memory => ("from join to reconnect: peak memory of a node, MiB", 0),
            Self::Restart => ("all control nodes restart: steady after, s", 1),
            Self::RestartLosses => ("all control nodes restart: hosts declared lost", 0),
            Self::RestartLapses => ("all control nodes restart: leases that ran out", 0),
            Self::RestartStopped => ("all control nodes restart: `stop` jobs that ended", 0),
            Self::Restarted => ("other jobs started again", 0),
        }
    }
}

/// The figures of one fleet.
pub(crate) struct FleetResults {
    pub(crate) sites: u32,
    pub(crate) values: BTreeMap<Measurement, f64>,
}

impl FleetResults {
    pub(crate) fn new(sites: u32) -> Self {
        Self { sites, values: BTreeMap::new() }
    }

    /// Keeps a figure, and shows it at once: a large fleet takes minutes. Of several rounds the largest one counts.
    pub(crate) fn note(&mut self, figure: Measurement, value: f64) {
        let (title, digits) = figure.title();
        eprintln!("{value:>8.digits$}  {title}");
        self.values.entry(figure).and_modify(|kept| *kept = kept.max(value)).or_insert(value);
    }
}

/// A Markdown table with a column for each fleet. A figure that a fleet did not reach is `-`.
pub(crate) fn of(fleets: &[FleetResults]) -> String {
    let line = |title: &str, cell: &dyn Fn(&FleetResults) -> String| {
        format!("| {title} | {} |\n", fleets.iter().map(cell).collect::<Vec<_>>().join(" | "))
    };
    let mut table = line("sites", &|fleet| fleet.sites.to_string());
    table += &format!("|---|{}\n", "---|".repeat(fleets.len()));
    for figure in fleets.iter().flat_map(|fleet| fleet.values.keys()).collect::<BTreeSet<_>>() {
        let (title, digits) = figure.title();
        table += &line(title, &|fleet| {
            fleet.values.get(figure).map_or("-".to_owned(), |value| format!("{value:.digits$}"))
        });
    }
    table
}
