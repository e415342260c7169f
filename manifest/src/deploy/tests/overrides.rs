//! The newest word wins: `application.json` and values files against earlier flags.

use super::*;

/// Deploys an image as `shop`, and returns the warnings about overrides that hide a file.
pub(super) fn hiding(shop: &mut Shop, image: &v1::Application, mut request: Value) -> Vec<String> {
    (request["tenant"], request["name"]) = ("acme".into(), "shop".into());
    request["targets"] = json!({ "clusters": ["north"] });
    let source = Source::Image(Box::new(image.clone()));
    let changes = deploy(&SCHEMA, &shop.0, &SCHEMA.read(&request).unwrap(), &source).unwrap();
    let documents = changes.iter().map(|change| change.document.clone()).collect();
    shop.decide(&convert::draft::batch(documents).unwrap());
    let all = changes.into_iter().flat_map(|change| change.warnings);
    all.filter(|warning| warning.code == "FILE_OVERRIDDEN").map(|warning| warning.message).collect()
}

fn program(shop: &mut Shop, digit: char, replicas: u32, cpu: u64) -> v1::Application {
    let limits = json!({ "cpu_millis": cpu, "memory_bytes": 64 << 20 });
    let more = json!({ "driver": "exec", "num_partitions": replicas, "limits": limits });
    shop.image(digit, "web", &more)
}

#[test]
fn application_json_wins_where_it_changes_unless_the_request_has_the_flag() {
    let mut shop = Shop::new();
    let first = program(&mut shop, 'a', 1, 100);
    let flags = json!({ "partitions": 3, "memory_bytes": 128 << 20 });
    assert_eq!(hiding(&mut shop, &first, flags), [""; 0]);
    assert_eq!(hiding(&mut shop, &first, json!({})).len(), 2);

    let second = program(&mut shop, 'b', 2, 200);
    let warnings = hiding(&mut shop, &second, json!({}));
    assert!(warnings.len() == 1 && warnings[0].ends_with("--unset memory`"), "{warnings:?}");
    let left = &shop.spec().overrides["web"];
    let limits = v1::Resources { cpu_millis: 200, memory_bytes: 128 << 20 };
    assert_eq!((left.num_partitions, left.limits), (None, Some(limits)));

    let third = program(&mut shop, 'c', 4, 200);
    hiding(&mut shop, &third, json!({ "partitions": 5 }));
    assert_eq!(shop.spec().overrides["web"].num_partitions, Some(5));
    assert_eq!(hiding(&mut shop, &third, json!({ "unset": ["replicas", "memory"] })), [""; 0]);
    assert!(shop.spec().overrides.is_empty());
}

#[test]
fn values_file_wins_over_earlier_single_values_where_it_changes() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({ "driver": "helm", "stateless": false }));
    let mut deploy = |settings: Value| {
        let mut settings = SCHEMA.read(&settings).unwrap();
        make_typed(&mut settings).unwrap();
        let request = json!({ "settings": SCHEMA.write(&settings).unwrap() });
        let warnings = hiding(&mut shop, &image, request);
        let chart = shop.applications().remove(0).process.unwrap().chart.unwrap();
        (Vec::from_iter(chart.set.into_keys()).join(" "), warnings.concat())
    };
    let set = json!({ "image.tag": "9", "size": "9" });
    let first = deploy(json!({ "values": ["{image: {tag: 1}, size: 1}"], "set": set }));
    assert_eq!(first, ("image.tag size".to_owned(), String::new()));
    for _ in 0..2 {
        let (left, warning) = deploy(json!({ "values": ["{image: {tag: 2}, size: 1}"] }));
        assert!(left == "size" && warning.contains("--set of size wins"), "{left} {warning}");
    }
}

#[test]
fn values_file_wins_also_for_agents_without_typed_values() {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({ "driver": "helm", "stateless": false }));
    let first = json!({ "values": ["{tag: a, size: a}"], "set": { "tag": "z", "size": "z" } });
    hiding(&mut shop, &image, json!({ "settings": first }));
    let warnings =
        hiding(&mut shop, &image, json!({ "settings": { "values": ["{tag: b, size: a}"] } }));
    assert!(warnings.concat().contains("--set of size wins"), "{warnings:?}");
    assert_eq!(Vec::from_iter(shop.applications().remove(0).env.into_keys()), ["size"]);
}

#[test]
fn limit_of_an_unfinished_update_outlasts_the_next_deploy() {
    let mut shop = Shop::new();
    let (first, second) = (program(&mut shop, 'a', 1, 100), program(&mut shop, 'b', 1, 200));
    hiding(&mut shop, &first, json!({ "memory_bytes": 128 << 20 }));
    hiding(&mut shop, &second, json!({ "memory_bytes": 256 << 20 }));
    hiding(&mut shop, &second, json!({}));
    let limits = v1::Resources { cpu_millis: 200, memory_bytes: 256 << 20 };
    assert_eq!(shop.spec().overrides["web"].limits, Some(limits));
}
