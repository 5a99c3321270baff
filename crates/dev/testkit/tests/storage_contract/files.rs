//! Uploaded files: quotas, chunked storage, expiry and cleanup after account deletion.

use storage::{
    AccountId, FileBegun, FileFilter, FilePlace, FileQuota, FileRoom, FileUsage, NewFile, PIECE_BYTES, StorageError,
};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    a_file_can_be_read_after_its_upload_and_until_it_expires,
    uploads_end_at_the_limits_of_the_account_and_of_the_server,
    files_of_a_deleted_account_are_unreadable_and_wait_for_their_deletion,
    a_deleted_file_keeps_its_id_for_a_while,
    the_largest_files_are_listed_first,
    contents_are_stored_in_pieces,
);

const DAY: i64 = 86_400 * SECOND;

const QUOTA: FileQuota = FileQuota {
    day_files: 3,
    day_bytes: 1000,
    total_bytes: 1500,
};

fn file(id: &str, account: AccountId, bytes: u64) -> NewFile {
    NewFile {
        id: id.to_owned(),
        account,
        name: "très cool.jpg".to_owned(),
        media_type: "image/jpeg".to_owned(),
        bytes,
        place: FilePlace::Database,
        expires_at: storage::time(START + 60 * SECOND),
    }
}

async fn upload(g: &Fixture, id: &str, account: AccountId, bytes: u64) -> FileBegun {
    let begun = g
        .storage
        .files()
        .begin(&file(id, account, bytes), &QUOTA)
        .await
        .unwrap();
    if begun == FileBegun::Done {
        assert!(
            g.storage
                .files()
                .complete(id, storage::time(START + 30 * DAY))
                .await
                .unwrap()
        );
    }
    begun
}

async fn expired(g: &Fixture) -> Vec<String> {
    let found = g.storage.files().expired("").await.unwrap();
    found.into_iter().map(|(id, _)| id).collect()
}

async fn a_file_can_be_read_after_its_upload_and_until_it_expires(g: Fixture) {
    let (files, juliet) = (g.storage.files(), g.account("juliet").await);
    let new = file("a", juliet, 5);
    assert_eq!(files.begin(&new, &QUOTA).await.unwrap(), FileBegun::Done);
    assert_eq!(files.get("a").await.unwrap(), None, "the upload is not complete");
    assert_eq!(files.begin(&new, &QUOTA).await.unwrap(), FileBegun::Exists);
    assert!(files.complete("a", storage::time(START + DAY)).await.unwrap());
    assert_eq!(files.begin(&new, &QUOTA).await.unwrap(), FileBegun::Exists);
    let stored = files.get("a").await.unwrap().unwrap();
    assert_eq!((stored.name.as_str(), stored.bytes), ("très cool.jpg", 5));
    assert_eq!(
        (stored.localpart.as_str(), stored.domain.as_str()),
        ("juliet", "capulet.example")
    );
    assert_eq!(
        (stored.place, stored.expires_at),
        (FilePlace::Database, storage::time(START + DAY))
    );
    assert_eq!(files.id_of(&stored.handle).await.unwrap().as_deref(), Some("a"));
    assert_eq!(files.get("A").await.unwrap(), None, "IDs are case-sensitive");

    // Start an upload and let it time out.
    assert_eq!(
        files.begin(&file("b", juliet, 5), &QUOTA).await.unwrap(),
        FileBegun::Done
    );
    assert!(expired(&g).await.is_empty());
    g.time.advance(61 * SECOND);
    assert_eq!(expired(&g).await, ["b"]);
    assert!(
        !files.complete("b", storage::time(START + DAY)).await.unwrap(),
        "the upload should have timed out"
    );
    g.time.advance(DAY);
    assert_eq!(files.get("a").await.unwrap(), None);
    assert_eq!(expired(&g).await, ["a", "b"]);
    assert_eq!(
        files.expired("a").await.unwrap(),
        [("b".to_owned(), FilePlace::Database)]
    );
    files.remove("a").await.unwrap();
    assert_eq!(expired(&g).await, ["b"]);
}

async fn uploads_end_at_the_limits_of_the_account_and_of_the_server(g: Fixture) {
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    let account_full = FileBegun::NoRoom(FileRoom::AccountFull(storage::time(START + DAY)));
    assert_eq!(upload(&g, "a", juliet, 600).await, FileBegun::Done);
    g.time.advance(SECOND);
    assert_eq!(upload(&g, "b", juliet, 401).await, account_full);
    assert_eq!(upload(&g, "b", juliet, 400).await, FileBegun::Done);
    assert_eq!(upload(&g, "c", romeo, 501).await, FileBegun::NoRoom(FileRoom::Full));
    assert_eq!(upload(&g, "c", romeo, 1).await, FileBegun::Done);
    assert_eq!(upload(&g, "d", romeo, 1).await, FileBegun::Done);
    assert_eq!(upload(&g, "e", romeo, 1).await, FileBegun::Done);
    let files = g.storage.files();
    let room = files.room(romeo, 1, &QUOTA).await.unwrap();
    assert_eq!(
        room,
        FileRoom::AccountFull(storage::time(START + SECOND + DAY)),
        "the daily limit is three files"
    );
    g.time.advance(DAY);
    assert_eq!(files.room(romeo, 1, &QUOTA).await.unwrap(), FileRoom::Enough);
    assert_eq!(files.room(romeo, 498, &QUOTA).await.unwrap(), FileRoom::Full);
}

