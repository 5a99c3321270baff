//! Parser for XEP-0227 documents. Data that cannot be imported is skipped and reported, so one bad entry does not fail
//! an entire account.

use std::collections::BTreeMap;

use i18n::{Text, Translatable, text};
use protocol::{Element, Jid, Kind, PresenceType, Stanza, element::Node, ns, xep::delay::Delay};
use storage::{Lock, RosterItem, Subscription};

use super::{AccountData, Omissions, SCRAM_NS, archive, keys, nodes, parse_leniently, pep};
use crate::privacy_rule;

/// Each account's JID and parse result.
pub type ParsedAccounts = Vec<(String, Result<AccountData, Text>)>;

/// Privacy lists (XEP-0016), which ejabberd uses to export blocklists.
const PRIVACY_NS: &str = "jabber:iq:privacy";
/// Namespace of the private XML element with which ejabberd marks a banned account.
const BANNED_NS: &str = "jabber:ejabberd:banned";
/// Namespace for Tigase's user attributes.
const TIGASE_NS: &str = "tigase:xep-0227:user:0";
/// Maximum length of document text quoted in a note.
const MAX_EXCERPT_CHARS: usize = 200;

/// Returns whether `element` is the XEP-0227 element called `name`.
fn is_portable_element(element: &Element, name: &str) -> bool {
    element.name == name && has_portable_namespace(element)
}

/// Returns whether `element` is in the namespace of XEP-0227 (Portable Import/Export Format) or of its draft.
fn has_portable_namespace(element: &Element) -> bool {
    matches!(element.ns.as_str(), ns::PORTABLE | ns::PORTABLE_DRAFT)
}

/// Parses all accounts in a document.
///
/// # Errors
/// Fails if `xml` is not an XEP-0227 document or contains no accounts.
pub fn parse_document(xml: &str) -> Result<ParsedAccounts, Text> {
    let (root, has_replacements) = parse_leniently(xml.trim_start_matches('\u{feff}'), "")
        .map_err(|_| text!("the XML is malformed or too large"))?;
    if !is_portable_element(&root, "server-data") {
        return Err(text!(
            "this is not an XEP-0227 document: its root element is not server-data"
        ));
    }
    check_includes(&root)?;

    let mut accounts = Vec::new();
    for host in root.elements().filter(|host| is_portable_element(host, "host")) {
        check_includes(host)?;
        let domain = host.get("jid").unwrap_or_default();
        for user in host.elements().filter(|user| is_portable_element(user, "user")) {
            check_includes(user)?;
            let jid = format!("{}@{domain}", user.get("name").unwrap_or_default());
            let mut data = parse_user(user, &jid);
            if let Ok(data) = &mut data
                && has_replacements
                && user.to_xml().contains(char::REPLACEMENT_CHARACTER)
            {
                data.omissions.add(text!("invalid XML characters"));
            }
            accounts.push((jid, data));
        }
    }
    if accounts.is_empty() {
        return Err(text!("this document has no accounts"));
    }
    Ok(accounts)
}

/// Rejects a document that uses XInclude, because only the command line can read the included files.
fn check_includes(parent: &Element) -> Result<(), Text> {
    match parent.find("include", ns::XINCLUDE) {
        None => Ok(()),
        Some(_) => Err(text!(
            "this document includes other files: import it on the server by running hearth account import with its \
             file name"
        )),
    }
}

