//! Listing and revoking an account's devices through the admin console, API and CLI.

use anyhow::{Context as _, Result, anyhow};
use protocol::ns;
use serde_json::{Value, json};
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::fixture::{Fixture, PASSWORD};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrator_can_revoke_device() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let jid = format!("alice@{DOMAIN}");
    let stream = connect.log_in(&jid.parse()?, PASSWORD).await;
    let mut client = stream
        .map_err(|it| anyhow!("{it:?}"))?
        .bind("x")
        .await
        .map_err(|it| anyhow!("{it:?}"))?;
    // The device list includes the requesting client, so this request guarantees that the device has been stored.
    let response = client.send_iq("get", None, "<list xmlns='urn:xmpp:cam:0'/>").await;
    assert_eq!(response.get("type"), Some("result"), "{response:?}");

    block_in_place(|| {
        let listed: Value = serde_json::from_str(&fixture.hearth(&["account", "device", "list", &jid, "--json"])?)?;
        assert_eq!(listed[0]["resource"], "x");
        assert_eq!(listed[0]["connected"], true);
        let id = listed[0]["id"].as_str().context("device has no ID")?;
        let api_client = fixture.api_client("owner", &["owner"]);
        let devices = format!("/accounts/{jid}/devices");
        assert_eq!(api_client.get(&devices).json()["devices"][0]["id"], id);
        api_client.delete(&format!("{devices}/0")).is(404);

        let mut owner = fixture.logged_in("owner");
        let page = format!("/accounts/{jid}");
        owner.get(&page).says(200, "has the password");
        let revoked = owner.post("/", &format!("{page}/devices/revoke"), &[("id", id)]);
        let notice = "The device was logged out, but it still has the password. \
                      Change the password to prevent it from logging in again.";
        revoked.confirms(&page, notice);
        let again = api_client.delete(&format!("{devices}/{id}"));
        assert_eq!(again.json(), json!({ "knows_password": true }));
        Ok::<_, anyhow::Error>(())
    })?;
    let error = client
        .wait_for_close()
        .await
        .context("stream closed without an error")?;
    assert!(
        error.find("not-authorized", ns::STREAM_ERRORS).is_some(),
        "{}",
        error.to_xml()
    );
    Ok(())
}
