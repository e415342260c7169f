//! Gives pinned clusters changed secrets and numbers of replicas, in the versions that they run.
//!
//! Each renewal needs a workload revision, so a command has at most one. The first cluster tries it for the others.

use super::{PinChange, PinRenewal, SitePin, probation::return_to_ended_pin};
use crate::{
    Deployment, DeploymentCluster, DeploymentSpec, DeploymentState, Maintenance, Name, Revision,
    RolloutPhase, State, Timestamp,
    deployment::rollout::{UpdateEvidence, is_reachable, update_waits},
    evolve::runs_otherwise,
    named_secrets,
    state::index::DeploymentClusterKey,
};

/// A target cluster that runs the spec of its pin.
struct PinnedSite<'a> {
    at: DeploymentClusterKey,
    part: &'a DeploymentCluster,
    pin: &'a SitePin,
    evidence: UpdateEvidence,
    /// The spec that it should have instead.
    due: Option<DeploymentSpec>,
    /// Whether it lacks a new password of its Compose project.
    lacks_password: bool,
}

/// The next change of a deployment's pins at `now`, with its cluster.
pub fn pin_step(
    state: &State,
    tenant: &Name,
    name: &Name,
    now: Timestamp,
) -> Option<(Name, PinChange)> {
    let row = state.deployment(tenant, name)?;
    if row.meta.deletion.is_some() || state.is_in_steps(tenant, name) {
        return None;
    }
    let again = return_to_ended_pin(state, tenant, row);
    if again.is_some() || row.pins.is_empty() {
        return again.map(|(cluster, change, _)| (cluster, change));
    }
    let mut pins = row.pins.sites.iter();
    if let Some((cluster, _)) = pins.find(|(cluster, pin)| !state.has_cluster(tenant, cluster, pin))
    {
        return Some((cluster.clone(), PinChange::Ended));
    }
    if let Some(step) = step_of_lifted(state, tenant, row) {
        return Some(step);
    }
    let sites = state.pinned_sites(tenant, row, Some(now));
    let has_run = |site: &&PinnedSite<'_>| site.pin.renewal.is_some() && site.evidence.holds();
    if let Some(site) = sites.iter().find(has_run) {
        return Some((site.at.2.clone(), PinChange::Proven));
    }
    if state.has_halted_secret(tenant, row) {
        return None;
    }
    let maintenance = Maintenance::new(state, tenant, now);
    let is_frozen = |cluster: &Name| {
        state
            .cluster(tenant, cluster)
            .is_some_and(|row| maintenance.of_cluster(row, false).is_some())
    };
    let is_awaited = |site: &PinnedSite<'_>| site.pin.renewal.is_some_and(|last| last.is_awaited);
    let open = sites
        .iter()
        .filter(|site| site.due.is_some() && (site.pin.is_hurried || !is_frozen(&site.at.2)));
    // A correction goes first to the cluster on which the last value has failed.
    let next = open.min_by_key(|site| (!is_awaited(site), !site.evidence.holds()))?;
    let current = || sites.iter().filter(|site| site.due.is_none());
    let is_on_trial = current().any(|site| {
        is_awaited(site) && !site.evidence.is_settled() && !row.spec.is_stopped_on(&site.at.2)
    });
    let is_proven = current().any(|site| {
        site.pin.revision > site.pin.since.max(next.pin.revision) && site.evidence.holds()
    });
    if is_on_trial && !is_proven || !next.pin.is_hurried && is_tried_elsewhere(state, tenant, row) {
        return None;
    }
    let first = PinRenewal { from: next.pin.revision, is_awaited: next.evidence.holds() };
    let change = PinChange::Renewed(Box::new(next.due.clone()?), next.pin.renewal.unwrap_or(first));
    Some((next.at.2.clone(), change))
}

/// The next change of a lifted pin.
fn step_of_lifted(state: &State, tenant: &Name, row: &Deployment) -> Option<(Name, PinChange)> {
    let mut lifted = row.pins.sites.iter().filter(|(_, pin)| pin.is_lifted);
    lifted.find_map(|(cluster, pin)| {
        let at = (tenant.clone(), row.meta.name.clone(), cluster.clone());
        let part = state.target(tenant, row, cluster)?;
        let change = if row.rollout.is_some() {
            // After a renewal the update needs a later revision, which would end a halt.
            (pin.revision > row.workload_revision && !is_halted(row)).then_some(PinChange::Lifted)
        } else if UpdateEvidence::of(state, row, (&at, part)).holds() {
            Some(PinChange::Ended)
        } else {
            // The rollout has passed a cluster that was away or stopped. Only its host knows whether the data allows a return.
            let has_fallen_back = state.running_earlier(tenant, &at.1, Some(cluster)) > 0;
            (part.state == DeploymentState::Error && has_fallen_back)
                .then(|| PinChange::Returned(format!("cluster {cluster}: {}", part.status.text)))
        };
        Some((at.2, change?))
    })
}

