//! Tests for ACME certificate issuance against a real test CA.

mod cluster;
mod pebble;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tests::support::{child::Guarded, monitoring, ports, process::DOMAIN, tools};

use crate::{
    browser::Browser,
    cluster::until,
    fixture::{self, Fixture, OTHER, POLL_INTERVAL, TIMEOUT},
    test_ca::TestCa,
};
use pebble::Pebble;

const PAGE: &str = "/certificates/acme";
/// URL of Pebble's terms of service.
const TERMS: &str = "data:text/plain,Do%20what%20thou%20wilt";

/// Starts a server that trusts `ca` and, if `port` is given, serves HTTP-01 challenges on it.
fn fixture(ca: &TestCa, port: Option<u16>) -> Result<Fixture> {
    let mut home = fixture::home()?.with("HEARTH_TLS__TRUST", ca.root().to_str().unwrap());
    if let Some(port) = port {
        home = home.with("HEARTH_ACME__LISTEN", &format!("127.0.0.1:{port}"));
    }
    Fixture::from_home(home, None)
}

/// Enables ACME through the admin console.
#[track_caller]
fn enable_acme(owner: &mut Browser, directory: &str) {
    let fields = [("directory", directory), ("terms", TERMS), ("agreed", "yes")];
    owner.post(PAGE, "/certificates/acme/on", &fields).confirms(
        PAGE,
        "Certificates are now ordered automatically. Their status is shown below.",
    );
}

