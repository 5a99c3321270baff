//! Debian packages for the tests: database servers, another XMPP server, LDAP servers, a load balancer, an HTTP proxy,
//! a browser, network tools, a terminal multiplexer, clients, and Java.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;

use super::apt::{self, Consent};

/// Programs and paths, each with the package that contains it.
const NEEDED: &[(&str, &str)] = &[
    ("/usr/lib/galera/libgalera_smm.so", "galera-4"),
    ("/usr/lib/python3/dist-packages/aioxmpp", "python3-aioxmpp"),
    ("/usr/lib/python3/dist-packages/slixmpp", "python3-slixmpp"),
    ("/usr/share/doc/samba-dsdb-modules", "samba-dsdb-modules"),
    ("/usr/share/samba/setup/provision.ldif", "samba-ad-provision"),
    ("certutil", "libnss3-tools"),
    ("chromedriver", "chromium-driver"),
    ("chromium", "chromium"),
    ("curl", "curl"),
    ("dnsmasq", "dnsmasq-base"),
    // Slidge needs its library.
    ("file", "file"),
    ("go-sendxmpp", "go-sendxmpp"),
    ("haproxy", "haproxy"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("javac", "default-jdk-headless"),
    ("ldbmodify", "ldb-tools"),
    ("lsof", "lsof"),
    ("mariadbd", "mariadb-server"),
    ("mvn", "maven"),
    ("nginx", "nginx"),
    ("openssl", "openssl"),
    ("pebble", "pebble"),
    ("pgbouncer", "pgbouncer"),
    ("profanity", "profanity"),
    ("prosody", "prosody"),
    ("python3", "python3"),
    ("rsync", "rsync"),
    ("samba", "samba"),
    ("setpriv", "util-linux"),
    ("slapd", "slapd"),
    ("tmux", "tmux"),
    ("turnserver", "coturn"),
];

/// Installs missing packages.
pub(crate) fn install(consent: Consent) -> Result<()> {
    let mut missing = apt::missing_packages(NEEDED);
    if !has_postgresql() {
        missing.push("postgresql");
    }
    if !has_python_venv() {
        missing.push("python3-venv");
    }
    apt::apt_packages(&missing, consent)
}

/// Debian has a directory for each version, none of them in `PATH`.
fn has_postgresql() -> bool {
    let versions = Path::new("/usr/lib/postgresql")
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    versions
        .into_iter()
        .any(|version| version.path().join("bin/initdb").is_file())
}

/// Debian's python3 contains `venv`, but not `ensurepip`, which it needs.
fn has_python_venv() -> bool {
    let mut python = Command::new("python3");
    python
        .args(["-c", "import venv, ensurepip"])
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    python.status().is_ok_and(|status| status.success())
}
