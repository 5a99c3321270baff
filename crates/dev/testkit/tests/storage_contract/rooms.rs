//! Rooms (MUC): configuration, affiliations, history and visits, and their cleanup when a room, account or host is
//! deleted.

use std::collections::{BTreeMap, BTreeSet};

use storage::{
    AccountId, ArchiveFilter, Credentials, Cutoff, FoundRoom, GroupAffiliations, GroupConfig, HostId, LogDirection,
    LogOwner, OccupantsChange, PageEnd, RoomAffiliation, RoomConfig, RoomFilter, RoomHat, RoomList, RoomNumber,
    RoomOccupant, RoomOrder, RoomVisitor, RoomVisitors, StoredMessage, VisitFilter, VisitorsChange,
};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    a_room_is_read_as_it_was_written,
    a_name_has_one_room_until_it_is_destroyed,
    affiliations_are_changed_together,
    rooms_count_for_their_creator_and_not_for_their_owner,
    lists_count_for_the_creator_of_their_rooms,
    rooms_are_listed_by_name,
    rooms_are_found_by_name_and_title,
    rooms_are_sorted_and_those_without_an_owner_are_found,
    the_last_messages_of_a_room_are_read_in_order,
    a_retracted_message_is_replaced,
    a_destroyed_room_keeps_its_address_for_a_while,
    members_of_a_group_have_its_affiliation,
    a_group_administers_all_rooms_of_its_host,
    the_address_of_a_destroyed_room_is_released,
    hats_of_users_are_replaced,
    occupants_are_stored_until_they_or_their_room_are_gone,
    visits_begin_and_end_with_the_people_in_a_room,
    a_visit_whose_end_was_not_stored_ends_before_the_next,
    a_room_is_deleted_while_its_visits_are_recorded,
    a_deleted_account_has_no_affiliations_and_no_hats,
    a_deleted_host_has_no_rooms_and_no_affiliations_elsewhere,
);

fn config(title: &str) -> RoomConfig {
    RoomConfig {
        title: title.to_owned(),
        is_public: true,
        is_persistent: true,
        is_locked: false,
        settings: format!("<x>{title} ü</x>").into_bytes(),
    }
}

async fn room(g: &Fixture, name: &str) -> RoomNumber {
    let rooms = g.storage.rooms();
    let created = rooms
        .create(g.host, name, "juliet@capulet.example", &config(name))
        .await;
    created.unwrap().unwrap()
}

async fn number(g: &Fixture, name: &str) -> RoomNumber {
    g.storage.rooms().find(g.host, name).await.unwrap().unwrap().number
}

fn message(g: &Fixture, room: RoomNumber, text: &str) -> StoredMessage {
    StoredMessage {
        owner: LogOwner::Room(room.get()),
        id: g.storage.log().next_id(),
        peer: "romeo@montague.example".to_owned(),
        peer_resource: "orchard".to_owned(),
        direction: LogDirection::Received,
        stanza: format!("<message>{text}</message>").into(),
        is_archived: true,
        is_delivered: true,
        expires_at: None,
        stranger: None,
    }
}

async fn texts(g: &Fixture, room: RoomNumber, limit: u32) -> Vec<String> {
    let (log, all) = (g.storage.log(), ArchiveFilter::default());
    let rows = log.archived(room.into(), &all, PageEnd::Newest, limit).await.unwrap();
    let text = |row: &StoredMessage| String::from_utf8(row.stanza.to_vec()).unwrap();
    rows.iter().map(text).collect()
}

async fn a_room_is_read_as_it_was_written(g: Fixture) {
    let rooms = g.storage.rooms();
    assert_eq!(rooms.find(g.host, "hall").await.unwrap(), None);
    let number = room(&g, "hall").await;
    let stored = rooms.find(g.host, "hall").await.unwrap().unwrap();
    assert_eq!(
        (stored.number, stored.config, stored.created_at),
        (number, config("hall"), storage::time(START))
    );
    assert_eq!((stored.subject, stored.avatar, stored.destroyed), (None, None, None));

    let changed = RoomConfig {
        title: "The hall".to_owned(),
        is_public: false,
        is_persistent: false,
        is_locked: true,
        settings: b"<y/>".to_vec(),
    };
    rooms.configure(number, &changed).await.unwrap();
    rooms.set_subject(number, b"<subject/>").await.unwrap();
    rooms.set_avatar(number, Some(b"<vCard/>")).await.unwrap();
    let stored = rooms.find(g.host, "hall").await.unwrap().unwrap();
    assert_eq!(stored.config, changed);
    assert_eq!(stored.subject.as_deref(), Some(&b"<subject/>"[..]));
    assert_eq!(stored.avatar.as_deref(), Some(&b"<vCard/>"[..]));
    assert_eq!(rooms.avatar(number).await.unwrap(), stored.avatar);
    rooms.set_avatar(number, None).await.unwrap();
    assert_eq!(rooms.find(g.host, "hall").await.unwrap().unwrap().avatar, None);
    assert_eq!(rooms.avatar(number).await.unwrap(), None);
}

