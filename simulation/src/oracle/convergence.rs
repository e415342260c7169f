//! Without faults every job runs as ordered, or has a reason, and control and hosts agree about it.

use super::OracleResult;
use crate::model_only::edge_host::EdgeHost;
use crate::model_only::{settings::ModelSettings, simulation::ModelSimulation, steps::NO_IMAGE};
use agent::{guard::state::GuardPhase, reconcile::LeaseState};
use model::{Contact, HostState, Job, JobKey, OnDisconnect, Phase, State};

/// Checks that nothing is left to do.
pub(super) fn reached(world: &ModelSimulation) -> OracleResult {
    let state = caught_up(world)?;
    hosts(world, state)?;
    for (key, job) in state.jobs.iter() {
        one_job(state, key, job).map_err(|why| format!("job {key}: {why}"))?;
    }
    deletions(state, world.hosts.iter().any(|host| host.dead))?;
    deadlines(world, state)?;
    if let Some(why) = world.unfinished_feature(state) {
        return Err(why);
    }
    let wall = world.nodes[0].wall(world.now);
    for (tenant, _) in state.tenants.iter() {
        if let Some(command) = planner::plan_tenant(state, tenant, wall).commands.first() {
            return Err(format!("there is still {command:?} to do"));
        }
    }
    for ((tenant, cluster), _) in state.clusters.iter() {
        let plan = planner::plan_cluster(state, tenant, cluster);
        if let Some(command) = plan.commands.first() {
            return Err(format!("there is still {command:?} to do"));
        }
    }
    Ok(())
}

/// Checks that no wait ends in the quiet time. The writes at its end would be work that was left, not unrest.
fn deadlines(world: &ModelSimulation, state: &State) -> OracleResult {
    let soon = world.soon(state);
    for (tenant, _) in state.tenants.iter() {
        if let Some(due) = state.next_due(tenant).filter(|due| *due <= soon) {
            return Err(format!("a deadline of {tenant} passes at {due:?}"));
        }
    }
    match state.hosts.iter().find_map(|((tenant, host), _)| state.next_stop_wait(tenant, host)) {
        Some(wait) => Err(format!("`stop` jobs may still run on {}", wait.host)),
        None => Ok(()),
    }
}

/// The state, if all nodes have the same one.
fn caught_up(world: &ModelSimulation) -> Result<&State, String> {
    for node in &world.nodes {
        let alive = node.state.nodes.get(&node.id).is_some_and(|row| row.alive);
        if !node.up || node.applied != world.log.committed.len() || !alive {
            return Err(format!("node {} is not up to date yet", node.id));
        }
    }
    if world.log.pending.is_empty() {
        Ok(&world.nodes[0].state)
    } else {
        Err("the leader has something to commit".to_owned())
    }
}

/// Checks that a job runs as ordered, is gone, or has a reason.
pub(crate) fn one_job(state: &State, key: &JobKey, job: &Job) -> OracleResult {
    if state.has_newer_jobs(&key.tenant, &key.deployment, Some(&key.cluster)) {
        return Ok(());
    }
    let away = |host: &model::Name| {
        let row = state.host(&key.tenant, host);
        !row.is_some_and(|row| matches!(row.contact, Contact::Connected { .. }))
    };
    let out_of_reach = job.placements.iter().any(|copy| away(&copy.host));
    if !job.active {
        return if out_of_reach {
            Ok(())
        } else {
            let hosts = Vec::from_iter(job.placements.iter().map(|copy| copy.host.as_str()));
            Err(format!("it is not to run and still on {}", hosts.join(", ")))
        };
    }
    let mut retired = job.placements.iter().filter(|copy| !copy.scheduled.active);
    if let Some(copy) = retired.find(|copy| !away(&copy.host)) {
        return Err(format!("its copy on {} is to go and still there", copy.host));
    }
    let Some(placement) = job.placements.iter().rev().find(|copy| copy.scheduled.active) else {
        return match (&job.trouble, out_of_reach) {
            (_, true) => Ok(()),
            (Some(trouble), _) if !trouble.text.is_empty() => Ok(()),
            _ => Err("it has no host and no reason".to_owned()),
        };
    };
    if away(&placement.host) {
        let stays = placement.scheduled.workload.on_disconnect != OnDisconnect::Stop;
        return if stays {
            Ok(())
        } else {
            Err(format!("it is left on {}, which is lost", placement.host))
        };
    }
    // The order for a revoked version is withheld, and the deployment has to say so.
    let is_flagged =
        state.deployment(&key.tenant, &key.deployment).is_some_and(|row| row.flag().is_some());
    let is_sent = |order: &model::Order| {
        order.key == *key && order.scheduled.revision == placement.scheduled.revision
    };
    if is_flagged && !state.orders(&key.tenant, &placement.host).iter().any(is_sent) {
        return Ok(());
    }
    let Some(current) = &placement.current else {
        return Err("its host has not reported yet".to_owned());
    };
    let answered = current.order == placement.scheduled.revision;
    // A host reports the last error of a copy until the copy is settled, and then reports once more that it
    // runs.
    let runs = current.phase == Phase::Running
        && current.stable
        && current.error.is_none()
        && current.spec_revision == placement.scheduled.workload.spec_revision;
    let failed = current.phase == Phase::Failed && current.error.is_some();
    if answered && (runs || failed) { Ok(()) } else { Err(format!("it is {current:?}")) }
}

