//! XEP-0055: Jabber Search.

use im::{SearchSettings, Settings, VcardAudience, VcardSettings};
use protocol::{Element, xep::data_forms::Form};
use router::TrustSettings;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_router::{Client, Harness, jid},
};

const ROMEO: &str = "romeo@localhost/orchard";
const SERVICE: &str = "search.localhost";
const CAPULETS: &str = "<last>capulet</last>";

/// Connects Juliet Capulet, Tybalt Capulet and Paris, and publishes their vCards.
async fn residents(harness: &Harness) -> [Client; 3] {
    let users = [
        ("juliet@localhost/balcony", "Juliet", "Capulet"),
        ("tybalt@localhost/street", "Tybalt", "Capulet"),
        ("paris@localhost/church", "Paris", ""),
    ];
    let mut clients = Vec::new();
    for (jid, first, last) in users {
        let mut client = harness.client(jid).await;
        let names = format!("<N><GIVEN>{first}</GIVEN><FAMILY>{last}</FAMILY></N>");
        client
            .sends(&format!(
                "<iq type='set' id='v'><vCard xmlns='vcard-temp'>{names}</vCard></iq>"
            ))
            .await;
        client.skips();
        clients.push(client);
    }
    clients.try_into().ok().expect("there should be three clients")
}

async fn send_query(client: &mut Client, kind: &str, inside: &str) -> Element {
    send_query_to(client, "localhost", kind, inside).await
}

async fn send_query_to(client: &mut Client, to: &str, kind: &str, inside: &str) -> Element {
    client
        .sends(&format!(
            "<iq type='{kind}' id='s' to='{to}'><query xmlns='jabber:iq:search'>{inside}</query></iq>"
        ))
        .await;
    client.next_stanza().expect("every request has a response").to_element()
}

/// Searches at the host's JID and returns the matching JIDs.
async fn search(client: &mut Client, inside: &str) -> Vec<String> {
    let response = send_query(client, "set", inside).await;
    assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
    let items = response.elements().flat_map(Element::elements);
    items.filter_map(|item| item.get("jid").map(str::to_owned)).collect()
}

#[tokio::test]
async fn users_are_found_by_vcard_names() {
    let harness = Harness::open().await;
    let _residents = residents(&harness).await;
    let mut romeo = harness.client(ROMEO).await;
    let form = send_query(&mut romeo, "get", "").await;
    let query = form.elements().next().expect("a form");
    assert!(query.find("last", "jabber:iq:search").is_some());
    assert!(Form::find_in(query).is_some_and(|form| form.find("last").is_some()));

    assert_eq!(
        search(&mut romeo, CAPULETS).await,
        ["juliet@localhost", "tybalt@localhost"]
    );
    assert_eq!(
        search(&mut romeo, "<first>JUL</first><last>cap</last>").await,
        ["juliet@localhost"]
    );
    romeo
        .requests(
            "<iq type='set' id='s' to='localhost'><query xmlns='jabber:iq:search'><nick>cat</nick></query></iq>",
            &format!("<iq type='result' id='s' from='localhost' to='{ROMEO}'><query xmlns='jabber:iq:search'/></iq>"),
        )
        .await;

    let submitted = "<x xmlns='jabber:x:data' type='submit'><field var='first'><value>paris</value></field></x>";
    let response = send_query(&mut romeo, "set", submitted).await;
    let table = response.elements().find_map(Form::find_in).expect("a table");
    let values: Vec<_> = table.items[0].iter().flat_map(|field| &field.values).collect();
    assert_eq!(values[..2], ["paris@localhost", "Paris"]);
    assert_eq!(table.reported.len(), 6);
}

/// Queries the search service and returns the matching usernames. Asserts that plain fields and a data form give the
/// same results.
async fn search_service(client: &mut Client, fields: &[(&str, &str)]) -> Vec<String> {
    let plain: Vec<_> = fields
        .iter()
        .map(|(name, value)| format!("<{name}>{value}</{name}>"))
        .collect();
    let response = send_query_to(client, SERVICE, "set", &plain.concat()).await;
    let items = response.elements().flat_map(Element::elements);
    let jids: Vec<_> = items.filter_map(|item| item.get("jid")).collect();
    let field = |(name, value): &(&str, &str)| format!("<field var='{name}'><value>{value}</value></field>");
    let fields: String = fields.iter().map(field).collect();
    let form = format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>");
    let response = send_query_to(client, SERVICE, "set", &form).await;
    let table = response.elements().find_map(Form::find_in);
    let table = table.unwrap_or_else(|| panic!("no table: {}", response.to_xml()));
    let in_table: Vec<_> = table.items.iter().map(|row| row[0].values[0].as_str()).collect();
    assert_eq!(in_table, jids, "{fields}");
    jids.iter().map(|jid| jid.replace("@localhost", "")).collect()
}

