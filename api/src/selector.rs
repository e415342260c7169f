//! Label selectors in Kubernetes' grammar: `a=b`, `a!=b`, `a in (b,c)`, `a notin (b,c)`, `a` and `!a`, joined by commas.

use crate::reason::bad_field;
use model::{
    LabelExpression, LabelTerm, Labels, Rejection, Targets,
    limits::{SELECTOR_BYTES_MAX, SELECTOR_MAX},
};
use std::collections::BTreeSet;

/// The key under which the selector of targets has its text, if pairs cannot express it. No label can have this key.
pub const MATCH_KEY: &str = "$match";

/// Requirements that a resource's labels must all meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector(LabelExpression);

impl Selector {
    /// Reads a selector from the field `selector`; an empty text selects everything.
    ///
    /// # Errors
    /// `FIELD` when the text is longer than [`SELECTOR_BYTES_MAX`], has more than [`SELECTOR_MAX`] requirements or another
    /// operator, when a key or value is malformed, or a key has to equal two different values.
    pub fn parse(text: &str) -> Result<Self, Rejection> {
        if text.len() > SELECTOR_BYTES_MAX {
            return Err(refuse("the selector is too long".to_owned()));
        }
        let (mut all, mut is_in_list) = (BTreeSet::<LabelTerm>::new(), false);
        let is_separator = |letter| {
            is_in_list = letter == '(' || is_in_list && letter != ')';
            letter == ',' && !is_in_list
        };
        for (at, part) in text.split(is_separator).enumerate().filter(|_| !text.trim().is_empty()) {
            let new = parse_term(part.trim())
                .map_err(|problem| refuse(format!("part {} of the selector {problem}", at + 1)))?;
            let differs = |other: &LabelTerm| {
                other.key == new.key && other.required_value().is_some() && *other != new
            };
            if new.required_value().is_some() && all.iter().any(differs) {
                return Err(refuse(format!(
                    "the selector requires two values for one key: {}",
                    new.key
                )));
            }
            all.insert(new);
        }
        if all.len() > SELECTOR_MAX {
            return Err(refuse(format!("the selector has more than {SELECTOR_MAX} parts")));
        }
        Ok(Self(LabelExpression(all)))
    }

    /// Whether `labels` meet all requirements.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.matches_by(|key| labels.get(key).map(String::as_str))
    }

    /// [`Selector::matches`], with a function that looks labels up.
    pub fn matches_by<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.matches_by(label)
    }

    /// Whether everything is selected.
    pub fn is_everything(&self) -> bool {
        self.0.0.is_empty()
    }
}

/// Reads a selector that can only require labels to have one value each, such as that of a wave or of hosts.
///
/// # Errors
/// `FIELD` when [`Selector::parse`] rejects the text, or a part has another meaning than `KEY=VALUE`.
pub fn required_labels(text: &str) -> Result<Labels, Rejection> {
    let remedy = "write KEY=VALUE, with commas between the labels and each key once; all of them \
                  must match, so to choose a mixed set, give its members one label";
    let Selector(terms) = Selector::parse(text)
        .map_err(|rejection| Rejection { remedy: remedy.to_owned(), ..rejection })?;
    pairs(&terms).map_err(|LabelTerm { key, values, is_negated }| {
        let problem = match (values, is_negated) {
            (_, true) => "excludes values of",
            (Some(_), false) => "allows several values of",
            (None, false) => "has no value for",
        };
        let message =
            format!("the selector {problem} {key}, and only lists and targets accept that");
        bad_field("selector", message, remedy)
    })
}

/// Reads the selector of targets into its form in the API: pairs if possible, and otherwise [`MATCH_KEY`].
///
/// # Errors
/// `FIELD` when [`Selector::parse`] rejects the text, or no cluster could ever match.
pub fn target_labels(text: &str) -> Result<Labels, Rejection> {
    Ok(labels_of(&satisfiable(text)?))
}

/// Terms as pairs if possible, and otherwise under [`MATCH_KEY`].
pub(crate) fn labels_of(terms: &LabelExpression) -> Labels {
    pairs(terms).unwrap_or_else(|_| expression_labels(terms))
}

