//! Volumes: `muster get volumes`, `muster delete volume`, and the verbs of `muster volume`.

mod choose;
mod docker;
mod loss;
pub(super) mod restore;
mod shipped;
mod transfer;

use crate::{
    client::request_id,
    command::Session,
    failure::{Failure, exit},
    global::Output,
    pages::all_pages,
    render::{Column, age, bytes, column, count, number, say, word},
    resource_kind::ListFilter,
};
use api::{rpc, v1};
use serde_json::{Value, json};

/// Volumes that a message lists.
const SHOWN: usize = 20;

const COLUMNS: [Column; 8] = [
    column("NAME", |row| word(&row["name"])),
    column("DEPLOYMENT", |row| word(&row["deployment"])),
    column("CLUSTER", |row| word(&row["cluster"])),
    column("HOST", |row| word(&row["host"])),
    column("SIZE", size),
    column("STATE", state),
    column("AGE", |row| age(&row["created_at"])),
    column("COPIES", |row| {
        copies(row).map_or_else(|| "-".to_owned(), |own| format!("{own} before an update"))
    }),
];

/// Verbs of `muster volume`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List volumes, with their sizes
    #[command(after_help = "Examples:\n  \
        muster volume list\n  \
        muster get volumes --deployment shop")]
    List,
    /// Write the files of a volume as a tar archive
    Export(transfer::ExportArguments),
    /// Fill a volume from a tar archive
    Import(transfer::ImportArguments),
    /// Fill a deployment's volumes from a stopped Docker Compose project on the same host
    ImportDocker(docker::Arguments),
    /// Choose the copy of a volume that its job starts on, or return to the data before a restore
    Use(choose::Arguments),
    /// Bring a backup back into the volumes of a deployment
    Restore(restore::Arguments),
    /// Go on without data that is lost, or on a host that is out of reach
    AcceptLoss(loss::Arguments),
    /// Replace the files that sites have changed with those of the package
    TakeShipped(shipped::Arguments),
    /// Delete a volume that no job uses
    #[command(after_help = "Examples:\n  \
        muster volume delete shop/north/data --host edge-1 --yes")]
    Delete {
        /// Name of the volume, or DEPLOYMENT[/CLUSTER] if that has only one
        name: String,
        /// Host of the copy, if several hosts have one
        #[arg(long)]
        host: Option<String>,
    },
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::List => print(session, ListFilter::default(), None).await,
        Verb::Export(arguments) => transfer::export(session, &arguments).await,
        Verb::Import(arguments) => transfer::import(session, &arguments).await,
        Verb::ImportDocker(arguments) => docker::import(session, arguments).await,
        Verb::Use(arguments) => choose::run(session, arguments).await,
        Verb::Restore(arguments) => restore::run(session, arguments).await,
        Verb::AcceptLoss(arguments) => loss::accept(session, arguments).await,
        Verb::TakeShipped(arguments) => shipped::take(session, arguments).await,
        Verb::Delete { name, host } => delete(session, &name, host).await,
    }
}

fn size(row: &Value) -> String {
    if row["size_bytes"].is_null() { "-".to_owned() } else { bytes(number(&row["size_bytes"])) }
}

/// The number of its copies from before updates, if it has any.
fn copies(row: &Value) -> Option<usize> {
    row["update_copies"].as_array().map(Vec::len).filter(|number| *number > 0)
}

fn state(row: &Value) -> String {
    match row["doubt"].as_str().filter(|_| row["state"] == "unused") {
        Some(doubt) => format!("in doubt: {doubt}"),
        None if row["restore"]["failed"] == true => "restore failed".to_owned(),
        None if row["loss"].is_string() && row["lost_on"].is_null() => "out of reach".to_owned(),
        None if row["loss"].is_string()
            && (row["state"] == "in_use" || row["state"] == "unused") =>
        {
            format!("without its data from {}", word(&row["lost_on"]))
        }
        None if row["backup_obstacle"].is_string() && row["state"] == "in_use" => {
            "in use, no backup possible".to_owned()
        }
        None => word(&row["state"]).replace('_', " "),
    }
}

