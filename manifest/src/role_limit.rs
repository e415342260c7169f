//! The limit of a role binding. A manifest has it beside the roles, and a draft has both below `limited`.

use crate::field::Field;
use serde_json::{Value, json};

/// Moves the limit of a spec, if it has one, to its place in a draft.
pub(crate) fn to_draft(spec: &mut Value, field: &Field<'_>) {
    let mut is_limited = false;
    for key in ["selector", "deployments"] {
        let part = field.peek(key);
        is_limited |= part.is_written();
        // A template that leaves the value out must not bind the whole tenant.
        if part.is_written() && spec[key].is_null() {
            part.must("is empty", "fill it in, or remove the key");
        }
    }
    let Some(fields) = spec.as_object_mut().filter(|_| is_limited) else { return };
    let [role, more, selector, deployments] =
        ["role", "more_roles", "selector", "deployments"].map(|key| fields.remove(key));
    let more = more.as_ref().and_then(Value::as_array).into_iter().flatten();
    let mut limited = json!({ "roles": Vec::from_iter(role.iter().chain(more)) });
    if let Some(deployments) = deployments {
        limited["deployments"] = deployments;
    }
    if let Some(Value::Object(pairs)) = selector {
        let pairs = pairs
            .into_iter()
            .map(|(key, value)| (key, value.as_str().unwrap_or_default().to_owned()));
        match api::selector::target_text(pairs.collect()) {
            Ok(text) => limited["selector"] = text.into(),
            Err(rejection) => field.peek("selector").reject(rejection.message, rejection.remedy),
        }
    }
    fields.insert("limited".to_owned(), limited);
}

/// The reverse of [`to_draft`].
pub(crate) fn from_draft(draft: &mut Value) {
    let Some(limited) = draft.as_object_mut().and_then(|fields| fields.remove("limited")) else {
        return;
    };
    let Some([role, more @ ..]) = limited["roles"].as_array().map(Vec::as_slice) else { return };
    draft["role"] = role.clone();
    draft["more_roles"] = json!(more);
    draft["deployments"] = limited["deployments"].clone();
    let selector =
        limited["selector"].as_str().and_then(|text| api::selector::target_labels(text).ok());
    draft["selector"] = json!(selector);
}

#[cfg(test)]
mod tests {
    use crate::tests::parse;

    #[test]
    fn an_empty_or_malformed_limit_is_an_error() {
        for limit in [
            "selector: {}",
            "selector: null",
            "selector: ''",
            "selector: {franchise: null}",
            "selector: {$match: ''}",
            "selector: {'franchise!': meyer}",
            "selector: {franchise: '*'}",
            "deployments: []",
            "deployments: null",
            "deployments: [], selector: {franchise: meyer}",
        ] {
            let head = "apiVersion: muster/v1\nkind: RoleBinding\nmetadata: {name: ann}";
            let text = format!("{head}\nspec: {{role: viewer, tenant: acme, {limit}}}");
            let errors = parse(&text, "acme").expect_err(limit);
            let key = limit.split(':').next().unwrap();
            assert!(errors[0].field.starts_with(&format!("spec.{key}")), "{limit}: {errors:?}");
        }
    }
}
