//! Settings of the proxy.

use limits::Rate;
use setting::{Check, Properties, StaticText};

/// Settings of the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Name or IP address at which clients reach the proxy for files between them (XEP-0065). Empty: the domain of
    /// their host. In a cluster, each server needs an address of its own. The setting proxy65.listen turns the proxy
    /// on.
    #[property("proxy65.address", "Address of the proxy for files between clients", text = PROXY)]
    pub address: String,
    /// Bytes per second of one file.
    #[property(
        "proxy65.bytes_per_second", "Maximum speed of a file between clients", part = amount, range = 0..=1_073_741_824,
        description = "Bytes per second of one file that the proxy passes on. 0 means no limit."
    )]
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
