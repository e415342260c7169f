//! Fills `${NAME}` into values, and reads files of variables. No message has a part of a value.

use super::{
    FILE_MAX_BYTES, Options, passwords,
    report::{Report, VARIABLE_UNSET},
    tree::{Content, Map, Tree, word},
};

/// Deepest nesting of defaults.
const DEPTH_MAX: usize = 16;

/// A byte of a variable counts this many times, for the time of its search for passwords.
const SEARCH_COST: usize = 8;

/// Finds a variable.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<Tree>;

#[derive(Clone, Copy)]
pub(super) struct Filler<'a> {
    pub(super) report: &'a Report,
    pub(super) options: &'a Options,
    pub(super) lookup: Lookup<'a>,
}

impl Filler<'_> {
    /// Fills all strings of a tree, which is the value of `key`. Keys stay as they are.
    pub(super) fn fill(self, key: &str, tree: &mut Tree) {
        match &mut tree.content {
            Content::Map(entries) => {
                entries.iter_mut().for_each(|(key, value)| self.fill(key, value));
            }
            Content::List(items) => items.iter_mut().for_each(|item| self.fill("", item)),
            Content::Text(text) if text.contains('$') && !self.report.is_exhausted() => {
                let text = std::mem::take(text);
                let is_private = self.options.is_secret(key, &tree.with(text.as_str()))
                    || text.split_once('=').is_some_and(|(name, _)| passwords::is_name(name));
                *tree = Tree { tag: tree.tag, ..self.filled(tree, &text, is_private, 0) };
            }
            _ => {}
        }
    }

    /// `is_private`: a `$` without braces may be part of a password, so the name after it is not shown.
    fn filled(self, at: &Tree, text: &str, is_private: bool, depth: usize) -> Tree {
        let (mut result, mut out, mut rest) = (at.with(""), String::new(), text);
        while let Some((before, after)) = rest.split_once('$') {
            out.push_str(before);
            let name = name_at(after);
            let value;
            if let Some(inner) = after.strip_prefix('{') {
                let end = closing_brace(inner).filter(|_| depth < DEPTH_MAX);
                let found = end.and_then(|end| self.braced(at, &inner[..end], is_private, depth));
                let (Some(end), Some(found)) = (end, found) else {
                    let remedy = "write ${NAME} or ${NAME:-default}, or $$ for a dollar sign";
                    self.report.fail(at, "the value has an invalid `${`", remedy);
                    return result;
                };
                (value, rest) = (found, &inner[end + 1..]);
            } else if name.is_empty() {
                (value, rest) = (at.with("$"), after.strip_prefix('$').unwrap_or(after));
            } else {
                let is_whole = after == name && (before.is_empty() || before.ends_with('='));
                (value, rest) =
                    (self.plain(at, name, is_private && !is_whole), &after[name.len()..]);
            }
            if out.len() + value.text().len() > FILE_MAX_BYTES {
                let message = format!(
                    "with its variables the value has more than {} MiB",
                    FILE_MAX_BYTES >> 20
                );
                self.report.fail(at, message, "put it into a file");
                return result;
            }
            if !self.report.afford(at, SEARCH_COST * value.text().len() + size_of::<Tree>()) {
                return result;
            }
            result.decrypted_at = result.decrypted_at.or(value.decrypted_at.map(|_| out.len()));
            out.push_str(value.text());
            result.is_secret |= value.is_secret;
            result.has_pwd |= value.has_pwd;
        }
        Tree { content: (out + rest).into(), ..result }
    }

    /// The value of a variable that is used at this place.
    fn find(self, at: &Tree, name: &str) -> Option<Tree> {
        let value = (self.lookup)(name);
        self.report.note_variable(at, name, value.as_ref());
        value
    }

    /// The value of `$NAME`.
    fn plain(self, at: &Tree, name: &str, hides_name: bool) -> Tree {
        let Some(value) = self.find(at, name) else {
            if hides_name {
                let message =
                    format!("a `$` in line {} begins a variable that is not set", at.line);
                let remedy = "write `$$` for a dollar sign";
                if self.options.is_of_source {
                    self.report.fail(at, message, remedy);
                } else {
                    self.report.warn(VARIABLE_UNSET, at, &format!("{message}; {remedy}"));
                }
            } else if self.options.is_of_source {
                self.reject_unset(at, name);
            } else {
                let message = format!("the variable {} is not set, so it is empty", word(name));
                self.report.warn(VARIABLE_UNSET, at, &message);
            }
            return Tree { has_pwd: name == "PWD", ..at.with("") };
        };
        self.marked(name, value)
    }

    /// The error of a Git source for a variable that has neither a value nor a default.
    pub(super) fn reject_unset(self, at: &Tree, name: &str) {
        let (name, set) = (word(name), self.options.how_to_set());
        let remedy = if name == "PWD" {
            "write `.` for the project's folder".to_owned()
        } else {
            format!(
                "{set}; for an empty value write ${{{name}:-}}; for a password that is not in Git, \
                 name a secret in `variables`: docs/compose.md#deploy-from-git"
            )
        };
        self.report.fail(at, format!("the variable {name} is not set"), remedy);
    }

    fn marked(self, name: &str, value: Tree) -> Tree {
        let is_secret = self.options.is_secret(name, &value);
        if is_secret && value.decrypted_at.is_none() {
            self.report.passwords.borrow_mut().insert(value.text().to_owned());
        }
        Tree { is_secret, has_pwd: value.has_pwd || name == "PWD", ..value }
    }

    /// The value of the text between `${` and `}`; `None` if it is invalid.
    fn braced(self, at: &Tree, text: &str, is_private: bool, depth: usize) -> Option<Tree> {
        let name = Some(name_at(text)).filter(|name| !name.is_empty())?;
        let rest = &text[name.len()..];
        if rest.is_empty() {
            return Some(self.plain(at, name, false));
        }
        let needs_text = rest.starts_with(':');
        let (operator, other) = rest[usize::from(needs_text)..].split_at_checked(1)?;
        let value = self.find(at, name).filter(|value| !needs_text || value.is_on());
        let is_private = is_private || passwords::is_name(name);
        let filled = || self.filled(at, other, is_private, depth + 1);
        Some(match (operator, value) {
            ("-" | "?", Some(value)) => self.marked(name, value),
            ("-", None) => {
                let default = filled();
                Tree { has_pwd: default.has_pwd, ..self.marked(name, default) }
            }
            ("+", Some(_)) => filled(),
            ("+", None) => at.with(""),
            ("?", None) => {
                let reason = Tree::default().with(other).shown();
                let colon = if reason.is_empty() { "" } else { ": " };
                let message = format!("the variable {} needs a value{colon}{reason}", word(name));
                self.report.fail(at, message, self.options.how_to_set());
                at.with("")
            }
            _ => return None,
        })
    }

    /// Adds the variables of a file such as `.env`. In its values, those of `lookup` win over earlier lines.
    pub(super) fn read_file(self, file: &str, text: &str, variables: &mut Map) {
        let (mut rest, mut at) = (text.trim_start_matches('\u{feff}'), Tree::at(file, 1));
        while !rest.is_empty() && self.report.afford(&at, size_of::<Tree>()) {
            let after = match entry(rest) {
                Ok((Some((name, value)), after)) => {
                    let at = Tree { field: word(name).into(), ..at.clone() };
                    let value = self.value(&at, name, value, variables);
                    variables.extend(value.map(|value| (name.to_owned(), value)));
                    after
                }
                Ok((None, after)) => after,
                Err((message, remedy)) => return self.report.fail(&at, message, remedy),
            };
            let lines = rest[..rest.len() - after.len()].matches('\n').count();
            at.line = at.line.saturating_add(lines.try_into().unwrap_or(u32::MAX));
            rest = after;
        }
    }

    fn value(self, at: &Tree, name: &str, written: Written, earlier: &Map) -> Option<Tree> {
        let value = match written {
            Written::Inherited => self.inherited(at, name)?,
            Written::Literal(text) => at.with(text),
            Written::Template(text) => {
                let lookup =
                    |name: &str| (self.lookup)(name).or_else(|| earlier.get(name).cloned());
                let mut value = at.with(text);
                Filler { lookup: &lookup, ..self }.fill(name, &mut value);
                value
            }
        };
        if value.text().contains('\0') {
            self.report.fail(at, "the value is not text in UTF-8", "save the file as UTF-8");
        }
        Some(value)
    }

    /// The value for a name that stands alone.
    pub(super) fn inherited(self, at: &Tree, name: &str) -> Option<Tree> {
        let value = self.find(at, name)?;
        self.report.afford(at, SEARCH_COST * value.text().len()).then_some(())?;
        let value = self.marked(name, value);
        let (is_secret, decrypted_at) = (value.is_secret, value.decrypted_at);
        Some(Tree { is_secret, decrypted_at, ..at.with(value.content) })
    }

    /// Adds the variables in the plain text of an encrypted file. `lines` has the place of each in that file, and whether
    /// its value was encrypted.
    pub(super) fn read_decrypted_file(
        self,
        (file, lines): (&str, &[(u32, bool)]),
        (text, is_raw): (&str, bool),
        variables: &mut Map,
    ) {
        let text = text.trim_start_matches('\u{feff}');
        for (&(number, is_encrypted), line) in lines.iter().zip(text.lines()) {
            // `sops` takes an indented comment with a `=` for a variable.
            if line.trim_start().starts_with('#') {
                continue;
            }
            let written = if is_raw {
                let entry = line.trim_start().split_once('=');
                entry.map(|(name, value)| (name, Written::Literal(value.to_owned())))
            } else {
                entry(line).ok().and_then(|(entry, _)| entry)
            };
            // A message about a `$` would have the letters after it.
            let (at, unshown) = (Tree::at(file, number), Report::default());
            let filler =
                Filler { report: if is_encrypted { &unshown } else { self.report }, ..self };
            let found = written.and_then(|(name, value)| {
                let at = Tree { field: word(name).into(), ..at.clone() };
                Some((name, filler.value(&at, name, value, variables)?))
            });
            let Some((name, mut value)) = found.filter(|_| !unshown.has_errors()) else {
                let message = "the decrypted value has an open quote, or a `$` that begins no variable with a value";
                self.report.fail(&at, message, "put it in single quotes with `sops edit`");
                continue;
            };
            if !self.report.afford(&at, value.size() + SEARCH_COST * value.text().len()) {
                return;
            }
            if is_encrypted {
                (value.is_secret, value.decrypted_at) = (true, Some(0));
            }
            variables.insert(name.to_owned(), value);
        }
    }

    /// Adds the variables of a file with `format: raw`, which knows neither quotes nor variables.
    pub(super) fn read_raw_file(self, file: &str, text: &str, variables: &mut Map) {
        for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
            let (line, at) = (line.trim_start(), Tree::at(file, number));
            let (name, value) = match line.split_once('=') {
                _ if line.is_empty() || line.starts_with('#') => continue,
                Some((name, value)) => (name, Written::Literal(value.to_owned())),
                None => (line, Written::Inherited),
            };
            if name.is_empty() || name.contains([' ', '\t']) {
                return self.report.fail(&at, NO_ENTRY.0, NO_ENTRY.1);
            }
            let at = Tree { field: word(name).into(), ..at };
            if self.report.afford(&at, at.size() + line.len()) {
                let value = self.value(&at, name, value, variables);
                variables.extend(value.map(|value| (name.to_owned(), value)));
            }
        }
    }
}

