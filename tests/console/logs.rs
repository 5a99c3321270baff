//! Tests for the logs page: live tailing, filters and temporary log levels.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tests::support::{monitoring, process::DOMAIN};

use crate::{
    api::client::ApiClient,
    browser::Browser,
    chromium::Chromium,
    cluster::{Fleet, until},
    corpus::{MARKUP, assert_escaped},
    fixture::{Fixture, PASSWORD, TIMEOUT, home},
};

/// Opens a server-sent event stream and returns its lines.
fn events(browser: &Browser, path: &str) -> Result<impl Iterator<Item = String> + use<>> {
    let (name, value) = browser.cookies.iter().next().context("no login cookie")?;
    let mut stream = TcpStream::connect(browser.address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {}\r\nAccept: text/event-stream\r\nCookie: {name}={value}\r\n\r\n",
        browser.address
    );
    stream.write_all(request.as_bytes())?;
    Ok(BufReader::new(stream).lines().map_while(Result::ok))
}

/// Gets `text` into the server log by setting a property to it.
fn emit_log_line(owner: &mut Browser, text: &str) {
    let set = owner.post("/", "/properties/contacts.admin", &[("value", text)]);
    assert!(set.status == 303 || set.status == 422, "{}", set.body);
}

#[test]
fn log_lines_are_escaped_in_page_and_event_stream() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let mut live = events(&owner, "/logs/events?text=property")?;
    let first_event = live.find(|line| *line == "event: levels");
    first_event.context("event stream did not start")?;
    for payload in MARKUP {
        emit_log_line(&mut owner, &format!("mailto:{payload}@example.org"));
        let page = owner.get("/logs?target=ops&text=property+set");
        page.says(200, "contacts.admin");
        assert_escaped(&page, payload, "the log");
    }
    emit_log_line(&mut owner, "mailto:last@example.org");
    let mut seen = String::new();
    for line in live {
        seen.push_str(&line);
        if line.contains("last@example.org") {
            break;
        }
    }
    ensure!(seen.contains("last@example.org"), "{seen}");
    ensure!(seen.contains("&#60;script&#62;alert"), "{seen}");
    ensure!(!seen.contains("<script>") && !seen.contains("<img"), "{seen}");
    Ok(())
}

#[test]
fn log_lines_can_be_filtered_by_level_target_and_text() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    emit_log_line(&mut owner, "mailto:needle@example.org");
    let shows = |owner: &mut Browser, query: &str, expected: bool| {
        let page = owner.get(&format!("/logs?{query}"));
        page.says(200, "Log levels");
        let is_shown = page.body.contains("contacts.admin");
        assert_eq!(is_shown, expected, "{query}: {}", page.body);
    };
    shows(&mut owner, "", true);
    shows(&mut owner, "text=NEEDLE&target=ops&level=info", true);
    shows(&mut owner, "level=warn&text=contacts", false);
    shows(&mut owner, "target=c2s", false);
    shows(&mut owner, "text=no+such+text", false);
    owner.get("/logs?level=loud").says(400, "must be error, warn, info");
    owner.get("/logs?node=x").says(404, "No node with the ID or name x");
    fixture.logged_in("reader").get("/logs").says(200, "Configured level");
    fixture
        .logged_in("chief")
        .get("/logs")
        .says(403, "does not have permission to do this");
    Ok(())
}

#[test]
fn log_names_changed_account_and_can_be_downloaded() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    owner.post("/", &format!("/accounts/alice@{DOMAIN}/lock"), &[("reason", "holiday")]);
    let grant = [("address", "bob@localhost"), ("role", "read-only")];
    owner.post("/", "/administrators/grant", &grant);
    owner
        .get("/logs?text=account.lock")
        .says(200, &format!("account=alice@{DOMAIN}"));
    owner
        .get("/logs?text=role+granted")
        .says(200, "bob@localhost&#34; role=read-only");

    let file = owner.get("/logs/download?text=ACCOUNT.LOCK&level=info");
    file.says(200, " INFO ops::accounts::change: account changed");
    assert_eq!(file.header("content-type"), "text/plain; charset=utf-8");
    assert!(
        file.header("content-disposition")
            .starts_with("attachment; filename=\"hearth-")
    );
    assert!(!file.body.contains("role granted"), "{}", file.body);
    assert_eq!(owner.get("/logs/download?level=error&text=account.lock").body, "");
    owner
        .get("/logs/download?level=loud")
        .says(400, "must be error, warn, info");
    owner.get("/logs/download?file=yes").says(422, "no readable log file");
    Ok(())
}

