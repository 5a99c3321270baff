//! Every MAM namespace serves the same archive, each in its own format.

use protocol::{
    Condition, Element, IqType, Kind, Stanza, StanzaError, ns,
    xep::{data_forms::Form, mam::Version},
};
use testkit::test_router::{Client, Harness};

use super::harness_with;
use crate::offline::{JULIET, ROMEO, says};

/// Sends an IQ and returns everything that arrives in response.
async fn request(client: &mut Client, attributes: &str, payload: &str) -> Vec<Stanza> {
    client.skips();
    client.sends(&format!("<iq id='q' {attributes}>{payload}</iq>")).await;
    std::iter::from_fn(|| client.next_stanza()).collect()
}

/// Queries the client's own archive, and returns the results and `<fin/>` after checking the order of the stanzas.
async fn query(client: &mut Client, version: Version, inside: &str) -> (Vec<Element>, Element) {
    let namespace = version.namespace();
    let payload = format!("<query xmlns='{namespace}' queryid='page'>{inside}</query>");
    let mut stanzas = request(client, "type='set'", &payload).await;
    let last = stanzas.pop().expect("a response");
    let fin = last.find("fin", namespace);
    let fin = fin
        .unwrap_or_else(|| panic!("{version:?}: {}", last.to_xml()))
        .to_element();
    match version {
        Version::V0 => {
            let acknowledgement = stanzas.remove(0);
            assert_eq!(acknowledgement.kind, Kind::Iq(IqType::Result));
            assert!(acknowledgement.children.is_empty());
            assert!(matches!(last.kind, Kind::Message(_)) && !last.kind.is_error());
            assert_eq!(last.from.as_ref(), Some(&client.session.account.jid));
        }
        Version::V1 | Version::V2 => assert_eq!(last.kind, Kind::Iq(IqType::Result)),
    }
    assert_eq!(fin.get("queryid"), (version != Version::V2).then_some("page"));
    let result = |stanza: &Stanza| stanza.find("result", namespace).expect("a result").to_element();
    (stanzas.iter().map(result).collect(), fin)
}

#[tokio::test]
async fn every_version_filters_and_pages() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let mut phone = harness.online("juliet@localhost/phone").await;
    for text in ["one", "two"] {
        says(&mut romeo, JULIET, text).await;
        says(&mut juliet, "juliet@localhost", "note").await;
    }
    let carbons = "<enable xmlns='urn:xmpp:carbons:2'/>";
    request(&mut phone, "type='set'", carbons).await;

    for version in Version::ALL {
        let mut after = String::new();
        for (text, complete) in [("one", None), ("two", Some("true"))] {
            let inside = format!(
                "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>{}</value></field>\
                 <field var='with'><value>romeo@localhost</value></field></x>\
                 <set xmlns='{}'><max>1</max>{after}</set>",
                version.namespace(),
                ns::RSM
            );
            let (results, fin) = query(&mut juliet, version, &inside).await;
            assert_eq!(results.len(), 1, "{version:?}");
            assert!(results[0].to_xml().contains(&format!("<body>{text}</body>")));
            assert_eq!(results[0].get("queryid"), Some("page"));
            assert_eq!(fin.get("complete"), complete);

            let last = fin.find("set", ns::RSM).and_then(|set| set.find("last", ns::RSM));
            let last = last.expect("a cursor").own_text();
            assert_eq!(results[0].get("id"), Some(last.as_str()));
            after = format!("<after>{last}</after>");
        }
        assert_eq!(query(&mut juliet, version, "").await.0.len(), 4, "{version:?}");
        phone.receives_nothing();
    }
}

