//! Abuse from domains that generate unlimited JIDs, and legitimate crowds that must not be mistaken for it.

use std::iter;

use muc::{CreationPolicy, Settings};
use protocol::{Condition, Kind, PresenceType, Stanza, StanzaError, ns};
use router::MAX_INBOX_BYTES;
use storage::RoomAffiliation;
use testkit::{
    Antispam,
    fake_remote_servers::FakeRemoteServers,
    stanza_errors::response_error,
    test_rooms::{RoomHarness, join},
    test_router::Client,
};

use crate::support::{CRONE, FIRST, HAG, ROOM, SECOND, THIRD, WICCA, change_lists, configure, register, says};

const DOMAINS: [&str; 3] = ["spam.example", "eggs.example", "spam.co.uk"];
const MALLORY: &str = "mallory@spam.example/a";

/// A room with its owner and one local participant, on a federated server.
struct Scene {
    server: RoomHarness,
    others: FakeRemoteServers,
    crone: Client,
    wicca: Client,
}

impl Scene {
    async fn open() -> Self {
        Self::with(Settings::default()).await
    }

    async fn with(settings: Settings) -> Self {
        let server = RoomHarness::with_settings(settings).await;
        let others = FakeRemoteServers::attach(&server.harness.router);
        let mut crone = server.owner(CRONE, FIRST).await;
        let wicca = server.occupant(WICCA, SECOND).await;
        crone.skips();
        Self {
            server,
            others,
            crone,
            wicca,
        }
    }

    /// Injects a stanza from a remote server and returns the resulting outbound s2s stanzas.
    async fn arrives(&self, from: &str, xml: &str) -> Vec<Stanza> {
        self.others.clear();
        let xml = xml.replacen(' ', &format!(" from='{from}' "), 1);
        self.server.harness.inject(&xml).await;
        self.server.harness.settled().await;
        self.others.take_all()
    }

    /// Injects a stanza from a remote server and returns the error condition if it bounces.
    async fn error(&self, from: &str, xml: &str) -> Option<Condition> {
        let responses = self.arrives(from, xml).await;
        responses
            .iter()
            .find_map(StanzaError::from_stanza)
            .map(|error| error.condition)
    }

    /// Joins a remote user under a nickname derived from the JID. Returns the error condition if the join fails.
    async fn joins(&self, from: &str) -> Option<Condition> {
        self.error(from, &join(&format!("{ROOM}/{}", from.replace(['@', '/'], " "))))
            .await
    }

    /// Sends an IQ from Wicca to a remote occupant, and builds a matching response with a payload of `bytes` bytes.
    async fn wicca_queries(&mut self, occupant: &str, bytes: usize) -> String {
        self.others.clear();
        let request = format!("<iq type='get' id='v' to='{occupant}'><vCard xmlns='vcard-temp'/></iq>");
        self.wicca.sends(&request).await;
        let id = self.others.take_all().remove(0).id.expect("a request has an id");
        let data = "x".repeat(bytes);
        format!("<iq type='result' id='{id}' to='{SECOND}'><vCard xmlns='vcard-temp'>{data}</vCard></iq>")
    }

    /// Returns the origins that have a recorded limit violation.
    async fn blamed(&self) -> Vec<String> {
        let senders = Antispam::from_router(&self.server.harness.router)
            .senders
            .list()
            .await
            .senders
            .into_iter();
        senders
            .filter(|it| !it.violations.is_empty())
            .map(|it| it.origin)
            .collect()
    }

    async fn owner_sends(&mut self, request: &str) {
        assert_eq!(response_error(&mut self.crone, request).await, None, "{request}");
    }
}

/// Generates a unique JID on its own subdomain of `domain`.
fn throwaway_jid(number: usize, domain: &str) -> String {
    format!("u{number}@s{number}.{domain}/a")
}

fn affiliate(affiliation: &str, jid: &str) -> String {
    change_lists(&format!("<item affiliation='{affiliation}' jid='{jid}'/>"))
}

fn message(inside: &str) -> String {
    format!("<message type='groupchat' to='{ROOM}'>{inside}</message>")
}

/// Builds a message with one `<invite/>` or `<decline/>` per recipient.
fn mediated(name: &str, to: impl IntoIterator<Item = String>) -> String {
    let items: String = to.into_iter().map(|to| format!("<{name} to='{to}'/>")).collect();
    format!("<message to='{ROOM}'><x xmlns='{}'>{items}</x></message>", ns::MUC_USER)
}

