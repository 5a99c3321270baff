//! Uploaded files: quotas, chunked storage, expiry and cleanup after account deletion.

use storage::{
    AccountId, BeginUploadOutcome, FILE_CHUNK_BYTES, FileFilter, FileLocation, FileQuota, FileQuotaCheck, FileUsage,
    NewFile, StorageError,
};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    file_is_readable_from_completion_until_expiry,
    account_and_server_quotas_are_enforced,
    deleted_accounts_files_are_unreadable_and_queued_for_removal,
    deleted_file_id_stays_reserved_until_expiry,
    largest_files_are_listed_first,
    contents_are_stored_in_chunks,
);

const DAY: i64 = 86_400 * SECOND;

const QUOTA: FileQuota = FileQuota {
    files_per_day: 3,
    bytes_per_day: 1000,
    total_bytes: 1500,
};

fn file(id: &str, account: AccountId, bytes: u64) -> NewFile {
    NewFile {
        id: id.to_owned(),
        account,
        name: "très cool.jpg".to_owned(),
        media_type: "image/jpeg".to_owned(),
        bytes,
        location: FileLocation::Database,
        expires_at: storage::time(START + 60 * SECOND),
    }
}

async fn upload(fx: &Fixture, id: &str, account: AccountId, bytes: u64) -> BeginUploadOutcome {
    let outcome = fx
        .storage
        .files()
        .begin(&file(id, account, bytes), &QUOTA)
        .await
        .unwrap();
    if outcome == BeginUploadOutcome::Accepted {
        assert!(
            fx.storage
                .files()
                .complete(id, storage::time(START + 30 * DAY))
                .await
                .unwrap()
        );
    }
    outcome
}

async fn expired(fx: &Fixture) -> Vec<String> {
    let found = fx.storage.files().list_expired("").await.unwrap();
    found.into_iter().map(|(id, _)| id).collect()
}

async fn file_is_readable_from_completion_until_expiry(fx: Fixture) {
    let files = fx.storage.files();
    let juliet = fx.account("juliet").await;
    let new = file("a", juliet, 5);
    assert_eq!(files.begin(&new, &QUOTA).await.unwrap(), BeginUploadOutcome::Accepted);
    assert_eq!(files.get("a").await.unwrap(), None, "the upload is not complete");
    assert_eq!(
        files.begin(&new, &QUOTA).await.unwrap(),
        BeginUploadOutcome::AlreadyExists
    );
    assert!(files.complete("a", storage::time(START + DAY)).await.unwrap());
    assert_eq!(
        files.begin(&new, &QUOTA).await.unwrap(),
        BeginUploadOutcome::AlreadyExists
    );
    let stored = files.get("a").await.unwrap().unwrap();
    assert_eq!((stored.name.as_str(), stored.bytes), ("très cool.jpg", 5));
    assert_eq!(
        (stored.localpart.as_str(), stored.domain.as_str()),
        ("juliet", "capulet.example")
    );
    assert_eq!(
        (stored.location, stored.expires_at),
        (FileLocation::Database, storage::time(START + DAY))
    );
    assert_eq!(
        files.resolve_handle(&stored.handle).await.unwrap().as_deref(),
        Some("a")
    );
    assert_eq!(files.get("A").await.unwrap(), None, "IDs are case-sensitive");

    // Start an upload and let it time out.
    assert_eq!(
        files.begin(&file("b", juliet, 5), &QUOTA).await.unwrap(),
        BeginUploadOutcome::Accepted
    );
    assert!(expired(&fx).await.is_empty());
    fx.time.advance(61 * SECOND);
    assert_eq!(expired(&fx).await, ["b"]);
    assert!(
        !files.complete("b", storage::time(START + DAY)).await.unwrap(),
        "the upload should have timed out"
    );
    fx.time.advance(DAY);
    assert_eq!(files.get("a").await.unwrap(), None);
    assert_eq!(expired(&fx).await, ["a", "b"]);
    assert_eq!(
        files.list_expired("a").await.unwrap(),
        [("b".to_owned(), FileLocation::Database)]
    );
    files.remove("a").await.unwrap();
    assert_eq!(expired(&fx).await, ["b"]);
}

async fn account_and_server_quotas_are_enforced(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let account_full = BeginUploadOutcome::OverQuota(FileQuotaCheck::DailyQuotaExceeded(storage::time(START + DAY)));
    assert_eq!(upload(&fx, "a", juliet, 600).await, BeginUploadOutcome::Accepted);
    fx.time.advance(SECOND);
    assert_eq!(upload(&fx, "b", juliet, 401).await, account_full);
    assert_eq!(upload(&fx, "b", juliet, 400).await, BeginUploadOutcome::Accepted);
    assert_eq!(
        upload(&fx, "c", romeo, 501).await,
        BeginUploadOutcome::OverQuota(FileQuotaCheck::TotalQuotaExceeded)
    );
    assert_eq!(upload(&fx, "c", romeo, 1).await, BeginUploadOutcome::Accepted);
    assert_eq!(upload(&fx, "d", romeo, 1).await, BeginUploadOutcome::Accepted);
    assert_eq!(upload(&fx, "e", romeo, 1).await, BeginUploadOutcome::Accepted);
    let files = fx.storage.files();
    let capacity = files.check_quota(romeo, 1, &QUOTA).await.unwrap();
    assert_eq!(
        capacity,
        FileQuotaCheck::DailyQuotaExceeded(storage::time(START + SECOND + DAY)),
        "the daily limit is three files"
    );
    fx.time.advance(DAY);
    assert_eq!(
        files.check_quota(romeo, 1, &QUOTA).await.unwrap(),
        FileQuotaCheck::WithinQuota
    );
    assert_eq!(
        files.check_quota(romeo, 498, &QUOTA).await.unwrap(),
        FileQuotaCheck::TotalQuotaExceeded
    );
}

