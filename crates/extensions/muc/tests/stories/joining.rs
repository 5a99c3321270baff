//! Joining and creating rooms (XEP-0045 §7.2, §10.1).

use std::sync::Arc;

use muc::{CreationPolicy, RoomDefaults, Settings};
use protocol::{Condition, StanzaError};
use router::{Context, RoutingState, Service, async_trait};
use testkit::{
    test_rooms::{RoomHarness, accept_defaults, join},
    test_router::jid,
};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, SECOND, THIRD, WICCA, change_lists, configure, coven, done, gone, groupchat, join_error,
    no_subject, presence, present, says, send_expecting_error,
};

const OWNER: &str = "affiliation='owner' role='moderator'";
const PARTICIPANT: &str = "affiliation='none' role='participant'";

#[tokio::test]
async fn join_sends_occupants_then_self_presence_then_subject() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let mut hag = server.online(HAG).await;
    hag.sends(&join(THIRD)).await;
    hag.receives(&present(FIRST, HAG, OWNER, &[]));
    hag.receives(&present(THIRD, HAG, &format!("{PARTICIPANT} jid='{HAG}'"), &[110]));
    hag.receives(&no_subject(HAG));
    hag.receives_nothing();
    // Moderators can see real JIDs.
    crone.receives(&present(THIRD, CRONE, &format!("{PARTICIPANT} jid='{HAG}'"), &[]));
    crone.receives_nothing();
}

#[tokio::test]
async fn first_join_creates_room_locked_until_configured() {
    let server = RoomHarness::open().await;
    let mut crone = server.online(CRONE).await;
    let mut hag = server.online(HAG).await;
    crone.sends(&join(FIRST)).await;
    crone.receives(&present(FIRST, CRONE, &format!("{OWNER} jid='{CRONE}'"), &[110, 201]));
    crone.receives(&no_subject(CRONE));
    assert_eq!(join_error(&mut hag, THIRD).await, Condition::ItemNotFound);
    crone.requests(&accept_defaults(ROOM), &done("open", CRONE)).await;
    crone.receives_nothing();
    hag.sends(&join(THIRD)).await;
    hag.receives(&present(FIRST, HAG, OWNER, &[]));
}

/// Some clients never configure a new room.
#[tokio::test]
async fn message_or_invitation_from_creator_unlocks_room() {
    let message = format!("<message type='groupchat' to='{ROOM}'><body>Come in!</body></message>");
    let invitation = format!(
        "<message to='{ROOM}'><x xmlns='http://jabber.org/protocol/muc#user'><invite to='hag66@localhost'/></x></message>"
    );
    for opening in [message, invitation] {
        let server = RoomHarness::open().await;
        let mut crone = server.occupant(CRONE, FIRST).await;
        let mut hag = server.online(HAG).await;
        assert_eq!(join_error(&mut hag, THIRD).await, Condition::ItemNotFound);
        crone.sends(&opening).await;
        hag.skips();
        hag.sends(&join(THIRD)).await;
        hag.receives(&present(FIRST, HAG, OWNER, &[]));
    }
}

#[tokio::test]
async fn canceling_initial_configuration_destroys_room() {
    let server = RoomHarness::open().await;
    let cancel = format!(
        "<iq type='set' id='cancel' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
         <x xmlns='jabber:x:data' type='cancel'/></query></iq>"
    );
    let mut crone = server.occupant(CRONE, FIRST).await;
    crone.sends(&cancel).await;
    let destroyed = format!(
        "<presence type='unavailable' from='{FIRST}' to='{CRONE}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <item affiliation='none' role='none'/><status code='110'/><destroy/></x></presence>"
    );
    crone.receives(&destroyed);
    crone.receives(&done("cancel", CRONE));
    // The next join creates a new room.
    let mut hag = server.online(HAG).await;
    hag.sends(&join(THIRD)).await;
    hag.receives(&present(THIRD, HAG, &format!("{OWNER} jid='{HAG}'"), &[110, 201]));
}

#[tokio::test]
async fn join_requires_nickname() {
    let (_server, _crone, _wicca, mut hag) = coven().await;
    assert_eq!(join_error(&mut hag, ROOM).await, Condition::JidMalformed);
}

