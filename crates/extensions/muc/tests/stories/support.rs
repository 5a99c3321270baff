//! Fixtures and stanza builders shared by the stories.

use protocol::Condition;
pub(crate) use testkit::stanza_errors::{next_error_condition, send_expecting_error};
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::Client,
};

/// The room used by most stories.
pub(crate) const ROOM: &str = "coven@conference.localhost";
/// Occupant JID of the room's creator and owner.
pub(crate) const FIRST: &str = "coven@conference.localhost/firstwitch";
pub(crate) const SECOND: &str = "coven@conference.localhost/secondwitch";
pub(crate) const THIRD: &str = "coven@conference.localhost/thirdwitch";

pub(crate) const CRONE: &str = "crone1@localhost/desktop";
pub(crate) const WICCA: &str = "wiccarocks@localhost/laptop";
pub(crate) const HAG: &str = "hag66@localhost/pda";

/// Starts a server with one room, and returns it with the owner's and two participants' clients.
pub(crate) async fn coven() -> (RoomHarness, Client, Client, Client) {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let mut wicca = server.occupant(WICCA, SECOND).await;
    let hag = server.occupant(HAG, THIRD).await;
    crone.skips();
    wicca.skips();
    (server, crone, wicca, hag)
}

/// Builds an occupant's expected available presence. `item` holds the `<item/>` attributes and `codes` the status
/// codes.
pub(crate) fn present(from: &str, to: &str, item: &str, codes: &[u16]) -> String {
    presence(
        &format!("from='{from}' to='{to}'"),
        "",
        &format!("<item {item}/>"),
        codes,
    )
}

/// Builds an occupant's expected unavailable presence.
pub(crate) fn gone(from: &str, to: &str, item: &str, codes: &[u16]) -> String {
    let header = format!("type='unavailable' from='{from}' to='{to}'");
    presence(&header, "", &format!("<item {item}/>"), codes)
}

/// Builds an expected presence from raw stanza attributes, payloads and a complete `<item/>`.
pub(crate) fn presence(header: &str, payloads: &str, item: &str, codes: &[u16]) -> String {
    let codes: String = codes.iter().map(|code| format!("<status code='{code}'/>")).collect();
    format!(
        "<presence {header}>{payloads}<x xmlns='http://jabber.org/protocol/muc#user'>{item}{codes}</x>\
         <occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/></presence>"
    )
}

/// Builds an expected groupchat message, including its occupant ID and stanza ID.
pub(crate) fn groupchat(from: &str, to: &str, inside: &str) -> String {
    format!(
        "<message type='groupchat' from='{from}' to='{to}'>{inside}\
         <occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/>\
         <stanza-id xmlns='urn:xmpp:sid:0' id='*' by='{ROOM}'/></message>"
    )
}

/// Sends a groupchat message with the given child elements.
pub(crate) async fn says(client: &mut Client, inside: &str) {
    let message = format!("<message type='groupchat' to='{ROOM}'>{inside}</message>");
    client.sends(&message).await;
}

/// Builds the empty subject that ends the join sequence.
pub(crate) fn no_subject(to: &str) -> String {
    format!("<message type='groupchat' from='{ROOM}' to='{to}'><subject/></message>")
}

/// Builds an expected status message from the room.
pub(crate) fn notice(to: &str, codes: &[u16]) -> String {
    let codes: String = codes.iter().map(|code| format!("<status code='{code}'/>")).collect();
    format!(
        "<message type='groupchat' from='{ROOM}' to='{to}'>\
         <x xmlns='http://jabber.org/protocol/muc#user'>{codes}</x></message>"
    )
}

/// Builds the expected notification of an absent user's affiliation change.
pub(crate) fn affiliated(to: &str, user: &str, affiliation: &str) -> String {
    format!(
        "<message from='{ROOM}' to='{to}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <item affiliation='{affiliation}' jid='{user}'/></x><no-store xmlns='urn:xmpp:hints'/></message>"
    )
}

/// Builds a `muc#admin` request that changes roles or affiliations.
pub(crate) fn change_lists(items: &str) -> String {
    format!(
        "<iq type='set' id='change' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
         {items}</query></iq>"
    )
}

/// Builds a `muc#admin` request for a role or affiliation list.
pub(crate) fn read_list(item: &str) -> String {
    format!(
        "<iq type='get' id='list' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
         <item {item}/></query></iq>"
    )
}

/// Builds the expected response to [`read_list`].
pub(crate) fn list(to: &str, items: &str) -> String {
    format!(
        "<iq type='result' id='list' from='{ROOM}' to='{to}'>\
         <query xmlns='http://jabber.org/protocol/muc#admin'>{items}</query></iq>"
    )
}

/// Builds a configuration form submission from field names and values.
pub(crate) fn configure(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter();
    let fields = fields.map(|(var, value)| format!("<field var='{var}'><value>{value}</value></field>"));
    let fields: String = fields.collect();
    format!(
        "<iq type='set' id='configure' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
         <x xmlns='jabber:x:data' type='submit'>{fields}</x></query></iq>"
    )
}

/// Builds a registration request that reserves `nick`.
pub(crate) fn register(nick: &str) -> String {
    format!(
        "<iq type='set' id='r' to='{ROOM}'><query xmlns='jabber:iq:register'><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#register</value></field>\
         <field var='muc#register_roomnick'><value>{nick}</value></field></x></query></iq>"
    )
}

/// Builds an expected empty IQ result.
pub(crate) fn done(id: &str, to: &str) -> String {
    format!("<iq type='result' id='{id}' from='{ROOM}' to='{to}'/>")
}

/// Drains the client's stanzas and returns their XML.
pub(crate) fn received(client: &mut Client) -> String {
    let stanzas = std::iter::from_fn(|| client.next_stanza());
    stanzas.map(|stanza| stanza.to_xml()).collect()
}

/// Attempts a join that must fail, and returns the error condition.
pub(crate) async fn join_error(client: &mut Client, occupant: &str) -> Condition {
    send_expecting_error(client, &join(occupant)).await
}
