//! Lets operators reach the pods of a release through `kubectl`. Each request first finds its pod among the release's.

mod log;

use std::path::Path;
use std::time::Duration;

use api::v1;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::time::Instant;

use super::release::HelmRelease;
use super::workloads::{Workloads, containers_of, identity, number, text};
use super::{HelmDriver, conditions, has_release, manifest, pods, programs};
use crate::driver::pods::{ContainerName, ContainerOutput, PodLog, Pods, StartedContainer};
use crate::driver::{Cause, DriverError, JobCommand, JobId, JobSpec, SecretVariable, Winsize};
use crate::drivers::guarded::command::{open_terminal, with_pipes, with_terminal};

/// Most pods in a list.
const PODS_MAX: usize = 500;
/// The revisions whose hooks count. A fallback comes after the one that has failed.
const REVISIONS: usize = 3;
/// The clock of Helm may differ from that of the cluster by this much.
const SKEW_SECONDS: i64 = 30;

impl HelmDriver {
    /// The pods of a job's workloads, custom resources and hooks.
    pub(super) async fn pods_of(&self, job: &JobId) -> Result<Vec<Value>, DriverError> {
        let (cluster, release) = (&self.kubernetes, HelmRelease::of(&self.spec(job)?));
        if !has_release(&self.state(job)) {
            return Ok(Vec::new());
        }
        let (notes, mut listed) = (self.notes(job), Vec::new());
        for namespace in notes.namespaces(&release) {
            listed.extend(cluster.list_in(pods::KINDS, namespace).await?);
        }
        let is_hook =
            |object: &Value| object["metadata"]["annotations"]["helm.sh/hook"].is_string();
        let history =
            if listed.iter().any(is_hook) { release.history(cluster).await? } else { Vec::new() };
        let (roots, failure) = conditions::look(cluster, &notes.custom_resources).await;
        // Without them the pods of an operator would be missing from the list.
        let mut roots = roots
            .ok_or_else(|| DriverError::transient(Cause::NoAnswer, failure.unwrap_or_default()))?;
        let all = Workloads::new(listed);
        for revision in history.iter().rev().take(REVISIONS) {
            let record = release.record(cluster, revision).await?;
            let hooks = record["hooks"].as_array().into_iter().flatten();
            for hook in hooks {
                for object in manifest::of_kinds(text(hook, "/manifest"), &["Job", "Pod"]) {
                    let (kind, own, name) = identity(&object);
                    let found = all.find((
                        kind,
                        if own.is_empty() { &release.namespace } else { own },
                        name,
                    ));
                    roots.extend(
                        found.filter(|object| is_hook(object) && is_of_run(object, hook)).cloned(),
                    );
                }
            }
        }
        let mut pods =
            Vec::from_iter(all.pods_below(all.of(&release).chain(&roots)).into_iter().cloned());
        pods.sort_by(|one, other| identity(one).2.cmp(identity(other).2));
        Ok(pods)
    }

    async fn pod_of(&self, job: &JobId, name: &str) -> Result<Value, DriverError> {
        let found = self.pods_of(job).await?.into_iter().find(|pod| identity(pod).2 == name);
        found.ok_or_else(|| {
            DriverError::permanent(Cause::Spec, format!("the release has no pod {name}"))
        })
    }

    pub(super) async fn run_in_pod(
        &self,
        job: &JobId,
        place: &v1::PodContainer,
        command: &[String],
        size: Option<Winsize>,
    ) -> Result<JobCommand, DriverError> {
        let pod = self.pod_of(job, &place.pod).await?;
        let (container, tty) = (container_of(&pod, place)?, format!("--tty={}", size.is_some()));
        let arguments =
            ["exec", &place.pod, "-n", identity(&pod).1, "-c", container, "-i", &tty, "-q", "--"];
        let mut start = self.kubernetes.command("kubectl", &arguments);
        start.args(command);
        let started = match size {
            Some(size) => open_terminal(std::process::id())
                .and_then(|terminal| with_terminal(start, &terminal, size)),
            None => with_pipes(start),
        };
        started.map_err(super::disk("run kubectl"))
    }

