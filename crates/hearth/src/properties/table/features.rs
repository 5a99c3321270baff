//! Settings of the features.

use ops::{Check, Kind};
use protocol::xep::external_services::ExternalService;
use text::StaticText;

use super::{DAY, Property, SHORT, live, number};

pub(super) static ROWS: &[Property] = &[
    live(
        "roster.max_items",
        number(1..=100_000),
        |s| &mut s.features.roster.max_items,
        StaticText("Contacts in one roster."),
    ),
    live(
        "roster.max_bytes",
        number(16_384..=16_777_216),
        |s| &mut s.features.roster.max_bytes,
        StaticText(
            "Bytes of one roster: the addresses, names and groups of all contacts. Each further group of a contact adds 64.",
        ),
    ),
    live(
        "roster.max_groups",
        number(0..=1000),
        |s| &mut s.features.roster.max_groups,
        StaticText("Groups of one contact."),
    ),
    live(
        "roster.name_bytes",
        number(1..=10_000),
        |s| &mut s.features.roster.name_bytes,
        StaticText("Maximum size of a contact's name and of a group's name, in bytes."),
    ),
    live(
        "roster.max_requests",
        number(1..=10_000),
        |s| &mut s.features.roster.max_requests,
        StaticText(
            "Contact requests from strangers that may wait for an account's answer; more are refused. Other servers may \
             use three quarters, one domain a fifth.",
        ),
    ),
    live(
        "roster.request_bytes",
        number(256..=65_536),
        |s| &mut s.features.roster.request_bytes,
        StaticText(
            "Maximum bytes of a contact request that is stored in full; a larger one is stored without its content.",
        ),
    ),
    live(
        "roster.max_asks",
        number(1..=100_000),
        |s| &mut s.features.roster.max_asks,
        StaticText("Contact requests of one account that may wait for an answer."),
    ),
    live(
        "trust.senders",
        Kind::List(SENDERS),
        |s| &mut s.router.trust.senders,
        StaticText(
            "Addresses and domains that are strangers to nobody, such as bots and the server of a partner. A domain does \
             not include its subdomains.",
        ),
    ),
    live(
        "trust.iq_senders",
        Kind::Choice(&["contacts", "usual", "everybody"]),
        |s| &mut s.router.trust.iq_senders,
        StaticText(
            "Senders whose requests (IQs) reach a user's client, such as calls and file transfers. usual: contacts, users \
             of the same host, and others who cannot have guessed the client's address.",
        ),
    ),
    live(
        "trust.iq_recipients",
        Kind::List(SENDERS),
        |s| &mut s.router.trust.iq_recipients,
        StaticText(
            "Accounts and hosts whose clients get requests (IQs) from everybody, such as bots. Everybody can then find \
             out whether they are online.",
        ),
    ),
    live(
        "offline.policy",
        Kind::Choice(&["store-or-bounce", "always", "store-or-drop", "bounce", "drop"]),
        |s| &mut s.features.offline.policy,
        StaticText(
            "Messages that no session of the account accepts are stored up to the quota. Beyond it, they are returned \
             (store-or-bounce) or discarded (store-or-drop). always ignores the quota; bounce and drop store nothing.",
        ),
    ),
    live(
        "offline.quota_messages",
        number(1..=1_000_000),
        |s| &mut s.features.offline.max_messages,
        StaticText(
            "Messages stored for one account: offline messages, and those that its clients have not acknowledged. One \
             sender may use half of this number, strangers of other servers a quarter, those of one domain a twentieth.",
        ),
    ),
    live(
        "offline.quota_bytes",
        number(1024..=1_073_741_824),
        |s| &mut s.features.offline.max_bytes,
        StaticText("Bytes of the messages stored for one account. They are divided like their number."),
    ),
    live(
        "archive.enabled",
        Kind::Bool,
        |s| &mut s.features.archive.is_enabled,
        StaticText(
            "Whether the messages of users are archived, so that all their devices have the same conversations \
             (XEP-0313).",
        ),
    ),
    live(
        "archive.default",
        Kind::Choice(&["always", "never", "roster"]),
        |s| &mut s.features.archive.default,
        StaticText(
            "Default for users who have not set what to archive. always: all messages; never: no messages; roster: \
             messages with contacts.",
        ),
    ),
    live(
        "archive.keep_days",
        number(0..=36_500),
        |s| &mut s.features.archive.limits.max_days,
        StaticText(
            "Age at which messages are deleted from the archives permanently. Hosts and accounts may have limits of \
             their own. 0: never.",
        ),
    ),
    live(
        "archive.max_messages",
        number(0..=100_000_000),
        |s| &mut s.features.archive.limits.max_messages,
        StaticText(
            "Maximum number of messages in the archive of one account. The oldest messages are deleted first. Hosts \
             and accounts may have limits of their own. 0: no limit.",
        ),
    ),
    live(
        "archive.max_bytes",
        number(0..=1 << 40),
        |s| &mut s.features.archive.max_bytes,
        StaticText(
            "Maximum size of the archive of one account, in bytes, without the messages of strangers. The oldest \
             messages are deleted as new ones arrive. 0: no limit.",
        ),
    ),
    live(
        "archive.stranger_bytes",
        number(1 << 20..=1 << 40),
        |s| &mut s.features.archive.stranger_bytes,
        StaticText(
            "Maximum size of the messages of strangers in the archive of one account, in bytes. One remote domain or \
             local account gets a quarter of it. Those with the most lose their oldest messages.",
        ),
    ),
    live(
        "archive.room_max_bytes",
        number(0..=1 << 40),
        |s| &mut s.features.archive.room_max_bytes,
        StaticText(
            "Maximum size of the archive of one room, in bytes, without the messages of strangers. The oldest \
             messages are deleted as new ones arrive. 0: no limit.",
        ),
    ),
    live(
        "archive.room_stranger_bytes",
        number(1 << 20..=1 << 40),
        |s| &mut s.features.archive.room_stranger_bytes,
        StaticText(
            "Maximum size of the messages in the archive of one room that are from users of other domains who are no \
             members, in bytes. One domain gets a quarter of it. Those with the most lose their oldest messages.",
        ),
    ),
    live(
        "archive.page_messages",
        number(10..=1000),
        |s| &mut s.features.archive.page_messages,
        StaticText("Maximum number of messages in one answer to a client that reads an archive."),
    ),
    live(
        "archive.full_text",
        Kind::Bool,
        |s| &mut s.features.archive.has_full_text,
        StaticText(
            "Whether users can search their archives for words (XEP-0431). The index of words needs about as much \
             space as the messages. Encrypted messages are not found.",
        ),
    ),
    live(
        "multicast.max_recipients",
        number(0..=1000),
        |s| &mut s.features.multicast.max_recipients,
        StaticText("Recipients that a client may list in one message (XEP-0033). 0: clients cannot do this."),
    ),
    live(
        "push.message_text",
        Kind::Choice(&["none", "placeholder", "full"]),
        |s| &mut s.features.push.message_text,
        StaticText(
            "Text of the last message in push notifications (XEP-0357), which the provider of the app can read. Some apps \
             for iOS show a notification at once only if it has a text; placeholder sends \"New message\".",
        ),
    ),
    live(
        "push.sender",
        Kind::Bool,
        |s| &mut s.features.push.has_sender,
        StaticText("Whether push notifications contain the address of the sender."),
    ),
    live(
        "blocking.max_items",
        number(1..=100_000),
        |s| &mut s.features.blocking.max_items,
        StaticText("Addresses on one block list (XEP-0191)."),
    ),
    live(
        "blocking.max_bytes",
        number(4096..=16_777_216),
        |s| &mut s.features.blocking.max_bytes,
        StaticText("Bytes of all addresses on one block list."),
    ),
    live(
        "vcard.max_bytes",
        number(1024..=1_048_576),
        |s| &mut s.features.vcard.max_bytes,
        StaticText("Bytes of one vCard, photo included (XEP-0054)."),
    ),
    live(
        "vcard.audience",
        Kind::Choice(&["contacts", "everybody"]),
        |s| &mut s.features.vcard.audience,
        StaticText(
            "Who may see an account's vCard. With everybody, strangers can find out that an account with a vCard \
             exists.",
        ),
    ),
    live(
        "search.enabled",
        Kind::Bool,
        |s| &mut s.features.search.is_enabled,
        StaticText(
            "Whether users find each other by the names of their accounts and by those in their vCards (XEP-0055).",
        ),
    ),
    live(
        "private.max_bytes",
        number(1024..=16_777_216),
        |s| &mut s.features.private.max_bytes,
        StaticText("Bytes of all private XML of one account (XEP-0049)."),
    ),
    live(
        "version.shown",
        Kind::Bool,
        |s| &mut s.features.version.is_shown,
        StaticText("Whether the server reports its version, not only its name (XEP-0092)."),
    ),
    live(
        "contacts.abuse",
        Kind::List(URIS),
        |s| &mut s.features.contacts.abuse,
        StaticText("Addresses for abuse reports (XEP-0157)."),
    ),
    live(
        "contacts.admin",
        Kind::List(URIS),
        |s| &mut s.features.contacts.admin,
        StaticText("Addresses of the administrators (XEP-0157)."),
    ),
    live(
        "contacts.feedback",
        Kind::List(URIS),
        |s| &mut s.features.contacts.feedback,
        StaticText("Addresses for feedback about this server (XEP-0157)."),
    ),
    live(
        "contacts.sales",
        Kind::List(URIS),
        |s| &mut s.features.contacts.sales,
        StaticText("Addresses for sales (XEP-0157)."),
    ),
    live(
        "contacts.security",
        Kind::List(URIS),
        |s| &mut s.features.contacts.security,
        StaticText("Addresses for security reports (XEP-0157)."),
    ),
    live(
        "contacts.status",
        Kind::List(URIS),
        |s| &mut s.features.contacts.status,
        StaticText("Addresses of this server's status page (XEP-0157)."),
    ),
    live(
        "contacts.support",
        Kind::List(URIS),
        |s| &mut s.features.contacts.support,
        StaticText("Addresses for support (XEP-0157)."),
    ),
    live(
        "outage_status.files",
        Kind::List(WEB_ADDRESSES),
        |s| &mut s.features.outage_status.files,
        StaticText(
            "Addresses of JSON files in which clients read about an outage when they cannot connect (XEP-0455). The \
             files belong on another machine.",
        ),
    ),
    live(
        "external_services.servers",
        Kind::List(CALL_SERVERS),
        |s| &mut s.features.external_services.servers,
        StaticText(
            "STUN and TURN servers that clients use for calls, for example \"turn:turn.example.org\" (XEP-0215). Only \
             users of this server can read this list.",
        ),
    ),
    live(
        "external_services.secret",
        Kind::Text(SHORT),
        |s| &mut s.features.external_services.secret,
        StaticText(
            "Secret that the TURN servers share with this server, as coturn's static-auth-secret. Empty: they need no \
             credentials.",
        ),
    ),
    live(
        "external_services.credentials_secs",
        number(60..=7 * DAY),
        |s| &mut s.features.external_services.credentials_lifetime,
        StaticText("Time for which a client can use the credentials for the TURN servers."),
    ),
    live(
        "registration.password_change",
        Kind::Bool,
        |s| &mut s.features.registration.password_change,
        StaticText("Whether accounts may change their password themselves (XEP-0077)."),
    ),
    live(
        "registration.account_removal",
        Kind::Bool,
        |s| &mut s.features.registration.account_removal,
        StaticText("Whether accounts may remove themselves (XEP-0077)."),
    ),
    live(
        "devices.keep_days",
        number(0..=3650),
        |s| &mut s.features.devices.keep_days,
        StaticText(
            "Days that a device which is not used stays in the list of its account (XEP-0494). 0: no devices are stored, \
             and there is no list.",
        ),
    ),
    live(
        "greetings.welcome_message",
        Kind::Text(MESSAGE),
        |s| &mut s.features.greetings.welcome_message,
        StaticText("Message for new users, when they are online for the first time."),
    ),
    live(
        "greetings.message_of_the_day",
        Kind::Text(MESSAGE),
        |s| &mut s.features.greetings.message_of_the_day,
        StaticText(
            "Message that each user gets one time: now if the user is online, otherwise as soon as the user is online.",
        ),
    ),
];

