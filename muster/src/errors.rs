//! The errors of `serve`, `agent`, `dev`, `guard`, `storage` and `what-if`, in the shape and with
//! the exit codes of the CLI's errors.

use agent::{RunError, credentials::enrol::EnrolError, host::local::LocalError};
use cli::{Failure, GlobalFlags, exit};
use node::{
    ConfigError, InspectError, JoinError, NodeIdentityError, RecoverError, RejoinError,
    RestoreError, ServeError,
};
use std::{error::Error, process::ExitCode};
use storage::{Fault, with_causes};

/// Prints an error in the format of the flags, and returns the exit code.
pub(crate) fn report(error: &anyhow::Error, global: &GlobalFlags) -> ExitCode {
    failure(error).show(global.output())
}

/// Converts an error: to its own `Failure`, or to that of its first known cause.
fn failure(error: &anyhow::Error) -> Failure {
    let known = error.chain().find_map(known);
    known.unwrap_or_else(|| {
        let remedy = "see `muster VERB --help`; MUSTER_LOG=debug logs more";
        Failure::of(exit::ERROR, "FAILED", with_causes(error.as_ref()), remedy)
    })
}

fn known(error: &(dyn Error + 'static)) -> Option<Failure> {
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return Some(failure.clone());
    }
    let config = error.downcast_ref().map(of_config);
    let serve = || error.downcast_ref().and_then(of_serve);
    let node_identity = || error.downcast_ref().map(of_node_identity);
    let join = || error.downcast_ref().and_then(of_join);
    let run = || error.downcast_ref().and_then(of_run);
    let local = || error.downcast_ref().map(of_local);
    let folder = || error.downcast_ref().map(of_inspect);
    let recover = || error.downcast_ref().map(of_recover);
    let rejoin = || error.downcast_ref().and_then(of_rejoin);
    let local = || local().or_else(folder).or_else(recover).or_else(rejoin);
    config.or_else(serve).or_else(node_identity).or_else(join).or_else(run).or_else(local)
}

fn of_config(error: &ConfigError) -> Failure {
    let field = match error {
        ConfigError::Read { path, .. } => path.display().to_string(),
        ConfigError::Malformed { place, .. } => place.clone(),
        ConfigError::Refused { setting, .. } => setting.clone(),
    };
    let remedy = "compare it with the output of `muster serve --print-config`, or for an agent `muster agent run --data DIR --print-config`";
    Failure::of(exit::USAGE, "SETTING", with_causes(error), remedy).at(field)
}

fn of_serve(error: &ServeError) -> Option<Failure> {
    let of = |reason, field: &str, remedy| {
        Some(Failure::of(exit::ERROR, reason, with_causes(error), remedy).at(field))
    };
    if let Some((reason, remedy)) = error.lasting() {
        return of(reason, "data", remedy);
    }
    match error {
        // Transparent errors are not in the chain of causes, so they are converted here.
        ServeError::NodeIdentity(error) => Some(of_node_identity(error)),
        ServeError::Join(error) => of_join(error),
        ServeError::Restore(error) => Some(of_restore(error)),
        ServeError::Removed { .. } => {
            Some(Failure::of(exit::FAILED, "NODE_REMOVED", with_causes(error), REMOVED).at("data"))
        }
        ServeError::Storage(_) => of("DATA_FOLDER", "data", DATA_FOLDER),
        ServeError::Listen { .. } => of(
            "LISTEN",
            "client_addr, peer_addr",
            "find out which process uses the address, or choose another with --client-addr or \
             --peer-addr",
        ),
        ServeError::Tls(_) | ServeError::OtherIdentity { .. } => of(
            "IDENTITY",
            "data",
            "restore the node's original folder, or join again with an empty one",
        ),
        _ => {
            of("NODE", "data", "read the log above, then start `muster serve` with the same folder")
        }
    }
}

const REMOVED: &str = "to bring the machine back as a new node, run \
    `muster storage rejoin DIR --server OTHER --identity ADMIN`";

const DATA_FOLDER: &str =
    "check that no other process uses the folder, its permissions, and the free space";

