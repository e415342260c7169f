//! The rules for the commands and the drills of a backup policy.

use super::{BackupPolicy, policy::invalid};
use crate::{Name, State, decide::check::CheckResult, limits::TEXT_MAX_BYTES};

pub(super) fn check_command(at: &str, field: &str, command: &[String]) -> CheckResult {
    let bytes: usize = command.iter().map(|word| word.len() + 1).sum();
    if command.first().is_none_or(String::is_empty)
        || bytes > 4 * TEXT_MAX_BYTES
        || command.iter().any(|word| word.contains('\0'))
    {
        let rule = format!("{field} is a program with its arguments, of up to 4 KiB");
        return invalid(&format!("{at}.{field}"), rule);
    }
    Ok(())
}

impl BackupPolicy {
    pub(super) fn check_rehearsals(&self) -> CheckResult {
        let mut schedules = self.rehearse.iter();
        if schedules.any(|times| times.cron.len() + times.time_zone.len() > TEXT_MAX_BYTES) {
            return invalid("rehearse", "rehearse is a schedule of up to 1 KiB");
        }
        for (name, check) in self.checks.iter() {
            let at = format!("checks.{name}");
            if !self.deployments.contains_key(name) {
                return invalid(&at, "a check belongs to one of the policy's deployments");
            }
            check_command(&at, "command", &check.command)?;
        }
        Ok(())
    }
}

impl State {
    /// The text about a check that no rehearsal runs.
    pub(super) fn idle_check(&self, tenant: &Name, policy: &BackupPolicy) -> Option<String> {
        policy.checks.iter().find_map(|(name, check)| {
            let (row, wanted) = (self.deployment(tenant, name)?, &check.application);
            let mut all = self.workloads_of(tenant, name, row.workload_revision);
            let runs = all.any(|(at, _)| at.3 == *wanted)
                && !self.never_rehearsed(tenant, row).contains_key(wanted);
            (!runs).then(|| format!("{name} has no application {wanted} that can be rehearsed, so its check never runs"))
        })
    }
}