fn parse_user(user: &Element, jid: &str) -> Result<AccountData, Text> {
    let mut data = keys::read(user)?;
    data.localpart = user.get("name").unwrap_or_default().to_owned();
    // COMPAT(Openfire, plugin User Import Export): the plugin exports the username when it does not know the password,
    // which would let anyone log in to the account.
    let is_name = |password: &mut String| password.eq_ignore_ascii_case(&data.localpart);
    data.has_name_as_password = data.password.take_if(is_name).is_some();
    if matches!(user.get(&format!("{{{TIGASE_NS}}}status")), Some(status) if status != "active") {
        data.lock = Some(Lock {
            reason: None,
            until: None,
        });
    }

    let account = jid.parse::<Jid>().ok();
    let mut contacts = Contacts::new(account.as_ref());
    for part in user.elements() {
        match (part.name.as_str(), part.ns.as_str()) {
            ("scram-credentials", SCRAM_NS)
            | ("plain-credentials", _)
            | ("pubsub", pep::ITEMS_NS | pep::SETTINGS_NS) => {}
            ("query", ns::ROSTER) => contacts.read(part, &mut data.omissions),
            ("presence", _) if is_stanza(part) => contacts.read_request(part, &mut data.omissions),
            ("vCard", ns::VCARD) => data.vcard = Some(part.to_xml().into_bytes()),
            ("blocklist", ns::BLOCKING) => {
                for item in part.elements() {
                    add_blocked_jid(item.get("jid"), &mut data);
                }
            }
            ("query", PRIVACY_NS) => read_privacy_lists(part, &mut data),
            ("query", ns::PRIVATE) => {
                for part in part.elements() {
                    read_private_xml(part, &mut data);
                }
            }
            ("offline-messages", _) if is_portable_element(part, "offline-messages") => {
                for part in part.elements() {
                    read_offline_message(part, account.as_ref(), &mut data);
                }
            }
            ("archive", ns::PORTABLE_ARCHIVE) => {
                // An account with an invalid JID is rejected later anyway.
                if let Some(account) = &account {
                    data.archive.extend(archive::read(part, account, &mut data.omissions));
                }
            }
            (name, namespace) => {
                let name = excerpt(name);
                let namespace = excerpt(namespace);
                data.omissions.add(text!("the element {name} in namespace {namespace}"));
            }
        }
    }

    data.contacts = contacts.items.into_values().collect();
    data.nodes = nodes::read(user, &mut data.omissions);
    // Runs last, so that a native vCard or bookmarks take precedence over those converted from PEP.
    for part in user.elements().filter(|part| part.is("pubsub", pep::ITEMS_NS)) {
        pep::derive_legacy_data(part, &mut data);
    }
    Ok(data)
}

/// Merges the roster with pending subscription requests, which a document may list in either order.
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

    fn read(&mut self, query: &Element, omissions: &mut Omissions) {
        for item in query.elements() {
            match self.parse_contact(item) {
                Ok(item) => {
                    let existing = self.items.remove(&item.jid);
                    let pending_in = existing.and_then(|existing| existing.pending_in);
                    self.items.insert(item.jid.clone(), RosterItem { pending_in, ..item });
                }
                Err(reason) => {
                    let address = item.get("jid").or_else(|| item.get("name"));
                    let address = excerpt(address.unwrap_or_default());
                    omissions.add(text!("the contact {address}: {reason}"));
                }
            }
        }
    }

    fn parse_contact(&self, item: &Element) -> Result<RosterItem, Text> {
        let subscription = match item.get("subscription") {
            None | Some("none") => Subscription::None,
            Some("to") => Subscription::To,
            Some("from") => Subscription::From,
            Some("both") => Subscription::Both,
            Some(_) => return Err(text!("unknown subscription state")),
        };
        let jid = parse_jid(item.get("jid"))?.to_bare();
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

    fn read_request(&mut self, part: &Element, omissions: &mut Omissions) {
        let request = parse_stanza(part, self.account).filter(|stanza| is_request(stanza, self.account));
        let Some((from, request)) = request.and_then(|request| Some((request.from.clone()?.to_bare(), request))) else {
            return omissions.add(text!("an invalid subscription request"));
        };
        let unlisted_item = || RosterItem {
            jid: from.to_string(),
            ..RosterItem::default()
        };
        let item = self.items.entry(from.to_string()).or_insert_with(unlisted_item);
        item.pending_in = Some(serialize(&request.from(from)));
    }
}

/// Returns whether `stanza` is a subscription request from a JID other than the account's own.
fn is_request(stanza: &Stanza, account: Option<&Jid>) -> bool {
    let from = stanza.from.as_ref().map(Jid::bare_str);
    stanza.kind == Kind::Presence(PresenceType::Subscribe) && from != account.map(Jid::as_str)
}

