//! End-to-end tests for integrations: event feeds, webhooks, policy hooks, rules and the send API.

mod events;
mod hooks;
mod push;
mod rules;
mod sending;

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use protocol::{Element, Jid, ns, xep::component::handshake};
use serde_json::{Value, json};
use testkit::client::{Client, Connect};

use super::client::ApiClient;
use crate::fixture::{Fixture, PASSWORD};

const ROOM: &str = "garden@conference.localhost";

impl Fixture {
    fn owner(&self) -> ApiClient {
        self.api_client("owner", &["owner"])
    }

    /// Logs in and binds a resource, or returns the element with which the server rejected the attempt.
    async fn try_log_in(&self, account: &str) -> Result<Client, Element> {
        let connect = Connect::DirectTls(self.server.addresses().c2s_tls);
        let jid = account.parse::<Jid>().unwrap();
        connect.log_in(&jid, PASSWORD).await?.bind("desk").await
    }

    async fn online(&self, account: &str) -> Client {
        let mut client = self.try_log_in(account).await.unwrap();
        client.send_initial_presence().await;
        client
    }

    /// Connects as an external component and returns a closure that sends raw XML.
    fn component(&self, domain: &str, secret: &str) -> impl FnMut(&str) + use<> {
        let mut stream = TcpStream::connect(self.server.addresses().components.unwrap()).unwrap();
        write!(
            stream,
            "<stream:stream xmlns='{}' xmlns:stream='{}' to='{domain}'>",
            ns::COMPONENT,
            ns::STREAM
        )
        .unwrap();
        let mut tags = BufReader::new(stream.try_clone().unwrap())
            .split(b'>')
            .map_while(|tag| String::from_utf8(tag.ok()?).ok());
        let id = tags
            .find_map(|tag| Some(tag.split_once(" id='")?.1.split_once('\'')?.0.to_owned()))
            .unwrap();
        write!(stream, "<handshake>{}</handshake>", handshake(&id, secret)).unwrap();
        assert_eq!(tags.next().unwrap(), "<handshake/");
        std::thread::spawn(move || tags.for_each(drop));
        move |xml| stream.write_all(xml.as_bytes()).unwrap()
    }

    /// Attempts in-band registration and returns the response as XML.
    async fn register(&self, name: &str) -> String {
        let (mut wire, _) = Connect::DirectTls(self.server.addresses().c2s_tls)
            .open("localhost")
            .await;
        let fields = format!("<username>{name}</username><password>{PASSWORD}</password>");
        wire.send(format!(
            "<iq type='set' id='r'><query xmlns='jabber:iq:register'>{fields}</query></iq>"
        ))
        .await;
        wire.element().await.to_xml()
    }
}

fn create_room(owner: &ApiClient) {
    owner
        .post("/rooms", &json!({ "jid": ROOM, "owner": "owner@localhost" }))
        .is(201);
}

fn chat(to: &str, body: &str) -> String {
    let kind = if to == ROOM { "groupchat" } else { "chat" };
    format!("<message to='{to}' type='{kind}'><body>{body}</body></message>")
}

/// Attempts to join a room and returns the resulting presence as XML.
async fn join_room(client: &mut Client, occupant: &str) -> String {
    client
        .send(format!("<presence to='{occupant}'><x xmlns='{}'/></presence>", ns::MUC))
        .await;
    client
        .receive(|it| it.name == "presence" && it.get("from") == Some(occupant))
        .await
        .to_xml()
}

async fn request_slot(client: &mut Client, name: &str) -> String {
    let request = format!("<request xmlns='{}' filename='{name}' size='5'/>", ns::HTTP_UPLOAD);
    client.send_iq("get", Some("upload.localhost"), &request).await.to_xml()
}

async fn next_message_with_body(client: &mut Client) -> Element {
    client
        .receive(|it| it.name == "message" && it.find("body", ns::CLIENT).is_some())
        .await
}

async fn next_body(client: &mut Client) -> String {
    next_message_with_body(client)
        .await
        .find("body", ns::CLIENT)
        .unwrap()
        .own_text()
}

async fn next_error(client: &mut Client) -> String {
    client.receive(|it| it.get("type") == Some("error")).await.to_xml()
}

/// Fetches an API collection such as `hooks` and returns the entry called `name`.
fn find_entry(owner: &ApiClient, list: &str, name: &str) -> Value {
    let all = owner.get(&format!("/{list}")).is(200).json();
    all[list]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["name"] == name)
        .unwrap()
        .clone()
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} not found in {text}");
}
