//! Use of the console without a mouse.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fantoccini::key::Key;
use serde_json::json;
use tests::support::process::{DOMAIN, Server};

use crate::{
    chromium::{Chromium, PHONE, TIMEOUT},
    fixture::PASSWORD,
};

/// Remembers which elements get the focus, and which of them do not show it.
const WATCH_FOCUS: &str = r"
    window.focused = new Set();
    window.unmarked = [];
    addEventListener('focusin', ({ target }) => {
        focused.add(target);
        if (getComputedStyle(target).outlineStyle === 'none') unmarked.push(target.outerHTML);
    });";
/// Returns the controls that have not had the focus.
const MISSED_CONTROLS: &str = r#"
    const controls = document.querySelectorAll('a[href], button, input, select, textarea, summary, [tabindex="0"]');
    const missed = [...controls].filter((it) => it.checkVisibility() && !it.matches(':disabled') && !focused.has(it));
    return missed.map((it) => it.outerHTML);"#;

impl Chromium {
    /// Presses keys where the focus is.
    async fn press(&self, keys: &str) -> Result<()> {
        Ok(self.page.active_element().await?.send_keys(keys).await?)
    }

    /// Asserts that the Tab key reaches every control of the page, and that the focus is visible on each of them.
    pub(crate) async fn check_keyboard(&self) -> Result<()> {
        self.page.execute(WATCH_FOCUS, Vec::new()).await?;
        let began = Instant::now();
        loop {
            let missed = self.page.execute(MISSED_CONTROLS, Vec::new()).await?;
            let missed = missed.as_array().context("a list of controls")?;
            if missed.is_empty() {
                break;
            }
            ensure!(began.elapsed() < TIMEOUT, "the Tab key does not reach {missed:#?}");
            // This fails if a live update replaces the focused element at this moment.
            let _ = self.press(&key(Key::Tab).repeat(missed.len())).await;
        }
        let unmarked = self.page.execute("return unmarked", Vec::new()).await?;
        ensure!(unmarked == json!([]), "the focus is not visible on {unmarked:#}");
        Ok(())
    }

    /// The ID of the element with the focus, or its kind.
    async fn focused(&self) -> Result<String> {
        let ask = "return document.activeElement.id || document.activeElement.localName";
        let answer = self.page.execute(ask, Vec::new()).await?;
        Ok(answer.as_str().unwrap_or_default().to_owned())
    }

    async fn has_open_menu(&self) -> Result<bool> {
        let ask = "return document.querySelector('.menu').open";
        Ok(self.page.execute(ask, Vec::new()).await? == json!(true))
    }
}

fn key(key: Key) -> String {
    String::from(char::from(key))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_can_be_used_by_keyboard_alone() -> Result<()> {
    let server = Server::start()?;
    server.home().add_account("romeo", PASSWORD)?;
    server
        .home()
        .hearth(&["admin", "grant", &format!("romeo@{DOMAIN}"), "--role", "owner"], "")?;
    let console = format!("http://{}", server.addresses().admin.context("the console listens")?);
    let browser = Chromium::start().await?;
    let (tab, enter) = (key(Key::Tab), key(Key::Enter));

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
    let place = browser.focused().await?;
    ensure!(place == "main", "the link that skips the menu leads to {place}");

    browser.emulate(PHONE).await?;
    browser.open(&console).await?;
    browser.press(&tab.repeat(3)).await?;
    browser.press(&enter).await?;
    ensure!(browser.has_open_menu().await?, "Enter opens the menu");
    browser.press(&tab).await?;
    browser.press(&key(Key::Escape)).await?;
    let place = browser.focused().await?;
    ensure!(
        !browser.has_open_menu().await? && place == "summary",
        "Escape closes the menu and leads to {place}"
    );
    browser.end().await
}
