//! The decisions about claims, without a cluster.

use std::path::{Path, PathBuf};

use model::{ClaimFacts, ClaimObstacle, JobKey, Name, Slot};

use super::definition::Definition;
use super::folder::Storage;
use super::owners::{Chart, OWNERS, Role, Stage, decide, volume_of};
use super::survey::Found;
use super::*;
use crate::driver::JobId;
use crate::volumes::claims::Claim;

fn chart(name: &str, stage: Stage) -> Chart {
    let [tenant, deployment, cluster, application] =
        ["acme", name, "north", name].map(|text| Name::new(text).unwrap());
    let key = JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) };
    let release = HelmRelease { name: name.to_owned(), namespace: "shop".to_owned() };
    let (job, named) = (JobId::new(name).unwrap(), Some(Default::default()));
    Chart { job, key, release, stage, named, operated: Vec::new() }
}

/// An object that Helm has made for a release.
fn object(kind: &str, name: &str, release: &str, spec: Value) -> Value {
    let annotations =
        json!({ "meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": "shop" });
    json!({ "kind": kind, "metadata": { "name": name, "namespace": "shop", "annotations": annotations }, "spec": spec })
}

fn claim(name: &str, release: &str) -> Value {
    object("PersistentVolumeClaim", name, release, json!({ "volumeName": "disk" }))
}

/// Marks a claim, and returns the deployment and role of each owner.
fn mark(claim: &mut Value, charts: &[Chart], objects: &[Value]) -> String {
    let owners = decide(claim, charts, objects);
    claim["metadata"]["annotations"][OWNERS] = json!(owners).to_string().into();
    owners
        .iter()
        .map(|(entry, role)| format!("{} {role:?};", entry.split('/').nth(1).unwrap()))
        .collect()
}

#[test]
fn claim_stays_a_volume_until_it_is_given_back_or_inherited() {
    let volumes = json!([{ "persistentVolumeClaim": { "claimName": "data" } }]);
    let spec = json!({ "template": { "spec": { "volumes": volumes } } });
    let web = [object("Deployment", "web", "web", spec)];
    let both = [chart("db", Stage::Present), chart("web", Stage::Present)];
    let mut data = claim("data", "db");
    assert_eq!(mark(&mut data, &both, &web), "db Own;web Foreign;");
    // A restore comes before the workloads.
    assert_eq!(mark(&mut data, &both, &[]), "db Own;web Foreign;");
    assert_eq!(mark(&mut data, &[chart("web", Stage::JustInstalled)], &[]), "db Own;");
    let gone = [chart("db", Stage::Uninstalled { delete_claims: false })];
    assert_eq!(mark(&mut data, &gone, &[]), "db Own;");
    assert_eq!(mark(&mut data, &both[1..], &web), "web Own;");
    assert_eq!(mark(&mut data, &[chart("web", Stage::GivenBack)], &web), "");
    assert_eq!(mark(&mut claim("other", "user"), &both, &web), "");
}

#[test]
fn claim_keeps_the_owners_that_kubernetes_has_refused_to_note() {
    let mut data = claim("data", "db");
    data["metadata"]["uid"] = "1".into();
    let owners = decide(&data, &[chart("db", Stage::Present)], &[]);
    let mut record = survey::Record::default();
    record.unmarked.extend(["1", "gone"].map(|uid| (uid.to_owned(), owners.clone())));
    assert_eq!(mark(&mut record.complete(&[data])[0], &[], &[]), "db Own;");
    assert_eq!(record.unmarked.len(), 1);
}

#[test]
fn only_fewer_replicas_leave_a_claim_of_a_stateful_set_unused() {
    let spec =
        json!({ "replicas": 0, "volumeClaimTemplates": [{ "metadata": { "name": "data" } }] });
    let (db, mut set) = ([chart("db", Stage::Present)], [object("StatefulSet", "db", "db", spec)]);
    set[0]["metadata"]["annotations"]["muster/start-with"] = r#"{"replicas":1}"#.into();
    assert_eq!(mark(&mut claim("data-db-1", ""), &db, &set), "db Own;");
    assert_eq!(mark(&mut claim("data-db-old-1", ""), &db, &set), "");
    assert!(!db[0].is_without(&claim("data-db-0", ""), &set));
    assert!(db[0].is_without(&claim("data-db-1", ""), &set));
    let [first, second] =
        ["data-db-0", "data-db-1"].map(|name| volume_of(&db[0].key, &claim(name, "")));
    assert!(db[0].has_shed(&second, &set) && !db[0].has_shed(&first, &set));
    assert!(!db[0].has_shed(&second, &[]), "it has vanished with its workload");
}

