//! Lists backups and rehearsals, and passes the requests of operators on to hosts.

use super::{
    tenant_of,
    volumes::{Volumes, end_of_input},
};
use crate::changes::rehearsals::{self, Site};
use api::{
    convert::{backup::copy_to_backup, rehearsal::kind_to_proto, rejection},
    reason::bad_field,
    v1::{self, backups_server::Backups as Service, volume_task::Action},
};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, stream};
use model::{
    BackupCommand, BackupKey, BackupRecord, Command, Contact, Key, Name, RehearsalKind, Rejection,
    State, VolumeCommand, rejection::Code,
};
use node_core::{
    access::AuthorizedCall,
    consistency::ReadRequest,
    grpc_status::rejected,
    page::{Page, PageRequest},
    rows::name_in,
};
use node_fleet::FleetView;
use std::cmp::Reverse;
use tonic::{Request, Response, Status};

/// Requests that wait for the log at a time. It puts them into one entry.
const REQUESTS_AT_ONCE: usize = 128;
const HISTORY_MAX: usize = 1_000;
/// The hosts in a page of rehearsals with their output.
const OUTPUTS_MAX: i32 = 50;

type Call = AuthorizedCall<v1::BackupsRequest>;
type Requested = Result<Response<v1::BackupsRequested>, Status>;

/// The service. Like volumes, repositories are reached through agents.
pub(crate) struct Backups(pub(crate) Volumes);

