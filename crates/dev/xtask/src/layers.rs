//! The layers of the workspace: a crate may depend only on crates in lower layers, and some dependencies are reserved.

use crate::metadata::{Crate, Metadata};

/// Position of a crate.
#[derive(Clone, Copy, PartialEq)]
enum Position {
    /// In this layer of the server. Layers below 0 have tools for all others.
    Layer(i8),
    /// Outside the layers: tests and tools. They may use every crate; the server's crates may use them only in tests.
    Tool,
}

use Position::{Layer, Tool};

/// Positions of all crates. Add a new crate here first.
const POSITIONS: &[(&str, Position)] = &[
    ("text_macros", Layer(-2)),
    ("setting_macros", Layer(-2)),
    ("text", Layer(-1)),
    ("secure_random", Layer(-1)),
    ("monitoring", Layer(-1)),
    ("protocol", Layer(0)),
    ("setting", Layer(0)),
    ("http_client", Layer(0)),
    ("events", Layer(0)),
    ("limits", Layer(0)),
    ("jobs", Layer(0)),
    ("logs", Layer(0)),
    ("rpc", Layer(0)),
    ("mail", Layer(1)),
    ("transport", Layer(1)),
    ("storage", Layer(1)),
    ("auth", Layer(2)),
    ("cluster", Layer(2)),
    ("files", Layer(2)),
    ("sealing", Layer(3)),
    ("router", Layer(3)),
    ("stream", Layer(3)),
    ("c2s", Layer(4)),
    ("s2s", Layer(4)),
    ("component", Layer(4)),
    ("proxy65", Layer(4)),
    ("antispam", Layer(4)),
    ("push", Layer(4)),
    ("muc", Layer(4)),
    ("pubsub", Layer(4)),
    ("sources", Layer(4)),
    ("integrations", Layer(4)),
    ("ops", Layer(5)),
    ("features", Layer(5)),
    ("web", Layer(5)),
    ("assembly", Layer(6)),
    ("certificates", Layer(6)),
    ("import", Layer(6)),
    ("backup", Layer(7)),
    ("logins", Layer(7)),
    ("diagnostics", Layer(8)),
    ("adhoc", Layer(8)),
    ("console", Layer(8)),
    ("api", Layer(8)),
    ("cli", Layer(9)),
    ("config", Layer(10)),
    ("hearth", Layer(11)),
    ("testenv", Tool),
    ("testkit", Tool),
    ("testkit_ops", Tool),
    ("sim", Tool),
    ("bench", Tool),
    ("fuzz", Tool),
    ("tests", Tool),
    ("xtask", Tool),
];

/// Dependencies that only these crates of the server may have.
const RESERVED: &[(&str, &[&str])] = &[
    ("config", &["hearth"]),
    ("cli", &["hearth"]),
    ("getrandom", &["secure_random"]),
    ("metrics", &["monitoring"]),
    ("sqlx", &["storage"]),
    ("instant-acme", &["certificates"]),
    ("openraft", &["cluster"]),
    ("object_store", &["files"]),
    ("ldap3", &["sources"]),
    ("jsonwebtoken", &["sources"]),
    ("lettre", &["mail"]),
    ("askama", &["console"]),
    ("axum", &["web", "console", "api", "certificates"]),
    (
        "utoipa",
        &[
            "setting",
            "events",
            "logs",
            "sources",
            "integrations",
            "ops",
            "import",
            "backup",
            "certificates",
            "api",
        ],
    ),
];

/// Direct dependencies that a crate must not have, although its layer would allow them.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("cluster", &["protocol"]),
    ("router", &["rustls", "tokio-rustls"]),
    ("ops", &["hyper"]),
    ("features", &["transport", "socket2", "rustls", "tokio-rustls"]),
];

/// Dependencies that a crate must not have, not even indirectly.
const FORBIDDEN_INDIRECTLY: &[(&str, &[&str])] = &[
    ("protocol", &["tokio", "mio", "socket2", "rustls"]),
    // The tests of most crates wait for these to compile.
    ("assembly", &["ops"]),
    ("testkit", &["ops"]),
];

