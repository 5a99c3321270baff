//! Certificate import, CSRs and renewal. New certificates must take effect without a restart.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};
use tests::support::process::{DOMAIN, Home};

use crate::{
    browser::{Browser, Response},
    cluster::{Fleet, until},
    fixture::{Fixture, OTHER, POLL_INTERVAL, TIMEOUT},
    languages::select_language,
    test_ca::{Issued, TestCa},
};

const IMPORT: &str = "/certificates/import";
const BOUNDARY: &str = "----part";

/// Sends a multipart form, as browsers do for forms with file fields.
fn post_multipart(browser: &mut Browser, path: &str, fields: &[(&str, &str)]) -> Response {
    let csrf = browser.get("/certificates").field("csrf");
    let mut body = String::new();
    for (name, value) in [&[("csrf", csrf.as_str())], fields].concat() {
        let file = if name.ends_with("-file") {
            "; filename=\"a.pem\""
        } else {
            ""
        };
        body += &format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"{file}\r\n\r\n{value}\r\n");
    }
    body += &format!("--{BOUNDARY}--\r\n");
    let kind = format!("multipart/form-data; boundary={BOUNDARY}");
    browser.send("POST", path, &[("Content-Type", kind.as_str())], &body)
}

fn import(browser: &mut Browser, issued: &Issued) -> Response {
    post_multipart(browser, IMPORT, &[("chain", &issued.chain), ("key", &issued.key)])
}

#[test]
fn imported_certificate_is_used_for_new_connections() -> Result<()> {
    let fixture = Fixture::start()?;
    let ca = TestCa::new()?;
    let addresses = fixture.server.addresses();
    let clients = addresses.c2s_tls;
    let console = addresses.admin_tls.unwrap();
    let mut owner = fixture.logged_in("owner");
    owner.get("/certificates").says(200, "self-signed: clients will ask");
    let issued = ca.issue(&[DOMAIN, "*.localhost"])?;
    let fingerprint = ca.fingerprint(&issued.certificate)?;
    assert_ne!(ca.served_fingerprint(clients, DOMAIN)?, fingerprint);

    // Upload as files. The hosts are inferred from the certificate.
    let files = [("chain-file", issued.chain.as_str()), ("key-file", issued.key.as_str())];
    post_multipart(&mut owner, IMPORT, &files).confirms(
        "/certificates",
        "The certificate was installed and applies to new connections.",
    );
    assert_eq!(ca.served_fingerprint(clients, DOMAIN)?, fingerprint);
    assert_eq!(ca.served_fingerprint(console, DOMAIN)?, fingerprint);
    assert_ne!(
        ca.served_fingerprint(clients, OTHER)?,
        fingerprint,
        "the certificate must not be served for other hosts"
    );
    let list = owner.get("/certificates");
    list.says(200, "CN=Test-Middle")
        .says(200, "valid for 8")
        .says(200, "imported by an administrator");
    let page = owner.get(&format!("/certificates/host/{DOMAIN}"));
    page.says(200, &fingerprint)
        .says(200, "which this machine does not trust")
        .says(200, "ECDSA P-256")
        .says(200, "*.localhost");

    // The import is audited, but the private key must not appear anywhere.
    owner.get("/audit?act=certificate").says(200, &fingerprint);
    let secret: String = issued.key.lines().nth(1).unwrap().to_owned();
    for path in [
        "/audit",
        "/certificates",
        &format!("/certificates/host/{DOMAIN}"),
        IMPORT,
    ] {
        assert!(!owner.get(path).body.contains(&secret), "{path}");
    }
    assert!(!fs::read_to_string(fixture.server.home().log_file())?.contains(&secret));
    let stored = fixture.server.home().data().join("certs/localhost.pem");
    assert_eq!(fs::metadata(&stored)?.permissions().mode() & 0o777, 0o600);

    // The certificate survives a restart and can be replaced.
    let (home, _) = fixture.server.stop()?;
    let server = home.start()?;
    assert_eq!(ca.served_fingerprint(server.addresses().c2s_tls, DOMAIN)?, fingerprint);
    let next = ca.issue(&[DOMAIN])?;
    let mut owner = Browser::new(server.addresses().admin.unwrap());
    owner
        .log_in(&format!("owner@{DOMAIN}"), crate::fixture::PASSWORD)
        .redirects_to("/");
    import(&mut owner, &next).confirms(
        "/certificates",
        "The certificate was installed and applies to new connections.",
    );
    let fingerprint = ca.fingerprint(&next.certificate)?;
    assert_eq!(ca.served_fingerprint(server.addresses().c2s_tls, DOMAIN)?, fingerprint);
    let before = fs::read_to_string(stored.with_file_name("localhost.previous.pem"))?;
    assert!(before.contains(&secret), "the replaced certificate must be kept");
    Ok(())
}

