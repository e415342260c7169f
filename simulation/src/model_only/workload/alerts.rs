//! Notifiers and silences. The node of each session takes the next step of the alert `lost`, so that several nodes act
//! as the owner at once, with outdated states.

use super::features::{Feature, TENANT, apply_object, connected_hosts, some_host};
use crate::{
    model_only::{ledger::Proposer, simulation::ModelSimulation},
    names::name,
    rng::Rng,
};
use model::{
    AlertChange, AlertCommand, AlertContent, AlertHealth, AlertIncident, AlertSeverity,
    Announcement, Caller, Command, Contact, DeliveryStep, Name, Notifier, NotifierType, ObjectKind,
    ObjectSpec, Silence, State, Timestamp,
};

pub(super) const FEATURE: Feature =
    Feature { name: "alerts", request, work, unfinished, ..Feature::EMPTY };

/// A notifier that sends every problem.
pub(crate) fn mail_notifier(for_ms: u64) -> Notifier {
    Notifier {
        kind: NotifierType::Mail,
        secret: None,
        to: vec!["ops@example.com".to_owned()],
        selector: Default::default(),
        health: AlertHealth::ALL.into(),
        for_ms,
        control_plane: Default::default(),
        heartbeat: Default::default(),
        log_lines: Default::default(),
    }
}

fn request(rng: &mut Rng, state: &State, now: Timestamp) -> Option<Command> {
    let (tenant, object) = (name(TENANT), format!("alerts-{}", rng.below(2)));
    let spec = match rng.below(10) {
        0 | 1 => {
            let kind = [ObjectKind::Notifier, ObjectKind::Silence][rng.index(2)];
            return Some(Command::DeleteObject { tenant, kind, name: name(&object) });
        }
        2..=4 => ObjectSpec::Silence(Silence {
            host: Some(some_host(rng, state)?.meta.name.clone()),
            until: Some(now.plus_ms(rng.range(1_000, 60_000))),
            reason: "a repair".to_owned(),
            ..Default::default()
        }),
        _ => ObjectSpec::Notifier(mail_notifier(rng.below(2) * 60_000)),
    };
    Some(apply_object(&object, spec))
}

fn work(world: &mut ModelSimulation, node: usize, _host: usize) {
    if let Some(command) = next_command(&world.nodes[node].state) {
        world.propose(node, (Caller::System, command), Proposer::Background);
    }
}

fn next_command(state: &State) -> Option<Command> {
    let tenant = name(TENANT);
    let mut notifiers = state.objects_of(&tenant, ObjectKind::Notifier);
    notifiers.find_map(|row| {
        let (notifier, uid) = (row.meta.name.clone(), row.meta.uid);
        let step = next_step(state, &tenant, &notifier)?;
        Some(AlertCommand::Step { tenant: tenant.clone(), notifier, uid, step }.into())
    })
}

fn next_step(state: &State, tenant: &Name, notifier: &Name) -> Option<DeliveryStep> {
    let delivery = state.delivery(tenant, notifier).cloned().unwrap_or_default();
    let (rows, at) = (|| state.alerts_of(tenant, notifier), state.globals.time);
    let mut hosts = state.hosts.iter();
    let is_lost =
        hosts.any(|((of, _), host)| of == tenant && matches!(host.contact, Contact::Lost { .. }));
    let change = match rows().find(|row| row.is_firing()) {
        None => is_lost.then(|| ("lost".to_owned(), announcement(state))),
        Some(row) if !is_lost => Some((row.last.row_name(), AlertChange::Resolve)),
        Some(row) => {
            (row.members.len() > 1).then(|| (row.last.row_name(), AlertChange::SetMembers(vec![1])))
        }
    };
    if let Some(change) = change {
        let changes = vec![change];
        return Some(DeliveryStep::Record { seen: delivery.recorded, at, changes });
    }
    match delivery.batch.map(|batch| batch.sequence) {
        // The receiver fails once for some messages.
        Some(batch) if batch.0.is_multiple_of(3) && delivery.failure.is_none() => {
            Some(DeliveryStep::Fail {
                batch: Some(batch),
                text: "no answer".to_owned(),
                by_check: None.into(),
            })
        }
        Some(batch) => Some(DeliveryStep::Succeed { batch: Some(batch) }),
        None => rows()
            .any(|row| !row.waiting.is_empty())
            .then_some(DeliveryStep::Batch { seen: delivery.succeeded_at }),
    }
}

fn announcement(state: &State) -> AlertChange {
    let at = state.globals.time;
    let incident = AlertIncident {
        id: format!("{:010x}", at.0 % 3),
        severity: AlertSeverity::Critical,
        names: Vec::new(),
    };
    let content = AlertContent {
        health: AlertHealth::Lost,
        title: "hosts are out of contact".to_owned(),
        text: String::new(),
        reason: String::new(),
        deployment: String::new(),
        since: at,
        clusters: 1,
        cases: 1,
        shared: Vec::new(),
        compared: 0,
        examples: Vec::new(),
        incident: Some(incident).into(),
    };
    AlertChange::Announce(Box::new(Announcement {
        content,
        count: 1,
        newest: at,
        pause_ms: 1_000,
        members: vec![1, 2].into(),
    }))
}

/// Each notice has to reach its receiver, and no row may outlive its notifier.
fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    let alerts = state.alerts.iter().map(|(key, _)| (&key.tenant, &key.notifier));
    let mut owners = alerts.chain(state.deliveries.iter().map(|(at, _)| (&at.0, &at.1)));
    if let Some((_, notifier)) = owners.find(|(of, own)| state.notifier(of, own).is_none()) {
        return Some(format!("notifier {notifier} has left rows behind"));
    }
    connected_hosts(state).next()?;
    if let Some(command) = next_command(state) {
        return Some(format!("there is still {command:?} to do"));
    }
    let (key, _) = state.alerts.iter().find(|(_, row)| !row.is_delivered())?;
    Some(format!("a notice of {key:?} was lost"))
}
