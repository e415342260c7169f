//! Options without effect get a warning.

use super::*;

/// Changes the settings of `shop`, and returns the warnings.
fn change(shop: &mut Shop, mut request: Value) -> Vec<String> {
    (request["tenant"], request["name"]) = ("acme".into(), "shop".into());
    let request = SCHEMA.read(&request).unwrap();
    let change = deploy(&SCHEMA, &shop.0, &request, &Source::Present).unwrap().remove(0);
    shop.decide(&convert::draft::batch(vec![change.document]).unwrap());
    change.warnings.into_iter().map(|warning| warning.message).collect()
}

fn shop() -> Shop {
    let mut shop = Shop::new();
    shop.image('a', "web", &json!({}));
    let application = |name: &str| {
        let image = digest('a');
        format!(
            "{{name: {name}, version: '1.0', driver: container, numPartitions: 1, image: '{image}'}}"
        )
    };
    shop.apply(&format!(
        "{{apiVersion: muster/v1, kind: Package, metadata: {{name: shop}}, spec: {{version: '1', \
          applications: [{}, {}], \
          profiles: [{{name: small, parameters: [{{name: CITY, application: web}}]}}]}}}}\n---\n\
         {{apiVersion: muster/v1, kind: Deployment, metadata: {{name: shop, labels: {{team: a}}}}, \
          spec: {{package: shop, version: '1', targets: {{clusters: [north]}}}}}}",
        application("web"),
        application("till"),
    ));
    shop
}

#[test]
fn parameter_that_a_variable_overrides() {
    let mut shop = shop();
    change(&mut shop, json!({ "parameters": { "CITY": "Rome" } }));
    assert_eq!(change(&mut shop, json!({ "env": { "CITY": "Oslo" } })), [""; 0]);
    let warnings = change(&mut shop, json!({ "parameters": { "CITY": "Rome" } }));
    assert!(warnings.len() == 1 && warnings[0].contains("application web"), "{warnings:?}");
    let remedy = json!({ "parameters": { "CITY": "Rome" }, "unset": ["env.CITY"] });
    assert_eq!(change(&mut shop, remedy), [""; 0]);
}

#[test]
fn changed_parameter_removes_an_earlier_variable() {
    let mut shop = shop();
    let both = json!({ "app": "web", "env": { "CITY": "Oslo" }, "parameters": { "CITY": "Bern" } });
    assert!(change(&mut shop, both)[0].contains("has no effect"));
    let warnings = change(&mut shop, json!({ "parameters": { "CITY": "Rome" } }));
    assert_eq!(warnings, ["a parameter changes env.CITY in web, so this removes its override"]);
    assert!(shop.spec().overrides.is_empty());
}

#[test]
fn removal_of_a_name_that_is_not_set() {
    let mut shop = shop();
    change(&mut shop, json!({ "env": { "MODE": "a" }, "parameters": { "web:CITY": "Rome" } }));
    let unset = json!({ "unset": ["env.MODE", "param.CITY", "label.team", "cpu"] });
    assert_eq!(change(&mut shop, unset.clone()), [""; 0]);
    let warnings = change(&mut shop, unset);
    assert!(warnings.len() == 3 && warnings[1].contains("param.CITY"), "{warnings:?}");
}

#[test]
fn removal_of_a_variable_that_some_clusters_keep() {
    let mut shop = shop();
    let overrides = "overrides: {web: {env: {MODE: a}}}";
    shop.apply(&format!(
        "{{apiVersion: muster/v1, kind: Deployment, metadata: {{name: shop}}, \
          spec: {{package: shop, version: '1', targets: {{clusters: [north]}}, {overrides}, \
                  onClusters: [{{targets: {{clusters: [north]}}, {overrides}}}]}}}}"
    ));
    let warnings = change(&mut shop, json!({ "unset": ["env.MODE"] }));
    assert!(warnings.len() == 1 && warnings[0].contains("stays in onClusters"), "{warnings:?}");
}
