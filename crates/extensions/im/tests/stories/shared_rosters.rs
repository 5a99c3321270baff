//! Shared rosters: administrator-defined groups that appear in users' rosters.

use protocol::Jid;
use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    test_router::{Client, Harness, jid},
};

const ROMEO: &str = "romeo@localhost";
const JULIET: &str = "juliet@localhost";
const NURSE: &str = "nurse@localhost";

async fn group<'a>(harness: &'a Harness, name: &str, shown_to: ShownTo, viewers: &[&str]) -> TestGroup<'a> {
    TestGroup::create(&harness.router, "localhost", name, shown_to, viewers).await
}

async fn lovers(harness: &Harness) -> TestGroup<'_> {
    for who in [ROMEO, JULIET, NURSE] {
        harness.account(who).await;
    }
    let group = group(harness, "Lovers", ShownTo::Members, &[]).await;
    group.add(&jids(&[ROMEO, JULIET]).iter().collect::<Vec<_>>()).await;
    harness
        .router
        .refresh_shared_groups()
        .await
        .expect("database call should succeed");
    group
}

fn jids(texts: &[&str]) -> Vec<Jid> {
    texts.iter().map(|text| jid(text)).collect()
}

async fn refresh(harness: &Harness) {
    harness
        .router
        .refresh_shared_groups()
        .await
        .expect("database call should succeed");
}

fn push(to: &str, item: &str) -> String {
    let bare = to.split('/').next().unwrap_or_default();
    format!("<iq type='set' id='*' from='{bare}' to='{to}'><query xmlns='jabber:iq:roster' ver='*'>{item}</query></iq>")
}

/// Requests the roster with a version. Returns the items and the new version, or `None` if the version is current.
async fn roster(client: &mut Client, version: &str) -> Option<(Vec<String>, String)> {
    let get = format!("<iq type='get' id='g'><query xmlns='jabber:iq:roster' ver='{version}'/></iq>");
    client.sends(&get).await;
    let response = client.next_stanza().expect("a response").to_element();
    let query = response.elements().next()?;
    let items = query.elements().map(to_plain_xml).collect();
    Some((items, query.get("ver").expect("a version").to_owned()))
}

fn to_plain_xml(item: &protocol::Element) -> String {
    let xml = item.to_xml().replace('"', "'");
    xml.replace(" xmlns='jabber:iq:roster'", "")
}

const JULIET_SHARED: &str = "<item jid='juliet@localhost' subscription='both'><group>Lovers</group></item>";

#[tokio::test]
async fn group_members_are_in_each_others_rosters_only() {
    let harness = Harness::open().await;
    let _lovers = lovers(&harness).await;
    let mut romeo = harness.client("romeo@localhost/orchard").await;
    let (items, _) = roster(&mut romeo, "").await.expect("a roster");
    assert_eq!(items, [JULIET_SHARED]);
    let mut nurse = harness.client("nurse@localhost/kitchen").await;
    assert_eq!(roster(&mut nurse, "").await.expect("a roster").0, [""; 0]);
}

#[tokio::test]
async fn client_can_query_which_groups_are_shared() {
    let harness = Harness::open().await;
    let _lovers = lovers(&harness).await;
    let query = |inside| {
        format!(
            "<sharedgroup xmlns='{}'>{inside}</sharedgroup>",
            protocol::ns::SHARED_GROUPS
        )
    };
    for (user, groups) in [(ROMEO, "<group>Lovers</group>"), (NURSE, "")] {
        let mut client = harness.client(&format!("{user}/x")).await;
        let request = format!("<iq type='get' id='g'>{}</iq>", query(""));
        let response = format!("<iq type='result' id='g' to='{user}/x'>{}</iq>", query(groups));
        client.requests(&request, &response).await;
    }
}

#[tokio::test]
async fn group_members_see_each_other_without_subscribing() {
    let harness = Harness::open().await;
    let _lovers = lovers(&harness).await;
    let mut nurse = harness.online("nurse@localhost/kitchen").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.client("juliet@localhost/balcony").await;
    juliet.sends("<presence/>").await;
    juliet.receives("<presence from='juliet@localhost/balcony' to='juliet@localhost'/>");
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost/balcony'/>");
    romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'/>");
    juliet.leaves().await;
    romeo.receives("<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>");
    romeo.receives_nothing();
    nurse.receives_nothing();
}

