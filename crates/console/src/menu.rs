//! The menu of every page, and the words by which the search box finds pages.

use ops::Role;

use crate::{language::Label, routes};

/// Path and name of a page.
type Page = (&'static str, Label);

/// An entry of the menu, with its pages. Each of them has a tab for the others.
struct Section {
    label: Label,
    /// Path data of an icon of 24 by 24 units.
    icon: &'static str,
    pages: &'static [Page],
}

/// Groups of the menu with their headings. The first one has none.
const GROUPS: [(Option<Label>, &[Section]); 4] = [
    (None, &[OVERVIEW]),
    (Some(Label("People")), PEOPLE),
    (Some(Label("Servers")), SERVERS),
    (Some(Label("Administration")), ADMINISTRATION),
];
const OVERVIEW: Section = Section {
    label: Label("Overview"),
    icon: "M4 4h6v8H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 16h6v4H4z",
    pages: &[
        ("/", Label("Overview")),
        ("/self-test", Label("Self-test")),
        ("/statistics", Label("Statistics")),
    ],
};
const PEOPLE: &[Section] = &[
    Section {
        label: Label("Accounts"),
        icon: "M9 4.5a3.5 3.5 0 1 0 .01 0M2.5 20c0-7.5 13-7.5 13 0M16 5a3.3 3.3 0 0 1 0 6.3M18 14.8c2.3.8 3.5 2.5 3.5 5.2",
        pages: &[
            ("/accounts", Label("Accounts")),
            ("/groups", Label("Groups")),
            ("/invitations", Label("Invitations")),
            ("/registrations", Label("Registrations")),
            ("/sources", Label("Sources of accounts")),
        ],
    },
    Section {
        label: Label("Sessions"),
        icon: "M8 3h8l1 1v16l-1 1H8l-1-1V4zM11 17.5h2",
        pages: &[
            ("/sessions", Label("Sessions")),
            ("/trace", Label("Where is my message?")),
        ],
    },
    Section {
        label: Label("Chat rooms"),
        icon: "M5 4h14l2 2v9l-2 2h-8l-4 4v-4H5l-2-2V6zM8 9h8M8 12.5h5",
        pages: &[("/rooms", Label("Chat rooms"))],
    },
    Section {
        label: Label("Files"),
        icon: "M6 3h8l5 5v13H6zM13.5 3v5.5H19",
        pages: &[("/files", Label("Files"))],
    },
    Section {
        label: Label("Spam and abuse"),
        icon: "M12 3l8 3c0 8-2.5 12.5-8 15-5.5-2.5-8-7-8-15zM12 8v4.5M12 15.5v.5",
        pages: &[
            ("/abuse", Label("Senders")),
            ("/reports", Label("Reports")),
            ("/blocklist", Label("Block list")),
            ("/abuse/strangers", Label("Messages of strangers")),
            ("/lockouts", Label("Blocked logins")),
        ],
    },
];
const SERVERS: &[Section] = &[
    Section {
        label: Label("Clustering"),
        icon: "M3.5 4h17v6.5h-17zM3.5 13.5h17V20h-17zM7 7.25h.5M7 16.75h.5",
        pages: &[
            ("/cluster", Label("Servers")),
            ("/cluster/outages", Label("Outages")),
            ("/cluster/charts", Label("Charts")),
            ("/database", Label("Database")),
            ("/jobs", Label("Jobs")),
        ],
    },
    Section {
        label: Label("Logs"),
        icon: "M4 6h.5M8.5 6H20M4 12h.5M8.5 12H17M4 18h.5M8.5 18H20",
        pages: &[("/logs", Label("Logs"))],
    },
    Section {
        label: Label("Backups"),
        icon: "M3 4.5h18V9H3zM5 9v11h14V9M10 13h4",
        pages: &[("/backups", Label("Backups"))],
    },
    Section {
        label: Label("Domains"),
        icon: "M12 3a9 9 0 1 0 .01 0M3 12h18M12 3c-5 5-5 13 0 18 5-5 5-13 0-18",
        pages: &[
            ("/hosts", Label("Hosts")),
            ("/certificates", Label("Certificates")),
            ("/s2s", Label("Other domains")),
            ("/components", Label("Components")),
        ],
    },
    Section {
        label: Label("Integrations"),
        icon: "M9 3v4.5M15 3v4.5M6 7.5h12V11a6 6 0 0 1-12 0zM12 17v4",
        pages: &[
            ("/integrations", Label("Webhooks")),
            ("/integrations/feeds", Label("Feeds")),
            ("/integrations/hooks", Label("Hooks")),
            ("/integrations/rules", Label("Rules")),
            ("/tokens", Label("API tokens")),
        ],
    },
];
const ADMINISTRATION: &[Section] = &[
    Section {
        label: Label("Settings"),
        icon: "M3 7.5h4M12 7.5h9M9.5 5a2.5 2.5 0 1 0 .01 0M3 16.5h9M17 16.5h4M14.5 14a2.5 2.5 0 1 0 .01 0",
        pages: &[
            ("/settings", Label("Settings")),
            ("/history", Label("History of changes")),
            ("/import", Label("Move from Openfire")),
        ],
    },
    Section {
        label: Label("Administrators"),
        icon: "M7.5 12a4.5 4.5 0 1 0 .01 0M11 13l9-9M17 7l3 3M14.5 9.5l2 2",
        pages: &[("/administrators", Label("Administrators"))],
    },
    Section {
        label: Label("Audit"),
        icon: "M9 3h6v4H9zM9 5H5v16h14V5h-4M9 14l2 2 4-4.5",
        pages: &[("/audit", Label("Audit")), ("/compliance", Label("Compliance archive"))],
    },
];

/// Pages that only the search box finds.
const OTHERS: &[Page] = &[
    ("/sessions/announce", Label("Announcement")),
    ("/chat", Label("Chat page")),
    ("/me", Label("Your account")),
];

/// Words that people search for, besides the name of the page.
const SEARCH_WORDS: &[Page] = &[
    ("/", Label("health problems warnings##search")),
    (
        "/accounts",
        Label(
            "add new create delete user list reset change password cannot log in locked import export migrate move \
             prosody ejabberd search messages history##search",
        ),
    ),
    ("/import", Label("import migrate move openfire##search")),
    (
        "/groups",
        Label("add new create shared roster contact list teams departments##search"),
    ),
    (
        "/invitations",
        Label("invite add let a colleague in new user registration link##search"),
    ),
    (
        "/sessions",
        Label("who is online connected clients kick disconnect a user connections##search"),
    ),
    (
        "/rooms",
        Label(
            "add new create conferences channels muc private hidden secret who was in a room yesterday search messages \
             history ban##search",
        ),
    ),
    (
        "/registrations",
        Label("approve reject waiting sign-up bots deleted reserved names##search"),
    ),
    ("/files", Label("uploads pictures attachments##search")),
    (
        "/trace",
        Label("trace lost missing messages not delivered did not arrive late push notification phone ring##search"),
    ),
    (
        "/abuse",
        Label("spam spamming us flood who floods senders limits attack##search"),
    ),
    ("/abuse/strangers", Label("spam refuse hold held only contacts##search")),
    ("/reports", Label("spam abuse##search")),
    (
        "/blocklist",
        Label("spam block unblock ban a domain an address blacklist rtbl##search"),
    ),
    ("/statistics", Label("how many active users charts csv months##search")),
    (
        "/cluster",
        Label(
            "cluster clustering slow server load memory nodes caches restart stop shut down a server monitoring##search",
        ),
    ),
    ("/database", Label("state slow##search")),
    (
        "/backups",
        Label("restore deleted account room export go back to yesterday state##search"),
    ),
    (
        "/cluster/outages",
        Label("which server died last night crash failed down downtime restart users noticed##search"),
    ),
    ("/cluster/charts", Label("graphs metrics load memory history##search")),
    (
        "/self-test",
        Label("check health interception certificate upload relay turn reachable##search"),
    ),
    ("/jobs", Label("cron scheduled tasks maintenance cleanup##search")),
    ("/logs", Label("errors journal debug##search")),
    ("/hosts", Label("add a domain##search")),
    (
        "/sources",
        Label("ldap active directory sql http jwt oauth oidc openid sso single sign-on keycloak##search"),
    ),
    ("/certificates", Label("tls https encryption expires renew##search")),
    ("/s2s", Label("federation s2s server to server##search")),
    ("/components", Label("gateways bridges transports plugins##search")),
    (
        "/settings",
        Label("configuration options system properties limits##search"),
    ),
    ("/administrators", Label("owner role rights colleague##search")),
    ("/tokens", Label("rest scripts bots scopes##search")),
    ("/integrations", Label("webhooks events plugins bots late##search")),
    ("/integrations/feeds", Label("events sse##search")),
    ("/integrations/hooks", Label("plugins interceptor##search")),
    (
        "/integrations/rules",
        Label("packet filter content filter words links censor who may write to whom##search"),
    ),
    ("/lockouts", Label("cannot log in failed address unblock##search")),
    ("/audit", Label("who changed a setting an account##search")),
    (
        "/compliance",
        Label("monitoring record all messages of all users legal hold##search"),
    ),
    ("/history", Label("who changed a setting undo yesterday##search")),
    (
        "/sessions/announce",
        Label("send a message to all users everybody broadcast news##search"),
    ),
    ("/chat", Label("open web client browser write converse##search")),
    ("/me", Label("my password second factor two-factor 2fa##search")),
];

/// Words that make a search a sentence, and do not name its subject.
const FILLERS: Label = Label("how why do i long to from the a an is are which##search");

/// A group of the menu.
pub(crate) struct MenuGroup {
    pub(crate) heading: Option<Label>,
    pub(crate) items: Vec<MenuItem>,
}

/// An entry of the menu.
pub(crate) struct MenuItem {
    pub(crate) label: Label,
    pub(crate) icon: &'static str,
    /// The first of its pages that the user may open.
    pub(crate) path: &'static str,
    pub(crate) is_here: bool,
}

/// A page of the section that the user is in.
pub(crate) struct Tab {
    pub(crate) label: Label,
    pub(crate) path: &'static str,
    pub(crate) is_here: bool,
}

/// The menu and the tabs for this role, on the page with this path. A section with one page has no tabs.
pub(crate) fn menu(role: &Role, path: &str) -> (Vec<MenuGroup>, Vec<Tab>) {
    let (allowed, here) = (paths(role), page_of(path));
    let tabs_of = |section: &Section| -> Vec<Tab> {
        let pages = section.pages.iter().filter(|(path, _)| allowed.contains(path));
        let tab = |&(path, label): &Page| Tab {
            label,
            path,
            is_here: Some(path) == here,
        };
        pages.map(tab).collect()
    };
    let is_here = |section: &Section| section.pages.iter().any(|(path, _)| Some(*path) == here);
    let item = |section: &Section| {
        Some(MenuItem {
            label: section.label,
            icon: section.icon,
            path: tabs_of(section).first()?.path,
            is_here: is_here(section),
        })
    };
    let group = |(heading, sections): (Option<Label>, &[Section])| MenuGroup {
        heading,
        items: sections.iter().filter_map(item).collect(),
    };
    let groups = GROUPS.into_iter().map(group).filter(|group| !group.items.is_empty());
    let tabs = sections().find(|section| is_here(section)).map(tabs_of);
    (groups.collect(), tabs.filter(|tabs| tabs.len() > 1).unwrap_or_default())
}

fn sections() -> impl Iterator<Item = &'static Section> {
    GROUPS.into_iter().flat_map(|(_, sections)| sections)
}

