//! `muster rollout pin` and `unpin`, and the rollback of one cluster.

use crate::{
    client::request_id,
    command::{Session, print_outcome, wait::WaitFlag},
    failure::Failure,
    resource_kind::ResourceKind,
};
use api::{
    rpc,
    v1::{self, WaitGoal},
};

const KIND: ResourceKind = ResourceKind::Deployment;

/// Flags of `muster rollout pin`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster rollout pin shop --cluster north --reason 'stocktaking until Friday'")]
pub struct PinArguments {
    /// Name of the deployment
    name: String,
    /// The cluster that keeps its version and settings
    #[arg(long, value_name = "NAME")]
    cluster: String,
    /// Reason, for `muster status`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    wait: WaitFlag,
}

/// Flags of `muster rollout unpin`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster rollout unpin shop --cluster north --wait")]
pub struct UnpinArguments {
    /// Name of the deployment
    name: String,
    /// The pinned cluster
    #[arg(long, value_name = "NAME")]
    cluster: String,
    /// Ignore maintenance windows, freezes and idle probes
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn pin(session: &Session, arguments: PinArguments) -> Result<(), Failure> {
    let PinArguments { name, cluster, reason, wait } = arguments;
    let asked =
        v1::PinRequest { cluster, reason: reason.unwrap_or_default(), ..Default::default() };
    send(session, &name, asked, wait).await
}

/// Pins a cluster, perhaps to an earlier generation.
pub(super) async fn send(
    session: &Session,
    name: &str,
    asked: v1::PinRequest,
    wait: WaitFlag,
) -> Result<(), Failure> {
    let resource = KIND.resource(&session.client.tenant().await?, name)?;
    let call = async |validate_only: bool, at_revision: u64| -> Result<v1::Outcome, Failure> {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let allow_removal = session.allow_removal(at_revision);
        let request = v1::PinRequest {
            resource,
            validate_only,
            request_id,
            at_revision,
            allow_removal,
            ..asked.clone()
        };
        let outcome = session.client.change(rpc::deployments::Pin, request).await?;
        if asked.with_data && validate_only {
            // Says from when the copy is, before anything changes.
            session.warn(&outcome.warnings);
        }
        Ok(outcome)
    };
    if asked.with_data && session.printer.is_structured() && !session.dry_run {
        call(true, 0).await?;
    }
    let answer = session.change_naming_data(call).await;
    let revision = answer.as_ref().map_or(0, |outcome| outcome.revision);
    let result = answer.as_ref().ok().and_then(|outcome| outcome.rollback.clone());
    let done = if asked.roll_back { "rolled back and pinned" } else { "pinned" };
    print_outcome(session, KIND, name, answer, &format!("{done} on {}", asked.cluster)).await?;
    if let Some(result) = result {
        session.printer.say(&result.text);
    }
    let change = v1::AwaitedChange {
        revision,
        goal: WaitGoal::Pin.into(),
        cluster: asked.cluster,
        with_data: asked.with_data,
    };
    wait.for_cluster(session, name, change).await
}

pub(super) async fn unpin(session: &Session, arguments: UnpinArguments) -> Result<(), Failure> {
    let UnpinArguments { name, cluster, now, wait } = arguments;
    let request = v1::UnpinRequest {
        resource: KIND.resource(&session.client.tenant().await?, &name)?,
        cluster: cluster.clone(),
        now,
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let answer = session.client.change(rpc::deployments::Unpin, request).await;
    let revision = answer.as_ref().map_or(0, |outcome| outcome.revision);
    print_outcome(session, KIND, &name, answer, &format!("unpinned on {cluster}")).await?;
    let goal = WaitGoal::Update.into();
    let change = v1::AwaitedChange { revision, goal, cluster, with_data: false };
    wait.for_cluster(session, &name, change).await
}
