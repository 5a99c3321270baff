//! Push registrations in memory, and the sessions that they belong to.
//!
//! A registration belongs to the session with its resource. Other nodes know no more of a session than that. So when a
//! client comes back under a new resource, its registrations get that resource.

use std::sync::Arc;

use router::{Account, ClusterState, Core, Directory, Router, Session};
use storage::{Storage, StorageError};

use crate::{Devices, Hibernator};

/// Keeps push registrations in line with the database and with their sessions.
pub struct Registrations {
    storage: Storage,
    directory: Arc<Directory>,
    cluster_state: Arc<ClusterState>,
    hibernator: Arc<Hibernator>,
}

impl Registrations {
    pub(crate) fn new(core: &Core, hibernator: &Arc<Hibernator>) -> Self {
        Self {
            storage: core.storage.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            hibernator: hibernator.clone(),
        }
    }

    /// Changes the push registrations of an account. `change` does that in the database. Then the memory of all nodes
    /// follows.
    ///
    /// # Errors
    /// Those of `change`, or if the database does not answer.
    pub async fn change_push(
        &self,
        router: &Arc<Router>,
        account: &Account,
        change: impl Future<Output = Result<(), StorageError>> + Send,
    ) -> Result<(), StorageError> {
        if account.change_push(&self.storage, change).await? {
            self.notify_of_push(router, account);
        }
        Ok(())
    }

    /// Gives a session the registrations of its device that have another resource. They are those with the id of its
    /// client (XEP-0388), and those of `former_resource`, which the client is known to have had.
    ///
    /// # Errors
    /// If the database does not answer.
    pub(crate) async fn assign_push(
        &self,
        router: &Arc<Router>,
        session: &Session,
        former_resource: Option<&str>,
    ) -> Result<(), StorageError> {
        let (account, client) = (&session.account, &*session.client.id);
        account.profile(&self.storage).await?;
        let mut devices = account.push_devices(|resource| resource != session.resource());
        devices.retain(|device| {
            !client.is_empty() && device.client == client || former_resource == Some(device.resource.as_str())
        });
        for device in devices {
            let services = self.storage.push_services();
            let change = services.set_resource(device.id, session.resource());
            self.change_push(router, account, change).await?;
        }
        Ok(())
    }

    /// Handles that another node has changed the profile of an account. A session here may have lost its registration.
    pub(crate) fn review_push(&self, router: &Arc<Router>, account: Arc<Account>) {
        let sessions = self.directory.sessions(account.jid.as_str());
        if sessions.iter().any(|session| session.has_push()) {
            let router = router.clone();
            self.cluster_state.spawn(async move {
                // A profile that is loaded already does not fail.
                let _ = account.profile(router.storage()).await;
                Devices::of(&router).registrations.notify_of_push(&router, &account);
            });
        }
    }

    /// Tells the account's sessions on this node that [`Session::has_push`] may have changed.
    pub(crate) fn notify_of_push(&self, router: &Arc<Router>, account: &Account) {
        for session in self.directory.sessions(account.jid.as_str()) {
            self.hibernator.on_push_changed(router, &session);
        }
    }
}
