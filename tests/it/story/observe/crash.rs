//! A first installation crashes on twenty sites, and the leader is killed while it sends the alert.

use super::{
    AGENT_FLAGS, alerting, create,
    dashboard::Prometheus,
    deploy,
    servers::{self, MODULES, SIGNING_KEY, get_json, received},
};
use crate::{
    BINARY,
    story::{Steps, browser::require_python, tasks::apply, web::run},
};
use model::{Name, NodeId};
use serde_json::Value;
use std::collections::BTreeSet;
use tests::{Cluster, free_addr, number, until, until_some};

const SITES: u32 = 20;
const BROKEN: &str = "#!/bin/sh\necho 'the database is missing' >&2\nexit 1\n";
const REPAIRED: &str = "#!/bin/sh\nexec sleep 600\n";

/// Adds the sites, each a cluster of one host. All agents join at once.
fn add_sites(cluster: &mut Cluster) {
    let token =
        cluster.token(&["--kind", "agent", "--tenant", "acme", "--uses", &SITES.to_string()]);
    let flags = [&AGENT_FLAGS[..], &["--set=problems.disk_full_percent=0"]].concat();
    let hosts: Vec<_> = (1..=SITES).map(|site| format!("till-{site}")).collect();
    for host in &hosts {
        cluster.launch_agent(("acme", host), (&token, host), &flags);
    }
    until("all hosts are in contact", 60, || {
        cluster.contacts("acme", &[0, 1, 2]).len() == hosts.len()
    });
    let site = |host: &String| {
        let metadata = format!("metadata: {{name: {host}, labels: {{kind: shop}}}}");
        format!("apiVersion: muster/v1\nkind: Cluster\n{metadata}\nspec: {{members: [{host}]}}\n")
    };
    apply(cluster, &hosts.iter().map(site).collect::<Vec<_>>().join("---\n")).ok();
}

/// Makes the node that sends the tenant's alerts the leader, and returns its index.
fn let_the_sender_lead(cluster: &Cluster) -> usize {
    let ids: Vec<_> = (0..3).map(|node| NodeId(cluster.node_id(node))).collect();
    let owner = actors::ownership::tenant_owner(&ids, &Name::new("acme").unwrap()).unwrap();
    let sender = ids.iter().position(|id| *id == owner).unwrap();
    until("the sender leads", 30, || {
        cluster.leader() == sender
            || cluster.cli(&["control", "transfer-leader", &owner.0.to_string()]).code == 0
    });
    sender
}

fn add_notifier(cluster: &Cluster, kind: &str, values: &[&str]) {
    run(cluster, &[&["secret", "set", kind], values].concat()).ok();
    // A busy machine may lose a host for a moment, which is not the subject here.
    let fields = format!("type: {kind}, secret: {kind}, health: [failing], for: 1s");
    create(cluster, "Notifier", kind, &fields);
}

/// The webhooks whose signature was right, and whose message has this status.
fn webhooks(cluster: &Cluster, status: &str) -> Vec<Value> {
    let mut all = received(cluster, "webhooks.jsonl");
    all.retain(|webhook| webhook["message"]["status"] == status);
    all
}

/// All webhooks are about one alert, and those of each status have one id.
fn assert_one_alert(cluster: &Cluster) {
    let all = received(cluster, "webhooks.jsonl");
    let alerts = all.iter().flat_map(|webhook| webhook["message"]["alerts"].as_array().unwrap());
    let prints: BTreeSet<_> = alerts.map(|alert| alert["fingerprint"].as_str().unwrap()).collect();
    assert_eq!(prints.len(), 1, "{all:?}");
    let ids = |webhooks: &[Value]| {
        webhooks.iter().map(|webhook| webhook["id"].to_string()).collect::<BTreeSet<_>>().len()
    };
    let (firing, resolved) = (webhooks(cluster, "firing"), webhooks(cluster, "resolved"));
    assert_eq!([ids(&firing), ids(&resolved), ids(&all)], [1, 1, 2], "{all:?}");
    assert!(firing[0]["message"].to_string().contains("crashes on 20 clusters"), "{all:?}");
    assert_eq!(all.last(), resolved.last(), "nothing follows the resolution");
}

