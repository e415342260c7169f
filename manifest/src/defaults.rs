//! The defaults of a container that follow Docker and its image, and the days of a stored schedule.
//!
//! `read` gives an omitted field the default of releases before feature level 10. A stored package never changes, so
//! it keeps such a value, and its manifest stays `unchanged`. Every other package gets the defaults here.

use crate::{
    Present,
    deploy::{network, stored},
    yaml::Node,
};
use api::{
    convert::{package::application_to_proto, schedule::DraftSchedule},
    schedule::line::has_same_days,
    v1::{self, document::Draft},
};
use model::{Key, Name, State, is_template};
use std::collections::BTreeMap;

/// The applications that the images of a package describe, by the position of the application that runs each.
pub type ImageDefaults = BTreeMap<usize, v1::Application>;

/// The warning about defaults that an earlier version of a package did not have.
pub(crate) fn warning(
    resource: &str,
    application: &str,
    differences: &[String],
) -> Option<v1::Warning> {
    let message =
        format!("application {application} gets new defaults: {}", differences.join("; "));
    let (resource, code) = (resource.to_owned(), "NEW_DEFAULTS".to_owned());
    (!differences.is_empty()).then_some(v1::Warning { resource, code, message })
}

/// Sets the defaults in the draft of the manifest `tree`. Returns the warnings.
pub(crate) fn fill(
    state: &State,
    tree: &Node,
    images: &ImageDefaults,
    draft: &mut v1::Document,
) -> Vec<v1::Warning> {
    let Some(spec) = tree.get("spec") else { return Vec::new() };
    match &mut draft.draft {
        Some(Draft::Package(package)) => return fill_package(state, spec, images, package),
        Some(Draft::Deployment(deployment)) => {
            let warning = keep_followed_version(state, deployment);
            fill_overrides(state, spec, deployment);
            return warning.into_iter().collect();
        }
        _ => {}
    }
    Vec::new()
}

/// Sets `eitherDay` in a complete draft, unless its user has set it. A schedule of an earlier release has it for as long as
/// its day fields stay. `tree` is the manifest or patch as it was written.
pub(crate) fn keep_days(tree: &Node, present: &Present, draft: &mut v1::Document) {
    let Some(schedule) = DraftSchedule::of(draft) else { return };
    let written = |key: &str| tree.get("spec").and_then(|spec| spec.get(key));
    // The merged line has lost a `+` that Debian's rule does not need.
    let asks_for_both =
        written("schedule").and_then(Node::text).is_some_and(|line| line.contains('+'));
    if asks_for_both {
        *schedule.either_day = false;
    } else if written("eitherDay").is_none() && !present.applied.contains("/spec/eitherDay") {
        let before = &present.manifest["spec"];
        *schedule.either_day = before["eitherDay"] == true
            && has_same_days(before["schedule"].as_str().unwrap_or_default(), schedule.line);
    }
}

/// Gives the containers of a package their default networks, for a draft that no manifest describes.
pub fn fill_networks(state: &State, draft: &mut v1::PackageDraft) {
    if let Ok(Key::Package(tenant, name, version)) =
        api::resource::parse("resource", &draft.resource)
    {
        let in_host_network =
            network::set_defaults(state, &tenant, &name, &version, &mut draft.applications);
        network::add_sidecars(state, &tenant, &mut draft.applications, &in_host_network);
    }
}

fn fill_package(
    state: &State,
    spec: &Node,
    images: &ImageDefaults,
    draft: &mut v1::PackageDraft,
) -> Vec<v1::Warning> {
    let Ok(Key::Package(tenant, name, version)) = api::resource::parse("resource", &draft.resource)
    else {
        return Vec::new();
    };
    let own = stored(state, &tenant, name.as_str(), &version);
    let newest = network::newest(state, &tenant, &name);
    let written = spec.get("applications").map_or(&[][..], Node::items);
    let in_host_network =
        network::set_defaults(state, &tenant, &name, &version, &mut draft.applications);
    let mut warnings = Vec::new();
    for (position, (application, written)) in draft.applications.iter_mut().zip(written).enumerate()
    {
        if application.driver() != v1::DriverKind::Container {
            continue;
        }
        let image = of_sidecar(state, &tenant, application)
            .or_else(|| images.get(&position).cloned())
            .or_else(|| registered(state, &tenant, application));
        let before = own.as_ref().or(newest.as_ref());
        let before = before.and_then(|package| {
            package.applications.iter().find(|stored| stored.name == application.name)
        });
        let mut filler =
            Filler { application, before, is_stored: own.is_some(), differences: Vec::new() };
        filler.fill(written, &image.unwrap_or_default());
        let differences = filler.differences;
        warnings.extend(warning(&draft.resource, &application.name, &differences));
    }
    // The log does this too. Here it makes the plan show the containers.
    network::add_sidecars(state, &tenant, &mut draft.applications, &in_host_network);
    let profiles = draft.catalog.iter_mut().flat_map(|catalog| &mut catalog.profiles);
    for (profile, written) in profiles.zip(spec.get("profiles").map_or(&[][..], Node::items)) {
        fill_limits(&mut profile.overrides, written, &draft.applications);
    }
    warnings
}

