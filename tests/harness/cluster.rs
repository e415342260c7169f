//! A cluster of control nodes and agents as separate processes.

use crate::{CommandOutput, Faults, Process, ports::free_addr, until, until_some};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};
use tempfile::TempDir;

/// Settings of a test cluster.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Number of control nodes.
    pub nodes: usize,
    /// Lease TTL of the nodes in ms; agents learn it from them.
    pub lease_ttl_ms: u64,
    /// Environment of every process.
    pub env: BTreeMap<String, String>,
    /// Where to create the cluster's folder; by default in the system's temporary folder.
    pub place: Option<PathBuf>,
    /// Injected faults for the control nodes.
    pub faults: Option<Arc<Faults>>,
}

impl ClusterSettings {
    /// `nodes` control nodes with a lease of 6 s, so that lost hosts are noticed soon. With less, a busy machine
    /// renews it too late for `stop` jobs.
    pub fn new(nodes: usize) -> Self {
        let env = BTreeMap::new();
        Self { nodes, lease_ttl_ms: 6_000, env, place: None, faults: None }
    }

    /// `nodes` control nodes for a story. On a busy machine neither leases nor leaders end by themselves, and fewer
    /// heartbeats leave the processor to other tests.
    pub fn steady(nodes: usize) -> Self {
        Self { lease_ttl_ms: 10_000, ..Self::new(nodes) }.patient()
    }

    /// Slows down elections. On a busy machine no election then happens by itself, so a failure is caused by
    /// the test.
    pub fn patient(mut self) -> Self {
        let slow =
            [("HEARTBEAT_MS", "200"), ("ELECTION_MIN_MS", "2000"), ("ELECTION_MAX_MS", "3000")];
        self.env.extend(slow.map(|(name, ms)| (format!("MUSTER_RAFT__{name}"), ms.to_owned())));
        self
    }
}

/// A control node.
#[derive(Debug)]
pub struct Node {
    /// The running process; `None` while the node is down.
    pub process: Option<Process>,
    /// Its data folder.
    pub folder: PathBuf,
}

/// An agent.
#[derive(Debug)]
pub struct Agent {
    /// The running process; `None` while the agent is down.
    pub process: Option<Process>,
    /// Its data folder.
    pub folder: PathBuf,
    /// The name of its host.
    pub host: String,
    join: Vec<String>,
}

/// A cluster.
#[derive(Debug)]
pub struct Cluster {
    binary: PathBuf,
    root: TempDir,
    settings: ClusterSettings,
    /// Control nodes; index 0 was bootstrapped.
    pub nodes: Vec<Node>,
    /// Agents.
    pub agents: Vec<Agent>,
}

impl Cluster {
    /// Starts `settings.nodes` control nodes and waits until each serves.
    ///
    /// # Panics
    /// A node is not up in time. The message has its log.
    pub fn start(binary: &str, settings: ClusterSettings) -> Self {
        let place = settings.place.clone().unwrap_or_else(std::env::temp_dir);
        let root = TempDir::with_prefix_in("muster-it-", place).expect("a temporary folder");
        let mut cluster =
            Self { binary: binary.into(), root, settings, nodes: Vec::new(), agents: Vec::new() };
        if let Some(faults) = cluster.settings.faults.clone() {
            let addrs: Vec<_> = (0..faults.nodes()).map(|index| cluster.peer_addr(index)).collect();
            faults.connect(&addrs);
        }
        cluster.add_node(&["--bootstrap".to_owned()]);
        for _ in 1..cluster.settings.nodes {
            cluster.grow(&[]);
        }
        cluster
    }

    /// Adds a node by `control add` and returns its index. With `--learner` it does not vote.
    ///
    /// # Panics
    /// The node is no member in time.
    pub fn grow(&mut self, flags: &[&str]) -> usize {
        let ticket = self.ticket(flags);
        self.add_node(&ticket);
        let index = self.nodes.len() - 1;
        self.wait_for_role(index, if flags.contains(&"--learner") { "learner" } else { "voter" });
        index
    }

