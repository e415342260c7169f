//! The words `host` and `none` for a container's `network`. A stored application without one uses the host's.

use super::{Message, Type, remove};
use crate::field::Object;
use serde_json::{Value, json};

pub(super) fn adapt(process: &mut Message) -> Option<()> {
    let mut private = std::mem::take(process.inner("network")?);
    private.take("disabled");
    private.take("host");
    let network = process.property("network")?;
    network.value = Type::StringOr(private);
    network.description = "The network of a container: `host`, `none`, or the settings of a private one, for which `{}` \
        is enough. Default: a private one, unless the deployed version uses the host's. See docs/networks.md.";
    Some(())
}

pub(super) fn read(process: &mut Value, fields: &Object<'_>) {
    if !process["network"].is_string() {
        return;
    }
    let word = remove(process, "network");
    if word == "none" {
        process["network"] = json!({ "disabled": true });
    } else if word == "host" {
        process["network"] = json!({ "host": true });
    } else {
        fields.get("network").must("is not a network", "write host, none, or {} for a private one");
    }
}

pub(super) fn write(process: &mut Value, is_container: bool) {
    if process["network"]["disabled"] == true {
        process["network"] = "none".into();
    } else if process["network"]["host"] == true || is_container && process["network"].is_null() {
        process["network"] = "host".into();
    }
}
