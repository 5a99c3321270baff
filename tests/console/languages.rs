//! Admin console localization: selecting a language, and checking that no page mixes languages.

use std::collections::BTreeSet;

use anyhow::Result;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response},
    fixture::{Fixture, PASSWORD},
};

/// Submits the language selector in the page footer.
pub(crate) fn select_language(browser: &mut Browser, language: &str, next: &str) -> Response {
    browser.post_raw("/language", &[("language", language), ("next", next)])
}

#[test]
fn selected_language_persists() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut browser = fixture.anonymous();
    browser
        .get("/login?next=%2Fhosts")
        .says(200, "<html lang=\"en\">")
        .says(200, "name=\"next\" value=\"/login?next=%2Fhosts\"")
        .says(200, "value=\"de\" lang=\"de\">Deutsch</button>");
    let chosen = select_language(&mut browser, "de", "/login?next=%2Fhosts");
    chosen.redirects_to("/login?next=%2Fhosts");
    let cookie = chosen.header("set-cookie");
    for part in [
        "language=de; Max-Age=31536000",
        "; Path=/",
        "; HttpOnly",
        "; SameSite=Strict",
    ] {
        assert!(cookie.contains(part), "{cookie}");
    }
    browser
        .get("/login")
        .says(200, "<html lang=\"de\">")
        .says(200, "<h1>Anmelden</h1>");
    select_language(&mut browser, "xx", "/login").redirects_to("/login");
    browser.get("/login").says(200, "<h1>Anmelden</h1>");
    for next in ["//example.org/", "https://example.org/", "javascript:alert(1)", ""] {
        select_language(&mut browser, "de", next).redirects_to("/");
    }
    select_language(&mut browser, "en", "/login");
    browser.get("/login").says(200, "<h1>Log in</h1>");
    // A cross-site submission has no effect.
    let headers = [
        ("Origin", "https://example.org"),
        ("Content-Type", "application/x-www-form-urlencoded"),
    ];
    let foreign = browser.send("POST", "/language", &headers, "language=de&next=/login");
    assert_eq!((foreign.status, foreign.header("set-cookie")), (403, ""));
    assert_eq!(browser.send("GET", "/language", &[], "").status, 405);
    Ok(())
}

#[test]
fn error_messages_are_translated() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    select_language(&mut owner, "de", "/");
    let fields = [("name", "eve"), ("host", DOMAIN), ("password", "x")];
    owner
        .post("/", "/accounts/new", &fields)
        .says(422, "id=\"password-error\">Das Passwort ist zu kurz")
        .says(422, "name=\"next\" value=\"/\"");
    let fields = [("name", "alice"), ("host", DOMAIN), ("password", "x")];
    owner
        .post("/", "/accounts/new", &fields)
        .says(422, "id=\"name-error\">Es gibt schon ein Konto alice@localhost");
    owner
        .post("/", "/properties/roster.max_items", &[("value", "many")])
        .says(422, "Ungültiger Wert (erwartet: eine ganze Zahl von ");
    owner
        .get("/hosts/nowhere")
        .says(404, "Dieser Server hat keinen Host nowhere");
    fixture.logged_in("reader");
    let mut reader = fixture.logged_in("reader");
    select_language(&mut reader, "de", "/");
    reader
        .get("/accounts/new")
        .says(403, "(nur lesend) hat dafür keine Berechtigung");
    let mut anonymous = fixture.anonymous();
    select_language(&mut anonymous, "de", "/login");
    let wrong = [("address", "owner"), ("password", "wrong")];
    anonymous
        .post("/login", "/login", &wrong)
        .says(401, "Anmeldung fehlgeschlagen: diese JID und dieses Passwort");
    anonymous.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    Ok(())
}

#[test]
fn live_updates_are_translated() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    select_language(&mut owner, "de", "/");
    for (path, expected) in [
        ("/banner/events", "Der Cluster ist ausgeschaltet"),
        ("/cluster/events", "Ein Knoten verwendet"),
    ] {
        let mut lines = crate::sessions::events(&owner, path)?;
        assert!(lines.any(|line| line.contains(expected)), "{path}");
    }
    Ok(())
}

/// Creates sample data and returns the paths of all pages that display it.
fn pages(owner: &mut Browser, node: &str) -> Vec<String> {
    let alice = format!("/accounts/alice@{DOMAIN}");
    for (path, fields) in [
        (
            "/groups/new",
            &[("host", DOMAIN), ("name", "staff"), ("shown_to", "members")][..],
        ),
        (&format!("/groups/{DOMAIN}/staff/members"), &[("lines", "bob")]),
        (
            "/rooms/new",
            &[
                ("name", "garden"),
                ("domain", "conference.localhost"),
                ("owner", "alice@localhost"),
            ],
        ),
        (&format!("{alice}/contacts"), &[("contact", "bob@localhost")]),
        (&format!("{alice}/blocked"), &[("jid", "carol@other.test")]),
        (&format!("{alice}/vcard"), &[("nickname", "Alice")]),
        (&format!("{alice}/lock"), &[("until", "week"), ("reason", "x")]),
        ("/properties/roster.max_items", &[("value", "123")]),
        ("/tokens", &[("name", "backup"), ("role", "owner"), ("days", "3")]),
    ] {
        let response = owner.post("/", path, fields);
        assert!(response.status < 400, "{path}: {}", response.body);
    }
    let values = [
        ("{address}", format!("alice@{DOMAIN}")),
        ("{host}", DOMAIN.to_owned()),
        ("{room}", "garden@conference.localhost".to_owned()),
        ("{node}", node.to_owned()),
        ("{cache}", "sessions".to_owned()),
        ("/properties/{name}", "/properties/roster.max_items".to_owned()),
        ("/groups/localhost/{name}", "/groups/localhost/staff".to_owned()),
        ("/sources/edit", "/sources/edit?kind=oidc".to_owned()),
    ];
    let get_routes = console::table().into_iter().filter(|route| route.method == "GET");
    let paths = get_routes.map(|route| {
        let fill = |path: String, (placeholder, value): &(&str, String)| path.replace(placeholder, value);
        values.iter().fold(route.path.to_owned(), fill)
    });
    // Skip event streams (endless), downloads and redirects (not pages), and the session and PubSub node pages (nothing
    // to show).
    let skipped = [
        "/chat",
        "/accounts/alice@localhost/picture",
        "/audit/export",
        "/statistics/export",
        "/logs/download",
        "/sessions/one",
    ];
    let shown = paths
        .filter(|path| !path.ends_with("/events") && !path.ends_with("/published/node") && !skipped.contains(&&**path));
    let topics = [
        "registration",
        "login",
        "guessing",
        "about",
        "privacy",
        "offline",
        "archive",
        "backup",
        "mail",
        "rooms",
        "domains",
        "files",
        "calls",
        "publishing",
        "limits",
        "resources",
        "encryption",
        "connections",
        "resuming",
        "proxies",
        "cluster",
        "administration",
    ];
    let topics = topics.map(|topic| format!("/settings/{topic}"));
    shown.filter(|path| !path.contains('{')).chain(topics).collect()
}

