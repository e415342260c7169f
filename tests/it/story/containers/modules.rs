//! An application image with a container and a Lua module.

use crate::story::{
    developer::example,
    require_containers, tenant,
    web::{add_host, run},
};
use std::{collections::BTreeSet, fs, net::TcpStream, path::Path};
use tests::{Cluster, until, until_some};

#[test]
fn container_and_lua_module_run_in_pairs() {
    if !prerequisites::require_programs(&["busybox", "tar", "lua"]) {
        return;
    }
    let mut cluster = tenant(1);
    for host in ["h1", "h2"] {
        add_host(&mut cluster, host);
    }
    run(&cluster, &["cluster", "create", "north", "--members", "h1,h2"]).ok();
    if !require_containers(&cluster, "h1") {
        return;
    }
    let (sources, zip) = (example("sidecar"), cluster.root().join("kiosk.zip"));
    let zip = zip.to_str().unwrap();
    run(&cluster, &["image", "build", sources.to_str().unwrap(), "--zip", zip]).ok();
    run(&cluster, &["deploy", zip, "--cluster", "north", "--env", "GREETING=on ${host.name}"]).ok();

    let host_of = |application: &str, partition: u32| {
        let job = format!("kiosk/north/{application}/{partition}");
        until_some(&format!("{job} greets"), 60, || {
            let logs = run(&cluster, &["logs", &job]).stdout;
            let (_, rest) = logs.split_once(&format!("partition {partition} of 2: on "))?;
            rest.split_whitespace().next().map(str::to_owned)
        })
    };
    let mut hosts = BTreeSet::new();
    for partition in 0..2 {
        let host = host_of("kiosk", partition);
        assert_eq!(host_of("kiosk-pages", partition), host, "partition {partition}");
        hosts.insert(host);
    }
    assert_eq!(hosts.len(), 2, "the pairs spread over the hosts");
    check_networks(&cluster);
}

/// A task and a sidecar meet at 127.0.0.1, and a port that is not named is closed at the host's other addresses.
fn check_networks(cluster: &Cluster) {
    let packages = run(cluster, &["get", "packages", "-o", "yaml"]).ok();
    let (_, sidecar) = packages.rsplit_once("image: ").unwrap();
    let image = &sidecar[sidecar.find("sha256:").unwrap()..][.."sha256:".len() + 64];
    let address = tests::free_addr();
    let (_, port) = address.rsplit_once(':').unwrap();
    let task = ["run", image, "--name", "server", "--host", "h1", "--detach"];
    let server = ["--", "/busybox", "httpd", "-f", "-p", port, "-h", "/www"];
    run(cluster, &[&task[..], &server[..]].concat()).ok();

    let in_sidecar = |script: &str| {
        run(cluster, &["exec", "kiosk/north/kiosk-pages/0", "--", "/busybox", "sh", "-c", script])
    };
    let fetch = format!("/busybox wget -qO- http://127.0.0.1:{port}/");
    until("the sidecar reaches the task", 60, || in_sidecar(&fetch).stdout == "open\n");
    assert!(TcpStream::connect(format!("127.0.0.2:{port}")).is_err());
    let of_host = fs::read_link("/proc/self/ns/net").unwrap();
    let of_sidecar = in_sidecar("/busybox readlink /proc/self/ns/net").ok();
    assert_ne!(Path::new(of_sidecar.trim()), of_host);
    run(cluster, &["cancel", "server"]).ok();
}
