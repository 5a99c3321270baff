//! Warnings about senders that flood.

use std::sync::Arc;

use ops::{LocalSessions, Role, Senders};
use testkit::test_router::{Harness, jid};

use crate::{administrator, reader};

#[tokio::test]
async fn a_warning_names_each_domain_that_keeps_hitting_limits_until_it_is_blocked() {
    let harness = Harness::open().await;
    let router = &harness.router;
    let senders = Senders::new(router.storage().clone(), Arc::new(LocalSessions(router.clone())));
    for (domain, times) in [("a.example", 70), ("b.example", 60), ("honest.example", 5)] {
        for number in 0..times {
            router.note_excess(&jid(&format!("x@s{number}.{domain}")), router::LIMITS[0]);
        }
    }
    let warnings = async || -> Vec<String> {
        let findings = senders.findings().await.unwrap();
        findings.iter().map(|finding| finding.message.to_string()).collect()
    };
    let expected = ["a.example keeps hitting limits", "b.example keeps hitting limits"];
    assert_eq!(warnings().await, expected);
    router.blocklist().set_configured(["a.example".to_owned()]);
    assert_eq!(warnings().await, expected[1..]);

    let list = senders.list(&reader()).await.unwrap();
    assert!(list.senders[0].is_stopped);
    assert_eq!(list.of_domain("chat.b.example"), (0, 60));
    let chief = administrator("chief@localhost", Role::Host("localhost".to_owned()));
    assert_eq!(senders.list(&chief).await.unwrap().senders, []);
}
