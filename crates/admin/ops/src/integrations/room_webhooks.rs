//! Incoming room webhooks: secret URLs that let tools such as monitoring and CI systems post to a room.

use std::net::IpAddr;

use auth::admission::{EntryPoint, Grant, Subject};
use protocol::{Element, Jid, MessageType, Stanza, ns, stream::is_xml_char};
use router::Account;
use storage::{Host, WebhookRoom};

use super::send::{mark_as_room_post, send};
use crate::{
    access::Token,
    operation::prelude::*,
    rooms::{find_room, host_room_services, room_audit_entry},
};

/// URL path prefix for room webhooks on the HTTP listener. It is followed by the secret.
pub const ROOM_WEBHOOK_PATH: &str = "/room-webhooks/";
/// Maximum number of webhooks per room.
const MAX_WEBHOOKS: usize = 20;
const MAX_NAME_BYTES: usize = 64;
/// Longer messages are truncated rather than rejected, because a partial alert is better than none.
const MAX_TEXT_BYTES: usize = 16 * 1024;

/// List a room's incoming webhooks.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListRoomWebhooks {
    /// Room JID.
    pub room: String,
}

/// A room's incoming webhooks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomWebhookList {
    /// Webhooks, sorted by name.
    pub webhooks: Vec<RoomWebhook>,
}

/// An incoming webhook, which posts to a room through a secret URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomWebhook {
    /// Webhook name, also used as the nickname on its messages.
    pub name: String,
    /// When the current URL was generated.
    pub created_at: Timestamp,
    /// Whether the webhook was disabled because its creator lost access. Add it again to get a new URL.
    pub is_disabled: bool,
}

impl Operation for ListRoomWebhooks {
    const NAME: &str = "room.webhook.list";
    const ROUTE: Route = Route::get("/rooms/{room}/webhooks");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomWebhookList;

    async fn run(self, cx: Call<'_>) -> Result<RoomWebhookList, OpsError> {
        let stored = cx
            .storage
            .rooms()
            .webhooks(find_room(cx, &self.room).await?.id())
            .await?;
        let webhooks = stored.into_iter().map(|webhook| RoomWebhook {
            name: webhook.name,
            created_at: webhook.created_at,
            is_disabled: webhook.is_disabled,
        });
        Ok(RoomWebhookList {
            webhooks: webhooks.collect(),
        })
    }
}

impl Command for ListRoomWebhooks {
    fn print(&self, list: &RoomWebhookList) -> Printout {
        Printout::table(&list.webhooks, ["NAME", "CREATED", "DISABLED"], |webhook| {
            [
                webhook.name.clone(),
                format_timestamp(webhook.created_at),
                yes_or_no(webhook.is_disabled),
            ]
        })
    }
}

/// Add a Slack-compatible incoming webhook to a room and show its secret URL. An existing webhook gets a new URL.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct AddRoomWebhook {
    /// Room JID.
    pub room: String,
    /// Webhook name, also used as the nickname on its messages.
    pub name: String,
}

/// A room webhook's secret URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RoomWebhookAddress)]
pub struct RoomWebhookUrl {
    /// The URL. It cannot be retrieved again.
    pub url: String,
    /// Whether the room is temporary. If so, the webhook is deleted with it when the last occupant leaves.
    pub is_room_temporary: bool,
}

impl Operation for AddRoomWebhook {
    const NAME: &str = "room.webhook.add";
    const ROUTE: Route = Route::put("/rooms/{room}/webhooks/{name}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess];
    type Output = RoomWebhookUrl;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room).after(self.name.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<RoomWebhookUrl, OpsError> {
        let room = find_room(cx, &self.room).await?;
        let rooms = cx.storage.rooms();
        let occupant = room.jid.with_resource(self.name.trim()).ok();
        let name = occupant
            .as_ref()
            .and_then(Jid::resource)
            .filter(|name| name.len() <= MAX_NAME_BYTES);
        let name =
            name.ok_or_else(|| OpsError::invalid("name", text!("The name must be a nickname of at most 64 bytes.")))?;
        let others = rooms
            .webhooks(room.id())
            .await?
            .into_iter()
            .filter(|other| other.name != name);
        if others.count() >= MAX_WEBHOOKS {
            return Err(OpsError::Rejected(text!(
                "the limit of {max} has been reached; remove one first",
                max = MAX_WEBHOOKS
            )));
        }

        let secret = Token::generate();
        let parent = cx.grant_parent().await?;
        rooms
            .put_webhook(room.id(), name, &secret.webhook_hash(), &parent)
            .await?;
        let host = room.jid.domain().split_once('.').map_or("", |(_, host)| host);
        let url = format!(
            "{}{ROOM_WEBHOOK_PATH}{}",
            cx.invitations.public_url.for_domain(host),
            secret.reveal()
        );
        Ok(RoomWebhookUrl {
            url,
            is_room_temporary: room.is_temporary(),
        })
    }
}

impl Command for AddRoomWebhook {
    fn print(&self, webhook: &RoomWebhookUrl) -> Printout {
        let warning = format!(
            "this room is temporary, so the webhook is deleted when the last occupant leaves; to keep both, run: \
             hearth room set {} muc#roomconfig_persistentroom=1",
            self.room
        );
        Printout::from(webhook.url.clone()).with_note(webhook.is_room_temporary.then_some(warning))
    }
}

/// Remove a room webhook. Its URL stops working immediately.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveRoomWebhook {
    /// Room JID.
    pub room: String,
    /// Webhook name, as listed.
    pub name: String,
}

