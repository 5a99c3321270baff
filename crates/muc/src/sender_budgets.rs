//! Memory for the stanzas of one sender that rooms have not handled yet. Each room has a limit, too, but a sender can write
//! to any number of rooms. A sender whose budget is used up waits, so a client can still enter all its rooms at once.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Condition, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::unloaded::is_join;

/// Budget of one sender in KiB. Messages for one room cannot use it up, so a room that hangs does not block others.
const BUDGET_KIB: u32 = 8 * 1024;
/// Memory of a stanza in the queues, without its content, in KiB.
const QUEUED_KIB: u32 = 2;
/// Memory of the tasks for a room, in KiB. It counts for the stanza that starts them.
const TASKS_KIB: u32 = 32;
/// Memory for a long answer, such as a list or the old messages, in KiB. It waits while its client reads slowly.
const ANSWER_KIB: u32 = 256;
/// Timeout for a stanza that waits for its sender's budget.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Budgets of the senders whose stanzas wait.
#[derive(Default)]
pub(crate) struct SenderBudgets(Mutex<HashMap<String, Weak<Semaphore>>>);

/// Part of a budget. Dropping it gives it back.
pub(crate) struct Reserved {
    _permit: Option<OwnedSemaphorePermit>,
}

/// Sender of a stanza.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sender<'a> {
    /// Bare JID of an account, or the domain of any other sender: another server can invent addresses.
    Outside(&'a str),
    /// Domain of a room of this server. Rooms never wait, because other rooms may wait for them.
    Room(&'a str),
}

impl SenderBudgets {
    /// Reserves memory for a stanza. `starts_room`: no task of its room runs on this node. `before_waiting` is called
    /// if the budget is used up.
    ///
    /// # Errors
    /// `resource-constraint` if the budget stays used up. A client that leaves a room never gets this error.
    pub(crate) async fn reserve(
        &self,
        sender: Sender<'_>,
        stanza: &Stanza,
        starts_room: bool,
        before_waiting: impl FnOnce(),
    ) -> Result<Reserved, StanzaError> {
        let (Sender::Outside(address) | Sender::Room(address)) = sender;
        let content = u32::try_from(stanza.size() / 1024).unwrap_or(BUDGET_KIB);
        let tasks = if starts_room { TASKS_KIB } else { 0 };
        let answer = if may_have_long_answer(stanza) { ANSWER_KIB } else { 0 };
        let kib = content + QUEUED_KIB + tasks + answer;
        let budget = self.budget_of(address);
        let mut permit = Arc::clone(&budget).try_acquire_many_owned(kib).ok();
        // The server answers for its users in the task of the room that asks. That task must not wait for itself.
        if permit.is_none() && matches!(sender, Sender::Outside(_)) && !is_answer(stanza) {
            before_waiting();
            let waited = timeout(TIMEOUT, budget.acquire_many_owned(kib)).await;
            permit = waited.ok().and_then(Result::ok);
        }
        if permit.is_none() && stanza.kind != Kind::Presence(PresenceType::Unavailable) {
            let text = "too many of your stanzas wait for rooms; try again later";
            return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
        }
        Ok(Reserved { _permit: permit })
    }

    fn budget_of(&self, address: &str) -> Arc<Semaphore> {
        let mut budgets = self.0.lock();
        if let Some(budget) = budgets.get(address).and_then(Weak::upgrade) {
            return budget;
        }
        // Unused budgets are removed before the table grows.
        if budgets.len() == budgets.capacity() {
            budgets.retain(|_, budget| budget.strong_count() > 0);
        }
        let budget = Arc::new(Semaphore::new(BUDGET_KIB as usize));
        budgets.insert(address.to_owned(), Arc::downgrade(&budget));
        budget
    }
}

/// Whether a stanza enters a room, or is a request to the room itself.
fn may_have_long_answer(stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Iq(kind) => kind.is_request() && stanza.to.as_ref().is_some_and(Jid::is_bare),
        _ => is_join(stanza),
    }
}