fn invite(to: &str) -> String {
    mediated("invite", [to.to_owned()])
}

fn read_archive() -> String {
    format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>")
}

fn received(client: &mut Client) -> Vec<Stanza> {
    iter::from_fn(|| client.next_stanza()).collect()
}

/// Asserts that the room accepts a groupchat message from `client`.
async fn assert_speaks(client: &mut Client) {
    client.skips();
    says(client, "<body>hi</body>").await;
    let echo = client.next_stanza().expect("a response");
    assert!(!echo.kind.is_error(), "{}", echo.to_xml());
}

#[tokio::test]
async fn stranger_cannot_become_member_by_registering() {
    let mut scene = Scene::open().await;
    assert_eq!(scene.error(MALLORY, &register("mallory")).await, None);
    let question = scene.crone.next_stanza().expect("an approval form").to_xml();
    assert!(question.contains("mallory@spam.example"), "{question}");
    scene
        .owner_sends(&configure(&[("muc#roomconfig_membersonly", "1")]))
        .await;
    assert_eq!(scene.error(MALLORY, &read_archive()).await, Some(Condition::Forbidden));
    assert_eq!(scene.joins(MALLORY).await, Some(Condition::RegistrationRequired));
}

#[tokio::test]
async fn domain_ban_covers_subdomains_and_members_not_granted_by_admin() {
    let mut scene = Scene::open().await;
    let puppet = "puppet@a.spam.example/a";
    let friend = "friend@spam.example/a";
    let fields = [
        ("muc#roomconfig_membersonly", "1"),
        ("muc#roomconfig_allowinvites", "1"),
    ];
    scene.owner_sends(&configure(&fields)).await;
    scene.owner_sends(&affiliate("member", friend)).await;
    assert_eq!(scene.joins(friend).await, None);
    assert_eq!(scene.error(friend, &register("friend")).await, None);
    assert_eq!(scene.error(friend, &invite(puppet)).await, None);
    assert_eq!(scene.joins(puppet).await, None);

    scene.owner_sends(&affiliate("outcast", "spam.example")).await;
    assert_eq!(scene.error(puppet, &message("")).await, Some(Condition::NotAcceptable));
    assert_eq!(scene.joins(puppet).await, Some(Condition::Forbidden));
    assert_eq!(scene.error(friend, &invite(puppet)).await, Some(Condition::NotAllowed));
    assert_eq!(scene.error(friend, &message("")).await, None);
}

#[tokio::test]
async fn legacy_self_registrations_neither_override_nor_prevent_bans() {
    const OLD: &str = "old@conference.localhost";
    let mut scene = Scene::open().await;
    scene
        .owner_sends(&configure(&[("muc#roomconfig_persistentroom", "1")]))
        .await;
    let router = scene.server.harness.router.clone();
    let rooms = router.storage().rooms();
    let host = router.hosts().id("localhost").expect("a host");
    let coven = rooms
        .find(host, "coven")
        .await
        .expect("query succeeds")
        .expect("the room");
    let old = rooms.create(host, "old", "crone1@localhost", &coven.config).await;
    let old = old.expect("query succeeds").expect("a new room");
    let registered = |jid: String| RoomAffiliation {
        nick: Some(jid.chars().take(20).collect()),
        ..RoomAffiliation::new(&jid, "member")
    };
    let fillers = (0..267).map(|number| format!("{number}{}@spam.example", "x".repeat(990)));
    let mut rows: Vec<_> = fillers.chain(["a@eggs.example".to_owned()]).map(registered).collect();
    rows.push(RoomAffiliation::new("eggs.example", "outcast"));
    rows.push(RoomAffiliation::new("friend@eggs.example", "member"));
    rooms.set_affiliations(old, &rows, &[]).await.expect("write succeeds");

    let read = read_archive().replace(ROOM, OLD);
    assert_eq!(scene.error("a@eggs.example/a", &read).await, Some(Condition::Forbidden));
    assert_eq!(scene.error("friend@eggs.example/a", &read).await, None);
    let change = |affiliation, jid| affiliate(affiliation, jid).replace(ROOM, OLD);
    let is_full = response_error(&mut scene.crone, &change("member", "new@localhost")).await;
    assert_eq!(is_full, Some(Condition::ResourceConstraint));
    scene.owner_sends(&change("outcast", "troll@localhost")).await;
    scene.owner_sends(&change("outcast", "spam.example")).await;
    scene.owner_sends(&change("member", "new@localhost")).await;
    assert_eq!(rooms.affiliations(old).await.expect("query succeeds").len(), 7);
}

