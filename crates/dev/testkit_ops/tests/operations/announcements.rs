//! Announcements, session inspection, log access and session list pagination.

use ops::{
    server::{LogFilter, LogLevel, MAX_LEVEL_MINUTES, ReadLog, SetLogLevel},
    sessions::{
        Announce, Audience, EndInspection, InspectSession, InspectionCommand, ReadInspection, SessionFilter,
        SessionOrder,
    },
};
use storage::AuditFilter;
use testkit::databases::Kind;

use crate::{
    FakeSessions,
    cluster::{ClusterFixture, fixture},
    local,
    permissions::one_example_admin,
    reader,
};

/// Returns the operation, target, new value and outcome of each audit entry, oldest first.
async fn audit_entries(fixture: &ClusterFixture) -> Vec<[String; 4]> {
    let rows = fixture.storage.audit().list(&AuditFilter::default(), 50).await.unwrap();
    let listed = rows.into_iter().rev().map(|row| {
        let after = row.details.after.unwrap_or_default();
        let outcome = row.outcome.unwrap_or_default();
        [row.details.operation, row.details.target, after, outcome]
    });
    listed.collect()
}

fn announcement(audience: Audience, body: &str) -> Announce {
    let announce = Announce {
        subject: "Maintenance".into(),
        text: body.into(),
        ..Announce::default()
    };
    match audience {
        Audience::Everybody => announce,
        Audience::Host(host) => Announce {
            host: Some(host),
            ..announce
        },
        Audience::Node(node) => Announce {
            node: Some(node),
            ..announce
        },
        Audience::Accounts(accounts) => Announce {
            accounts: Some(accounts),
            ..announce
        },
    }
}

#[tokio::test]
async fn announcement_needs_permission_for_its_audience() {
    let fixture = fixture(Kind::Sqlite).await;
    let host = |domain: &str| Audience::Host(domain.into());
    let accounts = |jids: &[&str]| Audience::Accounts(jids.iter().map(|jid| (*jid).to_owned()).collect());
    for (actor, audience, is_allowed) in [
        (local(), Audience::Everybody, true),
        (local(), Audience::Node(2), true),
        (one_example_admin(), host("one.example"), true),
        (one_example_admin(), accounts(&["a@one.example"]), true),
        (one_example_admin(), Audience::Everybody, false),
        (one_example_admin(), Audience::Node(2), false),
        (one_example_admin(), host("two.example"), false),
        (
            one_example_admin(),
            accounts(&["a@one.example", "c@two.example"]),
            false,
        ),
        (reader(), Audience::Everybody, false),
        (reader(), host("one.example"), false),
        (local(), accounts(&["a@one.example/resource"]), false),
        (local(), accounts(&["one.example"]), false),
        (local(), accounts(&[]), false),
    ] {
        fixture.live.announced.lock().unwrap().clear();
        let announced = fixture
            .call(&actor, announcement(audience.clone(), "back at ten"))
            .await;
        assert_eq!(announced.is_ok(), is_allowed, "{actor} {audience:?}: {announced:?}");
        let listed = fixture.live.announced.lock().unwrap().clone();
        assert_eq!(listed.len(), usize::from(is_allowed), "{actor} {audience:?}");
    }
    assert!(
        fixture
            .call(&local(), announcement(Audience::Everybody, " "))
            .await
            .is_err()
    );
}

#[tokio::test]
async fn audit_log_records_sessions_reached_by_announcement() {
    let fixture = fixture(Kind::Sqlite).await;
    let reached = fixture
        .call(&local(), announcement(Audience::Node(2), "back at ten"))
        .await
        .unwrap();
    assert_eq!((reached.sessions, reached.unreachable_nodes.len()), (5, 1));
    let listed = fixture.live.announced.lock().unwrap().clone();
    assert_eq!(listed[0].0, Some(2), "the announcement should go only to node 2");
    let expected = [
        "session.announce",
        "node 2",
        "headline: Maintenance: back at ten",
        "done: 5 sessions reached",
    ];
    assert_eq!(audit_entries(&fixture).await, [expected.map(str::to_owned)]);
}

