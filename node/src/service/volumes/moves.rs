//! Tells what a drain does with the data, and connects the hosts of a move. Control nodes store nothing of it.

use super::{Volumes, transfer::until_done};
use api::{
    BoxStream,
    v1::{self, volume_task::Action},
};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, future, stream};
use model::{Caller, Command, Event, MovedGroup, Name, State, VolumeKey};
use node_core::access::{AuthorizedCall, Further};
use tokio::time::Instant;
use tonic::Status;

/// Volumes that a warning names.
const NAMED_MAX: usize = 5;

/// The volumes of a drained host that move now, and those that no deployment of its cluster would use.
fn volumes_to_drain(state: &State, (tenant, host): (&Name, &Name)) -> [Vec<String>; 2] {
    let groups = MovedGroup::all_on(state, tenant, host);
    let is_current = |key: &&VolumeKey| {
        !key.id.is_replaced()
            && !key.id.never_moves()
            && state.current_copy((*key).clone()).is_some_and(|(at, _)| at == *key)
    };
    let all = state.volumes_on(tenant, host).map(|(key, _)| key).filter(is_current);
    let (moved, mut others): (Vec<_>, Vec<_>) =
        all.partition(|key| groups.iter().any(|group| group.has(key)));
    others.retain(|key| state.users_of_volume(key).next().is_none());
    [moved, others].map(|keys| keys.iter().map(ToString::to_string).collect())
}

/// Says that a move leaves the copies from before updates behind, if an agent is too old to take them along.
fn copies_that_stay(state: &State, group: &MovedGroup, from: &Name) -> Option<String> {
    let tenant = &group.key.tenant;
    let mut volumes = state.volumes_on(tenant, from).filter(|(key, _)| group.has(key));
    volumes.find(|(key, _)| state.update_copies_of(key).next().is_some())?;
    let is_old =
        |host: &&Name| state.host(tenant, host).is_some_and(|row| row.agent.feature_level < 18);
    let old = [from].into_iter().chain(group.target(state, from).ok()).find(is_old)?;
    Some(format!(
        "the copies from before the updates of {} stay on {from}, where `rollback --with-data` cannot use them: \
         to take them along, first run `muster host upgrade {old}`",
        group.subject()
    ))
}

fn names(all: &[String]) -> String {
    let more = if all.len() > NAMED_MAX { ", ..." } else { "" };
    all[..all.len().min(NAMED_MAX)].join(", ") + more
}

impl Volumes {
    /// The warnings about the data of a drain that is about to begin.
    pub(crate) async fn warnings_of_drain(&self, command: &Command) -> Vec<v1::Warning> {
        let (tenant, host) = match command {
            Command::CordonHost { tenant, host, drain, .. } if **drain => (tenant, host),
            _ => return Vec::new(),
        };
        let mut state = self.0.context.ledger.read(State::clone);
        if state.volumes_on(tenant, host).next().is_none() {
            return Vec::new();
        }
        let warning = |code: &str, message| v1::Warning {
            resource: format!("tenants/{tenant}/hosts/{host}"),
            code: code.to_owned(),
            message,
        };
        if !state.can_drain_with_data(tenant, host) {
            let message = format!(
                "the volumes of {host} do not move: that needs the host in contact, and no outdated agent on it and on another host"
            );
            return vec![warning("DATA_STAYS", message)];
        }
        let (drain, with_data) = (true.into(), true.into());
        let drained = Event::HostCordoned {
            tenant: tenant.clone(),
            host: host.clone(),
            cordoned: true,
            drain,
            with_data,
        };
        let assumed = planner::context_of(&state);
        model::evolve(&mut state, &assumed, &drained);
        let ([moved, others], mut all) = (volumes_to_drain(&state, (tenant, host)), Vec::new());
        let absent = state.host(tenant, host).filter(|row| !model::in_contact(row));
        if let Some(row) = absent.filter(|_| !moved.is_empty()) {
            let message = format!(
                "these volumes move only later, because {host} is {}: {}",
                row.absence(),
                names(&moved)
            );
            all.push(warning("MOVES_DATA", message));
        } else if !moved.is_empty() {
            let deadline = Instant::now() + super::SIZES_WAIT;
            let (_, sizes) = self.sizes((tenant, host.clone()), moved.clone(), deadline).await;
            let size = sizes.values().fold(0_u64, |sum, bytes| sum.saturating_add(*bytes));
            let (least, size) =
                (if sizes.len() < moved.len() { "at least " } else { "" }, size.div_ceil(1 << 20));
            let has_peers = state.peers_of(tenant, host).is_some();
            let way =
                if has_peers { "directly between the hosts" } else { "through a control node" };
            let message = format!("this copies {least}{size} MiB {way}: {}", names(&moved));
            all.push(warning("MOVES_DATA", message));
        }
        for group in MovedGroup::all_on(&state, tenant, host) {
            let stays = |why| format!("{} stays on {host}: {why}", group.subject());
            all.extend(group.held_by_folders().map(|why| warning("DATA_STAYS", stays(why))));
            all.extend(
                copies_that_stay(&state, &group, host).map(|text| warning("DATA_STAYS", text)),
            );
        }
        if !others.is_empty() {
            let message = format!(
                "volumes that no deployment on this cluster would use stay on {host}: {}",
                names(&others)
            );
            all.push(warning("DATA_STAYS", message));
        }
        all
    }

