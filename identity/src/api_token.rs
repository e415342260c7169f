//! API tokens: `MSTA.<id>.<secret>`, passwords with which programs prove an operator.
//!
//! Unlike a join token, an API token buys no certificate and works until it expires or is revoked. The state stores
//! only its hash.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::entropy::{Entropy, EntropyError};
use crate::secret::Secret;
use crate::token::{ID_CHARS, TokenError, TokenHash, is_plain, random_text};

const PREFIX: &str = "MSTA.";
/// 165 bits: it lives longer than a join token, and its user may try as often as the network allows.
const SECRET_CHARS: usize = 32;
pub(crate) const API_TOKEN_BYTES: usize = PREFIX.len() + ID_CHARS + 1 + SECRET_CHARS;

/// A whole API token. `Display` prints all of it, to show it once; `Debug` hides the secret.
#[derive(Clone)]
pub struct ApiToken {
    id: String,
    secret: Secret<String>,
}

impl ApiToken {
    /// A new token.
    ///
    /// # Errors
    /// When the source of randomness fails.
    pub fn generate(entropy: &dyn Entropy) -> Result<Self, EntropyError> {
        let id = random_text(ID_CHARS, entropy)?;
        Ok(Self { id, secret: Secret::new(random_text(SECRET_CHARS, entropy)?) })
    }

    /// The public half, under which the state keeps the token's record.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The hash that the state stores instead of the secret.
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(self.secret.expose())
    }
}

impl fmt::Display for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}.{}", self.id, self.secret.expose())
    }
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiToken").field("id", &self.id).finish_non_exhaustive()
    }
}

impl FromStr for ApiToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let (id, secret) = text
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split_once('.'))
            .ok_or(TokenError::Api)?;
        if is_plain(id, ID_CHARS) && is_plain(secret, SECRET_CHARS) {
            Ok(Self { id: id.to_owned(), secret: Secret::new(secret.to_owned()) })
        } else {
            Err(TokenError::Api)
        }
    }
}

/// The password in the HTTP header `Authorization`: a bearer token, or that of any user.
pub fn password_of(header: &str) -> Option<Secret<String>> {
    let (scheme, text) = header.split_once(' ')?;
    let text = text.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Secret::new(text.to_owned()));
    }
    let both = scheme.eq_ignore_ascii_case("basic").then(|| STANDARD.decode(text).ok())??;
    Some(Secret::new(std::str::from_utf8(&both).ok()?.split_once(':')?.1.to_owned()))
}

/// The HTTP header `Authorization` with a user name and a password.
pub fn basic_authorization(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SystemEntropy;

    #[test]
    fn a_token_is_read_back_and_proved_by_its_hash_alone() {
        let entropy = SystemEntropy::new();
        let (token, other) =
            (ApiToken::generate(&entropy).unwrap(), ApiToken::generate(&entropy).unwrap());
        let read: ApiToken = token.to_string().parse().unwrap();
        assert_eq!(read.id(), token.id());
        let stored: TokenHash = token.hash().to_string().parse().unwrap();
        assert!(stored.is_same(&read.hash()));
        assert!(!stored.is_same(&other.hash()));
        assert!(!format!("{token:?}").contains(token.secret.expose().as_str()));
    }

    #[test]
    fn programs_show_it_as_a_password_or_as_a_bearer_token() {
        let token = ApiToken::generate(&SystemEntropy::new()).unwrap();
        let read = |header: String| {
            let password = password_of(&header)?;
            password.expose().parse::<ApiToken>().ok().map(|token| token.id)
        };
        let basic = |text: String| format!("Basic {}", STANDARD.encode(text));
        assert_eq!(read(format!("Bearer {token}")), Some(token.id.clone()));
        assert_eq!(read(basic(format!("ci:{token}"))), Some(token.id.clone()));
        assert_eq!(read(basic(format!(":{token}"))), Some(token.id.clone()));
        for bad in [basic(token.to_string()), basic("a:b".into()), "Basic *".into(), String::new()]
        {
            assert_eq!(read(bad.clone()), None, "{bad}");
        }
        assert_eq!(read(format!("Digest {token}")), None);
    }

    #[test]
    fn other_texts_are_rejected() {
        let good = ApiToken::generate(&SystemEntropy::new()).unwrap().to_string();
        for bad in ["", "MSTA.", "password", &good[1..], &format!("{good}a"), &good.to_uppercase()]
        {
            assert_eq!(bad.parse::<ApiToken>().unwrap_err(), TokenError::Api, "{bad}");
        }
    }
}
