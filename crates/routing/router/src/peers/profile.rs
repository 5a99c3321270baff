//! Fetches an account's profile (its roster, blocklist, preferences and push registrations) from peers while the
//! database is slow or down.
//!
//! Nodes on which the account has sessions keep its roster and blocklist in memory, so even a first message can reach
//! an online contact without the database.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use storage::{AccountId, ArchivePreferences, PushRegistration, RosterItem, Storage, StorageError, StrangerPolicy};

use super::{ClusterState, frame::FindProfile};
use crate::{Account, Contact, Forwarder, account::Profile};

/// Time to wait for the database before querying peers.
const DATABASE_TIMEOUT: Duration = Duration::from_millis(250);
/// Time allowed for peers to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum response size, chosen so that every link accepts it. Larger profiles must be loaded from the database.
const RESPONSE_MAX_BYTES: usize = 1000 * 1024;

/// Response to [`FindProfile`].
#[derive(Serialize, Deserialize)]
pub(crate) struct ProfileReply {
    contacts: Vec<RosterItem>,
    blocked: Vec<String>,
    archive: Option<ArchivePreferences>,
    strangers: Option<StrangerPolicy>,
    push: Vec<PushRegistration>,
    registered_rooms: Vec<(String, String)>,
}

impl Profile {
    /// Loads the profile from the database, falling back to peers if that fails or is slow.
    pub(crate) async fn find(
        account: &Account,
        cluster_state: &ClusterState,
        storage: &Storage,
    ) -> Result<Self, StorageError> {
        let query = Self::load(account, storage);
        if cluster_state.is_standalone() {
            return query.await;
        }
        tokio::pin!(query);
        let result = tokio::time::timeout(DATABASE_TIMEOUT, &mut query).await;
        let from_nodes = async {
            let profile = fetch_from_peers(account, cluster_state).await?;
            account.correspondents.load_in_background(storage, account.id);
            Some(profile)
        };
        match result {
            Ok(Ok(profile)) => Ok(profile),
            Ok(Err(error)) => from_nodes.await.ok_or(error),
            Err(_) => match from_nodes.await {
                Some(profile) => Ok(profile),
                None => query.await,
            },
        }
    }
}

async fn fetch_from_peers(account: &Account, cluster_state: &ClusterState) -> Option<Profile> {
    let request = FindProfile {
        account: account.jid.as_str().to_owned(),
        account_id: account.id.get(),
    };
    let mut nodes = cluster_state.nodes_with_sessions(&account.jid).into_vec();
    if nodes.is_empty() && cluster_state.storage.is_unavailable() {
        // Any peer may still have the profile cached from a recent session.
        nodes = cluster_state.peers().nodes();
    }
    let responses = cluster_state.peers().call(nodes, &request, REQUEST_TIMEOUT).await;
    let reply = responses
        .into_iter()
        .find_map(|(_, response)| response.ok().flatten())?;

    let profile =
        Profile::from_parts(&reply.contacts, 0, &reply.blocked, reply.archive).with_stranger_policy(reply.strangers);
    profile.set_push_registrations(reply.push);
    account.registered_rooms.set(reply.registered_rooms);
    Some(profile)
}

impl Forwarder {
    /// Returns an account's cached profile, or `None` if it is missing, stale or too large to send.
    pub(super) fn local_profile(&self, account: &str, account_id: i64) -> Option<ProfileReply> {
        let account = self.accounts.get_cached(account)?;
        if account.id != AccountId::new(account_id) || !account.is_fresh() {
            return None;
        }

        let profile = account.loaded_profile()?;
        let reply = ProfileReply {
            contacts: profile.contacts().iter().map(Contact::to_item).collect(),
            blocked: profile.blocked().addresses().map(str::to_owned).collect(),
            archive: profile.archive_preferences().as_deref().cloned(),
            strangers: profile.stranger_policy(),
            push: profile.push_registrations().iter().map(Arc::as_ref).cloned().collect(),
            registered_rooms: account.registered_rooms.list(),
        };
        (base::rpc::to_vec(&reply).len() <= RESPONSE_MAX_BYTES).then_some(reply)
    }
}
