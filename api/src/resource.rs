//! Resource names: one path per resource, such as `tenants/acme/hosts/h1`. Each name corresponds to
//! exactly one [`Key`]; rows that are not resources (tombstones, remembered answers) have none.

use crate::{reason::bad_field, v1};
use model::{JobKey, Key, Name, NodeId, ObjectKind, Rejection, ReleaseKey, RunKey, Scope, Slot};

/// Longest accepted resource name, in bytes: enough for five names of 63 and the words between
/// them.
pub const RESOURCE_BYTES_MAX: usize = 512;

/// The name of the resource at `key`; `None` for rows that are not resources.
pub fn format(key: &Key) -> Option<String> {
    Some(match key {
        Key::Tenant(tenant) => format!("tenants/{tenant}"),
        Key::Host(tenant, host) => format!("tenants/{tenant}/hosts/{host}"),
        Key::Cluster(tenant, cluster) => format!("tenants/{tenant}/clusters/{cluster}"),
        Key::Image(tenant, digest) => format!("tenants/{tenant}/images/{digest}"),
        Key::Package(tenant, package, version) => {
            format!("tenants/{tenant}/packages/{package}/versions/{version}")
        }
        Key::Deployment(tenant, deployment) => {
            format!("tenants/{tenant}/deployments/{deployment}")
        }
        Key::DeploymentCluster(tenant, deployment, cluster) => {
            format!("tenants/{tenant}/deployments/{deployment}/clusters/{cluster}")
        }
        Key::Job(key) => format!("tenants/{}/jobs/{key}", key.tenant),
        Key::Binding(operator, Scope::Cluster) => format!("bindings/{operator}"),
        Key::Binding(operator, Scope::Tenant(tenant)) => {
            format!("tenants/{tenant}/bindings/{operator}")
        }
        Key::Release(key) => key.resource(),
        Key::Run(key) => key.resource(),
        Key::Token(id) => format!("tokens/{id}"),
        Key::Provider(name) => format!("providers/{name}"),
        Key::Node(id) => format!("nodes/{id}"),
        Key::Object(tenant, kind, name) => format!("tenants/{tenant}/{}/{name}", kind.plural()),
        Key::Tombstone(..)
        | Key::Request(_)
        | Key::RemovedNode(_)
        | Key::Frozen(..)
        | Key::Alert(_)
        | Key::Delivery(..)
        | Key::Sync(..)
        | Key::Backup(_)
        | Key::ClusterList(..)
        | Key::Volume(_)
        | Key::Task(_)
        | Key::TaskRun(..)
        | Key::Content(..) => {
            return None;
        }
    })
}

/// The key of the resource name in `field` of a request.
///
/// # Errors
/// `FIELD` with the valid forms when the text is not a resource name.
pub fn parse(field: &str, text: &str) -> Result<Key, Rejection> {
    read(text).ok_or_else(|| {
        let explained = explain(text);
        let (message, remedy) = explained.unwrap_or_else(|| {
            let message = format!("{field} is not the name of a resource");
            (message, "write it like tenants/acme/hosts/h1".to_owned())
        });
        bad_field(field, message, remedy)
    })
}

/// The message and remedy for a malformed resource name: they name the part that the user chose. `None`
/// unless the text begins like a resource name.
fn explain(text: &str) -> Option<(String, String)> {
    let parts: Vec<&str> = text.split('/').collect();
    let (what, name, form) = match parts[..] {
        ["tenants", tenant] => ("tenant name", tenant, NAME_FORM),
        ["tenants", tenant, ..] if Name::new(tenant).is_err() => ("tenant name", tenant, NAME_FORM),
        ["tenants", _, _] => ("tenant name", after(text, 1), NAME_FORM),
        ["tenants", _, "packages" | "products", package, "versions", ..]
            if Name::new(package).is_ok() =>
        {
            ("package version", after(text, 5), VERSION_FORM)
        }
        ["tenants", _, "packages", package, ..] => ("package name", package, NAME_FORM),
        ["tenants", _, "jobs", ..] => ("job name", after(text, 3), JOB_FORM),
        ["tenants", _, "images", ..] => ("image digest", after(text, 3), IMAGE_FORM),
        ["tenants", _, "hosts", ..] => ("host name", after(text, 3), NAME_FORM),
        ["tenants", _, "clusters", ..] => ("cluster name", after(text, 3), NAME_FORM),
        ["tenants", _, "deployments", ..] => ("deployment name", after(text, 3), NAME_FORM),
        ["tenants", _, "bindings", ..] => ("operator name", after(text, 3), NAME_FORM),
        ["tenants", _, plural, ..] if ObjectKind::of_plural(plural).is_some() => {
            ("name", after(text, 3), NAME_FORM)
        }
        ["bindings", ..] => ("operator name", after(text, 1), NAME_FORM),
        ["tokens", ..] => ("token id", after(text, 1), NAME_FORM),
        ["providers", ..] => ("provider name", after(text, 1), NAME_FORM),
        ["nodes", ..] => ("control node", after(text, 1), "write its number, such as 2"),
        _ => return None,
    };
    let similar = similar_name(name).filter(|_| form == NAME_FORM);
    let similar = similar.map(|name| format!(", such as {name}")).unwrap_or_default();
    let shown: String = name.chars().take(Name::BYTES_MAX).collect();
    Some((format!("{shown:?} is not a valid {what}"), format!("{form}{similar}")))
}

