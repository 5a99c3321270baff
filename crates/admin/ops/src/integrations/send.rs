//! Sending messages through the API. They are routed exactly like messages from a client.
//!
//! Requests that share a sender and an idempotency key send at most one message. A request claims the key in the
//! database, sends the message, and then marks the key as sent. If the node crashes between these steps, a retry looks
//! for the message in the message log, and takes over the key only if the message is not there.

use std::time::Duration;

use protocol::{
    Children, Condition, Element, ErrorType, Jid, MessageType, Stanza, StanzaError, ns, stream::is_xml_char,
};
use router::{Account, Router};
use sha2::{Digest, Sha256};
use storage::{LogDirection, SendAttempt};
use tokio::time::{Instant, sleep, timeout};

use super::Scope;
use crate::{
    Role,
    lookup::{audit_jid, parse_account_jid},
    operation::prelude::*,
};

/// Maximum stanza size. Leaves headroom below the 128 KiB that remote servers accept.
const MAX_MESSAGE_BYTES: usize = 100 * 1024;
const MAX_KEY_BYTES: usize = 255;
/// Time allowed for the database or a room to accept a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time a duplicate request waits for the original to finish.
const DUPLICATE_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An unfinished attempt is presumed dead after this long.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Send a message to a user or a chat room.
///
/// Requires a token with the scope `send:JID` or `send:*`. Returns once the message is stored.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct SendMessage {
    /// Sending account. Optional if the token's scopes name exactly one account.
    #[arg(long, required = true, value_name = "ACCOUNT")]
    pub from: Option<String>,
    /// JID of a local or remote user, or of a local room.
    #[arg(value_name = "ACCOUNT")]
    pub to: String,
    /// Message body.
    #[serde(default)]
    pub text: String,
    /// Message subject. Not allowed for rooms.
    #[arg(long)]
    pub subject: Option<String>,
    /// Nickname to use in the room. Defaults to the account's nickname there, or its username.
    #[arg(long)]
    pub nickname: Option<String>,
    /// Message type, when sending to a user. Default: `chat`.
    #[arg(long)]
    pub kind: Option<MessageKind>,
    /// Additional child elements, as XML.
    #[arg(long)]
    pub xml: Option<String>,
    /// Makes retries safe: for 24 hours, a request with the same key and sender returns the original ID without sending
    /// again.
    #[arg(long)]
    pub idempotency_key: Option<String>,
}

/// Message type (RFC 6121 §5.2.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum MessageKind {
    /// Part of a conversation.
    Chat,
    /// A standalone message.
    Normal,
    /// A notice for online recipients only. It is not stored.
    Headline,
}

/// A message that was sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SentMessage {
    /// Message ID, as referenced by receipts, replies and corrections.
    pub id: String,
    /// Whether an earlier request with the same idempotency key already sent the message.
    #[serde(rename = "is_repeated")]
    pub is_duplicate: bool,
}

impl Operation for SendMessage {
    const NAME: &str = "message.send";
    const ROUTE: Route = Route::post("/messages")
        .body("NewMessage")
        .header("Idempotency-Key", "idempotency_key");
    const PERMISSION: Permission = Permission::Scope;
    const EFFECTS: &[Effect] = &[];
    type Output = SentMessage;

    /// Skips the audit entry when a bot sends from its own account, which is not an administrative action.
    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        let is_own = self
            .resolve_sender(cx.actor)
            .is_ok_and(|from| scopes(cx.actor).contains(&Scope::Send(from)));
        let from = audit_jid(self.from.as_deref().unwrap_or_default());
        (!is_own).then(|| Entry::new(from).after(audit_jid(&self.to)))
    }

    async fn run(mut self, cx: Call<'_>) -> Result<SentMessage, OpsError> {
        let from = self.resolve_sender(cx.actor)?;
        let router = cx.router.as_ref().ok_or(OpsError::NotRunning)?;
        if matches!(cx.actor, Actor::Token { name, .. } if !cx.integrations.admit_message(name)) {
            return Err(OpsError::RateLimited);
        }
        let key = self.idempotency_key.take();
        let message = self.build_message(router)?;
        let account = router
            .access()
            .delegated_account(&from)
            .await
            .map_err(rejection_error)?;
        let to = message.to.clone().unwrap_or_else(|| from.clone());
        if router.hosts().contains(to.domain()) && router.accounts().find(&to.to_bare()).await?.is_none() {
            return Err(OpsError::invalid("to", OpsError::AccountNotFound(to.to_bare()).text()));
        }

        let Some(key) = key else {
            let id = base::random::hex_id();
            return send(router, &account, message.id(&id)).await.map(|()| SentMessage {
                id,
                is_duplicate: false,
            });
        };
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return Err(OpsError::invalid(
                "idempotency_key",
                text!("The key must be 1 to 255 bytes long."),
            ));
        }
        let new_attempt = SendAttempt {
            key_hash: Sha256::digest(format!("{from} {key}")).to_vec(),
            request_hash: Sha256::digest(message.to_xml()).to_vec(),
            message_id: base::random::hex_id(),
            claimed_at: cx.now(),
            is_sent: false,
        };
        let is_local = router.hosts().contains(to.domain()) || router.trust_policy().is_relay(&to);
        let direction = if is_local {
            LogDirection::Received
        } else {
            LogDirection::Sent
        };

        let attempt = claim_idempotency_key(router, new_attempt, direction).await?;
        if !attempt.is_sent {
            let sent = send(router, &account, message.id(&attempt.message_id)).await;
            let keys = cx.storage.idempotency_keys();
            // Errors can be ignored here, because a retry falls back to checking the message log.
            match &sent {
                Ok(()) => _ = keys.mark_sent(&attempt).await,
                // The message may have been stored, so keep the key claimed.
                Err(OpsError::SendOutcomeUnknown) => {}
                Err(_) => _ = keys.release(&attempt).await,
            }
            sent?;
        }
        Ok(SentMessage {
            id: attempt.message_id,
            is_duplicate: attempt.is_sent,
        })
    }
}

