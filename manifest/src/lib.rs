//! Manifests: YAML or JSON documents in the shape that Kubernetes users know. No I/O.
//!
//! ```yaml
//! apiVersion: muster/v1
//! kind: Deployment
//! metadata: {name: shop, labels: {team: web}}
//! spec: {package: shop, version: "1.0", targets: {clusters: [north]}}
//! ```
//!
//! Reading order: `text` (files to documents), `yaml` (a document to a tree with lines), `shape` (the fields of each kind,
//! from the `.proto` files), `field` and `read` (the tree to a draft of the API, with all errors), `defaults` (those that
//! depend on an image), `export` (a resource to a manifest), `change` (a draft and the present resource to the next one, by
//! `merge` or `patch`, with its `diff`), [`deploy`] (an image to a package and a deployment). [`describe`] explains the fields
//! to people and editors. [`chart`] reads the formats of Helm, [`import`] those of Open Edge Platform, and [`catalog`] shows
//! and exports packages. [`history`] compares stored resources.

pub mod catalog;
mod change;
pub mod chart;
mod defaults;
pub mod deploy;
pub mod describe;
mod diff;
mod document;
pub mod drift;
mod export;
mod field;
pub mod history;
mod images;
pub mod import;
mod kind;
mod merge;
mod parameters;
mod patch;
mod path;
mod read;
mod recognise;
mod role_limit;
mod shape;
pub mod sops;
pub mod suggest;
pub mod text;
pub mod units;
pub mod yaml;

pub use change::{Change, Present};
pub use defaults::{ImageDefaults, fill_networks};
pub use document::{
    ComposeField, Document, Errors, NamedPath, PathRole, documents, fill_content_versions,
};
pub use export::{export, export_as_written};
pub use images::{
    ContentField, ImageField, content_fields, image_fields, pin_image, pod_image_fields,
};
pub use kind::{Kind, Target};
pub use parameters::parameters;
pub use path::field_path;
pub use read::{default_display_name, follow, on_disconnect, role};
pub use recognise::Recogniser;

#[cfg(test)]
mod tests;
