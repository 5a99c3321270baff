//! Keyword search over console pages.

use ops::Role;

use super::{Page, allowed_paths, sections};
use crate::language::Label;

/// Searchable pages that are not in the menu.
const UNLISTED_PAGES: &[Page] = &[
    ("/sessions/announce", Label("Announcement")),
    ("/chat", Label("Web client")),
    ("/me", Label("Your account")),
];

/// Keywords that match a page in addition to its label, by path.
///
/// The keywords are translated like any other label. The `##search` suffix is a hint for translators and is stripped
/// before matching.
const KEYWORDS: &[Page] = &[
    ("/", Label("health problems warnings dashboard status alerts##search")),
    (
        "/accounts",
        Label(
            "add new create delete user list reset change password cannot log in locked import export migrate move \
             prosody ejabberd search messages history users people jid vcard disable suspend gdpr erasure##search",
        ),
    ),
    ("/import", Label("import migrate move openfire migration##search")),
    (
        "/groups",
        Label("add new create shared roster contact list teams departments##search"),
    ),
    (
        "/invitations",
        Label("invite add let a colleague in new user registration link onboarding##search"),
    ),
    (
        "/sessions",
        Label("who is online connected clients kick disconnect a user connections c2s presence resources##search"),
    ),
    (
        "/rooms",
        Label(
            "add new create conferences channels muc private hidden secret who was in a room yesterday search \
             messages history ban groupchat occupants affiliations moderation##search",
        ),
    ),
    ("/rooms/services", Label("chat rooms conference subdomain muc##search")),
    (
        "/rooms/administrators",
        Label("chat rooms groups owners sysadmins##search"),
    ),
    (
        "/rooms/destroyed",
        Label("chat rooms deleted reserved addresses##search"),
    ),
    (
        "/registrations",
        Label("approve reject waiting sign-up bots deleted reserved names signup pending approval##search"),
    ),
    ("/files", Label("uploads pictures attachments images media##search")),
    (
        "/connection-failures",
        Label("client app script bot cannot connect failed login error tls handshake sasl troubleshooting##search"),
    ),
    (
        "/trace",
        Label(
            "trace lost missing messages not delivered did not arrive late push notification phone ring where is \
             my message undelivered troubleshooting##search",
        ),
    ),
    (
        "/abuse",
        Label("spam spamming us flood who floods senders limits attack flooding rate limiting throttling##search"),
    ),
    (
        "/abuse/strangers",
        Label("spam refuse hold held only contacts of strangers reject quarantine##search"),
    ),
    ("/reports", Label("spam abuse##search")),
    (
        "/blocklist",
        Label("spam block unblock ban a domain an address blacklist rtbl denylist jid exempt##search"),
    ),
    (
        "/statistics",
        Label("how many active users charts csv months usage analytics##search"),
    ),
    (
        "/cluster",
        Label(
            "cluster clustering slow server load memory nodes caches restart stop shut down a server monitoring \
             servers high availability failover leader senior raft quorum drain shutdown scaling##search",
        ),
    ),
    (
        "/database",
        Label("state slow queries postgresql mysql mariadb sqlite connection pool schema##search"),
    ),
    (
        "/backups",
        Label(
            "restore deleted account room export go back to yesterday state disaster recovery rollback \
             snapshot##search",
        ),
    ),
    (
        "/cluster/outages",
        Label(
            "which server died last night crash failed down downtime restart users noticed node failure failover \
             incidents##search",
        ),
    ),
    (
        "/cluster/charts",
        Label("graphs metrics load memory history cpu latency performance##search"),
    ),
    (
        "/self-test",
        Label("check health interception certificate upload relay turn reachable diagnostics connectivity##search"),
    ),
    ("/jobs", Label("cron scheduled tasks maintenance cleanup##search")),
    ("/logs", Label("errors journal debug logging level##search")),
    (
        "/hosts",
        Label("add a domain domains vhosts multi-tenant published data pubsub##search"),
    ),
    (
        "/sources",
        Label(
            "ldap active directory sql http jwt oauth oidc openid sso single sign-on keycloak sources of accounts \
             external identity provider sync##search",
        ),
    ),
    (
        "/certificates",
        Label(
            "tls https encryption expires renew ssl acme let’s encrypt letsencrypt certbot wildcard ca csr crl \
         self-signed##search",
        ),
    ),
    (
        "/s2s",
        Label("federation s2s server to server other domains remote servers server-to-server dialback##search"),
    ),
    ("/components", Label("gateways bridges transports plugins##search")),
    (
        "/settings",
        Label(
            "configuration options system properties limits settings retention reverse proxy nginx quotas rate \
             limiting smtp email branding logo timeouts stun##search",
        ),
    ),
    (
        "/administrators",
        Label("owner role rights colleague admins roles permissions rbac access control##search"),
    ),
    ("/tokens", Label("rest scripts bots scopes keys bearer openapi##search")),
    ("/integrations", Label("webhooks events plugins bots late##search")),
    ("/integrations/feeds", Label("events sse##search")),
    ("/integrations/hooks", Label("plugins interceptor policy##search")),
    (
        "/integrations/rules",
        Label("packet filter content filter words links censor who may write to whom##search"),
    ),
    (
        "/lockouts",
        Label("cannot log in failed address unblock ip lockouts brute force brute-force fail2ban##search"),
    ),
    (
        "/audit",
        Label("who changed a setting an account property log trail##search"),
    ),
    (
        "/compliance",
        Label("monitoring record all messages of all users legal hold retention ediscovery##search"),
    ),
    (
        "/history",
        Label("who changed a setting undo yesterday history of changes property revert rollback##search"),
    ),
    (
        "/sessions/announce",
        Label("send a message to all users everybody broadcast news everyone##search"),
    ),
    (
        "/chat",
        Label("open web client browser write converse chat page webchat##search"),
    ),
    (
        "/me",
        Label("my password second factor two-factor 2fa mfa totp authentication recovery codes##search"),
    ),
];

