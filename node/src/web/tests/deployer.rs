//! The repositories and tags of a deployer.

use super::*;
use api::v1::{self, deploy_request::Source, deployments_client::DeploymentsClient};
use model::RoleLimit;
use node_core::testing::{cluster, deployment, digest, image, operator, package, spec};

async fn deploy(node: &TestNode, caller: &str, deployment: &str, image: &str) -> tonic::Code {
    let clusters = v1::targets::Targets::Clusters(v1::ClusterNames { names: vec!["north".into()] });
    let request = v1::DeployRequest {
        tenant: "acme".into(),
        name: deployment.into(),
        // The name of its package.
        app: deployment.into(),
        source: Some(Source::Image(image.into())),
        targets: Some(v1::Targets { targets: Some(clusters) }),
        ..Default::default()
    };
    let mut client = DeploymentsClient::new(node.client(Some(operator(caller))));
    Box::pin(client.deploy(request)).await.err().map_or(tonic::Code::Ok, |status| status.code())
}

#[tokio::test]
async fn deployer_has_only_the_repositories_of_its_deployments() {
    let node = start().await;
    node.decide(cluster("acme", "north")).await;
    let mut digests = Vec::new();
    for (at, layer) in
        [(("web", "1"), "a"), (("web", "2"), "b"), (("web", "3"), "c"), (("shop-pay", "1"), "d")]
    {
        digests.push(push_container(&node, at, layer).await);
    }
    for (deployment, image) in [("shop", "web:1"), ("kiosk", "web:2"), ("billing", "shop-pay:1")] {
        assert_eq!(deploy(&node, "ci", deployment, image).await, tonic::Code::Ok);
    }
    let pipeline = client(&node, "pipeline", Role::Viewer).await;
    let limit = RoleLimit { deployments: [name("shop")].into(), ..RoleLimit::default() };
    node.decide(Command::bind_limited(name("pipeline"), name("acme"), Role::Deployer, limit)).await;

    let manifest = pipeline.get("/v2/acme/web/manifests/3").await.body;
    let layer = Digest::of(b"d");
    let mount = format!("shop/blobs/uploads/?mount={layer}");
    let (blob, mount_from) = (format!("shop/blobs/{layer}"), format!("{mount}&from=acme/shop-pay"));
    for (method, path, status) in [
        ("GET", "web/tags/list", 200),
        ("PUT", "web/manifests/4", 201),
        ("PUT", "web/manifests/1", 201),
        ("PUT", "web/manifests/2", 403),
        ("DELETE", "web/manifests/4", 403),
        ("POST", "shop/api/blobs/uploads/", 202),
        ("POST", "shop-api/blobs/uploads/", 202),
        ("POST", "shopping/blobs/uploads/", 403),
        ("POST", "shop-pay/blobs/uploads/", 403),
        ("POST", "docker.io/library/web/blobs/uploads/", 403),
        ("GET", "shop-pay/manifests/1", 403),
        ("GET", "missing/manifests/1", 403),
        // An upload begins instead of a mount.
        ("POST", mount.as_str(), 202),
        ("POST", mount_from.as_str(), 202),
        ("GET", blob.as_str(), 404),
    ] {
        let (path, headers) = (format!("/v2/acme/{path}"), [("content-type", MANIFEST)]);
        let body = if method == "PUT" { manifest.clone() } else { Bytes::new() };
        let answer = pipeline.send((method, &path), &headers, body).await;
        assert_eq!(answer.status, status, "{method} {path}: {:?}", answer.body);
    }
    let shipped = pipeline.push_blob("acme/volume-content", b"file").await;
    assert_eq!(pipeline.get(&format!("/v2/acme/volume-content/blobs/{shipped}")).await.status, 404);

    for image in ["shop-pay:1", "shop-pay:2", "missing:1"] {
        assert_eq!(deploy(&node, "pipeline", "shop", image).await, tonic::Code::PermissionDenied);
    }
    assert_eq!(deploy(&node, "pipeline", "shop", &digests[3]).await, tonic::Code::NotFound);
    assert_eq!(deploy(&node, "pipeline", "shop", "web:4").await, tonic::Code::Ok);

    // An equal image in its own repository opens no other.
    push_container(&node, ("shop", "8"), "e").await;
    assert_eq!(deploy(&node, "pipeline", "shop", "shop:8").await, tonic::Code::Ok);
    assert_eq!(push_container(&node, ("shop", "9"), "d").await, digests[3]);
    assert_eq!(deploy(&node, "pipeline", "shop", "shop:9").await, tonic::Code::Ok);
    assert_eq!(pipeline.get("/v2/acme/shop-pay/manifests/1").await.status, 403);
}

