//! The values in which the apps differ, taken from their source code:
//!
//! | App | Revision |
//! |---|---|
//! | Conversations | 2.19.5, as merged into Snikket Android 4b329a260 |
//! | Monal | 133bfd394 |
//! | Gajim | 67350349e (after 2.5.0), with nbxmpp cdc6df5 |
//! | Dino | 45723ac2 (after 0.5.0) |

use protocol::ns;

pub(super) const DEVICE_LIST: &str = "eu.siacs.conversations.axolotl.devicelist";
pub(super) const NICK: &str = "http://jabber.org/protocol/nick";

/// Data form fields, as names and values.
pub(super) type Fields = &'static [(&'static str, &'static str)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum App {
    Conversations,
    Monal,
    Gajim,
    Dino,
}

/// Something that an app does after binding a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Discover,
    Commands,
    Version,
    Roster,
    Blocklist,
    Carbons,
    Bookmarks,
    ReadPositions,
    ContactNotes,
    OwnProfile,
    ArchiveEverything,
    /// Deletes the offline messages, in the expectation that the archive has them.
    Purge,
    Presence,
    Push,
    Nickname,
    Keys,
    CatchUp,
}

/// How an app adds someone to a group.
pub(super) enum Invitation {
    /// Through the room (XEP-0045 §7.8.2).
    Mediated,
    /// Through the room, after resetting the invitee's affiliation in case of a ban.
    MediatedAfterUnban,
    /// Directly (XEP-0249), after granting membership. The value is any further payload.
    DirectAsMember(&'static str),
}

/// How an app pages through an archive, and with which page size.
pub(super) enum Paging {
    Forward(u32),
    Backward(u32),
}

impl App {
    pub(super) const ALL: [Self; 4] = [Self::Conversations, Self::Monal, Self::Gajim, Self::Dino];

    pub(super) fn login_steps(self) -> &'static [Step] {
        use Step::*;
        match self {
            Self::Conversations => &[
                Discover,
                Commands,
                Carbons,
                Blocklist,
                CatchUp,
                Nickname,
                Roster,
                Bookmarks,
                ReadPositions,
                Presence,
                Push,
                Keys,
            ],
            Self::Monal => &[
                Roster,
                Discover,
                Commands,
                Version,
                Purge,
                ArchiveEverything,
                Presence,
                Carbons,
                Blocklist,
                Push,
                CatchUp,
                Bookmarks,
                ReadPositions,
                Keys,
                Nickname,
            ],
            Self::Gajim => &[
                Discover,
                Carbons,
                Roster,
                Presence,
                Bookmarks,
                ContactNotes,
                Blocklist,
                OwnProfile,
                CatchUp,
                Keys,
            ],
            Self::Dino => &[Roster, Presence, Discover, Carbons, Blocklist, Bookmarks, CatchUp, Keys],
        }
    }

    /// Returns the account features without which the app disables something.
    pub(super) fn account_features(self) -> Vec<String> {
        let (pubsub, others): (&[&str], &[&str]) = match self {
            Self::Conversations => (
                &["publish-options", "config-node-max"],
                &[
                    "urn:xmpp:bookmarks:1#compat",
                    "urn:xmpp:pep-vcard-conversion:0",
                    ns::PUSH,
                    ns::STANZA_IDS,
                ],
            ),
            Self::Monal => (
                &[
                    "auto-create",
                    "config-node-max",
                    "create-nodes",
                    "delete-items",
                    "delete-nodes",
                    "filtered-notifications",
                    "item-ids",
                    "multi-items",
                    "persistent-items",
                    "publish",
                    "publish-options",
                    "retrieve-items",
                    "subscribe",
                ],
                &["urn:xmpp:bookmarks:1#compat-pep", ns::PUSH],
            ),
            Self::Gajim => (
                &["publish-options", "config-node-max"],
                &["urn:xmpp:bookmarks:1#compat"],
            ),
            Self::Dino => (&[], &["urn:xmpp:bookmarks:1#compat"]),
        };
        let assist = self.syncs_read_position().then_some("urn:xmpp:mds:server-assist:0");
        let others = others.iter().copied().chain([ns::MAM]).chain(assist).map(str::to_owned);
        let pubsub = pubsub.iter().map(|name| format!("{}#{name}", ns::PUBSUB));
        pubsub.chain(others).collect()
    }

    pub(super) fn syncs_read_position(self) -> bool {
        match self {
            Self::Conversations | Self::Monal | Self::Gajim => true,
            Self::Dino => false,
        }
    }

