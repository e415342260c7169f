//! Applies a patch to a manifest, as JSON Merge Patch (RFC 7386) does: objects are merged, `null` removes a field,
//! and everything else is replaced. `targets` is replaced too, because its fields exclude each other.
//!
//! `{$add: [..], $remove: [..]}` changes a list of strings, and `{$increment: N}` a number. Neither needs the
//! caller to read the present value first, so concurrent changes are not lost.

use crate::{
    field::Field,
    path::quoted,
    yaml::{Content, Node},
};
use std::collections::{BTreeMap, BTreeSet};

/// The result of a patch. Its nodes keep their positions in the patch.
pub(crate) fn patched(present: Node, patch: &Field<'_>) -> Node {
    let position = patch.position();
    let Some(node) = patch.node() else { return Node { content: Content::Removed, position } };
    let has = |key| node.get(key).is_some();
    let content = match &node.content {
        Content::Map(_) if has("$increment") => {
            let step: u32 =
                patch.object(&["$increment"]).require("$increment").number().unwrap_or_default();
            let number: u64 = present.text().and_then(|text| text.parse().ok()).unwrap_or_default();
            Node::from_json(&number.saturating_add(step.into()).into()).content
        }
        Content::Map(_) if has("$add") || has("$remove") => Content::List(list(&present, patch)),
        Content::Map(_) if !is_targets(patch.path()) => {
            let mut fields = match present.content {
                Content::Map(fields) => fields.into_iter().collect(),
                _ => BTreeMap::new(),
            };
            for (key, member) in patch.members() {
                let present = fields.remove(key).unwrap_or_default();
                fields.insert(key.to_owned(), patched(present, &member));
            }
            Content::Map(fields.into_iter().collect())
        }
        content => content.clone(),
    };
    Node { content, position }
}

/// A message for each label and each item of a list that a patch removes in vain, as after a typing error.
pub(crate) fn missing_items(present: &Node, patch: &Node) -> Vec<String> {
    let Content::Map(fields) = &patch.content else { return Vec::new() };
    let (mut messages, empty) = (Vec::new(), Node::default());
    for (key, member) in fields {
        let present = present.get(key).unwrap_or(&empty);
        let known: BTreeSet<_> = present.items().iter().filter_map(Node::text).collect();
        let removed =
            member.get("$remove").into_iter().flat_map(Node::items).filter_map(Node::text);
        let labels = match &member.content {
            Content::Map(labels) if key == "labels" => &labels[..],
            _ => &[],
        };
        let labels = labels.iter().filter(|(_, value)| value.content == Content::Null);
        let labels = labels.map(|(key, _)| key.as_str()).filter(|key| present.get(key).is_none());
        for item in removed.filter(|item| !known.contains(item)).chain(labels) {
            messages.push(format!("{} is not among the {key}, so it is not removed", quoted(item)));
        }
        messages.extend(missing_items(present, member));
    }
    messages
}

/// The parts of `targets` exclude each other, so it is replaced as a whole.
fn is_targets(path: &str) -> bool {
    matches!(
        path.split('.').collect::<Vec<_>>()[..],
        ["spec", "targets"] | ["spec", "overrides", _, "targets"]
    )
}

fn list(present: &Node, patch: &Field<'_>) -> Vec<Node> {
    let fields = patch.object(&["$add", "$remove"]);
    let removed: BTreeSet<String> = fields.get("$remove").texts().into_iter().collect();
    let added = fields
        .get("$add")
        .list(|item| Node { content: Content::Text(item.text()), position: item.position() });
    let mut seen = BTreeSet::new();
    let mut is_new = |text: &str| !removed.contains(text) && seen.insert(text.to_owned());
    let items = present.items().iter().cloned().chain(added);
    items.filter(|item| item.text().is_none_or(&mut is_new)).collect()
}
