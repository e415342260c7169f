//! Keeps the host's AppArmor profiles away from a container's programs.
//!
//! Whenever an unconfined process starts a program, the kernel attaches the profile that names its path, such as
//! `/usr/sbin/mosquitto`, even if that path is in an image. A confined process follows its own profile instead. So
//! containers get one that allows everything and is inherited. As with Docker, privileged and rootless ones get none.

use std::fs;
use std::io::{self, Write};
use std::process::{Command, Stdio};

use super::Container;

const NAME: &str = "muster-container";
/// `file` includes starting any program under the same profile. The text names no `abi`, which older parsers reject.
const RULES: &str = "flags=(attach_disconnected,mediate_deleted) {
  file, capability, network, unix, dbus, signal, ptrace, mount, remount, umount, pivot_root,
}";
const PARSER: &str = "/sbin/apparmor_parser";
/// The loaded profiles, one on each line. Only root can read it.
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";

impl Container {
    /// Loads the profile if the kernel lacks it, and returns the shortfall if that fails. It starts a process, so it
    /// has to precede the container's namespaces.
    pub(crate) fn load_apparmor_profile(&self) -> Option<String> {
        let loaded = fs::read_to_string(LOADED).ok()?;
        if self.options.privileged || is_among(&loaded) {
            return None;
        }
        // Debian's kernel has AppArmor also without its tools, and then no profile that could attach.
        let error = load().err().filter(|_| !loaded.is_empty())?;
        Some(format!("the host's AppArmor profiles apply to its programs: {PARSER}: {error}"))
    }

    /// Gives the profile to the programs that this thread and its later threads start. It needs the host's `/proc`, and
    /// root's capabilities: without them Ubuntu adds the profile to `unconfined`, to which others still attach.
    pub(crate) fn request_apparmor_profile(&self) {
        if self.rootless || self.options.privileged {
            return;
        }
        // The first folder exists since Linux 5.8.
        for folder in ["/proc/thread-self/attr/apparmor", "/proc/thread-self/attr"] {
            let Ok(current) = fs::read_to_string(format!("{folder}/current")) else { continue };
            // A confined agent cannot leave its profile, because it has `no_new_privs`.
            if current.trim_end() == "unconfined" {
                // This fails if the profile is not loaded, which the job has reported.
                drop(fs::write(format!("{folder}/exec"), format!("exec {NAME}")));
            }
            return;
        }
    }
}

fn is_among(loaded: &str) -> bool {
    loaded.lines().any(|line| line.split(' ').next() == Some(NAME))
}

fn load() -> io::Result<()> {
    let mut parser = Command::new(PARSER);
    parser.args(["--replace", "--skip-cache", "--quiet"]).env_clear();
    let mut parser =
        parser.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let written = parser.stdin.take().map(|mut input| writeln!(input, "profile {NAME} {RULES}"));
    let output = parser.wait_with_output()?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let words = errors.lines().next_back().unwrap_or_default();
        return Err(io::Error::other(format!("{}: {words:.200}", output.status)));
    }
    written.unwrap_or(Ok(()))
}
