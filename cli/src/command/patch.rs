//! Changes some fields of a resource. The control node merges the patch with the present resource.

use crate::{
    command::{Session, apply, wait::WaitFlag},
    failure::Failure,
    resource_kind::ResourceKind,
};
use api::v1::{self, ApplyMode};
use serde_json::{Value, json};

/// The fields to change of one resource.
pub(super) struct Patch {
    kind: ResourceKind,
    name: String,
    manifest: Value,
    now: bool,
    wait: WaitFlag,
}

impl Patch {
    pub(super) fn new(kind: ResourceKind, name: &str) -> Self {
        let kind_name = kind.manifest_kind().map(manifest::Kind::name);
        let manifest =
            json!({ "apiVersion": "muster/v1", "kind": kind_name, "metadata": { "name": name } });
        Self { kind, name: name.to_owned(), manifest, now: false, wait: WaitFlag::default() }
    }

    /// Says whether the restarts that it causes ignore maintenance windows and freezes.
    pub(super) fn now(self, now: bool) -> Self {
        Self { now, ..self }
    }

    /// Says how long to wait for the rollouts that it causes.
    pub(super) fn wait(self, wait: WaitFlag) -> Self {
        Self { wait, ..self }
    }

    /// Sets a field of `spec`, if there is a value.
    pub(super) fn set(mut self, field: &str, value: Option<impl Into<Value>>) -> Self {
        if let Some(value) = value {
            self.manifest["spec"][field] = value.into();
        }
        self
    }

    /// Sets labels, and removes those whose value is null.
    pub(super) fn labels<V: Clone + Into<Value>>(mut self, labels: &[(String, V)]) -> Self {
        for (key, value) in labels {
            self.manifest["metadata"]["labels"][key] = value.clone().into();
        }
        self
    }

    /// Sets an annotation, if there is a value; null removes it.
    pub(super) fn annotation(mut self, key: &str, value: Option<impl Into<Value>>) -> Self {
        if let Some(value) = value {
            self.manifest["metadata"]["annotations"][key] = value.into();
        }
        self
    }

    /// Removes the fields of `--unset`: those of `spec` in `known`, and `label.KEY`.
    pub(super) fn unset(mut self, fields: &[String], known: &[&str]) -> Result<Self, Failure> {
        for field in fields {
            self = match field.strip_prefix("label.") {
                Some(key) => self.labels(&[(key.to_owned(), Value::Null)]),
                None if known.contains(&field.as_str()) => self.set(field, Some(Value::Null)),
                None => {
                    let message = format!("--unset {field} is not a field that can be removed");
                    let remedy = format!("write {} or label.KEY", known.join(", "));
                    return Err(Failure::usage(message, &remedy).at("unset"));
                }
            };
        }
        Ok(self)
    }

    /// Changes the resource, which must exist.
    pub(super) async fn update(self, session: &Session) -> Result<(), Failure> {
        self.revision_of_update(session).await.map(drop)
    }

    /// The same, for a caller that waits for this change.
    pub(super) async fn revision_of_update(self, session: &Session) -> Result<u64, Failure> {
        match self.send(session, ApplyMode::Patch).await {
            Err(failure) if failure.field == "metadata.name" => Err(self
                .kind
                .with_suggestion(&session.client, &self.name, failure.at("resource"))
                .await),
            done => done,
        }
    }

    /// Changes the resource, or creates it.
    pub(super) async fn create_or_update(self, session: &Session) -> Result<(), Failure> {
        self.send(session, ApplyMode::PatchOrCreate).await.map(drop)
    }

    async fn send(&self, session: &Session, mode: ApplyMode) -> Result<u64, Failure> {
        let tenant =
            if self.kind.has_tenant() { session.client.tenant().await? } else { String::new() };
        let resource = api::resource::parse("resource", &self.kind.resource(&tenant, &self.name)?);
        resource.map_err(|rejection| Failure::from_status(&api::status::rejected(&rejection)))?;
        let files = vec![v1::ManifestFile { name: String::new(), text: self.manifest.to_string() }];
        let request = v1::ApplyManifestsRequest {
            tenant,
            files,
            mode: mode.into(),
            now: self.now,
            ..Default::default()
        };
        let response =
            apply::send_manifests(session, request).await.map_err(Failure::without_location)?;
        apply::print(session, &response)?;
        self.wait.for_change(session, &response).await.map(|()| response.revision)
    }
}
