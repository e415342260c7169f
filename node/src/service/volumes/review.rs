//! Finds the data that has no backup, and the data that stays on a disk although no job will use it again.

use super::{Volumes, tenant_of, transfer::driver_of};
use api::{
    convert::volume::to_proto,
    v1::{self, VolumeState, data_review::Finding},
};
use model::{BackupKey, Name, State, VolumeKey};
use node_core::{
    access::AuthorizedCall, blocking::aside, grpc_status::rejected, limits::QuotaOwner,
};
use node_fleet::{FleetView, counted};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

const FINDINGS_MAX: usize = 20;

fn finding(text: String, remedy: &str) -> Finding {
    Finding { text, remedy: remedy.to_owned(), size_bytes: None }
}

/// Shortens a list, and names the command that shows the rest.
fn limited(mut all: Vec<Finding>, command: &str) -> Vec<Finding> {
    if let rest @ 1.. = all.len().saturating_sub(FINDINGS_MAX) {
        all.truncate(FINDINGS_MAX);
        all.push(finding(format!("and {rest} more"), &format!("see `muster {command}`")));
    }
    all
}

/// The finding about a copy that no job will use.
fn unused(state: &State, key: &VolumeKey, row: &v1::StoredVolume) -> Option<Finding> {
    let VolumeKey { tenant, deployment, host, .. } = key;
    let why = match row.state() {
        VolumeState::Unused | VolumeState::LeftBehind if key.id.is_replaced() => "was set aside",
        VolumeState::LeftBehind => "was left behind",
        VolumeState::Unused
            if state.task(tenant, deployment).is_none() && driver_of(state, key).is_none() =>
        {
            "belongs to no application any more"
        }
        _ => return None,
    };
    let mut copies = state.copies_of(key.clone());
    // A renamed or restored volume has its data under another name.
    let mut neighbours = state.volumes_in(tenant, deployment, &key.cluster);
    let remedy = if copies.any(|(_, copy)| copy.doubt.is_some())
        || neighbours.any(|(at, _)| state.open_loss(at).is_some())
    {
        format!("keep it, because it may have the newest data: see `muster status -t {tenant}`")
    } else if let Some(path) = key.id.host_folder() {
        format!(
            "`muster volume delete {key} --host {host} -t {tenant}` takes it off this list; its files stay in {path}, where other applications may use them"
        )
    } else if row.is_foreign {
        format!(
            "`muster volume delete {key} --host {host} -t {tenant}` takes it off this list; the claim stays in Kubernetes"
        )
    } else {
        format!("if you no longer need it: `muster volume delete {key} --host {host} -t {tenant}`")
    };
    Some(finding(format!("{key} on {host} {why}"), &remedy))
}

/// The findings about data without a backup, and those about unused copies with their rows.
fn review(state: &State, tenant: &Name) -> (Vec<Finding>, (Vec<Finding>, Vec<v1::StoredVolume>)) {
    let (mut lacking, mut left) = (BTreeMap::<&Name, Vec<&VolumeKey>>::new(), Vec::new());
    for (key, copy) in state.volumes_of(tenant, None) {
        let row = to_proto(state, key, copy);
        let newest =
            state.backups.get(&BackupKey::of(key)).and_then(|record| record.newest.as_ref());
        let is_saved = newest.is_some_and(|backup| backup.has(&key.id))
            && state.backup_policy_of(tenant, &key.deployment).is_some();
        // `unprotected_on` has the host folders that no policy saves, and the claims that none can.
        let is_elsewhere = state.is_left_out(key);
        if let Some(found) = unused(state, key, &row) {
            left.push((found, row));
        } else if !is_saved
            && !is_elsewhere
            && matches!(row.state(), VolumeState::InUse | VolumeState::Unused)
        {
            lacking.entry(&key.deployment).or_default().push(key);
        }
    }
    let of_volumes = lacking.into_iter().map(|(name, keys)| {
        let text = format!(
            "no backup has {} of {name}, such as {}",
            counted(keys.len(), "volume"),
            keys[0]
        );
        match state.backup_policy_of(tenant, name) {
            Some(_) => finding(text, &format!("run `muster backup run {name} -t {tenant}`")),
            None => finding(text, "name the deployment in a BackupPolicy"),
        }
    });
    let hosts = node_core::rows::of_tenant(&state.hosts, tenant, None);
    let others: BTreeSet<_> =
        hosts.flat_map(|(_, host)| state.unprotected_on(tenant, &host.meta.name)).collect();
    let others = others.iter().map(|data| {
        let usual = "let a BackupPolicy save host folders, and upgrade the agents of charts";
        finding(
            format!("no backup has {data}"),
            data.obstacle.map_or(usual, model::ClaimObstacle::remedy),
        )
    });
    (of_volumes.chain(others).collect(), left.into_iter().unzip())
}

