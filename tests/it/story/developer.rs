//! From a library to a URL, through the real npm, a registry client, Traefik and nginx.

mod build;
pub(super) mod proxies;
mod sources;

use super::{
    Steps,
    containers::{self, Registry, output},
    npm::Developer,
    require_containers,
    tasks::apply,
    tenant,
    web::{add_host, endpoints, fetch, run},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};
use tests::{Cluster, until, until_some};

pub(super) fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples").join(name)
}

pub(super) fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    format!(
        "---\n{}\n",
        json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
    )
}

/// Status and text that curl gets.
pub(super) fn curl(arguments: &[&str]) -> String {
    let usual = ["--silent", "--max-time", "10", "--noproxy", "*", "--write-out", " %{http_code}"];
    let answer = std::process::Command::new("curl").args(usual).args(arguments).output().unwrap();
    String::from_utf8_lossy(&answer.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The addresses of one of a deployment's ports.
pub(super) fn addresses(cluster: &Cluster, deployment: &str, port: &str) -> Vec<String> {
    let listed = run(cluster, &["get", "endpoints", deployment, "-o", "json"]).json();
    let own = listed["items"].as_array().unwrap().iter().filter(|row| row["port"] == port);
    own.map(|row| row["address"].as_str().unwrap().to_owned()).collect()
}

/// Builds a service whose page comes from the library, pushes it, and applies it with its route.
fn release(cluster: &Cluster, (ci, registry): (&Developer, &Registry), version: &str) {
    ci.publish(&format!("greeting@{version}.0.0"), json!({}), &format!("'hello {version}'")).ok();
    let service = ci.write(
        &format!("service@{version}.0.0"),
        json!({ "greeting": version }),
        "require('greeting')",
    );
    let page = ci.sh(&service, "npm install >&2; node -p 'require(\"./\")'").ok();
    let layout = containers::layout(&ci.home, &page.trim().replace(' ', "-"), true);
    registry.push(cluster, &layout, &format!("acme/web:{version}"));
    let application = json!({
        "name": "web", "version": version, "driver": "container", "image": format!("web:{version}"), "numPartitions": 2,
        "stateless": true, "stopGrace": "100ms", "network": "host", "ports": { "http": "auto" },
        "readinessProbe": { "httpGet": { "path": "/health", "port": "http" }, "periodSeconds": 1 },
    });
    let manifests = [
        manifest(
            "Route",
            "shop",
            &json!({ "host": "Shop.example.com", "deployment": "shop", "application": "web" }),
        ),
        manifest("Package", "shop", &json!({ "version": version, "applications": [application] })),
        manifest(
            "Deployment",
            "shop",
            &json!({ "package": "shop", "version": version, "targets": { "clusters": ["edge"] } }),
        ),
    ];
    let applied = apply(cluster, &manifests.concat());
    assert!(applied.code == 0 && !applied.stderr.contains("cannot work"), "{applied:?}");
}

/// Deploys the example, on free ports and with the certificate of `proxies`.
pub(super) fn deploy_traefik(cluster: &Cluster) {
    let folder = cluster.root().join("traefik");
    output("cp", &["-r", example("traefik").to_str().unwrap(), folder.to_str().unwrap()]);
    let (application, deployment) = (folder.join("application.json"), folder.join("deploy.yaml"));
    let text = fs::read_to_string(&application).unwrap();
    fs::write(application, text.replace("8080", "\"auto\"").replace("8443", "\"auto\"")).unwrap();
    let file = |key| json!({ "secret": { "name": "bank-tls", "key": key, "file": true } });
    let overrides = json!({ "traefik": { "env": { "TLS_BANK_TLS_CRT": file("tls.crt"), "TLS_BANK_TLS_KEY": file("tls.key") } } });
    fs::write(
        &deployment,
        format!("{}  overrides: {overrides}\n", fs::read_to_string(&deployment).unwrap()),
    )
    .unwrap();
    run(
        cluster,
        &["image", "build", folder.to_str().unwrap(), "--deploy", deployment.to_str().unwrap()],
    )
    .ok();
}

fn get_shop(proxy: &str) -> String {
    curl(&["--header", "Host: shop.example.com", &format!("http://{proxy}/")])
}

/// Whether a host's files still lead to an address.
fn is_routed(cluster: &Cluster, address: &str) -> bool {
    let file = |agent: usize| {
        fs::read_to_string(cluster.agents[agent].folder.join("routes/traefik.yaml")).unwrap()
    };
    (0..2).any(|agent| file(agent).contains(address))
}

fn update_under_load(
    cluster: &Cluster,
    tools: (&Developer, &Registry),
    proxies: &[String],
    steps: &mut Steps,
) {
    let (is_over, copies) = (AtomicBool::new(false), endpoints(cluster));
    let requests = || {
        let rounds = proxies.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed));
        rounds.map(|proxy| get_shop(proxy)).collect::<Vec<_>>()
    };
    let answers = std::thread::scope(|scope| {
        let load = scope.spawn(requests);
        let update = scope.spawn(|| {
            release(cluster, tools, "2");
            // Traefik would hide a closed port by trying the other copy.
            let mut left = BTreeSet::new();
            while left.len() < copies.len() {
                let address = until_some("a copy leaves the route", 90, || {
                    copies
                        .iter()
                        .map(|(_, address)| address)
                        .find(|address| !left.contains(address) && !is_routed(cluster, address))
                });
                assert_eq!(
                    fetch(address, "/"),
                    Some((200, "hello-1".to_owned())),
                    "it is stopped only afterwards"
                );
                left.insert(address);
            }
            until("both copies have returned", 90, || {
                copies.iter().all(|(_, address)| is_routed(cluster, address))
            });
        });
        let updated = update.join();
        is_over.store(true, Ordering::Relaxed);
        updated.unwrap();
        load.join().unwrap()
    });
    let kinds: BTreeSet<_> = answers.iter().map(String::as_str).collect();
    assert_eq!(kinds, ["hello-1 200", "hello-2 200"].into());
    steps.done(&format!("a rolling update of two copies: all {} requests succeed", answers.len()));
}

