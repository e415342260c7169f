//! The permissions that the owner of a host gives jobs in its agent's settings.

use super::volume::is_plain;
use crate::{
    AgentCapabilities, Component, ContainerOptions, DEFAULT_CAPABILITIES, FURTHER_CAPABILITIES,
    Host, Privileges, Process, capability_name, decide::check, limits::FACT_MAX_BYTES,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

/// The name that stands for all CDI devices of a kind.
pub const CDI_ALL: &str = "all";
/// The highest `nice` limit that allows no priority above the usual one.
const NICE_USUAL: u64 = 20;

/// One permission. Its text is `SETTING=VALUE`, `privileged`, `root` or `managed`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grant {
    /// A path, with everything below it.
    HostPath(String),
    /// A capability of Linux.
    Capability(String),
    /// A supplementary group.
    Group(String),
    /// A device of the Container Device Interface.
    CdiDevice(String),
    /// A path from which Docker's data may be imported. No container needs it, and control does not learn of it.
    DockerPath(String),
    /// Privileged mode, which includes all capabilities and groups.
    Privileged,
    /// Root, for executables that ask for it.
    Root,
    /// The consent to configurations from the control plane, which can give all others.
    Managed,
}

/// Splits the name of a CDI device, such as `nvidia.com/gpu=0`, into its kind and its own name.
pub fn cdi_name(text: &str) -> Option<(&str, &str)> {
    let is_word = |word: &str, signs: &str| {
        let is_end = |letter: char| letter.is_ascii_alphanumeric();
        word.starts_with(is_end)
            && word.ends_with(is_end)
            && word.chars().all(|letter| is_end(letter) || signs.contains(letter))
    };
    let (kind, name) = text.split_once('=').filter(|_| text.len() <= FACT_MAX_BYTES)?;
    let (vendor, class) = kind.split_once('/')?;
    (is_word(vendor, "._-") && is_word(class, "._-") && is_word(name, "._-:"))
        .then_some((kind, name))
}

/// Whether a character could hide or reorder the text that the owner of a host reads.
fn is_hidden(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

impl Grant {
    /// The section of the agent's settings that has a key of [`Self::parts`].
    pub fn section(key: &str) -> &'static str {
        match key {
            "allow_root" => "executables",
            "managed" => "host",
            _ => "containers",
        }
    }

    /// Its key in the agent's settings, and its item if that setting is a list.
    pub fn parts(&self) -> (&'static str, Option<&str>) {
        match self {
            Self::HostPath(path) => ("host_paths", Some(path)),
            Self::Capability(name) => ("capabilities", Some(name)),
            Self::Group(name) => ("groups", Some(name)),
            Self::CdiDevice(name) => ("cdi_devices", Some(name)),
            Self::DockerPath(path) => ("docker_paths", Some(path)),
            Self::Privileged => ("privileged", None),
            Self::Root => ("allow_root", None),
            Self::Managed => ("managed", None),
        }
    }

    /// Its text as one word of a shell command.
    pub fn shell_word(&self) -> String {
        let word = self.to_string();
        let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "_-./=:".contains(c));
        if is_plain { word } else { format!("'{}'", word.replace('\'', "'\\''")) }
    }

    /// Whether a host that has it needs no `other`.
    pub fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::HostPath(outer), Self::HostPath(path)) => {
                std::path::Path::new(path).starts_with(outer)
            }
            (Self::CdiDevice(allowed), Self::CdiDevice(name)) => includes_cdi(allowed, name),
            (Self::Privileged, Self::Capability(_) | Self::Group(_)) => true,
            _ => self == other,
        }
    }

    /// The keys of the agent's settings that have exactly these grants, with their values in TOML.
    pub fn settings<'a>(all: impl IntoIterator<Item = &'a Self>) -> BTreeMap<&'static str, String> {
        let escaped = |letter: char| match letter {
            '"' | '\\' => format!("\\{letter}"),
            _ if is_hidden(letter) => format!("\\u{:04X}", u32::from(letter)),
            _ => letter.to_string(),
        };
        let quoted = |item: &str| format!("\"{}\"", item.chars().map(escaped).collect::<String>());
        let mut lists = BTreeMap::<_, Vec<String>>::new();
        for (key, item) in all.into_iter().map(Self::parts) {
            lists.entry(key).or_default().extend(item.map(quoted));
        }
        let value = |items: Vec<String>| match items.join(", ") {
            items if items.is_empty() => "true".to_owned(),
            items => format!("[{items}]"),
        };
        lists.into_iter().map(|(key, items)| (key, value(items))).collect()
    }
}

fn includes_cdi(allowed: &str, name: &str) -> bool {
    allowed == name
        || cdi_name(name).is_some_and(|(kind, _)| cdi_name(allowed) == Some((kind, CDI_ALL)))
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            (key, Some(item)) => write!(f, "{key}={item}"),
            _ if *self == Self::Root => f.write_str(crate::ROOT),
            (key, None) => f.write_str(key),
        }
    }
}

