//! A product on its way from its vendor's build through two customers' CIs to production, while control nodes and
//! runners are killed.

use super::{
    Steps,
    containers::{Registry, layout, output},
    developer::manifest,
    web::fetch,
};
use crate::BINARY;
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{Cluster, ClusterSettings, CommandOutput, Process, until};

/// Tests the image itself: it has to have a health page. It waits while the file `$1` exists.
const TEST: &str = r#"
echo "testing $MUSTER_VERSION with token [$MUSTER_API_TOKEN]"
echo $$ >"$1.pid"
while [ -e "$1" ]; do sleep 0.1; done
if find "$MUSTER_ARTIFACTS" -type f -exec tar -tf {} \; 2>/dev/null | grep -q www/health; then result=; else result='<failure message="404"/>'; fi
echo "<testsuite name='web'><testcase name='index'/><testcase name='health'>$result</testcase></testsuite>" >"$MUSTER_RESULTS/web.xml"
echo done
[ -z "$result" ]
"#;

/// The port of the first production cluster's server.
const PORT: u16 = 23_300;

struct Market {
    cluster: Cluster,
    registry: Registry,
}

fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/validator").join(name)
}

impl Market {
    /// The vendor acme and the customers east and west, each with a validator. East has two hosts.
    fn start() -> Self {
        let mut cluster = Cluster::start(BINARY, ClusterSettings::steady(3));
        for tenant in ["acme", "east", "west"] {
            cluster.cli(&["tenant", "create", tenant]).ok();
        }
        cluster.add_agent("east", "h0", &[]);
        cluster.add_agent("east", "h1", &[]);
        let market = Self { registry: Registry::of(&cluster), cluster };
        market.run("acme product create shop --subscribers east,west").ok();
        market.run("acme validator create ci --product shop").ok();
        for tenant in ["east", "west"] {
            market.run(&format!("{tenant} product subscribe acme/shop")).ok();
            market.run(&format!("{tenant} validator create ci --product shop")).ok();
        }
        for at in 0..2 {
            let flags =
                format!("--environment production --label shop=yes --label port={}", PORT + at);
            market.run(&format!("east cluster create store-{at} --members h{at} {flags}")).ok();
        }
        market
    }

    /// Runs the CLI. The line begins with the tenant.
    fn run(&self, line: &str) -> CommandOutput {
        self.cluster.cli(&["-t"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    }

    fn until_shown(&self, line: &str, text: &str) {
        until(&format!("`{line}` shows {text}"), 90, || self.run(line).stdout.contains(text));
    }

    fn rejected(&self, line: &str, text: &str) {
        let answer = self.run(line);
        assert!(
            answer.code == 1 && answer.stderr.contains(text),
            "{line}: {}{}",
            answer.stdout,
            answer.stderr
        );
    }

    fn url(&self, node: usize) -> String {
        let addresses = fs::read(self.cluster.nodes[node].folder.join("addr.json")).unwrap();
        format!(
            "https://{}",
            serde_json::from_slice::<Value>(&addresses).unwrap()["web"].as_str().unwrap()
        )
    }

    fn authority(&self) -> String {
        self.registry.certificates.join("ca.crt").display().to_string()
    }

    fn pause_file(&self, tenant: &str) -> PathBuf {
        self.cluster.root().join(format!("pause-{tenant}"))
    }

    /// Completes the command of a tenant's validator, which gets a new token and no login.
    fn validator<'a>(&self, command: &'a mut Command, tenant: &str) -> &'a mut Command {
        let token = self.run(&format!("{tenant} validator token ci")).ok();
        command.args(["sh", "-c", TEST, "test"]).arg(self.pause_file(tenant));
        command.env("MUSTER_API_TOKEN", token.trim()).env("MUSTER_TENANT", tenant);
        command.env("MUSTER_CA_FILE", self.authority()).env("TMPDIR", self.cluster.root())
    }

    /// A runner that speaks to the leader first.
    fn runner(&self, tenant: &str) -> Process {
        let leader = self.cluster.leader();
        let urls = [0, 1, 2].map(|at| self.url((leader + at) % 3)).join(",");
        let mut command = Command::new(BINARY);
        command.args([
            "validator",
            "run",
            "--product",
            "shop",
            "--lease",
            "15s",
            "--url",
            &urls,
            "--",
        ]);
        Process::start(
            tenant,
            self.validator(&mut command, tenant),
            &self.cluster.root().join(format!("{tenant}.log")),
        )
    }

