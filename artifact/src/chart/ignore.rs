//! The rules of `.helmignore`, as Helm 4.2 reads them. They are not those of Git: the first match counts, and a rule with `!`
//! leaves out everything that it does not match.

use crate::tree::{TreeError, file_name};
use std::{ops::RangeInclusive, str::Chars};

/// Largest `.helmignore`, in bytes. Each rule is tried on each path.
const BYTES_MAX: usize = 16 << 10;
/// The rule that Helm adds to each chart.
const DEFAULT_RULE: &str = "templates/.?*";

/// A part of a pattern, as in Go's `filepath.Match`.
#[derive(Debug, PartialEq)]
enum Token {
    Star,
    /// One character that is in the ranges, or with `true` in none of them.
    One(bool, Vec<RangeInclusive<char>>),
}

#[derive(Debug)]
struct Rule {
    pattern: Vec<Token>,
    is_negated: bool,
    is_for_folders: bool,
    /// Whether it is compared with the whole path, instead of the last part.
    is_anchored: bool,
}

/// The rules of one chart.
#[derive(Debug)]
pub(crate) struct IgnoreRules(Vec<Rule>);

impl IgnoreRules {
    /// Reads the file, which is empty for a chart without one.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, TreeError> {
        if bytes.len() > BYTES_MAX {
            let message = format!(".helmignore has more than {} KiB", BYTES_MAX >> 10);
            return Err(TreeError::Invalid(message, "use fewer rules"));
        }
        let text = String::from_utf8_lossy(bytes);
        let lines = text.trim_start_matches('\u{feff}').lines().chain([DEFAULT_RULE]);
        let lines = lines.map(str::trim).zip(1_usize..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let rules = lines.map(|(line, number)| {
            Rule::read(line).ok_or_else(|| {
                let message = format!("line {number} of .helmignore is not a valid pattern");
                TreeError::Invalid(message, "close each `[`, and write no `**`, which Helm rejects")
            })
        });
        rules.collect::<Result<_, _>>().map(Self)
    }

    /// The length of all patterns, on which the time of a match depends.
    pub(crate) fn size(&self) -> usize {
        let size = |token: &Token| match token {
            Token::Star => 1,
            Token::One(_, ranges) => ranges.len(),
        };
        self.0.iter().flat_map(|rule| &rule.pattern).map(size).sum()
    }

    /// Whether a file or folder stays out of the chart.
    pub(crate) fn ignores(&self, path: &str, is_folder: bool) -> bool {
        self.0.iter().any(|rule| {
            let text = if rule.is_anchored { path } else { file_name(path) };
            ((is_folder || !rule.is_for_folders) && matches(&rule.pattern, text)) != rule.is_negated
        })
    }
}

impl Rule {
    fn read(line: &str) -> Option<Self> {
        if line.contains("**") {
            return None;
        }
        let positive = line.strip_prefix('!').unwrap_or(line);
        let path = positive.strip_suffix('/').unwrap_or(positive);
        let mut letters = path.strip_prefix('/').unwrap_or(path).chars();
        let mut pattern = Vec::new();
        while let Some(letter) = letters.next() {
            let just = |letter| std::iter::once(letter..=letter).collect();
            let only = |letter| Token::One(false, just(letter));
            pattern.push(match letter {
                '*' => Token::Star,
                '?' => Token::One(true, just('/')),
                '[' => class(&mut letters)?,
                '\\' => only(letters.next()?),
                letter => only(letter),
            });
        }
        Some(Self {
            pattern,
            is_negated: positive != line,
            is_for_folders: path != positive,
            is_anchored: path.contains('/'),
        })
    }
}

/// Reads the rest of `[a-z_]` or `[^0-9]`.
fn class(letters: &mut Chars<'_>) -> Option<Token> {
    let skip = |letters: &mut Chars<'_>, wanted: char| {
        letters.as_str().starts_with(wanted) && letters.next().is_some()
    };
    let bound = |letters: &mut Chars<'_>| match letters.next()? {
        '-' | ']' => None,
        '\\' => letters.next(),
        letter => Some(letter),
    };
    let (is_negated, mut ranges) = (skip(letters, '^'), Vec::new());
    while ranges.is_empty() || !skip(letters, ']') {
        let low = bound(letters)?;
        let high = if skip(letters, '-') { bound(letters)? } else { low };
        ranges.push(low..=high);
    }
    Some(Token::One(is_negated, ranges))
}

/// A star does not match `/`.
fn matches(pattern: &[Token], text: &str) -> bool {
    let (mut tokens, mut rest) = (pattern, text);
    // The tokens after the last star, and the text that it has not taken yet.
    let mut retry: Option<(&[Token], &str)> = None;
    loop {
        match (tokens.split_first(), rest.chars().next()) {
            (None, None) => return true,
            (Some((Token::Star, after)), _) => (tokens, retry) = (after, Some((after, rest))),
            (Some((Token::One(is_negated, ranges), after)), Some(letter))
                if ranges.iter().any(|range| range.contains(&letter)) != *is_negated =>
            {
                (tokens, rest) = (after, &rest[letter.len_utf8()..]);
            }
            _ => {
                let Some((after, left)) = retry else { return false };
                let Some(left) = left.strip_prefix(|letter: char| letter != '/') else {
                    return false;
                };
                (tokens, rest, retry) = (after, left, Some((after, left)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_mean_what_they_mean_to_helm() {
        for (rules, path, is_folder, is_ignored) in [
            ("", "templates/.hidden", false, true),
            ("", ".hidden", false, false),
            ("\u{feff}# a\r\n\r\n *.txt \r\n", "docs/a.txt", false, true),
            ("*.txt", "a.txt.yaml", false, false),
            ("hack/", "charts/inner/hack", true, true),
            ("hack/", "hack", false, false),
            ("/a.txt", "docs/a.txt", false, false),
            ("docs/*", "docs/a/b", false, false),
            ("/docs/[a-c].t?t", "docs/b.txt", false, true),
            ("[^a-c]\\*", "d*", false, true),
            ("*.txt\n!keep.txt", "keep.txt", false, true),
            ("!*.yaml", "Chart.yaml", false, false),
            ("!*.yaml", "templates", true, true),
        ] {
            let read = IgnoreRules::read(rules.as_bytes()).unwrap();
            assert_eq!(read.ignores(path, is_folder), is_ignored, "{rules:?} {path}");
        }
        for rules in ["a/**", "[a-", "[]", "a\\"] {
            assert!(IgnoreRules::read(rules.as_bytes()).is_err(), "{rules}");
        }
    }
}
