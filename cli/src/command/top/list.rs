//! The present usage of hosts, clusters, deployments or jobs.

use super::{
    ListArguments, UNKNOWN, millicores,
    sparkline::{mean, sparkline},
};
use crate::{
    client::{Client, now_ms},
    command::Session,
    failure::Failure,
    global::Output,
    render::{bytes, duration},
    retry::CallKind,
};
use api::{
    convert::usage::{UsageOrder, unix_ms},
    rpc, v1,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const PAGE_SIZE: u16 = 500;
/// Minutes in one character of a sparkline.
const MINUTES_PER_BAR: usize = 3;

pub(super) async fn run(
    session: &Session,
    kind: &str,
    arguments: ListArguments,
) -> Result<(), Failure> {
    let ListArguments { sort, selector, deployment, cluster, host } = arguments;
    if sort.ends_with("disk") && !matches!(kind, "hosts" | "clusters") {
        let message = format!("{kind} have no figure for the disk");
        return Err(Failure::usage(message, "sort by cpu, memory or name").at("sort"));
    }
    // Usage changes between two pages, so an order by it would repeat some rows and skip others.
    let order = UsageOrder::parse(&sort);
    let request = v1::ListFleetRequest {
        tenant: session.client.tenant().await?,
        kind: kind.to_owned(),
        selector,
        order_by: if order.is_some() { String::new() } else { sort },
        page_size: PAGE_SIZE.into(),
        ask_host: kind == "jobs" && host.is_some(),
        deployment,
        cluster,
        host,
        with_usage: true,
        ..Default::default()
    };
    let (mut rows, silent) = all_pages(&session.client, request).await?;
    if let Some(order) = order {
        rows.sort_by_key(|row| order.key(row.usage.as_ref()));
    }
    let printer = session.printer;
    match printer.output {
        Output::Json | Output::Yaml => {
            let items: Result<Vec<Value>, Failure> =
                rows.iter().map(|row| session.client.json(row)).collect();
            let items = items?;
            printer.document(&json!({ "items": items, "silent_nodes": silent }))?;
        }
        Output::Name => {
            let names: Vec<_> = rows.iter().map(|row| row.resource.clone() + "\n").collect();
            printer.text(&names.concat())?;
        }
        _ if rows.is_empty() => printer.say(&format!("no {kind} match")),
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {
            let (wide, now) = (printer.output == Output::Wide, now_ms());
            let columns = columns(kind, wide);
            let cells = |row: &v1::FleetRow| -> Vec<String> {
                columns.iter().map(|column| cell(column, row, now)).collect()
            };
            printer.cells(&columns, rows.iter().map(cells).collect())?;
            if rows.iter().any(|row| row.usage.as_ref().is_some_and(|sum| sum.unknown_parts > 0)) {
                printer.say("≥ marks a sum that lacks the figures of some hosts or replicas");
            }
        }
    }
    for node in silent {
        printer.say(&format!(
            "warning: control node {node} did not answer, so the figures of its hosts are missing"
        ));
    }
    Ok(())
}

/// All rows, and the nodes that did not answer for some page.
async fn all_pages(
    client: &Client,
    mut request: v1::ListFleetRequest,
) -> Result<(Vec<v1::FleetRow>, BTreeSet<u64>), Failure> {
    let (mut rows, mut seen, mut silent) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    loop {
        let page = if request.ask_host {
            // A host on a slow link needs longer than one ordinary try.
            client.call_as(CallKind::Read, rpc::fleet::List, request.clone()).await?
        } else {
            client.call(rpc::fleet::List, request.clone()).await?
        };
        let is_empty = page.rows.is_empty();
        silent.extend(page.silent_nodes);
        // A resource that is created meanwhile shifts the later pages.
        rows.extend(page.rows.into_iter().filter(|row| seen.insert(row.resource.clone())));
        request.offset = request.offset.saturating_add(PAGE_SIZE.into());
        if is_empty || request.offset >= page.total {
            return Ok((rows, silent));
        }
    }
}

fn columns(kind: &str, wide: bool) -> Vec<&'static str> {
    let (narrow, more): (&[&'static str], &[&'static str]) = match kind {
        "hosts" => (
            &["NAME", "CPU", "CPU%", "MEMORY", "MEMORY%", "DISK%", "CPU HOUR", "MEASURED"],
            &["MEMORY HOUR", "DISK FREE", "INODES%", "CLUSTER", "STATE"],
        ),
        "clusters" => (
            &["NAME", "CPU", "CPU%", "MEMORY", "MEMORY%", "DISK%", "MEASURED"],
            &["DISK FREE", "INODES%", "STATE"],
        ),
        "jobs" => (
            &["NAME", "HOST", "CPU", "CPU LIMIT", "MEMORY", "MEMORY LIMIT", "MEASURED"],
            &["CPU%", "MEMORY%", "STATE"],
        ),
        _ => (&["NAME", "READY", "CPU", "MEMORY", "MEASURED"], &["CPU%", "MEMORY%", "STATE"]),
    };
    if wide { [narrow, more].concat() } else { narrow.to_vec() }
}

