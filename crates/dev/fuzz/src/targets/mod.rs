//! The fuzz targets. Each module documents its input format and the invariants it checks.

pub(crate) mod backup;
pub(crate) mod bosh;
pub(crate) mod dialback;
mod http;
pub(crate) mod import;
pub(crate) mod parsers;
pub(crate) mod socks5;
pub(crate) mod stanzas;
pub(crate) mod websocket;
