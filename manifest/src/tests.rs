//! Valid manifests are parsed; invalid ones are rejected with the field or line.

use super::*;
use api::{json::Schema, v1};
use serde_json::{Value, json};
use std::sync::LazyLock;

pub(crate) static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::load().unwrap());

pub(crate) fn split(text: &str) -> Vec<Document> {
    documents(&[v1::ManifestFile { name: "f.yaml".into(), text: text.into() }]).unwrap()
}

/// The drafts of a file, or the errors of its first invalid manifest.
pub(crate) fn parse(text: &str, tenant: &str) -> Result<Vec<v1::Document>, Errors> {
    split(text).iter().map(|document| document.draft(&SCHEMA, tenant)).collect()
}

fn resource_name(document: &v1::Document) -> String {
    Target::of(document).unwrap().resource
}

const GOOD: &str = "
apiVersion: muster/v1
kind: Cluster
metadata: {name: north, labels: {color: blue}}
spec: {environment: production, members: [h1, h2]}
---
apiVersion: muster/v1
kind: Deployment
metadata:
  name: shop
spec:
  package: shop
  version: '1.0'
  targets: {selector: {color: blue}}
  overrides:
    web: {numPartitions: 3, env: {A: b}, limits: {cpu: 250m, memory: 64MiB}}
";

#[test]
fn manifests_of_one_file_are_read_in_order() {
    let all = parse(GOOD, "acme").unwrap();
    let names: Vec<_> = all.iter().map(resource_name).collect();
    assert_eq!(names, ["tenants/acme/clusters/north", "tenants/acme/deployments/shop"]);
    let Some(v1::document::Draft::Deployment(draft)) = &all[1].draft else {
        unreachable!("the second is a deployment")
    };
    let web = &draft.spec.as_ref().unwrap().overrides["web"];
    assert_eq!(web.num_partitions, Some(3));
    assert_eq!(web.limits.unwrap().memory_bytes, 64 << 20);
}

/// Documents with most fields that a package, a registry and a deployment can have.
const DETAILED: &str = "
---
apiVersion: muster/v1
kind: Package
metadata: {name: shop, annotations: {by: ann}}
spec:
  version: '1.0'
  applications:
  - {name: web, version: '2', driver: wasm, numPartitions: 2, image: 'sha256:00', zones: [z1],
     limits: {cpu: 250m, memory: 1536KiB}, onDisconnect: stop, stopGrace: 1500ms,
     env: {A: '3', B: {secret: {name: s, key: k}}}}
  - name: api
    version: '2'
    driver: exec
    numPartitions: 2
    image: 'sha256:00'
    stateless: true
    ports: {http: auto, admin: 9000}
    startupProbe: {exec: {command: [./ready]}}
    readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 5}
    livenessProbe: {tcpSocket: {port: 9000}}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: careful}
spec:
  package: shop
  version: '1.0'
  targets: {selector: {sells: food}}
  strategy:
    waves: [{selector: {ring: test}, soak: 1h}, {count: 5}, {percent: 50, soak: 90s}]
    onFailure: pause
  onClusters: [{targets: {clusters: [south]}, overrides: {api: {env: {GREETING: ciao}}}}]
  stopped: true
  restarts: 2
---
apiVersion: muster/v1
kind: Registry
metadata: {name: main, labels: {team: web}}
spec: {address: 'oci://charts.example.com/stable', type: helm, credentials: main-login}
";

#[test]
fn printed_yaml_can_be_applied() {
    for document in parse(&format!("{GOOD}{DETAILED}"), "acme").unwrap() {
        let text = serde_saphyr::to_string(&change::canonical(&SCHEMA, &document)).unwrap();
        assert_eq!(parse(&text, "another").unwrap(), [document], "{text}");
    }
}

#[test]
fn yaml_error_names_the_line_in_the_file() {
    let text = GOOD.replace("package: shop", "package: [shop]");
    let line = text.lines().position(|line| line.contains("[shop]")).unwrap() + 1;
    let errors = parse(&text, "acme").unwrap_err();
    assert_eq!((errors[0].document, errors[0].line as usize), (2, line), "{errors:?}");
}

