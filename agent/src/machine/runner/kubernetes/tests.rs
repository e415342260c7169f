//! Operations on a cluster that consists of files. Each order is carried out by a new agent.

use super::*;
use crate::{
    config::{AgentConfig, HostKubernetesConfig},
    downloads::ImageError,
    images::FakeImages,
    machine::{Handover, OperationHandle, OperationOutput},
};
use futures::{FutureExt, future::BoxFuture};
use model::{
    HostAction::{InstallKubernetes, RemoveKubernetes, UpgradeKubernetes},
    Name,
};
use std::{
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tokio::{task::JoinSet, time::timeout};
use v1::HostRunState;

/// Stands for `helm` and `kubectl`, and answers from the files beside the kubeconfig.
const PROGRAM: &str = r#"#!/bin/sh
cd "${KUBECONFIG%/*}"
[ "$1" = version ] && exec cat helm-version
[ -e api ] || { cat api-error >&2; exit 1; }
case "$2" in
--raw) printf '{"gitVersion": "%s"}' "$(cat api)" ;;
namespace) printf '{"metadata": {"uid": "%s"}}' "$(cat uid)" ;;
nodes) printf '{"items": [{"status": {"nodeInfo": {"kubeletVersion": "%s"}, "conditions": [{"type": "Ready", "status": "%s"}]}}]}' "$(cat node)" "$(cat ready)" ;;
*) echo '{"items": [{"metadata": {"namespace": "shop", "name": "data"}}]}' ;;
esac
"#;
/// The kubeconfig is no YAML, so that a real kubectl could not use it.
const START: &str = "test -x \"$MUSTER_KUBERNETES_FILES/helm\" && echo '[' >kubeconfig && \
                     echo \"$MUSTER_KUBERNETES_VERSION\" | tee installed api >node";

/// Every distribution has the programs in this folder.
struct Programs(PathBuf);

impl Programs {
    fn copy_to(&self, folder: &Path) {
        for name in ["helm", "kubectl"] {
            // A file that this process has written may be open in the child of another test.
            let mut copy = std::process::Command::new("cp");
            assert!(
                copy.arg(self.0.join("program")).arg(folder.join(name)).status().unwrap().success()
            );
            fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
    }
}

impl DistributionSource for Programs {
    fn fetch_files<'a>(
        &'a self,
        _tenant: &'a Name,
        _manifest: Digest,
        folder: &'a Path,
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        self.copy_to(folder);
        std::future::ready(Ok(())).boxed()
    }
}

struct Agent {
    link: OperationHandle,
    local: HostKubernetes,
    task: JoinSet<Handover>,
}

impl Agent {
    async fn until(&mut self, holds: impl Fn(&OperationOutput) -> bool) -> OperationOutput {
        let found = timeout(Duration::from_secs(60), self.link.findings.wait_for(holds)).await;
        found.unwrap().unwrap().clone()
    }

    /// The state and the text with which the run ends.
    async fn result(&mut self) -> String {
        let has_ended = |found: &OperationOutput| {
            found.report.as_ref().is_some_and(|report| report.state() != HostRunState::Running)
        };
        let report = self.until(has_ended).await.report.unwrap();
        format!("{:?}: {}", report.state(), report.text)
    }
}

struct Machine {
    root: tempfile::TempDir,
    config: AgentConfig,
    tenant: &'static str,
    /// The id of the last order.
    id: u64,
}

