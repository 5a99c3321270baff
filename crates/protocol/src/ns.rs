//! XML namespaces, named after their specifications.

/// Content namespace for client streams (RFC 6120 §4.8.2). In memory, all other content namespaces are normalized to
/// this one.
pub const CLIENT: &str = "jabber:client";
/// Content namespace for server-to-server streams (RFC 6120 §4.8.2).
pub const SERVER: &str = "jabber:server";
/// Content namespace for external component streams (XEP-0114).
pub const COMPONENT: &str = "jabber:component:accept";
/// Stream elements such as `<stream:stream>` (RFC 6120 §4.8.1).
pub const STREAM: &str = "http://etherx.jabber.org/streams";
/// WebSocket stream framing (RFC 7395 §3.4).
pub const FRAMING: &str = "urn:ietf:params:xml:ns:xmpp-framing";
/// Stream error conditions (RFC 6120 §4.9.2).
pub const STREAM_ERRORS: &str = "urn:ietf:params:xml:ns:xmpp-streams";
/// Stanza error conditions (RFC 6120 §8.3.2).
pub const STANZA_ERRORS: &str = "urn:ietf:params:xml:ns:xmpp-stanzas";
/// STARTTLS (RFC 6120 §5).
pub const TLS: &str = "urn:ietf:params:xml:ns:xmpp-tls";
/// SASL (RFC 6120 §6).
pub const SASL: &str = "urn:ietf:params:xml:ns:xmpp-sasl";
/// Resource binding (RFC 6120 §7).
pub const BIND: &str = "urn:ietf:params:xml:ns:xmpp-bind";
/// Session establishment, kept as a no-op for old clients (RFC 3921 §3).
pub const SESSION: &str = "urn:ietf:params:xml:ns:xmpp-session";
/// Rosters (RFC 6121 §2).
pub const ROSTER: &str = "jabber:iq:roster";
/// Stream feature for roster versioning (RFC 6121 §2.6).
pub const ROSTER_VERSIONING: &str = "urn:xmpp:features:rosterver";
/// Stream feature for subscription pre-approval (RFC 6121 §3.4).
pub const PRE_APPROVAL: &str = "urn:xmpp:features:pre-approval";
/// XEP-0012: Last Activity.
pub const LAST_ACTIVITY: &str = "jabber:iq:last";
/// XEP-0013: Flexible Offline Message Retrieval. Also the disco node that lists offline messages.
pub const OFFLINE: &str = "http://jabber.org/protocol/offline";
/// XEP-0016: Privacy Lists.
pub const PRIVACY_LISTS: &str = "jabber:iq:privacy";
/// XEP-0030: Service Discovery, info queries.
pub const DISCO_INFO: &str = "http://jabber.org/protocol/disco#info";
/// XEP-0030: Service Discovery, items queries.
pub const DISCO_ITEMS: &str = "http://jabber.org/protocol/disco#items";
/// XEP-0004: Data Forms.
pub const DATA_FORMS: &str = "jabber:x:data";
/// XEP-0033: Extended Stanza Addressing.
pub const ADDRESSES: &str = "http://jabber.org/protocol/address";
/// XEP-0045: Multi-User Chat, join requests.
pub const MUC: &str = "http://jabber.org/protocol/muc";
/// XEP-0045: occupant information and invitations.
pub const MUC_USER: &str = "http://jabber.org/protocol/muc#user";
/// XEP-0045: moderator and admin requests.
pub const MUC_ADMIN: &str = "http://jabber.org/protocol/muc#admin";
/// XEP-0045: room owner requests.
pub const MUC_OWNER: &str = "http://jabber.org/protocol/muc#owner";
/// XEP-0049: Private XML Storage.
pub const PRIVATE: &str = "jabber:iq:private";
/// XEP-0054: vcard-temp.
pub const VCARD: &str = "vcard-temp";
/// XEP-0048: Bookmarks. Also the PEP node name.
pub const LEGACY_BOOKMARKS: &str = "storage:bookmarks";
/// XEP-0059: Result Set Management.
pub const RSM: &str = "http://jabber.org/protocol/rsm";
/// XEP-0060: Publish-Subscribe.
pub const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// XEP-0060: PubSub node owner requests.
pub const PUBSUB_OWNER: &str = "http://jabber.org/protocol/pubsub#owner";
/// XEP-0060: notifications.
pub const PUBSUB_EVENT: &str = "http://jabber.org/protocol/pubsub#event";
/// XEP-0060: application-specific errors.
pub const PUBSUB_ERRORS: &str = "http://jabber.org/protocol/pubsub#errors";
/// XEP-0050: Ad-Hoc Commands. Also the disco node that lists the commands.
pub const COMMANDS: &str = "http://jabber.org/protocol/commands";
/// XEP-0124: the `<body/>` wrapper around BOSH requests and responses.
pub const BOSH: &str = "http://jabber.org/protocol/httpbind";
/// XEP-0133: Service Administration. Also the prefix of its command nodes.
pub const ADMIN: &str = "http://jabber.org/protocol/admin";
/// XEP-0055: Jabber Search.
pub const SEARCH: &str = "jabber:iq:search";
/// Openfire's nonstandard query for shared group names.
pub const SHARED_GROUPS: &str = "http://www.jivesoftware.org/protocol/sharedgroup";
/// XEP-0065: SOCKS5 Bytestreams.
pub const BYTESTREAMS: &str = "http://jabber.org/protocol/bytestreams";
/// XEP-0077: In-Band Registration.
pub const REGISTER: &str = "jabber:iq:register";
/// XEP-0077: stream feature for in-band registration.
pub const REGISTER_FEATURE: &str = "http://jabber.org/features/iq-register";
/// XEP-0084: User Avatar, image data. Also the PEP node name.
pub const AVATAR_DATA: &str = "urn:xmpp:avatar:data";
/// XEP-0084: User Avatar, metadata. Also the PEP node name.
pub const AVATAR_METADATA: &str = "urn:xmpp:avatar:metadata";
/// XEP-0085: Chat State Notifications.
pub const CHAT_STATES: &str = "http://jabber.org/protocol/chatstates";
/// XEP-0092: Software Version.
pub const VERSION: &str = "jabber:iq:version";
/// XEP-0115: Entity Capabilities.
pub const CAPS: &str = "http://jabber.org/protocol/caps";
/// XEP-0131: Stanza Headers and Internet Metadata.
pub const HEADERS: &str = "http://jabber.org/protocol/shim";
/// XEP-0153: vCard-Based Avatars, the avatar hash in presence.
pub const VCARD_UPDATE: &str = "vcard-temp:x:update";
/// XEP-0157: form type for server contact addresses.
pub const SERVER_INFO: &str = "http://jabber.org/network/serverinfo";
/// XEP-0184: Message Delivery Receipts.
pub const RECEIPTS: &str = "urn:xmpp:receipts";
/// XEP-0191: Blocking Command.
pub const BLOCKING: &str = "urn:xmpp:blocking";
/// XEP-0191: application-specific errors.
pub const BLOCKING_ERRORS: &str = "urn:xmpp:blocking:errors";
/// XEP-0198: Stream Management.
pub const STREAM_MANAGEMENT: &str = "urn:xmpp:sm:3";
/// XEP-0199: XMPP Ping.
pub const PING: &str = "urn:xmpp:ping";
/// XEP-0202: Entity Time.
pub const TIME: &str = "urn:xmpp:time";
/// XEP-0203: Delayed Delivery.
pub const DELAY: &str = "urn:xmpp:delay";
/// XEP-0215: External Service Discovery.
pub const EXTERNAL_SERVICES: &str = "urn:xmpp:extdisco:2";
/// XEP-0215 up to version 0.6, which Jitsi Meet and older libraries use.
pub const EXTERNAL_SERVICES_1: &str = "urn:xmpp:extdisco:1";
/// XEP-0220: Server Dialback.
pub const DIALBACK: &str = "jabber:server:dialback";
/// XEP-0220: stream feature for Server Dialback.
pub const DIALBACK_FEATURE: &str = "urn:xmpp:features:dialback";
/// XEP-0227: Portable Import/Export Format for XMPP-IM Servers.
pub const PORTABLE: &str = "urn:xmpp:pie:0";
/// XEP-0227: a user's message archive.
pub const PORTABLE_ARCHIVE: &str = "urn:xmpp:pie:0#mam";
/// XEP-0227: the early draft namespace, used by Openfire's export plugin.
pub const PORTABLE_DRAFT: &str = "http://www.xmpp.org/extensions/xep-0227.html#ns";
/// XML Inclusions (XInclude) 1.0, which XEP-0227 uses to split a document across files.
pub const XINCLUDE: &str = "http://www.w3.org/2001/XInclude";
/// XEP-0206: XMPP-specific attributes on the BOSH `<body/>`.
pub const XBOSH: &str = "urn:xmpp:xbosh";
/// XEP-0232: form type for software information.
pub const SOFTWARE_INFO: &str = "urn:xmpp:dataforms:softwareinfo";
/// XEP-0280: Message Carbons.
pub const CARBONS: &str = "urn:xmpp:carbons:2";
/// XEP-0249: Direct MUC Invitations.
pub const CONFERENCE: &str = "jabber:x:conference";
/// XEP-0292: the PEP node that holds an account's vCard4.
pub const VCARD4_NODE: &str = "urn:xmpp:vcard4";
/// XEP-0292: vCard4 over XMPP (RFC 6351).
pub const VCARD4: &str = "urn:ietf:params:xml:ns:vcard-4.0";
/// XEP-0297: Stanza Forwarding.
pub const FORWARD: &str = "urn:xmpp:forward:0";
/// XEP-0300: Use of Cryptographic Hash Functions in XMPP.
pub const HASHES: &str = "urn:xmpp:hashes:2";
/// XEP-0313: Message Archive Management.
pub const MAM: &str = "urn:xmpp:mam:2";
/// XEP-0313: the namespace without its version number, for matching any version.
pub const MAM_PREFIX: &str = "urn:xmpp:mam:";
/// XEP-0333: Displayed Markers.
pub const MARKERS: &str = "urn:xmpp:chat-markers:0";
/// XEP-0334: Message Processing Hints.
pub const HINTS: &str = "urn:xmpp:hints";
/// XEP-0352: Client State Indication.
pub const CLIENT_STATE: &str = "urn:xmpp:csi:0";
/// XEP-0353: Jingle Message Initiation, without the version number, for matching any version.
pub const JINGLE_MESSAGE_PREFIX: &str = "urn:xmpp:jingle-message:";
/// XEP-0357: Push Notifications.
pub const PUSH: &str = "urn:xmpp:push:0";
/// XEP-0359: Unique and Stable Stanza IDs.
pub const STANZA_IDS: &str = "urn:xmpp:sid:0";
/// XEP-0363: HTTP File Upload.
pub const HTTP_UPLOAD: &str = "urn:xmpp:http:upload:0";
/// XEP-0363 before version 0.3.
pub const LEGACY_HTTP_UPLOAD: &str = "urn:xmpp:http:upload";
/// XEP-0356: Privileged Entity.
pub const PRIVILEGE: &str = "urn:xmpp:privilege:2";
/// Hearth extension: `<post nick='…'/>` marks a room message from an API client that is not an occupant. Rooms honor it
/// only if the sender is a local bare JID. XMPP clients send from a full JID, so they cannot use it.
pub const ROOM_POST: &str = "urn:hearth:post";
/// XEP-0071: XHTML-IM.
pub const XHTML_IM: &str = "http://jabber.org/protocol/xhtml-im";
/// XEP-0066: Out of Band Data.
pub const OUT_OF_BAND: &str = "jabber:x:oob";
/// XEP-0379: Pre-Authenticated Roster Subscription.
pub const PRE_AUTH: &str = "urn:xmpp:pars:0";
/// XEP-0377: Spam Reporting.
pub const REPORTS: &str = "urn:xmpp:reporting:1";
/// XEP-0380: Explicit Message Encryption.
pub const ENCRYPTION: &str = "urn:xmpp:eme:0";
/// XEP-0386: Bind 2.
pub const BIND2: &str = "urn:xmpp:bind:0";
/// XEP-0388: Extensible SASL Profile.
pub const SASL2: &str = "urn:xmpp:sasl:2";
/// XEP-0401: Ad-hoc Account Invitation Generation, form type for command results.
pub const INVITATION: &str = "urn:xmpp:invite#invitation";
/// XEP-0317: Hats.
pub const HATS: &str = "urn:xmpp:hats:0";
/// XEP-0421: Anonymous unique occupant identifiers for MUCs.
pub const OCCUPANT_ID: &str = "urn:xmpp:occupant-id:0";
/// XEP-0424: Message Retraction.
pub const RETRACT: &str = "urn:xmpp:message-retract:1";
/// XEP-0425: Moderated Message Retraction.
pub const MODERATE: &str = "urn:xmpp:message-moderate:1";
/// XEP-0424 before version 0.4.
pub const LEGACY_RETRACT: &str = "urn:xmpp:message-retract:0";
/// XEP-0425 before version 0.3.
pub const LEGACY_MODERATE: &str = "urn:xmpp:message-moderate:0";
/// XEP-0422: Message Fastening. Legacy retractions and moderations use it to identify the target message.
pub const FASTEN: &str = "urn:xmpp:fasten:0";
/// XEP-0428: Fallback Indication.
pub const FALLBACK: &str = "urn:xmpp:fallback:0";
/// XEP-0390: Entity Capabilities 2.0.
pub const CAPS2: &str = "urn:xmpp:caps";
/// XEP-0402: PEP Native Bookmarks. Also the PEP node name.
pub const BOOKMARKS: &str = "urn:xmpp:bookmarks:1";
/// XEP-0431: Full Text Search in MAM.
pub const FULL_TEXT: &str = "urn:xmpp:fulltext:0";
/// XEP-0433: Extended Channel Search.
pub const CHANNEL_SEARCH: &str = "urn:xmpp:channel-search:0:search";
/// XEP-0440: SASL Channel-Binding Type Capability.
pub const CHANNEL_BINDING: &str = "urn:xmpp:sasl-cb:0";
/// XEP-0444: Message Reactions.
pub const REACTIONS: &str = "urn:xmpp:reactions:0";
/// XEP-0445: Pre-Authenticated In-Band Registration.
pub const REGISTER_TOKEN: &str = "urn:xmpp:ibr-token:0";
/// First draft of XEP-0445, whose stream feature some clients look for.
pub const REGISTER_TOKEN_DRAFT: &str = "urn:xmpp:invite";
/// XEP-0455: form type for service status URLs.
pub const OUTAGE_STATUS: &str = "urn:xmpp:sos:0";
/// XEP-0478: Stream Limits Advertisement.
pub const STREAM_LIMITS: &str = "urn:xmpp:stream-limits:0";
/// XEP-0480: SASL Upgrade Tasks.
pub const SASL_UPGRADE: &str = "urn:xmpp:sasl:upgrade:0";
/// XEP-0484: Fast Authentication Streamlining Tokens.
pub const FAST: &str = "urn:xmpp:fast:0";
/// XEP-0494: Client Access Management.
pub const CLIENT_ACCESS: &str = "urn:xmpp:cam:0";
/// XEP-0490: Message Displayed Synchronization. Also the PEP node name.
pub const DISPLAYED: &str = "urn:xmpp:mds:displayed:0";
/// XEP-0490: the feature that advertises server assist.
pub const DISPLAYED_SERVER_ASSIST: &str = "urn:xmpp:mds:server-assist:0";
/// `xml:` attributes such as `xml:lang`.
pub const XML: &str = "http://www.w3.org/XML/1998/namespace";
