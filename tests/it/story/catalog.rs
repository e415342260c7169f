//! Packages with profiles, parameters and requirements: imported, deployed to Kubernetes and to plain hosts, upgraded, given to
//! new tenants while the leader dies, and carried to a second installation.

mod files;

use super::{
    Steps,
    charts::kubernetes::Kubernetes,
    containers::{Registry, layout, output},
    tenant,
    web::{add_host, fetch, run},
};
use crate::{BINARY, system::chart_repositories::WebServer};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{
    fs,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};
use tests::{Cluster, ClusterSettings, CommandOutput, until, until_some};

/// Tenants that are created while the leader dies.
const TENANTS: usize = 8;

fn muster(cluster: &Cluster, line: &str) -> CommandOutput {
    let line = line.replace("ROOT", cluster.root().to_str().unwrap());
    run(cluster, &line.split(' ').collect::<Vec<_>>())
}

fn names(cluster: &Cluster, tenant: &str, what: &str) -> Vec<String> {
    let listed = cluster.cli(&["-t", tenant, "get", what, "-o", "name"]).ok();
    listed.lines().map(|line| line.splitn(4, '/').last().unwrap().to_owned()).collect()
}

/// The values that Helm got for a release; null if it is not installed.
fn values(kubernetes: &Kubernetes, namespace: &str, release: &str) -> Value {
    let get = [
        "get",
        "configmap",
        release,
        "-n",
        namespace,
        "--ignore-not-found",
        "-o",
        "jsonpath={.data.values}",
    ];
    kubernetes.ask("kubectl", &get).parse().unwrap_or_default()
}

/// Calls `change` for each tenant on several threads, and kills the leader when the first call has ended.
fn while_the_leader_dies(cluster: &mut Cluster, change: impl Fn(&Cluster, &str) + Sync) {
    let (leader, next, done) = (cluster.leader(), AtomicUsize::new(0), AtomicUsize::new(0));
    thread::scope(|scope| {
        for _ in 0..TENANTS / 2 {
            scope.spawn(|| {
                while let number @ ..TENANTS = next.fetch_add(1, Ordering::Relaxed) {
                    change(cluster, &format!("t{number}"));
                    if done.fetch_add(1, Ordering::Relaxed) == 0 {
                        cluster.nodes[leader].process.as_ref().unwrap().signal(Signal::SIGKILL);
                    }
                }
            });
        }
    });
    cluster.kill_node(leader);
    cluster.restart_node(leader);
}

#[test]
fn packages_are_imported_deployed_and_passed_on() {
    if !prerequisites::require_programs(&["helm", "kubectl", "skopeo", "busybox"])
        || !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root")
    {
        return;
    }
    let mut steps = Steps::begin("catalog");
    let (repository, mut settings) = (WebServer::start(), ClusterSettings::steady(3));
    settings
        .env
        .insert("MUSTER_ARTIFACTS__HTTP_REGISTRIES".into(), format!("{:?}", [&repository.address]));
    let mut cluster = Cluster::start(BINARY, settings);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    let [north] = Kubernetes::start(cluster.root());
    cluster.add_agent("acme", "north", &["--kubeconfig", north.kubeconfig().to_str().unwrap()]);
    add_host(&mut cluster, "till-1");
    muster(&cluster, "cluster create north --members north --label site=oslo").ok();
    muster(&cluster, "cluster create tills --members till-1").ok();
    steps.done("three control nodes, a Kubernetes cluster and a plain host run");

    import(&cluster, &repository, &mut steps);
    deploy(&cluster, &north, &repository, &mut steps);
    give_to_tenants(&mut cluster, &mut steps);
    export(&cluster, &mut steps);

    let deleted = muster(&cluster, "delete deployment shop");
    assert!(deleted.stderr.contains("this also deletes dns"), "{deleted:?}");
    until("the required deployment goes after its user", 120, || {
        names(&cluster, "acme", "deployments") == ["clock", "till"]
    });
    assert_eq!(values(&north, "default", "dns"), Value::Null);
    steps.done("the required deployment goes with its last user");
}

