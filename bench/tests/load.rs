//! Runs the load generator on a small fleet, for correctness and without timing.

#![cfg(test)]

use std::{path::Path, process::Command};

const GENERATOR: &str = env!("CARGO_BIN_EXE_muster-fleet");

/// The table that the generator prints; `None` if it cannot run here.
fn table(programs: &[&str], arguments: &str) -> Option<String> {
    let has_muster = Path::new(GENERATOR).with_file_name("muster").exists();
    if !prerequisites::require(has_muster, "build muster")
        || !prerequisites::require_programs(programs)
    {
        return None;
    }
    let output = Command::new(GENERATOR).args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(String::from_utf8(output.stdout).unwrap())
}

/// The first number in the row with this title.
fn figure(table: &str, title: &str) -> f64 {
    let row =
        table.lines().find(|row| row.contains(title)).unwrap_or_else(|| panic!("{title}: {table}"));
    row.split('|').nth(2).unwrap().trim().parse().unwrap()
}

#[test]
fn small_fleet_is_deployed_and_updated_and_survives_restarts() {
    // With more sites, the first wave of an update would soak for a minute.
    check_fleet(10);
}

/// Its state is large enough for the thread that applies entries. It takes minutes, so it is a long story.
#[test]
fn large_fleet_is_deployed_and_updated_and_survives_restarts() {
    check_fleet(220);
}

fn check_fleet(sites: u32) {
    // The image is large enough for connections of its own.
    // Beside other tests, nodes stand still for longer than the default time of an election.
    let arguments = format!(
        "sites {sites} --deployments 3 --image-mb 1 --rest-s 5 --summary-every-s 5 --shared-cores --limit-s 300 \
        --set raft.heartbeat_ms=200 --set raft.election_min_ms=2000 --set raft.election_max_ms=3000"
    );
    let Some(table) = table(&["ss"], &arguments) else { return };
    assert_eq!(figure(&table, "jobs started again"), 0.0, "{table}");
    assert!(figure(&table, "control CPU per job for the update") > 0.0, "{table}");
    assert_eq!(figure(&table, "hosts whose usage the nodes know"), f64::from(sites), "{table}");
    assert_eq!(figure(&table, "zip that a site saves"), 50.0, "{table}");
    let directions = figure(&table, "from the host") + figure(&table, "to the host");
    assert!((directions - figure(&table, "traffic per host")).abs() < 0.2, "{table}");
}

#[test]
fn failed_command_fails_the_trial_after_it_has_reached_the_fleet() {
    let has_muster = Path::new(GENERATOR).with_file_name("muster").exists();
    if !prerequisites::require(has_muster, "build muster")
        || !prerequisites::require_programs(&["ss"])
    {
        return;
    }
    let arguments =
        "sites 1 --deployments 1 --idle --rest-s 5 --no-summaries --shared-cores --then";
    let then = r#""$MUSTER" get deployments -o name && echo "$MUSTER_WEB" && exit 7"#;
    let output = Command::new(GENERATOR).args(arguments.split(' ')).arg(then).output().unwrap();
    let [shown, said] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(shown.contains("app0") && shown.contains("https://127.0.0.1:"), "{shown}{said}");
    assert!(!output.status.success() && said.contains("exit status: 7"), "{said}");
}

#[test]
fn muster_and_etcd_are_measured_alike() {
    let arguments = "etcd --clients 3 --seconds 1 --kills 1 --rounds 1";
    let Some(table) = table(&["etcd"], arguments) else { return };
    assert!(figure(&table, "writes per second") > 0.0, "{table}");
    assert!(figure(&table, "leader killed") > 0.0, "{table}");
}

#[test]
fn muster_is_measured_without_etcd_and_failover() {
    let arguments = "etcd --clients 3 --seconds 1 --kills 0 --rounds 2 --only-muster";
    let Some(table) = table(&[], arguments) else { return };
    assert!(figure(&table, "writes per second") > 0.0, "{table}");
    assert!(!table.contains("leader killed"), "{table}");
}

#[test]
fn bad_arguments_end_a_trial_at_once() {
    for (arguments, error) in [
        ("sites 1 --shared-cores --muster /bin/false", "a control node ended"),
        (
            "sites 1 --muster /bin/false --plot missing/fleet.svg",
            "the folder missing does not exist",
        ),
    ] {
        let output = Command::new(GENERATOR).args(arguments.split(' ')).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(error), "{said}");
    }
}

#[test]
fn control_nodes_get_the_settings() {
    let has_muster = Path::new(GENERATOR).with_file_name("muster").exists();
    if !prerequisites::require(has_muster, "build muster") {
        return;
    }
    let arguments = "sites 1 --shared-cores --set lease.ttl_ms=soon";
    let output = Command::new(GENERATOR).args(arguments.split(' ')).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("lease.ttl_ms"), "{said}");
}
