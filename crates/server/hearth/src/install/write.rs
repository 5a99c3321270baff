//! Prepends the setup wizard's choices to the configuration file, preserving its existing contents.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use base::settings::Value;
use i18n::{Text, text};
use logins::WriteOutcome;

use crate::config::{is_toml, to_toml};

/// Inserts the database URL and domain at the top of the file, before any table header.
///
/// If the file is not writable or would become invalid TOML, returns the lines so that the administrator can add them
/// by hand.
pub(super) fn prepend_settings(path: PathBuf, database: &str, domain: Option<&str>) -> WriteOutcome {
    let lines = format_settings(database, domain);
    match prepend_lines(&path, &lines) {
        Ok(()) => WriteOutcome::Written(path),
        Err(reason) => WriteOutcome::Skipped { path, reason, lines },
    }
}

fn format_settings(database: &str, domain: Option<&str>) -> String {
    let mut lines = String::new();
    let pairs = [("domain", domain), ("database.url", Some(database))];
    for (key, value) in pairs.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        lines.push_str(&format!("{key} = {}\n", to_toml(&Value::Text(value.to_owned()))));
    }
    lines
}

fn prepend_lines(path: &Path, lines: &str) -> Result<(), Text> {
    let old_contents = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(text!("failed to read the file: {error}")),
    };
    let text = format!("# Added by the setup wizard.\n{lines}\n{old_contents}");
    if !is_toml(&text) {
        return Err(text!(
            "the file already has a [database] section: add the URL there as url = …"
        ));
    }
    replace(path, &text).map_err(|error| text!("failed to write the file: {error}"))
}

/// Replaces the file atomically. The new file has mode 0600 because it contains a password.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let mut file = tempfile_in(directory.unwrap_or(Path::new(".")))?;
    let saved = file.1.write_all(text.as_bytes()).and_then(|()| file.1.sync_all());
    let replaced = saved.and_then(|()| fs::rename(&file.0, path));
    if replaced.is_err() {
        let _ = fs::remove_file(&file.0);
    }
    replaced
}

fn tempfile_in(directory: &Path) -> io::Result<(PathBuf, fs::File)> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let path = directory.join(format!(".hearth.toml.{}", std::process::id()));
    let file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&path)?;
    Ok((path, file))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(before: Option<&str>, expected: Result<&str, &str>) {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let path = directory.path().join("hearth.toml");
        if let Some(text) = before {
            fs::write(&path, text).expect("failed to write the configuration");
        }
        let written = prepend_settings(path.clone(), "postgres://h:p\"w@db/hearth", Some("chat.example.org"));
        let after = fs::read_to_string(&path).unwrap_or_default();
        match (written, expected) {
            (WriteOutcome::Written(_), Ok(end)) => {
                assert!(
                    after.contains("domain = \"chat.example.org\"\ndatabase.url = \"postgres://h:p\\\"w@db/hearth\"\n")
                );
                assert!(after.ends_with(end) && is_toml(&after), "{after}");
            }
            (WriteOutcome::Skipped { reason, lines, .. }, Err(words)) => {
                assert!(
                    reason.to_string().contains(words) && lines.starts_with("domain = "),
                    "{reason}"
                );
                assert_eq!(after, before.unwrap_or_default(), "the file should be unchanged");
            }
            (written, expected) => panic!("got {written:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn preserves_existing_contents() {
        check(None, Ok("\n"));
        check(
            Some("data_dir = \"x\"\n[c2s]\nlisten = []\n"),
            Ok("data_dir = \"x\"\n[c2s]\nlisten = []\n"),
        );
        check(Some("[database]\nmax_connections = 5\n"), Err("[database]"));
        check(Some("domain = \"a\"\n"), Err(""));
    }
}
