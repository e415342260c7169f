//! The commands that match the verbs of docker, kubectl, Helm and Nomad.

use super::words::{Words, text};
use clap::Command;
use std::ffi::OsString;

/// Verbs of other tools, and the matching command. The first match counts.
pub(super) const HINTS: &[(&[&str], &str)] = &[
    (&["rollout undo", "job revert", "deployment fail"], "rollback NAME"),
    (&["rollout restart", "job restart", "compose restart"], "restart NAME"),
    (&["history", "job history"], "rollout history NAME"),
    (&["promote", "deployment promote", "deployment resume", "unpause"], "rollout resume NAME"),
    (&["deployment pause"], "rollout pause NAME"),
    (&["alloc logs", "compose logs", "attach"], "logs NAME --follow"),
    (&["alloc exec", "compose exec", "ssh", "shell", "debug"], "exec NAME -- sh"),
    (&["kill", "pause", "job stop", "compose stop"], "stop NAME"),
    (&["down", "compose down", "uninstall", "rm", "remove"], "delete deployment/NAME"),
    (&["validate", "lint", "template", "job plan", "job validate"], "plan -f FILE"),
    (&["compose config"], "convert compose.yaml"),
    (&["node drain"], "drain HOST"),
    (&["node eligibility", "taint"], "cordon HOST"),
    (&["job status", "deployment status", "deployment"], "status NAME"),
    (&["wait"], "status NAME --wait"),
    (&["create", "replace", "job run"], "apply -f FILE"),
    (&["ps", "compose ps", "container", "alloc", "job", "pod", "pods"], "get jobs"),
    (&["up", "compose", "stack"], "deploy compose.yaml --cluster CLUSTER"),
    (&["install", "upgrade", "update", "set"], "deploy IMAGE --name NAME"),
    (&["expose", "port"], "get endpoints"),
    (&["edit", "patch", "annotate"], "get deployment/NAME -o yaml"),
    (&["label"], "cluster label NAME KEY=VALUE"),
    (&["ls", "list"], "get deployments"),
    (&["node", "nodes"], "get hosts"),
    (&["server", "operator", "cluster-info", "info", "cluster status"], "control status"),
    (&["cluster add"], "control add"),
    (&["namespace", "namespaces"], "tenant list"),
    (&["images"], "image list"),
    (&["build"], "image build"),
    (&["push"], "image push PATH"),
    (&["rmi"], "image delete DIGEST"),
    (&["search", "repo"], "catalog list"),
    (&["stats"], "top jobs"),
    (&["events", "eval"], "get events"),
    (&["cp"], "volume export NAME FILE"),
    (&["var", "secret create"], "secret set NAME KEY=VALUE"),
    (&["acl", "auth"], "role list"),
    (&["config", "context"], "whoami"),
    (&["api-resources"], "explain"),
    (&["join", "host create", "host join"], "host add"),
    (&["backup restore"], "volume restore NAME"),
    (&["backup create"], "backup run NAME"),
];

/// The error for an unknown verb, if a command matches it.
pub(super) fn find(root: &Command, words: &[OsString]) -> Option<cli::Failure> {
    let plain: Vec<_> = Words::scan(root, words).plain.iter().map(|at| text(words, *at)).collect();
    let is_typed = |verb: &&&str| plain.starts_with(&verb.split(' ').collect::<Vec<_>>());
    let hint = HINTS
        .iter()
        .find_map(|(verbs, hint)| Some((*verbs.iter().find(is_typed)?, (*hint).to_owned())));
    let (verb, hint) = hint.or_else(|| {
        let first = *plain.first().filter(|word| root.find_subcommand(word).is_none())?;
        cli::kind_named(first).map(|_| (first, format!("get {first}")))
    })?;
    let message = format!("muster has no command `{verb}`");
    let remedy = format!("try `muster {hint}`; `muster --help` lists all commands");
    Some(cli::Failure::usage(message, &remedy))
}
