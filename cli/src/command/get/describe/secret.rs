//! The lines of `describe` about a secret. The API never returns its values.

use super::Fact;
use crate::render::{age, word, words};
use serde_json::Value;

pub(super) fn facts(secret: &Value) -> Vec<Fact> {
    let (meta, spec) = (&secret["meta"], &secret["spec"]);
    let users = Some(words(&spec["used_by"])).filter(|users| users != "-");
    let kept = if spec["memory_only"] == true { "in memory only" } else { "on disk" };
    vec![
        ("Name", word(&meta["name"])),
        ("Keys", words(&spec["keys"])),
        ("Version", word(&meta["generation"])),
        ("Used by", users.unwrap_or_else(|| "nothing".to_owned())),
        ("On hosts", kept.to_owned()),
        ("Created", format!("{} ago", age(&meta["created_at"]))),
    ]
}
