//! The devices that this host's CDI specifications describe.
//!
//! The files are read anew for each use, because vendors' tools write them after a boot and with each driver.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use guard::cdi::{Edits, Stage};
use model::{CDI_ALL, Component, Facts, Privileges, Process, cdi_name};
use serde::Deserialize;

use crate::driver::{Cause, DriverError};
use crate::host::add_component;

const FILE_BYTES_MAX: u64 = 4 << 20;
/// The devices that control learns of.
const REPORTED_MAX: usize = 96;
/// The other devices that an error names.
const SHOWN_MAX: usize = 8;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    kind: String,
    devices: Vec<Device>,
    /// They apply with any of its devices.
    container_edits: Option<Edits>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    name: String,
    container_edits: Option<Edits>,
}

/// The place of a device: its file, and its position there.
#[derive(Clone, Copy)]
struct Entry {
    file: usize,
    position: usize,
    /// Another file of the same folder that has the device too.
    rival: Option<usize>,
}

/// All specifications of a host.
#[derive(Default)]
pub(crate) struct CdiDevices {
    files: Vec<(PathBuf, Specification)>,
    by_name: BTreeMap<String, Entry>,
    /// The files that cannot be used, each with the reason.
    broken: Vec<String>,
}

fn parse(path: &Path) -> Result<Specification, String> {
    let found = fs::metadata(path).map_err(|error| error.to_string())?;
    if !found.is_file() || found.len() > FILE_BYTES_MAX {
        return Err("it is not a file of at most 4 MiB".to_owned());
    }
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    // JSON is YAML too.
    let read: Specification = serde_saphyr::from_str(&text).map_err(|error| {
        error.without_snippet().to_string().lines().next().unwrap_or_default().to_owned()
    })?;
    let mut names = read.devices.iter().map(|device| format!("{}={}", read.kind, device.name));
    match names.find(|name| cdi_name(name).is_none()) {
        Some(name) => Err(format!("{name:?} is not a CDI name")),
        None => Ok(read),
    }
}

impl CdiDevices {
    /// Reads the folders. A device of a later one replaces that of an earlier one.
    pub(crate) fn read(folders: &[PathBuf]) -> Self {
        let mut all = Self::default();
        for folder in folders {
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
            paths.retain(|path| path.extension().is_some_and(|end| end == "json" || end == "yaml"));
            paths.sort();
            let first = all.files.len();
            for path in paths {
                match parse(&path) {
                    Ok(read) => all.add(path, read, first),
                    Err(error) => all.broken.push(format!("{}: {error}", path.display())),
                }
            }
        }
        all
    }

    fn add(&mut self, path: PathBuf, read: Specification, first_of_folder: usize) {
        let file = self.files.len();
        for (position, device) in read.devices.iter().enumerate() {
            let name = format!("{}={}", read.kind, device.name);
            let earlier = self.by_name.get(&name).map(|entry| entry.file);
            let rival = earlier.filter(|earlier| *earlier >= first_of_folder);
            self.by_name.insert(name, Entry { file, position, rival });
        }
        self.files.push((path, read));
    }

    /// The devices that a name stands for. Intel's tools write no device `all`, which then is every device of the kind.
    fn entries(&self, name: &str) -> Vec<(&String, &Entry)> {
        let is_meant = |own: &str| match (cdi_name(name), cdi_name(own)) {
            (Some((kind, CDI_ALL)), Some((own, _))) if !self.by_name.contains_key(name) => {
                own == kind
            }
            _ => own == name,
        };
        self.by_name.iter().filter(|(own, _)| is_meant(own)).collect()
    }

    /// The edits for a container with these devices.
    ///
    /// # Errors
    /// A device is unknown or ambiguous, or the host lacks one of its files.
    pub(crate) fn resolve<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<Edits, String> {
        let mut all = Edits::default();
        for name in names {
            let entries = self.entries(name);
            if entries.is_empty() {
                return Err(self.unknown(name));
            }
            for (name, entry) in entries {
                let (path, read) = &self.files[entry.file];
                let path = path.display();
                if let Some(rival) = entry.rival {
                    let rival = self.files[rival].0.display();
                    return Err(format!(
                        "CDI device {name} is in {rival} and in {path}: remove one"
                    ));
                }
                let own = &read.devices[entry.position].container_edits;
                for edits in [&read.container_edits, own].into_iter().flatten() {
                    check(edits)
                        .map_err(|error| format!("CDI device {name} of {path}: {error}"))?;
                    all.add(edits);
                }
            }
        }
        Ok(all)
    }

