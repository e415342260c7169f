//! The views of a small fleet whose agents the test plays.

mod approval;
mod backups;
mod fallback;
mod grants;
mod image_tokens;
mod intent;
mod kept;
mod lacking;
mod leaving;
mod narrowed;
mod outdated;
mod passwords;
mod pins;
mod plans;
mod probation;
mod recurring;
mod reservations;
mod rollback;
mod rollback_data;
mod usage;
mod verdict;
mod versions;

use super::testing::{Fleet, shop};
use api::{json::Schema, v1};
use model::{Caller, Command, HostProfile, Resources};
use node_core::testing::{draft, name, profile};
use serde_json::json;

impl Fleet {
    /// The names in a list, and its total.
    fn list(&self, request: serde_json::Value) -> (String, u32) {
        let listed = self.view().list(&Schema::load().unwrap().read(&request).unwrap()).unwrap();
        (
            listed.rows.iter().map(|row| row.name.as_str()).collect::<Vec<_>>().join(" "),
            listed.total,
        )
    }

    fn report(&self) -> v1::RolloutReport {
        self.view().rollout(
            &Schema::load().unwrap(),
            self.state.deployment(&self.tenant, &name("shop")).unwrap(),
        )
    }
}

fn cells(report: &v1::RolloutReport) -> Vec<(&str, bool)> {
    report
        .waves
        .iter()
        .map(|wave| (wave.clusters.as_ref().unwrap().cells.as_str(), wave.began_at.is_some()))
        .collect()
}

#[test]
fn indexes_and_summary_agree_with_the_single_rows() {
    let mut fleet = Fleet::running();
    let mut seen = std::collections::BTreeSet::new();
    let mut compare = |fleet: &Fleet| {
        let (view, deployment) = (fleet.view(), name("shop"));
        for (cluster, health) in view.of_clusters() {
            assert_eq!(health, view.of_cluster(cluster), "{}", cluster.meta.name);
            seen.insert(super::word(health));
        }
        let failing = fleet
            .state
            .jobs
            .iter()
            .filter(|(key, job)| view.last_cause(key, job, view.now).is_some());
        let indexed = fleet.state.jobs_with_errors(&fleet.tenant, &deployment, None);
        assert!(failing.map(|(key, _)| key).eq(indexed.map(|(key, _)| key)));
    };
    fleet.user(shop("two"));
    compare(&fleet);
    for _ in 0..2 {
        fleet.settle(|cluster| cluster.label("scanner") == Some("old"));
        compare(&fleet);
    }
    fleet.lose("h04", 1_000);
    compare(&fleet);
    assert_eq!(Vec::from_iter(seen), ["failing", "healthy", "lost", "updating"]);
}

#[test]
fn update_that_waits_for_a_label_names_it() {
    let mut fleet = Fleet::running();
    fleet.user(shop("${cluster.labels.gateway}"));
    let (state, tenant) = (&fleet.state, &fleet.tenant);
    let row = state.deployment(tenant, &name("shop")).unwrap();
    let text = "cluster c01 lacks the label gateway";
    assert_eq!(state.upcoming(tenant).of(&row.meta.name, None).trouble.as_deref(), Some(text));
    assert_eq!(state.progress((tenant, row), None, fleet.now).waiting, text);
}

#[test]
fn small_fleet_has_names_and_its_sites_have_coordinates() {
    let mut fleet = Fleet::new();
    let summary = fleet.view().summary(Some("scanner"));
    assert_eq!(summary.groups[1].names, ["c04", "c08", "c12"]);
    assert!(summary.kinds.is_empty());
    let site =
        model::Site { coordinates: Some((-335_000_000, 1_512_500_000)), ..Default::default() };
    let spec = Box::new(model::ObjectSpec::Site(site));
    let create = Command::ApplyObject { tenant: name("acme"), draft: draft("sydney"), spec };
    fleet.user(create);
    assert_eq!(fleet.view().summary(None).kinds, ["sites"]);
    let place = fleet.view().tree().places.remove(0);
    assert_eq!((place.latitude, place.longitude), (Some(-33.5), Some(151.25)));
    assert_eq!(place.health(), v1::Health::Idle);
}