fn without_control(cluster: &mut Cluster, proxy: &str) {
    run(cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    let (_, address) = endpoints(cluster).remove(0);
    let host = run(cluster, &["get", "endpoints", "shop", "-o", "json"]).json()["items"][0]["host"]
        .clone();
    let agent = cluster.agents.iter().position(|agent| host == agent.host).unwrap();
    let file = cluster.agents[agent].folder.join("routes/traefik.yaml");
    let is_listed = || fs::read_to_string(&file).unwrap().contains(&address);
    cluster.kill_node(0);
    cluster.kill_agent(agent);
    let guards = cluster.guard_pids(agent);
    let guard = guards.iter().find(|(job, _)| job.starts_with("shop.web.0")).unwrap().1;
    output("sh", &["-c", &format!("kill -9 {guard}")]);
    until("the copy has ended", 30, || fetch(&address, "/").is_none());
    // Traefik tries the other copy while nobody can change its file.
    let many = curl(&[
        "--parallel",
        "--parallel-immediate",
        "--parallel-max",
        "16",
        "--header",
        "Host: shop.example.com",
        &format!("http://{proxy}/?[1-400]"),
    ]);
    assert_eq!(many.matches(" 200").count(), 400, "{many}");
    cluster.start_agent(agent);
    until("the copy leaves the file", 60, || !is_listed());
    until("the copy runs again, and returns", 60, is_listed);
    assert_eq!(get_shop(proxy), "hello-2 200");
}

#[test]
fn library_reaches_a_url() {
    if !prerequisites::require_programs(&[
        "npm", "skopeo", "busybox", "traefik", "nginx", "curl", "openssl",
    ]) {
        return;
    }
    let mut steps = Steps::begin("developer");
    let mut cluster = tenant(1);
    add_host(&mut cluster, "h1");
    add_host(&mut cluster, "h2");
    run(&cluster, &["cluster", "create", "edge", "--members", "h1,h2"]).ok();
    if !require_containers(&cluster, "h1") {
        return;
    }
    let (ci, registry) = (Developer::new(&cluster, 0, "publisher"), Registry::of(&cluster));
    release(&cluster, (&ci, &registry), "1");
    steps.done("npm publish, npm install in a service's build, a push of its image, and apply with a route");

    proxies::prepare(&cluster);
    deploy_traefik(&cluster);
    for deployment in ["shop", "echo", "traefik"] {
        run(&cluster, &["status", deployment, "--wait=5m"]).ok();
    }
    let proxies = addresses(&cluster, "traefik", "http");
    until("curl reaches the service", 30, || {
        proxies.iter().all(|proxy| get_shop(proxy) == "hello-1 200")
    });
    let seen = run(
        &cluster,
        &[
            "exec",
            "shop/edge/web/0",
            "--",
            "/busybox",
            "sh",
            "-c",
            "/busybox cat $MUSTER_ROUTES_DIR/endpoints.json",
        ],
    );
    assert_eq!(seen.json()["applications"]["traefik/traefik"]["copies"][1]["ready"], true);
    steps.done("examples/traefik is built and deployed, curl reaches the service, and a container finds its neighbours");

    proxies::compare(&cluster);
    steps.done("Traefik, nginx and `route resolve` agree on hosts, prefixes, 404, 503 and TLS");
    update_under_load(&cluster, (&ci, &registry), &proxies, &mut steps);
    without_control(&mut cluster, &proxies[0]);
    steps.done(
        "without control nodes an agent restarts, and a killed copy leaves the route and returns",
    );
}

#[test]
fn workflow_of_the_example_is_valid() {
    if prerequisites::require_programs(&["actionlint"]) {
        for workflow in ["ci/release.yml", "ci/plan.yml"] {
            assert_eq!(output("actionlint", &[example(workflow).to_str().unwrap()]), "");
        }
    }
}
