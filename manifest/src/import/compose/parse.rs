//! Reads YAML by the rules of Docker Compose's parser, with `!reset` and `!override`, which serde does not show.

use super::{
    report::Report,
    tree::{Content, Map, Tag, Tree, word},
};
use serde_saphyr::granit_parser::{self as yaml, ErrorKind, Event, Parser, ScalarStyle};
use std::collections::BTreeMap;

/// Deepest nesting, with aliases expanded.
const DEPTH_MAX: usize = 32;

/// A list or mapping whose end has not been read.
struct Open {
    tree: Tree,
    anchor: usize,
    /// The key whose value comes next, with its line.
    key: Option<(String, u32)>,
}

struct Builder<'a> {
    report: &'a Report,
    open: Vec<Open>,
    anchors: BTreeMap<usize, Tree>,
    documents: Vec<Tree>,
}

/// The documents of a file that are not empty; `None` after an error.
pub(super) fn documents(file: &str, text: &str, report: &Report) -> Option<Vec<Tree>> {
    let mut text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    loop {
        let error = match read(file, &text, report) {
            Ok(documents) => return documents,
            Err(error) => error,
        };
        let at = Tree::at(file, error.marker().line().try_into().unwrap_or(u32::MAX));
        if report.afford(&at, text.len()) && repair(&mut text, &error).is_some() {
            continue;
        }
        let part = crate::text::Part { text, lines_before: 0 };
        let remedy = crate::yaml::odd_spaces(&part, at.line).unwrap_or_else(|| {
            "align the keys of one mapping, and quote a string that contains `: ` or begins with a sign"
                .to_owned()
        });
        report.fail(&at, format!("this is not valid YAML: {}", cause(&error)), remedy);
        return None;
    }
}

fn read(file: &str, text: &str, report: &Report) -> Result<Option<Vec<Tree>>, yaml::ScanError> {
    let mut options = yaml::Options::default();
    options.strict_indentation = false;
    let mut builder =
        Builder { report, open: Vec::new(), anchors: BTreeMap::new(), documents: Vec::new() };
    let of_file = Tree::at(file, 0);
    for event in Parser::new_from_str_with_options(text, options) {
        let (event, span) = event?;
        let line = span.start.line().try_into().unwrap_or(u32::MAX);
        if builder.add(event, Tree { line, ..of_file.clone() }).is_none() {
            return Ok(None);
        }
    }
    builder.documents.retain(Tree::is_set);
    builder.documents.iter_mut().for_each(|document| document.label(""));
    Ok(Some(builder.documents))
}

/// Corrects an error that Docker's parser tolerates: `"a"#comment`, and a lone `-` in `[a, -]`.
fn repair(text: &mut String, error: &yaml::ScanError) -> Option<()> {
    let lines = text.split_inclusive('\n').take(error.marker().line().checked_sub(1)?);
    let start: usize = lines.map(str::len).sum();
    let (at, letter) = text[start..].char_indices().nth(error.marker().col())?;
    let correct = match (error.kind(), letter) {
        (ErrorKind::CommentNotSeparated, '#') => " #",
        (ErrorKind::PlainScalarStartsWithDashFlowIndicator, '-') => "'-'",
        _ => return None,
    };
    text.replace_range(start + at..=start + at, correct);
    Some(())
}

/// The parser's message without the character that it quotes, which may be part of a password.
fn cause(error: &yaml::ScanError) -> String {
    match error.kind() {
        ErrorKind::UnexpectedCharacter { .. } => "unexpected character".to_owned(),
        _ => error.info(),
    }
}

