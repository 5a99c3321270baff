//! A sans-I/O model of a modern chat app.
//!
//! A new session fetches the roster and blocklist, enables carbons, sends presence, joins its rooms and catches up from
//! each archive. From then on it relies on server pushes and never polls, so the checker can detect anything the server
//! fails to send.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use fastrand::Rng;
use protocol::{Element, ns};
use tokio::{sync::oneshot, time::Instant};

use super::{
    Churn, RETRY_INTERVAL,
    cache::Cache,
    catch_up::Cursor,
    session::{OutgoingMessage, Session},
    xml,
};
use crate::{
    DOMAIN, Recorder, Room, User,
    cast::{Device, Entity, Resource},
    history::{Event, Subject, View},
};

/// Time to wait for a response before retrying a task. Also serves as the keepalive interval.
const TASK_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) struct App {
    /// Whether the user is generating traffic. An inactive device stays online.
    pub(crate) is_active: bool,
    /// Makes the device log out and in again.
    pub(crate) needs_new_session: bool,
    /// Makes the user write to the [`Entity::DOOMED`] recipients too.
    pub(crate) writes_to_doomed: bool,
    pub(crate) status: String,
    pub(crate) cache: Cache,
    device: Device,
    churn: Churn,
    recorder: Recorder,
    rng: Rng,
    is_connected: bool,
    session: Session,
    /// Messages waiting for a session or a room join.
    outbox: Vec<OutgoingMessage>,
    cursors: BTreeMap<Entity, Cursor>,
    /// The `queryid` of each MAM query that the current session has sent.
    query_ids: BTreeSet<String>,
    tasks: BTreeMap<Task, Attempt>,
    requests: BTreeMap<String, oneshot::Sender<Element>>,
}

/// A request that is retried until it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    FetchRoster,
    FetchBlockList,
    EnableCarbons,
    EnablePush,
    Join(Room),
    CatchUp(Entity),
    /// Never finishes.
    Keepalive,
}

struct Attempt {
    /// ID of the latest request. Responses to earlier attempts are ignored.
    id: String,
    next_attempt_at: Instant,
}

impl App {
    /// MAM `queryid` for reading a whole archive at the end of the run. The results are recorded as the archive's final
    /// contents rather than as deliveries.
    pub(crate) const AUDIT_QUERY_ID: &str = "audit";

    pub(super) fn new(device: Device, churn: Churn, recorder: Recorder, rng: Rng) -> Self {
        Self {
            is_active: false,
            needs_new_session: false,
            writes_to_doomed: false,
            status: "online".to_owned(),
            cache: Cache::default(),
            device,
            churn,
            recorder,
            rng,
            is_connected: false,
            session: Session::default(),
            outbox: Vec::new(),
            cursors: BTreeMap::new(),
            query_ids: BTreeSet::new(),
            tasks: BTreeMap::new(),
            requests: BTreeMap::new(),
        }
    }

    /// Returns whether the device is online and has finished its initial sync.
    pub(crate) fn is_synced(&self) -> bool {
        self.is_connected
            && !self.needs_new_session
            && self.outbox.is_empty()
            && self.tasks.keys().all(|task| *task == Task::Keepalive)
    }

    pub(super) fn start_session(&mut self, resumption_id: String) {
        self.session = Session::new(resumption_id);
        self.is_connected = true;
        self.needs_new_session = false;
        self.cache = Cache::default();
        self.query_ids.clear();
        for cursor in self.cursors.values_mut() {
            cursor.is_caught_up = false;
        }

        self.tasks.clear();
        for task in [
            Task::FetchRoster,
            Task::FetchBlockList,
            Task::EnableCarbons,
            Task::Keepalive,
        ] {
            self.schedule(task, Duration::ZERO);
        }
        if self.device.resource == Resource::Phone {
            self.schedule(Task::EnablePush, Duration::ZERO);
        }
        self.run_tasks();
        self.send(&xml::presence(&self.status));

        if self.device.user != User::Alice {
            self.probe_archive(Entity::User(User::Alice));
        }
        for room in Room::PERMANENT {
            if room.members().contains(&self.device.user) {
                self.schedule(Task::Join(room), Duration::ZERO);
            } else {
                // If the room wrongly admits this device, the checker sees its messages as leaks.
                self.send(&xml::join(room, self.device));
                self.probe_archive(Entity::Room(room));
            }
        }
    }

    pub(super) fn resume_request(&self) -> Option<Element> {
        self.session.resume_request()
    }

