//! For random histories, a read with `at` equals the answer that was recorded at that revision.

use super::*;
use node_core::testing::{deployment, spec};
use node_fleet::testing::shop;
use storage::Rng;

const SEEDS: u64 = 2;
const STEPS: usize = 30;

impl World {
    async fn random_step(&self, rng: &mut Rng) {
        let number = u8::try_from(rng.below(3)).unwrap();
        let (tenant, host) = (name("acme"), name(&format!("h{number}")));
        let (cluster, force) = (name(&format!("c{number}")), rng.below(2) == 0);
        let word = ["one", "two", "three"][usize::from(number)];
        match rng.below(14) {
            0..=2 => self.open_site(number, if force { "early" } else { "late" }).await,
            3 | 4 => self.user(shop(word)).await,
            5 => self.user(deployment("acme", "till", spec("shop", cluster.as_str()))).await,
            6 => {
                let deployment = name(if number == 0 { "shop" } else { "till" });
                self.user(Command::DeleteDeployment { tenant, deployment, force }).await;
            }
            7 => {
                let keep_releases = Default::default();
                self.user(Command::DeleteCluster { tenant, cluster, force, keep_releases }).await;
            }
            8 => self.user(Command::DeleteHost { tenant, host, force }).await,
            9 => {
                let drain = Default::default();
                self.user(Command::CordonHost {
                    tenant,
                    host,
                    cordoned: force,
                    drain,
                    without_data: false.into(),
                })
                .await;
            }
            10 => {
                let session =
                    self.state().host(&tenant, &host).map_or(0, |row| row.contact.session());
                self.attempt(
                    Caller::Node(NodeId(1)),
                    Command::LoseHost { tenant, host, session, lease_ms: Default::default() },
                )
                .await;
            }
            _ => self.reconcile(number == 0).await,
        }
    }

    /// The answers of the services that compute fields from other rows, from indexes, or from the time.
    async fn answers(&self, at: &str) -> Vec<String> {
        let (tenant, at) = (|| "acme".to_owned(), || at.to_owned());
        let get = |name: &str| v1::GetRequest {
            resource: format!("tenants/acme/{name}"),
            at: at(),
            ..Default::default()
        };
        let jobs = |host: Option<&str>| v1::ListJobsRequest {
            tenant: tenant(),
            host: host.map(str::to_owned),
            at: at(),
            ..Default::default()
        };
        let parts = v1::ListDeploymentClustersRequest {
            resource: get("deployments/shop").resource,
            at: at(),
            ..Default::default()
        };
        macro_rules! answers {
            ($($method:expr => $request:expr,)+) => {
                vec![$(format!("{:?}", self.ask($method, $request).await)),+]
            };
        }
        answers![
            rpc::hosts::List => hosts_at(at()),
            rpc::clusters::List => hosts_at(at()),
            rpc::deployments::List => hosts_at(at()),
            rpc::deployments::ListClusters => parts,
            rpc::jobs::List => jobs(None),
            rpc::jobs::List => jobs(Some("h1")),
            rpc::clusters::Get => get("clusters/c0"),
            rpc::deployments::Get => get("deployments/shop"),
            rpc::jobs::Get => get("jobs/shop/c0/web/0"),
        ]
    }
}

#[tokio::test]
async fn the_past_equals_the_answers_that_were_recorded() {
    for seed in 0..SEEDS {
        let (world, mut rng) = (World::start().await, Rng::new(seed));
        world.open_site(0, "early").await;
        world.open_site(1, "late").await;
        world.user(shop("one")).await;
        world.settle(false).await;
        assert_eq!(world.state().jobs.len(), 2);
        let mut records = Vec::new();
        for _ in 0..STEPS {
            world.pass(rng.between(1, 15_000));
            for _ in 0..3 {
                Box::pin(world.random_step(&mut rng)).await;
            }
            // A read at a revision has the time of its command. A read at a later time has that time.
            world.user(Command::DeleteTenant { tenant: name("none") }).await;
            let is_by_time = rng.below(2) == 0;
            world.pass(if is_by_time { rng.below(5_000) } else { 0 });
            let at =
                if is_by_time { text_of(world.clock.now()) } else { world.revision().to_string() };
            records.push((at, Box::pin(world.answers("")).await));
        }
        while !records.is_empty() {
            let position = usize::try_from(rng.below(records.len() as u64)).unwrap();
            let (at, recorded) = records.swap_remove(position);
            for (past, recorded) in Box::pin(world.answers(&at)).await.iter().zip(&recorded) {
                assert_eq!(past, recorded, "seed {seed}, at {at}");
            }
        }
    }
}
