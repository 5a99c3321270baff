//! Subscription options (XEP-0060 §6.3, §6.4).

use protocol::{
    Condition, Element, Jid, StanzaError, ns,
    xep::{
        data_forms::{Form, FormKind},
        pubsub::{Problem, SubscriptionOptions},
    },
};

use crate::{call::RequestContext, notification::Outcome, permissions::Action};

/// Returns a subscription's options form (§6.3.2).
pub(super) async fn get(ctx: &RequestContext<'_>, name: &str, jid: &Jid) -> Result<Outcome, StanzaError> {
    let node = ctx.read_node(name, Action::Subscribe).await?;
    ctx.check_own_jid(&node, jid, Condition::Forbidden)?;
    let subscriptions =
        ctx.cx
            .storage()
            .pubsub()
            .entity_subscriptions(&ctx.owner.stored.jid, ctx.sender_bare_jid(), Some(name));
    let subscriptions = ctx.map_db_err(subscriptions.await)?;
    let row = subscriptions.into_iter().find(|row| row.jid == jid.as_str());
    let options = SubscriptionOptions::from_stored(&row.ok_or(Problem::NoSubscription)?.options);
    let element = Element::new("options", ns::PUBSUB)
        .attr("node", name)
        .attr("jid", jid)
        .child(options.to_form(FormKind::Form).to_element());
    Ok(Element::new("pubsub", ns::PUBSUB).child(element).into())
}

/// Updates a subscription's options (§6.3.7).
pub(super) async fn set(ctx: &RequestContext<'_>, name: &str, jid: &Jid, form: &Form) -> Result<Outcome, StanzaError> {
    let mut tx = ctx.begin().await?;
    let node = ctx.find_node(&mut tx, name).await?.ok_or(Condition::ItemNotFound)?;
    ctx.check_own_jid(&node, jid, Condition::Forbidden)?;
    let Some(mut row) = ctx.map_db_err(tx.subscription(&node.stored, jid.as_str()).await)? else {
        ctx.check(Action::Subscribe, &node)?;
        return Err(Problem::NoSubscription.into());
    };

    let mut options = SubscriptionOptions::from_stored(&row.options);
    options.apply(form)?;
    row.options = options.to_stored();
    ctx.map_db_err(tx.subscribe(&node.stored, ctx.sender_bare_jid(), &row).await)?;
    ctx.commit(tx).await?;
    Ok(Outcome::default())
}

/// Returns the default options for new subscriptions (§6.4).
pub(super) fn default(ctx: &RequestContext<'_>) -> Result<Outcome, StanzaError> {
    if ctx.is_stranger() {
        return Err(Condition::ItemNotFound.into());
    }
    let form = SubscriptionOptions::default().to_form(FormKind::Form);
    let default = Element::new("default", ns::PUBSUB).child(form.to_element());
    Ok(Element::new("pubsub", ns::PUBSUB).child(default).into())
}