    async fn connect_to_pod(
        &self,
        job: &JobId,
        name: &str,
        port: u16,
    ) -> Result<(TcpStream, Child), DriverError> {
        let (pod, ports) = (self.pod_of(job, name).await?, format!(":{port}"));
        let arguments =
            ["port-forward", name, &ports, "-n", identity(&pod).1, "--address=127.0.0.1"];
        let mut process =
            programs::spawn("kubectl", self.kubernetes.command("kubectl", &arguments))?;
        let mut line = String::new();
        if let Some(output) = &mut process.stdout {
            // The output stays open, because `kubectl` writes another line for the connection.
            drop(BufReader::new(output).read_line(&mut line).await);
        }
        let Some(address) = line.split(' ').find(|word| word.starts_with("127.0.0.1:")) else {
            let ended = programs::finish("kubectl", process, ("", Duration::from_secs(1))).await?;
            return Err(DriverError::transient(
                Cause::Port,
                String::from_utf8_lossy(&ended.stderr).trim(),
            ));
        };
        let socket =
            TcpStream::connect(address).await.map_err(super::disk("connect to kubectl"))?;
        Ok((socket, process))
    }
}

/// Whether an object was created while a hook ran. The hook of another release may have the same name.
fn is_of_run(object: &Value, hook: &Value) -> bool {
    let second = |value, path| Some(text(value, path).parse::<jiff::Timestamp>().ok()?.as_second());
    let Some(created) = second(object, "/metadata/creationTimestamp") else { return false };
    second(hook, "/last_run/started_at").is_some_and(|start| created + SKEW_SECONDS >= start)
        && second(hook, "/last_run/completed_at")
            .is_none_or(|end| end <= 0 || created <= end + SKEW_SECONDS)
}

fn names_in<'a>(pod: &'a Value, list: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    pod["spec"][list].as_array().into_iter().flatten().map(|container| text(container, "/name"))
}

/// The status of the init container that a pod waits for. One that has completed counts as ready.
fn awaited_init(pod: &Value) -> Option<&Value> {
    let mut all = pod["status"]["initContainerStatuses"].as_array()?.iter();
    all.find(|status| status["ready"] != true)
        .filter(|_| pod["status"]["phase"] != "Running" && pod["status"]["phase"] != "Succeeded")
}

/// The container that a request means.
fn container_of<'a>(pod: &'a Value, place: &v1::PodContainer) -> Result<&'a str, DriverError> {
    let all = Vec::from_iter(names_in(pod, "containers").chain(names_in(pod, "initContainers")));
    let default = text(pod, "/metadata/annotations/kubectl.kubernetes.io~1default-container");
    let wanted = Some(&*place.container).filter(|container| !container.is_empty());
    let wanted = wanted.or(awaited_init(pod).map(|status| text(status, "/name")));
    let wanted = wanted.or(all.contains(&default).then_some(default));
    all.iter().copied().find(|name| wanted.is_none_or(|container| container == *name)).ok_or_else(
        || {
            let message = format!("pod {} has only the containers {}", place.pod, all.join(", "));
            DriverError::permanent(Cause::Spec, message)
        },
    )
}

fn started(pod: &Value) -> impl Iterator<Item = StartedContainer> {
    let (_, namespace, name) = identity(pod);
    let has_run = |status: &&Value| {
        let runs = ["/state/running", "/state/terminated", "/lastState/terminated"];
        runs.iter().any(|run| status.pointer(run).is_some())
    };
    containers_of(pod).filter(has_run).map(move |status| StartedContainer {
        name: ContainerName {
            namespace: namespace.to_owned(),
            pod: name.to_owned(),
            name: text(status, "/name").to_owned(),
        },
        pod_uid: text(pod, "/metadata/uid").to_owned(),
        restarts: number(status, "/restartCount"),
        is_running: status.pointer("/state/running").is_some(),
    })
}

