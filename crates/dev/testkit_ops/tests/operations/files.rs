//! Listing and deleting uploaded files, and the permissions required.

use ops::{
    Actor, OpsError, Page, Role,
    files::{DeleteFile, FilePage, ListFiles},
};
use storage::{BeginUploadOutcome, FileLocation, FileQuota, NewFile};

use crate::{Fixture, administrator, fixture, local};

/// Creates files of 30, 20 and 10 bytes on `one.example`, and one file on `two.example`.
async fn world() -> Fixture {
    let fixture = fixture().await;
    for address in ["a@one.example", "b@one.example", "c@two.example"] {
        fixture.add(address).await;
    }
    for (id, owner, domain, bytes) in [
        ("f10", "a", "one.example", 10),
        ("f30", "b", "one.example", 30),
        ("f20", "a", "one.example", 20),
        ("other", "c", "two.example", 5),
    ] {
        let host = fixture.storage.hosts().find(domain).await.unwrap().unwrap();
        let owner = fixture.storage.accounts().find(host, owner).await.unwrap().unwrap();
        let new = NewFile {
            id: id.into(),
            account: owner.id,
            name: "cat.jpg".into(),
            media_type: "image/jpeg".into(),
            bytes,
            location: FileLocation::Database,
            expires_at: jiff::Timestamp::MAX,
        };
        let quota = FileQuota {
            files_per_day: 10,
            bytes_per_day: 1000,
            total_bytes: 1000,
        };
        let begun = fixture.storage.files().begin(&new, &quota).await.unwrap();
        assert_eq!(begun, BeginUploadOutcome::Accepted);
        assert!(
            fixture
                .storage
                .files()
                .complete(id, jiff::Timestamp::MAX)
                .await
                .unwrap()
        );
    }
    fixture
}

fn page(owner: &str, after: &str, limit: u32) -> ListFiles {
    ListFiles {
        host: Some("one.example".into()),
        owner: owner.into(),
        page: Page::after(after, limit),
    }
}

fn administrator_of(domain: &str) -> Actor {
    administrator(&format!("chief@{domain}"), Role::Host(domain.into()))
}

#[tokio::test]
async fn files_are_listed_largest_first() {
    let world = world().await;
    let ids = |files: &FilePage| {
        files
            .files
            .iter()
            .map(|file| format!("f{}", file.bytes))
            .collect::<Vec<_>>()
    };
    let first = world.call(&local(), page("", "", 2)).await.unwrap();
    assert_eq!((first.total, first.total_bytes), (3, 60));
    assert_eq!(ids(&first), ["f30", "f20"]);
    let rest = world.call(&local(), page("", &first.next.unwrap(), 2)).await.unwrap();
    assert_eq!((ids(&rest), rest.next), (vec!["f10".to_owned()], None));
    let owned_by_a = world.call(&local(), page("a@one.example", "", 10)).await.unwrap();
    assert_eq!(ids(&owned_by_a), ["f20", "f10"]);
    assert_eq!(owned_by_a.files[0].owner, "a@one.example");
    // An owner from another host is treated as unknown.
    let elsewhere = world.call(&local(), page("c@two.example", "", 10)).await;
    assert!(matches!(elsewhere, Err(OpsError::AccountNotFound(_))), "{elsewhere:?}");
    let bad_cursor = world.call(&local(), page("", "x", 10)).await;
    assert!(matches!(bad_cursor, Err(OpsError::BadCursor)), "{bad_cursor:?}");
}

#[tokio::test]
async fn host_administrators_delete_only_own_files() {
    let world = world().await;
    let other = administrator_of("two.example");
    let rejected = [
        world.call(&other, DeleteFile { id: "f10".to_owned() }).await.err(),
        world.call(&other, page("", "", 10)).await.err(),
    ];
    for rejected in rejected {
        assert!(
            matches!(rejected, Some(OpsError::PermissionDenied { .. })),
            "{rejected:?}"
        );
    }
    let own = administrator_of("one.example");
    world.call(&own, DeleteFile { id: "f10".to_owned() }).await.unwrap();
    let again = world.call(&own, DeleteFile { id: "f10".to_owned() }).await;
    assert!(matches!(again, Err(OpsError::FileNotFound)), "{again:?}");
    assert!(world.storage.files().get("f10").await.unwrap().is_none());
    assert!(world.storage.files().get("other").await.unwrap().is_some());
}

/// A file's ID and name make up its download URL, so the ID must stay secret.
#[tokio::test]
async fn listings_and_audit_log_do_not_reveal_file_urls() {
    let world = world().await;
    let reader = administrator("reader@one.example", Role::ReadOnly);
    let list = world.call(&reader, page("", "", 2)).await.unwrap();
    let stored = world.storage.files();
    let (_, last) = list.next.as_ref().unwrap().split_once('.').unwrap();
    for shown in [list.files[0].id.as_str(), last] {
        assert_eq!(stored.get(shown).await.unwrap(), None);
    }
    let handle = &list.files[0].id;
    assert!(world.call(&reader, DeleteFile { id: "f30".to_owned() }).await.is_err());
    world
        .call(&local(), DeleteFile { id: handle.to_owned() })
        .await
        .unwrap();
    assert_eq!(stored.get("f30").await.unwrap(), None);
    let records = world
        .storage
        .audit()
        .list(&storage::AuditFilter::default(), 2)
        .await
        .unwrap();
    let targets: Vec<_> = records.iter().map(|record| &record.details.target).collect();
    assert_eq!(targets, [handle, handle]);
}
