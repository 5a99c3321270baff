//! Rooms (MUC): configuration, affiliations, history and visits, and their cleanup when a room, account or host is
//! deleted.

use std::collections::{BTreeMap, BTreeSet};

use storage::{
    AccountId, ArchiveFilter, Credentials, Cutoff, GroupAffiliations, GroupConfig, HostId, LogDirection, LogOwner,
    OccupancyChange, OccupancyEvent, OccupantsChange, PageEnd, RoomAffiliation, RoomConfig, RoomFilter, RoomHat,
    RoomId, RoomList, RoomOccupant, RoomOrder, RoomSearchResult, RoomVisitor, StoredMessage, VisitFilter,
};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    room_round_trips,
    room_name_is_unique_until_destroyed,
    affiliations_are_updated_in_batches,
    rooms_count_against_creator_not_owner,
    affiliations_and_hats_count_against_room_creator,
    rooms_are_listed_by_name,
    rooms_are_found_by_name_and_title,
    search_sorts_rooms_and_filters_ownerless,
    recent_room_messages_are_read_in_order,
    retracted_message_is_replaced,
    destroyed_room_leaves_temporary_tombstone,
    group_members_inherit_affiliation,
    admin_group_owns_all_rooms_on_its_host,
    destroyed_room_name_can_be_released,
    hats_are_replaced_per_user,
    occupants_are_removed_with_account_host_or_room,
    visits_track_joins_and_leaves,
    rejoin_closes_unterminated_visit,
    batched_visits_equal_individual_ones,
    concurrent_room_deletion_and_visit_recording_do_not_deadlock,
    deleting_account_removes_affiliations_and_hats,
    deleting_host_removes_its_rooms_and_affiliations_elsewhere,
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

async fn create_room(fx: &Fixture, name: &str) -> RoomId {
    let rooms = fx.storage.rooms();
    let created = rooms
        .create(fx.host, name, "juliet@capulet.example", &config(name))
        .await;
    created.unwrap().unwrap()
}

async fn room_number(fx: &Fixture, name: &str) -> RoomId {
    fx.storage.rooms().find(fx.host, name).await.unwrap().unwrap().id
}

fn message(fx: &Fixture, room: RoomId, text: &str) -> StoredMessage {
    StoredMessage {
        owner: LogOwner::Room(room.get()),
        id: fx.storage.log().next_id(),
        peer: "romeo@montague.example".to_owned(),
        peer_resource: "orchard".to_owned(),
        direction: LogDirection::Received,
        stanza: format!("<message>{text}</message>").into(),
        is_archived: true,
        is_delivered: true,
        expires_at: None,
        stranger_origin: None,
    }
}

async fn recent_stanzas(fx: &Fixture, room: RoomId, limit: u32) -> Vec<String> {
    let log = fx.storage.log();
    let all = ArchiveFilter::default();
    let rows = log
        .archived_messages(room.into(), &all, PageEnd::Newest, limit)
        .await
        .unwrap();
    let text = |row: &StoredMessage| String::from_utf8(row.stanza.to_vec()).unwrap();
    rows.iter().map(text).collect()
}

