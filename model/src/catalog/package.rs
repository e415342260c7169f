//! Packages: immutable, versioned sets of applications.

use crate::{
    Added, Blob, CatalogEntry, Digest, DriverKind, Meta, Name, Process, Resources, ServiceSpec,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A version text: 1 to 40 characters of `[a-zA-Z0-9.+-]`, starting with a letter or digit.
pub type Version = String;

/// The value of an environment variable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Value {
    /// The text itself.
    Literal(String),
    /// A key of a secret, resolved on the host.
    SecretRef {
        /// Name of the secret.
        name: Name,
        /// Key within it.
        key: String,
        /// Whether the variable names a file in memory with the value, instead of holding it.
        file: Added<615, bool>,
        /// The path of that file in a container; empty: `/run/secrets/` and the variable's name.
        #[serde(default)]
        path: Added<1004, String>,
    },
    /// A setting of a database on the job's cluster. Control replaces it before a host gets the job.
    DatabaseRef {
        /// Name of the database.
        #[serde(serialize_with = "crate::common::added::added_value::<12, _, _>")]
        name: Name,
        /// The setting.
        field: crate::DatabaseField,
    },
    /// Texts and values of secrets in a row, or one value of a secret whose name has placeholders.
    Joined(
        #[serde(serialize_with = "crate::common::added::added_value::<16, _, _>")] Vec<ValuePart>,
    ),
}

/// A part of a [`Value::Joined`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ValuePart {
    /// A text, which may have placeholders.
    Text(String),
    /// A key of a secret, resolved on the host.
    Secret {
        /// Name of the secret.
        name: Name,
        /// Key within it.
        key: String,
    },
    /// A key of the cluster's own secret. Control replaces it before a host gets the job.
    SiteSecret {
        /// Name of the secret, with placeholders.
        pattern: String,
        /// Key within it.
        key: String,
    },
}

impl Value {
    /// Its parts, if it is joined.
    pub fn parts(&self) -> &[ValuePart] {
        if let Self::Joined(parts) = self { parts } else { &[] }
    }

    /// Its texts in which placeholders are filled.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        let whole = if let Self::Literal(text) = self { Some(text.as_str()) } else { None };
        whole.into_iter().chain(self.parts().iter().filter_map(ValuePart::text))
    }

    /// Whether its host has to join it.
    pub(crate) fn joins_secrets(&self) -> bool {
        self.parts().len() > 1 && self.parts().iter().any(|part| part.text().is_none())
    }
}

impl ValuePart {
    pub(crate) fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// Its bytes, and at least a few, so that the limit of an environment bounds the number of parts.
    pub(crate) fn size(&self) -> usize {
        16 + match self {
            Self::Text(text) => text.len(),
            Self::Secret { name, key } => name.as_str().len() + key.len(),
            Self::SiteSecret { pattern, key } => pattern.len() + key.len(),
        }
    }

    pub(crate) fn is_valid(&self) -> bool {
        use crate::decide::check::label_word;
        match self {
            Self::Text(text) => !text.contains('\0'),
            Self::Secret { key, .. } => label_word(key),
            Self::SiteSecret { pattern, key } => crate::is_name_pattern(pattern) && label_word(key),
        }
    }
}

/// Policy for a running copy when its host loses contact.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum OnDisconnect {
    /// Keeps running and is not replaced until an operator declares the host lost.
    #[default]
    KeepRunning,
    /// Stops at the end of the lease, then runs on another host of its cluster: exactly one copy.
    Stop,
    /// Keeps running and is replaced after [`REPLACE_GRACE_MS`](crate::limits::REPLACE_GRACE_MS):
    /// at least one copy.
    Replace,
}

impl OnDisconnect {
    /// The policy's word in every interface.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::KeepRunning => "keep_running",
            Self::Stop => "stop",
            Self::Replace => "replace",
        }
    }
}

/// One application of a package.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Application {
    /// Name within the package.
    pub name: Name,
    /// Version of the application.
    pub version: Version,
    /// Runtime it needs.
    pub driver: DriverKind,
    /// Number of partitions, 1 to 65,535; frozen per (tenant, deployment, cluster, application).
    pub num_partitions: u32,
    /// Images by role; `main` is the one that runs.
    pub artifacts: BTreeMap<Name, Digest>,
    /// Limits of each partition.
    pub limits: Resources,
    /// Policy for lost contact.
    pub on_disconnect: OnDisconnect,
    /// Time to stop gracefully before it is killed, in ms. At most 10,000 for `stop` jobs.
    pub stop_grace_ms: u64,
    /// Environment of every partition.
    pub env: BTreeMap<String, Value>,
    /// Zones it may run in; empty means any.
    pub zones: Vec<Name>,
    /// Ports, health probes and copies.
    pub serving: Added<609, ServiceSpec>,
    /// How the program is started.
    pub process: Added<702, Process>,
}

