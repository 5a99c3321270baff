//! Parser for XEP-0227 documents. What cannot be imported is left out and noted, so that one bad entry loses nobody.

use std::collections::BTreeMap;

use i18n::{Text, Translatable, text};
use protocol::{Element, Jid, Kind, PresenceType, Stanza, element::Node, ns, xep::delay::Delay};
use storage::{Lock, RosterItem, Subscription};

use super::{AccountData, Omissions, SCRAM, archive, keys, nodes, parse_leniently, pep};

/// Accounts by address.
pub type ParsedAccounts = Vec<(String, Result<AccountData, Text>)>;

/// XEP-0016: Privacy Lists. ejabberd writes block lists in this form.
const PRIVACY: &str = "jabber:iq:privacy";
/// The mark of a locked account among the private XML of ejabberd.
const BANNED: &str = "jabber:ejabberd:banned";
/// Tigase's attributes of a user.
const TIGASE: &str = "tigase:xep-0227:user:0";
/// Longest address in a message, in characters.
const SHOWN_CHARS_MAX: usize = 200;

/// Whether this is an element of XEP-0227 itself.
fn is(element: &Element, name: &str) -> bool {
    element.name == name && is_portable(element)
}

fn is_portable(element: &Element) -> bool {
    matches!(element.ns.as_str(), ns::PORTABLE | ns::PORTABLE_DRAFT)
}

/// Reads the accounts of a document.
///
/// # Errors
/// If it is no such document, or has no accounts.
pub fn document(xml: &str) -> Result<ParsedAccounts, Text> {
    let (root, has_replaced) = parse_leniently(xml.trim_start_matches('\u{feff}'), "")
        .map_err(|_| text!("this is not well-formed XML, or it is too large"))?;
    if !is(&root, "server-data") {
        return Err(text!(
            "this is not an XEP-0227 document: its root element is not server-data"
        ));
    }
    check_includes(&root)?;
    let mut accounts = Vec::new();
    for host in root.elements().filter(|host| is(host, "host")) {
        check_includes(host)?;
        let domain = host.get("jid").unwrap_or_default();
        for user in host.elements().filter(|user| is(user, "user")) {
            check_includes(user)?;
            let address = format!("{}@{domain}", user.get("name").unwrap_or_default());
            let mut data = parse_user(user, &address);
            if let Ok(data) = &mut data
                && has_replaced
                && user.to_xml().contains(char::REPLACEMENT_CHARACTER)
            {
                data.left_out.add(text!("characters that XML does not allow"));
            }
            accounts.push((address, data));
        }
    }
    if accounts.is_empty() {
        return Err(text!("this document has no accounts"));
    }
    Ok(accounts)
}

/// Refuses a document that is split into several files. Only the command line can read the other ones.
fn check_includes(parent: &Element) -> Result<(), Text> {
    match parent.find("include", ns::XINCLUDE) {
        None => Ok(()),
        Some(_) => Err(text!(
            "this document includes other files: import it on the server by running hearth account import with its \
             file name"
        )),
    }
}

