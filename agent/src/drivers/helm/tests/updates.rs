//! Updates that fail: hooks, crashes, returns and adopted releases.

use guard::state::Checks;

use super::*;
use crate::driver::ExitReason;

const TRIAL: ChartStep = ChartStep { is_return: false, is_on_trial: true, deadline_ms: 1 };
const RETURN: ChartStep = ChartStep { is_return: true, is_on_trial: false, deadline_ms: 60_000 };

impl Cluster {
    /// A cluster on which the job has installed revision 2, with the history up to it.
    async fn installed(history: &str) -> (Self, String) {
        let mut cluster = Self::new(history).await;
        cluster.step = Some(ChartStep { deadline_ms: 60_000, ..ChartStep::default() });
        cluster.start("0.0", &[]).await.unwrap();
        let call = cluster.changes().remove(0);
        let label = call.split_once("muster-input=").unwrap().1.split(' ').next().unwrap();
        let history = format!("{history}2 v2 deployed muster {label};");
        cluster.set("history", &history);
        (cluster, history)
    }

    pub(super) fn set_record(&self, mut record: Value) {
        record["info"] = json!({});
        let data = json!({ "release": release::encoded(&record).unwrap() });
        self.set("secret", &json!({ "kind": "Secret", "metadata": {}, "data": data }).to_string());
    }

    /// Lets all revisions have the hook `migrate`, whose Job has this condition. Returns that Job.
    fn set_hook(&self, condition: &str) -> Value {
        self.set_hook_of("pre-upgrade", condition)
    }

    fn set_hook_of(&self, event: &str, condition: &str) -> Value {
        let last_run = json!({ "phase": "Running", "started_at": "2026-01-01T00:00:00Z" });
        let hook = json!({ "name": "migrate", "path": "a", "events": [event], "manifest": "kind: Job\nmetadata: {name: migrate}", "last_run": last_run });
        self.set_record(json!({ "hooks": [hook] }));
        let status = json!({ "conditions": [{ "type": condition, "status": "True" }] });
        let mut job = object("Job", "migrate", json!({ "status": status }));
        job["metadata"]["annotations"] = json!({ "helm.sh/hook": event });
        self.set_objects("workloads", std::slice::from_ref(&job));
        job
    }

    /// The state after a look at a pod with this many restarts.
    async fn with_restarts(&self, restarts: u32) -> JobState {
        let end = json!({ "terminated": { "exitCode": 3 } });
        let main = json!({ "name": "main", "restartCount": restarts, "state": { "running": {} }, "lastState": end });
        let pod = json!({ "spec": { "restartPolicy": "Always" }, "status": { "containerStatuses": [main] } });
        self.set_objects("workloads", &[object("Pod", "web", pod)]);
        self.driver.forget_answers(&self.job).await;
        self.driver.probe(&self.job).await.unwrap()
    }
}

fn password(value: &str) -> [SecretVariable; 1] {
    [SecretVariable {
        name: "password".into(),
        value: value.into(),
        file: false,
        path: String::new(),
    }]
}

#[tokio::test]
async fn return_runs_no_upgrade_hooks() {
    let (mut cluster, history) = Cluster::installed(DEPLOYED).await;
    cluster.set("history", &format!("{history}3 v3 failed muster other.3;"));
    cluster.step = Some(RETURN);
    cluster.start("0.0", &[]).await.unwrap();
    let calls = cluster.changes();
    assert_calls(&calls, &["helm rollback shop 2", "kubectl label secret v3"]);
    assert!(!calls[0].contains("--no-hooks"), "rollback hooks run: {calls:?}");

    // The revision has the earlier password.
    cluster.start("0.0", &password("new")).await.unwrap();
    let calls = cluster.changes();
    assert_calls(&calls, &["helm upgrade", "kubectl label"]);
    assert!(calls[0].contains("--no-hooks"), "{calls:?}");

    cluster.set("error", "Error: pre-rollback hooks failed");
    cluster.start("0.0", &[]).await.unwrap();
    assert_calls(&cluster.changes(), &["helm rollback", "helm rollback", "kubectl label"]);
}

