//! A narrowed state names nothing that is hidden, and following the whole one gives the same rows as narrowing it anew.

use super::{
    apply,
    generate::{self, StampedCommand, name, system},
    heal::heal,
    rows, stage, steps, throws,
};
use model::{Key, Labels, Name, NarrowedState, RoleLimit, RoleLimits, State};
use proptest::{prelude::*, test_runner::RngSeed};
use std::collections::BTreeSet;

/// Readers with different limits, who look after each change.
struct Readers {
    views: Vec<(RoleLimits, NarrowedState)>,
    /// Each cluster with each host that it has ever had. Its rows may still name a former one.
    members: BTreeSet<(Name, Name)>,
}

impl Readers {
    fn new(state: &State, deployment: &Name) -> Self {
        let limit = |color: Option<&str>, is_named: bool| RoleLimit {
            selector: Labels::from_iter(color.map(|own| ("color".into(), own.into()))).into(),
            deployments: is_named.then(|| deployment.clone()).into_iter().collect(),
        };
        let all = [
            vec![limit(Some("blue"), false)],
            vec![limit(Some("red"), false), limit(Some("blue"), true)],
            vec![limit(None, true)],
        ];
        let views = all.map(|limits| {
            let limits = RoleLimits::from_iter(limits);
            let view = NarrowedState::new(state, &name("acme"), &limits);
            (limits, view)
        });
        let mut readers = Self { views: views.into(), members: BTreeSet::new() };
        readers.look(state);
        readers
    }

    fn look(&mut self, state: &State) {
        let tenant = name("acme");
        for row in state.clusters_of(&tenant) {
            let members = row.spec.members.iter();
            self.members.extend(members.map(|host| (row.meta.name.clone(), host.clone())));
        }
        for (limits, kept) in &mut self.views {
            kept.follow(state);
            let (view, all) = (kept.state(), rows(kept.state()));
            assert_eq!(all, rows(&state.narrowed(&tenant, limits)), "{limits:?}");
            if limits.iter().all(RoleLimit::has_selector) {
                let is_shown = |cluster: &Name| view.cluster(&tenant, cluster).is_some();
                let was_shown = |host: &Name| {
                    self.members.iter().any(|(cluster, own)| own == host && is_shown(cluster))
                };
                let clusters = state.clusters_of(&tenant).map(|row| &row.meta.name);
                let hosts = self.members.iter().map(|(_, host)| host);
                let hidden: Vec<&str> = clusters
                    .filter(|cluster| !is_shown(cluster))
                    .chain(hosts.filter(|host| !was_shown(host)))
                    .map(Name::as_str)
                    .collect();
                for row in &all {
                    let text = format!("{row:?}");
                    let mut words = text.split(|letter: char| !letter.is_alphanumeric());
                    assert_eq!(words.find(|word| hidden.contains(word)), None, "{text}");
                }
            } else {
                for deployment in limits.iter().flat_map(|limit| &limit.deployments) {
                    let key = Key::Deployment(tenant.clone(), deployment.clone());
                    assert_eq!(view.row(&key), state.row(&key));
                    assert!(view.jobs.iter().eq(state.jobs_of(&tenant, deployment)));
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn narrowed_states_hide_other_sites_under_random_commands(dice in throws(80)) {
        let (mut state, _) = stage();
        let first = state.deployments_of(&name("acme")).next().unwrap().meta.name.clone();
        let (mut readers, mut time) = (Readers::new(&state, &first), state.globals.time);
        for dice in dice {
            if dice[0] % 7 == 0 {
                time = time.plus_ms(11_000);
                heal(&mut state, time, &mut apply);
            } else {
                let StampedCommand { stamp, command } = generate::throw(&state, &mut time, dice);
                apply(&mut state, stamp, command);
            }
            readers.look(&state);
        }
    }

    #[test]
    fn narrowed_states_follow_labels_and_rollouts(dice in throws(16)) {
        let mut readers = Readers::new(&stage().0, &name("till"));
        let mut state = steps::fleet();
        readers.look(&state);
        for [what, a, b, c, ..] in dice {
            let stamp = system(state.globals.time.0);
            apply(&mut state, stamp, steps::change([what, a, b, c]));
            readers.look(&state);
            steps::run_jobs(&mut state);
            readers.look(&state);
        }
    }
}
