//! Compose projects: versions, secrets, paths, names, tags, and their crossings with rollbacks, other people and other tenants.

mod consent;
mod kept;
mod outdated;
mod overrides;
mod passwords;
mod rehearsals;
mod reports;
mod values;

use crate::{
    tests::node::{TestNode, deployment_of},
    web::tests::push_container,
};
use api::{
    status::{ClientError, manifest_errors},
    v1::{
        self, deploy_request::Source, deployments_client::DeploymentsClient,
        secrets_client::SecretsClient,
    },
};
use artifact::content::{ContentEntry, PackedContent};
use consensus::Ledger;
use model::{Caller, Command, DriverKind, Name, NodeId, Role, Scope, State, Value, limits};
use node_core::{
    testing,
    testing::{cluster, digest, name, operator, tenant},
};
use std::collections::BTreeMap;
use tonic::Status;

/// `ann` operates `acme`, whose cluster `north` has no host. Images 1 and 2 are containers.
async fn start() -> TestNode {
    let node = TestNode::start().await;
    for command in
        [tenant("acme"), tenant("beta"), cluster("acme", "north"), cluster("beta", "north")]
    {
        node.decide(command).await;
    }
    for (tenant, number) in [("acme", 1), ("acme", 2), ("beta", 1)] {
        let mut image = testing::image(tenant, digest(number));
        if let Command::RegisterImage { application, .. } = &mut image {
            application.driver = DriverKind::Container;
        }
        node.decide(image).await;
    }
    node.bind("ann", Scope::Tenant(name("acme")), Role::Operator).await;
    node
}

/// The project `shop` with these services, in which `IMAGE` is image 1.
fn project(services: &str, files: &[(&str, &str)]) -> v1::ComposeProject {
    let text = format!("services:\n{services}").replace("IMAGE", &format!("'{}'", digest(1)));
    let files = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
    let files = files.chain([("compose.yaml".to_owned(), text)]).collect();
    v1::ComposeProject { folder: "shop".into(), files, ..Default::default() }
}

/// A database with a password, and a service without one.
fn shop(password: &str) -> v1::ComposeProject {
    let services = "  db: {image: IMAGE, environment: {DB_PASSWORD: $PW}}\n  web: {image: IMAGE}\n";
    project(services, &[(".env", &format!("PW={password}"))])
}

/// A deploy to `north` that allows all removals.
fn request(project: v1::ComposeProject) -> v1::DeployRequest {
    let clusters = v1::targets::Targets::Clusters(v1::ClusterNames { names: vec!["north".into()] });
    v1::DeployRequest {
        tenant: "acme".into(),
        source: Some(Source::Compose(project)),
        targets: Some(v1::Targets { targets: Some(clusters) }),
        allow_removal: (1..).take_while(|kind| v1::RemovalKind::try_from(*kind).is_ok()).collect(),
        ..Default::default()
    }
}

fn deployments(node: &TestNode, caller: &str) -> DeploymentsClient<tonic::transport::Channel> {
    DeploymentsClient::new(node.client(Some(operator(caller))))
}

async fn send(node: &TestNode, request: v1::DeployRequest) -> Result<v1::ApplyResponse, Status> {
    Box::pin(deployments(node, "ann").deploy(request)).await.map(tonic::Response::into_inner)
}

async fn deploy(node: &TestNode, project: v1::ComposeProject) -> v1::ApplyResponse {
    send(node, request(project)).await.unwrap()
}

async fn refusal(node: &TestNode, request: v1::DeployRequest) -> ClientError {
    let before = state(node).rows_hash();
    let error = ClientError::from(send(node, request).await.unwrap_err());
    assert_eq!(state(node).rows_hash(), before, "{error:?}");
    error
}

fn state(node: &TestNode) -> State {
    node.context.ledger.read(State::clone)
}

