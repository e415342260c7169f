//! After any changes, the health that a node keeps equals the one that it would compute.

use super::*;
use crate::{FleetFacts, FleetView};
use model::{ClusterSpec, JobError, NodeId, Phase, Report};
use node_core::{cluster_changes::cluster_of_row, testing::digest};
use std::collections::BTreeSet;
use storage::Rng;

impl Fleet {
    fn report_any(&mut self, host: model::Name, rng: &mut Rng) {
        let tenant = self.tenant.clone();
        let Some(order) = self.state.orders(&tenant, &host).pop() else { return };
        let (phase, reason) = [
            (Phase::Running, ""),
            (Phase::Running, ""),
            (Phase::Failing, "CRASHED"),
            (Phase::Starting, "UNREADY"),
        ][rng.below(4) as usize];
        let error =
            JobError { reason: reason.into(), text: reason.into(), retryable: true, attempt: 1 };
        let report = Report {
            key: order.key,
            assignment: order.assignment,
            order: order.scheduled.revision,
            phase,
            spec_revision: order.scheduled.workload.spec_revision,
            image: order.scheduled.workload.image,
            restarts: (self.state.globals.revision.0 / 10) as u32,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: (!reason.is_empty()).then_some(error),
        };
        let (first, items) = (self.state.next_report(&tenant, &host), vec![report]);
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        self.apply(caller, &Command::ReportJobs { tenant, host, first, items });
    }

    /// Most commands are about four clusters, so that their changes meet. Some are rejected.
    fn random_step(&mut self, rng: &mut Rng) {
        let number = 1 + rng.below(4) as u8;
        let (tenant, deployment) = (self.tenant.clone(), name("shop"));
        let (host, cluster) = (name(&format!("h{number:02}")), name(&format!("c{number:02}")));
        let (node, user) = (Caller::Node(NodeId(1)), Caller::Operator(name("ann")));
        let (caller, command) = match rng.below(20) {
            0..=4 => return self.report_any(host, rng),
            5..=7 => {
                return self.now =
                    self.now.plus_ms([5_000, 70_000, 4_000_000][rng.below(3) as usize]);
            }
            8 | 9 => {
                let session = self.state.host(&tenant, &host).unwrap().contact.session();
                (node, Command::LoseHost { tenant, host, session, lease_ms: 0.into() })
            }
            10..=12 => {
                let mut profile = Box::new(node_core::testing::profile());
                if number.is_multiple_of(5) {
                    profile.agent.feature_level = model::FEATURE_LEVEL_MIN - 1;
                }
                (
                    node,
                    Command::ConnectHost {
                        tenant,
                        host,
                        node: NodeId(1),
                        agent_key: digest(number),
                        profile,
                    },
                )
            }
            13 => (user, shop(["one", "two"][rng.below(2) as usize])),
            14 if rng.below(4) == 0 => (
                user,
                Command::DeleteCluster {
                    tenant,
                    cluster,
                    force: true,
                    keep_releases: Default::default(),
                },
            ),
            14 => {
                let mut draft = draft(cluster.as_str());
                draft.labels.insert("kind".to_owned(), "shop".to_owned());
                let spec =
                    ClusterSpec::of([host].into_iter().take(rng.below(2) as usize).collect());
                (user, Command::ApplyCluster { tenant, draft, spec })
            }
            15 => {
                let keys =
                    model::expected_jobs(&self.state, &tenant, &deployment).into_iter().collect();
                (Caller::System, Command::SyncJobs { keys })
            }
            16 => (
                Caller::System,
                Command::Batch(planner::place(&self.state, &tenant, &cluster).commands),
            ),
            17 => (Caller::System, Command::AdvanceRollout { tenant, deployment }),
            _ => (Caller::System, Command::AdvanceTime { tenant }),
        };
        self.apply(caller, &command);
    }
}

#[test]
fn kept_health_equals_the_computed_one() {
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        let (mut fleet, mut rng) = (Fleet::running(), Rng::new(seed));
        let mut kept = FleetFacts::of(fleet.view());
        for step in 0..150 {
            fleet.changed.clear();
            (0..=rng.below(2)).for_each(|_| fleet.random_step(&mut rng));
            let view = fleet.view();
            let changed =
                fleet.changed.iter().filter_map(|key| cluster_of_row(view.state, view.tenant, key));
            kept = kept.updated(view, &changed.cloned().collect());
            let with_kept = FleetView { facts: Some(&kept), ..view };
            let singly = view.clusters().map(|cluster| view.of_cluster(cluster));
            assert!(
                kept.clusters.iter().map(|own| own.health).eq(singly),
                "seed {seed}, step {step}"
            );
            assert_eq!(with_kept.summary(None), view.summary(None), "seed {seed}, step {step}");
            // A summary computes the facts that it lacks, but these counts read all rows.
            assert_eq!(with_kept.count_cases(), view.count_cases(), "seed {seed}, step {step}");
            seen.extend(kept.clusters.iter().map(|own| own.health));
        }
    }
    assert_eq!(seen.len(), 6, "{seen:?}");
}
