//! Converts accounts, including their passwords, locks, vCards, private XML and offline messages.

use std::collections::HashMap;

use i18n::{StaticText, Text, text};
use jiff::Timestamp;
use protocol::{Element, Jid, Kind, element::Node, jid::escaping::to_localpart, ns};

use super::{
    Converter,
    auth_backends::Backends,
    bookmarks::ServerBookmarks,
    contacts::ContactTables,
    messages::{MessageScan, base_message_id},
    nodes::NodeTables,
    passwords::{self, PasswordDecryptor},
    serialize,
};
use crate::{
    openfire::tables::{Index, Row},
    records::{Category, Record, RecordKind, RecordPart},
};

/// Tables scanned for usernames when Openfire keeps its accounts in LDAP or an external database.
const USERNAME_TABLES: [&str; 9] = [
    "ofpresence",
    "ofroster",
    "ofvcard",
    "ofoffline",
    "ofprivate",
    "ofprivacylist",
    "ofuserflag",
    "ofuserprop",
    "ofgroupuser",
];
/// Maximum length of a name, in bytes.
pub(super) const MAX_NAME_BYTES: usize = 1000;

/// Facts about the converted accounts that determine later settings.
#[derive(Default)]
pub(super) struct AccountSummary {
    /// Whether any account has SCRAM-SHA-1 keys but no recoverable password.
    pub(super) has_sha_1_only: bool,
    /// Number of contacts in the largest roster.
    pub(super) largest_roster_size: usize,
    /// Each administrator's [`RecordPart::Password`], by localpart.
    pub(super) administrator_passwords: HashMap<String, RecordPart>,
}

/// The per-account tables, indexed by localpart.
struct AccountTables<'a> {
    users: Index<'a>,
    scram: Index<'a>,
    flags: Index<'a>,
    properties: Index<'a>,
    logouts: Index<'a>,
    vcards: Index<'a>,
    offline: Index<'a>,
    private: Index<'a>,
    contacts: ContactTables<'a>,
    nodes: NodeTables<'a>,
    bookmarks: ServerBookmarks,
    passwords: PasswordDecryptor,
}

