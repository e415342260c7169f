//! `muster cluster import --backups`: the agent gets the node's folders with the volume claims, at their own paths.

use super::{ImportFlags, list};
use crate::{
    failure::Failure,
    render::{say, visible},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, path::Path};

/// The variable that tells the agent which of its folders are the node's.
pub(super) const VARIABLE: &str = "MUSTER_NODE_FOLDERS";
/// The folder of the claims of k3s.
pub(super) const K3S: &str = "/var/lib/rancher/k3s/storage";
/// Paths that the pod needs for itself. No mount may hide them, or lie within them.
const OWN: &str = "/bin /data/agent /dev /etc /host /lib /lib64 /proc /sys /var/run";

/// Parses the value of `--backups`.
pub(super) fn folder(text: &str) -> Result<String, String> {
    let parts = Vec::from_iter(text.split('/').filter(|part| !["", "."].contains(part)));
    let folder = format!("/{}", parts.join("/"));
    // Kubernetes expands `$(NAME)` in the variable.
    let is_special = |letter: char| letter.is_control() || ":$".contains(letter);
    let most = model::limits::FACT_MAX_BYTES;
    if !text.starts_with('/') || parts.contains(&"..") || text.contains(is_special) {
        return Err("write an absolute path without `..`, `:` and `$`".to_owned());
    }
    if folder.len() > most {
        return Err(format!("a folder may have at most {most} bytes"));
    }
    let overlaps =
        |own: &str| Path::new(own).starts_with(&folder) || Path::new(&folder).starts_with(own);
    if folder == "/tmp" || OWN.split(' ').any(overlaps) {
        return Err("the agent's pod needs this path for itself".to_owned());
    }
    Ok(folder)
}

/// The folders to mount: the named ones and the cluster's own, or none without backups.
pub(super) fn folders(
    import: &ImportFlags,
    mut all: Vec<String>,
    nodes: usize,
) -> Result<Vec<String>, Failure> {
    if all.is_empty() {
        return Ok(all);
    }
    if nodes != 1 {
        let message = format!("backups of claims need a cluster of one node, but this has {nodes}");
        let remedy =
            "give --no-backups instead of --backups, and save the claims with another tool";
        return Err(Failure::usage(message, remedy).at("backups"));
    }
    let selector = "--field-selector=metadata.name=local-path-config";
    let settings = import.get(&["configmaps", "-A", selector])?;
    all.extend(of_cluster(&settings, &import.get(&["persistentvolumes"])?));
    all.push(K3S.to_owned());
    Ok(outermost(all))
}

/// The folders in the settings of local-path provisioners, and those of persistent volumes.
fn of_cluster(settings: &Value, volumes: &Value) -> Vec<String> {
    let mut all = Vec::new();
    for map in list(&settings["items"]) {
        let text = map["data"]["config.json"].as_str().unwrap_or_default();
        let config: Value = serde_json::from_str(text).unwrap_or_default();
        let classes = config["storageClassConfigs"].as_object().into_iter().flatten();
        for class in classes.map(|(_, class)| class).chain([&config]) {
            let paths = list(&class["nodePathMap"]).flat_map(|node| list(&node["paths"]));
            let paths = paths.chain([&class["sharedFileSystemPath"]]).filter_map(Value::as_str);
            all.extend(paths.filter(|path| !path.is_empty()).map(str::to_owned));
        }
    }
    for volume in list(&volumes["items"]) {
        let spec = &volume["spec"];
        let kind = spec["hostPath"]["type"].as_str().unwrap_or_default();
        let is_folder =
            spec["volumeMode"] != "Block" && (kind.is_empty() || kind.starts_with("Directory"));
        let path = spec["hostPath"]["path"].as_str().or(spec["local"]["path"].as_str());
        let Some(path) = path.filter(|_| is_folder) else { continue };
        // A provisioner puts later claims beside this one.
        let provisioner = &volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"];
        let parent = Path::new(path).parent().and_then(Path::to_str);
        let parent = parent.filter(|parent| provisioner.is_string() && folder(parent).is_ok());
        all.push(parent.unwrap_or(path).to_owned());
    }
    all
}

/// The usable folders that lie in no other.
fn outermost(all: Vec<String>) -> Vec<String> {
    let mut usable = BTreeSet::new();
    for path in BTreeSet::from_iter(all) {
        match folder(&path) {
            Ok(folder) => _ = usable.insert(folder),
            Err(why) => say(&format!("warning: the agent cannot have {}: {why}", visible(&path))),
        }
    }
    let is_inner = |inner: &String| {
        usable.iter().any(|outer| outer != inner && Path::new(inner).starts_with(outer))
    };
    usable.iter().filter(|folder| !is_inner(folder)).cloned().collect()
}

/// Mounts the folders, and the node's cgroups, in which the agent freezes pods.
pub(super) fn add_to(pod: &mut Value, folders: &[String]) {
    let same = folders.iter().map(|folder| (folder.as_str(), folder.as_str()));
    for (number, (from, to)) in same.chain([("/sys/fs/cgroup", "/host/sys/fs/cgroup")]).enumerate()
    {
        let name = format!("node-{number}");
        if let Some(volumes) = pod["volumes"].as_array_mut() {
            // Without a type, a missing folder is created, and a file does not keep the pod from starting.
            volumes.push(json!({ "name": name, "hostPath": { "path": from } }));
        }
        if let Some(mounts) = pod["containers"][0]["volumeMounts"].as_array_mut() {
            mounts.push(json!({ "name": name, "mountPath": to }));
        }
    }
    // SELinux gives the files of each pod a label that other containers cannot read.
    pod["securityContext"]["seLinuxOptions"] = json!({ "type": "spc_t" });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_provisioners_and_volumes_are_mounted_once_and_hide_nothing() {
        let config = json!({
            "nodePathMap": [{ "paths": ["/opt/claims/", "/data"] }],
            "storageClassConfigs": { "fast": { "sharedFileSystemPath": "/mnt/ssd" } },
        });
        let settings = json!({ "items": [{ "data": { "config.json": config.to_string() } }] });
        let made = json!({ "annotations": { "pv.kubernetes.io/provisioned-by": "any" } });
        let volumes = json!({ "items": [
            { "spec": { "hostPath": { "path": "/opt/claims/pvc-1" } } },
            { "spec": { "local": { "path": "/data/db" } } },
            { "spec": { "hostPath": { "path": "/srv/all/pvc-2" } }, "metadata": made },
            { "spec": { "hostPath": { "path": "/run/a.sock", "type": "Socket" } } },
            { "spec": { "hostPath": { "path": "/" } } },
            { "spec": { "nfs": { "path": "/export" } } },
        ] });
        let mounted = outermost(of_cluster(&settings, &volumes));
        assert_eq!(mounted, ["/data/db", "/mnt/ssd", "/opt/claims", "/srv/all"]);
        for bad in ["", "srv", "/srv/../etc", "/a:b", "/$(MUSTER_TOKEN)", "/var", "/etc/muster"] {
            assert!(folder(bad).is_err(), "{bad}");
        }
    }
}
