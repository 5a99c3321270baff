//! Operations that configure integrations with external applications, and the operations that those applications call.
//!
//! There are four kinds of integration. A *webhook* pushes events to a URL, and a *feed* lets an API client pull them.
//! A *hook* asks an external service whether to allow an action, and a *rule* makes that decision locally.
//!
//! - `kinds`, `change`: managing webhooks, feeds, hooks and rules
//! - `feeds`: reading events from a feed
//! - `send`: sending messages, with idempotency keys
//! - `room_webhooks`: incoming webhooks that post to rooms
//! - `scopes`: the permissions of scoped tokens

mod change;
mod feeds;
mod kinds;
mod room_webhooks;
mod scopes;
mod send;

pub use integrations::{
    Action, Conditions, Decision, Effect, HookRequest, HookResponse, HookSettings, RuleSettings, Subscription,
    WebhookSettings, default_batch, default_order, default_timeout,
};
pub use storage::events::Event;

pub use self::{
    change::{IntegrationState, SavedIntegration},
    feeds::*,
    kinds::*,
    room_webhooks::*,
    scopes::Scope,
    send::*,
};
use crate::OperationTable;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListWebhooks>();
    table.add_with_command::<SetWebhook>();
    table.add_with_command::<ResendWebhook>();
    table.add_with_command::<RemoveWebhook>();
    table.add_with_command::<ListFeeds>();
    table.add_with_command::<SetFeed>();
    table.add_with_command::<ReadFeed>();
    table.add_download::<StreamFeed>("text/event-stream");
    table.add_with_command::<ResendFeed>();
    table.add_with_command::<RemoveFeed>();
    table.add_with_command::<ListHooks>();
    table.add_with_command::<SetHook>();
    table.add_with_command::<RemoveHook>();
    table.add_with_command::<ListRules>();
    table.add_with_command::<SetRule>();
    table.add_with_command::<RemoveRule>();
    table.add_with_command::<SendMessage>();
    table.add_with_command::<ListRoomWebhooks>();
    table.add_with_command::<AddRoomWebhook>();
    table.add_with_command::<RemoveRoomWebhook>();
}
