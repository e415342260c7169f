//! Answers which copies serve a request.

use super::{ResourceApi, tenant_of};
use api::{
    reason::bad_field,
    v1::{self, routes_server::Routes as Service},
};
use model::{Class, Key, Name, Rejection, Route, State};
use node_core::{
    grpc_status::{rejected, rejection},
    rows::{name_in, unknown},
};
use reqwest::Url;
use tonic::{Request, Response, Status};

/// NOT_FOUND: no route matches a request.
const NO_ROUTE: &str = "NO_ROUTE";
/// FAILED_PRECONDITION: no copy can serve a route.
const NO_READY_COPY: &str = "NO_READY_COPY";

pub(crate) struct Routes(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for Routes {
    async fn resolve(
        &self,
        request: Request<v1::ResolveRouteRequest>,
    ) -> Result<Response<v1::ResolvedRoute>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let cluster =
            (!asked.cluster.is_empty()).then(|| name_in("cluster", &asked.cluster)).transpose()?;
        if !asked.stale {
            context.linearize(call.deadline).await?;
        }
        resolve(&context.fork().0, asked, cluster).map(Response::new).map_err(rejected)
    }
}

fn resolve(
    state: &State,
    asked: &v1::ResolveRouteRequest,
    cluster: Option<Name>,
) -> Result<v1::ResolvedRoute, Rejection> {
    let tenant = &tenant_of(state, &asked.tenant)?;
    let (host, path) = host_and_path(&asked.url)?;
    let no_route = |place: String| {
        let message = format!("no route{place} matches {host}{path}");
        rejection(Class::NotFound, NO_ROUTE, &message, "list them with `muster get routes`")
            .at("url")
    };
    let matches =
        |(_, route): &(&Name, &Route)| route.covers_host(&host) && route.covers_path(&path);
    let precedence = |(_, route): &(&Name, &Route)| route.precedence();
    let cluster = match cluster {
        Some(cluster) if state.cluster(tenant, &cluster).is_none() => {
            return Err(unknown(&Key::Cluster(tenant.clone(), cluster)));
        }
        Some(cluster) => cluster,
        None => {
            let best = state.routes(tenant).filter(matches).max_by_key(precedence);
            only_cluster(state, tenant, best.ok_or_else(|| no_route(String::new()))?)?
        }
    };
    let best = state.routes_on(tenant, &cluster).filter(matches).max_by_key(precedence);
    let (name, route) = best.ok_or_else(|| no_route(format!(" on cluster {cluster}")))?;
    let service = state.service_of(tenant, &cluster, route);
    let partition = asked
        .workspace_id
        .and_then(|id| u32::try_from(id.checked_rem(service.partitions.into())?).ok());
    let application = format!("{}/{cluster}/{}", route.deployment, route.application());
    let backends = service.backends(&route.port, partition).into_iter().map(|(copy, address)| {
        v1::RouteBackend {
            job: format!("{application}/{}", copy.slot),
            host: copy.host.to_string(),
            address,
            host_lost: copy.host_lost,
        }
    });
    let backends: Vec<_> = backends.collect();
    if backends.is_empty() {
        let slot = partition.map(|number| format!("/{number}")).unwrap_or_default();
        return Err(no_copy(
            state,
            tenant,
            (name, route),
            &format!("{application}{slot} has no ready replica"),
        ));
    }
    let (route, cluster) = (name.to_string(), cluster.to_string());
    Ok(v1::ResolvedRoute { route, cluster, partition, partitions: service.partitions, backends })
}

/// The cluster of a request that names none.
fn only_cluster(
    state: &State,
    tenant: &Name,
    (name, route): (&Name, &Route),
) -> Result<Name, Rejection> {
    let mut clusters =
        state.deployment_clusters_of(tenant, &route.deployment).map(|((.., cluster), _)| cluster);
    match (clusters.next(), clusters.next()) {
        (Some(only), None) => Ok(only.clone()),
        (Some(first), Some(_)) => Err(bad_field(
            "cluster",
            format!("route {name} applies on several clusters"),
            format!("name one, such as {first}"),
        )),
        (None, _) => Err(no_copy(state, tenant, (name, route), "its deployment is on no cluster")),
    }
}

fn no_copy(
    state: &State,
    tenant: &Name,
    (name, route): (&Name, &Route),
    otherwise: &str,
) -> Rejection {
    let problem = state.route_problem(tenant, &Route { tls_secret: None, ..route.clone() });
    let message = format!("route {name} matches, but {}", problem.as_deref().unwrap_or(otherwise));
    let remedy = format!("see `muster get routes` and `muster status {}`", route.deployment);
    rejection(Class::FailedPrecondition, NO_READY_COPY, &message, &remedy)
}

/// The parts of a URL that routes match. A bare path has no host.
fn host_and_path(text: &str) -> Result<(String, String), Rejection> {
    let is_path = text.starts_with('/');
    let has_scheme =
        ["http://", "https://"].iter().any(|scheme| text.to_ascii_lowercase().starts_with(scheme));
    let prefix = match (is_path, has_scheme) {
        (true, _) => "http://none",
        (false, true) => "",
        (false, false) => "http://",
    };
    let url = Url::parse(&format!("{prefix}{text}")).map_err(|error| {
        bad_field(
            "url",
            format!("this is not a URL: {error}"),
            "write it like shop.example.com/cart",
        )
    })?;
    let host = url.host_str().filter(|_| !is_path).unwrap_or_default();
    Ok((host.trim_end_matches('.').to_owned(), url.path().to_owned()))
}
