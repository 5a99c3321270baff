//! Configuration from `HEARTH_…` environment variables. For example, `HEARTH_DATABASE__URL` sets `database.url`.
//!
//! Containers receive secrets as files, so a secret can also be read from the path in a `_FILE` variable, such as
//! `HEARTH_DATABASE__URL_FILE`.

use std::ffi::OsString;

use super::{
    Origin, Problem, ProblemKind,
    keys::KEYS,
    layers::{RawSetting, RawValue},
};

/// Environment variable equivalent to `--config`.
pub const CONFIG_VARIABLE: &str = "HEARTH_CONFIG";

const PREFIX: &str = "HEARTH_";

/// Maximum number of unknown variables listed in the warning.
const MAX_NAMES: usize = 20;

/// Reads every `HEARTH_` variable, including unknown ones, and loads the secrets that `_FILE` variables point to.
pub(super) fn read(variables: &[(OsString, OsString)]) -> (Vec<RawSetting>, Vec<Problem>) {
    let prefixed = with_prefix(variables);
    let mut settings = Vec::new();
    let mut problems = Vec::new();
    for setting in &prefixed {
        match read_secret_file(setting, &prefixed) {
            Ok(secret) => settings.push(secret.unwrap_or_else(|| setting.clone())),
            Err(reason) => problems.push(Problem {
                origin: setting.origin.clone(),
                kind: ProblemKind::Unreadable(reason),
            }),
        }
    }
    (settings, problems)
}

fn with_prefix(variables: &[(OsString, OsString)]) -> Vec<RawSetting> {
    let is_setting = |variable: &&str| variable.starts_with(PREFIX) && *variable != CONFIG_VARIABLE;
    let named = variables
        .iter()
        .filter_map(|(variable, value)| Some((variable.to_str().filter(is_setting)?, value)));
    named
        .map(|(variable, value)| RawSetting {
            name: variable[PREFIX.len()..].replace("__", ".").to_ascii_lowercase(),
            value: value.to_str().map_or_else(
                || RawValue::Unsupported(format!("{value:?}")),
                |text| RawValue::Text(text.to_owned()),
            ),
            origin: Origin::Environment(variable.to_owned()),
        })
        .collect()
}

/// Loads the secret that a `_FILE` variable points to. Returns `None` for any other variable.
fn read_secret_file(variable: &RawSetting, all: &[RawSetting]) -> Result<Option<RawSetting>, String> {
    let (Some(name), RawValue::Text(path)) = (secret_name(&variable.name), &variable.value) else {
        return Ok(None);
    };
    if let Some(other) = all.iter().find(|other| other.name == name) {
        return Err(format!("{} is also set: use only one of the two", other.origin));
    }
    let text = std::fs::read_to_string(path).map_err(|error| format!("failed to read {path}: {error}"))?;
    Ok(Some(RawSetting {
        name: name.to_owned(),
        value: RawValue::Text(text.trim_end_matches(['\r', '\n']).to_owned()),
        origin: variable.origin.clone(),
    }))
}

/// Maps `<name>_file` to `<name>` if that is a secret key or property. Real keys that end in `_file`, such as
/// `secret_key_file`, are not mapped.
fn secret_name(name: &str) -> Option<&str> {
    let key = |name: &str| KEYS.iter().find(|key| key.field.name == name);
    if key(name).is_some() {
        return None;
    }
    let secret = name.strip_suffix("_file")?;
    let is_secret = match secret.strip_prefix("properties.") {
        Some(property) => base::settings::is_secret_name(property),
        None => key(secret)?.is_secret(),
    };
    is_secret.then_some(secret)
}

/// Returns the environment variable name for a configuration key.
pub(super) fn variable_name(name: &str) -> String {
    format!("{PREFIX}{}", name.replace('.', "__").to_ascii_uppercase())
}

/// Builds the warning about unknown variables. They are not errors, because other software also sets variables with
/// this prefix.
pub(super) fn warning(unknown: &[Problem]) -> Option<String> {
    let mut names: Vec<String> = unknown.iter().take(MAX_NAMES).map(with_suggestion).collect();
    if unknown.len() > MAX_NAMES {
        names.push(format!("and {} more", unknown.len() - MAX_NAMES));
    }
    (!names.is_empty()).then(|| {
        format!(
            "ignoring unknown environment variables: {} (Kubernetes sets such variables for a service named hearth)",
            names.join(", ")
        )
    })
}

fn with_suggestion(problem: &Problem) -> String {
    let variable = problem.origin.to_string();
    let (prefix, nearest) = match &problem.kind {
        ProblemKind::UnknownKey { nearest, .. } => ("", nearest),
        ProblemKind::UnknownProperty { nearest, .. } => ("properties.", nearest),
        _ => return variable,
    };
    match nearest {
        Some(nearest) => format!(
            "{variable} (did you mean {}?)",
            variable_name(&format!("{prefix}{nearest}"))
        ),
        None => variable,
    }
}
