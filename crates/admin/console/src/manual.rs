//! Serves the manual at `/manual/` and maps console pages to its chapters. mdBook builds the files from `/web/manual`.
//! No login is required, because the manual also covers login problems.

use axum::{
    extract::{Path, State},
    http::{
        HeaderMap, StatusCode,
        header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, X_FRAME_OPTIONS},
    },
    response::{Html, IntoResponse, Redirect, Response},
};
use data_encoding::BASE64;
use sha2::{Digest, Sha256};
use tokio::fs;

use crate::{
    Console, error_page,
    language::{self, t},
    static_files,
};

const INDEX_PAGE: &str = "index.html";

/// Maps console paths to manual sections. A pattern also matches its subpaths, `*` matches any single segment, and the
/// first match wins.
const CHAPTERS: &[(&str, &str)] = &[
    (
        "/abuse/strangers",
        "public-server.html#block-or-hold-messages-from-strangers",
    ),
    ("/abuse", "public-server.html#find-and-stop-a-spammer"),
    (
        "/accounts/*/held",
        "public-server.html#block-or-hold-messages-from-strangers",
    ),
    ("/accounts/*/archive", "accounts.html#message-archive-mam"),
    ("/accounts/*/published", "clients.html#pubsub-and-pep"),
    (
        "/integrations/rules",
        "integrations.html#filter-traffic-and-content-with-rules",
    ),
    (
        "/integrations/hooks",
        "integrations.html#delegate-decisions-with-policy-hooks",
    ),
    (
        "/integrations/feeds",
        "integrations.html#poll-or-stream-events-from-a-feed",
    ),
    ("/integrations", "integrations.html#events"),
    (
        "/rooms/*/webhooks",
        "integrations.html#post-to-a-room-with-a-slack-compatible-webhook",
    ),
    ("/accounts", "accounts.html#create-lock-and-delete-accounts"),
    ("/administrators", "accounts.html#administrator-roles-and-permissions"),
    (
        "/connection-failures",
        "troubleshooting.html#find-clients-that-cannot-connect",
    ),
    ("/trace", "troubleshooting.html#trace-a-missing-message"),
    ("/audit", "accounts.html#audit-log"),
    ("/blocklist", "public-server.html#block-jids-and-domains"),
    (
        "/certificates/acme",
        "certificates.html#get-automatic-certificates-from-lets-encrypt-acme",
    ),
    ("/certificates", "certificates.html"),
    ("/chat", "clients.html#use-the-web-client-conversejs"),
    ("/cluster/nodes", "cluster.html#restart-drain-or-remove-a-node"),
    ("/cluster/outages", "monitoring.html#outage-history"),
    ("/cluster/charts", "monitoring.html#charts"),
    ("/cluster", "cluster.html"),
    ("/compliance", "compliance.html"),
    ("/components", "federation.html#connect-external-components"),
    ("/backups", "backup.html"),
    ("/database", "production.html"),
    ("/files", "clients.html#file-sharing-with-http-file-upload"),
    ("/groups", "accounts.html#shared-roster-groups"),
    ("/history", "configuration.html#change-properties-at-runtime"),
    ("/hosts/*/published", "clients.html#pubsub-and-pep"),
    ("/hosts", "domain.html#virtual-hosts-serve-multiple-domains"),
    ("/import", "openfire.html"),
    ("/invitations", "accounts.html#invite-users"),
    ("/jobs", "monitoring.html#scheduled-jobs"),
    ("/self-test", "monitoring.html#self-test"),
    ("/lockouts", "troubleshooting.html#unblock-an-ip-address"),
    ("/logs", "troubleshooting.html#view-logs-and-enable-debug-logging"),
    ("/me", "accounts.html#administrator-roles-and-permissions"),
    ("/properties", "configuration.html#change-properties-at-runtime"),
    ("/registrations", "public-server.html#enable-in-band-registration"),
    ("/reports", "accounts.html#spam-reports"),
    ("/rooms", "rooms.html"),
    ("/s2s", "federation.html"),
    ("/search", "first-start.html#use-the-admin-console"),
    (
        "/sessions/announce",
        "accounts.html#announcements-and-message-of-the-day-motd",
    ),
    ("/sessions", "accounts.html#sessions-and-devices"),
    (
        "/settings/acme",
        "certificates.html#get-automatic-certificates-from-lets-encrypt-acme",
    ),
    ("/settings/archive", "accounts.html#message-archive-mam"),
    ("/settings/backup", "backup.html#schedule-automatic-backups"),
    ("/settings/calls", "calls.html"),
    ("/settings/cluster", "cluster.html"),
    ("/settings/domains", "federation.html"),
    ("/settings/files", "clients.html#file-sharing-with-http-file-upload"),
    ("/settings/guessing", "troubleshooting.html#unblock-an-ip-address"),
    ("/settings/mail", "accounts.html#configure-email-smtp"),
    ("/settings/proxies", "proxies.html"),
    ("/settings/rooms", "rooms.html"),
    ("/settings/sources", "sources.html"),
    ("/settings", "configuration.html#change-properties-at-runtime"),
    ("/sources", "sources.html"),
    ("/statistics", "accounts.html#usage-statistics"),
    ("/tokens", "api.html"),
    ("/welcome", "first-start.html#3-send-your-first-message"),
    ("/", "first-start.html#use-the-admin-console"),
];

