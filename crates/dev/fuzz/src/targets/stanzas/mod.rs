//! Fuzzes all features and services with stanzas from multiple senders.
//!
//! | Step | Action |
//! |---|---|
//! | `JID STANZA` | Sends a stanza from a remote server or a local client, which logs in first if necessary. |
//! | `JID leaves`, `JID drops` | Ends the client's session. Only `leaves` acks the latest messages first. |
//! | `wait SECONDS` | Advances the clock. |
//!
//! When an IQ request is delivered, its recipient responds immediately. If the script's next step is an IQ response
//! from that recipient, that step is the response; otherwise the recipient returns an error.
//!
//! `$id` expands to the most recently delivered stanza ID, and `$sessionid` and `$subid` to the latest values of those
//! attributes.
//!
//! The setup script `secrets.txt` runs first and gives `vera@localhost` private data, a contact and two rooms.
//!
//! Invariants:
//! - Every request gets exactly one response.
//! - All output is well-formed.
//! - Stanzas sent to remote servers have a local sender.
//! - No delivered stanza has a forged sender or stanza ID, or leaks one of Vera's secrets (see `rules`).

mod rules;

use std::{
    collections::{BTreeMap, VecDeque},
    iter::Peekable,
};

use protocol::{Condition, IqType, Jid, Kind, Stanza, ns};
use router::SenderQueues;
use testkit::fake_remote_servers::FakeRemoteServers;

use crate::{
    runtime::{self, Backoff, settle},
    script,
    server::{Client, Server},
    xml::assert_well_formed,
};
use rules::{RESERVED_MARKER, Rules, VICTIM};

/// Maximum number of concurrent sessions.
const MAX_CLIENTS: usize = 12;
/// Maximum number of requests that one step may trigger before we assume an infinite loop.
const MAX_REQUESTS: usize = 1000;

/// The server under test, with its local clients and simulated remote servers.
struct Harness {
    server: Server,
    clients: Vec<Client>,
    remote_servers: FakeRemoteServers,
    inbound_s2s: SenderQueues,
    rules: Rules,
    /// Whether the setup script is running.
    is_setup: bool,
    /// Current values of placeholders such as `$id`.
    placeholders: BTreeMap<&'static str, String>,
    /// Requests sent by the script, mapping each IQ ID to its sender and whether the response has arrived.
    requests: BTreeMap<String, (Jid, bool)>,
    /// Delivered requests that their recipients have yet to respond to.
    pending_requests: VecDeque<(Jid, Stanza)>,
    /// Whether any request has succeeded.
    has_result: bool,
}

/// Runs the input as a script and returns whether any request succeeded.
pub(crate) fn run(input: &[u8]) -> bool {
    runtime::run(async |time| {
        let mut harness = Harness::new(Server::start(time.open_database().await).await);
        harness.run_script(include_bytes!("secrets.txt")).await;
        (harness.is_setup, harness.has_result) = (false, false);
        harness.run_script(input).await;
        harness.has_result
    })
}

impl Harness {
    fn new(server: Server) -> Self {
        Self {
            clients: Vec::new(),
            remote_servers: FakeRemoteServers::attach(&server.router),
            inbound_s2s: SenderQueues::new(&server.router, |task| drop(tokio::spawn(task))),
            rules: Rules::default(),
            is_setup: true,
            placeholders: BTreeMap::new(),
            requests: BTreeMap::new(),
            pending_requests: VecDeque::new(),
            has_result: false,
            server,
        }
    }

    async fn run_script(&mut self, script: &[u8]) {
        let mut steps = script::steps(script).peekable();
        while let Some((command, argument)) = steps.next() {
            let request = match (self.sender(command), argument.as_slice()) {
                _ if command == "wait" => {
                    runtime::wait(&argument).await;
                    None
                }
                (Some(sender), b"leaves" | b"drops") => {
                    self.end_session(&sender, argument == b"leaves").await;
                    None
                }
                (Some(sender), xml) => self.step(&sender, xml).await,
                (None, _) => continue,
            };
            let mut backoff = Backoff::default();
            self.respond_to_requests(&mut steps).await;
            while request.as_ref().is_some_and(|id| self.is_awaiting_response(id)) {
                let xml = String::from_utf8_lossy(&argument);
                backoff.wait(&format!("{command} received no response to {xml}")).await;
                self.respond_to_requests(&mut steps).await;
            }
        }
    }

    /// Parses a step's sender. Returns `None` if the JID is invalid or reserved for the setup script.
    fn sender(&self, command: &str) -> Option<Jid> {
        let sender = command.parse::<Jid>().ok()?;
        let is_reserved = sender.bare_str() == VICTIM || sender.as_str().contains(RESERVED_MARKER);
        (self.is_setup || !is_reserved).then_some(sender)
    }

    fn parse(&self, xml: &[u8]) -> Option<Stanza> {
        let stanza = Stanza::parse(xml).ok()?;
        if !self.is_setup && stanza.to_xml().contains(RESERVED_MARKER) {
            return None;
        }
        let fill = |xml: Vec<u8>, (name, value): (&&str, &String)| script::substitute(&xml, &format!("${name}"), value);
        Stanza::parse(&self.placeholders.iter().fold(xml.to_vec(), fill)).ok()
    }

