//! The setup wizard in a real browser, from a fresh install to two users chatting in the web client.

use anyhow::{Context as _, Result, ensure};
use testkit::{
    authenticator_app::AuthenticatorApp,
    databases::{self, Kind},
};
use tests::support::{
    ports,
    process::{DOMAIN, Home, Server},
};
use tokio::task::block_in_place;

use crate::{
    chromium::{Chromium, DESKTOP, SCREENS, https},
    first_chat::{create_administrator, invite_and_chat},
    fixture::{PASSWORD, setup_token},
    web_client,
};

/// Returns a configuration that sets nothing but listen addresses.
fn unconfigured() -> Result<Home> {
    let mut home = Home::new()?.without("HEARTH_DOMAIN").without("HEARTH_DATABASE__URL");
    for key in [
        "HEARTH_C2S__LISTEN",
        "HEARTH_C2S__TLS_LISTEN",
        "HEARTH_S2S__LISTEN",
        "HEARTH_S2S__TLS_LISTEN",
        "HEARTH_COMPONENTS__LISTEN",
        "HEARTH_HTTP__LISTEN",
        "HEARTH_HTTP__TLS_LISTEN",
        "HEARTH_ADMIN__LISTEN",
        "HEARTH_ADMIN__TLS_LISTEN",
    ] {
        home = home.with(key, &format!("127.0.0.1:{}", ports::reserve()?));
    }
    Ok(home)
}

