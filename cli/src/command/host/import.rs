//! `muster host import`: sends a CSV file of hosts to the control nodes, once for each of its parts.

use crate::{
    command::{Session, apply, wait::WaitFlag},
    failure::Failure,
    manifest_files::read_bytes,
};
use api::v1;
use std::{collections::BTreeSet, path::PathBuf};

/// Flags of `muster host import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host import hosts.csv --dry-run\n  \
    muster host import hosts.csv\n\
    \n\
    A row of headings names the columns: name, and any of serial, uuid, mac, site, region,\n\
    time zone, zone, cluster and label.KEY. Empty cells change nothing. A text such as\n\
    `Store 4` becomes the name store-4, and a warning shows each such change.")]
pub struct Arguments {
    /// CSV file, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { file, wait } = arguments;
    let request = v1::ApplyManifestsRequest {
        data: read_bytes(file)?.into(),
        sheet: file.display().to_string(),
        tenant: session.client.tenant().await?,
        ..Default::default()
    };
    let (mut all, mut seen) = (v1::ApplyResponse::default(), BTreeSet::new());
    for sheet_part in 0.. {
        let part = v1::ApplyManifestsRequest { sheet_part, ..request.clone() };
        let mut response = apply::send_manifests(session, part).await?;
        // Parts repeat the places that they share, and only a cluster gets more from each.
        response.outcomes.retain(|outcome| {
            seen.insert(outcome.resource.clone())
                || outcome.changed && outcome.resource.split('/').nth(2) == Some("clusters")
        });
        if session.printer.is_structured() {
            session.warn(&response.warnings);
        } else {
            apply::print(session, &response)?;
        }
        response.outcomes.splice(..0, all.outcomes);
        response.warnings.splice(..0, all.warnings);
        if let Some((own, earlier)) = response.affected.as_mut().zip(all.affected) {
            own.deployments.extend(earlier.deployments);
            own.deployments.sort_unstable();
            own.deployments.dedup();
        }
        all = response;
        if sheet_part + 1 >= all.sheet_parts {
            break;
        }
    }
    if session.printer.is_structured() {
        session.printer.document(&session.client.json(&all)?)?;
    }
    wait.for_change(session, &all).await
}
