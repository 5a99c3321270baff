//! Stored XSS tests in a real browser. No payload may run, or even cause a Content Security Policy (CSP) violation.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    chromium::Chromium,
    fixture::{Fixture, PASSWORD},
};

const MARKUP: &[&str] = &[
    "\"><script>window.hacked=1</script>",
    "'><img src=x onerror=window.hacked=1>",
    "</textarea></title><svg onload=window.hacked=1>",
    "<a href=\"javascript:window.hacked=1\" autofocus onfocus=window.hacked=1>x</a>",
    "{{7*7}}\u{2028}<style>*{display:none}</style>",
];

/// Script that returns the page's CSP violations, and `true` if no injected code has run.
const CHECK_PAGE: &str = "const done = arguments[0]; const seen = []; \
    const observer = new ReportingObserver((reports) => seen.push(...reports.map((it) => it.body.blockedURL || 'inline')), \
    { types: ['csp-violation'], buffered: true }); observer.observe(); \
    setTimeout(() => done([seen, window.hacked === undefined]), 50)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_markup_never_runs_in_browser() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let console = format!("http://{}", fixture.console());
    let browser = Chromium::start().await?;
    browser.log_in(&console, &format!("owner@{DOMAIN}")).await?;
    for payload in MARKUP {
        let alice = format!("/accounts/alice@{DOMAIN}");
        block_in_place(|| {
            let mut owner = fixture.logged_in("owner");
            owner.post("/", &format!("{alice}/lock"), &[("reason", payload)]);
            owner.post("/", "/administrators/grant", &[("address", payload), ("role", "owner")]);
            fixture.anonymous().log_in(payload, payload);
        });
        let escaped = payload
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('\'', "&apos;")
            .replace('"', "&quot;");
        let bob = format!("bob@{DOMAIN}").parse()?;
        // It is also fine if the server rejects the payload as a resource.
        let _session = match connect.log_in(&bob, PASSWORD).await {
            Ok(stream) => stream.bind(&escaped).await.ok(),
            Err(_) => None,
        };
        let search = format!("/sessions?text={}", crate::browser::percent_encode(payload));
        for path in ["/sessions", "/audit", &alice, &search, "/accounts", "/administrators"] {
            browser.open(&format!("{console}{path}")).await?;
            let found = browser.page.execute_async(CHECK_PAGE, Vec::new()).await?;
            let found = found.as_array().context("script did not return an array")?;
            ensure!(
                found[0] == json!([]) && found[1] == json!(true),
                "{payload} at {path}: {found:?}"
            );
        }
    }
    browser.close().await
}
