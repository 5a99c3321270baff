//! System packages for `cargo xtask test --full`: third-party servers and clients, proxies, network tools and Java.

use std::path::Path;

use anyhow::Result;

use super::apt::{self, Consent};
use super::python;

/// Required executables and paths, each with the package that provides it.
const REQUIRED_PACKAGES: &[(&str, &str)] = &[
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
    // Slidge needs libmagic.
    ("file", "file"),
    ("go-sendxmpp", "go-sendxmpp"),
    ("haproxy", "haproxy"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("javac", "default-jdk-headless"),
    ("ldbmodify", "ldb-tools"),
    ("lsof", "lsof"),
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
    ("valgrind", "valgrind"),
    // Galera needs this script, which mariadb-server-core lacks.
    ("wsrep_sst_rsync", "mariadb-server"),
];

/// Installs whichever required packages are missing.
pub(super) fn install(consent: Consent) -> Result<()> {
    let mut missing = apt::missing_packages(REQUIRED_PACKAGES);
    if !has_postgresql() {
        missing.push("postgresql");
    }
    if !python::has_venv() {
        missing.push("python3-venv");
    }
    apt::install_packages(&missing, consent)
}

/// Looks for PostgreSQL in Debian's per-version directories, which are not on `PATH`.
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
