//! Digests of images, of which tables show the first 12 digits.

use crate::{
    client::Client,
    failure::Failure,
    render::word,
    resource_kind::{ListFilter, ReadConsistency, ResourceKind},
};

/// Number of hex digits of a whole digest.
const DIGITS: usize = 64;

/// Fewest digits that a user may type.
const DIGITS_MIN: usize = 4;

/// Completes the digest in the resource name of an image: `tenants/acme/images/sha256:0123456789ab`, with or
/// without `sha256:`. Other names stay as they are, for the control nodes to reject.
pub(crate) async fn with_whole_digest(
    client: &Client,
    resource: &str,
    consistency: ReadConsistency,
) -> Result<String, Failure> {
    let unchanged = Ok(resource.to_owned());
    let Some(digits) = digits_of(resource) else { return unchanged };
    let tenant = resource.split('/').nth(1).unwrap_or_default().to_owned();
    let filter = ListFilter { consistency, tenant, ..ListFilter::default() };
    let images = Box::pin(ResourceKind::Image.list(client, &filter)).await?;
    let begins =
        |digest: &String| digest.strip_prefix("sha256:").is_some_and(|hex| hex.starts_with(digits));
    let all: Vec<String> =
        images.iter().map(|image| word(&image["digest"])).filter(begins).collect();
    match (all.as_slice(), resource.rsplit_once('/')) {
        ([only], Some((parent, _))) => Ok(format!("{parent}/{only}")),
        ([_, _, ..], _) => {
            let message = format!("{} images have a digest that begins with {digits}", all.len());
            Err(Failure::usage(message, "write more digits").at("digest"))
        }
        _ => unchanged,
    }
}

/// The digits of an incomplete digest.
fn digits_of(resource: &str) -> Option<&str> {
    let name = resource.rsplit_once('/')?.1;
    let digits = name.strip_prefix("sha256:").unwrap_or(name);
    let is_part = (DIGITS_MIN..DIGITS).contains(&digits.len())
        && digits.bytes().all(|digit| digit.is_ascii_digit() || (b'a'..=b'f').contains(&digit));
    is_part.then_some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parts_of_digests_are_completed() {
        let of = |name: &str| digits_of(&format!("tenants/acme/images/{name}")).map(str::to_owned);
        assert_eq!(of("sha256:0123456789ab").as_deref(), Some("0123456789ab"));
        assert_eq!(of("0123").as_deref(), Some("0123"));
        let whole = format!("sha256:{}", "a".repeat(DIGITS));
        assert_eq!([of(&whole), of("012"), of("shop")], [None, None, None]);
    }
}
