//! A tenant with every kind of resource, and everything that its viewer and the admin of a subscriber can read of it.

pub(super) mod crawl;

use super::Steps;
use crate::BINARY;
use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD};
use crawl::Reader;
use model::ObjectKind;
use serde_json::json;
use std::{collections::BTreeSet, fs, process::Command};
use tests::{Cluster, ClusterSettings, CommandOutput, until};

/// Part of each value of a secret, and of each of its lines.
const SECRET: &str = "mxsecret";
/// Part of the name of each caller in the tenants acme and west: operators, a host, and validators.
const CALLERS: [&str; 3] = ["mxcaller", "vendor-ci-v", "west-ci"];

/// Prints its secrets, in two writes and line by line, and goes on while a file exists.
const SCRIPT: &str = r#"#!/bin/sh
[ -n "$TOKEN" ] || exec sleep 600
printf 'token %s' "${TOKEN%????????}"; echo between >&2; printf '%s\n' "${TOKEN#"${TOKEN%????????}"}"
echo "$KEY" | sed 's/^/key: /'
echo printed
while [ -e "$PAUSE" ]; do sleep 0.1; done
echo "again $TOKEN"
"#;

const MANIFESTS: &str = r#"
--- {apiVersion: muster/v1, kind: Region, metadata: {name: north}}
--- {apiVersion: muster/v1, kind: Site, metadata: {name: store}, spec: {region: north}}
--- {apiVersion: muster/v1, kind: Window, metadata: {name: night}, spec: {region: north, schedule: "0 2 * * *", duration: 2h}}
--- {apiVersion: muster/v1, kind: Silence, metadata: {name: nightly}, spec: {site: store, window: night, reason: updates}}
--- {apiVersion: muster/v1, kind: Registry, metadata: {name: main}, spec: {address: "localhost:1", credentials: login}}
--- {apiVersion: muster/v1, kind: Notifier, metadata: {name: chat}, spec: {type: webhook, secret: api, for: 1d}}
--- {apiVersion: muster/v1, kind: Route, metadata: {name: cart}, spec: {host: shop.example.com, deployment: shop, application: ticker}}
--- {apiVersion: muster/v1, kind: Policy, metadata: {name: production}}
--- {apiVersion: muster/v1, kind: LogSink, metadata: {name: central}, spec: {type: otlp, address: "http://localhost:1/v1/logs", credentials: login, selector: {logs: central}}}
--- {apiVersion: muster/v1, kind: BackupPolicy, metadata: {name: nightly}, spec: {deployments: [shop], repository: "rest:http://localhost:1/", password: vault, credentials: login}}
--- {apiVersion: muster/v1, kind: HostConfig, metadata: {name: proxy}, spec: {selector: {proxy: central}, settings: {network.proxy: "http://till:${secret.api.token}@localhost:1"}}}
--- {apiVersion: muster/v1, kind: GitSource, metadata: {name: fleet}, spec: {url: "https://localhost:1/fleet.git", credentials: login, paused: true}}
--- {apiVersion: muster/v1, kind: Database, metadata: {name: shop}, spec: {targets: {clusters: [edge]}, server: {address: "localhost:1"},
     admin: {secret: login}, database: shop, schema: sales, owner: shop_owner, user: shop_app}}
