//! Views that the control nodes count, sort and group: `muster find`, and the problems in `muster status`.

use crate::{
    command::Session,
    failure::Failure,
    global::Output,
    render::{Column, age, column, count, number, word},
};
use api::{rpc, v1};
use clap::builder::PossibleValuesParser;
use serde_json::{Value, json};

/// Flags of `muster find`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster find clusters --health failing,lost\n  \
    muster find hosts till --sort-by since --limit 10\n  \
    muster find targets --deployment shop -l 'region in (north,south),!pilot'\n  \
    muster find clusters --health failing --labels")]
pub struct Arguments {
    /// Kind; targets are deployments on their clusters
    #[arg(value_parser = PossibleValuesParser::new(["hosts", "clusters", "deployments", "targets", "jobs", "volumes"]))]
    kind: String,
    /// Keywords to find in names, hosts and label values
    words: Vec<String>,
    /// Only these health states
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(["failing", "lost", "degraded", "updating", "idle", "healthy"]))]
    health: Vec<String>,
    /// Only these labels: K=V, K!=V, K in (V,..), K notin (V,..), K or !K
    #[arg(short = 'l', long, default_value = "", hide_default_value = true)]
    selector: String,
    /// Only this deployment, or resources with its jobs
    #[arg(long)]
    deployment: Option<String>,
    /// Only this cluster, or resources in it
    #[arg(long)]
    cluster: Option<String>,
    /// Only this host, or resources with it
    #[arg(long)]
    host: Option<String>,
    /// Only the clusters of a problem that `muster status` names
    #[arg(long, value_name = "ID")]
    problem: Option<String>,
    /// name, health (the worst first), since (the newest first), or cpu, memory or disk (the highest first); a leading - reverses the order
    #[arg(long, value_name = "ORDER", default_value = "health", allow_hyphen_values = true)]
    sort_by: String,
    /// Number of rows to skip
    #[arg(long, default_value_t = 0)]
    offset: u32,
    /// Maximum number of rows, up to 500
    #[arg(long, default_value_t = 50)]
    limit: u16,
    /// Count the labels of the matches instead of listing them
    #[arg(long)]
    labels: bool,
}

const ROWS: &[Column] = &[
    column("NAME", |row| word(&row["name"])),
    column("HEALTH", |row| word(&row["health"])),
    column("STATE", |row| word(&row["state"])),
    column("SINCE", |row| age(&row["since"])),
    column("DETAIL", |row| word(&row["detail"])),
];

const LABELS: &[Column] = &[
    column("KEY", |key| word(&key["key"])),
    column("VALUES", |key| word(&key["values_total"])),
    column("DETAIL", |key| {
        let mut values: Vec<_> = key["values"].as_object().into_iter().flatten().collect();
        values.sort_by_key(|(_, count)| std::cmp::Reverse(number(count)));
        values
            .iter()
            .map(|(value, count)| format!("{value} ({count})"))
            .collect::<Vec<_>>()
            .join(", ")
    }),
];

pub(super) async fn find(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let Arguments {
        kind,
        words,
        health,
        selector,
        deployment,
        cluster,
        host,
        problem,
        sort_by,
        offset,
        limit,
        labels,
    } = arguments;
    let request: v1::ListFleetRequest = session.client.read(&json!({
        "tenant": session.client.tenant().await?, "kind": kind, "search": words.join(" "), "health": health, "selector": selector,
        "deployment": deployment, "cluster": cluster, "host": host, "problem": problem, "order_by": sort_by, "offset": offset, "page_size": limit,
    }))?;
    let client = &session.client;
    let (answer, list, columns) = if labels {
        let counted = client.call(rpc::fleet::ListLabels, request);
        (client.json(&counted.await?)?, "keys", LABELS)
    } else {
        let listed = client.call(rpc::fleet::List, request);
        (client.json(&listed.await?)?, "rows", ROWS)
    };
    let rows = answer[list].as_array().map_or(&[][..], Vec::as_slice);
    match session.printer.output {
        Output::Json | Output::Yaml => return session.printer.document(&answer),
        Output::Name => rows.iter().try_for_each(|row| {
            session.printer.text(&format!("{}\n", word(row.get("resource").unwrap_or(&row["key"]))))
        })?,
        _ if rows.is_empty() => {
            session.printer.say(&format!("no {} match", if labels { "labels" } else { &kind }))
        }
        _ => session.printer.table(columns, rows)?,
    }
    if (1..number(&answer["total"])).contains(&(rows.len() as u64)) {
        session.printer.say(&format!(
            "{} to {} of {}; see --offset and --limit",
            u64::from(offset) + 1,
            offset as usize + rows.len(),
            answer["total"]
        ));
    }
    Ok(())
}

/// The summary of the tenant.
pub(super) async fn summary(session: &Session) -> Result<Value, Failure> {
    let request = v1::FleetSummaryRequest {
        tenant: session.client.tenant().await?,
        group_by: Some(String::new()),
    };
    session.client.json(&session.client.call(rpc::fleet::GetSummary, request).await?)
}

/// The problems of a summary for a person; empty if there are none.
pub(super) fn problems(summary: &Value) -> String {
    let one = |problem: &Value| {
        let since = &problem["since"];
        let lasts = if since.is_string() { format!(", for {}", age(since)) } else { String::new() };
        let mut text =
            format!("  {:<9} {}{lasts}\n", word(&problem["health"]), word(&problem["title"]));
        let mut line = |line: String| text += &format!("{:12}{line}\n", "");
        line(word(&problem["text"]));
        for shared in problem["shared"].as_array().into_iter().flatten() {
            line(format!(
                "all have {}, and {} of {}",
                word(&shared["label"]),
                shared["healthy"],
                count(number(&problem["compared"]), "healthy cluster")
            ));
        }
        for change in problem["changes"].as_array().into_iter().flatten() {
            line(super::diff::cause_line(change));
        }
        if number(&problem["clusters"]) > 2 {
            line(format!("muster find clusters --problem {}", problem["id"]));
        }
        text
    };
    let all: String = summary["problems"].as_array().into_iter().flatten().map(one).collect();
    if all.is_empty() { all } else { format!("\nProblems, grouped by cause:\n{all}") }
}

/// The generations of a deployment with their results and differences, the newest first.
pub(super) async fn generations(session: &Session, resource: &str) -> Result<Value, Failure> {
    let request = v1::FleetResourceRequest { resource: resource.to_owned() };
    let rollout = session.client.call(rpc::fleet::GetRollout, request).await?;
    Ok(session.client.json(&rollout)?["generations"].take())
}
