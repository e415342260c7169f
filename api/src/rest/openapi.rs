//! The OpenAPI document of the REST API, derived from the descriptors.

use super::{DATA, READING, RestCall, is_for_operators};
use crate::json::{Schema, TIMESTAMP, VALUE, comment};
use http::Method;
use model::ObjectKind;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value, json};

const ERRORS: [(&str, &str); 9] = [
    ("400", "The request is invalid."),
    ("401", "The token is missing, expired or revoked."),
    ("403", "The caller lacks a role."),
    ("404", "The resource does not exist, or the caller has no role in its tenant."),
    ("409", "The state does not allow the change."),
    ("413", "The body is too large."),
    ("429", "A limit is reached; a retry may succeed."),
    ("503", "The call had no effect; a retry may succeed."),
    ("504", "The outcome is unknown; repeat the call with the same request_id."),
];

/// The names of resources and collections, except those of simple kinds.
const RESOURCES: [&str; 27] = [
    "tenants",
    "tenants/{tenant}",
    "bindings",
    "bindings/{name}",
    "providers",
    "providers/{name}",
    "tokens",
    "tokens/{id}",
    "nodes",
    "tenants/{tenant}/alerts",
    "tenants/{tenant}/volumes",
    "tenants/{tenant}/bindings",
    "tenants/{tenant}/bindings/{name}",
    "tenants/{tenant}/hosts",
    "tenants/{tenant}/hosts/{name}",
    "tenants/{tenant}/clusters",
    "tenants/{tenant}/clusters/{name}",
    "tenants/{tenant}/images",
    "tenants/{tenant}/images/{digest}",
    "tenants/{tenant}/packages",
    "tenants/{tenant}/packages/{name}/versions/{version}",
    "tenants/{tenant}/deployments",
    "tenants/{tenant}/deployments/{name}",
    "tenants/{tenant}/jobs",
    "tenants/{tenant}/jobs/{deployment}/{cluster}/{application}/{slot}",
    "tenants/{tenant}/products/{name}/versions/{version}",
    "tenants/{tenant}/products/{name}/versions/{version}/runs/{number}",
];

/// A path that matches a template.
fn example_of(template: &str) -> String {
    let parts = template.split('/').map(|part| if part.starts_with('{') { "1" } else { part });
    parts.collect::<Vec<_>>().join("/")
}

fn file() -> Value {
    json!({ "schema": { "type": "string", "format": "binary" } })
}

