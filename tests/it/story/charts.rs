//! A Helm chart and a container in one package, on Kubernetes clusters and plain hosts: deployed by label, updated in
//! waves, broken, changed by others, and uninstalled.

mod classic;
pub(super) mod kubernetes;

use super::{
    Steps,
    containers::{Registry, layout, output},
    web::{add_host, fetch, run},
};
use crate::{BINARY, system::chart_repositories::WebServer};
use kubernetes::Kubernetes;
use serde_json::{Value, json};
use std::{fs, path::Path, process::Command};
use tests::{Cluster, ClusterSettings, until, until_some};

const TEXT: &str = ".spec.template.spec.containers[0].env[0].value";

/// The control nodes' registry, which has images and charts.
struct Shop {
    cluster: Cluster,
    registry: Registry,
    /// `host:port`.
    address: String,
    /// A classic repository.
    repository: WebServer,
}

impl Shop {
    fn start() -> Self {
        let (repository, mut settings) = (WebServer::start(), ClusterSettings::steady(1));
        settings.env.insert(
            "MUSTER_ARTIFACTS__HTTP_REGISTRIES".into(),
            format!("{:?}", [&repository.address]),
        );
        let cluster = Cluster::start(BINARY, settings);
        cluster.cli(&["tenant", "create", "acme"]).ok();
        let registry = Registry::of(&cluster);
        let info = cluster.cli(&["control", "info", "1", "-o", "json"]).json();
        let address = info["web"].as_str().unwrap().to_owned();
        Self { cluster, registry, address, repository }
    }

    /// Pushes the image with docker where its daemon runs, else with skopeo. Returns the client's name.
    fn push_image(&self) -> &'static str {
        let image = layout(self.cluster.root(), "1.0", true);
        if !Command::new("docker").arg("info").output().is_ok_and(|output| output.status.success())
        {
            self.registry.push(&self.cluster, &image, "acme/page:1.0");
            return "skopeo";
        }
        let root = self.cluster.root().to_str().unwrap();
        let (name, archive) =
            (format!("{}/acme/page:1.0", self.address), format!("{root}/page.tar"));
        let (from, to) =
            (format!("oci:{}", image.display()), format!("docker-archive:{archive}:{name}"));
        output("skopeo", &["copy", "--insecure-policy", &from, &to]);
        let docker = |words: &[&str]| output("docker", &[&["--config", root], words].concat());
        let (user, password) = self.registry.login.split_once(':').unwrap();
        docker(&["load", "-i", &archive]);
        docker(&["login", &self.address, "-u", user, "-p", password]);
        docker(&["push", &name]);
        docker(&["rmi", &name]);
        "docker"
    }

    /// Packages a version of the chart and pushes it with Helm.
    fn push_chart(&self, version: &str) {
        let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/kubernetes/chart");
        let root = self.cluster.root().to_str().unwrap();
        let package = ["package", chart.to_str().unwrap(), "--version", version, "-d", root];
        output("helm", &package);
        let (archive, to) =
            (format!("{root}/web-{version}.tgz"), format!("oci://{}/acme", self.address));
        let authority = self.registry.certificates.join("ca.crt");
        let (user, password) = self.registry.login.split_once(':').unwrap();
        let login = ["--username", user, "--password", password];
        let trust = ["--ca-file", authority.to_str().unwrap()];
        output("helm", &[&["push", &archive, &to], &trust[..], &login].concat());
    }

    /// Joins a Kubernetes cluster through an agent outside of it, and a plain host beside it.
    fn join(&mut self, kubernetes: &Kubernetes, name: &str) {
        let kubeconfig = kubernetes.kubeconfig().display().to_string();
        let flags = ["--kubeconfig", &kubeconfig, "--registry", &self.address];
        self.cluster.add_agent("acme", name, &flags);
        let till = format!("{name}-till");
        add_host(&mut self.cluster, &till);
        let members = format!("{name},{till}");
        run(&self.cluster, &["cluster", "create", name, "--members", &members]).ok();
        run(&self.cluster, &["cluster", "label", name, "shop=yes"]).ok();
    }

    /// A package of the chart and a container, on every cluster with the label.
    fn apply(&self, version: &str, values: &Value, correct_drift: bool) {
        let mut values = values.clone();
        values["image"] = format!("{}/acme/page:1.0", self.address).into();
        let web = json!({
            "name": "web", "version": version, "driver": "helm", "numPartitions": 1, "image": format!("web:{version}"),
            "env": values, "correctDrift": correct_drift,
        });
        let page = json!({
            "name": "page", "version": "1.0", "driver": "container", "numPartitions": 1, "image": "page:1.0",
            "network": "host", "ports": { "http": "auto" },
        });
        let package = json!({
            "apiVersion": "muster/v1", "kind": "Package", "metadata": { "name": "shop" },
            "spec": { "version": version, "applications": [web, page] },
        });
        let deployment = json!({
            "apiVersion": "muster/v1", "kind": "Deployment", "metadata": { "name": "shop" },
            "spec": { "package": "shop", "version": version, "targets": { "selector": { "shop": "yes" } } },
        });
        let file = self.cluster.root().join("shop.yaml");
        fs::write(&file, format!("{package}\n---\n{deployment}\n")).unwrap();
        run(&self.cluster, &["apply", "-f", file.to_str().unwrap()]).ok();
    }

    /// The pages of the containers.
    fn pages(&self) -> Vec<String> {
        let listed = run(&self.cluster, &["get", "endpoints", "shop", "-o", "json"]).json();
        let items = listed["items"].as_array().cloned().unwrap_or_default();
        let page = |endpoint: &Value| fetch(endpoint["address"].as_str().unwrap_or_default(), "/");
        items
            .iter()
            .map(|endpoint| page(endpoint).map_or(String::new(), |(_, body)| body))
            .collect()
    }

    fn status(&self) -> String {
        run(&self.cluster, &["status", "shop"]).stdout
    }
}