/// Crates that may use no other crate of the workspace than these.
const ONLY: &[(&str, &[&str])] = &[
    (
        "console",
        &[
            "ops",
            "text",
            "secure_random",
            "import",
            "logins",
            "backup",
            "certificates",
        ],
    ),
    ("api", &["ops", "import", "logins", "backup", "certificates"]),
];

/// Forbidden dependencies in the workspace, one sentence each.
pub(crate) fn violations(metadata: &Metadata) -> Vec<String> {
    metadata.crates.iter().flat_map(violations_of).collect()
}

fn violations_of(subject: &Crate) -> Vec<String> {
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
    // Tests may use `testkit` and `testenv`. For their other dependencies, the layers hold too.
    for dependency in subject
        .dev_dependencies
        .iter()
        .filter(|name| !name.starts_with("testkit") && *name != "testenv")
    {
        violations.extend(check_layer(name, position, dependency));
    }
    for dependency in listed(FORBIDDEN_INDIRECTLY, name).filter(|name| subject.all_dependencies.contains(**name)) {
        violations.push(format!("{name} must not depend on {dependency}, not even indirectly"));
    }
    violations
}

fn check_dependency(name: &str, position: Position, dependency: &str) -> Option<String> {
    let is_reserved = position != Tool
        && RESERVED
            .iter()
            .any(|(reserved, users)| *reserved == dependency && !users.contains(&name));
    let is_forbidden = listed(FORBIDDEN, name).any(|forbidden| *forbidden == dependency);
    let is_in_workspace = self::position(dependency).is_some();
    let only = ONLY.iter().find(|(subject, _)| *subject == name);
    let is_not_listed = is_in_workspace && only.is_some_and(|(_, allowed)| !allowed.contains(&dependency));
    if is_reserved || is_forbidden || is_not_listed {
        return Some(format!("{name} must not depend on {dependency}"));
    }
    check_layer(name, position, dependency)
}

fn check_layer(name: &str, position: Position, dependency: &str) -> Option<String> {
    let reason = match (position, self::position(dependency)?) {
        (_, _) if dependency == "hearth" => "is the server's binary",
        (Layer(own), Layer(other)) if other == own => "is in the same layer",
        (Layer(own), Layer(other)) if other > own => "is in a higher layer",
        (Layer(_), Tool) => "is only for tests and tools",
        _ => return None,
    };
    Some(format!("{name} must not depend on {dependency}, which {reason}"))
}

fn position(name: &str) -> Option<Position> {
    POSITIONS
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, position)| *position)
}

/// The names that a table lists for a crate.
fn listed<'name>(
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
    use super::{Crate, violations_of};

    /// Checks the violations of a crate with these dependencies.
    fn check(name: &str, dependencies: &[&str], dev_dependencies: &[&str], expected: &[&str]) {
        let set = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let subject = Crate {
            targets: set(&[]),
            name: name.to_owned(),
            dependencies: set(dependencies),
            dev_dependencies: set(dev_dependencies),
            all_dependencies: set(dependencies),
        };
        assert_eq!(
            violations_of(&subject),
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
            &["storage must not depend on router, which is in a higher layer"],
        );
        check(
            "storage",
            &[],
            &["router"],
            &["storage must not depend on router, which is in a higher layer"],
        );
        check(
            "c2s",
            &["muc"],
            &[],
            &["c2s must not depend on muc, which is in the same layer"],
        );
        check(
            "protocol",
            &["limits"],
            &[],
            &["protocol must not depend on limits, which is in the same layer"],
        );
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
        check("console", &["ops", "text", "axum"], &[], &[]);
        check("console", &["router"], &[], &["console must not depend on router"]);
        check("api", &["ops", "axum", "utoipa"], &[], &[]);
        check("api", &["console"], &[], &["api must not depend on console"]);
    }

    #[test]
    fn a_new_crate_needs_a_layer() {
        check(
            "newcomer",
            &[],
            &[],
            &["newcomer has no layer yet: add it to crates/dev/xtask/src/layers.rs"],
        );
    }
}
