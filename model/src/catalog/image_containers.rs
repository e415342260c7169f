//! The containers of an application image, and the applications that they become in a package.
//!
//! The log completes every package that it stores, so no client can leave a container out. Completing a complete package
//! changes nothing, so exports and copies to other tenants stay as they are.

use super::sidecar::{self, invalid};
use crate::{
    Application, Digest, Name, OnDisconnect, Package, Rejection, StartCondition, State, Value,
    decide::check::{self, CheckResult},
    limits::{APPLICATIONS_MAX, FENCED_STOP_GRACE_MAX_MS},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The role of the container that runs in the place of an application image with only containers.
const CONTAINER_ROLE: &str = "muster-container";
const FIELD: &str = "spec.applications";

/// The containers of an application image. Each has the name of its module, and its `depends_on` names modules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImageContainers {
    /// The one that runs as the application itself, if the image has no other kind of module.
    pub main: Option<Application>,
    /// The ones that run beside the application.
    pub sidecars: Vec<Application>,
    /// The sidecars that start before the application.
    pub needed: BTreeSet<Name>,
    /// The images that came as archives. They are deleted with the application image.
    pub embedded: BTreeSet<Digest>,
}

impl ImageContainers {
    /// All containers.
    pub fn all(&self) -> impl Iterator<Item = &Application> {
        self.main.iter().chain(&self.sidecars)
    }

    /// The container of the sidecar `name` of the application `lead`.
    pub fn sidecar(&self, lead: &str, name: &str) -> Option<&Application> {
        let module = name.strip_prefix(lead)?.strip_prefix('-')?;
        self.sidecars.iter().find(|container| container.name.as_str() == module)
    }

    /// The application that runs a module.
    fn application_of(&self, lead: &Name, module: &Name, at: &str) -> Result<Name, Rejection> {
        if self.sidecars.iter().all(|container| container.name != *module) {
            return Ok(lead.clone());
        }
        Name::new(&format!("{lead}-{module}")).map_err(|_| {
            let message =
                format!("the name of the container's application, {lead}-{module}, is too long");
            invalid(format!("{at}.name"), message, "choose a shorter name".to_owned())
        })
    }
}

impl Application {
    fn artifact(&self, role: &str) -> Option<Digest> {
        self.artifacts.iter().find(|(own, _)| own.as_str() == role).map(|(_, digest)| *digest)
    }

    /// The image that it names.
    pub fn image(&self) -> Option<Digest> {
        self.artifact("main")
    }

    /// The image that its jobs run.
    pub fn running_image(&self) -> Option<Digest> {
        self.artifact(CONTAINER_ROLE).or_else(|| self.image())
    }

