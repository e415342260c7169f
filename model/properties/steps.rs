//! A change in tiny steps keeps the invariants, and ends as it would have ended at once.

use super::{
    apply, check_step,
    generate::{RandomInput, application, draft, host, name, pick, spec, system},
    heal::heal,
    stage, throws,
};
use model::{
    Application, CatalogEntry, ClusterOverride, ClusterSpec, Command, DeploymentSpec, Draft,
    InfrastructureCommand, ObjectSpec, Override, Profile, Region, Requirement, Row, Site, State,
    Targets, Timestamp, Value,
};
use proptest::{prelude::*, test_runner::RngSeed};

/// Each has one host, at the site of the same name.
const CLUSTERS: [&str; 4] = ["north", "east", "south", "west"];
const REGIONS: [&str; 2] = ["coast", "inland"];
const DEPLOYMENTS: [&str; 2] = ["till", "cart"];

fn object(draft: Draft, spec: ObjectSpec) -> Command {
    Command::ApplyObject { tenant: name("acme"), draft, spec: Box::new(spec) }
}

/// `color` is 0 for none, 1 for blue and 2 for red.
fn region(own: &str, color: u32) -> Command {
    let parent = (own != "world").then(|| name("world"));
    object(draft(name(own), color), ObjectSpec::Region(Region { parent }))
}

fn site(own: &str, region: &str) -> Command {
    let spec = Site { region: Some(name(region)), ..Site::default() };
    object(draft(name(own), 0), ObjectSpec::Site(spec))
}

fn cluster(number: u32, color: u32) -> Command {
    let spec = ClusterSpec::of([host(number)].into());
    let draft = draft(name(pick(number, &CLUSTERS)), color);
    Command::ApplyCluster { tenant: name("acme"), draft, spec }
}

fn package(own: &str, version: &str, requires: Option<&str>) -> Command {
    let requirement = |package: &str| Requirement {
        package: name(package),
        version: "1".into(),
        profile: None,
        application: None,
    };
    let profile = Profile {
        name: name("plain"),
        display_name: String::new(),
        description: String::new(),
        overrides: Default::default(),
        parameters: Vec::new(),
        requires: requires.into_iter().map(requirement).collect(),
    };
    let application = Application {
        num_partitions: 1,
        zones: Vec::new(),
        serving: Default::default(),
        ..application(0)
    };
    Command::ApplyPackage {
        tenant: name("acme"),
        draft: draft(name(own), 0),
        version: version.into(),
        applications: vec![application],
        catalog: Box::new(CatalogEntry { profiles: vec![profile], ..Default::default() }).into(),
    }
}

fn deploy([a, b, c]: [u32; 3]) -> Command {
    let color = |color: &str| Targets::Selector([("color".into(), color.into())].into());
    let env = [("COLOR".to_owned(), Value::Literal("red".into()))].into();
    let on_red = ClusterOverride {
        clusters: color("red"),
        overrides: [(name("web"), Override { env, ..Override::default() })].into(),
        profile: Default::default(),
        parameters: Default::default(),
    };
    let all = Targets::Clusters(CLUSTERS.map(name).into());
    let spec = DeploymentSpec {
        package: name("app"),
        version: pick(b, &["1", "2", "3"]).into(),
        overrides: Default::default(),
        on_clusters: Vec::from_iter((b >> 4 & 1 == 0).then_some(on_red)).into(),
        targets: pick(b >> 6, &[color("blue"), color("red"), all.clone(), all]),
        ..*spec(c)
    };
    let draft = draft(name(pick(a, &DEPLOYMENTS)), 0);
    Command::ApplyDeployment { tenant: name("acme"), draft, spec: Box::new(spec) }
}

