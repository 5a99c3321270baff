//! Compatibility with legacy protocols for data stored in PEP.
//!
//! The PEP nodes are authoritative. The vCard (XEP-0054) and private XML bookmarks (XEP-0049) are copies, and a write
//! to either side updates the other.
//!
//! | Data | PEP node | Legacy copy |
//! |---|---|---|
//! | Room bookmarks | `urn:xmpp:bookmarks:1` (XEP-0402) | private XML, also exposed as the `storage:bookmarks` node |
//! | Avatar | `urn:xmpp:avatar:metadata`, `urn:xmpp:avatar:data` (XEP-0084) | vCard `PHOTO`, and a hash in presence |
//! | Profile | `urn:xmpp:vcard4` (XEP-0292) | vCard |

mod avatar;
mod bookmarks;
pub(crate) mod group_bookmarks;
mod vcard;

use std::sync::Arc;

use protocol::{
    Condition, Element, StanzaError, ns,
    stream::tree,
    xep::{
        avatar::{Avatar, with_photo},
        data_forms::{Field, FieldKind, Form, FormKind},
        pubsub::{AccessModel, Affiliation, Limit, NewItem, NodeRequest},
        vcard4,
    },
};
use router::{Account, Context};
use storage::{ItemStart, SessionData};

pub(crate) use avatar::{AvatarHashCache, AvatarResync, on_notification};
pub(crate) use bookmarks::last_item as last_bookmarks;

use crate::{
    call::{Actor, RequestContext},
    engine::Engine,
    node::Node,
    notification::Outcome,
    owner::Owner,
    permissions::Action,
    requests,
};

/// Handles a PEP request and updates the legacy copies.
pub(crate) async fn handle(
    engine: &Engine,
    ctx: &RequestContext<'_>,
    request: NodeRequest,
    is_set: bool,
) -> Result<Outcome, StanzaError> {
    let name = request.node().unwrap_or_default().to_owned();
    if name == ns::LEGACY_BOOKMARKS && ctx.actor.is_owner {
        return bookmarks::handle_legacy(ctx, request).await;
    }
    // Clear the legacy vCard before deleting the node. The node's access model also protects the copy, which would
    // otherwise be left exposed.
    if name == ns::VCARD4_NODE && matches!(request, NodeRequest::Delete { .. }) {
        ctx.read_node(&name, Action::Manage).await?;
        vcard::replace(ctx, None).await?;
    }
    // Subscription requests, which even strangers can send, never affect a copy.
    let is_set = is_set && !matches!(request, NodeRequest::Subscribe { .. } | NodeRequest::Unsubscribe { .. });
    let lists_bookmarks = name == ns::BOOKMARKS && matches!(request, NodeRequest::Items { page: None, .. });
    let mut outcome = match requests::handle(ctx, request).await {
        Err(StanzaError {
            condition: Condition::ItemNotFound,
            ..
        }) if lists_bookmarks && ctx.actor.is_owner => return Ok(bookmarks::empty_list(&name)),
        result => result?,
    };

    let sync_result = match name.as_str() {
        ns::BOOKMARKS if is_set => bookmarks::sync_to_legacy(ctx, &mut outcome).await,
        ns::AVATAR_METADATA if is_set => avatar::sync_to_legacy(engine, ctx, &mut outcome).await,
        ns::VCARD4_NODE if is_set => vcard::sync_to_legacy(ctx).await,
        _ => Ok(()),
    };
    // The node has already changed, so its notifications must still go out. The next write will repair the copy.
    if let Err(error) = sync_result {
        let condition = error.condition.as_str();
        tracing::debug!(target: "pubsub", node = name, condition, "failed to update legacy copy");
    }
    Ok(outcome)
}

/// Updates the PEP nodes to match a vCard that is about to be stored. If `may_remove_avatar` is set, a missing photo removes the
/// avatar.
pub(crate) async fn set_vcard(
    engine: &Engine,
    ctx: &RequestContext<'_>,
    card: &Element,
    may_remove_avatar: bool,
) -> Result<Outcome, StanzaError> {
    let mut outcome = avatar::sync_to_pep(engine, ctx, card, may_remove_avatar).await?;
    outcome
        .notifications
        .extend(vcard::sync_to_pep(ctx, card).await?.notifications);
    Ok(outcome)
}

/// Strips a vCard down to the parts whose PEP nodes the sender may read. Returns `None` if nothing is visible.
pub(crate) async fn visible_vcard(ctx: &RequestContext<'_>, card: Element) -> Result<Option<Element>, StanzaError> {
    let photo = match card.find("PHOTO", ns::VCARD) {
        Some(photo) if avatar::may_read(ctx).await? => Some(photo.clone()),
        _ => None,
    };
    Ok(match (may_read_profile(ctx).await?, photo) {
        (true, Some(_)) => Some(card),
        (true, None) => Some(with_photo(card, None)),
        (false, photo) => photo.map(|photo| Element::new("vCard", ns::VCARD).child(photo)),
    })
}

