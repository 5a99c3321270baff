//! vCards, user search, private XML storage and per-user blocklists.

use storage::{ListQuota, StorageError, UserSearchQuery, VcardNames, WithoutVcard};

use crate::Fixture;

on_every_database!(
    vcard_can_be_stored_and_replaced,
    users_are_found_by_partial_name,
    free_text_search_finds_users_with_and_without_vcard,
    private_xml_is_stored_by_name_and_namespace,
    private_xml_total_size_is_limited,
    private_elements_are_stored_atomically,
    blocklist_deduplicates_jids,
    batch_lookup_finds_accounts_blocking_sender,
    blocklist_size_is_limited,
);

async fn vcard_can_be_stored_and_replaced(fx: Fixture) {
    let vcards = fx.storage.vcards();
    let juliet = fx.account("juliet").await;
    assert_eq!(vcards.get(juliet).await.unwrap(), None);
    let avatar: Vec<u8> = (0..200_000_u32).map(|index| index.to_le_bytes()[0]).collect();
    for xml in [b"<vCard/>".as_slice(), &avatar] {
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

async fn free_text_search_finds_users_with_and_without_vcard(fx: Fixture) {
    let vcards = fx.storage.vcards();
    let id = fx.account("cm").await;
    vcards.set(id, b"<vCard/>", 100).await.unwrap();
    let names = ["Cléo", "Marsh", "", "ben-fan@example.org", ""].map(str::to_owned);
    vcards.set_names(id, &names).await.unwrap();
    fx.account("ben").await;
    fx.account("b_n!").await;
    let named = |name: &str| WithoutVcard::Named(name.to_owned());
    for (text, fields, without_vcard, expected) in [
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
        let query = UserSearchQuery {
            any_of: fields.map(|enabled| enabled.then(|| text.to_owned())),
            without_vcard,
            ..UserSearchQuery::default()
        };
        let found = vcards.search(fx.host, &query, None, 10).await.unwrap();
        let localparts: Vec<_> = found.iter().map(|found| found.localpart.as_str()).collect();
        assert_eq!(localparts, expected, "{query:?}");
    }
}

async fn users_are_found_by_partial_name(fx: Fixture) {
    let vcards = fx.storage.vcards();
    let names = |names: [&str; 5]| -> VcardNames { names.map(str::to_owned) };
    let by_names = |terms: [&str; 4]| UserSearchQuery {
        names: terms.map(str::to_owned),
        ..UserSearchQuery::default()
    };
    let other_host = fx.storage.hosts().add("montague.example").await.unwrap();
    let long = "x".repeat(10_000);
    for (account, stored) in [
        ("juliet", ["Juliet", "Capulet", "Ж%", "juliet@capulet.example", ""]),
        ("tybalt", ["", "Capulet", "Prince of Cats", "", ""]),
        ("nurse", [long.as_str(), "", "", "", long.as_str()]),
    ] {
        let id = fx.account(account).await;
        vcards.set(id, b"<vCard/>", 100).await.unwrap();
        vcards.set_names(id, &names(["replaced"; 5])).await.unwrap();
        vcards.set_names(id, &names(stored)).await.unwrap();
    }
    for (terms, expected) in [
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
        let terms = by_names(terms);
        let found = vcards.search(fx.host, &terms, None, 10).await.unwrap();
        let localparts: Vec<_> = found.iter().map(|found| found.localpart.as_str()).collect();
        assert_eq!(localparts, expected, "{terms:?}");
        let elsewhere = vcards.search(other_host, &terms, None, 10).await.unwrap();
        assert!(elsewhere.is_empty(), "{terms:?}");
    }
    let all = by_names([""; 4]);
    let first = vcards.search(fx.host, &all, None, 1).await.unwrap();
    assert_eq!(first[0].names[0], "Juliet");
    let rest = vcards.search(fx.host, &all, Some(first[0].account), 10).await.unwrap();
    assert_eq!(rest.len(), 2);
    assert_eq!(rest[1].names[0].len(), 255);

    vcards.remove(first[0].account).await.unwrap();
    assert_eq!(vcards.search(fx.host, &all, None, 10).await.unwrap(), rest);
}

async fn private_xml_is_stored_by_name_and_namespace(fx: Fixture) {
    let private = fx.storage.private_xml();
    let juliet = fx.account("juliet").await;
    let other = fx.account("rosaline").await;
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

async fn private_xml_total_size_is_limited(fx: Fixture) {
    let private = fx.storage.private_xml();
    let juliet = fx.account("juliet").await;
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

async fn private_elements_are_stored_atomically(fx: Fixture) {
    let private = fx.storage.private_xml();
    let juliet = fx.account("juliet").await;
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

async fn blocklist_deduplicates_jids(fx: Fixture) {
    let blocking = fx.storage.blocking();
    let juliet = fx.account("juliet").await;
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

async fn batch_lookup_finds_accounts_blocking_sender(fx: Fixture) {
    let blocking = fx.storage.blocking();
    let names: Vec<String> = (0..20).map(|number| format!("user{number:02}")).collect();
    for (index, name) in names.iter().enumerate() {
        let blocked = ["verona.example", "paris@verona.example", "tybalt@verona.example"][index % 3];
        blocking.add(fx.account(name).await, &[blocked], 1).await.unwrap();
    }
    let names: Vec<&str> = names.iter().map(String::as_str).chain(["nobody"]).collect();
    let paris = [
        "paris@verona.example/a",
        "paris@verona.example",
        "verona.example",
        "verona.example/a",
    ];
    let mut found = blocking.find_blocking(fx.host, &names, paris).await.unwrap();
    found.sort_unstable();
    let expected = names[..20].iter().enumerate().filter(|(index, _)| index % 3 < 2);
    assert_eq!(found, expected.map(|(_, name)| *name).collect::<Vec<_>>());
    assert!(blocking.find_blocking(fx.host, &[], paris).await.unwrap().is_empty());
}

async fn blocklist_size_is_limited(fx: Fixture) {
    let blocking = fx.storage.blocking();
    let juliet = fx.account("juliet").await;
    blocking.add(juliet, &["a", "b"], 3).await.unwrap();
    let rejected = blocking.add(juliet, &["c", "d"], 3).await;
    assert!(
        matches!(rejected, Err(StorageError::TooLarge { limit: 3, .. })),
        "{rejected:?}"
    );
    assert_eq!(blocking.list(juliet).await.unwrap(), ["a", "b"]);
    blocking.add(juliet, &["b", "c"], 3).await.unwrap();
    assert_eq!(blocking.list(juliet).await.unwrap(), ["a", "b", "c"]);
    // The byte quota counts the UTF-8 length of all JIDs combined.
    let quota = ListQuota { items: 9, bytes: 6 };
    let rejected = blocking.add(juliet, &["🗡"], quota).await;
    assert!(
        matches!(rejected, Err(StorageError::TooLarge { limit: 6, .. })),
        "{rejected:?}"
    );
    assert_eq!(blocking.list(juliet).await.unwrap(), ["a", "b", "c"]);
    blocking.add(juliet, &["é"], quota).await.unwrap();
}
