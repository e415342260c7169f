//! The cost of one change in a growing fleet: a host is cordoned, and the affected actors read the state.
//!
//! One node owns all clusters. Each cluster runs ten jobs, none of which has to move. So only the number of
//! actors that react and the data they read are measured. The ledger is in memory, so the disk does not
//! count.
//!
//! ```text
//! cargo bench -p muster-bench -- react
//! ```

use actors::{Actors, ActorsConfig};
use bench::{Fleet, FleetSize, ManualClock, cpu_time, host_name};
use consensus::{Ledger, MemoryLedger, Proposal};
use model::{Caller, Command, NodeId};
use std::time::Duration;
use tokio::{
    runtime::Builder,
    time::{Instant, sleep},
};

/// The initial time of the clock.
const NOW: u64 = 1_000_000;
/// Jobs of each cluster, all on one host.
const JOBS: u32 = 10;
/// Time for the actors to react to a change: several times the debounce of the actors above each other.
const LOOK: Duration = Duration::from_millis(50);

pub(crate) fn run() {
    let (sizes, changes): (&[usize], _) =
        if bench::is_quick() { (&[5], 2) } else { (&[100, 1_000, 10_000], 100) };
    println!(
        "{:>9} {:>9} {:>28} {:>28}",
        "clusters", "jobs", "first look, processor ms", "a change, processor ms"
    );
    for clusters in sizes {
        let shape = FleetSize { clusters: *clusters, hosts: 1, deployments: 1, partitions: JOBS };
        let fleet = Fleet::at_rest(shape);
        let jobs = fleet.state.jobs.len();
        let ledger = MemoryLedger::with_state(NodeId(1), ManualClock::new(NOW), fleet.state);
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let (first, change) = runtime.block_on(react(&ledger, *clusters, changes));
        println!("{clusters:>9} {jobs:>9} {:>28.1} {:>28.3}", ms(first), ms(change));
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.
}

async fn propose(ledger: &MemoryLedger, command: Command) {
    let deadline = Instant::now() + Duration::from_secs(60);
    let proposal = Proposal { command, caller: Caller::System, request_id: None, deadline };
    assert!(ledger.propose(proposal).await.unwrap().result.is_ok());
}

/// Processor time until all actors have run once, and for each change after that.
async fn react(ledger: &MemoryLedger, clusters: usize, changes: usize) -> (Duration, Duration) {
    let began = cpu_time().unwrap();
    let clock = ManualClock::new(NOW);
    let actors = Actors::start(ledger.clone(), clock, ActorsConfig::new()).await.unwrap();
    // Most actors of clusters end after their run, so they cannot be counted. Two statuses are those of root and tenant.
    let (mut before, mut statuses) = (Vec::new(), actors.statuses().all());
    while statuses.len() <= 2 || statuses != before {
        sleep(LOOK).await;
        before = std::mem::replace(&mut statuses, actors.statuses().all());
    }
    let first = cpu_time().unwrap() - began;
    let began = cpu_time().unwrap();
    for number in 0..changes {
        let host = host_name(number / 2 % clusters);
        let (tenant, cordoned) = (bench::must_name("acme"), number % 2 == 0);
        propose(
            ledger,
            Command::CordonHost {
                tenant,
                host,
                cordoned,
                drain: Default::default(),
                without_data: false.into(),
            },
        )
        .await;
        sleep(LOOK).await;
    }
    let each = (cpu_time().unwrap() - began) / u32::try_from(changes).unwrap();
    actors.stop().await;
    (first, each)
}
