//! Certificate import, CSRs and renewal. New certificates must take effect without a restart.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};
use tests::support::process::{DOMAIN, Home};

use crate::{
    authority::{Authority, Issued},
    browser::{Answer, Browser},
    cluster::{Fleet, until},
    fixture::{Fixture, OTHER, POLL_INTERVAL, TIMEOUT},
    languages::choose,
};

const IMPORT: &str = "/certificates/import";
const SEPARATOR: &str = "----part";

/// Sends a multipart form, as browsers do for forms with file fields.
fn send_parts(browser: &mut Browser, path: &str, fields: &[(&str, &str)]) -> Answer {
    let csrf = browser.get("/certificates").field("csrf");
    let mut body = String::new();
    for (name, value) in [&[("csrf", csrf.as_str())], fields].concat() {
        let file = if name.ends_with("-file") {
            "; filename=\"a.pem\""
        } else {
            ""
        };
        body += &format!("--{SEPARATOR}\r\nContent-Disposition: form-data; name=\"{name}\"{file}\r\n\r\n{value}\r\n");
    }
    body += &format!("--{SEPARATOR}--\r\n");
    let kind = format!("multipart/form-data; boundary={SEPARATOR}");
    browser.send("POST", path, &[("Content-Type", kind.as_str())], &body)
}

fn import(browser: &mut Browser, issued: &Issued) -> Answer {
    send_parts(browser, IMPORT, &[("chain", &issued.chain), ("key", &issued.key)])
}

#[test]
fn an_imported_certificate_is_used_for_new_connections() -> Result<()> {
    let (fixture, authority) = (Fixture::start()?, Authority::new()?);
    let addresses = fixture.server.addresses();
    let (clients, console) = (addresses.c2s_tls, addresses.admin_tls.unwrap());
    let mut owner = fixture.logged_in("owner");
    owner.get("/certificates").says(200, "self-signed: clients ask");
    let issued = authority.issue(&[DOMAIN, "*.localhost"])?;
    let print = authority.fingerprint(&issued.certificate)?;
    assert_ne!(authority.served_fingerprint(clients, DOMAIN)?, print);

    // Upload as files. The hosts are inferred from the certificate.
    let files = [("chain-file", issued.chain.as_str()), ("key-file", issued.key.as_str())];
    send_parts(&mut owner, IMPORT, &files)
        .confirms("/certificates", "The certificate is installed. New connections use it.");
    assert_eq!(authority.served_fingerprint(clients, DOMAIN)?, print);
    assert_eq!(authority.served_fingerprint(console, DOMAIN)?, print);
    assert_ne!(
        authority.served_fingerprint(clients, OTHER)?,
        print,
        "the certificate must not be served for other hosts"
    );
    let list = owner.get("/certificates");
    list.says(200, "CN=Test-Middle")
        .says(200, "valid for 8")
        .says(200, "imported by an operator");
    let page = owner.get(&format!("/certificates/host/{DOMAIN}"));
    page.says(200, &print)
        .says(200, "which this machine does not trust")
        .says(200, "ECDSA P-256")
        .says(200, "*.localhost");

    // The import is audited, but the private key must not appear anywhere.
    owner.get("/audit?act=certificate").says(200, &print);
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
    assert_eq!(authority.served_fingerprint(server.addresses().c2s_tls, DOMAIN)?, print);
    let next = authority.issue(&[DOMAIN])?;
    let mut owner = Browser::new(server.addresses().admin.unwrap());
    owner
        .log_in(&format!("owner@{DOMAIN}"), crate::fixture::PASSWORD)
        .redirects_to("/");
    import(&mut owner, &next).confirms("/certificates", "The certificate is installed. New connections use it.");
    let print = authority.fingerprint(&next.certificate)?;
    assert_eq!(authority.served_fingerprint(server.addresses().c2s_tls, DOMAIN)?, print);
    let before = fs::read_to_string(stored.with_file_name("localhost.previous.pem"))?;
    assert!(before.contains(&secret), "the replaced certificate must be kept");
    Ok(())
}

