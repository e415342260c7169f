//! Reading an export gives the same draft, for every kind. The drafts are generated from the descriptors, so that a new
//! field is tested without a change here.

use crate::{ImageDefaults, Kind, change::canonical, documents, tests::SCHEMA};
use api::{
    convert::object::with_defaults,
    v1::{self, Unit, document::Draft},
};
use model::{FEATURE_LEVEL_MAX, State};
use proptest::{collection, option, prelude::*, sample::select, test_runner::TestRunner};
use prost_reflect::{FieldDescriptor, MessageDescriptor};
use serde_json::{Value, json};

/// Strings that YAML reads as something else unless they are quoted.
#[rustfmt::skip]
const STRINGS: &[&str] = &[
    "", "web", "yes", "No", "null", "~", "007", "1.10", "0x1F", "1e3", "2026-12-24", "12:30", "a: b", "- a", "# a", "{}", "<<",
    "two\nlines\n", " padded ", "\n\n  indented\r\n\n", "tab\t\u{1b}", "K\u{f6}ln", "${host.name}", "values", "---",
];

fn strings(of: &[&str]) -> BoxedStrategy<Value> {
    select(of.iter().map(|text| Value::from(*text)).collect::<Vec<_>>()).boxed()
}

fn message(descriptor: &MessageDescriptor) -> BoxedStrategy<Value> {
    if let Some(inner) = SCHEMA.inlined(descriptor) {
        return field(&inner, 1);
    }
    let entry = |own: FieldDescriptor| {
        let name = own.name().to_owned();
        field(&own, 0).prop_map(move |value| Some((name.clone(), value))).boxed()
    };
    let oneofs: Vec<_> = descriptor.oneofs().filter(|oneof| !oneof.is_synthetic()).collect();
    let mut entries: Vec<_> = oneofs
        .iter()
        .map(|oneof| prop::strategy::Union::new(oneof.fields().map(entry)).boxed())
        .collect();
    for own in descriptor.fields() {
        let option = SCHEMA.manifest_field(&own);
        if own.containing_oneof().is_some_and(|oneof| !oneof.is_synthetic()) {
            continue;
        } else if option.required || option.default.is_some() {
            entries.push(entry(own));
        } else {
            entries.push(option::of(entry(own)).prop_map(Option::flatten).boxed());
        }
    }
    let name = descriptor.name().to_owned();
    entries.prop_map(move |entries| valid(&name, entries.into_iter().flatten().collect())).boxed()
}

fn field(own: &FieldDescriptor, items_min: usize) -> BoxedStrategy<Value> {
    match own.kind() {
        prost_reflect::Kind::Message(entry) if own.is_map() => {
            let values = value(own, entry.map_entry_value_field().kind());
            let entries = collection::btree_map(select(STRINGS), values, items_min..3);
            entries.prop_map(Value::from_iter).boxed()
        }
        kind if own.is_list() => {
            collection::vec(value(own, kind), items_min..3).prop_map(Value::from).boxed()
        }
        kind => value(own, kind),
    }
}

