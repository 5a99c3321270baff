//! The targets. The first lines of each file describe its input and its rules.

pub(crate) mod backup;
pub(crate) mod bosh;
pub(crate) mod dialback;
mod http;
pub(crate) mod import;
pub(crate) mod parsers;
pub(crate) mod socks5;
pub(crate) mod stanzas;
pub(crate) mod websocket;
