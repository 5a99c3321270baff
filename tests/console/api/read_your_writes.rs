//! A node applies a property or host change before it responds, so these tests never poll.

use anyhow::Result;
use protocol::ns;
use serde_json::json;
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    fixture::{Fixture, OTHER},
    hosts::stream_response,
};

/// A node that responded too early would still win the race against the next connection in some rounds.
const ROUNDS: usize = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn property_change_applies_to_next_connection() -> Result<()> {
    let fixture = Fixture::start()?;
    // Invitations would advertise the same stream feature.
    fixture.hearth(&["property", "set", "registration.by_invitation", "false"])?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let address = fixture.server.addresses().c2s_tls;

    for round in 0..ROUNDS {
        for is_enabled in [true, false] {
            let body = json!({ "value": is_enabled });
            block_in_place(|| api_client.put("/properties/registration.enabled", &body)).is(200);

            let (_, features) = Connect::DirectTls(address).open(DOMAIN).await;
            let is_offered = features.find("register", ns::REGISTER_FEATURE).is_some();
            assert_eq!(is_offered, is_enabled, "round {round}");
        }
    }
    Ok(())
}

#[test]
fn host_change_applies_to_next_connection() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let address = fixture.server.addresses().c2s;
    let path = format!("/hosts/{OTHER}/disabled");

    for round in 0..ROUNDS {
        api_client.put(&path, &json!({})).is(204);
        let response = stream_response(address, OTHER)?;
        assert!(response.contains("host-unknown"), "round {round}: {response}");

        api_client.delete(&path).is(204);
        let response = stream_response(address, OTHER)?;
        assert!(!response.contains("host-unknown"), "round {round}: {response}");
    }
    Ok(())
}