/// Reads the volumes that pass a filter.
pub(super) async fn list(
    session: &Session,
    filter: &ListFilter,
    sizes: bool,
) -> Result<Vec<Value>, Failure> {
    let ListFilter { consistency, mut tenant, deployment, cluster, host, .. } = filter.clone();
    if tenant.is_empty() {
        tenant = session.client.tenant_as(consistency).await?;
    }
    let (stale, at_least) = (consistency.stale, consistency.at_least);
    let request = v1::ListVolumesRequest {
        tenant,
        stale,
        at_least,
        at: consistency.at_text(),
        deployment,
        cluster,
        host,
        sizes,
        page_size: 500,
        ..Default::default()
    };
    let page = async |page_token| {
        let request = v1::ListVolumesRequest { page_token, ..request.clone() };
        // Sizes take longer than the usual try.
        let page = if sizes {
            session
                .client
                .call_as(crate::retry::CallKind::Read, rpc::volumes::List, request)
                .await?
        } else {
            session.client.call(rpc::volumes::List, request).await?
        };
        let rows = page.volumes.iter().map(|volume| session.client.json(volume));
        Ok((rows.collect::<Result<_, _>>()?, page.next_page_token))
    };
    all_pages(page).await
}

/// The copies of the volumes whose name is `name`, or else begins with it.
async fn named(
    session: &Session,
    mut filter: ListFilter,
    name: &str,
    sizes: bool,
) -> Result<Vec<Value>, Failure> {
    let name = plain_name(name);
    filter.deployment = filter.deployment.or_else(|| name.split('/').next().map(str::to_owned));
    let mut rows = list(session, &filter, sizes).await?;
    let is_exact = rows.iter().any(|row| row["name"] == name);
    let below = format!("{name}/");
    rows.retain(|row| {
        if is_exact { row["name"] == name } else { word(&row["name"]).starts_with(&below) }
    });
    Ok(rows)
}

/// A name without the kind that answers put before it.
fn plain_name(name: &str) -> &str {
    let name = name.trim_end_matches('/');
    name.strip_prefix("volume/").filter(|rest| rest.split('/').count() >= 3).unwrap_or(name)
}

/// The resource name for `name` with the known copies. Control rejects an unknown one.
async fn find(session: &Session, name: &str, sizes: bool) -> Result<(String, Vec<Value>), Failure> {
    complete(session, name, named(session, ListFilter::default(), name, sizes).await?).await
}

/// Like [`find`], but a short name still stands for its volume after an import has set data aside.
async fn find_present(session: &Session, name: &str) -> Result<(String, Vec<Value>), Failure> {
    let mut rows = named(session, ListFilter::default(), name, false).await?;
    let is_present = |row: &Value| !word(&row["name"]).contains("/replaced-");
    if rows.iter().any(is_present) {
        rows.retain(is_present);
    }
    complete(session, name, rows).await
}

async fn complete(
    session: &Session,
    name: &str,
    mut rows: Vec<Value>,
) -> Result<(String, Vec<Value>), Failure> {
    // A name of three parts is never completed: `shop/north/db` may be a volume that has no copy yet.
    if plain_name(name).split('/').count() >= 3 {
        rows.retain(|row| row["name"] == plain_name(name));
    }
    let mut names: Vec<String> = rows.iter().map(|row| word(&row["name"])).collect();
    names.dedup();
    let whole = match &names[..] {
        [] if plain_name(name).split('/').count() < 3 => return Err(unknown(name)),
        [] => plain_name(name),
        [only] => only,
        several => {
            let message = format!("{} begin with {name}", count(several.len() as u64, "volume"));
            let remedy = format!("name one: {}", several[..several.len().min(SHOWN)].join(", "));
            return Err(Failure::usage(message, &remedy).at("name"));
        }
    };
    Ok((format!("tenants/{}/volumes/{whole}", session.client.tenant().await?), rows))
}

fn unknown(name: &str) -> Failure {
    let failure = Failure::of(
        exit::ERROR,
        "UNKNOWN_VOLUME",
        format!("there is no volume {name}"),
        "list them with `muster get volumes`",
    );
    Failure { code: "NOT_FOUND".into(), ..failure.at("name") }
}

