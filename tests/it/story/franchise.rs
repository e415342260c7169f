//! A franchisee restarts a till in the web console. `tests/browser/franchise.py` drives Chromium.

use super::{
    Steps, browser,
    developer::example,
    tenant,
    web::{add_host, pids, run},
};
use tests::until;

/// Whether the id of a process follows that of the guard.
fn is_running(ids: &str) -> bool {
    ids.split_once(' ').is_some_and(|(_, own)| own.contains(|letter: char| letter.is_ascii_digit()))
}

#[test]
fn franchisee_sees_only_their_shops_and_restarts_a_till() {
    if !browser::require(&[]) {
        return;
    }
    let mut steps = Steps::begin("franchise");
    let mut cluster = tenant(1);
    for (shop, label) in [("harbour", "franchise=meyer"), ("uptown", "franchise=rival")] {
        let host = format!("{shop}-box");
        add_host(&mut cluster, &host);
        run(&cluster, &["cluster", "create", shop, "--members", &host, "--label", label]).ok();
    }
    let image = example("ticker-exec/image");
    let deploy = |flags: &[&str]| {
        run(&cluster, &[&["deploy", image.to_str().unwrap(), "--wait"], flags].concat()).ok()
    };
    deploy(&["--name", "till", "--cluster", "harbour", "--cluster", "uptown"]);
    deploy(&["--name", "payroll", "--cluster", "uptown"]);
    let before = pids(&cluster);
    steps.done("two shops run their tills");

    browser::run(browser::script(&cluster, "franchise.py"), &mut steps);
    until("one till has a new process", 60, || {
        let now = pids(&cluster);
        let kept = now[0].iter().filter(|process| before[0].contains(process)).count();
        let running = now[0].iter().filter(|process| is_running(process)).count();
        running == before[0].len() && kept + 1 == running
    });
    assert_eq!(pids(&cluster)[1], before[1], "the other shop keeps its processes");
}
