//! XEP-0199: XMPP Ping.

use protocol::ns;
use testkit::server::{HOST, Server};

#[tokio::test]
async fn server_responds_to_ping() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let response = romeo.send_iq("get", Some(HOST), "<ping xmlns='urn:xmpp:ping'/>").await;
    assert_eq!(response.get("type"), Some("result"));
    assert_eq!(response.get("from"), Some(HOST));
}

#[tokio::test]
async fn ping_does_not_reveal_account_existence() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let juliet = server.account("juliet").await;
    for to in [juliet.to_string(), format!("nobody@{HOST}"), format!("{juliet}/sofa")] {
        let response = romeo.send_iq("get", Some(&to), "<ping xmlns='urn:xmpp:ping'/>").await;
        let error = response.find("error", ns::CLIENT).expect("an error");
        assert!(
            error.find("service-unavailable", ns::STANZA_ERRORS).is_some(),
            "{to}: {}",
            response.to_xml()
        );
    }
}
