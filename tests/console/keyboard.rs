//! Keyboard navigation in the admin console.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fantoccini::key::Key;
use serde_json::json;
use tests::support::process::{DOMAIN, Server};

use crate::{
    chromium::{Chromium, PHONE, TIMEOUT},
    fixture::PASSWORD,
};

/// Script that records which elements receive focus and which of them lack a focus indicator.
const WATCH_FOCUS: &str = r"
    window.focused = new Set();
    window.unmarked = [];
    addEventListener('focusin', ({ target }) => {
        focused.add(target);
        if (getComputedStyle(target).outlineStyle === 'none') unmarked.push(target.outerHTML);
    });";
/// Script that returns the controls that have not received focus yet.
const MISSED_CONTROLS: &str = r#"
    const controls = document.querySelectorAll('a[href], button, input, select, textarea, summary, [tabindex="0"]');
    const missed = [...controls].filter((it) => it.checkVisibility() && !it.matches(':disabled') && !focused.has(it));
    return missed.map((it) => it.outerHTML);"#;

impl Chromium {
    /// Sends keystrokes to the focused element.
    async fn press(&self, keys: &str) -> Result<()> {
        Ok(self.page.active_element().await?.send_keys(keys).await?)
    }

    /// Asserts that Tab reaches every control on the page and that each shows a focus indicator.
    pub(crate) async fn check_keyboard(&self) -> Result<()> {
        self.page.execute(WATCH_FOCUS, Vec::new()).await?;
        let start_time = Instant::now();
        loop {
            let missed = self.page.execute(MISSED_CONTROLS, Vec::new()).await?;
            let missed = missed.as_array().context("script did not return an array")?;
            if missed.is_empty() {
                break;
            }
            ensure!(start_time.elapsed() < TIMEOUT, "the Tab key does not reach {missed:#?}");
            // Ignore errors: a live update may replace the focused element during the call.
            let _ = self.press(&key(Key::Tab).repeat(missed.len())).await;
        }
        let unmarked = self.page.execute("return unmarked", Vec::new()).await?;
        ensure!(unmarked == json!([]), "no focus indicator on {unmarked:#}");
        Ok(())
    }

    /// Returns the focused element's ID, or its tag name if it has none.
    async fn focused(&self) -> Result<String> {
        let script = "return document.activeElement.id || document.activeElement.localName";
        let response = self.page.execute(script, Vec::new()).await?;
        Ok(response.as_str().unwrap_or_default().to_owned())
    }

    async fn has_open_menu(&self) -> Result<bool> {
        let script = "return document.querySelector('.menu').open";
        Ok(self.page.execute(script, Vec::new()).await? == json!(true))
    }
}

fn key(key: Key) -> String {
    String::from(char::from(key))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_is_usable_with_keyboard_only() -> Result<()> {
    let server = Server::start()?;
    server.home().add_account("romeo", PASSWORD)?;
    server
        .home()
        .hearth(&["admin", "grant", &format!("romeo@{DOMAIN}"), "--role", "owner"], "")?;
    let console = format!(
        "http://{}",
        server.addresses().admin.context("admin console is not listening")?
    );
    let browser = Chromium::start().await?;
    let tab = key(Key::Tab);
    let enter = key(Key::Enter);

    browser.open(&format!("{console}/login")).await?;
    browser.press(&tab).await?;
    browser.press("romeo").await?;
    browser.press(&tab).await?;
    browser.press(&format!("{PASSWORD}{enter}")).await?;
    browser.until("Overview").await?;
    browser.press(&tab).await?;
    let first = browser.page.active_element().await?.text().await?;
    ensure!(first == "Skip to content", "the first tab stop is {first}");
    browser.press(&enter).await?;
    let focus = browser.focused().await?;
    ensure!(focus == "main", "the skip link moved focus to {focus}");

    browser.emulate(PHONE).await?;
    browser.open(&console).await?;
    browser.press(&tab.repeat(3)).await?;
    browser.press(&enter).await?;
    ensure!(browser.has_open_menu().await?, "Enter must open the menu");
    browser.press(&tab).await?;
    browser.press(&key(Key::Escape)).await?;
    let focus = browser.focused().await?;
    ensure!(
        !browser.has_open_menu().await? && focus == "summary",
        "Escape must close the menu and focus its toggle; focus is on {focus}"
    );
    browser.close().await
}
