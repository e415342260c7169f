//! Lists alerts, and creates silences that begin now.

use super::{ResourceApi, WriteOptions, fleet::Fleet, tenant_of, unknown};
use crate::alerts::list::list;
use api::{
    convert::alert::requested_silence,
    reason::bad_field,
    v1::{self, alerts_server::Alerts as Service},
};
use consensus::Ledger;
use model::{
    Command, Draft, Key, Name, ObjectKind, ObjectSpec, Rejection, Revision, Silence, State,
    Timestamp,
};
use tonic::{Request, Response, Status};

/// Characters of a place in the name of its silence.
const PLACE_MAX: usize = 40;

/// The service.
pub(crate) struct Alerts<L: Ledger>(pub(crate) ResourceApi<L>, pub(crate) Fleet<L>);

#[tonic::async_trait]
impl<L: Ledger> Service for Alerts<L> {
    async fn list(
        &self,
        request: Request<v1::ListAlertsRequest>,
    ) -> Result<Response<v1::ListAlertsResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = call.request.clone();
        let listed =
            self.1.look(&call.request.tenant, call.deadline, move |view, _| list(view, &asked));
        listed.await.map(Response::new)
    }

    async fn silence(
        &self,
        request: Request<v1::SilenceRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        context.linearize(call.deadline).await?;
        let mut suffix = [0; 3];
        context.entropy.fill(&mut suffix).map_err(|error| Status::internal(error.to_string()))?;
        let (state, now) = context.fork();
        let command = command(&state, &call.request, now, &hex::encode(suffix));
        drop(state);
        let v1::SilenceRequest { validate_only, request_id, .. } = &call.request;
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.changed(&call, command, options).await
    }
}

fn command(
    state: &State,
    asked: &v1::SilenceRequest,
    now: Timestamp,
    suffix: &str,
) -> Result<Command, Rejection> {
    let (tenant, silence) = (tenant_of(state, &asked.tenant)?, requested_silence(asked, now)?);
    if let Some((field, key)) = missing_place(state, &tenant, &silence) {
        return Err(Rejection { field: format!("spec.{field}"), ..unknown(&key) });
    }
    let is_new = asked.name.is_empty();
    let name = if is_new { format!("{}-{suffix}", subject(&silence)) } else { asked.name.clone() };
    let name =
        Name::new(&name).map_err(|bad| bad_field("name", bad, "write a name such as dry-dock"))?;
    let (labels, annotations) = Default::default();
    let draft = Draft { name, labels, annotations, if_revision: is_new.then_some(Revision(0)) };
    Ok(Command::ApplyObject { tenant, draft, spec: Box::new(ObjectSpec::Silence(silence)) })
}

/// A name that nothing has. A misspelt one would silence nothing, and seem to work.
fn missing_place(state: &State, tenant: &Name, silence: &Silence) -> Option<(&'static str, Key)> {
    let object = |kind, name| Key::Object(tenant.clone(), kind, name);
    // Hosts may name a site that has no resource.
    let site = silence.site.clone().filter(|site| state.hosts_at(tenant, site).next().is_none());
    let keys = [
        ("region", silence.region.clone().map(|name| object(ObjectKind::Region, name))),
        ("site", site.map(|name| object(ObjectKind::Site, name))),
        ("cluster", silence.cluster.clone().map(|name| Key::Cluster(tenant.clone(), name))),
        ("host", silence.host.clone().map(|name| Key::Host(tenant.clone(), name))),
        (
            "deployment",
            silence.deployment.clone().map(|name| Key::Deployment(tenant.clone(), name)),
        ),
    ];
    keys.into_iter()
        .find_map(|(field, key)| Some((field, key.filter(|key| state.row(key).is_none())?)))
}

/// The first part of a new name, such as `site-ferry`.
fn subject(silence: &Silence) -> String {
    let names = [
        ("host", &silence.host),
        ("deployment", &silence.deployment),
        ("cluster", &silence.cluster),
        ("site", &silence.site),
        ("region", &silence.region),
    ];
    let named = names.into_iter().find_map(|(kind, name)| {
        let name: String = name.as_ref()?.as_str().chars().take(PLACE_MAX).collect();
        Some(format!("{kind}-{name}"))
    });
    named.unwrap_or_else(|| "alerts".to_owned())
}
