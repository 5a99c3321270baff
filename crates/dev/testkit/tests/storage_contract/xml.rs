//! vCards, user search, private XML storage and per-user blocklists.

use storage::{ListQuota, PersonNames, PersonQuery, StorageError, WithoutVcard};

use crate::Fixture;

on_every_database!(
    a_vcard_can_be_stored_and_replaced,
    people_are_found_by_parts_of_their_names,
    one_text_finds_people_with_and_without_a_vcard,
    private_xml_is_stored_by_name_and_namespace,
    the_total_size_of_private_xml_is_limited,
    several_private_elements_are_stored_together_or_not_at_all,
    a_block_list_has_each_address_once,
    accounts_that_have_blocked_somebody_are_found_together,
    the_size_of_a_block_list_is_limited,
);

async fn a_vcard_can_be_stored_and_replaced(g: Fixture) {
    let vcards = g.storage.vcards();
    let juliet = g.account("juliet").await;
    assert_eq!(vcards.get(juliet).await.unwrap(), None);
    let picture: Vec<u8> = (0..200_000_u32).map(|index| index.to_le_bytes()[0]).collect();
    for xml in [b"<vCard/>".as_slice(), &picture] {
        vcards.set(juliet, xml, 200_000).await.unwrap();
        assert_eq!(vcards.get(juliet).await.unwrap().unwrap(), xml);
    }
    assert!(matches!(
        vcards.set(juliet, b"<vCard/>", 7).await,
        Err(StorageError::TooLarge { limit: 7, .. })
    ));
    vcards.remove(juliet).await.unwrap();
    assert_eq!(vcards.get(juliet).await.unwrap(), None);
}

async fn one_text_finds_people_with_and_without_a_vcard(g: Fixture) {
    let vcards = g.storage.vcards();
    let id = g.account("cm").await;
    vcards.set(id, b"<vCard/>", 100).await.unwrap();
    let names = ["Cléo", "Marsh", "", "ben-fan@example.org"].map(str::to_owned);
    vcards.set_names(id, &names).await.unwrap();
    g.account("ben").await;
    g.account("b_n!").await;
    let named = |name: &str| WithoutVcard::Named(name.to_owned());
    for (text, places, without_vcard, expected) in [
        ("BEN", [true; 3], WithoutVcard::Shown, vec!["cm", "ben"]),
        ("ben", [true, true, false], WithoutVcard::Shown, vec!["ben"]),
        ("ben", [false, true, false], WithoutVcard::Shown, vec![]),
        ("CLÉO Marsh", [false, true, false], WithoutVcard::Shown, vec!["cm"]),
        ("_n!", [true; 3], WithoutVcard::Shown, vec!["b_n!"]),
        ("*", [true; 3], WithoutVcard::Shown, vec!["cm", "ben", "b_n!"]),
        ("*", [true; 3], WithoutVcard::Hidden, vec!["cm"]),
        ("*", [true; 3], named("Ben"), vec!["cm", "ben"]),
        ("*", [true; 3], named("b%"), vec!["cm"]),
    ] {
        let query = PersonQuery {
            any_of: places.map(|is_on| is_on.then(|| text.to_owned())),
            without_vcard,
            ..PersonQuery::default()
        };
        let found = vcards.search(g.host, &query, None, 10).await.unwrap();
        let localparts: Vec<_> = found.iter().map(|found| found.localpart.as_str()).collect();
        assert_eq!(localparts, expected, "{query:?}");
    }
}

