//! Service discovery for the MUC service, rooms and occupants (XEP-0045 §6).

use std::collections::BTreeSet;

use protocol::{
    Condition, Stanza,
    xep::{
        data_forms::{FieldKind, Form},
        disco::Info,
    },
};
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::Client,
};

use crate::support::{CRONE, FIRST, HAG, ROOM, SECOND, THIRD, configure, coven, says, send_expecting_error};

const SERVICE: &str = "conference.localhost";

fn query(kind: &str, to: &str) -> String {
    format!("<iq type='get' id='q' to='{to}'><query xmlns='http://jabber.org/protocol/disco#{kind}'/></iq>")
}

fn items(from: &str, to: &str, items: &str) -> String {
    format!(
        "<iq type='result' id='q' from='{from}' to='{to}'>\
         <query xmlns='http://jabber.org/protocol/disco#items'>{items}</query></iq>"
    )
}

async fn info(client: &mut Client, to: &str) -> Info {
    client.sends(&query("info", to)).await;
    let response: Stanza = client.next_stanza().expect("a response");
    let payload = response.children.first().map(protocol::Child::to_element);
    let info = payload.as_ref().and_then(Info::parse);
    info.unwrap_or_else(|| panic!("not a disco#info result: {}", response.to_xml()))
}

#[tokio::test]
async fn host_lists_service_and_service_lists_public_rooms() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let services = format!(
        "<item jid='{SERVICE}' name='Chat rooms'/><item jid='pubsub.localhost' name='Publish-subscribe'/>\
         <item jid='search.localhost' name='User search'/>"
    );
    hag.requests(&query("items", "localhost"), &items("localhost", HAG, &services))
        .await;
    let features = info(&mut hag, SERVICE).await.features;
    assert!(features.contains(&"http://jabber.org/protocol/muc".to_owned()));

    for (name, title) in [("heath", "A Lonely Heath"), ("forres", "The Palace")] {
        let mut owner = server
            .owner(&format!("bard@localhost/{name}"), &format!("{name}@{SERVICE}/bard"))
            .await;
        owner
            .sends(&configure(&[("muc#roomconfig_roomname", title)]).replace("coven@", &format!("{name}@")))
            .await;
    }
    let item = |name: &str, title: &str| format!("<item jid='{name}@{SERVICE}' name='{title}'/>");
    let coven_item = item("coven", "coven");
    let others = item("forres", "The Palace") + &item("heath", "A Lonely Heath");
    hag.requests(
        &query("items", SERVICE),
        &items(SERVICE, HAG, &format!("{coven_item}{others}")),
    )
    .await;
    crone.sends(&configure(&[("muc#roomconfig_publicroom", "0")])).await;
    hag.skips();
    hag.requests(&query("items", SERVICE), &items(SERVICE, HAG, &others))
        .await;

    let page = |inside: &str| {
        let request = query("items", SERVICE);
        let set = format!("<set xmlns='http://jabber.org/protocol/rsm'>{inside}</set></query>");
        request.replace("/></iq>", &format!(">{set}</iq>"))
    };
    let set = |name: &str| {
        format!("<set xmlns='http://jabber.org/protocol/rsm'><first>{name}</first><last>{name}</last></set>")
    };
    let first = item("forres", "The Palace") + &set("forres");
    hag.requests(&page("<max>1</max>"), &items(SERVICE, HAG, &first)).await;
    let second = item("heath", "A Lonely Heath") + &set("heath");
    hag.requests(
        &page("<max>1</max><after>forres</after>"),
        &items(SERVICE, HAG, &second),
    )
    .await;
}

#[tokio::test]
async fn room_info_has_the_setting_names_that_apps_read() {
    const NODE: &str = "xmpp:pubsub.localhost?;node=spells";
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    let subject_fields = [
        "muc#roominfo_subjectmod",
        "muc#roomconfig_changesubject",
        "muc#roominfo_changesubject",
    ];
    for (setting, values, fields) in [
        ("muc#roomconfig_changesubject", &["1", "0"][..], &subject_fields[..]),
        (
            "muc#roomconfig_allowpm",
            &["none", "moderators", "participants", "anyone"],
            &["muc#roomconfig_allowpm"],
        ),
        ("muc#roomconfig_pubsub", &[NODE], &["muc#roominfo_pubsub"]),
        ("allow_query_users", &["0", "1"], &["muc#roomconfig_allow_query_users"]),
    ] {
        for value in values {
            crone.sends(&configure(&[(setting, value)])).await;
            hag.skips();
            let form = info(&mut hag, ROOM).await.forms.remove(0);
            for field in fields {
                assert_eq!(form.get(field), Some(*value), "{field}");
            }
        }
    }
}

