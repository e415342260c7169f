//! `muster control`: manages the control nodes.

use crate::{
    client::Client,
    command::{Session, backup, feature_level, get, programs},
    failure::{Failure, exit},
    global::{GlobalFlags, Output},
    parse,
    render::{member_columns, number, say},
    resource_kind::{ListFilter, ResourceKind},
    retry::CallKind,
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::{net::Ipv6Addr, time::Duration};

/// Lifetime of a token that is used at once.
const TOKEN_TTL: Duration = Duration::from_secs(600);

/// Verbs about the control nodes.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create a join token for another control node and print the command that joins it
    #[command(after_help = "Examples:\n  \
        muster control add 10.0.0.4 --systemd\n  \
        muster control add 10.0.0.4 --learner\n\
        \n\
        Run the printed command on the new machine, and start the node as it says. The\n\
        node copies the log, and votes as soon as it has caught up; with --learner it\n\
        votes after `muster control promote`. The token works once.")]
    Add {
        /// Address of the new machine, as the other nodes reach it
        #[arg(default_value = "HOST", value_parser = bare_host)]
        host: String,
        /// Join without a vote, until `muster control promote`
        #[arg(long)]
        learner: bool,
        /// Print `muster init`, which prepares the node for the unit muster-node, instead of `muster serve`
        #[arg(long)]
        systemd: bool,
        /// Lifetime of the token
        #[arg(long, value_name = "DURATION", value_parser = parse::span, default_value = "24h")]
        ttl: Duration,
    },
    /// Promote a learner to a voter
    #[command(after_help = "Examples:\n  \
        muster control promote 57\n  \
        muster control promote node-57")]
    Promote {
        /// Id of the node
        #[arg(value_parser = node_id)]
        node: u64,
    },
    /// Permanently remove a control node, whether or not it is running
    #[command(after_help = "Examples:\n  \
        muster control remove 57\n  \
        muster control remove node-57 -o json\n\
        \n\
        To replace a lost machine, add another one with `muster control add`, then\n\
        remove the old id. If only the data of a machine is lost, run `muster storage\n\
        rejoin` there instead.\n\
        \n\
        A removed node that runs exits with code 4, and the others reject it when it\n\
        starts again. A leader transfers its leadership first. If the command is\n\
        interrupted, run it again.")]
    Remove {
        /// Id of the node
        #[arg(value_parser = node_id)]
        node: u64,
        /// Remove it even if the remaining voters have no majority, which stops all writes
        #[arg(long)]
        force: bool,
    },
    /// Transfer leadership to another control node and wait for it
    #[command(after_help = "Examples:\n  \
        muster control transfer-leader\n  \
        muster control transfer-leader 57")]
    TransferLeader {
        /// Id of the new leader [default: the voter with the newest log]
        #[arg(value_parser = node_id)]
        node: Option<u64>,
    },
    /// List the control nodes
    #[command(after_help = "Examples:\n  \
        muster control members\n  \
        muster control members -o json")]
    Members,
    /// Show the leader, the lag of each control node, the feature level and the last backup
    #[command(after_help = "Examples:\n  \
        muster control status\n  \
        muster control status -o json\n\
        \n\
        Works without a leader too.")]
    Status,
    /// Show one control node
    #[command(after_help = "Examples:\n  \
        muster control info 57")]
    Info {
        /// Id of the node
        #[arg(value_parser = node_id)]
        node: u64,
    },
    /// Back up the state of the control nodes into a file or their repository
    Backup(backup::Arguments),
    /// Print a CA certificate without a practical end, for programs such as curl, Docker and containerd
    #[command(after_help = "Examples:\n  \
        muster control ca > muster-ca.pem")]
    Ca,
    /// List the programs that hosts get, by architecture
    #[command(after_help = "Examples:\n  \
        muster control programs")]
    Programs,
    /// Give the control plane the programs of a release, for hosts of every architecture
    SetPrograms(programs::Arguments),
    /// Raise the feature level, if the leader does not raise it itself
    RaiseFeatureLevel(feature_level::Arguments),
}

