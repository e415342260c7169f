//! `muster get` lists resources and events, `muster describe` shows the details of one resource.

mod describe;
mod endpoints;
mod events;
mod history;
mod past;
mod related;

pub(super) use describe::{Arguments as DescribeArguments, details, run as describe};

use crate::{
    command::{Session, image, rehearsal, volume, volume_backup, watch},
    failure::Failure,
    moment::{self, Past},
    resource_kind::{ListFilter, ReadConsistency, ResourceKind, kind_named},
};
use api::v1;
use serde_json::Value;
use std::str::FromStr;

/// Flags of `muster get`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster get hosts\n  \
    muster get jobs --deployment shop -o wide\n  \
    muster get hosts --cluster north\n  \
    muster get deployment/shop -o yaml\n  \
    muster get deployment shop -o yaml --export\n  \
    muster get volumes\n  \
    muster get backups\n  \
    muster get rehearsals shop\n  \
    muster get alerts\n  \
    muster get jobs -w\n  \
    muster get events --since 1h\n  \
    muster get endpoints --deployment shop\n  \
    muster get events --host till-17 -w\n  \
    muster get migrations shop --cluster north\n  \
    muster get jobs --at 03:12\n  \
    muster get hosts --stale")]
pub struct Arguments {
    /// Kind, such as host, deployment, job, volume, alert or event; or KIND/NAME
    kind: Subject,
    /// Name of one resource [default: list all]
    name: Option<String>,
    /// List only resources with these labels; jobs have those of their deployment
    #[arg(short = 'l', long, default_value = "", hide_default_value = true, value_name = "K=V,..")]
    selector: String,
    /// List only jobs of this deployment, or resources with such jobs
    #[arg(long)]
    deployment: Option<String>,
    /// List only jobs in this cluster, or resources with such jobs; hosts: its members
    #[arg(long)]
    cluster: Option<String>,
    /// List only jobs on this host, or resources with such jobs
    #[arg(long)]
    host: Option<String>,
    /// Keep printing changes after the list
    #[arg(short, long)]
    watch: bool,
    /// List the events after this time instead of the latest 50, such as 90m, 03:12 or 2026-12-27T03:12
    #[arg(long, value_name = "TIME", value_parser = moment::past)]
    since: Option<Past>,
    /// List only events that this operator caused; * for any operator
    #[arg(long, value_name = "OPERATOR")]
    by: Option<String>,
    /// Print manifests without status, tenant, revision and defaults, such as for a Git repository
    #[arg(long, conflicts_with = "watch")]
    export: bool,
    #[command(flatten)]
    consistency: ReadConsistency,
}

/// Things that can be listed.
#[derive(Clone, Copy, Debug)]
enum Subject {
    Alerts,
    Events,
    Migrations,
    /// Ports of jobs.
    Endpoints,
    Volumes,
    Backups,
    Rehearsals,
    Resources(ResourceKind),
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        match kind_named(word) {
            Some("alert") => Ok(Self::Alerts),
            Some("event") => Ok(Self::Events),
            Some("endpoint") => Ok(Self::Endpoints),
            Some("migration") => Ok(Self::Migrations),
            Some("backup") => Ok(Self::Backups),
            Some("rehearsal") => Ok(Self::Rehearsals),
            Some("volume") => Ok(Self::Volumes),
            _ => word.parse().map(Self::Resources),
        }
    }
}

