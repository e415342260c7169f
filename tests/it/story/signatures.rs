//! Production takes only the images that cosign has signed with a key of the policy.

use super::{
    Steps,
    containers::{Registry, layout, output},
    gitops::repository::{PASSWORD, Repository},
    web::run,
};
use serde_json::{Value, json};
use std::{fs, net::TcpStream, process::Command};
use tests::{Cluster, ClusterSettings, CommandOutput, Process, free_addr, until};

/// A control plane whose tenant has a production cluster, and the keys `ci` and `other`.
struct Signer {
    cluster: Cluster,
    registry: Registry,
}

impl Signer {
    /// It may pull from the registry at `plain` without TLS.
    fn start(plain: &str) -> Self {
        let mut settings = ClusterSettings::steady(1);
        settings.env.insert("MUSTER_ARTIFACTS__HTTP_REGISTRIES".into(), format!("[{plain:?}]"));
        let cluster = Cluster::start(crate::BINARY, settings);
        cluster.cli(&["tenant", "create", "acme"]).ok();
        run(&cluster, &["cluster", "create", "live", "--environment", "production"]).ok();
        let signer = Self { registry: Registry::of(&cluster), cluster };
        for key in ["ci", "other"] {
            signer.cosign("cosign3", &["generate-key-pair", "--output-key-prefix", key]);
        }
        signer.cosign("cosign3", &["signing-config", "create", "--out", "offline.json"]);
        signer
    }

    fn cosign(&self, program: &str, words: &[&str]) {
        let mut command = Command::new(program);
        command.args(words).current_dir(self.cluster.root()).env("HOME", self.cluster.root());
        command.env("COSIGN_PASSWORD", "").env("no_proxy", "*");
        CommandOutput::of(&command.output().unwrap()).ok();
    }

    /// Runs `sign` or `attest` without a transparency log, with the login of this registry.
    fn sign(&self, (program, key): (&str, &str), registry: &Registry, words: &[&str]) {
        let offline = match program {
            "cosign2" => "--tlog-upload=false",
            _ => "--signing-config=offline.json",
        };
        let (user, password) = registry.login.split_once(':').unwrap();
        let flags = [
            format!("--key={key}.key"),
            format!("--registry-username={user}"),
            format!("--registry-password={password}"),
            format!("--registry-cacert={}/ca.crt", registry.certificates.display()),
        ];
        let flags = flags.iter().map(String::as_str).chain([offline, "--yes"]);
        self.cosign(program, &Vec::from_iter(words.iter().copied().chain(flags)));
    }

    /// Pushes an image of its own as `acme/shop/web:TAG`, and returns its whole name.
    fn push(&self, tag: &str) -> String {
        let name = format!("acme/shop/web:{tag}");
        self.registry.push(&self.cluster, &layout(self.cluster.root(), tag, true), &name);
        format!("{}/{name}", self.cluster.web_addr(0))
    }

    fn apply(&self, kind: &str, name: &str, spec: &Value) {
        let file = self.cluster.root().join("manifest.json");
        fs::write(&file, manifest(kind, name, spec)).unwrap();
        run(&self.cluster, &["apply", "-f", file.to_str().unwrap()]).ok();
    }

    fn require(&self, key: &str, prefix: &str) {
        let key = fs::read_to_string(self.cluster.root().join(format!("{key}.pub"))).unwrap();
        let rule = json!({ "images": [prefix], "keys": [key] });
        self.apply("Policy", "production", &json!({ "signedBy": [rule] }));
    }

    fn deploy(&self, image: &str) -> CommandOutput {
        run(&self.cluster, &["deploy", image, "--name", "web", "--cluster", "live"])
    }
}

fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
        .to_string()
}

/// Returns the image that the remedy names.
#[track_caller]
fn unsigned(answer: &CommandOutput) -> String {
    assert_ne!(answer.code, 0, "{answer:?}");
    let text = format!("{}{}", answer.stdout, answer.stderr);
    let (_, rest) = text.split_once("cosign sign --key KEY ").expect(&text);
    rest.split('`').next().unwrap().to_owned()
}

fn has_programs() -> bool {
    prerequisites::require_programs(&["cosign2", "cosign3", "docker-registry", "skopeo", "busybox"])
}

