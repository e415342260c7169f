//! Projects in memory, and a state that checks their packages.

mod corpus;
mod encrypted;
mod gpus;
mod loading;
mod passwords;
mod paths;
mod resources;
mod services;
mod site;

use super::*;
use crate::{
    Errors, ImageDefaults, image_fields,
    tests::{SCHEMA, parse},
};
use api::convert;
use model::{Caller, Command, FEATURE_LEVEL_MAX, Name, Rejection, Stamp, State, Timestamp};
use serde_json::json;

const DIGEST: &str = "sha256:1111111111111111111111111111111111111111111111111111111111111111";

/// Files by path. A name that begins with `$` is a variable.
#[derive(Clone, Default)]
struct Files(BTreeMap<String, String>);

impl Files {
    fn of(compose: &str) -> Self {
        Self::default().and("compose.yaml", compose)
    }

    /// A project with the one service `web`, which has these further keys.
    fn web(keys: &str) -> Self {
        Self::of(&format!("services:\n  web: {{image: web, {keys}}}\n"))
    }

    fn and(mut self, path: &str, text: &str) -> Self {
        self.0.insert(path.to_owned(), text.to_owned());
        self
    }

    fn config(&self) -> Value {
        load(self, &options()).map(|project| project.config()).unwrap()
    }

    fn with(&self, options: &Options) -> Result<Translation, Errors> {
        let translation = translate(&load(self, options)?, self, options)?;
        apply(&translation)?;
        Ok(translation)
    }

    fn translation(&self) -> Translation {
        self.with(&options()).unwrap()
    }

    fn application(&self, name: &str) -> Value {
        application(&self.translation(), name)
    }

    /// The errors, each as `FILE:LINE: MESSAGE; REMEDY`.
    fn errors(&self) -> Vec<String> {
        self.with(&options()).unwrap_err().iter().map(line).collect()
    }
}

impl ProjectFiles for Files {
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        assert_eq!(path, normalise(path));
        Ok(self.0.get(path).map(|text| text.clone().into_bytes()))
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.0.get(&format!("${name}")).cloned()
    }

    fn secret_files(&self, shipped: &Shipped, has_password: HasPassword<'_>) -> BTreeSet<String> {
        let found = self.0.iter().filter_map(|(path, text)| {
            let inner = super::paths::below(path, &shipped.path)?;
            let inner = if shipped.is_file { shipped.name() } else { inner };
            (!shipped.excludes(inner) && has_password(inner, text.as_bytes()))
                .then(|| inner.to_owned())
        });
        found.collect()
    }

    fn inspect(&self, path: &str) -> PathKind {
        if let Some(text) = self.0.get(path) {
            return PathKind::File { bytes: text.len() as u64 };
        }
        let inner = self
            .0
            .iter()
            .filter_map(|(name, text)| Some((super::paths::below(name, path)?, text.len() as u64)));
        folder(&inner.collect::<Vec<_>>())
    }
}

/// A folder with these files and sizes.
fn folder(files: &[(&str, u64)]) -> PathKind {
    let data = files.iter().find(|(name, _)| name.split('/').any(looks_like_data));
    let (bytes, data) =
        (files.iter().map(|(_, bytes)| bytes).sum(), data.map(|(name, _)| (*name).to_owned()));
    if files.is_empty() {
        PathKind::Missing
    } else {
        PathKind::Folder { bytes, files: files.len() as u64, data }
    }
}

fn options() -> Options {
    Options { folder: "/srv/shop".to_owned(), ..Options::default() }
}

fn line(error: &v1::ManifestError) -> String {
    format!("{}:{}: {}; {}", error.file, error.line, error.message, error.remedy)
}

fn package(translation: &Translation, content: &dyn Fn(&Shipped) -> String) -> Value {
    let secret = &|secret: &Secret| ("shop".to_owned(), secret.key.clone());
    translation.package(Bindings { version: "1", secret, content })
}

/// The manifest of an application, with paths in place of digests.
fn application(translation: &Translation, name: &str) -> Value {
    let package = package(translation, &|shipped| shipped.path.clone());
    let all = package["spec"]["applications"].as_array().unwrap();
    all.iter().find(|application| application["name"] == name).unwrap().clone()
}

fn warnings(translation: &Translation) -> String {
    translation
        .warnings
        .iter()
        .map(|warning| format!("{} {}\n", warning.code, warning.message))
        .collect()
}

/// Applies the two manifests to a state, as a node does.
fn apply(translation: &Translation) -> Result<(), Errors> {
    let mut state = State::default();
    state.globals.feature_level = FEATURE_LEVEL_MAX;
    let decide = |state: &mut State, command: &Command| -> Result<(), Rejection> {
        let (time, caller) = (Timestamp(1), Caller::System);
        let stamp = Stamp { time, feature_level: FEATURE_LEVEL_MAX, caller, request_id: None };
        state.apply(&stamp, command).outcome.result.map(drop)
    };
    let tenant = parse("{apiVersion: muster/v1, kind: Tenant, metadata: {name: acme}}", "acme");
    decide(&mut state, &convert::draft::batch(tenant.unwrap()).unwrap()).unwrap();
    let image = json!({
        "name": "image", "version": "1", "driver": "container", "num_partitions": 1, "artifacts": { "main": DIGEST },
        "limits": {}, "on_disconnect": "keep_running", "stop_grace_ms": 10_000, "ports": { "exposed": 99 },
    });
    let image = convert::package::application_from_proto(SCHEMA.read(&image).unwrap()).unwrap();
    let (tenant, digest) = (Name::new("acme").unwrap(), DIGEST.parse().unwrap());
    let (application, parts) = (Box::new(image), Default::default());
    decide(
        &mut state,
        &Command::RegisterImage { tenant, digest, size_bytes: 1, application, parts },
    )
    .unwrap();
    let mut deployment = translation.deployment("1");
    deployment["spec"]["targets"] = json!({ "selector": { "region": "north" } });
    for manifest in [package(translation, &|_| DIGEST.to_owned()), deployment] {
        let document = translation.document(&manifest);
        let mut draft = document.draft(&SCHEMA, "acme")?;
        image_fields(&mut draft).into_iter().for_each(|field| DIGEST.clone_into(field.text));
        document.fill_defaults(&state, &ImageDefaults::new(), &mut draft);
        let located = |rejection: Rejection| {
            // The batch puts the position of its command before the field.
            let field =
                rejection.field.find("spec.").map_or("", |at| &rejection.field[at..]).to_owned();
            vec![document.locate(&Rejection { field, ..rejection })]
        };
        decide(&mut state, &convert::draft::batch(vec![draft]).map_err(located)?)
            .map_err(located)?;
    }
    Ok(())
}
