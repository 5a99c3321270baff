//! The SASL mechanism for the server's self-test, in which a node logs in as a client to itself or to a peer. It
//! authenticates by proving that it holds the encryption key that all nodes share.
//!
//! The accepting node sends a random challenge, and the connecting node responds with its HMAC. No account is involved,
//! so this works with any authentication backend. Nothing is stored, and a response cannot be replayed on another
//! stream. The mechanism is never advertised.

use protocol::Jid;
use protocol::sasl::{Failure, anonymous, scram::Hash};
use subtle::ConstantTimeEq as _;

use crate::{AuthenticatedClient, Authenticator, random};

/// Name of the SASL mechanism.
pub const SELF_TEST_MECHANISM: &str = "X-HEARTH-SELF-TEST";

impl Authenticator {
    /// Returns a new challenge.
    #[must_use]
    pub fn self_test_challenge(&self) -> [u8; 32] {
        random::bytes(&*self.inner.random)
    }

    /// Computes the response to a challenge from `host`. Returns `None` if this node lacks the encryption key.
    #[crate::boxed]
    pub async fn self_test_response(&self, host: &str, challenge: &[u8]) -> Option<Vec<u8>> {
        let pepper = self.inner.token_pepper.as_ref()?.get().await?;
        let key = Hash::Sha256.hmac(&pepper, &[SELF_TEST_MECHANISM.as_bytes()]);
        Some(Hash::Sha256.hmac(&key, &[host.as_bytes(), b"\0", challenge]).to_vec())
    }

    /// Verifies a challenge response and assigns the client a random JID on `host`.
    ///
    /// # Errors
    /// Returns `not-authorized` if the response is wrong or this node lacks the encryption key.
    #[crate::boxed]
    pub async fn check_self_test(
        &self,
        host: &str,
        challenge: &[u8],
        response: &[u8],
    ) -> Result<AuthenticatedClient, Failure> {
        let expected = self.self_test_response(host, challenge).await;
        if !expected.is_some_and(|expected| bool::from(expected.as_slice().ct_eq(response))) {
            return Err(Failure::not_authorized());
        }
        let localpart = anonymous::guest_name(&random::bytes(&*self.inner.random));
        let jid = Jid::from_parts(Some(&localpart), host, None).map_err(|_| Failure::not_authorized())?;
        Ok(AuthenticatedClient {
            is_self_test: true,
            ..AuthenticatedClient::guest(jid)
        })
    }
}
