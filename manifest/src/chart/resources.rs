//! Finds the Kubernetes resources in files, of which a chart is then made.

use super::fleet;
use crate::{text, yaml};

/// Most bytes of all resources, as in an unpacked chart. Aliases can make the items of a list larger than their files.
const BYTES_MAX: usize = 100 << 20;

/// The resources in files that are given as name and text. Returns the text of each after its kind.
///
/// # Errors
/// The message and the remedy, if a document is not valid YAML or not a resource.
pub fn resources(files: &[(String, String)]) -> Result<Vec<(String, String)>, (String, String)> {
    let mut resources: Vec<(String, String)> = Vec::new();
    let (mut other, mut bytes) = (None, 0);
    let mut bundles = Vec::new();
    for (file, text) in files {
        if let Some(settings) = fleet::settings(file, text) {
            fleet::check(file, &settings)?;
            bundles.push(file);
        }
    }
    let is_left_out = |file: &str| bundles.iter().any(|bundle| fleet::belongs_to(bundle, file));
    for (file, text) in files.iter().filter(|(file, _)| !is_left_out(file)) {
        for document in text::split(text) {
            let head = yaml::to_json(&document)
                .map_err(|error| (format!("{file}: {error}"), error.remedy))?;
            let before = resources.len();
            match (head["apiVersion"].as_str(), head["kind"].as_str()) {
                (Some(api), Some(_)) if api.starts_with("muster/") => {
                    let remedy = "apply them with `muster apply -f`".to_owned();
                    return Err((format!("{file} contains muster manifests"), remedy));
                }
                (Some(_), Some("List")) => {
                    let items = head["items"].as_array().into_iter().flatten();
                    resources.extend(items.map(|resource| {
                        (
                            resource["kind"].as_str().unwrap_or_default().to_owned(),
                            resource.to_string(),
                        )
                    }));
                }
                (Some(_), Some(kind)) => {
                    resources
                        .push((kind.to_owned(), document.text.trim_start_matches('\n').to_owned()));
                }
                _ => other = other.or(Some(file)),
            }
            bytes += resources[before..].iter().map(|(_, text)| text.len()).sum::<usize>();
            if bytes > BYTES_MAX {
                let message = format!("the resources have more than {} MiB", BYTES_MAX >> 20);
                return Err((message, "divide them among several applications".to_owned()));
            }
        }
    }
    match other {
        Some(file) if !resources.is_empty() => {
            let remedy = "add both, or move the file elsewhere".to_owned();
            Err((format!("{file} has a document without apiVersion or kind"), remedy))
        }
        _ => Ok(resources),
    }
}
