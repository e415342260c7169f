//! Ports that a request leads to other numbers in a container.

use super::*;

#[test]
fn private_network_comes_and_goes_with_the_published_ports() {
    let publish = json!({ "settings": { "ports": { "http": 8081 }, "publish": { "http": { "target": 80 } } } });
    for back in [json!({ "unset": ["port"] }), json!({ "settings": { "ports": { "http": 80 } } })] {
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
