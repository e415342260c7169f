//! `muster cluster import --mirror`: the agent serves the images of packages to the node on which it runs.

use crate::failure::Failure;
use artifact::chart::pods::MIRROR;

pub(super) fn check_nodes(nodes: usize) -> Result<(), Failure> {
    if nodes == 1 {
        return Ok(());
    }
    let message =
        format!("the mirror serves only the agent's own node, but the cluster has {nodes}");
    Err(Failure::usage(message, "give --no-mirror, so that the pods pull from their registries")
        .at("mirror"))
}

pub(super) fn instructions() -> String {
    format!(
        "Make the agent the mirror of the node's containerd. In the folder of its setting `config_path`, usually
/etc/containerd/certs.d, write this to _default/hosts.toml, and add it to the hosts.toml of other registries:

  [host.\"http://{MIRROR}\"]
  capabilities = [\"pull\", \"resolve\"]

For k3s, add this to /etc/rancher/k3s/registries.yaml instead, with the same line for each registry under
`configs`, and restart k3s:

  mirrors:
    \"*\": {{endpoint: [\"http://{MIRROR}\"]}}
"
    )
}