pub(crate) fn change([what, a, b, c]: [u32; 4]) -> Command {
    let (tenant, deployment) = (name("acme"), name(pick(a, &DEPLOYMENTS)));
    match what % 16 {
        0..5 => deploy([a, b, c]),
        5..8 => region(pick(a, &["world", "coast", "inland"]), b % 3),
        8 => site(pick(a, &CLUSTERS), pick(b, &REGIONS)),
        9 => cluster(a, b % 3),
        10 if c % 2 == 0 => {
            let (cluster, keep_releases) = (name(pick(a, &CLUSTERS)), false.into());
            Command::DeleteCluster { tenant, cluster, force: false, keep_releases }
        }
        10 => Command::DeleteDeployment { tenant, deployment, force: false },
        11 => Command::PauseRollout { tenant, deployment, paused: b % 2 == 0 },
        12 => {
            let scope = Default::default();
            let restart = InfrastructureCommand::Restart { tenant, deployment, scope, now: false };
            Command::Infrastructure(Box::new(restart))
        }
        _ => Command::AdvanceRollout { tenant, deployment },
    }
}

/// Four blue clusters on which `till` runs.
pub(crate) fn fleet() -> State {
    let (mut state, _) = stage();
    let mut all = vec![
        region("world", 1),
        region(REGIONS[0], 0),
        region(REGIONS[1], 0),
        package("db", "1", None),
        package("app", "1", None),
        package("app", "2", None),
        package("app", "3", Some("db")),
    ];
    for (own, number) in CLUSTERS.into_iter().zip(0_u32..) {
        let (tenant, draft) = (name("acme"), draft(host(number), 0));
        let host = Command::ApplyHost { tenant, draft, site: Some(name(own)), zone: None };
        all.extend([site(own, pick(number, &REGIONS)), host, cluster(number, 0)]);
    }
    all.push(deploy([0, 0, 1 << 21]));
    let time = state.globals.time;
    for command in all {
        let outcome = state.apply(&system(time.0), &command).outcome;
        assert!(outcome.result.is_ok(), "{command:?}: {outcome:?}");
    }
    heal(&mut state, time, &mut apply);
    state
}

/// Applies a command at the state's time, and returns the code of its rejection.
fn decide(state: &mut State, command: &Command, is_checked: bool) -> Option<String> {
    let (before, stamp) = (state.clone(), system(state.globals.time.0));
    let applied = state.apply(&stamp, command);
    if is_checked {
        check_step(&before, state, &stamp, command, &applied);
    }
    applied.outcome.result.err().map(|rejection| rejection.code)
}

fn wrapped(command: &Command, rows: u32) -> Command {
    Command::InSteps { rows, command: Box::new(command.clone()) }
}

/// Takes at most this many steps.
fn take_steps(state: &mut State, rows: u32, most: u32) {
    for _ in 0..most {
        let Some(step) = state.next_step(&name("acme"), rows) else { return };
        assert_eq!(decide(state, &step, true), None);
    }
}

/// The state without revisions and times, after rollouts have taken the steps that need no host.
fn contents(state: &State) -> Vec<String> {
    let mut state = state.clone();
    for deployment in DEPLOYMENTS.repeat(6) {
        let advance =
            Command::AdvanceRollout { tenant: name("acme"), deployment: name(deployment) };
        decide(&mut state, &advance, false);
    }
    let lines = state.rows().filter_map(|(key, row)| {
        let text = match (&key, row) {
            (_, Row::Host(row)) => format!("{:?} {}", row.inherited, row.status.text),
            (_, Row::Cluster(row)) => format!("{:?} {}", row.inherited, row.status.text),
            (_, Row::Deployment(row)) => {
                let restart = row.restart.as_ref().map(|restart| restart.wave);
                format!("{:?}", (&row.spec, row.state, row.counts, &row.status.text, restart))
            }
            (model::Key::DeploymentCluster(tenant, own, _), Row::DeploymentCluster(part)) => {
                let row =
                    state.deployment(tenant, own).filter(|row| row.meta.deletion.is_none())?;
                let turn = part.restart.as_ref().map(|own| own.turn);
                format!("{:?}", (part.targeted, row.spec_on(&part), part.state, part.counts, turn))
            }
            _ => return None,
        };
        Some(format!("{key}: {text}"))
    });
    lines.collect()
}

