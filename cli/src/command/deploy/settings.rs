//! The flags of `muster deploy` that change how an image's program is started.

use crate::failure::Failure;
use api::v1;
use std::{collections::BTreeMap, net::IpAddr};

/// Changes of an application's settings. Empty ones change nothing.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct SettingsFlags {
    /// Port to publish, such as 8080, http=8080, http=auto, 8081:80 or 127.0.0.1:53:53/udp; repeat for more
    #[arg(short = 'p', long = "port", visible_alias = "publish", value_name = "[NAME=]PORT")]
    ports: Vec<String>,
    /// Network of a container [default: the present one, and private for a new container]
    #[arg(long, value_parser = ["private", "host", "none"])]
    network: Option<String>,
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
    /// User in a container, as USER or USER:GROUP; for an executable, root or nobody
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
        let (mut ports, mut publish) = (BTreeMap::new(), BTreeMap::new());
        for text in &self.ports {
            let (name, number, published) = port(text).ok_or_else(|| {
                let remedy = "write a number from 1 to 65535, NAME=NUMBER, NAME=auto, or [ADDRESS:]HOST_PORT:CONTAINER_PORT[/udp]";
                Failure::usage(format!("--port {text} is not a valid port"), remedy).at("port")
            })?;
            publish.extend(published.map(|own| (name.clone(), own)));
            if ports.insert(name, number).is_some() {
                let message = format!("--port {text}: another port has this name");
                return Err(Failure::usage(message, "give each port its own name").at("port"));
            }
        }
        Ok(v1::ApplicationSettings {
            on_disconnect: 0,
            ports,
            publish,
            network: self.network.clone().unwrap_or_default(),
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

/// Reads `8080`, `http=8080`, `http=auto` or `[NAME=][ADDRESS:]HOST_PORT:CONTAINER_PORT[/PROTOCOL]`.
fn port(text: &str) -> Option<(String, u32, Option<v1::PublishedPort>)> {
    let number = |text: &str| text.parse::<u16>().ok().filter(|own| *own > 0).map(u32::from);
    let (name, mut outside) = text.split_once('=').map_or((None, text), |(a, b)| (Some(a), b));
    let (mut protocol, mut published) = ("tcp", None);
    if let Some((before, inside)) = outside.rsplit_once(':') {
        let (address, target);
        (target, protocol) = inside.split_once('/').unwrap_or((inside, protocol));
        (address, outside) = before.rsplit_once(':').unwrap_or(("", before));
        let address = address.trim_matches(['[', ']']);
        if !address.is_empty() && address.parse::<IpAddr>().is_err() {
            return None;
        }
        let kind = match protocol {
            "tcp" => v1::Protocol::Unspecified,
            "udp" => v1::Protocol::Udp,
            _ => return None,
        };
        let (target, address) = (number(target)?, address.to_owned());
        published =
            Some(v1::PublishedPort { target, protocol: kind.into(), address, cluster_only: false });
    }
    let name = name.map_or_else(|| format!("{protocol}-{outside}"), str::to_owned);
    Some((name, if outside == "auto" { 0 } else { number(outside)? }, published))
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
        for bad in
            ["http", "0", "http=70000", "80:", ":80", "web:80:80", "80:80/sctp", "80-81:80-81"]
        {
            assert!(port(bad).is_none(), "{bad}");
        }
        let to = |target, protocol: v1::Protocol, address: &str| {
            Some(v1::PublishedPort {
                target,
                protocol: protocol.into(),
                address: address.into(),
                cluster_only: false,
            })
        };
        let (tcp, udp) = (v1::Protocol::Unspecified, v1::Protocol::Udp);
        for (text, name, number, published) in [
            ("8081:80", "tcp-8081", 8_081, to(80, tcp, "")),
            ("http=auto:80/tcp", "http", 0, to(80, tcp, "")),
            ("127.0.0.1:54:53/udp", "udp-54", 54, to(53, udp, "127.0.0.1")),
            ("[::1]:81:80", "tcp-81", 81, to(80, tcp, "::1")),
        ] {
            assert_eq!(port(text), Some((name.to_owned(), number, published)));
        }
        assert_eq!(super::volume("/srv:/data:Z").unwrap().path, "/data");
        assert_eq!(super::volume("pgdata:/data").unwrap().name, "pgdata");
        let part = super::volume("data:/logs:ro,nocopy,subpath=app/logs").unwrap();
        assert_eq!((part.read_only, part.no_copy, &*part.sub_path), (true, true, "app/logs"));
        assert!(super::volume("/a:/b:/c").is_err());
    }
}
