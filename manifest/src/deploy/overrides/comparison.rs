//! Compares the override of one application with the file and the parameters of a request.

use super::Update;
use crate::deploy::{
    Source, UNSETTABLE, chart,
    no_effect::{parts, warning},
};
use api::v1;
use std::collections::BTreeMap;

/// Its warnings name fields, and never values.
pub(super) struct Comparison<'a> {
    pub(super) update: &'a Update<'a>,
    pub(super) new: &'a v1::Application,
    /// Whether the flags of the request are for this application.
    pub(super) has_flags: bool,
    pub(super) warnings: &'a mut Vec<v1::Warning>,
}

impl Comparison<'_> {
    pub(super) fn follow_file(&mut self, changes: &mut v1::Override, old: &v1::Application) {
        let new = self.new;
        let Some((was, is)) = chart::both_documents(old, new) else {
            if *changes != v1::Override::default() {
                let message = format!(
                    "the values of {} are too large to compare, so its overrides stay",
                    new.name
                );
                self.warn("FILE_OVERRIDDEN", message);
            }
            return;
        };
        changes.env.retain(|name, value| {
            let of_file = [variable(old, &was, name), variable(new, &is, name)];
            // A password leaves the file once it is in a secret.
            let is_moved =
                of_file[1].is_none() && !matches!(value.value, Some(v1::value::Value::Literal(_)));
            is_moved || self.keeps(&format!("env.{name}"), Some(value.clone()), of_file)
        });
        changes.set.retain(|path, text| {
            let of_file = [&was, &is].map(|all| Some(chart::value_at(all, path)?.to_string()));
            self.keeps(&format!("set.{path}"), Some(text.clone()), of_file)
        });
        let [was, is] = [old, new].map(|side| side.process.clone().unwrap_or_default());
        changes.files.retain(|path, text| {
            let of_file = [was.files.get(path), is.files.get(path)];
            self.keeps(&format!("files.{path}"), Some(&*text), of_file)
        });
        let of_file = [&was.args, &is.args].map(|args| (!args.is_empty()).then_some(args));
        if !changes.args.is_empty() && !self.keeps("args", Some(&changes.args), of_file) {
            changes.args.clear();
        }
        if new.driver() != v1::DriverKind::Helm {
            self.follow_sizes(changes, old);
        }
    }

    /// Brings back the overrides that the file of an `unproven` update has removed, and compares them with the file that runs.
    pub(super) fn follow_serving_file(
        &mut self,
        changes: &mut v1::Override,
        unproven: Option<&v1::Application>,
    ) {
        let (update, name) = (self.update, &self.new.name);
        let Some((package, overrides)) = &update.serving else { return };
        let Some((old, serving)) = application(package, name).zip(overrides.get(name)) else {
            return;
        };
        let (mut kept, mut lost) = (v1::Override::default(), serving.clone());
        if let Some(new) = unproven {
            kept.clone_from(serving);
            Comparison { update, new, has_flags: false, warnings: &mut Vec::new() }
                .follow_file(&mut kept, old);
        }
        let is_unset =
            |field: &str| self.has_flags && update.request.unset.iter().any(|unset| unset == field);
        lost.env.retain(|key, _| {
            !kept.env.contains_key(key)
                && !changes.env.contains_key(key)
                && !is_unset(&format!("env.{key}"))
        });
        lost.set.retain(|key, _| !kept.set.contains_key(key) && !changes.set.contains_key(key));
        lost.files
            .retain(|key, _| !kept.files.contains_key(key) && !changes.files.contains_key(key));
        lost.args.retain(|_| kept.args.is_empty() && changes.args.is_empty());
        lost.num_partitions.take_if(|_| {
            kept.num_partitions.or(changes.num_partitions).is_some() || is_unset("replicas")
        });
        let has_flag =
            ["cpu", "memory"].iter().any(|field| is_unset(field) || self.is_given(field));
        // A later flag for one limit stays.
        let [left, now] = [&kept, &*changes]
            .map(|side| side.limits.or(unproven.and_then(|new| new.limits)).unwrap_or_default());
        lost.limits.take_if(|limits| has_flag || kept.limits == Some(*limits));
        if let Some(limits) = &mut lost.limits {
            let newest = |lost: u64, left: u64, now: u64| {
                if lost == left && changes.limits.is_some() { now } else { lost }
            };
            limits.cpu_millis = newest(limits.cpu_millis, left.cpu_millis, now.cpu_millis);
            limits.memory_bytes = newest(limits.memory_bytes, left.memory_bytes, now.memory_bytes);
        }
        self.follow_file(&mut lost, old);
        changes.env.append(&mut lost.env);
        changes.set.append(&mut lost.set);
        changes.files.append(&mut lost.files);
        changes.args.append(&mut lost.args);
        changes.num_partitions = changes.num_partitions.or(lost.num_partitions);
        changes.limits = lost.limits.or(changes.limits);
    }

    fn follow_sizes(&mut self, changes: &mut v1::Override, old: &v1::Application) {
        let new = self.new;
        // The first deploy has fixed the number of other replicas.
        let is_scalable = new.stateless || matches!(self.update.source, Source::Compose(..));
        let of_file = [Some(old.num_partitions), Some(new.num_partitions)];
        if is_scalable {
            changes
                .num_partitions
                .take_if(|number| !self.keeps("replicas", Some(*number), of_file));
        }
        let Some(limits) = &mut changes.limits else { return };
        let [was, is] = [old, new].map(|side| side.limits.unwrap_or_default());
        // An override has both limits, and 0 stands for none.
        let limit = |amount: u64| (amount > 0).then_some(amount);
        for (field, amount, of_file) in [
            ("cpu", &mut limits.cpu_millis, [was.cpu_millis, is.cpu_millis]),
            ("memory", &mut limits.memory_bytes, [was.memory_bytes, is.memory_bytes]),
        ] {
            if !self.keeps(field, limit(*amount), of_file.map(limit)) {
                *amount = of_file[1];
            }
        }
        changes.limits.take_if(|limits| was != is && *limits == is);
    }

    /// A variable hides the parameter of the same name, until a request changes that parameter.
    pub(super) fn follow_parameters(
        &mut self,
        changes: &mut v1::Override,
        profile: &v1::Profile,
        earlier: &BTreeMap<String, v1::Value>,
    ) {
        let (request, new) = (self.update.request, self.new);
        let application = new.name.as_str();
        let fits = |wanted: Option<&str>| wanted.is_none_or(|wanted| wanted == application);
        for (key, value) in &request.parameters {
            let (named, name) = parts(key);
            let is_meant = |parameter: &v1::Parameter| {
                parameter.name == name && fits(parameter.application.as_deref())
            };
            let is_hidden = changes.env.contains_key(name) && fits(named);
            if !is_hidden || !profile.parameters.iter().any(is_meant) {
                continue;
            }
            let field = format!("env.{name}");
            if earlier.get(key) == Some(value) || self.is_given(&field) {
                let message = format!(
                    "parameter {name} has no effect on application {application}, because a variable overrides it; \
                     remove that with --unset {field}"
                );
                self.warn("PARAMETER_OVERRIDDEN", message);
            } else {
                changes.env.remove(name);
                self.warn_of_removal(&field, "a parameter");
            }
        }
    }

    /// Whether the override of a field stays. `was` and `is` are the values of the earlier file and of the new one.
    fn keeps<T: PartialEq>(
        &mut self,
        field: &str,
        value: Option<T>,
        [was, is]: [Option<T>; 2],
    ) -> bool {
        if self.is_given(field) {
            return true;
        }
        if was != is && value != was && value != is {
            self.warn_of_removal(field, "the file");
        } else if was == is && is.is_some() && value != is {
            let (draft, application) = (self.update.draft, &self.new.name);
            let name = draft.resource.rsplit('/').next().unwrap_or_default();
            let remedy = if field.starts_with("env.") || UNSETTABLE.contains(&field) {
                format!(
                    "with `muster deploy --name {name} --keep-version --app {application} --unset {field}`"
                )
            } else {
                "from `overrides` in the deployment's manifest, and run `muster apply`".to_owned()
            };
            let message = format!(
                "an override of {field} in {application} hides the value of the file; remove it {remedy}"
            );
            self.warn("FILE_OVERRIDDEN", message);
        }
        was == is
    }

    /// Whether a flag of the request sets a field.
    fn is_given(&self, field: &str) -> bool {
        let request = self.update.request;
        let is_given = match field {
            "replicas" => request.partitions.is_some(),
            "cpu" => request.cpu_millis.is_some(),
            "memory" => request.memory_bytes.is_some(),
            _ => field.strip_prefix("env.").is_some_and(|name| request.env.contains_key(name)),
        };
        is_given && self.has_flags
    }

    fn warn_of_removal(&mut self, field: &str, cause: &str) {
        let application = &self.new.name;
        let message =
            format!("{cause} changes {field} in {application}, so this removes its override");
        self.warn("OVERRIDE_REMOVED", message);
    }

    fn warn(&mut self, code: &str, message: String) {
        self.warnings.push(warning(self.update.draft, code, message));
    }
}

pub(super) fn application<'a>(package: &'a v1::Package, name: &str) -> Option<&'a v1::Application> {
    package.applications.iter().find(|application| application.name == name)
}

/// The variable of an application, or the value of its chart that such a variable would hide.
fn variable(
    application: &v1::Application,
    values: &[serde_json::Value],
    name: &str,
) -> Option<v1::Value> {
    application.env.get(name).cloned().or_else(|| {
        let value = chart::value_at(values, &name.replace("__", "."))?;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Some(v1::Value { value: Some(v1::value::Value::Literal(text)) })
    })
}
