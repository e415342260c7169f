//! Tells admins why sign-ins fail.
//!
//! Anonymous callers cause these failures, so they stay in the memory of the node that saw them, and out of the log. The
//! node that an admin asks tries each provider itself, and asks the other nodes for their failures.

use super::{
    Cause, Failure, SignOn, cache::PAUSE, issuer::Issuer, issuer_named, one_line, open_secret,
    secret_remedy,
};
use api::v1::{self, inspect_client::InspectClient};
use consensus::Ledger;
use futures::future::{join, join_all};
use model::{Caller, Name, NodeId, Role};
use node_core::{NodeContext, peers::STATUS_TIME};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use storage::lock;
use tokio::time::{Instant, timeout};

/// A failed sign-in is a problem for this long, unless another succeeds.
const FAILURE_LIFE: Duration = Duration::from_secs(15 * 60);
/// Shortest time between two lines in the node's log about failures that any caller can cause.
const LOG_EVERY: Duration = Duration::from_secs(1);
const LINE_BYTES_MAX: usize = 2_000;

/// The oldest knowledge that a reader accepts, and its longest wait for newer.
#[derive(Clone, Copy)]
pub(crate) struct Patience {
    age_max: Duration,
    wait: Duration,
}

impl Patience {
    /// For an admin who asks about the providers.
    pub(crate) const OF_QUESTION: Self = Self { age_max: PAUSE, wait: Duration::from_secs(2) };
    /// A summary is made every few seconds, and must not wait for a provider that hangs.
    const OF_SUMMARY: Self =
        Self { age_max: Duration::from_secs(60), wait: Duration::from_millis(300) };
}

/// The results of the sign-ins at this node.
#[derive(Default)]
pub(super) struct Record {
    failure: Option<(Instant, String)>,
    has_worked: bool,
    logged_at: Option<Instant>,
}

impl Issuer {
    /// Logs a failure, and returns its cause.
    pub(super) fn log(&self, failure: &Failure) -> Cause {
        let (cause, mut record) = (failure.cause, lock(&self.record));
        let is_of_person =
            matches!(cause, Cause::NoRole | Cause::ClaimUnusable | Cause::GroupsOmitted);
        if is_of_person || record.logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            record.logged_at = Some(Instant::now());
            let (provider, reason) =
                (&self.provider.meta.name, one_line(&failure.text, LINE_BYTES_MAX));
            tracing::warn!(%provider, code = cause.code(), %reason, "a sign-in met a problem");
        }
        cause
    }

    /// Logs a failure, keeps it if an admin can repair it, and returns its cause.
    pub(super) fn note(&self, failure: &Failure) -> Cause {
        let cause = self.log(failure);
        if !matches!(cause, Cause::NoRole | Cause::Refused | Cause::Expired | Cause::Unavailable) {
            lock(&self.record).failure =
                Some((Instant::now(), one_line(&failure.text, LINE_BYTES_MAX)));
        }
        cause
    }

    /// Notes that the provider has given a valid token.
    pub(super) fn note_success(&self) {
        let mut record = lock(&self.record);
        record.failure = None;
        record.has_worked = true;
    }

    fn last_failure(&self, node: NodeId) -> Option<String> {
        let failure = lock(&self.record).failure.clone();
        let (_, text) = failure.filter(|(at, _)| at.elapsed() < FAILURE_LIFE)?;
        Some(format!("at the last sign-in through control node {node}, {text}"))
    }
}

/// The failed sign-ins at this node by provider, for the other nodes.
pub(crate) fn own_failures(sign_on: &SignOn) -> BTreeMap<String, String> {
    let context = &sign_on.context;
    context.ledger.read(|state| {
        let issuers = lock(&sign_on.issuers);
        let mut failures = BTreeMap::new();
        for (name, issuer) in issuers.iter() {
            if state.providers.get(name) == Some(&issuer.provider)
                && let Some(text) = issuer.last_failure(context.node_id)
            {
                failures.insert(name.to_string(), text);
            }
        }
        failures
    })
}

async fn failures_of_others(context: NodeContext) -> BTreeMap<String, String> {
    let mut others: Vec<NodeId> =
        context.ledger.read(|state| state.nodes.iter().map(|(id, _)| *id).collect());
    others.retain(|id| *id != context.node_id);
    let mut asked = Vec::new();
    for id in others {
        asked.push(failures_of(&context, id));
    }
    join_all(asked).await.into_iter().flatten().flatten().collect()
}

