//! The real npm, pnpm and yarn against the registry of a tenant, with a second muster as its upstream.

use super::{Steps, tasks::apply, tenant, web::run};
use serde_json::{Value, json};
use std::{fs, path::PathBuf, process::Command};
use tests::{Cluster, CommandOutput};

/// A developer's machine, with a token for the tenant `acme` on one control node.
pub(super) struct Developer {
    pub(super) home: PathBuf,
    pub(super) registry: String,
    pub(super) ca: PathBuf,
    pub(super) token: String,
}

impl Developer {
    pub(super) fn new(cluster: &Cluster, node: usize, role: &str) -> Self {
        let name = format!("{role}-{node}");
        cluster.cli(&["role", "bind", &name, role, "--tenant", "acme"]).ok();
        let token = cluster.token(&["--kind", "api", "--name", &name]);
        let info = cluster
            .cli(&["control", "info", &cluster.node_id(node).to_string(), "-o", "json"])
            .json();
        let place = format!("//{}/npm/acme/", info["web"].as_str().unwrap());
        let (home, ca) = (cluster.root().join(name), cluster.nodes[0].folder.join("admin/ca.pem"));
        fs::create_dir(&home).unwrap();
        let settings = format!(
            "registry=https:{place}\n{place}:_authToken={token}\nupdate-notifier=false\nfetch-retries=0\n"
        );
        fs::write(home.join(".npmrc"), settings).unwrap();
        Self { home, registry: format!("https:{place}"), ca, token }
    }

    /// Runs a shell command in a folder of its home.
    pub(super) fn sh(&self, folder: &str, script: &str) -> CommandOutput {
        let mut shell = Command::new("timeout");
        shell.args(["120", "sh", "-ec", script]).current_dir(self.home.join(folder)).env_clear();
        shell
            .env("PATH", std::env::var("PATH").unwrap())
            .env("HOME", &self.home)
            .env("NODE_EXTRA_CA_CERTS", &self.ca);
        shell
            .env("YARN_NPM_REGISTRY_SERVER", &self.registry)
            .env("YARN_NPM_AUTH_TOKEN", &self.token);
        shell.envs([
            ("YARN_NPM_ALWAYS_AUTH", "1"),
            ("YARN_NODE_LINKER", "node-modules"),
            ("YARN_ENABLE_TELEMETRY", "0"),
        ]);
        CommandOutput::of(&shell.output().unwrap())
    }

    pub(super) fn fails(&self, folder: &str, script: &str, text: &str) {
        let said = self.sh(folder, script);
        assert!(said.code != 0 && said.stderr.contains(text), "{said:?}");
    }

    /// Writes a package whose module exports a value of JavaScript. Returns its folder.
    pub(super) fn write(&self, id: &str, dependencies: Value, exported: &str) -> String {
        let ((name, version), folder) = (id.rsplit_once('@').unwrap(), id.replace('/', "-"));
        let manifest = json!({ "name": name, "version": version, "description": "for a till", "dependencies": dependencies });
        fs::create_dir_all(self.home.join(&folder)).unwrap();
        fs::write(self.home.join(&folder).join("package.json"), manifest.to_string()).unwrap();
        fs::write(self.home.join(&folder).join("index.js"), format!("module.exports = {exported}"))
            .unwrap();
        folder
    }

    pub(super) fn publish(&self, id: &str, dependencies: Value, exported: &str) -> CommandOutput {
        self.sh(&self.write(id, dependencies, exported), "npm publish")
    }

    fn view(&self, arguments: &str) -> Value {
        self.sh("", &format!("npm view --json {arguments}")).json()
    }

    /// Installs a package into a new project without a cache, and prints what it exports.
    fn install(&self, project: &str, command: &str, name: &str) -> String {
        let folder = self.write(&format!("{project}@1.0.0"), json!({ name: "*" }), "0");
        self.sh(&folder, &format!("rm -rf ~/.npm; ({command}) >&2; node -p 'require(\"{name}\")'"))
            .ok()
    }
}

fn log_in([ci, leaver]: [&Developer; 2], steps: &mut Steps) {
    // npm asks on a terminal only, and reads each answer after its question.
    let log_in = |password: &str| {
        format!(
            "asked() {{ until grep -q $1 out; do sleep .1; done; }}; : >out; \
             (asked Username; echo ci; asked Password; echo {password}; asked EXIT_CODE) | script -qefc 'npm login' out >&2"
        )
    };
    leaver.sh("", "cp .npmrc before; npm logout").ok();
    leaver.fails("", "npm view lib", "E401");
    leaver.fails("", "npm whoami --userconfig before", "E401");
    leaver.fails("", &log_in("wrong"), "E401");
    assert_eq!(leaver.sh("", &format!("{}; npm whoami", log_in(&ci.token))).ok(), "publisher-0\n");
    steps.done(
        "npm login takes an API token, npm logout revokes it, and nothing is served without one",
    );
}