impl Machine {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let at = root.path().display();
        let command =
            |name: &str, work: &str| format!("cd {at}; echo {name} >>calls; . ./hook; {work}");
        let mut config = AgentConfig::new(root.path().join("agent"));
        config.machine.kubernetes = HostKubernetesConfig {
            install_command: command("install", START),
            upgrade_command: command("upgrade", START),
            remove_command: command("remove", "rm -f kubeconfig installed api"),
            version_command: format!(
                "cd {at}; [ ! -e installed ] || echo \"k3s version $(cat installed)\""
            ),
            kubeconfig: root.path().join("kubeconfig"),
            ready_ms: 0,
            ..HostKubernetesConfig::default()
        };
        let machine = Self { root, config, tenant: "acme", id: 0 };
        machine.write(&[
            ("program", PROGRAM),
            ("helm-version", "v4.1.0"),
            ("api-error", "refused"),
        ]);
        machine.write(&[("uid", "first"), ("ready", "True"), ("hook", ""), ("calls", "")]);
        let programs = machine.config.data.join("kubernetes/bin");
        fs::create_dir_all(&programs).unwrap();
        machine.programs().copy_to(&programs);
        machine
    }

    async fn with(version: &str) -> Self {
        let mut machine = Self::new();
        let installed = format!("Succeeded: Kubernetes {version} is installed");
        assert_eq!(machine.order(InstallKubernetes, version).await, installed);
        machine.write(&[("calls", "")]);
        machine
    }

    fn programs(&self) -> Programs {
        Programs(self.root.path().to_owned())
    }

    fn write(&self, files: &[(&str, &str)]) {
        files.iter().for_each(|(name, text)| fs::write(self.root.path().join(name), text).unwrap());
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.root.path().join("calls")).unwrap()
    }

    /// An agent without an order.
    fn start(&self) -> Agent {
        let local = HostKubernetes::of(&self.config).unwrap();
        let (runner, link) = OperationRunner::new(
            self.config.machine.clone(),
            &self.config.data,
            (Arc::new(FakeImages::default()), Name::new(self.tenant).unwrap()),
        );
        let source: Arc<dyn DistributionSource> = Arc::new(self.programs());
        let mut task = JoinSet::new();
        task.spawn(runner.with_kubernetes(Some((local.clone(), source))).run());
        Agent { link, local, task }
    }

    /// An agent with the last order. `detail` is a version, or for a removal the id of an installation.
    fn start_with(&self, action: HostAction, detail: &str) -> Agent {
        let agent = self.start();
        let details = v1::KubernetesOrder {
            version: detail.to_owned(),
            distribution: artifact::Digest::of(detail.as_bytes()).to_string(),
            installation: detail.to_owned(),
        };
        agent.link.situation.send_modify(|now| {
            now.order = Some(OperationOrder { id: self.id, action, is_late: false });
            (now.kubernetes, now.in_contact) = (Some(details), true);
        });
        agent
    }

    async fn order(&mut self, action: HostAction, detail: &str) -> String {
        self.id += 1;
        self.start_with(action, detail).result().await
    }

    /// The installation in the first facts of an agent, and whether it takes charts.
    fn facts(&self) -> (Option<InstalledKubernetes>, bool) {
        let agent = self.start();
        let installed = agent.link.findings.borrow().kubernetes.clone();
        (installed, agent.local.takes_charts.load(Ordering::Relaxed))
    }

    fn installation(&self) -> String {
        self.facts().0.unwrap().id
    }
}

const FOREIGN: &str =
    "Skipped: the host has a Kubernetes that muster did not install, and leaves it alone";

#[tokio::test]
async fn each_action_has_to_be_allowed() {
    let mut machine = Machine::new();
    let settings = &mut machine.config.machine.kubernetes;
    (settings.install_command, settings.upgrade_command, settings.remove_command) =
        Default::default();
    for (action, name) in [
        (InstallKubernetes, "install"),
        (UpgradeKubernetes, "upgrade"),
        (RemoveKubernetes, "remove"),
    ] {
        let result = machine.order(action, "v1.34.3").await;
        assert!(
            result.starts_with("Skipped")
                && result.contains(&format!("host.kubernetes.{name}_command")),
            "{result}"
        );
    }
}

#[tokio::test]
async fn installation_outlasts_its_agent_and_is_not_repeated_or_changed() {
    let mut machine = Machine::with("v1.34.3+k3s1").await;
    let (installed, takes_charts) = machine.facts();
    let installed = installed.unwrap();
    assert_eq!(installed.version, "v1.34.3+k3s1".parse().ok());
    assert_eq!(installed.claims, ["shop/data"]);
    assert!(takes_charts);
    let again = machine.order(InstallKubernetes, "v1.34.3+k3s1").await;
    assert_eq!(again, "Succeeded: Kubernetes v1.34.3+k3s1 was already installed");
    let other = machine.order(InstallKubernetes, "v1.35.0+k3s1").await;
    assert!(other.starts_with("Skipped: the host already has Kubernetes v1.34.3+k3s1"), "{other}");
    assert_eq!((machine.calls(), machine.installation()), (String::new(), installed.id));
}

