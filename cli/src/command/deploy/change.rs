//! The change of a deployment that the flags of `muster deploy` ask for.

use super::{Arguments, Package, process::ProcessFlags};
use crate::{
    command::edit::unset,
    failure::Failure,
    manifest::{
        self,
        merge::{escape, set},
    },
};
use api::v1;
use serde_json::{Value, json};

/// Changes the manifest of a deployment as the flags say.
pub(super) fn change(
    arguments: &Arguments,
    package: &Package,
    manifest: &mut Value,
) -> Result<(), Failure> {
    let targets = match &arguments.selector {
        Some(labels) => Some(json!({ "selector": labels })),
        None if arguments.clusters.is_empty() => None,
        None => Some(json!({ "clusters": arguments.clusters })),
    };
    match targets {
        Some(targets) => set(manifest, "/spec/targets", Some(targets)),
        None if manifest.pointer("/spec/targets").is_some() => {}
        None => {
            let message = "no cluster is named".to_owned();
            let remedy = "name clusters with --cluster NAME, or their labels with --selector K=V; \
                          `muster cluster list -o wide` shows both";
            return Err(Failure::usage(message, remedy).at("cluster"));
        }
    }
    set(manifest, "/spec/package", Some(package.name.as_str().into()));
    set(manifest, "/spec/version", Some(package.version.as_str().into()));
    if let Some(most) = arguments.max_unavailable {
        set(manifest, "/spec/strategy/maxUnavailable", Some(most.into()));
    }
    // Overrides of applications that the package no longer has would be rejected.
    if let Some(Value::Object(overrides)) = manifest.pointer_mut("/spec/overrides") {
        overrides.retain(|name, _| package.applications.iter().any(|(known, _)| known == name));
    }
    for (name, own) in &package.applications {
        let place = format!("/spec/overrides/{}", escape(name));
        override_application(arguments, manifest, &place, *own);
        let removed = arguments.unset.iter().filter_map(|field| field.strip_prefix("env."));
        for variable in removed {
            set(manifest, &format!("{place}/env/{}", escape(variable)), None);
        }
        if arguments.unset.iter().any(|field| matches!(field.as_str(), "cpu" | "memory")) {
            reset_limits(arguments, manifest, &place, *own);
        }
    }
    let others = arguments
        .unset
        .iter()
        .filter(|field| !field.starts_with("env.") && !matches!(field.as_str(), "cpu" | "memory"))
        .filter(|field| !ProcessFlags::NAMES.contains(&field.as_str()));
    let known = [
        ("max-unavailable", "/spec/strategy"),
        ("cpu", ""),
        ("memory", ""),
        ("env.NAME", ""),
        ("volume", ""),
        ("port", ""),
    ];
    unset(manifest, &others.cloned().collect::<Vec<_>>(), &known)
}

fn override_application(
    arguments: &Arguments,
    manifest: &mut Value,
    place: &str,
    own: v1::Resources,
) {
    for (name, text) in &arguments.env {
        set(manifest, &format!("{place}/env/{}", escape(name)), Some(text.as_str().into()));
    }
    for (name, (secret, key)) in &arguments.env_secret {
        let value = json!({ "secret": { "name": secret, "key": key } });
        set(manifest, &format!("{place}/env/{}", escape(name)), Some(value));
    }
    if let Some(number) = arguments.partitions {
        set(manifest, &format!("{place}/numPartitions"), Some(number.into()));
    }
    if arguments.memory.is_some() || arguments.cpu.is_some() {
        let field = format!("{place}/limits");
        let mut limits = manifest.pointer(&field).cloned().unwrap_or_else(|| limits(own));
        let flags = v1::Resources {
            cpu_millis: arguments.cpu.unwrap_or_default(),
            memory_bytes: arguments.memory.unwrap_or_default(),
        };
        let flags = self::limits(flags);
        for (name, given) in
            [("cpu", arguments.cpu.is_some()), ("memory", arguments.memory.is_some())]
        {
            if given {
                limits[name] = flags[name].clone();
            }
        }
        set(manifest, &field, Some(limits));
    }
}

/// Gives limits back to the application's own. An override has both limits.
fn reset_limits(arguments: &Arguments, manifest: &mut Value, place: &str, own: v1::Resources) {
    let field = format!("{place}/limits");
    let Some(present) = manifest.pointer(&field).cloned() else { return };
    let (own, mut changed) = (limits(own), present);
    for name in ["cpu", "memory"] {
        if arguments.unset.iter().any(|it| it == name) {
            changed[name] = own[name].clone();
        }
    }
    set(manifest, &field, (changed != own).then_some(changed));
}

/// Limits as manifests have them.
fn limits(limits: v1::Resources) -> Value {
    let v1::Resources { cpu_millis, memory_bytes } = limits;
    manifest::limits(&json!({ "cpu_millis": cpu_millis, "memory_bytes": memory_bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::deploy::tests::read;

    #[test]
    fn flags_that_are_left_out_change_nothing() {
        let resources = |cpu_millis, memory_bytes| v1::Resources { cpu_millis, memory_bytes };
        let applications =
            vec![("web".into(), resources(100, 1 << 20)), ("db".into(), resources(900, 9 << 20))];
        let (name, version) = ("shop".to_owned(), "1".to_owned());
        let package = Package { name, version, applications, draft: None };
        let mut manifest = json!({ "metadata": { "name": "shop" } });
        let nowhere = Arguments { clusters: Vec::new(), ..read(&["shop@1"]) };
        assert_eq!(change(&nowhere, &package, &mut manifest).unwrap_err().field, "cluster");
        let mut deploy = |words: &[&str]| {
            change(&read(words), &package, &mut manifest).unwrap();
            manifest["spec"]["overrides"].clone()
        };
        let limits = |cpu: &str, memory: &str| json!({ "cpu": cpu, "memory": memory });
        assert_eq!(deploy(&["shop@1"]), Value::Null);
        let first = deploy(&["shop@1", "--memory=64MiB", "--env=A=1", "--env=B=2"]);
        assert_eq!(first["web"]["limits"], limits("100m", "64MiB"));
        assert_eq!(first["db"]["limits"], limits("900m", "64MiB"));
        let second = deploy(&["shop@1", "--cpu=250m", "--env=B=3"]);
        assert_eq!(second["web"]["limits"], limits("250m", "64MiB"));
        assert_eq!(second["web"]["env"], json!({ "A": "1", "B": "3" }));
        let sealed = deploy(&["shop@1", "--env-secret=A=db/password"]);
        let secret = json!({ "secret": { "name": "db", "key": "password" } });
        assert_eq!(sealed["web"]["env"], json!({ "A": secret, "B": "3" }));
        let third = deploy(&["shop@1", "--unset=cpu", "--unset=env.A"]);
        assert_eq!(third["db"]["limits"], limits("900m", "64MiB"));
        assert_eq!(third["db"]["env"], json!({ "B": "3" }));
        assert!(deploy(&["shop@1", "--unset=memory"])["db"]["limits"].is_null());
        assert_eq!(manifest["spec"]["targets"], json!({ "clusters": ["north"] }));
    }
}
