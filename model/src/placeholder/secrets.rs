//! Secrets whose names have placeholders, such as `shop-${cluster.name}`, so that each cluster has its own.
//!
//! The name is filled with the other placeholders, when an order is read. A changed value begins a rollout like that of any
//! secret, but no job counts a restart for it: an order has a mark of its values, so only the clusters with that secret change.

use super::{LabelSources, Placeholder};
use crate::{
    Deployment, JobKey, Name, Revision, State, Value, ValuePart, Workload, interpolate,
    retry::stable_hash,
};
use std::collections::{BTreeMap, BTreeSet};

/// The key in [`DeploymentSpec::restarts_of`](crate::DeploymentSpec::restarts_of) that counts these rollouts.
pub(crate) const ROTATIONS: &str = "*/*";
/// The variable with the mark. Agents do not pass it on.
const MARK: &str = "MUSTER_SITE_SECRETS";
/// No secret has these keys, so a host reports them as missing.
const NO_KEY: &str = "(its name lacks a label)";
const OLD_AGENT: &str = "(joined values need a newer agent)";
const PATTERN_MAX_BYTES: usize = 300;

/// The name of a secret with its placeholders, and a key.
pub(super) type SiteSecret<'a> = (&'a str, &'a str);

/// A secret that a cluster lacks, or that lacks values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingSecret {
    /// Its name with the placeholders.
    pub pattern: String,
    /// Its name on the cluster, which a label may have made invalid.
    pub name: String,
}

pub(super) fn site_secrets<'a>(
    env: impl IntoIterator<Item = &'a Value>,
) -> impl Iterator<Item = SiteSecret<'a>> {
    env.into_iter().flat_map(Value::parts).filter_map(|part| match part {
        ValuePart::SiteSecret { pattern, key } => Some((pattern.as_str(), key.as_str())),
        ValuePart::Text(_) | ValuePart::Secret { .. } => None,
    })
}

/// Whether a text has placeholders of a cluster, and is a name once they are filled.
pub fn is_name_pattern(text: &str) -> bool {
    let is_known = |name: &str| {
        name == "cluster.name"
            || Placeholder::parse(name)
                .is_some_and(|own| !own.is_of_host && crate::is_label_key(own.key))
    };
    let filled = interpolate(text, |name| is_known(name).then_some("x"));
    text.len() <= PATTERN_MAX_BYTES && filled != text && Name::new(&filled).is_ok()
}

impl<'a> LabelSources<'a> {
    /// The name of a secret under a workload revision. A missing label stays in it, and any label can make it invalid.
    fn secret_name(self, revision: Revision, pattern: &'a str) -> String {
        interpolate(pattern, |name| match name {
            "cluster.name" => Some(self.cluster?.meta.name.as_str()),
            _ => {
                self.value_at(revision, Placeholder::all_in(pattern).find(|own| own.name == name)?)
            }
        })
    }

    fn secret(self, revision: Revision, pattern: &'a str) -> Option<Name> {
        Name::new(&self.secret_name(revision, pattern)).ok()
    }

    /// The first secret whose values a workload lacks here, with their keys.
    pub(super) fn missing_secret(
        self,
        (state, tenant): (&State, &Name),
        workload: &'a Workload,
    ) -> Option<(MissingSecret, BTreeSet<&'a str>)> {
        let revision = workload.spec_revision;
        let mut all = site_secrets(workload.env.values()).filter(|&(pattern, key)| {
            let found = self.secret(revision, pattern).and_then(|name| state.secret(tenant, &name));
            found.is_none_or(|secret| !secret.values.contains_key(key))
        });
        let (pattern, first) = all.next()?;
        let keys = all.filter(|own| own.0 == pattern).map(|(_, key)| key).chain([first]);
        let name = self.secret_name(revision, pattern);
        Some((MissingSecret { pattern: pattern.to_owned(), name }, keys.collect()))
    }

    /// Gives a workload the names of its secrets here, and their mark. A value of one part becomes a plain one, which agents of
    /// all releases know.
    pub(crate) fn name_secrets(self, state: &State, job: &JobKey, workload: &mut Workload) {
        let revision = workload.spec_revision;
        let mark = state.mark_of_secrets(&job.tenant, (workload, revision), self);
        workload
            .env
            .extend(mark.map(|mark| (MARK.to_owned(), Value::Literal(format!("{mark:x}")))));
        for value in workload.env.values_mut() {
            let Value::Joined(parts) = value else { continue };
            for part in parts.iter_mut() {
                let ValuePart::SiteSecret { pattern, key } = &*part else { continue };
                *part = match self.secret(revision, pattern) {
                    Some(name) => ValuePart::Secret { name, key: key.clone() },
                    None => ValuePart::Secret { name: job.cluster.clone(), key: NO_KEY.to_owned() },
                };
            }
            if let Some(text) = parts.iter().map(ValuePart::text).collect::<Option<String>>() {
                *value = Value::Literal(text);
            } else if let [ValuePart::Secret { name, key }] = &parts[..] {
                let (file, path) = Default::default();
                *value = Value::SecretRef { name: name.clone(), key: key.clone(), file, path };
            } else if self.host.is_some_and(|host| state.serves_agent_before(host, 16)) {
                // It has returned to an earlier release, and has to be able to read its other orders.
                let ((file, path), key) = (Default::default(), OLD_AGENT.to_owned());
                *value = Value::SecretRef { name: job.cluster.clone(), key, file, path };
            }
        }
    }
}

