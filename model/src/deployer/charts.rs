//! The part of a chart that a deployer may change: the tags and digests of its images.
//!
//! Templates and values can create any object in Kubernetes. So can a value that is removed, or one whose text
//! continues the YAML of a template.

use super::{CheckResult, Deployer, owner_of, require};
use crate::{Digest, DriverKind, Object, ObjectSpec, Row, Value, Workload, without_tag};
use serde_json::Value as Json;

/// The paths that a deployer may add. Another one could switch a setting on by making it an object.
const USUAL_PATHS: [&str; 3] = ["tag", "image.tag", "image.digest"];

/// Everything that a chart is rendered from, except tags and digests. It is only for comparing.
pub(super) fn fixed_part(workload: &Workload) -> String {
    let (mut process, mut env) = (workload.process.0.clone(), workload.env.clone());
    process.chart.images.clear();
    env.remove("MUSTER_RESTARTS");
    process.chart.set.retain(|path, json| {
        // Text that is no JSON is the digest of a stored value, which could be anything.
        let is_plain = match json.parse::<Json>() {
            Ok(Json::String(text)) => is_tag(&text),
            other => other.is_ok_and(|value| value.is_number()),
        };
        !is_plain || keeps_path(path, json)
    });
    env.retain(|name, value| match value {
        Value::Literal(text) if is_tag(text) => keeps_path(&name.replace("__", "."), text),
        _ => true,
    });
    format!("{:?}", (workload.image, &workload.serving, process, env))
}

fn is_tag(text: &str) -> bool {
    let is_inner = |c: char| c.is_ascii_alphanumeric() || "._-:@".contains(c);
    text.chars().all(is_inner) && !text.starts_with(['.', '-', ':', '@'])
}

/// Clears the value of a tag or digest. Returns whether it matters that the path is set.
fn keeps_path(path: &str, value: &mut String) -> bool {
    let path = path.to_ascii_lowercase();
    if path.ends_with("tag") || path.ends_with("digest") {
        value.clear();
    }
    !USUAL_PATHS.contains(&path.as_str())
}

impl Deployer<'_> {
    /// Rejects another text for a password of a chart. It is a value, although the workload only names its key.
    pub(super) fn check_passwords(&self, before: &Object, after: Option<&Row>) -> CheckResult {
        let Some(Row::Object(after)) = after else { return Ok(()) };
        let (ObjectSpec::Secret(was), ObjectSpec::Secret(is), Some(owner)) =
            (&before.spec, &after.spec, owner_of(before, "compose"))
        else {
            return Ok(());
        };
        let is_changed =
            was.values.iter().any(|(key, old)| is.values.get(key).is_some_and(|new| new != old));
        let has_chart = self
            .deployments(true)
            .filter(|row| [row.meta.name.as_str(), row.spec.package.as_str()].contains(&owner))
            .filter_map(|row| self.state.package_of(self.tenant, &row.spec))
            .any(|package| package.applications.iter().any(|own| own.driver == DriverKind::Helm));
        require(!(is_changed && has_chart), "settings.set", "change a password of a chart")
    }

    /// Whether a carried image comes from the repository of its name. A mirror serves it to all pods of the site.
    pub(super) fn is_named_truly(&self, name: &str, digest: Digest) -> bool {
        let Some(image) = self.state.images.get(&(self.tenant.clone(), digest)) else {
            return false;
        };
        let name = without_tag(name);
        let on_hub = name.strip_prefix("docker.io/").unwrap_or(name);
        let meant = [
            name.to_owned(),
            format!("{}/{name}", self.tenant),
            format!("docker.io/{on_hub}"),
            format!("docker.io/library/{on_hub}"),
        ];
        self.state.names_of_image(self.tenant, image).iter().any(|known| meant.contains(known))
    }
}