fn of_node_identity(error: &NodeIdentityError) -> Failure {
    let (exit, remedy) = match error {
        NodeIdentityError::Missing { .. } => (
            exit::USAGE,
            "create a control plane with `muster init ADDRESS` or --bootstrap, join one with --join \
             TOKEN, or correct --data; if this node's disk was lost, run `muster storage rejoin DIR --node ID --server OTHER \
             --identity ADMIN`",
        ),
        NodeIdentityError::Exists { .. } => (exit::USAGE, "omit --bootstrap and --join"),
        _ => (exit::ERROR, DATA_FOLDER),
    };
    Failure::of(exit, "IDENTITY", with_causes(error), remedy).at("data")
}

fn of_join(error: &JoinError) -> Option<Failure> {
    Some(match error {
        JoinError::NoServer => no_server(with_causes(error)),
        JoinError::Address { .. } => no_address(with_causes(error)),
        JoinError::Refused { addr, status } => rejected(addr, Failure::from_status(status)),
        _ => return None,
    })
}

fn of_run(error: &RunError) -> Option<Failure> {
    let of = |reason, field: &str, remedy| {
        Failure::of(exit::ERROR, reason, with_causes(error), remedy).at(field)
    };
    Some(match error {
        RunError::Disk(_) | RunError::Images(_) => of("DATA_FOLDER", "data", DATA_FOLDER),
        RunError::Enrol(EnrolError::None { .. }) => Failure::of(
            exit::USAGE,
            "IDENTITY",
            with_causes(error),
            "join with --host, --join TOKEN and --server, or correct --data",
        )
        .at("data"),
        RunError::Enrol(EnrolError::NoServer) => no_server(with_causes(error)),
        RunError::Enrol(EnrolError::Address { .. }) => no_address(with_causes(error)),
        RunError::Enrol(EnrolError::Rejected { addr, status }) => {
            rejected(addr, Failure::from_status(status))
        }
        RunError::Driver(_) => {
            of("DRIVER", "data", "use a folder with a short path, on a file system without noexec")
        }
        _ => of("IDENTITY", "data", DATA_FOLDER),
    })
}

fn of_inspect(error: &InspectError) -> Failure {
    let (exit, reason, remedy) = match error {
        InspectError::Foreign { .. } => {
            (exit::ERROR, "DATA_FOLDER", "name the folder of `muster serve --data`")
        }
        InspectError::Running { .. } => {
            let remedy = "stop the node first, which takes seconds, or run `muster inspect`";
            (exit::ERROR, "RUNNING", remedy)
        }
        InspectError::Storage(_) => (exit::ERROR, "DATA_FOLDER", DATA_FOLDER),
    };
    Failure::of(exit, reason, with_causes(error), remedy).at("data")
}

fn of_recover(error: &RecoverError) -> Failure {
    match error {
        // Transparent errors are not in the chain of causes, so they are converted here.
        RecoverError::Folder(error) => of_inspect(error),
        RecoverError::NodeIdentity(error) => of_node_identity(error),
        RecoverError::Ledger(error) => {
            let (reason, remedy) = node::why_not_recovered(error);
            Failure::of(exit::ERROR, reason, with_causes(error), remedy).at("data")
        }
    }
}

/// Returns the remedy for a backup that cannot be used.
pub(crate) fn remedy_of_backup(fault: &Fault) -> &'static str {
    match fault {
        Fault::Version { .. } => "use the release that wrote it, or a newer one",
        _ => "name a file of `muster control backup`, or take another backup",
    }
}

fn of_restore(error: &RestoreError) -> Failure {
    let of = |reason, field: &str, remedy| {
        Failure::of(exit::ERROR, reason, with_causes(error), remedy).at(field)
    };
    match error {
        RestoreError::Backup(fault) => of("BACKUP", "restore", remedy_of_backup(fault)),
        RestoreError::Repository(error) => of("BACKUP", "restore", error.remedy),
        RestoreError::Authority { .. } => of(
            "AUTHORITY",
            "authority",
            "copy both files from DIR/identity of any control node, as the user that it runs as; \
             if none is left, create a new control plane with --bootstrap and apply your manifests",
        ),
        RestoreError::OtherCluster { .. } => of(
            "OTHER_CLUSTER",
            "authority",
            "name a copy of the authority of the backup's control plane",
        ),
        RestoreError::Leftovers { .. } => of(
            "DATA_FOLDER",
            "data",
            "name a new folder; if a restore was interrupted here, delete its files first",
        ),
        // Transparent errors are not in the chain of causes, so they are converted here.
        RestoreError::NodeIdentity(error) => of_node_identity(error),
        RestoreError::Ledger(error) => {
            let (reason, remedy) = node::why_not_recovered(error);
            of(reason, "restore", remedy)
        }
    }
}

