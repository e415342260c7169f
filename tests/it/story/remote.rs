//! Remote access: a terminal in the browser, behind real proxies, and forwarded ports.

mod forward;

use super::{
    Steps, browser,
    developer::example,
    web::{add_host, run},
};
use crate::BINARY;
use tests::{Cluster, ClusterSettings, free_addr, until};

/// `tests/browser/terminal.py` starts the proxies as `docs/proxies.md` describes them, and drives Chromium.
#[test]
fn terminal_works_behind_proxies() {
    if !browser::require(&["nginx", "traefik", "openssl", "busybox", "flock"]) {
        return;
    }
    let mut steps = Steps::begin("remote");
    let mut settings = ClusterSettings::steady(1);
    settings.env.insert("MUSTER_WEB__TLS".to_owned(), "false".to_owned());
    let mut cluster = Cluster::start(BINARY, settings);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    add_host(&mut cluster, "till-1");
    run(&cluster, &["cluster", "create", "north", "--members", "till-1"]).ok();
    let image = example("ticker-exec/image");
    run(&cluster, &["deploy", image.to_str().unwrap(), "--name", "shop", "--cluster", "north"])
        .ok();
    until("the job runs", 30, || {
        run(&cluster, &["exec", "shop/north/ticker-exec/0", "--", "true"]).code == 0
    });
    steps.done("a control node without TLS and a job run");

    let mut script = browser::script(&cluster, "terminal.py");
    script
        .env("WEB", cluster.web_addr(0))
        .env("PROXIES", [free_addr(), free_addr(), free_addr()].join(" "));
    browser::run(script, &mut steps);
}
