//! Lists the Openfire defaults and protocols that behave differently in Hearth.
//!
//! Openfire stores only the properties that an administrator has changed, so each check falls back to Openfire's
//! default. The import never applies the suggested commands, because most of them weaken security.

use i18n::{Text, text};
use serde::Serialize;

use crate::openfire::{Report, Snapshot, properties::Properties, tables::Row};

/// The mechanisms that Openfire offers by default and Hearth lacks.
const UNSUPPORTED_MECHANISMS: [&str; 4] = ["DIGEST-MD5", "CRAM-MD5", "GSSAPI", "JIVE-SHAREDSECRET"];
/// Defaults for new rooms on which both servers agree, as `(Openfire property, Hearth property, default)`.
const ROOM_DEFAULTS: [(&str, &str, bool); 7] = [
    ("room.canOccupantsChangeSubject", "muc.default_subject_changes", false),
    ("room.canOccupantsInvite", "muc.default_invites", false),
    ("room.logEnabled", "muc.default_archived", true),
    ("room.membersOnly", "muc.default_members_only", false),
    ("room.moderated", "muc.default_moderated", false),
    ("room.persistent", "muc.default_persistent", false),
    ("room.publicRoom", "muc.default_public", true),
];
/// Default value of Openfire's `xmpp.parser.buffer.size`.
const OPENFIRE_STANZA_BYTES: u64 = 1 << 20;
/// Default and maximum value of `c2s.stanza_bytes`.
const DEFAULT_STANZA_BYTES: u64 = 256 << 10;
const MAX_STANZA_BYTES: u64 = 10 << 20;

/// One way in which Hearth, with its default settings, behaves differently from the imported server.
#[derive(Debug, Serialize)]
pub struct Difference {
    /// Stable identifier for scripts.
    pub id: &'static str,
    /// Explanation for the operator.
    pub description: Text,
    /// Commands that restore Openfire's behavior as far as possible. Empty if no property does.
    pub commands: Vec<String>,
}

/// Collects the differences that apply to one Openfire server.
struct Differences<'a> {
    properties: &'a Properties,
    found: Vec<Difference>,
}

/// Lists the differences, starting with those that keep clients from logging in. `report` supplies the installed
/// plugins.
pub(crate) fn list(snapshot: &Snapshot, report: &Report) -> Result<Vec<Difference>, Text> {
    let mut differences = Differences {
        properties: &snapshot.properties,
        found: Vec::new(),
    };
    if !snapshot.options.compat {
        differences.add_leniency(&report.host);
    }
    differences.add_transport();
    differences.add_login();
    differences.add_registration();
    differences.add_limits();
    differences.add_federation();

    let room_service = RoomService::load_first(snapshot)?;
    differences.add_room_defaults(&room_service);
    differences.add_room_protocol();
    differences.add_archive(report.plugins.keys().any(|name| name.starts_with("monitoring")));
    differences.add_other_protocols();
    Ok(differences.found)
}

