//! Problems of routes: missing applications, copies that proxies cannot reach, and certificates.

use super::ProblemGroup;
use crate::FleetView;
use api::v1::Health;
use identity::ServedCertificate;
use model::{
    DeploymentCluster, DeploymentState, LOOPBACK, Name, ObjectKind, ObjectSpec, Route, State,
    Timestamp,
};
use node_core::{NodeContext, rows::of_tenant};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 24 * 3_600_000;
/// A certificate is about to expire this long before its end, or in the last sixth of a shorter life.
const EXPIRING_MS: u64 = 14 * DAY_MS;
/// A new deployment may take this long until a copy is ready, in ms.
const STARTING_MS: u64 = 60_000;

/// The facts about a tenant's routes that are read once for all of them.
#[derive(Debug, Default)]
pub struct RouteFacts {
    /// The certificates by their secrets; `None` if one cannot be read.
    certificates: BTreeMap<Name, Option<ServedCertificate>>,
    /// A host whose address no routing table takes, by cluster.
    misaddressed: BTreeMap<Name, Name>,
}

impl RouteFacts {
    pub fn of(context: &NodeContext, state: &State, tenant: &Name) -> Self {
        if state.routes(tenant).next().is_none() {
            return Self::default();
        }
        let secrets: BTreeSet<_> =
            state.routes(tenant).filter_map(|(_, route)| route.tls_secret.as_ref()).collect();
        let certificates = secrets.into_iter().filter_map(|name| {
            let sealed = state.secret(tenant, name)?.values.get("tls.crt")?;
            let chain = context.open((tenant, name, "tls.crt"), sealed)?;
            Some((name.clone(), ServedCertificate::read(chain.expose())))
        });
        let misaddressed = of_tenant(&state.hosts, tenant, None)
            .filter(|(_, host)| !host.agent.addresses.is_empty() && host.routed_address().is_none())
            .filter_map(|((_, name), _)| {
                Some((state.cluster_of(tenant, name)?.clone(), name.clone()))
            });
        Self { certificates: certificates.collect(), misaddressed: misaddressed.collect() }
    }

    /// The problem of a route that needs no look at its jobs, with its severity.
    pub fn problem(&self, view: FleetView<'_>, route: &Route) -> Option<(Health, String)> {
        let address = || {
            let (_, host) = self.misaddressed.iter().find(|(cluster, _)| {
                view.state.deployment_clusters.contains(&(
                    view.tenant.clone(),
                    route.deployment.clone(),
                    (*cluster).clone(),
                ))
            })?;
            Some(format!(
                "the replicas on host {host} get no requests: its network.address must be an IP address or a name, without a port"
            ))
        };
        let broken = view.state.route_problem(view.tenant, route).or_else(address);
        broken.map(|text| (Health::Degraded, text)).or_else(|| self.of_certificate(route, view.now))
    }

    fn of_certificate(&self, route: &Route, now: Timestamp) -> Option<(Health, String)> {
        let secret = route.tls_secret.as_ref()?;
        let said = |health, text: String| {
            Some((health, format!("the certificate in secret {secret} {text}")))
        };
        let Some(certificate) = self.certificates.get(secret)? else {
            return said(Health::Failing, "is not in PEM".to_owned());
        };
        let (begin, end) = (certificate.not_before_ms, certificate.not_after_ms);
        let text = |ms| api::schedule::local_text(Timestamp(ms), "");
        if end <= now.0 {
            said(Health::Failing, format!("expired at {}", text(end)))
        } else if now.0 < begin {
            said(Health::Failing, format!("is not valid before {}", text(begin)))
        } else if !certificate.covers(&route.host) {
            said(Health::Failing, format!("is not for {}", route.host))
        } else if end - now.0 < EXPIRING_MS.min((end - begin) / 6) {
            said(Health::Degraded, format!("expires at {}", text(end)))
        } else {
            None
        }
    }
}

impl<'a> FleetView<'a> {
    pub(super) fn of_routes(self) -> Vec<ProblemGroup<'a>> {
        let (mut all, mut seen) = (Vec::new(), BTreeSet::new());
        for row in self.state.objects_of(self.tenant, ObjectKind::Route) {
            let (ObjectSpec::Route(route), name) = (&row.spec, &row.meta.name) else { continue };
            if let Some((health, text)) = self.routes.and_then(|facts| facts.problem(self, route)) {
                let found =
                    ProblemGroup::new(format!("routes/{name}"), health, row.meta.updated_at);
                all.push(ProblemGroup {
                    title: format!("Route {name} needs attention"),
                    text,
                    ..found
                });
            }
            // All routes to one port have the same copies.
            if seen.insert((&route.deployment, route.application(), &route.port)) {
                all.extend(self.of_unserved(name, route));
            }
        }
        all
    }

    /// The clusters in contact on which no copy can answer a route.
    fn of_unserved(self, name: &Name, route: &Route) -> Option<ProblemGroup<'a>> {
        let mut found =
            ProblemGroup::new(format!("routes/{name}/copies"), Health::Failing, self.now);
        for ((.., cluster), part) in
            self.state.deployment_clusters_of(self.tenant, &route.deployment)
        {
            let Some(text) = self.why_unserved(route, cluster, part) else { continue };
            found.add_cluster(self, cluster, part.status.since);
            if found.needs_text_of(cluster) {
                found.text = text;
            }
        }
        let title = format!("Route {name} has no ready replica on {}", found.places());
        (!found.cases.is_empty()).then_some(ProblemGroup { title, ..found })
    }

    fn why_unserved(
        self,
        route: &Route,
        cluster: &Name,
        part: &DeploymentCluster,
    ) -> Option<String> {
        if part.state == DeploymentState::Running {
            // It is served, unless a copy reports that proxies cannot reach it.
            self.state.jobs_with_errors(self.tenant, &route.deployment, Some(cluster)).next()?;
        }
        let jobs = self.state.jobs_of_deployment_cluster(self.tenant, &route.deployment, cluster);
        let mut jobs =
            jobs.filter(|(key, job)| job.active && key.application == *route.application());
        let (key, job) = jobs.next()?;
        let cause = self.cause(key, job);
        if let Some(cause) = cause.filter(|cause| cause.reason == LOOPBACK) {
            return Some(format!("{key} {}", cause.text));
        }
        let is_starting = cause.is_none() && self.now.since_ms(job.progress_since) < STARTING_MS;
        let is_unserved = part.state != DeploymentState::Running
            && !is_starting
            && self.reach(self.state.cluster(self.tenant, cluster)?).connected > 0
            && self
                .state
                .service_of(self.tenant, cluster, route)
                .backends(&route.port, None)
                .is_empty();
        is_unserved.then(|| {
            format!("{}: {}", route.deployment, self.explain_part(&route.deployment, cluster, part))
        })
    }
}
