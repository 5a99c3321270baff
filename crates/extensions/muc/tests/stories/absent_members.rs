//! Message delivery to absent members, as used by Siskin and Snikket for iOS.

use std::sync::Arc;

use protocol::{Condition, Kind, MessageType, ns, xep::data_forms::Form};
use storage::ShownTo;
use testkit::{
    fake_remote_servers::{FakeRemoteServers, enable_push},
    groups::TestGroup,
    test_rooms::{RoomHarness, join, offline_delivery_registration},
    test_router::{Client, jid},
};

use crate::{
    groups::{GROUP, appoint_group, refresh_groups},
    support::{CRONE, FIRST, ROOM, SECOND, change_lists, configure, says, send_expecting_error},
};

const OFFLINE: &str = "{http://tigase.org/protocol/muc}offline";
const PHONE: &str = "hag66@localhost/phone";
const DESKTOP: &str = "hag66@localhost/desktop";
const BODY: &str = "<body>Double, double</body>";
const REMOTE_ROOM: &str = "heath@rooms.example";
const NO_DEVICES: [&str; 0] = [];

/// A persistent room with its owner present, and a member whose phone has push enabled.
struct Story {
    server: RoomHarness,
    others: FakeRemoteServers,
    crone: Client,
}

impl Story {
    async fn open() -> (Self, Client) {
        let server = RoomHarness::open().await;
        let others = FakeRemoteServers::attach(&server.harness.router);
        let mut crone = server.owner(CRONE, FIRST).await;
        let mut phone = server.online(PHONE).await;
        crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
        phone.sends(&enable_push("phone")).await;
        phone.skips();
        let mut story = Self { server, others, crone };
        story.affiliate("hag66@localhost", "member").await;
        (story, phone)
    }

    /// Sets up a phone that has opted in to messages from `room` and then disconnected.
    async fn with_closed_app(room: &str) -> Self {
        let (story, mut phone) = Self::open().await;
        phone.sends(&offline_delivery_registration(room, "hag", true)).await;
        phone.leaves().await;
        story.others.clear();
        story
    }

    async fn affiliate(&mut self, user: &str, affiliation: &str) {
        let item = format!("<item affiliation='{affiliation}' jid='{user}'/>");
        self.crone.sends(&change_lists(&item)).await;
    }

    /// Sends a groupchat message from the owner and returns the devices that it wakes.
    async fn wakes(&mut self, inside: &str) -> Vec<String> {
        says(&mut self.crone, inside).await;
        self.others.accept_pushes(&self.server.harness.router).await
    }

    /// Injects a groupchat message from a remote server and returns the devices that it wakes.
    async fn arrives(&self, from: &str, to: &str, inside: &str) -> Vec<String> {
        let message = format!("<message type='groupchat' from='{from}' to='{to}'>{inside}</message>");
        self.server.harness.inject(&message).await;
        self.others.accept_pushes(&self.server.harness.router).await
    }

    /// Logs in and returns the client along with the number of offline messages it received.
    async fn logs_in(&self, full: &str) -> (Client, usize) {
        let mut client = self.server.harness.client(full).await.waiting_for_tasks();
        client.sends("<presence/>").await;
        let count = count_bodies(&mut client);
        client.acknowledges();
        (client, count)
    }
}

/// Drains the client's stanzas and counts those with a body.
fn count_bodies(client: &mut Client) -> usize {
    let stanzas = std::iter::from_fn(|| client.next_stanza());
    stanzas.filter(|stanza| stanza.has("body", ns::CLIENT)).count()
}

/// Returns the registration form's offline delivery flag, or `None` if the form does not offer it.
async fn offline_flag(client: &mut Client) -> Option<bool> {
    client.skips();
    let request = format!("<iq type='get' id='r' to='{ROOM}'><query xmlns='jabber:iq:register'/></iq>");
    client.sends(&request).await;
    let response = client.next_stanza().expect("a response");
    let query = response.find("query", ns::REGISTER).expect("a result").to_element();
    Form::find_in(&query).expect("a form").get_bool(OFFLINE)
}

fn unregister(room: &str) -> String {
    format!("<iq type='set' id='u' to='{room}'><query xmlns='jabber:iq:register'><remove/></query></iq>")
}

fn archived(room: &str, id: &str) -> String {
    format!("{BODY}<stanza-id xmlns='urn:xmpp:sid:0' id='{id}' by='{room}'/>")
}

