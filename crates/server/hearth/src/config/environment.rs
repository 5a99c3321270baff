//! `HEARTH_…` variables: `HEARTH_DATABASE__URL` is `database.url`. For a secret, `HEARTH_DATABASE__URL_FILE` can name a
//! file with the value instead: containers get their secrets as files.

use std::ffi::OsString;

use super::{
    Origin, Problem, ProblemKind,
    keys::KEYS,
    layers::{RawSetting, RawValue},
};

/// Variable with the path of the configuration file, like `--config`.
pub const CONFIG_VARIABLE: &str = "HEARTH_CONFIG";

const PREFIX: &str = "HEARTH_";

/// Most unknown variables named in the warning.
const NAMES_MAX: usize = 20;

/// Reads all variables with the prefix, also those that are no settings, and the files with secrets that they name.
pub(super) fn read(variables: &[(OsString, OsString)]) -> (Vec<RawSetting>, Vec<Problem>) {
    let given = with_prefix(variables);
    let (mut settings, mut problems) = (Vec::new(), Vec::new());
    for setting in &given {
        match read_secret_file(setting, &given) {
            Ok(secret) => settings.push(secret.unwrap_or_else(|| setting.clone())),
            Err(why) => problems.push(Problem {
                origin: setting.origin.clone(),
                kind: ProblemKind::Unreadable(why),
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

/// The secret in the file that this variable names; `None` if it is another kind of variable.
fn read_secret_file(variable: &RawSetting, all: &[RawSetting]) -> Result<Option<RawSetting>, String> {
    let (Some(name), RawValue::Text(path)) = (secret_of(&variable.name), &variable.value) else {
        return Ok(None);
    };
    if let Some(other) = all.iter().find(|other| other.name == name) {
        return Err(format!("{} is set, too: give only one of them", other.origin));
    }
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path} cannot be read: {error}"))?;
    Ok(Some(RawSetting {
        name: name.to_owned(),
        value: RawValue::Text(text.trim_end_matches(['\r', '\n']).to_owned()),
        origin: variable.origin.clone(),
    }))
}

/// Name of the secret setting or property, for its name with `_file`. `secret_key_file` is a key of its own.
fn secret_of(name: &str) -> Option<&str> {
    let key = |name: &str| KEYS.iter().find(|key| key.setting.name == name);
    let secret = name.strip_suffix("_file").filter(|_| key(name).is_none())?;
    let is_secret = match secret.strip_prefix("properties.") {
        Some(property) => base::settings::is_secret_name(property),
        None => key(secret)?.is_secret(),
    };
    is_secret.then_some(secret)
}

/// The variable of a setting.
pub(super) fn variable_of(name: &str) -> String {
    format!("{PREFIX}{}", name.replace('.', "__").to_ascii_uppercase())
}

/// Warns about unknown variables. They are not errors, because others set variables with this prefix, too.
pub(super) fn warning(unknown: &[Problem]) -> Option<String> {
    let mut names: Vec<String> = unknown.iter().take(NAMES_MAX).map(with_suggestion).collect();
    if unknown.len() > NAMES_MAX {
        names.push(format!("and {} more", unknown.len() - NAMES_MAX));
    }
    (!names.is_empty()).then(|| {
        format!(
            "these environment variables are no settings and are ignored: {} (Kubernetes sets some for a service named \
             hearth)",
            names.join(", ")
        )
    })
}

fn with_suggestion(problem: &Problem) -> String {
    let variable = problem.origin.to_string();
    let (start, nearest) = match &problem.kind {
        ProblemKind::UnknownKey { nearest, .. } => ("", nearest),
        ProblemKind::UnknownProperty { nearest, .. } => ("properties.", nearest),
        _ => return variable,
    };
    match nearest {
        Some(nearest) => format!(
            "{variable} (did you mean {}?)",
            variable_of(&format!("{start}{nearest}"))
        ),
        None => variable,
    }
}