fn parse_user(user: &Element, address: &str) -> Result<AccountData, Text> {
    let mut data = keys::read(user)?;
    data.local = user.get("name").unwrap_or_default().to_owned();
    // COMPAT(Openfire, plugin User Import Export): it writes the name if it does not know the password. Anybody could log
    // in to such an account.
    let is_name = |password: &mut String| password.eq_ignore_ascii_case(&data.local);
    data.has_name_as_password = data.password.take_if(is_name).is_some();
    if matches!(user.get(&format!("{{{TIGASE}}}status")), Some(status) if status != "active") {
        data.lock = Some(Lock {
            reason: None,
            until: None,
        });
    }
    let account = address.parse::<Jid>().ok();
    let mut contacts = Contacts::new(account.as_ref());
    for part in user.elements() {
        match (part.name.as_str(), part.ns.as_str()) {
            ("scram-credentials", SCRAM) | ("plain-credentials", _) | ("pubsub", pep::NS | pep::SETTINGS) => {}
            ("query", ns::ROSTER) => contacts.read(part, &mut data.left_out),
            ("presence", _) if is_stanza(part) => contacts.read_request(part, &mut data.left_out),
            ("vCard", ns::VCARD) => data.card = Some(part.to_xml().into_bytes()),
            ("blocklist", ns::BLOCKING) => {
                for item in part.elements() {
                    block(item.get("jid"), &mut data);
                }
            }
            ("query", PRIVACY) => privacy_lists(part, &mut data),
            ("query", ns::PRIVATE) => {
                for part in part.elements() {
                    private(part, &mut data);
                }
            }
            ("offline-messages", _) if is(part, "offline-messages") => {
                for part in part.elements() {
                    message(part, account.as_ref(), &mut data);
                }
            }
            ("archive", ns::PORTABLE_ARCHIVE) => {
                // Without a valid address, the account is refused.
                if let Some(account) = &account {
                    data.archive.extend(archive::read(part, account, &mut data.left_out));
                }
            }
            (name, namespace) => {
                let (name, namespace) = (shown(name), shown(namespace));
                data.left_out.add(text!("the element {name} of {namespace}"));
            }
        }
    }
    data.contacts = contacts.items.into_values().collect();
    data.nodes = nodes::read(user, &mut data.left_out);
    // Last, because a vCard or bookmarks in the usual place are better than converted ones.
    for part in user.elements().filter(|part| part.is("pubsub", pep::NS)) {
        pep::read(part, &mut data);
    }
    Ok(data)
}

/// The roster, and the subscription requests that wait for an answer. Both can come first in a document.
struct Contacts<'a> {
    account: Option<&'a Jid>,
    items: BTreeMap<String, RosterItem>,
}

impl<'a> Contacts<'a> {
    fn new(account: Option<&'a Jid>) -> Self {
        Self {
            account,
            items: BTreeMap::new(),
        }
    }

    fn read(&mut self, query: &Element, left_out: &mut Omissions) {
        for item in query.elements() {
            match self.contact(item) {
                Ok(item) => {
                    let known = self.items.remove(&item.jid);
                    let pending_in = known.and_then(|known| known.pending_in);
                    self.items.insert(item.jid.clone(), RosterItem { pending_in, ..item });
                }
                Err(why) => {
                    let address = item.get("jid").or_else(|| item.get("name"));
                    let address = shown(address.unwrap_or_default());
                    left_out.add(text!("the contact {address}: {why}"));
                }
            }
        }
    }

    fn contact(&self, item: &Element) -> Result<RosterItem, Text> {
        let subscription = match item.get("subscription") {
            None | Some("none") => Subscription::None,
            Some("to") => Subscription::To,
            Some("from") => Subscription::From,
            Some("both") => Subscription::Both,
            Some(_) => return Err(text!("its subscription is unknown")),
        };
        let jid = parse(item.get("jid"))?.to_bare();
        if Some(&jid) == self.account {
            return Err(text!("an account cannot be its own contact"));
        }
        let groups = item.elements().filter(|group| group.is("group", ns::ROSTER));
        Ok(RosterItem {
            jid: jid.to_string(),
            name: item.get("name").unwrap_or_default().to_owned(),
            subscription,
            ask: item.get("ask") == Some("subscribe"),
            pending_in: None,
            approved: matches!(item.get("approved"), Some("true" | "1")),
            groups: groups
                .map(Element::own_text)
                .filter(|group| !group.is_empty())
                .collect(),
            listed: true,
        })
    }

    fn read_request(&mut self, part: &Element, left_out: &mut Omissions) {
        let request = stanza(part, self.account).filter(|stanza| is_request(stanza, self.account));
        let Some((from, request)) = request.and_then(|request| Some((request.from.clone()?.to_bare(), request))) else {
            return left_out.add(text!("a subscription request that is not valid"));
        };
        let stranger = || RosterItem {
            jid: from.to_string(),
            ..RosterItem::default()
        };
        let item = self.items.entry(from.to_string()).or_insert_with(stranger);
        item.pending_in = Some(stored(&request.from(from)));
    }
}

/// Whether this is a subscription request that somebody else has sent.
fn is_request(stanza: &Stanza, account: Option<&Jid>) -> bool {
    let from = stanza.from.as_ref().map(Jid::bare_str);
    stanza.kind == Kind::Presence(PresenceType::Subscribe) && from != account.map(Jid::as_str)
}

