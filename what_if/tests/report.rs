//! Tests of what-if runs: equal seeds give equal reports, the figures match a golden report, and
//! `stop`, `keep_running` and `replace` keep their promises.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use model::{Caller, ClusterSpec, DeploymentSpec, Labels, NodeId, Stamp, Targets};
use std::{collections::BTreeSet, fs, path::Path, time::Duration};
use what_if::{
    ApplicationReport, Command, State, SyntheticCluster, Timings, WhatIf, WhatIfReport,
    names::{draft, name},
    script::Script,
};

#[path = "report/tenants.rs"]
mod tenants;

const MINUTE: u64 = 60_000;

fn synthetic(hosts: u32) -> State {
    SyntheticCluster { nodes: 3, hosts, clusters: 2 }.state().unwrap()
}

fn planned(state: State, script: &str, minutes: u64, seed: u64) -> WhatIf {
    let script: Script = script.parse().unwrap();
    assert_eq!(WhatIf::unknown(&script, &state, None), None);
    WhatIf::check(&script, &state, None).unwrap();
    let until = Duration::from_secs(60 * minutes);
    WhatIf {
        state,
        seed,
        until,
        script,
        tenant: None,
        changes: Vec::new(),
        timings: Timings::default(),
        slo_percent: 99.9,
        trace: false,
    }
}

fn run_what_if(state: State, script: &str, minutes: u64, seed: u64) -> WhatIfReport {
    planned(state, script, minutes, seed).run(|_, _| ()).0
}

/// Runs a change in a cluster without faults.
fn changed(state: State, (at_s, until_s): (u64, u64), change: Command) -> WhatIfReport {
    let mut what_if = planned(state, "", 1, 1);
    what_if.until = Duration::from_secs(until_s);
    what_if.changes.push((Duration::from_secs(at_s), change));
    what_if.run(|_, _| ()).0
}

/// Returns a command that creates another deployment, like `stop` except for `differs`.
fn another(state: &State, called: &str, differs: impl FnOnce(&mut DeploymentSpec)) -> Command {
    let tenant = name(SyntheticCluster::TENANT);
    let mut spec = state.deployment(&tenant, &name("stop")).unwrap().spec.clone();
    differs(&mut spec);
    Command::ApplyDeployment { tenant, draft: draft(called), spec: Box::new(spec) }
}

/// Applies a command to a state before the run.
fn put(state: &mut State, command: Command) {
    let (time, feature_level) = (state.globals.time, state.globals.feature_level);
    let stamp = Stamp { time, feature_level, caller: Caller::System, request_id: None };
    state.apply(&stamp, &command).outcome.result.unwrap();
}

fn of<'a>(report: &'a WhatIfReport, deployment: &str) -> &'a ApplicationReport {
    let mut all = report.applications.iter();
    all.find(|application| application.deployment.as_str() == deployment).unwrap()
}

/// The report as users see it.
fn text(report: &WhatIfReport) -> String {
    let mut lines = what_if::summary(report);
    lines.push(what_if::heading().join(" | "));
    lines.extend(report.applications.iter().map(|app| what_if::row(report, app).join(" | ")));
    lines.extend(what_if::note(report));
    for (what, things) in what_if::shortfalls(report) {
        lines.push(what);
        lines.extend(things);
    }
    lines.join("\n") + "\n"
}

#[test]
fn report_of_a_small_cluster_matches_the_golden_file() {
    let script = "at 10m site=site-0 cut 30m; at 1h 25% hosts reboot; at 2h leader killed; at 3h host=host-1 down";
    let report = run_what_if(synthetic(12), script, 240, 7);
    let (found, path) = (text(&report), "tests/report/small.txt");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(path, &found).unwrap();
    }
    let golden = fs::read_to_string(Path::new(path)).unwrap();
    assert_eq!(found, golden, "if this is meant, run the test with UPDATE_GOLDENFILES=1");
    let page = what_if::html_report(&report);
    assert!(page.starts_with("<!doctype html>") && page.ends_with("</html>\n"));
    assert!(!page.contains("http://") || page.matches("http://").count() == 1, "one namespace");
    for word in ["<script", "src=", "url("] {
        assert!(!page.contains(word), "the page needs nothing else: {word}");
    }
}

