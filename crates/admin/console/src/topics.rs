//! Groups properties into task-oriented topics for the Properties pages.

use crate::language::Label;

/// A group of properties that are edited in one form.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Topic {
    /// The last segment of the topic's URL path.
    pub(crate) slug: &'static str,
    pub(crate) title: Label,
    /// A one-line description.
    pub(crate) description: Label,
    /// Property name prefixes. A property belongs to the topic with the longest matching prefix.
    prefixes: &'static [&'static str],
}

/// All topics, in display order. The last one is the catch-all.
pub(crate) const TOPICS: &[Topic] = &[
    Topic {
        slug: "registration",
        title: Label("New accounts"),
        description: Label("Who can register an account."),
        prefixes: &["registration.", "invitations.", "accounts.reject_lookalikes"],
    },
    Topic {
        slug: "login",
        title: Label("Passwords and login"),
        description: Label("Password policy and authentication methods."),
        prefixes: &[
            "passwords.",
            "registration.password_change",
            "fast.",
            "sasl.",
            "c2s.allowed",
            "compat.",
        ],
    },
    Topic {
        slug: "guessing",
        title: Label("Brute-force protection"),
        description: Label("When failed logins are throttled and IP addresses are blocked."),
        prefixes: &["lockout.", "c2s.max_auth_attempts"],
    },
    Topic {
        slug: "about",
        title: Label("Branding"),
        description: Label("Name, color and logo, greetings, contact details, and outage notices."),
        prefixes: &["branding.", "greetings.", "contacts.", "outage_status.", "provider."],
    },
    Topic {
        slug: "privacy",
        title: Label("Privacy"),
        description: Label("What information strangers can see."),
        prefixes: &["vcard.audience", "search.", "trust.", "version."],
    },
    Topic {
        slug: "offline",
        title: Label("Offline messages and notifications"),
        description: Label("Offline storage and push notifications."),
        prefixes: &["offline.", "push."],
    },
    Topic {
        slug: "archive",
        title: Label("Message archive"),
        description: Label("Which conversations are archived, and their retention period."),
        prefixes: &["archive."],
    },
    Topic {
        slug: "rooms",
        title: Label("Chat rooms"),
        description: Label("Room creation, rate limits and message retention."),
        prefixes: &["muc."],
    },
    Topic {
        slug: "domains",
        title: Label("Federation"),
        description: Label(
            "Whether users can chat with users on remote servers, and how those servers are authenticated.",
        ),
        prefixes: &["s2s.", "components."],
    },
    Topic {
        slug: "files",
        title: Label("File sharing"),
        description: Label("Upload permissions, quotas and storage."),
        prefixes: &["files.", "proxy65."],
    },
    Topic {
        slug: "calls",
        title: Label("Calls"),
        description: Label("STUN and TURN servers that clients use for calls."),
        prefixes: &["external_services."],
    },
    Topic {
        slug: "publishing",
        title: Label("PubSub"),
        description: Label("Data that accounts publish to their contacts or to everyone, such as avatars and keys."),
        prefixes: &["pubsub."],
    },
    Topic {
        slug: "limits",
        title: Label("Account limits"),
        description: Label("How much data each account can store."),
        prefixes: &["roster.", "multicast.", "blocking.", "vcard.", "private."],
    },
    Topic {
        slug: "resources",
        title: Label("Multiple devices"),
        description: Label("Concurrent sessions and the device list for each account."),
        prefixes: &["sessions.max_per_account", "c2s.conflict_policy", "devices."],
    },
    Topic {
        slug: "encryption",
        title: Label("Encryption"),
        description: Label("TLS requirements for client connections."),
        prefixes: &["tls.", "c2s.tls_required", "c2s.plaintext_networks"],
    },
    Topic {
        slug: "connections",
        title: Label("Connections and load"),
        description: Label("Connection, traffic and memory limits."),
        prefixes: &["connections.", "c2s.", "sessions.", "accounts.", "sasl.password_queue"],
    },
    Topic {
        slug: "resuming",
        title: Label("Timeouts and resumption"),
        description: Label(
            "How long the server waits for a slow or disconnected client, and what it queues in the meantime.",
        ),
        prefixes: &[
            "sm.",
            "csi.",
            "bosh.",
            "c2s.idle_timeout_secs",
            "c2s.ping_timeout_secs",
            "c2s.negotiation_secs",
            "c2s.write_timeout_secs",
            "c2s.stanza_timeout_secs",
        ],
    },
    Topic {
        slug: "proxies",
        title: Label("Reverse proxy and URLs"),
        description: Label("Trusted reverse proxies, and how browsers reach this server."),
        prefixes: &["http.", "proxy_protocol."],
    },
    Topic {
        slug: "cluster",
        title: Label("Clustering"),
        description: Label("Node discovery, membership and timeouts."),
        prefixes: &["cluster."],
    },
    Topic {
        slug: "acme",
        title: Label("Automatic certificates (ACME)"),
        description: Label(
            "The CA, such as Let’s Encrypt, and which hosts get certificates. See the Certificates page for their \
             status.",
        ),
        prefixes: &["acme."],
    },
    Topic {
        slug: "events",
        title: Label("Events"),
        description: Label("Event retention for webhooks and feeds."),
        prefixes: &["events."],
    },
    Topic {
        slug: "mail",
        title: Label("Email"),
        description: Label("The mail server that sends warnings and password reset links."),
        prefixes: &["mail."],
    },
    Topic {
        slug: "backup",
        title: Label("Backups"),
        description: Label("Backup schedule and destination."),
        prefixes: &["backup."],
    },
    Topic {
        slug: "administration",
        title: Label("Administration"),
        description: Label("The admin console, and retention of the audit log, property history and delivery traces."),
        prefixes: &[
            "console.",
            "openfire_api.",
            "database.",
            "audit.",
            "trace.",
            "self_test.",
            "properties.",
        ],
    },
    Topic {
        slug: "sources",
        title: Label("Authentication backends (raw JSON)"),
        description: Label("To edit a backend in a form, use the Authentication backends page."),
        prefixes: &["auth_backends.", "ldap."],
    },
    Topic {
        slug: "more",
        title: Label("Miscellaneous"),
        description: Label("All other properties."),
        prefixes: &[""],
    },
];

