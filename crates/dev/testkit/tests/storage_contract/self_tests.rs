//! Self-test results and uploads.

use storage::{AccountId, FileFilter, FileLocation, NewFile};

use crate::Fixture;

on_every_database!(
    only_latest_result_is_kept_per_host,
    self_test_file_is_unlisted_and_expires
);

async fn only_latest_result_is_kept_per_host(fx: Fixture) {
    let tests = fx.storage.self_tests();
    tests.put(fx.host, b"first").await.unwrap();
    fx.time.advance(1_000_000);
    tests.put(fx.host, b"\0\xff").await.unwrap();
    let stored = tests.list().await.unwrap();
    let stored: Vec<_> = stored.iter().map(|it| (it.tested_at, &it.steps[..])).collect();
    assert_eq!(stored, [(fx.storage.now(), &b"\0\xff"[..])]);
}

async fn self_test_file_is_unlisted_and_expires(fx: Fixture) {
    let files = fx.storage.files();
    let id = "self-test-1";
    let file = NewFile {
        id: id.to_owned(),
        account: AccountId::new(0),
        name: "a".to_owned(),
        media_type: "text/plain".to_owned(),
        bytes: 7,
        location: FileLocation::Database,
        expires_at: fx.storage.now() + std::time::Duration::from_secs(1),
    };
    files.add_for_self_test(&file).await.unwrap();
    assert_eq!(files.get_for_self_test(id).await.unwrap().unwrap().bytes, 7);
    assert_eq!(files.list(fx.host, &FileFilter::default(), 9).await.unwrap(), []);
    assert_eq!(files.list_expired("").await.unwrap(), []);
    fx.time.advance(1_000_000);
    assert_eq!(files.get_for_self_test(id).await.unwrap(), None);
    assert_eq!(files.list_expired("").await.unwrap(), [(file.id, file.location)]);
}
