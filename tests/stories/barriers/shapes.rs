//! Message shapes: the different ways a sender can get text displayed to Bob.

use protocol::{MessageType, ns, xep::mam::Version};

use super::{
    Origin,
    world::{BOB, BOB_DESK, ROOM, World},
};

#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    Direct(MessageType, Payload),
    /// Text inside the named element of an archive response.
    ArchiveResponse(Version, &'static str),
    Indirect(Indirect),
}

/// Payloads of a message addressed to Bob. Each is sent with every message type.
#[derive(Debug, Clone, Copy)]
pub(super) enum Payload {
    Body,
    NoStore,
    Subject,
    Xhtml,
    LinkBesideEvent,
    DirectInvitation,
    Forwarded,
    Carbon,
    MamResult,
    Event,
    InsideChatState,
    UnknownExtension,
}

/// Text carried in errors and presence, or relayed by a room or PubSub.
#[derive(Debug, Clone, Copy)]
pub(super) enum Indirect {
    ErrorText,
    SubscriptionStatus,
    WithdrawalStatus,
    PubsubItem,
    PubsubLastItem,
    RoomPrivateMessage,
    RoomDecline,
    RoomInvitation,
}

impl Shape {
    pub(super) fn all() -> Vec<Self> {
        let payloads = variants!(Payload: Body, NoStore, Subject, Xhtml, LinkBesideEvent, DirectInvitation, Forwarded,
            Carbon, MamResult, Event, InsideChatState, UnknownExtension);
        let indirect = variants!(Indirect: ErrorText, SubscriptionStatus, WithdrawalStatus, PubsubItem,
            PubsubLastItem, RoomPrivateMessage, RoomDecline, RoomInvitation);
        let mut all = Vec::new();
        for kind in variants!(MessageType: Normal, Chat, Groupchat, Headline, Error) {
            all.extend(payloads.map(|payload| Self::Direct(kind, payload)));
        }
        for version in Version::ALL {
            all.extend(["result", "fin"].map(|name| Self::ArchiveResponse(version, name)));
        }
        all.extend(indirect.map(Self::Indirect));
        all
    }

    pub(super) async fn send(self, world: &mut World, text: &str) {
        let mediated = |name: &str| {
            let child = format!("<{name} to='{BOB}'><reason>{text}</reason></{name}>");
            format!("<message to='{ROOM}'><x xmlns='{}'>{child}</x></message>", ns::MUC_USER)
        };
        let xml = match self {
            Self::Direct(kind, payload) => message(kind, &payload.xml(text)),
            Self::ArchiveResponse(version, name) => {
                let forwarded = Payload::Forwarded.xml(text);
                let payload = format!("<{name} xmlns='{}'>{forwarded}</{name}>", version.namespace());
                message(MessageType::Normal, &payload)
            }
            Self::Indirect(Indirect::ErrorText) => message(MessageType::Error, &error(text)),
            Self::Indirect(Indirect::SubscriptionStatus) => {
                world.send(&format!("<presence type='unsubscribe' to='{BOB}'/>")).await;
                format!("<presence type='subscribe' to='{BOB}'><status>{text}</status></presence>")
            }
            Self::Indirect(Indirect::WithdrawalStatus) => {
                world.send(&format!("<presence type='subscribe' to='{BOB}'/>")).await;
                format!("<presence type='unsubscribe' to='{BOB}'><status>{text}</status></presence>")
            }
            Self::Indirect(Indirect::PubsubItem) => {
                let node = create_node(world, "never").await;
                subscribe_bob(world, &node).await;
                publish(&node, text)
            }
            Self::Indirect(Indirect::PubsubLastItem) => {
                let node = create_node(world, "on_sub_and_presence").await;
                world.send(&publish(&node, text)).await;
                subscribe_bob(world, &node).await;
                return world.connect_second_device().await;
            }
            Self::Indirect(Indirect::RoomPrivateMessage) => {
                format!("<message type='chat' to='{ROOM}/B'><body>{text}</body></message>")
            }
            Self::Indirect(Indirect::RoomDecline) => mediated("decline"),
            Self::Indirect(Indirect::RoomInvitation) => mediated("invite"),
        };
        world.send(&xml).await;
    }
}

