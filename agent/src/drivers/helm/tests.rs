//! The driver's decisions, with scripts in the place of `helm` and `kubectl`.

use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};

mod applying;
mod claim_users;
mod images;
mod pod_logs;
mod updates;

use super::*;
use crate::driver::{ChartStep, conformance};
use crate::drivers::fake::FakeHost;
use crate::drivers::with_charts::WithCharts;

/// Notes each call, and answers from files.
const SCRIPT: &str = r#"#!/bin/sh
cd "${0%/*}"; printf '%s\n' "${0##*/} $*" >>calls
case "${0##*/} $*" in
"helm version"*) cat version ;;
"helm get"*) cat manifest ;;
"helm template"*) cat rendered ;;
"helm list"*) echo '[{"name": "shop", "namespace": "default", "status": "deployed", "revision": "2"}]' ;;
helm*--dry-run=server*) cat dry-run ;;
"kubectl apply --server-side"*--dry-run=server*) [ ! -f no-server ] || { cat no-server >&2; exit 1; } ;;
"kubectl apply"*--dry-run=server*) [ ! -f no-client ] ;;
"kubectl create --dry-run=client"*) [ ! -f converted ] || cat converted ;;
"kubectl get configmap/"*) cat sources ;;
*--no-hooks*) ;;
helm*) [ -f hangs ] && exec sleep 60; cat >input; [ -f error ] && { cat error >&2; exit 1; }; [ -f next ] && mv next manifest; [ -f next-definitions ] && mv next-definitions definitions; echo "REVISION: 2" ;;
"kubectl get pods -A -l"*) cat pulling ;;
"kubectl get secret login"*) ;;
"kubectl get secrets"*) cat history ;;
"kubectl get secret "*) cat secret ;;
"kubectl get events"*) cat events ;;
"kubectl get statefulsets"*) cat claims ;;
"kubectl get customresourcedefinitions -l muster"*) [ ! -f definitions ] || cat definitions ;;
"kubectl get customresourcedefinitions"*) echo {} ;;
"kubectl get deployments"* | "kubectl get jobs"* | "kubectl get pods -A"*) [ -f slow ] && { cat slow >&2; exit 1; }; cat workloads ;;
"kubectl get --ignore-not-found -f"*) cat resources ;;
"kubectl create -f -"*) cat >pod; [ -f refusal ] && { cat refusal >&2; exit 1; }; cat pulling ;;
"kubectl get namespace"*) echo '{"kind": "Namespace"}' ;;
"kubectl logs --timestamps"*) cat log; [ ! -f broken ] ;;
"kubectl logs"*) echo "no database" ;;
"kubectl replace"*) cat >secret ;;
"kubectl config"*) echo {} ;;
"kubectl delete"*"-f -") cat >input ;;
esac
"#;

const DEPLOYED: &str = "1 v1 deployed muster other.1;";
const CLAIM: &str = "---\napiVersion: v1\nkind: PersistentVolumeClaim\n---\nkind: Service\n";
const UNINSTALL: ChartCleanup = ChartCleanup::Uninstall { skip_hooks: false, delete_claims: false };

struct Cluster {
    folder: tempfile::TempDir,
    driver: HelmDriver,
    job: JobId,
    step: Option<ChartStep>,
    images: Vec<crate::driver::PodImage>,
}

fn object(kind: &str, name: &str, rest: Value) -> Value {
    let annotations =
        json!({ "meta.helm.sh/release-name": "shop", "meta.helm.sh/release-namespace": "default" });
    let mut object = rest;
    object["kind"] = kind.into();
    object["metadata"] =
        json!({ "name": name, "namespace": "default", "uid": name, "annotations": annotations });
    object
}

impl Cluster {
    async fn new(history: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        write("script", SCRIPT);
        for program in ["helm", "kubectl"] {
            // A file that this process has written may be open in the child of another test.
            let path = folder.path().join(program);
            assert!(
                std::process::Command::new("cp")
                    .arg(folder.path().join("script"))
                    .arg(&path)
                    .status()
                    .unwrap()
                    .success()
            );
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let record =
            release::encoded(&json!({ "info": { "status": "any" }, "manifest": CLAIM })).unwrap();
        write(
            "secret",
            &json!({ "metadata": { "labels": {} }, "data": { "release": record } }).to_string(),
        );
        [
            ("version", "v4.1.0"),
            ("history", history),
            ("manifest", ""),
            ("claims", "{}"),
            ("workloads", "{}"),
            ("events", "{}"),
        ]
        .into_iter()
        .for_each(|(name, text)| write(name, text));
        let empty = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast())
            .finish()
            .unwrap();
        fs::write(folder.path().join("chart.tgz"), empty).unwrap();
        let kubernetes = Kubernetes::scripted(folder.path());
        let pull_secrets = Arc::new(PullSecrets::none(kubernetes.clone()));
        let driver = HelmDriver::open(folder.path(), kubernetes, pull_secrets).await.unwrap();
        Self { folder, driver, job: JobId::new("shop").unwrap(), step: None, images: Vec::new() }
    }

