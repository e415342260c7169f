//! The requests of each feature are accepted and have their effects.

use super::{FEATURES, Feature, LATER_FEATURES, has_later_features, is_chosen};
use crate::model_only::{ModelSettings, simulation::ModelSimulation};
use model::{Command, HostAction, HostRunState, RestoreCommand, State, VolumeCommand};

/// Most seeds that run. The test ends as soon as it has seen everything.
const SEEDS_MAX: usize = 40;

/// A feature, something that has to happen, and a check of an accepted command and the state after it.
type Sign = (&'static str, &'static str, fn(&Command, &State) -> bool);

const SIGNS: &[Sign] = &[
    ("routes", "a route leads to a ready copy", |_, state| {
        state.hosts.iter().any(|((tenant, host), _)| {
            let table = state.routing_table(tenant, host);
            table.routes.values().any(|route| !table.backends(route).is_empty())
        })
    }),
    ("routes", "a route is deleted", |command, _| {
        matches!(command, Command::DeleteObject { kind: model::ObjectKind::Route, .. })
    }),
    ("named volumes", "a shared volume moves to another host", |_, state| {
        let mut moved = state.volumes.iter().filter(|(_, copy)| copy.left_on.is_some());
        moved.any(|(key, _)| matches!(key.id, model::VolumeId::Named(_)))
    }),
    ("regions", "a cluster inherits production", |_, state| {
        state.clusters.iter().any(|(_, row)| row.inherited.contains_key("environment"))
    }),
    ("regions", "a host moves to another site", |_, state| {
        let mut sites = state.hosts.iter().filter_map(|(_, row)| row.site.as_ref());
        sites.any(|site| site.as_str() == "annex")
    }),
    ("regions", "an inherited label selects a cluster", |_, state| {
        state.jobs.iter().any(|(key, _)| {
            let row = state.deployment(&key.tenant, &key.deployment);
            let Some(model::Targets::Selector(labels)) = row.map(|row| &row.spec.targets) else {
                return false;
            };
            labels.contains_key("tier")
        })
    }),
    ("log sinks", "a log sink with a login selects a host", |_, state| {
        let tenant = crate::names::name(super::TENANT);
        state.log_sinks(&tenant).any(|(_, sink)| {
            !state.login_keys_of(&tenant, sink).is_empty()
                && state.hosts_of_log_sink(&tenant, sink).next().is_some()
        })
    }),
    ("site secrets", "one is rotated for a deployment", |_, state| {
        state.deployments.iter().any(|(_, row)| row.spec.restarts_of.contains_key("*/*"))
    }),
    ("site services", "a job with an address gets a host", |_, state| {
        let mut placed = state.jobs.iter().filter(|(_, job)| !job.placements.is_empty());
        placed.any(|(key, job)| state.address_of(key, &job.workload).is_some())
    }),
    ("site services", "a member of a shared network gets a host", |_, state| {
        let placed = state.jobs.iter().filter(|(_, job)| !job.placements.is_empty());
        let mut networks = placed.flat_map(|(_, job)| job.workload.process.network.iter());
        networks.any(|network| !network.shared.is_empty())
    }),
    ("Git sources", "a commit is applied", |_, state| {
        state.syncs.iter().any(|(_, row)| row.applied.is_some())
    }),
    ("Git sources", "a resource has drift", |_, state| {
        let mut managed = state.syncs.iter().flat_map(|(_, row)| row.inventory.values());
        managed.any(|own| own.drift.is_some())
    }),
    ("people", "a person has a role", |_, state| {
        state.tokens.iter().any(|(id, _)| !state.bindings_of_sign_in(id).is_empty())
    }),
    ("people", "a role is limited", |_, state| {
        state.bindings.iter().any(|(_, row)| row.limit.is_some())
    }),
    ("people", "a person is revoked", |command, _| matches!(command, Command::RevokePerson { .. })),
    ("metered hosts", "a metered host has a job", |_, state| {
        let mut metered = state.hosts.iter().filter(|(_, row)| *row.metered);
        metered.any(|((tenant, host), _)| state.number_of_jobs_on(tenant, host) > 0)
    }),
    ("providers", "a job with a provider gets a host", |_, state| {
        let linked = model::Value::Literal("linked".to_owned());
        let mut placed = state.jobs.iter().filter(|(_, job)| !job.placements.is_empty());
        placed.any(|(_, job)| job.workload.env.get("PROFILE") == Some(&linked))
    }),
    ("providers", "a provider is restarted", |_, state| {
        state.deployments.iter().any(|(_, row)| row.links.automatic && *row.spec.restarts > 0)
    }),
    ("windows", "an update waits for a window that is to come", |_, state| {
        let mut waits =
            state.deployment_clusters.iter().filter_map(|(_, part)| part.queued.as_deref());
        waits.any(|wait| wait.text.starts_with("waiting for the window at"))
    }),
    ("windows", "an update waits for the end of a freeze", |_, state| {
        let mut waits =
            state.deployment_clusters.iter().filter_map(|(_, part)| part.queued.as_deref());
        waits.any(|wait| wait.text.starts_with("waiting for the end of freeze"))
    }),
    ("windows", "an update is told not to wait", |command, _| {
        let Command::Infrastructure(command) = command else { return false };
        matches!(**command, model::InfrastructureCommand::UpdateNow { .. })
    }),
    ("operations", "a host reboots", |_, state| has_succeeded(state, HostAction::Reboot)),
    ("operations", "a host is updated", |_, state| has_succeeded(state, HostAction::Update)),
    ("operations", "an operation is retried", |command, _| {
        let Command::Infrastructure(command) = command else { return false };
        matches!(**command, model::InfrastructureCommand::RetryOperation { .. })
    }),
    ("Kubernetes", "it is installed", |_, state| {
        has_succeeded(state, HostAction::InstallKubernetes)
    }),
    ("Kubernetes", "it is upgraded", |_, state| {
        has_succeeded(state, HostAction::UpgradeKubernetes)
    }),
    ("Kubernetes", "it is removed", |_, state| has_succeeded(state, HostAction::RemoveKubernetes)),
    ("host configurations", "a host gets one", |_, state| {
        has_succeeded(state, HostAction::Configure)
    }),
    ("host configurations", "one is deleted", |command, _| {
        matches!(command, Command::DeleteObject { kind: model::ObjectKind::HostConfig, .. })
    }),
    ("alerts", "a resolution is delivered", |_, state| {
        state.alerts.iter().any(|(_, row)| !row.is_firing() && row.is_delivered())
    }),
    ("alerts", "a host is silenced", |_, state| {
        state.objects.iter().any(|(at, _)| at.1 == model::ObjectKind::Silence)
    }),
    ("migrations", "a job gets a host after its migration", |_, state| {
        let mut placed = state.jobs.iter().filter(|(_, job)| !job.placements.is_empty());
        placed.any(|(_, job)| !job.workload.process.migrations.is_empty())
    }),
    ("migrations", "a migration fails", |_, state| {
        let mut own = state
            .tasks
            .iter()
            .filter(|(key, _)| matches!(key.owner, model::TaskOwner::Deployment(_)));
        own.any(|(_, row)| row.state == model::TaskState::Failed)
    }),
    ("migrations", "a migration runs again", |_, state| {
        let mut own = state
            .tasks
            .iter()
            .filter(|(key, _)| matches!(key.owner, model::TaskOwner::Deployment(_)));
        own.any(|(_, row)| row.run > 1 && row.succeeded)
    }),
    ("databases", "a job gets a host after its database", |_, state| {
        let mut placed = state.jobs.iter().filter(|(_, job)| !job.placements.is_empty());
        placed.any(|(_, job)| job.workload.env.contains_key("SHOP_URL"))
    }),
    ("databases", "a database gets new passwords", |_, state| {
        let all = state.tasks.iter().filter_map(|(_, row)| row.provision.as_deref());
        let mut ready = all.filter_map(|provision| provision.ready.as_ref());
        ready.any(|connection| connection.logins[0].2.digest != model::Digest([0; 32]))
    }),
    ("databases", "a database is dropped", |command, _| {
        let Command::Task(command) = command else { return false };
        matches!(**command, model::TaskCommand::DropDatabase { .. })
    }),
    ("restarts", "a job is restarted in the version that it runs", |_, state| {
        state.jobs.iter().flat_map(|(_, job)| &job.placements).any(|copy| copy.restarted.0.0 > 0)
    }),
    ("pins", "a cluster is pinned", |_, state| {
        state.deployments.iter().any(|(_, row)| !row.pins.is_empty())
    }),
    ("pins", "a pin is lifted", |_, state| {
        state.deployments.iter().any(|(_, row)| row.pins.sites.values().any(|pin| pin.is_lifted))
    }),
    ("forwards", "a forward is recorded", |_, state| {
        state.hosts.iter().any(|(_, row)| !row.forwards.is_empty())
    }),
    ("steps", "a change takes more than one step", |_, state| {
        let mut all = state.tenants.iter().filter_map(|(_, row)| row.pending.as_deref());
        all.any(|work| work.steps > 0)
    }),
    ("backups", "a host reports one", |_, state| {
        state.backups.iter().any(|(_, record)| record.newest.is_some())
    }),
    ("backups", "a host returns without its volume", |_, state| {
        state.volumes.iter().any(|(_, copy)| copy.is_lost() && copy.restore.is_none())
    }),
    (
        "backups",
        "a loss is accepted",
        |command, _| matches!(command, Command::Volume(own) if matches!(**own, VolumeCommand::AcceptLoss(_))),
    ),
    ("backups", "a machine is replaced with its data", |command, state| {
        matches!(restore_of(command), Some(RestoreCommand::ReplaceHost(request))
            if state.volumes_of(&request.tenant, None).any(|(_, copy)| copy.restore.is_some()))
    }),
    ("backups", "a restore ends", |command, _| {
        let done = model::RestoreProgress::Done;
        matches!(restore_of(command), Some(RestoreCommand::Report { progress, .. }) if *progress == done)
    }),
    ("claims", "one is unused", |_, state| {
        state.volumes.iter().any(|(_, copy)| copy.claim.is_some_and(|facts| facts.is_unused))
    }),
    ("claims", "one outlasts its deployment", |_, state| {
        let mut claims = state.volumes.iter().filter(|(_, copy)| copy.claim.is_some());
        claims.any(|(key, _)| state.deployment(&key.tenant, &key.deployment).is_none())
    }),
    ("claims", "one is lost", |_, state| {
        state.volumes.iter().any(|(_, copy)| copy.claim.is_some() && copy.is_lost())
    }),
    ("rehearsals", "an update passes one", |_, state| {
        let mut all = state.backups.iter().flat_map(|(_, record)| &record.rehearsals.results);
        all.any(|(kind, (result, _))| {
            (*kind, result.outcome)
                == (model::RehearsalKind::Update, model::RehearsalOutcome::Passed)
        })
    }),
    ("stopAfter", "a wait ends", |command, _| matches!(command, Command::EndStopWait(_))),
    ("restores", "a `stop` job waits for a host that has not reported", |_, state| {
        let mut waits = state.hosts.iter().filter_map(|(at, _)| state.next_stop_wait(&at.0, &at.1));
        waits.any(|wait| wait.waited_ms == model::limits::STOP_AFTER_MAX_MS)
    }),
];

