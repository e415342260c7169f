//! The audit log: the folder `audit/`, of which every control node has a copy.
//!
//! Records belong to streams, in which they have rising positions. Every node derives the stream `CHANGES` from its
//! journal, with the same result. The calls and denials that only one node knows are two streams of that node. A node
//! only appends to a stream, and copies from the others what it lacks. So a position in each stream is a cursor that
//! works on any node.
//!
//! Reading order: `derive` (records of the journal), `calls` (those of this node), `peers`, `keeper` (the only writer), `list`.

mod calls;
mod derive;
mod keeper;
pub mod list;
mod peers;
mod target;
#[cfg(test)]
mod tests;

pub use crate::audit_log::{commands::of_volume, entry::Entry};
pub use calls::{call_action, denied, denied_on, note, record, refused};
pub use keeper::start;
pub use list::list;
pub use peers::{answer, hand_over};
pub(crate) use target::target_of;
pub use target::target_of_document;
