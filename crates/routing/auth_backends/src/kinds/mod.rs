//! The supported backend kinds.
//!
//! Each kind consists of a module that declares its settings, plus an entry in [`KINDS`]. Console forms, CLI commands
//! and the manual's reference are generated from these.

mod http;
pub(crate) mod jwt;
mod ldap;
pub(crate) mod oidc;
mod sql;

use std::time::Duration;

use base::settings::{Catalogue, Check, Definition, Values};
use i18n::{StaticText, Text, text};
use transport::http_client::TlsSource;
use url::Url;

use crate::{AuthBackend, backend::CommonSettings};

/// The backend kinds that an administrator can configure.
pub const KINDS: &[Kind] = &[ldap::KIND, sql::KIND, http::KIND, jwt::KIND, oidc::KIND];

/// Describes a kind of authentication backend.
pub struct Kind {
    /// Identifier used in commands and stored settings.
    pub name: &'static str,
    /// Display name in the admin console.
    pub label: StaticText,
    /// Whether this kind looks up users by name and verifies passwords. The other kinds are token-based.
    pub checks_passwords: bool,
    /// Whether a new backend of this kind takes precedence over local accounts by default. If so, it starts managing
    /// any local account that has the same name as one of its users. This is only safe if administrators assign the
    /// usernames, since a user could otherwise hijack an account by picking its name.
    pub precedes_local_accounts: bool,
    /// Number of settings that the form shows initially. Each kind declares its most important settings first.
    pub main_setting_count: usize,
    /// Adds this kind's setting definitions to a catalog.
    settings: fn(Catalogue) -> Catalogue,
    /// Validates the settings and creates the backend, without connecting to it.
    pub(crate) open: fn(&Values, ConnectOptions) -> OpenResult,
}

/// A backend, or a description of what is wrong with its settings.
pub(crate) type OpenResult = Result<Box<dyn AuthBackend>, Text>;

/// Network options for connecting to a backend.
#[derive(Clone)]
pub(crate) struct ConnectOptions {
    pub(crate) tls: TlsSource,
    /// Per-request timeout.
    pub(crate) timeout: Duration,
}

impl Kind {
    /// Finds a kind by its name.
    ///
    /// # Errors
    /// Fails if no kind has this name.
    pub fn from_name(name: &str) -> Result<&'static Self, Text> {
        KINDS.iter().find(|kind| kind.name == name).ok_or_else(|| {
            let kinds = KINDS.iter().map(|kind| kind.name).collect::<Vec<_>>().join(", ");
            text!("unknown backend type \"{name}\"; expected one of {kinds}")
        })
    }

    /// Returns this kind's setting definitions, in form order.
    #[must_use]
    pub fn settings(&self) -> Vec<Definition> {
        let catalogue = (self.settings)(Catalogue::default()).with::<CommonSettings>();
        let mut settings: Vec<Definition> = catalogue.iter().cloned().collect();
        settings.sort_by_key(|setting| setting.position);
        settings
    }
}

pub(crate) const TEXT: Check = Check {
    allowed: StaticText("a string of up to 4000 bytes"),
    is_allowed: |text| text.len() <= 4000 && !text.contains('\0'),
};

/// Fails if a setting is empty.
pub(crate) fn require_setting(name: &str, value: &str) -> Result<(), Text> {
    match value.trim() {
        "" => Err(text!("the setting {name} is missing")),
        _ => Ok(()),
    }
}

/// Returns whether `url` points to localhost, where traffic cannot be intercepted.
pub(crate) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}
