//! The npm registry, with other registries that hang, fail or withdraw versions, and after a restore.

mod other_registry;

use super::{Answer, Client, client};
use crate::tests::node::TestNode;
use artifact::npm::AuditKind;
use consensus::Ledger;
use futures::future::join_all;
use model::{
    Blob, Command, ContentDigest, ContentManifest, ContentName, ContentValue, NPM_METADATA,
    ObjectSpec, Repository, Revision, Role, Secret, State, npm_tag,
};
use node_core::testing::{draft, name, tenant};
use other_registry::{OtherRegistry, Version, gzip};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

/// Ends only a test that hangs, however busy the machine is.
const PATIENCE: Duration = Duration::from_secs(300);

/// A node with the tenant acme, an operator's token, and two hosts that it may ask without HTTPS.
struct Setup {
    node: TestNode,
    token: Option<String>,
    upstream: OtherRegistry,
    second: OtherRegistry,
}

impl Setup {
    async fn start() -> Self {
        let (upstream, second) = (OtherRegistry::start().await, OtherRegistry::start().await);
        let mut config = node_core::Config::default();
        config.artifacts.http_registries = vec![upstream.host.clone(), second.host.clone()];
        config.server.call_timeout_ms = PATIENCE.as_secs() * 1_000;
        let node = TestNode::start_with(config).await;
        node.decide(tenant("acme")).await;
        let token = client(&node, "ci", Role::Operator).await.password;
        let setup = Self { node, token, upstream, second };
        setup.registry("public", &setup.upstream, json!({})).await;
        setup
    }

    /// Applies a `Registry` with further fields.
    async fn registry(&self, registry: &str, other: &OtherRegistry, mut fields: Value) {
        fields["address"] = format!("http://{}", other.host).into();
        fields["kind"] = "npm".into();
        self.apply(registry, ObjectSpec::Registry(serde_json::from_value(fields).unwrap())).await;
    }

    async fn apply(&self, object: &str, spec: ObjectSpec) {
        let (tenant, draft, spec) = (name("acme"), draft(object), Box::new(spec));
        self.node.decide(Command::ApplyObject { tenant, draft, spec }).await;
    }

    fn state(&self) -> State {
        self.node.context.ledger.read(State::clone)
    }

    async fn restart(&mut self) {
        self.node = Box::pin(self.node.successor(self.state(), true)).await;
    }

    async fn restore(&mut self, mut backup: State, has_files: bool) {
        backup.begin_history(Revision((self.node.context.clock.now().0 + 1) * 1_000));
        self.node = Box::pin(self.node.successor(backup, has_files)).await;
    }

    fn client(&self) -> Client<'_> {
        Client { node: &self.node, password: self.token.clone() }
    }

    async fn send(&self, call: (&str, &str), headers: &[(&str, &str)], body: Vec<u8>) -> Answer {
        self.client().send((call.0, &format!("/npm/acme/{}", call.1)), headers, body).await
    }

    async fn get(&self, path: &str) -> Answer {
        self.send(("GET", path), &[], Vec::new()).await
    }

    async fn versions(&self, package: &str) -> Vec<String> {
        let package = self.get(package).await.json();
        package["versions"].as_object().map(|all| all.keys().cloned().collect()).unwrap_or_default()
    }

    async fn publish(&self, version: &Version) -> u16 {
        self.send(("PUT", version.name), &[], version.publication().into()).await.status
    }

    /// Removes a version as npm does, or the whole package.
    async fn unpublish(&self, package: &str, version: Option<&str>) {
        let mut document = self.get(&format!("{package}?write=true")).await.json();
        let path = format!("{package}/-rev/{}", document["_rev"].as_str().unwrap());
        let method = match version {
            Some(version) => {
                document["versions"].as_object_mut().unwrap().remove(version).unwrap();
                "PUT"
            }
            None => "DELETE",
        };
        let answer = self.send((method, &path), &[], document.to_string().into()).await;
        assert_eq!(answer.status, 200, "{:?}", answer.body);
    }

    /// Stores bytes in a repository of images, and returns them with their digest.
    async fn push(&self, bytes: Vec<u8>) -> Blob {
        let (digest, size_bytes) = (artifact::Digest::of(&bytes), bytes.len() as u64);
        let path = format!("/v2/acme/files/blobs/uploads/?digest={digest}");
        assert_eq!(self.client().send(("POST", &path), &[], bytes).await.status, 201);
        Blob { digest: model::Digest(*digest.as_bytes()), size_bytes }
    }
}

