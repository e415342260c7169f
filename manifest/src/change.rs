//! The present resource as a manifest, and the draft that changes it.

use crate::{
    Kind, Target,
    diff::diff,
    export::export,
    merge::{self, APPLIED},
};
use api::{
    json::Schema,
    v1::{self, document::Draft, resource::Resource},
};
use model::{Rejection, State};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A resource as it is now.
#[derive(Clone, Debug)]
pub struct Present {
    pub(crate) manifest: Value,
    /// The fields that the last applied manifest named.
    pub(crate) applied: BTreeSet<String>,
    pub(crate) revision: u64,
}

/// A draft, and the fields that it changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The complete resource. It is guarded by the revision of the present one.
    pub document: v1::Document,
    /// The changed fields.
    pub fields: Vec<v1::FieldChange>,
    /// Results that are allowed, but may be unintended.
    pub warnings: Vec<v1::Warning>,
}

impl Present {
    /// The resource of a manifest, if it exists.
    pub fn read(schema: &Schema, state: &State, target: &Target) -> Option<Self> {
        let key = api::resource::parse("resource", &target.resource).ok()?;
        let json = to_json(schema, &api::convert::row(&key, &state.row(&key)?)?.resource?);
        let applied = json["meta"]["annotations"][APPLIED].as_str().unwrap_or_default();
        let mut manifest = export(target.kind, &json);
        manifest.as_object_mut()?.remove("status");
        let revision = manifest["metadata"].as_object_mut()?.remove("revision");
        let revision = revision.and_then(|revision| revision.as_u64()).unwrap_or_default();
        Some(Self { manifest, applied: merge::read_fields(applied), revision })
    }
}

impl Change {
    /// The change from `present` to `document`.
    pub(crate) fn new(schema: &Schema, present: Option<&Present>, document: v1::Document) -> Self {
        let before = present.map_or(&Value::Null, |present| &present.manifest);
        Self { fields: diff(before, &canonical(schema, &document)), document, warnings: Vec::new() }
    }

    /// Sets the guard, and the fields that count as named by the last applied manifest.
    pub(crate) fn guarded(mut self, revision: u64, named: &BTreeSet<String>) -> Self {
        if let Some((annotations, if_revision)) = metadata(&mut self.document) {
            *if_revision = Some(revision);
            annotations.remove(APPLIED);
            if !named.is_empty() {
                annotations.insert(APPLIED.to_owned(), merge::write_fields(named));
            }
        }
        self
    }

    /// Corrects the index in a rejection of this draft: the log has sets of names, which it counts in sorted order.
    pub fn in_written_order(&self, mut rejection: Rejection) -> Rejection {
        let (list, names) = match &self.document.draft {
            Some(Draft::Cluster(v1::ClusterDraft { spec: Some(spec), .. })) => {
                ("spec.members", &spec.members)
            }
            Some(Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. })) => {
                match spec.targets.as_ref().and_then(|targets| targets.targets.as_ref()) {
                    Some(v1::targets::Targets::Clusters(clusters)) => {
                        ("spec.targets.clusters", &clusters.names)
                    }
                    _ => return rejection,
                }
            }
            _ => return rejection,
        };
        let index = rejection
            .field
            .strip_prefix(list)
            .and_then(|rest| rest.trim_matches(['[', ']']).parse().ok());
        let name =
            index.and_then(|index| names.iter().collect::<BTreeSet<_>>().into_iter().nth(index));
        if let Some(index) = names.iter().position(|written| Some(written) == name) {
            rejection.field = format!("{list}[{index}]");
        }
        rejection
    }

    /// Removes the guard.
    pub fn remove_guard(&mut self) {
        if let Some((_, if_revision)) = metadata(&mut self.document) {
            *if_revision = None;
        }
    }
}

/// The annotations and the guard of a draft. A role binding has neither.
pub(crate) fn metadata(
    document: &mut v1::Document,
) -> Option<(&mut BTreeMap<String, String>, &mut Option<u64>)> {
    Some(match document.draft.as_mut()? {
        Draft::Tenant(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Host(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Cluster(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Package(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Deployment(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Object(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::RoleBinding(_) => return None,
    })
}

/// The manifest of a draft, with every value as `muster get -o yaml` prints it.
pub(crate) fn canonical(schema: &Schema, document: &v1::Document) -> Value {
    let (Some(Target { kind, resource }), Some(draft)) =
        (Target::of(document), document.draft.clone())
    else {
        return Value::Null;
    };
    let parts: Vec<&str> = resource.split('/').collect();
    let last = parts.last().copied().unwrap_or_default();
    let name = if kind == Kind::Package { parts.get(3).copied().unwrap_or_default() } else { last };
    let meta = |labels, annotations| {
        let (resource, name) = (resource.clone(), name.to_owned());
        Some(v1::Meta { resource, name, labels, annotations, ..Default::default() })
    };
    let resource = match draft {
        Draft::Tenant(v1::TenantDraft { labels, annotations, display_name, .. }) => {
            Resource::Tenant(v1::Tenant {
                meta: meta(labels, annotations),
                display_name,
                ..Default::default()
            })
        }
        Draft::Host(v1::HostDraft { labels, annotations, site, zone, .. }) => {
            Resource::Host(v1::Host {
                meta: meta(labels, annotations),
                site,
                zone,
                ..Default::default()
            })
        }
        Draft::Cluster(v1::ClusterDraft { labels, annotations, spec, .. }) => {
            Resource::Cluster(v1::Cluster {
                meta: meta(labels, annotations),
                spec,
                ..Default::default()
            })
        }
        Draft::Package(v1::PackageDraft { labels, annotations, applications, catalog, .. }) => {
            Resource::Package(v1::Package {
                meta: meta(labels, annotations),
                version: last.to_owned(),
                applications,
                catalog,
            })
        }
        Draft::Deployment(v1::DeploymentDraft { labels, annotations, spec, .. }) => {
            Resource::Deployment(v1::Deployment {
                meta: meta(labels, annotations),
                spec,
                ..Default::default()
            })
        }
        Draft::Object(v1::ObjectDraft { labels, annotations, spec, .. }) => {
            let spec = api::convert::object::with_defaults(spec);
            Resource::Object(v1::Object {
                meta: meta(labels, annotations),
                spec,
                ..Default::default()
            })
        }
        Draft::RoleBinding(v1::RoleBindingDraft { role, more_roles, .. }) => {
            let tenant = (parts.len() > 2).then(|| parts[1].to_owned());
            let meta = meta(BTreeMap::new(), BTreeMap::new());
            Resource::RoleBinding(v1::RoleBinding { meta, role, more_roles, tenant })
        }
    };
    let mut manifest = export(kind, &to_json(schema, &resource));
    manifest["metadata"]["revision"] = Value::Null;
    manifest
}

pub(crate) fn to_json(schema: &Schema, resource: &Resource) -> Value {
    let json = match resource {
        Resource::Tenant(tenant) => schema.write(tenant),
        Resource::Host(host) => schema.write(host),
        Resource::Cluster(cluster) => schema.write(cluster),
        Resource::Package(package) => schema.write(package),
        Resource::Deployment(deployment) => schema.write(deployment),
        Resource::RoleBinding(binding) => schema.write(binding),
        Resource::Object(object) => schema.write(object).map(api::json::flatten_object),
        _ => return Value::Null,
    };
    // The schema of this build has all its messages.
    json.unwrap_or_default()
}