    /// Handles `<resumed/>` or `<failed/>`, and returns whether the session continues.
    pub(super) fn on_resume_response(&mut self, response: &Element) -> Result<bool> {
        self.on_ack(response).inspect_err(|_| self.end_session())?;
        if response.name != "resumed" {
            self.end_session();
            return Ok(false);
        }

        self.is_connected = true;
        self.session.retransmit();
        for message in self.session.unacknowledged_messages() {
            self.record_sent(message);
        }
        Ok(true)
    }

    pub(super) fn on_disconnect(&mut self) {
        self.is_connected = false;
    }

    /// Ends the session and returns `true`, unless a message is still unacknowledged. That message would be resent in
    /// the next session, but the server guarantees deduplication (G3) only after a broken stream, not after a logout.
    pub(super) fn try_log_out(&mut self) -> bool {
        let is_idle = self.session.unacknowledged_messages().next().is_none();
        if is_idle {
            self.end_session();
        }
        is_idle
    }

    fn end_session(&mut self) {
        let session = std::mem::take(&mut self.session);
        self.outbox.splice(..0, session.unacknowledged_messages().cloned());
        self.requests.clear();
    }

    pub(super) fn tick(&mut self) {
        self.run_tasks();
        if self.is_active {
            self.perform_random_action();
        }

        for message in std::mem::take(&mut self.outbox) {
            if matches!(message.to, Entity::Room(room) if self.tasks.contains_key(&Task::Join(room))) {
                self.outbox.push(message);
            } else {
                self.transmit(message);
            }
        }
    }

    /// Performs a random action, averaging two messages per second plus the state changes of [`Churn`].
    fn perform_random_action(&mut self) {
        let user = self.device.user;
        let id = self.next_id();
        let stranger = format!("stranger{}@{DOMAIN}", self.rng.u8(..4));
        // Additional churn turns idle ticks into state changes, which leaves the message rate as it is.
        let action = match self.rng.u8(..120) {
            idle @ 28.. if idle - 28 < 4 * (self.churn.0 - 1) => idle % 4,
            action => action,
        };
        let change = match action {
            0 => {
                self.status.clone_from(&id);
                xml::presence(&self.status)
            }
            1 => xml::set_roster_name(&stranger, &id),
            2 => xml::set_blocked(&stranger, self.rng.bool()),
            3 => xml::publish_nickname(&id),
            4..28 => {
                let others = User::REGULARS
                    .into_iter()
                    .filter(|other| *other != user)
                    .map(Entity::User);
                let joined = user.rooms().filter(|room| !self.tasks.contains_key(&Task::Join(*room)));
                let mut recipients: Vec<_> = others.chain(joined.map(Entity::Room)).collect();
                if self.writes_to_doomed {
                    recipients.extend(Entity::DOOMED);
                }
                self.outbox
                    .extend(self.rng.choice(recipients).map(|to| OutgoingMessage { id, to }));
                return;
            }
            _ => return,
        };
        self.send(&change.attr("id", id));
    }

    fn schedule(&mut self, task: Task, delay: Duration) -> String {
        let id = self.next_id();
        self.tasks.insert(
            task,
            Attempt {
                id: id.clone(),
                next_attempt_at: Instant::now() + delay,
            },
        );
        id
    }

    fn run_tasks(&mut self) {
        let now = Instant::now();
        while let Some((&task, _)) = self.tasks.iter().find(|(_, attempt)| attempt.next_attempt_at <= now) {
            let id = self.schedule(task, TASK_TIMEOUT);
            let stanza = match task {
                Task::FetchRoster => xml::get_roster(),
                Task::FetchBlockList => xml::get_blocklist(),
                Task::EnableCarbons => xml::iq_set(Element::new("enable", ns::CARBONS)),
                Task::EnablePush => xml::enable_push(),
                Task::Join(room) => xml::join(room, self.device),
                Task::CatchUp(archive) => {
                    let after = self.cursor(archive).latest_id().map(str::to_owned);
                    self.recorder.record(Event::CatchingUp(self.device, archive, after));
                    self.begin_query(archive, &id)
                }
                Task::Keepalive => xml::iq_get(Element::new("ping", ns::PING)).attr("to", DOMAIN),
            };
            self.send(&stanza.attr("id", id));
        }
    }

    /// Sends an IQ for the workload, unless the device is offline.
    pub(super) fn request(&mut self, iq: Element) -> Option<oneshot::Receiver<Element>> {
        if !self.is_connected {
            return None;
        }
        let id = self.next_id();
        self.send(&iq.attr("id", &id));
        let (sender, receiver) = oneshot::channel();
        self.requests.insert(id, sender);
        Some(receiver)
    }

