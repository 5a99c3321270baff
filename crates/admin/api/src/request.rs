//! Parses an operation's request from the path, query and body. Errors identify the offending field.

use std::collections::HashSet;
use std::fmt::{self, Display};

use axum::http::{HeaderMap, StatusCode, header::CONTENT_TYPE};
use ops::Operation;
use serde::{
    Deserializer,
    de::{DeserializeOwned, DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor, value::MapDeserializer},
};
use serde_json::{Map, Value};

use crate::{endpoint::Endpoint, fields::Field, problem::Problem};

/// Request fields as name-value pairs. May contain duplicates, which [`parse`] rejects.
pub(crate) type Values = Vec<(String, Value)>;

/// A request field with this name receives the entire body.
pub(crate) const WHOLE_BODY: &str = "body";

impl Endpoint {
    /// Returns the fields passed in the query string, which are those in neither the path nor the body.
    pub(crate) fn query_fields(&self) -> impl Iterator<Item = &Field> + Clone {
        let is_in_path = |field: &Field| self.route.path_fields().any(|name| name == field.name);
        let fields = self.request.fields.iter();
        fields.filter(move |field| !is_in_path(field) && !self.route.is_body_field(&field.name))
    }

    pub(crate) fn body_fields(&self) -> impl Iterator<Item = &Field> + Clone {
        self.request
            .fields
            .iter()
            .filter(|field| self.route.is_body_field(&field.name))
    }

    /// Parses the path parameters.
    pub(crate) fn read_path<'a>(
        &self,
        parameters: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Result<Values, Problem> {
        parameters
            .map(|(name, text)| read_parameter("path", self.request.fields.iter(), name, text))
            .collect()
    }

    /// Parses the query string. Endpoints without query fields ignore it.
    pub(crate) fn read_query(&self, query: &str) -> Result<Values, Problem> {
        if self.query_fields().next().is_none() {
            return Ok(Vec::new());
        }
        form_urlencoded::parse(query.as_bytes())
            .map(|(name, text)| read_parameter("query", self.query_fields(), &name, &text))
            .collect()
    }

    /// Parses the JSON body. Endpoints that take no body ignore it.
    pub(crate) fn read_body(&self, headers: &HeaderMap, bytes: &[u8]) -> Result<Values, Problem> {
        if self.route.body.is_none_or(|body| body.is_optional && bytes.is_empty()) {
            return Ok(Vec::new());
        }
        if !is_json(headers) {
            let detail = "The body must be JSON, sent with Content-Type: application/json. No changes were made.";
            return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
        }

        let mut json = serde_json::Deserializer::from_slice(bytes);
        json.deserialize_map(NoDuplicates)
            .map_err(|error| parse_error("body", error))?;
        json.end().map_err(|error| {
            Problem::new(
                StatusCode::BAD_REQUEST,
                &format!("Unexpected data after the JSON body: {error}."),
            )
        })?;

        let members: Map<String, Value> = serde_json::from_slice(bytes).map_err(|error| parse_error("body", error))?;
        if self.body_fields().any(|field| field.name == WHOLE_BODY) {
            return Ok(vec![(WHOLE_BODY.to_owned(), members.into())]);
        }
        for name in members.keys() {
            find_field("body", self.body_fields(), name)?;
        }
        Ok(members.into_iter().collect())
    }
}

/// Deserializes an operation from its field values.
pub(crate) fn parse<O: Operation + DeserializeOwned>(values: Values) -> Result<O, Problem> {
    let fields = MapDeserializer::<_, serde_json::Error>::new(values.into_iter());
    serde_path_to_error::deserialize(fields).map_err(|error| invalid_value(O::ROUTE, &error))
}

fn invalid_value(route: ops::Route, error: &serde_path_to_error::Error<serde_json::Error>) -> Problem {
    let path = error.path().to_string();
    let problem = parse_error(if route.is_body_field(&path) { "body" } else { "query" }, error.inner());
    // An error at the root cannot be attributed to a field.
    match path.strip_prefix("body.").unwrap_or(&path) {
        "." | WHOLE_BODY => problem,
        field => problem.with_field(field),
    }
}

fn read_parameter<'a>(
    location: &str,
    fields: impl Iterator<Item = &'a Field> + Clone,
    name: &str,
    text: &str,
) -> Result<(String, Value), Problem> {
    let value = find_field(location, fields, name)?.parse(text);
    Ok((
        name.to_owned(),
        value.map_err(|error| parse_error(location, error).with_field(name))?,
    ))
}

fn find_field<'a>(
    location: &str,
    fields: impl Iterator<Item = &'a Field> + Clone,
    name: &str,
) -> Result<&'a Field, Problem> {
    fields.clone().find(|field| field.name == name).ok_or_else(|| {
        let valid_names: Vec<String> = fields.map(|field| format!("`{}`", field.name)).collect();
        parse_error(
            location,
            format!("unknown field `{name}`, expected one of {}", valid_names.join(", ")),
        )
        .with_field(name)
    })
}

fn parse_error(location: &str, reason: impl Display) -> Problem {
    Problem::new(
        StatusCode::BAD_REQUEST,
        &format!("Failed to parse the {location}: {reason}."),
    )
}

fn is_json(headers: &HeaderMap) -> bool {
    let text = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let essence = text.and_then(|text| text.split(';').next()).unwrap_or_default();
    essence.trim().eq_ignore_ascii_case("application/json")
}

/// Visitor that rejects duplicate object keys. Deserializing into [`Value`] would silently keep only the last
/// occurrence.
struct NoDuplicates;

impl<'de> DeserializeSeed<'de> for NoDuplicates {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for NoDuplicates {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let mut names = HashSet::new();
        while let Some(name) = object.next_key::<String>()? {
            if let Some(name) = names.replace(name) {
                return Err(A::Error::custom(format!("duplicate field `{name}`")));
            }
            object.next_value_seed(Self)?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(Self)?.is_some() {}
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}
