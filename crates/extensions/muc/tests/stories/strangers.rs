//! Abuse from domains that generate unlimited JIDs, and legitimate crowds that must not be mistaken for it.

use std::iter;

use muc::{Creation, Settings};
use protocol::{Condition, Kind, PresenceType, Stanza, StanzaError, ns};
use router::INBOX_BYTES_MAX;
use storage::RoomAffiliation;
use testkit::{
    Antispam,
    other_servers::OtherServers,
    refusals::response_error,
    test_rooms::{RoomHarness, join},
    test_router::Client,
};

use crate::support::{CRONE, FIRST, HAG, ROOM, SECOND, THIRD, WICCA, change_lists, configure, register, says};

const DOMAINS: [&str; 3] = ["spam.example", "eggs.example", "spam.co.uk"];
const MALLORY: &str = "mallory@spam.example/a";

/// A room with its owner and one local participant, on a federated server.
struct Scene {
    server: RoomHarness,
    others: OtherServers,
    crone: Client,
    wicca: Client,
}

impl Scene {
    async fn open() -> Self {
        Self::with(Settings::default()).await
    }

    async fn with(settings: Settings) -> Self {
        let server = RoomHarness::with(settings).await;
        let others = OtherServers::of(&server.harness.router);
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
        self.others.skip();
        let xml = xml.replacen(' ', &format!(" from='{from}' "), 1);
        self.server.harness.arrives(&xml).await;
        self.server.harness.settled().await;
        self.others.take_all()
    }

    /// Injects a stanza from a remote server and returns the error condition if it bounces.
    async fn error(&self, from: &str, xml: &str) -> Option<Condition> {
        let answers = self.arrives(from, xml).await;
        answers.iter().find_map(StanzaError::of).map(|error| error.condition)
    }

    /// Joins a remote user under a nickname derived from the JID. Returns the error condition if the join fails.
    async fn enters(&self, from: &str) -> Option<Condition> {
        self.error(from, &join(&format!("{ROOM}/{}", from.replace(['@', '/'], " "))))
            .await
    }

    /// Sends an IQ from Wicca to a remote occupant, and builds a matching response with a payload of `bytes` bytes.
    async fn wicca_asks(&mut self, occupant: &str, bytes: usize) -> String {
        self.others.skip();
        let request = format!("<iq type='get' id='v' to='{occupant}'><vCard xmlns='vcard-temp'/></iq>");
        self.wicca.sends(&request).await;
        let id = self.others.take_all().remove(0).id.expect("a request has an id");
        let data = "x".repeat(bytes);
        format!("<iq type='result' id='{id}' to='{SECOND}'><vCard xmlns='vcard-temp'>{data}</vCard></iq>")
    }

    /// Returns the origins that have a recorded limit violation.
    async fn blamed(&self) -> Vec<String> {
        let senders = Antispam::of(&self.server.harness.router)
            .senders
            .list()
            .await
            .senders
            .into_iter();
        senders
            .filter(|it| !it.excesses.is_empty())
            .map(|it| it.origin)
            .collect()
    }

    async fn owner_sends(&mut self, request: &str) {
        assert_eq!(response_error(&mut self.crone, request).await, None, "{request}");
    }
}

