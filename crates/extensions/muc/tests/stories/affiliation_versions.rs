//! MUC Affiliations Versioning (XEP-0463).

use std::collections::BTreeMap;

use muc::Settings;
use protocol::{Condition, Kind, PresenceType, Stanza, StanzaError, ns};
use testkit::{test_rooms::RoomHarness, test_router::Client};

use crate::{
    cluster::support::Coven,
    support::{CRONE, FIRST, HAG, ROOM, SECOND, THIRD, WICCA, change_lists, configure, received},
};

const NS: &str = "urn:xmpp:muc:affiliations:1";
const PERSISTENT: (&str, &str) = ("muc#roomconfig_persistentroom", "1");
const NON_ANONYMOUS: (&str, &str) = ("muc#roomconfig_whois", "anyone");

/// A client's copy of the lists. It fails the test unless each update continues from its version.
#[derive(Default)]
struct Cache {
    version: Option<String>,
    entries: BTreeMap<String, String>,
    /// The affiliated entries of the last update, which Movim takes for the whole list.
    last_update: usize,
    updates: usize,
    errors: Vec<Condition>,
}

impl Cache {
    fn join(&self, occupant: &str) -> String {
        let since = self.version.as_ref().map(|version| format!(" since='{version}'"));
        let mav = format!("<mav xmlns='{NS}'{}/>", since.unwrap_or_default());
        format!("<presence to='{occupant}'><x xmlns='{}'>{mav}</x></presence>", ns::MUC)
    }

    /// Applies the client's unread stanzas, and returns the list as text.
    fn read(&mut self, client: &mut Client) -> String {
        self.updates = 0;
        while let Some(stanza) = client.next_stanza() {
            assert!(!stanza.to_xml().contains("urn:hearth"), "{}", stanza.to_xml());
            self.errors
                .extend(StanzaError::from_stanza(&stanza).map(|error| error.condition));
            self.apply(&stanza);
        }
        let entries = self.entries.iter();
        let entries = entries.map(|(jid, affiliation)| format!("{}={affiliation}", jid.replace("@localhost", "")));
        entries.collect::<Vec<_>>().join(" ")
    }

    fn apply(&mut self, stanza: &Stanza) {
        let Some(x) = stanza.find("x", ns::MUC_USER).map(protocol::Child::to_element) else {
            return;
        };
        let Some(mav) = x.find("mav", NS) else { return };
        match mav.get("since") {
            None => self.entries.clear(),
            since => assert_eq!(since, self.version.as_deref()),
        }
        if stanza.kind == Kind::Presence(PresenceType::Available) {
            assert_eq!(mav.get("until"), self.version.as_deref());
            return;
        }

        assert!(stanza.size() < router::MAX_REMOTE_RESPONSE_BYTES);
        self.version = mav.get("until").map(str::to_owned);
        self.updates += 1;
        self.last_update = 0;
        for item in x.elements().filter(|item| item.name == "item") {
            let jid = item.get("jid").expect("a JID").to_owned();
            match item.get("affiliation").expect("an affiliation") {
                "none" => _ = self.entries.remove(&jid),
                affiliation => {
                    self.entries.insert(jid, affiliation.to_owned());
                    self.last_update += 1;
                }
            }
        }
    }
}

fn set(user: &str, affiliation: &str) -> String {
    change_lists(&format!("<item jid='{user}@localhost' affiliation='{affiliation}'/>"))
}

async fn subscribe(server: &RoomHarness, full: &str, occupant: &str, cache: &Cache) -> Client {
    let mut client = server.online(full).await;
    client.sends(&cache.join(occupant)).await;
    client
}

#[tokio::test]
async fn subscriber_follows_every_change() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[NON_ANONYMOUS])).await;
    let _wicca = server.occupant(WICCA, SECOND).await;
    let mut cache = Cache::default();
    let mut hag = subscribe(&server, HAG, THIRD, &cache).await;
    let first = hag.next_stanza().expect("the list precedes all presence");
    cache.apply(&first);
    assert_eq!(cache.updates, 1);
    assert_eq!(cache.read(&mut hag), "crone1=owner");

    // The subscription outlasts status and nickname changes.
    hag.sends(&format!("<presence to='{ROOM}/hag'><show>away</show></presence>"))
        .await;
    for (user, affiliation, expected) in [
        ("hecate", "member", "crone1=owner hecate=member"),
        ("wiccarocks", "admin", "crone1=owner hecate=member wiccarocks=admin"),
        ("wiccarocks", "outcast", "crone1=owner hecate=member"),
        ("hecate", "none", "crone1=owner"),
    ] {
        crone.sends(&set(user, affiliation)).await;
        assert_eq!(cache.read(&mut hag), expected);
        assert_eq!(cache.last_update, cache.entries.len());
    }
    let unsubscribed = received(&mut crone);
    assert!(
        !unsubscribed.contains(NS) && !unsubscribed.contains("urn:hearth"),
        "{unsubscribed}"
    );

    let mut second_device = subscribe(&server, "hag66@localhost/b", &format!("{ROOM}/hag"), &cache).await;
    assert!(received(&mut second_device).contains(NS));
    assert!(!received(&mut hag).contains(NS));
}

#[tokio::test]
async fn subscriber_learns_of_deleted_account() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let hecate = server.harness.account("hecate@localhost").await;
    crone.sends(&set("hecate", "member")).await;
    let mut cache = Cache::default();
    crone.sends(&cache.join(FIRST)).await;
    assert_eq!(cache.read(&mut crone), "crone1=owner hecate=member");

    server.harness.router.prepare_account_deletion(&hecate).await;
    server.harness.settled().await;
    assert_eq!(cache.read(&mut crone), "crone1=owner");
}

