//! The reference workload: every user has 20 online contacts and three PEP nodes that they subscribe to with `+notify`,
//! and 20 of the users share five persistent rooms. Users are spread evenly over the nodes.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use assembly::{Node, Server};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use protocol::{
    Element, ns,
    sasl::scram::{Client as Scram, Hash},
    xep::disco::{Caps, Identity, Info},
};
use storage::{RosterItem, Subscription};
use testkit::server::{HOST, PASSWORD};

use crate::{client::Client, nodes, world::World};

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("reconnect", Workload::reconnect),
    Operation::new("message", Workload::message),
    Operation::new("room message", Workload::room_message),
    Operation::new("bare login", Workload::bare_login),
    Operation::new("message ack", Workload::message_ack),
    Operation::new("MAM page", Workload::mam_page),
    Operation::new("presence change", Workload::presence_change),
    Operation::new("roster change", Workload::roster_change),
    Operation::new("PEP publish", Workload::pep_publish),
    Operation::new("new room", Workload::new_room),
];

/// An index into [`World::clients`].
type User = usize;

/// The user who performs the operations, on a node that is neither the leader nor the owner of the first room.
const ROMEO: User = 0;
/// Romeo's chat partner, on another node.
const JULIET: User = 1;
const CONTACTS: usize = 20;
/// A user without contacts, PEP nodes or rooms.
const HERMIT: User = CONTACTS + 1;
const ROOMS: usize = 5;
const OCCUPANTS: usize = 20;
const PAGE_SIZE: usize = 50;

const NICK: &str = "http://jabber.org/protocol/nick";
const BOOKMARKS: &str = "urn:xmpp:bookmarks:1";
/// Each user's PEP nodes, with their items.
const PEP_NODES: [(&str, &str); 3] = [
    (NICK, "<nick xmlns='http://jabber.org/protocol/nick'>Nick</nick>"),
    (
        "eu.siacs.conversations.axolotl.devicelist",
        "<list xmlns='eu.siacs.conversations.axolotl'><device id='12345'/></list>",
    ),
    (
        "urn:xmpp:avatar:metadata",
        "<metadata xmlns='urn:xmpp:avatar:metadata'>\
         <info id='111f4b3c50d7b0df729d299bc6f8e9ef9066971f' bytes='12345' type='image/png'/></metadata>",
    ),
];
const ACK_REQUEST: &str = "<r xmlns='urn:xmpp:sm:3'/>";

pub(crate) struct Operation {
    pub(crate) name: &'static str,
    /// Returns once all clients have received what the operation owes them.
    pub(crate) perform: fn(&mut Workload) -> Result<()>,
}

impl Operation {
    const fn new(name: &'static str, perform: fn(&mut Workload) -> Result<()>) -> Self {
        Self { name, perform }
    }
}

pub(crate) struct Workload {
    _nodes: Vec<(Server, Node)>,
    pub(crate) world: World,
    /// The capabilities that all clients announce.
    caps: String,
    last_id: u32,
}

/// The operations.
impl Workload {
    /// What a modern client does after it has lost its session. Its archives hold nothing new.
    fn reconnect(&mut self) -> Result<()> {
        self.log_out(ROMEO)?;
        self.log_in(ROMEO)?;
        self.set_up_session(ROMEO)?;
        let bookmarks =
            format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='{BOOKMARKS}'/></pubsub>");
        self.query(ROMEO, "get", None, &bookmarks)?;
        self.send_presence(ROMEO, "");
        self.catch_up(&self.jid(ROMEO))?;
        for room in (0..ROOMS).map(room_jid) {
            self.query(
                ROMEO,
                "get",
                Some(&room),
                &format!("<query xmlns='{}'/>", ns::DISCO_INFO),
            )?;
            self.join(ROMEO, &room)?;
            self.catch_up(&room)?;
        }

        for contact in 1..=CONTACTS {
            let jid = self.jid(contact);
            self.receive(ROMEO, |it| is_available(it, &jid))?;
            for _ in PEP_NODES {
                self.receive(ROMEO, |it| is_notification(it, &jid))?;
            }
        }
        self.expect_presence_broadcast()
    }