    fn set(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).unwrap();
    }

    fn set_objects(&self, name: &str, items: &[Value]) {
        self.set(name, &json!({ "items": items }).to_string());
    }

    /// The calls that changed something, since the last look at them.
    fn changes(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.folder.path().join("calls")).unwrap();
        self.set("calls", "");
        let changes = calls.lines().filter(|call| {
            !["get", "version", "list", "config", "template", "logs"]
                .contains(&call.split(' ').nth(1).unwrap())
        });
        changes.filter(|call| !call.contains("--dry-run=server")).map(str::to_owned).collect()
    }

    fn record(&self) -> Value {
        let secret: Value =
            fs::read_to_string(self.folder.path().join("secret")).unwrap().parse().unwrap();
        release::decoded(secret["data"]["release"].as_str().unwrap()).unwrap()
    }

    fn spec(&self, restart: &str) -> JobSpec {
        let module = json!({ "name": "main", "path": self.folder.path().join("chart.tgz"), "args": [], "env": [[RESTART, restart]] });
        let spec = json!({
            "tenant": "acme", "deployment": "shop", "app": "shop", "slot": "0", "assignment": 1, "driver": DriverKind::Helm,
            "modules": [module], "data_dir": "", "stop_grace_ms": 0, "chart_step": self.step,
        });
        JobSpec { pod_images: self.images.clone(), ..serde_json::from_value(spec).unwrap() }
    }

    async fn start(
        &self,
        restart: &str,
        secrets: &[SecretVariable],
    ) -> Result<JobState, DriverError> {
        self.driver.prepare(&self.job, self.spec(restart)).await?;
        self.driver.start(&self.job, secrets).await
    }

    async fn running() -> Self {
        let cluster = Self::new(DEPLOYED).await;
        cluster.start("0.0", &[]).await.unwrap();
        cluster.changes();
        cluster
    }

    async fn unready(&self, workloads: &[Value]) -> Option<String> {
        self.set_objects("workloads", workloads);
        self.driver.forget_answers(&self.job).await;
        self.driver.probe(&self.job).await.unwrap().unready
    }
}

#[track_caller]
fn assert_calls(calls: &[String], beginnings: &[&str]) {
    let fits = calls.len() == beginnings.len()
        && calls.iter().zip(beginnings).all(|(call, beginning)| call.starts_with(beginning));
    assert!(fits, "{calls:#?}");
}

#[tokio::test]
async fn job_that_becomes_a_chart_or_a_program_ends_in_the_other_driver() {
    let Cluster { folder, driver: charts, job, .. } = Cluster::running().await;
    let (chart, program) = (charts.spec(&job).unwrap(), conformance::spec("shop", 1));
    let host = FakeHost::new();
    let guards = Arc::new(host.driver());
    let driver = WithCharts { guards, charts, takes_charts: Arc::default() };
    let drivers = async || -> Vec<DriverKind> {
        driver.recover().await.unwrap().iter().map(|found| found.spec.driver).collect()
    };
    assert_eq!(drivers().await, [DriverKind::Helm]);

    driver.prepare(&job, program).await.unwrap();
    assert_eq!(driver.start(&job, &[]).await.unwrap().release, None);
    assert!(fs::read_to_string(folder.path().join("calls")).unwrap().contains("helm uninstall"));
    assert_eq!(drivers().await, [DriverKind::Exec]);

    let rejected = driver.prepare(&job, chart.clone()).await.unwrap_err();
    assert_eq!((rejected.cause(), host.running().len()), (Cause::NoDriver, 1));
    driver.takes_charts.store(true, Ordering::Relaxed);
    driver.prepare(&job, chart).await.unwrap();
    assert_eq!(driver.start(&job, &[]).await.unwrap().release, Some(ReleaseState::Present));
    assert_eq!((drivers().await, host.running().len()), (vec![DriverKind::Helm], 0));
}

