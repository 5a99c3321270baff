//! vCard conversion between the vCard4 PEP node (XEP-0292) and vcard-temp (XEP-0054).

use protocol::{
    Element, StanzaError, ns,
    stream::tree,
    xep::{search::names_in_vcard, vcard4},
};

use super::{last_payload, publish};
use crate::{call::Call, notification::Outcome};

/// ID of the vCard4 item.
const CURRENT: &str = "current";

/// Loads the legacy vCard.
pub(super) async fn load(call: &Call<'_>) -> Result<Option<Element>, StanzaError> {
    let account = call.account()?;
    let xml = call.map_db_err(call.cx.storage().vcards().get(account.id).await)?;
    Ok(xml.and_then(|xml| tree::parse(&xml, "").ok()))
}

/// Stores the legacy vCard and indexes its names for user search.
pub(super) async fn store(call: &Call<'_>, card: &Element) -> Result<(), StanzaError> {
    let account = call.account()?;
    let vcards = call.cx.storage().vcards();
    call.map_db_err(vcards.set(account.id, card.to_xml().as_bytes(), usize::MAX).await)?;
    call.map_db_err(vcards.set_names(account.id, &names_in_vcard(card)).await)
}

/// Updates the legacy vCard after the node changes.
pub(super) async fn sync_to_legacy(call: &Call<'_>) -> Result<(), StanzaError> {
    replace(call, last_payload(call, ns::VCARD4_NODE).await?).await
}

/// Replaces the legacy vCard's fields with those from a vCard4, or clears them if `card` is `None`.
pub(super) async fn replace(call: &Call<'_>, card: Option<Element>) -> Result<(), StanzaError> {
    let card = card.unwrap_or_else(|| Element::new("vcard", ns::VCARD4));
    let before = load(call).await?;
    let after = vcard4::to_vcard_temp(&card, before.as_ref());
    if before.as_ref() != Some(&after) {
        store(call, &after).await?;
    }
    Ok(())
}

/// Updates the node to match a legacy vCard.
pub(super) async fn sync_to_pep(call: &Call<'_>, card: &Element) -> Result<Outcome, StanzaError> {
    let before = last_payload(call, ns::VCARD4_NODE).await?;
    let after = vcard4::to_vcard4(card, before.as_ref());
    let is_same = match &before {
        Some(before) => *before == after,
        None => after.nodes.is_empty(),
    };
    match is_same {
        true => Ok(Outcome::default()),
        false => publish(call, ns::VCARD4_NODE, CURRENT, after).await,
    }
}
