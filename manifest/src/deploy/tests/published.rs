//! Ports that a request leads to other numbers in a container.

use super::*;

#[test]
fn private_network_comes_and_goes_with_the_published_ports() {
    let publish = json!({ "settings": { "ports": { "http": 8081 }, "publish": { "http": { "target": 80 } } } });
    for back in
        [json!({ "unset": ["publish"] }), json!({ "settings": { "ports": { "http": 80 } } })]
    {
        let mut shop = Shop::new();
        let [first, second] = ['a', 'b'].map(|digit| shop.image(digit, "web", &json!({})));
        shop.deploy(&first, publish.clone()).unwrap();
        assert_eq!(shop.deploy(&first, publish.clone()), Ok(0));
        shop.deploy(&second, json!({})).unwrap();
        let process = shop.applications().remove(0).process.unwrap();
        assert_eq!(process.network.unwrap().publish["http"].target, 80);
        shop.deploy(&second, back).unwrap();
        let process = shop.applications().remove(0).process.unwrap_or_default();
        assert_eq!((process.network, process.group.as_str()), (None, ""));
    }

    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({}));
    shop.manifest("1", &[("web", 'a', "group: web, network: {}")]);
    shop.deploy(&image, publish).unwrap();
    shop.deploy(&image, json!({ "unset": ["port"] })).unwrap();
    let process = shop.applications().remove(0).process.unwrap();
    assert_eq!((process.network, process.group.as_str()), (Some(Default::default()), "web"));
}

#[test]
fn published_port_is_rejected_where_it_cannot_work() {
    let with = |port: u16, replicas: u32| json!({ "partitions": replicas, "settings": { "ports": { "http": port }, "publish": { "http": { "target": 80 } } } });
    let mut shop = Shop::new();
    let image = shop.image('a', "web", &json!({ "stateless": true }));
    let rejected = |result: Result<_, _>, words: &str| {
        assert!(format!("{result:?}").contains(words), "{result:?}");
    };
    rejected(shop.deploy(&image, with(8_081, 2)), "only one can have port 8081");
    shop.deploy(&image, with(0, 2)).unwrap();
    shop.deploy(&image, with(8_081, 1)).unwrap();
    let resource = "tenants/acme/deployments/shop".to_owned();
    let request = v1::ScaleRequest { resource, replicas: Some(2), ..Default::default() };
    assert!(scale(&SCHEMA, &shop.0, &request).is_err_and(|own| own.message.contains("port 8081")));

    let image = shop.app_image('b', "container", &[("main", '1'), ("cache", '2')]);
    rejected(shop.deploy(&image, json!({})), "its sidecars");
}