/// Translated chapters as `(language tag, file)`. Each is stored in a directory named after its language tag.
const TRANSLATED_CHAPTERS: &[(&str, &str)] = &[
    ("zh-CN", "first-start.html"),
    ("zh-CN", "cluster.html"),
    ("zh-CN", "openfire.html"),
];

/// The manual's content security policy, except for `script-src`. The manual shares the console's origin, so it must
/// not make requests or submit forms. mdBook needs inline styles, and an iframe when JavaScript is disabled.
const CSP: &str = "default-src 'none'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; font-src 'self'; \
                      frame-src 'self'; form-action 'none'; frame-ancestors 'self'; base-uri 'none'";

/// Returns the URL of the manual chapter for the console page at `path`.
pub(crate) fn chapter(path: &str) -> String {
    let is_match = |pattern: &str| {
        let mut segments = path.split('/');
        let is_next = |expected: &str| segments.next().is_some_and(|name| expected == "*" || expected == name);
        pattern.split('/').all(is_next)
    };
    let found = CHAPTERS.iter().find(|(pattern, _)| is_match(pattern));
    let target = found.map_or(INDEX_PAGE, |(_, target)| target);
    let file = target.split('#').next().unwrap_or(target);
    let language = language::current().tag;
    if TRANSLATED_CHAPTERS.contains(&(language, file)) {
        // Drop the fragment, because translated headings have different anchors.
        return format!("/manual/{language}/{file}");
    }
    format!("/manual/{target}")
}

/// Redirects `/manual` to the index page.
pub(crate) async fn first_page() -> Redirect {
    Redirect::to(&format!("/manual/{INDEX_PAGE}"))
}

/// Serves `/manual/{*path}`.
pub(crate) async fn file(State(console): State<Console>, Path(path): Path<String>, request: HeaderMap) -> Response {
    let directory = &console.manual;
    let found = if path.ends_with(".html") && static_files::is_safe_path(&path) {
        fs::read_to_string(directory.join(&path)).await.ok().map(page)
    } else {
        static_files::serve(directory, &path, "no-cache", &request).await
    };
    match found {
        Some(response) => response,
        None if fs::metadata(directory.join(INDEX_PAGE)).await.is_ok() => {
            error_page::without_layout(StatusCode::NOT_FOUND, t("Page not found."))
        }
        None => error_page::without_layout(
            StatusCode::NOT_FOUND,
            t(
                "The manual is not installed. It is included in Hearth’s packages. If you run Hearth from source, \
                 build it with: cargo xtask manual",
            ),
        ),
    }
}

/// Serves an HTML page. Its inline scripts are allowlisted by hash, so a crafted URL cannot inject a script.
fn page(html: String) -> Response {
    let scripts = html.split("<script>").skip(1);
    let scripts = scripts.filter_map(|rest| Some(rest.split_once("</script>")?.0));
    let hashes: Vec<String> = scripts
        .map(|script| format!("'sha256-{}'", BASE64.encode(&Sha256::digest(script))))
        .collect();
    let policy = format!("{CSP}; script-src 'self' {}", hashes.join(" "));
    let headers = [(X_FRAME_OPTIONS, "SAMEORIGIN"), (CACHE_CONTROL, "no-cache")];
    (headers, [(CONTENT_SECURITY_POLICY, policy)], Html(html)).into_response()
}

#[cfg(test)]
mod tests {
    use super::chapter;

    #[test]
    fn first_matching_pattern_selects_chapter() {
        for (path, expected) in [
            ("/", "first-start.html#use-the-admin-console"),
            ("/hosts", "domain.html#virtual-hosts-serve-multiple-domains"),
            ("/hosts/example.org", "domain.html#virtual-hosts-serve-multiple-domains"),
            ("/hosts/example.org/published", "clients.html#pubsub-and-pep"),
            ("/hostsx", "index.html"),
        ] {
            assert_eq!(chapter(path), format!("/manual/{expected}"), "{path}");
        }
    }
}
