//! The server-wide blocklist, from a user's report through the admin console, API and CLI.

use std::time::Duration;

use anyhow::{Result, anyhow};
use serde_json::{Value, json};
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::fixture::{Fixture, PASSWORD};

async fn alice(fixture: &Fixture) -> Result<Client> {
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let alice = format!("alice@{DOMAIN}").parse()?;
    let stream = connect.log_in(&alice, PASSWORD).await.map_err(|it| anyhow!("{it:?}"))?;
    stream.bind("x").await.map_err(|it| anyhow!("{it:?}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reported_domain_can_be_blocked_with_one_click() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let mut alice = alice(&fixture).await?;
    for jid in ["seller@spam.example/phone", "spam@com", &format!("bob@{DOMAIN}")] {
        let report = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'/>";
        let block = format!("<block xmlns='urn:xmpp:blocking'><item jid='{jid}'>{report}</item></block>");
        alice.send_iq("set", None, &block).await;
    }
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let page = owner.get("/reports");
        page.says(200, r#"name="jid" value="seller@spam.example""#);
        page.says(200, r#"name="jid" value="spam.example""#)
            .says(200, "Lock and clean up: bob@");
        assert!(!page.says(200, r#"value="spam@com""#).body.contains(r#"value="com""#));
        let blocked = owner.post("/", "/blocklist/add", &[("jid", "spam.example"), ("back", "/reports")]);
        blocked.confirms("/reports", "spam.example is blocked.");
        assert!(!owner.get("/reports").body.contains(r#"spam.example">Block"#));
        let own = owner.post("/", "/blocklist/add", &[("jid", DOMAIN)]);
        assert!(own.body.contains("is a local domain"), "{}", own.body);
        let checked = owner.get("/blocklist?check=eve@chat.spam.example");
        checked.says(200, "is blocked by the entry spam.example");

        fixture.hearth(&["s2s", "block", "flood.example"])?;
        fixture.hearth(&["blocklist", "exempt", "friend@spam.example", "--reason", "a customer"])?;
        let listed: Value = serde_json::from_str(&fixture.hearth(&["blocklist", "list", "--json"])?)?;
        assert_eq!(
            (&listed[0]["jid"], &listed[1]["reason"]),
            (&json!("flood.example"), &json!("a customer"))
        );
        let api_client = fixture.api_client("owner", &["owner"]);
        api_client.send("PUT", "/blocklist/bodiless.example", &[], "").is(200);
        api_client.delete("/blocklist/bodiless.example").is(204);
        api_client.delete("/s2s/flood.example/blocked").is(204);
        assert_eq!(api_client.get("/blocklist/flood.example").json()["is_blocked"], false);
        assert!(
            fixture.hearth(&["s2s", "unblock", "friend@spam.example"]).is_err(),
            "unblocking must not remove an exemption"
        );
        fixture.hearth(&["s2s", "block", "flood.example"])?;
        fixture.hearth(&["s2s", "unblock", "flood.example"])?;
        anyhow::Ok(())
    })?;
    let response = alice
        .send_iq("get", Some("eve@spam.example/x"), "<ping xmlns='urn:xmpp:ping'/>")
        .await;
    assert!(response.to_xml().contains("has blocked this address"), "{response:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_blocklist_is_fetched_automatically() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let mut alice = alice(&fixture).await?;
    let service = format!("pubsub.{DOMAIN}");
    let publish = "<publish node='bans'><item id='spam.example'><x xmlns='urn:example'/></item></publish>";
    for request in ["<create node='bans'/>", publish] {
        let request = format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'>{request}</pubsub>");
        let response = alice.send_iq("set", Some(&service), &request).await;
        assert_eq!(response.get("type"), Some("result"), "{response:?}");
    }
    block_in_place(|| {
        fixture.hearth(&["blocklist", "follow", &service, "bans"])?;
        let api_client = fixture.api_client("owner", &["owner"]);
        while api_client.get("/shared-blocklists").json()["lists"][0]["state"] == "new" {
            std::thread::sleep(Duration::from_millis(20));
        }
        let mut owner = fixture.logged_in("owner");
        let page = owner.get("/blocklist?check=eve@spam.example");
        page.says(200, "the list is up to date")
            .says(200, "blocked by the shared blocklist bans");
        let removed = owner.post("/", "/blocklist/unfollow", &[("service", &service), ("node", "bans")]);
        removed.confirms("/blocklist", "The server no longer follows the list.");
        assert!(
            fixture
                .hearth(&["blocklist", "check", "eve@spam.example"])?
                .contains("is not blocked")
        );
        Ok(())
    })
}
