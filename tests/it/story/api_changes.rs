//! curl and the CLI make the same changes in two tenants, and get equal results: the control nodes merge, patch,
//! scale and deploy.

use super::{
    Steps,
    containers::{Registry, layout},
};
use crate::{BINARY, images};
use serde_json::{Value, json};
use std::{fs, process::Command};
use tests::{Cluster, ClusterSettings, CommandOutput, job_port_flags, until};

const SHOP: &str = "\
apiVersion: muster/v1
kind: Cluster
metadata: {name: north, labels: {color: blue}}
spec: {members: [h1, h2]}
---
apiVersion: muster/v1
kind: Package
metadata: {name: shop}
spec:
  version: 2.0-non-stop
  applications:
  - name: till
    version: '1'
    driver: container
    network: host
    image: web:1.0
    numPartitions: 1
    stateless: true
    ports: {http: auto}
    env: {LEVEL: high}
    readinessProbe: {httpGet: {path: /health, port: http}, periodSeconds: 1}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: shop, labels: {team: web}}
spec: {package: shop, version: 2.0-non-stop, targets: {clusters: [north]}}
";

const BROKEN: &str = "\
apiVersion: muster/v1
kind: Cluster
metadata: {name: south}
spec:
  enviroment: test
  members: h1
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: other}
spec:
  package: shop
  version: 2.0-non-stop
  targets:
    clusters: [north, east]
";

/// The CLI works in the tenant `acme`, and curl in `beta`.
struct Twins {
    cluster: Cluster,
    registry: Registry,
    web: String,
}

impl Twins {
    fn start() -> Self {
        let mut cluster = Cluster::start(BINARY, ClusterSettings::steady(1));
        for tenant in ["acme", "beta"] {
            cluster.cli(&["tenant", "create", tenant]).ok();
            for host in ["h1", "h2"] {
                let [from, to] = job_port_flags();
                cluster.add_agent(tenant, host, &[&from, &to]);
            }
        }
        let registry = Registry::of(&cluster);
        cluster.cli(&["role", "bind", "ci", "operator", "--tenant", "beta"]).ok();
        for (version, name) in [("1.0", "web:1.0"), ("1.1", "web:1.1"), ("2.0", "rewrite:2.0")] {
            let layout = layout(cluster.root(), version, true);
            for tenant in ["acme", "beta"] {
                registry.push(&cluster, &layout, &format!("{tenant}/{name}"));
            }
        }
        let info = cluster.cli(&["control", "info", "1", "-o", "json"]).json();
        Self { cluster, registry, web: info["web"].as_str().unwrap().to_owned() }
    }

    fn cli(&self, words: &str) -> CommandOutput {
        self.cluster.cli(&format!("-t acme {words}").split(' ').collect::<Vec<_>>())
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.cluster.root().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// The HTTP status and the answer.
    fn curl(&self, call: &str, media_type: &str, body: &str) -> (u16, Value) {
        let token = self.registry.login.trim_start_matches("ci:");
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-w", "%{http_code}", "--oauth2-bearer", token, "--data-binary", body]);
        curl.args(["-H", &format!("Content-Type: {media_type}"), "--cacert"]);
        curl.arg(self.registry.certificates.join("ca.crt"))
            .arg(format!("https://{}/v1/{call}", self.web));
        let output = CommandOutput::of(&curl.output().unwrap()).ok();
        let (answer, status) = output.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), serde_json::from_str(answer).unwrap())
    }

    fn apply(&self, query: &str, text: &str) -> (u16, Value) {
        self.curl(&format!("Apply/ApplyManifests?tenant=beta{query}"), "application/yaml", text)
    }

    fn call(&self, call: &str, request: &Value) -> Value {
        let (status, answer) = self.curl(call, "application/json", &request.to_string());
        assert_eq!(status, 200, "{answer}");
        answer
    }

    /// The labels, annotations and specs of a tenant's resources.
    fn resources(&self, tenant: &str) -> Vec<Value> {
        let list = |kind| self.cluster.cli(&["-t", tenant, "get", kind, "-o", "json"]).json();
        let fields = |row: &Value| {
            let meta = &row["meta"];
            json!([
                meta["name"],
                meta["labels"],
                meta["annotations"],
                row["version"],
                row["spec"],
                row["applications"]
            ])
        };
        let lists = ["clusters", "packages", "deployments"].map(list);
        lists.iter().flat_map(|list| list["items"].as_array().unwrap()).map(fields).collect()
    }

    fn assert_equal(&self) {
        assert_eq!(self.resources("acme"), self.resources("beta"));
    }

    /// Waits until both tenants run this number of jobs, as the API says.
    fn until_running(&self, number: usize) {
        for tenant in ["acme", "beta"] {
            until("the jobs run", 60, || {
                let jobs = self.cluster.cli(&["-t", tenant, "get", "jobs", "-o", "json"]).json();
                let jobs = jobs["items"].as_array().unwrap();
                jobs.len() == number && jobs.iter().all(|job| job["phase"] == "RUNNING")
            });
        }
    }

    fn state_hash(&self) -> Value {
        self.cluster.cli(&["inspect", "ledger", "-o", "json"]).json()["values"]["rows_hash"].clone()
    }
}

fn changes(answer: &Value) -> Vec<Value> {
    let outcomes = answer["outcomes"].as_array().unwrap();
    outcomes.iter().flat_map(|outcome| outcome["changes"].as_array().unwrap().clone()).collect()
}

