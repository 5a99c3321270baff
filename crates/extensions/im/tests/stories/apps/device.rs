//! Performs a user's actions the way that a given app does.

use protocol::{
    Condition, Element, ns,
    xep::data_forms::{Field, FieldKind, Form, FormKind},
};
use testkit::{pep_interests::announce_interests, test_router::Harness};

use super::{
    connection::{Connection, descendants, values},
    profiles::{App, DEVICE_LIST, Invitation, NICK, Paging, Step},
};

pub(super) const OMEMO: &str = "eu.siacs.conversations.axolotl";
const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info'/>";

/// An installation of an app.
pub(super) struct Device {
    pub(super) app: App,
    pub(super) connection: Connection,
    pub(super) contacts: Vec<String>,
    pub(super) bookmarks: Vec<String>,
    /// Archive results, in the order in which the app shows them.
    pub(super) history: Vec<Element>,
    /// The domain's services, with their features.
    services: Vec<(String, Vec<String>)>,
}

impl Device {
    /// Logs in from a new installation.
    pub(super) async fn install(harness: &Harness, app: App, account: &str) -> Self {
        let client = harness.client(&format!("{account}/{app:?}")).await;
        let mut device = Self {
            app,
            connection: Connection::new(client.waiting_for_tasks()),
            contacts: Vec::new(),
            bookmarks: Vec::new(),
            history: Vec::new(),
            services: Vec::new(),
        };
        device.log_in(harness).await;
        device
    }

    /// Ends the session, runs `meanwhile`, and logs in again.
    pub(super) async fn reconnect_after(mut self, harness: &Harness, meanwhile: impl Future<Output = ()>) -> Self {
        self.connection.read();
        let Connection {
            mut client, last_ids, ..
        } = self.connection;
        let jid = client.session.jid.to_string();
        client.acknowledges();
        client.leaves().await;
        meanwhile.await;

        self.connection = Connection::new(harness.client(&jid).await.waiting_for_tasks());
        self.connection.last_ids = last_ids;
        self.log_in(harness).await;
        self
    }

    async fn log_in(&mut self, harness: &Harness) {
        let account = self.connection.account();
        // Offline messages can arrive before the archive is queried.
        let last_id = self.connection.last_ids.get(&account).cloned();
        for step in self.app.login_steps() {
            Box::pin(self.perform(harness, *step, last_id.as_deref())).await;
        }
    }

    async fn perform(&mut self, harness: &Harness, step: Step, last_id: Option<&str>) {
        let connection = &mut self.connection;
        let account = connection.account();
        match step {
            Step::Discover => self.discover().await,
            Step::Commands => {
                let commands = format!("<query xmlns='{}' node='{}'/>", ns::DISCO_ITEMS, ns::COMMANDS);
                // The harness has no ad-hoc commands, which belong to the administration layer.
                connection
                    .request("get", "localhost", &commands, &[Condition::ItemNotFound])
                    .await;
            }
            Step::Version => drop(connection.get("localhost", "<query xmlns='jabber:iq:version'/>").await),
            Step::Roster => {
                let roster = connection.get("", "<query xmlns='jabber:iq:roster' ver=''/>").await;
                self.contacts = values(&roster, "item", "jid");
            }
            Step::Blocklist => drop(connection.get("", "<blocklist xmlns='urn:xmpp:blocking'/>").await),
            Step::Carbons => drop(connection.set("", "<enable xmlns='urn:xmpp:carbons:2'/>").await),
            Step::Bookmarks => {
                let bookmarks = connection.get("", &items(ns::BOOKMARKS)).await;
                self.bookmarks = values(&bookmarks, "item", "id");
            }
            Step::ReadPositions => drop(self.fetch_optional(ns::DISPLAYED).await),
            Step::ContactNotes => {
                let notes = "<query xmlns='jabber:iq:private'><storage xmlns='storage:rosternotes'/></query>";
                connection.get("", notes).await;
            }
            Step::OwnProfile => {
                let subscribe = pubsub(&format!("<subscribe node='{}' jid='{account}'/>", ns::VCARD4_NODE));
                connection
                    .request("set", &account, &subscribe, &[Condition::ItemNotFound])
                    .await;
                self.fetch_optional(ns::VCARD4_NODE).await;
            }
            Step::ArchiveEverything => drop(
                connection
                    .set("", "<prefs xmlns='urn:xmpp:mam:2' default='always'/>")
                    .await,
            ),
            Step::Purge => {
                connection
                    .set("", &format!("<offline xmlns='{}'><purge/></offline>", ns::OFFLINE))
                    .await;
            }
            Step::Presence => {
                for stanza in announce_interests(harness, &mut connection.client, self.app.interests()).await {
                    connection.record(&stanza);
                }
            }
            Step::Push => {
                let options = form(
                    "http://jabber.org/protocol/pubsub#publish-options",
                    "",
                    self.app.push_option(),
                );
                let enable = format!(
                    "<enable xmlns='{}' jid='push.example' node='{account}'>{options}</enable>",
                    ns::PUSH
                );
                connection.set("", &enable).await;
            }
            Step::Nickname => {
                self.publish(NICK, "current", &format!("<nick xmlns='{NICK}'>Me</nick>"))
                    .await;
            }
            Step::Keys => self.publish_keys().await,
            Step::CatchUp => self.catch_up(&account, last_id).await,
        }
    }

