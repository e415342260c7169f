//! Flags that every verb takes, and their environment variables.

use api::v1::RemovalKind;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

/// Heading of these flags in the help of a verb.
const HEADING: &str = "Global options";

/// The words of `--allow-removal`.
pub(crate) const REMOVALS: &[(&str, RemovalKind)] = &[
    ("cluster", RemovalKind::Cluster),
    ("site", RemovalKind::Cluster),
    ("service", RemovalKind::Service),
    ("application", RemovalKind::Service),
    ("volume", RemovalKind::Volume),
    ("variable", RemovalKind::Variable),
    ("edit", RemovalKind::Edit),
    ("frozen", RemovalKind::Frozen),
    ("password", RemovalKind::Password),
];

fn removal(text: &str) -> Result<RemovalKind, String> {
    let singular = text.strip_suffix('s').unwrap_or(text);
    let found = REMOVALS.iter().find(|(word, _)| *word == singular);
    found.map(|(_, kind)| *kind).ok_or_else(|| {
        let words = Vec::from_iter(REMOVALS.iter().map(|(word, _)| *word));
        format!("write one of {}", words.join(", "))
    })
}

/// Flags of every verb. They can stand before or after it.
#[derive(Clone, Debug, Args)]
pub struct GlobalFlags {
    /// Tenant to use [default: the tenant of the login, or the only tenant]
    #[arg(short = 't', long, global = true, help_heading = HEADING, env = "MUSTER_TENANT", value_name = "TENANT")]
    pub tenant: Option<String>,
    /// Output format
    #[arg(short, long, global = true, help_heading = HEADING, value_name = "FORMAT", default_value = "table")]
    pub output: Output,
    /// Omit the header line of tables
    #[arg(long, global = true, help_heading = HEADING)]
    pub no_headers: bool,
    /// Addresses of control nodes, tried in order, as host:port or https://host,... [default: those of the login]
    #[arg(long, global = true, help_heading = HEADING, env = "MUSTER_SERVER", value_name = "ADDR", value_delimiter = ',')]
    pub server: Vec<String>,
    /// Folder with the operator's certificate [default: the login, or else the running `muster dev`]
    #[arg(long, global = true, help_heading = HEADING, env = "MUSTER_IDENTITY", value_name = "DIR")]
    pub identity: Option<PathBuf>,
    /// Show the effect of a change without making it
    #[arg(long, global = true, help_heading = HEADING)]
    pub dry_run: bool,
    /// Stop running jobs, allow all removals, delete volumes and replace files without asking for confirmation
    #[arg(short, long, global = true, help_heading = HEADING)]
    pub yes: bool,
    /// Let a change take away things of this kind: cluster, service, volume, variable, edit, frozen or password; repeat for more
    #[arg(long, global = true, help_heading = HEADING, value_name = "KIND", value_delimiter = ',', value_parser = removal)]
    pub allow_removal: Vec<RemovalKind>,
    /// Timeout of a call to the control nodes, including retries, such as 30 (seconds) or 2m
    #[arg(long, global = true, help_heading = HEADING, value_name = "DURATION", default_value_t = 30,
        value_parser = |text: &str| api::duration::seconds(text, 1, 3_600))]
    pub timeout: u64,
    /// The value of `MUSTER_TOKEN`. It has no flag, because other users can read a command line.
    #[arg(skip)]
    pub token: Option<identity::Secret<String>>,
}

impl GlobalFlags {
    /// Drops flags with empty values, as `MUSTER_SERVER=""` gives them.
    #[must_use]
    pub fn without_empty(mut self) -> Self {
        self.server.retain(|addr| !addr.trim().is_empty());
        self.tenant = self.tenant.filter(|tenant| !tenant.is_empty());
        self.identity = self.identity.filter(|folder| !folder.as_os_str().is_empty());
        self
    }

    /// Returns the output format.
    pub fn output(&self) -> Output {
        self.output
    }
}

impl Output {
    /// Finds the output format in a command line that clap rejected, so that its error has this
    /// format too.
    pub fn asked_by(arguments: impl IntoIterator<Item = std::ffi::OsString>) -> Self {
        let mut asked = Self::Table;
        let mut value_follows = false;
        for word in arguments {
            let word = word.to_string_lossy();
            let value = match word.strip_prefix("--output").or_else(|| word.strip_prefix("-o")) {
                _ if std::mem::take(&mut value_follows) => &*word,
                Some("") => {
                    value_follows = true;
                    continue;
                }
                Some(value) => value.trim_start_matches('='),
                None => continue,
            };
            asked = Self::from_str(value, true).unwrap_or(asked);
        }
        asked
    }

    /// Whether the output is meant for programs.
    pub fn is_structured(self) -> bool {
        matches!(self, Self::Json | Self::Yaml)
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable table
    Table,
    /// Table with more columns
    Wide,
    /// One JSON document; lists are an object with `items`
    Json,
    /// Manifests for `muster apply`, with the status; other resources as in JSON
    Yaml,
    /// Resource names only, one per line
    Name,
    /// A comment for a pull request; only for `muster plan --source`
    Markdown,
    /// User data that installs the agent; only for `muster host add`
    CloudInit,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_format_is_found_in_an_invalid_command_line() {
        for (line, format) in [
            ("muster get -o json", Output::Json),
            ("muster -ojson gte hosts", Output::Json),
            ("muster --output=yaml get --nope", Output::Yaml),
            ("muster --output json get x y z", Output::Json),
            ("muster get hosts -o=name --x", Output::Name),
            ("muster get hosts -o nope", Output::Table),
            ("muster get hosts", Output::Table),
        ] {
            let words = line.split(' ').map(std::ffi::OsString::from);
            assert_eq!(Output::asked_by(words), format, "{line}");
        }
    }
}
