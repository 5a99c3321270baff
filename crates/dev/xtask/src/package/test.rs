//! `cargo xtask package --test`: runs the tests in `/tests/package` after installing the tools they need.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::Result;

use crate::command::{self, cargo};
use crate::install::{self, Consent};
use crate::run;

/// An independently runnable group of packaging tests.
pub(super) struct Suite {
    /// The name used on the command line, which is also the test module's name.
    name: &'static str,
    /// Whether the tests use the files in `target/package`.
    pub(super) needs_artifacts: bool,
    /// Required executables, each with its Debian package.
    apt: &'static [(&'static str, &'static str)],
    /// Required executables, each with its conda-forge package spec.
    conda: &'static [(&'static str, &'static str)],
}

/// Tools needed by the suites that run containers.
const CONTAINER_TOOLS: &[(&str, &str)] = &[
    ("/usr/lib/podman/aardvark-dns", "aardvark-dns"),
    ("/usr/lib/podman/netavark", "netavark"),
    ("curl", "curl"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("mmdebstrap", "mmdebstrap"),
    ("openssl", "openssl"),
    ("pebble", "pebble"),
    ("podman", "podman"),
    ("runc", "runc"),
];

const SUITES: &[Suite] = &[
    Suite {
        name: "deb",
        needs_artifacts: true,
        apt: &[
            ("chromedriver", "chromium-driver"),
            ("chromium", "chromium"),
            ("ip", "iproute2"),
            ("lintian", "lintian"),
            ("mmdebstrap", "mmdebstrap"),
            ("systemd-nspawn", "systemd-container"),
        ],
        conda: &[],
    },
    Suite {
        name: "containers",
        needs_artifacts: true,
        apt: CONTAINER_TOOLS,
        conda: &[("docker-compose", "docker-compose=5.5.1")],
    },
    Suite {
        name: "chart",
        needs_artifacts: true,
        apt: CONTAINER_TOOLS,
        conda: &[
            ("helm", "kubernetes-helm=4.2.0"),
            ("etcd", "etcd=3.4.16"),
            ("kube-apiserver", "kubernetes-server=1.34.3"),
            ("kubectl", "kubernetes-client=1.34.3"),
        ],
    },
    Suite {
        name: "monitoring",
        needs_artifacts: false,
        apt: &[("openssl", "openssl"), ("promtool", "prometheus")],
        conda: &[],
    },
    Suite {
        name: "workflows",
        needs_artifacts: false,
        apt: &[("shellcheck", "shellcheck")],
        conda: &[("actionlint", "actionlint=1.7.12")],
    },
];

/// Looks up suites by name, selecting all of them if `names` is empty. Returns `None` if a name is unknown.
pub(super) fn select(names: &[&str]) -> Option<Vec<&'static Suite>> {
    if names.is_empty() {
        return Some(SUITES.iter().collect());
    }
    let find = |name: &&str| SUITES.iter().find(|suite| suite.name == *name);
    names.iter().map(find).collect()
}

/// Installs the tools that the suites need and returns a `PATH` that includes them.
pub(super) fn install_tools(suites: &[&Suite], target: &Path, consent: Consent) -> Result<OsString> {
    let mut path: Vec<_> = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
    for suite in suites {
        install::apt(suite.apt, consent)?;
        if !suite.conda.is_empty() {
            path.insert(0, install::conda(target, suite.conda)?);
        }
    }
    Ok(std::env::join_paths(path)?)
}

/// Runs the suites against `binary`, or a debug build if none is given, and returns whether they passed.
pub(super) fn run(suites: &[&Suite], path: &OsStr, binary: Option<&Path>) -> Result<bool> {
    if binary.is_none() && !command::succeeds(&mut run::build(&["hearth"]))? {
        return Ok(false);
    }
    // `--workspace` resolves the same features as `cargo xtask test`, so its build is reused.
    let mut tests = cargo(["test", "--workspace", "--test", "package", "--", "--test-threads=1"]);
    tests
        .args(suites.iter().map(|suite| format!("{}::", suite.name)))
        .env("PATH", path)
        .envs(binary.map(|binary| ("HEARTH_BIN", binary)));
    command::succeeds(&mut tests)
}
