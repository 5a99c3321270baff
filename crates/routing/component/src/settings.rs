//! Properties for external components.

use std::{fmt, str::FromStr, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use base::settings::{Check, Properties, StaticText};
use protocol::Jid;

use crate::Privileges;

/// Settings that may change at any time. After a change, call [`Server::register_domains`](crate::Server::register_domains).
pub type LiveSettings = base::settings::Live<Settings>;

const MAX_SECRET_BYTES: usize = 200;
/// The CLI command that manages secrets and privileges.
const COMMAND: &str = "hearth component";

/// Components that may connect, and their limits.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Only these components may connect (XEP-0114), each with its own secret. To generate a secret, use the Components
    /// page or hearth component add.
    #[property("components.secrets", "Component secrets", list = COMPONENTS, managed_by = COMMAND)]
    #[effects(PersistentAccess)]
    pub components: Vec<ComponentSecret>,
    /// Enter the domain of each component that guests may use.
    #[property("components.for_guests", "Components available to guests", list = router::DOMAIN_LIST_VALIDATOR)]
    #[effects(none)]
    pub for_guests: Vec<String>,
    /// Lets components act on behalf of users (XEP-0356). The privileges are gateway, roster, roster-get, message,
    /// presence, upload, iq:NAMESPACE and iq-get:NAMESPACE. They apply to the component's parent host, unless
    /// host:DOMAIN or host:* names other hosts.
    #[property("components.privileges", "Component privileges", list = PRIVILEGES, managed_by = COMMAND)]
    #[effects(RevealsContent, PersistentAccess)]
    pub privileges: Vec<Privileges>,
    /// Time allowed for a component to respond to a ping, from 1 second to 1 minute. Defaults to 5 seconds.
    #[default(Duration::from_secs(5))]
    pub ping_timeout: Duration,
}

/// A component's shared secret, written as `gateway.example.org=secret`.
#[derive(Clone, PartialEq, Eq)]
pub struct ComponentSecret {
    /// The component's normalized domain.
    pub domain: String,
    /// Up to 200 printable ASCII characters. Characters that XML escapes are not allowed, because implementations
    /// disagree on how to hash them.
    pub secret: String,
}

/// Error parsing a `ComponentSecret`. It omits the input, which may contain the secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid component secret; expected a value such as gateway.example.org=secret")]
pub struct InvalidComponentSecret;

impl Settings {
    /// Wraps the settings in a shared handle that can be updated at runtime.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        Arc::new(ArcSwap::from_pointee(self))
    }

    /// Returns whether guests may send stanzas to the component at `domain`.
    pub(crate) fn allows_guests(&self, domain: &str) -> bool {
        let mut listed = self.for_guests.iter().filter_map(|text| text.parse::<Jid>().ok());
        listed.any(|jid| jid.as_str() == domain)
    }

    /// Returns the privileges granted to the component at `domain`, if any.
    #[must_use]
    pub fn privileges_for(&self, domain: &str) -> Option<&Privileges> {
        self.privileges.iter().find(|privileges| privileges.domain == domain)
    }

    /// Returns the secret for `domain`, or `None` if no such component is configured.
    pub(crate) fn secret_for(&self, domain: &str) -> Option<&str> {
        let found = self.components.iter().find(|component| component.domain == domain);
        found.map(|component| component.secret.as_str())
    }
}

impl FromStr for ComponentSecret {
    type Err = InvalidComponentSecret;

    fn from_str(text: &str) -> Result<Self, InvalidComponentSecret> {
        let (domain, secret) = text.split_once('=').ok_or(InvalidComponentSecret)?;
        let jid = Jid::from_parts(None, domain, None).map_err(|_| InvalidComponentSecret)?;
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b",&<>'\"".contains(&byte);
        if secret.is_empty() || secret.len() > MAX_SECRET_BYTES || !secret.bytes().all(is_allowed) {
            return Err(InvalidComponentSecret);
        }
        Ok(Self {
            domain: jid.domain().to_owned(),
            secret: secret.to_owned(),
        })
    }
}

impl fmt::Display for ComponentSecret {
    /// Formats the property value, including the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.domain, self.secret)
    }
}

impl fmt::Debug for ComponentSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComponentSecret")
            .field("domain", &self.domain)
            .finish_non_exhaustive()
    }
}

const PRIVILEGES: Check = Check {
    allowed: StaticText(
        "domains with privileges, such as \"gateway.example.org=roster message\"; the privileges are gateway, roster, \
         roster-get, message, presence, upload, iq:NAMESPACE, iq-get:NAMESPACE and host:DOMAIN",
    ),
    is_allowed: |text| text.parse::<Privileges>().is_ok(),
};

const COMPONENTS: Check = Check {
    allowed: StaticText("domains with a secret, such as \"gateway.example.org=secret\""),
    is_allowed: |text| text.parse::<ComponentSecret>().is_ok(),
};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn secret_round_trips_and_is_redacted_in_debug() {
        let component: ComponentSecret = "Gateway.Example.org=a=b/c+".parse().unwrap();
        assert_eq!(
            (component.domain.as_str(), component.secret.as_str()),
            ("gateway.example.org", "a=b/c+")
        );
        assert_eq!(component.to_string(), "gateway.example.org=a=b/c+");
        assert!(!format!("{component:?}").contains("a=b"));
        for text in [
            "",
            "a.example",
            "a.example=",
            "=x",
            "x@a.example=x",
            "a.example=x y",
            "a.example=x,y",
            "a.example=x&y",
        ] {
            assert_eq!(text.parse::<ComponentSecret>(), Err(InvalidComponentSecret), "{text:?}");
        }
        assert!(
            format!("a.example={}", "x".repeat(MAX_SECRET_BYTES + 1))
                .parse::<ComponentSecret>()
                .is_err()
        );
    }
}
