//! Runs the golden scripts: every file in `scripts/<noun>/` tells a story about the domain, one
//! command per line, and states what happened or why it was refused.
//!
//! Scripts run at the newest feature level, with the newest agents (`setup`). After every command the invariants are checked.
//!
//! `UPDATE_GOLDENFILES=1 cargo test --test scripts` writes the answers; read them before you commit them.

#![expect(clippy::unwrap_used, reason = "a script that cannot be read is a failed test")]

mod backup;
mod catalog;
mod claims;
mod content;
mod group;
#[cfg(feature = "planted-bugs")]
mod growth;
mod growth_fleet;
#[cfg(feature = "planted-bugs")]
mod growth_kinds;
mod host_config;
mod infrastructure;
mod loops;
mod moves;
mod newer;
mod parse;
mod people;
mod release;
mod restores;
mod rollout_steps;
mod setup;
mod show;
mod source;
mod task;
mod task_history;
mod task_steps;
mod verbs;
mod volume;

use model::{
    ApplyResult, Caller, Command, FEATURE_LEVEL_MAX, NodeId, Outcome, Reply, RequestId, Revision,
    Stamp, State, Timestamp,
};
use std::{error::Error, fmt::Write as _};

/// A state, its clock, and a batch being collected.
pub(crate) struct ScriptRunner {
    pub(crate) state: State,
    pub(crate) time: Timestamp,
    batch: Option<Vec<Command>>,
    /// The rows of one step, after `steps`; 0: no command is wrapped.
    step_rows: u32,
    /// While it is set, commands are collected here and not applied.
    pub(crate) held: Option<Vec<(Caller, Command)>>,
    /// The guard of the last `fetch`.
    pub(crate) fetched: model::SourceGuard,
    /// A backup, and after its restore the state that was lost.
    pub(crate) other_history: State,
}

impl ScriptRunner {
    fn new() -> Self {
        Self {
            state: State::default(),
            time: Timestamp(1_000_000_000),
            batch: None,
            step_rows: 0,
            held: None,
            fetched: Default::default(),
            other_history: State::default(),
        }
    }

    pub(crate) fn stamp(&self, caller: Caller, request_id: Option<RequestId>) -> Stamp {
        let feature_level = self.state.globals.feature_level;
        Stamp { time: self.time, feature_level, caller, request_id }
    }

    /// Applies a command, and says what came of it.
    pub(crate) fn apply(
        &mut self,
        caller: Caller,
        request_id: Option<RequestId>,
        command: Command,
    ) -> String {
        if let Some(held) = &mut self.held {
            held.push((caller, command));
            return String::new();
        }
        if let Some(batch) = &mut self.batch {
            batch.push(command);
            return String::new();
        }
        let is_wrapped = self.step_rows > 0;
        let command =
            if is_wrapped { self.state.in_steps(command, self.step_rows) } else { command };
        let stamp = self.stamp(caller, request_id);
        let ApplyResult { outcome, events, changes: _ } = self.state.apply(&stamp, &command);
        let mut out = String::new();
        let Outcome { revision, result } = &outcome;
        match result {
            Err(rejection) => {
                let details: Vec<String> =
                    rejection.details.iter().map(|(key, value)| format!("{key}={value}")).collect();
                let details = if details.is_empty() {
                    String::new()
                } else {
                    format!(" {{{}}}", details.join(", "))
                };
                writeln!(
                    out,
                    "refused [{}] {}: {}; {}{details}",
                    rejection.code, rejection.field, rejection.message, rejection.remedy
                )
                .unwrap();
            }
            Ok(reply) if events.is_empty() => {
                writeln!(out, "{revision}: {}", answer(reply)).unwrap();
            }
            Ok(reply) => {
                for event in &events {
                    writeln!(out, "{revision}: {event}").unwrap();
                }
                let text = answer(reply);
                if !text.starts_with("done") {
                    writeln!(out, "{text}").unwrap();
                }
            }
        }
        let violations = model::invariants::check(&self.state);
        assert!(violations.is_empty(), "{violations:#?}");
        out
    }
}

