//! A sample Openfire database for a small office, including quirks found in real installations.

/// A database table. In the row literals below, ` | ` separates values and `~` means NULL.
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) columns: Vec<&'static str>,
    pub(super) rows: Vec<Vec<Option<String>>>,
}

/// The `security.xml` of an Openfire 5.1 installation that has migrated to PBKDF2.
pub(super) const SECURITY: &str = "<?xml version='1.0'?><security><!-- <salt>not this</salt> --><encrypt><key><current/></key>\
    <blowfish><kdf>pbkdf2</kdf><salt>oH89I/fCydszIi1ONCjkNQEsagfSI7PtlcTxgRqlYvk=</salt></blowfish></encrypt></security>";
/// Openfire's XMPP domain, written as `$D` in rows.
pub(super) const DOMAIN: &str = "10.0.0.7";

/// 2016-01-21T13:17:35Z in Unix time, written as `$T` in rows and followed by the milliseconds.
const TIMESTAMP: &str = "001453382255";
const SUPPORT: &str = "adqn0s3fe9q0====@10.0.0.7/db5eb84117d06047c97c9a0191b5fffe";
const BOOKMARKS: &str =
    "<storage xmlns='storage:bookmarks'><conference jid='team@conference.10.0.0.7' name='Mine'/></storage>";
const PREFERENCES: &str = "<prefs xmlns='urn:example:prefs'>grün 😀</prefs>";

fn table(name: &'static str, columns: &'static str, rows: &[&str]) -> Table {
    let value = |value: &str| (value != "~").then(|| value.replace("$D", DOMAIN).replace("$T", TIMESTAMP));
    let rows = rows.iter().map(|row| row.split(" | ").map(value).collect());
    Table {
        name,
        columns: columns.split(' ').collect(),
        rows: rows.collect(),
    }
}

impl Table {
    /// If `is_old_schema` is set, removes the space-separated columns that were only added in a later schema.
    fn drop_columns_if(mut self, is_old_schema: bool, names: &str) -> Self {
        if !is_old_schema {
            return self;
        }
        for column in names.split(' ') {
            let index = self.columns.iter().position(|known| *known == column).unwrap();
            self.columns.remove(index);
            self.rows.iter_mut().for_each(|row| drop(row.remove(index)));
        }
        self
    }
}