fn value(own: &FieldDescriptor, kind: prost_reflect::Kind) -> BoxedStrategy<Value> {
    use prost_reflect::Kind::{Bool, Enum, Message, String};
    let digest = format!("sha256:{}", "0e".repeat(32));
    let values = r#"{"a":{"empty":{},"list":[],"none":null},"b":["007",0.5,"yes"]}"#;
    match (kind, SCHEMA.manifest_field(own).unit(), own.name()) {
        (Message(inner), ..) => message(&inner),
        (Enum(words), ..) => {
            let words: Vec<_> = words.values().skip(1).map(|word| json!(word.name())).collect();
            select(words).boxed()
        }
        (Bool, _, "required" | "stopped_on") => Just(json!(true)).boxed(),
        (Bool, ..) => any::<bool>().prop_map(Value::from).boxed(),
        (_, Unit::Name, _) => strings(&["web", "007", "yes"]),
        (_, Unit::Values, _) => strings(&[values, &digest]),
        (_, _, "set") => strings(&[values, &digest, "null", "[]", "{}", "0", r#""""#, r#""010""#]),
        (_, _, "field") => strings(&["url", "ownerUrl"]),
        (String, ..) => strings(STRINGS),
        (_, Unit::Port, _) => select(vec![json!(0), json!(80), json!(65_535)]).boxed(),
        _ => select([0, 1, 1_000, 1_536, 90_000, 64 << 20, u32::MAX].map(Value::from).to_vec())
            .boxed(),
    }
}

/// Removes the combinations that the API never returns.
fn valid(message: &str, mut json: Value) -> Value {
    match message {
        "Application" => {
            json["artifacts"] = json!({ "main": "web:1" });
            if json["process"]["migrations"][0].is_object() {
                json["process"]["migrations"][0]["name"] = "first".into();
                json["artifacts"]["first"] = "migrate:1".into();
            }
            if json["process"]["network"]["host"] == true {
                json["process"]["network"] = Value::Null;
            }
            if json["driver"] != "DRIVER_KIND_CONTAINER" {
                json["process"]["without_init"] = Value::Null;
            }
        }
        "TaskSpec" => {
            let of_groups = ["group", "host_selector", "depends_on", "restart", "sidecar_of"];
            for key in
                ["after", "namespace", "correct_drift", "chart", "migrations", "stop_after_ms"]
                    .into_iter()
                    .chain(of_groups)
                    .chain(["reservations", "failover_without_data", "address"])
            {
                json["process"][key] = Value::Null;
            }
        }
        "Process" => {
            let options = json["file_options"].as_object().into_iter().flat_map(|all| all.values());
            let options =
                options.filter(|own| own["executable"] == true || own["template"] == true);
            let paths = json["files"].as_object().into_iter().flat_map(|files| files.keys());
            json["file_options"] = paths.cloned().zip(options.cloned()).collect();
            let paths = json["tmpfs"].as_object().into_iter().flat_map(|mounts| mounts.keys());
            json["tmpfs_options"] = paths.cloned().zip(["exec,mode=1777"]).collect();
        }
        "RoleBindingDraft" if json["limited"].is_object() => {
            let selector = if json["role"].is_null() { "ring!=pilot" } else { "ring=007" };
            let roles = ["ROLE_VIEWER", "ROLE_SUPPORT"];
            json["limited"] =
                json!({ "roles": roles, "selector": selector, "deployments": ["007"] });
            (json["role"], json["more_roles"]) = (Value::Null, Value::Null);
        }
        "Network" if json["disabled"] == true => json = json!({ "disabled": true }),
        "Network" if json["host"] == true => json = json!({ "host": true }),
        "Reservations" if json == json!({}) => json["cpu_millis"] = 0.into(),
        "Chart" => {
            for (_, secret) in json["secrets"].as_object_mut().into_iter().flatten() {
                *secret = json!({ "name": secret["name"], "key": secret["key"] });
            }
        }
        "SecretRef" if json["path"].as_str().is_some_and(|path| !path.is_empty()) => {
            json["file"] = true.into();
        }
        _ => {}
    }
    json
}

fn drafts(kind: Kind) -> BoxedStrategy<v1::Document> {
    let of = |name: String| message(&SCHEMA.descriptor(&format!("muster.v1.{name}")).unwrap());
    let (drafts, resource) = match kind {
        Kind::Simple(simple) => {
            let draft = move |spec| json!({ "spec": { simple.field(): spec } });
            let resource = format!("tenants/acme/{}/007", simple.plural());
            (of(kind.name() + "Spec").prop_map(draft).boxed(), resource)
        }
        _ => {
            let resource = match kind {
                Kind::Tenant => "tenants/acme".to_owned(),
                Kind::Package => "tenants/acme/packages/shop/versions/1.10".to_owned(),
                Kind::RoleBinding => "tenants/acme/bindings/ann".to_owned(),
                Kind::IdentityProvider => "providers/company".to_owned(),
                _ => format!("tenants/acme/{}s/yes", kind.draft_key()),
            };
            (of(kind.name() + "Draft"), resource)
        }
    };
    let is_complete = move |draft: &Value| match kind {
        Kind::Tenant => draft["display_name"].as_str().is_some_and(|name| !name.is_empty()),
        Kind::RoleBinding => draft["role"].is_string() || draft["limited"].is_object(),
        _ => !kind.has_spec() || draft["spec"].is_object(),
    };
    let document = move |mut draft: Value| {
        draft["resource"] = resource.as_str().into();
        draft.as_object_mut().unwrap().remove("if_revision");
        SCHEMA.read(&json!({ kind.draft_key(): draft })).unwrap()
    };
    drafts.prop_filter("has a spec", is_complete).prop_map(document).boxed()
}

/// The draft as it would be stored: with the defaults of its kind, and without empty parts.
fn stored(mut document: v1::Document) -> v1::Document {
    match &mut document.draft {
        Some(Draft::Object(draft)) => {
            draft.spec = with_defaults(draft.spec.take());
            if let Some(v1::object_spec::Spec::Task(task)) = &mut draft.spec.as_mut().unwrap().spec
            {
                task.process.get_or_insert_default();
            }
        }
        Some(Draft::Package(draft)) => {
            draft.catalog.get_or_insert_default();
            for application in &mut draft.applications {
                let process = application.process.get_or_insert_default();
                process.chart.get_or_insert_default();
                process.network.take_if(|network| network.host);
            }
        }
        Some(Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. })) => {
            let strategy = spec.strategy.get_or_insert_default();
            if strategy.on_failure() == v1::OnFailure::Unspecified {
                strategy.set_on_failure(v1::OnFailure::Rollback);
            }
        }
        _ => {}
    }
    document
}

