//! Limits on guesses at the secrets of components (XEP-0114). A component counts like an account: see `lockout/`.

use std::net::SocketAddr;

use crate::Authenticator;
use crate::lockout::{Attempt, Guess, LoginKind, LoginSource};

impl Authenticator {
    /// Counts a handshake of the component of `domain`, and delays it after many wrong ones from the same address.
    /// Returns `false` if the address has guessed too often. The handshake must be refused then, even if it is right.
    #[crate::boxed]
    pub async fn admit_component(&self, domain: &str, peer: SocketAddr, is_right: bool) -> bool {
        let (inner, settings) = (&self.inner, self.settings());
        let (lockout, now) = (&inner.lockout, || inner.clock.now());
        let attempt = Attempt {
            source: LoginSource::new(LoginKind::Xmpp, peer.ip()),
            // No account has an empty name.
            target: lockout.target(domain, ""),
        };
        let Some(delay) = lockout.reserve_turn(attempt, now(), &settings) else {
            return false;
        };
        tokio::time::sleep(delay).await;
        if lockout.is_blocked(attempt, now(), &settings) {
            return false;
        }
        if is_right {
            lockout.record_success(attempt, now());
        } else {
            lockout.record_failure(attempt, None, Guess::Stream(peer), now(), &settings);
        }
        true
    }
}
