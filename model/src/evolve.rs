//! `evolve`: the only writer of state. It never fails: an event about a missing row has no effect.
//!
//! One match, a few lines per variant; longer bodies are in `evolve/<nouns>.rs`.

mod access;
mod approval;
mod deletion;
mod deployment;
mod fleet;
mod forward;
mod job;
mod labels;
mod node;
mod object;
mod people;
mod pin;
mod ports;
mod restart;
mod rollout;
mod steps;

use crate::{Content, Context, Event, Image, Meta, Object, ObjectKind, State};
use std::sync::Arc;

pub(crate) use deployment::{runs_otherwise, workload_fields};
pub(crate) use fleet::deleting_text;
pub(crate) use labels::{started, started_task};

/// Applies an event.
#[expect(clippy::too_many_lines, reason = "one match over all events, a few lines per variant")]
pub fn evolve(state: &mut State, context: &Context, event: &Event) {
    let mut write = StateWriter { state, context };
    match event {
        Event::TenantApplied { written, display_name } => {
            write.tenant_applied(written, display_name);
        }
        Event::TenantRemoved { tenant } => write.tenant_removed(tenant),
        Event::HostApplied { tenant, written, site, zone } => {
            write.relabel_host((tenant, &written.name), |write| {
                write.host_applied(tenant, written, site.as_ref(), zone.as_ref());
            });
        }
        Event::HostCordoned { tenant, host, cordoned, drain, with_data } => {
            write.change_host(tenant, host, |row| {
                (row.cordoned, row.draining.0, row.sends_data.0) =
                    (*cordoned, **drain, **with_data);
            });
        }
        Event::MoveStored { tenant, stored } => {
            write.replace_move(tenant, [&stored.from, &stored.to], stored.id, Some(stored));
        }
        Event::MoveEnded { tenant, hosts, id } => {
            write.replace_move(tenant, hosts.each_ref(), *id, None)
        }
        Event::JobDataMoved { key, host } => write.job_data_moved(key, host),
        Event::HostDeclaredLost { tenant, host, lost } => {
            write.change_host(tenant, host, |row| row.declared_lost = *lost);
        }
        Event::HostReplaced { tenant, host, replaced } => {
            write.host_replaced(tenant, host, replaced)
        }
        Event::HostDistrusted { tenant, host, reason } => {
            write.host_distrusted(tenant, host, reason);
        }
        Event::HostConnected { tenant, host, node, session, profile } => {
            write.host_connected(tenant, host, (*node, *session), profile.as_deref());
        }
        Event::HostEnrolled { tenant, host, agent_key, machine, issued_at, token } => {
            write.host_enrolled(tenant, host, (*agent_key, token), (machine.0, issued_at.0));
        }
        Event::TheftsStored { tenant, thefts } => {
            write.change_tenant(tenant, |row| row.thefts.0 = Some(thefts.clone()));
        }
        Event::HostLost { tenant, host } => write.host_lost(tenant, host),
        Event::ReadmissionStored { tenant, host, readmission } => {
            write.change_host(tenant, host, |row| row.readmission.0 = Some(*readmission));
        }
        Event::HostDataReported { tenant, host } => {
            let restored_at = *write.state.globals.restored_at;
            write.change_host(tenant, host, |row| row.reported_for.0 = restored_at)
        }
        Event::JobAdopted { key, host, assignment } => write.job_adopted(key, host, *assignment),
        Event::NewerJobsNoted { tenant, host, jobs } => {
            write.change_host(tenant, host, |row| row.newer_jobs.0.clone_from(jobs));
        }
        Event::NewerJobReleased { key, host } => write.newer_job_released(key, host),
        Event::Redeployed { tenant, deployment } => write.redeployed(tenant, deployment),
        Event::HostWaited { tenant, host, waited_ms } => {
            write.change_host(tenant, host, |row| row.waited_ms.0 = *waited_ms);
        }
        Event::HostReported { tenant, host, profile } => {
            write.change_host_profile(tenant, host, |_| {}, Some(profile));
        }
        Event::HostGraceEnded { tenant, host } => {
            write.change_host(tenant, host, |row| row.replaceable = true);
        }
        Event::HostRemoved { tenant, host, tombstone } => {
            write.host_removed(tenant, host, *tombstone);
        }
        Event::ClusterApplied { tenant, written, spec } => {
            write.relabel_cluster((tenant, &written.name), |write| {
                write.cluster_applied(tenant, written, spec);
            });
        }
        Event::ClusterRemoved { tenant, cluster } => {
            write.state.put_cluster((tenant.clone(), cluster.clone()), None);
        }
        Event::ImageRegistered { tenant, uid, digest, size_bytes, application, parts } => {
            let known = write.state.images.get(&(tenant.clone(), *digest));
            let new = || Meta::new(application.name.clone(), *uid, write.context);
            let is_rescanned =
                known.is_some_and(|known| known.parts.placeholders != parts.placeholders);
            let is_current = !write.is_before(17);
            let row = Image {
                meta: known.map_or_else(new, |known| known.meta.clone()),
                digest: *digest,
                size_bytes: *size_bytes,
                application: application.as_ref().clone(),
                parts: parts.clone(),
                may_expire: known.map_or(is_current.into(), |known| known.may_expire),
            };
            write.state.put_image((tenant.clone(), *digest), Some(Arc::new(row)));
            if is_rescanned {
                write.keep_empty_values(Some(tenant));
            }
        }
        Event::ImageRemoved { tenant, digest } => {
            write.state.put_image((tenant.clone(), *digest), None);
        }
        Event::PackageStored { tenant, written, version, applications, catalog } => {
            write.package_stored(tenant, written, version, applications, catalog);
        }
        Event::PackageRemoved { tenant, package, version } => {
            let at = (tenant.clone(), package.clone(), version.clone());
            write.state.packages.remove(&at);
        }
        Event::PackageExpirySet { tenant, package, version, expiry } => {
            write.set_expiry((tenant.clone(), package.clone(), version.clone()), *expiry);
        }
        Event::DeploymentApplied { tenant, written, spec } => {
            write.set_expiry_of_deployed(tenant, spec);
            write.deployment_applied(tenant, written, spec);
        }
        Event::DeploymentLinked { tenant, deployment, links } => {
            write.change_deployment(tenant, deployment, |row| row.links.0.clone_from(links));
        }
        Event::DeploymentExplained { tenant, deployment, reason } => {
            write.annotate(tenant, deployment, |note| note.reason.clone_from(reason));
        }
        Event::DeploymentRolledBack { tenant, deployment, is_accepted } => {
            write.rolled_back(tenant, deployment, *is_accepted);
        }
        Event::RollbackNoted { tenant, deployment, since } => {
            write.rollback_noted(tenant, deployment, *since);
        }
        Event::DataReturns { tenant, deployment } => {
            write.change_deployment(tenant, deployment, |row| {
                row.rollout.iter_mut().for_each(|rollout| rollout.returns_data.0 = true);
            });
        }
        Event::CanarySet { tenant, deployment, clusters } => {
            write.canary_set(tenant, deployment, clusters);
        }
        Event::RestoreConfirmed => write.state.globals.unconfirmed_restore = Default::default(),
        Event::LeaseSet { lease } => write.state.globals.lease.0 = *lease,
        Event::HostProgramsSet { programs } => {
            write.state.globals.host_programs.0 = programs.clone().map(Box::new)
        }
        Event::ExtensionSourceSet { tenant } => {
            write.state.globals.extension_source.0.clone_from(tenant)
        }
        Event::DeploymentGraceEnded { tenant, deployment } => {
            write.change_deployment(tenant, deployment, |row| row.in_progress = false);
            write.mark_deployment_clusters(tenant, deployment);
        }
        Event::DeploymentSummarised { tenant, deployment, summary } => {
            write.deployment_summarised(tenant, deployment, summary);
        }
        Event::DeploymentTargetless { tenant, deployment, targetless } => {
            let since = targetless.then_some(write.context.time);
            write.change_deployment(tenant, deployment, |row| row.targetless_since = since);
        }
        Event::DeploymentRemoved { tenant, deployment } => {
            let at = (tenant.clone(), deployment.clone());
            write.state.frozen.remove(&at);
            write.state.put_deployment(at, None);
        }
        Event::DeploymentClusterTargeted {
            tenant,
            deployment,
            cluster,
            targeted,
            num_partitions,
        } => {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            write.deployment_cluster_targeted(at, *targeted, num_partitions);
        }
        Event::DeploymentClusterSummarised { tenant, deployment, cluster, summary } => {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            write.change_part(at, |part| {
                (part.state, part.counts) = (summary.state, summary.counts);
                part.status.sum_up(summary, context.time);
            });
        }
        Event::DeploymentClusterRemoved { tenant, deployment, cluster } => {
            write.deployment_cluster_removed((tenant.clone(), deployment.clone(), cluster.clone()));
        }
        Event::JobCreated { key, uid } => write.job_created(key, *uid),
        Event::JobUpdated { key, revived } => write.job_updated(key, *revived),
        Event::StandbyEnded { key } => write.standby_ended(key),
        Event::JobRetired { key } => write.job_retired(key),
        Event::PlacementRetired { key, assignment, why: _ } => {
            let revision = write.context.revision;
            write.change_placement(key, *assignment, |placement| {
                placement.scheduled.active = false;
                placement.scheduled.revision = revision;
            });
        }
        Event::PlacementRemoved { key, assignment, why: _ } => {
            write.placement_removed(key, *assignment);
        }
        Event::JobRemoved { key } => write.state.put_job(key, None),
        Event::JobAssigned { key, host } => write.job_assigned(key, host),
        Event::JobExplained { key, text } => write.job_explained(key, text),
        Event::JobReported { key, assignment, current } => {
            write.job_reported(key, *assignment, current)
        }
        Event::ChartEnds { key, assignment, ending } => write.chart_ends(key, *assignment, *ending),
        Event::ClusterKeepsReleases { tenant, cluster } => write.keep_releases(tenant, cluster),
        Event::JobStable { key, assignment } => {
            write.change_placement(key, *assignment, |placement| {
                if let Some(current) = &mut placement.current {
                    current.stable = true;
                }
            });
        }
        Event::JobDeadlineChanged { key } => write.change_job(key, |_| {}),
        Event::JobStalled { key } => write.job_stalled(key),
        Event::JobDeadlineRenewed { key } => write.job_deadline_renewed(key),
        Event::ClusterIsSlow { tenant, deployment, cluster } => {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            write.change_part(at, |part| part.slow.0 = true);
        }
        Event::JobExecuted { key, host, command } => write.job_executed(key, host, command),
        Event::PortForwarded { tenant, host, to, job } => {
            write.port_forwarded(tenant, host, to, job.as_deref())
        }
        Event::JobRetried { key } => write.job_retried(key),
        Event::JobPortsChanged { key, assignment } => write.job_ports_changed(key, *assignment),
        Event::RolloutStepped { tenant, deployment, step } => {
            write.rollout_stepped(tenant, deployment, step);
        }
        Event::LabelsNoted { tenant, deployment, cluster, note } => {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            write.change_part(at, |part| part.label_note.0.clone_from(note));
        }
        Event::EntriesPinned { tenant, deployment, cluster, pinned } => {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            write.change_part(at, |part| part.pinned.0.clone_from(pinned));
        }
        Event::ValuesPinned { tenant, deployment, cluster, pinned } => {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            write.change_part(at, |part| part.kept_labels.pinned.0.clone_from(pinned));
        }
        Event::ValuesFailed { tenant, deployment, cluster, failed } => {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            write.change_part(at, |part| part.kept_labels.failed.0.clone_from(failed));
        }
        Event::DeploymentRelabelled { tenant, deployment } => {
            write.deployment_relabelled(tenant, deployment);
        }
        Event::RestartStepped { tenant, deployment, step } => {
            write.restart_stepped(tenant, deployment, step);
        }
        Event::PinChanged { tenant, deployment, cluster, change } => {
            write.pin_changed(&(tenant.clone(), deployment.clone(), cluster.clone()), change);
        }
        Event::JobRestarted { key, id } => write.job_restarted(key, *id),
        Event::RoutesConfirmed { tenant, host, revision, released } => {
            write.routes_confirmed((tenant, host), *revision, released);
        }
        Event::ObjectApplied { tenant, written, spec } => {
            write.object_applied(tenant, written, spec)
        }
        Event::CalendarSet { tenant, window, zone, calendar } => {
            let at = (tenant.clone(), ObjectKind::Window, window.clone());
            let Some(mut row) = write.state.objects.get(&at).cloned() else { return };
            row.calendars.insert(zone.clone(), calendar.clone());
            write.state.objects.put(at, row);
        }
        Event::HostInherits { tenant, host, labels } => write.host_inherits(tenant, host, labels),
        Event::HostRunsChanged { tenant, host, runs } => {
            write.change_host(tenant, host, |row| row.runs.0.clone_from(runs))
        }
        Event::ClusterInherits { tenant, cluster, labels } => {
            write.cluster_inherits(tenant, cluster, labels);
        }
        Event::SecretValuesKept { tenant, name, previous } => {
            let at = (tenant.clone(), ObjectKind::Secret, name.clone());
            let Some(row) = write.state.objects.get(&at).cloned() else { return };
            write.state.objects.put(at, Object { previous: previous.clone().into(), ..row });
        }
        Event::VolumeStored { key, volume } => {
            write.state.put_volume(key.clone(), Some(Arc::new(volume.clone())));
        }
        Event::TaskStored { key, target } => write.state.put_task(key, Some(target.clone().into())),
        Event::TaskRemoved { key } => write.state.put_task(key, None),
        Event::TaskRunStored { key, number, run } => {
            write.state.put_task_run(key, *number, Some(run.clone().into()))
        }
        Event::TaskRunRemoved { key, number } => write.state.put_task_run(key, *number, None),
        Event::DatabaseStepped { tenant, database, rollout } => {
            write.database_stepped(tenant, database, rollout.clone())
        }
        Event::TaskControlled { tenant, owner, control } => {
            let Some(mut row) = write.state.task_owner(tenant, owner).cloned() else { return };
            row.control.0.clone_from(control);
            row.meta.touch(write.context);
            write.state.objects.put((tenant.clone(), row.spec.kind(), owner.name().clone()), row);
        }
        Event::AlertStored { key, alert } => write.state.put_alert(key, alert.as_deref()),
        Event::DeliveryStored { tenant, notifier, delivery } => {
            write.state.deliveries.put((tenant.clone(), notifier.clone()), *delivery.clone());
        }
        Event::SyncStored { tenant, source, sync, text: _ } => {
            write.state.syncs.put((tenant.clone(), source.clone()), *sync.clone());
        }
        Event::BackupStored { key, record: Some(record) } => {
            write.state.backups.put(key.clone(), *record.clone());
        }
        Event::BackupStored { key, record: None } => drop(write.state.backups.remove(key)),
        Event::VolumeRemoved { key } => write.state.put_volume(key.clone(), None),
        Event::DeploymentDeletesVolumes { tenant, deployment } => {
            write.deployment_deletes_volumes(tenant, deployment);
        }
        Event::JobHeld { key, held } => write.change_job(key, |job| job.held.0.clone_from(held)),
        Event::ObjectRemoved { tenant, kind, name } => {
            write.state.remove_object(&(tenant.clone(), *kind, name.clone()));
        }
        Event::ReleaseStored { key, release } => {
            write.state.releases.put(key.clone(), release.as_ref().clone())
        }
        Event::RunStored { key, run } => write.state.put_run(key.clone(), Some(run.clone().into())),
        Event::DeploymentFlagged { tenant, deployment, text } => {
            write.deployment_flagged(tenant, deployment, text.as_deref())
        }
        Event::ContentPut { tenant, repository, name, value } => {
            let is_chosen = write.state.is_admins_repository(repository).into();
            let row = Content { since: write.context.time, value: value.clone(), is_chosen };
            let at = (tenant.clone(), repository.clone(), name.clone());
            write.state.put_content(at, Some(Arc::new(row)));
        }
        Event::ContentRemoved { tenant, repository, name } => {
            write.state.put_content((tenant.clone(), repository.clone(), name.clone()), None);
        }
        Event::RoleBound { operator, scope, role, more_roles, created, limit } => {
            write.role_bound((operator, scope), (*role, more_roles, limit), None, *created);
        }
        Event::RoleUnbound { operator, scope } => {
            write.state.put_binding((operator.clone(), scope.clone()), None);
        }
        Event::People(event) => write.people_changed(event),
        Event::Work(event) => write.work_changed(event),
        Event::TokenCreated { id, uid, kind, secret_hash, expires_at, uses } => {
            write.token_created((id, *uid), kind, secret_hash, (*expires_at, *uses));
        }
        Event::TokenUsed { id } => write.token_used(id),
        Event::TokenRevoked { id } => {
            write.state.tokens.remove(id);
        }
        Event::NodeApplied { id, created, peer_addr, client_addr, feature_level_max } => {
            write.change_node(*id, *created, |node| {
                node.peer_addr.clone_from(peer_addr);
                node.client_addr.clone_from(client_addr);
                node.feature_level_max = *feature_level_max;
                node.alive = true;
            });
        }
        Event::NodeMarked { id, alive } => write.change_node(*id, None, |node| node.alive = *alive),
        Event::NodeRemoved { id } => {
            write.state.nodes.remove(id);
            write.remember_removed(*id);
        }
        Event::FeatureLevelRaised { level } => write.level_raised(*level),
        Event::DeletionRequested { key, force } => write.deletion_requested(key, *force),
        Event::DeletionWaits { key, waiting_on } => write.deletion_waits(key, waiting_on),
    }
}

/// The state with the context of the command that changes it.
pub(crate) struct StateWriter<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) context: &'a Context,
}

impl StateWriter<'_> {
    fn is_before(&self, level: u32) -> bool {
        self.context.is_before(level)
    }
}
