//! Commands that nearly every script needs, and that none has to write or show. Each takes one revision.
//!
//! A script begins at the newest feature level, and `connect` lets a machine join its host. A script about the data of an
//! earlier release begins with `stored-at LEVEL`, and says `upgrade` once that data is stored.

use crate::ScriptRunner;
use model::{Caller, Command, Digest, FEATURE_LEVEL_MAX, Name, NodeId, Timestamp, TokenKind};

/// Makes node 1 known, and raises the feature level.
pub(crate) fn raise(world: &mut ScriptRunner, level: u32) {
    let node = Command::ApplyNode {
        id: NodeId(1),
        peer_addr: "10.0.0.1:7101".into(),
        client_addr: "10.0.0.1:7100".into(),
        feature_level_max: FEATURE_LEVEL_MAX,
    };
    apply(world, vec![node, Command::RaiseFeatureLevel { level }]);
}

/// Lets the machine with `key` join as `host`, if that host is registered and has never had a machine.
pub(crate) fn join(world: &mut ScriptRunner, tenant: &Name, host: &Name, key: Digest) {
    let row = world.state.host(tenant, host);
    if row.is_none_or(|row| row.agent_key.is_some() || row.replaced.is_some()) {
        return;
    }
    let (id, secret_hash) = (Name::new("setup").unwrap(), "0".repeat(64));
    let create = Command::CreateToken {
        id: id.clone(),
        kind: TokenKind::Agent { rules: Default::default(), tenant: tenant.clone() },
        secret_hash: secret_hash.clone(),
        expires_at: Timestamp(world.time.0 + 60_000),
        uses: 1,
    };
    let (host, machine) = (Some(host.clone()), 0.into());
    let join = Command::UseToken { id: id.clone(), secret_hash, host, key, machine };
    apply(world, vec![create, join, Command::RevokeToken { id }]);
}

fn apply(world: &mut ScriptRunner, commands: Vec<Command>) {
    let stamp = world.stamp(Caller::System, None);
    world.state.apply(&stamp, &Command::Batch(commands)).outcome.result.unwrap();
}
