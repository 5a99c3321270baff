//! Three hostile domains run every attack we know against one user and one room, with all limits at their defaults.
//!
//! Legitimate users must keep working, the admin console must identify the attackers, and one click per domain must
//! stop the attack.

mod remote;

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use testkit::{client::Connect, peer::listener, wire::WireEvent};
use tests::support::process::{DOMAIN, Home, Server};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    task::block_in_place,
    time::sleep,
};

use crate::{
    browser::Browser,
    cluster::{self, Fleet},
    fixture::{PASSWORD, POLL_INTERVAL},
    health_warnings::until_warnings,
};
use remote::{Remote, SILENT_DOMAINS};

const HOSTILE: [&str; 3] = ["flood.example", "junk.example", "spam.example"];
const HONEST: &str = "verona.example";
const JULIET: &str = "juliet@localhost";
/// This session has a negative priority, so messages to the bare JID still go to the offline queue while the session
/// itself is under attack.
const LAPTOP: &str = "juliet@localhost/laptop";
const ROOMS: &str = "conference.localhost";
const ROOM: &str = "square@conference.localhost";
/// Stored in Juliet's private vCard, and must never reach an attacker.
const TELEPHONE: &str = "+39 045 1597";
/// Timeout for each step. Generous, because the attack keeps the machine busy.
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standalone_node_withstands_and_blocks_hostile_domains() -> Result<()> {
    let world = World::start().await;
    let server = block_in_place(|| world.configure(Home::new()?).start())?;
    server.home().add_account("owner", PASSWORD)?;
    let grant = ["admin", "grant", "owner@localhost", "--role", "owner"];
    server.home().hearth(&grant, "")?;
    siege(&world, [&server; 3]).await.with_context(|| server.home().log())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_withstands_and_blocks_hostile_domains() -> Result<()> {
    let world = World::start().await;
    let fleet = Fleet::with(3, |_, home| world.configure(home)).await?;
    let servers = [0, 1, 2].map(|number| &fleet.nodes[number]);
    block_in_place(|| {
        servers[0].home().hearth(&["cluster", "enable"], "")?;
        let mut consoles = (0..3).map(|number| fleet.logged_in(number));
        consoles.try_for_each(|mut it| cluster::until(&mut it, "/cluster", "one of 3 members", TIMEOUT).map(drop))
    })?;
    let logs = || servers.map(|server| server.home().log()).join("\n\n");
    siege(&world, servers).await.with_context(logs)
}

/// Runs the scenario, with users and remote domains spread across `servers`.
async fn siege(world: &World, servers: [&Server; 3]) -> Result<()> {
    let [juliet, owner, nurse, benvolio] = set_up(servers).await?;
    let s2s = |number: usize| servers[number].addresses().s2s.unwrap();
    let mut attacks = Vec::new();
    for (remote, number) in world.hostile.iter().zip(0..) {
        attacks.push(remote.attack(1 + number, s2s(number.into())).await);
    }
    for remote in &world.hostile {
        juliet.seen.wait_for(&["id='talk'", remote.domain]).await?;
        for attack in ["id='store'", "id='ask'", "id='invite'"] {
            remote.received.wait_for(&[attack, "type='error'"]).await?;
        }
    }

    // The attackers have now exhausted every quota they can reach, and are still sending.
    nurse.send(&chat(LAPTOP, "Madam!"));
    nurse.send(&chat(JULIET, "Your mother is coming"));
    nurse.send(&format!(
        "<message to='{ROOM}' type='groupchat'><body>Peace!</body></message>"
    ));
    benvolio.send(&format!("<presence to='{JULIET}' type='subscribe'/>"));
    benvolio.send(&chat(JULIET, "I am new here"));
    for words in ["Madam!", "Peace!", "from='benvolio@localhost'"] {
        juliet.seen.wait_for(&[words]).await?;
    }
    let troll = format!("eve0@n0.{}", HOSTILE[0]);
    let ban = format!("<item jid='{troll}' affiliation='outcast'/>");
    let ban = format!("<query xmlns='http://jabber.org/protocol/muc#admin'>{ban}</query>");
    owner.set(ROOM, &ban).await?;
    juliet.seen.wait_for(&["code='301'", HOSTILE[0]]).await?;

    let mut friar = world.honest.connect(9, s2s(0), &[HONEST.to_owned()]).await;
    let from = format!("from='laurence@{HONEST}/cell'");
    let visit = format!(
        "<message {from} to='{JULIET}' type='chat'><body>Come to my cell</body></message>\
         <presence {from} to='{JULIET}' type='subscribe'/>{}\
         <message {from} to='{ROOM}' type='groupchat'><body>Benedicite</body></message>",
        join("friar").replace("<presence", &format!("<presence {from}"))
    );
    friar.send(&visit).await;
    juliet.seen.wait_for(&["type='subscribe'", HONEST]).await?;
    juliet.seen.wait_for(&["Benedicite"]).await?;
    benvolio.send(&chat(&format!("romeo@{HONEST}"), "Good morrow"));
    world.honest.received.wait_for(&["Good morrow"]).await?;
    ensure!(attacks.iter().all(|has_ended| !*has_ended.lock().unwrap()));

    block_in_place(|| block_from_console(servers[2]))?;
    until(|| attacks.iter().all(|has_ended| *has_ended.lock().unwrap())).await?;
    check_cleaned_up(servers[1], &owner).await?;

    let still_there = format!("<message {from} to='{ROOM}' type='groupchat'><body>All is well</body></message>");
    friar.send(&still_there).await;
    for user in [&juliet, &owner, &nurse] {
        user.seen.wait_for(&["All is well"]).await?;
    }
    benvolio.request("get", DOMAIN, "<ping xmlns='urn:xmpp:ping'/>").await?;
    for user in [&nurse, &benvolio] {
        ensure!(
            user.seen.matching(&["type='error'"]).is_empty(),
            "{:?}",
            user.seen.matching(&["type='error'"])
        );
    }
    ensure!(nurse.seen.matching(&["id='multicast'"]).is_empty());
    ensure!(juliet.seen.matching(&["id='talk'", "<moderated"]).is_empty());
    ensure!(
        world.honest.received.matching(&["<invite"]).is_empty(),
        "the room relayed spam"
    );
    ensure!(
        world
            .hostile
            .iter()
            .all(|it| it.received.matching(&[TELEPHONE]).is_empty())
    );
    Ok(())
}

/// Creates the accounts, Juliet's data and the room. Returns Juliet, the room owner, Juliet's contact and a new
/// colleague.
async fn set_up(servers: [&Server; 3]) -> Result<[User; 4]> {
    for name in ["juliet", "nurse", "benvolio"] {
        servers[0].home().add_account(name, PASSWORD)?;
    }
    let juliet = User::log_in(servers[0], "juliet", "laptop", -1).await?;
    let owner = User::log_in(servers[1], "owner", "desk", 0).await?;
    let nurse = User::log_in(servers[2], "nurse", "phone", 0).await?;
    let benvolio = User::log_in(servers[1], "benvolio", "phone", 0).await?;
    let contact = "<query xmlns='jabber:iq:roster'><item jid='nurse@localhost'/></query>";
    juliet.set(JULIET, contact).await?;
    let card = format!("<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><tel><text>{TELEPHONE}</text></tel></vcard>");
    let poem = "<poem xmlns='urn:example'/>";
    for (node, access, payload) in [("urn:xmpp:vcard4", "presence", card.as_str()), ("poems", "open", poem)] {
        let publish = format!(
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{node}'><item id='current'>{payload}</item>\
             </publish><publish-options><x xmlns='jabber:x:data' type='submit'><field var='pubsub#access_model'>\
             <value>{access}</value></field></x></publish-options></pubsub>"
        );
        juliet.set(JULIET, &publish).await?;
    }
    owner.send(&join("owner"));
    let open = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>";
    owner.set(ROOM, open).await?;
    for (user, nick) in [(&juliet, "juliet"), (&nurse, "nurse")] {
        user.send(&join(nick));
        user.seen.wait_for(&["code='110'"]).await?;
    }
    Ok([juliet, owner, nurse, benvolio])
}

/// Checks that the overview warns about exactly the hostile domains, then blocks each and waits for the warnings to
/// clear.
fn block_from_console(server: &Server) -> Result<()> {
    let mut console = Browser::new(server.addresses().admin.unwrap());
    console.log_in("owner", PASSWORD).redirects_to("/");
    let shown = until_warnings(&mut console, |shown| HOSTILE.iter().all(|it| shown.contains(it)))?;
    ensure!(!shown.contains(HONEST) && !shown.contains("@localhost"), "{shown}");
    for domain in HOSTILE {
        let button = format!("name=\"jid\" value=\"{domain}\"");
        console.get("/abuse").says(200, &button);
        let blocked = console.post("/abuse", "/blocklist/add", &[("jid", domain), ("back", "/abuse")]);
        let notice = console.get(blocked.header("location"));
        for removed in ["is blocked", "contact requests", "messages"] {
            notice.says(200, removed);
        }
    }
    until_warnings(&mut console, |shown| !HOSTILE.iter().any(|it| shown.contains(it))).map(drop)
}

/// Checks that Juliet's phone receives only the stanzas queued by legitimate users, and that no attacker remains a room
/// occupant, room member or PEP subscriber.
async fn check_cleaned_up(server: &Server, owner: &User) -> Result<()> {
    let phone = User::log_in(server, "juliet", "phone", 0).await?;
    for words in ["Your mother is coming", "I am new here", "Come to my cell"] {
        phone.seen.wait_for(&[words]).await?;
    }
    for requester in ["benvolio", HONEST] {
        phone.seen.wait_for(&["type='subscribe'", requester]).await?;
    }
    phone.send(&join("juliet").replace("/>", "><history maxstanzas='0'/></x>"));
    phone.seen.wait_for(&["code='110'"]).await?;
    let subscribers = "<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><subscriptions node='poems'/></pubsub>";
    phone.request("get", JULIET, subscribers).await?;
    let members = "<query xmlns='http://jabber.org/protocol/muc#admin'><item affiliation='member'/></query>";
    let members = owner.request("get", ROOM, members).await?;
    for domain in HOSTILE {
        let leftovers = phone.seen.matching(&[domain]);
        ensure!(
            leftovers.is_empty() && !members.contains(domain),
            "{leftovers:?} {members}"
        );
    }
    Ok(())
}

fn chat(to: &str, text: &str) -> String {
    format!("<message to='{to}' type='chat'><body>{text}</body></message>")
}

fn join(nick: &str) -> String {
    format!("<presence to='{ROOM}/{nick}'><x xmlns='http://jabber.org/protocol/muc'/></presence>")
}

async fn until(condition: impl Fn() -> bool) -> Result<()> {
    let start = Instant::now();
    while !condition() {
        ensure!(start.elapsed() < TIMEOUT, "timed out waiting for condition");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The simulated remote servers.
struct World {
    hostile: Vec<Remote>,
    honest: Remote,
    routes: String,
    _silent: tokio::net::TcpListener,
}

impl World {
    async fn start() -> Self {
        let mut hostile = Vec::new();
        let honest = Remote::start(HONEST).await;
        let (silent, address) = listener().await;
        for domain in HOSTILE {
            hostile.push(Remote::start(domain).await);
        }
        let mut routes: Vec<String> = hostile.iter().chain([&honest]).flat_map(Remote::routes).collect();
        routes.extend((0..SILENT_DOMAINS).map(|number| format!("silent{number}.example={address}")));
        Self {
            hostile,
            honest,
            routes: routes.join(","),
            _silent: silent,
        }
    }

    /// Configures routes to the remote servers and allows s2s without TLS.
    fn configure(&self, home: Home) -> Home {
        home.with("HEARTH_PROPERTIES__S2S__ROUTES", &self.routes)
            .with("HEARTH_PROPERTIES__S2S__TLS_REQUIRED", "false")
            .with("HEARTH_PROPERTIES__S2S__CERTIFICATES_REQUIRED", "false")
    }
}

/// A log of received stanzas, truncated at their padding. Clones share the log.
#[derive(Clone, Default)]
struct StanzaLog(Arc<Mutex<Vec<String>>>);

impl StanzaLog {
    fn add(&self, xml: &str) {
        let xml = xml.split("xxxxxxxx").next().unwrap_or_default();
        self.0.lock().unwrap().push(xml.replace('"', "'"));
    }

    /// Returns the stanzas that contain all of `words`.
    fn matching(&self, words: &[&str]) -> Vec<String> {
        let seen = self.0.lock().unwrap();
        let found = seen.iter().filter(|xml| words.iter().all(|word| xml.contains(word)));
        found.cloned().collect()
    }

    /// Waits for a stanza that contains all of `words`.
    async fn wait_for(&self, words: &[&str]) -> Result<String> {
        let waited = until(|| !self.matching(words).is_empty()).await;
        let last = || self.0.lock().unwrap().last().cloned();
        waited.with_context(|| format!("no stanza with {words:?}; last received: {:?}", last()))?;
        Ok(self.matching(words).remove(0))
    }
}

/// A client that reads continuously, throttled to 2 MB/s.
struct User {
    outgoing: UnboundedSender<String>,
    seen: StanzaLog,
}

impl User {
    async fn log_in(server: &Server, name: &str, resource: &str, priority: i8) -> Result<Self> {
        let connect = Connect::DirectTls(server.addresses().c2s_tls);
        let stream = connect.log_in(&format!("{name}@{DOMAIN}").parse()?, PASSWORD).await;
        let client = stream.map_err(|it| anyhow!("{it:?}"))?.bind(resource).await;
        let mut wire = client.map_err(|it| anyhow!("{it:?}"))?.wire;
        let (outgoing, mut to_send) = unbounded_channel::<String>();
        let seen = StanzaLog::default();
        let user = Self {
            outgoing,
            seen: seen.clone(),
        };
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    Some(xml) = to_send.recv() => wire.send(xml).await,
                    event = wire.next() => {
                        let WireEvent::Element(element) = event else { return seen.add("disconnected") };
                        let xml = element.to_xml();
                        seen.add(&xml);
                        if xml.len() > 2000 {
                            sleep(Duration::from_millis(xml.len() as u64 / 2000)).await;
                        }
                    }
                    // Restart `next` before it times out.
                    () = sleep(Duration::from_secs(1)) => {}
                }
            }
        });
        user.request("get", &format!("{name}@{DOMAIN}"), "<query xmlns='jabber:iq:roster'/>")
            .await?;
        user.send(&format!("<presence><priority>{priority}</priority></presence>"));
        Ok(user)
    }

    fn send(&self, xml: &str) {
        self.outgoing.send(xml.to_owned()).expect("client was disconnected");
    }

    /// Sends a request that must succeed, and returns its result.
    async fn request(&self, kind: &str, to: &str, payload: &str) -> Result<String> {
        let id = format!("id='own{}'", self.seen.matching(&["id='own"]).len());
        self.send(&format!("<iq type='{kind}' {id} to='{to}'>{payload}</iq>"));
        let response = self.seen.wait_for(&[&id]).await?;
        ensure!(response.contains("type='result'"), "{response}");
        Ok(response)
    }

    async fn set(&self, to: &str, payload: &str) -> Result<()> {
        self.request("set", to, payload).await.map(drop)
    }
}
