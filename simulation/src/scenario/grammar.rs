//! Requests and assertions of scenarios.
//!
//! | request | |
//! |---|---|
//! | `deploy shop-1 package-1 1.0.0 on north,south` | deploys on clusters, one partition at a time |
//! | `deploy shop-1 package-1 1.0.0 where environment=blue` | deploys on every cluster with this label |
//! | `rollback shop-1` | applies the previous spec as a new generation |
//! | `cluster azure of edge-0,edge-2 in blue` | sets a cluster's members and its environment |
//! | `sites` | makes each host a cluster of its own, in the environment `site` |
//! | `tenant gamma` | creates a tenant |
//! | `delete deployment shop-1`, `delete cluster azure force`, `delete tenant beta`, `delete host edge-2` | deletes a resource |
//! | `delete host old=shop-1 force` | deletes the host of a copy that is not at the newest spec, and gives up its data |
//! | `cordon edge-2`, `uncordon edge-2`, `distrust edge-2` | |
//!
//! | assertion | holds if |
//! |---|---|
//! | `shop-1 is RUNNING` (or another state), `shop-1 is gone` | control has this state |
//! | `shop-1 says TEXT` | the status or last error contains the text |
//! | `shop-1 runs 3 copies` | so many guards run on the machines |
//! | `shop-1 runs as noted` | the copies and hosts are those of the last `note` |
//! | `shop-1 runs elsewhere` | as many copies run as at the last `note`, none of them on a host that had a fault since |
//! | `shop-1 is held elsewhere` | the sessions of its hosts are at nodes without a fault |
//! | `host edge-2 is connected` (or lost, never, gone) | control has this contact |
//! | `struck hosts are connected` | the same for every host that had a fault since the last `note`, or was found by `old=` |
//! | `tenant beta is gone`, `cluster azure is gone`, `jobs are gone` | there is no such row |
//! | `rows are as noted` | the state has as many rows as at the last `note` |
//! | `at most 20 entries`, `10 to 20 entries` | the last `note` was so many `entries`, `commands`, `syncs`, `node-messages`, `host-messages` or `host-bytes` ago |

use crate::script::ScriptError;
use model::{DeploymentState, Name};

/// A request of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UserCommand {
    Deploy { deployment: Name, package: Name, version: String, on: DeploymentTargets },
    Rollback(Name),
    Cluster { cluster: Name, members: Vec<Name>, environment: Option<Name> },
    Sites,
    Tenant(Name),
    DeleteDeployment(Name, bool),
    DeleteCluster(Name, bool),
    DeleteTenant(Name),
    DeleteHost(HostSelector, bool),
    Cordon(Name, bool),
    Distrust(Name),
}

/// The targets of a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DeploymentTargets {
    Clusters(Vec<Name>),
    Label(String, String),
}

/// A host by its name, or the host of an old copy of a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HostSelector {
    Named(Name),
    Old(Name),
}

/// An assertion about the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Assertion {
    Is(Name, DeploymentState),
    DeploymentGone(Name),
    Says(Name, String),
    Copies(Name, usize),
    AsNoted(Name),
    Elsewhere(Name),
    HeldElsewhere(Name),
    /// The contact of a host; `None`: of all hosts that had a fault.
    Contact(Option<Name>, ContactState),
    TenantGone(Name),
    ClusterGone(Name),
    JobsGone,
    RowsAsNoted,
    Spent(std::ops::RangeInclusive<u64>, String),
}

/// The contact of a host, by control's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContactState {
    Connected,
    Lost,
    Never,
    Gone,
}

const STATES: [DeploymentState; 9] = [
    DeploymentState::Unknown,
    DeploymentState::Running,
    DeploymentState::Down,
    DeploymentState::InternalError,
    DeploymentState::Deploying,
    DeploymentState::Updating,
    DeploymentState::Terminating,
    DeploymentState::Error,
    DeploymentState::NoTargetClusters,
];

fn names(text: &str) -> Option<Vec<Name>> {
    text.split(',').map(|name| Name::new(name).ok()).collect()
}

impl UserCommand {
    /// Parses a request. Errors name `field`.
    pub(crate) fn read(text: &str, field: &str) -> Result<Self, ScriptError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        ask(&words).ok_or_else(|| ScriptError {
            field: field.to_owned(),
            rule: format!("{text:?} is no request"),
            remedy: "simulation/src/scenario/grammar.rs lists them".to_owned(),
        })
    }
}

