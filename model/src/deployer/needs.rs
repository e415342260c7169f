//! The secrets and permissions that the workloads of a spec get. A deployer may keep them, but adds none.

use super::{CheckResult, Deployer, charts, owner_of};
use crate::{
    Application, ContainerOptions, Deployment, DeploymentSpec, DriverKind, Name, Network,
    ObjectKind, Package, Process, Targets, Value, ValuePart, Volume, Workload,
    catalog::sidecar::override_of,
    deployment::{settings::ProfileSelection, workload::workload},
    limits::CLUSTER_OVERRIDES_MAX,
    named_secrets, stand_ins, without_tag,
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Need {
    /// Tells needs with one text apart, and is never shown.
    detail: String,
    field: &'static str,
    /// Its text for people.
    text: String,
}

/// Each need, with the position of an application that has it.
type Needs = BTreeMap<Need, usize>;

const OTHER_CHART: &str =
    "another chart, other resources, or other values than the tag or digest of an image";

impl Deployer<'_> {
    /// The specs whose needs a deployment may have: the last one of somebody else, and the deployer's own since then.
    /// So it can take back its update, but not an operator's restriction.
    pub(super) fn granted_specs<'b>(&self, row: &'b Deployment) -> Vec<&'b DeploymentSpec> {
        let (mut specs, mut author, caller) =
            (vec![&row.spec], &row.note.by, self.caller.to_string());
        for past in row.revisions.iter().rev() {
            if *author != caller {
                break;
            }
            author = &past.note.by;
            // Its version may have been deleted, and stored again with other needs.
            let package = self.state.package_of(self.tenant, &past.spec);
            if package.is_some_and(|own| own.meta.spec_revision <= *past.note.revision) {
                specs.push(&past.spec);
            }
        }
        specs
    }

    /// Compares the needs on each kind of cluster, because an override may hide one of the package.
    pub(super) fn check_needs(&self, row: &Deployment, spec: &DeploymentSpec) -> CheckResult {
        if spec.on_clusters.len() > CLUSTER_OVERRIDES_MAX {
            return Err(Self::refusal("spec.on_clusters", "have so many overrides"));
        }
        let mut all: Vec<&Targets> = Vec::new();
        for own in [&row.spec, spec] {
            let of_applications = own.overrides.values().filter_map(|one| one.targets.as_ref());
            for targets in own.on_clusters.iter().map(|one| &one.clusters).chain(of_applications) {
                if !all.contains(&targets) {
                    all.push(targets);
                }
            }
        }
        // A kind is the targets that include a cluster. A future one may be in none of them, or in any one.
        let mut kinds = BTreeSet::from_iter((0..all.len()).map(|at| vec![at]).chain([Vec::new()]));
        for ((.., name), _) in self.state.deployment_clusters_of(self.tenant, &row.meta.name) {
            let Some(cluster) = self.state.cluster(self.tenant, name) else { continue };
            kinds.insert((0..all.len()).filter(|at| all[*at].includes(name, cluster)).collect());
        }
        let granted = self.granted_specs(row);
        for kind in kinds {
            let among = Vec::from_iter(kind.into_iter().map(|at| all[at]));
            let mut further = self.needs(row, spec, &among);
            for earlier in &granted {
                if !further.is_empty() {
                    let had = self.needs(row, earlier, &among);
                    further.retain(|need, _| !had.contains_key(need));
                }
            }
            if let Some((Need { field, text, .. }, position)) = further.pop_first() {
                let field = format!("spec.applications[{position}].{field}");
                return Err(Self::refusal(&field, &format!("give {} {text}", row.meta.name)));
            }
        }
        Ok(())
    }

    /// Rejects a new version of a shared package, unless one of its deployments has been granted all that it needs.
    /// An operator may deploy it elsewhere.
    pub(super) fn check_shared_version(&self, package: &Package) -> CheckResult {
        let users = self.deployments(true).filter(|row| row.spec.package == package.meta.name);
        // `None` is the least, so one deployment without a further need is enough.
        let further = users.map(|row| self.further_need(row, package)).min().flatten();
        let Some((Need { field, text, .. }, position)) = further else { return Ok(()) };
        let field = format!("spec.applications[{position}].{field}");
        Err(Self::refusal(&field, &format!("add {text} to a package that another deployment uses")))
    }

    /// A need of a version that the granted ones lack in the same profile. Overrides could hide it, so they are left out.
    fn further_need(&self, row: &Deployment, package: &Package) -> Option<(Need, usize)> {
        let granted = self.granted_specs(row);
        let named = package.catalog.profiles.iter().map(|own| Some(own.name.clone()));
        named.chain([None]).find_map(|profile| {
            let mut bare = DeploymentSpec { profile, ..row.spec.clone() };
            bare.overrides.clear();
            bare.on_clusters.clear();
            bare.parameters.clear();
            let mut further = self.needs_with(row, (package, &bare), &[]);
            for earlier in &granted {
                let Some(stored) = self.state.package_of(self.tenant, earlier) else { continue };
                if !further.is_empty() {
                    let had = self.needs_with(row, (stored, &bare), &[]);
                    further.retain(|need, _| !had.contains_key(need));
                }
            }
            further.pop_first()
        })
    }

    /// The needs of a spec on a cluster that is `among` these targets.
    fn needs(&self, row: &Deployment, spec: &DeploymentSpec, among: &[&Targets]) -> Needs {
        let package = self.state.package_of(self.tenant, spec);
        package.map(|own| self.needs_with(row, (own, spec), among)).unwrap_or_default()
    }

    fn needs_with(
        &self,
        row: &Deployment,
        (package, spec): (&Package, &DeploymentSpec),
        among: &[&Targets],
    ) -> Needs {
        let mut needs = Needs::new();
        let entries = || spec.on_clusters.iter().filter(|entry| among.contains(&&entry.clusters));
        let choice = ProfileSelection::new(package, spec, entries());
        for (position, application) in package.applications.iter().enumerate() {
            let (name, lead) = (&application.name, application.lead());
            let targets = spec.overrides.get(lead).and_then(|own| own.targets.as_ref());
            if targets.is_some_and(|own| !among.contains(&own)) {
                continue;
            }
            let mut own = workload(package, &choice.configured(application), spec);
            own.choose_user(row.inherited_root.contains(name));
            for change in entries().filter_map(|entry| override_of(&entry.overrides, name, lead)) {
                own.env.extend(change.env.clone());
                change.process.apply(own.driver, &mut own.process);
            }
            if own.driver == DriverKind::Helm {
                let detail = format!("{name} {}", charts::fixed_part(&own));
                needs.insert(Need { detail, field: "chart", text: OTHER_CHART.into() }, position);
            }
            let mut add = |field: &'static str, text: String| {
                needs.entry(Need { detail: String::new(), field, text }).or_insert(position);
            };
            for requirement in choice.profile.iter().flat_map(|profile| &profile.requires) {
                add("requires", format!("the required package {requirement}"));
            }
            of_application(application, &own, &mut add);
            of_process((&row.meta.name, name), &own, &mut add);
            self.of_values(row, &own, &mut add);
            for (image, digest) in own.process.chart.pod_images() {
                add("images", format!("the images of {}", without_tag(image)));
                if !self.is_named_truly(image, digest) {
                    add("images", format!("{digest} of another repository as {image}"));
                }
            }
        }
        needs
    }

    fn of_values(
        &self,
        row: &Deployment,
        own: &Workload,
        add: &mut impl FnMut(&'static str, String),
    ) {
        let is_password = |name: &Name| {
            let at = (self.tenant.clone(), ObjectKind::Secret, name.clone());
            let owner = self.state.objects.get(&at).and_then(|secret| owner_of(secret, "compose"));
            owner.is_some_and(|owner| {
                owner == row.meta.name.as_str()
                    || owner == row.spec.package.as_str() && self.owns_package(owner)
            })
        };
        let of_migrations = own.process.migrations.iter().flat_map(|one| one.env.values());
        let values = Vec::from_iter(own.env.values().chain(of_migrations));
        let named = named_secrets(values.iter().copied()).map(|(name, key)| (name.clone(), key));
        let of_chart = own.process.chart.documents().flat_map(|text| stand_ins(text));
        for (name, key) in named.chain(of_chart).filter(|(name, _)| !is_password(name)) {
            add("env", format!("the key {key} of secret {name}"));
        }
        for value in values {
            match value {
                Value::DatabaseRef { name, field } => {
                    use crate::DatabaseField::{Owner, OwnerPassword, OwnerUrl};
                    add("env", format!("the database {name}"));
                    if matches!(field, Owner | OwnerPassword | OwnerUrl) {
                        add("env", format!("the owner of database {name}"));
                    }
                }
                Value::Literal(_) | Value::SecretRef { .. } | Value::Joined(_) => {}
            }
            for part in value.parts() {
                match part {
                    ValuePart::SiteSecret { pattern, key } => {
                        add("env", format!("the key {key} of secret {pattern}"));
                    }
                    ValuePart::Text(_) | ValuePart::Secret { .. } => {}
                }
            }
        }
    }
}

