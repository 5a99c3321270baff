//! The stanzas that the workload's clients send, modeled on those of Conversations, and the JIDs in them.

use crate::hearth::DOMAIN;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest as _, Sha1};
use std::fmt::Write as _;

/// The PEP nodes that contacts are notified of.
pub(super) const PEP_NODES: [&str; 3] = [
    "eu.siacs.conversations.axolotl.devicelist",
    "urn:xmpp:avatar:metadata",
    "http://jabber.org/protocol/nick",
];
const BOOKMARKS: &str = "urn:xmpp:bookmarks:1";
const DISCO_INFO: &str = "http://jabber.org/protocol/disco#info";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// Features that clients announce in addition to `+notify`.
const FEATURES: [&str; 8] = [
    "http://jabber.org/protocol/caps",
    "http://jabber.org/protocol/chatstates",
    DISCO_INFO,
    "http://jabber.org/protocol/muc",
    "urn:xmpp:chat-markers:0",
    "urn:xmpp:message-correct:0",
    "urn:xmpp:ping",
    "urn:xmpp:receipts",
];
const CAPS_NODE: &str = "urn:example:bench";
const TEXT: &str = "Shall we meet at the usual place at half past twelve?";
/// Results per archive query.
const PAGE_SIZE: usize = 50;

/// The sender of a stanza.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    /// An account, or one of its devices. A bare JID parses as device 0.
    User { account: usize, device: usize },
    /// A room, or the account that is an occupant of it.
    Room { room: usize, occupant: Option<usize> },
}

impl Sender {
    /// Parses a JID from the population. Returns `None` for any other, such as the server's.
    pub(super) fn parse(jid: &[u8]) -> Option<Self> {
        let (local, rest) = std::str::from_utf8(jid).ok()?.split_once('@')?;
        let resource = rest.split_once('/').map(|(_, resource)| resource);
        let number_after = |prefix| resource?.strip_prefix(prefix)?.parse().ok();
        if let Some(room) = local.strip_prefix("room") {
            return Some(Self::Room {
                room: room.parse().ok()?,
                occupant: number_after("user"),
            });
        }
        Some(Self::User {
            account: local.strip_prefix("user")?.parse().ok()?,
            device: number_after("bench").unwrap_or(0),
        })
    }
}

fn user_jid(account: usize) -> String {
    format!("user{account}@{DOMAIN}")
}

fn room_jid(room: usize) -> String {
    format!("room{room}@conference.{DOMAIN}")
}

/// The clients' entity capabilities (XEP-0115).
#[derive(Debug)]
pub(super) struct Capabilities {
    /// The `<c/>` element for presence.
    element: String,
    /// The children of the disco#info result.
    info: String,
}

impl Capabilities {
    /// Builds capabilities that request notifications for the first `pep_nodes` of [`PEP_NODES`].
    pub(super) fn new(pep_nodes: usize) -> Self {
        let interests = PEP_NODES[..pep_nodes].iter().map(|node| format!("{node}+notify"));
        let mut features: Vec<String> = interests.chain(FEATURES.map(str::to_owned)).collect();
        features.sort();

        // XEP-0115 §5.1
        let mut verification = "client/phone//bench<".to_owned();
        let mut info = "<identity category='client' type='phone' name='bench'/>".to_owned();
        for feature in features {
            let _ = write!(verification, "{feature}<");
            let _ = write!(info, "<feature var='{feature}'/>");
        }
        let hash = STANDARD.encode(Sha1::digest(verification));
        Self {
            element: format!(
                "<c xmlns='http://jabber.org/protocol/caps' hash='sha-1' node='{CAPS_NODE}' ver='{hash}'/>"
            ),
            info,
        }
    }

    pub(super) fn presence(&self) -> String {
        format!("<presence>{}</presence>", self.element)
    }

