//! Valid and invalid credentials for every mechanism.

use auth::{ConnectionInfo, Settings, Step};
use protocol::sasl::{FailureCondition, Mechanism, scram::Hash};

use crate::world::{
    HOST, OTHER_HOST, PASSWORD, World, cleartext, fast_settings, outcome, summary, tls, with_certificate,
};

const NOT_AUTHORIZED: Result<&str, FailureCondition> = Err(FailureCondition::NotAuthorized);
const MALFORMED: Result<&str, FailureCondition> = Err(FailureCondition::MalformedRequest);
const INVALID_AUTHZID: Result<&str, FailureCondition> = Err(FailureCondition::InvalidAuthzid);

#[tokio::test]
async fn scram_accepts_only_correct_password() {
    let world = World::new().await;
    for mechanism in ["SCRAM-SHA-1", "SCRAM-SHA-256", "SCRAM-SHA-1-PLUS", "SCRAM-SHA-256-PLUS"] {
        for (user, password, expected) in [
            ("juliet", PASSWORD, Ok("juliet@example.org")),
            ("JULIET", PASSWORD, Ok("juliet@example.org")),
            ("\u{ff4a}uliet", PASSWORD, Ok("juliet@example.org")),
            ("juliet", "r0m30 Myr0m30", NOT_AUTHORIZED),
            ("juliet", "another juliet", NOT_AUTHORIZED),
            ("romeo", PASSWORD, NOT_AUTHORIZED),
            ("nobody", PASSWORD, NOT_AUTHORIZED),
            ("juliet@example.org", PASSWORD, Ok("juliet@example.org")),
            ("Juliet@EXAMPLE.org.", PASSWORD, Ok("juliet@example.org")),
            ("juliet@example.net", PASSWORD, NOT_AUTHORIZED),
            ("juliet@example.net", "another juliet", NOT_AUTHORIZED),
            ("juliet@example.org/balcony", PASSWORD, NOT_AUTHORIZED),
            ("juliet@example.org@example.org", PASSWORD, NOT_AUTHORIZED),
            ("jul iet", PASSWORD, NOT_AUTHORIZED),
            ("jul\u{202e}iet", PASSWORD, NOT_AUTHORIZED),
            ("%", PASSWORD, NOT_AUTHORIZED),
            ("' OR 1=1 --", PASSWORD, NOT_AUTHORIZED),
        ] {
            // Use a fresh fixture for each wrong guess, so that the failures do not block the IP address.
            let world = if expected.is_err() { &World::new().await } else { &world };
            let outcome = world.scram(&tls(), mechanism, user, password).await;
            assert_eq!(summary(&outcome), expected, "{mechanism} {user:?} {password:?}");
            let account = outcome.ok().and_then(|authenticated| authenticated.account_id);
            assert_eq!(account, expected.is_ok().then_some(world.juliet));
        }
    }
}

#[tokio::test]
async fn hosts_do_not_share_accounts() {
    let world = World::new().await;
    let other = ConnectionInfo {
        host: OTHER_HOST.to_owned(),
        ..tls()
    };
    for (connection, password, expected) in [
        (&other, "another juliet", Ok("juliet@example.net")),
        (&other, PASSWORD, NOT_AUTHORIZED),
        (&tls(), "another juliet", NOT_AUTHORIZED),
        (
            &ConnectionInfo {
                host: "example.com".to_owned(),
                ..tls()
            },
            PASSWORD,
            NOT_AUTHORIZED,
        ),
    ] {
        assert_eq!(
            summary(&world.scram(connection, "SCRAM-SHA-256", "juliet", password).await),
            expected
        );
        assert_eq!(
            summary(&world.plain(connection, "", "juliet", password).await),
            expected
        );
    }
}

#[tokio::test]
async fn scram_detects_stripped_channel_binding() {
    let world = World::new().await;
    for (connection, mechanism, header, expected) in [
        (tls(), "SCRAM-SHA-256", "n,,", Ok("juliet@example.org")),
        (tls(), "SCRAM-SHA-256", "y,,", NOT_AUTHORIZED),
        (cleartext(), "SCRAM-SHA-256", "y,,", Ok("juliet@example.org")),
        (tls(), "SCRAM-SHA-256-PLUS", "n,,", MALFORMED),
        (tls(), "SCRAM-SHA-256", "p=tls-exporter,,", MALFORMED),
        // The type is valid, but the client's data belongs to another channel.
        (tls(), "SCRAM-SHA-256-PLUS", "p=tls-server-end-point,,", NOT_AUTHORIZED),
        (tls(), "SCRAM-SHA-256-PLUS", "p=tls-unique,,", MALFORMED),
    ] {
        let outcome = world
            .scram_as(&connection, mechanism, Some(header), "juliet", PASSWORD)
            .await;
        assert_eq!(summary(&outcome), expected, "{mechanism} {header}");
    }
}

