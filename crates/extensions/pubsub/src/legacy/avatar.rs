//! Avatar conversion (XEP-0398) between the two PEP nodes (XEP-0084), the vCard photo and the hash in presence
//! (XEP-0153).

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{
    Element, Jid, Stanza, StanzaError, ns,
    xep::{
        avatar::{self, Avatar},
        pubsub::{AccessModel, Event, NodeConfig},
    },
};
use router::{Account, Context, ResyncHandler, Session, StaleSet, async_trait};
use storage::{Invalidation, StorageError};

use super::{find, has_expired, last_payload, owner_actor, publish, vcard};
use crate::{call::RequestContext, engine::Engine, notification::Outcome, owner::Owner, permissions::Action};

/// Cache of avatar hashes for locally connected accounts, so that adding the hash to a presence needs no database
/// query. The hash is also the avatar's item ID.
#[derive(Default)]
pub(crate) struct AvatarHashCache(Mutex<HashMap<Jid, String>>);

impl AvatarHashCache {
    /// Adds the account's avatar hash to an available presence.
    pub(crate) fn add_to_presence(&self, account: &Jid, presence: &mut Stanza) {
        if let Some(id) = self.0.lock().get(account) {
            avatar::advertise_in_presence(presence, id);
        }
    }

    /// Caches the hash from the metadata node's last item, provided its stored configuration grants access to all
    /// presence subscribers.
    pub(super) fn set_stored(&self, account: &Jid, config: &str, metadata: Option<&Element>) {
        let config = NodeConfig::from_stored(config, crate::node::base_config(account.as_str()));
        let is_shown = config.is_some_and(|config| allows_presence_subscribers(config.access));
        let id = if is_shown {
            metadata.and_then(avatar::current_id)
        } else {
            None
        };
        self.set(account, id);
    }

    /// Sets or clears the hash, returning whether it changed.
    fn set(&self, account: &Jid, id: Option<&str>) -> bool {
        let mut ids = self.0.lock();
        let before = match id {
            Some(id) => ids.insert(account.clone(), id.to_owned()),
            None => ids.remove(account),
        };
        before.as_deref() != id
    }

    /// Schedules loading the hash for a session that has moved here, unless its presence shows that it needs none.
    pub(crate) fn on_session_moved(&self, cx: &Context, session: &Session) {
        let account = &session.account;
        if cx.local_sessions(&account.jid).len() == 1 {
            // An entry from an earlier stay on this node has not been kept up to date.
            self.evict(&account.jid);
        }
        if session.presence().is_none() || advertised_id(session).is_some() {
            cx.resync().request(Invalidation::Vcard(account.id));
        }
    }

    /// Evicts an account that has no local sessions left.
    pub(crate) fn evict(&self, account: &Jid) {
        self.0.lock().remove(account);
    }
}

/// Returns the avatar hash in the session's current presence.
fn advertised_id(session: &Session) -> Option<String> {
    let presence = session.presence()?;
    let update = presence.find("x", ns::VCARD_UPDATE)?.to_element();
    let id = update.find("photo", ns::VCARD_UPDATE)?.own_text().trim().to_owned();
    (!id.is_empty()).then_some(id)
}

/// Returns `id` if all of the account's presence subscribers may see the avatar.
async fn id_for_presence<'a>(ctx: &RequestContext<'_>, id: Option<&'a str>) -> Option<&'a str> {
    let id = id?;
    let node = find(ctx, ns::AVATAR_METADATA).await.ok()??;
    allows_presence_subscribers(node.config.access).then_some(id)
}

fn allows_presence_subscribers(access: AccessModel) -> bool {
    matches!(access, AccessModel::Open | AccessModel::Presence)
}

/// Updates the vCard and presence after the avatar nodes change. Avatars hosted at an external URL are not copied.
pub(super) async fn sync_to_legacy(
    engine: &Engine,
    ctx: &RequestContext<'_>,
    outcome: &mut Outcome,
) -> Result<(), StanzaError> {
    let metadata = last_payload(ctx, ns::AVATAR_METADATA).await?;
    let id = metadata.as_ref().and_then(avatar::current_id);
    let data = last_payload(ctx, ns::AVATAR_DATA).await?;
    let image = metadata
        .as_ref()
        .zip(data.as_ref())
        .and_then(|(metadata, data)| Avatar::from_items(metadata, data));
    if id.is_none() || image.is_some() {
        let before = vcard::load(ctx).await?;
        let old = before.clone().unwrap_or_else(|| Element::new("vCard", ns::VCARD));
        let new = avatar::with_photo(old, image.as_ref().map(Avatar::to_photo));
        if before.as_ref() != Some(&new) && (before.is_some() || image.is_some()) {
            vcard::store(ctx, &new).await?;
        }
        outcome.messages.extend(rebroadcast_presence(engine, ctx, id).await);
    }
    Ok(())
}

