//! `muster get alerts`, `muster silence` and `muster notifier`.

use crate::{
    client::request_id,
    command::Session,
    failure::Failure,
    global::Output,
    parse,
    render::{Column, age, column, word, words},
    resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{rpc, v1};
use serde_json::Value;
use std::collections::BTreeMap;

const NOTIFIER: ResourceKind = ResourceKind::Simple("notifier");
pub(super) const SILENCE: ResourceKind = ResourceKind::Simple("silence");

/// Verbs of `muster notifier`.
#[derive(Debug, clap::Subcommand)]
pub enum NotifierVerb {
    /// Send a test alert, and show whether the receiver accepts it
    #[command(after_help = "Examples:\n  \
        muster notifier test on-call\n\
        \n\
        Notifiers are applied as manifests, and listed by `muster get notifiers`.")]
    Test {
        /// Name of the notifier
        name: String,
    },
}

/// Flags of `muster silence`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster silence --site ferry --for 3d --reason \"dry dock\"\n  \
    muster silence --deployment reports --window night\n  \
    muster silence --alert jobs/shop --until 2027-01-15T18:00:00Z\n  \
    muster silence --alert lost --present --for 8h\n\
    \n\
    A job, host or cluster is silenced if it matches all flags. `muster get silences` lists silences, and\n\
    `muster delete silence NAME` ends one.")]
#[command(group = clap::ArgGroup::new("subject").required(true).multiple(true))]
#[command(group = clap::ArgGroup::new("end").required(true).multiple(true))]
pub struct SilenceArguments {
    /// Name of the silence; one of that name is replaced [default: a new name]
    #[arg(long)]
    name: Option<String>,
    /// Silence the sites in this region
    #[arg(long, group = "subject")]
    region: Option<String>,
    /// Silence this site
    #[arg(long, group = "subject")]
    site: Option<String>,
    /// Silence this cluster
    #[arg(long, group = "subject")]
    cluster: Option<String>,
    /// Silence this host
    #[arg(long, group = "subject")]
    host: Option<String>,
    /// Silence this deployment
    #[arg(long, group = "subject")]
    deployment: Option<String>,
    /// Silence hosts, clusters and deployments with these labels
    #[arg(short = 'l', long, group = "subject", value_name = "K=V,..", value_parser = parse::pairs)]
    selector: Option<BTreeMap<String, String>>,
    /// Silence the alert with this key, or those whose keys begin with these parts
    #[arg(long, group = "subject", value_name = "KEY")]
    alert: Option<String>,
    /// Silence only this job, host or cluster of the alert; may be repeated
    #[arg(long = "case", requires = "alert", value_name = "NAME")]
    cases: Vec<String>,
    /// Silence only the cases that the alert has now
    #[arg(long, requires = "alert", conflicts_with = "cases")]
    present: bool,
    /// Silence the cases of this incident
    #[arg(long, group = "subject", value_name = "ID", conflicts_with_all = ["cases", "present", "all"])]
    incident: Option<String>,
    /// Silence all alerts of the tenant
    #[arg(long, group = "subject")]
    all: bool,
    /// End the silence after this duration, such as 90m or 3d
    #[arg(long = "for", group = "end", value_name = "DURATION", conflicts_with = "until")]
    duration: Option<String>,
    /// End the silence at this time, such as 18:00 or 2027-01-15T18:00
    #[arg(long, group = "end", value_name = "TIME", value_parser = crate::moment::future)]
    until: Option<String>,
    /// Silence only during this maintenance window
    #[arg(long, group = "end")]
    window: Option<String>,
    /// Why the alerts are silenced
    #[arg(long, value_name = "TEXT", default_value = "no reason given")]
    reason: String,
}

pub(super) async fn notifier(session: &Session, verb: NotifierVerb) -> Result<(), Failure> {
    let NotifierVerb::Test { name } = verb;
    let client = &session.client;
    let resource = NOTIFIER.resource(&client.tenant().await?, &name)?;
    let request = v1::TestNotifierRequest { resource: resource.clone() };
    let sent = match client.call_as(CallKind::NotIdempotent, rpc::notifiers::Test, request).await {
        Ok(sent) => sent,
        Err(failure) => return Err(NOTIFIER.with_suggestion(client, &name, failure).await),
    };
    if session.printer.is_structured() {
        return session.printer.document(&client.json(&sent)?);
    }
    let (notifier, node) = (crate::render::short(&resource), sent.node_id);
    session.printer.text(&format!("{notifier}: the receiver accepted a test from node-{node}\n"))
}

pub(super) async fn silence(session: &Session, flags: SilenceArguments) -> Result<(), Failure> {
    let spec = v1::SilenceSpec {
        region: flags.region,
        site: flags.site,
        cluster: flags.cluster,
        host: flags.host,
        deployment: flags.deployment,
        selector: flags.selector.unwrap_or_default(),
        alert: flags.alert.unwrap_or_default(),
        all: flags.all,
        until: flags.until.unwrap_or_default(),
        window: flags.window,
        reason: flags.reason,
        cases: flags.cases,
    };
    let request = v1::SilenceRequest {
        tenant: session.client.tenant().await?,
        name: flags.name.unwrap_or_default(),
        spec: Some(spec),
        duration: flags.duration.unwrap_or_default(),
        validate_only: session.dry_run,
        request_id: request_id()?,
        present: flags.present,
        incident: flags.incident.unwrap_or_default(),
    };
    let outcome = session.client.change(rpc::alerts::Silence, request).await?;
    session.print_changed(&outcome, "applied")
}

/// Deletes a silence in the way that is open to the role `support`.
pub(super) async fn end_silence(session: &Session, resource: &str) -> Result<v1::Outcome, Failure> {
    let part = |at| resource.splitn(4, '/').nth(at).unwrap_or_default().to_owned();
    let request = v1::SilenceRequest {
        tenant: part(1),
        name: part(3),
        duration: "0s".to_owned(),
        validate_only: session.dry_run,
        request_id: request_id()?,
        ..Default::default()
    };
    session.client.change(rpc::alerts::Silence, request).await
}

const COLUMNS: &[Column] = &[
    column("KEY", |alert| word(&alert["key"])),
    column("STATE", |alert| word(&alert["state"])),
    column("HEALTH", |alert| word(&alert["problem"]["health"])),
    column("CASES", |alert| word(&alert["problem"]["cases"])),
    column("NOTIFIED", notified),
    column("AGE", |alert| age(&alert["problem"]["since"])),
    column("PROBLEM", |alert| word(&alert["problem"]["title"])),
];

const WIDE_COLUMNS: &[Column] = &[
    column("SILENCED BY", |alert| words(&alert["silenced_by"])),
    column("NOTE", |alert| word(&alert["note"])),
];

const INCIDENT_COLUMNS: &[Column] = &[
    column("INCIDENT", |incident| word(&incident["id"])),
    column("STATE", |incident| word(&incident["state"])),
    column("SEVERITY", |incident| word(&incident["severity"])),
    column("CASES", |incident| word(&incident["cases"])),
    column("NOTIFIED", |incident| words(&incident["notifiers"])),
    column("AGE", |incident| age(&incident["since"])),
    column("NAMES", |incident| words(&incident["names"])),
];

/// The notifiers that have announced an alert.
fn notified(alert: &Value) -> String {
    let deliveries = alert["deliveries"].as_array().into_iter().flatten();
    let names =
        deliveries.filter(|delivery| delivery["announced_at"].is_string()).map(|delivery| {
            let mark = if delivery["delivered"] == true { "" } else { "(undelivered)" };
            format!("{}{mark}", word(&delivery["notifier"]))
        });
    words(&names.collect::<Value>())
}

/// Lists the alerts, or those whose keys begin with the parts in `key`, with their incidents.
pub(super) async fn list(session: &Session, key: Option<&str>) -> Result<(), Failure> {
    let (client, printer) = (&session.client, session.printer);
    let request = v1::ListAlertsRequest {
        tenant: client.tenant().await?,
        key: key.unwrap_or_default().to_owned(),
        ..Default::default()
    };
    let found = client.call(rpc::alerts::List, request).await?;
    let (listed, total) = (found.alerts.len(), found.total as usize);
    let document = client.json(&found)?;
    if printer.is_structured() {
        return printer.document(&document);
    }
    let rows = document["alerts"].as_array().map(Vec::as_slice).unwrap_or_default();
    if printer.output == Output::Name {
        return found.alerts.iter().try_for_each(|alert| printer.text(&format!("{}\n", alert.key)));
    } else if rows.is_empty() {
        printer.say("no alerts");
    } else if printer.output == Output::Wide {
        printer.table(&[COLUMNS, WIDE_COLUMNS].concat(), rows)?;
    } else {
        printer.table(COLUMNS, rows)?;
    }
    let incidents = rows.iter().filter_map(|alert| alert["incidents"].as_array()).flatten();
    let incidents: Vec<Value> = incidents.cloned().collect();
    if key.is_some() && !incidents.is_empty() && printer.headers {
        printer.text("\n")?;
        printer.table(INCIDENT_COLUMNS, &incidents)?;
    }
    if total > listed {
        printer.say(&format!("only the first {listed} of {total} alerts were read"));
    }
    if found.notifiers.is_empty() && !found.limited {
        printer.say("the tenant has no notifier, so nobody is told; see `muster explain notifier`");
    }
    for notifier in found.notifiers.iter().filter(|notifier| !notifier.error.is_empty()) {
        printer.say(&format!("warning: notifier {} fails: {}", notifier.name, notifier.error));
    }
    Ok(())
}