fn registered(
    state: &State,
    tenant: &Name,
    application: &v1::Application,
) -> Option<v1::Application> {
    let digest = application.artifacts.get("main")?.parse().ok()?;
    Some(application_to_proto(&state.images.get(&(tenant.clone(), digest))?.application))
}

/// The container that a sidecar stands for by naming the application image of its lead.
fn of_sidecar(
    state: &State,
    tenant: &Name,
    application: &v1::Application,
) -> Option<v1::Application> {
    let digest = application.artifacts.get("main")?.parse().ok()?;
    let containers = state.images.get(&(tenant.clone(), digest))?.parts.containers.as_deref()?;
    let lead = &application.process.as_ref()?.sidecar_of;
    containers.sidecar(lead, &application.name).map(application_to_proto)
}

/// Whether a field has a value.
fn is_set(node: Option<&Node>) -> bool {
    node.is_some_and(|node| !node.to_json().is_null())
}

/// Sets the defaults of one application.
struct Filler<'a> {
    application: &'a mut v1::Application,
    /// The application in the stored version, or else in the newest one.
    before: Option<&'a v1::Application>,
    is_stored: bool,
    differences: Vec<String>,
}

impl Filler<'_> {
    fn fill(&mut self, written: &Node, image: &v1::Application) {
        if !is_set(written.get("init")) {
            let difference = "its program is process 1 (`init: true` keeps the init process)";
            self.set(|app| &mut app.process.get_or_insert_default().without_init, true, difference);
        }
        let limit = |name| is_set(written.get("limits").and_then(|limits| limits.get(name)));
        if !limit("cpu") {
            self.set(
                |app| &mut app.limits.get_or_insert_default().cpu_millis,
                0,
                "no CPU limit (was 100m)",
            );
        }
        if !limit("memory") {
            self.set(
                |app| &mut app.limits.get_or_insert_default().memory_bytes,
                0,
                "no memory limit (was 64MiB)",
            );
        }
        // Here an empty value turns the default off.
        if written.get("ports").is_none() {
            self.fill_ports(written, image);
        }
        if written.get("readinessProbe").is_none() {
            let difference =
                "HEALTHCHECK as its readiness probe (`readinessProbe: null` keeps none)";
            self.set(|app| &mut app.readiness_probe, image.readiness_probe.clone(), difference);
        }
        // A job that stops without contact has less time.
        let may_wait =
            self.application.on_disconnect() != v1::OnDisconnect::Stop && image.stop_grace_ms > 0;
        if !is_set(written.get("stopGrace")) && may_wait {
            self.set(|app| &mut app.stop_grace_ms, image.stop_grace_ms, "10s to stop (was 5s)");
        }
        let files = self.application.process.iter().flat_map(|process| &process.files);
        let templates: Vec<String> =
            files.filter(|(_, text)| is_template(text)).map(|(path, _)| path.clone()).collect();
        for path in templates {
            if !is_set(written.get("files").and_then(|files| files.get(&path)?.get("template"))) {
                let difference = format!(
                    "${{cluster.…}} and ${{host.…}} are replaced in {path} (`template: false` keeps them)"
                );
                self.set(
                    |app| {
                        &mut app
                            .process
                            .get_or_insert_default()
                            .file_options
                            .entry(path.clone())
                            .or_default()
                            .template
                    },
                    true,
                    &difference,
                );
            }
        }
        if let Some(process) = &mut self.application.process {
            process.file_options.retain(|_, options| *options != v1::FileOptions::default());
        }
        self.application.process.take_if(|process| *process == v1::Process::default());
    }

    /// In the host's network the ports of the image are reserved. In a private one, only the cluster reaches them.
    fn fill_ports(&mut self, written: &Node, image: &v1::Application) {
        let process = self.application.process.as_ref();
        let is_in_group = process.is_some_and(|own| !own.group.is_empty());
        let private = process.and_then(|own| own.network.as_ref());
        match private.map(|own| own.disabled || own.internal || !own.publish.is_empty()) {
            None => self.set(
                |app| &mut app.ports,
                image.ports.clone(),
                "the ports of EXPOSE (`ports: {}` keeps none)",
            ),
            // The members of a group that describes its network reach each other by name.
            Some(false) if !is_in_group || !is_set(written.get("network")) => {
                self.application.ports.clone_from(&image.ports);
                network::keep_to_cluster(self.application, |_| true);
            }
            Some(_) => {}
        }
    }

    /// Sets an omitted field, which has its earlier default so far.
    fn set<T: PartialEq>(
        &mut self,
        field: impl Fn(&mut v1::Application) -> &mut T,
        default: T,
        difference: &str,
    ) {
        let own = field(self.application);
        let had_earlier_default =
            self.before.is_some_and(|before| *field(&mut before.clone()) == *own);
        if *own == default || had_earlier_default && self.is_stored {
            return;
        }
        *own = default;
        if had_earlier_default {
            self.differences.push(difference.to_owned());
        }
    }
}