/// Updates the avatar nodes to match a vCard's photo. If `may_remove_avatar` is set, a missing photo removes the avatar.
pub(super) async fn sync_to_pep(
    engine: &Engine,
    ctx: &RequestContext<'_>,
    card: &Element,
    may_remove_avatar: bool,
) -> Result<Outcome, StanzaError> {
    let metadata = last_payload(ctx, ns::AVATAR_METADATA).await?;
    let before = metadata.as_ref().and_then(avatar::current_id);
    let image = Avatar::from_vcard(card);
    let id = image.as_ref().map(Avatar::id);
    if before == id.as_deref() || (id.is_none() && !may_remove_avatar) {
        return Ok(Outcome::default());
    }
    let mut outcome = match (&image, &id) {
        (Some(image), Some(id)) => {
            let data = publish(ctx, ns::AVATAR_DATA, id, image.to_data()).await?;
            let metadata = publish(ctx, ns::AVATAR_METADATA, id, image.to_metadata()).await?;
            data.with_notifications(metadata.notifications)
        }
        _ => {
            let none = Element::new("metadata", ns::AVATAR_METADATA);
            publish(ctx, ns::AVATAR_METADATA, "none", none).await?
        }
    };
    outcome
        .messages
        .extend(rebroadcast_presence(engine, ctx, id.as_deref()).await);
    Ok(outcome)
}

/// Handles a cluster peer's notification that the account's own avatar has changed.
pub(crate) async fn on_notification(engine: &Engine, cx: &Context, account: &Arc<Account>, notification: &Stanza) {
    let is_own = notification.from.as_ref() == Some(&account.jid);
    if !is_own || Event::extract_node(notification).as_deref() != Some(ns::AVATAR_METADATA) {
        return;
    }
    // The notification may concern the retraction of an older item, so reload the newest one instead of trusting it.
    reload(engine, cx, account).await;
}

/// Reloads [`AvatarHashCache`] when it may no longer match the database. No other PubSub data needs a resync, because nodes,
/// items, subscriptions and affiliations are not cached.
pub(crate) struct AvatarResync(pub(crate) Arc<Engine>);

#[async_trait]
impl ResyncHandler for AvatarResync {
    async fn resync(&self, cx: &Context, stale: &StaleSet) -> Result<(), StorageError> {
        let mut accounts = stale.accounts(cx, Invalidation::Vcard);
        accounts.retain(|account| !cx.local_sessions(&account.jid).is_empty());
        if accounts.is_empty() {
            return Ok(());
        }

        let engine = Arc::clone(&self.0);
        let cx = cx.clone();
        // A stale avatar hash is not a security risk, so reload in the background instead of delaying the resync.
        tokio::spawn(async move {
            for account in accounts {
                cx.wait_until_active().await;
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
        cx.resync().request(Invalidation::Vcard(account.id));
    }
}

async fn try_reload(engine: &Engine, cx: &Context, account: &Arc<Account>) -> Result<(), StanzaError> {
    let owner = Owner::account(account);
    let ctx = engine.request_context(cx, &owner, owner_actor(account), None).await?;
    let metadata = last_payload(&ctx, ns::AVATAR_METADATA).await?;
    let id = metadata.as_ref().and_then(avatar::current_id);
    if let Some(presence) = rebroadcast_presence(engine, &ctx, id).await {
        cx.send(presence).await;
    }
    Ok(())
}

/// Rebroadcasts the presence of the account's local sessions if the avatar hash has changed. Returns the account's own
/// copy of the requester's presence, which follows the response.
async fn rebroadcast_presence(engine: &Engine, ctx: &RequestContext<'_>, id: Option<&str>) -> Option<Stanza> {
    let cx = ctx.cx;
    let account = &ctx.owner.jid;
    let id = id_for_presence(ctx, id).await;
    let sessions = cx.local_sessions(account);
    if sessions.is_empty() || !engine.avatars.set(account, id) {
        return None;
    }

    let mut requester_copy = None;
    for session in sessions {
        if id.is_some() && advertised_id(&session).as_deref() == id {
            continue;
        }
        let set_id = |presence: &mut Stanza| avatar::set_id(presence, id.unwrap_or_default());
        let priority = session.priority();
        let Some(presence) = priority.and_then(|_| session.change_presence(set_id)) else {
            continue;
        };
        if !session.is_invisible() {
            let watchers = cx.watchers(&session.account);
            cx.broadcast_snapshot(&session, &presence, &watchers).await;
        }
        let own_copy = Stanza::clone(&presence).to(account.clone());
        if session.jid == ctx.actor.jid {
            requester_copy = Some(own_copy);
        } else {
            cx.send(own_copy).await;
            cx.recheck_sent_presence(&session, &presence, [account]);
        }
    }
    requester_copy
}

/// Returns whether the sender may see the vCard photo, which requires read access to the avatar data node.
pub(super) async fn may_read(ctx: &RequestContext<'_>) -> Result<bool, StanzaError> {
    Ok(match find(ctx, ns::AVATAR_DATA).await? {
        Some(data) => !has_expired(&data) && ctx.check(Action::Read, &data).is_ok(),
        // With no metadata node either, the vCard predates the PEP nodes and its photo is visible. Otherwise the owner
        // has deleted the avatar data, so the photo is hidden.
        None => find(ctx, ns::AVATAR_METADATA).await?.is_none(),
    })
}
