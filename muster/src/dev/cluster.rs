//! The control nodes and agents of `muster dev`, in one tenant.

use super::{
    processes::{DevProcess, RESTARTS_MAX, stop, stop_jobs},
    report::say,
    verbs::VerbRunner,
};
use ::cli::{Failure, exit};
use anyhow::{Context, Result, bail};
use identity::CertificateBundle;
use serde_json::Value;
use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::timeout;

/// Number of control nodes, and of the agents of the examples.
const SIZE: usize = 3;

/// The tenant of the examples.
pub(crate) const TENANT: &str = "dev";

/// The cluster that runs the examples.
pub(crate) const NAME: &str = "edge";

/// The running processes.
#[derive(Debug)]
pub(crate) struct DevCluster {
    /// Folder of all data.
    pub(crate) folder: PathBuf,
    /// Control nodes.
    pub(crate) nodes: Vec<DevProcess>,
    /// Agents.
    pub(crate) agents: Vec<DevProcess>,
    /// Folders of hosts whose agents were stopped.
    unattended: Vec<PathBuf>,
    /// The operator's folder of another `muster dev`, which the CLI used before this one started.
    pub(crate) other: Option<PathBuf>,
    /// Folder of the web console, instead of the embedded one.
    pub(crate) ui: Option<PathBuf>,
}

