//! Locates and parses the TOML configuration file.

use std::{
    env, io,
    ops::Range,
    path::{Path, PathBuf},
};

use base::settings::Value;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    Origin, Problem, ProblemKind,
    layers::{RawSetting, RawValue},
};

/// Default configuration file, looked up in the working directory when `--config` is not given.
pub const DEFAULT_FILE: &str = "hearth.toml";

/// System-wide file that takes precedence over the default file for installed binaries. Development builds ignore it,
/// so they cannot accidentally touch production data on the same machine.
pub const SYSTEM_FILE: &str = "/etc/hearth/hearth.toml";
/// A binary in one of these directories counts as installed.
const INSTALL_DIRECTORIES: [&str; 2] = ["/usr/bin", "/usr/local/bin"];

/// Maximum file size, far above that of any real configuration.
const MAX_BYTES: u64 = 1024 * 1024;

/// Returns the path of the file to read. A `requested` path is returned even if it is missing, so that reading it
/// reports the error.
pub(super) fn find(requested: Option<&Path>) -> Option<PathBuf> {
    // Assume that the file exists if its directory is unreadable, so that the user sees the permission error.
    let system = || Some(Path::new(SYSTEM_FILE)).filter(|path| is_installed() && path.try_exists().unwrap_or(true));
    let local = || Some(Path::new(DEFAULT_FILE)).filter(|path| path.exists());
    requested.or_else(system).or_else(local).map(Path::to_path_buf)
}

fn is_installed() -> bool {
    let executable = env::current_exe().unwrap_or_default();
    let mut directories = INSTALL_DIRECTORIES.iter().map(Path::new);
    directories.any(|directory| executable.parent() == Some(directory))
}

pub(super) fn read(path: &Path) -> (Vec<RawSetting>, Vec<Problem>) {
    match read_text(path) {
        Ok(text) => parse(path, &text),
        Err(reason) => {
            let problem = Problem {
                origin: Origin::WholeFile(path.to_owned()),
                kind: ProblemKind::Unreadable(reason),
            };
            (Vec::new(), vec![problem])
        }
    }
}

/// Returns whether `text` is syntactically valid TOML. Keys are not checked.
pub fn is_toml(text: &str) -> bool {
    DeTable::parse_recoverable(text).1.is_empty()
}

fn read_text(path: &Path) -> Result<String, String> {
    let unreadable = |error: io::Error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            format!("failed to read the file: {error}; use sudo, or select another file with --config")
        }
        _ => format!("failed to read the file: {error}"),
    };
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if metadata.len() > MAX_BYTES {
        return Err(format!(
            "the file is too large: {} bytes, but the limit is {MAX_BYTES}",
            metadata.len()
        ));
    }
    std::fs::read_to_string(path).map_err(unreadable)
}

fn parse(path: &Path, text: &str) -> (Vec<RawSetting>, Vec<Problem>) {
    let origin_at = |span: Range<usize>| Origin::File {
        path: path.to_owned(),
        line: line_number(text, span.start),
    };
    let (table, errors) = DeTable::parse_recoverable(text);
    let problem = |error: &toml::de::Error| Problem {
        origin: origin_at(error.span().unwrap_or_default()),
        kind: ProblemKind::Unreadable(format!("invalid TOML: {}", error.message())),
    };
    // Values recovered from a file with syntax errors are unreliable, so report only the errors.
    if !errors.is_empty() {
        return (Vec::new(), errors.iter().map(problem).collect());
    }
    let mut settings = Vec::new();
    flatten("", table.get_ref(), &mut |name, value| {
        settings.push(RawSetting {
            name,
            value: raw_value(value, text),
            origin: origin_at(value.span()),
        });
    });
    (settings, Vec::new())
}

/// Calls `visit` with every value and its dotted key, so `[c2s] listen` and `c2s.listen` are equivalent.
fn flatten<'a>(prefix: &str, table: &'a DeTable<'_>, visit: &mut impl FnMut(String, &'a Spanned<DeValue<'a>>)) {
    for (key, value) in table {
        let name = if prefix.is_empty() {
            key.get_ref().to_string()
        } else {
            format!("{prefix}.{}", key.get_ref())
        };
        match value.get_ref() {
            DeValue::Table(table) => flatten(&name, table, visit),
            _ => visit(name, value),
        }
    }
}

fn raw_value(value: &Spanned<DeValue<'_>>, text: &str) -> RawValue {
    match typed_value(value.get_ref()) {
        Some(value) => RawValue::Typed(value),
        None => RawValue::Unsupported(text.get(value.span()).unwrap_or_default().to_owned()),
    }
}

fn typed_value(value: &DeValue<'_>) -> Option<Value> {
    match value {
        DeValue::Boolean(value) => Some(Value::Bool(*value)),
        DeValue::Integer(value) => i64::from_str_radix(value.as_str(), value.radix()).ok().map(Value::Int),
        DeValue::String(value) => Some(Value::Text(value.to_string())),
        DeValue::Array(values) => {
            let text = |value: &Spanned<DeValue<'_>>| value.get_ref().as_str().map(str::to_owned);
            values.iter().map(text).collect::<Option<_>>().map(Value::List)
        }
        DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Table(_) => None,
    }
}

fn line_number(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}
