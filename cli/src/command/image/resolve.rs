//! Turns names and paths of images into stored images, or into descriptors for a dry run.

use crate::{
    chart,
    command::Session,
    failure::Failure,
    registry::RegistryClient,
    render::{bytes, say},
};
use api::{rpc, v1};
use std::path::Path;

/// Whether a string names an image in a registry, or a chart in a repository. A digest is not a name.
pub(crate) fn is_name(text: &str) -> bool {
    let is_chart = ["https://", "http://", "helm://"].iter().any(|scheme| text.starts_with(scheme));
    is_chart || !text.starts_with("sha256:") && artifact::Reference::read(text).is_ok()
}

/// Registers an image under the digest that its name has now.
pub(crate) async fn resolve(
    session: &Session,
    tenant: &str,
    reference: &str,
) -> Result<v1::Image, Failure> {
    let (image, full_name) = resolve_name(session, tenant, reference).await?;
    session.printer.say(&format!("{reference} is {full_name}"));
    Ok(image)
}

/// [`resolve`], which returns the full name instead of printing it.
pub(crate) async fn resolve_name(
    session: &Session,
    tenant: &str,
    reference: &str,
) -> Result<(v1::Image, String), Failure> {
    let request =
        v1::ResolveImageRequest { tenant: tenant.to_owned(), reference: reference.to_owned() };
    loop {
        let found = session.client.call(rpc::artifacts::Resolve, request.clone()).await?;
        match found.image {
            Some(image) => {
                if !found.warning.is_empty() {
                    // Also with output for programs, which has no place for it.
                    say(&format!("warning: {}", found.warning));
                }
                return Ok((image, found.name));
            }
            None => {
                let total = if found.total_bytes > 0 {
                    format!(" of {}", bytes(found.total_bytes))
                } else {
                    String::new()
                };
                session
                    .printer
                    .say(&format!("fetching {reference}: {}{total}", bytes(found.fetched_bytes)));
            }
        }
    }
}

/// Pushes the application image, chart or Kubernetes resources at a path; with `preview` only describes them.
/// `name` is for resources, which have none.
pub(crate) async fn local(
    session: &Session,
    tenant: &str,
    path: &Path,
    name: Option<&str>,
    preview: bool,
) -> Result<v1::Image, Failure> {
    if !path.exists() {
        let remedy =
            "name an application image, a Helm chart or Kubernetes resources on this machine";
        return Err(Failure::usage(format!("{} does not exist", path.display()), remedy).at("path"));
    }
    let packaged = chart::read(path, name)?;
    let warnings = packaged.iter().flat_map(|_| chart::warnings(path));
    session.warn(&Vec::from_iter(
        warnings.map(|message| v1::Warning { message, ..Default::default() }),
    ));
    match packaged {
        Some(packaged) if preview => chart::describe(packaged),
        Some(packaged) => {
            let reference =
                chart::push(packaged, &RegistryClient::open(&session.client, tenant).await?)
                    .await?;
            resolve(session, tenant, &reference).await
        }
        None if preview => super::descriptor(session, path),
        None => super::push(session, tenant, path).await,
    }
}

#[cfg(test)]
mod tests {
    use super::is_name;

    #[test]
    fn names_are_told_from_digests() {
        for name in ["web", "web:1.0", "quay.io/shop/web:1.0", "127.0.0.1:5000/web"] {
            assert!(is_name(name), "{name}");
        }
        let digest = format!("sha256:{}", "0".repeat(64));
        for other in [&digest, "sha256:0123", "", "Not a name"] {
            assert!(!is_name(other), "{other}");
        }
    }
}
