//! Limited role bindings: how they are made and described.

use super::*;
use api::status::ClientError;
use model::ClusterSpec;
use node_core::testing::draft;

/// The admin `root`, and the clusters `north` and `south`. Only the first has both labels of the selector `MEYER`.
async fn start() -> TestNode {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    node.bind("root", Scope::Cluster, Role::Admin).await;
    for own in ["north", "south"] {
        let mut draft = draft(own);
        draft.labels.insert("franchise".to_owned(), "meyer".to_owned());
        draft.labels.insert("region".to_owned(), own.to_owned());
        let spec = ClusterSpec::of(Default::default());
        node.decide(Command::ApplyCluster { tenant: name("acme"), draft, spec }).await;
    }
    node
}

const MEYER: &str = "franchise=meyer, region=north";

/// Binds or grants a role to `ann`, and returns the warnings.
async fn give(
    node: &TestNode,
    adds: bool,
    role: v1::Role,
    selector: Option<&str>,
) -> Result<Vec<String>, ClientError> {
    let mut draft = v1::RoleBindingDraft {
        resource: "tenants/acme/bindings/ann".to_owned(),
        ..Default::default()
    };
    if selector.is_some() {
        let (roles, selector) = (vec![role.into()], selector.map(str::to_owned));
        draft.limited = Some(v1::LimitedRoles { roles, selector, deployments: Vec::new() });
    } else {
        draft.role = role.into();
    }
    let mut client =
        v1::role_bindings_client::RoleBindingsClient::new(node.client(Some(operator("root"))));
    let asked = v1::ApplyRoleBindingRequest { role_binding: Some(draft), ..Default::default() };
    let answer = if adds { client.grant(asked).await } else { client.apply(asked).await };
    let outcome = answer.map_err(ClientError::from)?.into_inner();
    Ok(outcome.warnings.into_iter().map(|warning| warning.message).collect())
}

async fn can(node: &TestNode, who: &str, whose: &str) -> Result<Vec<v1::Permission>, Code> {
    let mut client = v1::callers_client::CallersClient::new(node.client(Some(operator(who))));
    let asked = v1::GetPermissionsRequest { tenant: String::new(), name: whose.to_owned() };
    let answer = client.get_permissions(asked).await;
    answer.map(|found| found.into_inner().permissions).map_err(|status| status.code())
}

#[tokio::test]
async fn a_limit_stays_until_it_is_replaced_or_unbound() {
    let node = start().await;
    let (support, tunnel) = (v1::Role::Support, v1::Role::Tunnel);
    for empty in ["", " "] {
        assert_eq!(
            give(&node, false, support, Some(empty)).await.unwrap_err().message,
            "the selector is empty"
        );
    }
    give(&node, false, support, None).await.unwrap();
    assert_eq!(give(&node, true, tunnel, Some(MEYER)).await.unwrap_err().reason, "ROLE_LIMIT");
    give(&node, false, support, Some(MEYER)).await.unwrap();
    for (adds, role, selector) in
        [(false, support, None), (true, tunnel, Some("region=south")), (true, v1::Role::Exec, None)]
    {
        assert_eq!(give(&node, adds, role, selector).await.unwrap_err().reason, "ROLE_LIMIT");
    }
    give(&node, true, tunnel, None).await.unwrap();

    let own = can(&node, "ann", "").await.unwrap();
    assert_eq!(own[0].place, format!("tenant acme, clusters with {MEYER}"));
    assert_eq!(own[0].roles, [support, tunnel].map(i32::from));
    assert_eq!((own[0].cluster_count, own[0].clusters.concat().as_str()), (1, "north"));
    assert_eq!(can(&node, "root", "ann").await, Ok(own));
    assert_eq!(can(&node, "ann", "root").await, Err(Code::PermissionDenied));

    let mut client = v1::callers_client::CallersClient::new(node.client(Some(operator("ann"))));
    let ann =
        client.get(v1::GetCallerRequest { tenant: "acme".to_owned() }).await.unwrap().into_inner();
    assert_eq!((ann.tenants.concat().as_str(), ann.limits[0].selector.as_str()), ("acme", MEYER));
    assert_eq!(ann.methods, ann.limited_methods);
}

#[tokio::test]
async fn a_limit_that_does_not_do_what_it_seems_to_is_pointed_out() {
    let node = start().await;
    let warnings = give(&node, false, v1::Role::Support, Some("franchise=meier")).await;
    assert_eq!(warnings.unwrap(), ["no cluster matches franchise=meier"]);
    node.bind("ann", Scope::Cluster, Role::Viewer).await;
    let warnings = give(&node, false, v1::Role::Support, Some(MEYER)).await;
    assert_eq!(warnings.unwrap(), ["bindings/ann gives the rights of viewer without this limit"]);

    // A publisher may not read the names of clusters.
    node.bind("ci", Scope::Tenant(name("acme")), Role::Publisher).await;
    let own = can(&node, "ci", "ci").await.unwrap();
    assert_eq!((own[0].cluster_count, own[0].clusters.len()), (0, 0));
}