#[tokio::test]
async fn success_needs_the_version_from_the_api_server_and_from_a_ready_node() {
    let mut machine = Machine::with("v1.34.3").await;
    for (hook, reason) in [
        ("exit 0", "the API server reports v1.34.3, not v1.35.0"),
        ("echo v1.35.0 >api; exit 0", "the node reports v1.34.3, not v1.35.0"),
        ("echo False >ready", "the node is not ready"),
        ("rm api; printf 'refused\\nrefused\\n' >api-error; exit 0", "kubectl: refused"),
    ] {
        machine.write(&[("hook", hook)]);
        let result = machine.order(UpgradeKubernetes, "v1.35.0").await;
        assert_eq!(result, format!("Failed: after 0 s, {reason}"));
    }
    machine.write(&[("hook", "echo True >ready")]);
    let repaired = machine.order(UpgradeKubernetes, "v1.35.0").await;
    assert_eq!(repaired, "Succeeded: Kubernetes is upgraded to v1.35.0");
    machine.write(&[("hook", "echo second >uid")]);
    let emptied = machine.order(UpgradeKubernetes, "v1.35.1").await;
    assert_eq!(emptied, "Failed: the cluster is another one now, without the earlier data");
}

#[tokio::test]
async fn host_checks_the_step_from_the_version_that_it_really_has() {
    let mut machine = Machine::with("v1.33.5").await;
    let skip = machine.order(UpgradeKubernetes, "v1.35.0").await;
    assert!(
        skip.starts_with("Skipped") && skip.contains("the next allowed version is v1.34"),
        "{skip}"
    );
    // The programs were replaced, but have never run.
    machine.write(&[("installed", "v1.34.3")]);
    fs::remove_file(machine.root.path().join("api")).unwrap();
    assert!(machine.order(UpgradeKubernetes, "v1.35.0").await.contains("skip a minor version"));
    assert!(machine.order(UpgradeKubernetes, "v1.33.6").await.contains("downgrade"));
    // Somebody has upgraded it by hand.
    machine.write(&[("installed", "v1.35.0"), ("api", "v1.35.0"), ("node", "v1.35.0")]);
    assert!(machine.order(UpgradeKubernetes, "v1.34.3").await.contains("downgrade"));
    assert_eq!(machine.facts().0.unwrap().version, "v1.35.0".parse().ok());
    assert_eq!(machine.calls(), "");
}

#[tokio::test]
async fn kubernetes_of_somebody_else_is_never_touched() {
    for sign in [("installed", "v1.34.3"), ("kubeconfig", "[")] {
        let mut machine = Machine::new();
        machine.write(&[sign]);
        for action in [InstallKubernetes, UpgradeKubernetes, RemoveKubernetes] {
            assert_eq!(machine.order(action, "v1.34.3").await, FOREIGN);
        }
        assert_eq!((machine.calls(), machine.facts()), (String::new(), (None, false)));
    }
    let mut unsure = Machine::new();
    unsure.config.machine.kubernetes.version_command = "echo broken >&2; false".to_owned();
    let result = unsure.order(InstallKubernetes, "v1.34.3").await;
    assert_eq!(result, "Failed: host.kubernetes.version_command failed: broken");
    assert_eq!(unsure.calls(), "");
}

#[tokio::test]
async fn cluster_that_was_replaced_or_belongs_to_another_tenant_is_left_alone() {
    let mut machine = Machine::with("v1.34.3").await;
    let id = machine.installation();
    machine.tenant = "beta";
    assert_eq!(machine.facts(), (None, false));
    assert_eq!(machine.order(RemoveKubernetes, &id).await, FOREIGN);
    machine.tenant = "acme";
    let chart = machine.config.data.join("kubernetes/jobs/shop");
    fs::create_dir(&chart).unwrap();
    machine.write(&[("uid", "second")]);
    let mut agent = machine.start();
    agent.until(|found| found.problems.contains_key(REPLACED)).await;
    assert!(!agent.local.takes_charts.load(Ordering::Relaxed));
    agent.task.shutdown().await;
    assert_eq!((machine.facts().1, chart.exists()), (false, false));
    assert_eq!(machine.order(UpgradeKubernetes, "v1.35.0").await, FOREIGN);
    // It stays the other cluster while it is down.
    fs::remove_file(machine.root.path().join("api")).unwrap();
    assert_eq!(machine.order(UpgradeKubernetes, "v1.35.0").await, FOREIGN);
    assert_eq!(machine.order(RemoveKubernetes, &id).await, FOREIGN);
    assert_eq!((machine.calls(), machine.facts()), (String::new(), (None, false)));
}