#[tokio::test]
async fn membership_change_updates_roster_and_presence_immediately() {
    let harness = Harness::open().await;
    let lovers = lovers(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut nurse = harness.online("nurse@localhost/kitchen").await;
    let mut quiet = harness.client("nurse@localhost/quiet").await;
    quiet.sends("<presence/>").await;
    quiet.skips();
    nurse.skips();
    lovers.add(&[&jid(NURSE)]).await;
    refresh(&harness).await;
    // The roster push comes first: clients ignore presence of contacts that are not in their roster.
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='nurse@localhost' subscription='both'><group>Lovers</group></item>",
    ));
    romeo.receives_in_any_order(&[
        "<presence from='nurse@localhost/kitchen' to='romeo@localhost'/>",
        "<presence from='nurse@localhost/quiet' to='romeo@localhost'/>",
    ]);
    romeo.receives_nothing();
    nurse.receives_in_any_order(&[
        &push("nurse@localhost/kitchen", JULIET_SHARED),
        &push(
            "nurse@localhost/kitchen",
            "<item jid='romeo@localhost' subscription='both'><group>Lovers</group></item>",
        ),
    ]);
    nurse.receives("<presence from='romeo@localhost/orchard' to='nurse@localhost'/>");
    // A client that has not requested its roster gets no roster push.
    quiet.receives("<presence from='romeo@localhost/orchard' to='nurse@localhost'/>");
    quiet.receives_nothing();
    lovers.remove(&jid(NURSE)).await;
    refresh(&harness).await;
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='nurse@localhost' subscription='remove'/>",
    ));
    romeo.receives_in_any_order(&[
        "<presence type='unavailable' from='nurse@localhost/kitchen' to='romeo@localhost'/>",
        "<presence type='unavailable' from='nurse@localhost/quiet' to='romeo@localhost'/>",
    ]);
    romeo.receives_nothing();
    romeo.sends("<presence><show>away</show></presence>").await;
    nurse.skips();
    romeo.sends("<presence/>").await;
    nurse.receives_nothing();
}

#[tokio::test]
async fn subscription_reflects_one_way_visibility() {
    let harness = Harness::open().await;
    for who in [ROMEO, JULIET, NURSE] {
        harness.account(who).await;
    }
    let staff = group(&harness, "Staff", ShownTo::Nobody, &[]).await;
    staff.add(&[&jid(NURSE)]).await;
    let family = group(&harness, "Family", ShownTo::MembersAndViewers, &["Staff"]).await;
    family.add(&[&jid(JULIET)]).await;
    refresh(&harness).await;
    let mut juliet = harness.client("juliet@localhost/balcony").await;
    assert_eq!(
        roster(&mut juliet, "").await.expect("a roster").0,
        [""; 0],
        "contacts that she cannot see are not listed"
    );
    juliet.sends("<presence/>").await;
    juliet.skips();
    let mut nurse = harness.client("nurse@localhost/kitchen").await;
    let (items, _) = roster(&mut nurse, "").await.expect("a roster");
    assert_eq!(
        items,
        ["<item jid='juliet@localhost' subscription='to'><group>Family</group></item>"]
    );
    nurse.sends("<presence/>").await;
    nurse.receives("<presence from='nurse@localhost/kitchen' to='nurse@localhost'/>");
    nurse.receives("<presence from='juliet@localhost/balcony' to='nurse@localhost/kitchen'/>");
    juliet.receives_nothing();
    // Her own roster entry for the nurse shows that the nurse sees her.
    juliet
        .sends("<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='nurse@localhost' name='Nurse'/></query></iq>")
        .await;
    juliet.receives_in_any_order(&[
        "<iq type='result' id='s' to='juliet@localhost/balcony'/>",
        &push(
            "juliet@localhost/balcony",
            "<item jid='nurse@localhost' name='Nurse' subscription='from'/>",
        ),
    ]);
}

