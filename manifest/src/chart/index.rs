//! The files that describe charts: `Chart.yaml`, and `index.yaml` of a repository.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_saphyr::DuplicateKeyPolicy;
use std::collections::BTreeMap;

/// Most values of an index. Large public ones have a million.
const NODES_MAX: usize = 20_000_000;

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

type Entries = BTreeMap<String, Option<Vec<Listed>>>;

#[derive(Deserialize)]
struct Index {
    entries: Entries,
}

fn read<T: DeserializeOwned>(text: &str) -> Option<T> {
    let options = serde_saphyr::options! {
        with_snippet: false,
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        budget: serde_saphyr::budget! { max_nodes: NODES_MAX, max_events: 2 * NODES_MAX, max_depth: 32 },
    };
    serde_saphyr::from_str_with_options(text.trim_start_matches('\u{feff}'), options).ok()
}

/// Reads `Chart.yaml`.
pub fn about(text: &str) -> Option<About> {
    read(text)
}

/// The versions of a chart in an index; `None` if the text is no index.
pub fn listed(index: &str, chart: &str) -> Option<Vec<Listed>> {
    // An index may have 50 MB, of which one chart has a small part.
    let own = block(index, chart).and_then(|block| read::<Entries>(&block));
    let mut entries = own.or_else(|| read::<Index>(index).map(|index| index.entries))?;
    Some(entries.remove(chart).flatten().unwrap_or_default())
}

/// The lines of a chart in an index as Helm writes it.
fn block(index: &str, chart: &str) -> Option<String> {
    let head = format!("  {chart}:");
    let entries = index.lines().skip_while(|line| *line != "entries:");
    let mut lines = entries.skip_while(|line| *line != head);
    let first = lines.next()?;
    let rest = lines
        .take_while(|line| line.is_empty() || line.starts_with("   ") || line.starts_with("  -"));
    Some([first].into_iter().chain(rest).collect::<Vec<_>>().join("\n"))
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
        assert_eq!(listed("<html>Sign in</html>", "web"), None);
    }
}
