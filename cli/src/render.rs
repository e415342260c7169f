//! Prints resources as JSON, YAML, names or tables.
//!
//! Data goes to standard output through [`Printer`], messages to standard error through [`say`].

mod columns;
mod table;
mod text;

pub(crate) use api::{job_reason::without_retry_note, wording::for_people as plain};
pub(crate) use columns::{
    AGE, Column, JOB_ON_HOST, NAME, RUNNING, column, columns, detail, job_name, member_columns,
    phase, placement, reason, short_digest,
};
pub(crate) use table::cells;
pub(crate) use text::{
    age, arguments, count_ages_from, pairs, shown_ago, status, time_left, word, words,
};
pub use text::{bytes, duration, number};

use crate::{
    failure::{Failure, exit},
    global::{GlobalFlags, Output},
    resource_kind::ResourceKind,
};
use serde_json::{Value, json as object};
use std::io::{self, IsTerminal, Write};

/// Resources as manifests; none for kinds without manifests.
fn to_manifests(kind: ResourceKind, rows: &[Value]) -> Result<Vec<Value>, Failure> {
    let Some(kind) = kind.manifest_kind() else { return Ok(Vec::new()) };
    let schema = crate::client::load_schema()?;
    Ok(rows.iter().map(|row| manifest::export(&schema, kind, row)).collect())
}

/// The width of a terminal that does not tell its size.
const DEFAULT_WIDTH: usize = 120;

/// The output of `-o yaml` for a list without manifests. `muster apply` skips it, also between other manifests.
pub(crate) const EMPTY_LIST: &str = "items: []";

/// Prints a message to standard error.
pub(crate) fn say(line: &str) {
    // Standard error may be closed.
    let _ = writeln!(io::stderr().lock(), "{}", visible(line));
}

/// Escapes control characters as JSON does, so that the text of one user cannot steer the terminal of another.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        // Separators of lines, and marks that reverse the text after them.
        let moves_text = matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if moves_text || letter.is_control() && !['\n', '\t'].contains(&letter) {
            shown.push_str(&format!("\\u{:04x}", u32::from(letter)))
        } else {
            shown.push(letter)
        }
    }
    shown
}

/// Prints data in the format of the flags.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    pub(crate) output: Output,
    pub(crate) headers: bool,
}

impl Printer {
    pub(crate) fn new(global: &GlobalFlags) -> Self {
        Self { output: global.output, headers: !global.no_headers }
    }

    /// Prints a message to standard error, unless a program reads it: it gets at most one error, as JSON.
    pub(crate) fn say(self, line: &str) {
        if !self.is_structured() {
            say(line);
        }
    }

    /// Whether the output is meant for programs.
    pub(crate) fn is_structured(self) -> bool {
        self.output.is_structured()
    }

    /// Whether the output is a table.
    pub(crate) fn is_for_people(self) -> bool {
        matches!(self.output, Output::Table | Output::Wide)
    }

    /// The width that a table must fit. `-o wide` has no limit, and neither has output to programs.
    fn width(self) -> Option<usize> {
        let size = rustix::termios::tcgetwinsize(io::stdout()).ok();
        let columns = size.filter(|_| self.output != Output::Wide)?.ws_col;
        Some(if columns == 0 { DEFAULT_WIDTH } else { columns.into() })
    }

    /// Prints a list of resources of one kind.
    pub(crate) fn list(self, kind: ResourceKind, rows: &[Value]) -> Result<(), Failure> {
        match self.output {
            Output::Json => self.document(&object!({ "items": rows })),
            Output::Yaml => match to_manifests(kind, rows)?.as_slice() {
                [] => self.document(&object!({ "items": rows })),
                documents => documents.iter().try_for_each(|document| self.next(document)),
            },
            Output::Name => self.names(kind, rows),
            Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {
                if rows.is_empty() {
                    say(&format!("no {}", kind.plural()));
                    if kind.word() == "site" {
                        say(
                            "sites are optional places of hosts; deployments run on clusters: `muster get clusters`",
                        );
                    }
                    return Ok(());
                }
                let columns = kind.columns(self.output == Output::Wide);
                self.table(&columns, rows)
            }
        }
    }

