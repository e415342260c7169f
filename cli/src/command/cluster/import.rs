//! `muster cluster import`: installs an agent in a Kubernetes cluster, which becomes a cluster with one host.

mod backups;
mod grants;
mod image;
mod mirror;

use self::grants::Grants;
use super::Verb;
use crate::{
    chart::output_of,
    client::now_ms,
    command::{
        Session, get, token,
        wait::{Poll, WaitFlag},
    },
    failure::{Failure, exit},
    parse,
    registry::RegistryClient,
    render::{number, say},
    resource_kind::ResourceKind,
};
use api::v1;
use serde_json::{Value, json};
use std::{
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

/// The namespace of the agent.
const NAMESPACE: &str = "muster";
/// The name of its objects.
const AGENT: &str = "muster-agent";
/// The group and user of the agent's process.
const USER: u32 = 65_532;
/// The pull secret, which the agent renews.
const PULL_SECRET: &str = "muster-registry";
/// Where Kubernetes puts the identity of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Flags of `muster cluster import`.
#[derive(Debug, clap::Args)]
pub struct ImportFlags {
    /// Name of the new cluster and of its host
    name: String,
    /// Kubeconfig file of the Kubernetes cluster
    #[arg(long, value_name = "FILE", env = "KUBECONFIG")]
    kubeconfig: PathBuf,
    /// Environment, such as production
    #[arg(long)]
    environment: Option<String>,
    /// Label for selectors; repeat for more
    #[arg(long = "label", value_name = "K=V", value_parser = parse::pair)]
    labels: Vec<(String, String)>,
    /// Image of the agent in another registry [default: one that this command builds and pushes]
    #[arg(long)]
    image: Option<String>,
    /// Use the network of the Kubernetes node, if its pods cannot reach the control nodes
    #[arg(long)]
    host_network: bool,
    /// Take away what an earlier --host-network has given
    #[arg(long, conflicts_with = "host_network")]
    no_host_network: bool,
    /// Let the agent serve the images of packages to a cluster of one node; it gets that node's network and a folder
    #[arg(long)]
    mirror: bool,
    /// Take away what an earlier --mirror has given
    #[arg(long, conflicts_with = "mirror")]
    no_mirror: bool,
    /// Let the agent back up the volume claims of a cluster of one node; it gets root, restic and the claims' folders.
    /// DIR adds a folder of the node; repeat for more
    #[arg(long, value_name = "DIR", value_parser = backups::folder, num_args = 0..=1, require_equals = true,
        default_missing_value = backups::K3S)]
    backups: Vec<String>,
    /// Take away what an earlier --backups has given
    #[arg(long, conflicts_with = "backups")]
    no_backups: bool,
    /// HTTP proxy through which the agent reaches the control nodes; '' for none
    #[arg(long, value_name = "URL", env = "HTTPS_PROXY", hide_env_values = true)]
    proxy: Option<String>,
    /// Wait at most this long for the agent
    #[arg(long, value_name = "DURATION", value_parser = parse::span, default_value = "3m", num_args = 0..=1,
        default_missing_value = "3m", require_equals = true)]
    wait: Duration,
}

