//! Incoming room webhooks: secret URLs that let tools such as monitoring and CI systems post to a room.

use std::net::IpAddr;

use auth::admission::{EntryPoint, Grant, Subject};
use protocol::{Element, Jid, MessageType, Stanza, ns, stream::is_xml_char};
use router::Account;
use storage::{Host, WebhookRoom};

use super::send::{as_post, send};
use crate::{
    access::Token,
    operation::prelude::*,
    rooms::{domains_of, find_room, room_change},
};

/// URL path prefix for room webhooks on the HTTP listener. It is followed by the secret.
pub const ROOM_WEBHOOK_PATH: &str = "/room-webhooks/";
/// Maximum number of webhooks per room.
const WEBHOOKS_MAX: usize = 20;
const NAME_BYTES_MAX: usize = 64;
/// Longer messages are truncated rather than rejected, because a partial alert is better than none.
const TEXT_BYTES_MAX: usize = 16 * 1024;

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
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomWebhookList;

    async fn run(self, cx: Call<'_>) -> Result<RoomWebhookList, OpsError> {
        let stored = cx
            .storage
            .rooms()
            .webhooks(find_room(cx, &self.room).await?.number())
            .await?;
        let webhooks = stored.into_iter().map(|it| RoomWebhook {
            name: it.name,
            created_at: it.created_at,
            is_disabled: it.is_disabled,
        });
        Ok(RoomWebhookList {
            webhooks: webhooks.collect(),
        })
    }
}

impl Command for ListRoomWebhooks {
    fn print(&self, list: &RoomWebhookList) -> Printout {
        Printout::table(&list.webhooks, ["NAME", "CREATED", "DISABLED"], |it| {
            [it.name.clone(), time_text(it.created_at), yes_or_no(it.is_disabled)]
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
pub struct RoomWebhookAddress {
    /// The URL. It cannot be retrieved again.
    pub url: String,
    /// Whether the room is temporary. If so, the webhook is deleted with it when the last occupant leaves.
    pub is_room_temporary: bool,
}

impl Operation for AddRoomWebhook {
    const NAME: &str = "room.webhook.add";
    const ROUTE: Route = Route::put("/rooms/{room}/webhooks/{name}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[Effect::LastingAccess];
    type Output = RoomWebhookAddress;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_change(&self.room).after(self.name.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<RoomWebhookAddress, OpsError> {
        let room = find_room(cx, &self.room).await?;
        let rooms = cx.storage.rooms();
        let occupant = room.jid.with_resource(self.name.trim()).ok();
        let name = occupant
            .as_ref()
            .and_then(Jid::resource)
            .filter(|name| name.len() <= NAME_BYTES_MAX);
        let name =
            name.ok_or_else(|| OpsError::invalid("name", text!("The name must be a nickname of at most 64 bytes.")))?;
        let others = rooms
            .webhooks(room.number())
            .await?
            .into_iter()
            .filter(|other| other.name != name);
        if others.count() >= WEBHOOKS_MAX {
            return Err(OpsError::Rejected(text!(
                "the limit of {max} has been reached; remove one first",
                max = WEBHOOKS_MAX
            )));
        }

        let secret = Token::generate();
        let parent = cx.parent().await?;
        rooms
            .put_webhook(room.number(), name, &secret.webhook_hash(), &parent)
            .await?;
        let host = room.jid.domain().split_once('.').map_or("", |(_, host)| host);
        let url = format!(
            "{}{ROOM_WEBHOOK_PATH}{}",
            cx.invitations.public_url.for_domain(host),
            secret.reveal()
        );
        Ok(RoomWebhookAddress {
            url,
            is_room_temporary: room.is_temporary(),
        })
    }
}

impl Command for AddRoomWebhook {
    fn print(&self, address: &RoomWebhookAddress) -> Printout {
        let warning = format!(
            "this room is temporary, so the webhook is deleted when the last occupant leaves; to keep both, run: \
             hearth room set {} muc#roomconfig_persistentroom=1",
            self.room
        );
        Printout::from(address.url.clone()).with_note(address.is_room_temporary.then_some(warning))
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
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_change(&self.room).before(self.name.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let room = find_room(cx, &self.room).await?;
        let is_removed = cx.storage.rooms().remove_webhook(room.number(), &self.name).await?;
        is_removed.then_some(()).ok_or(OpsError::NoIntegration(self.name))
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
    /// Returns [`OpsError::NoIntegration`] if the secret is unknown or its host is disabled. Also fails if the IP
    /// address has too many pending requests, or on a database error.
    #[crate::boxed]
    pub async fn admit_room_webhook(&self, secret: &str, from: IpAddr) -> Result<Grant<(WebhookRoom, Host)>, OpsError> {
        let arrival = self
            .authenticator
            .arrive(EntryPoint::RoomWebhook, from)
            .map_err(|_| OpsError::RateLimited)?;
        let hash = Token::parse(secret).ok_or_else(unknown)?.webhook_hash();
        let webhook = self.storage.rooms().find_webhook(&hash).await?.ok_or_else(unknown)?;
        let hosts = self.storage.hosts().list().await?;
        let host = hosts
            .into_iter()
            .find(|host| host.id == webhook.service.host)
            .ok_or_else(unknown)?;
        let domain = host.domain.clone();
        arrival
            .admit(Subject::host(&domain), (webhook, host))
            .await
            .map_err(|_| unknown())
    }
}

fn unknown() -> OpsError {
    OpsError::NoIntegration(String::new())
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
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn run(mut self, cx: Call<'_>) -> Result<(), OpsError> {
        let router = cx.router.as_ref().ok_or(OpsError::NotRunning)?;
        let (webhook, host) = &*self.grant;
        let (domain, _) = domains_of(cx, host)
            .find(|(_, service)| *service == webhook.service)
            .ok_or_else(unknown)?;
        let room = Jid::from_parts(Some(&webhook.localpart), &domain, None).map_err(|_| unknown())?;
        if !cx.integrations.admit_post(room.as_str(), &webhook.name) {
            return Err(OpsError::RateLimited);
        }

        self.text.retain(is_xml_char);
        if self.text.len() > TEXT_BYTES_MAX {
            self.text
                .replace_range(self.text.floor_char_boundary(TEXT_BYTES_MAX).., "…");
        }
        let message = Stanza::message(MessageType::Groupchat)
            .to(room)
            .id(&base::random::hex_id());
        let message = message.child(&Element::new("body", ns::CLIENT).text(&self.text));
        // The sender is the host itself, which has no account, so no sent copy is stored.
        let sender = Account::anonymous(host.domain.parse().map_err(|_| unknown())?);
        send(router, &Arc::new(sender), as_post(message, Some(&webhook.name))).await
    }
}