fn publish_and_install(
    cluster: &mut Cluster,
    [ci, other, reader]: [&Developer; 3],
    steps: &mut Steps,
) {
    ci.publish("money@1.0.0", json!({}), "'EUR'").ok();
    ci.publish("@acme/prices@1.0.0", json!({ "money": "^1" }), "'7 ' + require('money')").ok();
    cluster.kill_node(0);
    for (project, command) in
        [("a", "npm install && npm ci"), ("b", "pnpm install"), ("c", "yarn install")]
    {
        assert_eq!(reader.install(project, command, "@acme/prices"), "7 EUR\n");
    }
    cluster.restart_node(0);
    steps.done("a library is published, its node is killed, and npm, pnpm and yarn install it from another");

    std::thread::scope(|scope| {
        for (minor, developer) in (1..).zip([ci, other, ci, other]) {
            let folder = developer.write(&format!("money@1.{minor}.0"), json!({}), "'EUR'");
            scope.spawn(move || {
                developer.sh(&folder, &format!("npm publish --tag try-{minor}")).ok()
            });
        }
    });
    assert_eq!(reader.view("money versions"), json!(["1.0.0", "1.1.0", "1.2.0", "1.3.0", "1.4.0"]));
    steps.done("versions that are published at once through two nodes all stay");

    other
        .sh(&other.write("money@2.0.0", json!({}), "2"), "pnpm publish --no-git-checks --tag next")
        .ok();
    other
        .sh(
            &other.write("money@2.1.0", json!({}), "2"),
            "yarn install; yarn npm publish --tag next",
        )
        .ok();
    assert_eq!(reader.view("money@next version"), "2.1.0");
    reader.fails(&reader.write("mine@1.0.0", json!({}), "0"), "npm publish", "E403");
    steps.done("pnpm and yarn publish too; a viewer cannot");
}

fn maintain([ci, admin]: [&Developer; 2], steps: &mut Steps) {
    ci.sh("", "npm dist-tag add money@1.0.0 old; npm dist-tag rm money next; npm deprecate money@1.0.0 'too <old>'").ok();
    assert_eq!(ci.view("money@old deprecated"), "too <old>");
    assert!(!ci.sh("", "npm dist-tag ls money").ok().contains("next"));
    assert_eq!(ci.sh("", "npm search --json TILL prices").json()[0]["name"], "@acme/prices");
    ci.fails("", "npm unpublish money@2.1.0", "E403");
    admin.sh("", "npm unpublish money@2.1.0; npm unpublish --force @acme/prices").ok();
    ci.fails("", "npm view money@2.1.0", "E404");
    ci.fails(&ci.write("@acme/prices@1.0.0", json!({}), "0"), "npm publish", "never changes");
    steps.done("dist-tag, deprecate, search and unpublish; a number is never used again");
}

fn pin([ci, reader]: [&Developer; 2], steps: &mut Steps) {
    let tool = ci.write("tool@1.0.0", json!({}), "require('money/package.json').version");
    ci.sh(&tool, "npm install money@1.2.0; npm shrinkwrap; npm publish").ok();
    assert_eq!(ci.install("f", "npm install", "tool"), "1.2.0\n");
    let lock = ci.home.join(&tool).join("npm-shrinkwrap.json");
    let elsewhere = reader.write("tool@1.0.0", json!({ "money": "^1.2.0" }), "0");
    let script =
        format!("rm -rf ~/.npm; cp {} .; npm ci --replace-registry-host=always", lock.display());
    reader.sh(&elsewhere, &script).ok();
    steps.done("a shrinkwrap file pins a dependency, and a lock file works with another node");
}

