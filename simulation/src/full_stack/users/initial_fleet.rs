//! The resources at the start, and the return of a deleted host: it is registered again, and its machine
//! joins with a new token.

use super::{
    DEPLOYMENTS, PACKAGES, Users, console_users, deployment, home_members, host_name, peer_addr,
    tenant,
};
use crate::model_only::workload::{cluster_of, package_of};
use crate::{
    full_stack::{
        clock::EPOCH_MS, edge::key_of, session_stream::client_addr, watcher::VIEWER_OF_ONE,
    },
    names::{draft, name, operator},
    rng::Rng,
};
use model::{
    Caller, Command, Digest, Name, NodeId, Outcome, Role, Scope, Targets, Timestamp, TokenKind,
};

/// Join tokens expire at this simulated time, in ms.
const TOKEN_MS: u64 = 3_600_000;
/// Machines that join in one log entry.
const BATCH: usize = 50;

impl Users {
    /// Applies a command that must succeed.
    async fn found_one(&self, rng: &mut Rng, caller: Caller, command: Command) {
        let what = format!("{command:?}");
        match self.ask(rng, (caller, command), None).await {
            Some(Outcome { result: Ok(_), .. }) => {}
            other => self.recorder.fail("founding", format!("{what} is answered {other:?}")),
        }
    }

    /// Creates the resources: control nodes, tenants, hosts, clusters and packages, and deployments if
    /// `deployments` is set.
    pub(in crate::full_stack) async fn found(&self, seed: u64, deployments: bool) {
        let mut rng = Rng::new(seed ^ 0x666f_756e);
        for id in (1..=self.nodes).map(NodeId) {
            let (peer_addr, client_addr) = (peer_addr(id), client_addr(id));
            let feature_level_max = self.knows;
            let command = Command::ApplyNode { id, peer_addr, client_addr, feature_level_max };
            self.found_one(&mut rng, Caller::Node(id), command).await;
        }
        for (operator, role) in
            [(name("ann"), Role::Viewer), (console_users::operator_name(), Role::Admin)]
        {
            let binding = Command::bind_role(operator, Scope::Cluster, role);
            self.found_one(&mut rng, Caller::System, binding).await;
        }
        self.found_one(&mut rng, operator(), tenant("acme", "Acme")).await;
        let (scope, role) = (Scope::Tenant(name("acme")), Role::Viewer);
        let binding = Command::bind_role(name(VIEWER_OF_ONE), scope, role);
        self.found_one(&mut rng, Caller::System, binding).await;
        for number in 0..self.hosts {
            self.found_one(&mut rng, operator(), registration(number)).await;
        }
        for (caller, command) in joining(self.hosts) {
            self.found_one(&mut rng, caller, command).await;
        }
        for cluster in ["north", "south"] {
            let command = cluster_of(cluster, home_members(self.hosts, cluster));
            self.found_one(&mut rng, operator(), command).await;
        }
        for package in 0..PACKAGES {
            for command in (1..4).flat_map(|version| package_of("acme", package, version)) {
                self.found_one(&mut rng, Caller::System, command).await;
            }
        }
        for number in (0..DEPLOYMENTS).filter(|_| deployments) {
            let command = deployment(number, 1, Targets::Clusters([name("north")].into()));
            self.found_one(&mut rng, operator(), command).await;
        }
    }
}

fn registration(number: usize) -> Command {
    Command::ApplyHost {
        tenant: name("acme"),
        draft: draft(host_name(number).as_str()),
        site: Some(name("site")),
        zone: Some(name(&format!("zone-{}", number % 3))),
    }
}

/// The hash of every token's secret.
fn secret_hash() -> String {
    "0".repeat(64)
}

fn token(id: &Name, uses: usize) -> Command {
    Command::CreateToken {
        id: id.clone(),
        kind: TokenKind::Agent { rules: Default::default(), tenant: name("acme") },
        secret_hash: secret_hash(),
        expires_at: Timestamp(EPOCH_MS + TOKEN_MS),
        uses: uses.max(1) as u32,
    }
}

fn join(token: &Name, number: usize) -> Command {
    Command::UseToken {
        id: token.clone(),
        secret_hash: secret_hash(),
        host: Some(host_name(number)),
        key: Digest(key_of(number)),
        machine: Default::default(),
    }
}

/// Creates a token and lets all machines join with it.
fn joining(hosts: usize) -> Vec<(Caller, Command)> {
    let id = name("machines");
    let joins: Vec<Command> = (0..hosts).map(|number| join(&id, number)).collect();
    let joins = joins.chunks(BATCH).map(|joins| (Caller::System, Command::Batch(joins.to_vec())));
    std::iter::once((operator(), token(&id, hosts))).chain(joins).collect()
}

/// Brings a deleted host back: registers it and lets its machine join with a new token. The commands form one
/// batch, so that no host is left without a machine.
pub(super) fn again(number: usize, id: &Name) -> Command {
    Command::Batch(vec![registration(number), token(id, 1), join(id, number)])
}
