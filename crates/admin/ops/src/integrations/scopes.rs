//! Scopes, which restrict an API token to specific actions.

use std::{fmt, str::FromStr};

use protocol::Jid;

use crate::{access::is_valid_name, lookup::parse_account_jid, operation::prelude::*};

/// A single permission granted to a scoped token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// `send:bot@example.org`: send messages as this account.
    Send(Jid),
    /// `send:*`: send messages as any account. Every message is recorded in the audit log.
    SendAsAny,
    /// `events:NAME`: read this feed.
    Events(String),
}

impl FromStr for Scope {
    type Err = Text;

    fn from_str(scope: &str) -> Result<Self, Text> {
        let parsed = match scope.split_once(':') {
            Some(("send", "*")) => Some(Self::SendAsAny),
            Some(("send", address)) => parse_account_jid(address).ok().map(|(jid, _)| Self::Send(jid)),
            Some(("events", feed)) => is_valid_name(feed).then(|| Self::Events(feed.to_owned())),
            _ => None,
        };
        parsed.ok_or_else(|| text!("{scope} is not a valid scope. Use send:JID, send:* or events:FEED."))
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Send(account) => write!(f, "send:{account}"),
            Self::SendAsAny => f.write_str("send:*"),
            Self::Events(feed) => write!(f, "events:{feed}"),
        }
    }
}
