//! Account filters and bulk actions.

use ops::{
    Actor, OpsError, Role,
    accounts::{AccountSelection, AddAccount, BulkAction, ChangeAccounts, FindAccounts, ListPeople, ShowPicture},
    groups::CreateGroup,
};
use storage::AuditFilter;

use crate::{FOR_GOOD, Fixture, administrator, fixture, local, lock_of, password};

const EVERYBODY: [&str; 5] = [
    "a@one.example",
    "d@one.example",
    "owner@one.example",
    "c@two.example",
    "gone@one.example",
];

/// Creates four accounts, of which `a` and `c` are online, and the group `staff` on `one.example`.
async fn people() -> Fixture {
    let fixture = fixture().await;
    for address in &EVERYBODY[..4] {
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
async fn change(fixture: &Fixture, actor: &Actor, action: BulkAction) -> (usize, String) {
    let request = ChangeAccounts {
        action,
        accounts: EVERYBODY
            .iter()
            .chain(&EVERYBODY)
            .map(|jid| (*jid).to_owned())
            .collect(),
        group: "staff".to_owned(),
        reason: None,
    };
    let result = fixture.call(actor, request).await.unwrap();
    assert_eq!(result.changed + result.skipped.len(), EVERYBODY.len());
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

async fn found(fixture: &Fixture, choose: impl FnOnce(&mut AccountSelection)) -> Result<String, OpsError> {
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
async fn an_action_for_many_spares_administrators_and_other_hosts() {
    let (fixture, chief) = (
        people().await,
        administrator("chief@one.example", Role::Host("one.example".to_owned())),
    );
    let (changed, skipped) = change(&fixture, &chief, BulkAction::Lock).await;
    assert_eq!(changed, 2);
    for reason in [
        "owner@one.example: it is an administrator",
        "c@two.example: chief@",
        "gone@one.example: there is no account",
    ] {
        assert!(skipped.contains(reason), "{skipped}");
    }
    assert_eq!(found(&fixture, |it| it.locked = true).await.unwrap(), "a d");
    for (operation, count) in [("account.lock", 2), ("account.bulk", 1)] {
        let filter = AuditFilter {
            operation: operation.to_owned(),
            ..AuditFilter::default()
        };
        assert_eq!(fixture.storage.audit().list(&filter, 9).await.unwrap().len(), count);
    }
    assert_eq!(change(&fixture, &chief, BulkAction::Lock).await.0, 0);
    assert_eq!(change(&fixture, &chief, BulkAction::Unlock).await.0, 2);
    assert_eq!(found(&fixture, |it| it.locked = true).await.unwrap(), "");

    assert_eq!(change(&fixture, &local(), BulkAction::EndSessions).await.0, 2);
    assert_eq!(change(&fixture, &local(), BulkAction::Delete).await.0, 3);
    assert_eq!(found(&fixture, |_| {}).await.unwrap(), "owner");
    let owner = administrator("owner@one.example", Role::Owner);
    let own = fixture.call(&owner, lock_of("owner@one.example", &FOR_GOOD)).await;
    assert!(own.unwrap_err().to_string().contains("lock yourself out"));
}

#[tokio::test]
async fn many_accounts_join_a_group_in_one_change() {
    let fixture = people().await;
    let before = *fixture.live.sharing_changes.lock().unwrap();
    let (changed, skipped) = change(&fixture, &local(), BulkAction::AddToGroup).await;
    assert!(
        changed == 3 && skipped.contains("c@two.example: there is no group"),
        "{skipped}"
    );
    assert_eq!(*fixture.live.sharing_changes.lock().unwrap(), before + 1);
    let staff = |it: &mut AccountSelection| it.group = Some("staff".to_owned());
    assert_eq!(found(&fixture, staff).await.unwrap(), "a d owner");
    assert_eq!(found(&fixture, |it| it.online = true).await.unwrap(), "a c");
    assert_eq!(change(&fixture, &local(), BulkAction::RemoveFromGroup).await.0, 3);
    assert_eq!(found(&fixture, staff).await.unwrap(), "");
    let unknown = found(&fixture, |it| it.group = Some("stuff".to_owned())).await;
    assert!(matches!(unknown, Err(OpsError::NoGroup(_))), "{unknown:?}");
}

#[tokio::test]
async fn a_new_account_has_its_name_and_only_a_harmless_picture() {
    let (fixture, jid) = (fixture().await, || "maria@one.example".to_owned());
    let new = |email: &str| AddAccount {
        jid: jid(),
        password: password("secret"),
        full_name: " Maria <Novak> ".to_owned(),
        email: email.to_owned(),
        ..AddAccount::default()
    };
    let refused = fixture.call(&local(), new("maria")).await;
    assert!(
        matches!(refused, Err(OpsError::Invalid { field: "email", .. })),
        "{refused:?}"
    );
    let account = fixture.call(&local(), new("m@example.org")).await.unwrap();
    assert_eq!(account.person().unwrap(), "Maria <Novak>, m@example.org");
    let people = || ListPeople {
        jids: vec![format!("{}/phone", jid())],
    };
    assert_eq!(
        fixture.call(&local(), people()).await.unwrap()[&jid()].name,
        account.name
    );
    let other = administrator("chief@two.example", Role::Host("two.example".to_owned()));
    assert!(fixture.call(&other, people()).await.unwrap().is_empty());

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
        let picture = fixture.call(&local(), ShowPicture { jid: jid() }).await.unwrap();
        assert_eq!(picture.map(|(kind, _)| kind), expected);
    }
}
