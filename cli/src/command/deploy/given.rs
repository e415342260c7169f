//! The flags that a command line has, so that those without a meaning for its source can be rejected.

use crate::failure::Failure;
use clap::{ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};
use std::collections::BTreeSet;

/// The ids of the arguments that were written. It adds none of its own.
#[derive(Debug)]
pub(super) struct GivenFlags(BTreeSet<String>);

impl GivenFlags {
    /// Rejects the first flag of `Flags` that was given, unless its long name is `allowed`.
    pub(super) fn reject<Flags: Args>(
        &self,
        allowed: &[&str],
        (rule, remedy): (&str, &str),
    ) -> Result<(), Failure> {
        let command = Flags::augment_args(Command::new("muster"));
        for argument in command.get_arguments().filter(|own| self.0.contains(own.get_id().as_str()))
        {
            let name = argument.get_long().unwrap_or(argument.get_id().as_str());
            if !allowed.contains(&name) {
                let shown = argument
                    .get_long()
                    .map_or_else(|| "a further argument".to_owned(), |long| format!("--{long}"));
                return Err(
                    Failure::usage(format!("{shown} {rule}"), remedy).at(name.replace('-', "_"))
                );
            }
        }
        Ok(())
    }
}

impl FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_written = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
        Ok(Self(
            matches.ids().map(clap::Id::as_str).filter(is_written).map(str::to_owned).collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for GivenFlags {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
