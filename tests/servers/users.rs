//! Shared federation scenarios between Juliet, a local user, and Romeo, a user on a remote server.

use std::time::Duration;

use anyhow::Result;
use protocol::{Element, Jid, ns};
use testkit::client::{Client, Connect};
use tests::support::{
    ports,
    process::{DOMAIN, Home, Server},
};

pub(crate) const PASSWORD: &str = "with the light wings of love";
/// How often to poll while waiting for another process.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Starts a server with an account for Juliet and a route to the remote domain. Returns the server and its s2s port.
pub(crate) fn start_server(remote_domain: &str, remote_port: u16) -> Result<(Server, u16)> {
    let port = ports::reserve()?;
    let server = federated_home(&format!("{remote_domain}=127.0.0.1:{remote_port}"), port)?.start()?;
    server.home().add_account("juliet", PASSWORD)?;
    Ok((server, port))
}

/// Configures an s2s listener on `port`. Valid certificates are not required, since test servers have none.
pub(crate) fn federated_home(routes: &str, port: u16) -> Result<Home> {
    Ok(Home::new()?
        .with("HEARTH_S2S__LISTEN", &format!("127.0.0.1:{port}"))
        .with("HEARTH_PROPERTIES__S2S__ROUTES", routes)
        .with("HEARTH_PROPERTIES__S2S__CERTIFICATES_REQUIRED", "false"))
}

/// Logs in and sends initial presence.
pub(crate) async fn online(connect: Connect, bare: &str) -> Client {
    let jid: Jid = bare.parse().unwrap();
    let unbound = connect.log_in(&jid, PASSWORD).await.unwrap();
    let mut client = unbound.bind("sofa").await.unwrap();
    // Only clients that have requested the roster receive subscription notifications (RFC 6121 §3.1.6).
    client.send_iq("get", None, "<query xmlns='jabber:iq:roster'/>").await;
    client.send("<presence/>").await;
    // Stanzas are processed in order, so the pong confirms that the presence has been handled.
    client
        .send_iq("get", Some(jid.domain()), "<ping xmlns='urn:xmpp:ping'/>")
        .await;
    client
}

/// Exchanges messages in both directions, then checks that Juliet can subscribe to Romeo and see him go offline.
pub(crate) async fn check_chat_and_presence(juliet: &mut Client, mut romeo: Client) {
    for _ in 0..2 {
        expect_message(juliet, &mut romeo, "Art thou not Romeo?").await;
        expect_message(&mut romeo, juliet, "Neither, fair saint.").await;
    }

    let juliet_jid = juliet.jid.to_bare();
    let romeo_jid = romeo.jid.to_bare();
    juliet
        .send(format!("<presence type='subscribe' to='{romeo_jid}'/>"))
        .await;
    romeo
        .receive(|it| is_presence(it, "subscribe", juliet_jid.as_str()))
        .await;
    romeo
        .send(format!("<presence type='subscribed' to='{juliet_jid}'/>"))
        .await;
    juliet
        .receive(|it| is_presence(it, "subscribed", romeo_jid.as_str()))
        .await;
    let full = romeo.jid.to_string();
    juliet.receive(|it| is_presence(it, "", &full)).await;
    romeo.send("</stream:stream>").await;
    juliet.receive(|it| is_presence(it, "unavailable", &full)).await;
}

async fn expect_message(from: &mut Client, to: &mut Client, text: &str) {
    let recipient = to.jid.to_bare();
    from.send(format!(
        "<message to='{recipient}' type='chat' id='m'><body>{text}</body></message>"
    ))
    .await;
    // Skip messages from rooms.
    let is_chat = |it: &Element| it.name == "message" && it.get("type") == Some("chat");
    let message = to.receive(is_chat).await;
    assert_eq!(message.get("from"), Some(from.jid.as_str()), "{}", message.to_xml());
    assert_eq!(message.find("body", ns::CLIENT).unwrap().own_text(), text);
}

fn is_presence(element: &Element, kind: &str, from: &str) -> bool {
    element.name == "presence" && element.get("type").unwrap_or_default() == kind && element.get("from") == Some(from)
}

/// Has Romeo join a room owned by Juliet, send a message and receive its reflection.
pub(crate) async fn visit_room(server: &Server, romeo: &mut Client) -> Result<()> {
    let room = format!("garden@conference.{DOMAIN}");
    let owner = format!("juliet@{DOMAIN}");
    server
        .home()
        .hearth(&["room", "create", &room, "--owner", &owner], "")?;
    let occupant = format!("{room}/Romeo");
    romeo
        .send(format!(
            "<presence to='{occupant}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        ))
        .await;
    romeo.receive(|it| is_presence(it, "", &occupant)).await;
    romeo
        .send(format!(
            "<message to='{room}' type='groupchat'><body>But soft!</body></message>"
        ))
        .await;
    let is_echo = |it: &Element| it.get("from") == Some(&occupant) && it.find("body", ns::CLIENT).is_some();
    let echo = romeo.receive(is_echo).await;
    assert_eq!(echo.find("body", ns::CLIENT).unwrap().own_text(), "But soft!");
    Ok(())
}
