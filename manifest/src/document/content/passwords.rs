//! The part of a content version that everybody may compute, because it does not depend on passwords.

use super::{Document, NamedPath};
use crate::{
    import::compose::passwords,
    path::child,
    yaml::{Content, Node},
};
use std::collections::BTreeMap;

impl Document {
    /// The beginning of the content version of a package with passwords, or `None` without any. It does not depend on them,
    /// nor on the files at its `paths`.
    pub fn version_prefix(&self, paths: &[NamedPath]) -> Option<String> {
        let mut fields = Vec::new();
        find(self.tree.get("spec")?, "spec", "", &mut fields);
        if fields.is_empty() {
            return None;
        }
        fields.extend(paths.iter().map(|named| named.field.clone()));
        let blank = BTreeMap::from_iter(fields.into_iter().map(|field| (field, String::new())));
        Some(format!("content-{:.8}-", hex::encode(self.hash(&["spec"], &blank))))
    }
}

fn words(node: &Node) -> Vec<&str> {
    match &node.content {
        Content::List(items) => items.iter().filter_map(Node::text).collect(),
        _ => Vec::new(),
    }
}

/// Adds the fields that may have a password. `name` is that of the variable, parameter or file which the node gives a value.
fn find(node: &Node, path: &str, name: &str, fields: &mut Vec<String>) {
    match &node.content {
        Content::Null | Content::Removed => {}
        Content::Text(text) | Content::Plain(_, text) => {
            let is_named = passwords::is_setting(name) || path.contains(".env") && name != "key";
            if passwords::is_variable(if is_named { name } else { "" }, text)
                || passwords::in_file(name, text.as_bytes(), &[])
            {
                fields.push(path.to_owned());
            }
        }
        Content::List(items) => {
            for (index, item) in items.iter().enumerate() {
                find(item, &format!("{path}[{index}]"), name, fields);
            }
        }
        Content::Map(entries) => {
            let parts = ["command", "args"];
            let command =
                Vec::from_iter(parts.iter().filter_map(|key| node.get(key)).flat_map(words));
            if passwords::in_words(&command).contains(&true) {
                fields.extend(parts.map(|key| child(path, key)));
            }
            let of_value = node.get("name").and_then(Node::text).unwrap_or(name);
            for (key, inner) in entries {
                let is_value = ["default", "literal", "value"].contains(&key.as_str());
                find(
                    inner,
                    &child(path, key),
                    if is_value { of_value } else { key.as_str() },
                    fields,
                );
            }
        }
    }
}
