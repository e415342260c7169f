//! The emulated machine of `tests/machine`.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tests::{Cluster, Process, free_addr, until_some};

/// A command may have to wait for the boot.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

/// Its files are in the cluster's folder, so drop it before the cluster.
pub(super) struct Guest {
    /// Leads to the guest's port 8080.
    pub(super) address: String,
    folder: PathBuf,
    start: Command,
    emulator: Process,
    commands: UnixStream,
}

impl Guest {
    /// With a `program`, it is the machine with two slots.
    pub(super) fn start(image: &Path, cluster: &Cluster, program: Option<&str>) -> Self {
        let (address, folder) = (free_addr(), cluster.root().to_owned());
        let mut start =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/machine/start.sh"));
        start.current_dir(&folder).arg(image).env("MUSTER_PROGRAM", program.unwrap_or_default());
        for forwarded in [address.clone(), cluster.client_addr(0), cluster.web_addr(0)] {
            start.arg(forwarded.rsplit_once(':').unwrap().1);
        }
        let (emulator, commands) = power_on(&mut start, &folder);
        Self { address, folder, start, emulator, commands }
    }

    /// Cuts the power, and waits for the next boot.
    pub(super) fn power_cycle(&mut self) {
        self.emulator.kill();
        (self.emulator, self.commands) = power_on(&mut self.start, &self.folder);
        self.sh("true");
    }

    /// Runs one line as root, and returns its output. It must succeed.
    pub(super) fn sh(&self, script: &str) -> String {
        assert!(!script.contains('\n'), "{script}");
        let mut stream = &self.commands;
        writeln!(stream, "{script}").unwrap();
        let mut output = Vec::<String>::new();
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if let Some(code) = line.strip_prefix("exit code ") {
                assert_eq!(code, "0", "{script}: {output:#?}");
                return output.join("\n").trim().to_owned();
            }
            output.push(line);
        }
        panic!("the guest did not finish {script}: {output:#?}");
    }
}

fn power_on(start: &mut Command, folder: &Path) -> (Process, UnixStream) {
    let mut emulator = Process::start("the emulator", start, &folder.join("guest.log"));
    let commands = until_some("the emulator listens", 60, || {
        assert!(emulator.is_running(), "the emulator has ended");
        UnixStream::connect(folder.join("commands")).ok()
    });
    commands.set_read_timeout(Some(COMMAND_TIMEOUT)).unwrap();
    (emulator, commands)
}

impl Drop for Guest {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal = fs::read(self.folder.join("guest.log")).unwrap_or_default();
            println!("== the guest's journal\n{}", String::from_utf8_lossy(&journal));
        }
    }
}