    fn submit(&self, version: &str, is_healthy: bool) {
        let image = layout(self.cluster.root(), version, is_healthy);
        self.registry.push(&self.cluster, &image, &format!("acme/web:{version}"));
        if version != "1.0" {
            self.run(&format!("acme release submit shop@{version} --image web:{version}")).ok();
            return;
        }
        // The server takes its port from a label, so it needs the host's network. Later versions keep that.
        let application = json!({
            "name": "web", "version": version, "driver": "container", "image": "web:1.0", "numPartitions": 1, "network": "host",
        });
        let spec = json!({ "version": version, "applications": [application] });
        let file = self.cluster.root().join("shop.yaml");
        fs::write(&file, manifest("Package", "shop", &spec)).unwrap();
        self.run(&format!("acme apply -f {}", file.display())).ok();
        self.run("acme release submit shop@1.0").ok();
    }

    /// Fetches the vendor's statement as a referrer of the image, and verifies it without muster.
    fn statement(&self) -> Value {
        let get = |kind: &str, digest: &Value| -> Value {
            let url = format!(
                "{}/v2/acme/web/{kind}/{}",
                self.url(self.cluster.leader()),
                digest.as_str().unwrap()
            );
            serde_json::from_str(&output(
                "curl",
                &["-fsS", "--cacert", &self.authority(), "-u", &self.registry.login, &url],
            ))
            .unwrap()
        };
        let image = &self.run("acme release show shop@1.1 -o json").json()["images"][0];
        let manifest = get("manifests", &get("referrers", image)["manifests"][0]["digest"]);
        let mut envelope = get("blobs", &manifest["layers"][0]["digest"]);
        let verify = |envelope: &Value| {
            let file = self.cluster.root().join("statement.json");
            fs::write(&file, envelope.to_string()).unwrap();
            CommandOutput::of(
                &Command::new(example("verify.sh"))
                    .arg(self.authority())
                    .arg(file)
                    .output()
                    .unwrap(),
            )
        };
        let mut statement = verify(&envelope).json();
        assert_eq!(statement["subject"][0]["digest"]["sha256"], image.as_str().unwrap()[7..]);
        envelope["payload"] = "e30=".into();
        assert_ne!(verify(&envelope).code, 0, "another payload");
        statement["predicate"].take()
    }
}

const DEPLOY: &str = "east deploy shop@1.1 --selector shop=yes --env PORT=${cluster.labels.port}";

#[test]
fn only_a_certified_version_reaches_production() {
    if !prerequisites::require_programs(&["skopeo", "busybox", "curl", "jq", "openssl"]) {
        return;
    }
    let mut steps = Steps::begin("release");
    let mut market = Market::start();
    fs::write(market.pause_file("east"), "").unwrap();
    let (_vendor, mut east) = (market.runner("acme"), market.runner("east"));
    steps.done("three control nodes, a vendor, two customers, two production clusters");

    market.submit("1.0", false);
    market.until_shown("acme release list", "FAILED");
    market.until_shown("acme release results shop@1.0", "1 passed, 1 failed");
    market.rejected("acme release certify shop@1.0 --reason x", "acme/ci (failure)");
    assert_eq!(market.run("east get packages -o name").ok(), "");
    steps.done(
        "the vendor pushes and submits 1.0; its CI fails by one test, and no customer gets it",
    );

    market.submit("1.1", true);
    market.until_shown("east release logs shop@1.1", "testing 1.1 with token []");
    market.until_shown("acme release results shop@1.1 --validator ci", "2 passed, 1 recovered");
    steps.done("1.1 passes; east's runner gets it by stream, and its log arrives while it runs");

    let mut curl = Command::new(example("curl.sh"));
    curl.arg("shop").env("MUSTER_URL", market.url(1));
    assert_eq!(
        CommandOutput::of(&market.validator(&mut curl, "west").output().unwrap()).ok(),
        "shop@1.1: success\n"
    );
    steps.done("west tests it meanwhile, with curl");

    market
        .rejected(DEPLOY, "is not certified by acme and by east; not passed by east/ci (running)");
    steps.done("a deploy to production is refused with the missing certificates and verdict");

    let command = fs::read_to_string(market.pause_file("east").with_extension("pid")).unwrap();
    east.kill();
    until("its command ends", 10, || {
        fs::read_link(format!("/proc/{}/exe", command.trim())).is_err()
    });
    let _east = market.runner("east");
    market.until_shown("east release logs shop@1.1 --run 2", "testing");
    steps.done("east's runner is killed, and another takes the version when the lease ends");

    let leader = market.cluster.leader();
    market.cluster.kill_node(leader);
    fs::remove_file(market.pause_file("east")).unwrap();
    market.until_shown("acme release list", "VALIDATED");
    market.cluster.restart_node(leader);
    let shown = market.run("acme release show shop@1.1").ok();
    for verdict in ["acme/ci: success", "east/ci: expired", "east/ci: success", "west/ci: success"]
    {
        assert_eq!(shown.matches(verdict).count(), 1, "{verdict} in {shown}");
    }
    let log = market.run("acme release logs shop@1.1 --validator east/ci").ok();
    assert_eq!(log, "testing 1.1 with token []\ndone\n");
    steps.done(
        "the leader is killed as the test ends: each verdict counts once, and the log is whole",
    );

    production(&market, &log, &mut steps);
    following(&market, &mut steps);
}

