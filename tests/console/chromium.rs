//! Drives a real Chromium through WebDriver. `every_page` uses it to check layout and accessibility, and `keyboard` to
//! check keyboard navigation.
//!
//! When a page fails a check, a screenshot is saved in `target/tmp/console`. Set `HEARTH_SCREENSHOTS` to save one of
//! every checked page.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fantoccini::{Client, ClientBuilder, Locator, key::Key, wd::WebDriverCompatibleCommand};
use hyper::Method;
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use testenv::Prerequisite;
use tests::support::{
    child::{self, Guarded},
    ports,
    process::{DOMAIN, Server},
    tools,
};
use tokio::task::block_in_place;
use url::{ParseError, Url};

use crate::fixture::PASSWORD;

/// Timeout for content to appear, with headroom for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// File with the output of chromedriver and the browser.
const DRIVER_LOG: &str = "driver.log";
/// Script that returns the horizontal overflow of the page or its scrollable main area, in pixels.
const HORIZONTAL_OVERFLOW: &str = "
    const parts = Array.from(document.querySelectorAll('html, main'));
    return Math.max(...parts.map((it) => it.scrollWidth - it.clientWidth))";
/// Script that returns the words that are split across lines in tables, headings, cards, labels and buttons. Words
/// longer than 20 characters are exempt, as is Chinese, which has no spaces.
const BROKEN_WORDS: &str = r"
    const broken = [];
    const places = 'th, td, dt, h1, h2, h3, label, legend, button, .topics a, .tiles li';
    for (const element of document.querySelectorAll(places)) {
        const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
        while (texts.nextNode()) {
            const text = texts.currentNode;
            for (const { 0: word, index } of text.data.matchAll(/[\p{L}\p{N}@._:#]+/gu)) {
                const place = document.createRange();
                place.setStart(text, index);
                place.setEnd(text, index + word.length);
                const lines = new Set([...place.getClientRects()].map((it) => Math.round(it.top)));
                if (word.length <= 20 && !/\p{Script=Han}/u.test(word) && lines.size > 1) broken.push(word);
            }
        }
    }
    return broken";
/// Script that returns the filter labels that do not share a wrapper with their field and could end up in a different
/// column.
const DETACHED_LABELS: &str = "
    const labels = Array.from(document.querySelectorAll('.filter label'));
    return labels.filter((it) => !it.closest('.field')?.contains(it.control)).map((it) => it.textContent)";
/// Script that returns everything the page's content security policy has blocked.
const CSP_VIOLATIONS: &str = "
    const observer = new ReportingObserver(() => {}, { types: ['csp-violation'], buffered: true });
    observer.observe();
    return observer.takeRecords().map((it) => `${it.body.effectiveDirective} ${it.body.blockedURL}`)";

/// A chromedriver process and its browser. Both are terminated on drop.
pub(crate) struct Chromium {
    pub(crate) page: Client,
    _driver: Driver,
    /// Home directory of the browser.
    pub(crate) directory: TempDir,
    actions: AtomicUsize,
}

/// Waits for the browser to exit, so that it does not write to a home directory that is being deleted.
struct Driver(Option<Guarded>);

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.take().map(|driver| driver.terminate(TIMEOUT)) {
            eprintln!("the browser did not exit: {error:#}");
        }
    }
}

/// An emulated viewport size, device type and color scheme.
#[derive(Clone, Copy)]
pub(crate) struct Screen {
    name: &'static str,
    width: u32,
    height: u32,
    is_phone: bool,
    is_dark: bool,
}

const fn screen(name: &'static str, width: u32, height: u32, is_phone: bool, is_dark: bool) -> Screen {
    Screen {
        name,
        width,
        height,
        is_phone,
        is_dark,
    }
}

pub(crate) const DESKTOP: Screen = screen("desktop.light", 1280, 900, false, false);
pub(crate) const DARK_DESKTOP: Screen = screen("desktop.dark", 1280, 900, false, true);
/// The viewport that remains of an 800-pixel-high screen after subtracting the browser's UI.
pub(crate) const LAPTOP: Screen = screen("laptop.light", 1280, 690, false, false);
pub(crate) const PHONE: Screen = screen("phone.light", 390, 844, true, false);
/// The standard screens. [`DESKTOP`] comes last so that it stays active after [`Chromium::check_layout`].
pub(crate) const SCREENS: &[Screen] = &[PHONE, screen("phone.dark", 390, 844, true, true), DARK_DESKTOP, DESKTOP];

