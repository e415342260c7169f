//! Reports of hosts on tasks, and the history of runs.

use crate::{
    Event, Name, Task, TaskKey, TaskOwner, TaskPart, TaskProgress, TaskReport, TaskRun, TaskState,
    TaskTarget,
    decide::{Decided, Decision, check, done},
    limits::{
        TASK_OUTPUT_MAX_BYTES, TASK_RUNS_KEPT, TENANT_OUTPUT_MAX_BYTES, TENANT_RUNS_KEPT,
        TEXT_MAX_BYTES,
    },
    rejection::Code,
};
use std::sync::Arc;

/// Bytes of a failed run's output in the reason of its target.
const EXCERPT_BYTES: usize = 500;
/// Most runs of other targets that one report removes. An earlier release may have left many more than the limit.
const PRUNED_MAX: usize = 16;

/// The end of a text, at a character's start.
fn tail(text: &str, max: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(max))..]
}

/// A run's message with the last lines of its output, as one line.
fn reason(progress: &TaskProgress) -> String {
    let lines = tail(&progress.output, EXCERPT_BYTES)
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let mut parts: Vec<&str> = lines.rev().take(3).collect();
    parts.push(&progress.message);
    parts.reverse();
    without_colours(&parts.join(" | ")).replace(char::is_control, " ")
}

/// A text without the escape sequences that colour a terminal.
fn without_colours(text: &str) -> String {
    let is_parameter = |c: char| c.is_ascii_digit() || ";:?".contains(c);
    let mut parts = text.split("\x1b[");
    let first = parts.next();
    let rest = parts
        .map(|part| part.trim_start_matches(is_parameter))
        .map(|part| part.strip_prefix(|c: char| c.is_ascii_alphabetic()).unwrap_or(part));
    first.into_iter().chain(rest).collect()
}

