//! The kinds of sources. A kind is one module with its settings, and one line in [`KINDS`]. Forms, commands and the
//! reference in the manual are made from these.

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

use crate::{AccountSource, source::CommonSettings};

/// The kinds that an operator can add.
pub const KINDS: &[Kind] = &[ldap::KIND, sql::KIND, http::KIND, jwt::KIND, oidc::KIND];

/// A kind of source.
pub struct Kind {
    /// Name in commands and settings.
    pub name: &'static str,
    /// Name in the console.
    pub label: StaticText,
    /// Whether it knows people by name, and checks their passwords. Other kinds have tokens.
    pub checks_passwords: bool,
    /// Whether a new one comes before Hearth's own accounts, and so takes over those with its names. That is safe only
    /// where administrators choose the names.
    pub comes_first: bool,
    /// Number of settings that its form shows at first. It declares the most important ones first.
    pub main_settings: usize,
    settings: fn(Catalogue) -> Catalogue,
    /// Checks the settings. It does not connect yet.
    pub(crate) open: fn(&Values, Network) -> Opened,
}

/// A source, or what is wrong with its settings.
pub(crate) type Opened = Result<Box<dyn AccountSource>, Text>;

/// The way to a source.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) tls: TlsSource,
    /// Time for one request.
    pub(crate) timeout: Duration,
}

impl Kind {
    /// Finds a kind by its name.
    ///
    /// # Errors
    /// If there is none.
    pub fn named(name: &str) -> Result<&'static Self, Text> {
        KINDS.iter().find(|kind| kind.name == name).ok_or_else(|| {
            let kinds = KINDS.iter().map(|kind| kind.name).collect::<Vec<_>>().join(", ");
            text!("\"{name}\" is not a kind of source; the kinds are {kinds}")
        })
    }

    /// Its settings, in the order of a form.
    #[must_use]
    pub fn settings(&self) -> Vec<Definition> {
        let catalogue = (self.settings)(Catalogue::default()).with::<CommonSettings>();
        let mut settings: Vec<Definition> = catalogue.iter().cloned().collect();
        settings.sort_by_key(|setting| setting.place);
        settings
    }
}

pub(crate) const TEXT: Check = Check {
    allowed: StaticText("texts of up to 4000 bytes"),
    is_allowed: |text| text.len() <= 4000 && !text.contains('\0'),
};

/// Fails if a setting is empty.
pub(crate) fn required(name: &str, value: &str) -> Result<(), Text> {
    match value.trim() {
        "" => Err(text!("the setting {name} is missing")),
        _ => Ok(()),
    }
}

/// Whether nobody else can read a connection to this address.
pub(crate) fn is_this_machine(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}
