//! New accounts whose users were invited by another user of this server. Both become contacts.

use std::sync::Arc;

use protocol::Jid;
use storage::AccountId;

use crate::Router;

impl Router {
    /// Makes a new account and the one that invited it contacts of each other. The features inform their clients.
    pub async fn make_contacts(self: &Arc<Self>, new: (AccountId, &Jid), inviter: (AccountId, &Jid)) {
        let [new, inviter] = [new, inviter].map(|(id, jid)| self.accounts().get_or_insert(id, jid));
        let cx = self.context();
        if let Some(subscriptions) = &self.features().ports().subscriptions {
            subscriptions.account_invited(&cx, &new, &inviter).await;
        }
    }
}
