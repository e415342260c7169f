//! Replaces the values of secrets in the output of a program with `***`.
//!
//! The output arrives in pieces that may end anywhere, so bytes that could begin a value are held back. The result does not
//! depend on the pieces: a reader that connects again skips what it has by counting bytes. No hidden text has a line break,
//! so a reader may begin at any line.
//!
//! A line may begin within a value: another writer's line came between two writes, or a rotation has deleted the beginning.
//! So the tail of a value is hidden at the start of a line. Other fragments stay, because a reader who can make the job print
//! guesses would learn a value with a known beginning byte by byte.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use percent_encoding::percent_decode;
use serde_json::Value;

use crate::Secret;

/// Shorter values stay in the output: hiding them would destroy it.
const BYTES_MIN: usize = 4;
/// Values from this length on are hidden whatever they are. Shorter ones may be names, such as in `user=shop`.
const ANY_BYTES_MIN: usize = 8;
/// A password inside a value is at most this long.
const INNER_BYTES_MAX: usize = 256;
/// Most bytes of all tails of one mask, which grow with the square of a value's length.
const TAILS_BYTES_MAX: usize = 256 << 10;
const MASK: &[u8] = b"***";

/// The texts to hide, by their first bytes.
type Texts = BTreeMap<[u8; BYTES_MIN], BTreeSet<Vec<u8>>>;

/// The mask for one stream.
#[derive(Clone)]
pub struct Mask {
    texts: Arc<Texts>,
    /// The texts that are hidden only at the start of a line.
    tails: Arc<Texts>,
    /// For each byte, whether a text begins with it.
    begins: [bool; 256],
    /// Length of the longest text.
    reach: usize,
    held: Vec<u8>,
    /// Number of next bytes that belong to the last `***`.
    covered: usize,
    /// Whether the held bytes continue a line.
    in_line: bool,
}

/// Whether a key or a variable is named like a password.
fn names_password(name: &str) -> bool {
    name.to_ascii_lowercase().split(|letter: char| !letter.is_ascii_alphabetic()).any(|word| {
        ["pass", "pwd", "secret", "token"].iter().any(|part| word.contains(*part))
            || ["key", "pw"].iter().any(|end| word.ends_with(*end))
            || word == "pin"
    })
}

/// The passwords in the short flags, logins and statements of common clients. Words such as `-print` are too short.
fn passwords_of_clients(line: &str) -> Vec<&str> {
    let words = line.split([' ', '"', '\'', ',', ';']).filter(|word| !word.is_empty());
    let (mut found, mut before) = (Vec::new(), ["", ""]);
    for word in words {
        let is_named = ["-a", "-p", "-P", "Bearer", "Basic"].contains(&before[1])
            || before[1].ends_with("masterauth")
            || before[0].eq_ignore_ascii_case("identified")
            || before[0].ends_with("define(") && names_password(before[1]);
        found.extend(is_named.then_some(word));
        found.extend(word.strip_prefix("-p").or_else(|| word.strip_prefix("-P")));
        let is_login = ["-u", "--user"].contains(&before[1]) || word == line;
        let login = word.rsplit_once('@').map(|(login, _)| login).or(is_login.then_some(word));
        found.extend(login.and_then(|login| login.split_once(':')).map(|(_, password)| password));
        before = [before[1], word];
    }
    found.retain(|text| text.len() >= 6 && !text.starts_with('/'));
    found
}

