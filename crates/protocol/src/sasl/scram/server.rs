//! The server side of SCRAM.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::message::{FinalMessage, FirstMessage, Gs2Flag};
use super::{Hash, Keys, Output};
use crate::sasl::{Channel, ChannelBinding, Failure, FailureCondition};

/// The connection state needed to validate a client's channel binding flag.
#[derive(Debug, Clone, Copy)]
pub struct ChannelContext<'a> {
    /// Whether the client selected a `-PLUS` mechanism.
    pub plus: bool,
    /// Whether any `-PLUS` mechanism was offered on this connection.
    pub plus_offered: bool,
    /// The connection's channel binding data.
    pub channel: Channel<'a>,
}

/// A parsed client-first-message.
#[derive(Debug)]
pub struct ClientFirst {
    /// Authentication identity, with `saslname` escapes decoded.
    pub username: String,
    /// Authorization identity, if the client requests one.
    pub authzid: Option<String>,
    nonce: String,
    /// The `client-first-message-bare`: the message without its GS2 header.
    first_bare: String,
    /// Expected value of the client-final-message's `c` attribute: the GS2 header followed by the channel binding data.
    binding: Vec<u8>,
}

impl ClientFirst {
    /// Parses the client's first message.
    ///
    /// # Errors
    /// Returns `malformed-request` if the message violates the grammar, or `not-authorized` if its channel binding flag
    /// reveals a downgrade attack.
    pub fn parse(message: &[u8], context: ChannelContext<'_>) -> Result<Self, Failure> {
        let message = std::str::from_utf8(message).map_err(|_| Failure::malformed("message is not valid UTF-8"))?;
        let first = FirstMessage::parse(message)?;
        let data = context.binding_data(first.flag)?;
        let (header, bare) = message.split_at(first.header_bytes);
        Ok(Self {
            username: first.username.into_owned(),
            authzid: first.authzid.map(std::borrow::Cow::into_owned),
            nonce: first.nonce.to_owned(),
            first_bare: bare.to_owned(),
            binding: [header.as_bytes(), data].concat(),
        })
    }

    /// Builds the server-first-message from an account's keys, and returns it with the state needed to verify the
    /// response.
    ///
    /// `nonce` is the server's part of the nonce, which must be fresh, printable and free of commas. `attributes` holds
    /// extension attributes, each with a leading comma, such as those from
    /// [`downgrade::attributes`](crate::sasl::downgrade::attributes).
    #[must_use]
    pub fn challenge(self, hash: Hash, keys: &Keys<'_>, nonce: &str, attributes: &str) -> (String, Exchange) {
        let Self {
            nonce: client_nonce,
            first_bare,
            binding,
            ..
        } = self;
        let nonce = client_nonce + nonce;
        let salt = STANDARD.encode(keys.salt);
        let message = format!("r={nonce},s={salt},i={}{attributes}", keys.iterations);
        let exchange = Exchange {
            hash,
            auth_message_prefix: format!("{first_bare},{message},"),
            nonce,
            binding,
            stored_key: keys.stored_key.to_vec(),
            server_key: keys.server_key.to_vec(),
        };
        (message, exchange)
    }
}

impl<'a> ChannelContext<'a> {
    /// Validates the client's `flag` and returns the channel binding data that the client must send.
    fn binding_data(self, flag: Gs2Flag<'_>) -> Result<&'a [u8], Failure> {
        match flag {
            Gs2Flag::Bound(_) if !self.plus => Err(Failure::malformed(
                "channel binding requires the -PLUS variant of this mechanism",
            )),
            Gs2Flag::Bound(name) => ChannelBinding::ALL
                .into_iter()
                .find(|binding| binding.as_str() == name)
                .and_then(|binding| self.channel.data(binding))
                .ok_or_else(|| Failure::malformed("channel binding type not supported on this connection")),
            _ if self.plus => Err(Failure::malformed("-PLUS mechanisms require channel binding")),
            // RFC 5802 §6: we did offer channel binding, so an attacker must have stripped the offer.
            Gs2Flag::NotOffered if self.plus_offered => Err(Failure::new(
                FailureCondition::NotAuthorized,
                "channel binding was offered, but the client did not see the offer",
            )),
            Gs2Flag::NotOffered | Gs2Flag::Unsupported => Ok(b""),
        }
    }
}

/// Server state while awaiting the client's response to a challenge.
pub struct Exchange {
    hash: Hash,
    /// `client-first-message-bare "," server-first-message ","`, the beginning of `AuthMessage`.
    auth_message_prefix: String,
    nonce: String,
    binding: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl Exchange {
    /// Replaces the keys so that the proof is verified against a different password. The new keys must use the salt
    /// sent in the challenge.
    pub fn replace_keys(&mut self, keys: &Keys<'_>) {
        (self.stored_key, self.server_key) = (keys.stored_key.to_vec(), keys.server_key.to_vec());
    }

    /// Verifies the client-final-message and returns the server-final-message.
    ///
    /// # Errors
    /// Returns `malformed-request` if the message violates the grammar, or `not-authorized` if the proof, nonce or
    /// channel binding is wrong.
    pub fn finish(&self, message: &[u8]) -> Result<String, Failure> {
        let message = std::str::from_utf8(message).map_err(|_| Failure::malformed("message is not valid UTF-8"))?;
        let client_final = FinalMessage::parse(message)?;
        let binding = STANDARD
            .decode(client_final.binding)
            .map_err(|_| Failure::malformed("channel binding is not valid base64"))?;

        let auth_message: [&[u8]; 2] = [
            self.auth_message_prefix.as_bytes(),
            client_final.without_proof.as_bytes(),
        ];
        let is_valid_proof = self.is_valid_proof(client_final.proof, &auth_message);
        if !is_valid_proof || client_final.nonce != self.nonce || binding != self.binding {
            return Err(Failure::not_authorized());
        }

        let signature = self.hash.hmac(&self.server_key, &auth_message);
        Ok(format!("v={}", STANDARD.encode(&*signature)))
    }

    /// Checks the proof (RFC 5802 §3): `H(ClientProof XOR ClientSignature) = StoredKey`.
    fn is_valid_proof(&self, proof: &str, auth_message: &[&[u8]]) -> bool {
        let Ok(proof) = STANDARD.decode(proof) else {
            return false;
        };
        if proof.len() != self.hash.output_bytes() {
            return false;
        }
        let client_key: Output = self.hash.hmac(&self.stored_key, auth_message).xor(&proof);
        self.hash.digest(&client_key).constant_time_eq(&self.stored_key)
    }
}

impl std::fmt::Debug for Exchange {
    /// Omits the keys to keep them out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Exchange")
            .field("hash", &self.hash)
            .finish_non_exhaustive()
    }
}