const MESSAGE: Check = Check {
    allowed: StaticText("texts of up to 8000 characters"),
    is_allowed: |text| {
        let is_control = |character: char| character.is_control() && !matches!(character, '\r' | '\n' | '\t');
        text.chars().count() <= 8000 && !text.contains(is_control)
    },
};

const SENDERS: Check = Check {
    allowed: StaticText("addresses without a resource, and domains"),
    is_allowed: |text| text.parse::<protocol::Jid>().is_ok_and(|jid| jid.is_bare()),
};

const URIS: Check = Check {
    allowed: StaticText("addresses that begin with xmpp:, mailto:, https:, http: or tel:"),
    is_allowed: |text| {
        let is_uri = ["xmpp:", "mailto:", "https:", "http:", "tel:"]
            .iter()
            .any(|scheme| text.starts_with(scheme));
        is_uri && text.len() <= 1000 && !text.contains(|character: char| character.is_control() || character == ' ')
    },
};

const WEB_ADDRESSES: Check = Check {
    allowed: StaticText("addresses that begin with https: or http:"),
    is_allowed: |text| {
        let is_web = text.starts_with("https://") || text.starts_with("http://");
        is_web && text.len() <= 1000 && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
};

const CALL_SERVERS: Check = Check {
    allowed: StaticText("addresses as \"turn:turn.example.org:3478?transport=udp\", with turn, turns, stun or stuns"),
    is_allowed: |text| text.parse::<ExternalService>().is_ok(),
};
