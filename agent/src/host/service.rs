//! The agent as a service of systemd.

use nix::libc::{O_NOCTTY, O_NONBLOCK};
use std::{fs, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

/// The folder of the units that last until the next boot.
pub(crate) const RUNTIME_UNITS: &str = "/run/systemd/system";

/// The system service as which systemd seems to have started this process.
pub(crate) fn own_service() -> Option<String> {
    // An orphan of another service, such as cron, has the same parent, but leads no session.
    let is_main = std::os::unix::process::parent_id() == 1
        && nix::unistd::getsid(None) == Ok(nix::unistd::getpid());
    if !is_main || !Path::new(RUNTIME_UNITS).exists() {
        return None;
    }
    service_of(&fs::read_to_string("/proc/self/cgroup").ok()?).map(str::to_owned)
}

fn service_of(cgroups: &str) -> Option<&str> {
    let service = cgroups.split(['/', '\n']).find(|part| part.ends_with(".service"));
    service.filter(|name| !name.starts_with("user@"))
}

/// Shows a line to a person at the machine who cannot log in. An agent that was started by hand has its log for that.
pub(crate) fn show_on_console(text: &str) {
    if own_service().as_deref() != Some("muster-agent.service") {
        return;
    }
    let line = format!("\r\nmuster: {}\r\n", text.replace(char::is_control, " "));
    // A stopped terminal must not stop the agent.
    let console =
        fs::File::options().write(true).custom_flags(O_NOCTTY | O_NONBLOCK).open("/dev/console");
    if let Err(error) = console.and_then(|mut console| console.write_all(line.as_bytes())) {
        tracing::debug!(%error, "could not write to the console");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_system_service_counts() {
        assert_eq!(service_of("2:cpu:/\n0::/system.slice/edge.service\n"), Some("edge.service"));
        assert_eq!(service_of("0::/user.slice/user@0.service/app.slice/edge.service\n"), None);
        assert_eq!(service_of("0::/user.slice/session-1.scope\n"), None);
    }
}