    /// A typing notification, a body, a receipt and a displayed marker.
    fn message(&mut self) -> Result<()> {
        let romeo = self.jid(ROMEO);
        let juliet = self.jid(JULIET);
        let composing = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
        let id = self.send_message(ROMEO, "chat", &juliet, composing);
        self.receive_id(JULIET, &id)?;

        let body = "<body>Wherefore art thou?</body><active xmlns='http://jabber.org/protocol/chatstates'/>\
                    <request xmlns='urn:xmpp:receipts'/><markable xmlns='urn:xmpp:chat-markers:0'/>";
        let id = self.send_message(ROMEO, "chat", &juliet, body);
        self.wait_for_ack(ROMEO)?;
        self.receive_id(JULIET, &id)?;

        for response in [
            "received xmlns='urn:xmpp:receipts'",
            "displayed xmlns='urn:xmpp:chat-markers:0'",
        ] {
            let payload = format!("<{response} id='{id}'/><store xmlns='urn:xmpp:hints'/>");
            let response_id = self.send_message(JULIET, "chat", &romeo, &payload);
            self.wait_for_ack(JULIET)?;
            self.receive_id(ROMEO, &response_id)?;
        }
        Ok(())
    }

    fn room_message(&mut self) -> Result<()> {
        self.speak_in(&room_jid(0))
    }

    /// Logout, login, roster and initial presence.
    fn bare_login(&mut self) -> Result<()> {
        self.log_out(HERMIT)?;
        self.log_in(HERMIT)?;
        self.query(HERMIT, "get", None, "<query xmlns='jabber:iq:roster'/>")?;
        self.client(HERMIT).send("<presence/>");
        let jid = self.jid(HERMIT);
        self.receive(HERMIT, |it| is_available(it, &jid)).map(drop)
    }

    /// A body, until the server has acknowledged it to the sender.
    fn message_ack(&mut self) -> Result<()> {
        let id = self.send_message(ROMEO, "chat", &self.jid(JULIET), "<body>Good night!</body>");
        self.wait_for_ack(ROMEO)?;
        self.receive_id(JULIET, &id).map(drop)
    }

    /// The last page of the account's archive.
    fn mam_page(&mut self) -> Result<()> {
        self.query_archive(&self.jid(ROMEO), "<before/>")?;
        for _ in 0..PAGE_SIZE {
            self.receive(ROMEO, |it| it.find("result", "urn:xmpp:mam:2").is_some())?;
        }
        Ok(())
    }

    fn presence_change(&mut self) -> Result<()> {
        let status = format!("<show>away</show><status>{}</status>", self.next_id());
        self.send_presence(ROMEO, &status);
        self.expect_presence_broadcast()
    }

    /// Renames a contact.
    fn roster_change(&mut self) -> Result<()> {
        let name = self.next_id();
        let item = format!("<item jid='{}' name='{name}'/>", self.jid(JULIET));
        self.query(
            ROMEO,
            "set",
            None,
            &format!("<query xmlns='jabber:iq:roster'>{item}</query>"),
        )?;
        self.receive(ROMEO, |it| it.name == "iq" && it.get("type") == Some("set"))
            .map(drop)
    }

    /// Replaces the item of an existing node.
    fn pep_publish(&mut self) -> Result<()> {
        let nick = format!("<nick xmlns='{NICK}'>{}</nick>", self.next_id());
        self.publish(ROMEO, NICK, "current", &nick, "")?;
        let romeo = self.jid(ROMEO);
        for contact in 1..=CONTACTS {
            self.receive(contact, |it| is_notification(it, &romeo))?;
        }
        Ok(())
    }

    /// Joins a room that does not exist, and accepts the default configuration.
    fn new_room(&mut self) -> Result<()> {
        let room = format!("{}@conference.{HOST}", self.next_id());
        self.create_room(ROMEO, &room, "")
    }
}