impl Operation for RemoveRoomWebhook {
    const NAME: &str = "room.webhook.remove";
    const ROUTE: Route = Route::delete("/rooms/{room}/webhooks/{name}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room).before(self.name.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let room = find_room(cx, &self.room).await?;
        let is_removed = cx.storage.rooms().remove_webhook(room.id(), &self.name).await?;
        is_removed.then_some(()).ok_or(OpsError::IntegrationNotFound(self.name))
    }
}

impl Command for RemoveRoomWebhook {
    fn print(&self, (): &()) -> Printout {
        format!("{} removed", self.name).into()
    }
}

impl Services {
    /// Authenticates a request to a room webhook. `secret` is the last segment of its URL.
    ///
    /// # Errors
    /// Returns [`OpsError::IntegrationNotFound`] if the secret is unknown or its host is disabled. Also fails if the IP
    /// address has too many pending requests, or on a database error.
    #[crate::boxed]
    pub async fn admit_room_webhook(&self, secret: &str, from: IpAddr) -> Result<Grant<(WebhookRoom, Host)>, OpsError> {
        let admission = self
            .authenticator
            .begin_admission(EntryPoint::RoomWebhook, from)
            .map_err(|_| OpsError::RateLimited)?;
        let hash = Token::parse(secret).ok_or_else(unknown_webhook_error)?.webhook_hash();
        let webhook = self
            .storage
            .rooms()
            .find_webhook(&hash)
            .await?
            .ok_or_else(unknown_webhook_error)?;
        let hosts = self.storage.hosts().list().await?;
        let host = hosts
            .into_iter()
            .find(|host| host.id == webhook.service.host)
            .ok_or_else(unknown_webhook_error)?;
        let domain = host.domain.clone();
        admission
            .admit(Subject::host(&domain), (webhook, host))
            .await
            .map_err(|_| unknown_webhook_error())
    }
}

fn unknown_webhook_error() -> OpsError {
    OpsError::IntegrationNotFound(String::new())
}

/// Post a message to a webhook's room. The server runs this on behalf of any client that knows the secret.
pub struct PostToRoom {
    /// The result of [`Services::admit_room_webhook`].
    pub grant: Grant<(WebhookRoom, Host)>,
    /// Message text. Characters that are invalid in XML, such as terminal escape codes, are stripped.
    pub text: String,
}

impl Operation for PostToRoom {
    const NAME: &str = "room.webhook.post";
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn run(mut self, cx: Call<'_>) -> Result<(), OpsError> {
        let router = cx.router.as_ref().ok_or(OpsError::NotRunning)?;
        let (webhook, host) = &*self.grant;
        let (domain, _) = host_room_services(cx, host)
            .find(|(_, service)| *service == webhook.service)
            .ok_or_else(unknown_webhook_error)?;
        let room = Jid::from_parts(Some(&webhook.localpart), &domain, None).map_err(|_| unknown_webhook_error())?;
        if !cx.integrations.admit_post(room.as_str(), &webhook.webhook_name) {
            return Err(OpsError::RateLimited);
        }

        self.text.retain(is_xml_char);
        if self.text.len() > MAX_TEXT_BYTES {
            self.text
                .replace_range(self.text.floor_char_boundary(MAX_TEXT_BYTES).., "…");
        }
        let message = Stanza::message(MessageType::Groupchat)
            .to(room)
            .id(&base::random::hex_id());
        let message = message.child(&Element::new("body", ns::CLIENT).text(&self.text));
        // The sender is the host itself, which has no account, so no sent copy is stored.
        let sender = Account::anonymous(host.domain.parse().map_err(|_| unknown_webhook_error())?);
        send(
            router,
            &Arc::new(sender),
            mark_as_room_post(message, Some(&webhook.webhook_name)),
        )
        .await
    }
}
