//! Generates the OpenAPI 3.1 document from the operations and their doc comments.

use ops::{
    Success,
    integrations::{Event, HookRequest, HookResponse},
};
use serde_json::{Map, Value, json};
use utoipa::PartialSchema as _;

use crate::{
    endpoint::{Content, Endpoint, Endpoints},
    fields::Field,
    problem::{self, Problem},
    request::WHOLE_BODY,
};

const ABOUT: &str = "Programmatic access to the features of the admin console. Every request requires a token created by an owner: \
     `Authorization: Bearer …`. Every change is recorded in the audit log as \"token NAME of ADMINISTRATOR\". \
     Lists are paginated: to fetch the next page, pass the value of `next` as `after`. Errors are returned as \
     problem details (RFC 9457).";

/// Builds the OpenAPI document for all endpoints.
#[must_use]
pub fn openapi_document() -> Value {
    let mut endpoints = Endpoints::new();
    endpoints.add_schema::<Event>();
    endpoints.add_schema::<HookRequest>();
    endpoints.add_schema::<HookResponse>();
    let mut schemas: Map<String, Value> = endpoints
        .schemas
        .into_iter()
        .map(|(name, schema)| (name, json!(schema)))
        .collect();
    schemas.insert("Problem".to_owned(), json!(Problem::schema()));

    let mut paths = json!({});
    for endpoint in &endpoints.all {
        let method = endpoint.route.method.name().to_lowercase();
        paths[endpoint.route.path][&method] = operation(&method, endpoint);
        schemas.extend(body_schema(endpoint));
    }

    // Drop unreferenced schemas, such as types that are only flattened into requests.
    let webhooks = outgoing_requests();
    let text = json!([paths, schemas, webhooks]).to_string();
    schemas.retain(|name, _| text.contains(&schema_ref(name)["$ref"].to_string()));

    json!({
        "openapi": "3.1.0",
        "info": { "title": "Hearth", "description": ABOUT, "version": env!("CARGO_PKG_VERSION") },
        "servers": [{ "url": "/api/v1" }],
        "paths": paths,
        "webhooks": webhooks,
        "components": { "schemas": schemas, "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } } },
        "security": [{ "token": [] }],
    })
}

/// Describes the requests that the server sends to webhooks and policy hooks.
fn outgoing_requests() -> Value {
    let header = |name: &str| json!({ "name": name, "in": "header", "required": true, "schema": { "type": "string" } });
    let content = |schema: Value| json!({ "application/json": { "schema": schema } });
    let post = |id: &str, summary: &str, body: Value, responses: Value| {
        json!({ "post": {
            "operationId": id,
            "summary": summary,
            "description": "Requests are signed according to the Standard Webhooks specification.",
            "security": [],
            "parameters": (["webhook-id", "webhook-timestamp", "webhook-signature"].map(header)),
            "requestBody": { "required": true, "content": content(body) },
            "responses": responses,
        } })
    };
    let events = json!({ "type": "array", "items": schema_ref("Event") });
    let batch = json!({ "type": "object", "required": ["events"], "properties": { "events": events } });
    let event_responses =
        json!({ "2XX": { "description": "The events were received. Any other status causes a retry." } });
    let hook_responses = json!({
        "200": { "description": "The decision.", "content": content(schema_ref("HookResponse")) },
        "204": { "description": "The action is allowed." },
    });
    json!({
        "events": post("webhook", "Events delivered to a webhook.", json!({ "oneOf": [batch, schema_ref("Event")] }), event_responses),
        "question": post("hook", "A decision request sent to a policy hook.", schema_ref("HookRequest"), hook_responses),
    })
}

fn operation(method: &str, endpoint: &Endpoint) -> Value {
    let route = endpoint.route;
    let comment = &endpoint.request.comment;
    let (summary, details) = comment.split_once("\n\n").unwrap_or((comment, ""));
    let mut operation = json!({
        "operationId": operation_id(method, route.path),
        "summary": summary,
        "responses": responses(endpoint),
    });

    let field = |name| endpoint.request.fields.iter().find(|field| field.name == name);
    let in_path = route
        .path_fields()
        .filter_map(field)
        .map(|field| parameter(field, "path"));
    let parameters: Vec<Value> = in_path
        .chain(endpoint.query_fields().map(|field| parameter(field, "query")))
        .chain(route.header.map(|(name, field)| {
            let description = format!("Overrides `{field}`.");
            json!({ "name": name, "in": "header", "description": description, "required": false, "schema": { "type": "string" } })
        }))
        .collect();
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }

    let local_notice = if route.is_local && !details.contains(LOCAL_ONLY_NOTICE) {
        format!("{LOCAL_ONLY_NOTICE}. ")
    } else {
        String::new()
    };
    if route.is_local || !details.is_empty() {
        operation["description"] = format!("{local_notice}{details}").trim().into();
    }
    if !endpoint.effects.is_empty() {
        operation["x-effects"] = json!(endpoint.effects);
    }
    if let Some(body) = route.body {
        let content = json!({ "application/json": { "schema": schema_ref(body.schema) } });
        operation["requestBody"] = json!({ "content": content, "required": !body.is_optional });
    }
    operation
}

