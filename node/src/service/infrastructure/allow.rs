//! Turns a request for permissions into a host configuration.

use api::{reason::bad_field, v1};
use model::{
    Command, ConfigContent, Draft, Grant, Host, HostConfig, HostState, Key, Name, ObjectKind,
    ObjectSpec, Rejection, Revision, State, retry::stable_hash,
};
use node_core::rows::{of_tenant, unknown};
use std::collections::BTreeSet;

/// Permissions disturb no job, so they need neither windows nor small waves.
const PARALLEL: u32 = 100;

/// The command for a request, and its answer. There is no command if no host needs it.
pub(super) fn plan(
    state: &State,
    tenant: &Name,
    request: &v1::AllowRequest,
) -> Result<(Option<Command>, v1::AllowResponse), Rejection> {
    let (grants, content) = content_of(&request.allow)?;
    let selected = selected(state, tenant, request, &grants, &content)?;
    // A machine that has not joined yet may still consent, and so may the successor of a lost one.
    let (locked, open): (Vec<&Host>, Vec<&Host>) = selected.into_iter().partition(|host| {
        host.state == HostState::Onboarded && !host.declared_lost && !host.is_managed()
    });
    if let Some(first) = locked.first().filter(|_| open.is_empty()) {
        let message = format!("all selected hosts are locked, such as {}", first.meta.name);
        let remedy = "as root on each, run `touch /var/lib/muster-agent/allow-managed && systemctl restart muster-agent`";
        return Err(bad_field("hosts", message, remedy));
    }
    let is_by_name = !request.all && request.selector.is_empty();
    if is_by_name && open.is_empty() {
        return Ok((None, v1::AllowResponse::default()));
    }
    let name = name_of(request, &content)?;
    let answer = v1::AllowResponse {
        config: format!("tenants/{tenant}/hostconfigs/{name}"),
        operation: format!("tenants/{tenant}/operations/{}", HostConfig::operation_name(&name)),
        hosts: u32::try_from(open.len()).unwrap_or(u32::MAX),
        locked_hosts: locked.iter().map(|host| host.meta.name.to_string()).collect(),
    };
    let mut draft = Draft {
        name: name.clone(),
        labels: Default::default(),
        annotations: Default::default(),
        if_revision: Some(Revision(0)),
    };
    let selector = request.selector.clone();
    let mut config =
        HostConfig { selector, content, parallel: PARALLEL, now: true, ..Default::default() };
    if let Some(row) = state.objects.get(&(tenant.clone(), ObjectKind::HostConfig, name.clone()))
        && let ObjectSpec::HostConfig(earlier) = &row.spec
    {
        if (&earlier.content, &earlier.selector) != (&config.content, &config.selector)
            || earlier.hosts.is_empty() == is_by_name
        {
            let message = format!("the configuration {name} has been edited");
            return Err(bad_field("allow", message, "add the hosts to its manifest, or delete it"));
        }
        config = HostConfig::clone(earlier);
        config.hosts.retain(|host| state.host(tenant, host).is_some());
        (draft.labels, draft.annotations) = (row.meta.labels.clone(), row.meta.annotations.clone());
        draft.if_revision = Some(row.meta.revision);
    }
    if is_by_name {
        config.hosts.extend(open.iter().map(|host| host.meta.name.clone()));
    }
    let spec = Box::new(ObjectSpec::HostConfig(config));
    Ok((Some(Command::ApplyObject { tenant: tenant.clone(), draft, spec }), answer))
}

/// Equal permissions for an equal selection share a configuration, and so do those for hosts by name.
fn name_of(request: &v1::AllowRequest, content: &ConfigContent) -> Result<Name, Rejection> {
    let words = content.allow.iter().chain(content.settings.keys()).map(String::as_str);
    let labels = request.selector.iter().flat_map(|(key, value)| [key.as_str(), value.as_str()]);
    let hash = stable_hash(words.chain([if request.all { "all" } else { "" }]).chain(labels));
    Name::new(&format!("allow-{:08x}", (hash ^ (hash >> 32)) & 0xffff_ffff))
        .map_err(|bad| bad_field("allow", bad, "write a HostConfig instead"))
}

fn content_of(words: &[String]) -> Result<(Vec<Grant>, ConfigContent), Rejection> {
    if words.is_empty() {
        return Err(bad_field("allow", "no permission is named", "name one, such as reboot"));
    }
    let (mut grants, mut content) = (Vec::new(), ConfigContent::default());
    for word in words {
        if matches!(word.as_str(), "reboot" | "os_update") {
            content.settings.insert(format!("host.allow_{word}"), "true".to_owned());
            continue;
        }
        let grant = word.parse::<Grant>().map_err(|rule| {
            let shown: String = word.chars().take(80).collect();
            let remedy = format!("{rule}; operations need reboot or os_update");
            bad_field("allow", format!("{shown:?} is not a permission"), remedy)
        })?;
        content.allow.insert(grant.to_string());
        grants.push(grant);
    }
    Ok((grants, content))
}

