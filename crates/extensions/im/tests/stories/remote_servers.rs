//! Presence, messages and IQs exchanged with users on remote servers.

use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_router::{Client, Harness},
};

const ROMEO: &str = "romeo@localhost/orchard";
const ROSALINE: &str = "rosaline@elsewhere.example";

/// Brings Romeo online with Rosaline subscribed to his presence.
async fn romeo_with_remote_subscriber(harness: &Harness, others: &FakeRemoteServers) -> Client {
    let mut romeo = harness.online(ROMEO).await;
    harness
        .inject(&format!(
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
async fn remote_contact_sees_every_presence_change() {
    let harness = Harness::open().await;
    let others = FakeRemoteServers::attach(&harness.router);
    let mut romeo = romeo_with_remote_subscriber(&harness, &others).await;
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
async fn remote_probe_reveals_presence_only_to_contacts() {
    let harness = Harness::open().await;
    let others = FakeRemoteServers::attach(&harness.router);
    let _romeo = romeo_with_remote_subscriber(&harness, &others).await;
    let probe = |from: &str| format!("<presence type='probe' from='{from}' to='romeo@localhost'/>");
    harness.inject(&probe(ROSALINE)).await;
    others.receive(&format!("<presence from='{ROMEO}' to='{ROSALINE}'/>"));
    harness.inject(&probe("tybalt@elsewhere.example")).await;
    others.receive("<presence type='unsubscribed' from='romeo@localhost' to='tybalt@elsewhere.example'/>");
    others.receive_nothing();
}

#[tokio::test]
async fn stanzas_reach_remote_servers_and_responses_return() {
    let harness = Harness::open().await;
    let others = FakeRemoteServers::attach(&harness.router);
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
    let response = format!("<iq type='result' id='2' from='elsewhere.example' to='{ROMEO}'/>");
    harness.inject(&response).await;
    romeo.receives(&response);
    // An error never triggers a reply.
    let error =
        format!("<message type='error' id='1' from='{ROSALINE}' to='{ROMEO}'><error type='wait'>*</error></message>");
    harness
        .inject(&error.replace(
            '*',
            "<remote-server-timeout xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>",
        ))
        .await;
    romeo.receives(&error);
    others.receive_nothing();
}
