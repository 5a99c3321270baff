//! Self-test results and uploads.

use storage::{AccountId, FileFilter, FilePlace, NewFile};

use crate::Fixture;

on_every_database!(
    each_host_has_only_its_last_result,
    a_file_of_the_self_test_is_in_no_list_and_expires
);

async fn each_host_has_only_its_last_result(g: Fixture) {
    let tests = g.storage.self_tests();
    tests.put(g.host, b"first").await.unwrap();
    g.time.advance(1_000_000);
    tests.put(g.host, b"\0\xff").await.unwrap();
    let stored = tests.list().await.unwrap();
    let stored: Vec<_> = stored.iter().map(|it| (it.tested_at, &it.steps[..])).collect();
    assert_eq!(stored, [(g.storage.now(), &b"\0\xff"[..])]);
}

async fn a_file_of_the_self_test_is_in_no_list_and_expires(g: Fixture) {
    let (files, id) = (g.storage.files(), "self-test-1");
    let file = NewFile {
        id: id.to_owned(),
        account: AccountId::new(0),
        name: "a".to_owned(),
        media_type: "text/plain".to_owned(),
        bytes: 7,
        place: FilePlace::Database,
        expires_at: g.storage.now() + std::time::Duration::from_secs(1),
    };
    files.add_for_self_test(&file).await.unwrap();
    assert_eq!(files.get_for_self_test(id).await.unwrap().unwrap().bytes, 7);
    assert_eq!(files.list(g.host, &FileFilter::default(), 9).await.unwrap(), []);
    assert_eq!(files.expired("").await.unwrap(), []);
    g.time.advance(1_000_000);
    assert_eq!(files.get_for_self_test(id).await.unwrap(), None);
    assert_eq!(files.expired("").await.unwrap(), [(file.id, file.place)]);
}
