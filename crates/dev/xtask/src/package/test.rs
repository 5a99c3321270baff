//! `cargo xtask package --test`: runs the tests in `/tests/package` after installing the tools they need.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::Result;

use crate::command::{self, cargo};
use crate::install::{self, Consent};
use crate::run;

/// An independently runnable group of packaging tests.
pub(super) struct Part {
    /// The name used on the command line, which is also the test module's name.
    name: &'static str,
    /// Whether the tests use the files in `target/package`.
    pub(super) needs_artefacts: bool,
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

const PARTS: &[Part] = &[
    Part {
        name: "deb",
        needs_artefacts: true,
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
    Part {
        name: "containers",
        needs_artefacts: true,
        apt: CONTAINER_TOOLS,
        conda: &[("docker-compose", "docker-compose=5.5.1")],
    },
    Part {
        name: "chart",
        needs_artefacts: true,
        apt: CONTAINER_TOOLS,
        conda: &[
            ("helm", "kubernetes-helm=4.2.0"),
            ("etcd", "etcd=3.4.16"),
            ("kube-apiserver", "kubernetes-server=1.34.3"),
            ("kubectl", "kubernetes-client=1.34.3"),
        ],
    },
    Part {
        name: "monitoring",
        needs_artefacts: false,
        apt: &[("openssl", "openssl"), ("promtool", "prometheus")],
        conda: &[],
    },
    Part {
        name: "workflows",
        needs_artefacts: false,
        apt: &[("shellcheck", "shellcheck")],
        conda: &[("actionlint", "actionlint=1.7.12")],
    },
];

/// Looks up suites by name, selecting all of them if `names` is empty. Returns `None` if a name is unknown.
pub(super) fn select(names: &[&str]) -> Option<Vec<&'static Part>> {
    if names.is_empty() {
        return Some(PARTS.iter().collect());
    }
    let find = |name: &&str| PARTS.iter().find(|part| part.name == *name);
    names.iter().map(find).collect()
}

/// Installs the tools that the suites need and returns a `PATH` that includes them.
pub(super) fn install_tools(parts: &[&Part], target: &Path, consent: Consent) -> Result<OsString> {
    let mut path: Vec<_> = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
    for part in parts {
        install::apt(part.apt, consent)?;
        if !part.conda.is_empty() {
            path.insert(0, install::conda(target, part.conda)?);
        }
    }
    Ok(std::env::join_paths(path)?)
}

/// Runs the suites against `program`, or a debug build if none is given, and returns whether they passed.
pub(super) fn run(parts: &[&Part], path: &OsStr, program: Option<&Path>) -> Result<bool> {
    if program.is_none() && !command::succeeds(&mut run::build(&["hearth"]))? {
        return Ok(false);
    }
    // `--workspace` resolves the same features as `cargo xtask test`, so its build is reused.
    let mut tests = cargo(["test", "--workspace", "--test", "package", "--", "--test-threads=1"]);
    tests
        .args(parts.iter().map(|part| format!("{}::", part.name)))
        .env("PATH", path)
        .envs(program.map(|program| ("HEARTH_BIN", program)));
    command::succeeds(&mut tests)
}