impl Chromium {
    /// Starts a browser with the [`DESKTOP`] screen. Like a user's browser, it rejects self-signed certificates.
    pub(crate) async fn start() -> Result<Self> {
        Self::start_in(home_directory()?).await
    }

    /// Starts a browser that also trusts the server's self-signed certificate for [`DOMAIN`].
    pub(crate) async fn start_trusting(server: &Server) -> Result<Self> {
        let directory = home_directory()?;
        let database = directory.path().join(".pki/nssdb");
        fs::create_dir_all(&database)?;
        let program = Prerequisite::Browser.program("certutil")?;
        let certutil = || {
            let mut command = child::bounded(&program, TIMEOUT);
            command.arg("-d").arg(format!("sql:{}", database.display()));
            command
        };
        let add = ["-A", "-n", DOMAIN, "-t", "P,,", "-i"];
        let certificate = server.home().data().join(format!("certs/{DOMAIN}.crt"));
        block_in_place(|| {
            child::run(certutil().args(["-N", "--empty-password"]), "")?;
            child::run(certutil().args(add).arg(certificate), "")
        })?;
        Self::start_in(directory).await
    }

    async fn start_in(directory: TempDir) -> Result<Self> {
        let log = directory.path().join(DRIVER_LOG);
        let mut command = Command::new(Prerequisite::Browser.program("chromedriver")?);
        // The browser then inherits the driver's output pipe, so `Driver` can wait for all of its processes.
        command.arg("--enable-chrome-logs");
        command.env("TMPDIR", directory.path());
        // The console follows the browser's language, which would otherwise be the desktop's.
        command.env("LANGUAGE", "en_US");
        // Chromium reads its trust store from `$HOME/.pki/nssdb`.
        command.env("HOME", directory.path());
        // A port that chromedriver picks itself may already be in use for IPv4.
        let port = ports::reserve()?;
        command.arg(format!("--port={port}"));
        let driver = Guarded::spawn(&mut command, &log)?;
        block_in_place(|| wait_until_ready(&log, &driver))?;
        let page = ClientBuilder::new(HttpConnector::new())
            .capabilities(capabilities(
                &Prerequisite::Browser.program("chromium")?,
                &directory.path().join("profile"),
            ))
            .connect(&format!("http://127.0.0.1:{port}"))
            .await
            .context("failed to start chromium")?;
        Ok(Self {
            page,
            _driver: Driver(Some(driver)),
            directory,
            actions: AtomicUsize::new(0),
        })
    }

    /// Returns the number of user actions so far: URLs opened, clicks, and inputs submitted with Enter.
    pub(crate) fn actions(&self) -> usize {
        self.actions.load(Ordering::Relaxed)
    }

