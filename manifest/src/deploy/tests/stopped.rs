//! `--stopped` stops only the clusters that a deploy adds.

use super::*;

impl Shop {
    fn add_cluster(&mut self, name: &str, wave: u32) {
        self.apply(&format!(
            "{{apiVersion: muster/v1, kind: Cluster, metadata: {{name: {name}, labels: {{wave: '{wave}'}}}}}}"
        ));
    }

    /// Returns the stopped clusters after a deploy, and the codes of its warnings.
    fn deploy_to(&mut self, targets: &Value, stopped: bool) -> String {
        let source = Source::Image(Box::new(self.image('a', "web", &json!({}))));
        let request =
            json!({ "tenant": "acme", "name": "shop", "targets": targets, "stopped": stopped });
        let changes = deploy(&SCHEMA, &self.0, &SCHEMA.read(&request).unwrap(), &source).unwrap();
        let codes: Vec<_> = changes
            .iter()
            .flat_map(|change| &change.warnings)
            .map(|own| own.code.clone())
            .collect();
        let documents = changes.into_iter().map(|change| change.document).collect();
        self.decide(&convert::draft::batch(documents).unwrap());
        self.spec().stopped_on.into_keys().chain(codes).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn only_new_targets_are_stopped() {
    let mut shop = Shop::new();
    shop.add_cluster("east", 1);
    shop.add_cluster("west", 2);
    let (first, both) =
        (json!({ "clusters": ["north"] }), json!({ "clusters": ["north", "east"] }));
    assert_eq!(shop.deploy_to(&first, false), "");
    assert_eq!(shop.deploy_to(&first, true), "NOTHING_STOPPED");
    assert_eq!(shop.deploy_to(&both, true), "east");
    assert_eq!(shop.deploy_to(&both, false), "east");
    let all = json!({ "clusters": ["north", "east", "west"] });
    assert_eq!(shop.deploy_to(&all, false), "east");
}

#[test]
fn cluster_that_joins_a_selector_is_stopped_too() {
    let mut shop = Shop::new();
    let wave = |number: &str| json!({ "selector": { "wave": number } });
    shop.add_cluster("east", 1);
    shop.add_cluster("west", 2);
    assert_eq!(shop.deploy_to(&wave("1"), true), "* east");
    shop.add_cluster("later", 1);
    assert_eq!(shop.deploy_to(&wave("1"), true), "* east later NOTHING_STOPPED");
    assert_eq!(shop.deploy_to(&wave("2"), false), "* east later west");
    let named = json!({ "clusters": ["west", "north"] });
    assert_eq!(shop.deploy_to(&named, false), "* east later west");
}
