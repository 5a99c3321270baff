//! Resolves deprecated names in requests and reports them in response headers.

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use ops::{
    Route,
    aliases::{Alias, NameKind},
};
use serde_json::{Map, Value};

use crate::problem::Problem;

/// The response header that names the replacement. It appears once for each deprecated name in the request.
pub const DEPRECATION_NOTICE: &str = "hearth-deprecation-notice";

/// The value of the `Deprecation` header (RFC 9745): the Unix time at which the 0.1.0 names were deprecated.
const DEPRECATED_AT: &str = "@1798675200";

/// Replaces deprecated names in the request field given by `route.aliased_field`, and returns the aliases that were
/// used.
///
/// The field holds either a single name, such as a property name, or an object whose keys are names.
pub(crate) fn resolve(route: Route, fields: &mut [(String, Value)]) -> Result<Vec<&'static Alias>, Problem> {
    let Some((kind, path)) = route.aliased_field else {
        return Ok(Vec::new());
    };
    // `path` is a field name, optionally followed by a JSON pointer into that field's value.
    let (field, pointer) = path.split_at(path.find('/').unwrap_or(path.len()));
    let found = fields.iter_mut().find(|(name, _)| name.as_str() == field);

    match found.and_then(|(_, value)| value.pointer_mut(pointer)) {
        Some(Value::String(name)) => {
            let Some(alias) = kind.find(name) else {
                return Ok(Vec::new());
            };
            alias.new.clone_into(name);
            Ok(vec![alias])
        }
        Some(Value::Object(map)) => rename_keys(kind, map),
        _ => Ok(Vec::new()),
    }
}

fn rename_keys(kind: NameKind, map: &mut Map<String, Value>) -> Result<Vec<&'static Alias>, Problem> {
    let mut used = Vec::new();
    for alias in kind.aliases() {
        let Some(value) = map.remove(alias.old) else {
            continue;
        };
        if map.insert(alias.new.to_owned(), value).is_some() {
            let detail = format!(
                "`{}` is a deprecated name for `{}`; set only one of them.",
                alias.old, alias.new
            );
            return Err(Problem::new(StatusCode::BAD_REQUEST, &detail));
        }
        used.push(alias);
    }
    Ok(used)
}

pub(crate) fn add_deprecation_headers(headers: &mut HeaderMap, used: &[&Alias]) {
    for alias in used {
        let notice = HeaderValue::try_from(alias.to_string()).expect("aliases are printable ASCII");
        headers.append(DEPRECATION_NOTICE, notice);
        headers.insert("deprecation", HeaderValue::from_static(DEPRECATED_AT));
    }
}
