//! The patch that starts a deployment on all clusters. It leaves out those that still wait for their data.

use super::Document;
use crate::{Kind, yaml::Content};
use api::v1::{self, document::Draft};
use model::{Deployment, Key, Name, Rejection, State, StoppedOn, rejection::Code};

/// Whether a stopped cluster has never run the deployment, which keeps data, and has got none by an import or a restore.
fn awaits_data(state: &State, (tenant, row): (&Name, &Deployment), cluster: &Name) -> bool {
    let name = &row.meta.name;
    let at = (tenant.clone(), name.clone(), cluster.clone());
    let Some(part) = state.deployment_clusters.get(&at).filter(|part| part.targeted) else {
        return false;
    };
    let keeps_data = || {
        let workloads = state.workloads_on(&at, row, row.revision_on(part));
        workloads.into_iter().any(|(application, workload)| {
            let (tenant, deployment, cluster) = at.clone();
            let slot = model::Slot::Partition(0);
            let job = model::JobKey { tenant, deployment, cluster, application, slot };
            !workload.process.host_folders().is_empty()
                || !state.declared_volumes(&job, &workload).is_empty()
        })
    };
    state.jobs_of_deployment_cluster(tenant, name, cluster).next().is_none()
        && state.volumes_in(tenant, name, cluster).all(|(_, copy)| copy.is_awaited())
        && keeps_data()
}

impl Document {
    /// Keeps those clusters stopped in the `draft` of a patch that removes all of `stoppedOn`.
    ///
    /// # Errors
    /// If the patch would start nothing else.
    pub(super) fn keep_waiting_clusters(
        &self,
        state: &State,
        draft: &mut v1::Document,
    ) -> Result<Option<v1::Warning>, Rejection> {
        let is_removed = |key: &&str| {
            let field = self.tree.get("spec").and_then(|spec| spec.get(key));
            field.is_some_and(|field| field.content == Content::Null)
        };
        let starts_all = self.kind() == Some(Kind::Deployment)
            && ["stoppedOn", "stopped_on"].iter().any(is_removed);
        let Some(Draft::Deployment(draft)) = draft.draft.as_mut().filter(|_| starts_all) else {
            return Ok(None);
        };
        let Key::Deployment(tenant, name) = api::resource::parse("resource", &draft.resource)?
        else {
            return Ok(None);
        };
        let Some(row) = state.deployment(&tenant, &name) else { return Ok(None) };
        let stopped = &row.spec.stopped_on;
        let waiting: Vec<&Name> =
            stopped.iter().filter(|cluster| awaits_data(state, (&tenant, row), cluster)).collect();
        let Some(first) = waiting.first() else { return Ok(None) };
        let more = match waiting.len() - 1 {
            0 => String::new(),
            others => format!(" and {others} more"),
        };
        let message = format!(
            "{name} stays stopped on cluster {first}{more}, where its data was not imported"
        );
        let remedy = format!(
            "import it with `muster volume import-docker` or `import`, or start without it: `muster start {name} --cluster {first}`"
        );
        if !*row.spec.stopped && waiting.len() == stopped.len() {
            return Err(Rejection { remedy, ..Code::InUse.reject(message).at("spec.stopped_on") });
        }
        let names = waiting.iter().map(|cluster| cluster.as_str());
        let kept = names.chain(stopped.later.then_some(StoppedOn::LATER));
        draft
            .spec
            .get_or_insert_default()
            .stopped_on
            .extend(kept.map(|cluster| (cluster.to_owned(), true)));
        let (resource, code) = (draft.resource.clone(), "AWAITS_IMPORT".to_owned());
        Ok(Some(v1::Warning { resource, code, message: format!("{message}; {remedy}") }))
    }
}