/// Checks that no deletion is unfinished. If some hosts are `dead` and never come back, deletions without
/// force may wait for them.
pub(crate) fn deletions(state: &State, dead: bool) -> OracleResult {
    let tenants = state.tenants.iter().map(|(name, row)| (name, &row.meta));
    let hosts = state.hosts.iter().map(|((_, name), row)| (name, &row.meta));
    let clusters = state.clusters.iter().map(|((_, name), row)| (name, &row.meta));
    let deployments = state.deployments.iter().map(|((_, name), row)| (name, &row.meta));
    let mut all = tenants.chain(hosts).chain(clusters).chain(deployments);
    let stuck = all
        .find(|(_, meta)| meta.deletion.as_ref().is_some_and(|deletion| deletion.force || !dead));
    match stuck {
        Some((name, meta)) => Err(format!("{name} is still being deleted: {:?}", meta.deletion)),
        None => Ok(()),
    }
}

/// Checks that hosts run exactly the jobs in the state.
fn hosts(world: &ModelSimulation, state: &State) -> OracleResult {
    for (number, host) in world.hosts.iter().enumerate() {
        let (tenant, name) = &host.at;
        let row = state.host(tenant, name);
        let connected = row.is_some_and(|row| matches!(row.contact, Contact::Connected { .. }));
        let lost = |row: &model::Host| matches!(row.contact, Contact::Lost { .. });
        if row.is_some_and(|row| lost(row) && !row.replaceable) {
            return Err(format!("host {number} is lost and the grace is not over"));
        }
        if host.dead {
            if connected {
                return Err(format!("host {number} was destroyed and counts as connected"));
            } else {
                continue;
            }
        }
        let Some(agent) = &host.agent else { return Err(format!("host {number} has no agent")) };
        let trusted = row.is_some_and(|row| row.state != HostState::Untrusted);
        if !trusted && connected {
            return Err(format!("host {number} is not trusted and counts as connected"));
        }
        if trusted && !(connected && agent.heard) {
            let waits = (state.owes_data(tenant, name), state.awaits_neighbours(tenant, name));
            return Err(format!(
                "host {number} has no orders; connected: {connected}, waits: {waits:?}"
            ));
        }
        // Guards stop jobs some time before the lease ends: half a lease or less counts as no lease.
        let now_boot_ms = host.machine.boot_ms(world.now);
        let left_ms = match agent.lease.at(now_boot_ms) {
            LeaseState::Alive { until_boot_ms } => until_boot_ms - now_boot_ms,
            LeaseState::Never | LeaseState::Expired => 0,
        };
        if trusted && left_ms < ModelSettings::TTL_MS / 2 {
            return Err(format!("host {number} gets no lease"));
        }
        if trusted && agent.memory.unsent().next().is_some() {
            return Err(format!("host {number} has something to report"));
        }
        let mut deleting = state.volumes_on(tenant, name).filter(|(_, copy)| copy.deleting);
        if trusted && deleting.any(|(key, _)| state.users_of_volume(key).next().is_none()) {
            return Err(format!("host {number} has a volume to delete"));
        }
        if trusted && !world.unreported_claims(state, number).is_empty() {
            return Err(format!("host {number} has a claim to report"));
        }
        if !agent.busy.is_empty() {
            return Err(format!("host {number} is busy with {:?}", agent.busy));
        }
        guards(host, number, state)?;
    }
    Ok(())
}

/// Checks that the guards of a host are those of its orders.
fn guards(host: &EdgeHost, number: usize, state: &State) -> OracleResult {
    let (tenant, name) = &host.at;
    let (orders, kept) = (state.orders(tenant, name), state.kept_copies(tenant, name));
    for (key, guard) in host.machine.guards.iter().filter(|(_, guard)| guard.is_up()) {
        // A version runs until the host has the next one, also if a restore has changed the job's assignment.
        let lacks_image = |order: &model::Order| {
            order.scheduled.active && order.scheduled.workload.image.0[31] == NO_IMAGE
        };
        let order = orders.iter().find(|order| order.key == *key);
        let asked =
            order.is_some_and(|order| order.assignment == guard.assignment || lacks_image(order));
        if !asked && kept.iter().all(|(own, _)| own != key) {
            return Err(format!("host {number} runs {key} without an order"));
        }
    }
    for order in orders.iter().filter(|order| order.scheduled.active) {
        let job = state.jobs.get(&order.key);
        let placement = job.and_then(|job| job.placements.iter().find(|copy| copy.host == *name));
        let current = placement.and_then(|placement| placement.current.as_ref());
        let says = current.is_some_and(|current| current.phase == Phase::Running);
        // A guard whose lease was renewed too late is stopping before its agent has looked.
        let guard = host.machine.guards.get(&order.key);
        let runs = guard.is_some_and(|guard| guard.phase == GuardPhase::Running);
        if says && !runs {
            return Err(format!("host {number} reports that {} runs, and it does not", order.key));
        }
    }
    Ok(())
}
