//! The `muster` program: parses the command line and runs the verb.

mod agent_verb;
mod command_line;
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
#[cfg(test)]
mod settings_reference;
mod storage_verb;
mod text;
mod version_verb;
mod what_if_verb;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Deploy and run applications on fleets of edge machines
#[derive(Debug, Parser)]
#[command(name = "muster", bin_name = "muster", version = version_verb::TEXT, about)]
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
    WhatIf(what_if_verb::Arguments),
    /// Run the agent of an edge host, or manage its jobs offline
    Agent(agent_verb::Arguments),
    /// Check this machine and the control plane, and print a remedy for each finding
    Doctor(doctor::Arguments),
    /// Supervise one job; started by agents
    #[command(hide = true)]
    Guard(guard_verb::Arguments),
    /// Print the completion script of a shell
    Completion(manual_verb::CompletionArguments),
    /// Write the man pages
    #[command(hide = true)]
    Manual(manual_verb::ManualArguments),
    #[command(flatten)]
    Cli(cli::Verb),
    /// Print the version of this program, and the commit that it was built from
    #[command(after_help = "Examples:\n  \
        muster version -o json")]
    Version,
}

#[global_allocator]
static ALLOCATOR: storage::Allocator = storage::Allocator;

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
    let mut muster = match command_line::read() {
        Ok(muster) => muster,
        Err(code) => return code,
    };
    let token = environment::take_token();
    muster.global.token = token.filter(|_| matches!(muster.verb, Verb::Cli(_) | Verb::WhatIf(_)));
    if matches!(muster.verb, Verb::Serve(_)) {
        storage::Allocator::prefer_speed();
    }
    let ended = |done: anyhow::Result<()>| {
        done.map_or_else(|error| errors::report(&error, &muster.global), |()| ExitCode::SUCCESS)
    };
    match muster.verb {
        Verb::Completion(arguments) => {
            ended(manual_verb::completion(&arguments, command_line::command()))
        }
        Verb::Manual(arguments) => ended(manual_verb::manual(&arguments, command_line::command())),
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
