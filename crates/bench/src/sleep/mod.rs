//! `bench sleep`: the cost of phones that sleep in rooms, in memory and in writes.

mod push_service;

use crate::child::Child;
use crate::client::{Fleet, Goal, Security, Sessions, Target, Traffic};
use crate::hearth::{DOMAIN, ServerSetup, program, target};
use crate::machine;
use crate::process::Server;
use crate::scan;
use crate::scenario::{ensure_no_failure, run_for};
use crate::scram::client::KeyCache;
use crate::wire::{Hub, Writers};
use anyhow::{Context as _, ensure};
use push_service::PushService;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Phones that share their rooms.
const GROUP: usize = 10;
/// Timeout for the answers to one step.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the server to write what waits, and to free its buffers.
const SETTLE: Duration = Duration::from_secs(2);
/// Makes a new room persistent.
const SUBMIT: &str = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'>\
                      <field var='muc#roomconfig_persistentroom'><value>1</value></field></x></query>";

/// Options of `bench sleep`.
#[derive(Debug, clap::Args)]
pub struct Sleep {
    /// The server's program. Default: `hearth` in the directory of this program.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Number of groups of ten phones. The phones of a group are in the same rooms.
    #[arg(long, default_value_t = 200)]
    groups: usize,
    /// Number of rooms of each phone.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    rooms: u16,
    /// Number of messages to a room, to count the writes.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    messages: u32,
}

/// A server with a push service.
struct Run {
    server: Server,
    target: Target,
    keys: KeyCache,
    push: PushService,
    _child: Child,
    _setup: ServerSetup,
}

/// Counts what the clients have got.
#[derive(Default)]
struct Answers {
    count: usize,
    error: Option<String>,
}

/// Clients with a connection. They lose it when this is dropped.
struct Clients<'a> {
    hub: Hub,
    fleet: Fleet<'a, Answers>,
}

impl Sleep {
    /// Lets phones fall asleep, first in no room, and prints what they cost.
    pub fn execute(&self) -> anyhow::Result<()> {
        let alone = self.fall_asleep(&mut self.start()?, 0)?;
        let mut run = self.start()?;
        let in_rooms = self.fall_asleep(&mut run, self.rooms)?;
        println!("memory of a sleeping phone in no room     {alone:>8} bytes");
        println!(
            "the same in {:>3} rooms, with its part of them {in_rooms:>5} bytes (target: 8192)",
            self.rooms
        );
        let writer = (self.groups + 1) * GROUP;
        let without = run.bytes_written(writer, &room(writer, 0), 0, self.messages)?;
        let with = run.bytes_written(writer, &room(0, 0), GROUP, self.messages)?;
        println!("written for a message of a room           {without:>8} bytes");
        println!("the same, if it wakes {GROUP} sleeping phones   {with:>8} bytes (target: no more)");
        println!("{}", machine::description());
        Ok(())
    }

    fn start(&self) -> anyhow::Result<Run> {
        let mut setup = ServerSetup::build(&program(self.server_bin.as_deref())?, "hearth", None)?;
        let components = setup.open_components()?;
        setup.import((self.groups + 1) * GROUP + 1)?;
        let child = setup.start()?;
        let secret = setup.add_component(push_service::DOMAIN)?;
        Ok(Run {
            server: Server {
                pids: vec![child.pid()],
                database: None,
            },
            target: target(vec![setup.address(Security::Direct)], Security::Direct),
            keys: KeyCache::default(),
            push: PushService::connect(components, &secret)?,
            _child: child,
            _setup: setup,
        })
    }

    /// Returns the memory of each phone in bytes. The first group does not count: it causes allocations that all share.
    fn fall_asleep(&self, run: &mut Run, rooms: u16) -> anyhow::Result<u64> {
        let resident = |run: &Run| {
            std::thread::sleep(SETTLE);
            run.server.resident()?.context("the server has no process")
        };
        run.group_falls_asleep(0, rooms)?;
        let before = resident(run)?;
        for group in 1..=self.groups {
            run.group_falls_asleep(group * GROUP, rooms)?;
        }
        Ok(resident(run)?.saturating_sub(before) / (self.groups * GROUP).max(1) as u64)
    }
}

fn room(first_account: usize, number: u16) -> String {
    format!("room{first_account}-{number}@conference.{DOMAIN}")
}

/// Presence that enters a room, and a request that the room answers after it.
fn enter(room: &str, account: usize, is_new: bool) -> String {
    let presence =
        format!("<presence to='{room}/user{account}'><x xmlns='http://jabber.org/protocol/muc'/></presence>");
    match is_new {
        true => format!("{presence}<iq type='set' id='step' to='{room}'>{SUBMIT}</iq>"),
        false => {
            format!("{presence}<iq type='get' id='step' to='{room}/user{account}'><ping xmlns='urn:xmpp:ping'/></iq>")
        }
    }
}

