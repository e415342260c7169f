//! Metrics of the cluster and of this node, in the text format of Prometheus.

use super::{
    Body, Web,
    credentials::{AuthError, caller},
    full, text,
};
use crate::fleet;
use consensus::Ledger;
use hyper::{
    HeaderMap, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE},
};
use model::{Contact, Deployment, RolloutPhase, State, Timestamp};
use std::{collections::BTreeMap, fmt::Write, time::Duration};
use storage::Disk;
use tokio::time::Instant;

/// The call that needs the same right.
const LIKE: &str = "/muster.v1.ControlPlane/GetStatus";

impl<L: Ledger, D: Disk> Web<L, D> {
    pub(super) async fn metrics(&self, headers: &HeaderMap) -> Response<Body> {
        let context = &self.context;
        let limit = Duration::from_millis(context.config.server.call_timeout_ms);
        let deadline = Instant::now() + limit;
        let caller = match caller(context, headers, None, deadline).await {
            Ok(caller) => caller,
            Err(AuthError::Unauthenticated) => {
                let message =
                    "present an API token of an operator that may view the control plane\n";
                let mut response = text(StatusCode::UNAUTHORIZED, message);
                let challenge = HeaderValue::from_static("Basic realm=\"muster\"");
                response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
                return response;
            }
            Err(AuthError::Failed(_)) => {
                return text(StatusCode::SERVICE_UNAVAILABLE, "no leader confirmed the token\n");
            }
        };
        if context.authorize_caller(&caller, (LIKE, None), deadline).await.is_err() {
            return text(
                StatusCode::FORBIDDEN,
                "the operator has no role in the whole control plane\n",
            );
        }
        let Ok(series) = self.series().await else {
            return text(StatusCode::INTERNAL_SERVER_ERROR, "the metrics could not be computed\n");
        };
        let mut response = Response::new(full(series));
        let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, kind);
        response
    }

    /// The state's series are computed on a fork and on another thread, so that no write waits for them.
    #[expect(
        clippy::disallowed_methods,
        reason = "the work only reads, and no simulation has a web port"
    )]
    async fn series(&self) -> Result<String, tokio::task::JoinError> {
        let context = &self.context;
        let leadership = *context.ledger.leadership().borrow();
        let uptime_ms = context.clock.now().0.saturating_sub(context.started_at.0);
        let (sessions, members) = (self.sessions.as_ref()(), self.raft_group.members());
        let mut out = Series::default();
        let version = format!("version=\"{}\"", env!("CARGO_PKG_VERSION"));
        out.of("muster_build_info", "Version of this control node.", [(version, 1)]);
        let one = |value: u64| [(String::new(), value)];
        out.of(
            "muster_uptime_seconds",
            "Time since the start of this control node.",
            one(uptime_ms / 1_000),
        );
        out.of(
            "muster_leader",
            "Whether this control node is the leader.",
            one(u64::from(leadership.is_leader)),
        );
        out.of(
            "muster_agent_sessions",
            "Agents that are connected to this control node.",
            one(u64::from(sessions)),
        );
        let voters = members.iter().filter(|member| member.voter).count() as u64;
        out.of("muster_voters", "Control nodes with a vote.", one(voters));
        out.of(
            "muster_has_leader",
            "Whether this control node knows a leader.",
            one(u64::from(leadership.leader.is_some())),
        );
        let (state, now) = context.fork();
        tokio::task::spawn_blocking(move || {
            out.of_state(&state);
            out.of_deployments(&state);
            out.of_clusters(&state, now);
            out.0
        })
        .await
    }
}

/// Lines of text: a description, then one line for each value.
#[derive(Default)]
struct Series(String);

impl Series {
    fn of(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (String, u64)>) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} gauge");
        for (labels, value) in values {
            let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
            let _ = writeln!(self.0, "{name}{labels} {value}");
        }
    }

    /// Names have no character that a label has to escape.
    fn of_deployments(&mut self, state: &State) {
        let all = || {
            state.deployments.iter().map(|((tenant, name), row)| {
                (format!("tenant=\"{tenant}\",deployment=\"{name}\""), row)
            })
        };
        let states =
            all().map(|(labels, row)| (format!("{labels},status=\"{}\"", row.state.as_str()), 1));
        self.of(
            "muster_deployment_status",
            "The state of each deployment, in the label status.",
            states,
        );
        self.of(
            "muster_deployment_jobs",
            "Jobs that a deployment asks for.",
            all().map(|(labels, row)| (labels, row.counts.total)),
        );
        self.of(
            "muster_deployment_jobs_running",
            "Jobs of a deployment that run.",
            all().map(|(labels, row)| (labels, row.counts.running)),
        );
        let is_halted = |row: &Deployment| {
            row.rollout.as_ref().is_some_and(|rollout| {
                matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held)
            })
        };
        self.of(
            "muster_deployment_update_halted",
            "Whether its update is paused, or has failed.",
            all().map(|(labels, row)| (labels, is_halted(row).into())),
        );
        let parts = state.deployment_clusters.iter().map(|((tenant, name, cluster), part)| {
            (
                format!(
                    "tenant=\"{tenant}\",deployment=\"{name}\",cluster=\"{cluster}\",status=\"{}\"",
                    part.state.as_str()
                ),
                1,
            )
        });
        self.of(
            "muster_deployment_cluster_status",
            "The state of each deployment on each of its clusters, in the label status.",
            parts,
        );
    }

    fn of_clusters(&mut self, state: &State, now: Timestamp) {
        let all = state.clusters.iter().map(|((tenant, name), row)| {
            let health = fleet::word(fleet::FleetView::new(state, tenant, now).of_cluster(row));
            (format!("tenant=\"{tenant}\",cluster=\"{name}\",health=\"{health}\""), 1)
        });
        self.of("muster_cluster_health", "The health of each cluster, in the label health.", all);
    }

    fn of_state(&mut self, state: &State) {
        let globals = &state.globals;
        self.of(
            "muster_revision",
            "Revision of the state on this control node.",
            [(String::new(), globals.revision.0)],
        );
        let contacts = state.hosts.iter().map(|(_, host)| match host.contact {
            Contact::Never => "new",
            Contact::Connected { .. } => "connected",
            Contact::Lost { .. } => "lost",
        });
        self.of("muster_hosts", "Hosts by contact with their agent.", count("contact", contacts));
        self.of(
            "muster_deployments",
            "Deployments by state.",
            count("state", state.deployments.iter().map(|(_, row)| row.state.as_str())),
        );
        let placements = state.jobs.iter().flat_map(|(_, job)| &job.placements);
        let phases = placements.map(|placement| {
            placement.current.as_ref().map_or("SCHEDULED", |now| now.phase.as_str())
        });
        self.of("muster_job_copies", "Replicas of jobs by phase.", count("phase", phases));
        let bytes: BTreeMap<_, u64> =
            state.blobs().map(|(digest, _, size)| (digest, size)).collect();
        self.of(
            "muster_content_bytes",
            "Bytes of all images and repositories.",
            [(String::new(), bytes.values().sum())],
        );
    }
}

fn count<'a>(label: &str, values: impl Iterator<Item = &'a str>) -> Vec<(String, u64)> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    counts.into_iter().map(|(value, number)| (format!("{label}=\"{value}\""), number)).collect()
}
