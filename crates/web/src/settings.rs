//! Settings of HTTP listeners. They can change while a listener runs.

use std::net::IpAddr;

use transport::Network;

use crate::BoshSettings;

/// Settings of all HTTP listeners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpSettings {
    /// HTTP proxies in front of this server. Only they may name the address of a client.
    pub proxies: Vec<Network>,
    /// Origins of the web pages that may connect chat clients, such as `https://chat.example.org`. Empty: all pages.
    pub origins: Vec<String>,
    /// Address at which browsers reach this server, such as `https://chat.example.org`. Empty: the one of each request.
    pub public_url: String,
    /// Public addresses of this server, for clients without DNS (XEP-0487). Empty: none are announced.
    pub public_addresses: Vec<IpAddr>,
    /// Entries of the provider file that only the operator knows, as a JSON object. Empty: none.
    pub provider_details: String,
    /// BOSH sessions. Changes apply to new ones.
    pub bosh: BoshSettings,
}
