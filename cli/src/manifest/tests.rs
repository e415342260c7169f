//! Valid manifests are parsed; invalid ones are rejected with the field or line.

use super::*;
use crate::resource_kind::ResourceKind;
use std::fs;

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
    let all = parse("f.yaml", GOOD, "acme").unwrap();
    let names: Vec<_> = all.iter().map(|it| resource_name(&it.document)).collect();
    assert_eq!(names, ["tenants/acme/clusters/north", "tenants/acme/deployments/shop"]);
    let Some(v1::document::Draft::Deployment(draft)) = &all[1].document.draft else {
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
    use v1::document::Draft;
    let schema = api::json::Schema::load().unwrap();
    let meta = |resource: String, labels, annotations| {
        let parts: Vec<_> = resource.split('/').collect();
        let name = parts[3].to_owned();
        Some(v1::Meta { resource, name, labels, annotations, revision: 7, ..Default::default() })
    };
    for manifest in parse("f.yaml", &format!("{GOOD}{DETAILED}"), "acme").unwrap() {
        let (kind, printed) = match manifest.document.draft.clone().unwrap() {
            Draft::Cluster(it) => {
                let meta = meta(it.resource, it.labels, it.annotations);
                let cluster = v1::Cluster { meta, spec: it.spec, ..Default::default() };
                (ResourceKind::Cluster, schema.write(&cluster))
            }
            Draft::Package(it) => {
                let meta = meta(it.resource, it.labels, it.annotations);
                let (version, applications) = ("1.0".to_owned(), it.applications);
                (ResourceKind::Package, schema.write(&v1::Package { meta, version, applications }))
            }
            Draft::Deployment(it) => {
                let meta = meta(it.resource, it.labels, it.annotations);
                let status =
                    Some(v1::Status { text: "all of it runs".into(), ..Default::default() });
                let deployment =
                    v1::Deployment { meta, spec: it.spec, status, ..Default::default() };
                (ResourceKind::Deployment, schema.write(&deployment))
            }
            Draft::Object(it) => {
                let meta = meta(it.resource, it.labels, it.annotations);
                let object = schema.write(&v1::Object { meta, spec: it.spec });
                (ResourceKind::Simple("registry"), object.map(crate::resource_kind::of_simple_kind))
            }
            other => unreachable!("{other:?}"),
        };
        let document = to_manifest(kind, &printed.unwrap()).unwrap();
        let text = serde_saphyr::to_string(&document).unwrap();
        // It can be applied only to the resource that was printed.
        let text = text.replacen("\n  revision: 7\n", "\n", 1);
        let again = parse("f.yaml", &text, "another").unwrap();
        assert_eq!(again[0].document, manifest.document, "{text}");
    }
}

#[test]
fn yaml_error_names_the_line_in_the_file() {
    let text = GOOD.replace("package: shop", "package: [shop]");
    let line = text.lines().position(|line| line.contains("[shop]")).unwrap() + 1;
    let failure = parse("f.yaml", &text, "acme").unwrap_err();
    assert!(failure.message.contains(&format!("line {line}")), "{failure:?}");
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
        let failure = parse("f.yaml", &text, "acme").expect_err(case);
        assert!(failure.message.contains("f.yaml"), "{case}: {failure:?}");
        assert!(!failure.remedy.is_empty(), "{case}");
        let located = !failure.field.is_empty() || failure.message.contains("line");
        assert!(located, "{case} says where: {failure:?}");
    }
}

