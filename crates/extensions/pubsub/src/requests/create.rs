//! Node creation, both explicit (XEP-0060 §8.1) and automatic on first publish (§7.1.4).

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::{
        data_forms::Form,
        pubsub::{
            AccessModel, Affiliation, NodeConfig, NodeKind, Problem, SubscriptionState, UnknownFields, known_nodes,
            unsupported,
        },
    },
};
use storage::PubsubChange;

use super::collections;
use crate::{
    call::Call,
    node::{Node, base_config},
    notification::{Notification, Outcome},
    random_id,
};

/// Creates a node, generating a name if none is given (an instant node).
pub(super) async fn run(call: &Call<'_>, name: Option<String>, form: Option<&Form>) -> Result<Outcome, StanzaError> {
    check_may_create(call)?;
    let is_instant = name.is_none();
    let name = name.unwrap_or_else(random_id);
    let mut config = new_config(call, &name);
    if let Some(form) = form {
        apply(&mut config, form)?;
    }

    let mut change = call.begin().await?;
    let (node, notifications) = create(call, &mut change, &name, config).await?;
    call.commit(change).await?;

    let create = Element::new("create", ns::PUBSUB).attr("node", node.name());
    let response = is_instant.then(|| Element::new("pubsub", ns::PUBSUB).child(create));
    Ok(Outcome {
        response,
        ..Outcome::default()
    }
    .with_notifications(notifications))
}

/// Auto-creates a PEP node on first publish, using the publish options as its configuration.
pub(super) async fn auto_create(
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
        let applied = config.apply(options, UnknownFields::Reject);
        applied.map_err(|_| Problem::InvalidOptions)?;
    }
    let (node, _) = create(call, change, name, config).await?;
    Ok(node)
}

/// Allows users to create nodes on their own account, and local users to create them on a service.
fn check_may_create(call: &Call<'_>) -> Result<(), StanzaError> {
    match call.actor.is_owner || (call.owner.is_service() && call.actor.is_account) {
        true => Ok(()),
        false => Err(call.deny(Condition::Forbidden)),
    }
}

/// Returns the configuration for a new node before the client's form is applied.
pub(super) fn new_config(call: &Call<'_>, name: &str) -> NodeConfig {
    match call.owner.is_service() {
        true => base_config(&call.owner.stored.jid),
        false => known_nodes::config(name),
    }
}

/// Applies a submitted form to `config`, ignoring unknown fields.
pub(super) fn apply(config: &mut NodeConfig, form: &Form) -> Result<(), StanzaError> {
    let applied = config.apply(form, UnknownFields::Ignore);
    applied.map_err(|bad| {
        let text = format!("invalid value for field {}", bad.0);
        StanzaError::with_text(Condition::NotAcceptable, text)
    })
}

/// Enforces the PEP-specific restrictions that form validation cannot check.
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
            "this node holds private data, so its access model must be whitelist",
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
    let usage = call.map_db_err(change.usage(creator).await)?;
    if usage.nodes >= u64::from(call.settings.max_nodes) {
        return Err(StanzaError::with_text(
            Condition::PolicyViolation,
            format!("you have created {} nodes, which is the maximum", usage.nodes),
        ));
    }

    let collection = collections::find_for_new_child(call, change, &config.collection).await?;
    let stored = config.to_stored(&base_config(&call.owner.stored.jid));
    let parent = collection.as_ref().map(|collection| &collection.stored);
    let created = call.map_db_err(change.create(name, creator, &stored, parent).await)?;
    let stored = created.ok_or(Condition::Conflict)?;
    if call.owner.is_service() {
        let owner = Affiliation::Owner.as_str();
        call.map_db_err(change.affiliate(&stored, creator, Some(owner)).await)?;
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
