//! The change that a manifest makes when it is merged with the present resource.

use super::{Document, Errors};
use crate::{
    Change, Kind, Present,
    change::{canonical, metadata},
    defaults,
    deploy::passwords::with_moved_words,
    merge, read,
    yaml::Node,
};
use api::{json::Schema, v1};
use std::collections::BTreeSet;

impl Document {
    /// Merges its `draft` with the present resource.
    ///
    /// # Errors
    /// If the merged manifest is invalid.
    pub fn merge(
        &self,
        schema: &Schema,
        draft: v1::Document,
        present: Option<&Present>,
    ) -> Result<Change, Errors> {
        self.merge_with(schema, draft, present, None)
    }

    /// Like [`Self::merge`], but moves the passwords in the command of a task to its arguments, where a host can fill
    /// them in. The manifest then counts as naming those, so that the next merge does not repeat them.
    ///
    /// # Errors
    /// If the merged manifest is invalid.
    pub fn merge_for_hiding(
        &self,
        schema: &Schema,
        draft: v1::Document,
        present: Option<&Present>,
    ) -> Result<Change, Errors> {
        let change = self.merge(schema, draft.clone(), present)?;
        match with_moved_words(draft, present, &change) {
            Some(moved) => self.merge_with(schema, moved, present, Some("/spec/args")),
            None => Ok(change),
        }
    }

    fn merge_with(
        &self,
        schema: &Schema,
        mut draft: v1::Document,
        present: Option<&Present>,
        also_named: Option<&str>,
    ) -> Result<Change, Errors> {
        // Packages never change, and role bindings are replaced as a whole.
        if matches!(self.kind(), Some(Kind::Package | Kind::RoleBinding)) {
            if let Some(present) = present {
                present.keep_records(&mut draft);
            }
            return Ok(Change::new(schema, present, draft));
        }
        let tree = self.respelled(schema);
        let mut named = merge::fields(&tree.to_json());
        named.extend(also_named.map(str::to_owned));
        let seen = metadata(&mut draft).and_then(|(_, revision)| *revision);
        Ok(match (present, seen) {
            (None, None) => Change::new(schema, None, draft).guarded(0, &named),
            // An export has every field, so it says nothing about those that its user cares for.
            (None, Some(_)) => Change::new(schema, None, draft).guarded(0, &BTreeSet::new()),
            (Some(present), Some(seen)) => {
                defaults::keep_days(&tree, present, &mut draft);
                let change = Change::new(schema, Some(present), draft);
                // A manifest without changes overwrites nothing, so its revision does not matter.
                let revision = if change.fields.is_empty() { present.revision } else { seen };
                change.guarded(revision, &present.applied)
            }
            (Some(present), None) => {
                let wanted = canonical(schema, &draft);
                let merged =
                    merge::merge(present.manifest.clone(), &wanted, &named, &present.applied);
                let merged = Node { position: self.tree.position, ..Node::from_json(&merged) };
                let mut merged = self.read(&merged, |root| read::draft(root, schema, ""))?;
                defaults::keep_days(&tree, present, &mut merged);
                Change::new(schema, Some(present), merged).guarded(present.revision, &named)
            }
        })
    }
}