#[tokio::test]
async fn release_is_installed_until_it_has_been_deployed() {
    for (history, calls) in [
        ("", &["helm install --replace shop"][..]),
        (
            "2 v2 failed muster;1 v1 failed muster;",
            &["kubectl delete secrets -n default --ignore-not-found v1", "helm install"],
        ),
        ("1 v1 pending-install muster;", &["kubectl replace", "helm install"]),
        ("1 v1 deployed muster;2 v2 failed muster;", &["helm upgrade"]),
        ("1 v1 deployed muster;2 v2 pending-upgrade muster;", &["kubectl replace", "helm upgrade"]),
    ] {
        let cluster = Cluster::new(history).await;
        cluster.start("0.0", &[]).await.unwrap();
        assert_calls(&cluster.changes(), calls);
        assert_eq!(cluster.record()["info"]["status"] == "failed", history.contains("pending"));
    }
}

#[tokio::test]
async fn release_of_another_program_is_left_alone() {
    let cluster = Cluster::new("1 v1 pending-upgrade ;").await;
    assert!(
        cluster
            .start("0.0", &[])
            .await
            .unwrap_err()
            .to_string()
            .contains("not installed by muster")
    );
    cluster.driver.remove(&cluster.job).await.unwrap();
    assert_calls(&cluster.changes(), &[]);
}

#[tokio::test]
async fn claims_are_deleted_only_on_request() {
    let cluster = Cluster::running().await;
    let spec = json!({ "spec": {
        "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Delete" }, "volumeClaimTemplates": [{ "metadata": { "name": "data" } }],
    }});
    let claim = |name| json!({ "kind": "PersistentVolumeClaim", "metadata": { "name": name, "namespace": "default" } });
    let own = object("PersistentVolumeClaim", "files", json!({}));
    cluster.set_objects(
        "claims",
        &[own, object("StatefulSet", "db", spec), claim("data-db-0"), claim("data-db-old-0")],
    );
    cluster.driver.end_release(&cluster.job, UNINSTALL).await.unwrap();
    let patches = [
        "kubectl patch StatefulSet db",
        "kubectl patch PersistentVolumeClaim files",
        "kubectl patch PersistentVolumeClaim data-db-0",
    ];
    assert_calls(
        &cluster.changes(),
        &[&patches[..], &["kubectl replace", "helm uninstall"]].concat(),
    );
    assert_eq!(cluster.record()["manifest"].as_str().unwrap().trim(), "---\nkind: Service");
    cluster
        .driver
        .end_release(
            &cluster.job,
            ChartCleanup::Uninstall { skip_hooks: false, delete_claims: true },
        )
        .await
        .unwrap();
    assert_calls(
        &cluster.changes(),
        &[
            "kubectl delete persistentvolumeclaims,persistentvolumes -A -l muster/release=shop,",
            "kubectl delete customresourcedefinitions -l muster/release=shop,",
        ],
    );
}

