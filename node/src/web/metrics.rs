//! Metrics in the text format of Prometheus: those of the whole control plane, or with `?tenant=` those of one tenant.

mod state;
mod usage;
mod vitals;

use super::{
    Body, Web,
    credentials::{AuthError, caller},
    full, text,
};
use consensus::Ledger;
use hyper::{
    Response, StatusCode,
    header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE},
    http::request::Parts,
};
use model::{Name, State, Timestamp};
use node_core::{blocking::aside, limits::QuotaOwner};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, prometheus_text},
    metrics::MetricType,
    registry::Registry,
};
use std::{fmt, time::Duration};
use tokio::time::Instant;
use tonic::Code;

/// The call that needs the same right as the metrics of the control plane.
const LIKE: &str = "/muster.v1.ControlPlane/GetStatus";
/// The call that needs the same right as those of a tenant.
const LIKE_FOR_TENANT: &str = "/muster.v1.Fleet/GetSummary";

/// The status and the text of an answer without metrics.
type Failure = (StatusCode, &'static str);

const NO_LEADER: Failure = (StatusCode::SERVICE_UNAVAILABLE, "no leader confirmed the token\n");

impl Web {
    pub(super) async fn metrics(&self, request: &Parts) -> Response<Body> {
        match self.scrape(request).await {
            Ok(series) => {
                let mut response = Response::new(full(series));
                let kind = HeaderValue::from_static(prometheus_text::CONTENT_TYPE);
                response.headers_mut().insert(CONTENT_TYPE, kind);
                response
            }
            Err((status, message)) => {
                let mut response = text(status, message);
                if status == StatusCode::UNAUTHORIZED {
                    let challenge = HeaderValue::from_static("Basic realm=\"muster\"");
                    response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
                }
                response
            }
        }
    }

    async fn scrape(&self, request: &Parts) -> Result<String, Failure> {
        let context = &self.context;
        let limit = Duration::from_millis(context.config.server.call_timeout_ms);
        let deadline = Instant::now() + limit;
        let caller = caller(context, &request.headers, None, deadline).await;
        let caller = caller.map_err(|error| match error {
            AuthError::Unauthenticated => {
                (StatusCode::UNAUTHORIZED, "present the API token of an operator\n")
            }
            AuthError::Failed(_) => NO_LEADER,
        })?;
        let tenant = named_tenant(request.uri.query().unwrap_or_default())?;
        let (like, denied) = if tenant.is_some() {
            (LIKE_FOR_TENANT, "the operator may not view this tenant\n")
        } else {
            (
                LIKE,
                "the operator has no role in the whole control plane; for one tenant use /metrics?tenant=NAME\n",
            )
        };
        let allowed = context.authorize_caller(&caller, (like, tenant.as_ref()), deadline).await;
        if let Err(status) = &allowed {
            node_core::audit::denied(
                context,
                Some(&caller),
                ("metrics.read", tenant.as_ref()),
                status,
            );
        }
        allowed.map_err(|status| match status.code() {
            Code::Unavailable | Code::DeadlineExceeded => NO_LEADER,
            _ => (StatusCode::FORBIDDEN, denied),
        })?;
        self.series(tenant, deadline).await
    }

    /// The series are computed on a fork and on another thread, so that no write waits for them.
    async fn series(&self, only: Option<Name>, deadline: Instant) -> Result<String, Failure> {
        let context = &self.context;
        let mut out = Series::default();
        // The scrapes of a tenant share its turns with its other views.
        let turn = if let Some(tenant) = &only {
            let party = QuotaOwner::Tenant(tenant.clone());
            let busy = (StatusCode::SERVICE_UNAVAILABLE, "the node is busy; scrape less often\n");
            Some(context.turns.views.wait(&party, 1, deadline).await.map_err(|_| busy)?)
        } else {
            self.write_node(&mut out);
            None
        };
        let ((state, now), usage, node) = (context.fork(), context.usage.clone(), context.node_id);
        if only.as_ref().is_some_and(|tenant| !state.tenants.contains(tenant)) {
            return Err((StatusCode::NOT_FOUND, "the tenant does not exist\n"));
        }
        let context = context.clone();
        let written = aside(move || {
            let _turn = turn;
            let scrape = Scrape { state: &state, only: only.as_ref(), now };
            if only.is_none() {
                let revision = state.globals.revision.0;
                out.one("muster_revision", "Revision of the state on this control node.", revision);
            }
            scrape.write_totals(&mut out);
            scrape.write_deployments(&mut out);
            scrape.write_clusters(&mut out, &context);
            scrape.write_backups(&mut out);
            scrape.write_problems(&mut out, &context);
            scrape.write_usage(&mut out, &usage, node);
            out.0
        });
        let failed = (StatusCode::INTERNAL_SERVER_ERROR, "the metrics could not be computed\n");
        written.await.map_err(|_| failed)
    }

    fn write_node(&self, out: &mut Series) {
        let context = &self.context;
        let is_led = context.has_leader();
        let leads = is_led && context.ledger.leadership().borrow().is_leader;
        let uptime = context.clock.now().0.saturating_sub(context.started_at.0) / 1_000;
        let (sessions, members) = (self.sessions.count(), self.raft_group.members());
        let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
        out.of("muster_build_info", "Version of this control node.", [(version, 1.0)]);
        out.one("muster_uptime_seconds", "Time since the start of this control node.", uptime);
        out.one("muster_leader", "Whether this control node is the leader.", leads.into());
        let help = "Agents that are connected to this control node.";
        out.one("muster_agent_sessions", help, u64::from(sessions));
        for (name, help, value) in context.audit.metrics() {
            out.one(name, help, value);
        }
        let voters = members.iter().filter(|member| member.voter).count() as u64;
        out.one("muster_voters", "Control nodes with a vote.", voters);
        let help = "Whether this control node has a leader that a majority follows.";
        out.one("muster_has_leader", help, is_led.into());
        vitals::write(context, out);
    }
}

/// The tenant that a query names. A mistake in it must not give the caller the metrics of all tenants.
fn named_tenant(query: &str) -> Result<Option<Name>, Failure> {
    let mut values = form_urlencoded::parse(query.as_bytes()).filter(|(key, _)| key == "tenant");
    let Some((_, value)) = values.next() else { return Ok(None) };
    let tenant = Name::new(&value).ok().filter(|_| values.next().is_none());
    let message = "tenant must be the name of one tenant, as in /metrics?tenant=acme\n";
    tenant.map(Some).ok_or((StatusCode::BAD_REQUEST, message))
}

/// The part of the state that one answer covers.
#[derive(Clone, Copy)]
struct Scrape<'a> {
    state: &'a State,
    /// `None` for all tenants.
    only: Option<&'a Name>,
    now: Timestamp,
}