/// Adds an address to the block list.
fn block(address: Option<&str>, data: &mut AccountData) {
    match parse(address) {
        Ok(jid) => data.blocked.push(jid.to_string()),
        Err(why) => {
            let address = shown(address.unwrap_or_default());
            data.left_out.add(text!("the blocked address {address}: {why}"));
        }
    }
}

/// Adds the addresses that the default list blocks completely to the block list.
fn privacy_lists(query: &Element, data: &mut AccountData) {
    let default = query.find("default", PRIVACY).and_then(|default| default.get("name"));
    let mut has_other_rules = false;
    for list in query.elements().filter(|list| list.is("list", PRIVACY)) {
        for rule in list.elements() {
            // Without the kinds of stanzas, or with all four, a rule is for all of them.
            let is_for_all = matches!(rule.elements().count(), 0 | 4);
            match (rule.get("type"), rule.get("action")) {
                (Some("jid"), Some("deny")) if is_for_all && default.is_some() && list.get("name") == default => {
                    block(rule.get("value"), data);
                }
                // The usual last rule: everything else is allowed.
                (None, Some("allow")) => {}
                _ => has_other_rules = true,
            }
        }
    }
    if has_other_rules {
        data.left_out.add(text!(
            "privacy lists (XEP-0016), except the addresses that are always blocked"
        ));
    }
}

fn private(part: &Element, data: &mut AccountData) {
    if part.is("banned", BANNED) {
        let reason = part.find("reason", BANNED).map(Element::own_text);
        data.lock = Some(Lock { reason, until: None });
        return;
    }
    let (name, namespace) = (part.name.to_string(), part.ns.to_string());
    data.private.push((name, namespace, part.to_xml().into_bytes()));
}

fn message(part: &Element, account: Option<&Jid>, data: &mut AccountData) {
    let stanza = stanza(part, account).filter(|stanza| matches!(stanza.kind, Kind::Message(_)));
    let from = stanza.as_ref().and_then(|stanza| stanza.from.clone());
    match (stanza, from) {
        (Some(mut stanza), Some(from)) => {
            // COMPAT(Openfire, plugin User Import Export): it writes the time twice, and old versions in another format.
            let mut has_time = false;
            stanza.children.retain(|child| {
                let is_first_time = || Delay::parse(&child.to_element()).is_some() && !has_time;
                let is_kept = !child.is("delay", ns::DELAY) || is_first_time();
                has_time |= is_kept && child.is("delay", ns::DELAY);
                is_kept
            });
            data.messages.push((from.bare_str().to_owned(), stored(&stanza)));
        }
        _ => data.left_out.add(text!("an offline message that is not valid")),
    }
}

/// Whether this element is a stanza. Prosody writes some without their namespace, so they seem to have that of their
/// parent.
fn is_stanza(element: &Element) -> bool {
    element.ns == ns::CLIENT || is_portable(element)
}

/// Converts an element to a stanza, with the account as its recipient if it has none.
fn stanza(element: &Element, account: Option<&Jid>) -> Option<Stanza> {
    if !is_stanza(element) {
        return None;
    }
    let mut element = element.clone();
    set_stanza_namespace(&mut element);
    let mut stanza = Stanza::from_element(&element)?.ok()?;
    stanza.to = stanza.to.or_else(|| account.cloned());
    Some(stanza)
}

fn set_stanza_namespace(element: &mut Element) {
    if is_portable(element) {
        element.ns = ns::CLIENT.into();
    }
    for node in &mut element.nodes {
        if let Node::Element(child) = node {
            set_stanza_namespace(child);
        }
    }
}

/// The stanza in stored form.
pub(super) fn stored(stanza: &Stanza) -> Vec<u8> {
    let mut xml = Vec::new();
    stanza.write_standalone(&mut xml);
    xml
}

fn parse(address: Option<&str>) -> Result<Jid, Text> {
    let address = address.ok_or_else(|| text!("the address is missing"))?;
    address.parse::<Jid>().map_err(|error| error.text())
}

/// A text from the document, as far as a message shows it.
pub(super) fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}
