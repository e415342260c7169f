//! Names of images in registries, such as `web:1.0`, and the digests behind them.

use crate::{command::Session, failure::Failure, render::say};
use api::v1;

/// Whether a text names an image in a registry. A digest is no name.
pub(crate) fn is_name(text: &str) -> bool {
    !text.starts_with("sha256:") && artifact::Reference::read(text).is_ok()
}

/// Registers an image under the digest that its name has now. Returns the image and its whole name.
pub(crate) async fn resolve(
    session: &Session,
    tenant: &str,
    reference: &str,
) -> Result<(v1::Image, String), Failure> {
    if session.dry_run {
        let message = format!("{reference} has to be registered first, which --dry-run cannot do");
        let remedy = "name its digest from `muster get images`, or leave out --dry-run";
        return Err(Failure::usage(message, remedy).at("dry_run"));
    }
    let request =
        v1::ResolveImageRequest { tenant: tenant.to_owned(), reference: reference.to_owned() };
    loop {
        let call = session.client.call(|channel| {
            let request = request.clone();
            async move { v1::artifacts_client::ArtifactsClient::new(channel).resolve(request).await }
        });
        let found = call.await?;
        match found.image {
            Some(image) => return Ok((image, found.name)),
            None => say(&format!("fetching {reference}: {} MB", found.fetched_bytes / 1_000_000)),
        }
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