/// Control uninstalls the charts of a host that no longer takes them.
#[tokio::test]
async fn record_that_cannot_be_read_for_a_moment_keeps_the_charts() {
    let mut machine = Machine::with("v1.34.3").await;
    machine.id += 1;
    let mut agent = machine.start_with(UpgradeKubernetes, "v1.35.0");
    machine.write(&[("agent/kubernetes/installation.json", "")]);
    assert_eq!(agent.result().await, FOREIGN);
    assert!(agent.local.takes_charts.load(Ordering::Relaxed));
}

#[tokio::test]
async fn interrupted_installation_goes_on_when_its_command_has_ended() {
    let machine = Machine::new();
    let hook = "if [ ! -e installed ]; then echo v1.34.3 >installed; \
                while [ -e hook ] && [ ! -e cut ]; do sleep 0.05; done; echo cut >>calls; exit 1; fi";
    machine.write(&[("hook", hook)]);
    let mut killed = machine.start_with(InstallKubernetes, "v1.34.3");
    let has_begun = async {
        while !machine.root.path().join("installed").exists() {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(60), has_begun).await.unwrap();
    killed.task.shutdown().await;
    let (half, takes_charts) = machine.facts();
    assert_eq!((half.unwrap().version, takes_charts), (None, false));
    let mut next = machine.start_with(InstallKubernetes, "v1.34.3");
    next.until(|found| found.report.is_some()).await;
    machine.write(&[("cut", "")]);
    assert_eq!(next.result().await, "Succeeded: Kubernetes v1.34.3 is installed");
    assert_eq!(machine.calls(), "install\ncut\ninstall\n");
}

#[tokio::test]
async fn installation_that_failed_claims_only_what_it_has_left() {
    let mut machine = Machine::new();
    machine.write(&[("helm-version", "v3.19.0")]);
    assert!(machine.order(InstallKubernetes, "v1.33.5").await.contains("charts need Helm 4"));
    machine.write(&[("helm-version", "v4.1.0"), ("hook", "echo no space >&2; exit 1")]);
    assert!(
        machine.order(InstallKubernetes, "v1.33.5").await.ends_with("exit status: 1: no space")
    );
    assert_eq!((machine.calls(), machine.facts()), ("install\n".repeat(3), (None, false)));
    machine.write(&[("hook", "echo False >ready")]);
    assert!(machine.order(InstallKubernetes, "v1.33.5").await.starts_with("Failed"));
    assert!(machine.order(InstallKubernetes, "v1.35.0").await.contains("skip a minor version"));
    machine.start().until(|found| found.problems.contains_key(INCOMPLETE)).await;
}

#[tokio::test]
async fn removal_deletes_only_the_installation_that_it_has_confirmed() {
    let mut machine = Machine::with("v1.34.3").await;
    let first = machine.installation();
    let chart = machine.config.data.join("kubernetes/jobs/shop");
    fs::create_dir(&chart).unwrap();
    machine.write(&[("hook", "exit 0")]);
    assert!(machine.order(RemoveKubernetes, &first).await.contains("still has Kubernetes"));
    machine.write(&[("hook", "")]);
    let removal = machine.id + 1;
    assert_eq!(machine.order(RemoveKubernetes, &first).await, "Succeeded: Kubernetes is removed");
    assert_eq!((machine.facts(), chart.exists()), ((None, false), false));
    machine.write(&[("uid", "second")]);
    assert!(machine.order(InstallKubernetes, "v1.33.5").await.starts_with("Succeeded"));
    // A restored control plane sends the old order again.
    machine.id = removal;
    let repeated = machine.start_with(RemoveKubernetes, &first).result().await;
    assert!(
        repeated.starts_with("Skipped") && repeated.contains("another installation"),
        "{repeated}"
    );
    assert_eq!(machine.calls(), "remove\nremove\ninstall\n");
}

#[tokio::test]
async fn cluster_that_is_down_is_a_problem_that_keeps_its_claims_and_shows_no_key() {
    let machine = Machine::with("v1.34.3").await;
    fs::remove_file(machine.root.path().join("api")).unwrap();
    machine.write(&[("api-error", "error loading config file: near client-key-data: SECRET")]);
    let is_down = |found: &OperationOutput| found.problems.contains_key(Component::KUBERNETES_DOWN);
    let found = machine.start().until(is_down).await;
    assert_eq!(found.problems[Component::KUBERNETES_DOWN], "kubectl cannot read the kubeconfig");
    assert_eq!(found.kubernetes.unwrap().claims, ["shop/data"]);
}