#[tokio::test]
async fn password_protects_archive_and_strangers_cannot_leak_it() {
    let mut scene = Scene::open().await;
    let member = "member@partner.example/a";
    scene.owner_sends(&affiliate("member", member)).await;
    assert_eq!(scene.joins(MALLORY).await, None);
    assert_eq!(scene.error(member, &read_archive()).await, None);
    scene
        .owner_sends(&configure(&[("muc#roomconfig_roomsecret", "cauldronburn")]))
        .await;
    assert_eq!(scene.joins(member).await, Some(Condition::NotAuthorized));
    assert_eq!(scene.error(member, &read_archive()).await, Some(Condition::Forbidden));
    let to_accomplice = invite("eve@spam.example");
    assert_eq!(scene.error(MALLORY, &to_accomplice).await, Some(Condition::Forbidden));
}

#[tokio::test]
async fn outsider_flood_does_not_silence_room() {
    let settings = Settings {
        room_rate: 10,
        ..Settings::default()
    };
    let mut scene = Scene::with(settings).await;
    scene.owner_sends(&affiliate("outcast", DOMAINS[0])).await;
    let flood = [format!("<iq type='result' id='1' to='{ROOM}'/>"), message("")];
    for number in 0..900 {
        let from = throwaway_jid(number, DOMAINS[number % 3]);
        scene.arrives(&from, &flood[number % 2]).await;
    }
    for number in 0..20 {
        assert_speaks(&mut scene.wicca).await;
        scene.owner_sends(&affiliate("outcast", &format!("{number}@a"))).await;
    }
    assert_eq!(scene.joins("guest@honest.example/a").await, None);
}

#[tokio::test]
async fn flood_from_three_domains_neither_fills_inboxes_nor_silences_others() {
    let large = format!("<data xmlns='urn:example'>{}</data>", "x".repeat(100_000));
    for flood in [
        message(&format!("{large}<no-store xmlns='urn:xmpp:hints'/>")),
        format!("<message type='headline' to='{SECOND}'>{large}</message>"),
        format!("<iq type='get' id='1' to='{SECOND}'>{large}</iq>"),
        format!("<presence type='unavailable' to='{ROOM}'>{large}</presence>"),
    ] {
        let mut scene = Scene::open().await;
        for number in 0..60 {
            let from = throwaway_jid(number, DOMAINS[number % 3]);
            assert_eq!(scene.joins(&from).await, None);
            scene.arrives(&from, &flood).await;
        }
        let waiting = scene.wicca.session.inbox.queued_bytes();
        assert!(waiting < MAX_INBOX_BYTES / 4 * 3, "{waiting} {}", &flood[..40]);
        assert_speaks(&mut scene.wicca).await;
        let honest = "guest@honest.example/a";
        assert_eq!(scene.joins(honest).await, None);
        assert_eq!(scene.error(honest, &message("<body>hi</body>")).await, None);
    }
}

#[tokio::test]
async fn replayed_responses_are_rate_limited() {
    let settings = Settings {
        room_bytes: 10_000,
        ..Settings::default()
    };
    let mut scene = Scene::with(settings).await;
    scene.arrives(MALLORY, &join(THIRD)).await;
    scene.others.clear();
    let ping = format!("<iq type='get' id='p' to='{THIRD}'><ping xmlns='urn:xmpp:ping'/></iq>");
    scene.wicca.sends(&ping).await;
    scene.wicca.skips();
    let id = scene.others.take_all().remove(0).id.expect("a request has an id");
    let data = "x".repeat(600_000);
    let response = format!("<iq type='result' id='{id}' to='{SECOND}'><a xmlns='urn:example'>{data}</a></iq>");
    for _ in 0..5 {
        scene.arrives(MALLORY, &response).await;
    }
    assert_eq!(received(&mut scene.wicca).len(), 1);
}