fn described(pod: &Value) -> v1::Pod {
    let reason = |status: &Value| {
        let reasons =
            ["/state/waiting/reason", "/state/terminated/reason"].map(|at| text(status, at));
        reasons.into_iter().find(|reason| !reason.is_empty()).map(str::to_owned)
    };
    let statuses = || pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    let state = match awaited_init(pod) {
        _ if !pod["metadata"]["deletionTimestamp"].is_null() => Some("Terminating".to_owned()),
        Some(init) => Some(format!("Init:{}", reason(init).as_deref().unwrap_or("Running"))),
        None => pod["status"]["reason"]
            .as_str()
            .map(str::to_owned)
            .or_else(|| statuses().find_map(reason)),
    };
    let created = text(pod, "/metadata/creationTimestamp").parse::<jiff::Timestamp>().ok();
    let restarts: i64 = containers_of(pod).map(|status| number(status, "/restartCount")).sum();
    v1::Pod {
        name: identity(pod).2.to_owned(),
        namespace: identity(pod).1.to_owned(),
        state: state.unwrap_or_else(|| text(pod, "/status/phase").to_owned()),
        ready: statuses().map(|status| u32::from(status["ready"] == true)).sum(),
        containers: names_in(pod, "containers").map(str::to_owned).collect(),
        init_containers: names_in(pod, "initContainers").map(str::to_owned).collect(),
        restarts: restarts.try_into().unwrap_or(u32::MAX),
        created_at: created.and_then(|time| {
            api::convert::time_to_proto(model::Timestamp(time.as_millisecond().unsigned_abs()))
        }),
        node: text(pod, "/spec/nodeName").to_owned(),
    }
}

impl Pods for HelmDriver {
    fn pull<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
        secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.pull_images(job, spec, secrets).boxed()
    }

    fn supersede(&self, job: &JobId) {
        storage::lock(&self.superseded).insert(job.clone());
    }

    fn wait_of(&self, job: &JobId) -> Option<String> {
        storage::lock(&self.waits).get(job).cloned()
    }

    fn list<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<v1::PodList, DriverError>> {
        let list = |pods: Vec<Value>| v1::PodList {
            pods: pods.iter().take(PODS_MAX).map(described).collect(),
        };
        self.pods_of(job).map(move |pods| pods.map(list)).boxed()
    }

    fn log<'a>(
        &'a self,
        job: &'a JobId,
        place: &'a v1::PodContainer,
        follow: bool,
    ) -> BoxFuture<'a, Result<PodLog, DriverError>> {
        self.copy_log(job, place, follow).boxed()
    }

    fn containers<'a>(
        &'a self,
        job: &'a JobId,
    ) -> BoxFuture<'a, Result<Vec<StartedContainer>, DriverError>> {
        let list = |pods: Vec<Value>| Vec::from_iter(pods.iter().take(PODS_MAX).flat_map(started));
        self.pods_of(job).map(move |pods| pods.map(list)).boxed()
    }

    fn changed_at<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Option<Instant>> {
        async move {
            let (release, notes) = (HelmRelease::of(&self.spec(job).ok()?), self.notes(job));
            let mut known = self.known.lock().await;
            known.listings.last_change(&notes.namespaces(&release))
        }
        .boxed()
    }

    fn append_log<'a>(
        &'a self,
        container: &'a ContainerName,
        output: ContainerOutput,
        folder: &'a Path,
        since: model::Timestamp,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.continue_log(container, output, folder, since).boxed()
    }

    fn run<'a>(
        &'a self,
        job: &'a JobId,
        place: &'a v1::PodContainer,
        command: &'a [String],
        terminal: Option<Winsize>,
    ) -> BoxFuture<'a, Result<JobCommand, DriverError>> {
        self.run_in_pod(job, place, command, terminal).boxed()
    }

    fn forward<'a>(
        &'a self,
        job: &'a JobId,
        pod: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<(TcpStream, Child), DriverError>> {
        self.connect_to_pod(job, pod, port).boxed()
    }
}