async fn a_name_has_one_room_until_it_is_destroyed(g: Fixture) {
    let rooms = g.storage.rooms();
    let first = room(&g, "hall").await;
    let again = rooms
        .create(g.host, "hall", "tybalt@capulet.example", &config("x"))
        .await;
    assert_eq!(again.unwrap(), None);
    assert_ne!(room(&g, "Hall").await, first, "names should be case-sensitive");
    rooms.destroy(first, true, None).await.unwrap();
    assert!(room(&g, "hall").await > first, "room numbers should never be reused");
    assert_eq!(rooms.find(g.host, "hall").await.unwrap().unwrap().destroyed, None);
}

async fn affiliations_are_changed_together(g: Fixture) {
    let rooms = g.storage.rooms();
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let owner = RoomAffiliation::new("juliet@capulet.example", "owner");
    let member = RoomAffiliation {
        nick: Some("Nurse 🕯".to_owned()),
        reason: Some("she asked".to_owned()),
        is_granted: Some(false),
        gets_messages: true,
        ..RoomAffiliation::new("nurse@capulet.example", "member")
    };
    let outcast = RoomAffiliation::new("tybalt@capulet.example", "outcast");
    rooms
        .set_affiliations(hall, &[member.clone(), outcast.clone()], &[])
        .await
        .unwrap();
    let all = rooms.affiliations(hall).await.unwrap();
    assert_eq!(all, [owner.clone(), member.clone(), outcast]);
    assert_eq!(rooms.affiliations(garden).await.unwrap(), std::slice::from_ref(&owner));

    let admin = RoomAffiliation {
        is_granted: Some(true),
        ..RoomAffiliation::new("nurse@capulet.example", "admin")
    };
    let gone = ["tybalt@capulet.example".to_owned(), "nobody@capulet.example".to_owned()];
    rooms
        .set_affiliations(hall, std::slice::from_ref(&admin), &gone)
        .await
        .unwrap();
    assert_eq!(rooms.affiliations(hall).await.unwrap(), [owner, admin]);
}

async fn rooms_count_for_their_creator_and_not_for_their_owner(g: Fixture) {
    let account = g.account("juliet").await;
    let rooms = g.storage.rooms();
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let (juliet, nurse) = ("juliet@capulet.example", "nurse@capulet.example");
    let owner = RoomAffiliation::new(nurse, "owner");
    rooms
        .set_affiliations(hall, &[owner], &[juliet.to_owned()])
        .await
        .unwrap();
    assert_eq!(rooms.count_created(juliet).await.unwrap(), 2);
    assert_eq!(rooms.count_created(nurse).await.unwrap(), 0);
    for (domain, expected) in [("capulet.example", 2), ("example", 2), ("let.example", 0)] {
        assert_eq!(rooms.count_created_at(domain).await.unwrap(), expected, "{domain}");
    }
    rooms.destroy(garden, true, None).await.unwrap();
    assert_eq!(rooms.count_created(juliet).await.unwrap(), 1);
    assert!(g.storage.accounts().delete(account).await.unwrap());
    assert_eq!(rooms.count_created(juliet).await.unwrap(), 0, "a recreated account should start at zero");
}

async fn lists_count_for_the_creator_of_their_rooms(g: Fixture) {
    let account = g.account("juliet").await;
    let rooms = g.storage.rooms();
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let (juliet, nurse) = ("juliet@capulet.example", "nurse@capulet.example");
    let member = RoomAffiliation {
        nick: Some("Amme".to_owned()),
        reason: Some("für immer".to_owned()),
        ..RoomAffiliation::new(nurse, "member")
    };
    rooms.set_affiliations(hall, &[member], &[]).await.unwrap();
    let hats = [hat(nurse, "urn:1")];
    rooms.set_hats(hall, &[nurse.to_owned()], &hats).await.unwrap();
    let usage = async |creator, except| {
        let usage = rooms.list_usage(creator, except).await.unwrap();
        (usage.entries, usize::try_from(usage.bytes).unwrap())
    };
    let texts = [juliet, nurse, "Amme", "für immer", nurse, "urn:1", &hats[0].title];
    assert_eq!(usage(juliet, garden).await, (3, texts.concat().len()));
    assert_eq!(usage(juliet, hall).await, (1, juliet.len()), "only the garden's owner entry should count");
    assert_eq!(usage(nurse, garden).await, (0, 0));
    rooms.destroy(hall, true, None).await.unwrap();
    assert_eq!(usage(juliet, garden).await, (0, 0));

    assert_eq!(rooms.creator(garden).await.unwrap().as_deref(), Some(juliet));
    assert!(g.storage.accounts().delete(account).await.unwrap());
    assert_eq!(rooms.creator(garden).await.unwrap().as_deref(), Some(""));
}