#[tokio::test]
async fn requester_is_blamed_for_excess_queries_but_not_for_replays() {
    let settings = Settings {
        room_bytes: 10_000,
        ..Settings::default()
    };
    let mut scene = Scene::with(settings).await;
    scene.arrives(MALLORY, &join(THIRD)).await;
    let response = scene.wicca_queries(THIRD, 100_000).await;
    for _ in 0..5 {
        scene.arrives(MALLORY, &response).await;
        scene.wicca.skips();
    }
    assert!(scene.blamed().await.is_empty());
    for _ in 0..40 {
        scene.wicca_queries(THIRD, 0).await;
    }
    for _ in 0..5 {
        scene.arrives(MALLORY, &response).await;
    }
    assert_eq!(scene.blamed().await, [scene.wicca.session.account.jid.as_str()]);
}

#[tokio::test]
async fn stranger_cannot_evict_slow_reader_or_crowd_out_responses() {
    let mut scene = Scene::open().await;
    let honest = "guest@honest.example/a";
    scene.arrives(MALLORY, &join(THIRD)).await;
    scene.arrives(honest, &join(&format!("{ROOM}/guest"))).await;
    let replayed = scene.wicca_queries(THIRD, 100_000).await;
    let keys = scene.wicca_queries(&format!("{ROOM}/guest"), 50_000).await;
    let large = format!("<body>{}</body>", "x".repeat(100_000));
    for (times, flood) in [
        (60, format!("<message type='headline' to='{WICCA}'>{large}</message>")),
        (4, format!("<message type='chat' to='{SECOND}'>{large}</message>")),
        (19, replayed),
        (6, message(&large)),
    ] {
        for _ in 0..times {
            scene.arrives(MALLORY, &flood).await;
        }
        if flood.starts_with("<iq") {
            scene.arrives(honest, &keys).await;
        }
    }
    let all = received(&mut scene.wicca);
    let is_keys = |it: &Stanza| it.has("vCard", ns::VCARD) && it.size() < 60_000;
    assert!(all.iter().any(is_keys));
    assert_speaks(&mut scene.wicca).await;
}

#[tokio::test]
async fn exhausting_shared_rate_limit_blames_no_sender() {
    let settings = Settings {
        room_bytes: 1_000,
        ..Settings::default()
    };
    let scene = Scene::with(settings).await;
    let text = message(&format!("<body>{}</body>", "x".repeat(2_500)));
    let senders: Vec<_> = (0..8).map(|number| format!("a@d{number}.example/a")).collect();
    for sender in &senders {
        assert_eq!(scene.joins(sender).await, None);
    }
    let mut rejected = 0;
    for sender in &senders {
        rejected += usize::from(scene.error(sender, &text).await.is_some());
    }
    assert!(rejected > 0 && scene.blamed().await.is_empty());
}

#[tokio::test]
async fn slow_reader_is_removed_but_keeps_session() {
    let settings = Settings {
        user_bytes: 100_000_000,
        ..Settings::default()
    };
    let mut scene = Scene::with(settings).await;
    let large = format!("<body>{}</body><no-store xmlns='urn:xmpp:hints'/>", "x".repeat(200_000));
    for _ in 0..30 {
        says(&mut scene.crone, &large).await;
        scene.crone.skips();
    }
    let last = received(&mut scene.wicca).pop().expect("stanzas");
    assert_eq!(last.kind, Kind::Presence(PresenceType::Unavailable));
    assert!(last.to_xml().contains("code='333'"), "{}", last.to_xml());
    assert_eq!(scene.wicca.close_error(), None);
    scene.wicca.sends(&join(SECOND)).await;
    assert_speaks(&mut scene.wicca).await;
}

#[tokio::test]
async fn three_domains_cannot_take_all_slots() {
    let settings = Settings {
        max_occupants: 40,
        ..Settings::default()
    };
    let scene = Scene::with(settings).await;
    for (domain, slots) in DOMAINS.into_iter().zip([15, 8, 4]) {
        let mut joined = 0;
        for number in 0..40 {
            joined += usize::from(scene.joins(&throwaway_jid(number, domain)).await.is_none());
        }
        assert_eq!(joined, slots, "{domain}");
    }
    // A large presence takes extra slots because every joining user receives it.
    let long = format!(
        "<presence to='{THIRD}'><status>{}</status></presence>",
        "x".repeat(15_000)
    );
    let rejection = scene.error(&throwaway_jid(0, DOMAINS[0]), &long).await;
    assert_eq!(rejection, Some(Condition::ServiceUnavailable));
    assert_eq!(scene.joins("guest@honest.example/a").await, None);
    let mut colleagues = Vec::new();
    for number in 0..30 {
        let full = format!("u{number}@localhost/a");
        let nick = format!("{ROOM}/u{number}");
        colleagues.push(scene.server.occupant(&full, &nick).await);
        assert_speaks(&mut colleagues[number]).await;
    }
    let cx = scene.server.harness.router.context();
    assert_eq!(
        scene.server.rooms.largest_rooms(&cx, 1).await.rooms,
        [(ROOM.to_owned(), 40)]
    );
    assert_eq!(scene.error("guest@honest.example/a", &message("")).await, None);
}

