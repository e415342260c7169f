//! The store that keeps only the journal: the migration to it, and starts from snapshot and log.

use super::{
    feature_level::{announce, until_level},
    power::{flip_a_bit, snapshots},
    test_cluster::{
        DIR, TestCluster, apply_tenant, config, has_tenant, peer, proposal, soon, tenant,
    },
};
use crate::{
    JournalRow, Ledger, LedgerConfig, LedgerReport, StartError, state::state_store::tests::make_old,
};
use futures::future::join_all;
use model::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN, NodeId, Revision, State};
use std::{path::Path, time::Duration};
use storage::{
    Kv, Remedy,
    disk::simulated::{CrashLoss, InjectedFault},
    keyspace::KeyPrefix,
    kv::{self, KvFactory},
};
use tokio::time::timeout;

const ONE: NodeId = NodeId(1);
/// Virtual time in which a due checkpoint is finished.
const CHECKPOINT: Duration = Duration::from_millis(100);

/// A lone node of the release with this feature level.
async fn lone_node(level: u32, snapshot_every_rows: u64) -> TestCluster {
    let config = LedgerConfig {
        feature_level_max: level,
        log_keep_entries: 2,
        duty_ms: 20,
        snapshot_every_rows,
        ..config()
    };
    let cluster = Box::pin(TestCluster::start(1, config)).await;
    announce(&cluster, ONE, level).await;
    until_level(&cluster, level).await;
    cluster
}

/// Stops a node, and gives its store the rows of the state, as releases before 0.15 did.
pub(super) async fn stop_with_old_store(cluster: &mut TestCluster, id: NodeId) {
    let state = cluster.ledger(id).read(State::clone);
    cluster.ledger(id).inner_core().replica.store.write_tail().unwrap();
    cluster.crash(id, CrashLoss::Nothing).await;
    make_old(cluster.machines[&id].home.open().unwrap(), &state).await;
}

async fn add_tenants(cluster: &TestCluster, prefix: &str, tenants: usize) {
    let ledger = cluster.ledger(ONE);
    let names: Vec<_> = (0..tenants).map(|number| format!("{prefix}-{number}")).collect();
    join_all(names.iter().map(|name| apply_tenant(&ledger, name))).await;
}

async fn restart(cluster: &mut TestCluster, loss: CrashLoss) {
    cluster.crash(ONE, loss).await;
    Box::pin(cluster.boot(ONE)).await;
    cluster.wait_for_leader().await;
}

/// The hash of a node's state, and its journal.
fn shown(cluster: &TestCluster, id: NodeId) -> (u128, Vec<JournalRow>) {
    let ledger = cluster.ledger(id);
    (ledger.read(State::hash), ledger.journal(Revision(0), usize::MAX).unwrap())
}

/// The format of a stopped node's store, and its number of state rows.
pub(super) fn stored(cluster: &TestCluster, id: NodeId) -> (u32, usize) {
    let store = cluster.machines[&id].home.open().unwrap();
    let (from, to) = KeyPrefix::State.bounds();
    (kv::format_of(&store).unwrap(), store.range(&from, &to, usize::MAX).unwrap().len())
}