async fn rooms_are_listed_by_name(g: Fixture) {
    let rooms = g.storage.rooms();
    for name in ["a", "b", "c", "d", "e", "f"] {
        room(&g, name).await;
    }
    let hidden = RoomConfig {
        is_public: false,
        ..config("b")
    };
    rooms.configure(number(&g, "b").await, &hidden).await.unwrap();
    let temporary = RoomConfig {
        is_persistent: false,
        is_locked: true,
        ..config("c")
    };
    rooms.configure(number(&g, "c").await, &temporary).await.unwrap();
    let locked = RoomConfig {
        is_locked: true,
        ..config("f")
    };
    rooms.configure(number(&g, "f").await, &locked).await.unwrap();
    rooms.destroy(number(&g, "d").await, true, None).await.unwrap();
    let owner = ["juliet@capulet.example".to_owned()];
    rooms
        .set_affiliations(number(&g, "e").await, &[], &owner)
        .await
        .unwrap();
    for (list, after, limit, expected) in [
        (RoomList::All, "", 9, "a b c e f"),
        (RoomList::All, "a", 2, "b c"),
        (RoomList::Public, "", 9, "a e"),
        (RoomList::Temporary, "", 9, "c f"),
        (RoomList::WithoutOwner, "", 9, "e"),
    ] {
        let listed = rooms.list(g.host, list, after, limit).await.unwrap();
        let names: Vec<_> = listed.iter().map(|room| room.name.as_str()).collect();
        assert_eq!(names.join(" "), expected, "{list:?} after {after:?}");
    }
    for (after, limit, expected) in [("", 9, &["a", "e"][..]), ("", 1, &["a"][..]), ("a", 9, &["e"][..])] {
        let public = rooms.public_settings(g.host, after, limit).await.unwrap();
        let expected = expected.iter().map(|name| ((*name).to_owned(), config(name).settings));
        assert_eq!(public, expected.collect::<Vec<_>>(), "after {after:?}");
    }
}

async fn rooms_are_found_by_name_and_title(g: Fixture) {
    let rooms = g.storage.rooms();
    let other = g.storage.hosts().add("montague.example").await.unwrap();
    let owner = "juliet@capulet.example";
    for (host, name, title) in [
        (g.host, "garden", "The Garden of Capulet"),
        (g.host, "hall", "100% FÊTE"),
        (other, "garden", "Elsewhere"),
        (other, "gone", "The Garden"),
    ] {
        rooms.create(host, name, owner, &config(title)).await.unwrap().unwrap();
    }
    let gone = rooms.find(other, "gone").await.unwrap().unwrap().number;
    rooms.destroy(gone, true, None).await.unwrap();
    for (host, text, skip, limit, expected) in [
        (None, "arde", 0, 9, "garden garden"),
        (None, "arde", 1, 9, "garden"),
        (None, "", 0, 1, "garden"),
        (Some(g.host), "capulet", 0, 9, "garden"),
        (Some(other), "hall", 0, 9, ""),
        (None, "0% fêt", 0, 9, "hall"),
        (None, "h%l", 0, 9, ""),
    ] {
        let filter = RoomFilter {
            host,
            text: text.to_owned(),
            ..RoomFilter::default()
        };
        let found = rooms.search(&filter, skip, limit).await.unwrap();
        assert_eq!(names(&found), expected, "{text:?}");
        assert!(found.iter().all(|found| host.is_none_or(|host| host == found.host)));
    }
    rooms
        .configure(number(&g, "hall").await, &config("Chapel"))
        .await
        .unwrap();
    let renamed = RoomFilter {
        text: "chapel".to_owned(),
        ..RoomFilter::default()
    };
    assert_eq!(names(&rooms.search(&renamed, 0, 9).await.unwrap()), "hall");
}

fn names(found: &[FoundRoom]) -> String {
    let names: Vec<_> = found.iter().map(|found| found.room.name.as_str()).collect();
    names.join(" ")
}

