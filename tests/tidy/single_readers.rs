//! Data that is easy to read wrongly has one reader, which all others use. Common mechanisms exist once too.

use crate::tree::{compare, sources};

/// The files below `folder` whose code outside of tests has one of the words.
fn users(folder: &str, words: &[&str]) -> Vec<String> {
    let uses = |(name, text): &(String, String)| {
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        name.starts_with(folder)
            && !name.contains("tests")
            && words.iter().any(|word| product.contains(word))
    };
    sources().into_iter().filter(uses).map(|(name, _)| name).collect()
}

#[test]
fn tar_archives_are_read_within_limits() {
    let found = users("", &["tar::Archive", "tar::{Archive"]);
    compare("use artifact::tar_file", &found, &["artifact/src/tar_file.rs"]);
}

#[test]
fn pauses_grow_in_one_place() {
    let found = users(
        "",
        &["_mul(1 << self", "_MS << ", "_ms << ", "pause * 2", "_ms * 2).min(", "2_u32.pow("],
    );
    compare("use model::retry::Backoff", &found, &[]);
}

#[test]
fn files_are_replaced_in_one_place() {
    let words = [".persist(", "fs::rename(temporary", "fs::rename(aside", "fs::rename(partial"];
    // An interrupted upload must not remove the temporary file of its successor.
    compare("use storage::Replacement", &users("", &words), &["agent/src/tasks/input.rs"]);
}

#[test]
fn connections_to_other_services_are_set_up_in_one_place() {
    let words = [
        "Client::builder(",
        "reqwest::Client",
        "reqwest::get",
        "SmtpTransport",
        "proxy::matcher",
        "identity::service_config",
    ];
    let mut found = users("", &words);
    found.retain(|name| !name.starts_with("api/outbound/"));
    compare("use the crate outbound", &found, &[]);
}

#[test]
fn readers_get_the_journal_without_the_callers_of_other_tenants() {
    let found = users("node/", &[".watch(", ".journal(", "JournalRow"]);
    compare(
        "use node_core::journal",
        &found,
        &[
            "node/core/src/audit/derive.rs",
            "node/core/src/journal.rs",
            "node/sessions/src/notifier.rs",
        ],
    );
}

#[test]
fn the_model_decides_nothing_from_the_text_of_a_message() {
    let searches = ["contains", "starts_with", "ends_with", "strip_", "split", "rsplit", "find"];
    let fields = ["reason", "message", "remedy", ".text"];
    let words = fields.map(|field| searches.map(|search| format!("{field}.{search}"))).concat();
    let words: Vec<&str> = words.iter().map(String::as_str).chain([".text == \""]).collect();
    compare("store the fact", &users("model/src/", &words), &["model/src/replay/legacy_text.rs"]);
}

/// The exceptions own a listening socket, or their tasks end with a call, a cache entry or other tasks.
#[test]
fn background_loops_are_supervised() {
    let found = users("node/", &["tokio::spawn(", "task::spawn("]);
    let known = [
        "node/registry/src/lib.rs",
        "node/core/src/past/rewind.rs",
        "node/core/src/limits/port_turn.rs",
        "node/core/src/page.rs",
        "node/core/src/port.rs",
        "node/src/alerts/send/mail.rs",
        "node/src/service/exec.rs",
        "node/src/service/watch.rs",
        "node/sessions/src/lib.rs",
        "node/sessions/src/relay.rs",
        "node/sessions/src/session/last_lines.rs",
        "node/src/sign_on/cache.rs",
        "node/src/web/port.rs",
    ];
    compare("start a loop with NodeContext::background", &found, &known);
}

#[test]
fn the_manual_has_the_role_of_each_call() {
    let manual = std::fs::read_to_string(crate::tree::root().join("docs/permissions.md")).unwrap();
    let missing = api::access::TABLE.iter().filter(|(path, needs)| {
        let (service, method) = path.trim_start_matches("/muster.v1.").split_once('/').unwrap();
        let names = |row: &str| {
            let has = |name: &str| row.contains(&format!("`{name}`"));
            has(&format!("{service}.{method}"))
                || row.contains(&format!("all of `{service}`"))
                || has(method) && (has(service) || row.contains(&format!("`{service}.")))
        };
        needs.callers.contains(&api::access::CallerKind::Operator) && !manual.lines().any(names)
    });
    let missing: Vec<_> = missing.map(|(path, _)| path.to_string()).collect();
    compare("docs/permissions.md names each call", &missing, &[]);
}

/// The exceptions convert the state, judge simulated fleets, or stand in for the verdict of older nodes.
#[test]
fn only_the_verdict_says_whether_a_change_is_done() {
    let mut found = users("", &["DeploymentState::Running", "[\"state\"] == \"RUNNING\""]);
    found.retain(|name| !name.starts_with("model/") && !name.starts_with("node/fleet/"));
    let known = [
        "api/src/convert/deployment.rs",
        "api/src/convert/release.rs",
        "cli/src/command/status.rs",
        "muster/src/dev/report.rs",
        "simulation/src/scenario/grammar.rs",
        "what_if/src/report.rs",
        "what_if/src/synthetic_cluster.rs",
    ];
    compare("use FleetView::judge", &found, &known);
}
