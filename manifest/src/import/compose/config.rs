//! Prints a project like `docker compose config --format json`, so that the two can be compared.

use super::{
    Project, paths, scalars,
    schema::{LIMITS, PORT, PROJECT, Shape},
    tree::{Content, Tree},
};
use serde_json::{Value, json};

impl Project {
    /// The output of `docker compose config --format json`, with all passwords.
    pub fn config(&self) -> Value {
        let mut tree = self.tree.clone();
        self.options.show_site_values(&mut tree);
        paths::each(&mut tree, &mut |path| {
            path.content = paths::join(&self.options.folder, path.text()).into()
        });
        tree.take("version");
        tree.take("models");
        tree.set("name", self.name.as_str());
        let mut config = value(&tree, &PROJECT);
        for (key, extension) in tree.entries().filter(|(key, _)| key.starts_with("x-")) {
            config[key] = value(extension, &Shape::Any);
        }
        // These keys are printed even if they are empty.
        add(&mut config, "services", &json!({}));
        for network in values(&mut config, "networks") {
            add(network, "ipam", &json!({}));
        }
        for service in values(&mut config, "services") {
            add(service, "command", &Value::Null);
            add(service, "entrypoint", &Value::Null);
            if let Some(deploy) = service.get_mut("deploy") {
                add(deploy, "resources", &json!({}));
                add(deploy, "placement", &json!({}));
            }
            let watches = service.pointer_mut("/develop/watch").and_then(Value::as_array_mut);
            let no_hook = json!({ "command": null });
            watches.into_iter().flatten().for_each(|watch| add(watch, "exec", &no_hook));
        }
        config
    }
}

fn add(object: &mut Value, key: &str, default: &Value) {
    if let Some(keys) = object.as_object_mut() {
        keys.entry(key).or_insert_with(|| default.clone());
    }
}

fn values<'a>(config: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> {
    config.get_mut(key).and_then(Value::as_object_mut).into_iter().flat_map(|all| all.values_mut())
}

fn is_printed(tree: &Tree, shape: &Shape) -> bool {
    match (shape, shape.long()) {
        (Shape::Kept(_), _) | (_, Shape::Object(_) | Shape::Command) => tree.is_set(),
        (Shape::OptOut, _) => tree.is_false(),
        _ => tree.is_on(),
    }
}

fn value(tree: &Tree, shape: &Shape) -> Value {
    let escaped = |text: &str| text.replace('$', "$$");
    let items = |inner: &Shape| tree.items().iter().map(|item| value(item, inner)).collect();
    match (&tree.content, shape.long()) {
        (Content::Null, _) => Value::Null,
        (Content::Bool(value), _) => (*value).into(),
        (Content::Int(bytes), Shape::Bytes) => bytes.to_string().into(),
        (Content::Int(ns), Shape::Duration) => scalars::duration_text(*ns).into(),
        (Content::Int(mode), Shape::Mode) => format!("0{mode:o}").into(),
        (Content::Int(0), Shape::Ulimit) => json!({}),
        (Content::Int(number), _) => number.to_string().parse().unwrap_or_default(),
        (Content::Float(number), _) => number.to_string().parse().unwrap_or_default(),
        (Content::Time(date, clock), _) => format!("{date}T{clock}Z").into(),
        (Content::Text(text), _) => escaped(text).into(),
        (Content::List(_), Shape::Hosts) => {
            let mut hosts = tree.texts();
            hosts.sort_unstable();
            hosts.into_iter().map(escaped).collect()
        }
        (Content::List(_), Shape::Ports) => items(&PORT),
        (Content::List(_), Shape::List(inner) | Shape::Keyed(_, inner)) => items(inner),
        (Content::List(_), _) => items(&Shape::Any),
        (Content::Map(_), Shape::Ulimit) => value(tree, &LIMITS),
        (Content::Map(_), Shape::Object(_)) => {
            let entry = |(key, inner): (&str, &Tree)| {
                let shape = shape.of(key).filter(|shape| is_printed(inner, shape))?;
                Some((key.to_owned(), value(inner, shape)))
            };
            tree.entries().filter_map(entry).collect()
        }
        (Content::Map(_), _) => {
            let entry =
                |(key, inner)| (escaped(key), value(inner, shape.of(key).unwrap_or(&Shape::Any)));
            tree.entries().map(entry).collect()
        }
    }
}
