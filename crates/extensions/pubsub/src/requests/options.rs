//! Subscription options (XEP-0060 §6.3, §6.4).

use protocol::{
    Condition, Element, Jid, StanzaError, ns,
    xep::{
        data_forms::{Form, FormKind},
        pubsub::{Problem, SubscriptionOptions},
    },
};

use crate::{call::Call, notification::Outcome, rights::Action};

/// Returns a subscription's options form (§6.3.2).
pub(super) async fn get(call: &Call<'_>, name: &str, jid: &Jid) -> Result<Outcome, StanzaError> {
    let node = call.read(name, Action::Subscribe).await?;
    call.check_own_jid(&node, jid, Condition::Forbidden)?;
    let subscriptions = call
        .cx
        .storage()
        .pubsub()
        .subscriptions_of(&call.owner.stored.jid, call.bare(), Some(name));
    let subscriptions = call.map_db_err(subscriptions.await)?;
    let row = subscriptions.into_iter().find(|row| row.jid == jid.as_str());
    let options = SubscriptionOptions::from_stored(&row.ok_or(Problem::NoSubscription)?.options);
    let element = Element::new("options", ns::PUBSUB)
        .attr("node", name)
        .attr("jid", jid)
        .child(options.to_form(FormKind::Form).to_element());
    Ok(Element::new("pubsub", ns::PUBSUB).child(element).into())
}

/// Updates a subscription's options (§6.3.7).
pub(super) async fn set(call: &Call<'_>, name: &str, jid: &Jid, form: &Form) -> Result<Outcome, StanzaError> {
    let mut change = call.begin().await?;
    let node = call.find(&mut change, name).await?.ok_or(Condition::ItemNotFound)?;
    call.check_own_jid(&node, jid, Condition::Forbidden)?;
    let Some(mut row) = call.map_db_err(change.subscription(&node.stored, jid.as_str()).await)? else {
        call.check(Action::Subscribe, &node)?;
        return Err(Problem::NoSubscription.into());
    };

    let mut options = SubscriptionOptions::from_stored(&row.options);
    options.apply(form)?;
    row.options = options.to_stored();
    call.map_db_err(change.subscribe(&node.stored, call.bare(), &row).await)?;
    call.commit(change).await?;
    Ok(Outcome::default())
}

/// Returns the default options for new subscriptions (§6.4).
pub(super) fn default(call: &Call<'_>) -> Result<Outcome, StanzaError> {
    if call.is_stranger() {
        return Err(Condition::ItemNotFound.into());
    }
    let form = SubscriptionOptions::default().to_form(FormKind::Form);
    let default = Element::new("default", ns::PUBSUB).child(form.to_element());
    Ok(Element::new("pubsub", ns::PUBSUB).child(default).into())
}
