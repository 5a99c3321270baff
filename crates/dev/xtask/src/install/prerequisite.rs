//! Installs the external tools that a plain `cargo xtask test` needs, by dispatching each `Prerequisite` to its
//! installer.

use std::path::Path;

use anyhow::Result;
use testenv::Prerequisite;

use super::{javascript, programs, python};
use crate::{manual, web_client};

/// Locates the prerequisite on the system or installs it under `target`. On success, its executables are on
/// [`search_path`](super::search_path) and later calls work offline.
pub(crate) fn provide(prerequisite: Prerequisite, target: &Path) -> Result<()> {
    match prerequisite {
        Prerequisite::Postgres => programs::postgres(target),
        Prerequisite::MariaDb => programs::mariadb(target),
        Prerequisite::Browser => {
            programs::chromium(target)?;
            programs::utility(target, "certutil", "libnss3-tools")
        }
        Prerequisite::Utilities => {
            programs::utility(target, "curl", "curl")?;
            programs::utility(target, "openssl", "openssl")
        }
        Prerequisite::Python => python::install(target),
        Prerequisite::JavaScript => javascript::install(target),
        Prerequisite::Sendxmpp => programs::sendxmpp(target),
        Prerequisite::WebClient => web_client::install(target),
        Prerequisite::Manual => manual::build(target).map(drop),
    }
}

/// Returns manual installation instructions to show if [`provide`] fails.
pub(crate) fn hint(prerequisite: Prerequisite) -> &'static str {
    match prerequisite {
        Prerequisite::Postgres => {
            "Debian/Ubuntu: apt install postgresql; Fedora: dnf install postgresql-server; \
             macOS: brew install postgresql@17"
        }
        Prerequisite::MariaDb => {
            "Debian/Ubuntu: apt install mariadb-server-core mariadb-client; Fedora: dnf install mariadb-server; \
             macOS: brew install mariadb"
        }
        Prerequisite::Browser => {
            "Debian: apt install chromium chromium-driver libnss3-tools; \
             Ubuntu: put Google Chrome and a matching chromedriver on PATH (the Chromium snap does not work); \
             Fedora: dnf install chromium chromedriver nss-tools; \
             macOS: brew install google-chrome chromedriver nss"
        }
        Prerequisite::Utilities => {
            "Debian/Ubuntu: apt install curl openssl; Fedora: dnf install curl openssl; macOS: brew install openssl"
        }
        Prerequisite::Python => "put Python 3.15 or later on PATH, or micromamba, which can download it",
        Prerequisite::JavaScript => "put Node.js 26 or later with npm on PATH, or micromamba, which can download it",
        Prerequisite::Sendxmpp => "Debian/Ubuntu: apt install sendxmpp; Fedora: dnf install sendxmpp",
        Prerequisite::WebClient => {
            "Debian/Ubuntu: apt install npm; Fedora: dnf install nodejs-npm; macOS: brew install node"
        }
        Prerequisite::Manual => "run `cargo xtask manual` with network access so that it can install mdBook",
    }
}
