//! Kubernetes clusters of one node, in namespaces of their own.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

/// One cluster. It ends with this.
pub(in crate::story) struct Kubernetes {
    folder: PathBuf,
}

fn tool(verb: &str, folder: &Path, more: &[&str]) -> bool {
    let tool = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/kubernetes/k8s-dev");
    let output = Command::new(tool).arg(verb).arg(folder).args(more).output().unwrap();
    if !output.status.success() {
        println!("{}", String::from_utf8_lossy(&output.stderr));
    }
    output.status.success()
}

impl Kubernetes {
    /// Starts clusters side by side.
    pub(in crate::story) fn start<const N: usize>(root: &Path) -> [Self; N] {
        let all: [Self; N] = std::array::from_fn(|at| Self { folder: root.join(format!("k{at}")) });
        let up = |cluster: &Self| tool("up", &cluster.folder, &[]);
        // The first one fetches programs that are missing.
        let are_up = up(&all[0])
            && thread::scope(|scope| {
                let others: Vec<_> =
                    all[1..].iter().map(|cluster| scope.spawn(move || up(cluster))).collect();
                others.into_iter().all(|thread| thread.join().unwrap())
            });
        assert!(are_up, "a Kubernetes cluster did not start");
        all
    }

    /// Starts a cluster whose node has this name.
    pub(in crate::story) fn named(root: &Path, node: &str) -> Self {
        let cluster = Self { folder: root.join(node) };
        fs::create_dir(&cluster.folder).unwrap();
        fs::write(cluster.folder.join("name"), node).unwrap();
        assert!(tool("up", &cluster.folder, &[]), "the Kubernetes cluster did not start");
        cluster
    }

    /// Stops the node, and deletes its disk.
    pub(in crate::story) fn destroy(&self) {
        assert!(tool("down", &self.folder, &[]));
        fs::remove_dir_all(&self.folder).unwrap();
    }

    /// The cluster that another program will start in this folder.
    pub(in crate::story) fn at(folder: PathBuf) -> Self {
        Self { folder }
    }

    pub(in crate::story) fn kubeconfig(&self) -> PathBuf {
        self.folder.join("kubeconfig")
    }

    /// Lets the node reach an address of this machine.
    pub(in crate::story) fn reach(&self, address: &str) {
        let (_, port) = address.rsplit_once(':').unwrap();
        assert!(tool("reach", &self.folder, &[port]));
    }

    /// Lets the node fetch images from a registry with this certificate authority.
    pub(in crate::story) fn trust(&self, registry: &str, authority: &Path) {
        let folder = self.folder.join("node/k8s/certs.d").join(registry);
        fs::create_dir_all(&folder).unwrap();
        fs::copy(authority, folder.join("ca.pem")).unwrap();
        let inside = format!("/k8s/certs.d/{registry}/ca.pem");
        let hosts = format!(
            "server = 'https://{registry}'\n[host.'https://{registry}']\nca = '{inside}'\n"
        );
        fs::write(folder.join("hosts.toml"), hosts).unwrap();
        self.reach(registry);
    }

    /// Makes the agent on the node the mirror of all registries that have no settings of their own.
    pub(in crate::story) fn use_mirror(&self) {
        let folder = self.folder.join("node/k8s/certs.d/_default");
        fs::create_dir_all(&folder).unwrap();
        let hosts = format!(
            "[host.'http://{}']\ncapabilities = ['pull', 'resolve']\n",
            artifact::chart::pods::MIRROR
        );
        fs::write(folder.join("hosts.toml"), hosts).unwrap();
    }

    /// Restarts the node. It then reaches nothing, and has none of these images.
    pub(in crate::story) fn restart_without(&self, repository: &str) {
        let remove = format!(
            "ctr -n k8s.io images ls -q | grep -F {repository} | xargs ctr -n k8s.io images rm --sync"
        );
        assert!(tool("exec", &self.folder, &["sh", "-c", &remove]));
        assert!(tool("down", &self.folder, &[]) && tool("up", &self.folder, &[]));
    }

    /// The output of a program that speaks to this cluster. It must succeed.
    pub(in crate::story) fn ask(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = Command::new(program);
        let output = command.args(arguments).env("KUBECONFIG", self.kubeconfig()).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{program} {arguments:?}: {errors}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// A field of an object; empty if it is not there.
    pub(in crate::story) fn field(&self, object: &str, path: &str) -> String {
        self.ask(
            "kubectl",
            &["get", object, "--ignore-not-found", "-o", &format!("jsonpath={{{path}}}")],
        )
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        tool("down", &self.folder, &[]);
    }
}
