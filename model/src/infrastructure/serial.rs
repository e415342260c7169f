//! Tells serial numbers from the texts that firmware and people write in place of one. All texts are in lower case.

/// Beginnings of the texts of firmware.
pub(crate) const PHRASES: [&str; 8] = [
    "to be filled",
    "default string",
    "system serial",
    "chassis serial",
    "enter serial",
    "not specified",
    "not applicable",
    "not available",
];
/// First words of such texts.
pub(crate) const WORDS: [&str; 4] = ["none", "n/a", "unknown", "invalid"];
/// Beginnings of the texts that only count.
pub(crate) const DIGITS: [&str; 2] = ["0123456789", "123456789"];
/// The ways in which a placeholder counts on from there.
const COUNTING: [&str; 3] =
    ["01234567890123456789012", "0123456789abcdefghijklmn", "01234567890abcdefghijklmn"];
/// The words with which people mark a missing value, without their punctuation.
const BLANKS: [&str; 14] = [
    "", "na", "ka", "tba", "tbc", "tbd", "todo", "nil", "none", "null", "empty", "missing",
    "pending", "unknown",
];

/// Whether a text says that there is no value, as `n/a`, `TBD` and `-` do.
pub fn is_blank_mark(text: &str) -> bool {
    let word = text.replace(|c: char| c.is_ascii_punctuation() || c == ' ', "");
    BLANKS.iter().any(|blank| word.eq_ignore_ascii_case(blank))
}

pub(super) fn is_placeholder(text: &str, level: u32) -> bool {
    if level < 15 {
        return crate::replay::v14::is_placeholder(text);
    }
    let begins_with = |all: &[&str]| all.iter().any(|start| text.starts_with(start));
    let is_first_word = |word: &&str| {
        text.strip_prefix(*word).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
    };
    let only_counts = COUNTING.iter().any(|all| all.contains(text.trim_end_matches('.')));
    begins_with(&PHRASES)
        || WORDS.iter().any(is_first_word)
        || begins_with(&DIGITS) && only_counts
        || is_blank_mark(text)
}
