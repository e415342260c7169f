//! Lists images together with the tags that were only pushed. A tag becomes an image when it is deployed.

use crate::{
    command::Session, failure::Failure, global::Output, render::say, resource_kind::ResourceKind,
};
use api::{rpc, v1};
use serde_json::Value;

pub(crate) async fn print_list(session: &Session, rows: &[Value]) -> Result<(), Failure> {
    let is_for_people = matches!(session.printer.output, Output::Table | Output::Wide);
    // The images are worth listing without them.
    let pushed =
        if is_for_people { pushed(session).await.unwrap_or_default() } else { Default::default() };
    if !rows.is_empty() || pushed.names.is_empty() {
        session.printer.list(ResourceKind::Image, rows)?;
    }
    if !pushed.names.is_empty() {
        say("pushed to the registry, and not deployed yet:");
        pushed.names.iter().for_each(|name| say(&format!("  {name}")));
    }
    if pushed.more {
        say("  and more");
    }
    Ok(())
}

async fn pushed(session: &Session) -> Result<v1::PushedImages, Failure> {
    let request = v1::ListPushedRequest { tenant: session.client.tenant().await? };
    session.client.call(rpc::images::ListPushed, request).await
}
