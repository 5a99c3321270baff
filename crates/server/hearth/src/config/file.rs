//! The configuration file.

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

/// File to read if `--config` is not given and this file exists.
pub const DEFAULT_FILE: &str = "hearth.toml";

/// File that an installed program reads instead, if it exists. A build in the source code never does, so that it cannot
/// work on the data of the machine's real server by accident.
pub const SYSTEM_FILE: &str = "/etc/hearth/hearth.toml";
/// Directories of an installed program.
const PROGRAM_DIRECTORIES: [&str; 2] = ["/usr/bin", "/usr/local/bin"];

/// Size limit, far above any configuration: a larger file is not one.
const BYTES_MAX: u64 = 1024 * 1024;

/// Path of the file to read. A file from `--config` must exist; otherwise reading it reports an error.
pub(super) fn find(requested: Option<&Path>) -> Option<PathBuf> {
    // Also a file in a directory that this user may not read: the error then says so.
    let system = || Some(Path::new(SYSTEM_FILE)).filter(|path| is_installed() && path.try_exists().unwrap_or(true));
    let local = || Some(Path::new(DEFAULT_FILE)).filter(|path| path.exists());
    requested.or_else(system).or_else(local).map(Path::to_path_buf)
}

fn is_installed() -> bool {
    let program = env::current_exe().unwrap_or_default();
    let mut directories = PROGRAM_DIRECTORIES.iter().map(Path::new);
    directories.any(|directory| program.parent() == Some(directory))
}

pub(super) fn read(path: &Path) -> (Vec<RawSetting>, Vec<Problem>) {
    match text_of(path) {
        Ok(text) => parse(path, &text),
        Err(why) => {
            let problem = Problem {
                origin: Origin::WholeFile(path.to_owned()),
                kind: ProblemKind::Unreadable(why),
            };
            (Vec::new(), vec![problem])
        }
    }
}

/// Returns whether this text is valid TOML, whatever its keys.
pub fn is_toml(text: &str) -> bool {
    DeTable::parse_recoverable(text).1.is_empty()
}

fn text_of(path: &Path) -> Result<String, String> {
    let unreadable = |error: io::Error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            format!("the file cannot be read: {error}; use sudo, or name another file with --config")
        }
        _ => format!("the file cannot be read: {error}"),
    };
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if metadata.len() > BYTES_MAX {
        return Err(format!(
            "the file has {} bytes, a configuration at most {BYTES_MAX}",
            metadata.len()
        ));
    }
    std::fs::read_to_string(path).map_err(unreadable)
}

fn parse(path: &Path, text: &str) -> (Vec<RawSetting>, Vec<Problem>) {
    let at = |span: Range<usize>| Origin::File {
        path: path.to_owned(),
        line: line_of(text, span.start),
    };
    let (table, errors) = DeTable::parse_recoverable(text);
    let problem = |error: &toml::de::Error| Problem {
        origin: at(error.span().unwrap_or_default()),
        kind: ProblemKind::Unreadable(format!("this is not TOML: {}", error.message())),
    };
    // Settings of a file with syntax errors may be wrong, so only the errors are reported.
    if !errors.is_empty() {
        return (Vec::new(), errors.iter().map(problem).collect());
    }
    let mut settings = Vec::new();
    flatten("", table.get_ref(), &mut |name, value| {
        settings.push(RawSetting {
            name,
            value: raw_value(value, text),
            origin: at(value.span()),
        });
    });
    (settings, Vec::new())
}

/// Calls `leaf` for every value, with its full key: `[c2s] listen` and `c2s.listen` are the same.
fn flatten<'a>(prefix: &str, table: &'a DeTable<'_>, leaf: &mut impl FnMut(String, &'a Spanned<DeValue<'a>>)) {
    for (key, value) in table {
        let name = if prefix.is_empty() {
            key.get_ref().to_string()
        } else {
            format!("{prefix}.{}", key.get_ref())
        };
        match value.get_ref() {
            DeValue::Table(table) => flatten(&name, table, leaf),
            _ => leaf(name, value),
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

fn line_of(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}
