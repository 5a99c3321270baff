//! Warnings, which each administrator can dismiss until they change.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

use ops::{
    Actor, Audit, CertificateInfo, Finding, HealthWarnings, LocalClusterState, OpsError, Role, ServerInfo, ServerLive,
    Servers, Warnings,
};
use storage::{Credentials, NodeStatus, ServerState};
use testkit::databases::Kind;
use text::{Text, text};

use crate::{
    administrator,
    cluster::{ClusterFixture, fixture, local_state},
    local,
    permissions::of_one,
};

/// A server with prepared results of the health checks.
#[derive(Default)]
struct FakeServer {
    health: Mutex<HealthWarnings>,
    certificates: Vec<CertificateInfo>,
    checks: AtomicUsize,
}

impl ServerLive for FakeServer {
    fn info(&self) -> ServerInfo {
        ServerInfo {
            version: String::new(),
            node: String::new(),
            pid: 1,
            started_at: 0,
            database: String::new(),
            listeners: Vec::new(),
            certificates: self.certificates.clone(),
            not_ready: Vec::new(),
            hosts: Vec::new(),
        }
    }

    fn health_warnings(&self) -> HealthWarnings {
        self.health.lock().unwrap().clone()
    }

    fn check_again(&self) {
        self.checks.fetch_add(1, Ordering::Relaxed);
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

impl FakeServer {
    fn find(&self, findings: &[(&'static str, Text)]) {
        let finding = |(severity, message): &(&'static str, Text)| Finding {
            severity,
            subject: text!("DNS"),
            message: message.clone(),
            advice: None,
        };
        *self.health.lock().unwrap() = HealthWarnings {
            looked_at: Some(1),
            is_checking: false,
            findings: findings.iter().map(|it| ("chat1".to_owned(), finding(it))).collect(),
        };
    }
}

fn operations(fixture: &ClusterFixture, live: &Arc<FakeServer>) -> (Servers, Warnings) {
    let servers = Servers::new(fixture.storage.clone(), Arc::clone(live) as _, Arc::default());
    let warnings = Warnings::new(
        fixture.storage.clone(),
        fixture.clustering.clone(),
        servers.clone(),
        Audit::new(fixture.storage.clone(), "chat1".into()),
    );
    (servers, warnings)
}

async fn account(fixture: &ClusterFixture, name: &str, role: Role) -> Actor {
    let host = fixture.storage.hosts().seed(&["one.example"]).await.unwrap()[0].id;
    let accounts = fixture.storage.accounts();
    accounts.create(host, name, &Credentials::default()).await.unwrap();
    administrator(&format!("{name}@one.example"), role)
}

/// The warnings that are not dismissed: ID and text.
async fn shown(warnings: &Warnings, actor: &Actor) -> Vec<(String, String)> {
    let list = warnings.list(actor).await.unwrap().warnings.into_iter();
    let shown = list.filter(|warning| !warning.is_dismissed);
    shown
        .map(|warning| {
            let finding = warning.describe(&|_| "noon".to_owned());
            (warning.id, format!("{}: {}", finding.subject, finding.message))
        })
        .collect()
}

#[tokio::test]
async fn a_warning_is_dismissed_for_one_administrator_until_it_changes() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let (_, warnings) = operations(&fixture, &live);
    let olga = account(&fixture, "olga", Role::Owner).await;
    let rita = account(&fixture, "rita", Role::ReadOnly).await;
    live.find(&[("good", text!("a")), ("warn", text!("b")), ("bad", text!("c"))]);
    let both = shown(&warnings, &olga).await;
    let texts: Vec<_> = both.iter().map(|(_, text)| text.as_str()).collect();
    assert_eq!(texts, ["DNS: c", "DNS: b"], "the worst one is first");

    let (id, _) = &both[0];
    warnings.dismiss(&olga, id).await.unwrap();
    warnings.dismiss(&rita, id).await.unwrap();
    warnings.restore(&rita, id).await.unwrap();
    assert_eq!(shown(&warnings, &olga).await, both[1..]);
    assert_eq!(shown(&warnings, &rita).await, both);
    live.find(&[("bad", text!("d"))]);
    assert_eq!(shown(&warnings, &olga).await.len(), 1, "it has changed");

    let gone = warnings.dismiss(&olga, id).await.unwrap_err().to_string();
    assert_eq!(gone, "this warning has changed, or its cause is gone");
    let (id, _) = shown(&warnings, &olga).await.remove(0);
    let nobody = warnings.dismiss(&local(), &id).await;
    assert!(matches!(nobody, Err(OpsError::Refused(_))), "{nobody:?}");
    let record = fixture.storage.audit().list(&storage::AuditFilter::default(), 50).await;
    let acts: Vec<_> = record.unwrap().into_iter().rev().map(|row| row.act).collect();
    assert_eq!(
        (acts[0].act.as_str(), acts[0].target.as_str(), acts[0].actor.as_str()),
        ("warning.dismiss", "bad: DNS: c", "olga@one.example")
    );
}

#[tokio::test]
async fn a_read_only_token_dismisses_no_warnings() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let (_, warnings) = operations(&fixture, &live);
    let olga = account(&fixture, "olga", Role::Owner).await;
    let token = |role| Actor::Token {
        name: "monitor".into(),
        jid: "olga@one.example".parse().unwrap(),
        role,
        address: None,
        ends_at: None,
    };
    live.find(&[("bad", text!("c"))]);
    let (id, _) = shown(&warnings, &olga).await.remove(0);
    let reader = token(Role::ReadOnly);
    for refused in [
        warnings.dismiss(&reader, &id).await,
        warnings.restore(&reader, &id).await,
    ] {
        assert!(matches!(refused, Err(OpsError::Denied { .. })), "{refused:?}");
    }
    assert_eq!(shown(&warnings, &olga).await.len(), 1);
    warnings.dismiss(&token(Role::Owner), &id).await.unwrap();
    assert_eq!(shown(&warnings, &olga).await, []);
}

#[tokio::test]
async fn a_serious_warning_is_new_once() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let (_, warnings) = operations(&fixture, &live);
    let new = async || {
        let new = warnings.take_new(&local()).await.unwrap().into_iter();
        let texts = new.map(|warning| warning.describe(&|_| String::new()).message.to_string());
        texts.collect::<Vec<_>>()
    };
    live.find(&[("good", text!("a")), ("warn", text!("b")), ("bad", text!("c"))]);
    assert_eq!(new().await, ["c"]);
    live.find(&[("bad", text!("c")), ("bad", text!("d"))]);
    assert_eq!(new().await, ["d"]);
    assert_eq!(new().await, [""; 0]);
}

#[tokio::test]
async fn a_problem_of_several_members_is_one_warning_and_new_once() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let (_, warnings) = operations(&fixture, &live);
    fixture.set_states([local_state(NodeStatus::Member)]);
    live.find(&[("bad", text!("c"))]);
    let (id, text) = shown(&warnings, &local()).await.remove(0);
    assert_eq!(text, "DNS on chat1: c");
    assert_eq!(warnings.take_new(&local()).await.unwrap().len(), 1);
    {
        let findings = &mut live.health.lock().unwrap().findings;
        findings.push(("chat0".to_owned(), findings[0].1.clone()));
    }
    let expected = (id, "DNS on chat0, chat1: c".to_owned());
    assert_eq!(shown(&warnings, &local()).await, [expected]);
    assert_eq!(warnings.take_new(&local()).await.unwrap(), []);
}