    /// Adds the variables that it lacks.
    fn add_variables(&mut self, env: &BTreeMap<String, Value>) {
        for (name, value) in env {
            self.env.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }

    /// Makes it run a container, with the variables and arguments of the module unless it has its own.
    fn run(&mut self, role: &str, container: &Application) {
        self.artifacts.extend(Name::new(role).ok().zip(container.image()));
        self.add_variables(&container.env);
        if self.process.args.is_empty() && self.process.command.is_empty() {
            self.process.args.clone_from(&container.process.args);
        }
    }
}

/// The sidecar of a container that the package does not describe.
fn default_sidecar(name: Name, lead: &Application, container: &Application) -> Application {
    let mut sidecar = Application {
        name,
        num_partitions: lead.num_partitions,
        on_disconnect: lead.on_disconnect,
        env: BTreeMap::new(),
        zones: lead.zones.clone(),
        ..container.clone()
    };
    sidecar.serving.copies = lead.serving.copies;
    if lead.on_disconnect == OnDisconnect::Stop {
        sidecar.stop_grace_ms = sidecar.stop_grace_ms.min(FENCED_STOP_GRACE_MAX_MS);
    }
    // They share the network of the host, where a number is reserved once.
    let is_reserved = |number: &u16| lead.serving.ports.values().any(|own| *own == Some(*number));
    sidecar.serving.ports.retain(|_, number| !number.as_ref().is_some_and(is_reserved));
    let process = &mut sidecar.process.0;
    process.sidecar_of.0 = Some(lead.name.clone());
    process.stop_after_ms = lead.process.stop_after_ms;
    process.failover_without_data = lead.process.failover_without_data;
    process.host_selector.clone_from(&lead.process.host_selector);
    process.depends_on.clear();
    sidecar
}

/// Rejects an application that has the name of a container's sidecar, but would run something else.
fn check_declared(
    own: &Application,
    lead: &Application,
    container: &Application,
    position: usize,
) -> CheckResult {
    let (name, module, at) = (&own.name, &container.name, format!("{FIELD}[{position}]"));
    if own.process.sidecar_of.as_ref() != Some(&lead.name) {
        let message = format!("{name} is the name of container {module} of {}", lead.name);
        let remedy =
            format!("rename it, or write `sidecarOf: {}` to configure that container", lead.name);
        return Err(invalid(format!("{at}.name"), message, remedy));
    }
    if own.driver != container.driver || ![container.image(), lead.image()].contains(&own.image()) {
        let message = format!("sidecar {name} does not run container {module} of {}", lead.name);
        let remedy = format!("write `driver: container` and the image of {}", lead.name);
        return Err(invalid(format!("{at}.image"), message, remedy));
    }
    Ok(())
}

/// Adds the containers of the application at `position`.
fn add_containers(
    all: &mut Vec<Application>,
    position: usize,
    containers: &ImageContainers,
) -> CheckResult {
    let (mut lead, at) = (all[position].clone(), format!("{FIELD}[{position}]"));
    // The variables of a module are only for its own container.
    let mut shared = lead.env.clone();
    if let Some(main) = &containers.main {
        shared.retain(|name, value| main.env.get(name) != Some(&*value));
        lead.run(CONTAINER_ROLE, main);
    }
    for container in &containers.sidecars {
        let name = containers.application_of(&lead.name, &container.name, &at)?;
        if containers.needed.contains(&container.name) {
            lead.process.depends_on.entry(name.clone()).or_insert(StartCondition::Started);
        }
        let own = match all.iter().position(|other| other.name == name) {
            Some(own) => check_declared(&all[own], &lead, container, own).map(|()| own)?,
            None => {
                all.push(default_sidecar(name, &lead, container));
                all.len() - 1
            }
        };
        let sidecar = &mut all[own];
        sidecar.add_variables(&shared);
        sidecar.run("main", container);
        for (module, condition) in &*container.process.depends_on {
            let needed = containers.application_of(&lead.name, module, &at)?;
            sidecar.process.depends_on.entry(needed).or_insert(*condition);
        }
    }
    all[position] = lead;
    Ok(())
}

impl State {
    /// The containers of an application's image.
    pub fn containers_of(
        &self,
        tenant: &Name,
        application: &Application,
    ) -> Option<&ImageContainers> {
        self.images.get(&(tenant.clone(), application.image()?))?.parts.containers.as_deref()
    }