fn pages() -> impl Iterator<Item = &'static Page> {
    sections().flat_map(|section| section.pages).chain(OTHERS)
}

/// The page of the menu that has this path, or is the nearest one above it.
fn page_of(path: &str) -> Option<&'static str> {
    let path = if path.starts_with("/properties/") {
        "/settings"
    } else {
        path
    };
    let is_above = |page: &&str| {
        path.strip_prefix(*page)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let pages = sections().flat_map(|section| section.pages).map(|(page, _)| *page);
    pages.filter(is_above).max_by_key(|page| page.len())
}

/// Words of a search, which is in lower case. Fillers are left out if there are other words.
pub(crate) fn search_words(text: &str) -> Vec<&str> {
    let fillers: Vec<&str> = FILLERS.translate().split(' ').collect();
    let words = text
        .split_whitespace()
        .map(|word| word.trim_end_matches("'s").trim_end_matches("’s"));
    let (ignored, words): (Vec<&str>, Vec<&str>) = words.partition(|word| fillers.contains(word));
    if words.is_empty() { ignored } else { words }
}

/// Pages for this role that have every word of the text in their name or search words, in any case.
pub(crate) fn search(role: &Role, text: &str) -> Vec<Page> {
    let allowed = paths(role);
    let is_found = |(path, label): &&Page| {
        let words = SEARCH_WORDS.iter().find(|(page, _)| page == path);
        let known = words.map_or_else(|| label.to_string(), |(_, words)| format!("{label} {words}"));
        allowed.contains(path) && is_about(text, &known)
    };
    pages().filter(is_found).copied().collect()
}