pub(super) fn is_halted(row: &Deployment) -> bool {
    let phase = row.rollout.as_ref().map(|rollout| rollout.phase);
    matches!(phase, Some(RolloutPhase::Paused | RolloutPhase::Held))
}

/// Whether the first wave of a rollout is trying a changed secret right now.
fn is_tried_elsewhere(state: &State, tenant: &Name, row: &Deployment) -> bool {
    let mut parts = state.deployment_clusters_of(tenant, &row.meta.name);
    row.rollout.as_ref().is_some_and(|rollout| !*rollout.has_run)
        && !is_halted(row)
        && !state.outdated_secrets(tenant, row).is_empty()
        && parts.any(|(at, part)| {
            *part.awaited
                && row.revision_on(part) == row.workload_revision
                && row.follows_updates(part)
                && !UpdateEvidence::of(state, row, (at, part)).is_settled()
        })
}

impl State {
    /// Whether the cluster of a pin exists, and is not a later one of that name.
    pub(crate) fn has_cluster(&self, tenant: &Name, cluster: &Name, pin: &SitePin) -> bool {
        self.cluster(tenant, cluster).is_some_and(|row| row.meta.uid.revision <= pin.since)
    }

    /// With a time, this includes the clusters of lifted pins whose update waits then, and so brings them no secret.
    fn pinned_sites<'a>(
        &'a self,
        tenant: &Name,
        row: &'a Deployment,
        now: Option<Timestamp>,
    ) -> Vec<PinnedSite<'a>> {
        let is_queued = |cluster: &Name| {
            self.target(tenant, row, cluster).is_some_and(|part| part.queued.is_some())
        };
        let waits = |cluster: &Name| {
            now.is_some_and(|now| {
                is_halted(row) || is_queued(cluster) || update_waits(self, tenant, row, now)
            })
        };
        let sites = row.pins.sites.iter().filter(|(cluster, pin)| !pin.is_lifted || waits(cluster));
        let sites = sites.filter_map(|(cluster, pin)| {
            let part =
                self.target(tenant, row, cluster).filter(|part| *part.runs == pin.revision)?;
            let at = (tenant.clone(), row.meta.name.clone(), cluster.clone());
            let spec = self.spec_for_pin(&at, row, pin.revision, row.spec_at(pin.revision).1);
            let renewed = self.with_new_passwords(tenant, &spec, row.proven_spec());
            let (lacks_password, spec) = (renewed.is_some(), renewed.unwrap_or(spec));
            let is_due = self.outdated_since(&at, row, pin.revision).is_some()
                || runs_otherwise(self, (tenant, row, pin.revision), &spec);
            let evidence = UpdateEvidence::of(self, row, (&at, part));
            Some(PinnedSite {
                at,
                part,
                pin,
                evidence,
                due: is_due.then_some(spec),
                lacks_password,
            })
        });
        sites.collect()
    }

    /// Whether a changed secret has failed on other clusters or is paused, or came with an update that has yet to run.
    pub(crate) fn has_halted_secret(&self, tenant: &Name, row: &Deployment) -> bool {
        let Some(rollout) = row.rollout.as_deref() else { return false };
        let outdated = self.outdated_secrets(tenant, row);
        let notes = || row.revisions.iter().map(|past| &past.note.0).chain([&row.note.0]);
        let is_of_update =
            || outdated.iter().any(|old| notes().any(|note| *note.revision == old.until));
        row.has_failed_renewal()
            || is_halted(row) && row.spec.runs_like(row.stable_spec()) && !outdated.is_empty()
            || (is_halted(row) || !*rollout.has_run) && is_of_update()
    }

    /// The secrets and keys that have changed since a cluster's revision, each with the revision of that change.
    fn outdated_values(
        &self,
        (tenant, _, cluster): &DeploymentClusterKey,
        row: &Deployment,
        runs: Revision,
    ) -> Vec<((Name, String), Revision)> {
        let mut values = self.secrets_at(tenant, row, runs);
        values.retain(|value| self.needs_restart((tenant, row), runs, value));
        let of_site = self.site_secrets_at((tenant, row), runs, (None, Some(cluster)));
        values.extend(of_site.into_iter().map(|(_, value)| value));
        let outdated = values.into_iter().filter_map(|value| {
            let mut previous = self.previous_values(tenant, &value.0).iter();
            let until = previous.rfind(|old| old.key == value.1 && runs < old.until)?.until;
            Some((value, until))
        });
        outdated.collect()
    }

    /// The revision of the last change of a secret that a cluster lacks at the revision `runs`.
    pub(crate) fn outdated_since(
        &self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        runs: Revision,
    ) -> Option<Revision> {
        self.outdated_values(at, row, runs).into_iter().map(|(_, until)| until).max()
    }

    /// The spec that takes a cluster from the revision `runs` to the version and settings of `wanted`. Of the other
    /// applications, it restarts exactly those whose secrets have changed.
    pub(crate) fn spec_for_pin(
        &self,
        at: &DeploymentClusterKey,
        row: &Deployment,
        runs: Revision,
        wanted: &DeploymentSpec,
    ) -> DeploymentSpec {
        let (running, outdated) = (row.spec_at(runs).1, self.outdated_values(at, row, runs));
        let (restarts, restarts_of) = (running.restarts, running.restarts_of.clone());
        let mut spec =
            DeploymentSpec { restarts, restarts_of, ..self.rolled_back((&at.0, row), wanted) };
        let is_outdated = |name: &Name, key: &str| {
            outdated.iter().any(|(value, _)| value.0 == *name && value.1 == key)
        };
        for (application, workload) in self.workloads_on(at, row, runs) {
            if !named_secrets(workload.env.values()).any(|(name, key)| is_outdated(name, key)) {
                continue;
            }
            let count = |spec: &DeploymentSpec| {
                spec.restarts.saturating_add(spec.restarts_in("*", application.as_str()))
            };
            // With the count of the other clusters, the unpin restarts no application that is the same.
            let next = Some(count(&row.spec)).filter(|next| *next > count(running));
            let next = next.unwrap_or_else(|| {
                let earlier = row.revisions.iter().map(|past| &past.spec);
                let all = row.specs().map(|(.., spec)| spec).chain(earlier);
                all.map(count).max().unwrap_or(0).saturating_add(1)
            });
            spec.restarts_of.insert(format!("*/{application}"), next.saturating_sub(*restarts));
        }
        spec
    }

    /// A pinned cluster in contact that does not run the secrets which have changed since a revision. For `None`, one that
    /// does not run as asked for any reason.
    pub fn unsettled_pin<'a>(
        &'a self,
        tenant: &Name,
        row: &'a Deployment,
        since: Option<Revision>,
    ) -> Option<(Name, &'a DeploymentCluster)> {
        let sites = self.pinned_sites(tenant, row, None).into_iter();
        let sites = sites
            .filter(|site| !row.spec.is_stopped_on(&site.at.2) && is_reachable(self, &site.at));
        let open = sites.filter(|site| {
            let (pin, is_open) = (site.pin, !site.evidence.is_settled());
            since.map_or(site.due.is_some() || is_open, |since| {
                site.lacks_password
                    || self.outdated_since(&site.at, row, pin.revision) >= Some(since)
                    || is_open && pin.renewal.is_some() && pin.revision >= since
            })
        });
        // A failure holds up the other pins.
        let site = open.min_by_key(|site| site.part.state != DeploymentState::Error)?;
        Some((site.at.2, site.part))
    }

    /// Whether a pinned cluster of a deployment has yet to get changed secrets or replicas.
    pub fn has_outdated_pin(&self, tenant: &Name, row: &Deployment) -> bool {
        self.pinned_sites(tenant, row, None).iter().any(|site| site.due.is_some())
    }

    /// Whether a deployment has targets, and all of them are pinned.
    pub fn is_pinned_everywhere(&self, tenant: &Name, row: &Deployment) -> bool {
        let mut parts = self.deployment_clusters_of(tenant, &row.meta.name);
        row.pins.in_force().any(|(cluster, _)| self.target(tenant, row, cluster).is_some())
            && !parts.any(|(_, part)| row.follows_updates(part))
    }
}
