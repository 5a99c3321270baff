//! Unauthorized, malformed and abusive requests.

use std::{iter, ops::Range, sync::Arc};

use muc::Settings;
use protocol::{Condition, Kind, PresenceType};
use storage::{Role, RoomAffiliation};
use testkit::{stanza_errors::response_error, test_rooms::accept_defaults};

use crate::support::{
    ROOM, SECOND, THIRD, change_lists, configure, coven, join_error, next_error_condition, read_list, says,
};

/// Item 163: the lists reveal real JIDs, and the configuration reveals the password.
#[tokio::test]
async fn lists_and_configuration_require_privileges() {
    let (server, mut crone, wicca, hag) = coven().await;
    let users = "<item affiliation='admin' jid='admin@localhost'/><item affiliation='member' jid='member@localhost'/>\
                  <item affiliation='outcast' jid='outcast@localhost'/>";
    crone.sends(&change_lists(users)).await;
    crone
        .sends(&change_lists("<item nick='thirdwitch' role='visitor'/>"))
        .await;
    let admin = server.occupant("admin@localhost/a", &format!("{ROOM}/admin")).await;
    let member = server.occupant("member@localhost/a", &format!("{ROOM}/member")).await;
    let guest = server.online("guest@localhost/a").await;
    let outcast = server.online("outcast@localhost/a").await;
    // Ordered by descending privilege. The last two are not in the room.
    let mut users = [crone, admin, member, wicca, hag, guest, outcast];
    let configuration =
        format!("<iq type='get' id='c' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'/></iq>");
    // For each request, the number of these users who may make it in a semi-anonymous and in a non-anonymous room.
    let table = [
        (read_list("affiliation='outcast'"), [2, 2]),
        (read_list("affiliation='member'"), [2, 5]),
        (read_list("affiliation='admin'"), [2, 5]),
        (read_list("affiliation='owner'"), [2, 5]),
        (read_list("role='participant'"), [2, 2]),
        (configuration, [1, 1]),
    ];
    for (round, whois) in ["moderators", "anyone"].into_iter().enumerate() {
        users[0].sends(&configure(&[("muc#roomconfig_whois", whois)])).await;
        for (request, readers) in &table {
            for (index, user) in users.iter_mut().enumerate() {
                let expected = (index >= readers[round]).then_some(Condition::Forbidden);
                let found = response_error(user, request).await;
                assert_eq!(found, expected, "{} {whois} {request}", user.session.jid);
            }
        }
    }
}

/// Items 162 and 171.
#[tokio::test]
async fn invalid_requests_return_expected_conditions() {
    let (_server, mut crone, _wicca, _hag) = coven().await;
    let owner = |inside: &str| {
        format!(
            "<iq type='set' id='o' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'>{inside}\
             </query></iq>"
        )
    };
    for (request, expected) in [
        (change_lists(""), Condition::BadRequest),
        (change_lists("<item jid='hag66@localhost'/>"), Condition::BadRequest),
        (change_lists("<item role='visitor'/>"), Condition::BadRequest),
        (
            change_lists("<item affiliation='member' jid='example.org'/>"),
            Condition::NotAcceptable,
        ),
        (read_list("role='none' affiliation='king'"), Condition::BadRequest),
        (owner(""), Condition::BadRequest),
        (owner("<destroy jid='@'/>"), Condition::JidMalformed),
        (
            configure(&[("muc#roomconfig_maxusers", "-1")]),
            Condition::NotAcceptable,
        ),
        (
            configure(&[("muc#roomconfig_roomname", &"x".repeat(5_000))]),
            Condition::NotAcceptable,
        ),
    ] {
        let start: String = request.chars().take(300).collect();
        assert_eq!(response_error(&mut crone, &request).await, Some(expected), "{start}");
    }
    // Unknown fields are ignored (XEP-0004 §3.2).
    assert_eq!(response_error(&mut crone, &configure(&[("colour", "red")])).await, None);
}