#[tokio::test]
async fn session_inspection_is_owner_only_time_limited_and_audited() {
    let fixture = fixture(Kind::Sqlite).await;
    let online = "a@one.example/x";
    let offline = "b@one.example/x";
    for (actor, jid, minutes) in [
        (one_example_admin(), online, 5),
        (reader(), online, 5),
        (local(), online, 0),
        (local(), online, 31),
        (local(), "a@one.example", 5),
    ] {
        let inspected = fixture
            .call(
                &actor,
                InspectSession {
                    jid: jid.to_owned(),
                    minutes,
                    shows_text: true,
                },
            )
            .await;
        assert!(inspected.is_err(), "{actor} {jid} {minutes}");
    }
    for actor in [one_example_admin(), reader()] {
        assert!(
            fixture
                .call(
                    &actor,
                    ReadInspection {
                        jid: online.to_owned(),
                        after: 0
                    }
                )
                .await
                .is_err(),
            "{actor}"
        );
        assert!(
            fixture
                .call(&actor, EndInspection { jid: online.to_owned() })
                .await
                .is_err(),
            "{actor}"
        );
    }
    assert!(
        fixture.live.inspected.lock().unwrap().is_empty(),
        "no node should have been contacted"
    );

    let missing = fixture
        .call(
            &local(),
            InspectSession {
                jid: offline.to_owned(),
                minutes: 5,
                shows_text: false,
            },
        )
        .await
        .unwrap_err();
    assert_eq!(missing.to_string(), "session b@one.example/x not found");
    fixture
        .call(
            &local(),
            InspectSession {
                jid: online.to_owned(),
                minutes: 30,
                shows_text: false,
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &local(),
            ReadInspection {
                jid: online.to_owned(),
                after: 4,
            },
        )
        .await
        .unwrap();
    fixture
        .call(&local(), EndInspection { jid: online.to_owned() })
        .await
        .unwrap();

    let commands: Vec<_> = fixture
        .live
        .inspected
        .lock()
        .unwrap()
        .iter()
        .map(|it| it.command.clone())
        .collect();
    let open = |secs| InspectionCommand::Open {
        secs,
        shows_text: false,
    };
    assert_eq!(
        commands,
        [
            open(300),
            open(1800),
            InspectionCommand::Read { after: 4 },
            InspectionCommand::Close
        ]
    );

    let operations = audit_entries(&fixture).await;
    let [.., begin, end] = &operations[..] else {
        panic!("{operations:?}")
    };
    assert_eq!(
        begin,
        &["session.inspect", online, "for 30 minutes, text hidden", "done"]
    );
    assert_eq!(end, &["session.inspect.end", online, "", "done"]);
    assert_eq!(operations.len(), 5 + 2 + 3, "{operations:?}");
}

#[tokio::test]
async fn reading_log_needs_server_access_and_changing_level_needs_owner() {
    let fixture = fixture(Kind::Sqlite).await;
    let all = LogFilter {
        after: 4,
        limit: 10,
        ..LogFilter::default()
    };
    assert!(
        fixture
            .call(
                &one_example_admin(),
                ReadLog {
                    node: 1,
                    filter: all.clone()
                }
            )
            .await
            .is_err()
    );
    for actor in [reader(), local()] {
        assert_eq!(
            fixture
                .call(
                    &actor,
                    ReadLog {
                        node: 1,
                        filter: all.clone()
                    }
                )
                .await
                .unwrap()
                .last,
            5
        );
    }
    let timeout = fixture
        .call(&local(), ReadLog { node: 2, filter: all })
        .await
        .unwrap_err();
    assert_eq!(timeout.to_string(), "node 2 is not responding: the request timed out");

    for (actor, target, minutes) in [
        (one_example_admin(), "c2s", 5),
        (reader(), "c2s", 5),
        (local(), "sqlx", 5),
        (local(), "c2s", 0),
        (local(), "c2s", MAX_LEVEL_MINUTES + 1),
    ] {
        let result = fixture
            .call(
                &actor,
                SetLogLevel {
                    node: 1,
                    name: "n1".to_owned(),
                    target: target.to_owned(),
                    level: Some(LogLevel::Debug),
                    minutes,
                },
            )
            .await;
        assert!(result.is_err(), "{actor} {target} {minutes}");
    }
    assert!(
        fixture.live.log_level_changes.lock().unwrap().is_empty(),
        "no node should have been contacted"
    );

    let debug = Some(LogLevel::Debug);
    fixture
        .call(
            &local(),
            SetLogLevel {
                node: 2,
                name: "n2".to_owned(),
                target: "c2s".to_owned(),
                level: debug,
                minutes: 5,
            },
        )
        .await
        .unwrap();
    let request = fixture.live.log_level_changes.lock().unwrap().pop().unwrap();
    assert_eq!((request.0, request.1.target.as_str(), request.1.secs), (2, "c2s", 300));
    let operations = audit_entries(&fixture).await;
    assert_eq!(
        operations.last().unwrap(),
        &["log.level", "c2s on node n2", "debug for 5 minutes", "done"]
    );
    assert_eq!(operations.len(), 6, "{operations:?}");
}

#[test]
fn session_list_paginates_in_every_sort_order() {
    for order in [SessionOrder::Jid, SessionOrder::BoundAt, SessionOrder::Priority] {
        for is_descending in [false, true] {
            let mut filter = SessionFilter {
                order,
                is_descending,
                limit: 1,
                ..SessionFilter::default()
            };
            let mut seen = Vec::new();
            loop {
                let page = ops::sessions::list_local(&FakeSessions::default(), &filter);
                let Some(last) = page.sessions.last() else { break };
                assert_eq!(page.total, 3);
                assert_eq!(
                    last.status,
                    Some(format!("{} is here", last.jid)),
                    "presence details should be included"
                );
                filter.after_sort_key = filter.sort_key(last);
                filter.after.clone_from(&last.jid);
                seen.push(last.jid.clone());
            }
            let mut expected = ["a@one.example/x", "b@one.example/x", "c@two.example/x"];
            if is_descending {
                expected.reverse();
            }
            assert_eq!(seen, expected, "{order:?} {is_descending}");
        }
    }
}