--- {apiVersion: muster/v1, kind: Product, metadata: {name: shop}, spec: {subscribers: [east, west], stages: [
     {name: vendor, validators: [acme/vendor-ci]}, {name: pilot, validators: [west/*]}, {name: all, validators: [east/*]}]}}
"#;

struct Market {
    cluster: Cluster,
    url: String,
}

impl Market {
    fn start() -> Self {
        let mut cluster = Cluster::start(BINARY, ClusterSettings::steady(1));
        for tenant in ["acme", "east", "west"] {
            cluster.cli(&["tenant", "create", tenant]).ok();
        }
        let [from, to] = tests::job_port_flags();
        cluster.add_agent(
            "acme",
            "mxcaller-host",
            &[&from, &to, "--set=host.update_command='true'", "--set=host.check_command='true'"],
        );
        let people =
            [("mxcaller", "acme", "admin"), ("eve", "acme", "viewer"), ("ed", "east", "admin")];
        for (name, tenant, role) in people {
            cluster.cli(&["role", "bind", name, role, "--tenant", tenant]).ok();
            let token = cluster.token(&["--kind", "operator", "--name", name]);
            let login = ["-t", tenant, "login", "--token", &token];
            cluster.run(&cluster.root().join(name), &cluster.client_addr(0), &login).ok();
        }
        let info = cluster.cli(&["control", "info", "1", "-o", "json"]).json();
        Self { url: format!("https://{}", info["web"].as_str().unwrap()), cluster }
    }

    /// Runs the CLI in acme as `who`. `@` in the line is the test's folder.
    fn run(&self, who: &str, line: &str) -> CommandOutput {
        let (cluster, root) = (&self.cluster, self.cluster.root());
        let line = line.replace("@/", &format!("{}/", root.display()));
        let tenant = if who == "ed" { "east" } else { "acme" };
        let words: Vec<_> = ["-t", tenant].into_iter().chain(line.split(' ')).collect();
        cluster.run(&root.join(who), &cluster.client_addr(0), &words)
    }

    fn vendor(&self, line: &str) -> String {
        self.run("mxcaller", line).ok()
    }

    fn reader(&self, name: &str) -> Reader {
        let authority = self.cluster.nodes[0].folder.join("admin/ca.pem");
        Reader::new(&self.url, &authority, self.cluster.token(&["--kind", "api", "--name", name]))
    }

    fn validate(&self, tenant: &str, validator: &str) {
        let token = self.cluster.cli(&["-t", tenant, "validator", "token", validator]).ok();
        let script = "echo fine; echo '<testcase name=\"a\"/>' >\"$MUSTER_RESULTS/a.xml\"";
        let mut runner = Command::new(BINARY);
        runner.args(["validator", "run", "--product", "shop", "--once", "--url", &self.url]);
        runner.args(["--", "sh", "-c", script]).env("TMPDIR", self.cluster.root());
        runner.env("MUSTER_API_TOKEN", token.trim()).env("MUSTER_TENANT", tenant);
        runner.env("MUSTER_CA_FILE", self.cluster.nodes[0].folder.join("admin/ca.pem"));
        CommandOutput::of(&runner.output().unwrap()).ok();
    }

    fn fill(&self) {
        let root = self.cluster.root();
        let image = crate::images::image(root, "ticker", "1", SCRIPT);
        let application = json!({
            "schema_version": 1, "name": "ticker", "version": "1.0.0", "driver": "exec", "num_partitions": 1,
            "ports": { "http": "auto" },
        });
        fs::write(image.join("application.json"), application.to_string()).unwrap();
        fs::write(root.join("key"), format!("first-{SECRET}-line\nsecond-{SECRET}-line")).unwrap();
        fs::write(root.join("all.yaml"), MANIFESTS).unwrap();
        fs::write(root.join("pause"), "").unwrap();
        self.vendor(&format!("secret set login username=ci password=old-{SECRET}-word"));
        self.vendor(&format!("secret set api token=old-{SECRET}-tail --from-file key=@/key"));
        self.vendor(&format!("secret set vault password=vault-{SECRET}-word"));
        self.vendor("cluster create edge --members mxcaller-host");
        self.vendor("deploy @/ticker-1 --name shop --cluster edge --env-secret WORD=login/password -y --reason one\ntwo");
        self.vendor("apply -f @/all.yaml");
        self.vendor("host update mxcaller-host -y");
        self.vendor("validator create vendor-ci --product shop");
        for (tenant, validator) in [("east", "east-ci"), ("west", "west-ci")] {
            self.cluster.cli(&["-t", tenant, "product", "subscribe", "acme/shop"]).ok();
            self.cluster
                .cli(&["-t", tenant, "validator", "create", validator, "--product", "shop"])
                .ok();
        }
    }

    /// Takes a version through all stages. Each verdict opens the stage of the next tenant.
    fn release(&self, version: &str) {
        self.vendor(&format!("release submit shop@{version} --image @/ticker-1"));
        for (tenant, validator) in [("acme", "vendor-ci"), ("west", "west-ci"), ("east", "east-ci")]
        {
            self.validate(tenant, validator);
        }
        self.run("ed", &format!("release certify shop@{version} --reason fine")).ok();
        self.vendor(&format!("release certify shop@{version} --reason fine"));
    }
}

/// Fails if an answer has the text, also as bytes in JSON or in base64.
pub(super) fn assert_absent(answers: &[(String, String)], text: &str, in_base64: bool) {
    let groups =
        |skipped: usize| &text.as_bytes()[skipped..skipped + (text.len() - skipped) / 3 * 3];
    let encoded = (0..3).filter(|_| in_base64).map(|at| BASE64_STANDARD_NO_PAD.encode(groups(at)));
    for form in [text.to_owned(), hex::encode(text)].into_iter().chain(encoded) {
        if let Some((call, answer)) = answers.iter().find(|(_, answer)| answer.contains(&form)) {
            let at = answer.find(&form).unwrap();
            let around = answer.get(at.saturating_sub(300)..(at + 100).min(answer.len()));
            panic!("{call} shows {text}: {around:?}");
        }
    }
}

/// Fails unless the answer to a call with both parts has the text. Mere errors would pass every check for a leak.
#[track_caller]
pub(super) fn assert_answered(answers: &[(String, String)], parts: [&str; 2], text: &str) {
    let mut own = answers.iter().filter(|(call, _)| parts.iter().all(|part| call.contains(part)));
    assert!(own.any(|(_, answer)| answer.contains(text)), "no call with {parts:?} shows {text}");
}

#[test]
fn no_reader_gets_a_secret_or_the_callers_of_another_tenant() {
    let (mut steps, mut market) = (Steps::begin("readers"), Market::start());
    market.fill();
    market.release("1.1");
    market.run("ed", "cluster create lab").ok();
    market.run("ed", "deploy shop@1.1 --cluster lab --follow certified -y").ok();
    market.release("1.2");
    let flags = "--cluster edge --env-secret TOKEN=api/token --env-secret KEY=api/key --detach";
    market.vendor(&format!("run @/ticker-1 --name live {flags} --env PAUSE=@/pause"));
    let live = |market: &Market, who| market.run(who, "logs task/live").stdout;
    until("the task has printed", 60, || live(&market, "eve").contains("printed"));
    assert_eq!(live(&market, "eve"), "token ***\nkey: ***\nkey: ***\nprinted\n");
    assert!(live(&market, "mxcaller").contains(&format!("old-{SECRET}-tail")));
    steps.done("a viewer gets the live output of a task masked, and the role exec its exact bytes");

    let status = market.cluster.cli(&["control", "status", "-o", "json"]).json();
    let past = status["revision"].to_string().replace('"', "");
    market.vendor(&format!("secret set api token=new-{SECRET}-tail key=new-{SECRET}-key"));
    market.cluster.kill_agent(0);
    market.cluster.start_agent(0);
    until("the agent is back", 60, || live(&market, "eve").contains("printed"));
    let [admin, viewer, subscriber] = ["admin", "eve", "ed"].map(|name| market.reader(name));
    let resources = admin.resources();
    let kinds: BTreeSet<_> =
        resources.iter().filter_map(|resource| resource.split('/').nth(2)).collect();
    let missing: Vec<_> =
        ObjectKind::ALL.iter().filter(|kind| !kinds.contains(kind.plural())).collect();
    assert!(missing.is_empty(), "the tenants lack resources of the kinds {missing:?}");
    let records = market.vendor("audit --since 1h -o json");
    assert!(records.contains("secrets/api"), "{records}");
    assert_absent(&[("audit".to_owned(), records)], SECRET, true);
    let (answers, refused) = viewer.read_all(&resources, &past);
    assert!(refused.is_empty(), "crawl.rs knows no valid request for {refused:#?}");
    assert_answered(&answers, ["Objects/List", r#"("at", "#], "secrets/api");
    assert_answered(&answers, ["History/ListChanges", "acme"], "values.token");
    assert_absent(&answers, SECRET, true);
    steps.done(&format!(
        "after a rotation and a restart, {} answers show a viewer no secret",
        answers.len()
    ));

    fs::remove_file(market.cluster.root().join("pause")).unwrap();
    for flags in [" -f", ""] {
        let output = market.run("eve", &format!("logs task/live{flags}")).ok();
        assert!(output.contains("again ***") && !output.contains(SECRET), "{output}");
    }
    let events = market.run("eve", "get events --since 1h").ok();
    assert!(events.lines().all(|line| !line.starts_with("two")), "{events}");

    let (answers, _) = subscriber.read_all(&resources, &past);
    assert_answered(&answers, ["Audit/List", "east"], "deployments/shop");
    for shown in ["operator:ed", "changed from shop@1.1 to shop@1.2", r#""by":"system""#] {
        assert!(answers.iter().any(|(_, answer)| answer.contains(shown)), "{shown}");
    }
    assert_absent(&answers, SECRET, true);
    // The vendor's signed statement, which is in base64, names its signer on purpose.
    CALLERS.into_iter().for_each(|caller| assert_absent(&answers, caller, false));
    steps.done(&format!("{} answers show a subscriber neither secrets nor callers", answers.len()));

    market.cluster.cli(&["delete", "tenant", "west", "-y"]).ok();
    until("the deleted tenant's validator has no token", 60, || {
        !market.cluster.cli(&["token", "list"]).ok().contains("west-ci")
    });
}