#[tokio::test]
async fn a_failed_server_is_a_warning() {
    let fixture = fixture(Kind::Postgres).await;
    let live = Arc::new(FakeServer::default());
    let (_, warnings) = operations(&fixture, &live);
    let here = fixture.register("one", "chat1", NodeStatus::Member).await;
    let other = fixture.register("two", "chat2", NodeStatus::Member).await;
    fixture.set_states([LocalClusterState {
        node: Some(here),
        ..local_state(NodeStatus::Member)
    }]);
    assert_eq!(shown(&warnings, &local()).await, []);
    let cut_off = ServerState {
        node_status: NodeStatus::Fenced,
        addresses: Vec::new(),
    };
    fixture.storage.cluster().heartbeat(other, &cut_off).await.unwrap();
    let found = warnings.list(&local()).await.unwrap().warnings;
    assert_eq!((found.len(), found[0].server()), (1, Some("chat2")));
    let (_, text) = shown(&warnings, &local()).await.remove(0);
    assert_eq!(text, "server chat2: cut off from the cluster: it serves no clients");
}

#[tokio::test]
async fn an_administrator_of_one_host_sees_no_warnings() {
    let fixture = fixture(Kind::Sqlite).await;
    let live = Arc::new(FakeServer::default());
    let (servers, warnings) = operations(&fixture, &live);
    live.find(&[("bad", text!("c"))]);
    let (id, _) = shown(&warnings, &local()).await.remove(0);
    assert!(matches!(warnings.list(&of_one()).await, Err(OpsError::Denied { .. })));
    for refused in [
        warnings.dismiss(&of_one(), &id).await,
        warnings.restore(&of_one(), &id).await,
        servers.check_again(&of_one()),
    ] {
        assert!(matches!(refused, Err(OpsError::Denied { .. })), "{refused:?}");
    }
    assert_eq!(live.checks.load(Ordering::Relaxed), 0);
    servers.check_again(&local()).unwrap();
    assert_eq!(live.checks.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn an_administrator_of_one_host_sees_the_certificates_for_it() {
    let fixture = fixture(Kind::Sqlite).await;
    let certificate = |name: &str| CertificateInfo {
        names: vec![name.to_owned()],
        not_before: 0,
        not_after: 1,
        is_self_signed: false,
        is_ordered: false,
    };
    let names = ["one.example", "*.example", "two.example", "*.one.example"];
    let live = Arc::new(FakeServer {
        certificates: names.map(certificate).into(),
        ..FakeServer::default()
    });
    let (servers, _) = operations(&fixture, &live);
    let seen = servers.here(&of_one()).await.unwrap().certificates;
    assert_eq!(seen, ["one.example", "*.example"].map(certificate));
    assert_eq!(servers.here(&local()).await.unwrap().certificates.len(), names.len());
}
