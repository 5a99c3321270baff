//! The client side of SCRAM, used by tests, probes and outbound connections.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::message::{escape_name, parse_server_first};
use super::{DerivedKeys, Hash};
use crate::sasl::ChannelBinding;

/// Client state for one SCRAM exchange.
#[derive(Debug)]
pub struct Client {
    hash: Hash,
    gs2_header: String,
    channel_data: Vec<u8>,
    /// The `client-first-message-bare`: the first message without its GS2 header.
    first_bare: String,
    nonce: String,
}

/// The reason a server challenge is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The challenge violates the grammar.
    #[error("malformed server challenge")]
    Malformed,
    /// The server's nonce does not extend the client's, so the challenge belongs to a different exchange.
    #[error("server nonce does not extend the client nonce")]
    NonceMismatch,
}

impl Client {
    /// Starts an exchange without channel binding. `nonce` must never be reused.
    #[must_use]
    pub fn new(hash: Hash, username: &str, nonce: &str) -> Self {
        Self {
            hash,
            gs2_header: "n,,".to_owned(),
            channel_data: Vec::new(),
            first_bare: format!("n={},r={nonce}", escape_name(username)),
            nonce: nonce.to_owned(),
        }
    }

    /// Adds channel binding, for the `-PLUS` mechanisms.
    #[must_use]
    pub fn with_channel_binding(mut self, binding: ChannelBinding, data: &[u8]) -> Self {
        self.gs2_header = format!("p={binding},,");
        self.channel_data = data.to_vec();
        self
    }

    /// Overrides the GS2 header. Use `y,,` to signal that the server offered no channel binding, or `n,a=…,` to request
    /// an authorization identity.
    #[must_use]
    pub fn with_header(mut self, header: &str) -> Self {
        header.clone_into(&mut self.gs2_header);
        self
    }

    /// Returns the client-first-message.
    #[must_use]
    pub fn first_message(&self) -> String {
        format!("{}{}", self.gs2_header, self.first_bare)
    }

    /// Returns the client-final-message for `challenge`, along with the expected server-final-message.
    ///
    /// # Errors
    /// Fails if the challenge is malformed or belongs to a different exchange.
    pub fn respond(&self, challenge: &str, password: &str) -> Result<(String, String), ClientError> {
        let (nonce, salt, iterations) = parse_server_first(challenge).map_err(|_| ClientError::Malformed)?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(ClientError::NonceMismatch);
        }
        let salt = STANDARD.decode(salt).map_err(|_| ClientError::Malformed)?;
        let iterations = iterations.parse().map_err(|_| ClientError::Malformed)?;

        let keys = DerivedKeys::from_password(self.hash, password, &salt, iterations);
        let binding = STANDARD.encode([self.gs2_header.as_bytes(), &self.channel_data].concat());
        let without_proof = format!("c={binding},r={nonce}");
        let auth_message = format!("{},{challenge},{without_proof}", self.first_bare);
        let signature = self.hash.hmac(&keys.stored_key, &[auth_message.as_bytes()]);
        let proof = STANDARD.encode(&*keys.client_key.xor(&signature));
        let verifier = self.hash.hmac(&keys.server_key, &[auth_message.as_bytes()]);
        Ok((
            format!("{without_proof},p={proof}"),
            format!("v={}", STANDARD.encode(&*verifier)),
        ))
    }
}