fn import(cluster: &Cluster, repository: &WebServer, steps: &mut Steps) {
    let folder = cluster.root().join("foreign");
    files::publish_charts(cluster.root(), repository);
    files::write_foreign(&folder, &repository.address, "1.0");
    fs::write(folder.join("shop/small.yaml"), "a: 1\n{{- if .b }}\n").unwrap();
    fs::write(
        folder.join("more.yaml"),
        "specSchema: Registry\nname: more\nrootURL: https://example.com\n",
    )
    .unwrap();
    let failed = muster(cluster, "apply -f ROOT/foreign");
    assert!(
        ["small.yaml#1: line 2", "more.yaml#1: line 3"]
            .iter()
            .all(|place| failed.stderr.contains(place)),
        "{failed:?}"
    );
    for kind in ["packages", "registries", "secrets", "images"] {
        assert_eq!(names(cluster, "acme", kind), [""; 0], "{kind}");
    }
    steps.done("an import with two errors names both, and stores nothing");

    fs::remove_file(folder.join("more.yaml")).unwrap();
    files::write_foreign(&folder, &repository.address, "1.0");
    muster(cluster, "apply -f ROOT/foreign").ok();
    let requests = repository.take_requests();
    assert!(
        !requests.is_empty() && requests.iter().all(|(_, has_login)| *has_login),
        "{requests:?}"
    );
    let archive = cluster.root().join("foreign.tar.gz");
    output("tar", &["-czf", archive.to_str().unwrap(), "-C", folder.to_str().unwrap(), "."]);
    let again = muster(cluster, "apply -f ROOT/foreign.tar.gz").ok();
    assert!(
        again.lines().count() == 4 && again.lines().all(|line| line.ends_with(" unchanged")),
        "{again}"
    );
    assert_eq!(repository.take_requests(), []);
    assert!(
        muster(cluster, "deploy shop --profile store --cluster north")
            .stderr
            .contains("write shop@1.0")
    );
    let shown = muster(cluster, "catalog show shop").ok();
    let line = "muster deploy shop@1.0 --profile store --cluster CLUSTER --param city=VALUE --param-secret db.password=SECRET/KEY";
    assert!(shown.contains(line) && shown.contains("Requires dns@1.0"), "{shown}");
    steps
        .done("the folder is imported with the login of its registry; its archive changes nothing");
}

fn deploy(cluster: &Cluster, north: &Kubernetes, repository: &WebServer, steps: &mut Steps) {
    let failed =
        muster(cluster, "deploy shop@1.0 --profile store --cluster north --param tills=many");
    let problems =
        ["city is missing", "db.password is missing (a secret)", "tills must be a number"];
    assert!(problems.iter().all(|problem| failed.stderr.contains(problem)), "{failed:?}");
    assert_eq!(names(cluster, "acme", "deployments"), [""; 0]);
    steps.done("two missing parameters and an invalid one are listed at once");

    muster(cluster, "secret set shop db=123").ok();
    let line = "deploy shop@1.0 --profile store --cluster north --param tills=4 --param city=1 --param-secret db.password=shop/db";
    let plan = muster(cluster, &format!("{line} --dry-run")).ok();
    assert!(
        plan.contains("deployment/dns would be created: dns@1.0, required by shop")
            && plan.contains("jobs: 3 start"),
        "{plan}"
    );
    muster(cluster, line).ok();
    Registry::of(cluster).push(cluster, &layout(cluster.root(), "1.0", true), "acme/page:1.0");
    files::write_own(&cluster.root().join("own"));
    fs::write(cluster.root().join("own/till.yaml"), files::TILL).unwrap();
    muster(cluster, "apply -f ROOT/own").ok();
    let api = until_some("the api is installed", 120, || {
        Some(values(north, "shop", "shop-api")).filter(Value::is_object)
    });
    assert_eq!(
        muster(cluster, "get deployment dns -o json").json()["state"],
        "RUNNING",
        "it comes first"
    );
    assert_eq!(api, json!({ "db": { "password": "123" }, "pin": "007" }));
    muster(cluster, "status shop --wait=5m").ok();
    let mut web =
        json!({ "city": "1", "debug": false, "edition": "1.0", "site": "oslo", "tills": 4 });
    assert_eq!(values(north, "shop", "shop-web"), web);
    steps.done("two charts get their values on Kubernetes, after the chart that one requires");

    muster(cluster, "status till --wait=5m").ok();
    let endpoints = muster(cluster, "get endpoints till -o json").json();
    assert_eq!(
        fetch(endpoints["items"][0]["address"].as_str().unwrap(), "/").unwrap().1,
        "till of tills"
    );
    assert_eq!(values(north, "default", "till-web")["large"].as_str().map(str::len), Some(40_000));
    let jobs = names(cluster, "acme", "jobs").join(" ");
    assert!(
        jobs.starts_with("clock/tills/clock/0 dns/")
            && jobs.ends_with("till/north/web/0 till/tills/page/0"),
        "{jobs}"
    );
    steps.done("one package runs a chart on Kubernetes, and a container with a required module on the plain host");

    files::write_foreign(&cluster.root().join("foreign"), &repository.address, "1.1");
    muster(cluster, "apply -f ROOT/foreign").ok();
    muster(cluster, "deploy shop@1.1").ok();
    web["edition"] = "1.1".into();
    until("the upgrade keeps the profile and the values", 120, || {
        values(north, "shop", "shop-web") == web
    });
    let listed = muster(cluster, "catalog list").ok();
    assert!(
        listed.lines().any(|line| line.split_whitespace().take(4).eq([
            "shop",
            "1.1,1.0",
            "kiosk,store",
            "shop"
        ])),
        "{listed}"
    );
    steps.done("an upgrade keeps profile and parameters");
}

