//! Account filters and bulk actions.

use ops::{
    Actor, OpsError, Role,
    accounts::{AccountSelection, AddAccount, BulkAction, ChangeAccounts, FindAccounts, LookUpAccounts, ShowAvatar},
    groups::CreateGroup,
};
use storage::AuditFilter;

use crate::{Fixture, PERMANENT_LOCK, administrator, fixture, local, lock_request, password};

const ALL_JIDS: [&str; 5] = [
    "a@one.example",
    "d@one.example",
    "owner@one.example",
    "c@two.example",
    "gone@one.example",
];

/// Creates four accounts, of which `a` and `c` are online, and the group `staff` on `one.example`.
async fn populated_fixture() -> Fixture {
    let fixture = fixture().await;
    for address in &ALL_JIDS[..4] {
        fixture.add(address).await;
    }
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let owner = fixture.storage.accounts().find(host, "owner").await.unwrap().unwrap();
    fixture
        .storage
        .administrators()
        .grant_first(owner.id, "test")
        .await
        .unwrap();
    let group = CreateGroup {
        host: "one.example".to_owned(),
        name: "staff".to_owned(),
        ..CreateGroup::default()
    };
    fixture.call(&local(), group).await.unwrap();
    fixture
}

/// Applies `action` to every JID, listing each twice. Returns the number of accounts changed and the reasons the rest
/// were skipped.
async fn apply_to_all(fixture: &Fixture, actor: &Actor, action: BulkAction) -> (usize, String) {
    let request = ChangeAccounts {
        action,
        accounts: ALL_JIDS.iter().chain(&ALL_JIDS).map(|jid| (*jid).to_owned()).collect(),
        group: "staff".to_owned(),
        reason: None,
    };
    let result = fixture.call(actor, request).await.unwrap();
    assert_eq!(result.changed + result.skipped.len(), ALL_JIDS.len());
    (
        result.changed,
        result
            .skipped
            .iter()
            .map(|it| format!("{}: {}", it.jid, it.reason))
            .collect::<Vec<_>>()
            .join("\n"),
    )
}

async fn find_names(fixture: &Fixture, choose: impl FnOnce(&mut AccountSelection)) -> Result<String, OpsError> {
    let mut search = FindAccounts::default();
    choose(&mut search.selection);
    let found = fixture.call(&local(), search).await?;
    assert_eq!(found.total, found.accounts.len());
    let names: Vec<_> = found
        .accounts
        .iter()
        .filter_map(|account| account.jid.split('@').next())
        .collect();
    Ok(names.join(" "))
}

#[tokio::test]
async fn bulk_action_skips_administrators_and_other_hosts() {
    let fixture = populated_fixture().await;
    let host_admin = administrator("chief@one.example", Role::Host("one.example".to_owned()));
    let (changed, skipped) = apply_to_all(&fixture, &host_admin, BulkAction::Lock).await;
    assert_eq!(changed, 2);
    for reason in [
        "owner@one.example: administrator accounts must be changed individually",
        "c@two.example: chief@",
        "gone@one.example: account gone@one.example not found",
    ] {
        assert!(skipped.contains(reason), "{skipped}");
    }
    assert_eq!(find_names(&fixture, |it| it.locked = true).await.unwrap(), "a d");
    for (operation, count) in [("account.lock", 2), ("account.bulk", 1)] {
        let filter = AuditFilter {
            operation: operation.to_owned(),
            ..AuditFilter::default()
        };
        assert_eq!(fixture.storage.audit().list(&filter, 9).await.unwrap().len(), count);
    }
    assert_eq!(apply_to_all(&fixture, &host_admin, BulkAction::Lock).await.0, 0);
    assert_eq!(apply_to_all(&fixture, &host_admin, BulkAction::Unlock).await.0, 2);
    assert_eq!(find_names(&fixture, |it| it.locked = true).await.unwrap(), "");

    assert_eq!(apply_to_all(&fixture, &local(), BulkAction::EndSessions).await.0, 2);
    assert_eq!(apply_to_all(&fixture, &local(), BulkAction::Delete).await.0, 3);
    assert_eq!(find_names(&fixture, |_| {}).await.unwrap(), "owner");
    let owner = administrator("owner@one.example", Role::Owner);
    let own = fixture
        .call(&owner, lock_request("owner@one.example", &PERMANENT_LOCK))
        .await;
    assert!(own.unwrap_err().to_string().contains("lock yourself out"));
}

#[tokio::test]
async fn bulk_add_to_group_sends_one_notification() {
    let fixture = populated_fixture().await;
    let before = *fixture.live.sharing_changes.lock().unwrap();
    let (changed, skipped) = apply_to_all(&fixture, &local(), BulkAction::AddToGroup).await;
    assert!(
        changed == 3 && skipped.contains("c@two.example: group staff at two.example not found"),
        "{skipped}"
    );
    assert_eq!(*fixture.live.sharing_changes.lock().unwrap(), before + 1);
    let staff = |it: &mut AccountSelection| it.group = Some("staff".to_owned());
    assert_eq!(find_names(&fixture, staff).await.unwrap(), "a d owner");
    assert_eq!(find_names(&fixture, |it| it.online = true).await.unwrap(), "a c");
    assert_eq!(apply_to_all(&fixture, &local(), BulkAction::RemoveFromGroup).await.0, 3);
    assert_eq!(find_names(&fixture, staff).await.unwrap(), "");
    let unknown = find_names(&fixture, |it| it.group = Some("stuff".to_owned())).await;
    assert!(matches!(unknown, Err(OpsError::GroupNotFound(_))), "{unknown:?}");
}

#[tokio::test]
async fn new_account_keeps_full_name_and_only_safe_avatars_are_served() {
    let fixture = fixture().await;
    let jid = || "maria@one.example".to_owned();
    let new = |email: &str| AddAccount {
        jid: jid(),
        password: password("secret"),
        full_name: " Maria <Novak> ".to_owned(),
        email: email.to_owned(),
        ..AddAccount::default()
    };
    let rejected = fixture.call(&local(), new("maria")).await;
    assert!(
        matches!(rejected, Err(OpsError::InvalidField { field: "email", .. })),
        "{rejected:?}"
    );
    let account = fixture.call(&local(), new("m@example.org")).await.unwrap();
    assert_eq!(account.name_and_email().unwrap(), "Maria <Novak>, m@example.org");
    let users = || LookUpAccounts {
        jids: vec![format!("{}/phone", jid())],
    };
    assert_eq!(
        fixture.call(&local(), users()).await.unwrap()[&jid()].name,
        account.name
    );
    let other = administrator("chief@two.example", Role::Host("two.example".to_owned()));
    assert!(fixture.call(&other, users()).await.unwrap().is_empty());

    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let id = fixture
        .storage
        .accounts()
        .find(host, "maria")
        .await
        .unwrap()
        .unwrap()
        .id;
    for (content, expected) in [("PHN2Zy8+", None), ("iVBORw0KGgo=", Some("image/png"))] {
        let card = format!(
            "<vCard xmlns='vcard-temp'><PHOTO><TYPE>image/svg+xml</TYPE><BINVAL>{content}</BINVAL></PHOTO></vCard>"
        );
        fixture.storage.vcards().set(id, card.as_bytes(), 999).await.unwrap();
        let avatar = fixture.call(&local(), ShowAvatar { jid: jid() }).await.unwrap();
        assert_eq!(avatar.map(|(kind, _)| kind), expected);
    }
}
