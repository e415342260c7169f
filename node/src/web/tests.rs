//! The web port's answers, as its clients see them, over a real content store.

mod console;
mod deployer;
mod extensions;
mod hooks;
mod limits;
mod metrics;
mod npm;
mod people;
mod proxies;
mod public_url;
mod rest;
mod sign_on;
mod spans;
mod twins;

use super::*;
use crate::tests::node::TestNode;
use artifact::Digest;
use consensus::Ledger;
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, LOCATION, RANGE, WWW_AUTHENTICATE,
};
use model::{Command, Role, Scope, TokenKind};
use node_core::testing::{name, tenant};
use serde_json::{Value, json};
use sha2::Digest as _;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

struct Answer {
    status: u16,
    headers: hyper::HeaderMap,
    body: Bytes,
}

impl Answer {
    fn header(&self, name: impl hyper::header::AsHeaderName) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    fn code(&self) -> String {
        self.json()["errors"][0]["code"].as_str().unwrap().to_owned()
    }
}

/// An operator's view of a node's web port.
struct Client<'a> {
    node: &'a TestNode,
    password: Option<String>,
}

impl Client<'_> {
    async fn send(
        &self,
        (method, path): (&str, &str),
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if let Some(password) = &self.password {
            request = request.header(AUTHORIZATION, format!("Bearer {password}"));
        }
        let response = self.node.web.clone().answer(request.body(full(body)).unwrap()).await;
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        Answer { status: parts.status.as_u16(), headers: parts.headers, body }
    }

    async fn get(&self, path: &str) -> Answer {
        self.send(("GET", path), &[], "").await
    }

    async fn push_blob(&self, repository: &str, bytes: &'static [u8]) -> String {
        let digest = Digest::of(bytes).to_string();
        let path = format!("/v2/{repository}/blobs/uploads/?digest={digest}");
        let answer = self.send(("POST", &path), &[], bytes).await;
        assert_eq!(answer.status, 201, "{:?}", answer.body);
        digest
    }
}

/// A token of `operator`, which has `role` in tenant acme.
async fn client<'a>(node: &'a TestNode, operator: &str, role: Role) -> Client<'a> {
    node.bind(operator, Scope::Tenant(name("acme")), role).await;
    let token = identity::ApiToken::generate(&*node.context.entropy).unwrap();
    let create = Command::CreateToken {
        id: name(token.id()),
        kind: TokenKind::Api { name: name(operator) },
        secret_hash: token.hash().to_string(),
        expires_at: node.context.clock.now().plus_ms(3_600_000),
        uses: 1,
    };
    node.decide(create).await;
    Client { node, password: Some(token.to_string()) }
}

/// Pushes a container image with one layer to a repository of tenant acme, and returns its digest.
pub(crate) async fn push_container(
    node: &TestNode,
    (repository, tag): (&str, &str),
    layer: &str,
) -> String {
    let client = client(node, "ci", Role::Operator).await;
    let rootfs = json!({"type": "layers", "diff_ids": [Digest::of(layer.as_bytes()).to_string()]});
    let config = json!({"os": "linux", "architecture": "amd64", "rootfs": rootfs});
    let mut parts = Vec::new();
    for (kind, text) in [("config.v1+json", config.to_string()), ("layer.v1.tar", layer.to_owned())]
    {
        let digest = Digest::of(text.as_bytes()).to_string();
        let path = format!("/v2/acme/{repository}/blobs/uploads/?digest={digest}");
        let kind = format!("application/vnd.oci.image.{kind}");
        parts.push(json!({"mediaType": kind, "digest": digest, "size": text.len()}));
        assert_eq!(client.send(("POST", &path), &[], text).await.status, 201);
    }
    let image = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": parts[0], "layers": [parts[1]]});
    let path = format!("/v2/acme/{repository}/manifests/{tag}");
    let pushed =
        client.send(("PUT", &path), &[("content-type", MANIFEST)], image.to_string()).await;
    assert_eq!(pushed.status, 201, "{:?}", pushed.body);
    pushed.header("docker-content-digest").to_owned()
}

