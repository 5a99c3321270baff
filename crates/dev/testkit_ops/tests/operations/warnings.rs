//! Health warnings. Each administrator can dismiss a warning until its content changes.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

use i18n::{Text, text};
use ops::{
    Actor, OpsError, Role, Services,
    cluster::LocalClusterState,
    server::{
        Certificate, DismissWarning, Finding, HealthWarnings, LocalNodeHandle, ReadWarnings, RerunChecks,
        RestoreWarning, Server, ServerControl, ShowServer,
    },
};
use storage::{Credentials, HeartbeatState, NodeStatus};
use testkit::databases::Kind;

use crate::{
    administrator,
    cluster::{ClusterFixture, fixture, local_state},
    local,
    permissions::one_example_admin,
};

/// A node with scripted health check results.
#[derive(Default)]
struct FakeServer {
    health: Mutex<HealthWarnings>,
    certificates: Vec<Certificate>,
    checks: AtomicUsize,
}

impl ServerControl for FakeServer {
    fn info(&self) -> Server {
        Server {
            version: String::new(),
            node: String::new(),
            pid: 1,
            started_at: ops::time(0),
            database: String::new(),
            listeners: Vec::new(),
            certificates: self.certificates.clone(),
            not_ready: Vec::new(),
            is_degraded: false,
            hosts: Vec::new(),
        }
    }

    fn health_warnings(&self) -> HealthWarnings {
        self.health.lock().unwrap().clone()
    }

