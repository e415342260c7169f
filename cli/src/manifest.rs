//! Manifests: YAML or JSON files in the shape that Kubernetes users know.
//!
//! ```yaml
//! apiVersion: muster/v1
//! kind: Deployment
//! metadata: {name: shop, labels: {team: web}}
//! spec: {package: shop, version: "1.0", targets: {clusters: [north]}}
//! ```
//! A file may hold several manifests, separated by `---`. Unknown fields are errors with their
//! line. `apply` ignores `status`, which `muster get -o yaml` prints too.

mod deployment;
mod documents;
pub(crate) mod merge;
mod serving;
mod simple;
mod spec;
mod to_manifest;
mod value;
mod yaml;

pub(crate) use documents::{read, split, texts};
pub(crate) use spec::{on_disconnect, role};
pub(crate) use to_manifest::{limits, to_manifest};
pub(crate) use yaml::read as read_yaml;

use crate::{
    client::Client,
    failure::Failure,
    resource_kind::{ResourceKind, of_simple_kind},
};
use api::v1;
use documents::first_line;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A manifest and its location.
#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    /// File and number, such as `file.yaml#2`.
    pub location: String,
    /// The manifest as the API takes it.
    pub document: v1::Document,
    /// The fields that it names: see [`merge`].
    pub(crate) fields: BTreeSet<String>,
}

impl Manifest {
    /// `metadata.revision`: the revision that the user saw.
    pub(crate) fn revision(&self) -> Option<u64> {
        use v1::document::Draft;
        match self.document.draft.as_ref()? {
            Draft::Tenant(it) => it.if_revision,
            Draft::Host(it) => it.if_revision,
            Draft::Cluster(it) => it.if_revision,
            Draft::Package(it) => it.if_revision,
            Draft::Deployment(it) => it.if_revision,
            Draft::Object(it) => it.if_revision,
            Draft::RoleBinding(_) => None,
        }
    }

    /// The manifest with every value as `muster get -o yaml` prints it.
    pub(crate) fn canonical(&self, client: &Client) -> Result<Value, Failure> {
        use v1::document::Draft;
        let meta =
            |labels, annotations| Some(v1::Meta { labels, annotations, ..v1::Meta::default() });
        let resource = match self.document.draft.clone() {
            Some(Draft::Tenant(it)) => {
                let (meta, display_name) = (meta(it.labels, it.annotations), it.display_name);
                client.json(&v1::Tenant { meta, display_name, ..v1::Tenant::default() })
            }
            Some(Draft::Host(it)) => {
                let meta = meta(it.labels, it.annotations);
                client.json(&v1::Host { meta, site: it.site, zone: it.zone, ..v1::Host::default() })
            }
            Some(Draft::Cluster(it)) => {
                let meta = meta(it.labels, it.annotations);
                client.json(&v1::Cluster { meta, spec: it.spec, ..v1::Cluster::default() })
            }
            Some(Draft::Deployment(it)) => {
                let meta = meta(it.labels, it.annotations);
                client.json(&v1::Deployment { meta, spec: it.spec, ..v1::Deployment::default() })
            }
            Some(Draft::Object(it)) => {
                let meta = meta(it.labels, it.annotations);
                client.json(&v1::Object { meta, spec: it.spec }).map(of_simple_kind)
            }
            Some(Draft::Package(_) | Draft::RoleBinding(_)) | None => return Ok(Value::Null),
        };
        let kind = ResourceKind::of_document(&self.document);
        let mut manifest = to_manifest(kind, &resource?).unwrap_or_default();
        let name = resource_name(&self.document).rsplit('/').next().unwrap_or_default();
        manifest["metadata"]["name"] = name.into();
        if let Some(tenant) =
            resource_name(&self.document).split('/').nth(1).filter(|_| kind.has_tenant())
        {
            manifest["metadata"]["tenant"] = tenant.into();
        }
        Ok(manifest)
    }
}

/// The fields that decide how the rest is read.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TypeHeader {
    #[serde(default)]
    api_version: String,
    #[serde(default)]
    kind: String,
}

/// Name, labels and annotations.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "value::name")]
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) tenant: Option<String>,
    #[serde(default, deserialize_with = "value::texts")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "value::texts")]
    pub(crate) annotations: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) revision: Option<u64>,
}

/// Parses the manifests of one text. Errors call the text `file`. `tenant` is the default for
/// manifests without one.
///
/// # Errors
/// The first invalid manifest, with its location and line.
pub fn parse(file: &str, text: &str, tenant: &str) -> Result<Vec<Manifest>, Failure> {
    let mut all = Vec::new();
    for (index, text) in split(text).iter().enumerate() {
        let location = format!("{file}#{}", index + 1);
        let mut manifest = read_one(text, tenant);
        if let Err(failure) = &mut manifest {
            let line = match failure.message.starts_with("line ") {
                true => String::new(),
                false => format!("line {}: ", first_line(text)),
            };
            failure.message = format!("{location}: {line}{}", failure.message);
        }
        let document = manifest?;
        all.push(Manifest { location, document, fields: merge::fields(&yaml::read(text)?) });
    }
    Ok(all)
}

fn read_one(text: &str, tenant: &str) -> Result<v1::Document, Failure> {
    let head: TypeHeader = yaml::read(text)?;
    if head.kind == "Secret" {
        let remedy = "set its values by `muster secret set`; manifests are often kept where many can read them";
        let message = "a manifest cannot set a secret".to_owned();
        return Err(Failure::usage(message, remedy).at("kind"));
    }
    if head.api_version.is_empty() {
        let remedy = "begin the manifest with `apiVersion: muster/v1` and its `kind`; \
                      `muster get deployment NAME -o yaml` prints an example";
        return Err(Failure::usage("apiVersion is missing".into(), remedy).at("apiVersion"));
    }
    if head.api_version != "muster/v1" {
        let message = format!("apiVersion {:?} is unknown", head.api_version);
        return Err(Failure::usage(message, "write apiVersion: muster/v1").at("apiVersion"));
    }
    spec::document(&head.kind, text, tenant)
}

/// The document of a manifest that this program made.
pub(crate) fn document_of(manifest: &Value) -> Result<v1::Document, Failure> {
    read_one(&manifest.to_string(), "")
}

/// Returns the resource name of a manifest.
pub(crate) fn resource_name(document: &v1::Document) -> &str {
    use v1::document::Draft;
    match &document.draft {
        Some(Draft::Tenant(it)) => &it.resource,
        Some(Draft::Host(it)) => &it.resource,
        Some(Draft::Cluster(it)) => &it.resource,
        Some(Draft::Package(it)) => &it.resource,
        Some(Draft::Deployment(it)) => &it.resource,
        Some(Draft::RoleBinding(it)) => &it.resource,
        Some(Draft::Object(it)) => &it.resource,
        None => "",
    }
}

#[cfg(test)]
mod tests;
