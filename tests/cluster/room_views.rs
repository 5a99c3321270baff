//! Helpers for joining rooms and comparing what occupants see with what the nodes report.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, Jid, ns};
use serde_json::Value;
use testkit::test_rooms::{accept_defaults, join};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    person::{Mark, Person, body, is_available},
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
pub(crate) fn occupant(person: &Jid, room: &Jid) -> Result<Jid> {
    let name = person.local().context("JID has no localpart")?;
    Ok(room.with_resource(name)?)
}

/// Joins a room and waits for the subject, which completes the join.
pub(crate) async fn enter(person: &mut Person, room: &Jid) -> Result<()> {
    let own = occupant(&person.jid, room)?;
    person.send(join(own.as_str())).await;
    person.expect("self-presence", TIMEOUT, is_available(&own)).await?;
    let is_subject = |it: &Element| {
        let is_from_room = it.get("from").is_some_and(|from| is_of(from, room));
        is_from_room && it.find("subject", ns::CLIENT).is_some() && body(it).is_none()
    };
    person.expect("the subject", TIMEOUT, is_subject).await?;
    Ok(())
}

/// Creates a room and unlocks it with the default configuration.
pub(crate) async fn create(person: &mut Person, room: &Jid) -> Result<()> {
    enter(person, room).await?;
    person.send(accept_defaults(room.as_str())).await;
    let is_answer = |it: &Element| it.name == "iq" && it.get("from") == Some(room.as_str());
    let answer = person.expect("the room to be unlocked", TIMEOUT, is_answer).await?;
    let kind = answer.element.as_ref().and_then(|it| it.get("type"));
    ensure!(kind == Some("result"), "failed to unlock {room}: {answer:?}");
    Ok(())
}

/// Asserts that all nodes report the same occupants and that every occupant sees that list. No stanzas may be in flight
/// to or from the room.
pub(crate) fn expect_agreement<'a>(
    fleet: &Fleet,
    room: &Jid,
    people: impl IntoIterator<Item = &'a mut Person>,
) -> Result<()> {
    let lists: Vec<_> = fleet
        .active()
        .map(|number| list_of(fleet, number, room))
        .collect::<Result<_>>()?;
    let (occupants, devices) = lists.first().context("no node is running")?;
    ensure!(
        lists.iter().all(|list| list.0 == *occupants),
        "nodes disagree on the occupants of {room}: {lists:#?}"
    );
    for person in people {
        let seen = seen_by(person, room);
        let expected = match devices.contains(person.jid.as_str()) {
            true => occupants.clone(),
            false => Occupants::new(),
        };
        ensure!(
            seen == expected,
            "{} sees {seen:#?} in {room} instead of {expected:#?}",
            person.jid
        );
    }
    Ok(())
}

/// Returns the message bodies that a user has received from `room` since `mark`.
pub(crate) fn texts_since(mark: Mark, person: &mut Person, room: &Jid) -> Vec<String> {
    let is_from_room = |it: &&Element| it.get("from").is_some_and(|from| is_of(from, room));
    person.since(mark).filter(is_from_room).filter_map(body).collect()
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
    let differs = texts.iter().zip(expected).position(|(one, other)| one != other);
    ensure!(
        texts.len() == expected.len() && differs.is_none(),
        "got {} messages, expected {}; first mismatch at {differs:?}",
        texts.len(),
        expected.len()
    );
    Ok(())
}

/// Returns a room's occupants and their real JIDs, as reported by `hearth room show` on a node.
fn list_of(fleet: &Fleet, number: usize, room: &Jid) -> Result<(Occupants, BTreeSet<String>)> {
    let printed = fleet.run(number, &["room", "show", room.as_str(), "--json"])?;
    let shown: Value = serde_json::from_str(&printed)?;
    let people = shown["occupants"].as_array().context("occupant list is not an array")?;
    let text = |person: &Value, name: &str| person[name].as_str().unwrap_or_default().to_owned();
    let occupant = |person: &Value| {
        let position = [text(person, "affiliation"), text(person, "role")];
        (text(person, "nick"), position.join(" "))
    };
    let devices = people.iter().map(|person| text(person, "jid"));
    Ok((people.iter().map(occupant).collect(), devices.collect()))
}

/// Reconstructs a room's occupants from the presence that a client has received. Empty if the client is not in the
/// room.
fn seen_by(person: &mut Person, room: &Jid) -> Occupants {
    let mut present = Occupants::new();
    for presence in person.since(Mark::START).filter(|it| it.name == "presence") {
        let from = presence.get("from").filter(|from| is_of(from, room));
        let nick = from.and_then(|from| from.split_once('/')).map(|(_, nick)| nick);
        let (Some(nick), Some(user)) = (nick, presence.find("x", ns::MUC_USER)) else {
            continue;
        };
        let has_code = |code| {
            user.elements()
                .any(|it| it.name == "status" && it.get("code") == Some(code))
        };
        match presence.get("type") {
            None => _ = present.insert(nick.to_owned(), position(user)),
            // Unavailable self-presence (110) without a nickname change (303) means the client has left.
            Some("unavailable") if has_code("110") && !has_code("303") => present.clear(),
            Some("unavailable") => _ = present.remove(nick),
            Some(_) => {}
        }
    }
    present
}

/// Formats the affiliation and role from a `muc#user` element.
fn position(user: &Element) -> String {
    let item = user.find("item", ns::MUC_USER);
    let value = |name| item.and_then(|item| item.get(name)).unwrap_or_default();
    [value("affiliation"), value("role")].join(" ")
}

/// Returns whether a JID is the room's own or one of its occupant JIDs.
fn is_of(address: &str, room: &Jid) -> bool {
    address.split('/').next() == Some(room.as_str())
}
