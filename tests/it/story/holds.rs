//! The update of a till in a Compose project waits for the end of a sale, and then for a person.

use super::{
    Steps, browser,
    containers::{Registry, layout},
    require_containers, tenant,
    web::{add_host, endpoints, fetch, run},
};
use std::{fs, os::unix::fs::PermissionsExt, time::Duration};
use tests::{Cluster, CommandOutput, until};
use tokio::time::Instant;

/// A sale exists only in its container, so a restart loses it.
const SCRIPTS: [(&str, &str); 4] = [
    ("version", r"printf '\r\n%s' $VERSION"),
    ("open", r": >/tmp/sale; printf '\r\nopen'"),
    ("pay", r"/busybox rm /tmp/sale && printf '\r\npaid in %s' $VERSION"),
    ("idle", r"[ -e /tmp/sale ] && printf 'Status: 409 Conflict\r\n'; printf '\r\n'"),
];

const PROJECT: &str = "name: shop
services:
  till:
    image: busybox:1
    entrypoint: [/busybox, httpd, -f, -p, '8080', -h, /till]
    init: true
    environment: {VERSION: '$VERSION'}
    ports: ['8080']
    tmpfs: [/tmp]
    volumes: ['./till:/till:ro']
    x-muster:
      idleProbe: {httpGet: {path: /cgi-bin/idle, port: 8080}, periodSeconds: 1}
      maxDefer: $MAX_DEFER
";

struct Shop {
    cluster: Cluster,
    steps: Steps,
}

impl Shop {
    /// Version 1 runs on two sites, with a deadline of 30 s.
    fn open() -> Option<Self> {
        let is_root = nix::unistd::getuid().is_root();
        if !prerequisites::require_programs(&["skopeo", "busybox"])
            || !prerequisites::require(is_root, "run as root")
        {
            return None;
        }
        let mut shop = Self { cluster: tenant(1), steps: Steps::begin("holds") };
        for site in ["north", "south"] {
            add_host(&mut shop.cluster, site);
            run(&shop.cluster, &["cluster", "create", site, "--members", site]).ok();
        }
        let (cluster, root) = (&shop.cluster, shop.cluster.root());
        require_containers(cluster, "north").then_some(())?;
        Registry::of(cluster).push(cluster, &layout(root, "1", true), "acme/busybox:1");
        fs::create_dir_all(root.join("project/till/cgi-bin")).unwrap();
        for (name, text) in SCRIPTS {
            let file = root.join("project/till/cgi-bin").join(name);
            fs::write(&file, format!("#!/busybox sh\n{text}\n")).unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(root.join("project/compose.yaml"), PROJECT).unwrap();
        shop.deploy(1, "10m", &["--cluster", "north", "--cluster", "south"]).ok();
        let mut manifest =
            run(cluster, &["get", "deployment/shop", "--export", "-o", "json"]).json();
        manifest["spec"]["strategy"]["progressDeadline"] = "30s".into();
        fs::write(root.join("shop.json"), manifest.to_string()).unwrap();
        run(cluster, &["apply", "-f", root.join("shop.json").to_str().unwrap(), "--wait"]).ok();
        shop.steps.done("the till runs on two sites");
        Some(shop)
    }

    fn deploy(&self, version: u32, max_defer: &str, flags: &[&str]) -> CommandOutput {
        let folder = self.cluster.root().join("project");
        fs::write(folder.join(".env"), format!("VERSION={version}\nMAX_DEFER={max_defer}\n"))
            .unwrap();
        let file = folder.join("compose.yaml");
        run(&self.cluster, &[&["deploy", file.to_str().unwrap()], flags].concat())
    }

    /// The answers of both tills.
    fn ask(&self, script: &str) -> Vec<String> {
        let answer =
            |(_, address): (String, String)| fetch(&address, &format!("/cgi-bin/{script}"));
        endpoints(&self.cluster).into_iter().filter_map(answer).map(|(_, text)| text).collect()
    }

    /// Version 2 reaches `south` after a sale that lasts at least this long, and then waits for approval.
    fn update_canary(&mut self, sale: Duration) {
        assert_eq!(self.ask("open"), ["open"; 2]);
        let began = Instant::now();
        self.deploy(2, "10m", &["--canary", "south"]).ok();
        until("the status names the till", 180, || {
            let status = run(&self.cluster, &["status", "shop"]).ok();
            status.contains("application till is busy, and gets at most") && began.elapsed() > sale
        });
        assert_eq!(self.ask("pay"), ["paid in 1"; 2]);
        self.steps.done("the update has waited for the sale");

        let waited = self.deploy(2, "10m", &["--canary", "south", "--wait"]);
        assert!(waited.stderr.contains("muster rollout promote shop"), "{waited:?}");
        waited.ok();
        assert_eq!(self.ask("version"), ["1", "2"]);
        assert_eq!(run(&self.cluster, &["status", "shop", "--wait"]).code, 4);
        self.steps.done("it runs on the canary, and waits for approval");
    }
}

#[test]
fn update_waits_for_a_sale_and_for_its_promotion() {
    let Some(mut shop) = Shop::open() else { return };
    shop.update_canary(Duration::ZERO);
    let promote = |flag| run(&shop.cluster, &["rollout", "promote", "shop", flag]);
    assert!(promote("--generation=1").stderr.contains("OTHER_GENERATION"));
    promote("--wait").ok();
    assert_eq!(shop.ask("version"), ["2"; 2]);
}

#[test]
fn sale_of_70_seconds_survives_a_deadline_of_30() {
    let Some(mut shop) = browser::require(&[]).then(Shop::open).flatten() else { return };
    shop.update_canary(Duration::from_secs(70));
    CommandOutput::of(&browser::script(&shop.cluster, "promote.py").output().unwrap()).ok();
    assert_eq!(shop.ask("version"), ["2"; 2]);
    shop.steps.done("it is promoted in the console");

    assert_eq!(shop.ask("open"), ["open"; 2]);
    shop.deploy(3, "5s", &["--wait"]).ok();
    assert_eq!(shop.ask("version"), ["3"; 2]);
    let events = run(&shop.cluster, &["describe", "job", "shop/north/till/0"]).ok();
    assert!(events.contains("still busy at the end of its maxDefer"), "{events}");
    shop.steps.done("a sale that never ends holds an update only until maxDefer");

    shop.deploy(4, "10m", &["--wait"]).ok();
    assert_eq!(shop.ask("open"), ["open"; 2]);
    run(&shop.cluster, &["rollback", "shop", "--wait=2m"]).ok();
    assert_eq!(shop.ask("version"), ["3"; 2]);
    shop.steps.done("a rollback waits for no sale");
}
