//! Configurations of hosts: permissions, settings of the agent, and files of the machine.
//!
//! An agent reports a **stamp** for each configuration that it has committed. Each configuration owns one standing
//! [`Operation`](crate::Operation), which queues a run on every host whose stamp is not the wanted one. New hosts, new
//! disks, changed labels and deletion therefore need no mechanism of their own.

mod check;
mod due;
mod fill;
mod obstacle;
mod steps;
mod vital;

pub use due::DueHosts;
pub use fill::ConfigPart;
pub(crate) use steps::ConfigView;

use crate::{
    Component, Contact, Grant, Host, HostState, Labels, Name, ObjectKind, ObjectSpec, Revision,
    State,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct HostConfig {
    /// Its hosts by name.
    pub hosts: BTreeSet<Name>,
    /// Its hosts by own and inherited labels. Without names and labels: all.
    pub selector: Labels,
    /// The things that its hosts get.
    #[serde(serialize_with = "crate::common::added::added_value::<18, _, _>")]
    pub content: ConfigContent,
    /// Hosts at a time, after the first has succeeded.
    pub parallel: u32,
    /// Time for which a host and its jobs have to stay healthy afterwards, in ms; `None`: the usual one.
    pub soak_ms: Option<u64>,
    /// Whether it ignores windows and freezes.
    pub now: bool,
}

/// The things that a configuration gives a host. Values of settings and texts of files may have placeholders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfigContent {
    /// The texts of [`Grant`]s.
    pub allow: BTreeSet<String>,
    /// Settings of the agent, by `SECTION.KEY`.
    pub settings: BTreeMap<String, String>,
    /// Files by path.
    pub files: BTreeMap<String, ConfigFile>,
    /// The shell command that follows a change.
    pub reload: String,
    /// Whether the machine reboots after a change.
    pub reboot: bool,
}

/// A file of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfigFile {
    /// Its text.
    pub text: String,
    /// Its permissions; `None`: the usual ones.
    pub mode: Option<u32>,
    /// `USER` or `USER:GROUP`; empty for root.
    pub owner: String,
}

/// The content of a configuration from one change to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// Revision of that change. Stamps begin with it.
    pub revision: Revision,
    /// The content.
    pub content: ConfigContent,
}

/// The knowledge that the operation of a configuration keeps, also after the configuration is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConfigRollout {
    /// Name of the configuration.
    pub name: Name,
    /// The version for its hosts; `None` if it is deleted.
    pub current: Option<ConfigVersion>,
    /// An earlier version that has worked. New hosts get it until the current one has worked too.
    pub proven: Option<ConfigVersion>,
    /// The permissions of all versions so far.
    pub granted: BTreeSet<String>,
    /// The paths of all versions so far.
    pub paths: BTreeSet<String>,
}

/// The work of a run that configures a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigOrder {
    /// Name of the configuration.
    pub name: Name,
    /// The stamp to report afterwards; empty for a removal.
    pub stamp: String,
    /// The content, with its placeholders.
    pub content: ConfigContent,
}

/// The relation of a host to a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigStanding {
    /// It has the current version.
    Configured,
    /// It has yet to get the current version, or to lose the one that it has.
    Due,
    /// It has not consented.
    Locked,
    /// It is due, but waits for this reason.
    Blocked(String),
}

impl Component {
    /// Kind of the consent to configurations. The name is one of the next two.
    pub const MANAGED: &str = "managed";
    /// The agent's data folder has never had a job, task, move or restore.
    pub const MANAGED_NEW: &str = "new";
    /// The agent's data folder has had one of those.
    pub const MANAGED_IN_USE: &str = "in use";
    /// Kind of a committed configuration, which is the name. The detail is its stamp.
    pub const CONFIG: &str = "config";
}

impl Host {
    fn consent(&self) -> Option<&str> {
        let mut parts = self.facts.components.iter();
        parts.find(|part| part.kind == Component::MANAGED).map(|part| part.name.as_str())
    }

    /// Whether it has consented to configurations.
    pub fn is_managed(&self) -> bool {
        self.consent().is_some()
    }

    /// Whether its agent has connected, and has not consented.
    fn is_locked(&self) -> bool {
        self.contact != Contact::Never && !self.is_managed()
    }

    /// Whether it has consented, and has never had work.
    pub(crate) fn is_unused(&self) -> bool {
        self.consent() == Some(Component::MANAGED_NEW)
    }

    /// Whether its machine has joined and is to stay.
    fn is_in_service(&self) -> bool {
        self.state == HostState::Onboarded && self.meta.deletion.is_none()
    }

    /// The stamp that it reports for a configuration.
    pub fn config_stamp(&self, config: &Name) -> Option<&str> {
        let mut parts = self.facts.components.iter();
        let part =
            parts.find(|part| part.kind == Component::CONFIG && part.name == config.as_str());
        part.map(|part| part.detail.as_str())
    }

