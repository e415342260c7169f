//! Translates a project: the steps for each service, and the things that all of them share.

use super::{
    Build, Options, Place, Project, ProjectFiles, Secret, ServiceImage, Translation,
    commands::KnownPasswords,
    keys, mounts, network, passwords, process,
    relative::Layout,
    report::{IGNORED, Report},
    secrets,
    tree::{Tree, word},
};
use crate::Errors;
use model::{Name, limits::APPLICATIONS_MAX};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

/// The group of all applications of a project.
const GROUP: &str = "default";
/// The version of every application. Another one would restart it.
const APPLICATION_VERSION: &str = "1";

pub(super) struct Context<'a> {
    pub(super) project: &'a Project,
    pub(super) files: &'a dyn ProjectFiles,
    pub(super) options: &'a Options,
    pub(super) report: Report,
    /// The services that have replicas, by name.
    pub(super) services: BTreeMap<&'a str, &'a Tree>,
    /// The passwords in the variables of all services, except the decrypted ones.
    pub(super) passwords: Vec<String>,
    pub(super) known: KnownPasswords,
    /// The keys without effect, each with its first use.
    ignored: RefCell<BTreeMap<String, Tree>>,
}

/// A service on its way to an application.
pub(super) struct Application<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) report: &'a Report,
    pub(super) service_name: &'a str,
    pub(super) service: &'a Tree,
    pub(super) name: String,
    pub(super) manifest: Value,
    /// The origins of its fields, by the beginning of their paths.
    pub(super) origins: Vec<(String, Place)>,
    pub(super) secrets: Vec<Secret>,
}

/// Translates a project, with the variables that it was loaded with.
///
/// # Errors
/// All keys and paths that muster cannot honour.
pub fn translate(
    project: &Project,
    files: &dyn ProjectFiles,
    options: &Options,
) -> Result<Translation, Errors> {
    let all = project.tree.get("services");
    let services = all.entries().filter(|(_, service)| replicas(service) != 0).collect();
    let (report, ignored) = Default::default();
    let variables = all.entries().flat_map(|(_, service)| service.get("environment").entries());
    // A plan does not know the decrypted values, so they must not decide about other variables.
    let known = variables.filter(|(_, value)| value.decrypted_at.is_none());
    let secret = known.filter(|(name, value)| options.is_secret(name, value));
    let passwords = passwords::recognisable(secret.map(|(_, value)| value.text()));
    let known = KnownPasswords::new(project, files, &passwords);
    let context = Context { project, files, options, report, services, passwords, known, ignored };
    context.report.inputs.replace(project.inputs.clone());
    let mut translation = Translation {
        name: project.deployment_name(),
        place: all.place(),
        site_values: options.site_values(),
        ..Translation::default()
    };
    match context.services.len() {
        0 => context.report.fail(
            all,
            "the project has no service to run",
            "add one, or enable a profile",
        ),
        1..=APPLICATIONS_MAX => context.add_applications(&mut translation),
        _ => context.report.fail(
            all,
            format!("there are more than {APPLICATIONS_MAX} services"),
            "split the project",
        ),
    }
    translation.inputs = context.report.inputs.take();
    for (name, service) in all.entries().filter(|(_, service)| replicas(service) == 0) {
        translation.inputs.stopped.insert(valid_name(name));
        translation.inputs.add_idle(name, service, image_name(&project.name, name, service));
    }
    translation.warnings = [project.warnings.clone(), context.report.finish()?].concat();
    Ok(translation)
}

pub(super) fn replicas(service: &Tree) -> i64 {
    service.get("scale").or(service.dig("deploy.replicas")).int().unwrap_or(1)
}

/// The image that a service names, or that Docker Compose would build for it.
pub(super) fn image_name(project: &str, name: &str, service: &Tree) -> String {
    match service.get("image").text() {
        "" => format!("{project}-{}", name.to_lowercase()),
        image => image.to_owned(),
    }
}

/// A few digits that tell texts apart whose names are equal.
pub(super) fn fingerprint(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..4])
}

/// The nearest valid name: `db-data` for `DB_data`.
pub(super) fn valid_name(text: &str) -> String {
    let name = text.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    match name.trim_matches('-') {
        "" => fingerprint(text),
        name if name.len() > Name::BYTES_MAX => format!("{}-{}", &name[..50], fingerprint(text)),
        name => name.to_owned(),
    }
}

impl Project {
    /// The name of its package and deployment: its own, as a valid name.
    pub fn deployment_name(&self) -> String {
        valid_name(&self.name)
    }
}

