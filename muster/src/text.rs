//! Wording that several verbs share.

/// A number with its noun, such as `1 job` or `2 jobs`.
pub(crate) fn counted(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
