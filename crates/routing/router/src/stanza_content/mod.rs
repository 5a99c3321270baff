//! Determines what content a stanza carries and which parts of its text a user could see.
//!
//! Several features restrict or record what users send to each other: filter rules, policy hooks, spam limits, the
//! policies for strangers (senders who are not contacts) and the compliance archive. These *content barriers* all
//! inspect stanzas through `StanzaView`, so they agree on what a stanza contains.
//!
//! Invariant: a sender cannot hide content from a barrier by adding elements to a stanza, for example by wrapping a
//! message in a fake PubSub event. Regardless of the stanza's type, its [`Content`] is that of its most significant
//! element at any depth, and text counts as visible unless its element is known to hold machine-readable data. A stanza
//! is exempted only on the basis of facts that the server can verify: who generated it, and whether the recipient
//! requested it.

mod elements;
mod rewrite;

use std::{borrow::Cow, sync::OnceLock};

use protocol::{Child, Jid, Kind, Stanza, ns, xep::mam};

use crate::{RoutingState, TrustPolicy};
pub(crate) use elements::is_key_or_avatar;
pub use rewrite::{replace_body, rewrite_texts, without_error_content};

/// The author, recipient and visible text of a stanza. Payloads are parsed only on demand.
#[derive(Debug)]
pub struct StanzaView<'a> {
    stanza: &'a Stanza,
    author: Option<Cow<'a, Jid>>,
    recipient: Option<&'a Jid>,
    content: OnceLock<Content>,
    texts: OnceLock<Vec<String>>,
}

/// The kind of content that a stanza carries, in ascending order of significance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// At most chat states (XEP-0085), IDs, hints or an error condition.
    Empty,
    /// A receipt (XEP-0184), a marker (XEP-0333), or a lone `<store/>` hint (XEP-0334).
    Receipt,
    /// A PubSub event or MAM result with no human-readable text, such as an OMEMO device list.
    Metadata,
    /// Any other payload without text, such as call signaling or an OMEMO key exchange.
    Data,
    /// User-visible content: text, a link, ciphertext, an invitation or a call.
    Visible,
}

/// A mechanism that restricts or records what users send to each other. Each is covered by the test matrix in
/// `/tests/stories/barriers/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentBarrier {
    /// Filter rules and policy hooks. Rules apply regardless of content, but only stanzas with visible content count as
    /// hits.
    Policy,
    /// The rate limit on messages from remote strangers (`s2s.stranger_messages`), and the per-sender spam statistics.
    StrangerRate,
    /// The quota on how many new recipients a new account or guest may contact. Receipts have a separate quota.
    NewAccountQuota,
    /// The policy that holds or rejects messages from strangers. A stanza without any content is dropped rather than
    /// held or bounced.
    StrangerPolicy,
    /// The compliance archive.
    Compliance,
}

impl<'a> StanzaView<'a> {
    /// Creates a view whose author and recipient are the stanza's `from` and `to`.
    #[must_use]
    pub fn new(stanza: &'a Stanza) -> Self {
        Self {
            stanza,
            author: stanza.from.as_ref().map(Cow::Borrowed),
            recipient: stanza.to.as_ref(),
            content: OnceLock::new(),
            texts: OnceLock::new(),
        }
    }

    /// Sets the real author of a stanza that a local service relays. The stanza itself does not change.
    #[must_use]
    pub fn with_author(mut self, author: &'a Jid) -> Self {
        self.author = Some(Cow::Borrowed(author));
        self
    }

    /// Sets the final recipient of a stanza that a local service relays. The stanza itself does not change.
    #[must_use]
    pub fn with_recipient(mut self, recipient: &'a Jid) -> Self {
        self.recipient = Some(recipient);
        self
    }

