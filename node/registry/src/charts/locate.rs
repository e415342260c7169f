//! Reads the name of a chart: a URL, the name of a `Registry`, or an OCI repository with a version constraint.

use crate::{
    Artifacts, errors,
    pull::of_upstream,
    resolve::read_reference,
    upstream::{UpstreamError, location},
};
use artifact::Reference;
use consensus::Ledger;
use manifest::chart::newest;
use model::{Name, Registry, RegistryType, Rejection, rejection::Code};
use node_core::grpc_status::of_rejection;
use reqwest::Url;
use tonic::Status;

/// Most versions that an error names.
const VERSIONS_SHOWN: usize = 10;

/// The place of an image or a chart.
pub enum ImageLocation {
    Image(Reference),
    Classic(ClassicChart),
}

/// A chart outside a registry.
#[derive(Clone, Debug)]
pub struct ClassicChart {
    /// Its repository, or without `chart` its archive.
    pub(super) url: Url,
    /// Its name and the constraint on its version.
    pub(super) chart: Option<(String, String)>,
    /// The `Registry` that the name states.
    pub(super) registry: Option<Box<Registry>>,
}

impl ClassicChart {
    fn read(text: &str) -> Result<Self, Status> {
        let invalid = |message: &str, remedy: &str| errors::field("reference", message, remedy);
        let remedy = "write https://HOST/PATH/CHART[:VERSION], or the URL of a .tgz file";
        let bad = || invalid("the URL of the chart is not valid", remedy);
        let whole = Url::parse(text).map_err(|_| bad())?;
        if !whole.username().is_empty() || whole.password().is_some() {
            return Err(invalid(
                "the URL contains credentials",
                "remove it, and apply a Registry of type helm with credentials",
            ));
        }
        if [".tgz", ".tar.gz"].iter().any(|end| whole.path().ends_with(end)) {
            return Ok(Self { url: whole, chart: None, registry: None });
        }
        let (repository, name, version) = split(text);
        let url = Url::parse(repository)
            .ok()
            .filter(|url| url.has_host() && !name.is_empty())
            .ok_or_else(bad)?;
        Ok(Self { url, chart: Some((name.to_owned(), version.to_owned())), registry: None })
    }

    /// The URL without its query, which may have a token.
    pub(super) fn shown(&self) -> String {
        format!(
            "{}{}",
            self.url.origin().ascii_serialization(),
            self.url.path().trim_end_matches('/')
        )
    }

    /// The repository of its copies. An archive has its name inside.
    pub(crate) fn repository_of_copy(&self) -> String {
        self.copy(self.chart.as_ref().map_or("chart", |(name, _)| name.as_str()), "").repository
    }

    /// The name of a version's copy among the tenant's repositories.
    pub(super) fn copy(&self, name: &str, version: &str) -> Reference {
        let shown = self.shown();
        let place = shown.split_once("://").map_or("", |(_, place)| place);
        let place = if self.chart.is_some() {
            place
        } else {
            place.rsplit_once('/').map_or(place, |(folder, _)| folder)
        };
        let part = |text: &str| {
            let text = text.to_lowercase();
            let words = text
                .split(|c: char| !c.is_ascii_alphanumeric() && c != '.')
                .map(|word| word.trim_matches('.'));
            words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-")
        };
        let parts: Vec<_> =
            place.split('/').chain([name]).map(part).filter(|part| !part.is_empty()).collect();
        Reference {
            registry: None,
            repository: parts.join("/"),
            tag: version.replace('+', "_"),
            digest: None,
        }
    }
}

/// Splits `PLACE/NAME:VERSION`.
fn split(text: &str) -> (&str, &str, &str) {
    let (place, last) = text.rsplit_once('/').unwrap_or(("", text));
    let (name, version) = last.split_once(':').unwrap_or((last, ""));
    (place, name, version)
}

pub(super) fn no_version<'a>(
    chart: &str,
    constraint: &str,
    versions: impl Iterator<Item = &'a str>,
) -> Status {
    let versions: Vec<_> = versions.take(VERSIONS_SHOWN).collect();
    let wanted = if constraint.is_empty() { "other than pre-releases" } else { constraint };
    let (message, remedy) = if versions.is_empty() {
        (
            format!("there is no chart {chart}"),
            "correct the name; a classic repository needs a Registry of type helm, or `muster deploy --repo URL`",
        )
    } else {
        (
            format!("chart {chart} has no version {wanted}; it has {}", versions.join(", ")),
            "choose one of these versions",
        )
    };
    of_rejection(&Rejection {
        remedy: remedy.to_owned(),
        ..Code::UnknownContent.reject(message).at("reference").with("chart", chart)
    })
}

