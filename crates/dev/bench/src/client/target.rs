//! The server under test and its accounts.

use std::net::SocketAddr;

/// Default number of loopback source addresses.
pub(crate) const SOURCE_ADDRESSES: u16 = 64;

/// Transport and TLS mode for client connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Security {
    /// No encryption.
    Plain,
    /// STARTTLS (RFC 6120 §5).
    Starttls,
    /// Direct TLS (XEP-0368).
    Direct,
    /// WebSocket over TLS at `/ws` (RFC 7395).
    #[value(name = "websocket")]
    WebSocket,
}

/// Templates that derive login credentials from a session number.
#[derive(Clone, Debug)]
pub struct Accounts {
    /// Username template, in which `{n}` is replaced with the account number.
    pub user: String,
    /// Password template. Without `{n}`, all accounts share one password.
    pub password: String,
    /// Resource to bind. An account's additional devices append their number.
    pub resource: String,
    /// Number of accounts in multi-device mode, where session `n` belongs to account `n % count` and enables carbons
    /// (XEP-0280). If `None`, each session has its own account.
    pub multi_device_accounts: Option<usize>,
}

impl Default for Accounts {
    fn default() -> Self {
        Self {
            user: "user{n}".to_owned(),
            password: "bench".to_owned(),
            resource: "bench".to_owned(),
            multi_device_accounts: None,
        }
    }
}

impl Accounts {
    /// Returns the localpart for session `number`.
    #[must_use]
    pub fn user(&self, number: usize) -> String {
        self.user.replace("{n}", &self.account(number).to_string())
    }

    /// Returns the password for session `number`.
    #[must_use]
    pub fn password(&self, number: usize) -> String {
        self.password.replace("{n}", &self.account(number).to_string())
    }

    /// Returns the resource for session `number`.
    #[must_use]
    pub fn resource(&self, number: usize) -> String {
        match self.multi_device_accounts.map(|count| number / count) {
            None | Some(0) => self.resource.clone(),
            Some(device) => format!("{}{device}", self.resource),
        }
    }

    fn account(&self, session: usize) -> usize {
        self.multi_device_accounts.map_or(session, |count| session % count)
    }
}

/// Connection and login parameters for the server under test.
#[derive(Clone, Debug)]
pub struct Target {
    /// The XMPP domain.
    pub domain: String,
    /// Socket addresses to connect to, assigned to accounts round-robin. Must not be empty.
    ///
    /// These are the direct TLS listeners for [`Security::Direct`] and the HTTPS listeners for [`Security::WebSocket`].
    pub addresses: Vec<SocketAddr>,
    /// Transport and TLS mode.
    pub security: Security,
    /// Credentials to log in with.
    pub accounts: Accounts,
    /// Number of loopback source addresses. Several are needed because each has only about 28,000 ephemeral ports, and
    /// servers limit connections per IP address.
    pub sources: u16,
}

impl Target {
    /// Returns the socket address that account `number` connects to.
    #[must_use]
    pub fn address(&self, number: usize) -> SocketAddr {
        self.addresses[number % self.addresses.len()]
    }

    /// Returns the bare JID of account `number`.
    #[must_use]
    pub fn bare_jid(&self, number: usize) -> String {
        format!("{}@{}", self.accounts.user(number), self.domain)
    }
}