impl Converter<'_> {
    pub(super) fn convert_accounts(
        &mut self,
        message_scan: &MessageScan,
        backends: &Backends,
    ) -> Result<AccountSummary, Text> {
        let snapshot = self.snapshot;
        let mut summary = AccountSummary::default();
        self.find_users(message_scan)?;
        snapshot.progress.begin(StaticText("accounts"), self.users.len() as u64);
        let mut tables = AccountTables {
            users: Self::index_by_user(snapshot, "ofuser")?,
            scram: Self::index_by_user(snapshot, "ofuserscram")?,
            flags: Self::index_by_user(snapshot, "ofuserflag")?,
            properties: Self::index_by_user(snapshot, "ofuserprop")?,
            logouts: Self::index_by_user(snapshot, "ofpresence")?,
            vcards: Self::index_by_user(snapshot, "ofvcard")?,
            offline: Self::index_by_user(snapshot, "ofoffline")?,
            private: Self::index_by_user(snapshot, "ofprivate")?,
            contacts: ContactTables::new(snapshot)?,
            nodes: NodeTables::new(snapshot)?,
            bookmarks: self.read_server_bookmarks()?,
            passwords: PasswordDecryptor::new(snapshot),
        };

        let configured = self.configured_administrators().into_iter();
        let administrators: Vec<_> = configured
            .filter_map(|name| snapshot.jids.parse_local_user(name))
            .collect();
        for name in self.users.clone() {
            let record = self.convert_account(&name, &mut tables, backends)?;
            let contacts = record
                .parts
                .iter()
                .filter(|part| matches!(part, RecordPart::RosterItem { .. }));
            summary.largest_roster_size = summary.largest_roster_size.max(contacts.count());
            summary.has_sha_1_only |= record
                .parts
                .iter()
                .any(|part| matches!(part, RecordPart::Password { password: None, .. }));
            if administrators.contains(&name)
                && let Some(password) = record
                    .parts
                    .iter()
                    .find(|part| matches!(part, RecordPart::Password { .. }))
            {
                summary.administrator_passwords.insert(name, password.clone());
            }
            self.add_record(record)?;
            snapshot.progress.advance(1);
        }

        for (index, category) in [
            (&tables.flags, Category::Locks),
            (&tables.properties, Category::AccountProperties),
            (&tables.vcards, Category::Vcards),
            (&tables.offline, Category::OfflineMessages),
            (&tables.private, Category::PrivateXml),
            (&tables.contacts.items, Category::RosterItems),
            (&tables.contacts.privacy_lists, Category::BlockedJids),
        ] {
            self.report_orphans(index, category, "username")?;
        }
        self.report_orphaned_nodes(&tables.nodes)?;
        self.add_tombstones(RecordKind::Account)?;
        Ok(summary)
    }

    /// Collects the localparts of all accounts in `self.users`.
    ///
    /// Users who are managed externally, for example in LDAP, have no row in `ofUser`. They are discovered through the
    /// data that they own instead.
    fn find_users(&mut self, message_scan: &MessageScan) -> Result<(), Text> {
        let tables = &self.snapshot.tables;
        let jids = &self.snapshot.jids;
        tables.for_each_row("ofuser", |row| {
            match to_localpart(row.text("username")) {
                Some(name) => drop(self.users.insert(name)),
                None => self.report_skipped(
                    Category::Accounts,
                    text!("invalid name"),
                    row.location(row.text("username")),
                ),
            }
            Ok(())
        })?;
        if self.has_only_internal_users() {
            return Ok(());
        }

        let columns = USERNAME_TABLES
            .map(|table| (table, "username"))
            .into_iter()
            .chain([("ofpubsubnode", "serviceid")]);
        for (table, column) in columns {
            tables.for_each_row(table, |row| {
                let name = Some(row.text(column)).filter(|name| column == "username" || name.contains('@'));
                self.users.extend(name.and_then(|name| jids.parse_local_user(name)));
                Ok(())
            })?;
        }
        self.users.extend(
            message_scan
                .users
                .iter()
                .cloned()
                .chain(self.authorized_admin_localparts())
                .collect::<Vec<_>>(),
        );
        Ok(())
    }

    fn convert_account(
        &mut self,
        name: &str,
        tables: &mut AccountTables<'_>,
        backends: &Backends,
    ) -> Result<Record, Text> {
        let jid = Jid::from_parts(Some(name), self.snapshot.jids.host(), None).map_err(Text::untranslated)?;
        let rows = tables.users.claim(name)?;
        for duplicate in rows.iter().skip(1) {
            let reason = text!("duplicate username after normalization");
            self.report_skipped(
                Category::Accounts,
                reason,
                duplicate.location(duplicate.text("username")),
            );
        }
        let user = rows.first();
        let location = || name.to_owned();
        let [full_name, email] = ["name", "email"].map(|column| {
            let text = user.map_or("", |user| user.text(column));
            self.sanitize(text.trim(), MAX_NAME_BYTES, Category::Accounts, &location)
        });

        let scram = tables.scram.claim(name)?;
        let password = match user {
            Some(user) if passwords::stored_passwords_are_current(self.snapshot) => {
                Some(tables.passwords.recover(user, &scram))
            }
            _ => None,
        };
        let backend = match &password {
            Some(Ok(_)) => None,
            _ => backends.account_backend(),
        };
        let mut parts = vec![RecordPart::Account {
            display_name: full_name.clone(),
            backend: backend.map(str::to_owned),
        }];
        match password {
            Some(Ok(password)) => parts.push(password),
            _ if backend.is_some() => {}
            Some(Err(reason)) => self.report_skipped(Category::Passwords, reason, location()),
            None => self.report_skipped(
                Category::Passwords,
                text!("Openfire verifies this password externally: add an authentication backend"),
                location(),
            ),
        }

        for flag in tables.flags.claim(name)? {
            parts.extend(self.convert_lock(&flag, name));
        }
        // `console.*` properties are preferences for Openfire's admin console.
        let property_rows = tables
            .properties
            .claim(name)?
            .into_iter()
            .filter(|row| !row.text("name").starts_with("console."));
        parts.extend(property_rows.map(|row| RecordPart::AccountProperty {
            name: row.text("name").to_owned(),
            value: row.text("propvalue").to_owned(),
        }));
        parts.extend(self.convert_vcard(tables.vcards.claim(name)?.first(), name, [&full_name, &email]));
        self.convert_contacts(&jid, &mut tables.contacts, &mut parts)?;
        for row in tables.offline.claim(name)? {
            parts.extend(self.convert_offline_message(&row, &jid));
        }
        for row in tables.private.claim(name)? {
            let location = || row.location(&format!("{name}: {}", row.text("namespace")));
            if let Some(element) = self.parse_xml(row.text("privatedata"), "", Category::PrivateXml, &location) {
                self.add_private_xml(&element, name, &mut parts);
            }
        }
        self.convert_pep_nodes(&jid, &mut tables.nodes, &mut parts)?;
        tables.bookmarks.add_to(name, &mut parts);

        let logout = tables
            .logouts
            .claim(name)?
            .first()
            .and_then(|row| row.time("offlinedate"));
        let [created_at, last_logout] =
            [user.and_then(|user| user.time("creationdate")), logout].map(|at| at.filter(|at| *at < Timestamp::now()));
        Ok(Record {
            created_at,
            last_logout,
            ..Record::new(RecordKind::Account, name, parts)
        })
    }

    fn convert_lock(&mut self, flag: &Row, name: &str) -> Option<RecordPart> {
        let until = flag.time("endtime");
        if flag.text("name") != "lockout" || until.is_some_and(|until| until <= Timestamp::now()) {
            return None;
        }
        if flag.time("starttime").is_some_and(|start| start > Timestamp::now()) {
            let reason =
                text!("the lock starts in the future: import again after it starts, or lock the account manually");
            self.report_skipped(Category::Locks, reason, name.to_owned());
            return None;
        }
        Some(RecordPart::Lock { until })
    }

    /// Builds the vCard, merging in the full name and email address that Openfire stores separately.
    fn convert_vcard(&mut self, row: Option<&Row>, name: &str, [full_name, email]: [&str; 2]) -> Option<RecordPart> {
        let stored =
            row.and_then(|row| self.parse_xml(row.text("vcard"), ns::VCARD, Category::Vcards, &|| row.location(name)));
        let is_stored = stored.is_some();
        let mut vcard = Element {
            nodes: stored.map_or_default(|vcard| vcard.nodes),
            ..Element::new("vCard", ns::VCARD)
        };
        let element = |name: &str| Element::new(name, ns::VCARD);
        let has_name = vcard
            .find("FN", ns::VCARD)
            .is_some_and(|name| !name.own_text().trim().is_empty());
        if !full_name.is_empty() && !has_name {
            vcard
                .nodes
                .retain(|node| !matches!(node, Node::Element(old) if old.is("FN", ns::VCARD)));
            vcard = vcard.child(element("FN").text(full_name));
        }
        if !email.is_empty() && vcard.find("EMAIL", ns::VCARD).is_none() {
            vcard = vcard.child(
                element("EMAIL")
                    .child(element("INTERNET"))
                    .child(element("USERID").text(email)),
            );
        } else if !vcard.to_xml().contains(email) {
            let reason = text!("the vCard's email address is used instead of the account's");
            self.report_altered(Category::Vcards, reason, format!("{name}: {email}"));
        }

        let xml = vcard.to_xml();
        if xml.len() > protocol::stream::Limits::client().stanza_bytes {
            let reason = text!("the vCard is imported, but its owner cannot save it until you raise c2s.stanza_bytes");
            self.report_altered(Category::Vcards, reason, name.to_owned());
        }
        (is_stored || !vcard.nodes.is_empty()).then_some(RecordPart::Vcard { xml })
    }

    /// Adds a private XML element (XEP-0049).
    pub(super) fn add_private_xml(&mut self, element: &Element, user: &str, parts: &mut Vec<RecordPart>) {
        if element.is("storage", ns::LEGACY_BOOKMARKS) {
            return self.add_legacy_bookmarks(element, user, parts);
        }
        let name = element.name.to_string();
        let namespace = element.ns.to_string();
        parts.push(RecordPart::PrivateXml {
            name,
            namespace,
            xml: element.to_xml(),
        });
    }

    fn convert_offline_message(&mut self, row: &Row, account: &Jid) -> Option<RecordPart> {
        let location = || {
            row.location(&format!(
                "{}: {}",
                account.local().unwrap_or_default(),
                row.text("messageid")
            ))
        };
        let message = self.parse_stanza(row.text("stanza"), Category::OfflineMessages, &location);
        let Some(mut message) = message.filter(|it| matches!(it.kind, Kind::Message(_))) else {
            self.report_skipped(Category::OfflineMessages, text!("malformed message"), location());
            return None;
        };

        // Hearth adds its own delay stamp, so drop any that the sender may have forged in the server's name.
        let is_from_server = |child: &protocol::Child| child.attr("from").is_none_or(|from| from == account.domain());
        message
            .children
            .retain(|child| !(child.is("delay", ns::DELAY) && is_from_server(child)));
        message.to.get_or_insert_with(|| account.clone());
        let from = message.from.get_or_insert_with(|| account.to_domain()).to_string();
        let at = row
            .time("creationdate")
            .filter(|at| *at < Timestamp::now())
            .unwrap_or(Timestamp::UNIX_EPOCH);
        // `base_message_id` reserves four consecutive IDs per message. The first three are for archived copies,
        // and the last is for the offline queue.
        let id = base_message_id(at, row.int("messageid").unwrap_or(0)) + 3;
        Some(RecordPart::OfflineMessage {
            id,
            from,
            stanza: serialize(&message),
        })
    }
}
