//! Judges a commit by the states before and after it; pure functions.
//!
//! The id of a plan covers only its losses, so an approval outlasts changes of jobs.

use crate::changes::{
    consent,
    losses::{Comparison, Loss, Losses, Thing, volume_name},
};
use api::v1;
use model::{
    Key, ManagedKey, Name, ObjectSpec, Rejection, RowChange, State, VolumeId, rejection::Code,
};
use node_fleet::counted;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Most removals that a verdict names.
const REMOVALS_NAMED: usize = 100;
/// Most clusters that a removal names.
const CLUSTERS_NAMED: usize = 5;

/// Everything that a commit takes away.
#[derive(Debug)]
pub(super) struct Verdict {
    /// The first removals: the runs that would be repeated, then those of data, then the others.
    pub(super) removals: Vec<v1::Removal>,
    /// The number of those repeats.
    repeats: usize,
    /// The number of clusters that lose anything.
    pub(super) clusters: u32,
    /// Whether it puts data out of use, ends a rule or stops jobs in a freeze, which no limit allows.
    pub(super) risks_data: bool,
    /// Covers all losses that follow from specs and labels. Those of the forecast, and runs that end early, change with the jobs.
    digest: [u8; 32],
}

impl Verdict {
    pub(super) fn waits(&self, removal_limit: u32) -> bool {
        self.risks_data || self.repeats > 0 || self.clusters > removal_limit
    }

    /// Adds a loss that no limit allows, such as a value that may be the address of a deployment's data.
    pub(super) fn add_grave(&mut self, resource: String, text: String) {
        self.digest = Sha256::new().chain_update(self.digest).chain_update(&text).finalize().into();
        self.risks_data = true;
        let removal = v1::Removal { resource, text, ..Default::default() };
        self.removals.insert(self.repeats.min(self.removals.len()), removal);
        self.removals.truncate(REMOVALS_NAMED);
    }

    /// The id to which an approval is bound.
    pub(super) fn plan_id(&self, commit: &str) -> String {
        let hash = Sha256::new().chain_update(commit).chain_update(self.digest).finalize();
        format!("{:.16}", hex::encode(hash))
    }

    /// The removals, each with its first clusters.
    pub(super) fn lines(&self) -> Vec<String> {
        let line = |removal: &v1::Removal| {
            let v1::Removal { text, clusters, clusters_total, .. } = removal;
            let more = if clusters.len() < *clusters_total as usize { ", ..." } else { "" };
            let names = clusters.join(", ");
            if names.is_empty() { text.clone() } else { format!("{text} ({names}{more})") }
        };
        self.removals.iter().map(line).collect()
    }

    /// The same without the repeats, which take nothing away.
    pub(super) fn lines_of_losses(&self) -> Vec<String> {
        self.lines().into_iter().skip(self.repeats).collect()
    }
}

/// The change of one tenant by a batch.
#[derive(Clone, Copy)]
pub(super) struct Judge<'a> {
    pub(super) tenant: &'a Name,
    pub(super) source: &'a Name,
    pub(super) before: &'a State,
    pub(super) after: &'a State,
    pub(super) rows: &'a [RowChange],
}

