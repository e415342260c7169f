//! The commands that give a replaced host its Kubernetes back.

use api::v1;
use model::{Component, DriverKind, Host, ReplaceHost, State};

/// A replacement that has only these commands.
pub(super) fn commands(
    state: &State,
    request: &ReplaceHost,
    keeps_name: bool,
) -> v1::HostReplacement {
    let mut all = v1::HostReplacement::default();
    let ReplaceHost { tenant, host, spare, .. } = request;
    let Some(old) = state.host(tenant, host) else { return all };
    let joined = spare.as_ref().and_then(|spare| state.host(tenant, spare));
    if let Some(version) = old.kubernetes_version()
        && joined.is_none_or(|spare| !spare.drivers.contains(&DriverKind::Helm))
    {
        let target = spare.as_ref().unwrap_or(host);
        all.kubernetes_command =
            Some(format!("muster kubernetes install {target} --version {version} --now --wait"));
    }
    let has_only_charts = old.drivers.len() == 1 && old.drivers.contains(&DriverKind::Helm);
    if !has_only_charts || old.kubernetes().is_some() || spare.is_some() || keeps_name {
        return all;
    }
    let is_imported = import_facts(old, Component::IMPORTED).next().is_some();
    // An earlier agent did not say how it was installed.
    if is_imported || old.agent.feature_level < 18 {
        let flags = import_flags(old);
        all.import_command = Some(format!("muster cluster import {host} --kubeconfig FILE{flags}"));
    }
    if !is_imported {
        let servers = Vec::from_iter(state.nodes.iter().map(|(_, node)| node.client_addr.as_str()));
        all.agent_command = Some(format!(
            "muster agent run --data /var/lib/muster-{host} --host {host} --server {} --join @TOKEN@ --kubeconfig FILE",
            servers.join(",")
        ));
    }
    all
}

fn import_facts<'a>(host: &'a Host, name: &'a str) -> impl Iterator<Item = &'a Component> {
    let all = host.facts.components.iter();
    all.filter(move |part| part.kind == Component::IMPORTED && part.name == name)
}

/// People paste these into a shell, so only a plain path is taken from the agent. The import finds the other folders itself.
fn import_flags(host: &Host) -> String {
    let mut all = String::new();
    for flag in [Component::IMPORTED_MIRROR, "host-network", "proxy URL", "image IMAGE"] {
        let name = flag.split_once(' ').map_or(flag, |(name, _)| name);
        all.extend(import_facts(host, name).next().map(|_| format!(" --{flag}")));
    }
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    for Component { detail, .. } in import_facts(host, Component::IMPORTED_FOLDER) {
        all.push_str(" --backups");
        all.extend(detail.chars().all(is_plain).then(|| format!("={detail}")));
    }
    all
}
