//! Begins and cancels restores of volumes, and replaces dead machines.

use crate::service::{ResourceApi, WriteOptions};
use api::{
    convert::{self, restore},
    reason::bad_field,
    v1,
};
use model::{
    BackupKey, Command, Key, Name, Rejection, RestoreCommand, RestoreOptions, State, VolumeCommand,
};
use node_core::{access::AuthorizedCall, grpc_status::rejected, rows::name_in};
use std::collections::BTreeSet;
use tonic::Status;

fn command_of(own: RestoreCommand) -> Command {
    Command::Volume(Box::new(VolumeCommand::Restore(Box::new(own))))
}

/// The host of a restore that names none: that of a pending one, of the current copies, or the cluster's only one.
fn usual_host(
    state: &State,
    tenant: &Name,
    deployment: &Name,
    cluster: &Name,
) -> Result<Name, Rejection> {
    let pending = state.restores_in(tenant, deployment, cluster);
    let mut hosts: BTreeSet<&Name> = pending.iter().map(|set| &set.key.host).collect();
    let Some(row) = state.cluster(tenant, cluster) else {
        return Err(node_core::rows::unknown(&Key::Cluster(tenant.clone(), cluster.clone())));
    };
    if hosts.is_empty() {
        hosts.extend(row.spec.members.iter().filter(|host| {
            let (deployment, cluster) = (deployment.clone(), cluster.clone());
            let key =
                BackupKey { tenant: tenant.clone(), deployment, cluster, host: (*host).clone() };
            state.data_to_back_up(&key).next().is_some()
        }));
        // The other members wait for the data of a host that will not return.
        let is_there =
            |host: &&Name| state.host(tenant, host).is_some_and(|row| !row.declared_lost);
        if hosts.is_empty() || !hosts.iter().any(is_there) && row.spec.members.len() > hosts.len() {
            hosts = row.spec.members.iter().filter(|host| !hosts.contains(host)).collect();
        }
    }
    match Vec::from_iter(hosts)[..] {
        [only] => Ok(only.clone()),
        ref others => {
            let names: Vec<&str> = others.iter().take(8).map(|host| host.as_str()).collect();
            let message = match names.join(", ") {
                names if names.is_empty() => format!("cluster {cluster} has no host"),
                names => format!("the data could go to each of the hosts {names}"),
            };
            Err(bad_field("host", message, "name a host of the cluster with --host"))
        }
    }
}

impl ResourceApi {
    pub(in crate::service) async fn restore_volumes(
        &self,
        call: &AuthorizedCall<v1::RestoreVolumesRequest>,
    ) -> Result<v1::VolumesRestore, Status> {
        let asked = &call.request;
        let named = api::resource::parse("resource", &asked.resource).map_err(rejected)?;
        let Key::Deployment(tenant, deployment) = named else {
            let remedy = "write tenants/TENANT/deployments/NAME";
            return Err(rejected(bad_field(
                "resource",
                "resource does not name a deployment",
                remedy,
            )));
        };
        if asked.cancel && !asked.backup.is_empty() {
            return Err(rejected(bad_field(
                "backup",
                "cancel begins no restore",
                "leave out backup or cancel",
            )));
        }
        let cluster = name_in("cluster", &asked.cluster)?;
        self.context.linearize(call.deadline).await?;
        let (mut state, _) = self.context.fork();
        let host = match asked.host.as_str() {
            "" => usual_host(&state, &tenant, &deployment, &cluster).map_err(rejected)?,
            host => name_in("host", host)?,
        };
        let key = BackupKey { tenant, deployment, cluster, host };
        let command = command_of(if asked.cancel {
            RestoreCommand::Cancel(key.clone())
        } else {
            let backup = Some(asked.backup.clone()).filter(|id| !id.is_empty());
            let from =
                (!asked.from.is_empty()).then(|| name_in("from", &asked.from)).transpose()?;
            let from = from.filter(|name| *name != key.deployment);
            let options =
                RestoreOptions { from, uses_dump: asked.dump, ..Default::default() }.into();
            let allow_newer = asked.allow_newer;
            RestoreCommand::Begin { key: key.clone(), backup, allow_newer, options }
        });
        if !asked.cancel {
            self.context.try_on(&mut state, call.caller.clone(), &command, &Default::default());
        }
        let options =
            WriteOptions { validate_only: asked.validate_only, request_id: &asked.request_id };
        let outcome = self.changed(call, Ok(command), options).await?.into_inner();
        // The forecast knows no restores, and would name the data as left behind.
        let mut outcome = v1::Outcome { forecast: None, ..outcome };
        let set = state.restore_at(&key);
        let mut volumes = set.iter().flat_map(|set| &set.volumes).filter(|_| !asked.cancel);
        outcome.warnings.extend(volumes.find_map(|volume| newer_copy(&state, volume)));
        let source = set.as_ref().map(|set| &set.restore.source);
        Ok(v1::VolumesRestore {
            outcome: Some(outcome),
            host: key.host.to_string(),
            volumes: set.iter().flat_map(|set| &set.volumes).map(ToString::to_string).collect(),
            backup: source.map(|own| own.id.clone()).unwrap_or_default(),
            taken_at: source.and_then(|own| convert::time_to_proto(own.time?)),
        })
    }

