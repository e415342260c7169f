//! `muster init`: prepares the data folder of a control node, so that a service manager only has to start it.

use super::{
    check_addresses, check_reachable, join_options,
    owner::{give, owner_of},
};
use crate::{environment::variables, packaged};
use anyhow::{Context, Result};
use cli::{Failure, GlobalFlags, exit};
use identity::CertificateBundle;
use nix::unistd::geteuid;
use node::{Config, Folders, LogFormat};
use serde_json::json;
use std::{
    env, fs,
    net::{IpAddr, Ipv6Addr, TcpListener, ToSocketAddrs},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// The data folder of `muster-node.service`.
const UNIT_DATA: &str = crate::packaged::NODE_DATA;

/// Flags of `muster init`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster init 10.0.0.1                                            a new control plane\n  \
    muster init 10.0.0.2 --join MST10... --server 10.0.0.1:7400     from `muster control add --systemd`\n  \
    muster init control.example.com --listen 0.0.0.0\n\
    \n\
    Then start the node with `systemctl enable --now muster-node`, or with `muster\n\
    serve`. If root runs this command, the folder is given to the user muster. A new\n\
    control plane logs you in as its operator admin, unless you have a login.")]
pub(crate) struct Arguments {
    /// Address or name of this machine, as hosts and other control nodes reach it
    #[arg(value_parser = bare_host)]
    address: String,
    /// Port for clients and agents; the next two are for control nodes and for the web
    #[arg(long, default_value_t = 7400, value_parser = clap::value_parser!(u16).range(1..=65_533))]
    port: u16,
    /// IP address to listen on, such as 0.0.0.0 behind NAT [default: ADDRESS]
    #[arg(long, value_name = "IP")]
    listen: Option<IpAddr>,
    /// Data folder of this node
    #[arg(long, value_name = "DIR", default_value = UNIT_DATA)]
    data: PathBuf,
    /// Join an existing control plane with this token, instead of creating one
    #[arg(long, value_name = "TOKEN", env = "MUSTER_TOKEN", hide_env_values = true)]
    join: Option<String>,
    /// Join without a vote, until `muster control promote`
    #[arg(long, requires = "join")]
    learner: bool,
}

fn bare_host(text: &str) -> Result<String, String> {
    let host = text.trim_start_matches('[').trim_end_matches(']');
    let is_name = host.chars().all(|char| char.is_ascii_alphanumeric() || "-._".contains(char));
    if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
        Err(format!("name an address that other machines reach, and add --listen {host}"))
    } else if host.parse::<Ipv6Addr>().is_ok() || (is_name && !host.is_empty()) {
        Ok(host.to_owned())
    } else {
        Err("write an IP address or a name; the port belongs in --port".to_owned())
    }
}

pub(crate) fn run(arguments: &Arguments, global: &GlobalFlags) -> Result<()> {
    let config = config_of(arguments)?;
    let folders = Folders::new(&config.node.data);
    let join = match &arguments.join {
        Some(token) => Some(join_options(token, arguments.learner, global)?),
        None if global.server.is_empty() => None,
        None => {
            let message = "--server names a control plane, but --join has no token for it";
            let remedy = "run the command that `muster control add --systemd` prints; for a new control \
                          plane, omit --server and MUSTER_SERVER";
            return Err(Failure::usage(message.into(), remedy).at("join").into());
        }
    };
    check_folder(&folders)?;
    check_reachable(&config.node)?;
    check_name(arguments)?;
    check_addresses(&config.node).and_then(|()| check_web_port(&config)).map_err(|failure| {
        let remedy = "name an address of this machine, or add --listen 0.0.0.0; if another \
                      program has the port, choose one with --port";
        failure.with_remedy(remedy).at("address")
    })?;
    let (is_first, owner) = (join.is_none(), owner_of(folders.data())?);
    if let Ok(filter) = env::var(node::LOG_VARIABLE) {
        node::start_logs(LogFormat::Text, Some(&filter))?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let created = runtime.block_on(node::prepare(config.clone(), join));
    // A folder without a node may belong to something else.
    if let Some(owner) = owner.filter(|_| folders.node_json().exists()) {
        give(folders.data(), owner)
            .with_context(|| format!("change the owner of {}", folders.data().display()))?;
    }
    created?;
    let login = if is_first { runtime.block_on(log_in(&config)) } else { None };
    print(&config, is_first, login.as_deref(), global)
}

fn config_of(arguments: &Arguments) -> Result<Config> {
    let Arguments { address, port, listen, data, .. } = arguments;
    let listen = listen.map_or_else(|| address.clone(), |ip| ip.to_string());
    let mut flags = vec![("node.data".to_owned(), data.display().to_string())];
    for (name, port) in [("client", *port), ("peer", port + 1)] {
        flags.push((format!("node.{name}_addr"), model::socket_address(&listen, port)));
        // A node that advertises nothing can move without naming these again.
        if listen != *address || address.parse::<IpAddr>().is_err() {
            flags.push((format!("node.advertise_{name}"), model::socket_address(address, port)));
        }
    }
    Ok(Config::load(crate::packaged::node_settings(data), variables(), flags)?)
}

fn check_folder(folders: &Folders) -> Result<(), Failure> {
    let data = folders.data();
    let refuse = |message, remedy: &str| {
        Err(Failure::of(exit::USAGE, "DATA_FOLDER", message, remedy).at("data"))
    };
    let nearest = data.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("."));
    if let Err(error) = nix::unistd::access(nearest, nix::unistd::AccessFlags::W_OK) {
        let message = format!("cannot write to {}: {}", nearest.display(), error.desc());
        return refuse(message, "run the command as root, or name another folder with --data");
    }
    if folders.node_json().exists() {
        let message = format!("{} already contains a control node", data.display());
        return refuse(message, &format!("start it with `{}`", start_command(data)));
    }
    Ok(())
}

