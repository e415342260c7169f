//! Reads the command line: the usual forms of other tools too, with hints for the verbs that muster lacks.

mod forms;
mod help;
mod hints;
#[cfg(test)]
mod tests;
mod words;

use crate::{Muster, Verb, agent_verb::on_site};
use clap::{
    ArgMatches, Command, CommandFactory, FromArgMatches,
    error::{ContextKind, ErrorKind},
};
use std::{ffi::OsString, process::ExitCode};

/// The definition of the command line.
pub(crate) fn command() -> Command {
    forms::with_list_verbs(Muster::command().override_help(help::TEXT))
}

/// Reads the command line of this process. If it names nothing to run, prints the help or the error.
pub(crate) fn read() -> Result<Muster, ExitCode> {
    let (mut command, typed) = (command(), std::env::args_os().collect::<Vec<_>>());
    parse(&mut command, &typed).map_err(|mut error| {
        // clap would advise to pass an unknown flag as a value, which is hardly ever meant.
        if error.kind() == ErrorKind::UnknownArgument {
            error.remove(ContextKind::Suggested);
        }
        let output = cli::Output::asked_by(typed.iter().skip(1).cloned());
        let is_unknown = error.kind() == ErrorKind::InvalidSubcommand;
        if let Some(hint) = hints::find(&command, &typed).filter(|_| is_unknown) {
            return hint.show(output);
        }
        // People get the error as clap formats it. Help and version are not errors.
        if !error.use_stderr() || !output.is_structured() {
            error.exit();
        }
        for_programs(&error).show(output)
    })
}

fn parse(command: &mut Command, typed: &[OsString]) -> Result<Muster, clap::Error> {
    let matches = matches(command, typed).map_err(|error| {
        // With a value it is meant for something else, and exit code 0 would say that this was done.
        let mut after = typed.iter().skip_while(|word| *word != "--version").skip(1);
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
    Ok(Muster { global: muster.global.without_empty(), ..muster })
}

/// The matches of the first valid reading of a line, or else the error of the likeliest one.
fn matches(command: &mut Command, typed: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let (likeliest, others) = forms::readings(command, on_site::with_long_flags(typed.to_vec()));
    command.try_get_matches_from_mut(likeliest).or_else(|error| {
        let mut others = others.into_iter();
        others.find_map(|words| command.try_get_matches_from_mut(words).ok()).ok_or(error)
    })
}

/// An error of the command line in the shape of every other error.
fn for_programs(error: &clap::Error) -> cli::Failure {
    let text = error.render().to_string();
    let lines = text.lines().take_while(|line| !line.starts_with("Usage:")).map(str::trim);
    let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
    let message = lines.join(" ");
    let message = message.strip_prefix("error: ").unwrap_or(&message).to_owned();
    cli::Failure::usage(message, "see `muster VERB --help`").at("arguments")
}