fn of_rejoin(error: &RejoinError) -> Option<Failure> {
    // Transparent errors are not in the chain of causes, so they are converted here.
    match error {
        RejoinError::Folder(error) => Some(of_inspect(error)),
        RejoinError::NodeIdentity(error) => Some(of_node_identity(error)),
        RejoinError::Join(error) => of_join(error),
    }
}

fn of_local(error: &LocalError) -> Failure {
    let (reason, field, remedy) = match error {
        LocalError::Unknown { .. } => {
            ("UNKNOWN_JOB", "job", "name a job that `muster agent list` shows")
        }
        LocalError::Foreign { .. } => {
            ("DATA_FOLDER", "data", "name the folder of `muster agent run --data`")
        }
        LocalError::Read { source, .. }
            if source.kind() == std::io::ErrorKind::PermissionDenied =>
        {
            ("DATA_FOLDER", "data", "run this as root, or as the agent's user")
        }
        LocalError::Read { .. } => ("DATA_FOLDER", "data", DATA_FOLDER),
        _ => ("STOP", "job", "read its guard.log and try again; `kill -9` of its guard stops it"),
    };
    Failure::of(exit::ERROR, reason, with_causes(error), remedy).at(field)
}

fn no_server(message: String) -> Failure {
    let remedy = "name control nodes with --server HOST:PORT,...";
    Failure::usage(message, remedy).at("server")
}

fn no_address(message: String) -> Failure {
    Failure::usage(message, "write it as host:port, or as https://host for a web port").at("server")
}

/// Adds the address to a rejection by the cluster, and a remedy if the error has none.
fn rejected(addr: &str, said: Failure) -> Failure {
    let mut failure = said.with_context(&format!("cannot join at {addr}"));
    if failure.remedy().is_empty() {
        failure =
            failure.with_remedy("check that --server can be reached and the token has not expired");
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Context, anyhow};

    #[test]
    fn error_is_reported_by_its_first_known_cause() {
        let bad = node::Config::load(None, [], [("lease.ttl_ms".into(), "1".into())]).unwrap_err();
        let shown = failure(&anyhow::Error::from(bad).context("read the settings")).to_json();
        let error = &shown["error"];
        assert_eq!(
            (&error["reason"], &error["field"]),
            (&"SETTING".into(), &"lease.ttl_ms".into())
        );

        let none = ServeError::from(NodeIdentityError::Missing { path: "/x".into() });
        let shown = failure(&none.into()).to_json();
        assert_eq!(shown["error"]["reason"], "IDENTITY");
        assert_eq!(shown["error"]["field"], "data");

        let own = Err::<(), _>(Failure::usage("no".into(), "do").at("set"));
        let shown = failure(&own.context("first").unwrap_err()).to_json();
        assert_eq!(shown["error"]["field"], "set");
    }

    #[test]
    fn rejection_keeps_its_reason_and_unknown_errors_have_a_remedy() {
        let status = Box::new(api::status::overloaded());
        let rejected = JoinError::Refused { addr: "h:1".into(), status };
        let shown = failure(&ServeError::from(rejected).into()).to_json();
        assert_eq!(shown["error"]["reason"], "OVERLOADED");
        assert!(shown["error"]["message"].as_str().unwrap().contains("h:1"));
        for unknown in [anyhow!("x"), JoinError::NoServer.into()] {
            let shown = failure(&unknown).to_json();
            assert_ne!(shown["error"]["reason"], "");
            assert_ne!(shown["error"]["remedy"], "");
        }
    }
}