/// Parses `57`, `node-57` or `nodes/57`.
fn node_id(text: &str) -> Result<u64, String> {
    let digits = text.strip_prefix("node-").or_else(|| text.strip_prefix("nodes/")).unwrap_or(text);
    let id = digits.parse().ok().filter(|id| *id > 0);
    id.ok_or_else(|| "write an id such as 57; `muster control status` lists them".to_owned())
}

/// Parses an address without a port. A node has several.
fn bare_host(text: &str) -> Result<String, String> {
    let host = text.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty() || (host.contains(':') && host.parse::<Ipv6Addr>().is_err()) {
        let remedy = "omit the port; you can add --port to the printed command";
        return Err(remedy.to_owned());
    }
    Ok(host.to_owned())
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let client = &session.client;
    match verb {
        Verb::Add { host, learner, systemd, ttl } => {
            add(session, &host, (learner, systemd), ttl).await
        }
        Verb::Promote { node } => {
            let request = v1::PromoteNodeRequest { node };
            let changed =
                client.call_as(CallKind::Idempotent, rpc::control_plane::Promote, request);
            print_change(session, &changed.await?, "promoted")
        }
        Verb::Remove { node, force } => {
            let request = v1::RemoveNodeRequest { node, force };
            let changed = client.call_as(CallKind::Idempotent, rpc::control_plane::Remove, request);
            print_change(session, &changed.await?, "removed")
        }
        Verb::TransferLeader { node } => {
            // Without a target a retry would transfer the leadership once more.
            let effect =
                if node.is_some() { CallKind::Idempotent } else { CallKind::NotIdempotent };
            let request = v1::TransferLeaderRequest { node };
            let changed = client.call_as(effect, rpc::control_plane::TransferLeader, request);
            print_change(session, &changed.await?, "leads")
        }
        Verb::Backup(arguments) => backup::run(session, &arguments).await,
        Verb::Ca => {
            let request = v1::GetAuthorityRequest { lasting: true };
            let authority = client.call(rpc::enrol::GetAuthority, request).await?;
            if session.printer.is_structured() {
                return session.printer.document(&client.json(&authority)?);
            }
            session.printer.text(&authority.ca_pem)
        }
        Verb::Programs => programs::show(session).await,
        Verb::SetPrograms(arguments) => programs::set(session, &arguments).await,
        Verb::Members => get::list(session, ResourceKind::Node, ListFilter::default()).await,
        Verb::Info { node } => info(session, node).await,
        Verb::RaiseFeatureLevel(arguments) => feature_level::run(session, &arguments).await,
        Verb::Status => {
            let document = session.client.json(&status(&session.client).await?)?;
            if session.printer.is_structured() {
                return session.printer.document(&document);
            }
            let members = document["members"].as_array().cloned().unwrap_or_default();
            if session.printer.output == Output::Name {
                let names =
                    members.iter().map(|member| format!("nodes/{}\n", number(&member["id"])));
                return session.printer.text(&names.collect::<String>());
            }
            session.printer.text(&format!("{}\n", summary(&document).join("\n")))?;
            session.printer.table(member_columns(), &members)?;
            session.printer.text(&super::fleet::problems(&document))
        }
    }
}

/// The control nodes of a cluster, for verbs that add and remove machines.
pub struct ControlNodes(Client);

/// A control node as the cluster lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlNode {
    /// Id of the node.
    pub id: u64,
    /// `host:port` for clients and agents.
    pub client_addr: String,
    /// `host:port` for the other control nodes.
    pub peer_addr: String,
    /// Whether the other control nodes reach it now. The state may still count a node as alive that
    /// has just failed.
    pub answers: bool,
}

impl ControlNodes {
    /// Connects to the cluster that the flags name.
    ///
    /// # Errors
    /// If the flags name no server, or the operator has no certificate.
    pub fn open(global: &GlobalFlags) -> Result<Self, Failure> {
        Client::open(global).map(Self)
    }

    /// Returns the id of the cluster, and all of its control nodes, including dead ones. If this release can run beside
    /// them, later changes may go through any of them.
    ///
    /// # Errors
    /// If no control node answers.
    pub async fn list(&mut self) -> Result<(String, Vec<ControlNode>), Failure> {
        let v1::ControlPlaneStatus { cluster_id, members, rules, .. } = status(&self.0).await?;
        // The only upgraded node may be the one that needs the repair.
        self.0.accepts_older = rules >= model::FEATURE_LEVEL_MIN;
        let of = |member: v1::Member| {
            let v1::Member { id, client_addr, peer_addr, answers, .. } = member;
            ControlNode { id, client_addr, peer_addr, answers }
        };
        Ok((cluster_id, members.into_iter().map(of).collect()))
    }

