//! Checks of the control node on this machine, and of its way to the others. They use the node's own certificate, so they
//! need neither a login nor a majority.

use super::{
    bundle, certificates, clock, members, now_ms,
    ports::{self, Dialer},
    processes,
    report::Section,
    subjects::{Login, NODE_DATA, is_same_folder, unit_variables},
};
use crate::packaged::node_settings;
use api::{rpc, v1};
use cli::LinkError;
use futures::future::{join_all, select_ok};
use identity::{CertificateBundle, Principal};
use model::Timestamp;
use node::{Config, Folders, NodeFile};
use serde_json::json;
use std::{
    fs, io,
    net::{IpAddr, SocketAddr, TcpListener},
    path::Path,
    time::Duration,
};

const VARIABLES_FILE: &str = "/etc/muster/node.env";
const READ_LOG: &str = "read the node's log with `journalctl -u muster-node`";

/// The content of a control node's folder.
pub(super) struct NodeFolder {
    /// Its settings, as far as they are known.
    pub(super) config: Config,
    /// Whether the variables of its unit are valid; `None` if the folder is not the unit's.
    is_valid: Option<io::Result<bool>>,
    certificate: Result<CertificateBundle, identity::Error>,
    /// Addresses of other nodes, which may be outdated.
    others: Vec<String>,
    process: io::Result<Option<u32>>,
    newest_backup: Option<Timestamp>,
}

impl NodeFolder {
    pub(super) fn read(data: &Path) -> Self {
        let loaded = is_same_folder(data, NODE_DATA).then(|| {
            unit_variables(VARIABLES_FILE)
                .map(|own| Config::load(node_settings(Path::new(NODE_DATA)), own, []).ok())
        });
        let mut config = loaded.iter().flatten().flatten().next().cloned().unwrap_or_default();
        config.node.data = data.to_owned();
        crate::serve_verb::reuse_addresses(&mut config);
        let folders = Folders::new(data);
        let certificate = CertificateBundle::load(&folders.identity());
        let file = fs::read(folders.node_json()).unwrap_or_default();
        let peers = NodeFile::parse(&file, data).map(|file| file.peers).unwrap_or_default();
        let of_admin = cli::read_client_file(&folders.admin()).unwrap_or_default().servers;
        let cluster = certificate.as_ref().ok().map(|own| own.identity().cluster.as_str());
        Self {
            newest_backup: cluster
                .and_then(|cluster| node::newest_backup(&config, cluster, Timestamp(now_ms()))),
            config,
            is_valid: loaded.map(|loaded| loaded.map(|config| config.is_some())),
            certificate,
            others: [peers, of_admin].concat(),
            process: processes::lock_holder(&folders.lock()),
        }
    }

    fn client_addr(&self) -> &String {
        let node = &self.config.node;
        if node.advertise_client.is_empty() { &node.client_addr } else { &node.advertise_client }
    }
}

