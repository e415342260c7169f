//! `muster deploy -p` leads a port of the host to another number, as `docker run -p` does.

use super::{busybox::Site, fetch};
use crate::story::web::run;
use tests::{free_addr, until};

#[test]
fn port_of_the_host_leads_to_port_80_also_after_an_update() {
    let Some(site) = Site::start() else { return };
    let address = free_addr().replace("127.0.0.1", "127.0.0.2");
    let first = format!("--cluster north -p {address}:80 -- httpd -f -p 80 -h /www");
    for (image, flags) in [("old", first.as_str()), ("new", "")] {
        site.push(image, "0", &[&format!("mkdir www; printf {image} >www/index.html")]);
        let line = format!("deploy {image}:1 --name web --wait=2m {flags}");
        run(&site.cluster, &Vec::from_iter(line.split_whitespace())).ok();
        until("the page arrives", 30, || fetch(&address, "/").is_some_and(|page| page.1 == image));
    }
    let listed = run(&site.cluster, &["get", "endpoints"]).ok();
    assert!(address.starts_with("127.0.0.2:") && listed.contains(&address), "{address}: {listed}");
}
