//! Drafts and the messages of agents survive conversion in both directions, and a message with a missing field is rejected
//! with that field's name.

#[path = "strategies.rs"]
mod strategies;

use super::*;
use model::{Command, Outcome, Reply, Revision, RowChange};
use proptest::prelude::*;
use std::sync::Arc;
use strategies as any_of;

#[test]
fn a_status_says_when_it_is_tried_again_and_for_how_long_copies_have_been_up() {
    use model::{StabilizingJobs, Timestamp, UpcomingChanges};
    let said = |indicator: v1::Indicator, jobs, until| {
        let text = "0 of 2 partitions running".to_owned();
        let mut status =
            Some(v1::Status { indicator: indicator.into(), text, ..v1::Status::default() });
        let stabilizing = StabilizingJobs { jobs, until: Timestamp(until) };
        let next_retry_at = Some(Timestamp(90_000));
        let upcoming = UpcomingChanges { next_retry_at, stabilizing, ..UpcomingChanges::default() };
        deployment::add_upcoming(&mut status, &upcoming, Timestamp(70_000));
        let status = status.unwrap();
        assert_eq!(status.next_retry_at.unwrap().seconds, 90);
        status.text
    };
    let none = "0 of 2 partitions running";
    assert_eq!(said(v1::Indicator::InProgress, 0, 0), none);
    assert_eq!(said(v1::Indicator::Idle, 1, 76_000), none, "it runs");
    let some = said(v1::Indicator::Error, 2, 76_000);
    assert_eq!(some, format!("{none}; 2 up, healthy for 4 s of 10 s"));
    // The clocks of nodes differ a little.
    assert!(said(v1::Indicator::Error, 1, 85_000).ends_with("; 1 up, healthy for 0 s of 10 s"));
    assert!(said(v1::Indicator::Error, 1, 60_000).ends_with("; 1 up, healthy for 10 s of 10 s"));
}

#[test]
fn status_of_a_deployment_begins_with_the_trouble_of_its_jobs() {
    let trouble = "app web partition 0: CRASHED: exit code 1; next attempt in 1.0 s";
    let trouble = Some(trouble.to_owned());
    let upcoming =
        model::UpcomingChanges { trouble, rolled_back: 2, ..model::UpcomingChanges::default() };
    let said = |text: &str| {
        let mut status = Some(v1::Status { text: text.to_owned(), ..v1::Status::default() });
        deployment::add_upcoming(&mut status, &upcoming, model::Timestamp(0));
        status.unwrap().text
    };
    let all =
        "2 jobs rolled back to the previous version; app web partition 0: CRASHED: exit code 1";
    assert_eq!(said("1 of 3 partitions running"), format!("{all}; 1 of 3 partitions running"));
    assert_eq!(said("app web partition 0: CRASHED: exit code 1"), all, "it is not repeated");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..Default::default() })]

    #[test]
    fn orders_survive_json(order in any_of::order()) {
        let schema = crate::json::Schema::load().unwrap();
        let message = session::order_to_proto(&order);
        let json = schema.write(&message).unwrap();
        prop_assert_eq!(schema.read::<v1::Order>(&json), Ok(message), "{}", json);
    }

    #[test]
    fn every_resource_name_says_its_key(key in any_of::key()) {
        let name = crate::resource::format(&key).unwrap();
        prop_assert_eq!(crate::resource::parse("resource", &name), Ok(key.clone()));
        let tenant = crate::resource::tenant(&name);
        prop_assert_eq!(tenant.is_some(), name.starts_with("tenants/"));
    }

    #[test]
    fn every_draft_survives_its_document(command in any_of::apply()) {
        prop_assert_eq!(draft::command(draft::document(&command).unwrap()), Ok(command));
    }

    #[test]
    fn orders_and_reports_survive_their_messages(order in any_of::order(), report in any_of::report()) {
        let message = session::order_to_proto(&order);
        prop_assert_eq!(session::order_from_proto(message), Ok(order.clone()));
        let message = session::report_to_proto(&report);
        prop_assert_eq!(session::report_from_proto(message), Ok(report));
        let message = session::removed_to_proto(&order.key, order.assignment);
        prop_assert_eq!(session::removed_from_proto(message), Ok((order.key, order.assignment)));
    }

    #[test]
    fn rehearsals_survive_their_messages(sent in any_of::rehearsal()) {
        let (order, result) = sent;
        let message = rehearsal::report_to_proto(&order.deployment, &order.cluster, &result);
        let report = (order.deployment.clone(), order.cluster.clone(), result);
        prop_assert_eq!(rehearsal::report_from_proto(message), Ok(report));
        prop_assert_eq!(rehearsal::order_from_proto(rehearsal::order_to_proto(&order)), Ok(order));
    }

    #[test]
    fn profiles_survive_their_messages(profile in any_of::profile()) {
        let message = host::profile_to_proto(&profile);
        prop_assert_eq!(host::profile_from_proto(message), Ok(profile));
    }

    #[test]
    fn rejections_survive_their_messages(sent in any_of::rejection()) {
        prop_assert_eq!(rejection::from_proto(rejection::to_proto(&sent)), Ok(sent));
    }

    /// Arbitrary bytes are decoded to a message, and the message is converted or rejected, without
    /// a panic.
    #[test]
    fn any_message_is_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        if let Ok(message) = <v1::Document as prost::Message>::decode(bytes.as_slice()) {
            let _ = draft::command(message);
        }
    }
}