    pub(crate) fn send(&mut self, stanza: &Element) {
        self.session.send(stanza, None);
    }

    pub(super) fn take_output(&mut self) -> String {
        self.session.take_output()
    }

    pub(super) fn receive(&mut self, element: Element) -> Result<()> {
        if element.ns == ns::CLIENT {
            self.session.count_received();
        }
        match (element.name.as_str(), element.get("type")) {
            ("a", _) => self.on_ack(&element)?,
            ("r", _) => self.session.send_ack(),
            ("message", Some("error")) => self.on_bounce(&element),
            ("message", _) => self.on_message(&element),
            ("iq", Some("result" | "error")) | ("presence", Some("error")) => self.on_response(element),
            ("iq", _) => self.on_request(&element),
            ("presence", _) => self.on_presence(&element),
            _ => {}
        }
        Ok(())
    }

    fn on_ack(&mut self, ack: &Element) -> Result<()> {
        let Some(handled) = ack.get("h") else { return Ok(()) };
        for message in self.session.acknowledge(handled)? {
            self.recorder.record(Event::Acknowledged(message.id));
        }
        Ok(())
    }

    fn on_bounce(&mut self, bounce: &Element) {
        // XEP-0280 §6.1: this may be a carbon of another device's bounce.
        if bounce.find("received", ns::CARBONS).is_some() {
            return;
        }
        let id = bounce.get("id").unwrap_or_default().to_owned();
        let reason = xml::descend(bounce, &["error"]).map(xml::describe_error);
        self.recorder.record(Event::Bounced(id, reason.unwrap_or_default()));

        // XEP-0045 §7.4: the room does not consider this device an occupant.
        if let Some(room) = Room::from_jid(xml::sender(bounce).0)
            && xml::descend(bounce, &["error", "not-acceptable"]).is_some()
        {
            self.rejoin(room);
        }
    }

    fn on_message(&mut self, message: &Element) {
        if let Some(event) = message.find("event", ns::PUBSUB_EVENT) {
            let publisher = User::from_jid(xml::sender(message).0).unwrap_or(self.device.user);
            self.cache.apply_push(publisher, event);
        }
        let Some(delivery) = xml::parse_delivery(message, self.device) else {
            return;
        };

        let query_id = message.find("result", ns::MAM).and_then(|result| result.get("queryid"));
        if query_id == Some(Self::AUDIT_QUERY_ID) {
            self.recorder.record(Event::Archived {
                archive: delivery.archive,
                stanza_id: delivery.stanza_id.unwrap_or_default(),
                message: delivery.message,
            });
            return;
        }

        // XEP-0313, "Sender Impersonation": disregard unsolicited results. They may be the tail of a page that the
        // previous session requested. The checker still sees them, in case they are leaks.
        let is_unsolicited = query_id.is_some_and(|id| !self.query_ids.contains(id));
        if !is_unsolicited && let Some(stanza_id) = &delivery.stanza_id {
            self.cursor(delivery.archive).advance(stanza_id, delivery.path);
        }
        self.recorder.record(Event::Received(delivery));
    }

    fn on_response(&mut self, response: Element) {
        let id = response.get("id").unwrap_or_default();
        if let Some(requester) = self.requests.remove(id) {
            // The requester may have timed out.
            let _ = requester.send(response);
            return;
        }
        let Some((&task, _)) = self.tasks.iter().find(|(_, attempt)| attempt.id == id) else {
            return;
        };

        if let Some(error) = xml::descend(&response, &["error"]) {
            self.on_task_error(task, error);
            return;
        }

        self.tasks.remove(&task);
        let user = self.device.user;
        match task {
            Task::FetchRoster => self.cache.replace(Subject::Roster(user), xml::parse_view(&response)),
            Task::FetchBlockList => self.cache.replace(Subject::BlockList(user), xml::parse_view(&response)),
            Task::EnableCarbons if !user.catches_up() => {}
            // Query the archive only once carbons are enabled. Otherwise, a message sent between the two would be
            // missed.
            Task::EnableCarbons => _ = self.schedule(Task::CatchUp(Entity::User(user)), Duration::ZERO),
            Task::CatchUp(archive) if xml::is_last_page(&response) => self.cursor(archive).is_caught_up = true,
            Task::CatchUp(_) => _ = self.schedule(task, Duration::ZERO),
            Task::Keepalive => _ = self.schedule(task, TASK_TIMEOUT),
            Task::EnablePush | Task::Join(_) => {}
        }
    }

