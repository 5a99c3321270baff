//! The menu of every page, and the words by which the search box finds pages.

use ops::Role;

use crate::{language::Label, routes};

/// Path and name of a page.
type Page = (&'static str, Label);

/// Groups of the menu with their headings. The first one has none.
const GROUPS: [(Option<Label>, &[Page]); 5] = [
    (None, &[("/", Label("Overview"))]),
    (Some(Label("People")), PEOPLE),
    (Some(Label("Servers")), SERVERS),
    (Some(Label("Domains")), DOMAINS),
    (Some(Label("Administration")), ADMINISTRATION),
];
const PEOPLE: &[Page] = &[
    ("/accounts", Label("Accounts")),
    ("/groups", Label("Groups")),
    ("/invitations", Label("Invitations")),
    ("/registrations", Label("Registrations")),
    ("/sessions", Label("Sessions")),
    ("/rooms", Label("Chat rooms")),
    ("/files", Label("Files")),
    ("/trace", Label("Where is my message?")),
    ("/abuse", Label("Abuse")),
    ("/statistics", Label("Statistics")),
];
const SERVERS: &[Page] = &[
    ("/cluster", Label("Clustering")),
    ("/database", Label("Database")),
    ("/jobs", Label("Jobs")),
    ("/logs", Label("Logs")),
];
const DOMAINS: &[Page] = &[
    ("/hosts", Label("Hosts")),
    ("/sources", Label("Sources of accounts")),
    ("/certificates", Label("Certificates")),
    ("/s2s", Label("Other domains")),
    ("/components", Label("Components")),
];
const ADMINISTRATION: &[Page] = &[
    ("/settings", Label("Settings")),
    ("/administrators", Label("Administrators")),
    ("/tokens", Label("API tokens")),
    ("/integrations", Label("Integrations")),
    ("/lockouts", Label("Blocked logins")),
    ("/audit", Label("Audit")),
    ("/compliance", Label("Compliance archive")),
];

/// Pages that share an entry of the menu, which is the first of them. Each has a tab on all of them.
const TABS: [&[Page]; 2] = [ABUSE, INTEGRATIONS];

const ABUSE: &[Page] = &[
    ("/abuse", Label("Senders")),
    ("/reports", Label("Reports")),
    ("/blocklist", Label("Block list")),
    ("/abuse/strangers", Label("Messages of strangers")),
];

const INTEGRATIONS: &[Page] = &[
    ("/integrations", Label("Webhooks")),
    ("/integrations/feeds", Label("Feeds")),
    ("/integrations/hooks", Label("Hooks")),
    ("/integrations/rules", Label("Rules")),
];

/// Pages that only the search box finds.
const OTHERS: &[Page] = &[
    ("/integrations/feeds", Label("Feeds")),
    ("/integrations/hooks", Label("Hooks")),
    ("/integrations/rules", Label("Rules")),
    ("/reports", Label("Reports")),
    ("/blocklist", Label("Block list")),
    ("/abuse/strangers", Label("Messages of strangers")),
    ("/history", Label("History of changes")),
    ("/import", Label("Move from Openfire")),
    ("/sessions/announce", Label("Announcement")),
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
        Label("trace lost missing messages not delivered did not arrive late push notification##search"),
    ),
    ("/abuse", Label("spam flood who floods senders limits attack##search")),
    ("/abuse/strangers", Label("spam refuse hold held only contacts##search")),
    ("/reports", Label("spam abuse##search")),
    (
        "/blocklist",
        Label("spam block unblock ban a domain an address blacklist rtbl##search"),
    ),
    ("/statistics", Label("how many active users charts csv months##search")),
    (
        "/cluster",
        Label("slow server load memory nodes caches restart stop shut down a server monitoring##search"),
    ),
    (
        "/database",
        Label("backup restore export go back to yesterday state slow##search"),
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
    ("/integrations", Label("webhooks events plugins bots##search")),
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
    ("/me", Label("my password second factor two-factor 2fa##search")),
];

/// Words that make a search a sentence, and do not name its subject.
const FILLERS: Label = Label("how do i long to from the a an is are which##search");

/// A group of the menu.
pub(crate) struct MenuGroup {
    pub(crate) heading: Option<Label>,
    pub(crate) items: Vec<MenuItem>,
}

/// An entry of the menu.
pub(crate) struct MenuItem {
    pub(crate) path: &'static str,
    pub(crate) label: Label,
    pub(crate) is_here: bool,
}

/// The menu for this role, on the page with this path.
pub(crate) fn menu(role: &Role, path: &str) -> Vec<MenuGroup> {
    let allowed = paths(role);
    let path = tabs_of(path).first().map_or(path, |(first, _)| *first);
    let item = |&(page, label): &Page| MenuItem {
        path: page,
        label,
        is_here: path == page || (page != "/" && path.starts_with(&format!("{page}/"))),
    };
    let group = |(heading, pages): (Option<Label>, &'static [Page])| {
        let pages = pages.iter().filter(|(page, _)| allowed.contains(page));
        MenuGroup {
            heading,
            items: pages.map(item).collect(),
        }
    };
    let groups = GROUPS.into_iter().map(group);
    groups.filter(|group| !group.items.is_empty()).collect()
}

/// The tabs for this role, on the page with this path.
pub(crate) fn tabs(role: &Role, path: &str) -> Vec<MenuItem> {
    let tabs = tabs_of(path);
    if tabs.is_empty() {
        return Vec::new();
    }
    let (allowed, here) = (paths(role), tabs.iter().rfind(|(page, _)| path.starts_with(page)));
    let item = |&(page, label): &Page| MenuItem {
        path: page,
        label,
        is_here: here.is_some_and(|(here, _)| *here == page),
    };
    tabs.iter()
        .filter(|(page, _)| allowed.contains(page))
        .map(item)
        .collect()
}

fn tabs_of(path: &str) -> &'static [Page] {
    let has_page = |tabs: &&[Page]| tabs.iter().any(|(page, _)| path.starts_with(page));
    TABS.into_iter().find(has_page).unwrap_or_default()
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
    let text = text.to_lowercase();
    let is_found = |(path, label): &&Page| {
        let words = SEARCH_WORDS.iter().find(|(page, _)| page == path);
        let known = words.map_or_else(|| label.to_string(), |(_, words)| format!("{label} {words}"));
        let known = known.to_lowercase();
        allowed.contains(path) && search_words(&text).into_iter().all(|word| known.contains(word))
    };
    let pages = GROUPS.into_iter().flat_map(|(_, pages)| pages).chain(OTHERS);
    pages.filter(is_found).copied().collect()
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
        for (page, _) in GROUPS.into_iter().flat_map(|(_, pages)| pages).chain(OTHERS) {
            assert!(allowed.contains(page), "there is no page {page}");
            assert!(SEARCH_WORDS.iter().any(|(path, _)| path == page), "{page}");
        }
    }

    #[test]
    fn pages_are_found_by_what_people_want_to_do() {
        for (text, expected) in [
            ("cannot log in", "/accounts"),
            ("who was in room", "/rooms"),
            ("Who changed a setting", "/history"),
            ("slow server", "/cluster"),
            ("invite colleague", "/invitations"),
            ("backup", "/database"),
            ("who was in a room yesterday", "/rooms"),
            ("which server is slow", "/cluster"),
            ("let a colleague in", "/invitations"),
            ("go back to yesterday's state", "/database"),
            ("import openfire", "/import"),
            ("export", "/database"),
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