#[test]
fn reports_depend_only_on_the_seed() {
    let script = "at 5m 20% hosts down 20m";
    let run = |seed| run_what_if(synthetic(20), script, 60, seed);
    assert_eq!(run(3), run(3));
    assert_ne!(run(3).faults[0].hosts, run(4).faults[0].hosts);
}

#[test]
fn nothing_changes_without_faults() {
    let report = run_what_if(synthetic(20), "", 24 * 60, 1);
    for app in &report.applications {
        assert_eq!((app.running, app.wanted), (10, 10), "{app:?}");
        assert_eq!((app.unavailable_ms, app.duplicate_ms, app.moves, app.restarts), (0, 0, 0, 0));
    }
    assert!(report.is_met() && report.totals.hosts_lost == 0);
    assert!(report.events < 5_000, "a quiet day costs nothing: {} events", report.events);
}

#[test]
fn synthetic_cluster_runs_before_the_first_fault() {
    let state = SyntheticCluster { nodes: 3, hosts: 100, clusters: 2 }.running().unwrap();
    // The first example of `muster what-if --help`.
    let report = run_what_if(state, "10% hosts down 1h; leader killed", 6 * 60, 1);
    for app in &report.applications {
        assert_eq!((app.running, app.wanted, app.waiting_ms), (50, 50, 0), "{app:?}");
    }
    let keep = of(&report, "keep-running");
    assert!((60 * MINUTE..62 * MINUTE).contains(&keep.longest_below_ms), "{keep:?}");
    assert!(keep.budget_used_percent > 100.0, "{keep:?}");
    assert!(what_if::note(&report).is_some(), "it converges sooner than the outage lasted");
}

#[test]
fn unreported_copy_is_not_counted_as_evicted() {
    // Some jobs move to hosts that are cut off too, but not declared lost yet.
    let report = run_what_if(synthetic(40), "at 10m site=site-0 cut 1h", 120, 1);
    let totals = report.totals;
    assert_eq!((totals.hosts_lost, totals.evictions), (20, 10), "the copies of `stop` there");
}

#[test]
fn timeline_shows_start_and_end_of_an_outage() {
    let report = run_what_if(synthetic(8), "at 24h site=site-0 down 2h", 7 * 24 * 60, 1);
    let page = what_if::html_report(&report);
    assert!(page.contains("<title>24 h to 26 h: 2 of 4 run, 0 not started yet</title>"), "{page}");
}

#[test]
fn convergence_without_changes_counts_from_the_last_fault() {
    let converged = |script, deployment| {
        of(&run_what_if(synthetic(20), script, 60, 1), deployment).converged_ms
    };
    assert_eq!(converged("", "stop"), None, "nothing happened");
    let rebooted =
        converged("at 5m leader killed; at 10m hosts reboot 2m", "keep-running").unwrap();
    assert!(
        (1_000..MINUTE).contains(&rebooted),
        "boot and start, not the time without power: {rebooted}"
    );
    assert_eq!(converged("at 10m site=site-0 cut 30m", "keep-running"), Some(0), "it never ended");
    let lost = converged("at 10m 5 hosts of site=site-0 down", "stop").unwrap();
    assert!((15_000..MINUTE).contains(&lost), "from the loss that lasts: {lost}");
    assert_eq!(converged("at 10m site=site-0 down", "keep-running"), None, "it never runs again");
}

#[test]
fn convergence_of_unchanged_deployments_counts_from_the_last_fault() {
    let converged = |script, deployment| {
        let mut what_if = planned(synthetic(20), script, 60, 1);
        let change = another(&what_if.state, "late", |_| ());
        what_if.changes.push((Duration::from_secs(300), change));
        of(&what_if.run(|_, _| ()).0, deployment).converged_ms
    };
    assert_eq!(converged("", "keep-running"), Some(0), "nothing went wrong");
    for script in ["at 10m hosts reboot 2m", "at 4m hosts reboot 2m"] {
        let rebooted = converged(script, "keep-running").unwrap();
        assert!((1_000..MINUTE).contains(&rebooted), "{script}: {rebooted}");
    }
    assert_eq!(converged("at 10m site=site-0 down", "keep-running"), None, "it never runs again");
    // Some partitions were down when the change came. They run again a lease and its grace period
    // after the loss.
    let lost = converged("at 285s 6 hosts of site=site-0 down", "stop").unwrap();
    assert!((19_000..45_000).contains(&lost), "from the loss, not from the change: {lost}");
}