/// The texts that the chart's servers have.
fn texts(clusters: &[&Kubernetes]) -> Vec<String> {
    clusters.iter().map(|cluster| cluster.field("deployment/shop-web", TEXT)).collect()
}

#[test]
fn charts_reach_clusters_by_label() {
    if !prerequisites::require_programs(&["helm", "kubectl", "skopeo", "busybox"])
        || !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root")
    {
        return;
    }
    let mut steps = Steps::begin("charts");
    let mut shop = Shop::start();
    let [north, south, west] = Kubernetes::start(shop.cluster.root());
    for kubernetes in [&north, &south, &west] {
        kubernetes.trust(&shop.address, &shop.registry.certificates.join("ca.crt"));
    }
    shop.join(&north, "north");
    shop.join(&south, "south");
    steps.done(
        "a control node, three Kubernetes clusters of which two have joined, and two plain hosts",
    );

    let client = shop.push_image();
    shop.push_chart("1.0.0");
    shop.apply("1.0.0", &json!({ "text": "first" }), false);
    run(&shop.cluster, &["status", "shop", "--wait=5m"]).ok();
    assert_eq!(texts(&[&north, &south]), ["first", "first"]);
    assert_eq!(shop.pages(), ["1.0", "1.0"]);
    let page = north.field("page/shop-web", "['title','account']");
    assert_eq!(
        page, "shop-web of web default",
        "a resource of the chart's own kind, by tpl and lookup"
    );
    assert_eq!(north.field("configmap/shop-web-greeting", ".data.greeting"), "welcome");
    steps.done(&format!("{client} and helm push, and chart and container of one package run"));

    updates(&shop, &north, &south, &mut steps);

    west.reach(&shop.cluster.client_addr(0));
    import(&shop, &west);
    add_host(&mut shop.cluster, "west-till");
    run(&shop.cluster, &["cluster", "add-host", "west", "west-till"]).ok();
    run(&shop.cluster, &["cluster", "label", "west", "shop=yes"]).ok();

    until("the third cluster has all", 120, || {
        texts(&[&west]) == ["second"] && shop.pages() == ["1.0"; 3]
    });
    run(&shop.cluster, &["status", "shop", "--wait=5m"]).ok();
    steps.done("a third cluster gets the label, and all of it without a command");

    // The uninstall at the end shows that the new pod knows the release.
    import(&shop, &west);
    assert_eq!(shop.pages(), ["1.0"; 3], "the plain host stays in the cluster");
    resources(&shop, &west);
    steps.done("a new pod of its agent applies resource files with a secret, and prunes one");

    drift(&shop, &north);
    steps.done("changes by others are shown, and corrected where the package says so");

    classic::chart_with_data(&shop, &north, &mut steps);

    foreign_release(&shop, &south);
    steps.done("a release that muster did not install is neither replaced nor removed");

    run(&shop.cluster, &["delete", "deployment", "shop"]).ok();
    until("no release is left", 180, || {
        [&north, &south, &west]
            .iter()
            .all(|cluster| !cluster.ask("helm", &["list", "-q"]).contains("shop"))
    });
    assert!(north.field("crd/pages.example.com", ".metadata.name").starts_with("pages"));
    steps.done("the package is uninstalled, and definitions of kinds stay");
}

/// Installs the agent in a cluster, whose pods reach this machine through their node only.
fn import(shop: &Shop, west: &Kubernetes) {
    let kubeconfig = west.kubeconfig().display().to_string();
    let flags = ["--kubeconfig", &kubeconfig, "--host-network", "--wait=5m"];
    run(&shop.cluster, &[&["cluster", "import", "west"], &flags[..]].concat()).ok();
}