    fn unknown(&self, name: &str) -> String {
        let mut message = format!("no CDI specification of this host has the device {name}");
        let known = Vec::from_iter(self.by_name.keys().take(SHOWN_MAX).map(String::as_str));
        if let Some(broken) = self.broken.first() {
            message += &format!("; cannot use {broken}");
        } else if !known.is_empty() {
            message += &format!("; there are {}", known.join(", "));
        }
        message
    }

    /// Tells control of the working devices, the allowed ones first. A fault is a problem only where devices are allowed.
    pub(crate) fn report(&self, allowed: &Privileges, facts: &mut Facts) {
        let mut names = BTreeMap::new();
        for (name, entry) in &self.by_name {
            let (path, read) = &self.files[entry.file];
            names.insert(name.clone(), path);
            names.entry(format!("{}={CDI_ALL}", read.kind)).or_insert(path);
        }
        let (mut names, mut fault) = (Vec::from_iter(names), None);
        names.sort_by_key(|(name, _)| (!allowed.allow_cdi(name), name.len()));
        for (name, path) in names.iter().take(REPORTED_MAX).rev() {
            match self.resolve([name.as_str()].into_iter()) {
                Ok(_) => add_component(facts, Component::CDI_DEVICE, name, &path.to_string_lossy()),
                Err(error) if allowed.allow_cdi(name) => fault = Some(error),
                Err(_) => {}
            }
        }
        if let Some(error) = fault {
            add_component(facts, Component::PROBLEM, "a CDI device is not ready", &error);
        }
        if let Some(broken) = self.broken.first().filter(|_| !allowed.cdi_devices.is_empty()) {
            add_component(facts, Component::PROBLEM, "a CDI specification is invalid", broken);
        }
    }
}

/// The changes that a container's CDI devices make, by the host's present specifications; `None` without such devices.
pub(crate) fn cdi_edits(
    folders: &[PathBuf],
    process: &Process,
) -> Result<Option<Edits>, DriverError> {
    let resolve = |_| CdiDevices::read(folders).resolve(process.cdi_devices());
    let edits = process.cdi_devices().next().map(resolve).transpose();
    edits.map_err(|message| DriverError::transient(Cause::Device, message))
}