#[test]
fn images_of_the_own_registry_need_a_signature_of_either_format() {
    if !has_programs() || !prerequisites::require_programs(&["gitea"]) {
        return;
    }
    let (mut steps, own) = (Steps::begin("signatures"), Signer::start(&free_addr()));
    let sign =
        |program, key, image: &str| own.sign((program, key), &own.registry, &["sign", image]);
    let (cluster, root) = (&own.cluster, own.cluster.root());
    own.require("ci", "shop/");
    fs::write(root.join("facts.json"), "{}").unwrap();
    for program in ["cosign2", "cosign3"] {
        let (image, short) = (own.push(program), format!("shop/web:{program}"));
        sign(program, "other", &image);
        let attest = ["attest", "--predicate=facts.json", "--type=custom", &image];
        own.sign((program, "ci"), &own.registry, &attest);
        let named = unsigned(&own.deploy(&short));
        sign(program, "ci", &named);
        own.deploy(&short).ok();
    }
    steps.done("neither another key nor an attestation counts, and the remedy works");

    let image = own.push("3");
    fs::write(root.join("compose.yaml"), "name: shop\nservices: {web: {image: 'shop/web:3'}}")
        .unwrap();
    let file = root.join("compose.yaml");
    let compose = ["deploy", file.to_str().unwrap(), "--cluster", "live"];
    let named = unsigned(&run(cluster, &compose));
    unsigned(&own.deploy(named.split_once('@').unwrap().1));
    run(cluster, &["run", "shop/web:3", "--name", "once", "--cluster", "live", "--detach"]).ok();
    let task_waits = || run(cluster, &["describe", "task", "once"]).ok().contains(&named);
    assert!(task_waits());
    let migrations = json!([{ "name": "schema", "image": "shop/web:3", "command": ["/busybox"] }]);
    let web = json!({
        "name": "web", "version": "1", "driver": "container", "numPartitions": 1, "image": "shop/web:cosign2",
        "migrations": migrations,
    });
    own.apply("Package", "migrated", &json!({ "version": "1", "applications": [web] }));
    let package = ["deploy", "migrated@1", "--cluster", "live"];
    assert_eq!(unsigned(&run(cluster, &package)), named);
    let git = Repository::start(root, &format!("https://{}/unused", cluster.web_addr(0)));
    let spec =
        json!({ "targets": { "clusters": ["live"] }, "compose": { "path": "../compose.yaml" } });
    git.write("compose.yaml", &fs::read_to_string(&file).unwrap());
    git.write("live/shop.json", &manifest("Deployment", "from-git", &spec));
    git.push("Add the shop");
    run(cluster, &["secret", "set", "git", "username=root1", &format!("password={PASSWORD}")]).ok();
    let ca = fs::read_to_string(git.files.join("ca.pem")).unwrap();
    let source = json!({ "url": git.https_url, "path": "live", "credentials": "git", "ca": ca });
    own.apply("GitSource", "live", &source);
    unsigned(&run(cluster, &["source", "sync", "live"]));
    sign("cosign3", "ci", &image);
    for command in [&["source", "sync", "live"][..], &compose, &package] {
        run(cluster, command).ok();
    }
    assert!(!task_waits());
    steps.done("Compose, Git, a task, a migration and a digest wait for the signature");
}

#[test]
fn signatures_are_read_from_registries_with_and_without_referrers() {
    if !has_programs() {
        return;
    }
    let address = free_addr();
    let (own, vendor) = (Signer::start(&address), Signer::start(&address));
    let root = own.cluster.root();
    let storage = json!({ "filesystem": { "rootdirectory": root.join("images") } });
    let settings = json!({ "version": "0.1", "storage": storage, "http": { "addr": address } });
    fs::write(root.join("registry.yaml"), settings.to_string()).unwrap();
    let mut serve = Command::new("docker-registry");
    serve.arg("serve").arg(root.join("registry.yaml"));
    let _server = Process::start("registry", &mut serve, &root.join("registry.log"));
    until("the registry listens", 60, || TcpStream::connect(&address).is_ok());
    own.apply("Registry", "plain", &json!({ "address": format!("http://{address}") }));
    let password = format!("password={}", vendor.registry.login.split_once(':').unwrap().1);
    run(&own.cluster, &["secret", "set", "vendor", "username=ci", &password]).ok();
    let ca = fs::read_to_string(vendor.registry.certificates.join("ca.crt")).unwrap();
    let spec = json!({ "address": vendor.cluster.web_addr(0), "credentials": "vendor", "ca": ca });
    own.apply("Registry", "vendor", &spec);
    own.require("ci", "127.0.0.1");

    for program in ["cosign2", "cosign3"] {
        let plain = format!("{address}/shop/web:{program}");
        let from = format!("oci:{}", layout(root, &format!("plain-{program}"), true).display());
        let flags = ["--insecure-policy", "--dest-tls-verify=false"];
        output("skopeo", &[&["copy", &from, &format!("docker://{plain}")], &flags[..]].concat());
        for image in [plain, vendor.push(program)] {
            let named = unsigned(&own.deploy(&image));
            own.sign((program, "ci"), &vendor.registry, &["sign", &named]);
            own.deploy(&image).ok();
        }
    }
}