pub(super) async fn check(
    node: &NodeFolder,
    login: Option<&Login>,
    named: &[String],
    limit: Duration,
) -> Section {
    let certificate = node.certificate.as_ref().ok();
    let mut section = Section::new(match certificate.map(|own| &own.identity().principal) {
        Some(Principal::Node { id }) => format!("control node {id}"),
        _ => "control node".to_owned(),
    });
    check_process(&mut section, node);
    let renew = "the node renews it by itself, at the latest when it starts";
    let replace = if certificate.is_some() { renew } else { "see docs/recovery.md" };
    certificates::of_own(&mut section, &node.certificate, (renew, replace));
    let dialer = Dialer::new(certificate, limit);
    let is_stopped = matches!(node.process, Ok(None));
    let own = (!is_stopped).then(|| node.client_addr());
    let known: Vec<_> = own.into_iter().chain(named).cloned().collect();
    let seeds = [&known[..], &node.others].concat();
    let (mut probes, status) =
        tokio::join!(dialer.probe_all(&known), ask_members(&mut section, &dialer, &seeds));
    if is_stopped {
        members::judge_backup_age(&mut section, node.newest_backup.map(|at| at.0), "this node");
    }
    // The section of a login has the rest.
    let operator = login.and_then(|login| login.certificate.as_ref().ok());
    if operator.zip(certificate).is_some_and(|(operator, own)| operator.trust() == own.trust()) {
        return section;
    }
    let all = status.iter().flat_map(|status| &status.members);
    let addresses: Vec<_> = all.map(|member| (member.id, member.client_addr.clone())).collect();
    dialer.probe_more(&mut probes, addresses.iter().map(|(_, addr)| addr)).await;
    ports::judge(&mut section, &probes, (named, &addresses), None);
    dialer
        .check_web(
            &mut section,
            &status.as_ref().map(members::web_ports).unwrap_or_default(),
            &probes,
        )
        .await;
    clock::judge(&mut section, &probes);
    certificates::of_nodes(&mut section, &probes);
    match &status {
        Some(status) => members::judge(&mut section, status),
        None => section.all_skipped(
            &["majority", "versions", "backups"],
            "no control node has named the members",
            "start this node, or name another one with --server HOST:PORT",
        ),
    }
    let remedy = "run `muster doctor` with a login, or with --identity";
    section.skipped("hosts", "a control node's certificate does not show the tenants", remedy);
    section
}

fn check_process(section: &mut Section, node: &NodeFolder) {
    match &node.process {
        Ok(Some(pid)) => section.ok("node", &format!("it runs as process {pid}")),
        Ok(None) => {
            let data = node.config.node.data.display();
            let remedy = format!(
                "run `systemctl start muster-node`; if it ends again, {READ_LOG}, and run \
                 `muster storage verify {data}`"
            );
            section.failed("node", &format!("no control node runs on {data}"), &remedy);
            check_addresses(section, &node.config);
        }
        Err(error) => {
            let message = format!("the list of locks cannot be read: {error}");
            section.skipped("node", &message, "run `systemctl status muster-node`");
        }
    }
    match &node.is_valid {
        Some(Ok(true)) => {
            section.ok("settings", "the node's settings are valid");
            section.attach("node-settings.json", bundle::without_texts(json!(node.config)));
        }
        Some(Ok(false)) => {
            let file = node_settings(Path::new(NODE_DATA));
            let file = file.map(|file| format!(" or {}", file.display())).unwrap_or_default();
            section.failed(
                "settings",
                &format!("{VARIABLES_FILE}{file} has an invalid one"),
                READ_LOG,
            );
        }
        Some(Err(error)) => {
            let message = format!("{VARIABLES_FILE} cannot be read: {error}");
            section.skipped("settings", &message, "run it with sudo");
        }
        None => {}
    }
}

/// Checks that a stopped node could listen. It does not take the ports, because the node may start at any moment.
fn check_addresses(section: &mut Section, config: &Config) {
    let Ok(used) = agent::host::listeners::all() else {
        return section.skipped("ports", "/proc/net/tcp cannot be read", "mount /proc");
    };
    let all = [&config.node.client_addr, &config.node.peer_addr, &config.web.addr];
    // The folder has the addresses of the last start, without names.
    for addr in all.into_iter().filter_map(|addr| addr.parse::<SocketAddr>().ok()) {
        let is_in_the_way = |other: &SocketAddr| {
            let ips = [addr.ip(), other.ip()];
            other.port() == addr.port()
                && (ips[0] == ips[1] || ips.iter().any(IpAddr::is_unspecified))
        };
        if TcpListener::bind((addr.ip(), 0)).is_err() {
            let remedy = "give the address back to this machine, or move the node: docs/cluster.md";
            section.failed("ports", &format!("{addr} is not an address of this machine"), remedy);
        } else if used.iter().any(is_in_the_way) {
            let message = format!("another program listens at {addr}");
            section.failed("ports", &message, "find it with `ss -ltnp`, and stop it");
        } else {
            section.ok("ports", &format!("{addr} is free"));
        }
    }
}

