//! The flags of `muster deploy` that change how an image's program is started.
//!
//! They are kept as an annotation of the package, so that a later `muster deploy` without them changes nothing.

use crate::failure::Failure;
use api::v1;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Changes of an image's defaults. Empty ones change nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ProcessFlags {
    /// Port instead of those that the image exposes, such as 8080, http=8080 or http=auto; repeat for more
    #[arg(long = "port", value_name = "[NAME=]PORT")]
    ports: Vec<String>,
    /// Folder of the job's data, or of the host, for a container; repeat for more
    #[arg(long = "volume", value_name = "[HOST_PATH:]PATH[:ro]")]
    volumes: Vec<String>,
    /// Device of the host for a container, such as /dev/ttyUSB0; repeat for more
    #[arg(long = "device", value_name = "PATH")]
    devices: Vec<String>,
    /// Program to run in a container instead of the image's
    #[arg(long, value_name = "PROGRAM")]
    command: Option<String>,
    /// User in a container, as USER or USER:GROUP
    #[arg(long)]
    user: Option<String>,
    /// Folder in which the program of a container starts
    #[arg(long, value_name = "PATH")]
    workdir: Option<String>,
    /// File with values for a Helm chart; repeat for more, of which later ones win
    #[arg(long = "values", value_name = "FILE", value_parser = values)]
    values: Vec<String>,
    /// Value for a Helm chart, such as image.tag=1.2; repeat for more
    #[arg(long = "set", value_name = "PATH=VALUE", value_parser = set)]
    set: Vec<(String, String)>,
    /// Kubernetes namespace for a Helm chart [default: default]
    #[arg(long)]
    namespace: Option<String>,
    /// Install a Helm chart again when somebody changes its objects on the cluster
    #[arg(long)]
    correct_drift: bool,
    /// Arguments of the program, after --
    #[arg(last = true, value_name = "ARGUMENT")]
    args: Vec<String>,
}

impl ProcessFlags {
    /// The key of the annotation.
    pub(super) const ANNOTATION: &str = "muster/deploy-flags";

    /// Takes over what was given earlier, where these flags say nothing.
    pub(super) fn or(self, earlier: Self) -> Self {
        let list = |own: Vec<String>, earlier| if own.is_empty() { earlier } else { own };
        Self {
            ports: list(self.ports, earlier.ports),
            volumes: list(self.volumes, earlier.volumes),
            devices: list(self.devices, earlier.devices),
            command: self.command.or(earlier.command),
            user: self.user.or(earlier.user),
            workdir: self.workdir.or(earlier.workdir),
            values: list(self.values, earlier.values),
            set: if self.set.is_empty() { earlier.set } else { self.set },
            namespace: self.namespace.or(earlier.namespace),
            correct_drift: self.correct_drift || earlier.correct_drift,
            args: list(self.args, earlier.args),
        }
    }

    /// The names of these flags for `--unset`.
    pub(super) const NAMES: [&str; 11] = [
        "port",
        "volume",
        "device",
        "command",
        "user",
        "workdir",
        "values",
        "set",
        "namespace",
        "correct-drift",
        "args",
    ];

    /// Forgets the flags with these names.
    pub(super) fn without(mut self, names: &[String]) -> Self {
        for name in names {
            match name.as_str() {
                "port" => self.ports.clear(),
                "volume" => self.volumes.clear(),
                "device" => self.devices.clear(),
                "command" => self.command = None,
                "user" => self.user = None,
                "workdir" => self.workdir = None,
                "args" => self.args.clear(),
                "values" => self.values.clear(),
                "set" => self.set.clear(),
                "namespace" => self.namespace = None,
                "correct-drift" => self.correct_drift = false,
                _ => {}
            }
        }
        self
    }

