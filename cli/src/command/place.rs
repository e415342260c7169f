//! `muster region` and `muster site`.

use crate::{
    command::{
        Session,
        cluster::{LabelArguments, change_labels},
        patch::Patch,
        wait::WaitFlag,
    },
    failure::Failure,
    parse,
    resource_kind::ResourceKind,
};
use api::{rpc, v1};
use std::collections::BTreeMap;

const REGION: ResourceKind = ResourceKind::Simple("region");
const SITE: ResourceKind = ResourceKind::Simple("site");

/// Verbs of `muster region`.
#[derive(Debug, clap::Subcommand)]
pub enum RegionVerb {
    /// Create a region, or update the given fields
    #[command(after_help = "Examples:\n  \
        muster region create north --parent europe --label ring=early")]
    Create {
        #[command(flatten)]
        common: LocationFlags,
        /// Parent region
        #[arg(long, value_name = "REGION")]
        parent: Option<String>,
    },
    /// Set labels of a region, and remove those written as KEY-
    #[command(after_help = "Examples:\n  \
        muster region label north ring=late")]
    Label(LabelArguments),
    /// Show all regions and sites, with the health of their hosts and clusters
    #[command(after_help = "Examples:\n  \
        muster region tree")]
    Tree,
}

/// Verbs of `muster site`.
#[derive(Debug, clap::Subcommand)]
pub enum SiteVerb {
    /// Create a site, or update the given fields
    #[command(after_help = "Examples:\n  \
        muster site create store-4 --region north --time-zone Europe/Berlin\n  \
        muster site create ferry --download-rate 500kbit\n\
        \n\
        Proxies are set by a manifest of the kind Site.")]
    Create {
        #[command(flatten)]
        common: LocationFlags,
        /// Region of the site
        #[arg(long)]
        region: Option<String>,
        /// Time zone of its maintenance windows, and of tasks with `timeZone: site` [default: UTC]
        #[arg(long, value_name = "ZONE")]
        time_zone: Option<String>,
        /// Postal address
        #[arg(long, value_name = "TEXT")]
        address: Option<String>,
        /// Latitude and longitude in degrees
        #[arg(long, value_name = "LAT,LON", allow_hyphen_values = true)]
        coordinates: Option<String>,
        /// Most that its hosts together download per second, such as 500kbit, 2Mbit or 1MB [default: no limit]
        #[arg(long, value_name = "RATE")]
        download_rate: Option<String>,
    },
    /// Set labels of a site, and remove those written as KEY-
    #[command(after_help = "Examples:\n  \
        muster site label store-4 size=large")]
    Label(LabelArguments),
}

/// The flags that regions and sites share.
#[derive(Debug, clap::Args)]
pub struct LocationFlags {
    /// Name of the region or site
    name: String,
    /// Label that its regions, sites and hosts inherit; repeat for more
    #[arg(long = "label", value_name = "K=V", value_parser = parse::pair)]
    labels: Vec<(String, String)>,
    /// Remove a field, or label.KEY; repeat for more
    #[arg(long, value_name = "FIELD")]
    unset: Vec<String>,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn region(session: &Session, verb: RegionVerb) -> Result<(), Failure> {
    match verb {
        RegionVerb::Create { common, parent } => {
            let patch =
                Patch::new(REGION, &common.name).set("parent", parent).labels(&common.labels);
            patch
                .unset(&common.unset, &["parent"])?
                .wait(common.wait)
                .create_or_update(session)
                .await
        }
        RegionVerb::Label(arguments) => change_labels(session, REGION, &arguments).await,
        RegionVerb::Tree => tree(session).await,
    }
}

pub(super) async fn site(session: &Session, verb: SiteVerb) -> Result<(), Failure> {
    match verb {
        SiteVerb::Create { common, region, time_zone, address, coordinates, download_rate } => {
            let patch = Patch::new(SITE, &common.name)
                .set("region", region)
                .set("timeZone", time_zone)
                .set("downloadRate", download_rate)
                .set("address", address);
            let patch = patch.set("coordinates", coordinates).labels(&common.labels);
            patch
                .wait(common.wait)
                .unset(
                    &common.unset,
                    &["region", "timeZone", "address", "coordinates", "downloadRate"],
                )?
                .create_or_update(session)
                .await
        }
        SiteVerb::Label(arguments) => change_labels(session, SITE, &arguments).await,
    }
}

async fn tree(session: &Session) -> Result<(), Failure> {
    let request = v1::PlaceTreeRequest { tenant: session.client.tenant().await? };
    let tree = session.client.call(rpc::infrastructure::GetTree, request).await?;
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&tree)?);
    }
    let counts = |all: &BTreeMap<String, u32>| {
        all.iter().map(|(health, count)| format!("{count} {health}")).collect::<Vec<_>>().join(", ")
    };
    let rows = tree.places.iter().map(|place| {
        let labels: Vec<_> =
            place.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let name = format!("{}{}/{}", "· ".repeat(place.depth as usize), place.kind, place.name);
        vec![name, counts(&place.hosts), counts(&place.clusters), labels.join(",")]
    });
    session.printer.cells(&["PLACE", "HOSTS", "CLUSTERS", "LABELS"], rows.collect())
}
