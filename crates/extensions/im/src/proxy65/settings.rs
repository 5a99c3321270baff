//! Settings of the proxy.

use base::{
    limits::Rate,
    settings::{Check, Properties, StaticText},
};

/// Settings of the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Host name or IP address at which clients reach the proxy (XEP-0065). Empty: the domain of their host. In a
    /// cluster, each server needs its own address. To turn the proxy on, set proxy65.listen.
    #[property("proxy65.address", "File transfer proxy address", text = PROXY)]
    #[effects(RevealsContent, LastingAccess)]
    pub address: String,
    /// Bytes per second of one file.
    #[property(
        "proxy65.bytes_per_second", "Maximum file transfer speed", part = amount, range = 0..=1_073_741_824,
        description = "Bytes per second for each file that passes through the proxy. 0 means no limit."
    )]
    #[effects(none)]
    #[default(Rate::per_second(0, 1 << 20))]
    pub rate: Rate,
}

const PROXY: Check = Check {
    allowed: StaticText("a host name or an IP address, or nothing"),
    is_allowed: |text| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".:-".contains(&byte);
        text.len() <= 253 && text.bytes().all(is_allowed)
    },
};