fn with_upstream(cluster: &Cluster, [ci, admin]: [&Developer; 2], steps: &mut Steps) {
    let mut upstream = tenant(1);
    let vendor = Developer::new(&upstream, 0, "publisher");
    for id in ["@oss/pad@1.0.0", "money@9.0.0", "@acme/prices@9.0.0"] {
        vendor.publish(id, json!({}), "'theirs'").ok();
    }
    vendor.publish("@oss/pad@1.0.1", json!({}), "'harmful'").ok();
    run(cluster, &["secret", "set", "up", &format!("token={}", vendor.token)]).ok();
    let spec = json!({ "type": "npm", "address": vendor.registry, "credentials": "up", "ca": fs::read_to_string(&vendor.ca).unwrap() });
    apply(cluster, &json!({ "apiVersion": "muster/v1", "kind": "Registry", "metadata": { "name": "up" }, "spec": spec }).to_string()).ok();
    assert_eq!(ci.install("harmed", "npm install", "@oss/pad"), "harmful\n");
    admin.sh("", "npm unpublish @oss/pad@1.0.1").ok();
    ci.fails("harmed@1.0.0", "rm -rf ~/.npm; npm ci", "was unpublished");
    assert_eq!(ci.install("d", "npm install", "@oss/pad"), "theirs\n");
    ci.fails("d@1.0.0", "npm audit", "no advisories");
    ci.fails("", "npm view money@9.0.0", "E404");
    ci.fails("", "npm view @acme/prices", "E404");
    upstream.kill_node(0);
    assert_eq!(ci.install("e", "npm install", "@oss/pad"), "theirs\n");
    ci.fails("", "npm view unknown", "E503");
    steps.done("other packages come from upstream and outlive it, unless they are unpublished; a published name never does");
}

#[test]
fn packages_are_published_and_installed() {
    if !prerequisites::require_programs(&["npm", "pnpm", "yarn", "script", "curl"]) {
        return;
    }
    let mut steps = Steps::begin("npm");
    let mut cluster = tenant(3);
    let [ci, admin, reader] = [(0, "publisher"), (1, "operator"), (2, "viewer")]
        .map(|(node, role)| Developer::new(&cluster, node, role));
    steps.done("three control nodes");
    log_in([&ci, &Developer::new(&cluster, 1, "publisher")], &mut steps);
    publish_and_install(&mut cluster, [&ci, &admin, &reader], &mut steps);
    maintain([&ci, &admin], &mut steps);
    pin([&ci, &reader], &mut steps);
    with_upstream(&cluster, [&ci, &admin], &mut steps);

    let call = |developer: &Developer, path: &str| {
        let (root, token) = (developer.registry.trim_end_matches("npm/acme/"), &developer.token);
        developer.sh("", &format!("curl -s --cacert $NODE_EXTRA_CA_CERTS -H 'Authorization: Bearer {token}' '{root}{path}'")).json()
    };
    let listed = call(&reader, "v1/Images/ListPushed?tenant=acme");
    let names = listed["npm_packages"].as_array().unwrap().iter().map(|package| &package["name"]);
    assert!(names.eq(["money", "tool", "@oss/pad"]) && listed["names"] == json!([]), "{listed}");
    assert_eq!(call(&reader, "v2/_catalog")["repositories"], json!([]));
    assert!(call(&ci, "v1/Hosts/List?tenant=acme").to_string().contains("PERMISSION_DENIED"));
    steps.done(
        "the API lists the packages, the OCI registry does not, and a publisher reads nothing else",
    );
}

/// `MUSTER_NPM_PACKAGES` makes it a benchmark.
#[test]
fn many_packages_are_published_and_installed() {
    if !prerequisites::require_programs(&["npm", "pnpm"]) {
        return;
    }
    let count = std::env::var("MUSTER_NPM_PACKAGES").map_or(10, |text| text.parse().unwrap());
    let cluster = tenant(3);
    let [ci, reader] =
        [(0, "publisher"), (1, "viewer")].map(|(node, role)| Developer::new(&cluster, node, role));
    let names: Vec<String> = (0..count).map(|number: usize| format!("lib{number}")).collect();
    for name in &names {
        ci.write(&format!("{name}@1.0.0"), json!({}), "1");
    }
    fs::write(
        ci.home.join("package.json"),
        json!({ "private": true, "workspaces": ["lib*"] }).to_string(),
    )
    .unwrap();
    ci.sh("", "for folder in lib*; do head -c 50000 /dev/urandom >$folder/data; done").ok();
    let mut steps = Steps::begin("npm");
    ci.sh("", "npm publish --workspaces").ok();
    steps.done(&format!("npm publishes {count} packages of 50 kB"));
    let all: Value = names.iter().map(|name| (name.clone(), json!("*"))).collect();
    for client in ["npm", "pnpm"] {
        let folder = reader.write(&format!("by-{client}@1.0.0"), all.clone(), "0");
        let bytes = reader
            .sh(&folder, &format!("{client} install >&2; cat node_modules/lib*/data | wc -c"))
            .ok();
        assert_eq!(bytes.trim(), (count * 50_000).to_string());
        steps.done(&format!("{client} installs them from another node, without a cache"));
    }
}
