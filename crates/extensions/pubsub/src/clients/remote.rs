//! Clients of contacts on other servers, as far as their presence has reached an account with a session here.

use std::collections::HashMap;

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use protocol::Jid;

use super::Capabilities;

/// Maximum number of such clients of one account's contacts. More get no notifications.
const CLIENTS_MAX: usize = 5_000;
/// Maximum number of clients of one contact, whose server can invent them.
const CLIENTS_SHARE: usize = 100;

pub(crate) const REMOTE_CLIENTS: Limit = Limit {
    name: "pubsub_remote_clients",
    subject: "Clients of contacts on other servers that get the notifications of an account",
    unit: Unit::Count,
    bounds: &[
        ("account", Bound::Fixed(CLIENTS_MAX)),
        ("one of its contacts", Bound::Fixed(CLIENTS_SHARE)),
    ],
    excess: "The client gets no notifications.",
};

/// Clients on other servers, by the account that sees their presence.
#[derive(Default)]
pub(crate) struct RemoteClients(Mutex<HashMap<Jid, HashMap<Jid, Capabilities>>>);

impl RemoteClients {
    /// Records what a client has announced in its presence to an account. Returns whether that is new.
    pub(crate) fn add(&self, account: &Jid, client: &Jid, capabilities: Capabilities) -> bool {
        let mut accounts = self.0.lock();
        let clients = accounts.entry(account.clone()).or_default();
        if clients.get(client) == Some(&capabilities) {
            return false;
        }
        let of_contact = || {
            clients
                .keys()
                .filter(|other| other.bare_str() == client.bare_str())
                .count()
        };
        let has_place = clients.contains_key(client) || (clients.len() < CLIENTS_MAX && of_contact() < CLIENTS_SHARE);
        if has_place {
            clients.insert(client.clone(), capabilities);
        } else {
            REMOTE_CLIENTS.count_refusal();
        }
        has_place
    }

    /// Forgets a client that has become unavailable.
    pub(crate) fn remove(&self, account: &Jid, client: &Jid) {
        if let Some(clients) = self.0.lock().get_mut(account) {
            clients.remove(client);
        }
    }

    /// Forgets all clients that an account sees, because it has no session here any more.
    pub(crate) fn remove_account(&self, account: &Jid) {
        self.0.lock().remove(account);
    }

    /// The clients that an account sees.
    pub(crate) fn of(&self, account: &Jid) -> Vec<(Jid, Capabilities)> {
        let accounts = self.0.lock();
        let clients = accounts.get(account).into_iter().flatten();
        clients
            .map(|(client, capabilities)| (client.clone(), capabilities.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{PresenceType, Stanza, xep::disco::Caps};

    use super::*;

    #[test]
    fn a_client_is_known_until_it_is_unavailable() {
        let capabilities = |ver: &str| {
            let caps = Caps {
                hash: Some("sha-1".to_owned()),
                node: "n".to_owned(),
                ver: ver.to_owned(),
            };
            Capabilities::of(&Stanza::presence(PresenceType::Available).child(&caps.to_element())).unwrap()
        };
        let (juliet, romeo): (Jid, Jid) = (
            "juliet@a.example".parse().unwrap(),
            "romeo@b.example/1".parse().unwrap(),
        );
        let clients = RemoteClients::default();
        assert!(clients.add(&juliet, &romeo, capabilities("1")));
        assert!(!clients.add(&juliet, &romeo, capabilities("1")));
        assert!(clients.add(&juliet, &romeo, capabilities("2")));
        assert_eq!(clients.of(&juliet), [(romeo.clone(), capabilities("2"))]);
        clients.remove(&juliet, &romeo);
        assert!(clients.of(&juliet).is_empty());
        clients.add(&juliet, &romeo, capabilities("1"));
        let invented = (0..CLIENTS_MAX).map(|number| format!("tybalt@c.example/{number}").parse::<Jid>().unwrap());
        let added = invented.filter(|client| clients.add(&juliet, client, capabilities("1")));
        assert_eq!(added.count(), CLIENTS_SHARE, "other contacts find places");
        clients.remove_account(&juliet);
        assert!(clients.of(&juliet).is_empty());
    }
}
