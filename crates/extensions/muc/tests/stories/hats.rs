//! Managing hats (XEP-0317).

use muc::Settings;
use protocol::{Condition, xep::disco::Info};
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::Client,
};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, SECOND, THIRD, WICCA, configure, coven, notice, presence, received, send_expecting_error,
};

const TEACHER: &str = "<hats xmlns='urn:xmpp:hats:0'><hat uri='urn:x:teacher' title='Teacher'/></hats>";

fn command(node: &str, fields: &[(&str, &str)]) -> String {
    let fields: String = fields
        .iter()
        .map(|(var, value)| format!("<field var='{var}'><value>{value}</value></field>"))
        .collect();
    format!(
        "<iq type='set' id='h' to='{ROOM}'><command xmlns='http://jabber.org/protocol/commands' \
         node='urn:xmpp:hats:commands:{node}'><x xmlns='jabber:x:data' type='submit'>{fields}</x></command></iq>"
    )
}

/// Returns the hash of the room's hats from its disco#info.
async fn hats_hash(client: &mut Client) -> Option<String> {
    client.skips();
    let query = format!("<query xmlns='{}'/>", protocol::ns::DISCO_INFO);
    client
        .sends(&format!("<iq type='get' id='i' to='{ROOM}'>{query}</iq>"))
        .await;
    let response = client.next_stanza().expect("a response");
    let info = Info::parse(&response.children[0].to_element()).expect("a result");
    info.forms[0].get("hats#hash").map(str::to_owned)
}

async fn run(client: &mut Client, node: &str, fields: &[(&str, &str)]) -> String {
    client.skips();
    client.sends(&command(node, fields)).await;
    let responses = received(client);
    assert!(responses.contains("status='completed'"), "{responses}");
    responses
}

#[tokio::test]
async fn hat_is_created_assigned_updated_and_destroyed() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let uri = ("hats#uri", "urn:x:teacher");
    let wearer = [uri, ("hats#jid", "hag66@localhost")];
    let undefined = send_expecting_error(&mut crone, &command("assign", &wearer)).await;
    assert_eq!(
        (undefined, hats_hash(&mut wicca).await),
        (Condition::ItemNotFound, None)
    );

    run(&mut crone, "create", &[uri, ("hats#title", "Teacher")]).await;
    assert!(received(&mut wicca).contains("code='104'"));
    let first_hash = hats_hash(&mut wicca).await.expect("a hash");
    run(&mut crone, "assign", &wearer).await;
    assert!(received(&mut wicca).contains(TEACHER));

    run(
        &mut crone,
        "create",
        &[uri, ("hats#title", "Dean"), ("hats#hue", "327.255249")],
    )
    .await;
    assert!(received(&mut wicca).contains("title='Dean' hue='327.255249'"));
    assert_ne!(hats_hash(&mut wicca).await, Some(first_hash));
    let hats = run(&mut wicca, "list", &[]).await;
    assert!(
        hats.contains("Dean") && hats.contains("327.255249") && !hats.contains("hag66"),
        "{hats}"
    );
    assert!(run(&mut crone, "list-assigned", &[]).await.contains("hag66@localhost"));

    let item = "<item affiliation='none' role='participant'/>";
    let bareheaded = presence(&format!("from='{THIRD}' to='{WICCA}'"), "", item, &[]);
    run(&mut crone, "unassign", &wearer).await;
    wicca.receives(&bareheaded);
    run(&mut crone, "assign", &wearer).await;
    wicca.skips();
    run(&mut crone, "destroy", &[uri]).await;
    wicca.receives(&bareheaded);
    assert!(!run(&mut crone, "list-assigned", &[]).await.contains("hag66"));
    assert_eq!(hats_hash(&mut wicca).await, None);
}

#[tokio::test]
async fn hat_commands_check_permissions_and_values() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    let mut outsider = server.online("guest@localhost/a").await;
    let fields = [
        ("hats#uri", "urn:x:a"),
        ("hats#title", "A"),
        ("hats#jid", "hag66@localhost"),
    ];
    for node in [
        "create",
        "destroy",
        "assign",
        "unassign",
        "list-assigned",
        "don",
        "doff",
    ] {
        let error = send_expecting_error(&mut wicca, &command(node, &fields)).await;
        assert_eq!(error, Condition::Forbidden, "{node}");
    }
    let error = send_expecting_error(&mut outsider, &command("list", &[])).await;
    assert_eq!(error, Condition::Forbidden);
    for hue in ["red", "NaN", "-1", "361"] {
        let error = send_expecting_error(
            &mut crone,
            &command("create", &[fields[0], fields[1], ("hats#hue", hue)]),
        )
        .await;
        assert_eq!(error, Condition::NotAcceptable, "{hue}");
    }
}

