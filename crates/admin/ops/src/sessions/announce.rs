//! Announcements: messages broadcast to online sessions, optionally limited to a host, a node or a list of accounts.

use std::{sync::Arc, time::Duration};

use i18n::quoted;
use protocol::{Element, Jid, MessageType, Stanza, ns};
use router::{Delivery, Router, Session};

use super::UnreachableNode;
use crate::{cluster::NodeNames, operation::prelude::*};

/// Maximum length of the body, in characters.
pub const MAX_ANNOUNCEMENT_CHARS: usize = 8_000;
/// Maximum length of the subject, in characters.
pub const MAX_SUBJECT_CHARS: usize = 200;
/// Maximum number of recipient accounts that one announcement can list.
pub const MAX_ANNOUNCED_ACCOUNTS: usize = 200;
/// Delivery is paced in batches with a pause after each, so that 10,000 sessions take half a second.
const BATCH_SIZE: usize = 200;
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// Broadcast a message to all online users, or to a subset. To reach offline users as well, set the
/// greetings.message_of_the_day property.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct Announce {
    /// Message body.
    pub text: String,
    /// Send only to users on this host.
    #[arg(long, conflicts_with_all = ["node", "accounts"])]
    pub host: Option<String>,
    /// Send only to users on the node with this ID, as shown by `cluster nodes`.
    #[arg(long, conflicts_with = "accounts")]
    pub node: Option<u64>,
    /// Send only to these accounts. In the CLI, repeat the option for each account.
    #[arg(long = "account", value_name = "ACCOUNT")]
    pub accounts: Option<Vec<String>>,
    /// Subject of the message.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub subject: String,
    /// Send a normal message, which clients keep, instead of a headline, which they show once.
    #[serde(default)]
    #[arg(long)]
    pub keep: bool,
}

/// Result of an announcement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Announced {
    /// Number of sessions that received the announcement.
    pub sessions: u64,
    /// Nodes that did not respond. Their sessions are not counted.
    #[serde(rename = "silent")]
    pub unreachable_nodes: Vec<UnreachableNode>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

impl Operation for Announce {
    const NAME: &str = "session.announce";
    const ROUTE: Route = Route::post("/announcements").body("NewAnnouncement");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Announced;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let announcement = self.announcement().ok()?;
        let kind = if self.keep { "message" } else { "headline" };
        Some(Entry::new(announcement.audience.to_string()).after(format!("{kind}: {}", announcement.text())))
    }

    async fn run(self, cx: Call<'_>) -> Result<Announced, OpsError> {
        let announcement = self.announcement()?;
        check_permission(cx.actor, &announcement.audience)?;
        let mut result = Announced::default();
        for (node, reply) in cx.clustering.live.announce(self.node, validate(announcement)?).await {
            match reply {
                Ok(sessions) => result.sessions += sessions,
                Err(reason) => result.unreachable_nodes.push(UnreachableNode { node, reason }),
            }
        }
        if !result.unreachable_nodes.is_empty() {
            result.node_names = NodeNames::read(&cx, cx.actor).await;
        }
        Ok(result)
    }

    fn outcome(result: &Announced) -> String {
        format!("done: {} reached", counted(result.sessions, "session", "sessions"))
    }
}

impl Command for Announce {
    const COMMAND: &str = "announce";
    const NEEDS_SERVER: bool = true;

    fn print(&self, result: &Announced) -> Printout {
        let unreachable = result.unreachable_nodes.iter().map(|peer| {
            format!(
                "node {} is not responding: {}",
                result.node_names.display_name(peer.node),
                peer.reason
            )
        });
        std::iter::once(format!("sessions reached: {}", result.sessions))
            .chain(unreachable)
            .collect()
    }
}

impl Announce {
    fn announcement(&self) -> Result<Announcement, OpsError> {
        let audience = match (&self.host, self.node, &self.accounts) {
            (None, None, None) => Audience::Everybody,
            (Some(host), None, None) => Audience::Host(host.clone()),
            (None, Some(node), None) => Audience::Node(node),
            (None, None, Some(accounts)) => Audience::Accounts(accounts.clone()),
            _ => {
                return Err(OpsError::invalid(
                    "",
                    text!("Specify only one of host, node and accounts."),
                ));
            }
        };
        Ok(Announcement {
            audience,
            is_headline: !self.keep,
            subject: self.subject.clone(),
            body: self.text.clone(),
        })
    }
}

/// An announcement to deliver. This type is sent between nodes, so new fields must be appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The sessions to deliver to.
    pub audience: Audience,
    /// Whether to send a headline, which clients show once and do not store, rather than a normal message.
    pub is_headline: bool,
    /// Message subject. Omitted if empty.
    pub subject: String,
    /// Message body.
    pub body: String,
}

/// Recipients of an announcement. Only online sessions that accept messages receive it.
///
/// This type is sent between nodes, so new variants must be appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audience {
    /// All sessions.
    #[default]
    Everybody,
    /// Sessions on this host.
    Host(String),
    /// Sessions on the node with this ID.
    Node(u64),
    /// Sessions of these accounts, given by bare JID.
    Accounts(Vec<String>),
}

fn check_permission(actor: &Actor, audience: &Audience) -> Result<(), OpsError> {
    match audience {
        Audience::Everybody | Audience::Node(_) => actor.require(Permission::Owner),
        Audience::Host(domain) => actor.require_host(domain),
        Audience::Accounts(accounts) => accounts.iter().try_for_each(|account| {
            let jid = parse_bare_jid(account)?;
            actor.require_host(jid.domain())
        }),
    }
}

