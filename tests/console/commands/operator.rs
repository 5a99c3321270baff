//! An XMPP client that runs ad-hoc commands (XEP-0050).

use protocol::{Element, Jid, ns, xep::data_forms::Form};
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;

use crate::fixture::{Fixture, PASSWORD};

const ADMIN: &str = "http://jabber.org/protocol/admin";

/// A session that runs commands as an administrator or an ordinary user.
pub(crate) struct Operator {
    client: Client,
}

impl Operator {
    pub(crate) async fn connect(address: std::net::SocketAddr, jid: &str) -> Self {
        let jid: Jid = jid.parse().unwrap();
        let unbound = Connect::DirectTls(address).log_in(&jid, PASSWORD).await.unwrap();
        Self {
            client: unbound.bind("desk").await.unwrap(),
        }
    }

    pub(super) async fn log_in(fixture: &Fixture, jid: &str) -> Self {
        Self::connect(fixture.server.addresses().c2s_tls, jid).await
    }

    pub(super) async fn request(&mut self, kind: &str, payload: &str) -> Element {
        self.request_to(DOMAIN, kind, payload).await
    }

    pub(super) async fn request_to(&mut self, host: &str, kind: &str, payload: &str) -> Element {
        self.client.send_iq(kind, Some(host), payload).await
    }

    pub(super) async fn command(&mut self, node: &str, attributes: &str, form: &str) -> Element {
        self.request("set", &command(node, attributes, form)).await
    }

    /// Starts a command and returns the response and the command's session ID.
    pub(super) async fn begin(&mut self, node: &str) -> (Element, String) {
        let response = self.command(node, "action='execute'", "").await;
        let session = payload(&response).get("sessionid").unwrap_or_default().to_owned();
        (response, session)
    }

    /// Sends initial presence.
    pub(super) async fn become_available(&mut self) {
        self.client.send_initial_presence().await;
    }

    /// Returns the body of the next message.
    pub(super) async fn message(&mut self) -> String {
        let message = self.client.message().await;
        message.find("body", ns::CLIENT).unwrap().own_text()
    }

    /// Waits until the server closes the stream.
    pub(crate) async fn expect_end(&mut self) {
        self.client.wait_for_close().await;
    }

    /// Runs a command that has a single form.
    pub(crate) async fn run(&mut self, node: &str, fields: &[(&str, &[&str])]) -> Element {
        let (first, session) = self.begin(node).await;
        assert_eq!(payload(&first).get("status"), Some("executing"), "{}", first.to_xml());
        let attributes = format!("sessionid='{session}' action='complete'");
        self.command(node, &attributes, &filled_form(fields)).await
    }

    /// Runs a command that completes or fails in a single step.
    pub(super) async fn run_single_step(&mut self, node: &str) -> Element {
        self.command(node, "action='execute'", "").await
    }

    pub(super) async fn list_commands(&mut self) -> Vec<String> {
        let request = format!("<query xmlns='{}' node='{}'/>", ns::DISCO_ITEMS, ns::COMMANDS);
        let response = self.request("get", &request).await;
        let query = response.find("query", ns::DISCO_ITEMS).unwrap();
        query
            .elements()
            .map(|item| item.get("node").unwrap().to_owned())
            .collect()
    }
}

/// Builds the `<command/>` element that starts or continues a command.
pub(super) fn command(node: &str, attributes: &str, form: &str) -> String {
    format!(
        "<command xmlns='{}' node='{node}' {attributes}>{form}</command>",
        ns::COMMANDS
    )
}

/// Returns the `<command/>` element of a response.
pub(super) fn payload(response: &Element) -> &Element {
    let found = response.find("command", ns::COMMANDS);
    found.unwrap_or_else(|| panic!("no command in {}", response.to_xml()))
}

/// Builds a data form submission with the given values.
pub(super) fn filled_form(fields: &[(&str, &[&str])]) -> String {
    let field = |(var, values): &(&str, &[&str])| {
        let values: String = values.iter().map(|value| format!("<value>{value}</value>")).collect();
        format!("<field var='{var}'>{values}</field>")
    };
    let fields: String = fields.iter().map(field).collect();
    format!(
        "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE' type='hidden'><value>{ADMIN}</value></field>\
         {fields}</x>"
    )
}

/// Returns the node identifier of a XEP-0133 command.
pub(super) fn admin(name: &str) -> String {
    format!("{ADMIN}#{name}")
}

/// Asserts that the command completed without warnings or errors, and returns its result form.
#[track_caller]
pub(super) fn expect_completed(response: &Element) -> Option<Form> {
    assert_eq!(
        payload(response).get("status"),
        Some("completed"),
        "{}",
        response.to_xml()
    );
    let mut notes = payload(response)
        .elements()
        .filter(|child| child.is("note", ns::COMMANDS));
    assert!(
        notes.all(|note| note.get("type") == Some("info")),
        "{}",
        response.to_xml()
    );
    Form::find_in(payload(response))
}

/// Asserts that the response is a stanza error with `condition`.
#[track_caller]
pub(super) fn expect_error(response: &Element, condition: &str) {
    let xml = response.to_xml();
    let error = response
        .find("error", ns::CLIENT)
        .unwrap_or_else(|| panic!("no error in {xml}"));
    assert!(
        error.find(condition, ns::STANZA_ERRORS).is_some(),
        "no {condition} in {xml}"
    );
}