#[test]
#[expect(clippy::too_many_lines, reason = "one story, step by step")]
fn curl_and_the_cli_get_equal_results() {
    if !prerequisites::require_programs(&["curl", "skopeo", "busybox"]) {
        return;
    }
    let mut steps = Steps::begin("api_changes");
    let twins = Twins::start();
    let shop = twins.file("shop.yaml", SHOP);
    steps.done("two tenants with two hosts and three container images each");

    let before = twins.state_hash();
    let planned = twins.cli(&format!("plan -f {shop} -o json")).json();
    let (status, tried) = twins.apply("&validate_only=true", SHOP);
    assert_eq!((status, changes(&tried)), (200, changes(&planned)));
    assert_eq!(
        (&tried["forecast"]["starts"], &planned["forecast"]["starts"]),
        (&1.into(), &1.into())
    );
    assert_eq!(twins.state_hash(), before, "a plan stores nothing");
    steps
        .done("a plan resolves an image's tag, shows the same changes to both, and stores nothing");

    twins.cli(&format!("apply -f {shop}")).ok();
    assert_eq!(twins.apply("", SHOP).0, 200);
    twins.assert_equal();
    twins.until_running(1);
    steps.done("the manifests are applied, and their jobs run");

    let rejected = twins.cli(&format!("apply -f {} -o json", twins.file("broken.yaml", BROKEN)));
    let (status, answer) = twins.apply("", BROKEN);
    assert_eq!((rejected.code, status), (2, 400), "{rejected:?}");
    for error in
        [&serde_json::from_str::<Value>(&rejected.stderr).unwrap()["error"], &answer["error"]]
    {
        let place = |error: &Value| {
            json!([error["document"], error["line"], error["field"], error["reason"]])
        };
        let expected = json!([
            [1, 5, "spec.enviroment", "INVALID_MANIFEST"],
            [1, 6, "spec.members", "INVALID_MANIFEST"],
            [2, 15, "spec.targets.clusters[1]", "UNKNOWN_CLUSTER"],
        ]);
        assert_eq!(
            error["errors"].as_array().unwrap().iter().map(place).collect::<Value>(),
            expected
        );
    }
    steps.done("invalid manifests return all errors, each with document, line and field");

    twins.cli("cluster label north stage=live").ok();
    let patch =
        "{apiVersion: muster/v1, kind: Cluster, metadata: {name: north, labels: {stage: live}}}";
    assert_eq!(twins.apply("&mode=patch", patch).0, 200);
    twins.assert_equal();
    let north = twins.cli("get cluster north -o json").json();
    assert_eq!(north["meta"]["labels"], json!({ "color": "blue", "stage": "live" }));
    steps.done("a patch sets one label, and the others stay");

    twins.cli("scale shop 2").ok();
    twins.call(
        "Deployments/Scale",
        &json!({ "resource": "tenants/beta/deployments/shop", "replicas": 2 }),
    );
    twins.assert_equal();
    twins.until_running(2);
    steps.done("the deployment is scaled");

    let drained = twins.cli("drain h1 --dry-run").ok();
    let drain = json!({ "resource": "tenants/beta/hosts/h1", "cordoned": true, "drain": true, "validate_only": true });
    assert_eq!(twins.call("Hosts/Cordon", &drain)["forecast"]["moves"], 1);
    assert!(drained.contains("jobs: 1 move to another host"), "{drained}");
    twins.cli("cordon h2").ok();
    let stuck = twins.cli("drain h1 --dry-run").ok();
    assert!(stuck.contains("jobs: 1 stay"), "{stuck}");
    twins.cli("uncordon h2").ok();
    steps.done("the forecast of a drain has the job that would move, or stay for lack of a host");

    let before = twins.resources("acme");
    let image = images::ticker(twins.cluster.root(), "1.0.0");
    let plan = twins.cli(&format!("deploy {} --cluster north --dry-run", image.display())).ok();
    assert!(plan.contains("start   job/ticker/north/ticker/0"), "{plan}");
    let plan = twins.cli("deploy web:1.1 --name shop --dry-run").ok();
    assert!(
        plan.contains(".image: ")
            && !plan.contains("applications[")
            && plan.contains("jobs: 2 restart"),
        "{plan}"
    );
    let plan = twins.cli("deploy web:1.1 --name shop --memory 900GiB --dry-run").ok();
    assert!(plan.contains("but is held: the update fits neither on host h1"), "{plan}");
    assert_eq!(twins.resources("acme"), before);
    assert_eq!(
        twins.cli("get images -o name").ok().lines().count(),
        1,
        "only web:1.0 is registered"
    );
    steps.done("dry runs of a path and of a tag show their jobs, and store no image");

    twins.cli("deploy rewrite:2.0 --name shop").ok();
    twins.call(
        "Deployments/Deploy",
        &json!({ "tenant": "beta", "name": "shop", "image": "rewrite:2.0" }),
    );
    twins.assert_equal();
    let spec = twins.cli("get deployment shop -o json").json()["spec"].clone();
    let application = |version: &str| {
        let package = twins.cli(&format!("get package shop@{version} -o json")).json();
        package["applications"][0].clone()
    };
    let (mut old, new) =
        (application("2.0-non-stop"), application(spec["version"].as_str().unwrap()));
    assert_ne!(old["artifacts"], new["artifacts"]);
    (old["artifacts"], old["version"]) = (new["artifacts"].clone(), "2.0".into());
    assert_eq!(new, old, "only the image and its version differ");
    assert!(twins.cli("deploy rewrite:2.0 --name shop").ok().contains("unchanged"));
    twins.cli("rollout status shop --wait=5m").ok();
    steps.done("an image of another repository is deployed, and name, probe, port, variable and policy stay");
}
