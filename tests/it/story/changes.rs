//! Operators change a running fleet day by day. Each change touches what it names, can be seen before it is
//! made, and is rejected if somebody else was faster.

use super::{Steps, web::run};
use crate::acme;
use serde_json::Value;
use std::{fs, path::Path};
use tests::{Cluster, CommandOutput, until};

fn get(cluster: &Cluster, kind: &str, name: &str) -> Value {
    run(cluster, &["get", kind, name, "-o", "json"]).json()
}

fn apply(cluster: &Cluster, file: &str, text: &str, flags: &[&str]) -> CommandOutput {
    let path = cluster.root().join(file);
    fs::write(&path, text).unwrap();
    run(cluster, &[&["apply", "-f", path.to_str().unwrap()], flags].concat())
}

#[test]
#[expect(clippy::too_many_lines, reason = "one story, step by step")]
fn changes_touch_what_they_name() {
    let mut steps = Steps::begin("changes");
    let cluster = acme(1, 2);
    let image = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/ticker-wasm/image");
    let deploy = ["deploy", image.to_str().unwrap(), "--name", "shop"];
    let first = ["--cluster", "north", "--replicas", "2", "--env", "LEVEL=info", "--wait=5m"];
    run(&cluster, &[&deploy[..], &first[..], &["--env", "REGION=north"]].concat()).ok();
    let before = cluster.all_guard_pids();
    assert_eq!(before.iter().map(|jobs| jobs.len()).sum::<usize>(), 2, "{before:?}");
    steps.done("two hosts run two copies");

    let members = get(&cluster, "cluster", "north")["spec"]["members"].clone();
    run(&cluster, &["cluster", "create", "north", "--label", "color=blue"]).ok();
    run(&cluster, &["cluster", "label", "north", "stage=live"]).ok();
    run(&cluster, &["cluster", "label", "north", "color-"]).ok();
    run(&cluster, &["host", "label", "h1", "rack=7"]).ok();
    run(&cluster, &["host", "register", "h1", "--site", "store-4"]).ok();
    let north = get(&cluster, "cluster", "north");
    assert_eq!(north["spec"]["members"], members);
    assert_eq!(north["meta"]["labels"], serde_json::json!({ "stage": "live" }));
    let host = get(&cluster, "host", "h1");
    assert_eq!((&host["meta"]["labels"]["rack"], &host["site"]), (&"7".into(), &"store-4".into()));
    assert_eq!(cluster.all_guard_pids(), before, "no job was touched");
    steps.done("labels and a site are set, and every job runs on");

    let ann = run(&cluster, &["get", "deployment", "shop", "-o", "yaml"]).ok();
    let bob = ann.replace("REGION: north", "REGION: south");
    let ann = ann.replace("LEVEL: info", "LEVEL: debug");
    let plan = apply(&cluster, "ann.yaml", &ann, &["--dry-run"]).ok();
    assert!(plan.contains("env.LEVEL: \"info\" -> \"debug\""), "{plan}");
    assert!(plan.contains("jobs: 2 restart; on 1 cluster: north"), "{plan}");
    assert_eq!(cluster.all_guard_pids(), before, "a trial changes nothing");
    steps.done("a trial shows the changed field and the two jobs that restart");

    apply(&cluster, "ann.yaml", &ann, &[]).ok();
    let late = apply(&cluster, "bob.yaml", &bob, &[]);
    assert!(late.code == 1 && late.stderr.contains("CONFLICT"), "{late:?}");
    let env = |cluster: &Cluster| {
        let deployment = get(cluster, "deployment", "shop");
        let overrides = deployment["spec"]["overrides"].as_object().unwrap();
        overrides.values().next().unwrap()["env"].clone()
    };
    assert_eq!(env(&cluster), serde_json::json!({ "LEVEL": "debug", "REGION": "north" }));
    steps.done("of two people who edit one deployment, the second is told");

    // An old manifest, without a revision, that names one variable.
    let application = get(&cluster, "deployment", "shop")["spec"]["overrides"].clone();
    let application = application.as_object().unwrap().keys().next().unwrap().clone();
    let old = |variable: &str| {
        let spec = get(&cluster, "deployment", "shop")["spec"].clone();
        format!(
            "apiVersion: muster/v1\nkind: Deployment\nmetadata: {{name: shop, tenant: acme}}\n\
             spec:\n  package: {}\n  version: {}\n  targets: {{clusters: [north]}}\n  \
             overrides: {{{application}: {{env: {{{variable}}}}}}}\n",
            spec["package"], spec["version"]
        )
    };
    apply(&cluster, "old.yaml", &old("EXTRA: a"), &[]).ok();
    let all = serde_json::json!({ "EXTRA": "a", "LEVEL": "debug", "REGION": "north" });
    assert_eq!(env(&cluster), all);
    apply(&cluster, "old.yaml", &old("REGION: west"), &[]).ok();
    assert_eq!(env(&cluster), serde_json::json!({ "LEVEL": "debug", "REGION": "west" }));
    steps.done("an old manifest changes what it names, and takes back what only it had named");

    let shown =
        run(&cluster, &["cluster", "remove-host", "north", "h1", "--dry-run", "-o", "json"]);
    let shown = shown.json();
    let revision = shown["revision"].as_u64().unwrap().to_string();
    run(&cluster, &["cluster", "label", "north", "stage=test"]).ok();
    let flags = ["--at-revision", revision.as_str()];
    let outdated = apply(&cluster, "old.yaml", &old("REGION: east"), &flags);
    assert!(outdated.stderr.contains("cluster north was changed"), "{outdated:?}");
    steps.done("what was shown is not carried out after its cluster changed");

    let text = old("REGION: east").replace("{clusters: [north]}", "{selector: {stage: tets}}");
    let lost = apply(&cluster, "lost.yaml", &text.replace("name: shop", "name: lost"), &[]);
    assert!(lost.stderr.contains("no cluster has stage=tets; stage=test matches 1"), "{lost:?}");
    run(&cluster, &["cluster", "remove-host", "north", "h1"]).ok();
    until("all jobs are on the other host", 60, || {
        let guards = cluster.all_guard_pids();
        guards[0].is_empty() && guards[1].len() == 2
    });
    run(&cluster, &["cluster", "add-host", "north", "h1"]).ok();
    assert_eq!(get(&cluster, "cluster", "north")["spec"]["members"].as_array().unwrap().len(), 2);
    steps.done("a host leaves the cluster, its job moves, and it comes back");
}
