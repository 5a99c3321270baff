//! XEP-0060 §8.1: creation of nodes, also by the first publication (§7.1.4).

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::{
        data_forms::Form,
        pubsub::{
            AccessModel, Affiliation, NodeConfig, NodeKind, Problem, SubscriptionState, Unknown, known_nodes,
            unsupported,
        },
    },
};
use storage::PubsubChange;

use super::collections;
use crate::{
    call::Call,
    node::{Node, base_config},
    notification::{Done, Notification},
    random_id,
};

/// Creates a node. Without a name the server chooses one.
pub(super) async fn run(call: &Call<'_>, name: Option<String>, form: Option<&Form>) -> Result<Done, StanzaError> {
    check_may_create(call)?;
    let is_instant = name.is_none();
    let name = name.unwrap_or_else(random_id);
    let mut config = new_config(call, &name);
    if let Some(form) = form {
        apply(&mut config, form)?;
    }
    let mut change = call.change().await?;
    let (node, notifications) = create(call, &mut change, &name, config).await?;
    call.commit(change).await?;
    let create = Element::new("create", ns::PUBSUB).attr("node", node.name());
    let answer = is_instant.then(|| Element::new("pubsub", ns::PUBSUB).child(create));
    Ok(Done {
        answer,
        ..Done::default()
    }
    .with(notifications))
}

/// Creates a missing node of the account that publishes to it, as the publish options say.
pub(super) async fn automatically(
    call: &Call<'_>,
    change: &mut PubsubChange,
    name: &str,
    options: Option<&Form>,
) -> Result<Node, StanzaError> {
    if call.owner.is_service() || !call.actor.is_owner {
        return Err(Condition::ItemNotFound.into());
    }
    let mut config = new_config(call, name);
    if let Some(options) = options {
        let applied = config.apply(options, Unknown::Refused);
        applied.map_err(|_| Problem::InvalidOptions)?;
    }
    let (node, _) = create(call, change, name, config).await?;
    Ok(node)
}

/// Everybody creates nodes at their own account, and the users of this server at its services.
fn check_may_create(call: &Call<'_>) -> Result<(), StanzaError> {
    match call.actor.is_owner || (call.owner.is_service() && call.actor.is_account) {
        true => Ok(()),
        false => Err(call.refusal(Condition::Forbidden)),
    }
}

/// Configuration of a new node, if the client does not say anything else.
pub(super) fn new_config(call: &Call<'_>, name: &str) -> NodeConfig {
    match call.owner.is_service() {
        true => base_config(&call.owner.stored.jid),
        false => known_nodes::config(name),
    }
}

/// Takes over the values of a submitted form.
pub(super) fn apply(config: &mut NodeConfig, form: &Form) -> Result<(), StanzaError> {
    let applied = config.apply(form, Unknown::Ignored);
    applied.map_err(|bad| {
        let text = format!("the field {} has a value that is not possible", bad.0);
        StanzaError::with_text(Condition::NotAcceptable, text)
    })
}

/// Checks what the form alone does not tell.
pub(super) fn check_config(call: &Call<'_>, name: &str, config: &NodeConfig) -> Result<(), StanzaError> {
    if call.owner.is_service() {
        return Ok(());
    }
    if config.kind == NodeKind::Collection || !config.collection.is_empty() {
        return Err(unsupported("collections"));
    }
    if known_nodes::is_private(name) && config.access != AccessModel::Whitelist {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "this node has private data: only the access model whitelist is possible",
        ));
    }
    Ok(())
}

async fn create(
    call: &Call<'_>,
    change: &mut PubsubChange,
    name: &str,
    config: NodeConfig,
) -> Result<(Node, Option<Notification>), StanzaError> {
    check_config(call, name, &config)?;
    let creator = call.bare();
    let usage = call.stored(change.usage(creator).await)?;
    if usage.nodes >= u64::from(call.settings.max_nodes) {
        return Err(StanzaError::with_text(
            Condition::PolicyViolation,
            format!("you have created {} nodes, which is the maximum", usage.nodes),
        ));
    }
    let collection = collections::find(call, change, &config.collection).await?;
    let stored = config.to_stored(&base_config(&call.owner.stored.jid));
    let parent = collection.as_ref().map(|collection| &collection.stored);
    let created = call.stored(change.create(name, creator, &stored, parent).await)?;
    let stored = created.ok_or(Condition::Conflict)?;
    if call.owner.is_service() {
        let owner = Affiliation::Owner.as_str();
        call.stored(change.affiliate(&stored, creator, Some(owner)).await)?;
    }
    let node = Node {
        stored,
        config,
        affiliation: Affiliation::Owner,
        subscription: SubscriptionState::None,
    };
    let notifications = collections::associated(call, change, collection, node.name()).await?;
    Ok((node, notifications))
}
