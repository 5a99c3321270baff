//! Enforces the workspace layering.
//!
//! `LAYOUT` ranks the subdirectories of `crates/`, and divides each of them into ranked layers. A crate may depend only
//! on crates in a lower-ranked directory, or in a lower layer of its own directory. For example, `c2s` may use `router`
//! and `storage`, but not `s2s` (same layer) or `muc` (higher directory). The other tables restrict some dependencies
//! further.

use std::fs;
use std::path::Path;

use anyhow::Result;

use crate::command;
use crate::metadata::{Crate, Metadata};

/// The subdirectories of `crates/` and their layers, both ordered from highest to lowest. New crates must be added
/// here.
const LAYOUT: [(&str, &[&[&str]]); 9] = [
    (
        "dev",
        &[&[
            "bench",
            "budgets",
            "fuzz",
            "sim",
            "simulator",
            "testkit",
            "testkit_ops",
            "xtask",
        ]],
    ),
    ("server", &[&["hearth"], &["assembly"]]),
    (
        "admin",
        &[
            &["cli"],
            &["adhoc", "api", "console", "diagnostics"],
            &["backup", "logins"],
            &["certificates", "import"],
            &["ops"],
        ],
    ),
    (
        "extensions",
        &[&["im"], &["antispam", "integrations", "muc", "pubsub", "push"]],
    ),
    (
        "routing",
        &[
            &["http_server"],
            &["auth_backends", "c2s", "component", "s2s"],
            &["router", "stream"],
            &["auth"],
        ],
    ),
    ("cluster", &[&["cluster"]]),
    ("storage", &[&["uploads"], &["storage"]]),
    ("protocol", &[&["protocol"]]),
    ("support", &[&["transport"], &["base"], &["i18n"], &["macros"]]),
];

/// A crate's place in the layering.
#[derive(Clone, Copy, PartialEq)]
enum Position {
    /// A server crate, with its directory and layer indices in [`LAYOUT`].
    Layer(usize, usize),
    /// A test or tooling crate. It may depend on any library crate, but server crates may use it only in tests.
    Tool,
}

use Position::{Layer, Tool};

/// Restricted dependencies, each with the server crates that may use it.
const RESTRICTED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("cli", &["hearth"]),
    ("getrandom", &["base"]),
    ("metrics", &["base"]),
    ("sqlx", &["storage"]),
    ("instant-acme", &["certificates"]),
    ("openraft", &["cluster"]),
    ("object_store", &["uploads"]),
    ("ldap3", &["auth_backends"]),
    ("jsonwebtoken", &["auth_backends"]),
    ("lettre", &["transport"]),
    ("askama", &["console"]),
    ("axum", &["http_server", "console", "api", "certificates"]),
    (
        "utoipa",
        &[
            "base",
            "storage",
            "auth_backends",
            "integrations",
            "ops",
            "import",
            "backup",
            "certificates",
            "api",
        ],
    ),
];

/// Direct dependencies that a crate must not have, even though the layering would allow them.
const FORBIDDEN_DIRECT: &[(&str, &[&str])] = &[
    ("cluster", &["protocol"]),
    ("router", &["rustls", "tokio-rustls"]),
    ("ops", &["hyper"]),
    ("im", &["socket2", "rustls", "tokio-rustls"]),
];

/// Dependencies that a crate must not have, even transitively.
const FORBIDDEN_TRANSITIVE: &[(&str, &[&str])] = &[
    ("protocol", &["tokio", "mio", "socket2", "rustls"]),
    // Most crates' tests depend on these two, and would otherwise have to wait for `ops` to compile.
    ("assembly", &["ops"]),
    ("testkit", &["ops"]),
];

/// Crates whose workspace dependencies are limited to an allowlist.
const ALLOWLISTS: &[(&str, &[&str])] = &[
    (
        "console",
        &["ops", "i18n", "base", "import", "logins", "backup", "certificates"],
    ),
    ("api", &["ops", "import", "logins", "backup", "certificates"]),
];

/// Returns one message per layout violation or forbidden dependency.
pub(crate) fn violations(metadata: &Metadata) -> Result<Vec<String>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(command::root().join("crates"))? {
        entries.push(entry?.file_name().to_string_lossy().into_owned());
    }

    let mut violations = check_entries(&entries);
    for subject in &metadata.crates {
        violations.extend(check_location(&subject.name, &subject.manifest));
        violations.extend(check_crate(subject));
    }
    Ok(violations)
}