#[tonic::async_trait]
impl Service for Backups {
    async fn list(
        &self,
        request: Request<v1::ListBackupsRequest>,
    ) -> Result<Response<v1::ListBackupsResponse>, Status> {
        let resources = &self.0.0;
        let call = resources.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let name = |field, text: &Option<String>| {
            text.as_deref().map(|text| name_in(field, text)).transpose()
        };
        let (deployment, cluster) =
            (name("deployment", &asked.deployment)?, name("cluster", &asked.cluster)?);
        let host = name("host", &asked.host)?;
        let filter = format!("backups {} {deployment:?} {cluster:?} {host:?}", asked.tenant);
        let wanted = PageRequest { size: asked.page_size, token: &asked.page_token, filter };
        let (tenant, now) =
            (asked.tenant.clone(), asked.at.is_empty().then(|| resources.context.clock.now()));
        let page =
            resources.list_in_fleet(&call, wanted, asked.consistency()?, move |state, after| {
                let tenant = tenant_of(state, &tenant)?;
                let Some(row) = state.tenants.get(&tenant) else {
                    return Ok(Box::new(std::iter::empty()));
                };
                let now = now.map_or(state.globals.time, |now| state.time_at(now));
                let rows = FleetView::new(state, &row.meta.name, now).backups(
                    deployment.as_ref(),
                    cluster.as_ref(),
                    &|key| {
                        is_at(key, cluster.as_ref(), host.as_ref())
                            && !matches!(after, Some(Key::Backup(last)) if key <= last)
                    },
                );
                Ok(Box::new(rows.map(|(key, entry)| (Key::Backup(key), entry))))
            });
        let Page { rows: backups, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListBackupsResponse { backups, next_page_token, revision }))
    }

    async fn run(&self, request: Request<v1::BackupsRequest>) -> Requested {
        let call = self.0.0.context.granted_in_tenant(request).await?;
        self.request(&call, self.keys(&call, Scope::Targets).await?, BackupCommand::Run).await
    }

    async fn verify(&self, request: Request<v1::BackupsRequest>) -> Requested {
        let call = self.0.0.context.granted_in_tenant(request).await?;
        let (id, mut keys) = (call.request.id.clone(), self.keys(&call, Scope::Targets).await?);
        if !id.is_empty() {
            // Only its own host has a copy from before an update.
            let owner = self.0.0.context.ledger.read(|state| {
                let has = |record: &model::BackupRecord| record.update.find(&id).is_some();
                keys.iter().find(|key| state.backups.get(*key).is_some_and(has)).cloned()
            });
            keys = vec![owner.map_or_else(|| self.reader(keys), Ok)?];
        }
        self.request(&call, keys, BackupCommand::Verify { id }).await
    }

    async fn rehearse_backup(
        &self,
        request: Request<v1::BackupsRequest>,
    ) -> Result<Response<v1::RehearsalsRequested>, Status> {
        let context = &self.0.0.context;
        let call = context.granted_in_tenant(request).await?;
        if !call.request.id.is_empty() {
            let message = "a drill restores the newest backup";
            return Err(rejected(bad_field("id", message, "leave out the id")));
        }
        let (keys, (state, _)) = (self.keys(&call, Scope::Targets).await?, context.fork());
        let is_small = super::is_small(&state);
        let find = move || {
            Vec::from_iter(keys.into_iter().map(|key| {
                let obstacle = state.rehearsal_obstacle(&key, RehearsalKind::Restore);
                Site::new(key, None, obstacle)
            }))
        };
        let sites = self.0.0.walk(&call, is_small, find).await?;
        Box::pin(rehearsals::request(context, &call, sites)).await.map(Response::new)
    }

    async fn list_rehearsals(
        &self,
        request: Request<v1::ListRehearsalsRequest>,
    ) -> Result<Response<v1::ListRehearsalsResponse>, Status> {
        let resources = &self.0.0;
        let call = resources.context.granted_in_tenant(request).await?;
        let asked = &call.request;
        let name = |field, text: Option<&str>| text.map(|text| name_in(field, text)).transpose();
        let deployment = name("deployment", asked.deployment.as_deref())?;
        let cluster = name("cluster", asked.cluster.as_deref())?;
        let (tenant, only, with_output) = (asked.tenant.clone(), asked.kind, asked.with_output);
        let filter = format!("rehearsals {tenant} {deployment:?} {cluster:?} {only}");
        let size = if with_output { asked.page_size.min(OUTPUTS_MAX) } else { asked.page_size };
        let wanted = PageRequest { size, token: &asked.page_token, filter };
        let page =
            resources.list_in_fleet(&call, wanted, asked.consistency()?, move |state, after| {
                let Some(row) = state.tenants.get(&tenant_of(state, &tenant)?) else {
                    return Ok(Box::new(std::iter::empty()));
                };
                let view = FleetView::new(state, &row.meta.name, state.globals.time);
                let keys =
                    view.rehearsal_keys(deployment.as_ref()).into_iter().filter(move |key| {
                        is_at(key, cluster.as_ref(), None)
                            && !matches!(after, Some(Key::Backup(last)) if key <= last)
                    });
                Ok(Box::new(keys.filter_map(move |key| {
                    let kinds =
                        [RehearsalKind::Restore, RehearsalKind::Update, RehearsalKind::Plan];
                    let kinds =
                        kinds.into_iter().filter(|kind| [0, kind_to_proto(*kind)].contains(&only));
                    let all = Vec::from_iter(kinds.filter_map(|kind| view.rehearsal(&key, kind)));
                    (!all.is_empty()).then_some((Key::Backup(key), all))
                })))
            });
        let Page { rows, next: next_page_token, revision } = page.await?;
        let mut rehearsals = Vec::from_iter(rows.into_iter().flatten());
        rehearsals.iter_mut().filter(|_| !with_output).for_each(|entry| entry.output.clear());
        Ok(Response::new(v1::ListRehearsalsResponse { rehearsals, next_page_token, revision }))
    }

    async fn forget(&self, request: Request<v1::BackupsRequest>) -> Requested {
        let call = self.0.0.context.granted_in_tenant(request).await?;
        self.request(&call, self.keys(&call, Scope::Records).await?, BackupCommand::Forget).await
    }

    async fn retire(
        &self,
        request: Request<v1::RetireRepositoryRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.0.context.granted_in_tenant(request).await?;
        let v1::RetireRepositoryRequest { validate_only, request_id, .. } = &call.request;
        let options = super::WriteOptions { validate_only: *validate_only, request_id };
        self.0
            .0
            .changed(&call, api::convert::command::retire_repository(&call.request), options)
            .await
    }

    async fn history(
        &self,
        request: Request<v1::BackupsRequest>,
    ) -> Result<Response<v1::BackupHistory>, Status> {
        let call = self.0.0.context.granted_in_tenant(request).await?;
        let keys = self.keys(&call, Scope::Readers).await?;
        let is_one_cluster = keys.windows(2).all(|pair| pair[0].cluster == pair[1].cluster);
        let cluster = keys.first().map(|key| key.cluster.to_string()).unwrap_or_default();
        let read = |state: &State| is_one_cluster.then(|| update_copies(state, &keys));
        let mut backups = self.0.0.context.ledger.read(read).unwrap_or_default();
        let is_target = |state: &State| {
            keys.iter().any(|key| state.backup_policy_of(&key.tenant, &key.deployment).is_some())
        };
        if !backups.is_empty() && !self.0.0.context.ledger.read(is_target) {
            backups.reverse();
            return Ok(Response::new(v1::BackupHistory { backups, cluster, warning: None }));
        }
        let listed = Box::pin(self.read_repository(keys));
        if backups.is_empty() {
            let backups = listed.await?;
            return Ok(Response::new(v1::BackupHistory { backups, cluster, warning: None }));
        }
        // The copies are most needed at a site that is cut off from its repository.
        let left = call.deadline.saturating_duration_since(tokio::time::Instant::now());
        let warning = match tokio::time::timeout(left * 3 / 4, listed).await {
            Ok(Ok(stored)) => {
                backups.extend(stored);
                None
            }
            Ok(Err(status)) => Some(status.message().to_owned()),
            Err(_) => Some("the repository does not answer".to_owned()),
        };
        backups.sort_by_key(|own| Reverse(own.time.map(|time| (time.seconds, time.nanos))));
        Ok(Response::new(v1::BackupHistory { backups, cluster, warning }))
    }
}

