//! A team signs in through Gitea. `tests/browser/sign_on.py` runs Gitea, nginx and Chromium; this test runs the cluster.

use super::{
    Steps, browser,
    developer::example,
    tenant,
    web::{add_host, run},
};
use tests::free_addr;

#[test]
fn a_team_signs_in_through_its_provider() {
    if !browser::require(&["gitea", "git", "nginx", "openssl"]) {
        return;
    }
    let (mut steps, mut cluster) = (Steps::begin("sign_on"), tenant(1));
    add_host(&mut cluster, "till-1");
    run(&cluster, &["cluster", "create", "north", "--members", "till-1"]).ok();
    let image = example("ticker-exec/image");
    let image = run(&cluster, &["image", "push", image.to_str().unwrap(), "-o", "json"]).json();
    steps.done("a control node and a host run");

    let mut script = browser::script(&cluster, "sign_on.py");
    script
        .env("IMAGE", image["digest"].as_str().unwrap())
        .envs([("WEB", cluster.web_addr(0)), ("PROXY", free_addr()), ("GITEA", free_addr())])
        .env("FOLDER", cluster.root());
    browser::run(script, &mut steps);
}
