//! The flags of `muster deploy` that change how an image's program is started.

use crate::failure::Failure;
use api::v1;
use std::collections::BTreeMap;

/// Changes of an application's settings. Empty ones change nothing.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct SettingsFlags {
    /// Port instead of those that the image exposes, such as 8080, http=8080 or http=auto; repeat for more
    #[arg(short = 'p', long = "port", value_name = "[NAME=]PORT")]
    ports: Vec<String>,
    /// Volume, with or without a name, or folder of the host, for a container. The options are ro, nocopy and
    /// subpath=PATH, separated by commas. For a Compose file: a mounted relative path that is a volume from now
    /// on; repeat for more
    #[arg(short = 'v', long = "volume", value_name = "[NAME:|HOST_PATH:]PATH[:OPTIONS]")]
    pub(super) volumes: Vec<String>,
    /// Device of the host for a container, such as /dev/ttyUSB0 or nvidia.com/gpu=all; repeat for more
    #[arg(long = "device", value_name = "PATH")]
    devices: Vec<String>,
    /// Program to run in a container instead of the image's
    #[arg(long, visible_alias = "entrypoint", value_name = "PROGRAM")]
    command: Option<String>,
    /// User in a container, as USER or USER:GROUP
    #[arg(long)]
    user: Option<String>,
    /// Working directory in a container
    #[arg(long, value_name = "PATH")]
    workdir: Option<String>,
    /// Arguments of the program, after --
    #[arg(last = true, value_name = "ARGUMENT")]
    args: Vec<String>,
}

impl SettingsFlags {
    pub(super) fn to_proto(&self) -> Result<v1::ApplicationSettings, Failure> {
        let mut ports = BTreeMap::new();
        for text in &self.ports {
            let (name, number) = port(text)?;
            if ports.insert(name, number).is_some() {
                let message = format!("--port {text}: another port has this name");
                return Err(Failure::usage(message, "give each port its own name").at("port"));
            }
        }
        Ok(v1::ApplicationSettings {
            on_disconnect: 0,
            ports,
            volumes: self.volumes.iter().map(|text| volume(text)).collect::<Result<_, _>>()?,
            devices: self.devices.clone(),
            command: self.command.clone(),
            args: self.args.clone(),
            user: self.user.clone(),
            working_dir: self.workdir.clone(),
            ..Default::default()
        })
    }
}

/// Reads `8080`, `http=8080` or `http=auto`.
fn port(text: &str) -> Result<(String, u32), Failure> {
    let (name, number) = match text.split_once('=') {
        Some((name, number)) => (name.to_owned(), number),
        None => (format!("tcp-{text}"), text),
    };
    let number = match number {
        "auto" => Some(0),
        number => number.parse::<u16>().ok().filter(|number| *number > 0).map(u32::from),
    };
    number.map(|number| (name, number)).ok_or_else(|| {
        let remedy = "write a number from 1 to 65535, NAME=NUMBER or NAME=auto; containers use the host's network, \
                      so to map one port to another, deploy a Compose file with `ports`";
        Failure::usage(format!("--port {text} is not a valid port"), remedy).at("port")
    })
}

/// Reads `[NAME:|HOST_PATH:]PATH[:OPTIONS]`. The cluster checks the paths.
pub(in crate::command) fn volume(text: &str) -> Result<v1::Volume, Failure> {
    let mut parts: Vec<&str> = text.split(':').collect();
    let is_option = |option: &str| {
        ["ro", "rw", "z", "Z", "nocopy"].contains(&option) || option.starts_with("subpath=")
    };
    let has_several = parts.len() > 1;
    let options = parts.pop_if(|last| has_several && last.split(',').all(is_option));
    let options: Vec<&str> = options.unwrap_or_default().split(',').collect();
    let sub_path = options.iter().find_map(|option| option.strip_prefix("subpath="));
    let (host_path, path) = match parts[..] {
        [path] => ("", path),
        [host_path, path] => (host_path, path),
        _ => {
            let remedy = "write PATH, NAME:PATH, HOST_PATH:PATH or HOST_PATH:PATH:ro";
            let message = format!("--volume {text} is not a valid volume");
            return Err(Failure::usage(message, remedy).at("volume"));
        }
    };
    let path = if path.len() > 1 { path.trim_end_matches('/') } else { path };
    let is_name = !host_path.contains('/') && !host_path.starts_with(['.', '~']);
    let (name, host_path) = if is_name { (host_path, "") } else { ("", host_path) };
    Ok(v1::Volume {
        name: name.to_owned(),
        path: path.to_owned(),
        host_path: host_path.to_owned(),
        read_only: options.contains(&"ro"),
        no_copy: options.contains(&"nocopy"),
        sub_path: sub_path.unwrap_or_default().to_owned(),
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_and_volumes_are_read_as_docker_writes_them() {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let flags = SettingsFlags {
            ports: texts(&["8080", "admin=auto"]),
            volumes: texts(&["/data", "/srv/media:/media:ro"]),
            ..SettingsFlags::default()
        };
        let settings = flags.to_proto().unwrap();
        let ports = [("admin".to_owned(), 0), ("tcp-8080".to_owned(), 8_080)];
        assert_eq!(settings.ports, BTreeMap::from(ports));
        let volume = |path: &str, host_path: &str, read_only| v1::Volume {
            path: path.to_owned(),
            host_path: host_path.to_owned(),
            read_only,
            ..Default::default()
        };
        assert_eq!(
            settings.volumes,
            [volume("/data", "", false), volume("/media", "/srv/media", true)]
        );
        for bad in ["http", "0", "http=70000"] {
            assert!(port(bad).is_err(), "{bad}");
        }
        assert_eq!(super::volume("/srv:/data:Z").unwrap().path, "/data");
        assert_eq!(super::volume("pgdata:/data").unwrap().name, "pgdata");
        let part = super::volume("data:/logs:ro,nocopy,subpath=app/logs").unwrap();
        assert_eq!((part.read_only, part.no_copy, &*part.sub_path), (true, true, "app/logs"));
        assert!(super::volume("/a:/b:/c").is_err());
    }
}
