//! A chart of a classic repository, installed with a command line of Helm. Its volume claim outlives a stop and a deletion.

use super::{Kubernetes, Shop, Steps, output, run};
use std::fs;
use tests::until;

const VALUES: &str = "mode: 0755\nenabled: no\nbig: 20000000\nsite: ${cluster.name}\nhosts: [{name: a}, {name: b}]\n\
                      base: &base {x: '1'}\nown: {<<: *base, ratio: 1.50}\n";

pub(super) fn chart_with_data(shop: &Shop, north: &Kubernetes, steps: &mut Steps) {
    let folder = shop.cluster.root().join("repository");
    let path = |name: &str| folder.join(name).display().to_string();
    for version in ["1.0.0", "1.1.0"] {
        output(
            "helm",
            &[
                "package",
                concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/kubernetes/store"),
                "--version",
                version,
                "-d",
                &path(""),
            ],
        );
    }
    output("helm", &["repo", "index", &path("")]);
    for name in ["index.yaml", "store-1.0.0.tgz", "store-1.1.0.tgz"] {
        shop.repository.put(&format!("/{name}"), fs::read(path(name)).unwrap());
    }
    fs::write(path("values.yaml"), format!("{VALUES}large: {}\n", "x".repeat(200_000))).unwrap();
    fs::write(path("motd"), "two\nlines\n").unwrap();
    let line = format!(
        "db store --repo http://{} --version 1.0.0 -n store --create-namespace -f {} --set image={}/acme/page:1.0 \
         --set a=False,b-c=20000000,zip=007,hosts[1].port=80,list={{x,2}},removed=null --set labels.a\\.io/b=c\\,d \
         --set-string text=true --set-json j={{\"n\":1}},n=3 --set-file motd={}",
        shop.repository.address,
        path("values.yaml"),
        shop.address,
        path("motd")
    );
    let words: Vec<&str> = line.split(' ').collect();
    let deploy =
        [&["deploy", "--cluster", "north", "--namespace-label", "team=a", "--wait=5m"], &words[..]]
            .concat();
    run(&shop.cluster, &deploy).ok();
    let installed = north.ask("helm", &["get", "manifest", "db", "-n", "store"]);
    fs::write(
        path("values.yaml"),
        fs::read_to_string(path("values.yaml")).unwrap().replace("${cluster.name}", "north"),
    )
    .unwrap();
    let cache = ["template", "--repository-cache", &path("cache")];
    assert_eq!(installed.trim(), north.ask("helm", &[&cache, &words[..]].concat()).trim());
    assert!(north.ask("helm", &["list", "-n", "store"]).contains("store-1.0.0"));
    assert_eq!(north.field("namespace/store", ".metadata.labels.team"), "a");
    steps.done("a chart of a classic repository gets the objects of `helm template`, from the same command line");
    life_of_a_claim(shop, north, &deploy);
    steps.done("it restarts, stops and is deleted; its volume claim stays until --volumes");
}

fn life_of_a_claim(shop: &Shop, north: &Kubernetes, deploy: &[&str]) {
    let uids = |kind| {
        north.ask(
            "kubectl",
            &["get", kind, "-n", "store", "-o", "jsonpath={.items[*].metadata.uid}"],
        )
    };
    let (claim, pod) = (uids("pvc"), uids("pods"));
    run(&shop.cluster, &["restart", "db"]).ok();
    until("the pod is another", 60, || !uids("pods").contains(&pod));
    run(&shop.cluster, &["stop", "db"]).ok();
    until("the pod has ended", 60, || uids("pods").is_empty());
    run(&shop.cluster, &["start", "db"]).ok();
    run(&shop.cluster, &["status", "db", "--wait=5m"]).ok();
    assert_ne!(uids("pods"), "");
    let delete = |flags: &[&str]| {
        run(&shop.cluster, &[&["delete", "deployment", "db"], flags].concat()).ok();
        until("the deployment is gone", 60, || {
            run(&shop.cluster, &["get", "deployment", "db"]).code != 0
        });
    };
    delete(&[]);
    assert_eq!((uids("deployments"), uids("pvc")), (String::new(), claim.clone()));
    run(&shop.cluster, deploy).ok();
    assert_eq!(uids("pvc"), claim);
    delete(&["--volumes", "--yes"]);
    until("the claim is gone", 30, || uids("pvc").is_empty());
}
