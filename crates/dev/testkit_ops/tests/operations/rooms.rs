//! Room administration, tested against a real MUC service.

use std::sync::Arc;
use std::{collections::BTreeMap, ops::Deref, time::Duration};
use testkit_ops::Parts;

use ops::{
    Actor, OpsError, Page, Role, Services,
    accounts::MessageSearch,
    rooms::{
        Affiliation, ConfigureRoom, CreateRoom, DeleteRoomArchive, DestroyRoom, FindPastRooms, KickOccupant,
        ListAffiliations, ListOccupants, ListRoomGroups, ListRooms, NoRooms, Occupancy, RetractMessage, Room,
        RoomControl, RoomFuture, RoomOrder, RoomResponse, RoomSettingKind, SearchRoomArchive, SearchVisits,
        SetAffiliation, SetRoomGroup, ShowRoom, ShowRoomArchive, ShowRoomSettings,
    },
};
use protocol::{Element, IqType, Jid, xep::data_forms::Form};
use router::Context;
use storage::{AuditFilter, GroupConfig, LogId, RoomConfig, RoomVisit, Storage, VisitFilter};
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::Client,
};
use tokio::time::{sleep, timeout};

use crate::{administrator, local};

const PARK: &str = "park@conference.localhost";
const OTHER: &str = "park@conference.example.net";
const ALICE: &str = "alice@localhost";

/// Implements `RoomControl` on top of the test server's room service.
struct LiveRooms(Arc<RoomHarness>);

impl LiveRooms {
    fn cx(&self) -> Context {
        self.0.harness.router.context()
    }
}

impl RoomControl for LiveRooms {
    fn domain(&self, host: &str) -> Option<String> {
        self.0.settings.load().service_domain(host)
    }

    fn request<'a>(&'a self, room: &'a Jid, kind: IqType, payload: Element) -> RoomResponse<'a, Option<Element>> {
        Box::pin(async move {
            self.0
                .rooms
                .send_admin_request(&self.cx(), room, kind, &payload)
                .await
                .map_err(OpsError::from)
        })
    }

    fn create<'a>(&'a self, room: &'a Jid, owner: &'a Jid, form: Form) -> RoomResponse<'a, ()> {
        Box::pin(async move {
            self.0
                .rooms
                .create(&self.cx(), room, owner, &form)
                .await
                .map_err(OpsError::from)
        })
    }

    fn evict_messages<'a>(&'a self, room: &'a Jid, before: LogId) -> RoomResponse<'a, ()> {
        Box::pin(async move {
            self.0
                .rooms
                .evict_messages(&self.cx(), room, before)
                .await
                .map_err(OpsError::from)
        })
    }

    fn count_occupants(&self, rooms: Vec<String>) -> RoomFuture<'_, Occupancy> {
        Box::pin(async move {
            let counted = self.0.rooms.count_occupants(&self.cx(), rooms).await;
            Occupancy {
                rooms: counted.rooms,
                is_complete: counted.is_complete,
            }
        })
    }

    fn busiest(&self, max: usize) -> RoomFuture<'_, Occupancy> {
        Box::pin(async move {
            let fullest = self.0.rooms.largest_rooms(&self.cx(), max).await;
            Occupancy {
                rooms: fullest.rooms,
                is_complete: fullest.is_complete,
            }
        })
    }
}

struct Fixture {
    server: Arc<RoomHarness>,
    services: Services,
}

impl Deref for Fixture {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

impl Fixture {
    /// Starts a server with accounts for Alice, Bob and Carol.
    async fn open() -> Self {
        let server = Arc::new(RoomHarness::open().await);
        for account in [ALICE, "bob@localhost", "carol@example.net"] {
            server.harness.account(account).await;
        }
        let parts = Parts::new(server.harness.router.storage(), &server.harness.authenticator);
        let services = Services {
            rooms: Arc::new(LiveRooms(Arc::clone(&server))),
            ..parts.services()
        };
        Self { server, services }
    }

    fn storage(&self) -> &Storage {
        self.server.harness.router.storage()
    }

    async fn create(&self, jid: &str, title: &str) {
        let owner = match jid.ends_with("localhost") {
            true => ALICE,
            false => "carol@example.net",
        };
        let new = new_room(jid, owner, &[("muc#roomconfig_roomname", title)]);
        self.call(&local(), new).await.unwrap();
    }

