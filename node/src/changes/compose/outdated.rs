//! Finds the later changes that the deploy of an outdated project undoes.

use super::Stack;
use crate::changes::dry_run::DryRun;
use api::v1;
use manifest::{
    deploy::compose::{DeployedImages, is_translated},
    import::compose::ServiceImage,
};
use model::{Deployment, Digest, Package};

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