async fn failures_of(context: &NodeContext, id: NodeId) -> Option<BTreeMap<String, String>> {
    let mut client = InspectClient::new(context.peers.channel(id).ok()?);
    let status = timeout(STATUS_TIME, client.get_status(v1::GetNodeStatusRequest {})).await;
    Some(status.ok()?.ok()?.into_inner().provider_failures)
}

/// The problem of each provider that has one.
pub(crate) async fn problems(sign_on: &SignOn, patience: Patience) -> BTreeMap<Name, String> {
    let context = &sign_on.context;
    let names: Vec<Name> =
        context.ledger.read(|state| state.providers.iter().map(|(name, _)| name.clone()).collect());
    let issuers: Vec<Arc<Issuer>> =
        names.iter().filter_map(|name| issuer_named(sign_on, name.as_str())).collect();
    if issuers.is_empty() {
        return BTreeMap::new();
    }
    let mut tries = Vec::new();
    for issuer in &issuers {
        tries.push(issuer.younger_than(patience.age_max));
    }
    let reports = &sign_on.reports;
    let asking = reports.get(patience.age_max, Box::pin(failures_of_others(context.clone())));
    // The loads continue after the wait, so the next reader gets their results.
    let _late = timeout(patience.wait, join(join_all(tries), asking)).await;
    let (mut reported, mut found) =
        (reports.last().map(|(_, last)| last).unwrap_or_default(), BTreeMap::new());
    for issuer in &issuers {
        let name = &issuer.provider.meta.name;
        // A healthy provider may need longer than the wait of a summary.
        let is_silent = patience.wait >= PAUSE && issuer.metadata.last().is_none();
        let problem = known_problem(context, issuer)
            .or_else(|| reported.remove(name.as_str()))
            .or_else(|| missing_part(context, issuer))
            .or_else(|| is_silent.then(|| "it has not answered yet".to_owned()));
        found.extend(problem.map(|text| (name.clone(), text)));
    }
    found
}

fn known_problem(context: &NodeContext, issuer: &Issuer) -> Option<String> {
    let of_discovery = issuer.metadata.last().and_then(|(_, loaded)| loaded.err());
    let failure = of_discovery.or_else(|| open_secret(context, &issuer.provider).err());
    failure.map(|failure| failure.text).or_else(|| issuer.last_failure(context.node_id))
}

/// A step of the setup that is still to do. Few providers say that they have public clients, so only a sign-in proves
/// that no secret is needed.
fn missing_part(context: &NodeContext, issuer: &Issuer) -> Option<String> {
    let (provider, name) = (&issuer.provider, &issuer.provider.meta.name);
    let (has_binding, has_sign_in) = context.ledger.read(|state| {
        let mut sign_ins = state.tokens.iter().filter_map(|(_, token)| token.kind.as_person());
        (
            !state.bindings_of_provider(name).is_empty(),
            sign_ins.any(|own| own.person.provider == *name),
        )
    });
    let metadata = issuer.metadata.last().and_then(|(_, loaded)| loaded.ok());
    let may_be_public =
        metadata.is_none_or(|metadata| metadata.offers_method("none") == Some(true));
    let has_worked = has_sign_in || lock(&issuer.record).has_worked;
    if !(provider.spec.is_for_ci() || provider.secret.is_some() || may_be_public || has_worked) {
        let remedy = secret_remedy(provider);
        return Some(format!("it has no client secret; unless the client is public, {remedy}"));
    }
    (!has_binding).then(|| "no role binding names it, so nobody can sign in; apply a RoleBinding with provider and claims".to_owned())
}

/// Adds the problems of the providers to a tenant's summary, if its reader is an admin everywhere.
pub(crate) async fn add_to_summary(
    sign_on: &SignOn,
    reader: &Caller,
    summary: &mut v1::FleetSummary,
) {
    let context = &sign_on.context;
    if !context.ledger.read(|state| state.roles_of_caller(reader, None).contains(&Role::Admin)) {
        return;
    }
    for (name, text) in problems(sign_on, Patience::OF_SUMMARY).await {
        summary.problems_total += 1;
        summary.problems.push(v1::Problem {
            id: format!("providers/{name}"),
            health: v1::Health::Degraded.into(),
            title: format!("Sign-ins through identity provider {name} may fail"),
            text,
            ..v1::Problem::default()
        });
    }
}