    async fn join_as_bob(&self, room: &str) -> Client {
        let mut bob = self.server.online("bob@localhost/a").await;
        bob.sends(&join(&format!("{room}/bob"))).await;
        bob.skips();
        bob
    }

    /// Returns the stored visits to [`PARK`], newest first.
    async fn stored_visits(&self) -> Vec<RoomVisit> {
        let host = self.storage().hosts().find("localhost").await.unwrap().unwrap();
        let all = VisitFilter::default();
        self.storage().rooms().visits(host, "park", &all, 10).await.unwrap()
    }

    /// Waits for the visit log's background writer.
    async fn wait_for_latest_visit(&self, condition: impl Fn(&RoomVisit) -> bool) {
        let written = async {
            while !self.stored_visits().await.first().is_some_and(&condition) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(60), written).await.unwrap();
    }

    async fn listed(&self, actor: &Actor, page: ListRooms) -> Result<String, OpsError> {
        Ok(jids(&self.call(actor, page).await?.rooms))
    }
}

fn jids(rooms: &[Room]) -> String {
    let jids: Vec<&str> = rooms.iter().map(|room| room.jid.as_str()).collect();
    jids.join(" ")
}

fn new_room(jid: &str, owner: &str, settings: &[(&str, &str)]) -> CreateRoom {
    CreateRoom {
        jid: jid.to_owned(),
        owner: owner.to_owned(),
        settings: changes(settings),
    }
}

fn changes(settings: &[(&str, &str)]) -> BTreeMap<String, Vec<String>> {
    let change = |(name, value): &(&str, &str)| ((*name).to_owned(), vec![(*value).to_owned()]);
    settings.iter().map(change).collect()
}

fn with_role(role: Role) -> Actor {
    administrator("admin@localhost", role)
}

/// The rooms use the formats written by 0.1.0 and by the Openfire import, and there are too many for a single query.
#[tokio::test]
async fn legacy_rooms_keep_archiving_disabled_and_are_listed() {
    let fixture = Fixture::open().await;
    let host = fixture.storage().hosts().find("localhost").await.unwrap().unwrap();
    for number in 0..503 {
        let value = match number {
            1 | 499 => "0",
            500 | 502 => "false",
            _ => "1",
        };
        let settings = format!(
            "<x xmlns='jabber:x:data' type='submit'>\
             <field var='muc#roomconfig_persistentroom'><value>1</value></field>\
             <field var='muc#roomconfig_enablelogging'><value>{value}</value></field></x>"
        );
        let config = RoomConfig {
            is_persistent: true,
            settings: settings.into_bytes(),
            ..RoomConfig::default()
        };
        let name = format!("{number:03}");
        fixture
            .storage()
            .rooms()
            .create(host, &name, ALICE, &config)
            .await
            .unwrap();
    }

    for (name, expected) in [("000", "1"), ("001", "0"), ("500", "0")] {
        let rename = ConfigureRoom {
            room: format!("{name}@conference.localhost"),
            settings: changes(&[("muc#roomconfig_roomname", "Renamed")]),
        };
        let settings = fixture.call(&local(), rename).await.unwrap().settings;
        let archive = settings.iter().find(|it| it.name == "muc#roomconfig_enablearchiving");
        assert_eq!(archive.unwrap().values, [expected], "{name}");
    }

    let list = |page| ListRooms {
        without_archive: true,
        page,
        ..ListRooms::default()
    };
    let first = fixture.call(&local(), list(Page::first(3))).await.unwrap();
    assert_eq!(jids(&first.rooms).replace("@conference.localhost", ""), "001 499 500");
    let last = fixture
        .call(&local(), list(Page::after(&first.next.unwrap(), 3)))
        .await
        .unwrap();
    assert_eq!(jids(&last.rooms), "502@conference.localhost");
    assert_eq!(last.next, None);
}

#[tokio::test]
async fn room_search_covers_hosts_visible_to_actor() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "Garden of <Capulet>").await;
    fixture.create(OTHER, "Garden of Montague").await;
    fixture.create("hall@conference.localhost", "").await;
    let text = |text: &str| ListRooms {
        text: text.to_owned(),
        ..ListRooms::default()
    };
    for (query, expected) in [
        (" GARDEN", format!("{PARK} {OTHER}")),
        (OTHER, format!("{PARK} {OTHER}")),
        ("capulet", PARK.to_owned()),
        ("nowhere", String::new()),
    ] {
        let found = fixture.listed(&local(), text(query)).await.unwrap();
        let sorted = |jids: &str| {
            let mut jids: Vec<String> = jids.split(' ').map(str::to_owned).collect();
            jids.sort();
            jids
        };
        assert_eq!(sorted(&found), sorted(&expected), "{query}");
    }

    let on_host = |host: &str| ListRooms {
        host: Some(host.to_owned()),
        ..ListRooms::default()
    };
    let host_admin = with_role(Role::Host("example.net".into()));
    assert_eq!(fixture.listed(&host_admin, text("")).await.unwrap(), OTHER);
    assert_eq!(fixture.listed(&local(), on_host("example.net")).await.unwrap(), OTHER);
    let denied = fixture.listed(&host_admin, on_host("localhost")).await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    let denied = fixture.listed(&with_role(Role::User), text("")).await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");

    let list = |page| ListRooms {
        page,
        ..ListRooms::default()
    };
    let first = fixture.call(&local(), list(Page::first(2))).await.unwrap();
    let last = fixture
        .call(&local(), list(Page::after(&first.next.unwrap(), 2)))
        .await
        .unwrap();
    assert_eq!((first.rooms.len(), last.rooms.len(), last.next), (2, 1, None));
}

