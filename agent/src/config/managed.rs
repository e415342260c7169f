//! The settings that the control plane gives a host, between the defaults and the local ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// The permissions and settings of all configurations of a host.
#[derive(Clone, Default)]
pub struct ManagedSettings {
    /// Permissions, as `muster agent allow` takes them.
    pub allow: Vec<String>,
    /// Those of them that the configuration on trial has added.
    pub newly_allowed: Vec<String>,
    /// Keys and values, as `--set` takes them.
    pub settings: BTreeMap<String, String>,
    /// The keys whose values may have a secret.
    pub hidden: BTreeSet<String>,
}

impl fmt::Debug for ManagedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManagedSettings").field("allow", &self.allow).finish_non_exhaustive()
    }
}

/// Says why the next start would refuse these settings. The text has no value of a setting.
pub type SettingsCheck = Arc<dyn Fn(&ManagedSettings) -> Result<(), String> + Send + Sync>;

/// The knowledge of the program that has loaded the settings.
#[derive(Clone, Default)]
pub struct ManagedLayer {
    /// Without one, all settings pass.
    pub check: Option<SettingsCheck>,
    /// Problems with the present managed settings, each with its detail.
    pub problems: BTreeMap<&'static str, String>,
}

impl fmt::Debug for ManagedLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManagedLayer").field("problems", &self.problems).finish_non_exhaustive()
    }
}
