//! The record of `muster exec`.

use crate::{Name, Timestamp};
use serde::{Deserialize, Serialize};

/// A command that somebody ran in a job. The journal has them all.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExecRecord {
    /// When it began.
    pub at: Timestamp,
    /// The caller, such as `operator:ann`.
    pub by: String,
    /// The host of the copy.
    pub host: Name,
    /// See [`Self::program_of`]. Releases before 0.18 stored the arguments too, so show only [`Self::program`].
    pub command: String,
}

impl ExecRecord {
    /// The flags before the program, in their order.
    pub const FLAGS: [&str; 3] = ["--user", "--pod", "--container"];

    /// The flags and the program of a command. Arguments often hold passwords, and so may a word that is no plain name.
    pub fn program_of<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:+".contains(letter);
        let words = words.into_iter();
        let mut words =
            words.take_while(|word| word.len() < 256 && word.chars().all(is_plain)).peekable();
        let mut kept = Vec::new();
        for flag in Self::FLAGS {
            if words.next_if(|word| *word == flag).is_some() {
                kept.extend(words.next().map(|value| format!("{flag} {value}")));
            }
        }
        kept.extend(words.next().map(str::to_owned));
        kept.join(" ")
    }

    /// The command without its arguments.
    pub fn program(&self) -> String {
        Self::program_of(self.command.split(' '))
    }
}
