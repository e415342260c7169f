//! Lists alerts, and creates and ends silences.

mod support;

pub(super) use support::without_foreign_reason;

use super::{ResourceApi, WriteOptions, fleet::Fleet, limited::is_operator, tenant_of};
use crate::alerts::list::{list, present_cases};
use api::{
    convert::alert::requested_silence,
    reason::bad_field,
    v1::{self, alerts_server::Alerts as Service},
};
use model::{
    Command, Draft, Key, Name, ObjectKind, ObjectSpec, Rejection, Revision, Silence, State,
    Timestamp, is_below_key,
};
use node_core::rows::unknown;
use node_fleet::FleetView;
use std::collections::BTreeSet;
use support::Support;
use tonic::{Request, Response, Status};

/// Characters of a place in the name of its silence.
const PLACE_MAX: usize = 36;
/// The first parts of keys whose second part is a deployment.
const DEPLOYMENT_KEYS: [&str; 11] = [
    "data",
    "jobs",
    "update",
    "held",
    "internal",
    "migrations",
    "paused",
    "pinned",
    "restart",
    "uncertified",
    "waiting",
];
/// The first parts of all other keys.
const OTHER_KEYS: [&str; 13] = [
    model::CONTROL_KEY,
    "lost",
    "hosts",
    "approval",
    "backuppolicies",
    "databases",
    "gitsources",
    "labels",
    "logsinks",
    "notifiers",
    "operations",
    "routes",
    "tasks",
];

/// The service.
pub(crate) struct Alerts(pub(crate) ResourceApi, pub(crate) Fleet);

#[tonic::async_trait]
impl Service for Alerts {
    async fn list(
        &self,
        request: Request<v1::ListAlertsRequest>,
    ) -> Result<Response<v1::ListAlertsResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let asked = call.request.clone();
        let control = self.0.context.control_problems_for(&call.caller);
        let limits = self.0.context.limits_of(&call);
        let limited = limits.is_some();
        let listed =
            self.1.look_within(&call.request.tenant, limits, call.deadline, move |view, _| {
                list(FleetView { control: control.as_ref(), ..view }, &asked)
            });
        Ok(Response::new(v1::ListAlertsResponse { limited, ..listed.await? }))
    }

    async fn silence(
        &self,
        request: Request<v1::SilenceRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let context = &self.0.context;
        let call = context.granted_within_limits(request).await?;
        context.linearize(call.deadline).await?;
        let mut suffix = [0; 3];
        context.entropy.fill(&mut suffix).map_err(|error| Status::internal(error.to_string()))?;
        let mut asked = call.request.clone();
        if asked.present || !asked.incident.is_empty() {
            let control = context.control_problems_for(&call.caller);
            let (tenant, limits) = (&call.request.tenant, context.limits_of(&call));
            let completed = self.1.look_within(tenant, limits, call.deadline, move |view, _| {
                with_cases(FleetView { control: control.as_ref(), ..view }, asked)
            });
            asked = Box::pin(completed).await?;
        }
        let command = {
            let (state, now) = context.visible_to(&call).await?;
            let (whole, _) = context.fork();
            let support = (!is_operator(context, &call))
                .then(|| Support::new(context, &whole, &call.caller, call.limits(&whole)));
            command(&state, &asked, now, &hex::encode(suffix), support.as_ref())
        };
        let v1::SilenceRequest { validate_only, request_id, .. } = &call.request;
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.0.changed(&call, command, options).await
    }
}

/// Names the cases that a request means by `present` or `incident`.
fn with_cases(
    view: FleetView<'_>,
    mut asked: v1::SilenceRequest,
) -> Result<v1::SilenceRequest, Rejection> {
    let spec = asked.spec.get_or_insert_default();
    if !spec.cases.is_empty() {
        let rule = "the cases are given twice";
        return Err(bad_field(
            "spec.cases",
            rule,
            "leave out either them, or present and incident",
        ));
    }
    if spec.alert.is_empty() && asked.incident.is_empty() {
        return Err(bad_field(
            "spec.alert",
            "present needs the key of an alert",
            "give one, such as lost",
        ));
    }
    let (key, cases) = present_cases(view, (&spec.alert, &asked.incident))?;
    (spec.alert, spec.cases) = (key, cases.into_iter().collect());
    Ok(asked)
}

