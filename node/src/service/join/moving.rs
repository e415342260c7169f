//! Checks the new addresses of a member before any node uses them.

use consensus::Peer;
use model::{Class, NodeId, Rejection};
use node_core::{NodeContext, grpc_status};
use tonic::Status;

/// Rejects a peer address at which the node does not answer, and a node that also runs at its
/// recorded address. Two processes with one id could vote twice.
pub(super) async fn check_move(
    context: &NodeContext,
    id: NodeId,
    recorded: &Peer,
    announced: &Peer,
) -> Result<(), Status> {
    let (old, new) = (&recorded.peer_addr, &announced.peer_addr);
    if old == new {
        return Ok(());
    }
    let (at_old, at_new) = tokio::join!(context.peers.probe(id, old), context.peers.probe(id, new));
    let Some(at_new) = at_new else {
        let message = format!("node {} cannot reach node {id} at {new}", context.node_id);
        let remedy = "open the port, or name a reachable address with --advertise-peer";
        let code = grpc_status::NODE_UNREACHABLE;
        let refused = grpc_status::rejection(Class::FailedPrecondition, code, &message, remedy);
        return Err(grpc_status::of_rejection(&refused));
    };
    // Both addresses may lead to one process, such as a name and its IP address.
    if at_old.is_some_and(|at_old| at_old.started_at != at_new.started_at) {
        let message = format!("another process runs as node {id} at {old}");
        let remedy = "keep that process, and delete the folder of this one";
        let code = grpc_status::NODE_COPIED;
        let refused = grpc_status::rejection(Class::FailedPrecondition, code, &message, remedy);
        let details = [("peer_addr".to_owned(), old.clone())].into();
        return Err(grpc_status::of_rejection(&Rejection { details, ..refused }));
    }
    Ok(())
}