    /// Creates a join token for one control node. The token works once.
    ///
    /// # Errors
    /// If the cluster rejects the request.
    pub async fn token(&self) -> Result<String, Failure> {
        Ok(token(&self.0, TOKEN_TTL).await?.token)
    }

    /// Removes a control node for good, like `muster control remove`.
    ///
    /// # Errors
    /// If the cluster rejects the request. A removal that has started continues with the next try.
    pub async fn remove(&self, node: u64) -> Result<(), Failure> {
        let asked = v1::RemoveNodeRequest { node, force: false };
        let removed = self.0.call_as(CallKind::Idempotent, rpc::control_plane::Remove, asked);
        removed.await.map(drop)
    }
}

/// Prints the outcome of a change: `node/57 removed`, or the whole answer for programs.
fn print_change(
    session: &Session,
    changed: &v1::MembersChanged,
    done: &str,
) -> Result<(), Failure> {
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(changed)?);
    }
    let done = if changed.changed { done } else { "unchanged" };
    session.printer.text(&format!("node/{} {done}\n", changed.node))
}

/// Prints all that the control nodes know of one of them.
async fn info(session: &Session, node: u64) -> Result<(), Failure> {
    let status = session.client.json(&status(&session.client).await?)?;
    let mut members = status["members"].as_array().into_iter().flatten();
    match members.find(|member| number(&member["id"]) == node) {
        Some(member) => session.printer.document(member),
        None => {
            let message = format!("there is no control node {node}");
            let remedy = "`muster control status` lists them";
            Err(Failure::of(exit::ERROR, "UNKNOWN_NODE", message, remedy).at("node"))
        }
    }
}

async fn status(client: &Client) -> Result<v1::ControlPlaneStatus, Failure> {
    client.call(rpc::control_plane::GetStatus, v1::GetControlPlaneStatusRequest {}).await
}

async fn token(client: &Client, ttl: Duration) -> Result<v1::CreateTokenResponse, Failure> {
    let kind = v1::token_kind::Kind::Node(v1::NodeToken {});
    super::token::created(client, kind, (Some(ttl), 1)).await
}

async fn add(
    session: &Session,
    host: &str,
    (learner, systemd): (bool, bool),
    ttl: Duration,
) -> Result<(), Failure> {
    let members = status(&session.client).await?.members;
    let servers: Vec<_> = members.into_iter().map(|member| member.client_addr).collect();
    let made = token(&session.client, ttl).await?;
    let command_of = if systemd { init_command } else { join_command };
    let command = command_of(host, &made.token, &servers, learner);
    if session.printer.is_structured() {
        let mut document = session.client.json(&made)?;
        document["servers"] = json!(servers);
        document["command"] = json!(command);
        return session.printer.document(&document);
    }
    if !systemd {
        say("for a machine with the Debian package, repeat this with --systemd");
    }
    say("run this command on the new machine; its token works once:");
    session.printer.text(&format!("{command}\n"))
}

fn init_command(host: &str, token: &str, servers: &[String], learner: bool) -> String {
    let learner = if learner { " --learner" } else { "" };
    format!("muster init {host} --join {token} --server {}{learner}", servers.join(","))
}

/// Joins and runs the node in one process, for scripts without a service manager.
fn join_command(host: &str, token: &str, servers: &[String], learner: bool) -> String {
    let learner = if learner { " --learner" } else { "" };
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    format!(
        "muster serve --data /var/lib/muster --client-addr {host}:7400 --peer-addr {host}:7401 \
         --join {token} --server {}{learner}",
        servers.join(",")
    )
}

