//! Recognises passwords by the names of their variables and by their form.

use super::{FILE_MAX_BYTES, Options, tree::Tree};
use crate::sops::has_cipher_text;
use std::collections::BTreeSet;

/// Most values that are searched for in other texts, and the longest.
const PASSWORDS_MAX: usize = 256;
const PASSWORD_MAX_BYTES: usize = 4 << 10;

/// Parts of a name that mean a password wherever they stand.
const STEMS: [&str; 6] = ["PASSWORD", "PASSWD", "PASSPHRASE", "SECRET", "CREDENTIAL", "APIKEY"];
/// Endings of a word that mean a password.
const ENDINGS: [&str; 8] = ["PASS", "PWD", "TOKEN", "KEY", "KEYS", "SALT", "PSK", "PEPPER"];
/// Words with such an ending that mean something else.
const OTHER_WORDS: [&str; 6] = ["BYPASS", "COMPASS", "VALKEY", "MONKEY", "HOTKEY", "OLDPWD"];
/// Last words of variables that only say something about a password.
const ABOUT: &str = "FILE FILES FILENAME PATH DIR FOLDER LOCATION URL URI ENDPOINT HOST PORT NAME TYPE METHOD MODE \
    ENABLED DISABLED REQUIRED LENGTH SIZE BITS TTL TIMEOUT LIFETIME EXPIRY EXPIRATION ALGORITHM PROVIDER POLICY HEADER \
    IMAGE VERSION TAG";
const SWITCHES: [&str; 10] = ["true", "false", "yes", "no", "on", "off", "0", "1", "none", "null"];

impl Options {
    /// Whether the value of a variable has to stay out of manifests and messages.
    pub(super) fn is_secret(&self, name: &str, value: &Tree) -> bool {
        let text = &*self.shared_text(value.text());
        let is_named = || {
            (is_name(name) || name.ends_with("_AUTH"))
                && !is_switch(text)
                && !text.starts_with("/run/secrets/")
        };
        let is_found = || value.is_secret || is_named() || is_in(text);
        let is_password = || self.secret.contains(name) || !self.plain.contains(name) && is_found();
        // A plan cannot know that a decrypted value is empty.
        value.decrypted_at.is_some() || !text.is_empty() && is_password()
    }
}

fn is_switch(value: &str) -> bool {
    SWITCHES.iter().any(|switch| switch.eq_ignore_ascii_case(value))
}

/// Whether a variable with this name holds a password.
pub(super) fn is_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let words = name.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.collect();
    let means_password = |word: &&str| {
        *word == "PW"
            || STEMS.iter().any(|stem| word.contains(stem))
            || ENDINGS.iter().any(|ending| word.ends_with(ending)) && !OTHER_WORDS.contains(word)
    };
    let is_about = words.last().is_some_and(|last| ABOUT.split(' ').any(|word| word == *last));
    words.iter().any(means_password) && !is_about && name != "PWD" && !name.starts_with("FILE__")
}

/// Like [`is_name`] for settings inside a text, where `key` alone is too common.
fn is_setting(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_private = ["api", "access", "private", "auth"].iter().any(|kind| lower.contains(kind));
    lower == "pwd" || if is_private { is_name(name) } else { is_name(&lower.replace("key", "")) }
}

/// Whether a text is a password itself, rather than a switch, a path, or a reference to one.
fn is_literal(value: &str) -> bool {
    let end = value.find(|c: char| c.is_whitespace() || "\"';&,".contains(c));
    let value = &value[..end.unwrap_or(value.len())];
    let is_format = value.starts_with("%(") || value == "%s";
    let is_reference = is_format || value.starts_with(['$', '{', '<', '/', '(', '[', '`']);
    !(value.is_empty() || is_reference || is_switch(value))
}

/// Whether a text has a password: in a URL, in a setting such as `password=x` or `--password x`, or as a private key.
pub(super) fn is_in(text: &str) -> bool {
    text.contains("PRIVATE KEY-----") || has_login(text) || has_setting(text) || has_flag(text)
}

