//! The internal state of a node as a tree of values.

use api::v1;
use std::collections::BTreeMap;

/// A branch of the tree.
#[derive(Debug, Default)]
pub struct InspectTree {
    pub values: BTreeMap<String, String>,
    pub children: BTreeMap<String, InspectTree>,
}

impl InspectTree {
    /// Adds a value.
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.values.insert(name.to_owned(), value.to_string());
        self
    }

    /// The branch at `path`, created with its parents if missing.
    pub fn at(&mut self, path: &str) -> &mut Self {
        let mut branch = self;
        for name in path.split('/').filter(|name| !name.is_empty()) {
            branch = branch.children.entry(name.to_owned()).or_default();
        }
        branch
    }

    pub fn find(self, path: &str) -> Option<Self> {
        let mut branch = self;
        for name in path.split('/').filter(|name| !name.is_empty()) {
            branch = branch.children.remove(name)?;
        }
        Some(branch)
    }

    /// Converts the tree to a message, down to `depth` levels and until `left` entries are used.
    pub fn into_proto(self, name: String, depth: u32, left: &mut usize) -> v1::InspectTree {
        *left = left.saturating_sub(1 + self.values.len());
        let mut children = Vec::new();
        if depth > 0 {
            for (name, child) in self.children {
                if *left == 0 {
                    break;
                }
                children.push(child.into_proto(name, depth - 1, left));
            }
        }
        v1::InspectTree { name, values: self.values, children }
    }
}
