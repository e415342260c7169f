//! Regions and sites, whose labels hosts and clusters inherit, and deployments that select clusters by them.

use super::features::{Feature, TENANT, apply_object, some_host};
use crate::{
    names::{draft, name},
    rng::Rng,
};
use model::{
    ClusterOverride, Command, DeploymentSpec, Labels, ObjectSpec, Override, PRODUCTION, Region,
    Site, State, Targets, Timestamp, Value,
};

pub(super) const FEATURE: Feature =
    Feature { name: "regions", found, deployment, request, ..Feature::EMPTY };

const REGIONS: [&str; 2] = ["coast", "inland"];
/// Hosts are registered at the first one.
const SITES: [&str; 2] = ["site", "annex"];

fn gold() -> Labels {
    [("tier".to_owned(), "gold".to_owned())].into_iter().collect()
}

fn region(region: &str, labels: Labels) -> Command {
    let mut draft = draft(region);
    draft.labels = labels;
    let spec = Box::new(ObjectSpec::Region(Region { parent: Some(name("world")) }));
    Command::ApplyObject { tenant: name(TENANT), draft, spec }
}

fn site(site: &str, region: &str) -> Command {
    apply_object(site, ObjectSpec::Site(Site { region: Some(name(region)), ..Site::default() }))
}

fn found() -> Vec<Command> {
    vec![
        apply_object("world", ObjectSpec::Region(Region::default())),
        region(REGIONS[0], gold()),
        region(REGIONS[1], Labels::new()),
        site(SITES[0], REGIONS[0]),
        site(SITES[1], REGIONS[1]),
    ]
}

fn deployment(rng: &mut Rng, spec: &mut DeploymentSpec) {
    if rng.permille(200) {
        spec.targets = Targets::Selector(gold());
    }
    if rng.permille(400) {
        let env = [("TIER".to_owned(), Value::Literal("gold".to_owned()))].into();
        let overrides = [(name("web"), Override { env, ..Override::default() })].into();
        let (clusters, profile, parameters) =
            (Targets::Selector(gold()), None.into(), Default::default());
        spec.on_clusters.push(ClusterOverride { clusters, overrides, profile, parameters });
    }
}

/// Changes the labels of a region, moves a site to a region, or moves a host to a site.
fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (some_region, some_site) = (REGIONS[rng.index(2)], SITES[rng.index(2)]);
    Some(match rng.below(4) {
        0 | 1 => {
            let mut labels = if rng.permille(700) { gold() } else { Labels::new() };
            if rng.permille(250) {
                labels.insert("environment".to_owned(), PRODUCTION.to_owned());
            }
            region(some_region, labels)
        }
        2 => site(some_site, some_region),
        _ => {
            let host = some_host(rng, state)?;
            let mut draft = draft(host.meta.name.as_str());
            draft.labels.clone_from(&host.meta.labels);
            let (site, zone) = (Some(name(some_site)), host.zone.clone());
            Command::ApplyHost { tenant: name(TENANT), draft, site, zone }
        }
    })
}
