//! Words stored statuses for people. The stored texts are part of the state's hash, and programs read them, so they stay.
//!
//! A node sends its wording beside the stored text, in a field whose name begins with `shown_`. The CLI calls this
//! module itself for its errors, and for texts without such a field.

use crate::v1;

/// The generation to which a failed update returns, which need not run, and the place and cause of that failure.
fn held_update(text: &str) -> Option<(&str, &str)> {
    text.split_once("held: generation ")?.1.split_once(" runs, since the update failed on ")
}

/// A text with replicas instead of partitions, and with a failure before its effect.
pub fn for_people(text: &str) -> String {
    if !text.contains(" partition") && !text.contains("held: ") {
        return text.to_owned();
    }
    let text = match held_update(text).zip(text.split_once("held: generation ")) {
        Some(((generation, cause), (start, _))) => {
            format!("{start}update failed, rolled back to generation {generation}: {cause}")
        }
        None => text.to_owned(),
    };
    let mut words: Vec<_> = text.split(' ').collect();
    for at in 2..words.len().saturating_sub(1) {
        words[at] = match (words[at - 2], words[at], words[at + 1]) {
            ("of", "partitions", next) if next.starts_with("running") => "replicas",
            ("app", "partition", _) => "replica",
            (_, other, _) => other,
        };
    }
    words.join(" ")
}

/// The value of a `shown_` field: [`for_people`], if that differs from the text.
pub fn shown(text: &str) -> Option<String> {
    Some(for_people(text)).filter(|shown| shown != text)
}

/// [`shown`] for the status of a deployment with these counts. Jobs that serve with an earlier version count as running.
pub fn shown_status(text: &str, counts: &v1::Counts) -> Option<String> {
    let phrase = |running: u64| format!("{running} of {} partitions running", counts.total);
    let serving = counts.running + counts.running_earlier();
    shown(&text.replace(&phrase(counts.running), &phrase(serving)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_statuses_are_reworded_and_other_texts_stay() {
        assert_eq!(
            for_people("1 of 2 partitions running, 1 on hosts"),
            "1 of 2 replicas running, 1 on hosts"
        );
        assert_eq!(
            for_people(
                "held: generation 2 runs, since the update failed on cluster north: app web partition 0: OOM"
            ),
            "update failed, rolled back to generation 2: cluster north: app web replica 0: OOM"
        );
        for text in ["the partition /dev/sda1  is full", "held: its data is lost", "a partition"] {
            assert_eq!(shown(text), None);
        }
    }

    #[test]
    fn jobs_that_serve_with_an_earlier_version_count_as_running() {
        let counts =
            v1::Counts { total: 3, running: 2, running_earlier: Some(1), ..Default::default() };
        let shown = shown_status("wave 1; 2 of 3 partitions running", &counts);
        assert_eq!(shown.as_deref(), Some("wave 1; 3 of 3 replicas running"));
    }
}
