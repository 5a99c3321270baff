//! XEP-0215: External Service Discovery.

use im::{ExternalServiceSettings, Settings};
use protocol::{Element, xep::external_services::Credentials};
use testkit::test_router::{Client, Harness};

const ROMEO: &str = "romeo@localhost/orchard";
const SERVICES: &str = "<services xmlns='urn:xmpp:extdisco:2'/>";

/// Creates a harness configured with one STUN server and two TURN servers.
async fn harness(secret: Option<&str>) -> Harness {
    let uris = [
        "stun:calls.example.org",
        "turn:calls.example.org",
        "turns:calls.example.org:443",
    ];
    let external_services = ExternalServiceSettings {
        servers: uris
            .iter()
            .map(|uri| uri.parse().expect("URI should be valid"))
            .collect(),
        secret: secret.map(str::to_owned),
        ..ExternalServiceSettings::default()
    };
    Harness::with_settings(Settings {
        external_services,
        ..Settings::default()
    })
    .await
}

async fn query(client: &mut Client, payload: &str) -> Element {
    client
        .sends(&format!("<iq type='get' id='s' to='localhost'>{payload}</iq>"))
        .await;
    client.next_stanza().expect("every request has a response").to_element()
}

/// Returns each listed service's type and port, and whether it has credentials that match the shared secret.
fn services(response: &Element) -> Vec<(String, String, bool)> {
    let attr = |service: &Element, name: &str| service.get(name).unwrap_or_default().to_owned();
    let found = response.elements().flat_map(Element::elements);
    let found = found.filter(|service| service.get("host") == Some("calls.example.org"));
    found
        .map(|service| {
            let username = attr(service, "username");
            let expected = username.split_once(':').and_then(|(expires, account)| {
                assert_eq!(account, "romeo@localhost");
                let expires = jiff::Timestamp::from_second(expires.parse().ok()?).ok()?;
                Some(Credentials::new("north", account, expires).password)
            });
            let is_signed = expected.is_some_and(|expected| expected == attr(service, "password"));
            (attr(service, "type"), attr(service, "port"), is_signed)
        })
        .collect()
}

fn row(kind: &str, port: &str, is_signed: bool) -> (String, String, bool) {
    (kind.to_owned(), port.to_owned(), is_signed)
}

#[tokio::test]
async fn users_get_services_with_turn_credentials() {
    let harness = harness(Some("north")).await;
    let mut romeo = harness.client(ROMEO).await;
    let stun = row("stun", "3478", false);
    let turn = row("turn", "3478", true);
    let turns = row("turns", "443", true);
    let credentials = |service: &str| format!("<credentials xmlns='urn:xmpp:extdisco:2'>{service}</credentials>");
    for (request, expected) in [
        (SERVICES.to_owned(), vec![stun, turn.clone(), turns.clone()]),
        (
            "<services xmlns='urn:xmpp:extdisco:2' type='turn'/>".to_owned(),
            vec![turn.clone()],
        ),
        ("<services xmlns='urn:xmpp:extdisco:2' type='ftp'/>".to_owned(), vec![]),
        (
            credentials("<service type='turn' host='calls.example.org'/>"),
            vec![turn],
        ),
        (
            credentials("<service type='turns' host='calls.example.org' port='443'/>"),
            vec![turns],
        ),
    ] {
        let response = query(&mut romeo, &request).await;
        assert_eq!(response.get("type"), Some("result"), "{request}");
        assert_eq!(services(&response), expected, "{request}");
    }
    for (service, condition) in [
        ("<service type='stun' host='calls.example.org'/>", "item-not-found"),
        (
            "<service type='turn' host='calls.example.org' port='1'/>",
            "item-not-found",
        ),
        ("<service type='turn' host='example.org'/>", "item-not-found"),
        ("<service type='turn'/>", "bad-request"),
        ("", "bad-request"),
    ] {
        let response = query(&mut romeo, &credentials(service)).await.to_xml();
        assert!(response.contains(&format!("<{condition} ")), "{service}: {response}");
    }
}

#[tokio::test]
async fn legacy_namespace_is_supported() {
    const OLD: &str = "urn:xmpp:extdisco:1";
    let harness = harness(Some("north")).await;
    assert!(harness.router.features().host_features().contains(&OLD));
    let mut romeo = harness.client(ROMEO).await;
    for (request, count) in [
        (format!("<services xmlns='{OLD}'/>"), 3),
        (
            format!("<credentials xmlns='{OLD}'><service type='turn' host='calls.example.org'/></credentials>"),
            1,
        ),
    ] {
        let response = query(&mut romeo, &request).await;
        let found = services(&response);
        let xml = response.to_xml();
        assert_eq!(found.len(), count, "{xml}");
        assert!(found.contains(&row("turn", "3478", true)), "{xml}");
        assert!(xml.contains(OLD) && !xml.contains("extdisco:2"), "{xml}");
    }
}

#[tokio::test]
async fn no_credentials_are_issued_without_secret() {
    let harness = harness(None).await;
    let mut romeo = harness.client(ROMEO).await;
    let response = query(&mut romeo, SERVICES).await;
    assert_eq!(services(&response).len(), 3);
    assert!(!response.to_xml().contains("password"));
    assert!(!response.to_xml().contains("restricted"));
}

#[tokio::test]
async fn remote_users_cannot_list_services() {
    let harness = harness(Some("north")).await;
    let mut romeo = harness.client(ROMEO).await;
    // Use a local client's JID as the remote sender so that the response can be observed.
    harness
        .inject(&format!(
            "<iq type='get' id='s' from='{ROMEO}' to='localhost'>{SERVICES}</iq>"
        ))
        .await;
    let response = romeo.next_stanza().expect("a response").to_xml();
    assert!(
        response.contains("<forbidden ") && !response.contains("calls.example.org"),
        "{response}"
    );
}

#[tokio::test]
async fn service_is_unavailable_without_configured_servers() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let response = query(&mut romeo, SERVICES).await.to_xml();
    assert!(response.contains("<service-unavailable "), "{response}");
    let features = harness.router.features();
    assert!(!features.host_features().contains(&"urn:xmpp:extdisco:2"));
}

#[tokio::test]
async fn guests_get_relays_if_allowed() {
    let harness = harness(Some("north")).await;
    let mut settings = Settings::clone(&harness.settings.load());
    settings.external_services.allows_guests = true;
    harness.settings.store(settings.into());
    let mut guest = harness.guest("guest@localhost/web").await;
    assert!(query(&mut guest, SERVICES).await.to_xml().contains("password="));
    let credentials =
        "<credentials xmlns='urn:xmpp:extdisco:2'><service type='turn' host='calls.example.org'/></credentials>";
    assert!(query(&mut guest, credentials).await.to_xml().contains("password="));
}

#[tokio::test]
async fn guests_get_no_relays() {
    let harness = harness(Some("north")).await;
    let mut guest = harness.guest("guest@localhost/web").await;
    assert_eq!(
        services(&query(&mut guest, SERVICES).await),
        [row("stun", "3478", false)]
    );
    let credentials =
        "<credentials xmlns='urn:xmpp:extdisco:2'><service type='turn' host='calls.example.org'/></credentials>";
    assert!(query(&mut guest, credentials).await.to_xml().contains("<forbidden"));
}