#[test]
fn invalid_certificate_or_key_is_rejected_with_field_error() -> Result<()> {
    let fixture = Fixture::start()?;
    let ca = TestCa::new()?;
    let clients = fixture.server.addresses().c2s_tls;
    let mut owner = fixture.logged_in("owner");
    let before = ca.served_fingerprint(clients, DOMAIN)?;
    let good = ca.issue(&[DOMAIN])?;
    let other = ca.issue(&["elsewhere.test"])?;
    let expired = ca.issue_for(&[DOMAIN], -1)?;
    let from_other_ca = TestCa::new()?.issue(&[DOMAIN])?;
    let intermediate = good.chain.replace(&good.certificate, "");
    let reversed = format!("{intermediate}{}", good.certificate);
    let mismatched = format!(
        "{}{}",
        good.certificate,
        from_other_ca.chain.replace(&from_other_ca.certificate, "")
    );
    let duplicated = format!("{}{}", good.certificate, good.chain);
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let legacy_encrypted = "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n-----END EC PRIVATE KEY-----\n";
    let corrupt_key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    let one_line = good.key.replace('\n', " ");
    let long = "x".repeat(100 * 1024);
    for (chain, key, host, field, needle) in [
        ("", good.key.as_str(), "", "chain", "contains no CERTIFICATE block"),
        ("nonsense", &good.key, "", "chain", "contains no CERTIFICATE block"),
        (
            good.key.as_str(),
            &good.key,
            "",
            "chain",
            "are the chain and key swapped",
        ),
        (&good.chain[..300], &good.key, "", "chain", "missing END line"),
        (&good.chain, &good.key[..100], "", "key", "missing END line"),
        (
            &good.chain,
            &one_line[..100],
            "",
            "key",
            "five hyphens and a line break",
        ),
        (&good.chain, corrupt_key, "", "key", "is malformed, or is not ECDSA"),
        (&good.chain, &other.key, "", "key", "does not match"),
        (&reversed, &good.key, "", "key", "must come first"),
        (&good.chain, "nonsense", "", "key", "contains no PRIVATE KEY block"),
        (&good.chain, &good.chain, "", "key", "are the chain and key swapped"),
        (&good.chain, encrypted, "", "key", "decrypt it first"),
        (&good.chain, legacy_encrypted, "", "key", "decrypt it first"),
        (&good.chain, "", "", "key", "provide the key as well"),
        (&duplicated, &good.key, "", "chain", "is signed by"),
        (
            &mismatched,
            &good.key,
            "",
            "chain",
            "signature in the certificate chain",
        ),
        (&expired.chain, &expired.key, "", "chain", "has expired: renew it"),
        (&other.chain, &other.key, "", "chain", "covers none of the hosts"),
        (&good.chain, &good.key, OTHER, "chain", "does not cover other.test"),
        (
            &good.chain,
            &good.key,
            "nowhere.test",
            "host",
            "has no host nowhere.test",
        ),
        (&long, &good.key, "", "chain", "too long: the limit is 96 KiB"),
    ] {
        let fields = [("chain", chain), ("key", key), ("host", host)];
        let response = post_multipart(&mut owner, IMPORT, &fields);
        response.says(422, needle);
        response.says(422, "aria-invalid=\"true\" autofocus");
        let error_id = format!("id=\"{field}-error\">");
        assert!(
            response.body.contains(&error_id),
            "{needle}: error not shown at {field}: {}",
            response.body
        );
        assert!(!response.body.contains(good.key.lines().nth(1).unwrap()), "{needle}");
    }
    assert_eq!(ca.served_fingerprint(clients, DOMAIN)?, before);
    let certs = fixture.server.home().data().join("certs");
    assert!(!certs.join("localhost.pem").exists());
    let too_long = "x".repeat(300 * 1024);
    assert_eq!(post_multipart(&mut owner, IMPORT, &[("chain", &too_long)]).status, 413);
    let headers = [("Content-Type", "multipart/form-data; boundary=x")];
    assert_eq!(owner.send("POST", IMPORT, &headers, "--y\r\nnonsense").status, 400);
    Ok(())
}

