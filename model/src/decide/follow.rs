//! Moves deployments that follow their product to its newest certified version.

use super::{Decision, check::CheckResult};
use crate::{
    Caller, DeploymentSpec, Draft, Name, Rejection, ReleaseKey, RolloutPhase, rejection::Code,
};
use std::{cmp::Reverse, collections::BTreeSet};

impl Decision<'_> {
    /// Only a submitted version says which others are newer.
    pub(super) fn check_follows(&self, tenant: &Name, spec: &DeploymentSpec) -> CheckResult {
        let key = spec.release(tenant);
        if *spec.follows_certified && !self.state.releases.contains(&key) {
            let message = format!(
                "{key} is not a submitted version of a product, so there is nothing to follow"
            );
            return Err(Code::UnknownRelease.reject(message).at("spec.follow"));
        }
        Ok(())
    }

    /// Applies the best version that the deployment may take, like an operator.
    pub(super) fn follow(&mut self, tenant: &Name, deployment: &Name) {
        for key in self.versions_to_follow(tenant, deployment) {
            let Some(row) = self.state.deployment(tenant, deployment) else { return };
            let spec = DeploymentSpec { version: key.version.clone(), ..row.spec.clone() };
            let (labels, annotations) = (row.meta.labels.clone(), row.meta.annotations.clone());
            let draft = Draft { name: deployment.clone(), labels, annotations, if_revision: None };
            let (state, events) = (self.state.clone(), self.events.len());
            let passed = self.passed_validators(tenant, &row.spec, &spec);
            self.with_work(tenant, |work| (work.passed, work.unmatched) = (passed, 0));
            // The person whose command led here does not choose this version.
            let is_watched = std::mem::replace(&mut self.manual.is_watched, false);
            let applied = self.with_working_values((tenant, &draft.name), |decision| {
                decision.apply_deployment(tenant, &draft, &spec)
            });
            self.manual.is_watched = is_watched;
            self.with_work(tenant, |work| work.passed.clear());
            // No trial precedes a change that the log makes itself.
            let rejection = match applied {
                Err(rejection) => rejection,
                Ok(_) if self.with_work(tenant, |work| work.unmatched) > 0 => Code::TooLarge.reject(
                    "it has too many values for the new validators: deploy this version by hand",
                ),
                Ok(_) => return self.follow_in_drift(tenant, deployment),
            };
            self.state = state;
            self.events.truncate(events);
            self.note_not_followed(&key, deployment, &rejection);
        }
    }

    /// The validators of a new version that check only values which they have checked in the old one.
    fn passed_validators(
        &self,
        tenant: &Name,
        old: &DeploymentSpec,
        new: &DeploymentSpec,
    ) -> BTreeSet<String> {
        let [Some(old), Some(new)] = [old, new].map(|spec| {
            let package = self.state.package_of(tenant, spec)?;
            let parameters =
                spec.profiles(package).into_iter().flat_map(|profile| &profile.parameters);
            let uses = parameters
                .map(|parameter| (&parameter.validator, &parameter.name, &parameter.application));
            let applications = package.applications.iter().map(|application| &application.name);
            Some((uses.collect::<BTreeSet<_>>(), applications.collect::<BTreeSet<_>>()))
        }) else {
            return BTreeSet::new();
        };
        let changed: BTreeSet<_> =
            new.0.difference(&old.0).map(|(validator, ..)| validator).collect();
        let all = new.0.iter().map(|(validator, ..)| validator);
        // A new application may get a value that all others have overridden.
        let same = all.filter(|validator| new.1.is_subset(&old.1) && !changed.contains(validator));
        same.map(|validator| (*validator).clone()).collect()
    }

    /// The certified versions that a deployment would take, the newest first. A revoked version is left for any of them.
    fn versions_to_follow(&self, tenant: &Name, deployment: &Name) -> Vec<ReleaseKey> {
        let row = self.state.deployment(tenant, deployment).filter(|row| {
            *row.spec.follows_certified
                && row.meta.deletion.is_none()
                && row.rollout.as_ref().is_none_or(|rollout| rollout.phase != RolloutPhase::Paused)
        });
        let Some((row, present)) =
            row.and_then(|row| Some((row, self.state.releases.get(&row.spec.release(tenant))?)))
        else {
            return Vec::new();
        };
        let returned_at =
            row.history.as_ref().map(|history| history.returned_at).filter(|at| at.0 > 0);
        let mut all: Vec<_> = self.state.releases_of(tenant, Some(&row.spec.package)).collect();
        all.retain(|(key, release)| {
            let is_new = release.submitted > present.submitted
                && returned_at.is_none_or(|at| *release.certified_at > at);
            (is_new || present.is_revoked())
                && release.failed_later.is_empty()
                && self.state.uncertified(key).is_none()
        });
        all.sort_by_key(|(_, release)| Reverse(release.submitted));
        all.into_iter().map(|(key, _)| key.clone()).collect()
    }

    /// Says once in a version's history why a deployment does not take it.
    fn note_not_followed(&mut self, key: &ReleaseKey, deployment: &Name, rejection: &Rejection) {
        let text = format!("deployment {deployment} does not follow: {}", rejection.message);
        let release = self.state.releases.get(key);
        if let Some(release) =
            release.filter(|release| release.timeline.iter().all(|note| note.text != text))
        {
            self.note(key, release.clone(), Caller::System, text);
        }
    }
}
