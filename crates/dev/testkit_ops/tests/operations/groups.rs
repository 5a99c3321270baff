use ops::{
    OpsError, Page, Role,
    audit::ListAuditLog,
    groups::{
        AddMembers, ChangeGroup, CreateGroup, DeleteGroup, GrantGroupAdmin, ListGroups, ListMembers, MAX_BULK_LINES,
        RemoveMember, RosterVisibility, Sharing, ShowGroup,
    },
};
use storage::{RosterItem, Subscription};

use crate::{Fixture, administrator, fixture, local};

fn sharing(shown_to: RosterVisibility, viewers: &[&str]) -> Sharing {
    Sharing {
        shown_to,
        viewers: viewers.iter().map(|viewer| (*viewer).to_owned()).collect(),
    }
}

pub(crate) fn make_admin(host: &str, group: &str, jid: &str) -> GrantGroupAdmin {
    GrantGroupAdmin {
        host: host.to_owned(),
        group: group.to_owned(),
        jid: jid.to_owned(),
    }
}

async fn members(fixture: &Fixture, name: &str) -> Vec<String> {
    let (members, next) = fixture
        .call(
            &local(),
            ListMembers {
                host: "one.example".to_owned(),
                group: name.to_owned(),
                ..ListMembers::default()
            },
        )
        .await
        .map(|it| (it.members, it.next))
        .unwrap();
    assert_eq!(next, None);
    members.into_iter().map(|member| member.jid).collect()
}

#[tokio::test]
async fn invalid_member_lines_are_reported_and_valid_ones_added() {
    let fixture = fixture().await;
    for address in ["a@one.example", "b@one.example", "c@two.example"] {
        fixture.add(address).await;
    }
    let members_only = sharing(RosterVisibility::Members, &[]);
    fixture
        .call(
            &local(),
            CreateGroup {
                host: "one.example".to_owned(),
                name: "staff".to_owned(),
                sharing: members_only,
                ..CreateGroup::default()
            },
        )
        .await
        .unwrap();
    let lines = "a\n\n  B@one.example  \nnobody\nc@two.example\na@one.example\n<b>\na@one.example/x\n";
    let added = fixture
        .call(&local(), AddMembers::from_lines("one.example", "staff", lines))
        .await
        .unwrap();
    assert_eq!((added.added, added.already_members), (2, 1));
    let rejected: Vec<(usize, &str)> = added
        .rejected
        .iter()
        .map(|line| (line.line, line.jid.as_str()))
        .collect();
    let expected = [(4, "nobody"), (5, "c@two.example"), (7, "<b>"), (8, "a@one.example/x")];
    assert_eq!(rejected, expected);
    assert_eq!(members(&fixture, "staff").await, ["a@one.example", "b@one.example"]);
    let changes = *fixture.live.sharing_changes.lock().unwrap();
    assert_eq!(
        changes, 2,
        "clients should be notified once for the group and once for its members"
    );
    let too_many = "a\n".repeat(MAX_BULK_LINES + 1);
    let rejected = fixture
        .call(&local(), AddMembers::from_lines("one.example", "staff", &too_many))
        .await;
    assert!(matches!(rejected, Err(OpsError::TooManyLines { .. })), "{rejected:?}");
}

