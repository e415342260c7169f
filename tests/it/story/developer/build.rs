//! An application is built from Git repositories and package images, and its partitions are found by workspace.

use super::{Developer, Steps, example, fetch, manifest, run, tenant};
use crate::{
    BINARY,
    story::{tasks::apply, web::add_host},
};
use serde_json::{Value, json};
use std::fs;
use tests::{Cluster, until, until_some};

/// Gives the web server of its partition a greeting from a template.
const LUA: &str = r#"local text = io.open(os.getenv("MUSTER_TEMPLATE_EMPTY_SHOP") .. "/rows.txt"):read("a")
io.open("greeting", "w"):write(text .. " of partition " .. os.getenv("MUSTER_PARTITION")):close()"#;
const JAVA: &str = r#"public class Main { public static void main(String[] words) throws Exception {
    System.out.println("java says " + words[0]); Thread.sleep(Long.MAX_VALUE); } }"#;
const COMMIT: &str =
    "git add -A; git -c user.name=ci -c user.email=ci@example.com commit -qm change";

/// A developer's machine.
struct BuildMachine(Developer);

impl BuildMachine {
    fn put(&self, path: &str, text: impl ToString) {
        let path = self.0.home.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.to_string()).unwrap();
    }

    /// Builds without a login to a cluster, and returns the digest.
    fn build(&self, arguments: &str) -> String {
        self.0.sh("", &format!("{BINARY} image build {arguments}")).ok().trim().to_owned()
    }

    fn fails(&self, arguments: &str, text: &str) {
        self.0.fails("", &format!("{BINARY} image build {arguments}"), text);
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.0.home.join(path)).unwrap()
    }
}

fn write_repositories(machine: &BuildMachine) {
    machine.put("server/main.rs", fs::read_to_string(example("web/server.rs")).unwrap());
    machine.put(
        "server/package.json",
        json!({ "name": "server", "version": "1.0.0", "dependencies": { "rows": "^2" } }),
    );
    // With debug information, which has the path of the checkout.
    let rustc = super::output("rustc", &["--print", "sysroot"]);
    machine.put(
        "server/build.sh",
        format!(
            "{}/bin/rustc -g --edition 2024 main.rs && mv main package.exe.$(uname -m)",
            rustc.trim()
        ),
    );
    machine.put("shared/rows/main.lua", LUA);
    machine.put("shared/rows/shop/rows.txt", "rows");
    let digest = artifact::Digest::of(b"rows").to_string();
    machine.put(
        "shared/rows/shop/wstemplate.json",
        json!({ "name": "empty-shop", "data": { "rows.txt": digest } }),
    );
    let descriptor = json!({ "name": "rows", "version": "2.1.0" });
    machine.put("shared/rows/build.sh", format!("#!/bin/bash -e\necho noise; cp main.lua $MUSTER_OUT/package.lua; echo '{descriptor}' >$MUSTER_OUT/package.json"));
    machine.0.sh("server", &format!("git init -qb main; {COMMIT}; git tag v1")).ok();
    machine.0.sh("shared", &format!("git init -qb main; {COMMIT}")).ok();
    let application = json!({
        "schema_version": 1, "name": "ledger", "version": "1.0.0", "num_partitions": 4, "ports": { "http": "auto" },
        "modules": { "server": { "env": { "GREETING_FILE": "greeting", "ADDRESS": "127.0.0.1" } } },
    });
    machine.put("ledger/application.json", application);
    machine.put("ledger/README.md", "not part of the image");
    machine.put("ledger/sources.json", json!({ "packages": [{ "git": "../server", "ref": "v1" }, { "git": "../shared", "ref": "main", "path": "rows" }] }));
    let deployment = json!({ "package": "ledger", "version": "${build.version}", "targets": { "clusters": ["edge"] } });
    let route = json!({ "path": "/ledger", "deployment": "ledger" });
    machine.put(
        "ledger/deploy.yaml",
        manifest("Deployment", "ledger", &deployment) + &manifest("Route", "ledger", &route),
    );
}

fn build_twice(machine: &BuildMachine, steps: &mut Steps) {
    machine.fails("ledger --locked", "sources.lock lacks");
    let first = machine.build("ledger");
    machine.put("shared/rows/main.lua", format!("{LUA}\n-- changed"));
    machine.0.sh("shared", COMMIT).ok();
    machine.0.sh("", "cp -r ledger elsewhere").ok();
    assert!(first.starts_with("sha256:") && machine.build("elsewhere --locked") == first);
    assert_ne!(machine.build("elsewhere --update"), first);
    steps.done("two packages from two Git repositories give the same digest twice, until --update");

    let lock = machine.read("ledger/sources.lock");
    machine.put(
        "elsewhere/sources.json",
        json!({ "packages": [{ "git": "../server", "ref": "v9" }] }),
    );
    machine.fails("elsewhere", "no branch, tag or commit v9");
    machine.put("elsewhere/sources.json", json!({ "packages": [{ "git": "../server" }] }));
    machine.fails("elsewhere", "dependency-missing");
    machine.put("ledger/broken/build.sh", "exit 3");
    machine.fails("ledger --update --zip ledger.zip", "broken: build.sh failed");
    assert!(
        machine.read("ledger/sources.lock") == lock && !machine.0.home.join("ledger.zip").exists()
    );
    machine.0.sh("", "rm -r ledger/broken").ok();
    machine.build("server");
    steps.done(
        "a failed build changes nothing, and a package is validated without its dependencies",
    );
}