/// Rejects flags that would have no effect on the subject.
fn check_flags(arguments: &Arguments) -> Result<(), Failure> {
    if arguments.by.is_some() && !matches!(arguments.kind, Subject::Events) {
        let remedy = "use it with `muster get events`";
        return Err(Failure::usage("--by applies to events".into(), remedy).at("by"));
    }
    if let (Some(_), Subject::Resources(kind)) = (arguments.since, arguments.kind) {
        let message = format!("--since applies to events, not {}", kind.plural());
        return Err(Failure::usage(message, "use it with `muster get events`").at("since"));
    }
    let has_manifests =
        matches!(arguments.kind, Subject::Resources(kind) if kind.manifest_kind().is_some());
    if arguments.export && !has_manifests {
        let message = "--export applies to the kinds that have manifests".into();
        return Err(Failure::usage(message, "omit --export").at("export"));
    }
    if arguments.consistency.at.is_some() {
        let only_present = match arguments.kind {
            _ if arguments.watch => Some("--watch"),
            Subject::Alerts => Some("alerts"),
            Subject::Migrations => Some("migrations"),
            _ => None,
        };
        if let Some(other) = only_present {
            return Err(
                Failure::usage(format!("--at cannot be used with {other}"), "omit --at").at("at")
            );
        }
    }
    let Arguments { selector, deployment, cluster, host, watch, since, consistency, .. } =
        arguments;
    let has_flag = !selector.is_empty()
        || [deployment, cluster, host].iter().any(|name| name.is_some())
        || *watch
        || since.is_some()
        || *consistency != ReadConsistency::default();
    if has_flag && matches!(arguments.kind, Subject::Alerts) {
        let remedy = "omit the flag; `muster get alerts jobs/shop` lists the alerts below a key";
        return Err(Failure::usage("alerts are filtered only by their key".into(), remedy));
    }
    Ok(())
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    check_flags(&arguments)?;
    let up_to_revision = Box::pin(past::enter(session, arguments.consistency)).await?.unwrap_or(0);
    let Arguments { kind, name, selector, deployment, cluster, host, .. } = arguments;
    let request = v1::WatchRequest {
        selector: selector.clone(),
        deployment: deployment.clone(),
        cluster: cluster.clone(),
        host: host.clone(),
        ..v1::WatchRequest::default()
    };
    let consistency = arguments.consistency;
    let kind = match (kind, &name) {
        (Subject::Events, None) => {
            let (tenant, operator) =
                (session.client.tenant_as(consistency).await?, arguments.by.unwrap_or_default());
            let request = v1::ListEventsRequest {
                tenant,
                selector,
                deployment,
                cluster,
                host,
                operator,
                up_to_revision,
                ..Default::default()
            };
            // The node counts from its present.
            let since = arguments.since.map(|since| match since {
                Past::Ago(span) => span.saturating_add(crate::render::shown_ago()),
                Past::At(_) => since.elapsed(),
            });
            return events::run(session, request, since, arguments.watch).await;
        }
        (Subject::Events, Some(_)) => {
            let remedy = "use --deployment, --cluster or --host to filter events";
            return Err(Failure::usage("events have no names".into(), remedy).at("name"));
        }
        // A name is that of the deployment.
        (Subject::Endpoints, name) => {
            let deployment = name.clone().or(deployment);
            let tenant = String::new();
            let filter = ListFilter { consistency, tenant, selector, deployment, cluster, host };
            let jobs = rows(session, ResourceKind::Job, filter).await?;
            return endpoints::print(session, &jobs).await;
        }
        (Subject::Volumes | Subject::Backups | Subject::Rehearsals, name) => {
            if arguments.watch || arguments.since.is_some() || !selector.is_empty() {
                let message = "this kind has no labels, and cannot be watched".into();
                return Err(Failure::usage(message, "use --deployment, --cluster or --host"));
            }
            let filter =
                ListFilter { consistency, deployment, cluster, host, ..ListFilter::default() };
            let name = name.as_deref();
            return match kind {
                Subject::Backups => volume_backup::print(session, filter, name).await,
                Subject::Rehearsals => rehearsal::get(session, filter, name).await,
                _ => volume::print(session, filter, name).await,
            };
        }
        (Subject::Alerts, key) => return super::alert::list(session, key.as_deref()).await,
        (Subject::Migrations, name) => {
            return super::task::migrations(session, name.clone().or(deployment), cluster).await;
        }
        (Subject::Resources(kind), _) => kind,
    };
    let filter =
        ListFilter { consistency, tenant: String::new(), selector, deployment, cluster, host };
    if arguments.export {
        return Box::pin(export(session, (kind, name), filter)).await;
    }
    resources(session, (kind, name), filter, arguments.watch.then_some(request)).await
}

/// Prints manifests as a person would write them.
async fn export(
    session: &Session,
    (kind, name): (ResourceKind, Option<String>),
    filter: ListFilter,
) -> Result<(), Failure> {
    let Some(of) = kind.manifest_kind() else { return Ok(()) };
    let written = |row: &Value| manifest::export_as_written(session.client.schema(), of, row);
    if let Some(name) = name {
        let found = read_as(session, kind, &name, filter.consistency).await?;
        return session.printer.document(&written(&found));
    }
    let mut all = rows(session, kind, filter).await?;
    // A host configuration makes its operation itself.
    all.retain(|row| row["spec"]["action"] != "configure");
    all.iter().try_for_each(|row| session.printer.next(&written(row)))
}

