//! The agent's access to its node, and its proxy. Those of an earlier import stay, unless a flag takes them away.

use super::{ImportFlags, NAMESPACE, backups, list};
use crate::failure::Failure;
use model::Component;
use serde_json::Value;
use std::env;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Grants {
    pub(super) mirror: bool,
    pub(super) host_network: bool,
    /// The folders for backups.
    pub(super) folders: Vec<String>,
}

impl Grants {
    /// Those of the present agent's `pod`, or else those of a replaced `host`.
    pub(super) fn earlier(pod: &Value, host: &Value) -> Self {
        if pod.is_null() {
            let details = |name: &str| {
                let facts = list(&host["facts"]["components"])
                    .filter(|fact| fact["kind"] == Component::IMPORTED && fact["name"] == name);
                let details = facts.map(|fact| fact["detail"].as_str().unwrap_or_default());
                Vec::from_iter(details.map(str::to_owned))
            };
            let mirror = !details(Component::IMPORTED_MIRROR).is_empty();
            let host_network = !details("host-network").is_empty();
            return Self { mirror, host_network, folders: details(Component::IMPORTED_FOLDER) };
        }
        let container = &pod["containers"][0];
        let variable = list(&container["env"]).find(|entry| entry["name"] == backups::VARIABLE);
        let folders = variable.and_then(|entry| entry["value"].as_str()).unwrap_or_default();
        Self {
            mirror: list(&container["args"]).any(|word| word == "--mirror"),
            host_network: pod["hostNetwork"] == true,
            folders: folders.split_terminator(':').map(str::to_owned).collect(),
        }
    }

    pub(super) fn changed_by(mut self, import: &ImportFlags) -> Self {
        self.mirror = import.mirror || self.mirror && !import.no_mirror;
        self.host_network = import.host_network || self.host_network && !import.no_host_network;
        self.folders.retain(|_| !import.no_backups);
        self.folders.extend_from_slice(&import.backups);
        self
    }
}

/// The agent's `HTTPS_PROXY` and `NO_PROXY`, which kubectl and Helm read too. Without a new proxy, the present ones stay.
pub(super) fn proxy_of(import: &ImportFlags, api: &str) -> Result<(String, String), Failure> {
    let given = import.proxy.clone().or_else(|| env::var("https_proxy").ok());
    let template = r#"go-template={{with .data}}{{range $key, $value := .}}{{$key}}={{base64decode $value}}{{"\n"}}{{end}}{{end}}"#;
    let secret = ["get", "secret", "muster-join", "-n", NAMESPACE, "--ignore-not-found"];
    let kept = import.ask(&[&secret[..], &["-o", template]].concat())?;
    let kept = |key: &str| kept.lines().find_map(|line| line.strip_prefix(key)).map(str::to_owned);
    if given.is_none()
        && let Some(both) = kept("proxy=").zip(kept("no-proxy="))
    {
        return Ok(both);
    }
    let direct = env::var("NO_PROXY").or_else(|_| env::var("no_proxy")).unwrap_or_default();
    let api = api.rsplit_once(':').map_or(api, |(host, _)| host);
    Ok((given.unwrap_or_default(), format!("{api},{direct}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn grants_of_the_present_pod_count_before_those_of_the_host() {
        let folders = json!({ "name": backups::VARIABLE, "value": "/a:/b" });
        let pod = json!({ "containers": [{ "args": ["--mirror"], "env": [folders] }] });
        let fact = json!({ "kind": "imported", "name": "host-network" });
        let host = json!({ "facts": { "components": [fact] } });
        let present = Grants::earlier(&pod, &host);
        assert!(present.mirror && !present.host_network && present.folders == ["/a", "/b"]);
        let replaced = Grants::earlier(&Value::Null, &host);
        assert_eq!(replaced, Grants { host_network: true, ..Grants::default() });
    }
}
