//! Sources of logins, as they are counted.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use transport::client_network;

/// Kind of a login. Failed logins are counted for each kind separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LoginKind {
    /// A client stream.
    Xmpp,
    /// The web console.
    Console,
    /// The REST API.
    Api,
}

/// The address of a client, and what it logs in to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LoginSource {
    /// Kind of the login.
    pub kind: LoginKind,
    /// An IPv4 address, or the first address of an IPv6 /64.
    pub network: IpAddr,
}

impl LoginKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Xmpp, Self::Console, Self::Api];
}

impl fmt::Display for LoginKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Xmpp => "XMPP",
            Self::Console => "console",
            Self::Api => "API",
        })
    }
}

impl LoginSource {
    /// The source for a client with this address.
    #[must_use]
    pub fn new(kind: LoginKind, address: IpAddr) -> Self {
        Self {
            kind,
            network: client_network(address),
        }
    }
}
