//! Compares a resource that was changed by hand with the form in which its manifest left it.

use crate::{
    Present,
    diff::diff,
    history::{self, manifest_of},
    merge::{self, APPLIED},
};
use api::{json::Schema, v1};
use model::{Key, Meta, Row};
use std::collections::BTreeSet;

/// The fields that `muster stop` sets. They count only if a manifest names them.
const STOPS: [&str; 2] = ["/spec/stopped", "/spec/stoppedOn"];

/// The fields that the last applied manifest of a resource named, as JSON pointers.
pub fn named_fields(meta: &Meta) -> BTreeSet<String> {
    merge::read_fields(meta.annotations.get(APPLIED).map_or("", String::as_str))
}

impl Present {
    /// Makes the next manifest remove the fields of the spec that the `applied` row lacks, unless it names them.
    pub fn drop_fields_beyond(&mut self, schema: &Schema, key: &Key, applied: &Row) {
        let Some(applied) = manifest_of(schema, key, applied) else { return };
        let [had, has] = [&applied, &self.manifest].map(merge::fields);
        let added = has.difference(&had).filter(|field| {
            field.starts_with("/spec/") && !STOPS.iter().any(|stop| field.starts_with(*stop))
        });
        self.applied.extend(added.cloned());
    }
}

/// The first `most` differences from the applied row to the present one, in the `named` fields. A field that is gone counts
/// too, because another manifest may have replaced the names. With `is_replaced`, so does one that was added.
pub fn changes(
    schema: &Schema,
    key: &Key,
    rows: [&Row; 2],
    (named, is_replaced): (&BTreeSet<String>, bool),
    most: usize,
) -> Vec<v1::FieldChange> {
    let [applied, present] = rows.map(|row| {
        let mut manifest = manifest_of(schema, key, row).unwrap_or_default();
        merge::remove_empty(&mut manifest);
        manifest
    });
    let [had, has] = [&applied, &present].map(merge::fields);
    let others = had
        .union(&has)
        .filter(|field| is_replaced || !has.contains(*field))
        .filter(|field| !STOPS.iter().any(|stop| field.starts_with(*stop)));
    let fields: BTreeSet<String> = others.chain(named).cloned().collect();
    let mut restored = merge::merge(present.clone(), &applied, &fields, &BTreeSet::new());
    merge::remove_empty(&mut restored);
    let counted: BTreeSet<String> =
        diff(&restored, &present).into_iter().map(|change| change.field).collect();
    let all = history::changes(schema, key, rows[0], rows[1], usize::MAX);
    all.into_iter().filter(|change| counted.contains(&change.field)).take(most).collect()
}
