//! The admin console's navigation menu.
//!
//! The menu has three levels: groups ("Users") contain sections ("Accounts"), and a section's pages ("Groups",
//! "Invitations") appear as tabs while one of them is open. Pages that the user's role does not permit are hidden.

mod search;

use ops::Role;

pub(crate) use self::search::{matches_keywords, query_terms, search};
use crate::{language::Label, routes};

/// A page's path and label.
type Page = (&'static str, Label);

/// A menu entry, whose pages are shown as tabs.
struct Section {
    label: Label,
    /// SVG path data for a 24×24 icon.
    icon: &'static str,
    pages: &'static [Page],
}

/// The menu's groups and their optional headings.
const GROUPS: [(Option<Label>, &[Section]); 4] = [
    (None, &[OVERVIEW]),
    (Some(Label("Users")), USERS),
    (Some(Label("Server")), SERVER),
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
const USERS: &[Section] = &[
    Section {
        label: Label("Accounts"),
        icon: "M9 4.5a3.5 3.5 0 1 0 .01 0M2.5 20c0-7.5 13-7.5 13 0M16 5a3.3 3.3 0 0 1 0 6.3M18 14.8c2.3.8 3.5 2.5 3.5 5.2",
        pages: &[
            ("/accounts", Label("Accounts")),
            ("/groups", Label("Groups")),
            ("/invitations", Label("Invitations")),
            ("/registrations", Label("Registrations")),
            ("/sources", Label("Authentication backends")),
        ],
    },
    Section {
        label: Label("Sessions"),
        icon: "M8 3h8l1 1v16l-1 1H8l-1-1V4zM11 17.5h2",
        pages: &[
            ("/sessions", Label("Sessions")),
            ("/connection-failures", Label("Failed connections")),
            ("/trace", Label("Delivery trace")),
        ],
    },
    Section {
        label: Label("Chat rooms"),
        icon: "M5 4h14l2 2v9l-2 2h-8l-4 4v-4H5l-2-2V6zM8 9h8M8 12.5h5",
        pages: &[
            ("/rooms", Label("Chat rooms")),
            ("/rooms/services", Label("Services")),
            ("/rooms/administrators", Label("Room administrators")),
            ("/rooms/destroyed", Label("Destroyed rooms")),
        ],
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
            ("/blocklist", Label("Blocklist")),
            ("/abuse/strangers", Label("Messages from strangers")),
            ("/lockouts", Label("Blocked logins")),
        ],
    },
];
const SERVER: &[Section] = &[
    Section {
        label: Label("Clustering"),
        icon: "M3.5 4h17v6.5h-17zM3.5 13.5h17V20h-17zM7 7.25h.5M7 16.75h.5",
        pages: &[
            ("/cluster", Label("Nodes")),
            ("/cluster/outages", Label("Outages")),
            ("/cluster/charts", Label("Charts")),
            ("/database", Label("Database")),
            ("/jobs", Label("Scheduled jobs")),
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
            ("/hosts", Label("Virtual hosts")),
            ("/certificates", Label("Certificates")),
            ("/s2s", Label("Federation")),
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
        label: Label("Properties"),
        icon: "M3 7.5h4M12 7.5h9M9.5 5a2.5 2.5 0 1 0 .01 0M3 16.5h9M17 16.5h4M14.5 14a2.5 2.5 0 1 0 .01 0",
        pages: &[
            ("/settings", Label("Properties")),
            ("/history", Label("Change history")),
            ("/import", Label("Migrate from Openfire")),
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

/// A menu group, filtered to the items that the user may open.
pub(crate) struct MenuGroup {
    pub(crate) heading: Option<Label>,
    pub(crate) items: Vec<MenuItem>,
}

/// A link to a section.
pub(crate) struct MenuItem {
    pub(crate) label: Label,
    pub(crate) icon: &'static str,
    /// The section's first page that the user may open.
    pub(crate) path: &'static str,
    /// Whether the current page belongs to this section.
    pub(crate) is_current: bool,
}

/// A link to a page in the current section.
pub(crate) struct Tab {
    pub(crate) label: Label,
    pub(crate) path: &'static str,
    /// Whether this tab is the current page.
    pub(crate) is_current: bool,
}

/// Builds the menu and tabs that `role` sees at `path`. Single-page sections have no tabs.
pub(crate) fn menu(role: &Role, path: &str) -> (Vec<MenuGroup>, Vec<Tab>) {
    let allowed = allowed_paths(role);
    let current_page = closest_page(path);
    let section_tabs = |section: &Section| -> Vec<Tab> {
        let pages = section.pages.iter().filter(|(path, _)| allowed.contains(path));
        let tab = |&(path, label): &Page| Tab {
            label,
            path,
            is_current: Some(path) == current_page,
        };
        pages.map(tab).collect()
    };
    let is_current_section = |section: &Section| section.pages.iter().any(|(path, _)| Some(*path) == current_page);
    let item = |section: &Section| {
        Some(MenuItem {
            label: section.label,
            icon: section.icon,
            path: section_tabs(section).first()?.path,
            is_current: is_current_section(section),
        })
    };
    let group = |(heading, sections): (Option<Label>, &[Section])| MenuGroup {
        heading,
        items: sections.iter().filter_map(item).collect(),
    };

    let groups = GROUPS.into_iter().map(group).filter(|group| !group.items.is_empty());
    let tabs = sections().find(|section| is_current_section(section)).map(section_tabs);
    (groups.collect(), tabs.filter(|tabs| tabs.len() > 1).unwrap_or_default())
}

fn sections() -> impl Iterator<Item = &'static Section> {
    GROUPS.into_iter().flat_map(|(_, sections)| sections)
}

/// Returns the menu page at `path`, or its closest ancestor.
fn closest_page(path: &str) -> Option<&'static str> {
    let path = if path.starts_with("/properties/") {
        "/settings"
    } else {
        path
    };
    let is_ancestor = |page: &&str| {
        path.strip_prefix(*page)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let pages = sections().flat_map(|section| section.pages).map(|(page, _)| *page);
    pages.filter(is_ancestor).max_by_key(|page| page.len())
}

/// Returns the paths of all pages that `role` may open.
fn allowed_paths(role: &Role) -> Vec<&'static str> {
    let routes = routes::table().into_iter();
    let allowed = routes.filter(|route| route.method == "GET" && route.permission.allows(role));
    allowed.map(|route| route.path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_section_and_tab_are_highlighted() {
        for (path, section, tab) in [
            ("/", "/", Some("/")),
            ("/groups/localhost/staff", "/accounts", Some("/groups")),
            ("/cluster/nodes/chat1", "/cluster", Some("/cluster")),
            ("/cluster/outages", "/cluster", Some("/cluster/outages")),
            ("/properties/roster.max_items", "/settings", Some("/settings")),
            ("/rooms/new", "/rooms", Some("/rooms")),
            ("/backups/restore", "/backups", None),
        ] {
            let (groups, tabs) = menu(&Role::Owner, path);
            let highlighted = groups
                .iter()
                .flat_map(|group| &group.items)
                .filter(|item| item.is_current);
            assert_eq!(
                highlighted.map(|item| item.path).collect::<Vec<_>>(),
                [section],
                "{path}"
            );
            assert_eq!(
                tabs.iter().find(|tab| tab.is_current).map(|tab| tab.path),
                tab,
                "{path}"
            );
        }
    }
}
