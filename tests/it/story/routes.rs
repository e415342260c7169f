//! Requests keep reaching a single copy while it is updated, and while the certificate of its proxy is renewed.

use super::{
    Steps,
    containers::{self, Registry, output},
    developer::{addresses, curl, deploy_traefik, manifest, proxies},
    require_containers,
    tasks::apply,
    tenant,
    web::{pids, run},
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    sync::atomic::{AtomicBool, Ordering},
};
use tests::{Cluster, CommandOutput, job_port_flags, until};

/// The host's address. Probes connect to 127.0.0.1.
const ADDRESS: &str = "127.0.0.2";

const SERVER: &str = "for (const address of process.env.BIND.split(' ')) require('http')
  .createServer({ maxHeaderSize: 1 << 16 }, (request, answer) => {
    if (request.url === '/drop') return request.socket.destroy();
    if (request.url === '/echo') answer.setHeader('X-Echo', request.headers['x_token'] || '');
    answer.end('version ' + process.env.VERSION);
  })
  .listen(process.env.PORT_HTTP, address)";

fn push(cluster: &Cluster) -> String {
    let folder = cluster.root().join("bank");
    fs::create_dir_all(folder.join("bank")).unwrap();
    let application = json!({ "schema_version": 1, "name": "bank", "version": "1.0.0", "limits": { "cpu_millis": 200, "memory_bytes": 256 << 20 } });
    fs::write(folder.join("application.json"), application.to_string()).unwrap();
    fs::write(folder.join("bank/package.json"), r#"{"name": "bank", "version": "1.0.0"}"#).unwrap();
    let program = format!("#!{}{SERVER}", output("sh", &["-c", "command -v node"]));
    fs::write(folder.join(format!("bank/package.exe.{}", std::env::consts::ARCH)), program)
        .unwrap();
    run(cluster, &["image", "push", folder.to_str().unwrap()]).ok().trim().to_owned()
}

/// Applies a version that listens on these addresses, and waits for the result.
fn release(cluster: &Cluster, image: &str, version: &str, bind: &str) -> CommandOutput {
    // `node` may lie in a build folder that only root can enter. Traefik runs as `nobody`.
    let application = json!({
        "user": "root",
        "name": "bank", "version": version, "driver": "exec", "image": image, "numPartitions": 1, "stateless": true, "stopGrace": "100ms",
        "ports": { "http": "auto" }, "env": { "VERSION": version, "BIND": bind },
        "readinessProbe": { "httpGet": { "path": "/", "port": "http" }, "periodSeconds": 1, "timeoutSeconds": 5 },
    });
    let spec = json!({ "package": "bank", "version": version, "targets": { "clusters": ["edge"] }, "strategy": { "maxSurge": 1 } });
    let package =
        manifest("Package", "bank", &json!({ "version": version, "applications": [application] }));
    apply(cluster, &(package + &manifest("Deployment", "bank", &spec))).ok();
    run(cluster, &["status", "bank", "--wait=5m"])
}

/// A container that has the certificate as nginx would.
fn deploy_reader(cluster: &Cluster) {
    Registry::of(cluster).push(
        cluster,
        &containers::layout(cluster.root(), "one", true),
        "acme/web:1",
    );
    let file = |key| json!({ "secret": { "name": "bank-tls", "key": key, "file": true } });
    let application = json!({
        "name": "web", "version": "1", "driver": "container", "image": "web:1", "numPartitions": 1, "stopGrace": "100ms",
        "network": "host", "ports": { "http": "auto" }, "env": { "TLS_BANK_TLS_CRT": file("tls.crt"), "TLS_BANK_TLS_KEY": file("tls.key") },
    });
    let package =
        manifest("Package", "reader", &json!({ "version": "1", "applications": [application] }));
    let spec = json!({ "package": "reader", "version": "1", "targets": { "clusters": ["edge"] } });
    apply(cluster, &(package + &manifest("Deployment", "reader", &spec))).ok();
}

fn get(proxy: &str, path: &str, flags: &[&str]) -> String {
    let (to, url) = (format!("::{proxy}"), format!("https://bank.example.org{path}"));
    curl(&[flags, &["--connect-to", &to, &url]].concat())
}

/// The different answers to requests that follow each other during some work, and their number.
fn under_load(proxy: &str, work: impl FnOnce() + Send) -> (BTreeSet<String>, usize) {
    let is_over = AtomicBool::new(false);
    let answers: Vec<_> = std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let requests = std::iter::repeat_with(|| get(proxy, "/", &["--insecure"]));
            requests.take_while(|_| !is_over.load(Ordering::Relaxed)).collect()
        });
        let done = scope.spawn(work).join();
        is_over.store(true, Ordering::Relaxed);
        done.unwrap();
        load.join().unwrap()
    });
    (answers.iter().cloned().collect(), answers.len())
}

