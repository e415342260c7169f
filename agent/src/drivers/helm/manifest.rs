//! The objects in the manifest of a release.

use serde_json::Value;

/// Deepest nesting of an object that is read. The parser is recursive.
const DEPTH_MAX: usize = 40;

pub(super) const DEFINITION: &str = "CustomResourceDefinition";

fn documents(manifest: &str) -> impl Iterator<Item = &str> {
    // Helm puts this line between all documents.
    manifest.trim_start_matches("---\n").split("\n---\n")
}

/// The objects of a document that mentions one of these kinds: itself, or the items of a list.
fn objects(document: &str, kinds: &[&str]) -> Vec<Value> {
    // It is large and deep, and only its kind matters.
    if document.contains("\nkind: CustomResourceDefinition") {
        return vec![serde_json::json!({ "kind": DEFINITION })];
    }
    if !kinds.iter().any(|kind| document.contains(kind)) {
        return Vec::new();
    }
    let Some(mut object) = parsed(document) else {
        // Helm's parser accepts a little more.
        let kind = document.lines().find_map(|line| line.strip_prefix("kind:"));
        return kind
            .map(|kind| serde_json::json!({ "kind": kind.trim().trim_matches(['"', '\'']) }))
            .into_iter()
            .collect();
    };
    match object.get_mut("items").map(Value::take) {
        Some(Value::Array(items))
            if object["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) =>
        {
            items
        }
        _ => vec![object],
    }
}

fn is_among(object: &Value, kinds: &[&str]) -> bool {
    // Custom resources may be named like the built-in kinds.
    let is_built_in = object["apiVersion"]
        .as_str()
        .is_none_or(|api| !api.contains('.') || api.starts_with("apiextensions.k8s.io/"));
    is_built_in && kinds.iter().any(|kind| object["kind"] == *kind)
}

/// The objects of these kinds.
pub(super) fn of_kinds(manifest: &str, kinds: &[&str]) -> Vec<Value> {
    documents(manifest)
        .flat_map(|text| objects(text, kinds))
        .filter(|object| is_among(object, kinds))
        .collect()
}

/// All objects. Of a CRD only the kind is read.
pub(super) fn all(manifest: &str) -> impl Iterator<Item = Value> {
    documents(manifest).flat_map(|text| objects(text, &["kind"]))
}

/// Reads YAML that Helm would accept, and that is not very deep.
pub(super) fn parsed(text: &str) -> Option<Value> {
    let options = serde_saphyr::options! {
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
        budget: serde_saphyr::budget! { max_depth: DEPTH_MAX },
    };
    serde_saphyr::from_str_with_options(text, options).ok()
}

/// The manifest without those of its claims and CRDs that `later` has changed; `None` if there are none. A claim cannot
/// shrink, and an earlier CRD may lack the version in which the cluster has stored resources.
pub(super) fn without_outdated(manifest: &str, later: &str) -> Option<String> {
    let is_lasting = |text: &&str| {
        let kinds = ["PersistentVolumeClaim", DEFINITION];
        matches!(&objects(text, &kinds)[..], [object] if is_among(object, &kinds))
    };
    // A CRD is too deep for the parser.
    let name_of = |text: &str| {
        let metadata = text.lines().skip_while(|line| !line.starts_with("metadata:")).skip(1);
        let block = metadata.take_while(|line| line.is_empty() || line.starts_with([' ', '#']));
        let block = parsed(&Vec::from_iter(block).join("\n")).filter(Value::is_object);
        block
            .or_else(|| Some(parsed(text)?["metadata"].take()))
            .map(|metadata| metadata["name"].clone())
    };
    let changed =
        documents(later).filter(is_lasting).filter(|text| !manifest.contains(text.trim()));
    let changed = Vec::from_iter(changed.filter_map(name_of));
    let (outdated, kept): (Vec<_>, Vec<_>) = documents(manifest).partition(|text| {
        is_lasting(text) && name_of(text).is_some_and(|name| changed.contains(&name))
    });
    (!outdated.is_empty())
        .then(|| kept.iter().fold(String::new(), |all, text| format!("{all}---\n{text}\n")))
}

/// A manifest of the objects that only the `earlier` one has, except those to keep.
pub(super) fn only_in(earlier: &str, later: &str, kept_kinds: &[&str]) -> String {
    if earlier.is_empty() || earlier == later {
        return String::new();
    }
    let later: Vec<_> = all(later).collect();
    // One of them may leave the namespace out, and an object that could not be read has no name.
    let may_be = |old: &Value, new: &Value| {
        old["kind"] == new["kind"]
            && [&old["metadata"]["name"], &Value::Null].contains(&&new["metadata"]["name"])
    };
    let orphans = all(earlier).filter(|old| {
        old["metadata"]["name"].is_string()
            && !is_among(old, kept_kinds)
            && old["metadata"]["annotations"]["helm.sh/resource-policy"] != "keep"
            && !later.iter().any(|new| may_be(old, new))
    });
    orphans.fold(String::new(), |text, object| format!("{text}---\n{object}\n"))
}

/// The manifest without the objects of these kinds; `None` if it has none.
pub(super) fn without(manifest: &str, kinds: &[&str]) -> Option<String> {
    let (mut kept, mut has_any) = (String::new(), false);
    for text in documents(manifest) {
        let (dropped, others): (Vec<_>, Vec<_>) =
            objects(text, kinds).into_iter().partition(|object| is_among(object, kinds));
        has_any |= !dropped.is_empty();
        if dropped.is_empty() {
            kept.push_str(&format!("---\n{text}\n"))
        } else {
            kept.extend(others.iter().map(|object| format!("---\n{object}\n")))
        }
    }
    has_any.then_some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_claims_and_crds_are_left_out_of_a_rollback() {
        let of = |kind: &str, name: &str, size: u32| {
            format!(
                "---\napiVersion: v1\nkind: {kind}\nmetadata:\n  name: {name}\nspec: {{size: {size}}}\n"
            )
        };
        let claim = "PersistentVolumeClaim";
        let all = |size| {
            [
                of(claim, "a", size),
                of(claim, "b", 1),
                of(DEFINITION, "c", size),
                of("Service", "d", size),
            ]
            .concat()
        };
        let rest = without_outdated(&all(1), &all(2)).unwrap();
        assert_eq!(rest.trim(), [of(claim, "b", 1), of("Service", "d", 1)].concat().trim());
        assert_eq!(without_outdated(&all(1), &all(1)), None);
    }

    #[test]
    fn kinds_are_found_in_each_notation() {
        let kinds = ["PersistentVolumeClaim"];
        let uses = "kind: Pod\nspec: {note: PersistentVolumeClaim}";
        let manifest = format!(
            "---\n# Source: a\nkind: \"PersistentVolumeClaim\" \n---\n{uses}\n---\n{{\"kind\": \"PersistentVolumeClaim\"}}\n---\n\
             kind: List\nitems:\n- kind: PersistentVolumeClaim\n- kind: Service\n"
        );
        assert_eq!(of_kinds(&manifest, &kinds).len(), 3);
        assert_eq!(
            without(&manifest, &kinds).unwrap(),
            format!("---\n{uses}\n---\n{{\"kind\":\"Service\"}}\n")
        );
        assert_eq!(without(uses, &kinds), None);
        let definitions = format!(
            "---\napiVersion: apiextensions.k8s.io/v1\nkind: {DEFINITION}\n---\n{uses}\n---\n\
             {{apiVersion: apiextensions.k8s.io/v1, kind: {DEFINITION}}}\n"
        );
        assert_eq!(without(&definitions, &[DEFINITION]).unwrap(), format!("---\n{uses}\n"));
    }
}