#[tokio::test]
async fn host_wide_group_is_visible_to_accounts_but_not_guests() {
    let harness = Harness::open().await;
    for who in [ROMEO, NURSE] {
        harness.account(who).await;
    }
    let staff = group(&harness, "Staff", ShownTo::Host, &[]).await;
    staff.add(&[&jid(NURSE)]).await;
    refresh(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut guest = harness.guest("guest@localhost/gate").await;
    guest.sends("<presence/>").await;
    guest.skips();
    let mut nurse = harness.online("nurse@localhost/kitchen").await;
    romeo.receives("<presence from='nurse@localhost/kitchen' to='romeo@localhost'/>");
    guest.receives_nothing();
    guest.sends("<presence type='probe' to='nurse@localhost'/>").await;
    guest.receives_nothing();
    nurse.skips();
    // Users of another host do not see the group.
    let mut stranger = harness.online("paris@example.net/inn").await;
    assert_eq!(roster(&mut stranger, "").await.expect("a roster").0, [""; 0]);
}

#[tokio::test]
async fn personal_name_and_groups_are_merged_with_shared_ones() {
    let harness = Harness::open().await;
    let lovers = lovers(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let set = |item: &str| format!("<iq type='set' id='s'><query xmlns='jabber:iq:roster'>{item}</query></iq>");
    // Clients send back all groups of an item. The shared group must not become one of the user's own groups.
    romeo
        .sends(&set(
            "<item jid='juliet@localhost' name='My sun'><group>Heart</group><group>Lovers</group></item>",
        ))
        .await;
    let merged = "<item jid='juliet@localhost' name='My sun' subscription='both'><group>Heart</group><group>Lovers</group></item>";
    romeo.receives_in_any_order(&[
        "<iq type='result' id='s' to='romeo@localhost/orchard'/>",
        &push("romeo@localhost/orchard", merged),
    ]);
    let (items, _) = roster(&mut romeo, "").await.expect("a roster");
    assert_eq!(items, [merged]);
    // Removing the personal entry reverts the item to what the group defines.
    romeo
        .sends(&set("<item jid='juliet@localhost' subscription='remove'/>"))
        .await;
    romeo.receives_in_any_order(&[
        "<iq type='result' id='s' to='romeo@localhost/orchard'/>",
        &push("romeo@localhost/orchard", JULIET_SHARED),
    ]);
    romeo
        .sends(&set(
            "<item jid='juliet@localhost' name='My sun'><group>Lovers</group></item>",
        ))
        .await;
    romeo.skips();
    lovers.delete().await;
    refresh(&harness).await;
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='juliet@localhost' name='My sun' subscription='none'/>",
    ));
    romeo.receives_nothing();
}

#[tokio::test]
async fn shared_contact_cannot_be_removed_or_unsubscribed() {
    let harness = Harness::open().await;
    let _lovers = lovers(&harness).await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    juliet.skips();
    romeo
        .requests(
            "<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='juliet@localhost' subscription='remove'/></query></iq>",
            "<iq type='error' id='s' from='romeo@localhost' to='romeo@localhost/orchard'><error type='cancel'>\
             <not-allowed xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
             <text xmlns='urn:ietf:params:xml:ns:xmpp-stanzas' xml:lang='en'>*</text></error></iq>",
        )
        .await;
    for kind in ["unsubscribe", "unsubscribed"] {
        romeo
            .sends(&format!("<presence type='{kind}' to='juliet@localhost'/>"))
            .await;
        let response = romeo.next_stanza().expect("a response").to_xml();
        assert!(response.contains("<not-allowed "), "{kind}: {response}");
    }
    juliet.receives_nothing();
    // A request for an existing subscription is approved immediately, without reaching the contact.
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    romeo.receives("<presence type='subscribed' from='juliet@localhost' to='romeo@localhost'/>");
    romeo.receives_nothing();
    juliet.receives_nothing();
}

#[tokio::test]
async fn personal_subscription_survives_group_deletion() {
    let harness = Harness::open().await;
    harness.make_contacts(ROMEO, JULIET).await;
    let lovers = lovers(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    romeo.skips();
    lovers.delete().await;
    refresh(&harness).await;
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='juliet@localhost' subscription='both'/>",
    ));
    romeo.receives_nothing();
    juliet.skips();
    juliet.sends("<presence><show>away</show></presence>").await;
    romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'><show>away</show></presence>");
}