/// Opens the setup link printed to the terminal.
async fn open_link(browser: &Chromium, console: &str, server: &Server) -> Result<()> {
    let token = block_in_place(|| setup_token(server.home()))?;
    browser.open(&format!("{console}/setup?token={token}")).await?;
    browser.until("Step 1 of 2").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setup_link_to_first_message_takes_six_actions() -> Result<()> {
    web_client::require_client()?;
    let server = block_in_place(|| unconfigured()?.start())?;
    let console = format!(
        "http://{}",
        server.addresses().admin.context("console has no listener")?
    );
    let browser = Chromium::start().await?;
    browser.open(&format!("{console}/setup")).await?;
    browser.check_layout(SCREENS, "setup").await?;
    open_link(&browser, &console, &server).await?;
    browser.check_layout(SCREENS, "setup-domain").await?;
    browser.click("button[value=check]").await?;
    browser.until("checks passed").await?;
    browser.check_layout(SCREENS, "setup-domain-checked").await?;
    browser.click("button[value=database]").await?;
    browser.until("SQLite needs no setup").await?;
    browser.check_layout(SCREENS, "setup-database").await?;

    let detours = browser.actions();
    open_link(&browser, &console, &server).await?;
    browser.click("button[value=go]").await?;
    browser.until("Step 2 of 2").await?;
    browser.check_layout(SCREENS, "setup-account").await?;

    create_administrator(&browser).await?;
    browser.check_layout(&[DESKTOP], "welcome").await?;
    let actions = invite_and_chat(browser).await? - detours;
    ensure!(actions == 6, "{actions} actions from the link to the first message");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chosen_domain_and_database_apply_after_restart() -> Result<()> {
    let database = databases::fresh(Kind::Postgres).await?;
    let server = block_in_place(|| unconfigured()?.start())?;
    let console = format!(
        "http://{}",
        server.addresses().admin.context("console has no listener")?
    );
    let browser = Chromium::start().await?;
    open_link(&browser, &console, &server).await?;
    browser.type_into("#domain", "chat.test").await?;
    browser.click("button[value=database]").await?;
    browser.until("SQLite needs no setup").await?;
    browser.click("#kind option[value=postgres]").await?;
    browser.type_into("#server", "127.0.0.1:1").await?;
    for field in ["#name", "#user", "#password"] {
        browser.type_into(field, "hearth").await?;
    }
    browser.click("button[value=go]").await?;
    browser.until("No response from 127.0.0.1:1").await?;
    browser.check_layout(&[DESKTOP], "setup-database-silent").await?;
    browser.type_into("#server", database.url()).await?;
    browser.click("button[value=check]").await?;
    browser.until("its tables will be created on first start").await?;
    browser.click("button[value=go]").await?;
    let created = create_administrator(&browser).await;
    created.with_context(|| server.home().log())?;
    browser.until("romeo@chat.test").await?;
    browser.open(&console).await?;
    browser.until("chat.test").await?;
    browser.close().await?;
    block_in_place(|| {
        let accounts = server.home().hearth(&["account", "list"], "")?;
        ensure!(accounts.contains("romeo@chat.test"), "{accounts}");
        let shown = server.home().hearth(&["config", "show"], "")?;
        ensure!(shown.contains("postgres") && shown.contains("hearth.toml:"), "{shown}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_factor_can_be_set_up_in_browser() -> Result<()> {
    let home = Home::new()?.with("HEARTH_PROPERTIES__CONSOLE__REAUTH_INTERVAL_SECS", "0");
    let server = block_in_place(|| home.start())?;
    block_in_place(|| {
        server.home().add_account("romeo", PASSWORD)?;
        let jid = format!("romeo@{DOMAIN}");
        server.home().hearth(&["admin", "grant", &jid, "--role", "owner"], "")
    })?;
    let console = format!(
        "http://{}",
        server.addresses().admin.context("console has no listener")?
    );
    let browser = Chromium::start().await?;
    browser.log_in(&console, "romeo").await?;
    browser.open(&format!("{console}/me/second-factor")).await?;
    browser.check_layout(&[DESKTOP], "second-factor").await?;
    browser.click("main .form button").await?;
    browser.until("Confirm your identity").await?;
    browser.check_layout(&[DESKTOP], "proof").await?;
    browser.type_into("#proof-password", PASSWORD).await?;
    browser.click("main .form button").await?;
    browser.until("Secret:").await?;
    browser.check_layout(&[DESKTOP], "second-factor-secret").await?;
    let text = browser.text().await?;
    let secret = text.split("Secret: ").nth(1).and_then(|rest| rest.lines().next());
    let app = AuthenticatorApp::from_base32(secret.context("secret not shown")?.trim());
    browser.type_into("#code", &app.code()).await?;
    browser.click("main .form button").await?;
    browser.until("Save these codes").await?;
    browser.check_layout(&[DESKTOP], "recovery-codes").await?;
    browser.open(&format!("{console}/me")).await?;
    browser.click("main .form button").await?;
    browser.until("Confirm your identity").await?;
    browser.check_layout(&[DESKTOP], "proof-with-code").await?;

    // Clearing cookies logs the browser out.
    browser.page.delete_all_cookies().await?;
    browser.open(&format!("{console}/login")).await?;
    browser.type_into("#address", "romeo").await?;
    browser.type_into("#password", PASSWORD).await?;
    browser.click(".panel button").await?;
    browser.until("One more step").await?;
    browser.check_layout(SCREENS, "code").await?;
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setup_token_leads_to_first_account() -> Result<()> {
    let server = Server::start()?;
    let console = https(server.addresses().admin_tls.context("console has no TLS listener")?);
    let browser = Chromium::start_trusting(&server).await?;
    browser.open(&console).await?;
    browser.until("has no administrator yet").await?;
    browser.type_into("#token", &setup_token(server.home())?).await?;
    browser.click(".panel button").await?;
    browser.until("Step 1 of 2").await?;
    browser.click("button[value=go]").await?;
    create_administrator(&browser).await?;
    let cookies = browser.page.get_all_cookies().await?;
    let login = cookies.iter().find(|cookie| cookie.name() == "__Host-hearth");
    let login = login.with_context(|| format!("no session cookie among {cookies:?}"))?;
    ensure!(
        login.http_only() == Some(true) && login.secure() == Some(true),
        "{login:?}"
    );
    let seen = browser.page.execute("return document.cookie", Vec::new()).await?;
    let mut cookies = seen.as_str().unwrap_or_default().split_terminator("; ");
    ensure!(
        cookies.all(|it| it.starts_with("hearth-time-zone=")),
        "cookies visible to scripts: {seen}"
    );

    browser.click(".side a[href='/accounts']").await?;
    browser.until("1 account on localhost").await?;
    browser.click(".title .button").await?;
    browser.type_into("#name", "juliet").await?;
    browser.type_into("#password", PASSWORD).await?;
    browser.click("main .form .buttons button").await?;
    browser.until("The account was created.").await?;
    browser.close().await
}
