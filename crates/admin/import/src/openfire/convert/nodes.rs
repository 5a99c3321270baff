//! Converts PEP nodes and the PubSub service's nodes. Since version 4.3, Openfire also stores private XML in PEP nodes.

use i18n::{StaticText, Text, text};
use protocol::{
    Element, Jid, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        pubsub::{AccessModel, Limit, NodeConfig, NodeKind, UnknownFields, known_nodes},
    },
};

use super::{Converter, accounts::MAX_NAME_BYTES, invalid_jid};
use crate::{
    openfire::{
        Snapshot,
        tables::{Index, Row},
    },
    records::{Category, Record, RecordKind, RecordPart},
};

/// Maps node configuration fields (XEP-0060 §16.4.4) to Openfire's columns.
const FIELDS: [(&str, &str); 13] = [
    ("title", "name"),
    ("description", "description"),
    ("type", "payloadtype"),
    ("access_model", "accessmodel"),
    ("publish_model", "publishermodel"),
    ("subscribe", "subscriptionenabled"),
    ("deliver_payloads", "deliverpayloads"),
    ("notify_config", "notifyconfigchanges"),
    ("notify_delete", "notifydelete"),
    ("notify_retract", "notifyretract"),
    ("itemreply", "replypolicy"),
    ("children_association_policy", "associationpolicy"),
    ("persist_items", "persistitems"),
];

/// Indexes of the PubSub tables.
///
/// `nodes` is keyed by owner, which is an account's localpart, or empty for the PubSub service. The other indexes are
/// keyed by owner and node ID, separated by a newline. Parameters named `key` in this module have that form.
pub(super) struct NodeTables<'a> {
    nodes: Index<'a>,
    items: Index<'a>,
    affiliations: Index<'a>,
    subscriptions: Index<'a>,
    groups: Index<'a>,
    contacts: Index<'a>,
}

impl<'a> NodeTables<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Result<Self, Text> {
        let owner = |row: &Row| match row.text("serviceid") {
            _ if !is_pep(row) => String::new(),
            // If the owner is on another domain, use its whole JID as the key. That key contains `@`, so it cannot
            // match any local account's localpart.
            account => snapshot
                .jids
                .parse_local_user(account)
                .unwrap_or_else(|| account.to_owned()),
        };
        let by_node = |table| {
            snapshot
                .tables
                .index(table, |row| format!("{}\n{}", owner(row), row.text("nodeid")))
        };
        Ok(Self {
            nodes: snapshot.tables.index("ofpubsubnode", owner)?,
            items: by_node("ofpubsubitem")?,
            affiliations: by_node("ofpubsubaffiliation")?,
            subscriptions: by_node("ofpubsubsubscription")?,
            groups: by_node("ofpubsubnodegroups")?,
            contacts: by_node("ofpubsubnodejids")?,
        })
    }
}

