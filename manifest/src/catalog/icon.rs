//! The icon of a package. A manifest has it as a `data:` URL, and the state as the digest of its bytes.

use base64::{Engine, prelude::BASE64_STANDARD};
use model::limits::ICON_MAX_BYTES;

/// The media type of a picture that can be an icon.
pub fn media_type(bytes: &[u8]) -> Option<&'static str> {
    let is_svg = || {
        str::from_utf8(bytes).is_ok_and(|text| {
            text.trim_start_matches('\u{feff}').trim_start().starts_with('<')
                && text.contains("<svg")
        })
    };
    match bytes {
        [0x89, b'P', b'N', b'G', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        _ => is_svg().then_some("image/svg+xml"),
    }
}

/// The `data:` URL of a picture.
pub fn to_url(bytes: &[u8]) -> Option<String> {
    Some(format!("data:{};base64,{}", media_type(bytes)?, BASE64_STANDARD.encode(bytes)))
}

/// The bytes of a `data:` URL.
pub fn from_url(text: &str) -> Option<Vec<u8>> {
    let (_, encoded) = text.strip_prefix("data:")?.split_once(";base64,")?;
    BASE64_STANDARD.decode(encoded.split_whitespace().collect::<String>()).ok()
}

/// Whether the field `icon` names a file.
pub fn is_path(text: &str) -> bool {
    !text.is_empty() && !text.starts_with("data:") && !text.starts_with("sha256:")
}

/// Whether these bytes can be an icon.
pub fn is_valid(bytes: &[u8]) -> bool {
    bytes.len() <= ICON_MAX_BYTES && media_type(bytes).is_some()
}