    pub(super) async fn relay_move(
        &self,
        call: AuthorizedCall<v1::MoveRequest>,
        further: Further<v1::MoveRequest>,
    ) -> Result<BoxStream<'static, Result<v1::VolumeChunk, Status>>, Status> {
        let (context, id) = (&self.0.context, call.request.id);
        let Caller::Agent { tenant, host } = &call.caller else {
            return Err(Status::internal("the caller is not an agent"));
        };
        context.linearize(call.deadline).await?;
        let from = context.ledger.read(|state| {
            let own = state.moves_of(tenant, host).find(|own| own.id.0 == id && own.to == *host);
            own.map(|own| own.from.clone())
        });
        let from = from.ok_or_else(|| Status::not_found("no such move leads to this host"))?;
        let task =
            v1::VolumeTask { action: Action::SendMove.into(), revision: id, ..Default::default() };
        let parts = stream::once(future::ready(Ok(call.request.clone()))).chain(further);
        let parts = parts.map_ok(|part| v1::ExecInput { data: part.data, ..Default::default() });
        let output =
            self.task((tenant, &from), task, Box::pin(parts.chain(super::end_of_input()))).await?;
        let chunks = until_done(output).map_ok(|part| v1::VolumeChunk { data: part.data });
        Ok(context.while_granted(&call, Box::pin(chunks)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{
        BackupCommand, BackupKey, BackupReport, JobKey, NodeId, Slot, UpdateCopies, UpdateCopy,
        VolumeCommand, VolumeId,
    };
    use node_core::testing::{digest, name, profile};
    use node_fleet::testing::Fleet;

    #[test]
    fn plan_of_a_drain_names_the_copies_that_an_earlier_agent_leaves_behind() {
        let mut fleet = Fleet::running();
        let [tenant, deployment, cluster, application, host] =
            ["acme", "shop", "c01", "web", "h01"].map(name);
        let key = JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) };
        let volume = VolumeKey::of(&key, VolumeId::Named(name("data")), &host);
        let (volumes, id) = (vec![volume.id.clone()], "a".to_owned());
        let copies = vec![UpdateCopy { id, volumes: volumes.clone(), ..Default::default() }];
        let update = UpdateCopies { copies, event: None }.into();
        let report = BackupCommand::Report(Box::new(BackupReport { update, ..Default::default() }));
        let report = VolumeCommand::Backup(BackupKey::of(&volume), report);
        for command in [VolumeCommand::Imported(volume), report] {
            fleet.must(Caller::System, Command::Volume(Box::new(command)));
        }
        let group = MovedGroup { key, jobs: Vec::new(), volumes, folders: Vec::new() };
        assert_eq!(copies_that_stay(&fleet.state, &group, &host), None);

        let (mut profile, node) = (Box::new(profile()), NodeId(1));
        profile.agent.feature_level = 17;
        let (tenant, agent_key) = (name("acme"), digest(1));
        let connect = Command::ConnectHost { tenant, host: host.clone(), node, agent_key, profile };
        fleet.must(Caller::Node(node), connect);
        let text = copies_that_stay(&fleet.state, &group, &host).unwrap();
        assert!(text.ends_with("`muster host upgrade h01`"), "{text}");
    }
}