/// Waits until the server presents a certificate for `host` whose fingerprint differs from `before`, and returns the
/// new fingerprint.
fn wait_for_new_certificate(
    ca: &TestCa,
    address: SocketAddr,
    host: &str,
    before: &str,
    time_limit: Duration,
) -> Result<String> {
    let start_time = Instant::now();
    loop {
        let served = ca.served_fingerprint(address, host)?;
        if served != before {
            return Ok(served);
        }
        ensure!(
            start_time.elapsed() < time_limit,
            "{host} still has the same certificate"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Extracts one host's entry from the API's ACME status.
fn host_status(status: &Value, host: &str) -> Value {
    let hosts = status["hosts"].as_array().unwrap();
    hosts.iter().find(|one| one["host"] == host).unwrap().clone()
}

#[test]
fn acme_certificates_are_issued_and_served_immediately() -> Result<()> {
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let pebble = Pebble::start(&ca, port, json!({}))?;
    let fixture = fixture(&ca, Some(port))?;
    let addresses = fixture.server.addresses();
    let clients = addresses.c2s_tls;
    let console = addresses.admin_tls.unwrap();
    let mut owner = fixture.logged_in("owner");
    owner
        .get("/certificates")
        .says(200, "can be ordered and renewed automatically");
    owner.get(PAGE).says(200, "Certificates are not ordered automatically");
    let before = ca.served_fingerprint(clients, DOMAIN)?;

    // Nothing is ordered until an administrator has agreed to the terms.
    let on = "/certificates/acme/on";
    let directory = pebble.directory();
    let prompt = owner.post(PAGE, on, &[("directory", &directory)]);
    prompt.says(422, TERMS).says(422, "I have read the terms");
    owner
        .post(PAGE, on, &[("directory", &directory), ("terms", TERMS)])
        .says(422, "id=\"agreed-error\"");
    owner
        .post(PAGE, on, &[("directory", "http://localhost/dir"), ("agreed", "yes")])
        .says(422, "id=\"directory-error\"");
    owner
        .post(PAGE, on, &[("directory", "https://localhost:9/dir")])
        .says(422, "id=\"directory-error\"");
    owner
        .post(PAGE, on, &[("directory", &directory), ("hosts", "nowhere.test")])
        .says(422, "id=\"hosts-error\"");
    ensure!(pebble.issued()? == 0, "{}", pebble.log()?);

    enable_acme(&mut owner, &directory);
    until(&mut owner, PAGE, "valid until", TIMEOUT)?;
    let fingerprint = wait_for_new_certificate(&ca, clients, DOMAIN, &before, TIMEOUT)?;
    let start_time = Instant::now();
    while owner.get("/certificates").body.matches("ordered through ACME").count() < 2 {
        ensure!(start_time.elapsed() < TIMEOUT, "{}", owner.get("/certificates").body);
        std::thread::sleep(POLL_INTERVAL);
    }
    ensure!(
        ca.served_fingerprint(console, DOMAIN)? == fingerprint,
        "the admin console must serve the same certificate"
    );
    let rooms = format!("conference.{DOMAIN}");
    owner
        .get(&format!("/certificates/host/{DOMAIN}"))
        .says(200, &fingerprint)
        .says(200, &rooms);
    ensure!(
        pebble.issued()? == 2,
        "expected one certificate per host: {}",
        pebble.log()?
    );

    // The audit log records who agreed to which terms.
    owner.get("/audit?act=acme").says(200, "acme.agree").says(200, TERMS);

    // The private key is in a file readable only by the server's user, and encrypted in the database.
    let data = fixture.server.home().data();
    let stored = fs::read_to_string(data.join("certs/localhost.pem"))?;
    let key = stored.lines().nth(1).unwrap();
    for file in fs::read_dir(&data)? {
        let file = file?.path();
        if file.is_file() {
            let text = String::from_utf8_lossy(&fs::read(&file)?).into_owned();
            for secret in [key, "PRIVATE KEY", "key_pkcs8"] {
                assert!(!text.contains(secret), "{secret} can be read in {}", file.display());
            }
        }
    }

    // Renew on demand.
    owner
        .post(PAGE, &format!("/certificates/host/{DOMAIN}/order"), &[])
        .confirms(
            PAGE,
            "The certificate is being ordered. Reload this page to see the progress.",
        );
    let next = wait_for_new_certificate(&ca, clients, DOMAIN, &fingerprint, TIMEOUT)?;
    ensure!(pebble.issued()? == 3, "{}", pebble.log()?);

    // Without the encryption key, nothing can be ordered until the data encrypted with it is deleted.
    let secret_key_file = fixture.server.home().data().join("secret.key");
    ensure!(fixture.hearth(&["certificate", "delete-unreadable"])?.trim() == "deleted: 0");

    // Disabling ACME keeps the certificates, even across a restart.
    owner.post(PAGE, "/certificates/acme/off", &[]).confirms(
        PAGE,
        "Certificates are no longer ordered automatically. Existing certificates are kept.",
    );
    owner.get(PAGE).says(200, "Certificates are not ordered automatically");
    let rejected = owner.post(PAGE, &format!("/certificates/host/{DOMAIN}/order"), &[]);
    rejected.says(422, "ACME is disabled for this host: enable it first");
    let home = fixture.server.stop()?.0;
    fs::remove_file(secret_key_file)?;
    let server = home.start()?;
    let clients = server.addresses().c2s_tls;
    ensure!(ca.served_fingerprint(clients, DOMAIN)? == next);
    let on = ["property", "set", "acme.enabled", "true"];
    server.home().hearth(&on, "")?;
    server.home().hearth(&["certificate", "acme", "order", DOMAIN], "")?;
    let deleted = server.home().hearth(&["certificate", "delete-unreadable"], "")?;
    ensure!(
        deleted.trim() == "deleted: 3",
        "expected two certificates and one account: {deleted}"
    );
    wait_for_new_certificate(&ca, clients, DOMAIN, &next, TIMEOUT)?;
    Ok(())
}

#[test]
fn certificate_omits_service_domain_that_does_not_resolve() -> Result<()> {
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let pebble = Pebble::start(&ca, port, json!({}))?;
    let unresolvable = format!("conference.{DOMAIN}");
    pebble.fail_dns(&unresolvable);
    let fixture = fixture(&ca, Some(port))?;
    let clients = fixture.server.addresses().c2s_tls;
    let mut owner = fixture.logged_in("owner");
    let before = ca.served_fingerprint(clients, DOMAIN)?;
    enable_acme(&mut owner, &pebble.directory());
    wait_for_new_certificate(&ca, clients, DOMAIN, &before, TIMEOUT)?;
    let page = format!("/certificates/host/{DOMAIN}");
    owner
        .get(&page)
        .says(200, &format!("Is not valid for {unresolvable}"))
        .says(200, &format!("pubsub.{DOMAIN}"));
    Ok(())
}

#[test]
fn challenge_listener_serves_only_challenges() -> Result<()> {
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let _fixture = fixture(&ca, Some(port))?;
    let address: SocketAddr = (Ipv4Addr::LOCALHOST, port).into();
    let send = |method: &str, path: &str| {
        let request = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        crate::browser::exchange(address, request.as_bytes())
    };
    let long = format!("/.well-known/acme-challenge/{}", "a".repeat(500));
    for path in [
        "/",
        "/login",
        "/healthz",
        "/metrics",
        "/api/v1/server",
        "/.well-known/acme-challenge",
        "/.well-known/acme-challenge/",
        "/.well-known/acme-challenge/nobody-has-this-one",
        "/.well-known/acme-challenge/..%2f..%2fsecret.key",
        "/.well-known/acme-challenge/%ff",
        "/.well-known/acme-challenge/a'%20OR%20'1'='1",
        &long,
    ] {
        let response = send("GET", path);
        assert_eq!((response.status, response.body.as_str()), (404, ""), "{path}");
        assert!(response.header("location").is_empty());
    }
    assert_eq!(send("POST", "/.well-known/acme-challenge/x").status, 405);
    Ok(())
}

#[test]
fn certificate_is_renewed_before_expiry() -> Result<()> {
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let pebble = Pebble::start(&ca, port, json!({ "certificateValidityPeriod": 12 }))?;
    let fixture = fixture(&ca, Some(port))?;
    let clients = fixture.server.addresses().c2s_tls;
    let mut owner = fixture.logged_in("owner");
    let before = ca.served_fingerprint(clients, DOMAIN)?;
    enable_acme(&mut owner, &pebble.directory());
    let first = wait_for_new_certificate(&ca, clients, DOMAIN, &before, TIMEOUT)?;
    let second = wait_for_new_certificate(&ca, clients, DOMAIN, &first, TIMEOUT)?;
    // Each certificate is valid for only a few seconds, and none may be served after it expires.
    wait_for_new_certificate(&ca, clients, DOMAIN, &second, TIMEOUT)?;
    let log = fixture.server.home().log();
    ensure!(!log.contains("has expired"), "{log}");
    ensure!(pebble.log()?.contains("There are now 1 accounts"), "{}", pebble.log()?);
    Ok(())
}

#[test]
fn short_lived_certificate_raises_no_warning_until_renewal_is_overdue() -> Result<()> {
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let pebble = Pebble::start(&ca, port, json!({ "certificateValidityPeriod": 6 * 86_400 }))?;
    let fixture = fixture(&ca, Some(port))?;
    let mut owner = fixture.logged_in("owner");
    until(&mut owner, "/", " is self-signed.", TIMEOUT)?;
    enable_acme(&mut owner, &pebble.directory());
    let overview = monitoring::until(|| {
        let page = owner.get("/").body;
        ensure!(!page.contains("self-signed"), "{page}");
        Ok(page)
    })?;
    let certificates = owner.get("/certificates").body;
    ensure!(certificates.contains("alid for 5 days"), "{certificates}");
    let checks = fixture.hearth(&["check"]).unwrap_or_else(|error| error.to_string());
    ensure!(checks.contains("is valid until"), "{checks}");
    for shown in [overview, checks] {
        ensure!(!shown.contains("expires "), "{shown}");
    }
    Ok(())
}

#[test]
fn rejected_order_is_reported_and_keeps_old_certificate() -> Result<()> {
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let pebble = Pebble::start(&ca, port, json!({ "domainBlocklist": [OTHER] }))?;
    // Without a challenge listener, the CA cannot validate the first host. The second is on its blocklist.
    let fixture = fixture(&ca, None)?;
    let clients = fixture.server.addresses().c2s_tls;
    let owner = fixture.api_client("owner", &["owner"]);
    let issued = ca.issue(&[DOMAIN])?;
    let fingerprint = ca.fingerprint(&issued.certificate)?;
    owner
        .post("/certificates", &json!({ "chain": issued.chain, "key": issued.key }))
        .is(200);

    let rejected = owner.put(
        "/acme",
        &json!({ "enabled": true, "directory_url": pebble.directory() }),
    );
    rejected.is(422);
    let problem: Value = serde_json::from_str(&rejected.body)?;
    assert_eq!(problem["field"], "agreed", "{problem}");
    assert!(problem["detail"].as_str().unwrap().contains(TERMS), "{problem}");
    let change = json!({ "enabled": true, "directory_url": pebble.directory(), "agreed_terms": TERMS });
    owner.put("/acme", &change).is(200);
    let start_time = Instant::now();
    let status = loop {
        let status = owner.get("/acme").json();
        if [DOMAIN, OTHER]
            .iter()
            .all(|host| host_status(&status, host)["state"] == "failed")
        {
            break status;
        }
        ensure!(start_time.elapsed() < TIMEOUT, "{status}");
        std::thread::sleep(POLL_INTERVAL);
    };
    let domain_status = host_status(&status, DOMAIN);
    let other_status = host_status(&status, OTHER);
    for (host, needle) in [(&domain_status, "connection"), (&other_status, "rejectedIdentifier")] {
        assert!(host["why"].as_str().unwrap().contains(needle), "{host}");
        assert!(host["why"].as_str().unwrap().contains(" (node "), "{host}");
        assert!(host["next_at"].is_string() && host["failed_at"].is_string(), "{host}");
    }
    assert_eq!(status["answers_challenges"], false);
    assert_eq!(
        ca.served_fingerprint(clients, DOMAIN)?,
        fingerprint,
        "a failed order must not replace a working certificate"
    );
    let mut browser = fixture.logged_in("owner");
    browser.get(PAGE).says(200, "failed").says(200, "next attempt");
    until(&mut browser, "/", "ACME certificate for localhost: failed", TIMEOUT)?;
    let output = fixture.hearth(&["certificate", "acme", "status"])?;
    assert!(
        output.contains("BAD: failed") && output.contains("acme.listen is empty"),
        "{output}"
    );
    let checked = fixture.hearth(&["check"]);
    let checked = checked.unwrap_or_else(|error| format!("{error:#}"));
    assert!(checked.contains("acme.listen is empty"), "{checked}");

    // After fixing the cause, an administrator can retry immediately.
    owner.post(&format!("/certificates/{OTHER}/order"), &json!({})).is(204);
    let start_time = Instant::now();
    while host_status(&owner.get("/acme").json(), OTHER)["failures"] != 2 {
        ensure!(start_time.elapsed() < TIMEOUT, "{}", owner.get("/acme").body);
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[test]
fn ca_rate_limit_delay_is_respected() -> Result<()> {
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let dir = tempfile::tempdir()?;
    let path = |name: &str| dir.path().join(name);
    let issued = ca.issue(&["localhost"])?;
    fs::write(path("chain.pem"), &issued.chain)?;
    fs::write(path("key.pem"), &issued.key)?;
    let mut command = Command::new("python3");
    command
        .arg(tools::source("console/acme/rate_limited.py"))
        .arg(port.to_string())
        .args([path("chain.pem"), path("key.pem")]);
    let _busy = Guarded::spawn(&mut command, &path("busy.log"))?;
    let start_time = Instant::now();
    while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
        ensure!(
            start_time.elapsed() < TIMEOUT,
            "{}",
            fs::read_to_string(path("busy.log"))?
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    let fixture = fixture(&ca, None)?;
    // The CA's own error is shown, even for the very first request.
    let closed = format!("https://localhost:{port}/closed");
    let rejected = fixture.hearth(&[
        "certificate",
        "acme",
        "enable",
        "--directory",
        &closed,
        "--host",
        DOMAIN,
    ]);
    let output = format!("{:#}", rejected.unwrap_err());
    ensure!(output.contains("unauthorized: this directory is closed"), "{output}");
    // This CA has no terms of service.
    let directory = format!("https://localhost:{port}/dir");
    fixture.hearth(&[
        "certificate",
        "acme",
        "enable",
        "--directory",
        &directory,
        "--host",
        DOMAIN,
    ])?;
    let mut owner = fixture.logged_in("owner");
    until(&mut owner, PAGE, "rateLimited: too many new orders recently", TIMEOUT)?;
    let output = fixture.hearth(&["certificate", "acme", "status", "--json"])?;
    let output: certificates::AcmeOverview = serde_json::from_str(&output)?;
    let host = output.hosts.iter().find(|host| host.host == DOMAIN).unwrap();
    let wait = host.next_at.unwrap().as_microsecond() - host.failed_at.unwrap().as_microsecond();
    assert!((7_195_000_000..=7_205_000_000).contains(&wait), "{host:?}");

    // A manual order does not override the delay that the CA requested.
    let rejected = fixture.hearth(&["certificate", "acme", "order", DOMAIN]).unwrap_err();
    assert!(
        format!("{rejected:#}").contains("will not accept a new order"),
        "{rejected:#}"
    );
    let off = fixture.hearth(&["certificate", "acme", "order", OTHER]).unwrap_err();
    assert!(format!("{off:#}").contains("ACME is disabled for this host"), "{off:#}");
    // Changing a property triggers a recheck of all hosts.
    fixture.hearth(&["property", "set", "acme.contact", "admin@example.org"])?;
    until(&mut owner, "/properties/acme.contact", "admin@example.org", TIMEOUT)?;
    let orders = fs::read_to_string(path("busy.log"))?.matches("/newOrder").count();
    assert_eq!(orders, 1, "{}", fs::read_to_string(path("busy.log"))?);
    Ok(())
}

#[test]
fn external_account_is_bound_and_configured_certificates_are_not_ordered() -> Result<()> {
    const KEY: &str = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";
    let ca = TestCa::new()?;
    let port = ports::reserve()?;
    let eab_config = json!({ "externalAccountBindingRequired": true, "externalAccountMACKeys": { "kid-1": KEY } });
    let pebble = Pebble::start(&ca, port, eab_config)?;
    let configured = ca.issue(&[OTHER])?;
    let dir = tempfile::tempdir()?;
    let chain = dir.path().join("chain.pem");
    let key = dir.path().join("key.pem");
    fs::write(&chain, &configured.chain)?;
    fs::write(&key, &configured.key)?;
    let home = fixture::home()?
        .with("HEARTH_TLS__TRUST", ca.root().to_str().unwrap())
        .with("HEARTH_TLS__CERTIFICATE", chain.to_str().unwrap())
        .with("HEARTH_TLS__KEY", key.to_str().unwrap())
        .with("HEARTH_ACME__LISTEN", &format!("127.0.0.1:{port}"));
    let fixture = Fixture::from_home(home, None)?;
    let clients = fixture.server.addresses().c2s_tls;
    let directory = pebble.directory();
    let on = [
        "certificate",
        "acme",
        "on",
        "--directory",
        &directory,
        "--agree-terms",
        TERMS,
    ];
    let rejected = fixture.hearth(&on).unwrap_err();
    assert!(format!("{rejected:#}").contains("(EAB)"), "{rejected:#}");
    let eab = dir.path().join("eab");
    fs::write(&eab, format!("{KEY}\n"))?;
    let bound = ["--eab-key-id", "kid-1", "--eab-key-file", eab.to_str().unwrap()];
    fixture.hearth(&[&on[..], &bound].concat())?;
    let mut owner = fixture.logged_in("owner");
    until(&mut owner, "/certificates", "ordered through ACME", TIMEOUT)?;
    owner
        .get(PAGE)
        .says(200, "not ordered: the certificate is set in the configuration");
    assert_eq!(pebble.issued()?, 1, "{}", pebble.log()?);
    assert_eq!(
        ca.served_fingerprint(clients, OTHER)?,
        ca.fingerprint(&configured.certificate)?
    );

    // The external account binding key is a secret.
    for path in [
        PAGE,
        "/properties/acme.eab_secret",
        "/settings/acme",
        "/history",
        "/audit",
    ] {
        assert!(!owner.get(path).body.contains(KEY), "{path}");
    }
    Ok(())
}
