//! `Images.Prune`: deletes old content, and answers with what is really gone.

use crate::service::tenant_of;
use api::{convert::time_to_proto, v1};
use consensus::Ledger;
use model::{
    CatalogCommand, Command, ContentName, Name, Prunable, Prune, PruneLimits, State, Timestamp,
    limits::BATCH_MAX,
};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    blocking::aside,
    grpc_status::{of_decision, of_ledger, rejected},
    validation_time::ValidationTime,
};
use std::collections::BTreeSet;
use tonic::Status;

const OLDER_THAN_MS: u64 = 30 * 24 * 3_600_000;
const KEEP: u32 = 10;

fn describe(state: &State, tenant: &Name, (time, item): &(Timestamp, Prunable)) -> v1::PrunedItem {
    let (kind, name, content) = match item {
        Prunable::Version(package, version) => ("package", format!("{package}@{version}"), ""),
        Prunable::Tag(repository, tag, own) => ("tag", format!("{repository}:{tag}"), own.as_str()),
        Prunable::Image(digest) => {
            let row = state.images.get(&(tenant.clone(), *digest));
            ("image", format!("{}@{digest}", row.map_or("", |row| row.meta.name.as_str())), "")
        }
    };
    let id = format!("{kind} {name} {content}").trim_end().to_owned();
    v1::PrunedItem { id, kind: kind.to_owned(), name, stored_at: time_to_proto(*time) }
}

fn exists(state: &State, tenant: &Name, item: &Prunable) -> bool {
    match item {
        Prunable::Version(package, version) => state.package(tenant, package, version).is_some(),
        Prunable::Tag(repository, tag, _) => {
            let name = ContentName::Tag(tag.clone());
            state.contents.contains(&(tenant.clone(), repository.clone(), name))
        }
        Prunable::Image(digest) => state.images.contains(&(tenant.clone(), *digest)),
    }
}

pub(super) async fn run(
    context: &NodeContext,
    call: &AuthorizedCall<v1::PruneRequest>,
) -> Result<v1::PruneResponse, Status> {
    let asked = &call.request;
    context.linearize(call.deadline).await?;
    let before = context.ledger.read(State::clone);
    let tenant = tenant_of(&before, &asked.tenant).map_err(rejected)?;
    let now = before.time_at(context.clock.now());
    let limits = PruneLimits {
        before: Timestamp(now.0.saturating_sub(asked.older_than_ms.unwrap_or(OLDER_THAN_MS))),
        keep: asked.keep.unwrap_or(KEEP) as usize,
    };
    let (state, own) = (before.clone(), tenant.clone());
    let mut items = aside(move || state.prunable(&own, limits)).await?;
    let only = BTreeSet::from_iter(&asked.only);
    let more = items.len() >= BATCH_MAX;
    items.retain(|item| only.is_empty() || only.contains(&describe(&before, &tenant, item).id));
    items.truncate(BATCH_MAX);
    let listed = items.iter().map(|(_, item)| item.clone()).collect();
    let prune = Box::new(Prune { tenant: tenant.clone(), before: limits.before, items: listed });
    let (caller, command) = (call.caller.clone(), Command::Catalog(CatalogCommand::Prune(prune)));
    let after = if asked.validate_only {
        let (context, mut fork) = (context.clone(), before.clone());
        let tried = aside(move || {
            let (outcome, _) =
                context.try_on(&mut fork, caller, &command, &ValidationTime::default());
            (outcome, fork)
        });
        let (outcome, fork) = tried.await?;
        outcome.result.map_err(|rejection| of_decision(&rejection))?;
        fork
    } else {
        let (revision, _) = context.decided(caller, None, command, call.deadline).await?;
        let applied = context.ledger.wait_for(revision, call.deadline).await;
        applied.map_err(|error| of_ledger(&error))?;
        context.ledger.read(State::clone)
    };
    items.retain(|(_, item)| !exists(&after, &tenant, item));
    // Bytes that another tenant has too count as freed, because the answer must not tell about that tenant.
    let own = before.blobs().filter(|(_, of, _)| **of == tenant);
    let freed = own.filter(|(digest, ..)| after.blob_size(&tenant, *digest).is_none());
    Ok(v1::PruneResponse {
        items: items.iter().map(|item| describe(&before, &tenant, item)).collect(),
        freed_bytes: freed.map(|(.., bytes)| bytes).sum(),
        more,
    })
}