/// The setup.
impl Workload {
    /// Starts the cluster, and brings all users online.
    pub(crate) fn set_up(mut world: World) -> Result<Self> {
        let nodes = nodes::start(&mut world)?;
        let notifications = PEP_NODES.iter().map(|(node, _)| format!("{node}+notify"));
        let info = Info {
            identities: vec![Identity::new("client", "phone", "Budgets")],
            features: notifications.chain([ns::DISCO_INFO.to_owned()]).collect(),
            ..Info::default()
        };
        let caps = Caps {
            hash: Some("sha-1".to_owned()),
            node: "urn:budgets".to_owned(),
            ver: info.verification_string().expect("the features are unique"),
        };
        let client = |user| Client::new(format!("user{user:02}"), info.clone());
        world.clients = (0..=HERMIT).map(client).collect();

        let names: Vec<_> = world.clients.iter().map(|client| client.name.clone()).collect();
        world.complete(create_accounts(&nodes[0].0, &names))?;
        let mut workload = Self {
            _nodes: nodes,
            world,
            caps: caps.to_element().to_xml(),
            last_id: 0,
        };
        workload.populate().context("failed to set up the workload")?;
        Ok(workload)
    }

    fn populate(&mut self) -> Result<()> {
        self.log_in(HERMIT)?;
        for user in 0..=CONTACTS {
            self.log_in(user)?;
            self.set_up_session(user)?;
            for (node, item) in PEP_NODES {
                self.publish(user, node, "current", item, "")?;
            }
            self.send_presence(user, "");
        }

        for number in 0..ROOMS {
            let room = room_jid(number);
            let owner = number + 1;
            self.create_room(owner, &room, &field("muc#roomconfig_persistentroom", "1"))?;
            for user in (0..OCCUPANTS).filter(|user| *user != owner) {
                self.join(user, &room)?;
            }
            self.speak_in(&room)?;

            let options = field("pubsub#access_model", "whitelist") + &field("pubsub#max_items", "max");
            let bookmark = format!("<conference xmlns='{BOOKMARKS}' autojoin='true'/>");
            self.publish(ROMEO, BOOKMARKS, &room, &bookmark, &options)?;
        }

        // Each conversation archives three messages.
        for _ in 0..PAGE_SIZE / 2 {
            self.message()?;
        }
        self.world.pass_time(Duration::from_secs(1))
    }
}

/// Creates the accounts, and subscribes all but the hermit to each other.
async fn create_accounts(server: &Server, names: &[String]) -> Result<()> {
    let storage = server.router.storage();
    let host = server.router.hosts().id(HOST).context("the host does not exist")?;
    let credentials = server.authenticator.derive_credentials(PASSWORD).await?;
    for (user, name) in names.iter().enumerate() {
        let account = storage.accounts().create(host, name, &credentials).await?;
        let account = account.context("the account already exists")?;
        if user == HERMIT {
            continue;
        }
        for contact in names[..HERMIT].iter().filter(|contact| *contact != name) {
            let item = RosterItem {
                jid: format!("{contact}@{HOST}"),
                subscription: Subscription::Both,
                listed: true,
                ..RosterItem::default()
            };
            storage.roster().upsert(account, item, CONTACTS).await?;
        }
    }
    Ok(())
}

/// The steps that operations consist of.
impl Workload {
    fn log_out(&mut self, user: User) -> Result<()> {
        self.client(user).acknowledge();
        self.client(user).send("</stream:stream>");
        self.world
            .wait_for(|world| (!world.clients[user].is_connected()).then_some(()))
    }