#[tokio::test]
async fn equal_digest_neither_gives_nor_takes_nor_names_a_repository() {
    let node = start().await;
    node.decide(cluster("acme", "north")).await;
    for (at, layer) in [(("zorn", "1"), "a"), (("box", "7"), "a"), (("box", "8"), "b")] {
        push_container(&node, at, layer).await;
    }
    for (deployment, image) in [("hidden", "zorn:1"), ("stack", "box:7")] {
        assert_eq!(deploy(&node, "ci", deployment, image).await, tonic::Code::Ok);
    }
    let pipeline = client(&node, "pipeline", Role::Viewer).await;
    let limit = RoleLimit { deployments: [name("stack")].into(), ..RoleLimit::default() };
    node.decide(Command::bind_limited(name("pipeline"), name("acme"), Role::Deployer, limit)).await;
    for (repository, status) in [("box", 202), ("zorn", 403)] {
        let path = format!("/v2/acme/{repository}/blobs/uploads/");
        let answer = pipeline.send(("POST", &path), &[], Bytes::new()).await;
        let names_own = String::from_utf8_lossy(&answer.body).contains("such as box, stack");
        assert_eq!(answer.status, status, "{:?}", answer.body);
        assert_eq!(names_own, status == 403, "{:?}", answer.body);
    }
    assert_eq!(deploy(&node, "pipeline", "stack", "box:8").await, tonic::Code::Ok);

    let channel = node.client(Some(operator("pipeline")));
    let resource = "tenants/acme/deployments/stack".to_owned();
    let mut fleet = v1::fleet_client::FleetClient::new(channel.clone());
    let report = Box::pin(fleet.get_rollout(v1::FleetResourceRequest { resource })).await;
    let report = format!("{:?}", report.unwrap().into_inner());
    assert!(report.contains("box:7 (sha256:") && !report.contains("zorn"), "{report}");

    let digest = push_container(&node, ("stack", "1"), "a").await;
    let forged = format!(
        "{{apiVersion: muster/v1, kind: Package, metadata: {{name: stack, annotations: {{{}: 'zorn:1@{digest}'}}}}, spec: \
         {{version: x, applications: [{{name: stack, version: '1', driver: container, image: '{digest}'}}]}}}}",
        model::SOURCES_ANNOTATION
    );
    let mode = v1::ApplyMode::Merge.into();
    let request = v1::ApplyManifestsRequest {
        tenant: "acme".into(),
        data: format!("--- {forged}\n").into(),
        mode,
        ..Default::default()
    };
    let mut apply = v1::apply_client::ApplyClient::new(channel);
    let refusal = Box::pin(apply.apply_manifests(request)).await.unwrap_err();
    let refusal = api::status::ClientError::from(refusal);
    assert!(refusal.message.contains("from a repository that"), "{refusal:?}");
}

#[tokio::test]
async fn claimed_source_ends_when_only_others_run_from_it() {
    let node = start().await;
    let mut claiming = package("acme", "shop", digest(1));
    if let Command::ApplyPackage { draft, .. } = &mut claiming {
        let claim = format!("shop-pay:1@{}", digest(1));
        draft.annotations.insert(model::SOURCES_ANNOTATION.to_owned(), claim);
    }
    let shop = deployment("acme", "shop", spec("shop", "north"));
    for command in [cluster("acme", "north"), image("acme", digest(1)), claiming, shop] {
        node.decide(command).await;
    }
    push_container(&node, ("shop-pay", "1"), "d").await;
    let pipeline = client(&node, "pipeline", Role::Viewer).await;
    let limit = RoleLimit { deployments: [name("shop")].into(), ..RoleLimit::default() };
    node.decide(Command::bind_limited(name("pipeline"), name("acme"), Role::Deployer, limit)).await;
    let path = "/v2/acme/shop-pay/manifests/1";
    assert_eq!(pipeline.get(path).await.status, 200);
    assert_eq!(deploy(&node, "ci", "billing", "shop-pay:1").await, tonic::Code::Ok);
    assert_eq!(pipeline.get(path).await.status, 403);
}