#[tokio::test]
async fn member_toggles_offline_delivery_like_siskin() {
    let (mut story, mut phone) = Story::open().await;
    assert_eq!(offline_flag(&mut phone).await, Some(false));
    assert_eq!(story.wakes(BODY).await, NO_DEVICES);
    phone.sends(&offline_delivery_registration(ROOM, "hag", true)).await;
    assert_eq!(offline_flag(&mut phone).await, Some(true));
    assert_eq!(story.wakes(BODY).await, ["phone"]);
    phone.sends(&unregister(ROOM)).await;
    assert_eq!(offline_flag(&mut phone).await, Some(false), "membership should be kept");
    assert_eq!(story.wakes(BODY).await, NO_DEVICES);
    for is_wanted in [true, false] {
        phone
            .sends(&offline_delivery_registration(ROOM, "hag", is_wanted))
            .await;
        assert_eq!(offline_flag(&mut phone).await, Some(is_wanted));
    }
}

#[tokio::test]
async fn only_members_who_can_join_may_opt_in() {
    let (mut story, mut phone) = Story::open().await;
    let mut visitor = story.server.occupant("wiccarocks@localhost/a", SECOND).await;
    assert_eq!(offline_flag(&mut visitor).await, None);
    let request = offline_delivery_registration(ROOM, "other", true);
    assert_eq!(
        send_expecting_error(&mut visitor, &request).await,
        Condition::NotAllowed
    );

    phone.sends(&offline_delivery_registration(ROOM, "hag", true)).await;
    let password = [
        ("muc#roomconfig_passwordprotectedroom", "1"),
        ("muc#roomconfig_roomsecret", "cauldron"),
    ];
    story.crone.sends(&configure(&password)).await;
    assert_eq!(story.wakes(BODY).await, NO_DEVICES);
    assert_eq!(offline_flag(&mut phone).await, None);
}

#[tokio::test]
async fn closed_app_is_woken_for_chat_messages_and_receives_them_once() {
    let mut story = Story::with_closed_app(ROOM).await;
    for inside in [
        "<composing xmlns='http://jabber.org/protocol/chatstates'/>",
        "<displayed xmlns='urn:xmpp:chat-markers:0' id='1'/>",
        "<subject>Toil</subject>",
        "<body>gone</body><no-store xmlns='urn:xmpp:hints'/>",
    ] {
        assert_eq!(story.wakes(inside).await, NO_DEVICES, "{inside}");
    }
    assert_eq!(story.wakes(BODY).await, ["phone"]);
    let (mut phone, waiting) = story.logs_in(PHONE).await;
    phone.sends(&join(&format!("{ROOM}/hag"))).await;
    assert_eq!((waiting, count_bodies(&mut phone)), (0, 1));
    assert_eq!(story.wakes(BODY).await, NO_DEVICES);
    assert_eq!(count_bodies(&mut phone), 1);
}

#[tokio::test]
async fn phone_is_woken_while_desktop_is_in_room() {
    for is_archived in ["1", "0"] {
        let mut story = Story::with_closed_app(ROOM).await;
        let archive = [("muc#roomconfig_enablearchiving", is_archived)];
        story.crone.sends(&configure(&archive)).await;
        let mut desktop = story.server.occupant(DESKTOP, &format!("{ROOM}/hag")).await;
        assert_eq!(story.wakes(BODY).await, ["phone"]);
        assert_eq!(count_bodies(&mut desktop), 1);
        says(&mut desktop, BODY).await;
        assert_eq!(
            story.wakes("").await,
            NO_DEVICES,
            "own messages should not wake the phone"
        );
    }
}

#[tokio::test]
async fn unarchived_messages_are_queued_without_crowding_out_contacts() {
    let mut story = Story::with_closed_app(ROOM).await;
    let harness = &story.server.harness;
    let mut settings = Arc::unwrap_or_clone(harness.settings.load_full());
    settings.offline.max_messages = 20;
    harness.settings.store(settings.into());
    harness.make_contacts("hag66@localhost", "crone1@localhost").await;
    let no_archive = [("muc#roomconfig_enablearchiving", "0")];
    story.crone.sends(&configure(&no_archive)).await;
    // Discard the push triggered by the subscription request.
    story.wakes("").await;
    for _ in 0..12 {
        assert_eq!(story.wakes(BODY).await, ["phone"]);
    }
    let chat = format!("<message type='chat' to='hag66@localhost'>{BODY}</message>");
    for _ in 0..10 {
        story.crone.sends(&chat).await;
    }
    let (mut phone, waiting) = story.logs_in(PHONE).await;
    assert_eq!(waiting, 5 + 10);
    phone.sends(&join(&format!("{ROOM}/hag"))).await;
    assert_eq!(
        count_bodies(&mut phone),
        12 - 5,
        "history should not repeat offline messages"
    );
    phone.leaves().await;
    assert_eq!(story.logs_in(PHONE).await.1, 0);
}

