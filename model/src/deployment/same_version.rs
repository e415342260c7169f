//! Tells an update from a restart, a changed secret or another number of replicas. Those continue its probation.

use super::workload::applications;
use crate::{DeploymentSpec, Name, State, Value, ValuePart, Workload};

impl Value {
    /// The value without the keys of its secrets, which change with the passwords of Compose projects and databases.
    #[must_use]
    pub fn without_keys(&self) -> Self {
        let mut value = self.clone();
        match &mut value {
            Self::SecretRef { key, .. } => key.clear(),
            Self::Joined(parts) => {
                for part in parts {
                    if let ValuePart::Secret { key, .. } = part {
                        key.clear();
                    }
                }
            }
            Self::Literal(_) | Self::DatabaseRef { .. } => {}
        }
        value
    }
}

impl Workload {
    /// Whether another one differs at most in restarts, passwords and the number of replicas.
    pub fn is_same_program(&self, other: &Self) -> bool {
        let plain = |workload: &Self| {
            let env = workload.env.iter().filter(|(name, _)| !name.starts_with("MUSTER_RESTART"));
            let env = env.map(|(name, value)| (name.clone(), value.without_keys())).collect();
            Self { env, num_partitions: 0, ..workload.clone() }
        };
        plain(self).runs_like(&plain(other))
    }
}

impl State {
    /// Whether two specs have the same programs, or the same one for `only` that application.
    pub(crate) fn has_same_programs(
        &self,
        tenant: &Name,
        specs: [&DeploymentSpec; 2],
        only: Option<&Name>,
    ) -> bool {
        let [one, other] = specs;
        if one.runs_like(other) {
            return true;
        }
        let [own, theirs] = specs.map(|spec| {
            let mut all = applications(self, tenant, spec);
            all.retain(|(name, _)| only.is_none_or(|only| only == name));
            all
        });
        one.on_clusters == other.on_clusters
            && !own.is_empty()
            && own.len() == theirs.len()
            && own.iter().zip(&theirs).all(|(a, b)| a.0 == b.0 && a.1.is_same_program(&b.1))
    }
}
