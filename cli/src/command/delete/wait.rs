//! Waits for the end of a deletion.

use super::Resource;
use crate::{
    command::{
        Session,
        host::operation,
        volume,
        wait::{Poll, ProgressBar},
    },
    failure::{Failure, exit},
    render::{count, short},
    resource_kind::ListFilter,
};
use tokio::time::Instant;

/// Waits until a resource is gone.
pub(super) async fn until_gone(
    session: &Session,
    (kind, resource): &Resource,
    deadline: Instant,
) -> Result<(), Failure> {
    let name = short(resource);
    let left = deadline.saturating_duration_since(Instant::now()).as_secs();
    session.printer.say(&format!("waiting up to {left}s until {name} is gone"));
    let (progress, mut poll) = (ProgressBar::new(&name), Poll::until(session, deadline));
    loop {
        let found = match kind.get(&session.client, resource).await {
            Err(missing) if missing.code == "NOT_FOUND" => break,
            found => found?,
        };
        progress.show(&found);
        if !poll.again().await {
            progress.end();
            let text = found["status"]["text"].as_str().unwrap_or_default();
            let message = format!("{name} still exists after the timeout: {text}");
            let remedy = "run the command again with a longer --wait or --timeout; --force skips hosts out of contact";
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy));
        }
    }
    progress.end();
    Ok(())
}

/// Waits until the hosts have their earlier files and settings back, if the resource was a host configuration.
pub(super) async fn until_config_has_left(
    session: &Session,
    (_, resource): &Resource,
    deadline: Instant,
) -> Result<(), Failure> {
    let mut poll = Poll::until(session, deadline);
    match operation::wait_for_config(session, resource, &mut poll).await {
        // Its operation is deleted after the last host.
        Err(missing) if missing.code == "NOT_FOUND" => Ok(()),
        result => result,
    }
}

/// Waits until the hosts have removed the volumes of a deleted deployment.
pub(super) async fn until_volumes_are_gone(
    session: &Session,
    (_, resource): &Resource,
    deadline: Instant,
) -> Result<(), Failure> {
    let deployment = resource.rsplit('/').next().map(str::to_owned);
    let filter = ListFilter { deployment, ..ListFilter::default() };
    let mut poll = Poll::until(session, deadline);
    loop {
        let left = volume::list(session, &filter, false).await?.len() as u64;
        if left == 0 {
            return Ok(());
        }
        if !poll.again().await {
            let message = format!("{} still has {}", short(resource), count(left, "volume"));
            let remedy = "hosts remove them once they are in contact; see `muster get volumes`";
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy));
        }
    }
}