fn ask(words: &[&str]) -> Option<UserCommand> {
    let name = |word: &str| Name::new(word).ok();
    let force = |rest: &[&str]| match rest {
        [] => Some(false),
        ["force"] => Some(true),
        _ => None,
    };
    Some(match words {
        ["deploy", deployment, package, version, how, place] => {
            let on = match *how {
                "on" => DeploymentTargets::Clusters(names(place)?),
                "where" => {
                    let (label, value) = place.split_once('=')?;
                    DeploymentTargets::Label(label.to_owned(), value.to_owned())
                }
                _ => return None,
            };
            let (deployment, package) = (name(deployment)?, name(package)?);
            UserCommand::Deploy { deployment, package, version: (*version).to_owned(), on }
        }
        ["rollback", deployment] => UserCommand::Rollback(name(deployment)?),
        ["cluster", cluster, "of", members] => UserCommand::Cluster {
            cluster: name(cluster)?,
            members: names(members)?,
            environment: None,
        },
        ["cluster", cluster, "of", members, "in", environment] => UserCommand::Cluster {
            cluster: name(cluster)?,
            members: names(members)?,
            environment: Some(name(environment)?),
        },
        ["sites"] => UserCommand::Sites,
        ["tenant", tenant] => UserCommand::Tenant(name(tenant)?),
        ["delete", "tenant", tenant] => UserCommand::DeleteTenant(name(tenant)?),
        ["delete", "deployment", deployment, rest @ ..] => {
            UserCommand::DeleteDeployment(name(deployment)?, force(rest)?)
        }
        ["delete", "cluster", cluster, rest @ ..] => {
            UserCommand::DeleteCluster(name(cluster)?, force(rest)?)
        }
        ["delete", "host", target, rest @ ..] => {
            let host = match target.strip_prefix("old=") {
                Some(deployment) => HostSelector::Old(name(deployment)?),
                None => HostSelector::Named(name(target)?),
            };
            UserCommand::DeleteHost(host, force(rest)?)
        }
        ["cordon", host] => UserCommand::Cordon(name(host)?, true),
        ["uncordon", host] => UserCommand::Cordon(name(host)?, false),
        ["distrust", host] => UserCommand::Distrust(name(host)?),
        _ => return None,
    })
}

impl Assertion {
    /// Parses an assertion. Errors name `field`.
    pub(crate) fn read(text: &str, field: &str) -> Result<Self, ScriptError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        assertion(&words).ok_or_else(|| ScriptError {
            field: field.to_owned(),
            rule: format!("{text:?} is no assertion"),
            remedy: "simulation/src/scenario/grammar.rs lists them".to_owned(),
        })
    }
}

fn assertion(words: &[&str]) -> Option<Assertion> {
    let name = |word: &str| Name::new(word).ok();
    Some(match words {
        ["jobs", "are", "gone"] => Assertion::JobsGone,
        ["at", "most", most, cost] => Assertion::Spent(0..=most.parse().ok()?, (*cost).to_owned()),
        [least, "to", most, cost] => {
            Assertion::Spent(least.parse().ok()?..=most.parse().ok()?, (*cost).to_owned())
        }
        ["rows", "are", "as", "noted"] => Assertion::RowsAsNoted,
        ["struck", "hosts", "are", how] => Assertion::Contact(None, contact(how)?),
        ["host", host, "is", how] => Assertion::Contact(Some(name(host)?), contact(how)?),
        ["tenant", tenant, "is", "gone"] => Assertion::TenantGone(name(tenant)?),
        ["cluster", cluster, "is", "gone"] => Assertion::ClusterGone(name(cluster)?),
        [shop, "is", "gone"] => Assertion::DeploymentGone(name(shop)?),
        [shop, "is", "held", "elsewhere"] => Assertion::HeldElsewhere(name(shop)?),
        [shop, "is", state] => {
            let state = STATES.into_iter().find(|known| known.as_str() == *state)?;
            Assertion::Is(name(shop)?, state)
        }
        [shop, "says", text @ ..] if !text.is_empty() => {
            Assertion::Says(name(shop)?, text.join(" "))
        }
        [shop, "runs", "as", "noted"] => Assertion::AsNoted(name(shop)?),
        [shop, "runs", "elsewhere"] => Assertion::Elsewhere(name(shop)?),
        [shop, "runs", count, "copies" | "copy"] => {
            Assertion::Copies(name(shop)?, count.parse().ok()?)
        }
        _ => return None,
    })
}

fn contact(word: &str) -> Option<ContactState> {
    Some(match word {
        "connected" => ContactState::Connected,
        "lost" => ContactState::Lost,
        "never" => ContactState::Never,
        "gone" => ContactState::Gone,
        _ => return None,
    })
}