/// Every node has the figures and the histories of all sites, although each site has its session at only one.
fn check_relay(cluster: &Cluster, token: &str) {
    let authority = cluster.nodes[0].folder.join("admin/ca.pem");
    let flags = ["--cacert", authority.to_str().unwrap(), "--oauth2-bearer", token];
    for node in 0..cluster.nodes.len() {
        let get = |call: &str| {
            get_json(&format!("https://{}/v1/{call}", cluster.web_addr(node)), &flags)
                .unwrap_or_default()
        };
        until("each node shows the usage of all sites", 30, || {
            let list = get("Fleet/List?tenant=acme&kind=jobs&with_usage=true");
            let rows = list["rows"].as_array().into_iter().flatten();
            let history = get("Usage/GetHistory?resource=tenants/acme/deployments/shop");
            rows.filter(|row| row["usage"].is_object()).count() == SITES as usize
                && number(&history["copies"]) == Some(SITES.into())
        });
    }
}

#[test]
fn twenty_crashing_sites_are_one_alert_although_the_leader_dies() {
    if !prerequisites::require_programs(&["prometheus", "prometheus-alertmanager", "curl"])
        || !require_python(MODULES)
    {
        return;
    }
    let (mut steps, hook, manager) = (Steps::begin("observe"), free_addr(), free_addr());
    let allowed = format!("[\"{hook}\", \"{manager}\"]");
    let mut cluster =
        Cluster::start(BINARY, alerting(3, &[("EGRESS__ALLOW__ACME", allowed.as_str())]));
    let _servers = (servers::receiver(&cluster, &hook), servers::alertmanager(&cluster, &manager));
    let managed = || {
        let answer = get_json(&format!("http://{manager}/api/v2/alerts"), &[])?;
        answer.as_array().cloned()
    };
    cluster.cli(&["tenant", "create", "acme"]).ok();
    add_sites(&mut cluster);
    steps.done("three control nodes and twenty sites run");

    deploy(&cluster, "shop", "1.0.0", BROKEN);
    until("the crashes are one problem", 60, || {
        run(&cluster, &["status"]).stdout.contains("crashes on 20 clusters")
    });
    let sender = let_the_sender_lead(&cluster);
    add_notifier(&cluster, "alertmanager", &[&format!("url=http://{manager}")]);
    let (url, key) = (format!("url=http://{hook}/hook"), format!("signingKey={SIGNING_KEY}"));
    add_notifier(&cluster, "webhook", &[&url, &key]);
    // The receiver does not answer the first webhook, so its sender dies without knowing whether it arrived.
    until("the webhook gets the alert", 30, || !webhooks(&cluster, "firing").is_empty());
    cluster.kill_node(sender);
    steps.done("a first installation crashes on all of them, and the leader dies while it says so");

    until("another node repeats the alert", 60, || webhooks(&cluster, "firing").len() > 1);
    let alerts = until_some("Alertmanager has it", 30, || managed().filter(|all| !all.is_empty()));
    assert!(alerts.len() == 1 && alerts[0].to_string().contains("shop"), "{alerts:?}");
    assert!(run(&cluster, &["get", "alerts"]).ok().contains("crashes on"));
    steps.done("another node repeats it, and Alertmanager shows one alert");

    cluster.restart_node(sender);
    deploy(&cluster, "shop", "1.0.1", REPAIRED);
    let prometheus = Prometheus::start(&cluster);
    prometheus.check_access();
    steps.done("Prometheus scrapes with a viewer's token, and is refused another tenant");

    run(&cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    until("the webhook gets the resolution", 30, || !webhooks(&cluster, "resolved").is_empty());
    until("Alertmanager shows no alert", 30, || managed().is_some_and(|all| all.is_empty()));
    steps.done("a repaired version resolves the alert at both receivers");

    prometheus.check_dashboard(SITES);
    check_relay(&cluster, &prometheus.token);
    assert_one_alert(&cluster);
    steps.done("every query of the dashboard has data, and the webhook got one alert under one id");
}
