//! `--wait` of a decision about a version, which moves the deployments that follow the product.

use super::ReleaseArgument;
use crate::{
    command::{
        Session, get,
        wait::{self, Awaited, WaitFlag},
    },
    failure::{Failure, exit},
    render::word,
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1::WaitGoal;

/// The intended effect of a decision on the followers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// They have the version.
    Take,
    /// They have another version.
    Leave,
}

/// Waits until the tenant's followers run. The decision itself has changed their versions, unless something prevents it.
pub(super) async fn wait(
    session: &Session,
    named: &ReleaseArgument,
    effect: Effect,
    flag: WaitFlag,
) -> Result<(), Failure> {
    let Some(span) = flag.span(session) else { return Ok(()) };
    let (product, version) = &named.release;
    let mut followers = get::rows(session, ResourceKind::Deployment, ListFilter::default()).await?;
    followers.retain(|row| {
        row["spec"]["follows_certified"] == true
            && row["spec"]["package"] == *product
            && row["meta"]["deletion"].is_null()
    });
    if followers.is_empty() {
        session.printer.say(&format!("no deployment of this tenant follows {product}"));
    }
    let should_have = effect == Effect::Take;
    if let Some(row) =
        followers.iter().find(|row| (row["spec"]["version"] == *version) != should_have)
    {
        let (name, own) = (word(&row["meta"]["name"]), word(&row["spec"]["version"]));
        let message = format!("the decision is stored, but deployment {name} keeps version {own}");
        let rule = if should_have { "a newer" } else { "another" };
        let remedy = format!(
            "it needs {rule} certified version, and an update that is not paused; see `muster release list {product}`"
        );
        return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy));
    }
    let resources = followers.iter().map(|row| word(&row["meta"]["resource"]));
    let all = resources.map(|resource| Awaited::affected(&resource, (WaitGoal::Update, 0)));
    wait::for_all(session, all.collect(), span).await
}
