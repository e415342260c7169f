//! Keeps passwords and private keys out of host configurations, which viewers read.

use super::{files::of_values, visible};
use crate::{import::compose::passwords, path::quoted};
use api::v1::{self, document::Draft, object_spec::Spec};
use model::Rejection;

/// The beginnings of the paths of files in which `passwd:` and `NOPASSWD:` are keywords.
const WITH_KEYWORDS: [&str; 2] = ["/etc/nsswitch.conf", "/etc/sudoers"];
const REMEDY: &str = "store it with `muster secret set`, and write ${secret.NAME.KEY} in its place";

/// Rejects a host configuration with a password in its own text. Other documents pass.
///
/// # Errors
/// `INVALID_OPTION`, which names the place but not the password.
pub fn check_host_config(document: &v1::Document) -> Result<(), Rejection> {
    let Some(Draft::Object(draft)) = &document.draft else { return Ok(()) };
    let Some(v1::ObjectSpec { spec: Some(Spec::HostConfig(config)) }) = &draft.spec else {
        return Ok(());
    };
    check(config)
}

fn check(config: &v1::HostConfigSpec) -> Result<(), Rejection> {
    for (key, value) in &config.settings {
        // The address of a proxy needs no scheme.
        let is_bare_proxy = key == "network.proxy" && !value.contains("://");
        let scheme = if is_bare_proxy { "http://" } else { "" };
        if passwords::is_in(&format!("{scheme}{value}")) {
            return Err(visible("spec.settings", &quoted(key), REMEDY));
        }
    }
    for (path, file) in &config.files {
        let has_keywords = WITH_KEYWORDS.into_iter().any(|start| path.starts_with(start));
        if !has_keywords && passwords::in_file(path, file.text.as_bytes(), &of_values(&file.text)) {
            return Err(visible("spec.files", &quoted(path), REMEDY));
        }
    }
    if passwords::is_in(&config.reload) {
        let remedy = "read it from a file whose text is ${secret.NAME.KEY}";
        return Err(visible("spec.reload", "the command", remedy));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_passwords_are_rejected_and_references_are_not() {
        let proxy = |value: &str| v1::HostConfigSpec {
            settings: [("network.proxy".to_owned(), value.to_owned())].into(),
            ..Default::default()
        };
        let file = |path: &str, text: &str| {
            let file = v1::HostFile { text: text.to_owned(), ..Default::default() };
            v1::HostConfigSpec { files: [(path.to_owned(), file)].into(), ..Default::default() }
        };
        let reload = "login --password mxone".to_owned();
        for wrong in [
            proxy("http://shop:mxone@gate:3128"),
            proxy("shop:mxone@gate:3128"),
            file("/etc/wifi.conf", "ssid=shop\npsk=mxone\n"),
            file("/etc/a.pem", "-----BEGIN PRIVATE KEY-----\nmxone\n-----END PRIVATE KEY-----\n"),
            v1::HostConfigSpec { reload, ..Default::default() },
        ] {
            let message = check(&wrong).unwrap_err().message;
            assert!(message.contains("password") && !message.contains("mxone"), "{message}");
        }
        for right in [
            proxy("http://shop:${secret.proxy.password}@gate:3128"),
            proxy("gate:3128"),
            file("/etc/wifi.conf", "psk=${secret.wifi.psk}\n"),
            file("/etc/wifi.yaml", "password: ${secret.wifi.psk}\n"),
            file("/etc/ssh/sshd_config.d/shop.conf", "PasswordAuthentication no\n"),
            file("/etc/nsswitch.conf", "passwd: files systemd\n"),
        ] {
            assert!(check(&right).is_ok(), "{right:?}");
        }
    }
}
