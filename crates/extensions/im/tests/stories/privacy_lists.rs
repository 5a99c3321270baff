//! XEP-0016: Privacy Lists, for clients that do not support the blocking command.

use std::time::Duration;

use protocol::{Condition, Kind, PresenceType, ns};
use storage::SendAttempt;
use testkit::{
    stanza_errors::next_error_condition,
    test_router::{Client, Harness},
};

const JULIET: &str = "juliet@localhost/balcony";
const GET_LIST: &str = "<iq type='get' id='l'><query xmlns='jabber:iq:privacy'><list name='blocked'/></query></iq>";
const TYBALT: &str = "<item type='jid' value='tybalt@localhost' action='deny' order='1'/>";

async fn sets(client: &mut Client, inside: &str) {
    client
        .sends(&format!(
            "<iq type='set' id='s'><query xmlns='jabber:iq:privacy'>{inside}</query></iq>"
        ))
        .await;
}

async fn sets_list(client: &mut Client, items: &str) {
    sets(client, &format!("<list name='blocked'>{items}</list>")).await;
}

fn result(inside: &str) -> String {
    format!("<iq type='result' id='l' to='{JULIET}'><query xmlns='jabber:iq:privacy'>{inside}</query></iq>")
}

#[tokio::test]
async fn blocklist_is_only_privacy_list() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let get_names = "<iq type='get' id='l'><query xmlns='jabber:iq:privacy'/></iq>";
    juliet.requests(get_names, &result("")).await;
    juliet.sends(GET_LIST).await;
    assert_eq!(
        next_error_condition(&mut juliet),
        Condition::ItemNotFound,
        "an empty list"
    );

    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block></iq>")
        .await;
    juliet.skips();
    juliet
        .requests(get_names, &result("<default name='blocked'/><list name='blocked'/>"))
        .await;
    juliet
        .requests(GET_LIST, &result(&format!("<list name='blocked'>{TYBALT}</list>")))
        .await;
}

#[tokio::test]
async fn privacy_list_blocks_its_jids() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut paris = harness.online("paris@localhost/street").await;
    let paris_item = "<item type='jid' value='Paris@localhost' action='deny' order='7'><message/><iq/>\
                      <presence-in/><presence-out/></item>";
    sets_list(&mut juliet, &format!("{TYBALT}<item action='allow' order='9'/>")).await;
    juliet.skips();
    tybalt
        .sends("<message to='juliet@localhost'><body>one</body></message>")
        .await;
    paris
        .sends("<message to='juliet@localhost'><body>two</body></message>")
        .await;
    juliet.receives("<message from='paris@localhost/street' to='juliet@localhost'><body>two</body></message>");
    juliet.receives_nothing();

    sets_list(&mut juliet, paris_item).await;
    juliet.skips();
    tybalt
        .sends("<message to='juliet@localhost'><body>three</body></message>")
        .await;
    paris
        .sends("<message to='juliet@localhost'><body>four</body></message>")
        .await;
    juliet.receives("<message from='tybalt@localhost/street' to='juliet@localhost'><body>three</body></message>");
    juliet.receives_nothing();

    sets_list(&mut juliet, "").await;
    juliet.skips();
    paris
        .sends("<message to='juliet@localhost'><body>five</body></message>")
        .await;
    juliet.receives("<message from='paris@localhost/street' to='juliet@localhost'><body>five</body></message>");
}

