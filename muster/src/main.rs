//! The `muster` program: parses the command line and runs the verb.

mod agent_verb;
mod dev;
mod doctor;
mod environment;
mod errors;
mod guard_verb;
mod manual_verb;
mod packaged;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod released;
mod serve_verb;
mod storage_verb;
mod text;
mod version_verb;
mod what_if_verb;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use std::process::ExitCode;

/// Deploy and run applications on fleets of edge machines
#[derive(Debug, Parser)]
#[command(name = "muster", version = version_verb::TEXT, about)]
#[command(propagate_version = true, infer_subcommands = false)]
#[command(after_help = "Examples:\n  \
    muster dev --demo                start a fleet on this machine, to try muster\n  \
    muster get deployments           list deployments and their status\n  \
    muster status shop --wait=60s    wait until a deployment runs")]
struct Muster {
    #[command(flatten)]
    global: cli::GlobalFlags,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start three control nodes and three agents on this machine, with two examples and a small catalog
    Dev(dev::Arguments),
    /// Create a control plane on this machine, or prepare a control node that joins one, and exit
    Init(serve_verb::init::Arguments),
    /// Run a control node
    Serve(serve_verb::Arguments),
    /// Inspect and repair the data folder of a stopped control node
    Storage(storage_verb::Arguments),
    /// Simulate outages and changes on a copy of the control plane's state
    #[command(alias = "sim")]
    WhatIf(what_if_verb::Arguments),
    /// Run the agent of an edge host, or manage its jobs offline
    Agent(agent_verb::Arguments),
    /// Check this machine and the control plane, and print a remedy for each finding
    Doctor(doctor::Arguments),
    /// Supervise one job; started by agents
    Guard(guard_verb::Arguments),
    /// Print the completion script of a shell
    Completion(manual_verb::CompletionArguments),
    /// Write the man pages
    Manual(manual_verb::ManualArguments),
    #[command(flatten)]
    Cli(cli::Verb),
    /// Print the version of this program, and the commit that it was built from
    #[command(after_help = "Examples:\n  \
        muster version -o json")]
    Version,
}

fn main() -> ExitCode {
    // Guards are started before anything else, because they need a process without threads.
    if let Some(code) = agent::dispatch(std::env::args_os().skip(1)) {
        return code;
    }
    // Open files of the shell would reach every job.
    close_fds::set_fds_cloexec(3, &[]);
    if let Err(failure) = environment::check(std::env::vars_os()) {
        return failure.show(cli::Output::asked_by(std::env::args_os().skip(1)));
    }
    let muster = match parsed() {
        Ok(muster) => Muster { global: muster.global.without_empty(), ..muster },
        Err(error) => return report_usage(&error),
    };
    let ended = |done: anyhow::Result<()>| {
        done.map_or_else(|error| errors::report(&error, &muster.global), |()| ExitCode::SUCCESS)
    };
    match muster.verb {
        Verb::Completion(arguments) => {
            ended(manual_verb::completion(&arguments, Muster::command()))
        }
        Verb::Manual(arguments) => ended(manual_verb::manual(&arguments, Muster::command())),
        Verb::Dev(arguments) => dev::run(&arguments, &muster.global),
        Verb::Init(arguments) => ended(serve_verb::init::run(&arguments, &muster.global)),
        Verb::Serve(arguments) => serve_verb::run(arguments, &muster.global),
        Verb::Storage(arguments) => storage_verb::run(&arguments, &muster.global),
        Verb::WhatIf(arguments) => what_if_verb::run(&arguments, &muster.global),
        Verb::Agent(arguments) => agent_verb::run(arguments, &muster.global),
        Verb::Doctor(arguments) => doctor::run(&arguments, &muster.global),
        Verb::Guard(arguments) => guard_verb::run(&arguments, &muster.global),
        Verb::Cli(verb) => cli::run(verb, muster.global),
        Verb::Version => version_verb::run(&muster.global),
    }
}

/// The definition of the command line.
fn command() -> clap::Command {
    // The verbs of `muster control` were verbs of `muster cluster` before, and still work there.
    let hidden = |cluster: clap::Command| {
        let moved = cluster.find_subcommand("status").is_some();
        let names = ["add", "promote", "remove", "transfer-leader", "members", "status", "info"];
        let names = names
            .into_iter()
            .chain(["backup", "programs", "set-programs", "raise-feature-level"])
            .filter(|_| moved);
        names.fold(cluster, |cluster, name| cluster.mut_subcommand(name, |verb| verb.hide(true)))
    };
    Muster::command().mut_subcommand("cluster", hidden)
}

/// Reads the command line.
fn parsed() -> Result<Muster, clap::Error> {
    let mut command = command();
    let words = agent_verb::on_site::with_long_flags(std::env::args_os().collect());
    let matches = command.try_get_matches_from_mut(words).map_err(|error| {
        // With a value it is meant for something else, and exit code 0 would say that this was done.
        let mut after = std::env::args_os().skip_while(|word| word != "--version").skip(1);
        let has_value = after.next().is_some_and(|word| !word.as_encoded_bytes().starts_with(b"-"));
        if error.kind() == ErrorKind::DisplayVersion && has_value {
            command
                .error(ErrorKind::TooManyValues, "--version takes a value only in `muster deploy`")
        } else {
            error
        }
    });
    let muster = Muster::from_arg_matches(&matches?)?;
    if muster.global.dry_run && !matches!(muster.verb, Verb::Cli(_) | Verb::Version) {
        return Err(
            command.error(ErrorKind::ArgumentConflict, "this command does not support --dry-run")
        );
    }
    Ok(muster)
}

/// Prints an error of the command line: for people as clap formats it, for programs like every
/// other error. Help and version are not errors.
fn report_usage(error: &clap::Error) -> ExitCode {
    let output = cli::Output::asked_by(std::env::args_os().skip(1));
    if !error.use_stderr() || !output.is_structured() {
        error.exit();
    }
    let text = error.render().to_string();
    let lines = text.lines().take_while(|line| !line.starts_with("Usage:")).map(str::trim);
    let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
    let message = lines.join(" ");
    let message = message.strip_prefix("error: ").unwrap_or(&message).to_owned();
    cli::Failure::usage(message, "see `muster VERB --help`").at("arguments").show(output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_verb_shows_examples() {
        let mut command = Muster::command();
        command.build();
        command.clone().debug_assert();
        assert!(command.find_subcommand("sim").is_some(), "the old name of what-if");
        let mut open: Vec<_> = ["dev", "serve", "what-if", "storage", "agent", "guard"]
            .map(|verb| command.find_subcommand(verb).cloned().unwrap())
            .into();
        let mut leaves = 0;
        while let Some(command) = open.pop() {
            let below: Vec<_> = command
                .get_subcommands()
                .filter(|verb| verb.get_name() != "help")
                .cloned()
                .collect();
            if below.is_empty() {
                leaves += 1;
                let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.starts_with("Examples:\n  "), "{} shows none", command.get_name());
            }
            open.extend(below);
        }
        assert!(leaves >= 6, "the walk must find the verbs");
    }
}