#[tokio::test]
async fn room_list_shows_occupancy_and_last_message_time() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    fixture.create("hall@conference.localhost", "").await;
    let mut bob = fixture.join_as_bob(PARK).await;
    let before = fixture
        .call(&local(), ShowRoom { room: PARK.to_owned() })
        .await
        .unwrap();
    assert_eq!((before.occupants, before.last_message_at), (Some(1), None));
    bob.sends(&format!(
        "<message type='groupchat' to='{PARK}'><body>hi</body></message>"
    ))
    .await;
    let after = fixture
        .call(&local(), ShowRoom { room: PARK.to_owned() })
        .await
        .unwrap();
    assert!(after.last_message_at > Some(after.created_at), "{after:?}");
    assert!(after.is_persistent && after.has_owner);
    let hall = fixture
        .call(
            &local(),
            ShowRoom {
                room: "hall@conference.localhost".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!((hall.occupants, hall.last_message_at), (Some(0), None));
    for order in [RoomOrder::Occupants, RoomOrder::LastMessage] {
        let page = ListRooms {
            order,
            descending: true,
            ..ListRooms::default()
        };
        let listed = fixture.listed(&local(), page).await.unwrap();
        let expected = match order {
            RoomOrder::Occupants => PARK.to_owned(),
            _ => format!("{PARK} hall@conference.localhost"),
        };
        assert_eq!(listed, expected);
    }
}

#[tokio::test]
async fn room_creation_requires_valid_jid_and_existing_owner() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let create = async |jid: &str, owner: &str| {
        let new = new_room(jid, owner, &[]);
        fixture.call(&local(), new).await.unwrap_err()
    };
    assert!(matches!(create(PARK, ALICE).await, OpsError::RoomExists(_)));
    for address in ["conference.localhost", "x@conference.localhost/nick", "a b", ""] {
        assert!(
            matches!(create(address, ALICE).await, OpsError::InvalidRoomJid(_)),
            "{address}"
        );
    }
    for address in ["x@localhost", "x@conference.elsewhere.example"] {
        assert!(
            matches!(create(address, ALICE).await, OpsError::RoomNotFound(_)),
            "{address}"
        );
    }
    let new = "new@conference.localhost";
    assert!(matches!(
        create(new, "nobody@localhost").await,
        OpsError::AccountNotFound(_)
    ));
    assert!(matches!(create(new, "localhost").await, OpsError::InvalidAccountJid(_)));
    let misspelled = new_room(new, ALICE, &[("muc#roomconfig_mebersonly", "1")]);
    let rejected = fixture.call(&local(), misspelled).await.unwrap_err();
    assert_eq!(rejected.to_string(), "unknown room setting muc#roomconfig_mebersonly");
    assert!(matches!(
        fixture.call(&local(), ShowRoom { room: new.to_owned() }).await,
        Err(OpsError::RoomNotFound(_))
    ));
}

