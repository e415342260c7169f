//! Known passwords enter by every way in, and jobs print them. A viewer then makes every call that the table of methods allows.

use super::busybox::Site;
use crate::story::{
    Steps,
    readers::{assert_absent, assert_answered, crawl::Reader},
    web::run,
};
use std::fs;
use tests::{Cluster, until};

/// Part of each long value, and a short password.
const SECRET: &str = "mxsecret";
const SHORT: &str = "mx7pw";

/// Makes a program that prints all that it has got, and each argument by itself.
const TELL: &str = r#"cat >bin/tell <<'END'
#!/bin/sh
for word in "$@"; do echo "${word#*=}"; done
env
for file in /conf/* /run/secrets/* /shipped/*; do [ -f "$file" ] && cat "$file" && echo; done
[ ! -f /shipped/app.ini ] || echo "alone $(sed -n s/^password=//p /shipped/app.ini)"
printf 'halves %.4s' "$B"; sleep 1; echo "${B#????}"
echo "printed for $LOGIN"
[ -z "$FAIL" ] || exit 1
trap exit TERM
sleep 600 &
wait
END
chmod +x bin/tell"#;

const COMPOSE: &str = r#"
services:
  app:
    image: box:1
    entrypoint: [tell, "--token=${ENTRY_TOKEN}"]
    command: [--requirepass, "${COMMAND_PASSWORD}"]
    healthcheck: {test: [CMD, "false", --password, "${PROBE_PASSWORD}"], interval: 1s}
    environment: {DB_PASSWORD: mxsecret-literal, BROKER: "${BROKER}"}
    env_file: [app.env]
    secrets: [given]
    configs: [{source: settings, target: /conf/settings}]
    volumes: ["./tls.key:/conf/tls.key:ro"]
    stop_grace_period: 1s
secrets:
  given: {file: given.txt}
configs:
  settings: {content: "password=${CONFIG_PASSWORD}"}
"#;

const MANIFESTS: &str = "
apiVersion: muster/v1
kind: Package
metadata: {name: written}
spec:
  version: '${content.version}'
  applications:
  - {name: app, version: '1', driver: container, numPartitions: 1, image: 'box:1',
     args: [tell, --requirepass, mxsecret-argument], env: {DB_PASSWORD: mxsecret-package},
     files: {/conf/inline: 'password=mxsecret-inline'},
     volumes: [{path: /shipped, content: ./shop/shipped, readOnly: true}]}
  profiles:
  - name: usual
    overrides: {app: {env: {PROFILE_PASSWORD: mxsecret-profile}}}
    parameters: [{name: FIRST_TOKEN, default: mxsecret-default}, {name: SECOND_TOKEN}]
---
apiVersion: muster/v1
kind: Package
metadata: {name: charted}
spec:
  version: '1'
  applications:
  - {name: app, version: '1', driver: helm, numPartitions: 1, image: ./shop/chart,
     values: {auth: {password: mxsecret-value}, env: [{name: DB_PASSWORD, value: mxsecret-item}]}}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: written}
spec:
  package: written
  version: '${content.version}'
  targets: {clusters: [north]}
  parameters: {SECOND_TOKEN: mxsecret-parameter}
  overrides: {app: {env: {API_TOKEN: mxsecret-override}, files: {/conf/added: 'token: mxsecret-added'}}}
";

const FILES: [(&str, &str); 9] = [
    ("shipped/app.ini", "listen=everywhere\npassword=mxsecret-shipped\n"),
    (
        "shipped/id.pem",
        "-----BEGIN PRIVATE KEY-----\nmxsecretOfContent\n-----END PRIVATE KEY-----\n",
    ),
    ("chart/Chart.yaml", "apiVersion: v2\nname: chart\nversion: 1.0.0\n"),
    ("chart/templates/map.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n"),
    ("compose.yaml", COMPOSE),
    (
        ".env",
        "ENTRY_TOKEN=mxsecret-entry\nCOMMAND_PASSWORD=mxsecret-command\nPROBE_PASSWORD=mxsecret-probe\n\
         CONFIG_PASSWORD=mxsecret-config\nBROKER=amqp://shop:mxsecret-address@broker/\n",
    ),
    ("app.env", "API_TOKEN=mxsecret-file\n"),
    ("given.txt", "mxsecret-given\nmxsecret-second\n"),
    ("tls.key", "-----BEGIN PRIVATE KEY-----\nmxsecretKeyLine\n-----END PRIVATE KEY-----\n"),
];

/// Waits until the exact output of a deployment or a task has the secrets with these ends.
fn await_printed(cluster: &Cluster, name: &str, ends: &[&str]) {
    until(&format!("{name} has printed {ends:?}"), 60, || {
        let log = run(cluster, &["logs", name]).stdout;
        log.contains("printed") && ends.iter().all(|end| log.contains(&format!("{SECRET}{end}")))
    });
}

fn plant(cluster: &Cluster) {
    let project = cluster.root().join("shop");
    for (name, text) in FILES {
        fs::create_dir_all(project.join(name).parent().unwrap()).unwrap();
        fs::write(project.join(name), text).unwrap();
    }
    let admin = |line: &str| run(cluster, &Vec::from_iter(line.split(' '))).ok();
    admin(&format!("secret set db user=shop password={SHORT} word={SECRET}-old"));
    admin(&format!("deploy {}/compose.yaml --cluster north -y", project.display()));
    let stored = "--cluster north --env-secret LOGIN=db/user --env-secret A=db/password --env-secret B=db/word";
    let flags = format!("-e DB_PASSWORD={SECRET}-flag -e URL=pg://shop:{SECRET}-url@db");
    admin(&format!(
        "deploy box:1 --name plain {stored} {flags} -y -- tell --password {SECRET}-word"
    ));
    admin(&format!("deploy box:1 --name crash {stored} -e FAIL=1 -y -- tell"));
    admin(&format!("run box:1 --name once {stored} --detach -- tell"));
    let manifests = cluster.root().join("written.yaml");
    fs::write(&manifests, MANIFESTS).unwrap();
    admin(&format!("apply -f {} -y", manifests.display()));
    await_printed(
        cluster,
        "written",
        &[
            "-package",
            "-argument",
            "-override",
            "-inline",
            "-added",
            "-profile",
            "-default",
            "-parameter",
            "-shipped",
            "OfContent",
        ],
    );
    let ends =
        ["-entry", "-command", "-literal", "-address", "-file", "-second", "-config", "KeyLine"];
    await_printed(cluster, "shop", &ends);
    await_printed(cluster, "plain", &["-old", "-flag", "-url", "-word"]);
    await_printed(cluster, "task/once", &["-old"]);
    let argument = format!("--password={SECRET}-exec");
    until("a command runs", 60, || {
        run(cluster, &["exec", "plain", "--", "echo", &argument]).code == 0
    });
    until("the crash is reported", 60, || {
        run(cluster, &["logs", "crash", "--previous"]).stdout.contains("printed")
    });
    // The logs keep the old value.
    admin(&format!("secret set db word={SECRET}-new --now"));
    await_printed(cluster, "plain", &["-old", "-new"]);
    fs::write(project.join("shipped/app.ini"), "listen=everywhere\npassword=mxsecret-reshipped\n")
        .unwrap();
    admin(&format!("apply -f {} -y", manifests.display()));
    await_printed(cluster, "written", &["-shipped", "-reshipped"]);
}

#[test]
fn viewer_finds_no_planted_secret() {
    let Some(mut site) = Site::start() else { return };
    let mut steps = Steps::begin("planted");
    site.push("box", "", &[TELL]);
    let cluster = &mut site.cluster;
    plant(cluster);
    cluster.kill_agent(0);
    cluster.start_agent(0);
    await_printed(cluster, "plain", &["-old", "-new"]);
    steps.done("jobs have printed the secrets, also across a rotation and a restart of the agent");

    cluster.cli(&["role", "bind", "eve", "viewer", "--tenant", "acme"]).ok();
    let (url, authority) =
        (format!("https://{}", cluster.web_addr(0)), cluster.nodes[0].folder.join("admin/ca.pem"));
    let [admin, viewer] = ["admin", "eve"].map(|name| {
        Reader::new(&url, &authority, cluster.token(&["--kind", "api", "--name", name]))
    });
    let resources = admin.resources();
    let (mut answers, _) = viewer.read_all(&resources, "1");
    answers.extend(viewer.pull_all(&resources));
    assert_answered(&admin.pull_all(&resources), ["volume-content", "blobs"], "mxsecret-shipped");
    assert_answered(&answers, ["volume-content", "blobs"], "DENIED");
    assert_answered(&answers, ["Logs/ReadLines", "acme"], "printed for shop");
    assert_answered(&answers, ["Logs/ListLastLines", "acme"], "B=***");
    assert_answered(&answers, ["Events/List", "acme"], "command run on h1: echo");
    assert_answered(&answers, ["Logs/ReadLines", "acme"], "halves ***\"");
    assert_answered(&answers, ["Logs/ReadLines", "acme"], "listen=everywhere");
    assert_answered(&answers, ["Logs/ReadLines", "acme"], "alone ***\"");
    assert_absent(&answers, SECRET, true);
    assert_absent(&answers, SHORT, false);
    let finds = |reader: &Reader, text: &str| reader.search(text).contains("\"job\"");
    assert!(finds(&admin, SECRET) && finds(&admin, "A=mx") && finds(&viewer, "A=***"));
    assert!(!finds(&viewer, SECRET) && !finds(&viewer, "A=mx"));
    steps.done(&format!("{} answers and the searches show a viewer no secret", answers.len()));
}