#[tokio::test]
async fn full_names_are_found_and_shown_as_written() {
    let harness = Harness::open().await;
    let mut user = harness.client("user@localhost/desk").await;
    let mut romeo = harness.client(ROMEO).await;
    let vcard = |full: &str, family: &str, given: &str| {
        format!(
            "<vCard xmlns='vcard-temp'><FN>{full}</FN><N><FAMILY>{family}</FAMILY><GIVEN>{given}</GIVEN></N></vCard>"
        )
    };
    let vcard4 = "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='urn:xmpp:vcard4'><item id='current'>\
                  <vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Nagy Éva</text></fn>\
                  <n><surname>Nagy</surname><given>Éva</given></n></vcard></item></publish></pubsub>";
    for (card, queries, shown) in [
        (vcard("张伟明", "张", "伟明"), ["张伟明", "张", "张　伟明"], "张伟明"),
        (
            vcard("山田 太郎", "", ""),
            ["山田太郎", "山田 太郎", "太郎"],
            "山田 太郎",
        ),
        (vcard("", "김", "민준"), ["김민준", "김 민준", "민준"], "김민준"),
        (vcard("Wei Li", "李", "伟"), ["李伟", "wei li", "伟"], "Wei Li"),
        (vcard4.to_owned(), ["nagy éva", "éva nagy", "ÉVA"], "Nagy Éva"),
    ] {
        user.sends(&format!("<iq type='set' id='v'>{card}</iq>")).await;
        for query in queries {
            for (field, column) in [("search", "Name"), ("last", "fn")] {
                let form = format!(
                    "<x xmlns='jabber:x:data' type='submit'><field var='{field}'><value>{query}</value></field></x>"
                );
                let response = send_query(&mut romeo, "set", &form).await;
                let table = response.elements().find_map(Form::find_in).expect("a table");
                let cells = table
                    .items
                    .iter()
                    .flatten()
                    .filter(|cell| cell.var.as_deref() == Some(column));
                let names: Vec<_> = cells.flat_map(|cell| &cell.values).collect();
                assert_eq!(names, [shown], "{field}: {query}");
            }
        }
    }
}

#[tokio::test]
async fn single_field_matches_username_full_name_and_email() {
    let harness = Harness::open().await;
    let mut cleo = harness.client("cm@localhost/desk").await;
    cleo.sends(
        "<iq type='set' id='v'><vCard xmlns='vcard-temp'><N><GIVEN>Cleo</GIVEN><FAMILY>Marsh</FAMILY></N>\
         <EMAIL><USERID>sales@benefit.example</USERID></EMAIL></vCard></iq>",
    )
    .await;
    harness.account("ben@localhost").await;
    let mut romeo = harness.client(ROMEO).await;
    let cases: [(&[_], &[&str]); 12] = [
        (&[("search", "cleo marsh")], &["cm"]),
        (&[("search", "c*sh")], &["cm"]),
        (&[("search", "sales@")], &["cm"]),
        (&[("search", "Ben")], &["cm", "ben"]),
        (&[("search", "Ben@localhost")], &["ben"]),
        (&[("search", "ben"), ("Username", "1"), ("Email", "0")], &["ben"]),
        (&[("search", "ben"), ("Email", "true")], &["cm"]),
        (&[("search", "*")], &["cm", "ben", "romeo"]),
        (&[("search", "%")], &[]),
        (&[("last", "Cleo")], &["cm"]),
        (&[("last", "ben")], &["ben"]),
        (&[("first", "cleo"), ("last", "stone")], &[]),
    ];
    for (fields, expected) in cases {
        assert_eq!(search_service(&mut romeo, fields).await, expected, "{fields:?}");
    }
    let response = send_query_to(&mut romeo, SERVICE, "set", "<search>ben</search><Name>0</Name>").await;
    assert!(
        response.to_xml().contains("<not-acceptable "),
        "at least one search field must be enabled"
    );
}