#[tokio::test]
async fn settings_can_be_changed_and_password_is_redacted() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "Park").await;
    let wanted = [
        ("muc#roomconfig_passwordprotectedroom", "1"),
        ("muc#roomconfig_roomsecret ", "sesame"),
    ];
    fixture
        .call(
            &local(),
            ConfigureRoom {
                room: PARK.to_owned(),
                settings: changes(&wanted),
            },
        )
        .await
        .unwrap();
    // An empty password means "leave unchanged".
    let unchanged = [("muc#roomconfig_roomsecret", ""), ("muc#roomconfig_maxusers", "33")];
    fixture
        .call(
            &local(),
            ConfigureRoom {
                room: PARK.to_owned(),
                settings: changes(&unchanged),
            },
        )
        .await
        .unwrap();
    let settings = fixture
        .call(&local(), ShowRoomSettings { room: PARK.to_owned() })
        .await
        .unwrap()
        .settings;
    let value = |name: &str| {
        let setting = settings.iter().find(|setting| setting.name == name).unwrap();
        (setting.kind, setting.values.join(" "))
    };
    for (name, kind, expected) in [
        ("muc#roomconfig_roomname", RoomSettingKind::Text, "Park"),
        ("muc#roomconfig_passwordprotectedroom", RoomSettingKind::Flag, "1"),
        ("muc#roomconfig_roomsecret", RoomSettingKind::Password, ""),
        ("muc#roomconfig_maxusers", RoomSettingKind::Choice, "33"),
    ] {
        assert_eq!(value(name), (kind, expected.to_owned()), "{name}");
    }

    for invalid in [
        ("muc#roomconfig_whois", "nobody"),
        ("muc#roomconfig_nothing", "1"),
        ("muc#roomconfig_roomname", "\u{1}"),
        ("roomconfig_roomsecret", "sesame"),
    ] {
        let rejected = fixture
            .call(
                &local(),
                ConfigureRoom {
                    room: PARK.to_owned(),
                    settings: changes(&[invalid]),
                },
            )
            .await;
        assert!(rejected.is_err(), "{invalid:?}");
    }
    let entries = fixture
        .storage()
        .audit()
        .list(&AuditFilter::default(), 50)
        .await
        .unwrap();
    assert!(!format!("{entries:?}").contains("sesame"));

    let mut bob = fixture.server.online("bob@localhost/a").await;
    bob.sends(&join(&format!("{PARK}/bob"))).await;
    assert!(
        bob.next_stanza().unwrap().kind.is_error(),
        "joining without the password should fail"
    );
}

