//! A real Chromium. `every_page` checks the layout and accessibility of all pages, and `keyboard` their use
//! without a mouse.
//!
//! A page that fails a check is saved as a picture in `target/tmp/console`. With the environment variable
//! `HEARTH_SCREENSHOTS`, every checked page is saved.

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

/// Timeout for a page to show something. Generous, because the machine may be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Returns the number of pixels by which the page, or the part of it that scrolls by itself, is too wide.
const SURPLUS_WIDTH: &str = "
    const parts = Array.from(document.querySelectorAll('html, main'));
    return Math.max(...parts.map((it) => it.scrollWidth - it.clientWidth))";
/// Returns the words of tables, headings, cards, labels and buttons that break over two lines. Words of more than 20
/// characters may, and so may Chinese, which has no spaces.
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
/// Returns the labels of filters that are not in one element with their field: they could stand in different columns.
const TORN_LABELS: &str = "
    const labels = Array.from(document.querySelectorAll('.filter label'));
    return labels.filter((it) => !it.closest('.field')?.contains(it.control)).map((it) => it.textContent)";
/// Returns everything that the content security policy of the page has blocked.
const BLOCKED: &str = "
    const observer = new ReportingObserver(() => {}, { types: ['csp-violation'], buffered: true });
    observer.observe();
    return observer.takeRecords().map((it) => `${it.body.effectiveDirective} ${it.body.blockedURL}`)";

/// A chromedriver with one browser. Both end when this value is dropped.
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

/// Size, kind and colour scheme of a screen.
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
/// What the browser leaves of a screen that is 800 pixels high.
pub(crate) const LAPTOP: Screen = screen("laptop.light", 1280, 690, false, false);
pub(crate) const PHONE: Screen = screen("phone.light", 390, 844, true, false);
/// All screens. [`DESKTOP`] is the last one, so that a test continues on it after [`Chromium::check_layout`].
pub(crate) const SCREENS: &[Screen] = &[PHONE, screen("phone.dark", 390, 844, true, true), DARK_DESKTOP, DESKTOP];

impl Chromium {
    /// Starts a browser with the screen [`DESKTOP`]. Like that of a user, it refuses self-signed certificates.
    pub(crate) async fn start() -> Result<Self> {
        Self::start_in(home_directory()?).await
    }

