//! Routes: which application answers a request. muster hands them to proxies, and forwards nothing itself.

mod certificate;
mod freed_ports;
mod index;
mod names;
mod namesakes;
mod table;

pub use freed_ports::FreedPort;
pub(crate) use index::RouteIndex;
pub use names::{Access, Lookup, NameCaller, Way, internal_name};
pub use table::{Endpoint, RoutingTable, Service, changes_endpoints, socket_address};

use crate::{
    Name, ObjectKind, ObjectSpec, Rejection, State, Value, limits::ROUTE_PATH_MAX_BYTES,
    rejection::Code,
};
use serde::{Deserialize, Serialize};

/// A route. It applies on the clusters of its deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Route {
    /// A host name, `*.` and a domain for all names below it, or empty for any name.
    pub host: String,
    /// Prefix of whole path segments. Only `/` itself ends with a slash.
    pub path: String,
    /// The deployment.
    pub deployment: Name,
    /// Its application; `None`: the one with the deployment's name.
    pub application: Option<Name>,
    /// Name of the application's port.
    pub port: Name,
    /// Whether the application gets the path without the prefix.
    pub strip_prefix: bool,
    /// The secret with `tls.crt` and `tls.key`.
    pub tls_secret: Option<Name>,
}

impl Route {
    /// The application that answers.
    pub fn application(&self) -> &Name {
        self.application.as_ref().unwrap_or(&self.deployment)
    }

    /// Of the routes that match a request, the greatest wins: first by host, then by the length of the prefix.
    pub fn precedence(&self) -> (bool, usize, usize) {
        (!self.host.is_empty() && !self.host.starts_with('*'), self.host.len(), self.path.len())
    }

    /// Whether it applies to a host name, or to all names that another route's `host` stands for.
    pub fn covers_host(&self, host: &str) -> bool {
        match self.host.strip_prefix('*') {
            Some(domain) => host.len() > domain.len() && host.ends_with(domain),
            None => self.host.is_empty() || self.host == host,
        }
    }

    /// Whether a path begins with its prefix: `/api` covers `/api/v1`, but not `/apiary`.
    pub fn covers_path(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// The variables in which a proxy's job gets certificate and key as files, each with its key in the secret.
    pub fn tls_variables(&self) -> Option<[(String, &'static str); 2]> {
        self.tls_secret.as_ref().map(tls_variables)
    }

    /// Checks host and path. None of their characters has a meaning in the configuration of a proxy.
    ///
    /// # Errors
    /// `OBJECT_FIELD`.
    pub fn check(&self) -> Result<(), Rejection> {
        let invalid = |field: &str, message: &str| Err(Code::ObjectField.reject(message).at(field));
        if !self.host.is_empty()
            && !is_host_name(self.host.strip_prefix("*.").unwrap_or(&self.host))
        {
            let rule = "host is not a name like shop.example.com or *.example.com, without scheme and port";
            return invalid("spec.host", rule);
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~@:+,=".contains(c);
        let is_segment =
            |text: &str| !matches!(text, "" | "." | "..") && text.chars().all(is_allowed);
        let is_path = self
            .path
            .strip_prefix('/')
            .is_some_and(|rest| rest.is_empty() || rest.split('/').all(is_segment));
        if !is_path || self.path.len() > ROUTE_PATH_MAX_BYTES {
            let rule = "path is not a prefix like /api/v1, of up to 512 letters, digits and -._~@:+,= without patterns";
            return invalid("spec.path", rule);
        }
        if self.tls_secret.is_some() && self.host.is_empty() {
            return invalid("spec.host", "a route with a certificate needs a host");
        }
        Ok(())
    }
}

fn tls_variables(secret: &Name) -> [(String, &'static str); 2] {
    let secret = secret.as_str().to_ascii_uppercase().replace('-', "_");
    [(format!("TLS_{secret}_CRT"), "tls.crt"), (format!("TLS_{secret}_KEY"), "tls.key")]
}

fn is_host_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    text.len() <= 253
        && text
            .split('.')
            .all(|label| (1..=63).contains(&label.len()) && label.chars().all(is_allowed))
}

impl State {
    /// The routes of a tenant, by name.
    pub fn routes<'a>(&'a self, tenant: &'a Name) -> impl Iterator<Item = (&'a Name, &'a Route)> {
        let rows = self.objects.range((tenant.clone(), ObjectKind::Route, Name::first())..);
        rows.map_while(move |((of, _, name), row)| match &row.spec {
            ObjectSpec::Route(route) if of == tenant => Some((name, route)),
            _ => None,
        })
    }

    /// The routes that apply on a cluster, by name.
    pub fn routes_on<'a>(
        &'a self,
        tenant: &'a Name,
        cluster: &'a Name,
    ) -> impl Iterator<Item = (&'a Name, &'a Route)> {
        let deployments = self.deployments_on(tenant, cluster);
        let mut all: Vec<_> = deployments.flat_map(|own| self.routes_to(tenant, own)).collect();
        all.sort_unstable_by_key(|(name, _)| *name);
        all.into_iter()
    }

    /// Why a route cannot work. It is stored anyway, because its deployment or proxy may come later.
    pub fn route_problem(&self, tenant: &Name, route: &Route) -> Option<String> {
        let (deployment, application, port) = (&route.deployment, route.application(), &route.port);
        let Some(row) = self.deployment(tenant, deployment) else {
            return Some(format!("there is no deployment {deployment}"));
        };
        let workloads = self.workloads_of(tenant, deployment, row.workload_revision);
        let ports: Vec<_> = workloads
            .flat_map(|((.., own), workload)| {
                workload.serving.ports.keys().map(move |port| (own, port))
            })
            .collect();
        if !ports.contains(&(application, port)) {
            let all: Vec<_> =
                ports.iter().map(|(own, port)| format!("port {port} of {own}")).collect();
            let all = if all.is_empty() { "no ports".to_owned() } else { all.join(", ") };
            return Some(format!(
                "deployment {deployment} has no port {port} of application {application}; it has {all}"
            ));
        }
        let mut workloads = self.workloads_of(tenant, deployment, row.workload_revision);
        if workloads.any(|(at, own)| at.3 == *application && !own.process.is_routable(port)) {
            return Some(format!(
                "port {port} of application {application} is UDP, and routes need TCP"
            ));
        }
        let (secret, variables) = route.tls_secret.as_ref().zip(route.tls_variables())?;
        variables.iter().find_map(|&(ref variable, key)| {
            if !self.secret(tenant, secret).is_some_and(|found| found.values.contains_key(key)) {
                return Some(format!("there is no secret {secret} with a value {key}"));
            }
            let is_file = |value: &Value| {
                matches!(value, Value::SecretRef { name, key: own, file, .. } if name == secret && own == key && **file)
            };
            let mut workloads = self
                .deployments_of(tenant)
                .flat_map(|row| self.workloads_of(tenant, &row.meta.name, row.workload_revision));
            (!workloads.any(|(_, workload)| workload.env.get(variable).is_some_and(is_file))).then(|| {
                let flags = variables.iter().map(|(variable, key)| format!(" --secret-file {variable}={secret}/{key}"));
                format!("no proxy gets the certificate: deploy it with{}", flags.collect::<String>())
            })
        })
    }
}