#[tokio::test]
async fn protected_room_requires_password() {
    let (server, mut crone, ..) = coven().await;
    let fields = [
        ("muc#roomconfig_passwordprotectedroom", "1"),
        ("muc#roomconfig_roomsecret", "cauldronburn"),
    ];
    crone.sends(&configure(&fields)).await;
    let mut guest = server.online("guest@localhost/a").await;
    let nick = format!("{ROOM}/guest");
    assert_eq!(join_error(&mut guest, &nick).await, Condition::NotAuthorized);
    let with = |password: &str| {
        format!(
            "<presence to='{nick}'><x xmlns='http://jabber.org/protocol/muc'><password>{password}</password></x>\
             </presence>"
        )
    };
    assert_eq!(
        send_expecting_error(&mut guest, &with("wrong")).await,
        Condition::NotAuthorized
    );
    guest.sends(&with("cauldronburn")).await;
    guest.receives(&present(FIRST, "guest@localhost/a", OWNER, &[]));
}

#[tokio::test]
async fn members_only_room_rejects_and_removes_non_members() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&change_lists("<item affiliation='member' jid='wiccarocks@localhost'/>"))
        .await;
    crone.skips();
    wicca.skips();
    hag.skips();
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    hag.receives(&gone(
        THIRD,
        HAG,
        &format!("affiliation='none' role='none' jid='{HAG}'"),
        &[110, 322],
    ));
    hag.receives_nothing();
    wicca.receives(&gone(THIRD, WICCA, "affiliation='none' role='none'", &[322]));
    let mut guest = server.online("guest@localhost/a").await;
    let nick = format!("{ROOM}/guest");
    assert_eq!(join_error(&mut guest, &nick).await, Condition::RegistrationRequired);
}

#[tokio::test]
async fn taken_and_confusable_nicknames_conflict() {
    let (server, ..) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    for nick in [
        "firstwitch",
        "FirstWitch",
        "firstwitch ",
        "firstwitch\u{2800}",
        "f\u{456}rstwitch",
    ] {
        let occupant = format!("{ROOM}/{nick}");
        assert_eq!(join_error(&mut guest, &occupant).await, Condition::Conflict, "{nick}");
    }
}

#[tokio::test]
async fn admin_can_join_full_room() {
    let (server, mut crone, ..) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_maxusers", "3")])).await;
    crone
        .sends(&change_lists("<item affiliation='admin' jid='bard@localhost'/>"))
        .await;
    let mut guest = server.online("guest@localhost/a").await;
    let nick = format!("{ROOM}/guest");
    assert_eq!(join_error(&mut guest, &nick).await, Condition::ServiceUnavailable);
    let mut bard = server.online("bard@localhost/globe").await;
    bard.sends(&join(&format!("{ROOM}/bard"))).await;
    bard.receives(&present(
        FIRST,
        "bard@localhost/globe",
        &format!("{OWNER} jid='{CRONE}'"),
        &[],
    ));
}

#[tokio::test]
async fn non_anonymous_room_warns_and_shows_real_jids() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_whois", "anyone")])).await;
    hag.receives(&crate::support::notice(HAG, &[172]));
    wicca.skips();
    let guest = "guest@localhost/a";
    let mut client = server.online(guest).await;
    client.sends(&join(&format!("{ROOM}/guest"))).await;
    for (from, jid, item) in [
        (FIRST, CRONE, OWNER),
        (SECOND, WICCA, PARTICIPANT),
        (THIRD, HAG, PARTICIPANT),
    ] {
        client.receives(&present(from, guest, &format!("{item} jid='{jid}'"), &[]));
    }
    let own = format!("{PARTICIPANT} jid='{guest}'");
    client.receives(&present(&format!("{ROOM}/guest"), guest, &own, &[110, 100]));
    wicca.receives(&present(&format!("{ROOM}/guest"), WICCA, &own, &[]));
}

/// A repeated join means that the client has lost sync (§7.2.1).
#[tokio::test]
async fn rejoin_resends_full_room_state() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    hag.sends(&join(THIRD)).await;
    hag.receives(&present(FIRST, HAG, OWNER, &[]));
    hag.receives(&present(SECOND, HAG, PARTICIPANT, &[]));
    hag.receives(&present(THIRD, HAG, &format!("{PARTICIPANT} jid='{HAG}'"), &[110]));
    hag.receives(&no_subject(HAG));
    hag.receives_nothing();
    wicca.receives_nothing();
    // A rejoin with changed presence is broadcast.
    hag.sends(&join(THIRD).replace("<x", "<show>away</show><x")).await;
    let header = format!("from='{THIRD}' to='{WICCA}'");
    let item = format!("<item {PARTICIPANT}/>");
    wicca.receives(&presence(&header, "<show>away</show>", &item, &[]));
    wicca.receives_nothing();
}

