//! The manifests of a translated project, and the way back from their fields to its lines.

use super::{Bindings, FILE_MAX_BYTES, Place, Shipped, Translation, relative, report::DIFFERS};
use crate::{Document, sops::has_cipher_text};
use api::v1;
use serde_json::{Value, json};
use std::fmt;

impl fmt::Debug for Translation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Translation").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Translation {
    /// The manifest of the package.
    pub fn package(&self, bindings: Bindings<'_>) -> Value {
        let application = |(manifest, _): &(Value, _)| {
            let mut manifest = manifest.clone();
            let name = manifest["name"].clone();
            for secret in self.secrets.iter().filter(|secret| name == secret.application) {
                let (name, key) = (bindings.secret)(secret);
                let value = &mut manifest["env"][&secret.variable];
                let reference = match secret.part {
                    Some(position) => &mut value["join"]["parts"][position]["secret"],
                    None => &mut value["secret"],
                };
                (reference["name"], reference["key"]) = (name.into(), key.into());
            }
            for volume in
                manifest.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten()
            {
                let path = volume.get("content").and_then(Value::as_str);
                if let Some(shipped) =
                    self.shipped.iter().find(|shipped| Some(shipped.path.as_str()) == path)
                {
                    volume["content"] = (bindings.content)(shipped).into();
                }
            }
            manifest
        };
        let applications: Vec<Value> = self.applications.iter().map(application).collect();
        self.manifest(
            "Package",
            &json!({ "version": bindings.version, "applications": applications }),
        )
    }

    /// The manifest of the deployment, to which the caller adds `spec.targets`.
    pub fn deployment(&self, version: &str) -> Value {
        self.manifest("Deployment", &json!({ "package": self.name, "version": version }))
    }

    fn manifest(&self, kind: &str, spec: &Value) -> Value {
        json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": self.name }, "spec": spec })
    }

    /// The origins of the package's fields, by the beginning of their paths. Of those that match, the last counts.
    fn origins(&self) -> Vec<(String, &Place)> {
        let mut all = vec![(String::new(), &self.place)];
        for (position, (_, origins)) in self.applications.iter().enumerate() {
            all.extend(
                origins
                    .iter()
                    .map(|(field, place)| (format!("spec.applications[{position}]{field}"), place)),
            );
        }
        all.sort_by_key(|(field, _)| field.len());
        all
    }

    /// One of the two manifests as a document. Its errors, and [`Document::locate`], name lines of the Compose files.
    pub fn document(&self, manifest: &Value) -> Document {
        let origins = self.origins().into_iter().map(|(field, place)| (field, place.origin()));
        Document::generated(&self.place.file, manifest, origins.collect())
    }

    /// The origin of a field of the package's manifest, such as `spec.applications[2].ports`.
    pub fn locate(&self, field: &str) -> Place {
        let found = self.origins().into_iter().rfind(|(prefix, _)| field.starts_with(prefix));
        found.map_or(&self.place, |(_, place)| place).clone()
    }
}

impl Shipped {
    /// Empties a file of its archive if hosts fill it. Returns the warning about one that SOPS has encrypted.
    pub fn prepare(&self, inner: &str, content: &mut Vec<u8>) -> Option<v1::Warning> {
        if self.secret_files.contains(inner) {
            content.clear();
        }
        (content.len() <= FILE_MAX_BYTES && has_cipher_text(content)).then(|| {
            let message = format!(
                "{} is shipped as SOPS has encrypted it; only the files of `secrets` and of variables are decrypted",
                relative::shown(&self.path_of(inner))
            );
            self.place.warning(DIFFERS, &message)
        })
    }
}
