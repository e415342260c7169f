//! A small state for decoded commands, and the checks after them.

use model::{
    Application, ApplyResult, Caller, ClusterSpec, Command, DeploymentSpec, Digest, Draft,
    DriverKind, HostProfile, Name, NodeId, OnDisconnect, Outcome, Phase, Report, Resources, Role,
    Scope, Stamp, State, Targets, Timestamp, TokenKind, Value, invariants,
};
use std::{collections::BTreeMap, sync::LazyLock};

/// Time of the fleet's commands, in Unix ms.
pub(super) const NOW_MS: u64 = 1_800_000_000_000;

/// One tenant with two hosts and a running deployment.
static FLEET: LazyLock<State> = LazyLock::new(|| {
    let mut state = State::default();
    commands().iter().for_each(|command| put(&mut state, command));
    let tenant = name("acme");
    let planned = planner::plan_tenant(&state, &tenant, Timestamp(NOW_MS)).commands;
    planned.iter().for_each(|command| put(&mut state, command));
    let placed = planner::place(&state, &tenant, &name("north")).commands;
    placed.iter().for_each(|command| put(&mut state, command));
    for reports in reports(&state) {
        put(&mut state, &reports);
    }
    assert!(!state.jobs.is_empty(), "something runs");
    state
});

/// A copy of the fleet's state.
pub(super) fn fleet() -> State {
    FLEET.clone()
}

/// Decides a command on a copy of the fleet's state, and plans on the result.
///
/// # Panics
/// An invariant of the state is broken.
pub(super) fn decide(caller: Caller, command: &Command) -> ApplyResult {
    let mut state = fleet();
    let before = state.hash();
    let applied = state.apply(&stamp(caller), command);
    let broken = invariants::check(&state);
    assert!(broken.is_empty(), "{broken:?} after {command:?}");
    if applied.outcome.result.is_err() {
        state.globals = FLEET.globals.clone();
        assert_eq!(state.hash(), before, "a refusal changes nothing: {command:?}");
        return applied;
    }
    let now = Timestamp(NOW_MS + 60_000);
    for (tenant, _) in state.tenants.iter() {
        planner::plan_tenant(&state, tenant, now);
    }
    for ((tenant, cluster), _) in state.clusters.iter() {
        planner::plan_cluster(&state, tenant, cluster);
    }
    applied
}

/// The commands that create the fleet, as users and agents send them.
pub(super) fn commands() -> Vec<Command> {
    let tenant = name("acme");
    let application = application();
    let image = application.artifacts[&name("main")];
    let (host, profile) = (name("edge-1"), Box::new(profile()));
    let mut commands = vec![
        Command::ApplyNode {
            id: NodeId(1),
            peer_addr: "127.0.0.1:7401".to_owned(),
            client_addr: "127.0.0.1:7400".to_owned(),
            feature_level_max: model::FEATURE_LEVEL_MAX,
        },
        Command::ApplyTenant { draft: draft("acme"), display_name: "Acme".to_owned() },
    ];
    for host in ["edge-1", "edge-2"] {
        let (draft, zone) = (draft(host), Some(name("hall")));
        let (tenant, host, profile) = (tenant.clone(), name(host), profile.clone());
        let (node, agent_key) = (NodeId(1), Digest([1; 32]));
        commands.push(Command::ApplyHost { tenant: tenant.clone(), draft, site: None, zone });
        commands.push(Command::ConnectHost { tenant, host, node, agent_key, profile });
    }
    commands.extend([
        Command::ApplyCluster {
            tenant: tenant.clone(),
            draft: draft("north"),
            spec: ClusterSpec {
                environment: Some(name("production")),
                members: [host, name("edge-2")].into(),
                ..Default::default()
            },
        },
        Command::RegisterImage {
            tenant: tenant.clone(),
            digest: image,
            size_bytes: 4 << 20,
            application: Box::new(application.clone()),
            parts: Default::default(),
        },
        Command::ApplyPackage {
            catalog: Default::default(),
            tenant: tenant.clone(),
            draft: draft("shop"),
            version: "1.0".to_owned(),
            applications: vec![application],
        },
        Command::ApplyDeployment { tenant, draft: draft("shop"), spec: Box::new(deployment()) },
        Command::bind_role(name("root"), Scope::Cluster, Role::Admin),
        Command::CreateToken {
            id: name("join"),
            kind: TokenKind::Agent { rules: Default::default(), tenant: name("acme") },
            secret_hash: "ab".repeat(32),
            expires_at: Timestamp(NOW_MS + 3_600_000),
            uses: 2,
        },
    ]);
    commands
}

/// The reports of the fleet's agents: everything runs.
pub(super) fn reports(state: &State) -> Vec<Command> {
    let tenant = name("acme");
    let hosts = [name("edge-1"), name("edge-2")].into_iter();
    hosts
        .map(|host| {
            let items = state.jobs_on(&tenant, &host).filter_map(|(key, job)| {
                let copy = job.placements.last()?;
                Some(Report {
                    key: key.clone(),
                    assignment: copy.assignment,
                    order: copy.scheduled.revision,
                    phase: Phase::Running,
                    spec_revision: copy.scheduled.workload.spec_revision,
                    image: copy.scheduled.workload.image,
                    restarts: 0,
                    data_left_behind: false,
                    still_ready: false.into(),
                    ready_on_other_ports: false.into(),
                    download: None.into(),
                    completed: false.into(),
                    error: None,
                })
            });
            let items = items.collect();
            let first = state.next_report(&tenant, &host);
            Command::ReportJobs { tenant: tenant.clone(), host, first, items }
        })
        .collect()
}

fn put(state: &mut State, command: &Command) {
    // The machines report without having joined, which feature level 3 allows.
    let feature_level =
        if matches!(command, Command::ConnectHost { .. }) { 3 } else { model::FEATURE_LEVEL_MAX };
    let stamp = Stamp { feature_level, ..stamp(Caller::System) };
    let Outcome { result, .. } = state.apply(&stamp, command).outcome;
    assert!(result.is_ok(), "{result:?} of {command:?}");
}

fn stamp(caller: Caller) -> Stamp {
    Stamp {
        time: Timestamp(NOW_MS),
        feature_level: model::FEATURE_LEVEL_MAX,
        caller,
        request_id: None,
    }
}

/// The profile of the fleet's hosts.
pub(super) fn profile() -> HostProfile {
    HostProfile {
        capacity: Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 },
        drivers: [DriverKind::Exec].into(),
        fenced: true,
        ..HostProfile::default()
    }
}

fn application() -> Application {
    Application {
        name: name("web"),
        version: "1.0".to_owned(),
        driver: DriverKind::Exec,
        num_partitions: 2,
        artifacts: BTreeMap::from([(name("main"), Digest([7; 32]))]),
        limits: Resources { cpu_millis: 100, memory_bytes: 64 << 20 },
        on_disconnect: OnDisconnect::Stop,
        stop_grace_ms: 2_000,
        env: BTreeMap::from([("PORT".to_owned(), Value::Literal("8080".to_owned()))]),
        zones: Vec::new(),
        serving: Default::default(),
        process: Default::default(),
    }
}

fn deployment() -> DeploymentSpec {
    DeploymentSpec::new(name("shop"), "1.0".to_owned(), Targets::Clusters([name("north")].into()))
}

fn draft(text: &str) -> Draft {
    let labels = [("site".to_owned(), "hall-4".to_owned())].into_iter().collect();
    Draft { name: name(text), labels, annotations: BTreeMap::new(), if_revision: None }
}

pub(super) fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}
