//! A bare Debian tree with mounts and processes of its own.

use super::output;
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tests::{CommandOutput, Process, until};

/// All that runs in it ends with this value.
pub(super) struct Machine {
    pub(super) tree: PathBuf,
    init: Process,
}

impl Machine {
    pub(super) fn boot(archive: &Path, tree: PathBuf, name: &str) -> Self {
        Self::start(archive, tree, name, &mut Command::new("unshare"))
    }

    /// Boots a machine with an address, in the network of another one or in a new network.
    pub(super) fn boot_apart(
        archive: &Path,
        tree: PathBuf,
        (name, address): (&str, &str),
        beside: Option<&Self>,
    ) -> Self {
        let mut command = Command::new(if beside.is_some() { "nsenter" } else { "unshare" });
        match beside {
            Some(other) => command.args([&other.network(), "unshare"]),
            None => command.arg("--net"),
        };
        let machine = Self::start(archive, tree, name, &mut command);
        machine.in_its_network(&["ip", "link", "set", "lo", "up"]);
        machine.in_its_network(&["ip", "address", "add", address, "dev", "lo"]);
        machine
    }

    /// The flag of `nsenter` for its network.
    fn network(&self) -> String {
        format!("--net=/proc/{}/ns/net", self.init.pid())
    }

    /// Runs a program of the test's machine.
    pub(super) fn in_its_network(&self, words: &[&str]) {
        output("nsenter", &[&[self.network().as_str()], words].concat());
    }

    fn start(archive: &Path, tree: PathBuf, name: &str, command: &mut Command) -> Self {
        fs::create_dir(&tree).unwrap();
        let (from, to) = (archive.to_str().unwrap(), tree.to_str().unwrap());
        output("tar", &["-xf", from, "-C", to, "--exclude=./dev/*"]);
        let enter = "mount --bind \"$0\" \"$0\" && cd \"$0\" && mount -t proc proc proc && mount --rbind /dev dev && hostname $1 \
            && exec chroot . sh -c 'touch /run/booted; sleep infinity & wait'";
        command.args(["--mount", "--uts", "--pid", "--fork", "--kill-child"]);
        command.args(["sh", "-c", enter, to, name]);
        let init = Process::start(name, command, &tree.with_extension("log"));
        until("the machine runs", 30, || tree.join("run/booted").exists());
        Self { tree, init }
    }

    /// From now on, scripts find a running systemd.
    pub(super) fn start_systemd(&self) {
        let program = self.tree.join("usr/local/bin/systemctl");
        fs::write(&program, include_str!("systemctl")).unwrap();
        fs::set_permissions(program, Permissions::from_mode(0o755)).unwrap();
        fs::create_dir_all(self.tree.join("run/systemd/system")).unwrap();
        // The install script would download restic, so apt gets no sources.
        let settings =
            "Dir::Etc::SourceList \"/dev/null\";\nDir::Etc::SourceParts \"/dev/null\";\n";
        fs::write(self.tree.join("etc/apt/apt.conf.d/99-offline"), settings).unwrap();
    }

    /// Runs a script as root. It has no input, so a prompt fails it.
    pub(super) fn sh(&self, script: &str) -> CommandOutput {
        let parent = self.init.pid();
        let init = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
        let mut command = Command::new("nsenter");
        command.env_clear().env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.env("HOME", "/root").stdin(Stdio::null());
        command.args([
            "--target",
            init.trim(),
            "--mount",
            "--uts",
            "--pid",
            "--net",
            "--root",
            "--wd",
        ]);
        CommandOutput::of(&command.args(["sh", "-ec", script]).output().unwrap())
    }

    /// Runs a script that has to fail with these words.
    #[track_caller]
    pub(super) fn fails(&self, script: &str, words: &str) {
        let done = self.sh(script);
        assert!(done.code != 0 && done.stderr.contains(words), "{done:?}");
    }

    /// Runs a script that has to succeed with these words.
    #[track_caller]
    pub(super) fn says(&self, script: &str, words: &str) {
        let done = self.sh(script);
        assert!(done.code == 0 && done.stdout.contains(words), "{done:?}");
    }

    /// Whether a file, or a link to nowhere, is at this path.
    pub(super) fn has(&self, path: &str) -> bool {
        self.tree.join(path.trim_start_matches('/')).symlink_metadata().is_ok()
    }

    /// The process of the job that the test deploys, if it runs.
    pub(super) fn job(&self) -> String {
        self.sh("grep -las 'sleep.360[0]' /proc/[0-9]*/cmdline").stdout
    }
}