#[test]
fn log_file_search_finds_lines_from_before_restart() -> Result<()> {
    // Redirect stderr to a file, as many init scripts do.
    let redirect = ["sh", "-c", "exec \"$0\" \"$@\" 2>>errors.log"].map(str::to_owned);
    let fixture = Fixture::from_home(home()?.with_wrapper(redirect.into()), None)?;
    emit_log_line(&mut fixture.logged_in("owner"), "mailto:needle@example.org");
    let (home, _) = fixture.server.stop()?;
    let server = home.start()?;
    let mut owner = Browser::new(server.addresses().admin.context("admin console is not listening")?);
    owner.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    let latest = owner.get("/logs?text=needle");
    latest.says(200, "Search the whole log file");
    ensure!(!latest.body.contains("contacts.admin"), "{}", latest.body);
    let found = owner.get("/logs?text=NEEDLE&target=ops&file=yes");
    found.says(200, "contacts.admin").says(200, "needle@example.org");
    let file = owner.get("/logs/download?text=needle&file=yes");
    file.says(200, " INFO ops::properties: property set");
    Ok(())
}

#[test]
fn log_level_can_be_changed_temporarily_and_is_audited() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let node = owner.get("/logs").field("node");
    let set_level = |browser: &mut Browser, target: &str, level: &str, minutes: &str| {
        let fields = [
            ("node", node.as_str()),
            ("target", target),
            ("level", level),
            ("minutes", minutes),
        ];
        browser.post("/", "/logs/level", &fields)
    };
    for (target, level, minutes, needle) in [
        (
            "sqlx",
            "debug",
            "5",
            "The module must be one of acme, api, archive, auth, backup, bosh, c2s",
        ),
        ("c2s=trace,sqlx", "debug", "5", "The module must be one of"),
        ("c2s", "loud", "5", "The level must be error"),
        ("c2s", "debug", "0", "must be from 1 to 1440 minutes"),
        ("c2s", "debug", "1441", "must be from 1 to 1440 minutes"),
        ("c2s", "debug", "x", "must be from 1 to 1440 minutes"),
    ] {
        let rejected = set_level(&mut owner, target, level, minutes);
        rejected.says(422, needle);
        // The form keeps its values.
        rejected.says(422, &format!("value=\"{target}\""));
    }
    // The server logs invalid streams at level `debug`.
    let send_invalid_stream = || -> Result<()> {
        let mut stream = TcpStream::connect(fixture.server.addresses().c2s)?;
        stream.write_all(b"<stream:stream xmlns='jabber:client' xmlns:stream='wrong'>")?;
        std::io::copy(&mut stream, &mut std::io::sink())?;
        Ok(())
    };
    send_invalid_stream()?;
    let quiet = owner.get("/logs?target=c2s&level=debug");
    assert!(!quiet.body.contains("<li class=\"debug\">"), "{}", quiet.body);
    set_level(&mut owner, "c2s", "debug", "5").confirms(&format!("/logs?node={node}"), "The log level was changed.");
    send_invalid_stream()?;
    until(
        &mut owner,
        "/logs?target=c2s&level=debug",
        "<li class=\"debug\">",
        TIMEOUT,
    )?;
    owner.get("/logs").says(200, ": debug and above, for another");
    // The new level also applies to standard error, where the line may appear later than on the page.
    monitoring::until(|| {
        let log = fixture.server.home().log();
        ensure!(log.contains("DEBUG c2s"), "debug line is missing from standard error");
        Ok(())
    })?;
    set_level(&mut owner, "c2s", "as-configured", "")
        .confirms(&format!("/logs?node={node}"), "The log level was changed.");
    owner.get("/logs").says(200, "No temporary levels are set");
    let record = owner.get("/audit?act=log.level");
    record
        .says(200, &format!("c2s on node {node}"))
        .says(200, "debug for 5 minutes")
        .says(200, "as configured");
    fixture
        .logged_in("reader")
        .get("/logs")
        .says(200, "No temporary levels are set");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_and_backups_of_another_node_are_accessible() -> Result<()> {
    let fleet = Fleet::start().await?;
    tokio::task::block_in_place(|| {
        let home = fleet.nodes[0].home();
        let owner = format!("owner@{DOMAIN}");
        let token = home.hearth(&["token", "add", "fleet", "--owner", &owner, "--role", "owner"], "")?;
        let api_client = ApiClient::new(fleet.nodes[0].addresses().admin.unwrap(), token.trim());
        api_client.put("/cluster", &json!({ "enabled": true }));
        let mut first = fleet.logged_in(0);
        let mut third = fleet.logged_in(2);
        until(&mut first, "/cluster", "one of 3 members", TIMEOUT)?;
        until(&mut third, "/cluster", "one of 3 members", TIMEOUT)?;
        let node = "n3".to_owned();
        emit_log_line(&mut third, "mailto:said-by-three@example.org");
        let peer_log = format!("/logs?node={node}&text=said-by-three");
        first.get(&peer_log).says(200, "contacts.admin");
        // The default view merges all nodes and labels each line with its node.
        first
            .get("/logs?text=said-by-three")
            .says(200, "class=\"server\">n3<")
            .says(200, "contacts.admin");
        first
            .get("/logs/download?text=said-by-three")
            .says(200, "Z n3  INFO ops::properties");
        let joins = home.hearth(&["log", "--text", "has joined the cluster"], "")?;
        for (writer, other) in [("n1", "n3"), ("n3", "n2")] {
            let is_named = |line: &str| {
                line.contains(&format!("Z {writer} INFO")) && line.contains(&format!("server=\"{other}\""))
            };
            ensure!(joins.lines().any(is_named), "{joins}");
        }
        ensure!(joins.lines().map(|line| &line[..20]).is_sorted(), "{joins}");
        let local_log = first.get("/logs?node=n1&text=said-by-three");
        ensure!(!local_log.body.contains("contacts.admin"), "{}", local_log.body);
        let fields = [
            ("node", node.as_str()),
            ("target", "router"),
            ("level", "debug"),
            ("minutes", "5"),
        ];
        first
            .post("/", "/logs/level", &fields)
            .confirms(&format!("/logs?node={node}"), "The log level was changed.");
        third.get("/logs").says(200, "<code>router</code>: debug and above");
        let own = first.get("/logs?node=n1");
        own.says(200, "No temporary levels are set");
        first
            .get("/logs?node=4711")
            .says(404, "No node with the ID or name 4711");
        crate::backups::restore_from_peer_backup(&fleet)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_lines_appear_live_and_can_be_paused() -> Result<()> {
    let fixture = tokio::task::block_in_place(Fixture::start)?;
    let browser = Chromium::start().await?;
    let console = format!("http://{}", fixture.console());
    browser.log_in(&console, &format!("owner@{DOMAIN}")).await?;
    browser.open(&format!("{console}/logs")).await?;
    let emit = |text: &str| tokio::task::block_in_place(|| emit_log_line(&mut fixture.logged_in("owner"), text));
    emit("mailto:one@example.org");
    browser.until("one@example.org").await?;
    browser.click("[data-pause]").await?;
    browser.until("Continue").await?;
    emit("mailto:two@example.org");
    // Use a second event stream to detect when the server has sent the line.
    let until_sent = "const [done] = arguments, url = document.querySelector('script[data-events]').dataset.events; \
        new EventSource(url).addEventListener('lines', (event) => event.data.includes('two@example.org') && done());";
    browser.page.execute_async(until_sent, Vec::new()).await?;
    let shown = browser
        .page
        .execute("return document.querySelector('.log').textContent", Vec::new())
        .await?;
    ensure!(!shown.to_string().contains("two@example.org"), "{shown}");
    browser.click("[data-pause]").await?;
    browser.until("two@example.org").await?;
    browser.close().await
}