async fn rooms_are_sorted_and_those_without_an_owner_are_found(g: Fixture) {
    let rooms = g.storage.rooms();
    for name in ["b", "c", "a"] {
        room(&g, name).await;
        g.time.advance(SECOND);
    }
    let (a, b) = (number(&g, "a").await, number(&g, "b").await);
    let mut last = None;
    for room in [a, b, b] {
        let row = message(&g, room, "x");
        last = Some(row.id);
        g.storage.log().append(row).unwrap().await.unwrap();
    }
    let owner = ["juliet@capulet.example".to_owned()];
    rooms.set_affiliations(b, &[], &owner).await.unwrap();
    for (order, up, down) in [
        (RoomOrder::Name, "a b c", "c b a"),
        (RoomOrder::Created, "b c a", "a c b"),
        (RoomOrder::LastMessage, "c a b", "b a c"),
    ] {
        for (is_descending, expected) in [(false, up), (true, down)] {
            let filter = RoomFilter {
                order,
                is_descending,
                ..RoomFilter::default()
            };
            let found = rooms.search(&filter, 0, 9).await.unwrap();
            assert_eq!(names(&found), expected, "{order:?}");
        }
    }
    let without_owner = RoomFilter {
        is_without_owner: true,
        ..RoomFilter::default()
    };
    let found = rooms.search(&without_owner, 0, 9).await.unwrap();
    assert_eq!(names(&found), "b");
    assert_eq!((found[0].owners, found[0].last_message), (0, last));
    let c = rooms.get(g.host, "c").await.unwrap().unwrap();
    assert_eq!((c.owners, c.last_message), (1, None));
    rooms.destroy(c.room.number, true, None).await.unwrap();
    assert_eq!(rooms.get(g.host, "c").await.unwrap(), None);
}

async fn the_last_messages_of_a_room_are_read_in_order(g: Fixture) {
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    for text in ["1", "2", "3"] {
        for room in [hall, garden] {
            g.storage.log().append(message(&g, room, text)).unwrap().await.unwrap();
        }
    }
    let short_lived = StoredMessage {
        expires_at: Some(storage::time(START + SECOND)),
        ..message(&g, hall, "4")
    };
    g.storage.log().append(short_lived).unwrap().await.unwrap();
    assert_eq!(
        texts(&g, hall, 2).await,
        ["<message>3</message>", "<message>4</message>"]
    );
    g.time.advance(2 * SECOND);
    assert_eq!(
        texts(&g, hall, 2).await,
        ["<message>2</message>", "<message>3</message>"]
    );
    assert_eq!(texts(&g, garden, 9).await.len(), 3);
}

async fn a_retracted_message_is_replaced(g: Fixture) {
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let row = message(&g, hall, "oops");
    g.storage.log().append(row.clone()).unwrap().await.unwrap();
    let log = g.storage.log();
    assert!(
        !log.replace_archived(garden.into(), row.id, b"<x/>").await.unwrap(),
        "the message belongs to another room"
    );
    assert_eq!(texts(&g, hall, 9).await, ["<message>oops</message>"]);
    assert!(log.replace_archived(hall.into(), row.id, b"<x/>").await.unwrap());
    assert_eq!(texts(&g, hall, 9).await, ["<x/>"]);
}

async fn the_address_of_a_destroyed_room_is_released(g: Fixture) {
    let rooms = g.storage.rooms();
    for name in ["hall", "garden", "park"] {
        let number = room(&g, name).await;
        rooms.destroy(number, name != "park", None).await.unwrap();
    }
    let reserved = async |after: &str| {
        let found = rooms.destroyed(g.host, after, 1).await.unwrap();
        found.into_iter().map(|(name, _)| name).collect::<String>()
    };
    assert_eq!(
        (reserved("").await, reserved("garden").await),
        ("garden".into(), "hall".into())
    );
    assert!(rooms.release(g.host, "garden").await.unwrap());
    assert!(!rooms.release(g.host, "garden").await.unwrap());
    assert!(!rooms.release(g.host, "park").await.unwrap(), "the name was never reserved");
    assert_eq!(rooms.find(g.host, "garden").await.unwrap(), None);
    assert_eq!(reserved("").await, "hall");
    room(&g, "garden").await;
    assert!(!rooms.release(g.host, "garden").await.unwrap(), "the name is in use again");
}