fn reach_partition(cluster: &Cluster, machine: &BuildMachine) {
    // Its checkouts belong into the test's folder too.
    let identity = format!(
        "MUSTER_IDENTITY={} MUSTER_SERVER={}",
        cluster.nodes[0].folder.join("admin").display(),
        cluster.client_addr(0)
    );
    machine
        .0
        .sh("ledger", &format!("{identity} {BINARY} image build --locked --deploy deploy.yaml"))
        .ok();
    let resolve =
        ["route", "resolve", "/ledger/items", "--workspace", "140737488355331", "-o", "json"];
    let found: Value = until_some("partition 3 is ready", 60, || {
        Some(run(cluster, &resolve)).filter(|said| said.code == 0)
    })
    .json();
    assert!(found["partition"] == 3 && found["backends"].as_array().unwrap().len() == 1, "{found}");
    let address = found["backends"][0]["address"].as_str().unwrap();
    until("it answers", 30, || {
        fetch(address, "/").is_some_and(|(_, text)| text.starts_with("rows of partition 3"))
    });
}

/// A package and an application go through the registry of another installation.
fn through_a_registry(cluster: &Cluster, machine: &BuildMachine) {
    let other = tenant(1);
    let vendor = Developer::new(&other, 0, "publisher");
    let host = vendor.registry.split('/').nth(2).unwrap();
    machine.put("tax/Main.java", JAVA);
    machine.put("tax/package.json", json!({ "name": "tax", "version": "1.0.0" }));
    machine.put(
        "tax/build.sh",
        "javac Main.java && jar --create --file package.jar --main-class Main Main.class",
    );
    let trust = format!("--ca-file {}", vendor.ca.display());
    machine.build("tax --zip tax.zip");
    let push = format!("{BINARY} image push tax.zip {host}/acme/tax:1 {trust}");
    machine.0.fails("", &push, "docker login");
    let login = identity::basic_authorization("ci", &vendor.token).replace("Basic ", "");
    machine.put(".docker/config.json", json!({ "auths": { host: { "auth": login } } }));
    machine.0.sh("", &push).ok();
    let application = json!({ "schema_version": 1, "name": "office", "version": "1.0.0", "limits": { "memory_bytes": 256 << 20, "cpu_millis": 1000 },
        "modules": { "tax": { "args": ["19"] } } });
    machine.put("office/application.json", application);
    machine.put(
        "office/sources.json",
        json!({ "packages": [{ "image": format!("{host}/acme/tax:1") }] }),
    );
    let digest = machine.build(&format!("office --push --tag {host}/acme/office:1 {trust}"));
    machine.put("office/sources.json", json!({ "packages": [{ "path": "../tax.zip" }] }));
    assert_eq!(machine.build("office"), digest);
    run(
        cluster,
        &["secret", "set", "vendor", "username=ci", &format!("password={}\r\n", vendor.token)],
    )
    .ok();
    let spec = json!({ "address": host, "credentials": "vendor", "ca": fs::read_to_string(&vendor.ca).unwrap() });
    apply(cluster, &manifest("Registry", "vendor", &spec)).ok();
    run(cluster, &["deploy", &format!("{host}/acme/office:1"), "--cluster", "edge"]).ok();
    until("the jar runs", 90, || {
        run(cluster, &["logs", "office/edge/office/0"]).stdout.contains("java says 19")
    });
}

#[test]
fn application_is_built_from_repositories() {
    if !prerequisites::require_programs(&["git", "lua", "javac", "java"]) {
        return;
    }
    let mut steps = Steps::begin("developer");
    let mut cluster = tenant(1);
    add_host(&mut cluster, "h1");
    run(&cluster, &["cluster", "create", "edge", "--members", "h1"]).ok();
    let machine = BuildMachine(Developer::new(&cluster, 0, "viewer"));
    write_repositories(&machine);
    build_twice(&machine, &mut steps);
    reach_partition(&cluster, &machine);
    steps
        .done("--deploy runs it, with lua and a template, and a workspace id leads to partition 3");
    through_a_registry(&cluster, &machine);
    steps.done("a jar is pushed to another installation, built into an application there, and deployed from it");
}
