//! An application image with a container and a Lua module.

use crate::story::{
    developer::example,
    require_containers, tenant,
    web::{add_host, run},
};
use std::collections::BTreeSet;
use tests::until_some;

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
}
