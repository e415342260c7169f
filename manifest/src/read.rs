//! The fields of each kind of manifest, and their conversion to drafts of the API.

mod catalog;
mod chart;
mod deployment;
mod package;
mod simple;
mod task;

pub(crate) use catalog::parameter_type;
pub use catalog::parameters;
pub use deployment::follow;
pub use package::on_disconnect;

use crate::{
    Kind, Target,
    field::{Field, Object},
    path::quoted,
};
use api::{
    json::Schema,
    v1::{self, document::Draft},
};
use model::ObjectKind;

/// Reads the fields that identify the resource. `tenant` is the default tenant.
pub(crate) fn target(root: &Field<'_>, tenant: &str) -> Option<Target> {
    let kind = kind(root)?;
    let (metadata, spec) = (root.peek("metadata"), root.peek("spec"));
    let own = metadata.peek("name").parse(name).unwrap_or_default();
    let field = metadata.peek("tenant");
    if kind.has_tenant() && !field.is_set() && tenant.is_empty() {
        field.must("is missing", "set metadata.tenant, or the tenant of the request");
    }
    let named = if kind.has_tenant() { field.parse(name) } else { None };
    let tenant = named.as_deref().unwrap_or(tenant);
    let unchecked = |key| spec.peek(key).node().and_then(|node| node.text());
    let resource = match kind {
        Kind::Tenant => format!("tenants/{own}"),
        Kind::Host => format!("tenants/{tenant}/hosts/{own}"),
        Kind::Cluster => format!("tenants/{tenant}/clusters/{own}"),
        Kind::Package => {
            let version = unchecked("version").unwrap_or_default();
            format!("tenants/{tenant}/packages/{own}/versions/{version}")
        }
        Kind::Deployment => format!("tenants/{tenant}/deployments/{own}"),
        Kind::RoleBinding => match unchecked("tenant") {
            Some(tenant) => format!("tenants/{tenant}/bindings/{own}"),
            None => format!("bindings/{own}"),
        },
        Kind::Simple(kind) => format!("tenants/{tenant}/{}/{own}", kind.plural()),
    };
    Some(Target { kind, resource })
}

fn kind(root: &Field<'_>) -> Option<Kind> {
    let (version, field) = (root.peek("apiVersion"), root.peek("kind"));
    let (version_text, kind_text) = (version.text(), field.text());
    let kind = Kind::named(&kind_text);
    if kind == Some(Kind::Simple(ObjectKind::Secret)) {
        let remedy = "set its values with `muster secret set`; manifests are often stored where many can read them";
        field.reject("a manifest cannot set a secret".to_owned(), remedy);
    } else if version_text.is_empty() {
        let remedy = "begin the manifest with `apiVersion: muster/v1` and its `kind`; \
                      `muster get deployment NAME -o yaml` prints an example";
        version.reject("apiVersion is missing".to_owned(), remedy);
    } else if version_text != "muster/v1" {
        let message = format!("apiVersion {} is unknown", quoted(&version_text));
        version.reject(message, "write apiVersion: muster/v1");
    } else if kind.is_none() {
        let kinds = Kind::all().filter(|kind| *kind != Kind::Simple(ObjectKind::Secret));
        let message = match kind_text.as_str() {
            "" => "kind is missing".to_owned(),
            kind => format!("kind {} is unknown", quoted(kind)),
        };
        field.reject(
            message,
            format!("write {}", kinds.map(Kind::name).collect::<Vec<_>>().join(", ")),
        );
    } else {
        return kind;
    }
    None
}

pub(crate) fn name(text: &str) -> Result<String, String> {
    if model::Name::new(text).is_ok() {
        return Ok(text.to_owned());
    }
    // The parser of resource names suggests a valid name.
    let rejected =
        api::resource::parse("name", &format!("tenants/{}", text.replace('/', "_"))).err();
    Err(rejected.map(|rejected| rejected.remedy).unwrap_or_default())
}