async fn start() -> TestNode {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    node.decide(tenant("other")).await;
    node
}

#[tokio::test]
async fn schema_of_manifests_needs_no_token() {
    let node = TestNode::start().await;
    let answer = Client { node: &node, password: None }.get("/schema.json").await;
    assert_eq!((answer.status, answer.header("content-type")), (200, "application/json"));
    assert_eq!(answer.json()["properties"]["apiVersion"]["enum"], json!(["muster/v1"]));
}

#[tokio::test]
async fn head_is_answered_like_get_without_the_body() {
    let node = TestNode::start().await;
    let client = Client { node: &node, password: None };
    for path in ["/healthz", "/schema.json", "/openapi.json", "/ui/", "/metrics", "/unknown"] {
        let (get, head) = (client.get(path).await, client.send(("HEAD", path), &[], "").await);
        assert_eq!((head.status, head.body.len()), (get.status, 0), "{path}");
        assert_eq!(head.header(CONTENT_LENGTH), get.body.len().to_string(), "{path}");
    }
}

#[tokio::test]
async fn tokens_have_the_rights_of_their_operator() {
    let node = start().await;
    let (writer, reader) =
        (client(&node, "ci", Role::Operator).await, client(&node, "ann", Role::Viewer).await);
    let anonymous = Client { node: &node, password: None };
    let refused = anonymous.get("/v2/").await;
    assert_eq!((refused.status, refused.code().as_str()), (401, "UNAUTHORIZED"));
    assert_eq!(refused.header(WWW_AUTHENTICATE), "Basic realm=\"muster\"");
    assert_eq!(reader.get("/v2/").await.status, 200);
    let digest = writer.push_blob("acme/web", b"layer").await;
    assert_eq!(reader.get(&format!("/v2/acme/web/blobs/{digest}")).await.body, "layer");
    let shipped = writer.push_blob("acme/volume-content", b"files").await;
    let shipped = format!("/v2/acme/volume-content/blobs/{shipped}");
    assert_eq!((reader.get(&shipped).await.status, writer.get(&shipped).await.status), (403, 200));
    let uploads = ("POST", "/v2/acme/web/blobs/uploads/");
    assert_eq!(reader.send(uploads, &[], "").await.status, 403);
    let elsewhere = writer.send(("POST", "/v2/other/web/blobs/uploads/"), &[], "").await;
    assert_eq!((elsewhere.status, elsewhere.code().as_str()), (404, "NAME_UNKNOWN"));
    let token: identity::ApiToken = reader.password.as_ref().unwrap().parse().unwrap();
    let id = name(token.id());
    node.decide(Command::RevokeToken { id }).await;
    assert_eq!(reader.get("/v2/").await.status, 401);
    assert_eq!(writer.get("/metrics").await.status, 403, "a role in one tenant");
    node.bind("ci", Scope::Cluster, Role::Viewer).await;
    let metrics = writer.get("/metrics").await;
    assert!(String::from_utf8_lossy(&metrics.body).contains("\nmuster_content_bytes 10\n"));
}

#[tokio::test]
async fn pass_of_an_agent_pulls_from_its_tenant_only() {
    let node = start().await;
    let writer = client(&node, "ci", Role::Operator).await;
    let digest = writer.push_blob("acme/web", b"layer").await;
    let papers = node.bundle(node_core::testing::agent("acme", "h1"));
    let pass = papers.pass(node.context.clock.now().plus_ms(60_000).0, None).unwrap();
    let agent = Client { node: &node, password: Some(pass.expose().clone()) };
    let blob = format!("/v2/acme/web/blobs/{digest}");
    assert_eq!(agent.get(&blob).await.status, 401, "it has not joined");
    node.join(&papers).await;
    assert_eq!(agent.get(&blob).await.body, "layer");
    assert_eq!(agent.get("/v2/other/web/tags/list").await.status, 404);
    let push = agent.send(("POST", "/v2/acme/web/blobs/uploads/"), &[], "").await;
    assert_eq!((push.status, push.code().as_str()), (403, "DENIED"));
    assert_eq!(agent.get("/v2/_catalog").await.json(), json!({"repositories": []}));
    assert_eq!(agent.get("/metrics").await.status, 403);
}

