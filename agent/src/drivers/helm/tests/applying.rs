//! Changes that Helm alone would not bring to the pods, or not in time.

use super::*;

fn reader(name: &str, pod: Value) -> Value {
    object("Deployment", name, json!({ "spec": { "template": { "spec": pod } } }))
}

impl Cluster {
    /// Lets the ConfigMap and the Secret `shop` have a level.
    fn set_level(&self, level: &str) {
        let data = json!({ "data": { "level": level, "color": "red" } });
        let objects = ["ConfigMap", "Secret"].map(|kind| object(kind, "shop", data.clone()));
        self.set_objects("sources", &objects);
    }

    /// The changes up to the end of another start.
    async fn restart_calls(&self) -> Vec<String> {
        self.start("0.0", &[]).await.unwrap();
        self.changes()
    }
}

#[tokio::test]
async fn changed_contents_restart_the_workloads_that_read_them() {
    let cluster = Cluster::running().await;
    let key = |key| json!([{ "env": [{ "valueFrom": { "configMapKeyRef": { "name": "shop", "key": key } } }] }]);
    let whole = json!({ "configMap": { "name": "shop" } });
    let mut workloads = [
        reader(
            "all",
            json!({ "containers": [{ "envFrom": [{ "configMapRef": { "name": "shop" } }] }] }),
        ),
        reader("init", json!({ "initContainers": key("level") })),
        reader("projected", json!({ "volumes": [{ "projected": { "sources": [whole] } }] })),
        reader("secret", json!({ "volumes": [{ "secret": { "secretName": "shop" } }] })),
        reader("other-key", json!({ "containers": key("color") })),
        reader("checksum", json!({ "volumes": [whole] })),
    ];
    cluster.set_objects("workloads", &workloads);
    cluster.set_level("info");
    assert_calls(&cluster.restart_calls().await, &["helm upgrade"]);

    // An attempt writes the objects and does not end.
    cluster.set("error", "Error: post-upgrade hooks failed");
    cluster.start("0.0", &[]).await.unwrap_err();
    fs::remove_file(cluster.folder.path().join("error")).unwrap();
    cluster.set_level("debug");
    workloads[5]["spec"]["template"]["metadata"] = json!({ "annotations": { "checksum": "2" } });
    cluster.set_objects("workloads", &workloads);
    assert_calls(
        &cluster.restart_calls().await[2..],
        &[
            "kubectl patch Deployment all",
            "kubectl patch Deployment init",
            "kubectl patch Deployment projected",
            "kubectl patch Deployment secret",
        ],
    );
    assert_eq!(cluster.unready(&[]).await, None);
    cluster.set_objects("workloads", &workloads);
    assert_calls(&cluster.restart_calls().await, &["helm upgrade"]);
}

#[tokio::test]
async fn client_side_apply_is_used_where_only_it_works() {
    let cluster = Cluster::running().await;
    cluster.set("dry-run", r#"{"manifest": "kind: Service"}"#);
    let is_on_server = async || cluster.restart_calls().await[0].contains("--server-side=true");
    cluster.set_record(json!({ "apply_method": "ssa" }));
    assert!(is_on_server().await);
    cluster.set("no-server", "");
    assert!(!is_on_server().await);
    cluster.set("no-client", "");
    assert!(is_on_server().await, "a mistyped field stays an error");
    cluster.set("no-server", "env: duplicate entries for key MODE");
    assert!(!is_on_server().await, "the namespace may be missing");
    cluster.set("no-server", "");
    cluster.set_record(json!({}));
    assert!(!is_on_server().await, "Helm 3 has let it pass");
}

#[tokio::test]
async fn client_side_apply_is_completed() {
    let cluster = Cluster::running().await;
    cluster.set_record(json!({ "apply_method": "csa", "manifest": "kind: Deployment" }));
    let with = |name: &str, last: &str| {
        let env = json!([{ "name": "MODE", "value": "a" }, { "name": last, "value": "b" }]);
        let mut workload = reader(name, json!({ "containers": [{ "name": "main", "env": env }] }));
        workload["apiVersion"] = "apps/v1".into();
        workload
    };
    let page = object("Page", "home", json!({ "apiVersion": "example.com/v1" }));
    cluster.set_objects("converted", &[with("twice", "MODE"), with("once", "SIZE"), page]);
    assert_calls(
        &cluster.restart_calls().await[2..],
        &["kubectl patch Deployment.v1.apps twice", "kubectl patch Page.v1.example.com home"],
    );
}

#[tokio::test]
async fn pods_of_an_autoscaler_count_once_they_have_been_ready() {
    let cluster = Cluster::new(DEPLOYED).await;
    cluster.set("manifest", "kind: Deployment\nmetadata: {name: web}\nspec: {replicas: 2}\n");
    cluster.start("0.0", &[]).await.unwrap();
    for (wanted, updated, ready, is_ready) in [
        (5, 5, 1, false),
        (5, 3, 2, false),
        (5, 5, 2, true),
        (5, 5, 4, true),
        (5, 5, 3, false),
        (1, 1, 1, true),
        (3, 3, 1, true),
    ] {
        let status =
            json!({ "replicas": wanted, "updatedReplicas": updated, "readyReplicas": ready });
        let web = object(
            "Deployment",
            "web",
            json!({ "spec": { "replicas": wanted }, "status": status }),
        );
        assert_eq!(cluster.unready(&[web]).await.is_none(), is_ready, "{status}");
    }
}
