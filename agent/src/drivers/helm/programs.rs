//! Runs the programs of Kubernetes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use guard::files::{read_json, write_json};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::redactor::SecretRedactor;
use crate::driver::{Cause, DriverError};

/// Longest wait for an answer of the cluster.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// A cluster, to which `helm` and `kubectl` speak.
#[derive(Clone)]
pub(crate) struct Kubernetes {
    /// One file, or several with `:` between them.
    kubeconfig: PathBuf,
    /// The folder of Helm's own files.
    helm: PathBuf,
    /// Secrets, which programs may quote.
    pub(super) hidden: Arc<SecretRedactor>,
    /// Longest wait for an answer.
    limit: Duration,
    /// A folder with programs that come before those in `PATH`.
    programs: Option<PathBuf>,
}

impl Kubernetes {
    /// The cluster of a kubeconfig, for an agent with this folder. The agent keeps the context that it finds first:
    /// `kubectl config use-context` must not move releases to another cluster.
    ///
    /// # Errors
    /// When the kubeconfig cannot be read, or no longer has that context.
    pub(crate) async fn open(data: &Path, kubeconfig: &Path) -> Result<Self, DriverError> {
        let kubeconfig =
            fs::canonicalize(kubeconfig).map_err(super::disk("read the kubeconfig"))?;
        let any = Self {
            kubeconfig,
            helm: data.join("helm"),
            hidden: Arc::default(),
            limit: ANSWER_MAX,
            programs: None,
        };
        let view = any.json(&["config", "view", "-o", "json"]).await?;
        let path = any.helm.join("context.json");
        let earlier = read_json::<Value>(&path).ok();
        let context = &earlier.as_ref().unwrap_or(&view)["current-context"];
        if !view["contexts"].as_array().into_iter().flatten().any(|entry| entry["name"] == *context)
        {
            let message = format!(
                "the kubeconfig has no context {context}; to use its current context, delete {}",
                path.display()
            );
            return if earlier.is_some() {
                Err(DriverError::permanent(Cause::Spec, message))
            } else {
                Ok(any)
            };
        }
        any.after(
            &path,
            &json!({ "apiVersion": "v1", "kind": "Config", "current-context": context }),
        )
    }

    /// The cluster of this host, whose kubeconfig may not exist yet. Helm keeps its files in `folder`.
    pub(crate) fn of_host(kubeconfig: &Path, folder: &Path, programs: &Path) -> Self {
        Self {
            kubeconfig: kubeconfig.to_owned(),
            helm: folder.join("helm"),
            hidden: Arc::default(),
            limit: ANSWER_MAX,
            programs: Some(programs.to_owned()),
        }
    }

    /// Rejects a Helm that is missing or too old.
    pub(crate) async fn check_helm(&self) -> Result<(), DriverError> {
        let version = self.read("helm", &["version", "--short"], "").await?;
        artifact::chart::check_helm(&String::from_utf8_lossy(&version))
            .map_err(|why| DriverError::permanent(Cause::NoDriver, why))
    }

    /// A cluster whose programs are scripts in a folder.
    #[cfg(test)]
    pub(super) fn scripted(folder: &Path) -> Self {
        let (kubeconfig, helm) = (folder.join("kubeconfig"), folder.join("helm-home"));
        Self {
            kubeconfig,
            helm,
            hidden: Arc::default(),
            limit: ANSWER_MAX,
            programs: Some(folder.to_owned()),
        }
    }

    /// The same cluster with a kubeconfig that comes first.
    fn after(&self, path: &Path, first: &Value) -> Result<Self, DriverError> {
        let written = fs::create_dir_all(&self.helm).and_then(|()| write_json(path, first));
        written.map_err(super::disk("write a kubeconfig"))?;
        let kubeconfig = format!("{}:{}", path.display(), self.kubeconfig.display()).into();
        Ok(Self { kubeconfig, ..self.clone() })
    }

    /// The same cluster for requests that may take long.
    pub(super) fn patient(&self) -> Self {
        Self { limit: ANSWER_MAX * 15, ..self.clone() }
    }

