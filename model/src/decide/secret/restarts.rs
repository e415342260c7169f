//! Finds the applications that a changed secret restarts, and counts their restart in the spec.

use super::Values;
use crate::{
    ClusterOverride, Context, Deployment, DeploymentSpec, Name, Revision, RolloutPhase, State,
    Value, Workload, deployment::workload::overridden, named_secrets, placeholder::ROTATIONS,
};
use std::collections::{BTreeMap, BTreeSet};

/// Most counts in a spec. Beyond it, an application restarts on all clusters.
const COUNTS_MAX: usize = 1_000;

/// A cluster or `*`, and an application.
type Scope<'a> = (&'a str, &'a str);

/// The restart of one of a deployment's specs.
pub(super) struct SecretRestart<'a> {
    pub(super) state: &'a State,
    pub(super) tenant: &'a Name,
    pub(super) row: &'a Deployment,
    /// The workload revision of that spec.
    pub(super) revision: Revision,
}

fn names_any(env: &BTreeMap<String, Value>, values: &Values) -> bool {
    named_secrets(env.values()).any(|(name, key)| values.contains(&(name.clone(), key.to_owned())))
}

/// Whether this is the revision of a failed update. It may have failed for the value of a migration.
fn is_held(row: &Deployment, revision: Revision) -> bool {
    revision == row.workload_revision
        && row.rollout.as_ref().is_some_and(|rollout| rollout.phase == RolloutPhase::Held)
}

impl State {
    /// Whether a spec gets the change of one of its values only by a rollout.
    pub(crate) fn needs_restart(
        &self,
        of @ (_, row): (&Name, &Deployment),
        revision: Revision,
        value: &(Name, String),
    ) -> bool {
        !self.renews_in_place(of, revision, value)
            && (is_held(row, revision) || !self.is_only_for_migrations(of, revision, value))
    }
}

impl<'a> SecretRestart<'a> {
    fn uses_any(&self, workload: &Workload, values: &Values) -> bool {
        let mut migrations = workload.process.migrations.iter();
        names_any(&workload.env, values)
            || is_held(self.row, self.revision) && migrations.any(|own| names_any(&own.env, values))
    }

    /// Makes `spec` a new one, if a site's own secret has one of the `changed` values. Returns whether it has.
    pub(super) fn count_rotation(&self, spec: &mut DeploymentSpec, changed: &Values) -> bool {
        let Self { state, tenant, row, revision } = *self;
        let is_due =
            changed.iter().any(|value| state.has_site_secret((tenant, row), revision, value));
        if is_due {
            let counts = row.specs().filter_map(|(.., own)| own.restarts_of.get(ROTATIONS));
            let count = counts.max().map_or(1, |highest| highest.wrapping_add(1));
            spec.restarts_of.insert(ROTATIONS.to_owned(), count);
        }
        is_due
    }

    /// Counts the restart in `spec`. Returns false if the spec has none of the `new` values.
    pub(super) fn count_in(&self, spec: &mut DeploymentSpec, new: &Values) -> bool {
        let Self { state, tenant, row, revision } = *self;
        let mut values = state.secrets_at(tenant, row, revision);
        // The new revision also gets the values whose own restart was rolled back.
        values.retain(|value| {
            let mut previous = state.previous_values(tenant, &value.0).iter();
            (new.contains(value) || previous.any(|old| old.key == value.1 && revision < old.until))
                && state.needs_restart((tenant, row), revision, value)
        });
        if values.is_empty() {
            return false;
        }
        let mut scopes = self.scopes(&values);
        if spec.restarts_of.len() + scopes.len() > COUNTS_MAX {
            scopes = scopes.into_iter().map(|(_, application)| ("*", application)).collect();
        }
        let all: BTreeSet<Scope<'_>> =
            self.workloads().map(|(name, _)| ("*", name.as_str())).collect();
        if scopes.is_empty() || scopes == all {
            let step = all.into_iter().map(|scope| self.step(spec, scope)).max().unwrap_or(1);
            spec.restarts.0 = spec.restarts.saturating_add(step);
            return true;
        }
        for scope @ (cluster, application) in scopes {
            let count =
                spec.restarts_in(cluster, application).saturating_add(self.step(spec, scope));
            spec.restarts_of.insert(format!("{cluster}/{application}"), count);
        }
        true
    }