    /// Joins a room without history, which the client fetches from the archive instead.
    pub(super) fn join(&self, room: usize, account: usize) -> String {
        format!(
            "<presence to='{}/user{account}'><x xmlns='http://jabber.org/protocol/muc'><history maxstanzas='0'/></x>\
             {}</presence>",
            room_jid(room),
            self.element
        )
    }

    /// Returns the payload that answers a disco#info query for `node`.
    pub(super) fn info(&self, node: Option<&str>) -> String {
        let node = node.map_or_default(|node| format!(" node='{node}'"));
        format!("<query xmlns='{DISCO_INFO}'{node}>{}</query>", self.info)
    }
}

pub(super) fn iq_result(id: &str, to: Option<&str>, payload: &str) -> String {
    let to = to.map_or_default(|to| format!(" to='{to}'"));
    format!("<iq type='result' id='{id}'{to}>{payload}</iq>")
}

/// Returns the requests that precede initial presence. All have IDs that start with `start`.
pub(super) fn opening_requests(account: usize) -> [String; 6] {
    [
        disco("start-server", DOMAIN),
        disco("start-account", &user_jid(account)),
        "<iq type='set' id='start-carbons'><enable xmlns='urn:xmpp:carbons:2'/></iq>".to_owned(),
        "<iq type='get' id='start-roster'><query xmlns='jabber:iq:roster'/></iq>".to_owned(),
        "<iq type='get' id='start-blocklist'><blocklist xmlns='urn:xmpp:blocking'/></iq>".to_owned(),
        format!(
            "<iq type='get' id='start-bookmarks'><pubsub xmlns='{PUBSUB}'><items node='{BOOKMARKS}'/></pubsub></iq>"
        ),
    ]
}

pub(super) fn room_disco(room: usize) -> String {
    disco(&format!("disco-{room}"), &room_jid(room))
}

fn disco(id: &str, to: &str) -> String {
    format!("<iq type='get' id='{id}' to='{to}'><query xmlns='{DISCO_INFO}'/></iq>")
}

/// Requests the messages after `anchor` from a room's archive or the account's own (XEP-0313).
pub(super) fn catch_up(room: Option<usize>, anchor: Option<&str>) -> String {
    let after = anchor.map_or_default(|id| format!("<after>{id}</after>"));
    archive_query("catchup", room, &after)
}

/// Requests the newest page of an archive.
pub(super) fn last_page(room: Option<usize>) -> String {
    archive_query("page", room, "<before/>")
}

fn archive_query(purpose: &str, room: Option<usize>, position: &str) -> String {
    let addressing = match room {
        Some(room) => format!("id='{purpose}-{room}' to='{}'", room_jid(room)),
        None => format!("id='{purpose}-own'"),
    };
    format!(
        "<iq type='set' {addressing}><query xmlns='urn:xmpp:mam:2' queryid='{purpose}'>\
         <set xmlns='http://jabber.org/protocol/rsm'><max>{PAGE_SIZE}</max>{position}</set></query></iq>"
    )
}

pub(super) fn composing(recipient: usize) -> String {
    format!(
        "<message type='chat' to='{}'><composing xmlns='http://jabber.org/protocol/chatstates'/>\
         <no-store xmlns='urn:xmpp:hints'/></message>",
        user_jid(recipient)
    )
}

pub(super) fn body(recipient: usize, id: &str) -> String {
    format!(
        "<message type='chat' to='{}' id='{id}'><body>{TEXT}</body><request xmlns='urn:xmpp:receipts'/>\
         <markable xmlns='urn:xmpp:chat-markers:0'/><origin-id xmlns='urn:xmpp:sid:0' id='{id}'/>\
         <active xmlns='http://jabber.org/protocol/chatstates'/></message>",
        user_jid(recipient)
    )
}

/// Confirms the message `id` (XEP-0184). The hint makes every server archive it, whatever its default.
pub(super) fn receipt(to: &str, id: &str) -> String {
    format!(
        "<message type='chat' to='{to}' id='r-{id}'><received xmlns='urn:xmpp:receipts' id='{id}'/>\
         <store xmlns='urn:xmpp:hints'/></message>"
    )
}

