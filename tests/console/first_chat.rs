//! Steps from the wizard to two people chatting, in real browsers. The tests of the Debian package take them, too.

use anyhow::Result;
use fantoccini::Locator;
use tests::support::process::DOMAIN;

use crate::{
    chat_client::{Chatter, exchange_pictures, meet_in_room},
    chromium::{Chromium, PHONE},
    fixture::PASSWORD,
};

/// Creates the administrator in the last step.
pub(crate) async fn create_administrator(browser: &Chromium) -> Result<()> {
    browser.until("Step 2 of 2").await?;
    browser.type_into("#name", "romeo").await?;
    browser.type_into("#password", PASSWORD).await?;
    browser.click("form > button").await?;
    browser.until("The server is set up. Welcome.").await.map(drop)
}

/// The new administrator invites somebody. They chat, exchange pictures, and meet in a room.
pub(crate) async fn invite_and_chat(browser: Chromium, console: &str) -> Result<()> {
    let welcome = format!("{console}/welcome");
    browser.open(&welcome).await?;
    browser.click("#invite").await?;
    browser.until("Send this link to the person it is for").await?;
    let invitation = browser.page.find(Locator::Css("#link")).await?.text().await?;
    browser.open(&welcome).await?;
    browser.click("#chat").await?;
    let (romeo, juliet) = (format!("romeo@{DOMAIN}"), format!("juliet@{DOMAIN}"));
    browser.log_in_to_chat(&romeo).await?;

    let phone = accept_on_phone(&invitation, "juliet").await?;
    phone.log_in_to_chat(&juliet).await?;
    phone.say(&romeo, "O Romeo").await?;
    browser.open_chat(&juliet).await?;
    browser.until("O Romeo").await?;
    browser.say(&juliet, "She speaks").await?;
    phone.until("She speaks").await?;
    let people: [Chatter<'_>; 2] = [(&browser, &romeo), (&phone, &juliet)];
    exchange_pictures(people).await?;
    meet_in_room(people).await?;
    phone.end().await?;
    browser.end().await
}

/// Opens an invitation in another browser, with the screen of a phone, and creates an account. Then opens the chat page.
async fn accept_on_phone(invitation: &str, name: &str) -> Result<Chromium> {
    let phone = Chromium::start().await?;
    phone.open(invitation).await?;
    phone.until("invites you to chat").await?;
    phone.emulate(PHONE).await?;
    phone.type_into("#name", name).await?;
    phone.type_into("#password", PASSWORD).await?;
    phone.click("#create").await?;
    phone.until("Your account is ready").await?;
    phone.click("a[href^='/chat']").await?;
    Ok(phone)
}
