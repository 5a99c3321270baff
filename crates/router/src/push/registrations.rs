//! Push registrations in memory, and the sessions that they belong to.
//!
//! A registration belongs to the session with its resource. Other nodes know no more of a session than that. So when a
//! client comes back under a new resource, its registrations get that resource.

use std::sync::Arc;

use storage::{PushService, StorageError};

use crate::{Account, Context, Router, Session};

impl Account {
    /// Whether a push registration has this resource. False while the profile is not loaded.
    #[must_use]
    pub fn has_push(&self, resource: &str) -> bool {
        let profile = self.loaded();
        profile.is_some_and(|profile| profile.push().iter().any(|device| device.resource == resource))
    }

    /// The registrations whose resource is chosen.
    pub(crate) fn push_devices(&self, is_chosen: impl Fn(&str) -> bool) -> Vec<Arc<PushService>> {
        let Some(profile) = self.loaded() else {
            return Vec::new();
        };
        let all = profile.push();
        let chosen = all.iter().filter(|device| is_chosen(&device.resource));
        chosen.cloned().collect()
    }
}

impl Session {
    /// Whether a push registration (XEP-0357) belongs to the session's device. The inbox is notified when that may have
    /// changed.
    #[must_use]
    pub fn has_push(&self) -> bool {
        self.account.has_push(self.resource())
    }

    pub(super) fn push_devices(&self) -> Vec<Arc<PushService>> {
        self.account.push_devices(|resource| resource == self.resource())
    }
}

impl Router {
    /// Changes the push registrations of an account. `change` does that in the database. Then the memory of all nodes
    /// follows.
    ///
    /// # Errors
    /// Those of `change`, or if the database does not answer.
    pub async fn change_push(
        self: &Arc<Self>,
        account: &Account,
        change: impl Future<Output = Result<(), StorageError>> + Send,
    ) -> Result<(), StorageError> {
        if account.change_push(self.storage(), change).await? {
            self.notify_of_push(account);
        }
        Ok(())
    }

    /// Gives a session the registrations of its device that have another resource. They are those with the id of its
    /// client (XEP-0388), and those of `former_resource`, which the client is known to have had.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn assign_push(
        self: &Arc<Self>,
        session: &Session,
        former_resource: Option<&str>,
    ) -> Result<(), StorageError> {
        let (account, client) = (&session.account, &*session.client.id);
        account.profile(self.storage()).await?;
        let mut devices = account.push_devices(|resource| resource != session.resource());
        devices.retain(|device| {
            !client.is_empty() && device.client == client || former_resource == Some(device.resource.as_str())
        });
        for device in devices {
            let services = self.storage().push_services();
            let change = services.set_resource(device.id, session.resource());
            self.change_push(account, change).await?;
        }
        Ok(())
    }

    /// Handles that another node has changed the profile of an account. A session here may have lost its registration.
    pub(crate) fn review_push(self: &Arc<Self>, account: Arc<Account>) {
        let sessions = self.directory().sessions(account.jid.as_str());
        if sessions.iter().any(|session| session.has_push()) {
            let router = self.clone();
            self.cluster_state().spawn(async move {
                // A profile that is loaded already does not fail.
                let _ = account.profile(router.storage()).await;
                router.notify_of_push(&account);
            });
        }
    }

    /// Tells the account's sessions on this node that [`Session::has_push`] may have changed.
    pub(crate) fn notify_of_push(self: &Arc<Self>, account: &Account) {
        for session in self.directory().sessions(account.jid.as_str()) {
            self.on_push_changed(&session);
        }
    }
}

/// Push registrations.
impl Context {
    /// Changes the push registrations of an account: [`Router::change_push`].
    ///
    /// # Errors
    /// Those of `change`, or if the database does not answer.
    pub async fn change_push(
        &self,
        account: &Account,
        change: impl Future<Output = Result<(), StorageError>> + Send,
    ) -> Result<(), StorageError> {
        self.router.change_push(account, change).await
    }

    /// Gives a session the registrations with the id of its client: [`Router::assign_push`].
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn assign_push(&self, session: &Session) -> Result<(), StorageError> {
        self.router.assign_push(session, None).await
    }
}
