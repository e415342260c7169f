//! Converts configurations of hosts.

use super::{
    field::{self, FieldResult},
    infrastructure::{duration_ms, duration_text},
    operation::USUAL_PARALLEL,
};
use crate::{reason::bad_field, v1};
use model::{ConfigContent, ConfigFile, Grant, HostConfig, Name};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn to_proto(config: &HostConfig) -> v1::HostConfigSpec {
    let HostConfig { hosts, selector, content, parallel, soak_ms, now } = config;
    let ConfigContent { allow, settings, files, reload, reboot } = content;
    let file_to_proto = |file: &ConfigFile| v1::HostFile {
        text: file.text.clone(),
        mode: file.mode.map(|mode| format!("{mode:04o}")).unwrap_or_default(),
        owner: file.owner.clone(),
    };
    v1::HostConfigSpec {
        hosts: hosts.iter().map(Name::to_string).collect(),
        selector: selector.clone(),
        all: hosts.is_empty() && selector.is_empty(),
        allow: allow.iter().cloned().collect(),
        settings: settings.clone(),
        files: files.iter().map(|(path, file)| (path.clone(), file_to_proto(file))).collect(),
        reload: reload.clone(),
        reboot: *reboot,
        parallel: *parallel,
        soak: soak_ms.map(duration_text).unwrap_or_default(),
        now: *now,
    }
}

pub(super) fn from_proto(spec: v1::HostConfigSpec) -> FieldResult<HostConfig> {
    // A list that a script left empty must not configure the fleet.
    if spec.all != (spec.hosts.is_empty() && spec.selector.is_empty()) {
        return Err(bad_field(
            "hosts",
            "a configuration is for some hosts or for all",
            "set hosts or selector, or else `all: true`",
        ));
    }
    let mut allow = BTreeSet::new();
    for (position, word) in spec.allow.iter().enumerate() {
        let grant = word.parse::<Grant>().map_err(|rule| {
            bad_field(&format!("allow[{position}]"), rule, "write it as for `muster agent allow`")
        })?;
        allow.insert(grant.to_string());
    }
    let mut files = BTreeMap::new();
    for (path, file) in spec.files {
        let mode = Some(file.mode.as_str()).filter(|text| !text.is_empty());
        let mode = mode.map(|text| u32::from_str_radix(text, 8)).transpose().map_err(|_bad| {
            bad_field("files", "the mode of a file is no octal number", "write it like \"0644\"")
        })?;
        files.insert(path, ConfigFile { text: file.text, mode, owner: file.owner });
    }
    let soak = Some(spec.soak).filter(|text| !text.is_empty());
    Ok(HostConfig {
        hosts: field::name_set("hosts", &spec.hosts)?,
        selector: spec.selector,
        content: ConfigContent {
            allow,
            settings: spec.settings,
            files,
            reload: spec.reload,
            reboot: spec.reboot,
        },
        parallel: if spec.parallel == 0 { USUAL_PARALLEL } else { spec.parallel },
        soak_ms: soak.map(|text| duration_ms("soak", &text, 0)).transpose()?,
        now: spec.now,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_is_stored_in_one_spelling_and_names_its_hosts() {
        let spec = |word: &str, mode: &str| v1::HostConfigSpec {
            all: true,
            allow: vec![word.to_owned()],
            files: [("/a".into(), v1::HostFile { mode: mode.into(), ..Default::default() })].into(),
            ..Default::default()
        };
        let stored = from_proto(spec("capabilities=cap_net_admin", "640")).unwrap();
        assert_eq!(stored.content.files["/a"].mode, Some(0o640));
        let written = v1::HostConfigSpec { parallel: 10, ..spec("capabilities=NET_ADMIN", "0640") };
        assert_eq!(to_proto(&stored), written);
        let field_of = |wrong| from_proto(wrong).unwrap_err().field;
        assert_eq!(field_of(spec("fly", "")), "allow[0]");
        assert_eq!(field_of(spec("root", "rw-")), "files");
        assert_eq!(field_of(v1::HostConfigSpec::default()), "hosts");
    }
}
