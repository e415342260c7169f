//! The pace of a source, and its task on a node.

use super::*;
use crate::tests::node::TestNode;
use model::{Approval, GitSource, ObjectSpec, Secret, SourceSync};
use node_core::testing::{draft, name, tenant};

/// A source whose looks take no time.
struct Story {
    pace: Pace,
    facts: Facts,
    now: Instant,
}

impl Story {
    /// The log has commit `a` with this verdict.
    fn new(verdict: Verdict) -> Self {
        let (newest, interval) = (Some(("a".to_owned(), verdict)), Duration::from_secs(60));
        let facts = Facts { is_owner: true, interval, newest, ..Facts::default() };
        Self { pace: Pace::default(), facts, now: Instant::now() }
    }

    /// Begins the next look, and returns the whole seconds until then.
    fn wait(&mut self) -> u64 {
        let due = self.pace.due(&self.facts, self.now).unwrap();
        let waited = due - std::mem::replace(&mut self.now, due);
        self.pace.begin(&self.facts, due);
        waited.as_secs()
    }

    fn look(&mut self, id: &str) -> (u64, Step) {
        (self.wait(), self.pace.found(&self.facts, id, self.now))
    }

    fn judge(&mut self, id: &str, verdict: Verdict) {
        self.pace.judged(id, verdict, self.now);
        self.facts.newest = Some((id.to_owned(), verdict));
        self.facts.asked = Asked::default();
    }

    fn fail(&mut self, id: &str, failure: Failure) -> bool {
        self.pace.commit_failed(&self.facts, id, failure, self.now)
    }
}

#[test]
fn applied_commit_is_read_again_only_for_a_reset_or_another_spec() {
    let mut story = Story::new(Verdict::Applied);
    assert_eq!([story.look("a"), story.look("a")], [(0, Step::Confirm), (60, Step::Confirm)]);
    story.facts.asked.request = Some(Revision(7));
    assert_eq!(story.look("a"), (0, Step::Confirm));
    (story.facts.asked.request, story.facts.reset) = (Some(Revision(8)), true);
    assert_eq!(story.look("a"), (0, Step::Read));
    (story.facts.newest, story.facts.reset) = (None, false);
    assert_eq!(story.look("a"), (60, Step::Read));
}

#[test]
fn rejected_commit_backs_off_and_blocks_no_other() {
    let mut story = Story::new(Verdict::Applied);
    for pause in [0, 5, 10, 20, 40] {
        assert_eq!(story.look("b"), (pause, Step::Read));
        story.judge("b", Verdict::Rejected);
    }
    assert_eq!([story.look("b"), story.look("b")], [(60, Step::Confirm), (20, Step::Read)]);
    story.judge("b", Verdict::Rejected);
    // The ref returns to the applied commit.
    assert_eq!(story.look("a"), (60, Step::Read));
}

#[test]
fn waiting_commit_is_planned_slowly_and_at_once_when_approved() {
    let mut story = Story::new(Verdict::Waiting);
    assert_eq!(story.look("a"), (0, Step::Read));
    story.judge("a", Verdict::Waiting);
    let steps = [(); 5].map(|()| story.look("a").1);
    assert_eq!(steps, [Step::Confirm, Step::Confirm, Step::Confirm, Step::Confirm, Step::Read]);
    story.judge("a", Verdict::Waiting);
    let (commit, plan_id, by) = ("a".to_owned(), "p".to_owned(), String::new());
    story.facts.asked.approval = Some(Approval { commit, plan_id, keep: false, by });
    assert_eq!(story.look("a"), (0, Step::Read));
    assert!(!story.fail("a", Failure::Apply));
    assert_eq!(story.look("a"), (5, Step::Read));
}

#[test]
fn one_failed_look_is_a_problem_only_if_it_is_awaited_or_the_first() {
    let mut story = Story::new(Verdict::Applied);
    let looks = [(); 6].map(|()| (story.wait(), story.pace.look_failed(&story.facts)));
    assert_eq!(looks, [(0, false), (5, true), (10, true), (20, true), (40, true), (60, true)]);
    story.facts.asked.request = Some(Revision(7));
    assert_eq!((story.wait(), story.pace.look_failed(&story.facts)), (0, true));
    assert!(Pace::default().look_failed(&Facts::default()));
}

#[test]
fn commit_that_keeps_failing_is_a_problem_that_polls_do_not_clear() {
    let mut story = Story::new(Verdict::Applied);
    let tries = [(); 5].map(|()| (story.look("b").0, story.fail("b", Failure::Apply)));
    assert_eq!(tries, [(0, false), (5, false), (5, true), (20, true), (40, true)]);
    assert_eq!(story.look("b"), (60, Step::Skip));
    assert_eq!(story.look("c").1, Step::Read);
    assert!(!story.fail("c", Failure::Conflict));
    assert_eq!(story.look("c"), (0, Step::Read));
}

