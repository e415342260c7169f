//! Explains why a job fits on no host: counts the hosts by the first rule they fail, with some
//! names.
//!
//! The text depends on the state only. Planning again gives the same text and proposes nothing.

use std::collections::BTreeMap;

use model::{
    Group, Job, JobKey, Misfit, Name, Slot, State, bound_hosts, data_doubt, feasible, sharing_jobs,
};

use super::candidates::CandidateHosts;

/// Host names shown for each rule.
const NAMES_MAX: usize = 3;

/// One line, shorter than the limit of a trouble's text, such as
/// `no host fits: 2 out of contact (edge-1, edge-2), 1 not enough memory (edge-3)`.
pub(super) fn text(
    state: &State,
    candidates: &CandidateHosts<'_>,
    key: &JobKey,
    job: &Job,
) -> String {
    if let Some(text) = of_data(state, key, job) {
        return text;
    }
    let missing = state.label_obstacle(key, &job.workload);
    if let Some(missing) = missing.filter(|missing| missing.host.is_none()) {
        return missing.reason();
    }
    if let Some(hold) = state.start_hold(key, &job.workload) {
        return hold.to_string();
    }
    let group = Group::of(state, key, &job.workload);
    let misfit = |host: &Name| {
        let usage = candidates.find(host).map(|host| candidates.usage(host)).unwrap_or_default();
        let Some(group) = &group else {
            let obstacle = feasible(state, key, &job.workload, host, usage).err()?;
            let text = obstacle.describe(state, key, &job.workload, host);
            return Some(Misfit { obstacle, member: None, text });
        };
        group.feasible(host, usage).err()
    };
    let bound = bound_hosts(state, key, &job.workload);
    if let Some(group) = group.as_ref().filter(|_| bound.len() < 2)
        && let Some(text) = of_group(state, key, group, misfit)
    {
        return text;
    }
    if let (Some(first), Some(last)) = (bound.first(), bound.last()) {
        if first != last {
            return format!(
                "its volumes are on hosts {first} and {last}: import them all on one host, or delete some"
            );
        }
        if let Some(obstacle) = misfit(first) {
            let text = format!("host {first} has its data and cannot take it: {obstacle}");
            if !state.sends_data(&key.tenant, &key.cluster, first) {
                return text;
            }
            return format!(
                "{text}; the data moves once the cluster has a host for it, which `muster cluster add-host` can add; \
                 `muster drain {first} --without-data` leaves it behind"
            );
        }
    }
    let mut failing: BTreeMap<Option<Misfit>, (usize, Vec<&str>)> = BTreeMap::new();
    for host in candidates.numbers() {
        let name = candidates.name(host);
        if matches!(&key.slot, Slot::Host(own) if own != name) {
            continue;
        }
        let (count, names) = failing.entry(misfit(name)).or_default();
        *count += 1;
        if names.len() < NAMES_MAX {
            names.push(name.as_str());
        }
    }
    if failing.is_empty() {
        return "no host fits: the cluster has none".to_owned();
    }
    let rules = failing.iter().map(|(obstacle, (count, names))| {
        let rule =
            obstacle.as_ref().map_or("still holds an earlier copy".to_owned(), Misfit::to_string);
        let more = if *count > names.len() { ", ..." } else { "" };
        format!("{count} {rule} ({}{more})", names.join(", "))
    });
    let whole = group.as_ref().map(|group| format!(" group {}", group.name())).unwrap_or_default();
    let mut text = format!("no host fits{whole}: {}", rules.collect::<Vec<_>>().join("; "));
    // The log would cut it, and the next plan would find it changed.
    text.truncate(text.floor_char_boundary(model::limits::TEXT_MAX_BYTES));
    text
}

/// The reason why the job's data cannot be used now.
fn of_data(state: &State, key: &JobKey, job: &Job) -> Option<String> {
    let of_move = || {
        let own = state.moves_of_volumes(key, &job.workload).next()?;
        Some(state.move_status(&key.tenant, own).text)
    };
    let restore = state.restore_obstacle(key, &job.workload, None);
    let of_absence = || {
        let others = sharing_jobs(state, key, &job.workload);
        let mut all = [key].into_iter().chain(others.iter().map(|(other, _)| other));
        let copy = all.find_map(|own| state.awaited_copies(own).pop())?;
        Some(format!("{}; {}", state.awaited_data(copy)?, state.ways_to_data(copy)))
    };
    let text = restore.map(|set| state.restore_text(&set)).or_else(of_absence).or_else(of_move);
    let Some(mut text) = text else {
        return data_doubt(state, key, &job.workload).map(|doubt| doubt.to_string());
    };
    text.truncate(text.floor_char_boundary(model::limits::TEXT_MAX_BYTES));
    Some(text)
}

/// The reason that lies with the other members of a group.
fn of_group(
    state: &State,
    key: &JobKey,
    group: &Group<'_>,
    misfit: impl Fn(&Name) -> Option<Misfit>,
) -> Option<String> {
    let name = group.name();
    let Some(host) = group.chosen_host() else {
        return group.others().iter().find_map(|(other, workload)| {
            let doubt = data_doubt(state, other, workload)?;
            Some(format!("application {} of group {name} waits: {doubt}", other.application))
        });
    };
    let is_drained = state.host(&key.tenant, host).is_some_and(|row| *row.draining);
    if is_drained && !group.runs_on(host) {
        return Some(format!("group {name} has to stop on host {host} first"));
    }
    Some(format!("host {host} has group {name} and cannot take the job: {}", misfit(host)?))
}