/// `muster get volumes`.
pub(super) async fn print(
    session: &Session,
    filter: ListFilter,
    name: Option<&str>,
) -> Result<(), Failure> {
    let sizes = session.printer.output != Output::Name && filter.consistency.at.is_none();
    let rows = match name {
        Some(name) => Some(named(session, filter, name, sizes).await?)
            .filter(|rows| !rows.is_empty())
            .ok_or_else(|| unknown(name))?,
        None => list(session, &filter, sizes).await?,
    };
    match session.printer.output {
        Output::Json | Output::Yaml => session.printer.document(&json!({ "items": rows })),
        Output::Name => rows
            .iter()
            .try_for_each(|row| session.printer.text(&format!("{}\n", word(&row["resource"])))),
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit if rows.is_empty() => {
            say("no volumes");
            Ok(())
        }
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {
            session.printer.table(&COLUMNS, &rows)
        }
    }
}

/// Lists volumes below a heading, for a person.
pub(super) fn say_list(session: &Session, heading: &str, rows: &[Value]) {
    if rows.is_empty() {
        return;
    }
    session.printer.say(&format!("{heading}:"));
    for row in rows.iter().take(SHOWN) {
        let size =
            if row["size_bytes"].is_null() { String::new() } else { format!(", {}", size(row)) };
        let copies = match copies(row) {
            _ if row["is_foreign"] == true => ", a claim that stays in Kubernetes".to_owned(),
            None if row["host_path"].is_string() => ", a host path whose files stay".to_owned(),
            None => String::new(),
            Some(1) => ", with its copy from before an update".to_owned(),
            Some(number) => format!(", with its {number} copies from before updates"),
        };
        session.printer.say(&format!(
            "  {} on {}{size}{copies}",
            word(&row["name"]),
            word(&row["host"])
        ));
    }
    if rows.len() > SHOWN {
        session.printer.say(&format!("  and {} more", rows.len() - SHOWN));
    }
}

/// Lists the volumes that a command deletes, and asks. Without a terminal it needs `--yes`.
pub(super) fn confirm_loss(
    session: &Session,
    rows: &[Value],
    said: &[v1::Warning],
) -> Result<(), Failure> {
    let what = format!("this permanently deletes {}", count(rows.len() as u64, "volume"));
    say_list(session, &what, rows);
    if rows.iter().any(|row| word(&row["name"]).contains("/claim:"))
        && said.iter().all(|warning| warning.code != "DELETES_CLAIMS")
    {
        session.printer.say("deleting a claim leaves the files of a Retain or host-path volume");
    }
    need_consent(session, &what)
}

/// Prints the outcome of a deletion without the volumes that [`confirm_loss`] has listed. Programs get all of it.
pub(super) fn print_deleted(session: &Session, mut outcome: v1::Outcome) -> Result<(), Failure> {
    if let Some(forecast) = outcome.forecast.as_mut().filter(|_| !session.printer.is_structured()) {
        forecast.losses.retain(|loss| loss.fate() != v1::DataFate::Deleted);
    }
    session.print_changed(&outcome, "deletion requested")
}

/// Goes on only with `--yes`, or after a confirmation on the terminal.
pub(super) fn need_consent(session: &Session, what: &str) -> Result<(), Failure> {
    if session.yes || session.dry_run {
        return Ok(());
    }
    super::require_consent(what)
}

/// `muster delete volume`.
pub(super) async fn delete(
    session: &Session,
    name: &str,
    host: Option<String>,
) -> Result<(), Failure> {
    let (resource, mut rows) = find(session, name, true).await?;
    let others: Vec<Value> =
        rows.extract_if(.., |row| host.as_ref().is_some_and(|host| row["host"] != *host)).collect();
    let send = async |validate_only, at_revision| {
        let (resource, host) = (resource.clone(), host.clone().unwrap_or_default());
        let request = v1::DeleteVolumeRequest {
            resource,
            host,
            validate_only,
            request_id: request_id()?,
            at_revision,
        };
        session.client.change(rpc::volumes::Delete, request).await
    };
    // A rejection comes before the question.
    let mut outcome = send(true, 0).await?;
    if rows.iter().any(|row| row["state"] == "unused") {
        let older: Vec<Value> =
            others.into_iter().filter(|row| row["state"] == "left_behind").collect();
        say_list(session, "its job then returns to the newest of these older copies", &older);
    }
    confirm_loss(session, &rows, &[])?;
    if !session.dry_run {
        outcome = send(false, session.guard(outcome.revision)).await?;
    }
    print_deleted(session, outcome)
}
