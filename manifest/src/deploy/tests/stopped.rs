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

#[test]
fn start_of_all_clusters_leaves_out_those_without_their_data() {
    let mut shop = Shop::new();
    shop.add_cluster("east", 1);
    shop.apply("{apiVersion: muster/v1, kind: Host, metadata: {name: h1}}");
    shop.image('a', "db", &json!({}));
    shop.manifest("1", &[("db", 'a', "volumes: [{name: data, path: /data}]")]);
    let patch = |shop: &mut Shop, spec: &str| -> Result<String, crate::Errors> {
        let text = format!(
            "{{apiVersion: muster/v1, kind: Deployment, metadata: {{name: shop}}, spec: {spec}}}"
        );
        let document = crate::tests::split(&text).remove(0);
        let present = Present::read(&SCHEMA, &shop.0, &document.patch_target("acme")?);
        let change = document.patch((&SCHEMA, &shop.0), "acme", present.as_ref())?;
        shop.decide(&convert::draft::command(change.document).unwrap());
        let codes = change.warnings.into_iter().map(|warning| warning.code);
        Ok(shop.spec().stopped_on.into_keys().chain(codes).collect::<Vec<_>>().join(" "))
    };
    let both = "{targets: {clusters: [north, east]}, stoppedOn: {north: true, east: true}}";
    assert_eq!(patch(&mut shop, both).unwrap(), "east north");
    let start = "{stopped: false, stoppedOn: null}";
    assert!(patch(&mut shop, start).unwrap_err()[0].remedy.contains("--cluster east"));

    let (tenant, host) = (Name::new("acme").unwrap(), Name::new("h1").unwrap());
    let key = model::VolumeKey::parse(&tenant, "shop/north/data", &host).unwrap();
    shop.decide(&Command::Volume(Box::new(model::VolumeCommand::Imported(key))));
    assert_eq!(patch(&mut shop, start).unwrap(), "east AWAITS_IMPORT");
    assert_eq!(patch(&mut shop, "{stoppedOn: {east: null}}").unwrap(), "");
}
