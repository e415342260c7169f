//! The copies of the logs of pods for log sinks.

use super::*;
use crate::driver::pods::{ContainerOutput, Pods};

#[tokio::test]
async fn copy_has_each_line_of_an_own_container_once() {
    let cluster = Cluster::running().await;
    let statuses = json!({ "status": { "containerStatuses": [
        { "name": "main", "state": { "running": {} } },
        { "name": "late", "state": { "waiting": {} } },
    ] } });
    let mut foreign = object("Pod", "other", statuses.clone());
    foreign["metadata"]["annotations"] = json!({});
    cluster.set_objects("workloads", &[object("Pod", "web", statuses), foreign]);
    let containers = cluster.driver.containers(&cluster.job).await.unwrap();
    let [container] = &containers[..] else { panic!("{containers:?}") };
    assert_eq!((&*container.name.pod, &*container.name.name), ("web", "main"));

    let (folder, since) = (tempfile::tempdir().unwrap(), model::Timestamp(1_000));
    let append = || {
        cluster.driver.append_log(&container.name, ContainerOutput::Stored, folder.path(), since)
    };
    let first = "1970-01-01T00:00:00Z old\n1970-01-01T00:00:02.000000001Z one\n";
    cluster.set("log", &format!("{first}1970-01-01T00:00:02.000000002Z tw"));
    cluster.set("broken", "");
    append().await.unwrap_err();
    fs::remove_file(cluster.folder.path().join("broken")).unwrap();
    cluster.set("log", &format!("{first}1970-01-01T00:00:02.000000002Z two"));
    append().await.unwrap();
    append().await.unwrap();
    assert_eq!(fs::read_to_string(folder.path().join("stdout.0")).unwrap(), "one\ntwo\n");
}
