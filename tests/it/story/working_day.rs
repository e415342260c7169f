//! A day with a web server on the sites of a shop: deployed by label, configured, updated, broken, repaired,
//! scaled, and moved from host to host.
//!
//! `SITES` sets the number of sites. With 50 it shows how many of them a bad release touches.

use super::{
    Steps, tenant,
    web::{add_host, answers, endpoints, fetch, image, pids, run},
};
use serde_json::json;
use std::{fs, path::Path};
use tests::{until, until_some};

#[test]
#[expect(clippy::too_many_lines, reason = "one story, step by step")]
fn a_working_day() {
    let sites: usize = std::env::var("SITES").map_or(3, |text| text.parse().unwrap());
    let mut steps = Steps::begin("working_day");
    let mut cluster = tenant(1);
    for site in 1..=sites {
        let (host, name) = (format!("h{site}"), format!("store-{site}"));
        add_host(&mut cluster, &host);
        let labels = ["--label", "sells=food", "--members", &host];
        run(&cluster, &[&["cluster", "create", &name], &labels[..]].concat()).ok();
    }
    steps.done(&format!("{sites} sites with one host each"));

    let first = image(&cluster, "1.0.0", json!({}));
    let first = first.to_str().unwrap();
    let settings =
        ["--env", "ADDRESS=127.0.0.1", "--env", "GREETING=${cluster.name} on ${host.name}"];
    let wanted = [&["deploy", first, "--name", "shop", "--selector", "sells=food"], &settings[..]];
    run(&cluster, &[&wanted.concat()[..], &["--wait=5m"]].concat()).ok();
    steps.done("a web server is packaged and runs on all sites with a label");

    let greetings = answers(&cluster);
    assert_eq!(greetings.len(), sites, "{greetings:?}");
    assert!(greetings.contains(&"store-1 on h1 1.0.0".to_owned()), "{greetings:?}");
    steps.done("each site answers at the address that `get endpoints` shows, with its own name");

    let before = pids(&cluster);
    let shown = run(&cluster, &["get", "deployment", "shop", "-o", "json"]).json();
    let manifest = json!({
        "apiVersion": "muster/v1", "kind": "Deployment", "metadata": { "name": "shop" },
        "spec": {
            "package": shown["spec"]["package"], "version": shown["spec"]["version"],
            "targets": { "selector": { "sells": "food" } },
            "onClusters": [{
                "targets": { "clusters": ["store-2"] },
                "overrides": { "web": { "env": { "GREETING": "welcome" } } },
            }],
        },
    });
    let file = cluster.root().join("store-2.yaml");
    fs::write(&file, manifest.to_string()).unwrap();
    run(&cluster, &["apply", "-f", file.to_str().unwrap()]).ok();
    run(&cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    until("the site has its own greeting", 30, || {
        answers(&cluster).contains(&"welcome 1.0.0".into())
    });
    let after = pids(&cluster);
    assert_eq!((&before[0], &before[2..]), (&after[0], &after[2..]), "other sites are not touched");
    steps.done("one site gets a greeting of its own, and no other job restarts");

    let second = image(&cluster, "1.1.0", json!({}));
    let deploy = |image: &Path, flags: &[&str]| {
        run(&cluster, &[&["deploy", image.to_str().unwrap(), "--name", "shop"], flags].concat())
    };
    let plan = deploy(&second, &["--wait=5m"]).ok();
    assert!(plan.contains("RUNNING"), "{plan}");
    assert!(
        answers(&cluster).iter().all(|body| body.ends_with(" 1.1.0")),
        "{:?}",
        answers(&cluster)
    );
    steps.done("an update goes to one site first, then to the others");

    let (_, address) = endpoints(&cluster)[0].clone();
    fetch(&address, "/exit");
    until("the site answers again", 30, || {
        fetch(&address, "/health").is_some_and(|(status, _)| status == 200)
    });
    steps.done("a crashed server is restarted");

    assert_eq!(fetch(&address, "/fail").unwrap().0, 500);
    until("the site is healthy again", 30, || {
        fetch(&address, "/health").is_some_and(|(status, _)| status == 200)
    });
    steps.done("a server that answers 500 is restarted");

    let before = pids(&cluster);
    let broken = image(&cluster, "2.0.0", json!({ "BROKEN": "yes" }));
    let failed = deploy(&broken, &["--wait=5m"]);
    assert_eq!(failed.code, 4, "{failed:?}");
    // The wait ends with the job's failure, which the rollout may not have seen yet.
    until("the update is held", 30, || {
        run(&cluster, &["rollout", "status", "shop"]).stdout.contains("is held")
    });
    until("all sites have the version before", 30, || {
        answers(&cluster).iter().all(|body| body.ends_with(" 1.1.0"))
    });
    let after = pids(&cluster);
    let touched = before.iter().zip(&after).filter(|(before, after)| before != after).count();
    assert_eq!(touched, 1, "{before:?} {after:?}");
    let status = run(&cluster, &["rollout", "status", "shop"]).ok();
    println!("{status}");
    assert!(status.contains("is held, and was rolled back to generation 3"), "{status}");
    run(&cluster, &["restart", "shop", "--cluster", "store-1", "--wait=5m"]).ok();
    assert_ne!(pids(&cluster), after);
    assert!(
        answers(&cluster).iter().all(|body| body.ends_with(" 1.1.0")),
        "the held update stays away"
    );
    steps.done(&format!(
        "a bad release touches {touched} of {sites} sites, which returns by itself"
    ));

    run(&cluster, &["rollback", "shop", "--to", "1"]).ok();
    run(&cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    let greetings = answers(&cluster);
    assert!(
        greetings.iter().all(|body| body.ends_with(" 1.0.0") && body.starts_with("store-")),
        "{greetings:?}"
    );
    steps.done("a rollback brings the first version everywhere");

    run(&cluster, &["scale", "shop", "2"]).ok();
    run(&cluster, &["status", "shop", "--wait=5m"]).ok();
    assert_eq!(answers(&cluster).iter().filter(|body| body.ends_with("1.0.0")).count(), 2 * sites);
    steps.done("each site has two copies");

    let spare = format!("h{}", sites + 1);
    add_host(&mut cluster, &spare);
    run(&cluster, &["cluster", "add-host", "store-1", &spare]).ok();
    run(&cluster, &["drain", "h1", "--wait=5m"]).ok();
    run(&cluster, &["status", "shop", "--wait=5m"]).ok();
    let moved = format!("store-1 on {spare} 1.0.0");
    assert_eq!(answers(&cluster).iter().filter(|body| **body == moved).count(), 2);
    steps.done("a new host takes over from a drained one");

    run(&cluster, &["uncordon", "h1"]).ok();
    let lost = cluster.agents.len() - 1;
    cluster.lose_host(lost);
    let back = until_some("both copies run on the other host", 90, || {
        let answers = answers(&cluster);
        let back = answers.iter().filter(|body| *body == "store-1 on h1 1.0.0").count();
        (back == 2).then_some(back)
    });
    steps.done(&format!("a host is lost, and {back} copies run on another one"));

    let before = pids(&cluster);
    run(&cluster, &["restart", "shop"]).ok();
    run(&cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    assert!(before.iter().zip(pids(&cluster)).take(sites).all(|(before, after)| *before != after));
    run(&cluster, &["stop", "shop"]).ok();
    until("no server runs", 30, || answers(&cluster).iter().all(String::is_empty));
    run(&cluster, &["start", "shop"]).ok();
    run(&cluster, &["status", "shop", "--wait=5m"]).ok();
    assert_eq!(answers(&cluster).iter().filter(|body| body.ends_with("1.0.0")).count(), 2 * sites);
    steps.done("all servers restart, stop and start again");
}
