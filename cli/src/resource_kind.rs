//! The kinds of resources: their names, how to read and list them, and the columns of their tables.

mod words;

pub use words::{LISTED_KINDS, kind_named};

use crate::{
    client::Client,
    digest::with_whole_digest,
    failure::Failure,
    moment::{self, Moment},
    pages::all_pages,
    render::Column,
    simple_kind::{SIMPLE_KINDS, SimpleKind},
};
use api::{json::flatten_object, rpc, v1};
use manifest::suggest;
use serde_json::Value;

/// A kind of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceKind {
    Tenant,
    Host,
    Cluster,
    Image,
    Package,
    Deployment,
    Job,
    RoleBinding,
    Provider,
    Token,
    Node,
    /// The simple kind with this word.
    Simple(&'static str),
}

/// Which state answers a read. By default the answer includes every write acknowledged before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct ReadConsistency {
    /// Read the contacted node's own state, even if outdated; works without a leader
    #[arg(long, conflicts_with = "at_least")]
    pub(crate) stale: bool,
    /// Read the contacted node's own state once it has this revision; works without a leader
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    pub(crate) at_least: u64,
    /// Read an earlier state: 90m (ago), 03:12, 2026-12-27, 2026-12-27T03:12, or a revision
    #[arg(long, value_name = "TIME", value_parser = moment::parse, conflicts_with_all = ["stale", "at_least"])]
    pub(crate) at: Option<Moment>,
}

impl ReadConsistency {
    /// The field `at` of a request.
    pub(crate) fn at_text(self) -> String {
        self.at.map(|moment| moment.to_string()).unwrap_or_default()
    }
}

/// Filters of a list.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListFilter {
    /// Which state answers.
    pub(crate) consistency: ReadConsistency,
    /// Tenant, for kinds that belong to one.
    pub(crate) tenant: String,
    /// Labels that must match.
    pub(crate) selector: String,
    /// Only jobs of this deployment.
    pub(crate) deployment: Option<String>,
    /// Only jobs in this cluster.
    pub(crate) cluster: Option<String>,
    /// Only jobs on this host.
    pub(crate) host: Option<String>,
}

/// Rows per request.
const PAGE_SIZE: i32 = 500;

const KINDS: &[(ResourceKind, &[&str], v1::Kind)] = &[
    (ResourceKind::Tenant, &["tenant", "tenants"], v1::Kind::Tenant),
    (ResourceKind::Host, &["host", "hosts"], v1::Kind::Host),
    (ResourceKind::Cluster, &["cluster", "clusters"], v1::Kind::Cluster),
    (ResourceKind::Image, &["image", "images"], v1::Kind::Image),
    (ResourceKind::Package, &["package", "packages", "pkg"], v1::Kind::Package),
    (ResourceKind::Deployment, &["deployment", "deployments", "deploy"], v1::Kind::Deployment),
    (ResourceKind::Job, &["job", "jobs"], v1::Kind::Job),
    (
        ResourceKind::RoleBinding,
        &["role", "roles", "binding", "bindings", "rolebinding", "rolebindings"],
        v1::Kind::RoleBinding,
    ),
    (
        ResourceKind::Provider,
        &["provider", "providers", "identityprovider", "identityproviders"],
        v1::Kind::IdentityProvider,
    ),
    (ResourceKind::Token, &["token", "tokens"], v1::Kind::Token),
    (ResourceKind::Node, &["node", "nodes"], v1::Kind::ControlNode),
];

/// The words of each kind, singular first.
fn kinds() -> impl Iterator<Item = (ResourceKind, &'static [&'static str])> {
    let simple = SIMPLE_KINDS.iter().map(|kind| (ResourceKind::Simple(kind.words[0]), kind.words));
    KINDS.iter().map(|(kind, words, _)| (*kind, *words)).chain(simple)
}

