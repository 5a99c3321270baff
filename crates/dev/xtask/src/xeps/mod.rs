//! `cargo xtask xeps`: generates the list of supported XEPs, both as a page in the manual and as the DOAP file
//! (XEP-0453) that feeds xmpp.org's server list.
//!
//! The list comes from scanning the source for `Xep(number, "version")`. Features declare theirs in `Feature::xeps`,
//! and everything else is declared in a crate's `XEPS` constant.

mod names;
mod render;

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use crate::command;
use crate::sources;
use names::{CLIENT_ONLY, NAMES, NOTES, Status};

const PAGE: &str = "web/manual/src/reference/xeps.md";
const DOAP: &str = "crates/server/hearth/hearth.doap";

/// One entry in the generated list.
#[derive(Debug, Clone, PartialEq, Eq)]
struct XepEntry {
    number: u16,
    name: &'static str,
    /// The implemented version, or `None` for client-only XEPs.
    version: Option<String>,
    /// The first Hearth release to support this XEP.
    since: String,
    status: Status,
    note: &'static str,
}

/// A generated file's current and expected contents.
struct GeneratedFile {
    path: &'static str,
    current: String,
    expected: String,
}

/// Regenerates both files. If the declarations have errors, prints them and returns `false` instead.
pub(crate) fn write() -> Result<bool> {
    let (files, errors) = generate()?;
    for error in &errors {
        eprintln!("{error}");
    }
    if !errors.is_empty() {
        return Ok(false);
    }
    for file in files.iter().filter(|file| file.current != file.expected) {
        std::fs::write(command::root().join(file.path), &file.expected)
            .with_context(|| format!("failed to write {}", file.path))?;
        println!("{} updated", file.path);
    }
    Ok(true)
}

/// Returns one message per invalid declaration or outdated file.
pub(crate) fn violations() -> Result<Vec<String>> {
    let (files, mut violations) = generate()?;
    let outdated = files.iter().filter(|file| file.current != file.expected);
    violations.extend(outdated.map(|file| format!("{}: out of date; run `cargo xtask xeps`", file.path)));
    Ok(violations)
}

/// Renders both files in memory, and returns them along with any errors in the declarations.
fn generate() -> Result<(Vec<GeneratedFile>, Vec<String>)> {
    // The files do not exist before the first run.
    let read = |path: &str| std::fs::read_to_string(command::root().join(path)).unwrap_or_default();
    let doap = read(DOAP);
    let mut declared = Vec::new();
    for (file, source) in sources::rust_files("crates/*/src/*.rs")? {
        declared.extend(declarations(&source).map(|(number, version)| (number, version.to_owned(), file.clone())));
    }
    let (entries, errors) = build_entries(&declared, &render::parse_releases(&doap));
    let files = vec![
        GeneratedFile {
            path: PAGE,
            expected: render::page(&entries),
            current: read(PAGE),
        },
        GeneratedFile {
            path: DOAP,
            expected: render::doap(&entries),
            current: doap,
        },
    ];
    Ok((files, errors))
}

/// Returns the number and version of each XEP declared in a source file.
fn declarations(source: &str) -> impl Iterator<Item = (u16, &str)> {
    const START: &str = "Xep(";
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let occurrences = code.flat_map(|line| line.match_indices(START).map(move |(at, _)| &line[at + START.len()..]));
    occurrences.filter_map(parse_declaration)
}

fn parse_declaration(arguments: &str) -> Option<(u16, &str)> {
    let (number, rest) = arguments.split_once(", \"")?;
    let (version, _) = rest.split_once("\")")?;
    Some((number.parse().ok()?, version))
}

