//! Local senders that exceed a room's limits are delayed instead of rejected.

use std::{iter, ops::Range};

use muc::Settings;
use protocol::{Condition, Stanza, StanzaError, ns};
use router::TrustSettings;
use testkit::{
    stanza_errors::response_error,
    test_rooms::{RoomHarness, join},
    test_router::{Client, jid},
    wait,
};
use tokio::time;

use crate::support::{CRONE, FIRST, HAG, ROOM, SECOND, THIRD, change_lists, configure, coven};

/// Stanzas per second. The burst is ten seconds' worth.
const RATE: u32 = 5;
const COUNT: usize = 60;

fn limit_rate(server: &RoomHarness) {
    let settings = Settings {
        user_rate: RATE,
        ..Settings::default()
    };
    server.settings.store(settings.into());
}

fn groupchat(number: usize) -> String {
    format!("<message type='groupchat' to='{ROOM}'><body>{number}</body></message>")
}

fn private_message(number: usize) -> String {
    format!("<message type='chat' to='{SECOND}'><body>{number}</body></message>")
}

fn presence(number: usize) -> String {
    format!("<presence to='{THIRD}'><status>{number}</status></presence>")
}

async fn send_burst(server: &RoomHarness, client: &mut Client, stanzas: impl Iterator<Item = String>) {
    for stanza in stanzas {
        client.sends_without_waiting(&stanza).await;
    }
    client.session.stanzas_handled().await;
    server.harness.settled().await;
}

/// Like [`send_burst`], but stops the clock while sending and checks that part of the burst is held back.
async fn send_throttled(server: &RoomHarness, client: &mut Client, stanzas: impl Iterator<Item = String>) {
    let send = async {
        for stanza in stanzas {
            client.sends_without_waiting(&stanza).await;
        }
        // Let every stanza that is not waiting for a timer finish.
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
    };
    time::pause();
    tokio::select! {
        () = send => {}
        // A paused clock advances only while the runtime is idle.
        () = wait::until(|| false) => {}
    }
    assert!(client.session.is_throttled(), "no stanza is waiting");
    time::resume();

    client.session.stanzas_handled().await;
    server.harness.settled().await;
}

fn errors(client: &mut Client) -> Vec<Condition> {
    let stanzas = iter::from_fn(|| client.next_stanza());
    let errors = stanzas.filter_map(|stanza| StanzaError::from_stanza(&stanza));
    errors.map(|error| error.condition).collect()
}

fn numbers(client: &mut Client) -> Vec<usize> {
    let number = |stanza: Stanza| {
        let text = stanza.find("body", ns::CLIENT).or(stanza.find("status", ns::CLIENT))?;
        text.text().parse().ok()
    };
    iter::from_fn(|| client.next_stanza()).filter_map(number).collect()
}

#[tokio::test]
async fn excess_stanzas_from_local_user_arrive_in_order() {
    for stanza in [groupchat, private_message, presence] {
        let (server, _crone, mut wicca, mut hag) = coven().await;
        limit_rate(&server);
        send_throttled(&server, &mut hag, (0..COUNT).map(stanza)).await;
        assert_eq!(errors(&mut hag), [], "{}", stanza(0));
        assert_eq!(numbers(&mut wicca), Vec::from_iter(0..COUNT), "{}", stanza(0));
    }
}

#[tokio::test]
async fn logout_does_not_overtake_throttled_messages() {
    for stanza in [groupchat, private_message] {
        let (server, _crone, mut wicca, mut hag) = coven().await;
        limit_rate(&server);
        let logout = "<presence type='unavailable'/>".to_owned();
        send_throttled(&server, &mut hag, (0..COUNT).map(stanza).chain([logout])).await;
        assert_eq!(numbers(&mut wicca), Vec::from_iter(0..COUNT), "{}", stanza(0));
    }
}

#[tokio::test]
async fn local_users_who_exceed_shared_limit_lose_no_messages() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let settings = Settings {
        room_rate: 5,
        ..Settings::default()
    };
    server.settings.store(settings.into());
    // The shared burst is 75 stanzas, and neither sender reaches their own limit.
    send_burst(&server, &mut wicca, (0..10).map(groupchat)).await;
    send_throttled(&server, &mut hag, (10..90).map(groupchat)).await;
    assert_eq!(numbers(&mut crone), Vec::from_iter(0..90));
}

