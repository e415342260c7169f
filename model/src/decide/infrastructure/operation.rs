//! Operations on hosts: their creation, their steps, and the reports of agents.

use crate::{
    Event, HostAction, HostRun, HostRunState, HostState, Maintenance, Name, Object, ObjectKind,
    ObjectSpec, Operation, PlantedBug, Rejection, Revision, Work,
    decide::{Decided, Decision, check, check::CheckResult, done},
    limits::{HOST_RUNS_MAX, OPERATION_STEPS_MAX, TEXT_MAX_BYTES},
    rejection::Code,
};

impl Decision<'_> {
    /// `row` is the operation before or after the change, `present` that after it.
    pub(super) fn operation_changed(
        &mut self,
        tenant: &Name,
        row: &Object,
        present: Option<&Object>,
    ) -> CheckResult {
        let ObjectSpec::Operation(own) = &row.spec else { return Ok(()) };
        let Some(Object { spec: ObjectSpec::Operation(now), meta, .. }) = present else {
            self.forget_operation(tenant, row);
            return Ok(());
        };
        if (own.action, own.repeat) != (now.action, now.repeat)
            || (&own.version, &own.delete_data) != (&now.version, &now.delete_data)
            || !now.repeat && (&own.hosts, &own.selector) != (&now.hosts, &now.selector)
        {
            let remedy = "create another operation".to_owned();
            return Err(Rejection {
                remedy,
                ..Code::ObjectField
                    .reject("the action and the hosts of an operation cannot change")
                    .at("spec")
            });
        }
        let is_new = meta.uid.revision == self.context.revision
            && self.state.operation_counts(tenant, meta.uid).is_empty();
        if is_new { self.queue_operation(tenant, row, now) } else { Ok(()) }
    }

    /// Its hosts are those of this moment: one that joins later is not rebooted.
    fn queue_operation(
        &mut self,
        tenant: &Name,
        row: &Object,
        operation: &Operation,
    ) -> CheckResult {
        for name in &operation.hosts {
            if self.need_host(tenant, name).map_err(|rejection| rejection.at("spec.hosts"))?.state
                != HostState::Onboarded
            {
                return Err(Code::ObjectField
                    .reject(format!("host {name} has no trusted agent"))
                    .at("spec.hosts"));
            }
        }
        if let HostAction::Upgrade(image) = operation.action {
            self.share_programs(tenant, image)?;
            self.need_own_programs(tenant, image, "spec.image")?;
            self.check_admins_program(tenant, image)?;
        }
        self.check_kubernetes(tenant, operation)?;
        if operation.repeat {
            return Ok(());
        }
        let hosts: Vec<Name> =
            self.state.hosts_for(tenant, operation).map(|host| host.meta.name.clone()).collect();
        if hosts.is_empty() {
            let remedy = "correct the labels; `muster get hosts -l` lists the hosts that have them"
                .to_owned();
            return Err(Rejection {
                remedy,
                ..Code::UnknownHost.reject("no host that has joined matches").at("spec.selector")
            });
        }
        // A removal has to reach exactly the hosts whose confirmations were checked.
        if operation.action == HostAction::RemoveKubernetes || self.fits(hosts.iter()) {
            return hosts.iter().try_for_each(|host| self.queue_run(tenant, host, row));
        }
        hosts.iter().try_for_each(|host| self.run_to_forget(tenant, host).map(drop))?;
        self.defer(tenant, Work::Operation(row.meta.name.clone()));
        Ok(())
    }

    /// The position of the run that a further one replaces on a host; `None` while the host has room.
    fn run_to_forget(&self, tenant: &Name, host: &Name) -> Result<Option<usize>, Rejection> {
        let row = self.need_host(tenant, host)?;
        if row.runs.len() < HOST_RUNS_MAX {
            return Ok(None);
        }
        self.state.oldest_spare_run(tenant, row).map(Some).ok_or_else(|| {
            let what = format!("operations that wait on host {host}");
            check::too_many(&what, row.runs.len() + 1, HOST_RUNS_MAX)
        })
    }

    pub(super) fn queue_run(&mut self, tenant: &Name, host: &Name, row: &Object) -> CheckResult {
        let ObjectSpec::Operation(operation) = &row.spec else { return Ok(()) };
        let mut runs = self.need_host(tenant, host)?.runs.0.clone();
        if let Some(oldest) = self.run_to_forget(tenant, host)? {
            runs.remove(oldest);
        }
        runs.push(HostRun {
            operation: row.meta.name.clone(),
            uid: row.meta.uid,
            action: operation.action,
            state: HostRunState::Waiting,
            since: self.context.time,
            id: Revision(0),
            text: String::new(),
            check: Default::default(),
            is_orphaned: None.into(),
            advanced_at: None.into(),
        });
        self.emit(Event::HostRunsChanged { tenant: tenant.clone(), host: host.clone(), runs });
        Ok(())
    }

    /// Ends all its runs. An agent that has begun a command lets it finish, and begins no further one.
    pub(super) fn forget_operation(&mut self, tenant: &Name, row: &Object) {
        let defers = !self.fits(self.state.runs_in(tenant, row.meta.uid, HostRunState::Waiting));
        if defers {
            self.defer(tenant, Work::OperationEnd(row.meta.uid));
        }
        let runs = [HostRunState::Waiting, HostRunState::Running]
            .into_iter()
            .skip(usize::from(defers))
            .flat_map(|state| self.state.runs_in(tenant, row.meta.uid, state));
        for (host, state) in
            runs.map(|(host, run)| (host.meta.name.clone(), run.state)).collect::<Vec<_>>()
        {
            let text = if state == HostRunState::Running {
                "the operation was deleted while it ran here"
            } else {
                "the operation was deleted"
            };
            self.store_run(
                tenant,
                &host,
                |run| run.uid == row.meta.uid,
                (HostRunState::Skipped, text),
                state == HostRunState::Running,
            );
        }
    }

    /// Changes the newest run of a host that is meant. Returns whether it differed.
    pub(super) fn change_run(
        &mut self,
        tenant: &Name,
        host: &Name,
        is_meant: impl Fn(&HostRun) -> bool,
        next: (HostRunState, &str),
    ) -> bool {
        self.store_run(tenant, host, is_meant, next, false)
    }

    fn store_run(
        &mut self,
        tenant: &Name,
        host: &Name,
        is_meant: impl Fn(&HostRun) -> bool,
        (state, text): (HostRunState, &str),
        is_orphaned: bool,
    ) -> bool {
        let mut runs =
            self.state.host(tenant, host).map(|row| row.runs.0.clone()).unwrap_or_default();
        let Some(run) = runs
            .iter_mut()
            .rfind(|run| is_meant(run))
            .filter(|run| (run.state, run.text.as_str()) != (state, text))
        else {
            return false;
        };
        let advances = (run.state, state) == (HostRunState::Running, HostRunState::Running)
            && !self.is_before(16);
        run.advanced_at.0 = advances.then_some(self.context.time);
        if run.state != state {
            (run.state, run.since) = (state, self.context.time);
            run.id = if state == HostRunState::Running { self.context.revision } else { run.id };
            if state == HostRunState::Running && !self.is_before(15) {
                let mut check = self.state.run_check(tenant, host);
                // The jobs that a failed try has broken have to run again.
                let failed = self.state.host(tenant, host).and_then(|row| row.failed_try(run.uid));
                if self.state.runs_after_inherited_failure(tenant, host, run) {
                    check.had_jobs = false;
                } else if let Some(before) = failed.and_then(|run| run.check.as_ref()) {
                    check.unhealthy.retain(|key| before.unhealthy.contains(key));
                    check.had_jobs |= before.had_jobs;
                }
                run.check.0 = Some(Box::new(check));
            } else if let Some(check) = run.check.as_mut().filter(|_| state != HostRunState::Failed)
            {
                check.unhealthy.clear();
            }
        }
        if state == HostRunState::Skipped && !self.is_before(16) {
            run.is_orphaned.0 = Some(is_orphaned);
        }
        text.clone_into(&mut run.text);
        self.emit(Event::HostRunsChanged { tenant: tenant.clone(), host: host.clone(), runs });
        true
    }

    fn need_operation(&self, tenant: &Name, name: &Name) -> Result<Object, Rejection> {
        let row =
            self.state.objects.get(&(tenant.clone(), ObjectKind::Operation, name.clone())).cloned();
        row.ok_or_else(|| check::unknown(Code::UnknownObject, "operation", name, "resource"))
    }

    pub(super) fn advance_operation(&mut self, tenant: &Name, name: &Name) -> Decided {
        let (row, now) = (self.need_operation(tenant, name)?, self.context.time);
        if self.state.is_config_removed(tenant, &row, now) {
            self.remove_config_operation(tenant, &row);
            return done("", true);
        }
        let mut steps = self.state.operation_steps(
            tenant,
            &row,
            &Maintenance::new(&self.state, tenant, now),
            now,
        );
        if !self.is_before(15) {
            // The rest is due at the next look.
            steps.truncate(OPERATION_STEPS_MAX);
        }
        for (host, state, text) in &steps {
            if *state == HostRunState::Waiting {
                // A host with too many waiting operations must not stop the policy for all.
                drop(self.queue_run(tenant, host, &row));
            } else {
                let text = check::cut(text, TEXT_MAX_BYTES);
                self.change_run(tenant, host, |run| run.uid == row.meta.uid, (*state, text));
            }
        }
        done("", !steps.is_empty())
    }

    pub(super) fn retry_operation(&mut self, tenant: &Name, name: &Name) -> Decided {
        let row = self.need_operation(tenant, name)?;
        if let ObjectSpec::Operation(operation) = &row.spec
            && let HostAction::Upgrade(image) = operation.action
        {
            self.check_admins_program(tenant, image)?;
        }
        let runs = [HostRunState::Failed, HostRunState::Skipped]
            .into_iter()
            .flat_map(|state| self.state.runs_in(tenant, row.meta.uid, state));
        let hosts: Vec<Name> = runs.map(|(host, _)| host.meta.name.clone()).collect();
        hosts.iter().try_for_each(|host| self.queue_run(tenant, host, &row))?;
        done(format!("tenants/{tenant}/operations/{name}"), !hosts.is_empty())
    }

    pub(super) fn report_host_run(
        &mut self,
        (tenant, host): (&Name, &Name),
        id: Revision,
        state: HostRunState,
        text: &str,
    ) -> Decided {
        let row = self.need_trusted_host(tenant, host)?;
        let Some(run) = row.present_run().filter(|run| run.id == id) else {
            return done("", false);
        };
        let text = check::cut(text, TEXT_MAX_BYTES);
        let is_checked = run.check.is_some() && !PlantedBug::TrustHostReport.is_planted();
        let action = run.action;
        let halt = row.failure_behind(run).map(|failed| {
            format!(
                "it has the last version that worked, but its earlier machine failed: {}",
                failed.text
            )
        });
        let is_meant = |run: &HostRun| run.id == id && run.state == HostRunState::Running;
        match (state, run.watched()) {
            (HostRunState::Waiting, _) | (HostRunState::Running, Some(_)) => {
                return done("", false);
            }
            (HostRunState::Succeeded, None) if is_checked => {
                let (mut runs, reported) =
                    (row.runs.0.clone(), (self.context.time, row.contact.session()));
                for run in runs.iter_mut().filter(|run| run.id == id) {
                    run.check.iter_mut().for_each(|check| check.reported = Some(reported));
                    text.clone_into(&mut run.text);
                }
                if action == HostAction::InstallKubernetes
                    && let Some(obstacle) = self.import_kubernetes(tenant, host)?
                {
                    let text = format!("{text}, but {obstacle}");
                    let failure = (HostRunState::Failed, check::cut(&text, TEXT_MAX_BYTES));
                    return done("", self.change_run(tenant, host, is_meant, failure));
                }
                self.emit(Event::HostRunsChanged {
                    tenant: tenant.clone(),
                    host: host.clone(),
                    runs,
                });
                return done("", true);
            }
            (HostRunState::Succeeded, Some(_))
                if self.state.soaked_run(tenant, host, self.context.time).is_none() =>
            {
                return done("", false);
            }
            _ => {}
        }
        if (action, state) == (HostAction::RemoveKubernetes, HostRunState::Succeeded) {
            self.drop_charts(tenant, host);
        }
        let next = match &halt {
            Some(halt) if state == HostRunState::Succeeded => {
                (HostRunState::Failed, check::cut(halt, TEXT_MAX_BYTES))
            }
            _ => (state, text),
        };
        done("", self.change_run(tenant, host, is_meant, next))
    }
}