async fn deleted_accounts_files_are_unreadable_and_queued_for_removal(fx: Fixture) {
    let files = fx.storage.files();
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    upload(&fx, "a", juliet, 1).await;
    upload(&fx, "b", romeo, 1).await;
    files.begin(&file("c", juliet, 1), &QUOTA).await.unwrap();
    fx.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(files.get("a").await.unwrap(), None);
    assert!(
        !files.complete("c", storage::time(START + DAY)).await.unwrap(),
        "the account was deleted during the upload"
    );
    assert_eq!(expired(&fx).await, ["a", "c"]);
    assert!(files.get("b").await.unwrap().is_some());
    let result = files.begin(&file("d", juliet, 1), &QUOTA).await;
    assert!(matches!(result, Err(StorageError::Conflict(_))), "{result:?}");
}

async fn deleted_file_id_stays_reserved_until_expiry(fx: Fixture) {
    let files = fx.storage.files();
    let juliet = fx.account("juliet").await;
    upload(&fx, "a", juliet, 1).await;
    files.put_chunk("a", 0, b"x").await.unwrap();
    assert!(files.expire("a", storage::time(START + SECOND)).await.unwrap());
    assert!(!files.expire("nothing", storage::time(START + SECOND)).await.unwrap());
    files.remove_chunks("a").await.unwrap();
    assert_eq!(files.read_chunk("a", 0, 0..1).await.unwrap(), None);
    assert_eq!(files.get("a").await.unwrap(), None);
    assert_eq!(upload(&fx, "a", juliet, 1).await, BeginUploadOutcome::AlreadyExists);
    assert!(expired(&fx).await.is_empty());
    fx.time.advance(SECOND);
    assert_eq!(expired(&fx).await, ["a"]);
}

async fn largest_files_are_listed_first(fx: Fixture) {
    let files = fx.storage.files();
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    for (id, account, bytes) in [("a", juliet, 1), ("b", juliet, 3), ("c", romeo, 2), ("d", romeo, 3)] {
        assert_eq!(upload(&fx, id, account, bytes).await, BeginUploadOutcome::Accepted);
    }
    let ids = async |account, after: Option<(u64, &str)>, limit| {
        let after = after.map(|(bytes, id)| (bytes, id.to_owned()));
        let found = files
            .list(fx.host, &FileFilter { account, after }, limit)
            .await
            .unwrap();
        found.into_iter().map(|file| file.id).collect::<String>()
    };
    assert_eq!(ids(None, None, 9).await, "bdca");
    assert_eq!(ids(None, None, 2).await, "bd");
    assert_eq!(ids(None, Some((3, "b")), 2).await, "dc");
    assert_eq!(ids(Some(juliet), None, 9).await, "ba");
    let usage = files.usage(fx.host).await.unwrap();
    assert_eq!(usage, FileUsage { files: 4, bytes: 9 });
}

async fn contents_are_stored_in_chunks(fx: Fixture) {
    let files = fx.storage.files();
    let juliet = fx.account("juliet").await;
    upload(&fx, "a", juliet, 1).await;
    let piece: Vec<u8> = (0..=250).cycle().take(FILE_CHUNK_BYTES).collect();
    files.put_chunk("a", 0, &piece).await.unwrap();
    files.put_chunk("a", 1, b"the end").await.unwrap();
    // Writing a chunk is idempotent, so it can be retried after a connection failure.
    files.put_chunk("a", 1, b"the end").await.unwrap();
    for (number, part, expected) in [
        (0, 0..FILE_CHUNK_BYTES, Some(&piece[..])),
        (0, 200..70_000, Some(&piece[200..70_000])),
        (1, 0..FILE_CHUNK_BYTES, Some(b"the end")),
        (1, 4..5, Some(b"e")),
        (1, 9..10, Some(b"")),
        (2, 0..FILE_CHUNK_BYTES, None),
    ] {
        let read = files.read_chunk("a", number, part.clone()).await.unwrap();
        assert!(read.as_deref() == expected, "{number} {part:?}");
    }
    let too_large = files.put_chunk("a", 2, &[piece, vec![0]].concat()).await;
    assert!(matches!(too_large, Err(StorageError::TooLarge { .. })));
    files.remove("a").await.unwrap();
    assert_eq!(
        files.read_chunk("a", 0, 0..1).await.unwrap(),
        None,
        "chunks should be deleted with their file"
    );
}