/// The values of the settings and flags in a line that are named like a password.
fn passwords_in(line: &str) -> Vec<&str> {
    const SEPARATORS: [char; 4] = [' ', '\t', '=', ':'];
    let (mut found, mut next) = (Vec::from_iter(line.strip_prefix("-p")), 0);
    found.extend(passwords_of_clients(line));
    // As in .pgpass.
    found.extend(line.splitn(5, ':').nth(4));
    for (at, _) in line.match_indices(SEPARATORS) {
        let start = std::mem::replace(&mut next, at + 1);
        if !names_password(&line[start..at]) {
            continue;
        }
        let rest = line[at..].trim_start_matches(SEPARATORS);
        let rest = &rest[..rest.floor_char_boundary(INNER_BYTES_MAX)];
        if let Some(quote @ ('"' | '\'')) = rest.chars().next() {
            found.extend(rest[1..].split(quote).next());
        } else {
            found.extend((start == 0).then_some(rest));
            found.extend(rest.split(' ').next());
            found.extend(rest.split([' ', ';', '&', ',', '"', '\'']).next());
        }
    }
    // The login of a URL is found separately, and `proxy_pass` has none.
    found.retain(|text| text.len() <= INNER_BYTES_MAX && !text.contains("://"));
    found.retain(|text| !["true", "false", "null", "none"].contains(text));
    found
}

/// The forms in which programs print a value: line by line, in JSON, and the passwords in it.
fn forms(value: &[u8]) -> Vec<Vec<u8>> {
    // The short lines of a script or of settings are words such as `done`.
    let has_words = value.contains(&b' ') && value.trim_ascii().contains(&b'\n');
    let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let lines = lines.filter(|line| !has_words || line.len() >= ANY_BYTES_MIN);
    let mut forms: Vec<Vec<u8>> = lines.map(Vec::from).collect();
    if let Ok(text) = std::str::from_utf8(value.trim_ascii()) {
        forms.extend(in_json(text).map(String::into_bytes));
        let passwords = text.split("://").skip(1).filter_map(|rest| {
            Some(rest.lines().next()?.split_once('@')?.0.split_once(':')?.1.as_bytes())
        });
        forms.extend(
            passwords.flat_map(|password| [password.to_vec(), percent_decode(password).collect()]),
        );
        forms.extend(text.lines().map(str::trim).flat_map(passwords_in).map(Vec::<u8>::from));
        // A file of credentials may be printed with other line breaks.
        let fields = Some(text).filter(|text| model::check_json_size(text.as_bytes()).is_ok());
        let mut open =
            Vec::from_iter(fields.and_then(|text| serde_json::from_str::<Value>(text).ok()));
        while let Some(value) = open.pop() {
            match value {
                Value::Object(fields) => open.extend(fields.into_values()),
                Value::Array(items) => open.extend(items),
                Value::String(text) if text.len() >= ANY_BYTES_MIN => {
                    forms.extend(in_json(&text).chain([text]).map(String::into_bytes));
                }
                _ => {}
            }
        }
    }
    forms
}

/// A text as the content of a JSON string: plain, in ASCII as from Python, and safe for HTML as from Go.
fn in_json(text: &str) -> impl Iterator<Item = String> + use<> {
    let json = Value::from(text).to_string();
    let rules: [fn(char) -> bool; 3] =
        [|_| false, |c| !c.is_ascii(), |c| "<>&\u{2028}\u{2029}".contains(c)];
    rules.into_iter().map(move |is_escaped| {
        let mut form = String::new();
        for letter in json[1..json.len() - 1].chars() {
            if is_escaped(letter) {
                form.extend(
                    letter.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")),
                )
            } else {
                form.push(letter)
            }
        }
        form
    })
}

impl Mask {
    /// Whether the value of a secret is to be hidden, if a key or a variable with this name has it.
    pub fn is_due(name: &str, value: &Secret<Vec<u8>>) -> bool {
        value.expose().trim_ascii().len() >= ANY_BYTES_MIN || names_password(name)
    }