/// Validates an announcement and normalizes its line endings.
fn validate(announcement: Announcement) -> Result<Announcement, OpsError> {
    let invalid = |reason| Err(OpsError::InvalidInput(reason));
    let has_control_chars = |text: &str| {
        text.chars()
            .any(|character| character.is_control() && !matches!(character, '\n' | '\t'))
    };

    let body = announcement.body.replace("\r\n", "\n");
    if body.trim().is_empty() {
        return invalid(text!("the text must not be empty"));
    }
    if body.chars().count() > MAX_ANNOUNCEMENT_CHARS {
        return invalid(text!(
            "the text must be at most {max} characters long",
            max = MAX_ANNOUNCEMENT_CHARS
        ));
    }
    if announcement.subject.chars().count() > MAX_SUBJECT_CHARS {
        return invalid(text!(
            "the subject must be at most {max} characters long",
            max = MAX_SUBJECT_CHARS
        ));
    }
    if has_control_chars(&body) || has_control_chars(&announcement.subject) {
        return invalid(text!("the text contains characters that are not allowed in a message"));
    }
    if let Audience::Accounts(accounts) = &announcement.audience {
        if accounts.is_empty() {
            return invalid(text!("no accounts were given: enter at least one"));
        }
        if accounts.len() > MAX_ANNOUNCED_ACCOUNTS {
            return invalid(text!(
                "at most {max} accounts are allowed",
                max = MAX_ANNOUNCED_ACCOUNTS
            ));
        }
    }
    Ok(Announcement { body, ..announcement })
}

fn parse_bare_jid(account: &str) -> Result<Jid, OpsError> {
    let jid = account
        .parse::<Jid>()
        .ok()
        .filter(|jid| jid.is_bare() && jid.local().is_some());
    jid.ok_or_else(|| {
        OpsError::InvalidInput(text!(
            "{account} is not a valid account JID: use the form user@host",
            account = quoted(account)
        ))
    })
}

/// Delivers an announcement to this node's sessions in paced batches. Returns the number of sessions reached.
#[crate::boxed]
pub async fn announce_locally(router: &Arc<Router>, announcement: &Announcement) -> u64 {
    let children = announcement.children();
    let mut reached = 0;
    let recipients = recipients(router, &announcement.audience);
    for (count, session) in recipients.iter().enumerate() {
        if count > 0 && count.is_multiple_of(BATCH_SIZE) {
            tokio::time::sleep(BATCH_DELAY).await;
        }
        // Stop if this node has been fenced (it lost its cluster lease), because it must then send nothing.
        if !router.is_active() {
            break;
        }
        let kind = if announcement.is_headline {
            MessageType::Headline
        } else {
            MessageType::Normal
        };
        let mut message = Stanza::message(kind)
            .to(session.jid.clone())
            .from(session.jid.to_domain());
        message.children.clone_from(&children);
        let delivery = Delivery::storable(message, router.storage().log().next_id());
        if router.context().enqueue_with_hooks(session, delivery).is_ok() {
            reached += 1;
        }
    }
    reached
}

fn recipients(router: &Router, audience: &Audience) -> Vec<Arc<Session>> {
    let mut sessions: Vec<Arc<Session>> = match audience {
        Audience::Everybody | Audience::Node(_) | Audience::Host(_) => router.directory().all(),
        Audience::Accounts(accounts) => accounts
            .iter()
            .filter_map(|account| parse_bare_jid(account).ok())
            .flat_map(|jid| router.directory().sessions(jid.as_str()))
            .collect(),
    };
    sessions.retain(|session| session.accepts_messages());
    if let Audience::Host(domain) = audience {
        sessions.retain(|session| session.jid.domain() == domain);
    }
    sessions
}

impl Announcement {
    fn text(&self) -> String {
        match self.subject.as_str() {
            "" => self.body.clone(),
            subject => format!("{subject}: {}", self.body),
        }
    }

    fn children(&self) -> protocol::Children {
        let element = |name, text: &str| protocol::Child::from_element(&Element::new(name, ns::CLIENT).text(text));
        let subject = (!self.subject.is_empty()).then(|| element("subject", &self.subject));
        subject.into_iter().chain([element("body", &self.body)]).collect()
    }
}

impl std::fmt::Display for Audience {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Everybody => f.write_str("everybody"),
            Self::Host(domain) => write!(f, "host {domain}"),
            Self::Node(node) => write!(f, "node {node}"),
            Self::Accounts(accounts) => f.write_str(&accounts.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_announcements_are_rejected() {
        let check = |subject: &str, body: &str, is_valid: bool| {
            let announcement = Announcement {
                subject: subject.to_owned(),
                body: body.to_owned(),
                ..Announcement::default()
            };
            assert_eq!(validate(announcement).is_ok(), is_valid, "{subject:?} {body:?}");
        };
        check("", "back at ten", true);
        check("Maintenance", "back\r\nat\tten", true);
        check("", " \n", false);
        check("", "\u{0}", false);
        check("\u{1b}", "x", false);
        check("", &"x".repeat(MAX_ANNOUNCEMENT_CHARS + 1), false);
        check(&"x".repeat(MAX_SUBJECT_CHARS + 1), "x", false);
    }
}
