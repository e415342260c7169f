//! The names and the lasting addresses of a cluster.

use crate::{
    command::Session,
    failure::Failure,
    render::{Column, column, word, words},
};
use serde_json::Value;

const NAMES: &[Column] = &[
    column("NAME", |name| word(&name["name"])),
    column("PORTS", |name| words(&name["ports"])),
    column("NETWORKS", |name| words(&name["shared_networks"])),
    column("READY ON", |name| words(&name["ready_hosts"])),
    column("NOT READY ON", |name| words(&name["unready_hosts"])),
];

const ADDRESSES: &[Column] = &[
    column("ADDRESS", |address| word(&address["address"])),
    column("DEPLOYMENT", |address| word(&address["deployment"])),
    column("APPLICATION", |address| word(&address["application"])),
    column("HOST", |address| word(&address["host"])),
    column("TROUBLE", |address| word(&address["trouble"])),
];

pub(super) fn print(session: &Session, cluster: &Value) -> Result<(), Failure> {
    for (field, heading, columns) in
        [("names", "\nNames:\n", NAMES), ("addresses", "\nAddresses:\n", ADDRESSES)]
    {
        if let Some(rows) = cluster[field].as_array().filter(|rows| !rows.is_empty()) {
            session.printer.text(heading)?;
            session.printer.table(columns, rows)?;
        }
    }
    Ok(())
}