fn applications(node: &TestNode) -> BTreeMap<String, model::Application> {
    let (state, spec) = (state(node), deployment_of(node, "acme", "shop").spec);
    let all = state.package_of(&name("acme"), &spec).unwrap().applications.iter();
    all.map(|application| (application.name.to_string(), application.clone())).collect()
}

/// The secret of the present version's password, and that password.
fn password(node: &TestNode) -> (Name, String) {
    let variable = applications(node)["db"].env["DB_PASSWORD"].clone();
    let Value::SecretRef { name: secret, key, .. } = variable else { panic!("{variable:?}") };
    let sealed = state(node).secret(&name("acme"), &secret).unwrap().values[&key].clone();
    let value = node.context.open((&name("acme"), &secret, &key), &sealed).unwrap();
    (secret, String::from_utf8(value.expose().clone()).unwrap())
}

fn keys(node: &TestNode, secret: &Name) -> usize {
    state(node).secret(&name("acme"), secret).map_or(0, |secret| secret.values.len())
}

fn version(node: &TestNode) -> String {
    deployment_of(node, "acme", "shop").spec.version
}

#[tokio::test]
async fn changed_password_changes_one_service_and_rollbacks_bring_back_the_earlier_ones() {
    let node = start().await;
    let before = state(&node).rows_hash();
    let plan = v1::DeployRequest { validate_only: true, ..request(shop("first-Pw")) };
    let plan = send(&node, plan).await.unwrap();
    assert_eq!(
        (state(&node).rows_hash(), &plan.secret_variables[..]),
        (before, &["db.DB_PASSWORD".to_owned()][..])
    );
    let (first, web) = (deploy(&node, shop("first-Pw")).await, applications(&node).remove("web"));
    assert_eq!(plan.outcomes[0].resource, first.outcomes[0].resource);
    assert!(deploy(&node, shop("first-Pw")).await.outcomes.iter().all(|outcome| !outcome.changed));
    let second = deploy(&node, shop("second-Pw")).await;
    deploy(&node, shop("third-Pw")).await;
    assert_eq!(applications(&node).remove("web"), web);
    let everything = format!("{plan:?} {first:?} {second:?} {:?}", applications(&node));
    assert!(!everything.contains("-Pw"), "{everything}");
    let mut secrets = SecretsClient::new(node.client(Some(operator("ann"))));
    secrets.rotate_keys(v1::RotateKeysRequest { tenant: "acme".into() }).await.unwrap();
    assert!(deploy(&node, shop("third-Pw")).await.outcomes.iter().all(|outcome| !outcome.changed));
    for (generation, expected) in [(2, "second-Pw"), (1, "first-Pw")] {
        let resource = "tenants/acme/deployments/shop".to_owned();
        let back = v1::RollbackDeploymentRequest { resource, generation, ..Default::default() };
        deployments(&node, "ann").rollback(back).await.unwrap();
        assert_eq!(password(&node).1, expected);
    }
    let set = v1::SetSecretRequest {
        resource: format!("tenants/acme/secrets/{}", password(&node).0),
        values: [("any".to_owned(), "x".into())].into(),
        ..Default::default()
    };
    assert!(secrets.set(set).await.unwrap_err().message().contains("holds the passwords of shop"));
}

#[tokio::test]
async fn scale_changes_in_the_file_and_limits_reserve_nothing() {
    let node = start().await;
    for scale in [1, 3, 0, 2] {
        let services =
            format!("  db: {{image: IMAGE, cpus: 2}}\n  web: {{image: IMAGE, scale: {scale}}}\n");
        deploy(&node, project(&services, &[])).await;
        let all = applications(&node);
        assert_eq!(all.get("web").map_or(0, |web| web.num_partitions), scale);
        assert_eq!(all["db"].process.reservations.cpu_millis, Some(0));
    }
}