/// Notice prepended to the description of a local-only operation, unless its doc comment already contains this text.
const LOCAL_ONLY_NOTICE: &str = "Available only from the local command line";

/// Derives an ID such as `get_accounts_jid` from the route. OpenAPI requires unique IDs, and operation names are not
/// unique.
fn operation_id(method: &str, path: &str) -> String {
    let words = path.split(|ch: char| !ch.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    format!("{method}_{}", words.join("_"))
}

fn parameter(field: &Field, location: &str) -> Value {
    let mut schema = field.schema.clone();
    // An optional parameter is omitted rather than null.
    if let Some(kind) = field.json_type() {
        schema["type"] = kind.into();
    }
    let mut description = take_description(&mut schema);
    // The schema of an enum field is wrapped in `oneOf` or `allOf`, together with `null` or the field's description.
    // Extract the enum's own schema.
    if let Some(mut parts) = ["allOf", "oneOf"]
        .iter()
        .find_map(|key| schema[key].as_array().cloned())
    {
        let comments: Vec<_> = parts.iter_mut().filter_map(take_description).collect();
        description = description.or(comments.into_iter().next_back());
        schema = parts.into_iter().find(|part| part["type"] != "null").unwrap_or(schema);
    }
    let is_required = field.is_required || location == "path";
    json!({ "name": field.name, "in": location, "description": description, "required": is_required, "schema": schema })
}

fn take_description(schema: &mut Value) -> Option<Value> {
    schema.as_object_mut()?.remove("description")
}

/// Returns the name and schema of a body assembled from individual request fields.
fn body_schema(endpoint: &Endpoint) -> Option<(String, Value)> {
    let name = endpoint.route.body?.schema;
    let fields = endpoint.body_fields();
    if fields.clone().any(|field| field.name == WHOLE_BODY) {
        return None;
    }
    let properties: Map<_, _> = fields
        .clone()
        .map(|field| (field.name.clone(), field.schema.clone()))
        .collect();
    let mut schema = json!({ "type": "object", "properties": properties, "additionalProperties": false });
    let required: Vec<&str> = fields
        .filter(|field| field.is_required)
        .map(|field| field.name.as_str())
        .collect();
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    Some((name.to_owned(), schema))
}

fn responses(endpoint: &Endpoint) -> Value {
    let response = |description: &str, media_type: &str, schema: Value| json!({ "description": description, "content": { media_type: { "schema": schema } } });
    let mut responses = json!({ "default": response("Describes the error and how to resolve it.", problem::MEDIA_TYPE, schema_ref("Problem")) });
    let statuses: &[&str] = match (&endpoint.content, endpoint.route.success) {
        (Content::None, _) => &["204"],
        (_, Success::Done) => &["200"],
        (_, Success::Created(_)) => &["201"],
        (_, Success::Accepted) => &["202"],
        (_, Success::AcceptedIf(_)) => &["200", "202"],
    };
    for status in statuses {
        responses[status] = match &endpoint.content {
            Content::None => json!({ "description": "" }),
            Content::Json(name) => response("", "application/json", schema_ref(name)),
            Content::File(media_type) => response("", media_type, json!({ "type": "string" })),
        };
    }
    responses
}

fn schema_ref(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn operations_have_unique_routes_and_documentation() {
        let api = openapi_document();
        let mut ids = HashSet::new();
        for endpoint in crate::all_endpoints() {
            let path = endpoint.route.path;
            let operation = &api["paths"][path][endpoint.route.method.name().to_lowercase()];
            assert!(path.starts_with('/'), "declared operation has no route: {operation}");
            assert!(ids.insert(operation["operationId"].clone()), "duplicate route {path}");
            assert!(
                operation["summary"].as_str().is_some_and(|text| text.ends_with('.')),
                "{path}"
            );
            let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
            assert!(
                parameters.iter().all(|parameter| parameter["description"].is_string()),
                "{path}"
            );
            let in_path = parameters.iter().filter(|parameter| parameter["in"] == "path");
            assert_eq!(
                in_path.count(),
                path.matches('{').count(),
                "{path} has a parameter with no matching request field"
            );
        }
    }

    #[test]
    fn bodies_with_same_name_share_schema() {
        let api = openapi_document();
        for (name, schema) in crate::all_endpoints().iter().filter_map(body_schema) {
            assert_eq!(api["components"]["schemas"][&name], schema, "{name}");
        }
    }

    #[test]
    fn schema_references_resolve() {
        let json = openapi_document();
        let text = json.to_string();
        for reference in text.split("\"#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap_or_default();
            assert!(
                json["components"]["schemas"].get(name).is_some(),
                "missing schema for {name}"
            );
        }
    }
}
