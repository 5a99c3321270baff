//! The ad-hoc command that lets node owners retrieve pending subscription requests (XEP-0060 §8.7).

use protocol::{
    Condition, Element, Jid, Stanza, StanzaError, ns,
    xep::{
        commands::{Action, Command, Response, Status},
        data_forms::{Field, FieldKind, Form, FormKind},
        disco::{Identity, Info, Item, Items},
        pubsub::{Affiliation, SubscriptionState, form_types},
    },
};

use crate::{approval, call::RequestContext, permissions, random_id};

/// The command's disco node.
pub(crate) const NODE: &str = "http://jabber.org/protocol/pubsub#get-pending";
const NAME: &str = "Show pending subscriptions";
const FIELD: &str = "pubsub#node";

/// Executes the command. Returns the response and an approval request for each pending subscription.
pub(crate) async fn run(ctx: &RequestContext<'_>, command: &Command) -> Result<(Element, Vec<Stanza>), StanzaError> {
    if command.node != NODE {
        return Err(Condition::ItemNotFound.into());
    }
    let session = command.session.clone().unwrap_or_else(random_id);
    let response = |status, form| Response {
        node: NODE.to_owned(),
        session: session.clone(),
        status,
        notes: Vec::new(),
        form,
    };
    let submitted = command.form.as_ref().filter(|form| form.kind == FormKind::Submit);
    match (command.action, submitted) {
        (Action::Cancel, _) => Ok((response(Status::Canceled, None).to_element(), Vec::new())),
        (_, Some(form)) => {
            let approval_requests = approval_requests(ctx, form.get(FIELD).unwrap_or_default()).await?;
            Ok((response(Status::Completed, None).to_element(), approval_requests))
        }
        (_, None) => {
            let status = Status::Executing {
                has_prev: false,
                is_last: true,
            };
            let form = node_form(ctx).await?;
            Ok((response(status, Some(form)).to_element(), Vec::new()))
        }
    }
}

/// Builds a form listing the sender's nodes that have pending subscriptions.
async fn node_form(ctx: &RequestContext<'_>) -> Result<Form, StanzaError> {
    let owner = Affiliation::Owner.as_str();
    let pending = SubscriptionState::Pending.as_str();
    let pubsub = ctx.cx.storage().pubsub();
    let found = pubsub
        .nodes_with_subscriptions(&ctx.owner.stored.jid, ctx.sender_bare_jid(), owner, pending)
        .await;
    let field = Field::new(FIELD, FieldKind::ListSingle).label("Node");
    let field = ctx
        .map_db_err(found)?
        .iter()
        .fold(field, |field, node| field.option(node, node));
    Ok(Form::with_form_type(FormKind::Form, form_types::SUBSCRIBE_AUTHORIZATION).field(field))
}

async fn approval_requests(ctx: &RequestContext<'_>, name: &str) -> Result<Vec<Stanza>, StanzaError> {
    let node = ctx.read_node(name, permissions::Action::Manage).await?;
    let _lock = ctx.list_lock.lock().await;
    let rows = ctx.map_db_err(ctx.cx.storage().pubsub().subscriptions(&node.stored).await)?;
    let pending = rows
        .iter()
        .filter(|row| row.state == SubscriptionState::Pending.as_str());
    let subscribers = pending.filter_map(|row| row.jid.parse::<Jid>().ok());
    let request = |subscriber| approval::request(&ctx.owner.jid, &ctx.actor.jid, name, &subscriber);
    Ok(subscribers.map(request).collect())
}

/// Handles service discovery for the command (XEP-0050 §2).
pub(crate) fn discover(ctx: &RequestContext<'_>, payload: &Element) -> Element {
    let node = payload.get("node").map(str::to_owned);
    if payload.ns == ns::DISCO_ITEMS {
        let command = Item {
            jid: ctx.owner.jid.clone(),
            node: Some(NODE.to_owned()),
            name: Some(NAME.to_owned()),
        };
        let is_list = node.as_deref() == Some(ns::COMMANDS);
        let items = is_list.then_some(command).into_iter().collect();
        return Items { node, items }.to_element();
    }
    let kind = match node.as_deref() == Some(NODE) {
        true => "command-node",
        false => "command-list",
    };
    let info = Info {
        node,
        identities: vec![Identity::new("automation", kind, NAME)],
        features: vec![ns::COMMANDS.to_owned(), ns::DATA_FORMS.to_owned()],
        ..Info::default()
    };
    info.to_element()
}