/// A version of a package. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Package {
    /// The envelope; the name is shared by all versions.
    pub meta: Meta,
    /// The version.
    pub version: Version,
    /// Its applications, at most 100, names unique.
    pub applications: Vec<Application>,
    /// Its profiles and its description.
    pub catalog: Added<1101, Box<CatalogEntry>>,
    /// Whether it goes by itself.
    pub expiry: Added<1730, crate::Expiry>,
}

impl Package {
    /// All stored content that it needs: images, values of charts, and its icon.
    pub fn digests(&self) -> BTreeSet<Digest> {
        let images = self
            .applications
            .iter()
            .flat_map(|application| application.artifacts.values().copied());
        images.chain(self.catalog.digests()).collect()
    }
}

/// An image that a majority of control nodes has stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Image {
    /// The envelope; the name is the application's.
    pub meta: Meta,
    /// Identity of the bytes.
    pub digest: Digest,
    /// Number of bytes.
    pub size_bytes: u64,
    /// Defaults from its `application.json`.
    pub application: Application,
    /// The parts of a container image.
    pub parts: Added<701, ImageParts>,
    /// Whether it goes with the last generated version that has it. Those of earlier releases do not.
    pub may_expire: Added<1731, bool>,
}

/// The parts of a container image beside its manifest or index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImageParts {
    /// Manifests, configurations and layers.
    pub blobs: Vec<Blob>,
    /// The architectures that it is built for, in the words of [`Facts::arch`](crate::Facts); empty means any.
    pub architectures: Vec<String>,
    /// The paths that it declares with `VOLUME`; `None` if an earlier release registered it.
    pub volumes: Added<1010, Option<BTreeSet<String>>>,
    /// Where it was copied from, if that registry has it for further architectures.
    pub origin: Added<1011, Option<ImageOrigin>>,
    /// The programs of the host that run its modules, such as `java`.
    pub interpreters: Added<1303, BTreeSet<String>>,
    /// The placeholders for labels in the stored values of a chart.
    pub placeholders: Added<1578, BTreeSet<String>>,
    /// The containers among the modules of an application image. Each has an image of its own.
    #[serde(default)]
    pub containers: Added<1559, Option<Box<crate::ImageContainers>>>,
    /// The repositories under which a container image was resolved, each with its registry or tenant.
    #[serde(default)]
    pub names: Added<1767, BTreeSet<String>>,
    /// The [keys](crate::SignatureRule::key_ids) whose signatures a control node has verified.
    #[serde(default)]
    pub signers: Added<1768, BTreeSet<String>>,
    /// The tenants for which an admin has chosen it as a program of agents. A copy in another tenant gains nothing.
    #[serde(default)]
    pub chosen_in: Added<1879, BTreeSet<Name>>,
}

/// An image in another registry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImageOrigin {
    /// `REGISTRY/REPOSITORY`.
    pub repository: String,
    /// All architectures that it has there.
    pub architectures: BTreeSet<String>,
}

impl ImageParts {
    /// Adds the parts that an earlier registration named.
    pub(crate) fn join(&mut self, earlier: &Self) {
        self.blobs.extend(&earlier.blobs);
        self.blobs.sort_unstable();
        self.blobs.dedup();
        self.architectures.extend(earlier.architectures.iter().cloned());
        self.architectures.sort_unstable();
        self.architectures.dedup();
        self.placeholders.extend(earlier.placeholders.iter().cloned());
        self.names.extend(earlier.names.iter().cloned());
        self.signers.extend(earlier.signers.iter().cloned());
        self.chosen_in.extend(earlier.chosen_in.iter().cloned());
        if self.origin.is_none() {
            self.origin.clone_from(&earlier.origin);
        }
        // Stored packages have the defaults of the first registration.
        if earlier.containers.is_some() {
            self.containers.clone_from(&earlier.containers);
        }
        if let Some(earlier) = &*earlier.volumes {
            self.volumes.get_or_insert_default().extend(earlier.iter().cloned());
        }
    }
}

impl Image {
    /// All bytes that it needs.
    pub fn blobs(&self) -> impl Iterator<Item = Blob> {
        let own = Blob { digest: self.digest, size_bytes: self.size_bytes };
        std::iter::once(own).chain(self.parts.blobs.iter().copied())
    }
}