fn has_more_than_rehearsals(record: &BackupRecord) -> bool {
    *record != BackupRecord { rehearsals: record.rehearsals.clone(), ..Default::default() }
}

/// The copies from before updates that these hosts have reported.
fn update_copies(state: &State, keys: &[BackupKey]) -> Vec<v1::VolumeBackup> {
    let mut all = Vec::new();
    for (key, record) in keys.iter().filter_map(|key| Some((key, state.backups.get(key)?))) {
        let row = state.deployment(&key.tenant, &key.deployment);
        all.extend(record.update.copies.iter().map(|copy| {
            let part = row.and_then(|row| state.target(&key.tenant, row, &key.cluster));
            let version = row.map_or("", |row| copy.spec(row, part).version.as_str());
            copy_to_backup(copy, key.host.as_str(), version)
        }));
    }
    all
}

impl Backups {
    async fn read_repository(&self, keys: Vec<BackupKey>) -> Result<Vec<v1::VolumeBackup>, Status> {
        let key = self.reader(keys)?;
        let task = v1::VolumeTask {
            action: Action::ListBackups.into(),
            volumes: vec![format!("{}/{}", key.deployment, key.cluster)],
            ..Default::default()
        };
        let mut output = self.0.task((&key.tenant, &key.host), task, end_of_input()).await?;
        while let Some(message) = output.try_next().await? {
            if let Some(v1::BackupHistory { mut backups, .. }) = message.backup_history {
                backups.truncate(HISTORY_MAX);
                return Ok(backups);
            }
        }
        Err(api::status::host_not_connected())
    }

    /// The keys that a request names.
    async fn keys(&self, call: &Call, scope: Scope) -> Result<Vec<BackupKey>, Status> {
        let (resources, asked) = (&self.0.0, &call.request);
        let Key::Deployment(tenant, deployment) =
            api::resource::parse("resource", &asked.resource).map_err(rejected)?
        else {
            let remedy = "write tenants/TENANT/deployments/NAME";
            return Err(rejected(bad_field("resource", "resource names no deployment", remedy)));
        };
        let name = |field, text: &str| (!text.is_empty()).then(|| name_in(field, text)).transpose();
        let (cluster, host) = (name("cluster", &asked.cluster)?, name("host", &asked.host)?);
        resources.context.linearize(call.deadline).await?;
        let state = resources.context.ledger.read(State::clone);
        let records = scope == Scope::Records;
        let is_small = super::is_small(&state);
        let find = move || {
            let mut keys: Vec<BackupKey> = if records {
                state
                    .backups_of(&tenant, Some(&deployment), None)
                    .filter(|(_, record)| has_more_than_rehearsals(record))
                    .map(|(key, _)| key.clone())
                    .collect()
            } else {
                state
                    .backup_targets_of(&tenant, &deployment)
                    .into_iter()
                    .map(|own| own.key)
                    .collect()
            };
            if keys.is_empty() && scope == Scope::Readers {
                keys = readers_without_data(&state, (&tenant, &deployment), cluster.as_ref());
                let all = state.backups_of(&tenant, Some(&deployment), cluster.as_ref());
                let copied =
                    all.filter(|(_, own)| keys.is_empty() && !own.update.copies.is_empty());
                let copied = Vec::from_iter(copied.map(|(key, _)| key.clone()));
                keys.extend(copied);
            }
            let place = if keys.is_empty() { "" } else { " on that cluster or host" };
            keys.retain(|key| is_at(key, cluster.as_ref(), host.as_ref()));
            let mut parts = state.deployment_clusters_of(&tenant, &deployment);
            let is_absent = cluster.as_ref().is_some_and(|own| parts.all(|(at, _)| at.2 != *own));
            let message = match state.backup_policy_of(&tenant, &deployment) {
                _ if !keys.is_empty() => return Ok(keys),
                _ if records => format!("no backup of {deployment} is known{place}"),
                Some(_) if let Some(claim) = state.unsaved_claims(&tenant, &deployment).first() => {
                    format!("no backup can have {}", claim.data)
                }
                Some(_)
                    if place.is_empty()
                        && state.volumes_of(&tenant, Some(&deployment)).next().is_some() =>
                {
                    format!("no member of a cluster has the volumes of {deployment}")
                }
                Some(_) if is_absent => format!("{deployment} has no cluster of that name"),
                Some(_) => format!("{deployment} has no volumes{place}"),
                None => format!("no backup policy names {deployment}"),
            };
            Err(Code::NoBackup.reject(message).at("resource"))
        };
        resources.walk(call, is_small, find).await?.map_err(rejected)
    }