fn check_entries(entries: &[String]) -> Vec<String> {
    let directories = LAYOUT.map(|(directory, _)| directory.to_owned());
    let missing = directories
        .iter()
        .filter(|directory| !entries.contains(directory))
        .map(|directory| format!("crates/{directory} is missing"));
    let unexpected = entries
        .iter()
        .filter(|entry| !directories.contains(entry) && *entry != "README.md" && !entry.starts_with('.'))
        .map(|entry| format!("crates/{entry} must move into one of the nine directories"));
    missing.chain(unexpected).collect()
}

fn check_location(name: &str, manifest: &Path) -> Option<String> {
    let (index, _) = locate(name)?;
    let directory = match LAYOUT[index] {
        // A directory that holds a single crate is itself the crate root.
        (dir, [[_]]) => format!("crates/{dir}"),
        (dir, _) => format!("crates/{dir}/{name}"),
    };
    let is_misplaced = !manifest.ends_with(format!("{directory}/Cargo.toml"));
    is_misplaced.then(|| format!("{name} belongs in {directory}"))
}

fn check_crate(subject: &Crate) -> Vec<String> {
    let name = &subject.name;
    let Some(position) = position(name) else {
        return vec![format!(
            "{name} has no layer yet: add it to crates/dev/xtask/src/layers.rs"
        )];
    };
    let mut violations = Vec::new();
    for dependency in &subject.dependencies {
        violations.extend(check_dependency(name, position, dependency));
    }
    // The layering also applies to dev-dependencies, except for `testkit` and `testenv` (the `xtask` library).
    for dependency in subject
        .dev_dependencies
        .iter()
        .filter(|name| !name.starts_with("testkit") && *name != "xtask")
    {
        violations.extend(check_layer(name, position, dependency));
    }
    for dependency in
        entries_for_crate(FORBIDDEN_TRANSITIVE, name).filter(|name| subject.all_dependencies.contains(**name))
    {
        violations.push(format!("{name} must not depend on {dependency}, not even indirectly"));
    }
    violations
}

fn check_dependency(name: &str, position: Position, dependency: &str) -> Option<String> {
    let is_restricted = position != Tool
        && RESTRICTED_DEPENDENCIES
            .iter()
            .any(|(reserved, users)| *reserved == dependency && !users.contains(&name));
    let is_forbidden = entries_for_crate(FORBIDDEN_DIRECT, name).any(|forbidden| *forbidden == dependency);
    let is_in_workspace = self::position(dependency).is_some();
    let allowlist = ALLOWLISTS.iter().find(|(subject, _)| *subject == name);
    let is_not_listed = is_in_workspace && allowlist.is_some_and(|(_, allowed)| !allowed.contains(&dependency));
    if is_restricted || is_forbidden || is_not_listed {
        return Some(format!("{name} must not depend on {dependency}"));
    }
    check_layer(name, position, dependency)
}

fn check_layer(name: &str, position: Position, dependency: &str) -> Option<String> {
    let reason = match (position, self::position(dependency)?) {
        // The simulator runs the whole server, including its startup code.
        (_, _) if dependency == "hearth" && name != "simulator" => "is the server's binary",
        (Layer(own, _), Layer(other, _)) if other < own => "is in a higher directory",
        (Layer(own, _), Layer(other, _)) if other > own => return None,
        (Layer(_, own), Layer(_, other)) if other == own => "is in the same layer",
        (Layer(_, own), Layer(_, other)) if other < own => "is in a higher layer",
        (Layer(..), Tool) => "is only for tests and tools",
        _ => return None,
    };
    Some(format!("{name} must not depend on {dependency}, which {reason}"))
}

fn position(name: &str) -> Option<Position> {
    if name == "tests" {
        return Some(Tool);
    }
    let (directory, layer) = locate(name)?;
    Some(if LAYOUT[directory].0 == "dev" {
        Tool
    } else {
        Layer(directory, layer)
    })
}

/// Returns a crate's directory and layer indices in [`LAYOUT`].
fn locate(name: &str) -> Option<(usize, usize)> {
    LAYOUT.iter().enumerate().find_map(|(directory, (_, layers))| {
        let layer = layers.iter().position(|crates| crates.contains(&name))?;
        Some((directory, layer))
    })
}

