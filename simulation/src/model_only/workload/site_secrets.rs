//! Secrets that an inherited label chooses for each cluster, and their rotation.

use super::{databases::secret, features::Feature};
use crate::{names::name, rng::Rng};
use model::{Command, DeploymentSpec, State, Timestamp, Value, ValuePart};

pub(super) const FEATURE: Feature =
    Feature { name: "site secrets", found, deployment, request, ..Feature::EMPTY };

const SECRETS: [&str; 2] = ["site-gold", "site-plain"];
const KEY: &str = "url";

fn found() -> Vec<Command> {
    SECRETS.map(|own| secret(own, KEY, 0)).into()
}

fn deployment(rng: &mut Rng, spec: &mut DeploymentSpec) {
    if rng.permille(300) {
        let pattern = "site-${cluster.labels.tier:-plain}".to_owned();
        let value = Value::Joined(vec![ValuePart::SiteSecret { pattern, key: KEY.to_owned() }]);
        spec.overrides.entry(name("web")).or_default().env.insert("URL".to_owned(), value);
    }
}

fn request(rng: &mut Rng, _: &State, _: Timestamp) -> Option<Command> {
    let own = rng.pick(&SECRETS)?;
    Some(secret(own, KEY, rng.below(256) as u8))
}
