//! Maintenance windows and freezes, and updates that wait for them. Each occurs once, so that a run can become quiet.

use super::features::{Feature, TENANT, apply_object, some_deployment, some_host};
use crate::{names::name, rng::Rng};
use model::{
    Command, DeploymentSpec, InfrastructureCommand, Maintenance, Name, ObjectKind, ObjectSpec,
    State, Timestamp, Window, WindowScope, WindowTimes,
};

pub(super) const FEATURE: Feature =
    Feature { name: "windows", deployment, request, plan, unfinished, ..Feature::EMPTY };

fn deployment(rng: &mut Rng, spec: &mut DeploymentSpec) {
    spec.strategy.respect_maintenance = rng.permille(250).into();
    spec.strategy.ignore_windows = (spec.strategy.max_unavailable > 1).into();
}

/// A time as users write it.
fn local_time(time: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(time.0.cast_signed()).unwrap_or_default();
    time.strftime("%Y-%m-%dT%H:%M:%S").to_string()
}

fn request(rng: &mut Rng, state: &State, now: Timestamp) -> Option<Command> {
    let (tenant, window) = (name(TENANT), format!("window-{}", rng.below(3)));
    let place = match rng.below(10) {
        0 | 1 => {
            let kind = ObjectKind::Window;
            return Some(Command::DeleteObject { tenant, kind, name: name(&window) });
        }
        2 => {
            let deployment = some_deployment(rng, state)?;
            let command = InfrastructureCommand::UpdateNow { tenant, deployment };
            return Some(Command::Infrastructure(Box::new(command)));
        }
        3 => WindowScope::Host(some_host(rng, state)?.meta.name.clone()),
        4 => WindowScope::Region(name("coast")),
        5 | 6 => WindowScope::Cluster(name(["north", "south"][rng.index(2)])),
        _ => WindowScope::Tenant,
    };
    let start = now.plus_ms(rng.range(0, 20_000));
    let end = start.plus_ms(rng.range(10_000, 60_000));
    let times = WindowTimes::Single { start: local_time(start), end: local_time(end) };
    let spec = Window { place, times, time_zone: String::new(), freeze: rng.permille(300) };
    Some(apply_object(&window, ObjectSpec::Window(spec)))
}

/// The calendars that `actors::maintenance`, which is private, proposes.
fn plan(state: &State, tenant: &Name, now: Timestamp) -> Vec<Command> {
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
    calendars.map(|command| Command::Infrastructure(Box::new(command))).collect()
}

/// Work may begin when a window opens or a freeze ends.
fn unfinished(state: &State, now: Timestamp) -> Option<String> {
    let calendars = state.objects.iter().flat_map(|(_, row)| row.calendars.values());
    let end =
        calendars.flat_map(|calendar| &calendar.intervals).map(|interval| interval.end).max()?;
    (now <= end).then(|| format!("a window ends at {end:?}"))
}