#[tokio::test]
async fn kept_packages_are_served_while_their_registry_stalls() {
    let mut setup = Setup::start().await;
    let left = Version::plain("left", "1.0.0");
    setup.upstream.offer(&[&left]);
    assert_eq!(setup.get(&left.path()).await.body, left.tarball);
    setup.restart().await;
    setup.upstream.offer(&[&left, &Version::plain("left", "1.1.0")]);
    setup.upstream.stall(true);
    setup.upstream.requests();
    let paths = ["left".to_owned(), left.path()];
    let burst: Vec<_> = paths.iter().cycle().take(200).map(|path| setup.get(path)).collect();
    let answers = timeout(PATIENCE, join_all(burst)).await.unwrap();
    assert!(answers.iter().all(|answer| answer.status == 200));
    assert_eq!(setup.versions("left").await, ["1.0.0"]);

    setup.upstream.stall(false);
    let refreshed = async {
        while setup.versions("left").await != ["1.0.0", "1.1.0"] {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, Box::pin(refreshed)).await.unwrap();
    assert_eq!(setup.upstream.requests().len(), 1, "the first fetch has outlasted all answers");
}

#[tokio::test]
async fn second_host_gets_no_token_and_its_tarballs_are_checked() {
    let (setup, unlisted) = (Setup::start().await, OtherRegistry::start().await);
    let sealed = setup.node.context.seal((&name("acme"), &name("login"), "token"), 1, b"hush\n");
    let values = [("token".to_owned(), sealed.unwrap())].into();
    setup.apply("login", ObjectSpec::Secret(Secret { values, memory_only: false })).await;
    setup.registry("public", &setup.upstream, json!({ "credentials": "login" })).await;
    let mut versions = ["1.0.0", "2.0.0", "3.0.0"].map(|version| Version::plain("left", version));
    for (own, host) in versions.iter_mut().zip([&setup.second, &setup.second, &unlisted]) {
        own.manifest["dist"]["tarball"] =
            format!("http://ann:pw@{}/{}", host.host, own.version).into();
        host.answer(own.version, 200, own.tarball.clone());
    }
    let [good, changed, elsewhere] = &versions;
    setup.second.answer(changed.version, 200, good.tarball.clone());
    setup.upstream.list(&[good, changed, elsewhere]);
    assert_eq!(setup.get(&good.path()).await.body, good.tarball);
    for (version, problem) in [(changed, "checksum"), (elsewhere, "artifacts.http_registries")] {
        let answer = setup.get(&version.path()).await;
        let said = answer.json().to_string();
        assert!(answer.status == 503 && said.contains(problem) && !said.contains("hush"), "{said}");
    }
    let (own, second) = (setup.upstream.requests(), setup.second.requests());
    assert!(!own.is_empty() && own.iter().all(|request| request.contains("Bearer hush\r\n")));
    assert!(second.len() == 2 && !second.concat().contains("authorization"), "{second:?}");
    assert!(unlisted.requests().is_empty());
}

#[tokio::test]
async fn unpublished_copies_stay_away_also_when_their_files_are_lost() {
    let mut setup = Setup::start().await;
    let [good, harmful, fixed] = ["1.0.0", "1.0.1", "1.0.2"].map(|own| Version::plain("left", own));
    let squatter = Version::plain("lefft", "1.0.0");
    setup.upstream.offer(&[&good, &harmful]);
    setup.upstream.offer(&[&squatter]);
    for version in [&harmful, &squatter] {
        assert_eq!(setup.get(&version.path()).await.status, 200);
    }
    setup.unpublish("left", Some("1.0.1")).await;
    setup.unpublish("lefft", None).await;
    for has_files in [true, false] {
        let backup = setup.state();
        setup.restore(backup, has_files).await;
        setup.upstream.requests();
        assert_eq!(setup.versions("left").await, ["1.0.0"]);
        assert_eq!(
            setup.get("-/package/left/dist-tags").await.json(),
            json!({ "latest": "1.0.0" })
        );
        for path in [harmful.path(), squatter.path(), "lefft".to_owned()] {
            assert_eq!(setup.get(&path).await.status, 404, "{path}");
        }
        let asked = setup.upstream.requests();
        assert!(asked.iter().all(|request| request.starts_with("GET /left ")), "{asked:?}");
    }
    setup.upstream.offer(&[&good, &harmful, &fixed]);
    assert_eq!(setup.get(&fixed.path()).await.status, 200);
    assert_eq!(setup.versions("left").await, ["1.0.0", "1.0.2"]);
}

#[tokio::test]
async fn reserved_scope_comes_from_no_registry() {
    let setup = Setup::start().await;
    let theirs = Version::plain("@acme/lib", "9.0.0");
    setup.upstream.offer(&[&theirs]);
    assert_eq!(setup.get(&theirs.path()).await.status, 200);
    setup.registry("vendor", &setup.second, json!({ "reserved_scopes": ["@acme"] })).await;
    setup.upstream.requests();
    for path in
        ["@acme%2flib", "@acme/lib/latest", "@acme/new", "@ACME/new", theirs.path().as_str()]
    {
        assert_eq!(setup.get(path).await.status, 404, "{path}");
    }
    assert_eq!(setup.publish(&Version::plain("@acme/lib", "1.0.0")).await, 201);
    assert_eq!(setup.versions("@acme/lib").await, ["1.0.0"]);
    assert_eq!(setup.get(&theirs.path()).await.status, 404);
    assert!(setup.upstream.requests().is_empty() && setup.second.requests().is_empty());
    setup.upstream.offer(&[&Version::plain("@acme-oss/lib", "1.0.0")]);
    assert_eq!(setup.get("@acme-oss/lib").await.status, 200);
}

#[tokio::test]
async fn shrinkwrap_files_are_found_in_copies_and_in_versions_of_earlier_releases() {
    let setup = Setup::start().await;
    let flag =
        |package: &Value, version: &str| package["versions"][version]["_hasShrinkwrap"].as_bool();
    let [old, latest] = ["1.0.0", "2.0.0"].map(|version| Version::pinned("tool", version));
    setup.upstream.offer(&[&old, &latest]);
    let copy = setup.get("tool").await.json();
    assert_eq!((flag(&copy, "1.0.0"), flag(&copy, "2.0.0")), (Some(true), Some(true)));

    let old = Version::pinned("lib", "1.0.0");
    setup.upstream.offer(&[&old, &Version::plain("lib", "2.0.0")]);
    assert_eq!(flag(&setup.get("lib").await.json(), "1.0.0"), None);
    assert_eq!(setup.get(&old.path()).await.status, 200);
    assert_eq!(flag(&setup.get("lib").await.json(), "1.0.0"), Some(true));

    let own = Version::pinned("own", "1.0.0");
    let metadata = json!({
        "name": "own", "is_copy": false, "versions": { "1.0.0": own.manifest }, "tags": { "latest": "1.0.0" },
        "revision": 1, "time": {}, "readme": "", "retired": [],
    });
    let mut items = Vec::new();
    for (tag, bytes, media_type) in [
        (
            NPM_METADATA.to_owned(),
            metadata.to_string().into_bytes(),
            "application/vnd.muster.npm.published+json",
        ),
        (npm_tag("1.0.0"), own.tarball, "application/gzip"),
    ] {
        let (blob, media_type) = (setup.push(bytes).await, media_type.to_owned());
        let digest = ContentDigest::from(blob.digest);
        let manifest =
            Box::new(ContentManifest { blob, media_type, uses: Vec::new(), subject: None });
        items.push((ContentName::Manifest(digest.clone()), ContentValue::Manifest(manifest)));
        items.push((ContentName::Tag(tag), ContentValue::Tag(digest)));
    }
    let repository = Repository::of_npm("own");
    setup.node.decide(Command::PutContent { tenant: name("acme"), repository, items }).await;
    assert_eq!(flag(&setup.get("own").await.json(), "1.0.0"), Some(true));
}

#[tokio::test]
async fn metadata_is_abbreviated_on_request_and_sent_only_when_it_has_changed() {
    const SHORT: &str = "application/vnd.npm.install-v1+json";
    let setup = Setup::start().await;
    let mut version = Version::plain("left", "1.0.0");
    version.manifest["scripts"] = json!({ "install": "make" });
    version.manifest["exports"] = json!("./index.js");
    version.manifest["libc"] = json!(["musl"]);
    setup.upstream.offer(&[&version]);
    let get = async |accept: &str, known: &str| {
        setup
            .send(("GET", "left"), &[("accept", accept), ("if-none-match", known)], Vec::new())
            .await
    };
    let whole = get(&format!("{SHORT};q=0.5, application/json"), "").await;
    assert_eq!(whole.json()["versions"]["1.0.0"]["exports"], "./index.js");
    let accept = format!("{SHORT}; q=1.0, application/json; q=0.8, */*");
    let short = get(&accept, whole.header("etag")).await;
    assert_eq!(
        (short.header("content-type"), short.header("vary")),
        (SHORT, "accept, accept-encoding")
    );
    assert_eq!(short.header("cache-control"), "private, no-cache");
    let manifest = short.json()["versions"]["1.0.0"].take();
    assert!(manifest["hasInstallScript"] == true && manifest["scripts"].is_null(), "{manifest}");
    assert_eq!(manifest["libc"], json!(["musl"]));
    let again = get(&accept, short.header("etag")).await;
    assert_eq!(
        (again.status, again.body.len(), again.header("etag")),
        (304, 0, short.header("etag"))
    );
    assert_eq!(setup.publish(&Version::plain("left", "2.0.0")).await, 201);
    assert_eq!(get(&accept, short.header("etag")).await.status, 200);
}

#[tokio::test]
async fn audit_names_no_own_package_and_fails_without_a_report() {
    let setup = Setup::start().await;
    setup.registry("vendor", &setup.second, json!({ "reserved_scopes": ["acme"] })).await;
    assert_eq!(setup.publish(&Version::plain("money", "1.0.0")).await, 201);
    let viewer = client(&setup.node, "ann", Role::Viewer).await;
    let path = AuditKind::Bulk.path();
    let sent = json!({ "left": ["1.0.0"], "money": ["1.0.0"], "@acme/new": ["1.0.0"] }).to_string();
    let audit = async || {
        let (path, body) = (format!("/npm/acme/{path}"), gzip(sent.as_bytes()));
        viewer.send(("POST", &path), &[("content-encoding", "gzip")], body).await
    };
    assert_eq!(audit().await.status, 404, "no registry has advisories");
    let report = json!({ "left": [{ "id": 7, "severity": "high" }] });
    setup.upstream.answer(path, 200, gzip(report.to_string().as_bytes()));
    assert_eq!(audit().await.json(), report);
    let asked = [setup.upstream.requests(), setup.second.requests()].concat();
    assert_eq!(asked.len(), 4);
    assert!(
        asked.iter().all(|request| request.ends_with("\r\n{\"left\":[\"1.0.0\"]}")),
        "{asked:?}"
    );
    setup.second.answer(path, 200, "{}");
    for (status, body) in
        [(500, "{}"), (401, "{}"), (302, "{}"), (200, "<html>"), (200, r#"{"error":"no"}"#)]
    {
        setup.upstream.answer(path, status, body);
        assert_eq!(audit().await.status, 503, "{status} {body}");
    }
}

#[tokio::test]
async fn logout_revokes_the_token_of_the_caller_only() {
    let setup = Setup::start().await;
    let viewer = client(&setup.node, "ann", Role::Viewer).await;
    let path = format!("/npm/acme/-/user/token/{}", viewer.password.as_ref().unwrap());
    assert_eq!(setup.client().send(("DELETE", &path), &[], "").await.status, 403);
    assert_eq!(viewer.send(("DELETE", "/npm/acme/-/user/token/other"), &[], "").await.status, 400);
    assert_eq!(viewer.get("/npm/acme/-/whoami").await.status, 200);
    for _ in 0..2 {
        assert_eq!(viewer.send(("DELETE", &path), &[], "").await.status, 200);
        assert_eq!(viewer.get("/npm/acme/-/whoami").await.status, 401);
    }
    assert_eq!(setup.get("-/whoami").await.status, 200);
}

#[tokio::test]
async fn files_that_are_newer_than_a_backup_keep_versions_from_changing() {
    let mut setup = Setup::start().await;
    let [good, harmful] = ["1.0.0", "1.0.1"].map(|version| Version::plain("left", version));
    setup.upstream.offer(&[&good, &harmful]);
    setup.upstream.offer(&[&Version::plain("new", "9.0.0")]);
    assert_eq!(setup.get(&harmful.path()).await.status, 200);
    assert_eq!(setup.publish(&Version::plain("lib", "1.0.0")).await, 201);
    let backup = setup.state();
    let later = [Version::plain("lib", "1.1.0"), Version::plain("new", "1.0.0")];
    for version in &later {
        assert_eq!(setup.publish(version).await, 201);
    }
    setup.unpublish("left", Some("1.0.1")).await;
    // A file that only looks like metadata.
    let stray = r#"{"stamp":{"tenant":"acme","history":0,"proof":""},"name":"lib","is_copy":false,
        "versions":{},"tags":{},"revision":9,"time":{},"readme":"","retired":["2.0.0"]}"#;
    setup.push(stray.into()).await;

    setup.restore(backup, true).await;
    for path in [harmful.path(), "new".to_owned(), "lib/1.1.0".to_owned()] {
        assert_eq!(setup.get(&path).await.status, 404, "{path}");
    }
    for version in &later {
        assert_eq!(
            setup.publish(&Version::new(version.name, version.version, "other.js")).await,
            409
        );
        assert_eq!(setup.publish(version).await, 201);
    }
    assert_eq!(setup.publish(&Version::plain("lib", "2.0.0")).await, 201);
    assert_eq!(setup.versions("lib").await, ["1.0.0", "1.1.0", "2.0.0"]);
}

#[tokio::test]
async fn removed_copy_stays_away_when_the_metadata_of_the_backup_is_gone() {
    let mut setup = Setup::start().await;
    let [good, harmful] = ["1.0.0", "1.0.1"].map(|version| Version::plain("left", version));
    setup.upstream.offer(&[&good, &harmful]);
    assert_eq!(setup.get(&harmful.path()).await.status, 200);
    let backup = setup.state();
    setup.unpublish("left", Some("1.0.1")).await;
    // The old metadata of a copy is collected long before the tarball.
    let (_, row) = backup.tagged(&name("acme"), &Repository::of_npm("left"), NPM_METADATA).unwrap();
    let file = artifact::Digest::from_bytes(row.blob().unwrap().digest.0).to_hex();
    std::fs::remove_file(artifact::blobs_folder(&setup.node.context.folders.blobs()).join(file))
        .unwrap();
    setup.restore(backup, true).await;
    assert_eq!(setup.get(&harmful.path()).await.status, 404);
    assert_eq!(setup.versions("left").await, ["1.0.0"]);
}

#[tokio::test]
async fn files_of_a_deleted_tenant_close_no_name_of_its_successor() {
    let mut setup = Setup::start().await;
    assert_eq!(setup.publish(&Version::plain("lib", "1.0.0")).await, 201);
    setup.node.decide(Command::DeleteTenant { tenant: name("acme") }).await;
    setup.node.decide(tenant("acme")).await;
    setup.token = client(&setup.node, "ci", Role::Operator).await.password;
    setup.registry("public", &setup.upstream, json!({})).await;
    setup.upstream.offer(&[&Version::plain("lib", "9.0.0")]);
    let backup = setup.state();
    setup.restore(backup, true).await;
    assert_eq!(setup.versions("lib").await, ["9.0.0"]);
}
