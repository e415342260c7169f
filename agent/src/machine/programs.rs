//! The programs of upgrades, in `programs/` of the agent's folder, and the change from one to the next.
//!
//! At its start the installed program becomes the one that `programs/current.json` names.

use super::{
    commands,
    installed::{self, INSTALLED_PROGRAM, OWN},
    journal::{self, OperationJournal, OperationResult},
    probation,
};
use crate::{
    config::AgentConfig,
    host_files::{blocking, load},
};
use identity::CertificateBundle;
use model::Digest;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde::{Deserialize, Serialize};
use std::{
    env,
    fs::{self, File},
    io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Exists in the folder of a host that allows upgrades unless its settings forbid them.
const ALLOWS_UPGRADES: &str = "allows-upgrades";
/// Has the digest of the image, for a program that came from one.
const PROGRAM_VARIABLE: &str = "_MUSTER_PROGRAM";
/// Has the file that a program on trial creates when it has reached a control node.
const TRIAL_VARIABLE: &str = "_MUSTER_TRIAL";
/// Time for a program to print its settings, and to end when asked.
const PATIENCE: Duration = Duration::from_secs(20);

/// Lets a machine that has yet to join allow upgrades. The owner of an earlier host was told that they are forbidden,
/// and the agent of an imported cluster is upgraded with its pod.
pub(crate) fn note_new_host(config: &AgentConfig) {
    if config.kubernetes.is_none()
        && !CertificateBundle::exists(&config.identity())
        && !CertificateBundle::exists(&config.next_identity())
        && let Err(error) =
            File::create(config.data.join(ALLOWS_UPGRADES)).and_then(|file| file.sync_all())
    {
        tracing::warn!(%error, "upgrades of this host will need the setting host.allow_upgrade");
    }
}

/// Whether the host was new when this release, or a later one, first ran in its folder.
pub(super) fn allows_upgrades(data: &Path) -> bool {
    data.join(ALLOWS_UPGRADES).exists()
}

/// The program that replaces the installed one.
#[derive(Serialize, Deserialize)]
struct Current {
    image: String,
    /// Size and time of the installed program. If a package replaces it, that one wins.
    installed: (u64, i64),
    /// The image of the program before; `None`: the installed one.
    #[serde(default)]
    previous: Option<String>,
}

fn current_file(data: &Path) -> PathBuf {
    data.join("programs/current.json")
}

fn current(data: &Path) -> Option<Current> {
    load(&current_file(data)).ok()
}

/// Size and time of the installed program.
pub(super) fn installed_mark(data: &Path) -> (u64, i64) {
    running().and(current(data)).map_or_else(|| own_mark(data), |current| current.installed)
}

fn own_mark(data: &Path) -> (u64, i64) {
    installed::mark_of(data, Path::new(OWN))
}

/// Puts this program in the place of the install line's, if it came from an upgrade that has passed its trial.
pub(super) async fn replace_installed(data: PathBuf) {
    let Some(current) = current(&data) else { return };
    if running().as_ref() != Some(&current.image) || installed::has_control_node() {
        return;
    }
    let place = (Path::new(INSTALLED_PROGRAM), current.installed);
    let work = move || installed::replace(&data, place, (Path::new(OWN), current.image.as_str()));
    if let Err(error) = blocking(work).await {
        tracing::warn!(%error, "could not replace {INSTALLED_PROGRAM} with the upgraded program");
    }
}

fn path_of(data: &Path, image: &str) -> PathBuf {
    data.join("programs").join(image.trim_start_matches("sha256:")).join("muster")
}

/// A program with the arguments of this one.
fn with_arguments(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(env::args_os().skip(1));
    command
}

/// The program of an image, with the arguments of this one.
fn command(data: &Path, image: &str) -> Command {
    let mut command = with_arguments(&path_of(data, image));
    command.env(PROGRAM_VARIABLE, image);
    command
}

fn succeeds(mut command: Command, flag: &str) -> bool {
    let status = command.arg(flag).stdin(Stdio::null()).stdout(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

fn reads_state(command: Command) -> bool {
    succeeds(command, "--check-state")
}

pub(super) fn running() -> Option<String> {
    env::var(PROGRAM_VARIABLE).ok()
}

/// The file that this program has to create, if it is on trial. It then ends with its supervisor.
pub(super) fn trial_sign() -> Option<PathBuf> {
    let sign = env::var_os(TRIAL_VARIABLE)?;
    _ = nix::sys::prctl::set_pdeathsig(Signal::SIGTERM);
    Some(sign.into())
}

/// Whether this program came from an upgrade.
pub fn is_upgraded() -> bool {
    running().is_some()
}

/// Whether the program of the last upgrade accepts the settings. It may know some that the installed one rejects.
pub fn upgrade_reads_settings(data: &Path) -> bool {
    let current = current(data).filter(|current| current.installed == own_mark(data));
    current.filter(|_| running().is_none()).is_some_and(|current| {
        let mut upgraded = command(data, &current.image);
        upgraded.stderr(Stdio::null());
        succeeds(upgraded, "--print-config")
    })
}

/// Becomes the program of the last upgrade, or one before if that keeps failing. Returns if this program has to run.
pub fn switch_program(data: &Path, boot_id_file: &Path) {
    if running().is_some() {
        return;
    }
    become_current(data, boot_id_file);
    let original = installed::original_of(data, Path::new(OWN));
    if let Some(original) = original.filter(|path| reads_state(with_arguments(path))) {
        let error = with_arguments(&original).exec();
        tracing::error!(%error, "could not start the program that was installed first");
    }
}

fn become_current(data: &Path, boot_id_file: &Path) {
    let Some(current) = current(data) else { return };
    if current.installed == own_mark(data) {
        let chosen = if probation::count_start(data, boot_id_file) {
            go_back(data, current)
        } else {
            Some(current.image)
        };
        if let Some(image) = chosen {
            let error = command(data, &image).exec();
            tracing::error!(%error, "could not start the program of the last upgrade");
        }
    }
    drop(fs::remove_file(current_file(data)));
}

/// Chooses the newest earlier program that can read the agent's state, or else the failing one again. `None` is the
/// installed one.
fn go_back(data: &Path, current: Current) -> Option<String> {
    if let Some(image) = current.previous.filter(|image| reads_state(command(data, image))) {
        let earlier =
            Current { image: image.clone(), installed: current.installed, previous: None };
        if earlier.save(data).is_ok() {
            probation::give_up(data, &current.image);
            return Some(image);
        }
    }
    let original = installed::original_of(data, Path::new(OWN));
    if reads_state(with_arguments(original.as_deref().unwrap_or(Path::new(OWN)))) {
        probation::give_up(data, &current.image);
        return None;
    }
    tracing::error!(
        "the upgraded program keeps failing, but no earlier one can read the agent's state"
    );
    Some(current.image)
}

impl Current {
    fn save(&self, data: &Path) -> io::Result<()> {
        journal::replace(&current_file(data), &serde_json::to_vec(self)?)
    }
}

/// Takes a program out of its image, which may be removed later, and removes those of earlier upgrades.
pub(super) fn keep(data: &Path, image: Digest, source: &Path) -> io::Result<PathBuf> {
    let program = path_of(data, &image.to_string());
    let own = running().map(|own| path_of(data, &own));
    for entry in fs::read_dir(data.join("programs")).into_iter().flatten().flatten() {
        if entry.path().is_dir() && own != Some(entry.path().join("muster")) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    let folder = program.parent().unwrap_or(data);
    fs::create_dir_all(folder)?;
    fs::hard_link(source, &program).or_else(|_| fs::copy(source, &program).map(drop))?;
    [&program, folder].into_iter().try_for_each(|path| File::open(path)?.sync_all())?;
    Ok(program)
}

/// Finds a program that does not start here, or rejects the settings, while the agent still runs.
pub(super) async fn check(program: &Path, data: &Path) -> Result<(), String> {
    let log = data.join("operation.log");
    let ended = async {
        let mut trial = tokio::process::Command::new(program);
        trial.args(env::args_os().skip(1)).arg("--print-config").kill_on_drop(true);
        timeout(
            PATIENCE,
            trial.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?).status(),
        )
        .await?
    };
    match ended.await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!(
            "the program cannot run on this host: it ended with {status}{}",
            commands::last_words(&log)
        )),
        Err(error) => Err(format!("the program cannot run on this host: {error}")),
    }
}

/// The change to another program.
pub(crate) struct AgentUpgrade {
    pub(super) data: PathBuf,
    pub(super) image: Digest,
    pub(super) journal: OperationJournal,
    pub(super) limit: Duration,
    pub(super) boot_id_file: PathBuf,
}

impl AgentUpgrade {
    /// Lets the program run as the agent, and becomes it once it has reached a control node. Returns if this program
    /// has to go on. The agent's folder must not be locked.
    pub(crate) async fn carry_out(mut self) {
        let image = self.image.to_string();
        let before = fs::read(current_file(&self.data));
        let problem = match self.try_program(&image).await.and_then(|()| self.commit(&image)) {
            Ok(()) => command(&self.data, &image).exec(),
            Err(error) => error,
        };
        tracing::error!(%problem, "the upgrade has failed");
        let file = current_file(&self.data);
        drop(before.map_or_else(|_| fs::remove_file(&file), |text| journal::replace(&file, &text)));
        self.journal.ending =
            Some(OperationResult::Failed(format!("{problem}; the previous program runs")));
        drop(self.journal.save(&self.data));
    }

    async fn try_program(&self, image: &str) -> io::Result<()> {
        let sign = self.data.join("programs/reached");
        drop(fs::remove_file(&sign));
        let mut trial = tokio::process::Command::from(command(&self.data, image));
        let mut child = trial.env(TRIAL_VARIABLE, &sign).kill_on_drop(true).spawn()?;
        let deadline = Instant::now() + self.limit;
        while !sign.exists() {
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("the new program ended with {status}")));
            }
            if Instant::now() > deadline {
                child.kill().await?;
                return Err(io::Error::other(format!(
                    "the new program reached no control node within {} s",
                    self.limit.as_secs()
                )));
            }
            sleep(Duration::from_millis(50)).await;
        }
        // The service manager knows this process, so the program has to run in it.
        if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
            _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        if timeout(PATIENCE, child.wait()).await.is_err() {
            child.kill().await?;
        }
        Ok(())
    }

    fn commit(&mut self, image: &str) -> io::Result<()> {
        let installed = installed_mark(&self.data);
        Current { image: image.to_owned(), installed, previous: running() }.save(&self.data)?;
        probation::begin(&self.data, &self.boot_id_file);
        self.journal.ending = Some(OperationResult::Succeeded(probation::UPGRADED.to_owned()));
        self.journal.save(&self.data)
    }
}
