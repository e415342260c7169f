//! Logs of earlier releases replay to the answers and states that those releases had.
//!
//! Each file of `corpus` is a list of named histories, compressed with zstd. **The files are never generated again:** if
//! this test fails, a change has altered a rule of a released feature level, and has to keep the old rule in `model::replay`.
//!
//! | files | histories |
//! |---|---|
//! | `scripts-0.17` | the golden scripts of release 0.17, each at the level that it chose |
//! | `scripts-at-17` | the golden scripts, all at level 17 |
//! | `simulated-at-LEVEL` | seeds of the model simulation at that level |
//! | `simulated-upgrades` | seeds that raise the level while they run |

#![expect(clippy::unwrap_used, reason = "a corpus that cannot be read is a failed test")]

use model::{Caller, Command, Outcome, RequestId, Revision, Stamp, State, Timestamp};
use serde::Deserialize;
use std::{fs, path::Path};
use storage::codec;

/// Entries stay encoded, because each has the lowest level that can express it, as in a log.
#[derive(Deserialize)]
struct History {
    name: String,
    entries: Vec<Vec<u8>>,
}

#[derive(Deserialize)]
struct Entry {
    step: Step,
    /// The lower half of the state's hash after the step.
    hash: u64,
}

#[derive(Deserialize)]
enum Step {
    Apply(Box<Applied>),
    /// A backup of the state so far is restored, and continues at this revision.
    Restore(Revision),
}

#[derive(Deserialize)]
struct Applied {
    time: Timestamp,
    feature_level: u32,
    caller: Caller,
    request_id: Option<RequestId>,
    command: Command,
    outcome: Outcome,
}

/// Describes the first entry that has another effect than the recorded one.
fn first_difference(history: &History) -> Option<String> {
    let mut state = State::default();
    for (number, bytes) in history.entries.iter().enumerate() {
        let Entry { step, hash } = codec::decode(bytes).unwrap();
        let mut command = None;
        match step {
            Step::Restore(revision) => state.begin_history(revision),
            Step::Apply(applied) => {
                let Applied { time, feature_level, caller, request_id, .. } = *applied;
                let stamp = Stamp { time, feature_level, caller, request_id };
                let (found, wanted) =
                    (state.apply(&stamp, &applied.command).outcome, applied.outcome);
                if found != wanted {
                    return Some(format!(
                        "entry {number} is answered with {found:?}, not {wanted:?}"
                    ));
                }
                command = Some(applied.command);
            }
        }
        if state.hash() as u64 != hash {
            let level = state.globals.feature_level;
            return Some(format!(
                "entry {number} leaves another state at level {level}: {command:?}"
            ));
        }
    }
    None
}

#[test]
fn recorded_logs_replay_to_the_same_answers_and_hashes() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/replay/corpus");
    let (mut entries, mut differences) = (0, Vec::new());
    for file in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let bytes = zstd::decode_all(fs::File::open(file.path()).unwrap()).unwrap();
        for history in codec::decode::<Vec<History>>(&bytes).unwrap() {
            entries += history.entries.len();
            let place = format!("{}, {}", file.file_name().display(), history.name);
            differences.extend(first_difference(&history).map(|text| format!("{place}: {text}")));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_eq!(entries, 83_597, "the corpus has lost or gained entries");
}