    async fn discover(&mut self) {
        let connection = &mut self.connection;
        let host = values(&connection.get("localhost", INFO).await, "feature", "var");
        for feature in [ns::CARBONS, ns::BLOCKING, ns::PING] {
            assert!(
                host.iter().any(|offered| offered == feature),
                "the host lacks {feature}"
            );
        }
        let account = connection.account();
        let offered = values(&connection.get(&account, INFO).await, "feature", "var");
        for feature in self.app.account_features() {
            assert!(offered.contains(&feature), "{:?} needs {feature}", self.app);
        }

        self.services.clear();
        let services = format!("<query xmlns='{}'/>", ns::DISCO_ITEMS);
        for service in values(&connection.get("localhost", &services).await, "item", "jid") {
            let features = values(&connection.get(&service, INFO).await, "feature", "var");
            self.services.push((service, features));
        }
    }

    /// Returns the discovered service that has this feature.
    pub(super) fn service(&self, feature: &str) -> String {
        let mut services = self.services.iter();
        let found = services.find(|(_, features)| features.iter().any(|offered| offered == feature));
        found.unwrap_or_else(|| panic!("no service offers {feature}")).0.clone()
    }

    pub(super) fn omemo_id(&self) -> String {
        (1000 + self.app as u32).to_string()
    }

    /// Publishes an OMEMO bundle, and adds the device to the account's list.
    async fn publish_keys(&mut self) {
        let own_id = self.omemo_id();
        let mut ids = self
            .fetch_optional(DEVICE_LIST)
            .await
            .map_or_default(|list| device_ids(&list));
        if !ids.contains(&own_id) {
            ids.push(own_id.clone());
        }
        let bundle = format!("<bundle xmlns='{OMEMO}'><identityKey>a2V5</identityKey></bundle>");
        self.publish(&format!("{OMEMO}.bundles:{own_id}"), "current", &bundle)
            .await;
        let devices: Vec<String> = ids.iter().map(|id| format!("<device id='{id}'/>")).collect();
        let list = format!("<list xmlns='{OMEMO}'>{}</list>", devices.concat());
        self.publish(DEVICE_LIST, "current", &list).await;
    }

    /// Reads one of the account's own nodes, which a new account does not have yet.
    async fn fetch_optional(&mut self, node: &str) -> Option<Element> {
        self.connection
            .request("get", "", &items(node), &[Condition::ItemNotFound])
            .await
    }

    async fn publish(&mut self, node: &str, id: &str, payload: &str) {
        let mut request = format!("<publish node='{node}'><item id='{id}'>{payload}</item></publish>");
        let options = self.app.publish_options(node);
        if !options.is_empty() {
            let options = form("http://jabber.org/protocol/pubsub#publish-options", "pubsub#", options);
            request += &format!("<publish-options>{options}</publish-options>");
        }
        self.connection.set("", &pubsub(&request)).await;
    }