#[test]
fn convergence_after_removed_hosts_counts_from_the_change() {
    let converged = |script| {
        let mut what_if = planned(synthetic(20), script, 60, 1);
        // Four of ten hosts stay, and each deployment has copies on five.
        let members = [0, 2, 4, 6].map(|host| name(&format!("host-{host}")));
        let spec = ClusterSpec::of(BTreeSet::from(members));
        let (tenant, draft) = (name(SyntheticCluster::TENANT), draft("cluster-0"));
        let change = Command::ApplyCluster { tenant, draft, spec };
        what_if.changes.push((Duration::from_secs(40 * 60), change));
        let report = what_if.run(|_, _| ()).0;
        assert!(report.is_met(), "{:?}", report.unmet);
        ["keep-running", "stop"].map(|deployment| of(&report, deployment).converged_ms.unwrap())
    };
    for script in ["", "at 10m leader killed", "at 10m host=host-0 slow 300ms"] {
        for moved in converged(script) {
            assert!((500..MINUTE).contains(&moved), "{script}: a stop and a start: {moved}");
        }
    }
}

#[test]
fn rejected_change_has_no_convergence_time() {
    let state = synthetic(8);
    let change = another(&state, "late", |spec| spec.version = "9.9".to_owned());
    let report = changed(state, (60, 120), change);
    assert!(report.rejected().is_some() && report.applications.len() == 3);
    for app in &report.applications {
        assert_eq!((app.converged_ms, what_if::row(&report, app)[3].as_str()), (None, "-"));
    }
    assert!(!what_if::html_report(&report).contains("not yet"));
}

#[test]
fn each_disconnect_policy_keeps_its_promise_when_a_site_is_cut() {
    // First the whole cluster is cut off, so nothing can move; then half of it.
    let whole = run_what_if(synthetic(20), "at 10m site=site-0 cut 30m", 60, 1);
    let (keep, stop) = (of(&whole, "keep-running"), of(&whole, "stop"));
    assert_eq!((keep.unavailable_ms, keep.moves, keep.restarts), (0, 0, 0), "it keeps running");
    assert_eq!(stop.duplicate_ms, 0);
    let outage = stop.longest_below_ms;
    assert!((29 * MINUTE..32 * MINUTE).contains(&outage), "as long as the cut: {outage}");

    let half = run_what_if(synthetic(40), "at 10m 10 hosts of site=site-0 cut 30m", 60, 1);
    let [keep, stop, replace] = ["keep-running", "stop", "replace"].map(|name| of(&half, name));
    assert_eq!((keep.unavailable_ms, keep.moves), (0, 0));
    assert!(stop.moves > 0 && stop.restarts == 0, "{stop:?}");
    assert_eq!(stop.duplicate_ms, 0, "never twice");
    // The lease and its grace period, the planners, a download and a start.
    assert!((15_000..45_000).contains(&stop.longest_below_ms), "{}", stop.longest_below_ms);
    assert!(replace.duplicate_ms > 0, "a second copy beside one that goes on");
    assert_eq!(replace.unavailable_ms, 0, "and so it always runs");
    assert!(half.is_met(), "{:?}", half.unmet);
}

#[test]
fn stop_jobs_end_with_their_leases_without_a_majority() {
    let short = run_what_if(synthetic(20), "at 10m nodes down 10s", 30, 1);
    assert_eq!(of(&short, "stop").unavailable_ms, 0, "shorter than a lease");
    let long = run_what_if(synthetic(20), "at 10m 2 nodes down 10m", 60, 1);
    assert_eq!(of(&long, "keep-running").unavailable_ms, 0);
    let outage = of(&long, "stop").longest_below_ms;
    assert!((9 * MINUTE..12 * MINUTE).contains(&outage), "until somebody leads: {outage}");
    assert!(long.is_met() && long.elections == 1, "{:?}", long.unmet);
}

