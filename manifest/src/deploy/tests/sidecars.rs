//! Each way from an application image to a package brings its containers, which follow the image's application.

use super::*;
use model::{Added, CatalogCommand, ImageContainers, ImageParts, JobKey, Slot, Workload};
use std::{collections::BTreeMap, sync::Arc};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

impl Shop {
    /// Registers the application image `shop` with containers by module and digit. With the driver `container`, the first
    /// one is the application itself.
    pub(super) fn app_image(
        &mut self,
        digit: char,
        driver: &str,
        modules: &[(&str, char)],
    ) -> v1::Application {
        let of_module = json!({ "env": { "MODE": "module" }, "ports": { "tcp-80": 80 } });
        let mut sidecars: Vec<_> = modules
            .iter()
            .map(|(module, digit)| self.image(*digit, module, &of_module))
            .map(|own| convert::package::application_from_proto(own).unwrap())
            .collect();
        let main = (driver == "container").then(|| sidecars.remove(0));
        let needed = sidecars.iter().map(|own| own.name.clone()).collect();
        let containers = ImageContainers { main, sidecars, needed, ..Default::default() };
        let image = self.image(digit, "shop", &json!({ "driver": driver }));
        let volumes = Added(Some(["/data".to_owned()].into()));
        let of_image =
            ImageParts { containers: Added(Some(Box::new(containers))), ..Default::default() };
        let of_containers = modules
            .iter()
            .map(|(_, own)| (*own, ImageParts { volumes: volumes.clone(), ..Default::default() }));
        for (digit, parts) in of_containers.chain([(digit, of_image)]) {
            let digest: model::Digest = digest(digit).parse().unwrap();
            let application =
                Box::new(self.0.images.get(&(name("acme"), digest)).unwrap().application.clone());
            let (tenant, parts) = (name("acme"), parts.into());
            self.decide(&Command::RegisterImage {
                tenant,
                digest,
                size_bytes: 1,
                application,
                parts,
            });
        }
        image
    }

    fn workload(&self, application: &str, partition: u32) -> Option<Arc<Workload>> {
        let (tenant, deployment, cluster) = (name("acme"), name("shop"), name("north"));
        let (application, slot) = (name(application), Slot::Partition(partition));
        model::expected_workload(
            &self.0,
            &JobKey { tenant, deployment, cluster, application, slot },
        )
    }

    fn variable(&self, application: &str, variable: &str) -> String {
        match self.workload(application, 0).unwrap().env.get(variable) {
            Some(model::Value::Literal(text)) => text.clone(),
            _ => String::new(),
        }
    }

    fn image_of(&self, application: &str) -> String {
        self.workload(application, 0).unwrap().image.to_string()
    }

    fn refusal(&mut self, text: &str) -> String {
        let command = convert::draft::batch(parse(text, "acme").unwrap()).unwrap();
        let stamp = Stamp {
            time: Timestamp(1),
            feature_level: FEATURE_LEVEL_MAX,
            caller: Caller::System,
            request_id: None,
        };
        self.0.apply(&stamp, &command).outcome.result.unwrap_err().message
    }
}

/// The manifest of a package whose applications have these further fields, and the image `a`.
fn package(applications: &[&str], more: &str) -> String {
    let one = |fields: &&str| {
        format!(
            "{{version: '1.0', numPartitions: 1, stateless: true, image: '{}', {fields}}}",
            digest('a')
        )
    };
    let applications = applications.iter().map(one).collect::<Vec<_>>().join(",");
    format!(
        "{{apiVersion: muster/v1, kind: Package, metadata: {{name: shop}}, spec: {{version: '1', applications: [{applications}], {more}}}}}"
    )
}

fn deployment(more: &str) -> String {
    format!(
        "{{apiVersion: muster/v1, kind: Deployment, metadata: {{name: shop}}, spec: {{package: shop, version: '1', targets: {{clusters: [north]}}, {more}}}}}"
    )
}

const LEAD: &str = "name: shop, driver: exec";

#[test]
fn deploy_follows_the_containers_of_each_image() {
    let mut shop = Shop::new();
    let first = shop.app_image('a', "exec", &[("cache", '1'), ("mail", '2')]);
    shop.deploy(&first, json!({ "env": { "MODE": "given" }, "partitions": 3 })).unwrap();
    assert_eq!(shop.deploy(&first, json!({})), Ok(0), "the same image again changes nothing");
    assert_eq!(
        (shop.image_of("shop-cache"), shop.variable("shop-mail", "MODE")),
        (digest('1'), "given".into())
    );
    assert!(shop.workload("shop-cache", 2).is_some() && shop.workload("shop-cache", 3).is_none());

    let resource = "tenants/acme/deployments/shop".to_owned();
    let request = v1::ScaleRequest { resource, replicas: Some(4), ..Default::default() };
    let change = scale(&SCHEMA, &shop.0, &request).unwrap();
    shop.decide(&convert::draft::batch(vec![change.document]).unwrap());
    assert!(shop.workload("shop-cache", 3).is_some());

    let second = shop.app_image('b', "exec", &[("cache", '3')]);
    shop.deploy(&second, json!({})).unwrap();
    let all = shop.applications();
    assert_eq!((all.len(), &all[1].artifacts["main"]), (2, &digest('3')));
    assert_eq!(
        Vec::from_iter(all[0].process.clone().unwrap().depends_on.into_keys()),
        ["shop-cache"]
    );
    let plain = shop.image('c', "shop", &json!({ "driver": "exec" }));
    shop.deploy(&plain, json!({})).unwrap();
    assert_eq!(shop.applications(), [plain]);
}

