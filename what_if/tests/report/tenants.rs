//! Scripts in a state with several tenants.

use super::{planned, put, synthetic};
use model::{ClusterSpec, Digest, HostProfile, NodeId, TokenKind};
use std::collections::BTreeSet;
use what_if::{
    Command, Name, State, WhatIf,
    names::{draft, name},
};

/// A cluster of tenant `acme`, and one host of another tenant that shares its name, cluster name
/// and site with a host of `acme`.
fn two_tenants() -> State {
    let mut state = synthetic(8);
    let (tenant, host) = (name("globex"), name("host-0"));
    let display_name = "Globex".to_owned();
    put(&mut state, Command::ApplyTenant { draft: draft("globex"), display_name });
    let (owner, draft_of_host, site) = (tenant.clone(), draft("host-0"), Some(name("site-0")));
    put(&mut state, Command::ApplyHost { tenant: owner, draft: draft_of_host, site, zone: None });
    let (id, secret_hash, agent_key) = (name("join"), "0".repeat(64), Digest([9; 32]));
    let expires_at = state.globals.time.plus_ms(60_000);
    let (kind, hash) = (
        TokenKind::Agent { rules: Default::default(), tenant: tenant.clone() },
        secret_hash.clone(),
    );
    let token = Command::CreateToken { id: id.clone(), kind, secret_hash, expires_at, uses: 1 };
    put(&mut state, token);
    let host_of_token = Some(host.clone());
    let join = Command::UseToken {
        id,
        secret_hash: hash,
        host: host_of_token,
        key: agent_key,
        machine: Default::default(),
    };
    put(&mut state, join);
    let agent =
        model::AgentCapabilities { feature_level: model::FEATURE_LEVEL_MAX, ..Default::default() };
    let connect = Command::ConnectHost {
        tenant: tenant.clone(),
        host: host.clone(),
        node: NodeId(1),
        agent_key,
        profile: Box::new(HostProfile { agent: agent.into(), ..HostProfile::default() }),
    };
    put(&mut state, connect);
    let spec = ClusterSpec::of(BTreeSet::from([host]));
    put(&mut state, Command::ApplyCluster { tenant, draft: draft("cluster-0"), spec });
    state
}

#[test]
fn ambiguous_name_needs_a_tenant() {
    let (state, globex) = (two_tenants(), name("globex"));
    let check = |script: &str, tenant: Option<&Name>| {
        WhatIf::check(&script.parse().unwrap(), &state, tenant)
    };
    let shared =
        ["host=host-0 down", "1 hosts of cluster=cluster-0 down", "nodes cut from host=host-0"];
    for script in shared {
        let rejected = check(script, None).unwrap_err();
        assert!(rejected.rule.ends_with("-0: acme, globex"), "{rejected}");
        assert!(rejected.remedy.contains("--tenant"), "{rejected}");
        assert_eq!(check(script, Some(&globex)), Ok(()));
    }
    let clear = "site=site-0 down; host=host-1 down; deployment=stop down; tenant=acme down";
    assert_eq!(check(clear, None), Ok(()));
    assert!(check("tenant=acme down", Some(&globex)).is_err(), "one or the other");
    let script = "host=host-1 down".parse().unwrap();
    let unknown = WhatIf::unknown(&script, &state, Some(&globex)).unwrap();
    assert_eq!((unknown.noun, unknown.known), ("host", vec!["host-0".to_owned()]));
}

#[test]
fn faults_hit_only_hosts_of_the_named_tenant() {
    let befell = |tenant: Option<&str>| {
        let mut what_if = planned(two_tenants(), "at 1m site=site-0 cut 1m", 5, 1);
        what_if.tenant = tenant.map(name);
        what_if.run(|_, _| ()).0.faults.remove(0).hosts
    };
    assert_eq!(befell(None), ["acme/host-0", "host-2", "host-4", "host-6", "globex/host-0"]);
    assert_eq!(befell(Some("globex")), ["globex/host-0"]);
}