async fn room_round_trips(fx: Fixture) {
    let rooms = fx.storage.rooms();
    assert_eq!(rooms.find(fx.host, "hall").await.unwrap(), None);
    let number = create_room(&fx, "hall").await;
    let stored = rooms.find(fx.host, "hall").await.unwrap().unwrap();
    assert_eq!(
        (stored.id, stored.config, stored.created_at),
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
    let stored = rooms.find(fx.host, "hall").await.unwrap().unwrap();
    assert_eq!(stored.config, changed);
    assert_eq!(stored.subject.as_deref(), Some(&b"<subject/>"[..]));
    assert_eq!(stored.avatar.as_deref(), Some(&b"<vCard/>"[..]));
    assert_eq!(rooms.avatar(number).await.unwrap(), stored.avatar);
    rooms.set_avatar(number, None).await.unwrap();
    assert_eq!(rooms.find(fx.host, "hall").await.unwrap().unwrap().avatar, None);
    assert_eq!(rooms.avatar(number).await.unwrap(), None);
}

async fn room_name_is_unique_until_destroyed(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let first = create_room(&fx, "hall").await;
    let again = rooms
        .create(fx.host, "hall", "tybalt@capulet.example", &config("x"))
        .await;
    assert_eq!(again.unwrap(), None);
    assert_ne!(create_room(&fx, "Hall").await, first, "names should be case-sensitive");
    rooms.destroy(first, true, None).await.unwrap();
    assert!(
        create_room(&fx, "hall").await > first,
        "room numbers should never be reused"
    );
    assert_eq!(rooms.find(fx.host, "hall").await.unwrap().unwrap().destroyed, None);
}

async fn affiliations_are_updated_in_batches(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
    let owner = RoomAffiliation::new("juliet@capulet.example", "owner");
    let member = RoomAffiliation {
        nick: Some("Nurse 🕯".to_owned()),
        reason: Some("she asked".to_owned()),
        is_granted: Some(false),
        wants_offline_delivery: true,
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
    let removed = ["tybalt@capulet.example".to_owned(), "nobody@capulet.example".to_owned()];
    rooms
        .set_affiliations(hall, std::slice::from_ref(&admin), &removed)
        .await
        .unwrap();
    assert_eq!(rooms.affiliations(hall).await.unwrap(), [owner, admin]);
}

async fn rooms_count_against_creator_not_owner(fx: Fixture) {
    let account = fx.account("juliet").await;
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
    let juliet = "juliet@capulet.example";
    let nurse = "nurse@capulet.example";
    let owner = RoomAffiliation::new(nurse, "owner");
    rooms
        .set_affiliations(hall, &[owner], &[juliet.to_owned()])
        .await
        .unwrap();
    assert_eq!(rooms.count_created(juliet).await.unwrap(), 2);
    assert_eq!(rooms.count_created(nurse).await.unwrap(), 0);
    for (domain, expected) in [("capulet.example", 2), ("example", 2), ("let.example", 0)] {
        assert_eq!(
            rooms.count_created_by_domain(domain).await.unwrap(),
            expected,
            "{domain}"
        );
    }
    rooms.destroy(garden, true, None).await.unwrap();
    assert_eq!(rooms.count_created(juliet).await.unwrap(), 1);
    assert!(fx.storage.accounts().delete(account).await.unwrap());
    assert_eq!(
        rooms.count_created(juliet).await.unwrap(),
        0,
        "a recreated account should start at zero"
    );
}

async fn affiliations_and_hats_count_against_room_creator(fx: Fixture) {
    let account = fx.account("juliet").await;
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
    let juliet = "juliet@capulet.example";
    let nurse = "nurse@capulet.example";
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
    assert_eq!(
        usage(juliet, hall).await,
        (1, juliet.len()),
        "only the garden's owner entry should count"
    );
    assert_eq!(usage(nurse, garden).await, (0, 0));
    rooms.destroy(hall, true, None).await.unwrap();
    assert_eq!(usage(juliet, garden).await, (0, 0));

    assert_eq!(rooms.creator(garden).await.unwrap().as_deref(), Some(juliet));
    assert!(fx.storage.accounts().delete(account).await.unwrap());
    assert_eq!(rooms.creator(garden).await.unwrap().as_deref(), Some(""));
}

async fn rooms_are_listed_by_name(fx: Fixture) {
    let rooms = fx.storage.rooms();
    for name in ["a", "b", "c", "d", "e", "f"] {
        create_room(&fx, name).await;
    }
    let hidden = RoomConfig {
        is_public: false,
        ..config("b")
    };
    rooms.configure(room_number(&fx, "b").await, &hidden).await.unwrap();
    let temporary = RoomConfig {
        is_persistent: false,
        is_locked: true,
        ..config("c")
    };
    rooms.configure(room_number(&fx, "c").await, &temporary).await.unwrap();
    let locked = RoomConfig {
        is_locked: true,
        ..config("f")
    };
    rooms.configure(room_number(&fx, "f").await, &locked).await.unwrap();
    rooms.destroy(room_number(&fx, "d").await, true, None).await.unwrap();
    let owner = ["juliet@capulet.example".to_owned()];
    rooms
        .set_affiliations(room_number(&fx, "e").await, &[], &owner)
        .await
        .unwrap();
    for (list, after, limit, expected) in [
        (RoomList::All, "", 9, "a b c e f"),
        (RoomList::All, "a", 2, "b c"),
        (RoomList::Public, "", 9, "a e"),
        (RoomList::Temporary, "", 9, "c f"),
        (RoomList::WithoutOwner, "", 9, "e"),
    ] {
        let listed = rooms.list(fx.host, list, after, limit).await.unwrap();
        let names: Vec<_> = listed.iter().map(|room| room.name.as_str()).collect();
        assert_eq!(names.join(" "), expected, "{list:?} after {after:?}");
    }
    for (after, limit, expected) in [("", 9, &["a", "e"][..]), ("", 1, &["a"][..]), ("a", 9, &["e"][..])] {
        let public = rooms.public_settings(fx.host, after, limit).await.unwrap();
        let expected = expected.iter().map(|name| ((*name).to_owned(), config(name).settings));
        assert_eq!(public, expected.collect::<Vec<_>>(), "after {after:?}");
    }
}

async fn rooms_are_found_by_name_and_title(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    let owner = "juliet@capulet.example";
    for (host, name, title) in [
        (fx.host, "garden", "The Garden of Capulet"),
        (fx.host, "hall", "100% FÊTE"),
        (other, "garden", "Elsewhere"),
        (other, "gone", "The Garden"),
    ] {
        rooms.create(host, name, owner, &config(title)).await.unwrap().unwrap();
    }
    let gone = rooms.find(other, "gone").await.unwrap().unwrap().id;
    rooms.destroy(gone, true, None).await.unwrap();
    for (host, text, skip, limit, expected) in [
        (None, "arde", 0, 9, "garden garden"),
        (None, "arde", 1, 9, "garden"),
        (None, "", 0, 1, "garden"),
        (Some(fx.host), "capulet", 0, 9, "garden"),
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
        .configure(room_number(&fx, "hall").await, &config("Chapel"))
        .await
        .unwrap();
    let renamed = RoomFilter {
        text: "chapel".to_owned(),
        ..RoomFilter::default()
    };
    assert_eq!(names(&rooms.search(&renamed, 0, 9).await.unwrap()), "hall");
}

fn names(found: &[RoomSearchResult]) -> String {
    let names: Vec<_> = found.iter().map(|found| found.room.name.as_str()).collect();
    names.join(" ")
}

async fn search_sorts_rooms_and_filters_ownerless(fx: Fixture) {
    let rooms = fx.storage.rooms();
    for name in ["b", "c", "a"] {
        create_room(&fx, name).await;
        fx.time.advance(SECOND);
    }
    let a = room_number(&fx, "a").await;
    let b = room_number(&fx, "b").await;
    let mut last = None;
    for room in [a, b, b] {
        let row = message(&fx, room, "x");
        last = Some(row.id);
        fx.storage.log().append(row).unwrap().await.unwrap();
    }
    let owner = ["juliet@capulet.example".to_owned()];
    rooms.set_affiliations(b, &[], &owner).await.unwrap();
    for (order, ascending, descending) in [
        (RoomOrder::Name, "a b c", "c b a"),
        (RoomOrder::Created, "b c a", "a c b"),
        (RoomOrder::LastMessage, "c a b", "b a c"),
    ] {
        for (is_descending, expected) in [(false, ascending), (true, descending)] {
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
    let c = rooms.get(fx.host, "c").await.unwrap().unwrap();
    assert_eq!((c.owners, c.last_message), (1, None));
    rooms.destroy(c.room.id, true, None).await.unwrap();
    assert_eq!(rooms.get(fx.host, "c").await.unwrap(), None);
}

async fn recent_room_messages_are_read_in_order(fx: Fixture) {
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
    for text in ["1", "2", "3"] {
        for room in [hall, garden] {
            fx.storage
                .log()
                .append(message(&fx, room, text))
                .unwrap()
                .await
                .unwrap();
        }
    }
    let short_lived = StoredMessage {
        expires_at: Some(storage::time(START + SECOND)),
        ..message(&fx, hall, "4")
    };
    fx.storage.log().append(short_lived).unwrap().await.unwrap();
    assert_eq!(
        recent_stanzas(&fx, hall, 2).await,
        ["<message>3</message>", "<message>4</message>"]
    );
    fx.time.advance(2 * SECOND);
    assert_eq!(
        recent_stanzas(&fx, hall, 2).await,
        ["<message>2</message>", "<message>3</message>"]
    );
    assert_eq!(recent_stanzas(&fx, garden, 9).await.len(), 3);
}

async fn retracted_message_is_replaced(fx: Fixture) {
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
    let row = message(&fx, hall, "oops");
    fx.storage.log().append(row.clone()).unwrap().await.unwrap();
    let log = fx.storage.log();
    assert!(
        !log.replace_archived(garden.into(), row.id, b"<x/>").await.unwrap(),
        "the message belongs to another room"
    );
    assert_eq!(recent_stanzas(&fx, hall, 9).await, ["<message>oops</message>"]);
    assert!(log.replace_archived(hall.into(), row.id, b"<x/>").await.unwrap());
    assert_eq!(recent_stanzas(&fx, hall, 9).await, ["<x/>"]);
}

async fn destroyed_room_name_can_be_released(fx: Fixture) {
    let rooms = fx.storage.rooms();
    for name in ["hall", "garden", "park"] {
        let number = create_room(&fx, name).await;
        rooms.destroy(number, name != "park", None).await.unwrap();
    }
    let reserved = async |after: &str| {
        let found = rooms.tombstones(fx.host, after, 1).await.unwrap();
        found.into_iter().map(|(name, _)| name).collect::<String>()
    };
    assert_eq!(
        (reserved("").await, reserved("garden").await),
        ("garden".into(), "hall".into())
    );
    assert!(rooms.release_jid(fx.host, "garden").await.unwrap());
    assert!(!rooms.release_jid(fx.host, "garden").await.unwrap());
    assert!(
        !rooms.release_jid(fx.host, "park").await.unwrap(),
        "the name was never reserved"
    );
    assert_eq!(rooms.find(fx.host, "garden").await.unwrap(), None);
    assert_eq!(reserved("").await, "hall");
    create_room(&fx, "garden").await;
    assert!(
        !rooms.release_jid(fx.host, "garden").await.unwrap(),
        "the name is in use again"
    );
}

async fn group_members_inherit_affiliation(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let groups = fx.storage.groups();
    let hall = create_room(&fx, "hall").await;
    create_room(&fx, "garden").await;
    let nurse = fx.account("nurse").await;
    let mut numbers = Vec::new();
    for name in ["staff", "family"] {
        assert!(groups.create(fx.host, name, &GroupConfig::default()).await.unwrap());
        numbers.push(groups.get(fx.host, name).await.unwrap().unwrap().id);
    }
    let [staff, family] = numbers[..] else { unreachable!() };
    groups.add_members(staff, &[nurse]).await.unwrap();
    let version = groups.version().await.unwrap();
    rooms.set_group(hall, staff, Some("member")).await.unwrap();
    rooms.set_group(hall, staff, Some("admin")).await.unwrap();
    rooms.set_group(hall, family, Some("owner")).await.unwrap();
    assert!(
        groups.version().await.unwrap() > version,
        "the version should increase so that nodes see the change"
    );
    let listed = rooms.groups(hall).await.unwrap().into_iter();
    let listed: Vec<_> = listed.map(|group| (group.name, group.affiliation)).collect();
    let expected = [("family", "owner"), ("staff", "admin")]
        .map(|(name, affiliation_name)| (name.to_owned(), affiliation_name.to_owned()));
    assert_eq!(listed, expected);
    let member = RoomAffiliation::new("nurse@capulet.example", "admin");
    assert_eq!(rooms.group_members(hall).await.unwrap(), [member]);
    let with_groups = async || rooms.group_affiliations().await.unwrap().rooms;
    assert_eq!(with_groups().await, BTreeSet::from([hall]));
    rooms.set_group(hall, family, None).await.unwrap();
    assert!(groups.delete(fx.host, "staff").await.unwrap());
    assert!(rooms.groups(hall).await.unwrap().is_empty());
    assert_eq!(with_groups().await, BTreeSet::new());
}

async fn admin_group_owns_all_rooms_on_its_host(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let groups = fx.storage.groups();
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    let hall = create_room(&fx, "hall").await;
    let elsewhere = rooms
        .create(other, "hall", "romeo@montague.example", &config("x"))
        .await;
    let elsewhere = elsewhere.unwrap().unwrap();
    let nurse = fx.account("nurse").await;
    assert!(groups.create(fx.host, "staff", &GroupConfig::default()).await.unwrap());
    let staff = groups.get(fx.host, "staff").await.unwrap().unwrap().id;
    groups.add_members(staff, &[nurse]).await.unwrap();
    for _ in 0..2 {
        rooms.set_administrator_group(staff, true).await.unwrap();
    }
    let owner = RoomAffiliation::new("nurse@capulet.example", "owner");
    assert_eq!(rooms.group_members(hall).await.unwrap(), std::slice::from_ref(&owner));
    let all_rooms = rooms.group_affiliations().await.unwrap().administrators;
    assert_eq!(all_rooms, BTreeMap::from([(fx.host, vec![owner])]));
    assert!(rooms.group_members(elsewhere).await.unwrap().is_empty());
    assert_eq!(rooms.administrator_groups(fx.host).await.unwrap(), ["staff"]);
    rooms.set_administrator_group(staff, false).await.unwrap();
    assert!(rooms.group_members(hall).await.unwrap().is_empty());
    assert!(rooms.administrator_groups(fx.host).await.unwrap().is_empty());
    assert_eq!(rooms.group_affiliations().await.unwrap(), GroupAffiliations::default());
}

async fn destroyed_room_leaves_temporary_tombstone(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
    let member = RoomAffiliation::new("nurse@capulet.example", "member");
    rooms.set_affiliations(hall, &[member], &[]).await.unwrap();
    for room in [hall, garden] {
        fx.storage.log().append(message(&fx, room, "x")).unwrap().await.unwrap();
    }
    fx.time.advance(SECOND);
    rooms.destroy(hall, true, Some("garden@rooms.example")).await.unwrap();
    let tombstone = rooms.find(fx.host, "hall").await.unwrap().unwrap().destroyed.unwrap();
    assert_eq!(
        (tombstone.at, tombstone.alternate.as_deref()),
        (storage::time(START + SECOND), Some("garden@rooms.example"))
    );
    let owner = RoomAffiliation::new("juliet@capulet.example", "owner");
    assert_eq!(rooms.affiliations(hall).await.unwrap(), [owner]);
    rooms.clear(hall).await.unwrap();
    assert!(rooms.find(fx.host, "hall").await.unwrap().is_some());
    assert!(recent_stanzas(&fx, hall, 9).await.is_empty());
    assert_eq!(recent_stanzas(&fx, garden, 9).await.len(), 1);

    let reserved = rooms.tombstones(fx.host, "", 9).await.unwrap();
    assert_eq!(reserved, [("hall".to_owned(), tombstone)]);
    assert_eq!(
        rooms
            .purge_destroyed(Cutoff::for_test(storage::time(START + SECOND)))
            .await
            .unwrap(),
        0
    );
    assert_eq!(
        rooms
            .purge_destroyed(Cutoff::for_test(storage::time(START + 2 * SECOND)))
            .await
            .unwrap(),
        1
    );
    assert_eq!(rooms.find(fx.host, "hall").await.unwrap(), None);

    let many = (0..250).map(|number| RoomAffiliation::new(&format!("user{number}@capulet.example"), "member"));
    let many: Vec<_> = many.collect();
    rooms.set_affiliations(garden, &many, &[]).await.unwrap();
    rooms.destroy(garden, false, None).await.unwrap();
    assert_eq!(rooms.find(fx.host, "garden").await.unwrap(), None);
    assert_eq!(recent_stanzas(&fx, garden, 9).await.len(), 1);
    // A new room with the same name inherits nothing, and creating it purges the old room's data.
    let next = create_room(&fx, "garden").await;
    assert!(recent_stanzas(&fx, garden, 9).await.is_empty());
    assert_eq!(rooms.affiliations(garden).await.unwrap(), []);
    rooms.destroy(next, false, None).await.unwrap();
    assert_eq!(
        rooms
            .purge_destroyed(Cutoff::for_test(storage::time(START)))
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

async fn hats_are_replaced_per_user(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
    let juliet = "juliet@capulet.example";
    let nurse = "nurse@capulet.example";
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

async fn deleting_account_removes_affiliations_and_hats(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let garden = create_room(&fx, "garden").await;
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
    assert!(fx.storage.accounts().delete(juliet).await.unwrap());
    assert_eq!(rooms.hats(hall).await.unwrap(), hats[1..]);
    assert_eq!(rooms.affiliations(hall).await.unwrap(), []);
    assert_eq!(rooms.affiliations(garden).await.unwrap(), [nurse]);
    let ownerless = rooms.list(fx.host, RoomList::WithoutOwner, "", 9).await.unwrap();
    assert_eq!(ownerless.iter().map(|room| room.id).collect::<Vec<_>>(), [hall]);
}

async fn deleting_host_removes_its_rooms_and_affiliations_elsewhere(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let montague = fx.storage.hosts().add("montague.example").await.unwrap();
    create_romeo(&fx, montague).await;
    let orchard = rooms
        .create(montague, "orchard", "romeo@montague.example", &config("x"))
        .await;
    let orchard = orchard.unwrap().unwrap();
    fx.storage
        .log()
        .append(message(&fx, orchard, "x"))
        .unwrap()
        .await
        .unwrap();
    let hall = create_room(&fx, "hall").await;
    let bans = [
        "romeo@montague.example",
        "montague.example",
        "paris@not-montague.example",
        "paris@montague.example.org",
    ];
    let bans = bans.map(|jid| RoomAffiliation::new(jid, "outcast"));
    rooms.set_affiliations(hall, &bans, &[]).await.unwrap();
    let hats = [
        hat("romeo@montague.example", "urn:1"),
        hat("paris@montague.example.org", "urn:1"),
    ];
    let users = hats.clone().map(|hat| hat.jid);
    rooms.set_hats(hall, &users, &hats).await.unwrap();

    fx.storage.hosts().delete("montague.example").await.unwrap();
    assert_eq!(rooms.hats(hall).await.unwrap(), hats[1..]);
    let remaining = rooms.affiliations(hall).await.unwrap();
    let remaining: Vec<_> = remaining.iter().map(|affiliation| affiliation.jid.as_str()).collect();
    let expected = [
        "juliet@capulet.example",
        "paris@montague.example.org",
        "paris@not-montague.example",
    ];
    assert_eq!(remaining, expected);
    assert!(recent_stanzas(&fx, orchard, 9).await.is_empty());
    assert!(rooms.find(montague, "orchard").await.unwrap().is_none());
}

async fn create_romeo(fx: &Fixture, host: HostId) -> AccountId {
    let created = fx
        .storage
        .accounts()
        .create(host, "romeo", &Credentials::default())
        .await;
    created.unwrap().unwrap()
}

async fn visits_track_joins_and_leaves(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let visitor = |name: &str| RoomVisitor {
        jid: format!("{name}@capulet.example"),
        nick: name.to_owned(),
    };
    let record = async |second: i64, event| {
        let change = OccupancyChange {
            room: hall,
            at: storage::time(START + second * SECOND),
            event,
        };
        rooms.record_visits(&[change]).await.unwrap();
    };
    // Returns each visit's nickname, join time and leave time, in seconds since `START`.
    let visits = async |filter: VisitFilter| {
        let found = rooms.visits(fx.host, "hall", &filter, 10).await.unwrap();
        let second = |at: jiff::Timestamp| (at.as_microsecond() - START) / SECOND;
        let visits = found
            .into_iter()
            .map(|visit| (visit.visitor.nick, second(visit.joined_at), visit.left_at.map(second)));
        visits.collect::<Vec<_>>()
    };

    record(1, OccupancyEvent::Joined(visitor("juliet"))).await;
    record(2, OccupancyEvent::Joined(visitor("nurse"))).await;
    record(3, OccupancyEvent::Left(visitor("juliet"))).await;
    // The room has moved to another node. In the meantime, the nurse has left and Juliet has rejoined.
    record(4, OccupancyEvent::Present(vec![visitor("juliet")])).await;
    record(5, OccupancyEvent::Present(vec![visitor("juliet")])).await;
    let first = ("juliet".to_owned(), 1, Some(3));
    let nurse = ("nurse".to_owned(), 2, Some(2));
    let second = ("juliet".to_owned(), 4, None);
    assert_eq!(
        visits(VisitFilter::default()).await,
        [second.clone(), nurse, first.clone()]
    );

    let by_jid = VisitFilter {
        jid: "juliet@capulet.example".to_owned(),
        ..VisitFilter::default()
    };
    assert_eq!(visits(by_jid).await, [second.clone(), first.clone()]);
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
    record(6, OccupancyEvent::Left(visitor("juliet"))).await;
    rooms.clear(hall).await.unwrap();
    record(7, OccupancyEvent::Joined(visitor("nurse"))).await;
    let kept = [("juliet".to_owned(), 4, Some(6)), ("juliet".to_owned(), 1, Some(3))];
    assert_eq!(visits(VisitFilter::default()).await, kept);
    let past = rooms.past_rooms(fx.host, "al", 9).await.unwrap();
    assert_eq!(
        (&*past[0].key, past[0].left_at, past.len()),
        ("hall", storage::time(START + 6 * SECOND), 1)
    );
    assert!(rooms.past_rooms(fx.host, "%", 9).await.unwrap().is_empty());

    // Pagination continues from the recreated room into its predecessor's visits.
    let room = create_room(&fx, "hall").await;
    let at = storage::time(START + 8 * SECOND);
    let event = OccupancyEvent::Joined(visitor("romeo"));
    rooms
        .record_visits(&[OccupancyChange { room, at, event }])
        .await
        .unwrap();
    let mut filter = VisitFilter::default();
    let mut ended = Vec::new();
    while let Some(visit) = rooms.visits(fx.host, "hall", &filter, 1).await.unwrap().pop() {
        filter.before = Some(visit.id);
        ended.push(visit.is_room_destroyed);
    }
    assert_eq!(ended, [false, true, true]);
    assert_eq!(rooms.delete_visits(Cutoff::for_test(at)).await.unwrap(), 2);
}

async fn rejoin_closes_unterminated_visit(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let juliet = RoomVisitor {
        jid: "juliet@capulet.example".to_owned(),
        nick: "juliet".to_owned(),
    };
    let at = |second: i64| START + second * SECOND;
    let changes = [
        (1, OccupancyEvent::Joined(juliet.clone())),
        (3, OccupancyEvent::Joined(juliet.clone())),
        (4, OccupancyEvent::Left(juliet)),
    ];
    let changes = changes.map(|(second, event)| OccupancyChange {
        room: hall,
        at: storage::time(at(second)),
        event,
    });
    rooms.record_visits(&changes).await.unwrap();
    let visits = rooms
        .visits(fx.host, "hall", &VisitFilter::default(), 10)
        .await
        .unwrap();
    let times: Vec<_> = visits.iter().map(|visit| (visit.joined_at, visit.left_at)).collect();
    let at = |n| storage::time(at(n));
    assert_eq!(times, [(at(3), Some(at(4))), (at(1), Some(at(1)))]);
}

/// Gives each sequence of five joins and leaves its own nickname. The first step is stored before the batch.
async fn batched_visits_equal_individual_ones(fx: Fixture) {
    const STEPS: u32 = 5;
    let rooms = fx.storage.rooms();
    let visitor = |sequence: u32| RoomVisitor {
        jid: format!("{}@capulet.example", sequence % 3),
        nick: format!("\"ü\\{sequence}"),
    };
    let changes = |room, step: u32| {
        (0..1 << STEPS).map(move |sequence: u32| OccupancyChange {
            room,
            at: storage::time(START + i64::from(step) * SECOND),
            event: match sequence >> step & 1 {
                1 => OccupancyEvent::Joined(visitor(sequence)),
                _ => OccupancyEvent::Left(visitor(sequence)),
            },
        })
    };
    let individual = create_room(&fx, "individual").await;
    let batched = create_room(&fx, "batched").await;
    let with_snapshot = create_room(&fx, "with-snapshot").await;
    let deleted = RoomId::new(with_snapshot.get() + 1000);

    for change in (0..STEPS).flat_map(|step| changes(individual, step)) {
        rooms.record_visits(&[change]).await.unwrap();
    }
    let first: Vec<_> = changes(batched, 0).collect();
    rooms.record_visits(&first).await.unwrap();
    let mut batch = vec![OccupancyChange {
        room: with_snapshot,
        at: storage::time(START),
        event: OccupancyEvent::Present((1..1 << STEPS).step_by(2).map(visitor).collect()),
    }];
    for step in 1..STEPS {
        batch.extend(
            [deleted, with_snapshot, batched]
                .into_iter()
                .flat_map(|room| changes(room, step)),
        );
    }
    rooms.record_visits(&batch).await.unwrap();

    let visits = async |name| {
        let visits = rooms.visits(fx.host, name, &VisitFilter::default(), 1000).await;
        let visits = visits.unwrap().into_iter();
        visits
            .map(|visit| (visit.visitor, visit.joined_at, visit.left_at))
            .collect::<Vec<_>>()
    };
    let expected = visits("individual").await;
    assert_eq!(expected.len(), (STEPS << (STEPS - 1)) as usize, "one visit per join");
    assert_eq!(visits("batched").await, expected);
    assert_eq!(visits("with-snapshot").await, expected);
}

/// Both operations update the same users' visits, and must not deadlock.
async fn concurrent_room_deletion_and_visit_recording_do_not_deadlock(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let event = (0..100).map(|number| RoomVisitor {
        jid: format!("{number}@capulet.example"),
        nick: number.to_string(),
    });
    let event: Vec<RoomVisitor> = event.collect();
    for round in 1..=3 {
        let hall = create_room(&fx, "hall").await;
        let change = |event| OccupancyChange {
            room: hall,
            at: storage::time(START),
            event,
        };
        let present = change(OccupancyEvent::Present(event.clone()));
        rooms.record_visits(&[present]).await.unwrap();
        // Deletion starts with the earliest visit, so record the departures in the opposite order.
        let departures = event.iter().rev().cloned().map(OccupancyEvent::Left);
        let departures: Vec<OccupancyChange> = departures.map(change).collect();
        let (recorded, deleted) = tokio::join!(rooms.record_visits(&departures), async {
            rooms.destroy(hall, false, None).await?;
            rooms.clear(hall).await
        });
        recorded.unwrap();
        deleted.unwrap();
        let visits = rooms
            .visits(fx.host, "hall", &VisitFilter::default(), 400)
            .await
            .unwrap();
        assert_eq!(
            visits.len(),
            round * event.len(),
            "each visit should be stored exactly once"
        );
    }
}

async fn occupants_are_removed_with_account_host_or_room(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    fx.storage.hosts().add("montague.example").await.unwrap();
    let rooms = fx.storage.rooms();
    let hall = create_room(&fx, "hall").await;
    let _garden = create_room(&fx, "garden").await;
    let occupant = |jid: &str, nick: &str| RoomOccupant {
        jid: jid.to_owned(),
        nick: nick.to_owned(),
        role: "participant".to_owned(),
        affiliation: "none".to_owned(),
        version: i64::MAX,
        presence: b"<presence/>".to_vec(),
    };
    let change = async |put: &[RoomOccupant], removed: &[&str]| {
        let put = put.to_vec();
        let removed = removed.iter().map(ToString::to_string).collect();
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
    assert!(rooms.has_occupants(fx.host, "hall").await.unwrap());
    assert!(!rooms.has_occupants(fx.host, "garden").await.unwrap());
    let occupied = rooms.list(fx.host, RoomList::Occupied, "", 9).await.unwrap();
    assert_eq!(occupied.iter().map(|room| room.id).collect::<Vec<_>>(), [hall]);

    let renamed = [occupant("remy@far.example/a", "rémy")];
    change(&renamed, &["remy@far.example/A"]).await;
    assert!(fx.storage.accounts().delete(juliet).await.unwrap());
    fx.storage.hosts().delete("montague.example").await.unwrap();
    assert_eq!(rooms.occupants(hall).await.unwrap(), renamed);

    rooms.destroy(hall, true, None).await.unwrap();
    change(&all, &[]).await;
    assert_eq!(rooms.occupants(hall).await.unwrap(), []);
}