impl Volumes {
    pub(super) async fn review_data(
        &self,
        call: &AuthorizedCall<v1::ReviewDataRequest>,
    ) -> Result<v1::DataReview, Status> {
        let context = &self.0.context;
        context.linearize(call.deadline).await?;
        let (state, _) = context.fork();
        let tenant = tenant_of(&state, &call.request.tenant).map_err(rejected)?;
        let owner = QuotaOwner::Tenant(tenant.clone());
        let (turn, name) =
            (context.turns.views.wait(&owner, 1, call.deadline).await?, tenant.clone());
        let ((without_backup, (mut unused, mut rows)), networks, root) = aside(move || {
            let _turn = turn;
            let view = FleetView::new(&state, &name, state.globals.time);
            let networks =
                view.host_network_finding().into_iter().chain(view.joined_networks_finding());
            (review(&state, &name), Vec::from_iter(networks), view.root_findings())
        })
        .await?;
        rows.truncate(FINDINGS_MAX);
        self.add_sizes(&tenant, &mut rows).await;
        for (found, row) in unused.iter_mut().zip(rows) {
            found.size_bytes = row.size_bytes;
        }
        let list = format!("get volumes -t {tenant}");
        Ok(v1::DataReview {
            without_backup: limited(without_backup, &list),
            unused: limited(unused, &list),
            networks,
            root,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Command, VolumeCommand};
    use node_core::testing::name;

    #[test]
    fn each_volume_lacks_a_backup_or_a_use() {
        let mut fleet = node_fleet::testing::Fleet::running();
        for volume in ["shop/c01/web/0", "shop/c01/replaced-9-web-0", "gone/c01/data"] {
            let key = VolumeKey::parse(&fleet.tenant, volume, &name("h01")).unwrap();
            fleet.user(Command::Volume(Box::new(VolumeCommand::Imported(key))));
        }
        let (lacking, (unused, _)) = review(&fleet.state, &fleet.tenant);
        let texts = Vec::from_iter(lacking.iter().chain(&unused).map(|found| found.text.as_str()));
        let expected = [
            "no backup has 1 volume of shop, such as shop/c01/web/0",
            "gone/c01/data on h01 belongs to no application any more",
            "shop/c01/replaced-9-web-0 on h01 was set aside",
        ];
        assert_eq!(texts, expected);
        assert!(unused[0].remedy.contains("muster volume delete gone/c01/data --host h01"));
    }

    #[test]
    fn unused_data_is_to_be_kept_while_its_deployment_lacks_some() {
        let mut fleet = node_fleet::testing::Fleet::running();
        let key = |volume| VolumeKey::parse(&name("acme"), volume, &name("h01")).unwrap();
        for volume in ["shop/c01/web/0", "shop/c01/replaced-9-web-0"] {
            fleet.user(Command::Volume(Box::new(VolumeCommand::Imported(key(volume)))));
        }
        let (tenant, host) = (name("acme"), name("h01"));
        let agent = model::Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        let missing =
            VolumeCommand::ReportMissing { tenant, host, missing: vec![key("shop/c01/web/0")] };
        fleet.must(agent, Command::Volume(Box::new(missing)));
        let (lacking, (unused, _)) = review(&fleet.state, &fleet.tenant);
        assert!(lacking.is_empty(), "a lost volume has nothing to back up: {lacking:?}");
        assert!(unused[0].remedy.starts_with("keep it"), "{unused:?}");
    }

    #[test]
    fn a_long_list_names_the_command_for_the_rest() {
        let all = limited(vec![Finding::default(); FINDINGS_MAX + 3], "get volumes");
        assert_eq!(all[FINDINGS_MAX..], [finding("and 3 more".into(), "see `muster get volumes`")]);
    }
}