/// XEP-0433.
#[tokio::test]
async fn keyword_search_finds_public_rooms() {
    let (server, _crone, _wicca, mut hag) = coven().await;
    let mut owner = server
        .owner("bard@localhost/heath", &format!("heath@{SERVICE}/bard"))
        .await;
    let fields = [
        ("muc#roomconfig_roomname", "A Lonely Heath"),
        ("muc#roomconfig_roomdesc", "Thunder and rain"),
    ];
    owner.sends(&configure(&fields).replace("coven@", "heath@")).await;

    let search = |words: &str| {
        format!(
            "<iq type='get' id='q' to='{SERVICE}'><search xmlns='urn:xmpp:channel-search:0:search'>\
             <x xmlns='jabber:x:data' type='submit'><field var='q'><value>{words}</value></field></x></search></iq>"
        )
    };
    let result = |found: &str| {
        format!(
            "<iq type='result' id='q' from='{SERVICE}' to='{HAG}'>\
             <result xmlns='urn:xmpp:channel-search:0:search'>{found}</result></iq>"
        )
    };
    let heath = format!(
        "<item address='heath@{SERVICE}'><name>A Lonely Heath</name><description>Thunder and rain</description>\
         <service-type>xep-0045</service-type><is-open>true</is-open>\
         <anonymity-mode>muc_semianonymous</anonymity-mode></item>\
         <set xmlns='http://jabber.org/protocol/rsm'><first>heath</first><last>heath</last></set>"
    );
    hag.requests(&search("lonely RAIN"), &result(&heath)).await;
    let nothing = "<set xmlns='http://jabber.org/protocol/rsm'/>";
    hag.requests(&search("lonely lightning"), &result(nothing)).await;
}

#[tokio::test]
async fn room_features_reflect_configuration() {
    let (server, mut crone, ..) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    let kinds = |info: Info| -> BTreeSet<String> {
        info.features
            .into_iter()
            .filter(|feature| feature.starts_with("muc_"))
            .collect()
    };
    let defaults = [
        "muc_open",
        "muc_public",
        "muc_semianonymous",
        "muc_temporary",
        "muc_unmoderated",
        "muc_unsecured",
    ];
    assert_eq!(
        kinds(info(&mut guest, ROOM).await),
        BTreeSet::from(defaults.map(str::to_owned))
    );
    let fields = [
        ("muc#roomconfig_membersonly", "1"),
        ("muc#roomconfig_publicroom", "0"),
        ("muc#roomconfig_whois", "anyone"),
        ("muc#roomconfig_persistentroom", "1"),
        ("muc#roomconfig_moderatedroom", "1"),
        ("muc#roomconfig_passwordprotectedroom", "1"),
        ("muc#roomconfig_roomsecret", "x"),
    ];
    crone.sends(&configure(&fields)).await;
    let changed = [
        "muc_hidden",
        "muc_membersonly",
        "muc_moderated",
        "muc_nonanonymous",
        "muc_passwordprotected",
        "muc_persistent",
    ];
    assert_eq!(
        kinds(info(&mut guest, ROOM).await),
        BTreeSet::from(changed.map(str::to_owned))
    );
}

#[tokio::test]
async fn subject_is_disclosed_only_to_users_who_may_read_messages() {
    let (server, mut crone, ..) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    says(&mut crone, "<subject>Spells</subject>").await;
    let subject = |info: Info| info.forms[0].get("muc#roominfo_subject").map(str::to_owned);
    let occupants = |info: &Info| info.forms[0].get("muc#roominfo_occupants").map(str::to_owned);
    let public = info(&mut guest, ROOM).await;
    assert_eq!(occupants(&public).as_deref(), Some("3"));
    assert_eq!(subject(public).as_deref(), Some("Spells"));
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    assert_eq!(subject(info(&mut guest, ROOM).await), None);
}

