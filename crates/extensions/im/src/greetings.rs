//! Sends the message of the day (MOTD) once to each user, and the welcome message to new users (XEP-0133 §4.24, §4.27).

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use protocol::{Element, MessageType, Stanza, ns, sasl::scram::Hash};
use router::{Account, Context, Feature, Session, async_trait};
use storage::StorageError;

use crate::LiveSettings;

/// Number of accounts per batch when broadcasting a new MOTD.
const BATCH_SIZE: usize = 100;
/// Delay between batches.
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// Sends greetings when a session becomes available, and broadcasts the MOTD to online users when it changes.
pub(crate) struct Greetings {
    settings: LiveSettings,
    /// ID of the MOTD that online users last received.
    current_motd_id: AtomicI64,
}

impl Greetings {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        let id = motd_id(&settings.load().greetings.message_of_the_day);
        Arc::new(Self {
            settings: settings.clone(),
            current_motd_id: AtomicI64::new(id),
        })
    }
}

#[async_trait]
impl Feature for Greetings {
    fn name(&self) -> &'static str {
        "greetings"
    }

    async fn session_available(&self, cx: &Context, session: &Arc<Session>) {
        let settings = self.settings.load_full();
        let greetings = &settings.greetings;
        let account = &session.account;
        if session.may_be_new() {
            welcome(cx, account, &greetings.welcome_message).await;
        }
        let text = &greetings.message_of_the_day;
        if !text.is_empty() && !session.has_received_motd(motd_id(text)) {
            send_motd(cx, account, text).await;
        }
    }

    async fn settings_changed(&self, cx: &Context) {
        let settings = self.settings.load_full();
        let message = &settings.greetings.message_of_the_day;
        let id = motd_id(message);
        if self.current_motd_id.swap(id, Ordering::Relaxed) == id || message.is_empty() {
            return;
        }

        let mut greeted = HashSet::new();
        for session in cx.all_local_sessions() {
            if session.priority().is_none() || !greeted.insert(session.account.id) {
                continue;
            }
            if greeted.len().is_multiple_of(BATCH_SIZE) {
                tokio::time::sleep(BATCH_DELAY).await;
            }
            send_motd(cx, &session.account, message).await;
        }
    }
}

async fn welcome(cx: &Context, account: &Account, text: &str) {
    if !text.is_empty() && !account.is_anonymous {
        let is_new = cx.storage().accounts().mark_welcome_sent(account.id).await;
        send_if_new(cx, account, text, is_new).await;
    }
}

async fn send_motd(cx: &Context, account: &Account, text: &str) {
    if !text.is_empty() && !account.is_anonymous {
        let is_new = cx.storage().accounts().mark_motd_sent(account.id, motd_id(text)).await;
        send_if_new(cx, account, text, is_new).await;
    }
}

/// Sends `text` if `is_new` confirms that the account has not received it before. Uses a `normal` message so that
/// clients keep it.
pub(crate) async fn send_if_new(cx: &Context, account: &Account, text: &str, is_new: Result<bool, StorageError>) {
    match is_new {
        Ok(false) => {}
        Ok(true) => {
            let body = Element::new("body", ns::CLIENT).text(text.replace("\r\n", "\n"));
            let message = Stanza::message(MessageType::Normal)
                .from(account.jid.to_domain())
                .to(account.jid.clone())
                .child(&body);
            cx.send(message).await;
        }
        Err(error) => tracing::warn!(%error, "failed to send server notice to user"),
    }
}

/// Derives an ID from the MOTD's text, so that all nodes agree on it.
fn motd_id(text: &str) -> i64 {
    let hash = Hash::Sha256.digest(text.as_bytes());
    let number = hash
        .iter()
        .take(8)
        .fold(0, |number: i64, byte| (number << 8) | i64::from(*byte));
    // Never return 0, which the database uses to mean that no MOTD has been sent.
    number | 1
}