#[tokio::test]
async fn stop_keeps_the_release_and_start_brings_its_pods_back() {
    let cluster = Cluster::running().await;
    let mut web = object("Deployment", "web", json!({ "spec": { "replicas": 3 } }));
    cluster.set_objects(
        "workloads",
        &[web.clone(), object("CronJob", "night", json!({})), object("Pod", "one", json!({}))],
    );
    cluster.driver.end_release(&cluster.job, ChartCleanup::Suspend).await.unwrap();
    let calls = cluster.changes();
    assert_calls(
        &calls,
        &["kubectl patch Deployment web", "kubectl patch CronJob night", "kubectl delete Pod one"],
    );
    let patch: Value = calls[0].rsplit(' ').next().unwrap().parse().unwrap();
    assert_eq!(patch["spec"], json!({ "replicas": 0 }));
    web["metadata"]["annotations"]["muster/start-with"] =
        patch["metadata"]["annotations"]["muster/start-with"].clone();
    cluster.set_objects("workloads", &[web]);
    cluster.start("0.0", &[]).await.unwrap();
    let calls = cluster.changes();
    assert_calls(&calls[..2], &["kubectl patch Deployment web", "helm upgrade"]);
    assert!(calls[0].ends_with(r#""spec":{"replicas":3}}"#), "{calls:?}");
}

#[tokio::test]
async fn kept_release_is_never_uninstalled() {
    let cluster = Cluster::running().await;
    let earlier = cluster.driver.state(&cluster.job);
    cluster.driver.end_release(&cluster.job, ChartCleanup::Keep).await.unwrap();
    assert_calls(&cluster.changes(), &["kubectl label secrets"]);
    // An agent in a new pod may have the state from before.
    cluster.set("history", "1 v1 deployed user;");
    cluster.driver.keep(&cluster.job, &earlier).unwrap();
    cluster.driver.remove(&cluster.job).await.unwrap();
    assert_calls(&cluster.changes(), &[]);
}

#[tokio::test]
async fn failing_delete_hook_is_shown_until_it_is_skipped() {
    let cluster = Cluster::running().await;
    cluster.set("error", "Error: job farewell failed");
    cluster.driver.end_release(&cluster.job, UNINSTALL).await.unwrap_err();
    let release = async || cluster.driver.probe(&cluster.job).await.unwrap().release;
    assert_eq!(
        release().await,
        Some(ReleaseState::NotEnded("helm: job farewell failed".to_owned()))
    );
    let forced = ChartCleanup::Uninstall { skip_hooks: true, delete_claims: false };
    cluster.driver.end_release(&cluster.job, forced).await.unwrap();
    assert_eq!(release().await, Some(ReleaseState::Ended(forced)));
}

#[tokio::test]
async fn restart_replaces_the_pods_once() {
    let cluster = Cluster::running().await;
    cluster.set_objects(
        "workloads",
        &[object("Deployment", "web", json!({ "spec": { "template": {} } }))],
    );
    cluster.start("1.0", &[]).await.unwrap();
    assert_calls(&cluster.changes(), &["helm upgrade", "kubectl patch Deployment web"]);
    cluster.start("1.0", &[]).await.unwrap();
    assert_calls(&cluster.changes(), &["helm upgrade"]);
}

#[tokio::test]
async fn secrets_reach_helm_by_its_input_and_never_come_back() {
    let cluster = Cluster::running().await;
    cluster.set("error", "Error: invalid: {\"value\": \"hush42\", \"data\": \"aHVzaDQy\"}");
    let secret = SecretVariable {
        name: "password".into(),
        value: b"hush42".to_vec(),
        file: false,
        path: String::new(),
    };
    let error = cluster.start("0.0", &[secret]).await.unwrap_err().to_string();
    assert_eq!(error, r#"helm: invalid: {"value": "***", "data": "***"}"#);
    assert_eq!(
        fs::read_to_string(cluster.folder.path().join("input")).unwrap(),
        r#"{"password":"hush42"}"#
    );
    let log = cluster
        .driver
        .logs(&cluster.job, LogStream::Stderr, LogPosition::default(), 1_000)
        .await
        .unwrap();
    let seen = format!("{} {:?}", String::from_utf8_lossy(&log.bytes), cluster.changes());
    assert!(seen.contains("invalid") && !seen.contains("hush42"), "{seen}");
}

#[tokio::test]
async fn release_runs_only_while_all_of_it_does() {
    let cluster = Cluster::new(DEPLOYED).await;
    cluster.set(
        "manifest",
        "---\nkind: Job\nmetadata: {name: load}\n---\nkind: Pod\nmetadata: {name: one}\n",
    );
    cluster.start("0.0", &[]).await.unwrap();
    let with = |kind, name, condition| {
        object(
            kind,
            name,
            json!({ "status": { "conditions": [{ "type": condition, "status": "True", "reason": "Limit" }] } }),
        )
    };
    let pod = [with("Pod", "one", "Ready")];
    assert_eq!(cluster.unready(&pod).await.unwrap(), "job load is missing");
    cluster.set_objects("events", &[json!({ "reason": "Completed" })]);
    assert_eq!(cluster.unready(&pod).await, None);
    assert_eq!(
        cluster.unready(&[with("Pod", "one", "Initialized")]).await.unwrap(),
        "pod one: not ready"
    );
    assert_eq!(
        cluster.unready(&[pod[0].clone(), with("Job", "load", "Failed")]).await.unwrap(),
        "job load: failed: Limit"
    );
    assert_eq!(cluster.unready(&pod).await.unwrap(), "job load has failed: Limit");
}

#[tokio::test]
async fn only_a_pod_that_holds_up_an_update_is_replaced() {
    let cluster = Cluster::running().await;
    let set = object(
        "StatefulSet",
        "db",
        json!({ "status": { "currentRevision": "good", "updateRevision": "next" } }),
    );
    let pod = |revision| {
        let (labels, owners) =
            (json!({ "controller-revision-hash": revision }), json!([{ "uid": "db" }]));
        json!({ "kind": "Pod", "metadata": { "name": revision, "labels": labels, "ownerReferences": owners } })
    };
    let mut hanging = pod("good");
    hanging["status"]["conditions"] = json!([{ "type": "Ready", "status": "False", "lastTransitionTime": "2020-01-01T00:00:00Z" }]);
    cluster.unready(&[set.clone(), hanging.clone(), pod("next"), pod("broken")]).await;
    assert_calls(&cluster.changes(), &["kubectl delete Pod broken"]);
    cluster.unready(&[set.clone(), pod("good")]).await;
    assert_calls(&cluster.changes(), &[]);
    cluster.unready(&[set, hanging]).await;
    assert_calls(&cluster.changes(), &["kubectl delete Pod good"]);
}

#[tokio::test]
async fn stopped_version_does_not_run_before_its_successor() {
    let cluster = Cluster::running().await;
    let notes = Notes { chart: Some("revoked.tgz".into()), ..Notes::default() };
    cluster.driver.keep_notes(&cluster.job, &notes).unwrap();
    let mut web = object("Deployment", "web", json!({}));
    web["metadata"]["annotations"]["muster/start-with"] = r#"{"replicas":3}"#.into();
    cluster.set_objects("workloads", &[web]);
    cluster.set("next", "kind: Deployment\nmetadata: {name: web}\nspec: {replicas: 1}");
    cluster.start("0.0", &[]).await.unwrap();
    let calls = cluster.changes();
    assert_calls(&calls, &["helm upgrade", "kubectl patch Deployment web"]);
    assert!(calls[1].ends_with(r#""spec":{}}"#), "{calls:?}");
}

#[tokio::test]
async fn objects_of_a_failed_revision_do_not_outlive_it() {
    let cluster = Cluster::new("1 v1 failed muster;").await;
    let named = |kind: &str, name: &str| format!("---\nkind: {kind}\nmetadata: {{name: {name}}}\n");
    cluster.set(
        "manifest",
        &[named("Service", "old"), named("Service", "web"), named("PersistentVolumeClaim", "old")]
            .concat(),
    );
    cluster.set("next", &named("Service", "web"));
    cluster.start("0.0", &[]).await.unwrap();
    let deleted = fs::read_to_string(cluster.folder.path().join("input")).unwrap();
    assert_eq!(deleted, "---\n{\"kind\":\"Service\",\"metadata\":{\"name\":\"old\"}}\n");
}

#[tokio::test]
async fn restart_reaches_pods_that_kubernetes_would_keep() {
    let cluster = Cluster::running().await;
    let template = json!({ "metadata": { "annotations": { "muster/restarted": "now" } } });
    let spec =
        json!({ "replicas": 2, "updateStrategy": { "type": "OnDelete" }, "template": template });
    let set = object(
        "StatefulSet",
        "db",
        json!({ "spec": spec, "status": { "replicas": 2, "readyReplicas": 2 } }),
    );
    let pod = |name: &str, mark: &str, ready: &str| {
        let metadata = json!({ "name": name, "annotations": { "muster/restarted": mark }, "ownerReferences": [{ "uid": "db" }] });
        json!({ "kind": "Pod", "metadata": metadata, "status": { "conditions": [{ "type": "Ready", "status": ready }] } })
    };
    let waiting =
        cluster.unready(&[set.clone(), pod("a", "now", "False"), pod("b", "", "True")]).await;
    assert_eq!(
        (waiting.unwrap().as_str(), cluster.changes()),
        ("pod b is being restarted", Vec::new())
    );
    cluster.unready(&[set.clone(), pod("a", "now", "True"), pod("b", "", "True")]).await;
    assert_calls(&cluster.changes(), &["kubectl delete Pod b"]);
    assert_eq!(
        cluster.unready(&[set, pod("a", "now", "True"), pod("b", "now", "True")]).await,
        None
    );
}

#[tokio::test]
async fn chart_that_prints_a_secret_number_with_an_exponent_is_not_installed() {
    let (name, value) = (format!("{}door.pin", model::CHART_SECRET), b"12345678".to_vec());
    let pin = SecretVariable { name, value, file: false, path: String::new() };
    let secrets = [with_type(pin, "number").unwrap()];
    for rendered in ["pin: 1.2345678e+07", "pin: MS4yMzQ1Njc4ZSswNw=="] {
        let cluster = Cluster::new("").await;
        cluster.set("rendered", rendered);
        let message = cluster.start("0.0", &secrets).await.unwrap_err().to_string();
        assert!(
            message.contains("parameter door.pin") && !message.contains("2345678"),
            "{message}"
        );
        assert_eq!(cluster.changes(), [""; 0]);
    }
    let cluster = Cluster::new("").await;
    cluster.set("rendered", "pin: 12345678");
    cluster.start("0.0", &secrets).await.unwrap();
}
