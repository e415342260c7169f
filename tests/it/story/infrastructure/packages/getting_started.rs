//! Runs the commands of `docs/getting-started.md` as they are written, on bare Debian machines in a network of their own.

use super::{build_package, debian_tree, machine::Machine, output};
use crate::story::containers::oci_layout;
use serde_json::json;
use std::{collections::BTreeMap, fs, path::Path};
use tests::{CommandOutput, until};

const GUIDE: &str = include_str!("../../../../../docs/getting-started.md");
const MACHINES: [(&str, &str); 4] = [
    ("control-1", "10.0.0.1"),
    ("control-2", "10.0.0.2"),
    ("control-3", "10.0.0.3"),
    ("till-17", "10.0.0.17"),
];

/// A command of the guide, with the output that it shows.
struct Step {
    machine: &'static str,
    command: &'static str,
    shown: Vec<&'static str>,
}

fn steps() -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in GUIDE.split("```console\n").skip(1) {
        for line in block.lines().take_while(|line| *line != "```") {
            match line.split_once("# ").filter(|(machine, _)| !machine.contains(' ')) {
                Some((machine, command)) => {
                    steps.push(Step { machine, command, shown: Vec::new() })
                }
                None => steps.last_mut().unwrap().shown.push(line),
            }
        }
    }
    steps
}

impl Step {
    /// Whether the command has ended as the guide shows. Columns with digits, such as ages, may differ.
    fn has_shown(&self, done: &CommandOutput) -> bool {
        let printed = format!("{}{}", done.stdout, done.stderr);
        let has_line = |line: &&str| {
            let text = line.trim_end_matches("...").trim_end();
            let varies = |cell: &str| text.contains("  ") && cell.contains(char::is_numeric);
            text.split("  ").map(str::trim).all(|cell| varies(cell) || printed.contains(cell))
        };
        let fails = self.shown.iter().any(|line| line.starts_with("error:"));
        (done.code != 0) == fails && self.shown.iter().all(has_line)
    }
}

/// Docker Hub is out of reach, so the registry of the control node gets images of this machine's BusyBox.
fn push_images(machine: &Machine, folder: &Path) {
    let script = "mkdir -p $0/bin; cp $(command -v busybox) $0/bin; ln -s busybox $0/bin/sh; ln -s busybox $0/bin/httpd; tar -C $0 -cf $0.tar .";
    output("sh", &["-ec", script, folder.join("busybox").to_str().unwrap()]);
    let login =
        format!("admin:{}", machine.sh("muster token create --kind api --name admin").ok().trim());
    for tag in ["1.36", "1.37"] {
        let config = json!({ "Cmd": ["sh"], "Env": ["PATH=/bin"], "Labels": { "version": tag } });
        let layout = oci_layout(&folder.join(tag), &[folder.join("busybox.tar")], &config);
        let (from, to) = (
            format!("oci:{}", layout.display()),
            format!("docker://10.0.0.1:7402/acme/busybox:{tag}"),
        );
        let flags = ["--insecure-policy", "--dest-tls-verify=false", "--dest-creds", &login];
        machine.in_its_network(&[&["skopeo", "copy"], &flags[..], &[&from, &to]].concat());
    }
}

#[test]
fn every_command_works_as_written() {
    let Some(archive) = debian_tree() else { return };
    let is_amd64 = cfg!(target_arch = "x86_64");
    if !prerequisites::require_programs(&["skopeo", "busybox"])
        || !prerequisites::require(is_amd64, "run on x86-64")
    {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let package = build_package(folder.path(), "amd64");
    let mut machines: BTreeMap<&str, Machine> = BTreeMap::new();
    for (name, address) in MACHINES {
        let tree = folder.path().join(name);
        let machine =
            Machine::boot_apart(&archive, tree, (name, address), machines.values().next());
        machine.start_systemd();
        fs::hard_link(&package, machine.tree.join("root").join(package.file_name().unwrap()))
            .unwrap();
        machines.insert(name, machine);
    }

    let (steps, mut printed) = (steps(), String::new());
    assert!(steps.len() > 20, "the guide has {} commands", steps.len());
    for step in steps {
        // The reader copies such a token or command from an earlier output.
        let copied = |start: &str| printed.lines().rfind(|line| line.starts_with(start)).unwrap();
        let command = match step.command.strip_suffix("...") {
            Some(start) if start.ends_with(" MST10") => {
                step.command.replace("MST10...", copied("MST10"))
            }
            Some(start) => copied(start).to_owned(),
            None => step.command.to_owned(),
        };
        let (machine, script) = (&machines[step.machine], format!("cd; {command}"));
        if command == "muster control status" {
            until("all three vote", 60, || step.has_shown(&machine.sh(&script)));
        }
        let done = machine.sh(&script);
        assert!(step.has_shown(&done), "{command}\n{done:?}\nis not\n{}", step.shown.join("\n"));
        if command == "muster tenant create acme" {
            push_images(machine, folder.path());
        }
        printed += &done.stdout;
    }
    the_unit_reads_its_settings_file(&machines["control-3"]);
}

fn the_unit_reads_its_settings_file(machine: &Machine) {
    let settings = r#"printf '[web]\naddr = "10.0.0.3:8443"\n' >/etc/muster/node.toml"#;
    machine.sh(&format!("{settings} && systemctl restart muster-node")).ok();
    let fetch = "curl -fsk --noproxy '*' https://10.0.0.3:8443/";
    until("the console has moved", 60, || machine.sh(fetch).code == 0);
}