/// All calls that operators may make, in OpenAPI 3.1.
pub fn openapi(schema: &Schema) -> Value {
    let mut document = Document { schema, schemas: Map::new() };
    let methods = schema.pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let mut paths: Map<_, _> =
        methods.filter(is_for_operators).map(|method| document.path(&method)).collect();
    paths.extend(RESOURCES.map(|template| document.resource(template)));
    for kind in ObjectKind::ALL {
        let collection = format!("tenants/{{tenant}}/{}", kind.plural());
        let one = format!("{collection}/{{name}}");
        paths.extend([document.resource(&collection), document.resource(&one)]);
    }
    let text = json!({ "type": "string" });
    let error = json!({
        "type": "object", "required": ["code", "reason", "message"],
        "properties": {
            "code": text, "reason": text, "field": text, "message": text, "remedy": text,
            "metadata": { "type": "object", "additionalProperties": text },
            "errors": { "type": "array", "items": { "type": "object" } }, "errors_total": { "type": "integer" },
        },
    });
    document.schemas.insert(
        "Error".into(),
        json!({ "type": "object", "required": ["error"], "properties": { "error": error } }),
    );
    let content =
        json!({ "application/json": { "schema": { "$ref": "#/components/schemas/Error" } } });
    let responses: Map<_, _> = ERRORS
        .iter()
        .map(|(status, text)| {
            (format!("Error{status}"), json!({ "description": text, "content": content }))
        })
        .collect();
    json!({
        "openapi": "3.1.0",
        "info": { "title": "muster", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": document.schemas, "responses": responses,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

struct Document<'a> {
    schema: &'a Schema,
    /// The messages so far, by name.
    schemas: Map<String, Value>,
}

impl Document<'_> {
    fn path(&mut self, method: &MethodDescriptor) -> (String, Value) {
        let (service, name) = (method.parent_service().name().to_owned(), method.name());
        let mut post = self.operation(method, &service, &format!("{service}_{name}"));
        let mut bodies = json!({ "application/json": { "schema": self.message(&method.input()) } });
        if method.input().get_field_by_name(DATA).is_some() {
            // The body may be a file, and then the query has the other fields.
            bodies["application/octet-stream"] = file();
            if name == "ApplyManifests" {
                bodies["application/yaml"] = file();
            }
            let mut parameters = self.parameters(&method.input(), "");
            parameters.retain(|parameter| parameter["name"] != DATA);
            post["parameters"] = parameters.into();
        }
        post["requestBody"] = json!({ "content": bodies });
        let mut item = json!({ "post": post });
        if READING.iter().any(|prefix| name.starts_with(prefix)) {
            item["get"] = self.operation(method, &service, &format!("{service}_{name}_ByQuery"));
            item["get"]["parameters"] = self.parameters(&method.input(), "").into();
        }
        (format!("/v1/{service}/{name}"), item)
    }

    /// The calls that the name of a resource or collection stands for.
    fn resource(&mut self, template: &str) -> (String, Value) {
        let (variables, words): (Vec<&str>, Vec<&str>) =
            template.split('/').partition(|part| part.starts_with('{'));
        let mut item = json!({});
        for verb in [Method::GET, Method::DELETE] {
            let Some(call) = RestCall::find(self.schema, &verb, &example_of(template)) else {
                continue;
            };
            // Versions of products, and their runs, cannot be deleted.
            if verb == Method::DELETE
                && (!template.ends_with('}') || template.contains("/products/{name}/"))
            {
                continue;
            }
            let in_path = variables.iter().map(|variable| {
                let name = variable.trim_matches(['{', '}']);
                json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } })
            });
            let mut in_query = self.parameters(&call.method.input(), "");
            in_query.retain(|parameter| !call.fields.keys().any(|set| parameter["name"] == *set));
            let id = format!("{}_{}", call.method.name(), words.join("_"));
            let mut operation = self.operation(&call.method, "Resources", &id);
            operation["parameters"] = in_path.chain(in_query).collect::<Vec<Value>>().into();
            item[verb.as_str().to_ascii_lowercase()] = operation;
        }
        (format!("/v1/{template}"), item)
    }

    fn operation(&mut self, method: &MethodDescriptor, tag: &str, id: &str) -> Value {
        let message = json!({ "schema": self.message(&method.output()) });
        // Generators that do not know lines of JSON drop an answer that has no other type.
        let content = if !method.is_server_streaming() {
            json!({ "application/json": message })
        } else if method.output().get_field_by_name(DATA).is_some() {
            json!({ "application/octet-stream": file(), "application/x-ndjson": message })
        } else {
            json!({ "application/x-ndjson": message, "text/plain": { "schema": { "type": "string" } } })
        };
        let mut responses = json!({ "200": { "description": comment(method.output().full_name()), "content": content } });
        for (status, _) in ERRORS {
            responses[status] = json!({ "$ref": format!("#/components/responses/Error{status}") });
        }
        json!({ "operationId": id, "tags": [tag], "description": comment(method.full_name()), "responses": responses })
    }

    fn parameters(&mut self, message: &MessageDescriptor, prefix: &str) -> Vec<Value> {
        let mut all = Vec::new();
        for field in message.fields().filter(|field| !field.is_map()) {
            let name = format!("{prefix}{}", field.name());
            match field.kind() {
                Kind::Message(inner) if prefix.is_empty() && !field.is_list() => {
                    all.extend(self.parameters(&inner, &format!("{name}.")))
                }
                Kind::Message(_) => {}
                _ => all.push(json!({ "name": name, "in": "query", "schema": self.field(&field) })),
            }
        }
        all
    }

    fn message(&mut self, message: &MessageDescriptor) -> Value {
        if message.full_name() == TIMESTAMP {
            return json!({ "type": "string", "format": "date-time" });
        }
        if let Some(field) = self.schema.inlined(message) {
            return self.field(&field);
        }
        let name = message.name();
        if !self.schemas.contains_key(name) {
            // A message may contain itself.
            self.schemas.insert(name.to_owned(), Value::Null);
            let properties: Map<_, _> = message
                .fields()
                .map(|field| (field.name().to_owned(), self.field(&field)))
                .collect();
            let kind = if message.full_name() == VALUE {
                json!(["string", "object"])
            } else {
                json!("object")
            };
            self.schemas[name] = json!({ "type": kind, "description": comment(message.full_name()), "properties": properties });
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let mut schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                json!({ "type": "object", "additionalProperties": self.value(&entry.map_entry_value_field().kind()) })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.value(&kind) }),
            kind => self.value(&kind),
        };
        schema["description"] = comment(field.full_name()).into();
        schema
    }

    fn value(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Message(message) => self.message(message),
            Kind::Enum(words) => {
                let known = words.values().filter(|value| value.number() != 0);
                json!({ "type": "string", "enum": known.map(|value| self.schema.word(words, value.name())).collect::<Vec<_>>() })
            }
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "pattern": "^([0-9a-fA-F]{2})*$" }),
            Kind::Double | Kind::Float => json!({ "type": "number" }),
            Kind::Uint32 | Kind::Fixed32 => {
                json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX })
            }
            Kind::Uint64 | Kind::Fixed64 => {
                json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX })
            }
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
                json!({ "type": "integer", "format": "int32" })
            }
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({ "type": "integer", "format": "int64" })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_is_a_call_and_every_reference_has_a_target() {
        let schema = Schema::load().unwrap();
        let document = openapi(&schema);
        let mut ids = std::collections::BTreeSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            assert_ne!(*item, json!({}), "{path}");
            let example = example_of(&path[4..]);
            for (verb, operation) in item.as_object().unwrap() {
                assert!(
                    RestCall::find(&schema, &verb.to_uppercase().parse().unwrap(), &example)
                        .is_some(),
                    "{verb} {path}"
                );
                assert_ne!(operation["description"], "", "{path}");
                assert!(ids.insert(operation["operationId"].to_string()), "{verb} {path}");
            }
        }
        for part in document.to_string().split("\"$ref\":\"#").skip(1) {
            let pointer = part.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some_and(Value::is_object), "{pointer}");
        }
        assert!(
            document["paths"]["/v1/Logs/Read"]["get"]["parameters"]
                .to_string()
                .contains("job.tenant")
        );
    }

    #[test]
    fn generators_find_streams_files_and_names_of_resources() {
        let document = openapi(&Schema::load().unwrap());
        let paths = &document["paths"];
        for (path, item) in paths.as_object().unwrap() {
            for operation in item.as_object().unwrap().values() {
                let content = &operation["responses"]["200"]["content"];
                let known = ["application/json", "application/octet-stream", "text/plain"];
                assert!(known.iter().any(|kind| content[*kind]["schema"].is_object()), "{path}");
            }
        }
        let names = |operation: &Value| -> Vec<String> {
            let parameters = operation["parameters"].as_array().unwrap().iter();
            parameters.map(|parameter| parameter["name"].as_str().unwrap().to_owned()).collect()
        };
        let apply = &paths["/v1/Apply/ApplyManifests"]["post"];
        assert_eq!(apply["requestBody"]["content"]["application/yaml"], file());
        assert!(names(apply).contains(&"tenant".to_owned()));
        let host = &paths["/v1/tenants/{tenant}/hosts/{name}"];
        assert_eq!(names(&host["get"])[..5], ["tenant", "name", "stale", "at_least", "at"]);
        assert_eq!(host["delete"]["operationId"], "Delete_tenants_hosts");
        let secrets = &paths["/v1/tenants/{tenant}/secrets"];
        assert!(secrets["delete"].is_null());
        assert!(names(&secrets["get"]).contains(&"selector".to_owned()));
    }

    #[test]
    fn a_query_sets_nested_fields_and_a_map_has_numbers_as_keys() {
        let schema = Schema::load().unwrap();
        let mut call = RestCall::find(&schema, &http::Method::GET, "Logs/Read").unwrap();
        call.set("job.tenant", "acme");
        call.set("job.partition", "3");
        assert_eq!(json!(call.fields), json!({ "job": { "tenant": "acme", "partition": "3" } }));
        let read = |key: &str| {
            schema.read::<crate::v1::ApplyManifestsRequest>(&json!({ "icons": { key: "00" } }))
        };
        assert!(read("7").unwrap().icons.contains_key(&7));
        assert_eq!(read("x").unwrap_err().field, "icons[\"x\"]");
    }
}