// The functions below name each field, so that a new one has to choose its side.

fn of_application(
    application: &Application,
    own: &Workload,
    add: &mut impl FnMut(&'static str, String),
) {
    let Application {
        driver,
        zones,
        process,
        name: _,
        version: _,
        num_partitions: _,
        artifacts: _,
        limits: _,
        on_disconnect: _,
        stop_grace_ms: _,
        env: _,
        serving: _,
    } = application;
    add("driver", format!("the driver {driver:?}").to_lowercase());
    let hosts = &*process.host_selector;
    add("host_selector", format!("the hosts with the labels {hosts:?} in the zones {zones:?}"));
    if *process.failover_without_data == Some(true) {
        add("failover_without_data", format!("a failover of {} without data", application.name));
    }
    // Host paths have needs of their own, which say whether they are writable.
    for grant in own.grants().iter().filter(|grant| !matches!(grant, crate::Grant::HostPath(_))) {
        add("container", format!("the permission {grant}"));
    }
}

fn of_process(
    (deployment, application): (&Name, &Name),
    own: &Workload,
    add: &mut impl FnMut(&'static str, String),
) {
    let Process {
        volumes,
        devices,
        network,
        address,
        container,
        // `charts::fixed_part` compares it.
        chart: _,
        command: _,
        args: _,
        user: _,
        working_dir: _,
        stop_signal: _,
        files: _,
        after: _,
        namespace: _,
        correct_drift: _,
        file_options: _,
        after_tasks: _,
        migrations: _,
        stop_after_ms: _,
        group: _,
        host_selector: _,
        depends_on: _,
        restart: _,
        sidecar_of: _,
        reservations: _,
        failover_without_data: _,
    } = &*own.process;
    volumes.iter().for_each(|volume| of_volume(volume, add));
    for device in devices.iter().chain(devices_of(container)) {
        add("devices", format!("the device {device}"));
    }
    if !address.is_empty() {
        add("address", format!("the address {}", address.as_str()));
    }
    match &**network {
        Some(network) => of_network(application, network, add),
        None if own.driver == DriverKind::Container => add("network", "the host's network".into()),
        None => {}
    }
    if own.driver == DriverKind::Helm {
        let (release, namespace) =
            own.process.release_of(deployment.as_str(), application.as_str());
        add("namespace", format!("the release {release} in namespace {namespace}"));
    }
}

/// Capabilities, groups, priorities and privileged mode are among [`Workload::grants`].
fn devices_of(options: &ContainerOptions) -> impl Iterator<Item = &String> {
    let ContainerOptions {
        device_paths,
        without_init: _,
        cap_add: _,
        groups: _,
        privileged: _,
        tmpfs: _,
        shm_size_bytes: _,
        read_only_root: _,
        tmpfs_options: _,
        cap_drop: _,
        sysctls: _,
        ulimits: _,
        extra_hosts: _,
        hostname: _,
        dns: _,
        pids_limit: _,
        tty: _,
        stdin_open: _,
        file_permissions: _,
    } = options;
    device_paths.values()
}

fn of_volume(volume: &Volume, add: &mut impl FnMut(&'static str, String)) {
    let Volume {
        host_path,
        read_only,
        name,
        external,
        path: _,
        content: _,
        sub_path: _,
        no_copy: _,
        secret_files: _,
    } = volume;
    if !host_path.is_empty() && !volume.is_always_offered() {
        add("volumes", format!("the host path {host_path}"));
        if !read_only {
            add("volumes", format!("the host path {host_path} for writing"));
        }
    }
    if let Some(name) = name.as_ref().filter(|_| **external) {
        add("volumes", format!("the external volume {name}"));
    }
}

fn of_network(application: &Name, network: &Network, add: &mut impl FnMut(&'static str, String)) {
    let Network {
        shared,
        aliases,
        host_loopback,
        host,
        subnet: _,
        addresses: _,
        internal: _,
        publish: _,
        networks: _,
        disabled: _,
    } = network;
    if **host_loopback {
        add("network", "the host's loopback ports".into());
    }
    if **host {
        add("network", "the host's network".into());
    }
    for shared in shared.iter() {
        for name in aliases.iter().map(String::as_str).chain([application.as_str()]) {
            add("network", format!("the name {name} in the shared network {shared}"));
        }
    }
}
