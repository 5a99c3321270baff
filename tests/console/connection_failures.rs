//! Failed client connections in the admin console, the API, the CLI and the log.

use anyhow::Result;
use protocol::{ns, sasl::payload};
use serde_json::Value;
use testkit::client::Connect;
use tests::support::process::{DOMAIN, Server};
use tokio::task::block_in_place;

use crate::fixture::{Fixture, OTHER, eventually};

/// Disconnects after the first SCRAM challenge, as Strophe.js 1.6 does.
pub(crate) async fn abandon_login(server: &Server, host: &str, username: &str) {
    let (mut wire, _) = Connect::DirectTls(server.addresses().c2s_tls).open(host).await;
    let message = payload::encode(format!("n,,n={username},r=abc").as_bytes());
    wire.send(format!(
        "<authenticate xmlns='{}' mechanism='SCRAM-SHA-1'><initial-response>{message}</initial-response>\
         <user-agent><software>&lt;b&gt;Old\nApp</software></user-agent></authenticate>",
        ns::SASL2
    ))
    .await;
    assert!(wire.element().await.is("challenge", ns::SASL2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrator_sees_who_cannot_connect_and_which_setting_helps() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    for (host, username) in [(DOMAIN, "alice"), (DOMAIN, "hunter2"), (OTHER, "carol")] {
        abandon_login(&fixture.server, host, username).await;
    }

    block_in_place(|| {
        let alice = format!("alice@{DOMAIN}");
        let show = || fixture.hearth(&["account", "show", &alice]);
        eventually(|| show().is_ok_and(|shown| shown.contains("gave up during authentication, from 127.0.0.1")))?;

        let api = fixture.api_client("reader", &["read-only"]);
        let abandoned = || api.get("/connection-failures?reason=sasl-abandoned").is(200).json();
        eventually(|| abandoned()["reasons"][0]["count"] == 3)?;
        assert_eq!(abandoned()["reasons"][0]["properties"][0], "sasl.downgrade_protection");
        api.get("/connection-failures?reason=boredom").is(422);

        let printed = fixture.hearth(&["connection", "failures"])?;
        for expected in ["sasl.downgrade_protection", &alice, "direct-tls", "<b>Old App"] {
            assert!(printed.contains(expected), "{expected}: {printed}");
        }
        let json = fixture.hearth(&["connection", "failures", "--account", "carol", "--json"])?;
        let json: Value = serde_json::from_str(&json)?;
        assert_eq!(json["reasons"][0]["count"], 1, "{json}");
        assert_eq!(json["reasons"][0]["clients"][0]["stage"], "authentication", "{json}");

        let log = fixture.hearth(&["log", "--text", "login failed"])?;
        assert!(
            log.contains("gave up during authentication") && log.contains(&alice),
            "{log}"
        );

        let mut owner = fixture.logged_in("owner");
        let page = owner.get("/connection-failures");
        page.says(200, "href=\"/properties/sasl.downgrade_protection\"")
            .says(200, "&#60;b&#62;Old App")
            .says(200, "carol");
        owner
            .get(&format!("/accounts/{alice}"))
            .says(200, "href=\"/connection-failures?account=alice");
        owner
            .get("/connection-failures?address=192.0.2.1")
            .says(200, "No matching failures");
        owner
            .get("/connection-failures?address=office")
            .says(422, "not an IP address or network");
        for text in [&printed, &log, &page.body] {
            assert!(!text.contains("hunter2"), "a name without an account may be a password");
        }

        let page = fixture.logged_in("chief").get("/connection-failures");
        page.says(200, "alice");
        assert!(!page.body.contains("carol"));
        Ok(())
    })
}

#[test]
fn advice_names_only_properties_that_exist() -> Result<()> {
    let fixture = Fixture::start()?;
    let api = fixture.api_client("reader", &["read-only"]);
    for reason in storage::LoginFailure::ALL {
        let (_, properties) = ops::sessions::advice_for(*reason);
        for name in properties {
            api.get(&format!("/properties/{name}")).is(200);
        }
    }
    Ok(())
}
