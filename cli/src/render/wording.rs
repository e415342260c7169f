//! Rewords the statuses of deployments for people. The stored texts are part of the state's hash, so they cannot change.
//! `ui/wording.js` does the same for the web console.

/// The generation that runs after a failed update, and the place and cause of that failure.
pub(crate) fn held_update(text: &str) -> Option<(&str, &str)> {
    text.split_once("held: generation ")?.1.split_once(" runs, since the update failed on ")
}

/// A text with replicas instead of partitions, and with a failure before its effect.
pub(crate) fn plain(text: &str) -> String {
    if !text.contains(" partition") && !text.contains("held: ") {
        return text.to_owned();
    }
    let text = match held_update(text).zip(text.split_once("held: generation ")) {
        Some(((generation, cause), (start, _))) => {
            format!("{start}update failed, generation {generation} keeps running: {cause}")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_statuses_are_reworded_and_other_texts_stay() {
        assert_eq!(
            plain("1 of 2 partitions running, 1 on hosts"),
            "1 of 2 replicas running, 1 on hosts"
        );
        assert_eq!(
            plain(
                "held: generation 2 runs, since the update failed on cluster north: app web partition 0: OOM"
            ),
            "update failed, generation 2 keeps running: cluster north: app web replica 0: OOM"
        );
        for text in ["the partition /dev/sda1  is full", "held: its data is lost", "a partition"] {
            assert_eq!(plain(text), text);
        }
    }
}
