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
    let is_imported = has_import_fact(old, Component::IMPORTED);
    // An earlier agent did not say how it was installed.
    if is_imported || old.agent.feature_level < 18 {
        let flags =
            [(Component::IMPORTED_FOLDER, " --backups"), (Component::IMPORTED_MIRROR, " --mirror")];
        let given = flags.into_iter().filter(|(fact, _)| has_import_fact(old, fact));
        let flags: String = given.map(|(_, flag)| flag).collect();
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

fn has_import_fact(host: &Host, name: &str) -> bool {
    host.facts.components.iter().any(|part| part.kind == Component::IMPORTED && part.name == name)
}