fn answer(reply: &Reply) -> String {
    match reply {
        Reply::Done { changed: true, .. } => "done".into(),
        Reply::Done { changed: false, .. } => "unchanged".into(),
        Reply::Session(session) => format!("session {session}"),
        Reply::Batch(replies) => {
            let replies: Vec<String> = replies.iter().map(answer).collect();
            format!("batch: {}", replies.join(", "))
        }
        Reply::Items(items) => {
            let refused = items.iter().enumerate().filter_map(|(position, item)| {
                let rejection = item.as_ref().err()?;
                Some(format!(
                    "item {position} refused [{}] {}: {}",
                    rejection.code, rejection.field, rejection.message
                ))
            });
            let refused: Vec<String> = refused.collect();
            if refused.is_empty() { "done".into() } else { refused.join("\n") }
        }
    }
}

impl goldenscript::Runner for ScriptRunner {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let mut words = parse::ScriptWords::new(command);
        if self.state.globals.revision == Revision(0) {
            if words.verb() == "stored-at" {
                setup::raise(self, words.next()?.parse()?);
                return Ok(String::new());
            }
            setup::raise(self, FEATURE_LEVEL_MAX);
        }
        if let Some(text) = show::show(self, &mut words)? {
            return Ok(text);
        }
        match words.verb() {
            "tick" => {
                self.time = self.time.plus_ms(parse::duration_ms(words.next()?)?);
                Ok(String::new())
            }
            "upgrade" => {
                setup::raise(self, FEATURE_LEVEL_MAX);
                Ok(String::new())
            }
            "steps" => {
                self.step_rows = words.next()?.parse()?;
                Ok(String::new())
            }
            // `continue acme` takes one step, and `continue acme all` all that are left.
            "continue" => {
                let (tenant, mut out) = (words.name()?, String::new());
                let takes_all = words.flag("all");
                while let Some(step) = self.state.next_step(&tenant, self.step_rows) {
                    out += &self.apply(control(), None, step);
                    if !takes_all {
                        break;
                    }
                }
                Ok(out)
            }
            "begin" => {
                self.batch = Some(Vec::new());
                Ok(String::new())
            }
            "commit" => {
                let commands = self.batch.take().ok_or("no batch")?;
                let caller = words.caller(verbs::operator());
                // With `slow`, since the last step of the source before `fetch`.
                let fetched = words.flag("slow").then_some(self.fetched.sync);
                let command = match words.number("since")?.map(Revision).or(fetched) {
                    Some(since) => Command::BatchSince { since, commands },
                    None => Command::Batch(commands),
                };
                Ok(self.apply(caller, None, command))
            }
            _ => verbs::run(self, &mut words),
        }
    }
}

/// The caller of a control node's commands.
pub(crate) fn control() -> Caller {
    Caller::Node(NodeId(1))
}

#[test]
fn golden_scripts_say_what_happens() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
    let mut files = Vec::new();
    for folder in std::fs::read_dir(&root).unwrap() {
        let folder = folder.unwrap().path();
        if folder.is_dir() {
            files.extend(std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()));
        }
    }
    files.sort();
    assert!(files.len() >= 15, "only {} scripts found", files.len());
    files.retain(|file| {
        println!("{}", file.display());
        std::panic::catch_unwind(|| goldenscript::run(&mut ScriptRunner::new(), file).unwrap())
            .is_err()
    });
    assert!(files.is_empty(), "these scripts fail: {files:#?}");
}

#[test]
fn every_code_is_documented_and_no_other() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/rejections.md");
    let page = std::fs::read_to_string(path).unwrap();
    let documented: Vec<&str> =
        page.lines().filter_map(|line| line.strip_prefix("### ")).map(str::trim).collect();
    for code in model::rejection::CODES {
        assert!(documented.contains(code), "{code} has no paragraph in docs/rejections.md");
    }
    let ours = page.split("## From the domain").nth(1).unwrap();
    let ours = ours.split("\n## ").next().unwrap();
    for code in ours.lines().filter_map(|line| line.strip_prefix("### ")).map(str::trim) {
        assert!(model::rejection::CODES.contains(&code), "{code} is documented but unknown");
    }
}
