//! Lists the last lines of failed jobs.

use super::Logs;
use crate::{
    last_lines::of_all_nodes,
    service::{limited::narrowed, tenant_of},
};
use api::{reason::bad_field, v1};
use consensus::Ledger;
use model::{Key, Name, State};
use node_core::{
    access::AuthorizedCall,
    grpc_status::rejected,
    rows::{name_in, unknown},
};
use tonic::Status;

const LIMIT_DEFAULT: u32 = 20;
const LIMIT_MAX: u32 = 100;
/// Longest filter, in bytes. No name of a job is longer.
const FILTER_BYTES_MAX: usize = 512;

impl Logs {
    /// Checks a request, and answers it.
    pub(super) async fn last_lines(
        &self,
        call: &AuthorizedCall<v1::ListLastLinesRequest>,
    ) -> Result<v1::LastLinesList, Status> {
        let (mut asked, deadline) = (call.request.clone(), call.deadline);
        let deployment = check(&asked)?;
        asked.limit = if asked.limit == 0 { LIMIT_DEFAULT } else { asked.limit };
        let context = self.0.context();
        let narrowed = narrowed(context, call).await?;
        if narrowed.is_none() {
            context.linearize(deadline).await?;
        }
        // The mask needs the secrets of the whole state.
        let state = context.ledger.read(State::clone);
        let visible = narrowed.as_deref().unwrap_or(&state);
        let tenant = tenant_of(visible, &asked.tenant).map_err(rejected)?;
        if let Some(name) = deployment.filter(|name| visible.deployment(&tenant, name).is_none()) {
            return Err(rejected(unknown(&Key::Deployment(tenant, name))));
        }
        asked.within.clear();
        let is_shown = |host: &str| {
            narrowed.is_none()
                || Name::new(host).is_ok_and(|host| visible.host(&tenant, &host).is_some())
        };
        if narrowed.is_some() {
            let parts = visible.deployment_clusters.iter();
            asked.within.extend(parts.map(|((_, name, cluster), _)| format!("{name}/{cluster}")));
            asked.within.sort_unstable();
            if asked.within.is_empty() || !(asked.host.is_empty() || is_shown(&asked.host)) {
                return Ok(v1::LastLinesList::default());
            }
        }
        let mut list = Box::pin(of_all_nodes(context, &state, &tenant, &asked, deadline)).await;
        list.failures.retain(|failure| is_shown(&failure.host));
        Ok(list)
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