    /// The target whose host reads the repository that all of them share.
    fn reader(&self, keys: Vec<BackupKey>) -> Result<BackupKey, Status> {
        if keys.windows(2).any(|pair| pair[0].cluster != pair[1].cluster) {
            let message = "the deployment has a repository for each of its clusters";
            return Err(rejected(bad_field(
                "cluster",
                message,
                "name one, as in DEPLOYMENT/CLUSTER",
            )));
        }
        let is_able = |state: &State, key: &BackupKey| {
            state.host(&key.tenant, &key.host).is_some_and(|row| {
                matches!(row.contact, Contact::Connected { .. })
                    && row.facts.has_restic() == Some(true)
                    && !row.has_outdated_agent()
            })
        };
        let found =
            self.0.0.context.ledger.read(|state| keys.into_iter().find(|key| is_able(state, key)));
        found.ok_or_else(|| {
            let message = "no host with restic and with data of the deployment is in contact";
            let remedy = "`muster get backups` shows the newest backup, and restic lists all; see docs/backups.md";
            rejected(Rejection { remedy: remedy.to_owned(), ..Code::BackupFailed.reject(message) })
        })
    }

    /// Proposes a command for each key, so that a host that cannot follow it stops no other.
    async fn request(
        &self,
        call: &Call,
        keys: Vec<BackupKey>,
        command: BackupCommand,
    ) -> Requested {
        let context = &self.0.0.context;
        let proposals = keys.into_iter().map(|key| {
            let (cluster, host) = (key.cluster.to_string(), key.host.to_string());
            let command = Command::Volume(Box::new(VolumeCommand::Backup(key, command.clone())));
            let proposed = context.propose(call.caller.clone(), None, command, call.deadline);
            Box::pin(async move {
                let outcome = proposed.await?;
                let rejection = outcome.result.as_ref().err().map(rejection::to_proto);
                Ok::<_, Status>((
                    outcome.revision.0,
                    v1::backups_requested::Item { cluster, host, rejection },
                ))
            })
        });
        let proposals: Vec<_> = proposals.collect();
        let answers: Vec<_> =
            stream::iter(proposals).buffered(REQUESTS_AT_ONCE).try_collect().await?;
        let revision = answers.iter().map(|(revision, _)| *revision).max().unwrap_or_default();
        let items = answers.into_iter().map(|(_, item)| item).collect();
        Ok(Response::new(v1::BackupsRequested { items, revision }))
    }
}

/// The keys that a request can name.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    /// The data that policies cover.
    Targets,
    /// The backups that control knows.
    Records,
    /// The hosts that can list the deployment's backups.
    Readers,
}

/// The hosts that back up other data of a cluster, and so can list the backups of a renamed or deleted deployment.
fn readers_without_data(
    state: &State,
    (tenant, deployment): (&Name, &Name),
    cluster: Option<&Name>,
) -> Vec<BackupKey> {
    let known = state.backups_of(tenant, Some(deployment), cluster).map(|(key, _)| &key.cluster);
    let clusters: std::collections::BTreeSet<&Name> = known.chain(cluster).collect();
    let rows = clusters.into_iter().filter_map(|name| state.cluster(tenant, name));
    let hosts = rows.flat_map(|row| &row.spec.members);
    let targets = hosts.filter_map(|host| state.backup_targets_on(tenant, host).pop());
    targets.map(|target| BackupKey { deployment: deployment.clone(), ..target.key }).collect()
}

fn is_at(key: &BackupKey, cluster: Option<&Name>, host: Option<&Name>) -> bool {
    cluster.is_none_or(|name| key.cluster == *name) && host.is_none_or(|name| key.host == *name)
}