#[tokio::test]
async fn values_go_with_their_last_package_and_a_full_secret_loses_only_versions_beyond_the_history()
 {
    let node = start().await;
    let many = |round: usize, count: usize| {
        let others: String =
            (1..count).map(|number| format!(", K{number}_TOKEN: t{round}")).collect();
        project(
            &format!("  db: {{image: IMAGE, environment: {{DB_PASSWORD: p{round}{others}}}}}\n"),
            &[],
        )
    };
    // Without a host no update ends, so the cluster keeps this version.
    deploy(&node, project("  db: {image: IMAGE}\n", &[])).await;
    deploy(&node, many(0, 10)).await;
    let (secret, first) = (password(&node).0, version(&node));
    for round in 1..=25 {
        let warnings = deploy(&node, many(round, 10)).await.warnings;
        let removed = warnings.iter().find(|warning| warning.code == "VERSIONS_REMOVED");
        assert_eq!(
            removed.map(|warning| warning.message.ends_with(&first)),
            (round == 25).then_some(true)
        );
    }
    assert_eq!((keys(&node, &secret), state(&node).packages_of(&name("acme")).count()), (250, 26));
    assert_eq!(
        refusal(&node, request(many(26, limits::SECRET_KEYS_MAX / 2))).await.reason,
        "TOO_LARGE"
    );
    deploy(&node, project("  db: {image: IMAGE}\n", &[])).await;
    assert_eq!(keys(&node, &secret), 250);
    let (state, row) = (state(&node), deployment_of(&node, "acme", "shop"));
    for package in state.packages_of(&name("acme")) {
        if row.specs().all(|(.., spec)| spec.version != package.version) {
            let (tenant, version) = (name("acme"), package.version.clone());
            node.decide(Command::DeletePackage { tenant, package: name("shop"), version }).await;
        }
    }
    deploy(&node, project("  db: {image: IMAGE}\n", &[])).await;
    assert_eq!(keys(&node, &secret), 0);
}

#[tokio::test]
async fn resources_of_another_origin_are_not_taken_over() {
    let node = start().await;
    node.decide(testing::package("acme", "base", digest(1))).await;
    node.decide(testing::deployment("acme", "other", testing::spec("base", "north"))).await;
    let named = |name: &str| v1::DeployRequest { name: name.into(), ..request(shop("first-Pw")) };
    assert!(refusal(&node, named("base")).await.message.starts_with("package base@1"));
    assert!(refusal(&node, named("other")).await.message.starts_with("deployment other"));
    let plan =
        send(&node, v1::DeployRequest { validate_only: true, ..named("shop") }).await.unwrap();
    let values = [("own".to_owned(), "x".into())].into();
    let set = v1::SetSecretRequest {
        resource: plan.outcomes[1].resource.clone(),
        values,
        ..Default::default()
    };
    SecretsClient::new(node.client(Some(operator("ann")))).set(set).await.unwrap();
    assert!(refusal(&node, named("shop")).await.message.starts_with("secret shop-compose-"));
    for name in ["one", "two"] {
        assert!(
            send(&node, named(name)).await.unwrap().outcomes.iter().all(|outcome| outcome.changed)
        );
    }
}

#[tokio::test]
async fn viewer_cannot_test_guesses_and_keys_differ_by_tenant() {
    let node = start().await;
    node.bind("vera", Scope::Tenant(name("acme")), Role::Viewer).await;
    node.bind("vera", Scope::Tenant(name("beta")), Role::Operator).await;
    let own = deploy(&node, shop("first-Pw")).await;
    let guess = v1::DeployRequest { validate_only: true, ..request(shop("first-Pw")) };
    let denied = Box::pin(deployments(&node, "vera").deploy(guess.clone())).await.unwrap_err();
    assert_eq!(denied.code(), tonic::Code::PermissionDenied);
    let elsewhere = v1::DeployRequest { tenant: "beta".into(), ..guess };
    let other = Box::pin(deployments(&node, "vera").deploy(elsewhere)).await.unwrap().into_inner();
    assert_eq!(own.outcomes[0].changes.len(), other.outcomes[0].changes.len());
    assert_ne!(own.outcomes[0].changes, other.outcomes[0].changes);
}

