//! The losses of a deploy: services, clusters, overrides, values, and other projects.

use super::*;

/// The losses of a plan, each as `KIND: TEXT`.
async fn losses_of(node: &TestNode, request: v1::DeployRequest) -> Vec<String> {
    let answer = send(node, v1::DeployRequest { validate_only: true, ..request }).await.unwrap();
    let all = answer.reports[0].losses.iter();
    all.map(|loss| format!("{:?}: {}", loss.kind(), loss.text)).collect()
}

async fn losses(node: &TestNode, project: v1::ComposeProject) -> Vec<String> {
    losses_of(node, request(project)).await
}

/// Applies the package and the deployment again without annotations, as other tools and earlier releases leave them.
async fn remove_annotations(node: &TestNode) {
    let (state, spec) = (state(node), deployment_of(node, "acme", "shop").spec);
    let package = state.package_of(&name("acme"), &spec).unwrap();
    let mut command = testing::package("acme", "shop", digest(1));
    let Command::ApplyPackage { version, applications, .. } = &mut command else { panic!() };
    (*version, *applications) = (package.version.clone(), package.applications.clone());
    node.decide(command).await;
    node.decide(testing::deployment("acme", "shop", spec)).await;
}

#[tokio::test]
async fn renamed_service_and_other_targets_name_what_is_lost() {
    let node = start().await;
    node.decide(cluster("acme", "south")).await;
    let two = project("  db: {image: IMAGE}\n  till: {image: IMAGE}\n", &[]);
    assert!(deploy(&node, two.clone()).await.reports[0].losses.is_empty());
    let row = deployment_of(&node, "acme", "shop");
    let (mut spec, mut draft) = (row.spec, testing::draft("shop"));
    let env = BTreeMap::from([("A".to_owned(), Value::Literal("1".into()))]);
    let overrides = [(name("till"), model::Override { env, ..Default::default() })].into();
    let (clusters, (profile, parameters)) = (spec.targets.clone(), Default::default());
    spec.on_clusters.push(model::ClusterOverride { clusters, overrides, profile, parameters });
    spec.targets = model::Targets::Clusters([name("north"), name("south")].into());
    draft.annotations = row.meta.annotations;
    node.decide(Command::ApplyDeployment { tenant: name("acme"), draft, spec: Box::new(spec) })
        .await;
    assert_eq!(
        losses_of(&node, v1::DeployRequest { targets: None, ..request(two) }).await,
        [""; 0]
    );
    let source = Some(Source::Package(format!("shop@{}", version(&node))));
    let of_package = v1::DeployRequest { source, ..request(shop("")) };
    assert_eq!(losses_of(&node, of_package).await, ["Clusters: cluster south"]);

    let renamed = project("  db: {image: IMAGE}\n  cash: {image: IMAGE}\n", &[]);
    let expected = [
        "Services: service till",
        "Clusters: cluster south",
        "Overrides: the overrides of till for north; they do not move to a new name",
    ];
    assert_eq!(losses(&node, renamed.clone()).await, expected);
    assert_eq!(deploy(&node, renamed.clone()).await.reports[0].losses.len(), 3);
    assert_eq!(losses(&node, renamed).await, [""; 0]);
}