impl Run {
    fn group_falls_asleep(&mut self, first: usize, rooms: u16) -> anyhow::Result<()> {
        let group = first..first + GROUP;
        let mut phones = Clients::log_in(&self.target, &mut self.keys, group.clone())?;
        for room in (0..rooms).map(|number| room(first, number)) {
            phones.step(first..first + 1, |account| enter(&room, account, true))?;
            phones.step(first + 1..group.end, |account| enter(&room, account, false))?;
        }
        let service = push_service::DOMAIN;
        phones.step(group.clone(), |account| {
            format!("<iq type='set' id='step'><enable xmlns='urn:xmpp:push:0' jid='{service}' node='{account}'/></iq>")
        })?;
        phones.step(group, |_| {
            let ping = format!("<iq type='get' id='step' to='{DOMAIN}'><ping xmlns='urn:xmpp:ping'/></iq>");
            format!("<enable xmlns='urn:xmpp:sm:3' resume='true'/>{ping}")
        })
    }

    /// Returns the bytes that the server writes to the disk for a message to a room with this number of sleeping phones.
    fn bytes_written(&mut self, account: usize, room: &str, phones: usize, messages: u32) -> anyhow::Result<u64> {
        let writer = account..account + 1;
        let mut client = Clients::log_in(&self.target, &mut self.keys, writer.clone())?;
        client.step(writer.clone(), |_| enter(room, account, phones == 0))?;
        run_for(&mut client.hub, &mut client.fleet, SETTLE)?;
        let (before, notified) = (self.server.bytes_written()?, self.push.notifications());
        for _ in 0..messages {
            client.step(writer.clone(), |_| {
                format!("<message to='{room}' type='groupchat' id='step'><body>Who is there?</body></message>")
            })?;
        }
        run_for(&mut client.hub, &mut client.fleet, SETTLE)?;
        ensure!(
            self.push.notifications() - notified >= phones,
            "not all phones were woken"
        );
        let written = self.server.bytes_written()?.zip(before);
        Ok(written.map_or(0, |(after, before)| after - before) / u64::from(messages))
    }
}

impl<'a> Clients<'a> {
    fn log_in(target: &'a Target, keys: &'a mut KeyCache, accounts: Range<usize>) -> anyhow::Result<Self> {
        let mut clients = Self {
            hub: Hub::new()?,
            fleet: Fleet::new(target, keys, accounts.end, 1, Answers::default())?,
        };
        let goal = Goal::Available {
            stream_management: false,
        };
        for account in accounts.clone() {
            clients.fleet.begin(&mut clients.hub, account, goal)?;
        }
        clients.wait_for(accounts.len())?;
        Ok(clients)
    }

    /// Each of these accounts sends something with the ID `step`, and waits for the answer.
    fn step(&mut self, accounts: Range<usize>, xml: impl Fn(usize) -> String) -> anyhow::Result<()> {
        self.fleet.run_action(&mut self.hub, |_, sessions, out| {
            for account in accounts.clone() {
                sessions.send(account, out, |outbox| outbox.extend_from_slice(xml(account).as_bytes()));
            }
        });
        self.wait_for(accounts.len())
    }

    fn wait_for(&mut self, answers: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        while self.fleet.traffic.count < answers {
            self.hub.round(&mut self.fleet, Some(Duration::from_millis(1)))?;
            ensure_no_failure(&self.fleet.failures)?;
            ensure!(
                self.fleet.traffic.error.is_none(),
                "refused: {:?}",
                self.fleet.traffic.error
            );
            ensure!(began.elapsed() < TIMEOUT, "the server does not answer");
        }
        self.fleet.traffic.count = 0;
        Ok(())
    }
}

impl Traffic for Answers {
    fn ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {
        self.count += 1;
    }

    fn message(&mut self, account: usize, stanza: &[u8], _sessions: &mut Sessions, _out: &mut Writers) {
        self.iq(account, stanza);
    }

    fn iq(&mut self, _account: usize, stanza: &[u8]) {
        if scan::attribute(stanza, b"type") == Some(b"error") {
            self.error = Some(String::from_utf8_lossy(stanza).into_owned());
        }
        // A message of the room's history has the same ID.
        let is_answer = scan::attribute(stanza, b"id") == Some(b"step") && !scan::contains(stanza, b"<delay");
        self.count += usize::from(is_answer);
    }

    fn ended(&mut self, _account: usize, _reached: bool) {}
}