#[tokio::test]
async fn occupants_can_be_kicked_and_banned() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let mut bob = fixture.join_as_bob(PARK).await;
    let occupants = fixture
        .call(&local(), ListOccupants { room: PARK.to_owned() })
        .await
        .unwrap()
        .occupants;
    let [occupant] = occupants.as_slice() else {
        panic!("{occupants:?}")
    };
    assert_eq!(
        (occupant.nick.as_str(), occupant.jid.as_str()),
        ("bob", "bob@localhost/a")
    );
    assert_eq!(
        (occupant.role.as_str(), occupant.affiliation),
        ("participant", Affiliation::None)
    );

    assert!(
        fixture
            .call(
                &local(),
                KickOccupant {
                    room: PARK.to_owned(),
                    nick: "nobody".to_owned(),
                    reason: String::new()
                }
            )
            .await
            .is_err()
    );
    // This character is illegal in XML, so it must never reach the room.
    let unreadable = fixture
        .call(
            &local(),
            KickOccupant {
                room: PARK.to_owned(),
                nick: "bob\u{1}".to_owned(),
                reason: String::new(),
            },
        )
        .await;
    assert!(matches!(unreadable, Err(OpsError::InvalidInput(_))), "{unreadable:?}");
    fixture
        .call(
            &local(),
            KickOccupant {
                room: PARK.to_owned(),
                nick: "bob".to_owned(),
                reason: "Spam".to_owned(),
            },
        )
        .await
        .unwrap();
    let kicked = bob.next_stanza().unwrap().to_xml();
    assert!(
        kicked.contains("307") && kicked.contains("<reason>Spam</reason>"),
        "{kicked}"
    );
    assert!(
        fixture
            .call(&local(), ListOccupants { room: PARK.to_owned() })
            .await
            .unwrap()
            .occupants
            .is_empty()
    );

    let set = async |user: &str, affiliation: Affiliation| {
        fixture
            .call(
                &local(),
                SetAffiliation {
                    room: PARK.to_owned(),
                    address: user.to_owned(),
                    affiliation,
                    reason: String::new(),
                },
            )
            .await
    };
    set("bob@localhost", Affiliation::Outcast).await.unwrap();
    bob.sends(&join(&format!("{PARK}/bob"))).await;
    assert!(bob.next_stanza().unwrap().kind.is_error());
    set("spam.example", Affiliation::Outcast).await.unwrap();
    let list = async |affiliation| {
        let page = ListAffiliations {
            affiliation,
            page: Page::first(9),
            ..ListAffiliations::default()
        };
        let (found, _) = fixture
            .call(
                &local(),
                ListAffiliations {
                    room: PARK.to_owned(),
                    ..page
                },
            )
            .await
            .map(|it| (it.affiliations, it.next))
            .unwrap();
        let jids: Vec<String> = found.into_iter().map(|info| info.jid).collect();
        jids.join(" ")
    };
    assert_eq!(list(Some(Affiliation::Outcast)).await, "bob@localhost spam.example");
    set("bob@localhost", Affiliation::None).await.unwrap();
    assert_eq!(list(None).await, format!("{ALICE} spam.example"));
    // Otherwise anyone could register that name later and own the room.
    let unknown = set("nobody@localhost", Affiliation::Owner).await;
    assert!(matches!(unknown, Err(OpsError::AccountNotFound(_))), "{unknown:?}");
    assert!(
        set(ALICE, Affiliation::Member).await.is_err(),
        "the last owner cannot be demoted"
    );
    assert!(set("spam.example", Affiliation::Member).await.is_err());
}

#[tokio::test]
async fn group_can_have_room_affiliation() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let storage = fixture.storage();
    let host = storage.hosts().find("localhost").await.unwrap().unwrap();
    let config = GroupConfig::default();
    assert!(storage.groups().create(host, "staff", &config).await.unwrap());
    let set = async |group: &str, affiliation: Affiliation| {
        fixture
            .call(
                &local(),
                SetRoomGroup {
                    room: PARK.to_owned(),
                    group: group.to_owned(),
                    affiliation,
                },
            )
            .await
    };
    let list = async || {
        let groups = fixture
            .call(&local(), ListRoomGroups { room: PARK.to_owned() })
            .await
            .unwrap()
            .groups;
        let groups = groups.into_iter().map(|group| (group.name, group.affiliation));
        groups.collect::<Vec<_>>()
    };
    set("staff", Affiliation::Member).await.unwrap();
    set("staff", Affiliation::Admin).await.unwrap();
    assert_eq!(list().await, [("staff".to_owned(), Affiliation::Admin)]);
    let unknown = set("nobody", Affiliation::Admin).await;
    assert!(matches!(unknown, Err(OpsError::GroupNotFound(_))), "{unknown:?}");
    let banned = set("staff", Affiliation::Outcast).await;
    assert!(matches!(banned, Err(OpsError::InvalidInput(_))), "{banned:?}");
    set("staff", Affiliation::None).await.unwrap();
    assert!(list().await.is_empty());
}

