//! The clusters on which a deployment is stopped.

use crate::{Added, Name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The stopped clusters of a deployment. Without `later` it is stored like a plain set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StoppedOn {
    /// The clusters.
    pub clusters: BTreeSet<Name>,
    /// Whether a cluster that joins the deployment's selector is added to them.
    pub later: Added<1646, bool>,
}

impl StoppedOn {
    /// The key that stands for `later` among the names of the API.
    pub const LATER: &str = "*";
}

impl std::ops::Deref for StoppedOn {
    type Target = BTreeSet<Name>;

    fn deref(&self) -> &Self::Target {
        &self.clusters
    }
}
