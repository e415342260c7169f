//! Three control nodes on loopback, and their use of the machine.

use super::until;
use anyhow::{Context as _, Result, bail, ensure};
use api::{Tcp, network::GrpcConfig, v1};
use identity::{CertificateBundle, TimeSource};
use model::Clock as _;
use std::{
    ffi::OsStr,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Output, Stdio},
    sync::Arc,
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    net::TcpSocket,
    process::{Child, Command},
};
use tonic::transport::Channel;

pub(crate) const TENANT: &str = "acme";
/// Processor time in `/proc` is counted in these.
const TICKS_PER_SECOND: f64 = 100.0;
/// The IP and TCP headers of a segment, with timestamps.
const SEGMENT_BYTES: u64 = 52;
const START_MAX: Duration = Duration::from_secs(120);

/// The cores of control nodes and those of everything else, as `taskset` takes them; `None`: all.
#[derive(Clone, Default)]
pub(crate) struct Cores {
    pub(crate) control: Option<String>,
    pub(crate) others: Option<String>,
}

impl Cores {
    /// The first core for the control nodes, and the rest for the others.
    pub(crate) fn split() -> Result<Self> {
        let last = std::thread::available_parallelism()?.get() - 1;
        ensure!(last > 0, "this machine has one core: use --shared-cores");
        Ok(Self { control: Some("0".to_owned()), others: Some(format!("1-{last}")) })
    }
}

/// A command for these cores, whose process ends when its handle is dropped.
pub(crate) fn command(program: impl AsRef<OsStr>, cores: Option<&String>) -> Command {
    let mut command = Command::new(cores.map_or(program.as_ref(), |_| "taskset".as_ref()));
    if let Some(cores) = cores {
        command.args(["-c", cores]).arg(program);
    }
    // Settings and identities of the caller's own cluster must not apply.
    for (name, _) in std::env::vars_os() {
        if ["MUSTER_", "ETCD_"].iter().any(|own| name.to_string_lossy().starts_with(own)) {
            command.env_remove(name);
        }
    }
    command.kill_on_drop(true).stdin(Stdio::null());
    command
}

/// Addresses on loopback that stay reserved until this process ends, also while their node is down.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<String>> {
    // The kernel gives a bound port to no other program or connection. A server can share it, as nothing listens on it.
    let reserve = |_| -> Result<String> {
        let socket = Box::leak(Box::new(TcpSocket::new_v4()?));
        socket.set_reuseaddr(true)?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        Ok(socket.local_addr()?.to_string())
    };
    (0..count).map(reserve).collect()
}

/// The wall clock, for TLS.
pub(crate) fn time() -> Arc<dyn TimeSource> {
    Arc::new(|| node::SystemClock.now().0)
}

/// The nodes, with a tenant.
pub(crate) struct ControlCluster {
    pub(crate) nodes: Vec<Child>,
    pub(crate) addresses: Vec<String>,
    peer_addresses: Vec<String>,
    program: PathBuf,
    settings: Vec<String>,
    pub(crate) cores: Cores,
    pub(crate) folder: TempDir,
}

impl ControlCluster {
    pub(crate) async fn start(program: &Path, cores: Cores, settings: &[String]) -> Result<Self> {
        let mut addresses = free_addresses(6)?;
        let (peer_addresses, folder) =
            (addresses.split_off(3), TempDir::with_prefix("muster-fleet-")?);
        let (program, settings) = (program.to_owned(), settings.to_vec());
        let mut control =
            Self { nodes: Vec::new(), addresses, peer_addresses, program, settings, cores, folder };
        let create = async || control.cli(&["tenant", "create", TENANT]).await.map(|_| true);
        let first = control.start_node(0, &["--bootstrap"], create).await?;
        control.nodes.push(first);
        for index in 1..3 {
            let token = control.cli(&["token", "create", "--kind", "node"]).await?;
            let flags = ["--join", token.trim(), "--server", &control.addresses[0]];
            let votes = async || Ok(control.status(index).await?.role == "follower");
            let node = control.start_node(index, &flags, votes).await?;
            control.nodes.push(node);
        }
        Ok(control)
    }