    /// Lets the machine of a removed node join again, with an empty disk and a new id.
    ///
    /// # Panics
    /// The node is no member in time.
    pub fn renew_node(&mut self, index: usize) {
        let folder = self.nodes[index].folder.clone();
        let kept = folder.with_extension(format!("was-{}", self.node_id(index)));
        fs::rename(&folder, &kept).unwrap();
        fs::create_dir(&folder).unwrap();
        if kept.join("admin").exists() {
            fs::rename(kept.join("admin"), folder.join("admin")).unwrap();
        }
        let ticket = self.ticket(&[]);
        self.launch_node(index, &ticket);
        self.wait_for_role(index, "voter");
    }

    /// The flags that a node joins with.
    fn ticket(&self, flags: &[&str]) -> Vec<String> {
        let made = self.cli(&[&["control", "add", "-o", "json"], flags].concat()).json();
        let token = made["token"].as_str().expect("a token").to_owned();
        let servers = made["servers"].as_array().expect("servers");
        let servers: Vec<_> = servers.iter().filter_map(|server| server.as_str()).collect();
        let ticket = ["--join".to_owned(), token, "--server".to_owned(), servers.join(",")];
        ticket.into_iter().chain(flags.iter().map(|flag| (*flag).to_owned())).collect()
    }

    fn wait_for_role(&self, index: usize, role: &str) {
        until(&format!("node-{} is a {role}", index + 1), 60, || self.role(index) == role);
    }

    /// The id of a node, from its folder.
    ///
    /// # Panics
    /// The folder has no id.
    pub fn node_id(&self, index: usize) -> u64 {
        let path = self.nodes[index].folder.join("identity/node.json");
        let text = fs::read_to_string(path).expect("the node has papers");
        let papers: serde_json::Value = serde_json::from_str(&text).expect("they can be read");
        papers["node_id"].as_u64().expect("they name it")
    }

    /// The output of `control status`.
    pub fn status(&self) -> serde_json::Value {
        self.cli(&["control", "status", "-o", "json"]).json()
    }

    /// The role of a node in `control status`; empty if it is not listed.
    pub fn role(&self, index: usize) -> String {
        let id = self.node_id(index);
        let status = self.status();
        let members = status["members"].as_array().cloned().unwrap_or_default();
        let member = members.iter().find(|member| number(&member["id"]) == Some(id));
        member.and_then(|member| member["role"].as_str()).unwrap_or_default().to_owned()
    }

    /// Waits until a node has stopped by itself, and returns its exit code.
    ///
    /// # Panics
    /// The node is down already, or does not end in time.
    pub fn ended(&mut self, index: usize) -> i32 {
        let process = self.nodes[index].process.as_mut().expect("the node runs");
        let code = until_some("the node ends", 30, || process.ended());
        self.nodes[index].process = None;
        code
    }

    /// Sets the environment of processes that start later.
    pub fn set_env(&mut self, env: BTreeMap<String, String>) {
        self.settings.env = env;
    }

    /// Starts a node again without waiting for it.
    pub fn spawn_node(&mut self, index: usize) {
        self.spawn(index, &[]);
    }

    /// The same, with more flags.
    pub fn spawn_node_with(&mut self, index: usize, flags: &[String]) {
        self.spawn(index, flags);
    }

    /// The log of a node.
    pub fn node_log(&self, index: usize) -> String {
        fs::read_to_string(self.log_path(index)).unwrap_or_default()
    }

    fn log_path(&self, index: usize) -> PathBuf {
        self.root.path().join(format!("node-{}.log", index + 1))
    }

    /// The cluster's folder.
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    fn add_node(&mut self, join: &[String]) {
        let folder = self.root.path().join(format!("node-{}", self.nodes.len() + 1));
        fs::create_dir(&folder).unwrap();
        self.nodes.push(Node { process: None, folder });
        let index = self.nodes.len() - 1;
        self.launch_node(index, join);
    }