/// Returns whether the sender may see the vCard fields other than the photo.
pub(crate) async fn may_read_profile(ctx: &RequestContext<'_>) -> Result<bool, StanzaError> {
    let Some(node) = find(ctx, ns::VCARD4_NODE).await? else {
        return Ok(true);
    };
    // If the server restricts vCards to contacts, the caller has already checked that the sender is one. In that case
    // the node has the `presence` access model by default rather than by the user's choice. Do not enforce it, because
    // it would exclude contacts who have no presence subscription.
    let is_for_contacts = !ctx.settings.has_public_vcards && node.config.access == AccessModel::Presence;
    let is_contact = is_for_contacts && node.affiliation == Affiliation::None;
    Ok(!has_expired(&node) && (is_contact || ctx.check(Action::Read, &node).is_ok()))
}

/// Returns whether a node's item has expired, in which case its legacy copy must be hidden as well.
fn has_expired(node: &Node) -> bool {
    node.stored.items == 0 && node.config.item_expire != Limit::Max
}

/// Looks up a node without checking access.
async fn find(ctx: &RequestContext<'_>, name: &str) -> Result<Option<Node>, StanzaError> {
    let pubsub = ctx.cx.storage().pubsub();
    let found = ctx.map_db_err(pubsub.node(&ctx.owner.stored.jid, name, ctx.sender_bare_jid()).await)?;
    Ok(found.map(|(stored, relation)| Node::from_stored(ctx.sender_bare_jid(), stored, &relation)))
}

/// Updates the PEP node to match bookmarks that are about to be stored as private XML.
pub(crate) async fn set_bookmarks(ctx: &RequestContext<'_>, legacy_list: &Element) -> Result<Outcome, StanzaError> {
    bookmarks::sync_to_pep(ctx, legacy_list).await
}

/// Prepares an account at login: caches its avatar hash and creates PEP nodes for data that exists only in legacy form,
/// for example after an import.
pub(crate) async fn prepare(
    engine: &Engine,
    cx: &Context,
    account: &Arc<Account>,
    data: &SessionData,
) -> Result<(), StanzaError> {
    if let Some(config) = &data.avatar_config {
        let metadata = data.avatar_metadata.as_ref().and_then(|xml| tree::parse(xml, "").ok());
        engine.avatars.set_stored(&account.jid, config, metadata.as_ref());
    }

    let card = data
        .unconverted_vcard
        .as_ref()
        .and_then(|xml| tree::parse(xml, "").ok());
    let must_convert_card = card.is_some_and(|card| {
        let lacks_avatar = data.avatar_config.is_none() && Avatar::from_vcard(&card).is_some();
        lacks_avatar || !data.has_vcard_node && !vcard4::to_vcard4(&card, None).nodes.is_empty()
    });
    if !must_convert_card && !data.has_only_legacy_bookmarks {
        return Ok(());
    }

    let owner = Owner::account(account);
    let mut ctx = engine.request_context(cx, &owner, owner_actor(account), None).await?;
    // The data is already stored, and an imported photo can be larger than any item that a client may publish.
    ctx.settings.item_bytes = usize::MAX;
    // Re-read the legacy data under the lock, since another of the account's clients may have just changed it.
    let _lock = engine.lock(&owner).await;
    if data.has_only_legacy_bookmarks
        && let Some(legacy_list) = bookmarks::load(&ctx).await?
    {
        bookmarks::sync_to_pep(&ctx, &legacy_list).await?;
    }
    if must_convert_card && let Some(card) = vcard::load(&ctx).await? {
        set_vcard(engine, &ctx, &card, false).await?;
    }
    Ok(())
}

/// Returns the actor for a request made on the account's own behalf.
pub(crate) fn owner_actor(account: &Account) -> Actor {
    Actor {
        jid: account.jid.clone(),
        is_local_account: true,
        is_guest: false,
        is_owner: true,
    }
}

/// Returns the payload of a node's last item, if any.
async fn last_payload(ctx: &RequestContext<'_>, name: &str) -> Result<Option<Element>, StanzaError> {
    let pubsub = ctx.cx.storage().pubsub();
    let Some((node, _)) = ctx.map_db_err(pubsub.node(&ctx.owner.stored.jid, name, ctx.sender_bare_jid()).await)? else {
        return Ok(None);
    };
    let items = ctx.map_db_err(pubsub.items(&node, ItemStart::Before(i64::MAX), 1).await)?;
    Ok(items.first().and_then(|item| tree::parse(&item.payload, "").ok()))
}

/// Publishes an item on the account's behalf. A newly created node gets open access if vCards are public.
async fn publish(ctx: &RequestContext<'_>, name: &str, id: &str, payload: Element) -> Result<Outcome, StanzaError> {
    let pubsub = ctx.cx.storage().pubsub();
    let existing = ctx.map_db_err(pubsub.node(&ctx.owner.stored.jid, name, ctx.sender_bare_jid()).await)?;
    let is_open = existing.is_none() && ctx.settings.has_public_vcards;
    let item = NewItem {
        id: Some(id.to_owned()),
        payload: Some(payload),
    };
    let request = NodeRequest::Publish {
        node: name.to_owned(),
        items: vec![item],
        options: is_open.then(|| {
            let access = Field::new("pubsub#access_model", FieldKind::ListSingle);
            Form::new(FormKind::Submit).field(access.value(AccessModel::Open.as_str()))
        }),
    };
    requests::handle(ctx, request).await
}