    /// Connects, authenticates with SCRAM-SHA-256 and binds a resource.
    fn log_in(&mut self, user: User) -> Result<()> {
        let node = u16::try_from(user + 1)? % nodes::COUNT + 1;
        let stream = self.world.network.open(nodes::client_address(node))?;
        self.client(user).connect(stream);
        self.open_stream(user)?;

        let scram = Scram::new(Hash::Sha256, &self.client(user).name, "rOprNGfwEbeRWgbNEkqO");
        let first = STANDARD.encode(scram.first_message());
        self.client(user).send(&format!(
            "<auth xmlns='{}' mechanism='SCRAM-SHA-256'>{first}</auth>",
            ns::SASL
        ));
        let challenge = self.receive(user, |it| it.name == "challenge")?.own_text();
        let challenge = String::from_utf8(STANDARD.decode(challenge)?)?;
        let (response, _) = scram
            .respond(&challenge, PASSWORD)
            .map_err(|error| anyhow!("invalid challenge: {error:?}"))?;
        let response = STANDARD.encode(response);
        self.client(user)
            .send(&format!("<response xmlns='{}'>{response}</response>", ns::SASL));
        self.receive(user, |it| it.name == "success")?;

        self.open_stream(user)?;
        let bind = format!("<bind xmlns='{}'><resource>phone</resource></bind>", ns::BIND);
        self.query(user, "set", None, &bind).map(drop)
    }

    fn open_stream(&mut self, user: User) -> Result<()> {
        self.client(user).open_stream();
        self.receive(user, |it| it.name == "features").map(drop)
    }

    fn set_up_session(&mut self, user: User) -> Result<()> {
        self.client(user).send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>");
        self.receive(user, |it| it.name == "enabled")?;
        for entity in [HOST, &self.jid(user)] {
            self.query(
                user,
                "get",
                Some(entity),
                &format!("<query xmlns='{}'/>", ns::DISCO_INFO),
            )?;
        }
        self.query(user, "set", None, "<enable xmlns='urn:xmpp:carbons:2'/>")?;
        self.query(user, "get", None, "<query xmlns='jabber:iq:roster'/>")?;
        self.query(user, "get", None, "<blocklist xmlns='urn:xmpp:blocking'/>")
            .map(drop)
    }

    fn send_presence(&mut self, user: User, children: &str) {
        let presence = format!("<presence>{children}{}</presence>", self.caps);
        self.client(user).send(&presence);
    }

    fn expect_presence_broadcast(&mut self) -> Result<()> {
        let romeo = self.jid(ROMEO);
        for contact in 1..=CONTACTS {
            self.receive(contact, |it| is_available(it, &romeo))?;
        }
        Ok(())
    }

    /// Fetches what `archive` has received since the last message that Romeo saw.
    fn catch_up(&mut self, archive: &str) -> Result<()> {
        let last_id = self
            .client(ROMEO)
            .last_ids
            .get(archive)
            .context("no stanza ID is known")?;
        let after = format!("<after>{last_id}</after>");
        let response = self.query_archive(archive, &after)?;
        let is_complete = response.elements().any(|fin| fin.get("complete") == Some("true"));
        ensure!(is_complete, "the catch-up is incomplete");
        Ok(())
    }

    fn query_archive(&mut self, archive: &str, position: &str) -> Result<Element> {
        let set = format!("<set xmlns='http://jabber.org/protocol/rsm'><max>{PAGE_SIZE}</max>{position}</set>");
        let query = format!("<query xmlns='urn:xmpp:mam:2'>{set}</query>");
        self.query(ROMEO, "set", Some(archive), &query)
    }

    fn publish(&mut self, user: User, node: &str, id: &str, payload: &str, options: &str) -> Result<()> {
        let mut request = format!("<publish node='{node}'><item id='{id}'>{payload}</item></publish>");
        if !options.is_empty() {
            let form = form("http://jabber.org/protocol/pubsub#publish-options", options);
            request += &format!("<publish-options>{form}</publish-options>");
        }
        let request = format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'>{request}</pubsub>");
        self.query(user, "set", None, &request).map(drop)
    }

