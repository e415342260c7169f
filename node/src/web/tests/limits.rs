//! Large, slow and costly requests: they are refused early, and hold up no other tenant.

use super::*;
use futures::{FutureExt, stream};
use http_body_util::StreamBody;
use node_core::testing::{digest, image};

const APPLY: (&str, &str) = ("POST", "/v1/Apply/ApplyManifests?tenant=acme");
const FILE: [(&str, &str); 1] = [("content-type", "application/octet-stream")];

/// A request whose body never arrives.
fn stalled(client: &Client<'_>, path: &str) -> BoxFuture<'static, Response<Body>> {
    let body = StreamBody::new(stream::pending::<Result<hyper::body::Frame<Bytes>, _>>());
    let token = format!("Bearer {}", client.password.as_ref().unwrap());
    let request = Request::put(path).header(AUTHORIZATION, token).body(body.boxed_unsync());
    client.node.web.clone().answer(request.unwrap())
}

#[tokio::test]
async fn role_is_checked_before_a_body_is_parsed() {
    let node = start().await;
    let (publisher, viewer) =
        (client(&node, "ci", Role::Publisher).await, client(&node, "ann", Role::Viewer).await);
    for broken in [vec![0x1f, 0x8b, 0], b"a: [".to_vec(), vec![0xff; 100_000]] {
        assert_eq!(publisher.send(APPLY, &FILE, broken).await.status, 403);
    }
    let broken = "[".repeat(100_000);
    assert_eq!(viewer.send(("POST", "/v1/Hosts/Apply"), &[], broken.clone()).await.status, 403);
    assert_eq!(viewer.send(("POST", "/v1/Hosts/List"), &[], broken).await.status, 400);
}

#[tokio::test]
async fn json_with_too_many_values_is_refused_by_name() {
    let node = start().await;
    let writer = client(&node, "ci", Role::Operator).await;
    let text = format!(r#"{{"versions":{{"1":[{}0]}}}}"#, "0,".repeat(250_000));
    for call in
        [("POST", "/v1/Apply/Apply"), ("PUT", "/v2/acme/web/manifests/1"), ("PUT", "/npm/acme/lib")]
    {
        let answer = writer.send(call, &[], text.clone()).await;
        let said = String::from_utf8_lossy(&answer.body);
        assert!(answer.status == 400 && said.contains("0000 JSON values"), "{call:?}: {said}");
    }
}

#[tokio::test]
async fn uploads_have_a_share_for_each_tenant_and_stalled_ones_lose_it() {
    let mut config = node_core::Config::default();
    config.web.uploads_max = 4;
    let node = TestNode::start_with(config).await;
    node.decide(tenant("acme")).await;
    node.decide(tenant("other")).await;
    let writer = client(&node, "ci", Role::Publisher).await;
    node.bind("ci", Scope::Tenant(name("other")), Role::Publisher).await;
    let mut slow: Vec<_> = (0..3).map(|_| stalled(&writer, "/npm/acme/lib")).collect();
    assert!(slow.iter_mut().all(|request| request.now_or_never().is_none()));
    let statuses = async |tenant: &str| {
        let npm = writer.send(("PUT", &format!("/npm/{tenant}/lib")), &[], "[]").await;
        let oci = writer.send(("POST", &format!("/v2/{tenant}/web/blobs/uploads/")), &[], "").await;
        (npm.status, oci.status)
    };
    for oci in [202, 202, 202, 429] {
        assert_eq!(statuses("acme").await, (429, oci));
    }
    assert_eq!(statuses("other").await, (400, 202));
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_millis(node.context.config.artifacts.stall_ms))
        .await;
    tokio::time::resume();
    for request in slow {
        assert_eq!(request.await.status(), 503);
    }
    assert_eq!(statuses("acme").await, (400, 202));
}

/// Applies a package whose parameters have these validators and defaults. Returns the error, after which the log is unchanged.
async fn refusal(parameters: impl Iterator<Item = (String, String)>) -> Value {
    let node = start().await;
    node.decide(image("acme", digest(1))).await;
    let writer = client(&node, "ann", Role::Operator).await;
    let mut package = node_core::testing::package("acme", "shop", digest(1));
    let Command::ApplyPackage { catalog, .. } = &mut package else { unreachable!() };
    let parameters = parameters.enumerate().map(|(at, (validator, default))| model::Parameter {
        name: format!("P{at}"),
        validator,
        default: Some(default),
        ..Default::default()
    });
    let (display_name, description, overrides, requires) = Default::default();
    let parameters = parameters.collect();
    catalog.profiles.push(model::Profile {
        name: name("a"),
        parameters,
        display_name,
        description,
        overrides,
        requires,
    });
    let document = api::convert::draft::document(&package).unwrap();
    let request = api::v1::ApplyRequest { documents: vec![document], ..Default::default() };
    let request = api::json::Schema::load().unwrap().write(&request).unwrap();
    let revision = || node.context.ledger.read(|state| state.globals.revision);
    let before = revision();
    let answer = writer.send(("POST", "/v1/Apply/Apply"), &[], request.to_string()).await;
    assert_eq!(revision(), before, "{}", answer.json());
    answer.json()["error"].take()
}

#[tokio::test]
async fn slow_validators_are_refused_before_the_log() {
    let slow = (0..100).map(|at| ("(.*){200}".to_owned(), format!("{at}{}", "a".repeat(16_000))));
    assert_eq!(refusal(slow).await["reason"], "TOO_LARGE");
}

#[tokio::test]
async fn quick_validators_check_more_values_than_the_log_does() {
    let quick = (0..=200)
        .map(|at| (".{1,255}".to_owned(), format!("{at:0>0$}", if at < 200 { 255 } else { 256 })));
    assert_eq!(
        refusal(quick).await["field"],
        "documents[0].spec.profiles[0].parameters[200].default"
    );
}
