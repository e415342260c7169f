//! `--at`: checks the moment before anything is read, and says which one is shown.

use crate::{
    command::Session,
    failure::Failure,
    moment::{Moment, local_text},
    render,
    resource_kind::ReadConsistency,
};
use api::{reason::COMPACTED, rpc, v1};

/// Prepares the reads of a command. Returns the revision that they show, if it is an earlier one.
pub(super) async fn enter(
    session: &Session,
    consistency: ReadConsistency,
) -> Result<Option<u64>, Failure> {
    let Some(moment) = consistency.at else { return Ok(None) };
    let found = resolve(session, moment).await?;
    let of_revision =
        found.time.and_then(|time| jiff::Timestamp::new(time.seconds, time.nanos).ok());
    let time = match moment {
        Moment::Time(time) => time,
        Moment::Revision(_) => of_revision.unwrap_or_default(),
    };
    render::count_ages_from(time);
    session.printer.say(&format!("as of {}, revision {}", local_text(time), found.revision));
    Ok(Some(found.revision))
}

/// Asks one server after the other, since the journal of one that has restored a snapshot is shorter.
async fn resolve(session: &Session, moment: Moment) -> Result<v1::PastRevision, Failure> {
    let ask = async || {
        let request = v1::GetRevisionRequest { at: moment.to_string() };
        session.client.call(rpc::history::GetRevision, request).await
    };
    let mut answer = ask().await;
    for _ in 1..session.client.servers_count() {
        if !answer.as_ref().is_err_and(|failure| failure.reason == COMPACTED) {
            break;
        }
        session.client.next_server();
        answer = ask().await;
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{MakeStatus, rejected, session_with_rejecting_nodes};

    #[tokio::test]
    async fn longer_journal_of_another_node_is_tried() {
        let gone = || rejected(COMPACTED, false);
        let nodes: [MakeStatus; 3] = [gone, gone, || rejected("EXISTS", false)];
        let session = session_with_rejecting_nodes(nodes).await;
        assert_eq!(resolve(&session, Moment::Revision(7)).await.unwrap_err().reason, "EXISTS");
    }
}
