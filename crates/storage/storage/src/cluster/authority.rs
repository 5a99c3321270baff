//! Keys that all servers of a database share for their cluster: an encrypted certificate authority, if they have a
//! common secret, and the key that signs announcements. The first server creates them.

use super::{Cluster, with_timeout};
use crate::db::Db;
use crate::{Secrets, StorageError};

/// Name of the secret that contains the authority.
const AUTHORITY: &str = "cluster.authority";
/// Name of the secret that signs announcements.
const ANNOUNCEMENTS: &str = "cluster.announcements";

impl Cluster {
    /// Reads the stored authority. If there is none, stores `candidate` and returns it. Of several concurrent
    /// candidates, the first one stored is returned to all callers. The content is not interpreted here.
    #[crate::boxed]
    pub async fn ca_or_insert(&self, candidate: &[u8]) -> Result<Vec<u8>, StorageError> {
        let secrets = self.secrets();
        with_timeout(&self.db, secrets.get_or_create(AUTHORITY, || candidate.to_vec())).await
    }

    /// Reads the authority; `None` if there is none.
    #[crate::boxed]
    pub async fn ca(&self) -> Result<Option<Vec<u8>>, StorageError> {
        with_timeout(&self.db, self.secrets().get(AUTHORITY)).await
    }

    /// Reads the key that signs announcements of addresses. If there is none, stores `candidate` and returns it, as
    /// [`Cluster::ca_or_insert`] does.
    #[crate::boxed]
    pub async fn announcement_key(&self, candidate: &[u8]) -> Result<Vec<u8>, StorageError> {
        let secrets = self.secrets();
        with_timeout(&self.db, secrets.get_or_create(ANNOUNCEMENTS, || candidate.to_vec())).await
    }

    fn secrets(&self) -> Secrets {
        Secrets::new(Db::clone(&self.db))
    }
}
