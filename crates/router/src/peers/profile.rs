//! Contacts and block list of an account while the database is slow or down.
//!
//! Nodes with sessions of the account have both in memory, and are asked for them. So a first message reaches an online
//! contact without the database.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use storage::{AccountId, ArchivePreferences, PushService, RosterItem, Storage, StorageError};

use super::{
    ClusterState,
    frame::{self, Request},
};
use crate::{Account, Forwarder, account::Profile};

/// Time for the database to answer before other nodes are asked.
const DATABASE_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for the answers of other nodes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of an answer, which every link accepts. An account with more data waits for the database.
const ANSWER_MAX_BYTES: usize = 1000 * 1024;

/// Answer to [`Request::Profile`]. The account's policy for strangers and its registrations, for push and with rooms,
/// follow it.
#[derive(Serialize, Deserialize)]
struct ProfileReply {
    contacts: Vec<RosterItem>,
    blocked: Vec<String>,
    archive: Option<ArchivePreferences>,
}

impl Profile {
    /// Loads the profile from the database. If that fails or is slow, asks the nodes that have sessions of the account.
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
            let profile = ask_nodes(account, cluster_state).await?;
            account.correspondents.load_later(storage, account.id);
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

async fn ask_nodes(account: &Account, cluster_state: &ClusterState) -> Option<Profile> {
    let request = frame::encode(&Request::Profile {
        account: account.jid.as_str(),
        account_id: account.id.get(),
    });
    let mut nodes = cluster_state.nodes_of(&account.jid);
    if nodes.is_empty() && cluster_state.storage.is_away() {
        // One of them may have had a session lately.
        nodes = cluster_state.peers().nodes();
    }
    let answers = cluster_state.peers().ask(nodes, request, REQUEST_TIMEOUT).await;
    answers.into_iter().find_map(|(node, answer)| {
        let answer = answer.ok()?;
        let (reply, rest) = postcard::take_from_bytes::<Option<ProfileReply>>(&answer).ok()?;
        // Earlier versions end the answer sooner.
        let (strangers, rest) = postcard::take_from_bytes(rest).unwrap_or((None, &[]));
        let (push, rooms) = match rest {
            [] => (Vec::new(), Vec::new()),
            _ => frame::decode(node, rest)?,
        };
        let ProfileReply {
            contacts,
            blocked,
            archive,
        } = reply?;
        let profile = Profile::of(contacts, 0, &blocked, archive).with_strangers(strangers);
        profile.set_push(push);
        account.registered_rooms.set(rooms);
        Some(profile)
    })
}

impl Forwarder {
    /// Encodes the profile of an account, or `None` if this node does not have it up to date.
    pub(super) fn local_profile(&self, account: &str, account_id: i64) -> Bytes {
        let account = self.accounts.cached(account);
        let account: Option<Arc<Account>> =
            account.filter(|account| account.id == AccountId::new(account_id) && account.is_fresh());
        let reply = account
            .as_ref()
            .and_then(|account| account.loaded())
            .map(|profile| ProfileReply {
                contacts: profile
                    .contacts()
                    .iter()
                    .map(|(_, item)| RosterItem::clone(item))
                    .collect(),
                blocked: profile.blocked().addresses().map(str::to_owned).collect(),
                archive: profile.archive().as_deref().cloned(),
            });
        let profile = account.as_ref().and_then(|account| account.loaded());
        let push = profile.map(|profile| profile.push().to_vec()).unwrap_or_default();
        let push: Vec<&PushService> = push.iter().map(Arc::as_ref).collect();
        let rooms = account.as_ref().map(|account| account.registered_rooms.list());
        let strangers = profile.and_then(Profile::strangers);
        let answer = frame::encode(&(reply, strangers, push, rooms.unwrap_or_default()));
        if answer.len() > ANSWER_MAX_BYTES {
            frame::encode(&None::<ProfileReply>)
        } else {
            answer
        }
    }
}