    /// Starts a node with more flags and waits until it serves.
    ///
    /// # Panics
    /// The node is not up in time.
    pub fn launch_node(&mut self, index: usize, join: &[String]) {
        self.spawn(index, join);
        let folder = self.nodes[index].folder.clone();
        let log = self.log_path(index);
        let what = format!("node-{} serves: {}", index + 1, log.display());
        until(&what, 60, || {
            let running = self.nodes[index].process.as_mut().is_some_and(Process::is_running);
            assert!(running, "{}", fs::read_to_string(&log).unwrap_or_default());
            folder.join("addr.json").exists()
        });
    }

    fn spawn(&mut self, index: usize, join: &[String]) {
        let folder = self.nodes[index].folder.clone();
        let _ = fs::remove_file(folder.join("addr.json"));
        let mut command = Command::new(&self.binary);
        command
            .arg("serve")
            .arg("--data")
            .arg(&folder)
            .args(["--client-addr", &self.port(index, "client")]);
        command.args(["--peer-addr", &self.port(index, "peer")]).args(join);
        command.env("MUSTER_LEASE__TTL_MS", self.settings.lease_ttl_ms.to_string());
        // A free port: the usual one may be another node's.
        command.env("MUSTER_WEB__ADDR", self.port(index, "web"));
        command.envs(&self.settings.env);
        let preloaded = self.settings.env.get("LD_PRELOAD");
        command.envs(self.settings.faults.iter().flat_map(|faults| faults.env(index, preloaded)));
        let log = self.log_path(index);
        let process = Process::start(&format!("node-{}", index + 1), &mut command, &log);
        self.nodes[index].process = Some(process);
    }

    /// The address that a node listens at. It is chosen at the first start and then kept.
    fn port(&self, index: usize, which: &str) -> String {
        let kept = self.root.path().join(format!("node-{}.{which}", index + 1));
        if let Ok(addr) = fs::read_to_string(&kept) {
            return addr;
        }
        let addr = free_addr();
        fs::write(kept, &addr).unwrap();
        addr
    }

    /// Gives a stopped node other addresses for its next starts.
    ///
    /// # Panics
    /// The node never started.
    pub fn readdress_node(&self, index: usize) {
        for which in ["client", "peer", "web"] {
            fs::remove_file(self.root.path().join(format!("node-{}.{which}", index + 1))).unwrap();
        }
    }

    /// Restarts a stopped node on its folder and addresses.
    ///
    /// # Panics
    /// The node is not up in time.
    pub fn restart_node(&mut self, index: usize) {
        self.launch_node(index, &[]);
    }

    /// The same, with more environment variables for this start.
    ///
    /// # Panics
    /// The node is not up in time.
    pub fn restart_node_with(&mut self, index: usize, more: BTreeMap<String, String>) {
        let before = self.settings.env.clone();
        self.settings.env.extend(more);
        self.restart_node(index);
        self.settings.env = before;
    }

    /// Stops a node with SIGTERM and waits for its end.
    ///
    /// # Panics
    /// The node is down already, or does not end in time.
    pub fn stop_node(&mut self, index: usize) {
        let mut process = self.nodes[index].process.take().expect("the node runs");
        process.signal(nix::sys::signal::Signal::SIGTERM);
        until("the node has stopped", 30, || !process.is_running());
    }

    /// Sets the binary for processes that start later, and returns the previous one.
    pub fn set_binary(&mut self, binary: PathBuf) -> PathBuf {
        std::mem::replace(&mut self.binary, binary)
    }

    /// Kills a node with SIGKILL.
    ///
    /// # Panics
    /// The node is down already.
    pub fn kill_node(&mut self, index: usize) {
        self.nodes[index].process.take().expect("the node runs").kill();
    }

    /// Address of a node's client port.
    pub fn client_addr(&self, index: usize) -> String {
        self.port(index, "client")
    }

    /// Address of a node's peer port.
    pub fn peer_addr(&self, index: usize) -> String {
        self.port(index, "peer")
    }