#[tokio::test]
async fn third_party_invitations_are_rate_limited_and_denied_to_strangers() {
    let mut scene = Scene::open().await;
    assert_eq!(scene.joins(MALLORY).await, None);
    let victims = mediated("invite", (0..10).map(|number| format!("{number}@third.example")));
    assert_eq!(scene.error(MALLORY, &victims).await, Some(Condition::Forbidden));
    assert_eq!(scene.error(MALLORY, &invite("eve@chat.spam.example")).await, None);

    scene.owner_sends(&affiliate("admin", MALLORY)).await;
    let mut relayed = 0;
    for _ in 0..20 {
        let sent = scene.arrives(MALLORY, &victims).await;
        relayed += sent.iter().filter(|stanza| !stanza.kind.is_error()).count();
    }
    assert_eq!(relayed, 20);
}

#[tokio::test]
async fn declines_and_requests_are_rate_limited_per_domain() {
    let mut scene = Scene::open().await;
    let decline = mediated("decline", [CRONE.to_owned()]);
    let voice = format!(
        "<message to='{ROOM}'><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
         <value>http://jabber.org/protocol/muc#request</value></field>\
         <field var='muc#role'><value>participant</value></field></x></message>"
    );
    let fields = [
        ("muc#roomconfig_moderatedroom", "1"),
        ("muc#roomconfig_voicerequestmininterval", "0"),
    ];
    scene.owner_sends(&configure(&fields)).await;
    for (domain, request) in DOMAINS.into_iter().zip([&decline, &voice, &register("a")]) {
        for number in 0..10 {
            assert_eq!(scene.joins(&throwaway_jid(number, domain)).await, None);
        }
        scene.crone.skips();
        for number in 0..300 {
            scene.arrives(&throwaway_jid(number % 10, domain), request).await;
        }
        let count = received(&mut scene.crone).len();
        assert!((100..200).contains(&count), "{count} {request}");
    }
    scene
        .owner_sends(&configure(&[("muc#roomconfig_membersonly", "1")]))
        .await;
    let uninvited = scene.error("guest@honest.example/a", &decline).await;
    assert_eq!(uninvited, Some(Condition::RegistrationRequired));
}

#[tokio::test]
async fn invitation_does_not_reveal_account_existence_to_remote_users() {
    let scene = Scene::open().await;
    scene.server.harness.account(HAG.trim_end_matches("/pda")).await;
    assert_eq!(scene.joins(MALLORY).await, None);
    for invitee in ["hag66@localhost", "nobody@localhost"] {
        assert!(scene.arrives(MALLORY, &invite(invitee)).await.is_empty(), "{invitee}");
    }
}

#[tokio::test]
async fn errors_do_not_reveal_occupants_to_outsiders() {
    let scene = Scene::open().await;
    for nick in ["secondwitch", "nobody"] {
        for item in ["role='none'", "affiliation='outcast'"] {
            let request = change_lists(&format!("<item nick='{nick}' {item}/>"));
            assert_eq!(scene.error(MALLORY, &request).await, Some(Condition::Forbidden));
        }
        assert_eq!(scene.error(MALLORY, &register(nick)).await, None);
    }
}

#[tokio::test]
async fn remote_domain_shares_one_creation_quota() {
    let settings = Settings {
        creation: CreationPolicy::Everybody,
        rooms_per_creator: 2,
        ..Settings::default()
    };
    let scene = Scene::with(settings).await;
    let is_full = Some(Condition::ResourceConstraint);
    for (number, (domain, expected)) in [(0, None), (0, None), (0, is_full), (1, None)].into_iter().enumerate() {
        let create = join(&format!("room{number}@conference.localhost/a"));
        assert_eq!(
            scene.error(&throwaway_jid(number, DOMAINS[domain]), &create).await,
            expected
        );
    }
}

