//! Data that rustls passes to callbacks during a handshake, stored for the connection it belongs to.
//!
//! rustls' unbuffered connection saves 4 KiB for each idle client. But it has no exporter, and does not report which
//! certificate it sent. Both values pass through callbacks that do not know their connection. The callbacks run on the
//! thread that drives the connection, so a thread-local record connects them.

use std::cell::RefCell;
use std::sync::Arc;

use rustls::KeyLog;
use rustls::crypto::tls13::OkmBlock;

use super::certified_key::CertificateAndKey;

/// Data collected during one handshake.
#[derive(Default)]
pub(super) struct Notes {
    /// Host from the stream's `to`, for clients that send no SNI.
    pub(super) expected_host: Option<String>,
    pub(super) sni: Option<Box<str>>,
    pub(super) served: Option<Arc<CertificateAndKey>>,
    pub(super) secret: Option<Secret>,
}

/// Input of the exporter. `OkmBlock` is wiped when dropped.
pub(super) struct Secret {
    pub(super) client_random: [u8; 32],
    /// TLS 1.3: the exporter secret. TLS 1.2: the master secret.
    pub(super) block: OkmBlock,
}

thread_local! {
    static PINNED: RefCell<Option<Notes>> = const { RefCell::new(None) };
}

/// Makes `notes` available to the callbacks while `work` drives their connection.
pub(super) fn observe<R>(notes: &mut Notes, work: impl FnOnce() -> R) -> R {
    PINNED.set(Some(std::mem::take(notes)));
    let result = work();
    *notes = PINNED.take().unwrap_or_default();
    result
}

pub(super) fn expected_host() -> Option<String> {
    PINNED.with_borrow(|notes| notes.as_ref()?.expected_host.clone())
}

pub(super) fn record_certificate(sni: Option<&str>, pair: &Arc<CertificateAndKey>) {
    PINNED.with_borrow_mut(|notes| {
        if let Some(notes) = notes {
            notes.sni = sni.map(Box::from);
            notes.served = Some(Arc::clone(pair));
        }
    });
}

/// Key log that writes no log: it records the exporter's input, and only while a handshake is observed.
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
        PINNED.with_borrow_mut(|notes| {
            if let Some(notes) = notes {
                notes.secret = Some(Secret {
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
