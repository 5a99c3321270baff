//! Converts users from the XML format of Openfire's *User Import Export* plugin to XEP-0227.

use protocol::{Element, ns};

/// Returns whether `element` is the root of a plugin export.
pub(super) fn is_root(element: &Element) -> bool {
    element.is("Openfire", "")
}

/// Returns whether `element` is a user in a plugin export.
pub(super) fn is_user(element: &Element) -> bool {
    element.is("User", "")
}

/// Converts a user. Hearth accounts have no name or email fields, so those go into a vCard.
pub(super) fn convert(user: &Element) -> Element {
    let roster = user.elements().filter(|part| part.is("Roster", ""));
    let items: Vec<&Element> = roster
        .flat_map(Element::elements)
        .filter(|item| item.is("Item", ""))
        .collect();
    // In Openfire, `substatus` -1 marks a removed item, and `recvstatus` 1 marks a pending inbound request.
    let contacts = items.iter().filter(|item| status(item, "substatus") != "-1");
    let requests = items.iter().filter(|item| status(item, "recvstatus") == "1");
    let mut converted = Element::new("user", ns::PORTABLE)
        .attr("name", child_text(user, "Username").unwrap_or_default())
        .maybe_attr("password", child_text(user, "Password"))
        .child(Element::new("query", ns::ROSTER).children_from(contacts.map(|item| roster_item(item))))
        .children_from(requests.map(|item| subscription_request(item)));
    if let Some(card) = build_vcard(child_text(user, "Name"), child_text(user, "Email")) {
        converted = converted.child(card);
    }
    converted
}

/// Returns a child element's text, or `None` if the child is missing or empty.
fn child_text(parent: &Element, name: &str) -> Option<String> {
    let text = parent.find(name, "").map(Element::own_text);
    text.filter(|text| !text.is_empty())
}

fn status<'a>(item: &'a Element, name: &str) -> &'a str {
    item.get(name).unwrap_or_default()
}

fn roster_item(item: &Element) -> Element {
    let subscription = match status(item, "substatus") {
        "" | "0" => "none",
        "1" => "to",
        "2" => "from",
        "3" => "both",
        other => other,
    };
    let groups = item.elements().filter(|group| group.is("Group", ""));
    Element::new("item", ns::ROSTER)
        .maybe_attr("jid", item.get("jid"))
        .maybe_attr("name", item.get("name"))
        .attr("subscription", subscription)
        // `askstatus` 0 marks a pending outbound request.
        .maybe_attr("ask", (status(item, "askstatus") == "0").then_some("subscribe"))
        .children_from(groups.map(|group| Element::new("group", ns::ROSTER).text(group.own_text())))
}

/// Builds a pending inbound subscription request.
fn subscription_request(item: &Element) -> Element {
    Element::new("presence", ns::CLIENT)
        .maybe_attr("from", item.get("jid"))
        .attr("type", "subscribe")
}

fn build_vcard(name: Option<String>, email: Option<String>) -> Option<Element> {
    if name.is_none() && email.is_none() {
        return None;
    }
    let element = |name| Element::new(name, ns::VCARD);
    let name = name.map(|name| element("FN").text(name));
    let email = email.map(|email| {
        let address = element("USERID").text(email);
        element("EMAIL").child(element("INTERNET")).child(address)
    });
    Some(element("vCard").children_from(name).children_from(email))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::stream::tree;

    use super::*;

    fn check(user: &str, expected: &str) {
        let user = tree::parse(format!("<User>{user}</User>").as_bytes(), "").unwrap();
        let expected = tree::parse(format!("<user xmlns='urn:xmpp:pie:0' {expected}</user>").as_bytes(), "").unwrap();
        assert!(is_user(&user));
        assert_eq!(convert(&user).to_xml(), expected.to_xml());
    }

    #[test]
    fn preserves_password_name_and_email() {
        check(
            "<Username>joe</Username>",
            "name='joe'><query xmlns='jabber:iq:roster'/>",
        );
        check(
            "<Username>joe</Username><Password>a &amp; b</Password><Email>joe@example.org</Email><Name>Joe</Name>\
             <CreationDate>1125601449177</CreationDate><Roster/>",
            "name='joe' password='a &amp; b'><query xmlns='jabber:iq:roster'/><vCard xmlns='vcard-temp'><FN>Joe</FN>\
             <EMAIL><INTERNET/><USERID>joe@example.org</USERID></EMAIL></vCard>",
        );
    }

    #[test]
    fn preserves_subscription_states() {
        for (states, expected) in [
            (
                "substatus='3' askstatus='-1' recvstatus='-1'",
                "subscription='both'/></query>",
            ),
            (
                "substatus='0' askstatus='0' recvstatus='-1'",
                "subscription='none' ask='subscribe'/></query>",
            ),
            (
                "substatus='1' askstatus='1' recvstatus='2'",
                "subscription='to'/></query>",
            ),
            ("substatus='9'", "subscription='9'/></query>"),
            (
                "substatus='2' askstatus='-1' recvstatus='1'",
                "subscription='from'/></query><presence xmlns='jabber:client' from='a@b' type='subscribe'/>",
            ),
        ] {
            check(
                &format!("<Username>joe</Username><Roster><Item jid='a@b' {states}/></Roster>"),
                &format!("name='joe'><query xmlns='jabber:iq:roster'><item jid='a@b' {expected}"),
            );
        }
        check(
            "<Username>joe</Username><Roster><Item jid='a@b' name='A' substatus='3'><Group>One</Group>\
             <Group>Two</Group></Item><Item jid='gone@b' substatus='-1' recvstatus='-1'/></Roster>",
            "name='joe'><query xmlns='jabber:iq:roster'><item jid='a@b' name='A' subscription='both'><group>One</group>\
             <group>Two</group></item></query>",
        );
    }
}
