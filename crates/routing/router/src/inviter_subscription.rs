//! Connects a newly invited account to the local user who invited it.

use std::sync::Arc;

use protocol::Jid;
use storage::AccountId;

use crate::Router;

impl Router {
    /// Makes a new account and its inviter mutual contacts. The subscriptions feature notifies their clients.
    pub async fn make_contacts(self: &Arc<Self>, new: (AccountId, &Jid), inviter: (AccountId, &Jid)) {
        let [new, inviter] = [new, inviter].map(|(id, jid)| self.accounts().get_or_insert(id, jid));
        let cx = self.context();
        if let Some(subscriptions) = &self.features().providers().subscriptions {
            subscriptions.account_invited(&cx, &new, &inviter).await;
        }
    }
}
