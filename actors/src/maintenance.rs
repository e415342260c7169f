//! Plans the next times of a tenant's windows, and the next steps of its operations on hosts.

use model::{
    Command, DueHosts, InfrastructureCommand, Maintenance, Name, ObjectKind, State, Timestamp,
};
use std::time::Duration;

pub(crate) fn plan(
    state: &State,
    tenant: &Name,
    due: &mut DueHosts,
    now: Timestamp,
) -> Vec<Command> {
    due.update(state, tenant);
    let maintenance = Maintenance::new(state, tenant, now);
    let calendars = maintenance.due_calendars().into_iter().filter_map(|(row, window, zone)| {
        Some(InfrastructureCommand::SetCalendar {
            tenant: tenant.clone(),
            window: row.meta.uid,
            name: row.meta.name.clone(),
            generation: row.meta.generation,
            zone: zone.to_owned(),
            calendar: api::schedule::calendar(window, zone, now).ok()?,
        })
    });
    let operations = state
        .objects_of(tenant, ObjectKind::Operation)
        .filter(|row| {
            state.is_config_removed(tenant, row, now)
                || due.has_steps(state, tenant, row, &maintenance, now)
        })
        .map(|row| InfrastructureCommand::AdvanceOperation {
            tenant: tenant.clone(),
            operation: row.meta.name.clone(),
        });
    calendars.chain(operations).map(|command| Command::Infrastructure(Box::new(command))).collect()
}

/// The time until the next look, because windows open without any change. A look may read all hosts, so a large
/// fleet gets fewer.
pub(crate) fn next_look(state: &State, tenant: &Name) -> Option<Duration> {
    let mut rows = [ObjectKind::Window, ObjectKind::Operation]
        .into_iter()
        .flat_map(|kind| state.objects_of(tenant, kind));
    rows.next().map(|_| Duration::from_millis(1_000 + state.hosts.len() as u64))
}
