//! vCard conversion between the vCard4 PEP node (XEP-0292) and vcard-temp (XEP-0054).

use protocol::{
    Element, StanzaError, ns,
    stream::tree,
    xep::{search::fields_from_vcard, vcard4},
};

use super::{last_payload, publish};
use crate::{call::RequestContext, notification::Outcome};

/// ID of the vCard4 item.
const ITEM_ID: &str = "current";

/// Loads the legacy vCard.
pub(super) async fn load(ctx: &RequestContext<'_>) -> Result<Option<Element>, StanzaError> {
    let account = ctx.account()?;
    let xml = ctx.map_db_err(ctx.cx.storage().vcards().get(account.id).await)?;
    Ok(xml.and_then(|xml| tree::parse(&xml, "").ok()))
}

/// Stores the legacy vCard and indexes its names for user search.
pub(super) async fn store(ctx: &RequestContext<'_>, card: &Element) -> Result<(), StanzaError> {
    let account = ctx.account()?;
    let vcards = ctx.cx.storage().vcards();
    ctx.map_db_err(vcards.set(account.id, card.to_xml().as_bytes(), usize::MAX).await)?;
    ctx.map_db_err(vcards.set_names(account.id, &fields_from_vcard(card)).await)
}

/// Updates the legacy vCard after the node changes.
pub(super) async fn sync_to_legacy(ctx: &RequestContext<'_>) -> Result<(), StanzaError> {
    replace(ctx, last_payload(ctx, ns::VCARD4_NODE).await?).await
}

/// Replaces the legacy vCard's fields with those from a vCard4, or clears them if `card` is `None`.
pub(super) async fn replace(ctx: &RequestContext<'_>, card: Option<Element>) -> Result<(), StanzaError> {
    let card = card.unwrap_or_else(|| Element::new("vcard", ns::VCARD4));
    let before = load(ctx).await?;
    let after = vcard4::to_vcard_temp(&card, before.as_ref());
    if before.as_ref() != Some(&after) {
        store(ctx, &after).await?;
    }
    Ok(())
}

/// Updates the node to match a legacy vCard.
pub(super) async fn sync_to_pep(ctx: &RequestContext<'_>, card: &Element) -> Result<Outcome, StanzaError> {
    let before = last_payload(ctx, ns::VCARD4_NODE).await?;
    let after = vcard4::to_vcard4(card, before.as_ref());
    let is_same = match &before {
        Some(before) => *before == after,
        None => after.nodes.is_empty(),
    };
    match is_same {
        true => Ok(Outcome::default()),
        false => publish(ctx, ns::VCARD4_NODE, ITEM_ID, after).await,
    }
}
