//! `muster get endpoints`.

use crate::{
    command::Session,
    failure::Failure,
    render::{self, Column, column, word},
};
use serde_json::{Value, json};

/// Prints the ports of jobs with their addresses.
pub(super) async fn print(session: &Session, jobs: &[Value]) -> Result<(), Failure> {
    let rows: Vec<Value> = jobs.iter().flat_map(endpoints_of).collect();
    if session.printer.is_structured() {
        return session.printer.document(&json!({ "items": rows }));
    }
    if rows.is_empty() {
        render::say("no endpoints");
        return Ok(());
    }
    session.printer.table(ENDPOINTS, &rows)
}

const ENDPOINTS: &[Column] = &[
    column("JOB", |endpoint| word(&endpoint["job"])),
    column("PORT", |endpoint| word(&endpoint["port"])),
    column("ADDRESS", |endpoint| word(&endpoint["address"])),
    column("HOST", |endpoint| word(&endpoint["host"])),
    column("PHASE", |endpoint| word(&endpoint["phase"])),
];

fn endpoints_of(job: &Value) -> Vec<Value> {
    let copy = render::placement(job);
    let ports = copy["endpoints"].as_object().into_iter().flatten();
    let row = |(port, address): (&String, &Value)| {
        json!({
            "job": render::job_name(job), "port": port, "address": address,
            "host": copy["host"], "phase": render::phase(job),
        })
    };
    ports.map(row).collect()
}
