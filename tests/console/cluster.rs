//! The admin console in a cluster: live updates on every node, and behavior when a node fails or stops responding.

pub(crate) mod fleet;
mod joined;
mod key;
mod propagation;
mod slow;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fantoccini::Locator;
use nix::sys::signal::Signal;
use serde_json::json;
use testkit::client::Connect;
use tests::support::process::{DOMAIN, Server};

pub(crate) use fleet::{Fleet, until};

use crate::{
    browser::Browser,
    chromium::{Chromium, DESKTOP},
    fixture::PASSWORD,
    sessions,
};

/// Reads a page's server-sent events until one contains `needle`.
fn until_event(events: &mut impl Iterator<Item = String>, needle: &str, time_limit: Duration) -> Result<()> {
    let start_time = Instant::now();
    let found = events
        .take_while(|_| start_time.elapsed() < time_limit)
        .any(|line| line.contains(needle));
    ensure!(found, "no live update contained {needle:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_clustering_updates_peer_consoles_live() -> Result<()> {
    let fleet = Fleet::start().await?;
    let mut browsers = Vec::new();
    for index in 0..3 {
        let browser = Chromium::start().await?;
        browser.log_in(&fleet.console(index), "owner").await?;
        browser.open(&format!("{}/cluster", fleet.console(index))).await?;
        browser.until("3 nodes share this PostgreSQL database").await?;
        browser.until("Clustering is disabled").await?;
        browsers.push(browser);
    }
    let start_time = Instant::now();
    browsers[0].click("#switch").await?;
    for browser in &browsers[1..] {
        browser.until("3 members, leader n").await?;
        browser.until("one of 3 members").await?;
    }
    println!("peer consoles showed three members after {:.1?}", start_time.elapsed());
    browsers[0].until("3 members, leader n").await?;
    browsers[0].until("A node was added recently. Until ").await?;
    browsers[1]
        .until_selector(".drawing .link.up ~ .link.up ~ .link.up")
        .await?;
    let show = "document.querySelector('#drawing').scrollIntoView()";
    browsers[1].page.execute(show, Vec::new()).await?;
    browsers[1].check_layout(&[DESKTOP], "clustering.three").await?;

    // One node displays a peer's caches and their entries.
    browsers[0].click_live(Locator::LinkText("n2")).await?;
    browsers[0].until("CPU wait time").await?;
    for kind in ["session directory", "ownership claims", "shared entries"] {
        browsers[0].until(kind).await?;
    }
    browsers[0].until_selector(".chart path[d^=M]").await?;
    browsers[0].check_layout(&[DESKTOP], "node").await?;
    browsers[0].click_live(Locator::LinkText("sessions")).await?;
    browsers[0].until("Entries").await?;
    browsers[0].check_layout(&[DESKTOP], "cache").await?;

    // Peers show a killed node as down without a reload. The other table rows must not be replaced, or a click on them
    // could be lost.
    let remember = "window.row = document.querySelector('#members tbody tr'); return window.row.textContent";
    let row = browsers[1].page.execute(remember, Vec::new()).await?;
    ensure!(row.as_str().is_some_and(|text| text.contains("n1")), "{row}");
    let start_time = Instant::now();
    fleet.signal(2, Signal::SIGKILL)?;
    browsers[1].until("one of 2 members").await?;
    let is_same_row = "return window.row.isConnected && window.row.textContent.includes('n1')";
    let is_same_row = browsers[1].page.execute(is_same_row, Vec::new()).await?;
    ensure!(is_same_row == json!(true), "n1's table row was replaced");
    println!("killed node was shown as down after {:.1?}", start_time.elapsed());
    browsers[1].until("n3 is down").await?;
    browsers[1].until_selector(".drawing .cross").await?;
    browsers[1].check_layout(&[DESKTOP], "clustering.killed").await?;

    // Clustering can be disabled from a different node's console, which asks for confirmation.
    browsers[1].click("#switch").await?;
    browsers[1]
        .until("Users on different nodes no longer see each other online.")
        .await?;
    browsers[1].check_layout(&[DESKTOP], "clustering.off").await?;
    browsers[1].click("#off").await?;
    browsers[1]
        .until("nodes share this PostgreSQL database but run independently")
        .await?;
    for browser in browsers {
        browser.close().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn banner_shows_live_cluster_status() -> Result<()> {
    let fleet = Fleet::with_count(2).await?;
    let browser = Chromium::start().await?;
    browser.log_in(&fleet.console(0), "owner").await?;
    browser
        .open(&format!("{}/properties/roster.max_items", fleet.console(0)))
        .await?;
    browser.until("Clustering is disabled").await?;
    // A page reload would clear this marker.
    browser.page.execute("window.isOld = true", Vec::new()).await?;
    let isolated = tokio::task::block_in_place(|| fleet.logged_in(0));
    tokio::task::block_in_place(|| {
        let mut other = isolated;
        other.post("/", "/cluster/switch", &[("to", "on")]).confirms(
            "/cluster",
            "Clustering was enabled for all nodes that share the database.",
        );
    });
    browser.until("2 members, leader n").await?;
    fleet.signal(1, Signal::SIGKILL)?;
    browser.until("1 of 2 members: n2 unresponsive since").await?;
    let was_not_reloaded = browser.page.execute("return window.isOld === true", Vec::new()).await?;
    ensure!(was_not_reloaded == json!(true), "the page was reloaded");
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_node_is_reported_everywhere_until_it_returns() -> Result<()> {
    let mut fleet = Fleet::with_count(2).await?;
    tokio::task::block_in_place(|| {
        let mut first = fleet.logged_in(0);
        let time_limit = Duration::from_secs(30);
        until(&mut first, "/", "other nodes share this database", time_limit)?;
        first.post("/", "/cluster/switch", &[("to", "on")]).confirms(
            "/cluster",
            "Clustering was enabled for all nodes that share the database.",
        );
        until(&mut first, "/cluster", "one of 2 members", time_limit)?;
        let nodes = fleet.nodes[0].home().hearth(&["cluster", "nodes", "--json"], "")?;
        let nodes: serde_json::Value = serde_json::from_str(&nodes)?;
        let old = nodes
            .as_array()
            .context("node list is not an array")?
            .iter()
            .find(|node| node["name"] == "n2");
        let old = format!("/cluster/nodes/{}", old.context("n2 is not listed")?["id"]);
        first.get(&old).redirects_to("/cluster/nodes/n2");

        let mut open_page = sessions::events(&first, "/cluster/nodes/n2/events")?;
        until_event(&mut open_page, "2 members, leader n", time_limit)?;
        let home = fleet.nodes.remove(1).kill();
        let silent = "<span class=\"dot bad\"></span>1 of 2 members: n2 unresponsive since";
        until_event(&mut open_page, silent, time_limit)?;
        until_event(&mut open_page, "Unresponsive for", time_limit)?;
        until(&mut first, "/settings", silent, time_limit)?;
        until(&mut first, "/", "href=\"/cluster/nodes/n2\">View node</a>", time_limit)?;
        let list = first.get("/cluster").body;
        ensure!(
            list.find(">n2 is down</a>")
                .is_some_and(|down| Some(down) < list.find(">n1</a>")),
            "the failed node must be listed first: {list}"
        );
        until(
            &mut first,
            "/logs?level=warn",
            "node stopped sending heartbeats",
            time_limit,
        )?;
        let log = first.get("/logs?level=warn");
        log.says(200, "server=&#34;n2&#34;")
            .says(200, "Log lines from n2 are missing");
        let page = first.get("/cluster/nodes/n2");
        page.says(200, "Unresponsive for").says(200, "n2 is not responding");
        ensure!(!page.body.contains("/drain\""), "{}", page.body);

        until(&mut first, "/cluster/outages", "n2 failed", time_limit)?;
        first.get("/cluster/outages").says(200, "still down");
        first.get("/").says(200, "Recent outages and restarts");

        // The restarted node has a new ID, but the URL with its old ID still redirects to its page.
        fleet.nodes.push(home.start()?);
        until(&mut first, "/settings", "2 members, leader n", time_limit)?;
        first.get(&old).redirects_to("/cluster/nodes/n2");
        until(&mut first, "/cluster/nodes/n2", "/cluster/nodes/n2/drain\"", time_limit)?;
        first.get("/").says(200, "n2 failed").says(200, "recovered after ");
        let outages = fleet.nodes[1].home().hearth(&["cluster", "outages"], "")?;
        ensure!(
            outages.matches(" n2 ").count() == 1 && outages.contains("failed"),
            "{outages}"
        );
        first.get("/cluster/nodes/n9").says(404, "the ID or name n9");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_clustering_requires_confirmation() -> Result<()> {
    let fleet = Fleet::with_count(1).await?;
    tokio::task::block_in_place(|| {
        let mut owner = fleet.logged_in(0);
        let time_limit = Duration::from_secs(30);
        owner.post("/", "/cluster/switch", &[("to", "on")]);
        until(&mut owner, "/cluster", "Clustering is enabled", time_limit)?;
        owner
            .post("/", "/cluster/switch", &[("to", "off")])
            .says(200, "No clients are disconnected.");
        owner.get("/cluster").says(200, "Clustering is enabled");
        owner
            .post("/", "/cluster/switch", &[("to", "off"), ("confirm", "yes")])
            .confirms(
                "/cluster",
                "Clustering was disabled for all nodes that share the database.",
            );
        owner.get("/cluster").says(200, "Clustering is disabled");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_connections_are_merged_across_nodes() -> Result<()> {
    let fleet = Fleet::start().await?;
    for node in &fleet.nodes[1..] {
        crate::connection_failures::abandon_login(node, DOMAIN, "owner").await;
    }
    tokio::task::block_in_place(|| {
        let mut first = fleet.logged_in(0);
        first.post("/", "/cluster/switch", &[("to", "on")]);
        let time_limit = Duration::from_secs(30);
        let page = "/connection-failures?account=owner";
        until(&mut first, "/cluster", "one of 3 members", time_limit)?;
        until(&mut first, page, "2 failed connections", time_limit)?;

        fleet.signal(2, Signal::SIGSTOP)?;
        let incomplete = first.get(page);
        fleet.signal(2, Signal::SIGCONT)?;
        incomplete.says(200, "unreachable nodes: n3");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_load_while_node_is_paused_and_logins_work_on_all_nodes() -> Result<()> {
    let fleet = Fleet::start().await?;
    for name in ["here", "there"] {
        fleet.nodes[0].home().add_account(name, PASSWORD)?;
    }
    let mut clients = Vec::new();
    for (server, name) in [(1, "here"), (2, "there")] {
        let jid: protocol::Jid = format!("{name}@{DOMAIN}").parse()?;
        let connect = Connect::DirectTls(fleet.nodes[server].addresses().c2s_tls);
        let unbound = connect.log_in(&jid, PASSWORD).await.unwrap();
        clients.push(unbound.bind("x").await.unwrap());
    }
    tokio::task::block_in_place(|| {
        let mut first = fleet.logged_in(0);
        first.post("/", "/cluster/switch", &[("to", "on")]).confirms(
            "/cluster",
            "Clustering was enabled for all nodes that share the database.",
        );
        let time_limit = Duration::from_secs(30);
        until(&mut first, "/cluster", "one of 3 members", time_limit)?;
        // The login cookie is also valid on a peer.
        let mut second = first.clone();
        second.address = fleet.nodes[1].addresses().admin.unwrap();
        until(&mut second, "/cluster", "one of 3 members", time_limit)?;
        let overview = second.get("/cluster");
        let (_, rest) = overview.body.split_once(">n3</a>").map_or(("", ""), |(before, after)| {
            (after, before.rsplit_once("href=\"").map_or("", |(_, server)| server))
        });
        let page = rest.split_once('"').context("no link to n3's page")?.0.to_owned();
        second
            .get(&page)
            .says(200, "sessions")
            .says(200, "<h2>Clustered cache</h2>")
            .says(200, "failed logins by address");

        fleet.signal(2, Signal::SIGSTOP)?;
        let mut slowest = (Duration::ZERO, "");
        let cache = format!("{page}/caches/sessions");
        // Request the pages about the paused node first, while it still counts as a member.
        for path in [
            "/sessions/one?jid=there%40localhost%2Fx",
            cache.as_str(),
            "/",
            "/accounts",
            "/sessions",
            "/sessions?order=heard&direction=down&only=available",
            "/sessions/one?jid=here%40localhost%2Fx",
            "/sessions/announce",
            "/cluster",
            page.as_str(),
            "/settings",
            "/administrators",
            "/audit",
        ] {
            let start_time = Instant::now();
            let response = second.get(path);
            let took = start_time.elapsed();
            slowest = slowest.max((took, path));
            // Pages about the paused node can only report that it is unresponsive.
            let is_about_paused = path.contains("there%40") || path == cache;
            let expected = if is_about_paused { 422 } else { 200 };
            ensure!(
                response.status == expected,
                "{path}: {} {}",
                response.status,
                response.body
            );
            ensure!(
                !is_about_paused || response.body.contains("is not responding"),
                "{path}: {}",
                response.body
            );
            println!("{path} took {took:.1?} while a node was paused");
        }
        println!("the slowest page was {slowest:.1?}");
        let node = second.get(&format!("{page}?range=live"));
        node.says(200, "Could not load this node’s caches")
            .says(200, "No metrics: ");
        until(&mut second, "/cluster", " is down", time_limit)?;
        until(&mut second, "/cluster", "one of 2 members", time_limit)?;
        fleet.signal(2, Signal::SIGCONT)?;
        until(&mut second, "/cluster", "one of 3 members", time_limit)?;

        // A property changed on one node is visible on the other.
        first.post("/", "/properties/roster.max_items", &[("value", "88")]);
        second
            .get("/properties/roster.max_items")
            .says(200, "<code class=\"value\">88</code>");
        let record = second.get("/audit?target=roster.max_items");
        ensure!(
            record.body.matches("data-label=\"Time\"").count() == 1,
            "{}",
            record.body
        );
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_closes_event_stream() -> Result<()> {
    let server = Server::start()?;
    server.home().add_account("owner", PASSWORD)?;
    server
        .home()
        .hearth(&["admin", "grant", &format!("owner@{DOMAIN}"), "--role", "owner"], "")?;
    let address = server.addresses().admin.unwrap();
    let mut browser = Browser::new(address);
    browser.log_in("owner", PASSWORD).redirects_to("/");
    let (name, value) = browser.cookies.iter().next().context("no login cookie")?;
    let request = format!(
        "GET /cluster/events HTTP/1.1\r\nHost: {address}\r\nAccept: text/event-stream\r\nCookie: {name}={value}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    stream.write_all(request.as_bytes())?;
    let mut lines = BufReader::new(stream).lines();
    let has =
        |line: Option<std::io::Result<String>>, needle: &str| line.is_some_and(|line| line.unwrap().contains(needle));
    ensure!(has(lines.next(), "200 OK"));
    ensure!(
        lines
            .by_ref()
            .map_while(Result::ok)
            .any(|line| line == "event: cluster")
    );
    browser.post("/", "/logout", &[]).redirects_to("/login");
    let rest: Vec<String> = lines.map_while(Result::ok).collect();
    ensure!(
        rest.last().is_some_and(|line| line.is_empty() || line == "0"),
        "{rest:?}"
    );
    Ok(())
}
