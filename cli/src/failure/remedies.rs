//! The commands for the remedies that a new user meets first. Control nodes word a remedy for every kind of client.

use super::Failure;
use crate::{render::short, resource_kind::kind_named};
use model::rejection::Code;

/// The codes whose general remedy has a command. A more specific remedy of the same code stays.
const COMMANDS: [(Code, &str); 18] = [
    (
        Code::UnknownTenant,
        "`muster tenant list` shows the tenants, and `muster tenant create NAME` adds one",
    ),
    (Code::UnknownHost, "`muster get hosts` shows the hosts, and `muster host add` adds one"),
    (
        Code::UnknownCluster,
        "`muster get clusters` shows the clusters, and `muster cluster create NAME --members HOST` adds one",
    ),
    (
        Code::UnknownImage,
        "`muster image list` shows the images; push this one first, or correct its digest",
    ),
    (
        Code::UnknownPackage,
        "`muster get packages` shows the versions, and `muster apply -f FILE` stores another one",
    ),
    (
        Code::UnknownApplication,
        "`muster describe package/NAME@VERSION` shows the applications of a package",
    ),
    (Code::UnknownDeployment, "`muster get deployments` shows the deployments"),
    (Code::UnknownJob, "`muster get jobs` shows the jobs"),
    (Code::UnknownBinding, "`muster role list` shows the operators and their roles"),
    (Code::UnknownToken, "`muster token list` shows the ids of the tokens"),
    (
        Code::UnknownNode,
        "`muster control members` shows the control nodes, and `muster get hosts` the edge machines",
    ),
    (
        Code::UnknownContent,
        "`muster image list` shows the pushed images; push this one first, or correct its name",
    ),
    (
        Code::HostTaken,
        "a host belongs to one cluster: first run `muster cluster remove-host CLUSTER HOST`",
    ),
    (
        Code::NoRollout,
        "there is nothing to pause or resume; `muster rollout history NAME` shows the earlier updates",
    ),
    (
        Code::UpdateUnfinished,
        "finish the update, undo it with `muster rollback NAME`, or omit --now",
    ),
    (
        Code::LastAdmin,
        "first make another operator admin, with `muster role bind NAME admin --everywhere`",
    ),
    (Code::LastNode, "first add another control node, with `muster control add`"),
    (
        Code::NodeRemoved,
        "remove its data folder, and join it again with the command that `muster control add` prints",
    ),
];

/// The remedy of every read that finds nothing.
const OF_MISSING: &str = "list the existing resources, or correct the name";

/// Remedies that belong to no code, with their words for people.
const OTHERS: [(&str, &str); 2] = [
    (
        "choose one of the generations that the deployment lists",
        "`muster rollout history NAME` shows the generations; the first one cannot be rolled back",
    ),
    (
        "check the repository's address, and the site's link to it",
        "check the repository's address, and the site's link to it; behind a proxy the agent needs HTTPS_PROXY, or HTTP_PROXY for http://",
    ),
];

/// The remedy for somebody at a command line.
pub(super) fn for_people(failure: &Failure) -> String {
    let missing = failure.metadata.get("resource").filter(|_| failure.remedy == OF_MISSING);
    let kind = missing.and_then(|resource| kind_named(short(resource).split('/').next()?));
    match kind {
        Some("site") => "`muster site list` shows the sites; they are places of hosts, and not the same as clusters".to_owned(),
        Some(kind) => format!("`muster {kind} list` shows the names that exist"),
        None => {
            let mut all = COMMANDS.map(|(code, plain)| (code.remedy(), plain)).into_iter().chain(OTHERS);
            let known = all.find(|(stored, _)| *stored == failure.remedy);
            let own = failure.remedy.trim_end_matches(api::reason::FLAG_SINCE);
            known.map_or(own, |(_, plain)| plain).to_owned()
        }
    }
}