/// Adds a JID to the blocklist, or reports it if it is invalid.
fn add_blocked_jid(address: Option<&str>, data: &mut AccountData) {
    match parse_jid(address) {
        Ok(jid) => data.blocked.push(jid.to_string()),
        Err(reason) => {
            let address = excerpt(address.unwrap_or_default());
            data.omissions.add(text!("the blocked JID {address}: {reason}"));
        }
    }
}

/// Converts the default privacy list to blocklist entries. Only rules that block a JID can be converted; any others are
/// reported as skipped.
fn read_privacy_lists(query: &Element, data: &mut AccountData) {
    let default = query
        .find("default", PRIVACY_NS)
        .and_then(|default| default.get("name"));
    let mut has_other_rules = false;
    for list in query.elements().filter(|list| list.is("list", PRIVACY_NS)) {
        let is_default = default.is_some() && list.get("name") == default;
        for rule in list.elements() {
            match (rule.get("type"), rule.get("action")) {
                (Some("jid"), _) if is_default && privacy_rule::is_block(rule) => {
                    add_blocked_jid(rule.get("value"), data);
                }
                // Ignore the customary fall-through rule that allows everything else.
                (None, Some("allow")) => {}
                _ => has_other_rules = true,
            }
        }
    }
    if has_other_rules {
        data.omissions.add(text!(
            "privacy lists (XEP-0016), except for JIDs that are blocked unconditionally"
        ));
    }
}

fn read_private_xml(part: &Element, data: &mut AccountData) {
    if part.is("banned", BANNED_NS) {
        let reason = part.find("reason", BANNED_NS).map(Element::own_text);
        data.lock = Some(Lock { reason, until: None });
        return;
    }
    let name = part.name.to_string();
    let namespace = part.ns.to_string();
    data.private.push((name, namespace, part.to_xml().into_bytes()));
}

fn read_offline_message(part: &Element, account: Option<&Jid>, data: &mut AccountData) {
    let stanza = parse_stanza(part, account).filter(|stanza| matches!(stanza.kind, Kind::Message(_)));
    let from = stanza.as_ref().and_then(|stanza| stanza.from.clone());
    match (stanza, from) {
        (Some(mut stanza), Some(from)) => {
            // COMPAT(Openfire, plugin User Import Export): the plugin writes the delay stamp twice, and older versions
            // use a different format. Keep only the first valid one.
            let mut has_delay = false;
            stanza.children.retain(|child| {
                let is_first_delay = || Delay::parse(&child.to_element()).is_some() && !has_delay;
                let is_kept = !child.is("delay", ns::DELAY) || is_first_delay();
                has_delay |= is_kept && child.is("delay", ns::DELAY);
                is_kept
            });
            data.offline_messages
                .push((from.bare_str().to_owned(), serialize(&stanza)));
        }
        _ => data.omissions.add(text!("an invalid offline message")),
    }
}

/// Returns whether `element` has a namespace that a stanza may have. This includes the XEP-0227 namespace, which some
/// of Prosody's stanzas inherit from their parent because they declare none of their own.
fn is_stanza(element: &Element) -> bool {
    element.ns == ns::CLIENT || has_portable_namespace(element)
}

/// Converts an element to a stanza, defaulting the recipient to `account`.
fn parse_stanza(element: &Element, account: Option<&Jid>) -> Option<Stanza> {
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
    if has_portable_namespace(element) {
        element.ns = ns::CLIENT.into();
    }
    for node in &mut element.nodes {
        if let Node::Element(child) = node {
            set_stanza_namespace(child);
        }
    }
}

/// Serializes a stanza in Hearth's storage format.
pub(super) fn serialize(stanza: &Stanza) -> Vec<u8> {
    let mut xml = Vec::new();
    stanza.write_standalone(&mut xml);
    xml
}

fn parse_jid(jid: Option<&str>) -> Result<Jid, Text> {
    let jid = jid.ok_or_else(|| text!("missing JID"))?;
    jid.parse::<Jid>().map_err(|error| error.text())
}

/// Truncates text from the document for quoting in a note.
pub(super) fn excerpt(text: &str) -> String {
    text.chars().take(MAX_EXCERPT_CHARS).collect()
}