#[tokio::test]
async fn list_quota_spans_all_rooms_of_creator() {
    const OTHER: &str = "heath@conference.localhost";
    let (server, mut crone, _wicca, _hag) = coven().await;
    // Raise the per-user data rate limit, which is not under test.
    server.settings.store(Arc::new(Settings {
        user_bytes: 1 << 20,
        ..Settings::default()
    }));
    let storage = server.harness.router.storage();
    let host = storage.hosts().seed(&["localhost"]).await.expect("a host")[0].id;
    // Use up nearly all of the creator's quota in another room.
    let rooms = storage.rooms();
    let coven = rooms
        .find(host, "coven")
        .await
        .expect("query succeeds")
        .expect("the room");
    let full = rooms.create(host, "full", "crone1@localhost", &coven.config).await;
    let bans = (0..103).map(|number| RoomAffiliation {
        reason: Some("x".repeat(60_000)),
        ..RoomAffiliation::new(&format!("{number}@example.org"), "outcast")
    });
    let full = full.expect("query succeeds").expect("a new room");
    let bans = Vec::from_iter(bans);
    rooms.set_affiliations(full, &bans, &[]).await.expect("write succeeds");

    let items = |numbers: Range<usize>, affiliation: &str| -> String {
        let item = |number| format!("<item affiliation='{affiliation}' jid='{number}@a'/>");
        numbers.map(item).collect()
    };
    let ban = |numbers| change_lists(&items(numbers, "outcast"));
    let is_full = Some(Condition::ResourceConstraint);
    assert_eq!(response_error(&mut crone, &ban(0..1000)).await, None);
    assert_eq!(response_error(&mut crone, &ban(1000..2000)).await, is_full);
    assert_eq!(rooms.affiliations(coven.id).await.expect("query succeeds").len(), 1001);
    let unban = change_lists(&items(0..1, "none"));
    assert_eq!(response_error(&mut crone, &unban).await, None);

    let mut other = server.owner("other@localhost/a", &format!("{OTHER}/other")).await;
    let elsewhere = ban(0..1000).replace(ROOM, OTHER);
    assert_eq!(response_error(&mut other, &elsewhere).await, None);

    let creator = storage.accounts().find(host, "crone1").await;
    let creator = creator.expect("query succeeds").expect("the account").id;
    let granted = storage.administrators().grant(creator, Role::Owner, "test").await;
    granted.expect("write succeeds");
    let response = response_error(&mut crone, &ban(1000..2000)).await;
    assert_eq!(response, None, "an administrator has no quota");
}

#[tokio::test]
async fn occupant_can_leave_during_flood() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    // The flood must reach the room's queue rather than wait for the rate limits.
    server.settings.store(Arc::new(Settings {
        user_rate: 100_000,
        room_rate: 100_000,
        ..Settings::default()
    }));
    // The runtime is single-threaded, so the room task runs only if a sender yields.
    let flood = async {
        for _ in 0..=1000 {
            hag.sends_without_waiting(&format!("<presence to='{THIRD}'/>")).await;
        }
        let leave = format!("<presence to='{SECOND}' type='unavailable'><status>Bye</status></presence>");
        wicca.sends_without_waiting(&leave).await;
    };
    tokio::task::unconstrained(flood).await;
    server.harness.settled().await;
    let mut seen = iter::from_fn(|| crone.next_stanza());
    let left = seen.find(|stanza| stanza.kind == Kind::Presence(PresenceType::Unavailable));
    let left = left.expect("the second witch has left").to_xml();
    assert!(left.contains(SECOND) && left.contains("Bye"), "{left}");
}

#[tokio::test]
async fn requested_protection_is_never_silently_ignored() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    let password = "muc#roomconfig_roomsecret";
    let protected = "muc#roomconfig_passwordprotectedroom";
    let useless = configure(&[(protected, "0"), (password, "toil")]);
    assert_eq!(
        response_error(&mut crone, &useless).await,
        Some(Condition::NotAcceptable)
    );
    crone.sends(&configure(&[(password, "toil")])).await;
    assert_eq!(
        join_error(&mut guest, &format!("{ROOM}/guest")).await,
        Condition::NotAuthorized
    );
    assert_eq!(
        response_error(&mut crone, &useless).await,
        None,
        "the same form should now disable the password"
    );

    crone
        .sends(&configure(&[("muc#roomconfig_enablearchiving", "0")]))
        .await;
    let read = format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
    assert_eq!(
        response_error(&mut crone, &read).await,
        Some(Condition::ServiceUnavailable)
    );

    crone
        .sends(&change_lists(
            "<item nick='thirdwitch' affiliation='none' role='visitor'/>",
        ))
        .await;
    hag.skips();
    says(&mut hag, "<body>hi</body>").await;
    assert_eq!(next_error_condition(&mut hag), Condition::Forbidden);

    let heath = "heath@conference.localhost";
    let create = format!(
        "<presence to='{heath}/crone'><x xmlns='http://jabber.org/protocol/muc'>\
         <password>toil</password></x></presence>"
    );
    crone.sends(&create).await;
    crone.sends(&accept_defaults(heath)).await;
    assert_eq!(
        join_error(&mut guest, &format!("{heath}/guest")).await,
        Condition::NotAuthorized
    );
}

testkit::across_nodes![
    lists_and_configuration_require_privileges,
    invalid_requests_return_expected_conditions,
    requested_protection_is_never_silently_ignored,
];
