//! Item retraction (XEP-0060 §7.2).

use protocol::{
    Condition, StanzaError,
    xep::pubsub::{Event, NodeKind, unsupported},
};

use super::check_batch_size;
use crate::{
    call::RequestContext,
    notification::{Audience, Notification, Outcome},
    permissions::Action,
};

/// Retracts items. Publishers may retract their own items, and owners may retract any. `force_notify` forces notifications
/// even if the node has retraction notices disabled.
pub(super) async fn run(
    ctx: &RequestContext<'_>,
    name: &str,
    ids: &[String],
    force_notify: bool,
) -> Result<Outcome, StanzaError> {
    let mut tx = ctx.begin().await?;
    let node = ctx.node_for_update(&mut tx, name, Action::Publish).await?;
    if node.config.kind == NodeKind::Collection || !node.config.persists_items {
        return Err(unsupported("persistent-items"));
    }
    check_batch_size(ids.len())?;

    let can_manage = ctx.check(Action::Manage, &node).is_ok();
    for id in ids {
        let publisher = ctx.map_db_err(tx.publisher(&node.stored, id).await)?;
        let publisher = publisher.ok_or(Condition::ItemNotFound)?;
        if !can_manage && publisher != ctx.sender_bare_jid() {
            return Err(Condition::Forbidden.into());
        }
        ctx.map_db_err(tx.remove_item(&node.stored, id).await)?;
    }
    let audience = ctx.map_db_err(Audience::load(&mut tx, &node).await)?;
    ctx.commit(tx).await?;

    if !force_notify && !node.config.notifies_retract {
        return Ok(Outcome::default());
    }
    let notifications = ids.iter().map(|id| Notification {
        node: node.clone(),
        event: Event::Retracted(id.clone()),
        audience: audience.clone(),
    });
    Ok(Outcome::default().with_notifications(notifications))
}