impl ResourceKind {
    /// Returns the singular name.
    pub(crate) fn word(self) -> &'static str {
        kinds().find(|(kind, _)| *kind == self).map_or("", |(_, words)| words[0])
    }

    /// Returns the kind in the API.
    pub(crate) fn api_kind(self) -> v1::Kind {
        KINDS.iter().find(|(kind, ..)| *kind == self).map_or(v1::Kind::Object, |row| row.2)
    }

    /// The row of a simple kind.
    pub(crate) fn simple(self) -> Option<&'static SimpleKind> {
        SIMPLE_KINDS.iter().find(|kind| self == Self::Simple(kind.words[0]))
    }

    /// Returns the plural name, which is also a part of resource names: `registries`.
    pub(crate) fn plural(self) -> &'static str {
        kinds().find(|(kind, _)| *kind == self).map_or("", |(_, words)| words[1])
    }

    /// All simple kinds.
    pub(crate) fn all_simple() -> impl Iterator<Item = Self> {
        SIMPLE_KINDS.iter().map(|kind| Self::Simple(kind.words[0]))
    }

    /// The kind of a manifest.
    pub(crate) fn of_manifest(kind: manifest::Kind) -> Option<Self> {
        kinds().map(|(own, _)| own).find(|own| own.manifest_kind() == Some(kind))
    }

    /// The simple kind of a resource name.
    pub(crate) fn of_object(resource: &str) -> Option<Self> {
        let plural = resource.split('/').nth(2)?;
        Self::all_simple().find(|kind| kind.plural() == plural)
    }

    /// The kind of its manifests, if it has any.
    pub(crate) fn manifest_kind(self) -> Option<manifest::Kind> {
        let word = match self {
            Self::RoleBinding => "roleBinding",
            Self::Provider => "identityProvider",
            Self::Simple("logsink") => "logSink",
            Self::Simple("hostconfig") => "hostConfig",
            Self::Simple("gitsource") => "gitSource",
            Self::Simple("backuppolicy") => "backupPolicy",
            _ => self.word(),
        };
        manifest::Kind::named(&(word[..1].to_ascii_uppercase() + &word[1..]))
    }

    /// Whether all resources of this kind belong to a tenant.
    pub(crate) fn has_tenant(self) -> bool {
        match self {
            Self::Host
            | Self::Cluster
            | Self::Image
            | Self::Package
            | Self::Deployment
            | Self::Job
            | Self::Simple(_) => true,
            Self::Tenant | Self::RoleBinding | Self::Provider | Self::Token | Self::Node => false,
        }
    }

    /// Returns the resource name for the name that a user typed.
    pub(crate) fn resource(self, tenant: &str, name: &str) -> Result<String, Failure> {
        // Answers name resources like `deployment/shop`. The name of a job has more parts of its own.
        let own = name.strip_prefix(self.word()).and_then(|rest| rest.strip_prefix('/'));
        let name = own.filter(|_| self != Self::Job).unwrap_or(name);
        Ok(match self {
            Self::Tenant => format!("tenants/{name}"),
            Self::Host => format!("tenants/{tenant}/hosts/{name}"),
            Self::Cluster => format!("tenants/{tenant}/clusters/{name}"),
            Self::Image => format!("tenants/{tenant}/images/{name}"),
            Self::Package => {
                let (name, version) = name.split_once('@').ok_or_else(|| {
                    Failure::usage(
                        "the version of the package is missing".into(),
                        "write NAME@VERSION",
                    )
                })?;
                format!("tenants/{tenant}/packages/{name}/versions/{version}")
            }
            Self::Deployment => format!("tenants/{tenant}/deployments/{name}"),
            Self::Job => format!("tenants/{tenant}/jobs/{name}"),
            Self::RoleBinding => format!("bindings/{name}"),
            Self::Provider => format!("providers/{name}"),
            Self::Token => format!("tokens/{name}"),
            // Users write `node-57`, as `control status` shows it, or `57`.
            Self::Node => format!("nodes/{}", name.strip_prefix("node-").unwrap_or(name)),
            Self::Simple(_) => format!("tenants/{tenant}/{}/{name}", self.plural()),
        })
    }

    /// Like [`Self::resource`], but a name without a binding everywhere means its binding in the named tenant.
    pub(crate) async fn resolve(
        self,
        client: &Client,
        (tenant, name): (&str, &str),
        consistency: ReadConsistency,
    ) -> Result<String, Failure> {
        let resource = self.resource(tenant, name)?;
        if self == Self::RoleBinding
            && let Some(tenant) = client.named_tenant()
            && let Err(failure) = self.get_as(client, &resource, consistency).await
            && matches!(failure.code.as_str(), "NOT_FOUND" | "PERMISSION_DENIED")
        {
            return Ok(format!("tenants/{tenant}/{resource}"));
        }
        Ok(resource)
    }

    /// Reads one resource as JSON.
    pub(crate) async fn get(self, client: &Client, resource: &str) -> Result<Value, Failure> {
        self.get_as(client, resource, ReadConsistency::default()).await
    }

    /// Reads one resource as JSON, with the given consistency.
    pub(crate) async fn get_as(
        self,
        client: &Client,
        resource: &str,
        consistency: ReadConsistency,
    ) -> Result<Value, Failure> {
        let ReadConsistency { stale, at_least, .. } = consistency;
        let resource = match self {
            Self::Image => &with_whole_digest(client, resource, consistency).await?,
            _ => resource,
        };
        let request = v1::GetRequest {
            resource: resource.to_owned(),
            stale,
            at_least,
            at: consistency.at_text(),
            change: None,
        };
        match self {
            Self::Tenant => client.json(&client.call(rpc::tenants::Get, request).await?),
            Self::Host => client.json(&client.call(rpc::hosts::Get, request).await?),
            Self::Cluster => client.json(&client.call(rpc::clusters::Get, request).await?),
            Self::Image => client.json(&client.call(rpc::images::Get, request).await?),
            Self::Package => client.json(&client.call(rpc::packages::Get, request).await?),
            Self::Deployment => client.json(&client.call(rpc::deployments::Get, request).await?),
            Self::Job => client.json(&client.call(rpc::jobs::Get, request).await?),
            Self::RoleBinding => client.json(&client.call(rpc::role_bindings::Get, request).await?),
            Self::Provider => {
                client.json(&client.call(rpc::identity_providers::Get, request).await?)
            }
            Self::Simple(_) => {
                client.json(&client.call(rpc::objects::Get, request).await?).map(flatten_object)
            }
            Self::Token | Self::Node => self.get_from_list(client, resource, consistency).await,
        }
    }

    /// Reads one resource of a kind that the API can only list.
    async fn get_from_list(
        self,
        client: &Client,
        resource: &str,
        consistency: ReadConsistency,
    ) -> Result<Value, Failure> {
        let all = self.list(client, &ListFilter { consistency, ..ListFilter::default() }).await?;
        let is_wanted = |row: &Value| row["meta"]["resource"].as_str() == Some(resource);
        all.into_iter().find(is_wanted).ok_or_else(|| {
            let message = format!("{} does not exist", crate::render::short(resource));
            let hosts =
                if self == Self::Node { ", or `muster get hosts` for edge machines" } else { "" };
            let remedy = format!("see `muster get {}s`{hosts}", self.word());
            Failure::of(crate::failure::exit::ERROR, "NOT_FOUND", message, &remedy).at("resource")
        })
    }

    /// If a name does not exist, adds the most similar existing name to the error.
    pub(crate) async fn with_suggestion(
        self,
        client: &Client,
        name: &str,
        failure: Failure,
    ) -> Failure {
        let missing = failure.code == "NOT_FOUND";
        // There may be a million jobs, and digests are copied, not typed.
        if !missing || matches!(self, Self::Job | Self::Image) {
            return failure;
        }
        let tenant = if self.has_tenant() { client.tenant().await } else { Ok(String::new()) };
        let Ok(tenant) = tenant else { return failure };
        let Ok(rows) = self.list(client, &ListFilter { tenant, ..ListFilter::default() }).await
        else {
            return failure;
        };
        let name_of = |row: &Value| {
            if self == Self::Node {
                return Some(format!("node-{}", crate::render::number(&row["id"])));
            }
            let name = row["meta"]["name"].as_str()?;
            let version = row["version"].as_str().filter(|_| self == Self::Package);
            Some(version.map_or_else(|| name.to_owned(), |version| format!("{name}@{version}")))
        };
        let known: Vec<String> = rows.iter().filter_map(name_of).collect();
        match suggest::nearest(name, known.iter().map(String::as_str)) {
            // This resource exists, so the error is about another one.
            Some(meant) if meant == name => failure,
            Some(meant) => failure.with_remedy(&format!("did you mean {} {meant}?", self.word())),
            None => failure,
        }
    }

    /// Lists all matching resources as JSON, page by page.
    pub(crate) async fn list(
        self,
        client: &Client,
        filter: &ListFilter,
    ) -> Result<Vec<Value>, Failure> {
        macro_rules! list {
            ($method:expr, $field:ident, $request:expr) => {
                all_pages(async |page_token: String| {
                    let page = client.call($method, $request(page_token)).await?;
                    let rows: Result<_, _> =
                        page.$field.iter().map(|row| client.json(row)).collect();
                    Ok((rows?, page.next_page_token))
                })
                .await
            };
        }
        let ReadConsistency { stale, at_least, .. } = filter.consistency;
        let plain = |page_token| v1::ListRequest {
            tenant: if self.has_tenant() { filter.tenant.clone() } else { String::new() },
            page_size: PAGE_SIZE,
            page_token,
            selector: filter.selector.clone(),
            stale,
            at_least,
            at: filter.consistency.at_text(),
        };
        let jobs = |page_token| v1::ListJobsRequest {
            tenant: filter.tenant.clone(),
            page_size: PAGE_SIZE,
            page_token,
            stale,
            at_least,
            at: filter.consistency.at_text(),
            deployment: filter.deployment.clone(),
            cluster: filter.cluster.clone(),
            host: filter.host.clone(),
            selector: filter.selector.clone(),
        };
        let simple = |page_token| v1::ListObjectsRequest {
            tenant: filter.tenant.clone(),
            page_size: PAGE_SIZE,
            page_token,
            selector: filter.selector.clone(),
            stale,
            at_least,
            at: filter.consistency.at_text(),
            kind: self.plural().to_owned(),
        };
        match self {
            Self::Simple(_) => {
                let rows = list!(rpc::objects::List, objects, simple)?;
                Ok(rows.into_iter().map(flatten_object).collect())
            }
            Self::Tenant => list!(rpc::tenants::List, tenants, plain),
            Self::Host => list!(rpc::hosts::List, hosts, plain),
            Self::Cluster => list!(rpc::clusters::List, clusters, plain),
            Self::Image => list!(rpc::images::List, images, plain),
            Self::Package => list!(rpc::packages::List, packages, plain),
            Self::Deployment => list!(rpc::deployments::List, deployments, plain),
            Self::Job => list!(rpc::jobs::List, jobs, jobs),
            Self::RoleBinding => {
                list!(rpc::role_bindings::List, role_bindings, plain)
            }
            Self::Provider => list!(rpc::identity_providers::List, providers, plain),
            Self::Token => list!(rpc::tokens::List, tokens, plain),
            Self::Node => list!(rpc::nodes::List, nodes, plain),
        }
    }

    /// Returns the columns of the table.
    pub(crate) fn columns(self, wide: bool) -> Vec<Column> {
        crate::render::columns(self, wide)
    }
}
