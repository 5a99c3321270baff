//! Decides which of an account's devices to *wake* with a push notification (XEP-0357) when a stanza arrives. The
//! `notifications` module then contacts each device's push service.
//!
//! A device is woken for a user-visible stanza (see [`needs_attention`]) unless it receives and acks that stanza in
//! time. The `registrations` module maps sessions to devices.
//!
//! Invariant: the decision is made once per stanza and device, in one of two modules:
//!
//! - `unreached`: if the stanza is not delivered to any session of the device, the node that routes it wakes the device
//!   immediately.
//! - `unconfirmed`: otherwise, the node that hosts the session starts a timer when the stanza enters the session's
//!   inbox, and wakes the device if no ack arrives.
//!
//! Stanzas that are replayed from the message log, resent after resumption or moved to another node bypass both
//! modules, so they never wake a device twice.

mod unconfirmed;
mod unreached;

use std::sync::Arc;

use protocol::{
    Child, Jid, Kind, MessageType, Stanza, ns,
    xep::carbons::{self, Carbon},
};
use router::{
    Account, Accounts, Alert, ClusterState, Core, Router, Session, SessionTable, Tracer, TrustPolicy, is_history,
    needs_attention,
};
use storage::{PushRegistration, Storage};

use crate::hibernation::is_author_of;

pub(crate) use unconfirmed::UnackedStanzas;

/// Maximum length of the message text in a notification. Mobile platforms limit the payload to 4 KiB.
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

    /// Builds the alert (the data for a push notification) for a stanza sent to `account`, or returns `None` if the
    /// stanza should not wake any device. `session` is the receiving session, if there is one.
    fn build_alert(&self, account: &Account, session: Option<&Session>, stanza: &Stanza) -> Option<Alert> {
        let Some(from) = stanza
            .from
            .as_ref()
            .filter(|from| from.bare_str() == account.jid.as_str())
        else {
            return self.alert_for_inbound(account, session, stanza);
        };
        // Never alert users to their own messages. Of the stanzas from their account, only received carbons qualify.
        match carbons::unwrap_carbon(stanza) {
            Some((Carbon::Received, message)) if from.is_bare() => self.build_alert(account, session, &message),
            _ => None,
        }
    }

    fn alert_for_inbound(&self, account: &Account, session: Option<&Session>, stanza: &Stanza) -> Option<Alert> {
        if !needs_attention(stanza) {
            return None;
        }
        let is_groupchat = stanza.kind == Kind::Message(MessageType::Groupchat);
        if is_groupchat && session.is_some_and(|session| is_author_of(session, stanza)) {
            return None;
        }
        let sender = self.trust_policy.effective_sender(account, stanza);
        let body = stanza.find("body", ns::CLIENT).map(Child::text);
        Some(Alert {
            count: 1,
            from: stanza.from.clone(),
            author: sender.jid.into_owned(),
            trust: sender.trust,
            trace: self.tracer.trace_for_message(stanza),
            text: body.map(|text| text.chars().take(TEXT_MAX_CHARS).collect()),
        })
    }

    /// Passes an alert for `devices` to the push feature. Every wake-up goes through this function.
    fn wake(&self, router: &Arc<Router>, account: &Arc<Account>, devices: &[Arc<PushRegistration>], alert: &Alert) {
        // The user may have blocked the sender while the stanza was awaiting its ack.
        let is_blocked = |from: &Jid| {
            account
                .loaded_profile()
                .is_some_and(|profile| profile.blocked().matches(from))
        };
        if devices.is_empty() || alert.from.as_ref().is_some_and(is_blocked) {
            return;
        }
        let cx = router.context();
        if let Some(push) = &router.features().providers().push {
            push.wake_devices(&cx, account, devices, alert);
        }
    }

    /// Wakes a session's device for a missed message from a room's history, which would not normally trigger a wake-up.
    /// Other stanzas are ignored, having been evaluated when they entered the inbox.
    pub fn wake_for_history(&self, router: &Arc<Router>, session: &Session, stanza: &Stanza) {
        if is_history(stanza)
            && let Some(alert) = self.build_alert(&session.account, Some(session), stanza)
        {
            self.wake(router, &session.account, &session.push_devices(), &alert);
        }
    }

    /// Wakes the account's devices for a user-visible stanza. `is_excluded` takes a device's resource and returns
    /// `true` to skip it, typically because its session receives the stanza.
    pub fn wake_devices(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        stanza: &Stanza,
        is_excluded: impl Fn(&str) -> bool,
    ) {
        let devices = account.push_devices(|resource| !is_excluded(resource));
        if !devices.is_empty()
            && let Some(alert) = self.build_alert(account, None, stanza)
        {
            self.wake(router, account, &devices, &alert);
        }
    }
}