#[tokio::test]
async fn unsubscribing_does_not_affect_group_visibility() {
    let harness = Harness::open().await;
    harness.make_contacts(ROMEO, JULIET).await;
    let _lovers = lovers(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    romeo.skips();
    romeo
        .sends("<presence type='unsubscribe' to='juliet@localhost'/>")
        .await;
    juliet.receives("<presence type='unsubscribe' from='romeo@localhost' to='juliet@localhost'/>");
    juliet.receives_nothing();
    romeo.receives_nothing();
    juliet.sends("<presence><show>away</show></presence>").await;
    romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'><show>away</show></presence>");
}

#[tokio::test]
async fn blocked_group_member_receives_no_presence() {
    let harness = Harness::open().await;
    let lovers = lovers(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    romeo.skips();
    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block></iq>")
        .await;
    juliet.skips();
    romeo.receives("<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>");
    juliet.sends("<presence><show>away</show></presence>").await;
    romeo.receives_nothing();
    lovers.add(&[&jid(NURSE)]).await;
    refresh(&harness).await;
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='nurse@localhost' subscription='both'><group>Lovers</group></item>",
    ));
    romeo.receives_nothing();
}

#[tokio::test]
async fn roster_versions_cover_group_changes() {
    let harness = Harness::open().await;
    let lovers = lovers(&harness).await;
    let mut romeo = harness.client("romeo@localhost/orchard").await;
    let (_, version) = roster(&mut romeo, "").await.expect("a roster");
    assert_eq!(roster(&mut romeo, &version).await, None, "nothing has changed");
    romeo.receives_nothing();
    // Changes by the user are pushed one by one.
    romeo
        .sends("<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='juliet@localhost' name='My sun'/></query></iq>")
        .await;
    romeo.skips();
    assert_eq!(roster(&mut romeo, &version).await, None);
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='juliet@localhost' name='My sun' subscription='both'><group>Lovers</group></item>",
    ));
    romeo.receives_nothing();
    let (_, version) = roster(&mut romeo, "").await.expect("a roster");
    // After a change by an administrator the whole roster is sent.
    lovers.add(&[&jid(NURSE)]).await;
    refresh(&harness).await;
    let pushed = romeo.next_stanza().expect("a push").to_element();
    let live = pushed
        .elements()
        .next()
        .and_then(|query| query.get("ver"))
        .expect("a version");
    let (items, now) = roster(&mut romeo, &version).await.expect("the whole roster");
    assert_eq!((items.len(), now.as_str()), (2, live), "{items:?}");
    assert_eq!(
        roster(&mut romeo, live).await,
        None,
        "a push contains the current version"
    );
    // A push that covers only part of a change does not carry the current version.
    harness.account("tybalt@localhost").await;
    harness.account("paris@localhost").await;
    lovers.add(&[&jid("tybalt@localhost"), &jid("paris@localhost")]).await;
    refresh(&harness).await;
    let partial = romeo.next_stanza().expect("a push").to_element();
    let partial = partial
        .elements()
        .next()
        .and_then(|query| query.get("ver"))
        .expect("a version");
    romeo.skips();
    assert_eq!(roster(&mut romeo, partial).await.expect("the whole roster").0.len(), 4);
}

#[tokio::test]
async fn deleted_account_is_removed_from_shared_rosters() {
    let harness = Harness::open().await;
    let _lovers = lovers(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let juliet = harness.online("juliet@localhost/balcony").await;
    romeo.skips();
    let account = juliet.session.account.clone();
    harness.router.prepare_account_deletion(&account).await;
    juliet.leaves().await;
    let accounts = harness.router.storage().accounts();
    assert!(accounts.delete(account.id).await.expect("database call should succeed"));
    harness.router.accounts().invalidate_account(&account.jid);
    romeo.receives("<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>");
    refresh(&harness).await;
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='juliet@localhost' subscription='remove'/>",
    ));
    romeo.receives_nothing();
}

#[tokio::test]
async fn large_group_change_resets_stream() {
    let harness = Harness::open().await;
    let staff = group(&harness, "Staff", ShownTo::Nobody, &[]).await;
    let mut members = Vec::new();
    for number in 0..=1_000 {
        members.push(harness.account(&format!("member{number}@localhost")).await.jid.clone());
    }
    staff.add(&members.iter().collect::<Vec<_>>()).await;
    refresh(&harness).await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut quiet = harness.client("romeo@localhost/quiet").await;
    staff.show_to(ShownTo::Host, &[]).await;
    refresh(&harness).await;
    let reason = romeo.close_error().expect("the stream should be closed");
    assert_eq!(reason.condition, protocol::StreamCondition::Reset);
    romeo.receives_nothing();
    assert_eq!(quiet.close_error(), None, "a client without a roster stays connected");
    assert_eq!(roster(&mut quiet, "").await.expect("a roster").0.len(), 1_001);
}