/// The text of a selector that has the form of [`target_labels`].
///
/// # Errors
/// `FIELD` when it is malformed, or a pair would have another meaning in the text.
pub fn target_text(labels: Labels) -> Result<String, Rejection> {
    let terms = match targets(labels.clone())? {
        Targets::Expression(terms) => terms,
        Targets::Selector(pairs) => pairs.into(),
        Targets::Clusters(_) | Targets::Required => labels.into(),
    };
    let text = terms.to_string();
    let is_same = Selector::parse(&text)?.0 == terms;
    if is_same { Ok(text) } else { Err(refuse("the selector has a malformed label".to_owned())) }
}

/// The form of an expression in the API.
pub(crate) fn expression_labels(terms: &LabelExpression) -> Labels {
    Labels::from([(MATCH_KEY.to_owned(), terms.to_string())])
}

/// The targets that a selector of the API stands for.
pub(crate) fn targets(labels: Labels) -> Result<Targets, Rejection> {
    let Some(text) = labels.get(MATCH_KEY) else { return Ok(Targets::Selector(labels)) };
    if labels.len() > 1 {
        let message = format!("the selector has labels beside {MATCH_KEY}");
        return Err(bad_field("selector", message, "write them into its text, as KEY=VALUE"));
    }
    if text.trim().is_empty() {
        return Err(refuse(format!("{MATCH_KEY} is empty")));
    }
    let terms = satisfiable(text)?;
    let plain = pairs(&terms).ok();
    Ok(plain.map_or(Targets::Expression(terms), Targets::Selector))
}

pub(crate) fn satisfiable(text: &str) -> Result<LabelExpression, Rejection> {
    let Selector(terms) = Selector::parse(text)?;
    if let Some(key) = terms.contradiction() {
        return Err(refuse(format!("the parts of the selector exclude each other for {key}")));
    }
    Ok(terms)
}

/// The terms as pairs, or the first one that is more than a pair.
fn pairs(terms: &LabelExpression) -> Result<Labels, &LabelTerm> {
    let mut labels = Labels::new();
    for term in &terms.0 {
        labels.insert(term.key.clone(), term.required_value().ok_or(term)?.clone());
    }
    Ok(labels)
}

fn parse_term(text: &str) -> Result<LabelTerm, &'static str> {
    if text.contains(['<', '>']) {
        return Err("uses an operator that is not supported");
    }
    let (key, values, is_negated) = if let Some((head, list)) = text.split_once('(') {
        let values = list.strip_suffix(')').ok_or("lacks a closing )")?.split(',').collect();
        match head.trim().rsplit_once(' ') {
            Some((key, operator @ ("in" | "notin"))) => (key, Some(values), operator == "notin"),
            _ => return Err("needs in or notin before its list"),
        }
    } else if let Some((key, value)) = text.split_once("!=") {
        (key, Some(vec![value]), true)
    } else if let Some((key, value)) = text.split_once('=') {
        (key, Some(vec![value.strip_prefix('=').unwrap_or(value)]), false)
    } else {
        (text.strip_prefix('!').unwrap_or(text), None, text.starts_with('!'))
    };
    if !is_key(key.trim()) {
        return Err("has a malformed key");
    }
    let values: Option<BTreeSet<String>> =
        values.map(|all| all.into_iter().map(|value| value.trim().to_owned()).collect());
    if values.iter().flatten().any(|value| value.len() > 63 || !value.bytes().all(is_label_byte)) {
        return Err("has a malformed value");
    }
    Ok(LabelTerm { key: key.trim().to_owned(), values, is_negated })
}

/// Whether a text is the key of a label: `[prefix/]name`, the prefix a DNS name.
pub fn is_key(key: &str) -> bool {
    let (prefix, name) = match key.split_once('/') {
        Some((prefix, name)) => (Some(prefix), name),
        None => (None, key),
    };
    let prefix_byte =
        |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-' || c == b'.';
    let prefix = prefix
        .is_none_or(|prefix| (1..=253).contains(&prefix.len()) && prefix.bytes().all(prefix_byte));
    prefix && (1..=63).contains(&name.len()) && name.bytes().all(is_label_byte)
}

fn is_label_byte(c: u8) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_' | b'-')
}