impl Command for SendMessage {
    const NEEDS_SERVER: bool = true;

    fn print(&self, sent: &SentMessage) -> Printout {
        sent.id.clone().into()
    }
}

impl SendMessage {
    /// Determines the sending account and checks that the actor may send as it.
    fn resolve_sender(&self, actor: &Actor) -> Result<Jid, OpsError> {
        let from = match (
            &self.from,
            scopes(actor)
                .iter()
                .filter(|candidate| matches!(candidate, Scope::Send(_)))
                .collect::<Vec<_>>()
                .as_slice(),
        ) {
            (Some(from), _) => {
                parse_account_jid(from)
                    .map_err(|error| OpsError::invalid("from", error.text()))?
                    .0
            }
            (None, [Scope::Send(only)]) => only.clone(),
            (None, _) => {
                return Err(OpsError::invalid(
                    "from",
                    text!("Specify the account that sends the message."),
                ));
            }
        };
        let allows = |scope: &Scope| *scope == Scope::SendAsAny || *scope == Scope::Send(from.clone());
        match actor.role() {
            _ if matches!(actor, Actor::Local { .. }) => Ok(from),
            Role::Scoped { base_role, scopes } if scopes.iter().any(allows) => match &**base_role {
                Role::Host(own) if own != from.domain() => {
                    Err(actor.permission_denied(Text::untranslated(from.domain())))
                }
                _ => Ok(from),
            },
            _ => Err(OpsError::MissingScope(Scope::Send(from).to_string())),
        }
    }

    /// Builds the stanza, leaving `from` and `id` unset.
    fn build_message(&self, router: &Router) -> Result<Stanza, OpsError> {
        let to = self.to.trim().parse::<Jid>().ok();
        let to = to.filter(|to| to.local().is_some() || !router.hosts().contains(to.domain()));
        let to = to.ok_or_else(|| OpsError::invalid("to", text!("This is not a valid user or room JID.")))?;
        let is_for_room = router.trust_policy().is_relay(&to);
        let inapplicable = [
            ("nickname", !is_for_room && self.nickname.is_some()),
            ("subject", is_for_room && self.subject.is_some()),
            ("kind", is_for_room && self.kind.is_some()),
        ];
        if let Some((field, _)) = inapplicable.into_iter().find(|(_, is_inapplicable)| *is_inapplicable) {
            return Err(OpsError::invalid(
                field,
                text!("This field cannot be used with this kind of recipient."),
            ));
        }

        let kind = match self.kind {
            _ if is_for_room => MessageType::Groupchat,
            None | Some(MessageKind::Chat) => MessageType::Chat,
            Some(MessageKind::Normal) => MessageType::Normal,
            Some(MessageKind::Headline) => MessageType::Headline,
        };
        let mut message = Stanza::message(kind).to(to);
        for (field, name, text) in [
            ("subject", "subject", self.subject.as_deref()),
            ("text", "body", Some(&*self.text)),
        ] {
            if let Some(text) = text.filter(|text| !text.is_empty()) {
                message = message.child(&Element::new(name, ns::CLIENT).text(validate_text(field, text)?));
            }
        }
        message
            .children
            .extend(self.xml.as_deref().map(parse_elements).transpose()?.unwrap_or_default());
        if message.children.is_empty() || message.size() > MAX_MESSAGE_BYTES {
            return Err(OpsError::invalid(
                "text",
                text!("A message must contain text and can be at most 100 KiB."),
            ));
        }
        let nickname = self
            .nickname
            .as_deref()
            .map(|nick| validate_text("nickname", nick))
            .transpose()?;
        Ok(if is_for_room {
            mark_as_room_post(message, nickname)
        } else {
            message
        })
    }
}

