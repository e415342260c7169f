//! Environment variables. Their values may be any bytes, such as a name in another encoding.

use cli::{Failure, TOKEN_VARIABLE};
use identity::{JoinToken, Secret};
use std::{env, ffi::OsString, os::unix::ffi::OsStrExt};

/// Beginning of the names of muster's own variables.
const PREFIX: &str = "MUSTER_";
/// A path, which may have any bytes.
const PATH: &str = "MUSTER_IDENTITY";

/// Returns the variables that are text.
pub(crate) fn variables() -> impl Iterator<Item = (String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    env::vars_os().filter_map(text)
}

/// Reads `MUSTER_TOKEN`, and removes it, so that no child process inherits it. A join token stays for scripts that
/// log in with it. Call this before the first thread starts.
#[expect(unsafe_code, reason = "only this reaches every child process, also those of libraries")]
pub(crate) fn take_token() -> Option<Secret<String>> {
    let text = env::var(TOKEN_VARIABLE).ok()?;
    if text.trim().parse::<JoinToken>().is_err() {
        // SAFETY: the process has no other thread yet.
        unsafe { env::remove_var(TOKEN_VARIABLE) };
    }
    Some(Secret::new(text))
}

/// Checks that muster's own variables are text.
pub(crate) fn check(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(), Failure> {
    for (name, value) in variables {
        let is_own = name.as_bytes().starts_with(PREFIX.as_bytes()) && name != PATH;
        if is_own && (name.to_str().is_none() || value.to_str().is_none()) {
            let name = name.to_string_lossy();
            let message = format!("the environment variable {name} is not UTF-8 text");
            let remedy = format!("correct it, or remove it with `unset {name}`");
            return Err(Failure::usage(message, &remedy).at(name));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;

    #[test]
    fn only_own_variables_must_be_text() {
        let latin1 = OsStr::from_bytes(b"J\xe9r\xf4me").to_owned();
        let with = |name: &str| check([(name.into(), latin1.clone())]);
        assert!(with("OWNER").is_ok() && with("MUSTER_IDENTITY").is_ok());
        let error = with("MUSTER_RAFT__TICK_MS").unwrap_err();
        assert!(format!("{error:?}").contains("MUSTER_RAFT__TICK_MS"), "{error:?}");
        assert!(check([("MUSTER_LOG".into(), "debug".into())]).is_ok());
    }
}