/// Generates a unique JID on its own subdomain of `domain`.
fn invented(number: usize, domain: &str) -> String {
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
async fn registering_makes_no_stranger_a_member() {
    let mut scene = Scene::open().await;
    assert_eq!(scene.error(MALLORY, &register("mallory")).await, None);
    let question = scene.crone.next_stanza().expect("an approval form").to_xml();
    assert!(question.contains("mallory@spam.example"), "{question}");
    scene
        .owner_sends(&configure(&[("muc#roomconfig_membersonly", "1")]))
        .await;
    assert_eq!(scene.error(MALLORY, &read_archive()).await, Some(Condition::Forbidden));
    assert_eq!(scene.enters(MALLORY).await, Some(Condition::RegistrationRequired));
}

#[tokio::test]
async fn the_ban_of_a_domain_hits_its_subdomains_and_everybody_whom_no_administrator_has_chosen() {
    let mut scene = Scene::open().await;
    let (puppet, friend) = ("puppet@a.spam.example/a", "friend@spam.example/a");
    let fields = [
        ("muc#roomconfig_membersonly", "1"),
        ("muc#roomconfig_allowinvites", "1"),
    ];
    scene.owner_sends(&configure(&fields)).await;
    scene.owner_sends(&affiliate("member", friend)).await;
    assert_eq!(scene.enters(friend).await, None);
    assert_eq!(scene.error(friend, &register("friend")).await, None);
    assert_eq!(scene.error(friend, &invite(puppet)).await, None);
    assert_eq!(scene.enters(puppet).await, None);

    scene.owner_sends(&affiliate("outcast", "spam.example")).await;
    assert_eq!(scene.error(puppet, &message("")).await, Some(Condition::NotAcceptable));
    assert_eq!(scene.enters(puppet).await, Some(Condition::Forbidden));
    assert_eq!(scene.error(friend, &invite(puppet)).await, Some(Condition::NotAllowed));
    assert_eq!(scene.error(friend, &message("")).await, None);
}

#[tokio::test]
async fn registrations_of_earlier_versions_neither_beat_a_ban_nor_prevent_one() {
    const OLD: &str = "old@conference.localhost";
    let mut scene = Scene::open().await;
    scene
        .owner_sends(&configure(&[("muc#roomconfig_persistentroom", "1")]))
        .await;
    let router = scene.server.harness.router.clone();
    let (rooms, host) = (
        router.storage().rooms(),
        router.hosts().id("localhost").expect("a host"),
    );
    let coven = rooms.find(host, "coven").await.expect("query succeeds").expect("the room");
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
async fn a_password_also_protects_the_archive_and_is_not_given_away_by_strangers() {
    let mut scene = Scene::open().await;
    let member = "member@partner.example/a";
    scene.owner_sends(&affiliate("member", member)).await;
    assert_eq!(scene.enters(MALLORY).await, None);
    assert_eq!(scene.error(member, &read_archive()).await, None);
    scene
        .owner_sends(&configure(&[("muc#roomconfig_roomsecret", "cauldronburn")]))
        .await;
    assert_eq!(scene.enters(member).await, Some(Condition::NotAuthorized));
    assert_eq!(scene.error(member, &read_archive()).await, Some(Condition::Forbidden));
    let to_accomplice = invite("eve@spam.example");
    assert_eq!(scene.error(MALLORY, &to_accomplice).await, Some(Condition::Forbidden));
}

#[tokio::test]
async fn outsiders_do_not_silence_a_room() {
    let settings = Settings {
        room_rate: 10,
        ..Settings::default()
    };
    let mut scene = Scene::with(settings).await;
    scene.owner_sends(&affiliate("outcast", DOMAINS[0])).await;
    let flood = [format!("<iq type='result' id='1' to='{ROOM}'/>"), message("")];
    for number in 0..900 {
        let from = invented(number, DOMAINS[number % 3]);
        scene.arrives(&from, &flood[number % 2]).await;
    }
    for number in 0..20 {
        assert_speaks(&mut scene.wicca).await;
        scene.owner_sends(&affiliate("outcast", &format!("{number}@a"))).await;
    }
    assert_eq!(scene.enters("guest@honest.example/a").await, None);
}

#[tokio::test]
async fn occupants_of_three_domains_fill_no_inbox_and_silence_nobody() {
    let large = format!("<data xmlns='urn:example'>{}</data>", "x".repeat(100_000));
    for flood in [
        message(&format!("{large}<no-store xmlns='urn:xmpp:hints'/>")),
        format!("<message type='headline' to='{SECOND}'>{large}</message>"),
        format!("<iq type='get' id='1' to='{SECOND}'>{large}</iq>"),
        format!("<presence type='unavailable' to='{ROOM}'>{large}</presence>"),
    ] {
        let mut scene = Scene::open().await;
        for number in 0..60 {
            let from = invented(number, DOMAINS[number % 3]);
            assert_eq!(scene.enters(&from).await, None);
            scene.arrives(&from, &flood).await;
        }
        let waiting = scene.wicca.session.inbox.waiting_bytes();
        assert!(waiting < INBOX_BYTES_MAX / 4 * 3, "{waiting} {}", &flood[..40]);
        assert_speaks(&mut scene.wicca).await;
        let honest = "guest@honest.example/a";
        assert_eq!(scene.enters(honest).await, None);
        assert_eq!(scene.error(honest, &message("<body>hi</body>")).await, None);
    }
}

#[tokio::test]
async fn one_request_does_not_bring_any_number_of_answers() {
    let settings = Settings {
        room_bytes: 10_000,
        ..Settings::default()
    };
    let mut scene = Scene::with(settings).await;
    scene.arrives(MALLORY, &join(THIRD)).await;
    scene.others.skip();
    let ping = format!("<iq type='get' id='p' to='{THIRD}'><ping xmlns='urn:xmpp:ping'/></iq>");
    scene.wicca.sends(&ping).await;
    scene.wicca.skips();
    let id = scene.others.take_all().remove(0).id.expect("a request has an id");
    let data = "x".repeat(600_000);
    let answer = format!("<iq type='result' id='{id}' to='{SECOND}'><a xmlns='urn:example'>{data}</a></iq>");
    for _ in 0..5 {
        scene.arrives(MALLORY, &answer).await;
    }
    assert_eq!(received(&mut scene.wicca).len(), 1);
}

#[tokio::test]
async fn whoever_asks_too_often_is_named_for_the_answers_and_nobody_for_replays() {
    let settings = Settings {
        room_bytes: 10_000,
        ..Settings::default()
    };
    let mut scene = Scene::with(settings).await;
    scene.arrives(MALLORY, &join(THIRD)).await;
    let answer = scene.wicca_asks(THIRD, 100_000).await;
    for _ in 0..5 {
        scene.arrives(MALLORY, &answer).await;
        scene.wicca.skips();
    }
    assert!(scene.blamed().await.is_empty());
    for _ in 0..40 {
        scene.wicca_asks(THIRD, 0).await;
    }
    for _ in 0..5 {
        scene.arrives(MALLORY, &answer).await;
    }
    assert_eq!(scene.blamed().await, [scene.wicca.session.account.jid.as_str()]);
}

#[tokio::test]
async fn a_stranger_does_not_push_a_slow_reader_out_or_drop_the_answers_of_others() {
    let (mut scene, honest) = (Scene::open().await, "guest@honest.example/a");
    scene.arrives(MALLORY, &join(THIRD)).await;
    scene.arrives(honest, &join(&format!("{ROOM}/guest"))).await;
    let replayed = scene.wicca_asks(THIRD, 100_000).await;
    let keys = scene.wicca_asks(&format!("{ROOM}/guest"), 50_000).await;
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
async fn nobody_is_named_for_a_rate_that_others_have_used_up() {
    let settings = Settings {
        room_bytes: 1_000,
        ..Settings::default()
    };
    let scene = Scene::with(settings).await;
    let text = message(&format!("<body>{}</body>", "x".repeat(2_500)));
    let senders: Vec<_> = (0..8).map(|number| format!("a@d{number}.example/a")).collect();
    for sender in &senders {
        assert_eq!(scene.enters(sender).await, None);
    }
    let mut refused = 0;
    for sender in &senders {
        refused += usize::from(scene.error(sender, &text).await.is_some());
    }
    assert!(refused > 0 && scene.blamed().await.is_empty());
}

#[tokio::test]
async fn a_client_that_does_not_read_leaves_the_room_and_keeps_its_session() {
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
async fn three_domains_do_not_take_the_places_of_others() {
    let settings = Settings {
        occupants: 40,
        ..Settings::default()
    };
    let scene = Scene::with(settings).await;
    for (domain, places) in DOMAINS.into_iter().zip([15, 8, 4]) {
        let mut entered = 0;
        for number in 0..40 {
            entered += usize::from(scene.enters(&invented(number, domain)).await.is_none());
        }
        assert_eq!(entered, places, "{domain}");
    }
    // A large presence takes extra slots because every joining user receives it.
    let long = format!(
        "<presence to='{THIRD}'><status>{}</status></presence>",
        "x".repeat(15_000)
    );
    let refusal = scene.error(&invented(0, DOMAINS[0]), &long).await;
    assert_eq!(refusal, Some(Condition::ServiceUnavailable));
    assert_eq!(scene.enters("guest@honest.example/a").await, None);
    let mut colleagues = Vec::new();
    for number in 0..30 {
        let (full, nick) = (format!("u{number}@localhost/a"), format!("{ROOM}/u{number}"));
        colleagues.push(scene.server.occupant(&full, &nick).await);
        assert_speaks(&mut colleagues[number]).await;
    }
    let cx = scene.server.harness.router.context();
    assert_eq!(scene.server.rooms.fullest(&cx, 1).await.rooms, [(ROOM.to_owned(), 40)]);
    assert_eq!(scene.error("guest@honest.example/a", &message("")).await, None);
}

#[tokio::test]
async fn a_room_relays_few_invitations_and_none_of_a_stranger_to_third_servers() {
    let mut scene = Scene::open().await;
    assert_eq!(scene.enters(MALLORY).await, None);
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
async fn declines_and_requests_of_one_domain_reach_few_people() {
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
            assert_eq!(scene.enters(&invented(number, domain)).await, None);
        }
        scene.crone.skips();
        for number in 0..300 {
            scene.arrives(&invented(number % 10, domain), request).await;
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
async fn an_invitation_does_not_tell_other_servers_which_accounts_exist() {
    let scene = Scene::open().await;
    scene.server.harness.account(HAG.trim_end_matches("/pda")).await;
    assert_eq!(scene.enters(MALLORY).await, None);
    for invitee in ["hag66@localhost", "nobody@localhost"] {
        assert!(scene.arrives(MALLORY, &invite(invitee)).await.is_empty(), "{invitee}");
    }
}

#[tokio::test]
async fn errors_do_not_tell_outsiders_who_is_in_the_room() {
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
async fn one_domain_has_the_rooms_of_one_creator() {
    let settings = Settings {
        creation: Creation::Everybody,
        rooms_per_creator: 2,
        ..Settings::default()
    };
    let scene = Scene::with(settings).await;
    let is_full = Some(Condition::ResourceConstraint);
    for (number, (domain, expected)) in [(0, None), (0, None), (0, is_full), (1, None)].into_iter().enumerate() {
        let create = join(&format!("room{number}@conference.localhost/a"));
        assert_eq!(scene.error(&invented(number, DOMAINS[domain]), &create).await, expected);
    }
}

#[tokio::test]
async fn one_domain_does_not_start_any_number_of_rooms() {
    let scene = Scene::open().await;
    let enter = |number| join(&format!("room{number}@conference.localhost/a"));
    let mut number = 0;
    while scene.error(&invented(number, DOMAINS[0]), &enter(number)).await == Some(Condition::NotAllowed) {
        number += 1;
        assert!(number < 5000);
    }
    assert!(number >= 1000, "{number}");
    let honest = scene.error("guest@honest.example/a", &enter(number)).await;
    assert_eq!(honest, Some(Condition::NotAllowed));
}

#[tokio::test]
async fn a_block_of_the_server_removes_occupants_and_what_they_have_written() {
    let mut scene = Scene::open().await;
    for from in [MALLORY, "guest@honest.example/a"] {
        assert_eq!(scene.enters(from).await, None);
        scene.arrives(from, &message(&format!("<body>{from}</body>"))).await;
    }
    scene.wicca.skips();
    let router = &scene.server.harness.router;
    router.blocklist().set_configured(vec![DOMAINS[0].to_owned()]);
    Antispam::of(router)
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
async fn a_company_of_two_thousand_is_invited_enters_at_once_and_talks() {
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
        client.sends_at_once(&join(&format!("{ROOM}/u{number}"))).await;
    }
    scene.server.harness.settled().await;
    for client in colleagues.iter_mut().step_by(100) {
        client.sends_at_once(&message("<body>Good morning</body>")).await;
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
async fn hundreds_of_one_partner_domain_enter_at_once_and_talk() {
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
            harness.arrives(&stanza.replacen(' ', &from, 1)).await;
        }
    }
    harness.settled().await;
    assert!(scene.others.take_all().iter().all(|stanza| !stanza.kind.is_error()));
    assert_eq!(received(&mut scene.wicca).len(), 30);
}