#[test]
fn other_node_looks_twice_after_a_webhook_and_never_else() {
    let mut story = Story::new(Verdict::Applied);
    story.facts.is_owner = false;
    story.facts.asked.request = Some(Revision(7));
    assert_eq!(story.pace.due(&story.facts, story.now), None);
    story.facts.hook = Some(story.now);
    story.now += Duration::from_secs(1);
    assert_eq!([story.look("a").0, story.look("a").0], [0, 9]);
    story.now += Duration::from_millis(1);
    story.pace.begin(&story.facts, story.now);
    assert_eq!(story.pace.due(&story.facts, story.now), None);
    // The owner has died before it served the request.
    story.facts.is_owner = true;
    assert_eq!(story.wait(), 0);
}

#[test]
fn node_that_is_the_owner_again_looks_at_once() {
    let mut story = Story::new(Verdict::Applied);
    assert_eq!(story.look("a"), (0, Step::Confirm));
    story.facts.is_owner = false;
    assert_eq!(story.pace.due(&story.facts, story.now), None);
    story.facts.is_owner = true;
    assert_eq!([story.look("a").0, story.look("a").0], [0, 60]);
}

#[test]
fn other_node_repeats_a_failed_webhook_for_a_while() {
    let mut story = Story::new(Verdict::Applied);
    (story.facts.is_owner, story.facts.hook) = (false, Some(story.now));
    // Only the owner serves a request, so it does not start the count again.
    story.facts.asked.request = Some(Revision(7));
    story.now += Duration::from_secs(11);
    for pause in [0, 5, 10, 20, 40, 60, 60, 60, 60] {
        assert_eq!(story.wait(), pause);
        story.pace.look_failed(&story.facts);
    }
    assert_eq!(story.pace.due(&story.facts, story.now), None);
    story.facts.hook = Some(story.now);
    assert_eq!(story.look("b"), (0, Step::Read));
    story.fail("b", Failure::Apply);
    assert_eq!(story.look("b"), (5, Step::Read));
}

#[test]
fn owner_tries_a_commit_again_that_another_node_has_rejected() {
    let mut story = Story::new(Verdict::Applied);
    assert_eq!(story.look("a"), (0, Step::Confirm));
    story.facts.newest = Some(("b".to_owned(), Verdict::Rejected));
    assert_eq!(story.look("b"), (5, Step::Read));
}

#[test]
fn same_approval_is_served_at_once_a_second_time() {
    let mut story = Story::new(Verdict::Waiting);
    let (commit, plan_id, by) = ("a".to_owned(), "p".to_owned(), String::new());
    let approval = Approval { commit, plan_id, keep: false, by };
    for _ in 0..2 {
        story.facts.asked.approval = Some(approval.clone());
        assert_eq!(story.look("a"), (0, Step::Read));
        story.judge("a", Verdict::Waiting);
        assert_eq!(story.pace.due(&story.facts, story.now), Some(story.now + story.facts.interval));
    }
}

async fn apply(node: &TestNode, own: &str, spec: ObjectSpec) {
    let (tenant, draft, spec) = (name("acme"), draft(own), Box::new(spec));
    node.decide_as(Caller::System, Command::ApplyObject { tenant, draft, spec }).await;
}

async fn until(context: &NodeContext, is_reached: impl Fn(&SourceSync) -> bool) {
    let mut applied = context.ledger.applied();
    let (tenant, source) = (name("acme"), name("stores"));
    while !context.ledger.read(|state| state.source_sync(&tenant, &source).is_some_and(&is_reached))
    {
        tokio::time::timeout(Duration::from_secs(30), applied.changed()).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn task_reacts_to_a_new_source_a_changed_secret_and_a_request() {
    let node = TestNode::start().await;
    let context = &node.context;
    tokio::spawn(Follower::new(context.clone(), ChangeApplier::new(context.clone(), None)).run());
    node.decide(tenant("acme")).await;
    // No look gets as far as the server.
    let (url, credentials) = ("https://git.invalid/fleet".to_owned(), Some(name("login")));
    let source = GitSource { url, credentials, ..GitSource::default() };
    apply(&node, "stores", ObjectSpec::GitSource(source)).await;
    let says =
        |sync: &SourceSync, words: &str| sync.problem.iter().any(|own| own.text.contains(words));
    until(context, |sync| says(sync, "secret login does not exist")).await;
    let sealed = context.seal((&name("acme"), &name("login"), "username"), 1, b"ann").unwrap();
    let values = [("username".to_owned(), sealed)].into();
    apply(&node, "login", ObjectSpec::Secret(Secret { values, memory_only: false })).await;
    until(context, |sync| says(sync, "password of secret login is missing")).await;
    let step = SourceStep::Request { reset: false };
    let request = SourceCommand { tenant: name("acme"), source: name("stores"), step };
    node.decide(Command::Source(Box::new(request))).await;
    until(context, |sync| sync.synced == sync.requested).await;
}
