//! Runs every `$` line in the `console` blocks of docs/tour.md against the demo, and looks for the output that they show.

use crate::BINARY;
use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};
use tests::{CommandOutput, until};

/// Stops the development cluster with Ctrl-C when dropped.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        let pid = nix::unistd::Pid::from_raw(self.0.id().try_into().unwrap());
        // If it has ended already, the test has failed.
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT);
        let _ = self.0.wait();
    }
}

#[test]
fn every_command_of_the_tour_works() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let tour = fs::read_to_string(root.join("docs/tour.md")).unwrap();
    let commands = commands(&tour);
    assert!(commands.len() >= 8, "the tour has commands: {commands:?}");

    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("dev.log");
    let dev = Command::new(BINARY)
        .args(["dev", "--demo", "--data"])
        .arg(folder.path().join("data"))
        .env("XDG_RUNTIME_DIR", folder.path())
        .stdout(Stdio::null())
        .stderr(fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let _dev = Dev(dev);
    until("everything runs", 200, || {
        fs::read_to_string(&log).is_ok_and(|text| text.contains("Ctrl-C stops everything"))
    });
    let path = format!("{}:/usr/bin:/bin", Path::new(BINARY).parent().unwrap().display());
    let has_stack = fs::read_to_string(&log).unwrap().contains("the Compose stack orders runs");
    for (command, shown) in commands {
        if command.contains("orders") && !has_stack {
            continue;
        }
        let output = Command::new("/bin/sh")
            .args(["-euc", &command])
            .current_dir(folder.path())
            .env("PATH", &path)
            .env("XDG_RUNTIME_DIR", folder.path())
            .env("XDG_CONFIG_HOME", folder.path().join("none"))
            .output()
            .unwrap();
        let answer = CommandOutput::of(&output);
        let said = answer.stdout + &answer.stderr;
        assert_eq!(answer.code, 0, "{command}\n{said}");
        for line in shown {
            assert!(letters(&said).contains(&letters(&line)), "{command} lacks {line:?}:\n{said}");
        }
    }
}

/// A text without its numbers and spaces, which differ from run to run.
fn letters(text: &str) -> String {
    let words = text
        .split_whitespace()
        .filter(|word| !word.starts_with(|first: char| first.is_ascii_digit()));
    words.collect()
}

/// The lines that begin with `$` in blocks marked `console`, each with the output below it.
fn commands(page: &str) -> Vec<(String, Vec<String>)> {
    let mut found: Vec<(String, Vec<String>)> = Vec::new();
    let mut inside = false;
    for line in page.lines().filter(|line| *line != "...") {
        if line.starts_with("```") {
            inside = line == "```console";
        } else if inside && let Some(command) = line.strip_prefix("$ ") {
            found.push((command.to_owned(), Vec::new()));
        } else if inside {
            found.last_mut().unwrap().1.push(line.to_owned());
        }
    }
    found
}
