//! Helpers that drive the web client in a real browser.

use std::{fs, time::Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fantoccini::{Locator, error::CmdError, key::Key};
use serde_json::json;

use crate::{
    chromium::{Chromium, TIMEOUT},
    fixture::{PASSWORD, POLL_INTERVAL},
};

/// A browser that shows the web client, and the JID of its logged-in user.
pub(crate) type Chatter<'a> = (&'a Chromium, &'a str);

pub(crate) const ROOM_FIELD: &str = "converse-add-muc-modal input[name=chatroom]";

/// Has the first user add the second, who accepts. On return, each sees the other online and their chat is open.
pub(crate) async fn become_contacts(
    [(requester, requester_jid), (contact, contact_jid)]: [Chatter<'_>; 2],
) -> Result<()> {
    requester.click(".dropdown--contacts .dropdown-toggle").await?;
    requester.click(".add-contact").await?;
    let dialog = "converse-add-contact-modal";
    requester
        .type_when_ready(&format!("{dialog} input[name=jid]"), contact_jid)
        .await?;
    requester.click(&format!("{dialog} [type=submit]")).await?;
    contact.open_chat(requester_jid).await?;
    contact.click("converse-chat .alert .btn-success").await?;
    contact
        .click("converse-accept-contact-request-modal [type=submit]")
        .await?;
    for (browser, jid) in [(requester, contact_jid), (contact, requester_jid)] {
        browser
            .until_selector(&format!("li.both.online [data-jid='{jid}']"))
            .await?;
    }
    Ok(())
}

/// Has each user send an image in their open chat, and checks that both see both images.
pub(crate) async fn exchange_images([first, second]: [Chatter<'_>; 2]) -> Result<()> {
    for ((sender, _), (recipient, jid), name) in [(first, second, "rose.png"), (second, first, "moon.png")] {
        sender.send_image(jid, name).await?;
        sender.until_image(name).await.context("in the sender's browser")?;
        recipient
            .until_image(name)
            .await
            .context("in the recipient's browser")?;
    }
    Ok(())
}

/// Has the first user create a room by name and the second find it and join by JID. They then chat and share an image.
pub(crate) async fn meet_in_room([(owner, jid), (guest, _)]: [Chatter<'_>; 2]) -> Result<()> {
    let (_, domain) = jid.split_once('@').context("JID has no localpart")?;
    let room = format!("garden@conference.{domain}");
    owner.type_room_name("Garden").await?;
    owner.join_room().await?;
    owner.choose_room_access("public").await?;
    owner.send_message(&room, "Who is there?").await?;
    owner.until("Who is there?").await?;

    guest.type_room_name("gard").await?;
    guest
        .until(&room)
        .await
        .context("the dialog did not suggest the room")?;
    guest.type_when_ready(ROOM_FIELD, &room).await?;
    guest.join_room().await?;
    guest.send_message(&room, "A friend").await?;
    owner.until("A friend").await?;
    owner
        .until_selector("converse-muc-occupants [title*='is a moderator']")
        .await?;
    owner.send_image(&room, "tree.png").await?;
    guest.until_image("tree.png").await
}

/// Returns the CSS selector for the chat with a user or room.
fn chat_selector(jid: &str) -> String {
    format!(":is(converse-chat, converse-muc)[jid='{jid}']")
}

/// Returns the CSS selector for the field in which a dialog asks for a person.
fn person_field(dialog: &str) -> String {
    format!("{dialog} input:is([name=jid], [name=invitee_jids])")
}

impl Chromium {
    /// Logs in to the web client, whose form must be prefilled with `jid`.
    pub(crate) async fn log_in_to_chat(&self, jid: &str) -> Result<()> {
        self.until_selector("#converse-login-password").await?;
        let field = "return document.getElementById('converse-login-jid').value";
        let name = self.page.execute(field, Vec::new()).await?;
        ensure!(name == json!(jid), "unexpected prefilled JID: {name}");
        self.type_when_ready("#converse-login-password", PASSWORD).await?;
        self.click("#converse-login [type=submit]").await
    }

    /// Sends a message to a user or room whose chat is open or about to open.
    pub(crate) async fn send_message(&self, jid: &str, text: &str) -> Result<()> {
        let field = format!("{} .chat-textarea", chat_selector(jid));
        let enter = char::from(Key::Enter);
        self.type_when_ready(&field, &format!("{text}{enter}")).await
    }

    /// Opens the chat with a contact.
    pub(crate) async fn open_chat(&self, jid: &str) -> Result<()> {
        self.click(&format!("#converse-roster .open-chat[data-jid='{jid}']"))
            .await
    }

    /// Opens the join dialog and types a room name or JID.
    pub(crate) async fn type_room_name(&self, room: &str) -> Result<()> {
        self.show_lists().await?;
        self.click("converse-rooms-list .dropdown-toggle").await?;
        self.click("converse-rooms-list .show-add-muc-modal").await?;
        self.type_when_ready(ROOM_FIELD, room).await
    }

    /// Submits the join dialog with the suggested nickname.
    pub(crate) async fn join_room(&self) -> Result<()> {
        self.click("converse-add-muc-modal [name=join]").await
    }

    /// Chooses `private` or `public` in the prompt for a new room and waits until the choice is saved.
    pub(crate) async fn choose_room_access(&self, access: &str) -> Result<()> {
        self.click(&format!(".room-access [value={access}]")).await?;
        self.until_room_access_saved().await
    }

    pub(crate) async fn until_room_access_saved(&self) -> Result<()> {
        self.until_selector("body:not(:has(.room-access))").await
    }

    /// Waits until the join dialog suggests `nickname`.
    pub(crate) async fn until_nickname_suggested(&self, nickname: &str) -> Result<()> {
        let read = "return document.querySelector('converse-add-muc-modal [name=nickname]').value";
        let start_time = Instant::now();
        while self.page.execute(read, Vec::new()).await? != json!(nickname) {
            ensure!(start_time.elapsed() < TIMEOUT, "{nickname} was not suggested");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Types into a dialog's field for a person, and returns the suggestions.
    pub(crate) async fn find_people(&self, dialog: &str, text: &str) -> Result<Vec<String>> {
        self.type_when_ready(&person_field(dialog), text).await?;
        let suggestions = format!("{dialog} .suggestion-box__results:not([hidden]) li");
        self.until_selector(&suggestions).await?;
        let read = "return Array.from(document.querySelectorAll(arguments[0]), (item) => item.textContent)";
        let labels = self.page.execute(read, vec![json!(suggestions)]).await?;
        Ok(serde_json::from_value(labels)?)
    }

    /// Searches for `text` in a dialog, accepts the first suggestion with Enter, and submits the dialog.
    pub(crate) async fn pick_person(&self, dialog: &str, text: &str) -> Result<()> {
        self.find_people(dialog, text).await?;
        let field = self.page.find(Locator::Css(&person_field(dialog))).await?;
        field.send_keys(&Key::Enter).await?;
        self.click(&format!("{dialog} [type=submit]")).await?;
        self.until_selector(&format!("body:not(:has({dialog}))")).await
    }

    pub(crate) async fn open_invite_dialog(&self) -> Result<()> {
        self.click("converse-muc-occupants .dropdown-toggle").await?;
        self.click("converse-muc-occupants .open-invite-modal").await
    }

    /// Invites a user to the open room.
    pub(crate) async fn invite_to_room(&self, jid: &str) -> Result<()> {
        self.open_invite_dialog().await?;
        self.type_when_ready("converse-muc-invite-modal input[name=invitee_jids]", jid)
            .await?;
        self.click("converse-muc-invite-modal [type=submit]").await?;
        self.until_selector("body:not(:has(converse-muc-invite-modal))").await
    }

    /// Navigates back to the room and contact lists, which an open chat covers on a phone.
    async fn show_lists(&self) -> Result<()> {
        across_renders(|| async {
            for back in self.page.find_all(Locator::Css("converse-controlbox-navback")).await? {
                if back.is_displayed().await? {
                    back.click().await?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Uploads an image called `name` in the open chat with a user or room.
    async fn send_image(&self, jid: &str, name: &str) -> Result<()> {
        let file = self.directory.path().join(name);
        fs::write(&file, self.page.screenshot().await?)?;
        let selector = format!("{} input[type=file]", chat_selector(jid));
        self.until_selector(&selector).await?;
        across_renders(|| async {
            let field = self.page.find(Locator::Css(&selector)).await?;
            field.send_keys(&file.display().to_string()).await
        })
        .await
    }

    /// Waits until the image called `name` appears in a message and has loaded.
    async fn until_image(&self, name: &str) -> Result<()> {
        let is_loaded = "return document.querySelector(arguments[0])?.naturalWidth > 0";
        let selector = json!(format!("img.chat-image[src$='/{name}']"));
        let start_time = Instant::now();
        while self.page.execute(is_loaded, vec![selector.clone()]).await? != json!(true) {
            if start_time.elapsed() > TIMEOUT {
                bail!("{name} did not appear; page text:\n{}", self.text().await?);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Types into a field as soon as it exists and is visible.
    async fn type_when_ready(&self, field: &str, text: &str) -> Result<()> {
        let start_time = Instant::now();
        while let Err(error) = self.type_into(field, text).await {
            if start_time.elapsed() > TIMEOUT {
                return Err(error.context(field.to_owned()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Runs `action`, which looks up an element and uses it, and starts over if the element is replaced in between.
///
/// Converse.js recreates parts of a chat, such as its file input, whenever it renders them again.
async fn across_renders<F>(action: impl Fn() -> F) -> Result<()>
where
    F: Future<Output = Result<(), CmdError>>,
{
    let start_time = Instant::now();
    while let Err(error) = action().await {
        let was_replaced = error.is_stale_element_reference() || error.is_no_such_element();
        if !was_replaced || start_time.elapsed() > TIMEOUT {
            return Err(error.into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
