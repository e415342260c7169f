//! Runs the programs of Kubernetes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::driver::{Cause, DriverError};
use crate::guard::files::write_json;

/// Longest run of Helm for a job. A chart's hooks may take five minutes.
pub(super) const HELM_MAX: Duration = Duration::from_secs(600);
/// Longest wait for an answer of the cluster.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// A cluster, to which `helm` and `kubectl` speak.
#[derive(Clone)]
pub(crate) struct Kubernetes {
    kubeconfig: PathBuf,
    /// The folder of Helm's own files.
    helm: PathBuf,
}

impl Kubernetes {
    /// The cluster of a kubeconfig, for an agent with this folder.
    ///
    /// # Errors
    /// When the kubeconfig cannot be read.
    pub(crate) fn new(data: &Path, kubeconfig: &Path) -> Result<Self, DriverError> {
        let path = fs::canonicalize(kubeconfig);
        let kubeconfig = path.map_err(super::disk("read the kubeconfig"))?;
        Ok(Self { kubeconfig, helm: data.join("helm") })
    }

    /// The same cluster with another default namespace. With `--namespace`, `kubectl` rejects objects of all others.
    pub(super) async fn within(&self, namespace: &str) -> Result<Self, DriverError> {
        let view = self.read("kubectl", &["config", "view", "--minify", "-o", "json"], "").await?;
        let view: Value = serde_json::from_slice(&view).unwrap_or_default();
        let own = &view["contexts"][0]["context"];
        let context =
            json!({ "cluster": own["cluster"], "user": own["user"], "namespace": namespace });
        let first = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "muster",
            "contexts": [{ "name": "muster", "context": context }],
        });
        let path = self.helm.join(format!("{namespace}.kubeconfig"));
        let written = fs::create_dir_all(&self.helm).and_then(|()| write_json(&path, &first));
        written.map_err(super::disk("write a kubeconfig"))?;
        let kubeconfig = format!("{}:{}", path.display(), self.kubeconfig.display()).into();
        Ok(Self { kubeconfig, ..self.clone() })
    }

    /// A program that speaks to the cluster.
    pub(super) fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(arguments).env("KUBECONFIG", &self.kubeconfig).kill_on_drop(true);
        for (variable, folder) in [
            ("HELM_CACHE_HOME", "cache"),
            ("HELM_CONFIG_HOME", "config"),
            ("HELM_DATA_HOME", "data"),
        ] {
            command.env(variable, self.helm.join(folder));
        }
        command
    }

    /// Runs a program with this input. Returns its output, which is that of a success.
    ///
    /// # Errors
    /// With the program's own message.
    pub(crate) async fn read(
        &self,
        program: &str,
        arguments: &[&str],
        input: &str,
    ) -> Result<Vec<u8>, DriverError> {
        let process = spawn(program, self.command(program, arguments))?;
        let output = finish(program, process, (input, ANSWER_MAX)).await?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(DriverError::transient(Cause::Guard, format!("{program}: {text}")))
    }

    /// Creates or changes objects. Fields that the same manager set earlier, and does not name now, are removed.
    ///
    /// # Errors
    /// With the message of `kubectl`; also if others manage the same fields and `force` is false.
    pub(crate) async fn apply(
        &self,
        objects: &(impl ToString + Sync),
        manager: &str,
        force: bool,
    ) -> Result<(), DriverError> {
        let force = format!("--force-conflicts={force}");
        let arguments = ["apply", "--server-side", &force, "--field-manager", manager, "-f", "-"];
        self.read("kubectl", &arguments, &objects.to_string()).await.map(drop)
    }
}

fn failed(program: &str, error: io::Error) -> DriverError {
    DriverError::Transient {
        cause: Cause::NoDriver,
        message: format!("cannot run {program}: check that kubectl and Helm 4 are in PATH"),
        retry_after_ms: 1_000,
        source: Some(error),
    }
}

pub(super) fn spawn(program: &str, mut command: Command) -> Result<Child, DriverError> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().map_err(|error| failed(program, error))
}

/// Gives a program its input and waits for its end, at most this long.
pub(super) async fn finish(
    program: &str,
    mut process: Child,
    (input, limit): (&str, Duration),
) -> Result<Output, DriverError> {
    let stdin = process.stdin.take();
    let run = async {
        if let Some(mut stdin) = stdin {
            // Fails if the program has ended, and its output tells why.
            drop(stdin.write_all(input.as_bytes()).await);
        }
    };
    let both = async { tokio::join!(run, process.wait_with_output()).1 };
    match timeout(limit, both).await {
        Ok(output) => output.map_err(|error| failed(program, error)),
        Err(_) => {
            let message = format!("{program} did not finish within {} s", limit.as_secs());
            Err(DriverError::transient(Cause::Program, message))
        }
    }
}
