//! Assigning and removing hats (XEP-0317).

use muc::Settings;
use protocol::Condition;
use testkit::test_rooms::{RoomHarness, join};

use crate::support::{CRONE, FIRST, HAG, ROOM, SECOND, THIRD, WICCA, configure, coven, presence, send_expecting_error};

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
    crone.next_stanza();
    let response = crone.next_stanza().expect("a response").to_xml();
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
    let form = "<command xmlns='http://jabber.org/protocol/commands' node='urn:xmpp:hats:commands:don'/>";
    crone
        .sends(&format!("<iq type='set' id='f' to='{ROOM}'>{form}</iq>"))
        .await;
    let form = crone.next_stanza().expect("a form").to_xml();
    assert!(
        form.contains("accountjid") && form.contains("status='executing'"),
        "{form}"
    );
    for (client, address, expected) in [(&mut crone, CRONE, 2), (&mut wicca, WICCA, 0)] {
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
    hat_assigned_by_admin_is_visible_to_all,
    users_cannot_assign_hats_to_themselves,
];