fn a_deployment() -> v1::DeploymentDraft {
    v1::DeploymentDraft {
        resource: "tenants/acme/deployments/shop".to_owned(),
        spec: Some(v1::DeploymentSpec {
            package: "shop".to_owned(),
            version: "1.0.0".to_owned(),
            targets: Some(v1::Targets {
                targets: Some(v1::targets::Targets::Clusters(v1::ClusterNames {
                    names: vec!["north".to_owned()],
                })),
            }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn refused_field(change: impl FnOnce(&mut v1::DeploymentDraft)) -> String {
    let mut deployment = a_deployment();
    change(&mut deployment);
    let rejection = draft::apply(Some(v1::document::Draft::Deployment(deployment))).unwrap_err();
    assert_eq!(rejection.code, crate::reason::FIELD);
    assert!(!rejection.remedy.is_empty());
    rejection.field
}

#[test]
fn a_refusal_names_the_field_by_its_path() {
    assert!(draft::apply(Some(v1::document::Draft::Deployment(a_deployment()))).is_ok());
    let cases = [
        (refused_field(|draft| draft.resource.clear()), "deployment.resource"),
        (
            refused_field(|draft| draft.resource = "tenants/acme/hosts/shop".to_owned()),
            "deployment.resource",
        ),
        (refused_field(|draft| draft.spec = None), "deployment.spec"),
        (
            refused_field(|draft| draft.spec.as_mut().unwrap().package = "Shop".to_owned()),
            "deployment.spec.package",
        ),
        (
            refused_field(|draft| draft.spec.as_mut().unwrap().targets = None),
            "deployment.spec.targets",
        ),
        (
            refused_field(|draft| {
                let targets = draft.spec.as_mut().unwrap().targets.as_mut().unwrap();
                targets.targets = Some(v1::targets::Targets::Clusters(v1::ClusterNames {
                    names: vec!["north".to_owned(), "south".to_owned(), "north".to_owned()],
                }));
            }),
            "deployment.spec.targets.clusters.names[2]",
        ),
        (
            refused_field(|draft| {
                let change = v1::Override {
                    env: [("A".to_owned(), v1::Value { value: None })].into(),
                    ..Default::default()
                };
                draft.spec.as_mut().unwrap().overrides = [("web".to_owned(), change)].into();
            }),
            "deployment.spec.overrides[\"web\"].env[\"A\"].value",
        ),
    ];
    for (found, expected) in cases {
        assert_eq!(found, expected);
    }
}

#[test]
fn what_is_left_out_of_a_draft_has_its_documented_default() {
    let command = draft::apply(Some(v1::document::Draft::Deployment(a_deployment()))).unwrap();
    let Command::ApplyDeployment { spec, draft, .. } = command else { panic!("{command:?}") };
    assert_eq!(spec.strategy.max_unavailable, 1);
    assert_eq!(draft.if_revision, None);
}

#[test]
fn a_service_deletes_its_own_noun_only() {
    let delete = |kind, resource: &str, force| {
        let request =
            v1::DeleteRequest { resource: resource.to_owned(), force, ..Default::default() };
        command::delete(kind, &request).map_err(|rejection| rejection.field)
    };
    assert!(delete(v1::Kind::Host, "tenants/acme/hosts/h1", true).is_ok());
    assert!(delete(v1::Kind::Tenant, "tenants/acme", false).is_ok());
    assert_eq!(delete(v1::Kind::Host, "tenants/acme", false), Err("resource".to_owned()));
    assert_eq!(delete(v1::Kind::Tenant, "tenants/acme", true), Err("force".to_owned()));
    assert_eq!(
        delete(v1::Kind::Job, "tenants/acme/jobs/a/b/c/0", false),
        Err("resource".to_owned())
    );
    assert_eq!(delete(v1::Kind::Unspecified, "x", false), Err("resource".to_owned()));
}

#[test]
fn too_many_documents_or_none_are_refused() {
    assert_eq!(draft::batch(Vec::new()).unwrap_err().field, "documents");
    let many = vec![v1::Document::default(); crate::limits::DOCUMENTS_MAX + 1];
    assert_eq!(draft::batch(many).unwrap_err().field, "documents");
    let empty = draft::batch(vec![v1::Document::default()]).unwrap_err();
    assert_eq!(empty.field, "documents[0].draft");
}

#[test]
fn numbers_out_of_an_enum_are_refused() {
    let report = v1::Report { phase: 99, ..session::report_to_proto(&any_of::a_report()) };
    assert_eq!(session::report_from_proto(report).unwrap_err().field, "phase");
    let report = v1::Report { phase: 0, ..session::report_to_proto(&any_of::a_report()) };
    assert_eq!(session::report_from_proto(report).unwrap_err().field, "phase");
}

#[test]
fn times_that_the_model_cannot_hold_are_refused() {
    let times = [(-1, 0), (0, -1), (0, 1), (0, 1_000_000_000), (i64::MAX, 0), (253_402_300_800, 0)];
    for (seconds, nanos) in times {
        let time = prost_types::Timestamp { seconds, nanos };
        let rejection = field::read_optional_time("at", Some(time)).unwrap_err();
        assert_eq!(rejection.field, "at", "{seconds} {nanos}");
    }
}

#[test]
fn a_watcher_is_told_what_happened_to_a_row() {
    let part = |targeted| {
        Row::DeploymentCluster(Arc::new(model::DeploymentCluster {
            targeted,
            num_partitions: Default::default(),
            state: model::DeploymentState::Running,
            counts: Default::default(),
            status: Default::default(),
            runs: Default::default(),
            awaited: Default::default(),
            wave: Default::default(),
            queued: Default::default(),
            pinned: Default::default(),
            pinned_periods: Default::default(),
            restart: Default::default(),
            kept_labels: Default::default(),
            label_note: Default::default(),
            slow: Default::default(),
        }))
    };
    let name = "tenants/acme/deployments/shop/clusters/north";
    let key = crate::resource::parse("", name).unwrap();
    let moment =
        watch::EventContext { revision: Revision(9), time: Timestamp(1), caller: "system" };
    let tell = |before: Option<Row>, after: Option<Row>, previous| {
        watch::event(&moment, &RowChange { key: key.clone(), before, after }, previous).unwrap()
    };
    let added = tell(None, Some(part(false)), true);
    assert_eq!(added.r#type(), v1::WatchType::Added);
    assert_eq!((added.name.as_str(), added.kind()), (name, v1::Kind::DeploymentCluster));
    assert!(added.resource.is_some() && added.previous.is_none());
    let changed = tell(Some(part(false)), Some(part(true)), true);
    assert_eq!(changed.r#type(), v1::WatchType::Modified);
    assert_ne!(changed.resource, changed.previous);
    let gone = tell(Some(part(true)), None, false);
    assert_eq!(gone.r#type(), v1::WatchType::Deleted);
    assert!(gone.resource.is_none() && gone.previous.is_none());
}

#[test]
fn answers_say_what_was_touched() {
    let done = |resource: &str, changed| Reply::Done { resource: resource.to_owned(), changed };
    let one = Outcome { revision: Revision(5), result: Ok(done("tenants/a", false)) };
    let answer = outcome::outcome(&one).unwrap();
    assert_eq!(
        (answer.resource.as_str(), answer.changed, answer.revision),
        ("tenants/a", false, 5)
    );
    let batch = Reply::Batch(vec![done("tenants/a", false), done("tenants/b", true)]);
    let several = Outcome { revision: Revision(6), result: Ok(batch) };
    let answer = outcome::apply_response(&several).unwrap();
    assert_eq!((answer.outcomes.len(), answer.revision), (2, 6));
    assert!(answer.outcomes.last().unwrap().changed);
    let refused = Outcome { revision: Revision(7), result: Err(any_of::a_rejection()) };
    assert_eq!(outcome::outcome(&refused), Err(any_of::a_rejection()));
}

#[test]
fn job_phase_follows_from_the_newest_placement() {
    let phase = |current: Option<(v1::Phase, u64)>, host_lost| {
        let workload = Some(v1::Workload { spec_revision: 8, ..Default::default() });
        let scheduled = Some(v1::Scheduled { revision: 9, workload, ..Default::default() });
        let current = current.map(|(phase, spec_revision)| v1::Current {
            phase: phase.into(),
            order: 9,
            spec_revision,
            ..Default::default()
        });
        let newest = v1::Placement { scheduled, current, host_lost, ..Default::default() };
        let placements = vec![v1::Placement::default(), newest];
        super::job::phase_of(&v1::Job { placements, ..Default::default() })
    };
    assert_eq!(super::job::phase_of(&v1::Job::default()), v1::JobPhase::Pending);
    assert_eq!(phase(None, false), v1::JobPhase::Scheduled);
    assert_eq!(phase(Some((v1::Phase::Running, 8)), false), v1::JobPhase::Running);
    assert_eq!(phase(Some((v1::Phase::Running, 8)), true), v1::JobPhase::Unknown);
    assert_eq!(phase(Some((v1::Phase::Failed, 8)), false), v1::JobPhase::Failed);
    assert_eq!(phase(Some((v1::Phase::Failed, 3)), false), v1::JobPhase::RolledBack);
    for (host_lost, expected) in [(false, v1::JobPhase::Completed), (true, v1::JobPhase::Unknown)] {
        let running = v1::Phase::Running.into();
        let current = Some(v1::Current { phase: running, completed: true, ..Default::default() });
        let placements = vec![v1::Placement { current, host_lost, ..Default::default() }];
        assert_eq!(super::job::phase_of(&v1::Job { placements, ..Default::default() }), expected);
    }
}
