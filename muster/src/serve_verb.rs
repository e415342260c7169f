//! `muster serve`: runs a control node on this machine.

pub(crate) mod init;
mod owner;
mod restore;

use crate::{environment::variables, errors::report};
use anyhow::Result;
use cli::{Failure, exit};
use identity::{CertificateBundle, JoinToken, Principal};
use node::{Config, LogFormat, NodeConfig, NodeJoinOptions, StartMode};
use std::{
    env, fs,
    io::Write,
    net::{IpAddr, TcpListener},
    path::PathBuf,
    process::ExitCode,
};

/// Flags of `muster serve`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster serve --data /var/lib/muster --bootstrap\n  \
    muster serve --data /var/lib/muster --join MST10... --server 10.0.0.1:7400\n  \
    muster serve --data /var/lib/muster                restart, with the same addresses\n  \
    muster serve --data ./new --restore state.backup --authority ./authority\n  \
    muster serve --data ./new --restore s3:https://s3.example.com/muster/control \\\n      \
    --password-file ./password --login-folder ./login --authority ./authority\n  \
    muster serve --config muster.toml --print-config\n\
    \n\
    Settings are read from the file, then from variables\n\
    (MUSTER_LEASE__TTL_MS=20000), then from flags (--set lease.ttl_ms=20000). The\n\
    last one wins.")]
pub(crate) struct Arguments {
    /// Data folder of this node
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Listen address for clients and agents; port 0 picks a free port
    #[arg(long, value_name = "ADDR")]
    client_addr: Option<String>,
    /// Listen address for the other control nodes
    #[arg(long, value_name = "ADDR")]
    peer_addr: Option<String>,
    /// Address for clients and agents to connect to [default: --client-addr]; required with 0.0.0.0
    /// or [::]
    #[arg(long, value_name = "ADDR")]
    advertise_client: Option<String>,
    /// Address for control nodes to connect to [default: --peer-addr]; required with 0.0.0.0 or
    /// [::]
    #[arg(long, value_name = "ADDR")]
    advertise_peer: Option<String>,
    /// Create a new control plane, with this node and an admin identity in DIR/admin
    #[arg(long, conflicts_with = "join")]
    bootstrap: bool,
    /// Join a control plane with this token
    #[arg(long, value_name = "TOKEN", env = "MUSTER_TOKEN", hide_env_values = true)]
    join: Option<String>,
    /// Join without a vote, until `muster control promote`
    #[arg(long, requires = "join")]
    learner: bool,
    #[command(flatten)]
    restore: restore::Flags,
    /// Settings file in TOML [default: /etc/muster/node.toml with --data /var/lib/muster, if it exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override one setting; repeat for more
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the settings in effect and exit
    #[arg(long)]
    print_config: bool,
    /// Log format
    #[arg(long, default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
}

/// Runs the node until a signal stops it.
pub(crate) fn run(arguments: Arguments, global: &cli::GlobalFlags) -> ExitCode {
    match serve(arguments, global) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report(&error, global),
    }
}

fn serve(arguments: Arguments, global: &cli::GlobalFlags) -> Result<()> {
    let of_unit = || crate::packaged::node_settings(arguments.data.as_deref()?);
    let mut config = Config::load(
        arguments.config.as_deref().or_else(of_unit),
        variables(),
        flags(&arguments)?,
    )?;
    if arguments.print_config {
        std::io::stdout().lock().write_all(config.to_toml().as_bytes())?;
        return Ok(());
    }
    // The flags and tokens of the first start may stay in a unit file. A node that has joined
    // ignores them.
    let known = config.node.data.join("identity").join("node.json").exists();
    if known {
        reuse_addresses(&mut config);
        same_cluster(&config, arguments.join.as_deref())?;
        arguments.restore.reject_for_existing_node(&config)?;
        owner::become_unit_user(&config.node.data)?;
    }
    check_reachable(&config.node)?;
    let source = arguments.restore.source(&mut config)?;
    let begin = match (&arguments.join, source, arguments.bootstrap) {
        _ if known => StartMode::Existing,
        (_, Some(source), _) => StartMode::Restore(source),
        (_, None, true) => StartMode::Bootstrap,
        (Some(token), None, _) => StartMode::Join(join_options(token, arguments.learner, global)?),
        (None, None, false) => StartMode::Existing,
    };
    if !matches!(begin, StartMode::Existing) {
        check_addresses(&config.node)?;
    }
    let format = if arguments.log_format == "json" { LogFormat::Json } else { LogFormat::Text };
    node::start_logs(format, env::var(node::LOG_VARIABLE).ok().as_deref())?;
    // This thread serves the sessions, for which one gives shorter tails than several. The node starts the others.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    config.web.embedded = include!(concat!(env!("OUT_DIR"), "/console.rs"));
    runtime.block_on(node::serve(config, begin, Box::pin(node::asked_by_signal())))?;
    Ok(())
}

fn join_options(token: &str, learner: bool, global: &cli::GlobalFlags) -> Result<NodeJoinOptions> {
    if global.server.is_empty() {
        let message = "--join needs --server, the address of a control node";
        let remedy = "name control nodes with --server HOST:PORT,...";
        return Err(Failure::usage(message.into(), remedy).at("server").into());
    }
    let token = token.parse().map_err(|bad| {
        let message = format!("the join token is invalid: {bad}");
        let remedy = "copy the full token that `muster token create --kind node` printed";
        Failure::usage(message, remedy).at("join")
    })?;
    Ok(NodeJoinOptions { token, servers: global.server.clone(), learner })
}

