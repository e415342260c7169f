//! The credentials that stolen machines knew, with the way to change each.

use super::ProblemGroup;
use crate::{FleetView, counted};
use api::v1::Health;
use model::{Exposure, Name, State};

/// Says what a thief has, and how to take it away.
pub fn exposure_text(state: &State, tenant: &Name, exposure: &Exposure) -> String {
    match exposure {
        Exposure::Value { secret, key, .. } => {
            format!(
                "the secret {secret}/{key}: change it with `muster secret set {secret} {key} < FILE`"
            )
        }
        Exposure::Login { secret, values } => {
            let keys = Vec::from_iter(values.keys().map(String::as_str)).join(", ");
            format!(
                "the login in the secret {secret} ({keys}): change it at its server, and with `muster secret set {secret} --from-env-file FILE`"
            )
        }
        Exposure::Database { database, cluster, role, key, .. } => {
            let command =
                match state.database(tenant, database).and_then(|spec| spec.passwords.as_ref()) {
                    Some(secret) => format!("muster secret set {secret} {key} < FILE"),
                    None => format!("muster database rotate {database} --now --wait"),
                };
            format!(
                "the login {role} of the database {database} on {cluster}: change it with `{command}`"
            )
        }
        Exposure::Repository { cluster, address } => {
            let first = state.backed_up_only_in(tenant, cluster, address);
            let name = first.map_or("DEPLOYMENT", Name::as_str);
            format!(
                "the key of the backups in {address}: after `muster host replace`, fill the new repository with `muster backup run {name}/{cluster}`"
            )
        }
        Exposure::Token { id, .. } => {
            format!("the join token {id}: revoke it with `muster token revoke {id}`")
        }
    }
}

impl<'a> FleetView<'a> {
    /// One problem for each stolen machine. Its host may be replaced or deleted by now.
    pub(super) fn of_thefts(self) -> Vec<ProblemGroup<'a>> {
        let all = self.state.thefts(self.tenant).into_iter().flat_map(|thefts| &thefts.hosts);
        let problems = all.filter_map(|(host, theft)| {
            let open = self.state.open_exposures(self.tenant, host, self.now);
            let first = exposure_text(self.state, self.tenant, open.first()?);
            let number = counted(open.len(), "credential");
            Some(ProblemGroup {
                title: format!("The distrusted machine of host {host} has {number} to change"),
                text: format!(
                    "It knew {first}. `muster host exposure {host}` lists all, and its flag --accept ends this problem."
                ),
                ..ProblemGroup::new(format!("theft/{host}"), Health::Degraded, theft.since)
            })
        });
        problems.collect()
    }
}
