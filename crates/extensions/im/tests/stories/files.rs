//! XEP-0363: users request upload slots from their host's upload service.

use std::sync::Arc;

use im::UploadService;
use router::Registration;
use testkit::{
    test_router::{Client, Harness},
    uploads::Uploads,
};
use uploads::Settings;

const ROMEO: &str = "romeo@localhost/orchard";

struct Fixture {
    harness: Harness,
    uploads: Uploads,
    _registrations: Vec<Registration>,
}

impl Fixture {
    async fn open() -> Self {
        let harness = Harness::open().await;
        let uploads = Uploads::new(harness.router.storage());
        let service = UploadService::new(uploads.files.clone());
        let register = |domain: &str| {
            let services = harness.router.services();
            services.register(domain, service.clone()).expect("the domain is free")
        };
        let registrations = vec![register("upload.localhost"), register("upload.example.net")];
        Self {
            uploads,
            _registrations: registrations,
            harness,
        }
    }
}

fn request(to: &str, attributes: &str) -> String {
    format!("<iq type='get' id='s' to='{to}'><request xmlns='urn:xmpp:http:upload:0' {attributes}/></iq>")
}

async fn send_request(client: &mut Client, request: &str) -> String {
    client.sends(request).await;
    let response = client.next_stanza().map(|stanza| stanza.to_xml());
    response.unwrap_or_else(|| panic!("no response to {request}"))
}

#[tokio::test]
async fn legacy_request_gets_legacy_slot() {
    let fixture = Fixture::open().await;
    let mut romeo = fixture.harness.client(ROMEO).await;
    let request = |size: u64| {
        format!(
            "<iq type='get' id='s' to='upload.localhost'><request xmlns='urn:xmpp:http:upload'>\
             <filename>a.jpg</filename><size>{size}</size><content-type>image/jpeg</content-type></request></iq>"
        )
    };
    let slot = send_request(&mut romeo, &request(5)).await;
    for expected in ["<slot xmlns='urn:xmpp:http:upload'><put>https://", "/a.jpg</get>"] {
        assert!(slot.contains(expected), "{expected}: {slot}");
    }
    let rejected = send_request(&mut romeo, &request(1 << 40)).await;
    assert!(rejected.contains("<file-too-large "), "{rejected}");
}

#[tokio::test]
async fn user_discovers_service_and_gets_slot() {
    let fixture = Fixture::open().await;
    let mut romeo = fixture.harness.client(ROMEO).await;
    romeo
        .requests(
            "<iq type='get' id='i' to='localhost'><query xmlns='http://jabber.org/protocol/disco#items'/></iq>",
            "<iq type='result' id='i' from='localhost' to='romeo@localhost/orchard'>\
             <query xmlns='http://jabber.org/protocol/disco#items'>\
             <item jid='pubsub.localhost' name='Publish-subscribe'/>\
             <item jid='search.localhost' name='User search'/>\
             <item jid='upload.localhost' name='HTTP File Upload'/></query></iq>",
        )
        .await;
    let info =
        "<iq type='get' id='i' to='upload.localhost'><query xmlns='http://jabber.org/protocol/disco#info'/></iq>";
    let info = send_request(&mut romeo, info).await;
    for expected in [
        "category='store'",
        "type='file'",
        "<feature var='urn:xmpp:http:upload:0'/>",
        "<value>104857616</value>",
    ] {
        assert!(info.contains(expected), "{expected}: {info}");
    }
    let slot = request(
        "upload.localhost",
        "filename='très cool.jpg' size='23456' content-type='image/jpeg'",
    );
    let slot = send_request(&mut romeo, &slot).await;
    assert!(slot.contains("type='result'"), "{slot}");
    let url = |name: &str| {
        let (_, rest) = slot.split_once(&format!("<{name} url='")).expect("a URL");
        rest.split('\'').next().unwrap_or_default().to_owned()
    };
    let put = url("put");
    let get = url("get");
    assert!(get.starts_with("https://localhost:7443/upload/"), "{get}");
    assert!(get.ends_with("/tr%C3%A8s%20cool.jpg"), "{get}");
    assert!(put.starts_with(&format!("{get}?")), "{put}");
}

#[tokio::test]
async fn rejected_slot_requests_report_reason() {
    let fixture = Fixture::open().await;
    let mut romeo = fixture.harness.client(ROMEO).await;
    fixture.uploads.settings.store(Arc::new(Settings {
        max_bytes: 10,
        types: vec!["image/*".to_owned()],
        ..Settings::default()
    }));
    let upload = "upload.localhost";
    for (to, attributes, expected) in [
        (
            upload,
            "filename='a' size='11' content-type='image/png'",
            "<max-file-size>10</max-file-size>",
        ),
        (
            upload,
            "filename='a' size='5' content-type='text/html'",
            "<not-acceptable",
        ),
        (upload, "filename='a'", "<bad-request"),
        (
            upload,
            "filename='a' size='-1' content-type='image/png'",
            "<bad-request",
        ),
        (
            upload,
            "filename='a' size='many' content-type='image/png'",
            "<bad-request",
        ),
        (upload, "filename='a' size='0' content-type='image/png'", "<bad-request"),
        (
            upload,
            "filename='a' size='5' content-type='image/png&#13;&#10;X-Header: x'",
            "<not-acceptable",
        ),
        (upload, "size='5'", "<bad-request"),
        // Another host's service.
        (
            "upload.example.net",
            "filename='a' size='5' content-type='image/png'",
            "<forbidden",
        ),
    ] {
        let rejected = send_request(&mut romeo, &request(to, attributes)).await;
        assert!(rejected.contains(expected), "{attributes}: {rejected}");
        assert!(!rejected.contains("<put"), "{rejected}");
    }
    let image = "filename='a' size='5' content-type='image/png'";
    let mut guest = fixture.harness.guest("guest@localhost/x").await;
    let rejected = send_request(&mut guest, &request(upload, image)).await;
    assert!(rejected.contains("<forbidden"), "{rejected}");
    fixture.uploads.settings.store(Arc::new(Settings {
        is_enabled: false,
        ..Settings::default()
    }));
    let rejected = send_request(&mut romeo, &request(upload, image)).await;
    assert!(rejected.contains("<not-allowed"), "{rejected}");
    romeo
        .sends("<message to='upload.localhost' type='chat'><body>hi</body></message>")
        .await;
    romeo.receives(
        "<message type='error' from='upload.localhost' to='romeo@localhost/orchard'><error type='cancel'>\
         <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>",
    );
}

#[tokio::test]
async fn new_account_has_lower_upload_quota() {
    let fixture = Fixture::open().await;
    fixture.harness.newly_registered_account("bot@localhost").await;
    let request = request("upload.localhost", "filename='a.mp4' size='60000000'");
    for (full, second) in [
        ("bot@localhost/bot", "new accounts can upload at most 100 MiB"),
        (ROMEO, "<slot"),
    ] {
        let mut client = fixture.harness.client(full).await;
        for expected in ["<slot", second] {
            let response = send_request(&mut client, &request).await;
            assert!(response.contains(expected), "{response}");
        }
    }
}
