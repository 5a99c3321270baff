//! Session and cache pages: session details, the stanza inspector, announcements, disconnects and cache entries.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use protocol::{Jid, ns};
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    browser::{Browser, percent_encode},
    cluster::{Fleet, until},
    corpus::assert_escaped,
    fixture::{Fixture, PASSWORD, POLL_INTERVAL, TIMEOUT},
};

/// Injection payload placed in every client-controlled field.
const MARKUP: &str = "\"><script>alert(1)</script>'{{7*7}}";

fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('\'', "&apos;").replace('"', "&quot;")
}

async fn client(addr: std::net::SocketAddr, name: &str, resource: &str) -> Client {
    let jid: Jid = format!("{name}@{DOMAIN}").parse().unwrap();
    let unbound = Connect::DirectTls(addr).log_in(&jid, PASSWORD).await.unwrap();
    unbound.bind(resource).await.unwrap()
}

fn session_page(jid: &Jid) -> String {
    format!("/sessions/one?jid={}", percent_encode(jid.as_str()))
}

/// Subscribes to a server-sent event stream and returns its lines.
pub(crate) fn events(browser: &Browser, path: &str) -> Result<impl Iterator<Item = String> + use<>> {
    ensure!(!browser.cookies.is_empty(), "browser is not logged in");
    let cookies = browser.cookies.iter().map(|(name, value)| format!("{name}={value}"));
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {}\r\nAccept: text/event-stream\r\nCookie: {}\r\n\r\n",
        browser.address,
        cookies.collect::<Vec<_>>().join("; ")
    );
    let mut stream = TcpStream::connect(browser.address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    Ok(BufReader::new(stream).lines().map_while(Result::ok))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_supplied_text_is_escaped_on_every_page() -> Result<()> {
    let fixture = Fixture::start()?;
    let addr = fixture.server.addresses().c2s_tls;
    let mut alice = client(addr, "alice", &escaped(MARKUP)).await;
    let markup = escaped(MARKUP);
    alice
        .send(format!(
            "<presence><show>{markup}</show><status>{markup}</status><priority>7</priority>\
             <c xmlns='http://jabber.org/protocol/caps' hash='sha-1' node='{markup}' ver='x'/></presence>"
        ))
        .await;
    alice.receive_all().await;
    block_in_place(|| -> Result<()> {
        let mut owner = fixture.logged_in("owner");
        let detail = session_page(&alice.jid);
        for path in ["/sessions", "/sessions?order=stanzas&direction=down", &detail] {
            let page = owner.get(path);
            page.says(200, "{{7*7}}").says(200, "priority 7");
            assert_escaped(&page, MARKUP, path);
        }
        owner
            .get(&detail)
            .says(200, "TLSv1.")
            .says(200, "yes: protects against man-in-the-middle attacks");
        let fields = [
            ("jid", alice.jid.as_str()),
            ("to", "begin"),
            ("minutes", "5"),
            ("text", "yes"),
        ];
        let response = owner.post("/", "/sessions/one/inspect", &fields);
        ensure!(response.status == 303, "{}", response.body);
        ensure!(
            response.header("location").starts_with("/sessions/one?jid="),
            "{response:?}"
        );
        Ok(())
    })?;
    alice
        .send(format!(
            "<message to='{}' type='chat'><body>{markup}</body></message>",
            escaped(alice.jid.as_str())
        ))
        .await;
    alice.message().await;
    block_in_place(|| {
        let owner = fixture.logged_in("owner");
        let events = events(&owner, &session_page(&alice.jid).replacen("/one?", "/one/events?", 1))?;
        let mut lines = events.skip_while(|line| *line != "event: stanzas");
        let shown = lines.nth(1).context("no stanzas event received")?;
        ensure!(shown.contains("{{7*7}}") && !shown.contains("<script>"), "{shown}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspector_shows_only_new_stanzas_and_redacts_bodies() -> Result<()> {
    let fixture = Fixture::start()?;
    let addr = fixture.server.addresses().c2s_tls;
    let mut alice = client(addr, "alice", "phone").await;
    let mut bob = client(addr, "bob", "desk").await;
    bob.send_initial_presence().await;
    let chat =
        |text: &str| format!("<message to='bob@{DOMAIN}/desk' type='chat' id='{text}'><body>{text}</body></message>");
    alice.send(chat("before")).await;
    bob.message().await;
    let alice_jid = alice.jid.clone();
    let inspect = |browser: &mut Browser, fields: &[(&str, &str)]| {
        let fields = [&[("jid", alice_jid.as_str())], fields].concat();
        browser.post("/", "/sessions/one/inspect", &fields)
    };
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        for minutes in ["0", "31", "-1", "x", ""] {
            inspect(&mut owner, &[("to", "begin"), ("minutes", minutes)]).says(422, "must be from 1 to 30 minutes");
        }
        owner.get(&session_page(&alice.jid)).says(200, "Start</button>");
        inspect(&mut owner, &[("to", "begin"), ("minutes", "5")]);
        owner
            .get(&session_page(&alice.jid))
            .says(200, "Message bodies are hidden");
        for name in ["chief", "reader"] {
            let mut browser = fixture.logged_in(name);
            let page = browser.get(&session_page(&alice.jid));
            page.says(200, "Traffic");
            assert!(!page.body.contains("nspector"), "{}", page.body);
        }
    });
    alice.send(chat("secret")).await;
    bob.message().await;
    block_in_place(|| -> Result<()> {
        let mut owner = fixture.logged_in("owner");
        let path = session_page(&alice.jid).replacen("/one?", "/one/events?", 1);
        let mut lines = events(&owner, &path)?.skip_while(|line| *line != "event: stanzas");
        let shown = lines.nth(1).context("no stanzas event received")?;
        ensure!(
            shown.contains("from the client") && shown.contains("[6 characters]"),
            "{shown}"
        );
        ensure!(!shown.contains(">secret<") && !shown.contains("before"), "{shown}");
        inspect(&mut owner, &[("to", "end")]);
        owner.get(&session_page(&alice.jid)).says(200, "Start</button>");
        let audit = owner.get("/audit?target=alice");
        audit
            .says(200, "for 5 minutes, text hidden")
            .says(200, "session.inspect.end");
        ensure!(audit.body.matches("session.inspect<").count() == 6, "{}", audit.body);
        // A host administrator cannot see sessions on other hosts.
        let mut host_admin = fixture.logged_in("chief");
        let carol = "/sessions/one?jid=carol%40other.test%2Fx";
        ensure!(host_admin.get(carol).status == 403);
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn announcement_reaches_available_sessions() -> Result<()> {
    let fixture = Fixture::start()?;
    let addr = fixture.server.addresses().c2s_tls;
    let mut alice = client(addr, "alice", "phone").await;
    let mut bob = client(addr, "bob", "desk").await;
    let mut silent = client(addr, "bob", "not available").await;
    alice.send_initial_presence().await;
    bob.send_initial_presence().await;
    let announce = |browser: &mut Browser, to: &str, accounts: &str, text: &str| {
        let fields = [
            ("to", to),
            ("accounts", accounts),
            ("kind", "headline"),
            ("subject", "Soon"),
            ("body", text),
        ];
        browser.post("/", "/sessions/announce", &fields)
    };
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let mut host_admin = fixture.logged_in("chief");
        announce(&mut owner, "everybody", "", "<b>one</b>").redirects_to("/sessions/announce?reached=2&silent=0");
        owner
            .get("/sessions/announce?reached=2&silent=0")
            .says(200, "Sent to 2 sessions.");
        announce(&mut host_admin, &format!("host {DOMAIN}"), "", "two")
            .redirects_to("/sessions/announce?reached=2&silent=0");
        announce(&mut owner, "accounts", &format!("bob@{DOMAIN}"), "three")
            .redirects_to("/sessions/announce?reached=1&silent=0");
        announce(&mut owner, "accounts", "nobody here", "four").says(422, "use the form user@host");
        announce(&mut owner, "everybody", "", " ").says(422, "the text must not be empty");
        announce(&mut owner, "", "", "five").says(422, "select the recipients");
        for to in ["everybody", "host other.test", "server 1"] {
            assert_eq!(announce(&mut host_admin, to, "", "six").status, 403, "{to}");
        }
        let audit = owner.get("/audit?act=session.announce");
        audit
            .says(200, "done: 2 sessions reached")
            .says(200, "headline: Soon: two");
    });
    for (client, expected) in [
        (&mut alice, &["<b>one</b>", "two"][..]),
        (&mut bob, &["<b>one</b>", "two", "three"]),
    ] {
        for text in expected {
            let message = client.message().await;
            assert_eq!(message.get("type"), Some("headline"));
            assert_eq!(message.get("from"), Some(DOMAIN));
            assert_eq!(message.find("body", ns::CLIENT).unwrap().own_text(), *text);
            assert_eq!(message.find("subject", ns::CLIENT).unwrap().own_text(), "Soon");
        }
        assert!(client.receive_all().await.iter().all(|it| it.name != "message"));
    }
    assert!(silent.receive_all().await.iter().all(|it| it.name != "message"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_selected_sessions_are_closed() -> Result<()> {
    let fixture = Fixture::start()?;
    let addr = fixture.server.addresses().c2s_tls;
    let mut clients = Vec::new();
    for resource in ["a", "b", "c"] {
        clients.push(client(addr, "alice", resource).await);
    }
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let jids: Vec<String> = clients.iter().map(|client| client.jid.to_string()).collect();
        owner
            .post("/", "/sessions/close", &[])
            .says(422, "select the sessions to close");
        let chosen = [("jid", jids[0].as_str()), ("jid", jids[1].as_str())];
        owner
            .post("/", "/sessions/close", &chosen)
            .confirms("/sessions", "The sessions are being closed.");
    });
    for client in &mut clients[..2] {
        client.wait_for_close().await;
    }
    assert!(clients[2].receive_all().await.is_empty());
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        // A row's own button ignores the checkbox selection.
        let fields = [("jid", "bob@localhost/x"), ("one", clients[2].jid.as_str())];
        owner
            .post("/", "/sessions/close", &fields)
            .confirms("/sessions", "The session is being closed.");
    });
    clients[2].wait_for_close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cache_entries_can_be_searched_and_cleared_where_allowed() -> Result<()> {
    let fixture = Fixture::start()?;
    block_in_place(|| {
        let mut stranger = fixture.anonymous();
        for _ in 0..2 {
            stranger.log_in(&format!("alice@{DOMAIN}"), "wrong");
        }
        let mut owner = fixture.logged_in("owner");
        let node: serde_json::Value = serde_json::from_str(&fixture.hearth(&["cluster", "nodes", "--json"])?)?;
        let node = format!("/cluster/nodes/{}", node[0]["name"].as_str().unwrap());
        owner
            .get(&node)
            .says(200, "failed logins by address")
            .says(200, "until the session ends")
            .says(200, "?range=24h");
        let failures = format!("{node}/caches/failed%20logins%20by%20address");
        let start = Instant::now();
        while !owner.get(&failures).body.contains("127.0.0.1") {
            assert!(start.elapsed() < TIMEOUT, "{}", owner.get(&failures).body);
            std::thread::sleep(POLL_INTERVAL);
        }
        let page = owner.get(&failures);
        page.says(200, "failed logins").says(200, "16384 entries");
        owner.get(&format!("{failures}?text=127.0.0")).says(200, "127.0.0.1");
        owner
            .get(&format!("{failures}?text=10.9.9"))
            .says(200, "No matching entries.");
        for payload in ["\"><script>alert(1)</script>", "'; DROP TABLE x; --"] {
            let found = owner.get(&format!(
                "{failures}?text={}&after={}",
                percent_encode(payload),
                percent_encode(payload)
            ));
            assert_eq!(found.status, 200);
            assert_escaped(&found, payload, "cache search");
        }
        owner
            .get(&format!("{node}/caches/nothing"))
            .says(404, "Cache nothing not found");
        let sessions = format!("{node}/caches/sessions");
        owner
            .get(&sessions)
            .says(200, "cannot be cleared: each entry is a live session");
        owner
            .post("/", &format!("{sessions}/clear"), &[("confirm", "yes")])
            .says(422, "sessions cannot be cleared");
        owner
            .post("/", &format!("{failures}/clear"), &[])
            .says(422, "check the box");
        owner
            .post("/", &format!("{failures}/clear"), &[("confirm", "yes")])
            .confirms(&failures, "The cache was cleared on all nodes.");
        owner.get(&failures).says(200, "The cache is empty.");
        owner
            .get("/audit?act=cache.clear")
            .says(200, "failed logins by address");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_and_caches_can_be_managed_from_another_node() -> Result<()> {
    let fleet = Fleet::start().await?;
    let timeout = Duration::from_secs(30);
    let home = fleet.nodes[0].home();
    for name in ["alice", "bob"] {
        home.add_account(name, PASSWORD)?;
    }
    let (mut first, mut second) = block_in_place(|| {
        let mut first = fleet.logged_in(0);
        first.post("/", "/cluster/switch", &[("to", "on")]).confirms(
            "/cluster",
            "Clustering was enabled for all nodes that share the database.",
        );
        until(&mut first, "/cluster", "one of 3 members", timeout)?;
        let mut second = first.clone();
        second.address = fleet.nodes[1].addresses().admin.unwrap();
        until(&mut second, "/cluster", "one of 3 members", timeout)?;
        anyhow::Ok((first, second))
    })?;
    let mut alice = client(fleet.nodes[2].addresses().c2s_tls, "alice", "phone").await;
    alice.send_initial_presence().await;
    let _bob = client(fleet.nodes[2].addresses().c2s_tls, "bob", &escaped(MARKUP)).await;
    block_in_place(|| {
        // The sessions are on the third node, while the first and second serve the pages.
        first
            .get("/sessions?order=since")
            .says(200, "alice@localhost/phone")
            .says(200, "n3 <small");
        let detail = session_page(&alice.jid);
        second.get(&detail).says(200, "n3").says(200, "available, priority 0");
        let fields = [
            ("jid", alice.jid.as_str()),
            ("to", "begin"),
            ("minutes", "1"),
            ("text", "yes"),
        ];
        second.post("/", "/sessions/one/inspect", &fields);
        let announcement = [("to", "everybody"), ("kind", "normal"), ("body", "good morning")];
        first
            .post("/", "/sessions/announce", &announcement)
            .redirects_to("/sessions/announce?reached=1&silent=0");
    });
    let message = alice.message().await;
    assert_eq!(message.find("body", ns::CLIENT).unwrap().own_text(), "good morning");
    block_in_place(|| {
        let path = session_page(&alice.jid).replacen("/one?", "/one/events?", 1);
        let mut lines = events(&first, &path)?.skip_while(|line| *line != "event: stanzas");
        let shown = lines.nth(1).context("no stanzas event received")?;
        ensure!(
            shown.contains("to the client") && shown.contains("good morning"),
            "{shown}"
        );

        // The diagram shows per-link traffic. A node can only be removed from the list once it is dead.
        let page = until(&mut first, "/cluster", "class=\"link up\"", timeout)?;
        let _ = page;
        first
            .get("/cluster")
            .says(200, "<svg class=\"drawing\"")
            .says(200, " ms</text>");
        let body = second.get("/cluster").body;
        let link = body
            .split_once(">n3</a>")
            .and_then(|(before, _)| before.rsplit_once("href=\""));
        let page = link
            .and_then(|(_, rest)| rest.split_once('"'))
            .context("no link to n3")?
            .0
            .to_owned();
        let confirm = [("confirm", "yes")];
        second
            .post("/", &format!("{page}/remove"), &confirm)
            .says(422, "n3 cannot be removed: it is a member of the cluster");
        // Under load, the third node may be rejoining, which briefly leaves its cache empty.
        let cache = format!("{page}/caches/sessions");
        until(&mut second, &cache, "alice@localhost/phone", timeout)?;
        let entries = second.get(&cache);
        entries.says(200, "{{7*7}}");
        assert_escaped(&entries, MARKUP, "cache entries");
        kill(Pid::from_raw(i32::try_from(fleet.nodes[2].id())?), Signal::SIGKILL)?;
        until(&mut second, "/cluster", "one of 2 members", timeout)?;
        until(&mut second, "/cluster", "Remove…", timeout)?;
        second
            .post("/", &format!("{page}/remove"), &[])
            .says(422, "check the box");
        second
            .post("/", &format!("{page}/remove"), &confirm)
            .confirms("/cluster", "The failed node was removed from the list.");
        let gone = first.get("/cluster");
        ensure!(!gone.body.contains(">n3</a>"), "{}", gone.body);
        let audit = first.get("/audit?act=cluster.remove");
        ensure!(audit.body.matches("data-label=\"Time\"").count() == 2, "{}", audit.body);
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_list_can_be_filtered_by_node() -> Result<()> {
    let fleet = Fleet::with_count(2).await?;
    for name in ["near", "far"] {
        fleet.nodes[0].home().add_account(name, PASSWORD)?;
    }
    let mut clients = Vec::new();
    for (index, name) in [(0, "near"), (1, "far")] {
        clients.push(client(fleet.nodes[index].addresses().c2s_tls, name, "x").await);
    }
    block_in_place(|| {
        let mut first = fleet.logged_in(0);
        first.post("/", "/cluster/switch", &[("to", "on")]).confirms(
            "/cluster",
            "Clustering was enabled for all nodes that share the database.",
        );
        until(&mut first, "/cluster", "one of 2 members", TIMEOUT)?;
        let all = first.get("/sessions");
        all.says(200, "near@localhost/x").says(200, "far@localhost/x");
        let selector = all
            .body
            .split("<select id=\"node\"")
            .nth(1)
            .context("node selector not found")?;
        for (server, own, other) in [("n1", "near@", "far@"), ("n2", "far@", "near@")] {
            let (before, _) = selector
                .split_once(&format!(">{server}</option>"))
                .context("node missing from selector")?;
            let number = before.rsplit_once("value=\"").context("option has no value")?.1;
            let number = number.trim_end_matches('"');
            let page = first.get(&format!("/sessions?node={number}&order=since"));
            page.says(200, own).says(200, "1 session");
            ensure!(!page.body.contains(other), "{server}: {}", page.body);
            // Changing the order keeps the filter.
            page.says(200, &format!("node={number}&#38;order=heard"));
        }
        first
            .get("/sessions?node=4711")
            .says(200, "Sessions on one node could not be loaded");
        first.get("/sessions?node=x").says(200, "2 sessions");
        Ok(())
    })
}
