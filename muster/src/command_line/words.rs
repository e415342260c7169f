//! Finds the role of each word of a command line, before clap checks the line.

use clap::{Arg, ArgAction, Command};
use std::ffi::OsString;

/// The value of an argument.
pub(super) struct Value<'a> {
    /// The index of its word.
    pub(super) at: usize,
    /// Its offset in that word, which is not 0 in `--flag=value`.
    pub(super) offset: usize,
    /// Its argument; `None` for a word that the command does not expect.
    pub(super) argument: Option<&'a Arg>,
}

/// The roles of the words before `--`.
pub(super) struct Words<'a> {
    /// The names of the command and of its subcommands.
    pub(super) path: Vec<&'a str>,
    /// The last command of the path.
    pub(super) command: &'a Command,
    /// The indexes of the words that are neither flags nor their values.
    pub(super) plain: Vec<usize>,
    /// The positional arguments.
    pub(super) positionals: Vec<Value<'a>>,
    /// The values of flags.
    pub(super) values: Vec<Value<'a>>,
    /// The index of a `--wait` that may take a duration, and has none.
    pub(super) bare_wait: Option<usize>,
}

/// A word as text; empty if it is missing or not UTF-8.
pub(super) fn text(words: &[OsString], at: usize) -> &str {
    words.get(at).and_then(|word| word.to_str()).unwrap_or_default()
}

impl<'a> Words<'a> {
    pub(super) fn scan(root: &'a Command, words: &[OsString]) -> Self {
        let mut found = Self {
            path: Vec::new(),
            command: root,
            plain: Vec::new(),
            positionals: Vec::new(),
            values: Vec::new(),
            bare_wait: None,
        };
        let mut at = 1;
        while at < words.len() && words[at] != "--" {
            let word = text(words, at);
            if word.len() > 1 && word.starts_with('-') {
                at += found.add_flag(root, word, at);
            } else if !found.add_plain(word, at) {
                break;
            }
            at += 1;
        }
        found
    }

    /// Returns the number of further words that the flag takes.
    fn add_flag(&mut self, root: &'a Command, word: &str, at: usize) -> usize {
        let command = self.command;
        let all = || command.get_arguments().chain(root.get_arguments());
        let with_value = || all().filter(|flag| flag.get_action().takes_values());
        let argument = if let Some(long) = word.strip_prefix("--") {
            let name = long.split_once('=').map_or(long, |(name, _)| name);
            let argument = with_value().find(|flag| {
                flag.get_long() == Some(name)
                    || flag.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
            });
            if name != long {
                self.values.push(Value { at, offset: "--=".len() + name.len(), argument });
                return 0;
            }
            argument
        } else {
            // The rest of the word is the value of the first flag that takes one.
            let first = word.char_indices().find_map(|(offset, letter)| {
                Some((offset, with_value().find(|flag| flag.get_short() == Some(letter))?))
            });
            if let Some((offset, flag)) = first.filter(|(offset, _)| offset + 1 < word.len()) {
                let offset = offset + 1 + usize::from(word[offset + 1..].starts_with('='));
                self.values.push(Value { at, offset, argument: Some(flag) });
                return 0;
            }
            first.map(|(_, flag)| flag)
        };
        match argument {
            None => 0,
            Some(flag) if flag.is_require_equals_set() => {
                self.bare_wait = (word == "--wait").then_some(at).or(self.bare_wait);
                0
            }
            Some(_) => {
                self.values.push(Value { at: at + 1, offset: 0, argument });
                1
            }
        }
    }

    /// Returns whether the line goes on. The words of another program's command end it.
    fn add_plain(&mut self, word: &str, at: usize) -> bool {
        let command = self.command;
        if let Some(below) = command.find_subcommand(word).filter(|_| self.positionals.is_empty()) {
            self.path.push(below.get_name());
            self.command = below;
        } else {
            let is_repeated = |last: &&Arg| matches!(last.get_action(), ArgAction::Append);
            let own = command.get_positionals().nth(self.positionals.len());
            let argument = own.or_else(|| command.get_positionals().last().filter(is_repeated));
            if argument.is_some_and(Arg::is_trailing_var_arg_set) {
                return false;
            }
            self.positionals.push(Value { at, offset: 0, argument });
        }
        self.plain.push(at);
        true
    }
}
