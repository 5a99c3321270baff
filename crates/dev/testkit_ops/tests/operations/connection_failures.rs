//! Listing failed client connections across nodes.

use std::{net::Ipv4Addr, sync::Arc};

use auth::{ClientTransport, FailureSnapshot};
use ops::{
    Actor, Command as _, OpsError,
    sessions::{ConnectionFailures, ListConnectionFailures},
};
use protocol::Jid;
use storage::{AccountId, LoginFailure};

use crate::{cluster::FakeCluster, console::console_fixture, permissions::one_example_admin, reader};

/// A reason, an IP address, and the JID of an account or host, which may be empty.
type Failure = (LoginFailure, String, &'static str);

fn failure(reason: LoginFailure, address: &str, jid: &'static str) -> Failure {
    (reason, address.to_owned(), jid)
}

/// Returns the records of a node that has seen these failures.
async fn node(failures: impl IntoIterator<Item = Failure>) -> FailureSnapshot {
    let fixture = console_fixture().await;
    for (reason, address, jid) in failures {
        let authenticator = &fixture.authenticator;
        let attempt = authenticator.begin_connection(ClientTransport::Tcp, address.parse().unwrap());
        if let Ok(jid) = jid.parse::<Jid>() {
            attempt.set_host(jid.to_domain());
            attempt.set_account(jid.local().map(|_| (AccountId::new(1), jid.clone())));
        }
        attempt.fail(reason);
    }
    fixture.authenticator.failed_connections()
}

async fn cluster(nodes: Vec<FailureSnapshot>) -> crate::Fixture {
    let cluster = FakeCluster::default();
    *cluster.failed_connections.lock().unwrap() = nodes;
    let fixture = console_fixture().await;
    fixture.base.with(|parts| parts.cluster = Arc::new(cluster))
}

async fn two_nodes() -> crate::Fixture {
    let script = failure(LoginFailure::TlsRequired, "10.0.0.1", "a@one.example");
    let first = node([
        script.clone(),
        failure(LoginFailure::TlsRequired, "10.0.0.2", "a@two.example"),
        failure(LoginFailure::Timeout, "2001:db8::7", "one.example"),
    ]);
    let second = node([script, failure(LoginFailure::NoData, "192.0.2.1", "")]);
    cluster(vec![first.await, second.await]).await
}

/// Formats each reason as `name total: address×count …`, in alphabetical order.
fn summarize(failures: &ConnectionFailures) -> Vec<String> {
    let mut lines = Vec::new();
    for group in &failures.reasons {
        let clients = group.clients.iter().map(|it| format!(" {}×{}", it.address, it.count));
        lines.push(format!(
            "{} {}:{}",
            group.reason,
            group.count,
            clients.collect::<String>()
        ));
    }
    lines.sort();
    lines
}

async fn search(
    fixture: &crate::Fixture,
    actor: &Actor,
    account: &str,
    address: &str,
) -> Result<Vec<String>, OpsError> {
    let request = ListConnectionFailures {
        account: Some(account.to_owned()),
        address: Some(address.to_owned()),
        reason: None,
    };
    Ok(summarize(&fixture.call(actor, request).await?))
}

#[tokio::test]
async fn failures_are_merged_across_nodes_and_unreachable_nodes_are_named() {
    let fixture = two_nodes().await;
    let request = ListConnectionFailures::default;
    let failures = fixture.call(&reader(), request()).await.unwrap();
    let expected = [
        "no-data 1: 192.0.2.1×1",
        "timeout 1: 2001:db8::7×1",
        "tls-required 3: 10.0.0.1×2 10.0.0.2×1",
    ];
    assert_eq!(summarize(&failures), expected);
    assert_eq!(failures.reasons[2].reason, "no-data", "routine reasons come last");

    let printed = request().print(&failures);
    assert!(printed.text.contains("c2s.plaintext_networks"), "{}", printed.text);
    assert_eq!(printed.note.unwrap(), "results are incomplete; unreachable nodes: 3");
}

#[tokio::test]
async fn failures_are_filtered_by_account_and_network() {
    let fixture = two_nodes().await;
    for (account, address, expected) in [
        ("A@One.example", "", "tls-required 2: 10.0.0.1×2"),
        ("a", "", "tls-required 3: 10.0.0.1×2 10.0.0.2×1"),
        ("", "10.0.0.0/8", "tls-required 3: 10.0.0.1×2 10.0.0.2×1"),
        ("a", "10.0.0.2", "tls-required 1: 10.0.0.2×1"),
        ("", "2001:db8::99", "timeout 1: 2001:db8::7×1"),
    ] {
        let found = search(&fixture, &reader(), account, address).await.unwrap();
        assert_eq!(found, [expected], "{account} {address}");
    }
    let invalid = search(&fixture, &reader(), "", "office").await;
    assert!(matches!(invalid, Err(OpsError::InvalidInput(_))), "{invalid:?}");
}

#[tokio::test]
async fn host_administrator_sees_only_own_host() {
    let fixture = two_nodes().await;
    let admin = one_example_admin();
    let own = "tls-required 2: 10.0.0.1×2";
    let all = search(&fixture, &admin, "", "").await.unwrap();
    assert_eq!(all, ["timeout 1: 2001:db8::7×1", own]);
    for (account, address) in [("a", ""), ("", "0.0.0.0/0")] {
        assert_eq!(search(&fixture, &admin, account, address).await.unwrap(), [own]);
    }
    let foreign = search(&fixture, &admin, "a@two.example", "").await;
    assert!(matches!(foreign, Err(OpsError::PermissionDenied { .. })), "{foreign:?}");
}

#[tokio::test]
async fn flood_does_not_hide_other_clients_from_the_list() {
    let script = failure(LoginFailure::TlsRequired, "10.0.0.1", "one.example");
    let address = |number: u32| Ipv4Addr::from_bits(0x0b00_0000 + number).to_string();
    let flood = (0..1000).map(|number| (LoginFailure::TlsRequired, address(number), "one.example"));
    let fixture = cluster(vec![node([script.clone(), script].into_iter().chain(flood)).await]).await;

    for (reason, listed) in [(None, 20), (Some("tls-required".to_owned()), 129)] {
        let request = ListConnectionFailures {
            reason,
            ..ListConnectionFailures::default()
        };
        let group = fixture.call(&reader(), request).await.unwrap().reasons.remove(0);
        assert_eq!((group.count, group.clients.len()), (1002, listed));
        assert_eq!(group.clients[0].address, "10.0.0.1");
    }
}
