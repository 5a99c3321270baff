//! Announcements: messages to all sessions of the cluster, a host, a node, or some accounts.

use std::{sync::Arc, time::Duration};

use i18n::quoted;
use protocol::{Element, Jid, MessageType, Stanza, ns};
use router::{Delivery, Router, Session};

use super::Silent;
use crate::{cluster::NodeNames, operation::prelude::*};

/// Upper limit for the text in characters.
pub const ANNOUNCEMENT_CHARS_MAX: usize = 8_000;
/// Upper limit for the subject in characters.
pub const SUBJECT_CHARS_MAX: usize = 200;
/// Upper limit for accounts in one announcement.
pub const ANNOUNCED_ACCOUNTS_MAX: usize = 200;
/// Sessions served in one step, and the pause after it: 10,000 sessions take half a second.
const SESSIONS_PER_STEP: usize = 200;
const STEP_DELAY: Duration = Duration::from_millis(10);

/// Send a message to everybody who is online, or to some of them. The property greetings.message_of_the_day reaches the
/// others, too.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct Announce {
    /// The message.
    pub text: String,
    /// Only to users of this host.
    #[arg(long, conflicts_with_all = ["node", "accounts"])]
    pub host: Option<String>,
    /// Only to users on the server with this number, as in `cluster nodes`.
    #[arg(long, conflicts_with = "accounts")]
    pub node: Option<u64>,
    /// Only to these accounts. For the command, repeat the option for more.
    #[arg(long = "account", value_name = "ACCOUNT")]
    pub accounts: Option<Vec<String>>,
    /// Subject of the message.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub subject: String,
    /// Let clients keep the message. Otherwise it is a headline, which they show once.
    #[serde(default)]
    #[arg(long)]
    pub keep: bool,
}

/// Result of an announcement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Announced {
    /// Number of sessions that received it.
    pub sessions: u64,
    /// Servers that did not answer. Their sessions are not counted.
    pub silent: Vec<Silent>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

impl Operation for Announce {
    const NAME: &str = "session.announce";
    const ROUTE: Route = Route::post("/announcements").body("NewAnnouncement");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = Announced;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let announcement = self.announcement().ok()?;
        let kind = if self.keep { "message" } else { "headline" };
        Some(Entry::of(announcement.audience.to_string()).after(format!("{kind}: {}", announcement.text())))
    }

    async fn run(self, cx: Call<'_>) -> Result<Announced, OpsError> {
        let announcement = self.announcement()?;
        check_permission(cx.actor, &announcement.audience)?;
        let mut reached = Announced::default();
        for (node, reply) in cx.clustering.live.announce(self.node, checked(announcement)?).await {
            match reply {
                Ok(sessions) => reached.sessions += sessions,
                Err(reason) => reached.silent.push(Silent { node, reason }),
            }
        }
        if !reached.silent.is_empty() {
            reached.node_names = NodeNames::read(&cx, cx.actor).await;
        }
        Ok(reached)
    }

    fn outcome(reached: &Announced) -> String {
        format!("done: {} reached", counted(reached.sessions, "session", "sessions"))
    }
}

impl Command for Announce {
    const COMMAND: &str = "announce";
    const NEEDS_SERVER: bool = true;

    fn print(&self, reached: &Announced) -> Printout {
        let silent = reached.silent.iter().map(|server| {
            format!(
                "node {} does not answer: {}",
                reached.node_names.of(server.node),
                server.reason
            )
        });
        std::iter::once(format!("sessions reached: {}", reached.sessions))
            .chain(silent)
            .collect()
    }
}

