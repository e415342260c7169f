//! The `fleet.yaml` of Rancher Fleet. Its settings belong to the deployment here, so it is left out with a warning.

use crate::{text, yaml};
use serde_json::Value;
use std::path::Path;

/// Keys, each with the field of a manifest that takes its place.
const INSTEAD: [(&str, &str); 12] = [
    ("defaultNamespace", "namespace"),
    ("namespace", "namespace"),
    ("namespaceLabels", "namespaceLabels"),
    ("namespaceAnnotations", "namespaceAnnotations"),
    ("helm.releaseName", "releaseName"),
    ("helm.values", "values"),
    ("helm.valuesFiles", "values"),
    ("helm.valuesFrom", "secretValues"),
    ("helm.timeoutSeconds", "timeout"),
    ("correctDrift", "correctDrift"),
    ("targetCustomizations", "onClusters"),
    ("rolloutStrategy", "strategy"),
];

/// The settings in a file; `None` if it is no `fleet.yaml`. A resource may have that name too.
pub(super) fn settings(file: &str, text: &str) -> Option<Value> {
    Path::new(file).file_name().filter(|name| *name == "fleet.yaml" || *name == "fleet.yml")?;
    let first = text::split(text).first().map_or(Ok(Value::Null), yaml::to_json).ok()?;
    first["kind"].is_null().then_some(first)
}

/// Whether a file is such a `fleet.yaml`, or lies in the folder `overlays` beside it.
pub(super) fn belongs_to(fleet: &str, file: &str) -> bool {
    file == fleet || Path::new(file).starts_with(Path::new(fleet).with_file_name("overlays"))
}

/// Rejects a `fleet.yaml` that names a chart or kustomization, because the files beside it are then not all there is.
pub(super) fn check(file: &str, settings: &Value) -> Result<(), (String, String)> {
    let at = |path| settings.pointer(path).and_then(Value::as_str).filter(|text| !text.is_empty());
    let Some(what) = at("/helm/chart").or(at("/helm/repo")).or(at("/kustomize/dir")) else {
        return Ok(());
    };
    let flags = [
        ("--repo", at("/helm/repo").filter(|repo| *repo != what)),
        ("--version", at("/helm/version")),
    ];
    let flags = flags
        .map(|(flag, value)| value.map(|value| format!(" {flag} {value}")).unwrap_or_default());
    let remedy = format!("deploy that instead: `muster deploy NAME {what}{}`", flags.concat());
    Err((format!("{file} names {what:?}, which is not followed here"), remedy))
}

/// The warning about a file, if it is a `fleet.yaml` with settings.
pub fn fleet_warning(file: &str, text: &str) -> Option<String> {
    let settings = settings(file, text)?;
    let keys = |value: &Value| {
        Vec::from_iter(value.as_object().into_iter().flat_map(|fields| fields.keys().cloned()))
    };
    let of_helm = keys(&settings["helm"]).into_iter().map(|key| format!("helm.{key}"));
    let all = keys(&settings).into_iter().filter(|key| key != "helm").chain(of_helm);
    let named =
        Vec::from_iter(all.map(|key| match INSTEAD.iter().find(|(known, _)| *known == key) {
            Some((_, field)) => format!("{key} (set `{field}`)"),
            None => key.escape_debug().to_string(),
        }));
    (!named.is_empty())
        .then(|| format!("these settings of {file} are ignored: {}", named.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chart::resources;

    const SERVICE: &str = "apiVersion: v1\nkind: Service\n";

    #[test]
    fn fleet_yaml_is_left_out_with_a_warning() {
        let fleet = "defaultNamespace: shop\nhelm: {atomic: true}\n";
        let read = |fleet: &str| {
            let files = [
                ("a/fleet.yaml", fleet),
                ("a/web.yaml", SERVICE),
                ("a/overlays/b/web.yaml", SERVICE),
            ];
            resources(&files.map(|(file, text)| (file.to_owned(), text.to_owned())))
                .map(|all| all.len())
        };
        assert_eq!((read(fleet), read("# empty\n"), read(SERVICE)), (Ok(1), Ok(1), Ok(3)));
        assert_eq!(
            fleet_warning("a/fleet.yaml", fleet).unwrap(),
            "these settings of a/fleet.yaml are ignored: defaultNamespace (set `namespace`), helm.atomic"
        );
        let (_, remedy) =
            read("helm: {chart: db, repo: 'https://example.com', version: 1.2.3}").unwrap_err();
        assert!(
            remedy.contains("deploy NAME db --repo https://example.com --version 1.2.3"),
            "{remedy}"
        );
    }
}
