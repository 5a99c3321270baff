//! A Prosody user in a Hearth room must either stay joined through disconnects, crashes and drains, or be notified of
//! their removal.

use std::{
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, ns};
use serde_json::Value;
use testkit::{
    client::{Client, Connect},
    databases::{self, Kind},
    test_rooms::join,
};
use tests::support::{
    ports,
    process::{DOMAIN, Home, Server},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::{Notify, watch},
    task::block_in_place,
    time::{sleep, timeout},
};

use crate::{
    prosody::{Prosody, VERONA},
    users::{PASSWORD, POLL_INTERVAL, online},
};

/// Timeout for three nodes to form a cluster.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for a server to react to a broken connection.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Preconfigured encryption key. Dialback needs it, and a node could die before its peers have fetched a generated one.
const SECRET_KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// A TCP proxy whose target port the test can change.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    target: watch::Sender<Option<u16>>,
    refused: Arc<Notify>,
}

impl Proxy {
    pub(crate) async fn start(target: u16) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let proxy = Self {
            port: listener.local_addr()?.port(),
            target: watch::Sender::new(Some(target)),
            refused: Arc::default(),
        };
        let target = proxy.target.clone();
        let rejected = Arc::clone(&proxy.refused);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let port = *target.borrow();
                match port {
                    Some(port) => drop(tokio::spawn(forward(socket, port, target.subscribe()))),
                    None => rejected.notify_one(),
                }
            }
        });
        Ok(proxy)
    }

    /// Sets the target port for new connections.
    pub(crate) fn set_target(&self, target: u16) {
        self.target.send_replace(Some(target));
    }

    /// Starts refusing connections, shuts down the open ones, and waits for their initiators to close them too.
    async fn cut(&self) -> Result<()> {
        self.target.send_replace(None);
        let closed = timeout(DISCONNECT_TIMEOUT, self.target.closed()).await;
        closed.context("the server did not close a dead connection")
    }

    async fn wait_for_reconnect_attempt(&self) -> Result<()> {
        let rejected = timeout(DISCONNECT_TIMEOUT, self.refused.notified()).await;
        rejected.context("the server did not try to reconnect")
    }
}

async fn forward(mut socket: TcpStream, port: u16, mut target: watch::Receiver<Option<u16>>) -> Result<()> {
    let mut upstream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    tokio::select! {
        _ = copy_bidirectional(&mut socket, &mut upstream) => return Ok(()),
        _ = target.wait_for(Option::is_none) => drop(upstream),
    }
    socket.shutdown().await?;
    socket.read_to_end(&mut Vec::new()).await?;
    Ok(())
}

/// Routes Prosody's domain and its components to `port`.
pub(crate) fn with_federation(home: Home, port: u16) -> Home {
    let routes = ["", "rooms.", "archived.", "push."].map(|service| format!("{service}{VERONA}=127.0.0.1:{port}"));
    home.with("HEARTH_PROPERTIES__S2S__ROUTES", &routes.join(","))
        .with("HEARTH_PROPERTIES__S2S__CERTIFICATES_REQUIRED", "false")
        .with("HEARTH_SECRET_KEY", SECRET_KEY)
}

pub(crate) fn s2s_port(server: &Server) -> u16 {
    server.addresses().s2s.unwrap().port()
}

async fn juliet_at(server: &Server) -> Client {
    online(
        Connect::DirectTls(server.addresses().c2s_tls),
        &format!("juliet@{DOMAIN}"),
    )
    .await
}

/// Creates a persistent room hosted on the given node.
pub(crate) fn create_room(server: &Server, name: &str) -> Result<String> {
    let room = format!("{name}@conference.{DOMAIN}");
    let owner = format!("juliet@{DOMAIN}");
    block_in_place(|| server.home().hearth(&["room", "create", &room, "--owner", &owner], ""))?;
    Ok(room)
}

fn is_from(element: &Element, room: &str) -> bool {
    element.get("from").is_some_and(|from| from.starts_with(room))
}

fn occupant(client: &Client, room: &str) -> String {
    format!("{room}/{}", client.jid.local().unwrap())
}

async fn join_room(client: &mut Client, room: &str) {
    let presence = join(&occupant(client, room)).replace("'/>", "'><history maxchars='0'/></x>");
    client.send(presence).await;
    let is_subject = |it: &Element| is_from(it, room) && it.find("subject", ns::CLIENT).is_some();
    client.receive(is_subject).await;
}

async fn say(client: &mut Client, room: &str, text: &str) {
    let message = format!("<message to='{room}' type='groupchat'><body>{text}</body></message>");
    client.send(message).await;
    expect_message(client, room, text).await;
}

/// Asserts that the next message from `room` has the body `text`.
async fn expect_message(client: &mut Client, room: &str, text: &str) {
    let is_message = |it: &Element| is_from(it, room) && it.find("body", ns::CLIENT).is_some();
    let message = client.receive(is_message).await;
    assert_eq!(message.get("type"), Some("groupchat"), "{}", message.to_xml());
    assert_eq!(message.find("body", ns::CLIENT).unwrap().own_text(), text);
}

/// Exchanges one message in each direction, and returns once both servers have processed both.
async fn exchange_messages(juliet: &mut Client, romeo: &mut Client, room: &str, when: &str) {
    say(juliet, room, &format!("Juliet, {when}")).await;
    expect_message(romeo, room, &format!("Juliet, {when}")).await;
    say(romeo, room, &format!("Romeo, {when}")).await;
    expect_message(juliet, room, &format!("Romeo, {when}")).await;
    for client in [juliet, romeo] {
        let own = occupant(client, room);
        for _ in 0..2 {
            let response = client.send_iq("get", Some(&own), "<ping xmlns='urn:xmpp:ping'/>").await;
            assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
        }
    }
}

