//! An `Application`: a chart with its profiles.

use super::{Reader, either, package_kind, registry::chart_name, values};
use crate::{document::Origin, field::Field, read};
use serde_json::{Value, json};
use std::cell::Cell;

pub(super) struct Application {
    pub(super) origin: Origin,
    /// Its fields in a manifest, without `image`.
    pub(super) manifest: Value,
    pub(super) description: String,
    pub(super) kind: Option<(&'static str, Origin)>,
    /// Registry, name and version of its chart.
    pub(super) chart: [String; 3],
    /// The places of its registry and of its chart's name.
    pub(super) chart_origins: [Origin; 2],
    /// Its profiles, the default first.
    pub(super) profiles: Vec<Profile>,
    /// Whether a package names it.
    pub(super) is_used: Cell<bool>,
}

/// A profile of an application, in the parts of a manifest.
pub(super) struct Profile {
    pub(super) name: String,
    pub(super) origin: Origin,
    pub(super) description: String,
    pub(super) values: Vec<Value>,
    pub(super) parameters: Vec<(Value, Origin)>,
    pub(super) requires: Vec<(Value, Origin)>,
}

impl Profile {
    /// The bytes that a copy of it takes, roughly.
    pub(super) fn size(&self) -> usize {
        let listed = self.parameters.iter().chain(&self.requires).map(|(item, _)| item);
        self.values.iter().chain(listed).map(|value| value.to_string().len()).sum()
    }
}

#[rustfmt::skip]
const FIELDS: &[&str] = &[
    "version", "kind", "helmRegistry", "registry", "imageRegistry", "chartName", "chartVersion", "profiles", "defaultProfile",
    "ignoredResources",
];

pub(super) fn read(reader: Reader<'_>) -> Option<Application> {
    reader.read(|root| {
        let fields = reader.fields(root, FIELDS, &[]);
        let name = fields.require("name").parse(read::name).unwrap_or_default();
        let (registry, chart) = (either(&fields, "helmRegistry", "registry").required(), fields.require("chartName"));
        let images = fields.get("imageRegistry");
        let mut profiles = fields.get("profiles").list(|item| profile(reader, &item, &name, &images));
        for (position, profile) in profiles.iter().enumerate() {
            if profiles[..position].iter().any(|earlier| earlier.name == profile.name) {
                reader.context.fail(&profile.origin, format!("profile {} is named twice", profile.name), "name each once".to_owned());
            }
        }
        let default = fields.get("defaultProfile").parse(|name| {
            let found = profiles.iter().position(|profile| profile.name == name || name.is_empty());
            found.ok_or_else(|| "name one of the application's profiles".to_owned())
        });
        if let Some(position) = default {
            profiles[..=position].rotate_right(1);
        }
        let ignored = fields.get("ignoredResources").list(|item| {
            let fields = item.object(&["kind", "name", "namespace"]);
            json!({ "kind": fields.require("kind").text(), "name": fields.require("name").text(), "namespace": fields.get("namespace").text() })
        });
        let kind = fields.get("kind");
        Application {
            origin: reader.origin(&fields.get("name")),
            manifest: json!({
                "name": name, "version": fields.require("version").text(), "driver": "helm", "numPartitions": 1, "limits": { "cpu": "0m", "memory": "0" },
                "ignoredResources": ignored,
            }),
            description: fields.get("description").text(),
            kind: package_kind(&kind).map(|word| (word, reader.origin(&kind))),
            chart: [registry.text(), chart_name(&chart), fields.require("chartVersion").text()],
            chart_origins: [reader.origin(&registry), reader.origin(&chart)],
            profiles,
            is_used: Cell::new(false),
        }
    })
}

fn profile(
    reader: Reader<'_>,
    field: &Field<'_>,
    application: &str,
    images: &Field<'_>,
) -> Profile {
    let fields = field.object(&[
        "name",
        "displayName",
        "description",
        "valuesFileName",
        "chartValues",
        "parameterTemplates",
        "deploymentRequirements",
        "createTime",
        "updateTime",
    ]);
    reader.ignore(&fields, &["createTime", "updateTime"]);
    let values = values::read(reader, &fields, images);
    let requirement = |item: Field<'_>| {
        let fields = item.object(&["name", "version", "deploymentProfileName", "publisher"]);
        reader.ignore(&fields, &["publisher"]);
        let profile =
            fields.get("deploymentProfileName").optional_text().filter(|name| !name.is_empty());
        let (package, version) = (fields.require("name").text(), fields.require("version").text());
        (
            json!({ "package": package, "version": version, "profile": profile, "application": application }),
            reader.origin(&item),
        )
    };
    Profile {
        name: fields.require("name").text(),
        origin: reader.origin(field),
        description: fields.get("description").text(),
        parameters: fields
            .get("parameterTemplates")
            .list(|item| (parameter(reader, &item, application, &values), reader.origin(&item))),
        requires: fields.get("deploymentRequirements").list(requirement),
        values,
    }
}

fn parameter(reader: Reader<'_>, field: &Field<'_>, application: &str, values: &[Value]) -> Value {
    let fields = field.object(&[
        "name",
        "displayName",
        "type",
        "default",
        "suggestedValues",
        "validator",
        "mandatory",
        "secret",
    ]);
    let (name, kind) = (fields.require("name").text(), fields.get("type"));
    let (mandatory, secret) = (fields.get("mandatory").flag(), fields.get("secret").flag());
    let (mut validator, mut suggested) =
        (fields.get("validator").text(), fields.get("suggestedValues").texts());
    if secret && (!validator.is_empty() || !suggested.is_empty()) {
        let message = "`validator` and `suggestedValues` of a secret parameter are ignored";
        reader.context.warn("IGNORED", &reader.origin(field), message);
        (validator, suggested) = Default::default();
    }
    // The origin never applies a default, and one may have another type than the value in the file: that value counts.
    let own = values::at(values, &name).filter(|_| !mandatory && !secret);
    let default = match own {
        Some(Value::String(text)) => Some(text.clone()),
        Some(value) => (value.is_number() || value.is_boolean()).then(|| value.to_string()),
        None => fields.get("default").optional_text().filter(|text| !text.is_empty()),
    };
    json!({
        "name": name, "application": application, "description": fields.get("displayName").text(),
        "type": kind.parse(parameter_type),
        "preset": own.is_some() && default.is_some(), "default": default, "suggestedValues": suggested,
        "validator": validator, "mandatory": mandatory, "secret": secret,
    })
}

fn parameter_type(word: &str) -> Result<String, String> {
    match word {
        "string" | "number" | "boolean" => Ok(word.to_owned()),
        _ => Err("write string, number or boolean".to_owned()),
    }
}
