//! Details of rooms that only programs for Openfire read or change in this form.

use protocol::{Element, Jid, MessageType, Stanza, ns, stream::tree, xep::data_forms::Form};
use storage::{ArchiveFilter, PageEnd};

use crate::{
    lookup::logged_address,
    operation::prelude::*,
    rooms::{checked, find_room, locate_room, room_change},
};

/// Messages in the history of a room: Openfire's default.
const HISTORY_MAX: u32 = 25;

/// Read the whole configuration of a room and its subject from the database. The room need not run for that.
#[derive(Debug)]
pub struct ReadRoom {
    /// Address of the room.
    pub room: String,
}

/// The stored state of a room.
pub struct RoomDetails {
    form: Option<Form>,
    /// The subject.
    pub subject: String,
    /// Time of its creation.
    pub created_at: Timestamp,
}

impl RoomDetails {
    /// The values of a field of the configuration (XEP-0045 §16.5.3), the password included.
    #[must_use]
    pub fn values(&self, field: &str) -> &[String] {
        self.form.as_ref().map_or(&[], |form| form.values(field))
    }
}

impl Operation for ReadRoom {
    const NAME: &str = "room.read";
    // Whoever has this role could change the password, too.
    const NEEDS: Needs = Needs::Change;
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
            .ok_or(OpsError::NoRoom(jid))?;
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
    /// Address of the room.
    pub room: String,
    /// The subject.
    pub subject: String,
}

impl Operation for SetSubject {
    const NAME: &str = "room.subject";
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_change(&self.room))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = find_room(cx, &self.room).await?;
        cx.rooms.set_subject(&found.jid, checked(&self.subject)?).await
    }
}

/// Read the last messages of a room, the oldest first. The audit log records that.
#[derive(Debug)]
pub struct ReadHistory {
    /// Address of the room.
    pub room: String,
}

/// A message in the history of a room.
#[derive(Debug)]
pub struct HistoryMessage {
    /// Time at which the room got it.
    pub at: Timestamp,
    /// Address of the sender in the room.
    pub occupant: String,
    /// Real address of the sender.
    pub sender: String,
    /// Its text.
    pub body: String,
}

impl Operation for ReadHistory {
    const NAME: &str = "room.history";
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = Vec<HistoryMessage>;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.room))
    }

    async fn run(self, cx: Call<'_>) -> Result<Self::Output, OpsError> {
        let (room, all) = (
            find_room(cx, &self.room).await?.number().into(),
            ArchiveFilter::default(),
        );
        let rows = cx
            .storage
            .log()
            .archived(room, &all, PageEnd::Newest, HISTORY_MAX)
            .await?;
        let messages = rows.iter().filter_map(|row| {
            let message = Stanza::parse(&row.stanza).ok()?;
            Some(HistoryMessage {
                at: cx.storage.clock().time_of(row.id),
                body: message.find("body", ns::CLIENT)?.text(),
                occupant: message.from?.to_string(),
                sender: row.peer_address(),
            })
        });
        Ok(messages.collect())
    }
}

/// Send somebody an invitation in the name of a room (XEP-0045 §7.8.2).
#[derive(Debug)]
pub struct InviteToRoom {
    /// Address of the room.
    pub room: String,
    /// Address of the invited person.
    pub to: String,
    /// The reason; may be empty.
    pub reason: String,
    /// The password of the room; may be empty.
    pub password: String,
}

impl Operation for InviteToRoom {
    const NAME: &str = "room.invite";
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_change(&self.room).after(logged_address(&self.to)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let room = find_room(cx, &self.room).await?.jid;
        let to: Jid = self
            .to
            .parse()
            .map_err(|_| OpsError::NoAccountAddress(self.to.clone()))?;
        let part = |name, text: &str| (!text.is_empty()).then(|| Element::new(name, ns::MUC_USER).text(text));
        let invite = Element::new("invite", ns::MUC_USER)
            .attr("from", &room)
            .children_from(part("reason", checked(&self.reason)?));
        let x = Element::new("x", ns::MUC_USER)
            .child(invite)
            .children_from(part("password", checked(&self.password)?));
        let router = cx.router.as_ref().ok_or(OpsError::NoServer)?;
        router
            .route(Stanza::message(MessageType::Normal).from(room).to(to).child(&x))
            .await;
        Ok(())
    }
}
