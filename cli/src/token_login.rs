//! The API token in `MUSTER_TOKEN`, which takes the place of a login. Nothing is read from a file, or stored.

use crate::{failure::Failure, global::GlobalFlags, profile::identity_folder};
use identity::{ApiToken, JoinToken, TokenGrant};
use std::sync::OnceLock;

/// The variable with the token.
pub const TOKEN_VARIABLE: &str = "MUSTER_TOKEN";

/// An API token, and what the first node that proved itself has answered to it.
pub(crate) struct TokenLogin {
    pub(crate) token: ApiToken,
    pub(crate) grant: OnceLock<TokenGrant>,
}

impl TokenLogin {
    /// The token of the variable; `None` if the command uses a stored login.
    pub(crate) fn of(global: &GlobalFlags) -> Result<Option<Self>, Failure> {
        let Some(text) = global.token.as_ref().map(|text| text.expose().trim()) else {
            return Ok(None);
        };
        let create = "set it to the output of `muster token create --kind api --name NAME`";
        let (problem, remedy) = match text.parse::<ApiToken>() {
            Ok(_) if global.server.is_empty() => (
                "is set, but no control node is named",
                "set MUSTER_SERVER to host:port, or to the https:// address of the console".into(),
            ),
            Ok(token) => return Ok(Some(Self { token, grant: OnceLock::new() })),
            // A missing secret of a CI job must not lead to the runner's own login.
            Err(_) if text.is_empty() => {
                ("is empty", format!("{create}, or unset it to use the stored login"))
            }
            Err(_) if text.parse::<JoinToken>().is_err() => {
                ("is not of the form MSTA.<id>.<secret>", create.to_owned())
            }
            // It has served `muster login` or `muster serve`, and may stay in the environment.
            Err(_) if identity_folder(global).is_some() => return Ok(None),
            Err(_) => (
                "holds a join token, not an API token",
                format!("run `muster login` first with a token of kind operator, or {create}"),
            ),
        };
        Err(Failure::usage(format!("{TOKEN_VARIABLE} {problem}"), &remedy).at(TOKEN_VARIABLE))
    }
}
