//! Puts the settings of the host's configurations below the local ones. Lists are united.

use super::settings::AgentSettings;
use agent::{AgentConfig, machine::ManagedSettings};
use anyhow::{Context, Result};
use model::Grant;
use node::config::{AGENT_ENV_PREFIX, ConfigError, load, to_toml};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};
use toml::{Table, Value};

/// Names of problems of the host.
const REFUSED: &str = "a setting of its configuration is ignored";
const OVERRIDDEN: &str = "a local setting overrides its configuration";

/// The sources of the local settings.
pub(super) struct LocalSources {
    pub(super) file: Option<PathBuf>,
    pub(super) env: Vec<(String, String)>,
    pub(super) flags: Vec<(String, String)>,
}

#[derive(Default)]
pub(super) struct Layered {
    pub(super) settings: AgentSettings,
    /// The reasons why managed settings were left out. They have no values, which may be secret.
    refused: Vec<String>,
    /// The keys of the managed settings that lose to other local values.
    overridden: Vec<String>,
}

impl LocalSources {
    /// Loads the local settings, and then these.
    pub(super) fn load(&self, added: &[(String, String)]) -> Result<AgentSettings, ConfigError> {
        let flags = self.flags.iter().chain(added).cloned();
        AgentSettings::load(self.file.as_deref(), self.env.clone(), flags)
    }

    /// Loads the local settings. A start becomes the upgraded program if only that one accepts them.
    pub(super) fn load_or_switch(
        &self,
        data: &Path,
        is_start: bool,
    ) -> Result<AgentSettings, ConfigError> {
        self.load(&[]).inspect_err(|_| {
            if is_start && agent::machine::upgrade_reads_settings(data) {
                agent::machine::switch_program(data, &agent::MachineConfig::default().boot_id_file);
            }
        })
    }

    /// Fails only because of the local settings.
    pub(super) fn layered(&self, managed: &ManagedSettings) -> Result<Layered, ConfigError> {
        let mut layered = Layered { settings: self.load(&[])?, ..Layered::default() };
        if !layered.settings.is_managed() {
            return Ok(layered);
        }
        let mut added = self.additions(managed, &mut layered)?;
        while !added.is_empty() {
            let (key, reason) = match self.load(&added) {
                Ok(settings) => return Ok(Layered { settings, ..layered }),
                Err(ConfigError::Refused { setting, reason }) => (setting, reason),
                Err(ConfigError::Malformed { place, .. }) => {
                    let reason = "it is unknown, or its value has the wrong form";
                    (place.trim_start_matches("flag ").to_owned(), reason.to_owned())
                }
                Err(error) => return Err(error),
            };
            layered.refused.push(format!("setting {key} is invalid: {reason}"));
            // A rule about several settings may name one that is not managed.
            let section = key.split('.').next().unwrap_or_default();
            let found = added.iter().position(|(name, _)| *name == key);
            let found =
                found.or_else(|| added.iter().position(|(name, _)| name.starts_with(section)));
            added.remove(found.unwrap_or(0));
        }
        Ok(layered)
    }

    /// The flags that have the effect of the managed settings.
    fn additions(
        &self,
        managed: &ManagedSettings,
        layered: &mut Layered,
    ) -> Result<Vec<(String, String)>, ConfigError> {
        let (env, flags) = (self.env.clone(), self.flags.clone());
        let mut local = Value::Table(load(AGENT_ENV_PREFIX, self.file.as_deref(), env, flags)?);
        let mut grants = BTreeSet::new();
        for word in &managed.allow {
            match word.parse::<Grant>() {
                Ok(grant) => _ = grants.insert(grant),
                Err(reason) => layered.refused.push(format!("{word} is invalid: {reason}")),
            }
        }
        let allowed = Grant::settings(&grants).into_iter();
        let allowed = allowed.map(|(key, text)| (format!("{}.{key}", Grant::section(key)), text));
        let mut added = Vec::new();
        for (key, text) in allowed.chain(managed.settings.clone()) {
            let parsed = format!("value = {text}").parse::<Table>().ok();
            let value = parsed.and_then(|mut table| table.remove("value"));
            match (find(&mut local, &key), value) {
                (None, _) => added.push((key, text)),
                (Some(Value::Array(items)), Some(Value::Array(mut more))) => {
                    more.retain(|item| !items.contains(item));
                    items.append(&mut more);
                    added.push((key, Value::Array(items.clone()).to_string()));
                }
                (Some(present), value) => {
                    if present.as_str() != Some(text.as_str()) && Some(&*present) != value.as_ref()
                    {
                        layered.overridden.push(key);
                    }
                }
            }
        }
        Ok(added)
    }