/// The manifest of a deployment that follows its product names only the first version: applying it again is no rollback.
fn keep_followed_version(state: &State, draft: &mut v1::DeploymentDraft) -> Option<v1::Warning> {
    let Ok(Key::Deployment(tenant, name)) = api::resource::parse("resource", &draft.resource)
    else {
        return None;
    };
    let (spec, present) = (draft.spec.as_mut()?, &state.deployment(&tenant, &name)?.spec);
    let follows = spec.follows_certified
        && *present.follows_certified
        && spec.package == present.package.as_str();
    let submitted = |version: &str| {
        let spec = model::DeploymentSpec { version: version.to_owned(), ..present.clone() };
        state.releases.get(&spec.release(&tenant)).map(|release| release.submitted)
    };
    if !follows || submitted(&spec.version)? >= submitted(&present.version)? {
        return None;
    }
    let written = std::mem::replace(&mut spec.version, present.version.clone());
    let message = format!(
        "it follows the certified versions, and stays at {}; to return, run `muster deploy {}@{written} --name {name}`",
        spec.version, spec.package
    );
    Some(v1::Warning {
        resource: draft.resource.clone(),
        code: "VERSION_FOLLOWS".to_owned(),
        message,
    })
}

/// An override that states one limit of a container keeps the package's other one. With the init process of earlier
/// packages it keeps their default too.
fn fill_overrides(state: &State, written: &Node, draft: &mut v1::DeploymentDraft) -> Option<()> {
    let spec = draft.spec.as_mut()?;
    let package =
        stored(state, &api::resource::tenant(&draft.resource)?, &spec.package, &spec.version)?;
    let applications = crate::deploy::with_profile_limits(&package, spec.profile.as_deref());
    let on_clusters = written.get("onClusters").map_or(&[][..], Node::items);
    let on_clusters =
        spec.on_clusters.iter_mut().map(|entry| &mut entry.overrides).zip(on_clusters);
    for (overrides, written) in on_clusters.chain([(&mut spec.overrides, written)]) {
        fill_limits(overrides, written, &applications);
    }
    Some(())
}

fn fill_limits(
    overrides: &mut BTreeMap<String, v1::Override>,
    written: &Node,
    applications: &[v1::Application],
) {
    for application in applications {
        let is_new = application.process.as_ref().is_some_and(|process| process.without_init);
        let limits =
            overrides.get_mut(&application.name).and_then(|changes| changes.limits.as_mut());
        let (Some(limits), Some(own), true) = (limits, application.limits, is_new) else {
            continue;
        };
        let written =
            written.get("overrides").and_then(|all| all.get(&application.name)?.get("limits"));
        if !is_set(written.and_then(|limits| limits.get("cpu"))) {
            limits.cpu_millis = own.cpu_millis;
        }
        if !is_set(written.and_then(|limits| limits.get("memory"))) {
            limits.memory_bytes = own.memory_bytes;
        }
    }
}