#[test]
fn an_unusable_certificate_or_key_is_refused_with_an_error_at_its_field() -> Result<()> {
    let (fixture, authority) = (Fixture::start()?, Authority::new()?);
    let clients = fixture.server.addresses().c2s_tls;
    let mut owner = fixture.logged_in("owner");
    let before = authority.served_fingerprint(clients, DOMAIN)?;
    let good = authority.issue(&[DOMAIN])?;
    let other = authority.issue(&["elsewhere.test"])?;
    let expired = authority.issue_for(&[DOMAIN], -1)?;
    let stranger = Authority::new()?.issue(&[DOMAIN])?;
    let middle = good.chain.replace(&good.certificate, "");
    let upside_down = format!("{middle}{}", good.certificate);
    let mismatched = format!(
        "{}{}",
        good.certificate,
        stranger.chain.replace(&stranger.certificate, "")
    );
    let duplicated = format!("{}{}", good.certificate, good.chain);
    let locked = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let old_locked = "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n-----END EC PRIVATE KEY-----\n";
    let no_key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    let one_line = good.key.replace('\n', " ");
    let long = "x".repeat(100 * 1024);
    for (chain, key, host, field, words) in [
        ("", good.key.as_str(), "", "chain", "holds no CERTIFICATE block"),
        ("nonsense", &good.key, "", "chain", "holds no CERTIFICATE block"),
        (good.key.as_str(), &good.key, "", "chain", "did you swap"),
        (&good.chain[..300], &good.key, "", "chain", "END line is missing"),
        (&good.chain, &good.key[..100], "", "key", "END line is missing"),
        (
            &good.chain,
            &one_line[..100],
            "",
            "key",
            "five hyphens and a line break",
        ),
        (&good.chain, no_key, "", "key", "is damaged, or it is not ECDSA"),
        (&good.chain, &other.key, "", "key", "does not match"),
        (&upside_down, &good.key, "", "key", "must come first"),
        (&good.chain, "nonsense", "", "key", "holds no PRIVATE KEY block"),
        (&good.chain, &good.chain, "", "key", "did you swap"),
        (&good.chain, locked, "", "key", "decrypt it first"),
        (&good.chain, old_locked, "", "key", "decrypt it first"),
        (&good.chain, "", "", "key", "add the key as well"),
        (&duplicated, &good.key, "", "chain", "is signed by"),
        (
            &mismatched,
            &good.key,
            "",
            "chain",
            "signatures in the certificate chain",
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
        let answer = send_parts(&mut owner, IMPORT, &fields);
        answer.says(422, words);
        answer.says(422, "aria-invalid=\"true\" autofocus");
        let error_id = format!("id=\"{field}-error\">");
        assert!(
            answer.body.contains(&error_id),
            "{words}: error not shown at {field}: {}",
            answer.body
        );
        assert!(!answer.body.contains(good.key.lines().nth(1).unwrap()), "{words}");
    }
    assert_eq!(authority.served_fingerprint(clients, DOMAIN)?, before);
    let certs = fixture.server.home().data().join("certs");
    assert!(!certs.join("localhost.pem").exists());
    let too_long = "x".repeat(300 * 1024);
    assert_eq!(send_parts(&mut owner, IMPORT, &[("chain", &too_long)]).status, 413);
    let headers = [("Content-Type", "multipart/form-data; boundary=x")];
    assert_eq!(owner.send("POST", IMPORT, &headers, "--y\r\nnonsense").status, 400);
    Ok(())
}

#[test]
fn errors_of_an_import_are_in_the_chosen_language() -> Result<()> {
    let (fixture, good) = (Fixture::start()?, Authority::new()?.issue(&[DOMAIN])?);
    let mut owner = fixture.logged_in("owner");
    choose(&mut owner, "de", "/");
    for (chain, key, words) in [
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
        send_parts(&mut owner, IMPORT, &[("chain", chain), ("key", key)]).says(422, words);
    }
    Ok(())
}

#[test]
fn a_signed_request_is_imported_without_a_key() -> Result<()> {
    let (fixture, authority) = (Fixture::start()?, Authority::new()?);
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
        "The signing request was created; it is shown below. Its private key stays on the server.",
    );
    let shown = owner.get(&page).body;
    let begin = shown.find("-----BEGIN CERTIFICATE REQUEST").unwrap();
    let request = shown[begin..].split_once("</pre>").unwrap().0;
    assert!(!shown.contains("PRIVATE KEY"));
    let key = fixture.server.home().data().join("certs/localhost.csr.key");
    assert_eq!(fs::metadata(&key)?.permissions().mode() & 0o777, 0o600);
    owner.get("/certificates").says(200, "signing request pending");

    let issued = authority.sign(request)?;
    import(&mut owner, &issued).confirms("/certificates", "The certificate is installed. New connections use it.");
    let print = authority.fingerprint(&issued.certificate)?;
    assert_eq!(
        authority.served_fingerprint(fixture.server.addresses().c2s_tls, DOMAIN)?,
        print
    );
    owner.get(&page).says(200, "RSA 3072").says(200, "*.localhost");
    assert!(!owner.get("/certificates").body.contains("signing request pending"));
    assert!(!key.exists());

    // Renew with the same key by having the CA sign the same CSR again.
    let again = authority.sign(request)?;
    import(&mut owner, &again).confirms("/certificates", "The certificate is installed. New connections use it.");
    let print = authority.fingerprint(&again.certificate)?;
    assert_eq!(
        authority.served_fingerprint(fixture.server.addresses().c2s_tls, DOMAIN)?,
        print
    );

    // Revert to a self-signed certificate.
    owner
        .post(&page, &format!("{page}/self-signed"), &[])
        .says(422, "tick the box");
    owner
        .post(&page, &format!("{page}/self-signed"), &[("sure", "yes")])
        .confirms("/certificates", "The certificate is installed. New connections use it.");
    assert_ne!(
        authority.served_fingerprint(fixture.server.addresses().c2s_tls, DOMAIN)?,
        print
    );
    owner.get(&page).says(200, "Self-signed: clients ask");
    Ok(())
}