    fn count_action(&self) {
        self.actions.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns what the pages have written to the browser's console.
    pub(crate) fn console_output(&self) -> Result<String> {
        let log = fs::read_to_string(self.directory.path().join(DRIVER_LOG))?;
        let lines: Vec<&str> = log.lines().filter(|line| line.contains(":CONSOLE")).collect();
        Ok(lines.join("\n"))
    }

    pub(crate) async fn close(self) -> Result<()> {
        Ok(self.page.close().await?)
    }

    pub(crate) async fn type_into(&self, field: &str, text: &str) -> Result<()> {
        let field = self.page.find(Locator::Css(field)).await?;
        field.clear().await?;
        field.send_keys(text).await?;
        if text.ends_with(char::from(Key::Enter)) {
            self.count_action();
        }
        Ok(())
    }

    /// Clicks an element as soon as it exists, since the page may still be loading.
    pub(crate) async fn click(&self, selector: &str) -> Result<()> {
        self.click_live(Locator::Css(selector))
            .await
            .with_context(|| selector.to_owned())
    }

    /// Waits until the page contains `needle` and returns the elapsed time.
    pub(crate) async fn until(&self, needle: &str) -> Result<Duration> {
        let start_time = Instant::now();
        loop {
            let text = self.text().await.unwrap_or_default();
            if text.contains(needle) {
                return Ok(start_time.elapsed());
            }
            if start_time.elapsed() > TIMEOUT {
                bail!("{needle:?} did not appear; page text:\n{text}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn open(&self, url: &str) -> Result<()> {
        self.count_action();
        self.page.goto(url).await?;
        Ok(())
    }

    /// Waits until an element matches `selector`.
    pub(crate) async fn until_selector(&self, selector: &str) -> Result<()> {
        let start_time = Instant::now();
        while self.page.find(Locator::Css(selector)).await.is_err() {
            if start_time.elapsed() > TIMEOUT {
                bail!("{selector} did not appear; page text:\n{}", self.text().await?);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Clicks an element, retrying if a live update replaces it in the meantime.
    pub(crate) async fn click_live(&self, locator: Locator<'_>) -> Result<()> {
        self.count_action();
        let start_time = Instant::now();
        loop {
            let clicked = match self.page.find(locator).await {
                Ok(link) => link.click().await,
                Err(error) => Err(error),
            };
            match clicked {
                Ok(()) => return Ok(()),
                Err(error) if start_time.elapsed() > TIMEOUT => return Err(error.into()),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub(crate) async fn text(&self) -> Result<String> {
        let text = self.page.execute("return document.body?.innerText", Vec::new()).await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    /// Asserts that the page has not violated its content security policy since it was opened.
    pub(crate) async fn check_csp(&self) -> Result<()> {
        let blocked = self.page.execute(CSP_VIOLATIONS, Vec::new()).await?;
        ensure!(blocked == json!([]), "content security policy violations: {blocked}");
        Ok(())
    }

    pub(crate) async fn log_in(&self, console: &str, username: &str) -> Result<()> {
        self.open(&format!("{console}/login")).await?;
        self.type_into("#address", username).await?;
        self.type_into("#password", PASSWORD).await?;
        self.click(".panel button").await?;
        self.until("Overview").await.map(drop)
    }

    /// Renders the current page on each of `screens` without reloading it, and leaves the last one active.
    ///
    /// Asserts that the page has no horizontal overflow, that no word is split across lines, that labels stay with
    /// their fields, and that axe-core reports no accessibility violations.
    pub(crate) async fn check_layout(&self, screens: &[Screen], name: &str) -> Result<()> {
        let axe = fs::read_to_string(tools::javascript()?.join("node_modules/axe-core/axe.min.js"))?;
        self.page.execute(&axe, Vec::new()).await?;
        let detached = self.page.execute(DETACHED_LABELS, Vec::new()).await?;
        ensure!(
            detached == json!([]),
            "{name}: labels detached from their fields: {detached}"
        );
        for screen in screens {
            let name = format!("{name}.{}", screen.name);
            self.emulate(*screen).await.with_context(|| name.clone())?;
            let checked = self.check_current_screen().await;
            if checked.is_err() || std::env::var_os("HEARTH_SCREENSHOTS").is_some() {
                self.save_screenshot(&name).await?;
            }
            checked.context(name)?;
        }
        Ok(())
    }

    async fn check_current_screen(&self) -> Result<()> {
        let overflow = self.page.execute(HORIZONTAL_OVERFLOW, Vec::new()).await?;
        // Allow one pixel for rounding.
        ensure!(
            overflow.as_i64().is_some_and(|overflow| overflow <= 1),
            "the page is {overflow} pixels too wide"
        );
        let broken = self.page.execute(BROKEN_WORDS, Vec::new()).await?;
        ensure!(broken == json!([]), "words split across lines: {broken}");
        let found = self.violations().await?;
        ensure!(found.is_empty(), "{found:#?}");
        Ok(())
    }

    /// Saves a screenshot if `HEARTH_SCREENSHOTS` is set.
    pub(crate) async fn screenshot_if_requested(&self, name: &str) -> Result<()> {
        if std::env::var_os("HEARTH_SCREENSHOTS").is_some() {
            self.save_screenshot(name).await?;
        }
        Ok(())
    }

    async fn save_screenshot(&self, name: &str) -> Result<()> {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("console");
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(format!("{name}.png")), self.page.screenshot().await?)?;
        Ok(())
    }

    /// Emulates `screen` and waits until the page's media queries reflect it.
    pub(crate) async fn emulate(&self, screen: Screen) -> Result<()> {
        let metrics = json!({
            "width": screen.width,
            "height": screen.height,
            "deviceScaleFactor": if screen.is_phone { 2 } else { 1 },
            "mobile": screen.is_phone,
        });
        self.devtools("Emulation.setDeviceMetricsOverride", &metrics).await?;
        let scheme = if screen.is_dark { "dark" } else { "light" };
        let features = json!([
            { "name": "prefers-color-scheme", "value": scheme },
            // Disable transitions, which would briefly keep the previous scheme's colors.
            { "name": "prefers-reduced-motion", "value": "reduce" },
        ]);
        self.devtools("Emulation.setEmulatedMedia", &json!({ "features": features }))
            .await?;
        let query = format!("(width: {}px) and (prefers-color-scheme: {scheme})", screen.width);
        let wait = "const [query, done] = [matchMedia(arguments[0]), arguments[1]]; \
                    if (query.matches) done(); else query.onchange = () => done()";
        let waited = self.page.execute_async(wait, vec![json!(query)]).await;
        waited.map(drop).context("failed to emulate the screen")
    }

    /// Sends a Chrome DevTools Protocol command.
    pub(crate) async fn devtools(&self, command: &'static str, parameters: &Value) -> Result<()> {
        let body = json!({ "cmd": command, "params": parameters }).to_string();
        self.page.issue_cmd(DevtoolsCommand { body }).await.context(command)?;
        Ok(())
    }

    async fn violations(&self) -> Result<Vec<Value>> {
        // Skip the details of passing rules, which are slow to collect.
        let run = "const done = arguments[0]; axe.run(document, { resultTypes: ['violations'] })\
                   .then((it) => done(it.violations), (it) => done([String(it)]))";
        let found = self.page.execute_async(run, Vec::new()).await?;
        let found = found.as_array().context("axe-core did not return an array")?.iter();
        let summarize = |it: &Value| json!({ "id": it["id"], "help": it["help"], "nodes": it["nodes"][0]["html"] });
        Ok(found.map(summarize).collect())
    }
}

/// A Chrome DevTools Protocol command, which chromedriver forwards to the browser.
#[derive(Debug)]
struct DevtoolsCommand {
    body: String,
}

impl WebDriverCompatibleCommand for DevtoolsCommand {
    fn endpoint(&self, driver: &Url, session: Option<&str>) -> Result<Url, ParseError> {
        driver.join(&format!("session/{}/goog/cdp/execute", session.unwrap_or_default()))
    }

    fn method_and_body(&self, _: &Url) -> (Method, Option<String>) {
        (Method::POST, Some(self.body.clone()))
    }
}

fn home_directory() -> Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("hearth-chromium.").tempdir()?)
}

fn capabilities(binary: &Path, profile: &Path) -> Map<String, Value> {
    let options = json!({
        "binary": binary,
        "args": [
            "--headless=new",
            // The browser exits when this pipe closes, so it cannot outlive a killed driver.
            "--remote-debugging-pipe",
            "--disable-background-networking",
            "--disable-component-update",
            // The sandbox needs user namespaces and does not run as root. Only pages from the server under test are
            // opened.
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            format!("--user-data-dir={}", profile.display()),
            format!("--window-size={},{}", DESKTOP.width, DESKTOP.height),
            // 1 selects the light scheme.
            "--blink-settings=preferredColorScheme=1",
        ]
    });
    Map::from_iter([
        ("goog:chromeOptions".to_owned(), options),
        ("goog:loggingPrefs".to_owned(), json!({ "browser": "ALL" })),
    ])
}

/// Waits until chromedriver prints that it has started.
fn wait_until_ready(log: &Path, driver: &Guarded) -> Result<()> {
    let start_time = Instant::now();
    loop {
        let printed = fs::read_to_string(log).unwrap_or_default();
        if printed.contains("started successfully") {
            return Ok(());
        }
        ensure!(start_time.elapsed() < TIMEOUT, "chromedriver did not start: {printed}");
        ensure!(driver.wait_for_output(POLL_INTERVAL), "chromedriver exited: {printed}");
    }
}

pub(crate) fn https(address: SocketAddr) -> String {
    // The certificate covers the domain but not the IP address.
    format!("https://{DOMAIN}:{}", address.port())
}