#[test]
fn invalid_manifest_error_names_field_or_line() {
    let head = "apiVersion: muster/v1\n";
    let deploy = "kind: Deployment\nmetadata: {name: a}\nspec: ";
    let package = "kind: Package\nmetadata: {name: a}\nspec: ";
    let cases = [
        ("no yaml", "a: [".to_owned()),
        ("no version", "kind: Tenant\nmetadata: {name: a}".to_owned()),
        ("other version", "apiVersion: v2\nkind: Tenant\nmetadata: {name: a}".to_owned()),
        ("unknown kind", format!("{head}kind: Pod\nmetadata: {{name: a}}")),
        ("no kind", format!("{head}metadata: {{name: a}}")),
        ("no name", format!("{head}kind: Tenant\nmetadata: {{}}")),
        ("no metadata", format!("{head}kind: Tenant")),
        ("unknown field above", format!("{head}kind: Tenant\nmetadata: {{name: a}}\nstate: {{}}")),
        ("unknown metadata", format!("{head}kind: Tenant\nmetadata: {{name: a, x: b}}")),
        ("unknown spec field", format!("{head}kind: Host\nmetadata: {{name: a}}\nspec: {{x: b}}")),
        ("list for text", format!("{head}kind: Host\nmetadata: {{name: a}}\nspec: {{zone: [b]}}")),
        ("no targets", format!("{head}{deploy}{{package: p, version: v}}")),
        (
            "both targets",
            format!(
                "{head}{deploy}{{package: p, version: v, targets: {{clusters: [c], selector: {{a: b}}}}}}"
            ),
        ),
        ("neither target", format!("{head}{deploy}{{package: p, version: v, targets: {{}}}}")),
        (
            "bad memory",
            format!(
                "{head}{deploy}{{package: p, version: v, targets: {{clusters: [c]}}, overrides: {{w: {{limits: {{memory: lots}}}}}}}}"
            ),
        ),
        (
            "bad driver",
            format!(
                "{head}{package}{{version: v, applications: [{{name: a, version: v, driver: jar, numPartitions: 1, image: d}}]}}"
            ),
        ),
        (
            "bad policy",
            format!(
                "{head}{package}{{version: v, applications: [{{name: a, version: v, driver: wasm, numPartitions: 1, image: d, onDisconnect: hope}}]}}"
            ),
        ),
        (
            "bad role",
            format!("{head}kind: RoleBinding\nmetadata: {{name: a}}\nspec: {{role: king}}"),
        ),
    ];
    for (case, text) in cases {
        let errors = parse(&text, "acme").expect_err(case);
        let [error] = errors.as_slice() else { panic!("{case} is one error: {errors:?}") };
        assert!(
            error.file == "f.yaml" && error.line > 0 && !error.remedy.is_empty(),
            "{case}: {error:?}"
        );
        assert_eq!(error.field.is_empty(), case == "no yaml", "{case}: {error:?}");
    }
}

/// The names of the clusters in a text, or the error.
fn clusters(text: &str) -> Result<Vec<String>, Errors> {
    let all = parse(text, "acme")?;
    Ok(all.iter().map(|draft| resource_name(draft).rsplit('/').next().unwrap().into()).collect())
}

#[test]
fn documents_are_found_however_they_begin_and_end() {
    let of = |name| format!("apiVersion: muster/v1\nkind: Cluster\nmetadata: {{name: {name}}}\n");
    let (a, b) = (of("a"), of("b"));
    let inline = "{apiVersion: muster/v1, kind: Cluster, metadata: {name: b}}";
    for text in [
        format!("{a}---\n{b}"),
        format!("--- # first\n{a}--- {inline}\n"),
        format!("\u{feff}# Copyright\n---\n{a}---\n---\n# nothing\n---\n{b}"),
        format!("{a}---\n\u{feff}{b}"),
        format!("{a}\u{feff}{b}"),
        format!("\u{feff}---\n{a}\u{feff}---\n{b}"),
        format!("%YAML 1.2\n---\n{a}...\n%YAML 1.1\n---\n{b}...\n"),
        format!("%YAML 1.2\n---\n{a}%YAML 1.2\n---\n{b}"),
        format!("{a}...\n{b}"),
        format!("{a}---\n{b}").replace('\n', "\r\n"),
        format!("{a}---\n{b}").replace('\n', "\r"),
    ] {
        assert_eq!(clusters(&text), Ok(vec!["a".to_owned(), "b".to_owned()]), "{text:?}");
        let broken = text.replace("name: b", "nom: b");
        let line = broken.replace("\r\n", "\n").replace('\r', "\n");
        let line = line.lines().position(|line| line.contains("nom")).unwrap() + 1;
        let errors = clusters(&broken).unwrap_err();
        let error = errors.iter().find(|error| error.field == "metadata.nom").unwrap();
        assert_eq!((error.document, error.line as usize), (2, line), "{text:?}: {error:?}");
    }
}