/// Whether a search is about something with these known words.
pub(crate) fn is_about(text: &str, known: &str) -> bool {
    let (text, known) = (text.to_lowercase().replace(['?', '？'], ""), known.to_lowercase());
    let words = search_words(&text);
    // Chinese has no spaces between its words, so the known ones are looked for in the text.
    let is_in_text = |word: &str| is_chinese_word(word) && text.contains(word);
    !words.is_empty() && words.iter().all(|word| known.contains(word)) || known.split(' ').any(is_in_text)
}

fn is_chinese_word(word: &str) -> bool {
    word.chars()
        .filter(|letter| ('\u{4e00}'..='\u{9fff}').contains(letter))
        .count()
        > 1
}

/// Paths of all pages that this role may open.
fn paths(role: &Role) -> Vec<&'static str> {
    let routes = routes::table().into_iter();
    let allowed = routes.filter(|route| route.method == "GET" && route.needs.allows(role));
    allowed.map(|route| route.path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_of_the_menu_exists_and_has_search_words() {
        let allowed = paths(&Role::Owner);
        for (page, _) in pages() {
            assert!(allowed.contains(page), "there is no page {page}");
            assert!(SEARCH_WORDS.iter().any(|(path, _)| path == page), "{page}");
        }
    }

    #[test]
    fn a_page_marks_its_section_and_its_tab() {
        for (path, section, tab) in [
            ("/", "/", Some("/")),
            ("/groups/localhost/staff", "/accounts", Some("/groups")),
            ("/cluster/nodes/chat1", "/cluster", Some("/cluster")),
            ("/cluster/outages", "/cluster", Some("/cluster/outages")),
            ("/properties/roster.max_items", "/settings", Some("/settings")),
            ("/rooms/new", "/rooms", None),
        ] {
            let (groups, tabs) = menu(&Role::Owner, path);
            let marked = groups.iter().flat_map(|group| &group.items).filter(|item| item.is_here);
            assert_eq!(marked.map(|item| item.path).collect::<Vec<_>>(), [section], "{path}");
            assert_eq!(tabs.iter().find(|tab| tab.is_here).map(|tab| tab.path), tab, "{path}");
        }
    }

    #[tokio::test]
    async fn a_question_in_chinese_finds_its_page() {
        let found =
            crate::language::Locale::of("zh-CN", "").scope(async { search(&Role::Owner, "谁在发垃圾消息") });
        assert!(found.await.iter().any(|(path, _)| *path == "/abuse"));
    }

    #[test]
    fn pages_are_found_by_what_people_want_to_do() {
        for (text, expected) in [
            ("cannot log in", "/accounts"),
            ("who was in room", "/rooms"),
            ("Who changed a setting", "/history"),
            ("which server died last night", "/cluster/outages"),
            ("who is spamming us", "/abuse"),
            ("why is a webhook late", "/integrations"),
            ("phone did not ring", "/trace"),
            ("slow server", "/cluster"),
            ("invite colleague", "/invitations"),
            ("backup", "/backups"),
            ("who was in a room yesterday", "/rooms"),
            ("which server is slow", "/cluster"),
            ("let a colleague in", "/invitations"),
            ("go back to yesterday's state", "/backups"),
            ("import openfire", "/import"),
            ("export", "/backups"),
            ("migrate", "/accounts"),
            ("search messages", "/rooms"),
            ("add user", "/accounts"),
            ("new user", "/accounts"),
            ("reset password", "/accounts"),
            ("create group", "/groups"),
            ("kick user", "/sessions"),
            ("restart server", "/cluster"),
            ("active directory", "/sources"),
            ("system properties", "/settings"),
            ("broadcast", "/sessions/announce"),
            ("message to everybody", "/sessions/announce"),
            ("private room", "/rooms"),
            ("certificate expires", "/certificates"),
            ("How do I move from Prosody", "/accounts"),
        ] {
            let found = search(&Role::Owner, text);
            assert!(found.iter().any(|(path, _)| *path == expected), "{text}: {found:?}");
        }
        let found = search(&Role::ReadOnly, "message to all");
        assert!(found.is_empty(), "may not send announcements: {found:?}");
    }
}