    /// Returns the underlying stanza.
    #[must_use]
    pub fn stanza(&self) -> &'a Stanza {
        self.stanza
    }

    /// Returns the real author, which differs from `from` if the stanza is relayed.
    #[must_use]
    pub fn author(&self) -> Option<&Jid> {
        self.author.as_deref()
    }

    /// Returns the final recipient, which differs from `to` if the stanza is relayed.
    #[must_use]
    pub fn recipient(&self) -> Option<&'a Jid> {
        self.recipient
    }

    /// Returns the most significant content at any depth. A message with a body is classified without parsing.
    #[must_use]
    pub fn content(&self) -> Content {
        *self.content.get_or_init(|| {
            let children = &self.stanza.children;
            if children
                .iter()
                .any(|child| elements::classify(child.name(), child.ns()) == Content::Visible)
            {
                return Content::Visible;
            }
            children.iter().map(classify_child).max().unwrap_or(Content::Empty)
        })
    }

    /// Returns whether the content is significant enough for `barrier` to treat it as a message.
    #[must_use]
    pub fn meets_threshold(&self, barrier: ContentBarrier) -> bool {
        let threshold = match barrier {
            ContentBarrier::Policy => Content::Visible,
            ContentBarrier::StrangerRate => Content::Data,
            ContentBarrier::NewAccountQuota | ContentBarrier::Compliance => Content::Metadata,
            ContentBarrier::StrangerPolicy => Content::Receipt,
        };
        self.content() >= threshold
    }

    /// Returns whether the content is [`Content::Visible`].
    #[must_use]
    pub fn is_visible(&self) -> bool {
        self.content() == Content::Visible
    }

    /// Returns all text and links that a client may display. Text split by markup appears both in pieces and joined.
    #[must_use]
    pub fn texts(&self) -> &[String] {
        self.texts.get_or_init(|| {
            let mut texts = Vec::new();
            for child in &self.stanza.children {
                let has_markup = || child.bytes().iter().filter(|byte| **byte == b'<').nth(2).is_some();
                if child.is("body", ns::CLIENT) && !has_markup() {
                    texts.push(child.text());
                } else {
                    elements::collect_texts(&child.to_element(), false, &mut texts);
                }
            }
            texts
        })
    }

    /// Returns the stanza's PubSub events (XEP-0060 §7.1.2) and MAM results (XEP-0313 §4.2). Any sender can forge
    /// these.
    pub fn wrappers(&self) -> impl Iterator<Item = &'a Child> + use<'a> {
        self.stanza.children.iter().filter(|child| is_wrapper(child))
    }

    /// Returns whether the stanza has [wrappers](Self::wrappers) and no content outside them.
    pub fn is_notification(&self) -> bool {
        let mut others = self.stanza.children.iter().filter(|child| !is_wrapper(child));
        self.wrappers().next().is_some() && others.all(|child| classify_child(child) == Content::Empty)
    }
}

impl TrustPolicy {
    /// Creates a view of an inbound stanza, attributed to the [author](Self::author) identity visible to the recipient.
    ///
    /// A room occupant remains identified by nickname rather than by real JID. Otherwise, a recipient could unmask
    /// anonymous occupants by observing whose messages pass the recipient's filters.
    pub fn view<'a>(&self, stanza: &'a Stanza) -> StanzaView<'a> {
        StanzaView {
            author: self.author(stanza),
            ..StanzaView::new(stanza)
        }
    }

    /// Returns whether this server generated the message, as opposed to relaying it from a user or a remote server.
    pub fn is_server_generated(&self, flow: &RoutingState<'_>) -> bool {
        let is_ours = |from: &Jid| from.is_bare() && (self.hosts.contains(from.domain()) || self.is_relay(from));
        // Only messages qualify. A local user's subscription presence also has a bare `from` and no sending session, so
        // it would be mistaken for a stanza generated by the server.
        let is_message = matches!(flow.stanza.kind, Kind::Message(_));
        flow.is_bounce
            || is_message
                && flow.sender_session.is_none()
                && flow.held_id.is_none()
                && flow.stanza.from.as_ref().is_some_and(is_ours)
    }
}

fn classify_child(child: &Child) -> Content {
    elements::classify_tree(&child.to_element())
}

fn is_wrapper(child: &Child) -> bool {
    child.is("event", ns::PUBSUB_EVENT) || mam::is_response_part(child)
}
