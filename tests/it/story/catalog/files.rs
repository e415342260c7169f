//! The files of the story: charts in a classic repository, packages of Open Edge Platform, and one of muster.

use crate::{story::containers::output, system::chart_repositories::WebServer};
use serde_json::json;
use std::{fs, path::Path};

/// Each release shows the values that Helm got.
const TEMPLATE: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: {{ .Release.Name }}}\ndata: {values: {{ toJson .Values | quote }}}\n";

fn write(folder: &Path, path: &str, text: &str) {
    let file = folder.join(path);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, text).unwrap();
}

/// Publishes the charts `dns`, `api` and `web`.
pub(super) fn publish_charts(root: &Path, repository: &WebServer) {
    let folder = root.join("charts");
    let place = folder.to_str().unwrap();
    for name in ["dns", "api", "web"] {
        write(
            &folder,
            &format!("{name}/Chart.yaml"),
            &format!("apiVersion: v2\nname: {name}\nversion: 1.0.0\n"),
        );
        write(&folder, &format!("{name}/templates/values.yaml"), TEMPLATE);
        output("helm", &["package", &format!("{place}/{name}"), "-d", place]);
        repository.put(
            &format!("/{name}-1.0.0.tgz"),
            fs::read(folder.join(format!("{name}-1.0.0.tgz"))).unwrap(),
        );
    }
    output("helm", &["repo", "index", place]);
    repository.put("/index.yaml", fs::read(folder.join("index.yaml")).unwrap());
}

/// Writes the extension `dns`, and a version of `shop` whose `api` requires it. `repository` is `host:port`.
pub(super) fn write_foreign(folder: &Path, repository: &str, version: &str) {
    let application = |name: &str, profiles: &str| {
        format!(
            "specSchema: Application\nname: {name}\nversion: {version}\nhelmRegistry: charts\nchartName: {name}\nchartVersion: 1.0.0\n{profiles}"
        )
    };
    let api = "profiles:
- name: default
  deploymentRequirements: [{name: dns, version: 1.0}]
  parameterTemplates:
  - {name: db.password, type: string, secret: true, mandatory: true}
  - {name: pin, type: string, default: \"007\"}
";
    let web = "profiles:
- {name: small, valuesFileName: small.yaml}
- name: large
  valuesFileName: large.yaml
  parameterTemplates:
  - {name: city, displayName: City of the shop, type: string, mandatory: true}
  - {name: tills, type: number, default: \"1\"}
  - {name: debug, type: string, default: \"false\"}
";
    let shop = format!(
        "specSchema: DeploymentPackage
name: shop
version: {version}
description: A shop of two charts
applications: [{{name: web, version: {version}}}, {{name: api, version: {version}}}]
artifacts: [{{name: logo, purpose: icon}}]
defaultNamespaces: {{web: shop, api: shop}}
deploymentProfiles:
- {{name: kiosk, applicationProfiles: [{{application: web, profile: small}}]}}
- {{name: store, applicationProfiles: [{{application: web, profile: large}}]}}
---
specSchema: Artifact
name: logo
artifact: PHN2Zy8+
"
    );
    let dns = "---\nspecSchema: DeploymentPackage\nname: dns\nversion: 1.0\nkind: extension\nforbidsMultipleDeployments: true\n\
        applications: [{name: dns, version: 1.0}]\n";
    let registry = format!(
        "specSchema: Registry\nname: charts\ntype: HELM\nrootUrl: http://{repository}/\nuserName: ann\nauthToken: hunter2\n"
    );
    write(folder, "common/registry.yaml", &registry);
    write(
        folder,
        "dns/all.yaml",
        &(application("dns", "").replace(&format!("\nversion: {version}"), "\nversion: 1.0") + dns),
    );
    write(folder, "shop/package.yaml", &shop);
    write(
        folder,
        "shop/applications.yaml",
        &format!("{}---\n{}", application("api", api), application("web", web)),
    );
    write(folder, "shop/small.yaml", "# none\n");
    write(
        folder,
        "shop/large.yaml",
        &format!("debug: false\nedition: \"{version}\"\nsite: ${{.ClusterLabels.site}}\n"),
    );
}

/// Writes `till`: a container that requires a module, and a chart with values too large for the state.
pub(super) fn write_own(folder: &Path) {
    let module = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/ticker-wasm/image");
    let package = |name: &str, spec| json!({ "apiVersion": "muster/v1", "kind": "Package", "metadata": { "name": name, "labels": { "kind": "extension" } }, "spec": spec });
    let clock = json!({
        "version": "1.0", "applications": [{ "name": "clock", "version": "1.0", "driver": "wasm", "numPartitions": 1, "image": module }],
    });
    let serve = "exec /busybox httpd -f -p 127.0.0.1:$PORT_HTTP -h /etc/$EDITION";
    let till = json!({
        "version": "1.0",
        "applications": [
            { "name": "page", "version": "1.0", "driver": "container", "numPartitions": 1, "image": "page:1.0", "network": "host", "ports": { "http": "auto" } },
            { "name": "web", "version": "1.0", "driver": "helm", "numPartitions": 1, "image": "helm://charts/web:1.0.0" },
        ],
        "profiles": [{ "name": "plain" }, {
            "name": "full",
            "overrides": {
                "page": { "args": [serve], "files": { "/etc/full/index.html": "till of ${cluster.name}" } },
                "web": { "values": { "large": "x".repeat(40_000) } },
            },
            "parameters": [{ "name": "EDITION", "application": "page", "mandatory": true }],
            "requires": [{ "package": "clock", "version": "1.0", "application": "page" }],
        }],
    });
    write(
        folder,
        "packages.json",
        &format!("{}\n---\n{}\n", package("till", till), package("clock", clock)),
    );
}

/// A deployment of `till` with its container on plain hosts and its chart on Kubernetes.
pub(super) const TILL: &str = "apiVersion: muster/v1
kind: Deployment
metadata: {name: till}
spec:
  package: till
  version: '1.0'
  profile: full
  parameters: {EDITION: full}
  targets: {clusters: [north, tills]}
  overrides:
    page: {targets: {clusters: [tills]}}
    web: {targets: {clusters: [north]}}
";
