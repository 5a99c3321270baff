//! Presence, messages and IQs exchanged with users on remote servers.

use testkit::{
    other_servers::OtherServers,
    test_router::{Client, Harness},
};

const ROMEO: &str = "romeo@localhost/orchard";
const ROSALINE: &str = "rosaline@elsewhere.example";

/// Brings Romeo online with Rosaline subscribed to his presence.
async fn seen_romeo(harness: &Harness, others: &OtherServers) -> Client {
    let mut romeo = harness.online(ROMEO).await;
    harness
        .arrives(&format!(
            "<presence type='subscribe' from='{ROSALINE}' to='romeo@localhost'/>"
        ))
        .await;
    romeo
        .sends(&format!("<presence type='subscribed' to='{ROSALINE}'/>"))
        .await;
    others.receive(&format!(
        "<presence type='subscribed' from='romeo@localhost' to='{ROSALINE}'/>"
    ));
    others.receive(&format!("<presence from='{ROMEO}' to='{ROSALINE}'/>"));
    romeo.skips();
    romeo
}

#[tokio::test]
async fn a_contact_on_another_server_sees_every_change_of_presence() {
    let harness = Harness::open().await;
    let others = OtherServers::of(&harness.router);
    let mut romeo = seen_romeo(&harness, &others).await;
    romeo.sends("<presence><show>away</show></presence>").await;
    others.receive(&format!(
        "<presence from='{ROMEO}' to='{ROSALINE}'><show>away</show></presence>"
    ));
    romeo.sends("<presence type='unavailable'/>").await;
    others.receive(&format!(
        "<presence type='unavailable' from='{ROMEO}' to='{ROSALINE}'/>"
    ));
    romeo.sends("<presence/>").await;
    others.receive(&format!("<presence from='{ROMEO}' to='{ROSALINE}'/>"));
    romeo.leaves().await;
    others.receive(&format!(
        "<presence type='unavailable' from='{ROMEO}' to='{ROSALINE}'/>"
    ));
    others.receive_nothing();
}

#[tokio::test]
async fn only_contacts_on_other_servers_get_an_answer_to_a_probe() {
    let harness = Harness::open().await;
    let others = OtherServers::of(&harness.router);
    let _romeo = seen_romeo(&harness, &others).await;
    let probe = |from: &str| format!("<presence type='probe' from='{from}' to='romeo@localhost'/>");
    harness.arrives(&probe(ROSALINE)).await;
    others.receive(&format!("<presence from='{ROMEO}' to='{ROSALINE}'/>"));
    harness.arrives(&probe("tybalt@elsewhere.example")).await;
    others.receive("<presence type='unsubscribed' from='romeo@localhost' to='tybalt@elsewhere.example'/>");
    others.receive_nothing();
}

#[tokio::test]
async fn messages_and_requests_reach_other_servers_and_answers_come_back() {
    let harness = Harness::open().await;
    let others = OtherServers::of(&harness.router);
    let mut romeo = harness.online(ROMEO).await;
    romeo
        .sends(&format!(
            "<message type='chat' id='1' to='{ROSALINE}'><body>hi</body></message>"
        ))
        .await;
    others.receive(&format!(
        "<message type='chat' id='1' from='{ROMEO}' to='{ROSALINE}'><body>hi</body></message>"
    ));
    let ping = "<ping xmlns='urn:xmpp:ping'/>";
    romeo
        .sends(&format!("<iq type='get' id='2' to='elsewhere.example'>{ping}</iq>"))
        .await;
    others.receive(&format!(
        "<iq type='get' id='2' from='{ROMEO}' to='elsewhere.example'>{ping}</iq>"
    ));
    let answer = format!("<iq type='result' id='2' from='elsewhere.example' to='{ROMEO}'/>");
    harness.arrives(&answer).await;
    romeo.receives(&answer);
    // An error never triggers a reply.
    let error =
        format!("<message type='error' id='1' from='{ROSALINE}' to='{ROMEO}'><error type='wait'>*</error></message>");
    harness
        .arrives(&error.replace(
            '*',
            "<remote-server-timeout xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>",
        ))
        .await;
    romeo.receives(&error);
    others.receive_nothing();
}
