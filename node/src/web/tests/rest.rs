//! REST, and the rights in the release workflow.

use super::*;
use api::access::{CallerKind, TABLE};
use node_core::testing::{digest, host, image, package};

impl Client<'_> {
    async fn post(&self, call: &str, body: Value) -> Answer {
        self.send(("POST", &format!("/v1/{call}")), &[], body.to_string()).await
    }

    async fn apply(&self, resource: &str, spec: Value) -> u16 {
        let object = json!({ "resource": format!("tenants/acme/{resource}"), "spec": spec });
        self.post("Apply/Apply", json!({ "documents": [{ "object": object }] })).await.status
    }
}

#[tokio::test]
async fn every_call_of_operators_is_there_and_needs_a_token() {
    let node = start().await;
    let (viewer, anonymous) =
        (client(&node, "ann", Role::Viewer).await, Client { node: &node, password: None });
    let index = viewer.get("/v1").await.json();
    for (path, requirement) in TABLE {
        let call = path.trim_start_matches("/muster.v1.");
        let is_offered = requirement.callers.contains(&CallerKind::Operator);
        assert_eq!(index[format!("/v1/{call}")].is_array(), is_offered, "{call}");
        assert_eq!(anonymous.post(call, json!({})).await.status, 401, "{call}");
        let status = viewer.post(call, json!({})).await.status;
        assert_eq!([200, 400, 401, 403].contains(&status), is_offered, "{call}: {status}");
    }
}

#[tokio::test]
async fn names_of_resources_are_paths_with_the_usual_access_check() {
    let node = start().await;
    node.decide(host("acme", "h1")).await;
    let (viewer, writer) =
        (client(&node, "ann", Role::Viewer).await, client(&node, "bob", Role::Operator).await);
    let path = "/v1/tenants/acme/hosts/h1";
    assert_eq!(viewer.get(path).await.json()["meta"]["name"], "h1");
    assert_eq!(
        viewer.get("/v1/tenants/acme/hosts?page_size=1&stale=true").await.json()["hosts"][0]["meta"]
            ["name"],
        "h1"
    );
    assert_eq!(viewer.get("/v1/tenants/acme/hosts?size=1").await.json()["error"]["field"], "size");
    assert_eq!(viewer.get("/v1/tenants/other/hosts").await.status, 404);
    assert_eq!(viewer.send(("DELETE", path), &[], "").await.status, 403);
    assert_eq!(
        writer.get("/v1/Hosts/Delete?resource=tenants/acme/hosts/h1").await.status,
        404,
        "GET changes nothing"
    );
    assert_eq!(writer.send(("DELETE", path), &[], "").await.json()["changed"], true);
}

#[tokio::test]
async fn only_a_release_manager_changes_the_rules() {
    let node = start().await;
    let (manager, writer) = (
        client(&node, "ann", Role::ReleaseManager).await,
        client(&node, "bob", Role::Operator).await,
    );
    let off = json!({ "policy": { "mode": "off" } });
    assert_eq!(writer.apply("policies/production", off.clone()).await, 403);
    assert_eq!(manager.apply("policies/production", off).await, 200);
    let delete = ("DELETE", "/v1/tenants/acme/policies/production");
    assert_eq!(writer.send(delete, &[], "").await.status, 403);
    assert_eq!(manager.send(delete, &[], "").await.status, 200);
}

#[tokio::test]
async fn validator_reads_only_its_version_and_a_new_token_ends_its_stream() {
    let node = start().await;
    let admin = client(&node, "ann", Role::Admin).await;
    for command in
        [image("acme", digest(1)), image("acme", digest(2)), package("acme", "shop", digest(1))]
    {
        node.decide(command).await;
    }
    admin.apply("products/shop", json!({ "product": {} })).await;
    admin.apply("validators/ci", json!({ "validator": { "products": ["shop"] } })).await;
    let package = admin.get("/v1/tenants/acme/packages").await.json();
    let release = package["packages"][0]["meta"]["resource"]
        .as_str()
        .unwrap()
        .replace("packages", "products");
    assert_eq!(admin.post("Releases/Submit", json!({ "resource": release })).await.status, 200);
    let issue =
        || admin.post("Releases/IssueToken", json!({ "resource": "tenants/acme/validators/ci" }));
    let ci =
        Client { node: &node, password: issue().await.json()["token"].as_str().map(str::to_owned) };
    let ask = json!({ "tenant": "acme", "product": "shop" });
    let run = ci.post("Validations/Wait", ask.clone()).await.json()["run"].take();
    assert_eq!(run, format!("{release}/runs/1"));
    let other = json!({ "resource": run, "digest": digest(2).to_string() });
    assert_eq!(ci.post("Validations/Download", other).await.json()["error"]["field"], "digest");
    assert_eq!(ci.get("/v1/tenants/acme/packages").await.status, 403);
    assert_eq!(ci.get("/v2/acme/web/tags/list").await.status, 403);
    let (ended, _) = tokio::join!(ci.post("Validations/Wait", ask.clone()), issue());
    assert_eq!((ended.status, &ended.json()["error"]["reason"]), (200, &json!("TOKEN_INVALID")));
    assert_eq!(ci.post("Validations/Next", ask).await.status, 401);
}

#[tokio::test]
async fn request_id_counts_for_one_request_and_a_grant_keeps_other_roles() {
    let node = start().await;
    node.bind("ann", Scope::Cluster, Role::Admin).await;
    let admin = client(&node, "ann", Role::Admin).await;
    let binding = |role: &str, number: u32| {
        let id = format!("{}-{number:032x}", node.context.clock.now().0 / 60_000 * 60_000);
        json!({ "role_binding": { "resource": "tenants/acme/bindings/bob", "role": role }, "request_id": id })
    };
    let first = binding("operator", 1);
    let answer = admin.post("RoleBindings/Apply", first.clone()).await.json();
    assert_eq!(admin.post("RoleBindings/Apply", first.clone()).await.json(), answer);
    let mut other = first.clone();
    other["role_binding"]["role"] = "exec".into();
    for (call, request) in [("RoleBindings/Apply", other), ("RoleBindings/Grant", first)] {
        assert_eq!(admin.post(call, request).await.json()["error"]["reason"], "REQUEST_REUSED");
    }
    assert_eq!(admin.post("RoleBindings/Grant", binding("admin", 2)).await.status, 200);
    let replaced = admin.post("RoleBindings/Apply", binding("viewer", 3)).await.json();
    assert!(replaced["warnings"].to_string().contains("operator and admin"), "{replaced}");
}

#[tokio::test]
async fn large_body_gets_a_clear_error() {
    let node = start().await;
    let viewer = client(&node, "ann", Role::Viewer).await;
    let body = " ".repeat(api::limits::REQUEST_BYTES_MAX + 1);
    assert_eq!(viewer.send(("POST", "/v1/Apply/Apply"), &[], body).await.status, 413);
}

#[tokio::test]
async fn answers_have_the_callers_request_id_or_a_new_one() {
    let node = start().await;
    let anonymous = Client { node: &node, password: None };
    let id = async |sent| {
        anonymous
            .send(("GET", "/v2/"), &[("x-request-id", sent)], "")
            .await
            .header("x-request-id")
            .to_owned()
    };
    assert_eq!(id("build-17").await, "build-17");
    let (first, second) = (id("not \"plain\"").await, id("").await);
    assert!(first.len() == 32 && first != second, "{first} {second}");
}
