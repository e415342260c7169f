//! Verifies the signatures that cosign makes with a key. Neither a certificate nor a transparency log takes part.
//!
//! A signature is a layer of a manifest. That of cosign 2 is a statement whose signature is in an annotation, and that of
//! cosign 3 is a Sigstore bundle with a DSSE envelope.

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use serde_json::Value;

const SIGNATURE_ANNOTATION: &str = "dev.cosignproject.cosign/signature";
const PREDICATE_ANNOTATION: &str = "dev.sigstore.bundle.predicateType";
const SIMPLE_SIGNING: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
const IN_TOTO: &str = "application/vnd.in-toto+json";
/// Any other predicate only says something about an image, as a list of its packages does.
const SIGN_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";
/// The bytes of a `SubjectPublicKeyInfo` before the point.
const KEY_HEADER_BYTES: usize = 26;

/// Whether a layer with this descriptor may be a signature.
pub fn is_signature(layer: &Value) -> bool {
    layer["mediaType"]
        .as_str()
        .is_some_and(|kind| kind == SIMPLE_SIGNING || kind.starts_with(BUNDLE))
}

/// Whether a manifest, or its entry in a list of referrers, says that it is a signature; `None` if it does not tell.
/// Some clients write the type of the empty configuration there.
pub fn claims_signature(manifest: &Value) -> Option<bool> {
    if let Some(predicate) = manifest["annotations"][PREDICATE_ANNOTATION].as_str() {
        return Some(predicate == SIGN_PREDICATE);
    }
    let kind = manifest["artifactType"].as_str().filter(|kind| !kind.is_empty())?;
    let may_sign = ["sigstore", "cosign", "vnd.oci.", "vnd.docker."];
    (!may_sign.iter().any(|word| kind.contains(word))).then_some(false)
}

/// Whether a layer is a signature of the image with this digest. `key` is a `SubjectPublicKeyInfo` of P-256 in Base64.
pub fn has_signed(key: &str, image: &str, (layer, content): (&Value, &[u8])) -> bool {
    let Some((message, signatures)) = statement_about(image, layer, content) else { return false };
    let key = STANDARD.decode(key).unwrap_or_default();
    let point = key.get(KEY_HEADER_BYTES..).unwrap_or_default();
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, point);
    signatures.iter().any(|signature| key.verify(&message, signature).is_ok())
}

/// The signed bytes and their signatures, if they approve this image.
fn statement_about(image: &str, layer: &Value, content: &[u8]) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let decoded = |text: &Value| STANDARD.decode(text.as_str()?).ok();
    let document: Value = serde_json::from_slice(content).ok()?;
    if layer["mediaType"] == SIMPLE_SIGNING {
        let signature = decoded(&layer["annotations"][SIGNATURE_ANNOTATION])?;
        let is_about = document["critical"]["image"]["docker-manifest-digest"] == image;
        return is_about.then(|| (content.to_vec(), vec![signature]));
    }
    let envelope = &document["dsseEnvelope"];
    let payload = decoded(&envelope["payload"]).filter(|_| envelope["payloadType"] == IN_TOTO)?;
    let statement: Value = serde_json::from_slice(&payload).ok()?;
    let (algorithm, digits) = image.split_once(':')?;
    let mut subjects = statement["subject"].as_array()?.iter();
    let is_about = statement["predicateType"] == SIGN_PREDICATE
        && subjects.any(|subject| subject["digest"][algorithm] == digits);
    let header = format!("DSSEv1 {} {IN_TOTO} {} ", IN_TOTO.len(), payload.len());
    let signatures = envelope["signatures"].as_array()?.iter();
    let signatures = signatures.filter_map(|signature| decoded(&signature["sig"])).collect();
    is_about.then(|| ([header.as_bytes(), &payload].concat(), signatures))
}