fn is_answer(stanza: &Stanza) -> bool {
    matches!(
        stanza.kind,
        Kind::Iq(IqType::Result | IqType::Error)
            | Kind::Message(MessageType::Error)
            | Kind::Presence(PresenceType::Error)
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::time::Instant;

    use super::*;

    const MALLORY: Sender<'static> = Sender::Outside("mallory@localhost");

    async fn use_up(budgets: &SenderBudgets, sender: Sender<'_>) -> Vec<Reserved> {
        let (presence, mut reserved) = (Stanza::presence(PresenceType::Available), Vec::new());
        for starts_room in [true, false] {
            while let Ok(one) = budgets.reserve(sender, &presence, starts_room, || ()).await {
                reserved.push(one);
            }
        }
        reserved
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_without_budget_waits_and_others_do_not() {
        let (budgets, message) = (SenderBudgets::default(), Stanza::message(MessageType::Groupchat));
        let mut reserved = use_up(&budgets, MALLORY).await;
        assert!((200..300).contains(&reserved.len()), "{}", reserved.len());
        let other = budgets.reserve(Sender::Outside("example.org"), &message, true, || ());
        assert!(timeout(Duration::ZERO, other).await.unwrap().is_ok());

        let mut waiting = std::pin::pin!(budgets.reserve(MALLORY, &message, false, || ()));
        assert!(timeout(TIMEOUT / 2, waiting.as_mut()).await.is_err());
        reserved.pop();
        assert!(waiting.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn leaving_is_never_refused_and_rooms_never_wait() {
        let room = Sender::Room("conference.localhost");
        for (sender, stanza, waits, is_accepted) in [
            (MALLORY, Stanza::message(MessageType::Groupchat), true, false),
            (MALLORY, Stanza::presence(PresenceType::Unavailable), true, true),
            (MALLORY, Stanza::message(MessageType::Error), false, false),
            (MALLORY, Stanza::iq(IqType::Result), false, false),
            (room, Stanza::message(MessageType::Normal), false, false),
        ] {
            let budgets = SenderBudgets::default();
            let _reserved = use_up(&budgets, sender).await;
            let began = Instant::now();
            let reserved = budgets.reserve(sender, &stanza, false, || ()).await;
            let found = (began.elapsed() >= TIMEOUT, reserved.is_ok());
            assert_eq!(found, (waits, is_accepted), "{:?}", stanza.kind);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn few_requests_with_long_answers_are_handled_at_the_same_time() {
        for (xml, is_long) in [
            ("<iq type='get' id='1' to='a@b'><vCard xmlns='vcard-temp'/></iq>", true),
            (
                "<presence to='a@b/c'><x xmlns='http://jabber.org/protocol/muc'/></presence>",
                true,
            ),
            (
                "<iq type='get' id='1' to='a@b/c'><vCard xmlns='vcard-temp'/></iq>",
                false,
            ),
            ("<presence to='a@b/c'/>", false),
        ] {
            let (budgets, stanza) = (SenderBudgets::default(), Stanza::parse(xml.as_bytes()).unwrap());
            let mut reserved = Vec::new();
            while let Ok(one) = budgets.reserve(MALLORY, &stanza, false, || ()).await {
                reserved.push(one);
            }
            assert_eq!(reserved.len(), if is_long { 31 } else { 4096 }, "{xml}");
        }
    }

    #[tokio::test]
    async fn unused_budgets_are_forgotten() {
        let (budgets, message) = (SenderBudgets::default(), Stanza::message(MessageType::Groupchat));
        for number in 0..1000 {
            let sender = format!("{number}.example");
            budgets
                .reserve(Sender::Outside(&sender), &message, false, || ())
                .await
                .unwrap();
        }
        assert!(budgets.0.lock().len() < 10);
    }
}
