//! Cluster-wide certificate storage and ACME orders.

use std::time::Duration;

use storage::{AcmeFailure, CertificateOrigin};

use crate::Fixture;

on_every_database!(
    a_certificate_replaces_the_previous_one_and_all_servers_are_notified,
    one_of_two_concurrent_claims_gets_an_order,
    an_expired_claim_is_invalid,
    a_failure_is_stored_until_an_order_succeeds,
    a_challenge_is_available_until_it_expires,
    the_agreement_to_terms_and_the_account_are_stored,
    deleting_a_host_deletes_its_certificate_and_order,
);

const MINUTE: Duration = Duration::from_mins(1);

async fn a_certificate_replaces_the_previous_one_and_all_servers_are_notified(g: Fixture) {
    let (kept, mut changes) = (g.storage.stored_certificates(), g.storage.cluster().changes());
    let host = g.storage.hosts().add("kept.test").await.unwrap();
    let before = changes.changed().await.unwrap().certificates;
    kept.put(host, "one", b"sealed", CertificateOrigin::Import)
        .await
        .unwrap();
    while changes.changed().await.unwrap().certificates == before {}
    kept.put(host, "two", b"other", CertificateOrigin::Acme).await.unwrap();
    let all = kept.list().await.unwrap();
    let [it] = all.as_slice() else {
        panic!("expected exactly one stored certificate")
    };
    assert_eq!((it.domain.as_str(), it.chain.as_str()), ("kept.test", "two"));
    assert_eq!(
        (it.sealed_key.as_slice(), it.source),
        (&b"other"[..], CertificateOrigin::Acme)
    );
    assert_eq!(g.storage.acme().count_sealed().await.unwrap(), 1);
    assert!(kept.remove(host).await.unwrap() && !kept.remove(host).await.unwrap());
}

async fn one_of_two_concurrent_claims_gets_an_order(g: Fixture) {
    let acme = g.storage.acme();
    let host = g.storage.hosts().add("race.test").await.unwrap();
    let (one, other) = tokio::join!(acme.claim(host, "one", MINUTE), acme.claim(host, "other", MINUTE));
    let (one, other) = (one.unwrap(), other.unwrap());
    assert!(one != other, "exactly one concurrent claim should succeed");
    let order = acme.orders().await.unwrap().pop().unwrap();
    assert!(order.is_claimed && order.failures == 0);
    let (mine, theirs) = if one { ("one", "other") } else { ("other", "one") };
    acme.give_up(host, theirs).await.unwrap();
    assert!(
        !acme.claim(host, theirs, MINUTE).await.unwrap(),
        "a claim can only be released by its owner"
    );
    assert!(!acme.succeed(host, theirs, "chain", b"key").await.unwrap());
    assert!(g.storage.stored_certificates().list().await.unwrap().is_empty());
    acme.give_up(host, mine).await.unwrap();
    assert!(acme.claim(host, theirs, MINUTE).await.unwrap());
}

async fn an_expired_claim_is_invalid(g: Fixture) {
    let acme = g.storage.acme();
    let host = g.storage.hosts().add("late.test").await.unwrap();
    assert!(acme.claim(host, "dead", Duration::ZERO).await.unwrap());
    assert!(acme.claim(host, "next", MINUTE).await.unwrap());
    assert!(!acme.succeed(host, "dead", "chain", b"key").await.unwrap());
    assert!(acme.succeed(host, "next", "chain", b"key").await.unwrap());
    assert_eq!(
        g.storage.stored_certificates().list().await.unwrap()[0].source,
        CertificateOrigin::Acme
    );
}