/// Prints one resource or a list, and then the changes of `watched`.
async fn resources(
    session: &Session,
    (kind, name): (ResourceKind, Option<String>),
    filter: ListFilter,
    watched: Option<v1::WatchRequest>,
) -> Result<(), Failure> {
    let (is_watched, mut request, consistency) =
        (watched.is_some(), watched.unwrap_or_default(), filter.consistency);
    if is_watched && kind.has_tenant() && !consistency.stale {
        // Changes during the list follow it.
        let tenant = session.client.tenant().await?;
        request.from_revision = Some(watch::present(session, &tenant).await?);
    }
    // In Kubernetes, the nodes run the jobs.
    if kind == ResourceKind::Node && name.is_none() && session.printer.is_for_people() {
        session
            .printer
            .say("these are the control nodes; `muster get hosts` lists the edge machines");
    }
    match &name {
        Some(name) => {
            let found = read_as(session, kind, name, consistency).await?;
            session.printer.one(kind, &found)?;
            let found = found["meta"]["resource"].as_str().or(found["resource"].as_str());
            request.resources = found.map(str::to_owned).into_iter().collect();
        }
        None => {
            let is_related = kind != ResourceKind::Job && related::has_filter(&filter);
            let rows = rows(session, kind, filter).await?;
            match consistency.at {
                Some(_) => session.printer.list(kind, &rows)?,
                None => print_list(session, kind, &rows).await?,
            }
            if is_related {
                let names = rows.iter().filter_map(|row| row["meta"]["resource"].as_str());
                request.resources = names.map(str::to_owned).collect();
                (request.deployment, request.cluster, request.host) = (None, None, None);
                if rows.is_empty() {
                    return Ok(());
                }
            }
        }
    }
    if is_watched {
        watch::follow(session, &[kind], request).await?;
    }
    Ok(())
}

pub(super) async fn list(
    session: &Session,
    kind: ResourceKind,
    filter: ListFilter,
) -> Result<(), Failure> {
    print_list(session, kind, &rows(session, kind, filter).await?).await
}

async fn print_list(session: &Session, kind: ResourceKind, rows: &[Value]) -> Result<(), Failure> {
    match kind {
        ResourceKind::Image => image::print_list(session, rows).await,
        _ => session.printer.list(kind, rows),
    }
}

/// Reads the resources that pass a filter. If there are none, the filter must be right.
pub(super) async fn rows(
    session: &Session,
    kind: ResourceKind,
    mut filter: ListFilter,
) -> Result<Vec<Value>, Failure> {
    if kind.has_tenant() {
        (filter.tenant, filter.consistency) =
            session.client.tenant_for_read(filter.consistency).await?;
    }
    let mut rows = kind.list(&session.client, &filter).await?;
    if kind != ResourceKind::Job && related::has_filter(&filter) {
        rows = related::keep(session, kind, &filter, rows).await?;
    }
    if rows.is_empty() {
        check_filter(session, &filter).await?;
    }
    Ok(rows)
}

/// Rejects a filter that names something that does not exist.
async fn check_filter(session: &Session, filter: &ListFilter) -> Result<(), Failure> {
    let named = [
        (ResourceKind::Deployment, &filter.deployment),
        (ResourceKind::Cluster, &filter.cluster),
        (ResourceKind::Host, &filter.host),
    ];
    for (kind, name) in named {
        let Some(name) = name else { continue };
        if let Err(mut failure) = read_as(session, kind, name, filter.consistency).await {
            if failure.code == "NOT_FOUND" {
                failure.message = format!("{} {name} does not exist", kind.word());
            }
            return Err(failure);
        }
    }
    Ok(())
}

pub(super) async fn one(session: &Session, kind: ResourceKind, name: &str) -> Result<(), Failure> {
    session.printer.one(kind, &read(session, kind, name).await?)
}

/// Reads a resource, including every write acknowledged before.
pub(super) async fn read(
    session: &Session,
    kind: ResourceKind,
    name: &str,
) -> Result<Value, Failure> {
    read_as(session, kind, name, ReadConsistency::default()).await
}

async fn read_as(
    session: &Session,
    kind: ResourceKind,
    name: &str,
    consistency: ReadConsistency,
) -> Result<Value, Failure> {
    let (tenant, consistency) = if kind.has_tenant() {
        session.client.tenant_for_read(consistency).await?
    } else {
        (String::new(), consistency)
    };
    let resource = Box::pin(kind.resolve(&session.client, (&tenant, name), consistency)).await?;
    match kind.get_as(&session.client, &resource, consistency).await {
        // A suggestion would be a name of the present.
        Err(failure) if consistency.at.is_none() => {
            Err(kind.with_suggestion(&session.client, name, failure).await)
        }
        found => found,
    }
}
