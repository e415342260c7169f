//! A deploy replaces the image, and loses no setting.

mod network;
mod no_effect;
mod overrides;
mod sidecars;
mod stopped;
mod values;

use super::*;
use crate::tests::{SCHEMA, parse};
use model::{Caller, Command, FEATURE_LEVEL_MAX, Stamp, Timestamp};
use serde_json::{Value, json};

/// A tenant with the cluster `north`.
struct Shop(State);

impl Shop {
    fn new() -> Self {
        let mut shop = Self(State::default());
        shop.0.globals.feature_level = FEATURE_LEVEL_MAX;
        shop.apply("{apiVersion: muster/v1, kind: Tenant, metadata: {name: acme}}");
        shop.apply("{apiVersion: muster/v1, kind: Cluster, metadata: {name: north}}");
        shop
    }

    fn decide(&mut self, command: &Command) {
        let stamp = Stamp {
            time: Timestamp(1),
            feature_level: FEATURE_LEVEL_MAX,
            caller: Caller::System,
            request_id: None,
        };
        self.0.apply(&stamp, command).outcome.result.unwrap();
    }

    fn apply(&mut self, text: &str) {
        self.decide(&convert::draft::batch(parse(text, "acme").unwrap()).unwrap());
    }

    /// Registers the image whose digest repeats `digit`.
    fn image(&mut self, digit: char, name: &str, more: &Value) -> v1::Application {
        let digest = digest(digit);
        let mut json = json!({
            "name": name, "version": "1.0", "driver": "container", "num_partitions": 1, "stateless": true,
            "artifacts": { "main": digest }, "limits": {}, "on_disconnect": "keep_running", "stop_grace_ms": 1000,
        });
        json.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let image: v1::Application = SCHEMA.read(&json).unwrap();
        self.decide(&Command::RegisterImage {
            tenant: Name::new("acme").unwrap(),
            digest: digest.parse().unwrap(),
            size_bytes: 1,
            application: Box::new(convert::package::application_from_proto(image.clone()).unwrap()),
            parts: Default::default(),
        });
        image
    }

    /// Stores a package of these applications, and deploys it as `shop`.
    fn manifest(&mut self, version: &str, applications: &[(&str, char, &str)]) {
        let application = |(name, digit, more): &(&str, char, &str)| {
            format!(
                "{{name: {name}, version: '1.0', driver: container, numPartitions: 1, image: '{}', {more}}}",
                digest(*digit)
            )
        };
        let applications = applications.iter().map(application).collect::<Vec<_>>().join(",");
        self.apply(&format!(
            "{{apiVersion: muster/v1, kind: Package, metadata: {{name: shop}}, \
              spec: {{version: {version}, applications: [{applications}]}}}}\n---\n\
             {{apiVersion: muster/v1, kind: Deployment, metadata: {{name: shop}}, \
              spec: {{package: shop, version: {version}, targets: {{clusters: [north]}}, strategy: {{waves: [{{count: 1}}]}}}}}}"
        ));
    }

    /// Deploys an image as `shop`, and returns the number of changed fields.
    fn deploy(&mut self, image: &v1::Application, mut request: Value) -> Result<usize, Rejection> {
        (request["tenant"], request["name"]) = ("acme".into(), "shop".into());
        request["targets"] = json!({ "clusters": ["north"] });
        let request = SCHEMA.read(&request).unwrap();
        check(&request)?;
        let changes = deploy(&SCHEMA, &self.0, &request, &Source::Image(Box::new(image.clone())))?;
        let fields = changes.iter().map(|change| change.fields.len()).sum();
        self.decide(&convert::draft::batch(
            changes.into_iter().map(|change| change.document).collect(),
        )?);
        Ok(fields)
    }

    fn spec(&self) -> v1::DeploymentSpec {
        deployment_draft(&self.0, &Name::new("acme").unwrap(), &Name::new("shop").unwrap())
            .spec
            .unwrap()
    }

    fn applications(&self) -> Vec<v1::Application> {
        let spec = self.spec();
        stored(&self.0, &Name::new("acme").unwrap(), &spec.package, &spec.version)
            .unwrap()
            .applications
    }
}

fn digest(digit: char) -> String {
    format!("sha256:{}", digit.to_string().repeat(64))
}

