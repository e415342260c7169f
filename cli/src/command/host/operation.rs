//! `muster host reboot`, `update` and `upgrade`, and the verbs of `muster kubernetes`: create an operation, and follow it.

use crate::{
    client::request_id,
    command::{
        Session, apply, get, print_outcome, programs,
        status::some_of,
        volume,
        wait::{Poll, WaitFlag},
    },
    failure::{Failure, exit},
    parse,
    render::{age, count, number, say, word},
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

pub(in crate::command) const OPERATION: ResourceKind = ResourceKind::Simple("operation");

/// The flags that all operations have.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Names of the hosts
    #[arg(required_unless_present_any = ["selector", "all"])]
    pub(in crate::command) hosts: Vec<String>,
    /// Select the hosts with these labels
    #[arg(short = 'l', long, value_name = "K=V,..", value_parser = parse::pairs)]
    pub(in crate::command) selector: Option<BTreeMap<String, String>>,
    /// Select all hosts of the tenant
    #[arg(long, conflicts_with_all = ["hosts", "selector"])]
    pub(in crate::command) all: bool,
    /// Number of hosts at a time, after the first has succeeded
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    parallel: u32,
    /// How long each host and its jobs must stay healthy afterwards [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    soak: Option<Duration>,
    /// Ignore maintenance windows and freezes
    #[arg(long)]
    now: bool,
    /// Name of the operation [default: generated]
    #[arg(long)]
    name: Option<String>,
    /// Wait for the result, at most this long [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1, default_missing_value = "1h", require_equals = true)]
    wait: Option<Duration>,
}

/// The digest of the image that `--to` names.
pub(super) async fn program(session: &Session, to: &str) -> Result<String, Failure> {
    // Pushed images come second. The control nodes accept only those of an admin.
    let set = programs::get(session).await?.programs;
    let mut set = set.into_iter().filter(|program| !program.image.is_empty());
    let is_named = |program: &v1::HostProgram| {
        program.version == to || to.starts_with("sha256:") && program.image.starts_with(to)
    };
    if let Some(program) = set.find(is_named) {
        return Ok(program.image);
    }
    let images = get::rows(session, ResourceKind::Image, ListFilter::default()).await?;
    let own: Vec<_> =
        images.iter().filter(|image| image["application"]["name"] == "muster").collect();
    let is_meant = |image: &&&Value| {
        image["application"]["version"] == to
            || to.starts_with("sha256:") && word(&image["digest"]).starts_with(to)
    };
    let failure = |message: String, remedy: &str| Err(Failure::usage(message, remedy).at("to"));
    match own.iter().filter(is_meant).collect::<Vec<_>>()[..] {
        [image] => Ok(word(&image["digest"])),
        [] => failure(
            format!("no muster image has version {to}"),
            "an admin first runs `muster control set-programs` with the release's file muster_VERSION_programs.zip; the control node's own program serves only new hosts",
        ),
        _ => failure(format!("several muster images match {to}"), "name one by its digest"),
    }
}

pub(in crate::command) async fn start(
    session: &Session,
    arguments: &Arguments,
    mut spec: Value,
) -> Result<(), Failure> {
    let Arguments { hosts, selector, all, parallel, soak, now, name, wait } = arguments;
    let unique = request_id()?;
    let action = word(&spec["action"]).replace('_', "-");
    let name = name.clone().unwrap_or_else(|| format!("{action}-{}", &unique[unique.len() - 8..]));
    let deletes_data = spec.get("deleteData").is_some();
    let fields = [
        ("hosts", json!(hosts)),
        ("selector", json!(selector.clone().unwrap_or_default())),
        ("all", json!(all)),
        ("parallel", json!(parallel)),
        ("now", json!(now)),
    ];
    fields.into_iter().for_each(|(field, value)| spec[field] = value);
    if let Some(soak) = soak {
        spec["soak"] = json!(format!("{}s", soak.as_millis().div_ceil(1_000)));
    }
    // An operation of this name that has ended would look like this one's success.
    if spec["repeat"] != true && get::read(session, OPERATION, &name).await.is_ok() {
        return Err(Failure::usage(
            format!("operation {name} exists"),
            "delete it, or choose another name",
        )
        .at("name"));
    }
    let manifest = json!({ "apiVersion": "muster/v1", "kind": "Operation", "metadata": { "name": name, "revision": 0 }, "spec": spec });
    let files = vec![v1::ManifestFile { name: String::new(), text: manifest.to_string() }];
    let request = v1::ApplyManifestsRequest {
        tenant: session.client.tenant().await?,
        files,
        ..Default::default()
    };
    if deletes_data && !session.dry_run {
        confirm_loss(session, &request, hosts.len()).await?;
    }
    let response =
        apply::send_manifests(session, request).await.map_err(Failure::without_location)?;
    let wait = wait.filter(|_| !session.dry_run);
    if wait.is_none() || !session.printer.is_structured() {
        apply::print(session, &response)?;
    }
    match wait {
        Some(span) => {
            let resource = OPERATION.resource(&session.client.tenant().await?, &name)?;
            let found = follow(session, &resource, &mut Poll::new(session, span)).await?;
            describe(session, &found)?;
            let remedy = format!("repair the host, and run `muster retry operation {name}`");
            result_of(session, &name, &found, &remedy)
        }
        None => Ok(()),
    }
}