#[tokio::test]
async fn moderation_follows_an_unarchived_message_into_the_offline_queue() {
    let mut story = Story::with_closed_app(ROOM).await;
    let no_archive = [("muc#roomconfig_enablearchiving", "0")];
    story.crone.sends(&configure(&no_archive)).await;
    story.crone.skips();
    assert_eq!(story.wakes(BODY).await, ["phone"]);
    let id = crate::corrections::last_stanza_id(&mut story.crone);
    story.crone.sends(&crate::corrections::moderate(&id)).await;
    assert_eq!(story.wakes("").await, NO_DEVICES);

    let mut phone = story.server.harness.client(PHONE).await.waiting_for_tasks();
    phone.sends("<presence/>").await;
    let queued = crate::support::received(&mut phone);
    let notice = format!("<retract xmlns='urn:xmpp:message-retract:1' id='{id}'>");
    assert!(queued.contains(&notice), "{queued}");
}

#[tokio::test]
async fn delivery_stops_on_membership_loss_or_block() {
    for (affiliation, expected) in [("admin", 1), ("none", 0), ("outcast", 0)] {
        let mut story = Story::with_closed_app(ROOM).await;
        story.affiliate("hag66@localhost", affiliation).await;
        assert_eq!(story.wakes(BODY).await.len(), expected, "{affiliation}");
        story.affiliate("hag66@localhost", "member").await;
        assert_eq!(story.wakes(BODY).await.len(), expected, "after {affiliation}");
    }
    for blocked in [ROOM, FIRST] {
        let mut story = Story::with_closed_app(ROOM).await;
        let mut desktop = story.server.online(DESKTOP).await;
        let block = format!("<block xmlns='urn:xmpp:blocking'><item jid='{blocked}'/></block>");
        desktop.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
        assert_eq!(story.wakes(BODY).await, NO_DEVICES, "{blocked}");
    }
}

#[tokio::test]
async fn group_member_receives_messages_until_removed_from_group() {
    let (mut story, mut phone) = Story::open().await;
    story.affiliate("hag66@localhost", "none").await;
    let router = story.server.harness.router.clone();
    let group = TestGroup::create(&router, "localhost", GROUP, ShownTo::Nobody, &[]).await;
    group.add(&[&jid("hag66@localhost")]).await;
    appoint_group(&story.server).await;
    phone.sends(&offline_delivery_registration(ROOM, "hag", true)).await;
    assert_eq!(story.wakes(BODY).await, ["phone"]);
    group.remove(&jid("hag66@localhost")).await;
    refresh_groups(&story.server).await;
    assert_eq!(story.wakes(BODY).await, NO_DEVICES);
}

#[tokio::test]
async fn remote_member_receives_messages_at_bare_jid_only_while_absent() {
    const REMOTE: &str = "hecate@far.example";
    let (mut story, _phone) = Story::open().await;
    story.affiliate(REMOTE, "member").await;
    let from_remote = |xml: String| xml.replacen(" to=", &format!(" from='{REMOTE}/phone' to="), 1);
    let Story { server, others, crone } = &mut story;
    let mut recipients = async |stanza: String| {
        server.harness.inject(&stanza).await;
        server.harness.settled().await;
        others.clear();
        says(crone, BODY).await;
        let sent = others.take().into_iter();
        let sent = sent.filter(|stanza| stanza.kind == Kind::Message(MessageType::Groupchat));
        Vec::from_iter(sent.filter_map(|stanza| stanza.to))
    };
    let request = from_remote(offline_delivery_registration(ROOM, "hecate", true));
    assert_eq!(recipients(request).await, [jid(REMOTE)]);
    // Prosody wakes the phone but still bounces the message.
    let error = "<error type='cancel'><service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    let bounce = format!("<message type='error' from='{REMOTE}' to='{FIRST}'>{error}</message>");
    assert_eq!(recipients(bounce).await, [jid(REMOTE)]);
    let entry = from_remote(join(&format!("{ROOM}/hecate")));
    assert_eq!(recipients(entry).await, [jid(&format!("{REMOTE}/phone"))]);
}