#[test]
fn export_followed_by_read_gives_the_same_draft() {
    // A new installation, whose images have all defaults that a container can get.
    let mut state = State::default();
    state.globals.feature_level = FEATURE_LEVEL_MAX;
    let image = json!({
        "ports": { "tcp-80": 80 }, "readiness_probe": { "exec": { "command": ["true"] } }, "stop_grace_ms": 10_000,
    });
    let images: ImageDefaults = (0..3).map(|index| (index, SCHEMA.read(&image).unwrap())).collect();
    for kind in Kind::applicable() {
        let config = ProptestConfig { cases: 150, failure_persistence: None, ..Default::default() };
        let seeded = TestRunner::deterministic().new_rng();
        let result = TestRunner::new_with_rng(config, seeded).run(&drafts(kind), |draft| {
            let text = serde_saphyr::to_string(&canonical(&SCHEMA, &draft)).unwrap();
            let file = v1::ManifestFile { name: String::new(), text: text.clone() };
            let document = documents(&[file]).unwrap().remove(0);
            let read = document.draft(&SCHEMA, "other");
            let mut read =
                read.map_err(|errors| TestCaseError::fail(format!("{errors:?}\n{text}")))?;
            document.fill_defaults(&state, &images, &mut read);
            prop_assert_eq!(stored(read), stored(draft), "{}", text);
            Ok(())
        });
        assert!(result.is_ok(), "{kind:?}: {}", result.unwrap_err());
    }
}

#[test]
fn export_as_written_has_no_status_records_or_defaults() {
    let written = json!({
        "apiVersion": "muster/v1", "kind": "Deployment",
        "metadata": { "name": "shop", "annotations": { "owner": "ann" } },
        "spec": { "package": "shop", "version": "1", "targets": { "clusters": ["north"] } },
    });
    let mut exported = written.clone();
    exported["status"] = json!({ "text": "running" });
    exported["metadata"]["tenant"] = "acme".into();
    exported["metadata"]["revision"] = 7.into();
    exported["metadata"]["annotations"]["muster/compose"] = "{}".into();
    exported["spec"]["restarts"] = 2.into();
    exported["spec"]["stopped"] = false.into();
    assert_eq!(super::as_written(&SCHEMA, exported), written);
}

#[test]
fn export_as_written_has_no_defaults_in_lists_but_keeps_those_of_earlier_releases() {
    let package = |application: Value| {
        json!({
            "apiVersion": "muster/v1", "kind": "Package", "metadata": { "name": "shop" },
            "spec": { "version": "1", "applications": [application] },
        })
    };
    let web = json!({
        "name": "web", "version": "1.0.0", "driver": "container", "numPartitions": 2,
        "image": format!("sha256:{}", "1".repeat(64)), "init": false,
        "limits": { "memory": "64MiB" }, "stopGrace": "5s",
    });
    let written = super::as_written(&SCHEMA, package(web));
    let web = &written["spec"]["applications"][0];
    assert!(web.get("init").is_none(), "{web}");
    assert!(web["limits"]["memory"] == "64MiB" && web["stopGrace"] == "5s", "{web}");
}

#[test]
fn export_as_written_has_only_the_stops_of_a_manifest() {
    let stopped =
        json!({ "spec": { "stopped": true, "stoppedOn": { "north": true, "south": true } } });
    let spec = |applied: &str| super::without_manual_stops(stopped.clone(), applied)["spec"].take();
    assert_eq!(spec("/spec/version"), json!({}));
    assert_eq!(spec("/spec/stoppedOn/north"), json!({ "stoppedOn": { "north": true } }));
    assert_eq!(spec("/spec/stoppedOn")["stoppedOn"], stopped["spec"]["stoppedOn"]);
}

#[test]
fn package_keeps_the_annotations_of_muster_that_its_manifest_omits() {
    let text = "{apiVersion: muster/v1, kind: Package, metadata: {name: shop}, spec: {version: '1', \
        applications: [{name: web, version: 1.0.0, driver: exec, numPartitions: 1, image: web}]}}";
    let file = v1::ManifestFile { name: "shop.yaml".to_owned(), text: text.to_owned() };
    let document = documents(&[file]).unwrap().remove(0);
    let draft = document.draft(&SCHEMA, "acme").unwrap();
    let mut manifest = canonical(&SCHEMA, &draft);
    manifest["metadata"]["annotations"] = json!({ "muster/compose": "{}", "owner": "ann" });
    let present = crate::Present { manifest, applied: Default::default(), revision: 1 };
    let change = document.merge(&SCHEMA, draft, Some(&present)).unwrap();
    let Some(Draft::Package(package)) = change.document.draft else { panic!("a package") };
    assert_eq!(Vec::from_iter(package.annotations.into_keys()), ["muster/compose"]);
}
