//! Channel binding (RFC 5056): ties a login to its TLS connection.

use std::fmt;

/// A channel binding type for TLS 1.2 and 1.3 (XEP-0440). `tls-unique` is omitted because it is undefined for TLS 1.3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChannelBinding {
    /// Keying material exported from the connection (RFC 9266).
    TlsExporter,
    /// A hash of the server's certificate (RFC 5929 §4). XEP-0440 requires all servers to support this type.
    TlsServerEndPoint,
}

impl ChannelBinding {
    /// All types, strongest first.
    pub const ALL: [Self; 2] = [Self::TlsExporter, Self::TlsServerEndPoint];

    /// Returns the IANA-registered name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::TlsExporter => "tls-exporter",
            Self::TlsServerEndPoint => "tls-server-end-point",
        }
    }
}

impl fmt::Display for ChannelBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The channel binding data available on a TLS connection.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Channel<'a> {
    /// 32 bytes of keying material exported with the label `EXPORTER-Channel-Binding` (RFC 9266).
    pub tls_exporter: Option<&'a [u8]>,
    /// Hash of the server's certificate (RFC 5929 §4.1).
    pub tls_server_end_point: Option<&'a [u8]>,
}

impl<'a> Channel<'a> {
    /// Returns the data for `binding`, or `None` if the connection does not support that type.
    #[must_use]
    pub fn data(self, binding: ChannelBinding) -> Option<&'a [u8]> {
        match binding {
            ChannelBinding::TlsExporter => self.tls_exporter,
            ChannelBinding::TlsServerEndPoint => self.tls_server_end_point,
        }
    }

    /// Iterates over the types this connection supports, strongest first.
    pub fn types(self) -> impl Iterator<Item = ChannelBinding> {
        ChannelBinding::ALL
            .into_iter()
            .filter(move |binding| self.data(*binding).is_some())
    }
}

impl fmt::Debug for Channel<'_> {
    /// Omits the keying material to keep it out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.types()).finish()
    }
}
