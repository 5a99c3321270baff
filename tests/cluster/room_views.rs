//! Chat rooms as their people see them, and as the servers tell them.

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

/// People in a room: affiliation and role by nickname.
type Occupants = BTreeMap<String, String>;

/// Lifts the limits on what people may send to rooms. They are not under test.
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

/// Address of a person in a room. The nickname is the name of the account.
pub(crate) fn occupant(person: &Jid, room: &Jid) -> Result<Jid> {
    let name = person.local().context("an account has a local part")?;
    Ok(room.with_resource(name)?)
}

/// Lets somebody enter a room, and waits for the subject, which comes last.
pub(crate) async fn enter(person: &mut Person, room: &Jid) -> Result<()> {
    let own = occupant(&person.jid, room)?;
    person.send(join(own.as_str())).await;
    person.expect("the own presence", TIMEOUT, is_available(&own)).await?;
    let is_subject = |it: &Element| {
        let is_from_room = it.get("from").is_some_and(|from| is_of(from, room));
        is_from_room && it.find("subject", ns::CLIENT).is_some() && body(it).is_none()
    };
    person.expect("the subject", TIMEOUT, is_subject).await?;
    Ok(())
}

/// Lets somebody create a room and open it to others.
pub(crate) async fn create(person: &mut Person, room: &Jid) -> Result<()> {
    enter(person, room).await?;
    person.send(accept_defaults(room.as_str())).await;
    let is_answer = |it: &Element| it.name == "iq" && it.get("from") == Some(room.as_str());
    let answer = person.expect("the room to open", TIMEOUT, is_answer).await?;
    let kind = answer.element.as_ref().and_then(|it| it.get("type"));
    ensure!(kind == Some("result"), "{room} does not open: {answer:?}");
    Ok(())
}

/// Checks that all servers have the same list of people in a room, and that those people see it, too. Nothing may be on
/// its way to or from the room.
pub(crate) fn expect_agreement<'a>(
    fleet: &Fleet,
    room: &Jid,
    people: impl IntoIterator<Item = &'a mut Person>,
) -> Result<()> {
    let lists: Vec<_> = fleet
        .active()
        .map(|number| list_of(fleet, number, room))
        .collect::<Result<_>>()?;
    let (occupants, devices) = lists.first().context("no server runs")?;
    ensure!(
        lists.iter().all(|list| list.0 == *occupants),
        "the servers differ about {room}: {lists:#?}"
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

/// Texts that somebody has heard in a room since the mark.
pub(crate) fn texts_since(mark: Mark, person: &mut Person, room: &Jid) -> Vec<String> {
    let is_from_room = |it: &&Element| it.get("from").is_some_and(|from| is_of(from, room));
    person.since(mark).filter(is_from_room).filter_map(body).collect()
}

/// Texts in the archive of a room, oldest first.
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
    let messages = found.as_array().context("messages are a list")?.iter().rev();
    let texts = messages.filter_map(|message| message["body"].as_str());
    Ok(texts.map(str::to_owned).collect())
}

/// Checks that two lists of texts are equal.
pub(crate) fn expect_same(texts: &[String], expected: &[String]) -> Result<()> {
    let differs = texts.iter().zip(expected).position(|(one, other)| one != other);
    ensure!(
        texts.len() == expected.len() && differs.is_none(),
        "there are {} messages instead of {}, and number {differs:?} is another one",
        texts.len(),
        expected.len()
    );
    Ok(())
}

/// People in a room as a server tells an administrator, and their real addresses.
fn list_of(fleet: &Fleet, number: usize, room: &Jid) -> Result<(Occupants, BTreeSet<String>)> {
    let printed = fleet.run(number, &["room", "show", room.as_str(), "--json"])?;
    let shown: Value = serde_json::from_str(&printed)?;
    let people = shown["occupants"].as_array().context("the people are a list")?;
    let text = |person: &Value, name: &str| person[name].as_str().unwrap_or_default().to_owned();
    let occupant = |person: &Value| {
        let position = [text(person, "affiliation"), text(person, "role")];
        (text(person, "nick"), position.join(" "))
    };
    let devices = people.iter().map(|person| text(person, "jid"));
    Ok((people.iter().map(occupant).collect(), devices.collect()))
}

/// People in a room as the presence tells that a client has received. Nobody, if the client is not in the room.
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
            // Its own presence, and not only because of another nickname: the client has left.
            Some("unavailable") if has_code("110") && !has_code("303") => present.clear(),
            Some("unavailable") => _ = present.remove(nick),
            Some(_) => {}
        }
    }
    present
}

/// Affiliation and role in the presence of an occupant.
fn position(user: &Element) -> String {
    let item = user.find("item", ns::MUC_USER);
    let value = |name| item.and_then(|item| item.get(name)).unwrap_or_default();
    [value("affiliation"), value("role")].join(" ")
}

/// Whether an address is that of the room or of somebody in it.
fn is_of(address: &str, room: &Jid) -> bool {
    address.split('/').next() == Some(room.as_str())
}