    /// The mask for each line of these values, also in other forms such as JSON.
    pub fn of(values: &[Secret<Vec<u8>>]) -> Self {
        let (mut texts, mut begins, mut reach) = (Texts::new(), [false; 256], 0);
        for form in values.iter().flat_map(|value| forms(value.expose())) {
            for text in form.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii) {
                if let Some(first) = text.first_chunk::<BYTES_MIN>() {
                    begins[usize::from(first[0])] = true;
                    reach = text.len().max(reach);
                    texts.entry(*first).or_default().insert(text.to_vec());
                }
            }
        }
        let (tails, texts) = (Arc::new(tails_of(&texts)), Arc::new(texts));
        Self { texts, tails, begins, reach, held: Vec::new(), covered: 0, in_line: false }
    }

    /// The most bytes that one value takes; 0 if there is nothing to hide.
    pub fn reach(&self) -> usize {
        self.reach
    }

    /// Masks the bytes of a text from the index `from` on. A value may begin before them, or continue after the text.
    pub fn part(&self, text: &[u8], from: usize) -> Vec<u8> {
        let (before, own) = text.split_at(from.min(text.len()));
        if self.reach == 0 {
            return own.to_vec();
        }
        let in_line = before.iter().rev().take(self.reach).take_while(|byte| **byte != b'\n');
        let (mut shown, mut hidden_until, mut is_hidden) = (Vec::new(), 0, false);
        for (at, &byte) in text.iter().enumerate().skip(before.len() - in_line.count()) {
            let continues = at > 0 && text[at - 1] != b'\n';
            if self.begins[usize::from(byte)] || !continues {
                hidden_until = (at + self.hidden_at(&text[at..], continues).0).max(hidden_until);
            }
            if at < from {
                continue;
            }
            if at >= hidden_until {
                shown.push(byte);
            } else if !is_hidden {
                shown.extend_from_slice(MASK);
            }
            is_hidden = at < hidden_until;
        }
        shown
    }

    /// Takes the next piece, and returns the bytes that can be shown.
    pub fn push(&mut self, piece: &[u8]) -> Vec<u8> {
        if self.reach == 0 {
            return piece.to_vec();
        }
        self.held.extend_from_slice(piece);
        self.show(false)
    }

    /// Returns the rest. The beginning of a value counts as the value: the program may have been stopped within it.
    pub fn finish(&mut self) -> Vec<u8> {
        self.show(true)
    }

    fn show(&mut self, is_end: bool) -> Vec<u8> {
        let (mut shown, mut at) = (Vec::with_capacity(self.held.len()), 0);
        while let Some(&byte) = self.held.get(at) {
            if self.begins[usize::from(byte)] || !self.in_line {
                let (length, is_open) = self.hidden_at(&self.held[at..], self.in_line);
                if is_open && !is_end {
                    break;
                }
                if length > 0 && self.covered == 0 {
                    shown.extend_from_slice(MASK);
                }
                self.covered = self.covered.max(length);
            }
            match self.covered {
                0 => shown.push(byte),
                _ => self.covered -= 1,
            }
            self.in_line = byte != b'\n';
            at += 1;
        }
        self.held.drain(..at);
        shown
    }

    /// As [`match_at`], for all that is hidden at this place of a line.
    fn hidden_at(&self, rest: &[u8], in_line: bool) -> (usize, bool) {
        let whole = match_at(&self.texts, rest);
        let tail = if in_line { (0, false) } else { match_at(&self.tails, rest) };
        (whole.0.max(tail.0), whole.1 || tail.1)
    }
}

/// The number of bytes to hide at the start of `rest`, and whether more bytes could change that.
fn match_at(texts: &Texts, rest: &[u8]) -> (usize, bool) {
    let Some(first) = rest.first_chunk::<BYTES_MIN>() else {
        let mut lowest = [0; BYTES_MIN];
        lowest[..rest.len()].copy_from_slice(rest);
        return (0, texts.range(lowest..).next().is_some_and(|(text, _)| text.starts_with(rest)));
    };
    let candidates = || texts.get(first).into_iter().flatten();
    if candidates().any(|text| text.len() > rest.len() && text.starts_with(rest)) {
        return (rest.len(), true);
    }
    (candidates().filter(|text| rest.starts_with(text)).map(Vec::len).max().unwrap_or(0), false)
}