/// Marks the message `id` as displayed (XEP-0333).
pub(super) fn marker(to: &str, id: &str) -> String {
    format!(
        "<message type='chat' to='{to}' id='d-{id}'><displayed xmlns='urn:xmpp:chat-markers:0' id='{id}'/>\
         <store xmlns='urn:xmpp:hints'/></message>"
    )
}

pub(super) fn room_message(room: usize, id: &str) -> String {
    format!(
        "<message type='groupchat' to='{}' id='{id}'><body>{TEXT}</body>\
         <origin-id xmlns='urn:xmpp:sid:0' id='{id}'/></message>",
        room_jid(room)
    )
}

/// Publishes one item to each of [`PEP_NODES`], in the same order.
pub(super) fn pep_items(account: usize) -> [String; 3] {
    let [devices, avatar, nickname] = PEP_NODES;
    let device_list = format!("<list xmlns='eu.siacs.conversations.axolotl'><device id='1{account}'/></list>");
    let hash = format!("{account:040x}");
    let metadata = format!(
        "<metadata xmlns='{avatar}'><info id='{hash}' bytes='9000' type='image/png' width='192' height='192'/>\
         </metadata>"
    );
    let nick = format!("<nick xmlns='{nickname}'>User {account}</nick>");
    [
        publish(devices, "current", &device_list, ""),
        publish(avatar, &hash, &metadata, ""),
        publish(nickname, "current", &nick, ""),
    ]
}

/// Bookmarks a room (XEP-0402).
pub(super) fn bookmark(room: usize, account: usize) -> String {
    let conference = format!("<conference xmlns='{BOOKMARKS}' autojoin='true'><nick>user{account}</nick></conference>");
    let options = form(
        "http://jabber.org/protocol/pubsub#publish-options",
        &[("pubsub#persist_items", "true"), ("pubsub#access_model", "whitelist")],
    );
    let options = format!("<publish-options>{options}</publish-options>");
    publish(BOOKMARKS, &room_jid(room), &conference, &options)
}

/// Lets the bookmarks node, which must exist, hold more than one item.
pub(super) fn configure_bookmarks() -> String {
    // COMPAT(ejabberd, 23.01): these fields are rejected as publish options.
    let form = form(
        "http://jabber.org/protocol/pubsub#node_config",
        &[
            ("pubsub#max_items", "100"),
            ("pubsub#send_last_published_item", "never"),
        ],
    );
    format!(
        "<iq type='set' id='configure'><pubsub xmlns='{PUBSUB}#owner'><configure node='{BOOKMARKS}'>{form}</configure>\
         </pubsub></iq>"
    )
}

fn publish(node: &str, item: &str, payload: &str, options: &str) -> String {
    format!(
        "<iq type='set' id='{node} {item}'><pubsub xmlns='{PUBSUB}'><publish node='{node}'><item id='{item}'>{payload}\
         </item></publish>{options}</pubsub></iq>"
    )
}

/// Configures a new room as persistent (XEP-0045 §10.1.3).
pub(super) fn make_persistent(room: usize) -> String {
    let form = form(
        "http://jabber.org/protocol/muc#roomconfig",
        &[("muc#roomconfig_persistentroom", "1")],
    );
    format!(
        "<iq type='set' id='configure-{room}' to='{}'><query xmlns='http://jabber.org/protocol/muc#owner'>{form}\
         </query></iq>",
        room_jid(room)
    )
}

fn form(form_type: &str, fields: &[(&str, &str)]) -> String {
    let mut form = format!(
        "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE' type='hidden'><value>{form_type}</value></field>"
    );
    for (name, value) in fields {
        let _ = write!(form, "<field var='{name}'><value>{value}</value></field>");
    }
    form + "</x>"
}
