//! Lists the last lines of failed jobs.

use super::Logs;
use crate::{last_lines::of_all_nodes, service::tenant_of};
use api::{reason::bad_field, v1};
use consensus::Ledger;
use model::{Key, Name, State};
use node_core::{
    grpc_status::rejected,
    rows::{name_in, unknown},
};
use tokio::time::Instant;
use tonic::Status;

const LIMIT_DEFAULT: u32 = 20;
const LIMIT_MAX: u32 = 100;
/// Longest filter, in bytes. No name of a job is longer.
const FILTER_BYTES_MAX: usize = 512;

impl Logs {
    /// Checks a request, and answers it.
    pub(super) async fn last_lines(
        &self,
        mut asked: v1::ListLastLinesRequest,
        deadline: Instant,
    ) -> Result<v1::LastLinesList, Status> {
        let deployment = check(&asked)?;
        asked.limit = if asked.limit == 0 { LIMIT_DEFAULT } else { asked.limit };
        let context = self.0.context();
        context.linearize(deadline).await?;
        let state = context.ledger.read(State::clone);
        let tenant = tenant_of(&state, &asked.tenant).map_err(rejected)?;
        if let Some(name) = deployment.filter(|name| state.deployment(&tenant, name).is_none()) {
            return Err(rejected(unknown(&Key::Deployment(tenant, name))));
        }
        Ok(Box::pin(of_all_nodes(context, &state, &tenant, &asked, deadline)).await)
    }
}

/// Checks the fields of a request, and returns the deployment that it names.
fn check(asked: &v1::ListLastLinesRequest) -> Result<Option<Name>, Status> {
    let bad = |field: &str, message: String, remedy: &str| {
        Err(rejected(bad_field(field, message, remedy)))
    };
    if asked.limit > LIMIT_MAX {
        return bad("limit", format!("limit is above {LIMIT_MAX}"), "ask for fewer");
    }
    for (field, text) in [("jobs", &asked.jobs), ("package", &asked.package)] {
        if text.len() > FILTER_BYTES_MAX {
            let message = format!("{field} has more than {FILTER_BYTES_MAX} bytes");
            return bad(field, message, "correct the name");
        }
    }
    if !asked.package.is_empty() && !asked.package.contains('@') {
        return bad("package", "package has no version".to_owned(), "write NAME@VERSION");
    }
    if !asked.host.is_empty() {
        name_in("host", &asked.host)?;
    }
    if asked.jobs.is_empty() {
        return Ok(None);
    }
    match Name::new(asked.jobs.split('/').next().unwrap_or_default()) {
        Ok(deployment) => Ok(Some(deployment)),
        Err(error) => bad("jobs", error.to_string(), "write DEPLOYMENT, or the name of a job"),
    }
}