#[test]
fn kept_version_is_the_one_at_the_time_of_the_change() {
    let mut shop = Shop::new();
    let request = json!({
        "tenant": "acme", "name": "shop", "keep_version": true, "env": { "LEVEL": "low" },
    });
    let mut request: v1::DeployRequest = SCHEMA.read(&request).unwrap();
    let missing = deploy(&SCHEMA, &shop.0, &request, &Source::Present).unwrap_err();
    assert_eq!(missing.code, "UNKNOWN_DEPLOYMENT");
    shop.image('a', "web", &json!({}));
    shop.manifest("1", &[("till", 'a', "")]);
    shop.manifest("2", &[("till", 'a', "env: {CITY: Oslo}")]);
    let changes = deploy(&SCHEMA, &shop.0, &request, &Source::Present).unwrap();
    let documents = changes.into_iter().map(|change| change.document).collect();
    shop.decide(&convert::draft::batch(documents).unwrap());
    let spec = shop.spec();
    assert_eq!((spec.version.as_str(), &spec.overrides["till"].env), ("2", &request.env));
    request.unset.push("port".to_owned());
    assert_eq!(check(&request).unwrap_err().field, "settings");
}

#[test]
fn package_of_a_manifest_keeps_every_setting() {
    let mut shop = Shop::new();
    shop.image('a', "web", &json!({}));
    let settings = "onDisconnect: stop, env: {LEVEL: high}, ports: {http: 80}, livenessProbe: {tcpSocket: {port: http}}";
    shop.manifest("1", &[("till", 'a', settings)]);
    let before = shop.applications().remove(0);
    for digit in ['b', 'c'] {
        let image =
            shop.image(digit, "other", &json!({ "ports": { "tcp-1": 1 }, "stop_grace_ms": 7 }));
        shop.deploy(&image, json!({})).unwrap();
        assert_eq!(
            shop.applications(),
            [v1::Application { artifacts: image.artifacts.clone(), ..before.clone() }]
        );
        assert_eq!(shop.deploy(&image, json!({})), Ok(0), "the same image again changes nothing");
    }
}

#[test]
fn unset_removes_the_override_first_and_then_the_variable_of_the_package() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({}));
    shop.manifest("1", &[("web", 'a', "env: {LEVEL: high}")]);
    shop.deploy(&image, json!({ "env": { "LEVEL": "debug" } })).unwrap();
    for left in [1, 0] {
        shop.deploy(&image, json!({ "unset": ["env.LEVEL"] })).unwrap();
        assert_eq!((shop.spec().overrides.len(), shop.applications()[0].env.len()), (0, left));
    }
}

#[test]
fn version_with_the_digest_does_not_make_a_manifest_follow_its_image() {
    let mut shop = Shop::new();
    shop.image('a', "shop", &json!({}));
    shop.manifest("1.0-aaaaaaaa", &[("shop", 'a', "onDisconnect: keep_running")]);
    let image = shop.image('b', "shop", &json!({ "on_disconnect": "replace" }));
    shop.deploy(&image, json!({})).unwrap();
    assert_eq!(shop.applications()[0].on_disconnect(), v1::OnDisconnect::KeepRunning);
}

#[test]
fn version_that_ends_like_a_policy_sets_none() {
    let mut shop = Shop::new();
    shop.image('a', "web", &json!({}));
    shop.manifest("2.0-non-stop", &[("web", 'a', "")]);
    let image = shop.image('b', "web", &json!({}));
    shop.deploy(&image, json!({})).unwrap();
    assert_eq!(shop.applications()[0].on_disconnect(), v1::OnDisconnect::KeepRunning);
}

#[test]
fn generated_package_follows_its_image_except_where_a_user_chose() {
    let mut shop = Shop::new();
    let first =
        shop.image('a', "web", &json!({ "on_disconnect": "stop", "ports": { "tcp-80": 80 } }));
    shop.deploy(&first, json!({ "settings": { "on_disconnect": "stop", "user": "web" } })).unwrap();
    let second = shop.image('b', "web", &json!({ "ports": { "tcp-81": 81 }, "stop_grace_ms": 7 }));
    shop.deploy(&second, json!({})).unwrap();
    let now = shop.applications().remove(0);
    assert_eq!(
        (now.on_disconnect(), now.stop_grace_ms, &now.ports),
        (v1::OnDisconnect::Stop, 7, &std::collections::BTreeMap::from([("tcp-81".to_owned(), 0)]))
    );
    assert_eq!(now.process.unwrap().user, "web");
    shop.deploy(
        &second,
        json!({ "settings": { "volumes": [{ "path": "/data" }] }, "unset": ["user"] }),
    )
    .unwrap();
    shop.deploy(&first, json!({})).unwrap();
    let now = shop.applications().remove(0);
    let process = now.process.unwrap();
    assert_eq!((process.user.as_str(), process.volumes.len(), now.stateless), ("", 1, false));
}