impl<'a> Scrape<'a> {
    fn tenants(self) -> impl Iterator<Item = &'a Name> {
        let all = self.state.tenants.iter().map(|(name, _)| name);
        all.filter(move |name| self.only.is_none_or(|only| only == *name))
    }
}

/// Lines of text: a description, then one line for each value.
#[derive(Default)]
struct Series(String);

impl Series {
    /// Adds a gauge. It is encoded at once, so that only the labels of one gauge are in memory.
    fn of(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (Labels, f64)>) {
        let family = Family(name.to_owned(), help.to_owned(), values.into_iter().collect());
        let mut registry = Registry::default();
        registry.register_collector(Box::new(family));
        // Writing to a String cannot fail.
        let _ = prometheus_text::encode(&mut self.0, &registry);
    }

    fn one(&mut self, name: &str, help: &str, value: u64) {
        self.of(name, help, [(Labels::new(), value as f64)]);
    }
}

type Labels = Vec<(&'static str, String)>;

/// The labels of a tenant's resource.
fn labels(tenant: &Name, kind: &'static str, name: &Name) -> Labels {
    vec![("tenant", tenant.to_string()), (kind, name.to_string())]
}

/// The name, description and values of a gauge. Unlike the library's family, it keeps their order.
#[derive(Debug)]
struct Family(String, String, Vec<(Labels, f64)>);

impl Collector for Family {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self(name, help, values) = self;
        let mut gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        values.iter().try_for_each(|(labels, value)| {
            let (mut line, whole) = (gauge.encode_family(labels)?, *value as u64);
            // Scripts that read the text expect `1`, and not `1.0`.
            if whole as f64 == *value {
                line.encode_gauge(&whole)
            } else {
                line.encode_gauge(value)
            }
        })
    }
}
