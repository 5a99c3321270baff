//! Authorization identities: a client may only act as its own account, however the JID is spelled (checklist item 83).

use protocol::sasl::FailureCondition;

use crate::world::{PASSWORD, World, summary, tls};

/// Tries an authorization identity with PLAIN and with SCRAM.
async fn check(authzid: &str, is_accepted: bool) {
    let world = World::new().await;
    let expected = if is_accepted {
        Ok("juliet@example.org")
    } else {
        Err(FailureCondition::InvalidAuthzid)
    };
    let plain = world.plain(&tls(), authzid, "juliet", PASSWORD).await;
    assert_eq!(summary(&plain), expected, "PLAIN {authzid:?}");
    let escaped = authzid.replace('=', "=3D").replace(',', "=2C");
    let header = format!("n,a={escaped},");
    let scram = world
        .scram_as(&tls(), "SCRAM-SHA-256", Some(&header), "juliet", PASSWORD)
        .await;
    assert_eq!(summary(&scram), expected, "SCRAM {authzid:?}");
    // With a wrong password the result does not depend on the authorization identity.
    for outcome in [
        world.plain(&tls(), authzid, "juliet", "wrong").await,
        world
            .scram_as(&tls(), "SCRAM-SHA-256", Some(&header), "juliet", "wrong")
            .await,
    ] {
        assert_eq!(summary(&outcome), Err(FailureCondition::NotAuthorized), "{authzid:?}");
    }
}

#[tokio::test]
async fn own_jid_is_accepted_in_any_spelling() {
    for authzid in [
        "juliet@example.org",
        "juliet",
        "Juliet",
        "JULIET@example.org",
        "juliet@EXAMPLE.ORG",
        "juliet@example.org.",
        "\u{ff4a}uliet@example.org",
        "ju\u{ad}liet@example.org",
    ] {
        check(authzid, true).await;
    }
}

#[tokio::test]
async fn other_jids_are_rejected() {
    for authzid in [
        "romeo@example.org",
        "admin@example.org",
        "juliet@example.net",
        "juliet@example.org/balcony",
        "juliet@example.org/",
        "romeo",
        "juliet@example.org@example.org",
        "example.org",
        "juliet@",
        "@example.org",
        "juliet@example.org,romeo@example.org",
        "j\u{fc}liet@example.org",
        "j\u{443}liet@example.org",
    ] {
        check(authzid, false).await;
    }
}