impl ImportFlags {
    /// The verb that creates the cluster, or adds the host to it.
    pub(super) async fn cluster(self, session: &Session) -> Result<Verb, Failure> {
        let present = match get::read(session, ResourceKind::Cluster, &self.name).await {
            Err(failure) if failure.code == "NOT_FOUND" => Value::Null,
            found => found?,
        };
        let others =
            present["spec"]["members"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let members = others
            .filter(|member| *member != self.name)
            .chain([&*self.name])
            .map(str::to_owned)
            .collect();
        let Self { name, environment, labels, .. } = self;
        let (unset, wait) = (Vec::new(), WaitFlag::default());
        Ok(Verb::Create { peers: None, name, members, environment, labels, unset, wait })
    }

    fn kubectl(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.arg("--kubeconfig").arg(&self.kubeconfig).args(arguments);
        command.arg("--request-timeout=60s");
        command
    }

    fn ask(&self, arguments: &[&str]) -> Result<String, Failure> {
        let said = output_of(&mut self.kubectl(arguments));
        let said = said.map_err(|failure| failure.at("kubeconfig"))?;
        Ok(String::from_utf8_lossy(&said).trim().to_owned())
    }

    /// An object or a list; null if it does not exist.
    fn get(&self, what: &[&str]) -> Result<Value, Failure> {
        let text = self.ask(&[&["get", "--ignore-not-found", "-o", "json"], what].concat())?;
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    fn apply(&self, objects: &Value) -> Result<(), Failure> {
        let arguments = ["apply", "--server-side", "--force-conflicts", "--field-manager=muster"];
        let mut command = self.kubectl(&[&arguments[..], &["-f", "-"]].concat());
        let failed = |why: String| {
            let message = format!("kubectl cannot install the agent: {why}");
            let remedy = "use a kubeconfig that may create cluster roles";
            Failure::of(exit::ERROR, "PROGRAM", message, remedy)
        };
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let done = command.spawn().and_then(|mut kubectl| {
            if let Some(mut input) = kubectl.stdin.take() {
                input.write_all(objects.to_string().as_bytes())?;
            }
            kubectl.wait_with_output()
        });
        let done = done.map_err(|error| failed(error.to_string()))?;
        let said = String::from_utf8_lossy(&done.stderr);
        if done.status.success() { Ok(()) } else { Err(failed(said.trim().to_owned())) }
    }
}

/// Installs the agent and waits for it.
pub(super) async fn install(session: &Session, import: &ImportFlags) -> Result<(), Failure> {
    if session.dry_run {
        let remedy = "omit --dry-run";
        return Err(
            Failure::usage("this command does not support --dry-run".into(), remedy).at("dry_run")
        );
    }
    if import.image.is_none() {
        check_helm()?;
    }
    let path = "jsonpath={.items[*].status.nodeInfo.architecture}";
    let architectures = import.ask(&["get", "nodes", "-o", path])?;
    let nodes = architectures.split_whitespace().count();
    let path = "jsonpath={.spec.clusterIP}:{.spec.ports[0].port}";
    let api = import.ask(&["get", "service", "kubernetes", "-n", "default", "-o", path])?;
    let tenant = session.client.tenant().await?;
    let host = ResourceKind::Host.resource(&tenant, &import.name)?;
    let known = match ResourceKind::Host.get(&session.client, &host).await {
        Err(failure) if failure.code == "NOT_FOUND" => Value::Null,
        found => found?,
    };
    let earlier = number(&known["contact"]["session"]);
    // `host replace` has taken the key of its machine.
    let is_replaced = earlier > 0 && !known["agent_key"].is_string();
    let present = import.get(&["deployment", AGENT, "-n", NAMESPACE])?;
    let pod = &present["spec"]["template"]["spec"];
    check_name(import, pod, earlier > 0 && !is_replaced)?;
    let mut grants = Grants::earlier(pod, &known).changed_by(import);
    if grants.mirror {
        mirror::check_nodes(nodes)?;
    }
    grants.folders = backups::folders(import, grants.folders, nodes)?;
    let folders = &grants.folders;
    let registry = RegistryClient::open(&session.client, &tenant).await?;
    let image = match &import.image {
        Some(image) => image.clone(),
        None => image::pushed(&registry, &architectures, !folders.is_empty()).await?,
    };
    let kind = v1::token_kind::Kind::Agent(v1::AgentToken {
        tenant: tenant.clone(),
        host: is_replaced.then(|| import.name.clone()),
        ..Default::default()
    });
    let join = token::created(&session.client, kind, (None, 1)).await?.token;
    let (proxy, direct) = grants::proxy_of(import, &api)?;
    if !proxy.is_empty() {
        say(&format!(
            "the agent uses the proxy {}",
            proxy.rsplit(['@']).next().unwrap_or_default()
        ));
    }
    import.apply(&account(&registry, (&join, &proxy, &direct), &api))?;
    let servers = session.client.addresses();
    import.apply(&deployment(import, (&image, &proxy), &grants, (&servers, registry.address())))?;
    if !folders.is_empty() {
        say(&format!("the agent runs as root, and backs up claims in {}", folders.join(", ")));
    }
    say(&format!("installed {image} in namespace {NAMESPACE}; waiting for the agent"));
    await_agent(session, import, &host, earlier).await?;
    if grants.mirror {
        say(&mirror::instructions());
    }
    Ok(())
}

fn list(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Waits until the host has a session after the `earlier` one.
async fn await_agent(
    session: &Session,
    import: &ImportFlags,
    host: &str,
    earlier: u64,
) -> Result<(), Failure> {
    let mut poll = Poll::new(session, import.wait);
    loop {
        match ResourceKind::Host.get(&session.client, host).await {
            Ok(host) if number(&host["contact"]["session"]) > earlier => return Ok(()),
            Err(failure) if failure.code != "NOT_FOUND" => return Err(failure),
            Ok(_) | Err(_) => {}
        }
        if !poll.again().await {
            return Err(silent(import));
        }
    }
}

/// Rejects a Helm that the agent could not use.
fn check_helm() -> Result<(), Failure> {
    let said = output_of(Command::new("helm").args(["version", "--short"]))?;
    artifact::chart::check_helm(&String::from_utf8_lossy(&said)).map_err(|message| {
        Failure::usage(message, "put Helm 4 first in PATH: it becomes a part of the agent's image")
    })
}

/// Rejects the name of another machine, and a second name for a Kubernetes cluster.
fn check_name(import: &ImportFlags, pod: &Value, has_machine: bool) -> Result<(), Failure> {
    let flags = list(&pod["containers"][0]["args"]).filter_map(Value::as_str);
    let (message, remedy) = match flags.skip_while(|word| *word != "--host").nth(1) {
        Some(name) if name != import.name => (
            format!("this Kubernetes cluster was imported as {name}"),
            "use that name, or remove its agent: docs/charts.md",
        ),
        None if has_machine => (
            format!("another machine has joined as host {}", import.name),
            "choose another name; if that machine is dead, run `muster host replace` first",
        ),
        _ => return Ok(()),
    };
    Err(Failure::usage(message, remedy).at("name"))
}

/// Says why the agent did not join, as its pod tells.
fn silent(import: &ImportFlags) -> Failure {
    let pods = ["get", "pods", "-n", NAMESPACE, "-l", "app=muster-agent", "-o"];
    let path = "jsonpath={.items[*].status.containerStatuses[*].state.waiting.message}";
    let waits = import.ask(&[&pods[..], &[path]].concat()).unwrap_or_default();
    let logs = ["logs", "-n", NAMESPACE, "deployment/muster-agent", "--tail=1"];
    let said = if waits.is_empty() { import.ask(&logs).unwrap_or_default() } else { waits };
    let message = format!("the agent has not joined: {said}");
    let remedy = "pods have to reach the control nodes, or give --proxy or --host-network; Kubernetes nodes have to trust the \
                  registry: docs/charts.md";
    Failure::of(exit::NOT_REACHED, "AGENT_SILENT", message, remedy)
}

fn object(api: &str, kind: &str, name: &str, rest: Value) -> Value {
    let mut object = json!({
        "apiVersion": api, "kind": kind,
        "metadata": { "name": name, "namespace": NAMESPACE },
    });
    if let (Value::Object(object), Value::Object(rest)) = (&mut object, rest) {
        object.extend(rest);
    }
    object
}

/// The agent's rights, and its way to both sides. It installs any chart, so it may do all.
fn account(
    registry: &RegistryClient,
    (join, proxy, direct): (&str, &str, &str),
    api: &str,
) -> Value {
    // The address of a proxy may have a password.
    let variables = json!({ "token": join, "proxy": proxy, "no-proxy": direct });
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "here",
        "clusters": [{ "name": "here", "cluster": {
            "server": format!("https://{api}"), "certificate-authority": format!("{ACCOUNT}/ca.crt"),
        }}],
        "users": [{ "name": "here", "user": { "tokenFile": format!("{ACCOUNT}/token") } }],
        "contexts": [{ "name": "here", "context": { "cluster": "here", "user": "here" } }],
    });
    let login = json!({ "username": "operator", "password": registry.agent_pass.expose() });
    let logins = json!({ "auths": { registry.address(): login } });
    let role = json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin" });
    let subject = json!({ "kind": "ServiceAccount", "name": AGENT, "namespace": NAMESPACE });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": { "name": AGENT }, "roleRef": role, "subjects": [subject],
    });
    let namespace =
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": NAMESPACE } });
    json!({ "apiVersion": "v1", "kind": "List", "items": [
        namespace,
        object("v1", "ServiceAccount", AGENT, json!({})),
        binding,
        object("v1", "Secret", "muster-join", json!({ "stringData": variables })),
        object("v1", "Secret", PULL_SECRET, json!({
            "type": "kubernetes.io/dockerconfigjson",
            "stringData": { ".dockerconfigjson": logins.to_string() },
        })),
        object("v1", "ConfigMap", AGENT, json!({ "data": { "kubeconfig": kubeconfig.to_string() } })),
    ]})
}