#[tokio::test]
async fn hook_is_deleted_only_if_no_container_runs() {
    const OLD: &str = "2020-01-01T00:00:00Z";
    let (same, changed) = ("kind: Job\nmetadata: {name: migrate}", "kind: Job");
    let (waits, upgrades): (&[&str], &[&str]) = (&[], &["helm upgrade"]);
    let replaces = &["kubectl delete Job migrate", "helm upgrade"][..];
    let (pre, post) = ("pre-upgrade", "post-upgrade");
    for (event, created, runs, name, path, manifest, calls) in [
        (pre, "", true, "migrate", "b", changed, waits),
        (pre, "", true, "migrate-2", "a", changed, waits),
        (pre, "", true, "notify", "b", changed, upgrades),
        (pre, OLD, true, "migrate", "a", same, waits),
        (pre, OLD, true, "migrate", "a", changed, waits),
        (pre, OLD, false, "migrate", "a", same, replaces),
        (post, OLD, true, "migrate", "a", same, waits),
    ] {
        let (mut cluster, history) = Cluster::installed(DEPLOYED).await;
        cluster.set("history", &format!("{history}3 v3 failed muster other.3;"));
        let mut job = cluster.set_hook_of(event, "Suspended");
        job["metadata"]["creationTimestamp"] = created.into();
        let state = if runs { json!({ "running": {} }) } else { json!({}) };
        let (metadata, status) = (
            json!({ "uid": "pod", "ownerReferences": [{ "uid": "migrate" }] }),
            json!({ "containerStatuses": [{ "state": state }] }),
        );
        let pod = json!({ "kind": "Pod", "metadata": metadata, "status": status });
        cluster.set_objects("workloads", &[job, pod]);
        let hook = json!({ "name": name, "path": path, "manifest": manifest, "events": [event] });
        cluster.set("dry-run", &json!({ "hooks": [hook] }).to_string());
        // Helm gets more than the millisecond of a trial.
        cluster.step = calls.is_empty().then_some(TRIAL);
        let started = cluster.start("0.0", &password("new")).await;
        assert_eq!(started.is_err(), calls.is_empty(), "{started:?}");
        assert_calls(&cluster.changes(), calls);
    }
}

#[tokio::test]
async fn running_hook_holds_up_a_retry_but_no_return() {
    let (mut cluster, history) = Cluster::installed(DEPLOYED).await;
    cluster.set("history", &format!("{history}3 v3 failed muster other.3;"));
    cluster.set_hook("Suspended");
    cluster.step = Some(TRIAL);
    let error = cluster.start("0.0", &password("new")).await.unwrap_err();
    assert!(error.to_string().contains("hook migrate of an earlier attempt still runs"), "{error}");
    assert_calls(&cluster.changes(), &[]);

    cluster.step = Some(RETURN);
    cluster.start("0.0", &[]).await.unwrap();
    assert!(cluster.changes()[0].contains("--no-hooks"));

    cluster.set_hook("Failed");
    cluster.step = Some(ChartStep::default());
    cluster.start("0.0", &password("new")).await.unwrap();
    assert_calls(&cluster.changes(), &["kubectl delete Job migrate", "helm upgrade"]);
}

#[tokio::test]
async fn start_that_waits_for_a_hook_tells_how_to_end_it() {
    use crate::driver::pods::Pods;
    let (cluster, history) = Cluster::installed(DEPLOYED).await;
    cluster.set("history", &format!("{history}3 v3 failed muster other.3;"));
    cluster.set_hook("Suspended");
    let end_hook = async {
        let told = loop {
            match cluster.driver.wait_of(&cluster.job) {
                Some(told) => break told,
                None => tokio::task::yield_now().await,
            }
        };
        assert!(told.ends_with("`kubectl delete job migrate -n default`"), "{told}");
        cluster.set_objects("workloads", &[]);
        std::future::pending::<()>().await;
    };
    let secrets = password("new");
    tokio::select! {
        started = cluster.start("0.0", &secrets) => assert!(started.is_ok(), "{started:?}"),
        () = end_hook => {}
    }
    assert_eq!(cluster.driver.wait_of(&cluster.job), None);
}