fn give_to_tenants(cluster: &mut Cluster, steps: &mut Steps) {
    cluster.cli(&["catalog", "source", "acme"]).ok();
    while_the_leader_dies(cluster, |cluster, tenant| {
        drop(cluster.cli(&["tenant", "create", tenant]).ok())
    });
    let tenants = || (0..TENANTS).map(|number| format!("t{number}"));
    for tenant in tenants() {
        assert_eq!(
            names(cluster, &tenant, "packages"),
            ["clock/versions/1.0", "dns/versions/1.0", "till/versions/1.0"]
        );
    }
    steps.done("eight tenants are created with all extensions while the leader dies");

    while_the_leader_dies(cluster, |cluster, tenant| {
        cluster
            .cli(&[
                "-t",
                tenant,
                "deploy",
                "till@1.0",
                "--profile",
                "full",
                "--param",
                "EDITION=x",
                "--selector",
                "a=b",
            ])
            .ok();
    });
    tenants()
        .for_each(|tenant| assert_eq!(names(cluster, &tenant, "deployments"), ["clock", "till"]));
    steps.done("each deploys one with its requirement while the next leader dies");

    let later = muster(cluster, "get package dns@1.0 -o yaml")
        .ok()
        .replace("  revision: ", "  # ")
        .replace("\"1.0\"", "\"2.0\"");
    fs::write(cluster.root().join("later.yaml"), later).unwrap();
    muster(cluster, "apply -f ROOT/later.yaml").ok();
    cluster.cli(&["tenant", "delete", "t0", "--yes"]).ok();
    let copied = cluster.cli(&["-t", "acme", "catalog", "sync"]).ok();
    assert!(
        copied.lines().count() == TENANTS - 1
            && copied.starts_with("package/dns@2.0 copied to tenant t1"),
        "{copied}"
    );
    assert_ne!(cluster.cli(&["tenant", "get", "t0"]).code, 0);
    steps.done("a tenant is deleted, and the others get a later version");
}

fn export(cluster: &Cluster, steps: &mut Steps) {
    let other = tenant(1);
    let file = other.root().join("export.tar");
    for (tenant, package) in [("t1", "till@1.0"), ("acme", "shop@1.1")] {
        cluster
            .cli(&["-t", tenant, "catalog", "export", package, "--out", file.to_str().unwrap()])
            .ok();
        let whole = fs::read(&file).unwrap();
        fs::write(other.root().join("cut.tar"), &whole[..whole.len() - 2_000]).unwrap();
        assert!(muster(&other, "apply -f ROOT/cut.tar").stderr.contains("is damaged"));
        muster(&other, "apply -f ROOT/export.tar").ok();
    }
    for package in ["clock@1.0", "dns@1.0", "shop@1.1", "till@1.0"] {
        let [here, there] = [cluster, &other]
            .map(|cluster| muster(cluster, &format!("get package {package} -o json")).json());
        assert_eq!(
            (&here["applications"], &here["catalog"]),
            (&there["applications"], &there["catalog"]),
            "{package}"
        );
    }
    steps.done("two exports give a second installation the same packages and images");
}