#[test]
fn certificates_can_be_managed_by_command_with_and_without_a_running_server() -> Result<()> {
    let (fixture, authority) = (Fixture::start()?, Authority::new()?);
    let home = fixture.server.home();
    let request = home.hearth(&["certificate", "csr", OTHER, "--organization", "Test"], "")?;
    let issued = authority.sign(&request)?;
    let chain = home.data().join("chain.pem");
    fs::write(&chain, &issued.chain)?;
    let chain = chain.to_str().unwrap().to_owned();
    let output = home.hearth(&["certificate", "import", "--chain", &chain], "")?;
    let print = authority.fingerprint(&issued.certificate)?;
    assert_eq!(output.trim(), format!("in use for {OTHER}: {print}"));
    assert_eq!(
        authority.served_fingerprint(fixture.server.addresses().c2s_tls, OTHER)?,
        print
    );
    let refused = home.hearth(&["certificate", "import", "--chain", &chain, "--host", DOMAIN], "");
    let refused = format!("{:#}", refused.unwrap_err());
    assert!(refused.contains("does not cover localhost"), "{refused}");

    let (home, _) = fixture.server.stop()?;
    let list = home.hearth(&["cert", "list"], "")?;
    assert!(list.contains(&print), "{list}");
    for host in [OTHER, DOMAIN] {
        home.hearth(&["certificate", "self-signed", host], "")?;
    }
    assert!(!home.hearth(&["cert", "list"], "")?.contains(&print));
    let server = home.start()?;
    assert_ne!(authority.served_fingerprint(server.addresses().c2s_tls, OTHER)?, print);
    let began = Instant::now();
    while !server.home().log().contains("data/certs, imported by an administrator") {
        assert!(began.elapsed() < TIMEOUT, "startup message: {}", server.home().log());
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[test]
fn a_configured_certificate_cannot_be_replaced_by_import() -> Result<()> {
    let authority = Authority::new()?;
    let named = authority.issue(&[DOMAIN, &format!("*.{DOMAIN}")])?;
    let folder = tempfile::tempdir()?;
    let (chain, key) = (folder.path().join("chain.pem"), folder.path().join("key.pem"));
    fs::write(&chain, &named.chain)?;
    fs::write(&key, &named.key)?;
    let home = Home::new()?
        .without("HEARTH_DOMAIN")
        .with("HEARTH_DOMAINS", &format!("{DOMAIN},{OTHER}"))
        .with("HEARTH_TLS__CERTIFICATE", chain.to_str().unwrap())
        .with("HEARTH_TLS__KEY", key.to_str().unwrap())
        .with("HEARTH_TLS__TRUST", authority.root().to_str().unwrap());
    let server = home.start()?;
    let (home, clients) = (server.home(), server.addresses().c2s_tls);
    let list = home.hearth(&["certificate", "list"], "")?;
    let line = |list: &str, host: &str| list.lines().find(|line| line.starts_with(host)).unwrap().to_owned();
    assert!(
        line(&list, DOMAIN).contains("valid for 8"),
        "the chain must end at a trusted root: {list}"
    );
    assert!(line(&list, OTHER).contains("no certificate for this host"), "{list}");

    let written = |name: &str, text: &str| -> Result<String> {
        let file = folder.path().join(name);
        fs::write(&file, text)?;
        Ok(file.to_str().unwrap().to_owned())
    };
    let next = authority.issue(&[DOMAIN, OTHER])?;
    let (next_chain, next_key) = (written("next", &next.chain)?, written("next.key", &next.key)?);
    let import = ["certificate", "import", "--chain", &next_chain, "--key", &next_key];
    let refused = home
        .hearth(&[&import[..], &["--host", DOMAIN]].concat(), "")
        .unwrap_err();
    let refused = format!("{refused:#}");
    assert!(
        refused.contains("HEARTH_TLS__CERTIFICATE") && refused.contains("replace that file"),
        "{refused}"
    );
    home.hearth(&import, "")?;
    let print = authority.fingerprint(&next.certificate)?;
    assert_eq!(authority.served_fingerprint(clients, OTHER)?, print);
    assert_eq!(
        authority.served_fingerprint(clients, DOMAIN)?,
        authority.fingerprint(&named.certificate)?
    );

    // The server reloads the configured files automatically when they change.
    let renewed = authority.issue(&[DOMAIN])?;
    fs::write(&key, &renewed.key)?;
    fs::write(&chain, &renewed.chain)?;
    let (began, print) = (Instant::now(), authority.fingerprint(&renewed.certificate)?);
    while authority.served_fingerprint(clients, DOMAIN)? != print {
        assert!(began.elapsed() < TIMEOUT, "{}", home.log());
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_can_apply_to_all_servers_of_a_cluster() -> Result<()> {
    let (fleet, authority) = (Fleet::start().await?, Authority::new()?);
    let mut owner = fleet.logged_in(0);
    assert!(
        !owner.get(IMPORT).body.contains("On all servers"),
        "the option must be hidden until clustering is enabled"
    );
    fleet.servers[0].home().hearth(&["cluster", "enable"], "")?;
    until(&mut owner, "/cluster", "3 members", Duration::from_secs(30))?;
    for other in [">n2</a>", ">n3</a>"] {
        until(&mut owner, "/certificates", other, Duration::from_secs(30))?;
    }
    let list = owner.get("/certificates");
    list.says(200, "Other servers in the cluster");
    owner.get(IMPORT).says(200, "On all servers");
    let issued = authority.issue(&[DOMAIN])?;
    let print = authority.fingerprint(&issued.certificate)?;
    let fields = [
        ("chain", issued.chain.as_str()),
        ("key", &issued.key),
        ("everywhere", "yes"),
    ];
    send_parts(&mut owner, IMPORT, &fields)
        .confirms("/certificates", "The certificate is installed. New connections use it.");
    for server in &fleet.servers {
        assert_eq!(authority.served_fingerprint(server.addresses().c2s_tls, DOMAIN)?, print);
    }

    // Each node also installs the copy stored in the database. Wait for that, or it would race with the next step.
    for server in &fleet.servers {
        tests::support::monitoring::until(|| {
            let log = fs::read_to_string(server.home().log_file())?;
            anyhow::ensure!(log.contains("installed the shared certificate"), "{log}");
            Ok(())
        })?;
    }

    // A peer's certificate can be viewed and replaced through this node.
    let (_, link) = list.body.split_once("href=\"/certificates?node=").unwrap();
    let node = link.split('"').next().unwrap();
    let page = format!("/certificates/host/{DOMAIN}?node={node}");
    owner.get(&page).says(200, &print);
    owner
        .post(
            &page,
            &format!("/certificates/host/{DOMAIN}/self-signed"),
            &[("sure", "yes"), ("node", node)],
        )
        .confirms(
            &format!("/certificates?node={node}"),
            "The certificate is installed. New connections use it.",
        );
    owner.get(&page).says(200, "Self-signed: clients ask");
    let prints: Vec<String> = fleet
        .servers
        .iter()
        .map(|server| authority.served_fingerprint(server.addresses().c2s_tls, DOMAIN))
        .collect::<Result<_>>()?;
    assert_eq!(prints.iter().filter(|other| **other == print).count(), 2);
    assert_eq!(prints[0], print);
    owner.get("/certificates?node=99").says(404, "number or name 99");
    Ok(())
}

#[test]
fn certificates_can_be_managed_by_api() -> Result<()> {
    let (fixture, authority) = (Fixture::start()?, Authority::new()?);
    let owner = fixture.program("owner", &["owner"]);
    let clients = fixture.server.addresses().c2s_tls;
    let request = json!({ "names": ["*.localhost"], "organization": "Test" });
    let request = owner.post("/certificates/localhost/request", &request).json();
    let issued = authority.sign(request["request"].as_str().unwrap())?;
    let list = owner.get("/certificates").json();
    assert_eq!(list["certificates"][0]["chain_state"], "self-signed", "{list}");
    assert!(list["certificates"][0]["pending_request"].is_string(), "{list}");
    let put = owner.post("/certificates", &json!({ "chain": issued.chain })).json();
    let print = authority.fingerprint(&issued.certificate)?;
    assert_eq!(
        put,
        json!({ "hosts": [DOMAIN], "fingerprint_sha256": print, "failed": [] })
    );
    assert_eq!(authority.served_fingerprint(clients, DOMAIN)?, print);
    let list = owner.get("/certificates").json();
    let host = &list["certificates"][0];
    assert_eq!(
        (&host["source"], &host["chain_state"]),
        (&json!("put-in"), &json!("incomplete"))
    );
    assert_eq!(host["chain"][0]["fingerprint_sha256"], print);
    assert!(host["days_left"].as_i64().unwrap() > 80);

    let other = authority.issue(&["elsewhere.test"])?;
    for (body, field, words) in [
        (
            json!({ "chain": other.chain, "key": other.key }),
            "chain",
            "none of the hosts",
        ),
        (json!({ "chain": other.chain }), "key", "add the key as well"),
        (
            json!({ "chain": issued.chain, "host": "x.test" }),
            "host",
            "has no host x.test",
        ),
    ] {
        let refused = owner.post("/certificates", &body);
        let problem: Value = serde_json::from_str(&refused.body)?;
        assert_eq!((refused.status, &problem["field"]), (422, &json!(field)), "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains(words), "{problem}");
    }
    owner.post("/certificates/localhost/self-signed", &json!({}));
    assert_ne!(authority.served_fingerprint(clients, DOMAIN)?, print);
    Ok(())
}

#[test]
fn revoked_certificates_of_others_are_listed() -> Result<()> {
    let authority = Authority::new()?;
    let file = authority.revoke("1A2B")?;
    let fixture = Fixture::start_with("HEARTH_TLS__CRL", &file.display().to_string())?;
    fixture
        .logged_in("owner")
        .get("/certificates")
        .says(200, "1 certificate, list issued")
        .says(200, "<code>1a:2b</code> (2026-03-01)");
    Ok(())
}

#[test]
fn a_signing_request_covers_the_service_domains_by_default() -> Result<()> {
    let fixture = Fixture::start()?;
    let authority = Authority::new()?;
    let service = format!("conference.{OTHER}");
    let covers_service = |arguments: &[&str]| -> Result<bool> {
        let names = authority.requested_names(&fixture.hearth(arguments)?)?;
        Ok(names.contains(&service))
    };

    assert!(covers_service(&["certificate", "csr", OTHER])?);
    assert!(!covers_service(&["certificate", "csr", OTHER, "--no-services"])?);
    Ok(())
}