async fn people_are_found_by_parts_of_their_names(g: Fixture) {
    let vcards = g.storage.vcards();
    let names = |names: [&str; 4]| -> PersonNames { names.map(str::to_owned) };
    let by_names = |texts| PersonQuery {
        names: names(texts),
        ..PersonQuery::default()
    };
    let other_host = g.storage.hosts().add("montague.example").await.unwrap();
    let long = "x".repeat(10_000);
    for (account, stored) in [
        ("juliet", ["Juliet", "Capulet", "Ж%", "juliet@capulet.example"]),
        ("tybalt", ["", "Capulet", "Prince of Cats", ""]),
        ("nurse", [long.as_str(), "", "", ""]),
    ] {
        let id = g.account(account).await;
        vcards.set(id, b"<vCard/>", 100).await.unwrap();
        vcards.set_names(id, &names(["replaced"; 4])).await.unwrap();
        vcards.set_names(id, &names(stored)).await.unwrap();
    }
    for (texts, expected) in [
        (["", "CAPU", "", ""], vec!["juliet", "tybalt"]),
        (["juli", "capu", "", ""], vec!["juliet"]),
        (["", "", "ж", ""], vec!["juliet"]),
        (["", "", "of", ""], vec!["tybalt"]),
        (["", "", "%", ""], vec!["juliet"]),
        (["", "", "_", ""], vec![]),
        (["", "juliet", "", ""], vec!["juliet"]),
        (["j*t let", "", "", ""], vec!["juliet"]),
        (["", "", "nur", ""], vec!["nurse"]),
        (["", "", "", "@"], vec!["juliet"]),
        (["replaced", "", "", ""], vec![]),
        (["", "", "", ""], vec!["juliet", "tybalt", "nurse"]),
    ] {
        let texts = by_names(texts);
        let found = vcards.search(g.host, &texts, None, 10).await.unwrap();
        let localparts: Vec<_> = found.iter().map(|found| found.localpart.as_str()).collect();
        assert_eq!(localparts, expected, "{texts:?}");
        let elsewhere = vcards.search(other_host, &texts, None, 10).await.unwrap();
        assert!(elsewhere.is_empty(), "{texts:?}");
    }
    let all = by_names([""; 4]);
    let first = vcards.search(g.host, &all, None, 1).await.unwrap();
    assert_eq!(first[0].names[0], "Juliet");
    let rest = vcards.search(g.host, &all, Some(first[0].account), 10).await.unwrap();
    assert_eq!(rest.len(), 2);
    assert_eq!(rest[1].names[0].len(), 255);

    vcards.remove(first[0].account).await.unwrap();
    assert_eq!(vcards.search(g.host, &all, None, 10).await.unwrap(), rest);
}

async fn private_xml_is_stored_by_name_and_namespace(g: Fixture) {
    let private = g.storage.private();
    let juliet = g.account("juliet").await;
    let other = g.account("rosaline").await;
    private
        .set(juliet, "storage", "storage:bookmarks", b"1", 10)
        .await
        .unwrap();
    private
        .set(juliet, "storage", "storage:rosternotes", b"2", 10)
        .await
        .unwrap();
    private
        .set(juliet, "storage", "storage:bookmarks", b"3", 10)
        .await
        .unwrap();
    for (account, namespace, expected) in [
        (juliet, "storage:bookmarks", Some(b"3".to_vec())),
        (juliet, "storage:rosternotes", Some(b"2".to_vec())),
        (juliet, "storage:Bookmarks", None),
        (other, "storage:bookmarks", None),
    ] {
        assert_eq!(
            private.get(account, "storage", namespace).await.unwrap(),
            expected,
            "{namespace}"
        );
    }
}

async fn the_total_size_of_private_xml_is_limited(g: Fixture) {
    let private = g.storage.private();
    let juliet = g.account("juliet").await;
    private.set(juliet, "a", "n", b"12345", 10).await.unwrap();
    private.set(juliet, "b", "n", b"12345", 10).await.unwrap();
    assert!(matches!(
        private.set(juliet, "c", "n", b"1", 10).await,
        Err(StorageError::TooLarge { limit: 10, .. })
    ));
    // Replacing an element frees the old value's quota.
    private.set(juliet, "a", "n", b"54321", 10).await.unwrap();
    assert_eq!(private.get(juliet, "c", "n").await.unwrap(), None);
    assert_eq!(private.get(juliet, "a", "n").await.unwrap().unwrap(), b"54321");
}

