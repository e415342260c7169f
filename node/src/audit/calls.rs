//! Records that only the serving node knows: calls without a command, denied calls and rejected commands.
//!
//! They wait in memory for the keeper. The first denial of its kind in a minute is a record at once, and its
//! repetitions become one more record when the minute ends.

use super::{
    AuditLog,
    commands::describe,
    entry::{Entry, Verdict},
    target::checked,
};
use crate::NodeContext;
use api::status::ClientError;
use consensus::Ledger;
use identity::Principal;
use model::{Caller, Class, Command, Name, Outcome, State, rejection::Code::NodeRemoved};
use std::{collections::BTreeMap, mem::take, time::Duration};
use tonic::{Code, Status};

/// Records of one stream that wait for the disk. Further ones become a gap.
const QUEUE_MAX: usize = 4_096;
/// Callers whose denials are told apart in one minute.
const CALLERS_MAX: usize = 64;
/// Kinds of denials of one caller that are told apart in one minute.
const KINDS_MAX: usize = 16;
/// The action of the denials beyond these bounds, and the caller of those beyond [`CALLERS_MAX`].
const OTHER: &str = "other";
const ANONYMOUS: &str = "anonymous";
/// Longest wait of a call for its record.
const WRITE_WAIT: Duration = Duration::from_secs(2);

/// The records of one stream that are not written yet.
#[derive(Default)]
pub(super) struct Queue {
    entries: Vec<Entry>,
    dropped: u32,
}

impl Queue {
    fn push(&mut self, entry: Entry) {
        if self.entries.len() < QUEUE_MAX {
            self.entries.push(entry);
        } else {
            self.dropped = self.dropped.saturating_add(entry.count.max(1));
        }
    }

    pub(super) fn take(&mut self, now_ms: u64) -> Vec<Entry> {
        let Self { mut entries, dropped } = take(self);
        if dropped > 0 {
            entries.push(Entry { count: dropped, ..Entry::gap("NOT_WRITTEN", now_ms) });
        }
        entries
    }
}

/// All records that are not written yet.
#[derive(Default)]
pub(super) struct Pending {
    pub(super) calls: Queue,
    pub(super) denials: Queue,
    /// The denials of this minute by caller. Their `count` is that of their repetitions.
    counted: BTreeMap<String, Vec<Entry>>,
}

impl Pending {
    fn deny(&mut self, mut entry: Entry) {
        let other = |entry: Entry| Entry {
            time_ms: entry.time_ms,
            caller: entry.caller,
            outcome: entry.outcome,
            ..Entry::new(OTHER, "")
        };
        if self.counted.len() >= CALLERS_MAX && !self.counted.contains_key(&entry.caller) {
            entry = other(entry).by(OTHER);
        }
        let kinds = self.counted.entry(entry.caller.clone()).or_default();
        // A caller who tries many names leaves room for its other actions.
        if kinds.len() >= KINDS_MAX / 2
            && entry.outcome == Verdict::Denied
            && !entry.tenant.is_empty()
            && !kinds.iter().any(|known| is_alike(known, &entry))
        {
            entry.resource = format!("tenants/{}", entry.tenant);
        }
        if kinds.len() >= KINDS_MAX && !kinds.iter().any(|known| is_alike(known, &entry)) {
            entry = other(entry);
        }
        match kinds.iter().position(|known| is_alike(known, &entry)) {
            Some(at) => kinds[at].count = kinds[at].count.saturating_add(1),
            None => {
                kinds.push(Entry { revision: 0, ..entry.clone() });
                self.denials.push(entry);
            }
        }
    }

    /// Ends the minute.
    pub(super) fn close_counts(&mut self, now_ms: u64) {
        for entry in take(&mut self.counted).into_values().flatten() {
            if entry.count > 0 {
                self.denials.push(Entry { time_ms: now_ms, ..entry });
            }
        }
    }
}

fn is_alike(one: &Entry, other: &Entry) -> bool {
    (&one.action, &one.resource, &one.tenant_uid, &one.reason, one.outcome)
        == (&other.action, &other.resource, &other.tenant_uid, &other.reason, other.outcome)
}

fn deny(log: &AuditLog, entry: Entry) {
    log.shared().pending.deny(entry);
    log.0.queued.notify_one();
}

/// Adds the time, and shows the record to the admins of its tenant if `is_shown` says so.
fn stamped<L: Ledger>(
    context: &NodeContext<L>,
    mut entry: Entry,
    is_shown: impl FnOnce(&State, &Name) -> bool,
) -> Entry {
    context.ledger.read(|state| {
        entry.time_ms = state.time_at(context.clock.now()).0;
        if let Ok(tenant) = Name::new(&entry.tenant)
            && let Some(row) = state.tenants.get(&tenant)
            && is_shown(state, &tenant)
        {
            entry.tenant_uid = row.meta.uid.to_string();
        }
    });
    entry
}

