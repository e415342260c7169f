//! Gives the fields that have two names the one that merges and patches know.

use super::Document;
use crate::{
    Kind,
    shape::{self, Property},
    yaml::{Content, Node},
};
use api::json::Schema;
use std::borrow::Cow;

impl Document {
    /// Its tree with the usual names. Simple kinds also accept those of the API, such as `strip_prefix`.
    pub(super) fn respelled(&self, schema: &Schema) -> Cow<'_, Node> {
        let mut tree = Cow::Borrowed(&self.tree);
        if self.kind() == Some(Kind::Deployment) {
            respell_replicas(tree.to_mut());
        }
        let Some(kind @ Kind::Simple(_)) = self.kind() else { return tree };
        for Property { name, key, .. } in shape::spec(schema, kind).properties {
            let is_written = self.tree.get("spec").is_some_and(|spec| spec.get(&key).is_some());
            if is_written && name != key && !key.ends_with("_ms") {
                tree.to_mut().rename("spec", &key, &name);
            }
        }
        tree
    }
}

/// An override with both names stays as it is, and is rejected when it is read.
fn respell_replicas(tree: &mut Node) {
    let overrides = tree.get_mut("spec").and_then(|spec| spec.get_mut("overrides"));
    let Some(Content::Map(overrides)) = overrides.map(|node| &mut node.content) else { return };
    for (_, changes) in overrides.iter_mut().filter(|(_, node)| node.get("numPartitions").is_none())
    {
        let Content::Map(fields) = &mut changes.content else { continue };
        for (name, _) in fields.iter_mut().filter(|(name, _)| name == "replicas") {
            "numPartitions".clone_into(name);
        }
    }
}