#[tokio::test]
async fn group_administrators_add_only_accounts_that_share_their_presence() {
    let fixture = fixture().await;
    for name in ["admin", "friend", "fan", "idol", "stranger", "shared"] {
        fixture.add(&format!("{name}@one.example")).await;
    }
    let host = "one.example";
    let storage = &fixture.storage;
    let host_id = storage.hosts().find(host).await.unwrap().unwrap();
    for (name, subscription) in [
        ("friend", Subscription::Both),
        ("fan", Subscription::To),
        ("idol", Subscription::From),
    ] {
        let account = storage.accounts().find(host_id, name).await.unwrap().unwrap();
        let entry = RosterItem {
            jid: "admin@one.example".into(),
            subscription,
            listed: true,
            ..RosterItem::default()
        };
        storage.roster().upsert(account.id, entry, 10).await.unwrap();
    }
    let members_only = sharing(RosterVisibility::Members, &[]);
    fixture
        .call(
            &local(),
            CreateGroup {
                host: host.to_owned(),
                name: "staff".to_owned(),
                sharing: members_only,
                ..CreateGroup::default()
            },
        )
        .await
        .unwrap();
    fixture
        .call(&local(), AddMembers::from_lines(host, "staff", "admin"))
        .await
        .unwrap();
    fixture
        .call(&local(), make_admin(host, "staff", "admin"))
        .await
        .unwrap();
    let admin = administrator("admin@one.example", Role::GroupAdmin);
    let lines = "friend\nfan\nidol\nstranger\nnobody\nshared\nadmin";
    let added = fixture
        .call(&admin, AddMembers::from_lines(host, "staff", lines))
        .await
        .unwrap();
    assert_eq!((added.added, added.already_members), (2, 1));
    for (line, name) in added.rejected.iter().zip(["fan", "idol", "stranger", "nobody"]) {
        let reason = format!("{name}@one.example does not share its presence with you: subscribe to each other first");
        assert_eq!((line.jid.as_str(), line.reason.to_string()), (name, reason));
    }
    assert_eq!(added.rejected.len(), 4);
    let present = ["admin@one.example", "friend@one.example", "shared@one.example"];
    assert_eq!(members(&fixture, "staff").await, present);
    // A server administrator needs no presence subscription.
    let added = fixture
        .call(&local(), AddMembers::from_lines(host, "staff", "stranger"))
        .await
        .unwrap();
    assert_eq!(added.added, 1);
}