    /// Sends a step's stanza and returns its ID if it is a request.
    async fn step(&mut self, sender: &Jid, xml: &[u8]) -> Option<String> {
        let mut stanza = self.parse(xml)?;
        if !self.is_setup {
            self.rules.tag_sender(&mut stanza, sender);
        }
        let id = is_request(&stanza).then(|| format!("{RESERVED_MARKER}-{}", self.requests.len()));
        if let Some(id) = &id {
            stanza = stanza.id(id);
            self.requests.insert(id.clone(), (sender.clone(), false));
        }
        self.send(sender, stanza).await?;
        id
    }

    /// Passes a stanza to the router, or returns `None` if no real stream would accept it.
    async fn send(&mut self, sender: &Jid, stanza: Stanza) -> Option<()> {
        if !self.is_local(sender) {
            stanza.to.as_ref().filter(|to| self.is_local(to))?;
            self.inbound_s2s.push(stanza.from(sender.clone())).await.ok()?;
            settle().await;
            return Some(());
        }
        if self.client_index(sender).is_none() && self.clients.len() < MAX_CLIENTS {
            self.clients.push(self.server.client(sender).await?);
        }
        self.rules.has_admin_acted |= sender.local() == Some("chief");
        let position = self.client_index(sender)?;
        self.clients[position].send(stanza).await;
        Some(())
    }

    async fn end_session(&mut self, client: &Jid, ack_first: bool) {
        let Some(position) = self.client_index(client) else {
            return;
        };
        let mut client = self.clients.remove(position);
        if ack_first {
            client.acknowledge();
        }
        client.end().await;
    }

    /// Receives stanzas and responds to requests until none are left.
    async fn respond_to_requests<'a>(&mut self, steps: &mut Peekable<impl Iterator<Item = (&'a str, Vec<u8>)>>) {
        for _ in 0..MAX_REQUESTS {
            self.receive();
            let Some((recipient, request)) = self.pending_requests.pop_front() else {
                let Some(closed) = self.clients.iter().position(|client| client.is_closed) else {
                    return;
                };
                self.clients.remove(closed).end().await;
                continue;
            };
            let next = steps
                .peek()
                .filter(|(word, _)| self.sender(word).as_ref() == Some(&recipient));
            let next = next.and_then(|(_, xml)| self.parse(xml));
            let response = match next.filter(|next| matches!(next.kind, Kind::Iq(IqType::Result | IqType::Error))) {
                Some(mut response) => {
                    steps.next();
                    (response.id, response.to) = (request.id, request.from);
                    response
                }
                None => {
                    let rejection = request.bounce(&Condition::FeatureNotImplemented.into());
                    rejection.expect("a request can always be bounced")
                }
            };
            self.send(&recipient, response).await;
        }
        panic!("server is sending requests in a loop");
    }

    fn receive(&mut self) {
        let mut deliveries = Vec::new();
        for client in &mut self.clients {
            let recipient = client.session.jid.clone();
            deliveries.extend(client.receive().into_iter().map(|stanza| (recipient.clone(), stanza)));
        }
        for stanza in self.remote_servers.take() {
            let xml = stanza.to_xml();
            assert_well_formed(xml.as_bytes());
            let is_ours = stanza.from.as_ref().is_some_and(|from| self.is_local(from));
            assert!(is_ours, "outbound s2s stanza has a non-local sender: {xml}");
            deliveries.push((stanza.to.clone().expect("outbound s2s stanza has no recipient"), stanza));
        }
        for (recipient, stanza) in deliveries {
            self.rules.check(&recipient, &stanza);
            self.update_placeholders(&stanza);
            if is_request(&stanza) {
                self.pending_requests.push_back((recipient, stanza));
            } else if matches!(stanza.kind, Kind::Iq(_)) {
                self.record_response(&recipient, &stanza);
            }
        }
    }

    fn update_placeholders(&mut self, stanza: &Stanza) {
        let xml = stanza.to_xml();
        let id = stanza.find("stanza-id", ns::STANZA_IDS).and_then(|id| id.attr("id"));
        self.placeholders.extend(id.map(|id| ("id", id)));
        for name in ["sessionid", "subid"] {
            let value = script::last_attribute(xml.as_bytes(), name);
            self.placeholders.extend(value.map(|value| (name, value)));
        }
    }

    fn record_response(&mut self, recipient: &Jid, response: &Stanza) {
        let Some((sender, has_response)) = response.id.as_ref().and_then(|id| self.requests.get_mut(id.as_str()))
        else {
            return;
        };
        let xml = response.to_xml();
        assert_eq!(sender, recipient, "response delivered to the wrong recipient: {xml}");
        assert!(!*has_response, "{recipient} received a duplicate response: {xml}");
        *has_response = true;
        let is_result = response.kind == Kind::Iq(IqType::Result);
        assert!(is_result || !self.is_setup, "request in secrets.txt failed: {xml}");
        self.has_result |= is_result;
    }

    /// Returns whether a request's sender is still connected and waiting for the response.
    fn is_awaiting_response(&self, id: &str) -> bool {
        let (sender, has_response) = &self.requests[id];
        !has_response && (!self.is_local(sender) || self.client_index(sender).is_some())
    }

    fn client_index(&self, client: &Jid) -> Option<usize> {
        self.clients.iter().position(|other| other.session.jid == *client)
    }

    fn is_local(&self, jid: &Jid) -> bool {
        self.server.router.services().is_local(jid.domain())
    }
}

fn is_request(stanza: &Stanza) -> bool {
    matches!(stanza.kind, Kind::Iq(kind) if kind.is_request())
}