#[tokio::test]
async fn cached_version_stays_valid_when_the_room_is_reloaded() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[PERSISTENT, NON_ANONYMOUS])).await;
    let mut cache = Cache::default();
    crone.sends(&cache.join(FIRST)).await;
    assert_eq!(cache.read(&mut crone), "crone1=owner");
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;

    let mut crone = subscribe(&server, CRONE, FIRST, &cache).await;
    assert_eq!((cache.read(&mut crone).as_str(), cache.updates), ("crone1=owner", 0));
    crone
        .sends(&format!("<presence type='unavailable' to='{FIRST}'/>"))
        .await;
    crone.sends(&set("hecate", "member")).await;
    crone.sends(&cache.join(FIRST)).await;
    assert_eq!(cache.read(&mut crone), "crone1=owner hecate=member");
}

#[tokio::test]
async fn lists_and_versions_reveal_only_what_the_occupant_may_read() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let mut cache = Cache::default();
    let mut hag = subscribe(&server, HAG, THIRD, &cache).await;
    crone.sends(&set("hecate", "member")).await;
    assert_eq!(cache.read(&mut hag), "");
    assert_eq!(
        (&cache.version, &cache.errors[..]),
        (&None, &[Condition::Forbidden][..])
    );

    crone
        .sends(&change_lists("<item nick='thirdwitch' role='moderator'/>"))
        .await;
    assert_eq!(cache.read(&mut hag), "crone1=owner hecate=member");
    crone.sends(&set("macbeth", "outcast")).await;
    assert_eq!(
        (cache.read(&mut hag).as_str(), cache.updates),
        ("crone1=owner hecate=member", 0)
    );
    crone.sends(&set("hag66", "admin")).await;
    assert_eq!(
        cache.read(&mut hag),
        "crone1=owner hag66=admin hecate=member macbeth=outcast"
    );

    crone.sends(&set("hag66", "member")).await;
    crone.sends(&set("banquo", "member")).await;
    assert!(!received(&mut hag).contains("banquo"));
    crone.sends(&configure(&[NON_ANONYMOUS])).await;
    let members = "banquo=member crone1=owner hag66=member hecate=member";
    assert_eq!(cache.read(&mut hag), members);

    // Dino would encrypt for the banned user.
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    let mut cache = Cache::default();
    crone.sends(&cache.join(FIRST)).await;
    assert_eq!(cache.read(&mut crone), members);
}

#[tokio::test]
async fn long_list_is_split_and_then_updated_incrementally() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let padding = "x".repeat(300);
    let items = (0..400).map(|number| format!("<item jid='{padding}{number}@localhost' affiliation='member'/>"));
    crone.sends(&change_lists(&items.collect::<String>())).await;
    crone.skips();
    let mut cache = Cache::default();
    crone.sends(&cache.join(FIRST)).await;
    cache.read(&mut crone);
    assert_eq!((cache.entries.len(), cache.updates), (401, 2));

    crone.sends(&set("hecate", "member")).await;
    cache.read(&mut crone);
    assert_eq!((cache.entries.len(), cache.last_update), (402, 1));
}

#[tokio::test]
async fn list_that_would_flood_the_client_is_not_sent() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[PERSISTENT])).await;
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;
    let router = &server.harness.router;
    let rooms = router.storage().rooms();
    let room = rooms
        .find(router.hosts().id("localhost").expect("host exists"), "coven")
        .await;
    let room = room.expect("query succeeds").expect("room exists");
    let padding = "x".repeat(1000);
    let member = |number| storage::RoomAffiliation::new(&format!("{padding}{number}@localhost"), "member");
    let members: Vec<_> = (0..1100).map(member).collect();
    rooms
        .set_affiliations(room.id, &members, &[])
        .await
        .expect("query succeeds");

    let mut cache = Cache::default();
    let mut crone = subscribe(&server, CRONE, FIRST, &cache).await;
    crone.sends(&set(&format!("{padding}0"), "none")).await;
    assert_eq!(cache.read(&mut crone), "");
    assert_eq!(
        (cache.version, cache.errors),
        (None, vec![Condition::ResourceConstraint])
    );
}

#[tokio::test]
async fn new_owner_node_repairs_missed_changes_and_continues_the_subscription() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    alice.sends(&configure(&[NON_ANONYMOUS])).await;
    alice.sends(&set("bob", "admin")).await;
    cluster.settle().await;
    let mut cache = Cache::default();
    carol.sends(&cache.join(&format!("{ROOM}/carol"))).await;
    cluster.settle().await;
    assert_eq!(cache.read(&mut carol), "alice=owner bob=admin");

    cluster.cut(1, 3);
    alice.sends(&set("dave", "member")).await;
    cluster.settle().await;
    assert_eq!(cache.read(&mut carol), "alice=owner bob=admin");
    cluster.drop_frames(1, 3);
    cluster.kill(1).await;
    cluster.settle().await;
    assert_eq!(cache.read(&mut carol), "alice=owner bob=admin dave=member");

    bob.sends(&set("dave", "none")).await;
    cluster.settle().await;
    assert_eq!(cache.read(&mut carol), "alice=owner bob=admin");
}

testkit::across_nodes![
    subscriber_follows_every_change,
    lists_and_versions_reveal_only_what_the_occupant_may_read,
];
