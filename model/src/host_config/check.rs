//! The rules for the fields of a configuration.

use super::{ConfigContent, ConfigFile, HostConfig, fill::Piece, vital::is_vital};
use crate::{
    Grant, HostAction, Name, Operation, Rejection,
    catalog::volume::is_plain,
    decide::check::{self, CheckResult},
    is_label_key,
    limits::{CONFIG_ENTRIES_MAX, CONFIG_FILES_MAX, CONFIG_MAX_BYTES, FACT_MAX_BYTES},
    rejection::Code,
};
use std::path::Path;

/// Folders whose files do not outlast a reboot, or hold the host's consent.
const RESERVED: [&str; 6] = ["/proc", "/sys", "/dev", "/run", "/var/run", "/etc/muster"];
/// The settings that `allow` gives. Control has to know them, so that it takes none from a job.
const GRANT_KEYS: [&str; 7] = [
    "containers.host_paths",
    "containers.capabilities",
    "containers.groups",
    "containers.cdi_devices",
    "containers.docker_paths",
    "containers.privileged",
    "executables.allow_root",
];

fn invalid(field: &str, message: String, remedy: &str) -> CheckResult {
    let rejection = Code::ObjectField.reject(message).at(format!("spec.{field}"));
    Err(Rejection { remedy: remedy.to_owned(), ..rejection })
}

impl HostConfig {
    pub(crate) fn check(&self) -> CheckResult {
        self.operation().check()?;
        check::labels(&self.selector, "spec.selector", 10)?;
        self.content.check()
    }

    /// Its operation, as yet without the rollout.
    pub(crate) fn operation(&self) -> Operation {
        Operation {
            action: HostAction::Configure,
            hosts: self.hosts.clone(),
            selector: self.selector.clone(),
            parallel: self.parallel,
            repeat: false,
            now: self.now,
            soak_ms: self.soak_ms.into(),
            version: Default::default(),
            delete_data: Default::default(),
            config: Default::default(),
        }
    }
}

impl ConfigContent {
    fn check(&self) -> CheckResult {
        for (field, number, max) in [
            ("spec.allow", self.allow.len(), CONFIG_ENTRIES_MAX),
            ("spec.settings", self.settings.len(), CONFIG_ENTRIES_MAX),
            ("spec.files", self.files.len(), CONFIG_FILES_MAX),
        ] {
            if number > max {
                return Err(check::too_many(field, number, max));
            }
        }
        let bytes = self.texts().map(str::len).sum::<usize>() + self.reload.len();
        if bytes > CONFIG_MAX_BYTES {
            return Err(check::too_large("spec", bytes, CONFIG_MAX_BYTES));
        }
        if self.reload.contains('\0') {
            return invalid("reload", "the command has a zero byte".to_owned(), "remove it");
        }
        self.allow.iter().try_for_each(|word| check_permission(word))?;
        self.settings.iter().try_for_each(|(key, value)| check_setting(key, value))?;
        self.files.iter().try_for_each(|(path, file)| self.check_file(path, file))
    }

    fn check_file(&self, path: &str, file: &ConfigFile) -> CheckResult {
        let is_below = |outer: &str| Path::new(path).starts_with(outer);
        let is_account = |name: &str| check::label_word(name.trim_matches('_'));
        let (rule, remedy) = if !is_plain(path)
            || path.len() > FACT_MAX_BYTES
            || path.contains(char::is_control)
            || path.contains("${")
        {
            ("is no plain path", "write up to 256 bytes from / on, without .. and placeholders")
        } else if RESERVED.into_iter().any(is_below) || path.starts_with("/var/lib/muster") {
            ("belongs to the running system or to muster", "use settings, or another file in /etc")
        } else if is_vital(path) {
            (
                "could keep the machine or its agent from starting, and then nothing would revert it",
                "use another file in /etc or /usr/local, or change it in the system's image or packages",
            )
        } else if self.files.keys().any(|other| other != path && is_below(other)) {
            ("lies below another file", "remove one of the two")
        } else if file.mode.is_some_and(|mode| mode > 0o777) {
            ("has a mode above 0777", "write it like \"0644\"")
        } else if file.owner.len() > 64
            || !file.owner.is_empty() && !file.owner.splitn(2, ':').all(is_account)
        {
            ("has an invalid owner", "write USER or USER:GROUP")
        } else {
            return check_placeholders("files", &file.text);
        };
        invalid("files", format!("{} {rule}", check::shown(path)), remedy)
    }
}