#[tokio::test]
async fn excess_invitations_to_local_users_are_delayed() {
    let (server, mut crone, _wicca, _hag) = coven().await;
    let invite = |count: usize| {
        let invitations = "<invite to='nobody@localhost'/>".repeat(count);
        format!(
            "<message to='{ROOM}'><x xmlns='{}'>{invitations}</x></message>",
            ns::MUC_USER
        )
    };
    let counts = iter::repeat_n(50, 40).chain([5]);
    send_throttled(&server, &mut crone, counts.map(invite)).await;
    assert!(!errors(&mut crone).contains(&Condition::ResourceConstraint));
}

#[tokio::test]
async fn excess_messages_from_guest_are_rejected() {
    let (server, ..) = coven().await;
    limit_rate(&server);
    let mut guest = server.harness.guest("guest@localhost/web").await.waiting_for_tasks();
    guest.sends(&join(&format!("{ROOM}/guest"))).await;
    send_burst(&server, &mut guest, (0..4 * COUNT).map(groupchat)).await;
    assert!(errors(&mut guest).contains(&Condition::ResourceConstraint));
}

#[tokio::test]
async fn slow_mode_still_rejects_local_burst() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    limit_rate(&server);
    crone
        .sends(&configure(&[("muc#roomconfig_slow_mode_duration", "600")]))
        .await;
    send_throttled(&server, &mut hag, (0..COUNT).map(groupchat)).await;
    assert_eq!(numbers(&mut wicca), [0]);
    assert_eq!(errors(&mut hag), [Condition::PolicyViolation; COUNT - 1]);
}

#[tokio::test]
async fn trusted_sender_has_no_room_quota() {
    let settings = Settings {
        rooms_per_creator: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let mut bot = server.owner(HAG, THIRD).await;
    let create = join("heath@conference.localhost/bot");
    bot.sends(&create).await;
    assert_eq!(errors(&mut bot), [Condition::ResourceConstraint]);

    server.harness.router.trust_policy().set_settings(TrustSettings {
        senders: vec![jid("hag66@localhost")],
        ..TrustSettings::default()
    });
    bot.sends(&create).await;
    assert_eq!(errors(&mut bot), []);
}

fn members(numbers: Range<usize>, affiliation: &str) -> String {
    let item = |number| format!("<item affiliation='{affiliation}' jid='{number}@example.org' nick='n{number}'/>");
    numbers.map(item).collect()
}

#[tokio::test]
async fn long_member_list_changes_atomically_with_few_statements() {
    const MEMBERS: usize = 4000;
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let storage = server.harness.router.storage();
    let host = server.harness.router.hosts().id("localhost").expect("the host");
    let room = storage.rooms().find(host, "coven").await.expect("query succeeds");
    let room = room.expect("the room").id;
    let stored = async || storage.rooms().affiliations(room).await.expect("query succeeds").len();

    let taken_nick = "<item affiliation='member' jid='late@example.org' nick='N7'/>";
    let request = change_lists(&(members(0..MEMBERS, "member") + taken_nick));
    assert_eq!(response_error(&mut crone, &request).await, Some(Condition::Conflict));
    assert_eq!(stored().await, 1);

    // A zero threshold makes the slow query log count every statement.
    storage.diagnostics().set_slow_millis(0);
    for (affiliation, expected) in [("member", MEMBERS + 1), ("none", 1)] {
        let request = change_lists(&members(0..MEMBERS, affiliation));
        assert_eq!(response_error(&mut crone, &request).await, None);
        assert_eq!(stored().await, expected);
        assert!(crone.session.inbox.queued_count() == 0 && crone.close_error().is_none());
    }
    let statements = storage.diagnostics().run().await.slow_statements;
    let writes = statements
        .iter()
        .filter(|it| it.statement.contains("room_affiliations") && !it.statement.starts_with("SELECT"));
    let writes: u64 = writes.map(|it| it.count).sum();
    assert!((1..=2 * MEMBERS as u64 / 25).contains(&writes), "{writes} statements");
}

testkit::across_nodes![
    excess_stanzas_from_local_user_arrive_in_order,
    logout_does_not_overtake_throttled_messages,
    slow_mode_still_rejects_local_burst,
];