impl State {
    /// Differs if the site's secrets give a workload other values under a workload revision. `None` if it has none.
    pub(super) fn mark_of_secrets(
        &self,
        tenant: &Name,
        (workload, revision): (&Workload, Revision),
        sources: LabelSources<'_>,
    ) -> Option<u64> {
        let digests = site_secrets(workload.env.values()).filter_map(|(pattern, key)| {
            let name = sources.secret(revision, pattern)?;
            Some(self.secret_value(tenant, (&name, key), revision)?.digest.to_string())
        });
        let digests: Vec<String> = digests.collect();
        (!digests.is_empty()).then(|| stable_hash(digests.iter().map(String::as_str)))
    }

    /// The secrets and keys that such names give a deployment at a workload revision, each with its cluster.
    ///
    /// `only` leaves out other secrets, and `on` other clusters. With either, the cost does not grow with the fleet, unless a
    /// label may stand in the name of `only`.
    pub fn site_secrets_at(
        &self,
        (tenant, row): (&Name, &Deployment),
        revision: Revision,
        (only, on): (Option<&Name>, Option<&Name>),
    ) -> Vec<(Name, (Name, String))> {
        let mut all: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (pattern, key) in site_secrets(self.variables_at(tenant, row, revision)) {
            all.entry(pattern).or_default().insert(key);
        }
        let mut found = Vec::new();
        for (pattern, keys) in all {
            let (Some(start), Some(end)) = (pattern.find("${"), pattern.rfind('}')) else {
                continue;
            };
            let mut on = on.cloned();
            if let Some(name) = only {
                let rest = name.as_str().strip_prefix(&pattern[..start]);
                let Some(inner) = rest.and_then(|rest| rest.strip_suffix(&pattern[end + 1..]))
                else {
                    continue;
                };
                if pattern.get(start..=end) == Some("${cluster.name}") {
                    let Ok(cluster) = Name::new(inner) else { continue };
                    on.get_or_insert(cluster);
                }
            }
            let mut add = |cluster: &Name, part: &crate::DeploymentCluster| {
                let (here, kept) = (self.cluster(tenant, cluster), Some(&part.kept_labels.0));
                let name =
                    LabelSources { cluster: here, host: None, kept }.secret(revision, pattern);
                if let Some(name) = name.filter(|name| only.is_none_or(|only| only == name)) {
                    found.extend(
                        keys.iter().map(|key| (cluster.clone(), (name.clone(), (*key).to_owned()))),
                    );
                }
            };
            if let Some(cluster) = on {
                let at = (tenant.clone(), row.meta.name.clone(), cluster);
                self.deployment_clusters.get(&at).into_iter().for_each(|part| add(&at.2, part));
            } else {
                let parts = self.deployment_clusters_of(tenant, &row.meta.name);
                parts.for_each(|(at, part)| add(&at.2, part));
            }
        }
        found
    }

    /// Whether such a name gives a deployment this value of a secret at a workload revision.
    pub(crate) fn has_site_secret(
        &self,
        of: (&Name, &Deployment),
        revision: Revision,
        value: &(Name, String),
    ) -> bool {
        let all = self.site_secrets_at(of, revision, (Some(&value.0), None));
        all.iter().any(|(_, own)| own == value)
    }

    /// The note for a cluster on which the newest spec has the working value of its secret in the place of a failed one.
    pub(super) fn failed_secret_note(
        &self,
        (tenant, row): (&Name, &Deployment),
        cluster: &Name,
    ) -> Option<super::LabelNote> {
        row.spec.restarts_of.get(ROTATIONS)?;
        let all = self.site_secrets_at((tenant, row), row.workload_revision, (None, Some(cluster)));
        let (_, (name, key)) = all.iter().find(|(_, (name, key))| {
            let mut previous = self.previous_values(tenant, name).iter();
            previous.any(|old| old.key == *key && row.workload_revision < old.until)
        })?;
        let text = format!(
            "the value {key} of secret {name} failed and is not in use on cluster {cluster}: set another one"
        );
        Some(super::LabelNote { is_kept: true, text, is_of_secret: true.into() })
    }

    /// The deployments and clusters on which such a name means this secret.
    pub fn sites_with_secret(&self, tenant: &Name, secret: &Name) -> BTreeSet<(Name, Name)> {
        let mut all = BTreeSet::new();
        for row in self.deployments_of(tenant) {
            for (revision, ..) in row.specs() {
                let found = self.site_secrets_at((tenant, row), revision, (Some(secret), None));
                all.extend(found.into_iter().map(|(cluster, _)| (row.meta.name.clone(), cluster)));
            }
        }
        all
    }
}
