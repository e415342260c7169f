//! Backups of volumes: `muster get backups`, and the verbs of `muster backup`.

mod request;

use crate::{
    command::{Session, volume::need_consent},
    failure::Failure,
    global::Output,
    pages::all_pages,
    render::{Column, age, bytes, column, number, say, visible, word},
    resource_kind::{ListFilter, ResourceKind},
    retry::CallKind,
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const COLUMNS: [Column; 7] = [
    column("NAME", name),
    column("HOST", |row| word(&row["host"])),
    column("BACKUP", |row| word(&row["newest"]["id"])),
    column("AGE", |row| {
        if row["newest"].is_null() { "-".to_owned() } else { age(&row["newest"]["time"]) }
    }),
    column("SIZE", |row| size(&row["newest"]["size_bytes"])),
    column("MODE", |row| word(&row["newest"]["mode"])),
    column("STATE", state),
];

const WIDE: [Column; 5] = [
    column("POLICY", |row| word(&row["policy"])),
    column("SENT", |row| size(&row["newest"]["sent_bytes"])),
    column("PAUSE", |row| match &row["newest"]["pause_ms"] {
        Value::Null => "-".to_owned(),
        ms => format!("{}ms", number(ms)),
    }),
    column("VERIFIED", |row| match &row["verification"] {
        Value::Null => "-".to_owned(),
        own if own["failure"].is_null() => format!("{} ago", age(&own["time"])),
        _ => "failed".to_owned(),
    }),
    column("REPOSITORY", |row| word(&row["newest"]["repository"])),
];

const HISTORY: [Column; 8] = [
    column("BACKUP", |row| word(&row["id"])),
    column("TIME", |row| word(&row["time"]).chars().take(19).chain(['Z']).collect()),
    column("AGE", |row| age(&row["time"])),
    column("HOST", |row| word(&row["host"])),
    column("SIZE", |row| size(&row["size_bytes"])),
    column("MODE", |row| word(&row["mode"])),
    column("VERSION", |row| word(&row["version"])),
    column("PLACE", |row| {
        if row["before_update"] == true { "host, before update" } else { "repository" }.to_owned()
    }),
];

/// Verbs of `muster backup`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the backups of a deployment in its repository, or without a name the newest of all
    #[command(after_help = "Examples:\n  \
        muster backup list\n  \
        muster backup list shop/north")]
    List {
        /// DEPLOYMENT/CLUSTER, or DEPLOYMENT if that has volumes on only one cluster
        name: Option<String>,
        /// Host that reads the repository [default: one that has the volumes]
        #[arg(long)]
        host: Option<String>,
    },
    /// Make a backup now, and wait for it
    #[command(after_help = "Examples:\n  \
        muster backup run shop\n  \
        muster backup run shop/north --wait=10m\n\
        \n\
        A backup policy has to name the deployment. The backup continues if you stop waiting.")]
    Run(request::Arguments),
    /// Read a backup back from its repository, as a restore would
    #[command(after_help = "Examples:\n  \
        muster backup verify shop/north\n  \
        muster backup verify shop/north --backup 4f2a9c1e\n\
        \n\
        The host downloads the whole backup, and changes no volume.")]
    Verify {
        #[command(flatten)]
        arguments: request::Arguments,
        /// Id of the backup, as `muster backup list` shows it [default: the newest]
        #[arg(long, value_name = "ID")]
        backup: Option<String>,
    },
    /// Start a deployment on its newest backup, in a closed network beside the live jobs
    #[command(after_help = "Examples:\n  \
        muster backup rehearse shop/north\n  \
        muster backup rehearse shop --no-wait\n\
        \n\
        No live job or volume is changed. See docs/rehearsals.md.")]
    Rehearse(request::Arguments),
    /// Send the later backups of a cluster to a new repository, with another password
    #[command(after_help = "Examples:\n  \
        muster backup retire north\n\
        \n\
        `muster host distrust` does this by itself. The earlier backups stay restorable.")]
    Retire {
        /// Name of the cluster
        cluster: String,
    },
    /// Stop listing backups that no policy keeps up to date; they stay in the repository
    #[command(after_help = "Examples:\n  \
        muster backup forget old-shop --yes\n\
        \n\
        Their password can then be changed or deleted.")]
    Forget {
        /// DEPLOYMENT or DEPLOYMENT/CLUSTER
        name: String,
        /// Only the backups of this host
        #[arg(long)]
        host: Option<String>,
    },
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::List { name: None, host } => {
            print(session, ListFilter { host, ..ListFilter::default() }, None).await
        }
        Verb::List { name: Some(name), host } => {
            let request = request_for(session, &name, host).await?;
            let history = match session
                .client
                .call_as(CallKind::Read, rpc::backups::History, request)
                .await
            {
                // Each cluster has a repository of its own.
                Err(failure)
                    if failure.reason == "FIELD"
                        && failure.field == "cluster"
                        && !name.contains('/')
                        && session.printer.is_for_people() =>
                {
                    session.printer.say(&format!("the newest backup of each cluster; `muster backup list {name}/CLUSTER` shows all"));
                    return print(session, ListFilter::default(), Some(&name)).await;
                }
                history => history?,
            };
            if let Some(reason) = &history.warning {
                say(&format!("warning: this lists only the copies on hosts: {}", visible(reason)));
            }
            let rows = history.backups.iter().map(|backup| session.client.json(backup));
            show(session, &HISTORY, &rows.collect::<Result<Vec<_>, _>>()?, |row| word(&row["id"]))
        }
        Verb::Retire { cluster } => {
            let resource =
                ResourceKind::Cluster.resource(&session.client.tenant().await?, &cluster)?;
            need_consent(session, &format!("this makes {cluster} upload all its data again"))?;
            let request_id = crate::client::request_id()?;
            let request =
                v1::RetireRepositoryRequest { resource, validate_only: false, request_id };
            let outcome = session.client.change(rpc::backups::Retire, request).await?;
            session.print_changed(&outcome, "given a new backup repository")
        }
        Verb::Run(arguments) => request::run(session, arguments, None).await,
        Verb::Verify { arguments, backup } => {
            request::run(session, arguments, Some(backup.unwrap_or_default())).await
        }
        Verb::Rehearse(arguments) => request::rehearse(session, arguments).await,
        Verb::Forget { name, host } => {
            let request = request_for(session, &name, host).await?;
            need_consent(session, &format!("muster will no longer know the backups of {name}"))?;
            request::forget(session, request).await
        }
    }
}

