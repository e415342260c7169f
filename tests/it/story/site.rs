//! The hosts of a site share their downloads, names and an address, and keep serving without their uplink.

#[test]
fn three_hosts_download_once_and_route_around_a_dead_one() {
    super::links::run("site", "peers.py", &["nginx", "skopeo", "busybox", "curl"]);
}

#[test]
fn a_till_keeps_its_address_through_drains_and_a_dead_host() {
    let has_images = super::links::has_compose_images();
    if prerequisites::require(has_images, "run `tests/parts/install --long`, for the images") {
        super::links::run("site services", "services.py", &["skopeo"]);
    }
}