#[tokio::test]
async fn hook_waits_for_the_pods_only_of_a_resumed_version() {
    let (cluster, _) = Cluster::installed(DEPLOYED).await;
    cluster.set("dry-run", &json!({ "hooks": [{ "events": ["pre-upgrade"] }] }).to_string());
    let has_waited = async |secret: &str| {
        cluster.start("0.0", &password(secret)).await.unwrap();
        let log = cluster.driver.logs(&cluster.job, LogStream::Stdout, LogPosition::default(), 999);
        String::from_utf8_lossy(&log.await.unwrap().bytes).contains("waits for the pods")
    };
    assert!(!has_waited("secret-one").await);
    let mut db = object("StatefulSet", "db", json!({ "spec": { "replicas": 0 } }));
    db["metadata"]["annotations"]["muster/start-with"] = "{}".into();
    cluster.set_objects("workloads", &[db]);
    assert!(has_waited("secret-two").await);
}

#[tokio::test]
async fn hook_that_outlasts_the_deadline_fails_the_update() {
    let (mut cluster, _) = Cluster::installed(DEPLOYED).await;
    cluster.set_hook("Suspended");
    cluster.set_objects("workloads", &[]);
    cluster.set("hangs", "");
    cluster.step = Some(TRIAL);
    let error = cluster.start("0.0", &password("new")).await.unwrap_err();
    assert!(!error.is_transient() && error.to_string().ends_with("keeps running"), "{error}");
    assert!(cluster.changes().iter().all(|call| call.starts_with("helm upgrade")));
}

#[tokio::test]
async fn superseded_version_stops_waiting_for_its_hook() {
    let (cluster, history) = Cluster::installed(DEPLOYED).await;
    cluster.set("history", &format!("{history}3 v3 pending-upgrade muster other.3;"));
    cluster.set_hook("Suspended");
    cluster.set("hangs", "");
    crate::driver::pods::Pods::supersede(&cluster.driver, &cluster.job);
    let spec = cluster.spec("0.0");
    let error = cluster.driver.helm((&cluster.job, &spec), &["upgrade"], "").await.unwrap_err();
    assert!(error.to_string().starts_with("another version was ordered"), "{error}");
}

#[tokio::test]
async fn crash_ends_an_attempt_and_the_next_runs_no_helm() {
    let (cluster, _) = Cluster::installed(DEPLOYED).await;
    assert_eq!(cluster.with_restarts(0).await.phase, GuardPhase::Running);
    let exit = cluster.with_restarts(1).await.exit.unwrap();
    assert_eq!(exit.reason, ExitReason::Crashed);
    assert_eq!(exit.message, "container main of pod web exited with code 3");
    let log = cluster.driver.logs(&cluster.job, LogStream::Stderr, LogPosition::default(), 1_000);
    assert_eq!(log.await.unwrap().bytes, b"no database\n");
    cluster.start("0.0", &[]).await.unwrap();
    assert_calls(&cluster.changes(), &[]);
    assert_eq!(cluster.with_restarts(1).await.phase, GuardPhase::Running);
}

#[tokio::test]
async fn custom_resource_has_to_be_ready() {
    let cluster = Cluster::new(DEPLOYED).await;
    cluster.set("manifest", "apiVersion: example.com/v1\nkind: Database\nmetadata: {name: main}\n");
    cluster.start("0.0", &[]).await.unwrap();
    let status = json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } });
    cluster.set_objects("resources", &[object("Database", "main", status)]);
    assert_eq!(cluster.unready(&[]).await.unwrap(), "database main: Ready=False");
    let recovered = cluster.driver.recover().await.unwrap();
    assert!(recovered[0].state.unready.is_some(), "a restart of the agent makes it healthy");
}

#[tokio::test]
async fn slow_cluster_is_told_from_a_failed_release() {
    let cluster = Cluster::running().await;
    cluster.set("slow", "Unable to connect to the server: net/http: TLS handshake timeout");
    assert_eq!(cluster.driver.probe(&cluster.job).await.unwrap().checks, Checks::Unanswered);
    assert_eq!(cluster.start("1.0", &[]).await.unwrap_err().cause(), Cause::NoAnswer);
}