/// Waits for `occupant`'s unavailable presence and returns it as XML.
async fn departure(client: &mut Client, occupant: &str) -> String {
    let is_departure = |it: &Element| it.get("type") == Some("unavailable") && it.get("from") == Some(occupant);
    client.receive(is_departure).await.to_xml()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_occupant_survives_disconnect_and_crash_and_is_notified_of_shutdown() -> Result<()> {
    let prosody_port = ports::reserve()?;
    let outgoing = Proxy::start(prosody_port).await?;
    let server = with_federation(Home::new()?, outgoing.port).start()?;
    server.home().add_account("juliet", PASSWORD)?;
    let incoming = Proxy::start(s2s_port(&server)).await?;
    let prosody = Prosody::start(incoming.port, prosody_port).await?;
    let mut romeo = online(Connect::Plain(prosody.c2s_addr), &format!("romeo@{VERONA}")).await;
    let mut juliet = juliet_at(&server).await;
    let room = create_room(&server, "garden")?;
    join_room(&mut romeo, &room).await;
    join_room(&mut juliet, &room).await;
    exchange_messages(&mut juliet, &mut romeo, &room, "at first").await;

    // Prosody offers no acks after dialback, so a message written while the connection is going down would be lost.
    outgoing.cut().await?;
    say(&mut juliet, &room, "one").await;
    outgoing.wait_for_reconnect_attempt().await?;
    say(&mut juliet, &room, "two").await;
    outgoing.set_target(prosody_port);
    expect_message(&mut romeo, &room, "one").await;
    expect_message(&mut romeo, &room, "two").await;
    exchange_messages(&mut juliet, &mut romeo, &room, "after the break").await;

    let server = block_in_place(|| server.kill().start())?;
    incoming.set_target(s2s_port(&server));
    let gone = departure(&mut romeo, &occupant(&juliet, &room)).await;
    assert!(gone.contains("code='333'"), "{gone}");
    let mut juliet = juliet_at(&server).await;
    join_room(&mut juliet, &room).await;
    exchange_messages(&mut juliet, &mut romeo, &room, "after the crash").await;

    drop(juliet);
    block_in_place(|| server.stop())?;
    let own = occupant(&romeo, &room);
    let notice = departure(&mut romeo, &own).await;
    assert!(
        notice.contains("code='110'") && notice.contains("code='332'"),
        "{notice}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn occupants_stay_joined_when_s2s_node_is_killed_or_drained() -> Result<()> {
    let database = databases::fresh(Kind::Postgres).await?;
    let prosody_port = ports::reserve()?;
    let start =
        |number| block_in_place(|| with_federation(Home::in_cluster(number, database.url())?, prosody_port).start());
    let killed = start(1)?;
    let drained = start(2)?;
    let last = start(3)?;
    last.home().add_account("juliet", PASSWORD)?;
    block_in_place(|| last.home().hearth(&["cluster", "enable"], ""))?;
    for server in [&killed, &drained, &last] {
        wait_for_members(server, 3).await?;
    }
    let incoming = Proxy::start(s2s_port(&killed)).await?;
    let prosody = Prosody::start(incoming.port, prosody_port).await?;
    let mut romeo = online(Connect::Plain(prosody.c2s_addr), &format!("romeo@{VERONA}")).await;
    let mut juliet = juliet_at(&last).await;

    let garden = create_room(&killed, "garden")?;
    join_room(&mut romeo, &garden).await;
    join_room(&mut juliet, &garden).await;
    exchange_messages(&mut juliet, &mut romeo, &garden, "at first").await;
    incoming.set_target(s2s_port(&drained));
    killed.kill();
    exchange_messages(&mut juliet, &mut romeo, &garden, "after the crash").await;

    // One room each on the draining node, on a surviving node and on Prosody.
    let rooms = [
        create_room(&drained, "hall")?,
        create_room(&last, "tomb")?,
        format!("street@rooms.{VERONA}"),
    ];
    for room in &rooms {
        join_room(&mut romeo, room).await;
        join_room(&mut juliet, room).await;
        exchange_messages(&mut juliet, &mut romeo, room, "before the drain").await;
    }
    incoming.set_target(s2s_port(&last));
    block_in_place(|| last.home().hearth(&["cluster", "drain", "n2"], ""))?;
    block_in_place(|| drained.wait())?;
    for room in &rooms {
        exchange_messages(&mut juliet, &mut romeo, room, "after the drain").await;
    }
    for client in [&juliet, &romeo] {
        let left = client.unread().iter().find(|it| it.get("type") == Some("unavailable"));
        assert!(left.is_none(), "{left:?}");
    }
    Ok(())
}

pub(crate) async fn wait_for_members(server: &Server, count: usize) -> Result<()> {
    let start = Instant::now();
    loop {
        let nodes = block_in_place(|| server.home().hearth(&["cluster", "nodes", "--json"], ""))?;
        let rows: Value = serde_json::from_str(&nodes)?;
        let rows = rows.as_array().context("expected a JSON array of nodes")?;
        let is_member = |row: &&Value| row["state"] == "member" && !row["sessions"].is_null();
        if rows.iter().filter(is_member).count() == count {
            return Ok(());
        }
        ensure!(start.elapsed() < CLUSTER_TIMEOUT, "cluster did not form: {nodes}");
        sleep(POLL_INTERVAL).await;
    }
}
