//! The hosts of a site share their downloads, and keep serving without their uplink.

#[test]
fn three_hosts_download_once_and_route_around_a_dead_one() {
    super::links::run("site", "peers.py", &["nginx", "skopeo", "busybox", "curl"]);
}