/// Collects a page's text nodes and the attributes that are displayed or read aloud, excluding code and form input.
fn visible_texts(page: &str) -> BTreeSet<String> {
    let mut visible_texts = BTreeSet::new();
    let mut code_depth = 0;
    for part in page.split('<') {
        let (tag, text) = part.split_once('>').unwrap_or((part, ""));
        let name = tag.split(' ').next().unwrap_or_default();
        match name {
            "code" | "pre" | "ol" | "textarea" => code_depth += 1,
            "/code" | "/pre" | "/ol" | "/textarea" => code_depth -= 1,
            _ => {}
        }
        for attribute in ["aria-label", "placeholder", "title", "data-label"] {
            let value = tag.split_once(&format!(" {attribute}=\""));
            visible_texts.extend(value.and_then(|(_, rest)| rest.split('"').next()).map(str::to_owned));
        }
        if code_depth == 0 {
            visible_texts.insert(text.trim().to_owned());
        }
    }
    visible_texts
}

/// Technical names, which are not translated.
const TECHNICAL_NAMES: [&str; 3] = ["failed logins by address", "Cache: sessions", "ECDSA with SHA-256"];

/// Removes the part of a page from `begin` to `end`.
fn without(page: &str, begin: &str, end: &str) -> String {
    let Some((before, rest)) = page.split_once(begin) else {
        return page.to_owned();
    };
    let (_, after) = rest.split_once(end).unwrap();
    format!("{before}{after}")
}

/// Removes the parts of a page that are always in English: audit entries and migration names.
fn strip_untranslated(path: &str, page: &str) -> String {
    let page = page.replace(" – Hearth", "");
    match path {
        "/audit" => without(&page, "<tbody>", "</tbody>"),
        "/database" => without(&page, " id=\"migrations\"", "</table>"),
        _ => page,
    }
}

/// Returns whether `text` has at least two words and should therefore differ between languages.
fn needs_translation(text: &str) -> bool {
    let is_word = |word: &&str| word.len() > 1 && word.chars().all(|ch| ch.is_alphabetic() || ",.:;".contains(ch));
    text.split(' ').filter(is_word).count() > 1
}

/// Returns whether the PO file has an entry for `text`. Strings that have not been translated yet do not fail the test.
fn has_translation(file: &str, text: &str) -> bool {
    let text = text.to_lowercase();
    let text = text.trim_end_matches('.');
    let entries = file
        .lines()
        .filter_map(|line| line.strip_prefix("msgid \"")?.strip_suffix('"'));
    // An entry with placeholders matches if the text contains its longest literal segment.
    entries.map(|entry| entry.trim_end_matches('.')).any(|entry| {
        let longest = entry.split(['{', '}']).step_by(2).max_by_key(|part| part.len());
        entry == text || entry.contains('{') && longest.is_some_and(|part| part.len() > 20 && text.contains(part))
    })
}

#[test]
fn no_page_mixes_two_languages() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let nodes: serde_json::Value = serde_json::from_str(&fixture.hearth(&["cluster", "nodes", "--json"])?)?;
    let name = nodes[0]["name"].as_str().unwrap();
    let mut mixed = Vec::new();
    let file = std::fs::read_to_string(tests::support::markdown::repository("web/locales/de.po"))?;
    let file = file.replace("\"\n\"", "").replace('\'', "’").to_lowercase();
    for path in pages(&mut owner, name) {
        select_language(&mut owner, "en", "/");
        let english = owner.get(&path);
        select_language(&mut owner, "de", "/");
        let german = owner.get(&path);
        assert_eq!((english.status, german.status), (200, 200), "{path}: {}", english.body);
        german.says(200, "<html lang=\"de\">");
        let english = visible_texts(&strip_untranslated(&path, &english.body));
        let german = visible_texts(&strip_untranslated(&path, &german.body));
        let same = german
            .into_iter()
            .filter(|text| english.contains(text) && needs_translation(text));
        let same = same.filter(|text| !TECHNICAL_NAMES.contains(&&**text) && has_translation(&file, text));
        mixed.extend(same.map(|text| format!("{path}: {text}")));
    }
    assert!(mixed.is_empty(), "{mixed:#?}");
    Ok(())
}
