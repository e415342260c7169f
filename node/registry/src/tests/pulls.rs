//! Pulls from another registry: what they cost, and how they log in.

use super::*;
use crate::upstream::{Login, Upstream, UpstreamLocation};
use artifact::Reference;
use model::{Caller, ObjectSpec, State};
use node_core::{
    config::{ArtifactsConfig, CredentialHelperConfig},
    egress::EgressFilter,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::time::Instant;

/// The content and the behaviour of a registry.
#[derive(Default)]
struct Remote {
    /// By tag or digest.
    content: BTreeMap<String, String>,
    /// The digest or tag of each `GET` of a manifest.
    pulls: Vec<String>,
    /// The answer to `HEAD`, if it is not the usual one.
    head: Option<String>,
    /// The password of `ann`, if the registry is private.
    password: Option<&'static str>,
}

impl Remote {
    fn add(&mut self, document: &Value) -> Value {
        let text = document.to_string();
        let (digest, size) = (Digest::of(text.as_bytes()).to_string(), text.len());
        self.content.insert(digest.clone(), text);
        json!({ "digest": digest, "size": size })
    }

    /// Moves the tag `1` to an index of four architectures.
    fn publish(&mut self, command: &str) {
        let images = ["amd64", "arm64", "riscv64", "s390x"].map(|architecture| {
            let config = self.add(&json!({
                "architecture": architecture, "os": "linux",
                "config": { "Cmd": [command] }, "rootfs": { "diff_ids": [] },
            }));
            let mut image = self.add(&json!({ "config": config, "layers": [] }));
            image["platform"] = json!({ "architecture": architecture, "os": "linux" });
            image
        });
        let index = json!({ "manifests": images });
        self.add(&index);
        self.content.insert("1".to_owned(), index.to_string());
    }

    fn answer(&mut self, request: &str) -> (String, String) {
        let plain = |head: &str| (head.to_owned(), String::new());
        let path = request.split(' ').nth(1).unwrap();
        if let Some(password) = self.password {
            if !request.contains("authorization:") {
                return plain("401 No\r\nWWW-Authenticate: Basic realm=x");
            }
            let login = identity::basic_authorization("ann", password).to_lowercase();
            if !request.contains(&login) || path.contains("/hidden/") {
                return plain("403 No");
            }
        }
        let wanted = path.rsplit('/').next().unwrap();
        let Some(text) = self.content.get(wanted) else {
            return plain(if path == "/v2/" { "200 OK" } else { "404 No" });
        };
        if request.starts_with("head ") {
            let usual = format!("200 OK\r\nDocker-Content-Digest: {}", Digest::of(text.as_bytes()));
            return plain(self.head.as_ref().unwrap_or(&usual));
        }
        if path.contains("/manifests/") {
            self.pulls.push(wanted.to_owned());
        }
        ("200 OK".to_owned(), text.clone())
    }
}

struct Setup {
    three: ThreeNodeCluster,
    remote: Arc<Mutex<Remote>>,
    address: String,
    /// The helper of `acme` prints the file `password`, and adds its input to the file `runs`.
    folder: tempfile::TempDir,
}

impl Setup {
    async fn start() -> Self {
        let remote = Arc::new(Mutex::new(Remote::default()));
        lock(&remote).publish("/first");
        let shared = remote.clone();
        let address = serve_bodies(move |request| lock(&shared).answer(request)).await;
        let folder = tempfile::tempdir().unwrap();
        let helper = r#"cd "$FOLDER"; echo "$1 $(cat)" >>runs
            printf '{"Username":"ann","Secret":"%s"}' "$(cat password)""#;
        let helper = CredentialHelperConfig {
            program: script(folder.path(), helper),
            tenants: vec!["acme".to_owned()],
            registries: vec![address.clone()],
            env: [("FOLDER".to_owned(), folder.path().display().to_string())].into(),
        };
        let config = ArtifactsConfig {
            http_registries: vec![address.clone()],
            credential_helpers: vec![helper],
            ..ArtifactsConfig::default()
        };
        let three = ThreeNodeCluster::start(config).await;
        let setup = Self { three, remote, address, folder };
        setup.apply("own", json!({ "address": format!("http://{}", setup.address) })).await;
        setup
    }

    async fn apply(&self, registry: &str, spec: Value) {
        let spec = Box::new(ObjectSpec::Registry(serde_json::from_value(spec).unwrap()));
        let draft = node_core::testing::draft(registry);
        self.three.decide(Command::ApplyObject { tenant: name("acme"), draft, spec }).await;
    }

    /// The digest of an image of the registry, as one of the three nodes resolves it.
    async fn resolve(&self, node: usize, tenant: &str, image: &str) -> Result<String, Status> {
        let (tenant, caller) = (name(tenant), Caller::Operator(name("root")));
        let (images, image) = (&self.three.nodes[node].images, format!("{}/{image}", self.address));
        loop {
            let resolved = Box::pin(images.resolve((&tenant, &caller), &image, soon())).await?;
            if let Some(found) = resolved.image {
                return Ok(found.digest);
            }
        }
    }

    /// Gives the registry a password, and `acme` a secret for it.
    async fn set_secret(&self, of_registry: &'static str, of_secret: &str) {
        lock(&self.remote).password = Some(of_registry);
        let (acme, key, mut secret) = (name("acme"), name("key"), model::Secret::default());
        for (field, value) in [("username", "ann"), ("password", of_secret)] {
            let context = self.three.nodes[0].images.context();
            let sealed = context.seal((&acme, &key, field), 1, value.as_bytes()).unwrap();
            secret.values.insert(field.to_owned(), sealed);
        }
        let (draft, spec) =
            (node_core::testing::draft("key"), Box::new(ObjectSpec::Secret(secret)));
        self.three.decide(Command::ApplyObject { tenant: acme, draft, spec }).await;
        let address = format!("http://{}", self.address);
        self.apply("own", json!({ "address": address, "credentials": "key" })).await;
    }

    /// Asks for a manifest with the helper's login. The registry has no HTTPS, so a node would not choose that login.
    async fn ask_with_helper(&self, image: &str) -> Result<(), Status> {
        let (images, acme) = (&self.three.nodes[0].images, name("acme"));
        let image = Reference::read(&format!("{}/{image}", self.address)).unwrap();
        let with_https = UpstreamLocation::of(&State::default(), &acme, &image);
        let login = images.inner.helpers.find(&acme, &with_https).map(Login::Helper);
        let place = self.three.ledger.read(|state| UpstreamLocation::of(state, &acme, &image));
        let http = std::slice::from_ref(&self.address);
        let upstream = Upstream::new(place, login, None, http, EgressFilter::default()).unwrap();
        Box::pin(images.current_manifest(&acme, &upstream, &image.tag)).await.map(drop)
    }

    fn take_pulls(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.remote).pulls)
    }

    fn set_passwords(&self, of_registry: &'static str, of_helper: &str) {
        lock(&self.remote).password = Some(of_registry);
        std::fs::write(self.folder.path().join("password"), of_helper).unwrap();
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

fn runs(folder: &Path) -> Vec<String> {
    std::fs::read_to_string(folder.join("runs")).unwrap().lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn known_image_costs_no_pull_until_its_tag_moves() {
    let setup = Box::pin(Setup::start()).await;
    let (acme, image) = (name("acme"), format!("{}/web:1", setup.address));
    for _ in 0..2 {
        Box::pin(setup.three.nodes[0].images.preview(&acme, &image, soon())).await.unwrap();
    }
    let first = setup.resolve(0, "acme", "web:1").await.unwrap();
    assert_eq!(setup.take_pulls().len(), 3, "the index and two architectures, once");
    assert_eq!(setup.resolve(1, "acme", "web:1").await.unwrap(), first);
    assert_eq!(setup.resolve(2, "acme", &format!("web@{first}")).await.unwrap(), first);
    assert_eq!(setup.take_pulls(), [""; 0]);

    for head in ["200 OK", "404 No", "405 No", "501 No", "200 OK\r\nDocker-Content-Digest: x"] {
        lock(&setup.remote).head = Some(head.to_owned());
        assert_eq!(setup.resolve(1, "acme", "web:1").await.unwrap(), first, "{head}");
        assert_eq!(setup.take_pulls(), ["1"], "{head}");
    }
    lock(&setup.remote).head = None;
    lock(&setup.remote).publish("/second");
    assert_ne!(setup.resolve(0, "acme", "web:1").await.unwrap(), first);
}

#[tokio::test]
async fn digest_gives_no_tenant_the_image_of_another() {
    let setup = Box::pin(Setup::start()).await;
    setup.set_secret("sesame", "sesame").await;
    let digest = setup.resolve(0, "acme", "web:1").await.unwrap();
    let pinned = format!("web@{digest}");
    assert_eq!(reason(&setup.resolve(0, "other", &pinned).await.unwrap_err()), "UNKNOWN_CONTENT");

    // The registry names the digest to everybody, but sends nothing of the image.
    let head = Some(format!("200 OK\r\nDocker-Content-Digest: {digest}"));
    let content = BTreeMap::from([("1".to_owned(), "{}".to_owned()), (digest, "{}".to_owned())]);
    *lock(&setup.remote) = Remote { content, head, ..Remote::default() };
    assert!(setup.resolve(0, "other", "web:1").await.is_err());
    assert!(setup.resolve(0, "other", &pinned).await.is_err());
}

#[tokio::test]
async fn expired_login_is_renewed_once_and_a_refused_one_is_no_missing_image() {
    let setup = Box::pin(Setup::start()).await;
    setup.set_passwords("first", "first");
    setup.ask_with_helper("web:1").await.unwrap();
    let mistyped = setup.ask_with_helper("web:2").await.unwrap_err();
    assert_eq!(reason(&mistyped), "UNKNOWN_CONTENT");
    assert!(!mistyped.message().contains("credentials"), "{mistyped}");
    assert_eq!(runs(setup.folder.path()), [format!("get {}", setup.address)]);

    setup.set_passwords("second", "second");
    setup.ask_with_helper("web:1").await.unwrap();
    assert_eq!(runs(setup.folder.path()).len(), 2);

    setup.set_passwords("third", "second");
    let refused = setup.ask_with_helper("web:2").await.unwrap_err();
    assert!(refused.message().contains("refused the login from credential helper"), "{refused}");
    assert_eq!(runs(setup.folder.path()).len(), 3);

    setup.set_passwords("third", "third");
    let hidden = setup.ask_with_helper("hidden/web:1").await.unwrap_err();
    assert_eq!(reason(&hidden), "UNKNOWN_CONTENT");
    assert!(!ClientError::from(hidden).metadata.contains_key("login_failed"));
}

#[tokio::test]
async fn refused_login_has_the_code_of_unknown_content_and_a_detail() {
    let setup = Box::pin(Setup::start()).await;
    setup.set_secret("first", "first").await;
    setup.resolve(0, "acme", "web:1").await.unwrap();
    lock(&setup.remote).password = Some("second");
    // Only the first has the copy of an earlier pull.
    for image in ["web:1", "web:2"] {
        let refused = setup.resolve(0, "acme", image).await.unwrap_err();
        assert_eq!((refused.code(), &*reason(&refused)), (Code::NotFound, "UNKNOWN_CONTENT"));
        assert!(refused.message().contains("refused the login from secret key"), "{refused}");
        assert_eq!(ClientError::from(refused).metadata["login_failed"], setup.address);
    }
}

#[tokio::test]
async fn login_of_a_helper_is_not_sent_without_https() {
    let setup = Box::pin(Setup::start()).await;
    setup.set_passwords("sesame", "sesame");
    assert_eq!(reason(&setup.resolve(0, "acme", "web:1").await.unwrap_err()), "UNKNOWN_CONTENT");
    assert!(!setup.folder.path().join("runs").exists());
}

#[tokio::test]
async fn test_says_whether_the_login_was_accepted() {
    let setup = Box::pin(Setup::start()).await;
    let (images, acme) = (&setup.three.nodes[0].images, name("acme"));
    let test = |reference: &'static str| Box::pin(images.test_logins(&acme, reference));
    setup.set_secret("sesame", "sesame").await;
    assert!(test("own").await.unwrap()[0].is_accepted);
    setup.set_secret("sesame", "wrong").await;
    assert_eq!(reason(&test("own").await.unwrap_err()), "REGISTRY_FAILED");
    lock(&setup.remote).password = None;
    assert!(!test("own").await.unwrap()[0].is_accepted, "nobody asked for it");
    assert_eq!(reason(&test("absent").await.unwrap_err()), "UNKNOWN_OBJECT");
}

#[tokio::test]
async fn names_of_docker_hub_share_a_login_and_a_mirror_has_its_own() {
    let setup = Box::pin(Setup::start()).await;
    let hub = json!({
        "address": "https://index.docker.io/v1/", "credentials": "hub", "mirror": "cache.example.com/hub",
    });
    setup.apply("hub", hub).await;
    setup.apply("cache", json!({ "address": "cache.example.com", "credentials": "cache" })).await;
    for host in ["", "docker.io/", "index.docker.io/", "registry-1.docker.io/"] {
        let image = Reference::read(&format!("{host}nginx")).unwrap();
        let place =
            setup.three.ledger.read(|state| UpstreamLocation::of(state, &name("acme"), &image));
        assert_eq!(place.credentials, Some(name("hub")), "{host}");
        let mirror = place.mirror.unwrap();
        assert_eq!(mirror.credentials, Some(name("cache")));
        assert_eq!(mirror.repository, "hub/library/nginx");
    }
    let other_path = json!({ "address": "cache.example.com/team", "credentials": "cache" });
    setup.apply("cache", other_path).await;
    let image = Reference::read("nginx").unwrap();
    let place = setup.three.ledger.read(|state| UpstreamLocation::of(state, &name("acme"), &image));
    assert_eq!(place.mirror.unwrap().credentials, None);
}