/// The part of the state that does not depend on when jobs and rollouts get their turns.
fn outline(state: &State) -> Vec<String> {
    let tenant = name("acme");
    let live = state.clusters.iter().filter(|(_, row)| row.meta.deletion.is_none());
    let mut lines: Vec<_> = live.map(|(at, row)| format!("{at:?} {:?}", row.inherited)).collect();
    for own in DEPLOYMENTS.map(name) {
        let row = state.deployment(&tenant, &own).filter(|row| row.meta.deletion.is_none());
        let parts = state.deployment_clusters_of(&tenant, &own).filter(|(_, part)| part.targeted);
        let targets: Vec<_> = parts.map(|(at, _)| &at.2).collect();
        lines.extend(row.map(|row| format!("{:?} on {targets:?}", row.spec)));
    }
    lines
}

/// Makes one change at once and in steps, with a second change or with the work of agents in the middle.
fn compare(state: &mut State, [what, a, b, c, d, e]: RandomInput) {
    let (first, second) = (change([what, a, b, c]), change([what >> 4, d, e, c]));
    let (rows, mode) = (1 + (what >> 8) % 3, (what >> 12) % 5);
    let first = if mode == 0 { Command::Batch(vec![first, second.clone()]) } else { first };
    // The step of a restart waits for the clusters of an update's step, so a second change may come between them.
    let restarts = state.deployments.iter().any(|(_, row)| row.restart.is_some());
    let may_reorder = restarts && matches!(first, Command::AdvanceRollout { .. });
    let mut whole = state.clone();
    assert_eq!(decide(state, &wrapped(&first, rows), true), decide(&mut whole, &first, false));
    take_steps(state, rows, (what >> 16) % 3);
    if mode == 1 {
        let is_pending = state.pending_work(&name("acme")).is_some();
        if is_pending && !matches!(second, Command::AdvanceRollout { .. }) {
            let code = decide(state, &wrapped(&second, rows), false);
            assert_eq!(code.as_deref(), Some("WORK_PENDING"));
        }
        assert_eq!(decide(state, &second, true), decide(&mut whole, &second, false), "{second:?}");
    } else if mode == 2 {
        let time = state.globals.time.plus_ms(11_000);
        heal(state, time, &mut apply);
    }
    take_steps(state, rows, 200);
    assert_eq!(state.pending_work(&name("acme")), None);
    assert_eq!(outline(state), outline(&whole), "{first:?}, then {second:?} in mode {mode}");
    if mode > 2 || mode == 1 && !may_reorder {
        assert_eq!(contents(state), contents(&whole), "{first:?}, then {second:?} in mode {mode}");
    }
}

/// Lets jobs follow their deployments, but leaves the steps of rollouts to the random changes.
pub(crate) fn run_jobs(state: &mut State) {
    let time = Timestamp(state.globals.time.0 + 11_000);
    heal(state, time, &mut |state: &mut State, stamp, command: Command| {
        if matches!(command, Command::AdvanceRollout { .. }) {
            0
        } else {
            apply(state, stamp, command)
        }
    });
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_change_in_steps_keeps_the_invariants_and_ends_as_it_does_at_once(dice in throws(16)) {
        let mut state = fleet();
        for dice in dice {
            run_jobs(&mut state);
            compare(&mut state, dice);
        }
        let (delete, mut whole) = (Command::DeleteTenant { tenant: name("acme") }, state.clone());
        prop_assert_eq!(decide(&mut state, &wrapped(&delete, 2), true), decide(&mut whole, &delete, false));
        take_steps(&mut state, 2, 200);
        prop_assert_eq!(contents(&state), contents(&whole));
    }
}
