//! Runs `docker/haproxy.cfg` and `docker/nginx.conf` in the real proxies. Web clients must reach every node, and any
//! node must be able to serve their requests and files.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, ns};
use tempfile::TempDir;
use testkit::{databases::Kind, web_client, wire::Wire};
use tests::support::{child, child::Guarded, ports, process::DOMAIN, tools};
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    haproxy::{BALANCERS, Balancer, SOURCE, replace_once},
    user::TestUser,
};

/// One user per node.
const WEBSOCKET_USERS: [&str; 3] = ["romeo", "nurse", "friar"];
const BOSH_USER: &str = "juliet";
/// Source IP address of nginx's upstream connections.
const NGINX_SOURCE: &str = "127.0.0.2";
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The encryption key shared by all nodes.
const SECRET_KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn web_clients_reach_every_node_through_haproxy_and_nginx() -> Result<()> {
    let mut fleet = Fleet::prepare(Kind::Postgres, WEBSOCKET_USERS.len()).await?;
    for number in 1..=fleet.size() {
        fleet.set(number, "HEARTH_SECRET_KEY", SECRET_KEY)?;
        fleet.set(number, BALANCERS, SOURCE)?;
        fleet.set(number, "HEARTH_PROPERTIES__HTTP__PROXIES", NGINX_SOURCE)?;
    }
    fleet.start_all()?;
    let users = [WEBSOCKET_USERS.as_slice(), &[BOSH_USER]].concat();
    fleet.add_accounts(&users)?;
    fleet.form_cluster(&users).await?;

    let haproxy = Balancer::start(&fleet).await?;
    let story = chat_and_share_file(&fleet, haproxy.web).await;
    story.with_context(|| format!("through HAProxy; log tail:\n{}", haproxy.log()))?;
    let nginx = Nginx::start(&fleet).await?;
    let story = chat_and_share_file(&fleet, nginx.address).await;
    story.with_context(|| format!("through nginx; log tail:\n{}", nginx.log()))?;
    fleet.finish()
}

/// Chats and shares a file through `proxy`, which spreads the BOSH and file requests across all nodes.
async fn chat_and_share_file(fleet: &Fleet, proxy: SocketAddr) -> Result<()> {
    let mut others = Vec::new();
    for name in WEBSOCKET_USERS {
        others.push(TestUser::log_in_over_http(web_client::websocket(proxy), name).await?);
    }
    for number in fleet.active() {
        let sessions = fleet.sessions(number)?;
        ensure!(
            sessions.len() == 1,
            "expected one session on n{number}, found {sessions:?}"
        );
    }
    let mut juliet = TestUser::log_in_over_http(async move { web_client::bosh(&[proxy]) }, BOSH_USER).await?;
    for user in others.iter_mut().chain([&mut juliet]) {
        user.send("<presence/>").await;
    }
    for other in &mut others {
        juliet.wait_until_available(&other.jid).await?;
        juliet.send_message_to(other).await?;
        other.send_message_to(&mut juliet).await?;
    }

    let (put, get) = request_slot(&mut juliet).await?;
    let request =
        |method: &str, path: &str| format!("{method} {path} HTTP/1.1\r\nHost: {proxy}\r\nContent-Type: image/jpeg");
    let stored = web_client::http(proxy, &request("PUT", &put), "MEOW!").await?;
    ensure!(stored.status == 201, "{stored:?}");
    for _ in fleet.active() {
        let found = web_client::http(proxy, &request("GET", &get), "").await?;
        ensure!((found.status, found.body.as_str()) == (200, "MEOW!"), "{found:?}");
    }
    for mut user in others.into_iter().chain([juliet]) {
        user.send(format!("<close xmlns='{}'/>", ns::FRAMING)).await;
        user.expect_end(TIMEOUT).await?;
    }
    Ok(())
}

/// Requests an upload slot (XEP-0363) and returns its PUT and GET paths.
async fn request_slot(user: &mut TestUser) -> Result<(String, String)> {
    const NS: &str = "urn:xmpp:http:upload:0";
    user.send(format!(
        "<iq type='get' id='slot' to='upload.{DOMAIN}'>\
             <request xmlns='{NS}' filename='cat.jpg' size='5' content-type='image/jpeg'/></iq>"
    ))
    .await;
    let is_response = |element: &Element| element.get("id") == Some("slot");
    let response = user.expect("a slot", TIMEOUT, is_response).await?.element;
    let response = response.context("stream closed")?;
    let path = |name: &str| {
        let slot = response.find("slot", NS)?;
        let url = slot.find(name, NS)?.get("url")?;
        let (_, path) = url.split_once("/upload/")?;
        Some(format!("/upload/{path}"))
    };
    path("put")
        .zip(path("get"))
        .with_context(|| format!("no slot URLs in {}", response.to_xml()))
}

/// A running nginx.
struct Nginx {
    address: SocketAddr,
    directory: TempDir,
    _process: Guarded,
}

impl Nginx {
    /// Starts nginx with the shipped configuration, changing only the socket addresses and removing TLS, which the test
    /// clients do not need.
    async fn start(fleet: &Fleet) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("nginx.").tempdir()?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::reserve()?));
        let mut text = fs::read_to_string(tools::source("../docker/nginx.conf"))?;
        let listen = format!("listen {address};\n    proxy_bind {NGINX_SOURCE};");
        replace_once(&mut text, "listen 443 ssl;", &listen)?;
        for line in [
            "listen [::]:443 ssl;",
            "ssl_certificate /etc/ssl/chat.example.org/fullchain.pem;",
            "ssl_certificate_key /etc/ssl/chat.example.org/privkey.pem;",
        ] {
            replace_once(&mut text, line, "")?;
        }
        for number in fleet.active() {
            let http = fleet.server(number)?.addresses().http;
            let http = http.context("node is not listening for HTTP")?;
            replace_once(
                &mut text,
                &format!("server hearth{number}:7070;"),
                &format!("server {http};"),
            )?;
        }

        let file = directory.path().join("nginx.conf");
        fs::write(&file, single_process_config(&text))?;
        let mut command = Command::new(testenv::programs::find("nginx")?);
        command
            .args(["-e", "stderr", "-p"])
            .arg(directory.path())
            .arg("-c")
            .arg(&file);
        let log = directory.path().join("log");
        let process = block_in_place(|| Guarded::spawn(&mut command, &log))
            .context("the Debian package nginx is required; run `cargo xtask test --full` to install it")?;
        let nginx = Self {
            address,
            directory,
            _process: process,
        };
        let start_time = Instant::now();
        while Wire::plain(address).await.is_err() {
            ensure!(
                start_time.elapsed() < TIMEOUT,
                "nginx is not listening:\n{}",
                nginx.log()
            );
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(nginx)
    }

    fn log(&self) -> String {
        child::last_lines(&self.directory.path().join("log"), 40)
    }
}

/// Wraps `servers` in a complete configuration for a single foreground process, which exits with the test and writes
/// only inside its own directory.
fn single_process_config(servers: &str) -> String {
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = paths.map(|name| format!("{name}_temp_path {name};\n")).concat();
    let process = "daemon off;\nmaster_process off;\npid pid;\nerror_log stderr;\nevents {}\n";
    format!("{process}http {{\naccess_log off;\n{paths}{servers}}}\n")
}