#[tokio::test]
async fn definitions_are_stored_and_include_hats_from_earlier_versions() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    run(
        &mut crone,
        "create",
        &[("hats#uri", "urn:x:dean"), ("hats#title", "Dean"), ("hats#hue", "12.5")],
    )
    .await;
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;

    let router = &server.harness.router;
    let rooms = router.storage().rooms();
    let room = rooms
        .find(router.hosts().id("localhost").expect("host exists"), "coven")
        .await;
    let room = room.expect("query succeeds").expect("room exists");
    let row = storage::RoomHat {
        jid: "hag66@localhost".to_owned(),
        uri: "urn:x:teacher".to_owned(),
        title: "Teacher".to_owned(),
    };
    let stored = rooms.set_hats(room.id, &[], &[row]).await;
    stored.expect("query succeeds");

    let mut hag = server.online(HAG).await;
    hag.sends(&join(THIRD)).await;
    assert!(received(&mut hag).contains(TEACHER));
    let mut crone = server.occupant(CRONE, FIRST).await;
    run(
        &mut crone,
        "unassign",
        &[("hats#uri", "urn:x:teacher"), ("hats#jid", "hag66@localhost")],
    )
    .await;
    let hats = run(&mut crone, "list", &[]).await;
    assert!(
        ["Dean", "12.5", "Teacher"].iter().all(|text| hats.contains(text)),
        "{hats}"
    );
}

#[tokio::test]
async fn hat_assigned_by_admin_is_visible_to_all() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let give = [
        ("accountjid", "hag66@localhost"),
        ("hat", "urn:x:teacher"),
        ("hat_title", "Teacher"),
    ];
    assert_eq!(
        send_expecting_error(&mut hag, &command("don", &give)).await,
        Condition::Forbidden
    );
    crone.sends(&command("don", &give)).await;
    let item = "<item affiliation='none' role='participant'/>";
    let header = format!("from='{THIRD}' to='{WICCA}'");
    wicca.receives(&with_hats(&header, item, TEACHER));
    assert!(
        hag.next_stanza()
            .expect("self-presence")
            .to_xml()
            .contains("urn:x:teacher")
    );
    wicca.receives(&notice(WICCA, &[104]));
    let response = received(&mut crone);
    assert!(response.contains("status='completed'"), "{response}");

    // Users who join later also see the hat.
    let mut guest = server.online("guest@localhost/a").await;
    guest.sends(&join(&format!("{ROOM}/guest"))).await;
    let seen: Vec<String> = std::iter::from_fn(|| guest.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    let with_hat: Vec<_> = seen.iter().filter(|xml| xml.contains("urn:x:teacher")).collect();
    assert!(with_hat.len() == 1 && with_hat[0].contains(THIRD), "{seen:#?}");
    for client in [&mut crone, &mut wicca, &mut hag] {
        client.skips();
    }

    crone.sends(&command("doff", &give)).await;
    wicca.receives(&presence(&header, "", item, &[]));
    crone.skips();
    let again = send_expecting_error(&mut crone, &command("doff", &give)).await;
    assert_eq!(again, Condition::ItemNotFound);
}

#[tokio::test]
async fn users_cannot_assign_hats_to_themselves() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    wicca
        .sends(&format!("<presence to='{SECOND}'>{TEACHER}</presence>"))
        .await;
    let seen = crone.next_stanza().expect("a presence").to_xml();
    assert!(!seen.contains("hats"), "{seen}");
    let form = "<command xmlns='http://jabber.org/protocol/commands' node='urn:xmpp:hats:commands:assign'/>";
    crone
        .sends(&format!("<iq type='set' id='f' to='{ROOM}'>{form}</iq>"))
        .await;
    let form = crone.next_stanza().expect("a form").to_xml();
    assert!(
        form.contains("hats#jid") && form.contains("status='executing'"),
        "{form}"
    );
    for (client, address, expected) in [(&mut crone, CRONE, 6), (&mut wicca, WICCA, 1)] {
        client.skips();
        client
            .sends(&format!(
                "<iq type='get' id='l' to='{ROOM}'><query xmlns='http://jabber.org/protocol/disco#items' \
                 node='http://jabber.org/protocol/commands'/></iq>"
            ))
            .await;
        let list = client.next_stanza().expect("a list").to_xml();
        assert_eq!(list.matches("hats:commands:").count(), expected, "{address}: {list}");
    }
}

/// A recreated account must inherit nothing, even if the room was unloaded when the old account was deleted.
#[tokio::test]
async fn account_deletion_removes_only_that_users_hats() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    let old = server.harness.account("hag66@localhost").await;
    for user in ["hag66@localhost", "wiccarocks@localhost"] {
        let give = [("accountjid", user), ("hat", "urn:x:teacher"), ("hat_title", "Teacher")];
        crone.sends(&command("don", &give)).await;
    }
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;
    let router = &server.harness.router;
    let deleted = router.storage().accounts().delete(old.id).await;
    assert!(deleted.expect("query succeeds"));
    router.accounts().invalidate_account(&old.jid);
    for (user, occupant, has_hat) in [(HAG, THIRD, false), (WICCA, SECOND, true)] {
        let mut client = server.online(user).await;
        client.sends(&join(occupant)).await;
        let received = std::iter::from_fn(|| client.next_stanza()).map(|stanza| stanza.to_xml());
        let own: Vec<String> = received.filter(|xml| xml.contains("<status code='110'/>")).collect();
        assert_eq!(own.len(), 1, "{own:?}");
        assert_eq!(own[0].contains("urn:x:teacher"), has_hat, "{own:?}");
    }
}

/// Builds an occupant's expected presence with `hats` appended.
fn with_hats(header: &str, item: &str, hats: &str) -> String {
    presence(header, "", item, &[]).replacen("</presence>", &format!("{hats}</presence>"), 1)
}

testkit::across_nodes![
    hat_is_created_assigned_updated_and_destroyed,
    hat_assigned_by_admin_is_visible_to_all,
    users_cannot_assign_hats_to_themselves,
];