    pub(in crate::service) async fn replace_host(
        &self,
        call: &AuthorizedCall<v1::ReplaceHostRequest>,
    ) -> Result<v1::HostReplacement, Status> {
        let asked = &call.request;
        let request = restore::replace_from_proto(asked).map_err(rejected)?;
        self.context.linearize(call.deadline).await?;
        let (before, _) = self.context.fork();
        let command = command_of(RestoreCommand::ReplaceHost(request.clone()));
        let keeps_name = before.waiting_spare(&request).is_some();
        let request =
            model::ReplaceHost { spare: request.spare.filter(|_| !keeps_name), ..request };
        check_root(&before, &request).map_err(rejected)?;
        let command = convert::command::at_revision(command, asked.at_revision);
        let options =
            WriteOptions { validate_only: asked.validate_only, request_id: &asked.request_id };
        let mut outcome = self.changed(call, Ok(command), options).await?.into_inner();
        outcome.forecast = None;
        let (tenant, host) = (&request.tenant, &request.host);
        let old = before.host(tenant, host);
        let needed = |is_managed| {
            old.map(|old| unconfigured(&before, tenant, old, is_managed)).unwrap_or_default()
        };
        let spare = request.spare.as_ref().and_then(|spare| before.host(tenant, spare));
        outcome.warnings.extend(spare.and_then(|spare| {
            lacks_permissions(&asked.resource, host, spare, &needed(spare.is_managed()))
        }));
        // The machine of a new install line consents if the old one did.
        let allow = Vec::from_iter(needed(true).iter().map(ToString::to_string));
        let grants = Vec::from_iter(allow.iter().filter(|text| *text != "managed").cloned());
        if keeps_name && !grants.is_empty() {
            outcome.warnings.push(v1::Warning {
                resource: asked.resource.clone(),
                code: "SPARE_ALLOWS_LESS".to_owned(),
                message: format!(
                    "the old machine allowed {}: the new one gets permissions only from its image and its host's configuration",
                    grants.join(", ")
                ),
            });
        }
        let volumes = before.replacement(&request).unwrap_or_default();
        outcome
            .warnings
            .extend(volumes.iter().find_map(|own| in_folder(&before, &asked.resource, own)));
        outcome.warnings.extend(claims_of_charts(&before, &asked.resource, (tenant, host)));
        Ok(v1::HostReplacement {
            outcome: Some(outcome),
            volumes: volumes.iter().map(restore::replaced_to_proto).collect(),
            host_paths: before
                .unprotected_on(tenant, host)
                .iter()
                .map(ToString::to_string)
                .collect(),
            allow,
            keeps_name: keeps_name.then_some(true),
            ..super::successor::commands(&before, &request, keeps_name)
        })
    }
}

/// Warns that the data of a host's charts is in no backup, if its agent has reported no claims.
fn claims_of_charts(
    state: &State,
    resource: &str,
    (tenant, host): (&model::Name, &model::Name),
) -> Option<v1::Warning> {
    let mut jobs = state.jobs_on(tenant, host).take_while(|_| !state.reports_claims(tenant, host));
    let (key, _) = jobs.find(|(_, job)| job.workload.driver == model::DriverKind::Helm)?;
    Some(v1::Warning {
        resource: resource.to_owned(),
        code: "CLAIMS_NOT_RESTORED".to_owned(),
        message: format!(
            "before 0.18 no backup has the volume claims of charts, such as {}: on a new Kubernetes cluster they start empty",
            key.deployment
        ),
    })
}

