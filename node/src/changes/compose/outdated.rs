//! Finds the later changes that the deploy of an outdated project undoes.
//!
//! A folder does not say which version it was copied from. So an edit leaves a trace of the lines and values that it has
//! changed, and a folder that has one of them as it was before lacks the edit.

use super::{Stack, kept::KeptProject};
use crate::changes::dry_run::DryRun;
use api::v1;
use manifest::{
    deploy::{
        compose::{DeployedImages, is_translated},
        listed, loss,
    },
    import::compose::ServiceImage,
};
use model::{Deployment, Digest, Package, State};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// How often a project has each line or value. A key is a hash, a space, and the name of the file or variable.
type Counts = BTreeMap<String, u32>;

fn count_of(counts: &Counts, key: &str) -> u32 {
    counts.get(key).copied().unwrap_or(0)
}

impl KeptProject {
    fn counts(&self) -> Counts {
        let (project, mut counts) = (&self.0, Counts::new());
        let mut add = |place: &str, content: &[u8]| {
            let key = format!("{:.16} {place}", hex::encode(Sha256::digest(content)));
            *counts.entry(key).or_default() += 1;
        };
        for (path, text) in &project.files {
            let lines = text.lines().map(str::trim);
            for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
                add(path, line.as_bytes());
            }
        }
        for (path, bytes) in &project.binary_files {
            add(path, bytes);
        }
        for (path, facts) in project.paths.iter().filter(|(_, facts)| !facts.digest.is_empty()) {
            add(path, facts.digest.as_bytes());
        }
        for (name, text) in &project.variables {
            add(&format!("${name}"), text.as_bytes());
        }
        for (name, value) in &project.values {
            if let Some(v1::value::Value::Literal(text)) = &value.value {
                add(&format!("${name}"), text.as_bytes());
            }
        }
        counts
    }

    /// These files, with the trace of the edit that has made them from `earlier` and of the edits before it.
    pub(super) fn edited_from(&self, earlier: &Self) -> Self {
        let (mut before, now) = (earlier.counts(), self.counts());
        before.extend(earlier.0.edit_trace.clone());
        let keys = before.keys().chain(now.keys());
        let changed = keys.filter(|key| count_of(&before, key) != count_of(&now, key));
        let edit_trace = changed.map(|key| (key.clone(), count_of(&before, key))).collect();
        Self(v1::ComposeProject { edit_trace, ..self.0.clone() })
    }
}

fn image_in(package: &Package, service: &ServiceImage) -> Option<Digest> {
    let mut applications = package.applications.iter();
    let found =
        applications.find(|application| application.name.as_str() == service.application)?;
    found.artifacts.iter().find(|(role, _)| role.as_str() == "main").map(|(_, digest)| *digest)
}

/// The generation that first had a version, if the present version came later.
fn earlier_generation(row: &Deployment, version: &str) -> Option<u64> {
    let history = row.generations();
    let first = |version: &str| {
        history.iter().find(|(_, spec, _)| spec.version == version).map(|(number, ..)| *number)
    };
    let (found, present) = (first(version)?, first(&row.spec.version)?);
    (found < present).then_some(found)
}

impl Stack {
    /// The edits of the `earlier` files that this project lacks, if that makes a difference to what runs.
    pub(super) fn undone_edits(
        &self,
        state: &State,
        earlier: &KeptProject,
        version: &str,
    ) -> Option<v1::DeployLoss> {
        let (row, trace) = (state.deployment(&self.tenant, &self.name)?, &earlier.0.edit_trace);
        if self.is_edit || trace.is_empty() || row.spec.version == version {
            return None;
        }
        let counts = self.kept.counts();
        let undone = trace.iter().filter(|(key, before)| count_of(&counts, key) == **before);
        let places = undone.filter_map(|(key, _)| Some(key.split_once(' ')?.1.to_owned()));
        loss(v1::LossKind::Edits, BTreeSet::from_iter(places).into_iter().collect(), |names| {
            let (places, name) = (listed(names), &self.name);
            format!("the edit of {places} in the console, which `muster rollout files {name}` has")
        })
    }

    /// Says that the files are older than what runs. `trial` has their package `version`.
    pub(super) fn outdated_warnings(&self, trial: &DryRun, version: &str) -> Vec<v1::Warning> {
        let (state, tenant, name) = (trial.state(), &self.tenant, &self.name);
        let Some(row) = state.deployment(tenant, name) else { return Vec::new() };
        let mut effects = Vec::new();
        if let Some(runs) = state.package_of(tenant, &row.spec).filter(|runs| !is_translated(runs))
            && let Some(next) = trial.so_far().package(tenant, name, version)
        {
            let of_last_file = DeployedImages::of(state, tenant, name);
            for service in &self.tags.images {
                let [now, next] = [runs, next].map(|package| image_in(package, service));
                if now.is_some() && now != next && next == of_last_file.digest(service) {
                    let ServiceImage { application, name: image, .. } = service;
                    effects.push(format!(
                        "service {application} returns to {image}, which a later deploy has replaced"
                    ));
                }
            }
        }
        if effects.is_empty() {
            let earlier = earlier_generation(row, version);
            effects.extend(earlier.map(|number| format!("{name} returns to generation {number}")));
        }
        let message = |effect: String| format!("the file is older than what runs: {effect}");
        self.warnings("FILE_OUTDATED", effects.into_iter().map(message).collect())
    }
}
