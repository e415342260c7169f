//! Changes of reservations alone.

use model::{Command, JobKey, Name, Revision, Workload};
use proptest::prelude::*;

use crate::come_to_rest;
use crate::fixture::{DEPLOYMENTS, TestEvent, TestState, both, draft, name, tenant};

/// The active orders of all hosts, in the form in which an agent of any release compares them.
fn orders(test: &TestState) -> Vec<(Name, JobKey, u64, Workload)> {
    let mut all = Vec::new();
    for ((_, host), _) in test.state.hosts.iter() {
        for order in test.state.orders(&tenant(), host) {
            let mut workload = Workload::clone(&order.scheduled.workload);
            workload.spec_revision = Revision(0);
            if order.scheduled.active {
                all.push((host.clone(), order.key, order.assignment.0, workload));
            }
        }
    }
    all
}

fn settle(test: &mut TestState) -> Result<(), TestCaseError> {
    for _ in 0..8 {
        come_to_rest(test)?;
        test.apply_event(&TestEvent::AllObey);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20, failure_persistence: None, ..Default::default() })]

    /// The limits are above the capacity of the hosts, so the reservations can be too.
    #[test]
    fn other_reservations_move_and_restart_no_job(
        changes in prop::collection::vec((0..DEPLOYMENTS, prop::option::of(0..600_u64)), 1..6)
    ) {
        let mut test = TestState::new();
        let reserve = |test: &mut TestState, deployment: u8, cpu_millis: Option<u64>| {
            let package = name(&format!("package-{deployment}"));
            let mut spec = model::DeploymentSpec::new(package, "1.0.0".into(), both());
            let web = spec.overrides.entry(name("web")).or_default();
            web.limits = Some(model::Resources { cpu_millis: 2_000, memory_bytes: 0 });
            web.process.reservations.cpu_millis = cpu_millis;
            let (draft, spec) = (draft(&format!("app-{deployment}")), Box::new(spec));
            test.must(Command::ApplyDeployment { tenant: tenant(), draft, spec });
        };
        (0..DEPLOYMENTS).for_each(|deployment| reserve(&mut test, deployment, Some(10)));
        settle(&mut test)?;
        let before = orders(&test);
        prop_assert_eq!(before.len(), usize::from(DEPLOYMENTS) * 8);
        for (deployment, cpu_millis) in changes {
            reserve(&mut test, deployment, cpu_millis);
            settle(&mut test)?;
            prop_assert_eq!(&orders(&test), &before);
            let own = name(&format!("app-{deployment}"));
            for (key, job) in test.state.jobs.iter().filter(|(key, _)| key.deployment == own) {
                let reserved = job.placements[0].scheduled.workload.reserved().cpu_millis;
                prop_assert_eq!(reserved, cpu_millis.unwrap_or(2_000), "{}", key);
            }
        }
    }
}