#[tokio::test]
async fn limited_pass_pulls_from_its_repository_only() {
    let node = start().await;
    let writer = client(&node, "ci", Role::Admin).await;
    let digest = writer.push_blob("acme/web", b"layer").await;
    writer.push_blob("acme/db", b"layer").await;
    let papers = node.bundle(node_core::testing::operator("ci"));
    let pass = papers.pass(node.context.clock.now().plus_ms(60_000).0, Some("acme/web")).unwrap();
    let pod = Client { node: &node, password: Some(pass.expose().clone()) };
    let blob = format!("/v2/acme/web/blobs/{digest}");
    assert_eq!(pod.get(&blob).await.body, "layer");
    assert_eq!(pod.get(&format!("/v2/acme/db/blobs/{digest}")).await.status, 401);
    assert_eq!(pod.send(("DELETE", &blob), &[], "").await.status, 401);
    assert_eq!(pod.get("/v2/_catalog").await.status, 401);
}

#[tokio::test]
async fn chunks_arrive_in_order_and_match_their_digest() {
    let node = start().await;
    let client = client(&node, "ci", Role::Operator).await;
    let begin = || client.send(("POST", "/v2/acme/web/blobs/uploads/"), &[], "");
    let begun = begin().await;
    let at = begun.header(LOCATION).to_owned();
    assert_eq!(begun.status, 202);
    let patch = |range: &'static str, part: &'static str| {
        let at = at.clone();
        let client = &client;
        async move { client.send(("PATCH", &at), &[("content-range", range)], part).await }
    };
    assert_eq!(patch("0-2", "abc").await.header(RANGE), "0-2");
    let wrong = patch("5-6", "fg").await;
    assert_eq!((wrong.status, wrong.header(RANGE)), (416, "0-2"));
    assert_eq!(client.get(&at).await.header(RANGE), "0-2");
    let digest = Digest::of(b"abcdef").to_string();
    let end = format!("{at}?digest={digest}");
    let ended = client.send(("PUT", &end), &[("content-range", "3-5")], "def").await;
    assert_eq!(ended.status, 201);
    let blob = format!("/v2/acme/web/blobs/{digest}");
    assert_eq!(ended.header(LOCATION), blob);
    let part = client.send(("GET", &blob), &[("range", "bytes=2-3")], "").await;
    assert_eq!((part.status, part.body.as_ref()), (206, &b"cd"[..]));
    assert_eq!(part.header(CONTENT_RANGE), "bytes 2-3/6");
    let head = client.send(("HEAD", &blob), &[], "").await;
    assert_eq!((head.header(CONTENT_LENGTH), head.body.len()), ("6", 0));

    let at = begin().await.header(LOCATION).to_owned();
    let wrong = client.send(("PUT", &format!("{at}?digest={digest}")), &[], "other").await;
    assert_eq!((wrong.status, wrong.code().as_str()), (400, "DIGEST_INVALID"));
    assert_eq!(client.get(&at).await.status, 404, "the upload is gone");
    let at = begin().await.header(LOCATION).to_owned();
    assert_eq!(client.send(("DELETE", &at), &[], "").await.status, 204);
    assert_eq!(client.get(&at).await.status, 404);
}