#[test]
fn jobs_run_again_after_a_reboot() {
    let report = run_what_if(synthetic(20), "at 10m hosts reboot 2m", 60, 1);
    for app in &report.applications {
        assert_eq!((app.running, app.wanted), (10, 10), "{app:?}");
        assert!(app.restarts + app.moves >= 10, "{app:?}");
    }
    assert_eq!(of(&report, "keep-running").moves, 0, "their hosts come back");
}

#[test]
fn renewed_lease_cancels_the_scheduled_loss() {
    // No host gets renewals while there is no leader. Soon after the election some hosts are cut
    // off.
    let script = "at 600s leader killed; at 615s 10 hosts of site=site-0 cut 30m";
    let report = run_what_if(synthetic(40), script, 60, 1);
    let stop = of(&report, "stop");
    assert_eq!(stop.duplicate_ms, 0, "never twice");
    assert!((15_000..45_000).contains(&stop.longest_below_ms), "{}", stop.longest_below_ms);
}

/// Returns when the first host was declared lost, in ms.
fn first_loss(script: &str) -> u64 {
    let mut what_if = planned(synthetic(8), script, 15, 1);
    what_if.trace = true;
    let (_, trace) = what_if.run(|_, _| ());
    let line = trace.lines().find(|line| line.ends_with("  host acme/host-1 lost")).unwrap();
    // The line begins like `10 min 22.014 s`.
    let (minutes, seconds) = line.trim().split_once(" min ").unwrap();
    let ms = seconds.split_once(" s ").unwrap().0.replace('.', "");
    minutes.parse::<u64>().unwrap() * MINUTE + ms.parse::<u64>().unwrap()
}

#[test]
fn host_is_lost_one_lease_after_the_last_possible_grant() {
    // A node counts from the last renewal. A restarted node counts from its start. For a node that
    // is down the leader counts.
    let cases = [
        ("", 620_000..626_000),
        ("; at 619s node=2 killed", 645_000..650_000),
        ("; at 619s node=2 down", 644_000..645_000),
    ];
    for (then, expected) in cases {
        let lost = first_loss(&format!("at 10m host=host-1 down{then}"));
        assert!(expected.contains(&lost), "{then}: at {lost} ms");
    }
}

#[test]
fn host_that_fails_while_dialling_is_lost_and_its_jobs_move() {
    // When the log has the session, the hosts are already down.
    let script =
        "at 10m nodes slow 5s 10m; at 601s leader killed; at 606s 10 hosts of site=site-0 down";
    let report = run_what_if(synthetic(40), script, 60, 1);
    assert_eq!(report.totals.hosts_lost, 10);
    let stop = of(&report, "stop");
    assert_eq!((stop.running, stop.wanted), (20, 20), "{:?}", report.unmet);
}

#[test]
fn host_of_a_dead_node_is_lost_if_it_does_not_reconnect() {
    let mut state = synthetic(8);
    put(&mut state, Command::MarkNode { id: NodeId(3), alive: false });
    let report = run_what_if(state, "host=host-2 down", 10, 1);
    assert_eq!(report.totals.hosts_lost, 1);
}

#[test]
fn reports_of_a_slow_host_are_delayed() {
    let mut what_if = planned(synthetic(20), "at 30s hosts slow 5s", 8, 1);
    let change = another(&what_if.state, "late", |_| ());
    what_if.changes.push((Duration::from_millis(MINUTE), change));
    let report = what_if.run(|_, _| ()).0;
    let late = of(&report, "late");
    // Buckets last one second each. This is the last one with partitions that had not started.
    let started = late.timeline.iter().rposition(|piece| piece.waiting > 0).unwrap() as u64 * 1_000;
    let converged = MINUTE + late.converged_ms.unwrap();
    // The delay of the report, and 10 s in which the job must stay healthy.
    assert!(converged >= started + 14_500, "started at {started} ms, converged at {converged} ms");
}

#[test]
fn deployment_without_matching_cluster_is_not_running() {
    let state = synthetic(8);
    let nowhere = Labels::from([("region".to_owned(), "nowhere".to_owned())]);
    let change = another(&state, "lost", |spec| spec.targets = Targets::Selector(nowhere));
    let report = changed(state, (60, 300), change);
    assert!(!report.is_met());
    let lost = of(&report, "lost");
    assert_eq!((lost.state, lost.wanted, lost.converged_ms), ("NO_TARGET_CLUSTERS", 0, None));
    let line = "lost: NO_TARGET_CLUSTERS: no cluster matches".to_owned();
    assert!(what_if::html_report(&report).contains(&line));
    let expected = [("not running at the end: 1".to_owned(), vec![line])];
    assert_eq!(what_if::shortfalls(&report), expected);
}