impl Payload {
    pub(super) fn xml(self, text: &str) -> String {
        let body = format!("<body>{text}</body>");
        let forwarded = format!(
            "<forwarded xmlns='{}'><message xmlns='jabber:client'>{body}</message></forwarded>",
            ns::FORWARD
        );
        match self {
            Self::Body => body,
            Self::NoStore => format!("{body}<no-store xmlns='{}'/>", ns::HINTS),
            Self::Subject => format!("<subject>{text}</subject>"),
            Self::Xhtml => format!(
                "<html xmlns='{}'><body xmlns='http://www.w3.org/1999/xhtml'><a href='{text}'>here</a></body></html>",
                ns::XHTML_IM
            ),
            Self::LinkBesideEvent => format!(
                "<x xmlns='jabber:x:oob'><url>{text}</url></x><event xmlns='{}'/>",
                ns::PUBSUB_EVENT
            ),
            Self::DirectInvitation => format!("<x xmlns='{}' jid='a@b.example' reason='{text}'/>", ns::CONFERENCE),
            Self::Forwarded => forwarded,
            Self::Carbon => format!("<received xmlns='{}'>{forwarded}</received>", ns::CARBONS),
            Self::MamResult => format!("<result xmlns='{}' id='1'>{forwarded}</result>", ns::MAM),
            Self::Event => event("news", &entry(text)),
            Self::InsideChatState => format!("<active xmlns='{}'>{text}</active>", ns::CHAT_STATES),
            Self::UnknownExtension => format!("<note xmlns='urn:example:notes'>{text}</note>"),
        }
    }
}

pub(super) fn message(kind: MessageType, payload: &str) -> String {
    let kind = format!("{kind:?}").to_lowercase();
    format!("<message type='{kind}' to='{BOB_DESK}'>{payload}</message>")
}

pub(super) fn error(text: &str) -> String {
    format!(
        "<error type='cancel'><not-allowed xmlns='{0}'/><text xmlns='{0}'>{text}</text></error>",
        ns::STANZA_ERRORS
    )
}

pub(super) fn event(node: &str, payload: &str) -> String {
    format!(
        "<event xmlns='{}'><items node='{node}'><item id='1'>{payload}</item></items></event>",
        ns::PUBSUB_EVENT
    )
}

pub(super) fn entry(text: &str) -> String {
    format!("<entry xmlns='http://www.w3.org/2005/Atom'><title>{text}</title></entry>")
}

async fn create_node(world: &mut World, last_item: &str) -> String {
    let node = format!("node{}", world.attempts);
    let request = format!(
        "<create node='{node}'/><configure><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE' type='hidden'><value>{}#node_config</value></field>\
         <field var='pubsub#publish_model'><value>open</value></field>\
         <field var='pubsub#send_last_published_item'><value>{last_item}</value></field></x></configure>",
        ns::PUBSUB
    );
    send_as_node_owner(world, &pubsub(ns::PUBSUB, &request)).await;
    node
}

async fn subscribe_bob(world: &mut World, node: &str) {
    let request =
        format!("<subscriptions node='{node}'><subscription jid='{BOB}' subscription='subscribed'/></subscriptions>");
    send_as_node_owner(world, &pubsub(ns::PUBSUB_OWNER, &request)).await;
}

/// Sends as the PubSub node's owner. Remote users cannot create PubSub nodes, so Carol is the owner in that case.
async fn send_as_node_owner(world: &mut World, xml: &str) {
    match world.origin {
        Origin::Local => world.send(xml).await,
        Origin::Remote => world.carol.sends(xml).await,
    }
}

fn publish(node: &str, text: &str) -> String {
    pubsub(
        ns::PUBSUB,
        &format!("<publish node='{node}'><item>{}</item></publish>", entry(text)),
    )
}

fn pubsub(namespace: &str, request: &str) -> String {
    format!("<iq type='set' id='p' to='pubsub.localhost'><pubsub xmlns='{namespace}'>{request}</pubsub></iq>")
}