#[test]
fn log_completes_a_package_once_and_settings_reach_its_sidecars() {
    let mut shop = Shop::new();
    shop.app_image('a', "exec", &[("cache", '1')]);
    let profiles = "profiles: [{name: small, overrides: {shop: {env: {SIZE: small}}}, \
                    parameters: [{name: CODE, type: string, application: shop, mandatory: true}]}]";
    let written = package(&[&format!("{LEAD}, env: {{MODE: package}}")], profiles);
    shop.apply(&written);
    shop.apply(&written);
    shop.apply(&deployment("parameters: {'shop:CODE': seven}, onClusters: [{targets: {clusters: [north]}, overrides: {shop: {env: {CITY: north}}}}]"));
    let variables = ["MODE", "SIZE", "CODE", "CITY"].map(|own| shop.variable("shop-cache", own));
    assert_eq!(variables, ["package", "small", "seven", "north"]);
    assert_eq!(
        completed(&shop.0, &name("acme"), &shop.applications()),
        None,
        "a copy stays as it is"
    );
    let parted =
        deployment("parameters: {CODE: seven}, overrides: {shop-cache: {numPartitions: 2}}");
    assert_eq!(
        shop.refusal(&parted),
        "sidecar shop-cache has the partitions and the targets of shop"
    );
}

#[test]
fn manifest_configures_a_container_and_cannot_hide_it() {
    let mut shop = Shop::new();
    shop.app_image('a', "exec", &[("cache", '1')]);
    let clash = package(&[LEAD, "name: shop-cache, driver: exec"], "");
    assert_eq!(shop.refusal(&clash), "shop-cache is the name of container cache of shop");
    let other_driver = package(&["name: shop, driver: container"], "");
    assert_eq!(shop.refusal(&other_driver), "the image of shop needs driver exec");
    shop.apply(&package(
        &[LEAD, "name: shop-cache, driver: container, sidecarOf: shop, user: cache"],
        "",
    ));
    shop.apply(&deployment(""));
    assert_eq!(
        (shop.image_of("shop-cache"), shop.variable("shop-cache", "MODE")),
        (digest('1'), "module".into())
    );

    let next = shop.app_image('b', "exec", &[("cache", '2')]);
    shop.deploy(&next, json!({})).unwrap();
    let cache = shop.applications().remove(1);
    assert_eq!(
        (&cache.artifacts["main"], cache.process.unwrap().user),
        (&digest('2'), "cache".into())
    );
}

#[test]
fn image_with_only_containers_runs_one_as_its_application() {
    let mut shop = Shop::new();
    let first = shop.app_image('a', "container", &[("web", '1'), ("cache", '2')]);
    shop.deploy(&first, json!({})).unwrap();
    assert_eq!(shop.deploy(&first, json!({})), Ok(0));
    assert_eq!((shop.image_of("shop"), shop.image_of("shop-cache")), (digest('1'), digest('2')));
    assert_eq!(shop.variable("shop", "MODE"), "module");
    let package = shop.0.packages_of(&name("acme")).next().unwrap().clone();
    assert_eq!(package.digests().len(), 3, "exports and releases take all");

    shop.app_image('b', "exec", &[("web", '1')]);
    let moved = format!(
        "{}\n---\n{}",
        self::package(&[LEAD], "").replace(&digest('a'), &digest('b')),
        deployment("")
    );
    assert!(shop.refusal(&moved).ends_with("start without its volumes"));
}

#[test]
fn copy_and_export_of_a_package_keep_its_containers() {
    for driver in ["exec", "container"] {
        let mut shop = Shop::new();
        shop.apply("{apiVersion: muster/v1, kind: Tenant, metadata: {name: other}}");
        shop.app_image('a', driver, &[("web", '1'), ("cache", '2')]);
        let written = package(&[&format!("name: shop, driver: {driver}")], "");
        shop.apply(&written.replace("{name: shop}", "{name: shop, labels: {kind: extension}}"));
        let own = shop.0.package(&name("acme"), &name("shop"), "1").unwrap().clone();

        shop.decide(&Command::Catalog(CatalogCommand::SetSource(Some(name("acme")))));
        shop.decide(&Command::Catalog(CatalogCommand::Sync(name("other"))));
        let copy = shop.0.package(&name("other"), &name("shop"), "1").unwrap();
        assert_eq!(copy.applications, own.applications);
        for digit in ['a', '1', '2'] {
            assert!(shop.0.images.contains(&(name("other"), digest(digit).parse().unwrap())));
        }

        let exported = crate::catalog::portable(&SCHEMA, &name("acme"), &own, &BTreeMap::new());
        let mut elsewhere = Shop::new();
        elsewhere.app_image('a', driver, &[("web", '1'), ("cache", '2')]);
        elsewhere.apply(&exported.to_string());
        let imported = elsewhere.0.package(&name("acme"), &name("shop"), "1").unwrap();
        assert_eq!(imported.applications, own.applications);
    }
}

#[test]
fn override_of_the_lead_that_hides_a_variable_of_its_sidecar_is_named() {
    let mut shop = Shop::new();
    let image = shop.app_image('a', "exec", &[("cache", '1')]);
    let image = v1::Application {
        limits: Some(v1::Resources { cpu_millis: 100, memory_bytes: 64 << 20 }),
        ..image
    };
    let flag = json!({ "env": { "MODE": "given" } });
    assert_eq!(super::overrides::hiding(&mut shop, &image, flag), [""; 0]);
    let warnings = super::overrides::hiding(&mut shop, &image, json!({}));
    assert_eq!(warnings, ["other overrides hide the file's env.MODE in shop-cache (from shop)"]);
}