#[tokio::test]
async fn ownerless_room_is_listed_and_can_get_new_owner() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let bobs_room = new_room("hall@conference.localhost", "bob@localhost", &[]);
    fixture.call(&local(), bobs_room).await.unwrap();
    let without_owner = ListRooms {
        without_owner: true,
        ..ListRooms::default()
    };
    assert_eq!(fixture.listed(&local(), without_owner.clone()).await.unwrap(), "");
    let router = &fixture.server.harness.router;
    let alice = fixture.server.harness.account(ALICE).await;
    router.prepare_account_deletion(&alice).await;
    fixture.storage().accounts().delete(alice.id).await.unwrap();
    router.accounts().invalidate_account(&alice.jid);
    assert_eq!(fixture.listed(&local(), without_owner.clone()).await.unwrap(), PARK);
    assert!(
        !fixture
            .call(&local(), ShowRoom { room: PARK.to_owned() })
            .await
            .unwrap()
            .has_owner
    );
    let result = fixture
        .call(
            &local(),
            SetAffiliation {
                room: PARK.to_owned(),
                address: "bob@localhost".to_owned(),
                affiliation: Affiliation::Owner,
                reason: String::new(),
            },
        )
        .await;
    result.unwrap();
    assert_eq!(fixture.listed(&local(), without_owner).await.unwrap(), "");
}

#[tokio::test]
async fn server_owners_can_read_retract_and_delete_room_messages() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let mut bob = fixture.join_as_bob(PARK).await;
    for text in ["one", "two"] {
        bob.sends(&format!(
            "<message type='groupchat' to='{PARK}'><body>{text}</body></message>"
        ))
        .await;
    }
    let search = MessageSearch::default();
    for role in [Role::ReadOnly, Role::Host("localhost".into())] {
        let denied = fixture
            .call(
                &with_role(role),
                SearchRoomArchive {
                    room: PARK.to_owned(),
                    body: search.clone(),
                },
            )
            .await;
        assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    }
    let texts = async || {
        let found = fixture
            .call(
                &local(),
                SearchRoomArchive {
                    room: PARK.to_owned(),
                    body: search.clone(),
                },
            )
            .await
            .unwrap();
        let texts = found.messages.into_iter().map(|message| (message.id, message.body));
        texts.collect::<Vec<_>>()
    };
    let found = texts().await;
    let bodies: Vec<_> = found.iter().filter_map(|(_, body)| body.as_deref()).collect();
    assert_eq!(bodies, ["two", "one"]);
    let entries = fixture
        .storage()
        .audit()
        .list(&AuditFilter::default(), 50)
        .await
        .unwrap();
    assert!(
        entries
            .iter()
            .any(|entry| entry.details.operation == "room.archive.search")
    );

    bob.skips();
    fixture
        .call(
            &local(),
            RetractMessage {
                room: PARK.to_owned(),
                message: found[1].0.clone(),
                reason: "Spam".to_owned(),
            },
        )
        .await
        .unwrap();
    let retracted = bob.next_stanza().unwrap().to_xml();
    assert!(retracted.contains("<reason>Spam</reason>"), "{retracted}");
    assert!(!texts().await.iter().any(|(_, body)| body.as_deref() == Some("one")));
    let unknown = fixture
        .call(
            &local(),
            RetractMessage {
                room: PARK.to_owned(),
                message: 1.to_string(),
                reason: String::new(),
            },
        )
        .await;
    assert!(matches!(unknown, Err(OpsError::MessageNotFound)), "{unknown:?}");

    assert!(
        fixture
            .call(&local(), ShowRoomArchive { room: PARK.to_owned() })
            .await
            .unwrap()
            .first_at
            .is_some()
    );
    // The two messages plus the retraction.
    assert_eq!(
        fixture
            .call(&local(), DeleteRoomArchive { room: PARK.to_owned() })
            .await
            .unwrap()
            .deleted_messages,
        3
    );
    assert_eq!(
        fixture
            .call(&local(), ShowRoomArchive { room: PARK.to_owned() })
            .await
            .unwrap()
            .first_at,
        None
    );
    let mut alice = fixture.server.online("alice@localhost/a").await;
    alice.sends(&join(&format!("{PARK}/alice"))).await;
    let received: String = std::iter::from_fn(|| alice.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(!received.contains("<body>"), "{received}");
}

