//! Reads a manifest by its [shape](crate::shape), and converts it to a draft of the API.

use crate::{
    Kind, Target,
    field::{self, Field, Object},
    path::quoted,
    shape::{self, Message, Property, Type, Word},
    yaml::Node,
};
use api::{json::Schema, v1};
use model::ObjectKind;
use serde_json::{Value, json};

/// Reads the fields that identify the resource. `tenant` is the default tenant.
pub(crate) fn target(root: &Field<'_>, tenant: &str) -> Option<Target> {
    let kind = kind(root)?;
    let (metadata, spec) = (root.peek("metadata"), root.peek("spec"));
    let own = metadata.peek("name").parse(name).unwrap_or_default();
    let field = metadata.peek("tenant");
    if kind.has_tenant() && !field.is_set() && tenant.is_empty() {
        field.must("is missing", "set metadata.tenant, or the tenant of the request");
    }
    let named = if kind.has_tenant() { field.parse(name) } else { None };
    let tenant = named.as_deref().unwrap_or(tenant);
    let unchecked = |key| spec.peek(key).node().and_then(|node| node.text());
    let resource = match kind {
        Kind::Tenant => format!("tenants/{own}"),
        Kind::Host => format!("tenants/{tenant}/hosts/{own}"),
        Kind::Cluster => format!("tenants/{tenant}/clusters/{own}"),
        Kind::Package => {
            let version = unchecked("version").unwrap_or_default();
            format!("tenants/{tenant}/packages/{own}/versions/{version}")
        }
        Kind::Deployment => format!("tenants/{tenant}/deployments/{own}"),
        Kind::RoleBinding => match unchecked("tenant") {
            Some(tenant) => format!("tenants/{tenant}/bindings/{own}"),
            None => format!("bindings/{own}"),
        },
        Kind::IdentityProvider => format!("providers/{own}"),
        Kind::Simple(kind) => format!("tenants/{tenant}/{}/{own}", kind.plural()),
    };
    Some(Target { kind, resource })
}

fn kind(root: &Field<'_>) -> Option<Kind> {
    let (version, field) = (root.peek("apiVersion"), root.peek("kind"));
    let (version_text, kind_text) = (version.text(), field.text());
    let kind = Kind::named(&kind_text);
    if kind == Some(Kind::Simple(ObjectKind::Secret)) {
        let remedy = "set its values with `muster secret set`, or encrypt the manifest for a Git source: docs/secrets.md#secrets-in-git";
        field.reject("a manifest cannot set a secret".to_owned(), remedy);
    } else if version_text.is_empty() {
        let remedy = "begin the manifest with `apiVersion: muster/v1` and its `kind`; \
                      `muster get deployment NAME -o yaml` prints an example";
        version.reject("apiVersion is missing".to_owned(), remedy);
    } else if version_text != "muster/v1" {
        let message = format!("apiVersion {} is unknown", quoted(&version_text));
        version.reject(message, "write apiVersion: muster/v1");
    } else if kind.is_none() {
        let message = match kind_text.as_str() {
            "" => "kind is missing".to_owned(),
            kind => format!("kind {} is unknown", quoted(kind)),
        };
        field.reject(
            message,
            format!("write {}", Kind::applicable().map(Kind::name).collect::<Vec<_>>().join(", ")),
        );
    } else {
        return kind;
    }
    None
}

pub(crate) fn name(text: &str) -> Result<String, String> {
    if model::Name::new(text).is_ok() {
        return Ok(text.to_owned());
    }
    // The parser of resource names suggests a valid name.
    let rejected =
        api::resource::parse("name", &format!("tenants/{}", text.replace('/', "_"))).err();
    Err(rejected.map(|rejected| rejected.remedy).unwrap_or_default())
}

