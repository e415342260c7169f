//! Checks of the control plane with an operator's identity, as far as its roles allow them.

use super::{
    certificates, clock, fleet, members,
    ports::{self, Dialer, Probe},
    report::Section,
    subjects::Login,
};
use api::{rpc, v1};
use cli::{GlobalFlags, Link, LinkError};
use futures::future::join_all;
use std::time::Duration;

const NEW_LOGIN: &str = "run `muster login` with a new token from an admin; on a control node, \
    `muster storage admin` makes an identity";

/// The answers of one control node.
struct View<'a> {
    link: &'a Link,
    id: u64,
    status: Result<v1::ControlPlaneStatus, LinkError>,
    nodes: Result<v1::ListNodesResponse, LinkError>,
    /// The node answers this only after a majority has confirmed its state.
    caller: Result<v1::CallerInfo, LinkError>,
}

pub(super) async fn check(login: &Login, global: &GlobalFlags, limit: Duration) -> Vec<Section> {
    let mut section = Section::new("control plane");
    let renew = "any other command renews it, such as `muster get nodes`";
    let sign_on = login.file.login_remedy();
    let by_sign_on = login.file.login.as_ref().map(|_| (sign_on.as_str(), sign_on.as_str()));
    certificates::of_own(
        &mut section,
        &login.certificate,
        by_sign_on.unwrap_or((renew, NEW_LOGIN)),
    );
    let dialer = Dialer::new(login.certificate.as_ref().ok(), limit);
    let known = if global.server.is_empty() { &login.file.servers } else { &global.server };
    let mut probes = dialer.probe_all(known).await;

    let addresses = members_of(&probes).await;
    dialer.probe_more(&mut probes, addresses.iter().map(|(_, addr)| addr)).await;
    ports::judge(&mut section, &probes, (&global.server, &addresses), None);
    let views = ask_all(&probes).await;
    // A node that is cut off knows least.
    let best = views.iter().min_by_key(|view| (view.caller.is_err(), view.status.is_err()));
    let status = best.and_then(|view| view.status.as_ref().ok());
    let listed = |view: &View<'_>| Some((view.id, view.nodes.as_ref().ok()?.web.clone()));
    let web = status.map_or_else(|| views.iter().filter_map(listed).collect(), members::web_ports);

    dialer.check_web(&mut section, &web, &probes).await;
    clock::judge(&mut section, &probes);
    certificates::of_nodes(&mut section, &probes);
    let Some(best) = best else {
        section.all_skipped(
            &["majority", "versions", "backups", "hosts"],
            "it takes a valid certificate, and a control node that answers",
            "resolve the other findings first",
        );
        return vec![section];
    };
    judge_status(&mut section, best);
    let Ok(caller) = &best.caller else {
        section.skipped("hosts", "the tenants cannot be read", "resolve the other findings first");
        return vec![section];
    };
    let tenants = match global.tenant.as_ref().or(login.file.tenant.as_ref()) {
        Some(tenant) => std::slice::from_ref(tenant),
        None => &caller.tenants[..],
    };
    if tenants.is_empty() {
        let remedy = "create one with `muster tenant create NAME`, or ask an admin for a role";
        section.skipped("hosts", "this operator sees no tenant", remedy);
    }
    let nodes = best.nodes.iter().flat_map(|listed| &listed.nodes);
    let level = nodes.map(|node| node.rules_max).min().unwrap_or(model::FEATURE_LEVEL_MAX);
    let time = Duration::from_secs(global.timeout);
    let tenants = fleet::check(best.link, tenants, level, time).await;
    [section].into_iter().chain(tenants).collect()
}

/// A list from the node's own state, which needs no majority.
fn stale() -> v1::ListRequest {
    v1::ListRequest { stale: true, ..v1::ListRequest::default() }
}

/// The client addresses of all control nodes, by the newest list.
async fn members_of(probes: &[Probe]) -> Vec<(u64, String)> {
    let links = ports::reached(probes).into_iter().flat_map(|node| &node.link);
    let lists = join_all(links.map(|link| link.call(rpc::nodes::List, stale()))).await;
    let newest = lists.into_iter().flatten().max_by_key(|list| list.revision).unwrap_or_default();
    newest.nodes.into_iter().map(|node| (node.id, node.client_addr)).collect()
}

async fn ask_all(probes: &[Probe]) -> Vec<View<'_>> {
    let links = ports::reached(probes).into_iter();
    let links = links.filter_map(|node| Some((node.id, node.link.as_ref()?)));
    let asked = links.map(|(id, link)| async move {
        let (status, nodes, caller) = tokio::join!(
            link.call(rpc::control_plane::GetStatus, v1::GetControlPlaneStatusRequest {}),
            link.call(rpc::nodes::List, stale()),
            link.call(rpc::callers::Get, v1::GetCallerRequest::default()),
        );
        View { link, id, status, nodes, caller }
    });
    join_all(asked).await
}

fn judge_status(section: &mut Section, view: &View<'_>) {
    let denied = match &view.status {
        Ok(status) => {
            members::judge_peer_ports(section, status);
            return members::judge(section, status);
        }
        Err(denied) => denied,
    };
    let why = |error: &LinkError| ports::without_logins(&error.message);
    match &view.caller {
        Ok(_) => section.ok("majority", "a majority of the control nodes has confirmed a read"),
        Err(error) if error.is_rejection => {
            section.skipped("majority", &why(error), "ask an admin for a role");
        }
        Err(error) => {
            let message = format!("no majority has confirmed a read: {}", why(error));
            section.failed("majority", &message, members::NO_MAJORITY);
        }
    }
    let (message, remedy) = if denied.is_rejection {
        let remedy = "ask an admin to run `muster doctor`, or for that role";
        ("it takes the role viewer everywhere".to_owned(), remedy)
    } else {
        (format!("the status cannot be read: {}", why(denied)), "resolve the other findings first")
    };
    section.all_skipped(&["versions", "backups"], &message, remedy);
}