impl Converter<'_> {
    pub(super) fn convert_pep_nodes(
        &mut self,
        account: &Jid,
        tables: &mut NodeTables<'_>,
        parts: &mut Vec<RecordPart>,
    ) -> Result<(), Text> {
        let user = account.local().unwrap_or_default();
        // Skip the collection node that Openfire creates for each account. Hearth's PEP has no collections.
        for row in tables.nodes.claim(user)?.iter().filter(|row| row.flag("leaf")) {
            let name = row.text("nodeid");
            let key = format!("{user}\n{}", row.text("nodeid"));
            let mut config = self.convert_node_config(row, known_nodes::initial_config(name), &key, tables)?;
            // Before 4.7, Openfire kept the last item even when persistence was disabled.
            if !config.persists_items {
                (config.persists_items, config.max_items) = (true, Limit::Count(1));
            }
            if known_nodes::is_private(name) {
                config.access = AccessModel::Whitelist;
            }

            let is_bookmarks = matches!(name, ns::BOOKMARKS | ns::LEGACY_BOOKMARKS);
            let items = self.read_items(&key, if is_bookmarks { Limit::Max } else { config.max_items }, tables)?;
            for (id, _, payload) in &items {
                let is_private_xml = id == "current" && config.access == AccessModel::Whitelist;
                match payload {
                    Some(payload) if name == ns::BOOKMARKS => self.add_bookmark_item(id, payload, user, parts),
                    Some(payload) if is_bookmarks || is_private_xml && payload.ns == name => {
                        self.add_private_xml(payload, user, parts);
                    }
                    _ => {}
                }
            }
            if !is_bookmarks {
                let node = name.to_owned();
                let config = config.to_stored(&NodeConfig::pep_default());
                parts.push(RecordPart::PubsubNode {
                    node,
                    creator: account.to_string(),
                    config,
                    collection: None,
                });
                self.add_node_contents(name, (&key, account), items, tables, parts)?;
            }
        }
        Ok(())
    }

    /// Reports PEP nodes whose account does not exist, and items whose node does not exist.
    pub(super) fn report_orphaned_nodes(&mut self, tables: &NodeTables<'_>) -> Result<(), Text> {
        let nodes = tables.nodes.unclaimed().map(|row| (Category::PubsubNodes, row));
        for (category, row) in nodes.chain(tables.items.unclaimed().map(|row| (Category::PubsubItems, row))) {
            let row = row?;
            if is_pep(&row) && (category == Category::PubsubItems || row.flag("leaf")) {
                let location = format!("{}: {}", row.text("serviceid"), row.text("nodeid"));
                self.report_skipped(category, super::orphan_reason(), location);
            }
        }
        Ok(())
    }

    pub(super) fn convert_service_nodes(&mut self) -> Result<(), Text> {
        let mut tables = NodeTables::new(self.snapshot)?;
        let mut rows = tables.nodes.claim("")?;
        // The root collection has no name.
        rows.retain(|row| !row.text("nodeid").trim().is_empty());
        self.snapshot
            .progress
            .begin(StaticText("PEP and PubSub nodes"), rows.len() as u64);

        // Sort by depth so that collections are created before their children. The depth is capped in case of a cycle.
        let parents: std::collections::HashMap<_, _> = rows
            .iter()
            .map(|row| (row.text("nodeid").to_owned(), row.text("parent").to_owned()))
            .collect();
        let depth = |row: &Row| {
            std::iter::successors(parents.get(row.text("nodeid")), |it| parents.get(*it))
                .take(100)
                .count()
        };
        rows.sort_by_cached_key(depth);

        let host = Jid::from_parts(None, self.snapshot.jids.host(), None).map_err(Text::untranslated)?;
        for row in &rows {
            let name = row.text("nodeid");
            let key = format!("\n{}", row.text("nodeid"));
            let mut config = self.convert_node_config(row, NodeConfig::service_default(), &key, &mut tables)?;
            let collection = row
                .non_empty("parent")
                .filter(|parent| parents.contains_key(*parent))
                .map(str::to_owned);
            config.collection = collection.clone().unwrap_or_default();
            if !row.flag("leaf") {
                config.kind = NodeKind::Collection;
            }
            let creator = self
                .snapshot
                .jids
                .parse(row.text("creator"))
                .map_or_else(|| host.clone(), |jid| jid.to_bare());
            let items = self.read_items(&key, config.max_items, &mut tables)?;
            let node = name.to_owned();
            let config = config.to_stored(&NodeConfig::service_default());
            let mut parts = vec![RecordPart::PubsubNode {
                node,
                creator: creator.to_string(),
                config,
                collection,
            }];
            self.add_node_contents(name, (&key, &host), items, &mut tables, &mut parts)?;
            self.add_record(Record::new(RecordKind::PubsubNode, name, parts))?;
            self.snapshot.progress.advance(1);
        }

        for row in tables.items.unclaimed() {
            if let Some(row) = Some(row?).filter(|row| !is_pep(row)) {
                self.report_skipped(
                    Category::PubsubItems,
                    super::orphan_reason(),
                    row.text("nodeid").to_owned(),
                );
            }
        }
        self.add_tombstones(RecordKind::PubsubNode)
    }

    fn convert_node_config(
        &mut self,
        row: &Row,
        mut config: NodeConfig,
        key: &str,
        tables: &mut NodeTables<'_>,
    ) -> Result<NodeConfig, Text> {
        let location = || row.location(key.replace('\n', ": ").trim_start_matches(": "));
        // Fail closed, so that an unknown access model does not expose items.
        config.access = AccessModel::Whitelist;
        for (field, column) in FIELDS {
            let Some(value) = row.non_empty(column) else { continue };
            let value = self.sanitize(value.trim(), MAX_NAME_BYTES, Category::PubsubNodes, &location);
            let form = Form::new(FormKind::Submit)
                .field(Field::new(&format!("pubsub#{field}"), FieldKind::TextSingle).value(value));
            if config.apply(&form, UnknownFields::Ignore).is_err() {
                self.report_altered(
                    Category::PubsubNodes,
                    text!("the setting {field} has a different value in Hearth"),
                    location(),
                );
            }
        }

        let max_items = row
            .int("maxitems")
            .and_then(|max| u32::try_from(max).ok())
            .filter(|max| *max > 0);
        config.max_items = max_items.map_or(Limit::Max, Limit::Count);
        if row.int("senditemsubscribe") == Some(0) {
            config.last_item = protocol::xep::pubsub::LastItem::Never;
        }
        config.roster_groups = tables
            .groups
            .claim(key)?
            .iter()
            .map(|entry| entry.text("rostergroup").to_owned())
            .collect();
        let contacts = tables
            .contacts
            .claim(key)?
            .into_iter()
            .filter(|entry| entry.text("associationtype") == "contacts");
        config.contacts = contacts
            .filter_map(|entry| Some(self.snapshot.jids.parse(entry.text("jid"))?.to_string()))
            .collect();
        Ok(config)
    }

    /// Reads a node's `max` most recent items and returns them oldest first.
    fn read_items(&mut self, key: &str, max: Limit, tables: &mut NodeTables<'_>) -> Result<Vec<Item>, Text> {
        let mut rows = tables.items.claim(key)?;
        let mut items = Vec::new();
        rows.sort_by_key(|row| row.int("creationdate"));
        let excess_count = rows.len().saturating_sub(max.capped_at(u32::MAX) as usize);
        for (index, row) in rows.iter().enumerate() {
            let location =
                || row.location(format!("{}: {}", key.replace('\n', ": "), row.text("id")).trim_start_matches(": "));
            // In an HSQLDB database, the column holds the ID of a large object (LOB) that is stored separately.
            let lob = self
                .snapshot
                .tables
                .lobs
                .as_ref()
                .zip(row.int("payload"))
                .map(|(lobs, lob_id)| lobs.get(lob_id));
            let lob = lob.transpose()?.flatten();
            let payload = match lob.as_deref().or(row.non_empty("payload")) {
                _ if index < excess_count => {
                    self.report_skipped(
                        Category::PubsubItems,
                        text!("the item exceeds the PubSub node's item limit, which keeps only the newest"),
                        location(),
                    );
                    continue;
                }
                None => None,
                Some(xml) => match self.parse_xml(xml, "", Category::PubsubItems, &location) {
                    None => continue,
                    payload => payload,
                },
            };
            items.push((
                row.text("id").to_owned(),
                self.snapshot.jids.parse(row.text("jid")),
                payload,
            ));
        }
        Ok(items)
    }

    /// Adds a node's items, affiliations and subscriptions. `owner` is the account for a PEP node, and the host
    /// otherwise.
    fn add_node_contents(
        &mut self,
        node: &str,
        (key, owner): (&str, &Jid),
        items: Vec<Item>,
        tables: &mut NodeTables<'_>,
        parts: &mut Vec<RecordPart>,
    ) -> Result<(), Text> {
        parts.extend(
            items
                .into_iter()
                .map(|(id, publisher, payload)| RecordPart::PubsubItem {
                    node: node.to_owned(),
                    id,
                    publisher: publisher.as_ref().unwrap_or(owner).bare_str().to_owned(),
                    payload: payload.as_ref().map_or_default(Element::to_xml),
                }),
        );

        let affiliations = tables
            .affiliations
            .claim(key)?
            .into_iter()
            .map(|row| (Category::PubsubAffiliations, row));
        let subscriptions = tables
            .subscriptions
            .claim(key)?
            .into_iter()
            .map(|row| (Category::PubsubSubscriptions, row));
        for (category, row) in affiliations.chain(subscriptions) {
            let location = || row.location(&format!("{node}: {}", row.text("jid")));
            let node = node.to_owned();
            let value = row.non_empty("affiliation").unwrap_or(row.text("state")).to_owned();
            match self.snapshot.jids.parse(row.text("jid")) {
                // Skip redundant rows. Openfire records a `none` affiliation for each subscriber, and an account
                // implicitly owns its PEP nodes.
                Some(jid) if value == "none" || jid.bare_str() == owner.as_str() => {}
                Some(jid) if self.is_missing_user(&jid) => {
                    self.report_skipped(category, text!("Openfire has no such account"), location());
                }
                Some(jid) if category == Category::PubsubAffiliations => {
                    parts.push(RecordPart::PubsubAffiliation {
                        node,
                        jid: jid.bare_str().to_owned(),
                        affiliation: value,
                    });
                }
                Some(jid) if value == "unconfigured" => parts.push(RecordPart::PubsubSubscription {
                    node,
                    jid: jid.to_string(),
                    state: "pending".to_owned(),
                }),
                Some(jid) => parts.push(RecordPart::PubsubSubscription {
                    node,
                    jid: jid.to_string(),
                    state: value,
                }),
                None => self.report_skipped(category, invalid_jid(), location()),
            }
        }
        Ok(())
    }
}

/// ID, publisher and payload of an item.
type Item = (String, Option<Jid>, Option<Element>);

fn is_pep(row: &Row) -> bool {
    row.text("serviceid").contains('@')
}
