//! Lists with usage.

use crate::testing::Fleet;
use api::{json::Schema, v1};
use model::NodeId;
use node_core::{
    testing::name,
    usage::{TenantUsage, UsageStore},
};
use serde_json::json;
use std::sync::Arc;

impl Fleet {
    /// Lets a host report this CPU, of which its job uses a tenth.
    fn measure(&self, store: &UsageStore, host: &str, cpu: u32) {
        let key = (self.tenant.clone(), name(host));
        let (job, _) = self.state.jobs_on(&key.0, &key.1).next().unwrap();
        let summary = v1::UsageSummary {
            cpu_millicores: Some(cpu),
            memory_kib: Some(1),
            disk: None,
            jobs: vec![api::usage::job_id(job)],
            job_cpu: vec![cpu / 10 + 1],
            job_memory: vec![2],
        };
        let session = self.state.hosts.get(&key).unwrap().contact.session();
        store.add(&self.state, (&key, session), &summary, self.now);
    }

    fn rows(
        &self,
        records: Vec<Arc<v1::HostUsage>>,
        asked: serde_json::Value,
    ) -> Vec<v1::FleetRow> {
        let usage = TenantUsage::merge(&self.state, &self.tenant, self.now, records);
        let asked = Schema::load().unwrap().read(&asked).unwrap();
        self.view().list_with(&asked, Some(&usage)).unwrap().rows
    }
}

#[test]
fn stale_and_unknown_figures_are_last_and_make_a_sum_partial() {
    let (mut fleet, store) = (Fleet::running(), UsageStore::default());
    for (host, cpu) in [("h03", 0), ("h05", 500), ("h07", 900), ("h09", 200)] {
        fleet.measure(&store, host, cpu);
    }
    fleet.lose("h07", 1);
    let records = || store.select(&name("acme"), &[]);
    for (order, expected) in [("cpu", "h05 h09 h03 h07 h01"), ("-cpu", "h03 h09 h05 h07 h01")] {
        let rows =
            fleet.rows(records(), json!({ "kind": "hosts", "order_by": order, "page_size": 5 }));
        let names: Vec<_> = rows.iter().map(|row| row.name.as_str()).collect();
        assert_eq!(names.join(" "), expected);
        assert!(rows[3].usage.as_ref().unwrap().is_stale && rows[4].usage.is_none());
    }
    let sum = fleet.rows(records(), json!({ "kind": "deployments" })).remove(0).usage.unwrap();
    assert_eq!((sum.cpu_millicores, sum.memory_bytes), (Some(70), Some(3 << 14)));
    assert_eq!((sum.unknown_parts, sum.is_stale), (9, false));
    for asked in [
        json!({ "kind": "deployments", "cluster": "c05" }),
        json!({ "kind": "deployments", "host": "h05" }),
    ] {
        let sum = fleet.rows(records(), asked).remove(0).usage.unwrap();
        assert_eq!((sum.cpu_millicores, sum.unknown_parts), (Some(50), 0));
    }
    assert_eq!(fleet.rows(records(), json!({ "kind": "clusters", "host": "h07" }))[0].usage, None);

    let own = store.own(&fleet.state, NodeId(1), &fleet.tenant, fleet.now);
    let cpu = own.deployments[&name("shop")].cpu_millicores.unwrap();
    assert_eq!((own.hosts.len(), cpu.sum, cpu.max), (3, 70, 50));
    assert!(store.own(&fleet.state, NodeId(2), &fleet.tenant, fleet.now).hosts.is_empty());
    let later = fleet.now.plus_ms(4 * 60_000);
    assert!(store.own(&fleet.state, NodeId(1), &fleet.tenant, later).hosts.is_empty());
}

#[test]
fn only_the_newest_record_of_this_host_and_this_copy_counts() {
    let (fleet, store) = (Fleet::running(), UsageStore::default());
    fleet.measure(&store, "h01", 100);
    let record = v1::HostUsage::clone(&store.select(&fleet.tenant, &[])[0]);
    let cpu = |kind: &str, records: &[&v1::HostUsage]| {
        let records = records.iter().map(|record| Arc::new(v1::HostUsage::clone(record))).collect();
        fleet.rows(records, json!({ "kind": kind, "host": "h01" })).remove(0).usage?.cpu_millicores
    };
    // The node of the earlier session has a clock that is ahead.
    let mut earlier = v1::HostUsage { revision: 1, time_ms: record.time_ms + 5, ..record.clone() };
    earlier.summary.as_mut().unwrap().cpu_millicores = Some(999);
    assert_eq!(cpu("hosts", &[&earlier, &record]), Some(100));
    assert_eq!((cpu("jobs", &[&record]), cpu("jobs", &[&earlier])), (Some(10), None));
    let of_deleted_host = v1::HostUsage { uid: "1-7".into(), ..record.clone() };
    assert_eq!(cpu("hosts", &[&of_deleted_host]), None);
}

#[test]
fn nodes_are_asked_for_the_page_unless_usage_decides_the_order() {
    let (fleet, schema) = (Fleet::running(), Schema::load().unwrap());
    let needed = |asked: serde_json::Value| {
        let needed = fleet.view().usage_request(&schema.read(&asked).unwrap()).unwrap()?;
        Some((needed.hosts.len(), needed.with_jobs, needed.with_recent))
    };
    assert_eq!(needed(json!({ "kind": "hosts", "page_size": 2 })), Some((2, false, true)));
    let ordered = json!({ "kind": "jobs", "page_size": 2, "order_by": "memory" });
    assert_eq!(needed(ordered), Some((12, true, false)));
    assert_eq!(needed(json!({ "kind": "hosts", "offset": 50 })), None);
}