#[tokio::test]
async fn pushes_use_each_clients_protocol() {
    let harness = Harness::open().await;
    let mut old = harness.online(JULIET).await;
    let mut new = harness.online("juliet@localhost/chamber").await;
    let mut other = harness.online("juliet@localhost/garden").await;
    old.sends("<iq type='get' id='l'><query xmlns='jabber:iq:privacy'/></iq>")
        .await;
    new.sends("<iq type='get' id='l'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    for client in [&mut old, &mut new, &mut other] {
        client.skips();
    }
    let old_push = "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/balcony'>\
                    <query xmlns='jabber:iq:privacy'><list name='blocked'/></query></iq>";
    sets_list(&mut old, TYBALT).await;
    old.receives_in_any_order(&[old_push, &format!("<iq type='result' id='s' to='{JULIET}'/>")]);
    new.receives(
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/chamber'>\
         <block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block></iq>",
    );
    new.sends("<iq type='set' id='u'><unblock xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    old.receives(old_push);
    old.receives_nothing();
    other.receives_nothing();
}

#[tokio::test]
async fn blocklist_can_be_selected_but_not_disabled() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let done = format!("<iq type='result' id='s' to='{JULIET}'/>");
    sets(&mut juliet, "<default/>").await;
    juliet.receives(&done);
    sets_list(&mut juliet, TYBALT).await;
    juliet.skips();
    for choice in ["<active name='blocked'/>", "<default name='blocked'/>", "<active/>"] {
        sets(&mut juliet, choice).await;
        juliet.receives(&done);
    }
    sets(&mut juliet, "<default/>").await;
    assert_eq!(
        next_error_condition(&mut juliet),
        Condition::NotAcceptable,
        "no default list"
    );
    for choice in ["<active name='work'/>", "<default name='work'/>"] {
        sets(&mut juliet, choice).await;
        assert_eq!(next_error_condition(&mut juliet), Condition::ItemNotFound, "{choice}");
    }
}

/// Drains the client's stanzas and returns, for each one from `JULIET`, whether it is available presence.
fn seen(client: &mut Client) -> Vec<bool> {
    let stanzas = std::iter::from_fn(|| client.next_stanza());
    let from_juliet = stanzas.filter(|stanza| stanza.from.as_ref().is_some_and(|from| from.as_str() == JULIET));
    from_juliet
        .map(|stanza| stanza.kind == Kind::Presence(PresenceType::Available))
        .collect()
}

#[tokio::test]
async fn invisible_client_sees_contacts_without_being_seen() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.client(JULIET).await;
    let list = "<list name='invisible'><item action='deny' order='1'><presence-out/></item></list>";
    for request in [list, "<active name='invisible'/>"] {
        sets(&mut juliet, request).await;
        juliet.receives(&format!("<iq type='result' id='s' to='{JULIET}'/>"));
    }
    juliet
        .requests(&GET_LIST.replace("blocked", "invisible"), &result(list))
        .await;
    let get_names = "<iq type='get' id='l'><query xmlns='jabber:iq:privacy'/></iq>";
    let names = result("<active name='invisible'/><list name='invisible'/>");
    juliet.requests(get_names, &names).await;
    juliet.sends("<presence/>").await;
    juliet.receives_in_any_order(&[
        &format!("<presence from='{JULIET}' to='juliet@localhost'/>"),
        &format!("<presence from='romeo@localhost/orchard' to='{JULIET}'/>"),
    ]);
    juliet.sends("<presence to='romeo@localhost'/>").await;
    assert_eq!(
        next_error_condition(&mut juliet),
        Condition::NotAcceptable,
        "directed presence"
    );
    let photo = "<PHOTO><TYPE>image/png</TYPE><BINVAL>AAAA</BINVAL></PHOTO>";
    let card = format!("<iq type='set' id='v'><vCard xmlns='vcard-temp'>{photo}</vCard></iq>");
    juliet.sends(&card).await;
    romeo.sends("<presence type='probe' to='juliet@localhost'/>").await;
    assert_eq!(seen(&mut romeo), [false; 0], "after presence, a new avatar and a probe");
    for (user, expected) in [("romeo", &[][..]), ("juliet", &[true])] {
        let mut later = harness.client(&format!("{user}@localhost/later")).await;
        later.sends("<presence/>").await;
        assert_eq!(seen(&mut later), expected, "after a later login by {user}");
    }

    sets(&mut juliet, "<active/>").await;
    assert_eq!(seen(&mut romeo), [true]);
    sets(&mut juliet, "<active name='invisible'/>").await;
    assert_eq!(seen(&mut romeo), [false]);
    juliet.skips();
    sets(
        &mut juliet,
        &list.replace("invisible", "visible").replace("deny", "allow"),
    )
    .await;
    juliet.receives(&format!("<iq type='result' id='s' to='{JULIET}'/>"));
    sets(&mut juliet, "<active name='visible'/>").await;
    assert_eq!(seen(&mut romeo), [true], "XEP-0126 §3.3");
    sets(&mut juliet, "<active name='invisible'/>").await;
    assert_eq!(seen(&mut romeo), [false]);
    juliet.leaves().await;
    assert_eq!(seen(&mut romeo), [false; 0], "after her logout");
}

