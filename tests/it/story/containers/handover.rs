//! A migration with its own image runs as root, and creates the volumes of an application that does not.

use super::busybox::Site;
use crate::story::web::run;
use serde_json::json;
use std::{fs, os::unix::fs::MetadataExt};
use tests::until;

#[test]
fn application_takes_over_the_volumes_that_its_migration_created() {
    let Some(site) = Site::start() else { return };
    site.push("box", "1000", &["mkdir www; echo page >www/index; chown -R 1000 www"]);
    site.push("tool", "", &[":"]);
    let of_host = site.cluster.root().join("of-host");
    fs::write(&of_host, "").unwrap();
    let deploy = |version, script: &str| {
        let migration =
            json!({ "name": "schema", "image": "tool:1", "args": ["sh", "-ec", script] });
        let volumes = json!([{ "name": "data", "path": "/data" }, { "path": "/www" }]);
        site.deploy(version, json!({ "volumes": volumes, "migrations": [migration] }));
    };
    let script =
        "mkdir /data/db; touch /data/db/rows /data/other /muster/state; chown 7 /data/other";
    deploy("1", &format!("{script}; ln -s {} /data/link", of_host.display()));
    let write = "touch /data/new /data/db/rows /data/db/new /www/new /muster/state /muster/new";
    assert_eq!(site.inside(&format!("{write}; id -u; cat /www/index")), "1000 page");
    assert_eq!(site.inside("stat -c %u /data/other /data/link"), "7 1000");
    assert_eq!(fs::metadata(&of_host).unwrap().uid(), 0, "no link is followed");

    deploy("2", "touch /data/migrated; exit 1");
    until("the next migration has run", 60, || site.inside("ls /data").contains("migrated"));
    assert_eq!(site.inside("touch /muster/later"), "", "the old version keeps its data folder");
    run(&site.cluster, &["delete", "deployment", "box"]).ok();
}