impl Context<'_> {
    fn add_applications(&self, translation: &mut Translation) {
        self.ignore(&self.project.tree, "version");
        self.check_names("service", self.services.iter().map(|(name, service)| (*name, *service)));
        self.check_names("volume", self.project.tree.get("volumes").entries());
        network::check(self);
        let layout = Layout::new(self);
        for (service_name, service) in &self.services {
            let name = valid_name(service_name);
            let manifest = json!({
                "name": name, "version": APPLICATION_VERSION, "driver": "container", "group": GROUP, "ports": {},
            });
            let (origins, secrets) = (vec![(String::new(), service.place())], Vec::new());
            let report = &self.report;
            let mut application = Application {
                context: self,
                report,
                service_name,
                service,
                name,
                manifest,
                origins,
                secrets,
            };
            application.add_image(translation);
            keys::check(&application);
            process::add(&mut application);
            network::add(&mut application);
            secrets::add(&mut application);
            mounts::add(&mut application, &layout);
            translation.secrets.append(&mut application.secrets);
            translation.applications.push((application.manifest, application.origins));
        }
        layout.finish(translation);
        self.summarise();
    }

    fn check_names<'t>(&self, kind: &str, all: impl Iterator<Item = (&'t str, &'t Tree)>) {
        let mut owners = BTreeMap::new();
        for (name, at) in all {
            if let Some(other) = owners.insert(valid_name(name), name) {
                let message = format!(
                    "{kind} `{}` would have the same name in muster, {}",
                    word(other),
                    valid_name(name)
                );
                self.report.fail(at, message, "rename one of them");
            }
        }
    }

    /// Notes that the keys of a mapping, which are separated by spaces, have no effect.
    pub(super) fn ignore(&self, parent: &Tree, keys: &str) {
        for key in keys.split(' ').filter(|key| parent.dig(key).is_on()) {
            self.ignore_as(key, parent.dig(key));
        }
    }

    pub(super) fn ignore_as(&self, name: &str, at: &Tree) {
        self.ignored.borrow_mut().entry(name.to_owned()).or_insert_with(|| at.with(""));
    }

    /// Gives the warnings that are about the whole project.
    fn summarise(&self) {
        let inputs = &self.project.inputs;
        let is_used = |name: &&String| {
            inputs.set.contains(*name)
                || inputs.unset.contains_key(*name)
                || name.starts_with("COMPOSE_")
        };
        for name in self.options.values.keys().filter(|name| !is_used(name)) {
            let message = format!(
                "the project does not use the variable {name}; a service gets it only if its `environment` names it"
            );
            self.report.warn(super::report::DIFFERS, self.project.tree.get("services"), &message);
        }
        let ignored = self.ignored.borrow();
        let order = |at: &&Tree| (at.file.clone(), at.line);
        if let Some(first) = ignored.values().min_by_key(order) {
            let key = |(key, at): (&String, &Tree)| match &at.file {
                file if *file == first.file => format!("{key} (line {})", at.line),
                file => format!("{key} ({file}:{})", at.line),
            };
            let keys: Vec<String> = ignored.iter().map(key).collect();
            self.report.warn(
                IGNORED,
                first,
                &format!("these keys have no effect in muster: {}", keys.join(", ")),
            );
        }
    }
}

impl Application<'_> {
    /// Sets a field, or with a dot the field of a field, unless the value is empty.
    pub(super) fn put(&mut self, field: &str, at: &Tree, value: impl Into<Value>) {
        let value = value.into();
        self.context.reject_password(at, &value.to_string());
        self.put_command(field, at, value);
    }

    /// Like [`Self::put`], for a value whose passwords are hidden already.
    pub(super) fn put_command(&mut self, field: &str, at: &Tree, value: impl Into<Value>) {
        let value = value.into();
        if [Value::Null, json!(""), json!([]), json!({}), json!(false)].contains(&value) {
            return;
        }
        *field.split('.').fold(&mut self.manifest, |object, key| &mut object[key]) = value;
        self.origins.push((format!(".{field}"), at.place()));
    }

    fn add_image(&mut self, translation: &mut Translation) {
        let (service, build) = (self.service, self.service.get("build"));
        let image = image_name(&self.context.project.name, self.service_name, service);
        // In a manifest, such a name would be a file that the command line uploads.
        if image.starts_with(['.', '/', ':']) || image.ends_with([':', '/']) || image.contains(' ')
        {
            let remedy = "write NAME:TAG, and set the variables in it";
            self.report.fail(service.get("image"), "this is not the name of an image", remedy);
        }
        self.put(
            "image",
            Some(service.get("image"))
                .filter(|image| image.is_on())
                .unwrap_or(build.get("context")),
            image.as_str(),
        );
        let policy = service.get("pull_policy").text();
        if !["always", "missing"].contains(&policy) {
            self.context.ignore(service, "pull_policy");
        }
        translation.images.push(ServiceImage {
            application: self.name.clone(),
            name: image.clone(),
            is_always_pulled: policy == "always",
        });
        if build.is_set() {
            let arguments = build_arguments(service, self.context.options);
            translation.builds.push(Build { application: self.name.clone(), image, arguments });
        }
    }
}

fn build_arguments(service: &Tree, options: &Options) -> String {
    let build = service.get("build");
    let (context, mut words) = (build.get("context"), Vec::new());
    let mut flag = |name: &str, value: String| words.extend([name.to_owned(), value]);
    match build.get("dockerfile").text() {
        "Dockerfile" => {}
        // The text of `dockerfile_inline` has to come from standard input.
        "" => flag("-f", "-".to_owned()),
        file if super::paths::is_remote(context.text()) => flag("-f", file.to_owned()),
        file => flag("-f", super::paths::join(context.text(), file)),
    }
    for (name, value) in
        [("--target", build.get("target")), ("--platform", service.get("platform"))]
    {
        if value.is_on() {
            flag(name, value.shown());
        }
    }
    for (name, value) in build.get("args").entries() {
        // Without a value, Docker takes that of the shell.
        let value = if options.is_secret(name, value) {
            String::new()
        } else {
            format!("={}", value.text())
        };
        flag("--build-arg", format!("{name}{value}"));
    }
    for (name, path) in build.get("additional_contexts").entries() {
        flag("--build-context", format!("{name}={}", path.shown()));
    }
    let secrets: BTreeSet<&str> =
        build.get("secrets").items().iter().map(|secret| secret.get("source").text()).collect();
    secrets.into_iter().for_each(|name| flag("--secret", format!("id={name}")));
    words.push(if passwords::is_in(context.text()) {
        "CONTEXT".to_owned()
    } else {
        context.shown()
    });
    let quoted = |word: String| {
        let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "_-./=:@,".contains(c));
        if is_plain { word } else { format!("'{}'", word.replace('\'', "'\\''")) }
    };
    words.into_iter().map(quoted).collect::<Vec<_>>().join(" ")
}