/// Reads a complete manifest. `tenant` is the default tenant.
pub(crate) fn draft(root: &Field<'_>, schema: &Schema, tenant: &str) -> v1::Document {
    let Some(Target { kind, resource }) = target(root, tenant) else {
        return v1::Document::default();
    };
    // `status` is printed by `muster get -o yaml`, and ignored here.
    let fields = root.object(&["apiVersion", "kind", "metadata", "spec", "status"]);
    let metadata = fields.require("metadata").object(&shape::metadata().names());
    let name = metadata.require("name").node().and_then(Node::text).unwrap_or_default();
    // A label without a value is empty, as for kubectl.
    let [labels, annotations] =
        ["labels", "annotations"].map(|key| metadata.get(key).map(|value| value.text()));
    let revision: Option<u64> = metadata.get("revision").number();
    let shape = shape::spec(schema, kind);
    let field = if shape.has_required() { fields.require("spec") } else { fields.get("spec") };
    if kind == Kind::Deployment && field.peek("compose").is_set() {
        let remedy =
            "deploy the file with `muster deploy FILE`, or let a GitSource read this manifest";
        field.peek("compose").must("is read only by Git sources", remedy);
        return v1::Document::default();
    }
    let mut spec = read_message(&shape, &field);
    if kind == Kind::RoleBinding && !root.has_problems() {
        crate::role_limit::to_draft(&mut spec, &field);
    }
    if root.has_problems() {
        return v1::Document::default();
    }
    let mut draft = match kind {
        Kind::Simple(kind) => json!({ "spec": { kind.field(): spec } }),
        _ if kind.has_spec() => json!({ "spec": spec }),
        _ => spec,
    };
    if let Some(draft) = draft.as_object_mut() {
        // The version of a package and the tenant of a role binding are parts of the resource name.
        draft.retain(|key, _| key != "version" && key != "tenant");
    }
    draft["resource"] = resource.into();
    if kind != Kind::RoleBinding {
        (draft["labels"], draft["annotations"]) = (json!(labels), json!(annotations));
        draft["if_revision"] = revision.into();
    }
    if kind == Kind::Tenant && !field.peek("displayName").is_set() {
        draft["display_name"] = default_display_name(name).into();
    }
    let document = schema.read(&Value::from_iter([(kind.draft_key(), draft)]));
    document.map_err(|error| field.reject(error.message, error.remedy)).unwrap_or_default()
}

/// Reads a value into the JSON of the API.
pub(crate) fn read_value(of: &Type, field: &Field<'_>) -> Value {
    match of {
        Type::Scalar(scalar) => (scalar.read)(field),
        Type::Enum(words) => field.parse(|text| constant(words, text)).into(),
        Type::List(of) => field.list(|item| read_value(of, &item)).into(),
        Type::Map { values, allows_null } => {
            Value::from_iter(field.map(|entry| {
                read_value(values, &if *allows_null { entry } else { entry.required() })
            }))
        }
        Type::StringOr(_) if !field.is_object() => field.text().into(),
        Type::Message(message) | Type::StringOr(message) => read_message(message, field),
    }
}

fn read_message(message: &Message, field: &Field<'_>) -> Value {
    let fields = field.object(&message.names());
    let mut json = read_properties(message, &fields);
    // `required: false` is not a choice.
    let is_declined = |choice: &&Property| !choice.keeps_zero && json[&choice.key].is_null();
    let choices = message.choices().filter(|choice| !is_declined(choice));
    let choices: Vec<_> = choices.map(|choice| choice.name.as_str()).collect();
    if !choices.is_empty() {
        fields.require_one_of(&choices);
    }
    // Of the checks of a probe, the first counts.
    let mut is_chosen = false;
    for choice in message.properties.iter().filter(|property| property.is_choice) {
        if is_chosen {
            json[&choice.key] = Value::Null;
        }
        is_chosen |= !json[&choice.key].is_null();
    }
    // The values of an invalid manifest would only take memory.
    if field.has_problems() { json!({}) } else { json }
}

