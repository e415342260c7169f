//! The metadata of npm packages, and the rules for changing it. Nothing here does I/O.

mod tarball;
#[cfg(test)]
mod tests;

pub use tarball::{Publication, TARBALL_BYTES_MAX, verify};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const NAME_BYTES_MAX: usize = 214;
const TAG_BYTES_MAX: usize = 100;
const LATEST: &str = "latest";

/// Why a request changes nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NpmError {
    /// It breaks a rule.
    #[error("{0}")]
    Invalid(String),
    /// It names something that does not exist.
    #[error("{0}")]
    Missing(String),
    /// It contradicts the stored package.
    #[error("{0}")]
    Conflict(String),
}

fn invalid<T>(message: impl Into<String>) -> Result<T, NpmError> {
    Err(NpmError::Invalid(message.into()))
}

/// Whether a text is `NAME` or `@SCOPE/NAME`. Old packages have upper-case letters.
pub fn is_name(text: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty()
            && !part.starts_with('.')
            && part.bytes().all(|c| c.is_ascii_alphanumeric() || b"-._~".contains(&c))
    };
    text.len() <= NAME_BYTES_MAX
        && match text.strip_prefix('@') {
            Some(scoped) => {
                scoped.split_once('/').is_some_and(|(scope, name)| is_part(scope) && is_part(name))
            }
            None => is_part(text) && text != "-" && !text.starts_with('_'),
        }
}

/// A package, as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Packument {
    /// Its name.
    pub name: String,
    /// Whether it is a copy from another registry.
    pub is_copy: bool,
    /// The manifest of each version.
    pub versions: BTreeMap<String, Value>,
    /// The version of each dist-tag.
    pub tags: BTreeMap<String, String>,
    /// Counts its changes.
    revision: u64,
    time: BTreeMap<String, String>,
    readme: String,
    /// Versions that are gone, and never come back.
    retired: BTreeSet<String>,
}

impl NpmError {
    /// The answer to other content for a version.
    pub fn published_before(name: &str, version: &str) -> Self {
        Self::Conflict(format!(
            "{name}@{version} was published before, and a version never changes: choose another"
        ))
    }
}

impl Packument {
    /// A published package whose metadata is lost. Its name stays the tenant's own, so no other registry can take it.
    pub fn lost(name: &str) -> Self {
        Self { revision: 1, ..Self::new(name) }
    }

    /// A package without versions.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// The file name of a version's tarball.
    fn file(&self, version: &str) -> String {
        format!("{}-{version}.tgz", self.name.rsplit('/').next().unwrap_or_default())
    }

    /// The path of a version's tarball below the address of a registry.
    pub fn tarball_path(&self, version: &str) -> String {
        format!("{}/-/{}", self.name, self.file(version))
    }

    /// The manifest of a version or dist-tag, for a client of the registry at `address`.
    pub fn manifest(&self, version_or_tag: &str, address: &str) -> Option<Value> {
        let version = self.tags.get(version_or_tag).map_or(version_or_tag, String::as_str);
        let mut manifest = self.versions.get(version)?.clone();
        let dist = manifest.get_mut("dist")?.as_object_mut()?;
        dist.insert("tarball".into(), format!("{address}/{}", self.tarball_path(version)).into());
        Some(manifest)
    }

    /// The manifest of the dist-tag `latest`; null without one.
    pub fn latest(&self) -> &Value {
        self.tags.get(LATEST).and_then(|version| self.versions.get(version)).unwrap_or(&Value::Null)
    }

    /// The time of its last change.
    pub fn modified(&self) -> &str {
        self.time.get("modified").map_or("", String::as_str)
    }

    /// The document for a client of the registry at `address`.
    pub fn document(&self, address: &str) -> Value {
        let versions: BTreeMap<_, _> =
            self.versions.keys().map(|it| (it, self.manifest(it, address))).collect();
        json!({
            "_id": self.name, "_rev": self.revision.to_string(), "name": self.name, "dist-tags": self.tags,
            "description": self.latest()["description"], "versions": versions, "time": self.time, "readme": self.readme,
        })
    }

    /// Notes a change at a time in RFC 3339.
    pub fn touch(&mut self, now: &str) {
        self.revision += 1;
        self.time.entry("created".to_owned()).or_insert_with(|| now.to_owned());
        self.time.insert("modified".to_owned(), now.to_owned());
    }

    /// Adds a version. The first one ends a copy: the versions in `served` are retired, and the others forgotten.
    ///
    /// # Errors
    /// The version exists with other content, or has existed.
    pub fn publish(
        &mut self,
        new: &Publication,
        served: impl Fn(&str) -> bool,
        now: &str,
    ) -> Result<(), NpmError> {
        if self.is_copy {
            let retired = self.versions.keys().filter(|it| served(it)).cloned().collect();
            *self = Self { retired, revision: self.revision, ..Self::new(&self.name) };
        }
        let (name, version) = (&self.name, &new.version);
        match self.versions.get(version) {
            // A client repeats its request when the answer is lost.
            Some(old) if old["dist"]["integrity"] == new.manifest["dist"]["integrity"] => {
                return Ok(());
            }
            None if !self.retired.contains(version) => {}
            _ => return Err(NpmError::published_before(name, version)),
        }
        self.versions.insert(version.clone(), new.manifest.clone());
        self.time.insert(version.clone(), now.to_owned());
        new.tags.iter().try_for_each(|tag| self.set_tag(tag, version))?;
        if self.tags.entry(LATEST.to_owned()).or_insert_with(|| version.clone()) == version {
            self.readme.clone_from(&new.readme);
        }
        Ok(())
    }

