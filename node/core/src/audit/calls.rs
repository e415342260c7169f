//! Records that only the serving node knows: calls without a command, denied calls and rejected commands.

use super::target::checked;
use crate::{
    NodeContext,
    audit_log::{
        entry::{Entry, Verdict},
        pending::deny,
    },
    context::records::stamped,
};
use api::status::ClientError;
use identity::Principal;
use model::{Caller, Name, rejection::Code::NodeRemoved};
use std::time::Duration;
use tonic::{Code, Status};

const ANONYMOUS: &str = "anonymous";
/// Longest wait of a call for its record.
const WRITE_WAIT: Duration = Duration::from_secs(2);

/// Records a call that has no command, without waiting for the disk.
pub fn note(context: &NodeContext, caller: &Caller, entry: Entry) {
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
pub async fn record(context: &NodeContext, caller: &Caller, entry: Entry) {
    note(context, caller, entry);
    context.audit.flush(WRITE_WAIT).await;
}

/// The action of the call at a path: `call.Hosts.Get`.
pub fn call_action(path: &str) -> String {
    format!("call.{}", path.rsplit('.').next().unwrap_or(path).replace('/', "."))
}

/// Records the error of an access check, if it is a denial. The admins of `tenant` see only those of its own callers.
pub fn denied(
    context: &NodeContext,
    principal: Option<&Principal>,
    (action, tenant): (&str, Option<&Name>),
    status: &Status,
) {
    denied_on(context, principal, (action, tenant, ""), status);
}

/// [`denied`] for a request that names the resource `target`.
pub fn denied_on(
    context: &NodeContext,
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
        Some(caller) => state.has_role_in(caller, tenant),
        None => false,
    });
    deny(&context.audit, entry);
}

/// Records that an unknown caller has shown a wrong password, token or signature. It never waits, and its memory is
/// bounded. `resource` is empty or exists, so that the caller chooses no text; the admins of its tenant see the record.
pub fn refused(context: &NodeContext, action: &'static str, resource: &str, reason: &'static str) {
    let entry = Entry {
        outcome: Verdict::Denied,
        reason: reason.to_owned(),
        ..Entry::new(action, resource).by(ANONYMOUS)
    };
    deny(&context.audit, stamped(context, entry, |_, _| true));
}