#[test]
fn a_cluster_without_a_connected_host_is_not_healthy() {
    let summary = Fleet::new().view().summary(None);
    assert_eq!(summary.clusters, [("idle".to_owned(), 12)].into());
    assert_eq!(summary.problems[0].title, "No host has connected in 12 clusters");
    let summary = Fleet::running().view().summary(None);
    assert_eq!(
        (summary.problems.len(), summary.group_by.as_str(), summary.groups[0].cells.as_str()),
        (0, "region", "hhhhhh")
    );
}

#[test]
fn failures_of_an_update_are_one_problem_with_the_label_that_sets_them_apart() {
    let mut fleet = Fleet::running();
    fleet.user(shop("two"));
    assert_eq!(cells(&fleet.report()), [("uu", true), ("iiiiiii", false), ("iii", false)]);
    (0..2).for_each(|_| {
        fleet.settle(|cluster| {
            cluster.label("scanner") == Some("old") && cluster.meta.name.as_str() < "c10"
        })
    });
    assert_eq!(cells(&fleet.report()), [("hh", true), ("hfhhhfh", true), ("iii", false)]);
    let summary = fleet.view().summary(Some("scanner"));
    let [problem] = &summary.problems[..] else { panic!("{:?}", summary.problems) };
    assert_eq!(
        (problem.title.as_str(), problem.text.as_str()),
        ("shop 1 crashes on c04 and c08", "exit code 1")
    );
    // c12 has that scanner and is healthy, but it does not have the update.
    assert_eq!(
        (&problem.shared[..], problem.compared),
        (&[v1::SharedLabel { label: "scanner=old".into(), healthy: 0 }][..], 7)
    );
    assert_eq!(
        fleet.list(json!({ "kind": "hosts", "problem": problem.id })),
        ("h04 h08".into(), 2)
    );
    assert_eq!(
        fleet.list(json!({ "kind": "targets", "deployment": "shop", "wave": 3 })),
        ("c10 c11 c12".into(), 3)
    );

    fleet.user(shop("one"));
    fleet.settle(|_| false);
    let generations = fleet.report().generations;
    let notes: Vec<_> = generations
        .iter()
        .map(|row| {
            (row.note.as_ref().unwrap().reason.as_str(), row.result.as_str(), row.changes.len())
        })
        .collect();
    assert_eq!(notes, [("one", "ran", 1), ("two", "failed", 1), ("one", "ran", 0)]);
    assert_eq!(generations[0].note.as_ref().unwrap().by, "operator:ann");
    assert!(
        fleet.state.deployment(&fleet.tenant, &name("shop")).unwrap().meta.annotations.is_empty()
    );
}

#[test]
fn clusters_that_lose_contact_together_are_one_problem() {
    let mut fleet = Fleet::running();
    fleet.lose("h12", 0);
    [("h01", 600_000), ("h02", 1_000), ("h03", 9_000), ("h04", 0), ("h05", 0), ("h06", 30_000)]
        .into_iter()
        .for_each(|(host, ms)| fleet.lose(host, ms));
    let problems = fleet.view().summary(None).problems;
    let found: Vec<_> = problems
        .iter()
        .map(|problem| {
            (problem.title.as_str(), problem.shared.first().map(|shared| shared.label.as_str()))
        })
        .collect();
    assert_eq!(
        found,
        [
            ("6 clusters lost contact within 40 s", Some("region=north")),
            ("c12 is out of contact", None)
        ]
    );
    assert_eq!(
        fleet.list(json!({ "kind": "jobs", "health": ["lost"], "search": "C1" })),
        ("shop/c12/web/0".into(), 1)
    );
}

