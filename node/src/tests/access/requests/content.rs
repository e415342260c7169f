//! Valid requests for images, packages, deployments and jobs.

use super::*;

#[expect(clippy::too_many_lines, reason = "one arm per method")]
pub(super) async fn content(
    node: &TestNode,
    path: &str,
    channel: Channel,
    new: &str,
) -> Result<(), Status> {
    let resource = format!("tenants/acme/deployments/{new}");
    match path {
        "/muster.v1.Images/Get" => {
            let resource = format!("tenants/acme/images/{}", digest(1));
            ask!(channel, images_client::ImagesClient.get(get(&resource)))
        }
        "/muster.v1.Images/List" => ask!(channel, images_client::ImagesClient.list(list("acme"))),
        "/muster.v1.Images/ListPushed" => {
            let asked = v1::ListPushedRequest { tenant: "acme".to_owned() };
            ask!(channel, images_client::ImagesClient.list_pushed(asked))
        }
        "/muster.v1.Images/Prune" => {
            let asked = v1::PruneRequest { tenant: "acme".to_owned(), ..Default::default() };
            ask!(channel, images_client::ImagesClient.prune(asked))
        }
        "/muster.v1.Images/Delete" => {
            node.decide(image("acme", digest(2))).await;
            let asked = delete(format!("tenants/acme/images/{}", digest(2)));
            ask!(channel, images_client::ImagesClient.delete(asked))
        }
        "/muster.v1.Packages/Get" => {
            let resource = "tenants/acme/packages/p1/versions/1";
            ask!(channel, packages_client::PackagesClient.get(get(resource)))
        }
        "/muster.v1.Packages/List" => {
            ask!(channel, packages_client::PackagesClient.list(list("acme")))
        }
        "/muster.v1.Packages/Apply" => {
            let wanted = api::convert::draft::document(&package("acme", new, digest(1))).unwrap();
            let Some(v1::document::Draft::Package(draft)) = wanted.draft else { panic!() };
            let asked = v1::ApplyPackageRequest { package: Some(draft), ..Default::default() };
            ask!(channel, packages_client::PackagesClient.apply(asked))
        }
        "/muster.v1.Packages/Delete" => {
            node.decide(package("acme", new, digest(1))).await;
            let asked = delete(format!("tenants/acme/packages/{new}/versions/1"));
            ask!(channel, packages_client::PackagesClient.delete(asked))
        }
        "/muster.v1.Deployments/Get" => {
            let asked = get("tenants/acme/deployments/d1");
            ask!(channel, deployments_client::DeploymentsClient.get(asked))
        }
        "/muster.v1.Deployments/List" => {
            ask!(channel, deployments_client::DeploymentsClient.list(list("acme")))
        }
        "/muster.v1.Deployments/ListClusters" => {
            let resource = "tenants/acme/deployments/d1".to_owned();
            let asked = v1::ListDeploymentClustersRequest { resource, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.list_clusters(asked))
        }
        "/muster.v1.Deployments/Apply" => {
            let wanted = deployment("acme", new, spec("p1", "c1"));
            let wanted = api::convert::draft::document(&wanted).unwrap();
            let Some(v1::document::Draft::Deployment(draft)) = wanted.draft else { panic!() };
            let deployment = Some(draft);
            let asked = v1::ApplyDeploymentRequest { deployment, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.apply(asked))
        }
        "/muster.v1.Deployments/Deploy" => {
            let source = Some(v1::deploy_request::Source::Package("p1@1".to_owned()));
            let (tenant, name) = ("acme".to_owned(), "d1".to_owned());
            let asked = v1::DeployRequest { tenant, name, source, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.deploy(asked))
        }
        "/muster.v1.Deployments/GetComposeFiles" => {
            let resource = "tenants/acme/deployments/d1".to_owned();
            let asked = v1::GetComposeFilesRequest { resource, generation: 0 };
            ask!(channel, deployments_client::DeploymentsClient.get_compose_files(asked))
        }
        "/muster.v1.Deployments/Scale" => {
            let mut stateless = package("acme", new, digest(1));
            if let model::Command::ApplyPackage { applications, .. } = &mut stateless {
                applications[0].serving.copies = model::ReplicaMode::Stateless;
            }
            node.decide(stateless).await;
            node.decide(deployment("acme", new, spec(new, "c1"))).await;
            let asked = v1::ScaleRequest { resource, replicas: Some(3), ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.scale(asked))
        }
        "/muster.v1.Deployments/Delete" => {
            node.decide(deployment("acme", new, spec("p1", "c1"))).await;
            ask!(channel, deployments_client::DeploymentsClient.delete(delete(resource)))
        }
        "/muster.v1.Deployments/Rollback" => {
            node.decide(deployment("acme", new, spec("p1", "c1"))).await;
            let mut changed = spec("p1", "c1");
            changed.overrides.entry(node_core::testing::name("web")).or_default().limits =
                Some(model::Resources { cpu_millis: 50, memory_bytes: 16 << 20 });
            node.decide(deployment("acme", new, changed)).await;
            let asked = v1::RollbackDeploymentRequest { resource, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.rollback(asked))
        }
        "/muster.v1.Deployments/PauseRollout" => {
            node.decide(deployment("acme", new, spec("p1", "c1"))).await;
            let mut changed = spec("p1", "c1");
            changed.restarts = 1.into();
            node.decide(deployment("acme", new, changed)).await;
            let asked = v1::PauseRolloutRequest { resource, paused: true, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.pause_rollout(asked))
        }
        "/muster.v1.Deployments/Promote" => {
            let asked = v1::PromoteRequest { resource, generation: 1, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.promote(asked))
        }
        "/muster.v1.Deployments/Pin" => {
            let asked = v1::PinRequest { resource, cluster: "c1".into(), ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.pin(asked))
        }
        "/muster.v1.Deployments/Unpin" => {
            let resource = "tenants/acme/deployments/d1".to_owned();
            let asked = v1::UnpinRequest { resource, cluster: "c1".into(), ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.unpin(asked))
        }
        "/muster.v1.Deployments/AcceptBackup" => {
            let resource = "tenants/acme/deployments/d1".to_owned();
            let asked = v1::AcceptBackupRequest { resource, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.accept_backup(asked))
        }
        "/muster.v1.Deployments/Retry" => {
            let resource = "tenants/acme/deployments/d1".to_owned();
            let asked = v1::RetryDeploymentRequest { resource, ..Default::default() };
            ask!(channel, deployments_client::DeploymentsClient.retry(asked))
        }
        "/muster.v1.Jobs/Retry" => {
            let resource = "tenants/acme/jobs/d1/c1/web/0".to_owned();
            let asked = v1::RetryJobRequest { resource, ..Default::default() };
            ask!(channel, jobs_client::JobsClient.retry(asked))
        }
        "/muster.v1.Jobs/Restart" => {
            let resource = "tenants/acme/jobs/d1/c1/web/0".to_owned();
            let asked = v1::RestartJobRequest { resource, ..Default::default() };
            ask!(channel, jobs_client::JobsClient.restart(asked))
        }
        "/muster.v1.Jobs/Get" => {
            ask!(channel, jobs_client::JobsClient.get(get("tenants/acme/jobs/d1/c1/web/0")))
        }
        "/muster.v1.Jobs/List" => {
            let tenant = "acme".to_owned();
            let asked = v1::ListJobsRequest { tenant, ..Default::default() };
            ask!(channel, jobs_client::JobsClient.list(asked))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

/// Needs an upload begun by another caller, or a finished image.
/// Images and registries have no name here, so that no other registry is asked.
pub(super) async fn artifacts(
    node: &TestNode,
    path: &str,
    by: Channel,
    new: &str,
) -> Result<(), Status> {
    let tenant = "acme".to_owned();
    if path == "/muster.v1.Artifacts/Resolve" {
        let asked = v1::ResolveImageRequest { tenant, reference: String::new() };
        return ask!(by, artifacts_client::ArtifactsClient.resolve(asked));
    }
    if path == "/muster.v1.Artifacts/TestRegistry" {
        let asked = v1::TestRegistryRequest { tenant, reference: String::new() };
        return ask!(by, artifacts_client::ArtifactsClient.test_registry(asked));
    }
    let whole = path.ends_with("/FinishUpload") || path.contains("/Download");
    let bytes = if whole { image_bytes() } else { new.as_bytes().to_vec() };
    let digest = artifact::Digest::of(&bytes).to_string();
    let begin = v1::BeginUploadRequest {
        tenant: tenant.clone(),
        digest: digest.clone(),
        size_bytes: bytes.len() as u64,
    };
    if path == "/muster.v1.Artifacts/BeginUpload" {
        return ask!(by, artifacts_client::ArtifactsClient.begin_upload(begin));
    }
    let owner = node.client(Some(operator("cluster-admin")));
    let mut owner = v1::artifacts_client::ArtifactsClient::new(owner);
    let upload = owner.begin_upload(begin).await.unwrap().into_inner();
    let chunk = v1::WriteChunkRequest {
        tenant: tenant.clone(),
        upload_id: upload.id.clone(),
        offset: 0,
        data: bytes.into(),
        digest: digest.clone(),
    };
    let finish = v1::FinishUploadRequest {
        tenant: tenant.clone(),
        upload_id: upload.id,
        digest: digest.clone(),
        request_id: String::new(),
    };
    if whole && !upload.finished {
        owner.write_chunk(chunk.clone()).await.unwrap();
        owner.finish_upload(finish.clone()).await.unwrap();
    }
    match path {
        "/muster.v1.Artifacts/GetUpload" => {
            let asked = v1::GetUploadRequest { tenant, digest };
            ask!(by, artifacts_client::ArtifactsClient.get_upload(asked))
        }
        "/muster.v1.Artifacts/WriteChunk" => {
            ask!(by, artifacts_client::ArtifactsClient.write_chunk(chunk))
        }
        "/muster.v1.Artifacts/FinishUpload" => {
            ask!(by, artifacts_client::ArtifactsClient.finish_upload(finish))
        }
        "/muster.v1.Artifacts/Download" => {
            let asked = v1::DownloadRequest { tenant, digest, ..Default::default() };
            ask!(by, artifacts_client::ArtifactsClient.download(asked))
        }
        "/muster.v1.Artifacts/DownloadPaced" => {
            let download = Some(v1::DownloadRequest { tenant, digest, ..Default::default() });
            let first = v1::PacedDownloadRequest { download, ..Default::default() };
            let asked = tokio_stream::once(first);
            ask!(by, artifacts_client::ArtifactsClient.download_paced(asked))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

pub(super) async fn volumes(path: &str, channel: Channel) -> Result<(), Status> {
    let resource = "tenants/acme/volumes/d1/c1/data".to_owned();
    match path {
        "/muster.v1.Volumes/List" => {
            let asked = v1::ListVolumesRequest { tenant: "acme".to_owned(), ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.list(asked))
        }
        "/muster.v1.Volumes/Delete" => {
            let asked = v1::DeleteVolumeRequest { resource, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.delete(asked))
        }
        "/muster.v1.Volumes/AcceptLoss" => {
            let asked = v1::AcceptLossRequest { resource, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.accept_loss(asked))
        }
        "/muster.v1.Volumes/Restore" => {
            let (resource, cluster) = ("tenants/acme/deployments/d1".to_owned(), "c1".to_owned());
            let asked = v1::RestoreVolumesRequest { resource, cluster, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.restore(asked))
        }
        "/muster.v1.Volumes/Review" => {
            let asked = v1::ReviewDataRequest { tenant: "acme".to_owned() };
            ask!(channel, volumes_client::VolumesClient.review(asked))
        }
        "/muster.v1.Volumes/TakeShipped" => {
            let resource = "tenants/acme/deployments/d1".to_owned();
            let asked = v1::TakeShippedRequest { resource, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.take_shipped(asked))
        }
        "/muster.v1.Volumes/Use" => {
            let asked =
                v1::UseVolumeRequest { resource, host: "h1".to_owned(), ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.r#use(asked))
        }
        "/muster.v1.Volumes/ImportDocker" => {
            let resource = "tenants/acme/deployments/d1".to_owned();
            let asked = v1::ImportDockerRequest { resource, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.import_docker(tokio_stream::once(asked)))
        }
        "/muster.v1.Volumes/FetchMove" => {
            let asked = v1::MoveRequest { tenant: "acme".to_owned(), id: 1, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.fetch_move(tokio_stream::once(asked)))
        }
        "/muster.v1.Volumes/Download" => {
            let asked = v1::DownloadVolumeRequest { resource, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.download(asked))
        }
        _ => {
            let asked = v1::UploadVolumeRequest { resource, ..Default::default() };
            ask!(channel, volumes_client::VolumesClient.upload(tokio_stream::once(asked)))
        }
    }
}

pub(super) async fn tasks(path: &str, channel: Channel) -> Result<(), Status> {
    let kind = if path.contains("Databases") { "databases" } else { "tasks" };
    let resource = format!("tenants/acme/{kind}/missing");
    let asked = v1::TaskRequest { resource: resource.clone(), ..Default::default() };
    match path.rsplit('/').next().unwrap() {
        "ListTargets" => {
            let asked = v1::ListTaskTargetsRequest { resource, ..Default::default() };
            ask!(channel, tasks_client::TasksClient.list_targets(asked))
        }
        "ListResults" => {
            let asked = v1::ListTaskResultsRequest { resource, ..Default::default() };
            ask!(channel, tasks_client::TasksClient.list_results(asked))
        }
        "ReadOutput" => {
            let asked = v1::ReadTaskOutputRequest { resource, ..Default::default() };
            ask!(channel, tasks_client::TasksClient.read_output(asked))
        }
        "RepeatMigrations" => {
            let resource = "tenants/acme/deployments/missing".to_owned();
            let asked = v1::RepeatMigrationsRequest { resource, ..Default::default() };
            ask!(channel, tasks_client::TasksClient.repeat_migrations(asked))
        }
        "SendInput" => {
            let asked = v1::TaskInput { resource, ..Default::default() };
            ask!(channel, tasks_client::TasksClient.send_input(tokio_stream::once(asked)))
        }
        "Cancel" => ask!(channel, tasks_client::TasksClient.cancel(asked)),
        "Retry" => ask!(channel, tasks_client::TasksClient.retry(asked)),
        "Drop" => ask!(channel, databases_client::DatabasesClient.drop(asked)),
        _ => ask!(channel, databases_client::DatabasesClient.rotate_passwords(asked)),
    }
}

pub(super) async fn programs(path: &str, channel: Channel) -> Result<(), Status> {
    if path.ends_with("Get") {
        return ask!(channel, programs_client::ProgramsClient.get(v1::GetProgramsRequest {}));
    }
    if path.ends_with("GetInstallLine") {
        let asked = v1::InstallLineRequest { tenant: "acme".to_owned(), ..Default::default() };
        return ask!(channel, programs_client::ProgramsClient.get_install_line(asked));
    }
    ask!(channel, programs_client::ProgramsClient.set(v1::SetProgramsRequest::default()))
}

pub(super) async fn infrastructure(path: &str, channel: Channel) -> Result<(), Status> {
    if path.ends_with("GetTree") {
        let asked = v1::PlaceTreeRequest { tenant: "acme".to_owned() };
        return ask!(channel, infrastructure_client::InfrastructureClient.get_tree(asked));
    }
    if path.ends_with("ListDistributions") {
        let asked = v1::ListDistributionsRequest { tenant: "acme".to_owned() };
        return ask!(
            channel,
            infrastructure_client::InfrastructureClient.list_distributions(asked)
        );
    }
    if path.ends_with("Allow") {
        let asked = v1::AllowRequest {
            tenant: "acme".to_owned(),
            allow: vec!["reboot".to_owned()],
            all: true,
            validate_only: true,
            ..Default::default()
        };
        return ask!(channel, infrastructure_client::InfrastructureClient.allow(asked));
    }
    let asked = v1::RetryOperationRequest {
        resource: "tenants/acme/operations/missing".to_owned(),
        ..Default::default()
    };
    ask!(channel, infrastructure_client::InfrastructureClient.retry_operation(asked))
}

pub(super) async fn notifiers(channel: Channel) -> Result<(), Status> {
    let asked = v1::TestNotifierRequest { resource: "tenants/acme/notifiers/missing".to_owned() };
    ask!(channel, notifiers_client::NotifiersClient.test(asked))
}

pub(super) async fn sign_on(path: &str, channel: Channel) -> Result<(), Status> {
    let resource = "providers/missing".to_owned();
    if path.ends_with("/Approve") {
        let asked = v1::ApproveLoginRequest { code: "KQ7M-2XWD-9FHG".to_owned() };
        return ask!(channel, logins_client::LoginsClient.approve(asked));
    }
    if path.ends_with("/End") {
        return ask!(channel, logins_client::LoginsClient.end(v1::EndLoginRequest {}));
    }
    let mut providers = v1::identity_providers_client::IdentityProvidersClient::new(channel);
    match path.trim_start_matches("/muster.v1.IdentityProviders/") {
        "Get" => providers.get(get(&resource)).await.map(drop),
        "List" => providers.list(list("")).await.map(drop),
        "Delete" => providers.delete(delete(resource)).await.map(drop),
        _ => {
            let asked = v1::SetProviderSecretRequest { resource, secret: "hush".into() };
            providers.set_secret(asked).await.map(drop)
        }
    }
}

pub(super) async fn alerts(path: &str, channel: Channel) -> Result<(), Status> {
    let tenant = "acme".to_owned();
    if path.ends_with("/List") {
        let asked = v1::ListAlertsRequest { tenant, ..Default::default() };
        return ask!(channel, alerts_client::AlertsClient.list(asked));
    }
    let spec = v1::SilenceSpec { all: true, reason: "a move".to_owned(), ..Default::default() };
    let (spec, duration) = (Some(spec), "1h".to_owned());
    let asked = v1::SilenceRequest { tenant, spec, duration, ..Default::default() };
    ask!(channel, alerts_client::AlertsClient.silence(asked))
}

pub(super) async fn routes(channel: Channel) -> Result<(), Status> {
    let asked = v1::ResolveRouteRequest {
        tenant: "acme".to_owned(),
        url: "/".to_owned(),
        ..Default::default()
    };
    ask!(channel, routes_client::RoutesClient.resolve(asked))
}

pub(super) async fn catalog(path: &str, channel: Channel) -> Result<(), Status> {
    let (tenant, package) = ("acme".to_owned(), "missing".to_owned());
    match path.trim_start_matches("/muster.v1.Catalog/") {
        "List" => ask!(
            channel,
            catalog_client::CatalogClient.list(v1::ListCatalogRequest { tenant, all: true })
        ),
        "Get" => ask!(
            channel,
            catalog_client::CatalogClient.get(v1::GetCatalogRequest { tenant, package })
        ),
        "Download" => {
            let asked = v1::DownloadCatalogRequest { tenant, package, ..Default::default() };
            ask!(channel, catalog_client::CatalogClient.download(asked))
        }
        "GetSource" => {
            ask!(channel, catalog_client::CatalogClient.get_source(v1::GetSourceRequest {}))
        }
        "SetSource" => {
            ask!(channel, catalog_client::CatalogClient.set_source(v1::SetSourceRequest::default()))
        }
        "Sync" => {
            ask!(channel, catalog_client::CatalogClient.sync(v1::SyncCatalogRequest::default()))
        }
        _ => panic!("{path} has no request in this test"),
    }
}

pub(super) async fn git_sources(path: &str, channel: Channel) -> Result<(), Status> {
    let resource = "tenants/acme/gitsources/missing".to_owned();
    let mut sources = v1::git_sources_client::GitSourcesClient::new(channel);
    match path.trim_start_matches("/muster.v1.GitSources/") {
        "List" => {
            sources.list(v1::ListSourcesRequest { tenant: "acme".to_owned() }).await.map(drop)
        }
        "GetStatus" => sources.get_status(v1::SourceRequest { resource }).await.map(drop),
        "GetPlan" => sources
            .get_plan(v1::SourcePlanRequest { resource, ..Default::default() })
            .await
            .map(drop),
        "PlanFiles" => {
            let asked = v1::PlanFilesRequest { resource, ..Default::default() };
            sources.plan_files(tokio_stream::once(asked)).await.map(drop)
        }
        "Approve" => sources
            .approve(v1::ApproveCommitRequest { resource, ..Default::default() })
            .await
            .map(drop),
        "Sync" => {
            sources.sync(v1::SyncSourceRequest { resource, ..Default::default() }).await.map(drop)
        }
        _ => panic!("{path} has no request in this test"),
    }
}