pub(super) fn tables(schema: u32) -> Vec<Table> {
    [
        accounts(schema),
        groups(),
        rooms(schema),
        pubsub(schema),
        messages(schema),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns the username and password of every account that can log in.
pub(super) fn passwords(schema: u32) -> Vec<(&'static str, &'static str)> {
    let mut all = vec![
        ("alice", "password"),
        ("bob", "pä😀"),
        ("john\\20doe", "o'n\\e"),
        ("boss", "corner-office"),
    ];
    all.extend((schema >= 22).then_some(("keys", "pass\u{a0}word ½")));
    all.extend((schema >= 38).then_some(("later", "later-pass")));
    all
}

fn accounts(schema: u32) -> Vec<Table> {
    let later = if schema >= 38 {
        "1d42d6feb0e8a1fa1c3fa7d6773fcc3730659f7535b3a4b4a6bfb95e8572c2df"
    } else {
        "~"
    };
    vec![
        table("ofVersion", "name version", &[&format!("openfire | {schema}"), "monitoring | 0", "fastpath | 1"]),
        table("ofID", "idType id", &["25 | 4"]),
        table("ofProperty", "name propValue encrypted", &[
            "xmpp.domain | $D | 0",
            "passwordKey | YJ1nKWyrMeGvTKu | ~",
            "admin.authorizedJIDs | boss@$D,gone@$D | 0",
            "hazelcast.startup.retry.count | 5 | 0",
            "provider.vcard.className | org.igniterealtime.openfire.plugin.avatarresizer.DelegateVCardProvider | 0",
            "sound.volume | 11 | 0",
        ]).drop_columns_if(schema < 26, "encrypted"),
        table("ofUser", "username plainPassword encryptedPassword name email creationDate appLevel salt storedKey serverKey iterations", &[
            "alice | stale | d8835ca5c85385d31b06e30d0479559f241d3c6c9bfe37b5a2ee228a258a73b8 | Alice Liddell | alice@mail.example \
             | $T000 | 1 | 2q5Haus5PeiKO6T0U7BWPW6p+6B2xNPv | bwwYjdvCySlDbPP8ThRhIRPNIsg= | kghyw1bnKARQIQFnq1ro4EeC24s= | 4096",
            "bob | ~ | a4b916edf0c7c48ea1a0af48c3975ea40f7a0eaad9e6a93d | ~ | ~ | 0               | 1 | ~ | ~ | ~ | ~",
            "john\\20doe | o'n\\e | ~ | ~ | ~ | 1 | 1 | ~ | ~ | ~ | ~",
            "boss | corner-office | ~ | The Boss | ~ | 1 | 1 | ~ | ~ | ~ | ~",
            "fired | x | ~ | ~ | ~ | 1 | 1 | ~ | ~ | ~ | ~",
            "keys | ~ | ~ | ~ | ~ | 1 | 1 | kreJOdAvu/Op+B1puDS7L+/mIp7QWHEX | qqPI16kRvjZQqPcOjhHBc3sVdz4= | dQhe7k/066XUOhqDAUjnmSqC1OY= | 4096",
            &format!("later | ~ | {later} | ~ | ~ | 1 | 1 | ~ | ~ | ~ | ~"),
        ]).drop_columns_if(schema < 22, "salt storedKey serverKey iterations"),
        table("ofUserFlag", "username name startTime endTime", &["fired | lockout | ~ | ~", "bob | lockout | ~ | $T000"]),
        table("ofOrders", "id note", &["1 | INSERT INTO ofUser VALUES ('eve');"]),
        table("ofRoster", "rosterID username jid sub ask recv nick", &[
            "1 | alice | bob@$D | 3 | -1 | -1 | Bob\u{1}",
            "2 | bob | alice | 3 | -1 | -1 | ~",
            "3 | ghost | alice@$D | 3 | -1 | -1 | ~",
            "4 | alice | asker@far.example | 0 | -1 | 1 | ~",
            "5 | alice | pest@far.example | 0 | -1 | -1 | ~",
        ]),
        table("ofRosterGroups", "rosterID rank groupName", &["1 | 1 | Work", "1 | 0 | Friends", "1 | 2 | ", "5 | 0 | Pests"]),
        table("ofVCard", "username vcard", &["bob | <vCard xmlns='vcard-temp'><FN>Bob</FN><sex>m</sex><DESC>a\nb  c</DESC></vCard>", "boss | <vCard",
            "alice | <vCard xmlns='vcard-temp'><FN/></vCard>"]),
        table("ofPrivacyList", "username name isDefault list", &[
            "alice | blocklist | 1 | <list xmlns='jabber:iq:privacy' name='blocklist'><item xmlns='' type='jid' value='spam.example' \
             action='deny' order='0'/><item type='group' value='Pests' action='deny' order='1'/></list>",
            "bob | invisible | 1 | <list xmlns='jabber:iq:privacy' name='invisible'><item action='deny' order='1'><presence-out/></item></list>",
        ]),
        table("ofOffline", "username messageID creationDate stanza", &[
            "alice | 1 | $T100 | <message from='$D' to='alice@$D' xmlns:a='urn:a' xmlns:b='urn:b'><body>an update</body></message>",
        ]),
    ]
}

fn groups() -> Vec<Table> {
    vec![
        table(
            "ofGroup",
            "groupName description",
            &["R&D/Labs | ~", "Support | help", "IT | ~"],
        ),
        table(
            "ofGroupUser",
            "groupName username administrator",
            &[
                "R&D/Labs | alice | 1",
                "Support | john\\20doe | 0",
                "Support | keys | 0",
                "Support | far@far.example | 0",
                "IT | boss | 0",
            ],
        ),
        table(
            "ofGroupProp",
            "groupName name propValue",
            &[
                "IT | sharedRoster.showInRoster | everybody",
                "Support | sharedRoster.showInRoster | onlyGroup",
                "Support | sharedRoster.groupList | R&D/Labs",
                "Support | sharedRoster.displayName | Helpdesk",
            ],
        ),
    ]
}

fn rooms(schema: u32) -> Vec<Table> {
    let subject = match schema {
        38.. => {
            "<message type='groupchat' from='team@conference.$D/Al'><subject>Plans &lt;2016&gt;</subject></message>"
        }
        _ => "Plans <2016>",
    };
    vec![
        table("ofMucService", "serviceID subdomain description isHidden", &["1 | conference | ~ | 0", "2 | private | Ours | 1"]),
        table("ofMucRoom", "serviceID roomID name naturalName lockedDate maxUsers publicRoom membersOnly roomPassword logEnabled subject rolesToBroadcast", &[
            &format!("1 | 1 | team | The Team | 000000000000000 | 0 | 1 | 1 | ~ | 1 | {subject} | 0"),
            "2 | 2 | team | ??? | 000000000000000 | 30 | 0 | 0 | sesame | 1 | ~ | 7",
        ]),
        table("ofMucAffiliation", "roomID jid affiliation", &["1 | alice@127.0.0.1 | 10", "1 | bob@$D | 40", "2 | demo@workgroup.$D | 10"]),
        table("ofMucMember", "roomID jid nickname", &[&format!("1 | {SUPPORT} | ~"), "1 | gone@$D | ~"]),
        table("ofMucConversationLog", "roomID sender nickname logTime subject body stanza", &[
            "1 | team@conference.$D | ~ | $T000 |  | ~ | ~",
            "1 | alice@$D/desk | Al | $T001 | ~ | first | ~",
            "1 | boss@$D/desk | Chief | $T002 | ~ | second | <message type='groupchat' from='team@conference.$D/Chief'><body>second</body>\
             <addresses xmlns='http://jabber.org/protocol/address'><address type='ofrom' jid='boss@$D'/></addresses></message>",
            "9 | alice@$D/desk | Al | $T003 | ~ | in a temporary room | ~",
        ]).drop_columns_if(schema < 25, "stanza"),
        table("ofBookmark", "bookmarkID bookmarkType bookmarkName bookmarkValue isGlobal", &["1 | group_chat | Ours | team@private.$D | 0"]),
        table("ofBookmarkPerm", "bookmarkID bookmarkType name", &["1 | 1 | R&D/Labs"]),
    ]
}

fn pubsub(schema: u32) -> Vec<Table> {
    let mut nodes = vec![
        "alice@$D | alice@$D | 0 | ~ | 0 | 0 | presence",
        "alice@$D | eu.siacs.conversations.axolotl.devicelist | 1 | alice@$D | 1 | 1 | open",
        "pubsub |  | 0 | ~ | 0 | 0 | open",
        "pubsub | news | 1 |  | 1 | -1 | open",
    ];
    let mut items = vec![
        "alice@$D | eu.siacs.conversations.axolotl.devicelist | current | alice@$D/desk | $T000 | <list xmlns='urn:example'>1001</list>".to_owned(),
        // Spans more than one HSQLDB LOB block.
        format!("pubsub | news | 1 | boss@$D | $T000 | <entry xmlns='urn:example'>{}end</entry>", "ä".repeat(17_000)),
    ];
    let mut tables = Vec::new();
    if schema < 29 {
        let rows = [
            format!("alice | storage:bookmarks | {BOOKMARKS}"),
            format!("alice | urn:example:prefs | {PREFERENCES}"),
        ];
        tables.push(table(
            "ofPrivate",
            "username namespace privateData",
            &rows.each_ref().map(String::as_str),
        ));
    } else {
        nodes.extend([
            "alice@$D | storage:bookmarks | 1 | alice@$D | 1 | 1 | whitelist",
            "alice@$D | urn:example:prefs | 1 | alice@$D | 1 | 1 | whitelist",
        ]);
        items.push(format!(
            "alice@$D | storage:bookmarks | current | alice@$D | $T000 | {BOOKMARKS}"
        ));
        items.push(format!(
            "alice@$D | urn:example:prefs | current | alice@$D | $T000 | {PREFERENCES}"
        ));
    }
    tables.push(table(
        "ofPubsubNode",
        "serviceID nodeID leaf parent persistItems maxItems accessModel",
        &nodes,
    ));
    let items: Vec<_> = items.iter().map(String::as_str).collect();
    tables.push(table(
        "ofPubsubItem",
        "serviceID nodeID id jid creationDate payload",
        &items,
    ));
    tables.push(table("ofPubsubDefaultConf", "serviceID leaf", &["pubsub | 1"]));
    tables
}

fn messages(schema: u32) -> Vec<Table> {
    vec![
        table("ofMessageArchive", "fromJID toJID toJIDResource sentDate body stanza", &[
            "alice@$D | bob@$D | ~ | $T010 | one | ~",
            "bob@$D | alice@$D | ~ | $T010 | two | <message type='chat' from='bob@$D/phone' to='alice@$D'><body>two</body></message>",
            "alice@$D | team@conference.$D | Al | $T001 | first | ~",
        ]).drop_columns_if(schema < 25, "stanza toJIDResource"),
    ]
}
