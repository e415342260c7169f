//! The columns of roles, tokens and identity providers.

use super::{AGE, Column, NAME, column};
use crate::render::{number, pairs, time_left, word, words};
use serde_json::Value;
use std::iter;

pub(super) const ROLE: &[Column] = &[
    NAME,
    column("SCOPE", |binding| {
        let tenant = binding["tenant"].as_str();
        tenant.map_or_else(|| "everywhere".to_owned(), |tenant| format!("tenant {tenant}"))
    }),
    column("ROLE", |binding| {
        let more = binding["more_roles"].as_array().into_iter().flatten();
        iter::once(&binding["role"]).chain(more).map(word).collect::<Vec<_>>().join(", ")
    }),
    AGE,
    column("PROVIDER", |binding| word(&binding["provider"])),
    column("CLAIMS", |binding| pairs(&binding["claims"])),
    column("SELECTOR", |binding| match binding["selector"][api::selector::MATCH_KEY].as_str() {
        Some(text) => text.to_owned(),
        None => pairs(&binding["selector"]),
    }),
    column("DEPLOYMENTS", |binding| words(&binding["deployments"])),
];
pub(super) const TOKEN: &[Column] = &[
    NAME,
    column("KIND", token_kind),
    column("OWNER", |token| word(&token["owner"])),
    column("PROVIDER", |token| word(&token["kind"]["person"]["provider"])),
    column("USES LEFT", |token| match token_kind(token).as_str() {
        _ if token["is_off"] == true => "off until `muster token confirm`".to_owned(),
        _ if token["kind"]["agent"]["for_image"] == true => "no limit, for images".to_owned(),
        "node" | "agent" | "operator" => number(&token["uses_left"]).to_string(),
        "link" | "approval" => "1".to_owned(),
        _ => "no limit".to_owned(),
    }),
    column("EXPIRES", |token| match time_left(&token["expires_at"]) {
        Some(left) => format!("in {left}"),
        None => "expired".to_owned(),
    }),
];
pub(super) const TOKEN_WIDE: &[Column] = &[
    column("SUBJECT", |token| word(&token["kind"]["person"]["subject"])),
    column("CREATED BY", |token| word(&token["created_by"])),
];
pub(super) const PROVIDER: &[Column] = &[
    NAME,
    column("FOR", |provider| {
        let is_for_people = provider["spec"]["audience"].as_str().is_none_or(str::is_empty);
        String::from(if is_for_people { "people" } else { "CI" })
    }),
    column("ISSUER", |provider| word(&provider["spec"]["issuer"])),
    column("SECRET", |provider| word(&provider["has_secret"])),
    AGE,
    column("PROBLEM", |provider| word(&provider["problem"])),
];
pub(super) const PROVIDER_WIDE: &[Column] =
    &[column("REDIRECT URL", |provider| word(&provider["redirect_url"]))];

/// The kind as `muster token create --kind` spells it, or the use of a sign-in.
fn token_kind(token: &Value) -> String {
    match token["kind"].as_object().and_then(|kinds| kinds.iter().next()) {
        Some((kind, fields)) if kind == "person" && fields["use"] != "browser" => {
            word(&fields["use"])
        }
        Some((_, fields)) if fields["link"] == true => "link".to_owned(),
        Some((kind, _)) if kind == "sign_in" || kind == "person" => "sign-in".to_owned(),
        Some((kind, _)) => kind.clone(),
        None => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_token_shows_its_kind_and_owner() {
        let person = json!({ "provider": "company", "use": "cli" });
        for (kind, row) in [
            (json!({ "sign_in": { "link": false } }), "sign-in ann - no limit"),
            (json!({ "sign_in": { "link": true } }), "link ann - 1"),
            (json!({ "agent": { "approval": false } }), "agent ann - 3"),
            (json!({ "api": {} }), "api ann - no limit"),
            (json!({ "node": {} }), "node ann - 3"),
            (json!({ "person": { "use": "browser" } }), "sign-in ann - no limit"),
            (json!({ "person": person }), "cli ann company no limit"),
        ] {
            let token = json!({ "kind": kind, "uses_left": 3, "owner": "ann" });
            let cells: Vec<_> = TOKEN[1..5].iter().map(|column| (column.cell)(&token)).collect();
            assert_eq!(cells.join(" "), row);
        }
    }
}
