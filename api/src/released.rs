//! Programs written against release 0.17 keep working: its protocol is a part of today's.

use crate::json::DESCRIPTORS;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind};
use std::collections::BTreeSet;

/// The compiled protos of commit b048f038.
const RELEASED: &[u8] = include_bytes!("../../tests/fixtures/b048f038/descriptors.bin");

fn field(field: &FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(words) => words.full_name().to_owned(),
        other => format!("{other:?}"),
    };
    let (number, name) = (field.number(), field.name());
    let oneof = field.containing_oneof().map(|oneof| oneof.name().to_owned()).unwrap_or_default();
    format!("{number} {name} {kind} {:?} {oneof}", field.cardinality())
}

/// Every fact that a client relies on, one a line.
fn facts(descriptors: &[u8]) -> BTreeSet<String> {
    let pool = DescriptorPool::decode(descriptors).unwrap();
    let mut facts = BTreeSet::new();
    for message in pool.all_messages() {
        let name = message.full_name().to_owned();
        facts.extend(
            message.fields().map(|descriptor| format!("message {name}: {}", field(&descriptor))),
        );
    }
    for words in pool.all_enums() {
        let name = words.full_name().to_owned();
        let word = |variant: prost_reflect::EnumValueDescriptor| {
            format!("enum {name}: {} {}", variant.number(), variant.name())
        };
        facts.extend(words.values().map(word));
    }
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let (input, output) = (method.input(), method.output());
        facts.insert(format!(
            "rpc {}: {} {} to {} {}",
            method.full_name(),
            input.full_name(),
            method.is_client_streaming(),
            output.full_name(),
            method.is_server_streaming()
        ));
    }
    facts
}

#[test]
fn nothing_of_the_released_protocol_is_removed_renumbered_or_retyped() {
    let (released, now) = (facts(RELEASED), facts(DESCRIPTORS));
    assert!(released.len() > 500, "the released protocol is read");
    let lost: Vec<_> = released.difference(&now).cloned().collect();
    // These are streams now. On the wire, a stream with one message is a unary call.
    let one = "muster.v1.PeerPayload false";
    let unary = |rpc| format!("rpc muster.v1.{rpc}: {one} to {one}");
    assert_eq!(lost, ["Forward.Linearize", "Forward.Propose", "Raft.Append"].map(unary));
}