fn refuse(message: String) -> Rejection {
    bad_field(
        "selector",
        message,
        "write parts such as zone=north,ring!=pilot,size in (s,m),gpu,!legacy",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_mean_the_same_as_in_kubernetes() {
        let labels: Labels = [("a", "1"), ("example.com/b", "two"), ("c", "")]
            .map(|(key, value)| (key.into(), value.into()))
            .into();
        let matches = |text: &str| Selector::parse(text).unwrap().matches(&labels);
        for text in [
            "  ",
            " a=1, example.com/b == two ,c=",
            "a!=2,z!=1",
            "a in (2, 1),c",
            "z notin (1),a notin (2,3)",
            "!z",
        ] {
            assert!(matches(text), "{text}");
        }
        for text in ["a=11", "a=1,z=", "a!=1", "z in (1)", "a notin (1,2)", "z", "!c"] {
            assert!(!matches(text), "{text}");
        }
    }

    #[test]
    fn stored_selectors_keep_every_part_or_are_rejected() {
        let expected: Labels = [("a", "1"), ("b", "2"), ("c", "")]
            .map(|(key, value)| (key.into(), value.into()))
            .into();
        assert_eq!(required_labels(" a=1, b in (2),c=,a==1").unwrap(), expected);
        assert!(required_labels(" ").unwrap().is_empty());
        for (text, expected) in [
            ("region=north, region=south", "two values for one key: region"),
            ("a=1,a in (2)", "two values"),
            ("a=1,b!=2", "excludes values of b"),
            ("a notin (1)", "excludes"),
            ("!a", "excludes"),
            ("a in (1,2)", "several values of a"),
            ("a", "no value for a"),
            ("a=1 b=2", "malformed value"),
        ] {
            let rejection = required_labels(text).unwrap_err();
            assert!(rejection.message.contains(expected), "{text}: {}", rejection.message);
            assert!(rejection.remedy.starts_with("write KEY=VALUE"), "{text}");
        }
    }

    #[test]
    fn targets_keep_every_term_and_are_pairs_where_possible() {
        let written = |text: &str| Labels::from([(MATCH_KEY.to_owned(), text.to_owned())]);
        let labels = target_labels("e notin(2, 1),!d,c,b in (y,x,),a!=1,f==2").unwrap();
        assert_eq!(labels, written("a!=1, b in (,x,y), c, !d, e notin (1,2), f=2"));
        let Ok(Targets::Expression(terms)) = targets(labels.clone()) else { panic!("{labels:?}") };
        assert_eq!(expression_labels(&terms), labels);

        let plain = Labels::from([("a".to_owned(), "1".to_owned())]);
        assert_eq!(target_labels("a in (1)").unwrap(), plain);
        assert_eq!(targets(written("a=1")).unwrap(), Targets::Selector(plain.clone()));

        for text in ["a,a!=1", "a!=1,!a", "a in (1,2),a!=1"] {
            assert!(targets(written(text)).is_ok(), "{text}");
        }
        for text in [" ", "a=1,a=2", "a=1,a!=1", "a,!a", "a in (1,2),a in (3,4)", "a>1"] {
            assert_eq!(targets(written(text)).unwrap_err().field, "selector", "{text}");
        }
        assert!(targets(plain.into_iter().chain(written("b")).collect()).is_err());
    }

    #[test]
    fn malformed_selectors_are_refused_with_a_reason() {
        let long = "x".repeat(64);
        let cases = [
            ("a>1", "not supported"),
            ("a in (b", "closing )"),
            ("a (b)", "in or notin"),
            ("a=b,", "malformed key"),
            ("=b", "malformed key"),
            ("a b", "malformed key"),
            ("a=b c", "malformed value"),
            ("a===b", "malformed value"),
            ("a=1,a=2", "two values"),
            ("a,b,c,d,e,f,g,h,i,j,k", "more than 10"),
            (&format!("{long}=a"), "malformed key"),
            (&format!("a={long}"), "malformed value"),
            (&"a=b,".repeat(2_000), "too long"),
        ];
        for (text, expected) in cases {
            let rejection = Selector::parse(text).unwrap_err();
            assert!(rejection.message.contains(expected), "{text}: {}", rejection.message);
            assert_eq!(rejection.field, "selector");
        }
    }
}