fn selected<'a>(
    state: &'a State,
    tenant: &Name,
    request: &v1::AllowRequest,
    grants: &[Grant],
    content: &ConfigContent,
) -> Result<Vec<&'a Host>, Rejection> {
    let v1::AllowRequest { hosts, selector, deployment, all, .. } = request;
    let ways = [!hosts.is_empty(), !selector.is_empty(), !deployment.is_empty(), *all];
    if ways.into_iter().filter(|is_set| *is_set).count() != 1 {
        let remedy = "set exactly one of hosts, selector, deployment and all";
        return Err(bad_field("hosts", "the hosts are not selected in one way", remedy));
    }
    let name_in = |field: &str, text: &str| {
        Name::new(text).map_err(|bad| bad_field(field, bad, "check the name"))
    };
    if !hosts.is_empty() {
        let find = |text: &String| -> Result<&'a Host, Rejection> {
            let name = name_in("hosts", text)?;
            state
                .host(tenant, &name)
                .ok_or_else(|| unknown(&Key::Host(tenant.clone(), name.clone())))
        };
        return BTreeSet::from_iter(hosts).into_iter().map(find).collect();
    }
    let all = of_tenant(&state.hosts, tenant, None).map(|(_, host)| host);
    if deployment.is_empty() {
        let has_labels =
            |host: &&Host| selector.iter().all(|(key, value)| host.label(key) == Some(value));
        return Ok(all.filter(has_labels).collect());
    }
    let name = name_in("deployment", deployment)?;
    if state.deployment(tenant, &name).is_none() {
        let remedy = "deploy it first, as its jobs wait for the permission; or name the hosts";
        return Err(bad_field("deployment", format!("there is no deployment {name}"), remedy));
    }
    let parts = state.deployment_clusters_of(tenant, &name).filter(|(_, part)| part.targeted);
    let clusters = BTreeSet::from_iter(parts.map(|(at, _)| &at.2));
    let is_needy = |host: &&Host| {
        state.cluster_of(tenant, &host.meta.name).is_some_and(|cluster| clusters.contains(cluster))
            && (!content.settings.is_empty() || grants.iter().any(|grant| !host.has_grant(grant)))
    };
    Ok(all.filter(is_needy).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_core::testing::name;
    use node_fleet::testing::Fleet;

    fn request(allow: &[&str], hosts: &[&str]) -> v1::AllowRequest {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
        v1::AllowRequest { allow: texts(allow), hosts: texts(hosts), ..Default::default() }
    }

    fn config(fleet: &Fleet, request: &v1::AllowRequest) -> (Command, Name, HostConfig) {
        let command = plan(&fleet.state, &name("acme"), request).unwrap().0.unwrap();
        let Command::ApplyObject { draft, spec, .. } = command.clone() else { panic!() };
        let ObjectSpec::HostConfig(config) = *spec else { panic!() };
        (command, draft.name, config)
    }

    #[test]
    fn equal_permissions_share_a_configuration_that_keeps_its_hosts() {
        let mut fleet = Fleet::running();
        fleet.make_admin();
        (1..=2).for_each(|number| fleet.consent(number, false));
        let (command, first, _) = config(&fleet, &request(&["groups=tty", "reboot"], &["h01"]));
        fleet.user(command);
        let by_deployment = v1::AllowRequest {
            deployment: "shop".to_owned(),
            ..request(&["reboot", "groups=tty"], &[])
        };
        let answer = plan(&fleet.state, &name("acme"), &by_deployment).unwrap().1;
        assert_eq!((answer.hosts, answer.locked_hosts.len()), (2, 10));
        let (_, second, united) = config(&fleet, &request(&["reboot", "groups=tty"], &["h02"]));
        assert_eq!(second, first);
        assert_eq!(united.hosts, BTreeSet::from([name("h01"), name("h02")]));
        assert_eq!(united.content.settings["host.allow_reboot"], "true");
        assert_ne!(config(&fleet, &request(&["groups=tty"], &["h02"])).1, first);
    }

    #[test]
    fn request_without_a_clear_meaning_is_rejected() {
        let fleet = Fleet::running();
        for (wrong, text) in [
            (request(&["root"], &[]), "one way"),
            (request(&[], &["h01"]), "no permission"),
            (request(&["fly"], &["h01"]), "not a permission"),
            (request(&["root"], &["h99"]), "h99"),
            (request(&["root"], &["h01"]), "locked"),
        ] {
            let rejection = plan(&fleet.state, &name("acme"), &wrong).unwrap_err();
            assert!(rejection.message.contains(text), "{rejection:?}");
        }
    }
}