async fn files_of_a_deleted_account_are_unreadable_and_wait_for_their_deletion(g: Fixture) {
    let (files, juliet, romeo) = (g.storage.files(), g.account("juliet").await, g.account("romeo").await);
    upload(&g, "a", juliet, 1).await;
    upload(&g, "b", romeo, 1).await;
    files.begin(&file("c", juliet, 1), &QUOTA).await.unwrap();
    g.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(files.get("a").await.unwrap(), None);
    assert!(
        !files.complete("c", storage::time(START + DAY)).await.unwrap(),
        "the account was deleted during the upload"
    );
    assert_eq!(expired(&g).await, ["a", "c"]);
    assert!(files.get("b").await.unwrap().is_some());
    let begun = files.begin(&file("d", juliet, 1), &QUOTA).await;
    assert!(matches!(begun, Err(StorageError::Conflict(_))), "{begun:?}");
}

async fn a_deleted_file_keeps_its_id_for_a_while(g: Fixture) {
    let (files, juliet) = (g.storage.files(), g.account("juliet").await);
    upload(&g, "a", juliet, 1).await;
    files.put_piece("a", 0, b"x").await.unwrap();
    assert!(files.expire("a", storage::time(START + SECOND)).await.unwrap());
    assert!(!files.expire("nothing", storage::time(START + SECOND)).await.unwrap());
    files.remove_pieces("a").await.unwrap();
    assert_eq!(files.piece("a", 0, 0..1).await.unwrap(), None);
    assert_eq!(files.get("a").await.unwrap(), None);
    assert_eq!(upload(&g, "a", juliet, 1).await, FileBegun::Exists);
    assert!(expired(&g).await.is_empty());
    g.time.advance(SECOND);
    assert_eq!(expired(&g).await, ["a"]);
}

async fn the_largest_files_are_listed_first(g: Fixture) {
    let (files, juliet, romeo) = (g.storage.files(), g.account("juliet").await, g.account("romeo").await);
    for (id, account, bytes) in [("a", juliet, 1), ("b", juliet, 3), ("c", romeo, 2), ("d", romeo, 3)] {
        assert_eq!(upload(&g, id, account, bytes).await, FileBegun::Done);
    }
    let ids = async |account, after: Option<(u64, &str)>, limit| {
        let after = after.map(|(bytes, id)| (bytes, id.to_owned()));
        let found = files.list(g.host, &FileFilter { account, after }, limit).await.unwrap();
        found.into_iter().map(|file| file.id).collect::<String>()
    };
    assert_eq!(ids(None, None, 9).await, "bdca");
    assert_eq!(ids(None, None, 2).await, "bd");
    assert_eq!(ids(None, Some((3, "b")), 2).await, "dc");
    assert_eq!(ids(Some(juliet), None, 9).await, "ba");
    let usage = files.usage(g.host).await.unwrap();
    assert_eq!(usage, FileUsage { files: 4, bytes: 9 });
}

async fn contents_are_stored_in_pieces(g: Fixture) {
    let (files, juliet) = (g.storage.files(), g.account("juliet").await);
    upload(&g, "a", juliet, 1).await;
    let piece: Vec<u8> = (0..=250).cycle().take(PIECE_BYTES).collect();
    files.put_piece("a", 0, &piece).await.unwrap();
    files.put_piece("a", 1, b"the end").await.unwrap();
    // Writing a chunk is idempotent, so it can be retried after a connection failure.
    files.put_piece("a", 1, b"the end").await.unwrap();
    for (number, part, expected) in [
        (0, 0..PIECE_BYTES, Some(&piece[..])),
        (0, 200..70_000, Some(&piece[200..70_000])),
        (1, 0..PIECE_BYTES, Some(b"the end")),
        (1, 4..5, Some(b"e")),
        (1, 9..10, Some(b"")),
        (2, 0..PIECE_BYTES, None),
    ] {
        let read = files.piece("a", number, part.clone()).await.unwrap();
        assert!(read.as_deref() == expected, "{number} {part:?}");
    }
    let too_large = files.put_piece("a", 2, &[piece, vec![0]].concat()).await;
    assert!(matches!(too_large, Err(StorageError::TooLarge { .. })));
    files.remove("a").await.unwrap();
    assert_eq!(
        files.piece("a", 0, 0..1).await.unwrap(),
        None,
        "chunks should be deleted with their file"
    );
}