impl Judge<'_> {
    /// `data` has the losses of the forecast.
    ///
    /// # Errors
    /// If data would be deleted. No approval allows that.
    pub(super) fn verdict(self, data: &[v1::DataLoss]) -> Result<Verdict, Rejection> {
        let Self { tenant, before, after, .. } = self;
        let keys = Vec::from_iter(self.rows.iter().map(|row| &row.key));
        let comparison = Comparison { tenant, before, after };
        let found = comparison.find(&keys);
        let stops_in_freeze = comparison.stops_in_freeze(&found);
        let mut losses = found.losses;
        self.add_lost_runs(&Vec::from_iter(&found.changed_clusters), &mut losses);
        self.check_data_stays(&losses, data)?;
        let (mut hash, mut removals) = (Sha256::new(), Vec::new());
        for ((thing, loss), clusters) in &losses {
            let removal = self.removal(thing, *loss, clusters);
            // An approval has to outlast the end of a run.
            let is_run = matches!(thing, Thing::Run(_));
            if !is_run || *loss == Loss::Removed {
                let text = if is_run { "" } else { removal.text.as_str() };
                hash.update(format!("{}\n{text}\n", removal.resource));
                clusters.iter().for_each(|cluster| hash.update(format!("{cluster} ")));
            }
            removals.push((self.is_of_data(thing, *loss, clusters), removal));
        }
        for removal in self.ended_rules() {
            hash.update(format!("{}\n", removal.resource));
            removals.push((true, removal));
        }
        let of_forecast =
            |loss: &v1::DataLoss| v1::Removal { text: loss.summary.clone(), ..Default::default() };
        removals.extend(data.iter().map(|loss| (true, of_forecast(loss))));
        for (name, clusters) in &stops_in_freeze {
            let Some(loss) = consent::frozen(clusters) else { continue };
            let resource = format!("tenants/{tenant}/deployments/{name}");
            let text = format!("deployment {name} loses {}", loss.text);
            removals.push((true, v1::Removal { resource, text, ..Default::default() }));
        }
        removals.sort_by_key(|(is_of_data, _)| !is_of_data);
        let (repeats, restored_at) = (self.repeats(), self.before.globals.restored_at.0);
        // An approval that the backup has may have been used already.
        repeats.iter().for_each(|own| hash.update(format!("{restored_at} {}\n", own.resource)));
        let risks_data = removals.iter().any(|(is_of_data, _)| *is_of_data);
        let removals = removals.into_iter().map(|(_, own)| own);
        Ok(Verdict {
            risks_data,
            repeats: repeats.len(),
            removals: repeats.into_iter().chain(removals).take(REMOVALS_NAMED).collect(),
            clusters: small(losses.values().flatten().collect::<BTreeSet<_>>().len()),
            digest: hash.finalize().into(),
        })
    }

    /// The deleted freezes, policies and the like. The end of a silence takes nothing away.
    fn ended_rules(self) -> Vec<v1::Removal> {
        let Self { tenant, before, after, .. } = self;
        let ended = |row: &RowChange| {
            let Key::Object(_, kind, name) = &row.key else { return None };
            let (key, was) =
                (ManagedKey::Object(*kind, name.clone()), before.object(tenant, *kind, name)?);
            let effect = match was {
                ObjectSpec::Silence(_) => return None,
                ObjectSpec::Window(window) if window.freeze => ", which ends its freeze",
                _ => "",
            };
            (key.is_rule() && after.object(tenant, *kind, name).is_none()).then(|| v1::Removal {
                resource: format!("tenants/{tenant}/{key}"),
                text: format!("{} {name} is deleted{effect}", kind.word()),
                ..Default::default()
            })
        };
        self.rows.iter().filter_map(ended).collect()
    }

    fn check_data_stays(self, losses: &Losses, data: &[v1::DataLoss]) -> Result<(), Rejection> {
        let Self { tenant, before, .. } = self;
        if let Some(loss) = data.iter().find(|loss| loss.fate() == v1::DataFate::Deleted) {
            let message = format!("{}, and a source never deletes volumes", loss.summary);
            return Err(Code::SourceForbidden.reject(message));
        }
        // It may delete the volume claims with the release, if a node of the release before still sends it orders.
        let is_outdated =
            |host: &&Name| before.host(tenant, host).is_some_and(model::Host::has_outdated_agent);
        for ((thing, _), clusters) in losses {
            let Thing::Application { deployment, name, is_chart: true } = thing else { continue };
            let outdated = clusters
                .iter()
                .flat_map(|cluster| before.jobs_of_deployment_cluster(tenant, deployment, cluster))
                .filter(|(key, _)| key.application == *name)
                .flat_map(|(_, job)| job.placements.iter().map(|copy| &copy.host))
                .find(is_outdated);
            if let Some(host) = outdated {
                return Err(node_core::rows::outdated_agent(host));
            }
        }
        Ok(())
    }

    /// Whether a loss puts data out of use, or cuts a run short. A chart may have claims that its agent has not reported.
    fn is_of_data(self, thing: &Thing, loss: Loss, clusters: &BTreeSet<Name>) -> bool {
        match thing {
            Thing::Volume { .. } | Thing::Database { .. } => true,
            Thing::Route { .. } | Thing::Schedule(_) | Thing::Host(_) => false,
            Thing::Run(name) => self.is_unfinished(name),
            Thing::Application { .. } if loss == Loss::Stopped => false,
            Thing::Application { deployment, name, is_chart } => {
                // The forecast misses the data of a job that has no host at the moment.
                let has_folder = self.before.volumes_of(self.tenant, Some(deployment)).any(|(key, row)| {
                    matches!(&key.id, VolumeId::OfJob { application, .. } if application == name)
                        && clusters.contains(&key.cluster)
                        && !row.deleting
                });
                *is_chart || has_folder
            }
        }
    }

    /// The words for a deleted deployment if a new one has its package or one of its applications.
    fn note_on_renaming(self, name: &Name) -> Option<String> {
        let Self { tenant, before, after, .. } = self;
        let stays = after.deployment(tenant, name).is_some_and(|is| is.meta.deletion.is_none());
        let was = before.deployment(tenant, name).filter(|_| !stays)?;
        let applications = |state: &State, row: &model::Deployment| -> BTreeSet<Name> {
            let all = state.workloads_of(tenant, &row.meta.name, row.workload_revision);
            all.map(|((.., name), _)| name.clone()).collect()
        };
        let had = applications(before, was);
        let new = after.deployments_of(tenant).find(|is| {
            (is.spec.package == was.spec.package || !had.is_disjoint(&applications(after, is)))
                && before.deployment(tenant, &is.meta.name).is_none()
        })?;
        Some(format!(", and the new deployment {} starts empty", new.meta.name))
    }

    /// A loss in words. `count` has the clusters.
    fn fate(self, thing: &Thing, loss: Loss, count: &str) -> String {
        match (loss, thing) {
            (Loss::Removed, Thing::Application { is_chart: true, .. }) => {
                format!("is uninstalled from {count}; its volume claims stay")
            }
            (Loss::Removed, Thing::Run(name)) if self.is_unfinished(name) => {
                format!("has not finished, and is removed from {count}; its runs are cancelled")
            }
            (Loss::Removed, _) => format!("is removed from {count}"),
            (Loss::Interrupted, _) => {
                format!("is out of service on {count} until the update arrives")
            }
            (Loss::Stopped, _) => format!("is stopped on {count}"),
            (Loss::Displaced, _) => format!("loses hosts that it needs on {count}"),
        }
    }

    fn removal(self, thing: &Thing, loss: Loss, clusters: &BTreeSet<Name>) -> v1::Removal {
        let Self { tenant, before, .. } = self;
        let count = counted(clusters.len(), "cluster");
        let fate = self.fate(thing, loss, &count);
        let (resource, text) = match thing {
            Thing::Application { deployment, name, .. } => (
                format!("deployments/{deployment}"),
                format!("application {name} of {deployment} {fate}"),
            ),
            Thing::Volume { owner, id } => {
                let is_task = before.deployment(tenant, owner).is_none();
                let volume = volume_name(id);
                let note = self.note_on_renaming(owner).unwrap_or_default();
                (
                    format!("{}/{owner}", if is_task { "tasks" } else { "deployments" }),
                    format!(
                        "volume {volume} of {owner} is no longer used on {count}; its data stays{note}"
                    ),
                )
            }
            Thing::Route { host, path } => {
                let route =
                    before.routes(tenant).find(|(_, own)| own.host == *host && own.path == *path);
                let name = route.map_or("", |(name, _)| name.as_str());
                (format!("routes/{name}"), format!("route {name} for {host}{path} {fate}"))
            }
            Thing::Schedule(name) | Thing::Run(name) => {
                (format!("tasks/{name}"), format!("task {name} {fate}"))
            }
            Thing::Database { name, server } => (
                format!("databases/{name}"),
                format!("database {name} at {server} is no longer used on {count}; its data stays"),
            ),
            Thing::Host(name) => {
                (format!("hosts/{name}"), format!("host {name} leaves a cluster that is in use"))
            }
        };
        v1::Removal {
            resource: format!("tenants/{tenant}/{resource}"),
            text,
            clusters: clusters.iter().take(CLUSTERS_NAMED).map(Name::to_string).collect(),
            clusters_total: small(clusters.len()),
        }
    }
}

/// A count in a message.
pub(super) fn small(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
