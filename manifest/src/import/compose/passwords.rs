//! Recognises passwords by the names of their variables and by their form.

use super::{FILE_MAX_BYTES, Options, tree::Tree};
use crate::sops::has_cipher_text;
use std::collections::BTreeSet;

/// Most values that are searched for in other texts, and the longest.
pub(super) const PASSWORDS_MAX: usize = 256;
const PASSWORD_MAX_BYTES: usize = 4 << 10;
/// A longer line is generated, such as minified code, and has no settings.
const LINE_MAX_BYTES: usize = 4 << 10;
/// Endings of files in which only a quoted value is a password, because any other is an expression.
const CODE_ENDINGS: &str =
    "c cjs cpp cs css go h htm html java js jsx kt lua md mjs php pl py rb rs ts tsx vue";
/// Endings of binary files with private keys.
const KEY_ENDINGS: [&str; 6] = ["p12", "pfx", "jks", "keystore", "key", "p8"];
/// Folders of libraries and translations, in which a setting named `password` is an example or a label.
const FOREIGN_FOLDERS: [&str; 6] =
    ["node_modules", "vendor", "site-packages", "locale", "locales", "i18n"];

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
/// Common clients, and their short flags for a password.
const CLIENTS: [(&str, &str); 5] = [
    ("redis-cli valkey-cli keydb-cli", "-a"),
    (
        "mysql mysqladmin mysqldump mariadb mariadb-admin mariadb-dump mongo mongosh mongodump cqlsh cypher-shell",
        "-p",
    ),
    ("mosquitto_sub mosquitto_pub sqlcmd", "-P"),
    ("curl", "-u --user"),
    // These end a command.
    ("&& || |", ""),
];
const SWITCHES: [&str; 10] = ["true", "false", "yes", "no", "on", "off", "0", "1", "none", "null"];

impl Options {
    /// Whether the value of a variable has to stay out of manifests and messages.
    pub(super) fn is_secret(&self, name: &str, value: &Tree) -> bool {
        let text = &*self.shared_text(value.text());
        let is_found = || value.is_secret || is_variable(name, text);
        let is_password = || self.secret.contains(name) || !self.plain.contains(name) && is_found();
        // A plan cannot know that a decrypted value is empty.
        value.decrypted_at.is_some() || !text.is_empty() && is_password()
    }
}

/// Whether a variable has a password, by its name or by the form of its value.
pub(crate) fn is_variable(name: &str, text: &str) -> bool {
    let is_named = is_name(name) || name.ends_with("_AUTH");
    is_named && !text.is_empty() && !is_switch(text) && !text.starts_with("/run/secrets/")
        || is_in(text)
}

/// Whether each word of a command has a password, by its form or as the value of a flag such as `--password`.
pub(crate) fn in_words(words: &[&str]) -> Vec<bool> {
    let mut all = Vec::from_iter(words.iter().map(|word| is_in(word)));
    for (position, _) in of_flags(words) {
        all[position] = true;
    }
    all
}

/// Whether a value is a path, as that of `TLS_KEY` may be.
pub(super) fn is_path(value: &str) -> bool {
    ["/", "./", "../", "~/"].iter().any(|start| value.starts_with(start))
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
pub(crate) fn is_setting(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_private = ["api", "access", "private", "auth", "master", "encryption", "signing"]
        .iter()
        .any(|kind| lower.contains(kind));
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
pub(crate) fn is_in(text: &str) -> bool {
    has_key(text)
        || has_login(text)
        || has_setting(text, false)
        || has_flag(text)
        || has_statement(text, false)
}

fn has_key(text: &str) -> bool {
    text.contains("PRIVATE KEY-----") || text.contains("PRIVATE KEY BLOCK-----")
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
            || ["@tcp(", "@unix(", "@("]
                .iter()
                .any(|at| word.split_once(*at).is_some_and(|(login, _)| has_password(login)))
    })
}

fn has_setting(text: &str, needs_quotes: bool) -> bool {
    let is_padding = |c: char| matches!(c, ' ' | '\t' | '"' | '\'');
    text.lines().any(|line| {
        let (names, values) = (line.split(['=', ':']), line.split(['=', ':']).skip(1));
        names.zip(values).any(|(before, after)| {
            let is_other = |c: char| !c.is_ascii_alphanumeric() && !"_.-".contains(c);
            let name = before.trim_end_matches(is_padding).rsplit(is_other).next();
            // PHP writes `=>` in arrays.
            let after = after.strip_prefix('>').filter(|_| needs_quotes).unwrap_or(after);
            (!needs_quotes || after.trim_start().starts_with(['"', '\'']))
                && is_literal(after.trim_start_matches(is_padding))
                && name.is_some_and(is_setting)
        })
    })
}

fn has_flag(text: &str) -> bool {
    !of_flags(&[text]).is_empty()
}