#[test]
fn import_errors_are_translated() -> Result<()> {
    let fixture = Fixture::start()?;
    let good = TestCa::new()?.issue(&[DOMAIN])?;
    let mut owner = fixture.logged_in("owner");
    select_language(&mut owner, "de", "/");
    for (chain, key, needle) in [
        ("nonsense", &good.key[..], "Die Kette enthält keinen CERTIFICATE-Block."),
        (
            &good.key,
            &good.key,
            "Die Kette enthält keinen CERTIFICATE-Block, sondern einen",
        ),
        (
            &good.chain[..300],
            &good.key,
            "Die Kette enthält einen beschädigten PEM-Block: Seine",
        ),
        (
            &good.chain,
            "nonsense",
            "Der Schlüssel enthält keinen PRIVATE-KEY-Block.",
        ),
        (
            &good.chain,
            &good.chain,
            "Der Schlüssel enthält keinen PRIVATE-KEY-Block, sondern ein",
        ),
        (
            &good.chain,
            &good.key[..100],
            "Der Schlüssel enthält einen beschädigten PEM-Block: Seine",
        ),
    ] {
        post_multipart(&mut owner, IMPORT, &[("chain", chain), ("key", key)]).says(422, needle);
    }
    Ok(())
}

#[test]
fn certificate_for_pending_csr_is_imported_without_key() -> Result<()> {
    let fixture = Fixture::start()?;
    let ca = TestCa::new()?;
    let mut owner = fixture.logged_in("owner");
    let page = format!("/certificates/host/{DOMAIN}");
    let request_path = format!("{page}/request");
    owner
        .post(&page, &request_path, &[("names", "good.test, not_a_name")])
        .says(422, "id=\"names-error\">")
        .says(422, "is not a valid domain");
    owner
        .post(&page, &request_path, &[("country", "Germany")])
        .says(422, "id=\"country-error\">");
    let fields = [
        ("names", "*.localhost"),
        ("organization", "Hearth & Söhne"),
        ("country", "DE"),
        ("key", "rsa-3072"),
    ];
    owner.post(&page, &request_path, &fields).confirms(
        &page,
        "The signing request was created and is shown below. Its private key stays on the server.",
    );
    let shown = owner.get(&page).body;
    let begin = shown.find("-----BEGIN CERTIFICATE REQUEST").unwrap();
    let request = shown[begin..].split_once("</pre>").unwrap().0;
    assert!(!shown.contains("PRIVATE KEY"));
    let key = fixture.server.home().data().join("certs/localhost.csr.key");
    assert_eq!(fs::metadata(&key)?.permissions().mode() & 0o777, 0o600);
    owner.get("/certificates").says(200, "signing request pending");

    let issued = ca.sign(request)?;
    import(&mut owner, &issued).confirms(
        "/certificates",
        "The certificate was installed and applies to new connections.",
    );
    let fingerprint = ca.fingerprint(&issued.certificate)?;
    assert_eq!(
        ca.served_fingerprint(fixture.server.addresses().c2s_tls, DOMAIN)?,
        fingerprint
    );
    owner.get(&page).says(200, "RSA 3072").says(200, "*.localhost");
    assert!(!owner.get("/certificates").body.contains("signing request pending"));
    assert!(!key.exists());

    // Renew with the same key by having the CA sign the same CSR again.
    let renewed = ca.sign(request)?;
    import(&mut owner, &renewed).confirms(
        "/certificates",
        "The certificate was installed and applies to new connections.",
    );
    let fingerprint = ca.fingerprint(&renewed.certificate)?;
    assert_eq!(
        ca.served_fingerprint(fixture.server.addresses().c2s_tls, DOMAIN)?,
        fingerprint
    );

    // Revert to a self-signed certificate.
    owner
        .post(&page, &format!("{page}/self-signed"), &[])
        .says(422, "check the box");
    owner
        .post(&page, &format!("{page}/self-signed"), &[("sure", "yes")])
        .confirms(
            "/certificates",
            "The certificate was installed and applies to new connections.",
        );
    assert_ne!(
        ca.served_fingerprint(fixture.server.addresses().c2s_tls, DOMAIN)?,
        fingerprint
    );
    owner.get(&page).says(200, "Self-signed: clients will ask");
    Ok(())
}

