//! A lint that keeps the server usable in deterministic simulations.
//!
//! Tests and simulations replace the clock, the random number generator and the network through `assembly::Platform`.
//! This lint reports two mistakes: server code that uses one of these directly, which a simulation cannot intercept,
//! and production code that installs a simulated replacement.

use anyhow::{Result, ensure};

use crate::sources;

/// Crates that must reach the operating system through the platform.
const CRATES: &[&str] = &[
    "antispam",
    "assembly",
    "auth",
    "c2s",
    "cluster",
    "component",
    "im",
    "muc",
    "pubsub",
    "push",
    "router",
    "s2s",
    "stream",
];

/// Calls that bypass the platform, as `(forbidden call, replacement, exempt files)`.
const BYPASSES: &[(&str, &str, &[&str])] = &[
    ("Timestamp::now", "storage::SystemClock", &[]),
    ("std::time::Instant::now", "tokio::time::Instant", &[]),
    ("rand::", "base::random", &["link/ca.rs"]),
    ("TcpStream::connect", "transport::Socket::connect", &[]),
    ("TcpListener::bind", "transport::Listener::bind", &[]),
    // rustls checks these certificates against the real time.
    (
        "SystemTime::now",
        "storage::SystemClock",
        &["link/ca.rs", "link/identity.rs"],
    ),
];

/// Functions that replace an OS facility with a simulated one.
const SUBSTITUTIONS: &[&str] = &[
    "install_on_this_thread(",
    "substitute_clock(",
    "substitute_lease_clock(",
    "substitute_random(",
    "substitute_network(",
];

/// Non-test paths that may call the `SUBSTITUTIONS`.
const MAY_SUBSTITUTE: &[&str] = &["/assembly/src/platform.rs", "/fuzz/", "/sim/", "/testkit/", "/xtask/"];

/// Returns one message per forbidden call.
pub(crate) fn violations() -> Result<Vec<String>> {
    let files = sources::rust_files("crates*/src/*.rs")?;
    for name in CRATES {
        ensure!(
            files.iter().any(|(path, _)| is_in_crate(path, name)),
            "crate {name} not found; update `CRATES` in xtask"
        );
    }
    Ok(files.iter().flat_map(|(path, source)| check(path, source)).collect())
}

fn is_in_crate(path: &str, name: &str) -> bool {
    path.contains(&format!("/{name}/src/"))
}

fn check(path: &str, source: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if path.ends_with("tests.rs") || path.contains("tests/") {
        return violations;
    }
    let code = without_test_items(source);

    if !MAY_SUBSTITUTE.iter().any(|part| path.contains(*part)) {
        for &call in SUBSTITUTIONS {
            if code.replace(&format!("fn {call}"), "").contains(call) {
                violations.push(format!("{path}: only tests may call `{call})`"));
            }
        }
    }
    if !CRATES.iter().any(|name| is_in_crate(path, name)) {
        return violations;
    }

    for &(call, replacement, exempt) in BYPASSES {
        if code.contains(call) && !exempt.iter().any(|file| path.ends_with(*file)) {
            violations.push(format!("{path}: `{call}` bypasses the platform; use `{replacement}`"));
        }
    }
    let imports_std_instant = code
        .split(';')
        .any(|item| item.contains("use std::") && item.contains("Instant"));
    if imports_std_instant && code.replace("::Instant::now", "").contains("Instant::now") {
        violations.push(format!(
            "{path}: use `tokio::time::Instant`, which follows virtual time"
        ));
    }
    violations
}

/// Drops top-level `#[cfg(test)]` items. Relies on the indentation that the format check enforces.
fn without_test_items(source: &str) -> String {
    let mut code = String::new();
    let mut is_test = false;
    for line in source.lines() {
        if is_test {
            is_test = line.starts_with(' ') || !line.ends_with([';', '}']);
        } else if line == "#[cfg(test)]" {
            is_test = true;
        } else {
            code.push_str(line);
            code.push('\n');
        }
    }
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bypasses_and_substitutions_are_reported_outside_tests() {
        let count = |source: &str| check("crates/extensions/muc/src/room.rs", source).len();
        assert_eq!(count("#[cfg(test)]\nmod tests;\nTimestamp::now();"), 1);
        assert_eq!(count("#[cfg(test)]\nmod tests {\n    Timestamp::now();\n}"), 0);
        assert_eq!(count("use std::time::Instant;\nInstant::now();"), 1);
        assert_eq!(count("use tokio::time::Instant;\nInstant::now();"), 0);
        assert_eq!(count("platform.install_on_this_thread();"), 1);
    }
}
