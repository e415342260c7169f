//! The passwords of a Compose project belong to its versions, and still reach sites like other secrets.

use super::{intent::Sites, pins::request};
use api::v1::{VerdictState, WaitGoal};
use model::{Command, ObjectSpec, SealedValue, Secret, Value};
use node_core::testing::{digest, draft, name, package};

/// Adds versions of a Compose project, each with the digest of its password.
pub(super) fn add_project(sites: &mut Sites, versions: &[(&str, u8)]) {
    let (tenant, secret) = (name("acme"), name("shop-compose-0123abcd"));
    let key = |number: u8| format!("web.TOKEN-{number}");
    let sealed = |number| SealedValue { key: 1, digest: digest(number), sealed: vec![number] };
    let values = versions.iter().map(|(_, number)| (key(*number), sealed(*number))).collect();
    let spec = Box::new(ObjectSpec::Secret(Secret { values, memory_only: false }));
    sites.fleet.user(Command::ApplyObject {
        tenant: tenant.clone(),
        draft: draft(secret.as_str()),
        spec,
    });
    for (next, number) in versions {
        let mut command = package("acme", "shop", digest(1));
        let Command::ApplyPackage { version, applications, .. } = &mut command else {
            unreachable!()
        };
        applications.clone_from(
            &sites.fleet.state.package(&tenant, &name("shop"), "2").unwrap().applications,
        );
        *version = (*next).to_owned();
        // The last digit is the version of the program.
        applications[0].version = next[1..].to_owned();
        applications[0].env.insert("VERSION".to_owned(), Value::Literal(next[1..].to_owned()));
        let (file, path) = Default::default();
        let token = Value::SecretRef { name: secret.clone(), key: key(*number), file, path };
        applications[0].env.insert("TOKEN".to_owned(), token);
        sites.fleet.user(command);
    }
}

/// The version and the Compose password of each process.
fn tokens(sites: &Sites) -> String {
    let all = sites.processes.values().map(|process| {
        let Value::SecretRef { key, .. } = &process.workload.env["TOKEN"] else { unreachable!() };
        format!("{}/{}", process.workload.version, key.rsplit_once('-').unwrap().1)
    });
    Vec::from_iter(all).join(" ")
}

#[test]
fn a_pinned_site_gets_each_password_that_has_worked() {
    let mut sites = Sites::running();
    add_project(&mut sites, &[("21", 1), ("22", 1), ("32", 2), ("29", 3), ("24", 4)]);
    for version in ["21", "22", "32"] {
        sites.update_to(version);
    }
    sites.pin(&request("c01", true)).unwrap();
    sites.step();
    assert_eq!(tokens(&sites), "1/2 2/2 2/2", "the program returns, and the password does not");
    sites.update_to("29");
    assert_eq!(tokens(&sites), "1/2 2/2 2/2", "the update has failed");

    let revision = sites.deploy("24");
    while sites.verdict(WaitGoal::Update, revision).state() != VerdictState::Done {
        assert!(sites.fleet.now.0 < 10_000_000, "{:?}", sites.verdict(WaitGoal::Update, revision));
        sites.step();
    }
    assert_eq!(tokens(&sites), "1/4 4/4 4/4");
    // Copies of the data are found by this history.
    let history = sites.row().spec_history(Some(sites.pinned_part()));
    let first = sites.row().revisions.iter().find(|past| past.spec.version == "21").unwrap();
    assert!(history.last().unwrap().1.runs_like(&first.spec));
}

#[test]
fn a_new_password_alone_waits_for_no_window() {
    let mut sites = Sites::running();
    add_project(&mut sites, &[("21", 1), ("31", 2), ("22", 3)]);
    sites.update_to("21");
    sites.close_window_of("c03");
    sites.update_to("31");
    assert_eq!(tokens(&sites), "1/2 1/2 1/2");
    sites.update_to("22");
    assert_eq!(tokens(&sites), "2/3 2/3 1/2");
}

#[test]
fn a_rollback_undoes_a_password_alone_only_if_its_version_has_not_failed() {
    for (has_crashed, target) in [(false, "shop@22"), (true, "shop@21")] {
        let mut sites = Sites::running();
        add_project(&mut sites, &[("21", 1), ("22", 1), ("32", 2)]);
        for version in ["21", "22", "32"] {
            sites.update_to(version);
        }
        assert!(!has_crashed || sites.regress("c01", "2"));
        sites.step();
        let (result, warnings) = sites.roll_back(0, false).unwrap();
        assert_eq!(result.package, target);
        assert!(
            has_crashed || warnings.iter().any(|code| code == "PASSWORD_RETURNS"),
            "{warnings:?}"
        );
    }
}
