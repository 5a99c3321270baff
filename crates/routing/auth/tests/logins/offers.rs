//! A connection accepts exactly the mechanisms that were offered on it (checklist items 74 and 89).

use auth::{ConnectionInfo, Settings, TokenUse};
use protocol::sasl::{FailureCondition, Mechanism};

use crate::world::{World, cleartext, fast_settings, outcome, tls, with_certificate};

/// Formats the offered mechanisms, with token mechanisms in brackets.
fn offered(world: &World, connection: &ConnectionInfo) -> String {
    let names = |mechanisms: Vec<Mechanism>| {
        mechanisms
            .iter()
            .map(|name| name.as_str())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let tokens = names(world.authenticator.offered_token_mechanisms(connection));
    format!(
        "{} [{tokens}]",
        names(world.authenticator.offered_mechanisms(connection))
    )
}

/// Tries every mechanism with and without a token, and asserts that exactly the unoffered ones fail with
/// `invalid-mechanism`.
async fn check(settings: Settings, connection: &ConnectionInfo, expected: &str) {
    let world = World::with(settings).await;
    assert_eq!(offered(&world, connection), expected);
    let names = Mechanism::ALL.map(Mechanism::as_str);
    for name in names
        .into_iter()
        .chain(["", "plain", "DIGEST-MD5", "SCRAM-SHA-512", "HT-SHA-256-UNIQ"])
    {
        let token = TokenUse {
            client: Some("phone"),
            counter: None,
        };
        let by_token = world
            .authenticator
            .start_with_token(connection, name, Some(b"!"), token)
            .await;
        for (step, offered) in [
            (
                world.authenticator.start(connection, name, Some(b"\xff")).await,
                world.authenticator.offered_mechanisms(connection),
            ),
            (by_token, world.authenticator.offered_token_mechanisms(connection)),
        ] {
            let is_offered = offered.iter().any(|mechanism| mechanism.as_str() == name);
            let is_invalid = outcome(step).is_err_and(|f| f.condition == FailureCondition::InvalidMechanism);
            assert_eq!(is_invalid, !is_offered, "{name} with {expected}");
        }
    }
}

const TOKENS: &str = "[HT-SHA-256-EXPR HT-SHA-256-ENDP HT-SHA-256-NONE]";
const SCRAM_PLUS: &str = "SCRAM-SHA-256-PLUS SCRAM-SHA-1-PLUS SCRAM-SHA-256 SCRAM-SHA-1";

#[tokio::test]
async fn plain_and_tokens_require_tls() {
    check(fast_settings(), &cleartext(), "SCRAM-SHA-256 SCRAM-SHA-1 []").await;
}

#[tokio::test]
async fn channel_binding_requires_tls() {
    check(
        fast_settings(),
        &ConnectionInfo {
            encrypted: false,
            ..with_certificate(&["juliet@example.org"])
        },
        "SCRAM-SHA-256 SCRAM-SHA-1 []",
    )
    .await;
}

#[tokio::test]
async fn scram_plus_is_offered_over_tls() {
    check(fast_settings(), &tls(), &format!("{SCRAM_PLUS} PLAIN {TOKENS}")).await;
}

#[tokio::test]
async fn mechanisms_without_their_channel_binding_are_not_offered() {
    let no_exporter = ConnectionInfo {
        tls_exporter: None,
        ..tls()
    };
    check(
        fast_settings(),
        &no_exporter,
        &format!("{SCRAM_PLUS} PLAIN [HT-SHA-256-ENDP HT-SHA-256-NONE]"),
    )
    .await;
    let no_binding = ConnectionInfo {
        tls_server_end_point: None,
        ..no_exporter
    };
    check(
        fast_settings(),
        &no_binding,
        "SCRAM-SHA-256 SCRAM-SHA-1 PLAIN [HT-SHA-256-NONE]",
    )
    .await;
}

#[tokio::test]
async fn external_is_offered_if_certificate_names_account_on_host() {
    let with = format!("EXTERNAL {SCRAM_PLUS} PLAIN {TOKENS}");
    let without = format!("{SCRAM_PLUS} PLAIN {TOKENS}");
    for (addresses, expected) in [
        (&["juliet@example.org"][..], &with),
        (&["nobody@example.org"], &with),
        (&["Juliet@EXAMPLE.org", "x@y"], &with),
        (&["juliet@example.net"], &without),
        (&["juliet@example.org/balcony"], &without),
        (&["example.org"], &without),
        (&["@"], &without),
        (&[], &without),
    ] {
        check(fast_settings(), &with_certificate(addresses), expected).await;
    }
    let mapped = format!("{} = juliet@example.org", "03".repeat(32)).parse().unwrap();
    check(
        Settings {
            certificate_accounts: vec![mapped],
            ..fast_settings()
        },
        &with_certificate(&[]),
        &with,
    )
    .await;
}

#[tokio::test]
async fn settings_enable_and_disable_mechanisms() {
    let settings = Settings {
        scram_sha_1: false,
        plain: false,
        external: false,
        fast: false,
        ..fast_settings()
    };
    check(
        settings,
        &with_certificate(&["juliet@example.org"]),
        "SCRAM-SHA-256-PLUS SCRAM-SHA-256 []",
    )
    .await;
    let guests = Settings {
        anonymous_hosts: vec!["example.org".to_owned()],
        ..fast_settings()
    };
    check(guests, &tls(), &format!("{SCRAM_PLUS} PLAIN ANONYMOUS {TOKENS}")).await;
    let elsewhere = Settings {
        anonymous_hosts: vec!["example.net".to_owned()],
        ..fast_settings()
    };
    check(elsewhere, &tls(), &format!("{SCRAM_PLUS} PLAIN {TOKENS}")).await;
}

/// Accounts imported from Prosody only have SCRAM-SHA-1 keys, and some clients never fall back to a second mechanism.
#[tokio::test]
async fn sha_1_only_host_does_not_offer_sha_256() {
    for scram_sha_1 in [true, false] {
        let settings = Settings {
            scram_sha_1,
            scram_sha_1_hosts: vec!["example.org".to_owned()],
            ..fast_settings()
        };
        let expected = format!("SCRAM-SHA-1-PLUS SCRAM-SHA-1 PLAIN {TOKENS}");
        check(settings, &tls(), &expected).await;
    }
    let elsewhere = Settings {
        scram_sha_1_hosts: vec!["example.net".to_owned()],
        ..fast_settings()
    };
    check(elsewhere, &tls(), &format!("{SCRAM_PLUS} PLAIN {TOKENS}")).await;
}

#[tokio::test]
async fn channel_binding_types_depend_on_connection() {
    let world = World::new().await;
    let types = |connection: &ConnectionInfo| {
        world
            .authenticator
            .channel_binding_types(connection)
            .iter()
            .map(|kind| kind.as_str())
            .collect::<Vec<_>>()
    };
    assert_eq!(types(&tls()), ["tls-exporter", "tls-server-end-point"]);
    assert_eq!(
        types(&ConnectionInfo {
            tls_exporter: None,
            ..tls()
        }),
        ["tls-server-end-point"]
    );
    assert!(types(&cleartext()).is_empty());
    assert!(
        types(&ConnectionInfo {
            encrypted: false,
            ..tls()
        })
        .is_empty()
    );
}

#[tokio::test]
async fn new_settings_apply_to_next_login() {
    let world = World::new().await;
    world.authenticator.set_settings(Settings {
        plain: false,
        ..fast_settings()
    });
    assert_eq!(offered(&world, &tls()), format!("{SCRAM_PLUS} {TOKENS}"));
}