#[test]
fn deleted_deployment_is_gone_in_the_report() {
    let (tenant, deployment) = (name(SyntheticCluster::TENANT), name("stop"));
    let delete = Command::DeleteDeployment { tenant, deployment, force: false };
    let report = changed(synthetic(8), (60, 300), delete);
    let stop = of(&report, "stop");
    assert_eq!((stop.state, stop.running, stop.wanted), ("GONE", 0, 0));
    assert!(stop.converged_ms.is_some() && report.is_met(), "{stop:?}");
}

#[test]
fn report_lists_unconverged_and_rejected_changes() {
    let ended = |differs: fn(&mut DeploymentSpec)| {
        let state = synthetic(20);
        let change = another(&state, "late", differs);
        let report = changed(state, (61, 70), change);
        assert!(!report.is_met());
        what_if::shortfalls(&report)
    };
    let line = "late/app: 10/10 run, but the deployment is DEPLOYING".to_owned();
    let expected = [("running, but not converged at the end: 1".to_owned(), vec![line])];
    assert_eq!(ended(|_| ()), expected, "10 s of health are not over");
    let rejected = ended(|spec| spec.version = "9.9".to_owned());
    assert_eq!(rejected.len(), 1, "{rejected:?}");
    let (what, things) = &rejected[0];
    assert_eq!(what, "rejected changes: 1");
    assert!(things[0].starts_with("UNKNOWN_PACKAGE: deployment late"), "{things:?}");
    assert!(things[0].ends_with("; store the package version first, or correct it"), "{things:?}");
}

#[test]
fn restarted_node_plans_changes_it_missed() {
    for node in 1..=3 {
        // The planning node is down when the change comes, and returns before it is marked as dead.
        let script = format!("at 601s node={node} down 4s");
        let mut what_if = planned(synthetic(20), &script, 30, 1);
        let change = another(&what_if.state, "late", |_| ());
        what_if.changes.push((Duration::from_millis(601_500), change));
        let report = what_if.run(|_, _| ()).0;
        let converged = of(&report, "late").converged_ms.unwrap();
        assert!(converged < MINUTE, "not at the next sweep: {converged} ms without node {node}");
    }
}

#[test]
fn node_marked_dead_in_the_state_stays_down() {
    let mut state = synthetic(8);
    put(&mut state, Command::MarkNode { id: NodeId(3), alive: false });
    let report = run_what_if(state, "at 1m node=3 killed; at 2m nodes cut 10s", 10, 1);
    assert_eq!((report.nodes, report.nodes_away), (2, 1));
    assert_eq!(report.faults[1].nodes, [1, 2]);
    let line = what_if::summary(&report);
    assert!(line[0].contains("2 control nodes (1 more is down and stays down)"), "{line:?}");
    assert_eq!(line[1], "at 1 min node=3 killed: no target found");
    assert!(what_if::html_report(&report).contains("(1 more is down and stays down)"));
}

#[test]
fn leader_fault_waits_for_an_election() {
    let script =
        "at 10m leader killed; at 600100ms leader down 1m; at 20m nodes down; at 21m leader killed";
    let report = run_what_if(synthetic(8), script, 30, 1);
    let (waited, never) = (&report.faults[1], &report.faults[3]);
    assert!(waited.happened && waited.nodes.len() == 1, "{waited:?}");
    assert_ne!(waited.nodes, report.faults[0].nodes, "the next one who leads");
    let from = waited.span.from_ms;
    assert!((600_400..=601_500).contains(&from), "when somebody leads: {from}");
    assert_eq!(waited.span.until_ms, Some(from + MINUTE));
    assert!(!never.happened && never.nodes.is_empty(), "{never:?}");
    let line = what_if::summary(&report);
    let expected = "at 21 min leader killed: skipped, because there was no leader until the end";
    assert!(line.iter().any(|line| line == expected), "{line:?}");
}