impl Differences<'_> {
    fn add_leniency(&mut self, host: &str) {
        let description = text!(
            "Openfire tolerates protocol violations that old apps and scripts rely on, such as a wrong sender or a \
             nonstandard room join, and adds numeric codes to errors. To keep this behavior, import with --compat."
        );
        self.add("leniency", description, &[("compat.openfire_hosts", host)]);
    }

    fn add_transport(&mut self) {
        let properties = self.properties;
        if properties.get("xmpp.client.tls.policy") != Some("required") {
            let description = text!(
                "Openfire lets clients log in without TLS, whereas Hearth requires it. If possible, list only the \
                 networks of the apps that cannot use TLS."
            );
            self.add(
                "client_tls",
                description,
                &[("c2s.plaintext_networks", "0.0.0.0/0,::/0")],
            );
        }

        let http_port = properties
            .get("httpbind.port.plain")
            .and_then(|port| port.parse::<i32>().ok());
        if self.flag("httpbind.enabled", true) && http_port.is_none_or(|port| port > 0) {
            let description = text!(
                "Openfire serves BOSH and WebSocket over plain HTTP. Hearth does so only for its own machine, unless \
                 you change http.listen in hearth.toml and list the clients in c2s.plaintext_networks."
            );
            self.add("plain_http", description, &[]);
        }

        let description = text!(
            "Hearth does not support TLS 1.0 and 1.1, stream compression (XEP-0138), urn:xmpp:sm:2, BOSH script \
             syntax or connection managers."
        );
        self.add("stream_protocols", description, &[]);
    }

    fn add_login(&mut self) {
        let configured = self.properties.list("sasl.mechs");
        let is_offered = |mechanism: &&str| {
            configured.is_empty() || configured.iter().any(|name| name.eq_ignore_ascii_case(mechanism))
        };
        let lost: Vec<&str> = UNSUPPORTED_MECHANISMS.into_iter().filter(is_offered).collect();
        if !lost.is_empty() {
            let mechanisms = lost.join(", ");
            let description = text!(
                "Hearth does not offer these SASL mechanisms: {mechanisms}. Clients that insist on one must switch to \
                 SCRAM or PLAIN."
            );
            self.add("sasl_mechanisms", description, &[]);
        }

        let description = text!(
            "Hearth does not support non-SASL authentication (XEP-0078), streams older than XMPP 1.0, or logging in \
             on behalf of another user."
        );
        self.add("legacy_login", description, &[]);

        let description = text!(
            "Hearth adds downgrade protection (XEP-0474) to SCRAM. A client that rejects unknown SCRAM attributes \
             cannot log in over TCP."
        );
        self.add(
            "scram_attributes",
            description,
            &[("sasl.downgrade_protection", "never")],
        );

        let description = text!(
            "Hearth limits connections and failed logins per IP address. List networks whose users share one IP \
             address in connections.trusted."
        );
        self.add("ip_limits", description, &[]);
    }

    fn add_registration(&mut self) {
        // If the property is stored, the import converts it.
        if !self.properties.is_set("register.inband") {
            let description = text!("Openfire lets anyone register an account. In Hearth, registration is closed.");
            self.add("open_registration", description, &[("registration.enabled", "true")]);
        }

        if self.flag("register.inband", true) {
            let description = text!(
                "Hearth limits how many accounts can be registered, and how many users a new account can contact. A \
                 user who is logged in cannot register further accounts: use the REST API instead."
            );
            let unlimited = [
                ("registration.max_per_ip", "1000000"),
                ("registration.max_per_network", "1000000"),
                ("registration.max_per_hour", "1000000"),
                ("registration.new_account_days", "0"),
            ];
            self.add("registration_limits", description, &unlimited);
        }

        let description = text!("Hearth rejects short new passwords. Imported passwords keep working.");
        self.add("password_policy", description, &[("passwords.min_length", "1")]);
    }

    fn add_limits(&mut self) {
        let description = text!("Openfire does not limit how fast a client sends. Hearth throttles fast senders.");
        self.add("client_rate", description, &[("c2s.bytes_per_second", "0")]);

        let stored_size = self.properties.get("xmpp.parser.buffer.size");
        let stanza_bytes = stored_size
            .and_then(|size| size.parse().ok())
            .unwrap_or(OPENFIRE_STANZA_BYTES);
        if stanza_bytes > DEFAULT_STANZA_BYTES {
            let description = text!("Openfire accepts larger stanzas than Hearth, such as vCards with large photos.");
            let limit = stanza_bytes.min(MAX_STANZA_BYTES).to_string();
            self.add("stanza_size", description, &[("c2s.stanza_bytes", &limit)]);
        }

        let description = text!(
            "Hearth limits the sessions per account, which affects bots that share one. A change requires a restart."
        );
        self.add("session_limit", description, &[("sessions.max_per_account", "100")]);

        let description =
            text!("Hearth limits the number of offline messages, and one sender can use only half of the quota.");
        self.add("offline_quota", description, &[("offline.quota_messages", "1000000")]);

        let description = text!("Hearth limits the members of a room, and the rooms that one account can join.");
        self.add("room_membership", description, &[("muc.max_affiliations", "200000")]);
    }

    fn add_federation(&mut self) {
        if !self.flag("xmpp.server.socket.active", true) {
            return;
        }

        if self.properties.get("xmpp.server.tls.policy") != Some("required") {
            let description = text!("Openfire federates with servers that do not use TLS, whereas Hearth requires it.");
            let settings = [("s2s.tls_required", "false"), ("s2s.certificates_required", "false")];
            self.add("federation_tls", description, &settings);
        }
        if self.flag("xmpp.server.dialback.enabled", true) {
            let description = text!(
                "Openfire accepts Server Dialback (XEP-0220) instead of a valid certificate, whereas Hearth requires \
                 one. To exempt individual domains, use s2s.certificate_exceptions."
            );
            self.add("dialback", description, &[("s2s.certificates_required", "false")]);
        }
        let description = text!(
            "Hearth limits messages and contact requests from remote users who are not contacts. List partner \
             domains and their bots in trust.senders."
        );
        self.add("remote_strangers", description, &[]);
    }

    fn add_room_defaults(&mut self, service: &RoomService) {
        if service.flag("room.canAnyoneDiscoverJID", true) {
            let description = text!(
                "In Openfire, new rooms show occupants' real JIDs to everyone. In Hearth, only moderators see them. \
                 Imported rooms keep their setting."
            );
            self.add("room_real_jids", description, &[("muc.default_non_anonymous", "true")]);
        }

        let changed: Vec<(&str, &str)> = ROOM_DEFAULTS
            .into_iter()
            .filter(|(openfire, _, default)| service.flag(openfire, *default) != *default)
            .map(|(_, hearth, default)| (hearth, if default { "false" } else { "true" }))
            .collect();
        if !changed.is_empty() {
            let description = text!("Your default settings for new rooms are not imported.");
            self.add("room_defaults", description, &changed);
        }

        // Despite the property's name, `true` means that room creation is restricted.
        if !service.flag("create.anyone", false) {
            let description = text!(
                "Openfire lets anyone create any number of rooms. Hearth allows only local users to do so, up to a \
                 limit."
            );
            let settings = [("muc.creation", "everybody"), ("muc.rooms_per_creator", "100000")];
            self.add("room_creation", description, &settings);
        }
    }

    fn add_room_protocol(&mut self) {
        let description = text!(
            "Openfire does not limit the traffic in a room. Hearth throttles local senders, and rejects the excess \
             from remote users and guests."
        );
        let unlimited = [
            ("muc.user_rate_per_second", "100000"),
            ("muc.user_bytes_per_second", "100000000"),
            ("muc.room_rate_per_second", "100000"),
            ("muc.room_bytes_per_second", "100000000"),
        ];
        self.add("room_rate", description, &unlimited);

        let description = text!(
            "Openfire keeps a new room locked until its creator configures it. Hearth opens it after a short wait."
        );
        self.add("room_lock", description, &[("muc.lock_secs", "86400")]);

        let description = text!(
            "Adding a member to a room sends no invitation, invitations do not carry custom payloads, and member \
             lists are visible only to those who may see real JIDs. Room search by XEP-0055 and federated rooms \
             (FMUC) are not supported."
        );
        self.add("room_protocols", description, &[]);
    }

    fn add_archive(&mut self, has_monitoring_plugin: bool) {
        if !self.flag("conversation.messageArchiving", false) {
            let description = text!("Openfire did not archive one-to-one chats, whereas Hearth does.");
            self.add("archiving", description, &[("archive.default", "never")]);
        }
        if !has_monitoring_plugin {
            return;
        }

        let description = text!(
            "Hearth serves history through MAM (mam:0, mam:1 and mam:2), but not through XEP-0136. Archive IDs that \
             apps have saved are not valid after the import, and result counts stop at 1,000."
        );
        self.add("archive_protocols", description, &[]);

        let description = text!("Full-text search in the archive is off, and does not support Lucene operators.");
        self.add("archive_search", description, &[("archive.full_text", "true")]);
    }

    fn add_other_protocols(&mut self) {
        let description = text!(
            "Privacy lists (XEP-0016) can only block JIDs or make a user invisible. Other rules, such as those by \
             group or subscription, are rejected."
        );
        self.add("privacy_lists", description, &[]);

        let description = text!(
            "Messages to nonexistent accounts do not bounce. Messages to the server's domain bounce instead of \
             reaching the administrators."
        );
        self.add("message_routing", description, &[]);

        let description = text!(
            "User search returns at most 50 results, without paging, and is not available to guests or remote users."
        );
        self.add("user_search", description, &[]);

        let description = text!(
            "The upload service uses the subdomain upload instead of httpfileupload. The file transfer proxy runs \
             only if proxy65.listen is set in hearth.toml."
        );
        self.add("file_transfer", description, &[]);

        let description = text!(
            "PubSub allows one subscription per JID and node, and does not support digests, subscription expiry or \
             keyword filters."
        );
        self.add("pubsub", description, &[]);
    }

    /// Adds a difference. `settings` are the Hearth properties and values that restore Openfire's behavior.
    fn add(&mut self, id: &'static str, description: Text, settings: &[(&str, &str)]) {
        let commands = settings
            .iter()
            .map(|(name, value)| format!("hearth property set {name} {value}"))
            .collect();
        self.found.push(Difference {
            id,
            description,
            commands,
        });
    }

    fn flag(&self, name: &str, default: bool) -> bool {
        parse_flag(self.properties.get(name), default)
    }
}

/// The rows of `ofMucServiceProp` for one room service.
struct RoomService(Vec<Row>);

impl RoomService {
    /// Loads the service that Openfire created first. It stands for all of them, because Hearth's defaults for new
    /// rooms are server-wide.
    fn load_first(snapshot: &Snapshot) -> Result<Self, Text> {
        let services = snapshot.tables.load_rows("ofmucservice")?;
        let first = services.iter().filter_map(|row| row.int("serviceid")).min();
        let mut rows = snapshot.tables.load_rows("ofmucserviceprop")?;
        rows.retain(|row| row.int("serviceid") == first);
        Ok(Self(rows))
    }

    fn flag(&self, name: &str, default: bool) -> bool {
        let row = self.0.iter().find(|row| row.text("name") == name);
        parse_flag(row.and_then(|row| row.non_empty("propvalue")), default)
    }
}

fn parse_flag(value: Option<&str>, default: bool) -> bool {
    value.map_or(default, |value| value.eq_ignore_ascii_case("true"))
}