    /// Starts a browser that also trusts the self-signed certificate that this server has for [`DOMAIN`].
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
        let log = directory.path().join("driver.log");
        let mut command = Command::new(Prerequisite::Browser.program("chromedriver")?);
        // The browser then inherits the driver's output pipe, so `Driver` can wait for all of its processes.
        command.arg("--enable-chrome-logs");
        command.env("TMPDIR", directory.path());
        // The console follows the browser's language, which would otherwise be the desktop's.
        command.env("LANGUAGE", "en_US");
        // The browser finds its trusted certificates there.
        command.env("HOME", directory.path());
        // If chromedriver chooses the port itself, another program may have it for IPv4.
        let port = ports::free()?;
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
            .context("chromium does not start")?;
        Ok(Self {
            page,
            _driver: Driver(Some(driver)),
            directory,
            actions: AtomicUsize::new(0),
        })
    }

    /// Number of things that the user has done: addresses opened, clicks, and texts sent with the Enter key.
    pub(crate) fn actions(&self) -> usize {
        self.actions.load(Ordering::Relaxed)
    }

    fn count_action(&self) {
        self.actions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) async fn end(self) -> Result<()> {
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

    /// Clicks on an element as soon as it exists: the page may still be loading.
    pub(crate) async fn click(&self, what: &str) -> Result<()> {
        self.click_live(Locator::Css(what))
            .await
            .with_context(|| what.to_owned())
    }

    /// Waits until the page contains this text. Returns how long that took.
    pub(crate) async fn until(&self, words: &str) -> Result<Duration> {
        let began = Instant::now();
        loop {
            let text = self.text().await.unwrap_or_default();
            if text.contains(words) {
                return Ok(began.elapsed());
            }
            if began.elapsed() > TIMEOUT {
                bail!("{words:?} did not appear; text of the page:\n{text}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Opens a page.
    pub(crate) async fn open(&self, url: &str) -> Result<()> {
        self.count_action();
        self.page.goto(url).await?;
        Ok(())
    }

    /// Waits until the page has an element that matches this selector.
    pub(crate) async fn until_selector(&self, selector: &str) -> Result<()> {
        let began = Instant::now();
        while self.page.find(Locator::Css(selector)).await.is_err() {
            if began.elapsed() > TIMEOUT {
                bail!("{selector} did not appear; text of the page:\n{}", self.text().await?);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Clicks on an element of a live page. Retries if an update replaces the element meanwhile.
    pub(crate) async fn click_live(&self, what: Locator<'_>) -> Result<()> {
        self.count_action();
        let began = Instant::now();
        loop {
            let clicked = match self.page.find(what).await {
                Ok(link) => link.click().await,
                Err(error) => Err(error),
            };
            match clicked {
                Ok(()) => return Ok(()),
                Err(error) if began.elapsed() > TIMEOUT => return Err(error.into()),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub(crate) async fn text(&self) -> Result<String> {
        let text = self.page.execute("return document.body?.innerText", Vec::new()).await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    /// Asserts that the page has not violated its content security policy since it was opened.
    pub(crate) async fn check_policy(&self) -> Result<()> {
        let blocked = self.page.execute(BLOCKED, Vec::new()).await?;
        ensure!(blocked == json!([]), "the policy has blocked {blocked}");
        Ok(())
    }

    pub(crate) async fn log_in(&self, console: &str, address: &str) -> Result<()> {
        self.open(&format!("{console}/login")).await?;
        self.type_into("#address", address).await?;
        self.type_into("#password", PASSWORD).await?;
        self.click(".panel button").await?;
        self.until("Overview").await.map(drop)
    }

    /// Shows the page on each of these screens, without loading it again. Asserts that it is not wider than the screen,
    /// that no word breaks over two lines, that labels stay with their fields, and that axe-core finds no accessibility
    /// violation. The page stays on the last screen.
    pub(crate) async fn check_layout(&self, screens: &[Screen], name: &str) -> Result<()> {
        let axe = fs::read_to_string(tools::javascript()?.join("node_modules/axe-core/axe.min.js"))?;
        self.page.execute(&axe, Vec::new()).await?;
        let torn = self.page.execute(TORN_LABELS, Vec::new()).await?;
        ensure!(
            torn == json!([]),
            "{name}: these labels are not with their fields: {torn}"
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
        let surplus = self.page.execute(SURPLUS_WIDTH, Vec::new()).await?;
        // A width can be rounded up.
        ensure!(
            surplus.as_i64().is_some_and(|surplus| surplus <= 1),
            "the page is {surplus} pixels too wide"
        );
        let broken = self.page.execute(BROKEN_WORDS, Vec::new()).await?;
        ensure!(broken == json!([]), "these words break over two lines: {broken}");
        let found = self.violations().await?;
        ensure!(found.is_empty(), "{found:#?}");
        Ok(())
    }

    async fn save_screenshot(&self, name: &str) -> Result<()> {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("console");
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(format!("{name}.png")), self.page.screenshot().await?)?;
        Ok(())
    }

    /// Shows the page on this screen, and waits until its style sheet has noticed.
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
            // With transitions, the colours of the previous scheme would stay for a moment.
            { "name": "prefers-reduced-motion", "value": "reduce" },
        ]);
        self.devtools("Emulation.setEmulatedMedia", &json!({ "features": features }))
            .await?;
        let query = format!("(width: {}px) and (prefers-color-scheme: {scheme})", screen.width);
        let wait = "const [query, done] = [matchMedia(arguments[0]), arguments[1]]; \
                    if (query.matches) done(); else query.onchange = () => done()";
        let waited = self.page.execute_async(wait, vec![json!(query)]).await;
        waited.map(drop).context("the browser does not show this screen")
    }

    /// Sends a command of the Chrome DevTools Protocol.
    pub(crate) async fn devtools(&self, command: &'static str, parameters: &Value) -> Result<()> {
        let body = json!({ "cmd": command, "params": parameters }).to_string();
        self.page.issue_cmd(DevtoolsCommand { body }).await.context(command)?;
        Ok(())
    }

    async fn violations(&self) -> Result<Vec<Value>> {
        // Without the details of the rules that found nothing: collecting them takes time.
        let run = "const done = arguments[0]; axe.run(document, { resultTypes: ['violations'] })\
                   .then((it) => done(it.violations), (it) => done([String(it)]))";
        let found = self.page.execute_async(run, Vec::new()).await?;
        let found = found.as_array().context("axe-core returns a list")?.iter();
        let short = |it: &Value| json!({ "id": it["id"], "help": it["help"], "nodes": it["nodes"][0]["html"] });
        Ok(found.map(short).collect())
    }
}

/// Command of the Chrome DevTools Protocol, which chromedriver passes on to the browser.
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
            // The sandbox needs user namespaces and refuses root. Only pages of the server under test are opened.
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            format!("--user-data-dir={}", profile.display()),
            format!("--window-size={},{}", DESKTOP.width, DESKTOP.height),
            // Light.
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
    let began = Instant::now();
    loop {
        let printed = fs::read_to_string(log).unwrap_or_default();
        if printed.contains("started successfully") {
            return Ok(());
        }
        ensure!(began.elapsed() < TIMEOUT, "chromedriver does not start: {printed}");
        ensure!(
            driver.wait_for_output(POLL_INTERVAL),
            "chromedriver has ended: {printed}"
        );
    }
}

pub(crate) fn https(address: SocketAddr) -> String {
    // The certificate is for this name, not for the address.
    format!("https://{DOMAIN}:{}", address.port())
}