/// Rejects addresses that a first start cannot use, before it writes into the folder.
fn check_addresses(node: &NodeConfig) -> Result<(), Failure> {
    for (field, addr) in [("client_addr", &node.client_addr), ("peer_addr", &node.peer_addr)] {
        if let Err(error) = TcpListener::bind(addr.as_str()) {
            let message = format!("cannot listen on {addr}: {error}");
            let remedy = "name a host:port of this machine that no other process uses";
            return Err(Failure::of(exit::USAGE, "LISTEN", message, remedy).at(field));
        }
    }
    let advertised =
        [("advertise_client", &node.advertise_client), ("advertise_peer", &node.advertise_peer)];
    for (field, addr) in advertised {
        let port =
            |addr: &str| addr.rsplit_once(':')?.1.parse::<u16>().ok().filter(|port| *port > 0);
        if !addr.is_empty() && port(addr).is_none() {
            let message = format!("{addr} is not host:port, so the node could not be reached");
            let remedy = "write host:port, as other machines reach this one";
            return Err(Failure::of(exit::USAGE, "LISTEN", message, remedy).at(field));
        }
    }
    Ok(())
}

/// Rejects addresses such as 0.0.0.0 that are useless for other machines. Only the operator knows
/// which address they can use.
fn check_reachable(node: &NodeConfig) -> Result<()> {
    let both = [
        ("client", &node.client_addr, &node.advertise_client),
        ("peer", &node.peer_addr, &node.advertise_peer),
    ];
    for (port, listen, advertise) in both {
        let (field, given) = if advertise.is_empty() {
            (format!("{port}_addr"), listen)
        } else {
            (format!("advertise_{port}"), advertise)
        };
        let host = given.rsplit_once(':').map_or(given.as_str(), |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
            let message = format!(
                "{given} means all addresses of this machine: the node can listen there, but other \
                 machines cannot connect to it"
            );
            let remedy = format!(
                "add an address that other machines reach, such as --advertise-{port} 10.0.0.1:{}",
                given.rsplit_once(':').map_or("7400", |(_, number)| number)
            );
            let failure = Failure::of(exit::USAGE, "ADVERTISE", message, &remedy);
            return Err(failure.at(field).into());
        }
    }
    Ok(())
}

/// A node that has joined ignores its token. If the token is for another control plane, the folder is
/// probably the wrong one.
fn same_cluster(config: &Config, token: Option<&str>) -> Result<()> {
    let identity = config.node.data.join("identity");
    let Some(Ok(token)) = token.map(str::parse::<JoinToken>) else { return Ok(()) };
    let Ok(bundle) = CertificateBundle::load(&identity) else { return Ok(()) };
    if bundle.trust().sha256() == token.authority_sha256() {
        return Ok(());
    }
    let own = bundle.identity();
    let holder = match &own.principal {
        Principal::Node { id } => format!("node {id}"),
        other => other.to_string(),
    };
    let message = format!(
        "{} contains {holder} of control plane {}, but the token is for another control plane",
        config.node.data.display(),
        own.cluster
    );
    let remedy = "to start that node, omit --join and MUSTER_TOKEN; to join the other control plane, \
                  name an empty folder with --data";
    Err(Failure::of(exit::USAGE, "OTHER_CLUSTER", message, remedy).at("join").into())
}

/// Without address flags a node listens at its former addresses, because the other nodes know it
/// there.
pub(crate) fn reuse_addresses(config: &mut Config) {
    let before = fs::read_to_string(config.node.data.join("addr.json")).unwrap_or_default();
    let Ok(before) = serde_json::from_str::<serde_json::Value>(&before) else { return };
    let default = Config::default().node;
    let keep = |addr: &mut String, default: &str, before: &serde_json::Value| {
        if let Some(before) = before.as_str().filter(|_| addr == default) {
            *addr = before.to_owned();
        }
    };
    keep(&mut config.node.client_addr, &default.client_addr, &before["client"]);
    keep(&mut config.node.peer_addr, &default.peer_addr, &before["peer"]);
    if before["client"] == config.node.client_addr.as_str() {
        keep(&mut config.web.addr, "", &before["web"]);
    }
    keep(&mut config.node.advertise_client, "", &before["advertise_client"]);
    keep(&mut config.node.advertise_peer, "", &before["advertise_peer"]);
}

/// Parses the values of `--set` to pairs of `section.key` and value.
pub(crate) fn settings_of(set: &[String], example: &str) -> Result<Vec<(String, String)>> {
    let mut settings = Vec::new();
    for setting in set {
        let (key, value) = setting.split_once('=').ok_or_else(|| {
            let message = format!("--set needs KEY=VALUE, not {setting:?}");
            Failure::usage(message, &format!("write it as --set {example}")).at("set")
        })?;
        settings.push((key.to_owned(), value.to_owned()));
    }
    Ok(settings)
}

fn flags(arguments: &Arguments) -> Result<Vec<(String, String)>> {
    let mut flags = settings_of(&arguments.set, "lease.ttl_ms=20000")?;
    let mut add = |key: &str, value: Option<String>| {
        if let Some(value) = value {
            flags.push((format!("node.{key}"), value));
        }
    };
    add("data", arguments.data.as_ref().map(|folder| folder.display().to_string()));
    add("client_addr", arguments.client_addr.clone());
    add("peer_addr", arguments.peer_addr.clone());
    add("advertise_client", arguments.advertise_client.clone());
    add("advertise_peer", arguments.advertise_peer.clone());
    Ok(flags)
}
