//! Bookmarks for group rooms, and account registrations with remote rooms.

use storage::{GroupBookmark, GroupConfig, GroupRoom, RoomAffiliation, RoomConfig, Rooms, StorageError};

use crate::Fixture;

on_every_database!(
    outdated_group_bookmarks_are_detected,
    room_registrations_per_account_are_limited,
);

async fn outdated_group_bookmarks_are_detected(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let groups = fx.storage.groups();
    let nurse = fx.account("nurse").await;
    let tybalt = fx.account("tybalt").await;
    let titled = |title: &str| RoomConfig {
        title: title.to_owned(),
        ..RoomConfig::default()
    };
    let hall = rooms.create(fx.host, "hall", "juliet@x", &titled("Säle")).await;
    let hall = hall.unwrap().unwrap();
    for name in ["staff", "family"] {
        groups.create(fx.host, name, &GroupConfig::default()).await.unwrap();
        let group = groups.get(fx.host, name).await.unwrap().unwrap().id;
        groups.add_members(group, &[nurse, tybalt]).await.unwrap();
        rooms.set_group(hall, group, Some("member")).await.unwrap();
    }
    let outdated = async || rooms.outdated_group_bookmarks().await.unwrap();
    assert_eq!(outdated().await, [nurse, tybalt]);
    let ban = RoomAffiliation::new("tybalt@capulet.example", "outcast");
    rooms.set_affiliations(hall, &[ban], &[]).await.unwrap();
    assert_eq!(rooms.group_bookmarks(tybalt).await.unwrap(), (vec![], vec![]));

    let room = GroupRoom {
        subdomain: String::new(),
        id: hall,
        name: "hall".to_owned(),
        host: "capulet.example".to_owned(),
        title: "Säle".to_owned(),
    };
    let record = |title: Option<&str>, is_user_managed| GroupBookmark {
        room: hall,
        jid: "hall@conference.capulet.example".to_owned(),
        title: title.map(str::to_owned),
        is_user_managed,
    };
    for (title, is_user_managed, expected) in [(None, false, vec![nurse]), (Some("Säle"), true, vec![])] {
        let changed = [record(title, is_user_managed)];
        rooms.set_group_bookmarks(nurse, &changed, &[]).await.unwrap();
        let read = rooms.group_bookmarks(nurse).await.unwrap();
        assert_eq!(read, (vec![room.clone()], vec![record(title, false)]));
        assert_eq!(outdated().await, expected);
    }
    rooms.mark_bookmark_user_managed(nurse, hall).await.unwrap();
    rooms.configure(hall, &titled("SÄLE")).await.unwrap();
    assert_eq!(outdated().await, [nurse]);

    let version = groups.version().await.unwrap();
    rooms.notify_group_room_changed(hall).await.unwrap();
    rooms.destroy(hall, false, None).await.unwrap();
    rooms.notify_group_room_changed(hall).await.unwrap();
    assert_eq!(groups.version().await.unwrap(), version + 2);
    rooms.clear(hall).await.unwrap();
    let read = rooms.group_bookmarks(nurse).await.unwrap();
    assert_eq!(read, (vec![], vec![record(Some("Säle"), true)]));
    assert_eq!(outdated().await, [nurse]);
    rooms.set_group_bookmarks(nurse, &[], &[hall]).await.unwrap();
    assert_eq!(outdated().await, []);
}

async fn room_registrations_per_account_are_limited(fx: Fixture) {
    let rooms = fx.storage.rooms();
    let nurse = fx.account("nurse").await;
    for number in 0..Rooms::MAX_REGISTRATIONS {
        let room = format!("{number:03}@rooms.example");
        rooms.set_registration(nurse, &room, Some("a")).await.unwrap();
    }
    let rejected = rooms.set_registration(nurse, "more@rooms.example", Some("a")).await;
    assert!(matches!(rejected, Err(StorageError::TooLarge { .. })));
    rooms
        .set_registration(nurse, "001@rooms.example", Some("Amme 🕯"))
        .await
        .unwrap();
    rooms.set_registration(nurse, "000@rooms.example", None).await.unwrap();
    let first = rooms.registrations(nurse).await.unwrap().remove(0);
    assert_eq!(first, ("001@rooms.example".to_owned(), "Amme 🕯".to_owned()));
    fx.storage.accounts().delete(nurse).await.unwrap();
    assert_eq!(rooms.registrations(nurse).await.unwrap(), []);
}
