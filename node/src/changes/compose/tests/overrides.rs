//! The newest word wins: a Compose file against earlier flags.

use super::*;

fn web(environment: &str) -> v1::ComposeProject {
    project(&format!("  web: {{image: IMAGE, environment: {{{environment}}}}}\n"), &[])
}

/// Overrides variables, as `muster deploy --keep-version --env` does.
async fn fix(node: &TestNode, variables: &[&str]) {
    let value = v1::Value { value: Some(v1::value::Value::Literal("hot-Pw".into())) };
    let env = variables.iter().map(|variable| ((*variable).to_owned(), value.clone())).collect();
    let source = Some(Source::KeepVersion(true));
    let asked = v1::DeployRequest { name: "shop".into(), source, env, ..request(web("")) };
    send(node, asked).await.unwrap();
}

fn overridden(node: &TestNode) -> Vec<String> {
    let all = deployment_of(node, "acme", "shop").spec.overrides.into_values();
    all.flat_map(|changes| changes.env.into_keys()).collect()
}

fn messages(answer: &v1::ApplyResponse, code: &str) -> Vec<String> {
    let all = answer.warnings.iter().filter(|warning| warning.code == code);
    all.map(|warning| warning.message.clone()).collect()
}

#[tokio::test]
async fn file_wins_where_it_adds_changes_or_removes_a_variable() {
    let node = start().await;
    deploy(&node, web("CHANGED: a, GONE: a, SAME: a, DB_PASSWORD: first-Pw")).await;
    fix(&node, &["ADDED", "CHANGED", "DB_PASSWORD", "EXTRA", "GONE", "SAME"]).await;
    let next = web("ADDED: b, CHANGED: b, SAME: a, DB_PASSWORD: second-Pw");
    let plan = v1::DeployRequest { validate_only: true, ..request(next.clone()) };
    let plan = send(&node, plan).await.unwrap();
    let answer = deploy(&node, next).await;
    assert_eq!(overridden(&node), ["EXTRA", "SAME"]);
    let hiding = "an override of env.SAME in web hides the value of the file; remove it with \
                  `muster deploy --name shop --keep-version --app web --unset env.SAME`";
    for answer in [plan, answer] {
        assert_eq!(messages(&answer, "FILE_OVERRIDDEN"), [hiding]);
        assert_eq!(messages(&answer, "OVERRIDE_REMOVED").len(), 4);
        assert!(answer.warnings.iter().all(|warning| !warning.message.contains("-Pw")));
    }
}

#[tokio::test]
async fn file_wins_again_after_a_rollback_and_clusters_keep_their_overrides() {
    let node = start().await;
    deploy(&node, web("BACKEND: first")).await;
    fix(&node, &["BACKEND"]).await;
    let row = deployment_of(&node, "acme", "shop");
    let (mut spec, mut draft) = (row.spec, testing::draft("shop"));
    let (clusters, overrides) = (spec.targets.clone(), spec.overrides.clone());
    let (profile, parameters) = Default::default();
    spec.on_clusters.push(model::ClusterOverride { clusters, overrides, profile, parameters });
    draft.annotations = row.meta.annotations;
    node.decide(Command::ApplyDeployment { tenant: name("acme"), draft, spec: Box::new(spec) })
        .await;
    deploy(&node, web("BACKEND: final")).await;
    assert_eq!(overridden(&node), [""; 0]);
    assert_eq!(deployment_of(&node, "acme", "shop").spec.on_clusters[0].overrides.len(), 1);

    let resource = "tenants/acme/deployments/shop".to_owned();
    let back = v1::RollbackDeploymentRequest { resource, generation: 2, ..Default::default() };
    deployments(&node, "ann").rollback(back).await.unwrap();
    deploy(&node, web("BACKEND: first")).await;
    assert_eq!(overridden(&node), ["BACKEND"]);
    deploy(&node, web("BACKEND: final")).await;
    assert_eq!(overridden(&node), [""; 0]);
}

#[tokio::test]
async fn rollback_keeps_the_replicas_of_a_flag() {
    let node = start().await;
    deploy(&node, web("BACKEND: first")).await;
    let first = deployment_of(&node, "acme", "shop").spec;
    deploy(&node, web("BACKEND: second")).await;
    let (source, partitions) = (Some(Source::KeepVersion(true)), Some(3));
    let asked = v1::DeployRequest { name: "shop".into(), source, partitions, ..request(web("")) };
    send(&node, asked).await.unwrap();
    let row = deployment_of(&node, "acme", "shop");
    let state = node.context.ledger.read(State::clone);
    let spec = state.rolled_back((&name("acme"), &row), &first);
    assert_eq!(
        (spec.version, spec.overrides[&name("web")].num_partitions),
        (first.version, Some(3))
    );
}