impl Artifacts {
    /// Reads the name of an image or a chart.
    pub async fn locate(&self, tenant: &Name, text: &str) -> Result<ImageLocation, Status> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let (place, name, version) = split(rest);
        match scheme {
            "http" | "https" => ClassicChart::read(text).map(ImageLocation::Classic),
            "oci" if version.is_empty() => self.choose_tag(tenant, rest, "").await,
            "helm" if !name.contains('@') => match self.helm_registry(tenant, place) {
                Some(registry) if registry.address.starts_with("oci://") => {
                    let chart = format!("{}/{name}", registry.address.trim_end_matches('/'));
                    self.choose_tag(tenant, &chart, version).await
                }
                Some(registry) => {
                    let chart = ClassicChart::read(&format!(
                        "{}/{name}:{version}",
                        location::url(&registry.address)
                    ))?;
                    Ok(ImageLocation::Classic(ClassicChart {
                        registry: Some(Box::new(registry)),
                        ..chart
                    }))
                }
                None => {
                    self.choose_tag(
                        tenant,
                        format!("{place}/{name}").trim_start_matches('/'),
                        version,
                    )
                    .await
                }
            },
            _ => read_reference(text.strip_prefix("helm://").unwrap_or(text))
                .map(ImageLocation::Image),
        }
    }

    pub(crate) fn helm_registry(&self, tenant: &Name, name: &str) -> Option<Registry> {
        self.registry_named(tenant, name).filter(|registry| registry.kind == RegistryType::Helm)
    }

    /// The chart of an OCI repository whose tag meets a constraint. Without one, `latest` comes first.
    async fn choose_tag(
        &self,
        tenant: &Name,
        chart: &str,
        constraint: &str,
    ) -> Result<ImageLocation, Status> {
        let reference = read_reference(chart)?;
        let tagged = |tag: &str| {
            ImageLocation::Image(Reference { tag: tag.replace('+', "_"), ..reference.clone() })
        };
        let is_exact = constraint
            .split('.')
            .take(3)
            .filter(|part| part.starts_with(|c: char| c.is_ascii_digit()))
            .count()
            == 3
            && !constraint.contains([' ', ',', '|']);
        let own = self.own_repositories(tenant, &reference);
        let mut tags: Vec<String> = self.inner.context.ledger.read(|state| {
            own.iter()
                .flat_map(|repository| state.tags_after(tenant, repository, "").map(str::to_owned))
                .collect()
        });
        // Without a host the name of a chart does not mean Docker Hub.
        if tags.is_empty() && reference.registry.is_some() {
            tags = match self.upstream(tenant, &reference)?.0.tags().await {
                Ok(tags) => tags,
                // An earlier copy may do, and some registries list no tags.
                Err(_) if is_exact => return Ok(tagged(constraint)),
                Err(
                    UpstreamError::Missing(_)
                    | UpstreamError::Absent(_)
                    | UpstreamError::Denied { .. }
                    | UpstreamError::Unreachable { .. },
                ) if constraint.is_empty() => {
                    return Ok(ImageLocation::Image(reference));
                }
                Err(error) => return Err(of_upstream(error)),
            };
        }
        let tags = || tags.iter().rev().map(String::as_str);
        let latest = tags().find(|tag| constraint.is_empty() && *tag == reference.tag);
        latest
            .or_else(|| newest(tags(), constraint))
            .map(tagged)
            .ok_or_else(|| no_version(chart, constraint, tags()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_named_like_their_repository() {
        let copy =
            |text: &str| ClassicChart::read(text).unwrap().copy("web", "1.0.0+a").to_string();
        assert_eq!(
            copy("https://Example.com:8443/My_Charts/web:^1.0"),
            "example.com-8443/my-charts/web:1.0.0_a"
        );
        assert_eq!(
            copy("https://example.com/v1/web-1.0.0.tgz?token=a/b"),
            "example.com/v1/web:1.0.0_a"
        );
        for bad in ["https://example.com", "https://example.com/", "https://a:b@example.com/web"] {
            assert!(ClassicChart::read(bad).is_err(), "{bad}");
        }
    }
}
