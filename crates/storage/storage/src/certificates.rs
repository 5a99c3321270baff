//! Certificates and their encrypted keys, shared by all nodes. Callers parse the certificates and encrypt the keys.

use std::sync::Arc;

use jiff::Timestamp;

use crate::db::{Db, Row, Sql, Transaction, args};
use crate::{Clock, HostId, StorageError};

/// A host's certificate.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredCertificate {
    /// The host that the certificate is for.
    pub host: HostId,
    /// The host's domain.
    pub domain: String,
    /// The certificate chain, in PEM format.
    pub chain: String,
    /// The private key, encrypted.
    pub sealed_key: Vec<u8>,
    /// Whether the certificate was obtained through ACME or imported.
    pub origin: CertificateOrigin,
    /// When the certificate was stored.
    pub stored_at: Timestamp,
}

/// Origin of a stored certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateOrigin {
    /// Obtained through ACME.
    Acme,
    /// Imported by an administrator.
    Import,
}

/// Storage handle for all hosts' certificates.
#[derive(Clone)]
pub struct StoredCertificates {
    db: Db,
    clock: Arc<dyn Clock>,
}

impl StoredCertificates {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Reads all certificates, sorted by host.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<StoredCertificate>, StorageError> {
        const ALL: &str = "SELECT host_id, domain, chain, sealed_key, source, stored_at FROM certificates \
                           JOIN hosts ON hosts.id = host_id ORDER BY host_id";
        self.db.rows(ALL, args![]).await?.iter().map(read).collect()
    }

    /// Stores a host's certificate, replacing any previous one, and notifies all nodes.
    #[crate::boxed]
    pub async fn put(
        &self,
        host: HostId,
        chain: &str,
        sealed_key: &[u8],
        origin: CertificateOrigin,
    ) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        announce_change(&mut tx).await?;
        put(&mut tx, host, chain, sealed_key, origin, self.clock.now()).await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }

    /// Deletes a host's certificate. Returns `false` if there is none.
    #[crate::boxed]
    pub async fn remove(&self, host: HostId) -> Result<bool, StorageError> {
        const REMOVE: &str = "DELETE FROM certificates WHERE host_id = ?";
        let mut tx = self.db.begin().await?;
        announce_change(&mut tx).await?;
        let was_removed = tx.execute(REMOVE, args![host.get()]).await? > 0;
        tx.commit().await?;
        self.db.notify().await;
        Ok(was_removed)
    }
}

/// Bumps the `certificates` counter so that all nodes notice a change to the certificates or ACME orders.
///
/// Call this first in a transaction, because the counter's row lock serializes changes.
pub(crate) async fn announce_change(tx: &mut Transaction) -> Result<(), StorageError> {
    const INCREMENT: &str = "UPDATE counters SET value = value + 1 WHERE name = 'certificates'";
    tx.execute(INCREMENT, args![]).await.map(|_| ())
}

pub(crate) async fn put(
    tx: &mut Transaction,
    host: HostId,
    chain: &str,
    sealed_key: &[u8],
    origin: CertificateOrigin,
    now: Timestamp,
) -> Result<(), StorageError> {
    const PUT: Sql = Sql::with_mysql(
        "INSERT INTO certificates (host_id, chain, sealed_key, source, stored_at) VALUES (?, ?, ?, ?, ?) \
         ON CONFLICT (host_id) DO UPDATE SET chain = excluded.chain, sealed_key = excluded.sealed_key, \
         source = excluded.source, stored_at = excluded.stored_at",
        "INSERT INTO certificates (host_id, chain, sealed_key, source, stored_at) VALUES (?, ?, ?, ?, ?) \
         ON DUPLICATE KEY UPDATE chain = VALUES(chain), sealed_key = VALUES(sealed_key), source = VALUES(source), \
         stored_at = VALUES(stored_at)",
    );
    let origin = origin.as_str();
    tx.execute(PUT, args![host.get(), chain, sealed_key, origin, now])
        .await
        .map(|_| ())
}

impl CertificateOrigin {
    fn as_str(self) -> &'static str {
        match self {
            Self::Acme => "acme",
            Self::Import => "import",
        }
    }
}

fn read(row: &Row) -> Result<StoredCertificate, StorageError> {
    Ok(StoredCertificate {
        host: HostId::new(row.int(0)?),
        domain: row.text(1)?,
        chain: row.text(2)?,
        sealed_key: row.bytes(3)?,
        origin: match row.text(4)?.as_str() {
            "acme" => CertificateOrigin::Acme,
            _ => CertificateOrigin::Import,
        },
        stored_at: row.time(5)?,
    })
}