    /// Returns the PEP nodes for which the app requests notifications.
    pub(super) fn interests(self) -> &'static [&'static str] {
        match self {
            Self::Conversations | Self::Monal | Self::Gajim => {
                &[DEVICE_LIST, ns::AVATAR_METADATA, ns::BOOKMARKS, NICK, ns::DISPLAYED]
            }
            Self::Dino => &[DEVICE_LIST, ns::AVATAR_METADATA, ns::BOOKMARKS],
        }
    }

    /// Returns the publish options for a node, without the `pubsub#` prefix.
    pub(super) fn publish_options(self, node: &str) -> Vec<(&'static str, &'static str)> {
        let notify = [("notify_delete", "true"), ("notify_retract", "true")];
        let is_bookmarks = node == ns::BOOKMARKS;
        let mut options = vec![("persist_items", "true")];
        options.extend_from_slice(match node {
            ns::BOOKMARKS => &[("access_model", "whitelist"), ("max_items", "max")],
            NICK => &[("access_model", "presence")],
            _ => &[("access_model", "open")],
        });
        match self {
            Self::Monal => options.extend(notify),
            Self::Conversations | Self::Gajim if is_bookmarks => {
                options.push(("send_last_published_item", "never"));
                options.extend(notify);
            }
            Self::Conversations | Self::Gajim => {}
            Self::Dino if is_bookmarks => options.push(("send_last_published_item", "never")),
            // It publishes its keys without options, and checks the access model afterward.
            Self::Dino => options.clear(),
        }
        options
    }

    /// Returns the publish options that the server must pass on to the push service.
    pub(super) fn push_option(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Conversations => Some(("secret", "eruio234vzxc2kla")),
            Self::Monal => Some(("pushModule", "monalProdiOS")),
            Self::Gajim | Self::Dino => None,
        }
    }

    /// Returns the content of `<x/>` when joining a room that has an archive.
    pub(super) fn join_payload(self) -> &'static str {
        match self {
            Self::Conversations | Self::Monal => "<history maxstanzas='0'/>",
            Self::Gajim => "<history maxchars='0'/>",
            Self::Dino => "<history maxchars='0'/><mav xmlns='urn:xmpp:muc:affiliations:1'/>",
        }
    }

    /// Returns the fields that the app sets, if the room offers them, for a private group. Dino only joins.
    pub(super) fn group_config(self) -> Option<Fields> {
        match self {
            Self::Conversations => Some(&[
                ("muc#roomconfig_persistentroom", "1"),
                ("muc#roomconfig_membersonly", "1"),
                ("muc#roomconfig_publicroom", "0"),
                ("muc#roomconfig_whois", "anyone"),
                ("muc#roomconfig_changesubject", "0"),
                ("muc#roomconfig_allowinvites", "0"),
                ("muc#roomconfig_enablearchiving", "1"),
                ("muc#roomconfig_enablelogging", "0"),
                ("muc#roomconfig_mam", "1"),
                ("mam", "1"),
            ]),
            Self::Monal => Some(&[
                ("muc#roomconfig_persistentroom", "1"),
                ("muc#roomconfig_membersonly", "1"),
                ("muc#roomconfig_whois", "anyone"),
                ("muc#roomconfig_enablelogging", "0"),
                ("muc#roomconfig_changesubject", "0"),
                ("muc#roomconfig_allowinvites", "0"),
                ("muc#roomconfig_getmemberlist", "participant"),
                ("muc#roomconfig_publicroom", "0"),
                ("muc#roomconfig_moderatedroom", "0"),
                ("muc#maxhistoryfetch", "0"),
            ]),
            Self::Gajim => Some(&[
                ("muc#roomconfig_allowinvites", "1"),
                ("muc#roomconfig_allowpm", "anyone"),
                ("muc#roomconfig_changesubject", "1"),
                ("muc#roomconfig_enablelogging", "0"),
                ("muc#roomconfig_membersonly", "1"),
                ("muc#roomconfig_moderatedroom", "0"),
                ("muc#roomconfig_passwordprotectedroom", "0"),
                ("muc#roomconfig_persistentroom", "1"),
                ("muc#roomconfig_publicroom", "0"),
                ("muc#roomconfig_whois", "anyone"),
                ("muc#roomconfig_enablearchiving", "1"),
                ("{http://prosody.im/protocol/muc}roomconfig_allowmemberinvites", "0"),
                ("allow_voice_requests", "0"),
                ("public_list", "0"),
                ("mam", "1"),
            ]),
            Self::Dino => None,
        }
    }

    pub(super) fn invitation(self) -> Invitation {
        match self {
            Self::Conversations => Invitation::MediatedAfterUnban,
            Self::Monal => Invitation::DirectAsMember("<store xmlns='urn:xmpp:hints'/>"),
            Self::Gajim => Invitation::DirectAsMember(""),
            Self::Dino => Invitation::Mediated,
        }
    }

    pub(super) fn paging(self) -> Paging {
        match self {
            Self::Conversations | Self::Monal => Paging::Forward(50),
            Self::Gajim => Paging::Forward(70),
            Self::Dino => Paging::Backward(20),
        }
    }
}