/// Lets the control nodes name the data that an operation deletes, and asks.
async fn confirm_loss(
    session: &Session,
    request: &v1::ApplyManifestsRequest,
    hosts: usize,
) -> Result<(), Failure> {
    let request = v1::ApplyManifestsRequest { validate_only: true, ..request.clone() };
    let tried = session.client.call(rpc::apply::ApplyManifests, request).await;
    let warnings = tried.map_err(Failure::without_location)?.warnings;
    session.warn(&warnings);
    if session.printer.is_structured() && !session.yes {
        warnings.iter().for_each(|warning| say(&warning.message));
    }
    let hosts = count(hosts as u64, "host");
    volume::need_consent(session, &format!("this deletes Kubernetes with all its data on {hosts}"))
}

/// Waits for the operations of those resources that are host configurations.
pub(in crate::command) async fn wait_for_configs(
    session: &Session,
    resources: &[&str],
    wait: WaitFlag,
) -> Result<(), Failure> {
    let Some(span) = wait.span(session) else { return Ok(()) };
    let mut poll = Poll::new(session, span);
    for resource in resources {
        wait_for_config(session, resource, &mut poll).await?;
    }
    Ok(())
}

/// Waits for the operation of a resource, if that is a host configuration.
pub(in crate::command) async fn wait_for_config(
    session: &Session,
    resource: &str,
    poll: &mut Poll<'_>,
) -> Result<(), Failure> {
    let Some((tenant, config)) = resource.split_once("/hostconfigs/") else { return Ok(()) };
    let name = format!("config-{config}");
    let found = follow(session, &format!("{tenant}/operations/{name}"), poll).await?;
    // Programs get one document, which is the answer to the change.
    if session.printer.is_for_people() {
        describe(session, &found)?;
    }
    let remedy = if found["operation"]["state"] == "FAILED" {
        format!(
            "correct the configuration, or repair the host and run `muster retry operation {name}`"
        )
    } else {
        "the configuration is stored, and hosts get it by themselves once they can".to_owned()
    };
    result_of(session, &name, &found, &remedy)
}

/// The operation once it has ended, or the time is over.
async fn follow(session: &Session, resource: &str, poll: &mut Poll<'_>) -> Result<Value, Failure> {
    let mut said = String::new();
    loop {
        let found = OPERATION.get(&session.client, resource).await?;
        if found["operation"]["finished"] == true || found["operation"]["done"] == true {
            return Ok(found);
        }
        let text = found["operation"]["text"].as_str().unwrap_or_default();
        if text != said && !text.is_empty() {
            session.printer.say(text);
            text.clone_into(&mut said);
        }
        if !poll.again().await {
            return Ok(found);
        }
    }
}

fn result_of(session: &Session, name: &str, found: &Value, remedy: &str) -> Result<(), Failure> {
    let status = &found["operation"];
    let message =
        format!("operation {name} is {}: {}", word(&status["state"]), word(&status["text"]));
    match (status["state"].as_str(), status["finished"] == true) {
        (Some("SUCCEEDED"), _) => Ok(()),
        _ if status["done"] == true => {
            let runs = status["runs"].as_array().into_iter().flatten();
            let absent = runs.filter(|run| run["state"] == "WAITING").map(|run| word(&run["host"]));
            let absent = some_of(number(&status["counts"]["WAITING"]), absent);
            session
                .printer
                .say(&format!("out of contact, and will follow when they return: {absent}"));
            Ok(())
        }
        (_, true) => Err(Failure::of(exit::FAILED, "OPERATION_FAILED", message, remedy)),
        (_, false) => Err(Failure::of(
            exit::NOT_REACHED,
            "NOT_REACHED",
            message,
            &format!("it continues: see `muster describe operation {name}`"),
        )),
    }
}

/// Prints an operation with its hosts.
pub(in crate::command) fn describe(session: &Session, found: &Value) -> Result<(), Failure> {
    if session.printer.is_structured() {
        return session.printer.document(found);
    }
    let runs = found["operation"]["runs"].as_array().into_iter().flatten();
    let rows = runs.map(|run| {
        vec![word(&run["host"]), word(&run["state"]), age(&run["since"]), word(&run["text"])]
    });
    session.printer.one(OPERATION, found)?;
    session.printer.text("\n")?;
    session.printer.cells(&["HOST", "STATE", "FOR", "DETAIL"], rows.collect())
}

pub(in crate::command) async fn retry(session: &Session, name: &str) -> Result<(), Failure> {
    let resource = OPERATION.resource(&session.client.tenant().await?, name)?;
    let request = v1::RetryOperationRequest {
        resource,
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let call = session.client.change(rpc::infrastructure::RetryOperation, request);
    print_outcome(session, OPERATION, name, call.await, "retried").await
}
