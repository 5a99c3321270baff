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

/// Crates that the simulator runs in addition to `CRATES`. They may read the system clock, which it overrides.
const OTHER_SIMULATED_CRATES: &[&str] = &[
    "api",
    "base",
    "certificates",
    "hearth",
    "integrations",
    "ops",
    "protocol",
    "sim",
    "storage",
    "transport",
];

/// Sources of nondeterminism that the simulator cannot override, in the same format as `BYPASSES`.
const UNSEEDED: &[(&str, &str, &[&str])] = &[
    (
        "spawn_blocking",
        "base::blocking::spawn",
        &["base/src/blocking.rs", "http_client/resolver.rs"],
    ),
    ("thread::spawn", "base::blocking::spawn", &[]),
    (
        "available_parallelism",
        "base::blocking::parallelism",
        &["base/src/blocking.rs", "node_metrics.rs"],
    ),
    ("foldhash::", "base::hash", &["base/src/hash.rs", "state/shards.rs"]),
    ("hashbrown::HashMap", "base::hash", &[]),
    ("hashbrown::HashSet", "base::hash", &[]),
    ("getrandom::", "base::random", &["base/src/random.rs"]),
    ("aws_lc_rs::rand", "base::random", &["link/ca.rs"]),
    ("Rng::new(", "base::random", &[]),
    ("by_key(Arc::as_ptr", "a key other than a memory address", &[]),
];

/// Functions that replace an OS facility with a simulated one.
const SUBSTITUTIONS: &[&str] = &[
    "install_on_this_thread(",
    "substitute_clock(",
    "substitute_lease_clock(",
    "substitute_random(",
    "substitute_network(",
    "substitute_database(",
    "substitute_thread_pool(",
    "set_failpoints(",
];

/// Non-test paths that may call the `SUBSTITUTIONS`.
const MAY_SUBSTITUTE: &[&str] = &[
    "/assembly/src/platform.rs",
    "/fuzz/",
    "/simulator/",
    "/testkit/",
    "/xtask/",
];

/// Returns one message per forbidden call.
pub(crate) fn violations() -> Result<Vec<String>> {
    let files = sources::rust_files("crates*/src/*.rs")?;
    for name in CRATES.iter().chain(OTHER_SIMULATED_CRATES) {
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

    let is_in = |crates: &[&str]| crates.iter().any(|name| is_in_crate(path, name));
    if is_in(CRATES) || is_in(OTHER_SIMULATED_CRATES) {
        violations.extend(forbidden_calls(path, &code, UNSEEDED));
    }
    if !is_in(CRATES) {
        return violations;
    }

    violations.extend(forbidden_calls(path, &code, BYPASSES));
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

fn forbidden_calls(path: &str, code: &str, rules: &[(&str, &str, &[&str])]) -> Vec<String> {
    rules
        .iter()
        .filter(|(call, _, exempt)| code.contains(call) && !exempt.iter().any(|file| path.ends_with(file)))
        .map(|(call, replacement, _)| format!("{path}: `{call}` bypasses the platform; use `{replacement}`"))
        .collect()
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

    #[test]
    fn unseeded_sources_are_reported_only_in_simulated_crates() {
        for source in ["tokio::task::spawn_blocking(work);", "use foldhash::HashMap;"] {
            assert_eq!(check("crates/extensions/muc/src/room.rs", source).len(), 1);
            assert_eq!(check("crates/storage/storage/src/log.rs", source).len(), 1);
            assert_eq!(check("crates/admin/import/src/lib.rs", source).len(), 0);
        }
    }
}