#[tokio::test]
async fn images_are_pushed_tagged_listed_signed_and_deleted() {
    let node = start().await;
    let client = client(&node, "ci", Role::Operator).await;
    let config = client.push_blob("acme/web", b"{}").await;
    let long = format!("sha512:{}", hex::encode(sha2::Sha512::digest(b"layer")));
    let upload = format!("/v2/acme/web/blobs/uploads/?digest={long}");
    assert_eq!(client.send(("POST", &upload), &[], "layer").await.status, 201);
    let layers = json!([{"mediaType": "x", "digest": long, "size": 5}]);
    let config = json!({"mediaType": "application/x.config", "digest": config, "size": 2});
    let image =
        json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
    let put = |tag: &str, manifest: &Value| {
        let (path, body) = (format!("/v2/acme/web/manifests/{tag}"), manifest.to_string());
        let client = &client;
        async move { client.send(("PUT", &path), &[("content-type", MANIFEST)], body).await }
    };
    let pushed = put("1.0", &image).await;
    assert_eq!(pushed.status, 201, "{:?}", pushed.body);
    put("1.1", &image).await;
    let digest = pushed.header("docker-content-digest").to_owned();
    let pulled = client.get("/v2/acme/web/manifests/1.0").await;
    assert_eq!((pulled.json(), pulled.header("docker-content-digest")), (image.clone(), &*digest));
    let tags = client.get("/v2/acme/web/tags/list?n=1").await;
    assert_eq!(tags.json(), json!({"name": "acme/web", "tags": ["1.0"]}));
    assert_eq!(tags.header("link"), "</v2/acme/web/tags/list?n=1&last=1.0>; rel=\"next\"");
    let names = client.get("/v2/_catalog").await.json();
    assert_eq!(names, json!({"repositories": ["acme/web"]}));

    let absent =
        json!([{"mediaType": "x", "digest": Digest::of(b"absent").to_string(), "size": 6}]);
    let broken = json!({"schemaVersion": 2, "config": config, "layers": absent});
    assert_eq!(put("2.0", &broken).await.code(), "MANIFEST_BLOB_UNKNOWN");

    let subject = json!({"mediaType": MANIFEST, "digest": digest, "size": 1});
    let signature = json!({"schemaVersion": 2, "artifactType": "a/b+json", "config": config,
        "layers": [], "subject": subject, "annotations": {"by": "ci"}});
    let signed = put("signature", &signature).await;
    assert_eq!(signed.header("oci-subject"), digest);
    let path = format!("/v2/acme/web/referrers/{digest}");
    let found = client.get(&format!("{path}?artifactType=a/b+json")).await.json();
    assert_eq!(found["manifests"][0]["annotations"], json!({"by": "ci"}));
    let others = client.get(&format!("{path}?artifactType=other")).await.json();
    assert_eq!(others["manifests"], json!([]));

    let by_digest = format!("/v2/acme/web/manifests/{digest}");
    let used = client.send(("DELETE", &format!("/v2/acme/web/blobs/{long}")), &[], "").await;
    assert_eq!(used.status, 409, "{:?}", used.body);
    assert_eq!(client.send(("DELETE", &by_digest), &[], "").await.status, 202);
    assert_eq!(client.get("/v2/acme/web/manifests/1.1").await.status, 404, "its tags go too");
}

#[tokio::test]
async fn blobs_of_readable_repositories_need_not_be_sent_again() {
    let node = start().await;
    let client = client(&node, "ci", Role::Operator).await;
    let digest = client.push_blob("acme/base", b"layer").await;
    let mount = |query: String| {
        let (path, client) = (format!("/v2/acme/web/blobs/uploads/?{query}"), &client);
        async move { client.send(("POST", &path), &[], "").await.status }
    };
    assert_eq!(mount(format!("mount={digest}&from=acme/base")).await, 201);
    assert_eq!(mount(format!("mount={digest}")).await, 201);
    assert_eq!(mount(format!("mount={digest}&from=other/base")).await, 202, "no right there");
    let absent = Digest::of(b"absent");
    assert_eq!(mount(format!("mount={absent}&from=acme/base")).await, 202);
    assert_eq!(client.get(&format!("/v2/acme/web/blobs/{digest}")).await.body, "layer");
}