    fn create_room(&mut self, user: User, room: &str, fields: &str) -> Result<()> {
        self.join(user, room)?;
        let form = match fields {
            "" => "<x xmlns='jabber:x:data' type='submit'/>".to_owned(),
            _ => form("http://jabber.org/protocol/muc#roomconfig", fields),
        };
        let query = format!("<query xmlns='http://jabber.org/protocol/muc#owner'>{form}</query>");
        self.query(user, "set", Some(room), &query).map(drop)
    }

    /// Joins without history, and waits for the subject, which completes a join (XEP-0045 §7.2.15).
    fn join(&mut self, user: User, room: &str) -> Result<()> {
        let occupant = format!("{room}/{}", self.client(user).name);
        let request = "<x xmlns='http://jabber.org/protocol/muc'><history maxstanzas='0'/></x>";
        let presence = format!("<presence to='{occupant}'>{request}{}</presence>", self.caps);
        self.client(user).send(&presence);
        self.receive(user, |it| is_from(it, room) && it.find("subject", ns::CLIENT).is_some())
            .map(drop)
    }

    fn speak_in(&mut self, room: &str) -> Result<()> {
        let id = self.send_message(ROMEO, "groupchat", room, "<body>A plague on both your houses!</body>");
        self.wait_for_ack(ROMEO)?;
        for occupant in 0..OCCUPANTS {
            self.receive_id(occupant, &id)?;
        }
        Ok(())
    }

    /// Returns the message's ID.
    fn send_message(&mut self, user: User, kind: &str, to: &str, payload: &str) -> String {
        let id = self.next_id();
        self.client(user).send(&format!(
            "<message type='{kind}' to='{to}' id='{id}'>{payload}</message>"
        ));
        id
    }

    fn wait_for_ack(&mut self, user: User) -> Result<()> {
        self.client(user).send(ACK_REQUEST);
        self.world
            .wait_for(|world| world.clients[user].is_acknowledged().then_some(()))
    }

    fn query(&mut self, user: User, kind: &str, to: Option<&str>, payload: &str) -> Result<Element> {
        let id = self.next_id();
        let to = to.map_or_default(|to| format!(" to='{to}'"));
        self.client(user)
            .send(&format!("<iq type='{kind}' id='{id}'{to}>{payload}</iq>"));
        self.receive_id(user, &id)
    }

    fn receive_id(&mut self, user: User, id: &str) -> Result<Element> {
        self.receive(user, |it| it.get("id") == Some(id))
    }

    #[track_caller]
    fn receive(&mut self, user: User, predicate: impl Fn(&Element) -> bool) -> Result<Element> {
        let caller = std::panic::Location::caller();
        self.world
            .wait_for(|world| world.clients[user].take(&predicate))
            .with_context(|| format!("user {user} was waiting at {caller}"))
    }

    /// IDs have a constant length, so that all repetitions of an operation have the same size.
    fn next_id(&mut self) -> String {
        self.last_id += 1;
        format!("id{:06}", self.last_id)
    }

    fn client(&mut self, user: User) -> &mut Client {
        &mut self.world.clients[user]
    }

    fn jid(&self, user: User) -> String {
        self.world.clients[user].jid()
    }
}

fn room_jid(number: usize) -> String {
    format!("room{number}@conference.{HOST}")
}

fn form(form_type: &str, fields: &str) -> String {
    format!(
        "<x xmlns='jabber:x:data' type='submit'>{}{fields}</x>",
        field("FORM_TYPE", form_type)
    )
}

fn field(name: &str, value: &str) -> String {
    format!("<field var='{name}'><value>{value}</value></field>")
}

fn is_available(stanza: &Element, from: &str) -> bool {
    stanza.name == "presence" && stanza.get("type").is_none() && is_from(stanza, from)
}

fn is_notification(stanza: &Element, from: &str) -> bool {
    stanza
        .find("event", "http://jabber.org/protocol/pubsub#event")
        .is_some()
        && is_from(stanza, from)
}

fn is_from(stanza: &Element, bare_jid: &str) -> bool {
    stanza.get("from").and_then(|from| from.split('/').next()) == Some(bare_jid)
}