fn deployment(
    import: &ImportFlags,
    (image, proxy): (&str, &str),
    Grants { mirror, host_network, folders }: &Grants,
    (servers, registry): (&[&str], &str),
) -> Value {
    let kept = format!("{NAMESPACE}/{AGENT}");
    let mut arguments = vec!["agent", "run", "--data", "/data/agent", "--host", &import.name];
    arguments.extend(["--kubeconfig", "/etc/muster/kubeconfig"]);
    arguments.extend(["--registry", registry, "--keep-in", &kept]);
    arguments.extend(mirror.then_some("--mirror"));
    for server in servers {
        arguments.extend(["--server", server]);
    }
    let variables = [("MUSTER_TOKEN", "token"), ("HTTPS_PROXY", "proxy"), ("NO_PROXY", "no-proxy")];
    let variables = variables.map(|(name, key)| {
        json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "muster-join", "key": key } } })
    });
    let mut variables = variables.to_vec();
    variables.push(json!({ "name": backups::VARIABLE, "value": folders.join(":") }));
    // The agent reports them, so that `host replace` can print them.
    let given = [*host_network, !proxy.is_empty(), import.image.is_some()];
    let flags = ["host-network", "proxy", "image"].into_iter().zip(given);
    let flags = Vec::from_iter(flags.filter_map(|(flag, is_given)| is_given.then_some(flag)));
    variables.push(json!({ "name": "MUSTER_IMPORT_FLAGS", "value": flags.join(" ") }));
    let container = json!({
        "name": "agent", "image": image, "args": arguments,
        "env": variables,
        "volumeMounts": [
            { "name": "data", "mountPath": "/data" },
            { "name": "settings", "mountPath": "/etc/muster" },
        ],
    });
    let labels = json!({ "app": AGENT });
    // Each import makes a new pod, which replaces the short-lived pull secret by its own.
    let metadata =
        json!({ "labels": labels, "annotations": { "muster/imported": now_ms().to_string() } });
    let mut pod = json!({
        "serviceAccountName": AGENT, "imagePullSecrets": [{ "name": PULL_SECRET }],
        "hostNetwork": *host_network || *mirror,
        "securityContext": { "runAsUser": USER, "runAsGroup": USER, "fsGroup": USER },
        "containers": [container],
        "volumes": [
            { "name": "data", "emptyDir": {} },
            { "name": "settings", "configMap": { "name": AGENT } },
        ],
    });
    if *mirror || !folders.is_empty() {
        // Images and copies of data have to outlast the pod. Only root keeps their owners, and gets the mirror's port.
        let path = format!("/var/lib/muster-imports/{}", import.name);
        pod["volumes"][0] =
            json!({ "name": "data", "hostPath": { "path": path, "type": "DirectoryOrCreate" } });
        pod["securityContext"] = json!({ "runAsUser": 0, "runAsGroup": 0 });
        pod["priorityClassName"] = "system-node-critical".into();
    }
    if !folders.is_empty() {
        backups::add_to(&mut pod, folders);
    }
    object(
        "apps/v1",
        "Deployment",
        AGENT,
        json!({ "spec": {
            "replicas": 1, "strategy": { "type": "Recreate" }, "selector": { "matchLabels": labels },
            "template": { "metadata": metadata, "spec": pod },
        }}),
    )
}