#[tokio::test]
async fn occupant_list_is_hidden_from_outsiders_unless_enabled() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let guest = "guest@localhost/a";
    let mut client = server.online(guest).await;
    let occupants = [FIRST, SECOND, THIRD]
        .map(|jid| format!("<item jid='{jid}'/>"))
        .concat();
    hag.requests(&query("items", ROOM), &items(ROOM, HAG, &occupants)).await;
    client.requests(&query("items", ROOM), &items(ROOM, guest, "")).await;
    crone.sends(&configure(&[("public_list", "1")])).await;
    client
        .requests(&query("items", ROOM), &items(ROOM, guest, &occupants))
        .await;
    // §6.6.
    assert_eq!(
        send_expecting_error(&mut client, &query("info", THIRD)).await,
        Condition::BadRequest
    );
}

#[tokio::test]
async fn querying_nonexistent_room_fails_without_creating_it() {
    let server = RoomHarness::open().await;
    let mut crone = server.online(CRONE).await;
    for _ in 0..2 {
        for kind in ["info", "items"] {
            assert_eq!(
                send_expecting_error(&mut crone, &query(kind, ROOM)).await,
                Condition::ItemNotFound
            );
        }
    }
    crone.sends(&join(FIRST)).await;
    let created = crone.next_stanza().expect("presence").to_xml();
    assert!(created.contains("201"), "{created}");
}

#[tokio::test]
async fn unloaded_room_is_served_from_database() {
    let settings = muc::Settings {
        unload_after_secs: 1,
        ..muc::Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let fields = [
        ("muc#roomconfig_persistentroom", "1"),
        ("muc#roomconfig_roomname", "A Dark Cave"),
    ];
    crone.sends(&configure(&fields)).await;
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;
    let mut guest = server.online("guest@localhost/a").await;
    let known = info(&mut guest, ROOM).await;
    assert_eq!(known.identities[0].name.as_deref(), Some("A Dark Cave"));
}

#[tokio::test]
async fn form_fields_have_registered_types_and_offer_current_values() {
    let (_server, mut crone, _wicca, _hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_maxusers", "33")])).await;
    crone.skips();
    let forms = info(&mut crone, ROOM).await.forms;
    for var in ["muc#roominfo_subjectmod", "muc#roomconfig_allowinvites"] {
        assert_eq!(
            forms[0].find(var).and_then(|field| field.kind),
            Some(FieldKind::Boolean),
            "{var}"
        );
    }
    let query = "<query xmlns='http://jabber.org/protocol/muc#owner'/>";
    crone
        .sends(&format!("<iq type='get' id='q' to='{ROOM}'>{query}</iq>"))
        .await;
    let response = crone.next_stanza().expect("a response").children[0].to_element();
    let fields = Form::find_in(&response).expect("a form").fields;
    for field in fields.iter().filter(|field| field.kind == Some(FieldKind::ListSingle)) {
        assert!(
            field.options.iter().any(|(_, option)| *option == field.values[0]),
            "{field:?}"
        );
    }
}

#[tokio::test]
async fn service_offers_mam_and_unique_names_and_room_info_includes_name() {
    let (_server, _crone, _wicca, mut hag) = coven().await;
    let features = info(&mut hag, SERVICE).await.features;
    assert!(features.contains(&"urn:xmpp:mam:2".to_owned()), "{features:?}");
    let mut names = BTreeSet::new();
    for _ in 0..2 {
        let unique = "<unique xmlns='http://jabber.org/protocol/muc#unique'/>";
        hag.sends(&format!("<iq type='get' id='u' to='{SERVICE}'>{unique}</iq>"))
            .await;
        names.insert(hag.next_stanza().expect("a response").children[0].text());
    }
    assert_eq!(names.len(), 2, "{names:?}");
    let forms = info(&mut hag, ROOM).await.forms;
    for var in ["muc#roomconfig_roomname", "muc#roominfo_description"] {
        assert!(forms[0].find(var).is_some(), "{var}");
    }
}

testkit::across_nodes![
    keyword_search_finds_public_rooms,
    room_features_reflect_configuration,
    subject_is_disclosed_only_to_users_who_may_read_messages,
    occupant_list_is_hidden_from_outsiders_unless_enabled,
    unloaded_room_is_served_from_database,
    form_fields_have_registered_types_and_offer_current_values,
    service_offers_mam_and_unique_names_and_room_info_includes_name,
];
