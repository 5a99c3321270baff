//! Console settings, including the network restrictions that also apply to the API.

use std::{net::IpAddr, time::Duration};

use auth::admission::{AllowedNetworks, EntryPoint};
use base::settings::{Check, Choice, Properties, StaticText, Value};
use transport::Network;

use crate::Actor;

/// Settings of the console.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ConsoleSettings {
    /// Only time without activity counts. A login always ends after 12 hours.
    #[property("console.idle_timeout_secs", "Administrators are logged out after", range = 60..=43_200)]
    #[effects(LastingAccess)]
    #[default(Duration::from_secs(900))]
    pub idle_timeout: Duration,
    /// Critical actions include granting rights and deleting. After this time, the console asks again for the password,
    /// and for a code if a second factor is set up. 0: ask every time.
    #[property("console.reauth_interval_secs", "Critical actions need the password again after", range = 0..=43_200)]
    #[effects(LastingAccess, FullControl)]
    #[default(Duration::from_secs(600))]
    pub proof_lasts: Duration,
    /// If required, administrators without a second factor must set one up before they can continue in the console.
    #[property("console.second_factor", "Second factor for administrators")]
    #[effects(LastingAccess, FullControl)]
    #[default(SecondFactorRule::Optional)]
    pub second_factor: SecondFactorRule,
    /// Also applies to the API. This machine is always allowed. Empty: all networks. If the console is behind a proxy,
    /// list the proxy in http.proxies.
    #[property("console.allowed", "Networks that may use the console", list = Network::CHECK)]
    #[effects(LastingAccess)]
    pub allowed: Vec<Network>,
    /// For example, the name of a proxy in front of the console. The console's addresses, this server's name, its
    /// domains and the names in its certificate are always allowed.
    #[property("console.hosts", "Additional host names for the console", list = HOST_NAMES)]
    #[effects(LastingAccess)]
    pub hosts: Vec<String>,
    /// Serious warnings, such as a failed server or backup, go to all administrators who can see the whole server.
    #[property("console.warning_messages", "Send serious warnings as chat messages")]
    #[effects(none)]
    #[default(true)]
    pub sends_warnings: bool,
}

/// Rule for second factors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecondFactorRule {
    /// Each administrator decides.
    Optional,
    /// Every administrator needs one, and must set it up before anything else.
    Required,
}

impl Choice for SecondFactorRule {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Optional, "optional", StaticText("Optional")),
        (Self::Required, "required", StaticText("Required")),
    ];
}

/// Validates a host name in a property.
pub const HOST_NAMES: Check = Check {
    allowed: StaticText("host names without a port, such as \"console.example.org\""),
    is_allowed: |text| {
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        (1..=253).contains(&text.len()) && text.bytes().all(is_name_byte)
    },
};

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
