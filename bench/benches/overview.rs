//! The time for an overview of 10,000 sites whose jobs keep changing, for readers with and without limits.

use bench::{Fleet, FleetSize, must_name};
use model::{Command, Draft, Labels, Name, NarrowedState, Phase, RoleLimit, RoleLimits};
use node_fleet::{FleetFacts, FleetView};
use std::{collections::BTreeSet, hint::black_box, time::Duration};

const ROUNDS: usize = 20;
/// Jobs that change between two overviews.
const CHANGES: usize = 20;

/// All that a node keeps for a reader.
#[derive(Default)]
struct Reader {
    limits: Option<RoleLimits>,
    narrowed: Option<NarrowedState>,
    facts: Option<FleetFacts>,
    times: Vec<Duration>,
}

impl Reader {
    fn read(&mut self, fleet: &Fleet, changed: &BTreeSet<Name>) {
        let began = bench::thread_cpu_time().unwrap();
        if let Some(narrowed) = &mut self.narrowed {
            narrowed.follow(&fleet.state);
        } else if let Some(limits) = &self.limits {
            self.narrowed = Some(NarrowedState::new(&fleet.state, &fleet.tenant, limits));
        }
        let state = self.narrowed.as_ref().map_or(&fleet.state, NarrowedState::state);
        let view = FleetView::new(state, &fleet.tenant, state.globals.time);
        let kept = self.facts.take().map(|facts| facts.updated(view, changed));
        let facts = kept.unwrap_or_else(|| FleetFacts::of(view));
        black_box(FleetView { facts: Some(&facts), ..view }.summary(None));
        self.facts = Some(facts);
        self.times.push(bench::thread_cpu_time().unwrap().saturating_sub(began));
    }

    /// The first time, and the mean of the later ones, in ms.
    fn figures(&self) -> (f64, f64) {
        let later: Duration = self.times[1..].iter().sum();
        (self.times[0].as_secs_f64() * 1e3, later.as_secs_f64() * 1e3 / ROUNDS as f64)
    }
}

pub(crate) fn run() {
    let clusters = if bench::is_quick() { 20 } else { 10_000 };
    let mut fleet = Fleet::at_rest(FleetSize { clusters, hosts: 1, deployments: 1, partitions: 1 });
    for name in fleet.clusters().into_iter().take(10) {
        let (tenant, row) =
            (fleet.tenant.clone(), fleet.state.cluster(&fleet.tenant, &name).unwrap());
        let (mut labels, spec) = (row.meta.labels.clone(), row.spec.clone());
        labels.insert("franchise".to_owned(), "small".to_owned());
        let draft = Draft { name, labels, annotations: Default::default(), if_revision: None };
        fleet.apply(&Command::ApplyCluster { tenant, draft, spec });
    }
    let selector = |key: &str, value: &str| RoleLimit {
        selector: Labels::from([(key.to_owned(), value.to_owned())]).into(),
        ..RoleLimit::default()
    };
    let named = RoleLimit { deployments: [must_name("checkout-000")].into(), ..Default::default() };
    let mut readers = [
        ("no limit", None),
        ("a selector of 10 sites", Some(selector("franchise", "small"))),
        ("a selector of all sites", Some(selector("chain", "acme"))),
        ("a deployment on all sites", Some(named)),
    ]
    .map(|(title, limit)| {
        let limits = limit.map(|limit| RoleLimits::from_iter([limit]));
        (title, Reader { limits, ..Reader::default() })
    });
    for phase in [Phase::Failing, Phase::Running].into_iter().cycle().take(ROUNDS + 1) {
        let mut changed = BTreeSet::<Name>::new();
        for command in fleet.reports(CHANGES, phase) {
            if let Command::ReportJobs { items, .. } = &command {
                changed.extend(items.iter().map(|report| report.key.cluster.clone()));
            }
            fleet.apply(&command);
        }
        readers.iter_mut().for_each(|(_, reader)| reader.read(&fleet, &changed));
    }
    let whole = readers[0].1.figures().1;
    for (title, reader) in &readers {
        let (first, later) = reader.figures();
        let ratio = later / whole;
        println!(
            "overview/{clusters}, {title}: {later:.2} ms, ratio {ratio:.2}; first {first:.0} ms"
        );
    }
}
