//! Browser steps that lead from the setup wizard to two users chatting. Shared with the Debian package tests.

use anyhow::{Context as _, Result, ensure};
use fantoccini::Locator;
use tests::support::process::DOMAIN;

use crate::{
    chat_client::{Chatter, exchange_images, meet_in_room},
    chromium::{Chromium, PHONE},
    fixture::PASSWORD,
};

/// Completes the wizard's last step by creating the administrator.
pub(crate) async fn create_administrator(browser: &Chromium) -> Result<()> {
    browser.until("Step 2 of 2").await?;
    browser.type_into("#name", "romeo").await?;
    browser.type_into("#password", PASSWORD).await?;
    browser.click("form > button").await?;
    browser.until("Welcome! Your server is ready.").await.map(drop)
}

/// Has a second user accept the invitation on the welcome page shown in `browser`. The two then chat, exchange images
/// and meet in a room without ever seeing a login form.
///
/// Returns the number of actions in both browsers up to the first message.
pub(crate) async fn invite_and_chat(browser: Chromium) -> Result<usize> {
    let romeo = format!("romeo@{DOMAIN}");
    let juliet = format!("juliet@{DOMAIN}");
    let invitation = browser.page.find(Locator::Css("#link")).await?.text().await?;
    let phone = Chromium::start().await?;
    phone.open(&invitation).await?;
    phone.until("Create your account and chat right here").await?;
    phone.emulate(PHONE).await?;
    phone.type_into("#full-name", "Juliet Capulet").await?;
    phone.type_into("#name", "juliet").await?;
    phone.type_into("#password", PASSWORD).await?;
    phone.click("#create-and-chat").await?;
    phone.send_message(&romeo, "O Romeo").await?;
    let actions = browser.actions() + phone.actions();

    let welcome = browser.page.window().await?;
    browser.click("#chat").await?;
    let tabs = browser.page.windows().await?;
    let chat = tabs.into_iter().find(|tab| *tab != welcome);
    browser
        .page
        .switch_to_window(chat.context("the web client did not open in a new tab")?)
        .await?;
    browser.until("O Romeo").await?;
    browser.until("Juliet Capulet").await?;
    let url = browser.page.current_url().await?;
    ensure!(!url.as_str().contains("ticket"), "{url}");
    browser.send_message(&juliet, "She speaks").await?;
    phone.until("She speaks").await?;
    let users: [Chatter<'_>; 2] = [(&browser, &romeo), (&phone, &juliet)];
    exchange_images(users).await?;
    meet_in_room(users).await?;
    phone.close().await?;
    browser.close().await?;
    Ok(actions)
}
