//! Resources of simple kinds: a user sets their fields; a status, if any, is computed when they are read.
//!
//! All simple kinds share one table, two commands and two events.
//!
//! A new kind needs its fields and rules in `object/KIND.rs`, a line in this file, a message in `ObjectSpec`
//! (`resources.proto`), a conversion in `api/src/convert/object.rs`, columns in `cli/src/simple_kind.rs`, and a golden
//! script. Storage, watches, access, manifests, `get` and `delete` follow from those.

mod git_source;
mod log_sink;
mod notifier;
mod policy;
mod product;
pub(crate) mod references;
mod registry;
mod secret;

pub use git_source::{GitServer, GitSource};
pub use log_sink::{LogSink, LogSinkServer, LogSinkStreams, LogSinkType};
pub use notifier::{AlertHealth, CONTROL_KEY, Notifier, NotifierType, is_control_key};
pub use policy::{Certifiers, PRODUCTION, Policy, PolicyMode};
pub use product::{Gate, Product, Stage, Subscription, Validator, ValidatorState};
pub use registry::{Registry, RegistryType};
pub use secret::{PreviousValue, SealedValue, Secret, SecretUsers, named_secrets};

use crate::{
    Added, BackupPolicy, Calendars, Database, HostConfig, Meta, Operation, Region, Rejection,
    Route, Silence, Site, Task, TaskControl, Window,
};
use serde::{Deserialize, Serialize};

// A last word in a line says that the rules of the kind depend on the feature level.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident: $word:literal, $plural:literal $(, $checked_at:ident)?;)*) => {
        /// A simple kind. Appended only.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum ObjectKind { $($(#[$doc])* $kind,)* }

        /// The fields that a user sets, by kind. Appended only.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum ObjectSpec { $($(#[$doc])* $kind($kind),)* }

        impl ObjectKind {
            /// All simple kinds.
            pub const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// The word for one, such as `registry`.
            pub fn word(self) -> &'static str {
                match self { $(Self::$kind => $word,)* }
            }

            /// The word for several, which resource names have too: `tenants/acme/registries/main`.
            pub fn plural(self) -> &'static str {
                match self { $(Self::$kind => $plural,)* }
            }

            /// The kind that has this [`plural`](Self::plural).
            pub fn of_plural(plural: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|kind| kind.plural() == plural)
            }
        }

        impl ObjectSpec {
            /// The kind that has these fields.
            pub fn kind(&self) -> ObjectKind {
                match self { $(Self::$kind(_) => ObjectKind::$kind,)* }
            }

            /// Rejects fields that break their rules.
            pub(crate) fn check(&self, level: u32) -> Result<(), Rejection> {
                match self {
                    $(Self::$kind(fields) => {
                        $(let $checked_at = level;)?
                        fields.check($($checked_at)?)
                    })*
                }
            }
        }
    };
}

kinds! {
    /// The address of a registry of images or charts.
    Registry: "registry", "registries";
    /// Values that only the hosts of their jobs read.
    Secret: "secret", "secrets";
    /// A product, whose versions are validated and certified.
    Product: "product", "products";
    /// A subscription to another tenant's product.
    Subscription: "subscription", "subscriptions";
    /// A CI that tests versions of products.
    Validator: "validator", "validators";
    /// The rules for production clusters.
    Policy: "policy", "policies";
    /// A program that runs to its end, once or by a schedule.
    Task: "task", "tasks", level;
    /// A schema with its roles in a PostgreSQL server.
    Database: "database", "databases";
    /// A host name and path prefix that lead to a port of an application.
    Route: "route", "routes";
    /// A group of sites and other regions.
    Region: "region", "regions";
    /// A place with hosts.
    Site: "site", "sites";
    /// Times in which updates may begin, or must not.
    Window: "window", "windows";
    /// Work on the machines of hosts, such as a reboot.
    Operation: "operation", "operations";
    /// A receiver of alerts.
    Notifier: "notifier", "notifiers";
    /// Cases that notifiers do not announce for a time.
    Silence: "silence", "silences";
    /// A server to which agents send the output of their jobs.
    LogSink: "logsink", "logsinks";
    /// A folder of a Git repository that the tenant follows.
    GitSource: "gitsource", "gitsources", level;
    /// The deployments whose data is backed up, when, and where to.
    BackupPolicy: "backuppolicy", "backuppolicies";
    /// Permissions, agent settings and files for hosts.
    HostConfig: "hostconfig", "hostconfigs";
}

impl ObjectKind {
    /// The name of its field in a spec, in the API and in JSON.
    pub fn field(self) -> &'static str {
        match self {
            Self::LogSink => "log_sink",
            Self::GitSource => "git_source",
            Self::BackupPolicy => "backup_policy",
            Self::HostConfig => "host_config",
            _ => self.word(),
        }
    }

    /// Whether resources of this kind decide which versions reach production.
    pub fn is_of_releases(self) -> bool {
        matches!(self, Self::Product | Self::Subscription | Self::Validator | Self::Policy)
    }
}

impl ObjectSpec {
    /// Whether other fields mean the same: a secret may be encrypted anew.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Secret(secret), Self::Secret(other)) => secret.is_like(other),
            _ => self == other,
        }
    }

    /// The stored schedule of a task or window.
    pub fn cron(&self) -> Option<&str> {
        match self {
            Self::Task(task) => task.schedule.as_ref().map(|schedule| schedule.cron.as_str()),
            Self::Window(Window { times: crate::WindowTimes::Repeated { cron, .. }, .. }) => {
                Some(cron.as_str())
            }
            _ => None,
        }
    }
}

/// A resource of a simple kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Object {
    /// The envelope.
    pub meta: Meta,
    /// The fields that the user set.
    pub spec: ObjectSpec,
    /// The values that a secret had before, while clusters run specs from that time.
    pub previous: Added<1009, Vec<PreviousValue>>,
    /// Requests of operators to a task or database.
    pub control: Added<1201, TaskControl>,
    /// The next times of a window.
    pub calendars: Added<1304, Calendars>,
}