fn name(row: &Value) -> String {
    format!("{}/{}", word(&row["deployment"]), word(&row["cluster"]))
}

/// Control does not know the size of an earlier backup that was restored.
fn size(value: &Value) -> String {
    if number(value) == 0 { "-".to_owned() } else { bytes(number(value)) }
}

fn state(row: &Value) -> String {
    let state = word(&row["state"]);
    match row["failure"]["text"].as_str() {
        _ if row["held"] == true => "held: its data is lost or being restored".to_owned(),
        _ if row["running"] == true => format!("{state}, backup requested"),
        // `muster status` has the host's own words.
        Some(text) => format!("{state}: {}", text.split(": ").next().unwrap_or(text)),
        None => match row["warning"].as_str().and_then(|text| text.split([':', ',']).next()) {
            None | Some("") => state,
            Some(summary) => format!("{state}: {summary}"),
        },
    }
}

/// The deployment and the cluster in `DEPLOYMENT[/CLUSTER]`. The name of a volume stands for its backups.
fn split(name: &str) -> (&str, Option<&str>) {
    let mut parts = name.trim_end_matches('/').split('/');
    (parts.next().unwrap_or_default(), parts.next())
}

async fn request_for(
    session: &Session,
    name: &str,
    host: Option<String>,
) -> Result<v1::BackupsRequest, Failure> {
    let (deployment, cluster) = split(name);
    Ok(v1::BackupsRequest {
        resource: ResourceKind::Deployment.resource(&session.client.tenant().await?, deployment)?,
        cluster: cluster.unwrap_or_default().to_owned(),
        host: host.unwrap_or_default(),
        id: String::new(),
    })
}

async fn list(
    session: &Session,
    filter: &ListFilter,
    name: Option<&str>,
) -> Result<Vec<v1::BackupEntry>, Failure> {
    let (named, consistency) = (name.map(split), filter.consistency);
    let request = v1::ListBackupsRequest {
        tenant: session.client.tenant_as(consistency).await?,
        stale: consistency.stale,
        at_least: consistency.at_least,
        at: consistency.at_text(),
        deployment: named.map(|(own, _)| own.to_owned()).or_else(|| filter.deployment.clone()),
        cluster: named
            .and_then(|(_, own)| own)
            .map(str::to_owned)
            .or_else(|| filter.cluster.clone()),
        host: filter.host.clone(),
        page_size: 500,
        page_token: String::new(),
    };
    all_pages(async |page_token| {
        let request = v1::ListBackupsRequest { page_token, ..request.clone() };
        let page = session.client.call(rpc::backups::List, request).await?;
        Ok((page.backups, page.next_page_token))
    })
    .await
}

/// `muster get backups`.
pub(super) async fn print(
    session: &Session,
    filter: ListFilter,
    only: Option<&str>,
) -> Result<(), Failure> {
    let entries = list(session, &filter, only).await?;
    let rows =
        entries.iter().map(|entry| session.client.json(entry)).collect::<Result<Vec<_>, _>>()?;
    let mut columns = COLUMNS.to_vec();
    if session.printer.output == Output::Wide {
        columns.splice(COLUMNS.len() - 1..COLUMNS.len() - 1, WIDE);
    }
    show(session, &columns, &rows, name)?;
    let suggestions = entries.iter().map(|entry| &entry.suggestion).filter(|text| !text.is_empty());
    for text in BTreeSet::from_iter(suggestions) {
        session.printer.say(&visible(text));
    }
    Ok(())
}

fn show(
    session: &Session,
    columns: &[Column],
    rows: &[Value],
    name: fn(&Value) -> String,
) -> Result<(), Failure> {
    match session.printer.output {
        Output::Json | Output::Yaml => session.printer.document(&json!({ "items": rows })),
        Output::Name => {
            rows.iter().try_for_each(|row| session.printer.text(&format!("{}\n", name(row))))
        }
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit if rows.is_empty() => {
            say("no backups");
            Ok(())
        }
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {
            session.printer.table(columns, rows)
        }
    }
}
