//! Work on the whole folder of an agent, while its main loop does not run.

use futures::future::join_all;
use identity::CertificateBundle;
use storage::Disk;
use storage::disk::real::{RealDisk, RealDiskConfig};

use crate::config::ExecutablesConfig;
use crate::credentials::enrol::{EnrolError, load};
use crate::driver::{Driver, RecoveredJob};
use crate::logs::{last_lines, sinks};
use crate::volumes::layout::detach_all;
use crate::{agent_state::log::AgentStateLog, config::AgentConfig, run::RunError};

/// Reads the agent's state, which a later program may have written, and starts nothing.
///
/// # Errors
/// When this program cannot read it.
pub async fn check_state(config: &AgentConfig) -> Result<(), RunError> {
    let disk = RealDisk::start(&RealDiskConfig::new())?;
    let _lock = storage::Disk::lock(&disk, &config.data.join("lock")).await?;
    crate::tasks::check_journal(&disk, &config.tasks_path()).await?;
    crate::backups::check_journal(&disk, &config.data).await?;
    AgentStateLog::open(disk, &config.agent_state_path(), config.agent_state.clone()).await?;
    Ok(())
}

/// Completes the settings with what the locked folder says. Call this before the host joins.
pub(super) fn open_folder(config: &mut AgentConfig) -> Result<(), RunError> {
    config.contact.open(&config.data);
    ExecutablesConfig::inherit(&config.data, CertificateBundle::exists(&config.identity()))
        .map_err(|source| storage::Fault::Io {
            attempted: "write to",
            path: config.data.clone(),
            source: std::sync::Arc::new(source),
        })?;
    config.executables = config.executables.clone().in_force(&config.data);
    Ok(())
}

/// Replaces the current identity with the one in `identity/next`, if there is one. Nothing else may
/// use the agent's folder meanwhile. An interrupted call can be repeated.
///
/// # Errors
/// When the folder cannot be used, or the jobs of the previous host cannot be listed.
pub(crate) async fn install_next_identity<D: Disk>(
    disk: &D,
    driver: &dyn Driver,
    config: &AgentConfig,
) -> Result<Option<CertificateBundle>, RunError> {
    let (folder, next) = (config.identity(), config.next_identity());
    let Some(bundle) = load(&next).map_err(EnrolError::from)? else { return Ok(None) };
    // A half-replaced identity is unreadable. Then the old one belonged to another cluster.
    let before = CertificateBundle::load(&folder).ok();
    let before = before.filter(|saved| saved.trust().sha256() == bundle.trust().sha256());
    // Control has dropped this host's reports and needs them again. Another control plane also
    // counts revisions from 0 and has other nodes.
    let mut outdated = vec![config.agent_state_path()];
    // Equal names may belong to a tenant that was created again, and the history names jobs.
    outdated.push(config.usage_path());
    if before.is_none() {
        outdated.push(config.servers_path());
    }
    if before.is_none_or(|saved| saved.identity() != bundle.identity()) {
        outdated.extend([config.tasks_path(), last_lines::failures_path(&config.data)]);
        outdated.push(config.data.join(crate::backups::JOURNAL_FILE));
        outdated.push(crate::machine::used_path(&config.data));
        end_jobs(driver).await?;
        let detached = detach_all(&config.data).and_then(|_| sinks::forget(&config.data));
        detached.map_err(|source| storage::Fault::Io {
            attempted: "detach the data of earlier jobs in",
            path: config.data.clone(),
            source: std::sync::Arc::new(source),
        })?;
    }
    for path in outdated {
        match disk.remove(&path).await {
            Err(fault) if !fault.is_not_found() => return Err(fault.into()),
            Ok(()) | Err(_) => {}
        }
    }
    disk.sync_dir(&config.data).await?;
    bundle.save(&folder).map_err(EnrolError::from)?;
    let (aside, _text) = bundle.private_file(&next);
    disk.remove(&aside).await?;
    disk.sync_dir(&next).await?;
    tracing::info!(identity = %bundle.identity(), "rejoined with a new identity");
    Ok(Some(bundle))
}

/// Ends all jobs. Their data is kept as long as that of any job that is gone.
async fn end_jobs(driver: &dyn Driver) -> Result<(), RunError> {
    let jobs = driver.recover().await?;
    join_all(jobs.into_iter().map(|found| end_job(driver, found))).await;
    Ok(())
}

async fn end_job(driver: &dyn Driver, RecoveredJob { job, spec, .. }: RecoveredJob) {
    let ended = match driver.stop(&job, spec.stop_grace_ms).await {
        Ok(_state) => driver.remove(&job).await,
        Err(error) => Err(error),
    };
    if let Err(error) = ended {
        tracing::warn!(%job, %error, "could not stop a job of the previous host");
    }
}
