//! Removes the values of secrets from what Helm and Kubernetes print.
//!
//! They quote objects as JSON, in base64 and as lists of bytes, and they cut long quotes. So every run of a few bytes of
//! each of these forms counts.

use std::collections::BTreeSet;
use std::sync::Mutex;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// A run of this many bytes of a secret is removed.
const RUN: usize = 12;
/// Of a longer form only runs that do not overlap are kept.
const EVERY_RUN_MAX: usize = 16 << 10;
/// A form that is shorter is removed only as a word of its own.
const WORD_MAX: usize = 4;
const MASK: &str = "***";

/// The values that this agent has seen since its start.
#[derive(Default)]
pub(super) struct SecretRedactor(Mutex<Forms>);

#[derive(Default)]
struct Forms {
    /// Digests of the values.
    seen: BTreeSet<artifact::Digest>,
    runs: BTreeSet<[u8; RUN]>,
    short: BTreeSet<Vec<u8>>,
}

fn forms(value: &[u8]) -> Vec<String> {
    let quoted = |text: &str| {
        let json = serde_json::Value::from(text).to_string();
        json[1..json.len() - 1].to_owned()
    };
    let text = String::from_utf8_lossy(value).trim().to_owned();
    let for_html =
        quoted(&text).replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    let in_url = text.bytes().map(|byte| {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    });
    let mut forms = vec![
        in_url.collect(),
        quoted(&for_html),
        for_html,
        quoted(&quoted(&text)),
        quoted(&text),
        text,
    ];
    forms.push(STANDARD_NO_PAD.encode(value));
    if value.len() >= WORD_MAX {
        // Within a longer text the value begins at any of three positions.
        let groups = |skipped: usize| &value[skipped..skipped + (value.len() - skipped) / 3 * 3];
        forms.extend((0..3).map(|skipped| STANDARD_NO_PAD.encode(groups(skipped))));
        forms.push(value.iter().map(u8::to_string).collect::<Vec<_>>().join(" "));
        forms.push(value.iter().map(|byte| format!("{byte:#x}")).collect::<Vec<_>>().join(", "));
    }
    forms
}

impl SecretRedactor {
    pub(super) fn add(&self, value: &[u8]) {
        let mut known = storage::lock(&self.0);
        if !known.seen.insert(artifact::Digest::of(value)) {
            return;
        }
        for form in forms(value).into_iter().filter(|form| !form.is_empty()).map(String::into_bytes)
        {
            let runs = form.windows(RUN).step_by(if form.len() > EVERY_RUN_MAX { RUN } else { 1 });
            known
                .runs
                .extend(runs.chain(form.windows(RUN).next_back()).filter_map(<[u8]>::first_chunk));
            known.short.extend((form.len() < RUN).then_some(form));
        }
    }

    /// The text without secrets.
    pub(super) fn remove(&self, text: &str) -> String {
        let (known, bytes) = (storage::lock(&self.0), text.as_bytes());
        let is_inner = |at: Option<usize>| {
            at.and_then(|at| bytes.get(at)).is_some_and(u8::is_ascii_alphanumeric)
        };
        let (mut shown, mut hidden_until, mut is_masked) = (String::new(), 0, false);
        for (at, letter) in text.char_indices() {
            for at in at..at + letter.len_utf8() {
                let rest = &bytes[at..];
                let is_found = |form: &&Vec<u8>| {
                    rest.starts_with(form)
                        && (form.len() >= WORD_MAX
                            || !is_inner(at.checked_sub(1)) && !is_inner(Some(at + form.len())))
                };
                let run = rest.first_chunk().filter(|run| known.runs.contains(*run)).map(|_| RUN);
                let length =
                    run.or_else(|| known.short.iter().filter(is_found).map(Vec::len).max());
                hidden_until = hidden_until.max(length.map_or(0, |length| at + length));
            }
            if at >= hidden_until {
                shown.push(letter);
            } else if !is_masked {
                shown.push_str(MASK);
            }
            is_masked = at < hidden_until;
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn each_form_of_a_secret_is_removed() {
        let hidden = SecretRedactor::default();
        for value in ["hush42", "a<b\"c", "first line of a key\nsecond line of a key", "1"] {
            hidden.add(value.as_bytes());
        }
        for (text, shown) in [
            (r#"value: "hush42"."#.to_owned(), r#"value: "***"."#),
            (r#"{\"v\":\"a\\u003cb\\\"c\"}"#.to_owned(), r#"{\"v\":\"***\"}"#),
            (format!("data: {}", STANDARD.encode("hush42")), "data: ***"),
            ("[104 117 115 104 52 50]".to_owned(), "[***]"),
            ("  second line of a k...".to_owned(), "  ***..."),
            ("1 of 12 größer".to_owned(), "*** of 12 größer"),
        ] {
            assert_eq!(hidden.remove(&text), shown);
        }
        for before in ["u:", "us:", "use:"] {
            assert!(
                hidden.remove(&STANDARD.encode(format!("{before}hush42@db"))).contains(MASK),
                "{before}"
            );
        }
    }
}