/// Words that are ignored so that natural-language queries match.
const STOP_WORDS: Label = Label("how why do i long to from the a an is are which##search");

fn pages() -> impl Iterator<Item = &'static Page> {
    sections().flat_map(|section| section.pages).chain(UNLISTED_PAGES)
}

/// Splits a lowercase query into terms. Stop words are dropped unless nothing else remains.
pub(crate) fn query_terms(query: &str) -> Vec<&str> {
    let stop_words: Vec<&str> = STOP_WORDS.translate().split(' ').collect();
    let words = query
        .split_whitespace()
        .map(|word| word.trim_end_matches("'s").trim_end_matches("’s"));
    let (ignored, words): (Vec<&str>, Vec<&str>) = words.partition(|word| stop_words.contains(word));
    if words.is_empty() { ignored } else { words }
}

/// Returns the pages that `role` may open and whose label or keywords contain every query term, ignoring case.
pub(crate) fn search(role: &Role, query: &str) -> Vec<Page> {
    let allowed = allowed_paths(role);
    let is_match = |(path, label): &&Page| {
        let words = KEYWORDS.iter().find(|(page, _)| page == path);
        let keywords = words.map_or_else(|| label.to_string(), |(_, words)| format!("{label} {words}"));
        allowed.contains(path) && matches_keywords(query, &keywords)
    };
    pages().filter(is_match).copied().collect()
}

/// Returns whether a query matches a space-separated keyword list.
pub(crate) fn matches_keywords(query: &str, keywords: &str) -> bool {
    let query = query.to_lowercase().replace(['?', '？'], "");
    let keywords = keywords.to_lowercase();
    let words = query_terms(&query);
    // Chinese does not separate words with spaces, so look for the keywords in the query instead.
    let is_in_query = |word: &str| is_chinese_word(word) && query.contains(word);
    !words.is_empty() && words.iter().all(|word| keywords.contains(word)) || keywords.split(' ').any(is_in_query)
}

/// Returns whether `word` has at least two CJK ideographs.
fn is_chinese_word(word: &str) -> bool {
    word.chars().filter(|ch| ('\u{4e00}'..='\u{9fff}').contains(ch)).count() > 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_menu_page_has_route_and_keywords() {
        let allowed = allowed_paths(&Role::Owner);
        for (page, _) in pages() {
            assert!(allowed.contains(page), "no route for {page}");
            assert!(KEYWORDS.iter().any(|(path, _)| path == page), "{page}");
        }
    }

    #[tokio::test]
    async fn chinese_question_finds_page() {
        let found =
            crate::language::Locale::new("zh-CN", "").scope(async { search(&Role::Owner, "谁在发垃圾消息") });
        assert!(found.await.iter().any(|(path, _)| *path == "/abuse"));
    }

    #[test]
    fn task_oriented_queries_find_pages() {
        for (text, expected) in [
            ("cannot log in", "/accounts"),
            ("who was in room", "/rooms"),
            ("Who changed a setting", "/history"),
            ("which server died last night", "/cluster/outages"),
            ("who is spamming us", "/abuse"),
            ("why is a webhook late", "/integrations"),
            ("phone did not ring", "/trace"),
            ("app cannot connect", "/connection-failures"),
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
        assert!(
            found.is_empty(),
            "read-only role must not find the announcement page: {found:?}"
        );
    }
}