    /// The applications of a package, followed by the containers of their images that they do not describe.
    ///
    /// # Errors
    /// If an application has the name of a container or the wrong driver, or a sidecar does not fit its lead.
    pub fn with_containers(
        &self,
        tenant: &Name,
        applications: &[Application],
    ) -> Result<Vec<Application>, Rejection> {
        let mut all = applications.to_vec();
        for application in &mut all {
            application.artifacts.retain(|role, _| role.as_str() != CONTAINER_ROLE);
        }
        for (position, application) in applications.iter().enumerate() {
            if all.len() > APPLICATIONS_MAX {
                return Err(check::too_many(FIELD, all.len(), APPLICATIONS_MAX));
            }
            let image = application.image().and_then(|own| self.images.get(&(tenant.clone(), own)));
            let Some(image) = image.filter(|_| application.process.sidecar_of.is_none()) else {
                continue;
            };
            let Some(containers) = image.parts.containers.as_deref() else { continue };
            let driver = image.application.driver;
            if application.driver != driver {
                let message = format!("the image of {} needs driver {driver}", application.name);
                let at = format!("{FIELD}[{position}].driver");
                return Err(invalid(at, message, format!("write `driver: {driver}`")));
            }
            add_containers(&mut all, position, containers)?;
        }
        for (position, own) in all.iter().enumerate() {
            if let Some(lead) = &*own.process.sidecar_of
                && self.containers_of(tenant, own).is_some()
            {
                let message = format!("{} is no container of the image of {lead}", own.name);
                let remedy =
                    format!("name it {lead}-MODULE, or give it an image without containers");
                return Err(invalid(format!("{FIELD}[{position}].name"), message, remedy));
            }
        }
        sidecar::join_groups(&mut all, FIELD)?;
        Ok(all)
    }

    /// An application without the settings that [`State::with_containers`] took from its image. It keeps its group.
    pub fn without_containers(&self, tenant: &Name, application: &Application) -> Application {
        let mut plain = application.clone();
        let Some(containers) = self.containers_of(tenant, application) else { return plain };
        plain.artifacts.retain(|role, _| role.as_str() != CONTAINER_ROLE);
        if let Some(main) = &containers.main {
            plain.env.retain(|name, value| main.env.get(name) != Some(&*value));
            if plain.process.args == main.process.args {
                plain.process.args.clear();
            }
        }
        plain.process.depends_on.retain(|name, condition| {
            let container = containers.sidecar(application.name.as_str(), name.as_str());
            *condition != StartCondition::Started
                || container.is_none_or(|own| !containers.needed.contains(&own.name))
        });
        plain
    }

    /// Rejects an update that gives a container with volumes another application, where it would start without its data.
    pub(crate) fn check_containers_keep_data(
        &self,
        tenant: &Name,
        before: &Package,
        after: &Package,
    ) -> CheckResult {
        let has_volumes = |container: &Application| {
            let image = container.image().and_then(|own| self.images.get(&(tenant.clone(), own)));
            image.is_some_and(|image| image.parts.volumes.iter().any(|paths| !paths.is_empty()))
        };
        for application in &after.applications {
            let Some(new) = self.containers_of(tenant, application) else { continue };
            let earlier = before.applications.iter().find(|own| own.name == application.name);
            let Some(old) = earlier.and_then(|own| self.containers_of(tenant, own)) else {
                continue;
            };
            let is_main = |containers: &ImageContainers, module: &Name| {
                containers.main.as_ref().is_some_and(|main| main.name == *module)
            };
            let moved = old.all().find(|own| {
                new.all().any(|other| other.name == own.name)
                    && is_main(old, &own.name) != is_main(new, &own.name)
                    && has_volumes(own)
            });
            if let Some(Application { name, .. }) = moved {
                let message = format!(
                    "container {name} of {} would become another application, and start without its volumes",
                    application.name
                );
                let remedy = "deploy this version under another name, and import the volumes there";
                return Err(invalid("spec.package".to_owned(), message, remedy.to_owned()));
            }
        }
        Ok(())
    }

    /// An application image that has a container with this image.
    pub(crate) fn image_with_container(&self, tenant: &Name, container: Digest) -> Option<Digest> {
        let own = self.images.range((tenant.clone(), Digest([0; 32]))..);
        let mut own = own.take_while(|((of, _), _)| of == tenant);
        let found = own.find(|(_, image)| {
            let mut all = image.parts.containers.iter().flat_map(|containers| containers.all());
            all.any(|application| application.image() == Some(container))
        });
        found.map(|((_, digest), _)| *digest)
    }
}
