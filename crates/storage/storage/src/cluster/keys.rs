//! Cluster keys shared by all nodes on a database. The first node creates them.
//!
//! One key signs the announcements with which nodes discover each other. If the nodes are configured with a shared
//! secret, the database also holds the cluster's CA in encrypted form.

use super::{Cluster, with_timeout};
use crate::db::Db;
use crate::{Secrets, StorageError};

/// Name of the secret that holds the cluster CA.
const CA_SECRET: &str = "cluster.authority";
/// Name of the secret that signs announcements.
const ANNOUNCEMENT_KEY_SECRET: &str = "cluster.announcements";

impl Cluster {
    /// Returns the stored CA as opaque bytes, inserting `candidate` if there is none. If callers race, they all get the
    /// first candidate stored.
    #[crate::boxed]
    pub async fn ca_or_insert(&self, candidate: &[u8]) -> Result<Vec<u8>, StorageError> {
        let secrets = self.secrets();
        with_timeout(&self.db, secrets.get_or_create(CA_SECRET, || candidate.to_vec())).await
    }

    /// Reads the stored CA, if any.
    #[crate::boxed]
    pub async fn ca(&self) -> Result<Option<Vec<u8>>, StorageError> {
        with_timeout(&self.db, self.secrets().get(CA_SECRET)).await
    }

    /// Returns the key that signs socket address announcements. Inserts `candidate` if there is none, like
    /// [`Cluster::ca_or_insert`].
    #[crate::boxed]
    pub async fn announcement_key(&self, candidate: &[u8]) -> Result<Vec<u8>, StorageError> {
        let secrets = self.secrets();
        with_timeout(
            &self.db,
            secrets.get_or_create(ANNOUNCEMENT_KEY_SECRET, || candidate.to_vec()),
        )
        .await
    }

    fn secrets(&self) -> Secrets {
        Secrets::new(Db::clone(&self.db))
    }
}
