//! Interop tests with sendxmpp, the Perl program that monitoring scripts use. It exits with status 0 even if the server
//! has closed the stream, so only the recipient can tell whether it worked.

use std::time::Duration;

use anyhow::Result;
use protocol::{Element, ns};
use testenv::Prerequisite;
use testkit::client::{Client, Connect};
use tests::support::{child, process::DOMAIN};

use crate::test_server::{JULIET_PASSWORD, ROMEO_PASSWORD, TestServer, TlsMode};

/// Timeout for logging in and sending one message.
const TIMEOUT: Duration = Duration::from_secs(60);
const ALERT: &str = "Disk full on db1: 100% 🔥 <&>";
const ROOM: &str = "alerts@conference.localhost";

#[tokio::test]
async fn message_arrives_over_starttls() -> Result<()> {
    check_direct_messages(TlsMode::StartTls).await
}

#[tokio::test]
async fn message_arrives_over_direct_tls() -> Result<()> {
    check_direct_messages(TlsMode::DirectTls).await
}

#[tokio::test]
async fn message_arrives_without_tls() -> Result<()> {
    check_direct_messages(TlsMode::Plaintext).await
}

/// sendxmpp joins with a presence that lacks the MUC element, which requires Openfire compatibility.
#[tokio::test]
async fn message_arrives_in_room() -> Result<()> {
    let server = TestServer::start(TlsMode::StartTls)?.with_openfire_compatibility()?;
    let mut juliet = log_in_juliet(&server).await;
    let join = format!("<presence to='{ROOM}/Juliet'><x xmlns='{}'/></presence>", ns::MUC);
    juliet.send(join).await;
    let accept_defaults = "<query xmlns='http://jabber.org/protocol/muc#owner'>\
        <x xmlns='jabber:x:data' type='submit'/></query>";
    juliet.send_iq("set", Some(ROOM), accept_defaults).await;

    send(&server, &["--chatroom", ROOM], ALERT)?;
    assert_eq!(next_message(&mut juliet).await, format!("{ROOM}/sendxmpp: {ALERT}"));
    Ok(())
}

async fn check_direct_messages(tls_mode: TlsMode) -> Result<()> {
    let server = TestServer::start(tls_mode)?;
    let recipient = format!("juliet@{DOMAIN}");
    let sender = format!("romeo@{DOMAIN}/sendxmpp");

    send(&server, &[&recipient], "Sent while offline")?;
    let mut juliet = log_in_juliet(&server).await;
    assert_eq!(next_message(&mut juliet).await, format!("{sender}: Sent while offline"));

    send(&server, &[&recipient], ALERT)?;
    assert_eq!(next_message(&mut juliet).await, format!("{sender}: {ALERT}"));
    Ok(())
}

/// Runs sendxmpp as Romeo, with certificate verification.
fn send(server: &TestServer, destination: &[&str], text: &str) -> Result<()> {
    let tls_flag = match server.tls_mode {
        TlsMode::StartTls => Some("--tls"),
        TlsMode::DirectTls => Some("--ssl"),
        TlsMode::Plaintext => None,
    };
    let mut command = child::bounded(Prerequisite::Sendxmpp.program("sendxmpp")?, TIMEOUT);
    command
        .args(["--username", "romeo", "--password", ROMEO_PASSWORD])
        .args(["--jserver", &format!("{DOMAIN}:{}", server.address().port())])
        .arg("--tls-ca-path")
        .arg(server.certificate()?)
        .args(tls_flag)
        .args(destination);
    let result = child::run(&mut command, text);
    result.map(drop).map_err(|error| server.attach_log(error))
}

async fn log_in_juliet(server: &TestServer) -> Client {
    let jid = format!("juliet@{DOMAIN}").parse().unwrap();
    let connect = Connect::DirectTls(server.direct_tls_address());
    let unbound = connect.log_in_plain(&jid, JULIET_PASSWORD).await.unwrap();
    let mut juliet = unbound.bind("desk").await.unwrap();
    juliet.send_initial_presence().await;
    juliet
}

/// Returns the next message that has a body, as `SENDER: BODY`.
async fn next_message(client: &mut Client) -> String {
    let body = |stanza: &Element| stanza.find("body", ns::CLIENT).map(Element::own_text);
    let message = client.receive(|stanza| body(stanza).is_some()).await;
    format!("{}: {}", message.get("from").unwrap(), body(&message).unwrap())
}
