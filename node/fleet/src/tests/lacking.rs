//! A site of two hosts loses one of them.

use crate::testing::Fleet;
use api::v1::Health;
use model::{AlertSeverity, Caller, ClusterSpec, Command, Labels, Slot};
use node_core::testing::{draft, name};

/// `c01` has the only replica of its shop on h01, and h02 as a spare.
fn two_hosts() -> Fleet {
    let mut fleet = Fleet::running();
    let spec = ClusterSpec::of([].into());
    fleet.user(Command::ApplyCluster { tenant: name("acme"), draft: draft("c02"), spec });
    let keys = fleet.state.jobs_on(&fleet.tenant, &name("h02")).map(|(key, _)| key.clone());
    let keys = keys.collect();
    fleet.must(Caller::System, Command::SyncJobs { keys });
    let mut site = draft("c01");
    site.labels = [("kind".to_owned(), "shop".to_owned())].into();
    let spec = ClusterSpec::of([name("h01"), name("h02")].into());
    fleet.user(Command::ApplyCluster { tenant: name("acme"), draft: site, spec });
    fleet
}

/// The health of `c01`, and the severity, title and text of the alert about its lost host.
fn told(fleet: &Fleet) -> (Health, AlertSeverity, String) {
    let (view, causes) = (fleet.view(), fleet.view().causes());
    let [case] = &causes.present["hosts/lost"][..] else { panic!("{causes:?}") };
    let problem = &view.describe(&[("hosts/lost", &[case][..])])["hosts/lost"];
    let site = fleet.state.cluster(&fleet.tenant, &name("c01")).unwrap();
    (view.of_cluster(site), case.severity, format!("{}. {}", problem.title, problem.text))
}

#[test]
fn the_host_of_an_only_replica_is_critical_and_names_it() {
    let mut fleet = two_hosts();
    fleet.lose("h01", 0);
    let (health, severity, text) = told(&fleet);
    assert_eq!((health, severity), (Health::Failing, AlertSeverity::Critical));
    assert!(text.starts_with("Host h01 is out of contact; c01 lacks shop/web."), "{text}");

    let at = (name("acme"), name("shop"));
    let mut row = fleet.state.deployments.get(&at).unwrap().clone();
    let team: Labels = [("team".to_owned(), "tills".to_owned())].into();
    let place = fleet.view().causes().present["hosts/lost"][0].place.clone();
    assert!(!fleet.view().is_selected(&place, &team));
    row.meta.labels = team.clone();
    fleet.state.deployments.put(at, row);
    assert!(fleet.view().is_selected(&place, &team));

    fleet.lose("h02", 0);
    let causes = fleet.view().causes();
    assert!(causes.present.contains_key("lost") && !causes.present.contains_key("hosts/lost"));
}

#[test]
fn a_spare_host_is_a_warning() {
    let mut fleet = two_hosts();
    fleet.lose("h02", 0);
    let (health, severity, text) = told(&fleet);
    assert_eq!((health, severity), (Health::Degraded, AlertSeverity::Warning));
    assert!(text.starts_with("Host h02 is out of contact. If a host"), "{text}");
}

#[test]
fn a_host_is_a_warning_while_another_replica_runs() {
    let mut fleet = two_hosts();
    let (key, job) = fleet.state.jobs_on(&fleet.tenant, &name("h01")).next().unwrap();
    let (mut key, mut job) = (key.clone(), job.clone());
    (key.slot, job.placements[0].host) = (Slot::Partition(1), name("h02"));
    fleet.lose("h01", 0);
    fleet.state.jobs.put(key, job);
    let (_, severity, text) = told(&fleet);
    assert_eq!(severity, AlertSeverity::Warning);
    assert!(text.contains("Other replicas of shop/web still run"), "{text}");
}