/// The lines above the table: control plane, leader, and how many voters may fail.
fn summary(status: &Value) -> Vec<String> {
    let word = |name: &str| status[name].as_str().unwrap_or("-").to_owned();
    let first = format!(
        "control plane {}, term {}, revision {}, feature level {}, as seen by node {}",
        word("cluster_id"),
        number(&status["term"]),
        number(&status["revision"]),
        number(&status["rules"]),
        number(&status["answered_by"]),
    );
    let leader = match &status["leader"] {
        Value::Null => {
            "no leader: all writes fail until a majority elects one (NO_LEADER)".to_owned()
        }
        leader => format!("node {} leads", number(leader)),
    };
    let of = |name: &str| number(&status["quorum"][name]);
    let (voters, up, needed) = (of("voters"), of("up"), of("needed"));
    let bears = match up.checked_sub(needed) {
        Some(spare) => format!("may lose {spare}"),
        None => format!("no quorum, {} more needed", needed - up),
    };
    let leaving = status["leaving"].as_array().into_iter().flatten();
    let leaving = leaving.map(|id| {
        format!(
            "removing node {} has started but not finished; it needs a majority of voters",
            number(id)
        )
    });
    let mut lines = vec![first, leader, format!("{up} of {voters} voters up, {bears}")];
    lines.extend(leaving);
    let [lease, lost_after] =
        ["lease_ms", "lost_after_ms"].map(|name| number(&status[name]).div_ceil(1_000));
    if lease > 0 {
        lines.push(format!(
            "leases last {lease} s; a silent host counts as lost after {lost_after} s, and its stop jobs then fail over"
        ));
    }
    let members = status["members"].as_array().into_iter().flatten();
    let uploads = members.map(|member| &member["last_upload_at"]).filter(|at| at.is_string());
    if let Some(newest) = uploads.max_by_key(|at| at.as_str()) {
        let age = crate::render::age(newest);
        lines.push(format!("the newest backup in the repository is {age} old"));
    }
    if status["history_since"].is_string() {
        let time = crate::moment::local_cell(&status["history_since"]);
        lines.push(format!(
            "history since {time}, revision {}",
            number(&status["history_revision"])
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_id_is_read_in_all_three_forms() {
        for text in ["57", "node-57", "nodes/57"] {
            assert_eq!(node_id(text), Ok(57), "{text}");
        }
        for text in ["", "0", "node", "node-", "-1", "57x"] {
            assert!(node_id(text).is_err(), "{text}");
        }
    }

    #[test]
    fn cluster_add_takes_a_host_without_port() {
        for (text, host) in
            [("10.0.0.4", "10.0.0.4"), ("n4.acme", "n4.acme"), ("[fd00::4]", "fd00::4")]
        {
            assert_eq!(bare_host(text).as_deref(), Ok(host));
        }
        for text in ["10.0.0.4:7410", "n4.acme:7410", "[fd00::4]:7410", ""] {
            assert!(bare_host(text).is_err(), "{text}");
        }
    }

    #[test]
    fn cluster_status_shows_leader_and_spare_voters() {
        let of = |leader: Value, voters: u64, up: u64| {
            let quorum = json!({ "voters": voters, "up": up, "needed": voters / 2 + 1 });
            summary(&json!({ "leader": leader, "quorum": quorum }))[1..].to_vec()
        };
        assert_eq!(of(json!("3"), 3, 3), ["node 3 leads", "3 of 3 voters up, may lose 1"]);
        assert_eq!(of(json!("3"), 5, 4)[1], "4 of 5 voters up, may lose 1");
        assert_eq!(of(json!("1"), 1, 1)[1], "1 of 1 voters up, may lose 0");
        let alone = of(Value::Null, 3, 1);
        assert!(alone[0].starts_with("no leader"), "{alone:?}");
        assert_eq!(alone[1], "1 of 3 voters up, no quorum, 1 more needed");
    }

    #[test]
    fn cluster_add_prints_the_join_command() {
        let servers = ["a:1".to_owned(), "b:2".to_owned()];
        let command = join_command("10.0.0.4", "MST10", &servers, true);
        let expected = "muster serve --data /var/lib/muster --client-addr 10.0.0.4:7400 \
            --peer-addr 10.0.0.4:7401 --join MST10 --server a:1,b:2 --learner";
        assert_eq!(command, expected);
        let init = init_command("10.0.0.4", "MST10", &servers, true);
        assert_eq!(init, "muster init 10.0.0.4 --join MST10 --server a:1,b:2 --learner");
        assert!(join_command("fd00::4", "t", &servers, false).contains(" [fd00::4]:7401 "));
    }
}