#[test]
fn only_a_plain_folder_of_the_only_node_has_no_obstacle() {
    let (bound, all) = (json!({ "status": { "phase": "Bound" } }), [PathBuf::from("/")]);
    let storage = Storage { nodes: 1, visible: &all, own: Path::new("/agent/own") };
    let at = |path: &str| json!({ "spec": { "local": { "path": path } } });
    assert_eq!(storage.folder(&bound, &at("/disk/db")), Ok("/disk/db".into()));
    for path in ["/", "/etc/db", "/var/lib", "/agent", "/agent/own/data", "/disk/../etc"] {
        assert_eq!(storage.folder(&bound, &at(path)), Err(ClaimObstacle::NoAccess), "{path}");
    }
    let (blind, large) = (Storage { visible: &[], ..storage }, Storage { nodes: 2, ..storage });
    assert_eq!(blind.folder(&bound, &at("/disk")), Err(ClaimObstacle::NoAccess));
    assert_eq!(large.folder(&bound, &at("/disk")), Err(ClaimObstacle::SeveralNodes));
    let nfs = json!({ "spec": { "nfs": {} } });
    assert_eq!(storage.folder(&bound, &nfs), Err(ClaimObstacle::NotAFolder));
    assert_eq!(storage.folder(&json!({}), &Value::Null), Err(ClaimObstacle::Unbound));
}

#[test]
fn definition_binds_on_a_node_of_another_name() {
    let node = |name: &str| json!({ "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } } });
    let spec = json!({ "claimRef": { "uid": "1" }, "nodeAffinity": { "values": ["old"] } });
    let mut data = claim("data", "db");
    data["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"] = "yes".into();
    let key = volume_of(&chart("db", Stage::Present).key, &data);
    let mut found = Found {
        owners: [(owners::entry(&key), Role::Own)].into(),
        claim: Claim { key, uid: String::new(), facts: ClaimFacts::default(), folder: None },
        object: data,
        volume: object("PersistentVolume", "disk", "db", spec),
    };
    let made = Definition::of(&found, &node("old"), &[]).on(&node("new"));
    let spec = json!({ "claimRef": { "namespace": "shop", "name": "data" }, "nodeAffinity": { "values": ["new"] } });
    assert_eq!(made[0]["spec"], spec);
    assert_eq!(made[1]["metadata"]["annotations"], claim("data", "db")["metadata"]["annotations"]);
    found.volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] =
        "local-path".into();
    let made = Definition::of(&found, &node("old"), &[]).on(&node("new"));
    assert_eq!((made.len(), &made[0]["spec"]["volumeName"]), (1, &Value::Null));
    assert_eq!(made[0]["metadata"]["annotations"]["volume.kubernetes.io/selected-node"], "new");
    let with_pod = Definition::of(&found, &node("old"), &[json!({ "kind": "Pod" })]);
    assert!(!with_pod.is_of(&found.claim.key));
}

#[test]
fn group_of_a_pod_is_found_with_both_versions_and_drivers() {
    for group in [
        "freezer/own/kubepods/besteffort/poda-b",
        "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-poda_b.slice",
    ] {
        let root = tempfile::tempdir().unwrap();
        let group = root.path().join(group);
        std::fs::create_dir_all(&group).unwrap();
        assert_eq!(freezer::group_in(root.path(), "a-b"), None, "its containers are elsewhere");
        std::fs::create_dir(group.join("container")).unwrap();
        assert_eq!(freezer::group_in(root.path(), "a-b"), Some(group));
    }
}

#[test]
fn dump_never_guesses_between_pods() {
    let pod = |name: &str| {
        let metadata =
            json!({ "name": format!("{name}-0"), "ownerReferences": [{ "name": name }] });
        json!({ "metadata": metadata, "spec": { "volumes": [{ "persistentVolumeClaim": {} }] }, "status": { "phase": "Running" } })
    };
    let pods = [pod("db"), pod("db-cache")];
    assert_eq!(volumes::choose(&pods[..1], "").unwrap(), &pods[0]);
    assert_eq!(volumes::choose(&pods, "db-cache").unwrap(), &pods[1]);
    assert_eq!(volumes::choose(&pods, "").unwrap_err().kind(), std::io::ErrorKind::InvalidInput);
    let hook = [json!({ "metadata": { "name": "migrate" }, "status": { "phase": "Succeeded" } })];
    for wanted in ["", "db"] {
        assert_eq!(volumes::choose(&hook, wanted).unwrap_err().kind(), std::io::ErrorKind::Other);
    }
}

#[test]
fn only_the_workload_of_a_dump_runs_during_its_load() {
    let app = object("Deployment", "shop", "shop", json!({}));
    let db = object("StatefulSet", "shop-db", "shop", json!({ "volumeClaimTemplates": [{}] }));
    for pod in ["", "shop-db", "shop-db-0", "statefulset/shop-db"] {
        assert_eq!(seclusion::others(&[&app, &db], pod), [&app], "{pod}");
    }
    assert!(seclusion::others(&[&app, &db], "typo").is_empty());
}

#[test]
fn pods_are_not_scaled_away_from_a_claim_that_is_being_deleted() {
    let volumes = json!([{ "persistentVolumeClaim": { "claimName": "data" } }]);
    let pod = json!({ "metadata": { "namespace": "db" }, "spec": { "volumes": volumes } });
    let check = |name: &str, deleted: Option<&str>| {
        let metadata = json!({ "namespace": "db", "name": name, "deletionTimestamp": deleted });
        super::pause::check_claims_stay(&[&pod], &[json!({ "metadata": metadata })])
    };
    assert!(check("data", None).is_ok() && check("other", Some("now")).is_ok());
    assert!(check("data", Some("now")).unwrap_err().to_string().contains("claim db/data"));
}
