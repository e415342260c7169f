//! Rules and effects of regions, sites and windows.

mod host_config;
mod inheritance;
mod kubernetes;
mod operation;
mod pass;
mod programs;
mod readmission;
mod waiting;

use super::{Decided, Decision, check, check::CheckResult, done, package::in_use};
use crate::{
    Cluster, Event, InfrastructureCommand, Name, Object, ObjectKind, ObjectSpec, RolloutStep,
    WindowScope,
    limits::{ITEMS_MAX, REGION_DEPTH_MAX},
    object::references::Reference,
    rejection::Code,
};
use std::collections::BTreeSet;

impl Decision<'_> {
    pub(super) fn infrastructure_command(&mut self, command: &InfrastructureCommand) -> Decided {
        match command {
            InfrastructureCommand::SetCalendar {
                tenant,
                window,
                name,
                generation,
                zone,
                calendar,
            } => self.set_calendar((tenant, name), (*window, *generation), zone, calendar),
            InfrastructureCommand::UpdateNow { tenant, deployment } => {
                self.hurry_deployment(tenant, deployment)
            }
            InfrastructureCommand::Promote { tenant, deployment, generation, force } => {
                self.promote((tenant, deployment), *generation, *force)
            }
            InfrastructureCommand::AdvanceOperation { tenant, operation } => {
                self.advance_operation(tenant, operation)
            }
            InfrastructureCommand::RetryOperation { tenant, operation } => {
                self.retry_operation(tenant, operation)
            }
            InfrastructureCommand::Report { tenant, host, run, state, text } => {
                self.report_host_run((tenant, host), *run, *state, text)
            }
            InfrastructureCommand::Restart { tenant, deployment, scope, now } => {
                self.begin_restart((tenant, deployment), scope, *now)
            }
            InfrastructureCommand::ConfirmRoutes { tenant, host, revision } => {
                self.confirm_routes(tenant, host, *revision)
            }
            InfrastructureCommand::SetPrograms(programs) => self.set_programs(programs.as_ref()),
            InfrastructureCommand::Pin(request) => self.change_pin(request),
            InfrastructureCommand::RestartJob(key) => self.restart_job(key),
            InfrastructureCommand::RequestReadmission { tenant, host, agent_key } => {
                self.request_readmission((tenant, host), *agent_key)
            }
            InfrastructureCommand::ApproveHost { tenant, host, as_host, site } => {
                self.approve_host((tenant, host), as_host.0.as_ref(), site.0.as_ref())
            }
            InfrastructureCommand::ExpireWaiting { tenant, host } => {
                self.expire_waiting(tenant, host)
            }
            InfrastructureCommand::AcceptExposure { tenant, host } => {
                self.accept_exposure(tenant, host)
            }
            InfrastructureCommand::RetireRepository { tenant, cluster } => {
                self.retire_repository(tenant, cluster)
            }
            InfrastructureCommand::AcceptBackup { tenant, deployment } => {
                self.accept_backup(tenant, deployment)
            }
            InfrastructureCommand::ConfirmRestore => self.confirm_restore(),
            InfrastructureCommand::SetLease { ttl_ms, ended } => {
                let lease = self.state.next_lease(*ttl_ms, *ended, self.context.revision);
                let changed = lease != *self.state.globals.lease;
                if changed {
                    self.emit(Event::LeaseSet { lease });
                }
                done(String::new(), changed)
            }
        }
    }

    /// Stores the times of a window, if it still has this uid and generation.
    fn set_calendar(
        &mut self,
        (tenant, name): (&Name, &Name),
        version: (crate::Uid, u64),
        zone: &str,
        calendar: &crate::Calendar,
    ) -> Decided {
        let row = self.state.objects.get(&(tenant.clone(), ObjectKind::Window, name.clone()));
        let is_current = row.is_some_and(|row| (row.meta.uid, row.meta.generation) == version);
        let is_freeze =
            row.is_some_and(|row| matches!(&row.spec, ObjectSpec::Window(own) if own.freeze));
        if is_current {
            let (window, zone, calendar) = (name.clone(), zone.to_owned(), calendar.clone());
            self.emit(Event::CalendarSet { tenant: tenant.clone(), window, zone, calendar });
            if is_freeze {
                self.review_frozen_schedules(tenant);
            }
            self.review_database_changes(tenant);
        }
        done("", is_current)
    }

    fn hurry_deployment(&mut self, tenant: &Name, name: &Name) -> Decided {
        if self.state.deployment(tenant, name).is_none() {
            return Err(check::unknown(Code::UnknownDeployment, "deployment", name, "deployment"));
        }
        let changed = self.update_now(tenant, name) | self.restart_now(tenant, name);
        done(
            format!("tenants/{tenant}/deployments/{name}"),
            self.end_deferrals(tenant, name) | changed,
        )
    }

    /// Renews the deferred orders of an urgent change, because a session looks only when a job changes.
    pub(super) fn end_deferrals(&mut self, tenant: &Name, name: &Name) -> bool {
        let row = self.state.deployment(tenant, name);
        if !row.is_some_and(|row| row.is_urgent() && self.state.has_idle_probes(tenant, row)) {
            return false;
        }
        let deferred = self.state.jobs_of(tenant, name).filter(|(_, job)| job.deferral().is_some());
        let keys = Vec::from_iter(deferred.take(ITEMS_MAX).map(|(key, _)| key.clone()));
        let changed = !keys.is_empty();
        keys.into_iter().for_each(|key| self.emit(Event::JobRetried { key }));
        changed
    }

    /// Lets the present update of a deployment ignore windows. Returns whether it did not before.
    pub(super) fn update_now(&mut self, tenant: &Name, deployment: &Name) -> bool {
        let Some(row) = self.state.deployment(tenant, deployment) else { return false };
        // A host may still defer a change whose rollout has ended.
        let is_deferred = || {
            !row.is_urgent()
                && self.state.has_idle_probes(tenant, row)
                && self.state.jobs_of(tenant, deployment).any(|(_, job)| job.deferral().is_some())
        };
        let waits = row.rollout.as_ref().map_or_else(is_deferred, |rollout| !*rollout.now);
        if waits {
            let (tenant, deployment, step) =
                (tenant.clone(), deployment.clone(), Box::new(RolloutStep::IgnoreWindows));
            self.emit(Event::RolloutStepped { tenant, deployment, step });
        }
        waits
    }

    /// Follows a change or deletion of a region, site, window or operation. `row` is the resource before or after it.
    pub(super) fn infrastructure_changed(&mut self, tenant: &Name, row: &Object) -> CheckResult {
        let (kind, name) = (row.spec.kind(), &row.meta.name);
        let present = self.state.objects.get(&(tenant.clone(), kind, name.clone())).cloned();
        match (&row.spec, &present) {
            (ObjectSpec::Operation(_), _) => {
                return self.operation_changed(tenant, row, present.as_ref());
            }
            (ObjectSpec::Window(_), Some(Object { spec: ObjectSpec::Window(window), .. })) => {
                return self.check_place(tenant, &window.place);
            }
            (ObjectSpec::Region(_) | ObjectSpec::Site(_), Some(present)) => {
                self.check_region_of(tenant, present)?
            }
            (ObjectSpec::Region(_) | ObjectSpec::Site(_), None) => {
                return self.check_place_unused(tenant, kind, name);
            }
            _ => return Ok(()),
        }
        self.check_configs_below(tenant, kind, name)?;
        if !self.fits(self.state.rows_below(tenant, kind, name)) {
            return self.inherit_in_steps(tenant, kind, name);
        }
        let hosts: Vec<Name> = self.state.hosts_below(tenant, kind, name).cloned().collect();
        self.inherit(tenant, &hosts)
    }

    /// Rejects a missing region, a cycle, and a tree that is too deep.
    fn check_region_of(&self, tenant: &Name, row: &Object) -> CheckResult {
        let is_site = row.spec.kind() == ObjectKind::Site;
        let Some(region) = row.region() else { return Ok(()) };
        let field = if is_site { "spec.region" } else { "spec.parent" };
        if self.state.object(tenant, ObjectKind::Region, region).is_none() {
            return Err(check::unknown(Code::UnknownObject, "region", region, field));
        }
        let depth =
            |row: &Object| self.state.ancestry(tenant, ObjectKind::Region, &row.meta.name).count();
        let has_deep_region = || {
            let mut all = self.state.places_below(tenant, &row.meta.name).into_iter().chain([row]);
            all.any(|own| own.spec.kind() == ObjectKind::Region && depth(own) > REGION_DEPTH_MAX)
        };
        if !is_site && has_deep_region() {
            let message = format!(
                "regions nest at most {REGION_DEPTH_MAX} deep, and none lies inside itself"
            );
            return Err(Code::ObjectField.reject(message).at(field));
        }
        Ok(())
    }

    /// A freeze for a misspelled place would protect nothing.
    fn check_place(&self, tenant: &Name, place: &WindowScope) -> CheckResult {
        let (exists, code, noun, name) = match place {
            WindowScope::Tenant => return Ok(()),
            WindowScope::Region(name) => (
                self.state.object(tenant, ObjectKind::Region, name).is_some(),
                Code::UnknownObject,
                "region",
                name,
            ),
            WindowScope::Site(name) => {
                (self.state.site(tenant, name).is_some(), Code::UnknownObject, "site", name)
            }
            WindowScope::Cluster(name) => {
                (self.state.cluster(tenant, name).is_some(), Code::UnknownCluster, "cluster", name)
            }
            WindowScope::Host(name) => {
                (self.state.host(tenant, name).is_some(), Code::UnknownHost, "host", name)
            }
        };
        if exists { Ok(()) } else { Err(check::unknown(code, noun, name, &format!("spec.{noun}"))) }
    }

    fn check_place_unused(&self, tenant: &Name, kind: ObjectKind, name: &Name) -> CheckResult {
        let is_site = kind == ObjectKind::Site;
        let place = if is_site {
            WindowScope::Site(name.clone())
        } else {
            WindowScope::Region(name.clone())
        };
        let user = self.state.referrers(tenant, Reference::Place(place.clone())).next();
        let user = user.map(|row| format!("{}/{}", row.spec.kind().plural(), row.meta.name));
        let host = self
            .state
            .hosts_at(tenant, name)
            .next()
            .filter(|_| is_site)
            .map(|host| format!("hosts/{host}"));
        host.or(user).map_or(Ok(()), |user| Err(in_use(&place.to_string(), &user).at("resource")))
    }

    /// Gives hosts and their clusters the labels of their sites.
    pub(super) fn inherit(&mut self, tenant: &Name, hosts: &[Name]) -> CheckResult {
        if self.is_before(13) {
            return Ok(());
        }
        let mut clusters = BTreeSet::new();
        for host in hosts {
            self.inherit_from_site(tenant, host);
            clusters.extend(self.state.cluster_of(tenant, host).cloned());
        }
        clusters.iter().try_for_each(|cluster| self.follow_sites(tenant, cluster))
    }

    /// Lets a cluster and its deployments follow a change of its sites.
    pub(super) fn follow_sites(&mut self, tenant: &Name, cluster: &Name) -> CheckResult {
        let before: Option<Cluster> = self.state.cluster(tenant, cluster).cloned();
        if self.inherit_from_sites(tenant, cluster) {
            self.cluster_relabelled(tenant, cluster, before)
        } else {
            Ok(())
        }
    }

    /// Returns whether the inherited labels of a cluster have changed.
    pub(super) fn inherit_from_sites(&mut self, tenant: &Name, cluster: &Name) -> bool {
        let Some(row) = self.state.cluster(tenant, cluster) else { return false };
        let labels = self.state.labels_of_sites(tenant, row);
        let changed = labels != *row.inherited;
        if changed {
            self.emit(Event::ClusterInherits {
                tenant: tenant.clone(),
                cluster: cluster.clone(),
                labels,
            });
        }
        changed
    }
}