    /// The settings in effect as TOML, without the managed values that may have secrets.
    pub(super) fn printed(&self, local: &AgentSettings, data: &Path) -> Result<String> {
        if !local.is_managed() {
            return Ok(to_toml(local));
        }
        let managed = agent::machine::managed_settings(data);
        let (env, flags) = (self.env.clone(), self.flags.clone());
        let settings = AgentSettings::load_managed(self.file.as_deref(), env, flags, &managed)?;
        Ok(masked(to_toml(&settings), &managed.hidden))
    }

    /// Completes the local configuration of an agent that is about to run. It may start the program again.
    pub(super) fn complete(self, mut config: AgentConfig) -> Result<AgentConfig> {
        agent::machine::recover_config(&config.data, &config.machine);
        if config.machine.managed {
            let managed = agent::machine::managed_settings(&config.data);
            let Layered { settings, refused, overridden } = self.layered(&managed)?;
            for grant in managed.newly_allowed.iter().flat_map(|word| word.parse::<Grant>()) {
                drop(super::allow::provide(&grant));
            }
            config = settings.into_config(config.data, config.servers);
            for (name, details) in [(REFUSED, &refused), (OVERRIDDEN, &overridden)] {
                if !details.is_empty() {
                    config.managed.problems.insert(name, details.join(", "));
                }
            }
            // A setting that is ignored already must not block the other configurations.
            config.managed.check = Some(Arc::new(move |next: &ManagedSettings| {
                let layered = self.layered(next).map_err(|error| error.to_string())?;
                layered.refused.into_iter().find(|why| !refused.contains(why)).map_or(Ok(()), Err)
            }));
        }
        agent::machine::adopt_proxy(&config.network).context("start again with network.proxy")?;
        Ok(config)
    }
}

fn find<'a>(all: &'a mut Value, key: &str) -> Option<&'a mut Value> {
    key.split('.').try_fold(all, |table, part| table.get_mut(part))
}

fn masked(printed: String, hidden: &BTreeSet<String>) -> String {
    if hidden.is_empty() {
        return printed;
    }
    let mut all = Value::Table(printed.parse().unwrap_or_default());
    for key in hidden {
        if let Some(value @ (Value::String(_) | Value::Array(_))) = find(&mut all, key) {
            *value = Value::String("(hidden)".to_owned());
        }
    }
    to_toml(&all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layered(local: &[(&str, &str)], settings: &[(&str, &str)]) -> Layered {
        let pairs = |list: &[(&str, &str)]| -> Vec<(String, String)> {
            list.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let managed = ManagedSettings {
            allow: ["groups=44", "groups=20", "root"].map(str::to_owned).into(),
            settings: pairs(settings).into_iter().collect(),
            ..ManagedSettings::default()
        };
        LocalSources { file: None, env: Vec::new(), flags: pairs(local) }.layered(&managed).unwrap()
    }

    const CONSENT: (&str, &str) = ("host.managed", "true");

    #[test]
    fn local_values_win_and_lists_are_united() {
        let local = [CONSENT, ("containers.groups", "['44']"), ("work.steps_max", "8")];
        let managed = [("work.steps_max", "3"), ("work.fetches_max", "5")];
        let Layered { settings, refused, overridden } = layered(&local, &managed);
        let config = settings.into_config(PathBuf::new(), Vec::new());
        assert_eq!((config.work.steps_max, config.work.fetches_max), (8, 5));
        assert!(config.executables.allow_root && config.containers.groups.len() == 2);
        assert_eq!((refused.len(), overridden.concat().as_str()), (0, "work.steps_max"));
    }

    #[test]
    fn locked_host_ignores_managed_settings() {
        let locked = layered(&[], &[("work.steps_max", "3")]).settings;
        assert_eq!(to_toml(&locked), to_toml(&AgentSettings::default()));
    }

    #[test]
    fn wrong_setting_is_left_out_and_named_without_its_value() {
        for key in ["work.steps_max", "work.unknown", "network.proxy"] {
            let Layered { settings, refused, .. } =
                layered(&[CONSENT], &[(key, "hush"), ("work.fetches_max", "5")]);
            assert!(refused.concat().contains(key) && !refused.concat().contains("hush"));
            assert_eq!(settings.into_config(PathBuf::new(), Vec::new()).work.fetches_max, 5);
        }
    }

    #[test]
    fn printed_settings_have_no_secret() {
        let settings = layered(&[CONSENT], &[("network.proxy", "http://ann:hush@proxy")]).settings;
        assert!(to_toml(&settings).contains("hush"));
        let printed = masked(to_toml(&settings), &["network.proxy".to_owned()].into());
        assert!(printed.contains("proxy = \"(hidden)\"") && !printed.contains("hush"), "{printed}");
    }
}
