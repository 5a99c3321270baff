//! Warnings about flooding senders, and cleanup after local spammers.

use antispam::Antispam;
use std::time::Duration;
use testkit_ops::Parts;

use crate::lock_request;
use ops::{
    OpsError, Role, Services,
    abuse::ListSenders,
    accounts::{AccountLock, DeleteAccount, LockAccount, ShowAccount},
};
use testkit::test_router::{Harness, jid};

use crate::{administrator, local, reader};

#[tokio::test]
async fn domain_that_keeps_hitting_limits_raises_warning_until_blocked() {
    let harness = Harness::open().await;
    let router = &harness.router;
    let fixture = services(&harness, true);
    for (domain, times) in [("a.example", 70), ("b.example", 60), ("honest.example", 5)] {
        for number in 0..times {
            router.record_limit_hit(&jid(&format!("x@s{number}.{domain}")), antispam::LIMITS[0]);
        }
    }
    let warnings = async || -> Vec<String> {
        let findings = fixture.sender_findings().await.unwrap();
        findings.iter().map(|finding| finding.message.to_string()).collect()
    };
    let expected = ["a.example keeps hitting limits", "b.example keeps hitting limits"];
    assert_eq!(warnings().await, expected);
    router.blocklist().set_configured_domains(vec!["a.example".to_owned()]);
    assert_eq!(warnings().await, expected[1..]);

    let list = fixture.call(&reader(), ListSenders {}).await.unwrap();
    assert!(list.senders[0].is_stopped);
    assert_eq!(list.domain_totals("chat.b.example"), (0, 60));
    let host_admin = administrator("chief@localhost", Role::Host("localhost".to_owned()));
    assert_eq!(fixture.call(&host_admin, ListSenders {}).await.unwrap().senders, []);
}

#[tokio::test]
async fn bot_that_fills_offline_queue_raises_warning_that_names_cure() {
    for is_contact in [false, true] {
        let harness = Harness::open().await;
        let fixture = services(&harness, true);
        harness.account("juliet@localhost").await;
        if is_contact {
            harness.make_contacts("bot@localhost", "juliet@localhost").await;
        }
        let mut bot = harness.client("bot@localhost/x").await;
        let mut send = async |count| {
            for _ in 0..count {
                bot.sends("<message type='chat' to='juliet@localhost'><body>Alert</body></message>")
                    .await;
            }
            std::iter::from_fn(|| bot.next_stanza()).count()
        };

        assert_eq!(send(500).await, 0);
        assert!(fixture.sender_findings().await.unwrap().is_empty());
        assert_eq!(send(1).await, 1);
        let findings = fixture.sender_findings().await.unwrap();
        let [finding] = &findings[..] else {
            panic!("{findings:?}")
        };
        assert!(finding.message.to_string().contains("bot@localhost"));
        assert!(finding.advice.as_ref().unwrap().to_string().contains("trust.senders"));
    }
}

const EVE: &str = "eve@localhost";

/// Starts a server on which Eve and Steve have each sent Juliet an offline message and a subscription request.
async fn flooded() -> Harness {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    for sender in ["eve@localhost/x", "steve@localhost/x"] {
        let mut client = harness.client(sender).await;
        client
            .sends("<message type='chat' to='juliet@localhost'><body>Buy</body></message>")
            .await;
        client.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
        client.leaves().await;
    }
    harness
}

fn services(harness: &Harness, is_running: bool) -> Services {
    match is_running {
        true => Parts::running(&harness.router, &harness.authenticator).services(),
        false => Parts::new(harness.router.storage(), &harness.authenticator).services(),
    }
}

fn lock_and_purge() -> LockAccount {
    LockAccount {
        jid: EVE.to_owned(),
        delete_pending: true,
        ..LockAccount::default()
    }
}

async fn offline_count_for_juliet(harness: &Harness) -> usize {
    let juliet = harness.account("juliet@localhost").await;
    let log = harness.router.storage().log();
    log.undelivered_messages(juliet.id.into(), None, 9).await.unwrap().len()
}

#[tokio::test]
async fn purging_lock_removes_pending_stanzas_that_plain_lock_keeps() {
    for is_running in [true, false] {
        let harness = flooded().await;
        let fixture = services(&harness, is_running);
        let lock = AccountLock {
            reason: Some("spam".to_owned()),
            until: None,
        };
        fixture.call(&local(), lock_request(EVE, &lock)).await.unwrap();
        let other_host_admin = administrator("chief@example.net", Role::Host("example.net".to_owned()));
        for actor in [reader(), other_host_admin] {
            let rejected = fixture.call(&actor, lock_and_purge()).await;
            assert!(
                matches!(rejected, Err(OpsError::PermissionDenied { .. })),
                "{rejected:?}"
            );
        }
        let own = fixture.call(&administrator(EVE, Role::Owner), lock_and_purge()).await;
        assert!(matches!(own, Err(OpsError::Rejected(_))), "{own:?}");
        let removed = fixture.call(&local(), lock_and_purge()).await.unwrap().removed.unwrap();
        assert_eq!((removed.messages, removed.contact_requests), (1, 1));
        assert_eq!(
            fixture
                .call(&local(), ShowAccount { jid: EVE.to_owned() })
                .await
                .unwrap()
                .lock,
            Some(lock)
        );
        assert_eq!(
            offline_count_for_juliet(&harness).await,
            1,
            "Steve's message should remain"
        );
    }
}

#[tokio::test]
async fn deleted_spammers_messages_can_be_removed() {
    let harness = flooded().await;
    let fixture = services(&harness, true);
    fixture
        .call(&local(), DeleteAccount { jid: EVE.to_owned() })
        .await
        .unwrap();
    assert_eq!(
        fixture
            .call(&local(), lock_and_purge())
            .await
            .unwrap()
            .removed
            .unwrap()
            .messages,
        1
    );
    let again = fixture.call(&local(), lock_and_purge()).await;
    assert!(matches!(again, Err(OpsError::AccountNotFound(_))), "{again:?}");
}

#[tokio::test]
async fn slow_removal_continues_in_background() {
    let harness = flooded().await;
    let eve = jid(EVE);
    let mut removed = antispam::RemovalCounts::default();
    let removal = Antispam::from_router(&harness.router)
        .blocklist
        .remove_sent_by(&eve, &mut removed, Duration::ZERO);
    assert!(!removal.await.unwrap());
    while offline_count_for_juliet(&harness).await > 1 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