/// Finds `://USER:PASSWORD@` and `USER:PASSWORD@tcp(`.
fn has_login(text: &str) -> bool {
    let has_password = |login: &str| {
        login.split_once(':').is_some_and(|(user, password)| {
            let is_port =
                password.split_once('/').is_some_and(|(port, _)| port.parse::<u16>().is_ok());
            !user.contains('/') && !is_port && !password.is_empty() && !password.starts_with("${")
        })
    };
    text.split_whitespace().any(|word| {
        let mut logins = word.split("://").skip(1).filter_map(|rest| rest.rsplit_once('@'));
        logins.any(|(login, _)| has_password(login))
            || word.split_once("@tcp(").is_some_and(|(login, _)| has_password(login))
    })
}

fn has_setting(text: &str) -> bool {
    let is_padding = |c: char| matches!(c, ' ' | '\t' | '"' | '\'');
    text.lines().any(|line| {
        let (names, values) = (line.split(['=', ':']), line.split(['=', ':']).skip(1));
        names.zip(values).any(|(before, after)| {
            let is_other = |c: char| !c.is_ascii_alphanumeric() && !"_.-".contains(c);
            let name = before.trim_end_matches(is_padding).rsplit(is_other).next();
            is_literal(after.trim_start_matches(is_padding)) && name.is_some_and(is_setting)
        })
    })
}

fn has_flag(text: &str) -> bool {
    let (flags, values) = (text.split_whitespace(), text.split_whitespace().skip(1));
    flags.zip(values).any(|(flag, value)| {
        let is_flag = flag.starts_with("--") && !flag.contains('=') || flag == "requirepass";
        let value = value.trim_start_matches(['"', '\'']);
        is_flag && is_setting(flag) && !value.starts_with('-') && is_literal(value)
    })
}

/// Whether a password is unlikely to be in another text by chance, as `postgres` would be.
pub(super) fn is_distinctive(password: &str) -> bool {
    password.len() >= 6
        && (password.len() >= 16 || !password.bytes().all(|c| c.is_ascii_lowercase()))
}

/// The passwords to search for in other texts.
pub(super) fn recognisable<'a>(all: impl Iterator<Item = &'a str>) -> Vec<String> {
    let all =
        all.map(str::trim).filter(|text| text.len() <= PASSWORD_MAX_BYTES && is_distinctive(text));
    all.collect::<BTreeSet<_>>().into_iter().take(PASSWORDS_MAX).map(str::to_owned).collect()
}

/// Whether a text has a password, by its form or as one of the `known` ones.
pub(super) fn is_among(text: &str, known: &[&str]) -> bool {
    is_in(text) || known.iter().any(|password| text.contains(password))
}

/// The first line of a text file with a password, and the end of the warning about it.
pub(super) fn in_file(content: &[u8], known: &[&str]) -> Option<(u32, &'static str)> {
    let text = std::str::from_utf8(content).ok().filter(|text| text.len() <= FILE_MAX_BYTES)?;
    if let Some((_, line)) =
        text.lines().zip(1..).find(|(line, _)| has_cipher_text(line.as_bytes()))
    {
        return Some((
            line,
            "is shipped as SOPS has encrypted it; only the files of `secrets` and of variables are decrypted",
        ));
    }
    let known: Vec<&str> =
        known.iter().copied().filter(|password| text.contains(password)).collect();
    let has_one = |line: &str| {
        let is_comment =
            line.trim_start().starts_with(['#', ';']) || line.trim_start().starts_with("//");
        !is_comment && is_in(line) || known.iter().any(|password| line.contains(password))
    };
    let (_, line) = text.lines().zip(1..).find(|(line, _)| has_one(line))?;
    Some((
        line,
        "is shipped with a password, which everyone can see who may read the package; use a secret",
    ))
}
