//! The `proxy65.*` properties.

use base::{
    limits::Rate,
    settings::{Check, Properties, StaticText},
};

/// File transfer proxy settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Hostname or IP address that clients use to reach the proxy (XEP-0065). Leave empty to use their host's domain.
    /// In a cluster, each node needs its own value. To enable the proxy, set proxy65.listen.
    #[property("proxy65.address", "File transfer proxy hostname", text = HOSTNAME_OR_IP)]
    #[effects(RevealsContent, PersistentAccess)]
    pub address: String,
    /// Bandwidth limit per transfer, in bytes per second.
    #[property(
        "proxy65.bytes_per_second", "Maximum file transfer speed", part = amount, range = 0..=1_073_741_824,
        description = "Bytes per second for each file that passes through the proxy, and for each client's in-band transfers \
             to local users. 0 means no limit."
    )]
    #[effects(none)]
    #[default(Rate::per_second(0, 1 << 20))]
    pub rate: Rate,
}

const HOSTNAME_OR_IP: Check = Check {
    allowed: StaticText("a hostname, an IP address or an empty string"),
    is_allowed: |text| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".:-".contains(&byte);
        text.len() <= 253 && text.bytes().all(is_allowed)
    },
};