fn name_at(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    if text.starts_with(|c: char| c.is_ascii_digit()) { "" } else { &text[..end] }
}

/// The brace that matches one before the text, or else the last one of the line.
fn closing_brace(text: &str) -> Option<usize> {
    let (mut open, mut last) = (1_usize, None);
    for (at, letter) in text.char_indices().take_while(|(_, letter)| *letter != '\n') {
        match letter {
            '{' => open += 1,
            '}' if open == 1 => return Some(at),
            '}' => (open, last) = (open - 1, Some(at)),
            _ => {}
        }
    }
    last
}

/// A value as a file of variables has it.
enum Written {
    Inherited,
    Literal(String),
    Template(String),
}

/// A message and a remedy.
type Problem = (&'static str, &'static str);

const NO_ENTRY: Problem =
    ("the line is not NAME=VALUE", "write a name without spaces, or begin a comment with #");

/// A name with its value, or nothing for a comment or an empty line; and the text after it.
type Entry<'a> = (Option<(&'a str, Written)>, &'a str);

fn entry(text: &str) -> Result<Entry<'_>, Problem> {
    let is_blank = |c: char| c.is_whitespace() && c != '\n';
    let line_end = |text: &str| text.find('\n').map_or(text.len(), |at| at + 1);
    let text = text.trim_start_matches(is_blank);
    if text.is_empty() || text.starts_with(['#', '\n']) {
        return Ok((None, &text[line_end(text)..]));
    }
    let text =
        text.strip_prefix("export").filter(|rest| rest.starts_with(is_blank)).unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err(NO_ENTRY);
    }
    let Some(rest) = rest.strip_prefix(['=', ':']) else {
        return Ok((Some((name, Written::Inherited)), rest));
    };
    let rest = rest.trim_start_matches(is_blank);
    let Some(quote) = rest.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        let (line, after) = rest.split_at(line_end(rest));
        let value = line.split_once(" #").map_or(line, |(value, _)| value).trim_end();
        return Ok((Some((name, Written::Template(value.to_owned()))), after));
    };
    let (value, after) = quoted(&rest[1..], quote)
        .ok_or(("a quote is not closed", "end the value with its quote"))?;
    let value = if quote == '"' { Written::Template(value) } else { Written::Literal(value) };
    Ok((Some((name, value)), after))
}

/// The text up to the closing quote, with its escapes replaced, and the text after it.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut letters) = (String::new(), text.chars());
    loop {
        let letter = letters.next()?;
        if letter == quote {
            return Some((value, letters.as_str()));
        }
        if letter != '\\' {
            value.push(letter);
            continue;
        }
        let escaped = letters.next()?;
        let known =
            "abfnrtv\\".find(escaped).and_then(|at| "\x07\x08\x0c\n\r\t\x0b\\".get(at..=at));
        let octal = letters.as_str().get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match (quote, escaped, known, octal) {
            _ if escaped == quote => value.push(quote),
            ('"', '$', ..) => value.push_str("$$"),
            ('"', _, Some(known), _) => value.push_str(known),
            ('"', '0', _, Some(code)) => {
                value.push(code.into());
                letters.nth(2);
            }
            _ => value.extend(['\\', escaped]),
        }
    }
}