async fn members_of_a_group_have_its_affiliation(g: Fixture) {
    let (rooms, groups) = (g.storage.rooms(), g.storage.groups());
    let hall = room(&g, "hall").await;
    room(&g, "garden").await;
    let nurse = g.account("nurse").await;
    let mut numbers = Vec::new();
    for name in ["staff", "family"] {
        assert!(groups.create(g.host, name, &GroupConfig::default()).await.unwrap());
        numbers.push(groups.get(g.host, name).await.unwrap().unwrap().number);
    }
    let [staff, family] = numbers[..] else { unreachable!() };
    groups.add_members(staff, &[nurse]).await.unwrap();
    let version = groups.version().await.unwrap();
    rooms.set_group(hall, staff, Some("member")).await.unwrap();
    rooms.set_group(hall, staff, Some("admin")).await.unwrap();
    rooms.set_group(hall, family, Some("owner")).await.unwrap();
    assert!(groups.version().await.unwrap() > version, "the version should increase so that nodes see the change");
    let listed = rooms.groups(hall).await.unwrap().into_iter();
    let listed: Vec<_> = listed.map(|group| (group.name, group.affiliation)).collect();
    let expected = [("family", "owner"), ("staff", "admin")].map(|(name, word)| (name.to_owned(), word.to_owned()));
    assert_eq!(listed, expected);
    let member = RoomAffiliation::new("nurse@capulet.example", "admin");
    assert_eq!(rooms.group_members(hall).await.unwrap(), [member]);
    let with_groups = async || rooms.group_affiliations().await.unwrap().rooms;
    assert_eq!(with_groups().await, BTreeSet::from([hall]));
    rooms.set_group(hall, family, None).await.unwrap();
    assert!(groups.delete(g.host, "staff").await.unwrap());
    assert!(rooms.groups(hall).await.unwrap().is_empty());
    assert_eq!(with_groups().await, BTreeSet::new());
}

async fn a_group_administers_all_rooms_of_its_host(g: Fixture) {
    let (rooms, groups) = (g.storage.rooms(), g.storage.groups());
    let other = g.storage.hosts().add("montague.example").await.unwrap();
    let hall = room(&g, "hall").await;
    let elsewhere = rooms
        .create(other, "hall", "romeo@montague.example", &config("x"))
        .await;
    let elsewhere = elsewhere.unwrap().unwrap();
    let nurse = g.account("nurse").await;
    assert!(groups.create(g.host, "staff", &GroupConfig::default()).await.unwrap());
    let staff = groups.get(g.host, "staff").await.unwrap().unwrap().number;
    groups.add_members(staff, &[nurse]).await.unwrap();
    for _ in 0..2 {
        rooms.set_administrators(staff, true).await.unwrap();
    }
    let owner = RoomAffiliation::new("nurse@capulet.example", "owner");
    assert_eq!(rooms.group_members(hall).await.unwrap(), std::slice::from_ref(&owner));
    let all_rooms = rooms.group_affiliations().await.unwrap().administrators;
    assert_eq!(all_rooms, BTreeMap::from([(g.host, vec![owner])]));
    assert!(rooms.group_members(elsewhere).await.unwrap().is_empty());
    assert_eq!(rooms.administrators(g.host).await.unwrap(), ["staff"]);
    rooms.set_administrators(staff, false).await.unwrap();
    assert!(rooms.group_members(hall).await.unwrap().is_empty());
    assert!(rooms.administrators(g.host).await.unwrap().is_empty());
    assert_eq!(rooms.group_affiliations().await.unwrap(), GroupAffiliations::default());
}

async fn a_destroyed_room_keeps_its_address_for_a_while(g: Fixture) {
    let rooms = g.storage.rooms();
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let member = RoomAffiliation::new("nurse@capulet.example", "member");
    rooms.set_affiliations(hall, &[member], &[]).await.unwrap();
    for room in [hall, garden] {
        g.storage.log().append(message(&g, room, "x")).unwrap().await.unwrap();
    }
    g.time.advance(SECOND);
    rooms.destroy(hall, true, Some("garden@rooms.example")).await.unwrap();
    let remains = rooms.find(g.host, "hall").await.unwrap().unwrap().destroyed.unwrap();
    assert_eq!(
        (remains.at, remains.alternate.as_deref()),
        (storage::time(START + SECOND), Some("garden@rooms.example"))
    );
    let owner = RoomAffiliation::new("juliet@capulet.example", "owner");
    assert_eq!(rooms.affiliations(hall).await.unwrap(), [owner]);
    rooms.clear(hall).await.unwrap();
    assert!(rooms.find(g.host, "hall").await.unwrap().is_some());
    assert!(texts(&g, hall, 9).await.is_empty());
    assert_eq!(texts(&g, garden, 9).await.len(), 1);

    let reserved = rooms.destroyed(g.host, "", 9).await.unwrap();
    assert_eq!(reserved, [("hall".to_owned(), remains)]);
    assert_eq!(
        rooms
            .delete_remains(Cutoff::for_test(storage::time(START + SECOND)))
            .await
            .unwrap(),
        0
    );
    assert_eq!(
        rooms
            .delete_remains(Cutoff::for_test(storage::time(START + 2 * SECOND)))
            .await
            .unwrap(),
        1
    );
    assert_eq!(rooms.find(g.host, "hall").await.unwrap(), None);

    let many = (0..250).map(|number| RoomAffiliation::new(&format!("user{number}@capulet.example"), "member"));
    let many: Vec<_> = many.collect();
    rooms.set_affiliations(garden, &many, &[]).await.unwrap();
    rooms.destroy(garden, false, None).await.unwrap();
    assert_eq!(rooms.find(g.host, "garden").await.unwrap(), None);
    assert_eq!(texts(&g, garden, 9).await.len(), 1);
    // A new room with the same name inherits nothing, and creating it purges the old room's data.
    let next = room(&g, "garden").await;
    assert!(texts(&g, garden, 9).await.is_empty());
    assert_eq!(rooms.affiliations(garden).await.unwrap(), []);
    rooms.destroy(next, false, None).await.unwrap();
    assert_eq!(
        rooms
            .delete_remains(Cutoff::for_test(storage::time(START)))
            .await
            .unwrap(),
        1
    );
}