    /// Counts the restart also for the versions that an unfinished update replaces. It may have renamed a user of the
    /// `changed` values, which keeps running if the update is taken back. Returns whether there is such a user.
    pub(super) fn count_earlier_users(
        &self,
        spec: &mut DeploymentSpec,
        changed: &Values,
        context: &Context,
    ) -> bool {
        if context.is_before(17) {
            return false;
        }
        let Self { state, tenant, row, revision } = *self;
        let mut has_user = false;
        for (at, _, earlier) in row.unpinned_specs().filter(|_| revision == row.workload_revision) {
            if earlier.runs_like(&row.spec)
                || state.secrets_at(tenant, row, at).is_disjoint(changed)
            {
                continue;
            }
            let mut counted = row.spec.clone();
            has_user |= Self { state, tenant, row, revision: at }.count_in(&mut counted, changed);
            spec.restarts.0 = counted.restarts.0.max(spec.restarts.0);
            for (scope, count) in counted.restarts_of.0 {
                let highest = spec.restarts_of.entry(scope).or_default();
                *highest = count.max(*highest);
            }
        }
        has_user
    }

    /// The distance to a number that no job has had: after a return to an earlier spec, one may have a higher one.
    fn step(&self, spec: &DeploymentSpec, (cluster, application): Scope<'_>) -> u32 {
        let number = |spec: &DeploymentSpec| {
            let shared =
                if cluster == "*" { *spec.restarts } else { spec.restarts_in(cluster, "*") };
            shared.saturating_add(spec.restarts_in(cluster, application))
        };
        let earlier = self.row.revisions.iter().map(|revision| &revision.spec);
        let highest = self.row.specs().map(|(.., spec)| spec).chain(earlier).map(number).max();
        highest.unwrap_or(0).saturating_sub(number(spec)).saturating_add(1)
    }

    fn workloads(&self) -> impl Iterator<Item = (&'a Name, &'a Workload)> {
        let all = self.state.workloads_of(self.tenant, &self.row.meta.name, self.revision);
        all.map(|((.., application), workload)| (application, &**workload))
    }

    fn scopes(&self, values: &Values) -> BTreeSet<Scope<'a>> {
        let Self { state, tenant, row, revision } = *self;
        let (users, others): (Vec<_>, Vec<_>) =
            self.workloads().partition(|(_, own)| self.uses_any(own, values));
        let mut scopes: BTreeSet<_> =
            users.into_iter().map(|(name, _)| ("*", name.as_str())).collect();
        let entries = &row.spec_at(revision).1.on_clusters;
        if entries.is_empty() || others.is_empty() {
            return scopes;
        }
        // Clusters with the same entries have the same users.
        let mut known: BTreeMap<Vec<*const ClusterOverride>, Vec<&Name>> = BTreeMap::new();
        for ((.., name), _) in state.deployment_clusters_of(tenant, &row.meta.name) {
            let Some(cluster) = state.cluster(tenant, name) else { continue };
            let own = state.entries_on((tenant, row), revision, cluster);
            let users = known
                .entry(own.into_iter().map(std::ptr::from_ref).collect())
                .or_insert_with(|| {
                    let users = others.iter().filter(|(application, workload)| {
                        let here = overridden(state, (tenant, row), cluster, application, workload);
                        here.is_some_and(|here| self.uses_any(&here, values))
                    });
                    users.map(|(application, _)| *application).collect()
                });
            scopes.extend(users.iter().map(|application| (name.as_str(), application.as_str())));
        }
        if scopes.is_empty() {
            // A cluster that matches later needs a revision with the new value.
            let all = entries.iter().flat_map(|entry| &entry.overrides);
            let named = all.filter(|(_, changes)| names_any(&changes.env, values));
            scopes.extend(named.map(|(application, _)| ("*", application.as_str())));
        }
        scopes
    }
}
