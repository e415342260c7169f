//! Suggests an existing name for a misspelled one.

/// Only this many characters of a name are compared.
const CHARS_MAX: usize = 128;

/// Returns the most similar name, if it differs by at most two typos or begins with `name`.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = (name.chars().count() / 3).clamp(1, 2);
    let head = |text: &str| text.chars().take(CHARS_MAX).collect::<String>();
    let typed = head(name);
    let far = |other: &'a str| {
        if name.len() >= 3 && other.starts_with(name) {
            return Some((1, other));
        }
        let gap = typed.chars().count().abs_diff(other.chars().take(CHARS_MAX).count());
        (gap <= allowed).then(|| (strsim::osa_distance(&typed, &head(other)), other))
    };
    let best = known.into_iter().filter_map(far).min()?;
    (best.0 <= allowed).then_some(best.1)
}

/// The remedy for an unknown name. `meant` is the [`nearest`] of the `known` ones.
pub(crate) fn remedy(meant: Option<&str>, known: &[&str]) -> String {
    match meant {
        Some(meant) => format!("did you mean `{meant}`?"),
        None if known.is_empty() => "leave it out".to_owned(),
        None => format!("write one of {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_names_within_two_typos() {
        let known = ["shop", "till-17", "till-18", "warehouse"];
        for (name, meant) in [
            ("shpo", Some("shop")),
            ("shop2", Some("shop")),
            ("till17", Some("till-17")),
            ("ware", Some("warehouse")),
            ("zoo", None),
            ("x", None),
        ] {
            assert_eq!(nearest(name, known), meant, "{name}");
        }
        assert_eq!(nearest("shop", []), None);
    }
}