fn check_permission(word: &str) -> CheckResult {
    let rule = match word.parse::<Grant>() {
        Err(rule) => rule,
        Ok(Grant::Managed) => "only the host itself can consent",
        Ok(_) if word.contains("${") => "a permission has no placeholder",
        Ok(_) => return Ok(()),
    };
    invalid("allow", format!("{}: {rule}", check::shown(word)), "correct or remove it")
}

fn check_setting(key: &str, value: &str) -> CheckResult {
    let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(is_letter);
    let has_label = || Piece::all_in(value).iter().any(|piece| matches!(piece, Piece::Label(_)));
    let (rule, remedy) = if key.len() > FACT_MAX_BYTES
        || !key.contains('.')
        || !key.split('.').all(is_word)
    {
        ("is not of the form SECTION.KEY", "docs/settings.md lists the settings of the agent")
    } else if ["host.managed", "host.boot_id_file"].contains(&key) || key.starts_with("memory.") {
        ("can be set only on the host", "remove it")
    } else if GRANT_KEYS.contains(&key) {
        ("is a permission", "write it in spec.allow, as for `muster agent allow`")
    } else if (key.ends_with("_command") || value.trim_start().starts_with('[')) && has_label() {
        ("is a command or a list, so it cannot have a label", "write one configuration per value")
    } else {
        return check_placeholders("settings", value);
    };
    invalid("settings", format!("{} {rule}", check::shown(key)), remedy)
}

fn check_placeholders(field: &str, text: &str) -> CheckResult {
    for piece in Piece::all_in(text) {
        let (shown, remedy) = match piece {
            Piece::Label(label) if !is_label_key(label.key) => {
                (check::shown(label.label), "correct the key of the label")
            }
            Piece::Secret(name, key) if Name::new(name).is_err() || !check::label_word(key) => {
                (format!("secret.{}", check::shown(name)), "write ${secret.NAME.KEY}")
            }
            _ => continue,
        };
        return invalid(field, format!("the placeholder {shown} is invalid"), remedy);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_that_could_harm_a_host_is_rejected() {
        let check = |json: &str| serde_json::from_str::<ConfigContent>(json).unwrap().check();
        let right = r#"{"allow":["root"],"settings":{"network.proxy":"${host.labels.proxy}"},
            "files":{"/etc/a":{"owner":"_chrony:0","mode":511},"/etc/ab":{},"/device":{}}}"#;
        assert!(check(right).is_ok());
        for (wrong, rule) in [
            (r#"{"allow":["managed"]}"#, "consent"),
            (r#"{"allow":["host_paths=/${host.name}"]}"#, "placeholder"),
            (r#"{"settings":{"data":"/"}}"#, "SECTION.KEY"),
            (r#"{"settings":{"host.managed":"false"}}"#, "only on the host"),
            (r#"{"settings":{"containers.privileged":"true"}}"#, "permission"),
            (r#"{"settings":{"host.reboot_command":"${host.labels.a}"}}"#, "label"),
            (r#"{"settings":{"a.b":"[\"${cluster.labels.a}\"]"}}"#, "label"),
            (r#"{"settings":{"a.b":"${secret.wifi}"}}"#, "placeholder"),
            (r#"{"files":{"/etc/../proc/a":{}}}"#, "plain"),
            (r#"{"files":{"/etc/muster/agent.toml":{}}}"#, "muster"),
            (r#"{"files":{"/var/lib/muster-agent/a":{}}}"#, "muster"),
            (r#"{"files":{"/etc/fstab":{}}}"#, "nothing would revert it"),
            (r#"{"files":{"/etc/a":{},"/etc/a/b":{}}}"#, "below"),
            (r#"{"files":{"/etc/a":{"mode":2541}}}"#, "mode"),
            (r#"{"files":{"/etc/a":{"owner":"a:"}}}"#, "owner"),
        ] {
            assert!(check(wrong).unwrap_err().message.contains(rule), "{wrong}");
        }
    }
}