/// The passwords that flags and headers have in a command or in its scripts, each with the position of its word.
pub(super) fn of_flags<'a>(words: &[&'a str]) -> Vec<(usize, &'a str)> {
    let (mut found, mut own_flags, mut before) = (Vec::new(), "", ["", ""]);
    for (position, word) in words.iter().copied().enumerate() {
        for token in word.split_whitespace().map(|token| token.trim_matches(['"', '\'', ';'])) {
            let is_own = |flag: &str| own_flags.split_whitespace().any(|own| own == flag);
            let is_flag = |flag: &str| {
                let is_long = flag.starts_with("--") && !flag.contains('=') && is_setting(flag);
                is_long
                    || is_own(flag)
                    || ["requirepass", "masterauth"].contains(&flag.trim_start_matches('-'))
            };
            let is_header = before[0].eq_ignore_ascii_case("authorization:")
                && before[1].bytes().all(|c| c.is_ascii_alphabetic());
            let given = if (is_header || is_flag(before[1])) && !token.starts_with('-') {
                Some(token)
            } else {
                let short = token.split_at_checked(2).filter(|own| is_own(own.0));
                token.split_once('=').filter(|own| is_flag(own.0)).or(short).map(|own| own.1)
            };
            let given = given.map(|value| value.trim_start_matches(['"', '\'']));
            // The flags that are named after a user take `USER:PASSWORD`.
            let given = if is_own("--user")
                && [before[1], token]
                    .iter()
                    .any(|own| own.starts_with("-u") || own.starts_with("--user"))
            {
                given.and_then(|login| Some(login.split_once(':')?.1))
            } else {
                given
            };
            found.extend(given.filter(|value| is_literal(value)).map(|value| (position, value)));
            let program = token.rsplit('/').next().unwrap_or_default();
            let known = CLIENTS.iter().find(|own| own.0.split(' ').any(|name| name == program));
            own_flags = known.map_or(own_flags, |own| own.1);
            before = [before[1], token];
        }
    }
    found
}

/// Finds `PASSWORD 'x'` and `IDENTIFIED BY 'x'` of SQL, unless the text `is_code`, and `define('DB_PASSWORD', 'x')` of PHP.
fn has_statement(text: &str, is_code: bool) -> bool {
    let parts = Vec::from_iter(text.split(['"', '\'']));
    let is_sql = |before: &str| {
        let mut words = before.split_whitespace().rev().map(str::to_ascii_uppercase);
        let last = words.next().filter(|_| before.ends_with(' ')).unwrap_or_default();
        last == "PASSWORD" || last == "BY" && words.take(3).any(|word| word == "IDENTIFIED")
    };
    let is_defined = |own: &[&str]| {
        own[0].trim_end().ends_with("define(") && is_setting(own[1]) && own[2].trim() == ","
    };
    !is_code && parts.windows(2).any(|own| is_sql(own[0]) && is_literal(own[1]))
        || parts.windows(4).any(|own| is_defined(own) && is_literal(own[3]))
}

/// Whether a password is unlikely to be in another text by chance, as `postgres` would be.
pub(super) fn is_distinctive(password: &str) -> bool {
    password.len() >= 6
        && (password.len() >= 16 || !password.bytes().all(|c| c.is_ascii_lowercase()))
}

/// The passwords to search for in other texts.
pub(crate) fn recognisable<'a>(all: impl Iterator<Item = &'a str>) -> Vec<String> {
    let all =
        all.map(str::trim).filter(|text| text.len() <= PASSWORD_MAX_BYTES && is_distinctive(text));
    all.collect::<BTreeSet<_>>().into_iter().take(PASSWORDS_MAX).map(str::to_owned).collect()
}

/// Whether a file belongs to a library or a translation.
pub(crate) fn is_foreign(path: &str) -> bool {
    path.split('/').any(|name| FOREIGN_FOLDERS.contains(&name))
}

/// Whether a file has a private key, or a password by its form or as one of the `known` ones.
pub(crate) fn in_file(path: &str, content: &[u8], known: &[String]) -> bool {
    let ending = path.rsplit_once('.').map_or("", |(_, ending)| ending).to_ascii_lowercase();
    if content.is_empty() || content.len() > FILE_MAX_BYTES || has_cipher_text(content) {
        return false;
    }
    let text = String::from_utf8_lossy(content);
    if KEY_ENDINGS.contains(&ending.as_str()) && text.contains(['\0', char::REPLACEMENT_CHARACTER])
    {
        return true;
    }
    if content.contains(&0) {
        return false;
    }
    let is_foreign = is_foreign(path);
    let is_code = CODE_ENDINGS.split(' ').any(|code| code == ending);
    let has_one = |line: &str| {
        let is_comment = line.starts_with(['#', ';']) || line.starts_with("//");
        let is_read = !is_foreign && !is_comment && line.len() <= LINE_MAX_BYTES;
        is_read
            && (has_login(line)
                || has_setting(line, is_code)
                || has_statement(line, is_code)
                || !is_code && has_flag(line))
    };
    // Code that reads keys has only their first line.
    let is_data = |word: &str| word.len() >= 40;
    let has_data = |rest: &str| {
        let words = rest.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c));
        words.take(16).any(is_data)
    };
    has_key(&text) && (!is_code || text.split("PRIVATE KEY").skip(1).any(has_data))
        || known.iter().any(|password| text.contains(password.as_str()))
        || text.lines().map(str::trim_start).any(has_one)
}