/// Reads a complete manifest. `tenant` is the default tenant.
pub(crate) fn draft(root: &Field<'_>, schema: &Schema, tenant: &str) -> v1::Document {
    let Some(Target { kind, resource }) = target(root, tenant) else {
        return v1::Document::default();
    };
    // `status` is printed by `muster get -o yaml`, and ignored here.
    let root = root.object(&["apiVersion", "kind", "metadata", "spec", "status"]);
    let fields =
        root.require("metadata").object(&["name", "tenant", "labels", "annotations", "revision"]);
    let own = fields.require("name").node().and_then(|node| node.text()).unwrap_or_default();
    // A label without a value is empty, as for kubectl.
    let labels = fields.get("labels").map(|value| value.text());
    let annotations = fields.get("annotations").map(|value| value.text());
    let if_revision = fields.get("revision").number();
    let draft = match kind {
        Kind::Tenant => {
            let display_name = root.get("spec").object(&["displayName"]).get("displayName");
            let display_name =
                display_name.optional_text().unwrap_or_else(|| default_display_name(own));
            Draft::Tenant(v1::TenantDraft {
                resource,
                labels,
                annotations,
                if_revision,
                display_name,
            })
        }
        Kind::Host => {
            let spec = root.get("spec").object(&["site", "zone"]);
            let (site, zone) = (spec.get("site").optional_text(), spec.get("zone").optional_text());
            Draft::Host(v1::HostDraft { resource, labels, annotations, if_revision, site, zone })
        }
        Kind::Cluster => {
            let spec = root.get("spec").object(&["environment", "members"]);
            let environment = spec.get("environment").optional_text();
            let spec = Some(v1::ClusterSpec { environment, members: spec.get("members").texts() });
            Draft::Cluster(v1::ClusterDraft { resource, labels, annotations, if_revision, spec })
        }
        Kind::Package => {
            let (applications, catalog) = package::spec(&root.require("spec"));
            Draft::Package(v1::PackageDraft {
                resource,
                labels,
                annotations,
                if_revision,
                applications,
                catalog,
            })
        }
        Kind::Deployment => {
            let spec = Some(deployment::spec(&root.require("spec")));
            Draft::Deployment(v1::DeploymentDraft {
                resource,
                labels,
                annotations,
                if_revision,
                spec,
            })
        }
        Kind::RoleBinding => {
            let spec = root.require("spec").object(&["role", "moreRoles", "tenant"]);
            let read = |field: Field<'_>| field.parse(role).unwrap_or_default().into();
            spec.get("tenant").parse(name);
            let (role, more_roles) = (read(spec.require("role")), spec.get("moreRoles").list(read));
            Draft::RoleBinding(v1::RoleBindingDraft { resource, role, more_roles })
        }
        Kind::Simple(kind) => {
            let spec = object_spec(&root, kind, schema);
            Draft::Object(v1::ObjectDraft { resource, labels, annotations, if_revision, spec })
        }
    };
    v1::Document { draft: Some(draft) }
}

fn object_spec(root: &Object<'_>, kind: ObjectKind, schema: &Schema) -> Option<v1::ObjectSpec> {
    let own = |spec| Some(v1::ObjectSpec { spec: Some(spec) });
    match kind {
        ObjectKind::Task => own(task::task(&root.require("spec"))),
        ObjectKind::Database => own(task::database(&root.require("spec"))),
        _ => simple::spec(&root.get("spec"), kind, schema),
    }
}

/// The display name of a tenant that states none. A name may be longer than a display name.
pub fn default_display_name(name: &str) -> String {
    name.chars().take(model::limits::DISPLAY_NAME_MAX).collect()
}

/// Parses a role.
///
/// # Errors
/// The valid roles.
pub fn role(word: &str) -> Result<v1::Role, String> {
    match word {
        "viewer" => Ok(v1::Role::Viewer),
        "operator" => Ok(v1::Role::Operator),
        "admin" => Ok(v1::Role::Admin),
        "secrets" => Ok(v1::Role::Secrets),
        "exec" => Ok(v1::Role::Exec),
        "release-manager" | "release_manager" => Ok(v1::Role::ReleaseManager),
        "validator" => Ok(v1::Role::Validator),
        "publisher" => Ok(v1::Role::Publisher),
        _ => {
            Err("write viewer, secrets, exec, publisher, release-manager, operator or admin"
                .to_owned())
        }
    }
}