    /// Points a dist-tag to a version.
    ///
    /// # Errors
    /// The tag could be mistaken for a version, or there is no such version.
    pub fn set_tag(&mut self, tag: &str, version: &str) -> Result<(), NpmError> {
        let is_plain = tag.bytes().all(|c| c.is_ascii_alphanumeric() || b"-._".contains(&c));
        let is_range = semver::VersionReq::parse(tag.strip_prefix('v').unwrap_or(tag)).is_ok();
        if tag.is_empty() || tag.len() > TAG_BYTES_MAX || !is_plain || is_range {
            return invalid(
                "a dist-tag has up to 100 letters, digits, '-', '.' and '_', and is no version range",
            );
        }
        if !self.versions.contains_key(version) {
            return Err(NpmError::Missing(format!("{} has no version {version:.100}", self.name)));
        }
        self.tags.insert(tag.to_owned(), version.to_owned());
        Ok(())
    }

    /// Removes a dist-tag.
    ///
    /// # Errors
    /// It is `latest`, or does not exist.
    pub fn remove_tag(&mut self, tag: &str) -> Result<(), NpmError> {
        if tag == LATEST {
            return invalid("the dist-tag latest cannot be removed: point it to another version");
        }
        self.tags
            .remove(tag)
            .map(drop)
            .ok_or_else(|| NpmError::Missing(format!("{} has no dist-tag {tag:.100}", self.name)))
    }

    /// Rejects a change that a client made to an older document: it would undo what others did since.
    ///
    /// # Errors
    /// `revision` is not the present one.
    pub fn check_revision(&self, revision: &str) -> Result<(), NpmError> {
        match revision == self.revision.to_string() {
            true => Ok(()),
            false => Err(NpmError::Conflict(format!(
                "{} has changed meanwhile: repeat the command",
                self.name
            ))),
        }
    }

    /// Takes the deprecations from a document that a client sends back. It cannot change anything else of a version.
    ///
    /// # Errors
    /// It has no versions, or one that was never published.
    pub fn deprecate(&mut self, sent: &Value) -> Result<(), NpmError> {
        for (version, manifest) in sent_versions(sent)? {
            let Some(Value::Object(own)) = self.versions.get_mut(version) else {
                return invalid(format!("version {version:.100} has no tarball: use npm publish"));
            };
            match manifest["deprecated"].as_str().filter(|text| !text.is_empty()) {
                Some(text) => own.insert("deprecated".to_owned(), format!("{text:.4096}").into()),
                None => own.remove("deprecated"),
            };
        }
        Ok(())
    }

    /// Removes all versions but those in a document that a client sends back.
    ///
    /// # Errors
    /// The document is not about versions.
    pub fn unpublish(&mut self, sent: &Value) -> Result<(), NpmError> {
        let kept = sent_versions(sent)?;
        for (version, _) in self.versions.extract_if(.., |version, _| !kept.contains_key(version)) {
            self.time.remove(&version);
            self.retired.insert(version);
        }
        self.tags.retain(|_, version| self.versions.contains_key(version));
        let parsed = self.versions.keys().filter_map(|it| semver::Version::parse(it).ok());
        if let Some(highest) = parsed.max_by_key(|it| (it.pre.is_empty(), it.clone())) {
            self.tags.entry(LATEST.to_owned()).or_insert(highest.to_string());
        }
        Ok(())
    }

    /// Reads the document of another registry, without the large fields of versions that no install needs.
    pub fn read_foreign(bytes: &[u8]) -> Option<Value> {
        const UNUSED: [&str; 7] = [
            "readme",
            "devDependencies",
            "maintainers",
            "contributors",
            "exports",
            "_npmOperationalInternal",
            "_npmUser",
        ];
        let mut document: Value = serde_json::from_slice(bytes).ok()?;
        let versions = document.get_mut("versions").and_then(Value::as_object_mut);
        for manifest in
            versions.into_iter().flat_map(|all| all.values_mut()).filter_map(Value::as_object_mut)
        {
            manifest.retain(|key, _| !UNUSED.contains(&key.as_str()));
        }
        Some(document)
    }

    /// Takes the document of another registry. Versions in `served` stay as they are, even if it changed or lost them.
    ///
    /// # Errors
    /// It is not the document of this package.
    pub fn copy(&mut self, other: &Value, served: impl Fn(&str) -> bool) -> Result<(), NpmError> {
        let (true, Ok(versions)) = (other["name"] == self.name, sent_versions(other)) else {
            return invalid(format!("its answer is not the package {}", self.name));
        };
        self.versions.retain(|version, _| served(version));
        for (version, manifest) in versions.iter().filter(|(_, it)| it["dist"].is_object()) {
            let Value::Object(own) =
                self.versions.entry(version.clone()).or_insert_with(|| manifest.clone())
            else {
                continue;
            };
            own.remove("deprecated");
            own.extend(
                manifest.get("deprecated").map(|text| ("deprecated".to_owned(), text.clone())),
            );
        }
        let texts = |field: &str| {
            let all = other[field].as_object().into_iter().flatten();
            all.filter_map(|(key, text)| Some((key.clone(), text.as_str()?.to_owned())))
        };
        self.tags =
            texts("dist-tags").filter(|(_, version)| self.versions.contains_key(version)).collect();
        self.time.extend(texts("time").filter(|(key, _)| key != "modified"));
        (self.is_copy, self.readme) =
            (true, other["readme"].as_str().unwrap_or_default().to_owned());
        Ok(())
    }
}

fn sent_versions(sent: &Value) -> Result<&serde_json::Map<String, Value>, NpmError> {
    sent["versions"].as_object().map_or_else(
        || invalid("this registry has no owners or stars: roles say who may publish"),
        Ok,
    )
}