fn renew_certificate(cluster: &Cluster, proxy: &str) {
    let freeze = json!({ "freeze": true, "start": "2020-01-01", "end": "2100-01-01" });
    apply(cluster, &manifest("Window", "sale", &freeze)).ok();
    let (before, file) = (pids(cluster), cluster.root().join("TLS_BANK_TLS_CRT"));
    let misnamed = proxies::set_certificate(cluster, "other.example.org");
    assert!(misnamed.code != 0 && misnamed.stderr.contains("not for that name"), "{misnamed:?}");
    let route = json!({ "host": "tax.example.org", "deployment": "bank", "tlsSecret": "bank-tls" });
    apply(cluster, &manifest("Route", "tax", &route)).ok();
    let problem = "the certificate in secret bank-tls is not for tax.example.org";
    assert!(run(cluster, &["get", "routes", "-o", "json"]).ok().contains(problem));
    assert!(run(cluster, &["status"]).ok().contains(problem));
    proxies::set_certificate(cluster, "bank.example.org").ok();
    until("the proxy presents the new certificate", 60, || {
        get(proxy, "/", &["--cacert", file.to_str().unwrap()]) == "version 2 200"
    });
    let read =
        ["exec", "reader/edge/web/0", "--", "/busybox", "cat", "/run/secrets/TLS_BANK_TLS_CRT"];
    assert_eq!(run(cluster, &read).ok(), fs::read_to_string(&file).unwrap());
    assert_eq!(pids(cluster), before);
    let shared = fs::read_dir(cluster.agents[0].folder.join("routes")).unwrap().flatten();
    assert!(
        shared
            .map(|entry| fs::read_to_string(entry.path()).unwrap_or_default())
            .all(|text| !text.contains("PRIVATE"))
    );
    let garbled = run(cluster, &["secret", "set", "bank-tls", "tls.crt=none"]);
    assert!(garbled.code != 0 && garbled.stderr.contains("cannot be read"), "{garbled:?}");
    run(cluster, &["delete", "window", "sale"]).ok();
}

/// A long header with `_` in its name goes there and back, and a request that fails takes no other with it.
fn unusual_requests(proxy: &str) {
    until("the proxy answers", 30, || get(proxy, "/", &["--insecure"]) == "version 2 200");
    let token = "x".repeat(20_000);
    let answer =
        get(proxy, "/echo", &["--insecure", "--include", "--header", &format!("x_token: {token}")]);
    assert!(answer.contains(&token) && answer.ends_with("200"), "{answer:.300}");
    assert!(get(proxy, "/drop", &["--insecure"]).ends_with("502"));
    assert_eq!(get(proxy, "/", &["--insecure"]), "version 2 200");
}

#[test]
fn single_copy_serves_through_an_update_and_a_renewal() {
    if !prerequisites::require_programs(&[
        "node", "skopeo", "busybox", "traefik", "nginx", "curl", "openssl",
    ]) {
        return;
    }
    let (mut steps, mut cluster, [from, to]) =
        (Steps::begin("routes"), tenant(1), job_port_flags());
    let address = format!("--set=network.address={ADDRESS}");
    cluster.add_agent("acme", "h1", &[&address, &from, &to, "--set=executables.allow_root=true"]);
    if !require_containers(&cluster, "h1") {
        return;
    }
    run(&cluster, &["cluster", "create", "edge", "--members", "h1"]).ok();
    proxies::set_certificate(&cluster, "bank.example.org").ok();
    deploy_traefik(&cluster);
    deploy_reader(&cluster);
    let route =
        json!({ "host": "bank.example.org", "deployment": "bank", "tlsSecret": "bank-tls" });
    apply(&cluster, &manifest("Route", "bank", &route)).ok();
    let (image, both) = (push(&cluster), format!("127.0.0.1 {ADDRESS}"));
    release(&cluster, &image, "1", &both).ok();
    for deployment in ["traefik", "reader"] {
        run(&cluster, &["status", deployment, "--wait=5m"]).ok();
    }
    let proxy = addresses(&cluster, "traefik", "https").remove(0);
    until("the route serves", 30, || get(&proxy, "/", &["--insecure"]) == "version 1 200");
    steps.done("one copy serves behind Traefik");

    let (answers, count) = under_load(&proxy, || {
        release(&cluster, &image, "2", &both).ok();
        until("the extra copy has ended", 60, || addresses(&cluster, "bank", "http").len() == 1);
    });
    assert_eq!(answers, ["version 1 200", "version 2 200"].map(String::from).into());
    steps.done(&format!("an update with maxSurge: all {count} requests succeed"));

    let (answers, count) = under_load(&proxy, || renew_certificate(&cluster, &proxy));
    assert_eq!(answers, ["version 2 200".to_owned()].into());
    steps.done(&format!(
        "a renewed certificate restarts nothing, also in a freeze: all {count} requests succeed"
    ));

    let (_nginx, [_, of_nginx]) = proxies::start_nginx(&cluster);
    [&proxy, &of_nginx].into_iter().for_each(|proxy| unusual_requests(proxy));
    steps.done("Traefik and nginx pass long headers");

    let hidden = release(&cluster, &image, "3", "127.0.0.1");
    assert!(hidden.code == 4 && hidden.stderr.contains("listens only on 127.0.0.1"), "{hidden:?}");
    until("the version before serves", 30, || get(&proxy, "/", &["--insecure"]) == "version 2 200");
    steps.done("an update that listens only on loopback fails");
}
