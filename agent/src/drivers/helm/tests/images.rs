//! The images of pods, and the way to those pods.

use artifact::chart::pods::NO_STATUS;

use super::*;
use crate::driver::PodImage;
use crate::driver::pods::Pods;

fn manifest(image: &str, more: &str) -> String {
    format!(
        "kind: Pod\nmetadata: {{name: web}}\nspec: {{containers: [{{image: '{image}'}}], {more}}}\n"
    )
}

impl Cluster {
    /// Pulls for an update from `web:1` to a manifest. The pulling pod gets this status of its container.
    async fn pull(&self, rendered: &str, status: Value) -> Result<(), DriverError> {
        self.set_record(json!({ "manifest": manifest("web:1", "") }));
        self.set("rendered", rendered);
        let pod = object("Pod", "pull", json!({ "status": { "containerStatuses": [status] } }));
        self.set("pulling", &pod.to_string());
        self.driver.pull(&self.job, self.spec("0.0"), &[]).await
    }

    async fn with_pod(&self, image: &str, digest: &str) -> JobState {
        let status = json!({
            "containerStatuses": [{ "name": "main", "imageID": format!("web@{digest}") }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        });
        let pod = json!({ "spec": { "containers": [{ "name": "main", "image": image }] }, "status": status });
        self.unready(&[object("Pod", "web", pod)]).await;
        self.driver.probe(&self.job).await.unwrap()
    }
}

fn failed(message: &str) -> Value {
    json!({ "state": { "waiting": { "reason": "ErrImagePull", "message": message } } })
}

#[tokio::test]
async fn update_fails_only_for_an_image_that_was_really_tried() {
    let cluster = Cluster::running().await;
    cluster.pull(&manifest("web:1", ""), failed("not found")).await.unwrap();
    assert_calls(&cluster.changes(), &[]);

    let new = manifest("web:2", "nodeSelector: {disk: ssd}");
    cluster.pull(&new, json!({ "imageID": "any" })).await.unwrap();
    let pod = fs::read_to_string(cluster.folder.path().join("pod")).unwrap();
    assert!(["web:2", "IfNotPresent", "ssd"].iter().all(|word| pod.contains(word)), "{pod}");
    // All pods fail alike, so the last two also give the error of the probe.
    let (away, denied) = (format!("{NO_STATUS} i/o timeout"), format!("{NO_STATUS} x509: unknown"));
    for (message, is_transient) in [
        ("web:2: not found", false),
        ("no route to host", true),
        (away.as_str(), true),
        (denied.as_str(), false),
    ] {
        let error = cluster.pull(&new, failed(message)).await.unwrap_err();
        assert_eq!((error.cause(), error.is_transient()), (Cause::Image, is_transient));
    }
    assert!(cluster.changes().iter().all(|call| !call.starts_with("helm")));

    let private = manifest("web:2", "imagePullSecrets: [{name: login}]");
    cluster.pull(&private, failed("401 Unauthorized")).await.unwrap();
    cluster.set("refusal", "exceeded quota");
    cluster.pull(&new, failed("not found")).await.unwrap();
    cluster.start("0.0", &[]).await.unwrap();
    let log = cluster.driver.logs(&cluster.job, LogStream::Stderr, LogPosition::default(), 1_000);
    assert_eq!(
        log.await.unwrap().bytes,
        b"warning: web:2 was not pulled ahead: kubectl: exceeded quota\n"
    );
}

#[tokio::test]
async fn deleted_image_returns_for_a_pod_that_names_its_digest() {
    let cluster = Cluster::running().await;
    let (name, mirrored) = ("web:1@sha256:own".to_owned(), Some("sha256:plain".to_owned()));
    let served = [PodImage { name, digests: Vec::new(), mirrored }];
    let pulled = json!({ "status": { "containerStatuses": [{ "imageID": "any" }] } });
    cluster.set("pulling", &object("Pod", "pull", pulled).to_string());
    for (image, state, pulls) in [
        ("web@sha256:own", json!({ "waiting": { "reason": "ImagePullBackOff" } }), 2),
        ("web@sha256:own", json!({ "running": {} }), 0),
        ("web@sha256:other", json!({ "waiting": { "reason": "ErrImagePull" } }), 0),
    ] {
        let containers = json!([{ "name": "init", "image": image }]);
        let spec = json!({ "nodeName": "edge", "hostNetwork": true, "initContainers": containers });
        let status = json!({ "initContainerStatuses": [{ "name": "init", "state": state }] });
        let pod = object("Pod", "web", json!({ "spec": spec, "status": status }));
        cluster.set_objects("workloads", &[pod]);
        restore_images(&cluster.driver.kubernetes, &served).await.unwrap();
        let calls = cluster.changes();
        assert_eq!(calls.iter().filter(|call| call.starts_with("kubectl create")).count(), pulls);
    }
    let last = fs::read_to_string(cluster.folder.path().join("pod")).unwrap();
    assert!(["web@sha256:own", "hostNetwork", "edge"].iter().all(|word| last.contains(word)));
}

#[tokio::test]
async fn pod_has_to_run_the_image_of_its_package() {
    let mut cluster = Cluster::running().await;
    let digests = vec!["sha256:own".to_owned()];
    cluster.images =
        vec![PodImage { name: "web:1@sha256:own".to_owned(), digests, mirrored: None }];
    cluster.pull(&manifest("web:1", ""), json!({ "imageID": "any" })).await.unwrap();
    cluster.start("0.0", &[]).await.unwrap();
    let other = "pod web runs library/web:1 as sha256:other, but its package has sha256:own";
    let unready = cluster.with_pod("library/web:1", "sha256:other").await.unready.unwrap();
    assert!(unready.starts_with(other), "the update is not done: {unready}");
    for (image, digest, reason) in [
        ("web:1", "sha256:own", model::NO_MIRROR),
        ("web:1", "sha256:other", model::OTHER_IMAGE),
        ("web:2", "sha256:own", model::OTHER_IMAGE),
    ] {
        let state = cluster.with_pod(image, digest).await;
        assert_eq!((state.unready, state.image_flaw.unwrap().0.as_str()), (None, reason));
    }
}

#[tokio::test]
async fn operator_reaches_only_the_pods_of_the_release() {
    let cluster = Cluster::running().await;
    let pod = |name: &str, owner: &str| {
        let metadata = json!({ "name": name, "namespace": "default", "uid": name, "ownerReferences": [{ "uid": owner }] });
        json!({ "kind": "Pod", "metadata": metadata, "spec": { "containers": [{ "name": "main" }] } })
    };
    let all = [object("StatefulSet", "db", json!({})), pod("db-0", "db"), pod("other-0", "other")];
    cluster.set_objects("workloads", &all);
    let listed = cluster.driver.list(&cluster.job).await.unwrap().pods;
    assert_eq!(Vec::from_iter(listed.iter().map(|pod| &pod.name)), ["db-0"]);
    let place = |pod: &str| api::v1::PodContainer { pod: pod.to_owned(), ..Default::default() };
    let (own, other, job) = (place("db-0"), place("other-0"), &cluster.job);
    fs::write(cluster.folder.path().join("log"), "2026-01-01T00:00:00Z no database\n").unwrap();
    let log = Pods::log(&cluster.driver, job, &own, false).await.unwrap();
    let read = guard::logs::read(log.folder(), LogStream::Stdout, LogPosition::default(), 100);
    assert_eq!(read.unwrap().bytes, b"no database\n");
    cluster.changes();
    assert!(Pods::log(&cluster.driver, job, &other, false).await.is_err());
    assert!(cluster.driver.run(job, &other, &["sh".to_owned()], None).await.is_err());
    assert!(cluster.driver.forward(job, "other-0", 80).await.is_err());
    let calls = fs::read_to_string(cluster.folder.path().join("calls")).unwrap();
    assert!(!calls.contains("other-0"), "{calls}");
}