/// Fails if a container could not get these edits as they are written.
fn check(edits: &Edits) -> Result<(), String> {
    let is_full = |access: &str| access.is_empty() || access.contains('r') && access.contains('w');
    if let Some(node) = edits.device_nodes.iter().find(|node| !is_full(&node.permissions)) {
        return Err(format!("muster cannot restrict {} to `{}`", node.path, node.permissions));
    }
    if let Some(mount) = edits.mounts.iter().find(|mount| {
        !["", "bind", "none"].contains(&mount.r#type.as_str())
            && !mount.options.iter().any(|option| option.ends_with("bind"))
    }) {
        return Err(format!("muster makes only bind mounts, and none of type {}", mount.r#type));
    }
    let nodes = edits.device_nodes.iter().map(|node| Path::new(node.on_host()));
    let hooks = edits.hooks.iter().filter(|hook| hook.stage != Stage::StartContainer);
    let mut paths = nodes
        .chain(edits.mounts.iter().map(|mount| mount.host_path.as_path()))
        .chain(hooks.map(|hook| hook.path.as_path()));
    match paths.find(|path| !path.is_absolute() || !path.exists()) {
        Some(path) => Err(format!(
            "the host has no {}: load the driver, or generate the specification again",
            path.display()
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `nvidia-ctk cdi generate` writes it, with files that every host has.
    const NVIDIA: &str = r#"---
cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices:
    - name: "0"
      containerEdits:
        deviceNodes:
            - path: /dev/nvidia0
              hostPath: /dev/zero
              major: 195
              fileMode: 438
              permissions: rwm
        additionalGids:
            - 44
    - name: all
      containerEdits:
        deviceNodes:
            - path: /dev/nvidia0
              hostPath: /dev/zero
              major: 195
              fileMode: 438
              permissions: rwm
containerEdits:
    env:
        - DRIVER=550
    hooks:
        - hookName: createContainer
          path: /bin/sh
          args:
            - nvidia-cdi-hook
            - chmod
            - --mode
            - "755"
    mounts:
        - hostPath: /etc/passwd
          containerPath: /usr/lib/libcuda.so.550
          options:
            - ro
            - rbind
"#;

    /// As Intel's tools write it: with typed nodes, and without `all`.
    const INTEL: &str = "{\n\t\"cdiVersion\": \"0.5.0\", \"kind\": \"intel.com\\/gpu\", \"containerEdits\": {}, \"devices\": [\n\t\
        {\"name\": \"card0\", \"containerEdits\": {\"deviceNodes\": [{\"path\": \"/dev/zero\", \"type\": \"c\"}]}},\n\t\
        {\"name\": \"card1\", \"containerEdits\": {\"deviceNodes\": [{\"path\": \"/dev/full\", \"type\": \"c\"}]}}]}";

    fn host(files: &[(&str, &str)]) -> CdiDevices {
        let top = tempfile::tempdir().unwrap();
        let folders = ["etc", "run"].map(|name| top.path().join(name));
        folders.iter().for_each(|folder| fs::create_dir(folder).unwrap());
        files.iter().for_each(|(name, text)| fs::write(top.path().join(name), text).unwrap());
        CdiDevices::read(&folders)
    }

    fn resolve(host: &CdiDevices, names: &str) -> Result<Edits, String> {
        host.resolve(names.split(' '))
    }

    #[test]
    fn devices_get_their_own_edits_and_those_of_their_file_once() {
        let host = host(&[("etc/nvidia.yaml", NVIDIA), ("etc/intel.json", INTEL)]);
        let both = resolve(&host, "nvidia.com/gpu=0 nvidia.com/gpu=all").unwrap();
        assert_eq!([both.device_nodes.len(), both.hooks.len(), both.mounts.len()], [1; 3]);
        assert_eq!(both.additional_gids, [44]);
        assert!(resolve(&host, "nvidia.com/gpu=all").unwrap().additional_gids.is_empty());
        let nodes = |names| resolve(&host, names).unwrap().device_nodes.len();
        assert_eq!((nodes("intel.com/gpu=card1"), nodes("intel.com/gpu=all")), (1, 2));
        let unknown = resolve(&host, "nvidia.com/gpu=1").unwrap_err();
        assert!(unknown.ends_with("nvidia.com/gpu=0, nvidia.com/gpu=all"), "{unknown}");
    }

    #[test]
    fn later_folder_wins_and_two_files_of_one_folder_conflict() {
        let newer = NVIDIA.replace("=550", "=580");
        let updated = host(&[("etc/nvidia.yaml", NVIDIA), ("run/nvidia.yaml", &newer)]);
        assert_eq!(resolve(&updated, "nvidia.com/gpu=0").unwrap().env, ["DRIVER=580"]);
        let twice = host(&[("etc/a.yaml", NVIDIA), ("etc/b.yaml", &newer), ("etc/c.bak", "")]);
        assert!(resolve(&twice, "nvidia.com/gpu=0").unwrap_err().ends_with("b.yaml: remove one"));
        assert!(twice.broken.is_empty());
    }

    #[test]
    fn device_that_would_be_incomplete_is_an_error_and_others_still_work() {
        for (part, wrong, error) in [
            ("/etc/passwd", "/usr/lib/gone.so.550", "the host has no /usr/lib/gone.so.550"),
            ("/dev/zero", "/dev/gone", "the host has no /dev/gone"),
            ("/bin/sh", "sh", "the host has no sh"),
            ("rwm", "r", "cannot restrict /dev/nvidia0"),
            ("additionalGids", "netDevices", "netDevices"),
            ("createContainer", "sometimes", "sometimes"),
            ("nvidia.com/gpu", "gpu", "not a CDI name"),
            ("devices:", "devices: [", "cannot use"),
            (NVIDIA, "", "cannot use"),
        ] {
            let host = host(&[("etc/a.yaml", &NVIDIA.replace(part, wrong)), ("etc/b.json", INTEL)]);
            let said = resolve(&host, "nvidia.com/gpu=0").unwrap_err();
            assert!(said.contains(error) && said.contains("a.yaml"), "{said}");
            resolve(&host, "intel.com/gpu=card0").unwrap();
        }
    }

    #[test]
    fn faults_are_problems_where_devices_are_allowed() {
        let stale = NVIDIA.replace("/etc/passwd", "/usr/lib/gone.so.550");
        let host =
            host(&[("etc/a.yaml", "kind"), ("etc/b.yaml", &stale), ("etc/intel.json", INTEL)]);
        let names = |allowed: &[&str]| {
            let cdi_devices = model::Added(allowed.iter().map(|name| (*name).to_owned()).collect());
            let mut facts = Facts::default();
            host.report(&Privileges { cdi_devices, ..Privileges::default() }, &mut facts);
            Vec::from_iter(facts.components.into_iter().map(|part| part.name))
        };
        assert_eq!(names(&[]), ["intel.com/gpu=all", "intel.com/gpu=card0", "intel.com/gpu=card1"]);
        let with = names(&["intel.com/gpu=card1"]);
        assert_eq!(with[..2], ["a CDI specification is invalid", "intel.com/gpu=card1"]);
        assert_eq!(names(&["nvidia.com/gpu=0"])[1], "a CDI device is not ready");
    }
}
