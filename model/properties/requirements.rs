//! Required deployments under random changes of their users, of clusters, and of the providers themselves.

use super::{
    check_step,
    generate::{RandomInput, application, draft, host, name, pick, spec, system},
    heal::heal,
    stage, throws,
};
use model::{
    Application, CatalogEntry, ClusterOverride, ClusterSpec, Command, DeploymentSpec, Name,
    Override, Profile, Requirement, Stamp, State, Targets, Timestamp,
};
use proptest::prelude::*;

/// Name, version, whether it is `single`, and the requirements of the profiles `plain` and `more`. The last one closes a cycle.
const PACKAGES: [(&str, &str, bool, [&str; 2]); 9] = [
    ("dns", "1", true, ["", ""]),
    ("dns", "2", true, ["", ""]),
    ("db", "1", false, ["", "dns@1"]),
    ("db", "2", false, ["dns@1", "dns@2"]),
    ("shop", "1", false, ["", "db@1"]),
    ("shop", "2", false, ["db@2 dns@1", "db@2"]),
    ("till", "1", false, ["dns@1", "db@1 dns@1"]),
    ("till", "2", false, ["dns@2", "shop@1"]),
    ("dns", "3", true, ["shop@1", ""]),
];

fn package((package, version, single, requires): (&str, &str, bool, [&str; 2])) -> Command {
    let requirement = |text: &str| {
        let (package, version) = text.split_once('@').unwrap();
        Requirement {
            package: name(package),
            version: version.into(),
            profile: None,
            application: None,
        }
    };
    let profile = |(own, requires): (&str, &str)| Profile {
        name: name(own),
        display_name: String::new(),
        description: String::new(),
        overrides: Default::default(),
        parameters: Vec::new(),
        requires: requires.split_whitespace().map(requirement).collect(),
    };
    let profiles = ["plain", "more"].into_iter().zip(requires).map(profile).collect();
    Command::ApplyPackage {
        tenant: name("acme"),
        draft: draft(name(package), 0),
        version: version.into(),
        applications: vec![Application {
            num_partitions: 1,
            zones: Vec::new(),
            serving: Default::default(),
            ..application(0)
        }],
        catalog: Box::new(CatalogEntry { single, profiles, ..Default::default() }).into(),
    }
}

fn deploy([a, b, c]: [u32; 3]) -> Command {
    let (package, version, ..) = pick(a, &PACKAGES);
    let color = |color: &str| Targets::Selector([("color".into(), color.into())].into());
    let on_red = ClusterOverride {
        clusters: color("red"),
        overrides: Default::default(),
        profile: Some(name("more")).into(),
        parameters: Default::default(),
    };
    let only_blue = Override { targets: Some(color("blue")).into(), ..Override::default() };
    let spec = DeploymentSpec {
        package: name(package),
        version: version.into(),
        profile: pick(b, &[None, Some(name("more"))]),
        overrides: (b >> 1 & 7 == 0).then(|| (name("web"), only_blue)).into_iter().collect(),
        on_clusters: Vec::from_iter((b >> 4 & 3 == 0).then_some(on_red)).into(),
        targets: pick(
            b >> 6,
            &[
                color("blue"),
                color("red"),
                Targets::Clusters([name("north")].into()),
                Targets::Required,
            ],
        ),
        ..*spec(c)
    };
    let own = if b >> 8 & 7 == 0 { "other" } else { package };
    Command::ApplyDeployment {
        tenant: name("acme"),
        draft: draft(name(own), 0),
        spec: Box::new(spec),
    }
}

/// `None`: planners and agents get a turn.
fn command([what, a, b, c, d, e]: RandomInput) -> Option<Command> {
    let (tenant, deployment) =
        (name("acme"), name(pick(a, &["dns", "db", "db-2", "shop", "till", "other"])));
    let (cluster, member) = pick(a, &[("north", 0), ("south", 3)]);
    Some(match what % 16 {
        0..5 => deploy([a, b, c]),
        5 => Command::Batch(vec![deploy([a, b, c]), deploy([a.wrapping_add(d % 2), d, e])]),
        6 | 7 => Command::DeleteDeployment { tenant, deployment, force: b % 4 == 0 },
        8 | 9 => {
            let spec = ClusterSpec::of([host(member)].into());
            Command::ApplyCluster { tenant, draft: draft(name(cluster), b % 3), spec }
        }
        10 if b % 4 == 0 => Command::DeleteCluster {
            tenant,
            cluster: name(cluster),
            force: false,
            keep_releases: false.into(),
        },
        10 => Command::PauseRollout { tenant, deployment, paused: b % 2 == 0 },
        _ => return None,
    })
}

fn checked(state: &mut State, stamp: Stamp, command: Command) -> usize {
    let before = state.clone();
    let applied = state.apply(&stamp, &command);
    check_step(&before, state, &stamp, &command, &applied);
    applied.events.len()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn providers_follow_their_users_and_go_with_the_last(dice in throws(40)) {
        let (mut state, _) = stage();
        let (tenant, mut time) = (name("acme"), state.globals.time.0);
        for command in PACKAGES.map(package) {
            prop_assert!(state.apply(&system(time), &command).outcome.result.is_ok());
        }
        let of_users = |state: &State| -> Vec<Name> {
            state.deployments_of(&tenant).filter(|row| !row.links.automatic).map(|row| row.meta.name.clone()).collect()
        };
        for dice in dice {
            time += 6_000;
            let kept = of_users(&state).into_iter().filter(|name| state.deployment(&tenant, name).unwrap().meta.deletion.is_none());
            let (kept, command): (Vec<_>, _) = (kept.collect(), command(dice));
            match command.clone() {
                Some(command) => checked(&mut state, system(time), command),
                None => heal(&mut state, Timestamp(time), &mut checked),
            };
            for name in kept {
                let is_named = matches!(&command, Some(Command::DeleteDeployment { deployment, .. }) if *deployment == name);
                prop_assert!(is_named || state.deployment(&tenant, &name).is_some_and(|row| row.meta.deletion.is_none()), "{name}");
            }
        }
        for _ in 0..12 {
            for deployment in of_users(&state) {
                let command = Command::DeleteDeployment { tenant: tenant.clone(), deployment, force: false };
                checked(&mut state, system(time), command);
            }
            heal(&mut state, Timestamp(time), &mut checked);
        }
        prop_assert_eq!(state.deployments_of(&tenant).map(|row| row.meta.name.as_str()).collect::<Vec<_>>(), [""; 0]);
    }
}
