//! A valid request for every RPC.

use super::*;

macro_rules! ask {
    ($channel:expr, $module:ident :: $client:ident . $method:ident ( $message:expr )) => {
        v1::$module::$client::new($channel).$method($message).await.map(drop)
    };
}

mod content;

use content::{artifacts, catalog, content, volumes};

/// Calls a method with a valid request, and creates the resources for it first.
pub(super) async fn call(
    node: &TestNode,
    path: &str,
    channel: Channel,
    new: &str,
) -> Result<(), Status> {
    let service = path.strip_prefix("/muster.v1.").unwrap();
    let (service, _) = service.split_once('/').unwrap();
    match service {
        _ if matches!(service, "Fleet" | "Usage" | "Events" | "History" | "Callers")
            || path.contains(".Logs/") && path.ends_with("Lines") =>
        {
            views(path, channel).await
        }
        "Tenants" | "Hosts" | "Clusters" | "Objects" | "Secrets" => {
            fleet(node, path, channel, new).await
        }
        "Images" | "Packages" | "Deployments" | "Jobs" => {
            Box::pin(content(node, path, channel, new)).await
        }
        "Tokens" if path.ends_with("RevokePerson") => {
            let asked = v1::RevokePersonRequest { person: new.to_owned(), ..Default::default() };
            ask!(channel, tokens_client::TokensClient.revoke_person(asked))
        }
        "Tokens" if path.ends_with("Confirm") => {
            ask!(channel, tokens_client::TokensClient.confirm(v1::ConfirmTokensRequest::default()))
        }
        "RoleBindings" | "Tokens" | "Nodes" | "Enrol" | "Inspect" => {
            cluster_wide(node, path, channel, new).await
        }
        "Releases" | "Validations" => releases(path, channel).await,
        "Audit" => {
            let asked = v1::ListAuditRequest { tenant: "acme".into(), ..Default::default() };
            ask!(channel, audit_client::AuditClient.list(asked))
        }
        "Volumes" => volumes(path, channel).await,
        "Backups" => backups(path, channel).await,
        "Tasks" | "Databases" => content::tasks(path, channel).await,
        "Programs" => content::programs(path, channel).await,
        "Notifiers" => content::notifiers(channel).await,
        "IdentityProviders" | "Logins" => content::sign_on(path, channel).await,
        "Infrastructure" => content::infrastructure(path, channel).await,
        "Alerts" => content::alerts(path, channel).await,
        "GitSources" => Box::pin(content::git_sources(path, channel)).await,
        "Routes" => content::routes(channel).await,
        "Catalog" => catalog(path, channel).await,
        "ControlPlane" => control_plane(node, path, channel).await,
        "Artifacts" => artifacts(node, path, channel, new).await,
        "Exec" if !path.ends_with("Run") => forwards(path, channel).await,
        "Apply" | "Watch" | "Agents" | "Logs" | "Exec" => streams(path, channel, new).await,
        _ => peers(path, channel).await,
    }
}

async fn backups(path: &str, channel: Channel) -> Result<(), Status> {
    let resource = "tenants/acme/deployments/d1".to_owned();
    let asked = v1::BackupsRequest { resource, ..Default::default() };
    let all = v1::ListBackupsRequest { tenant: "acme".into(), ..Default::default() };
    match path.rsplit('/').next().unwrap() {
        "List" => ask!(channel, backups_client::BackupsClient.list(all)),
        "Run" => ask!(channel, backups_client::BackupsClient.run(asked)),
        "Verify" => ask!(channel, backups_client::BackupsClient.verify(asked)),
        "RehearseBackup" => {
            ask!(channel, backups_client::BackupsClient.rehearse_backup(asked))
        }
        "ListRehearsals" => {
            let all = v1::ListRehearsalsRequest { tenant: all.tenant, ..Default::default() };
            ask!(channel, backups_client::BackupsClient.list_rehearsals(all))
        }
        "Retire" => {
            let resource = "tenants/acme/clusters/c1".to_owned();
            let asked = v1::RetireRepositoryRequest { resource, ..Default::default() };
            ask!(channel, backups_client::BackupsClient.retire(asked))
        }
        "Forget" => ask!(channel, backups_client::BackupsClient.forget(asked)),
        _ => ask!(channel, backups_client::BackupsClient.history(asked)),
    }
}