    /// Prints a table of values that are not resources.
    pub(crate) fn table(self, columns: &[Column], rows: &[Value]) -> Result<(), Failure> {
        let (headings, rows) = table::cells_of(columns, rows);
        self.cells(&headings, rows)
    }

    /// Prints a table of finished cells.
    pub(crate) fn cells(self, headings: &[&str], rows: Vec<Vec<String>>) -> Result<(), Failure> {
        let mut table = table::Cells::new(headings, rows);
        let hidden = self.width().map(|width| table.fit(width)).unwrap_or_default();
        self.text(&table.text(self.headers))?;
        if !hidden.is_empty() {
            say(&format!("(-o wide also shows {})", hidden.join(", ")));
        }
        Ok(())
    }

    /// Prints a row of a table whose other rows are not known yet.
    pub(crate) fn row(self, line: &str) -> Result<(), Failure> {
        let mut line = visible(line.trim_end());
        if let Some(width) = self.width() {
            table::cut(&mut line, width);
        }
        self.text(&(line + "\n"))
    }

    /// Prints one resource.
    pub(crate) fn one(self, kind: ResourceKind, row: &Value) -> Result<(), Failure> {
        let rows = std::slice::from_ref(row);
        match self.output {
            Output::Json => self.document(row),
            Output::Yaml => self.document(to_manifests(kind, rows)?.first().unwrap_or(row)),
            Output::Name | Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {
                self.list(kind, rows)
            }
        }
    }

    /// Prints one resource above an error that repeats its status. A terminal shows only the error, and the status is cut
    /// for files and pipes.
    pub(crate) fn before_error(self, kind: ResourceKind, row: &Value) -> Result<(), Failure> {
        if self.output != Output::Table {
            return self.one(kind, row);
        }
        if io::stdout().is_terminal() {
            return Ok(());
        }
        let (headings, rows) = table::cells_of(&kind.columns(false), std::slice::from_ref(row));
        let mut table = table::Cells::new(&headings, rows);
        table.cut_texts(DEFAULT_WIDTH);
        self.text(&table.text(self.headers))
    }

    /// Prints a JSON value; as YAML for tables.
    pub(crate) fn document(self, document: &Value) -> Result<(), Failure> {
        self.text(&self.to_text(document)?)
    }

    /// Prints one item of a stream: a line of JSON, or a YAML document after `---`.
    pub(crate) fn next(self, document: &Value) -> Result<(), Failure> {
        self.text(&self.stream_item(document)?)
    }

    fn stream_item(self, document: &Value) -> Result<String, Failure> {
        Ok(match self.output {
            Output::Json => format!("{document}\n"),
            _ => format!("---\n{}", self.to_text(document)?),
        })
    }

    fn to_text(self, document: &Value) -> Result<String, Failure> {
        let text = if self.output == Output::Json {
            serde_json::to_string_pretty(document).map_err(|error| error.to_string())
        } else {
            serde_saphyr::to_string(document).map_err(|error| error.to_string())
        };
        let text = text.map_err(|error| {
            Failure::of(exit::ERROR, "ANSWER", format!("the answer cannot be printed: {error}"), "")
        })?;
        Ok(format!("{}\n", text.trim_end()))
    }

    /// Prints the outcome of a change: `deployment/shop applied`, or the whole outcome for
    /// programs.
    pub(crate) fn outcome(self, outcome: &Value, done: &str) -> Result<(), Failure> {
        if self.is_structured() {
            return self.document(outcome);
        }
        let resource = outcome["resource"].as_str().unwrap_or_default();
        if self.output == Output::Name {
            return self.text(&format!("{resource}\n"));
        }
        let changed = outcome["changed"].as_bool().unwrap_or(false);
        self.text(&format!("{} {}\n", short(resource), if changed { done } else { "unchanged" }))
    }