#[tokio::test]
async fn room_starts_are_rate_limited_per_domain() {
    let scene = Scene::open().await;
    let join_room = |number| join(&format!("room{number}@conference.localhost/a"));
    let mut number = 0;
    while scene
        .error(&throwaway_jid(number, DOMAINS[0]), &join_room(number))
        .await
        == Some(Condition::NotAllowed)
    {
        number += 1;
        assert!(number < 5000);
    }
    assert!(number >= 1000, "{number}");
    let honest = scene.error("guest@honest.example/a", &join_room(number)).await;
    assert_eq!(honest, Some(Condition::NotAllowed));
}

#[tokio::test]
async fn server_blocklist_removes_occupants_and_their_messages() {
    let mut scene = Scene::open().await;
    for from in [MALLORY, "guest@honest.example/a"] {
        assert_eq!(scene.joins(from).await, None);
        scene.arrives(from, &message(&format!("<body>{from}</body>"))).await;
    }
    scene.wicca.skips();
    let router = &scene.server.harness.router;
    router.blocklist().set_configured_domains(vec![DOMAINS[0].to_owned()]);
    Antispam::from_router(router)
        .blocklist
        .refresh(router)
        .await
        .expect("query succeeds");
    router.settled().await;
    let seen: Vec<String> = received(&mut scene.wicca).iter().map(Stanza::to_xml).collect();
    let [kick, retraction] = seen.as_slice() else {
        panic!("{seen:?}")
    };
    assert!(
        kick.contains("code='307'") && retraction.contains("<moderated"),
        "{seen:?}"
    );
    scene.wicca.sends(&join(SECOND)).await;
    let welcome: String = received(&mut scene.wicca).iter().map(Stanza::to_xml).collect();
    assert!(
        welcome.contains("guest@honest") && !welcome.contains(MALLORY),
        "{welcome}"
    );
}

/// Creates a room for the crowd tests that broadcasts only moderators' presence. The same limits apply, but the tests
/// avoid millions of stanzas.
async fn hall() -> Scene {
    let mut scene = Scene::open().await;
    scene
        .owner_sends(&configure(&[("muc#roomconfig_presencebroadcast", "moderator")]))
        .await;
    scene
}

#[tokio::test]
#[ignore = "slow"]
async fn two_thousand_local_users_can_be_invited_join_and_talk() {
    let mut scene = hall().await;
    let mut colleagues = Vec::new();
    for number in 0..1998 {
        colleagues.push(scene.server.harness.online(&format!("u{number}@localhost/a")).await);
    }
    for group in colleagues.chunks(50) {
        let invitees = group.iter().map(|client| client.session.account.jid.to_string());
        scene.crone.sends(&mediated("invite", invitees)).await;
    }
    assert!(received(&mut scene.crone).iter().all(|stanza| !stanza.kind.is_error()));
    for (number, client) in colleagues.iter_mut().enumerate() {
        client.sends_without_waiting(&join(&format!("{ROOM}/u{number}"))).await;
    }
    scene.server.harness.settled().await;
    for client in colleagues.iter_mut().step_by(100) {
        client
            .sends_without_waiting(&message("<body>Good morning</body>"))
            .await;
    }
    scene.server.harness.settled().await;
    for client in &mut colleagues {
        let stanzas = received(client);
        assert_eq!(
            stanzas.iter().filter(|stanza| stanza.has("body", ns::CLIENT)).count(),
            20
        );
    }
}

#[tokio::test]
async fn hundreds_from_partner_domain_can_join_concurrently_and_talk() {
    let mut scene = hall().await;
    scene.wicca.skips();
    let harness = &scene.server.harness;
    let info = format!(
        "<iq type='get' id='i' to='{ROOM}'><query xmlns='{}'/></iq>",
        ns::DISCO_INFO
    );
    for number in 0..630 {
        let stanzas = match number < 600 {
            true => vec![info.clone(), join(&format!("{ROOM}/u{number}"))],
            false => vec![message("<body>Good morning</body>")],
        };
        for stanza in stanzas {
            let from = format!(" from='u{}@partner.example/a' ", number % 600);
            harness.inject(&stanza.replacen(' ', &from, 1)).await;
        }
    }
    harness.settled().await;
    assert!(scene.others.take_all().iter().all(|stanza| !stanza.kind.is_error()));
    assert_eq!(received(&mut scene.wicca).len(), 30);
}
