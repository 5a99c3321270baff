//! Decides for each device with a push registration (XEP-0357) whether a stanza wakes it. `notifications` then
//! notifies the device's service.
//!
//! The question is always the same: has this device got, and acknowledged in time, what its user must see? It is asked
//! once for each stanza and device, in one of two places:
//!
//! | the device | who decides | file |
//! |---|---|---|
//! | has no session that gets the stanza | the node that routes the stanza, at once | `unreached` |
//! | has a session that gets it | the node of that session, from the moment at which the stanza enters the inbox | `unconfirmed` |
//!
//! A stanza that is replayed from the log, sent again after a resumption or moved to another node passes neither place.
//! So it wakes no device twice. [`must_see`] says what a user must see, and `registrations` which device a session is.

mod unconfirmed;
mod unreached;

use std::sync::Arc;

use protocol::{
    Child, Jid, Kind, MessageType, Stanza, ns,
    xep::carbons::{self, Carbon},
};
use router::{
    Account, Accounts, Alert, ClusterState, Core, Router, Session, SessionTable, Tracer, TrustPolicy, is_history,
    must_see,
};
use storage::{PushService, Storage};

use crate::sleep::is_author_of;

pub(crate) use unconfirmed::Unconfirmed;

/// Maximum length of a text, in characters. The services of phone vendors take 4 KiB.
const TEXT_MAX_CHARS: usize = 500;

/// Decides which devices a stanza wakes.
pub struct Waker {
    storage: Storage,
    accounts: Arc<Accounts>,
    cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    trust_policy: Arc<TrustPolicy>,
    tracer: Arc<Tracer>,
}

impl Waker {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            accounts: core.accounts.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            trust_policy: core.trust_policy.clone(),
            tracer: core.tracer.clone(),
        }
    }

    /// The alert for a stanza of an account; `None` if the stanza wakes no device. `session` is the one that gets it.
    fn alert(&self, account: &Account, session: Option<&Session>, stanza: &Stanza) -> Option<Alert> {
        let Some(from) = stanza
            .from
            .as_ref()
            .filter(|from| from.bare_str() == account.jid.as_str())
        else {
            return self.alert_of_other(account, session, stanza);
        };
        // The user knows what the account's other clients have sent.
        match carbons::copied(stanza) {
            Some((Carbon::Received, message)) if from.is_bare() => self.alert(account, session, &message),
            _ => None,
        }
    }

    fn alert_of_other(&self, account: &Account, session: Option<&Session>, stanza: &Stanza) -> Option<Alert> {
        if !must_see(stanza) {
            return None;
        }
        let is_of_room = stanza.kind == Kind::Message(MessageType::Groupchat);
        if is_of_room && session.is_some_and(|session| is_author_of(session, stanza)) {
            return None;
        }
        let sender = self.trust_policy.sender_of(account, stanza);
        let body = stanza.find("body", ns::CLIENT).map(Child::text);
        Some(Alert {
            count: 1,
            from: stanza.from.clone(),
            author: sender.jid.into_owned(),
            trust: sender.trust,
            trace: self.tracer.trace_of(stanza),
            text: body.map(|text| text.chars().take(TEXT_MAX_CHARS).collect()),
        })
    }

    /// Passes an alert to the features, for these registrations of the account. Every wake-up comes through here.
    fn wake(&self, router: &Arc<Router>, account: &Arc<Account>, devices: &[Arc<PushService>], alert: &Alert) {
        // The user may have blocked the sender while the stanza waited for its acknowledgement.
        let is_blocked = |from: &Jid| account.loaded().is_some_and(|profile| profile.blocked().matches(from));
        if devices.is_empty() || alert.from.as_ref().is_some_and(is_blocked) {
            return;
        }
        let cx = router.context();
        if let Some(push) = &router.features().ports().push {
            push.wake_devices(&cx, account, devices, alert);
        }
    }

    /// Wakes the device of a session for a message of a room's history that it has missed. History wakes nobody
    /// otherwise. Any other stanza has been decided on when it entered the inbox, and is ignored here.
    pub fn wake_session(&self, router: &Arc<Router>, session: &Session, stanza: &Stanza) {
        if is_history(stanza)
            && let Some(alert) = self.alert(&session.account, Some(session), stanza)
        {
            self.wake(router, &session.account, &session.push_devices(), &alert);
        }
    }

    /// Wakes those devices of an account that do not get a stanza, if their user must see it. `is_left_out` says for the
    /// resource of a device whether its session gets the stanza.
    pub fn wake_devices(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        stanza: &Stanza,
        is_left_out: impl Fn(&str) -> bool,
    ) {
        let devices = account.push_devices(|resource| !is_left_out(resource));
        if !devices.is_empty()
            && let Some(alert) = self.alert(account, None, stanza)
        {
            self.wake(router, account, &devices, &alert);
        }
    }
}