/// The names of the clusters in a text, or the error.
fn clusters(text: &str) -> Result<Vec<String>, Failure> {
    let all = parse("f.yaml", text, "acme")?;
    Ok(all
        .iter()
        .map(|it| resource_name(&it.document).rsplit('/').next().unwrap().into())
        .collect())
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
        let message = clusters(&broken).unwrap_err().message;
        assert!(message.starts_with(&format!("f.yaml#2: line {line} ")), "{text:?}: {message}");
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
        assert_eq!(documents::decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
    }
    let latin = b"name: a\nby: J\xfcrgen\n".to_vec();
    let appended = [text.as_bytes(), &little].concat();
    let cut = [&[0xff, 0xfe][..], &little, &[0]].concat();
    for bytes in [latin, appended, cut] {
        assert_eq!(documents::decode(&bytes), Err(2), "{bytes:?}");
    }
    assert_eq!(documents::decode(b""), Ok(String::new()));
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
        let all = parse("f.yaml", &text, "acme").unwrap();
        let Some(v1::document::Draft::Deployment(draft)) = &all[0].document.draft else {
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
    let all = parse("f.yaml", &format!("{registry}{{address: 1.10, credentials: 007}}"), "acme");
    let all = all.unwrap();
    let Some(v1::document::Draft::Object(draft)) = &all[0].document.draft else {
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
        let all = parse("f.yaml", &text, "acme")?;
        let Some(v1::document::Draft::Deployment(draft)) = &all[0].document.draft else {
            unreachable!("a deployment")
        };
        Ok(draft.spec.as_ref().unwrap().overrides["w"].limits.unwrap().memory_bytes)
    };
    let rejected: Failure = memory("512").unwrap_err();
    assert!(rejected.remedy.ends_with("write 512MiB"), "{rejected:?}");
    assert!(rejected.message.contains("line 4 ") && rejected.field == "memory", "{rejected:?}");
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
        ("metadata:\n  name: a\n  name: b", "line 5 column 3: `name` is there twice", "keep one"),
        ("metadata:\n  name:\n", "line 4 column 7: `name` has no value", "write one"),
        (
            "metadata:\n  name: a\n  labls: {}",
            "line 5 column 3: unknown field `labls`",
            "`labels`?",
        ),
        ("metadata: {name: North_1}", "line 3 column 18: `name` is not valid", "north-1"),
        ("metadata:\n\tname: a", "line 4", "write line 4 with ordinary spaces"),
        ("metadata:\n\u{a0}\u{a0}name: a", "line 3", "write line 4 with ordinary spaces"),
        (
            "metadata: {name: a}\nspec:\n  members: b",
            "line 5 column 12: `members` needs a list",
            "[a, b]",
        ),
        ("metadata:\u{a0}{name: a}", "line 3", "ordinary spaces"),
        ("metadata: {name: a, annotations: {b: c: d}}", "line 3", "quotes"),
        ("metadata:\n  name: a\n  annotations:\n    b: c: d", "line 6", "quotes"),
        ("metadata: {name: a, revision: 1.5}", "`revision` is not a whole number", "write one"),
    ] {
        let rejected = clusters(&format!("{cluster}{text}")).unwrap_err();
        assert!(rejected.message.contains(message), "{text:?}: {rejected:?}");
        assert!(rejected.remedy.contains(remedy), "{text:?}: {rejected:?}");
        assert!(!rejected.message.contains('\n'), "{rejected:?}");
    }
}

#[tokio::test]
async fn tenant_is_looked_up_only_for_manifests_without_one() {
    let file = |text: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), format!("apiVersion: muster/v1\n{text}\n")).unwrap();
        file
    };
    let missing = || Failure::of(crate::failure::exit::ERROR, "NO_LEADER", "none".into(), "wait");
    for (text, asks) in [
        ("kind: Tenant\nmetadata: {name: t}", false),
        ("kind: Cluster\nmetadata: {name: c, tenant: t}", false),
        ("kind: Cluster\nmetadata: {name: c}", true),
    ] {
        let found = read(file(text).path(), async || Err(missing())).await;
        assert_eq!(found.is_err(), asks, "{text}");
        if let Err(failure) = found {
            assert_eq!(failure, missing(), "the document is not to blame");
        }
    }
}

#[tokio::test]
async fn at_most_500_manifests_are_read() {
    let acme = async || Ok("acme".to_owned());
    let write = |number: usize| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let one = |at| format!("apiVersion: muster/v1\nkind: Tenant\nmetadata: {{name: t{at}}}\n");
        fs::write(file.path(), (0..number).map(one).collect::<Vec<_>>().join("---\n")).unwrap();
        file
    };
    assert_eq!(read(write(500).path(), acme).await.unwrap().len(), 500);
    let rejected = read(write(501).path(), acme).await.unwrap_err();
    assert_eq!((rejected.exit, rejected.field.as_str()), (crate::failure::exit::USAGE, "file"));
    assert!(rejected.remedy.contains("500"), "{}", rejected.remedy);
}
