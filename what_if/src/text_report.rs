//! The report as text: the table, and the lines above and below it.

use super::{ApplicationReport, ChangeReport, FaultReport, WhatIfReport, report::UNMET_MAX};

/// Longer lists of hosts are shortened to this many names.
const SHOWN: usize = 3;

/// Returns the headings of the table.
pub fn heading() -> [&'static str; 10] {
    [
        "APPLICATION",
        "RUNNING",
        "STATE",
        "CONVERGED",
        "LONGEST OUTAGE",
        "UNAVAILABLE",
        "DUPLICATE",
        "MOVES",
        "RESTARTS",
        "BUDGET USED",
    ]
}

/// Returns the cells of one application. With several tenants the name begins with the tenant.
pub fn row(report: &WhatIfReport, application: &ApplicationReport) -> [String; 10] {
    let tenants = report.applications.iter().any(|other| other.tenant != application.tenant);
    let tenant = if tenants { format!("{}/", application.tenant) } else { String::new() };
    let changed = report.changes.iter().any(|change| change.taken != Some(false));
    let happened = changed || report.faults.iter().any(|fault| fault.happened);
    let converged = match application.converged_ms {
        Some(ms) => span(ms),
        None if happened => "not yet".to_owned(),
        None => "-".to_owned(),
    };
    [
        format!("{tenant}{}/{}", application.deployment, application.application),
        format!("{}/{}", application.running, application.wanted),
        application.state.to_owned(),
        converged,
        span(application.longest_below_ms),
        span(application.unavailable_ms),
        span(application.duplicate_ms),
        application.moves.to_string(),
        application.restarts.to_string(),
        budget(application.budget_used_percent),
    ]
}

/// Formats the used share of an error budget.
pub(super) fn budget(percent: f64) -> String {
    match percent {
        p if p > 100_000.0 => "no budget".to_owned(),
        p if p > 0.0 && p < 0.1 => "<0.1 %".to_owned(),
        p => format!("{p:.1} %"),
    }
}

/// Formats a duration in its two largest units: `6 h 5 min`, `42.1 s`, `0 s`.
pub fn span(ms: u64) -> String {
    let (seconds, minutes, hours) = (ms / 1_000, ms / 60_000, ms / 3_600_000);
    match ms {
        0 => "0 s".to_owned(),
        1..60_000 => format!("{}.{} s", seconds, ms % 1_000 / 100),
        60_000..3_600_000 => two((minutes, "min"), (seconds % 60, "s")),
        3_600_000..172_800_000 => two((hours, "h"), (minutes % 60, "min")),
        _ => two((hours / 24, "d"), (hours % 24, "h")),
    }
}

fn two((large, of_large): (u64, &str), (small, of_small): (u64, &str)) -> String {
    match small {
        0 => format!("{large} {of_large}"),
        _ => format!("{large} {of_large} {small} {of_small}"),
    }
}

/// Formats a count with its noun: `1 host`, `2 hosts`.
pub(super) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Returns a note below the table if CONVERGED and LONGEST OUTAGE seem to contradict each other.
pub fn note(report: &WhatIfReport) -> Option<String> {
    let seems = |application: &ApplicationReport| {
        application.converged_ms.is_some_and(|ms| ms < application.longest_below_ms)
    };
    let from = if report.changes.iter().any(|change| change.taken == Some(true)) {
        "the change or the end of the last fault"
    } else {
        "the end of the last fault"
    };
    let line = || format!("CONVERGED counts from {from}, LONGEST OUTAGE from the start");
    report.applications.iter().any(seems).then(line)
}

/// Returns the lines above the table: the input, faults, changes and totals.
pub fn summary(report: &WhatIfReport) -> Vec<String> {
    let hosts_away = match report.hosts_away {
        0 => String::new(),
        1 => " (1 more is out of contact and does not take part)".to_owned(),
        some => format!(" ({some} more are out of contact and do not take part)"),
    };
    let nodes_away = match report.nodes_away {
        0 => String::new(),
        1 => " (1 more is down and stays down)".to_owned(),
        some => format!(" ({some} more are down and stay down)"),
    };
    let mut lines = vec![format!(
        "{} of {}{hosts_away} and {}{nodes_away}, from revision {}, seed {}",
        span(report.until_ms),
        counted(report.hosts as u64, "host", "hosts"),
        counted(report.nodes as u64, "control node", "control nodes"),
        report.revision,
        report.seed,
    )];
    if let (Some(tenant), false) = (&report.tenant, report.faults.is_empty()) {
        lines.push(format!("faults affect only hosts of tenant {tenant}"));
    }
    for fault in &report.faults {
        let (at, whom) = (span(fault.span.from_ms), befell(fault, report.until_ms));
        lines.push(format!("at {at} {}{whom}", fault.what));
    }
    for change in &report.changes {
        let line = match change.taken {
            Some(true) => "the change was accepted".to_owned(),
            Some(false) => format!("the change was rejected: {}", change.rejection()),
            None => "the change was requested, but not decided before the end".to_owned(),
        };
        lines.push(format!("at {} {line}", span(change.at_ms)));
    }
    let totals = report.totals;
    lines.push(format!(
        "{} lost, {} evicted; {}, {} without a leader",
        counted(totals.hosts_lost, "host", "hosts"),
        counted(totals.evictions, "replica", "replicas"),
        counted(report.elections, "election", "elections"),
        span(report.headless_ms),
    ));
    lines
}

