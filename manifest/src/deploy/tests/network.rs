//! A new container publishes only the ports that it names, and a deployed one keeps the host's network.

use super::*;

/// The network and the ports of an application, as in `private 8081:80`.
fn network(application: &v1::Application) -> String {
    let network = application.process.clone().unwrap_or_default().network;
    let kind = network.as_ref().map_or("host", |own| if own.disabled { "none" } else { "private" });
    let port = |(name, number): (&String, &u32)| match network
        .as_ref()
        .and_then(|own| own.publish.get(name))
    {
        Some(port) if port.cluster_only => format!(" cluster:{}", port.target),
        Some(port) => format!(" {number}:{}", port.target),
        None => format!(" {number}"),
    };
    kind.to_owned() + &application.ports.iter().map(port).collect::<String>()
}

fn exposing(port: u16) -> Value {
    json!({ "ports": { format!("tcp-{port}"): port } })
}

fn mapped() -> Value {
    json!({ "settings": { "ports": { "http": 8081 }, "publish": { "http": { "target": 80 } } } })
}

#[test]
fn requests_change_the_network_and_later_images_keep_it() {
    let mut shop = Shop::new();
    let (first, second) =
        (shop.image('a', "web", &exposing(80)), shop.image('b', "web", &exposing(81)));
    let named = |network: &str| json!({ "settings": { "network": network } });
    for (image, request, expected) in [
        (&first, json!({}), "private cluster:80"),
        (&second, json!({}), "private cluster:81"),
        (&second, json!({ "settings": { "ports": { "tcp-81": 81 } } }), "private 81"),
        (&first, json!({}), "private 81"),
        (&first, mapped(), "private 8081:80"),
        (&second, json!({}), "private 8081:80"),
        (&second, named("host"), "host 80"),
        (&second, json!({ "unset": ["publish"] }), "host 81"),
        (&first, json!({}), "host 80"),
        (&first, named("none"), "none"),
        (&second, json!({}), "none"),
        (&second, named("private"), "private cluster:81"),
    ] {
        shop.deploy(image, request.clone()).unwrap();
        assert_eq!(network(&shop.applications()[0]), expected, "{request}");
        assert_eq!(shop.deploy(image, request), Ok(0), "{expected}");
    }
}

#[test]
fn application_of_an_earlier_release_keeps_the_network_of_the_host() {
    let mut shop = Shop::new();
    shop.image('a', "web", &exposing(80));
    shop.manifest("1", &[("web", 'a', "")]);
    for (version, more, expected) in [
        ("2", "", "host 80"),
        ("3", "network: {}", "private cluster:80"),
        // Version 3 is not deployed.
        ("4", "", "host 80"),
    ] {
        shop.apply_filled(&package_text(version, more));
        assert_eq!(network(&shop.stored(version)), expected, "{version}");
    }
    let next = shop.image('b', "web", &exposing(80));
    shop.deploy(&next, json!({})).unwrap();
    assert_eq!(network(&shop.applications()[0]), "host");

    shop.manifest("5", &[("web", 'a', "network: {}")]);
    for (version, expected) in [("6", "private cluster:80"), ("4", "host 80")] {
        shop.apply_filled(&package_text(version, ""));
        assert_eq!(network(&shop.stored(version)), expected, "{version}");
    }
}

#[test]
fn container_that_replaces_an_executable_is_new() {
    let mut shop = Shop::new();
    for (digit, driver) in [('a', "exec"), ('b', "container")] {
        let image = shop.image(digit, "web", &json!({ "driver": driver }));
        shop.deploy(&image, json!({})).unwrap();
    }
    assert_eq!(network(&shop.applications()[0]), "private");
}

#[test]
fn network_changes_without_naming_the_image() {
    let mut shop = Shop::new();
    shop.image('a', "web", &json!({}));
    shop.manifest("1", &[("web", 'a', "")]);
    let settings = json!({ "network": "private" });
    let request =
        json!({ "tenant": "acme", "name": "shop", "keep_version": true, "settings": settings });
    let request: v1::DeployRequest = SCHEMA.read(&request).unwrap();
    check(&request).unwrap();
    let changes = deploy(&SCHEMA, &shop.0, &request, &Source::Present).unwrap();
    let documents = changes.into_iter().map(|change| change.document).collect();
    shop.decide(&convert::draft::batch(documents).unwrap());
    assert_eq!(network(&shop.applications()[0]), "private");
}

#[test]
fn new_manifest_publishes_only_the_ports_that_it_names() {
    for (more, expected) in [
        ("", "private cluster:80"),
        ("group: all", "private cluster:80"),
        ("group: all, network: {}", "private"),
        ("ports: {http: 8080}", "private 8080"),
        ("network: host", "host 80"),
        ("network: none", "none"),
    ] {
        let mut shop = Shop::new();
        shop.image('a', "web", &exposing(80));
        // Other content under the same version would be rejected.
        for _ in 0..2 {
            shop.apply_filled(&package_text("1", more));
        }
        assert_eq!(network(&shop.stored("1")), expected, "{more}");
    }
    assert!(parse(&package_text("1", "network: bridge"), "acme").is_err());
}

#[test]
fn network_is_rejected_where_it_cannot_work() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({}));
    let mut in_host = mapped();
    in_host["settings"]["network"] = "host".into();
    for (request, words) in [
        (in_host, "cannot lead to another one"),
        (json!({ "settings": { "network": "none", "ports": { "http": 80 } } }), "has no ports"),
        (json!({ "settings": { "network": "bridge" } }), "no such network"),
    ] {
        let rejection = shop.deploy(&image, request).unwrap_err();
        assert!(rejection.message.contains(words), "{rejection:?}");
    }
}

#[test]
fn sidecars_are_private_and_follow_the_choice_of_their_lead() {
    let mut shop = Shop::new();
    let image = shop.app_image('a', "container", &[("main", '1'), ("cache", '2')]);
    let named = |network: &str| json!({ "settings": { "network": network } });
    for (request, expected) in [
        (json!({}), "private cluster:80"),
        (named("host"), "host 80"),
        (json!({}), "host 80"),
        (named("private"), "private cluster:80"),
    ] {
        shop.deploy(&image, request).unwrap();
        let all = shop.applications();
        assert_eq!(network(&all[1]), expected);
        for process in all.into_iter().flat_map(|application| application.process) {
            let is_shared = process.network.map(|network| network.host_loopback);
            assert_eq!(is_shared, (expected != "host 80").then_some(true));
        }
    }
}

#[test]
fn draft_without_a_manifest_gets_the_same_default() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({}));
    let host = v1::Network { host: true, ..Default::default() };
    for (stated, expected) in [(None, "private"), (Some(host), "host")] {
        let mut application = image.clone();
        application.process.get_or_insert_default().network = stated;
        let resource = "tenants/acme/packages/shop/versions/1".to_owned();
        let mut draft =
            v1::PackageDraft { resource, applications: vec![application], ..Default::default() };
        crate::fill_networks(&shop.0, &mut draft);
        assert_eq!(network(&draft.applications[0]), expected);
    }
}