impl DevCluster {
    pub(crate) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            nodes: Vec::new(),
            agents: Vec::new(),
            unattended: Vec::new(),
            other: None,
            ui: None,
        }
    }

    /// Returns a cli with the identity of the first operator.
    pub(crate) fn cli(&self) -> VerbRunner {
        let servers = (1..=SIZE).filter_map(|n| self.kept_addr(n, "client")).collect();
        VerbRunner { identity: self.folder.join("node-1").join("admin"), servers }
    }

    /// Starts the control nodes. The first one creates the control plane, the others join with tokens.
    pub(crate) async fn start_nodes(&mut self) -> Result<()> {
        for n in 1..=SIZE {
            let name = format!("node-{n}");
            let folder = self.folder.join(&name);
            let known = folder.join("identity").join("node.json").exists();
            fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
            let mut words = vec!["serve".into(), "--data".into(), text(&folder)?];
            for which in ["client", "peer"] {
                words.extend([format!("--{which}-addr"), self.addr(n, which)?]);
            }
            // Only programs on this machine reach it, so docker needs neither a certificate nor a login.
            let web = [
                format!("web.addr={}", self.addr(n, "web")?),
                "web.tls=false".to_owned(),
                format!("web.anonymous={}", node::FIRST_OPERATOR),
            ];
            let ui = self.ui.as_ref().map(|folder| format!("web.ui={}", folder.display()));
            // People try alerts with a receiver on their own machine.
            let egress = r#"egress.allow.*=["127.0.0.0/8", "::1"]"#.to_owned();
            let settings = web.into_iter().chain(ui).chain([egress]);
            words.extend(settings.flat_map(|setting| ["--set".to_owned(), setting]));
            if !known && n == 1 {
                words.push("--bootstrap".into());
            } else if !known {
                let token = self.token(&["--kind", "node"]).await?;
                let server = self.addr(1, "client")?;
                words.extend(["--join".into(), token, "--server".into(), server]);
            }
            // The file of an earlier run would look like the new one.
            let _ = fs::remove_file(folder.join("addr.json"));
            say(&format!("starting {name}"));
            self.nodes.push(DevProcess::start(&name, &folder, &words)?);
            // A restarted control plane needs a majority to serve, so all nodes are started before the
            // first wait.
            if !known {
                self.serving(n - 1).await?;
            }
        }
        for index in 0..SIZE {
            self.serving(index).await?;
        }
        self.announce()
    }

    /// Creates the tenant, unless an earlier start did.
    pub(crate) async fn create_tenant(&self) -> Result<()> {
        let cli = self.cli();
        if !names(&cli, "tenants").await?.iter().any(|name| name == TENANT) {
            cli.run(&["tenant", "create", TENANT]).await?;
        }
        Ok(())
    }

    /// Starts the agents of the examples and adds them to their cluster. Resources of an earlier start
    /// are not changed.
    pub(crate) async fn start_agents(&mut self) -> Result<()> {
        let cli = self.cli();
        let registered = names(&cli, "hosts").await?;
        let hosts: Vec<_> = (1..=SIZE).map(|n| format!("edge-{n}")).collect();
        for (index, host) in hosts.iter().enumerate() {
            let zone = format!("zone-{}", index + 1);
            if !registered.contains(host) {
                cli.run(&["-t", TENANT, "host", "register", host, "--zone", &zone]).await?;
            }
            say(&format!("starting agent {host}"));
            self.start_agent(host, 4_000).await?;
        }
        self.agents_connected().await?;
        if !names(&cli, "clusters").await?.iter().any(|name| name == NAME) {
            let processes = hosts.join(",");
            cli.run(&["-t", TENANT, "cluster", "create", NAME, "--members", &processes]).await?;
        }
        Ok(())
    }

    /// Starts the agent of a host. The hosts share this machine, so each gets `ports` ports of its own.
    pub(crate) async fn start_agent(&mut self, host: &str, ports: usize) -> Result<()> {
        let folder = self.folder.join(host);
        let mut words = vec!["agent".into(), "run".into(), "--data".into(), text(&folder)?];
        words.extend(["--host".into(), host.to_owned()]);
        words.extend(["--server".into(), self.cli().servers.join(",")]);
        let from = 20_000 + ports * self.agents.len();
        for (name, port) in [("port_from", from), ("port_to", from + ports - 1)] {
            words.extend(["--set".into(), format!("network.{name}={port}")]);
        }
        // All hosts share one disk. This is about four days with 20 jobs.
        words.extend(["--set".into(), "usage.history_bytes=2097152".into()]);
        if agent::guard::is_confined_root() {
            words.extend(["--set".into(), "executables.user=root".into()]);
        }
        if !has_joined(&folder) {
            let token = self.token(&["--kind", "agent", "--tenant", TENANT]).await?;
            words.extend(["--join".into(), token]);
        }
        self.agents.push(DevProcess::start(host, &folder, &words)?);
        Ok(())
    }

    /// Permanently stops the agents of these hosts. Their jobs run until [`DevCluster::stop`].
    pub(crate) async fn stop_agents(&mut self, hosts: &[String]) {
        let leaving: Vec<_> =
            self.agents.extract_if(.., |agent| hosts.contains(&agent.name)).collect();
        self.unattended.extend(leaving.iter().map(|agent| agent.folder.clone()));
        stop(leaving).await;
    }

    /// Restarts ended processes during startup. Fails if a process ends more than `RESTARTS_MAX`
    /// times.
    pub(crate) fn check(&mut self) -> Result<()> {
        for process in self.nodes.iter_mut().chain(&mut self.agents) {
            if let Some(what) = process.restart_before_running()? {
                say(&what);
            }
        }
        Ok(())
    }

    /// Restarts ended processes, except removed control nodes. Users are invited to kill any
    /// process.
    pub(crate) async fn watch(&mut self) -> Result<()> {
        loop {
            for index in (0..self.nodes.len()).rev() {
                if self.nodes[index].was_removed()? {
                    say(&format!("{} was removed from the control plane", self.nodes[index].name));
                    self.nodes.remove(index);
                }
            }
            for process in self.nodes.iter_mut().chain(&mut self.agents) {
                if let Some(what) = process.restart_if_ended()? {
                    say(&what);
                }
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// Explains why some jobs do not run, with the list of jobs.
    pub(crate) async fn why_not_running(&mut self, limit: Duration) -> anyhow::Error {
        let mut all = self.nodes.iter_mut().chain(&mut self.agents);
        if let Err(error) = all.try_for_each(DevProcess::check) {
            return error;
        }
        let cli = self.cli();
        let seen = match timeout(limit, cli.run(&["-t", TENANT, "get", "jobs"])).await {
            Ok(Ok(table)) => table,
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "the control nodes did not answer".to_owned(),
        };
        let message = format!("some jobs did not start in time\n{seen}");
        let remedy = "run it with --data DIR, which keeps the logs, and read DIR/*.log";
        Failure::of(exit::NOT_REACHED, "NOT_RUNNING", message, remedy).at("jobs").into()
    }

    /// Stops the agents, then the jobs they leave running, then the control nodes.
    pub(crate) async fn stop(self) {
        let mut folders = self.unattended;
        folders.extend(self.agents.iter().map(|agent| agent.folder.clone()));
        stop(self.agents).await;
        stop_jobs(&folders);
        stop(self.nodes).await;
        retire_announcement(&self.folder, self.other.as_deref());
    }

    async fn token(&self, flags: &[&str]) -> Result<String> {
        // A process that is killed while it joins uses the token again.
        let uses = (RESTARTS_MAX + 1).to_string();
        let mut words = vec!["token", "create", "--uses", &uses];
        words.extend_from_slice(flags);
        let token: Value = self.cli().json(&words).await?;
        token["token"].as_str().map(str::to_owned).context("`muster token create` printed no token")
    }

    async fn serving(&mut self, index: usize) -> Result<()> {
        let file = self.nodes[index].folder.join("addr.json");
        while !file.exists() {
            self.check()?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Waits until the hosts of all agents are in contact.
    pub(crate) async fn agents_connected(&mut self) -> Result<()> {
        let cli = self.cli();
        loop {
            self.check()?;
            let seen = cli.json(&["-t", TENANT, "get", "hosts"]).await?;
            let Some(hosts) = seen["items"].as_array() else { bail!("no list of hosts") };
            let is_connected = |agent: &DevProcess| {
                hosts.iter().any(|row| {
                    row["meta"]["name"] == agent.name && row["contact"]["state"] == "CONNECTED"
                })
            };
            if self.agents.iter().all(is_connected) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the address of a node's port. It is chosen at the first start and stored.
    fn addr(&self, n: usize, which: &str) -> Result<String> {
        if let Some(addr) = self.kept_addr(n, which) {
            return Ok(addr);
        }
        // The system may return the same free port twice.
        let others: Vec<_> =
            ["client", "peer", "web"].iter().filter_map(|which| self.kept_addr(n, which)).collect();
        let listeners: std::io::Result<Vec<_>> =
            (0..=others.len()).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
        let addrs = listeners.context("find a free port")?;
        let mut addrs =
            addrs.iter().filter_map(|listener| Some(listener.local_addr().ok()?.to_string()));
        let addr = addrs.find(|addr| !others.contains(addr)).context("find a free port")?;
        let file = self.folder.join(format!("node-{n}.{which}"));
        fs::write(&file, &addr).with_context(|| format!("write {}", file.display()))?;
        Ok(addr)
    }

    fn kept_addr(&self, n: usize, which: &str) -> Option<String> {
        fs::read_to_string(self.folder.join(format!("node-{n}.{which}"))).ok()
    }

    /// The address of the registry.
    pub(crate) fn registry(&self) -> String {
        self.kept_addr(1, "web").unwrap_or_default()
    }

    /// Stores where the CLI finds this control plane by default.
    fn announce(&mut self) -> Result<()> {
        let admin = self.folder.join("node-1").join("admin");
        self.other = ::cli::running_dev().filter(|other| *other != admin && is_running(other));
        let cli = self.cli();
        let client = admin.join("client.json");
        let text = fs::read_to_string(&client).unwrap_or_else(|_| "{}".into());
        let mut known: Value = serde_json::from_str(&text).context("parse client.json")?;
        known["servers"] = cli.servers.into();
        known["tenant"] = TENANT.into();
        fs::write(&client, known.to_string()).context("write client.json")?;
        ::cli::announce_dev(&admin).context("store the control plane's address for the CLI")
    }
}

/// Returns the names of all resources of a kind.
async fn names(cli: &VerbRunner, kind: &str) -> Result<Vec<String>> {
    let listed = cli.json(&["-t", TENANT, "get", kind]).await?;
    let Some(rows) = listed["items"].as_array() else { bail!("no list of {kind}") };
    Ok(rows.iter().filter_map(|row| Some(row["meta"]["name"].as_str()?.to_owned())).collect())
}

/// Whether an agent has its certificate. An agent that was stopped while joining has only the
/// folder for it, and needs another token.
fn has_joined(folder: &Path) -> bool {
    CertificateBundle::exists(&folder.join("identity"))
}

/// Lets the CLI use the other `muster dev` again, if it used this one and the other still runs.
fn retire_announcement(folder: &Path, other: Option<&Path>) {
    ::cli::retire_dev(&folder.join("node-1").join("admin"));
    if let Some(other) = other.filter(|other| ::cli::running_dev().is_none() && is_running(other))
        && let Err(error) = ::cli::announce_dev(other)
    {
        say(&format!("the CLI cannot find the other `muster dev`: {error}"));
    }
}

/// Whether a `muster dev` runs whose first operator has the folder `admin`.
fn is_running(admin: &Path) -> bool {
    let lock = admin.ancestors().nth(2).map(|folder| fs::File::open(folder.join(super::LOCK)));
    matches!(lock, Some(Ok(file)) if matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)))
}

pub(crate) fn text(path: &Path) -> Result<String> {
    path.to_str().map(str::to_owned).context("the data folder's path must be UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_without_certificate_has_not_joined() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("identity")).unwrap();
        assert!(!has_joined(folder.path()));
        fs::write(folder.path().join("identity/identity.pem"), "").unwrap();
        assert!(has_joined(folder.path()));
    }
}