    /// Address of a node's web port.
    pub fn web_addr(&self, index: usize) -> String {
        self.port(index, "web")
    }

    /// The output of `inspect` for one node and path, as JSON.
    pub fn inspect(&self, index: usize, path: &str) -> Option<serde_json::Value> {
        self.ask(&[index], &["inspect", path])
    }

    /// Index of the leader, as the nodes report it.
    pub fn leader(&self) -> usize {
        let all: Vec<_> = (0..self.nodes.len()).collect();
        until_some("there is a leader", 30, || {
            let status = self.ask(&all, &["control", "status"])?;
            let id = number(&status["leader"])?;
            let members = status["members"].as_array()?;
            let leader = members.iter().find(|member| number(&member["id"]) == Some(id))?;
            let addr = leader["client_addr"].as_str()?;
            (0..self.nodes.len()).find(|index| self.client_addr(*index) == addr)
        })
    }

    /// Creates a join token.
    pub fn token(&self, flags: &[&str]) -> String {
        let mut arguments = vec!["token", "create", "-o", "json"];
        arguments.extend_from_slice(flags);
        let token = self.cli(&arguments).json();
        token["token"].as_str().expect("a token").to_owned()
    }

    /// Starts an agent for `host` of `tenant` and waits until the host is connected.
    ///
    /// # Panics
    /// The agent is not up in time.
    pub fn add_agent(&mut self, tenant: &str, host: &str, flags: &[&str]) {
        let token = self.token(&["--kind", "agent", "--tenant", tenant]);
        self.launch_agent((tenant, host), (&token, host), flags);
        until("the host is in contact", 60, || {
            let host = self.cli(&["-t", tenant, "get", "host", host, "-o", "json"]);
            host.code == 0 && host.stdout.contains("\"CONNECTED\"")
        });
    }

    /// Starts the agent of a new host, which asks for a name with a token.
    ///
    /// # Panics
    /// Its folder cannot be made.
    pub fn launch_agent(
        &mut self,
        (tenant, host): (&str, &str),
        (token, asked): (&str, &str),
        flags: &[&str],
    ) {
        let mut folder = self.root.path().join(format!("agent-{host}"));
        if self.agents.iter().any(|agent| agent.host == host) {
            folder.set_extension(tenant);
        }
        fs::create_dir(&folder).unwrap();
        let servers: Vec<_> = (0..self.nodes.len()).map(|index| self.client_addr(index)).collect();
        let servers = servers.join(",");
        let join = ["--join", token, "--server", &servers, "--host", asked]
            .into_iter()
            .chain(self.user_flag(flags))
            .chain(flags.iter().copied());
        self.agents.push(Agent {
            process: None,
            folder,
            host: host.to_owned(),
            join: join.map(str::to_owned).collect(),
        });
        self.start_agent(self.agents.len() - 1);
    }

