//! Helpers for joining rooms and comparing what occupants see with what the nodes report.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, Jid, ns};
use serde_json::Value;
use testkit::test_rooms::{accept_defaults, join};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{Mark, TestUser, body, is_available},
};

/// Maps each nickname to `"<affiliation> <role>"`.
type Occupants = BTreeMap<String, String>;

/// Raises the c2s and MUC rate limits, which are not under test.
pub(crate) fn lift_limits(fleet: &Fleet) -> Result<()> {
    for (property, value) in [
        ("c2s.bytes_per_second", "0"),
        ("muc.user_rate_per_second", "1000"),
        ("muc.room_rate_per_second", "100000"),
        ("muc.room_bytes_per_second", "100000000"),
    ] {
        fleet.run(1, &["property", "set", property, value])?;
    }
    Ok(())
}

/// Returns a user's occupant JID in `room`, with the localpart as the nickname.
pub(crate) fn occupant(user: &Jid, room: &Jid) -> Result<Jid> {
    let name = user.local().context("JID has no localpart")?;
    Ok(room.with_resource(name)?)
}

/// Joins a room and waits for the subject, which completes the join.
pub(crate) async fn join_room(user: &mut TestUser, room: &Jid) -> Result<()> {
    let own = occupant(&user.jid, room)?;
    user.send(join(own.as_str())).await;
    user.expect("self-presence", TIMEOUT, is_available(&own)).await?;
    let is_subject = |it: &Element| {
        let is_from_room = it.get("from").is_some_and(|from| belongs_to(from, room));
        is_from_room && it.find("subject", ns::CLIENT).is_some() && body(it).is_none()
    };
    user.expect("the subject", TIMEOUT, is_subject).await?;
    Ok(())
}

/// Creates a room and unlocks it with the default configuration.
pub(crate) async fn create(user: &mut TestUser, room: &Jid) -> Result<()> {
    join_room(user, room).await?;
    user.send(accept_defaults(room.as_str())).await;
    let is_response = |it: &Element| it.name == "iq" && it.get("from") == Some(room.as_str());
    let response = user.expect("the room to be unlocked", TIMEOUT, is_response).await?;
    let kind = response.element.as_ref().and_then(|it| it.get("type"));
    ensure!(kind == Some("result"), "failed to unlock {room}: {response:?}");
    Ok(())
}

/// Asserts that all nodes report the same occupants and that every occupant sees that list. No stanzas may be in flight
/// to or from the room.
pub(crate) fn expect_agreement<'a>(
    fleet: &Fleet,
    room: &Jid,
    users: impl IntoIterator<Item = &'a mut TestUser>,
) -> Result<()> {
    let lists: Vec<_> = fleet
        .active()
        .map(|number| reported_by(fleet, number, room))
        .collect::<Result<_>>()?;
    let (occupants, devices) = lists.first().context("no node is running")?;
    ensure!(
        lists.iter().all(|list| list.0 == *occupants),
        "nodes disagree on the occupants of {room}: {lists:#?}"
    );
    for user in users {
        let seen = seen_by(user, room);
        let expected = match devices.contains(user.jid.as_str()) {
            true => occupants.clone(),
            false => Occupants::new(),
        };
        ensure!(
            seen == expected,
            "{} sees {seen:#?} in {room} instead of {expected:#?}",
            user.jid
        );
    }
    Ok(())
}

/// Returns the message bodies that a user has received from `room` since `mark`.
pub(crate) fn bodies_since(mark: Mark, user: &mut TestUser, room: &Jid) -> Vec<String> {
    let is_from_room = |it: &&Element| it.get("from").is_some_and(|from| belongs_to(from, room));
    user.since(mark).filter(is_from_room).filter_map(body).collect()
}

/// Returns the message bodies in a room's archive, oldest first.
pub(crate) fn archive_of(fleet: &Fleet, room: &Jid) -> Result<Vec<String>> {
    let search = [
        "room",
        "message",
        "search",
        room.as_str(),
        "--limit",
        "1000000",
        "--json",
    ];
    let found: Value = serde_json::from_str(&fleet.run(1, &search)?)?;
    let messages = found.as_array().context("search result is not an array")?.iter().rev();
    let texts = messages.filter_map(|message| message["body"].as_str());
    Ok(texts.map(str::to_owned).collect())
}

/// Asserts that two lists of message bodies are equal, without printing them in full.
pub(crate) fn expect_same(texts: &[String], expected: &[String]) -> Result<()> {
    let first_mismatch = texts.iter().zip(expected).position(|(one, other)| one != other);
    ensure!(
        texts.len() == expected.len() && first_mismatch.is_none(),
        "got {} messages, expected {}; first mismatch at {first_mismatch:?}",
        texts.len(),
        expected.len()
    );
    Ok(())
}

/// Returns a room's occupants and their real JIDs, as reported by `hearth room show` on a node.
fn reported_by(fleet: &Fleet, number: usize, room: &Jid) -> Result<(Occupants, BTreeSet<String>)> {
    let printed = fleet.run(number, &["room", "show", room.as_str(), "--json"])?;
    let shown: Value = serde_json::from_str(&printed)?;
    let users = shown["occupants"].as_array().context("occupant list is not an array")?;
    let text = |user: &Value, name: &str| user[name].as_str().unwrap_or_default().to_owned();
    let occupant = |user: &Value| {
        let privileges = [text(user, "affiliation"), text(user, "role")];
        (text(user, "nick"), privileges.join(" "))
    };
    let devices = users.iter().map(|user| text(user, "jid"));
    Ok((users.iter().map(occupant).collect(), devices.collect()))
}

/// Reconstructs a room's occupants from the presence that a client has received. Empty if the client is not in the
/// room.
fn seen_by(client: &mut TestUser, room: &Jid) -> Occupants {
    let mut present = Occupants::new();
    for presence in client.since(Mark::START).filter(|it| it.name == "presence") {
        let from = presence.get("from").filter(|from| belongs_to(from, room));
        let nick = from.and_then(|from| from.split_once('/')).map(|(_, nick)| nick);
        let (Some(nick), Some(user)) = (nick, presence.find("x", ns::MUC_USER)) else {
            continue;
        };
        let has_code = |code| {
            user.elements()
                .any(|it| it.name == "status" && it.get("code") == Some(code))
        };
        match presence.get("type") {
            None => _ = present.insert(nick.to_owned(), affiliation_and_role(user)),
            // Unavailable self-presence (110) without a nickname change (303) means the client has left.
            Some("unavailable") if has_code("110") && !has_code("303") => present.clear(),
            Some("unavailable") => _ = present.remove(nick),
            Some(_) => {}
        }
    }
    present
}

/// Formats the affiliation and role from a `muc#user` element.
fn affiliation_and_role(user: &Element) -> String {
    let item = user.find("item", ns::MUC_USER);
    let value = |name| item.and_then(|item| item.get(name)).unwrap_or_default();
    [value("affiliation"), value("role")].join(" ")
}

/// Returns whether a JID is the room's own or one of its occupant JIDs.
fn belongs_to(jid: &str, room: &Jid) -> bool {
    jid.split('/').next() == Some(room.as_str())
}
