//! Managing self-registered accounts through the admin console, the API and the CLI.

use anyhow::{Context as _, Result};
use serde_json::json;
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    chromium::{Chromium, DARK_DESKTOP, PHONE, https},
    fixture::{Fixture, OTHER, PASSWORD, home},
};

/// Registers an account in-band and returns the response XML.
async fn register(fixture: &Fixture, host: &str, name: &str) -> String {
    let address = fixture.server.addresses().c2s_tls;
    let (mut wire, _) = Connect::DirectTls(address).open(host).await;
    let form = format!("<username>{name}</username><password>{PASSWORD}</password>");
    let request = format!("<iq type='set' id='r'><query xmlns='jabber:iq:register'>{form}</query></iq>");
    wire.send(request).await;
    wire.element().await.to_xml()
}

#[tokio::test(flavor = "multi_thread")]
async fn admins_see_account_origin_and_review_registrations() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__REGISTRATION__ENABLED", "true")
        .with("HEARTH_PROPERTIES__REGISTRATION__APPROVAL", "true");
    let fixture = block_in_place(|| Fixture::from_home(home, None))?;
    for (host, name) in [(DOMAIN, "ann"), (DOMAIN, "bot"), (OTHER, "eve")] {
        assert!(register(&fixture, host, name).await.contains("type='result'"));
    }
    let console = https(
        fixture
            .server
            .addresses()
            .admin_tls
            .context("console has no TLS listener")?,
    );
    let browser = Chromium::start_trusting(&fixture.server).await?;
    browser.log_in(&console, "owner").await?;
    for (name, path) in [
        ("waiting", "/registrations"),
        ("waiting-account", "/accounts/ann@localhost"),
    ] {
        browser.open(&format!("{console}{path}")).await?;
        browser.check_layout(&[PHONE, DARK_DESKTOP], name).await?;
    }
    browser.close().await?;
    block_in_place(|| {
        let ann = format!("ann@{DOMAIN}");
        let bot = format!("bot@{DOMAIN}");
        let eve = format!("eve@{OTHER}");
        let shown = fixture.hearth(&["account", "show", &ann])?;
        assert!(
            shown.contains("open-registration, from 127.0.0.1, new account until"),
            "{shown}"
        );
        let imported = fixture.hearth(&["account", "show", &format!("alice@{DOMAIN}"), "--json"])?;
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&imported)?["origin"]["source"],
            "import"
        );
        for (network, expected) in [("127.0.0.9/24", 3), ("192.0.2.0/24", 0)] {
            let listed = fixture.hearth(&["registration", "list", "--pending", "--from", network])?;
            assert_eq!(listed.matches("open-registration").count(), expected, "{listed}");
        }

        let mut chief = fixture.logged_in("chief");
        let waiting = "/registrations?waiting=yes";
        chief.get("/accounts").says(200, "New accounts are awaiting approval.");
        let list = chief.get(waiting);
        assert!(!list.says(200, &ann).body.contains(&eve), "eve belongs to another host");
        chief.get("/registrations?network=nonsense").says(422, "192.0.2.0/24");
        chief
            .get(&format!("/accounts/{ann}"))
            .says(200, "Approve")
            .says(200, "from 127.0.0.1");
        let mut decide =
            |action: &str, jid: &str| chief.post("/", &format!("/registrations/{action}"), &[("jid", jid)]);
        assert_eq!(decide("approve", &eve).status, 403);
        decide("approve", &ann).confirms(waiting, "The account was approved.");
        assert!(decide("reject", &ann).body.contains("is not awaiting approval"));
        decide("reject", &bot).confirms(waiting, "The account was rejected and deleted.");
        decide("lift-limits", &ann).confirms(
            &format!("/accounts/{ann}"),
            "The normal limits now apply to this account.",
        );
        fixture.hearth(&["registration", "approve", &eve])?;
        let owner = fixture.api_client("owner", &["owner"]);
        assert_eq!(
            owner.get("/registrations?waiting=true").is(200).json()["registrations"],
            json!([])
        );
        assert_eq!(
            owner.get(&format!("/accounts/{ann}")).json()["origin"]["young_until"],
            json!(null)
        );

        fixture.hearth(&["account", "delete", &ann, "--yes"])?;
        let deleted = fixture.hearth(&["account", "deleted", DOMAIN])?;
        assert!(deleted.contains(&ann) && !deleted.contains(&bot), "{deleted}");
        let rejected = fixture
            .hearth(&["invite", "--host", DOMAIN, "--name", "ann"])
            .unwrap_err();
        assert!(
            format!("{rejected:#}").contains("is reserved by the deleted account"),
            "{rejected:#}"
        );
        let path = "/registrations/deleted";
        chief.get(path).says(200, &ann);
        let released = chief.post("/", path, &[("jid", &ann), ("host", DOMAIN)]);
        released.confirms(&format!("{path}?host={DOMAIN}"), "The JID was released.");
        fixture.hearth(&["invite", "--host", DOMAIN, "--name", "ann"])?;
        Ok(())
    })
}