async fn several_private_elements_are_stored_together_or_not_at_all(g: Fixture) {
    let private = g.storage.private();
    let juliet = g.account("juliet").await;
    let elements: [(&str, &str, &[u8]); 3] = [("a", "n", b"1"), ("b", "n", b"22"), ("a", "n", b"333")];
    assert!(matches!(
        private.set_all(juliet, &elements, 4).await,
        Err(StorageError::TooLarge { limit: 4, .. })
    ));
    assert!(private.all(juliet).await.unwrap().is_empty());
    private.set_all(juliet, &elements, 5).await.unwrap();
    // If a name appears twice, the last element wins.
    assert_eq!(private.get(juliet, "a", "n").await.unwrap().unwrap(), b"333");
    assert_eq!(private.get(juliet, "b", "n").await.unwrap().unwrap(), b"22");
}

async fn a_block_list_has_each_address_once(g: Fixture) {
    let blocking = g.storage.blocking();
    let juliet = g.account("juliet").await;
    blocking
        .add(juliet, &["paris@verona.example", "tybalt@capulet.example/🗡"], 10)
        .await
        .unwrap();
    blocking
        .add(juliet, &["paris@verona.example", "verona.example"], 10)
        .await
        .unwrap();
    let all = ["paris@verona.example", "tybalt@capulet.example/🗡", "verona.example"];
    assert_eq!(blocking.list(juliet).await.unwrap(), all);
    blocking
        .remove(juliet, &["paris@verona.example", "nobody.example"])
        .await
        .unwrap();
    assert_eq!(blocking.list(juliet).await.unwrap(), all[1..]);
    blocking.clear(juliet).await.unwrap();
    assert!(blocking.list(juliet).await.unwrap().is_empty());
}

async fn accounts_that_have_blocked_somebody_are_found_together(g: Fixture) {
    let blocking = g.storage.blocking();
    let names: Vec<String> = (0..20).map(|number| format!("user{number:02}")).collect();
    for (index, name) in names.iter().enumerate() {
        let blocked = ["verona.example", "paris@verona.example", "tybalt@verona.example"][index % 3];
        blocking.add(g.account(name).await, &[blocked], 1).await.unwrap();
    }
    let names: Vec<&str> = names.iter().map(String::as_str).chain(["nobody"]).collect();
    let paris = [
        "paris@verona.example/a",
        "paris@verona.example",
        "verona.example",
        "verona.example/a",
    ];
    let mut found = blocking.find_blocking(g.host, &names, paris).await.unwrap();
    found.sort_unstable();
    let expected = names[..20].iter().enumerate().filter(|(index, _)| index % 3 < 2);
    assert_eq!(found, expected.map(|(_, name)| *name).collect::<Vec<_>>());
    assert!(blocking.find_blocking(g.host, &[], paris).await.unwrap().is_empty());
}

async fn the_size_of_a_block_list_is_limited(g: Fixture) {
    let blocking = g.storage.blocking();
    let juliet = g.account("juliet").await;
    blocking.add(juliet, &["a", "b"], 3).await.unwrap();
    let refused = blocking.add(juliet, &["c", "d"], 3).await;
    assert!(
        matches!(refused, Err(StorageError::TooLarge { limit: 3, .. })),
        "{refused:?}"
    );
    assert_eq!(blocking.list(juliet).await.unwrap(), ["a", "b"]);
    blocking.add(juliet, &["b", "c"], 3).await.unwrap();
    assert_eq!(blocking.list(juliet).await.unwrap(), ["a", "b", "c"]);
    // The byte quota counts the UTF-8 length of all JIDs combined.
    let quota = ListQuota { items: 9, bytes: 6 };
    let refused = blocking.add(juliet, &["🗡"], quota).await;
    assert!(
        matches!(refused, Err(StorageError::TooLarge { limit: 6, .. })),
        "{refused:?}"
    );
    assert_eq!(blocking.list(juliet).await.unwrap(), ["a", "b", "c"]);
    blocking.add(juliet, &["é"], quota).await.unwrap();
}
