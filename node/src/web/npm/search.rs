//! `npm search`, among the packages that a tenant has published.

use super::Npm;
use model::Name;
use serde_json::{Value, json};
use tonic::Status;

const SIZE: usize = 20;
const SIZE_MAX: usize = 250;
/// All matches are in memory together.
const KEYWORDS_MAX: usize = 100;
const KEYWORD_BYTES_MAX: usize = 100;

impl Npm {
    /// The packages with all words of the query in their name, description or keywords.
    pub(super) async fn search(&self, tenant: &Name, query: &str) -> Result<Value, Status> {
        let field = |name: &str| {
            form_urlencoded::parse(query.as_bytes())
                .find(|(key, _)| key == name)
                .map(|(_, value)| value)
        };
        let number = |name: &str| field(name).and_then(|value| value.parse::<usize>().ok());
        let words = field("text").unwrap_or_default().to_lowercase();
        let (state, mut found) = (self.0.state().await?, Vec::new());
        let published: Vec<_> = state
            .npm_packages(tenant)
            .filter(|repository| !node_registry::npm::is_copy(&state, tenant, repository))
            .collect();
        for repository in published {
            let turn = self.0.turn(tenant, &repository, 0).await?;
            let package = match self.0.stored((&state, &turn), tenant, &repository).await {
                Ok(Some(package)) => package,
                Ok(None) => continue,
                // One package whose bytes are lost must not hide all others.
                Err(status) => {
                    tracing::warn!(%tenant, %repository, error = status.message(), "could not search a package");
                    continue;
                }
            };
            let latest = package.latest();
            let keywords: Vec<&str> = latest["keywords"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .filter(|word| word.len() <= KEYWORD_BYTES_MAX)
                .take(KEYWORDS_MAX)
                .collect();
            let description =
                format!("{:.1000}", latest["description"].as_str().unwrap_or_default());
            let text =
                format!("{} {description} {}", package.name, keywords.join(" ")).to_lowercase();
            if !latest.is_null() && words.split_whitespace().all(|word| text.contains(word)) {
                let publisher = json!({ "username": latest["_npmUser"]["name"] });
                found.push(json!({ "package": {
                    "name": package.name, "version": latest["version"], "description": description, "keywords": keywords,
                    "date": package.modified(), "publisher": publisher, "maintainers": [publisher], "links": {},
                }}));
            }
        }
        let page = found
            .iter()
            .skip(number("from").unwrap_or(0))
            .take(number("size").unwrap_or(SIZE).min(SIZE_MAX));
        Ok(json!({ "objects": page.collect::<Vec<_>>(), "total": found.len() }))
    }
}
