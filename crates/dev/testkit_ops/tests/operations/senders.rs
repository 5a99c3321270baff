//! Warnings about flooding senders, and cleanup after local spammers.

use antispam::Antispam;
use std::time::Duration;
use testkit_ops::Parts;

use crate::lock_of;
use ops::{
    OpsError, Role, Services,
    abuse::ListSenders,
    accounts::{AccountLock, DeleteAccount, LockAccount, ShowAccount},
};
use testkit::test_router::{Harness, jid};

use crate::{administrator, local, reader};

#[tokio::test]
async fn a_warning_names_each_domain_that_keeps_hitting_limits_until_it_is_blocked() {
    let harness = Harness::open().await;
    let router = &harness.router;
    let fixture = services(&harness, true);
    for (domain, times) in [("a.example", 70), ("b.example", 60), ("honest.example", 5)] {
        for number in 0..times {
            router.note_excess(&jid(&format!("x@s{number}.{domain}")), antispam::LIMITS[0]);
        }
    }
    let warnings = async || -> Vec<String> {
        let findings = fixture.sender_findings().await.unwrap();
        findings.iter().map(|finding| finding.message.to_string()).collect()
    };
    let expected = ["a.example keeps hitting limits", "b.example keeps hitting limits"];
    assert_eq!(warnings().await, expected);
    router.blocklist().set_configured(vec!["a.example".to_owned()]);
    assert_eq!(warnings().await, expected[1..]);

    let list = fixture.call(&reader(), ListSenders {}).await.unwrap();
    assert!(list.senders[0].is_stopped);
    assert_eq!(list.of_domain("chat.b.example"), (0, 60));
    let chief = administrator("chief@localhost", Role::Host("localhost".to_owned()));
    assert_eq!(fixture.call(&chief, ListSenders {}).await.unwrap().senders, []);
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

fn stop() -> LockAccount {
    LockAccount {
        jid: EVE.to_owned(),
        remove_waiting: true,
        ..LockAccount::default()
    }
}

async fn waiting_for_juliet(harness: &Harness) -> usize {
    let (juliet, log) = (
        harness.account("juliet@localhost").await,
        harness.router.storage().log(),
    );
    log.undelivered(juliet.id.into(), None, 9).await.unwrap().len()
}

#[tokio::test]
async fn to_stop_a_local_spammer_removes_what_an_ordinary_lock_leaves() {
    for is_running in [true, false] {
        let harness = flooded().await;
        let fixture = services(&harness, is_running);
        let lock = AccountLock {
            reason: Some("spam".to_owned()),
            until: None,
        };
        fixture.call(&local(), lock_of(EVE, &lock)).await.unwrap();
        let other_chief = administrator("chief@example.net", Role::Host("example.net".to_owned()));
        for actor in [reader(), other_chief] {
            let refused = fixture.call(&actor, stop()).await;
            assert!(matches!(refused, Err(OpsError::Denied { .. })), "{refused:?}");
        }
        let own = fixture.call(&administrator(EVE, Role::Owner), stop()).await;
        assert!(matches!(own, Err(OpsError::Refused(_))), "{own:?}");
        let stopped = fixture.call(&local(), stop()).await.unwrap().removed.unwrap();
        assert_eq!((stopped.messages, stopped.contact_requests), (1, 1));
        assert_eq!(
            fixture
                .call(&local(), ShowAccount { jid: EVE.to_owned() })
                .await
                .unwrap()
                .lock,
            Some(lock)
        );
        assert_eq!(waiting_for_juliet(&harness).await, 1, "Steve's message should remain");
    }
}

#[tokio::test]
async fn the_messages_of_a_deleted_spammer_can_be_removed() {
    let harness = flooded().await;
    let fixture = services(&harness, true);
    fixture
        .call(&local(), DeleteAccount { jid: EVE.to_owned() })
        .await
        .unwrap();
    assert_eq!(
        fixture.call(&local(), stop()).await.unwrap().removed.unwrap().messages,
        1
    );
    let again = fixture.call(&local(), stop()).await;
    assert!(matches!(again, Err(OpsError::NoAccount(_))), "{again:?}");
}

#[tokio::test]
async fn a_removal_that_takes_too_long_goes_on_after_the_answer() {
    let (harness, eve, mut removed) = (flooded().await, jid(EVE), antispam::Removed::default());
    let removal = Antispam::of(&harness.router)
        .blocklist
        .remove_sent_by(&eve, &mut removed, Duration::ZERO);
    assert!(!removal.await.unwrap());
    while waiting_for_juliet(&harness).await > 1 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
