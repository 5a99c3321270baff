//! Tracks the clients of contacts on remote servers, so that they can be sent PEP notifications. The clients are
//! learned from the presence that they send to locally connected accounts.

use std::collections::HashMap;

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use protocol::Jid;

use super::Capabilities;

/// Maximum number of remote clients tracked per account. Any others receive no notifications.
const MAX_CLIENTS: usize = 5_000;
/// Maximum number of clients per contact, since a remote server can fabricate resources.
const MAX_CLIENTS_PER_CONTACT: usize = 100;

pub(crate) const REMOTE_CLIENTS: Limit = Limit {
    name: "pubsub_remote_clients",
    subject: "Remote contacts' clients that receive an account's PEP notifications",
    unit: Unit::Count,
    bounds: &[
        ("account", Bound::Fixed(MAX_CLIENTS)),
        ("one of its contacts", Bound::Fixed(MAX_CLIENTS_PER_CONTACT)),
    ],
    when_exceeded: "The client receives no notifications.",
};

/// Remote clients, keyed by the local account that receives their presence.
#[derive(Default)]
pub(crate) struct RemoteClients(Mutex<HashMap<Jid, HashMap<Jid, Capabilities>>>);

impl RemoteClients {
    /// Records the capabilities that `client` advertised to `account`. Returns `false` if they are unchanged or a limit
    /// has been reached.
    pub(crate) fn add(&self, account: &Jid, client: &Jid, capabilities: Capabilities) -> bool {
        let mut accounts = self.0.lock();
        let clients = accounts.entry(account.clone()).or_default();
        if clients.get(client) == Some(&capabilities) {
            return false;
        }
        let count_for_contact = || {
            clients
                .keys()
                .filter(|other| other.bare_str() == client.bare_str())
                .count()
        };
        let has_room = clients.contains_key(client)
            || (clients.len() < MAX_CLIENTS && count_for_contact() < MAX_CLIENTS_PER_CONTACT);
        if has_room {
            clients.insert(client.clone(), capabilities);
        } else {
            REMOTE_CLIENTS.count_rejection();
        }
        has_room
    }

    /// Removes a client that has become unavailable.
    pub(crate) fn remove(&self, account: &Jid, client: &Jid) {
        if let Some(clients) = self.0.lock().get_mut(account) {
            clients.remove(client);
        }
    }

    /// Removes all clients tracked for an account once its last local session has ended.
    pub(crate) fn remove_account(&self, account: &Jid) {
        self.0.lock().remove(account);
    }

    /// Returns the remote clients visible to `account`.
    pub(crate) fn visible_to(&self, account: &Jid) -> Vec<(Jid, Capabilities)> {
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
    fn client_is_tracked_until_unavailable() {
        let capabilities = |ver: &str| {
            let caps = Caps {
                hash: Some("sha-1".to_owned()),
                node: "n".to_owned(),
                ver: ver.to_owned(),
            };
            Capabilities::from_presence(&Stanza::presence(PresenceType::Available).child(&caps.to_element())).unwrap()
        };
        let juliet: Jid = "juliet@a.example".parse().unwrap();
        let romeo: Jid = "romeo@b.example/1".parse().unwrap();
        let clients = RemoteClients::default();
        assert!(clients.add(&juliet, &romeo, capabilities("1")));
        assert!(!clients.add(&juliet, &romeo, capabilities("1")));
        assert!(clients.add(&juliet, &romeo, capabilities("2")));
        assert_eq!(clients.visible_to(&juliet), [(romeo.clone(), capabilities("2"))]);
        clients.remove(&juliet, &romeo);
        assert!(clients.visible_to(&juliet).is_empty());
        clients.add(&juliet, &romeo, capabilities("1"));
        let fabricated = (0..MAX_CLIENTS).map(|number| format!("tybalt@c.example/{number}").parse::<Jid>().unwrap());
        let added = fabricated.filter(|client| clients.add(&juliet, client, capabilities("1")));
        assert_eq!(
            added.count(),
            MAX_CLIENTS_PER_CONTACT,
            "slots should remain for other contacts"
        );
        clients.remove_account(&juliet);
        assert!(clients.visible_to(&juliet).is_empty());
    }
}