/// Records a call that has no command, without waiting for the disk.
pub(crate) fn note<L: Ledger>(context: &NodeContext<L>, caller: &Caller, entry: Entry) {
    let entry = stamped(context, entry.by(caller), |_, _| true);
    let mut shared = context.audit.shared();
    if !shared.problem.is_empty() {
        let Entry { action, resource, .. } = &entry;
        tracing::warn!(%caller, %action, %resource, "the audit log has this call only in memory");
    }
    shared.pending.calls.push(entry);
    context.audit.0.queued.notify_one();
}

/// [`note`], and waits for the disk. A disk that fails refuses no call: a backup or an export may be the way out.
pub(crate) async fn record<L: Ledger>(context: &NodeContext<L>, caller: &Caller, entry: Entry) {
    note(context, caller, entry);
    context.audit.flush(WRITE_WAIT).await;
}

/// The action of the call at a path: `call.Hosts.Get`.
pub(crate) fn call_action(path: &str) -> String {
    format!("call.{}", path.rsplit('.').next().unwrap_or(path).replace('/', "."))
}

/// Records the error of an access check, if it is a denial. The admins of `tenant` see only those of its own callers.
pub(crate) fn denied<L: Ledger>(
    context: &NodeContext<L>,
    principal: Option<&Principal>,
    (action, tenant): (&str, Option<&Name>),
    status: &Status,
) {
    denied_on(context, principal, (action, tenant, ""), status);
}

/// [`denied`] for a request that names the resource `target`.
pub(crate) fn denied_on<L: Ledger>(
    context: &NodeContext<L>,
    principal: Option<&Principal>,
    (action, tenant, target): (&str, Option<&Name>, &str),
    status: &Status,
) {
    if !matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied | Code::NotFound) {
        return;
    }
    let reason = ClientError::from(status.clone()).reason;
    // A node learns of its removal from this answer.
    if matches!(principal, Some(Principal::Node { .. })) && reason == NodeRemoved.as_str() {
        return;
    }
    let caller = principal.and_then(|principal| context.caller_of(principal).ok());
    let entry = Entry {
        outcome: Verdict::Denied,
        reason,
        ..Entry::new(action, tenant.map(|tenant| checked(tenant, target)).unwrap_or_default())
    };
    let entry = match (&caller, principal) {
        (Some(caller), _) => entry.by(caller),
        (None, Some(principal)) => entry.by(principal),
        (None, None) => entry.by(ANONYMOUS),
    };
    let entry = stamped(context, entry, |state, tenant| match &caller {
        Some(Caller::Agent { tenant: own, .. }) => own == tenant,
        Some(caller) => !state.roles_of_caller(caller, Some(tenant)).is_empty(),
        None => false,
    });
    deny(&context.audit, entry);
}

/// Records that an unknown caller has shown a wrong password, token or signature. It never waits, and its memory is
/// bounded. `resource` is empty or exists, so that the caller chooses no text; the admins of its tenant see the record.
pub(crate) fn refused<L: Ledger>(
    context: &NodeContext<L>,
    action: &'static str,
    resource: &str,
    reason: &'static str,
) {
    let entry = Entry {
        outcome: Verdict::Denied,
        reason: reason.to_owned(),
        ..Entry::new(action, resource).by(ANONYMOUS)
    };
    deny(&context.audit, stamped(context, entry, |_, _| true));
}

/// Records a command that the log has rejected. It gets no details, because a mistyped field may hold a secret. A
/// conflict breaks no rule, and the node mostly repeats the command by itself.
pub(crate) fn rejected<L: Ledger>(
    context: &NodeContext<L>,
    (caller, command): &(Caller, Command),
    outcome: &Outcome,
) {
    let Err(rejection) = &outcome.result else { return };
    let command = match command {
        Command::Batch(commands) | Command::BatchSince { commands, .. } => {
            let field = rejection.field.strip_prefix("documents[").unwrap_or_default();
            let index = field.split_once(']').and_then(|(index, _)| index.parse::<usize>().ok());
            commands.get(index.unwrap_or(0))
        }
        single => Some(single),
    };
    let entry = command.filter(|_| rejection.class != Class::Aborted).and_then(describe);
    let Some(entry) = entry else { return };
    let entry = Entry {
        revision: outcome.revision.0,
        outcome: Verdict::Rejected,
        reason: rejection.code.clone(),
        details: BTreeMap::new(),
        ..entry.by(caller)
    };
    deny(&context.audit, stamped(context, entry, |_, _| true));
}
