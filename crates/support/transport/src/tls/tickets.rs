//! Stateless TLS session resumption with tickets, which lets returning clients use an abbreviated handshake.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::ProducesTickets;

/// A session ticket encrypter with rotatable keys.
///
/// The keys are rotated whenever the certificates change, which forces clients to perform a full handshake. This is
/// necessary because a resumed session's `tls-server-end-point` channel binding must use the original session's
/// certificate (RFC 5929 §4), and the server keeps only the current one.
pub(super) struct Tickets {
    current: ArcSwap<Arc<dyn ProducesTickets>>,
}

impl Tickets {
    pub(super) fn new() -> Result<Self, rustls::Error> {
        Ok(Self {
            current: ArcSwap::from_pointee(Ticketer::new()?),
        })
    }

    /// Replaces the keys, which invalidates all earlier tickets.
    pub(super) fn rotate_keys(&self) -> Result<(), rustls::Error> {
        self.current.store(Arc::new(Ticketer::new()?));
        Ok(())
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        self.current.load().enabled()
    }

    fn lifetime(&self) -> u32 {
        self.current.load().lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.current.load().encrypt(plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.current.load().decrypt(cipher)
    }
}

impl std::fmt::Debug for Tickets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tickets").finish_non_exhaustive()
    }
}
