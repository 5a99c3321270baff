//! vCards in both forms: the node with a vCard4 (XEP-0292), and vcard-temp (XEP-0054).

use protocol::{
    Element, StanzaError, ns,
    stream::tree,
    xep::{search::names_in_vcard, vcard4},
};

use super::{last_payload, publish};
use crate::{call::Call, notification::Done};

/// Id of the item with the vCard4.
const CURRENT: &str = "current";

/// The vCard in the old form.
pub(super) async fn stored(call: &Call<'_>) -> Result<Option<Element>, StanzaError> {
    let account = call.account()?;
    let xml = call.stored(call.cx.storage().vcards().get(account.id).await)?;
    Ok(xml.and_then(|xml| tree::parse(&xml, "").ok()))
}

/// Stores the vCard in the old form, with its names for searches.
pub(super) async fn store(call: &Call<'_>, card: &Element) -> Result<(), StanzaError> {
    let account = call.account()?;
    let vcards = call.cx.storage().vcards();
    call.stored(vcards.set(account.id, card.to_xml().as_bytes(), usize::MAX).await)?;
    call.stored(vcards.set_names(account.id, &names_in_vcard(card)).await)
}

/// Updates the old form after a change of the node.
pub(super) async fn copy(call: &Call<'_>) -> Result<(), StanzaError> {
    replace(call, last_payload(call, ns::VCARD4_NODE).await?).await
}

/// Replaces the fields of the old form by those of a vCard4; `None` removes them.
pub(super) async fn replace(call: &Call<'_>, card: Option<Element>) -> Result<(), StanzaError> {
    let card = card.unwrap_or_else(|| Element::new("vcard", ns::VCARD4));
    let before = stored(call).await?;
    let after = vcard4::to_old(&card, before.as_ref());
    if before.as_ref() != Some(&after) {
        store(call, &after).await?;
    }
    Ok(())
}

/// Makes the node equal to a vCard in the old form.
pub(super) async fn set(call: &Call<'_>, card: &Element) -> Result<Done, StanzaError> {
    let before = last_payload(call, ns::VCARD4_NODE).await?;
    let after = vcard4::to_new(card, before.as_ref());
    let is_same = match &before {
        Some(before) => *before == after,
        None => after.nodes.is_empty(),
    };
    match is_same {
        true => Ok(Done::default()),
        false => publish(call, ns::VCARD4_NODE, CURRENT, after).await,
    }
}