#[tokio::test]
async fn group_can_be_created_found_changed_and_deleted() {
    let fixture = fixture().await;
    for (name, display) in [("staff", ""), ("a team", "Team"), ("Zoo", "Tiere")] {
        fixture
            .call(
                &local(),
                CreateGroup {
                    host: "one.example".to_owned(),
                    name: name.to_owned(),
                    display_name: display.to_owned(),
                    ..CreateGroup::default()
                },
            )
            .await
            .unwrap();
    }
    let list = async |text: &str, after: &str, limit| {
        let page = ListGroups {
            host: Some("one.example".into()),
            text: text.into(),
            page: Page::after(after, limit),
        };
        let (found, next) = fixture
            .call(&local(), page)
            .await
            .map(|it| (it.groups, it.next))
            .unwrap();
        (found.into_iter().map(|group| group.name).collect::<Vec<_>>(), next)
    };
    assert_eq!(
        list("", "", 2).await,
        (vec!["Zoo".into(), "a team".into()], Some("a team".into()))
    );
    assert_eq!(list("", "a team", 2).await, (vec!["staff".into()], None));
    assert_eq!(list("TIER", "", 9).await.0, ["Zoo"]);

    let staff = fixture
        .call(
            &local(),
            ShowGroup {
                host: "one.example".to_owned(),
                group: "staff".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(staff.display_name, "staff");
    let chosen = sharing(RosterVisibility::Groups, &["Zoo"]);
    fixture
        .call(
            &local(),
            ChangeGroup {
                host: "one.example".to_owned(),
                group: "staff".to_owned(),
                sharing: chosen,
                ..ChangeGroup::default()
            },
        )
        .await
        .unwrap();

    let unknown = sharing(RosterVisibility::Groups, &["nowhere"]);
    let rejected = fixture
        .call(
            &local(),
            ChangeGroup {
                host: "one.example".to_owned(),
                group: "staff".to_owned(),
                sharing: unknown,
                ..ChangeGroup::default()
            },
        )
        .await;
    assert!(
        matches!(
            &rejected,
            Err(OpsError::InvalidField {
                field: "sharing.viewers",
                ..
            })
        ),
        "{rejected:?}"
    );
    let staff = fixture
        .call(
            &local(),
            ShowGroup {
                host: "one.example".to_owned(),
                group: "staff".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        staff.sharing.viewers,
        ["Zoo"],
        "a rejected change should have no effect"
    );

    fixture
        .call(
            &local(),
            DeleteGroup {
                host: "one.example".to_owned(),
                group: "Zoo".to_owned(),
            },
        )
        .await
        .unwrap();
    let staff = fixture
        .call(
            &local(),
            ShowGroup {
                host: "one.example".to_owned(),
                group: "staff".to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(staff.sharing.viewers.is_empty());

    for name in ["", " ", " x", "x ", "a\nb", "\u{ffff}", ".", ".."] {
        let rejected = fixture
            .call(
                &local(),
                CreateGroup {
                    host: "one.example".to_owned(),
                    name: name.to_owned(),
                    ..CreateGroup::default()
                },
            )
            .await;
        assert!(
            matches!(rejected, Err(OpsError::BadGroupName)),
            "{name:?}: {rejected:?}"
        );
    }
    let taken = fixture
        .call(
            &local(),
            CreateGroup {
                host: "one.example".to_owned(),
                name: "staff".to_owned(),
                ..CreateGroup::default()
            },
        )
        .await;
    assert!(matches!(taken, Err(OpsError::GroupExists(_))), "{taken:?}");
}

#[tokio::test]
async fn groups_are_protected_from_other_hosts_and_read_only_administrators() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    fixture
        .call(
            &local(),
            CreateGroup {
                host: "one.example".to_owned(),
                name: "staff".to_owned(),
                ..CreateGroup::default()
            },
        )
        .await
        .unwrap();
    let actor = |role: Role| administrator("chief@two.example", role);
    let host_admin = actor(Role::Host("two.example".into()));
    let reader = actor(Role::ReadOnly);
    fixture
        .call(
            &reader,
            ShowGroup {
                host: "one.example".to_owned(),
                group: "staff".to_owned(),
            },
        )
        .await
        .unwrap();
    let page = ListGroups {
        host: Some("one.example".into()),
        ..ListGroups::default()
    };
    assert!(fixture.call(&host_admin, page).await.is_err());
    assert!(
        fixture
            .call(
                &host_admin,
                ShowGroup {
                    host: "one.example".to_owned(),
                    group: "staff".to_owned()
                }
            )
            .await
            .is_err()
    );
    for actor in [&host_admin, &reader] {
        let host = "one.example";
        let rejected = [
            fixture
                .call(
                    actor,
                    CreateGroup {
                        host: host.to_owned(),
                        name: "new".to_owned(),
                        ..CreateGroup::default()
                    },
                )
                .await
                .err(),
            fixture
                .call(
                    actor,
                    ChangeGroup {
                        host: host.to_owned(),
                        group: "staff".to_owned(),
                        ..ChangeGroup::default()
                    },
                )
                .await
                .err(),
            fixture
                .call(actor, AddMembers::from_lines(host, "staff", "a"))
                .await
                .err(),
            fixture
                .call(
                    actor,
                    RemoveMember {
                        host: host.to_owned(),
                        group: "staff".to_owned(),
                        jid: "a".to_owned(),
                    },
                )
                .await
                .err(),
            fixture.call(actor, make_admin(host, "staff", "a")).await.err(),
            fixture
                .call(
                    actor,
                    DeleteGroup {
                        host: host.to_owned(),
                        group: "staff".to_owned(),
                    },
                )
                .await
                .err(),
        ];
        for (index, rejected) in rejected.iter().enumerate() {
            assert!(
                matches!(rejected, Some(OpsError::PermissionDenied { .. })),
                "{actor}, {index}: {rejected:?}"
            );
        }
    }
    assert!(members(&fixture, "staff").await.is_empty());
}

#[tokio::test]
async fn audit_entry_records_change_before_operation_completes() {
    let fixture = fixture().await;
    fixture.live.storage.set(fixture.storage.clone()).ok().unwrap();
    fixture
        .call(
            &local(),
            CreateGroup {
                host: "one.example".to_owned(),
                name: "staff".to_owned(),
                ..CreateGroup::default()
            },
        )
        .await
        .unwrap();
    assert!(
        fixture
            .call(
                &local(),
                CreateGroup {
                    host: "one.example".to_owned(),
                    name: "staff".to_owned(),
                    ..CreateGroup::default()
                }
            )
            .await
            .is_err()
    );
    fixture
        .call(
            &local(),
            DeleteGroup {
                host: "one.example".to_owned(),
                group: "staff".to_owned(),
            },
        )
        .await
        .unwrap();
    let outcomes = fixture.live.outcomes.lock().unwrap().clone();
    let changed = || Some(storage::AuditLog::CHANGED.to_owned());
    assert_eq!(
        outcomes,
        [changed(), changed()],
        "the failed operation should not record a change"
    );
    let page = ListAuditLog {
        page: Page::first(10),
        ..ListAuditLog::default()
    };
    let operations = fixture.call(&local(), page).await.unwrap().entries;
    let final_outcomes: Vec<&str> = operations
        .iter()
        .filter_map(|operation| operation.outcome.as_deref())
        .collect();
    assert_eq!(
        final_outcomes,
        ["done", "refused: the group staff at one.example already exists", "done"]
    );
    assert!(operations.iter().all(|operation| !operation.is_open()));
}
