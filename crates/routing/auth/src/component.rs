//! Brute-force protection for the secrets of external components (XEP-0114). Failed handshakes are counted by the
//! `lockout` module, which treats each component like an account.

use std::net::SocketAddr;

use crate::Authenticator;
use crate::lockout::{Attempt, Guess, LoginKind, LoginSource};

impl Authenticator {
    /// Records a handshake for the component at `domain`, delaying it after repeated failures from the same IP address.
    ///
    /// Returns `false` if that IP address has made too many attempts, in which case the caller must reject even a
    /// correct handshake.
    #[crate::boxed]
    pub async fn admit_component(&self, domain: &str, peer: SocketAddr, is_correct: bool) -> bool {
        let inner = &self.inner;
        let settings = self.settings();
        let lockout = &inner.lockout;
        let now = || inner.clock.now();
        let attempt = Attempt {
            source: LoginSource::new(LoginKind::Xmpp, peer.ip()),
            // The empty name cannot collide with an account.
            target: lockout.target(domain, ""),
        };
        let Some(delay) = lockout.schedule_attempt(attempt, now(), &settings) else {
            return false;
        };
        tokio::time::sleep(delay).await;
        if lockout.is_blocked(attempt, now(), &settings) {
            return false;
        }
        if is_correct {
            lockout.record_success(attempt, now());
        } else {
            lockout.record_failure(attempt, None, Guess::Stream(peer), now(), &settings);
        }
        true
    }
}