/// Lists what does not run at the end: headings with numbers, each with its first entries.
pub fn shortfalls(report: &WhatIfReport) -> Vec<(String, Vec<String>)> {
    let unmet = report.unmet.iter().map(|unmet| format!("{}: {}", unmet.job, unmet.reason));
    let unsettled = report.unsettled().map(|application| {
        let [name, running, ..] = row(report, application);
        format!("{name}: {running} run, but the deployment is {}", application.state)
    });
    let rejected =
        report.changes.iter().filter(|change| change.taken == Some(false)).map(rejection);
    let undecided = report.changes.iter().filter(|change| change.taken.is_none());
    let undecided = undecided.map(|change| format!("requested at {}", span(change.at_ms)));
    let (unmet, unsettled): (Vec<String>, Vec<String>) = (unmet.collect(), unsettled.collect());
    let (rejected, undecided): (Vec<String>, Vec<String>) =
        (rejected.collect(), undecided.collect());
    let all = [
        ("not running at the end", report.unmet_count, unmet),
        ("running, but not converged at the end", unsettled.len(), unsettled),
        ("rejected changes", rejected.len(), rejected),
        ("changes without a decision", undecided.len(), undecided),
    ];
    let shown = |(what, count, mut things): (&str, usize, Vec<String>)| {
        things.truncate(UNMET_MAX);
        (format!("{what}: {count}"), things)
    };
    all.into_iter().filter(|(_, count, _)| *count > 0).map(shown).collect()
}

/// Describes a rejection with its remedy.
fn rejection(change: &ChangeReport) -> String {
    format!("{}; {}", change.rejection(), change.remedy.as_deref().unwrap_or_default())
}

/// Lists host names sorted by their numbers. Shortens long lists: to a range if it has no gaps,
/// else to the first names.
fn named(hosts: &[String]) -> String {
    let numbered = |name: &String| {
        let word = name.trim_end_matches(|letter: char| letter.is_ascii_digit()).len();
        (name[..word].to_owned(), name[word..].parse::<u64>().ok())
    };
    let mut all: Vec<_> = hosts.iter().map(|name| (numbered(name), name.as_str())).collect();
    all.sort();
    let goes_on = all.windows(2).all(|two| {
        let ((word, number), (next_word, next)) = (&two[0].0, &two[1].0);
        let after = number.and_then(|number| number.checked_add(1));
        word == next_word && after.is_some() && after == *next
    });
    let names: Vec<&str> = all.iter().map(|(_, name)| *name).collect();
    match names.as_slice() {
        [first, .., last] if names.len() > SHOWN && goes_on => {
            format!("{} hosts, {first} to {last}", names.len())
        }
        some if some.len() > SHOWN => {
            format!("{} hosts, {}, ...", some.len(), some[..SHOWN].join(", "))
        }
        few => few.join(", "),
    }
}

/// Lists the nodes and hosts that a fault affected, or explains why it affected none.
fn befell(fault: &FaultReport, until_ms: u64) -> String {
    let hosts = match fault.hosts.as_slice() {
        [] => String::new(),
        some => format!(": {}", named(some)),
    };
    let nodes: Vec<_> = fault.nodes.iter().map(|id| format!("node {id}")).collect();
    if !fault.happened && fault.span.from_ms > until_ms {
        ": after the end".to_owned()
    } else if !fault.happened {
        ": skipped, because there was no leader until the end".to_owned()
    } else if fault.hosts.is_empty() && nodes.is_empty() {
        ": no target found".to_owned()
    } else if nodes.is_empty() {
        hosts
    } else {
        format!("{hosts}: {}", nodes.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_at_most_two_units() {
        let line = [0, 99, 42_150, 60_000, 90_500, 3_600_000, 21_900_000, 180_000_000].map(span);
        let expected =
            ["0 s", "0.0 s", "42.1 s", "1 min", "1 min 30 s", "1 h", "6 h 5 min", "2 d 2 h"];
        assert_eq!(line, expected);
    }

    #[test]
    fn host_names_are_a_range_only_without_gaps() {
        let line = |numbers: &[u32]| {
            named(&numbers.iter().map(|number| format!("host-{number}")).collect::<Vec<_>>())
        };
        assert_eq!(line(&[10, 11, 8, 9]), "4 hosts, host-8 to host-11");
        assert_eq!(line(&[11, 39, 59, 8]), "4 hosts, host-8, host-11, host-39, ...");
        assert_eq!(line(&[10, 4]), "host-4, host-10");
        let others = ["a", "b", "c", "d"].map(str::to_owned);
        assert_eq!(named(&others), "4 hosts, a, b, c, ...");
    }
}
