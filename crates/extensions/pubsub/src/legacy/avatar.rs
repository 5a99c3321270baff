//! Pictures of users in all three forms (XEP-0398): two nodes (XEP-0084), the vCard, and a hash in presence (XEP-0153).

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{
    Element, Jid, Stanza, StanzaError, ns,
    xep::{
        avatar::{self, Avatar},
        pubsub::{AccessModel, Event, NodeConfig},
    },
};
use router::{Account, Context, Holder, Stale, async_trait};
use storage::{Changed, StorageError};

use super::{card, find, has_expired, itself, last_payload, publish};
use crate::{call::Call, engine::Engine, notification::Done, owner::Owner, rights::Action};

/// Ids of the pictures of accounts with sessions here. They are added to presence without a look into the database.
#[derive(Default)]
pub(crate) struct Avatars(Mutex<HashMap<Jid, String>>);

impl Avatars {
    /// Adds the id to available presence of an account.
    pub(crate) fn announce(&self, account: &Jid, presence: &mut Stanza) {
        if let Some(id) = self.0.lock().get(account) {
            avatar::announce(presence, id);
        }
    }

    /// Sets the id from the stored configuration and the last item of the account's node, if everybody who sees its
    /// presence may know it.
    pub(super) fn set_stored(&self, account: &Jid, config: &str, metadata: Option<&Element>) {
        let config = NodeConfig::of_stored(config, crate::node::base_config(account.as_str()));
        let is_shown = config.is_some_and(|config| is_for_presence(config.access));
        self.set(account, metadata.and_then(avatar::id_in).filter(|_| is_shown));
    }

    /// Sets the id. Returns whether it is another one than before.
    fn set(&self, account: &Jid, id: Option<&str>) -> bool {
        let mut ids = self.0.lock();
        let before = match id {
            Some(id) => ids.insert(account.clone(), id.to_owned()),
            None => ids.remove(account),
        };
        before.as_deref() != id
    }

    /// Forgets an account without a session here.
    pub(crate) fn forget(&self, account: &Jid) {
        self.0.lock().remove(account);
    }
}

/// The id of the account's picture, if everybody who sees its presence may know it.
async fn for_presence<'a>(call: &Call<'_>, id: Option<&'a str>) -> Option<&'a str> {
    let id = id?;
    let node = find(call, ns::AVATAR_METADATA).await.ok()??;
    is_for_presence(node.config.access).then_some(id)
}

fn is_for_presence(access: AccessModel) -> bool {
    matches!(access, AccessModel::Open | AccessModel::Presence)
}

/// Updates the vCard and presence after a change of the nodes. A picture at an address elsewhere is not copied.
pub(super) async fn copy(engine: &Engine, call: &Call<'_>, done: &mut Done) -> Result<(), StanzaError> {
    let metadata = last_payload(call, ns::AVATAR_METADATA).await?;
    let id = metadata.as_ref().and_then(avatar::id_in);
    let data = last_payload(call, ns::AVATAR_DATA).await?;
    let picture = metadata
        .as_ref()
        .zip(data.as_ref())
        .and_then(|(metadata, data)| Avatar::of_items(metadata, data));
    if id.is_none() || picture.is_some() {
        let before = card::stored(call).await?;
        let old = before.clone().unwrap_or_else(|| Element::new("vCard", ns::VCARD));
        let new = avatar::with_photo(old, picture.as_ref().map(Avatar::to_photo));
        if before.as_ref() != Some(&new) && (before.is_some() || picture.is_some()) {
            card::store(call, &new).await?;
        }
        done.messages.extend(changed(engine, call, id).await);
    }
    Ok(())
}

/// Makes the nodes equal to the picture in a vCard. `is_whole`: whether a missing picture means that there is none.
pub(super) async fn set(engine: &Engine, call: &Call<'_>, card: &Element, is_whole: bool) -> Result<Done, StanzaError> {
    let metadata = last_payload(call, ns::AVATAR_METADATA).await?;
    let before = metadata.as_ref().and_then(avatar::id_in);
    let picture = Avatar::of_vcard(card);
    let id = picture.as_ref().map(Avatar::id);
    if before == id.as_deref() || (id.is_none() && !is_whole) {
        return Ok(Done::default());
    }
    let mut done = match (&picture, &id) {
        (Some(picture), Some(id)) => {
            let data = publish(call, ns::AVATAR_DATA, id, picture.to_data()).await?;
            let metadata = publish(call, ns::AVATAR_METADATA, id, picture.to_metadata()).await?;
            data.with(metadata.notifications)
        }
        _ => {
            let none = Element::new("metadata", ns::AVATAR_METADATA);
            publish(call, ns::AVATAR_METADATA, "none", none).await?
        }
    };
    done.messages.extend(changed(engine, call, id.as_deref()).await);
    Ok(done)
}