impl Announce {
    fn announcement(&self) -> Result<Announcement, OpsError> {
        let audience = match (&self.host, self.node, &self.accounts) {
            (None, None, None) => Audience::Everybody,
            (Some(host), None, None) => Audience::Host(host.clone()),
            (None, Some(node), None) => Audience::Server(node),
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

/// An announcement. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// Recipients.
    pub audience: Audience,
    /// Message type: headline, which clients show once and do not store, or normal.
    pub is_headline: bool,
    /// Subject; empty: none.
    pub subject: String,
    /// Text.
    pub body: String,
}

/// Recipients of an announcement. Only online sessions that accept messages receive it. Sent between nodes: append,
/// never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audience {
    /// All sessions.
    #[default]
    Everybody,
    /// Sessions of a host.
    Host(String),
    /// Sessions on the node with this ID.
    Server(u64),
    /// Sessions of these accounts, given by bare JID.
    Accounts(Vec<String>),
}

fn check_permission(actor: &Actor, audience: &Audience) -> Result<(), OpsError> {
    match audience {
        Audience::Everybody | Audience::Server(_) => actor.require(Needs::Owner),
        Audience::Host(domain) => actor.require_host(domain),
        Audience::Accounts(accounts) => accounts.iter().try_for_each(|account| {
            let jid = bare_jid(account)?;
            actor.require_host(jid.domain())
        }),
    }
}

/// Checks an announcement and normalises its line ends.
fn checked(announcement: Announcement) -> Result<Announcement, OpsError> {
    let unusable = |why| Err(OpsError::Field(why));
    let is_control = |text: &str| {
        text.chars()
            .any(|character| character.is_control() && !matches!(character, '\n' | '\t'))
    };
    let body = announcement.body.replace("\r\n", "\n");
    if body.trim().is_empty() {
        return unusable(text!("the text must not be empty"));
    }
    if body.chars().count() > ANNOUNCEMENT_CHARS_MAX {
        return unusable(text!(
            "the text has more than {max} characters",
            max = ANNOUNCEMENT_CHARS_MAX
        ));
    }
    if announcement.subject.chars().count() > SUBJECT_CHARS_MAX {
        return unusable(text!(
            "the subject has more than {max} characters",
            max = SUBJECT_CHARS_MAX
        ));
    }
    if is_control(&body) || is_control(&announcement.subject) {
        return unusable(text!("the text has characters that are not allowed in a message"));
    }
    if let Audience::Accounts(accounts) = &announcement.audience {
        if accounts.is_empty() {
            return unusable(text!("no accounts were given: enter at least one"));
        }
        if accounts.len() > ANNOUNCED_ACCOUNTS_MAX {
            return unusable(text!(
                "there are more than {max} accounts",
                max = ANNOUNCED_ACCOUNTS_MAX
            ));
        }
    }
    Ok(Announcement { body, ..announcement })
}

fn bare_jid(account: &str) -> Result<Jid, OpsError> {
    let jid = account
        .parse::<Jid>()
        .ok()
        .filter(|jid| jid.is_bare() && jid.local().is_some());
    jid.ok_or_else(|| {
        OpsError::Field(text!(
            "{account} is not an account address: use the form user@host",
            account = quoted(account)
        ))
    })
}

/// Sends an announcement to the sessions of this server, in steps. Returns their number.
#[crate::boxed]
pub async fn announce_here(router: &Arc<Router>, announcement: &Announcement) -> u64 {
    let children = announcement.children();
    let mut reached = 0;
    let recipients = recipients(router, &announcement.audience);
    for (count, session) in recipients.iter().enumerate() {
        if count > 0 && count.is_multiple_of(SESSIONS_PER_STEP) {
            tokio::time::sleep(STEP_DELAY).await;
        }
        // A node that is cut off from the cluster must not send anything.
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
        if router.context().queue_watched(session, delivery).is_ok() {
            reached += 1;
        }
    }
    reached
}

fn recipients(router: &Router, audience: &Audience) -> Vec<Arc<Session>> {
    let mut sessions: Vec<Arc<Session>> = match audience {
        Audience::Everybody | Audience::Server(_) | Audience::Host(_) => router.directory().all(),
        Audience::Accounts(accounts) => accounts
            .iter()
            .filter_map(|account| bare_jid(account).ok())
            .flat_map(|jid| router.directory().sessions(jid.as_str()))
            .collect(),
    };
    sessions.retain(|session| session.takes_messages());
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
            Self::Server(node) => write!(f, "server {node}"),
            Self::Accounts(accounts) => f.write_str(&accounts.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_announcements_are_refused() {
        let check = |subject: &str, body: &str, is_good: bool| {
            let announcement = Announcement {
                subject: subject.to_owned(),
                body: body.to_owned(),
                ..Announcement::default()
            };
            assert_eq!(checked(announcement).is_ok(), is_good, "{subject:?} {body:?}");
        };
        check("", "back at ten", true);
        check("Maintenance", "back\r\nat\tten", true);
        check("", " \n", false);
        check("", "\u{0}", false);
        check("\u{1b}", "x", false);
        check("", &"x".repeat(ANNOUNCEMENT_CHARS_MAX + 1), false);
        check(&"x".repeat(SUBJECT_CHARS_MAX + 1), "x", false);
    }
}