fn read_properties(message: &Message, fields: &Object<'_>) -> Value {
    let mut json = json!({});
    for property in &message.properties {
        let (value, keeps_zero) = match &property.value {
            Type::Message(inner) if property.is_flattened => {
                (read_properties(inner, fields), false)
            }
            _ => (read_property(property, fields), property.keeps_zero),
        };
        if !value.is_null() && (keeps_zero || !is_zero(&value)) {
            json[&property.key] = value;
        }
    }
    (message.form.after_read)(&mut json, message, fields);
    json
}

fn read_property(property: &Property, fields: &Object<'_>) -> Value {
    let field = fields.get(&property.name);
    let field = if property.is_mandatory() { field.required() } else { field };
    match (&property.value, &property.default) {
        (of, _) if field.is_set() => read_value(of, &field),
        (_, None) => Value::Null,
        (Type::Message(message), Some(_)) => read_message(message, &field),
        (of, Some(text)) => {
            let default = Node::from_json(&text.as_str().into());
            field::read(&default, |default| read_value(of, default)).unwrap_or_default()
        }
    }
}

/// Whether a value is the one that the API has for a field that is not set.
pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        _ => value == 0 || value == false || value == "",
    }
}

/// The API's name of a word. Case does not matter, and the API's spellings are accepted too.
fn constant(words: &[Word], text: &str) -> Result<String, String> {
    let is_meant = |word: &&Word| {
        word.constant == text
            || word.name.eq_ignore_ascii_case(text)
            || word.name.replace('-', "_").eq_ignore_ascii_case(text)
    };
    let names = || words.iter().map(|word| word.name.clone());
    let word = words.iter().find(is_meant).ok_or_else(|| format!("write {}", either(names())))?;
    Ok(word.constant.clone())
}

/// A list such as `a, b or c`.
pub(crate) fn either(words: impl Iterator<Item = String>) -> String {
    match words.collect::<Vec<_>>().as_slice() {
        [first @ .., last] if !first.is_empty() => format!("{} or {last}", first.join(", ")),
        words => words.concat(),
    }
}

/// The display name of a tenant that states none. A name may be longer than a display name.
pub fn default_display_name(name: &str) -> String {
    name.chars().take(model::limits::DISPLAY_NAME_MAX).collect()
}

/// Parses a role.
///
/// # Errors
/// The valid roles.
pub fn role(word: &str) -> Result<v1::Role, String> {
    match word {
        "viewer" => Ok(v1::Role::Viewer),
        "operator" => Ok(v1::Role::Operator),
        "admin" => Ok(v1::Role::Admin),
        "secrets" => Ok(v1::Role::Secrets),
        "exec" => Ok(v1::Role::Exec),
        "tunnel" => Ok(v1::Role::Tunnel),
        "support" => Ok(v1::Role::Support),
        "deployer" => Ok(v1::Role::Deployer),
        "release-manager" | "release_manager" => Ok(v1::Role::ReleaseManager),
        "validator" => Ok(v1::Role::Validator),
        "publisher" => Ok(v1::Role::Publisher),
        _ => Err(
            "write viewer, support, deployer, secrets, exec, tunnel, publisher, release-manager, operator or admin"
                .to_owned(),
        ),
    }
}

/// Parses the versions that a deployment follows. Returns whether those are the certified ones.
///
/// # Errors
/// The valid words.
pub fn follow(word: &str) -> Result<bool, String> {
    match word {
        "certified" => Ok(true),
        "none" => Ok(false),
        _ => Err("write certified or none".to_owned()),
    }
}

/// Parses a policy for lost contact.
///
/// # Errors
/// The valid policies.
pub fn on_disconnect(word: &str) -> Result<v1::OnDisconnect, String> {
    match word {
        "keep_running" => Ok(v1::OnDisconnect::KeepRunning),
        "stop" => Ok(v1::OnDisconnect::Stop),
        "replace" => Ok(v1::OnDisconnect::Replace),
        _ => Err("write keep_running, stop or replace".to_owned()),
    }
}