/// Returns the entries that `table` lists for the crate `name`.
fn entries_for_crate<'name>(
    table: &'static [(&str, &[&str])],
    name: &'name str,
) -> impl Iterator<Item = &'static &'static str> + use<'name> {
    table
        .iter()
        .filter(move |(subject, _)| *subject == name)
        .flat_map(|(_, names)| names.iter())
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{Crate, LAYOUT, check_crate, check_entries, check_location};

    /// Asserts that a crate with these dependencies produces exactly the `expected` violations.
    fn check(name: &str, dependencies: &[&str], dev_dependencies: &[&str], expected: &[&str]) {
        let set = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let subject = Crate {
            manifest: PathBuf::new(),
            targets: set(&[]),
            name: name.to_owned(),
            dependencies: set(dependencies),
            dev_dependencies: set(dev_dependencies),
            all_dependencies: set(dependencies),
        };
        assert_eq!(
            check_crate(&subject),
            expected,
            "{name} with {dependencies:?} and {dev_dependencies:?}"
        );
    }

    #[test]
    fn crates_depend_only_on_lower_layers() {
        check("router", &["protocol", "storage", "tokio"], &["proptest"], &[]);
        check(
            "storage",
            &["router"],
            &[],
            &["storage must not depend on router, which is in a higher directory"],
        );
        check(
            "storage",
            &[],
            &["router"],
            &["storage must not depend on router, which is in a higher directory"],
        );
        check("c2s", &["router"], &[], &[]);
        check(
            "c2s",
            &["s2s"],
            &[],
            &["c2s must not depend on s2s, which is in the same layer"],
        );
        check(
            "router",
            &["c2s"],
            &[],
            &["router must not depend on c2s, which is in a higher layer"],
        );
    }

    #[test]
    fn directories_depend_only_on_lower_ones() {
        let one_per_directory = [
            "assembly", "backup", "muc", "c2s", "cluster", "storage", "protocol", "i18n",
        ];
        for pair in one_per_directory.windows(2) {
            let higher = pair[0];
            let lower = pair[1];
            let violation = format!("{lower} must not depend on {higher}, which is in a higher directory");
            check(higher, &[lower], &[], &[]);
            check(lower, &[higher], &[], &[violation.as_str()]);
        }
    }

    #[test]
    fn reports_missing_and_unexpected_directories() {
        let mut entries = Vec::from(LAYOUT.map(|(directory, _)| directory.to_owned()));
        entries.push("README.md".to_owned());
        assert!(check_entries(&entries).is_empty());

        entries.retain(|entry| entry != "admin");
        entries.push("misc".to_owned());
        assert_eq!(
            check_entries(&entries),
            [
                "crates/admin is missing",
                "crates/misc must move into one of the nine directories"
            ]
        );
    }

    #[test]
    fn reports_misplaced_crate() {
        for (name, manifest, expected) in [
            ("cluster", "/src/crates/cluster/Cargo.toml", None),
            ("storage", "/src/crates/storage/storage/Cargo.toml", None),
            (
                "muc",
                "/src/crates/routing/muc/Cargo.toml",
                Some("muc belongs in crates/extensions/muc"),
            ),
        ] {
            assert_eq!(check_location(name, Path::new(manifest)).as_deref(), expected);
        }
    }

    #[test]
    fn tools_may_use_every_crate_and_only_tests_may_use_them() {
        check("testkit", &["router", "sqlx", "axum"], &["bench"], &[]);
        check("storage", &[], &["testkit"], &[]);
        check(
            "storage",
            &["testkit"],
            &[],
            &["storage must not depend on testkit, which is only for tests and tools"],
        );
        check(
            "bench",
            &["hearth"],
            &[],
            &["bench must not depend on hearth, which is the server's binary"],
        );
    }

    #[test]
    fn reserved_and_forbidden_dependencies_are_reported() {
        check("storage", &["sqlx"], &[], &[]);
        check("auth", &["sqlx"], &[], &["auth must not depend on sqlx"]);
        check("router", &["axum"], &[], &["router must not depend on axum"]);
        check("router", &["rustls"], &[], &["router must not depend on rustls"]);
        check("hearth", &["openraft"], &[], &["hearth must not depend on openraft"]);
        check(
            "cluster",
            &["openraft", "protocol"],
            &[],
            &["cluster must not depend on protocol"],
        );
        check(
            "protocol",
            &["tokio"],
            &[],
            &["protocol must not depend on tokio, not even indirectly"],
        );
        check("console", &["ops", "i18n", "axum"], &[], &[]);
        check("console", &["router"], &[], &["console must not depend on router"]);
        check("api", &["ops", "axum", "utoipa"], &[], &[]);
        check("api", &["console"], &[], &["api must not depend on console"]);
    }

    #[test]
    fn new_crate_requires_layer() {
        check(
            "newcomer",
            &[],
            &[],
            &["newcomer has no layer yet: add it to crates/dev/xtask/src/layers.rs"],
        );
    }
}
