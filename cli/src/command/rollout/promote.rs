//! `muster rollout promote`: approves the wave that an update has reached.

use crate::{
    client::request_id,
    command::{Session, change::confirm, get, print_outcome, wait::WaitFlag},
    failure::Failure,
    render::{number, word},
    resource_kind::ResourceKind,
};
use api::{
    rpc,
    v1::{self, WaitGoal},
};

/// Flags of `muster rollout promote`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster rollout promote shop --wait\n  \
    muster rollout promote shop --generation 7")]
pub struct Arguments {
    /// Name of the deployment
    name: String,
    /// Promote only this generation, so that no later change gets your approval [default: the present one]
    #[arg(long, value_name = "GENERATION")]
    generation: Option<u64>,
    /// Approve a wave that is not ready for it, for example because one of its clusters is out of contact
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let Arguments { name, generation: given, force, wait } = arguments;
    let found = get::read(session, ResourceKind::Deployment, &name).await?;
    let update = super::newest(&found);
    let waits = found["rollout"]["awaits_approval"] == true || force;
    if given.is_none() && waits && session.may_ask() && !session.dry_run {
        let author = word(&found["note"]["by"]);
        confirm(&format!("this promotes {update}, which {author} has applied"))?;
    }
    let generation = given.unwrap_or_else(|| number(&found["meta"]["generation"]));
    let request = v1::PromoteRequest {
        resource: word(&found["meta"]["resource"]),
        generation,
        force,
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let answer = session.client.change(rpc::deployments::Promote, request).await;
    let revision = answer.as_ref().map_or(0, |outcome| outcome.revision);
    let done = format!("promoted at {update}");
    print_outcome(session, ResourceKind::Deployment, &name, answer, &done).await?;
    wait.for_deployment(session, &name, (WaitGoal::Update, revision)).await
}