#[tokio::test]
async fn new_account_needs_exact_name_to_find_user_without_vcard() {
    let harness = Harness::open().await;
    let _residents = residents(&harness).await;
    harness.account("ben@localhost").await;
    harness.newly_registered_account("new@localhost").await;
    let mut new = harness.client("new@localhost/x").await;
    assert_eq!(
        search_service(&mut new, &[("search", "*")]).await,
        ["juliet", "tybalt", "paris"]
    );
    assert!(search_service(&mut new, &[("search", "be")]).await.is_empty());
    assert_eq!(search_service(&mut new, &[("search", "Ben")]).await, ["ben"]);
    assert_eq!(search_service(&mut new, &[("last", "ben")]).await, ["ben"]);
}

#[tokio::test]
async fn remote_users_can_search_only_if_trusted() {
    let harness = Harness::open().await;
    let _residents = residents(&harness).await;
    let others = FakeRemoteServers::attach(&harness.router);
    harness.router.trust_policy().set_settings(TrustSettings {
        senders: vec![jid("partner.example")],
        ..TrustSettings::default()
    });
    for (domain, expected) in [("far.example", "<forbidden "), ("partner.example", "juliet@localhost")] {
        let query = format!("<query xmlns='jabber:iq:search'>{CAPULETS}</query>");
        let request = format!("<iq type='set' id='s' from='remy@{domain}/x' to='{SERVICE}'>{query}</iq>");
        harness.inject(&request).await;
        let response = others.take().pop().expect("a response").to_xml();
        assert!(response.contains(expected), "{response}");
    }
}

#[tokio::test]
async fn users_are_hidden_from_those_they_block() {
    let harness = Harness::open().await;
    let [mut juliet, ..] = residents(&harness).await;
    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block></iq>")
        .await;
    let mut romeo = harness.client(ROMEO).await;
    assert_eq!(search(&mut romeo, CAPULETS).await, ["tybalt@localhost"]);
    assert!(search_service(&mut romeo, &[("search", "juliet")]).await.is_empty());
}

#[tokio::test]
async fn search_respects_contacts_only_vcard_audience() {
    let vcard = VcardSettings {
        audience: VcardAudience::Contacts,
        ..VcardSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        vcard,
        ..Settings::default()
    })
    .await;
    let [mut juliet, ..] = residents(&harness).await;
    let mut romeo = harness.client(ROMEO).await;
    assert!(search(&mut romeo, CAPULETS).await.is_empty());
    harness.account("ben@localhost").await;
    assert_eq!(search_service(&mut romeo, &[("search", "*")]).await, ["romeo"]);
    juliet
        .sends("<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='romeo@localhost'/></query></iq>")
        .await;
    assert_eq!(search(&mut romeo, CAPULETS).await, ["juliet@localhost"]);
}

#[tokio::test]
async fn strangers_and_guests_cannot_search() {
    let harness = Harness::open().await;
    let _residents = residents(&harness).await;
    let mut guest = harness.guest("guest@localhost/x").await;
    for to in ["localhost", SERVICE] {
        let response = send_query_to(&mut guest, to, "set", CAPULETS).await.to_xml();
        assert!(response.contains("<forbidden "), "{response}");
    }

    // Use a local client's JID as the remote sender so that the response can be observed.
    let mut romeo = harness.client(ROMEO).await;
    harness
        .inject(&format!(
            "<iq type='set' id='s' from='{ROMEO}' to='localhost'><query xmlns='jabber:iq:search'>{CAPULETS}</query></iq>"
        ))
        .await;
    let response = romeo.next_stanza().expect("a response").to_xml();
    assert!(response.contains("<forbidden "), "{response}");
}

#[tokio::test]
async fn search_requires_term_and_can_be_disabled() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let response = send_query(&mut romeo, "set", "<last/>").await.to_xml();
    assert!(response.contains("<not-acceptable "), "{response}");
    assert!(harness.router.features().host_features().contains(&"jabber:iq:search"));
    harness.settings.store(
        Settings {
            search: SearchSettings { is_enabled: false },
            ..Settings::default()
        }
        .into(),
    );
    for kind in ["get", "set"] {
        let response = send_query(&mut romeo, kind, CAPULETS).await.to_xml();
        assert!(response.contains("<service-unavailable "), "{response}");
    }
    assert!(!harness.router.features().host_features().contains(&"jabber:iq:search"));
    assert!(harness.router.services().is_local(SERVICE));
    harness.announce_settings().await;
    assert!(!harness.router.services().is_local(SERVICE));
}

testkit::across_nodes![
    full_names_are_found_and_shown_as_written,
    single_field_matches_username_full_name_and_email,
    strangers_and_guests_cannot_search,
];
