//! The output of the demo. Its figures and problems are those of the fleet's summary.

use super::{UPDATED, number};
use crate::dev::{
    cluster::DevCluster,
    report::{self, say},
};
use serde_json::{Value, json};
use std::time::Duration;

/// Prints the state of the fleet, and what to try.
pub(crate) fn print_next_steps(cluster: &DevCluster, fleet: &Value, link: &str) {
    let problems: String = problems(fleet).iter().map(|title| format!("  {title}\n")).collect();
    say(&format!(
        "\nThe demo runs, with {} of {} hosts in contact.{}\n\
         {problems}\n\
         Web console: {link}\n\
         \n\
         In another terminal:\n  \
         muster status                   show the deployments and the problems\n  \
         muster region tree              show the health of each region and site\n  \
         muster logs {UPDATED}/porto      read why the update fails there\n  \
         muster rollback {UPDATED}        return to the version before\n\
         \n\
         Data and logs: {}\n\
         Ctrl-C stops everything.",
        number(&fleet["hosts_connected"]),
        number(&fleet["hosts"]),
        if problems.is_empty() { "" } else { " Its problems:" },
        cluster.folder.display(),
    ));
    report::print_other_dev(cluster);
}

/// Returns the measurements of a check.
pub(crate) fn measure(cluster: &DevCluster, fleet: &Value, elapsed: Duration) -> Value {
    let share = |part: &Value, all: &Value| format!("{}/{}", number(part), number(all));
    json!({
        "running": share(&fleet["jobs"]["running"], &fleet["jobs"]["total"]),
        "hosts_in_contact": share(&fleet["hosts_connected"], &fleet["hosts"]),
        "problems": problems(fleet),
        "seconds_to_ready": report::seconds(elapsed),
        "resident_bytes": report::memory(cluster),
    })
}

fn problems(fleet: &Value) -> Vec<&str> {
    let all = fleet["problems"].as_array().into_iter().flatten();
    all.filter_map(|problem| problem["title"].as_str()).collect()
}