#[test]
fn utf_8_and_utf_16_are_read() {
    let text = "name: K\u{f6}ln \u{1f600}\n";
    let of = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
    let (little, big) = (of(u16::to_le_bytes), of(u16::to_be_bytes));
    for bytes in [
        text.as_bytes().to_vec(),
        [&[0xff, 0xfe][..], &little].concat(),
        [&[0xfe, 0xff][..], &big].concat(),
        little.clone(),
        big,
    ] {
        assert_eq!(text::decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
    }
    let latin = b"name: a\nby: J\xfcrgen\n".to_vec();
    let appended = [text.as_bytes(), &little].concat();
    let cut = [&[0xff, 0xfe][..], &little, &[0]].concat();
    for bytes in [latin, appended, cut] {
        assert_eq!(text::decode(&bytes), Err(2), "{bytes:?}");
    }
    assert_eq!(text::decode(b""), Ok(String::new()));
}

#[test]
fn texts_stay_as_they_are_written() {
    let values = [
        "8080",
        "true",
        "yes",
        "No",
        "1.10",
        "007",
        "0e1234",
        "0x1F",
        "1_000",
        "+5",
        "1e999",
        ".inf",
        "2024-01-31",
        "12:30",
        "-0",
        "secret",
    ];
    for value in values {
        let text = format!(
            "apiVersion: muster/v1\nkind: Deployment\nmetadata: {{name: a, labels: {{b: {value}}}}}\n\
             spec:\n  package: p\n  version: {value}\n  targets: {{clusters: [{value}]}}\n  overrides:\n    \
             web:\n      env: {{A: {value}, B: {value} }}\n    db:\n      env:\n        A: {value}   # as it is\n        B: &it {value}\n        C: *it\n"
        );
        let all = parse(&text, "acme").unwrap();
        let Some(v1::document::Draft::Deployment(draft)) = &all[0].draft else {
            unreachable!("a deployment")
        };
        let spec = draft.spec.as_ref().unwrap();
        assert_eq!((draft.labels["b"].as_str(), spec.version.as_str()), (value, value));
        let literal = v1::Value { value: Some(v1::value::Value::Literal(value.into())) };
        let env = |name: &str| spec.overrides[name].env.values().cloned().collect::<Vec<_>>();
        assert_eq!(env("web"), vec![literal.clone(); 2]);
        assert_eq!(env("db"), vec![literal; 3]);
    }
    let registry =
        "apiVersion: muster/v1\nkind: Registry\nmetadata: {name: a, labels: {gpu: }}\nspec: ";
    let all = parse(&format!("{registry}{{address: 1.10, credentials: 007}}"), "acme");
    let all = all.unwrap();
    let Some(v1::document::Draft::Object(draft)) = &all[0].draft else {
        unreachable!("a registry")
    };
    assert_eq!(draft.labels["gpu"], "");
    let fields = format!("{:?}", draft.spec);
    assert!(fields.contains("\"1.10\"") && fields.contains("\"007\""), "{fields}");
}

#[test]
fn memory_without_a_unit_is_rejected_unless_muster_printed_it() {
    let memory = |value: &str| {
        let text = format!(
            "apiVersion: muster/v1\nkind: Deployment\nmetadata: {{name: a}}\n\
             spec: {{package: p, version: v, targets: {{clusters: [c]}}, overrides: {{w: {{limits: {{memory: {value}}}}}}}}}"
        );
        let all = parse(&text, "acme")?;
        let Some(v1::document::Draft::Deployment(draft)) = &all[0].draft else {
            unreachable!("a deployment")
        };
        Ok(draft.spec.as_ref().unwrap().overrides["w"].limits.unwrap().memory_bytes)
    };
    let rejected: Errors = memory("512").unwrap_err();
    let rejected = &rejected[0];
    assert!(rejected.remedy.ends_with("write 512MiB"), "{rejected:?}");
    assert!(
        rejected.line == 4 && rejected.field == "spec.overrides.w.limits.memory",
        "{rejected:?}"
    );
    for (value, bytes) in
        [("512MiB", 512 << 20), ("50000000", 50_000_000), ("'1000'", 1_000), ("0", 0)]
    {
        assert_eq!(memory(value), Ok(bytes), "{value}");
    }
}

#[test]
fn remedy_says_what_to_write() {
    let cluster = "apiVersion: muster/v1\nkind: Cluster\n";
    for (text, message, remedy) in [
        ("metadata:\n  name: a\n  name: b", "5 metadata.name: `name` is repeated", "keep one"),
        ("metadata:\n  name:\n", "4 metadata.name: `name` has no value", "set metadata.name"),
        (
            "metadata:\n  name: a\n  labls: {}",
            "5 metadata.labls: unknown field `labls`",
            "`labels`?",
        ),
        ("metadata: {name: North_1}", "3 metadata.name: `name` cannot be \"North_1\"", "north-1"),
        ("metadata:\n\tname: a", "4 ", "write line 4 with ordinary spaces"),
        ("metadata:\n\u{a0}\u{a0}name: a", "3 ", "write line 4 with ordinary spaces"),
        (
            "metadata: {name: a}\nspec:\n  members: b",
            "5 spec.members: `members` must be a list",
            "[a, b]",
        ),
        ("metadata:\u{a0}{name: a}", "", "ordinary spaces"),
        ("metadata: {name: a, annotations: {b: c: d}}", "3 ", "quote"),
        ("metadata:\n  name: a\n  annotations:\n    b: c: d", "6 ", "quote"),
        (
            "metadata: {name: a, revision: 1.5}",
            "3 metadata.revision: `revision` must be a whole",
            "write one",
        ),
        (
            "metadata: {name: a, labels: {a.b/c: [d]}}",
            "3 metadata.labels[\"a.b/c\"]: ",
            "write one",
        ),
        (
            "metadata: {name: a, \"\\e[2J\": b}",
            "3 metadata[\"\\u{1b}[2J\"]: unknown field `\\u{1b}[2J`",
            "write",
        ),
    ] {
        let errors = clusters(&format!("{cluster}{text}")).unwrap_err();
        let is_expected = |error: &v1::ManifestError| {
            format!("{} {}: {}", error.line, error.field, error.message).starts_with(message)
                && error.remedy.contains(remedy)
        };
        assert!(errors.iter().any(is_expected), "{text:?}: {errors:?}");
    }
}

#[test]
fn all_errors_of_a_manifest_are_found() {
    let text = "apiVersion: muster/v1\nkind: Package\nmetadata: {name: a}\nspec:\n  version: 1\n  applications:\n\
        \x20 - name: a\n    version: 1\n    driver: jar\n    imag: x\n    limits: {memory: lots}\n\
        \x20 - {name: b, version: 1, driver: exec, numPartitions: 1, image: x, ports: {http: 70000}}\n";
    let errors = parse(text, "acme").unwrap_err();
    let found: Vec<_> = errors.iter().map(|error| (error.line, error.field.as_str())).collect();
    let expected = [
        (9, "spec.applications[0].driver"),
        (10, "spec.applications[0].imag"),
        (11, "spec.applications[0].limits.memory"),
        (12, "spec.applications[1].ports.http"),
    ];
    assert_eq!(found, expected);
}

#[test]
fn anchors_and_merge_keys_work() {
    let text = "apiVersion: muster/v1\nkind: Cluster\nmetadata:\n  name: a\n  labels: &common {a: 1.10, b: x}\n\
        \x20 annotations:\n    <<: *common\n    b: own\n";
    let manifest = change::canonical(&SCHEMA, &parse(text, "acme").unwrap()[0]);
    assert_eq!(manifest["metadata"]["annotations"], json!({ "a": "1.10", "b": "own" }));
}

#[test]
fn aliases_and_nesting_cannot_exhaust_memory_or_stack() {
    let head = "apiVersion: muster/v1\nkind: Cluster\nmetadata: {name: a}\nstatus:\n";
    let level = |at: usize| format!("  l{at}: &l{at} [{}]\n", format!("*l{},", at - 1).repeat(9));
    let deep = format!("{head}  l0: &l0 [x]\n{}", (1..12).map(level).collect::<String>());
    let wide = format!("{head}  a: &a {}\n  b: [{}]\n", "x".repeat(1 << 20), "*a,".repeat(90));
    let chain = (1..200).map(|at| format!("  l{at}: &l{at} [*l{}]\n", at - 1)).collect::<String>();
    let nested = format!("{head}  a: {}{}\n", "[".repeat(60), "]".repeat(60));
    for text in [&deep, &wide, &format!("{head}  l0: &l0 [x]\n{chain}"), &nested] {
        let errors = parse(text, "acme").unwrap_err();
        assert!(errors[0].remedy.contains("aliases"), "{errors:?}");
    }
    let files =
        [v1::ManifestFile { name: String::new(), text: format!("---\n{nested}").repeat(6) }];
    assert!(documents(&files).is_err(), "several of them end the request");
}

#[test]
fn rejections_name_the_fields_of_the_manifest() {
    let documents = split(&format!("{GOOD}{DETAILED}"));
    for (document, field, path, line) in [
        (0, "cluster.spec.members[1]", "spec.members[1]", 5),
        (0, "if_revision", "metadata.revision", 4),
        (1, "spec.overrides[web].num_partitions", "spec.overrides.web.numPartitions", 16),
        (1, "spec.overrides[web].limits.memory_bytes", "spec.overrides.web.limits.memory", 16),
        (2, "package.applications[1].artifacts[main]", "spec.applications[1].image", 32),
        (2, "spec.applications[0].stop_grace_ms", "spec.applications[0].stopGrace", 26),
        (4, "object.spec.registry.address", "spec.address", 56),
    ] {
        let error = documents[document].locate(&api::reason::bad_field(field, "", ""));
        assert_eq!((error.field.as_str(), error.line), (path, line), "{field}");
    }
}

/// The manifest and the changed fields after a patch of the deployment in `GOOD`.
fn patched(fields: &str) -> Result<(Value, Vec<String>), Errors> {
    let manifest = change::canonical(&SCHEMA, &parse(GOOD, "acme").unwrap()[1]);
    let present = Present { manifest, applied: Default::default(), revision: 7 };
    let text = format!(
        "apiVersion: muster/v1\nkind: Deployment\nmetadata: {{name: shop}}\nspec: {fields}"
    );
    let change =
        split(&text)[0].patch((&SCHEMA, &model::State::default()), "acme", Some(&present))?;
    let fields = change.fields.into_iter().map(|change| change.field).collect();
    Ok((change::canonical(&SCHEMA, &change.document)["spec"].take(), fields))
}

#[test]
fn replicas_are_partitions_and_default_to_one() {
    let package = |fields: &str| {
        let text = format!(
            "apiVersion: muster/v1\nkind: Package\nmetadata: {{name: a}}\n\
            spec: {{version: 1, applications: [{{name: a, version: 1, driver: exec, image: x{fields}}}]}}"
        );
        parse(&text, "acme")
    };
    assert_eq!(package("").unwrap(), package(", numPartitions: 1").unwrap());
    assert_eq!(package(", replicas: 3").unwrap(), package(", numPartitions: 3").unwrap());
    assert_eq!(
        package(", replicas: 3, numPartitions: 3").unwrap_err()[0].remedy,
        "keep one of them"
    );
    assert_eq!(parse(&GOOD.replace("numPartitions", "replicas"), "acme"), parse(GOOD, "acme"));
    let (spec, fields) = patched("{overrides: {web: {replicas: 5}}}").unwrap();
    assert_eq!(fields, ["spec.overrides.web.numPartitions"]);
    assert_eq!(spec["overrides"]["web"]["numPartitions"], 5);
}

#[test]
fn removal_of_a_missing_label_or_item_gets_a_warning() {
    let north = |labels: &str, members: &str| {
        format!(
            "apiVersion: muster/v1\nkind: Cluster\nmetadata: {{name: north, labels: {labels}}}\nspec: {{members: {members}}}"
        )
    };
    let draft = &parse(&north("{role: till}", "[h1, h2]"), "acme").unwrap()[0];
    let manifest = change::canonical(&SCHEMA, draft);
    let present = Present { manifest, applied: Default::default(), revision: 7 };
    let patch = split(&north("{role: null, rolle: null}", "{$remove: [h1, h22]}")).remove(0);
    let change = patch.patch((&SCHEMA, &model::State::default()), "acme", Some(&present)).unwrap();
    assert_eq!(
        change.warnings.iter().map(|warning| &warning.message).collect::<Vec<_>>(),
        [
            "\"rolle\" is not among the labels, so it is not removed",
            "\"h22\" is not among the members, so it is not removed"
        ]
    );
}

#[test]
fn patch_changes_only_the_fields_that_it_names() {
    let (spec, fields) =
        patched("{overrides: {web: {env: {A: null, C: 1.10}}}, restarts: {$increment: 1}}")
            .unwrap();
    assert_eq!(fields, ["spec.overrides.web.env.A", "spec.overrides.web.env.C", "spec.restarts"]);
    assert_eq!(
        (&spec["overrides"]["web"]["env"], &spec["restarts"]),
        (&json!({ "C": "1.10" }), &json!(1))
    );
    assert_eq!(
        patched("{targets: {clusters: [a]}}").unwrap().0["targets"],
        json!({ "clusters": ["a"] })
    );
    let (same, fields) = patched("{overrides: {db: {env: {A: null}}}}").unwrap();
    assert_eq!((same, fields), patched("{}").unwrap());
    for (patch, field) in [("{stoped: null}", "spec.stoped"), ("{version: null}", "spec.version")] {
        let errors = patched(patch).unwrap_err();
        assert_eq!((errors[0].field.as_str(), errors[0].line), (field, 4), "{patch}");
    }
}

#[test]
fn long_key_above_other_fields_is_rejected_before_paths_repeat_it() {
    let text = GOOD.replace("web:", &format!("{}:", "w".repeat(254)));
    let errors = parse(&text, "acme").unwrap_err();
    assert!(
        errors[0].message.ends_with("has too long a name") && errors[0].field.len() < 150,
        "{errors:?}"
    );
}

#[test]
fn all_kinds_accept_the_same_spellings() {
    let route = |spec: &str| {
        let text =
            format!("{{apiVersion: muster/v1, kind: Route, metadata: {{name: a}}, spec: {spec}}}");
        split(&text).remove(0)
    };
    let read = |spec: &str| route(spec).draft(&SCHEMA, "acme");
    let stripping = read("{deployment: a, stripPrefix: true}").unwrap();
    for flag in ["stripPrefix: yes", "stripPrefix: 'True'", "strip_prefix: true"] {
        assert_eq!(read(&format!("{{deployment: a, {flag}}}")).unwrap(), stripping, "{flag}");
    }
    assert_eq!(read("{stripPrefx: true}").unwrap_err()[0].remedy, "did you mean `stripPrefix`?");

    // The API's name changes an existing route too.
    let manifest = change::canonical(&SCHEMA, &read("{deployment: a}").unwrap());
    let present = Present { manifest, applied: Default::default(), revision: 7 };
    let document = route("{deployment: a, strip_prefix: true}");
    let merged = document.merge(&SCHEMA, stripping, Some(&present));
    let patched = document.patch((&SCHEMA, &model::State::default()), "acme", Some(&present));
    for change in [merged, patched] {
        let changed: Vec<_> = change.unwrap().fields.into_iter().map(|field| field.field).collect();
        assert_eq!(changed, ["spec.stripPrefix"]);
    }

    let registry =
        "{apiVersion: muster/v1, kind: Registry, metadata: {name: a}, spec: {type: helm}}";
    for word in ["HELM", "Helm", "REGISTRY_TYPE_HELM"] {
        assert_eq!(parse(&registry.replace("helm", word), "acme"), parse(registry, "acme"));
    }
}

#[test]
fn targets_and_waves_need_exactly_one_choice() {
    let read =
        |more: &str| parse(&GOOD.replace("targets: {selector: {color: blue}}", more), "acme");
    assert_eq!(read("targets: {selector: {color: blue}, required: false}"), parse(GOOD, "acme"));
    for more in [
        "targets: {clusters: [north], required: true}",
        "targets: {selector: {a: b}, required: true}",
        "targets: {required: false}",
        "targets: {required: true}\n  strategy: {waves: [{count: 0, percent: 5}]}",
    ] {
        let errors = read(more).expect_err(more);
        assert!(errors[0].message.contains("needs exactly one of"), "{more}: {errors:?}");
    }
}

#[test]
fn export_has_an_empty_field_only_if_earlier_releases_had_it() {
    let text = "{apiVersion: muster/v1, kind: Operation, metadata: {name: a}, spec: {action: reboot, all: true}}";
    let spec = change::canonical(&SCHEMA, &parse(text, "acme").unwrap()[0])["spec"].take();
    assert_eq!((spec.get("now"), spec.get("soak")), (Some(&json!(false)), None));
}