    async fn start_node(
        &self,
        index: usize,
        flags: &[&str],
        serves: impl AsyncFnMut() -> Result<bool>,
    ) -> Result<Child> {
        let mut node = self.spawn(index, flags)?;
        tokio::select! {
            started = until("a control node serves", START_MAX, serves) => started?,
            status = node.wait() => bail!("a control node ended ({}): {}", status?, fs::read_to_string(self.log_path(index))?),
        }
        Ok(node)
    }

    pub(crate) fn spawn(&self, index: usize, flags: &[&str]) -> Result<Child> {
        let log = File::options().create(true).append(true).open(self.log_path(index))?;
        let mut serve = command(&self.program, self.cores.control.as_ref());
        serve.args(["serve", "--data"]).arg(self.data(index)).args(flags);
        serve.args([
            "--client-addr",
            &self.addresses[index],
            "--peer-addr",
            &self.peer_addresses[index],
        ]);
        serve.args(self.settings.iter().flat_map(|setting| ["--set", setting]));
        serve.args(["--set", "web.addr=127.0.0.1:0"]).stdout(log.try_clone()?).stderr(log);
        serve.spawn().context("could not start a control node")
    }

    pub(crate) fn data(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("node-{index}"))
    }

    fn log_path(&self, index: usize) -> PathBuf {
        self.data(index).with_extension("log")
    }

    /// Kills all nodes, and starts them again.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.kill().await?;
        }
        self.nodes = (0..3).map(|index| self.spawn(index, &[])).collect::<Result<_>>()?;
        Ok(())
    }

    /// A command in the environment of the first operator.
    fn as_operator(&self, program: impl AsRef<OsStr>) -> Command {
        let mut own = command(program, self.cores.others.as_ref());
        own.env("MUSTER_IDENTITY", self.data(0).join("admin"));
        own.env("MUSTER_SERVER", self.addresses.join(","));
        own.envs(["XDG_CONFIG_HOME", "XDG_RUNTIME_DIR"].map(|name| (name, self.folder.path())));
        own
    }

    /// Runs the command line as the first operator.
    pub(crate) async fn try_cli(&self, arguments: &[&str]) -> Result<Output> {
        let mut cli = self.as_operator(&self.program);
        cli.current_dir(self.folder.path());
        cli.args(arguments).output().await.context("could not run muster")
    }

    /// Runs a shell command that has to succeed, as the first operator and in the caller's folder.
    pub(crate) async fn shell(&self, line: &str, sites: u32) -> Result<()> {
        let file = fs::read(self.data(0).join("addr.json"))?;
        let addresses: serde_json::Value = serde_json::from_slice(&file)?;
        let web = addresses["web"].as_str().context("the first node has no web port")?;
        let mut shell = self.as_operator("sh");
        shell.env("MUSTER", &self.program).env("MUSTER_WEB", format!("https://{web}"));
        let status =
            shell.env("MUSTER_SITES", sites.to_string()).args(["-c", line]).status().await?;
        ensure!(status.success(), "`{line}` failed ({status})");
        Ok(())
    }

    /// The output of a command that has to succeed.
    pub(crate) async fn cli(&self, arguments: &[&str]) -> Result<String> {
        let Output { status, stdout, stderr } = self.try_cli(arguments).await?;
        ensure!(
            status.success(),
            "muster {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&stderr)
        );
        Ok(String::from_utf8(stdout)?)
    }

    /// Applies manifests, some hundred at a time.
    pub(crate) async fn apply(&self, manifests: &[String]) -> Result<()> {
        for part in manifests.chunks(500) {
            fs::write(self.folder.path().join("part.yaml"), part.join("\n---\n"))?;
            self.cli(&["apply", "-f", "part.yaml"]).await?;
        }
        Ok(())
    }

    /// A connection of the first operator to a server with a certificate of this cluster.
    pub(crate) fn channel(&self, addr: &str) -> Result<Channel> {
        let bundle = CertificateBundle::load(&self.data(0).join("admin"))?;
        let tls = identity::client_config(bundle.trust(), Some(&bundle), time())?;
        let wrap = move |io| -> api::BoxFuture<'static, _> {
            Box::pin(identity::connect_to_node(io, tls.clone(), None))
        };
        Ok(api::network::channel(&Tcp::default(), addr, wrap, GrpcConfig::default())?)
    }

    pub(crate) async fn status(&self, index: usize) -> Result<v1::NodeStatus> {
        let mut client =
            v1::inspect_client::InspectClient::new(self.channel(&self.addresses[index])?);
        Ok(client.get_status(v1::GetNodeStatusRequest {}).await?.into_inner())
    }

    /// Raft's term, and the sessions of all nodes.
    pub(crate) async fn term_and_sessions(&self) -> Result<(u64, u32)> {
        let all = futures::future::try_join_all((0..3).map(|index| self.status(index))).await?;
        Ok(all
            .iter()
            .fold((0, 0), |(term, sessions), own| (own.term.max(term), sessions + own.sessions)))
    }

    /// Processor time of all nodes so far, in seconds.
    pub(crate) fn cpu_s(&self) -> Result<f64> {
        cpu_s(&self.nodes)
    }

    /// The most resident memory that a node has had.
    pub(crate) fn memory_mib(&self) -> Result<f64> {
        let kib = proc_files(&self.nodes, "status")?
            .iter()
            .map(|status| sum_after(status, "VmHWM:"))
            .max();
        Ok(kib.unwrap_or_default() as f64 / 1_024.0)
    }

    /// The resident memory of all nodes together, now.
    pub(crate) fn resident_mib(&self) -> Result<f64> {
        Ok(sum_after(&proc_files(&self.nodes, "status")?.concat(), "VmRSS:") as f64 / 1_024.0)
    }

    /// Bytes that the open connections of the client ports have received and sent so far, with headers.
    pub(crate) async fn link_bytes(&self, connections: u32) -> Result<[u64; 2]> {
        let ports: Vec<_> = self.addresses.iter().map(|addr| format!("src {addr}")).collect();
        let mut ss = command("ss", None);
        let listed = ss.args(["-tinH", "state", "established", &ports.join(" or ")]).output().await;
        let listed = listed.context("could not run ss: install iproute2")?;
        ensure!(listed.status.success(), "ss: {}", String::from_utf8_lossy(&listed.stderr));
        let table = String::from_utf8(listed.stdout)?;
        let open = table.matches(" segs_out:").count();
        ensure!(open >= connections as usize, "only {open} connections are open");
        let sum = |field| sum_after(&table, field);
        Ok([
            sum(" bytes_received:") + SEGMENT_BYTES * sum(" segs_in:"),
            sum(" bytes_sent:") + SEGMENT_BYTES * sum(" segs_out:"),
        ])
    }

    /// Number of times that `text` is in the logs of the nodes.
    pub(crate) fn logged(&self, text: &str) -> Result<usize> {
        (0..3)
            .map(|index| Ok(fs::read_to_string(self.log_path(index))?.matches(text).count()))
            .sum()
    }

    /// The times that a node has declared a host lost.
    pub(crate) fn losses(&self) -> Result<usize> {
        self.logged("a host is out of contact")
    }
}

fn proc_files<'a>(
    processes: impl IntoIterator<Item = &'a Child>,
    name: &str,
) -> Result<Vec<String>> {
    let read = |process: &Child| {
        let pid = process.id().context("a process has ended")?;
        Ok(fs::read_to_string(format!("/proc/{pid}/{name}"))?)
    };
    processes.into_iter().map(read).collect()
}

/// Processor time of these processes so far, in seconds.
pub(crate) fn cpu_s<'a>(processes: impl IntoIterator<Item = &'a Child>) -> Result<f64> {
    let files = proc_files(processes, "stat")?;
    let after_name = files.iter().filter_map(|stat| Some(stat.rsplit_once(')')?.1));
    let ticks = after_name.flat_map(|fields| fields.split_whitespace().skip(11).take(2));
    Ok(ticks.map(str::parse::<f64>).sum::<Result<f64, _>>()? / TICKS_PER_SECOND)
}

/// The sum of the numbers that follow `field` in `text`.
fn sum_after(text: &str, field: &str) -> u64 {
    text.split(field)
        .skip(1)
        .filter_map(|rest| rest.split_whitespace().next()?.parse::<u64>().ok())
        .sum()
}