fn scopes(actor: &Actor) -> &[Scope] {
    match actor.role() {
        Role::Scoped { scopes, .. } => scopes,
        _ => &[],
    }
}

fn validate_text<'a>(field: &'static str, text: &'a str) -> Result<&'a str, OpsError> {
    let invalid = || {
        OpsError::invalid(
            field,
            text!("the text contains characters that are not allowed in a message"),
        )
    };
    text.chars().all(is_xml_char).then_some(text).ok_or_else(invalid)
}

fn parse_elements(xml: &str) -> Result<Children, OpsError> {
    // The random sentinel element detects input that closes `<message/>` early.
    let end = base::random::hex_id();
    let parsed = Stanza::parse(format!("<message>{xml}<end{end}/></message>").as_bytes()).ok();
    let mut children = parsed.map_or_default(|message| message.children);
    match children.pop() {
        Some(last) if last.name().ends_with(&end) => Ok(children),
        _ => Err(OpsError::invalid("xml", text!("This is not well-formed XML."))),
    }
}

/// Marks a groupchat message as an API post, whose sender need not be an occupant.
pub(super) fn mark_as_room_post(message: Stanza, nickname: Option<&str>) -> Stanza {
    message.child(&Element::new("post", ns::ROOM_POST).maybe_attr("nick", nickname))
}

/// Sends a message and waits until it is stored.
pub(super) async fn send(router: &Arc<Router>, account: &Arc<Account>, message: Stanza) -> Result<(), OpsError> {
    // Routing may call several slow policy hooks. Bound the total time, so that this attempt cannot still be running
    // when a retry presumes it dead and takes over its idempotency key.
    let sent = timeout(SEND_TIMEOUT + DUPLICATE_WAIT_TIMEOUT, router.send_as(account, message)).await;
    let sent = sent
        .map_err(|_| OpsError::SendOutcomeUnknown)?
        .map_err(rejection_error)?;
    let response = sent
        .response(SEND_TIMEOUT)
        .await
        .map_err(|_| OpsError::SendOutcomeUnknown)?;
    response
        .as_ref()
        .and_then(StanzaError::from_stanza)
        .map_or(Ok(()), |error| Err(rejection_error(error)))
}

/// Converts the error from a bounced message, distinguishing temporary failures from permanent ones.
fn rejection_error(error: StanzaError) -> OpsError {
    let condition = error.condition.as_str();
    let reason = error.text.unwrap_or_else(|| "no reason given".into());
    let reason = text!("the message was rejected: {reason} ({condition})");
    match error.kind == ErrorType::Wait && error.condition != Condition::RemoteServerNotFound {
        true => OpsError::TryLater(reason),
        false => OpsError::MessageNotSent(reason),
    }
}

/// Claims the idempotency key for this request, waiting briefly if a duplicate request holds it. If the returned
/// attempt has `is_sent` set, another request has already sent the message.
///
/// `direction` selects the copy to look for in the message log: the recipient's for a local recipient, otherwise the
/// sender's.
async fn claim_idempotency_key(
    router: &Router,
    new_attempt: SendAttempt,
    direction: LogDirection,
) -> Result<SendAttempt, OpsError> {
    let keys = router.storage().idempotency_keys();
    let deadline = Instant::now() + DUPLICATE_WAIT_TIMEOUT;
    loop {
        let now = router.storage().now();
        match keys.claim(&new_attempt).await? {
            Some(other) if other.request_hash != new_attempt.request_hash => {
                return Err(OpsError::invalid(
                    "idempotency_key",
                    text!("This key was used for another message."),
                ));
            }
            Some(attempt) if attempt.is_sent || attempt.message_id == new_attempt.message_id => return Ok(attempt),
            Some(other) if Instant::now() >= deadline || storage::later(other.claimed_at, ATTEMPT_TIMEOUT) < now => {
                // The other attempt's node may have crashed either before or after committing the message.
                router.forwarder().flush_all_message_logs().await?;
                if keys.is_logged(&other, direction).await? {
                    keys.mark_sent(&other).await?;
                    return Ok(SendAttempt { is_sent: true, ..other });
                }
                let is_dead = storage::later(other.claimed_at, ATTEMPT_TIMEOUT) < now;
                let is_reclaimed = is_dead && keys.reclaim(&other, now).await?;
                return is_reclaimed
                    .then_some(SendAttempt {
                        claimed_at: now,
                        ..other
                    })
                    .ok_or(OpsError::SendOutcomeUnknown);
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}
