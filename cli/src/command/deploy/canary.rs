//! The flag `--canary` of `muster deploy`.

use crate::parse;
use api::v1::{self, targets::Targets};

/// Reads names of clusters with commas between them, or else a selector.
pub(super) fn parse(text: &str) -> Result<v1::Targets, String> {
    let names = Vec::from_iter(text.split(',').map(|name| name.trim().to_owned()));
    let targets = if names.iter().all(|name| model::Name::new(name).is_ok()) {
        Targets::Clusters(v1::ClusterNames { names })
    } else if text.contains(['=', '!', '(']) {
        Targets::Selector(v1::LabelSelector { labels: parse::targets(text)? })
    } else {
        return Err("write clusters such as north,south, or a selector such as ring=canary".into());
    };
    Ok(v1::Targets { targets: Some(targets) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_a_list_of_clusters_or_a_selector() {
        let names = vec!["north".to_owned(), "south".to_owned()];
        let clusters = Targets::Clusters(v1::ClusterNames { names });
        assert_eq!(parse("north, south").unwrap().targets, Some(clusters));
        for selector in ["ring=canary", "region in (a,b)", "ring,!old"] {
            assert!(matches!(parse(selector).unwrap().targets, Some(Targets::Selector(_))));
        }
        // An unset variable of a script must not drop the canary.
        assert!(parse("").is_err() && parse("North").is_err() && parse("north,").is_err());
    }
}