#[tokio::test]
async fn scram_challenge_includes_hash_of_offered_mechanisms() {
    let world = World::new().await;
    let message = b"n,,n=juliet,r=abc";
    for (connection, mechanism, list, version) in [
        (
            tls(),
            "SCRAM-SHA-256",
            "PLAIN\x1eSCRAM-SHA-1\x1eSCRAM-SHA-1-PLUS\x1eSCRAM-SHA-256\x1eSCRAM-SHA-256-PLUS\x1f\
             tls-exporter\x1etls-server-end-point",
            ",t=0304",
        ),
        (cleartext(), "SCRAM-SHA-1", "SCRAM-SHA-1\x1eSCRAM-SHA-256", ""),
    ] {
        let step = world.authenticator.start(&connection, mechanism, Some(message)).await;
        let Step::Challenge(challenge, _) = step else {
            panic!("expected a challenge")
        };
        let hash = if mechanism.contains("256") {
            Hash::Sha256
        } else {
            Hash::Sha1
        };
        let expected = protocol::sasl::payload::encode(&hash.digest(list.as_bytes()));
        let challenge = String::from_utf8(challenge).unwrap();
        assert!(challenge.ends_with(&format!(",h={expected}{version}")), "{challenge}");
    }
}

#[tokio::test]
async fn every_challenge_has_fresh_nonce() {
    let world = World::new().await;
    let mut seen = std::collections::HashSet::new();
    for _ in 0..100 {
        let step = world
            .authenticator
            .start(&tls(), "SCRAM-SHA-256", Some(b"n,,n=juliet,r=abc"))
            .await;
        let Step::Challenge(challenge, _) = step else {
            panic!("expected a challenge")
        };
        let challenge = String::from_utf8(challenge).unwrap();
        let nonce = challenge
            .strip_prefix("r=abc")
            .unwrap()
            .split(',')
            .next()
            .unwrap()
            .to_owned();
        assert_eq!(nonce.len(), 24, "144 bits");
        assert!(seen.insert(nonce));
    }
}

#[tokio::test]
async fn plain_accepts_only_correct_password() {
    let world = World::new().await;
    for (user, password, expected) in [
        ("juliet", PASSWORD, Ok("juliet@example.org")),
        ("Juliet", PASSWORD, Ok("juliet@example.org")),
        // SASLprep maps NO-BREAK SPACE to a space.
        ("juliet", "r0m30\u{a0}myr0m30", Ok("juliet@example.org")),
        ("juliet", "r0m30", NOT_AUTHORIZED),
        ("nobody", PASSWORD, NOT_AUTHORIZED),
        ("juliet@example.org", PASSWORD, Ok("juliet@example.org")),
        ("juliet@example.net", PASSWORD, NOT_AUTHORIZED),
        ("@example.org", PASSWORD, NOT_AUTHORIZED),
        ("juliet", "\u{7}", NOT_AUTHORIZED),
        ("juliet", &"x".repeat(2_000), NOT_AUTHORIZED),
        ("juliet", &"x".repeat(20_000), MALFORMED),
        ("", PASSWORD, MALFORMED),
        ("juliet", "", MALFORMED),
        ("juliet", "a\0b", MALFORMED),
    ] {
        assert_eq!(
            summary(&world.plain(&tls(), "", user, password).await),
            expected,
            "{user} {password:?}"
        );
    }
}

#[tokio::test]
async fn plain_works_with_sha_1_keys_only() {
    let world = World::new().await;
    let mut credentials = world.authenticator.derive_credentials("old password").await.unwrap();
    credentials.sha256 = None;
    world
        .storage
        .accounts()
        .create(world.host, "imported", &credentials)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        summary(&world.plain(&tls(), "", "imported", "old password").await),
        Ok("imported@example.org")
    );
    assert_eq!(
        summary(&world.plain(&tls(), "", "imported", "new password").await),
        NOT_AUTHORIZED
    );
}

#[tokio::test]
async fn account_without_keys_rejects_every_password() {
    let world = World::new().await;
    world
        .storage
        .accounts()
        .create(world.host, "service", &storage::Credentials::default())
        .await
        .unwrap()
        .unwrap();
    for password in ["", " ", "service", "\u{ad}"] {
        assert!(world.plain(&tls(), "", "service", password).await.is_err());
        assert!(world.scram(&tls(), "SCRAM-SHA-256", "service", password).await.is_err());
    }
}

