//! Decides whose volume a claim is. The answer is an annotation, so it outlives the release and the agent's folder.

use std::collections::{BTreeMap, BTreeSet};

use model::{JobKey, Name, VolumeId, VolumeKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::super::release::HelmRelease;
use super::super::workloads::{identity, number, text};
use super::super::{manifest, pods};
use super::{is_claim_of, labelled_release, ordinal};
use crate::driver::JobId;

/// The annotation with the [`Owners`] of a claim.
pub(super) const OWNERS: &str = "muster/volumes";

/// The volumes that a claim is, each by its [`entry`]. Releases can share a claim.
pub(super) type Owners = BTreeMap<String, Role>;

/// The maker of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Own,
    Foreign,
    Operator,
}

/// The fate of a job's release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Present,
    /// Only now are its workloads known to be complete.
    JustInstalled,
    Uninstalled {
        delete_claims: bool,
    },
    GivenBack,
}

/// A job of this agent.
pub(super) struct Chart {
    pub(super) job: JobId,
    pub(super) key: JobKey,
    pub(super) release: HelmRelease,
    pub(super) stage: Stage,
    /// The claims in its manifest; `None` before its installation, and after one by an earlier release.
    pub(super) named: Option<BTreeSet<String>>,
    /// The pods of its custom resources.
    pub(super) operated: Vec<Value>,
}

/// The names of the claims in a manifest.
pub(in crate::drivers::helm) fn named_in(installed: &str) -> BTreeSet<String> {
    let claims = manifest::of_kinds(installed, &["PersistentVolumeClaim"]);
    claims.iter().map(|claim| identity(claim).2.to_owned()).collect()
}

pub(super) fn entry(key: &VolumeKey) -> String {
    format!("{}/{key}", key.tenant)
}

/// The volume of an entry, unless that is of another tenant or was copied from another claim.
pub(super) fn key_of(entry: &str, tenant: &Name, claim: &Value) -> Option<VolumeKey> {
    let (_, namespace, name) = identity(claim);
    let key = VolumeKey::parse(tenant, entry.strip_prefix(&format!("{tenant}/"))?, tenant)?;
    (key.id.claim() == Some((namespace, name))).then_some(key)
}

pub(super) fn volume_of(job: &JobKey, claim: &Value) -> VolumeKey {
    let (_, namespace, name) = identity(claim);
    VolumeKey::of(job, VolumeId::of_claim(job, namespace, name), &job.tenant)
}

pub(super) fn stated(claim: &Value) -> Owners {
    let annotation = claim["metadata"]["annotations"][OWNERS].as_str().unwrap_or_default();
    serde_json::from_str(annotation).unwrap_or_default()
}

pub(super) fn is_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// The volumes of a pod or of a workload's template that are claims. Ephemeral ones are not.
pub(super) fn mounted(object: &Value) -> impl Iterator<Item = &Value> {
    let places = ["/spec/jobTemplate/spec/template/spec", "/spec/template/spec", "/spec"];
    let volumes = places.into_iter().find_map(|at| object.pointer(at)?["volumes"].as_array());
    volumes.into_iter().flatten().filter(|volume| volume["persistentVolumeClaim"].is_object())
}

pub(super) fn mounts(object: &Value, (namespace, name): (&str, &str)) -> bool {
    identity(object).1 == namespace
        && mounted(object).any(|volume| volume["persistentVolumeClaim"]["claimName"] == name)
}

/// Whether the pods of a workload mount a claim, or will when it is started again.
pub(super) fn needs(workload: &Value, claim: &Value) -> bool {
    let (_, namespace, name) = identity(claim);
    let first = number(workload, "/spec/ordinals/start");
    let replicas = first..first + pods::replicas(workload);
    mounts(workload, (namespace, name))
        || ordinal(workload, claim).is_some_and(|ordinal| replicas.contains(&ordinal))
}

impl Chart {
    fn is_present(&self) -> bool {
        matches!(self.stage, Stage::Present | Stage::JustInstalled)
    }

    fn role(&self, claim: &Value, objects: &[Value]) -> Option<Role> {
        let workloads = || objects.iter().filter(|object| self.release.has(object));
        let (_, namespace, name) = identity(claim);
        if text(claim, "/metadata/annotations/helm.sh~1hook").contains("upgrade") {
            // Each upgrade replaces it by an empty one.
            None
        } else if self.release.has(claim)
            || labelled_release(claim).as_ref() == Some(&self.release)
            || workloads().any(|set| is_claim_of(set, claim))
        {
            Some(Role::Own)
        } else if self.operated.iter().any(|pod| mounts(pod, (namespace, name))) {
            Some(Role::Operator)
        } else {
            workloads().any(|workload| needs(workload, claim)).then_some(Role::Foreign)
        }
    }

    /// Whether a claim that has vanished was that of a replica which a running stateful set no longer has.
    pub(super) fn has_shed(&self, key: &VolumeKey, objects: &[Value]) -> bool {
        let (namespace, name) = key.id.claim().unwrap_or_default();
        let claim = json!({ "metadata": { "namespace": namespace, "name": name } });
        let mut sets = objects.iter().filter(|object| self.release.has(object));
        sets.any(|set| ordinal(set, &claim).is_some() && pods::replicas(set) > 0)
            && self.is_without(&claim, objects)
    }

    /// Whether the installed release neither names nor mounts a claim.
    pub(super) fn is_without(&self, claim: &Value, objects: &[Value]) -> bool {
        let (_, namespace, name) = identity(claim);
        let mut workloads = objects.iter().filter(|object| self.release.has(object));
        self.is_present()
            && self.named.as_ref().is_some_and(|named| !named.contains(name))
            && !workloads.any(|workload| needs(workload, claim))
            && !self.operated.iter().any(|pod| mounts(pod, (namespace, name)))
    }
}

/// The owners that a claim should have, given the workloads and pods of its namespace.
pub(super) fn decide(claim: &Value, charts: &[Chart], objects: &[Value]) -> Owners {
    let mut owners = stated(claim);
    let entry_of = |chart: &Chart| entry(&volume_of(&chart.key, claim));
    for chart in charts {
        let (before, now) = (owners.remove(&entry_of(chart)), chart.role(claim, objects));
        let role = match chart.stage {
            Stage::GivenBack => None,
            Stage::Uninstalled { delete_claims: true } if is_deleted(claim) => None,
            _ if before == Some(Role::Own) => before,
            Stage::Uninstalled { .. } => now.filter(|role| *role == Role::Own && owners.is_empty()),
            Stage::JustInstalled if before == Some(Role::Foreign) => now,
            Stage::JustInstalled | Stage::Present => now.or(before),
        };
        owners.extend(role.map(|role| (entry_of(chart), role)));
    }
    // A release that uses the claim of a former one inherits it, so that its data still goes with its tenant.
    let present = || charts.iter().filter(|chart| chart.is_present());
    let heir = present().find_map(|chart| Some((chart, chart.role(claim, objects)?)));
    if let Some((heir, as_role)) = heir {
        let count = owners.len();
        owners.retain(|name, role| {
            let is_near = as_role == Role::Own || key_of(name, &heir.key.tenant, claim).is_some();
            *role != Role::Own || !is_near || present().any(|chart| entry_of(chart) == *name)
        });
        if owners.len() < count {
            owners.insert(entry_of(heir), Role::Own);
        }
    }
    owners
}
