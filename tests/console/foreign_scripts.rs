//! Users must not be able to run scripts on the web client's origin, where they could read the keys that the client
//! stores.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    task::block_in_place,
};

use crate::{
    bosh::BoshSession,
    browser::{Browser, Response},
    chromium::Chromium,
    fixture::Fixture,
};

const ATTACKER: &str = "https://evil.example";
/// Browsers run this element in any XML document.
const SCRIPT: &str = "<script xmlns='http://www.w3.org/1999/xhtml'>localStorage.hacked = 1</script>";
const CSP: &str = "content-security-policy";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cross_site_form_cannot_run_script_through_bosh() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let server = format!("http://{}", fixture.guest()?.address);
    let mut attacker = block_in_place(|| fixture.guest().map(|guest| BoshSession::log_in(guest, ATTACKER)))?;
    let message = format!(
        "<message xmlns='jabber:client' to='{}'>{SCRIPT}</message>",
        BoshSession::JID
    );
    let request = attacker.next_body("", &message);
    // The browser joins the field's name and value with `=`, which reassembles the request.
    let (name, value) = request.split_once('=').context("request has no attribute")?;
    let form = format!(
        "<form method=post enctype=text/plain action='{server}/http-bind'>\
         <input type=hidden name=\"{name}\" value=\"{value}\"><button>Win a prize</button></form>"
    );
    let victim = Chromium::start().await?;
    victim.open(&serve("Content-Type: text/html\r\n", &form).await?).await?;
    victim.click("button").await?;
    let rejected = victim.until("This endpoint is for XMPP clients").await;
    ensure!(!is_hacked(&victim, &server).await?, "the injected script ran");
    rejected?;

    // A browser or proxy may omit the headers that identify a form submission, so the CSP must stop the script on its
    // own.
    let response = block_in_place(|| attacker.post(&request));
    response.says(200, "localStorage.hacked");
    let media_type = format!("Content-Type: {}\r\n", response.header("content-type"));
    let with_policy = format!("{media_type}{CSP}: {}\r\n", response.header(CSP));
    for (headers, expected) in [(with_policy, false), (media_type, true)] {
        let copy = serve(&headers, &response.body).await?;
        victim.open(&copy).await?;
        ensure!(is_hacked(&victim, &copy).await? == expected, "{headers}");
    }
    victim.close().await
}

/// Returns whether [`SCRIPT`] has run on `origin`.
async fn is_hacked(browser: &Chromium, origin: &str) -> Result<bool> {
    browser.open(&format!("{origin}/other-page")).await?;
    let found = browser.page.execute("return localStorage.hacked", Vec::new()).await?;
    Ok(!found.is_null())
}

/// Starts a web server with the given document at `/` and a placeholder at all other paths. Returns its origin.
async fn serve(headers: &str, body: &str) -> Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let origin = format!("http://{}", listener.local_addr()?);
    let document = format!("HTTP/1.0 200 OK\r\n{headers}\r\n{body}");
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let document = document.clone();
            // Handle connections concurrently, because browsers open idle ones speculatively.
            tokio::spawn(async move {
                let mut reader = BufReader::new(&mut socket);
                let mut head = String::new();
                while reader.read_line(&mut head).await? > "\r\n".len() {}
                let is_root = head.starts_with("GET / ");
                let response = if is_root {
                    &document
                } else {
                    "HTTP/1.0 200 OK\r\n\r\nNothing"
                };
                socket.write_all(response.as_bytes()).await
            });
        }
    });
    Ok(origin)
}

#[test]
fn non_page_responses_are_sandboxed() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut guest = fixture.guest()?;
    let mut console = Browser::new(fixture.console());
    let mut session = BoshSession::log_in(fixture.guest()?, ATTACKER);
    let request = "<iq xmlns='jabber:client' type='get' id='s' to='upload.localhost'><request size='6' \
                   xmlns='urn:xmpp:http:upload:0' filename='a.svg' content-type='image/svg+xml'/></iq>";
    let slot = session.send(request);
    let mut urls = slot.body.split(['\'', '"']).filter(|text| text.starts_with("https://"));
    let put = urls.find(|url| url.contains('?')).context("slot has no PUT URL")?;
    let put = &put[put.find("/upload/").context("URL has no upload path")?..];
    let uploaded = guest.send("PUT", put, &[("Content-Type", "image/svg+xml")], "<svg/>");
    let file = guest.get(put);
    file.says(200, "<svg/>");
    assert_eq!(file.header("content-type"), "application/octet-stream");

    let check = |response: &Response| {
        let is_sandboxed = response.header(CSP).split("; ").any(|part| part == "sandbox");
        let has_nosniff = response.header("x-content-type-options") == "nosniff";
        assert!(is_sandboxed && has_nosniff, "{response:?}");
    };
    [slot, uploaded, file].iter().for_each(check);
    for path in ["/http-bind", "/ws", "/.well-known/host-meta", "/none"] {
        check(&guest.get(path));
        check(&guest.send("POST", path, &[], "nonsense"));
    }
    check(
        guest
            .send("GET", "/", &[("X-Forwarded-For", "192.0.2.1")], "")
            .says(403, "proxy"),
    );
    check(&console.get("/healthz"));
    for form in [("Sec-Fetch-Mode", "navigate"), ("Upgrade-Insecure-Requests", "1")] {
        check(guest.send("POST", "/bosh", &[form], "").says(403, "for XMPP clients"));
    }
    Ok(())
}
