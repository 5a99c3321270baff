//! Every revocation must take effect even on a node that was not notified of it.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::join_all;
use protocol::{Element, Jid, ns};
use testkit::{
    databases::{Kind, PostgresPair},
    test_rooms::{accept_defaults, join},
};
use tokio::{
    task::block_in_place,
    time::{sleep, timeout},
};

use crate::{
    TIMEOUT,
    failover::free_ports,
    fleet::Fleet,
    tokens,
    user::{Mark, TestUser, body, chat, is_available, is_unavailable, make_contacts},
};

/// The node that makes the changes.
const WRITER: usize = 1;
/// The node that has the sessions and misses the changes.
const STALE: usize = 2;

/// The reason the node misses the notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Miss {
    Paused,
    CliWithoutServer,
    ClusteringOff,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Revocation {
    Lock,
    Delete,
    Recreate,
    Password,
    Token,
    Block,
    Unsubscribe,
    RoomBan,
    RoomRecreate,
}

/// One cell of the matrix: a user who loses access, and a contact on the same node.
struct Case {
    revocation: Revocation,
    user: TestUser,
    contact: TestUser,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_reach_paused_node_before_it_serves_again() -> Result<()> {
    check_all(Miss::Paused, Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_by_cli_on_stopped_node_reach_cluster() -> Result<()> {
    check_all(Miss::CliWithoutServer, Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_reach_standalone_node_on_shared_database() -> Result<()> {
    check_all(Miss::ClusteringOff, Kind::Mysql).await
}

async fn check_all(miss: Miss, database: Kind) -> Result<()> {
    let mut revocations = Revocation::ALL.to_vec();
    if miss == Miss::CliWithoutServer {
        revocations.retain(|revocation| revocation.ends_session());
    }
    let names: Vec<String> = revocations.iter().flat_map(|it| [it.user(), it.contact()]).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let size = if miss == Miss::Paused { 3 } else { 2 };
    let mut fleet = Fleet::start(database, size, &names).await?;
    // Sessions must be closed by revocation and never by fencing, however slow the rejoin is.
    fleet.run(WRITER, &["property", "set", "cluster.fence_grace_secs", "60"])?;
    if miss != Miss::ClusteringOff {
        fleet.form_cluster(&[]).await?;
    }
    if miss == Miss::CliWithoutServer {
        fleet.drain(WRITER, WRITER)?;
        fleet.wait_members(1, TIMEOUT).await?;
    }
    let mut cases = Vec::new();
    for revocation in revocations {
        cases.push(Case::prepare(&fleet, revocation).await?);
    }

    if miss == Miss::Paused {
        fleet.pause(STALE)?;
        fleet.wait_members(size - 1, TIMEOUT).await?;
    }
    for case in &mut cases {
        case.revoke(&fleet).await?;
        let must_be_silenced = case.revocation.ends_session() || case.revocation == Revocation::Block;
        if miss == Miss::Paused && must_be_silenced {
            case.user.send(chat(&case.contact.jid, "too late")).await;
        }
    }
    if miss == Miss::Paused {
        fleet.resume(STALE)?;
        fleet.wait_members(size, TIMEOUT).await?;
    }

    expect_all(join_all(cases.iter_mut().map(|case| case.verify(&fleet))).await)?;
    fleet.finish()
}

impl Revocation {
    const ALL: [Self; 9] = [
        Self::Lock,
        Self::Delete,
        Self::Recreate,
        Self::Password,
        Self::Token,
        Self::Block,
        Self::Unsubscribe,
        Self::RoomBan,
        Self::RoomRecreate,
    ];

    fn ends_session(self) -> bool {
        match self {
            Self::Lock | Self::Delete | Self::Recreate | Self::Password | Self::Token => true,
            Self::Block | Self::Unsubscribe | Self::RoomBan | Self::RoomRecreate => false,
        }
    }

    fn user(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn contact(self) -> String {
        format!("{}-contact", self.user())
    }
}

impl Case {
    async fn prepare(fleet: &Fleet, revocation: Revocation) -> Result<Self> {
        let address = fleet.address(STALE)?;
        let name = revocation.user();
        make_contacts(address, &[&name, &revocation.contact()]).await?;
        let mut contact = fleet.go_online(STALE, &revocation.contact()).await?;
        let mut user = if revocation == Revocation::Token {
            let token = tokens::request(address, &name).await?;
            let user = tokens::go_online(address, &name, &token).await?;
            timeout(TIMEOUT, device_id(fleet, &user.jid)).await??;
            user
        } else {
            fleet.go_online(STALE, &name).await?
        };
        contact.wait_until_available(&user.jid).await?;
        user.wait_until_available(&contact.jid).await?;
        if matches!(revocation, Revocation::RoomBan | Revocation::RoomRecreate) {
            create_room(fleet, STALE, &room_of(&user), &contact)?;
            join_room(&mut user).await?;
        }
        Ok(Self {
            revocation,
            user,
            contact,
        })
    }

    async fn revoke(&self, fleet: &Fleet) -> Result<()> {
        let run = |arguments: &[&str]| fleet.run(WRITER, arguments).map(drop);
        let account = self.user.jid.bare_str();
        let room = room_of(&self.user);
        match self.revocation {
            Revocation::Lock => run(&["account", "lock", account]),
            Revocation::Delete => run(&["account", "delete", "--yes", account]),
            Revocation::Recreate => {
                run(&["account", "delete", "--yes", account])?;
                run(&["account", "release", account])?;
                fleet.add_accounts(&[&self.revocation.user()])
            }
            Revocation::Password => {
                let command = ["account", "password", "--password-stdin", account];
                fleet
                    .run_with_input(WRITER, &command, "a rose by any other name\n")
                    .map(drop)
            }
            Revocation::Token => {
                let id = timeout(TIMEOUT, device_id(fleet, &self.user.jid)).await??;
                run(&["account", "device", "revoke", account, &id])
            }
            Revocation::Block => {
                let mut laptop = fleet.go_online(WRITER, &self.revocation.contact()).await?;
                laptop.block(&self.revocation.user()).await
            }
            Revocation::Unsubscribe => {
                let mut laptop = fleet.go_online(WRITER, &self.revocation.contact()).await?;
                laptop
                    .send(format!("<presence type='unsubscribed' to='{account}'/>"))
                    .await;
                laptop.expect("a roster push", TIMEOUT, is_roster_push).await.map(drop)
            }
            Revocation::RoomBan => run(&["room", "affiliation", "set", &room, "outcast", account]),
            Revocation::RoomRecreate => {
                run(&["room", "destroy", "--yes", &room])?;
                create_room(fleet, WRITER, &room, &self.contact)
            }
        }
    }

    async fn verify(&mut self, fleet: &Fleet) -> Result<()> {
        let Self {
            revocation,
            user,
            contact,
        } = self;
        if revocation.ends_session() {
            user.expect_end(TIMEOUT).await?;
        }
        match revocation {
            Revocation::Lock | Revocation::Password | Revocation::Token | Revocation::Delete => {
                expect_unavailable(contact, &user.jid).await?;
            }
            Revocation::Recreate => {
                let mut successor = fleet.go_online(STALE, &revocation.user()).await?;
                contact.send_message_to(&mut successor).await?;
                let sees_contact = successor.since(Mark::START).any(is_available(&contact.jid));
                ensure!(!sees_contact, "{} inherited a subscription", successor.jid);
            }
            Revocation::Block => {
                expect_unavailable(user, &contact.jid).await?;
                user.expect_bounce_from(contact).await?;
            }
            Revocation::Unsubscribe => {
                expect_unavailable(user, &contact.jid).await?;
                contact.expect("a roster push", TIMEOUT, is_roster_push).await?;
            }
            Revocation::RoomBan | Revocation::RoomRecreate => expect_removal(user).await?,
        }

        contact.expect_connected().await?;
        let received: Vec<_> = contact.since(Mark::START).filter_map(body).collect();
        ensure!(received.is_empty(), "{} could still send {received:?}", user.jid);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rooms_and_blocklists_drop_changes_lost_in_failover() -> Result<()> {
    let mut pair = block_in_place(|| PostgresPair::start(free_ports()?))?;
    let mut fleet = Fleet::prepare_on(&pair.url(), 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["owner", "lost-room", "lost-config", "lost-unban"])?;
    let mut owner = fleet.go_online(1, "owner").await?;
    let mut lost_room = fleet.go_online(1, "lost-room").await?;
    let mut lost_config = fleet.go_online(1, "lost-config").await?;
    let mut lost_unban = fleet.go_online(1, "lost-unban").await?;
    let set_affiliation = |user: &TestUser, affiliation: &str| {
        fleet.run(
            1,
            &[
                "room",
                "affiliation",
                "set",
                &room_of(user),
                affiliation,
                user.jid.bare_str(),
            ],
        )
    };
    join_room(&mut lost_config).await?;
    create_room(&fleet, 1, &room_of(&lost_unban), &owner)?;
    set_affiliation(&lost_unban, "outcast")?;

    block_in_place(|| pair.stop_replication())?;
    owner
        .send(format!(
            "<iq type='get' id='list'><blocklist xmlns='{}'/></iq>",
            ns::BLOCKING
        ))
        .await;
    owner.block("lost-room").await?;
    create_room(&fleet, 1, &room_of(&lost_room), &owner)?;
    join_room(&mut lost_room).await?;
    let room = room_of(&lost_config);
    lost_config.send(accept_defaults(&room)).await;
    let is_result = |it: &Element| it.get("type") == Some("result") && it.get("from") == Some(room.as_str());
    lost_config.expect("the room to open", TIMEOUT, is_result).await?;
    set_affiliation(&lost_unban, "member")?;
    join_room(&mut lost_unban).await?;
    block_in_place(|| pair.primary().kill().and_then(|()| pair.promote()))?;

    let occupants = [&mut lost_room, &mut lost_config, &mut lost_unban];
    expect_all(join_all(occupants.map(expect_removal)).await)?;
    let is_unblock = |it: &Element| it.find("unblock", ns::BLOCKING).is_some();
    owner
        .expect("an unblock push for the lost block", TIMEOUT, is_unblock)
        .await?;
    fleet.finish()
}

/// Reports every failed cell, not just the first.
fn expect_all(results: Vec<Result<()>>) -> Result<()> {
    let failures: Vec<_> = results
        .into_iter()
        .filter_map(Result::err)
        .map(|error| format!("{error:#}"))
        .collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Returns the ID of a session's device, polling because logins are recorded in the background.
async fn device_id(fleet: &Fleet, session: &Jid) -> Result<String> {
    loop {
        let list = fleet.run(WRITER, &["account", "device", "list", "--json", session.bare_str()])?;
        let devices: Vec<serde_json::Value> = serde_json::from_str(&list)?;
        if let Some(device) = devices.iter().find(|it| it["resource"].as_str() == session.resource()) {
            return Ok(device["id"].as_str().context("device has no ID")?.to_owned());
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn is_roster_push(stanza: &Element) -> bool {
    stanza.get("type") == Some("set") && stanza.find("query", ns::ROSTER).is_some()
}

/// Each user has a room named after them.
fn room_of(user: &TestUser) -> String {
    user.jid.bare_str().replace('@', "@conference.")
}

fn occupant_of(user: &TestUser) -> Result<Jid> {
    Ok(format!("{}/nick", room_of(user)).parse()?)
}

fn create_room(fleet: &Fleet, node: usize, room: &str, owner: &TestUser) -> Result<()> {
    fleet
        .run(node, &["room", "create", "--owner", owner.jid.bare_str(), room])
        .map(drop)
}

async fn join_room(user: &mut TestUser) -> Result<()> {
    let occupant = occupant_of(user)?;
    user.send(join(occupant.as_str())).await;
    user.wait_until_available(&occupant).await
}

async fn expect_removal(user: &mut TestUser) -> Result<()> {
    let occupant = occupant_of(user)?;
    expect_unavailable(user, &occupant).await
}

async fn expect_unavailable(viewer: &mut TestUser, session: &Jid) -> Result<()> {
    let what = format!("unavailable presence from {session}");
    viewer.expect(&what, TIMEOUT, is_unavailable(session)).await.map(drop)
}
