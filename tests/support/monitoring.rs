//! Helpers for checking a running server's metrics and warnings, and for provoking warnings.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{
    child,
    process::{DOMAIN, Server},
};

/// Environment variables that make scheduled backups fail.
pub const FAILING_BACKUP: [(&str, &str); 2] = [
    ("HEARTH_PROPERTIES__BACKUP__INTERVAL_DAYS", "1"),
    ("HEARTH_PROPERTIES__BACKUP__DIRECTORY", "/proc/none"),
];

/// Allows for alerts that take a minute to fire.
const TIMEOUT: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Generates a certificate valid for `days` days, and returns the environment variables that make a server use it.
pub fn certificate_settings(directory: &Path, days: u32) -> Result<[(&'static str, String); 2]> {
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days {days} -subj /CN={DOMAIN} \
         -addext subjectAltName=DNS:{DOMAIN} -addext basicConstraints=CA:FALSE -keyout key.pem -out chain.pem"
    );
    child::run(
        Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(directory),
        "",
    )?;
    let file = |name| directory.join(name).display().to_string();
    Ok([
        ("HEARTH_TLS__CERTIFICATE", file("chain.pem")),
        ("HEARTH_TLS__KEY", file("key.pem")),
    ])
}

/// Waits until the `/metrics` samples whose lines start with `series` sum to `expected`.
pub fn until_metric(server: &Server, series: &str, expected: u32) -> Result<()> {
    until(|| {
        let page = scrape(server)?;
        let lines: Vec<&str> = page.lines().filter(|line| line.starts_with(series)).collect();
        let values = lines
            .iter()
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u32>().ok());
        ensure!(
            !lines.is_empty() && values.sum::<u32>() == expected,
            "{series} is not {expected}: {lines:?}"
        );
        Ok(())
    })
}

/// Waits until `hearth warning list` shows exactly one warning for `subject` whose message contains `words`.
pub fn until_warning(server: &Server, subject: &str, words: &str) -> Result<()> {
    until(|| {
        let printed = server.home().hearth(&["warning", "list", "--json"], "")?;
        let warnings: Vec<serde_json::Value> = serde_json::from_str(&printed)?;
        let about = warnings.iter().filter(|warning| warning["subject"] == subject);
        let found = about.filter(|warning| warning["message"].as_str().is_some_and(|text| text.contains(words)));
        ensure!(
            found.count() == 1,
            "expected exactly one warning \"{subject}: {words}\" in {printed}"
        );
        Ok(())
    })
}

/// Retries `check` until it succeeds, returning its last error on timeout.
pub fn until<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match check() {
            Err(_) if start.elapsed() < TIMEOUT => thread::sleep(POLL_INTERVAL),
            outcome => return outcome,
        }
    }
}

/// Fetches a server's `/metrics` page.
pub fn scrape(server: &Server) -> Result<String> {
    get(server.addresses().admin.context("admin.listen is empty")?, "/metrics")
}

/// Sends a GET request and returns the raw response, including headers.
fn request(address: SocketAddr, path: &str) -> Result<String> {
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    // HTTP/1.0 avoids chunked encoding, so the body simply runs to EOF.
    connection.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}

/// Sends a GET request and returns the body, failing unless the status is 200.
pub fn get(address: SocketAddr, path: &str) -> Result<String> {
    let response = request(address, path)?;
    let (head, body) = response.split_once("\r\n\r\n").context("the response has no body")?;
    ensure!(head.split(' ').nth(1) == Some("200"), "{path}: {response}");
    Ok(body.to_owned())
}

/// Waits until `/readyz` responds with the HTTP status `code` and reports `status` in its body.
pub fn until_readiness(server: &Server, code: u16, status: &str) -> Result<()> {
    let address = server.addresses().admin.context("admin.listen is empty")?;
    until(|| {
        let response = request(address, "/readyz")?;
        let expected = [format!(" {code} "), format!("\"status\":\"{status}\"")];
        ensure!(expected.iter().all(|it| response.contains(it)), "{response}");
        Ok(())
    })
}
