//! The values of a chart change without the chart.

use super::*;

/// Deploys a stored package as `shop`, like a node. An empty `package` keeps the version.
fn change(shop: &mut Shop, package: &str, mut request: Value) -> Result<(), Rejection> {
    (request["tenant"], request["name"]) = ("acme".into(), "shop".into());
    request["targets"] = json!({ "clusters": ["north"] });
    let mut request: v1::DeployRequest = SCHEMA.read(&request).unwrap();
    let source = Source::package(package).unwrap_or(Source::Present);
    request.source = package.is_empty().then_some(v1::deploy_request::Source::KeepVersion(true));
    make_typed(request.settings.get_or_insert_default())?;
    if let Some(images) = retagged_images(&SCHEMA, &shop.0, &request, &source) {
        let chart = request.settings.get_or_insert_default().chart.get_or_insert_default();
        chart.images = images.iter().map(|name| format!("{name}@{}", digest('c'))).collect();
    }
    let changes = deploy(&SCHEMA, &shop.0, &request, &source)?;
    let documents = changes.into_iter().map(|change| change.document).collect();
    shop.decide(&convert::draft::batch(documents)?);
    Ok(())
}

/// A shop with a chart and two images of its pods.
fn shop_with_chart() -> (Shop, v1::Application) {
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({ "driver": "helm", "stateless": false }));
    shop.image('b', "box", &json!({}));
    shop.image('c', "box", &json!({}));
    (shop, image)
}

fn chart(shop: &Shop) -> v1::Chart {
    crate::deploy::chart::of(&shop.applications()[0])
}

#[test]
fn kept_version_gets_values_as_with_the_chart_and_carries_a_changed_tag() {
    let (mut shop, image) = shop_with_chart();
    let first = json!({ "set": { "size": "1" }, "images": [format!("box:1@{}", digest('b'))] });
    shop.deploy(&image, json!({ "settings": { "chart": first } })).unwrap();
    change(&mut shop, "", json!({ "settings": { "set": { "size": "2" } } })).unwrap();
    let second = json!({ "settings": { "chart": { "set": { "size": "2" } } } });
    assert_eq!(shop.deploy(&image, second), Ok(0));

    change(&mut shop, "", json!({ "env": { "tag": "2" } })).unwrap();
    assert_eq!(chart(&shop).images, [format!("box:2@{}", digest('c'))]);
    change(&mut shop, "", json!({ "settings": { "set": { "tag": "3" } } })).unwrap();
    assert_eq!(chart(&shop).images, [format!("box:3@{}", digest('c'))]);
    assert!(shop.spec().overrides.is_empty(), "the variable would hide the newer value");
}

#[test]
fn kept_version_keeps_earlier_values_and_passwords() {
    let (mut shop, image) = shop_with_chart();
    let first = json!({
        "values": [r#"{"disk":true}"#],
        "set": { "hosts[1]": "1", "password": passwords::STAND_IN, "size": "1" },
        "secrets": { "password": { "name": "shop", "key": format!("{}password", model::FLAG_KEY) } },
    });
    shop.deploy(&image, json!({ "settings": { "chart": first } })).unwrap();
    for file in ["mode: a", "mode: b"] {
        let settings = json!({ "values": [file], "set": { "hosts": "null" } });
        change(&mut shop, "", json!({ "settings": settings })).unwrap();
    }
    assert_eq!(chart(&shop).values, [r#"{"disk":true}"#, r#"{"mode":"b"}"#]);
    assert_eq!(Vec::from_iter(chart(&shop).set.into_keys()), ["hosts", "password", "size"]);

    // The console removes a single value by sending the others.
    let settings = json!({ "chart": { "set": { "password": passwords::STAND_IN } } });
    change(&mut shop, "", json!({ "settings": settings, "unset": ["set"] })).unwrap();
    assert_eq!((chart(&shop).set.len(), chart(&shop).secrets.len()), (1, 1));
}

#[test]
fn written_package_stays_as_it_is_and_its_values_outlast_an_upgrade() {
    let (mut shop, _) = shop_with_chart();
    for version in ["1", "2"] {
        shop.apply(&format!(
            "{{apiVersion: muster/v1, kind: Package, metadata: {{name: shop, labels: {{kind: extension}}}}, \
              spec: {{version: '{version}', applications: [{{name: web, version: '1.0', driver: helm, \
              numPartitions: 1, image: '{}', images: ['box:1@{}'], env: {{mode: a}}}}]}}}}",
            digest('a'),
            digest('b')
        ));
    }
    let settings = json!({ "values": ["a: 1"], "set": { "b": "False" }, "namespace": "till" });
    change(&mut shop, "shop@1", json!({ "settings": settings })).unwrap();
    change(&mut shop, "shop@2", json!({})).unwrap();
    let (version, changes) = (shop.spec().version, shop.spec().overrides["web"].clone());
    assert_eq!(
        json!([version, changes.values, changes.set, changes.namespace]),
        json!(["2", [r#"{"a":1}"#], { "b": "false" }, "till"])
    );
    for refused in [json!({ "set": { "mode": "b" } }), json!({ "correct_drift": true })] {
        let error = change(&mut shop, "", json!({ "settings": refused })).unwrap_err();
        assert_eq!(error.code, INVALID_OPTION);
    }

    change(&mut shop, "", json!({ "settings": { "set": { "image.tag": "2" } } })).unwrap();
    assert_eq!(chart(&shop).images, [format!("box:2@{}", digest('c'))]);
    assert_eq!(shop.spec().overrides["web"].set["b"], "false");
    let tenant = Name::new("acme").unwrap();
    let extensions = shop.0.packages_of(&tenant).filter(|package| package.is_extension());
    assert_eq!(Vec::from_iter(extensions.map(|package| package.version.as_str())), ["1", "2"]);
}
