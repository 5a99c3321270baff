//! Test fixture: a router with all features and ad-hoc commands enabled, plus request helpers.

use std::sync::Arc;

use adhoc::Commands;
use arc_swap::ArcSwap;
use ops::{Actor, Role, Services, access::ConsoleSettings};
use protocol::{
    Element, ns,
    xep::data_forms::{Form, FormKind},
};
use testkit::test_router::{Client, Harness};
use testkit_ops::{Parts, list_definition};

use crate::rooms::RecordedRooms;

const ADMIN: &str = "http://jabber.org/protocol/admin";

pub(crate) struct Fixture {
    pub(crate) harness: Harness,
    pub(crate) console: Arc<ArcSwap<ConsoleSettings>>,
    pub(crate) services: Arc<Services>,
    pub(crate) rooms: Arc<RecordedRooms>,
}

impl Fixture {
    pub(crate) async fn open() -> Self {
        let commands = Arc::new(Commands::default());
        let harness = Harness::with_feature(commands.clone()).await;
        let parts = Parts {
            definitions: ["s2s.allowed", "s2s.blocked"].map(list_definition).into(),
            ..Parts::running(&harness.router, &harness.authenticator)
        };
        let console = Arc::clone(&parts.console);
        let rooms = Arc::new(RecordedRooms(Default::default(), parts.storage.clone()));
        let services = Arc::new(Services {
            rooms: rooms.clone(),
            ..parts.services()
        });
        commands.serve(Arc::clone(&services));
        Self {
            harness,
            console,
            services,
            rooms,
        }
    }

    /// Connects a client and grants its account the owner role.
    pub(crate) async fn owner(&self, full: &str) -> Client {
        let client = self.harness.client(full).await;
        let local = Actor::Local { user: "root".into() };
        let address = client.session.account.jid.as_str();
        self.services
            .call(&local, testkit_ops::grant(address, &Role::Owner))
            .await
            .unwrap();
        client
    }
}

/// Returns the full node name of a XEP-0133 command.
pub(crate) fn admin_node(name: &str) -> String {
    format!("{ADMIN}#{name}")
}

/// Sends an IQ and returns the response. Without `to`, the IQ goes to the sender's own account.
pub(crate) async fn send_iq(client: &mut Client, to: Option<&str>, kind: &str, payload: &str) -> Element {
    let to = to.map_or_default(|to| format!(" to='{to}'"));
    client
        .sends(&format!("<iq type='{kind}' id='q'{to}>{payload}</iq>"))
        .await;
    client.next_stanza().unwrap().to_element()
}

/// Starts a XEP-0133 command, or submits `fields` to an existing command session.
pub(crate) async fn run(
    client: &mut Client,
    to: Option<&str>,
    name: &str,
    session: Option<&str>,
    fields: &[(&str, &str)],
) -> Element {
    run_node(client, to, &admin_node(name), session, fields).await
}

/// Starts the command at `node`, or submits `fields` to an existing command session.
pub(crate) async fn run_node(
    client: &mut Client,
    to: Option<&str>,
    node: &str,
    session: Option<&str>,
    fields: &[(&str, &str)],
) -> Element {
    let session = session.map_or_default(|id| format!(" sessionid='{id}'"));
    let form = match session.as_str() {
        "" => String::new(),
        _ => submit_form_xml(fields),
    };
    let payload = format!(
        "<command xmlns='{}' node='{node}'{session}>{form}</command>",
        ns::COMMANDS
    );
    send_iq(client, to, "set", &payload).await
}

fn submit_form_xml(fields: &[(&str, &str)]) -> String {
    let field = |(var, value): &(&str, &str)| format!("<field var='{var}'><value>{value}</value></field>");
    let fields: String = fields.iter().map(field).collect();
    format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>")
}

/// Extracts the `<command/>` element from a response.
#[track_caller]
pub(crate) fn command(response: &Element) -> &Element {
    let found = response.find("command", ns::COMMANDS);
    found.unwrap_or_else(|| panic!("no command in {}", response.to_xml()))
}

/// Asserts that the command is waiting for input, and returns its session ID and form.
#[track_caller]
pub(crate) fn expect_form(response: &Element) -> (String, Form) {
    let command = command(response);
    assert_eq!(command.get("status"), Some("executing"), "{}", response.to_xml());
    let form = Form::find_in(command).unwrap();
    assert_eq!(form.kind, FormKind::Form);
    (command.get("sessionid").unwrap().to_owned(), form)
}

#[track_caller]
pub(crate) fn expect_completed(response: &Element) {
    let xml = response.to_xml();
    assert_eq!(command(response).get("status"), Some("completed"), "{xml}");
    assert!(!xml.contains("type='error'"), "{xml}");
}

/// Asserts that the response is an error with `condition`, and returns the error text.
#[track_caller]
pub(crate) fn expect_error(response: &Element, condition: &str) -> String {
    let xml = response.to_xml();
    let error = response.find("error", ns::CLIENT);
    let error = error.unwrap_or_else(|| panic!("no error in {xml}"));
    assert!(error.find(condition, ns::STANZA_ERRORS).is_some(), "{xml}");
    error.find("text", ns::STANZA_ERRORS).map_or_default(Element::own_text)
}