/// A client must never be left believing that it is in a room when it is not (§7.2.18).
#[tokio::test]
async fn non_occupant_presence_message_and_ping_are_rejected() {
    let (server, ..) = coven().await;
    let ping = |to: &str| format!("<iq type='get' id='p' to='{to}'><ping xmlns='urn:xmpp:ping'/></iq>");
    let guest = "guest@localhost/a";
    let mut client = server.online(guest).await;
    for room in [ROOM, "nowhere@conference.localhost"] {
        let nick = format!("{room}/guest");
        client
            .sends(&format!("<presence to='{nick}'><show>away</show></presence>"))
            .await;
        client.receives(&format!(
            "<presence type='unavailable' from='{nick}' to='{guest}'><x xmlns='http://jabber.org/protocol/muc#user'>\
             <item affiliation='none' role='none'/><status code='110'/><status code='307'/><status code='333'/></x>\
             </presence>"
        ));
        let message = format!("<message type='groupchat' to='{room}'><body>hi</body></message>");
        assert_eq!(
            send_expecting_error(&mut client, &message).await,
            Condition::NotAcceptable
        );
        assert_eq!(
            send_expecting_error(&mut client, &ping(&nick)).await,
            Condition::NotAcceptable
        );
        client.receives_nothing();
    }
}

#[tokio::test]
async fn history_is_sent_between_presence_and_subject() {
    let (server, mut crone, ..) = coven().await;
    for number in 1..=30 {
        says(&mut crone, &format!("<body>{number}</body>")).await;
    }
    says(&mut crone, "<subject>Fire Burn</subject>").await;
    let join_with = async |limits: &str| {
        let mut client = server.online("guest@localhost/a").await;
        let history = format!("<history {limits}/>");
        client
            .sends(&format!(
                "<presence to='{ROOM}/guest'><x xmlns='http://jabber.org/protocol/muc'>{history}</x></presence>"
            ))
            .await;
        let mut received = Vec::new();
        while let Some(stanza) = client.next_stanza() {
            let text = |name| stanza.find(name, "jabber:client").map(protocol::Child::text);
            if stanza.has("delay", "urn:xmpp:delay") {
                received.extend(text("body").or(text("subject")));
            }
        }
        client.leaves().await;
        received
    };
    let all = join_with("").await;
    assert_eq!((all.len(), all[0].as_str(), all[25].as_str()), (26, "6", "Fire Burn"));
    // Excessive or invalid limits fall back to the room's maximum.
    for limits in [
        "maxstanzas='4000000000'",
        "maxstanzas='-1' maxchars='x' since='yesterday'",
    ] {
        assert_eq!(join_with(limits).await.len(), 26, "{limits}");
    }
    assert_eq!(join_with("maxstanzas='2'").await, ["29", "30", "Fire Burn"]);
    assert_eq!(join_with("maxchars='0'").await, ["Fire Burn"]);
    assert_eq!(join_with("since='2999-01-01T00:00:00Z'").await, ["Fire Burn"]);
    assert_eq!(join_with("seconds='3600' maxstanzas='1'").await, ["30", "Fire Burn"]);
}

/// The history cache may have been trimmed to free memory for other rooms.
#[tokio::test]
async fn evicted_history_is_loaded_from_database() {
    let server = RoomHarness::with_settings(Settings {
        history_bytes: 0,
        defaults: RoomDefaults {
            max_history: 200,
            ..RoomDefaults::default()
        },
        ..Settings::default()
    })
    .await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let texts: Vec<String> = (1..=60).map(|number| number.to_string()).collect();
    for text in &texts {
        says(&mut crone, &format!("<body>{text}</body>")).await;
    }
    let mut hag = server.online(HAG).await;
    hag.sends(&join(THIRD)).await;
    let received = std::iter::from_fn(|| hag.next_stanza());
    let bodies = received.filter_map(|stanza| stanza.find("body", "jabber:client").map(protocol::Child::text));
    assert_eq!(bodies.collect::<Vec<_>>(), texts);
}

#[tokio::test]
async fn history_message_has_delay_and_stanza_id() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    says(&mut crone, "<body>hi</body>").await;
    wicca.receives(&groupchat(FIRST, WICCA, "<body>hi</body>"));
    let guest = "guest@localhost/a";
    let mut client = server.online(guest).await;
    client.sends(&join(&format!("{ROOM}/guest"))).await;
    for _ in 0..4 {
        client.next_stanza();
    }
    client.receives(&format!(
        "<message type='groupchat' from='{FIRST}' to='{guest}'><body>hi</body>\
         <occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/>\
         <stanza-id xmlns='urn:xmpp:sid:0' id='*' by='{ROOM}'/>\
         <delay xmlns='urn:xmpp:delay' from='{ROOM}' stamp='*'/></message>"
    ));
}