#[tokio::test]
async fn quiet_release_is_not_listed_with_each_look() {
    let cluster = Cluster::running().await;
    for _ in 0..5 {
        cluster.driver.probe(&cluster.job).await.unwrap();
    }
    let calls = fs::read_to_string(cluster.folder.path().join("calls")).unwrap();
    let lists = Vec::from_iter(calls.lines().filter(|call| call.contains("get deployments")));
    assert!(lists.len() < 5 && lists.iter().all(|call| call.contains("-n default")), "{calls}");
}

#[tokio::test]
async fn release_with_further_values_is_left_alone() {
    for status in ["deployed", "failed"] {
        let cluster = Cluster::new(&format!("1 v1 {status} muster;")).await;
        cluster.set_record(json!({ "config": { "password": "old", "db": { "enabled": true } } }));
        let error = cluster.start("0.0", &password("new")).await.unwrap_err().to_string();
        assert!(error.contains("the deployment lacks: db.enabled;"), "{error}");
        cluster.driver.end_release(&cluster.job, UNINSTALL).await.unwrap();
        cluster.driver.remove(&cluster.job).await.unwrap();
        assert_calls(&cluster.changes(), &[]);
    }
}

#[tokio::test]
async fn crashing_first_version_returns_to_the_adopted_revision() {
    let (cluster, _) = Cluster::installed("1 v1 deployed muster;").await;
    for restarts in 1..=3 {
        assert_eq!(cluster.with_restarts(restarts).await.phase, GuardPhase::Exited);
        let error = cluster.start("0.0", &[]).await.err();
        assert_eq!(error.is_some_and(|error| !error.is_transient()), restarts == 3);
    }
    assert_calls(&cluster.changes(), &["helm rollback shop 1", "kubectl label"]);
}

#[tokio::test]
async fn adoption_that_is_taken_back_leaves_the_release() {
    let (cluster, _) = Cluster::installed("1 v1 deployed muster;").await;
    cluster.driver.end_release(&cluster.job, UNINSTALL).await.unwrap();
    cluster.driver.remove(&cluster.job).await.unwrap();
    assert_calls(&cluster.changes(), &["helm rollback shop 1", "kubectl label"]);
}

#[tokio::test]
async fn unread_custom_resource_turns_no_restart_into_a_crash() {
    let cluster = Cluster::new(DEPLOYED).await;
    cluster.set("manifest", "apiVersion: example.com/v1\nkind: Database\nmetadata: {name: main}\n");
    let end = json!({ "terminated": { "exitCode": 3 } });
    let main =
        json!({ "name": "main", "restartCount": 3, "state": { "running": {} }, "lastState": end });
    let pod = json!({
        "kind": "Pod", "metadata": { "name": "main-0", "namespace": "default", "uid": "a", "ownerReferences": [{ "uid": "main" }] },
        "spec": { "restartPolicy": "Always" }, "status": { "containerStatuses": [main] },
    });
    cluster.set_objects("workloads", std::slice::from_ref(&pod));
    cluster.start("0.0", &[]).await.unwrap();
    let resource = object("Database", "main", json!({})).to_string();
    for answer in [&resource, "no JSON", &resource] {
        cluster.set("resources", answer);
        cluster.unready(std::slice::from_ref(&pod)).await;
        assert_eq!(cluster.driver.state(&cluster.job).phase, GuardPhase::Running, "{answer}");
    }
}

#[tokio::test]
async fn restart_after_a_return_keeps_the_newer_crd() {
    let cluster = Cluster::running().await;
    let with = |fields: Value| {
        let versions =
            json!([{ "name": "v1", "schema": { "openAPIV3Schema": { "properties": fields } } }]);
        object("CustomResourceDefinition", "shops", json!({ "spec": { "versions": versions } }))
            .to_string()
    };
    cluster.set("definitions", &with(json!({ "name": {}, "size": {} })));
    cluster.set("next-definitions", &with(json!({ "name": {} })));
    cluster.start("1.0", &[]).await.unwrap();
    let calls = cluster.changes();
    assert_calls(&calls, &["helm upgrade", "kubectl apply"]);
    assert!(calls[1].contains("muster-crds"), "{calls:?}");
}
