//! Statistics on senders who message strangers or exceed limits.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::sync::Arc;

use antispam::{Antispam, SenderKind, Suspicion};
use testkit::{fake_remote_servers::FakeRemoteServers, test_router::Harness};

fn chat(from: &str, to: &str) -> String {
    format!("<message type='chat' from='{from}' to='{to}'><body>hi</body></message>")
}

#[tokio::test]
async fn counts_include_subdomains_and_exclude_contacts() {
    let harness = Harness::open().await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let _juliet = harness.online("juliet@localhost/x").await;
    let before = Antispam::from_router(&harness.router).senders.list().await.senders;
    harness.inject(&chat("romeo@localhost/x", "juliet@localhost")).await;
    assert_eq!(
        Antispam::from_router(&harness.router).senders.list().await.senders,
        before
    );

    for xml in [
        chat("a@spam.example", "juliet@localhost"),
        chat("b@sub.spam.example", "juliet@localhost/x"),
        chat("c@spam.example", "nobody@localhost"),
        "<presence type='subscribe' from='d@spam.example' to='romeo@localhost'/>".to_owned(),
        "<presence from='e@spam.example' to='juliet@localhost'/>".to_owned(),
    ] {
        harness.inject(&xml).await;
    }
    let counts = &Antispam::from_router(&harness.router).senders.list().await.senders[0];
    assert_eq!(
        (counts.origin.as_str(), counts.kind),
        ("spam.example", SenderKind::Domain)
    );
    let numbers = (counts.stanzas, counts.messages, counts.requests, counts.strangers());
    assert_eq!((numbers, counts.suspicion()), ((5, 3, 1, 3), None));
}

#[tokio::test]
async fn flooders_are_flagged_but_colleagues_and_gateways_are_not() {
    let harness = Harness::open().await;
    let others = FakeRemoteServers::attach(&harness.router);
    let _gateway = harness
        .router
        .services()
        .register("gateway.localhost", Arc::new(others));
    harness.account("juliet@localhost").await;
    let mut colleague = harness.client("paris@localhost/x").await;
    let mut spammer = harness.client("tybalt@localhost/x").await;
    for number in 0..120 {
        let local = format!("u{number}@localhost");
        let remote = format!("u{number}@big.example");
        if number < 50 {
            colleague.sends(&chat("paris@localhost/x", &local)).await;
        }
        spammer.sends(&chat("tybalt@localhost/x", &remote)).await;
        harness.inject(&chat("a@wide.example", &local)).await;
        harness.inject(&chat("a@gateway.localhost", &local)).await;
    }
    for number in 0..1_000 {
        let from = format!("u{number}@deep.example");
        harness.inject(&chat(&from, "juliet@localhost")).await;
    }
    let senders = Antispam::from_router(&harness.router).senders.list().await.senders;
    let suspicion = |origin: &str| senders.iter().find(|it| it.origin == origin).unwrap().suspicion();
    assert!(senders.iter().all(|it| it.origin != "gateway.localhost"));
    assert_eq!(suspicion("paris@localhost"), None);
    assert_eq!(suspicion("tybalt@localhost"), Some(Suspicion::ManyStrangers));
    assert_eq!(suspicion("wide.example"), Some(Suspicion::ManyStrangers));
    assert!(suspicion("deep.example").is_some());
}
