//! Two Git sources with slow fetches, while an operator changes their resources by hand.

use super::{
    check_step,
    generate::{RandomInput, deployment, draft, name, pick, spec, system, throw},
    heal::heal,
    stage, throws,
};
use model::{
    Caller, Command, CommitInfo, Deployment, DeploymentSpec, Digest, GitSource, InventoryItem,
    Labels, ManagedKey, Name, ObjectKind, ObjectSpec, Row, SourceCommand, SourceStep, Stamp, State,
};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The labels and the spec of each deployment when a source last applied it.
type Applied = BTreeMap<Name, (Labels, DeploymentSpec)>;

fn fields(row: &Deployment) -> (Labels, DeploymentSpec) {
    (
        row.meta.labels.clone(),
        DeploymentSpec {
            restarts: Default::default(),
            restarts_of: Default::default(),
            ..row.spec.clone()
        },
    )
}

/// The result of a fetch that began in `state`. Later fetches have commits with higher ids.
fn commit(state: &State, source: &Name, id: usize, dice: RandomInput) -> (Caller, Command) {
    let ([_, _, a, b, c, _], tenant) = (dice, name("acme"));
    let guard = state.source_guard(&tenant, source).unwrap_or_default();
    let commit = CommitInfo { id: format!("{id:08}"), ..CommitInfo::default() };
    let caller = Caller::Source {
        tenant: tenant.clone(),
        source: source.clone(),
        commit: commit.id.clone(),
    };
    let (own, removals, warnings) = (deployment(a), Vec::new(), Vec::new());
    let key = ManagedKey::Deployment(own.clone());
    let applied = b % 2 == 0 || state.managed_by(&tenant, &key) != Some(source);
    let mut commands = Vec::new();
    let step = match c % 8 {
        0 => SourceStep::Reject { guard, commit, errors: Vec::new(), total: 1 },
        1 => SourceStep::Wait { guard, commit, plan_id: "plan".to_owned(), removals, warnings },
        2 => {
            commands.push(Command::DeleteDeployment {
                tenant: tenant.clone(),
                deployment: own,
                force: false,
            });
            let inventory = Vec::new();
            SourceStep::Apply { guard, commit, inventory, removals, approval: None, warnings }
        }
        _ => {
            let (tenant, draft, spec) = (tenant.clone(), draft(own, b >> 1 & 1), spec(b >> 2));
            commands.extend(applied.then_some(Command::ApplyDeployment { tenant, draft, spec }));
            let (file, fingerprint) = (String::new(), Digest::default());
            let inventory = vec![InventoryItem { key, file, fingerprint, applied }];
            SourceStep::Apply { guard, commit, inventory, removals, approval: None, warnings }
        }
    };
    let source = source.clone();
    commands.push(Command::Source(Box::new(SourceCommand { tenant, source, step })));
    (caller, Command::Batch(commands))
}

fn create(source: &Name) -> Command {
    let spec = GitSource { url: "git@example.com:fleet".to_owned(), ..GitSource::default() };
    let spec = Box::new(ObjectSpec::GitSource(spec));
    Command::ApplyObject { tenant: name("acme"), draft: draft(source.clone(), 0), spec }
}

/// No commit has replaced a later one. A deployment is as it was applied, or its drift knows how that was.
fn check_sources(before: &State, after: &State, applied: &Applied) {
    for (at, sync) in after.syncs.iter() {
        let newest = |state: &State| Some(state.syncs.get(at)?.commits.first()?.info.id.clone());
        assert!(newest(before) <= newest(after), "an older commit has replaced a newer one");
        for (key, managed) in &sync.inventory {
            let ManagedKey::Deployment(own) = key else { continue };
            let shown = match (after.row(&key.key(&at.0)), &managed.drift) {
                (Some(row), Some(drift)) => drift.row_as_applied(&row),
                (None, Some(_)) => continue,
                (row, None) => row.unwrap(),
            };
            let Row::Deployment(shown) = shown else { continue };
            assert_eq!(fields(&shown), applied[own]);
            assert!(managed.drift.is_some() || shown.meta.deletion.is_none());
        }
    }
}

fn take(state: &mut State, applied: &mut Applied, stamp: Stamp, command: Command) -> usize {
    let before = state.clone();
    let result = state.apply(&stamp, &command);
    check_step(&before, state, &stamp, &command, &result);
    if let (Caller::Source { .. }, Command::Batch(commands)) = (&stamp.caller, &command)
        && let Some(Command::ApplyDeployment { tenant, draft, .. }) = commands.first()
        && result.outcome.result.is_ok()
    {
        applied.insert(draft.name.clone(), fields(state.deployment(tenant, &draft.name).unwrap()));
    }
    check_sources(&before, state, applied);
    result.events.len()
}

#[test]
fn tenant_at_its_limit_of_sources_can_only_change_them() {
    let (mut state, _) = stage();
    let mut apply = |command: Command| {
        let stamp = system(state.globals.time.0);
        state.apply(&stamp, &command).outcome.result.map(drop).map_err(|rejection| rejection.code)
    };
    for number in 0..model::limits::SOURCES_MAX {
        assert_eq!(apply(create(&name(&format!("s{number}")))), Ok(()));
    }
    let too_many = model::rejection::Code::TooMany.as_str();
    assert_eq!(apply(create(&name("more"))), Err(too_many.to_owned()));
    let mut labelled = create(&name("s0"));
    if let Command::ApplyObject { draft: own, .. } = &mut labelled {
        *own = draft(name("s0"), 1);
    }
    assert_eq!(apply(labelled), Ok(()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn commits_keep_their_order_and_manual_changes_are_drift(dice in throws(60)) {
        let ((mut state, _), mut applied) = (stage(), Applied::new());
        let (mut time, mut slow, ann) = (state.globals.time, None, Caller::Operator(name("ann")));
        for (id, dice) in dice.into_iter().enumerate() {
            let [what, which, a, b, c, d] = dice;
            let (tenant, source) = (name("acme"), name(pick(which, &["one", "one", "two"])));
            let (caller, command) = match what % 16 {
                _ if state.git_source(&tenant, &source).is_none() => {
                    (Caller::System, create(&source))
                }
                0..=4 => commit(&state, &source, id, dice),
                5 | 6 => match slow.replace(commit(&state, &source, id, dice)) {
                    Some(earlier) => earlier,
                    None => continue,
                },
                7 => {
                    let kind = ObjectKind::GitSource;
                    (ann.clone(), Command::DeleteObject { tenant, kind, name: source })
                }
                8 => {
                    heal(&mut state, time, &mut |state: &mut State, stamp: Stamp, command: Command| {
                        take(state, &mut applied, stamp, command)
                    });
                    continue;
                }
                // The dice from 46 on are those of people.
                _ => {
                    let input = [46 + (which >> 8) % 18, a, b, c, d, 0];
                    (ann.clone(), throw(&state, &mut time, input).command)
                }
            };
            take(&mut state, &mut applied, Stamp { caller, ..system(time.0) }, command);
        }
    }
}
