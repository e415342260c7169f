//! The files that describe charts: `Chart.yaml`, and `index.yaml` of a repository.

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_saphyr::{DuplicateKeyPolicy, Options};
use std::fmt;

/// Most bytes of YAML that are parsed at once: a whole index, or the part of one chart in a larger one.
const PARSED_BYTES_MAX: usize = 32 << 20;
/// Most values in them. Large public indexes have a million.
const NODES_MAX: usize = 2_000_000;
/// Most versions of one chart.
const VERSIONS_MAX: usize = 50_000;

/// The fields of `Chart.yaml` that identify a chart.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct About {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_version: Option<String>,
}

/// A version in an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Listed {
    /// The version.
    pub version: String,
    /// SHA-256 of its archive.
    pub digest: Option<String>,
    /// Places of its archive, which may be relative.
    pub urls: Vec<String>,
}

fn options() -> Options {
    serde_saphyr::options! {
        with_snippet: false,
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        budget: serde_saphyr::budget! {
            max_nodes: NODES_MAX,
            max_events: 2 * NODES_MAX,
            max_depth: 32,
            max_total_scalar_bytes: PARSED_BYTES_MAX,
            max_recorded_anchor_events: 100_000,
        },
    }
}

/// Reads `Chart.yaml`.
pub fn about(text: &str) -> Option<About> {
    serde_saphyr::from_str_with_options(text.trim_start_matches('\u{feff}'), options()).ok()
}

/// The versions of a chart in an index.
///
/// # Errors
/// The reason why the text is no index, or the limit that it exceeds.
pub fn listed(index: &str, chart: &str) -> Result<Vec<Listed>, String> {
    // An index may have 50 MB, of which one chart has a small part.
    let own = block(index, chart).map(|block| find(block, &[chart]));
    let is_large = index.len() > PARSED_BYTES_MAX;
    match own {
        Some(own) if own.is_ok() || is_large => own.map(Option::unwrap_or_default),
        None if is_large && index.lines().any(|line| line == "entries:") => Ok(Vec::new()),
        _ => find(index, &["entries", chart])?.ok_or_else(|| "it has no entries".to_owned()),
    }
}

/// The lines of a chart in an index as Helm writes it.
fn block<'a>(index: &'a str, chart: &str) -> Option<&'a str> {
    let (head, mut end) = (format!("  {chart}:"), 0);
    let lines = index.split_inclusive('\n').map(|line| {
        end += line.len();
        (end - line.len()..end, line.trim_end_matches(['\r', '\n']))
    });
    let entries = lines.skip_while(|(_, line)| *line != "entries:");
    let mut lines = entries.skip_while(|(_, line)| *line != head);
    let (first, _) = lines.next()?;
    let rest = lines.take_while(|(_, line)| {
        line.is_empty() || line.starts_with("   ") || line.starts_with("  -")
    });
    index.get(first.start..rest.last().map_or(first.end, |(last, _)| last.end))
}

/// The versions at a path of keys; `None` if its first key is missing.
fn find(text: &str, path: &[&str]) -> Result<Option<Vec<Listed>>, String> {
    if text.len() > PARSED_BYTES_MAX {
        let size = PARSED_BYTES_MAX >> 20;
        return Err(format!(
            "the chart has more than {size} MiB in it, or it is not laid out as by `helm repo index`"
        ));
    }
    let text = text.trim_start_matches('\u{feff}');
    serde_saphyr::with_deserializer_from_str_with_options(text, options(), |from| {
        At(path).deserialize(from)
    })
    .map_err(|error| format!("{:.200}", error.to_string()))
}

/// Reads the versions at a path of keys, and keeps nothing else.
struct At<'a>(&'a [&'a str]);

impl<'de> DeserializeSeed<'de> for At<'_> {
    type Value = Option<Vec<Listed>>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        if self.0.is_empty() { from.deserialize_option(self) } else { from.deserialize_map(self) }
    }
}

impl<'de> Visitor<'de> for At<'_> {
    type Value = Option<Vec<Listed>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an index of charts")
    }

    fn visit_none<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_seq(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(key) = map.next_key::<String>()? {
            match self.0.split_first().filter(|(wanted, _)| **wanted == key) {
                Some((_, rest)) => found = Some(map.next_value_seed(At(rest))?.unwrap_or_default()),
                None => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut versions = Vec::new();
        while let Some(mut version) = list.next_element::<Listed>()? {
            if versions.len() == VERSIONS_MAX {
                return Err(A::Error::custom(format!(
                    "a chart has at most {VERSIONS_MAX} versions"
                )));
            }
            // Only the first is ever used.
            version.urls.truncate(1);
            version.urls.shrink_to_fit();
            versions.push(version);
        }
        Ok(Some(versions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_in_each_form_of_an_index() {
        let web = Listed {
            version: "1.10".into(),
            digest: Some("0123".into()),
            urls: vec!["web.tgz".into()],
        };
        let plain = "apiVersion: v1\nentries:\n  web:\n  - version: 1.10\n    digest: 0123\n    urls:\n    - web.tgz\n  zed:\n  - version: 2.0.0\ngenerated: x\n";
        let json =
            r#"{"entries": {"web": [{"version": "1.10", "digest": "0123", "urls": ["web.tgz"]}]}}"#;
        for index in [plain, &plain.replace('\n', "\r\n"), json] {
            assert_eq!(listed(index, "web").unwrap(), std::slice::from_ref(&web));
            assert_eq!(listed(index, "other").unwrap(), []);
        }
        assert!(listed("<html>Sign in</html>", "web").is_err());
        assert_eq!(listed("entries:\n  web:\n  zed: []\n", "web").unwrap(), []);
        let large = format!("{plain}# {}", "x".repeat(PARSED_BYTES_MAX));
        assert_eq!(listed(&large, "web").unwrap(), [web]);
        assert_eq!(listed(&large, "other").unwrap(), []);
        let many = format!("entries:\n  web:\n{}", "  - {}\n".repeat(VERSIONS_MAX + 1));
        assert!(listed(&many, "web").unwrap_err().contains("50000 versions"));
    }
}