async fn views(path: &str, channel: Channel) -> Result<(), Status> {
    let tenant = "acme".to_owned();
    let summary = v1::FleetSummaryRequest { tenant: tenant.clone(), group_by: None };
    let rows =
        v1::ListFleetRequest { tenant: tenant.clone(), kind: "hosts".into(), ..Default::default() };
    let host = v1::FleetResourceRequest { resource: "tenants/acme/hosts/h1".into() };
    match path.trim_start_matches("/muster.v1.") {
        "Fleet/GetSummary" => ask!(channel, fleet_client::FleetClient.get_summary(summary)),
        "Fleet/Watch" => ask!(channel, fleet_client::FleetClient.watch(summary)),
        "Fleet/List" => ask!(channel, fleet_client::FleetClient.list(rows)),
        "Fleet/ListLabels" => ask!(channel, fleet_client::FleetClient.list_labels(rows)),
        "Fleet/ParseSelector" => {
            let asked =
                v1::ParseSelectorRequest { tenant, selector: "a=b".into(), for_targets: true };
            ask!(channel, fleet_client::FleetClient.parse_selector(asked))
        }
        "Fleet/GetRollout" => ask!(channel, fleet_client::FleetClient.get_rollout(host)),
        "Fleet/GetManifest" => ask!(channel, fleet_client::FleetClient.get_manifest(host)),
        "Usage/GetHistory" => {
            let asked = v1::UsageHistoryRequest { resource: host.resource, ..Default::default() };
            ask!(channel, usage_client::UsageClient.get_history(asked))
        }
        "History/GetRevision" => ask!(
            channel,
            history_client::HistoryClient
                .get_revision(v1::GetRevisionRequest { at: jiff::Timestamp::now().to_string() })
        ),
        "History/ListChanges" => ask!(
            channel,
            history_client::HistoryClient
                .list_changes(v1::ListChangesRequest { tenant, ..Default::default() })
        ),
        "Events/List" => ask!(
            channel,
            events_client::EventsClient
                .list(v1::ListEventsRequest { tenant, ..Default::default() })
        ),
        "Logs/ReadLines" => ask!(
            channel,
            logs_client::LogsClient
                .read_lines(v1::ReadLinesRequest { tenant, ..Default::default() })
        ),
        "Logs/ListLastLines" => ask!(
            channel,
            logs_client::LogsClient
                .list_last_lines(v1::ListLastLinesRequest { tenant, ..Default::default() })
        ),
        "Callers/Get" => {
            ask!(channel, callers_client::CallersClient.get(v1::GetCallerRequest { tenant }))
        }
        "Callers/GetPermissions" => {
            let asked = v1::GetPermissionsRequest { tenant, name: String::new() };
            ask!(channel, callers_client::CallersClient.get_permissions(asked))
        }
        "Callers/CreateLink" => {
            ask!(channel, callers_client::CallersClient.create_link(v1::CreateLinkRequest {}))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

pub(super) fn get(resource: &str) -> v1::GetRequest {
    v1::GetRequest { resource: resource.to_owned(), ..Default::default() }
}

pub(super) fn list(tenant: &str) -> v1::ListRequest {
    v1::ListRequest { tenant: tenant.to_owned(), ..Default::default() }
}

pub(super) fn delete(resource: String) -> v1::DeleteRequest {
    v1::DeleteRequest { resource, ..Default::default() }
}

#[expect(clippy::too_many_lines, reason = "one arm per method")]
async fn fleet(node: &TestNode, path: &str, channel: Channel, new: &str) -> Result<(), Status> {
    let resource = format!("tenants/acme/hosts/{new}");
    match path {
        "/muster.v1.Tenants/Get" => {
            ask!(channel, tenants_client::TenantsClient.get(get("tenants/acme")))
        }
        "/muster.v1.Tenants/List" => ask!(channel, tenants_client::TenantsClient.list(list(""))),
        "/muster.v1.Tenants/Apply" => {
            let draft = v1::TenantDraft {
                resource: format!("tenants/{new}"),
                display_name: "new".to_owned(),
                ..Default::default()
            };
            let asked = v1::ApplyTenantRequest { tenant: Some(draft), ..Default::default() };
            ask!(channel, tenants_client::TenantsClient.apply(asked))
        }
        "/muster.v1.Tenants/Delete" => {
            node.decide(tenant(new)).await;
            let asked = delete(format!("tenants/{new}"));
            ask!(channel, tenants_client::TenantsClient.delete(asked))
        }
        "/muster.v1.Hosts/Get" => {
            ask!(channel, hosts_client::HostsClient.get(get("tenants/acme/hosts/h1")))
        }
        "/muster.v1.Hosts/List" => ask!(channel, hosts_client::HostsClient.list(list("acme"))),
        "/muster.v1.Hosts/Apply" => {
            let draft = v1::HostDraft { resource, ..Default::default() };
            let asked = v1::ApplyHostRequest { host: Some(draft), ..Default::default() };
            ask!(channel, hosts_client::HostsClient.apply(asked))
        }
        "/muster.v1.Hosts/Delete" => {
            node.decide(host("acme", new)).await;
            ask!(channel, hosts_client::HostsClient.delete(delete(resource)))
        }
        "/muster.v1.Hosts/Cordon" => {
            node.decide(host("acme", new)).await;
            let asked = v1::CordonHostRequest { resource, cordoned: true, ..Default::default() };
            ask!(channel, hosts_client::HostsClient.cordon(asked))
        }
        "/muster.v1.Hosts/DeclareLost" => {
            node.decide(host("acme", new)).await;
            let asked = v1::DeclareHostLostRequest { resource, lost: true, ..Default::default() };
            ask!(channel, hosts_client::HostsClient.declare_lost(asked))
        }
        "/muster.v1.Hosts/Replace" => {
            let asked = v1::ReplaceHostRequest { resource, ..Default::default() };
            ask!(channel, hosts_client::HostsClient.replace(asked))
        }
        "/muster.v1.Hosts/Approve" => {
            node.decide(host("acme", new)).await;
            let asked = v1::ApproveHostRequest { resource, ..Default::default() };
            ask!(channel, hosts_client::HostsClient.approve(asked))
        }
        "/muster.v1.Hosts/AcceptExposure" => {
            node.decide(host("acme", new)).await;
            let asked = v1::AcceptExposureRequest { resource, ..Default::default() };
            ask!(channel, hosts_client::HostsClient.accept_exposure(asked))
        }
        "/muster.v1.Hosts/Distrust" => {
            node.decide(host("acme", new)).await;
            let reason = "stolen".to_owned();
            let asked = v1::DistrustHostRequest { resource, reason, ..Default::default() };
            ask!(channel, hosts_client::HostsClient.distrust(asked))
        }
        "/muster.v1.Clusters/Get" => {
            ask!(channel, clusters_client::ClustersClient.get(get("tenants/acme/clusters/c1")))
        }
        "/muster.v1.Clusters/List" => {
            ask!(channel, clusters_client::ClustersClient.list(list("acme")))
        }
        "/muster.v1.Clusters/Apply" => {
            let draft = v1::ClusterDraft {
                resource: format!("tenants/acme/clusters/{new}"),
                spec: Some(v1::ClusterSpec::default()),
                ..Default::default()
            };
            let asked = v1::ApplyClusterRequest { cluster: Some(draft), ..Default::default() };
            ask!(channel, clusters_client::ClustersClient.apply(asked))
        }
        "/muster.v1.Clusters/Delete" => {
            node.decide(cluster("acme", new)).await;
            let asked = delete(format!("tenants/acme/clusters/{new}"));
            ask!(channel, clusters_client::ClustersClient.delete(asked))
        }
        "/muster.v1.Objects/Get" => {
            ask!(channel, objects_client::ObjectsClient.get(get("tenants/acme/registries/r1")))
        }
        "/muster.v1.Objects/List" => {
            let (tenant, kind) = ("acme".to_owned(), "registries".to_owned());
            let asked = v1::ListObjectsRequest { tenant, kind, ..Default::default() };
            ask!(channel, objects_client::ObjectsClient.list(asked))
        }
        "/muster.v1.Objects/Delete" => {
            node.decide(registry("acme", new)).await;
            let asked = delete(format!("tenants/acme/registries/{new}"));
            ask!(channel, objects_client::ObjectsClient.delete(asked))
        }
        "/muster.v1.Secrets/Set" => {
            let resource = format!("tenants/acme/secrets/{new}");
            let values = [("password".to_owned(), b"s3cret".as_slice().into())].into();
            let asked = v1::SetSecretRequest { resource, values, ..Default::default() };
            ask!(channel, secrets_client::SecretsClient.set(asked))
        }
        "/muster.v1.Secrets/GetPublicKey" => {
            let asked = v1::GetPublicKeyRequest { tenant: "acme".to_owned() };
            ask!(channel, secrets_client::SecretsClient.get_public_key(asked))
        }
        "/muster.v1.Secrets/RotateKeys" => {
            let asked = v1::RotateKeysRequest { tenant: "acme".to_owned() };
            ask!(channel, secrets_client::SecretsClient.rotate_keys(asked))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

#[expect(clippy::too_many_lines, reason = "one arm per method")]
async fn cluster_wide(
    node: &TestNode,
    path: &str,
    channel: Channel,
    new: &str,
) -> Result<(), Status> {
    match path {
        "/muster.v1.RoleBindings/Get" => {
            let asked = get("tenants/acme/bindings/acme-admin");
            ask!(channel, role_bindings_client::RoleBindingsClient.get(asked))
        }
        "/muster.v1.RoleBindings/List" => {
            ask!(channel, role_bindings_client::RoleBindingsClient.list(list("")))
        }
        "/muster.v1.RoleBindings/Apply" | "/muster.v1.RoleBindings/Grant" => {
            let resource = format!("tenants/acme/bindings/{new}");
            let role = v1::Role::Viewer.into();
            let role_binding = Some(v1::RoleBindingDraft { resource, role, ..Default::default() });
            let asked = v1::ApplyRoleBindingRequest { role_binding, ..Default::default() };
            if path.ends_with("Grant") {
                return ask!(channel, role_bindings_client::RoleBindingsClient.grant(asked));
            }
            ask!(channel, role_bindings_client::RoleBindingsClient.apply(asked))
        }
        "/muster.v1.RoleBindings/Delete" => {
            node.bind(new, Scope::Cluster, Role::Viewer).await;
            let asked = delete(format!("bindings/{new}"));
            ask!(channel, role_bindings_client::RoleBindingsClient.delete(asked))
        }
        "/muster.v1.Tokens/Create" => {
            let tenant = "acme".to_owned();
            let kind = v1::token_kind::Kind::Agent(v1::AgentToken { tenant, ..Default::default() });
            let kind = Some(v1::TokenKind { kind: Some(kind) });
            let asked = v1::CreateTokenRequest { kind, ..Default::default() };
            ask!(channel, tokens_client::TokensClient.create(asked))
        }
        "/muster.v1.Tokens/List" => ask!(channel, tokens_client::TokensClient.list(list(""))),
        "/muster.v1.Tokens/Revoke" => {
            let token = token(node, TokenKind::Node).await;
            let asked = delete(format!("tokens/{}", token.id()));
            ask!(channel, tokens_client::TokensClient.revoke(asked))
        }
        "/muster.v1.Nodes/List" => ask!(channel, nodes_client::NodesClient.list(list(""))),
        "/muster.v1.Enrol/GetAuthority" => {
            let asked = v1::GetAuthorityRequest::default();
            ask!(channel, enrol_client::EnrolClient.get_authority(asked))
        }
        "/muster.v1.Enrol/Enrol" => {
            let token = token(node, TokenKind::Node).await;
            let request = CertificateRequest::generate(&Principal::Node { id: 0 }).unwrap();
            let asked = v1::EnrolRequest {
                token: token.to_string(),
                csr_pem: request.request_pem().to_owned(),
                kind: v1::EnrolKind::Node.into(),
                ..Default::default()
            };
            ask!(channel, enrol_client::EnrolClient.enrol(asked))
        }
        "/muster.v1.Enrol/Readmit" => {
            ask!(channel, enrol_client::EnrolClient.readmit(v1::ReadmitRequest::default()))
        }
        "/muster.v1.Enrol/Renew" => {
            let request = CertificateRequest::generate(&operator("ann")).unwrap();
            let asked = v1::RenewRequest { csr_pem: request.request_pem().to_owned() };
            ask!(channel, enrol_client::EnrolClient.renew(asked))
        }
        "/muster.v1.Inspect/Inspect" => {
            let asked = v1::InspectRequest::default();
            ask!(channel, inspect_client::InspectClient.inspect(asked))
        }
        "/muster.v1.Inspect/GetStatus" => {
            let asked = v1::GetNodeStatusRequest {};
            ask!(channel, inspect_client::InspectClient.get_status(asked))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

async fn control_plane(node: &TestNode, path: &str, channel: Channel) -> Result<(), Status> {
    match path {
        "/muster.v1.ControlPlane/GetStatus" => {
            let asked = v1::GetControlPlaneStatusRequest {};
            ask!(channel, control_plane_client::ControlPlaneClient.get_status(asked))
        }
        "/muster.v1.ControlPlane/RaiseRules" => {
            let asked = v1::RaiseRulesRequest { validate_only: true, ..Default::default() };
            ask!(channel, control_plane_client::ControlPlaneClient.raise_rules(asked))
        }
        "/muster.v1.ControlPlane/Promote" => {
            let asked = v1::PromoteNodeRequest { node: 1 };
            ask!(channel, control_plane_client::ControlPlaneClient.promote(asked))
        }
        "/muster.v1.ControlPlane/Remove" => {
            // A removed node id cannot be used again, so each call has a node of its own.
            let known = |state: &model::State| state.nodes.iter().map(|(id, _)| id.0).max();
            let id = node.context.ledger.read(known).unwrap_or(4) + 1;
            for id in [id, id + 1] {
                node.decide_as(Caller::System, control_node(id)).await;
            }
            let asked = v1::RemoveNodeRequest { node: id, force: false };
            ask!(channel, control_plane_client::ControlPlaneClient.remove(asked))
        }
        "/muster.v1.ControlPlane/TransferLeader" => {
            let asked = v1::TransferLeaderRequest { node: Some(1) };
            ask!(channel, control_plane_client::ControlPlaneClient.transfer_leader(asked))
        }
        "/muster.v1.ControlPlane/UploadBackup" => {
            let asked = v1::UploadBackupRequest {};
            ask!(channel, control_plane_client::ControlPlaneClient.upload_backup(asked))
        }
        "/muster.v1.ControlPlane/Backup" => {
            let asked = v1::BackupRequest {};
            ask!(channel, control_plane_client::ControlPlaneClient.backup(asked))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

async fn streams(path: &str, channel: Channel, new: &str) -> Result<(), Status> {
    let tenant = "acme".to_owned();
    match path {
        "/muster.v1.Apply/Apply" => {
            let resource = format!("tenants/acme/hosts/{new}");
            let draft = v1::HostDraft { resource, ..Default::default() };
            let draft = Some(v1::document::Draft::Host(draft));
            let documents = vec![v1::Document { draft }];
            let asked = v1::ApplyRequest { documents, ..Default::default() };
            ask!(channel, apply_client::ApplyClient.apply(asked))
        }
        "/muster.v1.Apply/ApplyManifests" => {
            let data =
                format!("{{apiVersion: muster/v1, kind: Host, metadata: {{name: {new}}}}}").into();
            let asked = v1::ApplyManifestsRequest { tenant, data, ..Default::default() };
            ask!(channel, apply_client::ApplyClient.apply_manifests(asked))
        }
        "/muster.v1.Watch/Watch" => {
            let asked = v1::WatchRequest { tenant, ..Default::default() };
            ask!(channel, watch_client::WatchClient.watch(asked))
        }
        "/muster.v1.Agents/Session" => {
            let nothing = tokio_stream::empty::<v1::AgentMessage>();
            ask!(channel, agents_client::AgentsClient.session(nothing))
        }
        "/muster.v1.Agents/Renew" => {
            ask!(channel, agents_client::AgentsClient.renew(v1::RenewLeaseRequest::default()))
        }
        "/muster.v1.Agents/Exec" => {
            let nothing = tokio_stream::empty::<v1::ExecOutput>();
            ask!(channel, agents_client::AgentsClient.exec(nothing))
        }
        "/muster.v1.Logs/ReadFailures" => {
            let resource = format!("tenants/{tenant}/products/shop/versions/1.0");
            ask!(
                channel,
                logs_client::LogsClient.read_failures(v1::ReadFailuresRequest { resource })
            )
        }
        "/muster.v1.Logs/Read" | "/muster.v1.Logs/ListPods" | "/muster.v1.Exec/Run" => {
            let job = Some(v1::JobKey {
                tenant,
                deployment: "d1".to_owned(),
                cluster: "c1".to_owned(),
                application: "web".to_owned(),
                slot: Some(v1::job_key::Slot::Partition(0)),
            });
            if path.ends_with("Run") {
                let command = vec!["sh".to_owned()];
                let asked = v1::ExecInput { job, command, ..Default::default() };
                return ask!(channel, exec_client::ExecClient.run(tokio_stream::once(asked)));
            }
            if path.ends_with("ListPods") {
                return ask!(
                    channel,
                    logs_client::LogsClient.list_pods(v1::ListPodsRequest { job })
                );
            }
            let asked = v1::ReadLogsRequest { job, ..Default::default() };
            ask!(channel, logs_client::LogsClient.read(asked))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

async fn forwards(path: &str, channel: Channel) -> Result<(), Status> {
    let asked = v1::PortForwardInput { tenant: "acme".into(), ..Default::default() };
    if path.ends_with("Forward") {
        let asked = v1::PortForwardInput { jobs: "d1".into(), port: "80".into(), ..asked };
        return ask!(channel, exec_client::ExecClient.forward(tokio_stream::once(asked)));
    }
    let asked = v1::PortForwardInput { host: "h1".into(), address: "camera:80".into(), ..asked };
    ask!(channel, exec_client::ExecClient.tunnel(tokio_stream::once(asked)))
}

async fn peers(path: &str, channel: Channel) -> Result<(), Status> {
    let nothing = v1::PeerPayload::default();
    let (tenant, digest) = ("acme".to_owned(), digest(1).to_string());
    let image = v1::PeerArtifactRequest { tenant, digest, size_bytes: 1, ..Default::default() };
    match path {
        "/muster.v1.Raft/Append" => {
            ask!(channel, raft_client::RaftClient.append(tokio_stream::once(nothing)))
        }
        "/muster.v1.Raft/Vote" => ask!(channel, raft_client::RaftClient.vote(nothing)),
        "/muster.v1.Raft/PreVote" => ask!(channel, raft_client::RaftClient.pre_vote(nothing)),
        "/muster.v1.Raft/TransferLeader" => {
            ask!(channel, raft_client::RaftClient.transfer_leader(nothing))
        }
        "/muster.v1.Raft/Snapshot" => {
            let part = v1::SnapshotPart { last: true, ..Default::default() };
            ask!(channel, raft_client::RaftClient.snapshot(tokio_stream::once(part)))
        }
        "/muster.v1.Forward/Propose" => {
            ask!(channel, forward_client::ForwardClient.propose(tokio_stream::once(nothing)))
        }
        "/muster.v1.Forward/Linearize" => {
            ask!(channel, forward_client::ForwardClient.linearize(tokio_stream::once(nothing)))
        }
        "/muster.v1.Join/Join" => {
            let asked = v1::JoinRequest { node_id: 2, ..Default::default() };
            ask!(channel, join_client::JoinClient.join(asked))
        }
        "/muster.v1.PeerArtifacts/Has" => {
            ask!(channel, peer_artifacts_client::PeerArtifactsClient.has(image))
        }
        "/muster.v1.PeerArtifacts/Finish" => {
            ask!(channel, peer_artifacts_client::PeerArtifactsClient.finish(image))
        }
        "/muster.v1.PeerArtifacts/WriteChunk" => {
            let asked = v1::PeerChunk::default();
            ask!(channel, peer_artifacts_client::PeerArtifactsClient.write_chunk(asked))
        }
        "/muster.v1.PeerArtifacts/Fetch" => {
            let asked = v1::PeerFetchRequest::default();
            ask!(channel, peer_artifacts_client::PeerArtifactsClient.fetch(asked))
        }
        _ => relay(path, channel).await,
    }
}

async fn relay(path: &str, channel: Channel) -> Result<(), Status> {
    match path {
        "/muster.v1.PeerRelay/ListUsage" => {
            let asked = v1::PeerUsageRequest::default();
            ask!(channel, peer_relay_client::PeerRelayClient.list_usage(asked))
        }
        "/muster.v1.PeerRelay/ReadUsage" => {
            let asked = v1::PeerHistoryRequest::default();
            ask!(channel, peer_relay_client::PeerRelayClient.read_usage(asked))
        }
        "/muster.v1.PeerRelay/ReadLogs" => {
            let asked = v1::ReadLogsRequest::default();
            ask!(channel, peer_relay_client::PeerRelayClient.read_logs(asked))
        }
        "/muster.v1.PeerRelay/ListLastLines" => {
            let asked = v1::ListLastLinesRequest::default();
            ask!(channel, peer_relay_client::PeerRelayClient.list_last_lines(asked))
        }
        "/muster.v1.PeerRelay/ReadAudit" => {
            let asked = v1::AuditExchange::default();
            ask!(channel, peer_relay_client::PeerRelayClient.read_audit(asked))
        }
        "/muster.v1.PeerRelay/AnswerExec" => {
            let asked = tokio_stream::once(v1::PeerExecOutput::default());
            ask!(channel, peer_relay_client::PeerRelayClient.answer_exec(asked))
        }
        "/muster.v1.PeerRelay/RenewLease" => {
            let asked = v1::PeerRenewRequest::default();
            ask!(channel, peer_relay_client::PeerRelayClient.renew_lease(asked))
        }
        "/muster.v1.PeerRelay/Exec" => {
            let asked = tokio_stream::once(v1::ExecInput::default());
            ask!(channel, peer_relay_client::PeerRelayClient.exec(asked))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

async fn releases(path: &str, channel: Channel) -> Result<(), Status> {
    let (tenant, resource) = ("acme".to_owned(), "tenants/acme/products/p1/versions/1".to_owned());
    let mut releases = v1::releases_client::ReleasesClient::new(channel.clone());
    let mut validations = v1::validations_client::ValidationsClient::new(channel);
    macro_rules! send {
        ($client:ident . $method:ident, $request:ident, $field:ident) => {
            $client.$method(v1::$request { $field, ..Default::default() }).await.map(drop)
        };
    }
    match path.rsplit('/').next().unwrap() {
        "Get" => send!(releases.get, GetRequest, resource),
        "List" => send!(releases.list, ListReleasesRequest, tenant),
        "Submit" => send!(releases.submit, SubmitReleaseRequest, resource),
        "Retry" => send!(releases.retry, RetryValidationRequest, resource),
        "Certify" => send!(releases.certify, DecideReleaseRequest, resource),
        "Revoke" => send!(releases.revoke, DecideReleaseRequest, resource),
        "Retire" => send!(releases.retire, DecideReleaseRequest, resource),
        "IssueToken" => send!(releases.issue_token, IssueTokenRequest, resource),
        "GetRun" => send!(releases.get_run, GetRunRequest, tenant),
        "ReadFile" => send!(releases.read_file, ReadRunFileRequest, tenant),
        "Next" => send!(validations.next, NextValidationRequest, tenant),
        "Wait" => send!(validations.wait, NextValidationRequest, tenant),
        "Download" => send!(validations.download, DownloadArtifactRequest, resource),
        "Upload" => send!(validations.upload, UploadRunFileRequest, resource),
        "Report" => send!(validations.report, ReportRunRequest, resource),
        _ => panic!("no request for {path}"),
    }
}
