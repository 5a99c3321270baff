//! Settings of the proxy.

use limits::Rate;

/// Settings of the proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Name or IP address that clients connect to. Empty: the domain of their host.
    pub address: String,
    /// Bytes per second of one file. Default: no limit.
    pub rate: Rate,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            address: String::new(),
            rate: Rate::per_second(0, 1 << 20),
        }
    }
}