/// Learns the members from any node, and asks each at its peer port. `ControlPlane.GetStatus` does the same, but only
/// for operators, and only from the machine of a node that runs.
async fn ask_members(
    section: &mut Section,
    dialer: &Dialer,
    seeds: &[String],
) -> Option<v1::ControlPlaneStatus> {
    let request = v1::InspectRequest { path: "ledger/members".into(), ..Default::default() };
    let links: Vec<_> = seeds.iter().filter_map(|addr| dialer.direct_link(addr)).collect();
    let asked = links.iter().map(|link| {
        Box::pin(async {
            match link.call(rpc::inspect::Inspect, request.clone()).await {
                Err(error) if !error.is_rejection => Err(error),
                decided => Ok(decided),
            }
        })
    });
    let answer = if links.is_empty() { None } else { select_ok(asked).await.ok() };
    let tree = match answer.map(|(decided, _others)| decided) {
        Some(Ok(tree)) => tree,
        Some(Err(error)) => {
            let message = format!("this node is rejected: {}: {}", error.reason, error.message);
            section.failed("peer port", &message, "`muster storage rejoin` makes it a new member");
            return None;
        }
        None => {
            let remedy = "start this node, or name another one with --server HOST:PORT";
            section.skipped("peer port", "no control node has named the members", remedy);
            return None;
        }
    };
    let mut members: Vec<_> = tree.children.iter().map(listed_member).collect();
    members.sort_by_key(|member| member.id);
    let ask = async |member: &v1::Member| match dialer.direct_link(&member.peer_addr) {
        Some(link) => link.call(rpc::inspect::GetStatus, v1::GetNodeStatusRequest {}).await,
        None => {
            Err(LinkError { message: "it is not a valid address".into(), ..LinkError::default() })
        }
    };
    let answers = join_all(members.iter().map(ask)).await;
    let mut status = v1::ControlPlaneStatus::default();
    for (member, answer) in members.into_iter().zip(answers) {
        let (id, addr) = (member.id, &member.peer_addr);
        let answer = answer.map_err(|error| error.message).and_then(|answer| {
            if answer.node_id == id { Ok(answer) } else { Err("another node answers".to_owned()) }
        });
        match &answer {
            Ok(_) => section.ok("peer port", &format!("node {id} answers at {addr}")),
            Err(why) => section.failed(
                "peer port",
                &format!("{addr} of node {id} cannot be reached: {why}"),
                "check that the node runs, and that the control nodes reach each other's peer ports",
            ),
        }
        add_member(&mut status, member, answer.ok());
    }
    Some(status)
}

fn listed_member(listed: &v1::InspectTree) -> v1::Member {
    let value = |name: &str| listed.values.get(name).cloned().unwrap_or_default();
    let role =
        if value("voter") == "true" { v1::MemberRole::Voter } else { v1::MemberRole::Learner };
    v1::Member {
        id: listed.name.parse().unwrap_or_default(),
        role: role.into(),
        peer_addr: value("peer_addr"),
        client_addr: value("client_addr"),
        ..v1::Member::default()
    }
}

fn add_member(
    status: &mut v1::ControlPlaneStatus,
    member: v1::Member,
    answer: Option<v1::NodeStatus>,
) {
    let answers = answer.is_some();
    let own = answer.unwrap_or_default();
    if member.role() == v1::MemberRole::Voter {
        let quorum = status.quorum.get_or_insert_default();
        quorum.voters += 1;
        quorum.up += u32::from(answers);
        quorum.needed = quorum.voters / 2 + 1;
    }
    if own.role == "leader" && own.term >= status.term {
        (status.leader, status.term) = (Some(member.id), own.term);
    }
    status.rules = status.rules.max(own.rules);
    status.members.push(v1::Member {
        answers,
        alive: answers,
        matched_index: own.last_log_index,
        applied_revision: answers.then_some(own.applied_revision),
        version: own.version,
        rules_max: own.rules_max,
        web: own.web,
        last_backup_at: own.last_backup_at,
        backup_problem: own.backup_problem,
        ..member
    });
}
