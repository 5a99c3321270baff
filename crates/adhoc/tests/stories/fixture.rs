//! A router with all features and the commands, and administrators.

use std::{collections::HashMap, sync::Arc};

use adhoc::{Commands, Services};
use arc_swap::ArcSwap;
use ops::{
    Accounts, Actor, Administrators, Applies, Audit, Catalogue, Check, Clustering, ConsoleSettings, Definition, Groups,
    InvitationParts, Invitations, Kind, LocalSessions, Logins, NoCluster, NoKeyStore, Properties, Role, Rooms, Sealing,
    SessionControl, Sessions, Value,
};
use protocol::{
    Element, ns,
    xep::data_forms::{Form, FormKind},
};
use testkit::test_router::{Client, Harness};
use text::StaticText;
use transport::PublicUrl;

use crate::rooms::RecordedRooms;

const ADMIN: &str = "http://jabber.org/protocol/admin";

pub(crate) struct Fixture {
    pub(crate) harness: Harness,
    pub(crate) console: Arc<ArcSwap<ConsoleSettings>>,
    pub(crate) administrators: Administrators,
    pub(crate) rooms: Arc<RecordedRooms>,
}

impl Fixture {
    pub(crate) async fn open() -> Self {
        let commands = Arc::new(Commands::default());
        let harness = Harness::adding(commands.clone()).await;
        let (storage, authenticator) = (harness.router.storage(), &harness.authenticator);
        let audit = Audit::new(storage.clone(), "here".into());
        let live: Arc<dyn SessionControl> = Arc::new(LocalSessions(harness.router.clone()));
        let console = Arc::new(ArcSwap::from_pointee(ConsoleSettings::default()));
        let administrators = Administrators::new(storage.clone(), audit.clone());
        let sealing = Sealing::new(storage.clone(), Arc::new(NoKeyStore));
        let pins = Arc::new(ArcSwap::from_pointee(HashMap::new()));
        let properties = Properties::new(storage.clone(), Arc::new(catalogue()), pins, "here".into());
        let rooms = Arc::new(RecordedRooms::default());
        commands.serve(Services {
            accounts: Accounts::new(storage.clone(), live.clone(), authenticator.clone(), audit.clone()),
            administrators: administrators.clone(),
            blocklist: ops::Blocklist::new(
                storage.clone(),
                properties.clone(),
                Some(harness.router.clone()),
                Arc::new(ops::NoRemoteServers),
                audit.clone(),
            ),
            clustering: Clustering::new(storage.clone(), properties.clone(), Arc::new(NoCluster)),
            groups: Groups::new(storage.clone(), live.clone(), audit.clone()),
            invitations: Invitations::new(InvitationParts {
                storage: storage.clone(),
                live: live.clone(),
                authenticator: authenticator.clone(),
                audit: audit.clone(),
                settings: Arc::default(),
                public_url: Arc::new(PublicUrl::new(Some(443))),
            }),
            logins: Logins::new(
                storage.clone(),
                authenticator.clone(),
                audit.clone(),
                console.clone(),
                sealing,
            ),
            properties,
            rooms: Rooms::new(storage.clone(), rooms.clone(), audit.clone()),
            sessions: Sessions::new(storage.clone(), live, Arc::new(NoCluster), audit),
        });
        Self {
            harness,
            console,
            administrators,
            rooms,
        }
    }

    /// A client of an owner.
    pub(crate) async fn owner(&self, full: &str) -> Client {
        let client = self.harness.client(full).await;
        let local = Actor::Local { user: "root".into() };
        let address = client.session.account.jid.as_str();
        self.administrators.grant(&local, address, &Role::Owner).await.unwrap();
        client
    }
}

/// The properties with lists of domains.
fn catalogue() -> Catalogue {
    let any = Check {
        allowed: StaticText("anything"),
        is_allowed: |_| true,
    };
    let list = |name| Definition {
        name,
        doc: StaticText("Domains."),
        kind: Kind::List(any),
        default: Value::List(Vec::new()),
        applies: Applies::Live,
        is_secret: false,
    };
    Catalogue::new(vec![list("s2s.allowed"), list("s2s.blocked")])
}

/// Node of a command of XEP-0133.
pub(crate) fn admin(name: &str) -> String {
    format!("{ADMIN}#{name}")
}

/// Sends an IQ and returns the answer. Without `to`, it is for the sender's own account.
pub(crate) async fn ask(client: &mut Client, to: Option<&str>, kind: &str, payload: &str) -> Element {
    let to = to.map(|to| format!(" to='{to}'")).unwrap_or_default();
    client
        .sends(&format!("<iq type='{kind}' id='q'{to}>{payload}</iq>"))
        .await;
    client.next_stanza().unwrap().to_element()
}

/// Starts a command of XEP-0133, or continues it with these fields.
pub(crate) async fn run(
    client: &mut Client,
    to: Option<&str>,
    name: &str,
    session: Option<&str>,
    fields: &[(&str, &str)],
) -> Element {
    run_node(client, to, &admin(name), session, fields).await
}

/// Starts the command with this node, or continues it with these fields.
pub(crate) async fn run_node(
    client: &mut Client,
    to: Option<&str>,
    node: &str,
    session: Option<&str>,
    fields: &[(&str, &str)],
) -> Element {
    let session = session.map(|id| format!(" sessionid='{id}'")).unwrap_or_default();
    let form = match session.as_str() {
        "" => String::new(),
        _ => submitted(fields),
    };
    let payload = format!(
        "<command xmlns='{}' node='{node}'{session}>{form}</command>",
        ns::COMMANDS
    );
    ask(client, to, "set", &payload).await
}

fn submitted(fields: &[(&str, &str)]) -> String {
    let field = |(var, value): &(&str, &str)| format!("<field var='{var}'><value>{value}</value></field>");
    let fields: String = fields.iter().map(field).collect();
    format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>")
}

/// The `<command/>` in an answer.
#[track_caller]
pub(crate) fn command(answer: &Element) -> &Element {
    let found = answer.find("command", ns::COMMANDS);
    found.unwrap_or_else(|| panic!("no command in {}", answer.to_xml()))
}

/// Session id of a command that waits for a form, and that form.
#[track_caller]
pub(crate) fn asked(answer: &Element) -> (String, Form) {
    let command = command(answer);
    assert_eq!(command.get("status"), Some("executing"), "{}", answer.to_xml());
    let form = Form::find_in(command).unwrap();
    assert_eq!(form.kind, FormKind::Form);
    (command.get("sessionid").unwrap().to_owned(), form)
}

#[track_caller]
pub(crate) fn expect_completed(answer: &Element) {
    let xml = answer.to_xml();
    assert_eq!(command(answer).get("status"), Some("completed"), "{xml}");
    assert!(!xml.contains("type='error'"), "{xml}");
}

/// Asserts that the answer is an error with this condition. Returns its text.
#[track_caller]
pub(crate) fn expect_error(answer: &Element, condition: &str) -> String {
    let xml = answer.to_xml();
    let error = answer.find("error", ns::CLIENT);
    let error = error.unwrap_or_else(|| panic!("no error in {xml}"));
    assert!(error.find(condition, ns::STANZA_ERRORS).is_some(), "{xml}");
    error
        .find("text", ns::STANZA_ERRORS)
        .map(Element::own_text)
        .unwrap_or_default()
}
