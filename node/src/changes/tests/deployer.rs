//! The changes that a deployer may make, and those that need an operator.

use super::*;
use crate::changes::secrets::set_command;
use api::v1::{deploy_request::Source, deployments_client::DeploymentsClient};
use model::{ClusterSpec, Command, DriverKind, RoleLimit};
use node_core::testing::{draft, host};

const TILL: &str = "tenants/acme/deployments/till";
/// The application as an operator has deployed it. An override hides the secret `prod`.
const GRANTED: &str = "env: {A: {secret: {name: prod, key: k}}}, \
    volumes: [{path: /data, name: data}, {path: /srv, hostPath: /srv, readOnly: true}]";
const SPEC: &str =
    "targets: {clusters: [south]}, overrides: {web: {env: {A: {secret: {name: own, key: k}}}}}";

enum Ask {
    /// A new version of `till`: fields of its application and of its deployment, instead of the granted ones.
    Update(String, String),
    Apply(&'static str),
    Patch(&'static str),
    Deploy(Box<v1::DeployRequest>),
    Rollback(v1::RollbackDeploymentRequest),
    Pause(&'static str, bool),
}

fn with(fields: &str) -> Ask {
    Ask::Update(format!("{GRANTED}, {fields}"), SPEC.into())
}

fn instead(fields: &str) -> Ask {
    Ask::Update(fields.into(), SPEC.into())
}

fn spec_with(fields: &str) -> Ask {
    Ask::Update(GRANTED.into(), format!("{SPEC}, {fields}"))
}

fn deploy(deployment: &str, source: Source, now: bool) -> Ask {
    let (tenant, name, source) = ("acme".into(), deployment.into(), Some(source));
    Ask::Deploy(Box::new(v1::DeployRequest { tenant, name, source, now, ..Default::default() }))
}

fn project(password: &str) -> Source {
    let text = format!(
        "services:\n  db: {{image: '{}', environment: {{DB_PASSWORD: {password}}}}}\n",
        digest(2)
    );
    let files = [("compose.yaml".to_owned(), text)].into();
    Source::Compose(v1::ComposeProject { folder: "stack".into(), files, ..Default::default() })
}

fn rollback(resource: &str, generation: u64) -> Ask {
    let resource = resource.into();
    Ask::Rollback(v1::RollbackDeploymentRequest { resource, generation, ..Default::default() })
}

async fn ask(node: &TestNode, caller: &str, asked: Ask) -> Result<(), Status> {
    let channel = node.client(Some(operator(caller)));
    let mut deployments = DeploymentsClient::new(channel.clone());
    let manifests = match asked {
        Ask::Update(application, spec) => {
            let version = format!("version: v{}", state(node).globals.revision.0);
            let web = format!("name: web, version: '1', driver: container, image: '{}'", digest(2));
            let package = format!(
                "kind: Package, metadata: {{name: till}}, spec: {{{version}, applications: [{{{web}, {application}}}]}}"
            );
            let deployment = format!(
                "kind: Deployment, metadata: {{name: till}}, spec: {{package: till, {version}, {spec}}}"
            );
            request(ApplyMode::Merge, &[&package, &deployment])
        }
        Ask::Apply(manifest) => {
            request(ApplyMode::Merge, &[&manifest.replace("IMAGE", &digest(1).to_string())])
        }
        Ask::Patch(manifest) => request(ApplyMode::Patch, &[manifest]),
        Ask::Deploy(asked) => return Box::pin(deployments.deploy(*asked)).await.map(drop),
        Ask::Rollback(asked) => return deployments.rollback(asked).await.map(drop),
        Ask::Pause(resource, now) => {
            let asked = v1::PauseRolloutRequest {
                resource: resource.into(),
                paused: !now,
                now,
                ..Default::default()
            };
            return deployments.pause_rollout(asked).await.map(drop);
        }
    };
    // Its consent counts only for some kinds.
    let manifests = v1::ApplyManifestsRequest { allow_removal: (1..=7).collect(), ..manifests };
    Box::pin(ApplyClient::new(channel).apply_manifests(manifests)).await.map(drop)
}

/// `ci` deploys `till`, the project `stack`, and `twin`, which has the package of `shop`.
async fn fleet() -> TestNode {
    let node = start().await;
    let mut container = image("acme", digest(2));
    if let Command::RegisterImage { application, .. } = &mut container {
        application.driver = DriverKind::Container;
    }
    let (tenant, members) = (name("acme"), ClusterSpec::of([name("h1")].into()));
    let south =
        Command::ApplyCluster { tenant: tenant.clone(), draft: draft("south"), spec: members };
    let deployments = ["till", "stack", "twin", "new"].map(name).into();
    let limit = RoleLimit { deployments, ..RoleLimit::default() };
    let binding = Command::bind_limited(name("ci"), tenant.clone(), Role::Deployer, limit);
    let twin = deployment("acme", "twin", spec("shop", "north"));
    for command in [container, host("acme", "h1"), south, twin, binding] {
        node.decide(command).await;
    }
    let requiring = "kind: Package, metadata: {name: till}, spec: {version: '2', \
        applications: [{name: web, version: '1', driver: exec, image: 'IMAGE'}], \
        profiles: [{name: usual, requires: [{package: shop, version: '1'}]}]}";
    let shared = "kind: Package, metadata: {name: shop}, spec: {version: '2', \
        applications: [{name: web, version: '1', driver: exec, image: 'IMAGE'}]}";
    for manifest in [requiring, shared] {
        ask(&node, "ann", Ask::Apply(manifest)).await.unwrap();
    }
    node.decide(package("acme", "till", digest(1))).await;
    for secret in ["own", "prod"].map(name) {
        let set = set_command(&node.context, &state(&node), (&tenant, &secret), &[("k", "v")]);
        node.decide(set.unwrap()).await;
    }
    for first in [with("privileged: true"), instead(GRANTED)] {
        ask(&node, "ann", first).await.unwrap();
    }
    let Ask::Deploy(mut stack) = deploy("", project("first-Pw"), false) else { unreachable!() };
    let clusters = v1::targets::Targets::Clusters(v1::ClusterNames { names: vec!["north".into()] });
    stack.targets = Some(v1::Targets { targets: Some(clusters) });
    ask(&node, "ann", Ask::Deploy(stack)).await.unwrap();
    node
}

/// Each request, with a part of the field and of the message of its refusal.
#[rustfmt::skip]
fn refusals() -> Vec<(Ask, &'static str, &'static str)> {
    let (stored, other) = (|| Source::Image(digest(1).to_string()), "does not name");
    vec![
        (deploy("shop", stored(), false), "name", other),
        (deploy("missing", stored(), false), "name", other),
        (deploy("new", stored(), false), "name", "create a deployment"),
        (deploy("shop", project("x"), false), "name", other),
        (deploy("till", Source::Package("hidden@1".into()), false), "package", "do not have"),
        (deploy("till", Source::Package("shop@1".into()), false), "package", "change the package"),
        (deploy("till", Source::Package("till@1".into()), false), "driver", "driver exec"),
        (deploy("till", Source::Package("till@2".into()), false), "requires", "are required"),
        (deploy("till", Source::KeepVersion(true), true), "now", "freezes"),
        (rollback("tenants/acme/deployments/shop", 0), "name", other),
        (rollback(TILL, 1), "container", "privileged"),
        (Ask::Pause("tenants/acme/deployments/shop", false), "name", other),
        (Ask::Pause(TILL, true), "now", "freezes"),
        (Ask::Patch("kind: Deployment, metadata: {name: shop}, spec: {stopped: true}"), "name", other),
        (Ask::Patch("kind: Deployment, metadata: {name: till, labels: {a: b}}"), "labels", "change labels"),
        (Ask::Patch("kind: Deployment, metadata: {name: till}, spec: {stopped: true}"), "stopped", "stop or start"),
        (Ask::Patch("kind: Deployment, metadata: {name: till}, spec: {targets: {clusters: [north, south]}}"), "targets", "the targets"),
        (Ask::Patch("kind: Deployment, metadata: {name: till}, spec: {overrides: {web: {targets: {clusters: [south]}}}}"), "overrides", "targets of an application"),
        (Ask::Apply("kind: Package, metadata: {name: shop, labels: {a: b}}, spec: {version: '2', applications: [{name: web, version: '1', driver: exec, image: 'IMAGE'}]}"), "package", "another deployment uses"),
        (Ask::Apply("kind: Package, metadata: {name: shop}, spec: {version: '4', applications: [{name: web, version: '1', driver: exec, image: 'IMAGE', env: {B: {secret: {name: prod, key: k}}}}]}"), "env", "secret prod to a package"),
        (Ask::Apply("kind: Package, metadata: {name: till, labels: {kind: extension}}, spec: {version: x, applications: [{name: web, version: '1', driver: exec, image: 'IMAGE'}]}"), "labels", "extension"),
        (Ask::Update(GRANTED.into(), "targets: {clusters: [south]}".into()), "env", "secret prod"),
        (instead("env: {B: {secret: {name: prod, key: k}}}"), "env", "secret prod"),
        (instead("env: {B: {secret: {name: 'site-${cluster.name}', key: k}}}"), "env", "secret site-"),
        (instead("env: {B: {database: {name: sales, field: url}}}"), "env", "database sales"),
        (spec_with("onClusters: [{targets: {selector: {a: b}}, overrides: {web: {env: {B: {secret: {name: prod, key: k}}}}}}]"), "env", "secret prod"),
        (spec_with("strategy: {ignoreWindows: true}"), "strategy", "windows"),
        (spec_with("strategy: {restoreData: true}"), "strategy", "restore data"),
        (with("privileged: true"), "container", "privileged"),
        (with("capAdd: [NET_ADMIN]"), "container", "NET_ADMIN"),
        (with("devices: [/dev/ttyUSB0]"), "devices", "/dev/ttyUSB0"),
        (with("network: host"), "network", "the host's network"),
        (with("network: {shared: [office]}"), "network", "shared network office"),
        (with("address: 192.168.1.50"), "address", "192.168.1.50"),
        (with("hostSelector: {model: safe}"), "hostSelector", "the hosts with"),
        (with("failoverWithoutData: true"), "failoverWithoutData", "without data"),
        (instead("volumes: [{path: /srv, hostPath: /srv}]"), "volumes", "/srv for writing"),
        (instead("volumes: [{path: /old, name: old, external: true}]"), "volumes", "external volume old"),
        (instead("volumes: [{path: /srv, hostPath: /srv, readOnly: true}]"), "allow_removal", "volume"),
    ]
}

#[tokio::test]
async fn deployer_updates_its_deployments_and_gains_nothing() {
    let node = Box::pin(fleet()).await;
    let mut wrong = Vec::new();
    for (row, (asked, field, message)) in refusals().into_iter().enumerate() {
        let before = state(&node).rows_hash();
        let error = ask(&node, "ci", asked).await.err().map(ClientError::from);
        let is_refused = error.as_ref().is_some_and(|error| {
            error.reason == "ROLE"
                && error.field.contains(field)
                && error.message.contains(message)
                && error.remedy.contains("an operator can")
        });
        if !is_refused || state(&node).rows_hash() != before {
            wrong.push(format!("refusal {row} ({message}): {error:?}"));
        }
    }
    let permitted = [
        with("args: [--fast]"),
        spec_with("strategy: {maxUnavailable: 2}"),
        spec_with("onClusters: [{targets: {selector: {a: b}}, overrides: {web: {env: {B: b}}}}]"),
        // It gives up the secret, and may take that back.
        Ask::Update(
            GRANTED.replace("{secret: {name: prod, key: k}}", "a"),
            "targets: {clusters: [south]}".into(),
        ),
        rollback(TILL, 2),
        deploy("", project("second-Pw"), false),
        Ask::Apply(
            "kind: Package, metadata: {name: shop}, spec: {version: '3', \
             applications: [{name: web, version: '1', driver: exec, image: 'IMAGE'}]}",
        ),
        Ask::Patch(
            "kind: Deployment, metadata: {name: twin}, spec: {overrides: {web: {env: {B: b}}}}",
        ),
    ];
    for (row, asked) in permitted.into_iter().enumerate() {
        let before = state(&node).rows_hash();
        let error = ask(&node, "ci", asked).await.err().map(ClientError::from);
        if error.is_some() || state(&node).rows_hash() == before {
            wrong.push(format!("permitted change {row}: {error:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let cluster = Ask::Apply("kind: Cluster, metadata: {name: west}");
    assert_eq!(ask(&node, "ci", cluster).await.unwrap_err().code(), tonic::Code::PermissionDenied);
}

#[tokio::test]
async fn rollback_of_a_deployer_waits_for_windows_and_freezes() {
    let node = Box::pin(fleet()).await;
    let freeze = "kind: Window, metadata: {name: sale}, spec: {freeze: true, start: 1970-01-02, end: 2101-12-28}";
    ask(&node, "ann", Ask::Apply(freeze)).await.unwrap();
    for update in [with("args: [one]"), with("args: [two]")] {
        ask(&node, "ci", update).await.unwrap();
    }
    for (caller, generation, is_urgent) in [("ci", 3, false), ("ann", 4, true)] {
        ask(&node, caller, rollback(TILL, generation)).await.unwrap();
        let row = state(&node).deployment(&name("acme"), &name("till")).unwrap().clone();
        assert_eq!(*row.rollout.as_ref().unwrap().now, is_urgent, "{caller}");
    }
}

#[tokio::test]
async fn deployer_of_a_chart_changes_only_its_images() {
    let node = Box::pin(fleet()).await;
    for (number, origin) in [(3, ""), (4, ""), (5, "library"), (6, "library"), (7, "stranger")] {
        let mut command = image("acme", digest(number));
        if let Command::RegisterImage { application, parts, .. } = &mut command {
            application.driver = if number < 5 { DriverKind::Helm } else { DriverKind::Container };
            parts.names.extend((number >= 5).then(|| format!("docker.io/{origin}/web")));
        }
        node.decide(command).await;
        node.context
            .note_upload((&name("acme"), &model::Caller::Operator(name("ci"))), digest(number));
    }
    let granted = format!(
        "image: '{}', values: {{rbac: false}}, set: {{job.tag: a, mode: a}}, images: ['web:1@{}']",
        digest(3),
        digest(5)
    );
    let apply = async |caller: &str, fields: &str| {
        let version = format!("version: v{}", state(&node).globals.revision.0);
        let package = format!(
            "kind: Package, metadata: {{name: new}}, spec: {{{version}, applications: \
             [{{name: web, version: '1', driver: helm, numPartitions: 1, {fields}}}]}}"
        );
        let deployment = format!(
            "kind: Deployment, metadata: {{name: new}}, \
             spec: {{package: new, {version}, targets: {{clusters: [north]}}}}"
        );
        let mut client = ApplyClient::new(node.client(Some(operator(caller))));
        let both = request(ApplyMode::Merge, &[&package, &deployment]);
        let both = v1::ApplyManifestsRequest { allow_removal: (1..=7).collect(), ..both };
        Box::pin(client.apply_manifests(both)).await.err().map(ClientError::from)
    };
    let error = apply("ann", &granted).await;
    assert!(error.is_none(), "{error:?}");
    let [chart, other, old, new, foreign] = [3, 4, 5, 6, 7].map(|at| digest(at).to_string());
    for (from, to, refusal) in [
        (chart.as_str(), other.as_str(), "another chart"),
        ("rbac: false", "rbac: true", "other values"),
        ("mode: a", "mode: b", "other values"),
        (", mode: a", "", "other values"),
        ("mode: a", "mode: a, rbac.tag: a", "other values"),
        ("mode: a", r#"mode: a, image.tag: "2\nhostPID: true""#, "other values"),
        ("set:", "env: {rbac: 'true'}, set:", "other values"),
        ("web:1", "dns:1", "dns"),
        (old.as_str(), foreign.as_str(), "of another repository"),
        ("job.tag: a", "job.tag: b, image.tag: 2", ""),
        (old.as_str(), new.as_str(), ""),
    ] {
        match apply("ci", &granted.replace(from, to)).await {
            Some(error) => assert!(
                !refusal.is_empty() && error.reason == "ROLE" && error.message.contains(refusal),
                "{to}: {error:?}"
            ),
            None => assert_eq!(refusal, "", "{to}"),
        }
    }
}

#[tokio::test]
async fn deployer_sets_a_tag_without_the_chart_and_the_other_values() {
    let node = Box::pin(fleet()).await;
    let mut chart = image("acme", digest(3));
    if let Command::RegisterImage { application, .. } = &mut chart {
        (application.driver, application.num_partitions) = (DriverKind::Helm, 1);
    }
    node.decide(chart).await;
    let keep = || Source::KeepVersion(true);
    for (caller, source, (path, text), refusal) in [
        ("ann", Source::Image(digest(3).to_string()), ("size", "1"), ""),
        ("ann", keep(), ("auth.password", "first-Pw"), ""),
        ("ci", keep(), ("image.tag", "2"), ""),
        ("ci", keep(), ("size", "2"), "other values"),
        ("ci", keep(), ("auth.password", "second-Pw"), "other values"),
    ] {
        let Ask::Deploy(mut asked) = deploy("new", source, false) else { unreachable!() };
        let north =
            v1::targets::Targets::Clusters(v1::ClusterNames { names: vec!["north".into()] });
        (asked.app, asked.targets) = ("new".into(), Some(v1::Targets { targets: Some(north) }));
        asked.settings.get_or_insert_default().set.insert(path.into(), text.into());
        match ask(&node, caller, Ask::Deploy(asked)).await.map_err(ClientError::from) {
            Ok(()) => assert_eq!(refusal, "", "{path}"),
            Err(error) => {
                assert!(!refusal.is_empty() && error.message.contains(refusal), "{error:?}")
            }
        }
    }
}

#[tokio::test]
async fn version_that_is_stored_again_inherits_no_permission() {
    let node = Box::pin(fleet()).await;
    for update in ["args: [one]", "args: [two]", "args: [three]"] {
        ask(&node, "ci", with(update)).await.unwrap();
    }
    let (tenant, package) = (name("acme"), name("till"));
    let row = state(&node).deployment(&tenant, &package).unwrap().clone();
    // The first generation is the privileged one.
    let mut past = row.revisions.iter().skip(1).map(|past| past.spec.version.clone());
    let version = past.find(|own| row.specs().all(|(.., spec)| spec.version != *own)).unwrap();
    let again = format!(
        "kind: Package, metadata: {{name: till}}, spec: {{version: {version}, applications: \
         [{{name: web, version: '1', driver: container, image: '{}', {GRANTED}, privileged: true}}]}}",
        digest(2)
    );
    node.decide(Command::DeletePackage { tenant, package, version }).await;
    let mut client = ApplyClient::new(node.client(Some(operator("ci"))));
    Box::pin(client.apply_manifests(request(ApplyMode::Merge, &[&again]))).await.unwrap();
    let error = ClientError::from(ask(&node, "ci", with("privileged: true")).await.unwrap_err());
    assert!(error.reason == "ROLE" && error.message.contains("privileged"), "{error:?}");
}

#[tokio::test]
async fn answers_tell_a_deployer_nothing_about_other_packages() {
    let node = Box::pin(fleet()).await;
    let (channel, mut answers) = (node.client(Some(operator("ci"))), Vec::new());
    let manifest = |package: &str, profile: &str| {
        let web = format!("name: web, version: '1', driver: exec, image: '{}'", digest(1));
        let spec = format!("version: '7', applications: [{{{web}}}], profiles: [{{{profile}}}]");
        let text = format!("kind: Package, metadata: {{name: {package}}}, spec: {{{spec}}}");
        request(ApplyMode::Merge, &[&text])
    };
    for _ in 0..2 {
        let requiring =
            manifest("till", "name: usual, requires: [{package: hidden, version: '7'}]");
        let plan = v1::ApplyManifestsRequest { validate_only: true, ..requiring };
        let plan = Box::pin(ApplyClient::new(channel.clone()).apply_manifests(plan)).await;
        answers.push(plan.unwrap().into_inner().warnings);
        send(&node, manifest("hidden", "name: usual")).await.unwrap();
    }
    assert_eq!(answers[0], answers[1]);
}
