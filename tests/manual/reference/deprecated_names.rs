//! Generates the list of deprecated names from the alias table.

use std::fmt::Write as _;

use anyhow::Result;
use base::{
    aliases::{ALIASES, NameKind},
    logging::TARGET_ALIASES,
};

use super::check_page;

const INTRODUCTION: &str = "\
# Deprecated names

These names from Hearth 0.1.0 have been replaced. They still work, and using one produces a deprecation notice that gives the new name:

- Commands print the notice on standard error.
- For `hearth.toml` and environment variables, the node logs a warning at startup and on reload. `hearth check` reports it too.
- The REST API adds the response headers `Deprecation` and `Hearth-Deprecation-Notice`. The Openfire-compatible API logs a warning instead.

Environment variables and configuration flags are renamed along with their key or property. Setting both the old and the new name in
the same file, environment or request is an error.

Databases and backups need no changes. Output uses the new names, so update any script that searches it for an old property, key or
backend setting. The exception is JSON from `hearth source` and `/api/v1/sources`, which keeps the old backend setting names.
Other JSON field names, metric names and audit log actions are unchanged.
";

#[test]
fn snapshot() -> Result<()> {
    let mut page = INTRODUCTION.to_owned();
    for section in ALIASES.chunk_by(|left, right| left.kind == right.kind) {
        let title = match section[0].kind {
            NameKind::Command => "Commands",
            NameKind::Flag => "Flags",
            NameKind::ConfigKey => "Configuration keys",
            NameKind::Property => "Properties",
            NameKind::BackendSetting => "Authentication backend settings",
            NameKind::RestPath => "REST paths",
        };
        writeln!(page, "\n## {title}\n\n| Old name | New name |\n|---|---|")?;
        for alias in section {
            writeln!(page, "| `{}` | `{}` |", alias.old, alias.new)?;
        }
    }

    page.push_str("\n## Log targets\n\nThese prefixes apply to `log.level` and `hearth log --module`. ");
    page.push_str("Only `log.level` produces a notice.\n\n| Old prefix | New prefix |\n|---|---|\n");
    for (former, current) in TARGET_ALIASES {
        writeln!(page, "| `{former}` | `{current}` |")?;
    }
    check_page("deprecated-names.md", &page);
    Ok(())
}
