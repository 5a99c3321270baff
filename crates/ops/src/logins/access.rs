//! Network restrictions for the console and the API.

use std::net::IpAddr;

use auth::admission::{AllowedNetworks, EntryPoint};
use transport::Network;

use crate::{Actor, logins::ConsoleSettings};
use setting::Value;

/// Property with the allowed networks.
const ALLOWED: &str = "console.allowed";

impl ConsoleSettings {
    /// Whether this IP address may use the console and the API. Addresses of this machine always may.
    #[must_use]
    pub fn is_address_allowed(&self, from: IpAddr) -> bool {
        is_allowed(&self.allowed, from)
    }
}

fn is_allowed(allowed: &[Network], from: IpAddr) -> bool {
    let networks = AllowedNetworks {
        administrators: allowed.to_vec(),
        ..AllowedNetworks::default()
    };
    networks.allows(EntryPoint::ConsoleCookie, from)
}

/// Checks whether a change of `console.allowed` would lock out the actor who makes it. Returns the actor's address in
/// that case.
pub(crate) fn address_blocked(actor: &Actor, property: &str, value: &Value) -> Option<IpAddr> {
    let (from, Value::List(texts)) = (actor.address()?, value) else {
        return None;
    };
    let allowed: Vec<Network> = texts.iter().filter_map(|text| text.parse().ok()).collect();
    (property == ALLOWED && !is_allowed(&allowed, from)).then_some(from)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::Role;

    const OFFICE: &str = "192.0.2.0/24";

    #[test]
    fn only_allowed_networks_and_this_machine_have_access() {
        let check = |allowed: &[&str], from: &str, expected: bool| {
            let allowed: Vec<Network> = allowed.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(
                is_allowed(&allowed, from.parse().unwrap()),
                expected,
                "{allowed:?} {from}"
            );
        };
        check(&[], "198.51.100.7", true);
        check(&[OFFICE], "192.0.2.200", true);
        check(&[OFFICE], "::ffff:192.0.2.200", true);
        check(&[OFFICE], "198.51.100.7", false);
        check(&[OFFICE], "2001:db8::1", false);
        check(&[OFFICE, "2001:db8::/64"], "2001:db8::1", true);
        for machine in ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"] {
            check(&[OFFICE], machine, true);
        }
    }

    #[test]
    fn actor_who_would_be_locked_out_is_detected() {
        let at = |address: &str| Actor::Account {
            jid: "juliet@capulet.example".parse().unwrap(),
            role: Role::Owner,
            address: Some(address.parse().unwrap()),
        };
        let check = |actor: &Actor, property: &str, texts: &[&str], expected: bool| {
            let value = Value::List(texts.iter().map(|text| (*text).to_owned()).collect());
            let is_address_blocked = address_blocked(actor, property, &value).is_some();
            assert_eq!(is_address_blocked, expected, "{actor} {property} {texts:?}");
        };
        check(&at("198.51.100.7"), ALLOWED, &[OFFICE], true);
        check(&at("198.51.100.7"), ALLOWED, &[OFFICE, "198.51.100.7"], false);
        check(&at("198.51.100.7"), ALLOWED, &[], false);
        check(&at("198.51.100.7"), "connections.unlimited", &[OFFICE], false);
        check(&at("::1"), ALLOWED, &[OFFICE], false);
        let local = Actor::Local {
            user: "root".to_owned(),
        };
        check(&local, ALLOWED, &[OFFICE], false);
    }
}
