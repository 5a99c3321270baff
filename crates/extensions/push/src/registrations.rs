//! Keeps cached push registrations (XEP-0357) up to date and associates them with sessions.
//!
//! Each registration stores the JID resource of the session that it belongs to, because the resource is all that other
//! nodes know about the session. When a client reconnects with a new resource, its registrations are updated to match.

use std::sync::Arc;

use router::{Account, ClusterState, Core, Router, Session, SessionDirectory};
use storage::{Storage, StorageError};

use crate::{Devices, Hibernator};

/// Keeps push registrations in sync with the database and with their sessions.
pub struct Registrations {
    storage: Storage,
    directory: Arc<SessionDirectory>,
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

    /// Runs `change`, which modifies the account's push registrations in the database, then updates the cache on all
    /// nodes.
    ///
    /// # Errors
    /// Fails if `change` fails or the database is unavailable.
    pub async fn apply_change(
        &self,
        router: &Arc<Router>,
        account: &Account,
        change: impl Future<Output = Result<(), StorageError>> + Send,
    ) -> Result<(), StorageError> {
        if account.change_push_registrations(&self.storage, change).await? {
            self.notify_sessions(router, account);
        }
        Ok(())
    }

    /// Moves a device's registrations to the session's resource. A registration matches if it has the session's client
    /// ID (XEP-0388) or belongs to `former_resource`, a resource that the client is known to have used.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub(crate) async fn assign_to_session(
        &self,
        router: &Arc<Router>,
        session: &Session,
        former_resource: Option<&str>,
    ) -> Result<(), StorageError> {
        let account = &session.account;
        let client = &*session.client.id;
        account.profile(&self.storage).await?;
        let mut devices = account.push_devices(|resource| resource != session.resource());
        devices.retain(|device| {
            !client.is_empty() && device.client == client || former_resource == Some(device.resource.as_str())
        });
        for device in devices {
            let services = self.storage.push_registrations();
            let change = services.set_resource(device.id, session.resource());
            self.apply_change(router, account, change).await?;
        }
        Ok(())
    }

    /// Reloads an account's cached profile, which includes its push registrations, after another node has changed it.
    /// The change may have removed a local session's registration.
    pub(crate) fn on_profile_invalidated(&self, router: &Arc<Router>, account: Arc<Account>) {
        let sessions = self.directory.sessions(account.jid.as_str());
        if sessions.iter().any(|session| session.has_push()) {
            let router = router.clone();
            self.cluster_state.spawn(async move {
                // This cannot fail once the profile is loaded.
                let _ = account.profile(router.storage()).await;
                Devices::from_router(&router)
                    .registrations
                    .notify_sessions(&router, &account);
            });
        }
    }

    /// Notifies the account's local sessions that [`Session::has_push`] may have changed.
    pub(crate) fn notify_sessions(&self, router: &Arc<Router>, account: &Account) {
        for session in self.directory.sessions(account.jid.as_str()) {
            self.hibernator.on_push_changed(router, &session);
        }
    }
}