/// Handles a notification about the account's own picture from another node of the cluster.
pub(crate) async fn on_notification(engine: &Engine, cx: &Context, account: &Arc<Account>, notification: &Stanza) {
    let is_own = notification.from.as_ref() == Some(&account.jid);
    if !is_own || Event::node_of(notification).as_deref() != Some(ns::AVATAR_METADATA) {
        return;
    }
    // The notification may be about an old item that was removed. Only the newest one counts.
    reload(engine, cx, account).await;
}

/// Resyncs [`Avatars`]. Nodes, items, subscriptions and affiliations are not cached.
pub(crate) struct AvatarResync(pub(crate) Arc<Engine>);

#[async_trait]
impl Holder for AvatarResync {
    async fn resync(&self, cx: &Context, stale: &Stale) -> Result<(), StorageError> {
        let mut accounts = stale.accounts(cx, Changed::Vcard);
        accounts.retain(|account| !cx.local_sessions(&account.jid).is_empty());
        if accounts.is_empty() {
            return Ok(());
        }

        let engine = Arc::clone(&self.0);
        let cx = cx.clone();
        // An avatar hash grants no access, so the resync does not wait for it.
        tokio::spawn(async move {
            for account in accounts {
                cx.until_active().await;
                let _lock = engine.lock(&Owner::account(&account)).await;
                reload(&engine, &cx, &account).await;
            }
        });
        Ok(())
    }
}

/// Reloads the account's avatar hash and announces it if it has changed. After a failure, the next resync retries.
async fn reload(engine: &Engine, cx: &Context, account: &Arc<Account>) {
    if try_reload(engine, cx, account).await.is_err() {
        cx.resync().request(Changed::Vcard(account.id));
    }
}

async fn try_reload(engine: &Engine, cx: &Context, account: &Arc<Account>) -> Result<(), StanzaError> {
    let owner = Owner::account(account);
    let call = engine.call(cx, &owner, itself(account), None).await?;
    let metadata = last_payload(&call, ns::AVATAR_METADATA).await?;
    let id = metadata.as_ref().and_then(avatar::id_in);
    for presence in changed(engine, &call, id).await {
        cx.send(presence).await;
    }
    Ok(())
}

/// Sends the presence of the account's clients on this node again, with the new id. Returns it for the account's own
/// clients.
async fn changed(engine: &Engine, call: &Call<'_>, id: Option<&str>) -> Vec<Stanza> {
    let (cx, account, id) = (call.cx, &call.owner.jid, for_presence(call, id).await);
    let (sessions, mut own) = (cx.local_sessions(account), Vec::new());
    if sessions.is_empty() || !engine.avatars.set(account, id) {
        return own;
    }
    for session in sessions {
        let set_id = |presence: &mut Stanza| avatar::set_id(presence, id.unwrap_or_default());
        let available = session.priority();
        let Some(presence) = available.and_then(|_| session.change_presence(set_id)) else {
            continue;
        };
        if !session.is_invisible() {
            cx.broadcast_presence(&presence, cx.watchers(&session.account)).await;
        }
        own.push(Stanza::clone(&presence).to(account.clone()));
    }
    own
}

/// Whether somebody may see the picture in an account's vCard: only if its node shows it, too.
pub(super) async fn may_read(call: &Call<'_>) -> Result<bool, StanzaError> {
    Ok(match find(call, ns::AVATAR_DATA).await? {
        Some(data) => !has_expired(&data) && call.check(Action::Read, &data).is_ok(),
        // The vCard is older than the nodes, or the owner has deleted the picture's data.
        None => find(call, ns::AVATAR_METADATA).await?.is_none(),
    })
}
