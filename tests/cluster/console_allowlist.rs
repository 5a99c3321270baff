//! Tests the `console.allowed` allowlist with admin console and API requests from different network namespaces.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use tests::support::{child, process::Home};

use crate::net::{
    Net,
    Peer::{Clients, Server},
};

/// Fetches `url` with curl, run under `wrapper` if one is given, and returns the HTTP status.
fn status(wrapper: &[String], url: &str) -> Result<String> {
    let mut words = wrapper.iter().map(String::as_str).chain(["curl"]);
    let mut curl = Command::new(words.next().context("empty command")?);
    curl.args(words);
    curl.args(["-sk", "--max-time", "20", "-o", "/dev/null", "-w", "%{http_code}", url]);
    Ok(child::run(&mut curl, "")?.trim().to_owned())
}

#[test]
fn console_serves_only_allowed_networks() -> Result<()> {
    let net = Net::start(2)?;
    let client_address = net.address(Clients);
    let neighbor = net.address(Server(2));
    let listen_address = net.address(Server(1));
    let server = Home::new()?
        .with_wrapper(net.enter_command(1))
        .with("HEARTH_ADMIN__TLS_LISTEN", &format!("{listen_address}:0"))
        .start()?;
    let console = server
        .addresses()
        .admin_tls
        .context("admin console has no TLS listener")?;
    ensure!(console.ip().to_string() == listen_address.to_string(), "{console}");
    // Even without credentials, the status code distinguishes allowed clients from denied ones.
    let check = |allowed: &str, from_here: bool, from_neighbor: bool| -> Result<()> {
        server
            .home()
            .hearth(&["property", "set", "console.allowed", allowed], "")?;
        for (path, allowed_status) in [("/setup", "200"), ("/api/v1/server", "401")] {
            let url = format!("https://{console}{path}");
            let expected = |is_open: bool| if is_open { allowed_status } else { "403" };
            // Poll, because the property change takes effect asynchronously.
            let start_time = std::time::Instant::now();
            let mut seen = (String::new(), String::new());
            while (seen.0.as_str(), seen.1.as_str()) != (expected(from_here), expected(from_neighbor)) {
                ensure!(start_time.elapsed() < crate::TIMEOUT, "{allowed:?} {path}: {seen:?}");
                seen = (status(&[], &url)?, status(&net.enter_command(2), &url)?);
            }
        }
        Ok(())
    };
    check("", true, true)?;
    check("192.0.2.0/24", false, false)?;
    check(&format!("{client_address}/32"), true, false)?;
    check(&format!("192.0.2.0/24,{neighbor}"), false, true)?;
    let [a, b, c, _] = client_address.octets();
    check(&format!("{a}.{b}.{c}.0/24"), true, true)?;
    Ok(())
}