fn production(market: &Market, log: &str, steps: &mut Steps) {
    market.run("acme release certify shop@1.1 --reason tested").ok();
    market.rejected(DEPLOY, "is not certified by east");
    market.run("east release certify shop@1.1 --reason accepted").ok();
    let statement = market.statement();
    assert_eq!([&statement["decision"], &statement["by"]], ["certified", "operator:admin"]);
    assert!(statement.to_string().contains(&artifact::Digest::of(log.as_bytes()).to_string()));
    let seen = format!("{statement}{}", market.run("east release show shop@1.1").ok());
    assert!(!seen.contains("west"), "a customer learns of no other: {seen}");
    market.rejected("east release logs shop@1.1 --validator west/ci --run 1", "does not exist");
    market.rejected("east release logs shop@1.1 --validator acme/ci --run 1", "does not exist");
    steps.done("vendor and customer certify it; openssl verifies the statement from the registry");

    market.run(DEPLOY).ok();
    market.until_shown("acme release list", "2 of 2 clusters");
    let pages = || [0, 1].map(|at| fetch(&format!("127.0.0.1:{}", PORT + at), "/").unwrap().1);
    assert_eq!(pages(), ["1.1", "1.1"]);
    steps.done("it reaches production by label, and the vendor sees that");
    print!("{}", market.run("acme release list shop").ok());

    market.run("east role bind ci exec").ok();
    let job = r#"{"tenant":"east","deployment":"shop","cluster":"store-0","application":"web","partition":0}"#;
    let body =
        format!(r#"{{"job":{job},"command":["/busybox","cat","/www/index.html"],"end":true}}"#);
    let (url, token) =
        (market.url(0) + "/v1/Exec/Run", market.registry.login.trim_start_matches("ci:"));
    let flags =
        ["-sSm20", "--oauth2-bearer", token, "-HAccept: application/octet-stream", "-d", &body];
    assert_eq!(
        output("curl", &[&flags[..], &["--cacert", &market.authority(), &url]].concat()),
        "1.1"
    );
    steps.done("curl runs a command in one of its jobs");

    market.run("acme release revoke shop@1.1 --reason leak").ok();
    market.until_shown("east status shop", "UNCERTIFIED on store-0, store-1");
    market.rejected(&format!("{DEPLOY} --name more"), "was revoked by acme");
    assert_eq!(market.statement()["decision"], "revoked");
    assert_eq!(pages(), ["1.1", "1.1"]);
    steps.done("a revocation blocks new installations, and flags those that run");
}

/// East leaves its production to the vendor's certificates.
fn following(market: &Market, steps: &mut Steps) {
    let serves = |version: &str| {
        let page = |at| fetch(&format!("127.0.0.1:{}", PORT + at), "/").map(|(_, page)| page);
        until(&format!("production serves {version}"), 90, || {
            (0..2).all(|at| page(at).is_some_and(|served| served == version))
        });
        market.run("east rollout status shop --wait=5m").ok();
    };
    let _west = market.runner("west");
    market.run("acme product create shop --auto-certify").ok();
    market.run("east product policy enforce --certified-by owner").ok();
    market.run("east deploy shop@1.1 --follow certified").ok();
    market.rejected("east deploy shop@1.0", "there is no package");
    market.submit("1.2", true);
    serves("1.2");
    steps.done("east follows the certified versions: 1.2 passes all CIs, is certified, and replaces the revoked one");

    market.submit("1.3", true);
    serves("1.3");
    market.run("acme release revoke shop@1.3 --reason slow").ok();
    serves("1.2");
    steps.done("it takes 1.3, and leaves it after its revocation");

    market.run("acme release certify shop@1.3 --reason measured").ok();
    serves("1.3");
    steps.done("it returns to 1.3 when that is certified again");

    market.run("east deploy shop@1.3 --name broken --cluster store-0 --env PORT=99999").ok();
    market.until_shown("east release failures shop@1.3", "east web: ");
    assert_eq!(market.run("acme release failures shop@1.3").ok(), "");
    market.run("east product subscribe acme/shop --share-failures").ok();
    market.until_shown("acme release failures shop@1.3", "  | ");
    assert_eq!(market.run("west release failures shop@1.3").ok(), "");
    steps.done("the vendor reads the log of a failed job once east allows it, and west never does");
}