fn restore_of(command: &Command) -> Option<&RestoreCommand> {
    let Command::Volume(command) = command else { return None };
    if let VolumeCommand::Restore(own) = &**command { Some(own) } else { None }
}

fn has_succeeded(state: &State, action: HostAction) -> bool {
    let mut runs = state.hosts.iter().flat_map(|(_, row)| row.runs.iter());
    runs.any(|run| run.action == action && run.state == HostRunState::Succeeded)
}

#[test]
fn every_feature_takes_effect() {
    // Without the later features, so that a new one cannot make these effects rarer.
    check_effects(FEATURES, |seed| is_chosen(seed) && !has_later_features(seed));
}

#[test]
fn every_later_feature_takes_effect() {
    check_effects(LATER_FEATURES, has_later_features);
}

#[test]
fn later_features_change_no_seed_that_catches_a_planted_bug() {
    let bugs = crate::bugs::stored().unwrap().bugs.into_iter();
    let seeds =
        bugs.filter(|bug| bug.settings.contains("--level model")).filter_map(|bug| bug.seed);
    let changed: Vec<u64> = seeds.filter(|seed| has_later_features(*seed)).collect();
    assert!(changed.is_empty(), "store other seeds than {changed:?}, or choose another stream");
}

fn check_effects(features: &[(Feature, u64)], has_them: fn(u64) -> bool) {
    let mut missing: Vec<&Sign> = Vec::new();
    for (feature, _) in features.iter().filter(|(_, weight)| *weight > 0) {
        let before = missing.len();
        missing.extend(SIGNS.iter().filter(|sign| sign.0 == feature.name));
        assert!(missing.len() > before, "nothing is expected of {}", feature.name);
    }
    for seed in (0..u64::MAX).filter(|seed| has_them(*seed)).take(SEEDS_MAX) {
        let mut world = ModelSimulation::new(ModelSettings::of_seed(seed));
        world.run_steps(world.settings.steps);
        assert_eq!(world.violation, None, "seed {seed}");
        let mut state = State::default();
        for (index, entry) in world.log.committed.iter().enumerate() {
            if world.log.replay(index, &mut state).result.is_ok() {
                missing.retain(|sign| !(sign.2)(entry.command.unwrapped(), &state));
            }
        }
        if missing.is_empty() {
            return;
        }
    }
    let missing: Vec<_> = missing.iter().map(|sign| (sign.0, sign.1)).collect();
    panic!("this never happened: {missing:?}");
}