#[tokio::test]
async fn external_accepts_only_accounts_in_certificate() {
    let world = World::new().await;
    let two = ["juliet@example.org", "romeo@example.org", "juliet@example.net"];
    for (addresses, authzid, expected) in [
        (&["juliet@example.org"][..], "", Ok("juliet@example.org")),
        (&["Juliet@Example.ORG"], "", Ok("juliet@example.org")),
        (&["juliet@example.org"], "juliet@example.org", Ok("juliet@example.org")),
        (&["juliet@example.org"], "JULIET@example.org", Ok("juliet@example.org")),
        (&["juliet@example.org"], "romeo@example.org", INVALID_AUTHZID),
        (&["juliet@example.org"], "juliet@example.net", INVALID_AUTHZID),
        (&["juliet@example.org"], "juliet@example.org/balcony", INVALID_AUTHZID),
        (&["juliet@example.org"], "juliet", Ok("juliet@example.org")),
        (&["juliet@example.org"], "romeo", INVALID_AUTHZID),
        (&["juliet@example.org"], "@", INVALID_AUTHZID),
        (
            &["juliet@example.org", "juliet@example.org"],
            "",
            Ok("juliet@example.org"),
        ),
        (&two, "", INVALID_AUTHZID),
        (&two, "romeo@example.org", Ok("romeo@example.org")),
        (&two, "juliet@example.net", INVALID_AUTHZID),
        (&["nobody@example.org"], "", NOT_AUTHORIZED),
        (&["juliet@example.org"], "\0", MALFORMED),
    ] {
        let outcome = world
            .one_message(&with_certificate(addresses), "EXTERNAL", authzid.as_bytes())
            .await;
        assert_eq!(summary(&outcome), expected, "{addresses:?} {authzid:?}");
    }
}

#[tokio::test]
async fn external_uses_configured_certificate_mapping() {
    let mapped = format!("{} = romeo@example.org", "03".repeat(32)).parse().unwrap();
    let world = World::with(Settings {
        certificate_accounts: vec![mapped],
        ..fast_settings()
    })
    .await;
    assert_eq!(
        summary(&world.one_message(&with_certificate(&[]), "EXTERNAL", b"").await),
        Ok("romeo@example.org")
    );
}

#[tokio::test]
async fn guest_gets_unique_jid_and_no_account() {
    let world = World::with(Settings {
        anonymous_hosts: vec![HOST.to_owned()],
        ..fast_settings()
    })
    .await;
    let mut seen = std::collections::HashSet::new();
    for trace in [&b""[..], b"sirhc"] {
        let guest = world.one_message(&tls(), "ANONYMOUS", trace).await.unwrap();
        assert_eq!((guest.account_id, guest.mechanism), (None, Mechanism::Anonymous));
        assert_eq!((guest.jid.domain(), guest.jid.local().map(str::len)), (HOST, Some(32)));
        assert!(guest.jid.is_bare() && seen.insert(guest.jid));
    }
    assert_eq!(
        summary(&world.one_message(&tls(), "ANONYMOUS", b"\xff").await),
        MALFORMED
    );
}

#[tokio::test]
async fn missing_initial_response_triggers_empty_challenge() {
    let world = World::with(Settings {
        anonymous_hosts: vec![HOST.to_owned()],
        ..fast_settings()
    })
    .await;
    let connection = with_certificate(&["juliet@example.org"]);
    let guest = outcome(world.authenticator.start(&connection, "ANONYMOUS", None).await);
    assert_eq!(
        guest.unwrap().account_id,
        None,
        "ANONYMOUS should succeed without a challenge (XEP-0175 §3)"
    );
    for (mechanism, message) in [("PLAIN", format!("\0juliet\0{PASSWORD}")), ("EXTERNAL", String::new())] {
        let step = world.authenticator.start(&connection, mechanism, None).await;
        let Step::Challenge(challenge, exchange) = step else {
            panic!("expected a challenge for {mechanism}")
        };
        assert!(challenge.is_empty());
        let authenticated = outcome(exchange.respond(message.as_bytes()).await).unwrap();
        assert_eq!(authenticated.jid.as_str(), "juliet@example.org");
    }
    let step = world.authenticator.start(&connection, "SCRAM-SHA-256", None).await;
    let Step::Challenge(_, exchange) = step else {
        panic!("expected a challenge for SCRAM")
    };
    let step = exchange.respond(b"n,,n=juliet,r=abc").await;
    assert!(matches!(step, Step::Challenge(challenge, _) if challenge.starts_with(b"r=abc")));
}

#[tokio::test]
async fn empty_initial_response_is_malformed() {
    let world = World::new().await;
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-1-PLUS", "PLAIN"] {
        assert_eq!(
            summary(&world.one_message(&tls(), mechanism, b"").await),
            MALFORMED,
            "{mechanism}"
        );
    }
}