/// Merges the declared and client-only XEPs into a sorted list, and returns it with any error messages.
///
/// `declared` holds `(number, version, source file)` tuples. `releases` maps each previously listed XEP to the first
/// Hearth release that supported it. All other XEPs are attributed to the current release.
fn build_entries(declared: &[(u16, String, String)], releases: &BTreeMap<u16, String>) -> (Vec<XepEntry>, Vec<String>) {
    let mut versions: BTreeMap<u16, Option<String>> = CLIENT_ONLY.iter().map(|number| (*number, None)).collect();
    let mut errors = Vec::new();
    for (number, version, file) in declared {
        let previous = versions.insert(*number, Some(version.clone())).flatten();
        if let Some(other) = previous.filter(|other| other != version) {
            errors.push(format!(
                "{file}: XEP-{number:04} is declared as version {version} here but {other} elsewhere"
            ));
        }
    }
    let mut entries = Vec::new();
    for (number, version) in versions {
        let Some(&(_, name)) = NAMES.iter().find(|(candidate, _)| *candidate == number) else {
            errors.push(format!(
                "crates/dev/xtask/src/xeps/names.rs: XEP-{number:04} has no name"
            ));
            continue;
        };
        let note = NOTES.iter().find(|(candidate, _, _)| *candidate == number);
        let (status, note) = match note {
            Some((_, status, note)) => (*status, *note),
            None if version.is_none() => (Status::Complete, "No server support required."),
            None => (Status::Complete, ""),
        };
        let since = releases.get(&number).map_or(env!("CARGO_PKG_VERSION"), String::as_str);
        entries.push(XepEntry {
            number,
            name,
            version,
            since: since.to_owned(),
            status,
            note,
        });
    }
    (entries, errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declared(xeps: &[(u16, &str)]) -> Vec<(u16, String, String)> {
        let file = || "a.rs".to_owned();
        let xeps = xeps.iter();
        xeps.map(|(number, version)| (*number, (*version).to_owned(), file()))
            .collect()
    }

    #[test]
    fn declarations_are_found_in_code_but_not_in_comments() {
        let source = "/// `Xep(1, \"1.0\")`\npub struct Xep(pub u16, pub &'static str);\n\
                      fn xeps() { &[Xep(30, \"2.5.0\"), Xep(128, \"1.0.1\")] }\n";
        let found: Vec<_> = declarations(source).collect();
        assert_eq!(found, [(30, "2.5.0"), (128, "1.0.1")]);
    }

    #[test]
    fn keeps_known_releases_and_assigns_current_to_new_xeps() {
        let releases = BTreeMap::from([(30, "0.0.1".to_owned())]);
        let (entries, errors) = build_entries(&declared(&[(199, "2.0.1"), (30, "2.5.0")]), &releases);
        assert!(errors.is_empty(), "{errors:?}");
        let entry = |number| entries.iter().find(|xep| xep.number == number);
        assert_eq!(entry(30).map(|xep| xep.since.as_str()), Some("0.0.1"));
        assert_eq!(
            entry(199).map(|xep| xep.since.as_str()),
            Some(env!("CARGO_PKG_VERSION"))
        );
        assert_eq!(
            entry(106).map(|xep| xep.version.clone()),
            Some(None),
            "client-only XEPs have no version"
        );
        assert!(entries.is_sorted_by_key(|xep| xep.number));
    }

    #[test]
    fn reports_missing_names_and_conflicting_versions() {
        let (_, errors) = build_entries(&declared(&[(30, "2.5.0"), (30, "2.4"), (9999, "1")]), &BTreeMap::new());
        assert_eq!(errors.len(), 2, "{errors:?}");
        let (_, errors) = build_entries(&declared(&[(30, "2.5.0"), (30, "2.5.0")]), &BTreeMap::new());
        assert!(errors.is_empty(), "{errors:?}");
    }

    #[test]
    fn names_are_sorted_and_unique() {
        assert!(NAMES.is_sorted_by(|one, next| one.0 < next.0));
        let numbers = CLIENT_ONLY.iter().chain(NOTES.iter().map(|(number, _, _)| number));
        for number in numbers {
            assert!(NAMES.iter().any(|(known, _)| known == number), "XEP-{number:04}");
        }
    }
}
