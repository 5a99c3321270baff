//! Cluster-wide certificate storage and ACME orders.

use std::time::Duration;

use storage::{AcmeFailure, CertificateOrigin};

use crate::Fixture;

on_every_database!(
    new_certificate_replaces_previous_and_notifies_nodes,
    only_one_concurrent_claim_wins_order,
    expired_claim_is_invalid,
    failure_is_kept_until_order_succeeds,
    challenge_is_available_until_expiry,
    terms_agreement_and_account_round_trip,
    deleting_host_deletes_certificate_and_order,
);

const MINUTE: Duration = Duration::from_mins(1);

async fn new_certificate_replaces_previous_and_notifies_nodes(fx: Fixture) {
    let store = fx.storage.stored_certificates();
    let mut changes = fx.storage.cluster().changes();
    let host = fx.storage.hosts().add("kept.test").await.unwrap();
    let before = changes.changed().await.unwrap().certificates;
    store
        .put(host, "one", b"sealed", CertificateOrigin::Import)
        .await
        .unwrap();
    while changes.changed().await.unwrap().certificates == before {}
    store.put(host, "two", b"other", CertificateOrigin::Acme).await.unwrap();
    let all = store.list().await.unwrap();
    let [certificate] = all.as_slice() else {
        panic!("expected exactly one stored certificate")
    };
    assert_eq!(
        (certificate.domain.as_str(), certificate.chain.as_str()),
        ("kept.test", "two")
    );
    assert_eq!(
        (certificate.sealed_key.as_slice(), certificate.origin),
        (&b"other"[..], CertificateOrigin::Acme)
    );
    assert_eq!(fx.storage.acme().count_sealed().await.unwrap(), 1);
    assert!(store.remove(host).await.unwrap() && !store.remove(host).await.unwrap());
}

async fn only_one_concurrent_claim_wins_order(fx: Fixture) {
    let acme = fx.storage.acme();
    let host = fx.storage.hosts().add("race.test").await.unwrap();
    let (one, other) = tokio::join!(acme.claim(host, "one", MINUTE), acme.claim(host, "other", MINUTE));
    let one = one.unwrap();
    let other = other.unwrap();
    assert!(one != other, "exactly one concurrent claim should succeed");
    let order = acme.orders().await.unwrap().pop().unwrap();
    assert!(order.is_claimed && order.failures == 0);
    let (winner, loser) = if one { ("one", "other") } else { ("other", "one") };
    acme.release_claim(host, loser).await.unwrap();
    assert!(
        !acme.claim(host, loser, MINUTE).await.unwrap(),
        "a claim can only be released by its owner"
    );
    assert!(!acme.record_success(host, loser, "chain", b"key").await.unwrap());
    assert!(fx.storage.stored_certificates().list().await.unwrap().is_empty());
    acme.release_claim(host, winner).await.unwrap();
    assert!(acme.claim(host, loser, MINUTE).await.unwrap());
}

async fn expired_claim_is_invalid(fx: Fixture) {
    let acme = fx.storage.acme();
    let host = fx.storage.hosts().add("late.test").await.unwrap();
    assert!(acme.claim(host, "dead", Duration::ZERO).await.unwrap());
    assert!(acme.claim(host, "next", MINUTE).await.unwrap());
    assert!(!acme.record_success(host, "dead", "chain", b"key").await.unwrap());
    assert!(acme.record_success(host, "next", "chain", b"key").await.unwrap());
    assert_eq!(
        fx.storage.stored_certificates().list().await.unwrap()[0].origin,
        CertificateOrigin::Acme
    );
}

async fn failure_is_kept_until_order_succeeds(fx: Fixture) {
    let acme = fx.storage.acme();
    let host = fx.storage.hosts().add("fails.test").await.unwrap();
    acme.request_order(host).await.unwrap();
    assert!(acme.orders().await.unwrap()[0].requested_at.is_some());
    for failures in 1..=2 {
        assert!(acme.claim(host, "it", MINUTE).await.unwrap());
        let failure = AcmeFailure {
            error: "no such name",
            next_at: storage::time(70),
            retry_after: storage::time(60),
        };
        assert!(acme.record_failure(host, "it", &failure).await.unwrap());
        assert!(
            !acme.record_failure(host, "it", &failure).await.unwrap(),
            "one failure per claim"
        );
        let order = acme.orders().await.unwrap().pop().unwrap();
        assert_eq!(
            (order.failures, order.next_at, order.retry_after),
            (failures, storage::time(70), storage::time(60))
        );
        assert_eq!(order.error.as_deref(), Some("no such name"));
        assert!(order.failed_at.is_some() && order.requested_at.is_none() && !order.is_claimed);
    }
    assert!(acme.claim(host, "it", MINUTE).await.unwrap());
    assert!(acme.record_success(host, "it", "chain", b"key").await.unwrap());
    let order = acme.orders().await.unwrap().pop().unwrap();
    assert_eq!((order.failures, order.failed_at, order.error), (0, None, None));
}

async fn challenge_is_available_until_expiry(fx: Fixture) {
    let acme = fx.storage.acme();
    acme.put_challenge("token", "before", MINUTE).await.unwrap();
    acme.put_challenge("token", "token.print", MINUTE).await.unwrap();
    acme.put_challenge("late", "late.print", Duration::ZERO).await.unwrap();
    assert_eq!(acme.challenge("token").await.unwrap().as_deref(), Some("token.print"));
    for other in ["late", "TOKEN", "toke", "token ", ""] {
        assert_eq!(acme.challenge(other).await.unwrap(), None, "{other:?}");
    }
    acme.delete_challenge("token").await.unwrap();
    assert_eq!(acme.challenge("token").await.unwrap(), None);
    assert!(acme.put_challenge(&"x".repeat(256), "x", MINUTE).await.is_err());
}

async fn terms_agreement_and_account_round_trip(fx: Fixture) {
    const DIRECTORY: &str = "https://ca.test/dir";
    let acme = fx.storage.acme();
    assert!(!acme.set_credentials(DIRECTORY, Some(b"early")).await.unwrap());
    acme.accept_terms(DIRECTORY, "https://ca.test/terms/1", "an owner")
        .await
        .unwrap();
    assert!(acme.set_credentials(DIRECTORY, Some(b"sealed")).await.unwrap());
    acme.accept_terms(DIRECTORY, "https://ca.test/terms/2", "another")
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
    assert!(acme.set_credentials(DIRECTORY, None).await.unwrap());
    assert_eq!(acme.count_sealed().await.unwrap(), 0);
}

async fn deleting_host_deletes_certificate_and_order(fx: Fixture) {
    let acme = fx.storage.acme();
    let _other_host = fx.storage.hosts().add("stays.test").await.unwrap();
    let host = fx.storage.hosts().add("goes.test").await.unwrap();
    assert!(acme.claim(host, "it", MINUTE).await.unwrap());
    assert!(acme.record_success(host, "it", "chain", b"key").await.unwrap());
    fx.storage.hosts().delete("goes.test").await.unwrap();
    assert!(acme.orders().await.unwrap().is_empty());
    assert!(fx.storage.stored_certificates().list().await.unwrap().is_empty());
}
