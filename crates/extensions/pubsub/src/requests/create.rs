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
use storage::PubsubTransaction;

use super::collections;
use crate::{
    call::RequestContext,
    node::{Node, base_config},
    notification::{Notification, Outcome},
    random_id,
};

/// Creates a node, generating a name if none is given (an instant node).
pub(super) async fn run(
    ctx: &RequestContext<'_>,
    name: Option<String>,
    form: Option<&Form>,
) -> Result<Outcome, StanzaError> {
    check_may_create(ctx)?;
    let is_instant = name.is_none();
    let name = name.unwrap_or_else(random_id);
    let mut config = new_config(ctx, &name);
    if let Some(form) = form {
        apply_form(&mut config, form)?;
    }

    let mut tx = ctx.begin().await?;
    let (node, notifications) = create(ctx, &mut tx, &name, config).await?;
    ctx.commit(tx).await?;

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
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    name: &str,
    options: Option<&Form>,
) -> Result<Node, StanzaError> {
    if ctx.owner.is_service() || !ctx.actor.is_owner {
        return Err(Condition::ItemNotFound.into());
    }
    let mut config = new_config(ctx, name);
    if let Some(options) = options {
        let result = config.apply(options, UnknownFields::Reject);
        result.map_err(|_| Problem::InvalidOptions)?;
    }
    let (node, _) = create(ctx, tx, name, config).await?;
    Ok(node)
}

/// Allows users to create nodes on their own account, and local users to create them on a service.
fn check_may_create(ctx: &RequestContext<'_>) -> Result<(), StanzaError> {
    match ctx.actor.is_owner || (ctx.owner.is_service() && ctx.actor.is_local_account) {
        true => Ok(()),
        false => Err(ctx.deny(Condition::Forbidden)),
    }
}

/// Returns the configuration for a new node before the client's form is applied.
pub(super) fn new_config(ctx: &RequestContext<'_>, name: &str) -> NodeConfig {
    match ctx.owner.is_service() {
        true => base_config(&ctx.owner.stored.jid),
        false => known_nodes::initial_config(name),
    }
}

/// Applies a submitted form to `config`, ignoring unknown fields.
pub(super) fn apply_form(config: &mut NodeConfig, form: &Form) -> Result<(), StanzaError> {
    let result = config.apply(form, UnknownFields::Ignore);
    result.map_err(|invalid_field| {
        let text = format!("invalid value for field {}", invalid_field.0);
        StanzaError::with_text(Condition::NotAcceptable, text)
    })
}

/// Enforces the PEP-specific restrictions that form validation cannot check.
pub(super) fn check_config(ctx: &RequestContext<'_>, name: &str, config: &NodeConfig) -> Result<(), StanzaError> {
    if ctx.owner.is_service() {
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
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    name: &str,
    config: NodeConfig,
) -> Result<(Node, Option<Notification>), StanzaError> {
    check_config(ctx, name, &config)?;
    let creator = ctx.sender_bare_jid();
    let usage = ctx.map_db_err(tx.usage(creator).await)?;
    if usage.nodes >= u64::from(ctx.settings.max_nodes) {
        return Err(StanzaError::with_text(
            Condition::PolicyViolation,
            format!("you have created {} nodes, which is the maximum", usage.nodes),
        ));
    }

    let collection = collections::resolve_parent(ctx, tx, &config.collection).await?;
    if let Some(collection) = &collection {
        collections::check_depth(ctx, tx, collection).await?;
    }
    let stored = config.to_stored(&base_config(&ctx.owner.stored.jid));
    let parent = collection.as_ref().map(|collection| &collection.stored);
    let created = ctx.map_db_err(tx.create(name, creator, &stored, parent).await)?;
    let stored = created.ok_or(Condition::Conflict)?;
    if ctx.owner.is_service() {
        let owner = Affiliation::Owner.as_str();
        ctx.map_db_err(tx.set_affiliation(&stored, creator, Some(owner)).await)?;
    }

    let node = Node {
        stored,
        config,
        affiliation: Affiliation::Owner,
        subscription: SubscriptionState::None,
    };
    let notifications = collections::association_notification(ctx, tx, collection, node.name()).await?;
    Ok((node, notifications))
}