#[tokio::test]
async fn destroying_room_redirects_occupants() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let mut bob = fixture.join_as_bob(PARK).await;
    let invalid = fixture
        .call(
            &local(),
            DestroyRoom {
                room: PARK.to_owned(),
                reason: String::new(),
                alternate: "not an address".to_owned(),
            },
        )
        .await;
    assert!(matches!(invalid, Err(OpsError::InvalidRoomJid(_))), "{invalid:?}");
    fixture
        .call(
            &local(),
            DestroyRoom {
                room: PARK.to_owned(),
                reason: "It rains".to_owned(),
                alternate: "hall@conference.localhost".to_owned(),
            },
        )
        .await
        .unwrap();
    let presence = bob.next_stanza().unwrap().to_xml();
    assert!(
        presence.contains("<destroy jid='hall@conference.localhost'><reason>It rains</reason>"),
        "{presence}"
    );
    let gone = fixture
        .call(
            &local(),
            DestroyRoom {
                room: PARK.to_owned(),
                reason: String::new(),
                alternate: String::new(),
            },
        )
        .await;
    assert!(matches!(gone, Err(OpsError::RoomNotFound(_))), "{gone:?}");
}

#[tokio::test]
async fn only_owners_and_host_administrators_modify_rooms() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let _bob = fixture.join_as_bob(PARK).await;
    let new = new_room("new@conference.localhost", ALICE, &[]);
    for role in [Role::ReadOnly, Role::Host("example.net".into()), Role::User] {
        let actor = with_role(role);
        let results = [
            fixture.call(&actor, new.clone()).await.map(drop),
            fixture
                .call(
                    &actor,
                    ConfigureRoom {
                        room: PARK.to_owned(),
                        settings: changes(&[("muc#roomconfig_roomname", "x")]),
                    },
                )
                .await
                .map(drop),
            fixture
                .call(
                    &actor,
                    KickOccupant {
                        room: PARK.to_owned(),
                        nick: "bob".to_owned(),
                        reason: String::new(),
                    },
                )
                .await,
            fixture
                .call(
                    &actor,
                    SetAffiliation {
                        room: PARK.to_owned(),
                        address: "bob@localhost".to_owned(),
                        affiliation: Affiliation::Owner,
                        reason: String::new(),
                    },
                )
                .await,
            fixture
                .call(&actor, DeleteRoomArchive { room: PARK.to_owned() })
                .await
                .map(drop),
            fixture
                .call(
                    &actor,
                    RetractMessage {
                        room: PARK.to_owned(),
                        message: 1.to_string(),
                        reason: String::new(),
                    },
                )
                .await,
            fixture
                .call(
                    &actor,
                    DestroyRoom {
                        room: PARK.to_owned(),
                        reason: String::new(),
                        alternate: String::new(),
                    },
                )
                .await,
        ];
        for (number, result) in results.iter().enumerate() {
            assert!(
                matches!(result, Err(OpsError::PermissionDenied { .. })),
                "{actor:?} {number}: {result:?}"
            );
        }
    }
    let host_admin = with_role(Role::Host("localhost".into()));
    fixture.call(&host_admin, new).await.unwrap();
    fixture
        .call(
            &host_admin,
            DestroyRoom {
                room: PARK.to_owned(),
                reason: String::new(),
                alternate: String::new(),
            },
        )
        .await
        .unwrap();
}

#[tokio::test]
async fn rooms_can_be_listed_but_not_destroyed_without_running_server() {
    let fixture = crate::fixture().await;
    let storage = &fixture.storage;
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let config = RoomConfig::default();
    let created = storage.rooms().create(host, "park", "a@one.example", &config);
    created.await.unwrap().unwrap();
    let with_subdomain = |subdomain: &str| Services {
        rooms: Arc::new(NoRooms(subdomain.to_owned())),
        ..fixture.services.clone()
    };
    let services = with_subdomain("rooms");
    let actor = local();
    let park = || "park@rooms.one.example".to_owned();
    let found = services.call(&actor, ListRooms::default()).await.unwrap().rooms;
    assert_eq!((jids(&found), found[0].occupants), (park(), Some(0)));
    assert_eq!(
        services
            .call(&actor, ListOccupants { room: park() })
            .await
            .unwrap()
            .occupants,
        []
    );
    assert_eq!(
        services
            .call(&actor, DeleteRoomArchive { room: park() })
            .await
            .unwrap()
            .deleted_messages,
        0
    );
    let rejected = services
        .call(
            &actor,
            DestroyRoom {
                room: park(),
                ..DestroyRoom::default()
            },
        )
        .await;
    assert!(matches!(rejected, Err(OpsError::NotRunning)), "{rejected:?}");
    // An empty subdomain disables rooms.
    assert_eq!(
        with_subdomain("")
            .call(&actor, ListRooms::default())
            .await
            .unwrap()
            .rooms,
        []
    );
}