    /// Whether its first work waits for a configuration that selects it.
    pub(crate) fn awaits(&self, config: &Name) -> bool {
        self.is_unused() && self.config_stamp(config).is_none()
    }

    /// Whether it is among these names and has these labels. Without names every host is among them.
    pub(crate) fn is_selected(&self, hosts: &BTreeSet<Name>, selector: &Labels) -> bool {
        (hosts.is_empty() || hosts.contains(&self.meta.name))
            && selector.iter().all(|(key, value)| self.label(key) == Some(value.as_str()))
    }
}

impl HostConfig {
    /// The name of the operation that a configuration owns.
    pub fn operation_name(config: &Name) -> Name {
        // The name of a stored configuration leaves room for the prefix.
        Name::new(&format!("config-{config}")).unwrap_or_else(|_| config.clone())
    }

    /// Whether it is meant for a host.
    pub fn selects(&self, host: &Host) -> bool {
        host.is_selected(&self.hosts, &self.selector)
    }
}

fn grants(words: &BTreeSet<String>) -> impl Iterator<Item = Grant> {
    words.iter().filter_map(|word| word.parse().ok())
}

impl State {
    /// The configurations of a tenant, by name.
    pub fn host_configs<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (&'a Name, &'a HostConfig)> {
        self.objects_of(tenant, ObjectKind::HostConfig).filter_map(|row| match &row.spec {
            ObjectSpec::HostConfig(config) => Some((&row.meta.name, config)),
            _ => None,
        })
    }

    /// The work of a host's present run, if that configures it.
    pub fn config_order(&self, tenant: &Name, host: &Host) -> Option<ConfigOrder> {
        let at = (tenant.clone(), ObjectKind::Operation, host.present_run()?.operation.clone());
        let view = ConfigView::new(self, tenant, self.objects.get(&at)?)?;
        let version = view.version_for(host);
        let stamp = |version: &ConfigVersion| {
            fill::Stamper::new(version).stamp(self.label_sources(tenant, host), host)
        };
        Some(ConfigOrder {
            name: view.rollout.name.clone(),
            stamp: version.map(stamp).unwrap_or_default(),
            content: version.map(|version| version.content.clone()).unwrap_or_default(),
        })
    }

    /// The first configuration that a new host has to get before any work.
    pub fn awaited_config(&self, tenant: &Name, host: &Host) -> Option<Name> {
        if !host.is_unused() {
            return None;
        }
        let mut all = self.host_configs(tenant);
        let found = all.find(|(name, config)| host.awaits(name) && config.selects(host));
        found.map(|(name, _)| name.clone())
    }

    /// `None` if the host is not in service, or if the configuration neither selects it nor is on it.
    pub fn config_standing(
        &self,
        tenant: &Name,
        config: &Name,
        host: &Host,
    ) -> Option<ConfigStanding> {
        ConfigView::of_config(self, tenant, config)?.standing(host)
    }

    /// [`Self::config_standing`] for all hosts that have one. It reads the texts of the configuration only once.
    pub fn config_standings<'a>(
        &'a self,
        tenant: &'a Name,
        config: &Name,
    ) -> Vec<(&'a Host, ConfigStanding)> {
        let Some(view) = ConfigView::of_config(self, tenant, config) else { return Vec::new() };
        self.hosts_of_tenant(tenant).filter_map(|host| Some((host, view.standing(host)?))).collect()
    }

    /// The names of the configurations that select a host.
    pub(crate) fn selecting_configs(&self, tenant: &Name, host: &Host) -> BTreeSet<Name> {
        let all = self.host_configs(tenant).filter(|(_, config)| config.selects(host));
        all.map(|(name, _)| name.clone()).collect()
    }

    /// Whether a host is in contact, and gets its jobs and tasks only after a configuration.
    pub(crate) fn withholds_work(&self, tenant: &Name, name: &Name) -> bool {
        let is_held =
            |host: &Host| host.is_connected() && self.awaited_config(tenant, host).is_some();
        self.host(tenant, name).is_some_and(is_held)
            && (self.jobs_on(tenant, name).next().is_some()
                || self.tasks_on(tenant, name).next().is_some())
    }

    /// The permissions of all configurations that select a host, whether or not they have arrived. A locked host gets none.
    pub fn configured_grants(&self, tenant: &Name, host: &Host) -> BTreeSet<Grant> {
        let all = self.host_configs(tenant).map(|(_, config)| config);
        all.filter(|config| !host.is_locked() && config.selects(host))
            .flat_map(|config| grants(&config.content.allow))
            .collect()
    }

    /// The hosts of a tenant.
    pub(crate) fn hosts_of_tenant<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = &'a Host> {
        let all = self.hosts.range((tenant.clone(), Name::first())..);
        all.take_while(move |((of, _), _)| of == tenant).map(|(_, row)| row)
    }
}