impl FromStr for Grant {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        if value.len() > FACT_MAX_BYTES || value.contains(is_hidden) {
            return Err("a value has at most 256 bytes, and no invisible characters");
        }
        let (path, capability) = (value.trim_end_matches('/'), capability_name(value));
        let mut capabilities = DEFAULT_CAPABILITIES.iter().chain(&FURTHER_CAPABILITIES);
        match key {
            "host_paths" if value == "/" => Ok(Self::HostPath(value.to_owned())),
            "host_paths" if is_plain(path) => Ok(Self::HostPath(path.to_owned())),
            "docker_paths" if is_plain(path) => Ok(Self::DockerPath(path.to_owned())),
            "host_paths" | "docker_paths" => {
                Err("expected a path that begins with / and has no ..")
            }
            "capabilities" if capabilities.any(|known| *known == capability) => {
                Ok(Self::Capability(capability))
            }
            "capabilities" => Err("expected a capability of Linux, such as NET_ADMIN"),
            "groups" if check::label_word(value) => Ok(Self::Group(value.to_owned())),
            "groups" => Err("expected the name or number of a group"),
            "cdi_devices" if cdi_name(value).is_some() => Ok(Self::CdiDevice(value.to_owned())),
            "cdi_devices" => Err("expected a CDI name, such as nvidia.com/gpu=all"),
            "privileged" if text == key || value == "true" => Ok(Self::Privileged),
            "root" if text == key => Ok(Self::Root),
            "managed" if text == key => Ok(Self::Managed),
            _ => Err(
                "expected host_paths=PATH, capabilities=NAME, groups=NAME, cdi_devices=NAME, docker_paths=PATH, privileged, root or managed",
            ),
        }
    }
}

impl ContainerOptions {
    /// The ulimit that allows a priority above that of the agent, with its highest usual value. It needs `SYS_NICE`.
    pub fn raised_priority(&self) -> Option<(&'static str, u64)> {
        [("rtprio", 0), ("nice", NICE_USUAL)].into_iter().find(|(name, usual)| {
            self.ulimits.get(*name).is_some_and(|limit| limit.hard.cast_unsigned() > *usual)
        })
    }
}

impl Process {
    /// Its devices that are CDI names.
    pub fn cdi_devices(&self) -> impl Iterator<Item = &str> {
        self.devices.iter().map(String::as_str).filter(|device| cdi_name(device).is_some())
    }

    /// Its devices that are paths.
    pub fn device_files(&self) -> impl Iterator<Item = &str> {
        self.devices.iter().map(String::as_str).filter(|device| cdi_name(device).is_none())
    }

    /// Everything that its host has to allow.
    pub fn grants(&self) -> BTreeSet<Grant> {
        let options = &*self.container;
        let added = options.cap_add.iter().map(String::as_str);
        let capabilities = added
            .filter(|name| !DEFAULT_CAPABILITIES.contains(name))
            .chain(options.raised_priority().map(|_| "SYS_NICE"));
        let paths = self.guarded_host_paths().map(|path| Grant::HostPath(path.to_owned()));
        paths
            .chain(capabilities.map(|name| Grant::Capability(name.to_owned())))
            .chain(options.groups.iter().cloned().map(Grant::Group))
            .chain(self.cdi_devices().map(|name| Grant::CdiDevice(name.to_owned())))
            .chain(options.privileged.then_some(Grant::Privileged))
            .collect()
    }
}

impl Privileges {
    /// Whether containers may have this CDI device. Privileged mode does not include it.
    pub fn allow_cdi(&self, name: &str) -> bool {
        self.cdi_devices.iter().any(|allowed| includes_cdi(allowed, name))
    }
}

impl AgentCapabilities {
    /// Whether the host's settings for containers include a grant.
    pub fn has(&self, grant: &Grant) -> bool {
        let own = &*self.privileges;
        match grant {
            Grant::HostPath(path) => self.allows(path),
            Grant::Capability(name) => own.privileged || own.capabilities.contains(name),
            Grant::Group(name) => own.privileged || own.groups.contains(name),
            Grant::CdiDevice(name) => own.allow_cdi(name),
            Grant::DockerPath(_) | Grant::Root | Grant::Managed => false,
            Grant::Privileged => own.privileged,
        }
    }
}

impl Component {
    /// Kind of a device that a CDI specification of the host describes.
    pub const CDI_DEVICE: &str = "cdi-device";
}

impl Host {
    /// Whether its agent has found a specification of this CDI device.
    pub fn has_cdi_device(&self, name: &str) -> bool {
        let mut parts = self.facts.components.iter();
        parts.any(|part| part.kind == Component::CDI_DEVICE && part.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_read_as_they_are_written() {
        for text in [
            "host_paths=/",
            "groups=44",
            "cdi_devices=nvidia.com/gpu=0:1",
            "privileged",
            "root",
            "managed",
        ] {
            assert_eq!(text.parse::<Grant>().unwrap().shell_word(), text);
        }
        let all = [r#"host_paths=/a 'b"\$(c)/"#, "capabilities=cap_net_admin", "privileged=true"];
        let all = all.map(|text| text.parse::<Grant>().unwrap());
        assert_eq!(all[0].shell_word(), r#"'host_paths=/a '\''b"\$(c)'"#);
        let values = Vec::from_iter(Grant::settings(&all).into_values());
        assert_eq!(values, [r#"["NET_ADMIN"]"#, r#"["/a 'b\"\\$(c)"]"#, "true"]);
        for wrong in [
            "host_paths=",
            "host_paths=srv",
            "host_paths=/srv/../etc",
            "host_paths=/a\nb",
            "host_paths=/a\u{202e}b",
            "capabilities=FLY",
            "groups=",
            "cdi_devices=nvidia.com/gpu",
            "privileged=false",
            "privileged=",
            "root=false",
            "subnet=10.0.0.0/8",
        ] {
            assert!(wrong.parse::<Grant>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn all_includes_the_devices_of_its_kind_only() {
        assert!(includes_cdi("nvidia.com/gpu=all", "nvidia.com/gpu=1"));
        assert!(!includes_cdi("nvidia.com/gpu=1", "nvidia.com/gpu=all"));
        assert!(!includes_cdi("nvidia.com/gpu=all", "nvidia.com/gds=all"));
    }
}