impl Builder<'_> {
    fn add(&mut self, event: Event<'_>, mut tree: Tree) -> Option<()> {
        let mut begin = |content, anchor, tag: Option<&yaml::Tag>| {
            let tree = Tree { content, tag: merge_tag(tag), ..tree.clone() };
            self.open.push(Open { tree, anchor, key: None });
        };
        match event {
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                begin(Content::List(Vec::new()), anchor, tag.as_deref());
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                begin(Content::Map(Map::new()), anchor, tag.as_deref());
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Open { mut tree, anchor, .. } = self.open.pop()?;
                self.merge_keys(&mut tree);
                return self.close(tree, anchor);
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let is_key = self.open.last().is_some_and(|open| {
                    open.key.is_none() && matches!(open.tree.content, Content::Map(_))
                });
                let is_text = tag.as_ref().is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
                tree.tag = merge_tag(tag.as_deref());
                tree.content = match style {
                    ScalarStyle::Plain { .. } if !is_key && !is_text => plain(&text),
                    _ => Content::Text(text.into_owned()),
                };
                self.report.afford(&tree, tree.size()).then_some(())?;
                return self.close(tree, anchor);
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let Some(value) = self.anchors.get(&anchor) else {
                    self.report.fail(&tree, "an alias is inside its own anchor", "remove it");
                    return None;
                };
                self.check(&tree, value)?;
                return self.close(Tree { line: tree.line, ..value.clone() }, 0);
            }
            _ => return Some(()),
        }
        self.check(&tree, &tree)
    }

    /// Checks the bounds for a value that is about to be added at the present level.
    fn check(&self, at: &Tree, value: &Tree) -> Option<()> {
        if self.open.len() + value.depth() > DEPTH_MAX {
            let message = format!("the file has more than {DEPTH_MAX} levels");
            self.report.fail(at, message, "nest it less deeply");
            return None;
        }
        self.report.afford(at, value.size()).then_some(())
    }

    /// Puts a complete value into the list or mapping around it.
    fn close(&mut self, tree: Tree, anchor: usize) -> Option<()> {
        if anchor != 0 {
            self.check(&tree, &tree)?;
            self.anchors.insert(anchor, tree.clone());
        }
        let Some(open) = self.open.last_mut() else {
            self.documents.push(tree);
            return Some(());
        };
        match (&mut open.tree.content, open.key.take()) {
            (Content::List(items), _) => items.push(tree),
            (Content::Map(entries), Some((key, line))) => {
                let tree = Tree { line, ..tree };
                if let Some(first) = entries.get(&key) {
                    let message =
                        format!("the key `{}` is also in line {}", word(&key), first.line);
                    let remedy =
                        if key == "<<" { "write `<<: [*a, *b]`" } else { "keep one of them" };
                    self.report.fail(&tree, message, remedy);
                }
                entries.insert(key, tree);
            }
            _ if tree.is_text() => open.key = Some((tree.text().to_owned(), tree.line)),
            _ => {
                self.report.fail(&tree, "a key is not a string", "quote a string that has `{{`");
                return None;
            }
        }
        Some(())
    }

    /// Adds the entries of `<<`. Own keys win, and then those of earlier mappings.
    fn merge_keys(&self, tree: &mut Tree) {
        let Some(merged) = tree.take("<<") else { return };
        let at = merged.with(Content::Null);
        let all = if let Content::List(items) = merged.content { items } else { vec![merged] };
        for other in all {
            let (Content::Map(others), Some(own)) = (other.content, tree.map_mut()) else {
                return self.report.fail(&at, "`<<` needs mappings", "write `<<: *name`");
            };
            for (key, value) in others {
                own.entry(key).or_insert(value);
            }
        }
    }
}

fn merge_tag(tag: Option<&yaml::Tag>) -> Tag {
    match tag.map(yaml::Tag::original).as_deref() {
        Some("!reset") => Tag::Reset,
        Some("!override") => Tag::Override,
        _ => Tag::Merge,
    }
}

/// The value of a scalar without quotes.
fn plain(text: &str) -> Content {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Content::Null,
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        "-0" => Content::Float(-0.0),
        _ => time(text).or_else(|| number(text)).unwrap_or_else(|| text.into()),
    }
}

fn time(text: &str) -> Option<Content> {
    let (date, clock) = match text.strip_suffix('Z') {
        Some(both) => both.split_once('T')?,
        None => text.split_once(' ').unwrap_or((text, "00:00:00")),
    };
    let fits = |text: &str, mark: char, limits: [(usize, u32, u32); 3]| {
        let fits = |(part, (digits, min, max)): (&str, (usize, u32, u32))| {
            part.len() == digits && part.parse().is_ok_and(|number| (min..=max).contains(&number))
        };
        text.split(mark).count() == 3 && text.split(mark).zip(limits).all(fits)
    };
    let is_time = fits(date, '-', [(4, 0, 9999), (2, 1, 12), (2, 1, 31)])
        && fits(clock, ':', [(2, 0, 23), (2, 0, 59), (2, 0, 59)]);
    is_time.then(|| Content::Time(date.to_owned(), clock.to_owned()))
}

fn number(text: &str) -> Option<Content> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return None;
    }
    let text = text.replace('_', "");
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let (digits, radix) = match unsigned.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (digits, 16),
        Some(("0o" | "0O", digits)) => (digits, 8),
        Some(("0b" | "0B", digits)) => (digits, 2),
        _ if unsigned.starts_with('0') => (unsigned, 8),
        _ => (unsigned, 10),
    };
    if let Ok(number) = u64::from_str_radix(digits, radix)
        && !digits.starts_with('+')
    {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        return Some(Content::Int(sign * i128::from(number)));
    }
    text.parse().ok().filter(|number: &f64| number.is_finite()).map(Content::Float)
}