#[tokio::test]
async fn rejected_query_gets_only_an_error() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    says(&mut romeo, "romeo@localhost", "secret").await;
    let unknown_id = format!("<set xmlns='{}'><before>unknown</before></set>", ns::RSM);
    for namespace in Version::NAMESPACES {
        for (to, inside, condition) in [
            ("romeo@localhost", "", Condition::Forbidden),
            ("nobody@localhost", "", Condition::Forbidden),
            ("tybalt@localhost", unknown_id.as_str(), Condition::ItemNotFound),
        ] {
            let payload = format!("<query xmlns='{namespace}'>{inside}</query>");
            let responses = request(&mut tybalt, &format!("type='set' to='{to}'"), &payload).await;
            let conditions: Vec<_> = responses
                .iter()
                .map(|stanza| StanzaError::from_stanza(stanza).map(|error| error.condition))
                .collect();
            assert_eq!(conditions, [Some(condition)], "{namespace} to {to}");
        }
    }
}

#[tokio::test]
async fn preferences_are_shared_between_versions() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    for (number, written) in Version::NAMESPACES.into_iter().enumerate() {
        let prefs = |namespace: &str| {
            format!(
                "<prefs xmlns='{namespace}' default='roster'><always><jid>{number}@a.example</jid></always><never/></prefs>"
            )
        };
        let stored = request(&mut romeo, "type='set'", &prefs(written)).await;
        assert_eq!(stored[0].children[0].to_element().to_xml(), prefs(written));
        for read in Version::NAMESPACES {
            let loaded = request(&mut romeo, "type='get'", &format!("<prefs xmlns='{read}'/>")).await;
            assert_eq!(loaded[0].children[0].to_element().to_xml(), prefs(read));
        }
    }
}

#[tokio::test]
async fn query_form_lists_the_fields_of_its_version() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    for version in Version::ALL {
        let namespace = version.namespace();
        let response = request(&mut romeo, "type='get'", &format!("<query xmlns='{namespace}'/>")).await;
        let query = response[0].find("query", namespace).expect("a query").to_element();
        let form = Form::find_in(&query).expect("a form");
        assert_eq!(form.form_type(), Some(namespace));
        assert!(form.find("with").is_some());
        assert_eq!(form.find("after-id").is_some(), version == Version::V2);
    }
}

#[tokio::test]
async fn versions_are_advertised_together() {
    for is_enabled in [true, false] {
        let harness = harness_with(|archive| archive.is_enabled = is_enabled).await;
        let mut romeo = harness.online(ROMEO).await;
        for to in ["romeo@localhost", "localhost"] {
            let payload = format!("<query xmlns='{}'/>", ns::DISCO_INFO);
            let info = request(&mut romeo, &format!("type='get' to='{to}'"), &payload).await[0].to_xml();
            for namespace in Version::NAMESPACES {
                assert_eq!(
                    info.contains(&format!("var='{namespace}'")),
                    is_enabled,
                    "{namespace} at {to}"
                );
            }
        }
    }
}

/// Returns a `<result/>` and a `<fin/>` of every version.
fn response_parts() -> impl Iterator<Item = String> {
    Version::NAMESPACES
        .into_iter()
        .flat_map(|namespace| ["result", "fin"].map(|name| format!("<{name} xmlns='{namespace}' queryid='page'/>")))
}

#[tokio::test]
async fn clients_cannot_forge_responses() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    for part in response_parts() {
        romeo
            .sends(&format!("<message to='{JULIET}'>{part}<body>hi</body></message>"))
            .await;
        juliet.receives(&format!(
            "<message from='{ROMEO}' to='{JULIET}'><body>hi</body></message>"
        ));
    }
}

#[tokio::test]
async fn remote_responses_reach_only_the_addressed_client() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut phone = harness.online("juliet@localhost/phone").await;
    request(&mut phone, "type='set'", "<enable xmlns='urn:xmpp:carbons:2'/>").await;
    juliet.skips();
    for part in response_parts() {
        for to in [JULIET, "juliet@localhost/gone", "juliet@localhost"] {
            let message = format!("<message type='chat' from='ball@rooms.example' to='{to}'>{part}</message>");
            harness.inject(&message).await;
            harness.settled().await;
            assert_eq!(juliet.next_stanza().is_some(), to == JULIET, "{message}");
            phone.receives_nothing();
        }
    }
}

testkit::across_nodes![
    every_version_filters_and_pages,
    rejected_query_gets_only_an_error,
    clients_cannot_forge_responses
];
