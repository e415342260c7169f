//! All readers give one answer about the same situations: waits, Git sources and the console's lists.

use super::{commit, finish_update, following, manifest, source, status_after};
use api::v1::{
    self, CommitState, Health, VerdictReason as Reason,
    VerdictState::{self, Done, Failed, NeedsPerson, Working},
};
use model::{Caller, ClusterSpec, Command, InfrastructureCommand, Phase};
use node_core::testing::{digest, draft, host, name, package};
use node_fleet::testing::Fleet;

fn update(fleet: &mut Fleet) {
    commit(fleet, "b", Some(manifest("two", |_| {})), &[]);
}

fn set_cluster(fleet: &mut Fleet, own: &str, kind: &str, member: &str) {
    let (mut draft, spec) = (draft(own), ClusterSpec::of([name(member)].into()));
    draft.labels.insert("kind".to_owned(), kind.to_owned());
    fleet.user(Command::ApplyCluster { tenant: name("acme"), draft, spec });
}

fn new_site_is_off(fleet: &mut Fleet) {
    fleet.user(host("acme", "h13"));
    set_cluster(fleet, "c13", "shop", "h13");
}

fn other_member(fleet: &mut Fleet) {
    fleet.user(host("acme", "h13"));
    set_cluster(fleet, "c01", "shop", "h13");
}

fn failed_update(fleet: &mut Fleet) {
    update(fleet);
    fleet.crashed = Phase::Failed;
    fleet.settle(|_| true);
}

fn paused_update(fleet: &mut Fleet) {
    update(fleet);
    fleet.user(Command::PauseRollout {
        tenant: name("acme"),
        deployment: name("shop"),
        paused: true,
    });
}

fn failed_restart(fleet: &mut Fleet) {
    let (tenant, deployment, scope) = (name("acme"), name("shop"), Default::default());
    let restart = InfrastructureCommand::Restart { tenant, deployment, scope, now: false };
    fleet.user(Command::Infrastructure(Box::new(restart)));
    fleet.crashed = Phase::Failed;
    fleet.settle(|_| true);
}

fn stop_jobs(fleet: &mut Fleet) {
    let mut package = package("acme", "shop", digest(1));
    *fleet = Fleet::connected();
    fleet.must(Caller::System, source("stores"));
    let Command::ApplyPackage { version, applications, .. } = &mut package else { unreachable!() };
    (*version, applications[0].on_disconnect) = ("2".to_owned(), model::OnDisconnect::Stop);
    fleet.user(package);
    commit(fleet, "b", Some(manifest("one", |spec| spec.version = "2".to_owned())), &[]);
    finish_update(fleet);
}

/// Its name, the way to it, whether an outage of control has just ended, and the verdict.
type Situation = (&'static str, fn(&mut Fleet), bool, VerdictState, Reason);

const SITUATIONS: &[Situation] = &[
    ("all runs", |_| {}, false, Done, Reason::Running),
    ("jobs survive an outage", |_| {}, true, Done, Reason::Running),
    ("stop jobs run", stop_jobs, false, Done, Reason::Running),
    ("stop jobs may have ended", stop_jobs, true, Working, Reason::Waiting),
    ("a site is away", |fleet| fleet.lose("h12", 0), false, Done, Reason::Running),
    ("a new site is off", new_site_is_off, false, Done, Reason::Running),
    ("an update begins", update, false, Working, Reason::Updating),
    (
        "a lost label",
        |own| set_cluster(own, "c01", "other", "h01"),
        false,
        Working,
        Reason::Leaving,
    ),
    ("a changed member", other_member, false, Working, Reason::Leaving),
    ("a paused update", paused_update, false, NeedsPerson, Reason::Paused),
    ("a failed update", failed_update, false, Failed, Reason::Held),
    ("a failed restart", failed_restart, false, Failed, Reason::RestartFailed),
];

#[test]
fn every_reader_gives_the_same_answer() {
    for &(situation, prepare, has_outage, state, reason) in SITUATIONS {
        let mut fleet = following();
        prepare(&mut fleet);
        let outage_end = has_outage.then_some(fleet.now);
        let row = fleet.state.deployment(&name("acme"), &name("shop")).unwrap();
        for revision in [0, row.meta.spec_revision.0] {
            let change = v1::AwaitedChange { revision, ..Default::default() };
            let progress = fleet.view().judge(row, outage_end, &change);
            let verdict = progress.verdict.unwrap();
            assert_eq!((verdict.state(), verdict.reason()), (state, reason), "{situation}");
            assert_eq!(progress.done, state == Done, "{situation}");
        }
        let of_commit = match state {
            Done => CommitState::Running,
            Working => CommitState::Updating,
            _ => CommitState::Held,
        };
        let commit = status_after(&fleet, outage_end).commits.remove(0);
        assert_eq!(commit.state(), of_commit, "{situation}: {}", commit.detail);
        assert!(!commit.detail.contains("partition"), "{situation}: {}", commit.detail);

        // Health is another question, but it must not contradict an answer that has ended a wait.
        let asked = v1::ListFleetRequest { kind: "deployments".to_owned(), ..Default::default() };
        let health = fleet.view().list(&asked).unwrap().rows[0].health();
        assert!(
            state == Working || (health == Health::Failing) == (state == Failed),
            "{situation}"
        );
    }
}
