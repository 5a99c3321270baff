//! Room operations used only by the Openfire-compatible API.

use protocol::{Element, Jid, MessageType, Stanza, ns, stream::tree, xep::data_forms::Form};
use storage::{ArchiveFilter, PageEnd};

use crate::{
    lookup::audit_jid,
    operation::prelude::*,
    rooms::{find_room, locate_room, room_audit_entry, validate_text},
};

/// Number of history messages returned, matching Openfire's default.
const MAX_HISTORY: u32 = 25;

/// Read a room's full configuration and subject from the database. The room does not need to be loaded.
#[derive(Debug)]
pub struct ReadRoom {
    /// Room JID.
    pub room: String,
}

/// The stored state of a room.
pub struct RoomDetails {
    form: Option<Form>,
    /// The room's subject, or empty if it has none.
    pub subject: String,
    /// When the room was created.
    pub created_at: Timestamp,
}

impl RoomDetails {
    /// Returns the values of a configuration field (XEP-0045 §16.5.3). The password is not redacted.
    #[must_use]
    pub fn values(&self, field: &str) -> &[String] {
        self.form.as_ref().map_or(&[], |form| form.values(field))
    }
}

impl Operation for ReadRoom {
    const NAME: &str = "room.read";
    // The result includes the password, so require a role that could change it anyway.
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomDetails;

    async fn run(self, cx: Call<'_>) -> Result<RoomDetails, OpsError> {
        let (jid, service) = locate_room(cx, &self.room).await?;
        let room = cx
            .storage
            .rooms()
            .find(service, jid.local().unwrap_or_default())
            .await?;
        let room = room
            .filter(|room| room.destroyed.is_none())
            .ok_or(OpsError::RoomNotFound(jid))?;
        let subject = room
            .subject
            .and_then(|xml| Some(Stanza::parse(&xml).ok()?.find("subject", ns::CLIENT)?.text()));
        Ok(RoomDetails {
            form: tree::parse(&room.config.settings, ns::CLIENT)
                .ok()
                .as_ref()
                .and_then(Form::parse),
            subject: subject.unwrap_or_default(),
            created_at: room.created_at,
        })
    }
}

/// Change the subject of a room.
#[derive(Debug)]
pub struct SetSubject {
    /// Room JID.
    pub room: String,
    /// The new subject.
    pub subject: String,
}

impl Operation for SetSubject {
    const NAME: &str = "room.subject";
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = find_room(cx, &self.room).await?;
        cx.rooms.set_subject(&found.jid, validate_text(&self.subject)?).await
    }
}

/// Read a room's most recent messages, oldest first. This is recorded in the audit log.
#[derive(Debug)]
pub struct ReadHistory {
    /// Room JID.
    pub room: String,
}

/// A message in a room's history.
#[derive(Debug)]
pub struct HistoryMessage {
    /// When the room received the message.
    pub at: Timestamp,
    /// The sender's occupant JID.
    pub occupant: String,
    /// The sender's real JID.
    pub sender: String,
    /// Message body.
    pub body: String,
}

impl Operation for ReadHistory {
    const NAME: &str = "room.history";
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = Vec<HistoryMessage>;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.room))
    }

    async fn run(self, cx: Call<'_>) -> Result<Self::Output, OpsError> {
        let room = find_room(cx, &self.room).await?.id().into();
        let all = ArchiveFilter::default();
        let rows = cx
            .storage
            .log()
            .archived_messages(room, &all, PageEnd::Newest, MAX_HISTORY)
            .await?;
        let messages = rows.iter().filter_map(|row| {
            let message = Stanza::parse(&row.stanza).ok()?;
            Some(HistoryMessage {
                at: cx.storage.clock().id_to_time(row.id),
                body: message.find("body", ns::CLIENT)?.text(),
                occupant: message.from?.to_string(),
                sender: row.peer_jid(),
            })
        });
        Ok(messages.collect())
    }
}

/// Send a mediated invitation from a room (XEP-0045 §7.8.2).
#[derive(Debug)]
pub struct InviteToRoom {
    /// Room JID.
    pub room: String,
    /// JID of the invitee.
    pub to: String,
    /// Reason to include in the invitation. May be empty.
    pub reason: String,
    /// Room password to include in the invitation. May be empty.
    pub password: String,
}

impl Operation for InviteToRoom {
    const NAME: &str = "room.invite";
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room).after(audit_jid(&self.to)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let room = find_room(cx, &self.room).await?.jid;
        let to: Jid = self
            .to
            .parse()
            .map_err(|_| OpsError::InvalidAccountJid(self.to.clone()))?;
        let optional_child = |name, text: &str| (!text.is_empty()).then(|| Element::new(name, ns::MUC_USER).text(text));
        let invite = Element::new("invite", ns::MUC_USER)
            .attr("from", &room)
            .children_from(optional_child("reason", validate_text(&self.reason)?));
        let x = Element::new("x", ns::MUC_USER)
            .child(invite)
            .children_from(optional_child("password", validate_text(&self.password)?));
        let router = cx.router.as_ref().ok_or(OpsError::NotRunning)?;
        router
            .route(Stanza::message(MessageType::Normal).from(room).to(to).child(&x))
            .await;
        Ok(())
    }
}