    /// Queries an archive for everything after `last_id`.
    async fn catch_up(&mut self, archive: &str, last_id: Option<&str>) {
        let now = jiff::Timestamp::now();
        let week_ago = now - jiff::SignedDuration::from_hours(7 * 24);
        let (filter, mut position) = match (self.app, last_id) {
            (App::Dino, _) => (Some(("start", week_ago.to_string())), "<before/>".to_owned()),
            (_, Some(id)) => (None, format!("<after>{id}</after>")),
            (App::Gajim, None) => (Some(("start", week_ago.to_string())), String::new()),
            (App::Conversations, None) => return,
            // A new installation only wants to learn the latest ID.
            (App::Monal, None) => {
                let end = Some(("end", now.to_string()));
                self.query(archive, end.as_ref(), "<max>1</max><before/>").await;
                return;
            }
        };

        loop {
            let (Paging::Forward(max) | Paging::Backward(max)) = self.app.paging();
            let fin = self
                .query(archive, filter.as_ref(), &format!("<max>{max}</max>{position}"))
                .await;
            if fin.get("complete") == Some("true") {
                return;
            }
            let id = |name| descendants(&fin, name, ns::RSM)[0].own_text();
            position = match self.app.paging() {
                Paging::Forward(_) => format!("<after>{}</after>", id("last")),
                Paging::Backward(_) => format!("<before>{}</before>", id("first")),
            };
        }
    }

    async fn query(&mut self, archive: &str, filter: Option<&(&str, String)>, page: &str) -> Element {
        let filter = form(ns::MAM, "", filter.map(|(name, value)| (*name, value.as_str())));
        let query = format!(
            "<query xmlns='{}' queryid='q'>{filter}<set xmlns='{}'>{page}</set></query>",
            ns::MAM,
            ns::RSM
        );
        let known = self.connection.all("result", ns::MAM).len();
        let fin = self.connection.set(archive, &query).await;

        let results = self.connection.all("result", ns::MAM).into_iter().skip(known).cloned();
        let index = match self.app.paging() {
            Paging::Forward(_) => self.history.len(),
            Paging::Backward(_) => 0,
        };
        self.history.splice(index..index, results);
        fin.expect("the result should contain <fin/>")
    }

    /// Creates a group and returns its JID.
    pub(super) async fn create_group(&mut self, name: &str) -> String {
        let room = format!("{name}@{}", self.service(ns::MUC));
        self.connection
            .request("get", &room, INFO, &[Condition::ItemNotFound])
            .await;
        self.enter(&room, &[]).await;

        if let Some(config) = self.app.group_config() {
            let offered = self
                .connection
                .get(&room, &format!("<query xmlns='{}'/>", ns::MUC_OWNER))
                .await;
            let offered = Form::find_in(&offered).expect("the room should offer a form");
            let mut submitted = Form::new(FormKind::Submit);
            for mut field in offered.fields.into_iter().filter(|field| field.var.is_some()) {
                if let Some((_, value)) = config.iter().find(|(var, _)| field.var.as_deref() == Some(var)) {
                    field.values = vec![(*value).to_owned()];
                }
                submitted.fields.push(field);
            }
            let submitted = format!(
                "<query xmlns='{}'>{}</query>",
                ns::MUC_OWNER,
                submitted.to_element().to_xml()
            );
            self.connection.set(&room, &submitted).await;
        }
        self.bookmark(&room).await;
        room
    }

    pub(super) async fn invite(&mut self, room: &str, invitee: &str) {
        let affiliate = |affiliation: &str| {
            format!(
                "<query xmlns='{}'><item jid='{invitee}' affiliation='{affiliation}'/></query>",
                ns::MUC_ADMIN
            )
        };
        let mediated = format!(
            "<message to='{room}'><x xmlns='{}'><invite to='{invitee}'/></x></message>",
            ns::MUC_USER
        );
        let message = match self.app.invitation() {
            Invitation::Mediated => mediated,
            Invitation::MediatedAfterUnban => {
                self.connection.set(room, &affiliate("none")).await;
                mediated
            }
            Invitation::DirectAsMember(hints) => {
                self.connection.set(room, &affiliate("member")).await;
                format!(
                    "<message to='{invitee}'><x xmlns='{}' jid='{room}'/>{hints}</message>",
                    ns::CONFERENCE
                )
            }
        };
        self.connection.send(&message).await;
    }

    /// Returns the rooms to which the user was invited, directly or through the room.
    pub(super) fn invitations(&mut self) -> Vec<String> {
        let mut rooms = Vec::new();
        self.connection.read();
        let archived = self
            .history
            .iter()
            .flat_map(|result| descendants(result, "message", ns::CLIENT));
        for message in self.connection.received.iter().chain(archived) {
            let is_mediated = message
                .find("x", ns::MUC_USER)
                .is_some_and(|x| x.find("invite", ns::MUC_USER).is_some());
            let direct = message
                .find("x", ns::CONFERENCE)
                .and_then(|invitation| invitation.get("jid"));
            let room = if is_mediated { message.get("from") } else { direct };
            rooms.extend(room.map(str::to_owned));
        }
        rooms
    }

