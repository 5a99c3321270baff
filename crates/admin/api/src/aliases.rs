//! Resolves deprecated names in requests and reports them in response headers.

use axum::{
    body::{Body, to_bytes},
    http::{HeaderMap, HeaderValue, StatusCode},
    response::Response,
};
use ops::{
    Operation as _, Route,
    aliases::{Alias, NameKind},
    auth_backends::{ListBackends, ShowBackend},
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

/// Rewrites the successful response to a deprecated path, whose clients expect the original backend setting names.
pub(crate) async fn with_original_names(route: Route, response: Response) -> Result<Response, Problem> {
    let (parts, body) = response.into_parts();
    let bytes = to_bytes(body, usize::MAX).await;
    let bytes = bytes.map_err(|_| Problem::server_error(StatusCode::INTERNAL_SERVER_ERROR))?;

    let current: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let mut original = current.clone();
    restore_setting_names(route, &mut original);
    let body = if original == current {
        Body::from(bytes)
    } else {
        Body::from(original.to_string())
    };
    Ok(Response::from_parts(parts, body))
}

/// Renames the backend settings in the result of `route` to their original names. Other results are left unchanged.
pub fn restore_setting_names(route: Route, result: &mut Value) {
    if route.path == ShowBackend::ROUTE.path {
        restore_backend_settings(result);
    } else if route.path == ListBackends::ROUTE.path
        && let Some(Value::Array(backends)) = result.get_mut("sources")
    {
        backends.iter_mut().for_each(restore_backend_settings);
    }
}

fn restore_backend_settings(backend: &mut Value) {
    if let Some(Value::Object(settings)) = backend.get_mut("settings") {
        *settings = std::mem::take(settings)
            .into_iter()
            .map(|(name, value)| (NameKind::BackendSetting.original(&name).to_owned(), value))
            .collect();
    }
}

pub(crate) fn add_deprecation_headers(headers: &mut HeaderMap, used: &[&Alias]) {
    for alias in used {
        let notice = HeaderValue::try_from(alias.to_string()).expect("aliases are printable ASCII");
        headers.append(DEPRECATION_NOTICE, notice);
        headers.insert("deprecation", HeaderValue::from_static(DEPRECATED_AT));
    }
}