#[test]
fn cli_manages_certificates_with_and_without_running_server() -> Result<()> {
    let fixture = Fixture::start()?;
    let ca = TestCa::new()?;
    let home = fixture.server.home();
    let request = home.hearth(&["certificate", "csr", OTHER, "--organization", "Test"], "")?;
    let issued = ca.sign(&request)?;
    let chain = home.data().join("chain.pem");
    fs::write(&chain, &issued.chain)?;
    let chain = chain.to_str().unwrap().to_owned();
    let output = home.hearth(&["certificate", "import", "--chain", &chain], "")?;
    let fingerprint = ca.fingerprint(&issued.certificate)?;
    assert_eq!(output.trim(), format!("in use for {OTHER}: {fingerprint}"));
    assert_eq!(
        ca.served_fingerprint(fixture.server.addresses().c2s_tls, OTHER)?,
        fingerprint
    );
    let rejected = home.hearth(&["certificate", "import", "--chain", &chain, "--host", DOMAIN], "");
    let rejected = format!("{:#}", rejected.unwrap_err());
    assert!(rejected.contains("does not cover localhost"), "{rejected}");

    let (home, _) = fixture.server.stop()?;
    let list = home.hearth(&["cert", "list"], "")?;
    assert!(list.contains(&fingerprint), "{list}");
    for host in [OTHER, DOMAIN] {
        home.hearth(&["certificate", "self-signed", host], "")?;
    }
    assert!(!home.hearth(&["cert", "list"], "")?.contains(&fingerprint));
    let server = home.start()?;
    assert_ne!(ca.served_fingerprint(server.addresses().c2s_tls, OTHER)?, fingerprint);
    let start_time = Instant::now();
    while !server.home().log().contains("data/certs, imported by an administrator") {
        assert!(
            start_time.elapsed() < TIMEOUT,
            "startup message: {}",
            server.home().log()
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[test]
fn configured_certificate_cannot_be_replaced_by_import() -> Result<()> {
    let ca = TestCa::new()?;
    let configured = ca.issue(&[DOMAIN, &format!("*.{DOMAIN}")])?;
    let directory = tempfile::tempdir()?;
    let chain = directory.path().join("chain.pem");
    let key = directory.path().join("key.pem");
    fs::write(&chain, &configured.chain)?;
    fs::write(&key, &configured.key)?;
    let home = Home::new()?
        .without("HEARTH_DOMAIN")
        .with("HEARTH_DOMAINS", &format!("{DOMAIN},{OTHER}"))
        .with("HEARTH_TLS__CERTIFICATE", chain.to_str().unwrap())
        .with("HEARTH_TLS__KEY", key.to_str().unwrap())
        .with("HEARTH_TLS__TRUST", ca.root().to_str().unwrap());
    let server = home.start()?;
    let home = server.home();
    let clients = server.addresses().c2s_tls;
    let list = home.hearth(&["certificate", "list"], "")?;
    let line = |list: &str, host: &str| list.lines().find(|line| line.starts_with(host)).unwrap().to_owned();
    assert!(
        line(&list, DOMAIN).contains("valid for 8"),
        "the chain must end at a trusted root: {list}"
    );
    assert!(line(&list, OTHER).contains("no certificate for this host"), "{list}");

    let write_file = |name: &str, text: &str| -> Result<String> {
        let file = directory.path().join(name);
        fs::write(&file, text)?;
        Ok(file.to_str().unwrap().to_owned())
    };
    let next = ca.issue(&[DOMAIN, OTHER])?;
    let next_chain = write_file("next", &next.chain)?;
    let next_key = write_file("next.key", &next.key)?;
    let import = ["certificate", "import", "--chain", &next_chain, "--key", &next_key];
    let rejected = home
        .hearth(&[&import[..], &["--host", DOMAIN]].concat(), "")
        .unwrap_err();
    let rejected = format!("{rejected:#}");
    assert!(
        rejected.contains("HEARTH_TLS__CERTIFICATE") && rejected.contains("replace that file"),
        "{rejected}"
    );
    home.hearth(&import, "")?;
    let fingerprint = ca.fingerprint(&next.certificate)?;
    assert_eq!(ca.served_fingerprint(clients, OTHER)?, fingerprint);
    assert_eq!(
        ca.served_fingerprint(clients, DOMAIN)?,
        ca.fingerprint(&configured.certificate)?
    );

    // The server reloads the configured files automatically when they change.
    let renewed = ca.issue(&[DOMAIN])?;
    fs::write(&key, &renewed.key)?;
    fs::write(&chain, &renewed.chain)?;
    let start_time = Instant::now();
    let fingerprint = ca.fingerprint(&renewed.certificate)?;
    while ca.served_fingerprint(clients, DOMAIN)? != fingerprint {
        assert!(start_time.elapsed() < TIMEOUT, "{}", home.log());
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_can_apply_to_all_nodes() -> Result<()> {
    let fleet = Fleet::start().await?;
    let ca = TestCa::new()?;
    let mut owner = fleet.logged_in(0);
    assert!(
        !owner.get(IMPORT).body.contains("Install on all cluster nodes"),
        "the option must be hidden until clustering is enabled"
    );
    fleet.nodes[0].home().hearth(&["cluster", "enable"], "")?;
    until(&mut owner, "/cluster", "3 members", Duration::from_secs(30))?;
    for other in [">n2</a>", ">n3</a>"] {
        until(&mut owner, "/certificates", other, Duration::from_secs(30))?;
    }
    let list = owner.get("/certificates");
    list.says(200, "Other nodes in the cluster");
    owner.get(IMPORT).says(200, "Install on all cluster nodes");
    let issued = ca.issue(&[DOMAIN])?;
    let fingerprint = ca.fingerprint(&issued.certificate)?;
    let fields = [
        ("chain", issued.chain.as_str()),
        ("key", &issued.key),
        ("everywhere", "yes"),
    ];
    post_multipart(&mut owner, IMPORT, &fields).confirms(
        "/certificates",
        "The certificate was installed and applies to new connections.",
    );
    for server in &fleet.nodes {
        assert_eq!(ca.served_fingerprint(server.addresses().c2s_tls, DOMAIN)?, fingerprint);
    }

    // Each node also installs the copy stored in the database. Wait for that, or it would race with the next step.
    for server in &fleet.nodes {
        tests::support::monitoring::until(|| {
            let log = fs::read_to_string(server.home().log_file())?;
            anyhow::ensure!(log.contains("installed cluster-wide certificate"), "{log}");
            Ok(())
        })?;
    }

    // A peer's certificate can be viewed and replaced through this node.
    let (_, link) = list.body.split_once("href=\"/certificates?node=").unwrap();
    let node = link.split('"').next().unwrap();
    let page = format!("/certificates/host/{DOMAIN}?node={node}");
    owner.get(&page).says(200, &fingerprint);
    owner
        .post(
            &page,
            &format!("/certificates/host/{DOMAIN}/self-signed"),
            &[("sure", "yes"), ("node", node)],
        )
        .confirms(
            &format!("/certificates?node={node}"),
            "The certificate was installed and applies to new connections.",
        );
    owner.get(&page).says(200, "Self-signed: clients will ask");
    let fingerprints: Vec<String> = fleet
        .nodes
        .iter()
        .map(|server| ca.served_fingerprint(server.addresses().c2s_tls, DOMAIN))
        .collect::<Result<_>>()?;
    assert_eq!(fingerprints.iter().filter(|other| **other == fingerprint).count(), 2);
    assert_eq!(fingerprints[0], fingerprint);
    owner.get("/certificates?node=99").says(404, "ID or name 99");
    Ok(())
}

#[test]
fn certificates_can_be_managed_by_api() -> Result<()> {
    let fixture = Fixture::start()?;
    let ca = TestCa::new()?;
    let owner = fixture.api_client("owner", &["owner"]);
    let clients = fixture.server.addresses().c2s_tls;
    let request = json!({ "names": ["*.localhost"], "organization": "Test" });
    let request = owner.post("/certificates/localhost/request", &request).json();
    let issued = ca.sign(request["request"].as_str().unwrap())?;
    let list = owner.get("/certificates").json();
    assert_eq!(list["certificates"][0]["chain_state"], "self-signed", "{list}");
    assert!(list["certificates"][0]["pending_request"].is_string(), "{list}");
    let imported = owner.post("/certificates", &json!({ "chain": issued.chain })).json();
    let fingerprint = ca.fingerprint(&issued.certificate)?;
    assert_eq!(
        imported,
        json!({ "hosts": [DOMAIN], "fingerprint_sha256": fingerprint, "failed": [] })
    );
    assert_eq!(ca.served_fingerprint(clients, DOMAIN)?, fingerprint);
    let list = owner.get("/certificates").json();
    let host = &list["certificates"][0];
    assert_eq!(
        (&host["source"], &host["chain_state"]),
        (&json!("put-in"), &json!("incomplete"))
    );
    assert_eq!(host["chain"][0]["fingerprint_sha256"], fingerprint);
    assert!(host["days_left"].as_i64().unwrap() > 80);

    let other = ca.issue(&["elsewhere.test"])?;
    for (body, field, needle) in [
        (
            json!({ "chain": other.chain, "key": other.key }),
            "chain",
            "none of the hosts",
        ),
        (json!({ "chain": other.chain }), "key", "provide the key as well"),
        (
            json!({ "chain": issued.chain, "host": "x.test" }),
            "host",
            "has no host x.test",
        ),
    ] {
        let rejected = owner.post("/certificates", &body);
        let problem: Value = serde_json::from_str(&rejected.body)?;
        assert_eq!((rejected.status, &problem["field"]), (422, &json!(field)), "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains(needle), "{problem}");
    }
    owner.post("/certificates/localhost/self-signed", &json!({}));
    assert_ne!(ca.served_fingerprint(clients, DOMAIN)?, fingerprint);
    Ok(())
}

#[test]
fn crl_entries_are_listed() -> Result<()> {
    let ca = TestCa::new()?;
    let file = ca.revoke("1A2B")?;
    let fixture = Fixture::start_with("HEARTH_TLS__CRL", &file.display().to_string())?;
    fixture
        .logged_in("owner")
        .get("/certificates")
        .says(200, "1 certificate, list issued")
        .says(200, "<code>1a:2b</code> (2026-03-01)");
    Ok(())
}

#[test]
fn csr_covers_service_domains_by_default() -> Result<()> {
    let fixture = Fixture::start()?;
    let ca = TestCa::new()?;
    let service = format!("conference.{OTHER}");
    let covers_service = |arguments: &[&str]| -> Result<bool> {
        let names = ca.requested_names(&fixture.hearth(arguments)?)?;
        Ok(names.contains(&service))
    };

    assert!(covers_service(&["certificate", "csr", OTHER])?);
    assert!(!covers_service(&["certificate", "csr", OTHER, "--no-services"])?);

    let (home, _) = fixture.server.stop()?;
    let script = home.data().join("csr.sh");
    fs::write(&script, format!("\"$HEARTH\" certificate csr {OTHER}"))?;
    let output = home.run_script(&script)?;
    assert!(output.stdout.starts_with(b"-----BEGIN CERTIFICATE REQUEST-----"));
    assert!(String::from_utf8(output.stderr)?.contains("service domains were not added"));
    Ok(())
}
