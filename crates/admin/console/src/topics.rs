//! Groups of properties for the settings pages, by what people want to do.

use crate::language::Label;

/// A group of settings that share a form.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Topic {
    /// Last part of its page's path.
    pub(crate) slug: &'static str,
    pub(crate) title: Label,
    /// Short description.
    pub(crate) about: Label,
    /// Prefixes of its properties' names. The longest matching prefix decides.
    prefixes: &'static [&'static str],
}

/// All topics. The last one has the properties that match no other topic.
pub(crate) const TOPICS: &[Topic] = &[
    Topic {
        slug: "registration",
        title: Label("New accounts"),
        about: Label("Who can get an account here."),
        prefixes: &["registration.", "invitations.", "accounts.reject_lookalikes"],
    },
    Topic {
        slug: "login",
        title: Label("Passwords and login"),
        about: Label("Password rules and login methods."),
        prefixes: &[
            "passwords.",
            "registration.password_change",
            "fast.",
            "sasl.",
            "c2s.allowed",
        ],
    },
    Topic {
        slug: "guessing",
        title: Label("Password guessing"),
        about: Label("When logins are delayed, and addresses blocked."),
        prefixes: &["lockout.", "c2s.max_auth_attempts"],
    },
    Topic {
        slug: "about",
        title: Label("Information for users"),
        about: Label("Name, colour and logo, greetings, contact addresses, and news about outages."),
        prefixes: &["branding.", "greetings.", "contacts.", "outage_status.", "provider."],
    },
    Topic {
        slug: "privacy",
        title: Label("Privacy"),
        about: Label("What strangers can find out."),
        prefixes: &["vcard.audience", "search.", "trust.", "version."],
    },
    Topic {
        slug: "offline",
        title: Label("Offline messages and notifications"),
        about: Label("Messages for users who are not online."),
        prefixes: &["offline.", "push."],
    },
    Topic {
        slug: "archive",
        title: Label("Message archive"),
        about: Label("Which conversations are kept, and for how long."),
        prefixes: &["archive."],
    },
    Topic {
        slug: "rooms",
        title: Label("Chat rooms"),
        about: Label("Who can create rooms, traffic limits, and how long messages are kept."),
        prefixes: &["muc."],
    },
    Topic {
        slug: "domains",
        title: Label("Other domains"),
        about: Label("Whether users can chat with people at other domains, and how those servers are verified."),
        prefixes: &["s2s.", "components."],
    },
    Topic {
        slug: "files",
        title: Label("File sharing"),
        about: Label("Who can upload files, how many, and where they are stored."),
        prefixes: &["files.", "proxy65."],
    },
    Topic {
        slug: "calls",
        title: Label("Calls"),
        about: Label("STUN and TURN servers that clients use for calls."),
        prefixes: &["external_services."],
    },
    Topic {
        slug: "publishing",
        title: Label("Published data"),
        about: Label("Data that accounts publish for their contacts or for everybody, such as pictures and keys."),
        prefixes: &["pubsub."],
    },
    Topic {
        slug: "limits",
        title: Label("Limits for accounts"),
        about: Label("How much data one account can have."),
        prefixes: &["roster.", "multicast.", "blocking.", "vcard.", "private."],
    },
    Topic {
        slug: "resources",
        title: Label("Several devices"),
        about: Label("Sessions of one account, and its list of devices."),
        prefixes: &["sessions.max_per_account", "c2s.conflict_policy", "devices."],
    },
    Topic {
        slug: "encryption",
        title: Label("Encryption"),
        about: Label("Which connections of clients are accepted."),
        prefixes: &["tls.", "c2s.tls_required"],
    },
    Topic {
        slug: "connections",
        title: Label("Connections and load"),
        about: Label("Limits for connections, traffic and memory."),
        prefixes: &["connections.", "c2s.", "sessions.", "accounts.", "sasl.password_queue"],
    },
    Topic {
        slug: "resuming",
        title: Label("Slow and lost connections"),
        about: Label("How long the server waits for a client, and what it keeps meanwhile."),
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
        title: Label("Proxies and web addresses"),
        about: Label("Proxies in front of this server, and how browsers reach it."),
        prefixes: &["http.", "proxy_protocol."],
    },
    Topic {
        slug: "cluster",
        title: Label("Clustering"),
        about: Label("How servers find each other and join, and their timeouts."),
        prefixes: &["cluster."],
    },
    Topic {
        slug: "acme",
        title: Label("Automatic certificates (ACME)"),
        about: Label(
            "The certificate authority, and which hosts get certificates. See the Certificates page for their \
             status.",
        ),
        prefixes: &["acme."],
    },
    Topic {
        slug: "events",
        title: Label("Events"),
        about: Label("How long events wait for webhooks and feeds."),
        prefixes: &["events."],
    },
    Topic {
        slug: "mail",
        title: Label("Mail"),
        about: Label("The mail server that sends warnings and password reset links."),
        prefixes: &["mail."],
    },
    Topic {
        slug: "backup",
        title: Label("Backups"),
        about: Label("Schedule and place of the backups."),
        prefixes: &["backup."],
    },
    Topic {
        slug: "administration",
        title: Label("Administration"),
        about: Label("The console, and how long the audit log, settings history and message traces are kept."),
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
        about: Label("To edit a source in a form, use the Sources of accounts page."),
        prefixes: &["auth_backends.", "ldap."],
    },
    Topic {
        slug: "more",
        title: Label("More"),
        about: Label("Other settings."),
        prefixes: &[""],
    },
];

impl Topic {
    /// The topic with this path.
    pub(crate) fn find(slug: &str) -> Option<&'static Self> {
        TOPICS.iter().find(|topic| topic.slug == slug)
    }

    /// The topic of a property.
    pub(crate) fn of(name: &str) -> &'static Self {
        let fits = |topic: &Self| {
            let prefixes = topic.prefixes.iter().filter(|prefix| name.starts_with(**prefix));
            prefixes.map(|prefix| prefix.len()).max()
        };
        let last = &TOPICS[TOPICS.len() - 1];
        TOPICS
            .iter()
            .filter_map(|topic| fits(topic).map(|length| (length, topic)))
            .max_by_key(|(length, _)| *length)
            .map_or(last, |(_, topic)| topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_matching_prefix_decides_the_topic() {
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
            assert_eq!(Topic::of(name).slug, slug, "{name}");
            assert!(Topic::find(slug).is_some());
        }
    }

    #[test]
    fn raw_backend_properties_come_after_the_everyday_topics() {
        assert_eq!(TOPICS[TOPICS.len() - 2].slug, Topic::of("auth_backends.list").slug);
    }
}