/// A node runs without its web port, but no machine could then run the install line.
fn check_web_port(config: &Config) -> Result<(), Failure> {
    let client = config.node.client_addr.to_socket_addrs().ok().and_then(|mut all| all.next());
    let Some(mut web) = client.filter(|_| config.web.addr.is_empty()) else { return Ok(()) };
    web.set_port(web.port().saturating_add(2));
    TcpListener::bind(web).map(drop).map_err(|error| {
        Failure::of(exit::USAGE, "LISTEN", format!("cannot listen on {web}: {error}"), "")
    })
}

/// Debian's `/etc/hosts` gives the machine's own name a loopback address, which no other machine reaches.
fn check_name(Arguments { address, listen, .. }: &Arguments) -> Result<(), Failure> {
    if listen.is_some() || address == "localhost" || address.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    let first = (address.as_str(), 0).to_socket_addrs().ok().and_then(|mut all| all.next());
    match first.map(|found| found.ip()).filter(IpAddr::is_loopback) {
        Some(ip) => {
            let message =
                format!("{address} is {ip} on this machine, which other machines cannot reach");
            Err(Failure::of(exit::USAGE, "LISTEN", message, "add --listen 0.0.0.0").at("address"))
        }
        None => Ok(()),
    }
}

/// Gives this user an identity of the first operator, and returns its folder. An existing login stays.
async fn log_in(config: &Config) -> Option<PathBuf> {
    let folder = cli::config_folder().filter(|folder| !CertificateBundle::exists(folder))?;
    // `sudo -E` keeps the home of another user, who could not use the files.
    let nearest = folder.ancestors().find_map(|folder| fs::metadata(folder).ok())?;
    if nearest.uid() != geteuid().as_raw() {
        return None;
    }
    let name = identity::Name::new(node::FIRST_OPERATOR).ok()?;
    node::make_operator(config, &name, &folder).await.ok().map(|()| folder)
}

fn start_command(data: &Path) -> String {
    let unit = "muster-node.service";
    let has_unit = packaged::has_unit(unit) || Path::new("/etc/systemd/system").join(unit).exists();
    if has_unit && data == Path::new(UNIT_DATA) {
        "systemctl enable --now muster-node".to_owned()
    } else {
        format!("muster serve --data {}", quoted(data))
    }
}

/// A path as one word of a shell.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text.chars().all(|char| char.is_ascii_alphanumeric() || "/-._".contains(char)) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

fn print(
    config: &Config,
    is_first: bool,
    login: Option<&Path>,
    global: &GlobalFlags,
) -> Result<()> {
    let data = &config.node.data;
    let (start, admin) = (start_command(data), Folders::new(data).admin());
    if global.output().is_structured() {
        let identity = is_first.then(|| login.unwrap_or(&admin));
        let document = json!({ "data": data, "start": start, "identity": identity });
        return Ok(cli::print(&document, global)?);
    }
    let data = data.display();
    let text = if is_first {
        let identity = match login {
            Some(login) => format!(
                "You are logged in as its operator admin, with the identity in {}.\n",
                login.display()
            ),
            None => {
                format!("Act as its operator admin:\n  export MUSTER_IDENTITY={}\n", quoted(&admin))
            }
        };
        format!(
            "Created a control plane in {data}.\n{identity}\nStart the control node:\n  {start}\n\n\
             Then:\n  \
             muster control status        shows the control nodes\n  \
             muster tenant create NAME    creates a tenant for your hosts\n  \
             muster host add              prints the line that installs a host\n  \
             muster ui                    prints a link to the web console\n"
        )
    } else {
        format!(
            "Prepared a control node in {data}.\n\nIt joins the control plane when you start it:\n  {start}\n"
        )
    };
    Ok(cli::print_text(&text, global)?)
}