fn cell(column: &str, row: &v1::FleetRow, now: u64) -> String {
    let text = match column {
        "NAME" => Some(row.name.clone()),
        "HOST" => row.host.clone(),
        "CLUSTER" => row.cluster.clone(),
        "STATE" => Some(row.state.clone()),
        "READY" => row.ready.zip(row.total).map(|(ready, total)| format!("{ready}/{total}")),
        _ => row.usage.as_ref().and_then(|figures| figure(column, figures, now)),
    };
    text.unwrap_or_else(|| UNKNOWN.to_owned())
}

fn figure(column: &str, figures: &v1::UsageFigures, now: u64) -> Option<String> {
    let (cpu, cpu_capacity) = (figures.cpu_millicores, figures.cpu_capacity_millicores);
    let (memory, memory_capacity) = (figures.memory_bytes, figures.memory_capacity_bytes);
    let is_partial = figures.unknown_parts > 0;
    let at_least = |text: String| if is_partial { format!("≥{text}") } else { text };
    // The share of a partial sum would be that of its known parts, which may be higher or lower.
    let share = |value: Option<u64>, all: Option<u64>| {
        let all = u128::from(all.filter(|_| !is_partial)?);
        Some(format!("{}%", (u128::from(value?) * 100 + all / 2).checked_div(all)?))
    };
    match column {
        "CPU" => cpu.map(millicores).map(at_least),
        "CPU%" => share(cpu, cpu_capacity),
        "CPU LIMIT" => cpu_capacity.map(millicores),
        "MEMORY" => memory.map(bytes).map(at_least),
        "MEMORY%" => share(memory, memory_capacity),
        "MEMORY LIMIT" => memory_capacity.map(bytes),
        "DISK%" => Some(at_least(format!("{}%", figures.disk?.percent))),
        "DISK FREE" => Some(bytes(figures.disk?.available_kib.saturating_mul(1024))),
        "INODES%" => Some(format!("{}%", figures.disk?.inodes_percent?)),
        "CPU HOUR" => last_hour(&figures.recent_cpu_millicores, cpu_capacity.unwrap_or(0)),
        "MEMORY HOUR" => last_hour(&figures.recent_memory_mib, memory_capacity.unwrap_or(0) >> 20),
        _ => {
            let age = duration(now.saturating_sub(unix_ms(figures.time)?));
            Some(format!("{age} ago{}", if figures.is_stale { " (stale)" } else { "" }))
        }
    }
}

fn last_hour(minutes: &[i32], capacity: u64) -> Option<String> {
    let bar = |some: &[i32]| mean(some.iter().filter_map(|value| u64::try_from(*value).ok()));
    let bars: Vec<_> = minutes.chunks(MINUTES_PER_BAR).map(bar).collect();
    bars.iter().any(Option::is_some).then(|| sparkline(&bars, capacity))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(usage: Option<v1::UsageFigures>) -> String {
        let row = v1::FleetRow { name: "till".into(), usage, ..Default::default() };
        let cells: Vec<_> =
            columns("hosts", false).iter().map(|name| cell(name, &row, 9_000)).collect();
        cells.join("|")
    }

    #[test]
    fn unknown_stale_and_partial_values_do_not_look_exact() {
        assert_eq!(line(None), "till|-|-|-|-|-|-|-");
        let figures = v1::UsageFigures {
            time: Some(Default::default()),
            cpu_millicores: Some(500),
            cpu_capacity_millicores: Some(2_000),
            recent_cpu_millicores: vec![-1, -1, -1, 0, -1, 0, 2_000],
            ..Default::default()
        };
        let stale = v1::UsageFigures { is_stale: true, ..figures.clone() };
        assert_eq!(line(Some(stale)), "till|500m|25%|-|-|-|·▁█|9s ago (stale)");
        let partial = v1::UsageFigures { unknown_parts: 1, ..figures };
        assert!(line(Some(partial)).starts_with("till|≥500m|-|"));
    }
}