#[test]
fn one_of_several_applications_gets_the_image_and_the_overrides() {
    let mut shop = Shop::new();
    shop.image('a', "nginx", &json!({}));
    shop.image('b', "postgres", &json!({}));
    shop.manifest("1", &[("web", 'a', ""), ("db", 'b', "")]);
    let images = |shop: &Shop| {
        shop.applications().iter().map(|own| own.artifacts["main"].clone()).collect::<Vec<_>>()
    };
    let postgres = shop.image('c', "postgres", &json!({}));
    shop.deploy(&postgres, json!({ "env": { "A": "1" } })).unwrap();
    assert_eq!(images(&shop), [digest('a'), digest('c')]);
    assert_eq!(shop.spec().overrides.keys().collect::<Vec<_>>(), ["db"]);
    let other = shop.image('d', "caddy", &json!({}));
    for request in [json!({}), json!({ "app": "wbe" })] {
        let rejection = shop.deploy(&other, request).unwrap_err();
        assert!(rejection.field == "app" && rejection.remedy.contains("web, db"), "{rejection:?}");
    }
    shop.deploy(&other, json!({ "app": "web" })).unwrap();
    assert_eq!(images(&shop), [digest('d'), digest('c')]);
}

#[test]
fn generated_version_avoids_one_with_other_content() {
    let mut shop = Shop::new();
    let image = shop.image('a', "shop", &json!({}));
    shop.manifest("1.0-aaaaaaaa", &[("squatter", 'a', "")]);
    let request = json!({ "tenant": "acme", "name": "next", "targets": { "clusters": ["north"] } });
    let changes =
        deploy(&SCHEMA, &shop.0, &SCHEMA.read(&request).unwrap(), &Source::Image(Box::new(image)));
    shop.decide(
        &convert::draft::batch(
            changes.unwrap().into_iter().map(|change| change.document).collect(),
        )
        .unwrap(),
    );
    assert_eq!(shop.0.packages.len(), 2);
    let long =
        package::with_suffix("1.2.3-rc.4+20260101.0123456789abcdef0123", "-0123abcd-keep-running");
    assert_eq!(long, "1.2.3-rc.4+2026010-0123abcd-keep-running");
}

#[test]
fn values_of_a_request_replace_those_of_earlier_requests_and_win_over_the_manifest() {
    let mut application = v1::Application::default();
    application.process.get_or_insert_default().files.insert("values.yaml".into(), "own".into());
    let own = v1::Value { value: Some(v1::value::Value::Literal("manifest".into())) };
    application.env.insert("first__tag".into(), own.clone());
    let mut given = application::Given::default();
    for round in ["first", "second"] {
        let settings = json!({ "values": [round], "set": { format!("{round}.tag"): "1" } });
        application::set(&mut application, &mut given, &SCHEMA.read(&settings).unwrap());
    }
    assert_eq!(application.env.keys().collect::<Vec<_>>(), ["first__tag", "second__tag"]);
    assert_eq!(application.env["first__tag"], own);
    assert_eq!(application.process.unwrap().files.values().collect::<Vec<_>>(), ["own", "second"]);
}

#[test]
fn overrides_that_are_left_out_change_nothing() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({}));
    shop.manifest("1", &[("web", 'a', "limits: {cpu: 900m, memory: 9MiB}")]);
    let mut deploy = |request| {
        shop.deploy(&image, request).unwrap();
        SCHEMA.write(&shop.spec()).unwrap()
    };
    let limits = |cpu: u64, mib: u64| json!({ "cpu_millis": cpu, "memory_bytes": mib << 20 });
    let first = deploy(
        json!({ "memory_bytes": 64 << 20, "env": { "A": "1", "B": "2" }, "max_unavailable": 3 }),
    );
    assert_eq!(first["overrides"]["web"]["limits"], limits(900, 64));
    let second = deploy(json!({ "cpu_millis": 250, "env": { "B": "3" } }));
    assert_eq!(second["overrides"]["web"]["limits"], limits(250, 64));
    assert_eq!(second["overrides"]["web"]["env"], json!({ "A": "1", "B": "3" }));
    let third = deploy(json!({ "unset": ["cpu", "memory", "env.A", "env.B", "max-unavailable"] }));
    assert_eq!(
        (&third["overrides"], &third["strategy"]["max_unavailable"]),
        (&json!({}), &json!(1))
    );
    assert_eq!(third["strategy"]["waves"], first["strategy"]["waves"]);
    assert_eq!(shop.deploy(&image, json!({ "unset": ["memroy"] })).unwrap_err().field, "unset");
}