impl Decision<'_> {
    pub(super) fn report_task(
        &mut self,
        tenant: &Name,
        host: &Name,
        report: &TaskReport,
    ) -> Decided {
        self.need_trusted_host(tenant, host)?;
        self.catch_up_tasks(tenant, host);
        let found = self.state.tasks_on(tenant, host).find_map(|(key, row)| {
            let order = row
                .order
                .clone()
                .filter(|order| (order.uid, order.assignment) == (report.uid, report.assignment))?;
            (order.schedule.is_some() || order.run == report.run)
                .then(|| (key.clone(), row.clone(), order))
        });
        let Some((key, mut row, mut order)) = found else {
            return Err(Code::StaleReport
                .reject("the order of this report is not in force")
                .at("assignment"));
        };
        let (events, progress) = (self.events.len(), report.progress.clone());
        let is_first = !self.state.task_runs.contains(&(key.clone(), report.run));
        let downloaded = row.present_download().is_some();
        match progress.state {
            TaskState::Waiting if order.release => {
                (row.order, row.state) = (None, TaskState::Waiting)
            }
            TaskState::Pending if row.state == TaskState::Pending => {
                row.set(TaskState::Pending, &reason(&progress));
                row.download.0 = progress.download.0;
            }
            TaskState::Running if order.schedule.is_some() => {
                if is_first {
                    self.claim_task_volumes(&key, &order, host);
                }
                self.record_run(&key, &mut row, report.run, progress);
            }
            TaskState::Running if report.claim != 0 && [0, report.claim].contains(&order.claim) => {
                Arc::make_mut(&mut order).claim = report.claim;
                if is_first {
                    self.claim_task_volumes(&key, &order, host);
                }
                row.order = Some(order);
                self.record_run(&key, &mut row, report.run, progress);
            }
            state if state.is_final() => self.record_run(&key, &mut row, report.run, progress),
            _ => {}
        }
        let downloads = row.present_download().is_some();
        let has_succeeded = row.state == TaskState::Succeeded;
        self.store_target(&key, row);
        self.sync_target(&key);
        if has_succeeded {
            self.repair_schedules(&key, host);
        }
        if downloaded != downloads {
            self.download_changed((tenant, &key.cluster), None, downloaded);
        }
        let changed = self.events.len() > events;
        if changed {
            self.prune_spare_runs(tenant);
        }
        done(format!("tenants/{tenant}/{}", key.owner), changed)
    }

    /// Lets a successful one-time run stand in for the failed run of each schedule with the same program and volumes.
    fn repair_schedules(&mut self, run: &TaskKey, host: &Name) {
        if self.is_before(16) {
            return;
        }
        let (state, tenant) = (&self.state, &run.tenant);
        let Some(task) = self.task_of(run) else { return };
        let volumes = |task: &Task, name: &Name| {
            task.volumes_from.clone().or_else(|| task.has_own_volumes().then(|| name.clone()))
        };
        let mut repaired = Vec::new();
        for (owner, object) in state.task_owners(tenant) {
            let crate::ObjectSpec::Task(own) = &object.spec else { continue };
            let is_same = own.schedule.is_some()
                && (own.image, &own.env, &own.process) == (task.image, &task.env, &task.process)
                && volumes(own, owner.name()) == volumes(task, run.owner.name());
            if !is_same {
                continue;
            }
            for (key, row) in state.targets_of(tenant, &owner, Some(&run.cluster)) {
                let is_elsewhere = matches!(&key.part, TaskPart::Host(other) if other != host);
                if row.has_failed_last() && !is_elsewhere {
                    repaired.push((key.clone(), row.clone()));
                }
            }
        }
        for (key, mut row) in repaired {
            (row.last, row.reason) = (Some(TaskState::Succeeded), String::new());
            self.store_target(&key, row);
            self.sync_target(&key);
        }
    }

    /// Keeps the history of a tenant within its bound. The oldest runs go first.
    fn prune_spare_runs(&mut self, tenant: &Name) {
        if self.is_before(15) {
            return;
        }
        let Some(spare) = self.state.index.tasks.spare_runs.get(tenant) else { return };
        let excess = spare.len().saturating_sub(TENANT_RUNS_KEPT).min(PRUNED_MAX);
        let oldest: Vec<_> = spare.iter().take(excess).cloned().collect();
        for (_, key, number) in oldest {
            self.emit(Event::TaskRunRemoved { key, number });
        }
    }

    /// Stores the state of a run, and changes its target to match.
    pub(super) fn record_run(
        &mut self,
        key: &TaskKey,
        row: &mut TaskTarget,
        number: u64,
        mut progress: TaskProgress,
    ) {
        let before = self.state.task_runs.get(&(key.clone(), number)).cloned();
        if before.as_ref().is_some_and(|run| run.progress.state.is_final()) {
            return;
        }
        let (state, now) = (progress.state, self.context.time);
        progress.output_cut |= progress.output.len() > TASK_OUTPUT_MAX_BYTES;
        progress.output = tail(&progress.output, TASK_OUTPUT_MAX_BYTES).to_owned();
        progress.message =
            check::cut(&progress.message, TEXT_MAX_BYTES / 2).replace(char::is_control, " ");
        let reason = if state == TaskState::Succeeded { String::new() } else { reason(&progress) };
        row.succeeded |= state == TaskState::Succeeded;
        if row.state == TaskState::Scheduled {
            row.run = number;
            if state.is_final() {
                (row.last, row.reason) = (Some(state), reason);
                row.classify_reason(self.context.feature_level, false);
            }
        } else {
            // The clock of a host may be wrong. Only schedules need it, because they are reported late.
            progress.started_at = before.as_ref().map_or(Some(now), |run| run.progress.started_at);
            progress.finished_at = state.is_final().then_some(now);
            row.set(state, &reason);
            row.order.take_if(|_| state.is_final());
            if let Some(provision) =
                row.provision.as_mut().filter(|_| state == TaskState::Succeeded)
            {
                provision.ready = Some(provision.asked.clone());
                // The data may have changed again during the run.
                provision.outdated.0 &= provision.inputs == 0;
            }
        }
        let by = match &key.owner {
            TaskOwner::Deployment(name) => {
                self.state.deployment(&key.tenant, name).map(|deployment| &deployment.note.by)
            }
            owner => self.state.task_owner(&key.tenant, owner).map(|object| &object.control.by),
        };
        let (revision, by) = (self.context.revision, by.cloned().unwrap_or_default());
        let first =
            TaskRun { revision, host: row.host.clone(), by, progress: TaskProgress::default() };
        let run = TaskRun { progress, ..before.clone().unwrap_or(first) };
        if before.as_ref() != Some(&run) {
            self.emit(Event::TaskRunStored { key: key.clone(), number, run: Box::new(run) });
            self.prune_runs(key);
        }
    }

    /// Keeps the history of a target, and the output of a tenant, within their bounds. The oldest go first.
    fn prune_runs(&mut self, key: &TaskKey) {
        let runs = self
            .state
            .task_runs_of(key)
            .map(|(number, run)| (!run.progress.state.is_final(), run.revision, number));
        let mut runs: Vec<_> = runs.collect();
        runs.sort_unstable();
        for (.., number) in runs.into_iter().rev().skip(TASK_RUNS_KEPT) {
            self.emit(Event::TaskRunRemoved { key: key.clone(), number });
        }
        while self
            .state
            .index
            .tasks
            .output_bytes
            .get(&key.tenant)
            .is_some_and(|bytes| *bytes > TENANT_OUTPUT_MAX_BYTES)
        {
            let oldest =
                self.state.index.tasks.outputs.get(&key.tenant).and_then(|all| all.get_min());
            let Some((_, key, number)) = oldest.cloned() else { return };
            let Some(mut run) = self.state.task_runs.get(&(key.clone(), number)).cloned() else {
                return;
            };
            (run.progress.output, run.progress.output_cut) = (String::new(), true);
            self.emit(Event::TaskRunStored { key, number, run: Box::new(run) });
        }
    }
}