#[tokio::test]
async fn unsupported_rules_are_rejected() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    sets_list(&mut juliet, TYBALT).await;
    juliet.skips();
    for items in [
        "<item type='jid' value='paris@example.net' action='allow' order='1'/>\
         <item type='jid' value='example.net' action='deny' order='2'/>",
        "<item type='jid' value='paris@localhost' action='deny' order='1'><message/></item>",
        "<item type='group' value='Enemies' action='deny' order='1'/>",
        "<item type='subscription' value='none' action='deny' order='1'/>",
        "<item action='deny' order='1'/>",
        "<item action='allow' order='1'/><item type='jid' value='paris@localhost' action='deny' order='2'/>",
    ] {
        for name in ["blocked", "work", "invisible"] {
            sets(&mut juliet, &format!("<list name='{name}'>{items}</list>")).await;
            assert_eq!(
                next_error_condition(&mut juliet),
                Condition::FeatureNotImplemented,
                "{name}: {items}"
            );
        }
    }
    juliet
        .requests(GET_LIST, &result(&format!("<list name='blocked'>{TYBALT}</list>")))
        .await;
}

#[tokio::test]
async fn guests_have_no_privacy_lists() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    sets_list(&mut guest, TYBALT).await;
    assert_eq!(next_error_condition(&mut guest), Condition::NotAllowed, "a guest");
}

#[tokio::test]
async fn only_server_can_push_privacy_list_changes() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    tybalt
        .sends(&format!(
            "<iq type='set' id='p' to='{JULIET}'><query xmlns='jabber:iq:privacy'><list name='blocked'/></query></iq>"
        ))
        .await;
    assert_eq!(
        next_error_condition(&mut tybalt),
        Condition::ServiceUnavailable,
        "a push from another user"
    );
    juliet.receives_nothing();
}

#[tokio::test]
async fn probe_and_last_activity_do_not_reveal_invisible_client() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut desk = harness.online("juliet@localhost/desk").await;
    let mut juliet = harness.online(JULIET).await;
    sets(&mut juliet, "<active name='invisible'/>").await;
    let leave = |status| format!("<presence type='unavailable'><status>{status}</status></presence>");
    desk.sends(&leave("Good night")).await;
    for _ in 0..2 {
        romeo.skips();
        let response = "<presence type='unavailable' from='juliet@localhost' to='*'/>";
        romeo
            .requests("<presence type='probe' to='juliet@localhost'/>", response)
            .await;
        romeo
            .sends("<iq type='get' id='l' to='juliet@localhost'><query xmlns='jabber:iq:last'/></iq>")
            .await;
        let response = romeo.next_stanza().expect("a response");
        assert_eq!(
            response.find("query", "jabber:iq:last").expect("a result").text(),
            "Good night"
        );
        juliet.sends(&leave("I was here")).await;
    }
}

/// Sends a request that must succeed, and returns the names of the lists that were pushed in return.
async fn changes(client: &mut Client, inside: &str) -> Vec<String> {
    client.skips();
    sets(client, inside).await;
    pushed_lists(client)
}

fn pushed_lists(client: &mut Client) -> Vec<String> {
    let mut names = Vec::new();
    while let Some(stanza) = client.next_stanza() {
        assert!(!stanza.kind.is_error(), "{}", stanza.to_xml());
        if let Some(query) = stanza.find("query", ns::PRIVACY_LISTS) {
            let query = query.to_element();
            names.extend(query.elements().filter_map(|list| list.get("name")).map(str::to_owned));
        }
    }
    names
}

async fn gets(client: &mut Client, inside: &str, expected: &str) {
    client.skips();
    let request = format!("<iq type='get' id='l'><query xmlns='jabber:iq:privacy'>{inside}</query></iq>");
    client.requests(&request, &result(expected)).await;
}