#[tokio::test]
async fn concurrent_deploys_each_take_effect_once_with_their_own_values() {
    let node = start().await;
    let one = |number: u32| v1::DeployRequest {
        request_id: format!("{}-{number:032x}", node.context.clock.now().0),
        ..request(shop(&format!("pw-{number}")))
    };
    let requests: Vec<_> = (0..4).map(one).collect();
    for _round in 0..2 {
        for answer in
            futures::future::join_all(requests.iter().map(|request| send(&node, request.clone())))
                .await
        {
            assert!(answer.unwrap().outcomes.last().unwrap().changed);
        }
    }
    let generation = deployment_of(&node, "acme", "shop").meta.generation;
    assert_eq!((generation, keys(&node, &password(&node).0)), (4, 4));
}

#[tokio::test]
async fn deployment_keeps_its_settings_except_for_removed_services() {
    let node = start().await;
    let host_selector = BTreeMap::from([("camera".to_owned(), "yes".to_owned())]);
    deploy(&node, v1::ComposeProject { host_selector: host_selector.clone(), ..shop("first-Pw") })
        .await;
    let row = deployment_of(&node, "acme", "shop");
    let (mut spec, mut draft) = (row.spec, testing::draft("shop"));
    let env = BTreeMap::from([("A".to_owned(), Value::Literal("1".into()))]);
    spec.overrides = ["db", "web"]
        .map(|own| (name(own), model::Override { env: env.clone(), ..Default::default() }))
        .into();
    let (clusters, overrides) = (spec.targets.clone(), spec.overrides.clone());
    let (profile, parameters) = Default::default();
    spec.on_clusters.push(model::ClusterOverride { clusters, overrides, profile, parameters });
    (spec.strategy.max_unavailable, draft.annotations) = (3, row.meta.annotations);
    node.decide(Command::ApplyDeployment { tenant: name("acme"), draft, spec: Box::new(spec) })
        .await;
    let smaller =
        v1::DeployRequest { targets: None, ..request(project("  web: {image: IMAGE}\n", &[])) };
    send(&node, smaller.clone()).await.unwrap();
    let spec = deployment_of(&node, "acme", "shop").spec;
    assert_eq!(
        (spec.strategy.max_unavailable, spec.overrides.len(), spec.on_clusters[0].overrides.len()),
        (3, 1, 1)
    );
    assert_eq!(*applications(&node)["web"].process.host_selector, host_selector);
    send(&node, v1::DeployRequest { unset: vec!["host-selector".into()], ..smaller.clone() })
        .await
        .unwrap();
    assert!(applications(&node)["web"].process.host_selector.is_empty());
    assert_eq!(
        refusal(&node, v1::DeployRequest { partitions: Some(2), ..smaller }).await.field,
        "partitions"
    );
}

