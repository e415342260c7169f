//! Gives records of the audit log their time and tenant, and records rejected commands.

use crate::{
    NodeContext,
    audit_log::{
        commands::describe,
        entry::{Entry, Verdict},
        pending::deny,
    },
};
use consensus::Ledger;
use model::{Caller, Class, Command, Name, Outcome, State};
use std::collections::BTreeMap;

/// Adds the time, and shows the record to the admins of its tenant if `is_shown` says so.
pub(crate) fn stamped(
    context: &NodeContext,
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

/// Records a command that the log has rejected. It gets no details, because a mistyped field may hold a secret. A
/// conflict breaks no rule, and the node mostly repeats the command by itself.
pub(crate) fn rejected(
    context: &NodeContext,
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