    /// Prints text, with its control characters escaped.
    pub(crate) fn text(self, text: &str) -> Result<(), Failure> {
        self.bytes(visible(text).as_bytes())
    }

    /// Prints bytes as they are.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        match out.write_all(bytes).and_then(|()| out.flush()) {
            // `muster get jobs | head` closes the pipe early, which is not an error.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
            Err(error) => {
                let message = format!("standard output cannot be written: {error}");
                Err(Failure::of(exit::ERROR, "OUTPUT", message, ""))
            }
            Ok(()) => Ok(()),
        }
    }

    fn names(self, kind: ResourceKind, rows: &[Value]) -> Result<(), Failure> {
        let mut text = String::new();
        for row in rows {
            let resource = row["meta"]["resource"].as_str().or(row["resource"].as_str());
            text.push_str(resource.unwrap_or(kind.word()));
            text.push('\n');
        }
        self.text(&text)
    }
}

/// Counts in words: `1 module`, `2 modules`.
pub(crate) fn count(number: u64, word: &str) -> String {
    format!("{number} {word}{}", if number == 1 { "" } else { "s" })
}

/// Shortens a resource name: `tenants/acme/deployments/shop` to `deployment/shop`.
pub fn short(resource: &str) -> String {
    let parts: Vec<_> = resource.split('/').collect();
    match parts.as_slice() {
        ["tenants", _, "packages", name, "versions", version] => {
            format!("package/{name}@{version}")
        }
        ["tenants", _, "products", name, "versions", version] => {
            format!("release/{name}@{version}")
        }
        ["tenants", _, "products", name, "versions", version, "runs", number] => {
            format!("run/{name}@{version}/{number}")
        }
        ["tenants", _, "jobs", rest @ ..] => format!("job/{}", rest.join("/")),
        ["tenants", _, "volumes", rest @ ..] => format!("volume/{}", rest.join("/")),
        ["tenants", _, "repositories", rest @ ..] => format!("repository/{}", rest.join("/")),
        ["tenants", _, "npm", rest @ ..] => format!("npm/{}", rest.join("/")),
        ["tenants", _, kind, name] | [kind, name] => {
            let simple = ResourceKind::of_object(resource).map(ResourceKind::word);
            format!("{}/{name}", simple.unwrap_or(kind.strip_suffix('s').unwrap_or(kind)))
        }
        _ => resource.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown_as_text() {
        assert_eq!(visible("a\x1b[2J\r\u{9b}ö\n"), "a\\u001b[2J\\u000d\\u009bö\n");
    }

    #[test]
    fn resource_names_are_shortened() {
        assert_eq!(short("tenants/acme/deployments/shop"), "deployment/shop");
        assert_eq!(short("tenants/acme"), "tenant/acme");
        assert_eq!(short("tenants/acme/registries/main"), "registry/main");
        assert_eq!(short("tenants/a/packages/p/versions/1.0"), "package/p@1.0");
        assert_eq!(short("tenants/a/jobs/d/c/app/3"), "job/d/c/app/3");
        assert_eq!(short("tenants/a/bindings/ann"), "binding/ann");
        assert_eq!(short("tenants/a/repositories/web"), "repository/web");
        assert_eq!(short("tenants/a/repositories/shop/web"), "repository/shop/web");
        assert_eq!(short("tenants/a/npm/@acme/ui"), "npm/@acme/ui");
    }
    #[test]
    fn stream_prints_json_lines_or_yaml_documents() {
        let events = [object!({ "revision": 1, "name": "a" }), object!({ "revision": 2 })];
        let stream = |output| {
            let printer = Printer { output, headers: true };
            events.iter().map(|event| printer.stream_item(event).unwrap()).collect::<String>()
        };
        assert_eq!(stream(Output::Json).lines().count(), 2);
        let yaml = stream(Output::Yaml);
        let documents: Vec<_> =
            yaml.split("---\n").filter(|document| !document.is_empty()).collect();
        assert_eq!(documents, ["name: a\nrevision: 1\n", "revision: 2\n"]);
    }
}