fn hat(jid: &str, uri: &str) -> RoomHat {
    RoomHat {
        jid: jid.to_owned(),
        uri: uri.to_owned(),
        title: "Teacher’s  Assistant 🎩".to_owned(),
    }
}

async fn hats_of_users_are_replaced(g: Fixture) {
    let rooms = g.storage.rooms();
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let (juliet, nurse) = ("juliet@capulet.example", "nurse@capulet.example");
    let first = [hat(juliet, "urn:2"), hat(juliet, "urn:1"), hat(nurse, "urn:1")];
    let users = [juliet.to_owned(), nurse.to_owned()];
    rooms.set_hats(hall, &users, &first).await.unwrap();
    assert_eq!(rooms.hats(hall).await.unwrap(), first);
    assert_eq!(rooms.hats(garden).await.unwrap(), []);
    rooms
        .set_hats(hall, &users[..1], &[hat(juliet, "urn:3")])
        .await
        .unwrap();
    assert_eq!(
        rooms.hats(hall).await.unwrap(),
        [hat(juliet, "urn:3"), hat(nurse, "urn:1")]
    );
    rooms.set_hats(hall, &users[1..], &[]).await.unwrap();
    assert_eq!(rooms.hats(hall).await.unwrap(), [hat(juliet, "urn:3")]);
}