#[tokio::test]
async fn missing_files_of_variables_name_the_lost_values_and_an_edit_does_not() {
    let node = start().await;
    let services = "  db:\n    image: IMAGE\n    env_file: [{path: db.env, required: false}]\n    \
                    environment:\n      PASSWORD: ${PW:-changeme}\n      URL: http://$HOST/\n      \
                    ZONE: ${ZONE:-}\n      SHOP:\n      LEVEL: ${LEVEL:-info}\n      OLD: x\n";
    let files = [(".env", "PW=first-Pw\nHOST=h\nZONE=z\nSHOP=7"), ("db.env", "POOL=4")];
    deploy(&node, project(services, &files)).await;
    let edited = services.replace("info", "debug").replace("      OLD: x\n", "");
    assert_eq!(losses(&node, project(&edited, &files)).await, [""; 0]);
    let of_env = "Variables: the values of $HOST (compose.yaml:7), $PW (compose.yaml:6), \
                  $SHOP (compose.yaml:9), $ZONE (compose.yaml:8), because .env is not read";
    assert_eq!(losses(&node, project(services, &files[1..])).await, [of_env]);
    let of_service = "Environment: the value of db.POOL, because db.env is not read";
    assert_eq!(losses(&node, project(services, &files[..1])).await, [of_service]);

    let emptied = project(services, &[files[0], ("db.env", "")]);
    assert_eq!(losses(&node, emptied).await, [""; 0], "one line was deleted");

    remove_annotations(&node).await;
    assert_eq!(losses(&node, project(&edited, &files)).await, [""; 0]);
    let compared = "Environment: the values of db.PASSWORD, db.SHOP, db.ZONE";
    assert_eq!(losses(&node, project(services, &files[1..])).await, [compared]);
}

#[tokio::test]
async fn colleague_without_the_other_files_is_told_what_goes_with_them() {
    let node = start().await;
    let services =
        "  db: {image: IMAGE, environment: {B: $A}}\n  mail: {image: IMAGE, profiles: [mail]}\n";
    let more = "services: {db: {user: ann}}";
    let files = [(".env", "A=1\nCOMPOSE_PROFILES=mail"), ("compose.override.yaml", more)];
    let within = |folder: &str, project| v1::ComposeProject { folder: folder.into(), ..project };
    deploy(&node, within("/home/ann/shop", project(services, &files))).await;
    let expected = [
        "Services: service mail",
        "Files: the settings of compose.override.yaml",
        "Variables: the value of $A (compose.yaml:2), because .env is not read",
    ];
    assert_eq!(losses(&node, within("/home/bob/shop", project(services, &[]))).await, expected);
}

#[tokio::test]
async fn value_that_has_moved_into_a_file_is_missed_with_that_file() {
    let node = start().await;
    let services = "  db: {image: IMAGE, user: '${WHO:-root}'}\n";
    deploy(&node, project("  db: {image: IMAGE, user: ann}\n", &[])).await;
    let moved = project(services, &[("live.env", "WHO=ann")]);
    let moved =
        deploy(&node, v1::ComposeProject { env_files: vec!["live.env".into()], ..moved }).await;
    assert!(moved.outcomes.iter().all(|outcome| !outcome.changed), "{moved:?}");
    let swapped = losses(&node, project(services, &[(".env", "WHO=bob")])).await;
    assert_eq!(swapped, ["Files: the settings of live.env"]);
    assert!(losses(&node, project(services, &[])).await[1].contains("$WHO"));
}

#[tokio::test]
async fn other_project_in_a_folder_of_the_same_name_is_told_from_another_checkout() {
    let node = start().await;
    let within = |folder: &str, services: &str| v1::ComposeProject {
        folder: folder.to_owned(),
        ..project(services, &[])
    };
    let [first, edited, other] =
        ["app: {image: IMAGE}", "app: {image: IMAGE, command: x}", "blog: {image: IMAGE}"]
            .map(|service| format!("  {service}\n"));
    for folder in ["/home/ann/shop", "/home/ann/shop/deploy/docker"] {
        deploy(&node, within(folder, &first)).await;
    }
    for (folder, services, is_other) in [
        ("/home/bob/shop", &edited, false),
        ("/home/bob/shop", &other, true),
        ("shop", &edited, false),
        ("shop", &other, true),
        ("/home/bob/shop/deploy/docker", &other, false),
        ("/home/ann/blog/docker", &first, false),
        ("/home/ann/blog/deploy/docker", &edited, true),
    ] {
        let found = losses(&node, within(folder, services)).await;
        let has_project = found.iter().any(|loss| loss.starts_with("Project: "));
        assert_eq!(has_project, is_other, "{folder} {services} {found:?}");
    }
    let named = v1::DeployRequest { name: "docker".into(), ..request(within("/a/docker", &other)) };
    assert_eq!(losses_of(&node, named).await, ["Services: service app"]);
}
