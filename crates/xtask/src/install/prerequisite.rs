//! The prerequisites of the default test tier.

use std::fmt;
use std::path::Path;

use anyhow::Result;

use super::{javascript, programs, python};
use crate::{manual, web_client};

/// Something that tests need and that can be provided without root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prerequisite {
    Postgres,
    MariaDb,
    Browser,
    Utilities,
    Python,
    JavaScript,
    WebClient,
    Manual,
}

impl Prerequisite {
    pub(crate) const ALL: [Self; 8] = [
        Self::Postgres,
        Self::MariaDb,
        Self::Browser,
        Self::Utilities,
        Self::Python,
        Self::JavaScript,
        Self::WebClient,
        Self::Manual,
    ];

    /// Finds the prerequisite on the host or installs it under `target`. Afterwards its programs are on
    /// [`search_path`](super::search_path), and further calls need no network.
    pub(crate) fn provide(self, target: &Path) -> Result<()> {
        match self {
            Self::Postgres => programs::postgres(target),
            Self::MariaDb => programs::mariadb(target),
            Self::Browser => {
                programs::chromium(target)?;
                programs::utility(target, "certutil", "libnss3-tools")
            }
            Self::Utilities => {
                programs::utility(target, "curl", "curl")?;
                programs::utility(target, "openssl", "openssl")
            }
            Self::Python => python::install(target),
            Self::JavaScript => javascript::install(target),
            Self::WebClient => web_client::install(target),
            Self::Manual => manual::build(target).map(drop),
        }
    }

    /// Stable, machine-readable name.
    pub(crate) fn id(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MariaDb => "mariadb",
            Self::Browser => "browser",
            Self::Utilities => "utilities",
            Self::Python => "python",
            Self::JavaScript => "javascript",
            Self::WebClient => "web-client",
            Self::Manual => "manual",
        }
    }

    /// How to install the prerequisite manually if [`provide`](Self::provide) fails.
    pub(crate) fn hint(self) -> &'static str {
        match self {
            Self::Postgres => {
                "Debian/Ubuntu: apt install postgresql; Fedora: dnf install postgresql-server; \
                 macOS: brew install postgresql@17"
            }
            Self::MariaDb => {
                "Debian/Ubuntu: apt install mariadb-server-core mariadb-client; Fedora: dnf install mariadb-server; \
                 macOS: brew install mariadb"
            }
            Self::Browser => {
                "Debian: apt install chromium chromium-driver libnss3-tools; \
                 Ubuntu: put Google Chrome and a matching chromedriver on PATH (the Chromium snap does not work); \
                 Fedora: dnf install chromium chromedriver nss-tools; \
                 macOS: brew install google-chrome chromedriver nss"
            }
            Self::Utilities => {
                "Debian/Ubuntu: apt install curl openssl; Fedora: dnf install curl openssl; macOS: brew install openssl"
            }
            Self::Python => {
                "needs Python 3.11 or later. Debian/Ubuntu: apt install python3-venv; Fedora: dnf install python3; \
                 macOS: brew install python"
            }
            Self::JavaScript => {
                "needs Node.js 20.10 or later with npm. Debian 13/Ubuntu 25.04 and later: apt install npm; \
                 Fedora: dnf install nodejs-npm; macOS: brew install node"
            }
            Self::WebClient => {
                "Debian/Ubuntu: apt install npm; Fedora: dnf install nodejs-npm; macOS: brew install node"
            }
            Self::Manual => "run `cargo xtask manual` with network access, so that it can install mdBook",
        }
    }
}

impl fmt::Display for Prerequisite {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Postgres => "PostgreSQL",
            Self::MariaDb => "MariaDB",
            Self::Browser => "Chromium",
            Self::Utilities => "curl and OpenSSL",
            Self::Python => "Python client libraries",
            Self::JavaScript => "JavaScript client libraries",
            Self::WebClient => "Converse.js web client",
            Self::Manual => "HTML manual",
        })
    }
}