/// Warns of the copy that a job has left behind, which has all that was written after the last backup.
fn newer_copy(state: &State, volume: &model::VolumeKey) -> Option<v1::Warning> {
    let loss =
        state.volumes.get(volume)?.loss.as_deref().filter(|loss| loss.host != volume.host)?;
    let left = model::VolumeKey { host: loss.host.clone(), ..volume.clone() };
    state.host(&left.tenant, &left.host).filter(|row| row.state != model::HostState::Untrusted)?;
    state.volumes.get(&left).filter(|copy| !copy.is_lost() && !copy.deleting)?;
    Some(v1::Warning {
        resource: format!("tenants/{}/volumes/{volume}", volume.tenant),
        code: "NEWER_COPY".to_owned(),
        message: format!(
            "host {0} has a copy of {volume} that may be newer than the backup: `muster volume export {volume} --host {0}` reads it",
            left.host
        ),
    })
}

/// Warns of a backup in a folder, which may have died with the machine.
fn in_folder(state: &State, resource: &str, volume: &model::ReplacedVolume) -> Option<v1::Warning> {
    let key = (volume.fate == model::VolumeFate::Restored).then_some(&volume.key)?;
    let folder = &state.backup_policy_of(&key.tenant, &key.deployment)?.1.repository;
    folder.starts_with('/').then(|| v1::Warning {
        resource: resource.to_owned(),
        code: "LOCAL_REPOSITORY".to_owned(),
        message: format!(
            "the backups are in the folder {folder} of the old machine: the new one needs that disk or share at the same path"
        ),
    })
}

/// The permissions of an old machine that no configuration gives its successor.
fn unconfigured(
    state: &State,
    tenant: &Name,
    old: &model::Host,
    is_managed: bool,
) -> Vec<model::Grant> {
    let configured = state.configured_grants(tenant, old);
    let all = restore::permissions(old);
    let all = all.iter().filter_map(|text| text.parse::<model::Grant>().ok());
    all.filter(|grant| !is_managed || !configured.iter().any(|given| given.includes(grant)))
        .collect()
}

/// Rejects a spare on which the old machine's executables would wait for root.
fn check_root(state: &State, request: &model::ReplaceHost) -> Result<(), Rejection> {
    let (tenant, root) = (&request.tenant, model::Grant::Root);
    let is_configured = (state.host(tenant, &request.host))
        .is_some_and(|old| state.configured_grants(tenant, old).contains(&root));
    let spare = request.spare.as_ref().and_then(|spare| state.host(tenant, spare));
    let spare =
        spare.filter(|spare| !(spare.has_grant(&root) || spare.is_managed() && is_configured));
    let Some((spare, user)) = spare.zip(state.root_user_on(tenant, &request.host)) else {
        return Ok(());
    };
    let command = if spare.is_managed() {
        format!("`muster host allow root --host {}`", request.host)
    } else {
        "`touch /var/lib/muster-agent/allow-root && systemctl restart muster-agent` on the spare"
            .to_owned()
    };
    Err(bad_field(
        "spare",
        format!("{user} runs as root, which host {} does not allow", spare.meta.name),
        format!("run {command}, and repeat this command"),
    ))
}

/// Warns of a spare that allows containers less than the old machine did.
fn lacks_permissions(
    resource: &str,
    host: &Name,
    spare: &model::Host,
    needed: &[model::Grant],
) -> Option<v1::Warning> {
    let missing = needed.iter().filter(|grant| !spare.has_grant(grant));
    let words = Vec::from_iter(missing.map(model::Grant::shell_word)).join(" ");
    let remedy = if spare.is_managed() {
        format!("`muster host allow {words} --host {host}`")
    } else {
        format!("`muster agent allow {words}` there, and restart its agent")
    };
    (!words.is_empty()).then(|| v1::Warning {
        resource: resource.to_owned(),
        code: "SPARE_ALLOWS_LESS".to_owned(),
        message: format!(
            "host {} allows less than the old machine, so jobs or restores may wait: run {remedy}",
            spare.meta.name
        ),
    })
}