async fn a_failure_is_stored_until_an_order_succeeds(g: Fixture) {
    let acme = g.storage.acme();
    let host = g.storage.hosts().add("fails.test").await.unwrap();
    acme.request_order(host).await.unwrap();
    assert!(acme.orders().await.unwrap()[0].requested_at.is_some());
    for failures in 1..=2 {
        assert!(acme.claim(host, "it", MINUTE).await.unwrap());
        let failure = AcmeFailure {
            why: "no such name",
            next_at: storage::time(70),
            held_until: storage::time(60),
        };
        assert!(acme.fail(host, "it", &failure).await.unwrap());
        assert!(!acme.fail(host, "it", &failure).await.unwrap(), "one failure per claim");
        let order = acme.orders().await.unwrap().pop().unwrap();
        assert_eq!(
            (order.failures, order.next_at, order.held_until),
            (failures, storage::time(70), storage::time(60))
        );
        assert_eq!(order.why.as_deref(), Some("no such name"));
        assert!(order.failed_at.is_some() && order.requested_at.is_none() && !order.is_claimed);
    }
    assert!(acme.claim(host, "it", MINUTE).await.unwrap());
    assert!(acme.succeed(host, "it", "chain", b"key").await.unwrap());
    let order = acme.orders().await.unwrap().pop().unwrap();
    assert_eq!((order.failures, order.failed_at, order.why), (0, None, None));
}

async fn a_challenge_is_available_until_it_expires(g: Fixture) {
    let acme = g.storage.acme();
    acme.put_challenge("token", "before", MINUTE).await.unwrap();
    acme.put_challenge("token", "token.print", MINUTE).await.unwrap();
    acme.put_challenge("late", "late.print", Duration::ZERO).await.unwrap();
    assert_eq!(acme.challenge("token").await.unwrap().as_deref(), Some("token.print"));
    for other in ["late", "TOKEN", "toke", "token ", ""] {
        assert_eq!(acme.challenge(other).await.unwrap(), None, "{other:?}");
    }
    acme.end_challenge("token").await.unwrap();
    assert_eq!(acme.challenge("token").await.unwrap(), None);
    assert!(acme.put_challenge(&"x".repeat(256), "x", MINUTE).await.is_err());
}

async fn the_agreement_to_terms_and_the_account_are_stored(g: Fixture) {
    const DIRECTORY: &str = "https://ca.test/dir";
    let acme = g.storage.acme();
    assert!(!acme.keep_credentials(DIRECTORY, Some(b"early")).await.unwrap());
    acme.agree(DIRECTORY, "https://ca.test/terms/1", "an owner")
        .await
        .unwrap();
    assert!(acme.keep_credentials(DIRECTORY, Some(b"sealed")).await.unwrap());
    acme.agree(DIRECTORY, "https://ca.test/terms/2", "another")
        .await
        .unwrap();
    let account = acme.account(DIRECTORY).await.unwrap().unwrap();
    assert_eq!(
        (account.terms.as_str(), account.agreed_by.as_str()),
        ("https://ca.test/terms/2", "another")
    );
    assert_eq!(account.sealed_credentials.as_deref(), Some(&b"sealed"[..]));
    assert!(acme.account("https://ca.test/").await.unwrap().is_none());
    assert_eq!(acme.count_sealed().await.unwrap(), 1);
    let all = acme.credentials().await.unwrap();
    assert_eq!(all, [(DIRECTORY.to_owned(), b"sealed".to_vec())]);
    assert!(acme.keep_credentials(DIRECTORY, None).await.unwrap());
    assert_eq!(acme.count_sealed().await.unwrap(), 0);
}

async fn deleting_a_host_deletes_its_certificate_and_order(g: Fixture) {
    let acme = g.storage.acme();
    let _stays = g.storage.hosts().add("stays.test").await.unwrap();
    let host = g.storage.hosts().add("goes.test").await.unwrap();
    assert!(acme.claim(host, "it", MINUTE).await.unwrap());
    assert!(acme.succeed(host, "it", "chain", b"key").await.unwrap());
    g.storage.hosts().delete("goes.test").await.unwrap();
    assert!(acme.orders().await.unwrap().is_empty());
    assert!(g.storage.stored_certificates().list().await.unwrap().is_empty());
}