    /// Joins an existing group, bookmarks it and fetches its history.
    pub(super) async fn join(&mut self, room: &str) {
        let last_id = self.connection.last_ids.get(room).cloned();
        let features = self.room_features(room).await;
        // Dino asks for the member list when it joins, which a semi-anonymous room must refuse (XEP-0463 §5.2.3).
        let is_refused = self.app == App::Dino && features.iter().any(|feature| feature == "muc_semianonymous");
        let allowed: &[Condition] = if is_refused { &[Condition::Forbidden] } else { &[] };
        self.enter(room, allowed).await;
        self.bookmark(room).await;
        self.catch_up(room, last_id.as_deref()).await;
    }

    async fn enter(&mut self, room: &str, allowed: &[Condition]) {
        let occupant = format!("{room}/{}", self.connection.account().replace("@localhost", ""));
        let join = format!(
            "<presence to='{occupant}'><x xmlns='{}'>{}</x></presence>",
            ns::MUC,
            self.app.join_payload()
        );
        self.connection.send_allowing(&join, allowed).await;
        let mut presences = self.connection.all("presence", ns::CLIENT).into_iter();
        assert!(
            presences.any(|presence| presence.get("from") == Some(&occupant)),
            "{occupant} did not join"
        );
    }

    async fn bookmark(&mut self, room: &str) {
        let conference = format!(
            "<conference xmlns='{}' autojoin='true'><nick>me</nick></conference>",
            ns::BOOKMARKS
        );
        self.publish(ns::BOOKMARKS, room, &conference).await;
    }

    pub(super) async fn room_features(&mut self, room: &str) -> Vec<String> {
        values(&self.connection.get(room, INFO).await, "feature", "var")
    }

    /// Returns everyone for whom a group message must be encrypted.
    pub(super) async fn members(&mut self, room: &str) -> Vec<String> {
        let mut members = Vec::new();
        for affiliation in ["owner", "admin", "member"] {
            let list = format!(
                "<query xmlns='{}'><item affiliation='{affiliation}'/></query>",
                ns::MUC_ADMIN
            );
            members.extend(values(&self.connection.get(room, &list).await, "item", "jid"));
        }
        members.sort();
        members
    }

    pub(super) async fn say(&mut self, kind: &str, to: &str, text: &str) {
        let extras = format!(
            "<markable xmlns='{}'/><origin-id xmlns='{}' id='{text}'/>",
            ns::MARKERS,
            ns::STANZA_IDS
        );
        let message = format!("<message type='{kind}' id='{text}' to='{to}'><body>{text}</body>{extras}</message>");
        self.connection.send(&message).await;
    }

    /// Sends a displayed marker, with the read position if the app relies on server assist.
    pub(super) async fn mark_read(&mut self, kind: &str, chat: &str, archive: &str, stanza_id: &str) {
        let mut payload = format!(
            "<displayed xmlns='{}' id='{stanza_id}'/><store xmlns='urn:xmpp:hints'/>",
            ns::MARKERS
        );
        if self.app.syncs_read_position() {
            let id = format!(
                "<stanza-id xmlns='{}' by='{archive}' id='{stanza_id}'/>",
                ns::STANZA_IDS
            );
            payload += &format!("<displayed xmlns='{}'>{id}</displayed>", ns::DISPLAYED);
        }
        self.connection
            .send(&format!("<message type='{kind}' to='{chat}'>{payload}</message>"))
            .await;
    }
}

pub(super) fn items(node: &str) -> String {
    pubsub(&format!("<items node='{node}'/>"))
}

pub(super) fn device_ids(list: &Element) -> Vec<String> {
    let lists = descendants(list, "list", OMEMO).into_iter();
    lists.flat_map(|list| values(list, "device", "id")).collect()
}

fn pubsub(content: &str) -> String {
    format!("<pubsub xmlns='{}'>{content}</pubsub>", ns::PUBSUB)
}

fn form<'a>(form_type: &str, prefix: &str, fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut form = Form::with_form_type(FormKind::Submit, form_type);
    for (name, value) in fields {
        form = form.field(Field::new(&format!("{prefix}{name}"), FieldKind::TextSingle).value(value));
    }
    form.to_element().to_xml()
}