/// The tails of passwords and keys, those of the shortest first. URLs and settings have none: their ends can be guessed,
/// and the passwords in them are texts of their own.
fn tails_of(texts: &Texts) -> Texts {
    let mut words: Vec<&Vec<u8>> = texts.values().flatten().collect();
    words.retain(|text| {
        let mut unpadded = text.iter().rev().skip_while(|byte| **byte == b'=');
        unpadded.all(|byte| !b" \t:=\"".contains(byte))
    });
    words.sort_by_key(|word| word.len());
    let (mut tails, mut bytes) = (Texts::new(), 0);
    for word in words {
        for length in ANY_BYTES_MIN..word.len() {
            bytes += length;
            if bytes > TAILS_BYTES_MAX {
                return tails;
            }
            let tail = &word[word.len() - length..];
            if let Some(first) = tail.first_chunk::<BYTES_MIN>() {
                tails.entry(*first).or_default().insert(tail.to_vec());
            }
        }
    }
    tails
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The masked text, which has to be the same in pieces of each size.
    fn masked(values: &[&[u8]], text: &[u8]) -> String {
        let values: Vec<_> = values.iter().map(|value| Secret::new(value.to_vec())).collect();
        let in_pieces = |size| {
            let mut mask = Mask::of(&values);
            let shown: Vec<u8> = text.chunks(size).flat_map(|piece| mask.push(piece)).collect();
            String::from_utf8([shown, mask.finish()].concat()).unwrap()
        };
        assert!((1..text.len()).all(|size| in_pieces(size) == in_pieces(text.len())));
        in_pieces(text.len())
    }

    #[test]
    fn values_and_passwords_of_urls_are_hidden() {
        let values: [&[u8]; 4] =
            [b"postgresql://app:hun%2Fter@db/shop", b"token\n", b"1", b"\xff\0\xfeb"];
        let text = b"1 token hun/ter postgresql://app:hun%2Fter@db/shop \xff\0\xfeb tokyo to";
        assert_eq!(masked(&values, text), "1 *** *** *** *** tokyo to");
    }

    #[test]
    fn each_line_of_a_value_is_hidden_whatever_stands_around_it() {
        let key: [&[u8]; 1] = [b"BEGIN KEY\r\nabcdefgh\r\nEND\r\n"];
        assert_eq!(masked(&key, b"1: BEGIN KEY\n2: abcdefgh\n"), "1: ***\n2: ***\n");
        assert_eq!(masked(&key, br#"{"key":"BEGIN KEY\r\nabcdefgh\r\nEND"}"#), r#"{"key":"***"}"#);
    }

    #[test]
    fn json_of_other_languages_and_fields_of_a_file_are_hidden() {
        let values = ["Grüße&1".as_bytes(), b"{\n  \"password\": \"inner-secret\"\n}"];
        let text = r#"Gr\u00fc\u00dfe&1 Grüße\u00261 {"password":"inner-secret"}"#;
        assert_eq!(masked(&values, text.as_bytes()), r#"*** *** {"password":"***"}"#);
    }

    #[test]
    fn passwords_in_settings_and_commands_are_hidden() {
        let values: [&[u8]; 6] = [
            b"mysql -uroot -phush4567 shop",
            b"db:5432:shop:ann:hush5",
            b"HOST=db.example.com\nDB_PASSWORD=\"open sesame\"\nuse_token: true\n",
            b"for n in 1 2; do\n  redis-server --requirepass hush1; wait\ndone",
            b"--password=hush2",
            b"-phush3",
        ];
        let text = b"open sesame, hush1 hush2 hush3 hush4567 hush5 at db.example.com: true, done\n";
        assert_eq!(
            masked(&values, text),
            "***, *** *** *** *** *** at db.example.com: true, done\n"
        );
    }

    #[test]
    fn passwords_of_common_clients_are_hidden() {
        for value in [
            "redis-cli -a hunter2 ping",
            "curl -u ann:hunter2 http://localhost",
            "ann:hunter2",
            "ann:hunter2@tcp(db:3306)/",
            "Authorization: Bearer hunter2",
            "CREATE USER ann IDENTIFIED BY 'hunter2';",
            "define('DB_PASSWORD','hunter2');",
        ] {
            assert_eq!(
                masked(&[value.as_bytes()], b"ann has hunter2\n"),
                "ann has ***\n",
                "{value}"
            );
        }
    }

    #[test]
    fn short_value_is_hidden_only_if_it_is_a_password() {
        let is_due = |name, value: &str| Mask::is_due(name, &Secret::new(value.into()));
        for name in ["password", "DB_PASS", "MYSQL_PWD", "apiKey", "card.pin", "token"] {
            assert!(is_due(name, "shop"), "{name}");
        }
        for name in ["user", "SHIPPING", "KEYCLOAK_REALM"] {
            assert!(!is_due(name, "shop-db\n") && is_due(name, "shop-db1"), "{name}");
        }
    }

    #[test]
    fn no_cut_of_a_line_reveals_more_than_three_bytes() {
        let (mask, line) = (Mask::of(&[Secret::new(b"0123456789".to_vec())]), b"<0123456789>\n");
        for cut in 0..=line.len() {
            let both = [mask.part(&line[..cut], 0), mask.part(line, cut)].concat();
            let text = String::from_utf8(both).unwrap().replace("***", "");
            assert!(["<>\n", "<0>\n", "<01>\n", "<012>\n"].contains(&text.as_str()), "{text}");
        }
    }

    #[test]
    fn tail_is_hidden_only_at_the_start_of_a_line_and_not_that_of_a_url() {
        let values: [&[u8]; 1] = [b"postgres://app:open-sesame-now@db/inventory"];
        let text = b"open-other\nsesame-now!\ninventory has sesame-now\n";
        assert_eq!(masked(&values, text), "open-other\n***!\ninventory has sesame-now\n");
    }

    /// Only the value has capital letters.
    #[test]
    fn value_in_two_writes_is_hidden_and_so_is_its_tail_after_another_line() {
        let capitals = |text: &[u8]| text.iter().filter(|byte| byte.is_ascii_uppercase()).count();
        let cases = (proptest::collection::vec(b'A'..=b'Z', 8..32), 0..32_usize, 0..48_usize);
        let result = proptest::test_runner::TestRunner::deterministic().run(&cases, |case| {
            let (value, split, cut) = case;
            let (head, tail) = value.split_at(split % value.len());
            let mask = Mask::of(&[Secret::new(value.clone())]);
            let whole = [&b"is "[..], head, tail, &b" now\n"[..]].concat();
            assert_eq!(masked(&[&value[..]], &whole), "is *** now\n");
            let records =
                [mask.part(&whole[..cut % whole.len()], 0), mask.part(&whole, cut % whole.len())];
            assert!(capitals(&records.concat()) < BYTES_MIN);

            let shown_max = if tail.len() < ANY_BYTES_MIN { tail.len() } else { 0 };
            let first = [&b"is "[..], head, &b"other\n"[..]].concat();
            for before in [&first[..], &b""[..]] {
                let broken = [before, tail, &b" now\n"[..]].concat();
                let followed = masked(&[&value[..]], &broken);
                assert!(capitals(followed.lines().next_back().unwrap().as_bytes()) <= shown_max);
                assert!(capitals(&mask.part(&broken, before.len())) <= shown_max);
            }
            Ok(())
        });
        result.unwrap();
    }

    #[test]
    fn overlapping_and_unfinished_values_leave_nothing() {
        assert_eq!(masked(&[b"abcdef", b"defghi"], b"<abcdefghi> abcde"), "<***> ***");
    }
}