/// Returns whether a message from `sender` reaches Juliet.
async fn reaches(sender: &mut Client, juliet: &mut Client) -> bool {
    juliet.skips();
    sender
        .sends("<message to='juliet@localhost'><body>Hello</body></message>")
        .await;
    juliet.next_stanza().is_some()
}

fn list(name: &str, items: &str) -> String {
    format!("<list name='{name}'>{items}</list>")
}

/// Psi+ creates an empty list at login, and can only block once it has been told to read that list back.
#[tokio::test]
async fn list_that_denies_nobody_exists() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let allow = "<item action='allow' order='100'/>";

    assert_eq!(changes(&mut juliet, &list("blocked", allow)).await, ["blocked"]);
    changes(&mut juliet, "<default name='blocked'/>").await;
    changes(&mut juliet, "<active name='blocked'/>").await;
    let empty = list("blocked", "<item action='allow' order='1'/>");
    gets(&mut juliet, "<list name='blocked'/>", &empty).await;
    assert!(reaches(&mut tybalt, &mut juliet).await);

    changes(&mut juliet, &list("blocked", &format!("{TYBALT}{allow}"))).await;
    assert!(!reaches(&mut tybalt, &mut juliet).await);
    changes(&mut juliet, &list("blocked", allow)).await;
    assert!(reaches(&mut tybalt, &mut juliet).await);

    juliet.leaves().await;
    let mut juliet = harness.online(JULIET).await;
    let names = "<active name='blocked'/><default name='blocked'/><list name='blocked'/>";
    gets(&mut juliet, "", names).await;
}

#[tokio::test]
async fn selected_list_is_enforced_whatever_its_name() {
    let spark = "<item type='jid' value='tybalt@localhost' action='deny' order='1'><message/><presence-out/></item>\
                 <item action='allow' order='999999'/>";
    let same_order = format!("{TYBALT}<item type='jid' value='paris@localhost' action='deny' order='1'/>");
    let idle_exception = format!("<item type='jid' value='romeo@localhost' action='allow' order='0'/>{TYBALT}");
    for selection in ["<default name='public'/>", "<active name='public'/>"] {
        let harness = Harness::open().await;
        let mut juliet = harness.online(JULIET).await;
        let mut tybalt = harness.online("tybalt@localhost/street").await;
        for items in [TYBALT, spark, &same_order, &idle_exception] {
            changes(&mut juliet, &list("public", items)).await;
            assert!(reaches(&mut tybalt, &mut juliet).await, "before {selection}");
            changes(&mut juliet, selection).await;
            assert!(!reaches(&mut tybalt, &mut juliet).await, "{selection}: {items}");

            changes(&mut juliet, "<list name='public'/>").await;
            assert!(reaches(&mut tybalt, &mut juliet).await, "after removing the list");
            gets(&mut juliet, "", "").await;
        }
    }
}

#[tokio::test]
async fn other_devices_follow_the_selected_list() {
    let harness = Harness::open().await;
    let mut spark = harness.online("juliet@localhost/desk").await;
    let mut psi = harness.online(JULIET).await;
    let mut phone = harness.online("juliet@localhost/phone").await;
    gets(&mut psi, "", "").await;

    changes(&mut spark, &list("work", "<item action='allow' order='1'/>")).await;
    changes(&mut spark, "<default name='work'/>").await;
    assert_eq!(pushed_lists(&mut psi), ["work"]);
    phone
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block></iq>")
        .await;
    assert_eq!(pushed_lists(&mut psi), ["work"]);
    gets(&mut psi, "<list name='work'/>", &list("work", TYBALT)).await;
    gets(
        &mut psi,
        "",
        "<active name='work'/><default name='work'/><list name='work'/>",
    )
    .await;

    changes(&mut psi, "<active/>").await;
    gets(&mut psi, "", "<default name='work'/><list name='work'/>").await;
}

