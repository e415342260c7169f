//! The claims of charts in a backup: their definitions, and the chart that runs the commands of a dump.

use std::collections::BTreeMap;

use guard::files::read_json;
use model::{BackupCause, VolumeKey};

use super::survey::Notes;
use super::{DiskBackups, key_of, of_volume};
use crate::backups::{BackupError, CaptureRequest, DataOwner, JobProgram, LocalArchive};
use crate::driver::JobId;
use crate::host::naming::job_id;
use crate::volumes::claims::{Claim, job_of};

/// The definitions of claims, by [`Notes::claim_name`].
pub(super) type Definitions = BTreeMap<String, Vec<u8>>;

/// A chart with claims.
pub(super) struct Chart {
    pub(super) job: JobId,
    pub(super) claims: Vec<Claim>,
}

impl Chart {
    /// Whether a restore can empty one of these claims, as it must before it loads a dump.
    pub(super) fn can_empty_any(&self, keys: &[VolumeKey]) -> bool {
        self.claims.iter().any(|claim| claim.folder.is_some() && keys.contains(&claim.key))
    }
}

/// Reads the definitions beside these archives.
pub(super) fn definitions_in(archives: &[LocalArchive]) -> Result<Definitions, BackupError> {
    let mut all = Definitions::new();
    for local in archives.iter().filter(|local| local.archive.is_of_chart()) {
        for (name, text) in read_json::<Notes>(&Notes::beside(&local.path))?.claims {
            let message = format!("the definition of the claim {name} cannot be read");
            let damaged = |_| BackupError::new(BackupCause::Damaged, message);
            all.insert(name, hex::decode(text).map_err(damaged)?);
        }
    }
    Ok(all)
}

impl DiskBackups {
    /// The claims of a deployment, as Kubernetes has listed them last.
    pub(super) fn claims_of(&self, owner: &DataOwner) -> Vec<Claim> {
        let mut all = self.store.known_claims().unwrap_or_default();
        all.retain(|Claim { key, .. }| {
            key_of(owner, &key.to_string()).is_ok_and(|own| own == *key)
        });
        all
    }

    /// Asks Kubernetes, if the capture needs a claim. Other deployments are saved also while it is down.
    pub(super) async fn refresh_claims(&self, request: &CaptureRequest) -> Result<(), BackupError> {
        let claim = request.required.iter().find_map(|name| {
            key_of(&request.owner, name).ok().filter(|key| key.id.claim().is_some())
        });
        let Some(key) = claim else { return Ok(()) };
        self.run(move |backups, _| {
            let answer = backups.store.ask_claims(|claims| claims.look());
            answer.map(drop).map_err(|error| of_volume(&key, error))
        })
        .await
    }

    /// Adds the definitions of the claims among these volumes.
    pub(super) fn add_definitions(
        &self,
        notes: &mut Notes,
        keys: &[&VolumeKey],
    ) -> Result<(), BackupError> {
        for key in keys {
            let Some(name) = Notes::claim_name(key) else { continue };
            let definition = self.store.ask_claims(|claims| claims.definition(key));
            notes
                .claims
                .insert(name, hex::encode(definition.map_err(|error| of_volume(key, error))?));
        }
        Ok(())
    }

    /// The chart that is the program's application. The claims of a chart that has become a container are ignored.
    pub(super) async fn chart_of(
        &self,
        owner: &DataOwner,
        program: &JobProgram,
    ) -> Result<Option<Chart>, BackupError> {
        let mut claims = self.claims_of(owner);
        claims.retain(|claim| {
            let job = job_of(&claim.key);
            job.is_some_and(|job| program.application.iter().all(|name| *name == job.application))
        });
        let job = claims.first().and_then(|claim| job_id(&job_of(&claim.key)?));
        let Some(job) = job else { return Ok(None) };
        Ok((self.count_jobs(owner, program).await? == 0).then_some(Chart { job, claims }))
    }

    /// Whether exactly one job can write the dump. A stopped deployment has its files copied instead.
    pub(super) async fn can_dump(
        &self,
        owner: &DataOwner,
        program: &JobProgram,
    ) -> Result<bool, BackupError> {
        let Some(chart) = self.chart_of(owner, program).await? else {
            return Ok(self.count_jobs(owner, program).await? == 1);
        };
        self.run(move |backups, _| {
            for Claim { key, .. } in &chart.claims {
                let pod = backups.store.ask_claims(|claims| claims.user(key));
                if pod.map_err(|error| of_volume(key, error))?.is_some() {
                    return Ok(true);
                }
            }
            Ok(false)
        })
        .await
    }
}
