//! Supported SASL mechanisms.

use std::fmt;
use std::str::FromStr;

use super::ChannelBinding;
use super::scram::Hash;

/// A SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Mechanism {
    /// Salted challenge-response authentication (RFC 5802, RFC 7677).
    Scram {
        /// Selects SCRAM-SHA-1 or SCRAM-SHA-256.
        hash: Hash,
        /// Whether this is the `-PLUS` variant, with channel binding.
        plus: bool,
    },
    /// Client certificate authentication (RFC 4422 appendix A).
    External,
    /// Plaintext password authentication (RFC 4616).
    Plain,
    /// OAuth bearer token authentication (RFC 7628).
    OAuthBearer,
    /// Guest access without credentials (RFC 4505).
    Anonymous,
    /// `HT-SHA-256-…` with the given channel binding type, or `HT-SHA-256-NONE` without one.
    HashedToken(Option<ChannelBinding>),
}

/// The error returned when parsing an unsupported mechanism name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown SASL mechanism")]
pub struct UnknownMechanism;

impl Mechanism {
    /// All mechanisms, in order of preference.
    pub const ALL: [Self; 11] = [
        Self::External,
        Self::Scram {
            hash: Hash::Sha256,
            plus: true,
        },
        Self::Scram {
            hash: Hash::Sha1,
            plus: true,
        },
        Self::Scram {
            hash: Hash::Sha256,
            plus: false,
        },
        Self::Scram {
            hash: Hash::Sha1,
            plus: false,
        },
        Self::Plain,
        Self::OAuthBearer,
        Self::Anonymous,
        Self::HashedToken(Some(ChannelBinding::TlsExporter)),
        Self::HashedToken(Some(ChannelBinding::TlsServerEndPoint)),
        Self::HashedToken(None),
    ];

    /// Returns the mechanism's registered name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scram {
                hash: Hash::Sha256,
                plus: true,
            } => "SCRAM-SHA-256-PLUS",
            Self::Scram {
                hash: Hash::Sha256,
                plus: false,
            } => "SCRAM-SHA-256",
            Self::Scram {
                hash: Hash::Sha1,
                plus: true,
            } => "SCRAM-SHA-1-PLUS",
            Self::Scram {
                hash: Hash::Sha1,
                plus: false,
            } => "SCRAM-SHA-1",
            Self::External => "EXTERNAL",
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Anonymous => "ANONYMOUS",
            Self::HashedToken(Some(ChannelBinding::TlsExporter)) => "HT-SHA-256-EXPR",
            Self::HashedToken(Some(ChannelBinding::TlsServerEndPoint)) => "HT-SHA-256-ENDP",
            Self::HashedToken(None) => "HT-SHA-256-NONE",
        }
    }
}

impl FromStr for Mechanism {
    type Err = UnknownMechanism;

    fn from_str(name: &str) -> Result<Self, UnknownMechanism> {
        Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.as_str() == name)
            .ok_or(UnknownMechanism)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_supported_mechanism_names() {
        for mechanism in Mechanism::ALL {
            assert_eq!(mechanism.as_str().parse(), Ok(mechanism));
        }
        for name in ["", "plain", "PLAIN ", "SCRAM-SHA-512", "HT-SHA-256-UNIQ", "DIGEST-MD5"] {
            assert_eq!(name.parse::<Mechanism>(), Err(UnknownMechanism), "{name}");
        }
    }
}