    fn on_task_error(&mut self, task: Task, error: &Element) {
        let description = format!("{task:?}: {}", xml::describe_error(error));
        self.recorder.record(Event::RequestFailed(self.device, description));
        self.schedule(task, RETRY_INTERVAL);

        let has_condition = |name| error.find(name, ns::STANZA_ERRORS).is_some();
        match task {
            Task::CatchUp(archive) if has_condition("item-not-found") => {
                self.cursor(archive).rewind();
                self.schedule(task, Duration::ZERO);
            }
            // A banned user also tries to read and post without joining.
            Task::Join(room) if has_condition("forbidden") && self.is_active => {
                self.probe_archive(Entity::Room(room));
                let id = self.next_id();
                self.transmit(OutgoingMessage {
                    id,
                    to: Entity::Room(room),
                });
            }
            _ => {}
        }
    }

    /// Sends an archive query that the server should reject.
    fn probe_archive(&mut self, archive: Entity) {
        let id = self.next_id();
        let query = self.begin_query(archive, &id);
        self.send(&query.attr("id", id));
    }

    /// Builds a query for the page after the cursor, and remembers its ID.
    fn begin_query(&mut self, archive: Entity, id: &str) -> Element {
        self.query_ids.insert(id.to_owned());
        xml::query_archive(archive, id, self.cursor(archive).latest_id())
    }

    fn on_request(&mut self, request: &Element) {
        let mut response = Element::new("iq", ns::CLIENT)
            .attr("type", "result")
            .maybe_attr("id", request.get("id"))
            .maybe_attr("to", request.get("from"));
        for payload in request.elements() {
            self.cache.apply_push(self.device.user, payload);
            if payload.ns == ns::DISCO_INFO {
                response = response.child(xml::capabilities().to_element().maybe_attr("node", payload.get("node")));
            }
        }
        self.send(&response);
    }

    fn on_presence(&mut self, presence: &Element) {
        self.cache.apply_presence(presence);
        let (bare, nickname) = xml::sender(presence);
        let is_own = nickname == Some(&format!("{:?}", self.device));
        match (presence.get("type"), Room::from_jid(bare)) {
            (Some("subscribe"), _) => self.send(&xml::subscription("subscribed", bare)),
            (Some("unavailable"), Some(room)) if is_own => self.rejoin(room),
            (None, Some(room)) if is_own && self.tasks.remove(&Task::Join(room)).is_some() => {
                self.schedule(Task::CatchUp(Entity::Room(room)), Duration::ZERO);
            }
            _ => {}
        }
    }

    fn rejoin(&mut self, room: Room) {
        if !Room::PERMANENT.contains(&room) {
            return;
        }
        self.cache.replace(Subject::Occupants(room), View::new());
        self.cursor(Entity::Room(room)).is_caught_up = false;
        self.tasks.remove(&Task::CatchUp(Entity::Room(room)));
        self.schedule(Task::Join(room), RETRY_INTERVAL);
    }

    fn cursor(&mut self, archive: Entity) -> &mut Cursor {
        self.cursors.entry(archive).or_default()
    }

    fn transmit(&mut self, message: OutgoingMessage) {
        self.record_sent(&message);
        self.session.send(&xml::message(&message.id, message.to), Some(message));
    }

    fn record_sent(&self, message: &OutgoingMessage) {
        self.recorder.record(Event::Sent {
            message: message.id.clone(),
            from: self.device,
            to: message.to,
        });
    }

    fn next_id(&mut self) -> String {
        std::iter::repeat_with(|| self.rng.alphanumeric()).take(10).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOARD: Entity = Entity::Room(Room::Board);

    #[test]
    fn result_of_previous_sessions_query_does_not_move_the_cursor() {
        let device = Device {
            user: User::Bob,
            resource: Resource::Phone,
        };
        let mut app = App::new(device, Churn::NORMAL, Recorder::start(), Rng::with_seed(0));
        app.begin_query(BOARD, "query");
        app.on_message(&archive_result("query", "first"));
        assert_eq!(app.cursor(BOARD).latest_id(), Some("first"));

        app.start_session("successor".to_owned());
        app.on_message(&archive_result("query", "third"));
        assert_eq!(app.cursor(BOARD).latest_id(), Some("first"));
    }

    fn archive_result(query_id: &str, stanza_id: &str) -> Element {
        let message = Element::new("message", ns::CLIENT).child(Element::new("body", ns::CLIENT).text("hello"));
        let result = Element::new("result", ns::MAM)
            .attr("queryid", query_id)
            .attr("id", stanza_id)
            .child(Element::new("forwarded", ns::FORWARD).child(message));
        Element::new("message", ns::CLIENT)
            .attr("from", BOARD.jid())
            .child(result)
    }
}