const NAME_FORM: &str =
    "use 1 to 63 characters of a-z, 0-9 and '-', with a letter or digit at both ends";
const VERSION_FORM: &str =
    "use 1 to 40 characters of A-Z, a-z, 0-9, '.', '+' and '-', with a letter or digit first";
const JOB_FORM: &str = "write it like shop/north/web/0: deployment, cluster, application and number, as `muster get jobs` shows it";
const IMAGE_FORM: &str =
    "write sha256: and 64 hexadecimal digits, as `muster get images -o name` shows it";

/// The text after this many parts.
fn after(text: &str, parts: usize) -> &str {
    text.splitn(parts + 1, '/').nth(parts).unwrap_or_default()
}

/// A valid name that resembles the text: `north-1` for `North_1`.
fn similar_name(text: &str) -> Option<String> {
    // A letter of another script stays, so that nothing is suggested for it.
    let letter = |c: char| if c.is_alphanumeric() { c } else { '-' };
    let name: String = crate::latin::to_ascii(text).chars().map(letter).collect();
    Name::new(name.trim_matches('-')).ok().map(|name| name.to_string())
}

/// The rejection of a resource name whose kind is not `expected`.
pub fn other_kind(field: &str, expected: v1::Kind) -> Rejection {
    let shape = match expected {
        v1::Kind::Unspecified => "",
        v1::Kind::Tenant => "tenants/{tenant}",
        v1::Kind::Host => "tenants/{tenant}/hosts/{host}",
        v1::Kind::Cluster => "tenants/{tenant}/clusters/{cluster}",
        v1::Kind::Image => "tenants/{tenant}/images/{digest}",
        v1::Kind::Package => "tenants/{tenant}/packages/{package}/versions/{version}",
        v1::Kind::Deployment => "tenants/{tenant}/deployments/{deployment}",
        v1::Kind::DeploymentCluster => {
            "tenants/{tenant}/deployments/{deployment}/clusters/{cluster}"
        }
        v1::Kind::Job => "tenants/{tenant}/jobs/{deployment}/{cluster}/{application}/{slot}",
        v1::Kind::RoleBinding => "bindings/{operator} or tenants/{tenant}/bindings/{operator}",
        v1::Kind::Release => "tenants/{tenant}/products/{product}/versions/{version}",
        v1::Kind::Run => "tenants/{tenant}/products/{product}/versions/{version}/runs/{number}",
        v1::Kind::Token => "tokens/{id}",
        v1::Kind::IdentityProvider => "providers/{provider}",
        v1::Kind::ControlNode => "nodes/{id}",
        v1::Kind::Object => "tenants/{tenant}/{kind}/{name}, with the kind of its fields",
    };
    let message = format!("{field} names a resource of another kind");
    bad_field(field, message, format!("write it as {shape}"))
}

/// The tenant at the beginning of a resource name; the rest is not checked.
pub fn tenant(text: &str) -> Option<Name> {
    let rest = text.strip_prefix("tenants/")?;
    Name::new(rest.split('/').next()?).ok()
}

/// The kind of the resource at `key`; `Unspecified` for rows that are not resources.
pub fn kind(key: &Key) -> v1::Kind {
    match key {
        Key::Tenant(_) => v1::Kind::Tenant,
        Key::Host(..) => v1::Kind::Host,
        Key::Cluster(..) => v1::Kind::Cluster,
        Key::Image(..) => v1::Kind::Image,
        Key::Package(..) => v1::Kind::Package,
        Key::Deployment(..) => v1::Kind::Deployment,
        Key::DeploymentCluster(..) => v1::Kind::DeploymentCluster,
        Key::Job(_) => v1::Kind::Job,
        Key::Binding(..) => v1::Kind::RoleBinding,
        Key::Release(_) => v1::Kind::Release,
        Key::Run(_) => v1::Kind::Run,
        Key::Token(_) => v1::Kind::Token,
        Key::Provider(_) => v1::Kind::IdentityProvider,
        Key::Node(_) => v1::Kind::ControlNode,
        Key::Object(..) => v1::Kind::Object,
        Key::Tombstone(..)
        | Key::Request(_)
        | Key::RemovedNode(_)
        | Key::Frozen(..)
        | Key::Alert(_)
        | Key::Delivery(..)
        | Key::Sync(..)
        | Key::Backup(_)
        | Key::ClusterList(..)
        | Key::Volume(_)
        | Key::Task(_)
        | Key::TaskRun(..)
        | Key::Content(..) => v1::Kind::Unspecified,
    }
}

