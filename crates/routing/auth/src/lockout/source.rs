//! The keys under which failed logins are counted.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use transport::client_network;

/// The interface that a client logs in to. Failed logins are counted separately for each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LoginKind {
    /// A client stream.
    Xmpp,
    /// The admin console.
    Console,
    /// The REST API.
    Api,
}

/// A client's network, combined with the interface it logs in to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LoginSource {
    /// The interface that the client logs in to.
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
    /// Creates the source for a client at `address`, truncating IPv6 addresses to their /64.
    #[must_use]
    pub fn new(kind: LoginKind, address: IpAddr) -> Self {
        Self {
            kind,
            network: client_network(address),
        }
    }
}
