//! One host that runs images of busybox.

use super::{Registry, oci_layout, output};
use crate::story::{tasks::apply, web::run};
use serde_json::{Value, json};
use std::fs;
use tests::{Cluster, until_some};

/// Fills the present folder with busybox.
const BUSYBOX: &str = "mkdir bin; cp $(command -v busybox) bin; \
                       for name in $(busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done";

/// The cluster `north` with the host `h1`, whose agent is root.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    registry: Registry,
}

impl Site {
    /// `None` if this machine cannot be such a host.
    pub(super) fn start() -> Option<Self> {
        (prerequisites::require_programs(&["skopeo", "busybox", "tar"])
            && prerequisites::require(nix::unistd::geteuid().is_root(), "run as root"))
        .then_some(())?;
        let cluster = crate::acme_of(crate::BINARY, tests::ClusterSettings::steady(1), 1);
        let site = Self { registry: Registry::of(&cluster), cluster };
        let runs_containers = site.isolation("h1").contains("container: ");
        prerequisites::require(runs_containers, "run on a host that can run containers")
            .then_some(site)
    }

    /// The lines about isolation in a host's description.
    pub(super) fn isolation(&self, host: &str) -> String {
        let described = run(&self.cluster, &["describe", "host", host]).stdout;
        described.lines().filter(|line| line.contains("Isolation:")).collect::<Vec<_>>().join("\n")
    }

    /// Pushes `NAME:1`. Each script makes a layer in an empty folder; the first one finds busybox there.
    pub(super) fn push(&self, name: &str, user: &str, scripts: &[&str]) {
        let folder = self.cluster.root().join(format!("image-{name}"));
        let layer = |(number, script): (usize, &&str)| {
            let root = folder.join(number.to_string());
            fs::create_dir_all(&root).unwrap();
            let first = if number == 0 { BUSYBOX } else { ":" };
            let script = format!("umask 022; cd $0; {first}; {script}; tar -cf $0.tar .");
            output("sh", &["-ec", &script, root.to_str().unwrap()]);
            root.with_extension("tar")
        };
        let layers: Vec<_> = scripts.iter().enumerate().map(layer).collect();
        let config = json!({ "Cmd": ["sleep", "1000"], "User": user, "Env": ["PATH=/bin"] });
        let layout = oci_layout(&folder.join("layout"), &layers, &config);
        self.registry.push(&self.cluster, &layout, &format!("acme/{name}:1"));
    }

    /// Deploys `box:1` with these further fields.
    pub(super) fn deploy(&self, version: &str, mut application: Value) {
        let usual = json!({
            "name": "box", "version": version, "driver": "container", "numPartitions": 1, "image": "box:1", "init": true,
        });
        application.as_object_mut().unwrap().extend(usual.as_object().unwrap().clone());
        let manifest = |kind, spec| json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": "box" }, "spec": spec });
        let package =
            manifest("Package", json!({ "version": version, "applications": [application] }));
        let targets = json!({ "clusters": ["north"] });
        let deployment = manifest(
            "Deployment",
            json!({ "package": "box", "version": version, "targets": targets }),
        );
        apply(&self.cluster, &format!("{package}\n---\n{deployment}\n")).ok();
    }

    /// The words that a script prints in the container, as soon as that runs.
    pub(super) fn inside(&self, script: &str) -> String {
        let script = format!("exec 2>&1; {script}; true");
        let said = until_some("the container runs a command", 60, || {
            let words = ["exec", "box/north/box/0", "--", "sh", "-c", &script];
            Some(run(&self.cluster, &words)).filter(|said| said.code == 0)
        });
        said.stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}
