//! The claims that this host has had, so that it notices one that was deleted or created anew behind its back.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use guard::files::write_json;
use model::{ClaimFacts, ClaimObstacle, JobKey, Name, VolumeKey};

use super::Claim;
use crate::host_files::load_intact;
use crate::volumes::register::Scan;
use crate::volumes::{VolumeStore, layout};

/// The uid of each claim, by its name. It is `None` if nothing would miss the claim's data.
type Uids = BTreeMap<String, Option<String>>;

pub(in crate::volumes) fn path(root: &Path) -> PathBuf {
    root.join("claims.json")
}

impl Claim {
    fn needed_uid(&self) -> Option<String> {
        let is_dispensable =
            matches!(self.facts.obstacle, Some(ClaimObstacle::Unbound | ClaimObstacle::OfOperator));
        (!self.facts.is_unused && !is_dispensable).then(|| self.uid.clone())
    }
}

impl VolumeStore {
    fn all_uids(&self) -> io::Result<BTreeMap<Name, Uids>> {
        Ok(load_intact(&path(&self.root))?.unwrap_or_default())
    }

    fn change_uids(&self, tenant: &Name, change: impl FnOnce(&mut Uids)) -> io::Result<()> {
        let _alone = storage::lock(&self.registering);
        let mut all = self.all_uids()?;
        let uids = all.entry(tenant.clone()).or_default();
        let before = uids.clone();
        change(uids);
        if *uids == before { Ok(()) } else { write_json(&path(&self.root), &all) }
    }

    /// Accepts this claim in place of an earlier one of its name.
    pub(super) fn register_claim(&self, claim: &Claim) -> io::Result<()> {
        self.change_uids(&claim.key.tenant, |uids| {
            uids.insert(claim.key.to_string(), claim.needed_uid());
        })
    }

    pub(super) fn unregister_claim(&self, key: &VolumeKey) -> io::Result<()> {
        self.change_uids(&key.tenant, |uids| drop(uids.remove(&key.to_string())))
    }

    pub(in crate::volumes) fn registered_claims(
        &self,
        tenant: &Name,
    ) -> io::Result<Vec<VolumeKey>> {
        let names = self.all_uids()?.remove(tenant).unwrap_or_default().into_keys();
        Ok(names.filter_map(|name| VolumeKey::parse(tenant, &name, tenant)).collect())
    }

    /// Whether the claim that had the data is not among those that exist.
    fn lacks(&self, key: &VolumeKey, uids: &Uids, existing: &[Claim]) -> bool {
        let Some(Some(uid)) = uids.get(&key.to_string()) else { return false };
        match existing.iter().find(|claim| claim.key == *key) {
            Some(claim) => claim.uid != *uid,
            None => self.claims.get().is_some_and(|claims| !claims.released().contains(key)),
        }
    }

    pub(super) fn is_claim_missing(&self, key: &VolumeKey, existing: &[Claim]) -> io::Result<bool> {
        let uids = self.all_uids()?.remove(&key.tenant).unwrap_or_default();
        Ok(self.lacks(key, &uids, existing))
    }

    /// A claim of this job that has vanished. It asks Kubernetes, because an installation would create that claim anew.
    pub(crate) fn missing_claim(&self, job: &JobKey) -> io::Result<Option<VolumeKey>> {
        let mut keys = self.registered_claims(&job.tenant)?;
        keys.retain(|key| super::job_of(key).as_ref() == Some(job));
        let Some(claims) = self.claims.get().filter(|_| !keys.is_empty()) else { return Ok(None) };
        let (existing, uids) = (claims.look()?, self.all_uids()?.remove(&job.tenant));
        let uids = uids.unwrap_or_default();
        Ok(keys.into_iter().find(|key| self.lacks(key, &uids, &existing)))
    }

    fn lost_among(&self, tenant: &Name, uids: &Uids, existing: &[Claim]) -> Vec<VolumeKey> {
        let keys = uids.keys().filter_map(|name| VolumeKey::parse(tenant, name, tenant));
        keys.filter(|key| self.lacks(key, uids, existing)).collect()
    }

    /// The claims that have vanished, until a restore or the acceptance of their loss.
    pub(crate) fn lost_claims(&self, tenant: &Name) -> io::Result<Vec<VolumeKey>> {
        let uids = self.all_uids()?.remove(tenant).unwrap_or_default();
        Ok(self.lost_among(tenant, &uids, &super::last_answer(self.claims()?)?))
    }

    pub(in crate::volumes) fn give_up_claim(&self, key: &VolumeKey) -> io::Result<()> {
        match self.known_claims() {
            Some(existing) if self.is_claim_missing(key, &existing)? => self.unregister_claim(key),
            _ => Ok(()),
        }
    }

    /// Registers and returns the claims that stand in for no lost one.
    fn note_present(
        &self,
        tenant: &Name,
        uids: &mut Uids,
        existing: &[Claim],
    ) -> BTreeMap<String, ClaimFacts> {
        let mut present = BTreeMap::new();
        for claim in existing.iter().filter(|claim| claim.key.tenant == *tenant) {
            if !self.lacks(&claim.key, uids, existing) {
                uids.insert(claim.key.to_string(), claim.needed_uid());
                present.insert(claim.key.to_string(), claim.facts);
            }
        }
        present
    }

    /// Registers new claims, and returns the lost ones; `None` while Kubernetes does not answer. Unlike a scan it
    /// forgets nothing that control has yet to learn.
    pub(crate) fn check_claims(&self, tenant: &Name) -> io::Result<Option<Vec<VolumeKey>>> {
        let mut lost = None;
        self.change_uids(tenant, |uids| {
            let Some(existing) = self.known_claims() else { return };
            let present = self.note_present(tenant, uids, &existing);
            let lost = lost.insert(self.lost_among(tenant, uids, &existing));
            // The successor of a released claim, as after a scale-down, must not count as a loss.
            for (name, uid) in uids.iter_mut().filter(|(name, _)| !present.contains_key(*name)) {
                uid.take_if(|_| lost.iter().all(|key| key.to_string() != *name));
            }
        })?;
        Ok(lost)
    }

    /// Adds the claims to a scan, as Kubernetes has listed them last.
    pub(in crate::volumes) fn scan_claims(&self, tenant: &Name, scan: &mut Scan) -> io::Result<()> {
        let Some(claims) = self.claims.get() else { return Ok(()) };
        self.change_uids(tenant, |uids| {
            let Some(existing) = claims.known() else { return };
            let present = self.note_present(tenant, uids, &existing);
            let absent = uids.keys().filter(|name| !present.contains_key(*name));
            for name in Vec::from_iter(absent.cloned()) {
                let Some(key) = VolumeKey::parse(tenant, &name, tenant) else { continue };
                // A deletion may be in progress.
                let lock = self.start_lock(&layout::cluster_of(&self.root, &key));
                let Ok(_no_starts) = lock.try_write() else { continue };
                if self.lacks(&key, uids, &existing) {
                    scan.missing.push(name);
                } else {
                    uids.remove(&name);
                    scan.released.insert(name);
                }
            }
            let released = claims.released().into_iter().map(|key| key.to_string());
            let is_gone = |name: &String| !present.contains_key(name) && !uids.contains_key(name);
            scan.released.extend(released.filter(is_gone));
            scan.claims = Some(present);
            scan.lost_claims = self.lost_among(tenant, uids, &existing);
        })
    }
}