    /// The JSON that `kubectl` prints.
    pub(crate) async fn json(&self, arguments: &[&str]) -> Result<Value, DriverError> {
        serde_json::from_slice(&self.read("kubectl", arguments, "").await?)
            .map_err(|_| invalid_json())
    }

    /// The objects of some kinds in all namespaces.
    pub(crate) async fn list(&self, kinds: &str) -> Result<Vec<Value>, DriverError> {
        self.items(&["get", kinds, "-A", "-o", "json"], "").await
    }

    /// The objects of some kinds in one namespace.
    pub(super) async fn list_in(
        &self,
        kinds: &str,
        namespace: &str,
    ) -> Result<Vec<Value>, DriverError> {
        self.items(&["get", kinds, "-n", namespace, "-o", "json"], "").await
    }

    /// The objects that `kubectl` prints: none, one, several or a list.
    pub(super) async fn items(
        &self,
        arguments: &[&str],
        input: &str,
    ) -> Result<Vec<Value>, DriverError> {
        let printed = self.read("kubectl", arguments, input).await?;
        let mut all = Vec::new();
        for object in serde_json::Deserializer::from_slice(&printed).into_iter::<Value>() {
            let mut object = object.map_err(|_| invalid_json())?;
            match object.get_mut("items").map(Value::take) {
                Some(Value::Array(items)) => all.extend(items),
                _ => all.extend(object["kind"].is_string().then_some(object)),
            }
        }
        Ok(all)
    }

    /// Runs a verb of `kubectl` on an object.
    pub(super) async fn on(
        &self,
        object: &Value,
        verb: &str,
        flags: &[&str],
    ) -> Result<(), DriverError> {
        let text = |path| object.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let mut arguments = vec![verb, text("/kind"), text("/metadata/name")];
        arguments.extend(
            Some(text("/metadata/namespace"))
                .filter(|namespace| !namespace.is_empty())
                .into_iter()
                .flat_map(|namespace| ["-n", namespace]),
        );
        self.read("kubectl", &[&arguments, flags].concat(), "").await.map(drop)
    }

    /// Changes fields of an object.
    pub(super) async fn patch(&self, object: &Value, patch: &Value) -> Result<(), DriverError> {
        self.on(
            object,
            "patch",
            &["--type=merge", "--field-manager=muster", "-p", &patch.to_string()],
        )
        .await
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
        self.after(&self.helm.join(format!("{namespace}.kubeconfig")), &first)
    }

    /// A program that speaks to the cluster.
    pub(super) fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let own = self.programs.as_ref().map(|folder| folder.join(program));
        let mut command =
            Command::new(own.filter(|own| own.exists()).unwrap_or_else(|| program.into()));
        command.args(arguments).env("KUBECONFIG", &self.kubeconfig).kill_on_drop(true);
        // The driver reads the releases from Secrets.
        command.env_remove("HELM_KUBECONTEXT").env_remove("HELM_DRIVER");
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
        let output = finish(program, process, (input, self.limit)).await?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let text = self.hidden.remove(String::from_utf8_lossy(&output.stderr).trim());
        let cause = cause_of(&text, Cause::Guard);
        Err(DriverError::transient(cause, format!("{program}: {}", distinct(&text))))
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

fn invalid_json() -> DriverError {
    DriverError::transient(Cause::Guard, "kubectl did not print valid JSON")
}

/// The cause of a program's error. A webhook that does not answer may belong to the chart.
pub(super) fn cause_of(error: &str, otherwise: Cause) -> Cause {
    const TIMEOUTS: [&str; 5] = [
        "i/o timeout",
        "TLS handshake timeout",
        "Client.Timeout",
        "etcdserver: request timed out",
        "unable to return a response in the time allotted",
    ];
    let is_slow = TIMEOUTS.iter().any(|text| error.contains(text)) && !error.contains("webhook");
    if is_slow { Cause::NoAnswer } else { otherwise }
}

/// The text without repeated lines. `kubectl` prints the same error for each kind of object that it was asked for.
fn distinct(text: &str) -> String {
    let mut seen = std::collections::BTreeSet::new();
    text.lines().filter(|line| seen.insert(*line)).collect::<Vec<_>>().join("\n")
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
            Err(DriverError::transient(Cause::NoAnswer, message))
        }
    }
}
