//! The server under test and its accounts.

use std::net::SocketAddr;

/// Number of loopback addresses used as sources of connections.
pub(crate) const SOURCES: u16 = 64;

/// Encryption and protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Security {
    /// No encryption.
    Plain,
    /// RFC 6120 §5.
    Starttls,
    /// XEP-0368: TLS from the first byte.
    Direct,
    /// RFC 7395: WebSocket over TLS, with the path `/ws`.
    #[value(name = "websocket")]
    WebSocket,
}

/// Account names and passwords, made from a number.
#[derive(Clone, Debug)]
pub struct Accounts {
    /// Pattern of user names; `{n}` is replaced by the number.
    pub user: String,
    /// Pattern of passwords; without `{n}` all accounts have the same password.
    pub password: String,
    /// Resource that all clients bind. Further devices of an account add a number to it.
    pub resource: String,
    /// Number of accounts, if each has several devices, which get copies of its messages (XEP-0280). Session `n` then
    /// belongs to account `n % count`. `None`: each session has its own account.
    pub count: Option<usize>,
}

impl Default for Accounts {
    fn default() -> Self {
        Self {
            user: "user{n}".to_owned(),
            password: "bench".to_owned(),
            resource: "bench".to_owned(),
            count: None,
        }
    }
}

impl Accounts {
    /// The localpart of session `number`.
    #[must_use]
    pub fn user(&self, number: usize) -> String {
        self.user.replace("{n}", &self.account(number).to_string())
    }

    /// The password of session `number`.
    #[must_use]
    pub fn password(&self, number: usize) -> String {
        self.password.replace("{n}", &self.account(number).to_string())
    }

    /// The resource of session `number`.
    #[must_use]
    pub fn resource(&self, number: usize) -> String {
        match self.count.map(|count| number / count) {
            None | Some(0) => self.resource.clone(),
            Some(device) => format!("{}{device}", self.resource),
        }
    }

    fn account(&self, session: usize) -> usize {
        self.count.map_or(session, |count| session % count)
    }
}

/// Address of the server, and how to log in.
#[derive(Clone, Debug)]
pub struct Target {
    /// The XMPP domain.
    pub domain: String,
    /// Addresses of the server, at least one; for [`Security::Direct`] those for direct TLS, for
    /// [`Security::WebSocket`] those for HTTPS. A cluster has several addresses, and the accounts use them in turn.
    pub addresses: Vec<SocketAddr>,
    /// Encryption of the connections.
    pub security: Security,
    /// Accounts that log in.
    pub accounts: Accounts,
    /// Number of loopback addresses used as sources of connections. One address has only about 28,000 ports, and
    /// servers limit connections per address.
    pub sources: u16,
}

impl Target {
    /// Server address for account `number`.
    #[must_use]
    pub fn address(&self, number: usize) -> SocketAddr {
        self.addresses[number % self.addresses.len()]
    }

    /// The bare JID of account `number`.
    #[must_use]
    pub fn bare_jid(&self, number: usize) -> String {
        format!("{}@{}", self.accounts.user(number), self.domain)
    }
}
