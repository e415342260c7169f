//! Takes the containers of application images out of a package before an image is replaced, and puts those of the new
//! images in afterwards. A setting that differs from the old image's default is the user's, and stays.

use super::network::is_exposed;
use api::{
    convert::package::{application_from_proto, application_to_proto},
    v1,
};
use model::{Application, Name, PublishedPort, Rejection, State};

/// The containers that were taken out of a package.
#[derive(Default)]
pub(super) struct Taken {
    /// Each as the package had it, and as its image describes it.
    sidecars: Vec<(Application, Application)>,
    /// The names of all applications, in their order.
    order: Vec<String>,
}

/// `None` if one is malformed. The log reports that.
fn read(applications: &[v1::Application]) -> Option<Vec<Application>> {
    applications.iter().map(|own| application_from_proto(own.clone()).ok()).collect()
}

/// The applications of a package with the containers of their images; `None` if that changes nothing, or if the log will
/// reject them.
pub(crate) fn completed(
    state: &State,
    tenant: &Name,
    applications: &[v1::Application],
) -> Option<Vec<v1::Application>> {
    let written = read(applications)?;
    let all = state.with_containers(tenant, &written).ok().filter(|all| *all != written)?;
    Some(all.iter().map(application_to_proto).collect())
}

pub(super) fn take(state: &State, tenant: &Name, applications: &mut Vec<v1::Application>) -> Taken {
    let has_containers = |own: &Application| state.containers_of(tenant, own).is_some();
    let Some(stored) = read(applications).filter(|all| all.iter().any(has_containers)) else {
        return Taken::default();
    };
    let order = applications.iter().map(|own| own.name.clone()).collect();
    let mut rest: Vec<_> = stored.iter().map(|own| state.without_containers(tenant, own)).collect();
    let mut sidecars = Vec::new();
    for lead in rest.iter().filter(|own| has_containers(own)).cloned().collect::<Vec<_>>() {
        let all = state.with_containers(tenant, std::slice::from_ref(&lead)).unwrap_or_default();
        let had_sidecars = all.len() > 1;
        for default in all.into_iter().skip(1) {
            if let Some(position) = rest.iter().position(|own| own.name == default.name) {
                sidecars.push((rest.remove(position), default));
            }
        }
        // The group of its own name came with the sidecars, unless others are in it.
        let is_member = |own: &&mut Application| own.process.group.as_ref() == Some(&lead.name);
        if let [only] = rest.iter_mut().filter(is_member).collect::<Vec<_>>().as_mut_slice()
            && had_sidecars
            && only.name == lead.name
            && only.process.reaches_host_loopback()
        {
            only.process.group.0 = None;
        }
    }
    *applications = rest.iter().map(application_to_proto).collect();
    Taken { sidecars, order }
}

impl Taken {
    /// Adds the containers of the images that the applications have now.
    pub(super) fn restore(
        &self,
        state: &State,
        tenant: &Name,
        applications: &mut Vec<v1::Application>,
    ) -> Result<(), Rejection> {
        let Some(written) = read(applications) else { return Ok(()) };
        let mut all = state.with_containers(tenant, &written)?;
        if all == written {
            return Ok(());
        }
        for new in &mut all[written.len()..] {
            if let Some((own, old)) = self.sidecars.iter().find(|(own, _)| own.name == new.name) {
                *new = merged(own.clone(), old, new);
            }
        }
        let place = |name: &str| self.order.iter().position(|own| own == name);
        all.sort_by_key(|own| place(own.name.as_str()).unwrap_or(usize::MAX));
        *applications = all.iter().map(application_to_proto).collect();
        Ok(())
    }
}

/// A sidecar with the `new` defaults where it has the `old` ones.
fn merged(mut own: Application, old: &Application, new: &Application) -> Application {
    let earlier_ports = own.serving.ports.clone();
    macro_rules! follow {
        ($($($field:ident).+),+) => {$(
            if own.$($field).+ == old.$($field).+ {
                own.$($field).+.clone_from(&new.$($field).+);
            }
        )+};
    }
    follow!(version, num_partitions, limits, on_disconnect, stop_grace_ms, zones);
    follow!(serving.ports, serving.copies, serving.probes.startup);
    follow!(serving.probes.readiness, serving.probes.liveness);
    follow!(process.args, process.group, process.stop_after_ms, process.host_selector);
    follow!(process.failover_without_data, process.address);
    if let Some(network) = &mut own.process.0.network.0 {
        let ports = &own.serving.ports;
        network.publish.retain(|name, _| ports.contains_key(name));
        // The ports that the new image exposes are not for the site.
        for (name, number) in ports {
            let target = number.unwrap_or_default();
            if is_exposed(name.as_str(), target.into()) && !earlier_ports.contains_key(name) {
                let cluster_only = network.host_loopback.0.into();
                let port = PublishedPort { target, cluster_only, ..PublishedPort::default() };
                network.publish.insert(name.clone(), port);
            }
        }
    }
    own.artifacts.extend(new.artifacts.clone());
    own.env.retain(|name, value| old.env.get(name) != Some(&*value));
    own.env = new.env.clone().into_iter().chain(own.env).collect();
    let order = &mut own.process.0.depends_on.0;
    order.retain(|name, condition| old.process.depends_on.get(name) != Some(&*condition));
    for (name, condition) in &*new.process.depends_on {
        order.entry(name.clone()).or_insert(*condition);
    }
    own
}