#[tokio::test]
async fn deployer_names_uploaded_content_only_after_sending_it() {
    let node = start().await;
    node.decide(cluster("acme", "north")).await;
    push_container(&node, ("shop", "1"), "a").await;
    assert_eq!(deploy(&node, "ci", "shop", "shop:1").await, tonic::Code::Ok);
    let pipeline = client(&node, "pipeline", Role::Viewer).await;
    let limit = RoleLimit { deployments: [name("shop")].into(), ..RoleLimit::default() };
    node.decide(Command::bind_limited(name("pipeline"), name("acme"), Role::Deployer, limit)).await;

    let zip = node_core::testing::image_bytes();
    let (digest, size_bytes) = (Digest::of(&zip).to_string(), zip.len() as u64);
    let upload = async |caller: &str, bytes: &[u8]| {
        let mut client =
            v1::artifacts_client::ArtifactsClient::new(node.client(Some(operator(caller))));
        let begin =
            v1::BeginUploadRequest { tenant: "acme".into(), digest: digest.clone(), size_bytes };
        let begun = client.begin_upload(begin).await.unwrap().into_inner();
        assert_eq!((begun.offset, begun.finished), (0, false), "{caller}");
        let (tenant, upload_id, digest) = ("acme".to_owned(), begun.id, digest.clone());
        let finish = v1::FinishUploadRequest {
            tenant: tenant.clone(),
            upload_id: upload_id.clone(),
            digest: digest.clone(),
            request_id: String::new(),
        };
        let chunk = v1::WriteChunkRequest {
            tenant,
            upload_id,
            digest,
            offset: 0,
            data: bytes.to_vec().into(),
        };
        (client.write_chunk(chunk).await.is_ok(), client.finish_upload(finish).await.is_ok())
    };
    assert_eq!(Box::pin(upload("ci", &zip)).await, (true, true));
    assert_eq!(Box::pin(upload("pipeline", &vec![0; zip.len()])).await, (false, false));
    assert_eq!(deploy(&node, "pipeline", "shop", &digest).await, tonic::Code::NotFound);
    assert_eq!(Box::pin(upload("pipeline", &zip)).await, (true, true));
    let by = (&name("acme"), &model::Caller::Operator(name("pipeline")));
    assert!(node.context.may_name(by, digest.parse().unwrap()));

    let files = push_container(&node, ("volume-content", "1"), "b").await;
    let (reference, path) = (
        format!("acme/volume-content@{files}"),
        format!("/v2/acme/volume-content/manifests/{files}"),
    );
    let owner = client(&node, "ci", Role::Operator).await;
    let manifest = owner.get(&path).await;
    let config = manifest.json()["config"]["digest"].as_str().unwrap().to_owned();
    let config_bytes = owner.get(&format!("/v2/acme/volume-content/blobs/{config}")).await.body;
    let begin = format!("/v2/acme/volume-content/blobs/uploads/?digest={config}");
    assert_eq!(pipeline.send(("POST", &begin), &[], config_bytes).await.status, 201);
    for (has_layer, code) in [(false, tonic::Code::NotFound), (true, tonic::Code::Ok)] {
        let put = pipeline
            .send(("PUT", &path), &[("content-type", MANIFEST)], manifest.body.clone())
            .await;
        assert_eq!(put.status == 201, has_layer, "{:?}", put.body);
        assert_eq!(deploy(&node, "pipeline", "shop", &reference).await, code);
        pipeline.push_blob("acme/volume-content", b"b").await;
    }
}