impl Topic {
    /// Looks up a topic by its slug.
    pub(crate) fn find(slug: &str) -> Option<&'static Self> {
        TOPICS.iter().find(|topic| topic.slug == slug)
    }

    /// Returns the topic that a property belongs to.
    pub(crate) fn for_property(name: &str) -> &'static Self {
        let longest_match = |topic: &Self| {
            let prefixes = topic.prefixes.iter().filter(|prefix| name.starts_with(**prefix));
            prefixes.map(|prefix| prefix.len()).max()
        };
        let last = &TOPICS[TOPICS.len() - 1];
        TOPICS
            .iter()
            .filter_map(|topic| longest_match(topic).map(|length| (length, topic)))
            .max_by_key(|(length, _)| *length)
            .map_or(last, |(_, topic)| topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_prefix_selects_topic() {
        for (name, slug) in [
            ("c2s.idle_timeout_secs", "resuming"),
            ("c2s.burst_bytes", "connections"),
            ("c2s.conflict_policy", "resources"),
            ("sessions.max_per_account", "resources"),
            ("lockout.exempt", "guessing"),
            ("offline.policy", "offline"),
            ("muc.creation", "rooms"),
            ("nothing.known", "more"),
        ] {
            assert_eq!(Topic::for_property(name).slug, slug, "{name}");
            assert!(Topic::find(slug).is_some());
        }
    }

    #[test]
    fn raw_backend_topic_follows_common_topics() {
        assert_eq!(
            TOPICS[TOPICS.len() - 2].slug,
            Topic::for_property("auth_backends.list").slug
        );
    }
}