/// A package of the image `a`, whose application has these further fields.
fn package_text(version: &str, more: &str) -> String {
    format!(
        "{{apiVersion: muster/v1, kind: Package, metadata: {{name: shop}}, spec: {{version: '{version}', applications: \
         [{{name: web, version: '1', driver: container, numPartitions: 1, image: '{}', {more}}}]}}}}",
        digest('a')
    )
}

impl Shop {
    /// Applies one manifest with the defaults of images. Returns its draft and its warnings.
    fn apply_filled(&mut self, text: &str) -> (v1::Document, Vec<v1::Warning>) {
        let files = [v1::ManifestFile { name: String::new(), text: text.to_owned() }];
        let document = crate::documents(&files).unwrap().remove(0);
        let mut draft = document.draft(&SCHEMA, "acme").unwrap();
        let warnings = document.fill_defaults(&self.0, &Default::default(), &mut draft);
        self.decide(&convert::draft::command(draft.clone()).unwrap());
        (draft, warnings)
    }

    fn stored(&self, version: &str) -> v1::Application {
        stored(&self.0, &Name::new("acme").unwrap(), "shop", version)
            .unwrap()
            .applications
            .remove(0)
    }
}

#[test]
fn stored_package_keeps_earlier_defaults_and_a_new_version_gets_those_of_docker() {
    let mut shop = Shop::new();
    let probe = json!({ "exec": { "command": ["true"] }, "period_seconds": 30 });
    shop.image(
        'a',
        "web",
        &json!({ "ports": { "tcp-80": 80 }, "readiness_probe": probe, "stop_grace_ms": 10_000 }),
    );
    let files = "files: {/etc/site: '${cluster.name}'}";
    shop.apply(&package_text("1", files));
    let earlier = shop.stored("1");
    // Other content would be rejected.
    assert_eq!(shop.apply_filled(&package_text("1", files)).1, []);

    let (_, warnings) = shop.apply_filled(&package_text("2", files));
    for word in [
        "process 1",
        "no CPU limit",
        "no memory limit",
        "EXPOSE",
        "HEALTHCHECK",
        "10s",
        "/etc/site",
    ] {
        assert!(warnings[0].message.contains(word), "{word} in {warnings:?}");
    }
    let new = shop.stored("2");
    assert!(
        new.process.unwrap().without_init && new.readiness_probe.is_some() && new.ports.len() == 1
    );
    assert_eq!(new.limits, Some(v1::Resources::default()));
    for version in ["2", "3"] {
        assert_eq!(
            shop.apply_filled(&package_text(version, files)).1,
            [],
            "nothing differs from version 2"
        );
    }

    let kept = "init: true, limits: {cpu: 100m, memory: 64MiB}, ports: {}, readinessProbe: null, stopGrace: 5s, \
                files: {/etc/site: {text: '${cluster.name}', template: false}}";
    shop.apply_filled(&package_text("4", kept));
    assert_eq!(shop.stored("4"), earlier);
}

#[test]
fn settings_of_a_container_survive_an_export() {
    let mut shop = Shop::new();
    shop.image('a', "web", &json!({}));
    let all = "capAdd: [NET_ADMIN], groups: [dialout], privileged: true, tmpfs: [/run, {path: /tmp, size: 1MiB}, \
               {path: /x, options: [exec, mode=700]}], ulimits: {nofile: 1024, core: 0, memlock: {soft: 0, hard: -1}}, \
               shmSize: 1GiB, readOnlyRoot: true, volumes: [{name: data, path: /data}], \
               files: {/start: {text: x, executable: true}}, env: {KEY: {secret: {name: tls, key: key, path: /key}}}";
    for (version, more) in [("1", all), ("2", "init: true")] {
        let (draft, _) = shop.apply_filled(&package_text(version, more));
        let mut exported = crate::change::canonical(&SCHEMA, &draft);
        exported["spec"]["version"] = "9".repeat(version.parse().unwrap()).into();
        shop.apply_filled(&exported.to_string());
        assert_eq!(
            shop.stored(exported["spec"]["version"].as_str().unwrap()),
            shop.stored(version)
        );
    }
}

