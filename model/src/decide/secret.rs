//! A changed secret restarts the jobs that have its values by a rollout, and a value in use stays.

mod failed;
mod restarts;

use super::{Decision, package::in_use};
use crate::{
    Deployment, DeploymentSpec, Event, Meta, Name, ObjectKind, PreviousValue, Rejection, Revision,
    RolloutPhase, RolloutStep, Secret, TaskKey, TaskOwner, WrittenMeta,
    deployment::rollout::update_waits, named_secrets, replay, task::desired::wanted,
};
use restarts::SecretRestart;
use std::collections::BTreeSet;

/// Secrets and their keys.
type Values = BTreeSet<(Name, String)>;

/// Values that a secret got.
#[derive(Default)]
pub(crate) struct NewValues {
    /// In the place of others.
    changed: Values,
    /// Under keys that had none.
    added: Values,
    /// The values that `changed` replaced.
    replaced: Vec<PreviousValue>,
}

impl Decision<'_> {
    /// The new values of a secret. Values in use must not go.
    pub(super) fn new_values(
        &self,
        (tenant, name): (&Name, &Name),
        (was, now): (&Secret, &Secret),
    ) -> Result<NewValues, Rejection> {
        let at = |key: &String| (name.clone(), key.clone());
        let removed = was.values.keys().filter(|key| !now.values.contains_key(*key));
        let removed: Values = removed.map(at).collect();
        if let Some((key, user)) = self.user_of_values(tenant, &removed) {
            return Err(in_use(&format!("the value {key}"), &user).at("spec.values"));
        }
        // A sink may change from a password to a token, but it must not lose its login or a header.
        for (meta, sink) in self.state.log_sinks(tenant) {
            if sink.credentials.as_ref() == Some(name)
                && sink.missing_in(now).is_some()
                && let Some(key) =
                    sink.keys_in(was).iter().find(|key| !now.values.contains_key(*key))
            {
                let user = format!("logsinks/{}", meta.name);
                return Err(in_use(&format!("the value {key}"), &user).at("spec.values"));
            }
        }
        let mut new = NewValues::default();
        for (key, value) in &now.values {
            match was.values.get(key) {
                None => drop(new.added.insert(at(key))),
                Some(before) if before.digest != value.digest => {
                    new.changed.insert(at(key));
                    let (key, until) = (key.clone(), self.context.revision);
                    new.replaced.push(PreviousValue { key, until, value: before.clone() });
                }
                Some(_) => {}
            }
        }
        Ok(new)
    }

    /// Keeps the previous values of a secret that clusters still run with or may return to, and drops the others.
    pub(super) fn keep_previous_values(&mut self, tenant: &Name, name: &Name, new: &NewValues) {
        let kept = self.state.previous_values(tenant, name);
        if self.is_before(10) || kept.is_empty() && new.replaced.is_empty() {
            return;
        }
        let all: Vec<&PreviousValue> = kept.iter().chain(&new.replaced).collect();
        let mut needed = BTreeSet::new();
        for row in self.state.deployments_of(tenant) {
            for (revision, ..) in row.specs() {
                let used = self.state.secrets_at(tenant, row, revision);
                let own = used.iter().filter(|value| {
                    value.0 == *name && self.state.needs_restart((tenant, row), revision, value)
                });
                let of_sites = all.iter().filter(|previous| {
                    let value = (name.clone(), previous.key.clone());
                    revision < previous.until
                        && self.state.has_site_secret((tenant, row), revision, &value)
                });
                for key in own.map(|(_, key)| key).chain(of_sites.map(|previous| &previous.key)) {
                    needed
                        .extend(all.iter().position(|previous| {
                            previous.key == *key && revision < previous.until
                        }));
                }
            }
        }
        let previous: Vec<_> = needed.into_iter().map(|position| all[position].clone()).collect();
        if previous != kept {
            let (tenant, name) = (tenant.clone(), name.clone());
            self.emit(Event::SecretValuesKept { tenant, name, previous });
        }
    }

    /// Drops the previous values that no spec needs after a rollout or a deployment has ended.
    pub(super) fn drop_previous_values(&mut self, tenant: &Name) {
        let first = (tenant.clone(), ObjectKind::Secret, Name::first());
        let rows = self.state.objects.range(first..);
        let rows =
            rows.take_while(|((of, kind, _), _)| of == tenant && *kind == ObjectKind::Secret);
        let changed = rows.filter(|(_, row)| !row.previous.is_empty()).map(|(at, _)| at.2.clone());
        for name in changed.collect::<Vec<_>>() {
            self.keep_previous_values(tenant, &name, &NewValues::default());
        }
    }

    /// The deployments of which a cluster may still run with a previous value of a secret.
    pub(super) fn users_of_previous_values(&self, tenant: &Name, name: &Name) -> Vec<Name> {
        let has_previous = |row: &&Deployment| {
            self.state.previous_values(tenant, name).iter().any(|previous| {
                let value = (name.clone(), previous.key.clone());
                let mut earlier = row.specs().filter(|(at, ..)| *at < previous.until);
                earlier.any(|(at, ..)| {
                    self.state.secrets_at(tenant, row, at).contains(&value)
                        || self.state.has_site_secret((tenant, row), at, &value)
                })
            })
        };
        let users = self.state.deployments_of(tenant).filter(has_previous);
        users.map(|row| row.meta.name.clone()).collect()
    }

    /// A resource that uses one of these values, and the key of that value.
    fn user_of_values(&self, tenant: &Name, values: &Values) -> Option<(String, String)> {
        let (secret, _) = values.first()?;
        let in_deployment = self.state.deployments_of(tenant).find_map(|row| {
            let used = self.state.secrets_of(tenant, row);
            let (_, key) = values.iter().find(|value| {
                used.contains(*value)
                    || row
                        .specs()
                        .any(|(at, ..)| self.state.has_site_secret((tenant, row), at, value))
            })?;
            Some((key.clone(), format!("deployments/{}", row.meta.name)))
        });
        let mut of_tasks = self.state.secrets_of_tasks(tenant).into_iter();
        let in_task = || {
            of_tasks
                .find(|(_, name, key)| values.contains(&(name.clone(), key.clone())))
                .map(|(user, _, key)| (key, user.to_string()))
        };
        let in_notifier = || {
            self.state.notifiers(tenant).find_map(|(name, notifier)| {
                let mut used = notifier.secrets().map(|(name, key)| (name.clone(), key.to_owned()));
                let (_, key) = used.find(|value| values.contains(value))?;
                Some((key, format!("notifiers/{name}")))
            })
        };
        let in_source = || {
            self.state.git_sources_of(tenant).find_map(|(meta, source)| {
                let keys = source.secret_keys().into_iter();
                let mut used = keys.map(|(name, key)| (name.clone(), key.to_owned()));
                let (_, key) = used.find(|value| values.contains(value))?;
                Some((key, format!("gitsources/{}", meta.name)))
            })
        };
        in_deployment.or_else(in_task).or_else(in_notifier).or_else(in_source).or_else(|| {
            let logs_in = |key: &&String| matches!(key.as_str(), "username" | "password");
            let key = values.iter().map(|(_, key)| key).find(logs_in)?;
            let users = self.state.users_with(tenant, Some(secret)).remove(secret)?;
            let user = users.into_iter().find(|user| user.starts_with("registries/"))?;
            Some((key.clone(), user))
        })
    }

    /// Restarts the jobs that have one of these values, like an operator's restart: by the rollout's rules. An
    /// update that an operator paused stays so.
    pub(super) fn restart_users(&mut self, tenant: &Name, new: &NewValues) {
        if self.is_before(16) {
            return replay::v15::restart_users(self, tenant, new);
        }
        for (row, revision, mut spec) in self.specs_to_restart(tenant, new) {
            let restart = SecretRestart { state: &self.state, tenant, row: &row, revision };
            let of_sites = restart.count_rotation(&mut spec, &new.changed);
            let is_counted = restart.count_in(&mut spec, &(&new.changed | &new.added));
            let of_earlier = restart.count_earlier_users(&mut spec, &new.changed, self.context);
            if is_counted || of_sites || of_earlier {
                self.keep_out_failed_values((tenant, &row), revision, &new.changed);
                self.apply_restart(tenant, row, spec);
            }
        }
        self.retry_migrations_with(tenant, &new.changed);
    }

    /// Applies a spec with other counts of restarts. It needs no checks, because its clusters have run it before.
    pub(crate) fn apply_restart(&mut self, tenant: &Name, row: Deployment, spec: DeploymentSpec) {
        let is_paused =
            row.rollout.as_ref().is_some_and(|rollout| rollout.phase == RolloutPhase::Paused);
        let (pins, has_approvals) =
            (self.pins_of_restart(tenant, &row, &spec), row.has_approvals());
        let Meta { name, labels, annotations, .. } = row.meta;
        let written = WrittenMeta {
            name: name.clone(),
            created: None,
            respecified: true,
            labels,
            annotations,
        };
        let (tenant, spec) = (tenant.clone(), Box::new(spec));
        self.emit(Event::DeploymentApplied { tenant: tenant.clone(), written, spec });
        pins.into_iter().for_each(|event| self.emit(event));
        if is_paused {
            let (tenant, deployment) = (tenant.clone(), name.clone());
            let step = Box::new(RolloutStep::Pause);
            self.emit(Event::RolloutStepped { tenant, deployment, step });
        }
        self.drop_unused_providers(&tenant, &name);
        // A renewal has to come before the first wave, and needs the previous values, which are not stored yet.
        let (state, now) = (&self.state, self.context.time);
        let waits = |row: &Deployment| update_waits(state, &tenant, row, now);
        if !has_approvals && !state.deployment(&tenant, &name).is_some_and(waits) {
            self.step_new_rollout(&tenant, &name);
        }
        self.flag(&tenant, &name);
    }

    /// Tries the failed migrations again that get one of these values without a rollout.
    fn retry_migrations_with(&mut self, tenant: &Name, values: &Values) {
        let state = &self.state;
        let gets_any = |key: &TaskKey| {
            let row = state.deployment(tenant, key.owner.name())?;
            let workload = wanted(state, key)?.work.ok()?.workload;
            let mut used = named_secrets(workload.env.values())
                .map(|(name, key)| (name.clone(), key.to_owned()));
            Some(used.any(|value| {
                values.contains(&value)
                    && state.is_only_for_migrations((tenant, row), workload.spec_revision, &value)
            }))
        };
        let first = TaskKey::first(tenant, &TaskOwner::Deployment(Name::first()), None);
        let blocking =
            state.index.tasks.blocking.range(first..).take_while(|key| key.tenant == *tenant);
        let due = blocking.filter(|key| gets_any(key) == Some(true));
        for key in due.cloned().collect::<Vec<_>>() {
            let Some(mut row) = self.state.tasks.get(&key).cloned() else { continue };
            // The step then treats it like one that a new spec asks for.
            row.needed_by = None;
            self.store_target(&key, row);
            self.sync_target(&key);
        }
    }

    /// The deployments whose jobs have to restart, each with that spec and its revision. If an update is held, the spec
    /// before it serves, and comes first. An update may have failed because a value was missing: then it is tried again.
    pub(crate) fn specs_to_restart(
        &self,
        tenant: &Name,
        new: &NewValues,
    ) -> Vec<(Deployment, Revision, DeploymentSpec)> {
        let live = self.state.deployments_of(tenant).filter(|row| row.meta.deletion.is_none());
        let due = live.filter_map(|row| {
            let has = |revision: Revision, values: &Values| {
                let used = self.state.secrets_at(tenant, row, revision);
                let mut used = used.intersection(values);
                used.any(|value| self.state.needs_restart((tenant, row), revision, value))
            };
            // A site waits for a value of its own secret, so no update has failed for the lack of one.
            let has_changed = |revision: Revision| {
                let is_of_site = |value| self.state.has_site_secret((tenant, row), revision, value);
                has(revision, &new.changed) || new.changed.iter().any(is_of_site)
            };
            let newest = row.workload_revision;
            let is_due = match row
                .rollout
                .as_deref()
                .filter(|rollout| rollout.phase == RolloutPhase::Held)
            {
                Some(held) if has_changed(held.stable) => {
                    return Some((row.clone(), held.stable, self.serving_spec(tenant, row)));
                }
                Some(_) => has_changed(newest) || has(newest, &new.added),
                None => row.unpinned_specs().any(|(revision, ..)| has_changed(revision)),
            };
            is_due.then(|| (row.clone(), newest, row.spec.clone()))
        });
        due.collect()
    }

    /// The spec that serves while an update is held, with the settings that a rollback keeps.
    fn serving_spec(&self, tenant: &Name, row: &Deployment) -> DeploymentSpec {
        if self.is_before(17) {
            return replay::v16::serving_spec(self.context, row);
        }
        let serving = row.stable_spec();
        let (restarts, restarts_of) = (serving.restarts, serving.restarts_of.clone());
        DeploymentSpec { restarts, restarts_of, ..self.state.rolled_back((tenant, row), serving) }
    }
}