/// Rejects a case that is neither a host nor a cluster, nor looks like a job or a problem.
fn check_cases(state: &State, tenant: &Name, silence: &Silence) -> Result<(), Rejection> {
    let exists =
        |name: Name| state.host(tenant, &name).is_some() || state.cluster(tenant, &name).is_some();
    // An incident keeps a deleted host for the clear time.
    let rows = state.notifiers(tenant).flat_map(|(name, _)| state.alerts_of(tenant, name));
    let incidents = rows.filter_map(|row| row.last.content.incident.0.as_ref());
    let announced: BTreeSet<&String> = incidents.flat_map(|incident| &incident.names).collect();
    let mut cases = silence.cases.iter().filter(|case| !announced.contains(case));
    match cases.find(|case| !case.contains('/') && !Name::new(case).is_ok_and(exists)) {
        Some(case) => Err(bad_field(
            "spec.cases",
            format!("there is no host or cluster {case:?}"),
            "write a name as `muster get alerts KEY` shows it",
        )),
        None => Ok(()),
    }
}

fn command(
    state: &State,
    asked: &v1::SilenceRequest,
    now: Timestamp,
    suffix: &str,
    support: Option<&Support<'_>>,
) -> Result<Command, Rejection> {
    let tenant = tenant_of(state, &asked.tenant)?;
    // A silence without fields and time ends the one of its name. `Objects.Delete` is closed to support.
    if asked.spec.is_none() && asked.duration == "0s" {
        let name = Name::new(&asked.name)
            .map_err(|bad| bad_field("name", bad, "write a name from `muster get silences`"))?;
        if let Some(support) = support {
            support.check_own((&tenant, &name), now)?;
        }
        return Ok(Command::DeleteObject { tenant, kind: ObjectKind::Silence, name });
    }
    let mut silence = requested_silence(asked, now)?;
    if let Some((field, key)) = missing_place(state, &tenant, &silence) {
        return Err(Rejection { field: format!("spec.{field}"), ..unknown(&key) });
    }
    check_alert(state, &tenant, &silence.alert)?;
    if !asked.present && asked.incident.is_empty() {
        check_cases(state, &tenant, &silence)?;
    }
    let is_new = asked.name.is_empty();
    let mut name =
        if is_new { format!("{}-{suffix}", subject(&silence)) } else { asked.name.clone() };
    if let Some(support) = support {
        name = support.name(name);
    }
    let name =
        Name::new(&name).map_err(|bad| bad_field("name", bad, "write a name such as dry-dock"))?;
    if let Some(support) = support {
        support.check(state, (&tenant, &name), &mut silence, now)?;
    }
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

/// Rejects a key that no alert can have. An alert of a deleted deployment can be silenced while it is listed.
fn check_alert(state: &State, tenant: &Name, key: &str) -> Result<(), Rejection> {
    let mut rows = state.notifiers(tenant).flat_map(|(name, _)| state.alerts_of(tenant, name));
    let mut parts = key.split('/');
    let first = parts.next().unwrap_or_default();
    if key.is_empty()
        || OTHER_KEYS.contains(&first)
        || rows.any(|row| is_below_key(&row.last.cause, key))
    {
        return Ok(());
    }
    let remedy =
        "write a key from `muster get alerts` or its first parts, such as lost or jobs/shop";
    if !DEPLOYMENT_KEYS.contains(&first) {
        return Err(bad_field(
            "spec.alert",
            format!("no key of an alert begins with {first:?}"),
            remedy,
        ));
    }
    let Some(second) = parts.next() else { return Ok(()) };
    let name = Name::new(second).map_err(|bad| bad_field("spec.alert", bad, remedy))?;
    let deployment = Key::Deployment(tenant.clone(), name);
    if state.row(&deployment).is_none() {
        return Err(Rejection { field: "spec.alert".to_owned(), ..unknown(&deployment) });
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::check_alert;
    use node_core::testing::name;
    use node_fleet::testing::Fleet;

    #[test]
    fn key_needs_a_known_first_part_and_deployment() {
        let fleet = Fleet::running();
        let check = |key: &str| check_alert(&fleet.state, &name("acme"), key);
        for key in ["", "lost", "jobs", "jobs/shop/web", "update/shop", "routes/till/copies"] {
            assert!(check(key).is_ok(), "{key}");
        }
        for key in ["job/shop", "jobs/shopp", "jobs/", "update/till", "/jobs"] {
            assert_eq!(check(key).unwrap_err().field, "spec.alert", "{key}");
        }
    }
}
