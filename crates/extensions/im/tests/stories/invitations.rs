//! XEP-0379: subscription requests that carry a user's invitation token are approved without prompting that user.

use storage::InvitationPurpose;
use testkit::{invitations::invite, test_router::Harness};

async fn contact_token(harness: &Harness, account: &str, uses: u32) -> String {
    let account = harness.account(account).await.id;
    invite(harness.router.storage(), "localhost", |new| {
        new.purpose = InvitationPurpose::Contact;
        new.account = Some(account);
        new.uses = uses;
    })
    .await
}

fn subscribe(token: &str) -> String {
    format!(
        "<presence to='romeo@localhost' type='subscribe'><preauth xmlns='urn:xmpp:pars:0' token='{token}'/></presence>"
    )
}

#[tokio::test]
async fn request_with_token_is_approved_and_reciprocated() {
    let harness = Harness::open().await;
    let token = contact_token(&harness, "romeo@localhost", 1).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    juliet.sends(&subscribe(&token)).await;
    let received: Vec<String> = std::iter::from_fn(|| juliet.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    for expected in ["type='subscribed'", "type='subscribe'"] {
        let found = received
            .iter()
            .filter(|xml| xml.starts_with("<presence") && xml.contains(expected));
        assert_eq!(found.count(), 1, "{expected} {received:#?}");
    }
    let pushed: Vec<String> = std::iter::from_fn(|| romeo.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(
        !pushed.iter().any(|xml| xml.contains("type='subscribe'")),
        "Romeo should not be prompted: {pushed:#?}"
    );
    juliet.sends("<presence to='romeo@localhost' type='subscribed'/>").await;
    romeo.skips();
    romeo
        .requests(
            "<iq type='get' id='g'><query xmlns='jabber:iq:roster'/></iq>",
            "<iq type='result' id='g' to='romeo@localhost/orchard'><query xmlns='jabber:iq:roster'>\
             <item jid='juliet@localhost' subscription='both'/></query></iq>",
        )
        .await;
}

#[tokio::test]
async fn request_without_valid_token_needs_manual_approval() {
    let harness = Harness::open().await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let used = contact_token(&harness, "romeo@localhost", 1).await;
    harness.online("nurse@localhost/x").await.sends(&subscribe(&used)).await;
    let foreign = contact_token(&harness, "tybalt@localhost", 1).await;
    romeo.skips();
    for (name, token) in [
        ("a", used.as_str()),
        ("b", foreign.as_str()),
        ("c", "nonsense"),
        ("d", ""),
    ] {
        let mut stranger = harness.online(&format!("{name}@localhost/x")).await;
        stranger.sends(&subscribe(token)).await;
        stranger.receives(&format!(
            "<iq type='set' id='*' from='{name}@localhost' to='{name}@localhost/x'>\
             <query xmlns='jabber:iq:roster' ver='*'>\
             <item jid='romeo@localhost' subscription='none' ask='subscribe'/></query></iq>"
        ));
        stranger.receives_nothing();
        let request = romeo.next_stanza().map_or_default(|stanza| stanza.to_xml());
        assert!(request.contains("type='subscribe'"), "{name}: {request}");
        romeo.skips();
    }
}

testkit::across_nodes![request_with_token_is_approved_and_reciprocated,];