#[tokio::test]
async fn server_owners_can_search_room_visits() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let mut bob = fixture.join_as_bob(PARK).await;
    // Returns each visit's nickname and whether the occupant has left.
    let visits = async || {
        let found = fixture
            .call(
                &local(),
                SearchVisits {
                    room: PARK.to_owned(),
                    ..SearchVisits::default()
                },
            )
            .await
            .unwrap();
        assert!(found.visits.iter().all(|visit| visit.jid == "bob@localhost"));
        let visits = found
            .visits
            .into_iter()
            .map(|visit| (visit.nick, visit.left_at.is_some()));
        visits.collect::<Vec<_>>()
    };
    fixture.wait_for_latest_visit(|visit| visit.visitor.nick == "bob").await;
    assert_eq!(visits().await, [("bob".to_owned(), false)]);

    bob.sends(&format!("<presence to='{PARK}/robert'/>")).await;
    fixture
        .wait_for_latest_visit(|visit| visit.visitor.nick == "robert")
        .await;
    assert_eq!(visits().await, [("robert".to_owned(), false), ("bob".to_owned(), true)]);

    bob.sends(&format!("<presence type='unavailable' to='{PARK}/robert'/>"))
        .await;
    fixture.wait_for_latest_visit(|visit| visit.left_at.is_some()).await;
    assert_eq!(visits().await, [("robert".to_owned(), true), ("bob".to_owned(), true)]);

    let denied = fixture
        .call(
            &with_role(Role::ReadOnly),
            SearchVisits {
                room: PARK.to_owned(),
                ..SearchVisits::default()
            },
        )
        .await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    let filter = AuditFilter {
        operation: "room.visits.search".to_owned(),
        ..AuditFilter::default()
    };
    let entries = fixture.storage().audit().list(&filter, 10).await.unwrap();
    assert_eq!(entries.len(), 4, "{entries:?}");
}

#[tokio::test]
async fn shutdown_writes_queued_visits() {
    let fixture = Fixture::open().await;
    fixture.create(PARK, "").await;
    let _bob = fixture.join_as_bob(PARK).await;

    let router = &fixture.server.harness.router;
    fixture.server.rooms.stop(&router.context());
    fixture.server.rooms.stopped(router).await;

    let visits = fixture.stored_visits().await;
    let nicks: Vec<_> = visits.iter().map(|visit| &visit.visitor.nick).collect();
    assert_eq!(nicks, ["bob"]);
}

#[tokio::test]
async fn visits_outlive_temporary_room() {
    let fixture = Fixture::open().await;
    let mut bob = fixture.join_as_bob(PARK).await;
    bob.sends(&format!("<presence type='unavailable' to='{PARK}/bob'/>"))
        .await;
    let shown = fixture.call(&local(), ShowRoom { room: PARK.to_owned() }).await;
    assert!(matches!(shown, Err(OpsError::RoomNotFound(_))), "{shown:?}");
    // A new room reuses the JID.
    fixture.create(PARK, "").await;

    let search = |room: &str| SearchVisits {
        room: room.to_owned(),
        ..SearchVisits::default()
    };
    let visits = fixture.call(&local(), search(PARK)).await.unwrap().visits;
    let visits: Vec<_> = visits
        .iter()
        .map(|it| (&*it.jid, it.left_at.is_some(), it.is_room_destroyed))
        .collect();
    assert_eq!(visits, [("bob@localhost", true, true)]);
    let find = FindPastRooms {
        host: None,
        text: "PAR".to_owned(),
        limit: 9,
    };
    assert_eq!(fixture.call(&local(), find).await.unwrap()[0].jid, PARK);
    let as_room_owner = fixture.call(&administrator(ALICE, Role::User), search(PARK)).await;
    assert!(
        matches!(as_room_owner, Err(OpsError::PermissionDenied { .. })),
        "{as_room_owner:?}"
    );
    let unknown = fixture.call(&local(), search(OTHER)).await;
    assert!(matches!(unknown, Err(OpsError::RoomNotFound(_))), "{unknown:?}");
}