/// Resource files, of which the second version has one less, and a new kind with a resource.
fn resources(shop: &Shop, west: &Kubernetes) {
    const PASSWORD: &str = "a\"b: ${LEVEL}\n{{ c }}";
    let folder = shop.cluster.root().join("resources");
    fs::create_dir_all(folder.join("below")).unwrap();
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).unwrap();
    let map = |name: &str| {
        let data = "{password: '${db__password}', rest: '${LEVEL} ${HOME} {{ raw }}'}";
        format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {data}\n")
    };
    write("below/a.yaml", &map("stays"));
    write("b.yaml", &map("leaves"));
    run(&shop.cluster, &["secret", "set", "db", &format!("password={PASSWORD}")]).ok();
    let deploy = ["deploy", folder.to_str().unwrap(), "--cluster", "west"];
    let deploy =
        [&deploy[..], &["--set", "LEVEL=3", "--env-secret", "db__password=db/password"]].concat();
    run(&shop.cluster, &deploy).ok();
    until("the files are applied", 180, || {
        west.field("configmap/leaves", ".data.password") == PASSWORD
    });
    let kind = include_str!("../../kubernetes/chart/crds/pages.yaml");
    write("c.yaml", &kind.replace("page", "note").replace("Page", "Note"));
    write(
        "b.yaml",
        "apiVersion: example.com/v1\nkind: Note\nmetadata: {name: new}\nsize: 20000000\n",
    );
    run(&shop.cluster, &deploy).ok();
    until("one is new, and one is pruned", 180, || {
        west.ask("kubectl", &["api-resources", "--api-group=example.com", "-o", "name"])
            .contains("notes.")
            && west.field("note/new", ".size") == "20000000"
            && west.field("configmap/leaves", ".kind").is_empty()
    });
    assert_eq!(west.field("configmap/stays", ".data.rest"), "3 ${HOME} {{ raw }}");
}

fn drift(shop: &Shop, north: &Kubernetes) {
    let change = || north.ask("kubectl", &["set", "env", "deployment/shop-web", "TEXT=other"]);
    change();
    until("the change is shown", 120, || shop.status().contains("DRIFT on north"));
    assert_eq!(texts(&[north]), ["other"]);
    shop.push_chart("2.1.0");
    shop.apply("2.1.0", &json!({ "text": "fourth" }), true);
    run(&shop.cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    change();
    // It takes an installation with its hook, and the agent may look only every 30 s.
    until("the change is corrected", 180, || texts(&[north]) == ["fourth"]);
    north.ask("helm", &["uninstall", "shop-web"]);
    until("a release that somebody removed is back", 180, || texts(&[north]) == ["fourth"]);
}

fn updates(shop: &Shop, north: &Kubernetes, south: &Kubernetes, steps: &mut Steps) {
    shop.push_chart("1.1.0");
    shop.apply("1.1.0", &json!({ "text": "second" }), false);
    run(&shop.cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    assert_eq!(texts(&[north, south]), ["second", "second"]);
    assert!(north.ask("helm", &["history", "shop-web"]).contains("web-1.1.0"));
    steps.done("an update goes over both, as new revisions of the releases");

    shop.push_chart("2.0.0");
    shop.apply("2.0.0", &json!({ "text": "third", "prepare": "false" }), false);
    let held = until_some("the update is held", 150, || {
        let status = run(&shop.cluster, &["rollout", "status", "shop"]);
        status.stdout.contains("held").then_some(status.stdout)
    });
    assert!(held.contains("exit code 1"), "the reason of the hook's pod: {held}");
    assert!(!south.ask("helm", &["history", "shop-web"]).contains("web-2.0.0"));
    run(&shop.cluster, &["rollback", "shop"]).ok();
    run(&shop.cluster, &["status", "shop", "--wait=5m"]).ok();
    assert_eq!(texts(&[north, south]), ["second", "second"]);
    let why = held.lines().next().unwrap_or_default();
    steps
        .done(&format!("a version whose hook fails stops at the first cluster and returns: {why}"));
}

fn foreign_release(shop: &Shop, south: &Kubernetes) {
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/kubernetes/chart/charts/greeting");
    south.ask("helm", &["install", "greeting", chart, "--set", "greeting=mine"]);
    run(&shop.cluster, &["deploy", chart, "--cluster", "south"]).ok();
    let status = || run(&shop.cluster, &["status", "greeting"]);
    until("the deployment is refused", 120, || status().stdout.contains("not installed by muster"));
    run(&shop.cluster, &["delete", "deployment", "greeting"]).ok();
    until("the deployment is gone", 120, || status().code != 0);
    assert_eq!(south.field("configmap/greeting-greeting", ".data.greeting"), "mine");
}