#[tokio::test]
async fn choice_for_a_path_changes_only_on_request_and_data_is_never_asked_for() {
    let node = start().await;
    let services = "  web: {image: IMAGE, volumes: ['./conf:/conf:ro', './data:/data']}\n";
    let choices = |answer: v1::ApplyResponse| -> Vec<_> {
        answer.paths.into_iter().map(|path| (path.path, path.shipped, path.changed)).collect()
    };
    let expected =
        |data, changed| [("conf".to_owned(), true, false), ("data".to_owned(), data, changed)];
    let withheld = |paths: &[&str], files: &[(&str, &str)]| v1::ComposeProject {
        withheld_files: paths.iter().map(|path| ((*path).to_owned(), 1)).collect(),
        ..project(services, files)
    };
    let asked = refusal(&node, request(withheld(&["conf/a", "notes"], &[]))).await;
    assert_eq!(asked.metadata["needed"], r#"["conf"]"#);
    let whole = v1::ComposeProject {
        volume: vec!["app/data".into()],
        withheld_files: ["app/a", "app/lib/b", "app/data/c"]
            .map(|path| (path.to_owned(), 1))
            .into(),
        ..project("  web: {image: IMAGE, volumes: ['./app:/app', './app/data:/data']}\n", &[])
    };
    assert_eq!(refusal(&node, request(whole)).await.metadata["needed"], r#"["app/a","app/lib"]"#);
    let conf = [("conf/a", "a")];
    let database = refusal(&node, request(withheld(&["data/PG_VERSION"], &conf))).await;
    assert!(
        database.remedy.contains("--volume") && !database.metadata.contains_key("needed"),
        "{database:?}"
    );
    // Neither a rejected request nor a plan stores the shipped files.
    refusal(&node, v1::DeployRequest { targets: None, ..request(project(services, &conf)) }).await;
    let before = state(&node).rows_hash();
    send(&node, v1::DeployRequest { validate_only: true, ..request(project(services, &conf)) })
        .await
        .unwrap();
    assert_eq!(state(&node).rows_hash(), before);
    assert_eq!(choices(deploy(&node, project(services, &conf)).await), expected(false, false));
    let first = version(&node);
    assert_eq!(
        choices(deploy(&node, withheld(&["data/PG_VERSION"], &conf)).await),
        expected(false, false)
    );
    assert_eq!(version(&node), first);
    let both = project(services, &[conf[0], ("data/seed", "s")]);
    let shipped = v1::ComposeProject { ship: vec!["./data/".into()], ..both.clone() };
    assert_eq!(choices(deploy(&node, shipped).await), expected(true, true));
    assert_eq!(choices(deploy(&node, both).await), expected(true, false));
}

#[tokio::test]
async fn archive_gives_name_and_files_but_not_the_targets_of_links_or_the_variables() {
    let node = start().await;
    let text =
        project("  web: {image: IMAGE, volumes: ['.:/app:ro']}\n", &[]).files["compose.yaml"]
            .clone();
    let file = |text: &str| ContentEntry::File { mode: 0o644, bytes: text.into() };
    let shipped = [("index.html", file("hello")), ("key", ContentEntry::Link("../key".into()))];
    let inside = shipped
        .iter()
        .cloned()
        .chain([("stack.yml", file(&text)), (".env", file("PASSWORD=first-Pw"))]);
    let archive = PackedContent::of_entries(
        inside.map(|(path, entry)| (format!("shop/{path}"), entry)).collect(),
    );
    let data = archive.unwrap().layer.into();
    let answer =
        send(&node, v1::DeployRequest { source: None, data, ..request(shop("")) }).await.unwrap();
    assert!(answer.warnings.iter().any(|warning| warning.code == "LINK_LEAVES"), "{answer:?}");
    let expected =
        PackedContent::of_entries(shipped.map(|(path, entry)| (path.to_owned(), entry)).into())
            .unwrap();
    let contents: Vec<_> =
        applications(&node)["web"].process.contents().map(|digest| digest.to_string()).collect();
    assert_eq!(contents, [expected.digest.to_string()]);
}

#[tokio::test]
async fn errors_of_all_images_come_at_once_with_lines_and_build_commands() {
    let node = start().await;
    node.decide_as(Caller::Node(NodeId(1)), testing::image("acme", digest(3))).await;
    let services = format!(
        "  a:\n    image: {}\n  b:\n    build: ./b\n  c:\n    image: {}\n",
        digest(9),
        digest(3)
    );
    let status = send(&node, request(project(&services, &[]))).await.unwrap_err();
    let errors = manifest_errors::read(&status).unwrap().errors;
    let places: Vec<_> = errors.iter().map(|error| (error.file.as_str(), error.line)).collect();
    assert_eq!(places, [3, 5, 7].map(|line| ("compose.yaml", line)), "{errors:?}");
    assert!(
        errors[1].remedy.contains("docker build -t ") && errors[1].remedy.contains("/acme/shop-b"),
        "{errors:?}"
    );
}

/// The digests of the present version's images, in the order of the services' names.
fn digests(node: &TestNode) -> Vec<String> {
    applications(node).values().map(|own| own.artifacts[&name("main")].to_string()).collect()
}

/// The warnings about moved tags, each as `CODE SERVICE`.
fn moved_tags(answer: &v1::ApplyResponse) -> Vec<String> {
    let all = answer.warnings.iter().filter(|warning| warning.code.starts_with("IMAGE_"));
    all.map(|own| format!("{} {}", own.code, own.message.split(' ').nth(1).unwrap())).collect()
}

#[tokio::test]
async fn unchanged_image_keeps_its_digest_until_a_pull_and_after_a_rollback() {
    let node = start().await;
    let one = project("  db: {image: 'db:17'}\n", &[]);
    let old = push_container(&node, ("db", "17"), "old").await;
    assert!(moved_tags(&deploy(&node, one.clone()).await).is_empty());
    let new = push_container(&node, ("db", "17"), "new").await;
    let (old, new) = (old.as_str(), new.as_str());
    let again = deploy(&node, one.clone()).await;
    assert!(again.outcomes.iter().all(|outcome| !outcome.changed), "{again:?}");
    assert_eq!(moved_tags(&again), ["IMAGE_KEPT db"]);

    let services = "  db: {image: 'db:17', environment: [A=1]}\n  dump: {image: 'db:17'}\n  \
                    fresh: {image: 'db:17', pull_policy: always}\n";
    let three = project(services, &[]);
    let plan = v1::DeployRequest { validate_only: true, ..request(three.clone()) };
    let expected = ["IMAGE_KEPT db", "IMAGE_KEPT dump", "IMAGE_UPDATED fresh"];
    assert_eq!(moved_tags(&send(&node, plan).await.unwrap()), expected);
    deploy(&node, three.clone()).await;
    assert_eq!(digests(&node), [old, old, new]);
    let pulled = deploy(&node, v1::ComposeProject { pull: true, ..three }).await;
    assert_eq!(moved_tags(&pulled), ["IMAGE_UPDATED db", "IMAGE_UPDATED dump"]);
    assert_eq!(digests(&node), [new; 3]);

    let resource = "tenants/acme/deployments/shop".to_owned();
    let back = v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
    deployments(&node, "ann").rollback(back).await.unwrap();
    assert_eq!(moved_tags(&deploy(&node, one).await), ["IMAGE_KEPT db"]);
    assert_eq!(digests(&node), [old]);
}

#[tokio::test]
async fn changed_tag_is_looked_up_once_and_a_pushed_build_is_always_taken() {
    let node = start().await;
    let with_tag = |tag: &str| {
        project(&format!("  db: {{image: 'db:{tag}'}}\n  web: {{build: ./web}}\n"), &[])
    };
    let old = push_container(&node, ("db", "17"), "old").await;
    push_container(&node, ("db", "17.1"), "old").await;
    let new = push_container(&node, ("db", "18"), "new").await;
    push_container(&node, ("shop-web", "latest"), "first").await;
    deploy(&node, with_tag("17")).await;
    // The digests stay, so only the stored name tells this deploy from the first.
    deploy(&node, with_tag("17.1")).await;
    push_container(&node, ("db", "17.1"), "new").await;
    let rebuilt = push_container(&node, ("shop-web", "latest"), "second").await;
    let answer = deploy(&node, with_tag("17.1")).await;
    assert_eq!(moved_tags(&answer), ["IMAGE_KEPT db", "IMAGE_UPDATED web"]);
    assert_eq!(digests(&node), [old, rebuilt.clone()]);
    assert!(moved_tags(&deploy(&node, with_tag("18")).await).is_empty());
    assert_eq!(digests(&node), [new, rebuilt]);
}

#[tokio::test]
async fn registry_of_a_built_image_is_asked_for_a_pull_and_for_a_new_tag() {
    let node = start().await;
    // The node plays the other registry: a name with its host is found without a connection.
    let (peer_addr, client_addr) = (node.peer_addr.clone(), node.client_addr.clone());
    let feature_level_max = model::FEATURE_LEVEL_MAX;
    let join = Command::ApplyNode { id: NodeId(1), peer_addr, client_addr, feature_level_max };
    node.decide_as(Caller::System, join).await;
    let image = format!("{}/acme/web", node.client_addr.rsplit_once(':').unwrap().0);
    let with_tag =
        |tag: &str| project(&format!("  web: {{build: ./web, image: '{image}:{tag}'}}\n"), &[]);
    let copy = push_container(&node, (image.as_str(), "1"), "copy").await;
    let moved = push_container(&node, ("web", "1"), "moved").await;
    let next = push_container(&node, ("web", "2"), "next").await;
    deploy(&node, with_tag("1")).await;
    assert_eq!(digests(&node), [copy]);
    deploy(&node, v1::ComposeProject { pull: true, ..with_tag("1") }).await;
    assert_eq!(digests(&node), [moved]);
    deploy(&node, with_tag("2")).await;
    assert_eq!(digests(&node), [next]);
}

#[tokio::test]
async fn project_at_the_limit_is_deployed_and_a_larger_one_is_rejected() {
    let node = start().await;
    let services = |count: usize| {
        let one = |number| {
            format!("  s{number}: {{image: IMAGE, environment: [A_PASSWORD=a, B_PASSWORD=b]}}\n")
        };
        project(&(0..count).map(one).collect::<String>(), &[])
    };
    assert_eq!(deploy(&node, services(limits::APPLICATIONS_MAX)).await.secret_variables.len(), 200);
    let error = refusal(&node, request(services(1_000))).await;
    assert!(error.reason == "INVALID_MANIFEST" && error.message.contains("services"), "{error:?}");
}

#[tokio::test]
async fn values_for_each_site_are_kept_until_a_request_removes_them() {
    let node = start().await;
    let number = "${cluster.labels.number}";
    let shop = |env: &str| {
        project("  web: {image: IMAGE, environment: {N: '${SHOP:?}'}}\n", &[(".env", env)])
    };
    let given = manifest::import::compose::Variable::Text(number.to_owned()).into_proto();
    let values = BTreeMap::from([("SHOP".to_owned(), given)]);
    let first = deploy(&node, v1::ComposeProject { values: values.clone(), ..shop("") }).await;
    assert!(first.warnings.iter().any(|warning| warning.code == "LABEL_MISSING"));
    let of_shell = [("SHOP".to_owned(), "2".to_owned())].into();
    for project in
        [shop(""), shop("SHOP=1"), v1::ComposeProject { variables: of_shell, ..shop("") }]
    {
        let again = deploy(&node, project).await;
        assert!(again.outcomes.iter().all(|outcome| !outcome.changed));
        // The command line knows by the report that the node has read its variables.
        assert_eq!((&again.site_values, again.reports.len()), (&values, 1));
    }
    assert_eq!(applications(&node)["web"].env["N"], Value::Literal(number.to_owned()));
    let unset = v1::DeployRequest {
        unset: vec!["var.SHOP".into()],
        ..request(shop(&format!("SHOP='{number}'")))
    };
    let last = send(&node, unset).await.unwrap();
    assert_eq!(last.reports[0].losses[0].kind(), v1::LossKind::SiteValues);
    assert_eq!(applications(&node)["web"].env["N"], Value::Literal(format!("${number}")));
    let resource = "tenants/acme/deployments/shop".to_owned();
    let back = v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
    deployments(&node, "ann").rollback(back).await.unwrap();
    assert_eq!(deploy(&node, shop("SHOP=1")).await.site_values, values);
}
