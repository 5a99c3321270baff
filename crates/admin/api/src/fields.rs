//! The fields of a request, from the schema of its type.

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};

use crate::endpoint::Schemas;

/// The comment and the fields of a request.
#[derive(Default)]
pub(crate) struct RequestSchema {
    pub(crate) comment: String,
    pub(crate) fields: Vec<Field>,
}

/// A field of a request.
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) is_required: bool,
    /// Its JSON schema, with its comment.
    pub(crate) schema: Value,
}

impl RequestSchema {
    /// Reads the schema of a struct. `schemas` has those of its flattened parts.
    pub(crate) fn of(schema: &RefOr<Schema>, schemas: &Schemas) -> Self {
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
            // The flattened parts come first in the schema, but last in the structs.
            RefOr::T(Schema::AllOf(all)) => all.items.iter().rev().for_each(|part| self.add_fields(part, schemas)),
            RefOr::Ref(reference) => {
                let name = reference.ref_location.rsplit('/').next().unwrap_or_default();
                self.add_fields(&schemas[name], schemas);
            }
            RefOr::T(_) => unreachable!("a request is a struct"),
        }
    }
}

impl Field {
    /// The JSON type, such as `integer`. Of a field that may be null, the other one.
    pub(crate) fn kind(&self) -> Option<&str> {
        let kind = &self.schema["type"];
        kind.as_str().or_else(|| kind[0].as_str())
    }

    /// Converts the text in a path or a query to the field's type.
    pub(crate) fn parse(&self, text: &str) -> Result<Value, String> {
        let parsed = match (self.kind(), self.schema["format"].as_str()) {
            (Some("boolean"), _) => return text.parse::<bool>().map(Value::from).map_err(|error| error.to_string()),
            (Some("integer"), Some("int32")) => text.parse::<u32>().map(Value::from),
            (Some("integer"), _) => text.parse::<u64>().map(Value::from),
            _ => Ok(text.into()),
        };
        parsed.map_err(|error| format!("`{}` is not a valid number: {error}", self.name))
    }
}