/// Checks a version text: 1 to 40 characters of `[a-zA-Z0-9.+-]`, starting with a letter or digit.
pub fn is_version(text: &str) -> bool {
    let allowed = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'+' | b'-');
    text.len() <= 40
        && text.bytes().next().is_some_and(|c| c.is_ascii_alphanumeric())
        && text.bytes().all(allowed)
}

fn read(text: &str) -> Option<Key> {
    if text.len() > RESOURCE_BYTES_MAX {
        return None;
    }
    let name = |text: &str| Name::new(text).ok();
    let parts: Vec<&str> = text.split('/').collect();
    Some(match parts[..] {
        ["tenants", tenant] => Key::Tenant(name(tenant)?),
        ["tenants", tenant, "hosts", host] => Key::Host(name(tenant)?, name(host)?),
        ["tenants", tenant, "clusters", cluster] => Key::Cluster(name(tenant)?, name(cluster)?),
        ["tenants", tenant, "images", digest] => Key::Image(name(tenant)?, digest.parse().ok()?),
        ["tenants", tenant, "packages", package, "versions", version] if is_version(version) => {
            Key::Package(name(tenant)?, name(package)?, version.to_owned())
        }
        ["tenants", tenant, "deployments", deployment] => {
            Key::Deployment(name(tenant)?, name(deployment)?)
        }
        ["tenants", tenant, "deployments", deployment, "clusters", cluster] => {
            Key::DeploymentCluster(name(tenant)?, name(deployment)?, name(cluster)?)
        }
        ["tenants", tenant, "jobs", deployment, cluster, application, slot] => Key::Job(JobKey {
            tenant: name(tenant)?,
            deployment: name(deployment)?,
            cluster: name(cluster)?,
            application: name(application)?,
            slot: read_slot(slot)?,
        }),
        ["tenants", tenant, "products", product, "versions", version, ref rest @ ..]
            if is_version(version) =>
        {
            let release = ReleaseKey::new(&name(tenant)?, &name(product)?, version);
            match rest {
                [] => Key::Release(release),
                ["runs", run] => {
                    Key::Run(RunKey { release, number: number(run)?.try_into().ok()? })
                }
                _ => return None,
            }
        }
        ["bindings", operator] => Key::Binding(name(operator)?, Scope::Cluster),
        ["tenants", tenant, "bindings", operator] => {
            Key::Binding(name(operator)?, Scope::Tenant(name(tenant)?))
        }
        ["tokens", id] => Key::Token(name(id)?),
        ["providers", provider] => Key::Provider(name(provider)?),
        ["nodes", id] => Key::Node(NodeId(number(id)?)),
        ["tenants", tenant, plural, object] => {
            Key::Object(name(tenant)?, ObjectKind::of_plural(plural)?, name(object)?)
        }
        _ => return None,
    })
}

/// The slot of a text: `3`, `host-h1`, `run-7`.
pub(crate) fn read_slot(text: &str) -> Option<Slot> {
    if let Some(host) = text.strip_prefix("host-") {
        return Some(Slot::Host(Name::new(host).ok()?));
    }
    if let Some(run) = text.strip_prefix("run-") {
        return Some(Slot::Run(number(run)?));
    }
    Some(Slot::Partition(u32::try_from(number(text)?).ok()?))
}

/// A number, accepted only in the spelling of `Display`.
pub(crate) fn number(text: &str) -> Option<u64> {
    let value: u64 = text.parse().ok()?;
    (value.to_string() == text).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_name_is_explained_by_the_part_that_the_user_chose() {
        for (text, message, remedy) in [
            ("tenants/acme/clusters/North_1", "\"North_1\" is not a valid cluster name", "north-1"),
            ("tenants/Acme/hosts/h1", "\"Acme\" is not a valid tenant name", "acme"),
            ("tenants/acme/hosts/", "\"\" is not a valid host name", "a-z"),
            ("tenants/acme/hosts/a/b", "\"a/b\" is not a valid host name", "a-b"),
            ("tenants/acme/registries/Main", "\"Main\" is not a valid name", "main"),
            ("tenants/acme/jobs/shop", "\"shop\" is not a valid job name", "shop/north/web/0"),
            ("tenants/acme/images/123", "\"123\" is not a valid image digest", "sha256:"),
            (
                "tenants/acme/packages/shop/versions/v 1",
                "\"v 1\" is not a valid package version",
                "40",
            ),
            ("tenants/a/b", "\"a/b\" is not a valid tenant name", "a-b"),
            ("nodes/first", "\"first\" is not a valid control node", "number"),
            ("shop", "it is not the name of a resource", "tenants/acme/hosts/h1"),
        ] {
            let rejected = parse("it", text).unwrap_err();
            assert_eq!(rejected.message, message);
            assert!(rejected.remedy.contains(remedy), "{text}: {}", rejected.remedy);
        }
    }
}
