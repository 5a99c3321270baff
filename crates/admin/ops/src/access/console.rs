//! Console settings, including the network restrictions that also apply to the API.

use std::{net::IpAddr, time::Duration};

use auth::admission::{AllowedNetworks, EntryPoint};
use base::settings::{Check, Choice, Properties, StaticText, Value};
use transport::Network;

use crate::Actor;

/// Admin console properties.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ConsoleSettings {
    /// Administrators are logged out after this period of inactivity. A login always expires after 12 hours.
    #[property("console.idle_timeout_secs", "Console idle timeout", range = 60..=43_200)]
    #[effects(PersistentAccess)]
    #[default(Duration::from_secs(900))]
    pub idle_timeout: Duration,
    /// After this time, critical actions such as granting roles or deleting data require the password again, plus a
    /// code if two-factor authentication is enabled. If set to 0, every critical action requires it.
    #[property("console.reauth_interval_secs", "Re-authentication interval for critical actions", range = 0..=43_200)]
    #[effects(PersistentAccess, FullControl)]
    #[default(Duration::from_secs(600))]
    pub reauth_interval: Duration,
    /// If required, administrators must set up two-factor authentication (2FA) before they can use the console.
    #[property("console.second_factor", "Two-factor authentication for administrators")]
    #[effects(PersistentAccess, FullControl)]
    #[default(SecondFactorPolicy::Optional)]
    pub second_factor: SecondFactorPolicy,
    /// Restricts access to both the console and the API. If the list is empty, any network can access them. Connections
    /// from this machine are always allowed. If the console is behind a proxy, list the proxy in http.proxies.
    #[property("console.allowed", "Networks allowed to access the console", list = Network::CHECK)]
    #[effects(PersistentAccess)]
    pub allowed: Vec<Network>,
    /// Other hostnames under which the console is accessed, such as that of a reverse proxy. The console's IP
    /// addresses, this node's name, the server's domains and the names in its certificate are always allowed.
    #[property("console.hosts", "Additional hostnames for the console", list = HOST_NAMES)]
    #[effects(PersistentAccess)]
    pub hosts: Vec<String>,
    /// Serious warnings, such as a failed node or backup, are sent to all administrators with server-wide access.
    #[property("console.warning_messages", "Send serious warnings as chat messages")]
    #[effects(none)]
    #[default(true)]
    pub sends_warnings: bool,
}

/// Two-factor authentication policy for administrators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecondFactorPolicy {
    /// Each administrator decides.
    Optional,
    /// Every administrator must enroll before using the console.
    Required,
}

impl Choice for SecondFactorPolicy {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Optional, "optional", StaticText("Optional")),
        (Self::Required, "required", StaticText("Required")),
    ];
}

/// Validates a hostname in a property value.
pub const HOST_NAMES: Check = Check {
    allowed: StaticText("hostnames without a port, such as \"console.example.org\""),
    is_allowed: |text| {
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        (1..=253).contains(&text.len()) && text.bytes().all(is_name_byte)
    },
};

/// Name of the property that lists the allowed networks.
const ALLOWED_NETWORKS_PROPERTY: &str = "console.allowed";

impl ConsoleSettings {
    /// Returns whether an IP address may access the console and the API. Loopback addresses are always allowed.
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

/// Returns the actor's IP address if this change to `console.allowed` would lock them out.
pub(crate) fn locked_out_ip(actor: &Actor, property: &str, value: &Value) -> Option<IpAddr> {
    let (from, Value::List(texts)) = (actor.address()?, value) else {
        return None;
    };
    let allowed: Vec<Network> = texts.iter().filter_map(|text| text.parse().ok()).collect();
    (property == ALLOWED_NETWORKS_PROPERTY && !is_allowed(&allowed, from)).then_some(from)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::Role;

    const OFFICE: &str = "192.0.2.0/24";

    #[test]
    fn only_allowed_networks_and_loopback_have_access() {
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
        for loopback in ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"] {
            check(&[OFFICE], loopback, true);
        }
    }

    #[test]
    fn self_lockout_is_detected() {
        let admin_at = |address: &str| Actor::Account {
            jid: "juliet@capulet.example".parse().unwrap(),
            role: Role::Owner,
            address: Some(address.parse().unwrap()),
        };
        let check = |actor: &Actor, property: &str, texts: &[&str], expected: bool| {
            let value = Value::List(texts.iter().map(|text| (*text).to_owned()).collect());
            let is_locked_out = locked_out_ip(actor, property, &value).is_some();
            assert_eq!(is_locked_out, expected, "{actor} {property} {texts:?}");
        };
        check(&admin_at("198.51.100.7"), ALLOWED_NETWORKS_PROPERTY, &[OFFICE], true);
        check(
            &admin_at("198.51.100.7"),
            ALLOWED_NETWORKS_PROPERTY,
            &[OFFICE, "198.51.100.7"],
            false,
        );
        check(&admin_at("198.51.100.7"), ALLOWED_NETWORKS_PROPERTY, &[], false);
        check(&admin_at("198.51.100.7"), "connections.unlimited", &[OFFICE], false);
        check(&admin_at("::1"), ALLOWED_NETWORKS_PROPERTY, &[OFFICE], false);
        let local = Actor::Local {
            user: "root".to_owned(),
        };
        check(&local, ALLOWED_NETWORKS_PROPERTY, &[OFFICE], false);
    }
}
