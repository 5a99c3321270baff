//! Request field metadata, derived from the request type's schema.

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};

use crate::endpoint::Schemas;

/// A request type's doc comment and fields.
#[derive(Default)]
pub(crate) struct RequestSchema {
    pub(crate) comment: String,
    pub(crate) fields: Vec<Field>,
}

pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) is_required: bool,
    /// JSON schema, including the field's doc comment.
    pub(crate) schema: Value,
}

impl RequestSchema {
    /// Collects a struct's fields, resolving flattened structs through `schemas`.
    pub(crate) fn new(schema: &RefOr<Schema>, schemas: &Schemas) -> Self {
        let mut request = Self {
            comment: json!(schema)["description"].as_str().unwrap_or_default().to_owned(),
            fields: Vec::new(),
        };
        request.add_fields(schema, schemas);
        request
    }

    fn add_fields(&mut self, schema: &RefOr<Schema>, schemas: &Schemas) {
        match schema {
            RefOr::T(Schema::Object(object)) => {
                self.fields.extend(object.properties.iter().map(|(name, schema)| Field {
                    name: name.clone(),
                    is_required: object.required.contains(name),
                    schema: json!(schema),
                }));
            }
            // utoipa lists `#[serde(flatten)]` fields first, but request structs declare them last. Iterate in reverse
            // to restore the declaration order.
            RefOr::T(Schema::AllOf(all)) => all.items.iter().rev().for_each(|part| self.add_fields(part, schemas)),
            RefOr::Ref(reference) => {
                let name = reference.ref_location.rsplit('/').next().unwrap_or_default();
                self.add_fields(&schemas[name], schemas);
            }
            RefOr::T(_) => unreachable!("request types are always structs"),
        }
    }
}

impl Field {
    /// Returns the JSON type, such as `integer`. For a nullable field, this is the non-null type.
    pub(crate) fn json_type(&self) -> Option<&str> {
        let kind = &self.schema["type"];
        kind.as_str().or_else(|| kind[0].as_str())
    }

    /// Parses a path or query parameter according to the field's type.
    pub(crate) fn parse(&self, text: &str) -> Result<Value, String> {
        let parsed = match (self.json_type(), self.schema["format"].as_str()) {
            (Some("boolean"), _) => return text.parse::<bool>().map(Value::from).map_err(|error| error.to_string()),
            (Some("integer"), Some("int32")) => text.parse::<u32>().map(Value::from),
            (Some("integer"), _) => text.parse::<u64>().map(Value::from),
            _ => Ok(text.into()),
        };
        parsed.map_err(|error| format!("`{}` is not a valid number: {error}", self.name))
    }
}