#[test]
fn lists_are_filtered_before_they_are_sorted_and_cut() {
    let mut fleet = Fleet::running();
    fleet.lose("h09", 1);
    let list = |mut request: serde_json::Value| {
        request["kind"] = "clusters".into();
        fleet.list(request)
    };
    assert_eq!(
        list(
            json!({ "selector": "region!=north,scanner in (new)", "order_by": "health", "page_size": 2 })
        ),
        ("c09 c07".into(), 4)
    );
    assert_eq!(list(json!({ "search": "OLD sou", "order_by": "-name" })), ("c12 c08".into(), 2));
    assert_eq!(list(json!({ "order_by": "since", "page_size": 1 })), ("c09".into(), 12));
    assert_eq!(list(json!({ "offset": 11 })), ("c12".into(), 12));
    assert_eq!(list(json!({ "offset": u32::MAX, "host": "h03" })), (String::new(), 1));
    let wrong = v1::ListFleetRequest {
        kind: "hosts".into(),
        order_by: "size".into(),
        ..Default::default()
    };
    assert_eq!(fleet.view().list(&wrong).unwrap_err().field, "order_by");
}

#[test]
fn a_drain_is_rejected_if_a_deployment_has_changed_since_its_plan() {
    let mut fleet = Fleet::running();
    let drain = Command::CordonHost {
        tenant: name("acme"),
        host: name("h01"),
        cordoned: true,
        drain: true.into(),
        without_data: false.into(),
    };
    let planned = api::convert::command::at_revision(drain.clone(), fleet.state.globals.revision.0);
    fleet.user(shop("two"));
    assert_eq!(
        fleet.apply(Caller::Operator(name("ann")), &planned).result.unwrap_err().code,
        "CONFLICT"
    );
    fleet.user(api::convert::command::at_revision(drain, fleet.state.globals.revision.0));
}

#[test]
fn update_that_waits_ten_minutes_is_a_problem() {
    let mut fleet = Fleet::running();
    fleet.user(shop("two"));
    let ids = |fleet: &Fleet| -> Vec<_> {
        fleet.view().summary(None).problems.into_iter().map(|problem| problem.id).collect()
    };
    fleet.now = fleet.now.plus_ms(9 * 60_000);
    assert_eq!(ids(&fleet), [""; 0]);
    fleet.now = fleet.now.plus_ms(2 * 60_000);
    assert_eq!(ids(&fleet), ["waiting/shop"]);
}

#[test]
fn reported_problem_has_the_remedy_of_its_first_host_and_no_age() {
    let mut fleet = Fleet::running();
    for host in ["h02", "h03"] {
        let mut profile = Box::new(profile());
        profile.facts.components.extend([model::Component {
            kind: model::Component::PROBLEM.to_owned(),
            name: "the disk is nearly full".to_owned(),
            detail: format!("free up space in /{host}"),
        }]);
        let report = Command::ReportHost { tenant: name("acme"), host: name(host), profile };
        fleet.must(Caller::System, report);
    }
    let problems = fleet.view().summary(None).problems;
    let problem = problems.into_iter().find(|own| own.id.starts_with("hosts/")).unwrap();
    assert_eq!((problem.text.as_str(), problem.since), ("On h02: free up space in /h02", None));
    let content = api::convert::alert::content_of(problem, model::AlertHealth::Degraded);
    assert_eq!(api::convert::alert::problem_of(&content).since, None);
}

#[test]
fn stop_job_that_waits_after_a_restore_is_a_problem_until_the_lost_leases_have_ended() {
    let mut fleet = Fleet::running();
    let (key, job) = fleet.state.jobs.iter().next().unwrap();
    let (key, mut job) = (key.clone(), job.clone());
    std::sync::Arc::make_mut(&mut job.workload).on_disconnect = model::OnDisconnect::Stop;
    fleet.state.jobs.put(key, job);
    fleet.state.begin_history(model::Revision(5_000));
    let titles = |fleet: &Fleet| {
        Vec::from_iter(fleet.view().summary(None).problems.into_iter().map(|own| own.title))
    };
    assert_eq!(titles(&fleet), ["Stop jobs wait after the restore on c01"]);
    let ended =
        model::InfrastructureCommand::SetLease { ttl_ms: 0, ended: Some(model::Revision(5_000)) };
    fleet.must(Caller::System, Command::Infrastructure(Box::new(ended)));
    assert_eq!(titles(&fleet), [""; 0]);
}