    /// Changes an application as the flags say.
    pub(super) fn change(&self, application: &mut v1::Application) -> Result<(), Failure> {
        if !self.ports.is_empty() {
            application.ports.clear();
            for text in &self.ports {
                let (name, number) = port(text)?;
                if application.ports.insert(name, number).is_some() {
                    let message = format!("--port {text}: there is another port of this name");
                    return Err(Failure::usage(message, "give each a name of its own").at("port"));
                }
            }
        }
        let mut process = application.process.take().unwrap_or_default();
        let add = |own: &[String], to: &mut Vec<String>| {
            if !own.is_empty() {
                *to = own.to_vec();
            }
        };
        add(&self.devices, &mut process.devices);
        add(&self.args, &mut process.args);
        add(self.command.as_slice(), &mut process.command);
        for text in &self.volumes {
            let volume = volume(text)?;
            // Copies with data of their own are told apart.
            application.stateless &= !volume.host_path.is_empty();
            process.volumes.push(volume);
        }
        for (at, text) in self.values.iter().enumerate() {
            process.files.insert(format!("{at:02}-values.yaml"), text.clone());
        }
        for (name, value) in &self.set {
            let value = v1::Value { value: Some(v1::value::Value::Literal(value.clone())) };
            application.env.insert(name.clone(), value);
        }
        process.namespace = self.namespace.clone().unwrap_or_default();
        process.correct_drift = self.correct_drift;
        process.user = self.user.clone().unwrap_or_default();
        process.working_dir = self.workdir.clone().unwrap_or_default();
        application.process = Some(process);
        Ok(())
    }
}

/// The text of a file with values.
fn values(path: &str) -> Result<String, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    for document in crate::manifest::split(&text) {
        match crate::manifest::read_yaml::<serde::de::IgnoredAny>(&document) {
            // Helm takes the last of equal keys.
            Err(failure) if !failure.message.contains("is there twice") => {
                return Err(failure.message);
            }
            _ => {}
        }
    }
    Ok(text)
}

/// Reads `image.tag=1.2`. In an environment `__` stands for the dot.
fn set(text: &str) -> Result<(String, String), String> {
    let (path, value) = crate::parse::pair(text)?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
    match path.chars().all(is_plain) {
        true => Ok((path.replace('.', "__"), value)),
        false => {
            Err("a path has letters, digits, '_' and dots; write others into a file for --values"
                .into())
        }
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
        let remedy = "write a number from 1 to 65535, NAME=NUMBER or NAME=auto";
        Failure::usage(format!("--port {text} names no port"), remedy).at("port")
    })
}

/// Reads `[HOST_PATH:]PATH[:ro]`. The cluster checks the paths.
fn volume(text: &str) -> Result<v1::Volume, Failure> {
    let mut parts: Vec<&str> = text.split(':').collect();
    let read_only = parts.last() == Some(&"ro");
    if parts.len() > 1 && ["ro", "rw", "z", "Z"].contains(&parts[parts.len() - 1]) {
        parts.pop();
    }
    let (host_path, path) = match parts[..] {
        [path] => ("", path),
        [host_path, path] => (host_path, path),
        _ => {
            let remedy = "write PATH, HOST_PATH:PATH or HOST_PATH:PATH:ro";
            let message = format!("--volume {text} names no volume");
            return Err(Failure::usage(message, remedy).at("volume"));
        }
    };
    Ok(v1::Volume { path: path.to_owned(), host_path: host_path.to_owned(), read_only })
}

/// The flags that an earlier `muster deploy` stored with a package.
pub(super) fn stored(annotations: &BTreeMap<String, String>) -> ProcessFlags {
    let text = annotations.get(ProcessFlags::ANNOTATION);
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_replace_defaults_and_earlier_flags() {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let earlier = ProcessFlags {
            ports: texts(&["80"]),
            user: Some("web".to_owned()),
            ..ProcessFlags::default()
        };
        let now = ProcessFlags {
            ports: texts(&["8080", "admin=auto"]),
            volumes: texts(&["/data", "/srv/media:/media:ro"]),
            ..ProcessFlags::default()
        };
        let mut application = v1::Application::default();
        application.ports.insert("tcp-80".to_owned(), 80);
        now.or(earlier).change(&mut application).unwrap();
        let ports = [("admin".to_owned(), 0), ("tcp-8080".to_owned(), 8_080)];
        assert_eq!(application.ports, BTreeMap::from(ports));
        let process = application.process.unwrap();
        assert_eq!(process.user, "web");
        let volume = |path: &str, host_path: &str, read_only| v1::Volume {
            path: path.to_owned(),
            host_path: host_path.to_owned(),
            read_only,
        };
        let wanted = [volume("/data", "", false), volume("/media", "/srv/media", true)];
        assert_eq!(process.volumes, wanted);
        for bad in ["http", "0", "http=70000"] {
            assert!(port(bad).is_err(), "{bad}");
        }
        assert_eq!(super::volume("/srv:/data:Z").unwrap().path, "/data");
        assert!(super::volume("/a:/b:/c").is_err());
    }
}