    /// The setting that lets the scripts of tests use their temporary folders, unless a test chooses a user. An
    /// earlier release does not know it.
    fn user_flag(&self, flags: &[&str]) -> Option<&'static str> {
        let old_programs = std::env::var_os("MUSTER_OLD_PROGRAMS").map(PathBuf::from);
        let is_old =
            old_programs.is_some_and(|folder| self.binary.parent() == Some(folder.as_path()));
        let is_chosen = flags.iter().any(|flag| flag.contains("executables."));
        (!is_old && !is_chosen).then_some("--set=executables.user=root")
    }

    /// Starts an agent on its folder.
    pub fn start_agent(&mut self, index: usize) {
        let agent = &mut self.agents[index];
        let mut command = Command::new(&self.binary);
        command.arg("agent").arg("run").arg("--data").arg(&agent.folder).args(&agent.join);
        command.envs(&self.settings.env);
        let log = self.root.path().join(format!("agent-{}.log", agent.host));
        agent.process = Some(Process::start(&agent.host, &mut command, &log));
    }

    /// Sets the name of an agent's machine for its next starts, which the packaged unit passes as `--host`.
    pub fn rename_machine(&mut self, index: usize, name: &str) {
        name.clone_into(&mut self.agents[index].join[5]);
    }

    /// Sets a new join token for an agent's next starts.
    pub fn renew_token(&mut self, tenant: &str, index: usize) {
        let token = self.token(&["--kind", "agent", "--tenant", tenant]);
        // The first flag is `--join TOKEN`.
        self.agents[index].join[1] = token;
    }

    /// Kills an agent with SIGKILL. Its jobs go on.
    ///
    /// # Panics
    /// The agent is down already.
    pub fn kill_agent(&mut self, index: usize) {
        self.agents[index].process.take().expect("the agent runs").kill();
    }

    /// Kills an agent and all its jobs, like a machine that loses power.
    pub fn lose_host(&mut self, index: usize) {
        self.kill_agent(index);
        for state in self.job_states(index).into_values() {
            let pids = state["pids"].as_array().into_iter().flatten().chain([&state["guard_pid"]]);
            for pid in
                pids.filter_map(|pid| i32::try_from(pid.as_i64()?).ok().filter(|pid| *pid > 0))
            {
                // Some end with the guard.
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }

    /// Runs the CLI with the first operator's identity.
    pub fn cli(&self, arguments: &[&str]) -> CommandOutput {
        self.cli_at(&(0..self.nodes.len()).collect::<Vec<_>>(), arguments)
    }

    /// The same, with only some of the nodes as servers.
    pub fn cli_at(&self, nodes: &[usize], arguments: &[&str]) -> CommandOutput {
        let servers: Vec<_> = nodes.iter().map(|index| self.client_addr(*index)).collect();
        self.run(&self.nodes[0].folder.join("admin"), &servers.join(","), arguments)
    }

    /// The JSON output of the CLI with some of the nodes as servers; `None` after an error.
    pub fn ask(&self, nodes: &[usize], arguments: &[&str]) -> Option<serde_json::Value> {
        let answer = self.cli_at(nodes, &[arguments, &["-o", "json"]].concat());
        serde_json::from_str(&answer.stdout).ok()
    }

    /// Connected hosts of a tenant, by the state of some nodes, each with the id of the node that has its
    /// session.
    pub fn contacts(&self, tenant: &str, nodes: &[usize]) -> BTreeMap<String, u64> {
        let hosts = self.ask(nodes, &["-t", tenant, "get", "hosts"]).unwrap_or_default();
        let contact = |host: &serde_json::Value| {
            let connected = host["contact"]["state"] == "CONNECTED";
            let name = host["meta"]["name"].as_str()?.to_owned();
            connected.then_some((name, number(&host["contact"]["node"])?))
        };
        hosts["items"].as_array().into_iter().flatten().filter_map(contact).collect()
    }

    /// Revision and state hash that a node reports.
    pub fn state(&self, index: usize) -> Option<(String, String)> {
        let values = self.inspect(index, "ledger")?["values"].clone();
        Some((values["revision"].as_str()?.to_owned(), values["state_hash"].as_str()?.to_owned()))
    }

    /// Waits until these nodes are at the same revision, and returns their state hashes by index.
    ///
    /// # Panics
    /// They are not at the same revision in time.
    pub fn states(&self, nodes: &[usize]) -> BTreeMap<usize, String> {
        let states = until_some("all nodes are at one revision", 60, || {
            let states: Option<Vec<_>> = nodes.iter().map(|index| self.state(*index)).collect();
            states.filter(|states| states.iter().all(|(revision, _)| *revision == states[0].0))
        });
        nodes.iter().copied().zip(states.into_iter().map(|(_, hash)| hash)).collect()
    }

    /// Runs the CLI with an identity and these servers.
    ///
    /// # Panics
    /// The binary does not start.
    pub fn run(&self, identity: &Path, servers: &str, arguments: &[&str]) -> CommandOutput {
        CommandOutput::of(
            &self.command(identity, servers, arguments).output().expect("the CLI runs"),
        )
    }

    /// Runs the CLI as the first operator, with a file as its standard input.
    ///
    /// # Panics
    /// The file cannot be read, or the binary does not start.
    pub fn cli_with_input(&self, input: &Path, arguments: &[&str]) -> CommandOutput {
        let mut command =
            self.command(&self.nodes[0].folder.join("admin"), &self.client_addr(0), arguments);
        command.stdin(fs::File::open(input).expect("the input exists"));
        CommandOutput::of(&command.output().expect("the CLI runs"))
    }

    /// The CLI with an identity and these servers, not started yet.
    pub fn command(&self, identity: &Path, servers: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(arguments)
            .env("MUSTER_IDENTITY", identity)
            .env("MUSTER_SERVER", servers)
            .env("XDG_CONFIG_HOME", self.root.path())
            .env("NO_COLOR", "1");
        command
    }

    /// The state files that the guards of a host wrote, by the job's folder.
    fn job_states(&self, index: usize) -> BTreeMap<String, serde_json::Value> {
        let jobs = self.agents[index].folder.join("jobs");
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(jobs).into_iter().flatten().flatten() {
            let Ok(text) = fs::read_to_string(entry.path().join("state.json")) else { continue };
            let Ok(state) = serde_json::from_str(&text) else { continue };
            found.insert(entry.file_name().to_string_lossy().into_owned(), state);
        }
        found
    }

    /// Process ids of the guards of a host, by the job's folder.
    pub fn guard_pids(&self, index: usize) -> BTreeMap<String, i32> {
        let pid = |state: &serde_json::Value| i32::try_from(state["guard_pid"].as_i64()?).ok();
        let states = self.job_states(index).into_iter();
        let pids = states.filter_map(|(job, state)| Some((job, pid(&state)?)));
        // A chart has no guard; a signal to 0 would reach this test.
        pids.filter(|(_, pid)| *pid > 0).collect()
    }

    /// The guards of all jobs, by host and job. An untouched job keeps its guard.
    pub fn all_guard_pids(&self) -> Vec<BTreeMap<String, i32>> {
        (0..self.agents.len()).map(|agent| self.guard_pids(agent)).collect()
    }

    /// Process ids of each job of a host, the guard's first, by the job's folder.
    pub fn job_pids(&self, index: usize) -> BTreeMap<String, String> {
        // A server may answer just before its guard has written the process down.
        let starts = |state: &serde_json::Value| {
            state["phase"] == "starting"
                && Path::new(&format!("/proc/{}/exe", state["guard_pid"])).exists()
        };
        let states = until_some("no job is starting", 30, || {
            Some(self.job_states(index)).filter(|states| !states.values().any(starts))
        });
        let states = states.into_iter();
        states
            .map(|(job, state)| (job, format!("{} {}", state["guard_pid"], state["pids"])))
            .collect()
    }

    /// Number of the last session of a host.
    pub fn session(&self, tenant: &str, index: usize) -> Option<u64> {
        let words = ["-t", tenant, "get", "host", &self.agents[index].host];
        let host = self.ask(&(0..self.nodes.len()).collect::<Vec<_>>(), &words)?;
        number(&host["contact"]["session"])
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for index in 0..self.agents.len() {
            self.agents[index].process = None;
            for (_, pid) in self.guard_pids(index) {
                // It does not matter if the guard is gone already.
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        for node in &mut self.nodes {
            node.process = None;
        }
        if std::thread::panicking() {
            show_logs(self.root.path());
        }
    }
}

/// A 64-bit number of the API, which JSON has as text.
pub fn number(value: &serde_json::Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// Prints the ends of all logs when a test fails.
#[cfg_attr(not(test), expect(clippy::print_stderr, reason = "a failing test talks to a person"))]
fn show_logs(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|end| end == "log") {
            let text = fs::read_to_string(entry.path()).unwrap_or_default();
            let lines: Vec<_> = text.lines().collect();
            let tail = lines[lines.len().saturating_sub(40)..].join("\n");
            eprintln!("== {}\n{tail}", entry.path().display());
        }
    }
}
