//! Captures per-connection handshake data from rustls callbacks.
//!
//! The unbuffered rustls API saves 4 KiB per idle client, but it has no exporter and does not report which certificate
//! it sent. Both are only available through callbacks that cannot identify their connection. Because the callbacks run
//! on the thread driving the handshake, a thread-local links them to it.

use std::cell::RefCell;
use std::sync::Arc;

use rustls::KeyLog;
use rustls::crypto::tls13::OkmBlock;

use super::certified_key::CertificateAndKey;

/// Data collected during one handshake.
#[derive(Default)]
pub(super) struct HandshakeData {
    /// Host from the stream's `to` attribute, used when the client sends no SNI.
    pub(super) expected_host: Option<String>,
    pub(super) sni: Option<Box<str>>,
    /// The certificate presented to the client.
    pub(super) served: Option<Arc<CertificateAndKey>>,
    pub(super) secret: Option<Secret>,
}

/// Key material for the exporter. `OkmBlock` is zeroized on drop.
pub(super) struct Secret {
    pub(super) client_random: [u8; 32],
    /// The exporter secret in TLS 1.3, or the master secret in TLS 1.2.
    pub(super) block: OkmBlock,
}

thread_local! {
    static CURRENT: RefCell<Option<HandshakeData>> = const { RefCell::new(None) };
}

/// Exposes `data` to the callbacks while `work` drives the connection.
pub(super) fn observe<R>(data: &mut HandshakeData, work: impl FnOnce() -> R) -> R {
    CURRENT.set(Some(std::mem::take(data)));
    let result = work();
    *data = CURRENT.take().unwrap_or_default();
    result
}

pub(super) fn expected_host() -> Option<String> {
    CURRENT.with_borrow(|current| current.as_ref()?.expected_host.clone())
}

pub(super) fn record_certificate(sni: Option<&str>, pair: &Arc<CertificateAndKey>) {
    CURRENT.with_borrow_mut(|current| {
        if let Some(data) = current {
            data.sni = sni.map(Box::from);
            data.served = Some(Arc::clone(pair));
        }
    });
}

/// A `KeyLog` that captures the exporter's key material during `observe`. It never writes secrets to a log.
#[derive(Debug)]
pub(super) struct ExporterKeyLog;

impl KeyLog for ExporterKeyLog {
    fn log(&self, label: &str, client_random: &[u8], secret: &[u8]) {
        let Ok(client_random) = client_random.try_into() else {
            return;
        };
        if !self.will_log(label) || secret.len() > OkmBlock::MAX_LEN {
            return;
        }
        CURRENT.with_borrow_mut(|current| {
            if let Some(data) = current {
                data.secret = Some(Secret {
                    client_random,
                    block: OkmBlock::new(secret),
                });
            }
        });
    }

    fn will_log(&self, label: &str) -> bool {
        matches!(label, "EXPORTER_SECRET" | "CLIENT_RANDOM")
    }
}
