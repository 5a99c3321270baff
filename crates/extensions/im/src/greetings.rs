//! The messages that XEP-0133 §4.24 and §4.27 describe: the message of the day, which each user gets once, and the
//! welcome message for new users.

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

/// Accounts that get a new message of the day in one step, and the pause after it.
const ACCOUNTS_PER_STEP: usize = 100;
const STEP_DELAY: Duration = Duration::from_millis(10);

/// Sends the messages when a session becomes available, and a new message of the day also to users who are online.
pub(crate) struct Greetings {
    settings: LiveSettings,
    /// Number of the message of the day that users who are online have got.
    sent: AtomicI64,
}

impl Greetings {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        let number = number_of(&settings.load().greetings.message_of_the_day);
        Arc::new(Self {
            settings: settings.clone(),
            sent: AtomicI64::new(number),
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
        let (greetings, account) = (&settings.greetings, &session.account);
        if session.may_be_new() {
            welcome(cx, account, &greetings.welcome_message).await;
        }
        let text = &greetings.message_of_the_day;
        if !text.is_empty() && !session.has_greeting(number_of(text)) {
            send_of_the_day(cx, account, text).await;
        }
    }

    async fn settings_changed(&self, cx: &Context) {
        let settings = self.settings.load_full();
        let message = &settings.greetings.message_of_the_day;
        let number = number_of(message);
        if self.sent.swap(number, Ordering::Relaxed) == number || message.is_empty() {
            return;
        }
        let mut done = HashSet::new();
        for session in cx.all_local_sessions() {
            if session.priority().is_none() || !done.insert(session.account.id) {
                continue;
            }
            if done.len().is_multiple_of(ACCOUNTS_PER_STEP) {
                tokio::time::sleep(STEP_DELAY).await;
            }
            send_of_the_day(cx, &session.account, message).await;
        }
    }
}

async fn welcome(cx: &Context, account: &Account, text: &str) {
    if !text.is_empty() && !account.is_anonymous {
        let is_new = cx.storage().accounts().welcome(account.id).await;
        send_if(cx, account, text, is_new).await;
    }
}

async fn send_of_the_day(cx: &Context, account: &Account, text: &str) {
    if !text.is_empty() && !account.is_anonymous {
        let is_new = cx.storage().accounts().greet(account.id, number_of(text)).await;
        send_if(cx, account, text, is_new).await;
    }
}

/// Sends the text as a normal message, which clients keep.
pub(crate) async fn send_if(cx: &Context, account: &Account, text: &str, is_new: Result<bool, StorageError>) {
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
        Err(error) => tracing::warn!(%error, "a user did not get a message of the server"),
    }
}

/// Number of a message of the day. Other texts have other numbers, the same on all servers.
fn number_of(text: &str) -> i64 {
    let hash = Hash::Sha256.digest(text.as_bytes());
    let number = hash
        .iter()
        .take(8)
        .fold(0, |number: i64, byte| (number << 8) | i64::from(*byte));
    // 0 means none in the database.
    number | 1
}