#[tokio::test]
async fn only_changing_the_default_list_unblocks() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block></iq>")
        .await;
    for name in ["first", "second"] {
        changes(&mut juliet, &list(name, "<item action='allow' order='1'/>")).await;
    }

    // The client has never seen the entry, so its first list inherits it.
    changes(&mut juliet, "<default name='first'/>").await;
    assert!(!reaches(&mut tybalt, &mut juliet).await);
    sets(&mut juliet, "<active name='second'/>").await;
    assert_eq!(next_error_condition(&mut juliet), Condition::NotAcceptable);
    assert!(!reaches(&mut tybalt, &mut juliet).await);

    changes(&mut juliet, "<default name='second'/>").await;
    assert!(reaches(&mut tybalt, &mut juliet).await);
    changes(&mut juliet, "<default name='first'/>").await;
    assert!(!reaches(&mut tybalt, &mut juliet).await);
}

/// Sends one request from each device at the same time. All of them must succeed.
async fn change_at_once([one, two, three]: &mut [Client; 3], [first, second, third]: [String; 3]) {
    tokio::join!(changes(one, &first), changes(two, &second), changes(three, &third));
}

#[tokio::test]
async fn simultaneous_edits_lose_no_list() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let names = ["home", "play", "work"];
    let mut devices = [
        harness.online("juliet@localhost/desk").await,
        harness.online("juliet@localhost/phone").await,
        harness.online("juliet@localhost/tablet").await,
    ];
    let own_list = |name| list(name, &TYBALT.replace("tybalt", name));

    change_at_once(&mut devices, names.map(own_list)).await;
    // Each selection swaps the blocklist's entries with those of an inactive list.
    for _ in 0..3 {
        change_at_once(&mut devices, names.map(|name| format!("<default name='{name}'/>"))).await;
    }

    changes(&mut juliet, "<default name='home'/>").await;
    for name in names {
        gets(&mut juliet, &format!("<list name='{name}'/>"), &own_list(name)).await;
    }
}

#[tokio::test]
async fn change_interrupted_by_a_crash_does_not_lock_lists_forever() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let storage = harness.router.storage();
    let abandoned = SendAttempt {
        key_hash: format!("privacy:{}", juliet.session.account.id.get()).into_bytes(),
        request_hash: Vec::new(),
        message_id: "crashed".to_owned(),
        claimed_at: storage::earlier(storage.now(), Duration::from_secs(120)),
        is_sent: false,
    };
    let keys = storage.idempotency_keys();
    keys.claim(&abandoned).await.expect("a database");

    assert_eq!(changes(&mut juliet, &list("work", TYBALT)).await, ["work"]);
    let is_still_held = keys.reclaim(&abandoned, storage.now()).await.expect("a database");
    assert!(!is_still_held);
}

#[tokio::test]
async fn list_that_yields_its_name_replaces_no_other_list() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let paris = TYBALT.replace("tybalt", "paris");
    for items in [TYBALT, &paris] {
        changes(&mut juliet, &list("blocked", items)).await;
        changes(&mut juliet, &list("work", "<item action='allow' order='1'/>")).await;
        changes(&mut juliet, "<default name='work'/>").await;
        changes(&mut juliet, "<list name='work'/>").await;
    }

    for (name, items) in [("blocked (old)", TYBALT), ("blocked (old 2)", &paris)] {
        gets(&mut juliet, &format!("<list name='{name}'/>"), &list(name, items)).await;
    }
}

#[tokio::test]
async fn private_storage_cannot_read_or_overwrite_privacy_lists() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let forged = "<query xmlns='jabber:iq:privacy'><default name='work'/></query>";
    for kind in ["get", "set"] {
        juliet
            .sends(&format!(
                "<iq type='{kind}' id='p'><query xmlns='jabber:iq:private'>{forged}</query></iq>"
            ))
            .await;
        assert_eq!(next_error_condition(&mut juliet), Condition::NotAcceptable, "{kind}");
    }
}

testkit::across_nodes![
    list_that_denies_nobody_exists,
    selected_list_is_enforced_whatever_its_name,
    other_devices_follow_the_selected_list,
    only_changing_the_default_list_unblocks,
    simultaneous_edits_lose_no_list,
    privacy_list_blocks_its_jids,
    pushes_use_each_clients_protocol,
    only_server_can_push_privacy_list_changes,
    probe_and_last_activity_do_not_reveal_invisible_client,
];