#[tokio::test]
async fn guests_cannot_create_rooms_and_new_accounts_are_limited() {
    let server = RoomHarness::open().await;
    let mut guest = server.harness.guest("guest@localhost/web").await.waiting_for_tasks();
    assert_eq!(join_error(&mut guest, FIRST).await, Condition::NotAllowed);
    server.harness.newly_registered_account("crone1@localhost").await;
    let mut crone = server.online(CRONE).await;
    for room in ["one", "two", "three"] {
        crone.sends(&join(&format!("{room}@conference.localhost/crone"))).await;
        let joined = crone.next_stanza().expect("a response");
        assert!(!joined.kind.is_error(), "{room}");
        crone.skips();
    }
    assert_eq!(join_error(&mut crone, FIRST).await, Condition::PolicyViolation);
}

#[tokio::test]
async fn creation_policy_and_quota_are_enforced() {
    let creation = |creation| Settings {
        creation,
        rooms_per_creator: 2,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(creation(CreationPolicy::Administrators)).await;
    let mut crone = server.online(CRONE).await;
    assert_eq!(join_error(&mut crone, FIRST).await, Condition::NotAllowed);
    for (creators, is_allowed) in [
        ("hecate@localhost", false),
        ("crone1@localhost", true),
        ("localhost", true),
    ] {
        server.settings.store(Arc::new(Settings {
            creators: vec![creators.to_owned()],
            rooms_per_creator: 0,
            ..creation(CreationPolicy::Administrators)
        }));
        // With a quota of zero, even permitted users create no room, so each iteration starts fresh.
        let expected = if is_allowed {
            Condition::ResourceConstraint
        } else {
            Condition::NotAllowed
        };
        assert_eq!(join_error(&mut crone, FIRST).await, expected, "{creators}");
    }
    server.settings.store(Arc::new(creation(CreationPolicy::LocalUsers)));
    for (room, is_allowed) in [("one", true), ("two", true), ("three", false)] {
        crone.sends(&join(&format!("{room}@conference.localhost/crone"))).await;
        match is_allowed {
            true => crone.skips(),
            false => assert_eq!(
                crate::support::next_error_condition(&mut crone),
                Condition::ResourceConstraint
            ),
        }
    }
    // A room that the creator gives away still counts.
    let gift = "<item affiliation='owner' jid='hag66@localhost'/><item affiliation='none' jid='crone1@localhost'/>";
    crone
        .sends(&change_lists(gift).replace(ROOM, "one@conference.localhost"))
        .await;
    crone.skips();
    assert_eq!(join_error(&mut crone, FIRST).await, Condition::ResourceConstraint);
}

#[tokio::test]
async fn concurrent_creations_cannot_exceed_quota() {
    let server = RoomHarness::with_settings(Settings {
        rooms_per_creator: 2,
        ..Settings::default()
    })
    .await;
    let mut crone = server.online(CRONE).await;
    for number in 0..10 {
        let occupant = format!("room{number}@conference.localhost/crone");
        crone.sends_without_waiting(&join(&occupant)).await;
    }
    crone.sends(&join(FIRST)).await;
    let storage = server.harness.router.storage();
    let created = storage.rooms().count_created("crone1@localhost").await;
    assert!(created.expect("query succeeds") <= 2);
}

#[tokio::test]
async fn joined_rooms_per_account_are_limited() {
    let (server, ..) = coven().await;
    let phone = server.online("guest@localhost/phone").await;
    let occupant = |number: usize| jid(&format!("room{number}@conference.localhost/guest"));
    for number in 0..1000 {
        assert!(phone.session.add_directed(occupant(number), 100));
    }
    let mut desktop = server.online("guest@localhost/desktop").await;
    desktop.skips();
    let nick = format!("{ROOM}/guest");
    assert_eq!(join_error(&mut desktop, &nick).await, Condition::ResourceConstraint);
    phone.session.remove_directed_presence(&occupant(0));
    desktop.sends(&join(&nick)).await;
    let first = desktop.next_stanza().expect("another occupant's presence");
    assert_eq!(StanzaError::from_stanza(&first), None);
}

#[tokio::test]
async fn registered_user_is_assigned_reserved_nickname() {
    let (server, mut crone, ..) = coven().await;
    crone.sends(&configure(&[("x-muc#roomconfig_reservednick", "1")])).await;
    crone
        .sends(&change_lists(
            "<item affiliation='member' jid='bard@localhost' nick='bard'/>",
        ))
        .await;
    let mut guest = server.online("guest@localhost/a").await;
    assert_eq!(
        join_error(&mut guest, &format!("{ROOM}/Bard")).await,
        Condition::Conflict
    );
    let full = "bard@localhost/globe";
    let mut bard = server.online(full).await;
    bard.sends(&join(&format!("{ROOM}/someone"))).await;
    for _ in 0..3 {
        bard.next_stanza();
    }
    let item = format!("affiliation='member' role='participant' jid='{full}'");
    let own = present(&format!("{ROOM}/bard"), full, &item, &[110, 210]);
    bard.receives(&own);
    // The client loses sync and rejoins with the nickname it originally requested.
    bard.skips();
    bard.sends(&join(&format!("{ROOM}/someone"))).await;
    for _ in 0..3 {
        bard.next_stanza();
    }
    bard.receives(&own);
}

/// A join to a blocked occupant JID is rejected, but the room can assign one.
#[tokio::test]
async fn user_who_blocked_their_assigned_nickname_can_join() {
    let (server, mut crone, ..) = coven().await;
    crone.sends(&configure(&[("x-muc#roomconfig_reservednick", "1")])).await;
    crone
        .sends(&change_lists(
            "<item affiliation='member' jid='bard@localhost' nick='bard'/>",
        ))
        .await;
    let full = "bard@localhost/globe";
    let mut bard = server.online(full).await;
    let block = format!("<block xmlns='urn:xmpp:blocking'><item jid='{ROOM}/bard'/><item jid='{SECOND}'/></block>");
    bard.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
    bard.skips();

    bard.sends(&join(&format!("{ROOM}/someone"))).await;
    // The presence of the other blocked occupant stays hidden.
    for _ in [FIRST, THIRD] {
        bard.next_stanza();
    }
    let item = format!("affiliation='member' role='participant' jid='{full}'");
    bard.receives(&present(&format!("{ROOM}/bard"), full, &item, &[110, 210]));
    bard.skips();

    says(&mut crone, "<body>hi</body>").await;
    bard.receives(&groupchat(FIRST, full, "<body>hi</body>"));
}

/// A remote server that accepts and discards all stanzas.
struct SinkServer;

#[async_trait]
impl Service for SinkServer {
    async fn receive(&self, _cx: &Context, _flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        Ok(())
    }
}

#[tokio::test]
async fn sessions_per_user_are_limited() {
    let settings = Settings {
        user_rate: 1000,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let _crone = server.owner(CRONE, FIRST).await;
    let router = &server.harness.router;
    router.services().set_remote(Arc::new(SinkServer));
    for number in 0..105 {
        let from = format!("<presence from='bard@elsewhere.example/{number}'");
        let join_presence = join(&format!("{ROOM}/bard {number}")).replacen("<presence", &from, 1);
        server.harness.inject(&join_presence).await;
    }
    router.settled().await;
    let fullest = server.rooms.largest_rooms(&router.context(), 1).await;
    assert_eq!(fullest.rooms, [(ROOM.to_owned(), 101)]);
}

/// A blocked session could not flush the first rooms' responses, which the later joins are waiting on.
#[tokio::test]
async fn joining_many_rooms_concurrently_does_not_block_session() {
    const ROOMS: usize = 50;
    let server = RoomHarness::open().await;
    let mut crone = server.online(CRONE).await;
    crone.skips();
    // The runtime is single-threaded, so room tasks run only if the session yields.
    let joins = async {
        for number in 0..ROOMS {
            let occupant = format!("room{number}@conference.localhost/crone");
            crone.sends_without_waiting(&join(&occupant)).await;
        }
    };
    tokio::task::unconstrained(joins).await;
    crone.receives_nothing();
    server.harness.settled().await;
    let received: Vec<_> = std::iter::from_fn(|| Some(crone.next_stanza()?.to_xml())).collect();
    assert_eq!(received.iter().find(|xml| xml.contains("<error")), None);
    assert_eq!(received.iter().filter(|xml| xml.contains("<subject")).count(), ROOMS);
}

testkit::across_nodes![
    join_sends_occupants_then_self_presence_then_subject,
    first_join_creates_room_locked_until_configured,
    message_or_invitation_from_creator_unlocks_room,
    canceling_initial_configuration_destroys_room,
    join_requires_nickname,
    protected_room_requires_password,
    members_only_room_rejects_and_removes_non_members,
    taken_and_confusable_nicknames_conflict,
    admin_can_join_full_room,
    non_anonymous_room_warns_and_shows_real_jids,
    rejoin_resends_full_room_state,
    non_occupant_presence_message_and_ping_are_rejected,
    history_is_sent_between_presence_and_subject,
    evicted_history_is_loaded_from_database,
    history_message_has_delay_and_stanza_id,
    guests_cannot_create_rooms_and_new_accounts_are_limited,
    registered_user_is_assigned_reserved_nickname,
];
