//! XEP-0494: Client Access Management.

use im::{DeviceSettings, Settings};
use protocol::{Condition, Element, StreamCondition};
use storage::{DeviceActivity, NewToken};
use testkit::{
    stanza_errors::send_expecting_error,
    test_router::{Client, Harness},
};

const JULIET: &str = "juliet@localhost/balcony";
const CAM: &str = "urn:xmpp:cam:0";

/// Fetches the account's client list.
async fn clients(juliet: &mut Client) -> Vec<Element> {
    juliet
        .sends("<iq type='get' id='l'><list xmlns='urn:xmpp:cam:0'/></iq>")
        .await;
    let response = juliet.next_stanza().expect("a response");
    let list = response.find("clients", CAM).expect("the list").to_element();
    list.elements().cloned().collect()
}

fn has(client: &Element, parent: &str, child: &str) -> bool {
    client
        .find(parent, CAM)
        .is_some_and(|parent| parent.find(child, CAM).is_some())
}

#[tokio::test]
async fn list_includes_connected_and_authorized_clients() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let mut chamber = harness.client("juliet@localhost/chamber").await;
    chamber
        .sends(
            "<presence><c xmlns='http://jabber.org/protocol/caps' hash='sha-1' node='https://gajim.org' ver='x'/>\
             </presence>",
        )
        .await;
    assert_eq!(clients(&mut juliet).await.len(), 2);
    chamber.leaves().await;
    let listed = clients(&mut juliet).await;
    let connected: Vec<&str> = listed.iter().filter_map(|client| client.get("connected")).collect();
    assert_eq!(
        connected,
        ["true", "false"],
        "the most recently used client should come first"
    );
    for client in &listed {
        assert!(has(client, "auth", "password"), "{}", client.to_xml());
    }
    let agent = listed[1].find("user-agent", CAM).expect("a user agent");
    assert_eq!(
        agent.find("uri", CAM).map(Element::own_text).as_deref(),
        Some("https://gajim.org")
    );
}

#[tokio::test]
async fn revoking_token_logs_client_out() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    crate::push::enables(&mut phone, "phone", "").await;
    let account = harness.account("juliet@localhost").await;
    let storage = harness.router.storage();
    let token = NewToken {
        mechanism: "HT-SHA-256-EXPR".to_owned(),
        secret: vec![1; 32],
        expires_at: jiff::Timestamp::MAX,
        credentials_version: 0,
        revocations_version: 0,
    };
    let issued = storage.tokens().issue(account.id, "agent", &token, None).await;
    assert!(issued.expect("database call should succeed"));
    let used = DeviceActivity {
        client: "agent".to_owned(),
        resource: "phone".to_owned(),
        software: None,
        name: None,
        credentials_version: None,
        at: storage::time(1),
    };
    let recorded = storage.devices().record(&[(account.id, used)]).await;
    recorded.expect("database call should succeed");
    let listed = clients(&mut juliet).await;
    let with_token = listed
        .iter()
        .find(|client| has(client, "auth", "fast"))
        .expect("the phone");
    assert!(!has(with_token, "auth", "password"));
    let id = with_token.get("id").expect("an id");
    let revoke = format!("<iq type='set' id='r'><revoke xmlns='urn:xmpp:cam:0' id='{id}'/></iq>");
    juliet
        .requests(&revoke, &format!("<iq type='result' id='r' to='{JULIET}'/>"))
        .await;
    let reason = phone.close_error().expect("the stream should be closed");
    assert_eq!(reason.condition, StreamCondition::NotAuthorized);
    let profile = account.profile(storage).await.expect("database call should succeed");
    assert!(profile.push_registrations().is_empty());
    let remaining = storage.tokens().find(account.id, "agent").await;
    assert!(remaining.expect("database call should succeed").is_empty());
    assert_eq!(
        send_expecting_error(&mut juliet, &revoke).await,
        Condition::ItemNotFound
    );
}

#[tokio::test]
async fn client_that_knows_password_cannot_be_revoked() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let mut chamber = harness.client("juliet@localhost/chamber").await;
    for client in clients(&mut juliet).await {
        let id = client.get("id").expect("an id");
        juliet
            .sends(&format!("<iq type='set' id='r'><revoke xmlns='{CAM}' id='{id}'/></iq>"))
            .await;
        let response = juliet.next_stanza().expect("a response").to_xml();
        assert!(response.contains("<password-reset-required "), "{response}");
    }
    assert_eq!(chamber.close_error(), None);
}

#[tokio::test]
async fn other_users_cannot_list_clients() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.client("romeo@localhost/orchard").await;
    let mut guest = harness.guest("guest@localhost/x").await;
    let list = "<iq type='get' id='l'><list xmlns='urn:xmpp:cam:0'/></iq>";
    let to_juliet = list.replace("<iq ", "<iq to='juliet@localhost' ");
    assert_eq!(
        send_expecting_error(&mut romeo, &to_juliet).await,
        Condition::ServiceUnavailable
    );
    assert_eq!(send_expecting_error(&mut guest, list).await, Condition::NotAllowed);
}

#[tokio::test]
async fn client_list_can_be_disabled() {
    let harness = Harness::with_settings(Settings {
        devices: DeviceSettings { retention_days: 0 },
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    let list = "<iq type='get' id='l'><list xmlns='urn:xmpp:cam:0'/></iq>";
    assert_eq!(
        send_expecting_error(&mut juliet, list).await,
        Condition::ServiceUnavailable
    );
    let account = harness.account("juliet@localhost").await;
    let stored = harness.router.storage().devices().list(account.id).await;
    assert!(stored.expect("database call should succeed").is_empty());
}

// The listing story is omitted: other nodes batch their device writes, so the list lags by up to a second.
testkit::across_nodes![
    revoking_token_logs_client_out,
    client_that_knows_password_cannot_be_revoked,
    other_users_cannot_list_clients,
];
