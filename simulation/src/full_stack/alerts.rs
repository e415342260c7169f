//! Alerts, with `--faults alerts`: each node runs the product's evaluator and courier, and one receiver stands for the
//! network behind them. It fails at times, and gives all that it accepts to the `oracle`.

mod oracle;

use super::{control::ControlMachine, recorder::Recorder, simulation::FullSimulation};
use crate::{
    model_only::workload::mail_notifier,
    names::{draft, name},
    rng::Rng,
    scenario::Simulation as _,
};
use actors::ownership::tenant_owner;
use api::BoxFuture;
use consensus::{JournalRow, Ledger as _};
use model::{Clock as _, Command, NodeId, Notifier, NotifierType, ObjectSpec, Revision, State};
use node::{Message, SendError, Sender, config::AlertsConfig};
use oracle::{AlertOracle, Outages};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::sleep;

/// The notifier's `for`, in ms.
const FOR_MS: u64 = 10_000;
/// The pace of alerts, in seconds instead of minutes.
pub(super) const CONFIG: AlertsConfig = AlertsConfig {
    evaluate_every_ms: 1_000,
    resolve_after_ms: 10_000,
    update_every_max_ms: 15_000,
    send_every_ms: 1_000,
    retry_max_ms: 2_000,
};
/// Time limit for an announcement or a resolution: `for` or the longest clear time, a call that hangs for 10 s since
/// before a failover, and a few evaluations and lost messages.
const LIMIT: Duration = Duration::from_secs(35);
/// Most commands that record and deliver the changes of one alert within the quiet time at the end of a run.
const COMMANDS_MAX: usize = 12;

/// Removes the commands that changed alerts account for. Alerts follow their problems by up to an hour, so they may
/// change after convergence.
pub(super) fn excuse_commands(
    (before, after): (&State, &State),
    rows: &mut BTreeMap<Revision, JournalRow>,
) {
    let changed = after.alerts.iter().filter(|(key, row)| before.alerts.get(*key) != Some(*row));
    let is_of_alert = |row: &JournalRow| matches!(row.command.unwrapped(), Command::Alert(_));
    if rows.values().filter(|row| is_of_alert(row)).count() <= changed.count() * COMMANDS_MAX {
        rows.retain(|_, row| !is_of_alert(row));
    }
}

/// The notifier. Mail gets many alerts in a message, and a webhook one in each.
fn notifier(seed: u64) -> Command {
    let mut spec = mail_notifier(FOR_MS);
    if seed % 2 == 1 {
        (spec.kind, spec.secret, spec.to) = (NotifierType::Webhook, Some(name("hook")), Vec::new());
    }
    let spec = Box::new(ObjectSpec::Notifier(spec));
    Command::ApplyObject { tenant: name("acme"), draft: draft("on-call"), spec }
}

/// The receiver of all nodes.
pub(super) struct Receiver {
    recorder: Recorder,
    inner: Mutex<Inner>,
}

struct Inner {
    rng: Rng,
    oracle: AlertOracle,
    fails_until: Duration,
    /// The newest state that was judged, and the owner of the tenant in it.
    revision: Revision,
    owner: Option<NodeId>,
    /// The largest difference between two clocks so far, in ms. An owner's time can stand still for so long.
    skew_ms: u64,
}

impl Receiver {
    pub(super) fn new(seed: u64, recorder: Recorder) -> Arc<Self> {
        let inner = Mutex::new(Inner {
            rng: Rng::new(seed ^ 0x616c_6572),
            oracle: AlertOracle::default(),
            fails_until: Duration::ZERO,
            revision: Revision(0),
            owner: None,
            skew_ms: 0,
        });
        Arc::new(Self { recorder, inner })
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(self.inner().rng.range(1, 500))
    }

    /// Answers one attempt. In a third of the failures the message has arrived, and only the answer is lost.
    fn answer(&self, message: &Message) -> Result<(), SendError> {
        let (mut inner, now) = (self.inner(), self.recorder.age());
        if now >= inner.fails_until && inner.rng.permille(150) {
            inner.fails_until = now + Duration::from_millis(inner.rng.range(1, 8_000));
        }
        let fails = now < inner.fails_until;
        if !fails || inner.rng.below(3) == 0 {
            self.recorder.line(format_args!("the receiver gets {message:?}"));
            self.recorder.judge("alerts", inner.oracle.receive(message, now));
        }
        if fails {
            inner.oracle.disturbed_at = now;
            return Err(SendError::new("the receiver did not answer", "wait"));
        }
        Ok(())
    }
}

impl Sender for Receiver {
    fn send<'a>(
        &'a self,
        _: &'a Notifier,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            sleep(self.delay()).await;
            let answer = self.answer(message);
            sleep(self.delay()).await;
            answer
        })
    }
}

impl FullSimulation {
    /// Applies the notifier, once the leader has raised the feature level of the new cluster.
    pub(super) async fn apply_notifier(&mut self) {
        self.wait(2_000).await;
        let outcome = self.ask(notifier(self.settings.seed)).await;
        if outcome.as_ref().is_none_or(|outcome| outcome.result.is_err()) {
            self.recorder().fail("founding", format!("the notifier is answered {outcome:?}"));
        }
    }

    /// Shows the newest state to the oracle. Its time limits begin again when the tenant gets another owner, or while
    /// owner and leader are not in a healthy majority. The death of a leader that is not the owner extends nothing.
    pub(super) fn judge_alerts(&self) {
        let Some(receiver) = &self.common.receiver else { return };
        let (mut inner, now) = (receiver.inner(), self.recorder().age());
        let ledgers = self.controls.iter().filter_map(ControlMachine::ledger);
        let state = ledgers.map(|ledger| ledger.read(State::clone));
        let state = state.max_by_key(|state| state.globals.revision);
        let Some(state) = state.filter(|state| state.globals.revision >= inner.revision) else {
            inner.oracle.disturbed_at = now;
            return;
        };
        let alive = state.nodes.iter().filter(|(_, node)| node.alive).map(|(id, _)| *id);
        let alive: Vec<NodeId> = alive.collect();
        let owner = tenant_owner(&alive, &name("acme"));
        let leaders = self.controls.iter().filter(|control| {
            alive.contains(&control.id)
                && control.ledger().is_some_and(|ledger| ledger.leadership().borrow().is_leader)
        });
        let needed: Vec<NodeId> = leaders.map(|control| control.id).chain(owner).collect();
        if owner != inner.owner || !self.availability.is_in_majority(&needed) {
            inner.oracle.disturbed_at = now;
        }
        (inner.revision, inner.owner) = (state.globals.revision, owner);
        let clocks = || self.members().map(|control| control.clock.now());
        let latest = clocks().fold(state.globals.time, Ord::max);
        inner.skew_ms = clocks().map(|clock| latest.since_ms(clock)).fold(inner.skew_ms, Ord::max);
        let limit = LIMIT + Duration::from_millis(inner.skew_ms);
        // Evaluations see an outage at other moments than these looks, and a clock may jump from one extreme to the other.
        let least = Duration::from_millis((FOR_MS / 2).saturating_sub(2 * inner.skew_ms));
        match inner.oracle.judge(Outages::of(&state), now, least..limit) {
            Ok(due) => self.recorder().count(|figures| figures.outages += due),
            Err(detail) => self.recorder().fail("alerts", detail),
        }
    }
}