#[tokio::test]
async fn remote_room_wakes_phone_only_after_registration() {
    const BARE: &str = "hag66@localhost";
    let story = Story::with_closed_app(REMOTE_ROOM).await;
    let author = format!("{REMOTE_ROOM}/macbeth");
    assert_eq!(
        story.arrives(&author, BARE, &archived(REMOTE_ROOM, "1")).await,
        ["phone"]
    );
    assert_eq!(story.arrives(&author, BARE, BODY).await, ["phone"]);
    story.others.receive_nothing();
    let (mut phone, waiting) = story.logs_in(PHONE).await;
    assert_eq!(waiting, 1, "only the unarchived message should be queued");
    phone.sends(&unregister(REMOTE_ROOM)).await;
    phone.leaves().await;
    story.others.clear();
    for stranger in [author.as_str(), "other@rooms.example/macbeth"] {
        assert_eq!(story.arrives(stranger, BARE, BODY).await, NO_DEVICES);
        let error = story.others.take().pop().expect("an error");
        assert!(error.to_xml().contains("<service-unavailable"), "{stranger}");
    }
}

#[tokio::test]
async fn phone_is_woken_once_when_desktops_receive_remote_room_message() {
    let story = Story::with_closed_app(REMOTE_ROOM).await;
    let laptop = "hag66@localhost/laptop";
    let own = format!("{REMOTE_ROOM}/hag at work");
    let mut desktop = story.server.occupant(DESKTOP, &own).await;
    let _laptop = story.server.occupant(laptop, &own).await;
    let author = format!("{REMOTE_ROOM}/macbeth");
    let message = archived(REMOTE_ROOM, "1");
    assert_eq!(story.arrives(&author, DESKTOP, &message).await, ["phone"]);
    assert_eq!(story.arrives(&author, laptop, &message).await, NO_DEVICES);
    assert_eq!(count_bodies(&mut desktop), 1);
    assert_eq!(story.arrives(&own, DESKTOP, BODY).await, NO_DEVICES);
    let history = format!("{BODY}<delay xmlns='urn:xmpp:delay' from='{REMOTE_ROOM}' stamp='2002-10-13T23:58:37Z'/>");
    assert_eq!(story.arrives(&author, DESKTOP, &history).await, NO_DEVICES);
}

/// Snikket rooms enable offline delivery by default. The app sees this in the form and never submits it.
#[tokio::test]
async fn remote_form_counts_as_registration_only_if_occupant_requested_it() {
    let enter = join(&format!("{REMOTE_ROOM}/hag"));
    let remove = unregister(REMOTE_ROOM);
    let ask = format!("<iq type='get' id='r' to='{REMOTE_ROOM}'><query xmlns='jabber:iq:register'/></iq>");
    let chat = format!("<message type='chat' to='{REMOTE_ROOM}'>{BODY}</message>");
    for (sent, expected) in [
        (&[&enter, &ask][..], 1),
        (&[&enter], 0),
        (&[&chat, &ask], 0),
        (&[&enter, &ask, &remove], 0),
    ] {
        let (story, mut phone) = Story::open().await;
        for stanza in sent {
            phone.sends(stanza).await;
        }
        let field = format!("<field var='{OFFLINE}' type='boolean'><value>1</value></field>");
        let form = format!("<registered/><username>hag</username><x xmlns='jabber:x:data' type='result'>{field}</x>");
        let query = format!("<query xmlns='jabber:iq:register'>{form}</query>");
        let response = format!("<iq type='result' id='r' from='{REMOTE_ROOM}' to='{PHONE}'>{query}</iq>");
        story.server.harness.inject(&response).await;
        phone.leaves().await;
        let woken = story
            .arrives(&format!("{REMOTE_ROOM}/macbeth"), "hag66@localhost", BODY)
            .await;
        assert_eq!(woken.len(), expected, "{sent:?}");
    }
}

testkit::across_nodes![
    member_toggles_offline_delivery_like_siskin,
    only_members_who_can_join_may_opt_in,
    closed_app_is_woken_for_chat_messages_and_receives_them_once,
    unarchived_messages_are_queued_without_crowding_out_contacts,
    delivery_stops_on_membership_loss_or_block,
    remote_member_receives_messages_at_bare_jid_only_while_absent,
    remote_room_wakes_phone_only_after_registration,
    phone_is_woken_once_when_desktops_receive_remote_room_message,
    remote_form_counts_as_registration_only_if_occupant_requested_it,
];