async fn inspect(cluster: &TestCluster) -> LedgerReport {
    let machine = &cluster.machines[&ONE];
    let store = machine.home.open().unwrap();
    let inspected = crate::inspect(&machine.disk, Path::new(DIR), Some((&store, Path::new("kv"))));
    Box::pin(inspected).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn new_node_starts_from_its_log_with_all_that_it_had_shown() {
    let mut cluster = lone_node(FEATURE_LEVEL_MAX, 20).await;
    add_tenants(&cluster, "first", 12).await;
    tokio::time::sleep(CHECKPOINT).await;
    assert_eq!(cluster.ledger(ONE).status().snapshot_index, None);
    let before = shown(&cluster, ONE);
    cluster.crash(ONE, CrashLoss::Nothing).await;
    assert_eq!(stored(&cluster, ONE), (2, 0));
    let store = inspect(&cluster).await.store.unwrap();
    assert_eq!((store.format, store.agrees_with_log, store.rows["Tenant"]), (2, Some(true), 12));
    cluster.boot(ONE).await;
    assert_eq!(shown(&cluster, ONE), before, "before any leader is elected");

    cluster.wait_for_leader().await;
    let last = before.1.last().unwrap().revision;
    let mut watch = cluster.ledger(ONE).watch(last).unwrap();
    add_tenants(&cluster, "second", 12).await;
    assert_eq!(watch.next().await.unwrap().unwrap().revision, last.next());
    tokio::time::sleep(CHECKPOINT).await;
    let snapshot = cluster.ledger(ONE).status().snapshot_index;
    assert!(snapshot.is_some(), "rows that changed before and after the restart add up");
}

#[tokio::test(start_paused = true)]
async fn quiet_node_takes_a_snapshot_that_a_busy_one_puts_off() {
    let cluster = lone_node(FEATURE_LEVEL_MAX, u64::MAX >> 1).await;
    let rows = crate::snapshot::trigger::rows_worth_a_snapshot(0, true);
    for round in 0..rows.div_ceil(100) {
        add_tenants(&cluster, &format!("round-{round}"), 100).await;
    }
    tokio::time::sleep(CHECKPOINT).await;
    assert_eq!(cluster.ledger(ONE).status().snapshot_index, None);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(cluster.ledger(ONE).status().snapshot_index.is_some());
}

#[tokio::test(start_paused = true)]
async fn power_cut_or_full_disk_at_any_write_of_the_migration_loses_nothing() {
    use CrashLoss::{Nothing, Prefix, Subset, Torn, Unsynced};
    let of_store = (0..10).flat_map(|writes| [(None, writes, Nothing), (None, writes, Unsynced)]);
    let losses = [Unsynced, Prefix, Torn, Subset, Nothing].into_iter().cycle();
    let of_disk = (1..=30).zip(losses).map(|(steps, loss)| (Some(steps), u64::MAX, loss));
    for (steps, writes, loss) in of_store.chain(of_disk) {
        let case = format!("{steps:?} steps, {writes} writes, {loss:?}");
        let mut cluster = lone_node(14, u64::MAX >> 1).await;
        add_tenants(&cluster, "old", 3).await;
        cluster.purge(ONE).await;
        tokio::time::sleep(CHECKPOINT).await;
        let (_, before) = shown(&cluster, ONE);
        stop_with_old_store(&mut cluster, ONE).await;
        // The rows in the store are the only good copy of the state.
        for path in snapshots(&cluster, ONE).await {
            flip_a_bit(&cluster, ONE, &path).await;
        }
        cluster.config.feature_level_max = FEATURE_LEVEL_MAX;
        cluster.machines[&ONE].home.fill_disk_after(writes);
        if let Some(steps) = steps {
            cluster.machines[&ONE].disk.inject(InjectedFault::PowerOffAfter(steps));
        }
        let mut acknowledged = false;
        if let Ok(Ok(())) = timeout(CHECKPOINT * 5, Box::pin(cluster.try_boot(ONE))).await {
            let answer =
                timeout(CHECKPOINT * 5, cluster.ledger(ONE).propose(proposal(tenant("new")))).await;
            acknowledged = matches!(answer, Ok(Ok(_)));
            tokio::time::sleep(CHECKPOINT).await;
        }
        restart(&mut cluster, loss).await;
        tokio::time::sleep(CHECKPOINT * 2).await;
        let (_, journal) = shown(&cluster, ONE);
        let state = cluster.ledger(ONE).read(State::clone);
        assert!(
            has_tenant(&state, "old-2") && (has_tenant(&state, "new") || !acknowledged),
            "{case}"
        );
        assert_eq!(state.globals.feature_level, FEATURE_LEVEL_MIN, "{case}");
        assert!(journal.starts_with(&before), "{case}");
        let revisions = journal.iter().map(|row| row.revision.0);
        assert!(revisions.eq(1..=state.globals.revision.0), "{case}");
        cluster.crash(ONE, Nothing).await;
        assert_eq!(stored(&cluster, ONE), (2, 0), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_newest_snapshot_costs_nothing_even_after_one_was_received() {
    let mut cluster = lone_node(FEATURE_LEVEL_MAX, u64::MAX >> 1).await;
    add_tenants(&cluster, "old", 5).await;
    cluster.purge(ONE).await;
    tokio::time::sleep(CHECKPOINT).await;
    let two = NodeId(2);
    cluster.add_machine(two).await;
    cluster.boot(two).await;
    cluster.ledger(ONE).add_node(two, peer(two), soon()).await.unwrap();
    add_tenants(&cluster, "new", 3).await;
    tokio::time::sleep(CHECKPOINT * 2).await;
    let before = [shown(&cluster, ONE), shown(&cluster, two)];
    for id in [ONE, two] {
        cluster.crash(id, CrashLoss::Nothing).await;
        assert_eq!(stored(&cluster, id), (2, 0));
    }
    for (id, before) in [ONE, two].into_iter().zip(before) {
        let newest = snapshots(&cluster, id).await.pop().unwrap();
        flip_a_bit(&cluster, id, &newest).await;
        cluster.boot(id).await;
        assert_eq!(shown(&cluster, id), before, "node {id}, without a majority");
        cluster.crash(id, CrashLoss::Nothing).await;
    }
    // The store does not replace the last snapshot.
    for path in snapshots(&cluster, ONE).await {
        flip_a_bit(&cluster, ONE, &path).await;
    }
    let refused = cluster.try_boot(ONE).await.unwrap_err();
    assert!(matches!(refused, StartError::LogLost { .. }), "{refused}");
    let report = inspect(&cluster).await;
    assert!(report.findings.iter().any(|finding| finding.remedy == Remedy::Rejoin));
    assert_eq!(report.store.unwrap().journal.map(|(oldest, _)| oldest), Some(1));
}

#[tokio::test(start_paused = true)]
async fn store_of_a_state_that_the_log_does_not_produce_is_rebuilt() {
    let mut cluster = lone_node(FEATURE_LEVEL_MAX, 1_000).await;
    apply_tenant(&cluster.ledger(ONE), "acme").await;
    cluster.ledger(ONE).corrupt_for_test();
    apply_tenant(&cluster.ledger(ONE), "beta").await;
    cluster.crash(ONE, CrashLoss::Nothing).await;
    assert_eq!(inspect(&cluster).await.store.unwrap().agrees_with_log, Some(false));
    cluster.boot(ONE).await;
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "acme") && has_tenant(&state, "beta"));
    let (_, journal) = shown(&cluster, ONE);
    assert_eq!(journal.last().unwrap().changes.len(), 1, "the removal is not in the journal");
}
