//! Two-factor authentication (2FA) for commands.
//!
//! An XMPP login needs only a password, so administrative commands prompt for a code before they show or change
//! anything, as the admin console does. The session then stays verified for the re-authentication interval.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use logins::{LoginError, Logins};
use ops::{OpsError, Permission, Role};
use parking_lot::Mutex;
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{Caller, table::Command};

/// Form field for the 2FA code. Not part of XEP-0133.
const CODE_FIELD: &str = "code";
/// Maximum number of verified sessions. At the limit, the oldest is evicted and must enter a code again.
const MAX_SESSIONS: usize = 1_000;

/// Records when each XMPP session last passed 2FA. Sessions are identified by `Session::generation`.
#[derive(Default)]
pub(super) struct VerifiedSessions(Mutex<HashMap<u64, Instant>>);

impl VerifiedSessions {
    /// Returns whether the caller must enter a code before running `command`.
    ///
    /// # Errors
    /// Fails if 2FA is mandatory and the administrator has not enrolled, or on a database error.
    pub(super) async fn is_code_required(&self, caller: &Caller, command: &Command) -> Result<bool, OpsError> {
        // Regular users have no console login and therefore no second factor.
        if matches!(command.permission, Permission::AnyAccount)
            || matches!(caller.actor.role(), Role::GroupAdmin | Role::User)
        {
            return Ok(false);
        }
        let logins = caller.services.subsystem::<Logins>();
        Ok(logins.needs_code(&caller.actor).await?
            && !self.is_fresh(caller.session_generation, logins.reauth_interval()))
    }

    /// Verifies the submitted code and marks the session as verified.
    ///
    /// # Errors
    /// Fails if the code is incorrect or there have been too many attempts.
    pub(super) async fn check(&self, caller: &Caller, form: &Form) -> Result<(), LoginError> {
        let code = form.get(CODE_FIELD).unwrap_or_default();
        caller
            .services
            .subsystem::<Logins>()
            .confirm_code(&caller.actor, code)
            .await?;
        self.add(caller.session_generation, Instant::now());
        Ok(())
    }

    /// Removes a session that has ended.
    pub(super) fn remove(&self, session: u64) {
        self.0.lock().remove(&session);
    }

    fn is_fresh(&self, session: u64, ttl: Duration) -> bool {
        let sessions = self.0.lock();
        sessions.get(&session).is_some_and(|at| at.elapsed() < ttl)
    }

    fn add(&self, session: u64, now: Instant) {
        let mut sessions = self.0.lock();
        if sessions.len() >= MAX_SESSIONS
            && let Some(oldest) = sessions.iter().min_by_key(|(_, at)| **at).map(|(session, _)| *session)
        {
            sessions.remove(&oldest);
        }
        sessions.insert(session, now);
    }
}

/// Returns whether the form contains no fields other than the code and `FORM_TYPE`.
pub(super) fn has_only_code(form: &Form) -> bool {
    let mut names = form.fields.iter().filter_map(|field| field.var.as_deref());
    names.all(|name| name == CODE_FIELD || name == "FORM_TYPE")
}

pub(super) fn code_field() -> Field {
    Field::new(CODE_FIELD, FieldKind::TextSingle)
        .label("Authenticator app code or recovery code")
        .required()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_is_per_session_and_expires() {
        let verified = VerifiedSessions::default();
        let now = Instant::now();
        let hour = Duration::from_secs(3600);
        verified.add(1, now);
        assert!(verified.is_fresh(1, hour) && !verified.is_fresh(2, hour));
        assert!(
            !verified.is_fresh(1, Duration::ZERO),
            "a zero TTL always requires a code"
        );
        verified.remove(1);
        assert!(!verified.is_fresh(1, hour));
        for session in 0..=MAX_SESSIONS as u64 {
            verified.add(session, now + Duration::from_millis(session));
        }
        assert_eq!(verified.0.lock().len(), MAX_SESSIONS);
        assert!(!verified.is_fresh(0, hour) && verified.is_fresh(1, hour));
    }
}