    fn rerun_checks(&self) {
        self.checks.fetch_add(1, Ordering::Relaxed);
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

impl FakeServer {
    fn set_findings(&self, findings: &[(&'static str, Text)]) {
        let finding = |(severity, message): &(&'static str, Text)| Finding {
            severity,
            subject: text!("DNS"),
            message: message.clone(),
            advice: None,
        };
        *self.health.lock().unwrap() = HealthWarnings {
            checked_at: Some(ops::time(1)),
            is_checking: false,
            findings: findings.iter().map(|it| ("chat1".to_owned(), finding(it))).collect(),
            cluster_wide: Vec::new(),
        };
    }
}

fn services_with(fixture: &ClusterFixture, live: &Arc<FakeServer>) -> Services {
    let server = LocalNodeHandle::new(fixture.storage.clone(), Arc::clone(live) as _, Arc::default());
    Services {
        server,
        ..Services::clone(fixture)
    }
}

async fn account(fixture: &ClusterFixture, name: &str, role: Role) -> Actor {
    let host = fixture.storage.hosts().seed(&["one.example"]).await.unwrap()[0].id;
    let accounts = fixture.storage.accounts();
    accounts.create(host, name, &Credentials::default()).await.unwrap();
    administrator(&format!("{name}@one.example"), role)
}

/// Returns the ID and text of each warning that `actor` has not dismissed.
async fn visible_warnings(services: &Services, actor: &Actor) -> Vec<(String, String)> {
    let list = services.call(actor, ReadWarnings).await.unwrap().warnings.into_iter();
    let shown = list.filter(|warning| !warning.is_dismissed);
    shown
        .map(|warning| {
            let finding = warning.describe(&|_| "noon".to_owned());
            (warning.id, format!("{}: {}", finding.subject, finding.message))
        })
        .collect()
}

#[tokio::test]
async fn dismissal_is_per_administrator_until_warning_changes() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let services = services_with(&fixture, &live);
    let olga = account(&fixture, "olga", Role::Owner).await;
    let rita = account(&fixture, "rita", Role::ReadOnly).await;
    live.set_findings(&[("good", text!("a")), ("warn", text!("b")), ("bad", text!("c"))]);
    let both = visible_warnings(&services, &olga).await;
    let texts: Vec<_> = both.iter().map(|(_, text)| text.as_str()).collect();
    assert_eq!(texts, ["DNS: c", "DNS: b"], "the most severe warning should come first");

    let (id, _) = &both[0];
    services
        .call(&olga, DismissWarning { warning: id.clone() })
        .await
        .unwrap();
    services
        .call(&rita, DismissWarning { warning: id.clone() })
        .await
        .unwrap();
    services
        .call(&rita, RestoreWarning { warning: id.clone() })
        .await
        .unwrap();
    assert_eq!(visible_warnings(&services, &olga).await, both[1..]);
    assert_eq!(visible_warnings(&services, &rita).await, both);
    live.set_findings(&[("bad", text!("d"))]);
    assert_eq!(
        visible_warnings(&services, &olga).await.len(),
        1,
        "a changed warning should reappear"
    );

    let gone = services
        .call(&olga, DismissWarning { warning: id.clone() })
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(gone, "this warning has changed or been resolved");
    let (id, _) = visible_warnings(&services, &olga).await.remove(0);
    let without_account = services.call(&local(), DismissWarning { warning: id.clone() }).await;
    assert!(
        matches!(without_account, Err(OpsError::Rejected(_))),
        "{without_account:?}"
    );
    let entries = fixture.storage.audit().list(&storage::AuditFilter::default(), 50).await;
    let operations: Vec<_> = entries.unwrap().into_iter().rev().map(|row| row.details).collect();
    assert_eq!(
        (
            operations[0].operation.as_str(),
            operations[0].target.as_str(),
            operations[0].actor.as_str()
        ),
        ("warning.dismiss", "bad: DNS: c", "olga@one.example")
    );
}

#[tokio::test]
async fn read_only_token_cannot_dismiss_warnings() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let services = services_with(&fixture, &live);
    let olga = account(&fixture, "olga", Role::Owner).await;
    let token = |role| Actor::Token {
        name: "monitor".into(),
        jid: "olga@one.example".parse().unwrap(),
        role,
        address: None,
        expires_at: None,
    };
    live.set_findings(&[("bad", text!("c"))]);
    let (id, _) = visible_warnings(&services, &olga).await.remove(0);
    let reader = token(Role::ReadOnly);
    for rejected in [
        services.call(&reader, DismissWarning { warning: id.clone() }).await,
        services.call(&reader, RestoreWarning { warning: id.clone() }).await,
    ] {
        assert!(
            matches!(rejected, Err(OpsError::PermissionDenied { .. })),
            "{rejected:?}"
        );
    }
    assert_eq!(visible_warnings(&services, &olga).await.len(), 1);
    services
        .call(&token(Role::Owner), DismissWarning { warning: id.clone() })
        .await
        .unwrap();
    assert_eq!(visible_warnings(&services, &olga).await, []);
}

#[tokio::test]
async fn serious_warning_is_reported_as_new_once() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let services = services_with(&fixture, &live);
    let new = async || {
        let new = services.take_new_warnings(&local()).await.unwrap().into_iter();
        let texts = new.map(|warning| warning.describe(&|_| String::new()).message.to_string());
        texts.collect::<Vec<_>>()
    };
    live.set_findings(&[("good", text!("a")), ("warn", text!("b")), ("bad", text!("c"))]);
    assert_eq!(new().await, ["c"]);
    live.set_findings(&[("bad", text!("c")), ("bad", text!("d"))]);
    assert_eq!(new().await, ["d"]);
    assert_eq!(new().await, [""; 0]);
}

#[tokio::test]
async fn same_problem_on_several_nodes_is_one_warning() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let services = services_with(&fixture, &live);
    fixture.set_states([local_state(NodeStatus::Member)]);
    live.set_findings(&[("bad", text!("c"))]);
    let (id, text) = visible_warnings(&services, &local()).await.remove(0);
    assert_eq!(text, "DNS on chat1: c");
    assert_eq!(services.take_new_warnings(&local()).await.unwrap().len(), 1);
    {
        let findings = &mut live.health.lock().unwrap().findings;
        findings.push(("chat0".to_owned(), findings[0].1.clone()));
    }
    let expected = (id, "DNS on chat0, chat1: c".to_owned());
    assert_eq!(visible_warnings(&services, &local()).await, [expected]);
    assert_eq!(services.take_new_warnings(&local()).await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn failed_node_raises_warning() {
    let fixture = fixture(Kind::Postgres).await;
    let live = Arc::new(FakeServer::default());
    let services = services_with(&fixture, &live);
    let this_node = fixture.register("one", "chat1", NodeStatus::Member).await;
    let other = fixture.register("two", "chat2", NodeStatus::Member).await;
    fixture.set_states([LocalClusterState {
        node: Some(this_node),
        ..local_state(NodeStatus::Member)
    }]);
    assert_eq!(visible_warnings(&services, &local()).await, []);
    let fenced = HeartbeatState {
        node_status: NodeStatus::Fenced,
        addresses: Vec::new(),
    };
    fixture.storage.cluster().heartbeat(other, &fenced).await.unwrap();
    let found = services.call(&local(), ReadWarnings).await.unwrap().warnings;
    assert_eq!((found.len(), found[0].node_link_name()), (1, Some("chat2")));
    let (_, text) = visible_warnings(&services, &local()).await.remove(0);
    assert_eq!(text, "node chat2: fenced and not serving clients");
}

#[tokio::test]
async fn host_administrator_cannot_access_warnings() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let services = services_with(&fixture, &live);
    live.set_findings(&[("bad", text!("c"))]);
    let (id, _) = visible_warnings(&services, &local()).await.remove(0);
    assert!(matches!(
        services.call(&one_example_admin(), ReadWarnings).await,
        Err(OpsError::PermissionDenied { .. })
    ));
    for rejected in [
        services
            .call(&one_example_admin(), DismissWarning { warning: id.clone() })
            .await,
        services
            .call(&one_example_admin(), RestoreWarning { warning: id.clone() })
            .await,
        services.call(&one_example_admin(), RerunChecks {}).await,
    ] {
        assert!(
            matches!(rejected, Err(OpsError::PermissionDenied { .. })),
            "{rejected:?}"
        );
    }
    assert_eq!(live.checks.load(Ordering::Relaxed), 0);
    services.call(&local(), RerunChecks {}).await.unwrap();
    assert_eq!(live.checks.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn host_administrator_sees_only_own_certificates() {
    let fixture = fixture(Kind::Sqlite).await;
    let certificate = |name: &str| Certificate {
        names: vec![name.to_owned()],
        not_before: ops::time(0),
        not_after: ops::time(1),
        is_self_signed: false,
        is_acme: false,
    };
    let names = ["one.example", "*.example", "two.example", "*.one.example"];
    let live = Arc::new(FakeServer {
        certificates: names.map(certificate).into(),
        ..FakeServer::default()
    });
    let services = services_with(&fixture, &live);
    let seen = services
        .call(&one_example_admin(), ShowServer {})
        .await
        .unwrap()
        .certificates;
    assert_eq!(seen, ["one.example", "*.example"].map(certificate));
    assert_eq!(
        services.call(&local(), ShowServer {}).await.unwrap().certificates.len(),
        names.len()
    );
}