#[test]
fn override_of_one_limit_of_a_container_keeps_the_other() {
    let mut shop = Shop::new();
    shop.image('a', "web", &json!({}));
    shop.apply_filled(&package_text("1", ""));
    shop.apply_filled(
        "{apiVersion: muster/v1, kind: Deployment, metadata: {name: shop}, spec: {package: shop, version: '1', \
         targets: {clusters: [north]}, overrides: {web: {limits: {memory: 1GiB}}}}}",
    );
    assert_eq!(
        shop.spec().overrides["web"].limits,
        Some(v1::Resources { cpu_millis: 0, memory_bytes: 1 << 30 })
    );
}

#[test]
fn generated_package_gets_process_1_with_its_next_image() {
    let mut shop = Shop::new();
    let images = ['a', 'b', 'c'].map(|digit| shop.image(digit, "web", &json!({})));
    let is_first = |shop: &Shop| {
        shop.applications().remove(0).process.is_some_and(|process| process.without_init)
    };
    // An earlier release has stored the package with an init process.
    let request = json!({ "tenant": "acme", "name": "shop", "targets": { "clusters": ["north"] } });
    let source = Source::Image(Box::new(images[0].clone()));
    let changes = deploy(&SCHEMA, &shop.0, &SCHEMA.read(&request).unwrap(), &source).unwrap();
    let mut documents: Vec<_> = changes.into_iter().map(|change| change.document).collect();
    let Some(v1::document::Draft::Package(package)) = &mut documents[0].draft else { panic!() };
    package.applications[0].process = None;
    shop.decide(&convert::draft::batch(documents).unwrap());
    assert_eq!((shop.deploy(&images[0], json!({})), is_first(&shop)), (Ok(0), false));
    shop.deploy(&images[1], json!({})).unwrap();
    assert!(is_first(&shop));
    shop.deploy(&images[1], json!({ "settings": { "init": true } })).unwrap();
    shop.deploy(&images[2], json!({})).unwrap();
    assert!(!is_first(&shop), "a flag lasts");
    shop.deploy(&images[2], json!({ "unset": ["init"] })).unwrap();
    assert!(is_first(&shop));
}

#[test]
fn same_probe_and_privileges_change_nothing() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({}));
    let probe = json!({ "http_get": { "port": "80" } });
    let request = json!({ "settings": { "liveness_probe": probe, "cap_add": ["sys_time", "CAP_NET_ADMIN"] } });
    shop.deploy(&image, request.clone()).unwrap();
    assert_eq!(shop.deploy(&image, request), Ok(0));
}

#[test]
fn flags_replace_their_own_values_of_a_chart_and_keep_the_manifests() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({ "driver": "helm", "stateless": false }));
    shop.apply(&format!(
        "{{apiVersion: muster/v1, kind: Package, metadata: {{name: shop}}, spec: {{version: '1', applications: [\
          {{name: web, version: '1.0', driver: helm, numPartitions: 1, image: '{}', values: {{gone: null}}, set: {{a: 1}}}}]}}}}\n---\n\
         {{apiVersion: muster/v1, kind: Deployment, metadata: {{name: shop}}, spec: {{package: shop, version: '1', targets: {{clusters: [north]}}}}}}",
        digest('a')
    ));
    let mut deploy = |settings: Value, unset: Value| {
        let mut settings = SCHEMA.read(&settings).unwrap();
        make_typed(&mut settings).unwrap();
        shop.deploy(
            &image,
            json!({ "settings": SCHEMA.write(&settings).unwrap(), "unset": unset }),
        )
        .unwrap();
        let application = shop.applications().remove(0);
        let chart = application.process.unwrap().chart.unwrap();
        json!([chart.values, chart.set, application.env.keys().collect::<Vec<_>>()])
    };
    let (own, first) = (
        r#"{"gone":null}"#,
        json!({ "values": ["x: 1"], "set": { "a": "False", "image__tag": "2" } }),
    );
    assert_eq!(
        deploy(first, json!([])),
        json!([[own, r#"{"x":1}"#], { "a": "false" }, ["image__tag"]])
    );
    let second = json!({ "values": ["z: 2"], "set": { "b-c": "007" } });
    assert_eq!(
        deploy(second, json!([])),
        json!([[own, r#"{"z":2}"#], { "a": "1", "b-c": r#""007""# }, []])
    );
    assert_eq!(deploy(json!({}), json!(["values", "set"])), json!([[own], { "a": "1" }, []]));
}