async fn a_deleted_account_has_no_affiliations_and_no_hats(g: Fixture) {
    let juliet = g.account("juliet").await;
    let rooms = g.storage.rooms();
    let (hall, garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let ban = RoomAffiliation::new("juliet@capulet.example", "outcast");
    let nurse = RoomAffiliation::new("nurse@capulet.example", "owner");
    rooms
        .set_affiliations(garden, &[ban, nurse.clone()], &[])
        .await
        .unwrap();
    let hats = [
        hat("juliet@capulet.example", "urn:1"),
        hat("nurse@capulet.example", "urn:1"),
    ];
    let users = hats.clone().map(|hat| hat.jid);
    rooms.set_hats(hall, &users, &hats).await.unwrap();
    assert!(g.storage.accounts().delete(juliet).await.unwrap());
    assert_eq!(rooms.hats(hall).await.unwrap(), hats[1..]);
    assert_eq!(rooms.affiliations(hall).await.unwrap(), []);
    assert_eq!(rooms.affiliations(garden).await.unwrap(), [nurse]);
    let left = rooms.list(g.host, RoomList::WithoutOwner, "", 9).await.unwrap();
    assert_eq!(left.iter().map(|room| room.number).collect::<Vec<_>>(), [hall]);
}

async fn a_deleted_host_has_no_rooms_and_no_affiliations_elsewhere(g: Fixture) {
    let rooms = g.storage.rooms();
    let montague = g.storage.hosts().add("montague.example").await.unwrap();
    romeo(&g, montague).await;
    let theirs = rooms
        .create(montague, "orchard", "romeo@montague.example", &config("x"))
        .await;
    let theirs = theirs.unwrap().unwrap();
    g.storage.log().append(message(&g, theirs, "x")).unwrap().await.unwrap();
    let hall = room(&g, "hall").await;
    let others = [
        "romeo@montague.example",
        "montague.example",
        "paris@not-montague.example",
        "paris@montague.example.org",
    ];
    let others = others.map(|jid| RoomAffiliation::new(jid, "outcast"));
    rooms.set_affiliations(hall, &others, &[]).await.unwrap();
    let hats = [
        hat("romeo@montague.example", "urn:1"),
        hat("paris@montague.example.org", "urn:1"),
    ];
    let users = hats.clone().map(|hat| hat.jid);
    rooms.set_hats(hall, &users, &hats).await.unwrap();

    g.storage.hosts().delete("montague.example").await.unwrap();
    assert_eq!(rooms.hats(hall).await.unwrap(), hats[1..]);
    let left = rooms.affiliations(hall).await.unwrap();
    let left: Vec<_> = left.iter().map(|affiliation| affiliation.jid.as_str()).collect();
    let expected = [
        "juliet@capulet.example",
        "paris@montague.example.org",
        "paris@not-montague.example",
    ];
    assert_eq!(left, expected);
    assert!(texts(&g, theirs, 9).await.is_empty());
    assert!(rooms.find(montague, "orchard").await.unwrap().is_none());
}

async fn romeo(g: &Fixture, host: HostId) -> AccountId {
    let created = g
        .storage
        .accounts()
        .create(host, "romeo", &Credentials::default())
        .await;
    created.unwrap().unwrap()
}

async fn visits_begin_and_end_with_the_people_in_a_room(g: Fixture) {
    let (rooms, hall) = (g.storage.rooms(), room(&g, "hall").await);
    let person = |name: &str| RoomVisitor {
        jid: format!("{name}@capulet.example"),
        nick: name.to_owned(),
    };
    let record = async |second: i64, users| {
        let change = VisitorsChange {
            room: hall,
            at: storage::time(START + second * SECOND),
            users,
        };
        rooms.record_visits(&[change]).await.unwrap();
    };
    // Returns each visit's nickname, join time and leave time, in seconds since `START`.
    let visits = async |filter: VisitFilter| {
        let found = rooms.visits(g.host, "hall", &filter, 10).await.unwrap();
        let second = |at: jiff::Timestamp| (at.as_microsecond() - START) / SECOND;
        let visits = found
            .into_iter()
            .map(|visit| (visit.visitor.nick, second(visit.entered_at), visit.left_at.map(second)));
        visits.collect::<Vec<_>>()
    };

    record(1, RoomVisitors::Entered(person("juliet"))).await;
    record(2, RoomVisitors::Entered(person("nurse"))).await;
    record(3, RoomVisitors::Left(person("juliet"))).await;
    // The room has moved to another node. In the meantime, the nurse has left and Juliet has rejoined.
    record(4, RoomVisitors::Present(vec![person("juliet")])).await;
    record(5, RoomVisitors::Present(vec![person("juliet")])).await;
    let first = ("juliet".to_owned(), 1, Some(3));
    let nurse = ("nurse".to_owned(), 2, Some(2));
    let second = ("juliet".to_owned(), 4, None);
    assert_eq!(
        visits(VisitFilter::default()).await,
        [second.clone(), nurse, first.clone()]
    );

    let of_juliet = VisitFilter {
        jid: "juliet@capulet.example".to_owned(),
        ..VisitFilter::default()
    };
    assert_eq!(visits(of_juliet).await, [second.clone(), first.clone()]);
    let later = VisitFilter {
        since: Some(storage::time(START + 3 * SECOND)),
        ..VisitFilter::default()
    };
    assert_eq!(visits(later).await, [second, first.clone()]);
    let earlier = VisitFilter {
        until: Some(storage::time(START + 2 * SECOND)),
        ..VisitFilter::default()
    };
    assert_eq!(visits(earlier).await, [first]);

    assert_eq!(
        rooms
            .delete_visits(Cutoff::for_test(storage::time(START + 3 * SECOND)))
            .await
            .unwrap(),
        1
    );
    rooms.destroy(hall, false, None).await.unwrap();
    record(6, RoomVisitors::Left(person("juliet"))).await;
    rooms.clear(hall).await.unwrap();
    record(7, RoomVisitors::Entered(person("nurse"))).await;
    let kept = [("juliet".to_owned(), 4, Some(6)), ("juliet".to_owned(), 1, Some(3))];
    assert_eq!(visits(VisitFilter::default()).await, kept);
    let past = rooms.past_rooms(g.host, "al", 9).await.unwrap();
    assert_eq!(
        (&*past[0].key, past[0].left_at, past.len()),
        ("hall", storage::time(START + 6 * SECOND), 1)
    );
    assert!(rooms.past_rooms(g.host, "%", 9).await.unwrap().is_empty());

    // Pagination continues from the recreated room into its predecessor's visits.
    let (room, at, users) = (
        room(&g, "hall").await,
        storage::time(START + 8 * SECOND),
        RoomVisitors::Entered(person("romeo")),
    );
    rooms
        .record_visits(&[VisitorsChange { room, at, users }])
        .await
        .unwrap();
    let (mut filter, mut ended) = (VisitFilter::default(), Vec::new());
    while let Some(visit) = rooms.visits(g.host, "hall", &filter, 1).await.unwrap().pop() {
        filter.before = Some(visit.id);
        ended.push(visit.has_room_ended);
    }
    assert_eq!(ended, [false, true, true]);
    assert_eq!(rooms.delete_visits(Cutoff::for_test(at)).await.unwrap(), 2);
}

async fn a_visit_whose_end_was_not_stored_ends_before_the_next(g: Fixture) {
    let (rooms, hall) = (g.storage.rooms(), room(&g, "hall").await);
    let juliet = RoomVisitor {
        jid: "juliet@capulet.example".to_owned(),
        nick: "juliet".to_owned(),
    };
    let at = |second: i64| START + second * SECOND;
    let changes = [
        (1, RoomVisitors::Entered(juliet.clone())),
        (3, RoomVisitors::Entered(juliet.clone())),
        (4, RoomVisitors::Left(juliet)),
    ];
    let changes = changes.map(|(second, users)| VisitorsChange {
        room: hall,
        at: storage::time(at(second)),
        users,
    });
    rooms.record_visits(&changes).await.unwrap();
    let visits = rooms.visits(g.host, "hall", &VisitFilter::default(), 10).await.unwrap();
    let times: Vec<_> = visits.iter().map(|visit| (visit.entered_at, visit.left_at)).collect();
    let at = |n| storage::time(at(n));
    assert_eq!(times, [(at(3), Some(at(4))), (at(1), Some(at(1)))]);
}

/// Both operations update the same users' visits, and must not deadlock.
async fn a_room_is_deleted_while_its_visits_are_recorded(g: Fixture) {
    let rooms = g.storage.rooms();
    let users = (0..100).map(|number| RoomVisitor {
        jid: format!("{number}@capulet.example"),
        nick: number.to_string(),
    });
    let users: Vec<RoomVisitor> = users.collect();
    for round in 1..=3 {
        let hall = room(&g, "hall").await;
        let change = |users| VisitorsChange {
            room: hall,
            at: storage::time(START),
            users,
        };
        let present = change(RoomVisitors::Present(users.clone()));
        rooms.record_visits(&[present]).await.unwrap();
        // Deletion starts with the earliest visit, so record the departures in the opposite order.
        let left = users.iter().rev().cloned().map(RoomVisitors::Left);
        let left: Vec<VisitorsChange> = left.map(change).collect();
        let (recorded, deleted) = tokio::join!(rooms.record_visits(&left), async {
            rooms.destroy(hall, false, None).await?;
            rooms.clear(hall).await
        });
        recorded.unwrap();
        deleted.unwrap();
        let visits = rooms
            .visits(g.host, "hall", &VisitFilter::default(), 400)
            .await
            .unwrap();
        assert_eq!(visits.len(), round * users.len(), "each visit should be stored exactly once");
    }
}

async fn occupants_are_stored_until_they_or_their_room_are_gone(g: Fixture) {
    let juliet = g.account("juliet").await;
    g.storage.hosts().add("montague.example").await.unwrap();
    let rooms = g.storage.rooms();
    let (hall, _garden) = (room(&g, "hall").await, room(&g, "garden").await);
    let occupant = |jid: &str, nick: &str| RoomOccupant {
        jid: jid.to_owned(),
        nick: nick.to_owned(),
        role: "participant".to_owned(),
        affiliation: "none".to_owned(),
        version: i64::MAX,
        presence: b"<presence/>".to_vec(),
    };
    let change = async |put: &[RoomOccupant], removed: &[&str]| {
        let (put, removed) = (put.to_vec(), removed.iter().map(ToString::to_string).collect());
        let changes = [OccupantsChange {
            room: hall,
            put,
            removed,
        }];
        rooms.change_occupants(&changes).await.unwrap();
    };
    let all = [
        occupant("juliet@capulet.example/a/b", "Jülia"),
        occupant("remy@far.example/A", "remy"),
        occupant("remy@far.example/a", "remy"),
        occupant("romeo@montague.example/a", "romeo"),
    ];
    change(&all, &[]).await;
    change(&[occupant(&"x".repeat(3_000), "long")], &[]).await;
    assert_eq!(rooms.occupants(hall).await.unwrap(), all);
    assert!(rooms.has_occupants(g.host, "hall").await.unwrap());
    assert!(!rooms.has_occupants(g.host, "garden").await.unwrap());
    let occupied = rooms.list(g.host, RoomList::Occupied, "", 9).await.unwrap();
    assert_eq!(occupied.iter().map(|room| room.number).collect::<Vec<_>>(), [hall]);

    let renamed = [occupant("remy@far.example/a", "rémy")];
    change(&renamed, &["remy@far.example/A"]).await;
    assert!(g.storage.accounts().delete(juliet).await.unwrap());
    g.storage.hosts().delete("montague.example").await.unwrap();
    assert_eq!(rooms.occupants(hall).await.unwrap(), renamed);

    rooms.destroy(hall, true, None).await.unwrap();
    change(&all, &[]).await;
    assert_eq!(rooms.occupants(hall).await.unwrap(), []);
}
